/* The keys of a ledger that may vanish by themselves: those in caches, and those that expire.
 *
 * A backup can *omit* databases. The nodes' sums cover all databases, so the ledger still has their
 * keys, but no batch does.
 *
 * 1. The batches so far add up to the ledger without the keys whose label names an omitted
 *    database.
 * 2. Omitting and counting need a label for every key. */
#ifndef DKV_BACKUP_CACHES_H
#define DKV_BACKUP_CACHES_H

#include "backup/ledger.h"

/* Each has a bit for every database. */
typedef struct dkv_backup_caches {
    uint16_t whole;    /* these may evict any key */
    uint16_t expiring; /* these only keys with a time to live */
} dkv_backup_caches;

typedef struct dkv_backup_census {
    uint64_t alive;   /* keys that have not expired, and that no cache may evict */
    uint64_t lasting; /* those of them that never expire */
} dkv_backup_census;

/* The label of a record, as a little-endian number. */
uint64_t dkv_backup_label_of(const dkv_record *record);

/* Whether the ledger has this key in one of the databases, of which each has a bit. */
bool dkv_backup_is_in(const dkv_backup_ledger *ledger, dkv_key_hash hash, uint16_t databases);

/* Names the databases that are caches as a whole, between rounds. Forgets the keys that change
 * sides, so that the next round fetches them. `deletions` gets an entry for those that were saved,
 * and must precede the next batch. After NO_MEMORY, discard the ledger. */
int dkv_backup_set_caches(dkv_backup_ledger *ledger, uint16_t caches, bool omits,
                          dkv_buf *deletions);

/* Notes the new record of an omitted key, or with NULL its deletion. Errors of dkv_index_put. */
int dkv_backup_omit(dkv_backup_ledger *ledger, dkv_key_hash hash, const dkv_record *record);

/* The sum of rule 1. */
dkv_saved_sum dkv_backup_saved_sum(const dkv_backup_ledger *ledger);

/* Counts the saved keys. Reads all entries if there are caches or expiry times. */
dkv_backup_census dkv_backup_count(const dkv_backup_ledger *ledger, dkv_backup_caches caches,
                                   uint64_t time_ms);

#endif

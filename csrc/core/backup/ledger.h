/* A *ledger* says what a backup has saved: the hash and version of each key, and the token and id
 * of each page. It is an index like that of a store, so the two can compare sums of any range.
 *
 * A *batch* is what a round (round.h) adds to a backup. Archives contain its five lists, so they
 * must not change. Integers are little-endian, and model/backup.h describes entries and records.
 *
 *     entries     one for each record, and one with the version zero for each deleted key
 *     page_ids    for each page: token 8, id 8
 *     records
 *     pages       for each page: token 8, id 8, length 4, bytes
 *     labels      for each entry: expiry time in seconds since 1970 or 0 (4), database plus
 *                 one (1). They are zero for a deletion, and archives of 0.5.0 have none
 *
 * 1. The later entry wins, whatever the versions: an import can bring an older one back.
 * 2. A page or root comes only after all pages below it. So any beginning of a series of batches is
 *    a valid backup, and nobody needs to look below a page that the ledger has.
 *
 * Errors are INVALID for malformed bytes, and those of dkv_index_put. */
#ifndef DKV_BACKUP_LEDGER_H
#define DKV_BACKUP_LEDGER_H

#include "model/backup.h"
#include "store/index.h"

#define DKV_BACKUP_LABEL_BYTES 5u

/* All zero is a valid empty ledger. */
typedef struct dkv_backup_ledger {
    dkv_index keys, pages; /* the location of a key is its label, shifted left by one bit */
    bool has_expiry;       /* some label has had an expiry time */
    /* For caches.h: */
    uint16_t caches, omitted; /* a bit for each database */
    dkv_saved_sum unsaved;    /* of the keys in the omitted ones */
} dkv_backup_ledger;

/* The slices borrow. */
typedef struct dkv_backup_batch {
    dkv_slice entries, page_ids, records, pages, labels;
    size_t cache_bytes; /* those of its entries, records and pages that belong to caches */
} dkv_backup_batch;

void dkv_backup_ledger_free(dkv_backup_ledger *ledger);

/* None if the ledger lacks the key. */
dkv_version dkv_backup_ledger_version(const dkv_backup_ledger *ledger, dkv_key_hash hash);

bool dkv_backup_ledger_has_page(const dkv_backup_ledger *ledger, dkv_key_hash name);

/* Adds the entries, page ids and any labels of a batch. */
int dkv_backup_ledger_add(dkv_backup_ledger *ledger, const dkv_backup_batch *batch);

/* The same without labels. */
int dkv_backup_ledger_apply(dkv_backup_ledger *ledger, dkv_slice entries, dkv_slice page_ids);

/* Appends the records whose versions the ledger has, unless `seen` has their keys. Adds them to
 * `seen`. So after all records of a backup, the two ledgers have the same sum. */
int dkv_backup_ledger_select(const dkv_backup_ledger *ledger, dkv_slice records,
                             dkv_backup_ledger *seen, dkv_buf *out);

/* How a snapshot differs from a ledger. Keys that have expired in the snapshot count as absent. */
typedef struct dkv_backup_ledger_difference {
    uint64_t time_ms;           /* of the snapshot */
    dkv_backup_ledger *missing; /* entries of the ledger whose keys the snapshot lacks */
    dkv_backup_ledger *changed; /* those whose keys have another version there */
    dkv_buf *surplus;           /* records of the snapshot whose keys the ledger lacks */
} dkv_backup_ledger_difference;

/* Adds a batch of a round with `only_compares` to the difference. */
int dkv_backup_ledger_classify(const dkv_backup_ledger *ledger, dkv_slice entries,
                               dkv_slice records, const dkv_backup_ledger_difference *to);

#endif

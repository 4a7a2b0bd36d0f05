/* An archive in memory. It takes the batches of a backup (backup/ledger.h), and compares a moment
 * with a listing of its snapshot. It replays the batches without the code of the ledger.
 *
 * Functions that return a text say what the backup has done wrong; NULL: nothing. */
#ifndef DKV_CAMPAIGN_CHECKS_ARCHIVE_H
#define DKV_CAMPAIGN_CHECKS_ARCHIVE_H

#include "backup/ledger.h"

/* All zero is a valid empty archive. */
typedef struct dkv_archive {
    dkv_buf entries, page_ids, records, pages; /* of all batches */
    dkv_index record_at, page_at; /* `location` is twice the place in `records` or `pages` */
    int err;                      /* NO_MEMORY: its results mean nothing */
} dkv_archive;

void dkv_archive_free(dkv_archive *archive);

const char *dkv_archive_add(dkv_archive *archive, const dkv_backup_batch *batch);

/* Checks one key of the snapshot. `dump`: see dkv_page. */
const char *dkv_archive_compare(dkv_archive *archive, const dkv_record *listed, dkv_slice dump);

/* Checks that a restore with this ledger gets each key once, and that `n_listed` of them have not
 * expired at that time. */
const char *dkv_archive_restore(dkv_archive *archive, const dkv_backup_ledger *ledger,
                                uint64_t time_ms, uint64_t n_listed);

#endif

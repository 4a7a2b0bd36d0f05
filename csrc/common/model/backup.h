/* What a backup (backup/round.h) asks the witnesses of a snapshot. Integers are little-endian.
 *
 * The `key` of a dkv_snapshot_request is a *question*: up to DKV_BACKUP_ITEMS_MAX ascending items
 * of 16 bytes. The `snapshot` of the reply has a *result* for each of the first items, at least
 * one: its length 4, and its bytes. So a node bounds its work by stopping early. `from.token` asks
 * it to stop at fewer bytes than DKV_BACKUP_ANSWER_BYTES.
 *
 *     action     item               result
 *     SUMS       first, last token  count 8, digest 16, of the values in the databases of clients
 *     VERSIONS   first, last token  their entries; a single byte if the range is too large
 *     RECORDS    hash               the record, a lock without its value; nothing if unreadable
 *     RESOLVE    hash               the record by rules 7 to 9 of snapshot.h; nothing if absent
 *     PAGES      token, id          the page; nothing if it cannot be read
 *
 * Only RESOLVE looks beyond the node's own cut. Expired values count, and roots stay roots.
 *
 * SHARES has no question. Its answer is the size of a majority 1, and then the ranges in which this
 * witness counts, as items.
 *
 * Archives contain these two forms, so they must not change:
 *
 *     entry      hash 16, version 16
 *     record     version 16, expiry time in ms since 1970 8, length of the value 4, of the key 2,
 *                type 1, database 1, key, value
 *
 * Functions that append return 0 or NO_MEMORY. */
#ifndef DKV_MODEL_BACKUP_H
#define DKV_MODEL_BACKUP_H

#include "model/snapshot.h"

#define DKV_BACKUP_ITEM_BYTES 16u
#define DKV_BACKUP_SUM_BYTES 24u
#define DKV_BACKUP_ENTRY_BYTES 32u
#define DKV_BACKUP_ITEMS_MAX 2048u
#define DKV_BACKUP_ANSWER_BYTES (1u << 20) /* one result may exceed this */

typedef union dkv_backup_item {
    dkv_key_hash hash; /* of a page: its token and its id */
    struct {
        uint64_t first, last;
    } range;
} dkv_backup_item;

/* ---- questions ---- */

static inline size_t dkv_backup_items(dkv_slice question) {
    return question.len / DKV_BACKUP_ITEM_BYTES;
}

static inline dkv_key_hash dkv_backup_hash_at(const uint8_t *from) {
    return (dkv_key_hash){dkv_le64(from), dkv_le64(from + 8)};
}

static inline dkv_backup_item dkv_backup_item_at(dkv_slice question, size_t i) {
    return (dkv_backup_item){dkv_backup_hash_at(question.data + i * DKV_BACKUP_ITEM_BYTES)};
}

int dkv_backup_add_item(dkv_buf *to, dkv_backup_item item);

/* A static sentence, or NULL for a valid question. */
const char *dkv_backup_why_invalid(const dkv_snapshot_request *asked);

/* The size at which the answer to this request ends. */
size_t dkv_backup_answer_bytes(const dkv_snapshot_request *asked);

/* ---- answers ---- */

int dkv_backup_answer(dkv_buf *answer, dkv_slice result);

/* The result is empty for NULL or a tombstone. */
int dkv_backup_answer_record(dkv_buf *answer, const dkv_record *record, bool with_value);

/* Takes the first result. False if there is none, or if it is malformed. */
bool dkv_backup_next_result(dkv_slice *answer, dkv_slice *out);

/* ---- sums, entries and records ---- */

void dkv_backup_put_sum(uint8_t to[DKV_BACKUP_SUM_BYTES], uint64_t count, dkv_digest digest);

int dkv_backup_add_entry(dkv_buf *to, dkv_key_hash hash, dkv_version version);

/* Takes the first record, which borrows. False if there is none, or if it is malformed: then
 * `records` is not empty. */
bool dkv_backup_next_record(dkv_slice *records, dkv_record *out);

#endif

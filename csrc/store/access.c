/* What records and pages have in common: whether there is room for one, and how it is read. */
#include <string.h>

#include "base/err.h"
#include "store/store_impl.h"

/* ---- room ---- */

/* A write that dkv_store_admits has admitted must not fail because others started since then. */
#define APPLY_SLACK 2u

/* The space that must be free for a write; less if it has started already. */
static dkv_space_need need_of(dkv_kind kind, bool has_started) {
    if (kind == DKV_KIND_VALUE) return has_started ? DKV_SPACE_STARTED_VALUE : DKV_SPACE_NEW_VALUE;
    return has_started ? DKV_SPACE_STARTED_DELETION : DKV_SPACE_NEW_DELETION;
}

/* 0 if there is room for a record. The limits are `slack` times those for new writes. */
static int check_room(const dkv_store *store, dkv_kind kind, size_t record_bytes, unsigned slack) {
    uint64_t waiting = dkv_append_unconfirmed(&store->append);
    uint64_t most = store->unsynced_max_bytes * slack;
    if (store->append.failed || store->meta.failed) return DKV_ERR_IO;
    if (store->append.full) return DKV_ERR_NO_SPACE;
    /* Records may be larger than a small segment, so their size counts when they are applied. */
    uint64_t end = store->append.appended + (slack > 1 ? record_bytes : 0);
    if (dkv_space_is_low(&store->space, end, need_of(kind, slack > 1))) return DKV_ERR_NO_SPACE;
    if (waiting > 0 && waiting + record_bytes > most) return DKV_ERR_BUSY;
    bool may_wait = kind == DKV_KIND_VALUE; /* deletions give merge something to free */
    return may_wait && dkv_merge_holds_writes_up(store, slack) ? DKV_ERR_BUSY : DKV_OK;
}

int dkv_store_admits(const dkv_store *store, dkv_kind kind, size_t record_bytes) {
    return check_room(store, kind, record_bytes, 1);
}

int dkv_store_check_started(dkv_store *store, dkv_kind kind, size_t record_bytes) {
    int err = check_room(store, kind, record_bytes, APPLY_SLACK);
    if (err == DKV_ERR_NO_SPACE) dkv_space_ask(&store->space); /* there may be more by now */
    return err;
}

/* ---- reading ---- */

#define PREFETCHED_MAX 2048u /* bytes of a record; the processor foresees the rest by itself */

/* The bytes of a record if they are in memory, or NULL. */
static const uint8_t *find_bytes(const dkv_store *store, dkv_key_hash hash,
                                 const dkv_segment *segment, uint32_t offset) {
    const uint8_t *unwritten = dkv_append_peek(&store->append, segment, offset);
    if (unwritten) return unwritten;
    return dkv_cache_get(&store->cache, hash.tag, dkv_cache_id(segment->number, offset));
}

/* Decodes the record at this location. *out borrows from `bytes`. */
static int decode_at(const dkv_store *store, dkv_location location, const uint8_t *bytes,
                     dkv_record *out) {
    const dkv_segment *segment = dkv_segments_at(&store->segments, location.slot);
    dkv_log_at at = {dkv_store_id(store), segment->number, location.offset};
    dkv_log_record found;
    if (dkv_log_plausible_length(bytes) != location.len_bytes) return DKV_ERR_DATA_LOSS;
    int err = dkv_log_decode(bytes, at, &found);
    if (!err) *out = found.record;
    return err;
}

bool dkv_store_find_entry(const dkv_store *store, const dkv_index_entry *entry, dkv_record *out) {
    dkv_location location = dkv_location_unpack(entry->location);
    const dkv_segment *segment = dkv_segments_at(&store->segments, location.slot);
    const uint8_t *bytes = find_bytes(store, entry->hash, segment, location.offset);
    if (!bytes) return false;
    for (uint32_t i = 0; i < location.len_bytes && i < PREFETCHED_MAX; i += 64) {
        __builtin_prefetch(bytes + i);
    }
    return decode_at(store, location, bytes, out) == DKV_OK;
}

int dkv_store_read_entry(dkv_store *store, const dkv_index_entry *entry, dkv_slice key, bool caches,
                         uint64_t cookie) {
    dkv_location location = dkv_location_unpack(entry->location);
    dkv_segment *segment = dkv_segments_at(&store->segments, location.slot);
    dkv_read *read;
    int err =
        dkv_reads_new(&store->reads, segment, entry->location, key, entry->hash, cookie, &read);
    if (err) return err;
    read->caches = caches;
    const uint8_t *bytes = find_bytes(store, entry->hash, segment, location.offset);
    if (bytes) {
        dkv_reads_copy(&store->reads, read, bytes, dkv_store_id(store));
    } else {
        dkv_reads_queue(&store->reads, read);
    }
    return DKV_OK;
}

/* Reads the bytes of a record from the disk or, if they are not written yet, from memory. */
static int read_bytes_now(const dkv_store *store, dkv_location location, dkv_disk_run run,
                          void *disk, uint8_t *to) {
    const dkv_segment *segment = dkv_segments_at(&store->segments, location.slot);
    const uint8_t *held = dkv_append_peek(&store->append, segment, location.offset);
    if (held) {
        memcpy(to, held, location.len_bytes);
        return DKV_OK;
    }
    dkv_disk_job job = {.op = DKV_DISK_READ,
                        .file = dkv_segment_file(segment),
                        .offset = location.offset,
                        .len_bytes = location.len_bytes,
                        .data = to};
    int err = run(disk, &job);
    if (!err && job.done_bytes < location.len_bytes) err = DKV_ERR_DATA_LOSS;
    return err;
}

int dkv_store_read_entry_now(const dkv_store *store, const dkv_index_entry *entry, dkv_disk_run run,
                             void *disk, dkv_buf *bytes, dkv_record *out) {
    dkv_location location = dkv_location_unpack(entry->location);
    bytes->len = 0;
    int err = dkv_buf_reserve(bytes, location.len_bytes);
    if (!err) err = read_bytes_now(store, location, run, disk, bytes->data);
    return err ? err : decode_at(store, location, bytes->data, out);
}

/* Reads the record or the page of an index entry: from memory, by a job, or at once. */
#include <string.h>

#include "base/err.h"
#include "base/plant.h"
#include "store/heads.h"
#include "store/store_impl.h"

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

bool dkv_store_cache_entry(dkv_store *store, const dkv_index_entry *entry) {
    dkv_location location = dkv_location_unpack(entry->location);
    if (!store->read_cached || !store->cache.ring || location.len_bytes > sizeof store->fetched)
        return false;
    const dkv_segment *segment = dkv_segments_at(&store->segments, location.slot);
    dkv_disk_job job = {.op = DKV_DISK_READ,
                        .file = dkv_segment_file(segment),
                        .offset = location.offset,
                        .len_bytes = location.len_bytes,
                        .data = store->fetched,
                        .only_cached = true};
    bool is_intact = !store->read_cached(store->disk, &job) && job.done_bytes == job.len_bytes &&
                     !decode_at(store, location, job.data, &(dkv_record){0});
    if (!is_intact && !DKV_PLANTED(READ_UNCHECKED)) return false;
    dkv_cache_add(&store->cache, entry->hash.tag, dkv_cache_id(segment->number, location.offset),
                  job.data, job.len_bytes);
    return true;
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

int dkv_store_read_head(dkv_store *store, dkv_key_hash hash, uint64_t now_ms, uint64_t cookie) {
    dkv_sync_choice_request(&store->append.sync_choice);
    dkv_index_entry entry;
    if (!dkv_index_get(&store->index, hash, &entry)) return DKV_ERR_NOT_FOUND;
    dkv_location location = dkv_location_unpack(entry.location);
    dkv_segment *segment = dkv_segments_at(&store->segments, location.slot);
    if (find_bytes(store, hash, segment, location.offset))
        return dkv_store_read_entry(store, &entry, (dkv_slice){0}, false, cookie);
    dkv_read *read;
    int err =
        dkv_reads_new(&store->reads, segment, entry.location, (dkv_slice){0}, hash, cookie, &read);
    if (!err) dkv_reads_queue_head(&store->reads, read, entry.version, now_ms);
    return err;
}

size_t dkv_store_unread_bytes(const dkv_store *store) {
    return store->reads.delivered ? store->reads.delivered->head.unread_bytes : 0;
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

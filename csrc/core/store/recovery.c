#include "store/recovery.h"

#include "base/err.h"
#include "base/grow.h"
#include "base/plant.h"

#define READ_BYTES 1048576u

void dkv_recovery_progress(dkv_recovery *r, uint64_t bytes) {
    r->done_bytes += bytes;
    if (r->dir->progress) r->dir->progress(r->dir->progress_user, r->done_bytes, r->all_bytes);
}

int dkv_recovery_read(dkv_recovery *r, const dkv_segment *segment, dkv_scan *scan) {
    for (;;) {
        uint8_t *to;
        uint32_t from, asked;
        int err = dkv_bad_ranges_room(&r->store->bad_ranges, &r->probe, scan, READ_BYTES, &to,
                                      &from, &asked);
        if (err || asked == 0) return err;
        dkv_disk_job job = {.op = DKV_DISK_READ,
                            .file = dkv_segment_file(segment),
                            .offset = from,
                            .len_bytes = asked,
                            .data = to};
        err = r->run(r->disk, &job);
        if (!err) {
            r->probe.tries = 0;
            dkv_scan_filled(scan, asked, job.done_bytes);
            dkv_recovery_progress(r, asked);
        }
        if (err != DKV_ERR_IO) return err;
        dkv_bad_range bad_range = {segment->number, from, from + asked};
        bool is_last = dkv_probe_failed(&r->probe, err, bad_range.from, bad_range.to);
        if (is_last && !dkv_bad_ranges_add(&r->store->bad_ranges, bad_range)) return err;
    }
}

int dkv_recovery_dropped(dkv_recovery *r, uint64_t location, const dkv_log_dropped *dropped) {
    dkv_log_dropped *all = dkv_grow(r->dropped, r->n_dropped, &r->dropped_cap, sizeof *all);
    if (!all) return DKV_ERR_NO_MEMORY;
    r->dropped = all;
    r->dropped[r->n_dropped++] = *dropped;
    dkv_segments_add_guard(&r->store->segments, location, (uint32_t)(dropped->before >> 32));
    return DKV_OK;
}

int dkv_recovery_choose(dkv_recovery *r, const dkv_index_entry *entry, const dkv_index_entry *old,
                        bool *replaces) {
    *replaces = dkv_store_replaces(r->store, entry, old);
    const dkv_index_entry *newer = *replaces ? entry : old, *older = *replaces ? old : entry;
    if (dkv_store_place(r->store, older->location) < dkv_store_place(r->store, newer->location)) {
        return DKV_OK;
    }
    dkv_index_entry *all = dkv_grow(r->older, r->n_older, &r->older_cap, sizeof *all);
    if (!all) return DKV_ERR_NO_MEMORY;
    r->older = all;
    r->older[r->n_older++] = *older;
    return DKV_OK;
}

int dkv_recovery_page(dkv_recovery *r, dkv_key_hash hash, uint64_t location) {
    dkv_store *store = r->store;
    dkv_index_entry entry = {hash, {.hlc = DKV_PLANTED(MARK_AT_START)}, location}, old;
    if (!dkv_index_get(&store->pages, hash, &old)) {
        return dkv_store_index_put(store, &entry, NULL, 0);
    }
    bool is_later = dkv_store_place(store, location) > dkv_store_place(store, old.location);
    if (is_later) return dkv_store_index_put(store, &entry, &old, 0);
    dkv_segments_add_dead(&store->segments, location);
    return DKV_OK;
}

int dkv_recovery_anchors(dkv_recovery *r) {
    dkv_store *store = r->store;
    dkv_index_entry found[64];
    dkv_key_hash from = {0, 0};
    while (dkv_index_page(&store->pages, from, found, 1) > 0) {
        uint64_t token = found->hash.token;
        dkv_anchor *anchor = dkv_anchors_get(&store->anchors, token);
        if (!anchor) return DKV_ERR_NO_MEMORY;
        anchor->n_pages = dkv_index_range(&store->pages, token, token).count;
        if ((from.token = token + 1) == 0) break;
    }
    from = (dkv_key_hash){0, 0}; /* damage may have left a record without any of its pages */
    for (size_t n; r->has_trees && (n = dkv_index_page(&store->index, from, found, 64)) > 0;) {
        for (size_t i = 0; i < n; i++) {
            if (!dkv_location_names_pages(found[i].location)) continue;
            if (!dkv_anchors_get(&store->anchors, found[i].hash.token)) return DKV_ERR_NO_MEMORY;
        }
        from = found[n - 1].hash;
        if (!dkv_key_hash_next(&from)) break;
    }
    return DKV_OK;
}

uint32_t dkv_recovery_first_record(const dkv_recovery *r, const dkv_segment *segment) {
    uint8_t header[DKV_LOG_RECORD_HEADER_BYTES] = {0};
    dkv_disk_job job = {.op = DKV_DISK_READ,
                        .file = dkv_segment_file(segment),
                        .offset = DKV_LOG_HEADER_BYTES,
                        .len_bytes = sizeof header,
                        .data = header};
    int err = r->run(r->disk, &job);
    bool is_list = !err && job.done_bytes == sizeof header && header[34] == DKV_LOG_PRESENT;
    return DKV_LOG_HEADER_BYTES + (is_list ? dkv_log_plausible_length(header) : 0);
}

dkv_found_segment *dkv_recovery_find(const dkv_recovery *r, uint32_t number) {
    uint32_t low = 0, high = r->n_found;
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        if (r->found[middle].segment->number == number) return &r->found[middle];
        if (r->found[middle].segment->number < number) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return NULL;
}

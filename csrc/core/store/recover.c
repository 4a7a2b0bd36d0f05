#include "store/recover.h"

#include <stdlib.h>

#include "base/err.h"
#include "store/recovery.h"

static int by_number(const void *left, const void *right) {
    const dkv_disk_file *a = left, *b = right;
    return a->number < b->number ? -1 : a->number > b->number;
}

int dkv_directory_list(dkv_directory *dir) {
    dir->files = calloc(DKV_DISK_FILES_MAX, sizeof *dir->files);
    if (!dir->files) return DKV_ERR_NO_MEMORY;
    dkv_disk_job job = {
        .op = DKV_DISK_LIST, .len_bytes = DKV_DISK_FILES_MAX, .data = (uint8_t *)dir->files};
    int err = dir->run(dir->disk, &job);
    if (err) return err;
    dir->n_files = job.done_bytes;
    qsort(dir->files, dir->n_files, sizeof *dir->files, by_number);
    for (uint32_t i = 0; i < dir->n_files; i++) {
        dir->has_meta = dir->has_meta || dir->files[i].kind == DKV_FILE_META;
        dir->n_segments += dir->files[i].kind == DKV_FILE_SEGMENT;
    }
    return DKV_OK;
}

int dkv_recover_header_bytes(uint32_t number, dkv_disk_run run, void *disk,
                             uint8_t bytes[DKV_LOG_HEADER_BYTES]) {
    dkv_disk_job job = {.op = DKV_DISK_READ,
                        .file = {.kind = DKV_FILE_SEGMENT, .number = number},
                        .len_bytes = DKV_LOG_HEADER_BYTES,
                        .data = bytes};
    int err;
    unsigned tries = 0;
    do err = run(disk, &job);
    while (err == DKV_ERR_IO && ++tries < DKV_BAD_RANGE_TRIES);
    if (err) return err == DKV_ERR_IO ? DKV_ERR_DATA_LOSS : err;
    return job.done_bytes < DKV_LOG_HEADER_BYTES ? DKV_ERR_DATA_LOSS : DKV_OK;
}

int dkv_recover_header(uint32_t number, dkv_disk_run run, void *disk, dkv_log_header *out) {
    uint8_t bytes[DKV_LOG_HEADER_BYTES];
    int err = dkv_recover_header_bytes(number, run, disk, bytes);
    if (!err) err = dkv_log_header_decode(bytes, out);
    if (err) return err;
    if (dkv_log_header_version(bytes) != DKV_LOG_VERSION) return DKV_ERR_PROTOCOL;
    return out->number == number ? DKV_OK : DKV_ERR_DATA_LOSS;
}

/* ---- segments ---- */

/* Adds a segment file to the store, as sealed and, for now, as durable. */
static int add_segment(dkv_recovery *r, const dkv_disk_file *file) {
    dkv_log_header header = {0};
    int err = dkv_recover_header(file->number, r->run, r->disk, &header);
    if (err && err != DKV_ERR_DATA_LOSS) return err;
    if (!err && header.identity.store_id != dkv_store_id(r->store)) return DKV_ERR_PRECONDITION;
    if (file->size_bytes > UINT32_MAX) return DKV_ERR_PROTOCOL;
    dkv_segment *segment;
    err = dkv_segments_add(&r->store->segments, file->number, &segment);
    if (err) return err;
    dkv_segments_adopt(&r->store->segments, segment, (uint32_t)file->size_bytes);
    r->found[r->n_found++] =
        (dkv_found_segment){.segment = segment, .file_end = (uint32_t)file->size_bytes};
    return DKV_OK;
}

static int add_segments(dkv_recovery *r) {
    for (uint32_t i = 0; i < r->dir->n_files; i++) {
        const dkv_disk_file *file = &r->dir->files[i];
        if (file->kind == DKV_FILE_CATALOG) { /* read twice: to check it, and to load it */
            r->all_bytes += 2 * file->size_bytes;
        } else if (file->kind == DKV_FILE_SEGMENT) {
            r->all_bytes += file->size_bytes;
            int err = add_segment(r, file);
            if (err) return err;
        }
    }
    return DKV_OK;
}

/* After a clean stop, everything up to the end of the log is confirmed. */
static void confirm_clean_end(dkv_recovery *r) {
    if (!r->dir->clean_end) return;
    uint64_t end = r->dir->clean_end - 1;
    dkv_found_segment *last = dkv_recovery_find(r, (uint32_t)(end >> 32));
    if (last) dkv_recovery_confirm(last, (uint32_t)end);
}

static bool was_dropped(const dkv_recovery *r, const dkv_index_entry *entry) {
    uint64_t token = entry->hash.token, place = dkv_store_place(r->store, entry->location);
    for (size_t i = 0; i < r->n_dropped; i++) {
        const dkv_log_dropped *dropped = &r->dropped[i];
        bool is_inside = dropped->first <= token && token <= dropped->last;
        if (is_inside && place < dropped->before) return true;
    }
    return false;
}

/* True if the store got this older version after it had dropped the newer one, which is known. */
static bool is_current(const dkv_recovery *r, const dkv_index_entry *older,
                       const dkv_index_entry *known) {
    if (was_dropped(r, older)) return false;
    return was_dropped(r, known) || dkv_store_replaces(r->store, older, known);
}

/* Puts older versions back into the index which the store got after it had dropped the newer ones.
 * The newer ones cover all others: the store got these after it had forgotten a deletion. */
static int restore_older(dkv_recovery *r) {
    dkv_store *store = r->store;
    int err = DKV_OK;
    for (size_t i = 0; i < r->n_older && !err; i++) {
        const dkv_index_entry *older = &r->older[i];
        dkv_index_entry known;
        if (!dkv_index_get(&store->index, older->hash, &known)) continue;
        if (is_current(r, older, &known)) {
            err = dkv_store_index_put(store, older, &known, 0);
        } else {
            dkv_segments_cover_later(&store->segments, known.location, older->location);
        }
    }
    return err;
}

/* Removes the records from the index that were dropped. */
static void remove_dropped(dkv_recovery *r) {
    dkv_store *store = r->store;
    dkv_index_entry entry;
    for (size_t i = 0; i < r->n_dropped; i++) {
        const dkv_log_dropped *dropped = &r->dropped[i];
        dkv_key_hash from = {.token = dropped->first};
        while (dkv_index_page(&store->index, from, &entry, 1) > 0) {
            if (entry.hash.token > dropped->last) break;
            if (dkv_store_place(store, entry.location) < dropped->before) {
                dkv_index_remove(&store->index, entry.hash);
                dkv_segments_remove_live(&store->segments, entry.location, 0);
            }
            from = entry.hash;
            if (!dkv_key_hash_next(&from)) break;
        }
    }
}

/* ---- finding damage ---- */

static void classify_gaps(dkv_recovery *r) {
    for (size_t i = 0; i < r->n_gaps; i++) {
        const dkv_found_gap *gap = &r->gaps[i];
        if (gap->from < gap->in->confirmed) {
            r->report->damaged_records++;
            gap->in->segment->damaged = true;
        } else {
            r->report->torn_bytes += gap->to - gap->from;
        }
    }
    for (uint32_t i = 0; i < r->n_found; i++) {
        dkv_found_segment *found = &r->found[i];
        if (found->file_end < found->confirmed) { /* the end of the file is missing */
            r->report->damaged_records++;
            found->segment->damaged = true;
            found->confirmed = found->file_end;
        }
    }
}

/* Counts the bad ranges after the confirmed parts as damage: a torn tail would be readable. */
static void count_bad_ranges(dkv_recovery *r) {
    const dkv_bad_ranges *bad_ranges = &r->store->bad_ranges;
    for (uint32_t i = 0; i < bad_ranges->count; i++) {
        dkv_found_segment *found = dkv_recovery_find(r, bad_ranges->ranges[i].number);
        if (bad_ranges->ranges[i].from < found->confirmed) continue;
        r->report->damaged_records++;
        found->segment->damaged = true;
    }
}

static bool holds(const dkv_buf *numbers, uint32_t number) {
    for (size_t i = 0; i + 4 <= numbers->len; i += 4) {
        if (dkv_le32(numbers->data + i) == number) return true;
    }
    return false;
}

/* Counts the segments that are missing although they should exist. */
static void count_missing_segments(dkv_recovery *r) {
    for (size_t i = 0; i + DKV_LOG_PRESENT_BYTES <= r->present.len; i += DKV_LOG_PRESENT_BYTES) {
        uint32_t number = dkv_le32(r->present.data + i);
        if (!dkv_recovery_find(r, number) && !holds(&r->removed, number))
            r->report->damaged_records++;
    }
}

/* Records the damage in META before the log is repaired: after a crash, nothing else would show
 * it. */
static void note_damage(dkv_recovery *r) {
    dkv_meta *meta = &r->store->meta;
    uint64_t found = r->report->damaged_records;
    if (found > meta->damage) meta->damage = found < UINT32_MAX ? (uint32_t)found : UINT32_MAX;
}

/* Where the log ends, as in dkv_position. */
static uint64_t find_end(const dkv_recovery *r) {
    for (uint32_t i = r->n_found; i-- > 0;) {
        const dkv_found_segment *found = &r->found[i];
        if (found->valid_end) return (uint64_t)found->segment->number << 32 | found->valid_end;
    }
    return 0;
}

/* ---- all steps ---- */

/* True if the log is as the last stop has left it, which was clean. */
static bool is_clean(const dkv_recovery *r) {
    if (!r->dir->clean_end || r->report->damaged_records > 0) return false;
    for (uint32_t i = 0; i < r->n_found; i++) {
        if (r->found[i].file_end != r->found[i].confirmed) return false;
    }
    return true;
}

static int recover(dkv_recovery *r) {
    dkv_store *store = r->store;
    int err = add_segments(r);
    if (err) return err;
    confirm_clean_end(r);
    err = dkv_recovery_load_catalogs(r);
    if (!err) err = dkv_recovery_scan(r);
    if (!err) err = restore_older(r);
    if (err) return err;
    remove_dropped(r);
    err = dkv_recovery_anchors(r);
    if (err) return err;
    classify_gaps(r);
    count_bad_ranges(r);
    count_missing_segments(r);
    note_damage(r);
    for (uint32_t i = 0; i < r->n_found; i++) { /* so that PRESENT lists the confirmed ends */
        dkv_segments_cut(&store->segments, r->found[i].segment, r->found[i].confirmed);
    }
    dkv_meta_end_run(&store->meta, find_end(r));
    r->report->clean = is_clean(r);
    if (r->report->clean) return DKV_OK;
    err = dkv_meta_store(&store->meta, r->run, r->disk);
    return err ? err : dkv_recovery_make_durable(r);
}

int dkv_recover_log(dkv_store *store, const dkv_directory *dir, dkv_store_report *report) {
    dkv_recovery r = {
        .store = store, .dir = dir, .run = dir->run, .disk = dir->disk, .report = report};
    r.found = calloc(dir->n_files + 1, sizeof *r.found);
    if (!r.found) return DKV_ERR_NO_MEMORY;
    int err = recover(&r);
    free(r.found);
    free(r.runs);
    free(r.gaps);
    free(r.dropped);
    free(r.older);
    dkv_buf_free(&r.roots);
    dkv_buf_free(&r.present);
    dkv_buf_free(&r.removed);
    return err;
}

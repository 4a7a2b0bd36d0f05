/* The last step of recovery: makes the records durable that were not confirmed. */
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "store/recovery.h"

#define FLUSH_BYTES 4194304u /* appended to the new segment before its jobs are performed */

/* Performs the jobs of the tail until everything appended is durable. A WRITE that finds no space
 * may be repeated without the zeros after its records. */
static int flush(dkv_recovery *r) {
    dkv_append *append = &r->store->append;
    dkv_disk_job *job;
    while ((job = dkv_append_next_job(append))) {
        int err = r->run(r->disk, job);
        dkv_append_job_done(append, job);
        if (err && !append->retry) return err;
    }
    return DKV_OK;
}

/* Appends copies of the live records after the confirmed part of a segment. */
static int save_tail(dkv_recovery *r, const dkv_found_segment *found) {
    uint32_t from =
        found->confirmed > DKV_LOG_HEADER_BYTES ? found->confirmed : DKV_LOG_HEADER_BYTES;
    if (found->file_end <= from) return DKV_OK;
    r->all_bytes += found->file_end - from; /* they are read a second time */
    dkv_scan scan;
    dkv_log_record record;
    dkv_scan_init(&scan, (dkv_log_at){dkv_store_id(r->store), found->segment->number, from},
                  found->file_end);
    r->probe = (dkv_probe){0};
    int err = DKV_OK, item = DKV_SCAN_NEED;
    while (!err && item != DKV_SCAN_END) {
        item = dkv_scan_next(&scan, &record);
        dkv_index_entry entry;
        dkv_log_dropped dropped;
        if (item < 0) {
            err = item;
        } else if (item == DKV_SCAN_NEED) {
            err = dkv_recovery_read(r, found->segment, &scan);
        } else if (item == DKV_SCAN_RECORD && record.kind == DKV_LOG_REMOVED) {
            /* Without a copy, the next start would count the removed segment as lost. */
            err = dkv_store_log_removed(r->store, dkv_le32(record.record.value.data));
        } else if (item == DKV_SCAN_RECORD && record.kind == DKV_LOG_DROPPED &&
                   dkv_log_dropped_decode(record.record.value, &dropped)) {
            err = dkv_store_log_dropped(r->store, &dropped);
        } else if (item == DKV_SCAN_RECORD && record.kind == DKV_LOG_PAGE) {
            err = dkv_store_copy_page(r->store, &record, found->segment, scan.item_at, &(bool){0});
        } else if (item == DKV_SCAN_RECORD && record.record.key.len > 0 &&
                   dkv_index_get(&r->store->index, dkv_record_hash(&record.record), &entry)) {
            dkv_location location = dkv_location_unpack(entry.location);
            bool live = location.slot == found->segment->slot && location.offset == scan.item_at;
            if (live) err = dkv_store_append(r->store, entry.hash, &record, &entry);
        }
        const dkv_append *append = &r->store->append;
        if (!err && append->appended - append->durable > FLUSH_BYTES) err = flush(r);
    }
    dkv_scan_free(&scan);
    return err;
}

static int sync_segment(dkv_recovery *r, const dkv_segment *segment) {
    dkv_disk_job sync = {.op = DKV_DISK_SYNC, .file = dkv_segment_file(segment)};
    return r->run(r->disk, &sync);
}

/* Cuts off the unconfirmed end of a segment. Its live records have been copied. */
static int cut_tail(dkv_recovery *r, const dkv_found_segment *found) {
    dkv_disk_job cut = {.op = DKV_DISK_TRUNCATE,
                        .file = dkv_segment_file(found->segment),
                        .offset = found->confirmed};
    if (found->file_end <= found->confirmed) return DKV_OK;
    int err = r->run(r->disk, &cut);
    return err ? err : sync_segment(r, found->segment);
}

/* Removes the segments that this recovery has created. */
static void remove_new(dkv_recovery *r) {
    const dkv_segments *segments = &r->store->segments;
    for (uint32_t i = 0; i < segments->slots; i++) {
        const dkv_segment *segment = segments->by_slot[i];
        if (!segment || !segment->created || dkv_recovery_find(r, segment->number)) continue;
        dkv_disk_job remove = {.op = DKV_DISK_REMOVE, .file = dkv_segment_file(segment)};
        r->run(r->disk, &remove);
    }
}

/* Copies the unconfirmed tails to a new segment. After damage there is always a new segment, with a
 * new list of segments: the old lists would show each time that a segment or its end is lost. If
 * the disk is too full, removes the new segment again; otherwise each attempt would fill the disk
 * further. */
static int save_tails(dkv_recovery *r) {
    dkv_append *append = &r->store->append;
    int err = DKV_OK;
    for (uint32_t i = 0; i < r->n_found && !err; i++) err = save_tail(r, &r->found[i]);
    bool needs_list = r->report->damaged_records > 0 && !append->active;
    if (!err && needs_list) err = dkv_append_open_next(append);
    if (!err) err = flush(r);
    if (err == DKV_ERR_NO_SPACE) remove_new(r);
    return err;
}

/* Writes the bytes [from, to) of a segment over themselves, so that the next sync covers them. */
static int rewrite(dkv_recovery *r, const dkv_segment *segment, uint32_t from, uint32_t to) {
    uint8_t *bytes = malloc(DKV_CHUNK_BYTES);
    int err = bytes ? DKV_OK : DKV_ERR_NO_MEMORY;
    while (!err && from < to) {
        dkv_disk_job job = {.op = DKV_DISK_READ,
                            .file = dkv_segment_file(segment),
                            .offset = from,
                            .len_bytes = to - from < DKV_CHUNK_BYTES ? to - from : DKV_CHUNK_BYTES,
                            .data = bytes};
        err = r->run(r->disk, &job);
        if (!err && job.done_bytes < job.len_bytes) err = DKV_ERR_IO;
        job.op = DKV_DISK_WRITE;
        if (!err && !DKV_PLANTED(TRUST_CACHED_TAIL)) err = r->run(r->disk, &job);
        from += job.len_bytes;
    }
    free(bytes);
    return err;
}

/* Extends the confirmed part of a segment to its last valid record. */
static int keep_tail(dkv_recovery *r, dkv_found_segment *found) {
    dkv_segment *segment = found->segment;
    uint32_t end = found->valid_end;
    bool is_torn = found->inner_gap_at && found->inner_gap_at >= found->confirmed;
    if (is_torn && !DKV_PLANTED(KEEP_TORN_TAIL)) return DKV_ERR_NO_SPACE;
    if (end <= found->confirmed) return DKV_OK;
    int err = rewrite(r, segment, found->confirmed, end);
    if (!err) err = sync_segment(r, segment);
    if (err) return err;
    dkv_segments_grow(&r->store->segments, segment, end - found->confirmed);
    found->confirmed = segment->written = segment->synced = segment->length = end;
    /* Nothing in the log confirms these records, so only peers would notice their loss. */
    r->store->append.synced_end = (uint64_t)segment->number << 32 | end;
    return DKV_OK;
}

static int keep_tails(dkv_recovery *r) {
    int err = DKV_OK;
    for (uint32_t i = 0; i < r->n_found && !err; i++) err = keep_tail(r, &r->found[i]);
    return err;
}

int dkv_recovery_make_durable(dkv_recovery *r) {
    /* The PRESENT record of the new segment will list the existing segments, so none of them may be
     * lost afterwards. */
    dkv_disk_job sync = {.op = DKV_DISK_SYNC_DIR};
    int err = r->run(r->disk, &sync);
    /* An earlier recovery may have truncated a segment without making that durable. The conclusions
     * of this recovery depend on the new length, so it has to become durable first. */
    for (uint32_t i = 0; i < r->n_found && !err; i++) err = sync_segment(r, r->found[i].segment);
    if (!err) err = r->dir->keeps_tails ? keep_tails(r) : save_tails(r);
    for (uint32_t i = 0; i < r->n_found && !err; i++) err = cut_tail(r, &r->found[i]);
    return err;
}

/* The second step of recovery: scans the parts of the segments that no catalog covers. */
#include "base/err.h"
#include "base/grow.h"
#include "base/plant.h"
#include "model/page_list.h"
#include "store/recovery.h"

/* True if the lists in older segments say nothing new. There may be many long lists, so it would
 * take long to read all of them. */
static bool knows_lists(const dkv_recovery *r) {
    return r->present.len > 0 && r->n_unlisted == 0;
}

/* Processes a PRESENT record. The newest segment is scanned first, and its list shows which
 * segments should exist. The newest list that names a segment says where it ends: if the segment
 * has lost its end since an older list, an earlier recovery has noted the loss. */
static int found_present(dkv_recovery *r, const dkv_found_segment *in, dkv_slice list) {
    if (knows_lists(r)) return DKV_OK;
    for (size_t i = 0; i + DKV_LOG_PRESENT_BYTES <= list.len; i += DKV_LOG_PRESENT_BYTES) {
        dkv_found_segment *listed = dkv_recovery_find(r, dkv_le32(list.data + i));
        if (!listed || listed == in || listed->is_listed) continue;
        dkv_recovery_confirm(listed, dkv_le32(list.data + i + 4));
        listed->is_listed = true;
        r->n_unlisted--;
    }
    return r->present.len > 0 ? DKV_OK : dkv_buf_append(&r->present, list);
}

static int add_record(dkv_recovery *r, dkv_index_entry entry) {
    dkv_index_entry old;
    bool known = dkv_index_get(&r->store->index, entry.hash, &old);
    bool replaces = true;
    int err = known ? dkv_recovery_choose(r, &entry, &old, &replaces) : DKV_OK;
    if (err) return err;
    if (!replaces) {
        dkv_segments_add_dead(&r->store->segments, entry.location);
        return DKV_OK;
    }
    return dkv_store_index_put(r->store, &entry, known ? &old : NULL, 0);
}

static int found_record(dkv_recovery *r, dkv_found_segment *in, dkv_location location,
                        const dkv_log_record *record) {
    location.tombstone = record->kind == DKV_LOG_TOMBSTONE;
    location.has_database = record->record.database != 0;
    location.is_tree = !location.tombstone && dkv_record_names_pages(&record->record);
    dkv_index_entry entry = {dkv_record_hash(&record->record), record->record.version,
                             dkv_location_pack(location)};
    dkv_catalogs_add(&r->store->catalogs, &entry, record->record.key);
    dkv_store_note_end(r->store, entry.location, &record->record);
    r->has_trees |= location.is_tree;
    bool may_be_torn = in->last_gap_at && in->last_gap_at >= in->confirmed;
    if (!location.is_tree || !may_be_torn || DKV_PLANTED(KEEP_TORN_ROOT)) {
        return add_record(r, entry);
    }
    dkv_found_root root = {in, in->last_gap_at, entry};
    return dkv_buf_append(&r->roots, (dkv_slice){(const uint8_t *)&root, sizeof root});
}

/* Adds the records that have waited, if their gaps are damage. Otherwise the log ends at the gap:
 * if it was damage after all, peers notice that (dkv_store_has_reached). */
static int add_roots(dkv_recovery *r) {
    const dkv_found_root *roots = (const dkv_found_root *)(const void *)r->roots.data;
    int err = DKV_OK;
    for (size_t i = 0; i < r->roots.len / sizeof *roots && !err; i++) {
        const dkv_found_root *root = &roots[i];
        if (root->gap_at < root->in->confirmed) {
            err = add_record(r, root->entry);
        } else if (root->gap_at < root->in->valid_end) {
            root->in->valid_end = root->gap_at;
        }
    }
    return err;
}

static int found_page(dkv_recovery *r, dkv_location location, const dkv_log_record *page) {
    location.tombstone = location.is_tree = true;
    dkv_index_entry entry = {.hash = {page->record.version.hlc, page->record.version.origin},
                             .location = dkv_location_pack(location)};
    dkv_catalogs_add(&r->store->catalogs, &entry, (dkv_slice){0});
    return dkv_recovery_page(r, entry.hash, entry.location);
}

static int found_removed(dkv_recovery *r, dkv_location location, dkv_slice number) {
    dkv_catalogs_add_removed(&r->store->catalogs, location, dkv_le32(number.data));
    return dkv_buf_append(&r->removed, number);
}

static int found_dropped(dkv_recovery *r, dkv_location location, dkv_slice value) {
    dkv_log_dropped dropped;
    if (!dkv_log_dropped_decode(value, &dropped)) return DKV_OK;
    dkv_catalogs_add_dropped(&r->store->catalogs, location, &dropped);
    return dkv_recovery_dropped(r, dkv_location_pack(location), &dropped);
}

static int found_gap(dkv_recovery *r, dkv_found_segment *found, const dkv_scan *scan) {
    dkv_found_gap *gaps = dkv_grow(r->gaps, r->n_gaps, &r->gaps_cap, sizeof *gaps);
    if (!gaps) return DKV_ERR_NO_MEMORY;
    r->gaps = gaps;
    r->gaps[r->n_gaps++] = (dkv_found_gap){found, scan->item_at, scan->blank_at};
    if (!found->gap_at || scan->item_at < found->gap_at) found->gap_at = scan->item_at;
    found->last_gap_at = scan->item_at;
    dkv_catalogs_cover(&r->store->catalogs, found->segment, scan->item_at, scan->item_end);
    return DKV_OK;
}

static int found_item(dkv_recovery *r, dkv_found_segment *found, const dkv_scan *scan, int item,
                      const dkv_log_record *record) {
    if (item == DKV_SCAN_GAP) return found_gap(r, found, scan);
    dkv_location location = {
        .slot = found->segment->slot, .offset = scan->item_at, .len_bytes = record->len_bytes};
    /* No version of the program writes a number above the record's own offset. If recovery believed
     * one, it would find damage at each start. */
    if (record->synced_upto <= scan->item_at) dkv_recovery_confirm(found, record->synced_upto);
    if (scan->item_end > found->valid_end) found->valid_end = scan->item_end;
    found->inner_gap_at = found->last_gap_at;
    if (record->kind == DKV_LOG_REMOVED) return found_removed(r, location, record->record.value);
    if (record->kind == DKV_LOG_DROPPED) return found_dropped(r, location, record->record.value);
    if (record->kind == DKV_LOG_PAGE) return found_page(r, location, record);
    if (dkv_type_is_unfinished(record->record.type)) {
        dkv_unfinished one = {dkv_record_hash(&record->record), record->record.version};
        dkv_store_list_unfinished(r->store, one);
    }
    if (record->kind != DKV_LOG_PRESENT) return found_record(r, found, location, record);
    if (scan->item_at == DKV_LOG_HEADER_BYTES) found->segment->first = scan->item_end;
    return found_present(r, found, record->record.value);
}

/* Notes damage in META, before a catalog covers it. */
static int note_gap(dkv_recovery *r, const dkv_found_segment *found) {
    dkv_meta *meta = &r->store->meta;
    bool is_damage = found->gap_at && found->gap_at < found->confirmed;
    if (!is_damage || meta->damage > 0) return DKV_OK;
    meta->damage = 1;
    return dkv_meta_store(meta, r->run, r->disk);
}

/* Writes the runs of the catalog that are complete and cover a confirmed part of the segment. */
static int write_catalog(dkv_recovery *r, const dkv_found_segment *found) {
    dkv_catalogs *catalogs = &r->store->catalogs;
    dkv_disk_job *job;
    if (!catalogs->first) return DKV_OK;
    if (r->store->space.free_bytes == UINT64_MAX) return DKV_OK; /* recovery may need the space */
    found->segment->synced = found->confirmed;
    int err = note_gap(r, found);
    while (!err && (job = dkv_catalogs_next_job(catalogs))) {
        r->run(r->disk, job); /* if this fails, the next start scans this part again */
        dkv_catalogs_job_done(catalogs);
    }
    return err;
}

/* Scans the part [from, to) of a segment. */
static int scan_part(dkv_recovery *r, dkv_found_segment *found, uint32_t from, uint32_t to) {
    const dkv_segment *segment = found->segment;
    dkv_scan scan;
    dkv_log_record record;
    dkv_scan_init(&scan, (dkv_log_at){dkv_store_id(r->store), segment->number, from}, to);
    r->probe = (dkv_probe){0};
    int err = DKV_OK, item = DKV_SCAN_NEED;
    while (!err && item != DKV_SCAN_END) {
        item = dkv_scan_next(&scan, &record);
        if (item < 0) {
            err = item;
        } else if (item == DKV_SCAN_NEED) {
            err = write_catalog(r, found);
            if (!err) err = dkv_recovery_read(r, segment, &scan);
        } else if (item != DKV_SCAN_END) {
            err = found_item(r, found, &scan, item, &record);
            if (DKV_PLANTED(DROP_BEHIND_DAMAGE) && item == DKV_SCAN_GAP) item = DKV_SCAN_END;
        }
    }
    dkv_scan_free(&scan);
    dkv_catalogs_end_run(&r->store->catalogs, found->confirmed);
    return err;
}

/* Where the scan of a segment begins. It skips the list of segments if nothing else comes before
 * the first run of the catalog, which is r->runs[i], if there is any. */
static uint32_t scan_start(dkv_recovery *r, const dkv_found_segment *found, size_t i) {
    bool has_run = i < r->n_runs && r->runs[i].number == found->segment->number;
    if (!has_run || !knows_lists(r)) return DKV_LOG_HEADER_BYTES;
    uint32_t first = dkv_recovery_first_record(r, found->segment);
    if (first != r->runs[i].from) return DKV_LOG_HEADER_BYTES; /* damaged */
    dkv_recovery_progress(r, first - DKV_LOG_HEADER_BYTES);
    return first;
}

/* Scans what the catalog of a segment does not cover. Its first run is r->runs[i], if it
 * has any. */
static int scan_rest(dkv_recovery *r, dkv_found_segment *found, size_t i) {
    uint32_t from = scan_start(r, found, i);
    int err = DKV_OK;
    for (; i < r->n_runs && r->runs[i].number == found->segment->number && !err; i++) {
        const dkv_found_run *run = &r->runs[i];
        if (run->from > from) err = scan_part(r, found, from, run->from);
        if (run->to > from) from = run->to;
    }
    if (!err && from < found->file_end) err = scan_part(r, found, from, found->file_end);
    if (!err) err = write_catalog(r, found);
    dkv_catalogs_forget(&r->store->catalogs, found->segment);
    return err;
}

/* Scans all segments, the newest one first. So it is known how far a segment was confirmed when its
 * catalog is written. */
int dkv_recovery_scan(dkv_recovery *r) {
    size_t first = r->n_runs;
    int err = DKV_OK;
    r->n_unlisted = r->n_found > 0 ? r->n_found - 1 : 0;
    for (uint32_t i = r->n_found; i-- > 0 && !err;) {
        while (first > 0 && r->runs[first - 1].number >= r->found[i].segment->number) first--;
        err = scan_rest(r, &r->found[i], first);
    }
    return err ? err : add_roots(r);
}

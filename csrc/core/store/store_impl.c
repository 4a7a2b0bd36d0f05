#include "store/store_impl.h"

#include <assert.h>

#include "base/err.h"
#include "base/plant.h"
#include "model/page_list.h"

uint64_t dkv_store_id(const dkv_store *store) {
    return store->meta.identity.store_id;
}

int dkv_store_index_put(dkv_store *store, const dkv_index_entry *entry, const dkv_index_entry *old,
                        uint64_t replaced_at) {
    int err = dkv_index_put(dkv_store_index_of(store, entry->location), entry);
    if (err) return err;
    if (old && store->cuts.n) dkv_cuts_keep(store, old);
    if (store->cuts.n) dkv_cuts_note(store, entry);
    if (old) dkv_segments_remove_live(&store->segments, old->location, replaced_at);
    dkv_segments_add_live(&store->segments, entry->location);
    if (dkv_index_is_tombstone(entry) && !dkv_location_is_page(entry->location)) {
        dkv_sweep_added(&store->sweep, entry->hash.token, entry->version);
    }
    return DKV_OK;
}

uint64_t dkv_store_place(const dkv_store *store, uint64_t location) {
    dkv_location at = dkv_location_unpack(location);
    return (uint64_t)dkv_segments_at(&store->segments, at.slot)->number << 32 | at.offset;
}

bool dkv_store_replaces(const dkv_store *store, const dkv_index_entry *entry,
                        const dkv_index_entry *old) {
    int order = dkv_version_cmp(entry->version, old->version);
    const dkv_index_entry *newer = order > 0 ? entry : old, *older = order > 0 ? old : entry;
    dkv_version erasure = dkv_version_of_erasure(older->version);
    bool was_erased =
        dkv_index_is_tombstone(newer) && dkv_version_cmp(newer->version, erasure) == 0;
    if (order != 0 && !was_erased) return order > 0;
    return dkv_store_place(store, entry->location) > dkv_store_place(store, old->location);
}

int dkv_store_log_removed(dkv_store *store, uint32_t number) {
    uint8_t value[4];
    dkv_location location;
    dkv_put_le32(value, number);
    dkv_log_record notice = {.kind = DKV_LOG_REMOVED, .record.value = {value, sizeof value}};
    int err = dkv_append_reserve(&store->append, dkv_log_length(&notice.record), &location);
    if (err) return err;
    dkv_append_commit(&store->append, &notice);
    dkv_catalogs_add_removed(&store->catalogs, location, number);
    return DKV_OK;
}

int dkv_store_log_dropped(dkv_store *store, const dkv_log_dropped *dropped) {
    uint8_t value[DKV_LOG_DROPPED_BYTES];
    dkv_location location;
    dkv_log_dropped_encode(value, dropped);
    dkv_log_record notice = {.kind = DKV_LOG_DROPPED, .record.value = {value, sizeof value}};
    int err = dkv_append_reserve(&store->append, dkv_log_length(&notice.record), &location);
    if (err) return err;
    dkv_append_commit(&store->append, &notice);
    dkv_catalogs_add_dropped(&store->catalogs, location, dropped);
    dkv_segments_add_guard(&store->segments, dkv_location_pack(location),
                           (uint32_t)(dropped->before >> 32));
    return DKV_OK;
}

static void remove_from_index(dkv_store *store, const dkv_index_entry *entry) {
    bool is_lost =
        DKV_PLANTED(SWEEP_CUT) || (DKV_PLANTED(LOSE_EXPIRED) && !dkv_index_is_tombstone(entry));
    if (store->cuts.n && !is_lost) dkv_cuts_keep(store, entry);
    dkv_index_remove(&store->index, entry->hash);
    dkv_segments_remove_live(&store->segments, entry->location, store->append.durable);
    if (!dkv_location_names_pages(entry->location)) return;
    dkv_anchor *anchor = dkv_anchors_find(&store->anchors, entry->hash.token);
    dkv_anchors_note_record(&store->anchors, anchor, NULL);
}

void dkv_store_remove_entry(dkv_store *store, const dkv_index_entry *entry) {
    dkv_replaced_forget(&store->replaced, entry->hash, entry->version);
    remove_from_index(store, entry);
}

void dkv_store_give_away_entry(dkv_store *store, const dkv_index_entry *entry) {
    dkv_replaced_give_away(&store->replaced, entry->hash, entry->version);
    remove_from_index(store, entry);
}

/* Returns the anchor of the page. */
static dkv_anchor *remove_page(dkv_store *store, const dkv_index_entry *entry) {
    const dkv_append *append = &store->append;
    dkv_anchor *anchor = dkv_anchors_find(&store->anchors, entry->hash.token);
    if (store->cuts.n) dkv_cuts_keep(store, entry);
    dkv_index_remove(&store->pages, entry->hash);
    dkv_segments_remove_live(&store->segments, entry->location,
                             DKV_PLANTED(SWEEP_UNSYNCED) ? append->durable : append->appended);
    anchor->n_pages--;
    return anchor;
}

void dkv_store_remove_page(dkv_store *store, const dkv_index_entry *entry) {
    remove_page(store, entry);
    store->swept_pages++;
    store->sweep_bytes += dkv_location_unpack(entry->location).len_bytes;
    if (store->merge.excused_bytes < store->sweep_bytes) {
        store->merge.excused_bytes = store->sweep_bytes;
    }
    dkv_merge_hurry(&store->merge);
}

/* The damaged record at `location` may have covered older values of its key. If it was a deletion
 * or has expired, the other replicas may have forgotten it, and do not send it again. So it counts
 * as a lost guard. */
static void lose_guard(dkv_store *store, uint64_t location) {
    dkv_location at = dkv_location_unpack(location);
    if (!at.tombstone && !store->last_end_ms) return; /* no value expires */
    dkv_segments_add_guard(&store->segments, location, UINT32_MAX);
    dkv_segments_at(&store->segments, at.slot)->damaged = true;
    dkv_merge_hurry(&store->merge);
}

void dkv_store_note_damage(dkv_store *store, uint64_t token) {
    uint8_t bytes[8];
    store->damaged_records++;
    dkv_meta_note_damage(&store->meta);
    dkv_put_le64(bytes, token);
    if (dkv_buf_append(&store->damaged_tokens, (dkv_slice){bytes, sizeof bytes})) {
        store->damage_unreported = true;
    }
}

void dkv_store_drop_damaged(dkv_store *store, const dkv_index_entry *entry) {
    if (dkv_location_is_page(entry->location)) {
        dkv_anchors_set_hole(&store->anchors, remove_page(store, entry), true);
    } else {
        dkv_store_remove_entry(store, entry);
        lose_guard(store, entry->location);
    }
    dkv_store_note_damage(store, entry->hash.token);
    dkv_catalogs_give_up(&store->catalogs, dkv_location_unpack(entry->location).slot);
}

void dkv_store_note_end(dkv_store *store, uint64_t location, const dkv_record *record) {
    const dkv_horizons *horizons = &store->sweep.horizons;
    dkv_location at = dkv_location_unpack(location);
    uint64_t at_ms = dkv_ends_of(record);
    if (!at_ms) return;
    if (store->last_end_ms < at_ms) store->last_end_ms = at_ms;
    dkv_segment *segment = dkv_segments_at(&store->segments, at.slot);
    bool is_held = horizons->n && at_ms <= dkv_hlc_ms(horizons->latest);
    dkv_ends_add(is_held ? &segment->held : &segment->ends, at_ms, at.len_bytes);
    dkv_catalogs_add_end(&store->catalogs, at_ms, at.len_bytes);
}

void dkv_store_cache_appended(dkv_store *store, const dkv_index_entry *entry) {
    dkv_location at = dkv_location_unpack(entry->location);
    const dkv_segment *segment = dkv_segments_at(&store->segments, at.slot);
    const uint8_t *bytes = dkv_append_peek(&store->append, segment, at.offset);
    if (!bytes) return;
    dkv_cache_add(&store->cache, entry->hash.tag, dkv_cache_id(segment->number, at.offset), bytes,
                  at.len_bytes);
}

int dkv_store_append(dkv_store *store, dkv_key_hash hash, const dkv_log_record *record,
                     const dkv_index_entry *old) {
    uint32_t len = dkv_log_length(&record->record);
    dkv_location location;
    int err = dkv_append_reserve(&store->append, len, &location);
    if (err) return err;
    location.tombstone = record->kind == DKV_LOG_TOMBSTONE;
    location.has_database = record->record.database != 0;
    location.is_tree = dkv_record_names_pages(&record->record);
    dkv_index_entry entry = {hash, record->record.version, dkv_location_pack(location)};
    assert(dkv_index_database(&entry) == record->record.database);
    err = dkv_store_index_put(store, &entry, old, store->append.appended + len);
    if (err) return err;
    dkv_append_commit(&store->append, record);
    dkv_catalogs_add(&store->catalogs, &entry, record->record.key);
    dkv_store_note_end(store, entry.location, &record->record);
    return DKV_OK;
}

int dkv_store_append_page(dkv_store *store, dkv_index_entry *entry, dkv_slice bytes) {
    dkv_key_hash hash = entry->hash;
    dkv_log_record page = {.kind = DKV_LOG_PAGE,
                           .record = {.value = bytes, .version = {hash.token, hash.tag}}};
    uint32_t len = dkv_log_length(&page.record);
    dkv_location location;
    int err = dkv_append_reserve(&store->append, len, &location);
    if (err) return err;
    location.tombstone = location.is_tree = true;
    dkv_index_entry moved = {hash, entry->version, dkv_location_pack(location)};
    err = dkv_store_index_put(store, &moved, entry->location ? entry : NULL,
                              store->append.appended + len);
    if (err) return err;
    dkv_append_commit(&store->append, &page);
    dkv_catalogs_add(&store->catalogs, &(dkv_index_entry){.hash = hash, .location = moved.location},
                     (dkv_slice){0});
    *entry = moved;
    return DKV_OK;
}

int dkv_store_copy_page(dkv_store *store, const dkv_log_record *page, const dkv_segment *segment,
                        uint32_t offset, bool *is_copied) {
    dkv_key_hash hash = {page->record.version.hlc, page->record.version.origin};
    dkv_index_entry entry;
    *is_copied = false;
    if (!dkv_index_get(&store->pages, hash, &entry)) return DKV_OK;
    dkv_location location = dkv_location_unpack(entry.location);
    if (location.slot != segment->slot || location.offset != offset) return DKV_OK;
    if (DKV_PLANTED(MERGE_DROPS_MARK)) entry.version.hlc = 0;
    int err = dkv_store_append_page(store, &entry, page->record.value);
    *is_copied = !err;
    return err;
}

int dkv_store_append_guard(dkv_store *store, dkv_key_hash hash, const dkv_record *record,
                           uint32_t upto) {
    uint8_t value[DKV_LOG_GUARD_BYTES];
    dkv_put_le32(value, upto);
    dkv_record tombstone = {.database = record->database,
                            .key = record->key,
                            .value = {value, sizeof value},
                            .version = record->version,
                            .kind = DKV_KIND_TOMBSTONE};
    dkv_location location;
    int err = dkv_append_reserve(&store->append, dkv_log_length(&tombstone), &location);
    if (err) return err;
    location.tombstone = true;
    location.has_database = tombstone.database != 0;
    dkv_index_entry entry = {hash, record->version, dkv_location_pack(location)};
    dkv_append_commit(&store->append,
                      &(dkv_log_record){.kind = DKV_LOG_TOMBSTONE, .record = tombstone});
    dkv_catalogs_add(&store->catalogs, &entry, tombstone.key);
    dkv_segments_add_guard(&store->segments, entry.location, upto);
    return DKV_OK;
}

bool dkv_store_space_is_low(const dkv_store *store) {
    return dkv_space_is_low(&store->space, store->append.appended, DKV_SPACE_NEW_VALUE);
}

void dkv_store_ask_space(dkv_store *store) {
    dkv_space_ask(&store->space);
}

void dkv_store_retry(dkv_store *store) {
    dkv_append_retry(&store->append);
    dkv_meta_retry(&store->meta);
    dkv_space_ask(&store->space);
    store->merge.checked_at = UINT64_MAX; /* a segment may have waited for a read to end */
}

dkv_disk_job *dkv_store_next_log_job(dkv_store *store) {
    bool holds = store->cuts.holds && !(DKV_PLANTED(CONFIRM_IN_HOLD) && store->append.interval_ns);
    bool waits = store->catalogs.n_false > 0 || holds;
    return waits ? NULL : dkv_append_next_job(&store->append);
}

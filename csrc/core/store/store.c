#include "store/store.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"
#include "store/pages.h"
#include "store/store_impl.h"

void dkv_store_del(dkv_store *store) {
    if (!store) return;
    dkv_index_free(&store->index);
    dkv_index_free(&store->pages);
    dkv_anchors_free(&store->anchors);
    dkv_catalogs_free(&store->catalogs);
    dkv_append_free(&store->append);
    dkv_meta_free(&store->meta);
    dkv_reads_free(&store->reads);
    dkv_cache_free(&store->cache);
    dkv_replaced_free(&store->replaced);
    dkv_merge_free(&store->merge);
    dkv_horizons_free(&store->sweep.horizons);
    dkv_scrub_free(&store->scrub);
    dkv_searches_free(&store->searches);
    dkv_backfill_free(&store->backfill);
    dkv_segments_free(&store->segments);
    dkv_buf_free(&store->damaged_tokens);
    dkv_buf_free(&store->unfinished);
    free(store);
}

dkv_position dkv_store_position(const dkv_store *store) {
    const dkv_append *append = &store->append;
    dkv_position position = {.run = store->meta.run};
    const dkv_segment *segment = append->syncing ? append->syncing : append->active;
    if (segment && segment->synced) {
        position.end = (uint64_t)segment->number << 32 | segment->synced;
    } else { /* after a crash, the new segment may not exist */
        position.end = append->synced_end;
    }
    return position;
}

uint64_t dkv_store_former_run(const dkv_store *store) {
    return store->meta.n_past ? store->meta.past[store->meta.n_past - 1].run : 0;
}

uint64_t dkv_store_publisher(const dkv_store *store) {
    return store->meta.publisher;
}

void dkv_store_mark_publisher(dkv_store *store) {
    if (store->meta.publisher == store->meta.run) return;
    store->meta.publisher = store->meta.run;
    dkv_meta_touch(&store->meta);
    store->meta.publisher_sequence = store->meta.sequence;
}

bool dkv_store_is_marked(const dkv_store *store) {
    return store->meta.durable >= store->meta.publisher_sequence;
}

bool dkv_store_has_reached(const dkv_store *store, dkv_position position) {
    dkv_position own = dkv_store_position(store);
    if (position.run == own.run) return position.end <= own.end;
    return dkv_meta_has_reached(&store->meta, position);
}

void dkv_store_accept_loss(dkv_store *store, dkv_position position) {
    dkv_meta_accept(&store->meta, position);
}

/* ---- writing ---- */

static int check_record(const dkv_record *record) {
    if (record->key.len == 0 || record->key.len > DKV_KEY_MAX) return DKV_ERR_INVALID;
    if (record->database > DKV_DATABASE_RESERVED) return DKV_ERR_INVALID;
    if (!dkv_type_fits(record->type, record->value.len)) return DKV_ERR_INVALID;
    if (record->kind != DKV_KIND_VALUE && record->kind != DKV_KIND_TOMBSTONE) {
        return DKV_ERR_INVALID;
    }
    bool has_life = record->value.len || record->expires_ms || record->type;
    if (record->kind == DKV_KIND_TOMBSTONE && has_life) return DKV_ERR_INVALID;
    return record->version.hlc ? DKV_OK : DKV_ERR_INVALID; /* see catalogs.h */
}

/* Two records with the same version must be the same write. This checks what is known without
 * reading the old record. After a restart, a tombstone may stand for an expired value. An import
 * brings the flat form of a tree with the version of its root. */
static bool contradicts(const dkv_index_entry *stored, const dkv_record *record, uint32_t len) {
    dkv_location location = dkv_location_unpack(stored->location);
    if (location.tombstone) return record->kind != DKV_KIND_TOMBSTONE && !record->expires_ms;
    if (record->kind == DKV_KIND_TOMBSTONE) return true;
    if (dkv_location_names_pages(stored->location) != dkv_record_names_pages(record)) return false;
    return location.len_bytes != len;
}

/* Whether the store has held `version`, given the entry that it has now. */
static dkv_store_applied compare(const dkv_store *store, dkv_key_hash hash, dkv_version version,
                                 const dkv_index_entry *stored, int order) {
    dkv_store_applied applied = {.hash = hash, .is_stored = order > 0, .is_same = order == 0};
    if (order >= 0) return applied;
    applied.held = dkv_replaced_find(&store->replaced, hash, version);
    if (applied.held == DKV_HELD) return applied;
    applied.newer = stored->version;
    bool had_weak = dkv_replaced_had_weak(&store->replaced, hash, version);
    if (had_weak) applied.newer.hlc |= DKV_HLC_WEAK;
    return applied;
}

bool dkv_store_recall(const dkv_store *store, dkv_key_hash hash, const dkv_replaced_search *search,
                      dkv_version *out) {
    return dkv_replaced_latest(&store->replaced, hash, search, out);
}

void dkv_store_recall_more(dkv_store *store, bool is_on) {
    dkv_replaced_let_grow(&store->replaced, is_on);
}

static int append_whole(dkv_store *store, dkv_key_hash hash, const dkv_record *record,
                        const dkv_index_entry *old) {
    dkv_log_record logged = {.kind = (dkv_log_kind)record->kind, .record = *record};
    bool names_pages = dkv_record_names_pages(record);
    if (!names_pages && !(old && dkv_location_names_pages(old->location))) {
        return dkv_store_append(store, hash, &logged, old);
    }
    if (names_pages && !dkv_store_is_whole(store, hash.token, record)) return DKV_LACKS_PAGES;
    dkv_anchor *anchor = dkv_anchors_get(&store->anchors, hash.token);
    int err = anchor ? dkv_store_append(store, hash, &logged, old) : DKV_ERR_NO_MEMORY;
    if (err) return err;
    dkv_anchors_note_record(&store->anchors, anchor, names_pages ? record : NULL);
    if (dkv_lock_has_scaffold(record->type, record->value))
        dkv_space_overdraw(&store->space, store->append.appended);
    return DKV_OK;
}

int dkv_store_apply(dkv_store *store, const dkv_record *record, uint64_t cookie,
                    dkv_store_applied *out) {
    dkv_sync_choice_request(&store->append.sync_choice);
    int err = check_record(record);
    if (err) return err;
    uint32_t len = dkv_log_length(record);
    dkv_key_hash hash = dkv_record_hash(record);
    dkv_replaced_prefetch(&store->replaced, hash);
    dkv_index_entry old = {0};
    bool known = dkv_index_get(&store->index, hash, &old);
    int order = known ? dkv_version_cmp(record->version, old.version) : 1;
    /* A record that is not new only awaits the next sync, which cannot come if the log is stuck. */
    bool needs_room = order > 0 || store->append.full;
    err = needs_room ? dkv_store_check_started(store, record->kind, len)
                     : dkv_store_admits_use(store, DKV_USE_READ, 0);
    if (!err) err = dkv_append_reserve_waiter(&store->append);
    if (err) return err;
    if (order == 0 && contradicts(&old, record, len)) return DKV_ERR_DATA_LOSS;
    if (order > 0) {
        err = append_whole(store, hash, record, known ? &old : NULL);
        if (err) return err;
        if (known) dkv_replaced_add(&store->replaced, hash, old.version);
        if (known) dkv_tidy_note_replaced(store, old.location, record);
        bool is_new = record->kind == DKV_KIND_VALUE && (!known || dkv_index_is_tombstone(&old));
        if (is_new) dkv_searches_note(&store->searches, record, hash.token);
        dkv_merge_add_credit(store, len);
        if (dkv_type_is_unfinished(record->type)) {
            dkv_store_list_unfinished(store, (dkv_unfinished){hash, record->version});
        }
    }
    dkv_append_wait(&store->append, cookie);
    if (out) *out = compare(store, hash, record->version, &old, order);
    return DKV_OK;
}

int dkv_store_await(dkv_store *store, uint64_t cookie) {
    int err = dkv_append_reserve_waiter(&store->append);
    if (!err) dkv_append_wait(&store->append, cookie);
    return err;
}

void dkv_store_keep_in_cache(dkv_store *store, dkv_key_hash hash) {
    dkv_index_entry entry;
    if (dkv_index_get(&store->index, hash, &entry)) dkv_store_cache_appended(store, &entry);
}

void dkv_store_let_wait(dkv_store *store, bool may_wait) {
    store->append.is_patient = may_wait;
}

int dkv_store_set_facts(dkv_store *store, dkv_slice facts, uint64_t cookie) {
    if (facts.len > DKV_FACTS_MAX) return DKV_ERR_INVALID;
    return dkv_meta_set_facts(&store->meta, facts, cookie);
}

dkv_slice dkv_store_facts(const dkv_store *store) {
    return dkv_buf_slice(&store->meta.facts);
}

dkv_features dkv_store_features(const dkv_store *store) {
    return store->meta.features;
}

void dkv_store_set_features(dkv_store *store, dkv_features features) {
    bool has_lists = dkv_has(features.promised, DKV_FEATURE_KEY_LISTS);
    if (has_lists && !store->catalogs.has_lists) dkv_backfill_wake(&store->backfill);
    dkv_catalogs_want_lists(&store->catalogs, has_lists);
    store->meta.features = features;
}

dkv_hlc dkv_store_newest(const dkv_store *store) {
    return store->index.newest;
}

dkv_hlc dkv_store_promised(const dkv_store *store, bool is_far) {
    return store->meta.promised[is_far];
}

void dkv_store_limit_promised(dkv_store *store, bool is_far, dkv_hlc upto) {
    if (upto < store->meta.promised[is_far]) store->meta.promised[is_far] = upto;
}

int dkv_store_set_promised(dkv_store *store, bool is_far, dkv_hlc upto, uint64_t cookie) {
    return dkv_meta_set_promised(&store->meta, is_far, upto, cookie);
}

/* ---- reading ---- */

static dkv_store_entry public_entry(const dkv_store *store, const dkv_index_entry *entry) {
    dkv_location location = dkv_location_unpack(entry->location);
    const dkv_segment *segment = dkv_segments_at(&store->segments, location.slot);
    return (dkv_store_entry){
        .version = entry->version,
        .kind = location.tombstone ? DKV_KIND_TOMBSTONE : DKV_KIND_VALUE,
        .database = dkv_index_database(entry),
        .names_pages = location.is_tree,
        .len_bytes = location.len_bytes,
        .durable =
            location.offset + location.len_bytes <= dkv_append_confirmed(&store->append, segment),
    };
}

int dkv_store_peek(const dkv_store *store, dkv_key_hash hash, dkv_store_entry *out) {
    dkv_index_entry entry;
    if (!dkv_index_get(&store->index, hash, &entry)) return DKV_ERR_NOT_FOUND;
    *out = public_entry(store, &entry);
    return DKV_OK;
}

bool dkv_store_find(dkv_store *store, dkv_slice key, dkv_key_hash hash, dkv_record *out) {
    dkv_index_entry entry;
    dkv_cache_prefetch(&store->cache, hash.tag);
    if (!dkv_index_get(&store->index, hash, &entry)) return false;
    if (!dkv_store_find_entry(store, &entry, out) || !dkv_slice_eq(out->key, key)) return false;
    dkv_sync_choice_request(&store->append.sync_choice);
    return true;
}

bool dkv_store_fetch(dkv_store *store, dkv_slice key, dkv_key_hash hash, dkv_record *out) {
    dkv_index_entry entry;
    if (dkv_store_find(store, key, hash, out)) return true;
    return dkv_index_get(&store->index, hash, &entry) && dkv_store_cache_entry(store, &entry) &&
           dkv_store_find(store, key, hash, out);
}

int dkv_store_read(dkv_store *store, dkv_slice key, dkv_key_hash hash, uint64_t cookie) {
    dkv_sync_choice_request(&store->append.sync_choice);
    dkv_index_entry entry;
    if (!dkv_index_get(&store->index, hash, &entry)) return DKV_ERR_NOT_FOUND;
    /* Replicas read by hash, and rarely twice. */
    return dkv_store_read_entry(store, &entry, key, key.len > 0, cookie);
}

int dkv_cut_read(dkv_store *store, const dkv_cut *cut, dkv_key_hash hash, uint64_t cookie) {
    dkv_index_entry entry;
    if (!dkv_cut_find(store, cut, hash, &entry)) return DKV_ERR_NOT_FOUND;
    return dkv_cut_read_found(store, &entry, cookie);
}

int dkv_cut_read_found(dkv_store *store, const dkv_index_entry *entry, uint64_t cookie) {
    return dkv_store_read_entry(store, entry, (dkv_slice){0}, false, cookie);
}

void dkv_store_set_is_wanted(dkv_store *store, dkv_read_is_wanted is_wanted, void *user) {
    store->reads.is_wanted = is_wanted;
    store->reads.user = user;
}

int dkv_store_read_now(const dkv_store *store, dkv_key_hash hash, dkv_disk_run run, void *disk,
                       dkv_buf *bytes, dkv_record *out) {
    dkv_index_entry entry;
    if (!dkv_index_get(&store->index, hash, &entry)) return DKV_ERR_NOT_FOUND;
    return dkv_store_read_entry_now(store, &entry, run, disk, bytes, out);
}

dkv_store_range dkv_store_digest(const dkv_store *store, uint64_t first, uint64_t last) {
    dkv_index_sum sum = dkv_index_range(&store->index, first, last);
    if (DKV_PLANTED(PAGES_IN_DIGEST))
        sum.count += dkv_index_range(&store->pages, first, last).count;
    return (dkv_store_range){sum.count, sum.digest};
}

int dkv_store_next(const dkv_store *store, dkv_key_hash from, dkv_key_hash *hash,
                   dkv_store_entry *entry) {
    dkv_index_entry found;
    if (dkv_index_page(&store->index, from, &found, 1) == 0) return DKV_ERR_NOT_FOUND;
    *hash = found.hash;
    *entry = public_entry(store, &found);
    return DKV_OK;
}

/* Finds the first `max` records at or after `first`, as far as `last`. Returns their number, and
 * sets *last to the token of the last one if there may be more. */
static size_t find_range(const dkv_store *store, uint64_t first, uint64_t *last, size_t max) {
    dkv_key_hash from = {.token = first};
    dkv_index_entry found;
    size_t n = 0;
    while (dkv_index_page(&store->index, from, &found, 1) > 0 && found.hash.token <= *last) {
        if (++n == max) *last = found.hash.token;
        from = found.hash;
        if (n == max || !dkv_key_hash_next(&from)) break;
    }
    return n;
}

bool dkv_store_expires_after(const dkv_store *store, uint64_t time_ms) {
    return store->last_end_ms > time_ms;
}

bool dkv_store_has_expired(const dkv_store *store, uint64_t time_ms) {
    for (uint32_t i = 0; i < store->segments.slots; i++) {
        const dkv_segment *segment = store->segments.by_slot[i];
        if (!segment) continue;
        if (dkv_ends_until(&segment->ends, time_ms) || dkv_ends_until(&segment->held, time_ms))
            return true;
    }
    return false;
}

bool dkv_store_awaits_horizon(const dkv_store *store) {
    return store->index.total.tombstones ||
           dkv_store_expires_after(store, dkv_hlc_ms(store->sweep.horizons.least));
}

size_t dkv_store_forget(dkv_store *store, uint64_t first, uint64_t last, size_t max) {
    dkv_index_entry found;
    size_t n = max > 0 ? find_range(store, first, &last, max) : 0;
    uint64_t here = dkv_append_place(&store->append);
    if (n == 0) return 0;
    if (!DKV_PLANTED(RETURN_DROPPED) &&
        dkv_store_log_dropped(store, &(dkv_log_dropped){first, last, here}))
        return 0;
    while (dkv_index_page(&store->index, (dkv_key_hash){.token = first}, &found, 1) > 0 &&
           found.hash.token <= last)
        dkv_store_give_away_entry(store, &found);
    return n;
}

/* ---- jobs and events ---- */

void dkv_store_tick(dkv_store *store, int64_t now_ns) {
    store->append.now_ns = now_ns;
    dkv_scrub_tick(&store->scrub, now_ns);
    dkv_searches_tick(&store->searches, now_ns);
}

int64_t dkv_store_next_timer(const dkv_store *store) {
    int64_t append_ns = store->cuts.holds ? INT64_MAX : dkv_append_next_timer(&store->append);
    int64_t scrub_ns = dkv_scrub_next_timer(store);
    int64_t next_ns = append_ns < scrub_ns ? append_ns : scrub_ns;
    if (store->sweep.due_ns < next_ns) next_ns = store->sweep.due_ns;
    int64_t search_ns = store->searches.resume_ns;
    if (search_ns && search_ns < next_ns) next_ns = search_ns;
    int64_t backfill_ns = dkv_backfill_next_timer(&store->backfill);
    if (backfill_ns < next_ns) next_ns = backfill_ns;
    int64_t tidy_ns = dkv_tidy_next_timer(&store->tidy);
    if (tidy_ns < next_ns) next_ns = tidy_ns;
    int64_t merge_ns = dkv_merge_next_timer(&store->merge);
    return merge_ns < next_ns ? merge_ns : next_ns;
}

dkv_disk_job *dkv_store_next_job(dkv_store *store) {
    if (store->append.failed || store->meta.failed || store->unknown.kind) return NULL;
    dkv_append *append = &store->append;
    dkv_sweep_step(store);
    dkv_disk_job *job = dkv_reads_next_job(&store->reads);
    if (!job) {
        job = dkv_space_next_job(&store->space, append->appended, dkv_append_written(append));
    }
    if (!job) job = dkv_meta_next_job(&store->meta);
    if (!job) job = dkv_store_next_log_job(store);
    if (!job) job = dkv_merge_next_job(store);
    /* Merge may just have appended records: write them now. */
    if (!job) job = dkv_store_next_log_job(store);
    if (!job) job = dkv_catalogs_next_job(&store->catalogs);
    if (!job) job = dkv_searches_next_job(store);
    if (!job) job = dkv_backfill_next_job(store);
    if (!job) job = dkv_scrub_next_job(store);
    return job;
}

/* A read found no valid record. If the index still refers to this place, the newest record of the
 * key is lost. */
static void drop_damaged_read(dkv_store *store, const dkv_disk_job *job) {
    const dkv_read *read = (const dkv_read *)job;
    dkv_index_entry entry;
    if (!dkv_index_get(dkv_store_index_of(store, read->location), read->hash, &entry)) return;
    if (entry.location == read->location) dkv_store_drop_damaged(store, &entry);
}

/* Stores the number of the newest durable segment in META, so that recovery notices if the segment
 * is missing. */
static void note_newest_segment(dkv_store *store) {
    const dkv_segment *active = store->append.active;
    bool durable = active && active->dir_synced && active->synced > 0;
    if (!durable || active->number <= store->meta.newest_segment) return;
    store->meta.newest_segment = active->number;
    dkv_meta_touch(&store->meta);
}

static void read_done(dkv_store *store, dkv_disk_job *job) {
    if (job->err == DKV_ERR_IO || job->err == DKV_ERR_NOT_FOUND)
        dkv_scrub_suspect(store, ((const dkv_read *)job)->segment);
    if (dkv_reads_job_done(&store->reads, job, dkv_store_id(store))) {
        drop_damaged_read(store, job);
        return;
    }
    const dkv_read *read = (const dkv_read *)job;
    if (read->err == DKV_ERR_PROTOCOL) {
        dkv_log_at at = {.number = job->file.number, .offset = (uint32_t)job->offset};
        store->unknown = dkv_log_unknown(read->data, at);
    }
    if (job->err || read->err || !read->caches) return;
    uint64_t id = dkv_cache_id(job->file.number, (uint32_t)job->offset);
    dkv_cache_add(&store->cache, read->hash.tag, id, read->data, job->len_bytes);
}

void dkv_store_job_done(dkv_store *store, dkv_disk_job *job) {
    if (dkv_append_is_job(&store->append, job)) {
        dkv_append_job_done(&store->append, job);
        note_newest_segment(store);
    } else if (job == &store->space.job) {
        dkv_space_job_done(&store->space, dkv_segments_left(&store->segments));
    } else if (job == &store->meta.job) {
        dkv_meta_job_done(&store->meta);
    } else if (job == &store->catalogs.job) {
        dkv_catalogs_job_done(&store->catalogs);
    } else if (dkv_merge_is_job(&store->merge, job)) {
        dkv_merge_job_done(store, job);
    } else if (job == &store->scrub.read_job) {
        dkv_scrub_job_done(store);
    } else if (job == &store->backfill.job) {
        dkv_backfill_job_done(store);
    } else if (!dkv_searches_job_done(store, job)) {
        read_done(store, job);
    }
}

static bool next_damaged(dkv_store *store, dkv_store_event *out) {
    uint64_t token = 0;
    if (store->damaged_tokens.len > 0) {
        store->damaged_tokens.len -= 8;
        token = dkv_le64(store->damaged_tokens.data + store->damaged_tokens.len);
    } else if (store->damage_unreported) {
        store->damage_unreported = false;
    } else {
        return false;
    }
    *out = (dkv_store_event){.kind = DKV_STORE_DAMAGED, .err = DKV_ERR_DATA_LOSS, .cookie = token};
    return true;
}

/* A store reports only its first failure. */
static bool next_failure(dkv_store *store, int err, dkv_store_event *out) {
    *out = (dkv_store_event){.kind = DKV_STORE_FAILED, .err = err};
    bool reported = store->failure_reported;
    store->failure_reported = true;
    return !reported;
}

const dkv_unknown *dkv_store_unknown(const dkv_store *store) {
    return &store->unknown;
}

bool dkv_store_next_event(dkv_store *store, dkv_store_event *out) {
    if (store->unknown.kind) return next_failure(store, DKV_ERR_PROTOCOL, out);
    const dkv_read *read = dkv_reads_next_ready(&store->reads);
    if (read) {
        *out = (dkv_store_event){.kind = DKV_STORE_READ, .err = read->err, .cookie = read->cookie};
        if (!read->err) out->record = read->found.record;
        return true;
    }
    if (next_damaged(store, out)) return true;
    uint64_t cookie;
    if (dkv_searches_next_result(&store->searches, &cookie)) {
        *out = (dkv_store_event){.kind = DKV_STORE_SEARCHED, .cookie = cookie};
        return true;
    }
    if (dkv_scrub_next_pass(&store->scrub)) {
        *out = (dkv_store_event){.kind = DKV_STORE_SCRUBBED};
        return true;
    }
    if (dkv_scrub_next_too_many(&store->scrub)) {
        *out = (dkv_store_event){.kind = DKV_STORE_UNREADABLE, .err = DKV_ERR_IO};
        return true;
    }
    if (store->append.failed || store->meta.failed) return next_failure(store, DKV_ERR_IO, out);
    dkv_store_event event = {.kind = DKV_STORE_DURABLE};
    if (!dkv_append_next_result(&store->append, &event.cookie, &event.err) &&
        !dkv_meta_next_result(&store->meta, &event.cookie, &event.err)) {
        return false;
    }
    *out = event;
    return true;
}

dkv_durability dkv_store_durability(const dkv_store *store) {
    if (store->catalogs.in_memory) return DKV_DURABILITY_MEMORY;
    return store->append.interval_ns ? DKV_DURABILITY_INTERVAL : DKV_DURABILITY_ALWAYS;
}

uint64_t dkv_store_values(const dkv_store *store, uint8_t database) {
    assert(database <= DKV_DATABASE_RESERVED);
    return store->index.values[database];
}

void dkv_store_stats_get(const dkv_store *store, dkv_store_stats *out) {
    *out = (dkv_store_stats){
        .records = store->index.total.count,
        .tombstones = store->index.total.tombstones,
        .waiting_tombstones = dkv_sweep_waiting(store),
        .live_bytes = store->segments.live_bytes,
        .log_bytes = store->segments.log_bytes,
        .index_bytes = dkv_store_index_bytes(store),
        .index_used_bytes = dkv_store_index_used_bytes(store),
        .index_limit_bytes = store->index_max_bytes,
        .index_full = dkv_store_index_is_full(store),
        .disk_used_bytes = dkv_space_used(&store->space, store->append.appended),
        .disk_limit_bytes = dkv_space_limit(&store->space),
        .pages = store->pages.total.count,
        .swept_pages = store->swept_pages,
        .unsynced_bytes = store->append.appended - store->append.durable,
        .unconfirmed_bytes = dkv_append_unconfirmed(&store->append),
        .segments = store->segments.count,
        .full = store->append.full || dkv_store_space_is_low(store),
        .damaged_records = store->damaged_records,
        .merged_bytes = store->merge.merged_bytes,
        .syncs = store->append.syncs,
        .scrub_passes = store->scrub.passes,
        .scrubbed_bytes = store->scrub.scrubbed_bytes,
    };
}

#include "store/merge.h"

#include "base/err.h"
#include "base/plant.h"
#include "base/units.h"
#include "store/store_impl.h"

#define COMPACT_AHEAD_BYTES (UINT64_C(2) * DKV_MERGE_PIECE_BYTES)

void dkv_merge_free(dkv_merge *merge) {
    dkv_scan_free(&merge->scan);
    *merge = (dkv_merge){0};
}

/* Whether rule 4 applies to the segment, which may be NULL. */
static bool is_compacted(const dkv_merge *merge, const dkv_segment *segment) {
    return segment && merge->compacts_part && segment->number <= merge->compacts_upto;
}

/* Adds credit for the next piece if it is due. A compaction also waits for the disk, because the
 * writes of clients queue behind its copies. */
static void add_timed_credit(dkv_store *store) {
    dkv_merge *merge = &store->merge;
    int64_t now_ns = store->append.now_ns;
    if (now_ns < merge->due_ns) return;
    bool compacts =
        is_compacted(merge, merge->victim) || (merge->victim && merge->victim->is_condemned);
    unsigned rest_ms = compacts ? DKV_MERGE_COMPACT_REST_MS : DKV_MERGE_REST_MS;
    merge->due_ns = now_ns + rest_ms * DKV_NS_PER_MS;
    merge->search_at = 0;
    if (store->append.full) merge->due_ns = INT64_MAX;
    bool yields = compacts || dkv_tidy_concerns(&store->tidy, merge->victim);
    if (yields && dkv_append_unconfirmed(&store->append) > COMPACT_AHEAD_BYTES) return;
    if (merge->credit < DKV_MERGE_PIECE_BYTES) merge->credit = DKV_MERGE_PIECE_BYTES;
}

/* The size of the log above which merge is behind. */
static uint64_t log_limit(const dkv_store *store) {
    const dkv_segments *segments = &store->segments;
    uint64_t segment = store->append.segment_bytes;
    if (segment < DKV_LOG_RECORD_MAX) segment = DKV_LOG_RECORD_MAX;
    return DKV_MERGE_BEHIND_FACTOR * (segments->live_bytes + segments->guard_bytes) +
           DKV_MERGE_BEHIND_SEGMENTS * segment;
}

/* Without the segments that merge cannot read, or must spare. */
static uint64_t readable_bytes(const dkv_store *store) {
    uint64_t bytes = store->segments.log_bytes - store->segments.unreadable_bytes;
    return bytes > store->cuts.pinned_bytes ? bytes - store->cuts.pinned_bytes : 0;
}

/* Whether the log is about to exceed the size that rule 2 aims at. */
static bool is_too_long(const dkv_store *store) {
    const dkv_segments *segments = &store->segments;
    uint64_t needed = segments->live_bytes + segments->guard_bytes + store->append.segment_bytes;
    return readable_bytes(store) > 2 * needed;
}

void dkv_merge_add_credit(dkv_store *store, uint64_t bytes) {
    dkv_merge *merge = &store->merge;
    merge->credit += bytes * DKV_MERGE_PACE;
    if (merge->credit > DKV_MERGE_CREDIT_MAX && !is_too_long(store))
        merge->credit = DKV_MERGE_CREDIT_MAX;
}

static bool is_behind(const dkv_store *store) {
    return readable_bytes(store) > log_limit(store);
}

bool dkv_merge_holds_writes_up(const dkv_store *store, unsigned slack) {
    return readable_bytes(store) > log_limit(store) * slack + store->merge.excused_bytes;
}

static bool is_almost_behind(const dkv_store *store) {
    return readable_bytes(store) > log_limit(store) / 4 * 3;
}

bool dkv_merge_holds_caches_up(const dkv_store *store) {
    return store->has_caches && is_almost_behind(store);
}

static bool caches_lack_space(const dkv_store *store) {
    return store->has_caches &&
           dkv_space_is_low(&store->space, store->append.appended, DKV_SPACE_CACHE_KEPT);
}

/* Whether merge reads without a pause. */
static bool is_pressed(const dkv_store *store) {
    return is_behind(store) || dkv_store_space_is_low(store) || caches_lack_space(store) ||
           dkv_merge_holds_caches_up(store);
}

/* True if the segment is sealed and durable. */
static bool is_settled(const dkv_segment *segment) {
    return segment->sealed && segment->synced == segment->end;
}

/* ---- choosing and reading a victim ---- */

/* How much merge would have to copy from a segment. The ends of its values give only an estimate:
 * some of the expired values may have been dead before. */
typedef struct to_copy {
    uint64_t least;
    uint64_t most;
} to_copy;

static uint64_t without(uint64_t from, uint64_t bytes) {
    return from > bytes ? from - bytes : 0;
}

/* The time by which values count as expired, unless merge knows that they have to stay. */
static uint64_t horizon_ms(const dkv_store *store) {
    return dkv_hlc_ms(store->sweep.horizons.latest);
}

/* The bytes of values that merge may be able to remove because they have expired. */
static uint64_t expired_bytes(const dkv_store *store, const dkv_segment *segment) {
    return dkv_ends_until(&segment->ends, horizon_ms(store)) +
           dkv_ends_until(&segment->held, dkv_hlc_ms(store->sweep.horizons.least));
}

static to_copy to_copy_of(const dkv_store *store, const dkv_guards *guards,
                          const dkv_segment *segment) {
    uint64_t expired = expired_bytes(store, segment);
    uint64_t dead = segment->end - segment->live_bytes;
    uint64_t held = dkv_guards_held_bytes(guards, segment);
    return (to_copy){without(segment->live_bytes, expired) + held,
                     without(segment->live_bytes, without(expired, dead)) + held};
}

/* What a new segment needs for itself, with a margin. */
static uint64_t overhead_bytes(const dkv_store *store) {
    uint64_t list_bytes = (uint64_t)store->segments.count * DKV_LOG_PRESENT_BYTES;
    return 2 * (DKV_LOG_HEADER_BYTES + DKV_LOG_RECORD_HEADER_BYTES + list_bytes);
}

/* True if merging the segment is worth copying `kept` bytes. Usually more than half of it must be
 * dead. While space is low, less is enough, if it is more than what a new segment needs for
 * itself. While the log can have few more segments, merge also unites small ones, although nothing
 * in them is dead. */
static bool is_worth(const dkv_store *store, const dkv_segment *segment, uint64_t kept,
                     bool space_is_low) {
    uint64_t dead = segment->end - kept;
    uint64_t own = overhead_bytes(store);
    bool is_small = kept < without(store->append.segment_bytes, own) / DKV_MERGE_SMALL_PART;
    if (segment->damaged || segment->is_condemned || dead > kept) return true;
    if (is_small && dkv_segments_left(&store->segments) < DKV_SPACE_SLOTS_FEW) return true;
    if (caches_lack_space(store) && dead > own + segment->end / DKV_MERGE_CACHES_PART) return true;
    const dkv_merge *merge = &store->merge;
    if (is_compacted(merge, segment) && dead > own + segment->end / merge->compacts_part)
        return true;
    if (dkv_tidy_takes(store, segment, without(dead, own))) return true;
    if (!space_is_low) return false;
    /* In a long log, deletions use up their reserve before any segment has that least part. */
    bool takes_any = dkv_space_is_low(&store->space, store->append.appended, DKV_SPACE_FINISH);
    return dead > own + (takes_any ? 0 : segment->end / DKV_MERGE_LEAST_PART);
}

/* True if most records of the segment were replaced soon after they were written. See rule 3. */
static bool is_dying(const dkv_store *store, const dkv_segment *segment) {
    bool is_young = store->segments.last_number - segment->number <= DKV_MERGE_YOUNG_SEGMENTS;
    bool has_few =
        segment->live_bytes > 0 && segment->live_bytes < segment->end / DKV_MERGE_FEW_PART;
    return is_young && has_few && !segment->damaged;
}

/* A segment that merge can choose. */
typedef struct candidate {
    dkv_segment *segment;
    uint64_t kept; /* bytes to copy */
} candidate;

/* True if merging `a` frees a larger part than merging `b`. */
static bool is_better(candidate a, candidate b) {
    if (!b.segment) return true;
    if (a.segment->damaged != b.segment->damaged) return a.segment->damaged;
    return a.kept * b.segment->end < b.kept * a.segment->end;
}

/* True if merge can read the segment now, and has to do so before it is removed. */
static bool is_possible(const dkv_segment *segment, to_copy bytes, uint64_t room) {
    if (!is_settled(segment) || segment->unreadable || bytes.most > room) return false;
    return segment->live_bytes > 0 || (bytes.most > 0 && !segment->copied);
}

/* A copied segment is removed only after some syncs, and only a unit of copies counts as free
 * (space.h). So hurrying on for caches could make the disk full for all other databases. */
static bool awaits_removals(const dkv_store *store) {
    return caches_lack_space(store) && store->space.lent_bytes > store->space.unit_bytes &&
           !dkv_store_space_is_low(store) && !is_behind(store);
}

static dkv_segment *choose_victim(const dkv_store *store, const dkv_guards *guards) {
    const dkv_segments *segments = &store->segments;
    uint64_t room = dkv_space_for_merge(&store->space, store->append.appended);
    bool space_is_low = dkv_store_space_is_low(store);
    bool is_hurried = store->merge.at_once || store->merge.due_ns < INT64_MAX;
    bool is_needed = is_pressed(store) || segments->guard_bytes > 0;
    bool may_wait = !is_hurried && !is_needed;
    if (awaits_removals(store)) return NULL;
    candidate best = {0};
    for (uint32_t i = 0; i < segments->slots; i++) {
        dkv_segment *segment = segments->by_slot[i];
        if (!segment || segment == store->merge.removing) continue;
        to_copy bytes = to_copy_of(store, guards, segment);
        candidate other = {segment, bytes.least};
        if (!is_possible(segment, bytes, room) || dkv_cuts_spare(store, segment)) continue;
        if (!is_worth(store, segment, bytes.least, space_is_low)) continue;
        if (may_wait && is_dying(store, segment)) continue;
        if (is_better(other, best)) best = other;
    }
    return best.segment;
}

uint64_t dkv_merge_expected_bytes(const dkv_store *store) {
    const dkv_segments *segments = &store->segments;
    dkv_guards guards = dkv_guards_survey(segments);
    uint64_t sum = 0;
    for (uint32_t i = 0; i < segments->slots; i++) {
        const dkv_segment *segment = segments->by_slot[i];
        if (!segment || !segment->sealed || segment->unreadable || segment->unremovable) continue;
        if (dkv_cuts_spare(store, segment)) continue;
        uint64_t kept = to_copy_of(store, &guards, segment).least;
        if (!is_worth(store, segment, kept, false)) continue;
        sum += without(segment->end, kept + segment->lent_bytes);
    }
    return sum;
}

/* Chooses the blocker (guards.h) if it holds back many guards. It takes turns with other segments:
 * `other` is the best one of them. */
static bool takes_blocker(const dkv_store *store, const dkv_guards *guards,
                          const dkv_segment *other) {
    uint64_t room = dkv_space_for_merge(&store->space, store->append.appended);
    dkv_segment *blocker = guards->blocker;
    if (!blocker || (other && store->merge.took_blocker)) return false;
    if (dkv_cuts_spare(store, blocker)) return false;
    if (!dkv_guards_are_many(guards, store->append.segment_bytes)) return false;
    return is_possible(blocker, to_copy_of(store, guards, blocker), room);
}

/* For a full index, any are many: small values take as much room there as large ones. */
static bool has_many_expired(const dkv_store *store, const dkv_segment *segment) {
    if (dkv_tidy_has_expired(&store->tidy, segment)) return true;
    bool takes_any = dkv_store_index_is_full(store) && !DKV_PLANTED(KEEP_FEW_EXPIRED);
    uint64_t few = takes_any ? 0 : segment->end / DKV_MERGE_EXPIRED_PART;
    return segment->live_bytes > 0 && expired_bytes(store, segment) > few;
}

/* The segment with the most values that have expired and still have index entries, if merge should
 * remove these. Not while space is low, because guards need some. */
static dkv_segment *choose_expired(const dkv_store *store) {
    const dkv_segments *segments = &store->segments;
    dkv_segment *best = NULL;
    uint64_t most = 0;
    if (!horizon_ms(store) || dkv_store_space_is_low(store)) return NULL;
    for (uint32_t i = 0; i < segments->slots; i++) {
        dkv_segment *segment = segments->by_slot[i];
        if (!segment || !is_settled(segment) || segment->unreadable) continue;
        uint64_t expired = expired_bytes(store, segment);
        if (expired <= most || !has_many_expired(store, segment)) continue;
        best = segment;
        most = expired;
    }
    return best;
}

/* True if merge may read another piece now. */
static bool may_read(dkv_store *store) {
    dkv_merge *merge = &store->merge;
    const dkv_append *append = &store->append;
    if (append->full) return false;
    if (dkv_append_unconfirmed(append) > store->unsynced_max_bytes / 2) return false;
    bool is_urgent = is_pressed(store);
    if (merge->victim || append->appended >= merge->search_at)
        return is_urgent || merge->credit >= DKV_MERGE_PIECE_BYTES;
    /* Something may have changed since the last search, so the next one comes soon. */
    if (is_urgent && merge->search_ns < merge->due_ns) merge->due_ns = merge->search_ns;
    return false;
}

/* Seals the active segment if space is low and an eighth of a segment is dead in it, or less if
 * pops wait. On a small disk this may be all that there is to free. Also seals it if it has lost
 * guards, or if its expired values fill the index: then no new key may come that would fill the
 * segment. */
static void seal_active(dkv_store *store) {
    const dkv_segment *active = store->append.active;
    if (active && active->damaged && active->had_guards) dkv_append_open_next(&store->append);
    if (!active || active->sealed) return;
    if (!dkv_store_space_is_low(store)) {
        bool frees_index = dkv_store_index_is_full(store) && has_many_expired(store, active);
        if (frees_index) dkv_append_open_next(&store->append);
        return;
    }
    uint64_t dead = active->end - active->live_bytes;
    bool fits = active->live_bytes <= dkv_space_for_merge(&store->space, store->append.appended);
    unsigned part =
        dkv_space_is_low(&store->space, store->append.appended, DKV_SPACE_TAKE) ? 32 : 8;
    if (fits && dead > store->append.segment_bytes / part) dkv_append_open_next(&store->append);
}

/* Rule 4 for the end of the log: seals the active segment if that is worth it. Returns whether
 * merge must search again, because a segment of rule 4 or 5 is not durable yet. */
static bool compacts_tail(dkv_store *store) {
    const dkv_merge *merge = &store->merge;
    const dkv_segment *active = store->append.active;
    if (is_compacted(merge, active) && !active->sealed) {
        uint64_t few = overhead_bytes(store) + store->append.segment_bytes / merge->compacts_part;
        if (active->end > active->live_bytes + active->guard_bytes + few &&
            active->live_bytes <= dkv_space_for_merge(&store->space, store->append.appended))
            dkv_append_open_next(&store->append);
    }
    for (uint32_t i = 0; (merge->compacts_part || store->tidy.upto) && i < store->segments.slots;
         i++) {
        const dkv_segment *segment = store->segments.by_slot[i];
        bool is_wanted = is_compacted(merge, segment) || dkv_tidy_concerns(&store->tidy, segment);
        if (is_wanted && segment->sealed && !is_settled(segment)) return true;
    }
    return false;
}

/* A round of tidy.h has begun. It seals the active segment before it copies others into it. */
static void begin_tidying(dkv_store *store) {
    const dkv_segment *active = store->append.active;
    dkv_merge_hurry(&store->merge);
    if (!active || active->sealed || dkv_store_space_is_low(store)) return;
    dkv_guards guards = dkv_guards_survey(&store->segments);
    uint64_t kept = to_copy_of(store, &guards, active).least + overhead_bytes(store);
    if (dkv_tidy_takes(store, active, without(active->end, kept)) ||
        dkv_tidy_has_expired(&store->tidy, active))
        dkv_append_open_next(&store->append);
}

/* Chooses the next segment to read. */
static void choose(dkv_store *store) {
    dkv_merge *merge = &store->merge;
    dkv_guards guards = {0};
    if (store->segments.guard_bytes > 0) guards = dkv_guards_survey(&store->segments);
    merge->victim = choose_victim(store, &guards);
    merge->took_blocker = takes_blocker(store, &guards, merge->victim);
    if (merge->took_blocker) merge->victim = guards.blocker;
    merge->expired_ms = 0;
    if (merge->victim) {
        dkv_cuts_give_up(store, merge->victim);
        return;
    }
    merge->victim = choose_expired(store);
    if (merge->victim) merge->expired_ms = horizon_ms(store);
}

static void begin(dkv_store *store) {
    dkv_merge *merge = &store->merge;
    choose(store);
    if (!merge->victim) {
        seal_active(store);
        merge->credit = 0; /* searches again when there is credit for a piece */
        merge->search_at =
            store->append.appended + (uint64_t)store->segments.slots * DKV_MERGE_SEARCH_BYTES;
        merge->search_ns = store->append.now_ns + DKV_MERGE_REST_MS * DKV_NS_PER_MS +
                           store->segments.slots * DKV_MERGE_SEARCH_NS;
        merge->due_ns = compacts_tail(store) ? merge->search_ns : INT64_MAX;
        if (merge->due_ns == INT64_MAX) store->tidy.upto = 0;
        return;
    }
    merge->oldest = dkv_guards_survey(&store->segments).oldest;
    merge->has_gap = false;
    merge->held = (dkv_ends){0};
    dkv_log_at from = {dkv_store_id(store), merge->victim->number, DKV_LOG_HEADER_BYTES};
    dkv_scan_free(&merge->scan);
    dkv_scan_init(&merge->scan, from, merge->victim->end);
}

static void stop(dkv_merge *merge) {
    merge->victim = NULL;
    dkv_scan_free(&merge->scan);
    merge->scan = (dkv_scan){0};
}

/* The segment will not be removed soon, so the space of its copied records does not come back. */
static void write_off(dkv_store *store, dkv_segment *segment) {
    dkv_space_write_off(&store->space, segment->lent_bytes);
    segment->lent_bytes = 0;
}

/* Stops merging the victim until scrub has read it. */
static void mark_unreadable(dkv_store *store) {
    dkv_merge *merge = &store->merge;
    write_off(store, merge->victim);
    dkv_segments_mark_unreadable(&store->segments, merge->victim);
    stop(merge);
}

/* All guards of the victim were copied or are not needed. If it was damaged, some may be lost: then
 * it stays, so that a restart reports the damage, until no older segment has dead values. */
static void end_guards(dkv_store *store) {
    dkv_merge *merge = &store->merge;
    dkv_segment *victim = merge->victim;
    /* What covered later segments was copied or is lost. If the victim waited for these, it might
     * wait for itself. */
    victim->older_upto = victim->number - 1;
    if (victim->guards_upto > victim->older_upto) victim->guards_upto = victim->older_upto;
    if (!victim->had_guards) return;
    victim->last_replaced_at = store->append.appended;
    victim->damaged |= merge->has_gap;
    merge->checked_at = UINT64_MAX;
    if (!victim->damaged || !dkv_guards_are_needed(victim, merge->oldest))
        dkv_segments_drop_guards(&store->segments, victim);
}

/* Ends a victim that merge has only read, and that stays. */
static void end_expired(dkv_store *store) {
    dkv_merge *merge = &store->merge;
    write_off(store, merge->victim);
    dkv_ends_remove(&merge->victim->ends, merge->expired_ms);
    merge->victim->held = merge->held;
    merge->checked_at = UINT64_MAX;
    stop(merge);
}

/* Ends the victim. If the index still refers to records in it, they are damaged: see rule 5 of
 * scrub.h. */
static void end_victim(dkv_store *store) {
    dkv_merge *merge = &store->merge;
    if (merge->expired_ms) {
        end_expired(store);
        return;
    }
    end_guards(store);
    merge->victim->copied = merge->victim->live_bytes > 0 || merge->victim->guard_bytes > 0;
    if (merge->victim->live_bytes == 0) {
        if (merge->victim->guard_bytes > 0) write_off(store, merge->victim); /* see end_guards */
        stop(merge);
        return;
    }
    dkv_scrub_suspect(store, merge->victim);
    mark_unreadable(store);
}

/* True if the scanned record is one that the store forgets. */
static bool is_forgotten(const dkv_store *store, uint64_t token, const dkv_log_record *record) {
    uint64_t end_ms = dkv_ends_of(&record->record);
    if (record->kind == DKV_LOG_TOMBSTONE)
        return dkv_sweep_has_passed(&store->sweep, token, record->record.version);
    return end_ms && end_ms <= dkv_hlc_ms(dkv_horizons_at(&store->sweep.horizons, token));
}

/* Notes that `bytes` of the victim were copied. */
static void count_copied(dkv_store *store, uint32_t bytes) {
    store->merge.merged_bytes += bytes;
    store->merge.victim->lent_bytes += bytes;
    dkv_space_lend(&store->space, bytes);
}

/* True if a segment up to `upto`, in which the victim may cover older values, has dead values. */
static bool needs_guard(const dkv_merge *merge, uint32_t upto) {
    return merge->oldest <= merge->victim->older_upto && merge->oldest <= upto;
}

/* Leaves at most a guard of a record that the store forgets. `live` is its index entry, or NULL. */
static int forget(dkv_store *store, dkv_key_hash hash, const dkv_log_record *record,
                  const dkv_index_entry *live) {
    dkv_merge *merge = &store->merge;
    const dkv_segment *victim = merge->victim;
    uint32_t upto = record->covers_upto ? record->covers_upto : victim->number;
    if (victim->recovered && upto < victim->older_upto) upto = victim->older_upto;
    /* An expired root must not return with a start, because its pages may be gone by then. */
    bool is_root = live && dkv_location_names_pages(live->location);
    if (needs_guard(merge, upto) || (is_root && !DKV_PLANTED(RETURN_EXPIRED_ROOT))) {
        uint64_t before = store->segments.guard_bytes;
        int err = dkv_store_append_guard(store, hash, &record->record, upto);
        if (err) return err;
        count_copied(store, (uint32_t)(store->segments.guard_bytes - before));
    }
    merge->victim->had_guards = true;
    merge->victim->last_replaced_at = store->append.appended;
    if (live) dkv_store_remove_entry(store, live);
    return DKV_OK;
}

static int copy_dropped(dkv_store *store, const dkv_log_record *record) {
    dkv_log_dropped dropped;
    if (!dkv_log_dropped_decode(record->record.value, &dropped)) return DKV_OK;
    if (!needs_guard(&store->merge, (uint32_t)(dropped.before >> 32))) return DKV_OK;
    int err = dkv_store_log_dropped(store, &dropped);
    if (!err) count_copied(store, record->len_bytes);
    return err;
}

/* A record of the victim stays while merge removes expired values. */
static void count_held(dkv_merge *merge, const dkv_log_record *record) {
    uint64_t end_ms = dkv_ends_of(&record->record);
    if (end_ms && end_ms <= merge->expired_ms)
        dkv_ends_add(&merge->held, end_ms, record->len_bytes);
}

static int copy_page(dkv_store *store, const dkv_log_record *page) {
    const dkv_merge *merge = &store->merge;
    bool is_copied;
    int err = dkv_store_copy_page(store, page, merge->victim, merge->scan.item_at, &is_copied);
    if (is_copied) count_copied(store, page->len_bytes);
    return err;
}

/* Copies the scanned record if it is still needed: it is not if there is a newer one. */
static int copy_if_needed(dkv_store *store, const dkv_log_record *record) {
    dkv_merge *merge = &store->merge;
    if (record->kind == DKV_LOG_DROPPED)
        return merge->expired_ms ? DKV_OK : copy_dropped(store, record);
    if (record->kind == DKV_LOG_PAGE) return merge->expired_ms ? DKV_OK : copy_page(store, record);
    if (record->kind != DKV_LOG_VALUE && record->kind != DKV_LOG_TOMBSTONE) return DKV_OK;
    dkv_index_entry entry;
    dkv_key_hash hash = dkv_record_hash(&record->record);
    bool known = dkv_index_get(&store->index, hash, &entry);
    dkv_location location = known ? dkv_location_unpack(entry.location) : (dkv_location){0};
    bool is_live =
        known && location.slot == merge->victim->slot && location.offset == merge->scan.item_at;
    if (known && !is_live) return DKV_OK;
    bool may_guard = is_live || (record->kind == DKV_LOG_TOMBSTONE && !merge->expired_ms);
    if (is_forgotten(store, hash.token, record))
        return may_guard ? forget(store, hash, record, is_live ? &entry : NULL) : DKV_OK;
    if (is_live && merge->expired_ms) count_held(merge, record);
    if (!is_live || merge->expired_ms) return DKV_OK;
    int err = dkv_store_append(store, hash, record, &entry);
    if (!err) count_copied(store, record->len_bytes);
    return err;
}

/* True if the victim may have more records to copy. */
static bool has_more(const dkv_merge *merge) {
    const dkv_segment *victim = merge->victim;
    return victim->live_bytes > 0 || dkv_guards_are_needed(victim, merge->oldest);
}

static uint32_t piece_bytes(const dkv_store *store) {
    uint32_t large = store->append.segment_bytes / DKV_MERGE_LARGE_PIECES;
    if (large > DKV_MERGE_LARGE_PIECE_MAX) large = DKV_MERGE_LARGE_PIECE_MAX;
    return large > DKV_MERGE_PIECE_BYTES && is_almost_behind(store) ? large : DKV_MERGE_PIECE_BYTES;
}

/* Fills in the job that reads the next piece. read_asked is 0 if only bad ranges are left. */
static int plan_read(dkv_store *store) {
    dkv_merge *merge = &store->merge;
    uint8_t *to;
    uint32_t offset;
    int err = dkv_bad_ranges_room(&store->bad_ranges, NULL, &merge->scan, piece_bytes(store), &to,
                                  &offset, &merge->read_asked);
    if (err) return err;
    merge->read_job = (dkv_disk_job){.op = DKV_DISK_READ,
                                     .file = dkv_segment_file(merge->victim),
                                     .offset = offset,
                                     .len_bytes = merge->read_asked,
                                     .data = to};
    return DKV_OK;
}

static dkv_disk_job *hand_out_read(dkv_merge *merge) {
    merge->credit -= merge->credit < merge->read_asked ? merge->credit : merge->read_asked;
    merge->read_in_flight = true;
    merge->victim->reads_in_flight++;
    return &merge->read_job;
}

/* Processes the bytes that were read. Returns a READ job when more are needed and allowed. */
static dkv_disk_job *next_read(dkv_store *store) {
    dkv_merge *merge = &store->merge;
    if (merge->read_in_flight || !may_read(store)) return NULL;
    if (!merge->victim) begin(store);
    while (merge->victim) {
        dkv_log_record record;
        int item = has_more(merge) ? dkv_scan_next(&merge->scan, &record) : DKV_SCAN_END;
        if (item == DKV_SCAN_NEED) {
            if (plan_read(store)) return NULL; /* out of memory: the next call tries again */
            if (merge->read_asked > 0) return hand_out_read(merge);
        } else if (item == DKV_SCAN_END) {
            end_victim(store);
        } else if (item < 0) {
            store->unknown = dkv_scan_unknown(&merge->scan);
            merge->victim->unremovable = true;
            mark_unreadable(store);
        } else if (item == DKV_SCAN_GAP) {
            merge->has_gap = true;
        } else if (copy_if_needed(store, &record)) {
            dkv_scan_back(&merge->scan); /* out of memory: the next call gets this record again */
            return NULL;
        }
    }
    return NULL;
}

static void read_done(dkv_store *store) {
    dkv_merge *merge = &store->merge;
    merge->read_in_flight = false;
    merge->victim->reads_in_flight--;
    if (merge->read_job.err) {
        dkv_scrub_suspect(store, merge->victim);
        mark_unreadable(store);
    } else {
        dkv_scan_filled(&merge->scan, merge->read_asked, merge->read_job.done_bytes);
    }
}

/* ---- removing ---- */

/* Appends the REMOVED record of a segment that is about to be removed. */
static bool append_removed(dkv_store *store, dkv_segment *segment) {
    if (dkv_store_log_removed(store, segment->number)) return false;
    segment->removed_at = store->append.appended;
    return true;
}

/* The exception of rule 1. The durable log may end in the last sealed segment. Then peers take
 * the shorter log for an old copy after a crash, and the node distrusts its votes. So that segment
 * goes early only if this frees more than its successor takes. */
static bool may_remove_early(const dkv_store *store, const dkv_segment *segment) {
    bool is_last = store->append.synced_end >> 32 == segment->number;
    return store->append.full && (!is_last || segment->end > overhead_bytes(store));
}

/* Whether the segment can be removed now. If so, its removal is already in the log, so that a
 * restart does not miss it. */
static bool prepare_removal(dkv_store *store, dkv_segment *segment) {
    const dkv_append *append = &store->append;
    if (!is_settled(segment) || segment->live_bytes > 0 || segment->reads_in_flight > 0)
        return false;
    if (segment->last_replaced_at > append->durable || segment == store->merge.victim) return false;
    if (segment->unremovable || dkv_cuts_spare(store, segment)) return false;
    dkv_cuts_give_up(store, segment);
    if (!segment->removed_at && !append_removed(store, segment)) return false;
    if (segment->removed_at > append->durable && !may_remove_early(store, segment)) return false;
    if (dkv_catalogs_is_busy(&store->catalogs, segment)) return false;
    dkv_catalogs_forget(&store->catalogs, segment);
    return true;
}

/* Removes the catalog of the segment first: the store would remove one without a segment when it
 * opens. */
static dkv_disk_job *remove_files(dkv_store *store, dkv_segment *segment) {
    dkv_merge *merge = &store->merge;
    merge->removing = segment;
    merge->remove_job = (dkv_disk_job){.op = DKV_DISK_REMOVE};
    if (segment->catalog != DKV_CATALOG_NONE) {
        merge->remove_job.file = dkv_catalog_file(segment);
        return &merge->remove_job;
    }
    dkv_space_return(&store->space, segment->lent_bytes);
    segment->lent_bytes = 0;
    merge->remove_job.file = dkv_segment_file(segment);
    return &merge->remove_job;
}

/* Makes the removal of earlier segments durable. */
static dkv_disk_job *sync_removals(dkv_merge *merge, dkv_segment *next) {
    merge->removing = next;
    merge->remove_job = (dkv_disk_job){.op = DKV_DISK_SYNC_DIR};
    return &merge->remove_job;
}

static dkv_disk_job *next_remove(dkv_store *store) {
    dkv_merge *merge = &store->merge;
    const dkv_segments *segments = &store->segments;
    if (merge->removing || store->append.now_ns < merge->retry_ns) return NULL;
    merge->retry_ns = 0;
    if (merge->must_sync && store->append.active) return sync_removals(merge, store->append.active);
    if (segments->emptied == 0) return NULL;
    if (!dkv_meta_damage_is_durable(&store->meta)) return NULL;
    if (merge->checked_at == store->append.durable && !store->append.full) return NULL;
    if (merge->checked_at != UINT64_MAX && merge->n_held == segments->emptied) return NULL;
    uint32_t oldest = segments->guard_bytes > 0 ? dkv_guards_survey(segments).oldest : UINT32_MAX;
    merge->n_held = 0;
    for (uint32_t i = 0; i < segments->slots; i++) {
        dkv_segment *segment = segments->by_slot[i];
        if (!segment) continue;
        bool is_held = dkv_guards_are_needed(segment, oldest);
        merge->n_held += is_held && segment->sealed && segment->live_bytes == 0;
        if (is_held || !prepare_removal(store, segment)) continue;
        bool must_sync = segment->had_guards && merge->removed_unsynced;
        return must_sync ? sync_removals(merge, segment) : remove_files(store, segment);
    }
    merge->checked_at = store->append.durable;
    return NULL;
}

/* Other errors than these may pass: for example, too many files are open. */
static void remove_failed(dkv_store *store, dkv_segment *segment) {
    dkv_merge *merge = &store->merge;
    int err = merge->remove_job.err;
    segment->unremovable = err == DKV_ERR_IO || err == DKV_ERR_PERMISSION;
    if (segment->unremovable) return;
    merge->retry_ns = store->append.now_ns + DKV_MERGE_RETRY_MS * DKV_NS_PER_MS;
    merge->checked_at = UINT64_MAX;
}

static void remove_done(dkv_store *store) {
    dkv_merge *merge = &store->merge;
    dkv_segment *segment = merge->removing;
    merge->removing = NULL;
    if (merge->remove_job.op == DKV_DISK_SYNC_DIR) {
        merge->removed_unsynced = merge->must_sync = false;
        store->append.failed |= merge->remove_job.err != DKV_OK;
        merge->checked_at = UINT64_MAX;
        return;
    }
    if (merge->remove_job.file.kind == DKV_FILE_CATALOG) { /* the segment itself comes next */
        segment->catalog = DKV_CATALOG_NONE;
        merge->checked_at = UINT64_MAX;
        return;
    }
    if (merge->remove_job.err && merge->remove_job.err != DKV_ERR_NOT_FOUND) {
        remove_failed(store, segment);
        return;
    }
    merge->removed_unsynced = true;
    merge->excused_bytes = is_behind(store) ? merge->excused_bytes : 0;
    merge->must_sync |= segment->damaged && segment->had_guards;
    dkv_space_ask(&store->space);
    dkv_bad_ranges_forget(&store->bad_ranges, segment->number);
    dkv_segments_drop(&store->segments, segment);
    dkv_store_retry(store);
}

/* Stops reading a victim of which nothing is needed any more. On a full disk, its end might not be
 * reached. */
static void drop_dead_victim(dkv_store *store) {
    const dkv_merge *merge = &store->merge;
    if (merge->victim && !has_more(merge) && !merge->read_in_flight) end_victim(store);
}

/* A full index stops the writes that would give merge credit to look for expired values. */
static void watch_full_index(dkv_store *store) {
    if (store->merge.due_ns < INT64_MAX || !store->last_end_ms || store->append.full) return;
    if (!dkv_store_index_is_full(store)) return;
    store->merge.due_ns = store->append.now_ns + DKV_MERGE_RETRY_MS * DKV_NS_PER_MS;
}

dkv_disk_job *dkv_merge_next_job(dkv_store *store) {
    drop_dead_victim(store);
    if (dkv_tidy_begin(store)) begin_tidying(store);
    add_timed_credit(store);
    dkv_disk_job *job = next_remove(store);
    if (!job) job = next_read(store);
    watch_full_index(store);
    return job;
}

void dkv_merge_job_done(dkv_store *store, dkv_disk_job *job) {
    if (job == &store->merge.read_job) {
        read_done(store);
    } else {
        remove_done(store);
    }
}

#include "heal/sweeps.h"

#include <stdlib.h>

#include "base/owner.h"
#include "heal/arrivals.h"
#include "heal/internal.h"
#include "heal/walk.h"
#include "store/pages.h"
#include "store/usage.h"

#define MARKINGS_MAX 32u       /* at a time */
#define STEP_COST 2048u        /* of one step, in pages that are looked at ... */
#define BEGIN_COST 64u         /* ... of which a sweep counts so many */
#define REST_MS 1u             /* after such a step */
#define PATIENT_PAGES 1000u    /* so many pages delay a sweep for small changes by DKV_SWEEP_MS */
#define EXPIRED_MAX_MS 180000u /* rule 6 waits for forget_ms, but not for longer */

typedef enum sweep_phase { RESTS, MARKS, REMOVES } sweep_phase;

/* The walk of a sweep, and the reads of its records. */
typedef struct marking {
    task task; /* first: a task is cast to its marking */
    dkv_anchor *anchor;
    dkv_walk *walk;
    bool mends;
    unsigned reads; /* in flight */
    int err;
    dkv_buf records; /* dkv_unfinished: those that were read */
} marking;

typedef struct dkv_sweeps {
    dkv_timers timers; /* of anchors */
    marking *markings[MARKINGS_MAX];
    unsigned n_markings;
    int64_t rests_until_ns;
    int64_t urged_ns;    /* when a lack of room has last made all sweeps due (rule 7) */
    dkv_intake intake;   /* of the store at that time */
    uint64_t n_demanded; /* rule 8 */
} dkv_sweeps;

static dkv_anchors *anchors_of(const dkv_replica *replica) {
    return dkv_store_anchors(replica->options.store);
}

static bool lacks_room(const dkv_replica *replica) {
    return dkv_store_lacks_room(replica->options.store);
}

static int64_t usual_delay_ns(const dkv_replica *replica) {
    return dkv_ns_of_ms(replica->options.sweep_ms ? replica->options.sweep_ms : DKV_SWEEP_MS);
}

/* Rule 2. A busy key makes a hundred thousand dead pages in a second. */
static int64_t delay_ns(const dkv_replica *replica) {
    const dkv_store *store = replica->options.store;
    if (lacks_room(replica) || dkv_store_disk_for_caches(store, 0) >= DKV_CACHES_WAIT)
        return usual_delay_ns(replica) / 100;
    bool hurries = dkv_store_index_is_half_full(store) || dkv_store_has_caches(store) ||
                   replica->sweeps->n_demanded;
    return usual_delay_ns(replica) / (hurries ? 10 : 1);
}

static bool is_in_sync(const dkv_replica *replica, uint64_t token) {
    const dkv_trust *trust = replica->options.trust;
    int64_t share = dkv_shares_find(trust->shares, token);
    return share >= 0 && trust->states[share] == DKV_SHARE_IN_SYNC;
}

/* Finds the next record of the token from *hash on. */
static bool next_record(const dkv_replica *replica, uint64_t token, dkv_key_hash *hash,
                        dkv_store_entry *entry) {
    return hash->token == token && !dkv_store_next(replica->options.store, *hash, hash, entry) &&
           hash->token == token;
}

/* ---- when a sweep begins ---- */

/* Without memory, the anchor is looked at again later. */
static void set_timer(dkv_replica *replica, dkv_anchor *anchor, int64_t due_ns) {
    dkv_timers *timers = &replica->sweeps->timers;
    if (due_ns == INT64_MAX) {
        dkv_timers_cancel(timers, &anchor->sweep.timer);
    } else if (dkv_timers_set(timers, &anchor->sweep.timer, due_ns)) {
        dkv_anchors_touch(anchors_of(replica), anchor);
    }
}

static uint64_t expired_delay_ms(const dkv_replica *replica) {
    uint32_t forget_ms = replica->options.timing.forget_ms;
    return forget_ms < EXPIRED_MAX_MS ? forget_ms : EXPIRED_MAX_MS;
}

/* Rule 6. The wall clock may jump, so a distant end is only approached. */
static int64_t expiry_due_ns(const dkv_replica *replica, const dkv_moment *at,
                             const dkv_anchor *anchor) {
    if (!anchor->end_ms || DKV_PLANTED(KEEP_EXPIRED_PAGES)) return INT64_MAX;
    uint64_t wait_ms = expired_delay_ms(replica), due_ms = anchor->end_ms + wait_ms;
    if (due_ms <= at->wall_ms) return anchor->sweep.swept_ns + dkv_ns_of_ms(wait_ms);
    uint64_t left_ms = due_ms - at->wall_ms, day_ms = 86400000;
    return at->now_ns + dkv_ns_of_ms(left_ms < day_ms ? left_ms : day_ms);
}

/* Rules 3, 7 and 8. */
static int64_t due_ns_of(const dkv_replica *replica, const dkv_moment *at,
                         const dkv_anchor *anchor) {
    const dkv_anchor_sweep *s = &anchor->sweep;
    int64_t expiry_ns = expiry_due_ns(replica, at, anchor);
    if (!s->swept_ns) return at->now_ns;
    if (s->demanded_ns) return s->swept_ns + delay_ns(replica);
    if (!s->has_changed) return expiry_ns;
    if (s->swept_ns < replica->sweeps->urged_ns && lacks_room(replica)) return at->now_ns;
    bool is_arriving = anchor->walks && !s->kept_items;
    bool has_changed_much = anchor->n_pages > s->kept_pages + s->kept_pages / 2 ||
                            (!is_arriving && anchor->items <= s->kept_items - s->kept_items / 4);
    if (anchor->has_hole || has_changed_much) return s->swept_ns + usual_delay_ns(replica) / 10;
    int64_t rest_ns = usual_delay_ns(replica) * (int64_t)(1 + anchor->n_pages / PATIENT_PAGES);
    if (lacks_room(replica)) rest_ns = usual_delay_ns(replica) / 10 + rest_ns / 1000;
    int64_t due_ns = s->swept_ns + rest_ns;
    return due_ns < expiry_ns ? due_ns : expiry_ns;
}

/* Rule 4. Whatever holds the anchor touches it at its end. */
static bool is_held(const dkv_anchor *anchor) {
    return (anchor->stages && !DKV_PLANTED(SWEEP_STAGED)) ||
           (anchor->walks && DKV_PLANTED(HOLD_SWEEPS));
}

/* Rule 5. */
static bool must_mend(const dkv_replica *replica, const dkv_anchor *anchor) {
    bool makes_room = anchor->sweep.has_failed_to_mend && lacks_room(replica) && !is_held(anchor);
    return anchor->has_hole && (!makes_room || DKV_PLANTED(HOLE_STOPS_SWEEP));
}

/* A hole has voided the marks of the last sweep. */
static bool is_outdated(const dkv_anchor *anchor) {
    return anchor->mark != anchor->sweep.mark;
}

static bool is_needed(const dkv_replica *replica, const dkv_anchor *anchor) {
    dkv_key_hash hash = {anchor->token, 0};
    dkv_store_entry entry;
    if (anchor->n_pages || anchor->has_hole || anchor->walks || anchor->stages || anchor->is_listed)
        return true;
    for (; next_record(replica, anchor->token, &hash, &entry); dkv_key_hash_next(&hash)) {
        if (entry.names_pages) return true;
    }
    return false;
}

/* Rule 8: no page is left that was dead at `since_ns`. */
static void note_clean(dkv_replica *replica, dkv_anchor_sweep *s, int64_t since_ns) {
    if (!s->demanded_ns || since_ns < s->demanded_ns) return;
    s->demanded_ns = 0;
    replica->sweeps->n_demanded--;
}

/* Sets the timer of an anchor that has changed, or whose phase has. May free it. */
static void plan(dkv_replica *replica, const dkv_moment *at, dkv_anchor *anchor) {
    dkv_anchor_sweep *s = &anchor->sweep;
    if (s->phase == REMOVES && is_outdated(anchor)) s->phase = RESTS;
    if (s->phase == MARKS) return;
    if (s->phase == REMOVES) {
        int64_t latest_ns = at->now_ns + delay_ns(replica);
        if (!s->timer.place || s->timer.at_ns > latest_ns) set_timer(replica, anchor, latest_ns);
    } else if (is_needed(replica, anchor)) {
        int64_t due_ns = due_ns_of(replica, at, anchor);
        if (anchor->walks && due_ns < s->yields_until_ns) due_ns = s->yields_until_ns;
        set_timer(replica, anchor, is_held(anchor) && !anchor->has_hole ? INT64_MAX : due_ns);
    } else {
        set_timer(replica, anchor, INT64_MAX);
        note_clean(replica, s, INT64_MAX);
        dkv_anchors_remove(anchors_of(replica), anchor);
    }
}

/* Rule 7. */
static int64_t urge_due_ns(const dkv_replica *replica) {
    const dkv_sweeps *sweeps = replica->sweeps;
    if (!anchors_of(replica)->by_token.len || !lacks_room(replica) || DKV_PLANTED(SWEEP_LATE))
        return INT64_MAX;
    bool is_urgent = dkv_store_has_taken_much(replica->options.store, sweeps->intake);
    return sweeps->urged_ns + (is_urgent ? delay_ns(replica) : usual_delay_ns(replica));
}

static void urge(dkv_replica *replica, const dkv_moment *at) {
    dkv_anchors *anchors = anchors_of(replica);
    replica->sweeps->urged_ns = at->now_ns;
    replica->sweeps->intake = dkv_store_intake(replica->options.store);
    for (size_t i = 0; i < anchors->by_token.cap; i++) {
        dkv_anchor *anchor = anchors->by_token.slots[i].value;
        if (anchor && (anchor->sweep.has_changed || anchor->sweep.phase == REMOVES))
            dkv_anchors_touch(anchors, anchor);
    }
}

/* ---- marking ---- */

static void marking_del(dkv_replica *replica, marking *m) {
    dkv_sweeps *sweeps = replica->sweeps;
    marking **place = sweeps->markings;
    while (*place != m) place++;
    *place = sweeps->markings[--sweeps->n_markings];
    dkv_walk_del(replica, m->walk);
    dkv_replica_task_remove(replica, &m->task);
    dkv_buf_free(&m->records);
    free(m);
}

static void give_up(dkv_replica *replica, const dkv_moment *at, const marking *m) {
    const dkv_unfinished *records = (const dkv_unfinished *)(const void *)m->records.data;
    for (size_t i = 0; i < m->records.len / sizeof *records; i++) {
        if (!dkv_store_give_up_root(replica->options.store, records[i].hash, records[i].version))
            continue;
        dkv_notice_log(at, DKV_LOG_ERROR, "collection_lost",
                       "a page of a large collection is damaged, and no other replica has it: this "
                       "node gives up its copy of the key, and takes that of another replica if "
                       "there is one");
    }
}

static void marked(dkv_replica *replica, const dkv_moment *at, void *user, int err) {
    marking *m = user;
    dkv_anchor *anchor = m->anchor;
    dkv_anchor_sweep *s = &anchor->sweep;
    bool mends = m->mends;
    m->walk = NULL;
    if (err == DKV_ERR_NOT_FOUND && mends && !DKV_PLANTED(NEVER_GIVE_UP)) give_up(replica, at, m);
    if (err == DKV_ERR_NOT_FOUND && !mends) dkv_store_note_hole(replica->options.store, anchor);
    marking_del(replica, m);
    s->has_changed |= err || anchor->has_hole;
    s->phase = !err && !mends && anchor->n_kept < anchor->n_pages ? REMOVES : RESTS;
    if (!err && !mends && s->phase == RESTS) note_clean(replica, s, s->swept_ns);
    s->kept_pages = err || mends ? 0 : anchor->n_kept;
    s->has_failed_to_mend = err && mends;
    s->next_id = 0;
    if (err) s->swept_ns = at->now_ns;
    if (!err && mends) {
        dkv_anchors_set_hole(anchors_of(replica), anchor, false);
        if (anchors_of(replica)->n_holes == 0) dkv_heal_holes_mended(replica->heal, at);
    }
    plan(replica, at, anchor);
}

static void walk_records(dkv_replica *replica, const dkv_moment *at, marking *m) {
    if (m->err) {
        dkv_walk_del(replica, m->walk);
        marked(replica, at, m, DKV_ERR_UNAVAILABLE);
    } else {
        dkv_walk_begin(replica, at, m->walk);
    }
}

static void read_records(dkv_replica *replica, marking *m) {
    dkv_key_hash hash = {m->anchor->token, 0};
    dkv_store_entry entry;
    for (; !m->err && next_record(replica, m->anchor->token, &hash, &entry);
         dkv_key_hash_next(&hash)) {
        if (!entry.names_pages) continue;
        m->err = dkv_store_read(replica->options.store, (dkv_slice){0}, hash, m->task.id);
        m->reads += !m->err;
    }
}

/* Gives the record to the walk, and applies rule 6. NO_MEMORY. */
static int add_root(dkv_replica *replica, const dkv_moment *at, marking *m,
                    const dkv_record *record) {
    dkv_anchor *anchor = m->anchor;
    dkv_unfinished read = {dkv_record_hash(record), record->version};
    int err = dkv_buf_append(&m->records, (dkv_slice){(const uint8_t *)&read, sizeof read});
    if (!err) err = dkv_walk_add(m->walk, record);
    if (err) return err;
    uint64_t end_ms = dkv_end_ms(record->expires_ms);
    anchor->sweep.kept_items = dkv_roots_items(record->type, record->value);
    dkv_store_entry newest;
    if (!anchor->items && !dkv_store_peek(replica->options.store, read.hash, &newest) &&
        dkv_version_cmp(newest.version, read.version) == 0) { /* a start */
        dkv_anchors_measure(anchors_of(replica), anchor, record);
    }
    bool has_ended = end_ms && end_ms + expired_delay_ms(replica) <= at->wall_ms;
    if (has_ended && replica->ready && !DKV_PLANTED(KEEP_EXPIRED_PAGES)) {
        replica->hooks.root_has_ended(replica, at, record);
    }
    return DKV_OK;
}

static void record_read(dkv_replica *replica, const dkv_moment *at, task *t,
                        const dkv_store_event *event) {
    marking *m = (marking *)t;
    const dkv_record *record = &event->record;
    if (!m->err) m->err = event->err;
    dkv_store_entry newest;
    if (DKV_PLANTED(WALK_NEWEST) && !m->err &&
        !dkv_store_peek(replica->options.store, dkv_record_hash(record), &newest) &&
        dkv_version_cmp(newest.version, record->version) != 0) {
        m->reads--;
        read_records(replica, m);
        if (m->reads == 0) walk_records(replica, at, m);
        return;
    }
    if (!m->err) m->err = add_root(replica, at, m, record);
    if (--m->reads == 0) walk_records(replica, at, m);
}

/* dkv_sweeps_del frees the markings. */
static const dkv_task_kind marking_kind = {.stored = record_read};

/* Rule 4. */
static bool may_be_repaired(const dkv_replica *replica, const dkv_anchor *anchor) {
    dkv_store_entry entry;
    uint64_t token = anchor->token;
    const dkv_shares *shares = replica->options.trust->shares;
    int64_t share = dkv_shares_find(shares, token);
    if (anchor->walks || (lacks_room(replica) && !DKV_PLANTED(KEEP_ROOTLESS))) return false;
    return share >= 0 && shares->all[share].n > 1 && !is_in_sync(replica, token) &&
           !next_record(replica, token, &(dkv_key_hash){token, 0}, &entry);
}

/* Rule 4: when a sweep that is due may begin. */
static int64_t earliest_ns(dkv_replica *replica, const dkv_moment *at, dkv_anchor *anchor) {
    dkv_anchor_sweep *s = &anchor->sweep;
    if (is_held(anchor) || may_be_repaired(replica, anchor))
        return at->now_ns + usual_delay_ns(replica);
    if (!anchor->walks) return at->now_ns;
    int64_t yield_ns = dkv_ns_of_ms(DKV_SWEEP_YIELD_MS) / (lacks_room(replica) ? 10 : 1);
    if (!s->yields_until_ns) s->yields_until_ns = at->now_ns + yield_ns;
    return s->yields_until_ns;
}

/* Gives the marking its walk, with the root that waits. NO_MEMORY. */
static int make_walk(dkv_replica *replica, marking *m) {
    dkv_anchor *anchor = m->anchor;
    const dkv_record *awaited = m->mends ? NULL : dkv_arrivals_newest(replica, anchor->token);
    dkv_walk_options options = {.anchor = anchor, .uses_reserve = true, .ended = marked, .user = m};
    if (awaited || anchor->has_hole) options.kind = m->mends ? DKV_WALK_FETCH : DKV_WALK_SURVEY;
    int err = dkv_walk_new(replica, &options, &m->walk);
    return err || !awaited || DKV_PLANTED(SWEEP_AWAITED) ? err : dkv_walk_add(m->walk, awaited);
}

static void begin(dkv_replica *replica, const dkv_moment *at, dkv_anchor *anchor) {
    dkv_anchor_sweep *s = &anchor->sweep;
    bool mends = must_mend(replica, anchor);
    int64_t begin_ns = mends ? at->now_ns : earliest_ns(replica, at, anchor);
    bool waits = begin_ns > at->now_ns;
    marking *m = waits ? NULL : calloc(1, sizeof *m);
    if (!m) {
        set_timer(replica, anchor, waits ? begin_ns : at->now_ns + usual_delay_ns(replica));
        return;
    }
    replica->sweeps->markings[replica->sweeps->n_markings++] = m;
    m->anchor = anchor;
    m->mends = mends;
    s->phase = MARKS;
    s->swept_ns = at->now_ns;
    s->yields_until_ns = 0;
    s->has_changed = false;
    s->kept_items = 0;
    if (!mends) dkv_anchor_renew_mark(anchor); /* the hole has done that */
    s->mark = anchor->mark;
    m->err = dkv_replica_task_add(replica, &m->task, &marking_kind);
    if (!m->err) m->err = make_walk(replica, m);
    read_records(replica, m);
    if (m->reads == 0) walk_records(replica, at, m);
}

/* ---- removing ---- */

/* The anchor keeps its place in front of the others until it is done. */
static void remove_some(dkv_replica *replica, const dkv_moment *at, dkv_anchor *anchor,
                        size_t most) {
    dkv_anchor_sweep *s = &anchor->sweep;
    if (is_held(anchor)) {
        set_timer(replica, anchor, at->now_ns + delay_ns(replica));
    } else if (!is_outdated(anchor) &&
               dkv_store_remove_unmarked(replica->options.store, anchor, &s->next_id, most)) {
        set_timer(replica, anchor, s->timer.at_ns);
    } else {
        if (!is_outdated(anchor)) note_clean(replica, s, s->swept_ns);
        s->phase = RESTS;
        plan(replica, at, anchor);
    }
}

void dkv_sweeps_delay(dkv_replica *replica, const dkv_moment *at, uint64_t token) {
    dkv_anchor *anchor = dkv_anchors_find(anchors_of(replica), token);
    if (!anchor || anchor->sweep.phase != REMOVES || lacks_room(replica)) return;
    set_timer(replica, anchor, at->now_ns + usual_delay_ns(replica));
}

void dkv_sweeps_demand(dkv_replica *replica, const dkv_moment *at) {
    dkv_anchors *anchors = anchors_of(replica);
    replica->sweeps->n_demanded = anchors->by_token.len;
    for (size_t i = 0; i < anchors->by_token.cap; i++) {
        dkv_anchor *anchor = anchors->by_token.slots[i].value;
        if (!anchor) continue;
        anchor->sweep.demanded_ns = at->now_ns + 1; /* a sweep may have begun in this step */
        dkv_anchors_touch(anchors, anchor);
    }
}

uint64_t dkv_sweeps_demanded(const dkv_replica *replica) {
    return replica->sweeps->n_demanded;
}

/* ---- events ---- */

int64_t dkv_sweeps_next_timer(const dkv_replica *replica) {
    const dkv_sweeps *sweeps = replica->sweeps;
    if (replica->is_stopping) return INT64_MAX;
    if (anchors_of(replica)->changed) return sweeps->rests_until_ns;
    if (sweeps->n_markings == MARKINGS_MAX) return INT64_MAX;
    int64_t due_ns = dkv_timers_next(&sweeps->timers), urge_ns = urge_due_ns(replica);
    if (urge_ns < due_ns) due_ns = urge_ns;
    return due_ns > sweeps->rests_until_ns ? due_ns : sweeps->rests_until_ns;
}

void dkv_sweeps_tick(dkv_replica *replica, const dkv_moment *at) {
    dkv_sweeps *sweeps = replica->sweeps;
    if (at->now_ns < dkv_sweeps_next_timer(replica)) return;
    if (at->now_ns >= urge_due_ns(replica)) urge(replica, at);
    uint64_t cost = 0;
    dkv_anchor *anchor;
    for (; cost < STEP_COST / 2 && (anchor = dkv_anchors_next_changed(anchors_of(replica)));
         cost++) {
        anchor->sweep.has_changed = true;
        plan(replica, at, anchor);
    }
    dkv_timer *timer;
    while (cost < STEP_COST && sweeps->n_markings < MARKINGS_MAX &&
           (timer = dkv_timers_pop(&sweeps->timers, at->now_ns))) {
        anchor = DKV_OWNER(timer, dkv_anchor, sweep.timer);
        if (anchor->sweep.phase == REMOVES) {
            size_t most = (size_t)(STEP_COST - cost);
            cost += anchor->n_pages + 1;
            remove_some(replica, at, anchor, most);
        } else {
            cost += BEGIN_COST;
            begin(replica, at, anchor);
        }
    }
    if (cost >= STEP_COST / 2) sweeps->rests_until_ns = at->now_ns + dkv_ns_of_ms(REST_MS);
}

int dkv_sweeps_new(dkv_replica *replica) {
    replica->sweeps = calloc(1, sizeof *replica->sweeps);
    if (!replica->sweeps) return DKV_ERR_NO_MEMORY;
    dkv_anchors *anchors = anchors_of(replica);
    for (size_t i = 0; i < anchors->by_token.cap; i++) {
        dkv_anchor *anchor = anchors->by_token.slots[i].value;
        if (anchor && !is_in_sync(replica, anchor->token))
            dkv_anchors_set_hole(anchors, anchor, true);
    }
    return DKV_OK;
}

void dkv_sweeps_del(dkv_replica *replica) {
    dkv_sweeps *sweeps = replica->sweeps;
    if (!sweeps) return;
    while (sweeps->n_markings > 0) marking_del(replica, sweeps->markings[0]);
    dkv_timers_free(&sweeps->timers);
    free(sweeps);
    replica->sweeps = NULL;
}

/* Agrees on the horizon, up to which deletions are forgotten. heal/horizon.h explains why this
 * is right.
 *
 * While any node has tombstones, the driver (steps.c) tries to move the horizon: it chooses a time
 * and asks all members to close it. A member compares all its records when it has done so on disk,
 * and says when it has finished. The driver asks until all have. Then the time is the horizon, and
 * the driver tells everybody. A member that misses this hears of it later, because every comparison
 * states the horizon.
 *
 * If a member stays away, the others finish without it, and name it in their answers. Then the
 * horizon moves only for keys whose replicas have all compared their records with each other. But
 * the others wait for a member that can be reached and has not finished, because it fills an empty
 * disk, for example. If members stay away for long, the horizon may pass them (absence.h).
 *
 * A time that was closed stays closed. So if the driver dies, the next one goes on with the latest
 * closed time. Nodes that are not the driver ask it to begin, as long as they have tombstones. */
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "model/hlc.h"
#include "node/absence.h"

/* All pauses follow from the age at which deletions are forgotten. */
#define ATTEMPTS 3u     /* how often the horizon moves within this age */
#define QUESTIONS 60u   /* how often a member that has not finished is asked within this age ... */
#define QUESTION_MS 20u /* ... with at least this pause */

#define AHEAD_MS                                                                        \
    100u /* how far the horizon moves at once if all clocks are behind it: enough for a \
            million writes since it has moved before */

#define MISSING_MAX DKV_ABSENTEES_MAX

static int64_t part_of_age(const dkv_node *node, uint32_t parts) {
    return dkv_ns_of_ms(node->horizon.forget_ms) / parts + 1;
}

static int64_t pause_of(const dkv_node *node) {
    int64_t pause_ns = part_of_age(node, QUESTIONS), least_ns = dkv_ns_of_ms(QUESTION_MS);
    return pause_ns > least_ns ? pause_ns : least_ns;
}

static void wake_at(dkv_node *node, int64_t when_ns) {
    if (when_ns < node->horizon.next_ns) node->horizon.next_ns = when_ns;
}

void dkv_horizon_free(dkv_horizon *horizon) {
    for (uint32_t m = 0; m < horizon->n_members; m++) free(horizon->members[m].missing);
    free(horizon->members);
    horizon->members = NULL;
    horizon->n_members = 0;
}

/* Begins again if the node has another map. */
static void follow_map(dkv_node *node) {
    dkv_horizon *horizon = &node->horizon;
    if (horizon->epoch == dkv_map_of(node)->epoch) return;
    horizon->epoch = dkv_map_of(node)->epoch;
    dkv_horizon_free(horizon);
    horizon->proposed = horizon->question = 0;
    horizon->comparing = horizon->compared = 0;
    horizon->awaited = -1;
    horizon->next_ns = 0;
}

/* ---- a member ---- */

/* From now on this node takes no new write with a version up to `time`. */
static void close_time(dkv_node *node, dkv_hlc time) {
    if (time <= node->trust.closed) return;
    node->trust.closed = time;
    node->trust.changes++;
    node->facts_due_ns = 0;
}

static bool is_settled(const dkv_node *node) {
    bool is_still = dkv_map_of(node)->move == DKV_MOVE_NONE || DKV_PLANTED(PASS_WHILE_MOVING);
    return is_still && node->ready;
}

/* Begins to compare when the closed time is durable. */
static void compare(dkv_node *node, const dkv_moment *at) {
    dkv_horizon *horizon = &node->horizon;
    dkv_hlc closed = node->trust.closed;
    if (closed <= node->trust.horizons.least || horizon->comparing == closed) return;
    if (!is_settled(node) || node->durable_changes < node->trust.changes) return;
    horizon->comparing = closed;
    dkv_heal_begin_rounds(node->replica->heal, at);
}

/* How far this node is. `missing` has room for MISSING_MAX members. */
static dkv_closing progress_of(dkv_node *node, uint32_t *missing) {
    dkv_horizon *horizon = &node->horizon;
    dkv_closing own = {.epoch = dkv_map_of(node)->epoch, .closed = node->trust.closed};
    own.missing = missing;
    own.left = dkv_trust_left(&node->trust);
    own.compared = own.closed && horizon->compared == own.closed;
    if (own.compared || !own.closed || horizon->comparing != own.closed) return own;
    if (dkv_store_has_unwritten(node->store) && !DKV_PLANTED(FORGET_UNWRITTEN)) return own;
    DKV_EACH_MEMBER(m, dkv_map_of(node)) {
        if (m == node->placement->self || dkv_heal_round_ended(node->replica->heal, m)) continue;
        bool is_away = dkv_peers_reach(node->peers, m) == DKV_REACH_DOWN;
        if (!is_away || own.n_missing == MISSING_MAX) return own;
        missing[own.n_missing++] = m;
    }
    own.compared = dkv_trust_in_sync_without(&node->trust, missing, own.n_missing);
    if (own.compared && !own.n_missing) horizon->compared = own.closed;
    return own;
}

/* Tells the store the horizons, when they are durable: of all tokens, or only of the shares on
 * which this node is in sync. */
static void forget(dkv_node *node) {
    const dkv_trust *trust = &node->trust;
    dkv_horizons sure = {0};
    if (node->durable_changes < trust->changes) return;
    bool all = dkv_trust_in_sync(trust) && !trust->n_unconsulted;
    int err = all ? DKV_OK : dkv_trust_add_sure_horizons(trust, &sure);
    if (!err) err = dkv_store_set_horizons(node->store, all ? &trust->horizons : &sure);
    dkv_horizons_free(&sure);
    if (err) return;
    node->horizon.told_changes = trust->changes;
    node->horizon.told_unconsulted = trust->n_unconsulted;
}

/* ---- the driver ---- */

/* `tells`: also states all horizons. Returns false if the member cannot be asked now. */
static bool ask(dkv_node *node, const dkv_moment *at, uint16_t member, dkv_hlc time, bool tells) {
    dkv_message message = {.kind = DKV_MSG_CLOSE,
                           .close = {.epoch = dkv_map_of(node)->epoch, .closed = time}};
    message.close.left = dkv_trust_left(&node->trust);
    if (tells) message.close.horizons = node->trust.horizons;
    return dkv_peers_want(node->peers, at, member) == DKV_REACH_UP &&
           dkv_peers_send(node->peers, at, member, &message);
}

/* All clocks were ahead at some time, so the horizon is later than now. New versions are a little
 * later than the horizon until the clocks have reached it. Returns how far it may move. If some
 * keys end later than now, that is 0: keys whose end the horizon has passed count as expired. */
static dkv_hlc later_than_now(const dkv_node *node, uint64_t now_ms) {
    if (dkv_store_expires_after(node->store, now_ms)) return 0;
    return node->trust.horizons.latest + dkv_hlc_of_ms(AHEAD_MS);
}

/* A time that no write in flight can have: the latest one, unless it was closed already. */
static bool choose_time(dkv_node *node, const dkv_moment *at) {
    uint64_t age_ms = node->horizon.forget_ms;
    node->horizon.proposed = node->trust.closed;
    if (node->trust.closed > node->trust.horizons.latest) return true;
    dkv_time now; /* not by the own clock: it may have been set a moment ago */
    if (!dkv_peers_time(node->peers, at, &now)) {
        /* By the next regular attempt, the links that are opened now may be closed again. */
        node->horizon.is_wanted = true;
        wake_at(node, at->now_ns + pause_of(node));
        return false;
    }
    uint64_t now_ms = now.earliest_ms;
    if (now_ms <= age_ms) return false;
    dkv_hlc time = dkv_hlc_of_ms(now_ms - age_ms), horizon = node->trust.horizons.latest;
    if (now_ms < dkv_hlc_ms(horizon)) time = later_than_now(node, now_ms);
    if (time <= horizon) return false;
    node->horizon.proposed = time;
    return true;
}

/* Closes the proposed time here too, when most members have closed it. A node whose clock is fast
 * would otherwise take no writes for long. */
static void follow_majority(dkv_node *node) {
    const dkv_horizon *horizon = &node->horizon;
    const dkv_cluster_map *map = dkv_map_of(node);
    unsigned n = 1;
    DKV_EACH_MEMBER(m, map) {
        n += m != node->placement->self && horizon->members[m].closed >= horizon->proposed;
    }
    if (2 * n > map->n_members) close_time(node, horizon->proposed);
}

/* Whether the member has compared its records with all other replicas. */
static bool has_finished(const dkv_horizon *horizon, uint16_t member) {
    const dkv_member_closing *m = &horizon->members[member];
    return m->compared == horizon->proposed && !m->n_missing;
}

static bool have_all_finished(const dkv_node *node) {
    DKV_EACH_MEMBER(m, dkv_map_of(node)) {
        if (!has_finished(&node->horizon, m)) return false;
    }
    return true;
}

static bool is_full(const dkv_node *node, uint16_t member) {
    int err = member == node->placement->self ? dkv_replica_write_err(node->replica)
                                              : dkv_peers_write_err(node->peers, member);
    return dkv_err_is_full(err);
}

/* The member for which the others wait: one that this node cannot reach, or else one that another
 * member has missed, or else one that has not finished, above all a full one. */
static int find_awaited(const dkv_node *node) {
    const dkv_horizon *horizon = &node->horizon;
    uint16_t self = node->placement->self;
    int missed = -1, full = -1, unfinished = self;
    DKV_EACH_MEMBER(m, dkv_map_of(node)) {
        const dkv_member_closing *member = &horizon->members[m];
        if (m != self && dkv_peers_reach(node->peers, m) == DKV_REACH_DOWN) return m;
        if (member->n_missing && missed < 0)
            missed = member->missing[0] == self ? m : member->missing[0];
        if (unfinished == self && !has_finished(horizon, m)) unfinished = m;
        if (!has_finished(horizon, m) && is_full(node, m)) full = m;
    }
    if (missed >= 0) return missed;
    return full >= 0 ? full : unfinished;
}

/* Notes for which member the others wait, and since when. */
static void note_awaited(dkv_node *node, const dkv_moment *at) {
    dkv_horizon *horizon = &node->horizon;
    int awaited = have_all_finished(node) ? -1 : find_awaited(node);
    if (horizon->awaited < 0) horizon->begun_ns = at->now_ns;
    dkv_absence_note_away(node, at);
    if (horizon->awaited != awaited) horizon->awaited_ns = at->now_ns;
    horizon->awaited = awaited;
    if (horizon->seen_ns <= node->absences.passed_ns) horizon->resumed_ns = at->now_ns;
    horizon->seen_ns = at->now_ns;
}

/* Whether some members have been away for so long that the others go on without them. */
static bool goes_on_without(const dkv_node *node, const dkv_moment *at) {
    const dkv_horizon *horizon = &node->horizon;
    if (node->trust.horizons.latest >= horizon->proposed) return false;
    if (at->now_ns - horizon->begun_ns < part_of_age(node, ATTEMPTS)) return false;
    DKV_EACH_MEMBER(m, dkv_map_of(node)) {
        bool is_self = m == node->placement->self;
        bool is_away = !is_self && dkv_peers_reach(node->peers, m) == DKV_REACH_DOWN;
        if (horizon->members[m].compared != horizon->proposed && !is_away) return false;
    }
    return true;
}

/* Whether the replicas in this list have all compared their records with each other. */
static bool have_compared(const dkv_node *node, const uint16_t *list) {
    const dkv_horizon *horizon = &node->horizon;
    unsigned n = dkv_ring_replication(node->placement->ring);
    for (unsigned i = 0; i < n && !DKV_PLANTED(FORGET_ALONE); i++) {
        const dkv_member_closing *member = &horizon->members[list[i]];
        if (member->compared != horizon->proposed) return false;
        for (uint32_t k = 0; k < member->n_missing * n; k++) {
            if (member->missing[k / n] == list[k % n]) return false;
        }
    }
    return true;
}

/* Moves the horizon to the proposed time where all replicas have compared their records. Without
 * memory, the next attempt does it. */
static void move_parts(dkv_node *node) {
    const dkv_ring *ring = node->placement->ring;
    uint32_t n = dkv_ring_intervals(ring);
    dkv_horizons moved = {.ends = malloc(2 * (n + 1u) * sizeof(uint64_t))};
    if (!moved.ends) return;
    moved.times = moved.ends + n + 1;
    for (uint32_t i = 0; i <= n; i++) { /* the first interval also holds the end of the ring */
        bool moves = have_compared(node, dkv_ring_list(ring, i % n));
        uint64_t last = i < n ? dkv_ring_end(ring, i) : UINT64_MAX;
        moved.times[moved.n] = moves ? node->horizon.proposed : 0;
        moved.ends[moved.n++] = last;
        if (last == UINT64_MAX) break;
    }
    dkv_trust_learn_horizons(&node->trust, &moved);
    free(moved.ends);
}

static void tell_all(dkv_node *node, const dkv_moment *at) {
    node->facts_due_ns = 0;
    DKV_EACH_MEMBER(m, dkv_map_of(node)) {
        if (m != node->placement->self) ask(node, at, m, node->trust.closed, true);
    }
}

/* Notes how far a member is. If memory is short, a later answer tells it again. */
static void note_progress(dkv_node *node, uint16_t member, const dkv_closing *told) {
    dkv_member_closing *m = &node->horizon.members[member];
    m->closed = told->closed;
    if (!told->compared || told->n_missing > MISSING_MAX) return;
    uint16_t *missing = realloc(m->missing, (told->n_missing + 1u) * sizeof *missing);
    if (!missing) return;
    m->missing = missing;
    m->n_missing = told->n_missing;
    for (uint32_t i = 0; i < told->n_missing; i++) missing[i] = (uint16_t)told->missing[i];
    m->compared = told->closed;
}

static void note_own_progress(dkv_node *node) {
    uint32_t missing[MISSING_MAX];
    dkv_closing own = progress_of(node, missing);
    note_progress(node, node->placement->self, &own);
}

/* Prepares the table of the members. */
static bool make_members(dkv_node *node) {
    dkv_horizon *horizon = &node->horizon;
    if (horizon->members) return true;
    horizon->n_members = dkv_map_of(node)->n_numbers;
    horizon->members = calloc(horizon->n_members, sizeof *horizon->members);
    if (!horizon->members) horizon->n_members = 0;
    return horizon->members != NULL;
}

/* Only a majority can move the horizon. So a minority closes no new time: its few clocks may all be
 * ahead, and the others would not follow when they are back. */
static bool may_propose(dkv_node *node, const dkv_moment *at) {
    const dkv_cluster_map *map = dkv_map_of(node);
    unsigned n = 1;
    if (node->horizon.proposed == node->trust.closed || DKV_PLANTED(CLOSE_IN_MINORITY)) return true;
    DKV_EACH_MEMBER(m, map) {
        n += m != node->placement->self && dkv_peers_want(node->peers, at, m) != DKV_REACH_DOWN;
    }
    return 2 * n > map->n_members;
}

static void drive(dkv_node *node, const dkv_moment *at) {
    dkv_horizon *horizon = &node->horizon;
    const dkv_cluster_map *map = dkv_map_of(node);
    horizon->is_wanted = false;
    if (!make_members(node) || !is_settled(node) || !choose_time(node, at)) return;
    follow_majority(node);
    compare(node, at);
    note_own_progress(node);
    note_awaited(node, at);
    bool ends = horizon->awaited >= 0 && goes_on_without(node, at);
    dkv_pass pass = ends ? dkv_absence_drive(node, at) : DKV_PASS_NO;
    if (pass != DKV_PASS_ASKS) horizon->question = 0;
    if (horizon->awaited < 0 || pass == DKV_PASS_MOVES) {
        dkv_trust_learn_horizon(&node->trust, 0, UINT64_MAX, horizon->proposed);
        dkv_absence_follow(node, at);
        tell_all(node, at);
        return;
    }
    if (ends && pass == DKV_PASS_NO) {
        move_parts(node);
        tell_all(node, at);
        return;
    }
    horizon->is_wanted = true;
    wake_at(node, at->now_ns + pause_of(node));
    if (ends || !may_propose(node, at)) return;
    DKV_EACH_MEMBER(m, map) {
        if (m == node->placement->self || has_finished(horizon, m)) continue;
        ask(node, at, m, horizon->proposed, false);
    }
}

/* ---- events ---- */

void dkv_horizon_message(dkv_node *node, const dkv_moment *at, dkv_link link, uint16_t peer,
                         const dkv_message *message) {
    dkv_horizon *horizon = &node->horizon;
    const dkv_closing *told = &message->close;
    bool is_same = told->epoch == dkv_map_of(node)->epoch;
    if (horizon->forget_ms == DKV_FORGET_NEVER) return;
    dkv_time now; /* this node's own clock may be wrong */
    bool is_known = dkv_peers_time(node->peers, at, &now);
    uint64_t now_ms = now.earliest_ms;
    bool has_passed = is_known && told->closed <= dkv_hlc_bounded(told->closed, now_ms);
    follow_map(node);
    if (is_same) dkv_trust_learn_left(&node->trust, told->left);
    if (told->horizons.n) dkv_trust_learn_horizons(&node->trust, &told->horizons);
    bool may_close = has_passed || told->closed <= later_than_now(node, now_ms);
    if (is_same && may_close) close_time(node, told->closed);
    compare(node, at);
    if (message->kind == DKV_MSG_CLOSE) {
        uint32_t missing[MISSING_MAX];
        dkv_message reply = {.kind = DKV_MSG_CLOSE_REPLY, .id = message->id};
        reply.close = progress_of(node, missing);
        if (is_same && told->n_missing) reply.close.stance = dkv_absence_stance(node, at, told);
        reply.horizon = node->trust.horizons.least;
        at->effects->send(at->effects->user, link, &reply);
        if (!told->closed && !horizon->is_wanted) {
            horizon->is_wanted = true;
            wake_at(node, at->now_ns);
        }
    } else if (is_same && horizon->members) {
        note_progress(node, peer, told);
        note_own_progress(node);
        bool is_last = dkv_absence_answered(node, peer, message);
        if (horizon->is_wanted && (is_last || have_all_finished(node))) wake_at(node, at->now_ns);
    }
}

void dkv_horizon_status(const dkv_node *node, dkv_node_status *out) {
    const dkv_horizon *horizon = &node->horizon;
    int64_t delay_ns = horizon->seen_ns - horizon->awaited_ns;
    out->forgotten_ms = dkv_hlc_ms(node->trust.horizons.least);
    DKV_EACH_MEMBER(m, dkv_map_of(node)) out->left_behind += dkv_trust_is_left(&node->trust, m);
    if (horizon->epoch != dkv_map_of(node)->epoch) return;
    if (horizon->awaited < 0 || delay_ns < part_of_age(node, ATTEMPTS)) return;
    if (dkv_trust_is_left(&node->trust, (uint16_t)horizon->awaited)) {
        /* Nothing waits for such a member, unless the passes have stopped. */
        delay_ns = horizon->seen_ns - horizon->resumed_ns;
        if (horizon->seen_ns <= node->absences.passed_ns || delay_ns < part_of_age(node, 1)) return;
    }
    out->deletions_delay_ms = (uint64_t)delay_ns / 1000000;
    out->deletions_wait_for = (uint16_t)horizon->awaited;
}

static bool has_work(const dkv_node *node) {
    bool wants = node->horizon.is_wanted || dkv_store_awaits_horizon(node->store);
    return wants && node->horizon.forget_ms != DKV_FORGET_NEVER;
}

void dkv_horizon_tick(dkv_node *node, const dkv_moment *at) {
    dkv_horizon *horizon = &node->horizon;
    if (horizon->forget_ms == DKV_FORGET_NEVER) return;
    follow_map(node);
    dkv_absence_tick(node);
    bool is_told = horizon->told_changes == node->trust.changes &&
                   horizon->told_unconsulted == node->trust.n_unconsulted;
    if (!is_told) forget(node);
    if (horizon->comparing != node->trust.closed) compare(node, at);
    if (!has_work(node)) horizon->next_ns = 0;
    if (!has_work(node) || at->now_ns < horizon->next_ns) return;
    if (!horizon->next_ns && !horizon->is_wanted) { /* the first tombstone is still new */
        horizon->next_ns = at->now_ns + part_of_age(node, 1);
        return;
    }
    horizon->next_ns = at->now_ns + part_of_age(node, ATTEMPTS);
    dkv_replica_reclaim(node->replica, at);
    dkv_absence_note_backlog(node, at);
    uint16_t driver = dkv_steps_driver(node, at);
    if (driver == node->placement->self) {
        drive(node, at);
    } else {
        horizon->is_wanted = false;
        horizon->awaited = -1;
        if (!ask(node, at, driver, 0, false)) wake_at(node, at->now_ns + pause_of(node));
    }
}

int64_t dkv_horizon_next_timer(const dkv_node *node) {
    return has_work(node) ? node->horizon.next_ns : INT64_MAX;
}

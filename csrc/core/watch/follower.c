#include "watch/follower.h"

#include <stdlib.h>

#include "base/err.h"
#include "watch/feed.h"
#include "watch/feed_ends.h"

#define LOOK_MS 100u     /* from one look at all members to the next */
#define BLIND_MS 1000u   /* rule 4 */
#define START_MS 250u    /* rule 5 */
#define LINGER_MS 60000u /* rule 6 */

/* What the follower knows of a member's feed. */
typedef struct source {
    uint64_t asked_id;    /* of the FOLLOW in flight; 0: there is none */
    uint64_t answered_id; /* 0: none yet */
    int64_t asked_ns;
    int64_t covered_ns; /* rule 2 */
    bool is_silent;
} source;

typedef struct dkv_follower {
    task task;       /* first: a task is cast to its follower */
    source *sources; /* by the number of the member */
    uint16_t n_sources;
    uint64_t epoch; /* of the map at the latest look */
    bool starts, is_blind;
    int64_t begun_ns, needed_ns, reset_ns;
    dkv_stem stem; /* rule 7 */
    int64_t stem_needed_ns;
    dkv_version planted_seen;
} follower;

static void reset(follower *f, const dkv_moment *at) {
    if (f->starts) return;
    f->reset_ns = at->now_ns;
    at->effects->reset(at->effects->user);
}

static void ask(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    dkv_peers *peers = replica->options.peers;
    source *from = &replica->follower->sources[peer];
    const dkv_stem *stem = &replica->follower->stem;
    dkv_feature needed = DKV_FEATURE_TRACKING;
    if (stem->is_set) needed = DKV_FEATURE_NAMES;
    if (!dkv_has(dkv_peers_highest_level(peers, peer), needed)) return;
    dkv_message message = {
        .kind = DKV_MSG_FOLLOW,
        .id = ++replica->last_id,
        .feed = {
            .after = from->answered_id, .wants_names = stem->is_set, .stem = dkv_stem_slice(stem)}};
    from->asked_id = dkv_peers_send(peers, at, peer, &message) ? message.id : 0;
    from->asked_ns = at->now_ns;
}

/* `ring` may be NULL. */
static bool has_silent_majority(const follower *f, const dkv_ring *ring) {
    for (uint32_t i = 0; ring && i < dkv_ring_intervals(ring); i++) {
        const uint16_t *list = dkv_ring_list(ring, i);
        unsigned n = dkv_ring_replication(ring), n_silent = 0;
        for (unsigned k = 0; k < n; k++) n_silent += f->sources[list[k]].is_silent;
        if (2 * n_silent > n) return true;
    }
    return false;
}

/* Returns false if there is no memory. */
static bool add_sources(follower *f, const dkv_moment *at, uint16_t n) {
    if (n <= f->n_sources) return true;
    source *grown = realloc(f->sources, n * sizeof *grown);
    if (!grown) return false;
    f->sources = grown;
    while (f->n_sources < n) grown[f->n_sources++] = (source){.covered_ns = at->now_ns};
    return true;
}

/* Keeps the link in use, and repeats a FOLLOW that was lost. Returns whether the start should wait
 * for this member. */
static bool tend(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    dkv_peers *peers = replica->options.peers;
    const source *from = &replica->follower->sources[peer];
    dkv_reach reach =
        replica->is_stopping ? dkv_peers_reach(peers, peer) : dkv_peers_observe(peers, at, peer);
    bool is_asked = from->asked_id && at->now_ns < from->asked_ns + dkv_ns_of_ms(DKV_SILENT_MS);
    if (reach == DKV_REACH_UP && !is_asked) ask(replica, at, peer);
    return reach != DKV_REACH_DOWN && !from->answered_id;
}

/* Returns whether a reset is due. */
static bool look(dkv_replica *replica, const dkv_moment *at, follower *f) {
    const dkv_placement *placement = replica->options.placement;
    if (!add_sources(f, at, placement->map->n_numbers)) return true;
    bool has_changed = f->epoch != placement->map->epoch, awaits = false;
    bool resets = !dkv_feeds_keep_own(replica, at, &f->stem) || has_changed;
    if (f->stem.is_set) dkv_feed_ends_keep(replica, at, dkv_stem_slice(&f->stem));
    f->epoch = placement->map->epoch;
    DKV_EACH_MEMBER(m, placement->map) {
        if (m == placement->self) continue;
        source *from = &f->sources[m];
        bool is_silent = at->now_ns >= from->covered_ns + dkv_ns_of_ms(DKV_SILENT_MS);
        has_changed |= is_silent != from->is_silent;
        resets |= is_silent && !from->is_silent;
        from->is_silent = is_silent;
        awaits |= tend(replica, at, m);
    }
    if (has_changed && !DKV_PLANTED(NEVER_BLIND)) {
        f->is_blind =
            has_silent_majority(f, placement->ring) || has_silent_majority(f, placement->former);
    }
    resets |= f->starts;
    f->starts &= awaits && at->now_ns < f->begun_ns + dkv_ns_of_ms(START_MS);
    return resets || (f->is_blind && at->now_ns >= f->reset_ns + dkv_ns_of_ms(BLIND_MS));
}

static void follower_del(dkv_replica *replica, task *t) {
    free(((follower *)t)->sources);
    free(t);
    replica->follower = NULL;
}

static void follower_due(dkv_replica *replica, const dkv_moment *at, task *t) {
    follower *f = (follower *)t;
    if (f->starts || at->effects->has_trackers(at->effects->user)) f->needed_ns = at->now_ns;
    if (at->now_ns >= f->needed_ns + dkv_ns_of_ms(LINGER_MS)) {
        dkv_replica_task_remove(replica, t);
        follower_del(replica, t);
        return;
    }
    if (f->stem.is_set && at->effects->has_prefixes(at->effects->user))
        f->stem_needed_ns = at->now_ns;
    if (at->now_ns >= f->stem_needed_ns + dkv_ns_of_ms(LINGER_MS)) f->stem = (dkv_stem){0};
    dkv_replica_task_wake(replica, t, at->now_ns + dkv_ns_of_ms(LOOK_MS));
    if (look(replica, at, f)) reset(f, at);
}

/* Rule 7. Without `answered_id`, each feed counts as new, so a late answer causes a reset. */
static void cover(dkv_replica *replica, const dkv_moment *at, follower *f, dkv_slice prefix) {
    f->stem_needed_ns = at->now_ns;
    if (!dkv_stem_widen(&f->stem, prefix) || DKV_PLANTED(WIDEN_SILENTLY)) return;
    for (uint16_t m = 0; m < f->n_sources; m++)
        f->sources[m].asked_id = f->sources[m].answered_id = 0;
    if (!f->starts) f->begun_ns = at->now_ns;
    f->starts = true;
    dkv_replica_task_wake(replica, &f->task, at->now_ns);
}

void dkv_follower_begin(dkv_replica *replica, const dkv_moment *at, const dkv_slice *prefix) {
    static const dkv_task_kind kind = {.due = follower_due, .del = follower_del};
    if (!replica->follower) {
        follower *f = malloc(sizeof *f);
        if (f) *f = (follower){.task.kind = &kind, .starts = true, .begun_ns = at->now_ns};
        if (!f || dkv_replica_task_set_timer(replica, &f->task, at->now_ns)) {
            free(f);
            return;
        }
        replica->follower = f;
    }
    replica->follower->needed_ns = at->now_ns;
    if (prefix) cover(replica, at, replica->follower, *prefix);
}

int dkv_follower_state(const dkv_replica *replica) {
    if (!replica->follower) return DKV_ERR_NO_MEMORY;
    return replica->follower->starts ? DKV_ERR_BUSY : DKV_OK;
}

static bool plant_is_repeated(follower *f, dkv_slice reports) {
    dkv_version before = f->planted_seen;
    if (reports.len == DKV_REPORT_BYTES) f->planted_seen = dkv_reports_next(&reports).version;
    return !reports.len && !dkv_version_cmp(before, f->planted_seen);
}

void dkv_follower_message(dkv_replica *replica, const dkv_moment *at, uint16_t peer,
                          const dkv_message *message) {
    follower *f = replica->follower;
    source *from = f && peer < f->n_sources ? &f->sources[peer] : NULL;
    if (!from || !from->asked_id || message->id != from->asked_id) return;
    from->asked_id = 0;
    from->answered_id = message->id;
    from->covered_ns = from->asked_ns;
    if (!message->feed.after) {
        if (!DKV_PLANTED(RESUME_SILENTLY)) reset(f, at);
    } else if (!(DKV_PLANTED(DROP_REPEAT) && plant_is_repeated(f, message->feed.reports))) {
        at->effects->report(at->effects->user, message->feed.reports);
        if (f->stem.is_set && message->feed.names.len &&
            !(DKV_PLANTED(ONLY_FIRST_REPORT) && message->feed.reports.len &&
              plant_is_repeated(f, message->feed.reports)))
            at->effects->report_names(at->effects->user, message->feed.names);
    }
    if (f->starts) dkv_replica_task_wake(replica, &f->task, at->now_ns);
    ask(replica, at, peer);
}

void dkv_follower_peer_changed(dkv_replica *replica, uint16_t peer) {
    follower *f = replica->follower;
    if (!f || peer >= f->n_sources) return;
    f->sources[peer].asked_id = 0;
    dkv_replica_task_wake(replica, &f->task, 0);
}

/* Requests that find a lock. A get becomes an update then, so all of them wait at the node where
 * the updates of the key meet, and where the UNLOCK usually arrives. They run right after it, in
 * the same round. In case it takes another way, they also try again from time to time.
 *
 * A lock that stays is resolved. That is always safe, but aborts an attempt that is merely slow. So
 * the patience is short only just after a node has failed, and only with a young transaction.
 *
 * A write that waits is in the phase STARTING again. */

#include "coordinator/edit/internal.h"
#include "coordinator/request/internal.h"
#include "model/deadlines.h"

#define POLL_MAX_MS 100u
#define PATIENCE_MS 1000u /* with one lock; then its attempt is resolved ... */
#define OLD_MS 2000u      /* ... but at once if it began so long ago */

static dkv_map *rings_of(const dkv_replica *replica, const dkv_update *u) {
    return u->is_parked ? &replica->coordinator->parked : &replica->coordinator->blocked;
}

void dkv_blocked_enlist(dkv_replica *replica, write_request *w) {
    dkv_update *u = w->update;
    dkv_map *rings = rings_of(replica, u);
    write_request *first = dkv_map_get(rings, w->r.hash.token);
    if (first) {
        u->next_blocked = first;
        u->previous_blocked = first->update->previous_blocked;
        u->previous_blocked->update->next_blocked = first->update->previous_blocked = w;
    } else if (!dkv_map_set(rings, w->r.hash.token, w)) {
        u->next_blocked = u->previous_blocked = w;
    }
}

/* Whether the lock was probably left behind when a node failed. */
static bool seems_orphaned(dkv_replica *replica, const dkv_moment *at, const dkv_update *u) {
    dkv_peers *peers = replica->options.peers;
    int64_t waited_ns = at->now_ns - u->blocked_ns, patience_ns = dkv_peers_patience_ns(peers);
    if (!dkv_has_suspicion(replica) || waited_ns < patience_ns / 8 || DKV_PLANTED(AWAIT_DEAD_LOCK))
        return false;
    dkv_peers_probe(peers, at, u->blocker.origin);
    uint64_t begun_ms = dkv_hlc_ms(u->blocker.hlc);
    bool is_young = u->blocker_age >= begun_ms || begun_ms - u->blocker_age < DKV_YOUNG_MS;
    bool is_late = waited_ns >= patience_ns ||
                   begun_ms + (uint64_t)(patience_ns / DKV_NS_PER_MS) <= at->wall_ms;
    return is_young && is_late && dkv_peers_are_troubled(peers, at);
}

void dkv_blocked_add(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    dkv_update *u = w->update;
    int64_t waited_ns = at->now_ns - u->blocked_ns, pause_ns = dkv_ns_of_ms(DKV_YIELD_MS);
    if (waited_ns > pause_ns) pause_ns = waited_ns;
    if (pause_ns > dkv_ns_of_ms(POLL_MAX_MS)) pause_ns = dkv_ns_of_ms(POLL_MAX_MS);
    dkv_replica_drop(replica, &u->value);
    w->r.phase = WRITE_STARTING;
    w->begun_ns = at->now_ns;
    w->asked.begin_by_ms = 0;              /* it has begun in time */
    if (dkv_version_is_none(u->blocker)) { /* it only needs the next round */
        dkv_replica_set_timer(replica, &w->r, at->now_ns + 1);
        return;
    }
    dkv_replica_set_timer(replica, &w->r, at->now_ns + pause_ns);
    replica->counts.lock_waits += waited_ns == 0;
    dkv_blocked_enlist(replica, w);
    if (dkv_lock_is_spared(u->blocker, u->blocker_age, at->wall_ms)) return;
    bool is_old = dkv_hlc_ms(u->blocker.hlc) + OLD_MS < at->wall_ms;
    if (is_old || dkv_age_is_heavy(u->blocker_age) || waited_ns >= dkv_ns_of_ms(PATIENCE_MS) ||
        seems_orphaned(replica, at, u)) {
        replica->hooks.lock_is_stale(replica, at, u->blocker, w->r.database, w->r.key);
    }
}

void dkv_blocked_remove(dkv_replica *replica, write_request *w) {
    dkv_update *u = w->update;
    if (!u) return;
    dkv_map *rings = rings_of(replica, u);
    u->is_parked = false;
    if (!u->next_blocked) return;
    uint64_t token = w->r.hash.token;
    if (dkv_map_get(rings, token) == w) {
        dkv_map_remove(rings, token);
        /* There is room for it, because an entry was just removed. */
        if (u->next_blocked != w) (void)dkv_map_set(rings, token, u->next_blocked);
    }
    u->next_blocked->update->previous_blocked = u->previous_blocked;
    u->previous_blocked->update->next_blocked = u->next_blocked;
    u->next_blocked = u->previous_blocked = NULL;
}

/* Their timers have passed, in the order in which they came. */
void dkv_blocked_wake(dkv_replica *replica, const dkv_moment *at, uint64_t token) {
    write_request *first = dkv_map_get(&replica->coordinator->blocked, token), *w = first;
    for (int64_t due_ns = at->now_ns; w; due_ns--) {
        w = w->update->previous_blocked;
        dkv_replica_set_timer(replica, &w->r, due_ns);
        if (w == first) break;
    }
}

#include "node/founding.h"

#include "base/owner.h"
#include "base/plant.h"
#include "coordinator/coordinator.h"
#include "coordinator/outcome/waiter.h"
#include "member/company.h"
#include "member/stalls.h"
#include "node/internal.h"

#define LOOK_MS 5u
#define GREETED_MAX 8u /* members at a time */
#define SMALL_MAX 16u  /* members of a cluster that can afford to open their links all at once */

#define UNANSWERED "this node is still starting: some members have not answered yet"

void dkv_founding_trust_list(dkv_node *node) {
    node->trusts_list = true;
}

/* Rule 1. Opens the links for it. */
static bool awaits_members(dkv_replica *replica, const dkv_moment *at) {
    const dkv_trust *trust = replica->options.trust;
    uint16_t n = trust->map->n_numbers;
    unsigned greeted = 0;
    if (!replica->options.features->founds || DKV_PLANTED(FOUND_UNASKED)) return false;
    for (uint16_t i = 1; i < n && greeted < GREETED_MAX; i++) {
        uint16_t m = (uint16_t)((trust->self + i) % n);
        if (trust->remembered[m] || trust->consulted[m]) continue;
        if (n <= SMALL_MAX) dkv_peers_hurry(replica->options.peers, at);
        greeted += dkv_peers_greet(replica->options.peers, at, m) != DKV_REACH_DOWN;
    }
    return greeted > 0;
}

/* Rule 2. Keeps trying that member. */
static bool is_unlisted(dkv_replica *replica, const dkv_moment *at) {
    if (!replica->is_unlisted || replica->options.trust->remembered[replica->unlisted_by])
        return false;
    dkv_peers_greet(replica->options.peers, at, replica->unlisted_by);
    return !DKV_PLANTED(SERVE_UNLISTED);
}

/* A silence can span several links on a busy node, so the last one may have been short. */
static bool is_silent(const dkv_peers *peers, uint16_t m) {
    if (dkv_peers_may_be_stalled(peers, m)) return true;
    return dkv_peers_reach(peers, m) == DKV_REACH_DOWN && !dkv_peers_is_dead(peers, m) &&
           !dkv_peers_is_mismatched(peers, m);
}

/* Rule 3. Keeps trying the silent members. */
static bool may_miss_cluster(dkv_replica *replica, const dkv_moment *at) {
    const dkv_trust *trust = replica->options.trust;
    unsigned unmet = 0, silent = 0;
    DKV_EACH_MEMBER(m, trust->map) {
        if (m == trust->self || trust->remembered[m] || trust->lost_ms[m]) continue;
        unmet++;
        if (!is_silent(replica->options.peers, m)) continue;
        if (silent++ < GREETED_MAX) dkv_peers_greet(replica->options.peers, at, m);
    }
    return silent && unmet > 1 && unmet >= trust->map->replication &&
           !DKV_PLANTED(FOUND_IN_SILENCE);
}

static void look(dkv_replica *replica, const dkv_moment *at, task *t) {
    dkv_waiter *w = (dkv_waiter *)t;
    if (replica->is_stopping) {
        dkv_coordinator_refuse_leaving(replica, at, w->kept.to, w->kept.asked.op);
        dkv_waiter_del(replica, w);
    } else if (!dkv_waiter_has_time(replica, at, w)) {
        dkv_waiter_refuse(replica, at, w, DKV_ERR_UNAVAILABLE, UNANSWERED);
    } else if (awaits_members(replica, at)) {
        dkv_replica_task_wake(replica, t, at->now_ns + dkv_ns_of_ms(LOOK_MS));
    } else {
        dkv_waiter_resume(replica, at, w);
    }
}

static const dkv_task_kind held_kind = {.due = look};

/* Returns false if there is no room. */
static bool keep(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept) {
    if (replica->counts.requests >= DKV_REQUESTS_MAX) return false;
    dkv_waiter *w = dkv_waiter_new(replica, at, kept, DKV_WAITS_FOR_MEMBERS);
    return w && dkv_waiter_start(replica, w, &held_kind, at->now_ns + dkv_ns_of_ms(LOOK_MS));
}

bool dkv_founding_hold(dkv_replica *replica, const dkv_moment *at, reply_to to,
                       const dkv_request *asked) {
    if (!replica->options.features->founds || to.link || to.callee) return false;
    if (DKV_OWNER(replica->options.trust, dkv_node, trust)->trusts_list) return false;
    if (is_unlisted(replica, at)) {
        dkv_replica_refuse(replica, at, to, asked->op, DKV_ERR_UNAVAILABLE,
                           "another node's list of nodes lacks this one: see this node's log");
        return true;
    }
    if (!awaits_members(replica, at)) {
        if (!may_miss_cluster(replica, at)) return false;
        dkv_replica_refuse(replica, at, to, asked->op, DKV_ERR_UNAVAILABLE, UNANSWERED);
        return true;
    }
    dkv_kept_request kept = dkv_kept_of(at, to, asked);
    if (!keep(replica, at, &kept)) {
        dkv_replica_refuse(replica, at, to, asked->op, DKV_ERR_BUSY,
                           "too many requests wait for this node to start: try again later");
    }
    return true;
}

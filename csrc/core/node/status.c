/* What a host or the simulator can ask a node between two steps (node.h). */
#include "base/err.h"
#include "coordinator/outcome/caches.h"
#include "coordinator/outcome/held.h"
#include "coordinator/request/meeting.h"
#include "model/ticket.h"
#include "node/internal.h"
#include "node/settings.h"
#include "replica/given_time.h"
#include "store/usage.h"
#include "transaction/heavy.h"
#include "transaction/transaction.h"
#include "watch/follower.h"

const dkv_cluster_map *dkv_node_map(const dkv_node *node) {
    return node->placement->map;
}

uint8_t dkv_node_feature_level(const dkv_node *node) {
    return node->feature.kept.level;
}

bool dkv_node_takes_marked(const dkv_node *node) {
    return dkv_has(dkv_node_feature_level(node), DKV_FEATURE_MARKED_TICKETS) &&
           dkv_ring_replication(node->placement->ring) >= 3;
}

bool dkv_node_refuses_ticket(const dkv_node *node, const dkv_request *request) {
    if (!request->ticket.hlc || request->is_repeated) return false;
    if (dkv_ticket_is_marked(request->ticket)) return !dkv_node_takes_marked(node);
    return dkv_request_is_decided(request) &&
           !dkv_has(dkv_node_feature_level(node), DKV_FEATURE_TICKETS);
}

bool dkv_node_ails(const dkv_node *node, int64_t now_ns) {
    dkv_moment at = {.now_ns = now_ns};
    return dkv_node_takes_marked(node) && (dkv_meeting_is_slow_here(node->replica, &at) ||
                                           dkv_peers_are_all_silent(node->peers, &at));
}

bool dkv_node_has_gates(const dkv_node *node) {
    return dkv_gates_exist(node->replica);
}

const char *dkv_node_purge_awaits(const dkv_node *node) {
    return node->replica->purge_awaits;
}

uint64_t dkv_node_value_bytes(const dkv_node *node) {
    return dkv_store_reading_bytes(node->store) + node->replica->kept_bytes;
}

uint64_t dkv_node_time(const dkv_node *node, int64_t now_ns, uint64_t wall_ms) {
    return dkv_peers_correct(node->peers, &(dkv_moment){.now_ns = now_ns, .wall_ms = wall_ms})
        .wall_ms;
}

uint64_t dkv_node_give_time_us(dkv_node *node, int64_t now_ns, uint64_t wall_ms) {
    uint64_t time_us =
        dkv_given_time_next_us(node->replica, now_ns, dkv_node_time(node, now_ns, wall_ms));
    dkv_given_time_take(node->replica, time_us, 1);
    return time_us;
}

bool dkv_node_is_replica(const dkv_node *node, uint64_t token) {
    return dkv_shares_find(&node->placement->shares, token) >= 0;
}

bool dkv_node_has_share(const dkv_node *node, uint64_t token) {
    int64_t share = dkv_shares_find(&node->placement->shares, token);
    return share >= 0 && node->trust.states[share] == DKV_SHARE_IN_SYNC;
}

bool dkv_node_is_filling(const dkv_node *node, uint64_t token) {
    int64_t share = dkv_shares_find(&node->placement->shares, token);
    return share >= 0 && node->placement->shares.all[share].joins &&
           node->trust.states[share] != DKV_SHARE_IN_SYNC;
}

const dkv_placement *dkv_node_placement(const dkv_node *node) {
    return node->placement;
}

dkv_store *dkv_node_store(dkv_node *node) {
    return node->store;
}

bool dkv_node_knows_full_index(const dkv_node *node) {
    DKV_EACH_MEMBER(m, dkv_map_of(node)) {
        bool is_full = m == node->placement->self
                           ? dkv_store_index_is_full(node->store)
                           : dkv_peers_write_err(node->peers, m) == DKV_ERR_NO_MEMORY;
        if (is_full) return true;
    }
    return false;
}

bool dkv_node_idle(const dkv_node *node) {
    dkv_replica_counts counts = node->replica->counts;
    dkv_store_stats stats;
    dkv_store_stats_get(node->store, &stats);
    return counts.requests == 0 && counts.serves == 0 && node->jobs_in_flight == 0 &&
           stats.unconfirmed_bytes == 0 && dkv_broadcast_is_idle(node->broadcast);
}

dkv_leave_phase dkv_node_leave_phase(const dkv_node *node) {
    dkv_leave_phase phase = dkv_replica_leave_phase(node->replica);
    bool needs_links = phase == DKV_LEAVE_LEFT && !dkv_broadcast_is_idle(node->broadcast);
    return needs_links ? DKV_LEAVE_ANNOUNCES : phase;
}

void dkv_node_status_get(const dkv_node *node, dkv_node_status *out) {
    dkv_replica_counts counts = node->replica->counts;
    *out = (dkv_node_status){
        .self = node->trust.self,
        .in_sync = dkv_trust_in_sync(&node->trust) && !node->trust.n_unconsulted,
        .clock_off = dkv_peers_clock_off(node->peers),
        .requests = counts.requests - dkv_settings_is_reading(node->replica),
        .waits = counts.waits,
        .waited_keys = counts.waited_keys,
        .subscriptions = counts.subscriptions,
        .gets = counts.gets,
        .puts = counts.puts,
        .deletes = counts.deletes,
        .failed = counts.failed,
        .listed_pages = counts.listed_pages,
        .misses_alone = counts.misses_alone,
        .leases_revoked = counts.revoked,
        .transactions = counts.transactions,
        .conflicts = counts.conflicts,
        .aborted_attempts = counts.aborted_attempts,
        .resolved_attempts = counts.resolved_attempts,
        .lock_waits = counts.lock_waits,
        .heavy = counts.heavy,
        .held = counts.held,
        .cache_waiters = counts.cache_waiters,
        .heavy_begun = counts.heavy_begun,
        .heavy_bytes = node->pool->used_bytes,
        .traced = counts.traced,
        .repeated = counts.repeated,
        .shares = node->placement->shares.n,
        .shares_in_sync = node->trust.n_in_sync,
        .scrub_ms = node->scrub_ms,
        .is_cut_off = dkv_peers_is_cut_off(node->peers),
        .is_ready = dkv_change_is_ready(node),
        .features = node->feature.kept,
        .highest_feature_level = node->feature.highest,
        .registry = node->registry.state,
        .published = dkv_broadcast_published(node->broadcast),
    };
    dkv_store_stats_get(node->store, &out->store);
    dkv_heal_status_get(node->replica->heal, &out->heal);
    out->caught_up = out->heal.has_caught_up && !out->is_cut_off;
    out->waiting_deletions = node->absences.expired + out->store.waiting_tombstones;
    dkv_horizon_status(node, out);
}

const dkv_settings_copy *dkv_node_settings(const dkv_node *node) {
    return &node->replica->settings;
}

dkv_cache_status dkv_node_cache(const dkv_node *node, uint8_t database) {
    return dkv_evict_status(node->replica, database);
}

dkv_pool *dkv_node_pool(dkv_node *node) {
    return node->pool;
}

uint32_t dkv_node_heavy_requests(const dkv_node *node) {
    return node->replica->counts.heavy;
}

uint32_t dkv_node_heavy_commits(const dkv_node *node) {
    return dkv_heavy_committing(node->replica);
}

bool dkv_node_holds(const dkv_node *node, uint64_t handle) {
    return dkv_held_has(node->replica, handle) || dkv_caches_have_waiter(node->replica, handle);
}

uint64_t dkv_node_misses_alone(const dkv_node *node) {
    return node->replica->counts.misses_alone;
}

const dkv_trust *dkv_node_trust(const dkv_node *node) {
    return &node->trust;
}

bool dkv_node_has_notifications(const dkv_node *node, int64_t notified_ns) {
    const dkv_settings_copy *copy = &node->replica->settings;
    return dkv_classes_on(copy->values.classes) || notified_ns > copy->begun_ns;
}

int dkv_node_follows(const dkv_node *node) {
    return dkv_follower_state(node->replica);
}

dkv_reach dkv_node_reach(const dkv_node *node, uint16_t peer) {
    return dkv_peers_reach(node->peers, peer);
}

bool dkv_node_peer_lags(const dkv_node *node, int64_t now_ns, uint16_t peer) {
    return dkv_peers_lags(node->peers, &(dkv_moment){.now_ns = now_ns}, peer);
}

dkv_presence dkv_node_presence(const dkv_node *node, int64_t now_ns, uint16_t peer) {
    const dkv_moment at = {.now_ns = now_ns};
    if (dkv_peers_reach(node->peers, peer) == DKV_REACH_DOWN ||
        node->placement->map->members[peer].leaves || dkv_peers_is_away(node->peers, &at, peer) ||
        dkv_broadcast_has_warned(node->broadcast, peer))
        return DKV_PRESENCE_GONE;
    return dkv_peers_is_heard(node->peers, &at, peer) ? DKV_PRESENCE_THERE : DKV_PRESENCE_UNSURE;
}

dkv_peer_activity dkv_node_peer_activity(const dkv_node *node, uint16_t peer) {
    return dkv_peers_activity(node->peers, peer);
}

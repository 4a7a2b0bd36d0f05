/* The handshake on links that this node opens, and the contents of HELLO and HELLO_REPLY. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"
#include "member/internal.h"
#include "ring/teams.h"

#define OTHER_MAPS_MAX 16u /* replies with another map on one link; then the maps do not fit */

dkv_hello dkv_peers_hello_to(const dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    const dkv_trust *trust = peers->options.trust;
    const dkv_cluster_map *map = peers->options.map;
    bool is_durable = trust->own_loss <= peers->durable_changes;
    return (dkv_hello){
        .cluster = dkv_slice_of(map->cluster),
        .cluster_id = map->cluster_id,
        .node_id = dkv_slice_of(dkv_peers_name(peers, peers->options.self)),
        .epoch = map->epoch,
        .map_digest = peers->map_digest,
        .replication = map->replication,
        .n_members = map->n_members,
        .store_id = trust->store_id,
        .remembers = trust->remembered[index],
        .position = peers->options.position(peers->options.user),
        .remembered_position = trust->positions[index],
        .lost_ms = trust->lost_ms[index],
        .lost_acked_ms = is_durable ? trust->lost_ms[peers->options.self] : 0,
        .horizons = trust->horizons,
        .left = dkv_trust_left(trust),
        .in_sync = dkv_trust_in_sync(trust),
        .time = dkv_peers_tell_time(peers, at),
        .features = peers->options.features(peers->options.user),
        .leaving = peers->leaving,
        .write_err = peers->options.write_err(peers->options.user),
        .first_use = peers->options.first_use(peers->options.user),
    };
}

void dkv_peers_send_hello(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    dkv_message hello = {.kind = DKV_MSG_HELLO, .hello = dkv_peers_hello_to(peers, at, index)};
    at->effects->send(at->effects->user, peers->all[index].link, &hello);
}

bool dkv_peers_is_of_other_cluster(const dkv_peers *peers, const dkv_hello *hello) {
    const dkv_cluster_map *map = peers->options.map;
    return !dkv_slice_eq(hello->cluster, dkv_slice_of(map->cluster)) ||
           hello->cluster_id != map->cluster_id;
}

/* A new cluster can have teams before it has their level. */
static unsigned needed_level(const dkv_peers *peers) {
    unsigned level = peers->options.features(peers->options.user).level;
    bool is_early = !dkv_has(level, DKV_FEATURE_TEAMS) && dkv_map_has_teams(peers->options.map);
    return is_early ? DKV_FEATURE_TEAMS : level;
}

/* Whether the sender's build does not support the feature level of this node. The level of a node
 * with the earlier map does not count (node/features.c, rule 5). */
static bool is_too_old(const dkv_peers *peers, const dkv_hello *hello) {
    return hello->epoch <= peers->options.map->epoch && !DKV_PLANTED(MEET_ANY_BUILD) &&
           hello->features.highest < needed_level(peers);
}

/* The same the other way round. */
static bool is_too_new(const dkv_peers *peers, const dkv_hello *hello) {
    return hello->epoch >= peers->options.map->epoch &&
           hello->features.level > peers->options.features(peers->options.user).highest;
}

static bool has_other_level(const dkv_peers *peers, const dkv_hello *hello) {
    return is_too_old(peers, hello) || is_too_new(peers, hello);
}

bool dkv_peers_has_other_epoch(const dkv_peers *peers, const dkv_hello *hello) {
    return !dkv_peers_is_of_other_cluster(peers, hello) && !has_other_level(peers, hello) &&
           hello->epoch != peers->options.map->epoch;
}

void dkv_peers_send_map(const dkv_peers *peers, const dkv_moment *at, dkv_link link) {
    dkv_message message = {.kind = DKV_MSG_MAP,
                           .map = peers->options.encoded_map(peers->options.user)};
    at->effects->send(at->effects->user, link, &message);
}

int dkv_peers_check_hello(const dkv_peers *peers, const dkv_hello *hello, int *index) {
    const dkv_cluster_map *map = peers->options.map;
    char id[DKV_NAME_MAX + 1];
    *index = -1;
    if (hello->node_id.len > DKV_NAME_MAX) return DKV_ERR_PROTOCOL;
    memcpy(id, hello->node_id.data, hello->node_id.len);
    id[hello->node_id.len] = 0;
    *index = dkv_cluster_map_find(map, id);
    if (*index < 0 || *index == peers->options.self || hello->store_id == 0) {
        return DKV_ERR_PRECONDITION;
    }
    if (DKV_PLANTED(MEET_ANY_CLUSTER)) return DKV_OK;
    if (dkv_peers_is_of_other_cluster(peers, hello)) return DKV_ERR_PRECONDITION;
    if (has_other_level(peers, hello)) return DKV_ERR_PRECONDITION;
    if (hello->epoch != map->epoch || hello->map_digest != peers->map_digest) {
        return DKV_ERR_EPOCH;
    }
    return DKV_OK;
}

void dkv_peers_peer_remembers(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                              uint64_t store_id) {
    bool was_new = dkv_trust_is_new(peers->options.trust);
    dkv_trust_peer_remembers(peers->options.trust, index, store_id);
    dkv_peers_wake_at(peers, at, at->now_ns);
    if (!was_new || !dkv_trust_in_sync(peers->options.trust)) return;
    dkv_notice_log(at, DKV_LOG_INFO, "in_sync",
                   "all members have confirmed that this store is new: it is in sync");
}

void dkv_peers_note_run(dkv_peers *peers, const dkv_moment *at, uint16_t index, uint64_t run,
                        int64_t link_ns) {
    peer *p = &peers->all[index];
    /* A message on an older link may be a late one, from a process that has ended. */
    if (run == p->latest_run || link_ns <= p->latest_run_ns) return;
    p->latest_run = run;
    p->latest_run_ns = at->now_ns;
}

void dkv_peers_handle_hello(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                            const dkv_hello *hello, bool has_heard) {
    uint64_t remembered = peers->options.trust->remembered[index];
    bool was_lost = peers->options.trust->lost_ms[index] != 0;
    peers->options.check_position(peers->options.user, at, index, hello);
    peers->options.features_heard(peers->options.user, at, index, hello->features);
    dkv_peers_note_leaving(peers, at, index, hello->position.run, hello->leaving);
    /* A former store that is back takes itself for in sync until it hears of the later one. */
    dkv_hello known = *hello;
    known.in_sync &= !remembered || remembered == hello->store_id || has_heard;
    dkv_trust_handle_hello(peers->options.trust, index, &known);
    if (remembered && remembered != hello->store_id && !hello->in_sync) {
        dkv_peers_log(
            peers, at, DKV_LOG_WARN, "peer_store_replaced", index,
            "has a different store than before (was its data directory replaced?): it cannot "
            "confirm that a key does not exist until it has been compared with all other replicas");
    } else if (was_lost && remembered == hello->store_id) {
        dkv_peers_log(
            peers, at, DKV_LOG_WARN, "peer_not_lost", index,
            "is back with the store that was declared lost: its data is merged, and it cannot "
            "confirm that a key does not exist until it has been compared with all other replicas");
    }
}

/* Describes how the sender's map differs from ours, as far as its HELLO shows. */
static void compare_maps(const dkv_cluster_map *map, const dkv_hello *hello, char *to,
                         size_t size) {
    if (hello->epoch != map->epoch) {
        snprintf(to, size, "epoch %" PRIu64 ", not %" PRIu64, hello->epoch, map->epoch);
    } else if (hello->replication != map->replication) {
        snprintf(to, size, "replication %u, not %u", hello->replication, map->replication);
    } else if (hello->n_members != map->n_members) {
        snprintf(to, size, "%u nodes, not %u", hello->n_members, map->n_members);
    } else {
        snprintf(to, size, "the same number of nodes, but different ids, hosts, zones or weights");
    }
}

/* Writes the reason as the end of the sentence "node n2 ...". */
static void explain_mismatch(const dkv_peers *peers, uint16_t index, const dkv_hello *hello,
                             int err, char why[DKV_PEERS_WHY_MAX]) {
    const dkv_cluster_map *map = peers->options.map;
    char maps[160];
    if (!dkv_slice_eq(hello->cluster, dkv_slice_of(map->cluster))) {
        snprintf(
            why, DKV_PEERS_WHY_MAX,
            "cannot be used: it belongs to cluster %.*s, this node to %s; check `cluster` and the "
            "addresses in both configuration files",
            (int)hello->cluster.len, (const char *)hello->cluster.data, map->cluster);
    } else if (hello->cluster_id != map->cluster_id) {
        snprintf(why, DKV_PEERS_WHY_MAX,
                 "cannot be used: it belongs to another cluster that is also named %s (its "
                 "cluster_id is %016" PRIx64 ", this node's is %016" PRIx64
                 "); check `cluster_id` "
                 "and the addresses in both configuration files",
                 map->cluster, hello->cluster_id, map->cluster_id);
    } else if (!dkv_slice_eq(hello->node_id, dkv_slice_of(dkv_peers_name(peers, index)))) {
        snprintf(why, DKV_PEERS_WHY_MAX,
                 "cannot be used: node %.*s answers at its address, %s; check the addresses and "
                 "`node` in both configuration files",
                 (int)hello->node_id.len, (const char *)hello->node_id.data,
                 map->members[index].address);
    } else if (is_too_old(peers, hello)) {
        snprintf(why, DKV_PEERS_WHY_MAX,
                 "cannot be used: its version of dkv does not support feature level %u, which the "
                 "cluster has; upgrade it",
                 needed_level(peers));
    } else if (is_too_new(peers, hello)) {
        snprintf(why, DKV_PEERS_WHY_MAX,
                 "cannot be used: it has feature level %u, which this version of dkv does not "
                 "support; upgrade this node",
                 (unsigned)hello->features.level);
    } else if (err == DKV_ERR_EPOCH) {
        compare_maps(map, hello, maps, sizeof maps);
        snprintf(why, DKV_PEERS_WHY_MAX,
                 "cannot be used: its cluster map differs from this node's (it has %s); both "
                 "configuration files need the `replication` and `nodes` with which the cluster "
                 "began: correct the one that differs, and start its node with an empty data "
                 "directory; new nodes need --join and `dkv plan add` instead",
                 maps);
    } else {
        snprintf(why, DKV_PEERS_WHY_MAX, "cannot be used: %s", dkv_err_sentence(err));
    }
}

void dkv_peers_log_mismatch(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                            const dkv_hello *hello, int err) {
    peer *p = &peers->all[index];
    if (p->mismatch_logged) return;
    p->mismatch_logged = true;
    char why[DKV_PEERS_WHY_MAX];
    explain_mismatch(peers, index, hello, err, why);
    dkv_peers_log(peers, at, DKV_LOG_WARN, "peer_mismatch", index, why);
}

/* The peer remembers a different store of this node, and this one is in sync although it has heard
 * that now. Says HELLO again, so that the peer remembers this one. Returns false if that was done
 * already. */
static bool confirm_store(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                          const dkv_hello *hello) {
    const dkv_trust *trust = peers->options.trust;
    peer *p = &peers->all[index];
    if (p->confirmed || hello->remembers == trust->store_id || !dkv_trust_in_sync(trust)) {
        return false;
    }
    p->confirmed = true;
    dkv_peers_send_hello(peers, at, index);
    return true;
}

void dkv_peers_handle_hello_reply(dkv_peers *peers, const dkv_moment *at, uint16_t index,
                                  const dkv_hello *hello) {
    int sender;
    peer *p = &peers->all[index];
    if (dkv_peers_has_other_epoch(peers, hello) && p->other_maps < OTHER_MAPS_MAX) {
        p->other_maps++;
        bool is_earlier = hello->epoch < peers->options.map->epoch;
        if (is_earlier) dkv_peers_send_map(peers, at, p->link);
        dkv_peers_send_hello(peers, at, index); /* a peer with a later map answers by sending it */
        return;
    }
    int err = dkv_peers_check_hello(peers, hello, &sender);
    if (!err) err = hello->err;
    if (!err && sender != index) err = DKV_ERR_PRECONDITION;
    if (err) {
        dkv_peers_log_mismatch(peers, at, index, hello, err);
        dkv_peers_go_down(peers, at, index, NULL);
        return;
    }
    dkv_peers_note_run(peers, at, index, hello->position.run, p->opened_ns);
    dkv_peers_handle_hello(peers, at, index, hello, true);
    dkv_peers_peer_remembers(peers, at, index, hello->remembers);
    if (confirm_store(peers, at, index, hello)) return;
    dkv_peers_sample_clock(peers, at, index, hello->time, p->opened_ns);
    p->write_err = hello->write_err;
    p->first_use = hello->first_use;
    p->pressure = 0;
    p->highest_level = hello->features.highest;
    p->lacks_records = !hello->in_sync;
    p->run = hello->position.run;
    dkv_trust_note_position(peers->options.trust, index, hello->position);
    p->tell_remembered = !hello->in_sync;
    p->handshake_done = true;
    p->await_changes = peers->options.trust->changes;
    if (p->await_changes <= peers->durable_changes) dkv_peers_come_up(peers, at, index);
}

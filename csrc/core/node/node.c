#include "node/node.h"
#include "node/absence.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"
#include "coordinator/outcome/caches.h"
#include "member/twins.h"
#include "node/barrier.h"
#include "node/departure.h"
#include "node/erasure.h"
#include "node/internal.h"
#include "node/read_times.h"
#include "node/readiness.h"
#include "node/settings.h"
#include "ring/map_change.h"
#include "snapshot/snapshot.h"
#include "store/tidy.h"
#include "watch/follower.h"
#include "wire/wire.h"

#define FACTS_RETRY_MS 250u
#define POSITIONS_MS 1000u /* from writing the positions of peers' logs to writing them again */
#define FULL_RETRY_MS 1000u

/* The store cookie of facts that contain these changes of the trust. */
static uint64_t facts_cookie(uint64_t changes) {
    return DKV_REPLICA_COOKIE_END | changes;
}

static void check_ready(dkv_node *node, const dkv_moment *at) {
    if (node->ready || !dkv_trust_is_known(&node->trust)) return;
    node->ready = true;
    dkv_replica_ready(node->replica, at);
}

static void peer_avoided(void *user, const dkv_moment *at, uint16_t peer) {
    dkv_replica_peer_avoided(((dkv_node *)user)->replica, at, peer);
}

static void peer_changed(void *user, const dkv_moment *at, uint16_t peer) {
    dkv_node *node = user;
    dkv_moment now = dkv_peers_correct(node->peers, at); /* the peer may have told the time */
    dkv_replica_peer_changed(node->replica, &now, peer);
    dkv_change_peer_changed(node, &now, peer);
    dkv_broadcast_peer_changed(node->broadcast, &now, peer);
    dkv_readiness_peer_changed(node, &now, peer);
    check_ready(node, &now);
}

static int own_write_err(void *user) {
    const dkv_node *node = user;
    return dkv_replica_write_err(node->replica);
}

static uint32_t own_pressure(void *user) {
    const dkv_node *node = user;
    return dkv_caches_pressure(node->replica);
}

static uint8_t own_first_use(void *user) {
    const dkv_node *node = user;
    return dkv_replica_stated_use(node->replica);
}

static dkv_position own_position(void *user) {
    const dkv_node *node = user;
    return dkv_store_position(node->store);
}

static void check_position(void *user, const dkv_moment *at, uint16_t peer, const dkv_hello *hello);

static dkv_slice encoded_map(void *user) {
    return dkv_change_encoded_map(user);
}

static dkv_told_features own_features(void *user) {
    return dkv_features_told(user);
}

static void features_heard(void *user, const dkv_moment *at, uint16_t peer,
                           dkv_told_features told) {
    dkv_features_met(user, at, peer, told);
}

static int make_peers(dkv_node *node, const dkv_node_options *options, dkv_timing timing) {
    return dkv_peers_new(
        &(dkv_peers_options){
            .map = node->placement->map,
            .self = node->placement->self,
            .timing = timing,
            .seed = options->seed,
            .trust = &node->trust,
            .newest = dkv_store_newest(node->store),
            .changed = peer_changed,
            .avoided = peer_avoided,
            .write_err = own_write_err,
            .first_use = own_first_use,
            .pressure = own_pressure,
            .position = own_position,
            .check_position = check_position,
            .features = own_features,
            .features_heard = features_heard,
            .encoded_map = encoded_map,
            .user = node,
        },
        &node->peers);
}

static bool is_wanted(void *user, uint64_t cookie) {
    const dkv_node *node = user;
    return dkv_replica_wants(node->replica, node->at, cookie);
}

static int make_replica(dkv_node *node, const dkv_node_options *options, dkv_timing timing) {
    return dkv_replica_new(
        &(dkv_replica_options){
            .placement = node->placement,
            .store = node->store,
            .peers = node->peers,
            .trust = &node->trust,
            .features = &node->feature.kept,
            .broadcast = node->broadcast,
            .timing = timing,
            .seed = options->seed,
            .run_script = options->run_script,
            .hints_max = options->hints_max,
            .repair_bytes_per_s = options->repair_bytes_per_s,
            .pool = node->pool,
            .scatters_updates = options->scatters_updates,
            .is_crowded = options->is_crowded,
            .is_cramped = options->is_cramped,
            .leaf_bytes = options->leaf_bytes,
            .sweep_ms = options->sweep_ms,
        },
        &node->replica);
}

static int make_broadcast(dkv_node *node, const dkv_node_options *options) {
    return dkv_broadcast_new(
        &(dkv_broadcast_options){
            .map = node->placement->map,
            .self = node->placement->self,
            .peers = node->peers,
            .store = node->store,
            .trust = &node->trust,
            .late_ms = options->late_ms,
            .pool = node->pool,
        },
        &node->broadcast);
}

/* Uses the map in the store, to which its facts belong. A store that has none uses the given map.
 */
static int place(dkv_node *node, const dkv_node_options *options, const dkv_facts *facts) {
    const dkv_cluster_map *map = options->ring ? dkv_ring_map(options->ring) : options->map;
    dkv_cluster_map *stored = NULL;
    node->rings = options->rings ? options->rings : &node->own_rings;
    int err = facts->map.len ? dkv_wire_get_whole_map(facts->map, &stored, NULL) : DKV_OK;
    if (err) return err;
    int self = dkv_cluster_map_find(stored ? stored : map, options->id);
    if (self < 0) {
        err = DKV_ERR_INVALID;
    } else if (stored) {
        if (options->takes_addresses) err = dkv_map_take_addresses(stored, map);
        if (!err) err = dkv_placement_new(node->rings, stored, (uint16_t)self, &node->placement);
    } else if (options->ring) {
        err = dkv_placement_of_ring(options->ring, (uint16_t)self, &node->placement);
    } else {
        err = dkv_placement_new(node->rings, map, (uint16_t)self, &node->placement);
    }
    bool is_later = !err && node->placement->map->epoch > 1;
    if (is_later) err = dkv_wire_put_map(&node->map, node->placement->map); /* for the facts */
    dkv_cluster_map_del(stored);
    return err;
}

int dkv_node_check_facts(const dkv_cluster_map *map, const char *id, uint64_t store_id,
                         dkv_slice bytes) {
    dkv_node node = {0};
    dkv_facts facts;
    int err = dkv_facts_get(bytes, &facts);
    if (!err) err = place(&node, &(dkv_node_options){.map = map, .id = id}, &facts);
    if (!err) err = dkv_trust_init(&node.trust, node.placement, store_id, facts.trust);
    if (!err) err = dkv_facts_restore_times(&facts, &node.trust);
    dkv_trust_free(&node.trust);
    dkv_placement_release(node.placement);
    dkv_buf_free(&node.map);
    return err;
}

static int restore_votes(dkv_change *change, const dkv_facts *facts) {
    change->voter.promised = facts->promised;
    change->voter.accepted = facts->accepted;
    change->memory = facts->memory;
    return dkv_buf_append(&change->voter.value, facts->value);
}

/* The map that this node has voted for may still be decided, and must not undo the new addresses.
 */
static int readdress_vote(dkv_voter *voter, const dkv_cluster_map *from) {
    dkv_cluster_map *map;
    int err = dkv_wire_get_whole_map(dkv_buf_slice(&voter->value), &map, NULL);
    if (err) return err;
    err = dkv_map_take_addresses(map, from);
    voter->value.len = 0;
    if (!err) err = dkv_wire_put_map(&voter->value, map);
    dkv_cluster_map_del(map);
    return err;
}

int dkv_node_new(const dkv_node_options *options, dkv_node **out) {
    dkv_timing timing = dkv_timing_or_default(options->timing);
    dkv_facts facts;
    int err = dkv_facts_get(dkv_store_facts(options->store), &facts);
    if (err) return err;
    dkv_node *node = calloc(1, sizeof *node);
    if (!node) return DKV_ERR_NO_MEMORY;
    err = place(node, options, &facts);
    if (!err) err = restore_votes(&node->change, &facts);
    if (!err && options->takes_addresses && facts.value.len) {
        err = readdress_vote(&node->change.voter, dkv_map_of(node));
    }
    if (err) goto fail;
    if (DKV_PLANTED(FORGET_VOTES) && dkv_map_of(node)->move) node->change.memory = DKV_MEMORY_LOST;
    node->change.rand.state = options->seed + 1;
    node->horizon = (dkv_horizon){.forget_ms = timing.forget_ms, .awaited = -1};
    dkv_surplus_restart(&node->surplus, false);
    node->store = options->store;
    err = dkv_trust_init(&node->trust, node->placement, dkv_store_id(node->store), facts.trust);
    if (!err) err = dkv_facts_restore_times(&facts, &node->trust);
    if (!err) err = dkv_features_init(node, options->feature_level);
    if (err) goto fail;
    dkv_absence_init(node, timing.absence_ms);
    dkv_store_stats stats;
    dkv_store_stats_get(node->store, &stats);
    if (stats.damaged_records) dkv_trust_mark_all_lost(&node->trust);
    if (stats.damaged_records && facts.trust.len == 0) dkv_trust_facts_lost(&node->trust);
    err = make_peers(node, options, timing);
    if (err) goto fail;
    node->pool = dkv_pool_new(options->heavy_bytes ? options->heavy_bytes : DKV_POOL_BYTES_DEFAULT);
    err = node->pool ? make_broadcast(node, options) : DKV_ERR_NO_MEMORY;
    if (!err) err = make_replica(node, options, timing);
    if (err) goto fail;
    dkv_store_set_is_wanted(node->store, is_wanted, node);
    dkv_store_keep_tidy(node->store, timing.forget_ms);
    *out = node;
    return DKV_OK;

fail:
    node->store = NULL; /* the caller keeps it */
    dkv_node_del(node);
    return err;
}

int dkv_node_close(dkv_node *node, dkv_disk_run run, void *disk) {
    node->failed = true;
    dkv_replica_end(node->replica);
    int err = dkv_store_close_clean(node->store, run, disk);
    if (!err) dkv_read_times_save(node, run, disk);
    return err;
}

void dkv_node_del(dkv_node *node) {
    if (!node) return;
    dkv_broadcast_del(node->broadcast);
    dkv_replica_del(node->replica);
    dkv_pool_release(node->pool);
    dkv_peers_del(node->peers);
    dkv_trust_free(&node->trust);
    dkv_store_del(node->store);
    dkv_placement_release(node->placement);
    dkv_change_free(&node->change);
    dkv_features_free(&node->feature);
    dkv_upgrade_free(&node->upgrade);
    dkv_horizon_free(&node->horizon);
    dkv_cluster_map_del(node->origin.real);
    dkv_buf_free(&node->registry.proposed);
    dkv_buf_free(&node->map);
    free(node);
}

/* ---- facts ---- */

static bool has_new_facts(const dkv_node *node) {
    return node->facts_submitted != node->trust.changes;
}

/* The positions of peers' logs change all the time, and may become durable later than other facts.
 */
static bool has_new_positions(const dkv_node *node) {
    return node->moves_submitted != node->trust.moves;
}

static int put_facts(const dkv_node *node, dkv_buf *out) {
    const dkv_voter *voter = &node->change.voter;
    bool is_first = node->placement->map->epoch == 1;
    const dkv_facts facts = {
        .map = is_first ? (dkv_slice){0} : dkv_buf_slice(&node->map),
        .promised = voter->promised,
        .accepted = voter->accepted,
        .value = dkv_buf_slice(&voter->value),
        .memory = node->change.memory,
        .has_absences = dkv_has(dkv_node_feature_level(node), DKV_FEATURE_ABSENCES),
    };
    return dkv_facts_put(&facts, &node->trust, out);
}

static void submit_facts(dkv_node *node, const dkv_moment *at) {
    bool positions_due = has_new_positions(node) && at->now_ns >= node->moves_due_ns;
    if (!has_new_facts(node) && !positions_due) return;
    if (at->now_ns < node->facts_due_ns) return;
    dkv_buf facts = {0};
    uint64_t changes = node->trust.changes;
    int err = put_facts(node, &facts);
    if (!err) err = dkv_store_set_facts(node->store, dkv_buf_slice(&facts), facts_cookie(changes));
    dkv_buf_free(&facts);
    if (err) {
        node->facts_due_ns = at->now_ns + dkv_ns_of_ms(FACTS_RETRY_MS);
    } else {
        dkv_store_set_features(node->store, node->feature.kept);
        node->facts_submitted = changes;
        node->moves_submitted = node->trust.moves;
        node->moves_due_ns = at->now_ns + dkv_ns_of_ms(POSITIONS_MS);
    }
}

static void log_went_back(const dkv_node *node, const dkv_moment *at, uint16_t peer) {
    char text[DKV_DETAIL_MAX + DKV_NAME_MAX];
    const char *id = node->trust.map->members[peer].id;
    snprintf(
        text, sizeof text,
        "node %s remembers later writes of this node: the data directory is a former one, was "
        "restored from an old copy or has lost its end, or another process runs as this node; this "
        "node cannot confirm that a key does not exist until it has been compared with all other "
        "replicas",
        id);
    dkv_notice_field field = {.key = "peer", .text = id};
    at->effects->log(at->effects->user, &(dkv_notice){DKV_LOG_ERROR, "store_went_back", text,
                                                      .fields = &field, .n_fields = 1});
}

/* This store lacks writes up to `position`. */
static void go_back(dkv_node *node, const dkv_moment *at, dkv_position position) {
    dkv_trust_mark_all_lost(&node->trust);
    node->change.memory = DKV_MEMORY_LOST;
    /* This node has no vote until it has asked the others. */
    dkv_proposal_end(&node->change.proposal);
    dkv_change_refused(node, at, DKV_ERR_UNAVAILABLE,
                       "this node's store went back: ask another one");
    node->trust.changes++; /* so that no peer is answered before this is durable */
    node->facts_due_ns = 0;
    submit_facts(node, at);
    if (node->facts_submitted == node->trust.changes) dkv_store_accept_loss(node->store, position);
    dkv_heal_all_lost(node->replica->heal);
}

/* The peer remembers how far the log of this node had come, also if that was another store. If this
 * one has not reached that position, it lacks something (trust.h, rule 9). */
static void check_position(void *user, const dkv_moment *at, uint16_t peer,
                           const dkv_hello *hello) {
    dkv_node *node = user;
    dkv_position position = hello->remembered_position;
    if (DKV_PLANTED(TRUST_OLD_COPY) || dkv_store_has_reached(node->store, position)) return;
    if (position.run == dkv_store_position(node->store).run) {
        /* The next start is another run, and marks what is missing. */
        at->effects->fatal(at->effects->user, DKV_ERR_INTERNAL,
                           "another node remembers later writes of this process: the machine was "
                           "set back to an earlier state while the process ran, as by a snapshot "
                           "of a virtual machine; start the node again");
        node->failed = true;
        return;
    }
    bool is_other = hello->remembers != node->trust.store_id;
    if (is_other && !node->trust.needed[peer]) return;
    bool is_first_run = !node->trust.restarted;
    if (is_other && (is_first_run || dkv_trust_is_new(&node->trust))) { /* it fetches everything */
        dkv_store_accept_loss(node->store, position);
        return;
    }
    log_went_back(node, at, peer);
    go_back(node, at, position);
}

/* ---- declaring members lost ---- */

static void answer_declaration(const dkv_moment *at, uint64_t handle, int err, const char *why) {
    dkv_reply reply = {.err = err, .detail = dkv_slice_of(why)};
    at->effects->reply(at->effects->user, handle, &reply);
}

static void answer_durable(dkv_node *node, const dkv_moment *at, uint64_t changes) {
    unsigned kept = 0;
    for (unsigned i = 0; i < node->n_declarations; i++) {
        declaration one = node->declarations[i];
        if (one.changes <= changes) {
            answer_declaration(at, one.handle, DKV_OK, "");
        } else {
            node->declarations[kept++] = one;
        }
    }
    node->n_declarations = kept;
}

/* Returns 0 if member `index` may be declared lost. Otherwise *why completes the sentence "node n3
 * ...". */
static int check_declaration(dkv_node *node, const dkv_moment *at, uint16_t index,
                             const char **why) {
    if (index == node->trust.self) {
        *why = "is this node itself, so it is not lost";
        return DKV_ERR_PRECONDITION;
    }
    switch (dkv_peers_observe(node->peers, at, index)) {
    case DKV_REACH_UP:
        *why =
            "can be reached, or could be a moment ago: declare a node lost only if it is stopped "
            "for good; if it is, try again in a few seconds";
        return DKV_ERR_PRECONDITION;
    case DKV_REACH_UNKNOWN:
    case DKV_REACH_CONNECTING:
        *why = "may be reachable, which is being checked: try again in a second";
        return DKV_ERR_BUSY;
    case DKV_REACH_DOWN: break;
    }
    if (node->n_declarations < DECLARATIONS_MAX) return DKV_OK;
    *why = "was not declared lost: earlier declarations are not on disk yet; try again in a second";
    return DKV_ERR_BUSY;
}

static void apply_declaration(dkv_node *node, const dkv_moment *at, uint16_t index) {
    const char *id = node->trust.map->members[index].id;
    uint32_t waived = dkv_trust_declare_lost(&node->trust, index, at->wall_ms);
    char text[DKV_DETAIL_MAX];
    snprintf(text, sizeof text,
             "node %s was declared lost: %u token ranges of this store no longer need a comparison "
             "with it; records that only it had are lost",
             id, waived);
    dkv_notice_field field = {.key = "peer", .text = id};
    at->effects->log(at->effects->user, &(dkv_notice){DKV_LOG_WARN, "peer_declared_lost", text,
                                                      .fields = &field, .n_fields = 1});
    dkv_heal_declared_lost(node->replica->heal, at, index);
    check_ready(node, at);
}

static void declare_lost(dkv_node *node, const dkv_moment *at, uint64_t handle, dkv_slice member,
                         bool in_map) {
    char id[DKV_NAME_MAX + 1], text[DKV_DETAIL_MAX];
    const char *why = "is not in the cluster map: `dkv ring` lists the members";
    snprintf(id, sizeof id, "%.*s", (int)member.len, (const char *)member.data);
    int index = member.len <= DKV_NAME_MAX ? dkv_cluster_map_find(node->trust.map, id) : -1;
    if (index >= 0 && in_map) {
        dkv_change_lose(node, at, handle, (uint16_t)index);
        return;
    }
    int err = index < 0 ? DKV_ERR_INVALID : check_declaration(node, at, (uint16_t)index, &why);
    if (err) {
        snprintf(text, sizeof text, "node %s %s", id, why);
        answer_declaration(at, handle, err, text);
        return;
    }
    apply_declaration(node, at, (uint16_t)index);
    node->declarations[node->n_declarations++] = (declaration){handle, node->trust.changes};
}

/* ---- store ---- */

static void facts_stored(dkv_node *node, const dkv_moment *at, const dkv_store_event *event) {
    if (event->err) { /* for example because the disk is full: try again */
        node->facts_submitted = 0;
        node->facts_due_ns = at->now_ns + dkv_ns_of_ms(FACTS_RETRY_MS);
        return;
    }
    check_ready(node, at);
    uint64_t changes = event->cookie & ~DKV_REPLICA_COOKIE_END;
    node->durable_changes = changes;
    dkv_peers_durable(node->peers, at, changes);
    dkv_change_durable(node, at);
    answer_durable(node, at, changes);
}

static void record_damaged(dkv_node *node, const dkv_moment *at, uint64_t token) {
    dkv_notice_log(at, DKV_LOG_ERROR, "record_damaged",
                   "a stored record is damaged or cannot be read: the other replicas serve its "
                   "key, and this node fetches the record from one of them");
    if (token) {
        dkv_replica_record_lost(node->replica, token);
        return;
    }
    dkv_trust_mark_all_lost(&node->trust); /* memory was short, so the key is not known */
    dkv_heal_all_lost(node->replica->heal);
}

static void store_failed(dkv_node *node, const dkv_moment *at, int err) {
    char text[DKV_DETAIL_MAX] =
        "syncing the data directory failed: writes since the last "
        "successful sync are not confirmed; the node stops";
    if (err == DKV_ERR_PROTOCOL) {
        size_t len = (size_t)snprintf(text, sizeof text, "the node stops, because of its file ");
        dkv_unknown_describe(dkv_store_unknown(node->store), text + len, sizeof text - len);
    }
    node->failed = true;
    at->effects->fatal(at->effects->user, err, text);
}

static void take_store_events(dkv_node *node, const dkv_moment *at) {
    dkv_store_event event;
    while (!node->failed && dkv_store_next_event(node->store, &event)) {
        if (event.kind == DKV_STORE_FAILED) {
            store_failed(node, at, event.err);
        } else if (event.kind == DKV_STORE_DAMAGED) {
            record_damaged(node, at, event.cookie);
        } else if (event.kind == DKV_STORE_SCRUBBED) {
            node->scrub_ms = at->wall_ms;
        } else if (event.kind == DKV_STORE_UNREADABLE) {
            dkv_notice_log(at, DKV_LOG_ERROR, "disk_unreadable",
                           "too much of the data directory cannot be read, so this node no longer "
                           "fetches the missing records from other replicas: if the disk is "
                           "failing, replace it and start this node with an empty data directory");
        } else if (event.cookie >= DKV_REPLICA_COOKIE_END) {
            facts_stored(node, at, &event);
        } else {
            dkv_replica_stored(node->replica, at, &event);
        }
    }
}

static void submit_jobs(dkv_node *node, const dkv_moment *at) {
    dkv_disk_job *job;
    while (!node->failed && (job = dkv_store_next_job(node->store))) {
        node->jobs_in_flight++;
        dkv_replica_note_job(node->replica, at, job, true);
        at->effects->disk(at->effects->user, job);
    }
}

static void retry_when_full(dkv_node *node, const dkv_moment *at) {
    if (!dkv_store_is_almost_full(node->store) || at->now_ns < node->full_retry_ns) return;
    node->full_retry_ns = at->now_ns + dkv_ns_of_ms(FULL_RETRY_MS);
    dkv_store_retry(node->store);
}

/* ---- events ---- */

static bool has_batch(const dkv_node *node) {
    return dkv_notifier_is_ready(&node->replica->notifier) &&
           dkv_broadcast_takes_batch(node->broadcast);
}

/* Passes keyspace notifications on, see replica/notifier.h. */
static void notify(dkv_node *node, const dkv_moment *at) {
    dkv_replica *replica = node->replica;
    dkv_notifier_release(replica, at);
    if (has_batch(node)) {
        bool has_gap;
        dkv_slice batch = dkv_notifier_next_batch(&replica->notifier, &has_gap);
        dkv_broadcast_batch(node->broadcast, at, batch, has_gap);
        dkv_notifier_drop_batch(&replica->notifier, batch);
    }
    if (replica->is_stopping)
        dkv_broadcast_expect_batches(node->broadcast, at, dkv_notifier_is_busy(replica));
}

static void tick(dkv_node *node, const dkv_moment *at, bool is_behind) {
    dkv_peers_tick(node->peers, at, is_behind);
    dkv_broadcast_tick(node->broadcast, at);
    dkv_replica_tick(node->replica, at);
    dkv_read_times_tick(node, at);
    dkv_features_tick(node, at);
    dkv_upgrade_tick(node, at);
    dkv_change_tick(node, at);
    dkv_registry_tick(node, at);
    dkv_surplus_tick(node, at);
    dkv_horizon_tick(node, at);
    submit_facts(node, at);
    retry_when_full(node, at);
    take_store_events(node, at); /* a timer may have begun a round whose read has ended at once */
    notify(node, at);
    dkv_departure_tick(node, at);
    dkv_store_tick(node->store, at->now_ns);
    submit_jobs(node, at);
}

static void pass_to_owner(dkv_node *node, const dkv_moment *at, dkv_link link, uint16_t peer,
                          const dkv_message *message) {
    dkv_message_owner owner = dkv_messages[message->kind].owner;
    if (owner != DKV_TO_PUBSUB)
        dkv_trust_learn_horizon(&node->trust, 0, UINT64_MAX, message->horizon);
    switch (owner) {
    case DKV_TO_PEERS: break;
    case DKV_TO_REPLICA: dkv_replica_message(node->replica, at, link, peer, message); break;
    case DKV_TO_CHANGE: dkv_change_message(node, at, link, peer, message); break;
    case DKV_TO_HORIZON: dkv_horizon_message(node, at, link, peer, message); break;
    case DKV_TO_UPGRADE: dkv_upgrade_message(node, at, link, peer, message); break;
    case DKV_TO_READ_TIMES: dkv_read_times_message(node, at, link, peer, message); break;
    case DKV_TO_PUBSUB:
        if (message->broadcast.publication.kind == DKV_PUBLICATION_BARRIER) {
            dkv_barriers_message(node->replica, at, link, peer, message);
        } else {
            dkv_broadcast_message(node->broadcast, at, link, peer, message);
        }
        break;
    }
}

static void handle_message(dkv_node *node, const dkv_moment *at, dkv_link link,
                           const dkv_message *message) {
    if (message->kind == DKV_MSG_MAP) {
        dkv_change_map(node, at, message->map);
        return;
    }
    uint64_t lost_acked_ms = node->trust.lost_ms[node->trust.self];
    int peer = dkv_peers_message(node->peers, at, link, message);
    if (node->trust.lost_ms[node->trust.self] != lost_acked_ms) {
        dkv_notice_log(at, DKV_LOG_WARN, "declared_lost",
                       "an operator has declared this store lost: it cannot confirm that a key "
                       "does not exist until it has been compared with all other replicas");
        dkv_heal_all_lost(node->replica->heal);
    }
    if (message->kind == DKV_MSG_HELLO_REPLY) dkv_origin_check_reply(node, at, &message->hello);
    if (peer >= 0) pass_to_owner(node, at, link, (uint16_t)peer, message);
    if (node->absences.seen_changes != node->trust.changes) dkv_absence_follow(node, at);
}

/* The others have closed their links to a node that is no longer a member. */
static void stop(dkv_node *node, const dkv_moment *at, bool returns) {
    dkv_broadcast_expect_batches(node->broadcast, at, dkv_notifier_is_busy(node->replica));
    dkv_broadcast_stop(node->broadcast, at);
    if (node->has_left) {
        dkv_replica_stop(node->replica, at);
    } else {
        dkv_replica_leave(node->replica, at, returns);
    }
}

/* Rule 3 of member/twins.h. Returns true if it has refused the request. */
static bool refuse_as_twin(dkv_node *node, const dkv_moment *at, uint64_t handle, bool writes) {
    if (!dkv_peers_is_refused(node->peers)) return false;
    dkv_peers_contest_refusal(node->peers, at);
    dkv_reply reply = {.err = DKV_ERR_UNAVAILABLE,
                       .detail = dkv_slice_of("the other nodes cannot reach this node at its "
                                              "address, so they refuse it: see its log")};
    if (writes) reply.outcome = DKV_OUTCOME_NOT_APPLIED;
    at->effects->reply(at->effects->user, handle, &reply);
    return true;
}

static void begin_request(dkv_node *node, const dkv_moment *at, uint64_t handle,
                          const dkv_request *asked) {
    dkv_request bare;
    if (node->departure != DKV_DEPARTURE_SERVES && !asked->is_repeated) {
        dkv_coordinator_refuse_leaving(node->replica, at, (reply_to){.id = handle}, asked->op);
        return;
    }
    if (!asked->is_repeated && refuse_as_twin(node, at, handle, dkv_op_writes(asked->op))) return;
    if (asked->local.publications.len || asked->op == DKV_OP_TRANSACTION)
        dkv_broadcast_attach(node->broadcast, at, handle, asked);
    if (asked->local.publications.len) {
        bare = *asked;
        bare.local.publications = (dkv_slice){0};
        bare.peer.publishes = asked->op == DKV_OP_TRANSACTION &&
                              dkv_has(dkv_node_feature_level(node), DKV_FEATURE_COMMIT_ORDER);
        asked = &bare;
    }
    dkv_replica_request(node->replica, at, handle, asked);
}

void dkv_node_step(dkv_node *node, const dkv_event *event, const dkv_effects *effects) {
    dkv_moment at =
        dkv_peers_correct(node->peers, &(dkv_moment){event->now_ns, event->wall_ms, effects, 0});
    if (node->failed) return;
    node->at = &at;
    if (event->was_stopped) dkv_peers_resume(node->peers, &at);
    switch (event->kind) {
    case DKV_EVENT_TICK: tick(node, &at, event->is_behind); break;
    case DKV_EVENT_REQUEST:
        begin_request(node, &at, event->request.handle, event->request.request);
        break;
    case DKV_EVENT_LIST:
        if (refuse_as_twin(node, &at, event->list.handle, false)) break;
        dkv_listing_begin(node->replica, &at, event->list.handle, event->list.request);
        break;
    case DKV_EVENT_SNAPSHOT:
        dkv_snapshot_begin(node->replica, &at, event->snapshot.handle, event->snapshot.request);
        break;
    case DKV_EVENT_BROADCAST:
        dkv_broadcast_request(node->broadcast, &at, event->broadcast.handle,
                              event->broadcast.publication);
        break;
    case DKV_EVENT_LINK_OPENED: dkv_peers_link_opened(node->peers, &at, event->link); break;
    case DKV_EVENT_LINK_ACCEPTED: dkv_peers_link_accepted(node->peers, &at, event->link); break;
    case DKV_EVENT_LINK_CLOSED:
        dkv_peers_link_closed(node->peers, &at, event->link, event->link_trouble);
        break;
    case DKV_EVENT_MESSAGE:
        handle_message(node, &at, event->message.link, event->message.message);
        break;
    case DKV_EVENT_DISK_DONE:
        node->jobs_in_flight--;
        dkv_replica_note_job(node->replica, &at, event->job, false);
        dkv_store_job_done(node->store, event->job);
        dkv_broadcast_stored(node->broadcast, &at);
        break;
    case DKV_EVENT_DECLARE_LOST:
        declare_lost(node, &at, event->declare_lost.handle, event->declare_lost.member,
                     event->declare_lost.in_map);
        break;
    case DKV_EVENT_CHANGE:
        dkv_change_ask(node, &at, event->change.handle, event->change.map);
        break;
    case DKV_EVENT_UPGRADE:
        dkv_upgrade_ask(node, &at, event->upgrade.handle, event->upgrade.cancels);
        break;
    case DKV_EVENT_COMPARE: dkv_heal_compare(node->replica->heal, &at); break;
    case DKV_EVENT_CLIENTS_LEFT: dkv_coordinator_clients_left(node->replica, &at); break;
    case DKV_EVENT_PROBE: dkv_readiness_probe(node, &at); break;
    case DKV_EVENT_OBSERVE: dkv_peers_observe(node->peers, &at, event->observed); break;
    case DKV_EVENT_FOLLOW: dkv_follower_begin(node->replica, &at, event->prefix); break;
    case DKV_EVENT_BARRIER: dkv_barriers_poll(node->replica, &at, event->poll); break;
    case DKV_EVENT_REGISTRY: dkv_registry_answered(node, &at, &event->registry); break;
    case DKV_EVENT_DISMISSED: dkv_departure_dismissed(node, &at); break;
    case DKV_EVENT_ERASE: dkv_erasure_answer(node, &at, event->erasure); break;
    case DKV_EVENT_STOP: stop(node, &at, event->returns); break;
    }
    take_store_events(node, &at);
    node->at = NULL;
}

int64_t dkv_node_next_timer(const dkv_node *node) {
    if (node->failed) return INT64_MAX;
    if (has_batch(node)) return 0;
    int64_t next_ns = dkv_peers_next_timer(node->peers);
    int64_t store_ns = dkv_store_next_timer(node->store);
    if (store_ns < next_ns) next_ns = store_ns;
    int64_t replica_ns = dkv_replica_next_timer(node->replica);
    if (replica_ns < next_ns) next_ns = replica_ns;
    if (node->change.next_ns < next_ns) next_ns = node->change.next_ns;
    if (node->surplus.next_ns < next_ns) next_ns = node->surplus.next_ns;
    if (node->registry.next_ns < next_ns) next_ns = node->registry.next_ns;
    int64_t features_ns = dkv_features_next_timer(node), upgrade_ns = dkv_upgrade_next_timer(node);
    if (features_ns < next_ns) next_ns = features_ns;
    if (upgrade_ns < next_ns) next_ns = upgrade_ns;
    int64_t broadcast_ns = dkv_broadcast_next_timer(node->broadcast);
    if (broadcast_ns < next_ns) next_ns = broadcast_ns;
    int64_t horizon_ns = dkv_horizon_next_timer(node);
    if (horizon_ns < next_ns) next_ns = horizon_ns;
    if (has_new_facts(node) && node->facts_due_ns < next_ns) next_ns = node->facts_due_ns;
    if (has_new_positions(node) && node->moves_due_ns < next_ns) next_ns = node->moves_due_ns;
    if (dkv_store_is_almost_full(node->store) && node->full_retry_ns < next_ns)
        next_ns = node->full_retry_ns;
    return next_ns;
}

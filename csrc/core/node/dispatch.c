#include "node/dispatch.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "coordinator/cleanup/expirer.h"
#include "coordinator/coordinator.h"
#include "coordinator/edit/steps.h"
#include "coordinator/flat.h"
#include "coordinator/gather.h"
#include "coordinator/level1.h"
#include "coordinator/outcome/caches.h"
#include "coordinator/outcome/doubt.h"
#include "coordinator/outcome/hidden.h"
#include "coordinator/outcome/retry.h"
#include "coordinator/request/meeting.h"
#include "coordinator/request/restart.h"
#include "heal/arrivals.h"
#include "heal/heal.h"
#include "heal/sweeps.h"
#include "model/ticket.h"
#include "node/barrier.h"
#include "node/founding.h"
#include "node/settings.h"
#include "pubsub/broadcast.h"
#include "replica/loads.h"
#include "replica/loans.h"
#include "replica/sources.h"
#include "replica/touches.h"
#include "snapshot/snapshot.h"
#include "transaction/heavy.h"
#include "transaction/transaction.h"
#include "value/request.h"
#include "value/transaction.h"
#include "watch/feed.h"
#include "watch/feed_ends.h"
#include "watch/follower.h"
#include "watch/waits.h"

static void try_again(dkv_replica *replica, const dkv_moment *at, reply_to to,
                      const dkv_request *next);

static void stored(dkv_replica *replica, dkv_key_hash hash, const dkv_record *newest) {
    if (replica->waits) dkv_waits_stored(replica, hash);
    if (replica->feeds) dkv_feeds_stored(replica, hash);
    if (!newest || newest->database >= DKV_DATABASES) return;
    dkv_feeds_name(replica, (dkv_key_name){.database = newest->database, .key = newest->key});
    if (replica->feed_ends) dkv_feed_ends_note(replica, hash, newest);
}

static void root_has_ended(dkv_replica *replica, const dkv_moment *at, const dkv_record *record) {
    dkv_coordinator_delete_ended(replica, at, record, DKV_IF_ABSENT);
}

static bool has_publications(const dkv_replica *replica, uint64_t handle) {
    return dkv_broadcast_is_attached(replica->options.broadcast, handle);
}

static void publish(dkv_replica *replica, const dkv_moment *at, dkv_slice list, uint64_t handle,
                    const dkv_reply *reply) {
    dkv_broadcast_series(replica->options.broadcast, at, list, handle, reply);
}

int dkv_replica_new(const dkv_replica_options *options, dkv_replica **out) {
    dkv_replica *replica = calloc(1, sizeof *replica);
    if (!replica) return DKV_ERR_NO_MEMORY;
    replica->options = *options;
    replica->rand.state = options->seed;
    replica->commands_rand.state = dkv_checksum(dkv_slice_of("commands"), options->seed);
    replica->next_page_id =
        DKV_PLANTED(REUSE_IDS) ? 1 : dkv_checksum(dkv_slice_of("pages"), options->seed);
    replica->hooks = (dkv_replica_hooks){.stored = stored,
                                         .lock_is_stale = dkv_attempt_resolve,
                                         .awaits_transaction = dkv_transactions_await,
                                         .root_has_ended = root_has_ended,
                                         .set_end_timer = dkv_expirer_note,
                                         .has_publications = has_publications,
                                         .publish = publish,
                                         .ask_members = dkv_broadcast_ask,
                                         .try_again = try_again};
    replica->pool = options->pool;
    int err = dkv_promises_restore(options->store, &replica->promises);
    if (!err) err = dkv_coordinator_new(replica);
    if (!err) err = dkv_settings_new(replica);
    if (!err) err = dkv_transactions_new(replica);
    if (!err) err = dkv_sweeps_new(replica);
    if (!err) err = dkv_heal_new(replica, options->seed, options->hints_max, &replica->heal);
    if (err) {
        dkv_replica_del(replica);
        return err;
    }
    *out = replica;
    return DKV_OK;
}

void dkv_replica_del(dkv_replica *replica) {
    if (!replica) return;
    dkv_heal_del(replica->heal);
    dkv_arrivals_free(replica);
    dkv_sweeps_del(replica);
    dkv_waits_free(replica);
    dkv_barriers_free(replica);
    dkv_replica_tasks_free(replica);
    dkv_witness_del(replica);
    dkv_transactions_del(replica);
    dkv_coordinator_del(replica);
    dkv_countdowns_free(&replica->countdowns);
    dkv_lru_free(&replica->sources);
    free(replica->settings_reader);
    dkv_notifier_free(&replica->notifier);
    free(replica->promises);
    assert(replica->kept_bytes == 0); /* a leak would slow a running node down for good */
    free(replica);
}

/* ---- starting requests ---- */

/* A new cluster gets its level when its nodes have met, so there the request is tried again. */
static void refuse_for_level(dkv_replica *replica, const dkv_moment *at, reply_to to,
                             const dkv_request *asked, unsigned needed) {
    const dkv_features *features = replica->options.features;
    char why[DKV_DETAIL_MAX];
    snprintf(why, sizeof why, DKV_NEEDS_LEVEL "%u, and the cluster has level %u: %s", needed,
             features->level,
             features->founds ? "start all its nodes; if they run, see `dkv upgrade finish`"
                              : "upgrade all nodes, and run `dkv upgrade finish`");
    dkv_reply reply = {.err = DKV_ERR_PRECONDITION, .detail = dkv_slice_of(why)};
    reply.reason = DKV_REASON_FEATURE_LEVEL;
    if (dkv_op_writes(asked->op)) reply.outcome = DKV_OUTCOME_NOT_APPLIED;
    reply.restarting = features->founds && needed <= features->promised;
    if (reply.restarting) reply.err = DKV_ERR_UNAVAILABLE;
    dkv_kept_request kept = dkv_kept_of(at, to, asked);
    dkv_retry_or_reply(replica, at, &kept, (dkv_ended_try){.reply = &reply});
}

static unsigned higher(unsigned a, unsigned b) {
    return a > b ? a : b;
}

static bool is_receipt(const dkv_request *asked) {
    return asked->copies && asked->database == DKV_DATABASE_RESERVED;
}

static int is_long(void *user, const dkv_named_key *named) {
    (void)user;
    return named->key.len > DKV_SHORT_KEY_MAX;
}

/* A transaction is only looked into if the level matters. */
static bool names_long_key(const dkv_request *asked, unsigned level) {
    if (DKV_PLANTED(LONG_KEY_TOO_EARLY) || dkv_has(level, DKV_FEATURE_LONG_KEYS)) return false;
    return asked->op == DKV_OP_TRANSACTION ? dkv_transaction_keys(asked, is_long, NULL) > 0
                                           : asked->key.len > DKV_SHORT_KEY_MAX;
}

/* At level 1, only the first command of a write may run. So there dkv_former_knows has the last
 * word on the commands that came with DKV_FEATURE_COMMANDS. */
static unsigned needed_level(const dkv_request *asked, unsigned level) {
    bool is_transaction = asked->op == DKV_OP_TRANSACTION;
    bool has_list = is_transaction || (dkv_op_has_commands(asked->op) && !asked->peer.is_step);
    unsigned needed = has_list ? dkv_commands_needs(asked->commands).level : 1;
    if (!dkv_has(level, DKV_FEATURE_COMMANDS) && needed <= DKV_FEATURE_COMMANDS) {
        needed = dkv_former_knows(asked) ? 1 : DKV_FEATURE_COMMANDS;
    }
    if (is_transaction) needed = higher(needed, DKV_FEATURE_TRANSACTIONS);
    if (asked->op == DKV_OP_WAIT) needed = higher(needed, DKV_FEATURE_WAITS);
    if (asked->database) needed = higher(needed, DKV_FEATURE_DATABASES);
    if (names_long_key(asked, level)) needed = higher(needed, DKV_FEATURE_LONG_KEYS);
    if (dkv_is_cluster_key(asked->database, asked->key) && !DKV_PLANTED(CACHE_BELOW_LEVEL))
        needed = higher(needed, DKV_FEATURE_SETTINGS);
    if (is_receipt(asked)) needed = higher(needed, DKV_FEATURE_SNAPSHOTS);
    return higher(higher(needed, dkv_types[asked->type].level), asked->local.feature_level);
}

static bool repeats_heavy(const dkv_replica *replica, const dkv_moment *at, reply_to to,
                          const dkv_request *asked) {
    return replica->counts.heavy && asked->peer.weight && !to.link &&
           dkv_op_has_answers(asked->op) && dkv_heavy_awaits(replica, at, asked);
}

static bool is_flat_get(const dkv_request *asked) {
    return asked->op == DKV_OP_GET && (asked->any_type || asked->any_size);
}

/* Checks a request, and begins it. A peer that forwards one may know of a later feature level. */
static void admit(dkv_replica *replica, const dkv_moment *at, reply_to to,
                  const dkv_request *asked) {
    char why[DKV_DETAIL_MAX];
    unsigned level = to.link ? DKV_FEATURE_LEVEL_MAX : replica->options.features->level;
    if (dkv_request_check(asked, why)) {
        dkv_replica_refuse(replica, at, to, asked->op, DKV_ERR_INVALID, why);
    } else if (asked->type && !dkv_value_is_valid(asked->type, asked->value)) {
        snprintf(why, sizeof why, "the value is no %s", dkv_types[asked->type].noun);
        dkv_replica_refuse(replica, at, to, asked->op, DKV_ERR_INVALID, why);
    } else if (is_receipt(asked) && dkv_answers_check(asked->value) < 0) {
        dkv_replica_refuse(replica, at, to, asked->op, DKV_ERR_INVALID, "the value is no receipt");
    } else if (needed_level(asked, level) > level) {
        refuse_for_level(replica, at, to, asked, needed_level(asked, level));
    } else if (asked->op == DKV_OP_WAIT && to.link) {
        dkv_replica_refuse(replica, at, to, asked->op, DKV_ERR_INVALID, "waits are not forwarded");
    } else if (asked->op == DKV_OP_WAIT) {
        dkv_waits_begin(replica, at, to.id, asked);
    } else if (dkv_founding_hold(replica, at, to, asked) ||
               (replica->caches && !asked->peer.is_step &&
                dkv_caches_hold(replica, at, to, asked))) {
        return;
    } else if (asked->peer.weight == DKV_WEIGHT_HEAVY) {
        dkv_heavy_begin(replica, at, to, asked);
    } else if (repeats_heavy(replica, at, to, asked)) {
        dkv_reply reply = dkv_too_large_reply(asked->op);
        dkv_replica_reply(replica, at, to, asked->op, &reply);
    } else if (asked->op == DKV_OP_TRANSACTION) {
        dkv_transaction_begin(replica, at, to, asked);
    } else if (asked->op == DKV_OP_QUERY) {
        dkv_query_begin(replica, at, to, asked);
    } else if (asked->op == DKV_OP_COMMAND && !dkv_has(level, DKV_FEATURE_COMMANDS)) {
        dkv_former_begin(replica, at, to, asked);
    } else if (is_flat_get(asked) && !to.link && !to.callee) {
        dkv_flat_get(replica, at, to, asked);
    } else if (asked->peer.is_step && to.link) {
        dkv_gather_forwarded(replica, at, to, asked);
    } else {
        dkv_coordinator_begin(replica, at, to, asked);
    }
}

static void try_again(dkv_replica *replica, const dkv_moment *at, reply_to to,
                      const dkv_request *next) {
    if (dkv_replica_leave_phase(replica) > DKV_LEAVE_DRAINS) {
        dkv_coordinator_refuse_leaving(replica, at, to, next->op);
    } else {
        admit(replica, at, to, next);
    }
}

/* With fewer than three replicas, each of them has every write at QUORUM. */
static bool has_fresh_reads(const dkv_replica *replica) {
    return dkv_ring_replication(replica->options.placement->ring) >= 3 &&
           (dkv_has(replica->options.features->level, DKV_FEATURE_FRESH_READS) ||
            DKV_PLANTED(FRESH_AT_ANY_LEVEL));
}

/* Rule 1 of restart.h. The requests that a node still has may wait for an UNLOCK. */
static bool is_taken(const dkv_replica *replica, const dkv_moment *at, reply_to to,
                     const dkv_request *asked) {
    dkv_leave_phase phase = dkv_replica_leave_phase(replica);
    if (phase != DKV_LEAVE_DRAINS) return phase == DKV_LEAVE_STAYS;
    if (dkv_step_kind_of(asked) == DKV_STEP_UNLOCK) return true;
    return to.link && dkv_request_is_decided(asked) && dkv_request_level(asked) != DKV_LEVEL_ALL &&
           dkv_meeting_drain_drags(replica, at);
}

static void begin_new(dkv_replica *replica, const dkv_moment *at, reply_to to,
                      const dkv_request *asked) {
    dkv_request sorted;
    to.begun_ns = at->now_ns;
    if (dkv_op_has_commands(asked->op) && !asked->peer.is_step) {
        sorted = *asked;
        sorted.op = dkv_commands_op(asked->commands);
        asked = &sorted;
    }
    if ((asked->peer.weight || asked->peer.is_group || asked->peer.may_park) && !to.link &&
        !dkv_has(replica->options.features->level, DKV_FEATURE_HEAVY)) {
        if (asked != &sorted) sorted = *asked;
        sorted.peer.weight = DKV_WEIGHT_FIXED;
        sorted.peer.is_group = sorted.peer.may_park = false;
        asked = &sorted;
    }
    if (asked->awaits_all && !dkv_op_has_answers(asked->op) && !to.link &&
        !dkv_has(replica->options.features->level, DKV_FEATURE_AWAITED_PUTS)) {
        if (asked != &sorted) sorted = *asked;
        sorted.awaits_all = false;
        asked = &sorted;
    }
    if ((asked->is_fresh || asked->peer.awaits_briefly) && !has_fresh_reads(replica)) {
        if (asked != &sorted) sorted = *asked;
        sorted.is_fresh = sorted.peer.awaits_briefly = false;
        asked = &sorted;
    }
    if (asked->peer.no_touch && !dkv_has(replica->options.features->level, DKV_FEATURE_LRU)) {
        if (asked != &sorted) sorted = *asked;
        sorted.peer.no_touch = false;
        asked = &sorted;
    }
    dkv_classes notifies = to.link ? 0 : dkv_notifier_classes_for(replica, at, asked);
    if (notifies) {
        if (asked != &sorted) sorted = *asked;
        sorted.peer.notifies = notifies;
        asked = &sorted;
    }
    if (asked->is_repeated && !dkv_request_check(asked, NULL)) {
        /* No refusal may say that the first try has failed. */
        dkv_doubt_ask(replica, at, to, asked);
    } else if (is_taken(replica, at, to, asked)) {
        admit(replica, at, to, asked);
    } else {
        dkv_coordinator_refuse_leaving(replica, at, to, asked->op);
    }
}

static void begin_forwarded(dkv_replica *replica, const dkv_moment *at, reply_to to,
                            dkv_request asked) {
    dkv_buf room = {0};
    dkv_sources cache = {&replica->sources, replica->options.is_cramped};
    if (dkv_sources_restore(cache, &asked, &room)) {
        begin_new(replica, at, to, &asked);
    } else {
        dkv_reply refusal = dkv_sources_refusal(asked.op);
        dkv_replica_reply(replica, at, to, asked.op, &refusal);
    }
    dkv_buf_free(&room);
}

/* A put with a ticket, but no version, could be found only by its receipt. So it is an update. */
static void begin_ticketed_put(dkv_replica *replica, const dkv_moment *at, reply_to to,
                               dkv_request asked) {
    if (!dkv_ticket_is_marked(asked.ticket) || !dkv_request_is_quorum_put(&asked) || asked.resent) {
        asked.ticket = (dkv_version){0};
    } else if (dkv_version_is_none(asked.version)) {
        asked.condition = DKV_IF_ANY;
        asked.local.is_plain = true;
        asked.wants_previous = false;
    }
    begin_new(replica, at, to, &asked);
}

/* Clients cannot set `awaits_all` for increments and conditions, so it is their default. */
static bool awaits_by_default(const dkv_replica *replica, const dkv_request *asked) {
    return asked->level == DKV_LEVEL_DEFAULT && dkv_op_writes(asked->op) &&
           (asked->op == DKV_OP_INCREMENT || asked->condition) && has_fresh_reads(replica);
}

/* Other gets, and transactions, touch their keys where these are hashed anyway. */
static void touch_key(dkv_replica *replica, const dkv_moment *at, const dkv_request *asked) {
    if (!dkv_op_has_commands(asked->op) && !is_flat_get(asked)) return;
    bool is_cached = asked->database < DKV_DATABASES && replica->ages[asked->database];
    if (is_cached && dkv_touches_apply_to(replica, asked))
        dkv_touches_add(replica, at, asked->database, dkv_request_hash(asked).token);
}

void dkv_replica_request(dkv_replica *replica, const dkv_moment *at, uint64_t handle,
                         const dkv_request *asked) {
    reply_to to = {.id = handle};
    if (dkv_op_writes(asked->op)) dkv_settings_want(&replica->settings);
    if (replica->caches) touch_key(replica, at, asked);
    if (dkv_is_cluster_key(asked->database, asked->key)) {
        dkv_request checked = *asked;
        if (dkv_settings_admit(replica, at, &to, &checked)) begin_new(replica, at, to, &checked);
    } else if (dkv_request_only_borrows(asked)) {
        dkv_loans_serve(replica, at, handle, asked->ticket.origin);
    } else if (asked->ticket.hlc && !dkv_request_is_decided(asked)) {
        begin_ticketed_put(replica, at, to, *asked);
    } else if (awaits_by_default(replica, asked)) {
        dkv_request awaited = *asked;
        awaited.awaits_all = awaited.peer.awaits_briefly = true;
        begin_new(replica, at, to, &awaited);
    } else {
        begin_new(replica, at, to, asked);
    }
}

/* ---- events ---- */

/* Only repairs fetch records without naming the key. */
static bool is_repair_request(const dkv_message *message) {
    return message->kind == DKV_MSG_SUMS || message->kind == DKV_MSG_LIST ||
           (message->kind == DKV_MSG_FETCH && message->fetch.key.len == 0);
}

void dkv_replica_message(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                         const dkv_message *message) {
    if (is_repair_request(message)) dkv_heal_peer_asked(replica->heal, at, peer);
    if (message->kind == DKV_MSG_FETCH) dkv_settings_note_fetch(replica, message);
    switch (message->kind) {
    case DKV_MSG_MISSED: dkv_heal_missed(replica->heal, peer, &message->missed); break;
    case DKV_MSG_TOUCH: dkv_touches_receive(replica, at, message->touched); break;
    case DKV_MSG_PAGES: dkv_arrivals_take_pages(replica, &message->page_batch); break;
    case DKV_MSG_FETCH_PAGES: dkv_load_serve(replica, at, link, message); break;
    case DKV_MSG_CUT: dkv_witness_serve(replica, at, link, message); break;
    case DKV_MSG_WATCH:
    case DKV_MSG_CHANGED: dkv_waits_message(replica, at, link, peer, message); break;
    case DKV_MSG_FOLLOW:
        dkv_feeds_ask(replica, at, link, peer, message);
        if (message->feed.wants_names) dkv_feed_ends_keep(replica, at, message->feed.stem);
        break;
    case DKV_MSG_REPORTS: dkv_follower_message(replica, at, peer, message); break;
    case DKV_MSG_CONFIRM: dkv_transactions_confirmed(replica, at, link, message); break;
    case DKV_MSG_FORWARD:
        dkv_meeting_note(replica, at, &message->forward);
        begin_forwarded(replica, at, (reply_to){.link = link, .id = message->id}, message->forward);
        break;
    default:
        if (!dkv_coordinator_message(replica, at, link, peer, message)) {
            dkv_replica_tasks_answered(replica, at, peer, message);
        }
        break;
    }
}

void dkv_replica_stored(dkv_replica *replica, const dkv_moment *at, const dkv_store_event *event) {
    if (event->kind == DKV_STORE_READ && !event->err) {
        dkv_replica_note_end(replica, at, &event->record);
    }
    dkv_replica_tasks_stored(replica, at, event);
}

void dkv_replica_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    dkv_coordinator_peer_changed(replica, at, peer);
    dkv_settings_peer_changed(replica, peer);
    dkv_transactions_peer_changed(replica, at, peer);
    dkv_waits_peer_changed(replica, peer);
    dkv_barriers_peer_changed(replica, peer);
    dkv_follower_peer_changed(replica, peer);
    dkv_heal_peer_changed(replica->heal, at, peer);
}

void dkv_replica_peer_avoided(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    dkv_coordinator_peer_avoided(replica, at, peer);
    dkv_transactions_peer_avoided(replica, at, peer);
}

void dkv_replica_record_lost(dkv_replica *replica, uint64_t token) {
    dkv_trust_mark_lost(replica->options.trust, token);
    dkv_heal_record_lost(replica->heal, token);
}

int dkv_replica_adopt(dkv_replica *replica, const dkv_moment *at, dkv_placement *placement) {
    dkv_heal *former = replica->heal;
    replica->options.placement = placement;
    dkv_waits_adopt(replica);
    if (!DKV_PLANTED(KEEP_OVER_MAP)) dkv_witness_drop_all(replica);
    int err = dkv_coordinator_adopt(replica);
    if (err) return err;
    replica->heal = NULL; /* so that dkv_replica_del does not free `former` again */
    err = dkv_heal_new(replica, dkv_heal_seed(former), replica->options.hints_max, &replica->heal);
    if (!err) dkv_heal_inherit(replica->heal, at, former);
    dkv_heal_del(former);
    return err;
}

void dkv_replica_settle(dkv_replica *replica, const dkv_moment *at) {
    dkv_coordinator_settle(replica);
    dkv_hidden_settle(replica, at);
    dkv_heal_settle(replica->heal, at);
}

static void stop_own_work(dkv_replica *replica, const dkv_moment *at) {
    dkv_touches_flush(replica, at);
    dkv_waits_stop(replica, at);
    dkv_heal_stop(replica->heal);
    replica->is_stopping = true;
}

void dkv_replica_stop(dkv_replica *replica, const dkv_moment *at) {
    stop_own_work(replica, at);
    dkv_coordinator_stop(replica, at);
}

void dkv_replica_leave(dkv_replica *replica, const dkv_moment *at, bool returns) {
    if (dkv_restart_leave(replica, at, returns)) {
        stop_own_work(replica, at);
    } else {
        dkv_replica_stop(replica, at);
    }
}

void dkv_replica_end(dkv_replica *replica) {
    dkv_witness_drop_all(replica);
    dkv_promises_end(replica->promises);
}

/* Writes that have not begun when the node has waited long enough for them are refused. */
static void tick_restart(dkv_replica *replica, const dkv_moment *at) {
    bool drains = dkv_replica_leave_phase(replica) == DKV_LEAVE_DRAINS;
    dkv_restart_tick(replica, at);
    if (drains && dkv_replica_leave_phase(replica) != DKV_LEAVE_DRAINS)
        dkv_replica_stop(replica, at);
}

void dkv_replica_tick(dkv_replica *replica, const dkv_moment *at) {
    dkv_replica_tasks_tick(replica, at);
    dkv_settings_tick(replica, at);
    dkv_sweeps_tick(replica, at);
    if (replica->caches) dkv_evict_tick(replica, at);
    dkv_coordinator_end_countdowns(replica, at);
    dkv_hidden_tick(replica, at);
    dkv_waits_tick(replica, at);
    dkv_leftovers_tick(replica, at);
    dkv_heal_tick(replica->heal, at);
    tick_restart(replica, at);
}

int64_t dkv_replica_next_timer(const dkv_replica *replica) {
    int64_t request_ns = dkv_timers_next(&replica->timers);
    int64_t heal_ns = dkv_heal_next_timer(replica->heal);
    int64_t countdown_ns = dkv_coordinator_countdowns_due(replica);
    if (countdown_ns < request_ns) request_ns = countdown_ns;
    int64_t settings_ns = dkv_settings_next_timer(replica);
    if (settings_ns < request_ns) request_ns = settings_ns;
    int64_t restart_ns = dkv_restart_next_timer(replica);
    if (restart_ns < request_ns) request_ns = restart_ns;
    int64_t waits_ns = dkv_waits_next_timer(replica);
    if (waits_ns < request_ns) request_ns = waits_ns;
    int64_t sweeps_ns = dkv_sweeps_next_timer(replica);
    if (sweeps_ns < request_ns) request_ns = sweeps_ns;
    if (dkv_leftovers_are_due(replica)) return 0;
    return request_ns < heal_ns ? request_ns : heal_ns;
}

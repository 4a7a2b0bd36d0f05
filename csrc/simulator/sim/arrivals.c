/* What reaches a node: messages, news of its links, and clients' requests. */
#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

#include "base/err.h"
#include "base/hash.h"
#include "coordinator/edit/steps.h"
#include "model/bundle.h"
#include "sim/state.h"
#include "wire/wire.h"

typedef struct delivery {
    dkv_sim_node *to;
    dkv_sim_link *link;
    int to_side;
    uint64_t batch_sum;
} delivery;

static bool has_field_of_level_3(const dkv_message *message) {
    const dkv_request *asked = &message->forward;
    if (message->pages.proof || message->pages.list.len || message->is_awaited) return true;
    if (message->terms.kind) return true;
    switch (message->kind) {
    case DKV_MSG_APPLY: return dkv_type_has_roots(message->apply.type);
    case DKV_MSG_FETCH_REPLY: return dkv_type_has_roots(message->fetch_reply.record.type);
    case DKV_MSG_BROADCAST: return message->broadcast.publication.kind != DKV_PUBLICATION_DELIVERS;
    case DKV_MSG_FORWARD: return asked->ticket.hlc || asked->peer.passes || asked->peer.avoids;
    default: return false;
    }
}

static bool has_field_of_level_4(const dkv_message *message) {
    switch (message->kind) {
    case DKV_MSG_APPLY:
        return message->apply.key.len > DKV_SHORT_KEY_MAX ||
               dkv_is_cluster_key(message->apply.database, message->apply.key);
    case DKV_MSG_PONG: return message->pong.first_use || message->pong.pressure;
    case DKV_MSG_APPLY_REPLY:
        return message->apply_reply.first_use || message->apply_reply.pressure;
    case DKV_MSG_FETCH_REPLY: return message->fetch_reply.is_final && !message->fetch_reply.in_sync;
    case DKV_MSG_FORWARD:
        return message->forward.peer.use || message->forward.peer.paid ||
               message->forward.peer.weight || message->forward.peer.is_group ||
               message->forward.peer.may_park || message->forward.peer.notifies ||
               message->forward.peer.wants_end ||
               (message->forward.awaits_all && !dkv_op_has_answers(message->forward.op));
    case DKV_MSG_CANCEL: return message->cancel.is_pop;
    case DKV_MSG_FORWARD_REPLY:
        return message->forward_reply.hands_over || message->forward_reply.parked_us ||
               message->forward_reply.was_expired || message->forward_reply.has_awaited;
    case DKV_MSG_BROADCAST:
    case DKV_MSG_BROADCAST_REPLY:
        return message->broadcast.total || message->broadcast.ledger.gaps ||
               message->broadcast.publication.kind == DKV_PUBLICATION_NOTIFIES;
    default: return false;
    }
}

static bool is_numbered(const dkv_message *message) {
    if (message->kind != DKV_MSG_BROADCAST && message->kind != DKV_MSG_BROADCAST_REPLY)
        return false;
    const dkv_ledger *ledger = &message->broadcast.ledger;
    return message->broadcast.number || ledger->passed || ledger->turns ||
           ledger->former_publisher || ledger->doubt;
}

static bool refuses_deletions(const dkv_message *message) {
    if (message->kind == DKV_MSG_PONG) return message->pong.first_use == DKV_USE_READ;
    return message->kind == DKV_MSG_APPLY_REPLY && message->apply_reply.first_use == DKV_USE_READ;
}

static bool needs_fresh_reads(const dkv_message *message) {
    const dkv_request *asked = &message->forward;
    if (message->kind == DKV_MSG_FETCH) return message->fetch.is_fresh;
    return message->kind == DKV_MSG_FORWARD &&
           (asked->is_fresh || asked->peer.awaits_briefly || asked->peer.is_ordered);
}

/* The feature level that a program needs to understand the message. */
static uint8_t level_of(const dkv_message *message) {
    uint8_t level = dkv_message_feature_level(message->kind);
    dkv_step step;
    if (message->kind == DKV_MSG_FORWARD && dkv_step_of(&message->forward, &step) &&
        (step.may_bundle || step.goes_near))
        return DKV_FEATURE_GUEST_STEPS;
    if (message->kind == DKV_MSG_TRACE && message->trace.traced == DKV_TRACED_STORED)
        return DKV_FEATURE_TRACED_SETS;
    if (message->kind == DKV_MSG_FETCH ? message->fetch.needs_no_vote : message->terms.is_ordered)
        return DKV_FEATURE_TRACED_SETS;
    if (message->kind == DKV_MSG_PONG && message->pong.busy_ms) return DKV_FEATURE_STEMS;
    if (refuses_deletions(message)) return DKV_FEATURE_READ_USE;
    if (message->kind == DKV_MSG_PING && message->ping.is_slow) return DKV_FEATURE_SUSPICION;
    if (message->kind == DKV_MSG_FORWARD && message->forward.peer.publishes)
        return DKV_FEATURE_COMMIT_ORDER;
    if (message->kind == DKV_MSG_FOLLOW && message->feed.wants_names) return DKV_FEATURE_NAMES;
    if (message->kind == DKV_MSG_FORWARD && message->forward.peer.has_script_hashes)
        return DKV_FEATURE_SCRIPT_HASHES;
    if (message->kind == DKV_MSG_FORWARD && message->forward.peer.no_touch) return DKV_FEATURE_LRU;
    if (is_numbered(message))
        return message->broadcast.ledger.doubt ? DKV_FEATURE_FAREWELLS
                                               : DKV_FEATURE_NUMBERED_MESSAGES;
    bool is_fetched = message->kind == DKV_MSG_FETCH_REPLY;
    if (!dkv_version_is_none(is_fetched ? message->fetch_reply.last_write
                                        : message->terms.last_write))
        return DKV_FEATURE_LAST_WRITES;
    if (needs_fresh_reads(message)) return DKV_FEATURE_FRESH_READS;
    if (has_field_of_level_4(message)) return 4;
    if (has_field_of_level_3(message)) return 3;
    if (message->kind == DKV_MSG_FETCH_REPLY && message->fetch_reply.is_behind) return 2;
    if (message->kind == DKV_MSG_FETCH && message->fetch.is_first) return 2;
    if (message->kind == DKV_MSG_FETCH_REPLY && message->fetch_reply.record.type) return 2;
    if (message->kind == DKV_MSG_APPLY && message->apply.type) return 2;
    const dkv_request *asked = &message->forward;
    bool is_forward = message->kind == DKV_MSG_FORWARD;
    if (is_forward && (dkv_op_has_answers(asked->op) || asked->type || asked->any_type)) return 2;
    bool is_vote = message->kind == DKV_MSG_VOTE || message->kind == DKV_MSG_VOTE_REPLY;
    dkv_cluster_map *map;
    if (message->kind == DKV_MSG_FORWARD_REPLY) {
        const dkv_reply *reply = &message->forward_reply;
        if (!reply->err && reply->missing.n) return DKV_FEATURE_OWN_WRITES;
        if (reply->restarting) return dkv_message_feature_level(DKV_MSG_LEAVING);
    }
    if (!is_vote && message->kind != DKV_MSG_MAP) return level;
    if (dkv_wire_get_map(is_vote ? message->vote.map : message->map, &map)) return level;
    if (map->feature_level > level) level = map->feature_level;
    dkv_cluster_map_del(map);
    return level;
}

static void note_message(const delivery *d, const dkv_message *message) {
    dkv_world *world = d->to->world;
    uint16_t from = d->link->ends[!d->to_side].node;
    char more[128] = "";
    if (world->trace.keep && message->kind == DKV_MSG_APPLY) {
        snprintf(more, sizeof more, " %.*s version %" PRIu64 ".%" PRIx64,
                 (int)(message->apply.key.len < 32 ? message->apply.key.len : 32),
                 (const char *)message->apply.key.data, message->apply.version.hlc,
                 message->apply.version.origin);
    } else if (message->kind == DKV_MSG_APPLY_REPLY) {
        snprintf(more, sizeof more, " %s", dkv_err_name(message->apply_reply.err));
    } else if (message->kind == DKV_MSG_FETCH_REPLY) {
        snprintf(more, sizeof more, " %s", dkv_err_name(message->fetch_reply.err));
    }
    dkv_trace_entry entry = {world->now,   d->to->index, from, DKV_TRACE_MESSAGE,
                             d->batch_sum, message->id,  NULL};
    dkv_trace_add(&world->trace, &entry, "%s %" PRIu64 " from %s on link %" PRIu64 "%s",
                  dkv_messages[message->kind].name, message->id, world->map->members[from].id,
                  d->link->ends[d->to_side].number, more);
}

static void note_taken(const dkv_sim_node *sn, const dkv_record *record) {
    const dkv_sim_observer *observer = &sn->world->auditor;
    dkv_store_entry stored = {0};
    if (!observer->taken || !sn->node || sn->own_disk) return;
    dkv_store_peek(dkv_node_store(sn->node), dkv_record_hash(record), &stored);
    if (!dkv_version_cmp(stored.version, record->version)) observer->taken(observer->user, record);
}

/* A replica may store these records long after their arrival, so all of them count as taken. */
static void note_bundled(const dkv_sim_node *sn, dkv_slice items) {
    const dkv_sim_observer *observer = &sn->world->auditor;
    if (!observer->taken || sn->own_disk) return;
    for (dkv_bundle_item item; dkv_bundle_items_next(&items, &item);) {
        if (dkv_bundle_item_writes(&item)) observer->taken(observer->user, &item.record);
    }
}

static void deliver_one(void *user, const dkv_message *message) {
    delivery *d = user;
    /* An earlier message of the batch may have made the node close the link or stop. */
    if (d->to->must_stop || !d->link->ends[d->to_side].open) return;
    d->to->world->n_messages++;
    d->to->world->n_bundles += message->kind == DKV_MSG_BUNDLE;
    note_message(d, message);
    if (d->to->highest_level < DKV_FEATURE_LEVEL_MAX && level_of(message) > d->to->highest_level) {
        d->to->received_above_level = dkv_messages[message->kind].name;
    }
    dkv_event event = {.kind = DKV_EVENT_MESSAGE};
    event.message.link = d->link->ends[d->to_side].number;
    event.message.message = message;
    dkv_sim_step(d->to, &event);
    if (message->kind == DKV_MSG_APPLY) note_taken(d->to, &message->apply);
    if (message->kind == DKV_MSG_BUNDLE) note_bundled(d->to, message->bundle);
}

static void notify(dkv_sim_node *sn, dkv_event_kind kind, dkv_link number) {
    dkv_event event = {.kind = kind, .link = number};
    dkv_sim_step(sn, &event);
    dkv_sim_end_step(sn);
}

/* One end learns that the link is closed. */
static void lose_end(dkv_world *world, dkv_sim_link *link, int side) {
    dkv_sim_end end = link->ends[side];
    if (!end.open) return;
    dkv_sim_link_note(world, link, side, DKV_TRACE_LINK_CLOSED);
    dkv_sim_link_close_end(world, link, side);
    notify(&world->nodes[end.node], DKV_EVENT_LINK_CLOSED, end.number);
}

static void deliver_data(dkv_world *world, dkv_sim_link *link, int to_side, dkv_slice bytes) {
    dkv_sim_node *to = &world->nodes[link->ends[to_side].node];
    if (!link->ends[to_side].open) {
        if (link->ends[!to_side].open) dkv_sim_link_push(world, link, to_side, DKV_SIM_ITEM_CLOSED);
        return;
    }
    delivery d = {to, link, to_side, dkv_checksum(bytes, 0)};
    int err = dkv_wire_each_message(bytes, deliver_one, &d);
    assert(!err && "a node sent an invalid message");
    dkv_sim_end_step(to);
}

static void accept_link(dkv_world *world, dkv_sim_link *link) {
    dkv_sim_node *to = &world->nodes[link->ends[1].node];
    if (!to->node || to->has_firewall) {
        dkv_sim_link_push(world, link, 1, DKV_SIM_ITEM_CLOSED);
        return;
    }
    dkv_sim_link_open_end(world, link, 1, to->last_accepted += 2);
    dkv_sim_link_note(world, link, 1, DKV_TRACE_LINK_ACCEPTED);
    dkv_sim_link_push(world, link, 1, DKV_SIM_ITEM_OPENED);
    notify(to, DKV_EVENT_LINK_ACCEPTED, link->ends[1].number);
}

static void link_opened(dkv_world *world, dkv_sim_link *link) {
    if (!link->ends[0].open) return;
    link->is_open = true;
    dkv_sim_link_note(world, link, 0, DKV_TRACE_LINK_OPENED);
    notify(&world->nodes[link->ends[0].node], DKV_EVENT_LINK_OPENED, link->ends[0].number);
}

void dkv_sim_link_arrive(dkv_world *world, const dkv_sim_event *event) {
    dkv_sim_link *link = event->link;
    int side = event->side;
    if (!link->is_broken && dkv_sim_link_is_blocked(world, link, side)) {
        link->pipes[side].stalled++;
        dkv_sim_link_unref(world, link);
        return;
    }
    dkv_sim_item *item = dkv_sim_link_pop(world, &link->pipes[side]);
    if (!link->is_broken) {
        switch (item->kind) {
        case DKV_SIM_ITEM_SYN: accept_link(world, link); break;
        case DKV_SIM_ITEM_OPENED: link_opened(world, link); break;
        case DKV_SIM_ITEM_CLOSED: lose_end(world, link, !side); break;
        case DKV_SIM_ITEM_DATA:
            deliver_data(world, link, !side, dkv_buf_slice(&item->bytes));
            break;
        }
    }
    dkv_sim_spare_item(world, item);
    dkv_sim_link_unref(world, link);
}

void dkv_sim_link_expire(dkv_world *world, const dkv_sim_event *event) {
    dkv_sim_link *link = event->link;
    if (link->ends[0].open && !link->is_open) {
        dkv_sim_link_push(world, link, 0, DKV_SIM_ITEM_CLOSED);
        lose_end(world, link, 0);
    }
    dkv_sim_link_unref(world, link);
}

void dkv_sim_link_break(dkv_world *world, const dkv_sim_event *event) {
    lose_end(world, event->link, event->side);
    dkv_sim_link_unref(world, event->link);
}

void dkv_sim_request_arrive(dkv_world *world, const dkv_sim_event *event) {
    dkv_sim_node *sn = &world->nodes[event->node];
    dkv_request request;
    if (!dkv_sim_client_arrived(world, event->id, &request)) return;
    dkv_event asked = {.kind = DKV_EVENT_REQUEST, .request = {event->id, &request}};
    dkv_sim_step(sn, &asked);
    dkv_sim_end_step(sn);
}

void dkv_sim_registry_answers(dkv_world *world, dkv_sim_question *question) {
    dkv_sim_node *sn = &world->nodes[question->node];
    if (sn->node && question->incarnation == sn->incarnation) {
        dkv_event event = {.kind = DKV_EVENT_REGISTRY,
                           .registry = {.err = question->err,
                                        .detail = dkv_slice_of(dkv_err_sentence(question->err)),
                                        .is_known = question->is_known}};
        if (!question->err) event.registry.map = dkv_buf_slice(&question->map);
        dkv_sim_step(sn, &event);
        dkv_sim_end_step(sn);
    }
    dkv_sim_question_free(world, question);
}

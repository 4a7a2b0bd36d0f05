/* What reaches a node: messages, news of its links, and clients' requests. */
#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

#include "base/err.h"
#include "base/hash.h"
#include "coordinator/edit/steps.h"
#include "coordinator/outcome/hidden.h"
#include "model/bundle.h"
#include "sim/state.h"
#include "wire/wire.h"

typedef struct delivery {
    dkv_sim_node *to;
    dkv_sim_link *link;
    int to_side;
    uint64_t batch_sum;
} delivery;

/* ---- feature levels ---- */

static unsigned level_of_record(const dkv_record *record) {
    return dkv_type_has_roots(record->type) ? DKV_FEATURE_PAGES : 1;
}

static unsigned level_of_applied(const dkv_record *record) {
    if (record->key.len > DKV_SHORT_KEY_MAX) return DKV_FEATURE_LONG_KEYS;
    if (dkv_is_cluster_key(record->database, record->key)) return DKV_FEATURE_SETTINGS;
    return level_of_record(record);
}

static unsigned level_of_use(uint8_t first_use) {
    return first_use == DKV_USE_READ ? DKV_FEATURE_READ_USE : 1;
}

static unsigned level_of_request(const dkv_request *asked) {
    dkv_step step;
    if (dkv_step_of(asked, &step) && (step.may_bundle || step.goes_near))
        return DKV_FEATURE_GUEST_STEPS;
    if (asked->is_fresh) return DKV_FEATURE_FRESH_READS;
    if (dkv_op_has_answers(asked->op)) return DKV_FEATURE_COMMANDS;
    return asked->type || asked->any_type ? DKV_FEATURE_TYPES : 1;
}

static unsigned level_of_reply(const dkv_reply *reply) {
    if (!reply->err && reply->missing.n) return DKV_FEATURE_OWN_WRITES;
    return reply->restarting ? dkv_message_feature_level(DKV_MSG_LEAVING) : 1;
}

static unsigned level_of_publication(dkv_publication_kind kind) {
    if (kind == DKV_PUBLICATION_BARRIER) return DKV_FEATURE_BARRIERS;
    return kind == DKV_PUBLICATION_NOTIFIES ? DKV_FEATURE_NOTIFICATIONS : 1;
}

static unsigned level_of_map(dkv_slice bytes) {
    dkv_cluster_map *map;
    if (dkv_wire_get_map(bytes, &map)) return 1;
    unsigned level = map->feature_level;
    dkv_cluster_map_del(map);
    return level;
}

static unsigned level_of_trace(const dkv_trace_body *trace) {
    if (trace->traced != DKV_TRACED_STORED) return 1;
    return trace->receipt.len == DKV_TESTIMONY_BYTES ? DKV_FEATURE_PANELS : DKV_FEATURE_TRACED_SETS;
}

/* The level of what no row of wire/peer_fields.c describes: values that are newer than their
 * fields, and the contents of requests, replies and maps. */
static unsigned level_of_values(const dkv_message *m) {
    switch (m->kind) {
    case DKV_MSG_PONG: return level_of_use(m->pong.first_use);
    case DKV_MSG_APPLY: return level_of_applied(&m->apply);
    case DKV_MSG_APPLY_REPLY: return level_of_use(m->apply_reply.first_use);
    case DKV_MSG_FETCH_REPLY:
        if (m->fetch_reply.is_final && !m->fetch_reply.in_sync) return DKV_FEATURE_ONLY_COPY;
        return level_of_record(&m->fetch_reply.record);
    case DKV_MSG_FORWARD: return level_of_request(&m->forward);
    case DKV_MSG_FORWARD_REPLY: return level_of_reply(&m->forward_reply);
    case DKV_MSG_TRACE:
    case DKV_MSG_TRACE_REPLY: return level_of_trace(&m->trace);
    case DKV_MSG_BROADCAST:
    case DKV_MSG_BROADCAST_REPLY: return level_of_publication(m->broadcast.publication.kind);
    case DKV_MSG_MAP: return level_of_map(m->map);
    case DKV_MSG_VOTE:
    case DKV_MSG_VOTE_REPLY: return level_of_map(m->vote.map);
    default: return 1;
    }
}

/* Whether a program with this highest feature level understands the message. */
static bool understands(unsigned level, const dkv_message *message) {
    return level == DKV_FEATURE_LEVEL_MAX ||
           (dkv_wire_message_level(message) <= level && level_of_values(message) <= level);
}

/* Whether nodes of another cluster pass on a record that foreign.c has put on a disk. No node has
 * admitted it, so its key may be one that clients were refused at this feature level. */
static bool is_made_up(const delivery *d, const dkv_message *message) {
    return d->to->own_disk && message->kind == DKV_MSG_APPLY &&
           dkv_slice_eq(message->apply.value, dkv_slice_of(DKV_SIM_FOREIGN_VALUE)) &&
           dkv_wire_message_level(message) <= d->to->highest_level;
}

/* ---- messages ---- */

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
    if (!understands(d->to->highest_level, message) && !is_made_up(d, message)) {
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

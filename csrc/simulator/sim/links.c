#include "sim/net.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/hash.h"
#include "sim/reach.h"
#include "sim/state.h"
#include "wire/wire.h"

#define SPARE_BYTES_MAX 65536u /* larger buffers are freed instead of reused */

void dkv_sim_link_note(dkv_world *world, const dkv_sim_link *link, int side, dkv_trace_kind kind) {
    const dkv_sim_end *here = &link->ends[side];
    const dkv_sim_end *there = &link->ends[!side];
    dkv_trace_entry entry = {world->now, here->node, there->node, kind, here->number, 0, NULL};
    dkv_trace_add(&world->trace, &entry, "link %" PRIu64 " %s %s", here->number,
                  side == 0 ? "to" : "from", world->map->members[there->node].id);
}

/* ---- items, pipes and references ---- */

static dkv_sim_item *new_item(dkv_world *world, dkv_sim_item_kind kind) {
    dkv_sim_item *item = world->spare_items;
    if (item) {
        world->spare_items = item->next;
    } else {
        item = calloc(1, sizeof *item);
        if (!item) {
            world->err = DKV_ERR_NO_MEMORY;
            return NULL;
        }
    }
    item->next = NULL;
    item->kind = kind;
    item->bytes.len = 0;
    return item;
}

static void free_items(dkv_sim_item *item) {
    while (item) {
        dkv_sim_item *next = item->next;
        dkv_buf_free(&item->bytes);
        free(item);
        item = next;
    }
}

void dkv_sim_spare_item(dkv_world *world, dkv_sim_item *item) {
    if (item->bytes.cap > SPARE_BYTES_MAX) dkv_buf_free(&item->bytes);
    item->next = world->spare_items;
    world->spare_items = item;
}

static void free_link(dkv_sim_link *link) {
    for (int side = 0; side < 2; side++) {
        free_items(link->pipes[side].head);
        dkv_buf_free(&link->pipes[side].out);
    }
    free(link);
}

void dkv_sim_link_unref(dkv_world *world, dkv_sim_link *link) {
    assert(link->refs > 0);
    if (--link->refs > 0) return;
    if (link->next) link->next->prev = link->prev;
    if (link->prev) {
        link->prev->next = link->next;
    } else {
        world->links = link->next;
    }
    free_link(link);
}

static void schedule_link(dkv_world *world, dkv_sim_link *link, dkv_sim_event_kind kind, int side,
                          uint16_t node, int64_t at) {
    link->refs++;
    dkv_sim_schedule(world, (dkv_sim_event){.time_ns = at,
                                            .kind = (uint8_t)kind,
                                            .node = node,
                                            .side = (uint8_t)side,
                                            .link = link});
}

bool dkv_sim_link_is_blocked(const dkv_world *world, const dkv_sim_link *link, int side) {
    uint16_t to = link->ends[!side].node;
    return !world->nodes[to].machine_on || dkv_world_is_cut(world, link->ends[side].node, to);
}

/* Schedules the arrival of one more item in the pipe from `side`. */
static void schedule_arrival(dkv_world *world, dkv_sim_link *link, int side, size_t bytes) {
    dkv_sim_pipe *pipe = &link->pipes[side];
    int64_t at = world->now +
                 dkv_sim_path_delay(world, link->ends[side].node, link->ends[!side].node, bytes);
    if (at < pipe->last_arrival) at = pipe->last_arrival;
    pipe->last_arrival = at;
    schedule_link(world, link, DKV_SIM_ARRIVE, side, link->ends[!side].node, at);
    const dkv_sim_observer *observer = &world->observer;
    if (observer->departed) {
        observer->departed(observer->user, link->ends[side].node, link->ends[!side].node, at,
                           dkv_sim_link_is_blocked(world, link, side));
    }
}

static void push(dkv_world *world, dkv_sim_link *link, int side, dkv_sim_item *item) {
    dkv_sim_pipe *pipe = &link->pipes[side];
    if (pipe->tail) {
        pipe->tail->next = item;
    } else {
        pipe->head = item;
    }
    pipe->tail = item;
    schedule_arrival(world, link, side, item->bytes.len);
}

void dkv_sim_link_push(dkv_world *world, dkv_sim_link *link, int side, dkv_sim_item_kind kind) {
    dkv_sim_item *item = new_item(world, kind);
    if (item) push(world, link, side, item);
}

/* Removes the first item of a pipe. On a datagram network it sometimes removes the second one
 * instead, if both are DATA. */
dkv_sim_item *dkv_sim_link_pop(dkv_world *world, dkv_sim_pipe *pipe) {
    dkv_sim_item *first = pipe->head;
    dkv_sim_item *second = first->next;
    bool may_overtake = second && first->kind == DKV_SIM_ITEM_DATA &&
                        second->kind == DKV_SIM_ITEM_DATA && world->options.net.reorder_ppm;
    if (may_overtake && dkv_sim_chance(world, world->options.net.reorder_ppm)) {
        first->next = second->next;
        if (pipe->tail == second) pipe->tail = first;
        world->n_disturbed++;
        return second;
    }
    pipe->head = second;
    if (!second) pipe->tail = NULL;
    return first;
}

void dkv_sim_link_open_end(dkv_world *world, dkv_sim_link *link, int side, dkv_link number) {
    dkv_sim_end *end = &link->ends[side];
    end->number = number;
    end->open = true;
    if (side == 1) link->accepted_by = world->nodes[end->node].incarnation;
    link->refs++;
    if (dkv_map_set(&world->nodes[end->node].links, number, link)) world->err = DKV_ERR_NO_MEMORY;
}

void dkv_sim_link_close_end(dkv_world *world, dkv_sim_link *link, int side) {
    dkv_sim_end *end = &link->ends[side];
    dkv_map_remove(&world->nodes[end->node].links, end->number);
    end->open = false;
    dkv_sim_node *peer = &world->nodes[link->ends[1].node];
    if (link->accepted_by && link->accepted_by != peer->incarnation)
        peer->stale_link_at = world->now;
    dkv_sim_link_unref(world, link);
}

int64_t dkv_world_stale_link_at(const dkv_world *world, uint16_t node) {
    return world->nodes[node].stale_link_at;
}

/* ---- effects ---- */

void dkv_sim_link_connect(dkv_sim_node *sn, uint16_t peer, dkv_link number) {
    dkv_world *world = sn->world;
    assert(peer < world->n_nodes && peer != sn->index && !dkv_map_get(&sn->links, number));
    dkv_sim_link *link = calloc(1, sizeof *link);
    if (!link) {
        world->err = DKV_ERR_NO_MEMORY;
        return;
    }
    link->ends[0].node = sn->index;
    link->ends[1].node = world->nodes[peer].reached_at;
    link->next = world->links;
    if (link->next) link->next->prev = link;
    world->links = link;
    dkv_sim_link_open_end(world, link, 0, number);
    dkv_sim_link_note(world, link, 0, DKV_TRACE_CONNECT);
    dkv_sim_link_push(world, link, 0, DKV_SIM_ITEM_SYN);
    schedule_link(world, link, DKV_SIM_CONNECT_EXPIRE, 0, sn->index,
                  world->now + dkv_ns_of_ms(world->options.net.connect_timeout_ms));
}

/* The end of the link that uses this number: the opener's numbers are odd. */
static int side_of(dkv_link number) {
    return number % 2 ? 0 : 1;
}

static void break_link(dkv_world *world, dkv_sim_link *link) {
    link->is_broken = true;
    world->n_broken++;
    dkv_sim_link_note(world, link, 0, DKV_TRACE_LINK_BROKEN);
    for (int side = 0; side < 2; side++) {
        schedule_link(world, link, DKV_SIM_BREAK, side, link->ends[side].node,
                      world->now + dkv_sim_latency(world));
    }
}

/* Puts the messages of the current step into the pipe as one item. */
static void flush_pipe(dkv_world *world, dkv_sim_link *link, int side) {
    const dkv_net_options *net = &world->options.net;
    dkv_sim_pipe *pipe = &link->pipes[side];
    if (pipe->out.len == 0) return;
    unsigned copies = 1;
    if (!link->is_broken && dkv_sim_chance(world, net->break_ppm)) break_link(world, link);
    if (link->is_broken) copies = 0;
    if (copies && dkv_sim_chance(world, net->drop_ppm)) copies = 0;
    if (copies && dkv_sim_chance(world, net->duplicate_ppm) && !pipe->no_duplicate) copies = 2;
    world->n_disturbed += !link->is_broken && copies != 1;
    for (unsigned i = 0; i < copies; i++) {
        dkv_sim_item *item = new_item(world, DKV_SIM_ITEM_DATA);
        if (!item) return;
        if (i + 1 < copies) {
            if (dkv_buf_append(&item->bytes, dkv_buf_slice(&pipe->out))) {
                world->err = DKV_ERR_NO_MEMORY;
            }
        } else { /* the last one takes the bytes themselves, which may be many */
            dkv_buf empty = item->bytes;
            item->bytes = pipe->out;
            pipe->out = empty;
        }
        push(world, link, side, item);
    }
    pipe->out.len = 0;
    pipe->no_duplicate = false;
}

void dkv_sim_link_close(dkv_sim_node *sn, dkv_link number) {
    dkv_sim_link *link = dkv_map_get(&sn->links, number);
    if (!link) return;
    int side = side_of(number);
    flush_pipe(sn->world, link, side);
    dkv_sim_link_note(sn->world, link, side, DKV_TRACE_LINK_CLOSED);
    dkv_sim_link_push(sn->world, link, side, DKV_SIM_ITEM_CLOSED);
    dkv_sim_link_close_end(sn->world, link, side);
}

void dkv_sim_link_send(dkv_sim_node *sn, dkv_link number, const dkv_message *message) {
    dkv_world *world = sn->world;
    dkv_sim_link *link = dkv_map_get(&sn->links, number);
    if (!link) return;
    int side = side_of(number);
    dkv_sim_pipe *pipe = &link->pipes[side];
    const dkv_sim_observer *observer = &world->observer;
    if (observer->message && !sn->own_disk) {
        observer->message(observer->user, sn->index, link->ends[!side].node, message);
    }
    if (pipe->out.len == 0) {
        if (dkv_sim_make_room(world, (void **)&world->unflushed, world->n_unflushed,
                              &world->unflushed_cap, sizeof *world->unflushed)) {
            return;
        }
        world->unflushed[world->n_unflushed++] = (dkv_sim_unflushed){link, (uint8_t)side};
        link->refs++;
    }
    int err = dkv_wire_put_message(&pipe->out, message);
    pipe->no_duplicate |= message->kind == DKV_MSG_FORWARD || message->kind == DKV_MSG_BROADCAST;
    pipe->no_duplicate |= message->is_tentative || message->terms.kind == DKV_TERMS_OFFER;
    if (err) world->err = err;
}

void dkv_sim_links_flush(dkv_world *world) {
    for (size_t i = 0; i < world->n_unflushed; i++) {
        dkv_sim_link *link = world->unflushed[i].link;
        flush_pipe(world, link, world->unflushed[i].side);
        dkv_sim_link_unref(world, link);
    }
    world->n_unflushed = 0;
}

/* ---- faults ---- */

/* Drops the waiting items that a machine had sent before it lost power. */
static void drop_stalled(dkv_world *world, uint16_t from) {
    for (dkv_sim_link *link = world->links; link; link = link->next) {
        for (int side = 0; side < 2; side++) {
            dkv_sim_pipe *pipe = &link->pipes[side];
            if (link->ends[side].node != from) continue;
            for (; pipe->stalled; pipe->stalled--)
                dkv_sim_spare_item(world, dkv_sim_link_pop(world, pipe));
        }
    }
}

void dkv_sim_links_died(dkv_sim_node *sn) {
    dkv_world *world = sn->world;
    dkv_map links = sn->links;
    sn->links = (dkv_map){0};
    for (size_t i = 0; i < links.cap; i++) {
        dkv_sim_link *link = links.slots[i].value;
        if (!link) continue;
        int side = side_of(links.slots[i].key);
        link->ends[side].open = false;
        if (sn->machine_on) dkv_sim_link_push(world, link, side, DKV_SIM_ITEM_CLOSED);
        dkv_sim_link_unref(world, link);
    }
    dkv_map_free(&links);
    if (!sn->machine_on) drop_stalled(world, sn->index);
}

void dkv_sim_links_release(dkv_world *world) {
    for (dkv_sim_link *link = world->links; link; link = link->next) {
        for (int side = 0; side < 2; side++) {
            dkv_sim_pipe *pipe = &link->pipes[side];
            if (pipe->stalled == 0 || dkv_sim_link_is_blocked(world, link, side)) continue;
            for (; pipe->stalled; pipe->stalled--) schedule_arrival(world, link, side, 0);
        }
    }
}

void dkv_sim_links_free(dkv_world *world) {
    while (world->links) {
        dkv_sim_link *next = world->links->next;
        free_link(world->links);
        world->links = next;
    }
    free_items(world->spare_items);
    world->spare_items = NULL;
    free(world->unflushed);
}

void dkv_world_uncut(dkv_world *world, uint16_t from, uint16_t to) {
    if (dkv_sim_path_uncut(world, from, to)) dkv_sim_links_release(world);
}

void dkv_world_firewall(dkv_world *world, uint16_t node, bool on) {
    world->nodes[node].has_firewall = on;
    world->net_disturbed_at = world->now;
    dkv_trace_kind kind = on ? DKV_TRACE_PARTITION : DKV_TRACE_HEAL;
    dkv_trace_entry entry = {world->now, node, DKV_TRACE_NOBODY, kind, 1, 0, NULL};
    dkv_trace_add(&world->trace, &entry, "accepts %s", on ? "no links" : "links again");
    for (dkv_sim_link *link = world->links; on && link; link = link->next) {
        if (link->ends[1].node == node && !link->is_broken) break_link(world, link);
    }
}

void dkv_world_heal(dkv_world *world) {
    dkv_sim_cuts_free(world);
    dkv_sim_paths_restore(world);
    dkv_sim_links_release(world);
}

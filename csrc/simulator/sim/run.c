/* Lets time pass: takes one event after the other from the queue, and passes it on. */
#include <assert.h>

#include "base/err.h"
#include "sim/port_state.h"

#define RECENT_NS (50 * 1000000LL) /* campaigns look at their nodes at least this often */
#define CATCH_UP_MAX_US 200u       /* for each event that arrived during a pause */

/* ---- events that wait for their process ---- */

bool dkv_world_is_overwhelmed(const dkv_world *world, uint16_t node) {
    int64_t until = world->nodes[node].overwhelmed_until;
    return until && until + RECENT_NS >= world->now;
}

/* An idle process needs no time for an event, unless its CPU is slow. Two kinds of events never
 * wait: the time limit for a new link, which is a timer of the network library, and the end of a
 * sync that the process's own thread performs. */
static bool must_queue(dkv_sim_node *sn, const dkv_sim_event *event) {
    dkv_world *world = sn->world;
    bool is_idle = sn->busy_until <= world->now;
    if (event->has_turn) {
        sn->n_queued--;
        return false;
    }
    if (event->kind == DKV_SIM_CONNECT_EXPIRE || sn->blocking) return false;
    if (is_idle && !sn->event_max_us) return false;
    dkv_sim_event later = *event;
    later.has_turn = true;
    if (!later.queued_ns) later.queued_ns = world->now;
    later.time_ns = is_idle ? world->now : sn->busy_until;
    int64_t max_us = sn->event_max_us ? sn->event_max_us : CATCH_UP_MAX_US;
    sn->busy_until = later.time_ns + dkv_sim_between(world, 1, max_us * 1000);
    dkv_timing timing = dkv_timing_or_default(world->options.timing);
    int64_t pong_ns = dkv_ns_of_ms(timing.silence_ms) - dkv_ns_of_ms(timing.ping_ms);
    if (later.time_ns - later.queued_ns >= 2 * pong_ns) {
        sn->overwhelmed_until = later.time_ns;
    }
    dkv_sim_schedule(world, later);
    sn->n_queued++;
    return true;
}

static void defer(dkv_sim_node *sn, const dkv_sim_event *event) {
    if (dkv_sim_make_room(sn->world, (void **)&sn->deferred, sn->n_deferred, &sn->deferred_cap,
                          sizeof *sn->deferred)) {
        return;
    }
    sn->n_queued -= event->has_turn;
    sn->deferred[sn->n_deferred++] = *event;
}

/* True while the process is paused, or blocked by a sync that this event does not end. */
static bool must_wait(const dkv_sim_node *sn, const dkv_sim_event *event) {
    bool is_done = event->kind == DKV_SIM_DISK_DONE && event->incarnation == sn->incarnation;
    return sn->paused || (sn->blocking && !(is_done && event->job == sn->blocking));
}

/* ---- events ---- */

static void handle(dkv_world *world, const dkv_sim_event *event) {
    dkv_sim_node *sn = event->node < world->n_nodes ? &world->nodes[event->node] : NULL;
    if (sn && must_wait(sn, event)) {
        if (event->kind != DKV_SIM_TICK) defer(sn, event);
        return;
    }
    if (sn && event->kind != DKV_SIM_TICK && must_queue(sn, event)) return;
    switch ((dkv_sim_event_kind)event->kind) {
    case DKV_SIM_TICK:
        assert(sn);
        if (sn->node && event->incarnation == sn->incarnation && event->time_ns == sn->tick_at)
            dkv_sim_tick(sn);
        break;
    case DKV_SIM_DISK_DONE:
        assert(sn);
        if (sn->node && event->incarnation == sn->incarnation) dkv_sim_disk_done(sn, event->job);
        break;
    case DKV_SIM_ARRIVE: dkv_sim_link_arrive(world, event); break;
    case DKV_SIM_CONNECT_EXPIRE: dkv_sim_link_expire(world, event); break;
    case DKV_SIM_BREAK: dkv_sim_link_break(world, event); break;
    case DKV_SIM_ASK: dkv_sim_request_arrive(world, event); break;
    case DKV_SIM_ANSWER: dkv_sim_client_answer(world, event->id); break;
    case DKV_SIM_HEDGE: dkv_sim_client_hedge(world, event->id); break;
    case DKV_SIM_LOOK: dkv_sim_client_look(world, event->id); break;
    case DKV_SIM_RETRY: dkv_sim_client_retry(world, event->id); break;
    case DKV_SIM_GIVE_UP: dkv_sim_client_give_up(world, event->id); break;
    case DKV_SIM_REGISTRY_ASKED: dkv_sim_registry_asked(world, event->question); break;
    case DKV_SIM_REGISTRY_ANSWERS: dkv_sim_registry_answers(world, event->question); break;
    case DKV_SIM_TO_NODE: dkv_sim_socket_reach_node(world, event->id); break;
    case DKV_SIM_TO_CLIENT: dkv_sim_socket_reach_client(world, event->id); break;
    case DKV_SIM_SERVE: dkv_sim_port_serve(sn); break;
    }
}

void dkv_sim_run_one(dkv_world *world) {
    dkv_sim_event event;
    if (!dkv_sim_queue_pop(&world->queue, &event)) return;
    if (event.time_ns > world->now) world->now = event.time_ns;
    world->n_events++;
    handle(world, &event);
}

static bool goes_on(dkv_world *world, int64_t end_ns, uint64_t op) {
    if (world->err || (op != DKV_WORLD_NO_OP && dkv_sim_op_at(world, op)->answered_ns >= 0))
        return false;
    return dkv_sim_queue_next(&world->queue) <= end_ns;
}

bool dkv_world_run_some(dkv_world *world, int64_t end_ns, uint64_t op, uint32_t max) {
    for (uint32_t i = 0; i < max; i++) {
        if (!goes_on(world, end_ns, op)) return false;
        dkv_sim_run_one(world);
    }
    return goes_on(world, end_ns, op);
}

int dkv_world_run_for(dkv_world *world, int64_t ns) {
    int64_t end = world->now + ns;
    while (goes_on(world, end, DKV_WORLD_NO_OP)) dkv_sim_run_one(world);
    if (world->now < end) world->now = end;
    return world->err;
}

int dkv_world_run_until_news(dkv_world *world, int64_t end_ns, uint32_t max) {
    world->has_news = false;
    for (uint32_t i = 0; i < max && !world->has_news; i++) {
        if (!goes_on(world, end_ns, DKV_WORLD_NO_OP))
            return dkv_world_run_for(world, end_ns - world->now);
        dkv_sim_run_one(world);
    }
    return world->err;
}

int dkv_world_run_until_done(dkv_world *world, uint64_t op) {
    assert(op < dkv_world_ops(world));
    while (goes_on(world, INT64_MAX, op)) dkv_sim_run_one(world);
    return world->err;
}

/* Keeps an overload of one queue away from its coordinator (transaction.h, rule 28). That node
 * would spend its time on taking in scripts and refusing them, and finish none.
 *
 * 1. While the coordinator is busy (member/busy.h), the scripts with one stem pass a *gate* at
 *    their entry node. It admits the oldest first, as many at a time as its *window* allows. That
 *    is at least the node's share of WINDOWS, and grows while the replies come quickly.
 * 2. The gate is *overloaded* once a script has run out of time there, or has lost its client after
 *    a long wait. Then those in the first eighth of their time come first. Otherwise every reply
 *    would be late, and a client with a shorter timeout than the node's would get none.
 * 3. An overloaded gate refuses a script after a third of its time, and so stays overloaded.
 *    A client that timed out instead would reconnect, which costs more than its script. */
#include <stdlib.h>

#include "member/stalls.h"
#include "transaction/gate_state.h"

#define BUSY_MS 10u
#define WINDOWS 64u
#define LOOK_MS 100u

/* A stall of this node leaves a backlog before anybody is busy. */
static bool is_busy(const dkv_replica *replica, const dkv_moment *at, uint16_t member) {
    return dkv_peers_busy_ns(replica->options.peers, member) >= dkv_ns_of_ms(BUSY_MS) ||
           dkv_peers_has_just_resumed(replica->options.peers, at);
}

static bool has_room(const dkv_replica *replica, const dkv_moment *at, const dkv_gate *g) {
    unsigned window = 1 + WINDOWS / replica->options.placement->map->n_members + g->growth;
    return g->n_admitted < window ||
           (at->now_ns >= g->overloaded_until_ns && !is_busy(replica, at, g->coordinator));
}

static void refuse_late(dkv_replica *replica, const dkv_moment *at, dkv_gate *g) {
    for (dkv_transaction *t; (t = g->waiting.first) && dkv_gate_has_used(at, t, 3);) {
        if (at->now_ns >= g->overloaded_until_ns && !dkv_gate_is_given_up(at, t)) return;
        dkv_gate_note_overload(at, g);
        t->kept.deadline_ns = at->now_ns; /* or this node would retry it */
        dkv_transaction_refuse_late(
            replica, at, t, "too many scripts are waiting for these keys; nothing was changed");
    }
}

static dkv_transaction *choose(const dkv_moment *at, const dkv_gate *g) {
    dkv_transaction *t = g->waiting.first;
    while (at->now_ns < g->overloaded_until_ns && t->next && dkv_gate_has_used(at, t, 8))
        t = t->next;
    return t;
}

static void gate_del(dkv_replica *replica, task *self) {
    dkv_map_remove(&replica->transactions->gates, ((dkv_gate *)self)->token);
    dkv_replica_task_remove(replica, self);
    free(self);
}

static void gate_due(dkv_replica *replica, const dkv_moment *at, task *self) {
    dkv_gate *g = (dkv_gate *)self;
    refuse_late(replica, at, g);
    while (g->waiting.first && has_room(replica, at, g)) {
        dkv_transaction *t = choose(at, g);
        g->n_admitted++;
        dkv_transaction_move(t, NULL);
        dkv_transaction_renew_begin(at, t);
        t->age = at->wall_ms + 1;
        dkv_replica_task_wake(replica, &t->task, at->now_ns); /* it sets out again */
    }
    if (g->waiting.first) {
        dkv_replica_task_wake(replica, self, at->now_ns + dkv_ns_of_ms(LOOK_MS));
    } else if (!g->n_admitted) {
        gate_del(replica, self);
    }
}

static const dkv_task_kind gate_kind = {.due = gate_due, .del = gate_del};

/* NULL if there is no memory. */
static dkv_gate *gate_new(dkv_replica *replica, uint64_t token) {
    dkv_gate *g = malloc(sizeof *g);
    if (!g) return NULL;
    *g = (dkv_gate){.task.kind = &gate_kind, .token = token};
    if (!dkv_replica_task_set_timer(replica, &g->task, INT64_MAX) &&
        !dkv_map_set(&replica->transactions->gates, token, g))
        return g;
    gate_del(replica, &g->task);
    return NULL;
}

bool dkv_gate_holds(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t,
                    uint16_t coordinator) {
    if (t->gate || !t->has_stem || t->kept.to.link || !t->kept.asked.local.waits_long) return false;
    dkv_gate *g = dkv_map_get(&replica->transactions->gates, t->token);
    if (!g && is_busy(replica, at, coordinator)) g = gate_new(replica, t->token);
    if (!g) return false;
    t->gate = g;
    g->coordinator = coordinator;
    if (!g->waiting.first && has_room(replica, at, g)) {
        g->n_admitted++;
        return false;
    }
    if (!g->waiting.first) dkv_replica_task_wake(replica, &g->task, at->now_ns);
    dkv_transaction_move(t, &g->waiting);
    return true;
}

bool dkv_gates_exist(const dkv_replica *replica) {
    return replica->transactions && replica->transactions->gates.len;
}

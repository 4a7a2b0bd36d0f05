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
#include "transaction/internal.h"

#define BUSY_MS 10u
#define WINDOWS 64u
#define QUICK_MS 500u /* from the gate to the reply */
#define SLOW_MS 800u
#define OVERLOADED_MS 1000u
#define LOOK_MS 100u

typedef struct dkv_gate {
    task task;      /* first */
    uint64_t token; /* in dkv_transactions.gates */
    uint16_t coordinator;
    unsigned n_admitted;
    unsigned growth; /* of the window */
    int64_t overloaded_until_ns;
    dkv_queue waiting;
} gate;

/* A stall of this node leaves a backlog before anybody is busy. */
static bool is_busy(const dkv_replica *replica, const dkv_moment *at, uint16_t member) {
    return dkv_peers_busy_ns(replica->options.peers, member) >= dkv_ns_of_ms(BUSY_MS) ||
           dkv_peers_has_just_resumed(replica->options.peers, at);
}

static bool has_room(const dkv_replica *replica, const dkv_moment *at, const gate *g) {
    unsigned window = 1 + WINDOWS / replica->options.placement->map->n_members + g->growth;
    return g->n_admitted < window ||
           (at->now_ns >= g->overloaded_until_ns && !is_busy(replica, at, g->coordinator));
}

/* Whether the script has used more than its time divided by `parts`. */
static bool has_used(const dkv_moment *at, const dkv_transaction *t, int parts) {
    return parts * (at->now_ns - t->kept.to.begun_ns) > t->kept.deadline_ns - t->kept.to.begun_ns;
}

static bool is_given_up(const dkv_moment *at, const dkv_transaction *t) {
    return has_used(at, t, 2) && !dkv_transaction_is_awaited(at, t);
}

static void note_overload(const dkv_moment *at, gate *g) {
    if (!DKV_PLANTED(QUEUE_TOO_LONG))
        g->overloaded_until_ns = at->now_ns + dkv_ns_of_ms(OVERLOADED_MS);
}

static void refuse_late(dkv_replica *replica, const dkv_moment *at, gate *g) {
    for (dkv_transaction *t; (t = g->waiting.first) && has_used(at, t, 3);) {
        if (at->now_ns >= g->overloaded_until_ns && !is_given_up(at, t)) return;
        note_overload(at, g);
        t->kept.deadline_ns = at->now_ns; /* or this node would retry it */
        dkv_transaction_refuse_late(
            replica, at, t, "too many scripts are waiting for these keys; nothing was changed");
    }
}

static dkv_transaction *choose(const dkv_moment *at, const gate *g) {
    dkv_transaction *t = g->waiting.first;
    while (at->now_ns < g->overloaded_until_ns && t->next && has_used(at, t, 8)) t = t->next;
    return t;
}

static void gate_del(dkv_replica *replica, task *self) {
    dkv_map_remove(&replica->transactions->gates, ((gate *)self)->token);
    dkv_replica_task_remove(replica, self);
    free(self);
}

static void gate_due(dkv_replica *replica, const dkv_moment *at, task *self) {
    gate *g = (gate *)self;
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
static gate *gate_new(dkv_replica *replica, uint64_t token) {
    gate *g = malloc(sizeof *g);
    if (!g) return NULL;
    *g = (gate){.task.kind = &gate_kind, .token = token};
    if (!dkv_replica_task_set_timer(replica, &g->task, INT64_MAX) &&
        !dkv_map_set(&replica->transactions->gates, token, g))
        return g;
    gate_del(replica, &g->task);
    return NULL;
}

bool dkv_gate_holds(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t,
                    uint16_t coordinator) {
    if (t->gate || !t->has_stem || t->kept.to.link || !t->kept.asked.waits_long) return false;
    gate *g = dkv_map_get(&replica->transactions->gates, t->token);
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

void dkv_gate_leave(dkv_replica *replica, const dkv_moment *at, const dkv_transaction *t) {
    gate *g = t->gate;
    if (!g) return;
    if (t->queue != &g->waiting) {
        g->n_admitted--;
        if (g->waiting.first && at->wall_ms < t->age + QUICK_MS) g->growth++;
        if (g->growth && at->wall_ms > t->age + SLOW_MS) g->growth--;
    }
    if (at->now_ns >= t->kept.deadline_ns || is_given_up(at, t)) note_overload(at, g);
    dkv_replica_task_wake(replica, &g->task, at->now_ns);
}

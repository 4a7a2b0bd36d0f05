/* A gate (gate.c), and what the end of a transaction does to it. */
#ifndef DKV_TRANSACTION_GATE_STATE_H
#define DKV_TRANSACTION_GATE_STATE_H

#include "transaction/internal.h"

#define DKV_GATE_QUICK_MS 500u /* from the gate to the reply */
#define DKV_GATE_SLOW_MS 800u
#define DKV_GATE_OVERLOADED_MS 1000u

typedef struct dkv_gate {
    task task;      /* first */
    uint64_t token; /* in dkv_transactions.gates */
    uint16_t coordinator;
    unsigned n_admitted;
    unsigned growth; /* of the window */
    int64_t overloaded_until_ns;
    dkv_queue waiting;
} dkv_gate;

/* Returns true if the transaction must wait. Its timer fires when it may go on. */
bool dkv_gate_holds(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t,
                    uint16_t coordinator);

/* Whether the script has used more than its time divided by `parts`. */
static inline bool dkv_gate_has_used(const dkv_moment *at, const dkv_transaction *t, int parts) {
    return parts * (at->now_ns - t->kept.to.begun_ns) > t->kept.deadline_ns - t->kept.to.begun_ns;
}

static inline bool dkv_gate_is_given_up(const dkv_moment *at, const dkv_transaction *t) {
    return dkv_gate_has_used(at, t, 2) && !dkv_transaction_is_awaited(at, t);
}

static inline void dkv_gate_note_overload(const dkv_moment *at, dkv_gate *g) {
    if (!DKV_PLANTED(QUEUE_TOO_LONG))
        g->overloaded_until_ns = at->now_ns + dkv_ns_of_ms(DKV_GATE_OVERLOADED_MS);
}

/* Call it when a transaction ends, before its reply. */
static inline void dkv_gate_leave(dkv_replica *replica, const dkv_moment *at,
                                  const dkv_transaction *t) {
    dkv_gate *g = t->gate;
    if (!g) return;
    if (t->queue != &g->waiting) {
        g->n_admitted--;
        if (g->waiting.first && at->wall_ms < t->age + DKV_GATE_QUICK_MS) g->growth++;
        if (g->growth && at->wall_ms > t->age + DKV_GATE_SLOW_MS) g->growth--;
    }
    if (at->now_ns >= t->kept.deadline_ns || dkv_gate_is_given_up(at, t))
        dkv_gate_note_overload(at, g);
    dkv_replica_task_wake(replica, &g->task, at->now_ns);
}

#endif

/* Starts operations: those of a new batch, the next one of a series, and those whose turn in a
 * window has come (window.h). */
#include <stdlib.h>

#include "client/internal.h"
#include "wire/wire.h"

/* ---- starting an operation ---- */

/* As dkv_ring_relay. */
static void use_relay(flight *f, target *relay) {
    if (!relay || f->n_replicas == 1 || f->replicas[0] == relay) return;
    f->displaced = f->replicas[f->n_replicas - 1];
    memmove(f->replicas + 1, f->replicas, (f->n_replicas - 1u) * sizeof(target *));
    f->replicas[0] = relay;
}

/* Counts a write that all replicas must confirm. If many are usually in flight, the client's relay
 * gets it, unless it is large and would fill a message alone. Returns the target in whose window it
 * counts (rule 1 of window.h). With teams there is no relay, and a team has one first replica. */
static target *count_write(dkv_client *client, flight *f) {
    const dkv_request *request = &f->op->request;
    client->writes++;
    client->writes_mean += client->writes - client->writes_mean / RELAY_SAMPLES;
    bool are_many = client->writes_mean >= RELAY_MIN * RELAY_SAMPLES;
    target *relay = dkv_client_view(client)->relay;
    if (are_many && !request->copies && request->value.len <= DKV_WIRE_LARGE) use_relay(f, relay);
    return relay && (are_many || f->op->is_bulk) ? relay : f->replicas[0];
}

static void flight_start(dkv_client *client, flight *f) {
    const dkv_request *request = &f->op->request;
    int64_t now_ns = dkv_monotonic_ns();
    uint32_t timeout_ms = request->timeout_ms ? request->timeout_ms : client->timeout_ms;
    bool is_wait = request->op == DKV_OP_WAIT;
    if (is_wait) {
        timeout_ms += WAIT_GRACE_MS;
    } else if (dkv_op_writes(request->op)) {
        timeout_ms += WRITE_GRACE_MS;
    } else {
        client->stats.reads++;
        client->hedge_credit += client->hedge_credit < HEDGES_SAVED_MAX * READS_PER_HEDGE;
    }
    f->time_ns = dkv_ns_of_ms(timeout_ms);
    f->started = true;
    target *t = f->needs_all ? count_write(client, f) : f->replicas[0];
    int err = dkv_timers_set(&client->timers, &f->timer, now_ns + f->time_ns);
    if (!err && !is_wait) err = dkv_window_enter(client, t, f, now_ns);
    if (err) {
        dkv_client_flight_fail(client, f, err, dkv_err_sentence(err));
    } else if (is_wait || f->turn.phase == TURN_RUNS) {
        dkv_client_flight_run(client, f, now_ns);
    }
}

void dkv_client_admit(dkv_client *client, window *w) {
    flight *f;
    int64_t now_ns = dkv_monotonic_ns();
    while ((f = dkv_window_next(client, w, now_ns))) {
        if (f->turn.phase == TURN_RUNS) {
            dkv_client_flight_run(client, f, now_ns);
        } else {
            dkv_client_flight_shed(client, f);
        }
    }
}

/* ---- batches ---- */

/* Continues a series with its next operation, or ends it. */
static void continue_series(dkv_client *client, batch *b) {
    flight *f = &b->flights[0];
    b->op_ended = false;
    if (!b->next_op || !b->next_op(b->next_op_user, f->op)) {
        dkv_client_flight_hand_back(client, f);
        return;
    }
    dkv_client_flight_init(client, dkv_client_view(client), b, f, f->op);
    b->next = f->err ? b->n : 0; /* an invalid request never starts */
    if (f->err) dkv_client_flight_refuse(client, f);
}

void dkv_client_batch_settle(dkv_client *client, batch *b) {
    if (b->op_ended) continue_series(client, b);
    while (b->next < b->n) {
        flight *f = &b->flights[b->next++];
        if (f->op) flight_start(client, f);
    }
    if (b->undone > 0) return;
    list_remove(&b->unsettled);
    list_remove(&b->node);
    free(b);
}

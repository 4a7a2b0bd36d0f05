#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "base/err.h"
#include "client/internal.h"
#include "rpc/boot.h"
#include "wire/wire.h"

/* ---- lifecycle ------------------------------------------------------------------------------ */

/* Call it before anything else. In the child of a fork, the first call opens the client again. If
 * that is impossible, returns true. */
static bool is_forked(dkv_client *client) {
    return client->forks != dkv_client_forks() && dkv_client_reopen(client) != DKV_OK;
}

/* Other characters cannot be sent. */
static bool is_printable(const char *text) {
    for (const char *c = text; *c; c++) {
        if (*c < ' ' || *c > '~') return false;
    }
    return true;
}

static int check_login(const dkv_client_options *options, char *why) {
    const char *problem = NULL;
    if (!options->user && !options->password) return DKV_OK;
    if (!options->user || !options->password) {
        problem = "a user needs a password, and a password needs a user";
    } else if (!options->tls.authority) {
        problem = "a password is only sent over encrypted connections: use `tls`, too";
    } else if (!is_printable(options->user) || !is_printable(options->password)) {
        problem = "names and passwords of users consist of printable ASCII characters";
    }
    if (problem) snprintf(why, DKV_DETAIL_MAX, "%s", problem);
    return problem ? DKV_ERR_INVALID : DKV_OK;
}

static int check_options(const dkv_client_options *options, char *why) {
    int err = check_login(options, why);
    if (err) return err;
    if (options->timeout_ms <= DKV_TIMEOUT_MAX_MS) return DKV_OK;
    snprintf(why, DKV_DETAIL_MAX, "a timeout must be at most %u milliseconds, not %u",
             DKV_TIMEOUT_MAX_MS, options->timeout_ms);
    return DKV_ERR_INVALID;
}

static int client_alloc(const dkv_client_options *options, dkv_client **out, char *why) {
    dkv_client *client = calloc(1, sizeof *client);
    if (!client) return DKV_ERR_NO_MEMORY;
    int err = dkv_transport_init(&client->transport, &client->mutex);
    if (!err && options->tls.authority)
        err = dkv_transport_encrypt(&client->transport, options, why);
    if (err) {
        dkv_transport_free(&client->transport);
        free(client);
        return err;
    }
    client->events = &dkv_client_flight_events;
    client->timeout_ms = options->timeout_ms ? options->timeout_ms : DKV_TIMEOUT_DEFAULT_MS;
    client->hedges = options->hedge_ms == 0;
    client->hedge_ns = (client->hedges ? HEDGE_MAX_MS : options->hedge_ms) * DKV_NS_PER_MS;
    client->silence_ns = options->silence_ms ? dkv_ns_of_ms(options->silence_ms) : SILENCE_MAX_NS;
    client->hedge_credit = HEDGES_SAVED_MAX * READS_PER_HEDGE;
    client->number = options->number ? options->number : dkv_boot_id();
    if (!client->number && getrandom(&client->number, sizeof client->number, 0) < 0) abort();
    client->interrupted = options->interrupted;
    client->interrupted_user = options->interrupted_user;
    client->clock_gap_ms = dkv_clock_gap_ms();
    dkv_lock_init(&client->mutex);
    dkv_client_init_lists(client);
    dkv_client_register(client);
    *out = client;
    return DKV_OK;
}

static bool names_registry(const char *seeds) {
    return strncmp(seeds, DKV_REGISTRY_SCHEME, strlen(DKV_REGISTRY_SCHEME)) == 0;
}

static int ask_registry(const dkv_client_options *options, dkv_buf *out, char *why) {
    const dkv_grpc *grpc;
    int err = dkv_grpc_load(&grpc, why);
    return err ? err : grpc->ask_registry(options, out, why);
}

int dkv_client_new(const dkv_client_options *options, dkv_client **out, char *why) {
    dkv_client *client;
    int err = check_options(options, why);
    if (err) return err;
    dkv_buf found = {0};
    bool has_registry = names_registry(options->seeds);
    if (has_registry) err = ask_registry(options, &found, why);
    if (!err) err = client_alloc(options, &client, why);
    if (!err) {
        const char *seeds = has_registry ? (const char *)found.data : options->seeds;
        err = dkv_client_fetch_map(client, seeds, why);
        if (err) dkv_client_del(client);
    }
    dkv_buf_free(&found);
    if (err == DKV_ERR_NO_MEMORY) snprintf(why, DKV_DETAIL_MAX, "%s", dkv_err_sentence(err));
    if (!err) *out = client;
    return err;
}

/* Cancels `f`, and its series if it has one. If the last operation of a series has already ended,
 * its results stay; dkv_client_settle then returns the operation to the caller. */
static void give_up(dkv_client *client, flight *f, const char *why) {
    f->batch->next_op = NULL;
    if (!f->batch->op_ended) dkv_client_flight_fail(client, f, DKV_ERR_CANCELLED, why);
}

/* Starts with the last operation: cancelling one lets a later one start. */
static void batch_give_up(dkv_client *client, batch *b, const char *why) {
    for (size_t i = b->n; i-- > 0;) {
        if (b->flights[i].op) give_up(client, &b->flights[i], why);
    }
}

static void close_locked(dkv_client *client) {
    client->closed = true;
    for (list_node *node = client->batches.head.next; node != &client->batches.head;
         node = node->next) {
        batch_give_up(client, LIST_OWNER(node, batch, node), "the client was closed");
    }
    dkv_client_settle(client);
    dkv_transport_wake(&client->transport);
}

void dkv_client_close(dkv_client *client) {
    if (is_forked(client)) return;
    dkv_client_lock(client);
    close_locked(client);
    dkv_client_unlock(client);
}

void dkv_client_del(dkv_client *client) {
    if (!client) return;
    bool is_lost = is_forked(client); /* gRPC cannot free anything in the child */
    dkv_client_unregister(client);
    if (is_lost) return;
    dkv_client_lock(client);
    close_locked(client);
    for (target *t = client->targets; t; t = t->next) dkv_client_target_close(t);
    dkv_transport_free(&client->transport);
    dkv_client_unlock(client);
    dkv_client_views_free(client);
    dkv_map_free(&client->attempts);
    dkv_map_free(&client->bulk_writes);
    dkv_timers_free(&client->timers);
    dkv_buf_free(&client->scratch);
    dkv_lock_free(&client->mutex);
    free(client);
}

/* ---- operations ----------------------------------------------------------------------------- */

static batch *batch_new(dkv_client *client, dkv_client_op *ops, size_t n) {
    if (n > (SIZE_MAX - sizeof(batch)) / sizeof(flight)) return NULL;
    batch *b = calloc(1, sizeof *b + n * sizeof(flight));
    if (!b) return NULL;
    b->n = n;
    b->undone = n;
    const view *v = dkv_client_read_begin(client);
    for (size_t i = 0; i < n; i++) dkv_client_flight_init(client, v, b, &b->flights[i], &ops[i]);
    dkv_client_read_end(client);
    return b;
}

/* Starts the operations of `b`, and sends them. Takes `b` in any case. The mutex is held. */
static int batch_start(dkv_client *client, batch *b) {
    dkv_client_catch_up(client);
    if (client->closed) {
        for (size_t i = 0; i < b->n; i++) b->flights[i].op->internal = NULL;
        free(b);
        return DKV_ERR_PRECONDITION;
    }
    list_add(&client->batches, &b->node);
    for (size_t i = 0; i < b->n; i++) {
        flight *f = &b->flights[i];
        if (f->err) dkv_client_flight_refuse(client, f);
    }
    if (client->gathering) { /* the polling thread sends it, with those of other threads */
        list_add(&client->unsettled, &b->unsettled);
        return DKV_OK;
    }
    dkv_client_batch_settle(client, b);
    dkv_client_send(client);
    dkv_client_settle(client);
    return DKV_OK;
}

int dkv_client_start(dkv_client *client, dkv_client_op *ops, size_t n) {
    if (is_forked(client)) return DKV_ERR_PRECONDITION;
    if (n == 0) return DKV_OK;
    batch *b = batch_new(client, ops, n);
    if (!b) return DKV_ERR_NO_MEMORY;
    dkv_client_lock(client);
    int err = batch_start(client, b);
    dkv_client_unlock(client);
    return err;
}

int dkv_client_start_series(dkv_client *client, dkv_client_op *op, dkv_client_next_op next_op,
                            void *user) {
    if (is_forked(client)) return DKV_ERR_PRECONDITION;
    batch *b = batch_new(client, op, 1);
    if (!b) return DKV_ERR_NO_MEMORY;
    b->next_op = next_op;
    b->next_op_user = user;
    dkv_client_lock(client);
    int err = batch_start(client, b);
    dkv_client_unlock(client);
    return err;
}

static flight *flight_of(const dkv_client_op *op) {
    return op->internal;
}

static void set_waiter(dkv_client_op *ops, size_t n, waiter *w) {
    for (size_t i = 0; i < n; i++) {
        if (flight_of(&ops[i])) flight_of(&ops[i])->batch->waiter = w;
    }
}

static size_t count_undone(const dkv_client_op *ops, size_t n) {
    size_t undone = 0;
    for (size_t i = 0; i < n; i++) undone += !ops[i].done;
    return undone;
}

/* As dkv_client_wait, but the mutex is held at the start and released at the end. */
static bool wait_locked(dkv_client *client, dkv_client_op *ops, size_t n, uint32_t wait_ms) {
    waiter w = {.ops = ops, .n = n, .left = count_undone(ops, n)};
    set_waiter(ops, n, &w);
    if (dkv_client_await(client, &w, dkv_monotonic_ns() + wait_ms * DKV_NS_PER_MS)) return true;
    set_waiter(ops, n, NULL);
    dkv_client_unlock(client);
    return false;
}

bool dkv_client_wait(dkv_client *client, dkv_client_op *ops, size_t n, uint32_t wait_ms) {
    if (is_forked(client)) return false;
    dkv_client_lock(client);
    return wait_locked(client, ops, n, wait_ms);
}

static bool note_ended(const dkv_client_op *ops, dkv_op_phase *phases, size_t n) {
    bool any = false;
    for (size_t i = 0; i < n; i++) {
        if (phases[i] == DKV_OP_RUNS && ops[i].done) phases[i] = DKV_OP_HAS_ENDED;
        any |= phases[i] == DKV_OP_HAS_ENDED;
    }
    return any;
}

void dkv_client_wait_any(dkv_client *client, dkv_client_op *ops, dkv_op_phase *phases, size_t n,
                         uint32_t wait_ms) {
    if (is_forked(client)) return;
    dkv_client_lock(client);
    if (!note_ended(ops, phases, n)) {
        waiter w = {.ops = ops, .n = n, .left = 1};
        set_waiter(ops, n, &w);
        int64_t until_ns = dkv_monotonic_ns() + wait_ms * DKV_NS_PER_MS;
        if (dkv_client_await(client, &w, until_ns)) dkv_client_lock(client);
        set_waiter(ops, n, NULL);
        note_ended(ops, phases, n);
    }
    dkv_client_unlock(client);
}

int dkv_client_run(dkv_client *client, dkv_client_op *op, uint32_t wait_ms, bool *done) {
    if (is_forked(client)) return DKV_ERR_PRECONDITION;
    batch *b = batch_new(client, op, 1);
    if (!b) return DKV_ERR_NO_MEMORY;
    dkv_client_lock(client);
    int err = batch_start(client, b);
    if (err) {
        dkv_client_unlock(client);
    } else {
        *done = wait_locked(client, op, 1, wait_ms);
    }
    return err;
}

void dkv_client_abandon(dkv_client *client, dkv_client_op *ops, size_t n) {
    if (is_forked(client)) return;
    dkv_client_lock(client);
    /* Start with the last one: cancelling an operation lets a later one start. */
    for (size_t i = n; i-- > 0;) {
        flight *f = flight_of(&ops[i]);
        if (f) give_up(client, f, "the caller cancelled the operation");
    }
    dkv_client_settle(client);
    dkv_client_unlock(client);
}

/* ---- event loops ---------------------------------------------------------------------------- */

int dkv_client_fd(dkv_client *client) {
    return is_forked(client) ? -1 : dkv_transport_fd(&client->transport);
}

int64_t dkv_client_turn(dkv_client *client, bool receives, void (*collect)(void *user),
                        void *user) {
    if (is_forked(client)) return INT64_MAX;
    dkv_client_lock(client);
    client->has_event_loop = true;
    if (receives) dkv_client_receive(client);
    if (collect) collect(user);
    int64_t due_ns = dkv_client_due(client);
    bool awaits_answers = !list_is_empty(&client->batches) || client->asks_map;
    int64_t transport_ns = dkv_transport_due(&client->transport, awaits_answers);
    dkv_client_unlock(client);
    return transport_ns < due_ns ? transport_ns : due_ns;
}

/* ---- statistics and the ring ---------------------------------------------------------------- */

dkv_version dkv_client_last_seen(dkv_client *client) {
    if (is_forked(client)) return (dkv_version){0};
    dkv_client_lock(client);
    dkv_version seen = client->writer.last_seen;
    dkv_client_unlock(client);
    return seen;
}

dkv_client_stats dkv_client_stats_get(dkv_client *client) {
    if (is_forked(client)) return (dkv_client_stats){0};
    dkv_client_lock(client);
    dkv_client_stats stats = client->stats;
    dkv_client_unlock(client);
    return stats;
}

void dkv_client_keep_connections(dkv_client *client) {
    if (is_forked(client)) return;
    dkv_client_lock(client);
    if (!client->closed) dkv_native_loop_keep_connections(client->transport.native);
    dkv_client_unlock(client);
}

int dkv_client_cut(dkv_client *client, const char *requests, const char *answers) {
    if (is_forked(client)) return DKV_OK;
    dkv_client_lock(client);
    int err =
        client->closed ? DKV_OK : dkv_native_loop_cut(client->transport.native, requests, answers);
    dkv_client_unlock(client);
    return err;
}

uint64_t dkv_client_epoch(dkv_client *client) {
    if (is_forked(client)) return 0;
    dkv_client_lock(client);
    uint64_t epoch = client->latest_epoch;
    dkv_client_unlock(client);
    return epoch;
}

/* Asks `node` for its map, and uses it if it is later. */
static int update_view(dkv_client *client, const char *node, uint32_t timeout_ms) {
    dkv_member_call asked = {.node = node};
    dkv_client_call_members(client, "/dkv.v1.KV/Map", timeout_ms, &asked, 1);
    int err = asked.err;
    dkv_cluster_map *map;
    if (!err) err = dkv_wire_get_map(dkv_buf_slice(&asked.reply), &map);
    if (!err) {
        err = dkv_client_view_update(client, map);
        dkv_cluster_map_del(map);
    }
    dkv_buf_free(&asked.reply);
    return err;
}

int dkv_client_update(dkv_client *client, const char *node, uint32_t timeout_ms) {
    if (is_forked(client)) return DKV_ERR_PRECONDITION;
    dkv_client_lock(client);
    int err = client->closed ? DKV_ERR_PRECONDITION : update_view(client, node, timeout_ms);
    dkv_client_settle(client);
    dkv_client_unlock(client);
    return err;
}

uint64_t dkv_client_users_sum(const dkv_client *client) {
    return client->users_sum;
}

int dkv_client_map(dkv_client *client, dkv_cluster_map **out) {
    if (is_forked(client)) return DKV_ERR_PRECONDITION;
    int err = DKV_OK;
    dkv_client_lock(client);
    while (!err && client->asks_map && !client->closed) { /* until MAP_TIMEOUT_MS at most */
        waiter w = {.left = 1};
        err = dkv_client_await_interruptible(client, &w, dkv_monotonic_ns() + DKV_NS_PER_MS);
    }
    if (!err) err = dkv_cluster_map_clone(dkv_client_view(client)->map, out);
    dkv_client_unlock(client);
    return err;
}

const dkv_ring *dkv_client_ring(dkv_client *client) {
    return dkv_client_view(client)->ring;
}

/* ---- calls ---------------------------------------------------------------------------------- */

static void refuse_all(dkv_member_call *questions, size_t n, const char *why) {
    for (size_t i = 0; i < n; i++) {
        questions[i].err = DKV_ERR_PRECONDITION;
        snprintf(questions[i].why, DKV_DETAIL_MAX, "%s", why);
    }
}

void dkv_client_call(dkv_client *client, const char *method, uint32_t timeout_ms,
                     dkv_member_call *questions, size_t n) {
    if (is_forked(client)) {
        refuse_all(questions, n, DKV_GRPC_FORKED);
        return;
    }
    dkv_client_lock(client);
    if (client->closed) {
        refuse_all(questions, n, "the client is closed");
    } else {
        dkv_client_call_members(client, method, timeout_ms ? timeout_ms : client->timeout_ms,
                                questions, n);
    }
    dkv_client_unlock(client);
}

/* Unary calls: fetching the map from the seeds, and calls to single members. The struct `ask` is
 * one call. It lives until the call has ended, even if no thread waits for it any more. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "client/internal.h"
#include "wire/wire.h"

#define SEEDS_MAX 64u
#define CROWDED_NS (1000 * DKV_NS_PER_MS)   /* a connection that is refused fails sooner */
#define RETRY_PAUSE_NS (50 * DKV_NS_PER_MS) /* longer than connecting to a running node takes */

typedef struct ask {
    dkv_client *client;
    waiter *waiter; /* NULL: no thread waits any more */
    bool done;
    int err;
    dkv_reason reason;
    char detail[DKV_DETAIL_MAX];
    dkv_buf reply;
} ask;

static void ask_free(ask *a) {
    dkv_buf_free(&a->reply);
    free(a);
}

static void on_answer(void *user, int err, const char *detail, dkv_slice bytes) {
    ask *a = user;
    if (!a->waiter) {
        ask_free(a);
        return;
    }
    a->done = true;
    a->err = err ? err : dkv_buf_append(&a->reply, bytes);
    if (err) a->reason = dkv_wire_get_reason(err, detail, bytes);
    snprintf(a->detail, sizeof a->detail, "%s", *detail ? detail : dkv_err_sentence(a->err));
    dkv_client_waiter_tick(a->client, a->waiter);
}

static int ask_new(dkv_client *client, dkv_endpoint *endpoint, const char *method,
                   dkv_slice request, uint32_t timeout_ms, waiter *w, ask **out) {
    ask *a = calloc(1, sizeof *a);
    if (!a) return DKV_ERR_NO_MEMORY;
    a->client = client;
    a->waiter = w;
    int err = dkv_endpoint_call(endpoint, method, request, timeout_ms, on_answer, a);
    if (err) {
        ask_free(a);
        return err;
    }
    *out = a;
    return DKV_OK;
}

/* Stops waiting for a call; its answer is lost. Accepts NULL. */
static void ask_drop(ask *a) {
    if (!a) return;
    a->waiter = NULL;
    if (a->done) ask_free(a);
}

/* ---- members -------------------------------------------------------------------------------- */

static int ask_member(dkv_client *client, const char *method, uint32_t timeout_ms,
                      dkv_member_call *q, waiter *w, ask **out) {
    int member = dkv_cluster_map_find(dkv_client_view(client)->map, q->node);
    if (member < 0) {
        snprintf(q->why, DKV_DETAIL_MAX, "the cluster has no node \"%.64s\"", q->node);
        return DKV_ERR_NOT_FOUND;
    }
    target *t = dkv_client_view(client)->targets[member];
    if (!t->endpoint.address[0]) {
        snprintf(q->why, DKV_DETAIL_MAX, "%.64s: it has no address in the cluster map", q->node);
        return DKV_ERR_UNAVAILABLE;
    }
    dkv_slice request = dkv_client_address_call(client, method, q->request);
    int err = ask_new(client, &t->endpoint, method, request, timeout_ms, w, out);
    if (err) snprintf(q->why, DKV_DETAIL_MAX, "%s", dkv_err_sentence(err));
    return err;
}

/* Moves the result of a call to its question. `waited` is the result of the wait. */
static void take_answer(dkv_member_call *q, ask *a, int waited) {
    q->err = a->done ? a->err : waited ? waited : DKV_ERR_DEADLINE;
    if (!q->err) q->err = dkv_buf_append(&q->reply, dkv_buf_slice(&a->reply));
    q->reason = a->reason;
    const char *why = a->done ? a->detail : dkv_err_sentence(q->err);
    q->err = dkv_client_member_err(q->err, &why);
    if (q->err) snprintf(q->why, DKV_DETAIL_MAX, "%s", why);
    ask_drop(a);
}

/* Performs the calls whose `err` is `which`. */
static void ask_those(dkv_client *client, const char *method, int64_t deadline_ns,
                      dkv_member_call *questions, size_t n, int which) {
    waiter w = {0};
    int64_t left_ms = (deadline_ns - dkv_monotonic_ns()) / DKV_NS_PER_MS;
    uint32_t timeout_ms = left_ms > 0 ? (uint32_t)left_ms : 1;
    ask **asks = calloc(n ? n : 1, sizeof *asks);
    for (size_t i = 0; i < n; i++) {
        dkv_member_call *q = &questions[i];
        if (q->err != which) continue;
        q->err = asks ? ask_member(client, method, timeout_ms, q, &w, &asks[i]) : DKV_ERR_NO_MEMORY;
        if (!q->err) w.left++;
    }
    int waited =
        dkv_client_await_interruptible(client, &w, deadline_ns + WRITE_GRACE_MS * DKV_NS_PER_MS);
    for (size_t i = 0; asks && i < n; i++) {
        if (asks[i]) take_answer(&questions[i], asks[i], waited);
    }
    free(asks);
}

/* Makes gRPC reconnect at once to the members that could not be reached with it. False if there
 * are none: dkv's own protocol connects again for each call. */
static bool reconnect(const dkv_client *client, const dkv_member_call *questions, size_t n) {
    bool any = false;
    for (size_t i = 0; i < n; i++) {
        if (questions[i].err != DKV_ERR_UNAVAILABLE) continue;
        int member = dkv_cluster_map_find(dkv_client_view(client)->map, questions[i].node);
        target *t = member < 0 ? NULL : dkv_client_view(client)->targets[member];
        if (!t || !t->endpoint.uses_grpc) continue;
        dkv_endpoint_retry_now(&t->endpoint);
        any = true;
    }
    return any;
}

/* Calls an unreachable node a second time: while gRPC waits before it reconnects, it fails every
 * call, even if the node is back. */
void dkv_client_call_members(dkv_client *client, const char *method, uint32_t timeout_ms,
                             dkv_member_call *questions, size_t n) {
    int64_t deadline_ns = dkv_monotonic_ns() + timeout_ms * DKV_NS_PER_MS;
    for (size_t i = 0; i < n; i++) questions[i].err = DKV_OK;
    ask_those(client, method, deadline_ns, questions, n, DKV_OK);
    int64_t again_ns = dkv_monotonic_ns() + RETRY_PAUSE_NS;
    if (again_ns >= deadline_ns || !reconnect(client, questions, n)) return;
    waiter pause = {.left = 1};
    if (dkv_client_await_interruptible(client, &pause, again_ns)) return;
    ask_those(client, method, deadline_ns, questions, n, DKV_ERR_UNAVAILABLE);
}

/* ---- seeds ---------------------------------------------------------------------------------- */

typedef struct seed {
    char address[DKV_ADDRESS_MAX + 1];
    dkv_endpoint endpoint;
    ask *ask;
    int64_t asked_ns;
    int err; /* not 0: the seed has failed */
} seed;

typedef struct seeds {
    seed *all;
    size_t n;
    size_t asked; /* number of seeds that were asked */
    size_t failed;
} seeds;

static int check_address(const char *address, char *why) {
    dkv_member probe = {.id = "seed", .address = (char *)address};
    if (*address && dkv_member_check(&probe, NULL, 0) == DKV_OK) return DKV_OK;
    snprintf(why, DKV_DETAIL_MAX,
             "\"%.128s\" is not an address of the form host:port, with a port of 1 to 65,535",
             address);
    return DKV_ERR_INVALID;
}

/* Copies the text up to the next comma, without surrounding spaces. */
static void next_address(const char **text, char address[DKV_ADDRESS_MAX + 1]) {
    const char *from = *text + strspn(*text, " ");
    const char *comma = strchrnul(from, ',');
    const char *end = comma;
    while (end > from && end[-1] == ' ') end--;
    snprintf(address, DKV_ADDRESS_MAX + 1, "%.*s", (int)(end - from), from);
    *text = *comma ? comma + 1 : comma;
}

static int parse_seeds(const char *text, seeds *out, char *why) {
    size_t n = 1;
    for (const char *c = text; *c; c++) n += *c == ',';
    if (n > SEEDS_MAX) {
        snprintf(why, DKV_DETAIL_MAX, "%zu addresses to connect to; at most %u are allowed", n,
                 SEEDS_MAX);
        return DKV_ERR_INVALID;
    }
    seed *all = calloc(n, sizeof *all);
    if (!all) return DKV_ERR_NO_MEMORY;
    for (size_t i = 0; i < n; i++) {
        next_address(&text, all[i].address);
        int err = check_address(all[i].address, why);
        if (err) {
            free(all);
            return err;
        }
    }
    *out = (seeds){.all = all, .n = n};
    return DKV_OK;
}

static void seeds_free(seeds *s) {
    for (size_t i = 0; i < s->n; i++) {
        ask_drop(s->all[i].ask);
        dkv_endpoint_close(&s->all[i].endpoint);
    }
    free(s->all);
}

static void ask_through(dkv_client *client, seeds *s, seed *next, bool uses_grpc, waiter *w) {
    next->asked_ns = dkv_monotonic_ns();
    dkv_endpoint_init(&next->endpoint, &client->transport, next->address, uses_grpc);
    next->err = ask_new(client, &next->endpoint, "/dkv.v1.KV/Map", (dkv_slice){0},
                        client->timeout_ms, w, &next->ask);
    s->failed += next->err != 0;
}

static void ask_seed(dkv_client *client, seeds *s, seed *next, waiter *w) {
    ask_through(client, s, next, false, w);
}

/* Asks a seed again whose answer has arrived. */
static void ask_again(dkv_client *client, seeds *s, seed *one, bool uses_grpc, waiter *w) {
    ask_drop(one->ask);
    one->ask = NULL;
    dkv_endpoint_close(&one->endpoint); /* it would fail new calls for a while */
    ask_through(client, s, one, uses_grpc, w);
}

/* Whether the seed may speak only gRPC. */
static bool needs_grpc(const seed *one) {
    return one->ask->err == DKV_ERR_PROTOCOL && !one->endpoint.uses_grpc;
}

static int use_map(dkv_client *client, const seed *from, char *why) {
    dkv_cluster_map *map;
    int64_t now_ms = (int64_t)dkv_wire_get_map_time(dkv_buf_slice(&from->ask->reply));
    if (now_ms) client->writer.cluster_ms = now_ms - dkv_monotonic_ns() / DKV_NS_PER_MS;
    client->writer.takes_marked = dkv_wire_get_map_takes_marked(dkv_buf_slice(&from->ask->reply));
    client->writer.takes_tickets = dkv_wire_get_map_takes_tickets(dkv_buf_slice(&from->ask->reply));
    client->users_sum = dkv_wire_get_map_users(dkv_buf_slice(&from->ask->reply));
    int err = dkv_wire_get_map(dkv_buf_slice(&from->ask->reply), &map);
    if (!err) {
        err = dkv_client_view_set(client, map);
        dkv_cluster_map_del(map);
    }
    if (err == DKV_ERR_INVALID) err = DKV_ERR_PROTOCOL;
    if (err) snprintf(why, DKV_DETAIL_MAX, "%s: its cluster map is invalid", from->address);
    return err;
}

/* Keeps the seeds as gateways, and the one that has answered as the address of a single node. */
static int keep_seeds(dkv_client *client, const seeds *s, const seed *first) {
    const dkv_cluster_map *map = dkv_client_view(client)->map;
    dkv_gateways *to = &client->transport.gateways;
    to->addresses = calloc(s->n, sizeof *to->addresses);
    if (!to->addresses) return DKV_ERR_NO_MEMORY;
    for (; to->n < s->n; to->n++) {
        memcpy(to->addresses[to->n], s->all[to->n].address, sizeof *to->addresses);
    }
    to->first = (size_t)(first - s->all);
    to->cluster_id = map->cluster_id;
    dkv_gateways_compare(to, map);
    dkv_endpoint *only = &client->targets->endpoint;
    if (map->n_members == 1 && only->uses_grpc == first->endpoint.uses_grpc)
        only->given = to->addresses[to->first];
    return DKV_OK;
}

/* Whether the seed accepted the connection, but had no time for it: thousands of clients may be
 * connecting. */
static bool is_crowded(const seed *one) {
    return one->ask->err == DKV_ERR_UNAVAILABLE && dkv_monotonic_ns() - one->asked_ns > CROWDED_NS;
}

/* Looks for a seed that has answered with the map. Returns NULL if there is none. Asks crowded
 * seeds again. */
static const seed *find_answer(dkv_client *client, seeds *s, waiter *w) {
    for (size_t i = 0; i < s->asked; i++) {
        seed *one = &s->all[i];
        if (one->err || !one->ask->done) continue;
        if (!one->ask->err) return one;
        if (needs_grpc(one) || is_crowded(one)) {
            ask_again(client, s, one, one->endpoint.uses_grpc || needs_grpc(one), w);
            continue;
        }
        one->err = one->ask->err;
        s->failed++;
    }
    return NULL;
}

/* ---- seeds of another cluster ---- */

static bool is_member(const dkv_client *client, const char *address) {
    const dkv_cluster_map *map = dkv_client_view(client)->map;
    DKV_EACH_MEMBER(i, map) {
        if (strcmp(map->members[i].address, address) == 0) return true;
        if (strcmp(map->members[i].plain, address) == 0) return true;
    }
    return false;
}

/* Whether a seed, whose answer has arrived, belongs to the cluster of the map. Takes its map if the
 * first seed lacks members of it (ring/map_mark.h). */
static int compare_seed(dkv_client *client, const seed *first, const seed *other, char *why) {
    const dkv_cluster_map *map = dkv_client_view(client)->map;
    dkv_cluster_map *others;
    if (other->ask->err || dkv_wire_get_map(dkv_buf_slice(&other->ask->reply), &others)) {
        return DKV_OK;
    }
    bool same = dkv_cluster_map_same_cluster(map, others);
    if (same && dkv_map_lacks_members(map, dkv_map_mark_of(others)))
        dkv_client_view_update(client, others);
    dkv_cluster_map_del(others);
    if (same) return DKV_OK;
    snprintf(why, DKV_DETAIL_MAX,
             "%.100s and %.100s belong to different clusters; name only nodes of one cluster",
             first->address, other->address);
    return DKV_ERR_INVALID;
}

/* Seeds that the map does not contain may belong to another cluster, or be other names of members.
 * Asks them too, and waits for a moment. A seed that does not answer is not checked. */
static int check_other_seeds(dkv_client *client, seeds *s, const seed *first, int64_t deadline_ns,
                             waiter *w, char *why) {
    int64_t until_ns = dkv_monotonic_ns() + client->silence_ns;
    if (until_ns > deadline_ns) until_ns = deadline_ns;
    for (size_t i = s->asked; i < s->n; i++) {
        if (!is_member(client, s->all[i].address)) ask_seed(client, s, &s->all[i], w);
    }
    for (size_t i = 0; i < s->n; i++) {
        seed *other = &s->all[i];
        if (other == first || is_member(client, other->address)) continue;
        while (other->ask && dkv_monotonic_ns() < until_ns) {
            if (other->ask->done && !needs_grpc(other)) break;
            if (other->ask->done) ask_again(client, s, other, true, w);
            w->left = 1;
            if (dkv_client_await_interruptible(client, w, until_ns)) return DKV_ERR_CANCELLED;
        }
        bool is_done = other->ask && other->ask->done;
        int err = is_done ? compare_seed(client, first, other, why) : DKV_OK;
        if (err) return err;
    }
    return DKV_OK;
}

/* Returns UNAUTHENTICATED if that is the reason of each seed, otherwise UNAVAILABLE. */
static int no_seed_answered(const seeds *s, char *why) {
    dkv_phrases said;
    size_t n_refused = 0;
    int len = snprintf(why, DKV_DETAIL_MAX, "no node answered: ");
    dkv_phrases_init(&said, why + len, DKV_DETAIL_MAX - (size_t)len, "; ");
    for (size_t i = 0; i < s->asked; i++) {
        const seed *one = &s->all[i];
        char text[DKV_ADDRESS_MAX + sizeof ": " + DKV_DETAIL_MAX];
        if (one->err == DKV_ERR_PRECONDITION && !one->ask) { /* of dkv_grpc_load */
            snprintf(why, DKV_DETAIL_MAX, "%s", DKV_GRPC_FORKED);
            return one->err;
        }
        const char *reason = !one->err  ? "no answer in time"
                             : one->ask ? one->ask->detail
                                        : dkv_err_sentence(one->err);
        snprintf(text, sizeof text, "%s: %s", one->address, reason);
        dkv_phrases_add(&said, text);
        n_refused += one->err == DKV_ERR_UNAUTHENTICATED;
    }
    return n_refused && n_refused == s->asked ? DKV_ERR_UNAUTHENTICATED : DKV_ERR_UNAVAILABLE;
}

static int ask_seeds(dkv_client *client, seeds *s, waiter *w, char *why) {
    int64_t deadline_ns = dkv_monotonic_ns() + client->timeout_ms * DKV_NS_PER_MS;
    int64_t next_ns = 0;
    while (dkv_monotonic_ns() < deadline_ns && s->failed < s->n) {
        bool all_failed = s->failed == s->asked;
        if (s->asked < s->n && (all_failed || dkv_monotonic_ns() >= next_ns)) {
            ask_seed(client, s, &s->all[s->asked++], w);
            /* If all nodes are crowded, connecting to all of them would make it worse. */
            size_t doublings = s->asked < 4 ? s->asked - 1 : 3;
            next_ns = dkv_monotonic_ns() + (client->silence_ns << doublings);
        }
        int64_t until_ns = s->asked < s->n && next_ns < deadline_ns ? next_ns : deadline_ns;
        w->left = 1;
        if (s->failed == s->asked) continue;
        if (dkv_client_await_interruptible(client, w, until_ns)) {
            snprintf(why, DKV_DETAIL_MAX, "interrupted while connecting");
            return DKV_ERR_CANCELLED;
        }
        const seed *found = find_answer(client, s, w);
        if (found) {
            int err = use_map(client, found, why);
            if (!err) err = check_other_seeds(client, s, found, deadline_ns, w, why);
            return err ? err : keep_seeds(client, s, found);
        }
    }
    return no_seed_answered(s, why);
}

/* The members among the seeds that have answered through gRPC keep their connections. */
static void keep_channels(dkv_client *client, seeds *s) {
    const dkv_cluster_map *map = dkv_client_view(client)->map;
    DKV_EACH_MEMBER(i, map) {
        for (size_t k = 0; k < s->asked; k++) {
            seed *one = &s->all[k];
            bool answered = one->ask && one->ask->done && !one->ask->err;
            dkv_endpoint *to = &dkv_client_view(client)->targets[i]->endpoint;
            bool is_same = to->uses_grpc && strcmp(to->address, one->address) == 0;
            if (!answered || !is_same || to->channel) continue;
            to->channel = one->endpoint.channel;
            one->endpoint.channel = NULL;
        }
    }
}

int dkv_client_fetch_map(dkv_client *client, const char *text, char *why) {
    seeds s;
    waiter w = {0};
    int err = parse_seeds(text, &s, why);
    if (err) return err;
    dkv_client_lock(client);
    err = ask_seeds(client, &s, &w, why);
    if (!err) keep_channels(client, &s);
    seeds_free(&s);
    dkv_transport_spare_grpc(&client->transport); /* a seed may have been another service */
    dkv_client_unlock(client);
    return err;
}

/* Unary calls and health checks of host/, with three real nodes on threads of this process. */
#include "admin.pb-c.h"
#include "host_fixture.h"

static dkv_slice field_of_bytes(dkv_buf *out, unsigned number, const char *text) {
    uint8_t head[] = {(uint8_t)(number << 3 | 2), (uint8_t)strlen(text)};
    CHECK(dkv_buf_append(out, (dkv_slice){head, 2}) == DKV_OK);
    CHECK(dkv_buf_append(out, dkv_slice_of(text)) == DKV_OK);
    return dkv_buf_slice(out);
}

static bool contains(const dkv_buf *bytes, const char *text) {
    return bytes->len && memmem(bytes->data, bytes->len, text, strlen(text));
}

/* ---- unary calls ---- */

/* A put through any node can be read through every node. */
static void unary_calls_reach_every_node(void) {
    cluster *c = start_cluster();
    dkv_request first = put_of("first", dkv_slice_of("x"));
    run_until_ok(c, 0, &first);
    for (unsigned i = 0; i < NODES_MAX; i++) {
        char key[8];
        snprintf(key, sizeof key, "k%u", i);
        dkv_buf put = {0};
        field_of_bytes(&put, 1, key);
        answer done = call(c, i, "/dkv.v1.KV/Put", field_of_bytes(&put, 2, "the value"));
        CHECK(done.err == DKV_OK);
        CHECK(contains(&done.bytes, "n1") && contains(&done.bytes, "n2") &&
              contains(&done.bytes, "n3"));
        dkv_buf_free(&done.bytes);
        for (unsigned k = 0; k < NODES_MAX; k++) {
            dkv_buf get = {0};
            answer got = call(c, k, "/dkv.v1.KV/Get", field_of_bytes(&get, 1, key));
            CHECK(got.err == DKV_OK && contains(&got.bytes, "the value"));
            dkv_buf_free(&got.bytes);
            dkv_buf_free(&get);
        }
        dkv_buf_free(&put);
    }
    end_cluster(c);
}

/* A unary error has a gRPC status, and the whole error in its trailer. */
static void unary_errors_carry_a_trailer(void) {
    cluster *c = start_cluster();
    dkv_request first = put_of("first", dkv_slice_of("x"));
    run_until_ok(c, 0, &first);
    answer empty = call(c, 0, "/dkv.v1.KV/Get", (dkv_slice){0});
    CHECK(empty.err == DKV_ERR_INVALID && strstr(empty.detail, "key"));
    CHECK(contains(&empty.bytes, "the key is empty"));
    dkv_buf_free(&empty.bytes);
    dkv_buf get = {0};
    answer missing = call(c, 1, "/dkv.v1.KV/Get", field_of_bytes(&get, 1, "nowhere"));
    CHECK(missing.err == DKV_ERR_NOT_FOUND);
    dkv_buf_free(&missing.bytes);
    dkv_buf_free(&get);
    answer garbage = call(c, 2, "/dkv.v1.KV/Put", dkv_slice_of("\xff\xff\xff"));
    CHECK(garbage.err == DKV_ERR_INVALID && garbage.bytes.len > 0);
    dkv_buf_free(&garbage.bytes);
    end_cluster(c);
}

/* Map returns the map that the cluster was started with. Status contains the ids of the cluster and
 * the node, and the other nodes' addresses. */
static void map_and_status_describe_the_cluster(void) {
    cluster *c = start_cluster();
    dkv_request put = put_of("key", dkv_slice_of("value"));
    run_until_ok(c, 0, &put);
    answer map = call(c, 1, "/dkv.v1.KV/Map", (dkv_slice){0});
    dkv_cluster_map *got = NULL;
    CHECK(map.err == DKV_OK && dkv_wire_get_map(dkv_buf_slice(&map.bytes), &got) == DKV_OK);
    CHECK(dkv_cluster_map_digest(got) == dkv_cluster_map_digest(c->map));
    for (unsigned i = 0; i < NODES_MAX; i++) {
        CHECK(strcmp(got->members[i].address, c->map->members[i].address) == 0);
    }
    dkv_cluster_map_del(got);
    dkv_buf_free(&map.bytes);
    answer status = call(c, 0, "/dkv.v1.Admin/Status", (dkv_slice){0});
    CHECK(status.err == DKV_OK);
    CHECK(contains(&status.bytes, "test") && contains(&status.bytes, "n1"));
    CHECK(contains(&status.bytes, c->map->members[2].address));
    dkv_buf_free(&status.bytes);
    end_cluster(c);
}

static Dkv__V1__SharesReply *shares_of(cluster *c, unsigned i, uint64_t first) {
    uint8_t bytes[16];
    Dkv__V1__SharesRequest request;
    dkv__v1__shares_request__init(&request);
    request.first = first;
    dkv_slice packed = {bytes, dkv__v1__shares_request__pack(&request, bytes)};
    answer a = call(c, i, "/dkv.v1.Admin/Shares", packed);
    CHECK(a.err == DKV_OK);
    Dkv__V1__SharesReply *reply = dkv__v1__shares_reply__unpack(NULL, a.bytes.len, a.bytes.data);
    CHECK(reply);
    dkv_buf_free(&a.bytes);
    return reply;
}

/* If all nodes hold every key, Shares returns the whole ring, with the same digests from each node.
 * A request can start at any token. */
static void shares_describe_what_a_node_holds(void) {
    cluster *c = start_cluster();
    dkv_request put = put_of("key", dkv_slice_of("value"));
    run_until_ok(c, 0, &put);
    Dkv__V1__SharesReply *one = shares_of(c, 0, 0), *other = shares_of(c, 1, 0);
    uint64_t next = 0, records = 0;
    CHECK(one->n_shares == other->n_shares && !one->more);
    CHECK(one->map_digest == dkv_cluster_map_digest(c->map) && one->store_id != other->store_id);
    for (size_t i = 0; i < one->n_shares; i++) {
        const Dkv__V1__Share *a = one->shares[i], *b = other->shares[i];
        CHECK(a->first == next && a->first == b->first && a->last == b->last);
        CHECK(a->digest_low == b->digest_low && a->digest_high == b->digest_high);
        CHECK((a->digest_low != 0) == (a->records == 1));
        next = a->last + 1;
        records += a->records;
    }
    CHECK(next == 0 && records == 1);
    Dkv__V1__SharesReply *rest = shares_of(c, 0, one->shares[5]->last + 1);
    CHECK(rest->n_shares == one->n_shares - 6 && rest->shares[0]->first == one->shares[6]->first);
    dkv__v1__shares_reply__free_unpacked(rest, NULL);
    dkv__v1__shares_reply__free_unpacked(one, NULL);
    dkv__v1__shares_reply__free_unpacked(other, NULL);
    end_cluster(c);
}

/* ---- health ---- */

typedef struct watcher {
    dkv_rpc_stream *stream; /* NULL: closed */
    int err;                /* why it ended */
    dkv_buf received;       /* all messages, concatenated */
} watcher;

static void on_watch_message(void *user, dkv_rpc_stream *stream, dkv_slice bytes) {
    watcher *w = user;
    (void)stream;
    CHECK(dkv_buf_append(&w->received, bytes) == DKV_OK);
}

static void on_watch_closed(void *user, dkv_rpc_stream *stream, int err, const char *detail) {
    watcher *w = user;
    (void)stream;
    (void)detail;
    w->stream = NULL;
    w->err = err;
}

static const dkv_rpc_stream_events watch_events = {.message = on_watch_message,
                                                   .closed = on_watch_closed};

/* Watches `service`. NULL: opens the stream without a request. */
static void watch(cluster *c, unsigned i, watcher *w, const char *service) {
    *w = (watcher){0};
    CHECK(dkv_rpc_stream_open(c->channels[i], "/grpc.health.v1.Health/Watch", &watch_events, w,
                              &w->stream) == DKV_OK);
    if (!service) return;
    dkv_buf request = {0};
    field_of_bytes(&request, 1, service);
    CHECK(dkv_rpc_stream_send_buf(w->stream, &request) == DKV_OK);
    dkv_rpc_stream_flush(w->stream);
}

static bool has_received(const watcher *w, const char *messages) {
    return dkv_slice_eq(dkv_buf_slice(&w->received), dkv_slice_of(messages));
}

#define SERVING "\x08\x01"
#define NOT_SERVING "\x08\x02"
#define SERVICE_UNKNOWN "\x08\x03"

/* A watcher receives SERVING, and NOT_SERVING before the node stops. */
static void watchers_learn_that_a_node_stops(void) {
    cluster *c = new_cluster();
    start(c, 0);
    watcher all;
    watcher unknown;
    watch(c, 0, &all, "dkv.v1.KV");
    watch(c, 0, &unknown, "dkv.v2.KV");
    AWAIT(c, has_received(&all, SERVING) && has_received(&unknown, SERVICE_UNKNOWN));
    dkv_host_stop(c->nodes[0].host);
    AWAIT(c, !all.stream && !unknown.stream);
    CHECK(all.err == DKV_OK && has_received(&all, SERVING NOT_SERVING));
    CHECK(unknown.err == DKV_OK && has_received(&unknown, SERVICE_UNKNOWN));
    dkv_buf_free(&all.received);
    dkv_buf_free(&unknown.received);
    CHECK(join_node(&c->nodes[0]) == DKV_OK);
    end_cluster(c);
}

/* A watcher may leave. A watcher that sends no request, two requests or an invalid request is
 * refused. */
static void watchers_may_leave_and_invalid_ones_are_refused(void) {
    cluster *c = new_cluster();
    start(c, 0);
    watcher w[4];
    for (unsigned i = 0; i < 4; i++) watch(c, 0, &w[i], i < 2 ? "" : NULL);
    AWAIT(c, has_received(&w[0], SERVING) && has_received(&w[1], SERVING));
    dkv_rpc_stream_cancel(w[0].stream);
    CHECK(dkv_rpc_stream_send(w[1].stream, dkv_slice_of("\x0a\x01x")) == DKV_OK);
    dkv_rpc_stream_flush(w[1].stream);
    dkv_rpc_stream_finish(w[2].stream);
    CHECK(dkv_rpc_stream_send(w[3].stream, dkv_slice_of("\xff\xff")) == DKV_OK);
    dkv_rpc_stream_flush(w[3].stream);
    for (unsigned i = 0; i < 4; i++) {
        AWAIT(c, !w[i].stream);
        CHECK(w[i].err == (i ? DKV_ERR_INVALID : DKV_ERR_CANCELLED));
        dkv_buf_free(&w[i].received);
    }
    end_cluster(c);
}

static const check_test tests[] = {
    CHECK_TEST(unary_calls_reach_every_node),
    CHECK_TEST(unary_errors_carry_a_trailer),
    CHECK_TEST(map_and_status_describe_the_cluster),
    CHECK_TEST(shares_describe_what_a_node_holds),
    CHECK_TEST(watchers_learn_that_a_node_stops),
    CHECK_TEST(watchers_may_leave_and_invalid_ones_are_refused),
};

CHECK_MAIN(tests)

/* Tests of csrc/host with three real nodes, with sockets and files, on threads of this process. */
#include "admin.pb-c.h"
#include "host_fixture.h"
#include "store/reads.h"

static uint8_t large[DKV_VALUE_MAX];

static dkv_slice large_value(size_t len) {
    for (size_t i = 0; i < sizeof large; i++) large[i] = (uint8_t)(i * 31 + i / 251);
    return (dkv_slice){large, len};
}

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

/* ---- sessions ---- */

/* Thousands of valid and invalid requests on one stream are each answered by id. */
static void requests_of_a_session_are_answered_by_id(void) {
    cluster *c = start_cluster();
    dkv_request first = put_of("first", dkv_slice_of("x"));
    run_until_ok(c, 0, &first);
    enum { N = 2000 };
    session *s = open_session(c, 0, NULL);
    char key[16];
    for (uint64_t id = 0; id < N; id++) {
        snprintf(key, sizeof key, "key%u", (unsigned)id);
        dkv_request put = put_of(key, dkv_slice_of(key));
        if (id % 10 == 9) put.key.len = 0;
        send_request(s, id, &put);
    }
    dkv_rpc_stream_flush(s->stream);
    AWAIT(c, s->n_replies == N);
    for (uint64_t id = 0; id < N; id++) {
        bool bad = id % 10 == 9;
        CHECK(s->by_id[id].err == (bad ? DKV_ERR_INVALID : DKV_OK));
        CHECK(s->by_id[id].outcome == (bad ? DKV_OUTCOME_NOT_APPLIED : DKV_OUTCOME_APPLIED));
    }
    for (uint64_t id = 0; id < N; id++) {
        snprintf(key, sizeof key, "key%u", (unsigned)id);
        dkv_request get = get_of(key);
        send_request(s, N + id, &get);
    }
    dkv_rpc_stream_flush(s->stream);
    AWAIT(c, s->n_replies == (size_t)2 * N);
    for (uint64_t id = 0; id < N; id++) {
        snprintf(key, sizeof key, "key%u", (unsigned)id);
        bool bad = id % 10 == 9;
        CHECK(s->by_id[N + id].err == (bad ? DKV_ERR_NOT_FOUND : DKV_OK));
        CHECK(bad || s->by_id[N + id].value_sum == dkv_checksum(dkv_slice_of(key), 0));
    }
    close_session(c, s);
    end_cluster(c);
}

/* After a half-close a client still gets all answers, and the stream ends gracefully. */
static void a_session_ends_after_its_last_answer(void) {
    cluster *c = start_cluster();
    dkv_request put = put_of("key", dkv_slice_of("value"));
    run_until_ok(c, 0, &put);
    session *s = open_session(c, 1, NULL);
    for (uint64_t id = 0; id < 100; id++) send_request(s, id, &put);
    dkv_rpc_stream_finish(s->stream);
    AWAIT(c, !s->stream);
    CHECK(s->err == DKV_OK && s->n_replies == 100);
    close_session(c, s);
    end_cluster(c);
}

/* An invalid batch ends its session, but no other. */
static void garbage_ends_only_its_own_session(void) {
    cluster *c = start_cluster();
    dkv_request put = put_of("key", dkv_slice_of("value"));
    run_until_ok(c, 0, &put);
    session *good = open_session(c, 0, NULL);
    session *bad = open_session(c, 0, NULL);
    CHECK(dkv_rpc_stream_send(bad->stream, dkv_slice_of("\x0a\xff no batch")) == DKV_OK);
    dkv_rpc_stream_flush(bad->stream);
    AWAIT(c, !bad->stream);
    CHECK(bad->err == DKV_ERR_INVALID);
    send_request(good, 0, &put);
    dkv_rpc_stream_flush(good->stream);
    AWAIT(c, good->n_replies == 1);
    CHECK(good->by_id[0].err == DKV_OK);
    close_session(c, good);
    close_session(c, bad);
    end_cluster(c);
}

/* Returns the number of gets that node i has answered. */
static uint64_t gets_of(cluster *c, unsigned i) {
    answer a = call(c, i, "/dkv.v1.Admin/Status", (dkv_slice){0});
    Dkv__V1__StatusReply *status = dkv__v1__status_reply__unpack(NULL, a.bytes.len, a.bytes.data);
    CHECK(a.err == DKV_OK && status);
    size_t at = 0;
    while (strcmp(status->metrics[at]->name, "gets") != 0) CHECK(++at < status->n_metrics);
    uint64_t gets = status->metrics[at]->value;
    dkv__v1__status_reply__free_unpacked(status, NULL);
    dkv_buf_free(&a.bytes);
    return gets;
}

/* Just after the start, node 0 may not reach its first peer yet, and forwards to the other. */
static void put_through_first_peer(cluster *c, const dkv_request *put) {
    int64_t until_ns = now_ns() + WAIT_LIMIT_S * (int64_t)1000000000;
    for (bool is_done = false; !is_done && now_ns() < until_ns;) {
        run_until_ok(c, 0, put);
        Dkv__V1__ActivityReply *reply = activity_of(c, 0, "key", 0);
        is_done = reply->n_peers && reply->peers[0]->requests;
        dkv__v1__activity_reply__free_unpacked(reply, NULL);
    }
}

/* Activity returns the version of one key, the requests of clients by level, the messages to other
 * nodes, and only notices that are new to the caller. */
static void activity_describes_what_a_node_does(void) {
    cluster *c = start_cluster();
    dkv_request put = put_of("key", dkv_slice_of("value"));
    put_through_first_peer(c, &put);
    Dkv__V1__ActivityReply *one = activity_of(c, 0, "key", 0), *other = activity_of(c, 1, "key", 0);
    CHECK(one->held_hlc && !one->held_deleted);
    CHECK(one->held_hlc == other->held_hlc && one->held_origin == other->held_origin);
    CHECK(one->n_levels == 1 && one->levels[0]->writes && one->levels[0]->succeeded >= 1);
    CHECK(one->levels[0]->level == DKV__V1__LEVEL__LEVEL_ALL && other->n_levels == 0);
    CHECK(one->n_peers == NODES_MAX - 1 && one->peers[0]->requests >= 1);
    CHECK(one->n_notices > 0);
    uint64_t last = one->notices[one->n_notices - 1]->number;
    dkv__v1__activity_reply__free_unpacked(one, NULL);
    dkv__v1__activity_reply__free_unpacked(other, NULL);
    one = activity_of(c, 0, "nowhere", last);
    CHECK(!one->held_hlc && !one->held_origin);
    for (size_t i = 0; i < one->n_notices; i++) CHECK(one->notices[i]->number > last);
    dkv__v1__activity_reply__free_unpacked(one, NULL);
    end_cluster(c);
}

/* A client that requests much more than it reads is paused, and gets all answers once it reads. */
static void a_client_that_does_not_read_is_paused(void) {
    enum { N = 800, LEN = 200000 };
    cluster *c = start_cluster();
    dkv_request put = put_of("key", large_value(LEN));
    run_until_ok(c, 0, &put);
    session *s = open_session(c, 0, NULL);
    dkv_rpc_stream_pause(s->stream, true);
    dkv_request get = get_of("key");
    for (uint64_t id = 0; id < N; id++) send_request(s, id, &get);
    dkv_rpc_stream_flush(s->stream);
    int64_t pause_ns = now_ns() + 300 * (int64_t)1000000;
    AWAIT(c, now_ns() > pause_ns);
    CHECK(gets_of(c, 0) < N / 2);
    dkv_rpc_stream_pause(s->stream, false);
    AWAIT(c, s->n_replies == N);
    for (uint64_t id = 0; id < N; id++) CHECK(s->by_id[id].err == DKV_OK);
    close_session(c, s);
    end_cluster(c);
}

/* Clients that send much larger puts than a node can hold are paused, too. */
static void large_puts_are_read_as_fast_as_they_are_answered(void) {
    enum { N = 24 };
    cluster *c = start_cluster();
    dkv_request put = put_of("key", large_value(sizeof large));
    run_until_ok(c, 0, &put);
    session *sessions[3];
    for (size_t k = 0; k < 3; k++) {
        sessions[k] = open_session(c, 0, NULL);
        for (uint64_t id = 0; id < N; id++) send_request(sessions[k], id, &put);
        dkv_rpc_stream_flush(sessions[k]->stream);
    }
    for (size_t k = 0; k < 3; k++) {
        AWAIT(c, sessions[k]->n_replies == N);
        for (uint64_t id = 0; id < N; id++) CHECK(sessions[k]->by_id[id].err == DKV_OK);
        close_session(c, sessions[k]);
    }
    end_cluster(c);
}

static void set_reads_wait(cluster *c, bool wait) {
    for (unsigned i = 0; i < NODES_MAX; i++) atomic_store(&c->nodes[i].reads_wait, wait);
}

/* A get that waits for the disk is not performed if the client cancels it. */
static void a_cancelled_get_does_not_reach_the_disk(void) {
    enum { SMALL = 32, LAST = SMALL + DKV_READ_JOBS_MAX }; /* ids */
    cluster *c = start_cluster();
    dkv_request put = put_of("key", dkv_slice_of("value"));
    dkv_request get = get_of("key"), cancel = {.cancels = true}, invalid = {.op = DKV_OP_GET};
    get.failover = true;
    run_until_ok(c, 0, &put);
    set_reads_wait(c, true);
    session *s = open_session(c, 0, NULL);
    /* The node accepts more requests at once when it knows that the replies are small. */
    for (uint64_t id = 0; id < SMALL; id++) send_request(s, id, &invalid);
    dkv_rpc_stream_flush(s->stream);
    AWAIT(c, s->n_replies == SMALL);
    for (uint64_t id = SMALL; id <= LAST; id++) send_request(s, id, &get);
    send_request(s, LAST, &cancel);
    send_request(s, LAST + 1, &invalid);
    dkv_rpc_stream_flush(s->stream);
    AWAIT(c, s->by_id[LAST + 1].answered); /* the node has received everything */
    AWAIT(c, atomic_load(&c->nodes[0].reads) >= DKV_READ_JOBS_MAX);
    atomic_store(&c->nodes[0].reads_wait, false);
    AWAIT(c, s->n_replies == LAST + 2);
    CHECK(s->by_id[SMALL].err == DKV_OK && s->by_id[LAST].err == DKV_ERR_CANCELLED);
    set_reads_wait(c, false);
    close_session(c, s);
    end_cluster(c);
}

/* ---- lanes ---- */

/* If two sessions announce the same lane number, the second one carries the large replies to
 * requests on both. A small reply uses the first session or, if that one waits for a request, the
 * session that sent the request. */
static void large_replies_use_the_large_lane(void) {
    cluster *c = start_cluster();
    dkv_request put = put_of("large", large_value(sizeof large));
    dkv_request put_small = put_of("small", dkv_slice_of("value"));
    run_until_ok(c, 0, &put);
    run_until_ok(c, 0, &put_small);
    dkv_request get = get_of("large");
    dkv_request get_small = get_of("small");
    session *small = open_session(c, 0, NULL);
    announce_lane(small, 77);
    send_request(small, 0, &get_small);
    dkv_rpc_stream_flush(small->stream);
    AWAIT(c, small->n_replies == 1);
    session *big = open_session(c, 0, small);
    announce_lane(big, 77);
    send_request(big, 1, &get_small);
    send_request(big, 2, &get);
    dkv_rpc_stream_flush(big->stream);
    AWAIT(c, small->n_replies + big->n_replies == 3);
    send_request(small, 3, &get);
    send_request(small, 4, &get_small);
    dkv_rpc_stream_flush(small->stream);
    AWAIT(c, small->n_replies + big->n_replies == 5);
    CHECK(small->n_large == 0 && small->n_replies >= 2);
    CHECK(big->n_large == 2 && big->n_replies >= 2);
    CHECK(small->by_id[2].value_sum == dkv_checksum(large_value(sizeof large), 0));
    CHECK(small->by_id[3].value_sum == small->by_id[2].value_sum);
    dkv_rpc_stream_cancel(big->stream);
    AWAIT(c, !small->stream); /* both lanes end together */
    close_session(c, small);
    close_session(c, big);
    end_cluster(c);
}

/* A pair of lanes refuses a third stream. */
static void a_third_lane_is_refused(void) {
    cluster *c = start_cluster();
    dkv_request put = put_of("key", dkv_slice_of("value"));
    run_until_ok(c, 0, &put);
    session *lanes[3] = {0};
    for (unsigned i = 0; i < 3; i++) {
        lanes[i] = open_session(c, 0, i ? lanes[0] : NULL);
        announce_lane(lanes[i], 99);
        send_request(lanes[i], i, &put);
        dkv_rpc_stream_flush(lanes[i]->stream);
        AWAIT(c, lanes[0]->by_id[i].answered || !lanes[i]->stream);
    }
    CHECK(lanes[0]->stream && lanes[1]->stream && !lanes[2]->stream);
    for (unsigned i = 3; i-- > 0;) close_session(c, lanes[i]);
    end_cluster(c);
}

/* A client with the map of another cluster gets an error, and its put is not performed. */
static void a_session_for_another_cluster_is_refused(void) {
    cluster *c = start_cluster();
    dkv_request put = put_of("key", dkv_slice_of("value")), get = get_of("key");
    run_until_ok(c, 0, &put);
    for (unsigned same = 0; same < 2; same++) {
        session *s = open_session(c, 0, NULL);
        dkv_buf item = {0};
        CHECK(dkv_wire_put_cluster_id(&item, c->map->cluster_id + !same) == DKV_OK);
        CHECK(dkv_rpc_stream_send(s->stream, dkv_buf_slice(&item)) == DKV_OK);
        dkv_buf_free(&item);
        send_request(s, 0, same ? &get : &(dkv_request){.op = DKV_OP_DELETE, .key = put.key});
        dkv_rpc_stream_flush(s->stream);
        AWAIT(c, s->by_id[0].answered || !s->stream);
        CHECK(s->by_id[0].answered == same && s->by_id[0].err == DKV_OK);
        CHECK(same || s->err == DKV_ERR_PRECONDITION);
        close_session(c, s);
    }
    end_cluster(c);
}

/* ---- a fake node n3 ---- */

typedef struct fake_stream {
    dkv_rpc_stream *stream;
    uint64_t lane;  /* the lane number in its first message */
    size_t largest; /* largest message received */
} fake_stream;

typedef struct fake_peer {
    cluster *c;
    dkv_rpc_server *server;
    fake_stream in[8]; /* streams that other nodes opened */
    size_t n_in;
    fake_stream out[2];  /* the lanes of a link to n1 */
    bool handshake_done; /* n1 has answered HELLO on out[0] */
    size_t n_fetched;
} fake_peer;

static fake_peer peer;

static dkv_message hello_of(dkv_message_kind kind) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return (dkv_message){
        .kind = kind,
        .hello = {.cluster = dkv_slice_of("test"),
                  .cluster_id = peer.c->map->cluster_id,
                  .node_id = dkv_slice_of("n3"),
                  .epoch = 1,
                  .map_digest = dkv_cluster_map_digest(peer.c->map),
                  .store_id = 33,
                  .in_sync = true,
                  .time.wall_ms = (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000},
    };
}

static void send_message(dkv_rpc_stream *stream, const dkv_message *message) {
    dkv_buf item = {0};
    CHECK(dkv_wire_put_message(&item, message) == DKV_OK);
    CHECK(dkv_rpc_stream_send(stream, dkv_buf_slice(&item)) == DKV_OK);
    dkv_rpc_stream_flush(stream);
    dkv_buf_free(&item);
}

/* Confirms every APPLY. Answers always use the first stream of the link. */
static void on_fake_message(void *user, const dkv_message *message) {
    const fake_stream *stream = user;
    dkv_message reply = {.id = message->id};
    switch (message->kind) {
    case DKV_MSG_HELLO: reply = hello_of(DKV_MSG_HELLO_REPLY); break;
    case DKV_MSG_PING: reply.kind = DKV_MSG_PONG; break;
    case DKV_MSG_APPLY: reply.kind = DKV_MSG_APPLY_REPLY; break;
    case DKV_MSG_HELLO_REPLY:
        CHECK(message->hello.err == DKV_OK);
        peer.handshake_done = true;
        return;
    case DKV_MSG_FETCH_REPLY:
        CHECK(message->fetch_reply.err == DKV_OK);
        peer.n_fetched++;
        return;
    default: return;
    }
    for (size_t i = 0; i < peer.n_in; i++) {
        if (peer.in[i].lane != stream->lane) continue;
        send_message(peer.in[i].stream, &reply);
        return;
    }
}

static void on_fake_bytes(void *user, dkv_rpc_stream *stream, dkv_slice bytes) {
    fake_stream *fs = user;
    (void)stream;
    if (!fs->lane) fs->lane = dkv_wire_get_lane(bytes);
    if (bytes.len > fs->largest) fs->largest = bytes.len;
    CHECK(dkv_wire_each_message(bytes, on_fake_message, fs) == DKV_OK);
}

static void on_fake_closed(void *user, dkv_rpc_stream *stream, int err, const char *detail) {
    fake_stream *fs = user;
    (void)stream;
    (void)err;
    (void)detail;
    fs->stream = NULL;
}

static const dkv_rpc_stream_events fake_events = {
    .message = on_fake_bytes,
    .closed = on_fake_closed,
};

static void *fake_accept(void *user, dkv_rpc_stream *stream) {
    (void)user;
    CHECK(peer.n_in < sizeof peer.in / sizeof *peer.in);
    fake_stream *fs = &peer.in[peer.n_in++];
    fs->stream = stream;
    return fs;
}

static const dkv_rpc_method fake_methods[] = {
    {.path = "/dkv.v1.Peer/Exchange", .accept = fake_accept, .events = &fake_events},
};

static void start_fake_n3(cluster *c) {
    uint16_t port;
    peer = (fake_peer){.c = c};
    CHECK(dkv_rpc_server_new(c->loop, c->map->members[2].address, 0, fake_methods, 1, NULL,
                             &peer.server, &port) == DKV_OK);
}

static void open_fake_lane(fake_stream *fs) {
    CHECK(dkv_rpc_stream_open(peer.c->channels[0], "/dkv.v1.Peer/Exchange", &fake_events, fs,
                              &fs->stream) == DKV_OK);
    dkv_buf item = {0};
    fs->lane = 55;
    CHECK(dkv_wire_put_lane(&item, fs->lane) == DKV_OK);
    CHECK(dkv_rpc_stream_send(fs->stream, dkv_buf_slice(&item)) == DKV_OK);
    dkv_rpc_stream_flush(fs->stream);
    dkv_buf_free(&item);
}

static void stop_fake_n3(void) {
    for (size_t i = 0; i < 2; i++) {
        if (peer.out[i].stream) dkv_rpc_stream_cancel(peer.out[i].stream);
        AWAIT(peer.c, !peer.out[i].stream);
    }
    dkv_rpc_server_del(peer.server);
}

/* A node sends large requests to other nodes on the second stream of a link, and small ones,
 * including HELLO, on the first. */
static void nodes_send_large_requests_on_the_large_lane(void) {
    cluster *c = new_cluster();
    start_fake_n3(c);
    start(c, 1); /* first, or n1 would forward writes to n3 */
    start(c, 0);
    dkv_request put = put_of("key", dkv_slice_of("value"));
    run_until_ok(c, 0, &put);
    dkv_request put_large = put_of("large", large_value(sizeof large));
    run_until_ok(c, 0, &put_large);
    run_until_ok(c, 0, &put);
    const fake_stream *small = NULL;
    const fake_stream *big = NULL;
    for (size_t i = 0; i < peer.n_in; i++) {
        if (peer.in[i].largest > DKV_WIRE_LARGE) big = &peer.in[i];
    }
    CHECK(big && big->lane);
    for (size_t i = 0; i < peer.n_in; i++) {
        if (&peer.in[i] != big && peer.in[i].lane == big->lane) small = &peer.in[i];
    }
    CHECK(small && small < big && small->stream && big->stream);
    stop_fake_n3();
    end_cluster(c);
}

/* A node sends large answers on the second stream of a link, if there is one. */
static void nodes_send_large_answers_on_the_large_lane(void) {
    cluster *c = new_cluster();
    start_fake_n3(c);
    start(c, 1); /* first, or n1 would forward writes to n3 */
    start(c, 0);
    dkv_request put = put_of("large", large_value(sizeof large));
    run_until_ok(c, 0, &put);
    dkv_message hello = hello_of(DKV_MSG_HELLO);
    dkv_message fetch = {.kind = DKV_MSG_FETCH, .id = 1, .fetch.key = dkv_slice_of("large")};
    open_fake_lane(&peer.out[0]);
    send_message(peer.out[0].stream, &hello);
    AWAIT(c, peer.handshake_done);
    send_message(peer.out[0].stream, &fetch);
    AWAIT(c, peer.n_fetched == 1);
    CHECK(peer.out[0].largest > DKV_WIRE_LARGE); /* there is only one lane so far */
    peer.out[0].largest = 0;
    open_fake_lane(&peer.out[1]);
    send_message(peer.out[1].stream, &fetch);
    AWAIT(c, peer.n_fetched == 2);
    send_message(peer.out[0].stream, &fetch);
    AWAIT(c, peer.n_fetched == 3);
    CHECK(peer.out[0].largest < DKV_WIRE_LARGE && peer.out[1].largest > DKV_WIRE_LARGE);
    dkv_rpc_stream_cancel(peer.out[1].stream);
    AWAIT(c, !peer.out[0].stream); /* both lanes end together */
    stop_fake_n3();
    end_cluster(c);
}

/* The largest values pass between all nodes, many at a time, on one session without lanes. */
static void large_values_pass_between_nodes(void) {
    enum { N = 24 };
    cluster *c = start_cluster();
    dkv_request first = put_of("first", dkv_slice_of("x"));
    run_until_ok(c, 0, &first);
    session *s = open_session(c, 0, NULL);
    char key[16];
    for (uint64_t id = 0; id < N; id++) {
        snprintf(key, sizeof key, "key%u", (unsigned)id);
        dkv_request put = put_of(key, large_value(sizeof large - (size_t)id));
        send_request(s, id, &put);
    }
    dkv_rpc_stream_flush(s->stream);
    AWAIT(c, s->n_replies == N);
    for (unsigned i = 1; i < NODES_MAX; i++) {
        session *other = open_session(c, i, NULL);
        for (uint64_t id = 0; id < N; id++) {
            snprintf(key, sizeof key, "key%u", (unsigned)id);
            dkv_request get = get_of(key);
            get.level = DKV_LEVEL_ALL;
            CHECK(s->by_id[id].err == DKV_OK);
            send_request(other, id, &get);
        }
        dkv_rpc_stream_flush(other->stream);
        AWAIT(c, other->n_replies == N);
        for (uint64_t id = 0; id < N; id++) {
            CHECK(other->by_id[id].err == DKV_OK);
            dkv_slice value = large_value(sizeof large - (size_t)id);
            CHECK(other->by_id[id].value_sum == dkv_checksum(value, 0));
        }
        close_session(c, other);
    }
    close_session(c, s);
    end_cluster(c);
}

/* ---- stops and failures ---- */

/* A node that stops answers every request that it has received, and keeps the writes that it has
 * confirmed. */
static void a_stop_answers_requests_in_flight(void) {
    enum { N = 500 };
    cluster *c = start_cluster();
    dkv_request first = put_of("first", dkv_slice_of("x"));
    run_until_ok(c, 0, &first);
    session *s = open_session(c, 0, NULL);
    char key[16];
    for (uint64_t id = 0; id < N; id++) {
        snprintf(key, sizeof key, "key%u", (unsigned)id);
        dkv_request put = put_of(key, dkv_slice_of(key));
        send_request(s, id, &put);
        if (id % 50 == 0) dkv_rpc_stream_flush(s->stream);
    }
    dkv_rpc_stream_flush(s->stream);
    AWAIT(c, s->n_replies > 0);
    dkv_host_stop(c->nodes[0].host);
    AWAIT(c, !s->stream);
    CHECK(s->err == DKV_OK);
    CHECK(join_node(&c->nodes[0]) == DKV_OK);
    start(c, 0);
    run_until_ok(c, 0, &first);
    session *again = open_session(c, 0, NULL);
    size_t confirmed = 0;
    for (uint64_t id = 0; id < N; id++) {
        CHECK(!s->by_id[id].answered || s->by_id[id].err == DKV_OK ||
              s->by_id[id].outcome == DKV_OUTCOME_NOT_APPLIED);
        if (!s->by_id[id].answered || s->by_id[id].err) continue;
        confirmed++;
        snprintf(key, sizeof key, "key%u", (unsigned)id);
        dkv_request get = get_of(key);
        send_request(again, id, &get);
    }
    dkv_rpc_stream_flush(again->stream);
    AWAIT(c, again->n_replies == confirmed);
    for (uint64_t id = 0; id < N; id++) CHECK(again->by_id[id].err == DKV_OK);
    close_session(c, again);
    close_session(c, s);
    end_cluster(c);
}

/* After a failed sync the node confirms nothing more, and ends with IO. */
static void a_failed_sync_ends_the_node(void) {
    cluster *c = start_cluster();
    dkv_request put = put_of("key", dkv_slice_of("value"));
    run_until_ok(c, 0, &put);
    session *s = open_session(c, 1, NULL);
    send_request(s, 0, &put);
    dkv_rpc_stream_flush(s->stream);
    AWAIT(c, s->n_replies == 1);
    atomic_store(&c->nodes[1].syncs_fail, true);
    /* A put that is refused because a peer is slow does not reach the disk, so try again. */
    for (size_t id = 1; id < 20 && s->stream && !atomic_load(&c->nodes[1].ended); id++) {
        send_request(s, id, &put);
        dkv_rpc_stream_flush(s->stream);
        AWAIT(c, s->n_replies == id + 1 || atomic_load(&c->nodes[1].ended) || !s->stream);
    }
    AWAIT(c, atomic_load(&c->nodes[1].ended));
    CHECK(join_node(&c->nodes[1]) == DKV_ERR_IO);
    AWAIT(c, !s->stream);
    for (size_t id = 1; id < 20; id++) CHECK(!s->by_id[id].answered || s->by_id[id].err);
    atomic_store(&c->nodes[1].syncs_fail, false);
    start(c, 1);
    run_until_ok(c, 1, &put);
    close_session(c, s);
    end_cluster(c);
}

/* Makes the syncs of a node fail and sends a put. Returns whether the node confirmed it before it
 * ended. The node does not if a sync of earlier writes was still due. */
static bool is_confirmed_before_its_sync(cluster *c, unsigned i) {
    dkv_request put = put_of("key", dkv_slice_of("value"));
    run_until_ok(c, i, &put); /* synced at once, unlike the next put */
    atomic_store(&c->nodes[i].syncs_fail, true);
    session *s = open_session(c, i, NULL);
    send_request(s, 0, &put);
    dkv_rpc_stream_flush(s->stream);
    AWAIT(c, s->n_replies == 1 || !s->stream || atomic_load(&c->nodes[i].ended));
    bool confirmed = s->n_replies == 1 && s->by_id[0].err == DKV_OK;
    AWAIT(c, atomic_load(&c->nodes[i].ended));
    CHECK(join_node(&c->nodes[i]) == DKV_ERR_IO);
    atomic_store(&c->nodes[i].syncs_fail, false);
    close_session(c, s);
    return confirmed;
}

/* With an interval a put is confirmed before its sync. The sync follows without another request:
 * its failure ends the node. */
static void with_an_interval_syncs_follow_confirmations(void) {
    cluster *c = new_cluster();
    c->durability = DKV_DURABILITY_INTERVAL;
    c->interval_ms = 1000;
    for (unsigned i = 0; i < NODES_MAX; i++) start(c, i);
    for (int tries = 0; !is_confirmed_before_its_sync(c, 1); tries++) {
        CHECK(tries < 10);
        start(c, 1);
    }
    end_cluster(c);
}

/* Returns the error of one request to node i. */
static int answer_of(cluster *c, unsigned i, const dkv_request *request) {
    session *s = open_session(c, i, NULL);
    send_request(s, 0, request);
    dkv_rpc_stream_flush(s->stream);
    AWAIT(c, s->n_replies == 1);
    int err = s->by_id[0].err;
    close_session(c, s);
    return err;
}

/* A node with durability `memory` restarts without data. It fetches the data from its peers, and
 * then its "not found" counts again. */
static void a_node_in_memory_fetches_its_data_after_a_restart(void) {
    cluster *c = new_cluster();
    c->durability = DKV_DURABILITY_MEMORY;
    for (unsigned i = 0; i < NODES_MAX; i++) start(c, i);
    dkv_request put = put_of("key", dkv_slice_of("value"));
    dkv_request other = put_of("other", dkv_slice_of("value"));
    dkv_request get = get_of("key"), miss = get_of("absent");
    run_until_ok(c, 0, &put);
    CHECK(answer_of(c, 2, &miss) == DKV_ERR_NOT_FOUND);
    CHECK(stop(c, 2) == DKV_OK);
    start(c, 2);
    run_until_ok(c, 0, &other); /* confirmed by all three: the node is back */
    CHECK(answer_of(c, 2, &get) == DKV_OK);
    CHECK(answer_of(c, 2, &miss) == DKV_ERR_NOT_FOUND); /* from the other nodes */
    get.level = miss.level = DKV_LEVEL_ALL;             /* only replicas in sync count */
    run_until_ok(c, 0, &get);
    while (answer_of(c, 0, &miss) == DKV_ERR_UNAVAILABLE) continue;
    get.level = miss.level = DKV_LEVEL_ONE;
    CHECK(stop(c, 0) == DKV_OK && stop(c, 1) == DKV_OK);
    CHECK(answer_of(c, 2, &get) == DKV_OK);
    CHECK(answer_of(c, 2, &miss) == DKV_ERR_NOT_FOUND);
    end_cluster(c);
}

/* While one node is down reads and quorum writes succeed. When it is back, so do writes to all
 * replicas. */
static void a_restarted_node_is_used_again(void) {
    cluster *c = start_cluster();
    dkv_request put = put_of("key", dkv_slice_of("value"));
    dkv_request get = get_of("key");
    run_until_ok(c, 0, &put);
    CHECK(stop(c, 2) == DKV_OK);
    session *s = open_session(c, 0, NULL);
    send_request(s, 0, &get);
    send_request(s, 1, &put);
    dkv_request quorum = put;
    quorum.level = DKV_LEVEL_QUORUM;
    send_request(s, 2, &quorum);
    dkv_rpc_stream_flush(s->stream);
    AWAIT(c, s->n_replies == 3);
    CHECK(s->by_id[0].err == DKV_OK);
    CHECK(s->by_id[1].err == DKV_ERR_UNAVAILABLE && s->by_id[1].outcome != DKV_OUTCOME_APPLIED);
    CHECK(s->by_id[2].err == DKV_OK);
    start(c, 2);
    run_until_ok(c, 0, &put);
    close_session(c, s);
    end_cluster(c);
}

/* ---- starting ---- */

/* A node refuses an address or a directory that it cannot use, and the error names it. */
static void unusable_addresses_and_directories_are_refused(void) {
    cluster *c = new_cluster();
    start(c, 0);
    char why[DKV_DETAIL_MAX];
    dkv_host *host = NULL;

    dkv_host_options options = options_of(c, 0);
    options.listen = "127.0.0.1:0";
    CHECK(dkv_host_new(&options, &host, why) == DKV_ERR_LOCKED);
    CHECK(strstr(why, c->nodes[0].dir));

    options = options_of(c, 1);
    options.listen = c->map->members[0].address;
    CHECK(dkv_host_new(&options, &host, why) == DKV_ERR_UNAVAILABLE);
    CHECK(strstr(why, options.listen));
    CHECK(access(options.data_dir, F_OK) != 0); /* nothing was created */

    const char *open_addresses[] = {"0.0.0.0:0", "[::]:0", "192.0.2.1:0", "nowhere.invalid:0"};
    for (size_t i = 0; i < 4; i++) {
        options.listen = open_addresses[i];
        CHECK(dkv_host_new(&options, &host, why) == DKV_ERR_PERMISSION);
        CHECK(strstr(why, options.listen));
    }
    options.listen = "0.0.0.0:0";
    options.insecure = true;
    CHECK(dkv_host_new(&options, &host, why) == DKV_OK);
    CHECK(dkv_host_port(host) != 0);
    dkv_host_del(host);

    options = options_of(c, 1);
    options.id = "n9";
    CHECK(dkv_host_new(&options, &host, why) == DKV_ERR_INVALID && strstr(why, "n9"));

    options = options_of(c, 2);
    options.data_dir = c->nodes[1].dir; /* holds the store of n1 */
    CHECK(dkv_host_new(&options, &host, why) == DKV_ERR_PRECONDITION);
    CHECK(strstr(why, options.data_dir));
    end_cluster(c);
}

static void keep_err(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    (void)host;
    *(int *)request->client = reply->err;
}

/* A request of a user who lacks a right for it is refused before the node sees it. */
static void a_request_needs_its_right(void) {
    static const dkv_front_end front_end = {.reply = keep_err};
    cluster *c = new_cluster();
    char why[DKV_DETAIL_MAX];
    dkv_host_options options = options_of(c, 0);
    dkv_host *host;
    CHECK(dkv_host_new(&options, &host, why) == DKV_OK);
    int err = DKV_OK;
    dkv_running running = {.front_end = &front_end, .client = &err};
    char *app[] = {(char *)"app:"}, *all[] = {(char *)""};
    const dkv_user web = {.name = (char *)"web", .read = {all, 1}, .write = {app, 1}};
    const dkv_user ops = {.name = (char *)"ops", .write = {all, 1}, .is_admin = true};
    dkv_caller reader = {.name = "web", .user = &web}, admin = {.name = "ops", .user = &ops};
    dkv_request put = put_of("key", dkv_slice_of("value")), get = get_of("key");
    dkv_host_request(host, running, &reader, &put);
    CHECK(err == DKV_ERR_PERMISSION && host->n_requests == 0);
    dkv_host_change(host, running, &reader, NULL);
    CHECK(err == DKV_ERR_PERMISSION && host->n_requests == 0);
    err = DKV_OK;
    dkv_host_request(host, running, &reader, &get);
    CHECK(err == DKV_OK && host->n_requests == 1); /* it waits for the other nodes */
    dkv_host_request(host, running, &admin, &get);
    CHECK(err == DKV_ERR_PERMISSION);
    dkv_host_list_keys(host, running, &admin, &(dkv_keys_request){.prefix = dkv_slice_of("")});
    CHECK(err == DKV_ERR_PERMISSION && host->n_requests == 1);
    CHECK(!dkv_host_may(host, &admin, DKV_ACTION_CLEAR, 0, dkv_slice_of(""), why));
    CHECK(dkv_host_may(host, &admin, DKV_ACTION_CHANGE, 0, dkv_slice_of(""), why));
    CHECK(dkv_host_may(host, &reader, DKV_ACTION_WRITE, 0, dkv_slice_of("app:1"), why));
    CHECK(!dkv_host_may(host, &reader, DKV_ACTION_WRITE, 1, dkv_slice_of("app:1"), why));
    dkv_host_del(host);
    CHECK(err == DKV_ERR_UNAVAILABLE);
    end_cluster(c);
}

static const check_test tests[] = {
    CHECK_TEST(unary_calls_reach_every_node),
    CHECK_TEST(unary_errors_carry_a_trailer),
    CHECK_TEST(map_and_status_describe_the_cluster),
    CHECK_TEST(shares_describe_what_a_node_holds),
    CHECK_TEST(activity_describes_what_a_node_does),
    CHECK_TEST(watchers_learn_that_a_node_stops),
    CHECK_TEST(watchers_may_leave_and_invalid_ones_are_refused),
    CHECK_TEST(requests_of_a_session_are_answered_by_id),
    CHECK_TEST(a_session_ends_after_its_last_answer),
    CHECK_TEST(garbage_ends_only_its_own_session),
    CHECK_TEST(a_client_that_does_not_read_is_paused),
    CHECK_TEST(large_puts_are_read_as_fast_as_they_are_answered),
    CHECK_TEST(a_cancelled_get_does_not_reach_the_disk),
    CHECK_TEST(large_replies_use_the_large_lane),
    CHECK_TEST(a_third_lane_is_refused),
    CHECK_TEST(a_session_for_another_cluster_is_refused),
    CHECK_TEST(nodes_send_large_requests_on_the_large_lane),
    CHECK_TEST(nodes_send_large_answers_on_the_large_lane),
    CHECK_TEST(large_values_pass_between_nodes),
    CHECK_TEST(a_stop_answers_requests_in_flight),
    CHECK_TEST(a_failed_sync_ends_the_node),
    CHECK_TEST(with_an_interval_syncs_follow_confirmations),
    CHECK_TEST(a_node_in_memory_fetches_its_data_after_a_restart),
    CHECK_TEST(a_restarted_node_is_used_again),
    CHECK_TEST(unusable_addresses_and_directories_are_refused),
    CHECK_TEST(a_request_needs_its_right),
};

CHECK_MAIN(tests)

/* Large values travel on a lane of their own, both to clients and between real nodes. */
#include "host_values.h"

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

static const check_test tests[] = {
    CHECK_TEST(large_replies_use_the_large_lane),
    CHECK_TEST(a_third_lane_is_refused),
    CHECK_TEST(nodes_send_large_requests_on_the_large_lane),
    CHECK_TEST(nodes_send_large_answers_on_the_large_lane),
    CHECK_SLOW_TEST(large_values_pass_between_nodes),
};

CHECK_MAIN(tests)

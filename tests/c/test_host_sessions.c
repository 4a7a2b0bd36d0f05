/* Client sessions with real nodes: replies, bad input, backpressure and cancellation. */
#include "admin.pb-c.h"
#include "host_values.h"
#include "store/reads.h"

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
    CHECK_TEST(activity_describes_what_a_node_does),
    CHECK_TEST(requests_of_a_session_are_answered_by_id),
    CHECK_TEST(a_session_ends_after_its_last_answer),
    CHECK_TEST(garbage_ends_only_its_own_session),
    CHECK_SLOW_TEST(a_client_that_does_not_read_is_paused),
    CHECK_SLOW_TEST(large_puts_are_read_as_fast_as_they_are_answered),
    CHECK_TEST(a_cancelled_get_does_not_reach_the_disk),
    CHECK_TEST(a_session_for_another_cluster_is_refused),
    CHECK_TEST(a_request_needs_its_right),
};

CHECK_MAIN(tests)

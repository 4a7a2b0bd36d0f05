/* How real nodes start, sync their disks, stop and restart. */
#include "host_fixture.h"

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

static const check_test tests[] = {
    CHECK_TEST(a_stop_answers_requests_in_flight),
    CHECK_TEST(a_failed_sync_ends_the_node),
    CHECK_SLOW_TEST(with_an_interval_syncs_follow_confirmations),
    CHECK_TEST(a_node_in_memory_fetches_its_data_after_a_restart),
    CHECK_TEST(a_restarted_node_is_used_again),
    CHECK_TEST(unusable_addresses_and_directories_are_refused),
};

CHECK_MAIN(tests)

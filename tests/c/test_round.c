/* The end of a round (csrc/server/round.c), with one real node that the test drives itself. */
#include "host_fixture.h"

static void ignore_reply(dkv_host *host, const dkv_running *request, const dkv_reply *reply) {
    (void)host;
    (void)request;
    (void)reply;
}

/* Runs a round with these requests, `after_ns` after the latest TICK. Returns whether the round
 * ends with a TICK. */
static bool round_ticks(dkv_host *host, int64_t after_ns, const dkv_request *requests, size_t n) {
    static const dkv_front_end front_end = {.reply = ignore_reply};
    dkv_host_refresh_clock(host);
    int64_t ticked_ns = host->ticked_ns = host->now_ns - after_ns;
    dkv_running running = {.front_end = &front_end};
    for (size_t i = 0; i < n; i++) dkv_host_request(host, running, &(dkv_caller){0}, &requests[i]);
    dkv_host_end_round(host);
    bool has_ticked = host->ticked_ns != ticked_ns;
    int64_t limit_ns = now_ns() + WAIT_LIMIT_S * (int64_t)1000000000;
    while (host->n_requests || host->jobs_in_flight) {
        CHECK(now_ns() < limit_ns);
        dkv_host_end_round(host);
    }
    return has_ticked;
}

static void only_gets_from_memory_need_no_tick(void) {
    cluster *c = new_cluster();
    char why[DKV_DETAIL_MAX];
    dkv_cluster_map *alone;
    CHECK(dkv_cluster_map_new("test", 1, &alone) == DKV_OK);
    alone->epoch = 1;
    CHECK(dkv_cluster_map_add(alone, &c->map->members[0]) == DKV_OK);
    dkv_host_options options = options_of(c, 0);
    options.map = alone;
    options.plain = NULL;
    dkv_host *host;
    CHECK(dkv_host_new(&options, &host, why) == DKV_OK);
    dkv_request put = put_of("key", dkv_slice_of("value")), get = get_of("key");
    CHECK(round_ticks(host, 1, NULL, 0));
    CHECK(round_ticks(host, 1, &put, 1));
    round_ticks(host, 1, &get, 1); /* brings the record into the cache */
    CHECK(!round_ticks(host, 1, (dkv_request[]){get, get}, 2));
    CHECK(round_ticks(host, 1000000, &get, 1));
    CHECK(round_ticks(host, 1, (dkv_request[]){get, get_of("other")}, 2));
    CHECK(round_ticks(host, 1, (dkv_request[]){put_of("other", put.value), get}, 2));
    dkv_host_del(host);
    dkv_cluster_map_del(alone);
    end_cluster(c);
}

static const check_test tests[] = {
    CHECK_TEST(only_gets_from_memory_need_no_tick),
};

CHECK_MAIN(tests)

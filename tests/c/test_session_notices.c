/* Rule 8 of redis/requests/tracking.h: notices do not wait for a command that is blocked. */
#include "base/plant.h"
#include "check.h"
#include "redis_owner.h"

#define NOTICE(key) ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\n" key "\r\n"
#define QUEUED "+OK\r\n+QUEUED\r\n+QUEUED\r\n"

static int follow(dkv_redis_session *s, const dkv_slice *prefix) {
    (void)prefix;
    (void)s;
    return DKV_OK;
}

static int64_t session_clock_ns(dkv_redis_session *s) {
    (void)s;
    return 0;
}

static void send_text(redis_owner *o, const char *text) {
    owner_send(o, dkv_slice_of(text));
}

/* The client has cached `p`, and its further requests wait. */
static redis_owner *begin(void) {
    static dkv_redis_port port;
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    redis_owner *o = owner_new();
    port = *o->redis.port;
    port.follow = follow;
    port.clock_ns = session_clock_ns;
    o->redis.port = &port;
    o->feature_level = 4;
    send_text(o, "HELLO 3\nCLIENT TRACKING ON\nGET p\n");
    CHECK(begins(o, "%", false));
    o->defers = true;
    return o;
}

static void outdate_all(redis_owner *o) {
    dkv_redis_tracking_reset(&o->redis);
    send_text(o, "");
}

static void a_notice_overtakes_a_blocked_multi(void) {
    redis_owner *o = begin();
    send_text(o, "MULTI\nPTTL a\nGET a\nEXEC\n");
    outdate_all(o);
    CHECK(said(o, QUEUED NOTICE("p")));
    owner_answer(o, 0);
    CHECK(said(o, "*2\r\n:-2\r\n_\r\n" NOTICE("a")));
    owner_del(o);
}

static void a_notice_overtakes_the_second_multi_of_a_pipeline(void) {
    redis_owner *o = begin();
    send_text(o, "MULTI\nINCR a\nINCR a\nEXEC\nMULTI\nINCR b\nINCR b\nEXEC\nPING\n");
    owner_answer(o, 0);
    outdate_all(o);
    CHECK(said(o, QUEUED "*2\r\n:1\r\n:2\r\n" QUEUED NOTICE("p")));
    owner_answer(o, 0);
    CHECK(said(o, "*2\r\n:1\r\n:2\r\n+PONG\r\n"));
    owner_del(o);
}

static void a_notice_is_repeated_behind_a_withheld_answer(void) {
    redis_owner *o = begin();
    o->redis.prefers_batches = true;
    send_text(o, "MULTI\nGET p\nINCR b\nEXEC\n");
    owner_answer(o, 0);
    outdate_all(o);
    CHECK(said(o, QUEUED NOTICE("p")));
    owner_answer(o, 0);
    CHECK(said(o, "*2\r\n_\r\n:1\r\n" NOTICE("p")));
    owner_del(o);
}

static void a_notice_overtakes_a_multi_that_waits_after_its_commit(void) {
    redis_owner *o = begin();
    send_text(o, "MULTI\nINCR a\nPUBLISH c x\nEXEC\n");
    owner_answer(o, 0);
    outdate_all(o);
    CHECK(said(o, QUEUED NOTICE("p")));
    owner_answer(o, 0);
    CHECK(said(o, "*2\r\n:1\r\n:0\r\n"));
    owner_del(o);
}

static void a_redirected_notice_waits_for_neither_connection(void) {
    redis_owner *o = begin(), *target = owner_new_beside(o);
    send_text(target, "HELLO 3\n");
    CHECK(begins(target, "%", false));
    send_text(o, "CLIENT TRACKING ON REDIRECT 2\nMULTI\nINCR a\nINCR a\nEXEC\n");
    target->defers = true;
    send_text(target, "MULTI\nINCR b\nINCR b\nEXEC\n");
    outdate_all(o);
    CHECK(said(target, QUEUED NOTICE("p")));
    owner_del(target);
    owner_del(o);
}

static bool has_no_request(dkv_redis_session *s) {
    return !s->in_flight;
}

static void many_notices_leave_in_portions_while_the_owner_waits(void) {
    enum { N = 200 };
    char get[1024];
    redis_owner *o = begin();
    dkv_redis_port port = *o->redis.port;
    port.may_go_on = has_no_request;
    o->redis.port = &port;
    o->defers = false;
    for (int i = 1; i < N; i++) {
        snprintf(get, sizeof get, "GET %01000d\n", i);
        send_text(o, get);
    }
    o->defers = true;
    send_text(o, "INCR a\n");
    dkv_redis_tracking_reset(&o->redis);
    unsigned notices = 0, portions = 0;
    do {
        o->session.out.len = 0;
        send_text(o, "");
        for (size_t i = 0; i < o->session.out.len; i++) notices += o->session.out.data[i] == '>';
        CHECK(++portions < N);
    } while (o->session.tracker.awaits_out);
    CHECK(notices == N && portions > 1 && o->n_waiting == 1);
    owner_del(o);
}

static const check_test tests[] = {
    CHECK_TEST(a_notice_overtakes_a_blocked_multi),
    CHECK_TEST(a_notice_overtakes_the_second_multi_of_a_pipeline),
    CHECK_TEST(a_notice_is_repeated_behind_a_withheld_answer),
    CHECK_TEST(a_notice_overtakes_a_multi_that_waits_after_its_commit),
    CHECK_TEST(a_redirected_notice_waits_for_neither_connection),
    CHECK_TEST(many_notices_leave_in_portions_while_the_owner_waits),
};

CHECK_MAIN(tests)

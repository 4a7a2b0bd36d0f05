/* The rules of csrc/core/pubsub/outbox.h, with Redis sessions at the node H. */
#define FEATURE_LEVEL 5

#include "pubsub/fanout.h"
#include "pubsub/outbox.h"
#include "redis/redis.h"
#include "round_world.h"
#include "script/script.h"

#define QUEUED "+OK\r\n+QUEUED\r\n+QUEUED\r\n"
#define CHANGE(price) "MULTI\nSET x " price "\nPUBLISH c " price "\nEXEC\n"

static char heard[NODES_MAX][32]; /* the first byte of each payload */
static dkv_redis redis;
static dkv_redis_session sessions[2];
static struct {
    dkv_redis_session *s;
    uint64_t id;
} askers[ANSWERS_MAX];

static uint32_t hear(void *user, const dkv_publication *publication) {
    if (publication->kind) return 0;
    strncat(heard[((node *)user)->index], (const char *)publication->payload.data, 1);
    return 1;
}

static void pass_reply(void *user, uint64_t handle, const dkv_reply *reply) {
    fx_reply(user, handle, reply);
    if (askers[handle].s) dkv_redis_reply(askers[handle].s, askers[handle].id, reply);
}

static uint64_t new_handle(dkv_redis_session *s, uint64_t id) {
    askers[++n_asked].s = s;
    askers[n_asked].id = id;
    return n_asked;
}

static bool submit(dkv_redis_session *s, uint64_t id, const dkv_request *asked) {
    step(H, (dkv_event){.kind = DKV_EVENT_REQUEST, .request = {new_handle(s, id), asked}});
    return true;
}

static void broadcast(dkv_redis_session *s, uint64_t id, const dkv_publication *asked) {
    step(H, (dkv_event){.kind = DKV_EVENT_BROADCAST, .broadcast = {new_handle(s, id), asked}});
}

static dkv_redis_now session_now(dkv_redis_session *s) {
    (void)s;
    return (dkv_redis_now){wall_ms(H), FEATURE_LEVEL, 3, 3, NULL};
}

static void begin_listening(void) {
    static const dkv_redis_port port = {
        .submit = submit, .now = session_now, .broadcast = broadcast};
    run_script = dkv_script_run;
    begin();
    memset(heard, 0, sizeof heard);
    memset(askers, 0, sizeof askers);
    for (int i = 0; i < n_nodes; i++) nodes[i].effects.deliver = hear;
    nodes[H].effects.reply = pass_reply;
    redis = (dkv_redis){.port = &port};
    for (int i = 0; i < 2; i++) dkv_redis_session_init(&sessions[i], &redis, NULL);
}

static void end_with(const char *expected) {
    advance(100);
    for (int i = 0; i < n_nodes; i++) CHECK(!strcmp(heard[i], expected));
    for (int i = 0; i < 2; i++) dkv_redis_session_free(&sessions[i]);
    dkv_redis_free(&redis);
    teardown();
}

static void run_session(int i, const char *text) {
    CHECK(dkv_redis_run(&sessions[i], dkv_slice_of(text)) == strlen(text));
}

static bool has_said(int i, const char *text) {
    run_session(i, "");
    advance(10);
    return dkv_slice_eq(dkv_buf_slice(&sessions[i].out), dkv_slice_of(text));
}

static const answer *send_attached(const char *text, dkv_slice payload, dkv_request asked) {
    dkv_buf list = {0};
    CHECK(!dkv_publications_add(&list, &(dkv_publication){.payload = payload}));
    asked.local.publications = dkv_buf_slice(&list);
    const answer *a = send_with(H, text, asked);
    dkv_buf_free(&list);
    advance(10);
    return a;
}

static void the_order_of_sessions_does_not_matter(void) {
    begin_listening();
    run_session(0, CHANGE("1"));
    run_session(1, CHANGE("2"));
    advance(100);
    for (int i = 2; i--;) CHECK(has_said(i, QUEUED "*2\r\n+OK\r\n:3\r\n"));
    CHECK(finds(B, "x", "2"));
    end_with("12");
}

static void a_commit_publishes_although_its_client_has_gone(void) {
    begin_listening();
    run_session(0, CHANGE("1"));
    dkv_redis_session_end(&sessions[0]);
    end_with("1");
}

static void a_failed_multi_publishes_nothing(void) {
    begin_listening();
    run_session(0, "WATCH x\n");
    CHECK(has_said(0, "+OK\r\n") && number(command(H, "INCR x")) == 1);
    run_session(0, CHANGE("1"));
    run_session(1, CHANGE("2"));
    end_with("2");
}

static void scripts_and_multis_share_the_queue(void) {
    begin_listening();
    park(B, H, DKV_MSG_BROADCAST_REPLY, true);
    send_attached("INCR x; EVAL redis.call('publish','c',1)redis.call('publish','c',2) 0",
                  dkv_slice_of("3"), (dkv_request){.op = DKV_OP_TRANSACTION});
    run_session(0, CHANGE("4"));
    advance(100);
    go_on();
    end_with("1234");
}

static void a_reply_that_overtakes_another_waits(void) {
    dkv_request awaited = {.op = DKV_OP_COMMAND, .awaits_all = true};
    begin_listening();
    cut(H, C);
    const answer *earlier = send_attached("INCR x", dkv_slice_of("1"), awaited);
    flow();
    memset(parks, 0, sizeof parks);
    const answer *later =
        send_attached("INCR x", dkv_slice_of("2"), (dkv_request){.op = DKV_OP_COMMAND});
    advance(50);
    CHECK(finds(B, "x", "2") && !earlier->times);
    go_on();
    CHECK(number(earlier) == 1 && number(later) == 2);
    end_with("12");
}

/* H coordinates a transaction for C, which does not get the reply. */
static void commit_with_delayed_reply(const char *text) {
    begin_listening();
    CHECK(number(transact(H, "INCR x; INCR y")) == 1);
    park(H, C, DKV_MSG_FORWARD_REPLY, true);
    const answer *a = transact(C, text);
    advance(20);
    park(H, C, DKV_MSG_FORWARD_REPLY, false);
    CHECK(!a->times && finds(B, "x", "2"));
}

static void transactions_with_different_keys_keep_their_order(void) {
    commit_with_delayed_reply("INCR x; INCR y; EVAL redis.call('publish','c',1) 0");
    transact(C, "INCR z; INCR x; EVAL redis.call('publish','c',2) 0");
    advance(DKV_ORDER_SCRIPTS_MS + 20);
    go_on();
    end_with("12");
}

static void so_does_a_script_that_has_not_named_the_key(void) {
    commit_with_delayed_reply("INCR y; EVAL redis.call('incr','x')redis.call('publish','c',1) 0");
    transact(C, "INCR z; INCR x; EVAL redis.call('publish','c',2) 0");
    advance(20);
    go_on();
    end_with("12");
}

static void a_deletion_publishes_before_the_next_write(void) {
    begin_listening();
    hold_all();
    send_attached("INCR y; INCR x; DEL x", dkv_slice_of("1"),
                  (dkv_request){.op = DKV_OP_TRANSACTION, .awaits_all = true});
    hop();
    hop();
    run_session(0, CHANGE("2"));
    go_on();
    advance(100);
    CHECK(finds(B, "x", "2"));
    end_with("12");
}

static void nothing_overtakes_a_large_publication(void) {
    static const uint8_t large[DKV_FANOUT_IN_ORDER_MAX + 1] = "1";
    begin_listening();
    park(H, B, DKV_MSG_BROADCAST, true);
    send_attached("INCR x", (dkv_slice){large, sizeof large}, (dkv_request){.op = DKV_OP_COMMAND});
    park(H, B, DKV_MSG_BROADCAST, false);
    run_session(0, CHANGE("2"));
    advance(100);
    go_on();
    end_with("12");
}

static void long_lists_have_a_limit(void) {
    static uint8_t payload[DKV_VALUE_MAX];
    dkv_outbox outbox = {.long_bytes = DKV_OUTBOX_LONG_MAX - 1};
    dkv_buf list = {0};
    CHECK(!dkv_publications_add(&list, &(dkv_publication){.payload = {payload, sizeof payload}}));
    dkv_request asked = {.op = DKV_OP_TRANSACTION, .local.publications = dkv_buf_slice(&list)};
    dkv_outbox_attach(&outbox, 0, 1, &asked);
    dkv_outbox_attach(&outbox, 0, 2, &asked);
    CHECK(outbox.by_handle.len == 1);
    dkv_outbox_free(&outbox);
    CHECK(outbox.long_bytes == DKV_OUTBOX_LONG_MAX - 1);
    dkv_buf_free(&list);
}

/* Replies and confirmations come in any order, and the node may be freed at any time. */
static void any_order_of_events_leaves_nothing_behind(void) {
    enum { N = 8 };
    dkv_buf list = {0};
    dkv_rand rand = {1};
    CHECK(!dkv_publications_add(&list, &(dkv_publication){.payload = dkv_slice_of("1")}));
    for (unsigned run = 0; run < 500; run++) {
        dkv_outbox outbox = {0};
        dkv_outgoing flying[N] = {0};
        dkv_publication next;
        for (unsigned i = 0; i < 60; i++) {
            uint64_t at = dkv_rand_below(&rand, N), choice = dkv_rand_below(&rand, 6);
            dkv_request asked = {.op = choice ? DKV_OP_COMMAND : DKV_OP_TRANSACTION,
                                 .key = dkv_slice_of(at % 2 ? "x" : "y"),
                                 .local.publications = dkv_buf_slice(&list)};
            dkv_reply reply = {.version.hlc = dkv_rand_below(&rand, 9)};
            if (choice < 3 && dkv_map_get(&outbox.by_handle, at)) {
                CHECK(!dkv_outbox_add(&outbox, &(dkv_moment){0}, asked.local.publications, at,
                                      &reply));
            } else if (choice < 3) {
                dkv_outbox_attach(&outbox, 0, at, &asked);
            } else if (flying[at].series) {
                dkv_outbox_end(&outbox, NULL, flying[at], 1);
                flying[at].series = NULL;
            } else if (dkv_outbox_next(&outbox, &next, &flying[at])) {
                CHECK(dkv_slice_eq(next.payload, dkv_slice_of("1")));
            }
            CHECK(outbox.order.keys.len <= outbox.by_handle.len);
        }
        for (unsigned i = 0; i < N; i++) {
            if (flying[i].series) dkv_outbox_end(&outbox, NULL, flying[i], 0);
        }
        CHECK(!outbox.flying_bytes);
        dkv_outbox_free(&outbox);
    }
    dkv_buf_free(&list);
}

static const check_test tests[] = {
    CHECK_TEST(the_order_of_sessions_does_not_matter),
    CHECK_TEST(a_commit_publishes_although_its_client_has_gone),
    CHECK_TEST(a_failed_multi_publishes_nothing),
    CHECK_TEST(scripts_and_multis_share_the_queue),
    CHECK_TEST(a_reply_that_overtakes_another_waits),
    CHECK_TEST(transactions_with_different_keys_keep_their_order),
    CHECK_TEST(so_does_a_script_that_has_not_named_the_key),
    CHECK_TEST(a_deletion_publishes_before_the_next_write),
    CHECK_TEST(nothing_overtakes_a_large_publication),
    CHECK_TEST(long_lists_have_a_limit),
    CHECK_TEST(any_order_of_events_leaves_nothing_behind),
};

CHECK_MAIN(tests)

/* Tests of csrc/commands/redis/exec/group.c: the transactions of a pipeline run as one. */
#include "base/plant.h"
#include "check.h"
#include "redis_owner.h"

#define BOTH "MULTI\nINCR a\nINCR b\nEXEC\n"
#define QUEUED "+OK\r\n+QUEUED\r\n+QUEUED\r\n"
#define GOT(a, b) QUEUED "*2\r\n:" #a "\r\n:" #b "\r\n"
#define SCRIPT "EVAL \"return redis.call('incr', KEYS[1])\" 2 a b\n"

static redis_owner *begin(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    redis_owner *o = owner_new();
    o->feature_level = 4;
    return o;
}

static void send_text(redis_owner *o, const char *text) {
    owner_send(o, dkv_slice_of(text));
}

/* Lets the first request that waits fail. */
static void fail_first(redis_owner *o, dkv_reply reply) {
    owner_request first = o->waiting[--o->n_waiting];
    CHECK(!o->n_waiting && first.request.peer.is_group);
    dkv_redis_reply(&o->session, first.id, &reply);
    dkv_buf_free(&first.bytes);
    o->defers = false;
    send_text(o, "");
}

static void scripts_multis_and_the_commands_between_them_share_a_request(void) {
    redis_owner *o = begin();
    send_text(o, BOTH "INCR a\nGET b\nMULTI\nINCR b\nEXEC\nMULTI\nEXEC\n" SCRIPT);
    CHECK(said(o, GOT(1, 1) ":2\r\n$1\r\n1\r\n+OK\r\n+QUEUED\r\n*1\r\n:2\r\n+OK\r\n*0\r\n:3\r\n"));
    CHECK(o->submits == 1 && o->latest.peer.is_group && !o->in.len);
    send_text(o, SCRIPT "INCR a\n");
    CHECK(said(o, ":4\r\n:5\r\n") && o->submits == 3 && !o->latest.peer.is_group);
    owner_del(o);
}

static void a_member_that_fails_stops_no_other(void) {
    redis_owner *o = begin();
    send_text(o, SCRIPT "RENAME none b\n" SCRIPT);
    CHECK(said(o, ":1\r\n-ERR no such key\r\n:2\r\n") && o->submits == 1);
    owner_del(o);
}

static void conditions_waits_and_changes_of_state_end_a_group(void) {
    const char *ends[] = {"WATCH c\n",
                          "SELECT 0\n",
                          "PING\n",
                          "SET c 1\n",
                          "MGET a b\n",
                          "NO\n",
                          "INCR\n",
                          "GET \"\"\n",
                          "BLPOP l 1\n",
                          "MULTI\nPING\nEXEC\n",
                          "MULTI\nINCR a\nDISCARD\n",
                          "MULTI\nSET c 1\nEXEC\n"};
    char text[256];
    for (size_t i = 0; i < sizeof ends / sizeof *ends; i++) {
        redis_owner *o = begin();
        o->defers = true;
        snprintf(text, sizeof text, SCRIPT "%s" SCRIPT, ends[i]);
        send_text(o, text);
        CHECK(o->n_waiting == 1 && !o->latest.peer.is_group);
        owner_del(o);
    }
}

static void no_group_begins_after_watch_or_below_level_4(void) {
    redis_owner *o = begin();
    send_text(o, "WATCH a\nINCR a\n" BOTH BOTH);
    CHECK(said(o, "+OK\r\n:1\r\n" QUEUED "*-1\r\n" GOT(2, 1)));
    o->feature_level = 3;
    o->submits = 0;
    send_text(o, SCRIPT SCRIPT);
    CHECK(said(o, ":3\r\n:4\r\n") && o->submits == 2);
    owner_del(o);
}

static void a_group_has_128_members_and_waits_for_none(void) {
    redis_owner *o = begin();
    dkv_buf text = {0};
    for (int i = 0; i < 130; i++) CHECK(!dkv_buf_append(&text, dkv_slice_of(SCRIPT)));
    CHECK(!dkv_buf_append(&text, dkv_slice_of("MULTI\nINCR a\n")));
    owner_send(o, dkv_buf_slice(&text));
    CHECK(o->submits == 2 && begins(o, ":1\r\n:2\r\n", false) && !o->in.len);
    send_text(o, "INCR b\nEXEC\n");
    CHECK(said(o, "+QUEUED\r\n*2\r\n:131\r\n:1\r\n"));
    dkv_buf_free(&text);
    owner_del(o);
}

static void the_members_of_an_unapplied_group_run_singly(void) {
    redis_owner *o = begin();
    o->defers = true;
    send_text(o, BOTH SCRIPT SCRIPT);
    fail_first(o, dkv_too_large_reply(DKV_OP_TRANSACTION));
    CHECK(said(o, GOT(1, 1) ":2\r\n:3\r\n") && o->submits == 4);
    send_text(o, SCRIPT SCRIPT);
    CHECK(said(o, ":4\r\n:5\r\n") && o->submits == 5);
    owner_del(o);
}

static void a_script_that_lists_keys_runs_singly(void) {
    redis_owner *o = begin();
    send_text(o, "SET k 1\nSUNION s t\nEVAL_RO \"return #redis.call('keys', 'k')\" 2 a b\n");
    CHECK(said(o, "+OK\r\n*0\r\n:1\r\n"));
    owner_del(o);
}

static void an_unknown_outcome_is_that_of_all_members(void) {
    redis_owner *o = begin();
    o->defers = true;
    send_text(o, BOTH SCRIPT);
    fail_first(o, (dkv_reply){.err = DKV_ERR_DEADLINE,
                              .outcome = DKV_OUTCOME_UNKNOWN,
                              .detail = dkv_slice_of("why")});
    CHECK(said(o, QUEUED "-UNKNOWN why\r\n-UNKNOWN why\r\n") && o->submits == 1);
    owner_del(o);
}

static void an_unknown_transaction_is_not_retried(void) {
    for (int is_script = 0; is_script < 2; is_script++) {
        redis_owner *o = begin();
        o->defers = o->is_unknown = true;
        o->err = DKV_ERR_UNAVAILABLE;
        send_text(o, is_script ? SCRIPT : BOTH);
        owner_answer(o, 0);
        CHECK(o->submits == 1 && begins(o, is_script ? "-UNKNOWN" : QUEUED "-UNKNOWN", false));
        owner_del(o);
    }
}

static void the_members_of_a_running_group_are_not_refused(void) {
    redis_owner *o = begin();
    o->defers = true;
    send_text(o, SCRIPT SCRIPT "PING\n");
    dkv_redis_refuse_rest(&o->session);
    send_text(o, "PING\n");
    owner_answer(o, 0);
    CHECK(begins(o, ":1\r\n:2\r\n-ERR the pipeline is too long", false));
    send_text(o, "PING\n");
    CHECK(begins(o, "-ERR the pipeline is too long", false));
    owner_del(o);
}

static void only_a_pipeline_that_shares_requests_is_received_in_long_pieces(void) {
    redis_owner *o = begin();
    dkv_buf text = {0};
    for (int i = 0; i < 1000; i++) CHECK(!dkv_buf_append(&text, dkv_slice_of("INCR a\n")));
    owner_send(o, dkv_buf_slice(&text));
    CHECK(o->session.shares_much);
    send_text(o, "SET b 1\n");
    CHECK(!o->session.shares_much);
    dkv_buf_free(&text);
    owner_del(o);
}

static const check_test tests[] = {
    CHECK_TEST(an_unknown_transaction_is_not_retried),
    CHECK_TEST(scripts_multis_and_the_commands_between_them_share_a_request),
    CHECK_TEST(a_member_that_fails_stops_no_other),
    CHECK_TEST(conditions_waits_and_changes_of_state_end_a_group),
    CHECK_TEST(no_group_begins_after_watch_or_below_level_4),
    CHECK_TEST(a_group_has_128_members_and_waits_for_none),
    CHECK_TEST(the_members_of_an_unapplied_group_run_singly),
    CHECK_TEST(a_script_that_lists_keys_runs_singly),
    CHECK_TEST(an_unknown_outcome_is_that_of_all_members),
    CHECK_TEST(the_members_of_a_running_group_are_not_refused),
    CHECK_TEST(only_a_pipeline_that_shares_requests_is_received_in_long_pieces),
};

CHECK_MAIN(tests)

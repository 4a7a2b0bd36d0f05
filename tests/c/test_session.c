/* Tests of csrc/commands/redis: which requests a session sends, and when. */
#include "base/plant.h"
#include "check.h"
#include "redis_owner.h"

static void send_text(redis_owner *o, const char *text) {
    owner_send(o, dkv_slice_of(text));
}

static void commands_for_one_key_share_a_request(void) {
    redis_owner *o = owner_new();
    send_text(o, "INCR a\nINCR a\nGET a\nINCR b\n");
    CHECK(said(o, ":1\r\n:2\r\n$1\r\n2\r\n:1\r\n") && o->submits == 2);
    send_text(o, "GET a\n");
    CHECK(o->latest.op == DKV_OP_GET);
    send_text(o, "SET a 1 PX 5\n");
    CHECK(o->latest.op == DKV_OP_PUT && o->latest.ttl_ms == 5);
    send_text(o, "STRLEN a\n");
    CHECK(o->latest.op == DKV_OP_QUERY);
    owner_del(o);
}

static void few_requests_with_long_answers_are_in_flight(void) {
    const char *names[] = {"INCR", "GETDEL"};
    const size_t most[] = {DKV_REDIS_UNANSWERED_MAX, DKV_REDIS_VALUES_MAX};
    for (size_t i = 0; i < 2; i++) {
        redis_owner *o = owner_new();
        char text[32];
        o->defers = true;
        for (int key = 0; key < 300; key++) {
            snprintf(text, sizeof text, "%s %d\n", names[i], key);
            send_text(o, text);
        }
        CHECK(o->n_waiting == most[i]);
        owner_del(o);
    }
}

/* Its rest stays ahead of later commands. */
static void a_request_that_has_stopped_is_continued(void) {
    redis_owner *o = owner_new();
    o->runs = 2;
    o->defers = true;
    send_text(o, "INCR b\nINCR a\nINCR a\nINCR a\nPING\nGET a\n");
    owner_answer(o, 1);
    CHECK(said(o, "") && o->n_waiting == 1);
    owner_answer(o, 0);
    CHECK(said(o, ":1\r\n:1\r\n:2\r\n") && o->n_waiting == 1);
    while (o->n_waiting) owner_answer(o, 0);
    CHECK(said(o, ":3\r\n+PONG\r\n$1\r\n3\r\n"));
    owner_del(o);
}

static void a_batch_sends_one_request_for_each_key_between_barriers(void) {
    redis_owner *o = owner_new();
    o->redis.prefers_batches = true;
    send_text(o, "MULTI\nSET a 1\nINCR b\nPING\nINCR a\nINCR b\nMGET a b\nINCR a\nDEL a\n");
    CHECK(begins(o, "+OK\r\n+QUEUED", false) && o->submits == 0);
    send_text(o, "EXEC\n");
    CHECK(said(o,
               "*8\r\n+OK\r\n:1\r\n+PONG\r\n:2\r\n:2\r\n*2\r\n$1\r\n2\r\n$1\r\n2\r\n:3\r\n:1\r\n"));
    CHECK(o->submits == 2 + 2 + 1 && !o->latest.may_stop && o->batches == 1);
    owner_del(o);
}

static void deletions_that_find_no_room_are_repeated(void) {
    for (unsigned flushes = 0; flushes < 2; flushes++) {
        redis_owner *o = owner_new();
        send_text(o, "MSET a 1 b 1 c 1\n");
        o->defers = true;
        send_text(o, flushes ? "FLUSHDB\n" : "DEL a b c\n");
        for (unsigned i = 0; o->n_waiting; i++) {
            o->err = i % 3 ? DKV_ERR_NO_SPACE : DKV_OK;
            owner_answer(o, 0);
        }
        CHECK(said(o, flushes ? "+OK\r\n+OK\r\n" : "+OK\r\n:3\r\n") && o->submits == 3 + 7);
        owner_del(o);
    }
}

static void in_a_batch_a_refusal_stops_the_later_commands_for_its_key(void) {
    for (unsigned i = 0; i < 3; i++) {
        redis_owner *o = owner_new();
        o->redis.prefers_batches = o->defers = true;
        o->feature_level = i == 2 ? 1 : 2;
        send_text(o, i ? "MULTI\nSET a 1\n" : "MULTI\nINCR a\n");
        send_text(o, "DEL c d\nDEL a b\nINCR b\nINCR c\nEXEC\n");
        o->session.out.len = 0;
        o->err = DKV_ERR_NO_SPACE;
        owner_answer(o, 0);
        o->err = DKV_OK;
        while (o->n_waiting) owner_answer(o, 0);
        const dkv_buf *out = &o->session.out;
        CHECK(o->submits == 4 && !memcmp(out->data + out->len - 4, ":1\r\n", 4));
        CHECK(begins(o, "-OOM", false) && !o->session.batch_bytes);
        owner_del(o);
    }
}

#define STRAYS "EVAL 'return redis.call(ARGV[1], ARGV[2])' 1 a "

static void each_multi_takes_the_cheapest_atomic_way(void) {
    static const struct {
        const char *commands;
        dkv_op op; /* of the last request */
        unsigned submits, batches;
    } cases[] = {
        {"MULTI\nSET a 1\n", DKV_OP_PUT, 1, 0},
        {"MULTI\nSET a 1\nINCR a\nDEL a a\n", DKV_OP_COMMAND, 1, 0},
        {"MULTI\nSETEX a 9 1\nPING\n", DKV_OP_COMMAND, 1, 0},
        {"WATCH a a\nWATCH a\nMULTI\nINCR a\n", DKV_OP_COMMAND, 2, 0},
        {"MULTI\nSET a 1\nSET b 1\n", DKV_OP_TRANSACTION, 1, 0},
        {"MULTI\nMGET a b\n", DKV_OP_TRANSACTION, 1, 0},
        {"MULTI\nINCR a\nSELECT 1\nINCR a\n", DKV_OP_TRANSACTION, 1, 0},
        {"WATCH b\nMULTI\nINCR a\n", DKV_OP_TRANSACTION, 2, 0},
        {"WATCH a\nSELECT 1\nMULTI\nINCR a\n", DKV_OP_TRANSACTION, 2, 0},
        {"WATCH a b c\nMULTI\n", DKV_OP_TRANSACTION, 4, 0},
        {"MULTI\nINCR a\n" STRAYS "incr b\n", DKV_OP_TRANSACTION, 2, 0},
        {"MULTI\nINCR a\nDBSIZE\nRENAME a b\n", DKV_OP_TRANSACTION, 2, 1},
        {"MULTI\nPING\nSELECT 1\n", 0, 0, 0},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        redis_owner *o = owner_new();
        send_text(o, cases[i].commands);
        o->session.out.len = 0;
        send_text(o, "EXEC\n");
        CHECK(!memmem(o->session.out.data, o->session.out.len, "\n-", 2) && begins(o, "*", false));
        CHECK(o->latest.op == cases[i].op && o->submits == cases[i].submits);
        CHECK(o->batches == cases[i].batches && !o->session.batch_bytes);
        owner_del(o);
    }
}

/* The puts of an MSET run in any order; here, the last one first. */
static void the_last_value_of_a_key_in_an_mset_counts(void) {
    redis_owner *o = owner_new();
    o->defers = true;
    send_text(o, "MSET b 1 a 2 b 3 c 4 b 5 a 6\n");
    while (o->n_waiting) owner_answer(o, o->n_waiting - 1);
    CHECK(said(o, "+OK\r\n"));
    o->defers = false;
    send_text(o, "MGET a b c\n");
    CHECK(said(o, "*3\r\n$1\r\n6\r\n$1\r\n5\r\n$1\r\n4\r\n"));
    owner_del(o);
}

/* Ten keys in turn, and at last another one. The values are their places. */
static void send_many_keys(redis_owner *o, const char *name, int n, bool has_values) {
    char text[64];
    dkv_buf command = {0};
    snprintf(text, sizeof text, "*%d\r\n$%zu\r\n%s\r\n", 1 + n * (1 + has_values), strlen(name),
             name);
    CHECK(!dkv_buf_append(&command, dkv_slice_of(text)));
    for (int i = 0; i < n; i++) {
        int key = i < n - 1 ? i % 10 : 99;
        snprintf(text, sizeof text, "$2\r\n%02d\r\n$7\r\n%07d\r\n", key, i);
        CHECK(!dkv_buf_append(&command, (dkv_slice){(uint8_t *)text, has_values ? 21 : 8}));
    }
    owner_send(o, dkv_buf_slice(&command));
    dkv_buf_free(&command);
    while (o->n_waiting) owner_answer(o, o->n_waiting - 1);
}

static void only_their_bytes_limit_the_keys_of_mset_mget_and_del(void) {
    redis_owner *o = owner_new();
    o->defers = true;
    send_many_keys(o, "MSET", 790001, true);
    CHECK(said(o, "+OK\r\n") && o->redis.reader.cap <= DKV_RESP_ARGS_USUAL);
    o->defers = false;
    send_text(o, "MGET 00 99\n");
    CHECK(said(o, "*2\r\n$7\r\n0789990\r\n$7\r\n0790000\r\n"));
    send_many_keys(o, "MGET", 70000, false);
    CHECK(begins(o, "*70000\r\n$7\r\n0789990\r\n", false));
    send_many_keys(o, "DEL", 2000000, false);
    CHECK(said(o, ":11\r\n"));
    send_many_keys(o, "DEL", 2100000, false);
    CHECK(begins(o, "-ERR the command is too long", false));
    send_many_keys(o, "DEL", DKV_RESP_ARGS_MAX, false);
    CHECK(begins(o, "-ERR the command is too long: it can have at most 2,796,202 arg", false));
    owner_del(o);
}

static void commands_without_keys_run_only_after_the_commit(void) {
    const char *multis[] = {"MULTI\nCLIENT SETNAME x\nINCR a\n",
                            "MULTI\nCLIENT SETNAME x\nMSET a 1 b 2\nSELECT 3\n"};
    for (unsigned i = 0; i < 4; i++) {
        redis_owner *o = owner_new();
        bool fails = i >= 2;
        o->defers = true;
        send_text(o, multis[i % 2]);
        o->session.out.len = 0;
        send_text(o, "EXEC\n");
        CHECK(!o->session.name.len && !o->session.database && said(o, ""));
        o->err = fails ? DKV_ERR_UNAVAILABLE : DKV_OK;
        owner_answer(o, 0);
        CHECK(begins(o, fails ? "-ERR NOREPLICAS" : "*", false) && dkv_redis_is_idle(&o->session));
        CHECK(o->session.name.len == !fails && o->session.database == (i == 1 ? 3 : 0));
        owner_del(o);
    }
}

static void a_multi_that_the_node_finds_too_large_is_a_batch_unless_it_is_watched(void) {
    redis_owner *o = owner_new();
    o->keys_max = 1;
    send_text(o, "MULTI\nINCR a\nPING\nINCR b\nEXEC\n");
    CHECK(said(o, "+OK\r\n+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n*3\r\n:1\r\n+PONG\r\n:1\r\n"));
    send_text(o, "WATCH a\nMULTI\nINCR a\nINCR b\nEXEC\n");
    CHECK(begins(o, "+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n-ERR", false));
    send_text(o, "WATCH a\nMULTI\nINCR a\nFLUSHDB\nEXEC\n");
    CHECK(begins(o, "+OK\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n-EXECABORT", false));
    send_text(o, "GET a\n");
    CHECK(said(o, "$1\r\n1\r\n") && o->batches == 1);
    owner_del(o);
}

static void a_late_multi_is_no_batch(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    redis_owner *o = owner_new();
    o->defers = true;
    send_text(o, "MULTI\nINCR a\nINCR b\nEXEC\n");
    owner_request sent = o->waiting[--o->n_waiting];
    dkv_reply of_older_node = {.err = DKV_ERR_DEADLINE,
                               .outcome = DKV_OUTCOME_NOT_APPLIED,
                               .is_too_large = true,
                               .detail = dkv_slice_of("late")};
    dkv_redis_reply(&o->session, sent.id, &of_older_node);
    dkv_buf_free(&sent.bytes);
    send_text(o, "");
    CHECK(begins(o, "+OK\r\n+QUEUED\r\n+QUEUED\r\n-", false) && o->submits == 1 && !o->batches);
    owner_del(o);
}

static bool is_founding(dkv_redis_session *s) {
    return s != NULL;
}

static void a_multi_at_a_new_store_is_no_batch(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    redis_owner *o = owner_new();
    dkv_redis_port port = *o->session.redis->port;
    port.is_founding = is_founding;
    o->session.redis->port = &port;
    o->feature_level = 1;
    o->keys_max = 1;
    send_text(o, "MULTI\nSET a 1\nSET b 1\nEXEC\n");
    CHECK(o->submits == 1 && o->latest.op == DKV_OP_TRANSACTION && !o->batches);
    owner_del(o);
}

static void a_script_that_touches_another_key_keeps_its_place_in_a_pipeline(void) {
    redis_owner *o = owner_new();
    o->defers = true;
    send_text(o, "INCR b\nINCR a\n" STRAYS "incr b\nINCR a\nINCR b\n");
    while (o->n_waiting) owner_answer(o, o->n_waiting - 1);
    CHECK(said(o, ":1\r\n:1\r\n:2\r\n:2\r\n:3\r\n"));
    o->submits = 0;
    send_text(o, STRAYS "incr b\nINCR b\n");
    CHECK(o->submits == 1 && o->latest.op == DKV_OP_TRANSACTION);
    owner_del(o);
}

static void scripts_that_keep_to_their_key_run_at_the_same_time(void) {
    redis_owner *o = owner_new();
    o->defers = true;
    send_text(o, "EVAL 'return 1' 1 a\nEVAL 'return 1' 1 b\nEVAL 'return 1' 1 c\n");
    CHECK(o->n_waiting == 1);
    owner_answer(o, 0);
    CHECK(o->n_waiting == 2 && o->latest.op == DKV_OP_COMMAND);
    owner_del(o);
}

static void exec_needs_a_successful_watch_of_each_key(void) {
    redis_owner *o = owner_new();
    o->defers = true;
    for (unsigned repeats = 0; repeats < 2; repeats++) {
        send_text(o, "WATCH a b\n");
        o->err = DKV_ERR_UNAVAILABLE;
        owner_answer(o, 1);
        o->err = DKV_OK;
        owner_answer(o, 0);
        CHECK(begins(o, "-NOREPLICAS", false));
        send_text(o, repeats ? "WATCH b\nMULTI\nEXEC\n" : "WATCH a c\nMULTI\nEXEC\n");
        while (o->n_waiting) owner_answer(o, 0);
        CHECK(begins(o, repeats ? "+OK\r\n+OK\r\n*0" : "+OK\r\n+OK\r\n-EXECABORT", false));
    }
    owner_del(o);
}

static void watch_reads_many_keys_in_turn(void) {
    redis_owner *o = owner_new();
    char text[32];
    o->defers = true;
    send_text(o, "*1025\r\n$5\r\nWATCH\r\n");
    for (int key = 0; key < 1024; key++) {
        snprintf(text, sizeof text, "$4\r\n%04d\r\n", key);
        send_text(o, text);
    }
    send_text(o, "PING\n");
    while (o->n_waiting) {
        CHECK(o->n_waiting <= DKV_REDIS_UNANSWERED_MAX && said(o, ""));
        owner_answer(o, o->n_waiting - 1);
    }
    CHECK(said(o, "+OK\r\n+PONG\r\n") && o->submits == 1024);
    for (size_t i = 0; i < 1024; i++) CHECK(o->session.watch.keys[i].seen.since);
    owner_del(o);
}

/* A get at level ONE could return a value from before the state that WATCH has seen. */
static void gets_after_watch_ask_a_majority(void) {
    redis_owner *o = owner_new();
    o->defers = true;
    send_text(o, "WATCH a\nGET a\n");
    CHECK(o->n_waiting == 1);
    owner_answer(o, 0);
    CHECK(o->latest.op == DKV_OP_GET && o->latest.level == DKV_LEVEL_QUORUM);
    owner_del(o);
}

static void exec_fails_after_a_watch_that_has_failed(void) {
    redis_owner *o = owner_new();
    o->err = DKV_ERR_UNAVAILABLE;
    send_text(o, "WATCH a\n");
    CHECK(begins(o, "-NOREPLICAS", false));
    o->err = DKV_OK;
    send_text(o, "MULTI\nSET a 1\nEXEC\n");
    CHECK(begins(o, "+OK\r\n+QUEUED\r\n-EXECABORT", false) && o->submits == 1);
    owner_del(o);
}

static void at_feature_level_1_each_command_is_a_request(void) {
    redis_owner *o = owner_new();
    o->feature_level = 1;
    send_text(o, "INCR a\nINCR a\nMULTI\nINCR a\nSET a 7\nEXEC\n");
    CHECK(said(o, ":1\r\n:2\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:3\r\n+OK\r\n"));
    CHECK(o->submits == 4 && o->latest.op == DKV_OP_PUT);
    send_text(o, "WATCH a\n");
    CHECK(said(o, "-ERR WATCH needs feature level 2: run `dkv upgrade finish`\r\n"));
    owner_del(o);
}

/* Whether the other write comes before the one that fails, after it, or has only begun to arrive.
 */
static void only_an_error_without_company_invites_a_repeat(void) {
    const char *pipelines[] = {"SET a 1\nINCR b\n", "SET a 1\nIN", "INCR b\nSET a 1\n"};
    for (size_t i = 0; i < 3; i++) {
        redis_owner *o = owner_new();
        o->defers = true;
        send_text(o, pipelines[i]);
        if (i == 2) owner_answer(o, 0);
        o->session.out.len = 0;
        o->err = DKV_ERR_UNAVAILABLE;
        owner_answer(o, 0);
        CHECK(begins(o, "-ERR NOREPLICAS", false));
        send_text(o, i == 1 ? "CR b\n" : "");
        while (o->n_waiting) owner_answer(o, 0);
        o->session.out.len = 0;
        send_text(o, "SET a 1\n");
        owner_answer(o, 0);
        CHECK(begins(o, "-NOREPLICAS", false));
        owner_del(o);
    }
}

static void the_script_that_was_unused_for_longest_is_forgotten(void) {
    redis_owner *o = owner_new();
    char text[160], first[DKV_SCRIPT_NAME_LEN + 1], second[DKV_SCRIPT_NAME_LEN + 1];
    dkv_script_name(dkv_slice_of("return 0"), first);
    dkv_script_name(dkv_slice_of("return 1"), second);
    for (int i = 0; i <= 1000; i++) {
        snprintf(text, sizeof text, "SCRIPT LOAD 'return %d'\nEVALSHA %s 0\n", i, first);
        send_text(o, text);
    }
    o->session.out.len = 0;
    snprintf(text, sizeof text, "SCRIPT EXISTS %s %s\n", first, second);
    send_text(o, text);
    CHECK(said(o, "*2\r\n:1\r\n:0\r\n"));
    owner_del(o);
}

/* Then the port receives more at a time, so that the commands share more pages. */
static void a_long_pipeline_for_one_key_asks_for_more_input(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    static char text[16000];
    for (int n_keys = 1; n_keys <= 2; n_keys++) {
        redis_owner *o = owner_new();
        size_t len = 0;
        for (int i = 0; i < 500; i++) {
            len += (size_t)snprintf(text + len, sizeof text - len, "HSET h%d field%d value\n",
                                    i % n_keys, i);
        }
        send_text(o, text);
        CHECK(o->session.shares_much == (n_keys == 1));
        owner_del(o);
    }
}

static void a_setting_lets_queries_ask_one_replica_except_for_pops_and_after_watch(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    redis_owner *o = owner_new();
    send_text(o, "HGET h f\n");
    CHECK(o->latest.level == DKV_LEVEL_DEFAULT);
    o->redis.policy.trusts_one = true;
    send_text(o, "HGET h f\n");
    CHECK(o->latest.level == DKV_LEVEL_ONE);
    const char *others[] = {"BLPOP l 1\n", "WATCH h\n", "HGET h f\n", "MULTI\nHGET h f\nEXEC\n"};
    for (size_t i = 0; i < sizeof others / sizeof *others; i++) {
        send_text(o, others[i]);
        CHECK(o->latest.op == DKV_OP_QUERY && o->latest.level == DKV_LEVEL_DEFAULT);
    }
    owner_del(o);
}

static const check_test tests[] = {
    CHECK_TEST(commands_for_one_key_share_a_request),
    CHECK_TEST(few_requests_with_long_answers_are_in_flight),
    CHECK_TEST(a_request_that_has_stopped_is_continued),
    CHECK_TEST(a_batch_sends_one_request_for_each_key_between_barriers),
    CHECK_TEST(deletions_that_find_no_room_are_repeated),
    CHECK_TEST(in_a_batch_a_refusal_stops_the_later_commands_for_its_key),
    CHECK_TEST(each_multi_takes_the_cheapest_atomic_way),
    CHECK_TEST(the_last_value_of_a_key_in_an_mset_counts),
    CHECK_SLOW_TEST(only_their_bytes_limit_the_keys_of_mset_mget_and_del),
    CHECK_TEST(commands_without_keys_run_only_after_the_commit),
    CHECK_TEST(a_multi_that_the_node_finds_too_large_is_a_batch_unless_it_is_watched),
    CHECK_TEST(a_late_multi_is_no_batch),
    CHECK_TEST(a_multi_at_a_new_store_is_no_batch),
    CHECK_TEST(a_script_that_touches_another_key_keeps_its_place_in_a_pipeline),
    CHECK_TEST(scripts_that_keep_to_their_key_run_at_the_same_time),
    CHECK_TEST(exec_needs_a_successful_watch_of_each_key),
    CHECK_TEST(watch_reads_many_keys_in_turn),
    CHECK_TEST(gets_after_watch_ask_a_majority),
    CHECK_TEST(exec_fails_after_a_watch_that_has_failed),
    CHECK_TEST(at_feature_level_1_each_command_is_a_request),
    CHECK_TEST(only_an_error_without_company_invites_a_repeat),
    CHECK_TEST(the_script_that_was_unused_for_longest_is_forgotten),
    CHECK_TEST(a_long_pipeline_for_one_key_asks_for_more_input),
    CHECK_TEST(a_setting_lets_queries_ask_one_replica_except_for_pops_and_after_watch),
};

CHECK_MAIN(tests)

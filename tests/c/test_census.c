/* The result of PUBLISH in scripts (value/audience.h). Scripts have tabs in place of spaces. */
#define FEATURE_LEVEL 6

#include "round_world.h"
#include "script/script.h"
#include "value/audience.h"

#define STORE_COUNT "EVAL return\tredis.call('incrby','x',redis.call('publish','c',1)) 0"

static unsigned n_questions; /* at all nodes */

/* At each node, a channel has a subscriber for each byte of its name. */
static int count_letters(void *user, dkv_slice question, dkv_buf *to) {
    dkv_slice list = {question.data + 1, question.len - 1};
    dkv_publication publication;
    (void)user;
    n_questions++;
    for (uint32_t place = 0; dkv_publications_next(&list, &publication); place++) {
        uint8_t bytes[DKV_AUDIENCE_ANSWER_BYTES];
        dkv_put_le32(bytes, place);
        dkv_put_le32(bytes + 4, (uint32_t)publication.channel.len);
        CHECK(!dkv_buf_append(to, (dkv_slice){bytes, sizeof bytes}));
    }
    return DKV_OK;
}

static void begin_counting(void) {
    run_script = dkv_script_run;
    begin();
    n_questions = 0;
    for (int i = 0; i < n_nodes; i++) nodes[i].effects.answer = count_letters;
}

static void one_question_counts_all_channels(void) {
    begin_counting();
    CHECK(number(transact(C,
                          "EVAL local\tn=0\tfor\ti=1,10\tdo\tn=n+redis.call('publish',i,1)end\t"
                          "return\tredis.call('incrby','x',n) 0")) == 33);
    CHECK(n_questions == 3 && finds(B, "x", "33"));
    teardown();
}

static void a_discarded_result_costs_no_question(void) {
    begin_counting();
    CHECK(number(transact(C,
                          "EVAL local\tr=redis.call\tr('publish','c',1)"
                          "redis.pcall('spublish','c',1)return\t7 0")) == 7);
    CHECK(!n_questions);
    teardown();
}

static void a_silent_member_is_left_out(void) {
    begin_counting();
    cut(H, C);
    CHECK(number(transact(H, STORE_COUNT)) == 2);
    teardown();
}

static void a_transaction_or_its_node_may_end_before_the_answers(void) {
    begin_counting();
    park_everywhere(DKV_MSG_BROADCAST_REPLY, true);
    dkv_request hasty = {.op = DKV_OP_TRANSACTION, .timeout_ms = 50};
    CHECK(await(send_with(H, STORE_COUNT, hasty))->err == DKV_ERR_DEADLINE);
    go_on();
    CHECK(number(transact(H, STORE_COUNT)) == 3);
    park_everywhere(DKV_MSG_BROADCAST_REPLY, true);
    const answer *last = transact(H, STORE_COUNT);
    advance(10);
    CHECK(!last->times);
    kill(H);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(one_question_counts_all_channels),
    CHECK_TEST(a_discarded_result_costs_no_question),
    CHECK_TEST(a_silent_member_is_left_out),
    CHECK_TEST(a_transaction_or_its_node_may_end_before_the_answers),
};

CHECK_MAIN(tests)

/* Scripts that fail on absent keys, and find their keys one by one (transaction/lookahead.h). They
 * run at E, which lacks a quarter of the keys. The gate is open, and counts the runs. */
#include "heavy_world.h"

#define KEYS 600

/* The key "k1" has the value 2, and so on. The last one has 0. */
#define FILL "EVAL for\ti=1,600\tdo\tredis.call('set','k'..i,(i+1)%601)\tend\treturn\t0 0"
#define SUM \
    GATE "; EVAL_RO local\tn=0\tfor\ti=1,600\tdo\tn=n+redis.call('get','k'..i)\tend\treturn\tn 0"
#define CHAIN                                                \
    GATE "; EVAL_RO local\tn,at=0,'1'\twhile\tat~='0'\tdo\t" \
         "n,at=n+1,redis.call('get','k'..at)\tend\treturn\tn 0"

static const answer *send_after_filling(const char *text, dkv_weight weight) {
    begin_roomy();
    number(heavy(H, FILL));
    ADVANCE_UNTIL(is_tidy());
    return await(send_with(E, text, patient(DKV_OP_TRANSACTION, weight)));
}

static void a_light_script_that_keeps_finding_keys_is_too_large(void) {
    const answer *a = send_after_filling(SUM, DKV_WEIGHT_LIGHT);
    CHECK(has_failed(a, DKV_ERR_INVALID) && a->reason == DKV_REASON_TOO_LARGE);
    end();
}

static void similar_keys_are_found_together(void) {
    const answer *a = send_after_filling(SUM, DKV_WEIGHT_HEAVY);
    CHECK(answer_at(a, 1).number == KEYS * (KEYS + 1) / 2 - 1 && gates[0].runs <= 7);
    end();
}

static void a_chain_of_keys_needs_few_runs(void) {
    const answer *a = send_after_filling(CHAIN, DKV_WEIGHT_HEAVY);
    CHECK(answer_at(a, 1).number == KEYS && gates[0].runs <= 14);
    end();
}

static const check_test tests[] = {
    CHECK_TEST(a_light_script_that_keeps_finding_keys_is_too_large),
    CHECK_TEST(similar_keys_are_found_together),
    CHECK_TEST(a_chain_of_keys_needs_few_runs),
};
CHECK_MAIN(tests)

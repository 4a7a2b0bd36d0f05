/* When keys may expire, and when they must. The check computes this from the client's request, the
 * true time and the errors of the clocks. The ends that nodes compute are checked against it. */
#include "campaign/checks/check_state.h"
#include "model/loan.h"

/* A node measures another clock to half a round trip (member/clocks.c), in whole milliseconds. */
#define SAMPLE_ERROR_MS (DKV_DRIFT_MAX_MS / 4 + 2)

/* ---- clocks ---- */

bool dkv_check_was_misled(const dkv_check *check) {
    return check->misled_ns != INT64_MAX;
}

bool dkv_check_knows_time(const dkv_check *check, const dkv_world *world) {
    if (dkv_world_clocks_agreed(world)) return true;
    return check->options.clocks_known && dkv_world_most_clocks_off(world) <= 1 &&
           dkv_world_map(world)->n_members >= 3;
}

/* By how much the times of two nodes can differ although neither is misled. */
static int64_t slack_ns(const dkv_world *world) {
    uint64_t spread_ms = dkv_world_clock_spread_ms(world);
    if (spread_ms > 2 * DKV_DRIFT_MAX_MS) spread_ms = 2 * DKV_DRIFT_MAX_MS;
    return dkv_ns_of_ms(spread_ms + 2 * SAMPLE_ERROR_MS);
}

/* ---- lifetimes ---- */

dkv_lifetime dkv_check_lifetime(const dkv_check *check, const dkv_world *world,
                                const dkv_sim_op *put) {
    if (put->request.op != DKV_OP_PUT || !put->request.ttl_ms) return DKV_FOREVER;
    int64_t ttl_ns = dkv_ns_of_ms(put->request.ttl_ms);
    dkv_lifetime life = {put->invoked_ns + ttl_ns - slack_ns(world), INT64_MAX};
    /* A client that computes the end has the time from a loan. */
    bool by_loan = put->tries.expires_ms != 0;
    if (by_loan) life.sure_ns -= DKV_LOAN_AGE_MAX_NS;
    if (check->misled_ns < life.sure_ns) life.sure_ns = check->misled_ns;
    bool is_applied = put->result.outcome == DKV_OUTCOME_APPLIED;
    if (put->answered_ns < 0 || (put->tries.late && !is_applied) ||
        !dkv_check_knows_time(check, world)) {
        return life;
    }
    life.gone_ns = put->answered_ns + (is_applied ? 0 : GIVEN_UP_NS) + ttl_ns + slack_ns(world);
    if (by_loan) life.gone_ns += dkv_ns_of_ms(DKV_DRIFT_MAX_MS); /* a version may be ahead */
    return life;
}

bool dkv_check_may_have_ended(const dkv_check *check, const dkv_world *world, const dkv_sim_op *put,
                              int64_t by_ns) {
    return put && dkv_check_lifetime(check, world, put).sure_ns <= by_ns;
}

bool dkv_check_may_count_down(const dkv_world *world, const dkv_sim_op *put) {
    if (!put || !put->request.ttl_ms || dkv_world_clocks_agreed(world)) return false;
    return put->invoked_ns + dkv_ns_of_ms(put->request.ttl_ms) <= dkv_world_now(world);
}

/* ---- the rule WRONG_END ---- */

bool dkv_check_end_of_read(const dkv_check *check, const dkv_world *world, uint64_t number,
                           uint64_t writer, dkv_violation *out) {
    int64_t gone_ns = dkv_check_lifetime(check, world, dkv_world_op(world, writer)).gone_ns;
    int64_t read_ns = dkv_world_op(world, number)->invoked_ns;
    if (read_ns <= gone_ns) return true;
    return dkv_check_fail(out, DKV_RULE_WRONG_END, number, writer,
                          "the key was read %" PRId64 " ms after it must have expired",
                          (read_ns - gone_ns) / 1000000);
}

bool dkv_check_end_of_write(const dkv_check *check, const dkv_world *world, uint64_t number,
                            uint64_t token, dkv_violation *out) {
    const dkv_sim_op *put = dkv_world_op(world, number);
    uint64_t end_ms, ttl_ms = put->request.ttl_ms;
    if (!dkv_check_end(check, dkv_check_content_of(put, token), &end_ms)) return true;
    if (!ttl_ms && !end_ms) return true;
    dkv_lifetime life = dkv_check_lifetime(check, world, put);
    int64_t after_ms = (int64_t)(end_ms - dkv_sim_true_ms(put->invoked_ns));
    int64_t end_ns = put->invoked_ns + after_ms * 1000000;
    bool is_early = end_ns < life.sure_ns && check->misled_ns > put->answered_ns + GIVEN_UP_NS;
    if (ttl_ms && end_ms && !is_early && end_ns <= life.gone_ns) return true;
    return dkv_check_fail(out, DKV_RULE_WRONG_END, number, NONE,
                          "written with %" PRIu64 " ms to live, it ends %" PRId64 " ms later",
                          ttl_ms, after_ms);
}

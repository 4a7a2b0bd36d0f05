/* What writes cost in a burst. */
#define FEATURE_LEVEL 6
#define ROUNDS_MAX 2000
#include "redis/requests/policy.h"
#include "round_world.h"

enum { BURST = 200 };

typedef enum write_kind { PUT, SET, INCR, WRITE_KINDS } write_kind;

typedef struct cost {
    unsigned rounds; /* in messages that ask a replica to promise or to store */
    unsigned messages;
} cost;

static const answer *begin_write(write_kind kind, int key_number) {
    static dkv_redis_policy policy;
    dkv_allowance allowance = {0};
    dkv_redis_account account = {.allowance = &allowance};
    char text[32];
    snprintf(text, sizeof text, "INCR k%d", key_number);
    if (kind == INCR) return command(0, text);
    dkv_request asked = {.op = DKV_OP_PUT, .key = dkv_slice_of(text), .value = dkv_slice_of("v")};
    if (kind == SET) dkv_redis_policy_apply(&policy, &account, FEATURE_LEVEL, now_ns, &asked);
    return ask(0, &asked);
}

static cost cost_of(write_kind kind, int count, int keys, bool is_burst) {
    const answer *written[BURST];
    setup(count, 3);
    advance(1000);
    for (int i = 0; i < BURST; i++) CHECK(!await(begin_write(kind, i))->err); /* opens the links */
    memset(delivered, 0, sizeof delivered);
    for (int i = 0; i < BURST; i++) {
        written[i] = begin_write(kind, i % keys);
        if (!is_burst) await(written[i]);
    }
    for (int i = 0; i < BURST; i++) CHECK(!await(written[i])->err);
    cost spent = {.rounds = arrived(DKV_MSG_FETCH) + arrived(DKV_MSG_APPLY)};
    for (int i = 0; i < KINDS; i++) spent.messages += arrived((dkv_message_kind)i);
    teardown();
    return spent;
}

static void a_write_in_a_burst_costs_no_more_than_one_alone(void) {
    for (write_kind kind = PUT; kind < WRITE_KINDS; kind++) {
        for (int count = 3; count <= 5; count += 2) {
            for (int keys = 1; keys <= BURST; keys *= BURST) {
                cost alone = cost_of(kind, count, keys, false);
                cost burst = cost_of(kind, count, keys, true);
                printf("kind %d, %d nodes, %d keys: %u and %u alone, %u and %u in a burst\n", kind,
                       count, keys, alone.rounds, alone.messages, burst.rounds, burst.messages);
                CHECK(alone.rounds >= BURST);
                CHECK(burst.rounds <= alone.rounds && burst.messages <= alone.messages);
            }
        }
    }
}

static const check_test tests[] = {
    CHECK_TEST(a_write_in_a_burst_costs_no_more_than_one_alone),
};

CHECK_MAIN(tests)

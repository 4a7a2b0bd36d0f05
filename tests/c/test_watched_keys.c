/* A transaction locks its watched keys last (transaction/transaction.h, rule 10). */
#define FEATURE_LEVEL 2

#include "base/plant.h"
#include "model/transaction.h"
#include "replica_world.h"

enum { A, B };

static char job[16], list[16];

static dkv_key_hash hash_of(const char *key) {
    return dkv_hash_key(0, dkv_slice_of(key));
}

static void add_push(dkv_buf *commands, const char *key) {
    dkv_slice args[] = {dkv_slice_of("RPUSH"), dkv_slice_of(key), dkv_slice_of("item")};
    CHECK(!dkv_commands_add(commands, (dkv_args){args, 3}));
}

/* Otherwise an attempt that yields for another key would break its own watch. */
static void a_watched_key_is_untouched_until_the_others_are_locked(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup(3, 3);
    advance(1000);
    unsigned i = 0;
    do { /* A coordinates, and sends the steps for the list to B */
        snprintf(job, sizeof job, "job%u", i);
        snprintf(list, sizeof list, "list%u", i++);
    } while (place(job, 0) != A || place(list, 0) != B || hash_of(job).token > hash_of(list).token);
    const answer *seen = ask(A, &(dkv_request){.op = DKV_OP_QUERY, .key = dkv_slice_of(job)});
    ADVANCE_UNTIL(seen->times);
    dkv_buf commands = {0}, conditions = {0};
    dkv_expectation unchanged = {DKV_EXPECT_WATCH, 0, dkv_slice_of(job), .watch = seen->watch};
    CHECK(!dkv_conditions_add(&conditions, &unchanged));
    add_push(&commands, job);
    add_push(&commands, list);
    park(A, B, DKV_MSG_FORWARD, true);
    const answer *a = ask(A, &(dkv_request){.op = DKV_OP_TRANSACTION,
                                            .commands = dkv_buf_slice(&commands),
                                            .conditions = dkv_buf_slice(&conditions)});
    dkv_buf_free(&commands);
    dkv_buf_free(&conditions);
    ADVANCE_UNTIL(n_parked); /* PEEK */
    release_parked();
    ADVANCE_UNTIL(n_parked); /* LOCK */
    advance(20);
    CHECK(!holds(A, job));
    park(A, B, DKV_MSG_FORWARD, false);
    release_parked();
    ADVANCE_UNTIL(a->times);
    CHECK(a->err == DKV_OK && holds(A, job));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_watched_key_is_untouched_until_the_others_are_locked),
};
CHECK_MAIN(tests)

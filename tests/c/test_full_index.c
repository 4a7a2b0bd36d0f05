/* A full index is no dead end, and its reserve (store/store.h) has a limit. */
#define FEATURE_LEVEL 2
#include "base/plant.h"
#include "model/commands.h"
#include "replica_world.h"
#include "store/tidy.h"

enum { A, B, C, LIMIT = 64 << 10 };

static dkv_store *store_of(int i) {
    return dkv_node_store(nodes[i].node);
}

static dkv_store_stats stats_of(int i) {
    dkv_node_status status;
    dkv_node_status_get(nodes[i].node, &status);
    return status.store;
}

static dkv_slice numbered(unsigned number) {
    static char text[16];
    snprintf(text, sizeof text, "key%u", number);
    return dkv_slice_of(text);
}

static void begin(uint32_t forget_ms) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    forgets_after_ms = forget_ms;
    setup(3, 3);
    advance(1000);
    for (int i = A; i <= C; i++) dkv_store_limit_index(store_of(i), LIMIT);
}

static int perform(dkv_request asked) {
    asked.level = DKV_LEVEL_QUORUM;
    const answer *a = ask(A, &asked);
    settle();
    ADVANCE_UNTIL(a->times);
    return a->err;
}

/* Puts new keys until one is refused. Returns their number. */
static unsigned fill(dkv_request put) {
    put.op = DKV_OP_PUT;
    for (unsigned n = 0;; n++) {
        put.key = numbered(n);
        int err = perform(put);
        if (err == DKV_ERR_NO_MEMORY) return n;
        CHECK(!err && n < LIMIT / 16);
    }
}

static bool takes_new_keys(void) {
    for (int i = A; i <= C; i++) {
        if (dkv_store_index_is_full(store_of(i))) return false;
    }
    return put(A, "new", "v", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_APPLIED;
}

static void await_room(void) {
    for (unsigned s = 0; !takes_new_keys(); s++) {
        CHECK(s < 90);
        advance(1000);
    }
}

/* C is full first, so the others go on without it. Then a quarter of the keys are deleted. */
static void an_index_that_has_missed_keys_gets_free(void) {
    begin(1000);
    dkv_store_limit_index(store_of(C), LIMIT / 10 * 9);
    unsigned n = fill((dkv_request){0});
    CHECK(stats_of(C).records < n);
    CHECK(!put(B, "key0", "v", DKV_LEVEL_ALL)->err); /* now B knows too that C is full */
    advance(3000);
    for (unsigned i = 0; i < n / 4; i++) {
        CHECK(!perform((dkv_request){.op = DKV_OP_DELETE, .key = numbered(i)}));
    }
    await_room();
    teardown();
}

/* The keys that the others have taken do not fit into the reserve of C. */
static void a_much_smaller_index_stays_small(void) {
    begin(0);
    dkv_store_limit_index(store_of(C), LIMIT / 4);
    fill((dkv_request){0});
    advance(15000);
    CHECK(stats_of(C).records == LIMIT / 4 / 30);
    teardown();
}

/* A coordinator thinks that a full replica has the keys that it has itself. */
static void changes_of_missed_keys_do_not_fill_the_memory(void) {
    begin(0);
    CHECK(!put(A, "kept", "v", DKV_LEVEL_ALL)->err);
    dkv_store_limit_index(store_of(C), 1);
    for (unsigned i = 0; i < 33000; i++) {
        dkv_record record = {.key = numbered(i), .version = {5, 7}, .kind = DKV_KIND_VALUE};
        CHECK(dkv_store_apply(store_of(C), &record, UINT64_MAX >> 2, NULL) == DKV_OK);
        if (i % 1000 == 0) settle();
    }
    plant(A, KEY, "v", 5);
    CHECK(!put(A, KEY, "w", DKV_LEVEL_QUORUM)->err && !holds(C, KEY));
    CHECK(!put(A, "kept", "w", DKV_LEVEL_ALL)->err);
    teardown();
}

/* Only the full node removes a small value that has expired. The others learn that from it. */
static void expire_at_full_node(void) {
    static const uint8_t value[1000];
    for (unsigned i = 0; i < 50; i++) {
        CHECK(!perform(
            (dkv_request){.op = DKV_OP_PUT, .key = numbered(i), .value = {value, sizeof value}}));
    }
    CHECK(!perform((dkv_request){.op = DKV_OP_PUT, .key = dkv_slice_of(KEY), .ttl_ms = 500}));
    dkv_store_limit_index(store_of(C), 1);
    for (int i = A; i <= B; i++) CHECK(!put(i, "key1", "v", DKV_LEVEL_ALL)->err);
    for (unsigned s = 0; holds(C, KEY); s++) {
        CHECK(s < 30);
        advance(1000);
    }
    CHECK(!perform((dkv_request){.op = DKV_OP_DELETE, .key = numbered(0)}));
    for (unsigned s = 0; holds(A, "key0"); s++) {
        CHECK(s < 60);
        advance(1000);
    }
    teardown();
}

static void an_expired_key_that_a_full_index_lacks_stops_no_forgetting(void) {
    begin(1000);
    expire_at_full_node();
}

/* At its latest handshake, the full node was not in sync. */
static void neither_does_it_after_a_new_disk(void) {
    begin(1000);
    CHECK(!put(A, "key1", "v", DKV_LEVEL_ALL)->err);
    kill(C);
    wipe(C);
    start(C);
    advance(3000);
    expire_at_full_node();
}

static int change_two_keys(void) {
    dkv_buf list = {0};
    for (unsigned i = 0; i < 2; i++) {
        dkv_slice args[] = {dkv_slice_of("SET"), numbered(i), dkv_slice_of("changed")};
        CHECK(!dkv_commands_add(&list, (dkv_args){args, 3}));
    }
    int err = perform((dkv_request){.op = DKV_OP_TRANSACTION, .commands = dkv_buf_slice(&list)});
    dkv_buf_free(&list);
    return err;
}

/* The decisions are a small part of the log, which consists of values that stay. */
static void transactions_use_the_reserve_and_get_it_back(void) {
    static const uint8_t value[1000];
    begin(1000);
    for (int i = A; i <= C; i++) dkv_store_keep_tidy(store_of(i), 180000); /* once an hour */
    unsigned n = fill((dkv_request){.value = {value, sizeof value}}), done = 0;
    int err;
    while (!(err = change_two_keys())) CHECK(n + ++done <= LIMIT / 32);
    CHECK(err == DKV_ERR_NO_MEMORY && done > n / 10);
    for (int i = A; i <= C; i++) CHECK(stats_of(i).index_bytes < LIMIT / 2 * 3);
    for (unsigned s = 0; change_two_keys(); s++) {
        CHECK(s < 30);
        advance(1000);
    }
    teardown();
}

static void a_full_index_lets_a_command_delete_an_absent_key(void) {
    dkv_buf commands = {0};
    dkv_slice args[] = {dkv_slice_of("DEL"), dkv_slice_of("absent")};
    begin(1000);
    fill((dkv_request){0});
    CHECK(!dkv_commands_add(&commands, (dkv_args){args, 2}));
    CHECK(!perform(
        (dkv_request){.op = DKV_OP_COMMAND, .key = args[1], .commands = dkv_buf_slice(&commands)}));
    CHECK(!holds(A, "absent") && dkv_store_index_is_full(store_of(A)));
    dkv_buf_free(&commands);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(an_index_that_has_missed_keys_gets_free),
    CHECK_TEST(a_much_smaller_index_stays_small),
    CHECK_TEST(changes_of_missed_keys_do_not_fill_the_memory),
    CHECK_TEST(an_expired_key_that_a_full_index_lacks_stops_no_forgetting),
    CHECK_TEST(neither_does_it_after_a_new_disk),
    CHECK_SLOW_TEST(transactions_use_the_reserve_and_get_it_back),
    CHECK_TEST(a_full_index_lets_a_command_delete_an_absent_key),
};

CHECK_MAIN(tests)

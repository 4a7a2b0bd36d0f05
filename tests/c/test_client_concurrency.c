/* A client with many operations in flight, with several threads, or in a forked process. */
#include <sys/wait.h>
#include <unistd.h>

#include "client_requests.h"

/* ---- many at once --------------------------------------------------------------------------- */

static dkv_client_op *many(size_t n, dkv_op kind, char (*keys)[16], uint32_t timeout_ms) {
    dkv_client_op *ops = calloc(n, sizeof *ops);
    CHECK(ops);
    for (size_t i = 0; i < n; i++) {
        snprintf(keys[i], sizeof keys[i], "key %u", (unsigned)i);
        ops[i] = op_of(kind, keys[i], timeout_ms);
    }
    return ops;
}

#define MANY 5000u
#define WINDOW 1024u /* small writes in flight to one node, at first */
static char many_keys[MANY][16];

/* If every node is down, a long array of operations fails without exhausting the stack. */
static void many_operations_fail_at_once(void) {
    begin();
    for (int i = 0; i < FAKES; i++) fake_set_up(i, false);
    dkv_client_op *ops = many(MANY, DKV_OP_GET, many_keys, 0);
    CHECK(dkv_client_start(client, ops, MANY) == DKV_OK);
    CHECK(dkv_client_wait(client, ops, MANY, LONG_MS));
    for (size_t i = 0; i < MANY; i++) CHECK(ops[i].err == DKV_ERR_UNAVAILABLE);
    free(ops);
    end();
}

/* Abandoned operations end at once. Those that were sent have an unknown outcome, and late answers
 * are ignored. */
static void abandoned_operations_end(void) {
    begin();
    set_moods(HOLD);
    dkv_client_op *ops = many(2000, DKV_OP_PUT, many_keys, 0);
    for (size_t i = 0; i < 2000; i++) ops[i].request.key = ops[0].request.key;
    for (size_t i = 0; i < 2000; i++) ops[i].request.level = DKV_LEVEL_ONE; /* all for one node */
    CHECK(dkv_client_start(client, ops, 2000) == DKV_OK);
    while (writes() < WINDOW) CHECK(!dkv_client_wait(client, ops, 2000, 10));
    dkv_client_abandon(client, ops, 2000);
    for (size_t i = 0; i < 2000; i++) {
        CHECK(ops[i].done && ops[i].err == DKV_ERR_CANCELLED);
        bool sent = i < WINDOW;
        CHECK(ops[i].outcome == (sent ? DKV_OUTCOME_UNKNOWN : DKV_OUTCOME_NOT_APPLIED));
    }
    memset(ops, 0xee, 2000 * sizeof *ops);
    free(ops);
    set_moods(ANSWER);
    CHECK(put("z").err == DKV_OK);
    end();
}

/* After the first large value, large requests use a second session, and answers are accepted on
 * either one. */
static void large_requests_use_the_large_lane(void) {
    begin();
    dkv_client_op large = op_of(DKV_OP_PUT, "a", 0);
    fake_node *first = &fakes[coordinator_of("a", 0)];
    large.request.value = (dkv_slice){fake_large, sizeof fake_large};
    while (first->on_second == 0) CHECK(run(large).err == DKV_OK);
    CHECK(first->sessions == 2);
    unsigned on_second = first->on_second;
    CHECK(put("a").err == DKV_OK);
    CHECK(first->on_second == on_second);
    end();
}

/* Reading a large value opens the second session, too. */
static void a_large_answer_opens_the_large_lane(void) {
    begin();
    fake_node *owner = &fakes[replica_of("large", 0)];
    while (owner->sessions < 2) CHECK(get("large").value_len == LARGE_VALUE);
    end();
}

/* ---- threads -------------------------------------------------------------------------------- */

#define THREADS 8
#define ROUNDS 150

static void *thread_of_operations(void *number) {
    char key[32];
    uintptr_t failed = 0;
    for (int i = 0; i < ROUNDS; i++) {
        snprintf(key, sizeof key, "key %d of %d", i, *(int *)number);
        dkv_client_op op = op_of(i % 3 ? DKV_OP_GET : DKV_OP_PUT, key, 0);
        bool done = false;
        if (dkv_client_run(client, &op, LONG_MS, &done)) return (void *)(uintptr_t)ROUNDS;
        failed += !done || op.err != DKV_OK;
        free(op.value);
    }
    return (void *)failed;
}

/* As thread_of_operations, but never waits for more than a millisecond at a time. */
static void *impatient_thread(void *number) {
    char key[32];
    uintptr_t failed = 0;
    for (int i = 0; i < ROUNDS; i++) {
        snprintf(key, sizeof key, "key %d of %d", i, *(int *)number);
        dkv_client_op op = op_of(i % 3 ? DKV_OP_GET : DKV_OP_PUT, key, 0);
        if (dkv_client_start(client, &op, 1)) return (void *)(uintptr_t)ROUNDS;
        for (uint32_t turn = 0; !dkv_client_wait(client, &op, 1, turn % 2); turn++) {
        }
        failed += op.err != DKV_OK;
        free(op.value);
    }
    return (void *)failed;
}

static uintptr_t run_threads(void *(*act)(void *)) {
    pthread_t threads[THREADS];
    int numbers[THREADS];
    uintptr_t failed = 0;
    for (int i = 0; i < THREADS; i++) {
        numbers[i] = i;
        CHECK(pthread_create(&threads[i], NULL, act, &numbers[i]) == 0);
    }
    for (int i = 0; i < THREADS; i++) {
        void *result;
        CHECK(pthread_join(threads[i], &result) == 0);
        failed += (uintptr_t)result;
    }
    return failed;
}

/* If many threads share one client, every operation of every thread is answered. */
static void threads_share_a_client(void) {
    begin();
    CHECK(run_threads(thread_of_operations) == 0);
    CHECK(reads() >= THREADS * ROUNDS / 3 * 2 && writes() == THREADS * ROUNDS / 3);
    end();
}

/* Threads that repeatedly stop waiting take turns in polling, and all their operations are
 * answered. */
static void threads_stop_waiting_and_wait_again(void) {
    begin();
    CHECK(run_threads(impatient_thread) == 0);
    CHECK(reads() >= THREADS * ROUNDS / 3 * 2 && writes() == THREADS * ROUNDS / 3);
    end();
}

static void *thread_that_waits(void *op) {
    return dkv_client_wait(client, op, 1, LONG_MS) ? op : NULL;
}

/* Closing ends the waits of all other threads. Later starts are refused. */
static void closing_ends_every_wait(void) {
    begin();
    set_moods(SILENT);
    pthread_t threads[3];
    dkv_client_op ops[3];
    for (int i = 0; i < 3; i++) {
        ops[i] = op_of(DKV_OP_PUT, "a", 0);
        CHECK(dkv_client_start(client, &ops[i], 1) == DKV_OK);
        CHECK(pthread_create(&threads[i], NULL, thread_that_waits, &ops[i]) == 0);
    }
    while (writes() < 3) fake_sleep_ms(1);
    dkv_client_close(client);
    for (int i = 0; i < 3; i++) {
        void *result;
        CHECK(pthread_join(threads[i], &result) == 0);
        CHECK(result == &ops[i] && ops[i].err == DKV_ERR_CANCELLED);
        CHECK(ops[i].outcome == DKV_OUTCOME_UNKNOWN);
    }
    dkv_client_op late = op_of(DKV_OP_GET, "a", 0);
    CHECK(dkv_client_start(client, &late, 1) == DKV_ERR_PRECONDITION);
    CHECK(!late.internal); /* not started, so there is nothing to wait for */
    end();
}

/* A forked child opens its own connections, which gRPC cannot do. The parent is not affected. */
static void a_forked_child_has_its_own_connections(void) {
    begin();
    put("a");
    pid_t pid = fork();
    CHECK(pid >= 0);
    if (pid == 0) {
        dkv_client_op op = op_of(DKV_OP_GET, "a", 0);
        bool done = false;
        int err = dkv_client_run(client, &op, LONG_MS, &done);
        bool is_right = fake_is_native ? !err && done && !op.err : err == DKV_ERR_PRECONDITION;
        dkv_client_del(client);
        _exit(is_right ? 0 : 1);
    }
    int status;
    CHECK(waitpid(pid, &status, 0) == pid && WIFEXITED(status) && WEXITSTATUS(status) == 0);
    CHECK(put("a").err == DKV_OK);
    end();
}

static const check_test tests[] = {
    CHECK_TEST(many_operations_fail_at_once),
    CHECK_TEST(abandoned_operations_end),
    CHECK_TEST(large_requests_use_the_large_lane),
    CHECK_TEST(a_large_answer_opens_the_large_lane),
    CHECK_SLOW_TEST(threads_share_a_client),
    CHECK_SLOW_TEST(threads_stop_waiting_and_wait_again),
    CHECK_TEST(closing_ends_every_wait),
    CHECK_TEST(a_forked_child_has_its_own_connections),
};

CHECK_MAIN(tests)

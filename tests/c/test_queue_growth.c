/* Scripts in bursts, and with more nodes than copies (transaction.h, rules 24 to 27). */
#define NODES_MAX 6
#define ROUNDS_MAX 2000
#include "lua_world.h"
#include "transaction/internal.h"
#include "transaction/memos.h"

enum { BURST = 100, QUEUES = 24, NAME = 24 };

/* As in BullMQ, the job's key is named after a counter. */
static const char ADD[] =
    "local id = redis.call('incr', KEYS[1])\n"
    "redis.call('hset', KEYS[1] .. id, 'data', 'text')\n"
    "redis.call('lpush', KEYS[2], id)\n"
    "return id";

static void begin_with(int count, bool in_teams) {
    run_script = count_run;
    read_cached = read_from_kernel;
    has_teams = in_teams;
    choose_plant();
    setup(count, 3);
    advance(1000);
    find_homes("x");
    for (int i = 0; i < count; i++) /* opens the links */
        CHECK(!await(eval(i, "for i = 1, 30 do redis.call('incr', i) end", "0"))->err);
    advance(1100);
}

static dkv_replica *replica_of(int i) {
    return nodes[i].node->replica;
}

static uint64_t aborts(void) {
    uint64_t n = 0;
    for (int i = 0; i < n_nodes; i++) n += replica_of(i)->counts.aborted_attempts;
    return n;
}

static const answer *add_within(int i, int queue_number, uint32_t timeout_ms) {
    char keys[64];
    snprintf(keys, sizeof keys, "2 q%d:id q%d:wait", queue_number, queue_number);
    return eval_within(i, ADD, keys, timeout_ms);
}

static const answer *add(int i, int queue_number) {
    return add_within(i, queue_number, LONG_MS);
}

/* ---- bursts ---- */

typedef struct cost {
    unsigned runs, messages;
} cost;

static cost take_cost(void) {
    cost spent = {.runs = n_runs};
    for (int kind = 0; kind < KINDS; kind++) spent.messages += arrived((dkv_message_kind)kind);
    n_runs = 0;
    memset(delivered, 0, sizeof delivered);
    return spent;
}

static void compare_burst(int count, bool in_teams) {
    const answer *added[BURST];
    begin_with(count, in_teams);
    take_cost();
    for (int i = 0; i < BURST; i++) CHECK(number(add(0, 0)) == i + 1);
    cost alone = take_cost();
    for (int i = 0; i < BURST; i++) added[i] = add(0, 0);
    for (int i = 0; i < BURST; i++) CHECK(number(added[i]) == BURST + i + 1);
    cost burst = take_cost();
    printf("%d nodes: %u runs and %u messages alone, %u and %u in a burst\n", count, alone.runs,
           alone.messages, burst.runs, burst.messages);
    CHECK(alone.runs <= BURST * 11 / 10);
    CHECK(burst.runs <= alone.runs && burst.messages <= alone.messages);
    teardown();
}

static void a_job_in_a_burst_costs_no_more_than_one_alone(void) {
    compare_burst(3, false);
    compare_burst(5, false);
    compare_burst(6, true);
}

static void a_transaction_at_all_delays_no_other_keys(void) {
    dkv_slice args[] = {dkv_slice_of("INCR"), dkv_slice_of("x")};
    dkv_buf list = {0};
    CHECK(!dkv_commands_add(&list, (dkv_args){args, 2}));
    begin_with(3, false);
    nodes[B].slow_disk = true;
    const answer *at_all = ask(H, &(dkv_request){.op = DKV_OP_TRANSACTION,
                                                 .level = DKV_LEVEL_ALL,
                                                 .commands = dkv_buf_slice(&list),
                                                 .timeout_ms = LONG_MS});
    dkv_buf_free(&list);
    advance(10);
    const answer *job = add(H, 0);
    advance(800);
    CHECK(job->times && !job->err && !at_all->times);
    nodes[B].slow_disk = false;
    CHECK(!await(at_all)->err);
    teardown();
}

/* H locks these queues, and cannot commit. */
static void lock_queues(int count) {
    warm_up();
    park_everywhere(DKV_MSG_APPLY, true);
    for (int i = 0; i < count; i++) add(H, i);
    flow();
    memset(parks, 0, sizeof parks);
}

/* B coordinates this job, as it would if it suspected H. */
static const answer *add_at_b(int queue_number) {
    replica_of(B)->options.scatters_updates = true;
    return add(B, queue_number);
}

static void a_burst_that_is_retried_needs_few_runs(void) {
    const answer *last = NULL;
    begin_with(3, false);
    lock_queues(1);
    take_cost();
    for (int i = 0; i < BURST; i++) last = add_at_b(0);
    advance(20);
    go_on();
    CHECK(number(last) > BURST - 1 && aborts() && n_runs <= 4 * BURST);
    teardown();
}

static void locked_queues_leave_the_shared_line_together(void) {
    const answer *last = NULL;
    begin_with(3, false);
    lock_queues(QUEUES);
    for (int i = 0; i < QUEUES; i++) last = add_at_b(i);
    advance(30);
    unsigned n_apart = 0;
    for (const dkv_transaction *t = replica_of(B)->transactions->all; t; t = t->next_of_all)
        n_apart += t->is_apart;
    CHECK(n_apart >= 16);
    go_on();
    CHECK(number(last) == 2);
    teardown();
}

static void jobs_that_collide_go_home_and_run_once(void) {
    const answer *added[3 * QUEUES];
    begin_with(3, false);
    for (int i = 0; i < 3 * QUEUES; i++) added[i] = add(i % 3, i / 3);
    park_everywhere(DKV_MSG_FORWARD_REPLY, true); /* a reply would end a second copy */
    advance(200);
    go_on();
    for (int i = 0; i < 3 * QUEUES; i++) CHECK(number(added[i]) <= 3);
    printf("%" PRIu64 " aborts\n", aborts());
    CHECK(delivered[H][DKV_MSG_CONFIRM] && aborts() < QUEUES / 2);
    for (int i = 0; i < QUEUES; i++) CHECK(number(add(H, i)) == 4);
    teardown();
}

static void a_busy_queue_returns_to_the_shared_line(void) {
    begin_with(3, false);
    lock_queues(1);
    add_at_b(0);
    advance(20);
    const dkv_map *lines = &replica_of(B)->transactions->lines;
    CHECK(dkv_map_get(lines, hash_of("q0:").token));
    hold_all();
    for (int i = 0; i < 100; i++, hop(), advance(5)) add_at_b(0);
    CHECK(!dkv_map_get(lines, hash_of("q0:").token));
    go_on();
    teardown();
}

/* Jobs arrive several times as fast as they can run. The time is enough for seven full attempts. */
static void an_overload_aborts_no_attempts(void) {
    begin_with(6, true);
    uint64_t first = n_asked + 1, before = aborts();
    unsigned done = 0;
    hold_all();
    for (int turn = 0; turn < 150; turn++, hop(), advance(5)) {
        for (int i = 0; i < 64; i++)
            eval_within(0, "return redis.call('incr', KEYS[1])", "6 q:a q:b q:c q:d q:e q:f", 400);
    }
    for (uint64_t i = first; i < n_asked; i++) done += answers[i].times && !answers[i].err;
    printf("%u jobs, %" PRIu64 " aborts\n", done, aborts() - before);
    CHECK(aborts() == before && done >= 6 * 256);
    go_on();
    teardown();
}

/* ---- stems ---- */

static uint64_t meeting_key_of(int i, const char *keys) {
    const answer *a = eval(i, "return 1", keys);
    uint64_t token = replica_of(i)->transactions->all->token;
    CHECK(number(a) == 1);
    return token;
}

static void producers_and_workers_meet_at_their_stem(void) {
    uint64_t stem = hash_of("bull:mail2:").token;
    begin_with(5, false);
    CHECK(meeting_key_of(0, "2 bull:mail2:id bull:mail2:wait") == stem);
    CHECK(meeting_key_of(1, "2 bull:mail2:meta bull:mail2:marker") == stem);
    CHECK(meeting_key_of(2, "2 bull:mail2:7:lock bull:mail2:stalled") == stem);
    CHECK(meeting_key_of(3, "1 bull:mail2:") == stem);
    CHECK(meeting_key_of(0, "2 account:1 account:22") == hash_of("account:1").token);
    CHECK(meeting_key_of(0, "1 lock:mail") == hash_of("lock:mail").token);
    teardown();
}

/* ---- keys of other nodes ---- */

/* H coordinates the scripts of "q:". It holds `own`, and not `far`. */
static char own[NAME], far[NAME], both[3 * NAME];

static void find_key(char key[NAME], bool is_far, uint64_t other_set) {
    for (int i = 0;; i++) {
        snprintf(key, NAME, "q:%c%c", 'a' + i / 26, 'a' + i % 26);
        uint64_t token = hash_of(key).token;
        if (dkv_memos_cover(replica_of(H), token) == is_far &&
            dkv_set_at(replica_of(H), token) != other_set)
            return;
    }
}

static void find_coordinator(void) {
    dkv_transaction t = {.token = hash_of("q:").token, .has_stem = true};
    H = dkv_meeting_key_homes(replica_of(0), &t).members[0];
}

static const answer *on_both(const char *source) {
    snprintf(both, sizeof both, "2 %s %s", own, far);
    const answer *a = eval(H, source, both);
    flow();
    return a;
}

static const answer *increment_both(void) {
    return on_both("redis.call('incr', KEYS[1]) return redis.call('incr', KEYS[2])");
}

/* Both keys are 1 afterwards. */
static void begin_with_far_key(void) {
    begin_with(6, true);
    find_coordinator();
    find_key(own, false, 0);
    find_key(far, true, 0);
    next_step();
    CHECK(number(increment_both()) == 1);
    advance(25);
    take_cost();
}

static void forwarded_steps_travel_in_bundles(void) {
    begin_with_far_key();
    CHECK(number(increment_both()) == 2 && n_runs == 1);
    CHECK(arrived(DKV_MSG_BUNDLE) == 8); /* LOCK and CHECK, at two peers in each team */
    teardown();
}

static void a_memo_is_no_read(void) {
    begin_with_far_key();
    CHECK(!await(put(H, far, "7", DKV_LEVEL_ALL))->err);
    CHECK(number(on_both("return redis.call('incrby', KEYS[1], redis.call('get', KEYS[2]))")) == 8);
    teardown();
}

static const answer *push_far(void) {
    return on_both("return redis.call('rpush', KEYS[2], ('a'):rep(600))");
}

static void remembered_pages_are_not_fetched(void) {
    begin_with_far_key();
    CHECK(number(on_both("return redis.call('del', KEYS[2])")) == 1);
    for (int i = 1; i <= 30; i++) CHECK(number(push_far()) == i);
    CHECK(number(on_both("return #redis.call('lpop', KEYS[2])")) == 600);
    CHECK(n_runs == 32 && !arrived(DKV_MSG_FETCH_PAGES));
    teardown();
}

static void memos_are_bounded_and_counted(void) {
    begin_with_far_key();
    for (int i = 0; i < 200; i++) {
        CHECK(!await(on_both("redis.call('set', redis.call('incr', KEYS[1]), ('a'):rep(60000))"))
                   ->err);
    }
    advance(100);
    size_t bytes = replica_of(H)->transactions->memos.bytes;
    CHECK(bytes > DKV_MEMOS_BYTES_MAX / 2 && bytes <= DKV_MEMOS_BYTES_MAX);
    CHECK(replica_of(H)->kept_bytes == bytes);
    teardown();
}

/* One replica never gets the bundle. A second LOCK would wait for the first, or hide a write. */
static void a_forwarded_lock_is_not_repeated_after_its_bundle(void) {
    begin_with_far_key();
    uint64_t before = aborts();
    for (int i = 0; i < 3; i++) park_all_to(place(far, i), DKV_MSG_BUNDLE, true);
    const answer *a = increment_both();
    CHECK(n_parked == 2);
    push(unpark(0));
    flow();
    for (int i = 0; i < 3; i++) plant(place(far, i), far, "7", dkv_hlc_of_ms(wall_ms(H) + 1));
    lose_parked();
    CHECK(number(a) == 8 && aborts() == before + 1);
    teardown();
}

/* H holds both keys, with different peers. `own` changes before `far` is locked. */
static void bundles_of_different_sets_are_no_check(void) {
    begin_with(5, false);
    find_coordinator();
    find_key(own, false, 0);
    find_key(far, false, dkv_set_at(replica_of(H), hash_of(own).token));
    next_step();
    CHECK(number(increment_both()) == 1);
    advance(25);
    dkv_homes homes = dkv_homes_at(replica_of(H), hash_of(own).token);
    for (int i = 0; i < n_nodes; i++)
        park_all_to(i, DKV_MSG_BUNDLE, !dkv_homes_contain(&homes, (uint16_t)i));
    const answer *a = on_both("return redis.call('incrby', KEYS[2], redis.call('get', KEYS[1]))");
    CHECK(n_parked && !a->times);
    for (int i = 0; i < 3; i++) plant(place(own, i), own, "7", dkv_hlc_of_ms(wall_ms(H) + 1));
    go_on();
    CHECK(number(a) == 8);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_transaction_at_all_delays_no_other_keys),
    CHECK_TEST(a_job_in_a_burst_costs_no_more_than_one_alone),
    CHECK_TEST(a_burst_that_is_retried_needs_few_runs),
    CHECK_TEST(locked_queues_leave_the_shared_line_together),
    CHECK_TEST(jobs_that_collide_go_home_and_run_once),
    CHECK_TEST(a_busy_queue_returns_to_the_shared_line),
    CHECK_TEST(an_overload_aborts_no_attempts),
    CHECK_TEST(producers_and_workers_meet_at_their_stem),
    CHECK_TEST(forwarded_steps_travel_in_bundles),
    CHECK_TEST(a_memo_is_no_read),
    CHECK_TEST(remembered_pages_are_not_fetched),
    CHECK_TEST(memos_are_bounded_and_counted),
    CHECK_TEST(a_forwarded_lock_is_not_repeated_after_its_bundle),
    CHECK_TEST(bundles_of_different_sets_are_no_check),
};

CHECK_MAIN(tests)

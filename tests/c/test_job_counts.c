/* What the scripts of a job queue cost on three nodes, in runs, round trips and messages. */
#include "lua_world.h"
#include "transaction/internal.h"

#define JOBS 200u
#define WAITING 10u

/* Like BullMQ's scripts, these name the keys of the queue, compute those of the job, and read
 * several keys that don't exist. */
#define ADD_KEYS "7 wait paused meta id delayed events marker"
static const char ADD[] =
    "local id = redis.call('incr', 'id')\n"
    "redis.call('hget', 'meta', 'paused')\n"
    "redis.call('hset', 'job:' .. id, 'data', 'some text')\n"
    "redis.call('lpush', 'wait', id)\n"
    "redis.call('zadd', 'marker', 0, '0')\n"
    "redis.call('xadd', 'events', '*', 'event', 'waiting', 'job', id)\n"
    "return id";

/* Finishes the active job, and takes the next one. */
#define WORK_KEYS "9 wait active prioritized events stalled limiter delayed meta completed"
static const char WORK[] =
    "local done = redis.call('rpop', 'active')\n"
    "if done then\n"
    "  redis.call('del', 'job:' .. done .. ':lock')\n"
    "  redis.call('srem', 'stalled', done)\n"
    "  redis.call('scard', 'job:' .. done .. ':dependencies')\n"
    "  redis.call('zadd', 'completed', done, done)\n"
    "  redis.call('hset', 'job:' .. done, 'finished', 1)\n"
    "  redis.call('xadd', 'events', '*', 'event', 'done', 'job', done)\n"
    "end\n"
    "redis.call('zrangebyscore', 'delayed', 0, 1)\n"
    "local id = redis.call('rpoplpush', 'wait', 'active')\n"
    "redis.call('set', 'job:' .. id .. ':lock', 'mine', 'px', 30000)\n"
    "redis.call('hincrby', 'job:' .. id, 'attempts', 1)\n"
    "redis.call('xadd', 'events', '*', 'event', 'active', 'job', id)\n"
    "return tonumber(id)";

/* A producer at B and a worker at C. The counts then cover JOBS jobs, with two scripts each. */
static void run_jobs(void) {
    begin_with_lua();
    for (unsigned id = 1; id <= WAITING; id++) CHECK(number(eval(B, ADD, ADD_KEYS)) == id);
    n_runs = 0;
    memset(delivered, 0, sizeof delivered);
    for (unsigned id = 1; id <= JOBS; id++) {
        const answer *added = eval(B, ADD, ADD_KEYS), *taken = eval(C, WORK, WORK_KEYS);
        CHECK(number(added) == WAITING + id && number(taken) == id);
        if (id % 2) advance(5);
    }
}

static void a_job_script_runs_about_once(void) {
    run_jobs();
    printf("%u runs of %u scripts\n", n_runs, 2 * JOBS);
    CHECK(n_runs <= 2 * JOBS * 13 / 10);
    teardown();
}

static void a_job_takes_at_most_90_messages(void) {
    unsigned n = 0;
    run_jobs();
    for (int kind = 0; kind < KINDS; kind++) n += arrived((dkv_message_kind)kind);
    printf("%u messages for %u jobs\n", n, JOBS);
    CHECK(n <= 90 * JOBS);
    teardown();
}

/* Like RQ's empty(), it names many absent keys. Each needs a PEEK and a CHECK at two replicas. */
static void a_heavy_script_fills_large_bundles(void) {
    const char *source = "for i = 1, 5000 do redis.call('del', 'job:' .. i) end return 1";
    dkv_slice args[] = {dkv_slice_of("EVAL"), dkv_slice_of(source), dkv_slice_of("0")};
    dkv_buf list = {0};
    CHECK(!dkv_commands_add(&list, (dkv_args){args, 3}));
    begin_with_lua();
    CHECK(number(command(H, "INCR x")) == 1);
    memset(delivered, 0, sizeof delivered);
    dkv_request asked = {.op = DKV_OP_TRANSACTION,
                         .peer.weight = DKV_WEIGHT_HEAVY,
                         .commands = dkv_buf_slice(&list),
                         .awaits_all = true,
                         .timeout_ms = LONG_MS};
    CHECK(number(ask(H, &asked)) == 1);
    unsigned n_bundles = arrived(DKV_MSG_BUNDLE), n_alone = arrived(DKV_MSG_FETCH);
    printf("%u bundles, and %u steps alone\n", n_bundles, n_alone);
    CHECK(n_bundles <= 4 * 5000 / 200 && n_alone <= 4 * 5000 / 10);
    dkv_buf_free(&list);
    teardown();
}

static void a_deletion_takes_two_round_trips(void) {
    begin_with_lua();
    CHECK(number(command(H, "INCR x")) == 1);
    hold_all();
    CHECK(count_round_trips(eval(H, "return redis.call('del', 'x')", "1 x")) == 2);
    CHECK(await(get(C, "x", DKV_LEVEL_ONE))->err == DKV_ERR_NOT_FOUND);
    teardown();
}

static const answer *multi(int i, const char *text) {
    return send_with(i, text, (dkv_request){.op = DKV_OP_TRANSACTION, .awaits_all = true});
}

/* Celery's workers send such MULTIs. The first has run on guesses when the second arrives. */
static unsigned round_trips_of_late_multi(const char *key_and_fields) {
    const char *fill = "for i = 1, ARGV[1] do redis.call('hset', KEYS[1], i, ('a'):rep(600)) end";
    begin_with_lua();
    CHECK(!await(eval(H, fill, key_and_fields))->err);
    advance(5);
    hold_all();
    const answer *first = multi(H, "HDEL unacked 1");
    flow();
    const answer *late = multi(H, "HDEL unacked 1 2 3");
    unsigned n = count_round_trips(late);
    CHECK(number(first) == 1 && number(late) == 2);
    CHECK(number(command(C, "HDEL unacked 1 2 3 4")) == 1);
    teardown();
    return n;
}

static void a_late_multi_shares_the_commit(void) {
    CHECK(round_trips_of_late_multi("1 unacked 4") == 2);
}

static void a_late_multi_adds_only_a_stage_for_its_pages(void) {
    CHECK(round_trips_of_late_multi("1 unacked 100") == 3);
}

static void a_late_multi_makes_no_script_run_again(void) {
    begin_with_lua();
    hold_all();
    const answer *first = eval(H, "return redis.call('incr', 'x')", "1 x");
    flow();
    const answer *late = multi(H, "INCR x");
    go_on();
    CHECK(number(first) == 1 && number(late) == 2 && n_runs == 1);
    teardown();
}

/* They are too many for a bundle, so they need a STAGE of their own. */
static void new_pages_need_no_checks_of_other_keys(void) {
    const char *source =
        "redis.call('incr', 'x')\n"
        "for i = 1, 500 do redis.call('rpush', 'list', ('a'):rep(600)) end";
    begin_with_lua();
    hold_all();
    CHECK(count_round_trips(eval(H, source, "2 x list")) <= 3 && !arrived(DKV_MSG_FETCH));
    CHECK(number(command(C, "RPUSH list last")) == 501);
    teardown();
}

/* Otherwise they could wait in two lines, whose attempts would abort each other. */
static void the_scripts_of_a_queue_have_one_meeting_key(void) {
    static const char *const keys[] = {"2 a b", "2 b c", "2 c d"};
    uint64_t tokens[3];
    begin_with_lua();
    for (unsigned i = 0; i < 45; i++) {
        const answer *a = eval(H, "return redis.call('incr', KEYS[1])", keys[i % 3]);
        tokens[i % 3] = nodes[H].node->replica->transactions->all->token;
        CHECK(number(a) == i / 3 + 1);
    }
    CHECK(tokens[0] == tokens[1] && tokens[1] == tokens[2]);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_job_script_runs_about_once),
    CHECK_TEST(a_job_takes_at_most_90_messages),
    CHECK_TEST(a_heavy_script_fills_large_bundles),
    CHECK_TEST(a_deletion_takes_two_round_trips),
    CHECK_TEST(a_late_multi_shares_the_commit),
    CHECK_TEST(a_late_multi_adds_only_a_stage_for_its_pages),
    CHECK_TEST(a_late_multi_makes_no_script_run_again),
    CHECK_TEST(new_pages_need_no_checks_of_other_keys),
    CHECK_TEST(the_scripts_of_a_queue_have_one_meeting_key),
};

CHECK_MAIN(tests)

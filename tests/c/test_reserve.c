/* What a full disk and a full index still take (model/use.h). */
#define FEATURE_LEVEL 5
#include "model/transaction.h"
#include "redis/requests/allowance.h"
#include "round_world.h"
#include "store/store_impl.h"
#include "value/keyspace.h"
#include "value/request.h"

enum { SEGMENT = 256 << 10, DISK = 7 * SEGMENT, INDEX = 64 << 10, ITEM = 1000 };

/* `EVAL x 1 KEY NAME [ARGUMENT]` calls the command NAME for KEY. */
static void call_one(const dkv_context *context, dkv_args args, dkv_value *value,
                     dkv_answers *said) {
    dkv_slice inner[] = {args.at[4], args.at[3], args.at[args.n - 1]};
    if (context->keyspace) {
        dkv_keyspace_run_one(context, (dkv_args){inner, args.n - 3}, said);
    } else {
        dkv_value_run(context, (dkv_args){inner, args.n - 3}, value, said);
    }
}

static int run(const char *text) {
    return await(command(B, text))->err;
}

static int run_all(const char *text) {
    return await(transact(B, text))->err;
}

static int run_paid(const char *text) {
    dkv_request asked = {.op = DKV_OP_TRANSACTION, .peer.paid = DKV_PAID_NOTE};
    return await(send_with(B, text, asked))->err;
}

/* The key of a script is its fourth word. */
static int run_script_for_q(const char *name, const char *argument) {
    dkv_slice args[] = {dkv_slice_of("EVAL"), dkv_slice_of("x"),  dkv_slice_of("1"),
                        dkv_slice_of("q"),    dkv_slice_of(name), dkv_slice_of(argument)};
    dkv_buf list = {0};
    CHECK(!dkv_commands_add(&list, (dkv_args){args, *argument ? 6 : 5}));
    dkv_request asked = {.op = DKV_OP_COMMAND, .key = args[3], .commands = dkv_buf_slice(&list)};
    const answer *a = ask(B, &asked);
    dkv_buf_free(&list);
    return await(a)->err;
}

static const char *long_push(void) {
    static char text[ITEM + 9] = "RPUSH q ";
    memset(text + 8, 'x', ITEM);
    return text;
}

static void prepare(void) {
    run_script = call_one;
    segment_size = SEGMENT;
    leaf_bytes = 1024;
    begin();
}

static void limit_disk(int i, uint64_t bytes) {
    dkv_sim_disk_limit(nodes[i].disk, bytes);
    dkv_sim_disk_tell_space(nodes[i].disk, true);
    dkv_store_retry(store_of(i));
}

/* Pushes until merge and sweeps find no more room. Returns the length of the queue. */
static int64_t fill_queue(int expected) {
    for (unsigned pushed = 1; pushed;) {
        int err;
        for (pushed = 0; !(err = run(long_push())); pushed++) CHECK(pushed < 5000);
        CHECK(err == expected);
        advance(3000);
    }
    return number(command(B, "LLEN q"));
}

static int64_t begin_with_full_disks(void) {
    prepare();
    for (int i = 0; i < 3; i++) limit_disk(i, DISK);
    return fill_queue(DKV_ERR_NO_SPACE);
}

static void fill_indexes(void) {
    char key[16];
    for (int i = 0; i < 3; i++) dkv_store_limit_index(store_of(i), INDEX);
    int err = DKV_OK;
    for (unsigned i = 0; !err && i < INDEX; i++) {
        snprintf(key, sizeof key, "key%u", i);
        err = await(put(H, key, "v", DKV_LEVEL_QUORUM))->err;
    }
    CHECK(err == DKV_ERR_NO_MEMORY);
}

static void begin_with_full_indexes(void) {
    prepare();
    for (unsigned i = 0; i < 300; i++) CHECK(!run(long_push()));
    CHECK(!run("RPUSH ring job")); /* its pops need no entry */
    advance(30000);
    fill_indexes();
}

/* The pops write many times as much as the reserve holds, so they must wait for merge. */
static void work_off(int64_t n) {
    CHECK(n > 300);
    for (int64_t i = 0; i < n; i++) {
        CHECK(!run("LPOP q") && !run_paid("HSET taken job 1; ZADD times 1 job"));
        CHECK(!run_all("HDEL taken job; ZREM times job"));
    }
    advance(3000);
    CHECK(number(command(B, "RPUSH q new")) == 1);
}

static void a_backlog_that_has_filled_the_disks_is_worked_off(void) {
    work_off(begin_with_full_disks());
    teardown();
}

static void change_settings(void) {
    dkv_slice words[] = {dkv_slice_of("hmset"), dkv_slice_of(DKV_SETTINGS_KEY),
                         dkv_slice_of("cache-1"), dkv_slice_of("1000")};
    dkv_buf list = {0};
    CHECK(!dkv_commands_add(&list, (dkv_args){words, 4}));
    dkv_request asked = {.op = DKV_OP_COMMAND,
                         .database = DKV_DATABASE_RESERVED,
                         .key = words[1],
                         .commands = dkv_buf_slice(&list)};
    for (int i = 0; i < 3; i++) CHECK(!await(ask(i, &asked))->err);
    dkv_buf_free(&list);
}

static void full_disks_take_a_change_of_the_settings(void) {
    begin_with_full_disks();
    change_settings();
    teardown();
}

static void full_indexes_take_a_change_of_the_settings(void) {
    begin_with_full_indexes();
    change_settings();
    teardown();
}

/* The other two go on without the smallest disk, which has no reserve left then. */
static void any_node_may_have_the_smallest_disk(void) {
    for (int smallest = 0; smallest < 3; smallest++) {
        prepare();
        for (int i = 0; i < 3; i++) limit_disk(i, i == smallest ? DISK - 2 * SEGMENT : DISK);
        work_off(fill_queue(DKV_ERR_NO_SPACE));
        teardown();
    }
}

static void a_full_node_that_has_missed_a_write_reads_at_quorum(void) {
    prepare();
    limit_disk(B, 2 * SEGMENT);
    flow();
    CHECK(!await(put(H, "x", "new", DKV_LEVEL_QUORUM))->err && !holds(B, "x"));
    CHECK(!await(get(B, "x", DKV_LEVEL_QUORUM))->err);
    teardown();
}

static void a_script_is_judged_by_its_run(void) {
    int64_t n = begin_with_full_disks();
    CHECK(run_script_for_q("RPUSH", "job") == DKV_ERR_NO_SPACE);
    CHECK(run_all("EVAL x 1 q RPUSH job") == DKV_ERR_NO_SPACE);
    CHECK(!run_script_for_q("LLEN", "") && !run_script_for_q("LPOP", ""));
    CHECK(!run_all("EVAL x 1 q LPOP") && number(command(B, "LLEN q")) == n - 2);
    teardown();
}

static void a_producer_does_not_fail_a_worker_of_the_same_attempt(void) {
    begin_with_full_disks();
    const answer *producers[5], *worker = transact(H, "LMOVE q active LEFT RIGHT");
    for (unsigned i = 0; i < 5; i++) producers[i] = transact(H, "RPUSH q job; INCR jobs");
    CHECK(!await(worker)->err);
    for (unsigned i = 0; i < 5; i++) CHECK(await(producers[i])->err == DKV_ERR_NO_SPACE);
    teardown();
}

/* Other programs take the space bit by bit. */
static void on_a_full_disk_pops_stop_before_notes(void) {
    begin_with_full_disks();
    CHECK(!run("SADD workers new") && !run("SET mutex 1 PX 5 nx"));
    CHECK(run_all("SET a nx; SET b 1") == DKV_ERR_NO_SPACE && !run_paid("SETEX result 60 done"));
    uint64_t limit = DISK;
    do {
        limit -= SEGMENT / 128;
        for (int i = 0; i < 3; i++) limit_disk(i, limit);
    } while (!run("LPOP missing"));
    CHECK(run("LPOP q") == DKV_ERR_NO_SPACE && run("HSET cache field 1") == DKV_ERR_NO_SPACE);
    CHECK(!run_paid("HSET taken job 1; ZADD times 1 job") && !run("HDEL taken job"));
    teardown();
}

/* Decisions use up the reserve, because the horizon is minutes away. */
static void with_a_full_index_pops_stop_before_notes(void) {
    int err;
    begin_with_full_indexes();
    while (!(err = run_all("INCR first; INCR second"))) continue;
    CHECK(err == DKV_ERR_NO_MEMORY && run("HSET cache field 1") == DKV_ERR_NO_MEMORY);
    for (unsigned n = 0; !(err = run("RPOPLPUSH ring ring")); n++) {
        CHECK(n < 1000 && !run_paid("HSET taken job 1; ZADD times 1 job"));
    }
    CHECK(err == DKV_ERR_NO_MEMORY && !run_paid("HSET other job 1; ZADD others 1 job"));
    teardown();
}

/* B, which coordinates, has so much room. The indexes of the other two replicas are full. */
static int register_beside_full_indexes(uint64_t room) {
    begin_with_full_indexes();
    for (int i = 0; i < 3; i++) {
        uint64_t used = dkv_store_index_used_bytes(store_of(i));
        dkv_store_limit_index(store_of(i), i == B ? used + room : used);
    }
    CHECK(!run("RPUSH ring job")); /* now B knows that */
    int err = run_all("SADD workers one; ZADD times 1 one");
    teardown();
    return err;
}

/* Equal limits are not reached with the same key. */
static void a_worker_registers_if_only_its_own_node_is_not_quite_full(void) {
    CHECK(register_beside_full_indexes(INDEX / 50) == DKV_OK);
    CHECK(register_beside_full_indexes(INDEX) == DKV_ERR_NO_MEMORY);
}

static void a_full_index_takes_the_pop_of_a_round_without_its_pushes(void) {
    begin_with_full_indexes();
    const answer *pushes[9], *pop = command(H, "LPOP q");
    for (unsigned i = 0; i < 9; i++) pushes[i] = command(H, long_push());
    CHECK(!await(pop)->err);
    for (unsigned i = 0; i < 9; i++) CHECK(await(pushes[i])->err == DKV_ERR_NO_MEMORY);
    CHECK(number(command(H, "LLEN q")) == 299);
    teardown();
}

/* Names are separated by spaces. Those after "eval" are the calls of that script. */
static dkv_writes writes_of(const char *names) {
    dkv_writes writes = {0};
    for (size_t len; (len = strcspn(names, " ")); names += len + (names[len] != 0)) {
        const dkv_command *row = dkv_command_find((dkv_slice){(const uint8_t *)names, len});
        dkv_writes_add(&writes, row->effect, row->is_script);
    }
    return writes;
}

static dkv_use use_of(const char *names) {
    return dkv_writes_use(writes_of(names), DKV_PAID_NOTHING);
}

static bool is_note(const char *names) {
    return use_of(names) < DKV_USE_TAKE &&
           dkv_writes_use(writes_of(names), DKV_PAID_NOTE) == DKV_USE_FINISH;
}

static void the_commands_decide_on_the_use(void) {
    CHECK(use_of("get del unlink") == DKV_USE_DELETE && use_of("eval") == DKV_USE_FINISH);
    CHECK(use_of("zrem hdel") == DKV_USE_FINISH && use_of("xack xtrim expire") == DKV_USE_FINISH);
    CHECK(use_of("lmove") == DKV_USE_TAKE && use_of("xreadgroup xack") == DKV_USE_TAKE);
    CHECK(use_of("setnx") == DKV_USE_REGISTER && use_of("eval sadd expire") == DKV_USE_REGISTER);
    CHECK(use_of("hset") == DKV_USE_ADD && is_note("zadd hset") && is_note("zrem hdel lpush"));
    CHECK(!is_note("hset rpush") && !is_note("xadd"));
    CHECK(use_of("del rpush") == DKV_USE_ADD && use_of("eval zrem rpush") == DKV_USE_TAKE);
    CHECK(use_of("eval zadd srem hdel") == DKV_USE_TAKE);
    CHECK(use_of("eval zadd hset rpush") == DKV_USE_ADD && use_of("xadd") == DKV_USE_ADD);
    CHECK(use_of("eval incr hmset xadd zadd xtrim") == DKV_USE_ADD);
}

static dkv_writes after_answer(const char *names, dkv_answer_kind kind) {
    dkv_writes writes = writes_of(names);
    dkv_answers said = {0};
    dkv_answers_add(&said, (dkv_answer){.kind = DKV_ANSWER_ARRAY, .n = 1});
    dkv_answers_add(&said, (dkv_answer){.kind = kind, .bytes = dkv_slice_of("job")});
    dkv_writes_end(&writes, dkv_buf_slice(&said.encoded));
    dkv_buf_free(&said.encoded);
    return writes;
}

static void a_script_that_only_removes_and_returns_strings_hands_over(void) {
    dkv_writes due = after_answer("eval zrangebyscore zremrangebyscore", DKV_ANSWER_BYTES);
    CHECK(due.hands_over && dkv_writes_use(due, DKV_PAID_ANY) == DKV_USE_TAKE);
    CHECK(after_answer("eval lpop", DKV_ANSWER_BYTES).hands_over);
    CHECK(!after_answer("eval zrem", DKV_ANSWER_INTEGER).hands_over);
    CHECK(!after_answer("eval lpop zadd", DKV_ANSWER_BYTES).hands_over);
    CHECK(!after_answer("eval get expire", DKV_ANSWER_BYTES).hands_over);
    CHECK(!after_answer("lpop", DKV_ANSWER_BYTES).hands_over);
    CHECK(dkv_writes_use(writes_of("sadd lpush"), DKV_PAID_ANY) == DKV_USE_FINISH);
}

static dkv_allowance allowance;

/* What is paid for a request of `len` bytes with one such command. */
static dkv_paid spend(int64_t now_s, dkv_spent *spent, const char *name, size_t len) {
    static uint8_t padding[256 << 10];
    dkv_slice args[] = {dkv_slice_of(name), {padding, len - strlen(name) - 12}};
    dkv_buf list = {0};
    CHECK(!dkv_commands_add(&list, (dkv_args){args, 2}) && list.len == len);
    dkv_request request = {.commands = dkv_buf_slice(&list)};
    dkv_allowance_spend(&allowance, now_s * 1000000000, spent, &request);
    dkv_buf_free(&list);
    return request.peer.paid;
}

static void a_pop_pays_for_each_connection_of_its_address(void) {
    const int64_t s = 1000000000;
    dkv_spent worker = {0}, producer = {0}, late = {0};
    allowance = (dkv_allowance){0};
    CHECK(dkv_allowance_place("[::1]:1") == dkv_allowance_place("[::1]:22"));
    CHECK(dkv_allowance_place("10.0.0.1:1") != dkv_allowance_place("10.0.0.2:1"));
    CHECK(!spend(1, &worker, "hset", 20));
    dkv_allowance_pay(&allowance, s, 100000, false);
    CHECK(!spend(1, &producer, "lpush", 20));
    CHECK(spend(1, &producer, "hset", 216384) == DKV_PAID_NOTE && !spend(1, &producer, "hset", 20));
    CHECK(spend(10, &worker, "hset", 150000) == DKV_PAID_NOTE && !spend(11, &worker, "hset", 20));
    for (unsigned i = 0; i < 1000; i++) dkv_allowance_pay(&allowance, 20 * s, 100, false);
    CHECK(!spend(20, &late, "hset", 100000));
}

static void a_handover_pays_for_pushes_of_twice_its_size(void) {
    dkv_spent scheduler = {0};
    allowance = (dkv_allowance){0};
    dkv_allowance_pay(&allowance, 0, 1000, true);
    CHECK(spend(1, &scheduler, "hset", 10000) == DKV_PAID_NOTE);
    CHECK(spend(1, &scheduler, "lpush", 2256) == DKV_PAID_ANY);
    CHECK(!spend(1, &scheduler, "lpush", 20));
}

static void a_group_does_not_use_the_reserve(void) {
    begin_with_full_disks();
    const char *text = "EVAL x 1 q LPOP; EVAL x 1 other RPUSH job";
    dkv_request group = {DKV_OP_TRANSACTION, .peer.weight = DKV_WEIGHT_LIGHT,
                         .peer.is_group = true};
    for (int i = 0; i < n_nodes; i++)
        CHECK(await(send_with(i, text, group))->err == DKV_ERR_NO_SPACE);
    CHECK(!run_all(text));
    teardown();
}

/* The second transaction waits in line behind the first, and the pop misses its last timer. */
static void wait_in_vain(int expected) {
    dkv_request form = {.op = DKV_OP_TRANSACTION, .timeout_ms = 1000};
    const answer *first = send_with(B, "LPOP q; LPOP ring", form);
    advance(100);
    const answer *next = send_with(B, "LPOP q; LPOP ring", form);
    CHECK(await(first)->err == expected && await(next)->err == expected);
    advance(10000);
    const answer *pop =
        send_with(H, "LPOP x", (dkv_request){.op = DKV_OP_COMMAND, .timeout_ms = 200});
    advance(50);
    CHECK(!pop->times);
    now_ns += dkv_ns_of_ms(200);
    CHECK(await(pop)->err == expected);
    teardown();
}

static void a_deadline_in_the_wait_for_room_names_the_full_disk(void) {
    begin_with_full_disks();
    for (int i = 0; i < 3; i++) limit_disk(i, 1);
    advance(3000);
    wait_in_vain(DKV_ERR_NO_SPACE);
}

static void or_the_full_index(void) {
    begin_with_full_indexes();
    for (int i = 0; i < 3; i++) dkv_store_limit_index(store_of(i), INDEX / 16);
    advance(3000);
    wait_in_vain(DKV_ERR_NO_MEMORY);
}

/* In parts, it could stop halfway. */
static void a_long_transaction_without_room_is_not_called_too_large(void) {
    char text[2048] = "DEL q";
    for (unsigned i = 0; i < DKV_TRANSACTION_KEYS_FORMER; i++)
        snprintf(text + strlen(text), sizeof text - strlen(text), "; DEL key%u", i);
    begin_with_full_disks();
    for (int i = 0; i < 3; i++) limit_disk(i, 1);
    advance(3000);
    const answer *late =
        send_with(B, text, (dkv_request){.op = DKV_OP_TRANSACTION, .timeout_ms = 1000});
    CHECK(await(late)->err == DKV_ERR_NO_SPACE && !late->is_too_large);
    teardown();
}

static void stop_at_limit(const dkv_context *context, dkv_args args, dkv_value *value,
                          dkv_answers *said) {
    (void)args, (void)value;
    context->keyspace->work += dkv_limits_by_weight[DKV_WEIGHT_FIXED].request_work + 1;
    dkv_answers_add(said, (dkv_answer){.kind = DKV_ANSWER_NIL});
    dkv_store_limit_index(store_of(H), 1);
    now_ns += dkv_ns_of_ms(2000);
}

static void a_full_store_does_not_hide_the_limit_of_a_late_script(void) {
    run_script = stop_at_limit;
    begin();
    CHECK(number(command(H, "INCR x")) == 1);
    warm_up();
    hold_all();
    dkv_request form = {.op = DKV_OP_TRANSACTION, .timeout_ms = 1000};
    CHECK(await(send_with(H, "EVAL s 2 x y; DEL x", form))->err == DKV_ERR_INVALID);
    go_on();
    teardown();
}

static void disks_without_a_free_byte_serve_rounds_that_only_read(void) {
    prepare();
    CHECK(!run("RPUSH q job") && !run("RPUSH other job"));
    for (int i = 0; i < 3; i++) limit_disk(i, 1);
    advance(3000);
    CHECK(!run_all("LLEN q; LLEN other") && !run_all("EVAL x 1 q LLEN; LLEN other"));
    CHECK(!run_script_for_q("LLEN", "") && run_script_for_q("DEL", "") == DKV_ERR_NO_SPACE);
    teardown();
}

/* B coordinates. It has more room than its peers, or they have more. */
static void a_deletion_waits_for_room(void) {
    for (int roomy = 0; roomy < 3; roomy++) {
        begin_with_full_disks();
        for (int i = 0; i < 3; i++) limit_disk(i, i == roomy ? DISK : DISK - 2 * SEGMENT);
        advance(1000);
        dkv_request asked = {DKV_OP_DELETE, .key = dkv_slice_of("q"), .level = DKV_LEVEL_QUORUM};
        const answer *deletion = ask(B, &asked);
        advance(1000);
        CHECK(!deletion->times);
        for (int i = 0; i < 3; i++) limit_disk(i, DISK);
        CHECK(!await(deletion)->err);
        teardown();
    }
}

/* Merge makes room in time, or it does not. B has not heard that its peer has none. */
static void a_started_deletion_waits_for_room_at_a_peer(void) {
    for (int gets_room = 0; gets_room < 2; gets_room++) {
        begin_with_full_disks();
        dkv_request asked = {DKV_OP_DELETE, .key = dkv_slice_of("k"), .level = DKV_LEVEL_ALL};
        CHECK(!await(ask(B, &asked))->err);
        limit_disk(C, DISK - 2 * SEGMENT);
        store_of(C)->space.free_bytes = 0;
        const answer *deletion = ask(B, &asked);
        advance(1000);
        CHECK(!deletion->times);
        if (gets_room) limit_disk(C, DISK);
        CHECK(await(deletion)->err == (gets_room ? DKV_OK : DKV_ERR_NO_SPACE));
        CHECK(deletion->outcome == (gets_room ? DKV_OUTCOME_APPLIED : DKV_OUTCOME_UNKNOWN));
        teardown();
    }
}

/* The note of a job needs three quarters of a segment, and is staged in parts. */
static void a_long_job_overdraws_the_reserve(void) {
    enum { ITEMS = SEGMENT / 4 * 3 / ITEM };
    dkv_slice args[2 + ITEMS] = {dkv_slice_of("RPUSH"), dkv_slice_of("working")};
    dkv_buf list = {0};
    begin_with_full_disks();
    for (size_t i = 0; i < ITEMS; i++) args[2 + i] = dkv_slice_of(long_push());
    CHECK(!dkv_commands_add(&list, (dkv_args){args, 2 + ITEMS}));
    dkv_request asked = {.op = DKV_OP_TRANSACTION,
                         .peer.weight = DKV_WEIGHT_HEAVY,
                         .peer.paid = DKV_PAID_ANY,
                         .commands = dkv_buf_slice(&list)};
    CHECK(!await(ask(B, &asked))->err);
    dkv_buf_free(&list);
    CHECK(run(long_push()) == DKV_ERR_NO_SPACE && !run("LPOP q") && !run("DEL working"));
    CHECK(!run("DEL q"));
    advance(10000);
    CHECK(!run(long_push()) && !store_of(B)->space.overdraft_bytes);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_deadline_in_the_wait_for_room_names_the_full_disk),
    CHECK_TEST(or_the_full_index),
    CHECK_TEST(disks_without_a_free_byte_serve_rounds_that_only_read),
    CHECK_TEST(a_deletion_waits_for_room),
    CHECK_TEST(a_started_deletion_waits_for_room_at_a_peer),
    CHECK_TEST(a_long_job_overdraws_the_reserve),
    CHECK_TEST(a_full_store_does_not_hide_the_limit_of_a_late_script),
    CHECK_TEST(a_long_transaction_without_room_is_not_called_too_large),
    CHECK_SLOW_TEST(a_backlog_that_has_filled_the_disks_is_worked_off),
    CHECK_TEST(full_disks_take_a_change_of_the_settings),
    CHECK_TEST(full_indexes_take_a_change_of_the_settings),
    CHECK_SLOW_TEST(any_node_may_have_the_smallest_disk),
    CHECK_TEST(a_full_node_that_has_missed_a_write_reads_at_quorum),
    CHECK_TEST(a_script_is_judged_by_its_run),
    CHECK_TEST(a_producer_does_not_fail_a_worker_of_the_same_attempt),
    CHECK_TEST(on_a_full_disk_pops_stop_before_notes),
    CHECK_SLOW_TEST(with_a_full_index_pops_stop_before_notes),
    CHECK_SLOW_TEST(a_worker_registers_if_only_its_own_node_is_not_quite_full),
    CHECK_TEST(a_full_index_takes_the_pop_of_a_round_without_its_pushes),
    CHECK_TEST(the_commands_decide_on_the_use),
    CHECK_TEST(a_script_that_only_removes_and_returns_strings_hands_over),
    CHECK_TEST(a_pop_pays_for_each_connection_of_its_address),
    CHECK_TEST(a_handover_pays_for_pushes_of_twice_its_size),
    CHECK_TEST(a_group_does_not_use_the_reserve),
};

CHECK_MAIN(tests)

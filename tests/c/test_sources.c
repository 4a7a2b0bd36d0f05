/* Forwarding scripts by hash (replica/sources.h). Scripts have tabs in place of spaces. */
#include "lua_world.h"
#include "replica/sources.h"

#define TEN(text) text text text text text text text text text text
#define COMMENT "--" TEN(TEN("xx")) "\n"
#define COUNT "EVAL " COMMENT "return\tredis.call('incr',KEYS[1]) 1 " KEY
#define READ "EVAL_RO " COMMENT "return\t0+redis.call('get',KEYS[1]) 1 " KEY
#define CALL(name, digit)                                                              \
    "#!function " name "\n#!lua name=a\n" COMMENT "local f = function() return " digit \
    " end redis.register_function('f', f) redis.register_function('g', f)"

static const dkv_op ops[] = {DKV_OP_COMMAND, DKV_OP_TRANSACTION, DKV_OP_QUERY};
static int entry; /* a node that is no replica of the key */

static void begin_with_entry(void) {
    choose_plant();
    run_script = count_run;
    setup(4, 3);
    advance(1000);
    find_homes(KEY);
    entry = 0 + 1 + 2 + 3 - H - B - C;
    CHECK(!await(get(entry, KEY, DKV_LEVEL_ALL))->len);
    for (int i = 0; i < 3; i++) number(transact(entry, "INCRBY " KEY " 0")); /* it is warm now */
    advance(100);
}

static void forget_sources(void) {
    for (int i = 0; i < n_nodes; i++) {
        if (i != entry) dkv_lru_free(&nodes[i].node->replica->sources);
    }
}

static const answer *send_script(dkv_op op) {
    return send_with(
        entry, op == DKV_OP_QUERY ? READ : COUNT,
        (dkv_request){.op = op, .key = dkv_slice_of(op == DKV_OP_TRANSACTION ? "" : KEY)});
}

static void hold_entry(void) {
    advance(100);
    for (int i = 0; i < n_nodes; i++) park(entry, i, DKV_MSG_FORWARD, true);
}

/* Whether the only parked message has the text of a script. */
static bool has_source(void) {
    flow();
    CHECK(n_parked == 1 && parked[0].kind == DKV_MSG_FORWARD);
    return memmem(parked[0].bytes.data, parked[0].bytes.len, COMMENT, strlen(COMMENT));
}

static void a_source_travels_once(void) {
    for (size_t i = 0; i < sizeof ops / sizeof *ops; i++) {
        begin_with_entry();
        for (int n = 1; n <= 3; n++) {
            hold_entry();
            const answer *a = send_script(ops[i]);
            CHECK(has_source() == (n == 1));
            hop();
            CHECK(number(a) == (ops[i] == DKV_OP_QUERY ? 0 : n));
        }
        teardown();
    }
}

/* The network also repeats the refusal. */
static void a_coordinator_without_the_source_runs_it_once(void) {
    for (size_t i = 0; i < sizeof ops / sizeof *ops; i++) {
        begin_with_entry();
        number(send_script(ops[i]));
        hold_entry();
        forget_sources();
        park_all_to(entry, DKV_MSG_FORWARD_REPLY, true);
        n_runs = 0;
        const answer *a = send_script(ops[i]);
        CHECK(!has_source());
        hop();
        CHECK(!n_runs && n_parked == 1 && parked[0].kind == DKV_MSG_FORWARD_REPLY);
        push(copy_of(parked[0]));
        hop();
        CHECK(has_source());
        go_on();
        bool writes = ops[i] != DKV_OP_QUERY;
        CHECK(number(a) == 2 * writes && finds(H, KEY, writes ? "2" : "0"));
        teardown();
    }
}

static void a_coordinator_may_die_at_any_step_of_a_refusal(void) {
    for (unsigned run = 0; run < 24; run++) {
        begin_with_entry();
        number(send_script(ops[run % 2]));
        advance(100);
        forget_sources();
        hold_all();
        const answer *a = send_script(ops[run % 2]);
        for (unsigned hops = 0; hops < run / 2; hops++) hop();
        kill(H);
        go_on();
        CHECK(number(a) == 2 && finds(B, KEY, "2"));
        teardown();
    }
}

static void an_id_means_the_same_with_a_hash(void) {
    begin_with_entry();
    dkv_request once = {.op = DKV_OP_TRANSACTION, .transaction_id = dkv_slice_of("once")};
    for (int i = 0; i < 6; i++) {
        if (i % 2) forget_sources();
        CHECK(number(send_with(entry, "INCR " KEY "; " COUNT "; " COUNT, once)) == 1);
    }
    CHECK(finds(H, KEY, "3"));
    teardown();
}

static void new_code_with_the_same_name_is_sent(void) {
    begin_with_entry();
    CHECK(number(eval(entry, CALL("f", "1"), "1 " KEY)) == 1);
    CHECK(number(eval(entry, CALL("f", "2"), "1 " KEY)) == 2);
    hold_entry();
    const answer *a = eval(entry, CALL("g", "1"), "1 " KEY);
    CHECK(!has_source());
    hop();
    CHECK(number(a) == 1);
    teardown();
}

/* Whether a node restores a request with so many copies of the command. */
static bool restores(dkv_lru *cache, dkv_slice command, unsigned times) {
    dkv_buf list = {0}, room = {0};
    while (times--) CHECK(!dkv_buf_append(&list, command));
    dkv_request asked = {DKV_OP_COMMAND, .commands = dkv_buf_slice(&list),
                         .peer.has_script_hashes = true};
    bool does = dkv_sources_restore((dkv_sources){.lru = cache}, &asked, &room);
    dkv_buf_free(&list);
    dkv_buf_free(&room);
    return does;
}

static void wrong_hashes_and_oversized_requests_are_refused(void) {
    dkv_slice words[] = {dkv_slice_of("EVAL"), dkv_slice_of(COMMENT)};
    dkv_buf list = {0}, room = {0};
    dkv_lru cache = {0};
    CHECK(!dkv_commands_add(&list, (dkv_args){words, 2}));
    dkv_request asked = {DKV_OP_COMMAND, .commands = dkv_buf_slice(&list)};
    for (int i = 0; i < 2; i++, room.len = 0)
        dkv_sources_abridge((dkv_sources){.lru = &cache}, &asked, &room);
    CHECK(restores(&cache, asked.commands, 1000) && !restores(&cache, asked.commands, 20000));
    for (size_t at = 0; at < asked.commands.len - 1; at++) {
        room.data[at] ^= 1;
        CHECK(!restores(&cache, asked.commands, 1));
        room.data[at] ^= 1;
    }
    dkv_buf_free(&list);
    dkv_buf_free(&room);
    dkv_lru_free(&cache);
}

static void the_cache_evicts_the_least_recently_used(void) {
    dkv_lru cache = {0};
    for (uint64_t key = 1; key <= 9; key++) {
        CHECK(dkv_lru_add(&cache, key, 1000, 4000) && dkv_lru_add(&cache, key, 1000, 4000));
        CHECK(dkv_lru_get(&cache, 1) && cache.bytes <= 4000);
    }
    CHECK(!dkv_lru_add(&cache, 10, 4001, 4000));
    for (uint64_t key = 2; key <= 9; key++) CHECK(!dkv_lru_get(&cache, key) == (key < 8));
    dkv_lru_free(&cache);
}

static const check_test tests[] = {
    CHECK_TEST(a_source_travels_once),
    CHECK_TEST(a_coordinator_without_the_source_runs_it_once),
    CHECK_SLOW_TEST(a_coordinator_may_die_at_any_step_of_a_refusal),
    CHECK_TEST(an_id_means_the_same_with_a_hash),
    CHECK_TEST(new_code_with_the_same_name_is_sent),
    CHECK_TEST(wrong_hashes_and_oversized_requests_are_refused),
    CHECK_TEST(the_cache_evicts_the_least_recently_used),
};

CHECK_MAIN(tests)

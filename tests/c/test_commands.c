/* Requests with commands: coordinator/edit/edit.c, query.c and level1.c. The test controls
 * every message and every sync. tests/c/test_value*.c checks what the commands mean. */
#include <inttypes.h>

static unsigned char feature_level;
#define FEATURE_LEVEL feature_level
#define VALUE_BYTES 96

#include "coordinator/level1.h"
#include "replica_world.h"
#include "value/request.h"

static int stranger; /* no replica of the key */

static void begin(unsigned char level) {
    feature_level = level;
    setup(4, 3);
    advance(600);
    find_replicas();
    stranger = 6 - owner - second - third;
    CHECK(dkv_node_feature_level(nodes[stranger].node) == level);
}

/* Commands are separated by semicolons, their words by spaces. The key comes after the name. */
static void pack(const char *text, dkv_buf *list) {
    while (*text) {
        dkv_slice at[8] = {[1] = dkv_slice_of(KEY)};
        size_t n = 0;
        do {
            text += *text == ' ';
            at[n] = (dkv_slice){(const uint8_t *)text, strcspn(text, " ;")};
            text += at[n].len;
            n += n ? 1 : 2;
        } while (*text == ' ');
        text += *text == ';';
        CHECK(dkv_commands_add(list, (dkv_args){at, n}) == DKV_OK);
    }
}

static const answer *send_with(int i, dkv_request request, const char *text) {
    dkv_buf list = {0};
    pack(text, &list);
    request.op = DKV_OP_COMMAND;
    request.key = dkv_slice_of(KEY);
    request.commands = dkv_buf_slice(&list);
    const answer *a = ask(i, &request);
    dkv_buf_free(&list);
    return a;
}

static const answer *run_with(int i, dkv_request request, const char *text) {
    const answer *a = send_with(i, request, text);
    settle();
    return a;
}

static const answer *run(int i, const char *text) {
    return run_with(i, (dkv_request){0}, text);
}

/* Compares the answers with their text. Of an error, only the first word counts. */
static bool says(const answer *a, const char *expected) {
    char text[256] = "";
    CHECK(a->len < sizeof a->value);
    dkv_slice list = {(const uint8_t *)a->value, a->len};
    while (list.len) {
        dkv_answer one = dkv_answers_next(&list);
        char *to = text + strlen(text);
        if (one.kind == DKV_ANSWER_ERROR)
            one.bytes.len = strcspn((const char *)one.bytes.data, " ");
        if (one.kind == DKV_ANSWER_INTEGER) sprintf(to, " %" PRId64, one.number);
        if (one.kind == DKV_ANSWER_NIL) sprintf(to, " nil");
        if (one.bytes.len) sprintf(to, " %.*s", (int)one.bytes.len, (const char *)one.bytes.data);
    }
    bool is_right = a->times == 1 && !a->err && !strcmp(text + (*text != 0), expected);
    if (!is_right) printf("error %d, answers%s; expected: %s\n", a->err, text, expected);
    return is_right;
}

static bool has_failed(const answer *a, int err) {
    return a->times == 1 && a->err == err && a->outcome == DKV_OUTCOME_NOT_APPLIED;
}

static const answer *get_stored(int i, dkv_level level) {
    dkv_request request = {.op = DKV_OP_GET, .level = level, .key = dkv_slice_of(KEY)};
    request.any_type = request.failover = true;
    const answer *a = ask(i, &request);
    settle();
    return a;
}

static void commands_of_a_request_share_one_record(void) {
    begin(2);
    const answer *a = run(stranger, "RPUSH a b;INCR;LPOP;RPUSH c");
    CHECK(says(a, "2 WRONGTYPE a 2") && a->outcome == DKV_OUTCOME_APPLIED);
    CHECK(delivered[second][DKV_MSG_APPLY] == 1);
    a = run(third, "LRANGE 0 -1;TYPE");
    CHECK(says(a, "b c list") && a->outcome == DKV_OUTCOME_NONE);
    CHECK(delivered[second][DKV_MSG_APPLY] == 1);
    teardown();
}

static void one_of_two_deletions_finds_the_key(void) {
    begin(2);
    run(owner, "SET token");
    const answer *a = send_with(owner, (dkv_request){0}, "GET;DEL");
    const answer *b = run(third, "GET;DEL");
    CHECK(says(a, "token 1") && says(b, "nil 0"));
    teardown();
}

static void only_commands_and_copies_know_collections(void) {
    begin(2);
    CHECK(says(run(owner, "HSET f v"), "1"));
    for (dkv_level level = DKV_LEVEL_ONE; level <= DKV_LEVEL_ALL; level++) {
        const answer *a = get(stranger, KEY, level);
        CHECK(a->err == DKV_ERR_WRONGTYPE && a->type == DKV_TYPE_HASH && !a->len);
    }
    CHECK(get(owner, KEY, DKV_LEVEL_ONE)->err == DKV_ERR_WRONGTYPE);
    dkv_request refused[] = {
        {.op = DKV_OP_INCREMENT},
        {.op = DKV_OP_PUT, .condition = DKV_IF_ANY, .appends = true},
        {.op = DKV_OP_DELETE, .condition = DKV_IF_ANY, .wants_previous = true}};
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++) {
        refused[i].key = dkv_slice_of(KEY);
        const answer *a = ask(stranger, &refused[i]);
        settle();
        CHECK(has_failed(a, DKV_ERR_WRONGTYPE));
    }
    ask(second, &(dkv_request){.op = DKV_OP_PUT,
                               .condition = DKV_IF_PRESENT,
                               .keeps_value = true,
                               .ttl_ms = 9000,
                               .key = dkv_slice_of(KEY)});
    settle();
    CHECK(says(run(third, "HGET f;TTL"), "v 9"));
    const answer *stored = get_stored(stranger, DKV_LEVEL_QUORUM);
    CHECK(put(second, KEY, "text", DKV_LEVEL_ALL)->err == DKV_OK);
    CHECK(says(run(third, "TYPE;TTL"), "string -1"));

    advance(5);
    dkv_request copy = {.op = DKV_OP_PUT, .type = stored->type, .key = dkv_slice_of(KEY)};
    copy.value = (dkv_slice){(const uint8_t *)stored->value, stored->len - 1};
    CHECK(has_failed(ask(stranger, &copy), DKV_ERR_INVALID));
    copy.copies = true;
    copy.version = (dkv_version){dkv_hlc_of_ms(wall_ms(owner)), 7};
    CHECK(has_failed(ask(stranger, &copy), DKV_ERR_INVALID));
    copy.value.len++;
    ask(stranger, &copy);
    settle();
    CHECK(says(run(third, "HGET f"), "v"));
    teardown();
}

static void type_survives_repairs_and_restarts(void) {
    begin(2);
    park_all_to(third, DKV_MSG_APPLY, true);
    CHECK(says(run(owner, "SADD a"), "1"));
    drop_parked();
    park_all_to(third, DKV_MSG_APPLY, false);
    CHECK(!holds(third, KEY) &&
          says(run_with(third, (dkv_request){.level = DKV_LEVEL_ALL}, "SCARD"), "1"));
    CHECK(get_stored(third, DKV_LEVEL_ONE)->type == DKV_TYPE_SET);
    kill(second);
    wipe(second);
    start(second);
    kill(third);
    start(third);
    ADVANCE_UNTIL(holds(second, KEY));
    advance(1000);
    CHECK(get_stored(second, DKV_LEVEL_ONE)->type == DKV_TYPE_SET);
    CHECK(get_stored(third, DKV_LEVEL_ONE)->type == DKV_TYPE_SET);
    teardown();
}

static void expired_collection_passes_nothing_on(void) {
    begin(2);
    CHECK(says(run(second, "RPUSH a;PEXPIRE 100"), "1 1"));
    CHECK(says(run(second, "RPUSH b;PTTL"), "2 100"));
    advance(100);
    CHECK(says(run(second, "LLEN"), "0"));
    CHECK(says(run(second, "RPUSH c;PTTL"), "1 -1"));
    teardown();
}

static void replica_performs_a_query(void) {
    begin(2);
    run(owner, "SETRANGE 100000 x");
    uint64_t before = delivered_bytes[DKV_MSG_FORWARD_REPLY];
    CHECK(says(run(stranger, "STRLEN"), "100001"));
    CHECK(delivered[stranger][DKV_MSG_FETCH_REPLY] == 0);
    CHECK(delivered_bytes[DKV_MSG_FORWARD_REPLY] < before + 100);
    park(stranger, owner, DKV_MSG_FORWARD, true);
    const answer *a = run(stranger, "STRLEN");
    ADVANCE_UNTIL(a->times);
    release_parked();
    CHECK(says(a, "100001") && dkv_node_idle(nodes[stranger].node));
    teardown();
}

static void queries_share_only_a_get_that_begins_after_them(void) {
    begin(2);
    run(owner, "SET old");
    park_all_to(second, DKV_MSG_FETCH_REPLY, true);
    const answer *early[12], *late[12];
    for (int i = 0; i < 12; i++) early[i] = run(second, "EXISTS");
    CHECK(n_parked == 2 * 8 && says(run(owner, "SET new"), "OK"));
    for (int i = 0; i < 12; i++) late[i] = run(second, "GET");
    const answer *hasty = run_with(second, (dkv_request){.timeout_ms = 2}, "GET");
    advance(3);
    CHECK(hasty->times == 1 && hasty->err == DKV_ERR_DEADLINE);
    unsigned fetches = delivered[third][DKV_MSG_FETCH];
    park_all_to(second, DKV_MSG_FETCH_REPLY, false);
    release_parked();
    advance(2);
    for (int i = 0; i < 12; i++) CHECK(says(early[i], "1") && says(late[i], "new"));
    CHECK(delivered[third][DKV_MSG_FETCH] == fetches + 1 && dkv_node_idle(nodes[second].node));
    teardown();
}

static void query_tells_that_a_replica_lacks_memory(void) {
    begin(2);
    run(owner, "SET a");
    park(owner, second, DKV_MSG_FETCH, true);
    const answer *a = run_with(owner, (dkv_request){.level = DKV_LEVEL_ALL}, "GET");
    dkv_message fetch, refusal = {.kind = DKV_MSG_FETCH_REPLY, .fetch_reply.err = DKV_ERR_BUSY};
    CHECK(take_parked(DKV_MSG_FETCH, &fetch));
    refusal.id = fetch.id;
    send_reply_as(second, owner, &refusal);
    settle();
    CHECK(a->times == 1 && a->err == DKV_ERR_BUSY && strstr(last_detail, "lack the memory"));
    teardown();
}

static void answer_waits_for_replicas_that_are_up(void) {
    begin(2);
    dkv_request awaits = {.awaits_all = true};
    nodes[third].slow_disk = true;
    CHECK(says(run(second, "INCR"), "1"));
    const answer *a = run_with(second, awaits, "INCR");
    CHECK(a->times == 0);
    nodes[third].slow_disk = false;
    settle();
    CHECK(says(a, "2"));
    nodes[third].slow_disk = true;
    a = run_with(second, awaits, "INCR");
    advance(1100);
    CHECK(says(a, "3"));
    a = run_with(second, awaits, "INCR");
    kill(third);
    CHECK(says(a, "4"));
    teardown();
}

static bool watch_survives(const char *change, unsigned ms) {
    dkv_request exec = {.watch = run(stranger, "")->watch};
    CHECK(exec.watch.since && !run(second, change)->err);
    advance(ms);
    int read_err = run_with(third, exec, "EXISTS")->err;
    const answer *a = run_with(stranger, exec, "SETNX w;DEL");
    CHECK(a->err == read_err && (!a->err || has_failed(a, DKV_ERR_CONDITION)));
    return !a->err;
}

static void watch_notices_every_change(void) {
    begin(2);
    CHECK(!watch_survives("SET a;DEL", 0)); /* no record, then a tombstone */
    CHECK(!watch_survives("SET a;DEL", 0));
    CHECK(watch_survives("DEL", 0));
    CHECK(!watch_survives("SET a", 0));
    CHECK(!watch_survives("SET a", 0));
    CHECK(watch_survives("SETNX b", 0));
    run(owner, "SET a PX 50");
    CHECK(!watch_survives("GET", 50));
    CHECK(watch_survives("GET", 50));
    teardown();
}

static void watch_is_no_proof_beyond_the_horizon(void) {
    begin(2);
    dkv_request exec = {.watch = run(stranger, "")->watch};
    run(owner, "SET a;DEL");
    for (int i = 0; i < 1000 && holds(owner, KEY); i++) {
        now_ns += dkv_ns_of_ms(1000);
        settle();
    }
    CHECK(!holds(owner, KEY));
    CHECK(has_failed(run_with(owner, exec, "SET b"), DKV_ERR_CONDITION));
    exec.watch = run(stranger, "")->watch;
    CHECK(says(run_with(owner, exec, "SET b"), "OK"));
    teardown();
}

static void request_beyond_a_limit_changes_nothing(void) {
    begin(2);
    run(owner, "DEL");
    const answer *before = send_with(owner, (dkv_request){0}, "SETRANGE 999999 x");
    const answer *large = send_with(owner, (dkv_request){0}, "APPEND y;GET;GET;GET");
    const answer *after = run(owner, "APPEND z;GETRANGE -2 -1");
    CHECK(says(before, "1000000") && has_failed(large, DKV_ERR_INVALID) &&
          says(after, "1000001 xz"));
    const answer *part = run_with(second, (dkv_request){.may_stop = true}, "APPEND y;GET;DEL");
    CHECK(!part->err && part->len == 9 + 5 + 1000002);
    static char many[600 * sizeof "BITCOUNT"];
    for (size_t at = 0; at < sizeof many; at += sizeof "BITCOUNT")
        memcpy(many + at, at ? "BITCOUNT;" : "APPEND y;", sizeof "BITCOUNT");
    many[sizeof many - 1] = 0;
    const answer *busy = run(second, many);
    CHECK(has_failed(busy, DKV_ERR_INVALID) && busy->reason == DKV_REASON_TOO_MUCH_WORK);
    CHECK(!large->reason && !part->reason);
    CHECK(says(run(second, "STRLEN"), "1000002"));
    teardown();
}

/* At level 1, the answers are the same, and nodes send each other no commands. */
static void commands_of_the_first_release_work_at_level_1(void) {
    static const char *const steps[][2] = {
        {"GET", "nil"},
        {"SET a XX", "nil"},
        {"EXPIRE 5", "0"},
        {"GETDEL", "nil"},
        {"DEL", "0"},
        {"GETEX EX 5", "nil"},
        {"SET 7 NX EX 20", "OK"},
        {"SET b NX GET", "7"},
        {"SETNX b", "0"},
        {"INCR", "8"},
        {"DECRBY 10", "-2"},
        {"INCRBY x", "ERR"},
        {"APPEND z", "3"},
        {"INCR", "ERR"},
        {"TTL", "20"},
        {"SET c KEEPTTL GET", "-2z"},
        {"TTL", "20"},
        {"PERSIST", "1"},
        {"PERSIST", "0"},
        {"PEXPIRE 7000", "1"},
        {"GETEX", "c"},
        {"TTL", "7"},
        {"GETEX PERSIST", "c"},
        {"TTL", "-1"},
        {"EXPIREAT 1800000000", "1"},
        {"EXPIRETIME", "1800000000"},
        {"GETSET d", "c"},
        {"TTL", "-1"},
        {"SET e XX NX", "ERR"},
        {"SETEX 9 f", "OK"},
        {"STRLEN;TYPE;TTL", "1 string 9"},
        {"GETDEL", "f"},
        {"APPEND g", "1"},
        {"EXPIRE -1", "1"},
        {"EXISTS", "0"},
        {"SETNX h", "1"},
        {"SET i PXAT 1", "OK"},
        {"DEL", "0"},
        {"INCR", "1"},
        {"UNLINK", "1"},
        {"HLEN", "0"},
    };
    for (unsigned char level = 1; level <= 2; level++) {
        begin(level);
        park(stranger, owner, DKV_MSG_FORWARD, true);
        for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
            const answer *a = run_with(stranger, (dkv_request){.awaits_all = true}, steps[i][0]);
            dkv_message sent;
            if (n_parked) {
                CHECK(!dkv_wire_each_message(dkv_buf_slice(&parked[0].bytes), keep_message, &sent));
                CHECK(dkv_op_has_commands(sent.forward.op) == (level == 2));
            }
            release_parked();
            CHECK(says(a, steps[i][1]));
        }
        teardown();
    }
}

static void level_1_refuses_what_is_new(void) {
    begin(1);
    CHECK(has_failed(run(owner, "HSET f v"), DKV_ERR_PRECONDITION));
    CHECK(strstr(last_detail, "dkv upgrade finish"));
    CHECK(has_failed(run(owner, "EXPIRE 5 NX"), DKV_ERR_PRECONDITION));
    CHECK(has_failed(run(owner, "INCR;INCR"), DKV_ERR_PRECONDITION));
    CHECK(says(run_with(owner, (dkv_request){.may_stop = true}, "INCR;INCR"), "1"));
    CHECK(run(owner, "")->err == DKV_ERR_PRECONDITION);
    teardown();
}

/* The rows with level 1 are those of the commands that such a cluster can run. */
static void level_1_agrees_with_the_rows(void) {
    begin(1);
    for (const dkv_command *row = dkv_commands; row < dkv_commands + dkv_commands_n; row++) {
        dkv_buf list = {0};
        pack(row->name, &list);
        dkv_request request = {.commands = dkv_buf_slice(&list)};
        request.op = dkv_commands_op(request.commands);
        CHECK(dkv_commands_needs(request.commands).level == row->level);
        if (row->level <= 2) CHECK(dkv_former_knows(&request) == (row->level == 1));
        dkv_buf_free(&list);
    }
    CHECK(says(run_with(owner, (dkv_request){.may_stop = true}, "INCR;HSET f v"), "1"));
    CHECK(run(owner, "HSET f v")->reason == DKV_REASON_FEATURE_LEVEL);
    teardown();
}

/* The replica that runs the commands is not the node that the client has asked. */
static void a_second_key_is_a_reason_for_a_transaction(void) {
    begin(2);
    run(owner, "SADD a");
    CHECK(run(stranger, "RENAME other")->reason == DKV_REASON_NEEDS_TRANSACTION);
    CHECK(run(stranger, "SUNION other")->reason == DKV_REASON_NEEDS_TRANSACTION);
    const answer *a = run_with(stranger, (dkv_request){.may_stop = true}, "SADD b;RENAME other");
    CHECK(says(a, "1") && !a->reason);
    teardown();
}

static void new_cluster_waits_for_its_level(void) {
    feature_level = 2;
    setup_without(3, 3, bit(2));
    const answer *a = run_with(0, (dkv_request){.local.wait_ms = 5000}, "HSET f v");
    advance(200);
    CHECK(a->times == 0);
    start(2);
    ADVANCE_UNTIL(a->times);
    CHECK(says(a, "1"));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(commands_of_a_request_share_one_record),
    CHECK_TEST(one_of_two_deletions_finds_the_key),
    CHECK_TEST(only_commands_and_copies_know_collections),
    CHECK_TEST(type_survives_repairs_and_restarts),
    CHECK_TEST(expired_collection_passes_nothing_on),
    CHECK_TEST(replica_performs_a_query),
    CHECK_TEST(queries_share_only_a_get_that_begins_after_them),
    CHECK_TEST(query_tells_that_a_replica_lacks_memory),
    CHECK_TEST(answer_waits_for_replicas_that_are_up),
    CHECK_TEST(watch_notices_every_change),
    CHECK_TEST(watch_is_no_proof_beyond_the_horizon),
    CHECK_SLOW_TEST(request_beyond_a_limit_changes_nothing),
    CHECK_TEST(commands_of_the_first_release_work_at_level_1),
    CHECK_TEST(level_1_refuses_what_is_new),
    CHECK_TEST(level_1_agrees_with_the_rows),
    CHECK_TEST(a_second_key_is_a_reason_for_a_transaction),
    CHECK_TEST(new_cluster_waits_for_its_level),
};

CHECK_MAIN(tests)

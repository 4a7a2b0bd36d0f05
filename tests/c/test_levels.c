/* Three real nodes refuse a command whose row has a higher feature level than their cluster.
 *
 * No command has such a row. So this program contains the table itself, and gives three commands a
 * level from the future. They would still run, so a path that forgets the check succeeds. */
#include "client/client.h"
#include "host_fixture.h"
#include "model/features.h"
#include "value/request.h"

const dkv_command *find_in_table(dkv_slice name);
#define dkv_command_find find_in_table
#define dkv_commands original_rows
#include "value/table.c" // NOLINT(bugprone-suspicious-include)
#undef dkv_command_find
#undef dkv_commands

/* A copy that can be changed. Nodes count commands by their places in it. */
dkv_command rows[sizeof original_rows / sizeof *original_rows] __asm__("dkv_commands");

const dkv_command *dkv_command_find(dkv_slice name) {
    const dkv_command *found = find_in_table(name);
    return found ? &rows[found - original_rows] : NULL;
}

#define REFUSED "-ERR this request needs feature level "
#define REFUSED_IN_SCRIPT \
    "-ERR the script has changed nothing: this command needs a higher feature level"

static cluster *c;
static int redis;

/* Sends commands, and compares the beginning of each line of the answers. NULL ends `lines`. */
static bool answers(const char *commands, const char *const *lines) {
    CHECK(dprintf(redis, "%s\r\n", commands) > 0);
    for (; *lines; lines++) {
        char line[512] = "";
        for (size_t n = 0; !n || line[n - 1] != '\n'; n++) {
            CHECK(n + 1 < sizeof line && recv(redis, line + n, 1, 0) == 1);
        }
        if (!strncmp(line, *lines, strlen(*lines))) continue;
        fprintf(stderr, "received %sexpected %s\n", line, *lines);
        return false;
    }
    return true;
}

#define ANSWERS(commands, ...) answers(commands, (const char *const[]){__VA_ARGS__, NULL})

static uint8_t level_of(unsigned i) {
    dkv_host *host = c->nodes[i].host;
    dkv_lock_take(&host->lock);
    uint8_t level = dkv_node_feature_level(host->node);
    dkv_lock_release(&host->lock);
    return level;
}

static void begin(void) {
    static const char *const later[] = {"hsetnx", "hstrlen", "bzpopmin"};
    memcpy(rows, original_rows, sizeof rows);
    for (size_t i = 0; i < sizeof later / sizeof *later; i++) {
        rows[find_in_table(dkv_slice_of(later[i])) - original_rows].level =
            DKV_FEATURE_LEVEL_MAX + 1;
    }
    c = start_cluster();
    dkv_request put = put_of("first", dkv_slice_of("x"));
    for (unsigned i = 0; i < NODES_MAX; i++) run_until_ok(c, i, &put);
    for (unsigned i = 0; i < NODES_MAX; i++) AWAIT(c, level_of(i) == DKV_FEATURE_LEVEL_MAX);
    redis = connect_client(dkv_host_plain(c->nodes[0].host));
}

/* No test leaves a key `a` or `b`. */
static void end(void) {
    CHECK(ANSWERS("HLEN a\r\nHLEN b", ":0", ":0"));
    close(redis);
    end_cluster(c);
}

static void a_later_command_is_refused_alone(void) {
    begin();
    CHECK(ANSWERS("HSETNX a f v", REFUSED));
    CHECK(ANSWERS("HSTRLEN a f", REFUSED));
    CHECK(ANSWERS("BZPOPMIN a 0", REFUSED)); /* it does not wait for an item first */
    end();
}

static void its_neighbours_in_a_pipeline_run(void) {
    begin();
    CHECK(ANSWERS("HSET h f v\r\nHSETNX h g v\r\nHSET h i v\r\nHLEN h", ":1", REFUSED, ":1", ":2"));
    end();
}

static void its_whole_multi_is_refused(void) {
    begin();
    CHECK(ANSWERS("MULTI\r\nHSET a g v\r\nHSETNX a f v\r\nEXEC", "+OK", "+QUEUED", "+QUEUED", "*2",
                  REFUSED, REFUSED));
    CHECK(ANSWERS("WATCH a\r\nMULTI\r\nHSETNX a f v\r\nEXEC", "+OK", "+OK", "+QUEUED", REFUSED));
    CHECK(ANSWERS("MULTI\r\nHSET b f v\r\nHSETNX a f v\r\nEXEC", "+OK", "+QUEUED", "+QUEUED",
                  REFUSED));
    end();
}

static void a_script_cannot_call_it(void) {
    begin();
    CHECK(ANSWERS("EVAL \"return redis.call('hsetnx', 'a', 'f', 'v')\" 1 a", REFUSED_IN_SCRIPT));
    CHECK(ANSWERS("EVAL \"return redis.call('hsetnx', 'a', 'f', 'v')\" 2 a b", REFUSED_IN_SCRIPT));
    CHECK(ANSWERS("EVAL \"return redis.call('hsetnx', 'a', 'f', 'v')\" 0", REFUSED_IN_SCRIPT));
    CHECK(ANSWERS(
        "EVAL \"redis.call('set', 's', 1) redis.call('hsetnx', 'a', 'f', 'v')\" 0\r\nEXISTS s",
        REFUSED_IN_SCRIPT, ":0"));
    CHECK(ANSWERS("EVAL_RO \"return redis.call('hstrlen', 'a', 'f')\" 1 a", REFUSED_IN_SCRIPT));
    CHECK(
        ANSWERS("EVAL \"redis.pcall('hsetnx', 'h', 'f', 'v') return redis.call('hset', 'h', 'f', "
                "'v')\" 1 h",
                ":1"));
    end();
}

static void dkvs_client_gets_the_reason(void) {
    begin();
    char why[DKV_DETAIL_MAX];
    dkv_client *client;
    dkv_client_options options = {.seeds = c->map->members[0].address, .timeout_ms = 60000};
    CHECK(dkv_client_new(&options, &client, why) == DKV_OK);
    dkv_slice key = dkv_slice_of("a");
    dkv_buf write = {0}, read = {0};
    CHECK(!dkv_commands_add(&write,
                            (dkv_args){(dkv_slice[]){dkv_slice_of("HSETNX"), key, key, key}, 4}));
    CHECK(
        !dkv_commands_add(&read, (dkv_args){(dkv_slice[]){dkv_slice_of("HSTRLEN"), key, key}, 3}));
    dkv_client_op ops[] = {
        {.request = {.op = DKV_OP_QUERY, .key = key, .commands = dkv_buf_slice(&read)}},
        {.request = {.op = DKV_OP_COMMAND, .key = key, .commands = dkv_buf_slice(&write)}},
        {.request = {.op = DKV_OP_TRANSACTION, .commands = dkv_buf_slice(&write)}},
    };
    CHECK(dkv_client_start(client, ops, 3) == DKV_OK && dkv_client_wait(client, ops, 3, 60000));
    for (size_t i = 0; i < 3; i++) {
        CHECK(ops[i].err == DKV_ERR_PRECONDITION && ops[i].reason == DKV_REASON_FEATURE_LEVEL);
        CHECK(ops[i].outcome == (i ? DKV_OUTCOME_NOT_APPLIED : DKV_OUTCOME_NONE));
    }
    dkv_client_del(client);
    dkv_buf_free(&write);
    dkv_buf_free(&read);
    end();
}

/* The client tries again until its timeout. On a busy machine, no answer may come in that time. */
static void a_new_cluster_gives_the_reason_until_its_nodes_have_met(void) {
    c = new_cluster();
    start(c, 0);
    char why[DKV_DETAIL_MAX];
    dkv_client *client;
    dkv_client_options options = {.seeds = c->map->members[0].address, .timeout_ms = 60000};
    CHECK(dkv_client_new(&options, &client, why) == DKV_OK);
    dkv_client_op op = {0};
    for (uint32_t ms = 200; !op.reason; ms *= 2) {
        CHECK(ms < 30000);
        op = (dkv_client_op){.request = get_of("a")};
        op.request.database = 1;
        op.request.timeout_ms = ms;
        CHECK(dkv_client_start(client, &op, 1) == DKV_OK && dkv_client_wait(client, &op, 1, 60000));
    }
    CHECK(op.err == DKV_ERR_UNAVAILABLE && op.reason == DKV_REASON_FEATURE_LEVEL);
    dkv_client_del(client);
    end_cluster(c);
}

static const check_test tests[] = {
    CHECK_TEST(a_later_command_is_refused_alone),
    CHECK_TEST(its_neighbours_in_a_pipeline_run),
    CHECK_TEST(its_whole_multi_is_refused),
    CHECK_TEST(a_script_cannot_call_it),
    CHECK_TEST(dkvs_client_gets_the_reason),
    CHECK_TEST(a_new_cluster_gives_the_reason_until_its_nodes_have_met),
};

CHECK_MAIN(tests)

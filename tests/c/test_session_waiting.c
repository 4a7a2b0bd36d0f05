/* Tests of csrc/commands/redis: subscribers, blocking pops and reads, and KEYS in scripts. */
#include "base/plant.h"
#include "check.h"
#include "redis_owner.h"

#define NIL "*-1\r\n"
#define ITEM(key, item) "*2\r\n$1\r\n" key "\r\n$1\r\n" item "\r\n"
#define PUSHED(payload) ">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\n" payload "\r\n"

enum { CLIENTS = 4 };
static redis_owner *all[CLIENTS], *a, *b, *c, *d;

static void begin(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == 0);
    for (int i = 0; i < CLIENTS; i++) {
        all[i] = i ? owner_new_beside(all[0]) : owner_new();
        all[i]->is_patient = true;
    }
    a = all[0], b = all[1], c = all[2], d = all[3];
}

static void end(void) {
    for (int i = CLIENTS - 1; i > 0; i--) owner_del(all[i]);
    dkv_redis_session_end(&a->session);
    owner_end_waits(a);
    const dkv_redis *redis = &a->redis;
    CHECK(!redis->sleepers.bytes && !redis->sleepers.n && !redis->sleepers.rosters.by_sum.cap);
    CHECK(!redis->channels.bytes && !redis->channels.n_subscriptions);
    owner_del(a);
}

/* Runs the sessions that were woken, the latest client first. */
static void settle(void) {
    for (int i = CLIENTS - 1; i >= 0; i--) {
        if (!all[i]->is_woken || all[i]->session.has_ended) continue;
        owner_send(all[i], (dkv_slice){0});
        i = CLIENTS;
    }
}

static void send_text(redis_owner *o, const char *text) {
    owner_send(o, dkv_slice_of(text));
    settle();
}

static void answer_all(redis_owner *o) {
    while (o->n_waiting) owner_answer(o, 0);
    settle();
}

/* Sends `head`, `n` different names of `len` bytes, and `tail` unless it is NULL. */
static void send_names(redis_owner *o, const char *head, int n, int len, const char *tail) {
    static int count;
    char name[2048];
    dkv_buf text = {0};
    CHECK(!dkv_resp_put_number(&text, '*', n + 1 + (tail != NULL)));
    CHECK(!dkv_resp_put_string(&text, dkv_slice_of(head)));
    for (int i = 0; i < n; i++) {
        snprintf(name, sizeof name, "%0*d", len, ++count);
        CHECK(!dkv_resp_put_string(&text, dkv_slice_of(name)));
    }
    CHECK(!tail || !dkv_resp_put_string(&text, dkv_slice_of(tail)));
    o->session.out.len = 0;
    owner_send(o, dkv_buf_slice(&text));
    dkv_buf_free(&text);
}

/* ---- streams ---- */

#define ENTRY(key, ms)                                   \
    "*1\r\n*2\r\n$1\r\n" key "\r\n*1\r\n*2\r\n$3\r\n" ms \
    "-0\r\n*2\r\n$1\r\nf\r\n"                            \
    "$1\r\nv\r\n"
#define READ_GROUP(group) "XREADGROUP GROUP " group " c COUNT 1 BLOCK 0 STREAMS k >\n"

static void begin_with_stream(void) {
    begin();
    for (int i = 0; i < CLIENTS; i++) all[i]->feature_level = 3;
    send_text(d, "XADD k 1 f v\nXGROUP CREATE k g $\nXGROUP CREATE k h $\n");
}

static void an_entry_between_the_read_and_the_wait_is_found(void) {
    begin_with_stream();
    a->defers = true;
    send_text(a, "XREAD BLOCK 0 STREAMS k $\n");
    owner_request read = a->waiting[--a->n_waiting];
    owner_perform(a, read.id, &read.request);
    dkv_buf_free(&read.bytes);
    send_text(d, "XADD k 2 f v\n");
    a->defers = false;
    send_text(a, "");
    CHECK(said(a, ENTRY("k", "2")));
    end();
}

static void an_entry_wakes_all_readers_and_the_first_of_each_group(void) {
    begin_with_stream();
    send_text(a, "XREAD BLOCK 0 STREAMS l k $ $\n");
    send_text(b, "XREAD BLOCK 0 STREAMS k 1\n");
    send_text(c, READ_GROUP("g"));
    CHECK(a->submits == 2 && b->submits == 1 && c->submits == 1 && a->n_waits == 3);
    send_text(d, "XADD k 2 f v\n");
    CHECK(said(a, ENTRY("k", "2")) && said(b, ENTRY("k", "2")) && said(c, ENTRY("k", "2")));
    send_text(d, "XGROUP SETID k h $\n");
    send_text(a, READ_GROUP("g"));
    send_text(b, READ_GROUP("g"));
    send_text(c, READ_GROUP("h"));
    unsigned submits = b->submits;
    send_text(d, "XACK k g 2\n");
    CHECK(a->latest.op == DKV_OP_QUERY && b->submits == submits);
    send_text(d, "XADD k 3 f v\n");
    CHECK(said(a, ENTRY("k", "3")) && said(b, "") && said(c, ENTRY("k", "3")));
    send_text(d, "XADD k 4 f v\n");
    CHECK(said(b, ENTRY("k", "4")));
    end();
}

static void a_consumer_that_loses_an_entry_sleeps_on(void) {
    begin_with_stream();
    send_text(a, READ_GROUP("g"));
    a->defers = true;
    send_text(d, "XADD k 2 f v\n");
    owner_answer(a, 0);
    CHECK(a->redis.pops.n_taking == 1);
    send_text(b, READ_GROUP("g"));
    a->defers = false;
    answer_all(a);
    CHECK(said(a, "") && said(b, ENTRY("k", "2")) && !a->redis.pops.n_taking);
    send_text(d, "XADD k 3 f v\n");
    CHECK(said(a, ENTRY("k", "3")));
    end();
}

static void a_pop_waits_for_room_until_its_timeout(void) {
    begin();
    a->feature_level = DKV_FEATURE_USES;
    a->defers = true;
    send_text(d, "RPUSH k 1 2\n");
    send_text(a, "BLPOP k 5\n");
    owner_answer(a, 0); /* the length */
    a->err = DKV_ERR_NO_SPACE;
    for (int i = 0; i < 3; i++) owner_answer(a, 0);
    CHECK(said(a, ""));
    a->err = 0;
    owner_answer(a, 0);
    CHECK(said(a, ITEM("k", "1")));
    send_text(a, "BLPOP k 5\n");
    a->err = DKV_ERR_NO_MEMORY;
    dkv_redis_alarm(&a->session);
    owner_answer(a, 0);
    CHECK(said(a, NIL) && !a->redis.pops.n_taking);
    end();
}

static void a_reader_outlasts_a_read_that_fails(void) {
    begin_with_stream();
    send_text(b, "XREAD BLOCK 0 STREAMS k $\n");
    b->defers = true;
    send_text(d, "XADD k 2 f v\n");
    b->err = DKV_ERR_UNAVAILABLE;
    owner_answer(b, 0);
    b->err = b->defers = 0;
    answer_all(b);
    CHECK(said(b, ENTRY("k", "2")));
    end();
}

/* The wait of the node sees neither the deletion nor, in the equal stream, a change. */
static void a_stream_that_returns_to_a_former_state_wakes_its_reader(void) {
    static const char add[] = "XADD l 1 f v\n", delete[] = "DEL l\n";
    begin_with_stream();
    send_text(d, add);
    send_text(a, "XREAD BLOCK 0 STREAMS l $\n");
    dkv_redis_run(&d->session, dkv_slice_of(delete));
    dkv_redis_run(&b->session, dkv_slice_of("XREAD BLOCK 0 STREAMS l 0\n"));
    send_text(d, add);
    CHECK(said(a, "") && said(b, ENTRY("l", "1")));
    end();
}

static void a_reader_of_a_busy_stream_has_its_timeout(void) {
    begin_with_stream();
    send_text(a, "XREAD BLOCK 5 STREAMS k 9\n");
    a->defers = true;
    send_text(d, "XADD k 2 f v\n");
    dkv_redis_alarm(&a->session);
    send_text(d, "XADD k 3 f v\n");
    owner_answer(a, 0);
    CHECK(said(a, NIL));
    end();
}

/* ---- pops ---- */

static void sleepers_only_read_and_share_a_wait(void) {
    begin();
    send_text(a, "BLPOP k l 1.5\nPING\n");
    send_text(b, "BRPOP k 0\n");
    CHECK(a->submits == 2 && a->latest.op == DKV_OP_QUERY && a->n_waits == 2);
    CHECK(a->alarm_ms == 1500 && b->alarm_ms == 0 && said(a, ""));
    CHECK(dkv_redis_memory(&a->session) > 2 * (size_t)DKV_ROSTER_ENTRY_BYTES);
    dkv_redis_alarm(&a->session);
    send_text(a, "");
    CHECK(said(a, NIL "+PONG\r\n") && a->submits == 2 && a->n_waits == 1);
    send_text(c, "RPUSH k x\n");
    CHECK(said(b, ITEM("k", "x")));
    end();
}

static void a_busy_worker_reads_no_lengths(void) {
    begin();
    send_text(c, "RPUSH k x y\nRPUSH l z\n");
    send_text(a, "BLPOP k l 0\n");
    CHECK(said(a, ITEM("k", "x")) && a->submits == 3);
    send_text(a, "BLPOP k l 0\n");
    CHECK(said(a, ITEM("k", "y")) && a->submits == 4);
    send_text(a, "BLPOP k l 0\n"); /* tries k first */
    CHECK(said(a, ITEM("l", "z")) && a->submits == 8);
    send_text(a, "BLPOP k l 0\n");
    CHECK(said(a, "") && a->submits == 10 && a->latest.op == DKV_OP_QUERY);
    end();
}

static void a_busy_worker_does_not_overtake_a_sleeper(void) {
    begin();
    send_text(a, "RPUSH k x\nBLPOP k 0\n");
    CHECK(said(a, ":1\r\n" ITEM("k", "x")));
    send_text(b, "BLPOP k 0\n");
    send_text(a, "RPUSH k y\nBLPOP k 0\n");
    CHECK(said(b, ITEM("k", "y")) && said(a, ":1\r\n"));
    end();
}

static void a_newcomer_does_not_overtake_a_sleeper(void) {
    begin();
    send_text(a, "BLPOP k 0\n");
    send_text(b, "BLPOP k 0\n");
    send_text(c, "RPUSH k x y\nBLPOP k 0\n");
    CHECK(said(a, ITEM("k", "x")) && said(b, ITEM("k", "y")) && said(c, ":2\r\n"));
    send_text(d, "RPUSH k x y\n"); /* the same value as before */
    CHECK(said(c, ITEM("k", "x")));
    end();
}

static void a_sleeper_that_finds_nothing_keeps_its_place(void) {
    begin();
    send_text(a, "BLPOP k 0\n");
    send_text(b, "BLPOP k 0\n");
    a->defers = true;
    send_text(c, "RPUSH k x\n");
    send_text(c, "LPOP k\n");
    answer_all(a);
    a->defers = false;
    send_text(c, "RPUSH k x\n");
    CHECK(said(a, ITEM("k", "x")) && said(b, ""));
    end();
}

static void sleepers_for_other_types_and_databases_hold_up_nobody(void) {
    begin();
    send_text(a, "BZPOPMIN k 0\n");
    send_text(b, "SELECT 1\nBLPOP k 0\n");
    send_text(c, "BLPOP k 0\n");
    send_text(d, "RPUSH k x y\n");
    CHECK(said(a, "") && said(b, "+OK\r\n") && said(c, ITEM("k", "x")));
    end();
}

static void no_item_is_taken_for_a_client_that_has_gone(void) {
    begin();
    send_text(a, "BLPOP k 0\nDEL k\n");
    send_text(b, "BLPOP k 0\n");
    send_text(c, "BLPOP k 0\n");
    a->is_ending = true;
    dkv_redis_session_end(&b->session);
    send_text(d, "RPUSH k x\n");
    CHECK(said(a, "") && a->session.closes && a->submits == 1 && said(c, ITEM("k", "x")));
    end();
}

static void a_pop_that_has_begun_is_answered_and_not_repeated(void) {
    begin();
    send_text(a, "BLPOP k 1\nBLPOP k 1\n");
    a->defers = true;
    send_text(b, "RPUSH k x y\n");
    dkv_redis_alarm(&a->session);
    send_text(a, "");
    CHECK(said(a, "") && a->redis.pops.n_taking == 1);
    owner_answer(a, 0);
    CHECK(said(a, ITEM("k", "x")));
    owner_answer(a, 0);
    CHECK(a->n_waiting == 1 && a->latest.op == DKV_OP_COMMAND);
    a->err = DKV_ERR_UNAVAILABLE;
    owner_answer(a, 0);
    CHECK(begins(a, "-ERR NOREPLICAS", false) && !a->n_waiting && dkv_redis_is_idle(&a->session));
    end();
}

static void an_unknown_pop_is_reported_and_not_retried(void) {
    begin();
    send_text(a, "BLPOP k 30\n");
    a->defers = true;
    send_text(b, "RPUSH k x y\n");
    CHECK(a->n_waiting == 1 && a->latest.op == DKV_OP_COMMAND);
    a->err = DKV_ERR_DEADLINE;
    a->is_unknown = true;
    owner_answer(a, 0);
    CHECK(begins(a, "-UNKNOWN", false) && !a->n_waiting && dkv_redis_is_idle(&a->session));
    end();
}

static void a_pop_outlasts_the_deadlines_of_its_requests_until_its_timeout(void) {
    begin();
    send_text(b, "RPUSH k x y\n");
    a->defers = true;
    send_text(a, "BLPOP k 30\nBLPOP k 30\n");
    for (int i = 0; i < 4; i++) { /* the length, and then the item */
        CHECK(said(a, "") && a->latest.op == (i < 2 ? DKV_OP_QUERY : DKV_OP_COMMAND));
        a->err = i % 2 ? DKV_OK : DKV_ERR_DEADLINE;
        owner_answer(a, 0);
    }
    CHECK(said(a, ITEM("k", "x")));
    dkv_redis_alarm(&a->session);
    a->err = DKV_ERR_DEADLINE;
    owner_answer(a, 0);
    CHECK(begins(a, "-ERR NOREPLICAS", false) && !a->n_waiting);
    end();
}

static void a_node_that_stops_takes_no_item(void) {
    begin();
    send_text(a, "BLPOP k 0\n");
    a->redis.pops.is_paused = true;
    send_text(b, "RPUSH k x\nRPUSH l x\nBLPOP l 0\n");
    CHECK(said(a, "") && said(b, ":1\r\n:1\r\n") && a->redis.pops.n_taken == 0);
    end();
}

/* Gives the key k a root of this type. */
static void set_root(dkv_type type, dkv_slice root) {
    dkv_value value = {
        .is_present = true, .has_changed = true, .type = DKV_TYPE_ROOT + type, .bytes = root};
    owner_adopt(owner_find(a, 0, dkv_slice_of("k")), &value);
    owner_end_waits(a);
    settle();
}

static void a_pop_outlasts_an_import_but_not_a_malformed_root(void) {
    static const char *const pops[] = {"BLPOP l k 0\n", "XREAD BLOCK 0 STREAMS k $\n"};
    static const dkv_type types[] = {DKV_TYPE_LIST, DKV_TYPE_STREAM};
    dkv_buf unfinished = {0};
    CHECK(!dkv_root_write(&unfinished, &(dkv_root){.flags = DKV_ROOT_UNFINISHED, .parts_n = 1}));
    for (int i = 0; i < 2; i++) {
        begin();
        a->feature_level = b->feature_level = 3;
        set_root(types[i], dkv_buf_slice(&unfinished));
        send_text(a, pops[i]);
        CHECK(said(a, ""));
        set_root(types[i], dkv_slice_of("malformed"));
        CHECK(begins(a, "-ERR", false));
        send_text(b, pops[i]);
        CHECK(begins(b, "-ERR", false));
        end();
    }
    dkv_buf_free(&unfinished);
}

static void a_wait_that_is_refused_ends_the_pop(void) {
    begin();
    a->err = DKV_ERR_UNAVAILABLE; /* of waits, but not of the reads of another session */
    send_text(b, "BLPOP k 0\n");
    CHECK(begins(b, "-NOREPLICAS", false) && dkv_redis_is_idle(&b->session));
    end();
}

static void pops_have_limits(void) {
    begin();
    send_names(a, "BLPOP", DKV_POP_KEYS_MAX + 1, 8, "0");
    CHECK(begins(a, "-ERR a blocking pop has at most 1,024 keys", false));
    send_names(a, "BLPOP", 1, DKV_SHORT_KEY_MAX + 1, "0");
    CHECK(begins(a, "-ERR", false) && a->submits == 0);
    send_names(a, "BLPOP", DKV_POP_KEYS_MAX, DKV_SHORT_KEY_MAX, "0");
    CHECK(said(a, "") &&
          a->redis.sleepers.bytes > (size_t)2 * DKV_POP_KEYS_MAX * DKV_SHORT_KEY_MAX);
    a->redis.sleepers.bytes += dkv_redis_client_bytes(&a->redis.limits) / 8;
    send_text(b, "BLPOP k 0\n");
    CHECK(begins(b, "-TRYAGAIN this node has too many blocking pops", false));
    a->redis.sleepers.bytes -= dkv_redis_client_bytes(&a->redis.limits) / 8;
    end();
}

/* ---- channels ---- */

static void subscribe_in_resp3(redis_owner *o) {
    send_text(o, "HELLO 3\nSUBSCRIBE c\n");
    o->session.out.len = 0;
}

static void a_subscription_is_confirmed_when_the_node_listens(void) {
    begin();
    a->defers = true;
    send_text(a, "SUBSCRIBE c\n");
    send_text(b, "PUBLISH c x\n");
    CHECK(said(a, "") && said(b, ":0\r\n"));
    answer_all(a);
    CHECK(said(a, "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n"));
    c->err = DKV_ERR_PRECONDITION;
    send_text(c, "SUBSCRIBE c\n");
    CHECK(begins(c, "-ERR", false) && !c->session.subscriber.bytes);
    end();
}

static void a_publication_waits_for_earlier_commands(void) {
    begin();
    subscribe_in_resp3(b);
    a->defers = true;
    send_text(a, "SET k v\nPUBLISH c 1\nPUBLISH c 2\n");
    CHECK(said(b, ""));
    owner_answer(a, 0);
    CHECK(said(b, PUSHED("1")));
    answer_all(a);
    CHECK(said(b, PUSHED("2")) && said(a, "+OK\r\n:1\r\n:1\r\n"));
    a->defers = false;
    a->err = DKV_ERR_UNAVAILABLE;
    send_text(a, "MULTI\nPUBLISH c 3\nSET k v\nEXEC\n");
    CHECK(said(b, "") && a->latest.op == DKV_OP_COMMAND);
    end();
}

static void a_publication_interrupts_no_answer(void) {
    begin();
    subscribe_in_resp3(a);
    send_text(a, "MULTI\nINCR k\nINCR k\n");
    a->session.out.len = 0;
    a->defers = true;
    send_text(a, "EXEC\n");
    send_text(b, "PUBLISH c 1\n");
    send_text(a, "BLPOP l 0\n");
    answer_all(a);
    send_text(b, "PUBLISH c 2\n");
    CHECK(said(a, "*2\r\n:1\r\n:2\r\n" PUSHED("1") PUSHED("2")));
    end();
}

static void after_a_loss_only_subscribers_are_closed(void) {
    begin();
    subscribe_in_resp3(a);
    send_text(b, "SUBSCRIBE c\nUNSUBSCRIBE\n");
    dkv_redis_miss(&a->redis);
    send_text(c, "PUBLISH c x\n");
    CHECK(said(a, "") && a->session.closes && !b->session.closes && said(c, ":0\r\n"));
    end();
}

static void subscriptions_have_limits(void) {
    enum { LEN = 1024 - DKV_ROSTER_ENTRY_BYTES, POOL = 1 << 24 };
    begin();
    a->redis.limits.subscriber_bytes = POOL;
    send_text(a, "MULTI\nSUBSCRIBE c\nEXEC\n");
    CHECK(begins(a, "+OK\r\n-ERR Command not allowed inside a transaction\r\n-EXECABORT", false));
    send_names(a, "SUBSCRIBE", 1, DKV_CHANNEL_MAX + 1, NULL);
    CHECK(begins(a, "-ERR the name", false));
    send_names(a, "SUBSCRIBE", POOL / 2 / 1024, LEN, NULL);
    CHECK(begins(a, "*3", false) && dkv_redis_memory(&a->session) >= POOL / 2);
    send_text(b, "SUBSCRIBE c\n");
    CHECK(begins(b, "-OOM too many subscriptions: those of this node", false));
    a->redis.limits.subscriber_bytes = 0;
    send_names(b, "PSUBSCRIBE", DKV_PATTERNS_COST_MAX - 4, 16, NULL);
    CHECK(begins(b, "*3", false));
    send_text(a, "PSUBSCRIBE long*old\nPUNSUBSCRIBE\nPSUBSCRIBE long*new\n");
    send_text(b, "PSUBSCRIBE long*new\n");
    CHECK(begins(b, "*3", false));
    send_text(c, "PSUBSCRIBE *\n");
    CHECK(begins(c, "-OOM too many subscriptions: the patterns", false));
    end();
}

static void a_message_tries_only_the_patterns_that_begin_like_its_channel(void) {
    const dkv_publication message = {.channel = dkv_slice_of("news")};
    begin();
    send_names(b, "PSUBSCRIBE", 10000, 16, NULL);
    send_text(a, "PSUBSCRIBE * n* n?ws n*x ne[vw]s new\\s news news* newsy\n");
    send_text(c, "PSUBSCRIBE n* ne*\nPUNSUBSCRIBE\n");
    a->redis.work_bytes = 0;
    CHECK(dkv_redis_deliver(&a->redis, &message) == 7 && a->redis.work_bytes < 10000);
    send_text(a, "PUNSUBSCRIBE\n");
    dkv_redis_session_end(&b->session);
    CHECK(!dkv_redis_deliver(&a->redis, &message) && !a->redis.channels.bytes);
    end();
}

/* ---- KEYS in scripts ---- */

static void a_script_lists_keys_with_its_own_changes_and_runs_once(void) {
    begin();
    send_text(a, "MSET a1 v a2 v b1 v\n");
    a->session.out.len = 0;
    send_text(a,
              "EVAL \"redis.call('incr', KEYS[1]) redis.call('del', 'a1') "
              "local found = redis.call('keys', 'a*') table.sort(found) "
              "return {found, redis.call('keys', 'b?'), #ARGV}\" 1 a3 x\nGET a3\n");
    CHECK(said(a, "*3\r\n*2\r\n$2\r\na2\r\n$2\r\na3\r\n*1\r\n$2\r\nb1\r\n:1\r\n$1\r\n1\r\n"));
    send_text(a, "EVAL \"for i = 1, 300 do redis.call('keys', i) end return 7\" 0\n");
    CHECK(said(a, ":7\r\n"));
    send_text(a, "MULTI\nEVAL \"return #redis.call('keys', '*')\" 0\nEXEC\n");
    CHECK(said(a, "+OK\r\n+QUEUED\r\n*1\r\n:3\r\n"));
    for (int i = 0; i < 300; i++) send_names(a, "SET", 1, 1000, "v");
    send_text(a, "EVAL \"return #redis.call('keys', '*')\" 0\n");
    CHECK(said(a, "+OK\r\n:303\r\n"));
    /* Without heavy requests, an argument has at most 1 MiB. */
    send_text(a, "EVAL \"for i = 1, 4 do redis.call('keys', ('?'):rep(i) .. '*') end\" 0\n");
    CHECK(
        begins(a, "-ERR the script has changed nothing: the listed keys exceed the 1 MiB", false));
    end();
}

/* ---- parking ---- */

/* `a` has just got an item of k. */
static void begin_with_busy_worker(void) {
    begin();
    for (int i = 0; i < CLIENTS; i++) all[i]->feature_level = 4;
    send_text(a, "RPUSH k x\nBLPOP k l 0\n");
    CHECK(said(a, ":1\r\n" ITEM("k", "x")));
    a->defers = true;
}

static void after_parking_a_pop_reads_all_lengths(void) {
    begin_with_busy_worker();
    send_text(c, "RPUSH l y\n");
    send_text(a, "BLPOP k l 0\n");
    CHECK(a->latest.peer.may_park);
    answer_all(a);
    CHECK(said(a, ITEM("l", "y")) && !a->latest.peer.may_park);
    end();
}

static void a_worker_with_work_at_a_later_key_does_not_park(void) {
    begin_with_busy_worker();
    send_text(c, "RPUSH l y\n");
    send_text(a, "BLPOP k l 0\n");
    answer_all(a);
    for (int i = 1; i <= 8; i++) {
        send_text(c, "RPUSH k x\n");
        send_text(a, "BLPOP k l 0\n");
        answer_all(a);
        CHECK(a->latest.op == DKV_OP_COMMAND && a->latest.peer.may_park == (i == 8));
    }
    end();
}

static void moves_and_short_timeouts_never_park(void) {
    const char *pops[] = {"BLPOP k 0.09\n", "BLMOVE k k LEFT LEFT 0\n"};
    for (int i = 0; i < 2; i++) {
        begin_with_busy_worker();
        send_text(a, pops[i]);
        CHECK(a->latest.op == DKV_OP_COMMAND && !a->latest.peer.may_park);
        end();
    }
}

static void a_pop_that_has_parked_keeps_its_place(void) {
    begin_with_busy_worker();
    send_text(a, "BLPOP k 0\n");
    send_text(b, "BLPOP k 0\n");
    answer_all(a);
    a->defers = false;
    send_text(c, "RPUSH k y\n");
    CHECK(said(a, ITEM("k", "y")) && said(b, ""));
    end();
}

/* The key gets a new version without an item. */
static void hand_over_elsewhere(void) {
    CHECK(a->n_waits == 1);
    owner_wait one = a->waits[--a->n_waits];
    dkv_reply reply = {.has_changed = true, .seen = {{++one.key->changes, 1}, .is_known = true}};
    dkv_redis_lookout_reply(&a->redis, one.lookout, &reply);
    settle();
}

static void the_first_sleeper_of_a_busy_key_parks_and_outlasts_a_failure(void) {
    begin_with_busy_worker();
    send_text(b, "BLPOP k 0\n");
    send_text(c, "BLPOP k 0\n");
    b->defers = true;
    hand_over_elsewhere();
    CHECK(!b->n_waiting); /* the first version may be an old one */
    hand_over_elsewhere();
    CHECK(b->n_waiting == 1 && b->latest.peer.may_park && c->submits == 1);
    owner_request take = b->waiting[--b->n_waiting];
    dkv_redis_reply(&b->session, take.id,
                    &(dkv_reply){.err = DKV_ERR_UNAVAILABLE, .outcome = DKV_OUTCOME_NOT_APPLIED});
    dkv_buf_free(&take.bytes);
    b->defers = false;
    send_text(b, "");
    send_text(d, "RPUSH k y\n");
    CHECK(said(b, ITEM("k", "y")));
    end();
}

/* Answers the request of `a` as it would end after parking. */
static void end_parking(uint32_t ms, dkv_answer_kind kind) {
    dkv_answers one = {0};
    CHECK(a->n_waiting == 1 && a->latest.peer.may_park);
    owner_request take = a->waiting[--a->n_waiting];
    dkv_answers_add(&one, (dkv_answer){.kind = kind});
    dkv_reply reply = {.answers = dkv_buf_slice(&one.encoded), .parked_us = 1000 * ms};
    dkv_redis_reply(&a->session, take.id, &reply);
    dkv_buf_free(&take.bytes);
    dkv_buf_free(&one.encoded);
    send_text(a, "");
    a->session.out.len = 0;
}

static void a_busy_first_key_starves_no_later_one(void) {
    begin_with_busy_worker();
    for (int turn = 0; turn < 2; turn++) {
        if (turn) send_text(c, "RPUSH l y\n");
        for (int i = turn; i < 2; i++) {
            send_text(a, "BLPOP k l 0\n");
            end_parking(DKV_PARK_MS / 2, DKV_ANSWER_ARRAY);
        }
        send_text(a, "BLPOP k l 0\n");
        CHECK(a->n_waiting == 2); /* for the lengths */
        owner_answer(a, 0);
        owner_answer(a, 0);
        if (!turn) end_parking(DKV_PARK_MS / 2, DKV_ANSWER_ARRAY);
    }
    answer_all(a);
    CHECK(said(a, ITEM("l", "y")));
    end();
}

static void a_pop_that_has_parked_outlasts_a_key_of_another_type(void) {
    begin_with_busy_worker();
    send_text(a, "BLPOP k 0\n");
    send_text(c, "SADD k x\n");
    end_parking(1, DKV_ANSWER_NIL_ARRAY);
    answer_all(a);
    a->defers = false;
    send_text(c, "DEL k\nRPUSH k y\n");
    CHECK(said(a, ITEM("k", "y")));
    end();
}

static void a_pop_that_has_seen_an_item_neither_parks_nor_outlasts_a_failure(void) {
    begin_with_busy_worker();
    send_text(b, "BLPOP k 0\n");
    b->defers = true;
    send_text(c, "RPUSH k y\n");
    CHECK(b->n_waiting == 1 && !b->latest.peer.may_park);
    b->err = DKV_ERR_UNAVAILABLE;
    answer_all(b);
    CHECK(begins(b, "-NOREPLICAS", false));
    end();
}

static void a_sleeper_of_a_busy_key_outlasts_a_key_of_another_type(void) {
    begin_with_busy_worker();
    send_text(b, "BLPOP k 0\n");
    b->defers = true;
    hand_over_elsewhere();
    hand_over_elsewhere();
    send_text(c, "SADD k x\n");
    answer_all(b);
    b->defers = false;
    send_text(c, "DEL k\nRPUSH k y\n");
    CHECK(said(b, ITEM("k", "y")));
    end();
}

/* ---- CLIENT UNBLOCK ---- */

/* The request of client 1 for an item is in flight when client 3 unblocks it. */
static void begin_with_unblocked_pop(void) {
    begin();
    send_text(a, "BLPOP k 0\n");
    a->defers = true;
    send_text(b, "RPUSH k x\n");
    send_text(c, "CLIENT UNBLOCK 1 ERROR\nPING\n");
    send_text(d, "CLIENT UNBLOCK 1\n");
    CHECK(a->redis.pops.n_taking == 1 && said(a, "") && said(c, "") && said(d, ":0\r\n"));
}

static void unblocking_loses_no_item_that_a_pop_takes(void) {
    begin_with_unblocked_pop();
    answer_all(a);
    CHECK(said(a, ITEM("k", "x")) && said(c, ":0\r\n+PONG\r\n"));
    end();
}

static void unblocking_ends_a_pop_whose_request_finds_nothing(void) {
    begin_with_unblocked_pop();
    send_text(d, "LPOP k\n");
    answer_all(a);
    CHECK(begins(a, "-UNBLOCKED", false) && said(c, ":1\r\n+PONG\r\n"));
    end();
}

static void unblocking_outlasts_either_client(void) {
    begin_with_unblocked_pop();
    dkv_redis_session_end(&c->session);
    answer_all(a);
    CHECK(said(a, ITEM("k", "x")));
    end();
    begin_with_unblocked_pop();
    dkv_redis_session_end(&a->session);
    settle();
    CHECK(said(c, ":0\r\n+PONG\r\n"));
    end();
}

static void a_pop_that_is_unblocked_while_it_reads_takes_nothing(void) {
    begin();
    a->defers = true;
    send_text(a, "BLPOP k 0\n");
    send_text(c, "RPUSH k x\nCLIENT UNBLOCK 1\n");
    answer_all(a);
    send_text(c, "LLEN k\n");
    CHECK(said(a, NIL) && said(c, ":1\r\n:1\r\n:1\r\n"));
    end();
}

static const check_test tests[] = {
    CHECK_TEST(an_unknown_pop_is_reported_and_not_retried),
    CHECK_TEST(unblocking_loses_no_item_that_a_pop_takes),
    CHECK_TEST(unblocking_ends_a_pop_whose_request_finds_nothing),
    CHECK_TEST(unblocking_outlasts_either_client),
    CHECK_TEST(a_pop_that_is_unblocked_while_it_reads_takes_nothing),
    CHECK_TEST(an_entry_between_the_read_and_the_wait_is_found),
    CHECK_TEST(an_entry_wakes_all_readers_and_the_first_of_each_group),
    CHECK_TEST(a_consumer_that_loses_an_entry_sleeps_on),
    CHECK_TEST(a_pop_waits_for_room_until_its_timeout),
    CHECK_TEST(a_reader_outlasts_a_read_that_fails),
    CHECK_TEST(a_stream_that_returns_to_a_former_state_wakes_its_reader),
    CHECK_TEST(a_reader_of_a_busy_stream_has_its_timeout),
    CHECK_TEST(sleepers_only_read_and_share_a_wait),
    CHECK_TEST(a_busy_worker_reads_no_lengths),
    CHECK_TEST(a_busy_worker_does_not_overtake_a_sleeper),
    CHECK_TEST(a_newcomer_does_not_overtake_a_sleeper),
    CHECK_TEST(a_sleeper_that_finds_nothing_keeps_its_place),
    CHECK_TEST(sleepers_for_other_types_and_databases_hold_up_nobody),
    CHECK_TEST(no_item_is_taken_for_a_client_that_has_gone),
    CHECK_TEST(a_pop_that_has_begun_is_answered_and_not_repeated),
    CHECK_TEST(a_pop_outlasts_the_deadlines_of_its_requests_until_its_timeout),
    CHECK_TEST(a_node_that_stops_takes_no_item),
    CHECK_TEST(a_pop_outlasts_an_import_but_not_a_malformed_root),
    CHECK_TEST(a_wait_that_is_refused_ends_the_pop),
    CHECK_TEST(pops_have_limits),
    CHECK_TEST(a_subscription_is_confirmed_when_the_node_listens),
    CHECK_TEST(a_publication_waits_for_earlier_commands),
    CHECK_TEST(a_publication_interrupts_no_answer),
    CHECK_TEST(after_a_loss_only_subscribers_are_closed),
    CHECK_TEST(subscriptions_have_limits),
    CHECK_TEST(a_message_tries_only_the_patterns_that_begin_like_its_channel),
    CHECK_TEST(a_script_lists_keys_with_its_own_changes_and_runs_once),
    CHECK_TEST(after_parking_a_pop_reads_all_lengths),
    CHECK_TEST(a_worker_with_work_at_a_later_key_does_not_park),
    CHECK_TEST(moves_and_short_timeouts_never_park),
    CHECK_TEST(a_pop_that_has_parked_keeps_its_place),
    CHECK_TEST(the_first_sleeper_of_a_busy_key_parks_and_outlasts_a_failure),
    CHECK_TEST(a_busy_first_key_starves_no_later_one),
    CHECK_TEST(a_pop_that_has_parked_outlasts_a_key_of_another_type),
    CHECK_TEST(a_pop_that_has_seen_an_item_neither_parks_nor_outlasts_a_failure),
    CHECK_TEST(a_sleeper_of_a_busy_key_outlasts_a_key_of_another_type),
};
CHECK_MAIN(tests)

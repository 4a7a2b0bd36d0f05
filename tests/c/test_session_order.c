/* Tests of redis/requests/order.c: an addition to a collection overtakes no earlier write.
 * Also, no read finds an older state than an earlier one. */
#include "base/plant.h"
#include "check.h"
#include "redis_owner.h"

static redis_owner *begin(const char *commands) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    redis_owner *o = owner_new();
    o->defers = true;
    owner_send(o, dkv_slice_of(commands));
    return o;
}

/* Whether the requests in flight are for these keys of one letter. */
static bool asks_for(const redis_owner *o, const char *keys) {
    for (size_t i = 0; i < o->n_waiting; i++) {
        if (keys[i] != (char)o->waiting[i].request.key.data[0]) return false;
    }
    return !keys[o->n_waiting];
}

static void additions_wait_for_strings_and_hashes(void) {
    const char *writes[] = {"SET j 1", "SET j 1 NX", "SETNX j 1", "HSET j f 1", "APPEND j 1"};
    const char *additions[] = {"LPUSH q j",
                               "RPUSHX q j",
                               "SADD q j",
                               "ZADD q 1 j",
                               "ZINCRBY q 1 j",
                               "LINSERT q AFTER i j",
                               "LSET q 0 j",
                               "EVAL \"return 1\" 1 q",
                               "MULTI\nRPUSH q j\nEXEC"};
    char text[128];
    for (size_t w = 0; w < sizeof writes / sizeof *writes; w++) {
        for (size_t a = 0; a < sizeof additions / sizeof *additions; a++) {
            snprintf(text, sizeof text, "%s\n%s\n", writes[w], additions[a]);
            redis_owner *o = begin(text);
            CHECK(asks_for(o, "j"));
            owner_answer(o, 0);
            CHECK(asks_for(o, "q"));
            owner_del(o);
        }
    }
}

static void other_commands_do_not_wait(void) {
    redis_owner *o = begin(
        "GET g\nSADD s 1\nEXPIRE s 9\nSADD t 1\nHSET a f 1\nEXPIRE a 9\nHSET b f 1\n"
        "EXPIRE b 9\nLPOP l\nRPUSH q a\nSET c 1\nLLEN q\nSET d 1\n");
    CHECK(asks_for(o, "gstablc"));
    owner_answer(o, 4);
    owner_answer(o, 3);
    CHECK(asks_for(o, "gstlcq"));
    owner_del(o);
}

/* The batch for b stops, and must go on although its answers are not next. */
static void pushes_share_a_request(void) {
    redis_owner *o = begin("HSET a f 1\nRPUSH q a\nHSET b f 1\nEXPIRE b 9\nRPUSH q b\nSET c 1\n");
    CHECK(asks_for(o, "abc"));
    o->runs = 1;
    owner_answer(o, 0);
    owner_answer(o, 0);
    CHECK(asks_for(o, "cb"));
    o->runs = 0;
    owner_answer(o, 1);
    CHECK(asks_for(o, "cq"));
    while (o->n_waiting) owner_answer(o, 0);
    CHECK(said(o, ":1\r\n:1\r\n:1\r\n:1\r\n:2\r\n+OK\r\n") && o->submits == 5);
    owner_del(o);
}

static void a_deferred_push_forbids_a_repetition(void) {
    redis_owner *o = begin("SET j 1\nRPUSH q j\n");
    o->err = DKV_ERR_UNAVAILABLE;
    owner_answer(o, 0);
    CHECK(begins(o, "-ERR NOREPLICAS", false));
    owner_del(o);
}

static bool has(redis_owner *o, const char *key) {
    return owner_find(o, 0, dkv_slice_of(key))->value.is_present;
}

enum { JOBS = 400, QUEUES = 2 };

/* Job i goes into the set for i modulo QUEUES, with a name that occurs nowhere else in its bytes.
 */
static void check_announced(redis_owner *o) {
    char name[16];
    for (int i = 0; i < JOBS; i++) {
        snprintf(name, sizeof name, "q%d", i % QUEUES);
        dkv_slice items = owner_find(o, 0, dkv_slice_of(name))->value.bytes;
        snprintf(name, sizeof name, "job%04d", i);
        CHECK(!items.len || has(o, name) || !memmem(items.data, items.len, name, 7));
    }
}

static void add_job(dkv_buf *text, int i, uint64_t kind) {
    char line[160], job[16];
    snprintf(job, sizeof job, "job%04d", i);
    if (kind == 0) snprintf(line, sizeof line, "SET %s 1\n", job);
    if (kind == 1) snprintf(line, sizeof line, "HSET %s f 1\nEXPIRE %s 9\n", job, job);
    if (kind == 2) snprintf(line, sizeof line, "HSET %s f 1\nHGETALL %s\n", job, job);
    if (kind == 3) snprintf(line, sizeof line, "EVAL \"redis.call('set',KEYS[1],1)\" 1 %s\n", job);
    CHECK(!dkv_buf_append(text, dkv_slice_of(line)));
    snprintf(line, sizeof line, "SADD q%d %s\n", i % QUEUES, job);
    CHECK(!dkv_buf_append(text, dkv_slice_of(line)));
}

/* Replies come in any order, and requests stop early. A MULTI for so many keys runs in parts. */
static void no_job_is_announced_before_it_exists(void) {
    for (unsigned run = 0; run < 8; run++) {
        dkv_rand rand = {run + 1};
        dkv_buf text = {0};
        bool is_multi = run % 2;
        redis_owner *o = begin(is_multi ? "MULTI\n" : "");
        for (int i = 0; i < JOBS; i++) add_job(&text, i, dkv_rand_below(&rand, 1 + run / 2));
        CHECK(!is_multi || !dkv_buf_append(&text, dkv_slice_of("EXEC\n")));
        owner_send(o, dkv_buf_slice(&text));
        while (o->n_waiting) {
            size_t at = dkv_rand_below(&rand, o->n_waiting);
            bool announces = o->waiting[at].request.key.data[0] == 'q';
            o->runs = (unsigned)dkv_rand_below(&rand, 3);
            owner_answer(o, at);
            if (announces) check_announced(o);
        }
        CHECK(!o->in.len && dkv_redis_is_idle(&o->session));
        o->defers = false;
        o->session.out.len = 0;
        owner_send(o, dkv_slice_of("SCARD q0\nSCARD q1\n"));
        CHECK(said(o, ":200\r\n:200\r\n") && !o->session.batches);
        dkv_buf_free(&text);
        owner_del(o);
    }
}

static void a_stop_answers_a_pop_that_follows_a_write(void) {
    redis_owner *o = begin("");
    o->defers = false;
    o->is_patient = true;
    owner_send(o, dkv_slice_of("INCR n\nBLPOP q 0\n"));
    o->redis.pops.is_paused = o->is_ending = true;
    owner_send(o, (dkv_slice){0});
    CHECK(said(o, ":1\r\n-ERR " DKV_REDIS_STOPS "\r\n"));
    owner_del(o);
}

/* Answers a request with `n` times the number `version`, which it has found. */
static void find(redis_owner *o, size_t at, uint64_t version, bool is_present, unsigned n) {
    owner_request taken = o->waiting[at];
    memmove(o->waiting + at, o->waiting + at + 1, (--o->n_waiting - at) * sizeof taken);
    dkv_answers answers = {0};
    while (n--)
        dkv_answers_add(&answers,
                        (dkv_answer){.kind = DKV_ANSWER_INTEGER, .number = (int64_t)version});
    dkv_reply reply = {.answers = dkv_buf_slice(&answers.encoded),
                       .watch = {{version, version != 0}, 1, is_present}};
    dkv_redis_reply(&o->session, taken.id, &reply);
    dkv_buf_free(&answers.encoded);
    dkv_buf_free(&taken.bytes);
    owner_send(o, (dkv_slice){0});
}

static void an_outdated_read_is_repeated_before_a_write(void) {
    const struct {
        const char *commands, *answers;
        unsigned n; /* of the outdated answers */
    } cases[] = {
        {"LLEN q\nLLEN q\n", ":2\r\n:0\r\n:0\r\n+OK\r\n", 2},
        {"LLEN q\nLLEN q\n", ":2\r\n:0\r\n:0\r\n+OK\r\n", 1},
        {"MULTI\nLLEN q\nLLEN q\nEXEC\n",
         ":2\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:0\r\n:0\r\n+OK\r\n", 2},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        for (unsigned way = 0; way < 4; way++) {
            bool overtakes = way & 1, expires = way & 2;
            redis_owner *o = begin("LLEN q\n");
            owner_send(o, dkv_slice_of(cases[i].commands));
            owner_send(o, dkv_slice_of("SET q 1\n"));
            CHECK(asks_for(o, "qq"));
            if (!overtakes) find(o, 0, 2, !expires, 1);
            find(o, overtakes, expires ? 2 : 1, true, cases[i].n);
            if (overtakes) find(o, 0, 2, !expires, 1);
            CHECK(asks_for(o, "q") && o->latest.op == DKV_OP_QUERY);
            owner_answer(o, 0); /* like a forgotten tombstone, whose version is lower still */
            owner_answer(o, 0);
            CHECK(said(o, cases[i].answers));
            CHECK(!o->session.batch_bytes && !o->session.values_due && !o->session.n_stopped);
            owner_del(o);
        }
    }
}

static void no_old_value_follows_a_forgotten_tombstone(void) {
    for (unsigned overtakes = 0; overtakes < 2; overtakes++) {
        redis_owner *o = begin("LLEN q\nLLEN r\nLLEN q\nLLEN r\n");
        find(o, 3, 0, false, 1);
        find(o, 1, 0, false, 1);
        if (!overtakes) find(o, 0, 0, false, 1);
        find(o, overtakes, 5, true, 1);
        if (overtakes) find(o, 0, 0, false, 1);
        CHECK(asks_for(o, "q"));
        find(o, 0, 7, true, 1);
        CHECK(said(o, ":0\r\n:0\r\n:7\r\n:0\r\n") && o->submits == 5);
        owner_del(o);
    }
}

static void reads_in_order_are_not_repeated(void) {
    redis_owner *o = begin("LLEN q\nLLEN r\nLLEN q\nLLEN r\n");
    find(o, 3, 2, true, 1);
    find(o, 2, 5, true, 1);
    find(o, 0, 5, true, 1);
    find(o, 0, 1, true, 1);
    CHECK(said(o, ":5\r\n:1\r\n:5\r\n:2\r\n") && o->submits == 4);
    owner_del(o);
}

static const check_test tests[] = {
    CHECK_TEST(additions_wait_for_strings_and_hashes),
    CHECK_TEST(other_commands_do_not_wait),
    CHECK_TEST(pushes_share_a_request),
    CHECK_TEST(a_deferred_push_forbids_a_repetition),
    CHECK_SLOW_TEST(no_job_is_announced_before_it_exists),
    CHECK_TEST(a_stop_answers_a_pop_that_follows_a_write),
    CHECK_TEST(an_outdated_read_is_repeated_before_a_write),
    CHECK_TEST(no_old_value_follows_a_forgotten_tombstone),
    CHECK_TEST(reads_in_order_are_not_repeated),
};
CHECK_MAIN(tests)

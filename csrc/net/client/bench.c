#include "client/bench.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/err.h"
#include "base/zipf.h"
#include "model/commands.h"
#include "model/transaction.h"
#include "rpc/clock.h"

/* A slot runs one operation after another. */
typedef struct slot {
    dkv_bench *bench;
    uint8_t key[DKV_BENCH_KEY_LEN];
    uint8_t *value; /* the value to write */
    int64_t begun_ns;
    bool active;
    bool retry; /* filling: write the same key again */
    /* A transfer: */
    uint64_t accounts[2];
    unsigned step; /* 0: none; 1, 2: it reads this account; 3: it commits */
    uint32_t conflicts;
    dkv_buf conditions, commands;
} slot;

typedef enum mode { FILLING, LOADING, DRAINING } mode;

struct dkv_bench {
    dkv_bench_options options;
    dkv_client *client;
    mode mode;
    dkv_rand rand;
    uint64_t n_filled;
    int err; /* error that ended the filling */
    char why[DKV_DETAIL_MAX];
    dkv_bench_stats stats;
    uint8_t *values;
    slot *slots;
    dkv_client_op ops[]; /* one for each slot */
};

/* ---- keys and values ------------------------------------------------------------------------ */

void dkv_bench_key(uint64_t index, uint8_t *key) {
    static const char name[] = "bench:";
    size_t i = DKV_BENCH_KEY_LEN;
    for (; i > sizeof name - 1; index /= 10) key[--i] = (uint8_t)('0' + index % 10);
    memcpy(key, name, i);
}

void dkv_bench_filler(uint8_t *bytes, size_t len) {
    dkv_rand rand = {1};
    for (size_t i = 0; i < len; i++) bytes[i] = (uint8_t)dkv_rand_next(&rand);
}

/* The length of the key prefix in each value. */
static size_t prefix_len(const dkv_bench *b) {
    return b->options.value_len < DKV_BENCH_KEY_LEN ? b->options.value_len : DKV_BENCH_KEY_LEN;
}

static bool is_right(const slot *s, const dkv_client_op *op) {
    size_t len = prefix_len(s->bench);
    if (s->bench->options.missing) return op->err == DKV_ERR_NOT_FOUND;
    if (op->value_len != s->bench->options.value_len) return false;
    return len == 0 || memcmp(op->value, s->key, len) == 0;
}

/* ---- one operation -------------------------------------------------------------------------- */

static void prepare(slot *s, dkv_client_op *op, bool is_read) {
    const dkv_bench *b = s->bench;
    dkv_request *request = &op->request;
    *request = (dkv_request){.database = b->options.database, .key = {s->key, DKV_BENCH_KEY_LEN}};
    request->op = is_read ? DKV_OP_GET : DKV_OP_PUT;
    request->level = is_read ? b->options.read_level : b->options.write_level;
    if (!is_read) {
        size_t len = prefix_len(b);
        if (len) memcpy(s->value, s->key, len);
        request->value = (dkv_slice){s->value, b->options.value_len};
        if (b->options.if_absent) request->condition = DKV_IF_ABSENT;
    }
    s->begun_ns = dkv_monotonic_ns();
}

static uint64_t choose_key(dkv_bench *b) {
    uint64_t keys = b->options.keys;
    return b->options.zipfian ? dkv_zipf_key(&b->rand, keys) : dkv_rand_below(&b->rand, keys);
}

/* Fills in the request for the step of a transfer. */
static void prepare_step(slot *s, dkv_client_op *op) {
    op->request = (dkv_request){.op = DKV_OP_TRANSACTION, .database = s->bench->options.database};
    if (s->step == 1) s->conditions.len = s->commands.len = 0;
    if (s->step < 3) {
        dkv_bench_key(s->accounts[s->step - 1], s->key);
        op->request.op = DKV_OP_GET;
        op->request.key = (dkv_slice){s->key, DKV_BENCH_KEY_LEN};
    } else {
        op->request.conditions = dkv_buf_slice(&s->conditions);
        op->request.commands = dkv_buf_slice(&s->commands);
        op->request.conflicts = s->conflicts;
    }
}

static void begin_transfer(slot *s, dkv_client_op *op) {
    s->accounts[0] = choose_key(s->bench);
    do {
        s->accounts[1] = choose_key(s->bench);
    } while (s->accounts[1] == s->accounts[0]);
    s->step = 1;
    s->conflicts = 0;
    s->begun_ns = dkv_monotonic_ns();
    prepare_step(s, op);
}

/* Adds the condition and the command for the account that was read. The last byte is the money. */
static int add_account(slot *s, dkv_client_op *op) {
    uint8_t hash[DKV_SHA256_BYTES];
    dkv_slice set[] = {dkv_slice_of("SET"), op->request.key, {op->value, op->value_len}};
    dkv_hash_bytes(set[2], hash);
    uint8_t *money = op->value_len > DKV_BENCH_KEY_LEN ? &op->value[op->value_len - 1] : NULL;
    if (money) *money = (uint8_t)(s->step == 1 ? *money - 1 : *money + 1);
    dkv_expectation same = {.kind = DKV_EXPECT_SHA256,
                            .database = op->request.database,
                            .key = op->request.key,
                            .bytes = {hash, sizeof hash}};
    int err = dkv_conditions_add(&s->conditions, &same);
    return err ? err : dkv_commands_add(&s->commands, (dkv_args){set, 3});
}

/* A request of a transfer has ended. Returns whether another one follows. */
static bool continues_transfer(slot *s, dkv_client_op *op) {
    bool has_read = s->step < 3 && !op->err && is_right(s, op);
    if (has_read) op->err = add_account(s, op);
    s->conflicts += op->err == DKV_ERR_CONDITION;
    s->step = op->err == DKV_ERR_CONDITION ? 1 : has_read && !op->err ? s->step + 1 : 0;
    return s->step != 0;
}

/* Fills in the next operation of `s`. Returns false if there is none. */
static bool prepare_next(slot *s, dkv_client_op *op) {
    dkv_bench *b = s->bench;
    if (s->step) {
        prepare_step(s, op);
        return true;
    }
    switch (b->mode) {
    case DRAINING: return false;
    case FILLING:
        if (b->err || (!s->retry && b->n_filled == b->options.keys)) return false;
        if (!s->retry) dkv_bench_key(b->n_filled++, s->key);
        s->retry = false;
        prepare(s, op, false);
        return true;
    case LOADING: break;
    }
    bool is_read = dkv_rand_unit(&b->rand) < b->options.read_share;
    if (!is_read && b->options.transfer) {
        begin_transfer(s, op);
        return true;
    }
    dkv_bench_key(choose_key(b), s->key);
    if (is_read && b->options.missing) s->key[sizeof "bench" - 1] = '-';
    prepare(s, op, is_read);
    return true;
}

static bool has_failed(const slot *s, const dkv_client_op *op) {
    return op->err && !(op->err == DKV_ERR_NOT_FOUND && s->bench->options.missing);
}

static void count(const slot *s, const dkv_client_op *op) {
    dkv_bench_stats *stats = &s->bench->stats;
    bool is_read = !dkv_op_writes(op->request.op);
    dkv_histogram *histogram = is_read ? &stats->failed_reads_ns : &stats->failed_writes_ns;
    stats->done++;
    if (has_failed(s, op)) {
        unsigned index = (unsigned)-op->err;
        if (index >= DKV_BENCH_ERRORS_MAX) index = 0;
        stats->errors[index]++;
        stats->read_errors[index] += is_read;
    } else if (is_read && !is_right(s, op)) {
        stats->wrong++;
    } else {
        histogram = is_read ? &stats->reads_ns : &stats->writes_ns;
    }
    dkv_histogram_add(histogram, (uint64_t)(dkv_monotonic_ns() - s->begun_ns));
}

static void note_filling(slot *s, const dkv_client_op *op) {
    dkv_bench *b = s->bench;
    s->retry = op->err == DKV_ERR_BUSY;
    if (!op->err || s->retry || b->err) return;
    b->err = op->err;
    memcpy(b->why, op->detail, sizeof b->why);
}

/* Counts an operation that has ended. */
static void finish_op(slot *s, dkv_client_op *op) {
    bool continues = s->step && continues_transfer(s, op);
    if (op->err == DKV_ERR_CONDITION) op->err = DKV_OK;
    if (!continues) count(s, op);
    if (s->bench->mode == FILLING) note_filling(s, op);
    free(op->value);
    op->value = NULL;
}

static bool next_op(void *user, dkv_client_op *op) {
    slot *s = user;
    finish_op(s, op);
    s->active = !has_failed(s, op) && prepare_next(s, op);
    return s->active;
}

/* ---- all operations ------------------------------------------------------------------------- */

/* Starts an operation in each idle slot. */
static void start_all(dkv_bench *b) {
    for (uint32_t i = 0; i < b->options.outstanding; i++) {
        slot *s = &b->slots[i];
        if (s->active || !prepare_next(s, &b->ops[i])) continue;
        s->active = true;
        if (dkv_client_start_series(b->client, &b->ops[i], next_op, s)) s->active = false;
    }
}

static bool proceed(dkv_bench *b, mode m, uint32_t wait_ms) {
    b->mode = m;
    start_all(b);
    return dkv_client_wait(b->client, b->ops, b->options.outstanding, wait_ms);
}

static uint32_t left_ms(int64_t until_ns) {
    int64_t left_ns = until_ns - dkv_monotonic_ns();
    return left_ns > 0 ? (uint32_t)(left_ns / 1000000) + 1 : 0;
}

/* Blocking loads: starts an operation, unless one is in flight, and waits for its end. Returns true
 * if it has ended without an error. */
static bool run_one(dkv_bench *b, uint32_t wait_ms) {
    slot *s = &b->slots[0];
    dkv_client_op *op = &b->ops[0];
    bool done = false;
    if (s->active) {
        done = dkv_client_wait(b->client, op, 1, wait_ms);
    } else if (prepare_next(s, op)) {
        s->active = dkv_client_run(b->client, op, wait_ms, &done) == DKV_OK;
    }
    if (!done) return false;
    finish_op(s, op);
    s->active = false;
    return !has_failed(s, op);
}

static void run_blocking(dkv_bench *b, int64_t until_ns) {
    b->mode = LOADING;
    while (dkv_monotonic_ns() < until_ns && run_one(b, left_ms(until_ns))) {
    }
}

static bool drain_blocking(dkv_bench *b, uint32_t wait_ms) {
    b->mode = DRAINING;
    (void)run_one(b, wait_ms);
    if (!b->slots[0].active) b->slots[0].step = 0;
    return !b->slots[0].active;
}

int dkv_bench_fill(dkv_bench *b, uint32_t wait_ms, bool *done, char *why) {
    bool rest = proceed(b, FILLING, wait_ms);
    if (b->err) {
        memcpy(why, b->why, sizeof b->why);
        return b->err;
    }
    *done = rest && b->n_filled == b->options.keys;
    for (uint32_t i = 0; i < b->options.outstanding; i++) *done = *done && !b->slots[i].retry;
    return DKV_OK;
}

void dkv_bench_run(dkv_bench *b, uint32_t wait_ms) {
    int64_t until_ns = dkv_monotonic_ns() + (int64_t)wait_ms * 1000000;
    if (b->options.blocking) {
        run_blocking(b, until_ns);
    } else {
        (void)proceed(b, LOADING, wait_ms);
    }
    /* Time is left only if all slots are idle because their operations have failed. */
    int64_t left_ns = until_ns - dkv_monotonic_ns();
    if (left_ns <= 0) return;
    struct timespec pause = {left_ns / 1000000000, left_ns % 1000000000};
    nanosleep(&pause, NULL);
}

bool dkv_bench_drain(dkv_bench *b, uint32_t wait_ms) {
    if (b->options.blocking) return drain_blocking(b, wait_ms);
    return proceed(b, DRAINING, wait_ms);
}

const dkv_bench_stats *dkv_bench_result(const dkv_bench *b) {
    return &b->stats;
}

void dkv_bench_reset(dkv_bench *b) {
    b->stats = (dkv_bench_stats){0};
}

/* ---- lifecycle ------------------------------------------------------------------------------ */

static int check_options(const dkv_bench_options *o, char *why) {
    if (o->keys < 1 || o->keys > DKV_BENCH_KEYS_MAX) {
        snprintf(why, DKV_DETAIL_MAX, "the number of keys must be 1 to %" PRIu64,
                 DKV_BENCH_KEYS_MAX);
    } else if (o->value_len > DKV_VALUE_MAX) {
        snprintf(why, DKV_DETAIL_MAX, "a value can have at most %u bytes", DKV_VALUE_MAX);
    } else if (o->outstanding < 1 || o->outstanding > DKV_BENCH_OUTSTANDING_MAX) {
        snprintf(why, DKV_DETAIL_MAX, "1 to %u operations can be in flight",
                 DKV_BENCH_OUTSTANDING_MAX);
    } else if (o->blocking && o->outstanding != 1) {
        snprintf(why, DKV_DETAIL_MAX, "a blocking load has one operation in flight");
    } else if (o->value_len * o->outstanding > DKV_BENCH_BYTES_MAX) {
        snprintf(why, DKV_DETAIL_MAX, "the values in flight can have %u MiB in total",
                 DKV_BENCH_BYTES_MAX >> 20);
    } else if (o->transfer && (o->keys < 2 || o->value_len > DKV_TRANSACTION_BYTES_FORMER / 2)) {
        snprintf(why, DKV_DETAIL_MAX,
                 "transfers need two keys or more, with values of at most %u bytes",
                 DKV_TRANSACTION_BYTES_FORMER / 2);
    } else if (o->transfer && (o->missing || o->if_absent)) {
        snprintf(why, DKV_DETAIL_MAX, "transfers need keys that exist");
    } else if (!(o->read_share >= 0 && o->read_share <= 1)) {
        snprintf(why, DKV_DETAIL_MAX, "the share of reads must be 0 to 1");
    } else {
        return DKV_OK;
    }
    return DKV_ERR_INVALID;
}

static int make_slots(dkv_bench *b) {
    size_t len = b->options.value_len;
    size_t total = len * b->options.outstanding;
    b->values = malloc(total ? total : 1);
    b->slots = calloc(b->options.outstanding, sizeof *b->slots);
    if (!b->values || !b->slots) return DKV_ERR_NO_MEMORY;
    dkv_bench_filler(b->values, len);
    for (uint32_t i = 0; i < b->options.outstanding; i++) {
        b->slots[i].bench = b;
        b->slots[i].value = b->values + i * len;
        if (i > 0 && len > 0) memcpy(b->slots[i].value, b->values, len);
        b->ops[i].done = true; /* no operation is in flight */
    }
    return DKV_OK;
}

int dkv_bench_new(const dkv_bench_options *options, dkv_client *client, dkv_bench **out,
                  char *why) {
    int err = check_options(options, why);
    if (err) return err;
    dkv_bench *b = calloc(1, sizeof *b + options->outstanding * sizeof b->ops[0]);
    err = b ? DKV_OK : DKV_ERR_NO_MEMORY;
    if (!err) {
        b->options = *options;
        b->client = client;
        b->rand.state = options->seed;
        err = make_slots(b);
    }
    if (err) {
        snprintf(why, DKV_DETAIL_MAX, "%s", dkv_err_sentence(err));
        dkv_bench_del(b);
        return err;
    }
    *out = b;
    return DKV_OK;
}

void dkv_bench_del(dkv_bench *b) {
    if (!b) return;
    if (b->slots) dkv_client_abandon(b->client, b->ops, b->options.outstanding);
    for (uint32_t i = 0; i < b->options.outstanding; i++) free(b->ops[i].value);
    for (uint32_t i = 0; b->slots && i < b->options.outstanding; i++) {
        dkv_buf_free(&b->slots[i].conditions);
        dkv_buf_free(&b->slots[i].commands);
    }
    free(b->slots);
    free(b->values);
    free(b);
}

#include "sim/linear.h"

#include <assert.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/map.h"

#define STEPS_MAX 400000u

typedef struct search {
    const dkv_linear_op *ops;
    size_t n;
    uint64_t done[DKV_LINEAR_MAX / 64]; /* a bit for each operation that has its place */
    size_t n_required;                  /* operations without a place that must get one */
    dkv_map seen;                       /* hash of `done` and the value: a dead end */
    unsigned steps;
    bool gives_up;
} search;

static int by_start(const void *a, const void *b) {
    int64_t x = ((const dkv_linear_op *)a)->from_ns, y = ((const dkv_linear_op *)b)->from_ns;
    return (x > y) - (x < y);
}

static bool holds(const dkv_linear_op *op, int64_t value) {
    switch (op->condition) {
    case DKV_IF_ABSENT: return value == DKV_LINEAR_ABSENT;
    case DKV_IF_PRESENT: return value != DKV_LINEAR_ABSENT;
    case DKV_IF_VERSION: return value == op->expects;
    default: return true;
    }
}

static int64_t count_digits(int64_t number) {
    return number < 10 ? 1 : 1 + count_digits(number / 10);
}

/* Whether the operation can take effect while the key has this value, which it may change. */
static bool apply(const dkv_linear_op *op, int64_t *value) {
    bool has_value = *value != DKV_LINEAR_ABSENT;
    if (op->op == DKV_OP_GET) return *value == op->value;
    /* The version of a key can change although its value does not, see replica/update.c. */
    if (op->has_failed) return op->condition == DKV_IF_VERSION || !holds(op, *value);
    if (!holds(op, *value)) return false;
    if (op->appends) {
        *value = (has_value ? *value * 10 : 0) + op->value;
        return op->is_optional || count_digits(*value) == op->result;
    }
    switch (op->op) {
    case DKV_OP_PUT: *value = op->value; return true;
    case DKV_OP_DELETE: *value = DKV_LINEAR_ABSENT; return true;
    default: *value = (has_value ? *value : 0) + op->value; break;
    }
    return op->is_optional || *value == op->result;
}

static bool is_done(const search *s, size_t i) {
    return s->done[i / 64] >> (i % 64) & 1;
}

static void set_done(search *s, size_t i, bool done) {
    uint64_t bit = UINT64_C(1) << (i % 64);
    s->done[i / 64] = done ? s->done[i / 64] | bit : s->done[i / 64] & ~bit;
    if (!s->ops[i].is_optional) s->n_required += done ? (size_t)-1 : 1;
}

/* True if this place in the search was reached before. */
static bool was_here(search *s, int64_t value) {
    uint64_t place[DKV_LINEAR_MAX / 64 + 1];
    for (size_t i = 0; i < DKV_LINEAR_MAX / 64; i++) place[i] = s->done[i];
    place[DKV_LINEAR_MAX / 64] = (uint64_t)value;
    uint64_t sum = dkv_checksum((dkv_slice){(const uint8_t *)place, sizeof place}, 0);
    if (dkv_map_get(&s->seen, sum)) return true;
    if (++s->steps > STEPS_MAX || dkv_map_set(&s->seen, sum, s)) s->gives_up = true;
    return false;
}

/* Finds places for all operations that have none yet. */
static bool finish(search *s, int64_t value) {
    if (s->n_required == 0) return true;
    if (was_here(s, value) || s->gives_up) return false;
    int64_t first_end = INT64_MAX; /* operations that begin later cannot come next */
    for (size_t i = 0; i < s->n; i++) {
        bool waits = !is_done(s, i) && !s->ops[i].is_optional;
        if (waits && s->ops[i].upto_ns < first_end) first_end = s->ops[i].upto_ns;
    }
    for (size_t i = 0; i < s->n && s->ops[i].from_ns <= first_end; i++) {
        int64_t next = value;
        if (is_done(s, i) || !apply(&s->ops[i], &next)) continue;
        set_done(s, i, true);
        bool only_reads = s->ops[i].op == DKV_OP_GET || s->ops[i].has_failed;
        if (finish(s, next)) return true;
        set_done(s, i, false);
        if (only_reads) return false; /* it fits here, so this was not the reason */
    }
    return false;
}

dkv_linear_verdict dkv_linear_check(dkv_linear_op *ops, size_t n) {
    assert(n <= DKV_LINEAR_MAX);
    qsort(ops, n, sizeof *ops, by_start);
    search s = {.ops = ops, .n = n};
    for (size_t i = 0; i < n; i++) s.n_required += !ops[i].is_optional;
    bool good = finish(&s, DKV_LINEAR_ABSENT);
    dkv_map_free(&s.seen);
    if (good) return DKV_LINEAR_YES;
    return s.gives_up ? DKV_LINEAR_UNDECIDED : DKV_LINEAR_NO;
}

#include "campaign/checks/serial.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "base/map.h"

#define STEPS_MAX 400000u

/* A place in the search. It has no padding, so that it can be hashed. */
typedef struct state {
    uint64_t done[DKV_SERIAL_MAX / 64]; /* a bit for each operation that has its place */
    int64_t values[DKV_SERIAL_KEYS];
    dkv_lifetime lifetimes[DKV_SERIAL_KEYS];
} state;

typedef struct search {
    const dkv_serial_op *ops;
    size_t n;
    dkv_map seen; /* dead ends, by their hash */
    unsigned steps;
    bool gives_up;
} search;

/* Whether the operation can take effect now. `expired`: a bit for each key with a value that it
 * finds absent. */
static bool apply(const dkv_serial_op *op, unsigned expired, state *s) {
    bool all_hold = true;
    for (unsigned k = 0; k < DKV_SERIAL_KEYS; k++) {
        const dkv_serial_part *part = &op->parts[k];
        bool has_value = s->values[k] != DKV_LINEAR_ABSENT, has_expired = expired >> k & 1;
        bool looks = part->finds || part->action == DKV_SERIAL_ADD;
        if (has_expired && (!looks || !has_value || op->upto_ns < s->lifetimes[k].sure_ns))
            return false;
        if (has_expired && s->lifetimes[k].sure_ns == INT64_MAX) return false;
        if (!has_expired && looks && has_value && op->from_ns > s->lifetimes[k].gone_ns)
            return false;
        int64_t before = has_expired ? DKV_LINEAR_ABSENT : s->values[k];
        all_hold &= !part->finds || part->found == before;
        if (op->has_failed || part->action == DKV_SERIAL_KEEP) continue;
        if (part->action == DKV_SERIAL_SET) {
            s->values[k] = part->operand;
            s->lifetimes[k] = part->lifetime;
            continue;
        }
        if (before == DKV_LINEAR_ABSENT) s->lifetimes[k] = DKV_FOREVER;
        s->values[k] = (before == DKV_LINEAR_ABSENT ? 0 : before) + part->operand;
        if (part->has_sum && part->sum != s->values[k]) return false;
    }
    return all_hold != op->has_failed;
}

static bool only_reads(const dkv_serial_op *op) {
    for (unsigned k = 0; k < DKV_SERIAL_KEYS && !op->has_failed; k++) {
        if (op->parts[k].action != DKV_SERIAL_KEEP) return false;
    }
    return true;
}

static bool is_done(const state *now, size_t i) {
    return now->done[i / 64] >> (i % 64) & 1;
}

static bool was_here(search *s, const state *now) {
    uint64_t sum = dkv_checksum((dkv_slice){(const uint8_t *)now, sizeof *now}, 0);
    if (dkv_map_get(&s->seen, sum)) return true;
    if (++s->steps > STEPS_MAX || dkv_map_set(&s->seen, sum, s)) s->gives_up = true;
    return false;
}

/* Finds places for all operations that have none yet. */
static bool finish(search *s, const state *now) {
    int64_t first_end = INT64_MAX; /* operations that begin later cannot come next */
    bool is_complete = true;
    for (size_t i = 0; i < s->n; i++) {
        if (is_done(now, i) || s->ops[i].is_optional) continue;
        is_complete = false;
        if (s->ops[i].upto_ns < first_end) first_end = s->ops[i].upto_ns;
    }
    if (is_complete) return true;
    if (was_here(s, now) || s->gives_up) return false;
    for (unsigned is_optional = 0; is_optional < 2; is_optional++) {
        for (size_t i = 0; i < s->n && s->ops[i].from_ns <= first_end; i++) {
            const dkv_serial_op *op = &s->ops[i];
            if (op->is_optional != is_optional || is_done(now, i)) continue;
            for (unsigned expired = 0; expired < 1u << DKV_SERIAL_KEYS; expired++) {
                state next = *now;
                if (!apply(op, expired, &next)) continue;
                next.done[i / 64] |= UINT64_C(1) << (i % 64);
                if (finish(s, &next)) return true;
                if (only_reads(op) && !is_optional) return false; /* its place was not the reason */
            }
        }
    }
    return false;
}

static int by_start(const void *a, const void *b) {
    int64_t x = ((const dkv_serial_op *)a)->from_ns, y = ((const dkv_serial_op *)b)->from_ns;
    return (x > y) - (x < y);
}

dkv_linear_verdict dkv_serial_check(dkv_serial_op *ops, size_t n) {
    assert(n <= DKV_SERIAL_MAX);
    qsort(ops, n, sizeof *ops, by_start);
    search s = {.ops = ops, .n = n};
    state first = {0};
    for (unsigned k = 0; k < DKV_SERIAL_KEYS; k++) {
        first.values[k] = DKV_LINEAR_ABSENT;
        first.lifetimes[k] = DKV_FOREVER;
    }
    bool good = finish(&s, &first);
    dkv_map_free(&s.seen);
    return good ? DKV_LINEAR_YES : s.gives_up ? DKV_LINEAR_UNDECIDED : DKV_LINEAR_NO;
}

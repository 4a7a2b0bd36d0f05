#include "campaign/checks/linear.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "base/hash.h"
#include "base/map.h"

#define STEPS_MAX 400000u

/* The key between two operations. It has no padding, so that it can be compared and hashed. */
typedef struct state {
    int64_t value;
    dkv_lifetime lifetime;
    dkv_version version;
    uint32_t is_later; /* the version is not known, but it is later than `version` */
    uint32_t renewed;  /* the version has changed without a write on the way here */
    dkv_typed_state typed;
    dkv_lifetime fields[DKV_TYPED_FIELDS]; /* zero unless `typed.expiring` has the field */
} state;

/* How an operation finds the key. */
typedef struct view {
    bool is_present;
    uint8_t expired_fields; /* a bit for each */
} view;

static const view views[] = {{false, 0}, {true, 0}, {true, 1}, {true, 2}, {true, 3}};
#define N_VIEWS (sizeof views / sizeof *views)

typedef struct search {
    const dkv_linear_op *ops;
    size_t n;
    bool may_renew;
    bool only_grows;                    /* all writes add to the value, and it never expires */
    uint64_t done[DKV_LINEAR_MAX / 64]; /* a bit for each operation that has its place */
    size_t n_required;                  /* operations without a place that must get one */
    dkv_map seen;                       /* hash of `done` and the state: a dead end */
    unsigned steps;
    bool gives_up;
    bool renewed; /* in the order that was found */
} search;

/* ---- one operation ---- */

/* Whether the key can have this version now. From then on it has. */
static bool finds_version(const search *s, const dkv_linear_op *op, dkv_version version,
                          state *key) {
    int order = dkv_version_cmp(version, key->version);
    bool renews = !key->is_later && order != 0;
    bool may_renew = s->may_renew || op->may_find_renewal;
    if (key->is_later && order <= 0) return false;
    if (renews && (order < 0 || !may_renew || !dkv_version_is_ballot(version))) return false;
    key->version = version;
    key->is_later = false;
    key->renewed |= renews;
    return true;
}

static bool holds(const search *s, const dkv_linear_op *op, bool is_present, state *key) {
    switch (op->condition) {
    case DKV_IF_ABSENT: return !is_present;
    case DKV_IF_PRESENT: return is_present;
    case DKV_IF_VERSION: return is_present && finds_version(s, op, op->if_version, key);
    default: return true;
    }
}

/* A write fails only if its condition does not hold for the version in its answer. */
static bool fails(const dkv_linear_op *op, bool is_present) {
    switch (op->condition) {
    case DKV_IF_ABSENT: return is_present;
    case DKV_IF_PRESENT: return !is_present;
    case DKV_IF_VERSION: return !is_present || dkv_version_cmp(op->version, op->if_version) != 0;
    default: return false;
    }
}

static int64_t count_digits(int64_t number) {
    return number < 10 ? 1 : 1 + count_digits(number / 10);
}

/* Changes the key. Returns whether the answer fits. */
static bool change(const dkv_linear_op *op, bool is_present, state *key) {
    int64_t before = is_present ? key->value : 0;
    key->is_later = dkv_version_is_none(op->version);
    if (!key->is_later) key->version = op->version;
    if (!is_present || op->op == DKV_OP_DELETE) key->lifetime = DKV_FOREVER;
    if (op->op == DKV_OP_DELETE) {
        key->value = DKV_LINEAR_ABSENT;
        return true;
    }
    if (op->op == DKV_OP_INCREMENT) {
        key->value = before + op->value;
        return op->is_optional || key->value == op->result;
    }
    if (!op->keeps_end) key->lifetime = op->lifetime;
    if (!op->keeps_value) key->value = op->appends ? before * 10 + op->value : op->value;
    return op->is_optional || !op->appends || count_digits(key->value) == op->result;
}

static bool can_find(const dkv_linear_op *op, dkv_lifetime life, bool is_alive) {
    return is_alive ? op->from_ns <= life.gone_ns : op->upto_ns >= life.sure_ns;
}

static bool apply_typed(const dkv_linear_op *op, view seen, state *key) {
    dkv_typed_fields fields = {.expired = seen.expired_fields};
    for (unsigned i = 0; seen.is_present && i < DKV_TYPED_FIELDS; i++) {
        dkv_lifetime life = key->typed.expiring >> i & 1 ? key->fields[i] : DKV_FOREVER;
        if (!can_find(op, life, !(fields.expired >> i & 1))) return false;
    }
    dkv_typed_effect effect =
        dkv_typed_apply(op->typed, !op->is_optional, seen.is_present, &fields, &key->typed);
    for (unsigned i = 0; i < DKV_TYPED_FIELDS; i++) {
        if (fields.renewed >> i & 1) key->fields[i] = op->lifetime;
        if (!(key->typed.expiring >> i & 1)) key->fields[i] = (dkv_lifetime){0};
    }
    if (effect == DKV_TYPED_LOSES_END) key->lifetime = DKV_FOREVER;
    if (effect == DKV_TYPED_SETS_END) key->lifetime = op->lifetime;
    return effect != DKV_TYPED_MISFIT;
}

/* Whether the operation can take effect now, with this view. May change the key. */
static bool apply(const search *s, const dkv_linear_op *op, view seen, state *key) {
    bool is_present = seen.is_present;
    bool has_value = key->value != DKV_LINEAR_ABSENT || key->typed.type;
    if (has_value ? !can_find(op, key->lifetime, is_present) : is_present) return false;
    if (op->typed) return apply_typed(op, seen, key);
    if (op->tells_presence && op->was_present != is_present) return false;
    if (op->tells_value && is_present && op->found != key->value) return false;
    if (op->has_failed && !fails(op, is_present)) return false;
    if (op->has_failed || op->op == DKV_OP_GET) {
        return !is_present || finds_version(s, op, op->version, key);
    }
    return holds(s, op, is_present, key) && change(op, is_present, key);
}

/* ---- the search ---- */

static int by_start(const void *a, const void *b) {
    int64_t x = ((const dkv_linear_op *)a)->from_ns, y = ((const dkv_linear_op *)b)->from_ns;
    return (x > y) - (x < y);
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
static bool was_here(search *s, state key) {
    key.renewed = false;
    uint64_t sum = dkv_checksum((dkv_slice){(const uint8_t *)s->done, sizeof s->done}, 0);
    sum = dkv_checksum((dkv_slice){(const uint8_t *)&key, sizeof key}, sum);
    if (dkv_map_get(&s->seen, sum)) return true;
    if (++s->steps > STEPS_MAX || dkv_map_set(&s->seen, sum, s)) s->gives_up = true;
    return false;
}

/* Whether the value is too large for an increment that still needs a place. */
static bool has_overshot(const search *s, state key) {
    for (size_t i = 0; s->only_grows && i < s->n; i++) {
        const dkv_linear_op *op = &s->ops[i];
        bool waits =
            op->op == DKV_OP_INCREMENT && !op->is_optional && !op->has_failed && !is_done(s, i);
        if (waits && key.value > op->result - op->value) return true;
    }
    return false;
}

/* Finds places for all operations that have none yet. Those that are not optional are tried
 * first: most optional ones have had no effect that anybody saw. */
static bool finish(search *s, state key) {
    s->renewed = key.renewed;
    if (s->n_required == 0) return true;
    if (has_overshot(s, key) || was_here(s, key) || s->gives_up) return false;
    int64_t first_end = INT64_MAX; /* operations that begin later cannot come next */
    for (size_t i = 0; i < s->n; i++) {
        bool waits = !is_done(s, i) && !s->ops[i].is_optional;
        if (waits && s->ops[i].upto_ns < first_end) first_end = s->ops[i].upto_ns;
    }
    for (unsigned pass = 0; pass < 2 * N_VIEWS; pass++) {
        bool is_optional = pass / N_VIEWS;
        view seen = views[pass % N_VIEWS];
        if (seen.expired_fields & ~key.typed.expiring) continue;
        for (size_t i = 0; i < s->n && s->ops[i].from_ns <= first_end; i++) {
            const dkv_linear_op *op = &s->ops[i];
            if (op->is_optional != is_optional || is_done(s, i)) continue;
            state next = key;
            if (!apply(s, op, seen, &next)) continue;
            set_done(s, i, true);
            if (finish(s, next)) return true;
            set_done(s, i, false);
            /* It fits here and changes nothing, so its place was not the reason. */
            bool only_reads = op->op == DKV_OP_GET || op->has_failed;
            if (only_reads && memcmp(&next, &key, sizeof key) == 0) return false;
        }
    }
    return false;
}

dkv_linear_verdict dkv_linear_check(dkv_linear_op *ops, size_t n, bool may_renew) {
    assert(n <= DKV_LINEAR_MAX);
    qsort(ops, n, sizeof *ops, by_start);
    search s = {.ops = ops, .n = n, .may_renew = may_renew, .only_grows = true};
    for (size_t i = 0; i < n; i++) {
        s.n_required += !ops[i].is_optional;
        s.only_grows &=
            ops[i].op == DKV_OP_GET || (ops[i].op == DKV_OP_INCREMENT && ops[i].value >= 0);
    }
    bool good = finish(&s, (state){.value = DKV_LINEAR_ABSENT, .lifetime = DKV_FOREVER});
    dkv_map_free(&s.seen);
    if (good) return s.renewed ? DKV_LINEAR_RENEWED : DKV_LINEAR_YES;
    return s.gives_up ? DKV_LINEAR_UNDECIDED : DKV_LINEAR_NO;
}

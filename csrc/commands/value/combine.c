/* Unions, intersections and differences of sets and sorted sets.
 *
 * The result so far is an array in the order of names, into which one input after the other is
 * merged. Its items borrow from the values. */
#include <assert.h>
#include <math.h>
#include <stdlib.h>

#include "value/collection.h"
#include "value/name_sort.h"
#include "value/numbers.h"
#include "value/pages.h"
#include "value/tree.h"

typedef enum operation { UNION, INTERSECTION, DIFFERENCE } operation;
typedef enum aggregate { SUM, LEAST, MOST } aggregate;

typedef struct input {
    dkv_opened opened;
    size_t n; /* of its items */
    double weight;
    size_t turn; /* its place among the inputs of the command */
} input;

typedef struct combining {
    operation operation;
    aggregate aggregate;
    bool is_sorted;  /* the result is a sorted set */
    bool counts;     /* the answer is the number of items ... */
    int64_t limit;   /* ... but at most this one, unless it is 0 */
    bool has_scores; /* the answer has them */
    input *inputs;
    size_t n_inputs;
    dkv_item *result; /* owned */
    size_t n;
} combining;

static bool open_inputs(dkv_call *call, combining *c, size_t from, size_t n) {
    c->inputs = dkv_call_room(call, n, sizeof *c->inputs);
    for (size_t i = 0; i < n && dkv_call_has_time(call) && dkv_call_turn(call, from + i); i++) {
        bool is_set = !c->is_sorted || dkv_type_plain(call->value->type) == DKV_TYPE_SET;
        dkv_call_open_as(call, is_set ? DKV_TYPE_SET : DKV_TYPE_SORTED_SET);
        c->inputs[c->n_inputs++] = (input){dkv_call_opened(call), dkv_call_count(call), 1, i};
    }
    return !call->has_failed;
}

/* ---- merging ---- */

static int by_name(const void *a, const void *b) {
    return dkv_name_cmp(((const dkv_item *)a)->name, ((const dkv_item *)b)->name);
}

/* Fills `to` with the items in the order of their names, and with weighted scores. Returns the
 * bytes of their names and scores. */
static size_t list_items(dkv_call *call, const input *in, dkv_item *to) {
    if (!dkv_call_list(call, to)) return 0;
    bool is_set = dkv_call_type(call) == DKV_TYPE_SET;
    size_t n = in->n, bytes = is_set ? 0 : n * DKV_SCORE_BYTES;
    for (size_t i = 0; i < n; i++) {
        to[i].score = in->weight * (is_set ? 1 : to[i].score);
        bytes += to[i].name.len;
    }
    if (!is_set) dkv_name_sort(to, n, call->context->budget);
    call->work += is_set ? n * DKV_WORK_ITEM : n * DKV_WORK_SORT + bytes;
    return bytes;
}

/* The same for only those items whose names the result has. Returns their number. */
static size_t look_up_items(dkv_call *call, const combining *c, const input *in, dkv_item *to) {
    dkv_named *names = calloc(c->n + 1, sizeof *names);
    if (!names) {
        dkv_fail_memory(call);
        return 0;
    }
    size_t n = 0;
    for (size_t i = 0; i < c->n; i++) names[i].name = c->result[i].name;
    dkv_call_find_all(call, names, c->n);
    for (size_t i = 0; i < c->n; i++) {
        double score = dkv_call_type(call) == DKV_TYPE_SET ? 1 : names[i].score;
        if (names[i].is_present) to[n++] = (dkv_item){names[i].name, .score = in->weight * score};
    }
    free(names);
    return n;
}

static double or_zero(double score) {
    return isnan(score) ? 0 : score;
}

static double join(const combining *c, double score, double other) {
    if (c->operation == UNION) other = or_zero(other);
    if (c->aggregate == SUM) return or_zero(score + other);
    return (c->aggregate == LEAST ? other < score : other > score) ? other : score;
}

/* Returns the number of items in `to`, and adds the bytes that they need in a value. */
static size_t merge(const combining *c, operation how, const dkv_item *next, size_t n_next,
                    dkv_item *to, size_t *bytes) {
    size_t n = 0;
    for (size_t i = 0, j = 0; i < c->n || j < n_next;) {
        int order = i == c->n ? 1 : j == n_next ? -1 : by_name(&c->result[i], &next[j]);
        dkv_item item = order <= 0 ? c->result[i] : next[j];
        item.score = order ? or_zero(item.score) : join(c, item.score, next[j].score);
        i += order <= 0;
        j += order >= 0;
        if (how == INTERSECTION ? order != 0 : how == DIFFERENCE && order >= 0) continue;
        *bytes += 4 + item.name.len;
        to[n++] = item;
    }
    return n;
}

static void check_size(dkv_call *call, const combining *c, size_t bytes) {
    if (call->context->pages && (dkv_tree_is_allowed(call) || !dkv_call_is(call, DKV_STORES))) {
        if (bytes > dkv_call_limits(call)->pages_bytes || c->n > dkv_call_limits(call)->edits)
            dkv_fail_too_much(call);
        return;
    }
    if (bytes > DKV_VALUE_MAX && dkv_call_is(call, DKV_STORES)) dkv_fail_flat_size(call);
    if (bytes > dkv_call_limits(call)->answer_bytes) dkv_fail_answer_size(call);
}

static void add_input(dkv_call *call, combining *c, const input *in) {
    operation how = in == c->inputs ? UNION : c->operation;
    if (!in->n && how != INTERSECTION) return;
    dkv_call_reopen(call, &in->opened);
    bool looks_up = how != UNION && dkv_call_is_large(call) && c->n < in->n / 4;
    if (!looks_up && !dkv_call_can_list(call)) return;
    size_t n_next = looks_up ? c->n : in->n, most = c->n + (how == UNION ? in->n : 0), bytes = 0;
    /* The merged items replace the result. */
    if (!dkv_call_reserve(call, (n_next + most - c->n) * sizeof(dkv_item))) return;
    dkv_item *next = malloc((n_next + 1) * sizeof *next);
    dkv_item *merged = malloc((most + 1) * sizeof *merged);
    if (!next || !merged) {
        dkv_fail_memory(call);
    } else if (looks_up) {
        n_next = look_up_items(call, c, in, next);
    } else {
        call->work += list_items(call, in, next) / DKV_BYTES_PER_WORK;
    }
    if (next && merged && !call->has_failed) {
        size_t n = merge(c, how, next, n_next, merged, &bytes);
        call->work += c->n * DKV_WORK_ITEM + bytes / DKV_BYTES_PER_WORK;
        free(c->result);
        c->result = merged;
        c->n = n;
    } else {
        free(merged);
    }
    free(next);
    check_size(call, c, bytes);
}

static int by_size(const void *left, const void *right) {
    const input *a = left, *b = right;
    if (a->n != b->n) return a->n < b->n ? -1 : 1;
    return a->turn < b->turn ? -1 : 1;
}

static void deliver(dkv_call *call, const combining *c) {
    if (c->counts) {
        dkv_say_size(call, c->limit && (uint64_t)c->limit < c->n ? (size_t)c->limit : c->n);
        return;
    }
    if (c->is_sorted && c->n) {
        dkv_call_sort_items(call, c->result, c->n);
        call->work += c->n * DKV_WORK_SORT;
    }
    if (!dkv_call_is(call, DKV_STORES)) {
        dkv_answer_kind kind = c->has_scores ? DKV_ANSWER_PAIRS : DKV_ANSWER_ARRAY;
        dkv_say_many(call, c->is_sorted ? kind : DKV_ANSWER_SET, c->n << c->has_scores);
        for (size_t i = 0; i < c->n; i++) dkv_say_item(call, c->result[i], c->has_scores);
        return;
    }
    dkv_say_size(call, c->n);
    dkv_call_turn(call, 1);
    for (size_t i = 0; i < c->n; i++) {
        if (c->result[i].score == 0) c->result[i].score = 0; /* not -0, as after ZADD */
        dkv_items_edit_insert(call, 0, c->result[i]);
    }
    dkv_items_edit_store(call, c->is_sorted ? DKV_TYPE_SORTED_SET : DKV_TYPE_SET);
}

/* Sums depend on their order. Like Redis, this begins with the smallest input. */
static void combine(dkv_call *call, combining *c) {
    if (call->has_failed) return;
    assert(c->inputs);
    if (c->operation != DIFFERENCE) qsort(c->inputs, c->n_inputs, sizeof *c->inputs, by_size);
    for (size_t i = 0; i < c->n_inputs && dkv_call_has_time(call); i++) {
        add_input(call, c, &c->inputs[i]);
        if (!c->n && c->operation != UNION) break;
    }
    if (!call->has_failed) deliver(call, c);
    free(c->result);
}

/* ---- sets ---- */

static void combine_sets(dkv_call *call, operation how) {
    combining c = {.operation = how};
    size_t first = dkv_call_is(call, DKV_STORES) ? 2 : 1;
    open_inputs(call, &c, first, call->n - first);
    combine(call, &c);
}

void dkv_run_sunion(dkv_call *call) {
    combine_sets(call, UNION);
}

void dkv_run_sinter(dkv_call *call) {
    combine_sets(call, INTERSECTION);
}

void dkv_run_sdiff(dkv_call *call) {
    combine_sets(call, DIFFERENCE);
}

static void read_limit(dkv_call *call, combining *c, size_t from) {
    for (size_t i = from; i < call->n; i += 2) {
        if (!dkv_call_has(call, i, "limit") || i + 1 == call->n) {
            dkv_fail_syntax(call);
        } else {
            dkv_arg_at_least(call, i + 1, 0, "LIMIT can't be negative", &c->limit);
        }
    }
}

void dkv_run_sintercard(dkv_call *call) {
    combining c = {.operation = INTERSECTION, .counts = true};
    int64_t keys;
    if (!dkv_arg_at_least(call, 1, 1, "numkeys should be greater than 0", &keys)) return;
    if ((uint64_t)keys > call->n - 2) {
        dkv_fail(call, "ERR Number of keys can't be greater than number of args");
        return;
    }
    read_limit(call, &c, 2 + (size_t)keys);
    open_inputs(call, &c, 2, (size_t)keys);
    combine(call, &c);
}

/* ---- sorted sets; a set counts as one whose scores are 1 ---- */

/* Returns the place of the first option. */
static size_t open_counted(dkv_call *call, combining *c) {
    size_t at = dkv_call_is(call, DKV_STORES) ? 2 : 1;
    int64_t keys;
    if (!dkv_arg_integer(call, at, &keys)) return call->n;
    if (keys < 1)
        dkv_fail(call, "ERR at least 1 input key is needed for '%s' command", call->command->name);
    if (keys > (int64_t)(call->n - at - 1)) dkv_fail_syntax(call);
    if (call->has_failed || !open_inputs(call, c, at + 1, (size_t)keys)) return call->n;
    return at + 1 + (size_t)keys;
}

static bool read_aggregate(const dkv_call *call, size_t at, combining *c) {
    c->aggregate = dkv_call_has(call, at, "min")   ? LEAST
                   : dkv_call_has(call, at, "max") ? MOST
                                                   : SUM;
    return c->aggregate != SUM || dkv_call_has(call, at, "sum");
}

static void combine_sorted(dkv_call *call, operation how) {
    combining c = {.operation = how, .is_sorted = true};
    bool weighs = how != DIFFERENCE;
    for (size_t i = open_counted(call, &c); !call->has_failed && i < call->n; i++) {
        if (weighs && dkv_call_has(call, i, "weights") && i + c.n_inputs < call->n) {
            for (input *in = c.inputs; in < c.inputs + c.n_inputs; in++) {
                if (!dkv_number_is_double(call->arg[++i], &in->weight))
                    dkv_fail(call, "ERR weight value is not a float");
            }
        } else if (weighs && dkv_call_has(call, i, "aggregate") &&
                   read_aggregate(call, i + 1, &c)) {
            i++;
        } else if (!dkv_call_is(call, DKV_STORES) && dkv_call_has(call, i, "withscores")) {
            c.has_scores = true;
        } else {
            dkv_fail_syntax(call);
        }
    }
    combine(call, &c);
}

void dkv_run_zunion(dkv_call *call) {
    combine_sorted(call, UNION);
}

void dkv_run_zinter(dkv_call *call) {
    combine_sorted(call, INTERSECTION);
}

void dkv_run_zdiff(dkv_call *call) {
    combine_sorted(call, DIFFERENCE);
}

void dkv_run_zintercard(dkv_call *call) {
    combining c = {.operation = INTERSECTION, .is_sorted = true, .counts = true};
    read_limit(call, &c, open_counted(call, &c));
    combine(call, &c);
}

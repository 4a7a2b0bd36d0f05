/* Commands for ranges of sorted sets: by place, by score or by name. As in Redis, a range by name
 * makes sense only if all scores are equal. */
#include "value/collection.h"
#include "value/numbers.h"

#define BY (DKV_BY_SCORE | DKV_BY_NAME)

typedef struct bound {
    int64_t place;
    double score;
    dkv_slice name;
    int infinity; /* of a name: -1 for "-", 1 for "+" */
    bool is_exclusive;
} bound;

static bool read_bound(dkv_call *call, unsigned how, size_t at, bound *b) {
    if (!(how & BY)) return dkv_arg_integer(call, at, &b->place);
    dkv_slice text = call->arg[at];
    uint8_t first = text.len ? text.data[0] : 0;
    b->is_exclusive = first == '(';
    bool has_bracket = b->is_exclusive || (first == '[' && (how & DKV_BY_NAME));
    if (has_bracket) text = (dkv_slice){text.data + 1, text.len - 1};
    if (how & DKV_BY_SCORE) {
        bool is_in_range;
        return dkv_number_is_loose(text, &b->score, &is_in_range) ||
               dkv_fail(call, "ERR min or max is not a float");
    }
    b->name = text;
    if (!has_bracket && text.len == 1) b->infinity = (first == '+') - (first == '-');
    return has_bracket || b->infinity ||
           dkv_fail(call, "ERR min or max not valid string range item");
}

/* How many items are below the bound, or also equal to it. */
static size_t count_below(dkv_call *call, unsigned how, const bound *b, bool or_equal) {
    if (b->infinity) return b->infinity > 0 ? dkv_call_count(call) : 0;
    return dkv_call_count_below(call, (dkv_limit){b->name, b->score, how & DKV_BY_NAME, or_equal});
}

/* Reads the range in two arguments from `at` on, and opens the value. */
static bool open_range(dkv_call *call, unsigned how, size_t at, dkv_span *span) {
    bound min = {0}, max = {0};
    bool is_swapped = (how & BY) && (how & DKV_REVERSE);
    if (!read_bound(call, how, at + is_swapped, &min) ||
        !read_bound(call, how, at + !is_swapped, &max) || !dkv_call_open(call)) {
        return false;
    }
    if (how & BY) {
        size_t from = count_below(call, how, &min, min.is_exclusive);
        size_t to = count_below(call, how, &max, !max.is_exclusive);
        *span = (dkv_span){from, to > from ? to - from : 0};
    } else {
        *span = dkv_span_of(min.place, max.place, dkv_call_count(call));
        if (how & DKV_REVERSE) span->at = dkv_call_count(call) - span->at - span->n;
    }
    return true;
}

void dkv_run_zcount(dkv_call *call) {
    dkv_span span;
    if (open_range(call, call->command->variant, 2, &span)) dkv_say_size(call, span.n);
}

void dkv_run_zremrange(dkv_call *call) {
    dkv_span span;
    if (!open_range(call, call->command->variant, 2, &span)) return;
    dkv_say_size(call, span.n);
    dkv_items_edit_remove(call, span.at, span.n);
    dkv_items_edit_apply(call);
}

typedef struct options {
    unsigned how; /* like dkv_command.variant */
    bool has_scores;
    int64_t offset, count;
} options;

static bool read_options(dkv_call *call, size_t from, options *o) {
    bool may_choose = !(o->how & (BY | DKV_REVERSE)); /* the name of the command has not chosen */
    for (size_t i = from; i < call->n; i++) {
        if (dkv_call_has(call, i, "withscores") && !(o->how & DKV_STORES)) {
            o->has_scores = true;
        } else if (dkv_call_has(call, i, "limit") && i + 2 < call->n) {
            dkv_arg_integer(call, ++i, &o->offset);
            dkv_arg_integer(call, ++i, &o->count);
        } else if (may_choose && !(o->how & DKV_REVERSE) && dkv_call_has(call, i, "rev")) {
            o->how |= DKV_REVERSE;
        } else if (may_choose && !(o->how & BY) && dkv_call_has(call, i, "byscore")) {
            o->how |= DKV_BY_SCORE;
        } else if (may_choose && !(o->how & BY) && dkv_call_has(call, i, "bylex")) {
            o->how |= DKV_BY_NAME;
        } else {
            dkv_fail_syntax(call);
        }
    }
    if (o->count != -1 && !(o->how & BY)) {
        dkv_fail(call,
                 "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or "
                 "BYLEX");
    }
    if (o->has_scores && (o->how & DKV_BY_NAME)) {
        dkv_fail(call, "ERR syntax error, WITHSCORES not supported in combination with BYLEX");
    }
    return !call->has_failed;
}

void dkv_run_zrange(dkv_call *call) {
    options o = {.how = call->command->variant, .count = -1};
    size_t at = o.how & DKV_STORES ? 3 : 2;
    dkv_span span;
    if (!read_options(call, at + 2, &o) || (at == 3 && !dkv_call_turn(call, 2)) ||
        !open_range(call, o.how, at, &span))
        return;
    bool is_reverse = o.how & DKV_REVERSE;
    if (o.how & BY) span = dkv_span_limit(span, (uint64_t)o.offset, o.count, is_reverse);
    if (!(o.how & DKV_STORES)) {
        dkv_say_span(call, o.has_scores ? DKV_ANSWER_PAIRS : DKV_ANSWER_ARRAY, span, is_reverse);
        return;
    }
    dkv_items_edit_copy(call, span.at, span.n, 1);
    dkv_say_size(call, span.n);
    dkv_items_edit_store(call, DKV_TYPE_SORTED_SET);
}

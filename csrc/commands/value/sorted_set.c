/* Commands for the members of sorted sets. See also ranges.c, combine.c and geo.c. */
#include <math.h>

#include "value/collection.h"
#include "value/earth.h"
#include "value/notify.h"
#include "value/numbers.h"

typedef struct adding {
    bool nx, xx, gt, lt, ch, incr; /* the options of ZADD */
    size_t first;                  /* the place of the first score among the arguments */
    bool has_points;               /* GEOADD: a pair has two arguments instead of a score */
    double *scores;                /* one for each pair of arguments */
    size_t added, updated;
} adding;

static size_t pair_width(const adding *a) {
    return a->has_points ? 3 : 2;
}

static bool read_options(dkv_call *call, adding *a) {
    static const char *const words[] = {"nx", "xx", "ch", "gt", "lt", "incr"};
    bool *flags[] = {&a->nx, &a->xx, &a->ch, &a->gt, &a->lt, &a->incr};
    for (a->first = 2;; a->first++) {
        size_t i = 0, n = a->has_points ? 3 : sizeof words / sizeof *words;
        while (i < n && !dkv_call_has(call, a->first, words[i])) i++;
        if (i == n) break;
        *flags[i] = true;
    }
    size_t left = call->n - a->first;
    if (!left || left % pair_width(a) || (a->has_points && a->nx && a->xx))
        return dkv_fail_syntax(call);
    if (a->nx && a->xx)
        return dkv_fail(call, "ERR XX and NX options at the same time are not compatible");
    if (a->nx + a->gt + a->lt > 1) {
        return dkv_fail(call, "ERR GT, LT, and/or NX options at the same time are not compatible");
    }
    if (a->incr && left > 2)
        return dkv_fail(call, "ERR INCR option supports a single increment-element pair");
    return true;
}

static bool read_scores(dkv_call *call, adding *a) {
    a->scores = dkv_call_room(call, call->n / 2, sizeof *a->scores);
    for (size_t i = a->first; a->scores && i < call->n; i += pair_width(a)) {
        double *score = &a->scores[(i - a->first) / pair_width(a)];
        if (a->has_points) {
            dkv_point point;
            if (!dkv_arg_point(call, i, &point)) return false;
            *score = dkv_point_score(point);
        } else if (!dkv_number_is_double(call->arg[i], score)) {
            return dkv_fail_float(call);
        }
    }
    return a->scores;
}

/* The score of a member after one pair of arguments. NAN stands for an absent member before, and
 * for a pair that the options reject. */
static double next_score(dkv_call *call, const adding *a, double before, double score) {
    if (isnan(before)) return a->xx ? NAN : score;
    if (a->nx) return NAN;
    if (a->incr) score += before;
    if (isnan(score)) dkv_fail(call, "ERR resulting score is not a number (NaN)");
    return (a->gt && score <= before) || (a->lt && score >= before) ? NAN : score;
}

/* Applies all pairs of arguments for one member, and moves *named behind them. Returns whether the
 * member needs a new place. */
static bool add_member(dkv_call *call, adding *a, const dkv_named **named, dkv_item *item) {
    const dkv_named *pair = *named;
    double stored = pair->is_present ? pair->score : NAN;
    *item = (dkv_item){.name = pair->name, .score = stored};
    do {
        pair = (*named)++;
        double given = a->scores[(pair->arg - a->first) / pair_width(a)];
        double score = next_score(call, a, item->score, given);
        if (a->incr && isnan(score)) dkv_say_nil(call);
        if (a->incr && !isnan(score)) dkv_say_double(call, score);
        if (isnan(score) || score == item->score) continue;
        *(isnan(item->score) ? &a->added : &a->updated) += 1;
        item->score = score == 0 ? 0 : score; /* Redis, too, keeps no -0 in small sets */
    } while (!pair->is_last);
    if (isnan(item->score) || item->score == stored) return false;
    dkv_items_edit_remove(call, pair->at, pair->is_present);
    return true;
}

static void add(dkv_call *call, adding a) {
    if (!read_options(call, &a) || !read_scores(call, &a)) return;
    size_t n, moved = 0, width = pair_width(&a);
    const dkv_named *names = dkv_collection_look_up(call, a.first + width - 1, width, &n);
    dkv_item *items = names ? dkv_call_room(call, n, sizeof *items) : NULL;
    if (!items) return;
    for (const dkv_named *next = names; next < names + n;)
        moved += add_member(call, &a, &next, &items[moved]);
    dkv_item_sort(items, moved);
    for (size_t i = 0; i < moved; i++)
        dkv_items_edit_insert(call, dkv_call_place(call, items[i]), items[i]);
    if (!a.incr) dkv_say_size(call, a.added + (a.ch ? a.updated : 0));
    dkv_items_edit_apply(call);
    if (a.added || a.updated) dkv_notify(call, a.incr ? DKV_NOTIFY_ZINCR : DKV_NOTIFY_ZADD);
}

void dkv_run_zadd(dkv_call *call) {
    add(call, (adding){0});
}

void dkv_run_zincrby(dkv_call *call) {
    add(call, (adding){.incr = true});
}

void dkv_run_geoadd(dkv_call *call) {
    add(call, (adding){.has_points = true});
}

static void say_score(dkv_call *call, const dkv_named *named) {
    if (named->is_present) {
        dkv_say_double(call, named->score);
    } else {
        dkv_say_nil(call);
    }
}

void dkv_run_zscore(dkv_call *call) {
    size_t n;
    const dkv_named *named = dkv_collection_look_up(call, 2, 1, &n);
    if (named) say_score(call, named);
}

void dkv_run_zmscore(dkv_call *call) {
    const dkv_named *names = dkv_collection_look_up_each(call);
    dkv_say_many(call, DKV_ANSWER_ARRAY, call->n - 2);
    for (size_t i = 0; names && i < call->n - 2; i++) say_score(call, &names[i]);
}

/* WITHSCORE is as in Redis 7.2. */
void dkv_run_zrank(dkv_call *call) {
    bool with_score = call->n > 3;
    if (call->n > 4) dkv_fail_arity(call);
    if (with_score && !dkv_call_has(call, 3, "withscore")) dkv_fail_syntax(call);
    if (with_score) dkv_call_needs(call, DKV_FEATURE_RANK_SCORES, "WITHSCORE");
    if (!dkv_call_open(call)) return;
    dkv_named named = {.name = call->arg[2]};
    dkv_call_find_all(call, &named, 1);
    if (!named.is_present) {
        dkv_say(call, (dkv_answer){.kind = with_score ? DKV_ANSWER_NIL_ARRAY : DKV_ANSWER_NIL});
        return;
    }
    dkv_span all = {0, dkv_call_count(call)};
    size_t at = dkv_call_place(call, (dkv_item){.name = named.name, .score = named.score});
    if (with_score) dkv_say_many(call, DKV_ANSWER_ARRAY, 2);
    dkv_say_size(call, dkv_span_place(all, at, dkv_call_is(call, DKV_REVERSE)));
    if (with_score) dkv_say_double(call, named.score);
}

void dkv_run_zpop(dkv_call *call) {
    int64_t count;
    if (!dkv_arg_pop_count(call, &count) || !dkv_call_open(call)) return;
    bool is_max = dkv_call_is(call, DKV_REVERSE);
    dkv_span span = dkv_span_at_side(is_max, count, dkv_call_count(call));
    if (call->n == 3) {
        dkv_say_span(call, DKV_ANSWER_PAIRS, span, is_max);
    } else {
        dkv_say_many(call, DKV_ANSWER_ARRAY, 2 * span.n);
        if (span.n) dkv_say_item(call, dkv_call_item(call, span.at), true);
    }
    dkv_items_edit_remove(call, span.at, span.n);
    dkv_items_edit_apply(call);
}

void dkv_run_zmpop(dkv_call *call) {
    dkv_span span;
    bool is_max;
    if (!dkv_collection_begin_mpop(call, "min", "max", &span, &is_max)) return;
    dkv_say_many(call, DKV_ANSWER_ARRAY, span.n);
    for (size_t i = 0; i < span.n && !call->has_failed; i++) {
        dkv_say_many(call, DKV_ANSWER_ARRAY, 2);
        dkv_say_item(call, dkv_call_item(call, dkv_span_place(span, i, is_max)), true);
    }
    dkv_items_edit_remove(call, span.at, span.n);
    dkv_items_edit_apply(call);
    dkv_notify_removal(call, is_max ? DKV_NOTIFY_ZPOPMAX : DKV_NOTIFY_ZPOPMIN);
}

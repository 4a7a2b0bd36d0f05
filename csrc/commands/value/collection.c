#include "value/collection.h"

#include <stdlib.h>

#include "base/map.h"
#include "value/fields.h"
#include "value/living.h"
#include "value/numbers.h"

/* A larger hash or set answers in the order of its pages. */
#define SORTED_BYTES_MAX (16u << 20)

/* With more expired fields for each living one, drawing again after each miss takes too long. */
#define MOSTLY_EXPIRED 16u

dkv_span dkv_span_of(int64_t first, int64_t last, size_t n) {
    int64_t len = (int64_t)n;
    if (first < 0) first = first < -len ? 0 : first + len;
    if (last < 0) last += len;
    if (last >= len) last = len - 1;
    return first > last ? (dkv_span){0} : (dkv_span){(size_t)first, (size_t)(last - first + 1)};
}

dkv_span dkv_span_limit(dkv_span span, uint64_t offset, int64_t count, bool is_reverse) {
    if (offset >= span.n) return (dkv_span){0};
    size_t left = span.n - (size_t)offset;
    size_t n = count >= 0 && (uint64_t)count < left ? (size_t)count : left;
    return (dkv_span){span.at + (is_reverse ? left - n : (size_t)offset), n};
}

dkv_span dkv_span_at_side(bool is_end, int64_t most, size_t n) {
    return dkv_span_limit((dkv_span){0, n}, 0, most, is_end);
}

void dkv_say_item(dkv_call *call, dkv_item item, bool is_whole) {
    dkv_say_bytes(call, item.name);
    if (is_whole && dkv_call_type(call) == DKV_TYPE_HASH) dkv_say_bytes(call, item.value);
    if (is_whole && dkv_call_type(call) != DKV_TYPE_HASH) dkv_say_double(call, item.score);
}

static bool has_pairs(dkv_answer_kind kind) {
    return kind == DKV_ANSWER_MAP || kind == DKV_ANSWER_PAIRS;
}

/* Fails if it is plain that the answer would be too long. Each item needs at least five bytes. */
static bool may_answer(dkv_call *call, dkv_answer_kind kind, size_t n) {
    dkv_type type = dkv_call_type(call);
    bool is_all = n == dkv_call_count(call) &&
                  (has_pairs(kind) || type == DKV_TYPE_SET || type == DKV_TYPE_LIST);
    if (n > dkv_call_limits(call)->answer_bytes / 5 ||
        (is_all && dkv_call_size(call) > dkv_call_limits(call)->answer_bytes))
        dkv_fail_answer_size(call);
    return !call->has_failed;
}

void dkv_say_span(dkv_call *call, dkv_answer_kind kind, dkv_span span, bool is_reverse) {
    if (!may_answer(call, kind, span.n)) return;
    if (dkv_call_is_large(call)) {
        int64_t fitting = (int64_t)(dkv_call_limits(call)->answer_bytes /
                                    (dkv_call_size(call) / dkv_call_count(call) + 1));
        dkv_span likely = dkv_span_limit(span, 0, fitting, is_reverse);
        dkv_call_want(call, likely.at, likely.n);
    }
    dkv_say_many(call, kind, span.n << has_pairs(kind));
    for (size_t i = 0; i < span.n && !call->has_failed; i++) {
        size_t at = dkv_span_place(span, i, is_reverse);
        dkv_say_item(call, dkv_call_item(call, at), has_pairs(kind));
    }
}

void dkv_say_all(dkv_call *call, dkv_answer_kind kind, bool only_values) {
    if (!dkv_call_open(call) || !may_answer(call, kind, dkv_call_count_living(call))) return;
    bool is_many = call->context->budget && dkv_call_size(call) > SORTED_BYTES_MAX;
    bool sorts = dkv_call_is_large(call) && (!is_many || dkv_living_are_few(call));
    const dkv_item *sorted = sorts ? dkv_call_all(call) : NULL;
    if (!sorts) dkv_call_want(call, 0, dkv_call_count(call));
    if (!sorts) dkv_fields_want_all(call);
    size_t n = sorts ? dkv_call_count_living(call) : dkv_call_count(call);
    size_t place = dkv_say_many(call, kind, 0), said = 0;
    for (size_t i = 0; i < n && !call->has_failed; i++) {
        dkv_item item = sorted ? sorted[i] : dkv_call_item(call, i);
        if (!sorted && dkv_fields_hide(call, item.name)) continue;
        if (only_values) item.name = item.value;
        dkv_say_item(call, item, has_pairs(kind));
        said++;
    }
    dkv_say_count(call, place, said << has_pairs(kind));
}

static int by_name(const void *left, const void *right) {
    const dkv_named *a = left, *b = right;
    int order = dkv_name_cmp(a->name, b->name);
    return order ? order : (a->arg > b->arg) - (a->arg < b->arg);
}

dkv_named *dkv_collection_look_up(dkv_call *call, size_t from, size_t step, size_t *n) {
    *n = (call->n - from + step - 1) / step;
    dkv_named *names = dkv_call_open(call) ? dkv_call_room(call, *n, sizeof *names) : NULL;
    if (!names) return NULL;
    for (size_t i = 0; i < *n; i++) {
        names[i] = (dkv_named){.name = call->arg[from + i * step], .arg = from + i * step};
    }
    dkv_call_sort(call, names, *n, sizeof *names, by_name);
    for (size_t i = 0; i < *n; i++)
        names[i].is_last = i + 1 == *n || !dkv_slice_eq(names[i].name, names[i + 1].name);
    dkv_call_find_all(call, names, *n);
    return names;
}

dkv_named *dkv_collection_look_up_each(dkv_call *call) {
    size_t n;
    const dkv_named *names = dkv_collection_look_up(call, 2, 1, &n);
    dkv_named *as_asked = names ? dkv_call_room(call, n, sizeof *as_asked) : NULL;
    for (size_t i = 0; as_asked && i < n; i++) as_asked[names[i].arg - 2] = names[i];
    return as_asked;
}

size_t dkv_collection_add(dkv_call *call) {
    bool is_hash = call->command->type == DKV_TYPE_HASH;
    size_t n, added = 0;
    dkv_named *names = dkv_collection_look_up(call, 2, is_hash ? 2 : 1, &n);
    for (size_t i = 0; names && i < n; i++) {
        dkv_named named = names[i];
        if (!named.is_last || (named.is_present && !is_hash)) continue;
        dkv_item item = {.name = named.name};
        if (is_hash) item.value = call->arg[named.arg + 1];
        dkv_items_edit_insert(call, named.at, item);
        dkv_items_edit_remove(call, named.at, named.is_present);
        added += !named.is_present;
    }
    dkv_items_edit_apply(call);
    return added;
}

/* In a large collection, the place changes little if earlier commands have lacked pages, and so
 * have left more items. The next run then needs nearly the same pages. */
static size_t any_place(dkv_call *call) {
    size_t n = dkv_call_count(call);
    if (!dkv_call_is_large(call)) return (size_t)dkv_rand_below(call->context->rand, n);
    return (size_t)(dkv_rand_unit(call->context->rand) * (double)n);
}

static bool is_hidden_at(dkv_call *call, size_t at) {
    return call->fields.n_expired && dkv_fields_hide(call, dkv_call_name(call, at));
}

size_t dkv_collection_random_place(dkv_call *call) {
    if (call->fields.living)
        return call->fields
            .living[dkv_rand_below(call->context->rand, dkv_call_count_living(call))];
    size_t at = any_place(call);
    while (is_hidden_at(call, at) && dkv_call_has_time_for(call, "use HSCAN")) at = any_place(call);
    return at;
}

static void take_drawn(dkv_call *call, dkv_answer_kind kind, size_t at, bool removes) {
    dkv_say_item(call, dkv_call_item(call, at), has_pairs(kind));
    if (removes) dkv_items_edit_remove(call, at, 1);
}

/* Draws again if a place has come before. After a lack it goes on, to find all pages at once. */
static void draw_few(dkv_call *call, dkv_answer_kind kind, size_t wanted, bool removes) {
    dkv_map drawn = {0};
    while (drawn.len < wanted && (!call->has_failed || call->lacks_page)) {
        size_t at = dkv_collection_random_place(call);
        if (dkv_map_get(&drawn, at)) continue;
        if (dkv_map_set(&drawn, at, call)) {
            dkv_fail_memory(call);
            break;
        }
        take_drawn(call, kind, at, removes);
    }
    dkv_map_free(&drawn);
}

/* Knuth's selection sampling: each item is taken with the probability wanted / left. */
static void draw_many(dkv_call *call, dkv_answer_kind kind, size_t wanted, bool removes) {
    size_t n = dkv_call_count(call), left = dkv_call_count_living(call);
    const uint32_t *living = call->fields.living;
    if (!living) dkv_call_want(call, 0, n);
    if (!living) dkv_fields_want_all(call);
    for (size_t i = 0; wanted && !call->has_failed; i++) {
        size_t at = living ? living[i] : i;
        call->work += DKV_WORK_ITEM;
        if ((!living && is_hidden_at(call, at)) ||
            dkv_rand_below(call->context->rand, left--) >= wanted)
            continue;
        wanted--;
        take_drawn(call, kind, at, removes);
    }
}

void dkv_collection_draw(dkv_call *call, dkv_answer_kind kind, int64_t count, bool removes) {
    size_t n = dkv_call_count_living(call), wanted = dkv_span_at_side(false, count, n).n;
    if (!may_answer(call, kind, wanted)) return;
    dkv_say_many(call, kind, wanted << has_pairs(kind));
    (dkv_call_is_large(call) && wanted < n / 2 ? draw_few : draw_many)(call, kind, wanted, removes);
    dkv_items_edit_apply(call);
}

bool dkv_arg_pop_count(dkv_call *call, int64_t *count) {
    *count = 1;
    if (call->n > 3) return dkv_fail_syntax(call);
    return call->n == 2 ||
           dkv_arg_at_least(call, 2, 0, "value is out of range, must be positive", count);
}

bool dkv_arg_side(dkv_call *call, size_t at, const char *beginning, const char *end, bool *is_end) {
    *is_end = dkv_call_has(call, at, end);
    return *is_end || dkv_call_has(call, at, beginning) || dkv_fail_syntax(call);
}

bool dkv_arg_timeout(dkv_call *call, size_t at) {
    long double seconds;
    if (!dkv_number_is_long_double(call->arg[at], &seconds))
        return dkv_fail(call, "ERR timeout is not a float or out of range");
    long double ms = seconds * 1000;
    if (ms + call->context->now_ms >= 0x1p63L) return dkv_fail(call, "ERR timeout is out of range");
    return ms > -1 || dkv_fail(call, "ERR timeout is negative");
}

/* Opens the first of these keys that is present. If there is none, it answers and returns false. */
static bool open_first(dkv_call *call, size_t from, size_t to) {
    for (size_t i = from; i < to && dkv_call_turn(call, i) && dkv_call_open(call); i++) {
        if (dkv_call_count(call)) return true;
    }
    dkv_say(call, (dkv_answer){.kind = DKV_ANSWER_NIL_ARRAY});
    return false;
}

bool dkv_collection_begin_mpop(dkv_call *call, const char *beginning, const char *end,
                               dkv_span *span, bool *is_end) {
    int64_t keys, count = 1;
    size_t first = call->command->key_at;
    if (!dkv_arg_at_least(call, first - 1, 1, "numkeys should be greater than 0", &keys))
        return false;
    size_t side_at = (uint64_t)keys < call->n ? first + (size_t)keys : call->n, next = side_at + 1;
    if (!dkv_arg_side(call, side_at, beginning, end, is_end)) return false;
    if (dkv_call_has(call, next, "count") && next + 1 < call->n) {
        dkv_arg_at_least(call, next + 1, 1, "count should be greater than 0", &count);
        next += 2;
    }
    if (next < call->n) dkv_fail_syntax(call);
    if (call->command->blocks) dkv_arg_timeout(call, 1);
    if (!open_first(call, first, side_at)) return false;
    *span = dkv_span_at_side(*is_end, count, dkv_call_count(call));
    dkv_say_many(call, DKV_ANSWER_ARRAY, 2);
    dkv_say_bytes(call, call->key);
    return true;
}

/* ---- commands that are the same for several types ---- */

/* BLPOP, BRPOP, BZPOPMIN and BZPOPMAX. */
void dkv_run_bpop(dkv_call *call) {
    if (!dkv_arg_timeout(call, call->n - 1) || !open_first(call, 1, call->n - 1)) return;
    bool has_score = call->command->type == DKV_TYPE_SORTED_SET;
    size_t at = dkv_call_is(call, DKV_REVERSE) ? dkv_call_count(call) - 1 : 0;
    dkv_say_many(call, DKV_ANSWER_ARRAY, 2u + has_score);
    dkv_say_bytes(call, call->key);
    dkv_say_item(call, dkv_call_item(call, at), has_score);
    dkv_items_edit_remove(call, at, 1);
    dkv_items_edit_apply(call);
}

void dkv_run_count(dkv_call *call) {
    if (dkv_call_open(call)) dkv_say_size(call, dkv_call_count_living(call));
}

void dkv_run_has_name(dkv_call *call) {
    size_t at;
    if (dkv_call_open(call)) dkv_say_integer(call, dkv_call_find(call, call->arg[2], &at));
}

void dkv_run_remove_names(dkv_call *call) {
    size_t n, removed = 0;
    dkv_named *names = dkv_collection_look_up(call, 2, 1, &n);
    for (size_t i = 0; names && i < n; i++) {
        if (!names[i].is_present || !names[i].is_last) continue;
        dkv_items_edit_remove(call, names[i].at, 1);
        removed++;
    }
    dkv_say_size(call, removed);
    dkv_items_edit_apply(call);
}

static void say_random(dkv_call *call, bool is_whole) {
    dkv_say_item(call, dkv_call_item(call, dkv_collection_random_place(call)), is_whole);
}

/* HRANDFIELD, SRANDMEMBER and ZRANDMEMBER. The limit of answers holds for a negative count. */
void dkv_run_random(dkv_call *call) {
    int64_t count = 0;
    bool is_whole = call->n > 3;
    const char *option = call->command->type == DKV_TYPE_HASH ? "withvalues" : "withscores";
    if (is_whole && call->command->type == DKV_TYPE_SET) dkv_fail_syntax(call);
    if (call->n > 2 && !dkv_arg_negatable(call, 2, &count)) return;
    if (is_whole && (call->n > 4 || !dkv_call_has(call, 3, option))) dkv_fail_syntax(call);
    if (is_whole && llabs(count) > INT64_MAX / 2) dkv_fail(call, "ERR value is out of range");
    if (!dkv_call_open(call)) return;
    if (dkv_call_count_living(call) < call->fields.n_expired / MOSTLY_EXPIRED)
        call->fields.living = dkv_living_find_all(call).places;
    if (call->has_failed) return;
    dkv_answer_kind kind = is_whole ? DKV_ANSWER_PAIRS : DKV_ANSWER_ARRAY;
    if (call->n == 2 && !dkv_call_count(call)) {
        dkv_say_nil(call);
    } else if (call->n == 2) {
        say_random(call, false);
    } else if (count >= 0 || !dkv_call_count(call)) {
        dkv_collection_draw(call, kind, count, false);
    } else if ((uint64_t)-count > dkv_call_limits(call)->answer_bytes) {
        dkv_fail_answer_size(call);
    } else {
        dkv_say_many(call, kind, (size_t)-count << is_whole);
        for (; count && (!call->has_failed || call->lacks_page); count++)
            say_random(call, is_whole);
    }
}

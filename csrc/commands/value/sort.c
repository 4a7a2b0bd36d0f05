/* SORT and SORT_RO. ALPHA compares bytes, in any locale.
 *
 * A pattern after BY or GET names a key for each element. The command turns to these keys as a
 * script does to those that it has not declared, so its transaction finds them in a trial run
 * (transaction/transaction.h, rule 17). */
#include <assert.h>

#include "model/transaction.h"
#include "value/collection.h"
#include "value/numbers.h"
#include "value/pages.h"

#define ADVICE "use LIMIT, or sort fewer elements"

/* `before*after->field`. With neither a star nor `is_element`, it finds nothing. */
typedef struct pattern {
    bool is_element; /* it is # */
    bool has_star;
    dkv_slice before, after;
    dkv_slice field; /* empty: the key holds a string */
} pattern;

typedef struct sorter {
    dkv_call *call;
    bool is_reverse, is_alpha, keeps_order;
    size_t store_at; /* the place of the target among the arguments, or 0 */
    int64_t offset, count;
    pattern by, *gets;
    size_t gets_n;
    uint8_t *key;    /* room for one that a pattern names */
    bool lacks_page; /* of such a key. The command has gone on, to find all that it lacks */
} sorter;

/* ---- options ---- */

/* Like Redis, it looks for the star and the arrow only up to the first zero byte. */
static pattern read_pattern(sorter *s, size_t at) {
    dkv_slice text = s->call->arg[at];
    size_t end = 0, star = 0;
    while (end < text.len && text.data[end]) end++;
    while (star < end && text.data[star] != '*') star++;
    if (star == end) return (pattern){.is_element = end == 1 && text.data[0] == '#'};
    dkv_call_needs(s->call, DKV_FEATURE_SORT_PATTERNS, "a pattern after BY or GET");
    if (!s->key) s->key = dkv_call_room(s->call, DKV_KEY_MAX, 1);
    size_t arrow = star + 1;
    while (arrow + 2 < end && memcmp(text.data + arrow, "->", 2) != 0) arrow++;
    if (arrow + 2 >= end) arrow = text.len;
    pattern made = {.has_star = true,
                    .before = {text.data, star},
                    .after = {text.data + star + 1, arrow - star - 1}};
    if (arrow < text.len) made.field = (dkv_slice){text.data + arrow + 2, text.len - arrow - 2};
    return made;
}

static bool read_options(sorter *s) {
    dkv_call *call = s->call;
    s->gets = dkv_call_room(call, call->n / 2, sizeof *s->gets);
    for (size_t i = 2; i < call->n && !call->has_failed; i++) {
        size_t left = call->n - i - 1;
        if (dkv_call_has(call, i, "asc") || dkv_call_has(call, i, "desc")) {
            s->is_reverse = dkv_call_has(call, i, "desc");
        } else if (dkv_call_has(call, i, "alpha")) {
            s->is_alpha = true;
        } else if (dkv_call_has(call, i, "limit") && left >= 2) {
            dkv_arg_integer(call, ++i, &s->offset);
            dkv_arg_integer(call, ++i, &s->count);
        } else if (dkv_call_has(call, i, "store") && left && call->command->writes) {
            s->store_at = ++i;
        } else if (dkv_call_has(call, i, "by") && left) {
            s->by = read_pattern(s, ++i);
            s->keeps_order |= !s->by.has_star;
        } else if (dkv_call_has(call, i, "get") && left) {
            s->gets[s->gets_n++] = read_pattern(s, ++i);
        } else {
            dkv_fail_syntax(call);
        }
    }
    if (call->has_failed) return false;
    if (!s->gets_n) s->gets[s->gets_n++].is_element = true;
    return true;
}

/* ---- the keys of patterns ---- */

/* Returns false after a failure, or if the key cannot exist. */
static bool turn_by(sorter *s, const pattern *p, dkv_slice element) {
    dkv_call *call = s->call;
    const dkv_context *context = call->context;
    const dkv_slice parts[] = {p->before, element, p->after};
    dkv_slice key = {s->key, 0};
    assert(s->key); /* each pattern with a star has made sure of it */
    for (size_t i = 0; i < 3; i++) {
        if (parts[i].len > DKV_KEY_MAX - key.len) return false;
        if (parts[i].len) memcpy(s->key + key.len, parts[i].data, parts[i].len);
        key.len += parts[i].len;
    }
    if (!key.len) return false;
    call->work += DKV_WORK_COMMAND + key.len + context->grant.len;
    /* The transaction checks only the keys that it finds. It may have this one for a write. */
    if (!dkv_grant_allows(context->grant, context->database, key, false))
        return dkv_fail(call, "NOPERM the pattern names a key that the user may not read");
    return dkv_call_turn_to(call, context->database, key);
}

/* The string, or the field of the hash, to which the command has turned. */
static dkv_slice read_value(dkv_call *call, dkv_slice field) {
    dkv_type type = field.len ? DKV_TYPE_HASH : DKV_TYPE_STRING;
    const dkv_value *value = call->value;
    if (!value->is_present || dkv_type_plain(value->type) != type || !dkv_call_open_as(call, type))
        return (dkv_slice){0};
    size_t at = 0;
    if (field.len && !dkv_call_find(call, field, &at)) return (dkv_slice){0};
    dkv_slice bytes = field.len ? dkv_call_item(call, at).value : value->bytes;
    return bytes.len ? bytes : dkv_slice_of("");
}

/* What the pattern finds for an element. It has no data if there is nothing. */
static dkv_slice look_up(sorter *s, const pattern *p, dkv_slice element) {
    dkv_call *call = s->call;
    if (p->is_element) return element.len ? element : dkv_slice_of("");
    if (!p->has_star || !turn_by(s, p, element)) return (dkv_slice){0};
    dkv_slice found = read_value(call, p->field);
    if (call->lacks_page && !dkv_pages_is_stuck(call->context->pages)) {
        call->has_failed = call->lacks_page = false;
        s->lacks_page = true;
        found = (dkv_slice){0};
    }
    call->work += p->field.len + found.len;
    return dkv_call_has_time_for(call, ADVICE) ? found : (dkv_slice){0};
}

/* Stops the command if it has lacked a page. Returns whether it can go on. */
static bool has_all_pages(const sorter *s) {
    if (s->lacks_page) dkv_call_lack_page(s->call);
    return !s->call->has_failed;
}

/* ---- sorting ---- */

/* For BY with ALPHA. An item's value is its weight, and its score decides between equal ones. */
static int by_weight(const void *left, const void *right) {
    const dkv_item *a = left, *b = right;
    if (!a->value.data != !b->value.data) return a->value.data ? 1 : -1;
    int order = a->value.data == b->value.data && a->value.len == b->value.len
                    ? 0
                    : dkv_name_cmp(a->value, b->value);
    return order ? order : (a->score > b->score) - (a->score < b->score);
}

/* The `n` elements in ascending order. Returns false after a failure. */
static bool sort(sorter *s, dkv_item *items, size_t n) {
    dkv_call *call = s->call;
    bool are_numbers = true;
    for (size_t i = 0; i < n && !call->has_failed; i++) {
        dkv_item *item = &items[i];
        *item = (dkv_item){.name = item->name};
        dkv_slice weight = s->by.has_star ? look_up(s, &s->by, item->name) : item->name;
        dkv_budget_spend(call->context->budget, DKV_WORK_EDIT);
        bool is_in_range;
        if (!s->is_alpha) {
            are_numbers &= dkv_number_is_loose(weight, &item->score, &is_in_range) && is_in_range;
        } else if (s->by.has_star) { /* equal weights keep their order, also with DESC */
            item->value = weight;
            item->score = s->is_reverse ? -(double)i : (double)i;
        }
    }
    if (!has_all_pages(s)) return false;
    if (!are_numbers)
        return dkv_fail(call, "ERR One or more scores can't be converted into double");
    bool is_by_weight = s->is_alpha && s->by.has_star;
    dkv_call_sort(call, items, n, sizeof *items, is_by_weight ? by_weight : dkv_item_order);
    return true;
}

/* ---- the result ---- */

/* Item `i` of the result. */
static dkv_slice result_at(sorter *s, const dkv_item *items, dkv_span span, uint64_t i) {
    size_t at = dkv_span_place(span, (size_t)(i / s->gets_n), s->is_reverse);
    return look_up(s, &s->gets[i % s->gets_n], items[at].name);
}

static void say_result(sorter *s, const dkv_item *items, dkv_span span) {
    dkv_call *call = s->call;
    uint64_t n = (uint64_t)span.n * s->gets_n;
    dkv_say_many(call, DKV_ANSWER_ARRAY, (size_t)n);
    for (uint64_t i = 0; i < n && !call->has_failed; i++) {
        dkv_slice found = result_at(s, items, span, i);
        dkv_answer_kind kind = found.data ? DKV_ANSWER_BYTES : DKV_ANSWER_NIL;
        dkv_say(call, (dkv_answer){.kind = kind, .bytes = found});
    }
    has_all_pages(s);
}

/* A turn drops the edits, so it finds all items first. */
static void store_result(sorter *s, const dkv_item *items, dkv_span span) {
    dkv_call *call = s->call;
    uint64_t n = (uint64_t)span.n * s->gets_n;
    if (n > dkv_call_limits(call)->edits) dkv_fail_too_much(call);
    dkv_slice *found = call->has_failed ? NULL : dkv_call_room(call, (size_t)n, sizeof *found);
    if (!found) return;
    for (size_t i = 0; i < n && !call->has_failed; i++) {
        found[i] = result_at(s, items, span, i);
        dkv_budget_spend(call->context->budget, DKV_WORK_ITEM);
    }
    if (!has_all_pages(s) || !dkv_call_turn(call, s->store_at)) return;
    dkv_say_size(call, (size_t)n);
    for (size_t i = 0; i < n && !call->has_failed; i++)
        dkv_items_edit_insert(call, 0, (dkv_item){.name = found[i]});
    dkv_items_edit_store(call, DKV_TYPE_LIST);
}

void dkv_run_sort(dkv_call *call) {
    sorter s = {.call = call, .count = -1};
    dkv_type type = dkv_type_plain(call->value->type);
    if (type != DKV_TYPE_SET && type != DKV_TYPE_SORTED_SET) type = DKV_TYPE_LIST;
    if (!read_options(&s) || !dkv_call_open_as(call, type)) return;
    size_t n = dkv_call_count(call);
    dkv_item *items = dkv_call_all(call);
    if (!items) return;
    call->work += n * DKV_WORK_SORT + dkv_call_size(call);
    if (s.key) call->advice = ADVICE; /* not that for the type of a pattern's key */
    if (!s.keeps_order && !sort(&s, items, n)) return;
    uint64_t offset = s.offset < 0 ? 0 : (uint64_t)s.offset;
    dkv_span span = dkv_span_limit((dkv_span){0, n}, offset, s.count, s.is_reverse);
    (s.store_at ? store_result : say_result)(&s, items, span);
}

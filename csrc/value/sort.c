/* SORT and SORT_RO, without patterns for other keys. ALPHA compares bytes, in any locale. */
#include "value/collection.h"
#include "value/numbers.h"

typedef struct options {
    bool is_reverse, is_alpha, keeps_order;
    size_t store_at; /* the place of the target among the arguments, or 0 */
    int64_t offset, count;
    bool *gets; /* for each GET: whether it means the element, and not a key that cannot exist */
    size_t gets_n;
} options;

/* Returns the pattern. Without a star, it names no key. */
static dkv_slice read_pattern(dkv_call *call, size_t at) {
    dkv_slice pattern = call->arg[at];
    if (pattern.len && memchr(pattern.data, '*', pattern.len))
        dkv_fail_limit(
            call, "ERR dkv does not sort by other keys: BY and GET take no pattern with a star");
    return pattern;
}

static bool read_options(dkv_call *call, options *o) {
    o->gets = dkv_call_room(call, call->n, sizeof *o->gets);
    for (size_t i = 2; i < call->n && !call->has_failed; i++) {
        size_t left = call->n - i - 1;
        if (dkv_call_has(call, i, "asc") || dkv_call_has(call, i, "desc")) {
            o->is_reverse = dkv_call_has(call, i, "desc");
        } else if (dkv_call_has(call, i, "alpha")) {
            o->is_alpha = true;
        } else if (dkv_call_has(call, i, "limit") && left >= 2) {
            dkv_arg_integer(call, ++i, &o->offset);
            dkv_arg_integer(call, ++i, &o->count);
        } else if (dkv_call_has(call, i, "store") && left && call->command->writes) {
            o->store_at = ++i;
        } else if (dkv_call_has(call, i, "by") && left) {
            read_pattern(call, ++i);
            o->keeps_order = true;
        } else if (dkv_call_has(call, i, "get") && left) {
            o->gets[o->gets_n++] = dkv_slice_is_word(read_pattern(call, ++i), "#");
        } else {
            dkv_fail_syntax(call);
        }
    }
    if (call->has_failed) return false;
    if (!o->gets_n) o->gets[o->gets_n++] = true;
    return true;
}

/* The elements in ascending order, or NULL after a failure. */
static dkv_item *sorted(dkv_call *call, const options *o) {
    dkv_item *items = dkv_call_all(call);
    if (items) call->work += dkv_call_count(call) * DKV_WORK_SORT + dkv_call_size(call);
    for (size_t i = 0; items && i < dkv_call_count(call); i++) {
        items[i].score = 0;
        bool is_in_range;
        if (o->is_alpha || o->keeps_order) continue;
        dkv_budget_spend(call->context->budget, DKV_WORK_EDIT);
        if (dkv_number_is_loose(items[i].name, &items[i].score, &is_in_range) && is_in_range)
            continue;
        dkv_fail(call, "ERR One or more scores can't be converted into double");
        return NULL;
    }
    if (items && !o->keeps_order) dkv_call_sort_items(call, items, dkv_call_count(call));
    return items;
}

void dkv_run_sort(dkv_call *call) {
    options o = {.count = -1};
    dkv_type type = dkv_type_plain(call->value->type);
    if (type != DKV_TYPE_SET && type != DKV_TYPE_SORTED_SET) type = DKV_TYPE_LIST;
    if (!read_options(call, &o) || !dkv_call_open_as(call, type)) return;
    dkv_item *items = sorted(call, &o);
    if (!items) return;
    uint64_t offset = o.offset < 0 ? 0 : (uint64_t)o.offset;
    dkv_span span =
        dkv_span_limit((dkv_span){0, dkv_call_count(call)}, offset, o.count, o.is_reverse);
    if (o.store_at) dkv_call_turn(call, o.store_at);
    dkv_answer_kind kind = o.store_at ? DKV_ANSWER_INTEGER : DKV_ANSWER_ARRAY;
    uint64_t n = (uint64_t)span.n * o.gets_n;
    dkv_say(call, (dkv_answer){.kind = kind, .number = (int64_t)n, .n = (uint32_t)n});
    for (uint64_t i = 0; i < n && !call->has_failed; i++) {
        size_t at = dkv_span_place(span, (size_t)(i / o.gets_n), o.is_reverse);
        bool is_element = o.gets[i % o.gets_n];
        if (o.store_at) {
            dkv_items_edit_insert(call, 0, is_element ? items[at] : (dkv_item){0});
        } else if (is_element) {
            dkv_say_bytes(call, items[at].name);
        } else {
            dkv_say_nil(call);
        }
    }
    if (o.store_at) dkv_items_edit_store(call, DKV_TYPE_LIST);
}

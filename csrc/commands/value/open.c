/* The part of value/call.h that opens a value and reads its items, be it flat or a tree. */
#include "value/fields.h"
#include "value/living.h"
#include "value/long.h"
#include "value/name_sort.h"
#include "value/paths.h"
#include "value/tree.h"

#define COMPACT_BYTES 64u  /* of a name or value */
#define COMPACT_WORDS 128u /* members of a set, unless all are integers */

bool dkv_call_open_as(dkv_call *call, dkv_type type) {
    dkv_value *value = call->value;
    call->items = dkv_items_of(type, (dkv_slice){0});
    call->tree = NULL;
    call->fields = (dkv_opened_fields){0};
    if (call->has_failed || !value->is_present) return !call->has_failed;
    if (dkv_type_plain(value->type) != type) return dkv_fail_type(call);
    if (type == DKV_TYPE_STRING) return value->type == type || dkv_long_open_string(call);
    if (dkv_value_has_field_ends(value)) return dkv_fields_open(call);
    if (dkv_type_is_root(value->type)) return dkv_tree_open(call, type);
    bool is_checked = value->checked.len && value->checked.data == value->bytes.data &&
                      value->checked.len == value->bytes.len;
    if (!is_checked && !dkv_items_are_readable(type, value->bytes)) {
        call->work += value->bytes.len;
        return dkv_fail_invalid(call);
    }
    value->checked = value->bytes;
    call->items = dkv_items_of(type, value->bytes);
    if (!is_checked) call->work += call->items.n * DKV_WORK_ITEM;
    return true;
}

bool dkv_call_open(dkv_call *call) {
    return dkv_call_open_as(call, (dkv_type)call->command->type);
}

dkv_opened dkv_call_opened(const dkv_call *call) {
    return (dkv_opened){call->key, call->value, call->items, call->tree};
}

void dkv_call_reopen(dkv_call *call, const dkv_opened *opened) {
    call->key = opened->key;
    call->value = opened->value;
    call->items = opened->items;
    call->tree = opened->tree;
    call->edits.len = 0;
}

uint64_t dkv_call_size(const dkv_call *call) {
    return call->tree ? call->tree->bytes + 4 : call->value->bytes.len;
}

dkv_item dkv_call_tree_item(dkv_call *call, size_t at) {
    return dkv_sequence_at(call, call->tree, at);
}

bool dkv_call_want(dkv_call *call, size_t at, size_t n) {
    if (!call->tree || n < 2) return !call->has_failed;
    if (n == dkv_call_count(call) && dkv_call_size(call) > dkv_call_limits(call)->pages_bytes)
        return dkv_fail_too_much(call);
    return dkv_sequence_want(call, call->tree, at, n);
}

static bool is_by_hash(const dkv_call *call) {
    return call->tree && call->tree->shape.order == DKV_ORDER_HASH;
}

bool dkv_call_list(dkv_call *call, dkv_item *to) {
    size_t n = dkv_call_count(call);
    if (!dkv_call_want(call, 0, n)) return false;
    for (size_t i = 0; i < n && !call->has_failed; i++) to[i] = dkv_call_item(call, i);
    if (is_by_hash(call) && !call->has_failed) {
        dkv_name_sort(to, n, call->context->budget);
        call->work += n * DKV_WORK_SORT;
    }
    return !call->has_failed;
}

bool dkv_call_can_list(dkv_call *call) {
    if (call->tree && (dkv_call_count(call) > dkv_call_limits(call)->edits ||
                       dkv_call_size(call) > dkv_call_limits(call)->pages_bytes))
        dkv_fail_too_much(call);
    return !call->has_failed;
}

static dkv_item *all_living(dkv_call *call) {
    dkv_living living = dkv_living_find_all(call);
    if (living.fields) dkv_call_sort_items(call, living.fields, living.n);
    call->work += living.n * DKV_WORK_SORT;
    return call->has_failed ? NULL : living.fields;
}

dkv_item *dkv_call_all(dkv_call *call) {
    if (dkv_living_are_few(call)) return all_living(call);
    if (!dkv_call_can_list(call)) return NULL;
    dkv_item *items = dkv_call_room(call, dkv_call_count(call), sizeof *items);
    return items && dkv_call_list(call, items) && dkv_fields_drop_expired(call, items) ? items
                                                                                       : NULL;
}

bool dkv_call_is_compact(dkv_call *call) {
    size_t n = dkv_call_count(call);
    if (n > dkv_types[dkv_call_type(call)].compact_max) return false;
    if (dkv_call_size(call) > 4 + n * 2 * (4 + COMPACT_BYTES)) return false;
    dkv_call_want(call, 0, n);
    call->work += n * DKV_WORK_ITEM;
    for (size_t i = 0; i < n && !call->has_failed; i++) {
        dkv_item item = dkv_call_item(call, i);
        int64_t number;
        if (item.name.len > COMPACT_BYTES || item.value.len > COMPACT_BYTES) return false;
        if (dkv_call_type(call) == DKV_TYPE_SET && n > COMPACT_WORDS &&
            !dkv_slice_is_number(item.name, &number))
            return false;
    }
    return true;
}

/* ---- searches ---- */

bool dkv_call_find(dkv_call *call, dkv_slice name, size_t *at) {
    if (!call->tree) return dkv_items_find(&call->items, name, at);
    return dkv_sequence_find(call, call->tree, (dkv_item){.name = name}, at) &&
           !dkv_fields_hide(call, name);
}

static void find_member(dkv_call *call, dkv_named *named) {
    dkv_item item = {.name = named->name};
    size_t at;
    named->is_present = dkv_sequence_find(call, dkv_tree_names(call), item, &at);
    if (!named->is_present) return;
    item.score = named->score = dkv_sequence_at(call, dkv_tree_names(call), at).score;
    if (call->command->writes && !dkv_sequence_find(call, call->tree, item, &named->at))
        dkv_fail_invalid(call);
}

void dkv_call_find_all(dkv_call *call, dkv_named *names, size_t n) {
    if (!call->tree) {
        call->work += dkv_items_find_all(&call->items, names, n) * DKV_WORK_VISIT;
        return;
    }
    for (dkv_named *named = names; named < names + n; named++) {
        if (dkv_call_type(call) == DKV_TYPE_SORTED_SET) {
            find_member(call, named);
        } else {
            named->is_present = dkv_call_find(call, named->name, &named->at);
        }
    }
}

size_t dkv_call_place(dkv_call *call, dkv_item item) {
    if (!call->tree) return dkv_items_place(&call->items, item);
    size_t at;
    dkv_sequence_find(call, call->tree, item, &at);
    return at;
}

/* A range by name makes little sense if the scores differ. It gets the same places as if the
 * collection were flat. */
static size_t count_names_below(dkv_call *call, dkv_limit limit) {
    size_t low = 0, high = dkv_call_count(call);
    double score = dkv_call_item(call, 0).score;
    if (score == dkv_call_item(call, high - 1).score && !call->has_failed) {
        dkv_item item = {.name = limit.name, .score = score};
        bool is_found = dkv_sequence_find(call, call->tree, item, &low);
        return low + (is_found && limit.or_equal);
    }
    while (low < high && !call->has_failed) {
        size_t middle = low + (high - low) / 2;
        if (dkv_name_cmp(dkv_call_name(call, middle), limit.name) < limit.or_equal) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

size_t dkv_call_count_below(dkv_call *call, dkv_limit limit) {
    if (!call->tree) return dkv_items_count_below(&call->items, limit);
    if (limit.is_by_name) return count_names_below(call, limit);
    dkv_sort_key key = dkv_sort_key_of(DKV_ORDER_SCORE, &(dkv_item){.score = limit.score});
    key.number += limit.or_equal;
    size_t at;
    dkv_sequence_search(call, call->tree, key, &at);
    return at;
}

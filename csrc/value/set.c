/* Commands for sets. Those that combine sets work if all their keys are the same one. */
#include "value/collection.h"

void dkv_run_sadd(dkv_call *call) {
    dkv_say_size(call, dkv_collection_add(call));
}

static void say_is_member(dkv_call *call, size_t arg) {
    size_t at;
    dkv_say_integer(call, dkv_items_find(&call->items, call->arg[arg], &at));
}

void dkv_run_smismember(dkv_call *call) {
    if (!dkv_call_open(call)) return;
    dkv_say_many(call, DKV_ANSWER_ARRAY, call->n - 2);
    for (size_t i = 2; i < call->n; i++) say_is_member(call, i);
}

void dkv_run_smove(dkv_call *call) {
    if (dkv_arg_keys(call, 2, 3) && dkv_call_open(call)) say_is_member(call, 3);
}

void dkv_run_spop(dkv_call *call) {
    int64_t count;
    if (!dkv_arg_pop_count(call, &count) || !dkv_call_open(call)) return;
    if (call->n == 3) {
        dkv_collection_draw(call, DKV_ANSWER_SET, count, true);
    } else if (!call->items.n) {
        dkv_say_nil(call);
    } else {
        size_t at = (size_t)dkv_rand_below(call->context->rand, call->items.n);
        dkv_say_bytes(call, dkv_items_name(&call->items, at));
        dkv_edit_remove(call, at, 1);
        dkv_edit_apply(call);
    }
}

/* The result is the whole set, or nothing. */
static void combine(dkv_call *call, bool is_empty) {
    if (!dkv_arg_keys(call, 2, call->n) || !dkv_call_open(call)) return;
    size_t n = is_empty ? 0 : call->items.n;
    if (!dkv_call_is(call, DKV_STORES)) {
        dkv_say_span(call, DKV_ANSWER_SET, (dkv_span){0, n}, false);
        return;
    }
    dkv_say_size(call, n);
    if (is_empty) dkv_call_delete(call);
    dkv_call_persist(call);
}

void dkv_run_sunion(dkv_call *call) {
    combine(call, false);
}

void dkv_run_sdiff(dkv_call *call) {
    combine(call, call->n > (dkv_call_is(call, DKV_STORES) ? 3 : 2));
}

void dkv_run_sintercard(dkv_call *call) {
    int64_t keys, limit = 0;
    if (!dkv_arg_at_least(call, 1, 1, "numkeys should be greater than 0", &keys)) return;
    if ((uint64_t)keys > call->n - 2) {
        dkv_fail(call, "ERR Number of keys can't be greater than number of args");
        return;
    }
    for (size_t i = 2 + (size_t)keys; i < call->n; i += 2) {
        if (!dkv_call_has(call, i, "limit") || i + 1 == call->n) {
            dkv_fail_syntax(call);
        } else {
            dkv_arg_at_least(call, i + 1, 0, "LIMIT can't be negative", &limit);
        }
    }
    if (!dkv_arg_keys(call, 2, 2 + (size_t)keys) || !dkv_call_open(call)) return;
    dkv_say_integer(call, limit && limit < call->items.n ? limit : call->items.n);
}

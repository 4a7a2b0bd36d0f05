/* Commands for sets. Those that combine sets are in combine.c. */
#include "value/collection.h"
#include "value/notify.h"

void dkv_run_sadd(dkv_call *call) {
    dkv_say_size(call, dkv_collection_add(call));
}

static void say_is_member(dkv_call *call, size_t arg) {
    size_t at;
    dkv_say_integer(call, dkv_call_find(call, call->arg[arg], &at));
}

void dkv_run_smismember(dkv_call *call) {
    if (!dkv_call_open(call)) return;
    dkv_say_many(call, DKV_ANSWER_ARRAY, call->n - 2);
    for (size_t i = 2; i < call->n; i++) say_is_member(call, i);
}

void dkv_run_smembers(dkv_call *call) {
    dkv_say_all(call, DKV_ANSWER_SET, false);
}

/* The target changes first, because it may be full. */
void dkv_run_smove(dkv_call *call) {
    const dkv_value *source = call->value;
    size_t from, to;
    if (!dkv_call_open(call)) return;
    bool is_member = dkv_call_find(call, call->arg[3], &from);
    dkv_say_integer(call, is_member);
    if (!source->is_present || !dkv_call_turn(call, 2) || !dkv_call_open(call)) return;
    if (!is_member || call->value == source) return;
    bool is_new = !dkv_call_find(call, call->arg[3], &to);
    if (is_new) dkv_items_edit_insert(call, to, (dkv_item){.name = call->arg[3]});
    dkv_items_edit_apply(call);
    if (!dkv_call_turn(call, 1) || !dkv_call_open(call)) return;
    dkv_items_edit_remove(call, from, 1);
    dkv_items_edit_apply(call);
    dkv_notify_removal(call, DKV_NOTIFY_SREM);
    if (is_new) dkv_notify_key(call, DKV_NOTIFY_SADD, call->database, call->arg[2]);
}

void dkv_run_spop(dkv_call *call) {
    int64_t count;
    if (!dkv_arg_pop_count(call, &count) || !dkv_call_open(call)) return;
    if (call->n == 3) {
        dkv_collection_draw(call, DKV_ANSWER_SET, count, true);
    } else if (!dkv_call_count(call)) {
        dkv_say_nil(call);
    } else {
        size_t at = dkv_collection_random_place(call);
        dkv_say_bytes(call, dkv_call_name(call, at));
        dkv_items_edit_remove(call, at, 1);
        dkv_items_edit_apply(call);
    }
}

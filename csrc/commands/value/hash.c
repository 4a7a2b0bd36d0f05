/* Commands for hashes. */
#include <math.h>

#include "value/collection.h"
#include "value/fields.h"
#include "value/numbers.h"

typedef struct field {
    bool is_present;
    size_t at;
    dkv_slice value;
} field;

static field find(dkv_call *call, size_t arg) {
    field f = {0};
    f.is_present = dkv_call_find(call, call->arg[arg], &f.at);
    if (f.is_present) f.value = dkv_call_item(call, f.at).value;
    return f;
}

/* Sets the field that argument 2 names. It keeps its end. */
static void put(dkv_call *call, field f, dkv_slice value) {
    if (call->fields.have_ends) {
        dkv_fields one = dkv_fields_look_up(call, 2, 2);
        if (one.n) dkv_field_put(one.all, value);
        dkv_fields_apply(call, one);
        return;
    }
    dkv_items_edit_insert(call, f.at, (dkv_item){.name = call->arg[2], .value = value});
    dkv_items_edit_remove(call, f.at, f.is_present);
    dkv_items_edit_apply(call);
}

/* The fields lose their ends. Returns how many are new. */
static size_t put_pairs(dkv_call *call) {
    if (call->n % 2) dkv_fail_arity(call);
    if (!dkv_value_has_field_ends(call->value)) return dkv_collection_add(call);
    dkv_fields fields = dkv_fields_look_up(call, 2, 2);
    size_t added = 0;
    for (size_t i = 0; i < fields.n_named; i++) {
        added += !fields.named[i]->is_present;
        dkv_field_put(fields.named[i], call->arg[3 + 2 * i]);
        fields.named[i]->end_ms = 0;
    }
    dkv_fields_apply(call, fields);
    return added;
}

void dkv_run_hdel(dkv_call *call) {
    if (!dkv_value_has_field_ends(call->value)) {
        dkv_run_remove_names(call);
        return;
    }
    dkv_fields fields = dkv_fields_look_up(call, 2, 1);
    size_t removed = 0;
    for (size_t i = 0; i < fields.n; i++) removed += dkv_field_remove(&fields.all[i]);
    dkv_say_size(call, removed);
    dkv_fields_apply(call, fields);
}

void dkv_run_hset(dkv_call *call) {
    dkv_say_size(call, put_pairs(call));
}

void dkv_run_hmset(dkv_call *call) {
    put_pairs(call);
    dkv_say_ok(call);
}

void dkv_run_hsetnx(dkv_call *call) {
    if (!dkv_call_open(call)) return;
    field f = find(call, 2);
    dkv_say_integer(call, !f.is_present);
    if (!f.is_present) put(call, f, call->arg[3]);
}

static void say_field(dkv_call *call, field f) {
    if (f.is_present) {
        dkv_say_bytes(call, f.value);
    } else {
        dkv_say_nil(call);
    }
}

void dkv_run_hget(dkv_call *call) {
    if (dkv_call_open(call)) say_field(call, find(call, 2));
}

void dkv_run_hmget(dkv_call *call) {
    if (!dkv_call_open(call)) return;
    dkv_say_many(call, DKV_ANSWER_ARRAY, call->n - 2);
    for (size_t i = 2; i < call->n; i++) say_field(call, find(call, i));
}

void dkv_run_hstrlen(dkv_call *call) {
    if (dkv_call_open(call)) dkv_say_size(call, find(call, 2).value.len);
}

void dkv_run_hgetall(dkv_call *call) {
    dkv_say_all(call, DKV_ANSWER_MAP, false);
}

void dkv_run_hkeys(dkv_call *call) {
    dkv_say_all(call, DKV_ANSWER_ARRAY, false);
}

void dkv_run_hvals(dkv_call *call) {
    dkv_say_all(call, DKV_ANSWER_ARRAY, true);
}

void dkv_run_hincrby(dkv_call *call) {
    int64_t by, number = 0;
    char text[DKV_NUMBER_TEXT];
    if (!dkv_arg_integer(call, 3, &by) || !dkv_call_open(call)) return;
    field f = find(call, 2);
    if (f.is_present && !dkv_slice_is_number(f.value, &number)) {
        dkv_fail(call, "ERR hash value is not an integer");
    } else if (dkv_number_add(call, &number, by, text)) {
        dkv_say_integer(call, number);
        put(call, f, dkv_slice_of(text));
    }
}

void dkv_run_hincrbyfloat(dkv_call *call) {
    long double by = 0, number = 0;
    char text[DKV_NUMBER_TEXT];
    if (!dkv_number_is_long_double(call->arg[3], &by)) dkv_fail_float(call);
    if (isinf(by)) dkv_fail(call, "ERR value is NaN or Infinity");
    if (!dkv_call_open(call)) return;
    field f = find(call, 2);
    if (f.is_present && !dkv_number_is_long_double(f.value, &number)) {
        dkv_fail(call, "ERR hash value is not a float");
    } else if (dkv_number_add_real(call, number, by, text)) {
        dkv_say_bytes(call, dkv_slice_of(text));
        put(call, f, dkv_slice_of(text));
    }
}

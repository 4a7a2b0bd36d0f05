#include "value/long.h"

#include "value/tree.h"

static bool open_root(dkv_call *call, dkv_sequence *s) {
    dkv_shape shapes[DKV_SEQUENCES_MAX];
    dkv_slice head;
    dkv_tree_shapes(DKV_TYPE_STRING, shapes);
    if (!dkv_root_open(call, DKV_TYPE_STRING, shapes, 1, s, &head)) return false;
    return (s->n == 1 && s->bytes >= 4) || dkv_fail_invalid(call);
}

uint64_t dkv_long_string_len(dkv_call *call) {
    dkv_sequence s;
    return open_root(call, &s) ? s.bytes - 4 : 0;
}

bool dkv_long_open_string(dkv_call *call) {
    dkv_sequence s;
    dkv_value *value = call->value;
    dkv_slice bytes = open_root(call, &s) ? dkv_sequence_at(call, &s, 0).name : (dkv_slice){0};
    dkv_buf own = {0};
    if (call->has_failed || !dkv_call_reserve(call, bytes.len)) return false;
    if (dkv_buf_enlarge(&own, bytes.len)) return dkv_fail_memory(call);
    while (own.len < bytes.len && dkv_call_pause(call, DKV_VALUE_MAX)) {
        size_t len = bytes.len - own.len < DKV_VALUE_MAX ? bytes.len - own.len : DKV_VALUE_MAX;
        memcpy(own.data + own.len, bytes.data + own.len, len);
        own.len += len;
    }
    if (call->has_failed) {
        dkv_buf_free(&own);
        return false;
    }
    dkv_buf_free(&value->own);
    value->own = own;
    value->type = DKV_TYPE_STRING;
    value->bytes = dkv_buf_slice(&value->own);
    return true;
}

void dkv_long_close_string(const dkv_context *context, dkv_value *value, dkv_answers *answers) {
    if (!value->has_changed || !value->is_present || value->type != DKV_TYPE_STRING) return;
    if (!dkv_is_long(context, value->bytes.len)) return;
    dkv_call call = {.context = context,
                     .command = dkv_command_find(dkv_slice_of("set")),
                     .key = context->key,
                     .database = context->database,
                     .value = value,
                     .answers = answers,
                     .answer_at = answers->encoded.len};
    dkv_shape shapes[DKV_SEQUENCES_MAX];
    dkv_sequence s;
    dkv_tree_shapes(DKV_TYPE_STRING, shapes);
    dkv_sequence_empty(&call, shapes[0], &s);
    dkv_sequence_insert(&call, &s, 0, (dkv_item){.name = value->bytes});
    dkv_root_store(&call, DKV_TYPE_STRING, &s, 1, (dkv_slice){0});
    dkv_call_end(&call);
}

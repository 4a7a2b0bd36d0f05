#include "value/long.h"

#include "value/pages.h"
#include "value/tree.h"

#define PAGES_BEFORE_JOIN 8u /* for each chunk; a change makes two or three */

static bool open_root(dkv_call *call, dkv_string *out) {
    dkv_shape shapes[DKV_SEQUENCES_MAX];
    dkv_slice head;
    dkv_sequence *chunks = dkv_call_room(call, 1, sizeof *chunks);
    dkv_tree_shapes(DKV_TYPE_STRING, shapes);
    return chunks && dkv_root_open(call, DKV_TYPE_STRING, shapes, 1, chunks, &head) &&
           dkv_chunks_open(call, chunks, out);
}

/* Rule 5. */
static bool is_worth_joining(const dkv_call *call, const dkv_string *s) {
    return call->context->budget && call->command->writes && call->value->has_changed &&
           dkv_pages_count_made(call->context->pages) > PAGES_BEFORE_JOIN * s->chunks->n;
}

bool dkv_string_open(dkv_call *call, dkv_string *out) {
    if (call->value->is_present && call->value->type == DKV_TYPE_LONG_STRING) {
        if (!open_root(call, out)) return false;
        if (out->chunks->n > 1 && !is_worth_joining(call, out)) return true;
        dkv_long_open_string(call);
    } else if (call->value->is_present && call->value->type != DKV_TYPE_STRING) {
        dkv_fail_type(call);
    }
    *out = (dkv_string){call, .len = call->value->bytes.len};
    return !call->has_failed;
}

uint64_t dkv_long_string_len(dkv_call *call) {
    dkv_string s;
    return open_root(call, &s) ? s.len : 0;
}

bool dkv_long_open_string(dkv_call *call) {
    dkv_string s;
    dkv_value *value = call->value;
    dkv_buf own = {0};
    if (!open_root(call, &s) || !dkv_string_want(&s, 0, s.len)) return false;
    if (!dkv_call_reserve(call, (size_t)s.len)) return false;
    if (dkv_buf_enlarge(&own, (size_t)s.len)) return dkv_fail_memory(call);
    own.len = (size_t)s.len;
    dkv_string_copy(&s, 0, own.len, own.data);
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
    dkv_chunks_cut(&call, &s, value->bytes);
    dkv_root_store(&call, DKV_TYPE_STRING, &s, 1, (dkv_slice){0});
    dkv_call_end(&call);
}

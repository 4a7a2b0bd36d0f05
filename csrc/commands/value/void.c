#include "value/void.h"

#include <string.h>

#include "model/features.h"

#define NAME "dkv.void"

static bool is_mark(dkv_slice bytes) {
    dkv_slice start = dkv_slice_of(NAME ":");
    return bytes.len > start.len && memcmp(bytes.data, start.data, start.len) == 0;
}

bool dkv_void_is_command(const dkv_context *context, dkv_args args) {
    unsigned level = context->known_level ? context->known_level : context->feature_level;
    return args.n == 2 && dkv_slice_is_word(args.at[0], NAME) && is_mark(args.at[1]) &&
           dkv_has(level, DKV_FEATURE_VOID_RECEIPTS);
}

bool dkv_void_admits(dkv_slice receipt, dkv_slice commands) {
    if (dkv_answers_check(receipt) != 1) return false;
    dkv_answer only = dkv_answers_next(&receipt);
    if (only.kind != DKV_ANSWER_STATUS || !is_mark(only.bytes)) return false;
    if (!commands.len) return true;
    return !memmem(commands.data, commands.len, only.bytes.data, only.bytes.len) &&
           !dkv_slice_is_word(dkv_commands_skip(&commands), NAME);
}

/* HSCAN, SSCAN and ZSCAN. A collection fits into one answer, so the first page is also the last
 * one, whatever the cursor and COUNT are. Redis treats its small collections in the same way. */
#include <stdio.h>

#include "base/glob.h"
#include "value/call.h"

/* The limit of the bytes of the pattern times those of all names, and so of the time to match. */
#define MATCH_STEPS_MAX (UINT64_C(128) * DKV_VALUE_MAX)

static bool is_cursor(dkv_slice text) {
    bool has_sign = text.len > 1 && (text.data[0] == '-' || text.data[0] == '+');
    uint64_t number = 0;
    for (size_t i = has_sign; i < text.len; i++) {
        unsigned digit = text.data[i] - (unsigned)'0';
        if (digit > 9 || number > (UINT64_MAX - digit) / 10) return false;
        number = number * 10 + digit;
    }
    return true;
}

static bool read_options(dkv_call *call, dkv_slice *pattern) {
    for (size_t i = 3; i < call->n; i += 2) {
        int64_t count;
        if (i + 1 == call->n) return dkv_fail_syntax(call);
        if (dkv_call_has(call, i, "match")) {
            *pattern = call->arg[i + 1];
        } else if (!dkv_call_has(call, i, "count") || !dkv_arg_integer(call, i + 1, &count) ||
                   count < 1) {
            return dkv_fail_syntax(call);
        }
    }
    uint64_t steps = 0;
    for (size_t i = 0; i < dkv_call_count(call); i++) {
        steps += (uint64_t)pattern->len * (dkv_call_name(call, i).len + 1);
    }
    call->work += dkv_call_count(call) * DKV_WORK_ITEM + (steps <= MATCH_STEPS_MAX ? steps : 0);
    if (steps <= MATCH_STEPS_MAX) return true;
    return dkv_fail(call, "ERR the pattern is too long for this collection: 128 bytes always work");
}

/* Returns the number of answers. */
static size_t say_item(dkv_call *call, dkv_item item) {
    dkv_say_bytes(call, item.name);
    if (dkv_call_type(call) == DKV_TYPE_SET) return 1;
    char score[32];
    if (dkv_call_type(call) == DKV_TYPE_SORTED_SET) {
        snprintf(score, sizeof score, "%.17g", item.score);
        item.value = dkv_slice_of(score);
        call->work += DKV_WORK_SORT;
    }
    dkv_say_bytes(call, item.value);
    return 2;
}

void dkv_run_scan(dkv_call *call) {
    dkv_slice pattern = dkv_slice_of("*");
    if (!is_cursor(call->arg[2])) dkv_fail(call, "ERR invalid cursor");
    if (!dkv_call_open(call) || (dkv_call_count(call) && !read_options(call, &pattern))) return;
    dkv_say_many(call, DKV_ANSWER_ARRAY, 2);
    dkv_say_bytes(call, dkv_slice_of("0"));
    size_t page = dkv_say_many(call, DKV_ANSWER_ARRAY, 0), n = 0;
    for (size_t i = 0; i < dkv_call_count(call); i++) {
        dkv_item item = dkv_call_item(call, i);
        if (dkv_glob_matches(pattern, item.name)) n += say_item(call, item);
    }
    dkv_say_count(call, page, n);
}

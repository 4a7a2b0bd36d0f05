/* HSCAN, SSCAN and ZSCAN. A collection of up to 1 MiB comes in one answer, whatever the cursor and
 * COUNT are. Redis treats its small collections in the same way. */
#include <inttypes.h>
#include <stdio.h>

#include "base/glob.h"
#include "value/call.h"

/* The limit of the bytes of the pattern times those of all names, and so of the time to match. */
#define MATCH_STEPS_MAX (UINT64_C(128) * DKV_VALUE_MAX)

static bool read_cursor(dkv_slice text, uint64_t *cursor) {
    bool has_sign = text.len > 1 && (text.data[0] == '-' || text.data[0] == '+');
    uint64_t number = 0;
    for (size_t i = has_sign; i < text.len; i++) {
        unsigned digit = text.data[i] - (unsigned)'0';
        if (digit > 9 || number > (UINT64_MAX - digit) / 10) return false;
        number = number * 10 + digit;
    }
    *cursor = number;
    return true;
}

static bool read_options(dkv_call *call, dkv_slice *pattern, int64_t *count) {
    for (size_t i = 3; i < call->n; i += 2) {
        if (i + 1 == call->n) return dkv_fail_syntax(call);
        if (dkv_call_has(call, i, "match")) {
            *pattern = call->arg[i + 1];
        } else if (!dkv_call_has(call, i, "count") || !dkv_arg_integer(call, i + 1, count) ||
                   *count < 1) {
            return dkv_fail_syntax(call);
        }
    }
    return true;
}

static bool can_match(dkv_call *call, dkv_slice pattern, const dkv_item *items, size_t n) {
    uint64_t steps = 0;
    for (size_t i = 0; i < n; i++) steps += (uint64_t)pattern.len * (items[i].name.len + 1);
    call->work += n * DKV_WORK_ITEM + (steps <= MATCH_STEPS_MAX ? steps : 0);
    if (steps <= MATCH_STEPS_MAX) return true;
    return dkv_fail_limit(call,
                          "ERR the pattern is too long for this collection: 128 bytes always work");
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
    uint64_t cursor = 0;
    int64_t count = 1;
    if (!read_cursor(call->arg[2], &cursor)) dkv_fail(call, "ERR invalid cursor");
    if (!dkv_call_open(call) || (dkv_call_count(call) && !read_options(call, &pattern, &count)))
        return;
    size_t n, said = 0;
    const dkv_item *items = dkv_call_scan(call, &cursor, (uint64_t)count, &n);
    if (!items || !can_match(call, pattern, items, n)) return;
    char next[24];
    snprintf(next, sizeof next, "%" PRIu64, cursor);
    dkv_say_many(call, DKV_ANSWER_ARRAY, 2);
    dkv_say_bytes(call, dkv_slice_of(next));
    size_t part = dkv_say_many(call, DKV_ANSWER_ARRAY, 0);
    for (size_t i = 0; i < n; i++) {
        if (dkv_glob_matches(pattern, items[i].name)) said += say_item(call, items[i]);
    }
    dkv_say_count(call, part, said);
}

/* LCS: the longest common subsequence of two strings. */
#include "value/call.h"

#define CELLS_MAX 4194304u /* so a subsequence has fewer than 2,048 bytes */

typedef struct comparison {
    dkv_slice a, b;
    bool wants_length, wants_places, wants_run_lengths;
    int64_t least; /* bytes of a run in the answer */
    uint16_t *lengths;
} comparison;

/* The length of the result for the first `i` bytes of one string and `j` of the other. */
static uint16_t *cell(const comparison *c, size_t i, size_t j) {
    return &c->lengths[i * (c->b.len + 1) + j];
}

static bool read_string(dkv_call *call, size_t at, dkv_slice *out) {
    if (!dkv_call_turn(call, at)) return false;
    if (call->value->is_present && dkv_type_plain(call->value->type) != DKV_TYPE_STRING) {
        dkv_fail(call, "ERR The specified keys must contain string values");
        return false;
    }
    bool is_open = dkv_call_open_as(call, DKV_TYPE_STRING);
    *out = call->value->bytes;
    return is_open;
}

static bool read_options(dkv_call *call, comparison *c) {
    for (size_t i = 3; i < call->n; i++) {
        if (dkv_call_has(call, i, "idx")) {
            c->wants_places = true;
        } else if (dkv_call_has(call, i, "len")) {
            c->wants_length = true;
        } else if (dkv_call_has(call, i, "withmatchlen")) {
            c->wants_run_lengths = true;
        } else if (dkv_call_has(call, i, "minmatchlen") && i + 1 < call->n) {
            dkv_arg_integer(call, ++i, &c->least);
        } else {
            dkv_fail_syntax(call);
        }
    }
    if (c->wants_length && c->wants_places)
        dkv_fail(call, "ERR If you want both the length and indexes, please just use IDX.");
    return !call->has_failed;
}

static bool fill_table(dkv_call *call, comparison *c) {
    uint64_t cells = (uint64_t)(c->a.len + 1) * (c->b.len + 1);
    if (cells > CELLS_MAX) {
        return dkv_fail_limit(
            call,
            "ERR the strings are too long for LCS: the product of their lengths must "
            "be below 4 million");
    }
    call->work += cells * DKV_WORK_VISIT;
    c->lengths = dkv_call_room(call, (size_t)cells, sizeof *c->lengths);
    for (size_t i = 1; c->lengths && i <= c->a.len; i++) {
        uint16_t *row = cell(c, i, 0), *above = cell(c, i - 1, 0);
        for (size_t j = 1; j <= c->b.len; j++) {
            uint16_t longer = above[j] > row[j - 1] ? above[j] : row[j - 1];
            row[j] = c->a.data[i - 1] == c->b.data[j - 1] ? (uint16_t)(above[j - 1] + 1) : longer;
        }
    }
    return c->lengths;
}

/* Moves back to the beginning of the previous run of common bytes. Returns its length, or 0. */
static size_t previous_run(const comparison *c, size_t *i, size_t *j) {
    size_t len = 0;
    while (*i && *j && c->a.data[*i - 1] != c->b.data[*j - 1])
        --*(*cell(c, *i - 1, *j) > *cell(c, *i, *j - 1) ? i : j);
    for (; *i && *j && c->a.data[*i - 1] == c->b.data[*j - 1]; --*i, --*j) len++;
    return len;
}

static void say_range(dkv_call *call, size_t at, size_t len) {
    dkv_say_many(call, DKV_ANSWER_ARRAY, 2);
    dkv_say_size(call, at);
    dkv_say_size(call, at + len - 1);
}

static void say_places(dkv_call *call, const comparison *c, size_t total) {
    dkv_say_many(call, DKV_ANSWER_MAP, 4);
    dkv_say_bytes(call, dkv_slice_of("matches"));
    size_t array = dkv_say_many(call, DKV_ANSWER_ARRAY, 0), n = 0;
    for (size_t i = c->a.len, j = c->b.len, len; (len = previous_run(c, &i, &j));) {
        if ((int64_t)len < c->least) continue;
        dkv_say_many(call, DKV_ANSWER_ARRAY, 2u + c->wants_run_lengths);
        say_range(call, i, len);
        say_range(call, j, len);
        if (c->wants_run_lengths) dkv_say_size(call, len);
        n++;
    }
    dkv_say_count(call, array, n);
    dkv_say_bytes(call, dkv_slice_of("len"));
    dkv_say_size(call, total);
}

static void say_subsequence(dkv_call *call, const comparison *c, size_t total) {
    uint8_t *bytes = dkv_call_room(call, total, 1);
    if (!bytes) return;
    for (size_t i = c->a.len, j = c->b.len, len; (len = previous_run(c, &i, &j));)
        memcpy(bytes + *cell(c, i, j), c->a.data + i, len);
    dkv_say_bytes(call, (dkv_slice){bytes, total});
}

void dkv_run_lcs(dkv_call *call) {
    comparison c = {0};
    if (!read_string(call, 1, &c.a) || !read_string(call, 2, &c.b)) return;
    if (!read_options(call, &c) || !fill_table(call, &c)) return;
    size_t total = *cell(&c, c.a.len, c.b.len);
    if (c.wants_length) {
        dkv_say_size(call, total);
    } else {
        (c.wants_places ? say_places : say_subsequence)(call, &c, total);
    }
}

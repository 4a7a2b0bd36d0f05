/* FUNCTION, and an FCALL without a function. commands.c and scripts.c turn any other FCALL into an
 * EVAL (value/functions.h). */
#include <ctype.h>
#include <stdlib.h>

#include "base/glob.h"
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"
#include "redis/requests/internal.h"

#define PATTERN_MAX 256u /* bytes: matching takes time */

typedef dkv_redis_session session;

/* Answers with the error of the pin, if it has one. Returns true if it did. */
static bool pass_error(session *s) {
    if (!s->pin.error) return false;
    dkv_redis_failures_note_latest(s);
    return dkv_redis_fail(s, "%s", s->pin.error);
}

bool dkv_redis_no_function(session *s, dkv_args args) {
    (void)args;
    return pass_error(s) || dkv_redis_fail(s, "ERR Function not found");
}

bool dkv_redis_function_change(session *s, dkv_args args) {
    dkv_slice *words = malloc((args.n + 1) * sizeof *words);
    s->is_broken |= !words;
    if (!words) return true;
    words[0] = dkv_slice_of(DKV_FUNCTION_COMMAND);
    words[1] = dkv_slice_of(DKV_LIBRARIES_KEY);
    memcpy(words + 2, args.at + 1, (args.n - 1) * sizeof *words);
    bool has_begun = dkv_redis_change_cluster(s, (dkv_args){words, args.n + 1});
    if (has_begun) dkv_redis_unpin_libraries(s);
    free(words);
    return has_begun;
}

/* ---- FUNCTION LIST and STATS ---- */

static void put_function(session *s, const dkv_function *one) {
    dkv_redis_map(s, 3);
    dkv_redis_text(s, "name");
    dkv_redis_bytes(s, one->name);
    dkv_redis_text(s, "description");
    if (one->flags & DKV_FUNCTION_IS_DESCRIBED) {
        dkv_redis_bytes(s, one->description);
    } else {
        dkv_redis_null(s);
    }
    dkv_redis_text(s, "flags");
    dkv_redis_set(s, (size_t)__builtin_popcount(one->flags % (1u << DKV_FUNCTION_FLAGS)));
    for (unsigned bit = 0; bit < DKV_FUNCTION_FLAGS; bit++) {
        if (one->flags >> bit & 1) dkv_redis_status(s, dkv_function_flags[bit]);
    }
}

static void put_library(session *s, dkv_library library, bool with_code) {
    dkv_redis_map(s, 3u + with_code);
    dkv_redis_text(s, "library_name");
    dkv_redis_bytes(s, library.name);
    dkv_redis_pair(s, "engine", "LUA");
    dkv_redis_text(s, "functions");
    dkv_redis_array(s, library.n_functions);
    for (dkv_function one; dkv_library_next(&library, &one);) put_function(s, &one);
    if (!with_code) return;
    dkv_redis_text(s, "library_code");
    dkv_redis_bytes(s, library.code);
}

/* The case does not matter. Without a pattern, all names match. */
static bool matches(session *s, const dkv_slice *pattern, dkv_slice name) {
    dkv_buf both = {0};
    if (!pattern) return true;
    s->is_broken |= dkv_buf_append(&both, *pattern) || dkv_buf_append(&both, name);
    for (size_t i = 0; i < both.len; i++) both.data[i] = (uint8_t)tolower(both.data[i]);
    bool does = !s->is_broken && dkv_glob_matches((dkv_slice){both.data, pattern->len},
                                                  (dkv_slice){both.data + pattern->len, name.len});
    dkv_buf_free(&both);
    return does;
}

static size_t count_libraries(session *s, const dkv_slice *pattern) {
    dkv_slice left = dkv_buf_slice(&s->pin.copy->all);
    size_t n = 0;
    s->redis->work_bytes += left.len;
    for (dkv_library one; dkv_libraries_next(&left, &one);) n += matches(s, pattern, one.name);
    return n;
}

bool dkv_redis_function_list(session *s, dkv_args args) {
    const dkv_slice *pattern = NULL;
    bool with_code = false;
    for (size_t i = 2; i < args.n; i++) {
        if (!with_code && dkv_redis_has(args, i, "WITHCODE")) {
            with_code = true;
        } else if (pattern || !dkv_redis_has(args, i, "LIBRARYNAME")) {
            return dkv_redis_fail(s, "ERR Unknown argument %.*s", DKV_REDIS_QUOTED(args.at[i]));
        } else if (++i == args.n) {
            return dkv_redis_fail(s, "ERR library name argument was not given");
        } else {
            pattern = &args.at[i];
        }
    }
    if (pattern && pattern->len > PATTERN_MAX)
        return dkv_redis_fail(s, "ERR the pattern has at most 256 bytes");
    if (!dkv_redis_pin_libraries(s)) return false;
    if (pass_error(s)) return true;
    dkv_slice left = dkv_buf_slice(&s->pin.copy->all);
    dkv_redis_begin(s);
    dkv_redis_array(s, count_libraries(s, pattern));
    for (dkv_library one; dkv_libraries_next(&left, &one);) {
        if (matches(s, pattern, one.name)) put_library(s, one, with_code);
    }
    return true;
}

bool dkv_redis_function_stats(session *s, dkv_args args) {
    (void)args;
    if (!dkv_redis_pin_libraries(s)) return false;
    if (pass_error(s)) return true;
    dkv_redis_begin(s);
    dkv_redis_map(s, 2);
    dkv_redis_text(s, "running_script");
    dkv_redis_null(s);
    dkv_redis_text(s, "engines");
    dkv_redis_map(s, 1);
    dkv_redis_text(s, "LUA");
    dkv_redis_map(s, 2);
    dkv_redis_text(s, "libraries_count");
    dkv_redis_number(s, (int64_t)count_libraries(s, NULL));
    dkv_redis_text(s, "functions_count");
    dkv_redis_number(s, (int64_t)(s->pin.copy->index.len / sizeof(dkv_function)));
    return true;
}

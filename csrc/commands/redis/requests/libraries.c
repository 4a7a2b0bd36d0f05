#include "redis/requests/libraries.h"

#include <stdlib.h>

#include "base/units.h"
#include "redis/answers/internal.h"
#include "redis/requests/internal.h"

typedef dkv_redis_session session;

/* Not the time at which the round began: the node may have been paused since. An owner without
 * statistics has a clock that never jumps. */
static int64_t now_ns(session *s) {
    const dkv_stats *stats = s->redis->stats;
    return stats ? stats->options.read_clock_ns() : (int64_t)dkv_redis_now_of(s).ms * DKV_NS_PER_MS;
}

static void release(dkv_redis_copy *copy) {
    if (!copy || --copy->n_users) return;
    dkv_buf_free(&copy->all);
    dkv_buf_free(&copy->index);
    free(copy);
}

/* Rule 1. May be NULL. */
static dkv_redis_copy *fresh_at(const dkv_redis_libraries *known, int64_t ns) {
    return ns < known->fresh_until_ns || DKV_PLANTED(CALL_OLD_CODE) ? known->copy : NULL;
}

const dkv_function *dkv_redis_function_find(session *s, dkv_slice name) {
    const dkv_redis_copy *copy = s->exec ? s->pin.copy : fresh_at(&s->redis->libraries, now_ns(s));
    return copy ? dkv_functions_find(&copy->index, name) : NULL;
}

/* ---- reading ---- */

static bool waits(const session *s) {
    return s->pin.is_wanted && !s->pin.copy && !s->pin.error;
}

static void try_to_pin(session *s) {
    s->pin.copy = fresh_at(&s->redis->libraries, s->pin.wanted_since_ns);
    if (s->pin.copy) s->pin.copy->n_users++;
}

static void refuse(session *s, const dkv_reply *reply) {
    char text[DKV_REDIS_ERROR_MAX];
    dkv_redis_describe(s, reply, false, text);
    s->pin.error = strdup(text);
    s->is_broken |= !s->pin.error;
}

bool dkv_redis_pin_libraries(session *s) {
    dkv_redis_libraries *known = &s->redis->libraries;
    char why[DKV_DETAIL_MAX];
    if (!s->pin.is_wanted) {
        s->pin = (dkv_redis_pin){.is_wanted = true, .wanted_since_ns = now_ns(s)};
        if (!dkv_redis_may(s, DKV_REDIS_RUNS_SCRIPTS, (dkv_slice){0}, why))
            refuse(s, &(dkv_reply){.err = DKV_ERR_PERMISSION, .detail = dkv_slice_of(why)});
    }
    if (waits(s) && !s->is_broken) try_to_pin(s);
    if (waits(s) && !known->is_reading) {
        dkv_slice words[] = {dkv_slice_of("get"), dkv_slice_of(DKV_LIBRARIES_KEY)};
        known->is_reading = true;
        known->reads_since_ns = now_ns(s);
        dkv_redis_query_cluster(s, DKV_REDIS_LIBRARIES, (dkv_args){words, 2});
    }
    return !waits(s);
}

void dkv_redis_unpin_libraries(session *s) {
    release(s->pin.copy);
    free(s->pin.error);
    s->pin = (dkv_redis_pin){0};
}

/* An equal copy stays, with its habits. */
static int take_copy(dkv_redis_libraries *known, dkv_slice answers) {
    if (!answers.len) return DKV_ERR_PROTOCOL;
    dkv_slice all = dkv_answers_next(&answers).bytes;
    if (known->copy && dkv_slice_eq(all, dkv_buf_slice(&known->copy->all))) return DKV_OK;
    if (dkv_commands_check(all) < 0) return DKV_ERR_PROTOCOL;
    dkv_redis_copy *copy = calloc(1, sizeof *copy);
    if (!copy) return DKV_ERR_NO_MEMORY;
    copy->n_users = 1;
    if (dkv_buf_append(&copy->all, all) ||
        dkv_functions_index(dkv_buf_slice(&copy->all), &copy->index)) {
        release(copy);
        return DKV_ERR_NO_MEMORY;
    }
    dkv_function *at = (dkv_function *)copy->index.data;
    for (size_t i = 0; i < copy->index.len / sizeof *at; i++) at[i].habit = DKV_REDIS_UNTRIED;
    release(known->copy);
    known->copy = copy;
    return DKV_OK;
}

void dkv_redis_libraries_reply(session *s, const dkv_reply *reply) {
    dkv_redis_libraries *known = &s->redis->libraries;
    dkv_reply result = *reply;
    known->is_reading = false;
    if (!result.err) {
        result.err = take_copy(known, reply->answers);
        result.detail = dkv_slice_of("this node cannot keep a copy of the libraries");
    }
    if (!result.err) known->fresh_until_ns = known->reads_since_ns + dkv_ns_of_ms(DKV_FRESH_MS);
    /* Rule 3. Other errors may concern only the session that has asked. */
    bool fails_all = result.err == DKV_ERR_UNAVAILABLE || result.err == DKV_ERR_DEADLINE;
    for (session *each = s->redis->sessions; each; each = each->next) {
        if (!waits(each)) continue;
        if (!result.err) {
            try_to_pin(each);
        } else if (each == s || (fails_all && !s->has_ended)) {
            refuse(each, &result);
        }
        dkv_redis_wake(each);
    }
}

void dkv_redis_libraries_free(dkv_redis *redis) {
    release(redis->libraries.copy);
    redis->libraries.copy = NULL;
}

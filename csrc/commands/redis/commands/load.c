/* What is slow and what is hot: SLOWLOG and OBJECT FREQ. See stats/stats.h.
 *
 * `redis-cli --hotkeys` asks one node for the frequency of every key, but each node counts only its
 * own clients. So the node asks all members for their hot keys, and uses the answers for a second.
 * An answer has 16 bytes for each hot key: its token, and its recent requests. No key travels. If
 * the node cannot ask, as below feature level 3, it uses only its own counts. */
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/units.h"
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"

#define HOT_BYTES 16u
#define HOT_MS 1000u

typedef dkv_redis_session session;

/* ---- SLOWLOG ---- */

static void put_key(session *s, const dkv_stats_run *run) {
    dkv_buf text = {0};
    dkv_slice key = dkv_stats_key_of(run);
    dkv_redis_check(s, dkv_buf_append(&text, key));
    if (run->key_len > key.len)
        dkv_redis_print(s, &text, "... (%zu more bytes)", run->key_len - key.len);
    dkv_redis_bytes(s, dkv_buf_slice(&text));
    dkv_buf_free(&text);
}

static void put_arguments(session *s, const dkv_stats_run *run) {
    char text[40];
    bool has_script = run->script[0], has_others = run->n_commands > 1;
    snprintf(text, sizeof text, "%s", s->redis->stats->commands[run->command].name);
    for (char *at = text; *at; at++) *at = (char)toupper((unsigned char)*at);
    dkv_redis_array(s, 1u + has_script + (run->key_len != 0) + has_others);
    dkv_redis_text(s, text);
    if (has_script) dkv_redis_text(s, run->script);
    if (run->key_len) put_key(s, run);
    snprintf(text, sizeof text, "... (%u commands)", run->n_commands);
    if (has_others) dkv_redis_text(s, text);
}

static void put_entry(session *s, const dkv_slow *entry) {
    dkv_redis_array(s, 6);
    dkv_redis_number(s, (int64_t)entry->id);
    dkv_redis_number(s, (int64_t)(entry->time_ms / 1000));
    dkv_redis_number(s, (int64_t)entry->us);
    put_arguments(s, &entry->run);
    dkv_redis_pair(s, entry->address, entry->name);
}

/* The number of entries that the viewer sees, up to `most`. */
static size_t put_entries(session *s, dkv_viewer viewer, size_t most, bool only_counts) {
    const dkv_slow_log *log = &s->redis->stats->slow;
    size_t n = 0;
    dkv_slow seen;
    for (size_t i = 0; i < log->n && n < most; i++) {
        if (!dkv_viewer_sees_slow(viewer, dkv_slow_at(log, i), &seen)) continue;
        if (!only_counts) put_entry(s, &seen);
        n++;
    }
    s->redis->work_bytes += log->n * sizeof seen;
    return n;
}

static bool get_entries(session *s, dkv_args args) {
    int64_t count = 10;
    if (args.n > 3) return dkv_redis_fail_arity(s, "slowlog|get");
    if (args.n == 3 && (!dkv_slice_is_number(args.at[2], &count) || count < -1))
        return dkv_redis_fail(s, "ERR count should be greater than or equal to -1");
    size_t most = count < 0 || count > DKV_SLOW_MAX ? DKV_SLOW_MAX : (size_t)count;
    dkv_viewer viewer = dkv_redis_viewer_of(s);
    dkv_redis_begin(s);
    dkv_redis_array(s, put_entries(s, viewer, most, true));
    put_entries(s, viewer, most, false);
    return true;
}

bool dkv_redis_slow_log(session *s, dkv_args args) {
    char why[DKV_DETAIL_MAX];
    if (!s->redis->stats) return dkv_redis_fail(s, DKV_REDIS_NO_STATS);
    if (dkv_redis_has_due(s)) return false; /* the log includes the earlier commands */
    if (dkv_redis_has(args, 1, "GET")) return get_entries(s, args);
    if (dkv_redis_has(args, 1, "LEN")) {
        dkv_redis_begin(s);
        dkv_redis_number(s, (int64_t)put_entries(s, dkv_redis_viewer_of(s), DKV_SLOW_MAX, true));
        return true;
    }
    if (!dkv_redis_may(s, DKV_REDIS_SETS_SLOW_LOG, (dkv_slice){0}, why))
        return dkv_redis_fail(s, "NOPERM %s", why);
    dkv_slow_clear(&s->redis->stats->slow);
    return dkv_redis_say_ok(s);
}

/* ---- OBJECT FREQ ---- */

static int compare_tokens(const void *a, const void *b) {
    return memcmp(a, b, sizeof(uint64_t));
}

/* Takes the answers of the members. */
static void keep_answers(session *s) {
    dkv_redis *redis = s->redis;
    dkv_buf_free(&redis->hot);
    if (s->subscriber.answers.len) {
        redis->hot = s->subscriber.answers;
        s->subscriber.answers = (dkv_buf){0};
    } else {
        dkv_redis_check(
            s, dkv_redis_answer_question(redis, dkv_redis_question_for_hot_keys(), &redis->hot));
    }
    dkv_redis_forget_reply(s);
    if (redis->hot.len)
        qsort(redis->hot.data, redis->hot.len / HOT_BYTES, HOT_BYTES, compare_tokens);
    redis->work_bytes += 16 * redis->hot.len;
    redis->hot_until_ns = *redis->stats->options.now_ns + dkv_ns_of_ms(HOT_MS);
}

static int64_t frequency_of(const dkv_buf *hot, uint8_t database, dkv_slice key) {
    uint8_t token[sizeof(uint64_t)];
    uint64_t sum = 0;
    size_t n = hot->len / HOT_BYTES, low = 0;
    dkv_put_le64(token, dkv_hash_key(database, key).token);
    for (size_t high = n; low < high;) {
        size_t middle = (low + high) / 2;
        if (compare_tokens(hot->data + middle * HOT_BYTES, token) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    for (; low < n && !compare_tokens(hot->data + low * HOT_BYTES, token); low++)
        sum += dkv_le64(hot->data + low * HOT_BYTES + sizeof token);
    return (int64_t)(sum & INT64_MAX);
}

bool dkv_redis_frequency(session *s, dkv_args args) {
    char why[DKV_DETAIL_MAX];
    dkv_redis *redis = s->redis;
    dkv_redis_subscriber *self = &s->subscriber;
    if (!redis->stats) return dkv_redis_fail(s, DKV_REDIS_NO_STATS);
    if (!self->is_asking && !self->has_answers &&
        *redis->stats->options.now_ns >= redis->hot_until_ns) {
        dkv_publication asked = {.payload = dkv_redis_question_for_hot_keys(),
                                 .kind = DKV_PUBLICATION_ASKS};
        self->is_asking = self->has_answers = true;
        if (redis->port->broadcast) {
            s->in_flight++;
            redis->port->broadcast(s, DKV_REDIS_ASKS, &asked);
        } else {
            self->is_asking = false;
        }
    }
    if (self->is_asking) return false;
    if (self->has_answers) keep_answers(s);
    if (!dkv_redis_may(s, DKV_REDIS_READS, args.at[2], why))
        return dkv_redis_fail(s, "NOPERM %s", why);
    dkv_redis_begin(s);
    dkv_redis_number(s, frequency_of(&redis->hot, s->database, args.at[2]));
    return true;
}

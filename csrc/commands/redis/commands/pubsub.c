/* PUBSUB. It describes this node, because clients of Redis Cluster add the answers of all nodes up.
 * With dkv_redis.is_standalone, the node asks all members instead (pubsub/broadcast.h).
 *
 * A question has these bytes. An invalid one gets an empty answer.
 *
 *   1   a `topic`
 *   1   a dkv_channel_kind
 *   2   a bit for each database whose subscribers count; little-endian, like all numbers
 *   the rest: a list of names, each with 2 bytes for its length
 *
 * The answers of several nodes follow each other without a mark. */
#include <stdlib.h>

#include "base/glob.h"
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"
#include "value/audience.h"
#include "value/items.h"

#define HEAD 4u
#define PATTERN_MAX 64u /* of dkv_glob_cost: matching takes time */

typedef dkv_redis_session session;

typedef enum topic {
    COUNTS,    /* the answer has 4 bytes for each name: its subscribers */
    CHANNELS,  /* a list of the names with subscribers that match the one pattern */
    MASTERS,   /* a list of the names of the master, see sentinel.h */
    HOT_KEYS,  /* see load.c */
    READERS,   /* the names are readers of 8 bytes, see sentinel.h; the answer is empty */
    ROLL_CALL, /* has the number of a member instead of names, see sentinel.h */
    AUDIENCE = DKV_AUDIENCE_TOPIC,     /* has a format of its own */
    CLIENTS = DKV_REDIS_CLIENTS_TOPIC, /* likewise, see clients.c */
} topic;

_Static_assert(DKV_DATABASES <= 16, "a question has a bit for each database");

static bool is_cheap(dkv_slice pattern) {
    return pattern.len <= DKV_CHANNEL_MAX && dkv_glob_cost(pattern) <= PATTERN_MAX;
}

/* ---- answering ---- */

static uint32_t count_visible(dkv_redis *redis, unsigned databases, const dkv_roster *roster) {
    uint32_t n = 0;
    for (const dkv_roster_entry *entry = roster ? roster->first : NULL; entry;
         entry = entry->next) {
        n += databases >> entry->session->database & 1;
        redis->work_bytes += sizeof *entry;
    }
    return n;
}

static int add_hot_keys(dkv_stats *stats, dkv_buf *to) {
    dkv_hot_keys *hot = &stats->hot;
    int err = DKV_OK;
    dkv_hot_keys_age(hot, *stats->options.now_ns);
    for (const dkv_hot_key *each = hot->all; !err && each < hot->all + DKV_HOT_KEYS; each++) {
        uint8_t bytes[16];
        if (!each->recent) continue;
        dkv_put_le64(bytes, dkv_hash_key(each->database, dkv_hot_keys_key(hot, each)).token);
        dkv_put_le64(bytes + 8, each->recent);
        err = dkv_buf_append(to, (dkv_slice){bytes, sizeof bytes});
    }
    return err;
}

static int answer_roll_call(dkv_redis_sentinel *sentinel, uint16_t master, dkv_buf *to) {
    uint8_t self[2];
    if (master == sentinel->self) sentinel->was_named = sentinel->is_named = true;
    dkv_put_le16(self, sentinel->self);
    return sentinel->is_cut_off ? dkv_buf_append(to, (dkv_slice){self, sizeof self}) : DKV_OK;
}

static int count_audience(dkv_redis *redis, dkv_slice list, dkv_buf *to) {
    dkv_publication publication;
    int err = DKV_OK;
    for (uint32_t place = 0; !err && dkv_publications_next(&list, &publication); place++) {
        uint8_t answer[DKV_AUDIENCE_ANSWER_BYTES];
        uint32_t n = dkv_redis_count_receivers(redis, &publication);
        dkv_put_le32(answer, place);
        dkv_put_le32(answer + 4, n);
        if (n) err = dkv_buf_append(to, (dkv_slice){answer, sizeof answer});
    }
    return err;
}

int dkv_redis_answer_question(dkv_redis *redis, dkv_slice question, dkv_buf *to) {
    if (question.len && question.data[0] == AUDIENCE)
        return count_audience(redis, (dkv_slice){question.data + 1, question.len - 1}, to);
    if (question.len && question.data[0] == CLIENTS)
        return dkv_redis_answer_for_clients(redis, question, to);
    if (question.len < HEAD || question.data[1] >= DKV_CHANNEL_KINDS) return DKV_OK;
    const dkv_rosters *table = &redis->channels.tables[question.data[1]];
    unsigned databases = dkv_le16(question.data + 2);
    dkv_slice names = {question.data + HEAD, question.len - HEAD}, name;
    int err = DKV_OK;
    if (question.data[0] == COUNTS) {
        while (!err && dkv_redis_next_name(&names, &name)) {
            uint8_t count[4];
            dkv_put_le32(count, count_visible(redis, databases, dkv_rosters_find(table, name)));
            err = dkv_buf_append(to, (dkv_slice){count, sizeof count});
        }
    } else if (question.data[0] == HOT_KEYS && redis->stats) {
        err = add_hot_keys(redis->stats, to);
    } else if (question.data[0] == READERS) {
        while (dkv_redis_next_name(&names, &name) && name.len == 8)
            dkv_redis_learn_reader(&redis->sentinel, dkv_le64(name.data));
    } else if (question.data[0] == ROLL_CALL && question.len == DKV_REDIS_ROLL_CALL_BYTES) {
        err = answer_roll_call(&redis->sentinel, dkv_le16(names.data), to);
    } else if (question.data[0] == MASTERS) {
        for (size_t i = DKV_REDIS_NAMES_MAX; !err && i--;) {
            name = dkv_buf_slice(&redis->sentinel.names[i]);
            if (name.len) err = dkv_redis_add_name(to, name);
        }
    } else if (question.data[0] == CHANNELS && dkv_redis_next_name(&names, &name) &&
               is_cheap(name)) {
        const dkv_roster *one = NULL;
        for (size_t at = 0; !err && (one = dkv_rosters_next(table, one, &at));) {
            redis->work_bytes += name.len * one->name.len;
            if (dkv_glob_matches(name, one->name) && count_visible(redis, databases, one))
                err = dkv_redis_add_name(to, one->name);
        }
    }
    return err;
}

/* ---- asking ---- */

dkv_slice dkv_redis_question_for_names(void) {
    static const uint8_t question[HEAD] = {MASTERS};
    return (dkv_slice){question, HEAD};
}

int dkv_redis_question_for_readers(const dkv_redis_sentinel *sentinel, dkv_buf *to) {
    static const uint8_t head[HEAD] = {READERS};
    size_t n = sentinel->n_readers;
    int err = dkv_buf_append(to, (dkv_slice){head, HEAD});
    for (size_t i = n < DKV_REDIS_READERS_TOLD ? n : DKV_REDIS_READERS_TOLD; !err && i--;) {
        uint8_t reader[8];
        dkv_put_le64(reader, sentinel->readers[i]);
        err = dkv_redis_add_name(to, (dkv_slice){reader, sizeof reader});
    }
    return err;
}

void dkv_redis_question_for_roll_call(uint16_t master, uint8_t to[DKV_REDIS_ROLL_CALL_BYTES]) {
    static const uint8_t head[HEAD] = {ROLL_CALL};
    memcpy(to, head, HEAD);
    dkv_put_le16(to + HEAD, master);
}

dkv_slice dkv_redis_question_for_hot_keys(void) {
    static const uint8_t question[HEAD] = {HOT_KEYS};
    return (dkv_slice){question, HEAD};
}

/* Fills subscriber.answers, or subscriber.refusal. Returns false if the command must wait. */
static bool ask(session *s, topic about, dkv_channel_kind kind, dkv_args names) {
    dkv_redis_subscriber *self = &s->subscriber;
    if (self->has_answers) return true;
    uint8_t head[HEAD] = {(uint8_t)about, (uint8_t)kind};
    unsigned databases = 0;
    dkv_buf question = {0};
    for (uint8_t i = 0; i < DKV_DATABASES; i++)
        databases |= (unsigned)dkv_redis_has_database(s, i) << i;
    dkv_put_le16(head + 2, (uint16_t)databases);
    dkv_redis_check(s, dkv_buf_append(&question, (dkv_slice){head, HEAD}));
    for (size_t i = 0; i < names.n; i++) {
        dkv_slice name = names.at[i];
        if (name.len > DKV_CHANNEL_MAX)
            name.len = DKV_CHANNEL_MAX + 1; /* still longer than any channel */
        dkv_redis_check(s, dkv_redis_add_name(&question, name));
    }
    dkv_publication asked = {.payload = dkv_buf_slice(&question), .kind = DKV_PUBLICATION_ASKS};
    if (!s->redis->is_standalone) {
        dkv_redis_check(s, dkv_redis_answer_question(s->redis, asked.payload, &self->answers));
    } else if (question.len > DKV_VALUE_MAX) {
        const char *error = "ERR the names have at most 1 MiB together";
        dkv_redis_check(s, dkv_buf_append(&self->refusal, dkv_slice_of(error)));
    } else {
        self->is_asking = true;
        s->in_flight++;
        s->redis->port->broadcast(s, DKV_REDIS_ASKS, &asked);
    }
    dkv_buf_free(&question);
    return !self->is_asking;
}

/* ---- the command ---- */

static int compare_names(const void *a, const void *b) {
    return dkv_name_cmp(*(const dkv_slice *)a, *(const dkv_slice *)b);
}

/* Answers with the different names in the answers, or with their number. */
static void put_names(session *s, bool only_counts) {
    dkv_slice all = dkv_buf_slice(&s->subscriber.answers), left = all, name;
    size_t n = 0, n_different = 0;
    while (dkv_redis_next_name(&left, &name)) n++;
    dkv_slice *names = calloc(n + 1, sizeof *names);
    s->is_broken |= !names;
    if (!names) return;
    for (size_t i = 0; i < n; i++) dkv_redis_next_name(&all, &names[i]);
    qsort(names, n, sizeof *names, compare_names);
    for (size_t i = 0; i < n; i++) {
        if (!only_counts && !dkv_redis_may_see_channel(s, names[i])) continue;
        if (!n_different || !dkv_slice_eq(names[i], names[n_different - 1]))
            names[n_different++] = names[i];
    }
    dkv_redis_begin(s);
    if (only_counts) {
        dkv_redis_number(s, (int64_t)n_different);
    } else {
        dkv_redis_array(s, n_different);
        for (size_t i = 0; i < n_different; i++) dkv_redis_bytes(s, names[i]);
    }
    free(names);
}

static bool list_channels(session *s, dkv_channel_kind kind, dkv_args args) {
    char why[DKV_DETAIL_MAX];
    dkv_slice pattern = args.n == 3 ? args.at[2] : dkv_slice_of("*");
    bool only_counts = kind == DKV_CHANNEL_PATTERN;
    if (!is_cheap(pattern)) {
        return dkv_redis_fail(
            s, "ERR this pattern has at most 64 bytes from its first * on, and 1,024 in all");
    }
    if (pattern.len > PATTERN_MAX &&
        !dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_LONG_PATTERNS))
        return dkv_redis_fail(s,
                              "ERR this pattern has at most 64 bytes until `dkv upgrade finish`");
    dkv_slice start = {pattern.data, dkv_glob_prefix(pattern)};
    if (!only_counts && !dkv_redis_may(s, DKV_REDIS_SUBSCRIBES, start, why))
        return dkv_redis_fail(s, "NOPERM %s", why);
    if (!ask(s, CHANNELS, kind, (dkv_args){&pattern, 1})) return false;
    if (!dkv_redis_pass_refusal(s)) put_names(s, only_counts);
    return true;
}

static bool count_subscribers(session *s, dkv_channel_kind kind, dkv_args args) {
    char why[DKV_DETAIL_MAX];
    const dkv_buf *answers = &s->subscriber.answers;
    dkv_args names = {args.at + 2, args.n - 2};
    for (size_t i = 0; i < names.n; i++) {
        if (!dkv_redis_may(s, DKV_REDIS_SUBSCRIBES, names.at[i], why))
            return dkv_redis_fail(s, "NOPERM %s", why);
    }
    if (!ask(s, COUNTS, kind, names)) return false;
    if (dkv_redis_pass_refusal(s)) return true;
    dkv_redis_begin(s);
    dkv_redis_array(s, 2 * names.n);
    for (size_t i = 0; i < names.n; i++) {
        int64_t sum = 0;
        for (size_t at = 4 * i; at + 4 <= answers->len; at += 4 * names.n)
            sum += dkv_le32(answers->data + at);
        dkv_redis_bytes(s, names.at[i]);
        dkv_redis_number(s, sum);
    }
    return true;
}

static bool begin_subcommand(session *s, dkv_args args) {
    if (dkv_redis_has(args, 1, "NUMSUB")) return count_subscribers(s, DKV_CHANNEL, args);
    if (dkv_redis_has(args, 1, "SHARDNUMSUB"))
        return count_subscribers(s, DKV_CHANNEL_SHARDED, args);
    bool is_sharded = dkv_redis_has(args, 1, "SHARDCHANNELS");
    if (is_sharded || dkv_redis_has(args, 1, "CHANNELS")) {
        if (args.n > 3) return dkv_redis_fail(s, DKV_REDIS_SYNTAX);
        return list_channels(s, is_sharded ? DKV_CHANNEL_SHARDED : DKV_CHANNEL, args);
    }
    return list_channels(s, DKV_CHANNEL_PATTERN, args); /* NUMPAT */
}

bool dkv_redis_pubsub(session *s, dkv_args args) {
    if (s->subscriber.is_asking || !begin_subcommand(s, args)) return false;
    dkv_redis_forget_reply(s);
    return true;
}

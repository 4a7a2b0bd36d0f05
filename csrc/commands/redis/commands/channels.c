/* SUBSCRIBE, PUBLISH and their relatives, see channels.h. */
#include <stdio.h>
#include <stdlib.h>

#include "base/glob.h"
#include "base/plant.h"
#include "redis/answers/inbox.h"
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"

#define LONG_NAME "ERR the name of a channel or a pattern has at most 1,024 bytes"
#define NO_CHANNELS "ERR this port has no channels"
#define PUSH_BYTES 96u       /* of a publication for a client, without its three strings */
#define PIPELINED_MAX 65536u /* bytes of a payload, which the node copies */
#define FOR_KEYS "__key"
#define KEYSPACE_CHANNEL "__keyspace@%u__:"
#define CHANNEL_TEXT 48u /* the channel of a notification, without its key */

typedef dkv_redis_session session;

static const struct {
    const char *subscribe, *unsubscribe, *message;
} words[] = {
    [DKV_CHANNEL] = {"subscribe", "unsubscribe", "message"},
    [DKV_CHANNEL_PATTERN] = {"psubscribe", "punsubscribe", "pmessage"},
    [DKV_CHANNEL_SHARDED] = {"ssubscribe", "sunsubscribe", "smessage"},
};

/* Of the command that begins. */
static dkv_channel_kind kind_of(const session *s) {
    if (s->own->flags & DKV_REDIS_IS_SHARDED) return DKV_CHANNEL_SHARDED;
    return s->own->flags & DKV_REDIS_HAS_PATTERNS ? DKV_CHANNEL_PATTERN : DKV_CHANNEL;
}

static dkv_rosters *table_of(const session *s, dkv_channel_kind kind) {
    return &s->redis->channels.tables[kind];
}

/* The beginning of all channels that the name stands for. */
static dkv_slice start_of(dkv_channel_kind kind, dkv_slice name) {
    if (kind == DKV_CHANNEL_PATTERN) name.len = dkv_glob_prefix(name);
    return name;
}

/* Whether this subscription is meant for keyspace notifications. */
static bool is_for_keys(dkv_channel_kind kind, dkv_slice name) {
    const size_t len = sizeof FOR_KEYS - 1;
    return kind != DKV_CHANNEL_SHARDED && name.len >= len && memcmp(name.data, FOR_KEYS, len) == 0;
}

/* Whether it can get any, like the pattern "*:expired". */
static bool hears_keys(dkv_channel_kind kind, dkv_slice name) {
    if (kind != DKV_CHANNEL_PATTERN) return is_for_keys(kind, name);
    return dkv_glob_may_match(name, dkv_slice_of(FOR_KEYS));
}

/* The user of the session, if that may have the subscription without a right for its name. */
static const dkv_user *reader_of(const session *s, dkv_channel_kind kind, dkv_slice name) {
    const dkv_user *user = s->caller ? s->caller->user : NULL;
    return user && !user->is_removed && user->read.n && is_for_keys(kind, name) ? user : NULL;
}

bool dkv_redis_may_see_channel(const session *s, dkv_slice name) {
    const dkv_user *user = reader_of(s, DKV_CHANNEL, name);
    for (uint8_t database = 0; user && database < DKV_DATABASES; database++) {
        char start[CHANNEL_TEXT];
        size_t len = (size_t)snprintf(start, sizeof start, KEYSPACE_CHANNEL, database);
        if (name.len < len || memcmp(name.data, start, len) != 0) continue;
        return dkv_user_has_database(user, database) &&
               dkv_prefixes_cover(&user->read, (dkv_slice){name.data + len, name.len - len});
    }
    return true;
}

/* Whether Sentinel clients expect events there. Only Lettuce has names without a sign. */
static bool is_for_events(dkv_channel_kind kind, dkv_slice name) {
    static const char *const names[] = {DKV_REDIS_SWITCH,
                                        "+slave",
                                        "+slave-reconf-done",
                                        "+sentinel",
                                        "+reboot",
                                        "+sdown",
                                        "-sdown",
                                        "+odown",
                                        "-odown",
                                        "+elected-leader",
                                        "+reset-master",
                                        "+convert-to-slave",
                                        "+role-change",
                                        "-role-change",
                                        "+fix-slave-config",
                                        "+failover-end",
                                        "+failover-end-for-timeout",
                                        "fix-slave-config",
                                        "failover-end",
                                        "failover-end-for-timeout"};
    if (kind != DKV_CHANNEL || !name.len) return false;
    if (name.data[0] != '+' && name.data[0] != '-' && name.data[0] != 'f') return false;
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        if (dkv_slice_eq(name, dkv_slice_of(names[i]))) return true;
    }
    return false;
}

static bool matches_events(dkv_slice pattern) {
    return dkv_glob_matches(pattern, dkv_slice_of(DKV_REDIS_SWITCH)) ||
           dkv_glob_matches(pattern, dkv_slice_of(DKV_REDIS_DOWN));
}

bool dkv_redis_has_followers(const dkv_redis *redis) {
    const dkv_rosters *tables = redis->channels.tables;
    const dkv_roster *one = NULL;
    for (size_t at = 0; (one = dkv_rosters_next(&tables[DKV_CHANNEL_PATTERN], one, &at));) {
        if (matches_events(one->name)) return true;
    }
    return dkv_rosters_find(&tables[DKV_CHANNEL], dkv_slice_of(DKV_REDIS_SWITCH)) ||
           dkv_rosters_find(&tables[DKV_CHANNEL], dkv_slice_of(DKV_REDIS_DOWN));
}

static int put_head(const session *s, dkv_buf *to, int64_t n, const char *word) {
    int err = dkv_resp_put_number(to, s->protocol == 3 ? '>' : '*', n);
    return err ? err : dkv_resp_put_string(to, dkv_slice_of(word));
}

/* ---- subscriptions ---- */

static dkv_roster_entry *find(const session *s, dkv_channel_kind kind, dkv_slice name) {
    const dkv_roster *roster = dkv_rosters_find(table_of(s, kind), name);
    return roster ? dkv_map_get(&s->subscriber.entries[kind], roster->number) : NULL;
}

/* The subscribers of a pattern share its cost and its place in the index. */
static void add_pattern(session *s, const dkv_roster *pattern) {
    dkv_redis_channels *all = &s->redis->channels;
    all->patterns_cost += dkv_glob_cost(pattern->name);
    all->bytes += dkv_pattern_index_bytes(pattern->name);
    dkv_redis_check(s, dkv_pattern_index_add(&all->patterns, pattern, s->redis->rand));
}

static void drop_pattern(session *s, const dkv_roster *pattern) {
    dkv_redis_channels *all = &s->redis->channels;
    all->patterns_cost -= dkv_glob_cost(pattern->name);
    all->bytes -= dkv_pattern_index_bytes(pattern->name);
    dkv_pattern_index_remove(&all->patterns, pattern);
}

static void add(session *s, dkv_channel_kind kind, dkv_slice name) {
    dkv_roster_entry *entry = calloc(1, sizeof *entry);
    if (!entry || dkv_rosters_add(table_of(s, kind), name, entry, s->redis->rand) ||
        dkv_map_set(&s->subscriber.entries[kind], entry->roster->number, entry)) {
        if (entry) dkv_rosters_remove(table_of(s, kind), entry);
        free(entry);
        s->is_broken = true;
        return;
    }
    entry->session = s;
    if (kind == DKV_CHANNEL_PATTERN && entry->roster->n == 1) add_pattern(s, entry->roster);
    s->subscriber.bytes += DKV_ROSTER_ENTRY_BYTES + name.len;
    s->redis->channels.bytes += DKV_ROSTER_ENTRY_BYTES + name.len;
    s->redis->channels.n_subscriptions++;
    s->redis->channels.n_hearing_keys += hears_keys(kind, name);
    s->subscriber.n_hearing_keys += hears_keys(kind, name);
    s->subscriber.n_for_keys += is_for_keys(kind, name);
    s->redis->sentinel.lacks_names |=
        kind == DKV_CHANNEL_PATTERN ? matches_events(name) : is_for_events(kind, name);
}

static void drop(session *s, dkv_channel_kind kind, dkv_roster_entry *entry) {
    dkv_map *entries = &s->subscriber.entries[kind];
    if (kind == DKV_CHANNEL_PATTERN && entry->roster->n == 1) drop_pattern(s, entry->roster);
    s->subscriber.bytes -= DKV_ROSTER_ENTRY_BYTES + entry->roster->name.len;
    s->redis->channels.bytes -= DKV_ROSTER_ENTRY_BYTES + entry->roster->name.len;
    s->redis->channels.n_subscriptions--;
    s->redis->channels.n_hearing_keys -= hears_keys(kind, entry->roster->name);
    s->subscriber.n_hearing_keys -= hears_keys(kind, entry->roster->name);
    s->subscriber.n_for_keys -= is_for_keys(kind, entry->roster->name);
    dkv_map_remove(entries, entry->roster->number);
    if (!entries->len) dkv_map_free(entries);
    dkv_rosters_remove(table_of(s, kind), entry);
    free(entry);
}

/* A confirmation is a push, which CLIENT REPLY does not suppress. `name` is NULL if there is none.
 * `ending`: subscriptions that no longer count. */
static void confirm(session *s, dkv_channel_kind kind, const char *word, const dkv_slice *name,
                    size_t ending) {
    const dkv_map *entries = s->subscriber.entries;
    size_t n = entries[DKV_CHANNEL].len + entries[DKV_CHANNEL_PATTERN].len;
    if (kind == DKV_CHANNEL_SHARDED) n = entries[kind].len;
    s->redis->work_bytes += DKV_ROSTER_ENTRY_BYTES;
    if (s->replies != DKV_REDIS_REPLIES_ON) s->to = dkv_inbox_target(s, false);
    dkv_redis_check(s, put_head(s, s->to, 3, word));
    if (name) {
        dkv_redis_bytes(s, *name);
    } else {
        dkv_redis_null(s);
    }
    dkv_redis_number(s, (int64_t)(n - ending));
}

static void drop_all(session *s, dkv_channel_kind kind, bool confirms) {
    const dkv_map *entries = &s->subscriber.entries[kind];
    for (size_t i = 0; entries->len;) {
        dkv_roster_entry *entry = entries->slots[i].value;
        if (entry && confirms) confirm(s, kind, words[kind].unsubscribe, &entry->roster->name, 1);
        if (entry) drop(s, kind, entry); /* another one may take this slot */
        i += !entry;
    }
}

void dkv_redis_channels_end(session *s) {
    for (dkv_channel_kind kind = 0; kind < DKV_CHANNEL_KINDS; kind++) drop_all(s, kind, false);
    dkv_inbox_free(s);
    dkv_redis_forget_reply(s);
}

/* Answers with an error unless the client may have all these subscriptions. Returns true if it did.
 */
static bool refuse(session *s, dkv_channel_kind kind, dkv_args args) {
    char why[DKV_DETAIL_MAX];
    size_t bytes = 0, cost = s->redis->channels.patterns_cost;
    for (const dkv_slice *name = args.at + 1; name < args.at + args.n; name++) {
        if (name->len > DKV_CHANNEL_MAX) return dkv_redis_fail(s, LONG_NAME);
        if (!is_for_events(kind, *name) && !reader_of(s, kind, *name) &&
            !dkv_redis_may(s, DKV_REDIS_SUBSCRIBES, start_of(kind, *name), why)) {
            return dkv_redis_fail(s, "NOPERM %s", why);
        }
        if (!find(s, kind, *name)) bytes += DKV_ROSTER_ENTRY_BYTES + name->len;
        if (kind == DKV_CHANNEL_PATTERN && !dkv_rosters_find(table_of(s, kind), *name)) {
            cost += dkv_glob_cost(*name);
            bytes += dkv_pattern_index_bytes(*name);
        }
    }
    const char *excess = NULL;
    if (cost > DKV_PATTERNS_COST_MAX)
        excess = "the patterns of this node would exceed 64 KiB, each counted from its first *";
    if (s->redis->channels.bytes + bytes > dkv_redis_subscriber_bytes(&s->redis->limits) / 2)
        excess = "those of this node would exceed half of limits.subscriber_memory";
    if (excess) dkv_redis_count_busy(s, "too many subscriptions: end some, or use another node");
    return excess && dkv_redis_fail(s, "OOM too many subscriptions: %s", excess);
}

/* Whether the node has said in this very call that it listens, or has refused. An earlier yes may
 * be out of date. */
static bool ask_to_listen(session *s) {
    dkv_redis_subscriber *self = &s->subscriber;
    if (!self->is_asking && !self->refusal.len) {
        self->is_asking = true;
        s->in_flight++;
        s->redis->port->broadcast(s, DKV_REDIS_LISTENS, NULL);
    }
    return !self->is_asking;
}

void dkv_redis_listen_reply(session *s, uint64_t id, const dkv_reply *reply) {
    char text[DKV_REDIS_ERROR_MAX];
    s->subscriber.is_asking = false;
    s->subscriber.has_answers = id == DKV_REDIS_ASKS;
    if (!reply->err) {
        dkv_redis_check(s, dkv_buf_append(&s->subscriber.answers, reply->value));
        return;
    }
    dkv_redis_describe(s, reply, false, text);
    dkv_redis_check(s, dkv_buf_append(&s->subscriber.refusal, dkv_slice_of(text)));
}

bool dkv_redis_pass_refusal(session *s) {
    dkv_buf *refusal = &s->subscriber.refusal;
    if (!refusal->len) return false;
    dkv_redis_fail(s, "%.*s", (int)refusal->len, (const char *)refusal->data);
    dkv_buf_free(refusal);
    return true;
}

void dkv_redis_forget_reply(session *s) {
    s->subscriber.has_answers = false;
    s->subscriber.part = s->subscriber.n_splits = 0;
    dkv_buf_free(&s->subscriber.answers);
    dkv_buf_free(&s->subscriber.refusal);
}

static bool refuse_in_queue(session *s) {
    return s->queue.is_open && dkv_redis_fail(s, "ERR Command not allowed inside a transaction");
}

bool dkv_redis_subscribe(session *s, dkv_args args) {
    dkv_channel_kind kind = kind_of(s);
    if (!s->redis->port->broadcast) return dkv_redis_fail(s, NO_CHANNELS);
    if (refuse_in_queue(s)) return true;
    if (!ask_to_listen(s)) return false;
    if (!dkv_redis_pass_refusal(s) && !refuse(s, kind, args)) {
        dkv_redis_begin(s);
        for (const dkv_slice *name = args.at + 1; name < args.at + args.n; name++) {
            if (!find(s, kind, *name)) add(s, kind, *name);
            confirm(s, kind, words[kind].subscribe, name, 0);
        }
    }
    return true;
}

bool dkv_redis_unsubscribe(session *s, dkv_args args) {
    dkv_channel_kind kind = kind_of(s);
    if (refuse_in_queue(s)) return true;
    dkv_redis_begin(s);
    if (args.n == 1 && !s->subscriber.entries[kind].len) {
        confirm(s, kind, words[kind].unsubscribe, NULL, 0);
    }
    if (args.n == 1) drop_all(s, kind, true);
    for (const dkv_slice *name = args.at + 1; name < args.at + args.n; name++) {
        dkv_roster_entry *entry = find(s, kind, *name);
        if (entry) drop(s, kind, entry);
        confirm(s, kind, words[kind].unsubscribe, name, 0);
    }
    return true;
}

/* ---- publishing ---- */

/* Clients send their passwords to the address in an event, so nobody may imitate one. But programs
 * for 0.2.0 may use these channels, so they are ordinary ones until the master has a name. */
static bool reserves_events(const dkv_redis *redis) {
    return redis->sentinel.listed[0] || redis->sentinel.names[0].len;
}

static bool is_like_event(const dkv_redis *redis, const dkv_publication *publication) {
    return reserves_events(redis) && !publication->is_sharded &&
           is_for_events(DKV_CHANNEL, publication->channel);
}

bool dkv_redis_refuse_channel(session *s, dkv_slice channel) {
    return channel.len > DKV_CHANNEL_MAX && dkv_redis_fail(s, LONG_NAME);
}

bool dkv_redis_add_publication(session *s, const dkv_redis_command *command, uint8_t database,
                               dkv_buf *list) {
    char why[DKV_DETAIL_MAX];
    dkv_publication publication = {.channel = command->args.at[1],
                                   .payload = command->args.at[2],
                                   .database = database,
                                   .is_sharded = dkv_redis_is(command, DKV_REDIS_IS_SHARDED)};
    return s->redis->port->broadcast && !is_like_event(s->redis, &publication) &&
           dkv_redis_may_in(s, database, DKV_REDIS_PUBLISHES, publication.channel, why) &&
           !dkv_publications_add(list, &publication);
}

/* Whether only other publications are due, whose order the node keeps. A long one must be the
 * first, for dkv_redis_is_publishing. */
static bool may_follow(session *s, const dkv_publication *publication) {
    return dkv_redis_slot_at(s, s->next_slot - 1)->kind == DKV_REDIS_RECEIVERS &&
           publication->payload.len <= PIPELINED_MAX &&
           dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_NUMBERED_MESSAGES);
}

/* It waits for earlier commands, so that subscribers find what the client has written before. */
bool dkv_redis_publish(session *s, dkv_args args) {
    dkv_publication publication = {args.at[1],
                                   args.at[2],
                                   s->database,
                                   kind_of(s) == DKV_CHANNEL_SHARDED,
                                   DKV_PUBLICATION_DELIVERS,
                                   NULL};
    if (!s->redis->port->broadcast) return dkv_redis_fail(s, NO_CHANNELS);
    if (dkv_redis_refuse_channel(s, publication.channel)) return true;
    if (is_like_event(s->redis, &publication))
        return dkv_redis_fail(s, "ERR only nodes publish on the channels of Sentinel");
    if (dkv_redis_has_due(s) && !may_follow(s, &publication)) return false;
    uint64_t id = s->next_slot;
    dkv_redis_slot *slot = dkv_redis_slot_add(s, DKV_REDIS_RECEIVERS);
    if (!slot) return true;
    slot->writes = true; /* no client may repeat the pipeline on its own */
    s->n_writes++;
    s->in_flight++;
    s->redis->work_bytes += publication.payload.len + DKV_REDIS_COMMAND_BYTES;
    s->redis->port->broadcast(s, id, &publication);
    return true;
}

bool dkv_redis_is_publishing(const session *s) {
    return dkv_redis_has_due(s) && dkv_redis_slot_at(s, s->first_slot)->kind == DKV_REDIS_RECEIVERS;
}

/* ---- delivering ---- */

typedef enum hearing { HEARS, IS_LEFT_OUT, HAS_LOST_RIGHT } hearing;

/* `key`: that of a notification, or NULL; likewise below. */
static hearing hearing_of(session *s, dkv_channel_kind kind, dkv_slice name,
                          const dkv_publication *p, const dkv_slice *key) {
    char why[DKV_DETAIL_MAX];
    bool is_event = is_like_event(s->redis, p); /* only the node itself gets so far with one */
    if (s->closes || s->is_broken) return IS_LEFT_OUT;
    if (!is_event && !dkv_redis_has_database(s, p->database)) return IS_LEFT_OUT;
    const dkv_user *reader = reader_of(s, kind, name);
    if (reader && !key && !dkv_prefixes_cover(&reader->read, start_of(kind, name)))
        return IS_LEFT_OUT;
    bool is_hidden =
        key && !dkv_redis_may_hear(s, p->database, *key) && !DKV_PLANTED(LEAK_KEY_NAME);
    if (is_event || reader || dkv_redis_may(s, DKV_REDIS_SUBSCRIBES, start_of(kind, name), why))
        return is_hidden ? IS_LEFT_OUT : HEARS;
    return is_for_events(kind, name) ? IS_LEFT_OUT : HAS_LOST_RIGHT; /* events need no right */
}

/* Returns whether the session counts as a receiver. */
typedef bool visitor(session *s, dkv_channel_kind kind, dkv_slice name, const dkv_publication *p,
                     const dkv_slice *key);

static bool would_hear(session *s, dkv_channel_kind kind, dkv_slice name, const dkv_publication *p,
                       const dkv_slice *key) {
    return hearing_of(s, kind, name, p, key) == HEARS;
}

static bool push(session *s, dkv_channel_kind kind, dkv_slice name, const dkv_publication *p,
                 const dkv_slice *key) {
    const dkv_redis_port *port = s->redis->port;
    size_t len = PUSH_BYTES + name.len + p->channel.len + (p->pooled ? 0 : p->payload.len);
    hearing verdict = hearing_of(s, kind, name, p, key);
    if (verdict == IS_LEFT_OUT) return false;
    if (verdict == HAS_LOST_RIGHT) {
        s->closes = true;
    } else if ((port->may_push && !port->may_push(s, len)) ||
               (p->pooled && !dkv_inbox_has_room(s, p->pooled))) {
        s->redis->channels.n_slow++;
        s->is_broken = true;
    } else {
        dkv_buf *to = dkv_inbox_target(s, p->pooled);
        bool is_pattern = kind == DKV_CHANNEL_PATTERN;
        s->is_broken =
            (to->cap ? dkv_buf_reserve(to, len) : dkv_buf_enlarge(to, len)) ||
            put_head(s, to, 3 + is_pattern, words[kind].message) ||
            (is_pattern && dkv_resp_put_string(to, name)) || dkv_resp_put_string(to, p->channel) ||
            (p->pooled ? dkv_inbox_add_long(s, p->pooled) : dkv_resp_put_string(to, p->payload));
        s->redis->work_bytes += len;
    }
    dkv_redis_wake(s);
    return !s->closes && !s->is_broken;
}

static uint32_t visit_roster(visitor *visit, const dkv_roster *roster, dkv_channel_kind kind,
                             const dkv_publication *publication, const dkv_slice *key) {
    uint32_t n = 0;
    for (const dkv_roster_entry *entry = roster ? roster->first : NULL; entry;
         entry = entry->next) {
        n += visit(entry->session, kind, roster->name, publication, key);
    }
    return n;
}

static uint32_t visit_subscribers(visitor *visit, dkv_redis *redis,
                                  const dkv_publication *publication, const dkv_slice *key) {
    const dkv_rosters *tables = redis->channels.tables;
    const dkv_pattern_index *patterns = &redis->channels.patterns;
    dkv_channel_kind kind = publication->is_sharded ? DKV_CHANNEL_SHARDED : DKV_CHANNEL;
    dkv_slice channel = publication->channel;
    uint32_t n =
        visit_roster(visit, dkv_rosters_find(&tables[kind], channel), kind, publication, key);
    dkv_pattern_search search = {.channel = channel};
    const dkv_roster *one;
    while (kind == DKV_CHANNEL && (one = dkv_pattern_index_next(patterns, &search))) {
        redis->work_bytes += one->name.len + dkv_glob_cost(one->name) * channel.len;
        if (dkv_glob_matches(one->name, channel)) {
            n += visit_roster(visit, one, DKV_CHANNEL_PATTERN, publication, key);
        }
    }
    return n;
}

uint32_t dkv_redis_count_receivers(dkv_redis *redis, const dkv_publication *publication) {
    if (is_like_event(redis, publication)) return 0;
    return visit_subscribers(would_hear, redis, publication, NULL);
}

static uint32_t deliver(dkv_redis *redis, const dkv_publication *publication,
                        const dkv_slice *key) {
    uint32_t n = visit_subscribers(push, redis, publication, key);
    redis->channels.n_delivered += n;
    return n;
}

static void notify(dkv_redis *redis, const dkv_notification *one) {
    char text[CHANNEL_TEXT + DKV_KEY_MAX];
    const char *name = dkv_notification_name(one->kind);
    dkv_publication p = {.database = one->database};
    if (one->channels & DKV_CLASS_KEYSPACE) {
        size_t len = (size_t)snprintf(text, CHANNEL_TEXT, KEYSPACE_CHANNEL, one->database);
        memcpy(text + len, one->key.data, one->key.len);
        p.channel = (dkv_slice){(const uint8_t *)text, len + one->key.len};
        p.payload = dkv_slice_of(name);
        deliver(redis, &p, &one->key);
    }
    if (one->channels & DKV_CLASS_KEYEVENT) {
        snprintf(text, CHANNEL_TEXT, "__keyevent@%u__:%s", one->database, name);
        p.channel = dkv_slice_of(text);
        p.payload = one->key;
        deliver(redis, &p, &one->key);
    }
}

static void notify_all(dkv_redis *redis, dkv_slice list) {
    dkv_notification one;
    while (redis->channels.n_hearing_keys && dkv_notifications_next(&list, &one)) {
        if (dkv_renewals_admit(&redis->channels.renewals, &one)) notify(redis, &one);
    }
}

static void close_for_loss(session *s) {
    s->closes = true;
    s->redis->channels.n_missing++;
    dkv_redis_wake(s);
}

static void close_for_gap(dkv_redis *redis) {
    for (session *s = redis->sessions; s && redis->channels.n_hearing_keys; s = s->next) {
        const dkv_redis_subscriber *self = &s->subscriber;
        size_t n = redis->channels.has_notifications ? self->n_hearing_keys : self->n_for_keys;
        if (!s->closes && n) close_for_loss(s);
    }
}

uint32_t dkv_redis_deliver(dkv_redis *redis, const dkv_publication *publication) {
    if (publication->kind == DKV_PUBLICATION_NOTIFIES) notify_all(redis, publication->payload);
    if (publication->kind == DKV_PUBLICATION_GAP) close_for_gap(redis);
    if (publication->kind || is_like_event(redis, publication)) return 0;
    return deliver(redis, publication, NULL);
}

void dkv_redis_push_event(dkv_redis *redis, const dkv_publication *event) {
    deliver(redis, event, NULL);
}

/* Whether the session has a subscription for anything but events, which come from this node. */
static bool hears_other_nodes(const session *s) {
    const dkv_map *entries = &s->subscriber.entries[DKV_CHANNEL];
    if (!reserves_events(s->redis)) return s->subscriber.bytes;
    for (size_t i = 0; i < entries->cap; i++) {
        const dkv_roster_entry *entry = entries->slots[i].value;
        if (entry && !is_for_events(DKV_CHANNEL, entry->roster->name)) return true;
    }
    return s->subscriber.entries[DKV_CHANNEL_PATTERN].len ||
           s->subscriber.entries[DKV_CHANNEL_SHARDED].len;
}

bool dkv_redis_only_follows(const session *s) {
    return s->subscriber.bytes && !hears_other_nodes(s);
}

void dkv_redis_miss(dkv_redis *redis) {
    for (session *s = redis->sessions; s && redis->channels.bytes; s = s->next) {
        if (!s->closes && hears_other_nodes(s)) close_for_loss(s);
    }
}

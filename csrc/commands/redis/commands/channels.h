/* Publish and subscribe for the sessions of one node. pubsub/broadcast.h has the promise, and the
 * part between nodes.
 *
 * Channels belong to no database. Their names count as keys for the rights: a client publishes
 * where it may write, and subscribes where it may read. It hears only publishers in databases that
 * it may use.
 *
 * Keyspace notifications reach every subscription that matches, if its user may read the key. Any
 * user who may read some key can subscribe to a name that begins with "__key". That brings what
 * clients publish there only if the user has the right for the channel.
 *
 * A crash counts as a gap even while notifications are off. So a gap closes the subscribers of
 * other patterns, such as "*", only if the node knows that notifications are in use. */
#ifndef DKV_REDIS_CHANNELS_H
#define DKV_REDIS_CHANNELS_H

#include "model/publication.h"
#include "redis/answers/roster.h"
#include "redis/commands/pattern_index.h"
#include "redis/commands/renewals.h"

/* The dkv_glob_cost of all different patterns: a publication may have to try them all. */
#define DKV_PATTERNS_COST_MAX 65536u

struct dkv_redis;

typedef enum dkv_channel_kind {
    DKV_CHANNEL,
    DKV_CHANNEL_PATTERN,
    DKV_CHANNEL_SHARDED,
    DKV_CHANNEL_KINDS,
} dkv_channel_kind;

/* The subscriptions of all sessions. */
typedef struct dkv_redis_channels {
    dkv_rosters tables[DKV_CHANNEL_KINDS];
    dkv_pattern_index patterns;
    size_t bytes; /* names, DKV_ROSTER_ENTRY_BYTES each, and the index; at most half of the pool */
    size_t patterns_cost;
    dkv_renewals renewals;
    bool has_notifications; /* they are on; the owner sets it before it delivers a gap */
    int64_t notified_ns;    /* for the owner: when the latest one has come */
    uint64_t n_subscriptions;
    uint64_t n_hearing_keys; /* those of them that can get notifications */
    uint64_t n_delivered;    /* since the start, like the next two */
    uint64_t n_slow;         /* subscribers that were closed because they did not read ... */
    uint64_t n_missing;      /* ... or might have missed something */
} dkv_redis_channels;

/* Those of one session. */
typedef struct dkv_redis_subscriber {
    dkv_map entries[DKV_CHANNEL_KINDS]; /* by the number of their roster */
    size_t bytes;                       /* 0: it has none */
    size_t n_hearing_keys;              /* see dkv_redis_channels */
    size_t n_for_keys;                  /* those of them whose name begins with "__key" */
    dkv_buf inbox;                      /* see inbox.h, like the next one */
    struct dkv_inbox_long *longs;
    bool is_asking;   /* whether the node listens, or what all nodes answer */
    dkv_buf refusal;  /* the node's error; empty: none */
    bool has_answers; /* to a question of PUBSUB or CLIENT LIST ... */
    dkv_buf answers;  /* ... which these are */
    uint16_t part;    /* of CLIENT LIST: the next one to ask for ... */
    uint8_t n_splits; /* ... and how often it has begun again with smaller ones */
} dkv_redis_subscriber;

/* See dkv_effects.deliver and dkv_effects.miss. A step of the node may call them. */
uint32_t dkv_redis_deliver(struct dkv_redis *redis, const dkv_publication *publication);
void dkv_redis_miss(struct dkv_redis *redis);

/* How many subscribers of this node would get the publication. */
uint32_t dkv_redis_count_receivers(struct dkv_redis *redis, const dkv_publication *publication);

/* See dkv_effects.answer, and pubsub.c for the format. */
int dkv_redis_answer_question(struct dkv_redis *redis, dkv_slice question, dkv_buf *to);

/* The question for the names of the master, whose answers dkv_redis_learn_names takes. */
dkv_slice dkv_redis_question_for_names(void);

/* The question for the hot keys, see load.c. */
dkv_slice dkv_redis_question_for_hot_keys(void);

#endif

/* Keyspace notifications: what has happened to a key, such as `del` or `expired`. The manual says
 * "event", as Redis does; in the code, that word belongs to the input of a node.
 * replica/notifier.h has the rules.
 *
 * A list is one notification after the other:
 *
 *     kind        1   a dkv_notification_kind
 *     database    1
 *     channels    1   DKV_CLASS_KEYSPACE and DKV_CLASS_KEYEVENT; 0 until the settings have decided
 *     key length  2   little-endian, 1 to DKV_KEY_MAX
 *     key
 *     stamp       8   only if `channels` has the bit 128, at feature level 5 */
#ifndef DKV_MODEL_NOTIFICATION_H
#define DKV_MODEL_NOTIFICATION_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"

/* ---- the setting notify-keyspace-events ---- */

/* A bit for each of its letters. Nodes send each other these numbers. */
typedef uint16_t dkv_classes;
enum {
    DKV_CLASS_KEYSPACE = 1,   /* K: on the channel of the key */
    DKV_CLASS_KEYEVENT = 2,   /* E: on the channel of the kind */
    DKV_CLASS_GENERIC = 4,    /* g */
    DKV_CLASS_STRING = 8,     /* $ */
    DKV_CLASS_LIST = 16,      /* l */
    DKV_CLASS_SET = 32,       /* s */
    DKV_CLASS_HASH = 64,      /* h */
    DKV_CLASS_ZSET = 128,     /* z */
    DKV_CLASS_EXPIRED = 256,  /* x */
    DKV_CLASS_EVICTED = 512,  /* e */
    DKV_CLASS_STREAM = 1024,  /* t */
    DKV_CLASS_MODULE = 2048,  /* d: dkv has no modules, so nothing belongs to it */
    DKV_CLASSES_CHANNELS = 3, /* K and E */
    DKV_CLASSES_ALL = 4092,   /* A: all but these two */
};

#define DKV_CLASSES_TEXT 16u

/* Returns NULL, or a static sentence that says why the letters are refused. */
const char *dkv_classes_parse(dkv_slice letters, dkv_classes *out);

/* Writes the letters as CONFIG GET answers them, and returns `text`. */
const char *dkv_classes_text(dkv_classes classes, char text[DKV_CLASSES_TEXT]);

/* The classes that a setting turns on: none unless it has K or E. */
static inline dkv_classes dkv_classes_on(dkv_classes setting) {
    return setting & DKV_CLASSES_CHANNELS ? setting & DKV_CLASSES_ALL : 0;
}

/* ---- kinds ---- */

/* X(kind, name, class). Nodes send each other the places, so a new row comes last. */
#define DKV_NOTIFICATION_KINDS(X)                             \
    X(DEL, "del", GENERIC)                                    \
    X(EXPIRE, "expire", GENERIC)                              \
    X(PERSIST, "persist", GENERIC)                            \
    X(RENAME_FROM, "rename_from", GENERIC)                    \
    X(RENAME_TO, "rename_to", GENERIC)                        \
    X(MOVE_FROM, "move_from", GENERIC)                        \
    X(MOVE_TO, "move_to", GENERIC)                            \
    X(COPY_TO, "copy_to", GENERIC)                            \
    X(SET, "set", STRING)                                     \
    X(SETRANGE, "setrange", STRING)                           \
    X(INCRBY, "incrby", STRING)                               \
    X(INCRBYFLOAT, "incrbyfloat", STRING)                     \
    X(APPEND, "append", STRING)                               \
    X(SETBIT, "setbit", STRING)                               \
    X(PFADD, "pfadd", STRING)                                 \
    X(LPUSH, "lpush", LIST)                                   \
    X(RPUSH, "rpush", LIST)                                   \
    X(LPOP, "lpop", LIST)                                     \
    X(RPOP, "rpop", LIST)                                     \
    X(LINSERT, "linsert", LIST)                               \
    X(LSET, "lset", LIST)                                     \
    X(LREM, "lrem", LIST)                                     \
    X(LTRIM, "ltrim", LIST)                                   \
    X(SORTSTORE, "sortstore", LIST)                           \
    X(SADD, "sadd", SET)                                      \
    X(SREM, "srem", SET)                                      \
    X(SPOP, "spop", SET)                                      \
    X(SINTERSTORE, "sinterstore", SET)                        \
    X(SUNIONSTORE, "sunionstore", SET)                        \
    X(SDIFFSTORE, "sdiffstore", SET)                          \
    X(HSET, "hset", HASH)                                     \
    X(HINCRBY, "hincrby", HASH)                               \
    X(HINCRBYFLOAT, "hincrbyfloat", HASH)                     \
    X(HDEL, "hdel", HASH)                                     \
    X(ZADD, "zadd", ZSET)                                     \
    X(ZINCR, "zincr", ZSET)                                   \
    X(ZREM, "zrem", ZSET)                                     \
    X(ZREMRANGEBYSCORE, "zremrangebyscore", ZSET)             \
    X(ZREMRANGEBYRANK, "zremrangebyrank", ZSET)               \
    X(ZREMRANGEBYLEX, "zremrangebylex", ZSET)                 \
    X(ZPOPMIN, "zpopmin", ZSET)                               \
    X(ZPOPMAX, "zpopmax", ZSET)                               \
    X(ZINTERSTORE, "zinterstore", ZSET)                       \
    X(ZUNIONSTORE, "zunionstore", ZSET)                       \
    X(ZDIFFSTORE, "zdiffstore", ZSET)                         \
    X(ZRANGESTORE, "zrangestore", ZSET)                       \
    X(GEORADIUSSTORE, "georadiusstore", ZSET)                 \
    X(GEOSEARCHSTORE, "geosearchstore", ZSET)                 \
    X(XADD, "xadd", STREAM)                                   \
    X(XTRIM, "xtrim", STREAM)                                 \
    X(XDEL, "xdel", STREAM)                                   \
    X(XSETID, "xsetid", STREAM)                               \
    X(XGROUP_CREATE, "xgroup-create", STREAM)                 \
    X(XGROUP_CREATECONSUMER, "xgroup-createconsumer", STREAM) \
    X(XGROUP_DELCONSUMER, "xgroup-delconsumer", STREAM)       \
    X(XGROUP_DESTROY, "xgroup-destroy", STREAM)               \
    X(XGROUP_SETID, "xgroup-setid", STREAM)                   \
    X(EXPIRED, "expired", EXPIRED)                            \
    X(EVICTED, "evicted", EVICTED)                            \
    X(HEXPIRE, "hexpire", HASH)                               \
    X(HPERSIST, "hpersist", HASH)                             \
    X(HEXPIRED, "hexpired", HASH)                             \
    X(RESTORE, "restore", GENERIC)

typedef enum dkv_notification_kind {
    DKV_NOTIFY_NOTHING,
#define DKV_X(kind, name, class) DKV_NOTIFY_##kind,
    DKV_NOTIFICATION_KINDS(DKV_X)
#undef DKV_X
} dkv_notification_kind;

/* Static. */
const char *dkv_notification_name(dkv_notification_kind kind);

/* 0 for NOTHING. */
dkv_classes dkv_notification_class(dkv_notification_kind kind);

/* ---- lists ---- */

#define DKV_NOTIFICATION_HEAD 5u
#define DKV_NOTIFICATIONS_BYTES_MAX 8388608u /* of one list */

typedef struct dkv_notification {
    dkv_notification_kind kind;
    uint8_t database;
    dkv_slice key; /* borrows */
    uint8_t channels;
    uint64_t stamp; /* the time in the version of its write (redis/commands/renewals.h); 0: none */
} dkv_notification;

/* A list that grows. All zero: an empty one that takes nothing. */
typedef struct dkv_notifications {
    dkv_classes wanted;
    dkv_classes lost; /* the classes of those for which it had no room */
    dkv_buf list;
} dkv_notifications;

/* Appends the notification if its class is wanted, and if clients can use its database. */
void dkv_notifications_add(dkv_notifications *to, dkv_notification one);

/* Takes the first notification from any bytes. False: there is none. */
bool dkv_notifications_next(dkv_slice *list, dkv_notification *out);

/* Takes the answer NOTIFICATIONS, which comes before all others, from valid answers. Returns its
 * list, whose `data` is NULL if there is no such answer. */
dkv_slice dkv_notifications_take(dkv_slice *answers);

#endif

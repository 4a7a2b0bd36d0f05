/* What the commands of campaign/workloads/typed.h should do. This model shares no code with
 * value/, so that campaigns also find the bugs there. Items are single letters. A string may
 * be long, but only a few of its bytes are not zero. */
#ifndef DKV_CAMPAIGN_TYPED_MODEL_H
#define DKV_CAMPAIGN_TYPED_MODEL_H

#include "model/commands.h"

#define DKV_TYPED_CLIENTS 4u
#define DKV_TYPED_COMMANDS_MAX 3u /* in one operation */
#define DKV_TYPED_ITEMS_MAX 64u
#define DKV_TYPED_TEXT_MAX 400u
#define DKV_TYPED_FIELDS 2u
#define DKV_TYPED_STRING_MAX 32768u
#define DKV_TYPED_PART_BYTES 6u

typedef enum dkv_typed_verb {
    DKV_DO_RPUSH,
    DKV_DO_LPOP,
    DKV_DO_LRANGE,
    DKV_DO_SCRIPT, /* these two are in workloads/scripts.h */
    DKV_DO_READ_SCRIPT,
    DKV_DO_HSET, /* the field is `a` or `b`, depending on the item */
    DKV_DO_HDEL,
    DKV_DO_HGETALL,
    DKV_DO_HSET_TOO_MUCH, /* also sets another field, to a value that cannot fit */
    DKV_DO_HSETEX,
    DKV_DO_HPEXPIRE,
    DKV_DO_HPERSIST,
    DKV_DO_APPEND,
    DKV_DO_GETDEL,
    DKV_DO_GETRANGE,
    DKV_DO_GET_PART, /* a GETRANGE of DKV_TYPED_PART_BYTES */
    DKV_DO_SETRANGE, /* writes the item twice */
    DKV_DO_SETBIT,   /* sets the highest bit of a byte */
    DKV_DO_SETNX,
    DKV_DO_DEL,
    DKV_DO_TYPE,
    DKV_DO_PEXPIRE,
} dkv_typed_verb;

typedef struct dkv_typed_command {
    dkv_typed_verb verb;
    char item;
    uint8_t variant; /* of a script */
    uint16_t offset; /* in a string */
} dkv_typed_command;

static inline char dkv_typed_field(char item) {
    return (char)('a' + item % 2);
}

static inline bool dkv_typed_writes(dkv_typed_verb verb) {
    return verb != DKV_DO_LRANGE && verb != DKV_DO_HGETALL && verb != DKV_DO_GETRANGE &&
           verb != DKV_DO_TYPE && verb != DKV_DO_GET_PART && verb != DKV_DO_READ_SCRIPT;
}

/* Commands that must be atomic, and their answers. Without commands it is a WATCH. */
typedef struct dkv_typed_op {
    uint8_t client;
    uint8_t turn;    /* from 1 on: the order in which the clients of the key have sent them */
    bool is_watched; /* they run only if the key is as it was at the client's WATCH */
    unsigned n;
    dkv_typed_command commands[DKV_TYPED_COMMANDS_MAX];
    char answers[DKV_TYPED_TEXT_MAX]; /* see dkv_typed_note */
} dkv_typed_op;

/* Adds a word for an answer that is no array: a number, the bytes, `-` for nil, `!` for an error.
 * Bytes that include a zero become their checksum. */
void dkv_typed_note(char text[DKV_TYPED_TEXT_MAX], dkv_answer answer);

/* A key between two operations. All zero: absent. It has no padding. */
typedef struct dkv_typed_state {
    char type;        /* 'l'ist, 'h'ash, 's'tring; 0: none */
    uint8_t n;        /* items; a hash has two, of which one may be 0 */
    uint8_t expiring; /* a bit for each field with an expiry time */
    uint8_t watching; /* a bit for each client: nothing has changed since its WATCH */
    uint8_t turns[DKV_TYPED_CLIENTS]; /* of their latest operations that were answered */
    char items[DKV_TYPED_ITEMS_MAX];
    uint16_t offsets[DKV_TYPED_ITEMS_MAX]; /* of the items of a string */
} dkv_typed_state;

typedef enum dkv_typed_effect {
    DKV_TYPED_MISFIT, /* the operation cannot take place now */
    DKV_TYPED_KEEPS_END,
    DKV_TYPED_LOSES_END,
    DKV_TYPED_SETS_END,
} dkv_typed_effect;

/* The model knows no time, so its caller keeps the lifetimes. These have a bit for each field. */
typedef struct dkv_typed_fields {
    uint8_t expired; /* the operation takes them for expired */
    uint8_t renewed; /* the result: it has given them an expiry time */
} dkv_typed_fields;

/* Lets the operation take place. Unless `is_present`, it takes the value for expired. */
dkv_typed_effect dkv_typed_apply(const dkv_typed_op *op, bool has_answers, bool is_present,
                                 dkv_typed_fields *fields, dkv_typed_state *key);

#endif

/* Commands on the values of keys, with the names, arguments and answers of Redis 7.4.
 *
 * A command is a pure function of its arguments, the value, and the context. It knows nothing of
 * replicas, rounds or connections, so a round may run it again before it sends its record. A
 * command that fails answers with an error, and leaves the value as it was. A collection that
 * becomes empty is absent. */
#ifndef DKV_VALUE_VALUE_H
#define DKV_VALUE_VALUE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/rand.h"
#include "model/commands.h"
#include "model/field_ends.h"
#include "model/notification.h"
#include "model/record.h"
#include "value/limits.h"
#include "value/writes.h"

/* The value of a key between two commands. All zero: the key is absent, or has expired. */
typedef struct dkv_value {
    bool is_present;
    dkv_type type;       /* as in a record, so it may be that of a root */
    dkv_slice bytes;     /* borrows from the caller or from `own` */
    uint64_t expires_ms; /* in ms since 1970; 0: never */
    uint64_t ttl_ms;     /* not 0: a command has computed expires_ms from this time to live */
    bool has_changed;    /* commands only set this and the next field; the caller resets them */
    bool has_new_end;    /* a command has set or removed the end, or deleted the key */
    dkv_buf own;         /* commands change these bytes in place */
    dkv_slice checked;   /* private: the bytes that are known to be a valid collection */
    uint64_t work;       /* commands add what they have cost. A unit takes about a nanosecond */
} dkv_value;

void dkv_value_free(dkv_value *value);

/* Takes `result`, a copy of the value whose bytes are its own ones or still those of `value`. */
void dkv_value_adopt(dkv_value *value, dkv_value *result);

/* The end of the key as clients know it. That of a hash's record may be earlier (value/fields.h).
 */
static inline uint64_t dkv_value_own_end(const dkv_value *value) {
    return dkv_own_end(value->type, value->bytes, value->expires_ms);
}

/* Sets that end for a present key, and expires_ms to the end of its record. NO_MEMORY. */
int dkv_value_set_own_end(dkv_value *value, uint64_t end);

/* Whether the bytes are a value of this type, see value/items.h. Values from clients must pass
 * before they are stored. */
bool dkv_value_is_valid(dkv_type type, dkv_slice bytes);

/* A row of the table in types.c. */
typedef struct dkv_type_facts {
    const char *name;      /* as TYPE answers it */
    const char *noun;      /* for people */
    const char *no_string; /* the sentence for a request that needs a string */
    const char *length;    /* the command that answers 0 for an absent key, or else its size */
    const char *in_parts;  /* what to use if a command would handle too many of its items */
    uint8_t level;         /* the feature level from which a record may have this type */
    /* OBJECT ENCODING of a collection: `compact` up to so many short items, else `loose`. */
    uint16_t compact_max;
    const char *compact, *loose;
} dkv_type_facts;

extern const dkv_type_facts dkv_types[DKV_TYPE_LAST + 1];

/* The name in its row, also for a root, or "unknown". */
const char *dkv_type_name(dkv_type type);

typedef enum dkv_lack_kind {
    DKV_LACKS_NOTHING,
    DKV_LACKS_KEY,      /* the value of `key` in `database` */
    DKV_LACKS_KEYSPACE, /* a script lists keys or publishes, and is in no transaction */
} dkv_lack_kind;

/* The first thing that a command has needed and its context does not have. Such a command stops,
 * and its answer is useless. The caller may run it again with a context that has more. Only `kind`
 * needs a first value. */
typedef struct dkv_lack {
    dkv_lack_kind kind;
    uint8_t database;
    size_t key_len;
    uint8_t key[DKV_KEY_MAX];
} dkv_lack;

static inline dkv_slice dkv_lack_key(const dkv_lack *lack) {
    return (dkv_slice){lack->key, lack->key_len};
}

/* Copies the key. Does nothing if `lack` is NULL, or has a kind already. */
void dkv_lack_note(dkv_lack *lack, dkv_lack_kind kind, uint8_t database, dkv_slice key);

/* The latest limit that has stopped a request. The run of such a script is costly and changes
 * nothing, so a later run of the request on the same values only repeats its error. The request
 * keeps this between its runs; it begins as all zero. */
typedef struct dkv_stop {
    bool is_current;   /* the latest run has met it. Scripts set it; the caller resets it */
    bool is_too_large; /* see dkv_answers; only for a light request */
    uint64_t inputs;   /* a checksum of the script's arguments and values; 0: it must run again */
    uint64_t work;     /* that it has cost */
    char code[16];     /* the first word of its error ... */
    char message[320]; /* ... and the rest */
} dkv_stop;

/* NULL if no limit has stopped the latest run, or one that may pass, such as a lack of memory. */
static inline const char *dkv_stop_why(const dkv_stop *stop) {
    bool lasts = stop->is_current && !stop->is_too_large;
    return lasts && strcmp(stop->code, "ERR") == 0 ? stop->message : NULL;
}

/* Makes `stop` current, with this error. `lead` comes between its first word and the rest. */
void dkv_stop_note(dkv_stop *stop, dkv_slice error, const char *lead);

typedef struct dkv_context dkv_context;
typedef struct dkv_keyspace dkv_keyspace;
struct dkv_pages;

/* Runs a command, and adds one answer. */
typedef void dkv_command_run(const dkv_context *context, dkv_args args, dkv_value *value,
                             dkv_answers *answers);

/* Everything else that a command may depend on. */
struct dkv_context {
    dkv_slice key; /* whose value this is */
    uint64_t now_ms;
    uint64_t *time_us;            /* the TIME of the next script, which adds one; NULL: now_ms */
    dkv_field_clock *field_clock; /* NULL: fields expire by now_ms */
    dkv_rand *rand;
    dkv_command_run *run_script; /* for EVAL and EVAL_RO; NULL: this build has no interpreter */
    uint8_t database;            /* of the key */
    dkv_keyspace *keyspace;      /* the other keys, see value/keyspace.h; NULL: there are none */
    uint8_t feature_level;       /* of the cluster: scripts cannot call later commands */
    uint8_t known_level;     /* not 0: the real one, if the caller leaves that check to others */
    dkv_lack *lack;          /* commands write it; NULL: the caller would not run them again */
    struct dkv_pages *pages; /* see value/pages.h; NULL: all collections stay flat */
    dkv_buf *publications;   /* of scripts, see model/publication.h; only in a transaction, ... */
    dkv_slice grant;         /* ... which has the rights of its user */
    dkv_stop *stop;          /* scripts read and write it; NULL: each run is the first one */
    dkv_writes *writes;      /* all commands add themselves; may be NULL */
    dkv_notifications *notifications; /* commands add theirs; NULL: nobody wants them */
    uint8_t weight;                   /* a dkv_weight */
    dkv_budget *budget;               /* only for a heavy request */
    struct dkv_audience *audience;    /* for PUBLISH in scripts; NULL: it returns 0 */
};

static inline const dkv_limits *dkv_limits_of(const dkv_context *context) {
    return &dkv_limits_by_weight[context->weight];
}

/* Whether the request runs again as a heavy one if it is too large. */
static inline bool dkv_is_light(const dkv_context *context) {
    return context->weight == DKV_WEIGHT_LIGHT || context->weight == DKV_WEIGHT_TINY;
}

#define DKV_ANY_TYPE (-1)

typedef struct dkv_call dkv_call;

/* Which arguments are keys. The first one is at dkv_command.key_at. */
typedef enum dkv_key_places {
    DKV_KEYS_ONE,
    DKV_KEYS_TWO,
    DKV_KEYS_REST,
    DKV_KEYS_PAIRS,    /* every other argument */
    DKV_KEYS_BUT_LAST, /* the last argument is a timeout */
    DKV_KEYS_COUNTED,  /* their number is before the first one */
    DKV_KEYS_TARGET,   /* one key, a number, and so many further keys */
    DKV_KEYS_SORT,     /* one key, and that after the option STORE or STOREDIST */
    DKV_KEYS_COPY,     /* two keys; the option DB concerns the second one */
    DKV_KEYS_MOVE,     /* one key, also in the database that follows it */
    DKV_KEYS_STREAMS,  /* half of those after the word STREAMS, which may be later than key_at */
} dkv_key_places;

/* A row of the table in table.c. */
typedef struct dkv_command {
    const char *name;            /* in small letters */
    void (*run)(dkv_call *call); /* private, see value/call.h; call dkv_value_run instead */
    uint8_t variant;             /* private: tells commands apart that share a function */
    int8_t type;                 /* the dkv_type that a present key must have, or DKV_ANY_TYPE */
    int8_t arity;                /* as in Redis: arguments with the name; -n: at least n */
    uint8_t key_at;              /* the place of the first key among the arguments */
    uint8_t keys;                /* a dkv_key_places */
    uint8_t level;   /* the feature level that the cluster needs, see model/features.h */
    bool reads;      /* the answer tells of the value, so the user needs the right to read */
    bool writes;     /* the key may change */
    bool is_script;  /* the user needs the right to run scripts */
    bool is_short;   /* its answer always is, so many may be in flight */
    uint8_t effect;  /* a dkv_effect, which decides whether a full store allows it */
    bool blocks;     /* it has a timeout, and a Redis session waits; see redis/blocking/pops.h */
    bool trusts_one; /* one replica may answer a Redis session, as it does a get */
    bool has_subcommands; /* the first argument names one, see value/subcommands.h */
    bool never_touches;   /* it does not keep its key in a cache (replica/touches.h) */
    bool always_touches;  /* it does, even after CLIENT NO-TOUCH */
    bool always_changes;  /* all its keys, unless it fails or has a condition such as NX */
    bool adds;            /* an item to a list, set or sorted set: perhaps the name of a key */
    bool fills;           /* it writes a string or a hash, for which such a name may stand */
    bool takes_packed;    /* an argument packs many items, so it may be longer than any one */
    uint8_t notification; /* private: a dkv_notification_kind, see value/notify.h */
} dkv_command;

/* Whether it is a blocking pop that only takes items from one key (coordinator/round/parking.h). */
static inline bool dkv_command_may_park(const dkv_command *command) {
    return command->blocks && command->keys != DKV_KEYS_STREAMS && command->keys != DKV_KEYS_TWO;
}

extern const dkv_command dkv_commands[];
extern const size_t dkv_commands_n;

/* The case of the name does not matter. NULL if there is no such command. */
const dkv_command *dkv_command_find(dkv_slice name);

/* See dkv_command.arity. */
static inline bool dkv_arity_allows(int arity, size_t n) {
    return arity < 0 ? n >= (size_t)-arity : n == (size_t)arity;
}

static inline bool dkv_command_is_help(const dkv_command *command, dkv_args args) {
    return command->has_subcommands && args.n == 2 && dkv_slice_is_word(args.at[1], "help");
}

/* Whether the command, or its subcommand, exists with so many arguments. If so, it has one at
 * key_at, unless it is HELP or a script without keys. */
bool dkv_command_fits(const dkv_command *command, dkv_args args);

/* Finds the command, checks the number of its arguments, its key and the type, and runs it. Any
 * failure is an answer of the kind ERROR. A command that touches a key that the context does not
 * have fails, and notes it in context->lack. Without a keyspace, that is any but context->key. */
dkv_command_run dkv_value_run;

#endif

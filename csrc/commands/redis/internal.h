/* The types that all subfolders of redis/ share, and their accessors. Each subfolder declares
 * its functions in an internal.h of its own. Other folders include none of these headers. */
#ifndef DKV_REDIS_INTERNAL_H
#define DKV_REDIS_INTERNAL_H

#include "base/err.h"
#include "base/plant.h"
#include "model/features.h"
#include "model/settings.h"
#include "redis/redis.h"
#include "value/keyspace.h"
#include "value/request.h"

#define DKV_REDIS_MUCH_BYTES 8192u /* of commands in one request, see `shares_much` */

#define DKV_REDIS_NO_INTEGER "ERR value is not an integer or out of range"
#define DKV_REDIS_SYNTAX "ERR syntax error"
#define DKV_REDIS_NO_STATS "ERR this node counts no requests"

/* Bits in the ids of requests that have no slot. */
#define DKV_REDIS_LISTENS (UINT64_C(1) << 56)
#define DKV_REDIS_ASKS (DKV_REDIS_LISTENS | 1)
#define DKV_REDIS_LIBRARIES (DKV_REDIS_LISTENS | 2)
#define DKV_REDIS_POPS (UINT64_C(1) << 57)
#define DKV_REDIS_GROUP (UINT64_C(1) << 58)

/* The arguments of "%.*s" for the beginning of a slice. */
#define DKV_REDIS_QUOTED(slice) \
    (int)((slice).len < 128 ? (slice).len : 128), (slice).len ? (const char *)(slice).data : ""

/* Begins a command that has the right number of arguments. Returns false if it must wait; then it
 * has changed nothing, and is called again. */
typedef bool dkv_redis_begin_command(dkv_redis_session *s, dkv_args args);

/* What the right of a command without a row in value/table.c applies to. */
typedef enum dkv_redis_scope {
    DKV_REDIS_FOR_ALL,     /* all keys of the database */
    DKV_REDIS_FOR_COUNT,   /* their number */
    DKV_REDIS_FOR_NAME,    /* the key or the channel in the first argument */
    DKV_REDIS_FOR_PATTERN, /* those that match the first argument */
    DKV_REDIS_FOR_MATCH,   /* those that match the option MATCH */
} dkv_redis_scope;

/* A command that the session performs itself; a row of the table in commands.c. */
typedef struct dkv_redis_own {
    const char *name;
    dkv_redis_begin_command *begin; /* NULL: each of its subcommands has a function */
    int8_t arity;                   /* see dkv_command */
    uint8_t key_step; /* not 0: from the first argument on, so many belong to each key */
    uint32_t flags;
    uint8_t right; /* a dkv_redis_right, without which MULTI does not queue the command; or 0 */
    uint8_t scope; /* a dkv_redis_scope */
} dkv_redis_own;

typedef struct dkv_redis_owns {
    const dkv_redis_own *at;
    size_t n;
} dkv_redis_owns;

/* A row of the table in subcommands.c. */
typedef struct dkv_redis_subcommand {
    const char *command, *name;
    dkv_redis_begin_command *begin; /* NULL: that of its command */
    int8_t arity;
    uint32_t flags;        /* besides those of its command */
    const char *arguments; /* for HELP */
} dkv_redis_subcommand;

enum {
    DKV_REDIS_IS_WRITE = 1,
    DKV_REDIS_IS_IMMEDIATE = 2, /* between MULTI and EXEC, too */
    DKV_REDIS_IS_FOR_STRANGERS = 4,
    /* After EXEC, no later command may run before it. Unless it has a row in value/table.c, or
     * SELECTS, its MULTI is not atomic. */
    DKV_REDIS_IS_BARRIER = 8,
    DKV_REDIS_IS_FASTER = 16, /* than its row in value/table.c, if it is alone */
    DKV_REDIS_NAMES_SCRIPT = 32,
    DKV_REDIS_NAMES_FUNCTION = 1 << 24, /* together with the former */
    DKV_REDIS_HAS_SUBCOMMANDS = 64,
    DKV_REDIS_IS_FOR_SUBSCRIBERS = 128, /* also in RESP 2 */
    DKV_REDIS_IS_SHARDED = 256,         /* its channels are; cluster clients take them for keys */
    DKV_REDIS_HAS_PATTERNS = 512,       /* in the place of channels */
    DKV_REDIS_SELECTS = 1024, /* the database in its argument, also within a transaction */
    DKV_REDIS_OPENS_QUEUE = 2048,
    DKV_REDIS_ENDS_QUEUE = 4096,
    DKV_REDIS_WATCHES = 8192,
    DKV_REDIS_HAS_FREQ = 16384, /* only this subcommand; the row in value/table.c has the others */
    DKV_REDIS_TAKES_ANY_NUMBER = 32768, /* of arguments, not only DKV_RESP_ARGS_USUAL */
    DKV_REDIS_IS_ADMIN = 65536,         /* by Redis's categories; its function checks the rights */
    DKV_REDIS_HAS_PASSWORD = 131072,
    DKV_REDIS_HAS_NAMES = 262144, /* of keys or channels, although no row says where */
};

/* NULL if there is no row with this name. */
static inline const dkv_redis_own *dkv_redis_owns_find(dkv_redis_owns owns, dkv_slice name) {
    for (size_t i = 0; name.len && i < owns.n; i++) {
        bool may_be = (name.data[0] | 32) == owns.at[i].name[0];
        if (may_be && dkv_slice_is_word(name, owns.at[i].name)) return &owns.at[i];
    }
    return NULL;
}

/* The row of EVAL or EVAL_RO for a command that NAMES_SCRIPT. */
static inline const dkv_command *dkv_redis_row_of_script(const dkv_redis_own *own) {
    return dkv_command_find(dkv_slice_of(own->flags & DKV_REDIS_IS_WRITE ? "eval" : "eval_ro"));
}

/* What a node has seen of a script that declares at most one key. */
typedef enum dkv_redis_habit {
    DKV_REDIS_STAYS,   /* it has touched no other key; also any command that is no script */
    DKV_REDIS_UNTRIED, /* later commands wait for it */
    DKV_REDIS_STRAYS,  /* it has touched another key, so it runs as a transaction */
} dkv_redis_habit;

/* What the session knows about a command. With neither `own` nor `row`, it is unknown. */
typedef struct dkv_redis_command {
    dkv_args args;
    const dkv_redis_own *own;
    const dkv_redis_subcommand *sub; /* of `own`; may be NULL */
    const dkv_command *row;
    bool fits;             /* its subcommand and the number of its arguments do */
    bool has_one_key;      /* so a request can carry it */
    bool has_several_keys; /* only a transaction makes it atomic */
    dkv_redis_habit habit;
    dkv_slice key;
    dkv_slice source; /* EVALSHA: of its script, until the next one is remembered; `row` is EVAL */
    const dkv_function *function; /* FCALL: likewise, and `source` is its code; or NULL */
    uint32_t source_at; /* 1 + the index of a command in its batch with this `source`; or 0 */
} dkv_redis_command;

/* Whether the session has a row of its own for the command, with one of these flags. */
static inline bool dkv_redis_is(const dkv_redis_command *command, unsigned flags) {
    return command->own && (command->own->flags | (command->sub ? command->sub->flags : 0)) & flags;
}

/* Writes that some later commands wait for, see order.c. */
enum { DKV_REDIS_BY_COMMAND = 1, DKV_REDIS_BY_SCRIPT = 2 };

/* The answers of a heavy request. They enter `out` bit by bit, as the client reads. */
typedef struct dkv_redis_long {
    dkv_pooled *pooled;
    dkv_slice left; /* borrows from it */
    dkv_resp_writer writer;
} dkv_redis_long;

/* A state of a key, as a read has found it. All zero is the oldest. */
typedef struct dkv_redis_state {
    dkv_version version;
    bool is_absent;        /* a key that expires keeps its version */
    bool may_be_forgotten; /* a read found no record, so any value may be older than its deletion */
} dkv_redis_state;

/* Commands that travel as one request, and then their answers. One slot waits for the
 * reply. After EXEC, later slots may take some of the answers. */
typedef struct dkv_redis_batch {
    struct dkv_redis_batch *next, *prev;
    dkv_buf key;
    uint8_t database;
    unsigned rights; /* that the commands need */
    bool has_value;  /* an answer may be long */
    bool may_stop;   /* see dkv_request, like the next one */
    dkv_watch watch;
    dkv_buf conditions;  /* the watches, for a transaction */
    bool is_transaction; /* with `may_stop`: only the next command is one */
    bool is_heavy;       /* that transaction is; see requests.c, like the next one */
    bool is_fixed;
    bool has_untried;    /* script */
    bool is_whole_multi; /* which is atomic unless the batch is divided */
    bool is_divided;     /* it got `may_stop` because it was too much work */
    dkv_buf commands;    /* those from `commands_at` on have not run */
    size_t commands_at;
    uint32_t n_unrun;
    uint8_t fills;         /* how its commands may write a string or a hash: DKV_REDIS_BY_... */
    uint8_t awaits;        /* the same bits: the earlier writes that it waits for ... */
    uint64_t before;       /* ... in the slots before this one */
    size_t plan_at;        /* after EXEC: the place in the plan of its last command that waits so */
    bool is_deferred;      /* it has a slot, but still waits for these writes */
    bool may_grow;         /* meanwhile; that of a MULTI may not, because it must not stop */
    bool is_sent;          /* or deferred */
    bool is_stopped;       /* the rest must be sent again */
    dkv_redis_state found; /* if it only reads: by its first answers */
    dkv_redis_state floor; /* the newest that earlier reads have found since it was sent */
    dkv_redis_long *long_answers; /* may be NULL; they come before the next ones */
    dkv_buf answers;              /* from `answers_at` on */
    size_t answers_at;
    char *error;       /* the answer to all further commands; may be NULL */
    uint32_t n_unread; /* answers that no slot has taken; at 0 the batch ends */
    size_t memory;     /* counted in batch_bytes */
} dkv_redis_batch;

typedef enum dkv_redis_slot_kind {
    DKV_REDIS_KNOWN,     /* there is no request */
    DKV_REDIS_VALUE,     /* a get */
    DKV_REDIS_OK,        /* a put */
    DKV_REDIS_RECEIVERS, /* a publication */
    DKV_REDIS_ANSWERS,   /* a batch */
    DKV_REDIS_WATCHING,  /* one key of a WATCH */
    DKV_REDIS_HEAD,      /* EXEC: the head of its array, if the batch has run */
} dkv_redis_slot_kind;

/* Commands that are unanswered, or whose answers wait for earlier ones. */
typedef struct dkv_redis_slot {
    dkv_redis_slot_kind kind;
    uint8_t protocol;
    bool writes;
    bool has_value; /* counted in values_due */
    bool holds;     /* counted in n_holding */
    bool done;
    bool is_tracked;        /* see tracking.h */
    bool is_in_array;       /* that of an EXEC */
    bool opens_array;       /* `bytes` has the head of that array */
    uint8_t fills;          /* see dkv_redis_batch */
    uint8_t database;       /* of a GET that waits; meanwhile, `bytes` has its key */
    uint64_t key_sum;       /* a checksum of the key */
    dkv_buf bytes;          /* the answer, if it is not the next one ... */
    size_t held;            /* ... and its memory, counted in held_bytes */
    dkv_redis_batch *batch; /* may be NULL; `n` of its answers follow */
    uint32_t n;
} dkv_redis_slot;

/* How the commands after EXEC run, see exec.c. */
typedef enum dkv_redis_way {
    DKV_REDIS_UNDECIDED,
    DKV_REDIS_ALONG,       /* at most one key, and nothing else: like a pipeline for that key */
    DKV_REDIS_FIRST,       /* one request for one key, whose reply decides whether anything runs */
    DKV_REDIS_TRANSACTION, /* the same for several keys */
    DKV_REDIS_IN_PARTS,    /* not atomic */
} dkv_redis_way;

/* The arguments of DKV.EXEC (commands/own_client.c). All zero for EXEC. */
typedef struct dkv_redis_terms {
    bool are_given, is_strict;
    uint64_t ttl_ms;
    dkv_buf id, conditions;
} dkv_redis_terms;

static inline void dkv_redis_terms_free(dkv_redis_terms *terms) {
    dkv_buf_free(&terms->id);
    dkv_buf_free(&terms->conditions);
}

/* The commands after EXEC. */
typedef struct dkv_redis_exec {
    dkv_buf scripts; /* as in dkv_redis_queue */
    dkv_buf commands;
    dkv_slice left; /* those that have not begun */
    uint32_t n;     /* all */
    dkv_redis_watch watch;
    dkv_redis_terms terms;
    dkv_redis_way way;
    dkv_slice key;             /* see dkv_redis_survey */
    bool shares_sources;       /* the request that is sent first does, see survey.c, ... */
    bool stays_heavy;          /* ... and may have no other weight */
    bool is_early;             /* it has lower limits only because the node was founding */
    bool has_calls;            /* of functions */
    bool has_head;             /* EXEC's own answer has a slot */
    bool is_cancelled;         /* by the reply to the request that was sent first */
    dkv_redis_batch **plan;    /* for each of the next commands: its batch, or NULL */
    size_t n_planned, n_begun; /* of the plan */
    size_t n_filled;           /* up to here, its batches that fill a key are sent */
    size_t cap_plan;
    uint64_t first_slot;    /* of the commands */
    dkv_slice latest;       /* begins with the latest command that has begun without a batch */
    bool has_latest_failed; /* its keys are not in `failed` yet */
    bool have_all_failed;   /* keys */
    dkv_map failed;         /* checksums of keys, see failures.c */
    dkv_buf room;           /* for arguments */
    dkv_buf publications;   /* for the request that is sent first, ... */
    dkv_buf receivers;      /* ... and from its reply */
    size_t receivers_at;    /* of the next PUBLISH */
    size_t memory;          /* counted in batch_bytes */
} dkv_redis_exec;

static inline dkv_redis_now dkv_redis_now_of(dkv_redis_session *s) {
    return s->redis->port->now(s);
}

static inline void dkv_redis_count_busy(dkv_redis_session *s, const char *why) {
    if (s->redis->port->count_busy) s->redis->port->count_busy(s, why);
}

static inline uint64_t dkv_redis_give_time_us(dkv_redis_session *s) {
    const dkv_redis_port *port = s->redis->port;
    return port->give_time_us ? port->give_time_us(s) : port->now(s).ms * 1000;
}

/* Whether a request may carry several commands that are atomic. */
static inline bool dkv_redis_has_batches(dkv_redis_session *s) {
    return dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_COMMANDS);
}

static inline const char *dkv_redis_key_error(dkv_redis_session *s, dkv_slice key) {
    bool is_short = key.len && key.len <= DKV_SHORT_KEY_MAX;
    return is_short ? NULL : dkv_key_error(key, dkv_redis_now_of(s).feature_level);
}

#define DKV_REDIS_TOO_LONG                                                                        \
    "ERR the command is too long: a value has at most 64 MiB, a script, pattern or other text 1 " \
    "MiB, "                                                                                       \
    "and a command 128 MiB; nothing was changed"

static inline bool dkv_redis_has_heavy(dkv_redis_session *s) {
    return s->redis->has_heavy && dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_HEAVY);
}

static inline bool dkv_redis_may(dkv_redis_session *s, unsigned rights, dkv_slice start,
                                 char *why) {
    return !s->redis->port->may || s->redis->port->may(s, rights, start, why);
}

static inline bool dkv_redis_may_in(dkv_redis_session *s, uint8_t database, unsigned rights,
                                    dkv_slice start, char *why) {
    uint8_t selected = s->database;
    s->database = database; /* the owner checks the rights for this one */
    bool may = dkv_redis_may(s, rights, start, why);
    s->database = selected;
    return may;
}

/* Whether the client's rights apply to this database. */
static inline bool dkv_redis_has_database(const dkv_redis_session *s, uint8_t database) {
    return !s->caller || !s->caller->user || dkv_user_has_database(s->caller->user, database);
}

/* Whether the client may learn that this key has changed. A refusal is not logged. */
static inline bool dkv_redis_may_hear(const dkv_redis_session *s, uint8_t database, dkv_slice key) {
    const dkv_user *user = s->caller ? s->caller->user : NULL;
    return !user || (!user->is_removed && dkv_user_has_database(user, database) &&
                     dkv_prefixes_cover(&user->read, key));
}

/* Whether the client may know how many keys it has. */
static inline bool dkv_redis_may_count(const dkv_redis_session *s, uint8_t database) {
    return database == 0 || dkv_redis_has_database(s, database);
}

static inline dkv_redis_facts dkv_redis_facts_of(dkv_redis_session *s) {
    dkv_redis_facts facts = {.cluster = "", .node = ""};
    if (s->redis->port->describe) s->redis->port->describe(s, &facts);
    return facts;
}

static inline dkv_viewer dkv_redis_viewer_of(dkv_redis_session *s) {
    return (dkv_viewer){s->caller, dkv_redis_facts_of(s).is_operator};
}

/* Asks the owner, and sets `waits` if the answer is no. */
static inline bool dkv_redis_may_go_on(dkv_redis_session *s) {
    if (!s->redis->port->may_go_on || s->redis->port->may_go_on(s)) return true;
    s->waits = DKV_REDIS_AWAITS_OWNER;
    return false;
}

static inline void dkv_redis_wake(dkv_redis_session *s) {
    if (s->redis->port->wake) s->redis->port->wake(s);
}

/* NULL if no session with this number is left. */
static inline dkv_redis_session *dkv_redis_session_of(dkv_redis *redis, uint64_t number) {
    dkv_redis_session *s = redis->sessions;
    for (; s && s->number != number; s = s->next) redis->work_bytes += 64;
    return s;
}

/* If an answer is missing, the client takes each later one for the answer to another command. */
static inline void dkv_redis_check(dkv_redis_session *s, int err) {
    if (err) s->is_broken = true;
}

static inline bool dkv_redis_has_due(const dkv_redis_session *s) {
    return s->first_slot < s->next_slot;
}

static inline dkv_redis_slot *dkv_redis_slot_at(const dkv_redis_session *s, uint64_t i) {
    return &s->slots[i & (s->cap_slots - 1)];
}

/* Whether there is an argument at this place, and it is this word. */
static inline bool dkv_redis_has(dkv_args args, size_t at, const char *word) {
    return at < args.n && dkv_slice_is_word(args.at[at], word);
}

/* Web pages can make a browser send any text to this port, after the head of an HTTP request. */
static inline bool dkv_redis_is_http(const dkv_resp_reader *reader) {
    if (!reader->is_inline || !reader->n) return false;
    dkv_slice first = reader->args[0], last = reader->args[reader->n - 1];
    bool is_header = first.len && first.data[first.len - 1] == ':';
    return is_header || dkv_slice_eq(first, dkv_slice_of("POST")) ||
           (last.len > 5 && memcmp(last.data, "HTTP/", 5) == 0);
}

#endif

/* Shared by the files of this folder. Each uses only those above it:
 *
 *   answers.c    encodes answers, and brings them into the order of the commands
 *   counting.c   times commands for the slow log
 *   failures.c   what has failed in a MULTI that runs as a batch
 *   scripts.c    the scripts that a node remembers, and those without a key
 *   listing.c    KEYS in a script
 *   roster.c     sessions that wait for something with a name
 *   order.c      which earlier writes of other keys a batch waits for
 *   tracking.c   the keys that clients have cached
 *   tracker.c    CLIENT TRACKING and its relatives; notices
 *   requests.c   requests for one key, transactions, and their replies
 *   settings.c   requests for the cluster's settings and libraries
 *   libraries.c  the node's copy of the libraries
 *   functions.c  FUNCTION
 *   many.c       commands for many keys, such as MGET and SCAN
 *   multi.c      MULTI, WATCH and their relatives
 *   monitor.c    MONITOR
 *   client.c     commands about the connection
 *   info.c       commands about the node
 *   cluster.c    CLUSTER, and the ids of nodes
 *   refused.c    why dkv lacks some commands
 *   channels.c   SUBSCRIBE, PUBLISH and their relatives
 *   sentinel.c   SENTINEL, ROLE and +switch-master
 *   pubsub.c     PUBSUB, and what nodes ask each other about their clients
 *   load.c       SLOWLOG, LATENCY and OBJECT FREQ
 *   sleepers.c   commands that wait for keys
 *   pops.c       BLPOP and its relatives, XREAD and XREADGROUP
 *   clients.c    CLIENT LIST, INFO, KILL and UNBLOCK
 *   subcommands.c   the table of the subcommands above, and HELP
 *   descriptions.c  COMMAND
 *   commands.c   the table of the commands above; all others are in value/table.c
 *   survey.c     decides how the commands after EXEC run
 *   exec.c       runs the commands after EXEC
 *   group.c      runs the transactions of a pipeline as one
 *   session.c    reads commands */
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

/* Before each key of dkv_redis_pages: 2 bytes length, 1 byte type. */
#define DKV_REDIS_KEY_HEAD 3u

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
    uint8_t fills;    /* how its commands may write a string or a hash: DKV_REDIS_BY_... */
    uint8_t awaits;   /* the same bits: the earlier writes that it waits for ... */
    uint64_t before;  /* ... in the slots before this one */
    size_t plan_at;   /* after EXEC: the place in the plan of its last command that waits so */
    bool is_deferred; /* it has a slot, but still waits for these writes */
    bool may_grow;    /* meanwhile; that of a MULTI may not, because it must not stop */
    bool is_sent;     /* or deferred */
    bool is_stopped;  /* the rest must be sent again */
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

/* The commands after EXEC. */
typedef struct dkv_redis_exec {
    dkv_buf scripts; /* as in dkv_redis_queue */
    dkv_buf commands;
    dkv_slice left; /* those that have not begun */
    uint32_t n;     /* all */
    dkv_redis_watch watch;
    dkv_redis_way way;
    dkv_slice key;             /* see dkv_redis_survey */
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

/* ---- answers.c ---- */

/* Whether the answers that are due leave room for another command. */
bool dkv_redis_has_room(const dkv_redis_session *s);

/* Adds an answer that is due. NULL: there is no memory, and the session is broken. */
dkv_redis_slot *dkv_redis_slot_add(dkv_redis_session *s, dkv_redis_slot_kind kind);

/* Counts the memory of an answer that waits for its turn. */
void dkv_redis_hold(dkv_redis_session *s, dkv_redis_slot *slot);

/* Call it after each command: the same for its answer, if that is known. */
void dkv_redis_hold_last(dkv_redis_session *s);

/* Moves answers whose turn has come to `out`. */
void dkv_redis_move_done(dkv_redis_session *s);

/* NULL: there is no memory, and the session is broken. */
dkv_redis_batch *dkv_redis_batch_new(dkv_redis_session *s, dkv_slice key);

/* Counts the memory of a batch that has changed. */
void dkv_redis_batch_count(dkv_redis_session *s, dkv_redis_batch *batch);

void dkv_redis_batch_del(dkv_redis_session *s, dkv_redis_batch *batch);

/* Adds the answers in a reply to those of the batch. NO_MEMORY. */
int dkv_redis_batch_keep(dkv_redis_session *s, dkv_redis_batch *batch, const dkv_reply *reply);

/* Whether the next answer is a long one, ... */
bool dkv_redis_has_long(const dkv_redis_session *s);

/* ... of which this moves some more to `out`. */
void dkv_redis_move_long(dkv_redis_session *s);

/* Answers a command with the one answer in a reply. No other answer is due. */
void dkv_redis_pass_answer(dkv_redis_session *s, const dkv_reply *reply);

/* Begins an answer that is known already. Call it once for each command, before the functions
 * below. */
void dkv_redis_begin(dkv_redis_session *s);

void dkv_redis_status(dkv_redis_session *s, const char *text);
void dkv_redis_error(dkv_redis_session *s, const char *text);
void dkv_redis_number(dkv_redis_session *s, int64_t number);
void dkv_redis_text(dkv_redis_session *s, const char *text);
void dkv_redis_bytes(dkv_redis_session *s, dkv_slice bytes);
void dkv_redis_lines(dkv_redis_session *s, dkv_slice text); /* for people to read */
void dkv_redis_null(dkv_redis_session *s);
void dkv_redis_array(dkv_redis_session *s, size_t n);
void dkv_redis_set(dkv_redis_session *s, size_t n);       /* RESP 2: an array */
void dkv_redis_map(dkv_redis_session *s, size_t n_pairs); /* RESP 2: an array */
void dkv_redis_pair(dkv_redis_session *s, const char *name, const char *text);
void dkv_redis_answer(dkv_redis_session *s, const dkv_answers *one);

/* Whole answers. They return true, for a dkv_redis_begin_command. An error between MULTI and EXEC
 * makes EXEC fail. */
bool dkv_redis_say_ok(dkv_redis_session *s);
bool dkv_redis_fail(dkv_redis_session *s, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
bool dkv_redis_fail_arity(dkv_redis_session *s, const char *name);
bool dkv_redis_fail_subcommand(dkv_redis_session *s, dkv_args args, const char *known);

/* Appends to a text. */
void dkv_redis_print(dkv_redis_session *s, dkv_buf *text, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* The error for a request that has failed: "NOREPLICAS ...". `text` has DKV_REDIS_ERROR_MAX bytes.
 * `writes`: the request is counted in n_writes. */
void dkv_redis_describe(dkv_redis_session *s, const dkv_reply *reply, bool writes, char *text);

/* ---- counting.c ---- */

/* Times s->many, which has just begun, until dkv_redis_end_timing. `key` may be empty. */
void dkv_redis_time_many(dkv_redis_session *s, uint16_t command, dkv_slice key);
void dkv_redis_end_timing(dkv_redis_session *s);

/* Runs a script without a key, and times it. */
void dkv_redis_run_timed(dkv_redis_session *s, const dkv_command *row, const dkv_context *context,
                         dkv_args args, dkv_answers *answer);

/* ---- failures.c; without a MULTI that runs as a batch, these do nothing ---- */

#define DKV_REDIS_FOLLOWS_FAILURE                                                                 \
    "ERR this command has not run, because an earlier one for its keys has failed in a way that " \
    "Redis lacks"

/* Call it after the slot has taken the reply. */
void dkv_redis_failures_note_reply(dkv_redis_session *s, uint64_t id, const dkv_reply *reply);

/* The command for which all later ones wait has failed. */
void dkv_redis_failures_note_latest(dkv_redis_session *s);

/* Notes the keys of a command that has failed. */
void dkv_redis_failures_note(dkv_redis_session *s, const dkv_redis_command *command);

/* Whether a command for this key, or this command, must not run. The earlier commands for its keys
 * have ended. */
bool dkv_redis_failures_stop_key(const dkv_redis_session *s, dkv_slice key);
bool dkv_redis_failures_stop(dkv_redis_session *s, const dkv_redis_command *command);

/* ---- scripts.c ---- */

/* The source of the script with this name; without data if neither the node nor the MULTI of this
 * session has it. */
dkv_slice dkv_redis_script_find(dkv_redis_session *s, dkv_slice name);

/* Before a command joins a MULTI: keeps the script that it names. Returns true if it has answered
 * with an error. */
bool dkv_redis_script_enqueue(dkv_redis_session *s, const dkv_redis_command *command);

dkv_redis_habit dkv_redis_script_habit(dkv_redis_session *s, const dkv_redis_command *script);

/* Notes the habit of the scripts among the first `n` commands of a list. */
void dkv_redis_scripts_learn(dkv_redis_session *s, dkv_slice list, size_t n, dkv_redis_habit habit);

/* Appends the command to a list. EVALSHA becomes EVAL, and the script of EVAL is remembered. */
void dkv_redis_encode(dkv_redis_session *s, const dkv_redis_command *command, dkv_buf *list);

/* Runs a script that declares no key, and answers. Returns false instead if it touches one. */
bool dkv_redis_script_run(dkv_redis_session *s, const dkv_redis_command *command);

size_t dkv_redis_scripts_count(const dkv_redis *redis);
void dkv_redis_scripts_free(dkv_redis *redis);

dkv_redis_begin_command dkv_redis_script, dkv_redis_no_script;

/* ---- listing.c ---- */

/* Makes the first request of a listing for the keys that may match. */
void dkv_redis_pages_choose(dkv_redis_pages *pages, uint8_t database, dkv_slice pattern);

/* Begins s->listing if the reply to this transaction asks for one. Returns whether it has. */
bool dkv_redis_listing_begin(dkv_redis_session *s, const dkv_redis_batch *batch,
                             const dkv_reply *reply);

/* Returns true when the listing has ended, and the batch has its result. */
bool dkv_redis_listing_continue(dkv_redis_session *s, dkv_redis_batch *batch);

void dkv_redis_listing_end(dkv_redis_session *s);

/* ---- order.c ---- */

/* For dkv_redis_batch.fills and .awaits. */
uint8_t dkv_redis_fills_of(const dkv_command *row);
uint8_t dkv_redis_awaits_of(const dkv_command *row);

/* Whether the batch, which has a slot, must still wait for earlier writes. */
bool dkv_redis_is_early(const dkv_redis_session *s, const dkv_redis_batch *batch);

/* The deferred batch that the command can join as far as the order is concerned, or NULL. */
dkv_redis_batch *dkv_redis_deferred_for(const dkv_redis_session *s,
                                        const dkv_redis_command *command);

/* ---- tracking.c, tracker.c ---- */

/* For each request of a session that tracks, and its reply. The first one may change the level. */
void dkv_redis_tracking_submit(dkv_redis_session *s, uint64_t id, dkv_request *request);
void dkv_redis_tracking_reply(dkv_redis_session *s, uint64_t id, const dkv_reply *reply);

/* The key of the next notice, or NULL. It borrows until the second function says that the notice
 * has left, which must happen between two answers. */
const dkv_slice *dkv_redis_tracking_next(dkv_redis_session *s);
void dkv_redis_tracking_told(dkv_redis_session *s);

/* Turns tracking off, if it is on. */
void dkv_redis_tracking_end(dkv_redis_session *s);

/* Sends those that are due, unless an answer is incomplete. Returns false if it must wait. */
bool dkv_redis_send_notices(dkv_redis_session *s);

/* Sets `tracks_now` for the next command. Returns whether that uses up a CLIENT CACHING. */
bool dkv_redis_tracker_choose(dkv_redis_session *s, dkv_args args);

dkv_redis_begin_command dkv_redis_client_tracking, dkv_redis_client_caching,
    dkv_redis_client_get_redirection, dkv_redis_client_tracking_info;

/* ---- requests.c ---- */

/* Whether the command is a GET or a SET that needs no majority. If so, sets *request. These are
 * the most frequent commands, so it reads them without a search in the tables. */
bool dkv_redis_is_plain(dkv_args args, dkv_request *request);

/* Sends that request. Returns false if it must wait. */
bool dkv_redis_send_plain(dkv_redis_session *s, dkv_request *request);

/* Completes the request with what the session knows, and submits it. */
bool dkv_redis_submit(dkv_redis_session *s, uint64_t id, dkv_request *request);

/* The bits of dkv_redis_right that a command of value/table.c needs. */
unsigned dkv_redis_rights_of(const dkv_command *row);

/* Whether a request must wait for an unanswered one with the same key. */
bool dkv_redis_must_wait(const dkv_redis_session *s, dkv_slice key, unsigned rights);

/* Whether the client has the rights for all commands of a batch that needs `rights`, and for this
 * one. Otherwise the node would also refuse those that are allowed. */
bool dkv_redis_may_join(dkv_redis_session *s, unsigned rights, const dkv_redis_command *command);

void dkv_redis_batch_add(dkv_redis_session *s, dkv_redis_batch *batch,
                         const dkv_redis_command *command);

/* Adds a slot that takes `n` answers of the batch, and sends the batch unless it was sent. The
 * batch may have ended when this returns. */
void dkv_redis_send_batch(dkv_redis_session *s, dkv_redis_batch *batch, dkv_redis_slot_kind kind,
                          uint32_t n);

/* Sends the command as a transaction of its own. Returns false if it must wait. */
bool dkv_redis_transact(dkv_redis_session *s, const dkv_redis_command *command);

/* Sends the deferred batches that need wait no longer, and the rest of those that have stopped.
 * Long answers are asked for only when they are next. Returns true if further commands may begin.
 */
bool dkv_redis_resend(dkv_redis_session *s);

/* For WAIT: a write has succeeded with this reply. */
void dkv_redis_note_copies(dkv_redis_session *s, const dkv_reply *reply);

/* The entry of a key in s->watch, or NULL. */
dkv_redis_watched *dkv_redis_watched_of(const dkv_redis_session *s, dkv_slice key);

void dkv_redis_slot_reply(dkv_redis_session *s, uint64_t id, const dkv_reply *reply);

/* ---- settings.c; a result is false if the command must wait ---- */

/* Submits a query for one of the cluster's keys. */
void dkv_redis_query_cluster(dkv_redis_session *s, uint64_t id, dkv_args args);

/* Runs such a query, and fills subscriber.answers or subscriber.refusal.
 * The command ends with dkv_redis_forget_reply. */
bool dkv_redis_ask_cluster(dkv_redis_session *s, dkv_args args);

/* The same for the settings. After a refusal, *settings has the defaults. */
bool dkv_redis_read_settings(dkv_redis_session *s, dkv_cluster_settings *settings);

/* Answers with the result of a command that changes such a key. Later commands wait for it. */
bool dkv_redis_change_cluster(dkv_redis_session *s, dkv_args args);

/* ---- functions.c ---- */

dkv_redis_begin_command dkv_redis_no_function, dkv_redis_function_change, dkv_redis_function_list,
    dkv_redis_function_stats;

/* ---- many.c ---- */

dkv_redis_begin_command dkv_redis_mget, dkv_redis_mset, dkv_redis_del, dkv_redis_exists,
    dkv_redis_scan, dkv_redis_keys, dkv_redis_dbsize, dkv_redis_random_key, dkv_redis_flush,
    dkv_redis_flush_all;

/* Sends the next requests of s->many, and answers when it is complete. Returns true if it is. */
bool dkv_redis_many_continue(dkv_redis_session *s);

void dkv_redis_many_reply(dkv_redis_session *s, uint64_t id, const dkv_reply *reply);

/* The session has ended: frees the keys and values. */
void dkv_redis_many_give_up(dkv_redis_session *s);

void dkv_redis_many_end(dkv_redis_session *s);

/* ---- multi.c ---- */

dkv_redis_begin_command dkv_redis_multi, dkv_redis_execute, dkv_redis_discard, dkv_redis_watch_key,
    dkv_redis_unwatch;

/* Adds a command to the queue of MULTI, and answers. Returns true. */
bool dkv_redis_enqueue(dkv_redis_session *s, const dkv_redis_command *command);

/* Asks for the next key of a WATCH. Returns false if it must wait. */
bool dkv_redis_watch_continue(dkv_redis_session *s);

#define DKV_REDIS_WATCH_FAILED "WATCH has failed"

void dkv_redis_watch_free(dkv_redis_watch *watch);

/* Forgets the queue and the watch. */
void dkv_redis_multi_end(dkv_redis_session *s);

/* ---- monitor.c ---- */

dkv_redis_begin_command dkv_redis_monitor;

/* Passes a command of `s` that fits to all monitors. */
void dkv_redis_monitors_show(dkv_redis_session *s, uint8_t database,
                             const dkv_redis_command *command);

/* Harmless if the session is no monitor. */
void dkv_redis_monitor_end(dkv_redis_session *s);

/* ---- clients.c, load.c ---- */

dkv_redis_begin_command dkv_redis_client_info, dkv_redis_client_list, dkv_redis_client_kill,
    dkv_redis_client_unblock;
dkv_redis_begin_command dkv_redis_slow_log, dkv_redis_latency, dkv_redis_frequency;

/* ---- client.c, info.c, cluster.c, refused.c ---- */

dkv_redis_begin_command dkv_redis_ping, dkv_redis_echo, dkv_redis_quit, dkv_redis_select,
    dkv_redis_reset, dkv_redis_auth, dkv_redis_hello, dkv_redis_who_am_i, dkv_redis_client_id,
    dkv_redis_client_get_name, dkv_redis_client_set_name, dkv_redis_client_set_info,
    dkv_redis_client_reply;

/* Answers a command that needs a login. Returns true. */
bool dkv_redis_refuse_stranger(dkv_redis_session *s);

dkv_redis_begin_command dkv_redis_info, dkv_redis_config_get, dkv_redis_config_set, dkv_redis_time,
    dkv_redis_wait_for, dkv_redis_wait_for_disks;
dkv_redis_begin_command dkv_redis_cluster;
dkv_redis_begin_command dkv_redis_refuse_unknown;

static inline const char *dkv_redis_mode(const dkv_redis_session *s) {
    return s->redis->is_standalone ? "standalone" : "cluster";
}

/* The release of Redis whose protocol this is: some clients refuse old servers. */
static inline const char *dkv_redis_version(dkv_redis_session *s) {
    const char *claimed = s->redis->port->claim_version ? s->redis->port->claim_version(s) : "";
    return claimed[0] ? claimed : "7.0.0";
}

#define DKV_REDIS_ID_DIGITS 40

/* Writes the id of a node, and returns it. */
const char *dkv_redis_id_of(const dkv_redis_server *one, char id[DKV_REDIS_ID_DIGITS + 1]);

typedef void dkv_redis_put_servers(dkv_redis_session *s, dkv_redis_server *all, unsigned n,
                                   dkv_args args);
dkv_redis_put_servers dkv_redis_put_own_id;

/* Answers with `put`. Returns false if the command must wait, see dkv_redis_port.observe. */
bool dkv_redis_with_servers(dkv_redis_session *s, bool wants_all, dkv_redis_put_servers *put,
                            dkv_args args);

/* Answers a command with a wrong number of arguments, or a request for HELP. Returns true. */
bool dkv_redis_refuse_count(dkv_redis_session *s, const char *name, const dkv_redis_command *found);

/* ---- channels.c ---- */

dkv_redis_begin_command dkv_redis_subscribe, dkv_redis_unsubscribe, dkv_redis_publish;

/* Answers with an error if the name is too long. Returns true if it did. */
bool dkv_redis_refuse_channel(dkv_redis_session *s, dkv_slice channel);

/* Whether the client takes every array for a publication, so that few commands are allowed. */
static inline bool dkv_redis_only_listens(const dkv_redis_session *s) {
    return s->subscriber.bytes && s->protocol == 2;
}

void dkv_redis_listen_reply(dkv_redis_session *s, uint64_t id, const dkv_reply *reply);

/* Answers with the error of that reply, if there is one. Returns true if it did. */
bool dkv_redis_pass_refusal(dkv_redis_session *s);

/* Drops that reply, so that no later command takes it for its own. */
void dkv_redis_forget_reply(dkv_redis_session *s);

/* Passes an event of a Sentinel to the subscribers of this node, whatever their rights are. */
void dkv_redis_push_event(dkv_redis *redis, const dkv_publication *event);

/* False for the channel of a key that the client may not read. */
bool dkv_redis_may_see_channel(const dkv_redis_session *s, dkv_slice name);

/* Ends all subscriptions. */
void dkv_redis_channels_end(dkv_redis_session *s);

/* ---- sentinel.c, pubsub.c ---- */

dkv_redis_begin_command dkv_redis_sentinel_command, dkv_redis_role, dkv_redis_pubsub;

/* Takes the first name of a list in a question or an answer. Returns false if there is none. */
static inline bool dkv_redis_next_name(dkv_slice *list, dkv_slice *name) {
    if (list->len < 2 || list->len - 2 < dkv_le16(list->data)) return false;
    *name = (dkv_slice){list->data + 2, dkv_le16(list->data)};
    *list = (dkv_slice){name->data + name->len, list->len - 2 - name->len};
    return true;
}

/* ---- sleepers.c ---- */

/* What a sleeper knows of a stream. */
typedef struct dkv_redis_mark {
    dkv_version version; /* that it has read */
    uint64_t n_states;   /* of the lookout, when the sleeper last looked */
} dkv_redis_mark;

/* A blocking command, as far as it concerns waiting; see sleepers.h. */
typedef struct dkv_redis_sleeper {
    const dkv_slice *keys; /* borrows */
    size_t n_keys;
    dkv_type type;          /* that a key must have to wake it */
    const dkv_slice *group; /* of XREADGROUP, or NULL; borrows. The command sets it */
    dkv_redis_mark *marks;  /* by key; NULL unless they are streams */
    bool sleeps;            /* since dkv_redis_sleep */
    bool is_time_up;
    bool may_park;              /* at its first key, see pops.h. The command sets it */
    uint64_t arrival;           /* later sleepers of the node have higher numbers */
    char *error;                /* not NULL: a lookout has failed, and this is the answer */
    dkv_roster_entry entries[]; /* by key */
} dkv_redis_sleeper;

/* Makes s->sleeper, which does not sleep yet, and starts its timeout; 0: it has none. `bytes`: the
 * memory of the command. NO_MEMORY. */
int dkv_redis_sleeper_begin(dkv_redis_session *s, dkv_type type, const dkv_slice *keys,
                            size_t n_keys, size_t bytes, uint64_t timeout_ms);

/* Ends s->sleeper, if there is one. The next sleepers of its keys take over. */
void dkv_redis_sleeper_end(dkv_redis_session *s);

/* Whether other commands sleep on key `i` of a sleeper that does not sleep yet. */
bool dkv_redis_has_sleepers(const dkv_redis_session *s, size_t i);

/* Joins the rosters of all keys. After BUSY or NO_MEMORY, the caller must end the sleeper. */
int dkv_redis_sleep(dkv_redis_session *s);

typedef enum dkv_redis_sight {
    DKV_REDIS_SEES_NOTHING, /* the session is woken when that changes */
    DKV_REDIS_SEES_KEY,     /* which probably exists; a stream has changed */
    DKV_REDIS_SEES_BUSY,    /* its first key, at which it should park */
    DKV_REDIS_LOOKS_AGAIN,  /* a lookout has got its reply at once */
} dkv_redis_sight;

/* Does the duties of the first sleeper of a roster. With SEES_KEY, it sets *i to that key. */
dkv_redis_sight dkv_redis_sleeper_look(dkv_redis_session *s, size_t *i);

/* The command has found key `i` absent after all. */
void dkv_redis_sleeper_missed(dkv_redis_session *s, size_t i);

/* The command has read this version of stream `i`. NULL: it sleeps, and has failed to read it. */
void dkv_redis_sleeper_has_read(dkv_redis_session *s, size_t i, const dkv_version *version);

/* ---- pops.c ---- */

/* Whether the command may have to wait for an item or an entry. */
bool dkv_redis_blocks(const dkv_redis_command *command);

/* Begins a command that blocks. Returns false if it must wait. After EXEC, such a command
 * goes the way of all others, and does not block. */
bool dkv_redis_pop_begin(dkv_redis_session *s, const dkv_redis_command *command);

/* Goes on with s->pop, or ends it. Returns false if it must wait. */
bool dkv_redis_pop_continue(dkv_redis_session *s);

void dkv_redis_pop_reply(dkv_redis_session *s, uint64_t id, const dkv_reply *reply);
void dkv_redis_pop_end(dkv_redis_session *s);

/* `s` wants to end the pop of `other`, if there is one. Sets s->unblocking. */
void dkv_redis_pop_unblock(dkv_redis_session *s, dkv_redis_session *other, bool with_error);

/* ---- subcommands.c, descriptions.c ---- */

extern const dkv_redis_subcommand dkv_redis_subcommands[]; /* the last one has no name */

/* Of a command that HAS_SUBCOMMANDS; NULL if it has none with this name. */
const dkv_redis_subcommand *dkv_redis_subcommand_find(const dkv_redis_own *own, dkv_slice name);

/* Answers such a command whose subcommand does not fit. Returns true. */
bool dkv_redis_refuse_subcommand(dkv_redis_session *s, const dkv_redis_command *found);

/* COMMAND, like a dkv_redis_begin_command. */
bool dkv_redis_descriptions(dkv_redis_session *s, dkv_redis_owns owns, dkv_args args);

/* ---- commands.c ---- */

/* NULL if the session has no row for this name. */
const dkv_redis_own *dkv_redis_find_own(dkv_slice name);

dkv_redis_command dkv_redis_find(dkv_redis_session *s, dkv_args args);

/* For an FCALL that dkv_redis_find has left without its function: looks into a pinned copy. Returns
 * false if it must wait. */
bool dkv_redis_find_function(dkv_redis_session *s, dkv_redis_command *found);

/* Shows a command that is about to begin to the monitors, of which there are some. */
void dkv_redis_show(dkv_redis_session *s, const dkv_redis_command *command);

/* Counts a command that has begun or was queued, or one that dkv_redis_refuse has answered. */
void dkv_redis_tally(dkv_redis_session *s, const dkv_redis_command *command, bool is_refused);

/* Both, for a command that shares the request of another one. */
static inline void dkv_redis_count(dkv_redis_session *s, const dkv_redis_command *command,
                                   bool is_refused) {
    if (s->redis->monitors && !is_refused) dkv_redis_show(s, command);
    dkv_redis_tally(s, command, is_refused);
}

/* Answers with an error if the command cannot even be queued. Returns true if it did. */
bool dkv_redis_refuse(dkv_redis_session *s, const dkv_redis_command *command);

/* Whether the client has the rights for the command. `why` has DKV_DETAIL_MAX bytes. */
bool dkv_redis_may_run(dkv_redis_session *s, const dkv_redis_command *command, char *why);

/* Answers with an error, and returns true, if the client lacks a right for a command between MULTI
 * and EXEC. Rights are checked again when it runs. */
bool dkv_redis_refuse_forbidden(dkv_redis_session *s, const dkv_redis_command *command);

/* Whether dkv_redis_perform would send the command as a batch. */
bool dkv_redis_is_for_batch(const dkv_redis_command *command);

/* Begins a command, on its own. Returns false if it must wait. */
bool dkv_redis_perform(dkv_redis_session *s, const dkv_redis_command *command);

/* ---- survey.c ---- */

/* Whether the command belongs into the request of an atomic MULTI. */
static inline bool dkv_redis_is_sent(const dkv_redis_command *command) {
    return command->row || dkv_redis_is(command, DKV_REDIS_SELECTS);
}

/* Chooses the way for s->exec. For DKV_REDIS_FIRST, `key` is the one key, and borrows from it. */
dkv_redis_way dkv_redis_survey(dkv_redis_session *s, dkv_slice *key);

/* ---- exec.c ---- */

/* Begins the next command of s->exec, or ends it after the last one. Returns false if it must wait.
 */
bool dkv_redis_exec_step(dkv_redis_session *s);

void dkv_redis_exec_end(dkv_redis_session *s);

/* ---- group.c ---- */

/* Whether a group may begin with this command, if the client may run any command now. */
bool dkv_redis_group_may_begin(dkv_redis_session *s, const dkv_redis_command *first);

/* `in` begins with that command. Sets s->group, or else s->singly_bytes. It overwrites the reader,
 * and uses no bytes. */
void dkv_redis_group_begin(dkv_redis_session *s, dkv_slice in);

void dkv_redis_group_reply(dkv_redis_session *s, const dkv_reply *reply);

/* Ends s->group after its reply, and uses the members that it answers. Returns false if it must
 * wait. */
bool dkv_redis_group_continue(dkv_redis_session *s, dkv_slice *in);

void dkv_redis_group_end(dkv_redis_session *s);

#endif

/* What a node counts for operators: commands, hits and misses, hot keys, slow requests and clients.
 * `dkv top`, INFO, SLOWLOG and the metrics show it. It has a fixed size, and is no part of the
 * state machine: the host owns it, and Redis sessions borrow it.
 *
 * A request counts at the node that has the client's connection. The host counts the commands of
 * dkv's own clients. A Redis session counts its own, because it may send a command several times,
 * in parts, or not at all. The time of a request belongs to its first command or its script; that
 * of a transaction with other commands belongs to EXEC.
 *
 * Nothing here keeps a value or an argument, except keys and the SHA-1 of scripts. */
#ifndef DKV_STATS_STATS_H
#define DKV_STATS_STATS_H

#include "model/request.h"
#include "model/user.h"
#include "stats/hot_keys.h"
#include "value/value.h"

#define DKV_STATS_COMMANDS_MAX 384u
#define DKV_STATS_KEY_MAX 128u /* bytes of a key in the slow log */
#define DKV_STATS_SCRIPT_LEN 40u
#define DKV_STATS_SCRIPTS 64u
#define DKV_SLOW_MAX 128u
#define DKV_SLOW_DEFAULT_US 10000

/* The numbers of commands. The rows of value/table.c follow, and then those of Redis sessions. */
enum {
    DKV_STATS_READ, /* no command: WATCH, or a read within a transaction of dkv's client */
    DKV_STATS_EXEC,
    DKV_STATS_FIRST_ROW,
};

/* The counts of one command since the start. */
typedef struct dkv_stats_tally {
    const char *name; /* static; NULL: nobody has used this number */
    uint64_t calls;
    uint64_t ns;       /* until their answers */
    uint64_t failed;   /* of the calls */
    uint64_t rejected; /* they have not run: for their arguments, a right, or a busy node */
} dkv_stats_tally;

/* A request or a command that runs. */
typedef struct dkv_stats_run {
    int64_t began_ns;
    const dkv_caller *caller;            /* borrows, like the next one; may be NULL */
    const struct dkv_stats_client *from; /* NULL: a single call */
    uint32_t n_commands;
    uint16_t command;
    uint16_t key_len; /* of the whole key; 0: it has none */
    uint8_t database;
    bool has_failed;
    char script[DKV_STATS_SCRIPT_LEN + 1]; /* its SHA-1; "": there is none */
    uint8_t key[DKV_STATS_KEY_MAX];        /* the beginning of its first key */
} dkv_stats_run;

/* A connection. */
typedef struct dkv_stats_client {
    uint64_t id;
    const dkv_caller *caller; /* borrows, like the next one; may be NULL */
    const dkv_buf *name;      /* only a Redis session has one, which may be empty */
    int64_t since_ns;
    int64_t latest_ns; /* of its latest command, or since_ns */
    uint64_t commands;
    uint16_t command;   /* the latest one */
    dkv_stats_run *run; /* a command whose parts are requests, such as MGET; owned; may be NULL */

    /* Only for dkv's own clients: */
    struct dkv_stats_client *next, *prev;
    void (*close)(struct dkv_stats_client *client); /* removes no client from the list but itself */
} dkv_stats_client;

/* An entry of the slow log. */
typedef struct dkv_slow {
    uint64_t id;      /* from 0 on */
    uint64_t time_ms; /* of its end, since 1970 */
    uint64_t us;
    dkv_stats_run run; /* without its pointers */
    char address[DKV_CALLER_MAX + 1];
    char user[DKV_CALLER_MAX + 1];
    char name[DKV_CALLER_MAX + 1]; /* the beginning of the client's name */
} dkv_slow;

/* The latest slow requests. One slow script delays many other requests, which must not displace it.
 * So a full log drops the oldest entry of the command that has the most. And when a command has had
 * DKV_SLOW_MAX entries within a second, only a request that is slower than all of them gets one. */
typedef struct dkv_slow_log {
    int64_t least_us; /* of a slow request; negative: none is slow */
    uint64_t n_added;
    size_t n;
    uint8_t order[DKV_SLOW_MAX]; /* places in `all`, the oldest first */
    dkv_slow all[DKV_SLOW_MAX];
    struct dkv_slow_share {
        uint8_t n;         /* entries in the log */
        uint8_t in_second; /* entries in the second ... */
        int64_t second_ns; /* ... that ends at this time */
        uint64_t most_us;  /* of these entries */
    } shares[DKV_STATS_COMMANDS_MAX];
} dkv_slow_log;

/* What the owner provides. */
typedef struct dkv_stats_options {
    const int64_t *now_ns;          /* borrows, like the next one: the time of the current round */
    const uint64_t *wall_ms;        /* the same since 1970 */
    int64_t (*read_clock_ns)(void); /* as `now_ns`, but exact: a script takes time within a round */
    void (*name_script)(dkv_slice source, char name[DKV_STATS_SCRIPT_LEN + 1]);
    uint64_t seed;
} dkv_stats_options;

typedef struct dkv_stats {
    dkv_stats_options options;
    uint64_t hits, misses;           /* reads of one key that have found it, or not */
    uint16_t of_op[DKV_OP_LAST + 1]; /* the command that a request without a list counts as */
    dkv_stats_client *clients;       /* dkv's own, the newest first */
    unsigned n_clients;
    dkv_stats_tally commands[DKV_STATS_COMMANDS_MAX];
    struct dkv_stats_script {
        uint64_t sum; /* of the source: it costs much less than the SHA-1 */
        char name[DKV_STATS_SCRIPT_LEN + 1];
    } scripts[DKV_STATS_SCRIPTS];
    dkv_slow_log slow;
    dkv_hot_keys hot;
} dkv_stats;

/* `stats` is all zero. It needs no cleanup. */
void dkv_stats_init(dkv_stats *stats, dkv_stats_options options);

/* ---- commands ---- */

static inline uint16_t dkv_stats_number_of(const dkv_command *row) {
    return (uint16_t)(DKV_STATS_FIRST_ROW + (row - dkv_commands));
}

/* Counts a call. `client` may be NULL. */
static inline void dkv_stats_count(dkv_stats *stats, dkv_stats_client *client, uint16_t command) {
    stats->commands[command].calls++;
    if (!client) return;
    client->commands++;
    client->command = command;
    client->latest_ns = *stats->options.now_ns;
}

/* The next command after `after` that was used; the first one if that is NULL. NULL at the end. */
const dkv_stats_tally *dkv_stats_next(const dkv_stats *stats, const dkv_stats_tally *after);

/* The sums of all commands, without a name. */
dkv_stats_tally dkv_stats_total(const dkv_stats *stats);

/* Whether the client gets an error. A missing key and a false condition are answers. A request that
 * the client has cancelled, or sends again in another form, has not failed. */
bool dkv_stats_is_failure(const dkv_reply *reply);

/* ---- runs ---- */

void dkv_stats_set_key(dkv_stats_run *run, uint8_t database, dkv_slice key);
void dkv_stats_set_script(dkv_stats *stats, dkv_stats_run *run, dkv_slice source);

static inline dkv_slice dkv_stats_key_of(const dkv_stats_run *run) {
    return (dkv_slice){run->key,
                       run->key_len < DKV_STATS_KEY_MAX ? run->key_len : DKV_STATS_KEY_MAX};
}

/* Counts the time of a run, and adds it to the slow log if it belongs there. */
void dkv_stats_end(dkv_stats *stats, const dkv_stats_run *run, int64_t now_ns);

/* Entry `i` of the slow log, the newest first. */
static inline const dkv_slow *dkv_slow_at(const dkv_slow_log *log, size_t i) {
    return &log->all[log->order[log->n - 1 - i]];
}

void dkv_slow_clear(dkv_slow_log *log);

/* ---- clients ---- */

/* For dkv's own clients. Removing is harmless if the client is not in the list. */
void dkv_stats_add_client(dkv_stats *stats, dkv_stats_client *client);
void dkv_stats_remove_client(dkv_stats *stats, dkv_stats_client *client);

/* The name of the user, as Redis shows it. `caller` may be NULL. */
static inline const char *dkv_stats_user_of(const dkv_caller *caller) {
    return caller && caller->name[0] ? caller->name : "default";
}

/* ---- who sees what ---- */

typedef struct dkv_viewer {
    const dkv_caller *caller; /* may be NULL */
    bool is_operator;
} dkv_viewer;

/* Whether the viewer may read all keys with this beginning. Operators are no exception. */
bool dkv_viewer_sees_key(dkv_viewer viewer, uint8_t database, dkv_slice start);

/* Operators see the connections of all users, and others their own. */
bool dkv_viewer_sees_user(dkv_viewer viewer, const char *user);

/* Copies an entry without the key, or the client and its script, if the viewer must not see them. A
 * hidden key has the length 0. Returns false if the viewer sees neither. */
bool dkv_viewer_sees_slow(dkv_viewer viewer, const dkv_slow *entry, dkv_slow *out);

#endif

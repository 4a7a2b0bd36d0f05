/* One client of the Redis protocol, without I/O: bytes go in, and bytes come out.
 *
 * The owner of a session (csrc/shell/plain, the simulator, a fuzz target) does this:
 *
 * 1. It calls dkv_redis_run with the bytes that it has received and that are not used yet: when
 *    more have come, after a reply or a page, and when `may_go_on` may have changed its mind.
 * 2. It performs the requests that the session submits, and passes on their replies.
 * 3. It sends what is in `out`, and ends the session if `is_broken` is set, or if `closes` is set
 *    and the session is idle.
 *
 * Order: clients send many commands at once and expect the answers in the same order, as if the
 * commands were performed one after the other. In fact they run concurrently, except that a command
 * waits if an earlier one for the same key is unanswered and one of them writes. A command for many
 * keys, or a transaction, waits for all earlier ones, and later ones wait for it. Transactions
 * that follow each other run as one, see group.c. A command that
 * adds to a list, set or sorted set waits for earlier writes of strings and hashes, see order.c. */
#ifndef DKV_REDIS_REDIS_H
#define DKV_REDIS_REDIS_H

#include "model/caches.h"
#include "model/request.h"
#include "model/user.h"
#include "redis/blocking/pops.h"
#include "redis/blocking/sleepers.h"
#include "redis/commands/channels.h"
#include "redis/commands/sentinel.h"
#include "redis/limits.h"
#include "redis/requests/libraries.h"
#include "redis/requests/policy.h"
#include "redis/requests/replication.h"
#include "redis/requests/tracking.h"
#include "stats/stats.h"
#include "value/value.h"
#include "wire/resp.h"

#define DKV_REDIS_UNANSWERED_MAX 256u  /* answers of one session that are due */
#define DKV_REDIS_VALUES_MAX 32u       /* ... that may be unusually long */
#define DKV_REDIS_ANSWERS_MAX 8388608u /* bytes of answers that wait for earlier ones */
#define DKV_REDIS_STRANGER_MAX 4096u   /* bytes of a command before a login */
#define DKV_REDIS_ERROR_MAX (DKV_DETAIL_MAX + 32u)
#define DKV_REDIS_SCRIPT_NAME_LEN 40u
#define DKV_REDIS_STOPS "the node is stopping; this command has not run"

/* Sessions count their work in bytes of values, see dkv_redis.work_bytes. A command counts for some
 * more, and a task that should have a round of the node to itself counts for a whole one. */
#define DKV_REDIS_COMMAND_BYTES 8192u
#define DKV_REDIS_ROUND_BYTES 4194304u

typedef struct dkv_redis_session dkv_redis_session;

/* What a client wants to do with a key of its database, or with the keys that begin with it. */
typedef enum dkv_redis_right {
    DKV_REDIS_READS = 1,
    DKV_REDIS_WRITES = 2,
    DKV_REDIS_RUNS_SCRIPTS = 4,
    DKV_REDIS_LISTS = 8,       /* only alone */
    DKV_REDIS_CLEARS = 16,     /* only alone */
    DKV_REDIS_SUBSCRIBES = 32, /* only alone, like the next one; the key is a channel */
    DKV_REDIS_PUBLISHES = 64,
    DKV_REDIS_CLOSES_CLIENTS =
        128, /* of other users; only alone and without a key, like the rest */
    DKV_REDIS_SETS_SLOW_LOG = 256,
    DKV_REDIS_MONITORS = 512,
} dkv_redis_right;

typedef enum dkv_redis_login {
    DKV_REDIS_LOGIN_WAITS, /* ask again in a later dkv_redis_run */
    DKV_REDIS_ACCEPTED,
    DKV_REDIS_REFUSED,
} dkv_redis_login;

typedef struct dkv_redis_now {
    uint64_t ms; /* since 1970, by the clock that decides when keys expire */
    uint8_t feature_level;
    unsigned copies;                   /* replicas that confirm a put */
    unsigned replicas;                 /* of each key */
    const struct dkv_cluster_map *map; /* borrows; NULL if there is no real node */
} dkv_redis_now;

/* For INFO and CLIENT LIST: costs system calls. The texts borrow. */
typedef struct dkv_redis_facts {
    const char *cluster, *node;
    uint64_t uptime_s;
    /* The keys of the cluster in each database: estimates that include expired ones. */
    uint64_t keys[DKV_DATABASES];
    uint64_t expiring[DKV_DATABASES]; /* of these, by the latest sample */
    uint64_t mean_ttl_ms[DKV_DATABASES];
    uint64_t memory_bytes, peak_bytes; /* resident now, and at most since the start */
    uint64_t machine_bytes;
    dkv_cache_status cache;      /* of the selected database */
    uint64_t user_us, system_us; /* CPU time */
    uint64_t run;                /* differs for each start of each node */
    uint64_t process_id;
    char system[200]; /* its name, release and processor */
    int port;
    unsigned connections_max;
    uint64_t refused_connections;
    bool is_volatile; /* the node keeps its data only in memory ... */
    bool syncs_later; /* ... or confirms writes before their sync */
    bool is_operator; /* this client is */
} dkv_redis_facts;

/* A node to which clients can connect. */
typedef struct dkv_redis_server {
    const char *name; /* borrows */
    char host[DKV_ADDRESS_MAX + 1];
    int port;
    bool is_self;
    bool is_up; /* for certain, like the next one; a node may be neither */
    bool is_down;
    bool is_master; /* the one that SENTINEL names */
    bool has_tls;
} dkv_redis_server;

/* Before each key of dkv_redis_pages: 2 bytes length, 1 byte type. */
#define DKV_REDIS_KEY_HEAD 3u

/* A listing of the keys of the cluster, and its latest page. */
typedef struct dkv_redis_pages {
    dkv_keys_request request; /* for the next page; the owner moves `from` on */
    bool only_counts;         /* the client gets no key, so it needs no right */
    bool deletes;             /* the listed keys, so a key too many does no harm */
    bool is_last;             /* there is no next page */
    bool is_asking;           /* the owner clears it when it has set `has_page` or `err` */
    bool has_page;
    int err;
    char why[DKV_DETAIL_MAX];
    dkv_buf keys; /* see dkv_redis_pages_add */
    size_t n;
    void *owners;                /* NULL at first */
    size_t wild_len;             /* of the pattern, without the part that has become the prefix */
    uint8_t prefix[DKV_KEY_MAX]; /* of `request` */
} dkv_redis_pages;

typedef enum dkv_redis_admission {
    DKV_REDIS_ADMITTED,
    DKV_REDIS_LINED_UP, /* the owner runs the session again later */
    DKV_REDIS_SHED,     /* the command gets an error */
} dkv_redis_admission;

/* All that sessions need from their owner. Only the first two functions are required. */
typedef struct dkv_redis_port {
    /* Passes a request to the node; the slices borrow until it returns. The owner completes it with
     * dkv_redis_policy_apply, and calls dkv_redis_reply once, perhaps at once. Only for a GET
     * outside of `many` it may return false instead: the session submits it again later. */
    bool (*submit)(dkv_redis_session *s, uint64_t id, const dkv_request *request);
    dkv_redis_now (*now)(dkv_redis_session *s);

    /* Whether the session may begin more work now. NULL: always. */
    bool (*may_go_on)(dkv_redis_session *s);
    /* Decides on a command that may write keys. */
    dkv_redis_admission (*admit_write)(dkv_redis_session *s, bool may_refuse);
    /* Whether bytes of the client have arrived that the session has not got yet. NULL: no. */
    bool (*has_more)(dkv_redis_session *s);
    /* `rights` are bits of dkv_redis_right; `why` has DKV_DETAIL_MAX bytes. The owner also checks
     * the requests that it gets. NULL: the client may do everything. */
    bool (*may)(dkv_redis_session *s, unsigned rights, dkv_slice start, char *why);
    /* Whether passwords mean anything. NULL: they do if there is the next function. */
    bool (*has_users)(dkv_redis_session *s);
    /* Checks a name and a password, and clears `is_stranger` if they are right. Without them (both
     * NULL), it refuses a stranger. `error` has DKV_REDIS_ERROR_MAX bytes. NULL: no users. */
    dkv_redis_login (*log_in)(dkv_redis_session *s, const dkv_slice *name,
                              const dkv_slice *password, char *error);
    /* Asks for the next page. NULL: keys cannot be listed. */
    void (*next_page)(dkv_redis_session *s, dkv_redis_pages *pages);
    /* The listing ends. Only if `owners` is set. */
    void (*end_pages)(dkv_redis_session *s, dkv_redis_pages *pages);
    /* Fills in what it knows. NULL: nothing. */
    void (*describe)(dkv_redis_session *s, dkv_redis_facts *facts);
    /* The version of Redis that the operator claims. "", or NULL instead of the function: none. */
    const char *(*claim_version)(dkv_redis_session *s);
    /* Brings the facts about keys that expire up to date. Returns false if INFO must wait; then the
     * owner runs the session again. NULL: there is nothing to do. */
    bool (*sample_expiring)(dkv_redis_session *s);
    /* The client wants to know the master, or all nodes. Returns false if the owner must find out
     * first which of them answer; then it wakes the session. Required with the next function. */
    bool (*observe)(dkv_redis_session *s, bool wants_all);
    /* Returns an array that the session frees, with this node and the master among others; NULL
     * without memory. NULL instead of the function: CLUSTER and SENTINEL fail. */
    dkv_redis_server *(*list_servers)(dkv_redis_session *s, unsigned *n);
    /* Counts a MULTI that is not atomic. NULL: nobody does. */
    void (*count_batch)(dkv_redis_session *s);
    /* Whether the node's store is new, and has yet to learn its feature level. NULL: never. */
    bool (*is_founding)(dkv_redis_session *s);
    /* Counts a command that the session has refused at a limit of the node. NULL: nobody does. */
    void (*count_busy)(dkv_redis_session *s, const char *why);
    /* An answer to TIME that the node gives only once. NULL: the time of `now` will do. */
    uint64_t (*give_time_us)(dkv_redis_session *s);

    /* Passes a DKV_EVENT_BROADCAST to the node, like `submit`. NULL: there are no channels. */
    void (*broadcast)(dkv_redis_session *s, uint64_t id, const dkv_publication *publication);
    /* Whether there is room for a publication of `len` bytes. If not, the session is broken. A step
     * of the node may call this and the next function. NULL: always. */
    bool (*may_push)(dkv_redis_session *s, size_t len);
    /* The session has something to send, or must run, although its client has done nothing. */
    void (*wake)(dkv_redis_session *s);
    /* Passes a WAIT to the node, which outlasts the session. The owner calls
     * dkv_redis_lookout_reply once, perhaps at once. NULL, with the next one: pops do not block. */
    void (*look_out)(dkv_redis_session *s, dkv_redis_lookout *lookout, const dkv_request *request);
    /* The owner calls dkv_redis_alarm after this time. 0: it does not. */
    void (*set_alarm)(dkv_redis_session *s, uint64_t ms);
    /* Passes a DKV_EVENT_FOLLOW to the node, and returns dkv_node_follows. NULL, with the next
     * one: there is no tracking. */
    int (*follow)(dkv_redis_session *s, const dkv_slice *prefix);
    int64_t (*clock_ns)(dkv_redis_session *s); /* monotonic */
    /* Whether the client has closed its side, or the node stops or sends it away. NULL: no. */
    bool (*is_ending)(dkv_redis_session *s);
    /* Passes a DKV_EVENT_BARRIER to the node. NULL: WAIT replies at once. */
    void (*poll_copies)(dkv_redis_session *s, dkv_copies_poll *poll);
} dkv_redis_port;

/* The functions of script/script.h. The page is built without them. */
typedef struct dkv_redis_interpreter {
    dkv_command_run *run;
    bool (*check)(dkv_slice source, dkv_answers *answers);
    void (*name)(dkv_slice source, char name[DKV_REDIS_SCRIPT_NAME_LEN + 1]);
} dkv_redis_interpreter;

/* The commands that the node had run at some time. */
typedef struct dkv_redis_tick {
    int64_t ns;
    uint64_t calls;
} dkv_redis_tick;

/* What the sessions of one node share. The owner sets the first nine fields and zeroes the rest.
 */
typedef struct dkv_redis {
    const dkv_redis_port *port;
    const dkv_redis_interpreter *interpreter; /* NULL: scripts fail */
    dkv_stats *stats;                         /* borrows; NULL: nothing is counted */
    dkv_rand rand;                            /* for scripts without a key */
    dkv_redis_policy policy;
    dkv_redis_limits limits;
    bool prefers_batches; /* a MULTI for several keys is atomic only after WATCH */
    bool is_standalone;   /* the cluster looks like one server without cluster support */
    bool has_heavy;       /* requests may be light or heavy (model/weight.h) */
    size_t work_bytes;    /* sessions add to it; the owner may reset it */

    dkv_redis_session *sessions; /* that have not ended, the newest first */
    dkv_redis_session *monitors; /* of these, see monitor.c */
    unsigned n_sessions;
    uint64_t n_begun;                    /* sessions since the start */
    uint64_t last_id;                    /* of these sessions, and of dkv's own clients */
    uint64_t received_bytes, sent_bytes; /* the owner adds to them */
    dkv_redis_tick ticks[2];             /* see dkv_redis_note_time; the older one first */
    dkv_resp_reader reader;
    struct dkv_redis_scripts *scripts; /* may be NULL */
    dkv_redis_libraries libraries;
    dkv_redis_channels channels;
    dkv_redis_pops pops;
    dkv_redis_sleepers sleepers;
    dkv_redis_tracking tracking;
    dkv_redis_sentinel sentinel;
    uint64_t last_write;  /* its number, see model/copies.h */
    dkv_buf hot;          /* the hot keys of all nodes, see load.c ... */
    int64_t hot_until_ns; /* ... which count until then */
} dkv_redis;

/* Why dkv_redis_run has returned. */
typedef enum dkv_redis_wait {
    DKV_REDIS_AWAITS_BYTES,  /* `needed` of them, or more; also after `closes` */
    DKV_REDIS_AWAITS_ANSWER, /* a reply, a page or the check of a password */
    DKV_REDIS_AWAITS_OWNER,  /* `may_go_on` has said no */
    DKV_REDIS_FOUND_HTTP,    /* the next line is no command, and nothing after it may become one */
} dkv_redis_wait;

typedef struct dkv_redis_watched {
    dkv_buf key;
    uint8_t database;
    uint16_t next;  /* in its chain: 1 + the place in `keys`; 0: none */
    bool is_unread; /* the latest WATCH has found it without `seen` */
    dkv_watch seen; /* all zero: its WATCH has failed, or is unanswered */
} dkv_redis_watched;

#define DKV_REDIS_WATCH_CHAINS 64u

/* The keys that WATCH has named. */
typedef struct dkv_redis_watch {
    dkv_redis_watched *keys;
    size_t n, cap;
    uint16_t chains[DKV_REDIS_WATCH_CHAINS]; /* by the checksum of the key */
    size_t memory;
    unsigned n_asked;    /* keys that await a reply; no further command begins */
    size_t next;         /* those from this place on have no request yet */
    char *error;         /* of the first of them that has failed; may be NULL */
    const char *refusal; /* not NULL: why EXEC fails */
} dkv_redis_watch;

/* The commands since MULTI. */
typedef struct dkv_redis_queue {
    bool is_open;
    bool has_failed;  /* one of them was refused */
    bool has_calls;   /* of functions */
    uint8_t database; /* that will be selected after them */
    uint32_t n;
    dkv_buf commands; /* see model/commands.h */
    dkv_buf scripts;  /* copies of those that EVALSHA names, see scripts.c */
} dkv_redis_queue;

/* The incomplete answer of an EXEC. It stays out of `out`, so that notices can overtake it. */
typedef struct dkv_redis_withheld {
    bool is_open;
    uint64_t first_slot; /* whose answer may be in `bytes` */
    dkv_buf bytes;
} dkv_redis_withheld;

/* Which answers the client gets, see CLIENT REPLY. It changes only while no answer is due. */
typedef enum dkv_redis_replies {
    DKV_REDIS_REPLIES_ON,
    DKV_REDIS_REPLIES_OFF,
    DKV_REDIS_SKIPS_NEXT, /* that of the next command */
    DKV_REDIS_SKIPS,      /* that of the latest command; no other begins until it is complete */
} dkv_redis_replies;

/* A CLIENT UNBLOCK that has met a pop with a request for an item, see rule 11 in pops.h. */
typedef enum dkv_redis_unblocking {
    DKV_REDIS_UNBLOCKS_NOBODY,
    DKV_REDIS_UNBLOCK_WAITS,
    DKV_REDIS_HAS_UNBLOCKED,
    DKV_REDIS_CAME_TOO_LATE,
} dkv_redis_unblocking;

struct dkv_redis_session {
    /* The owner may change these. */
    dkv_buf out;      /* answers; the owner removes what it has sent */
    bool is_stranger; /* the client may only log in */
    bool closes;      /* no further command is read */
    bool is_broken;   /* an answer is missing or impossible: the connection must end */

    /* The owner may read these. */
    dkv_redis *redis;
    uint64_t number; /* from 1 on */
    dkv_redis_wait waits;
    size_t needed;
    bool shares_much;            /* many bytes of commands have shared its latest request */
    unsigned in_flight;          /* requests */
    dkv_redis_levels levels;     /* it applies them after the policy */
    struct dkv_redis_many *many; /* a command for many keys that runs, or NULL */

    dkv_redis_session *next, *prev;
    bool has_ended;
    const dkv_caller *caller;
    dkv_stats_client client;
    dkv_buf name, library, library_version; /* see CLIENT */
    uint64_t sender;                        /* see dkv_request; 0: it must be computed again */
    uint8_t protocol;                       /* of RESP: 2 or 3 */
    uint8_t database;                       /* the selected one */
    bool no_touch;                          /* see dkv_request */
    bool has_logged_in;                     /* with a password */
    dkv_version last_seen;                  /* the newest version in a reply */
    dkv_redis_replication replication;

    dkv_redis_replies replies;
    dkv_redis_unblocking unblocking;
    bool is_monitor;
    bool is_shown; /* monitors have got the next command, which had to wait afterwards */
    dkv_redis_session *next_monitor;

    dkv_resp_rest rest;     /* of a command that is skipped */
    const char *rest_error; /* its answer */
    bool is_long;           /* it may have a command with the long limits; see plain/long.c */
    bool refuses;           /* see dkv_redis_refuse_rest */
    uint64_t n_refused;     /* commands that await this error */

    uint64_t n_writes; /* that have begun in this pipeline, see dkv_redis_describe */
    bool has_more;     /* bytes that follow the latest command */

    struct dkv_redis_slot *slots; /* a ring buffer: answer i is at i modulo cap_slots */
    uint32_t cap_slots;           /* 0 or a power of two */
    uint64_t first_slot;          /* the next answer to send */
    uint64_t next_slot;           /* that of the next command */
    size_t held_bytes;            /* of answers whose turn has not come */
    dkv_slice sent_key;           /* of the GET that is just being submitted */
    unsigned values_due;          /* requests that the node may answer with a value */
    dkv_buf *to;                  /* where the current command writes its answer */

    struct dkv_redis_batch *batches; /* all of them */
    size_t batch_bytes;              /* their memory, and that of `exec` */
    unsigned n_pooled;               /* long answers and publications that are not in `out` yet */
    unsigned n_stopped;              /* batches of which the node has run only a part */
    unsigned n_holding;              /* batches for whose reply all later commands wait */
    unsigned n_deferred;             /* batches that wait for earlier writes, see order.c */
    bool has_news;                   /* a reply has come since the latest look at them */
    size_t many_bytes;               /* the memory of `many` or `listing` */

    dkv_redis_subscriber subscriber;
    dkv_redis_tracker tracker;
    dkv_redis_withheld withheld;
    bool is_target;                    /* of another session's REDIRECT */
    struct dkv_redis_listing *listing; /* for the script in the first slot, or NULL */
    struct dkv_redis_pop *pop;         /* a blocking pop that runs, or NULL */
    struct dkv_redis_sleeper *sleeper; /* how a blocking command waits, or NULL */
    size_t sleeper_bytes;              /* the memory of that command */
    uint64_t filled_sum;             /* checksum of the key of rule 6 in pops.h; 0: there is none */
    uint8_t n_unparked;              /* pops, by rule 10 there */
    uint64_t parked_us;              /* since its pops last read lengths, for rule 10 */
    const struct dkv_redis_own *own; /* the row of the command whose function is being called */

    dkv_redis_pin pin;
    dkv_redis_watch watch;
    dkv_redis_queue queue;
    struct dkv_redis_exec *exec; /* the commands after EXEC that have not begun, or NULL */

    struct dkv_redis_group *group; /* transactions that run as one, or NULL; see group.c */
    size_t singly_bytes;           /* no group begins within so many of the next bytes */
};

/* `caller` borrows until the session is freed, and may be NULL. */
void dkv_redis_session_init(dkv_redis_session *s, dkv_redis *redis, const dkv_caller *caller);

/* Goes on with the commands that have begun, and begins those in `in`, which may be empty. Returns
 * how many bytes it has used, and sets `waits`. Never call it during a step of the node. */
size_t dkv_redis_run(dkv_redis_session *s, dkv_slice in);

/* How many bytes the owner should receive at once, unless a command needs more. They are few, so
 * that other connections have their turn. Commands that share requests also share pages and rounds,
 * so they get more. */
#define DKV_REDIS_PORTION_BYTES 16384u
#define DKV_REDIS_SHARED_BYTES 262144u

static inline size_t dkv_redis_portion_bytes(const dkv_redis_session *s) {
    return s->shares_much ? DKV_REDIS_SHARED_BYTES : DKV_REDIS_PORTION_BYTES;
}

/* The reply to a request. It submits nothing, so a step of the node may call it. */
void dkv_redis_reply(dkv_redis_session *s, uint64_t id, const dkv_reply *reply);

/* Adds a key to the page. NO_MEMORY. */
int dkv_redis_pages_add(dkv_redis_pages *pages, dkv_slice key, dkv_type type);

/* The client sends commands without reading answers, and the owner has no room for more. From now
 * on, no command of this session begins. It counts them, and answers each with an error when there
 * is room for that. */
void dkv_redis_refuse_rest(dkv_redis_session *s);

/* Whether it uses all bytes in this way, whatever it waits for. The bytes of a group are those of
 * commands that have begun. */
static inline bool dkv_redis_only_counts(const dkv_redis_session *s) {
    return s->refuses && !s->group;
}

/* Whether all commands that have begun have their answers in `out`. */
bool dkv_redis_is_idle(const dkv_redis_session *s);

/* Whether a part of a command has been used, and the rest is missing. */
static inline bool dkv_redis_is_skipping(const dkv_redis_session *s) {
    return s->rest.args || s->rest.bytes;
}

/* Whether it waits for the end of a PUBLISH. */
bool dkv_redis_is_publishing(const dkv_redis_session *s);

/* Whether requests wait for the memory of a long answer that the client has not taken. */
bool dkv_redis_holds_others_up(const dkv_redis_session *s);

/* The bytes that the session has allocated, without those in the pool and its tracked keys. */
size_t dkv_redis_memory(const dkv_redis_session *s);

/* The client has gone: frees the large buffers. The session still takes replies and pages, but must
 * not run. Harmless if it has ended before. */
void dkv_redis_session_end(dkv_redis_session *s);

/* Ends the session and frees the rest. No request or page is unanswered. */
void dkv_redis_session_free(dkv_redis_session *s);

/* Call it before each round of commands, so that INFO knows their rate. Needs `stats`. */
void dkv_redis_note_time(dkv_redis *redis);

/* All sessions are freed. */
void dkv_redis_free(dkv_redis *redis);

#endif

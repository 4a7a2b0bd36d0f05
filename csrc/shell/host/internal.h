/* Shared by the files of this folder:
 *
 *   effects.c        performs the node's effects
 *   disk_state.c     notices that the disk hangs
 *   faults.c         faults for experiments, see faults.h; delays.c: what they hold back
 *   trouble.c        reports refused requests, and a full index or disk
 *   connection.c     groups streams into connections
 *   flow_control.c   limits how fast connections are read
 *   links.c          streams to and from other nodes
 *   registry.c       questions to etcd
 *   requests.c       the requests that the node has not answered
 *   rights.c         the rights that each action needs
 *   sessions.c       clients' streams
 *   calls.c          unary calls; replies.c: replies to them
 *   step.c           steps the node
 *   status.c         Admin.Status
 *   activity.c       what `dkv watch` shows
 *   counting.c       counts commands, hot keys and slow requests; top.c: Admin.Top
 *   metrics.c        the numbers that describe a node, see metrics.h
 *   health.c, reflection.c    services that every gRPC tool knows
 *   descriptors.c, address.c, memory.c
 *
 * The threads that use these functions hold host->lock: see server/internal.h. */
#ifndef DKV_HOST_INTERNAL_H
#define DKV_HOST_INTERNAL_H

#include <pthread.h>
#include <stdatomic.h>

#include "base/map.h"
#include "host/disk.h"
#include "host/host.h"
#include "host/newcomers.h"
#include "host/settings.h"
#include "host/trouble.h"
#include "rpc/rpc.h"
#include "stats/stats.h"
#include "value/request.h"
#include "wire/wire.h"

/* ---- connections of streams ---- */

typedef struct dkv_connection dkv_connection;

/* Handles the items of a received batch. An error ends the connection. */
typedef int (*dkv_connection_handler)(dkv_connection *conn, dkv_slice batch);

/* A connection is one stream, or a pair of streams called lanes. Items of more than DKV_WIRE_LARGE
 * bytes use the large lane, so that they do not delay the items on the small lane. Links and
 * clients' sessions are structs that begin with a connection. */
struct dkv_connection {
    dkv_host *host;
    dkv_connection_handler handle_items;
    void (*caught_up)(dkv_connection *conn); /* all held items are handled; may be NULL */
    dkv_rpc_stream *small;                   /* NULL: closed */
    dkv_rpc_stream *large;                   /* NULL: not opened, or closed */
    uint64_t lane;       /* the number that both lanes announce; 0: a single stream */
    unsigned refs;       /* references: from lanes, lists and unanswered requests */
    unsigned unanswered; /* client requests from this connection, without ... */
    unsigned waits;      /* ... its waiting reads */
    unsigned gets, puts; /* of `unanswered`; deletions count as puts */
    size_t expected_len; /* upper estimate of the next item's size, from recent ones */
    bool is_session;     /* a client's session, not a link */
    bool attached;       /* the first message was checked for a lane number */
    bool ended;          /* a lane has closed or failed: nothing is sent or handled any more */
    bool unflushed;      /* in host->unflushed: has queued items */
    bool paused;         /* in host->paused: `held` has bytes, and nothing more is read */
    dkv_buf held;        /* received, not yet handled from held_at on */
    size_t held_at;
    size_t delayed_bytes; /* of items that a fault holds back, see faults.h */
    dkv_connection *next; /* in host->connections */
    dkv_connection *prev;
    dkv_connection *next_unflushed;
    dkv_connection *next_paused;
};

/* Creates a connection at the beginning of an allocation of `size` bytes. `stream` becomes its
 * small lane and may be NULL at first. Returns one reference, or NULL if there is no memory. */
dkv_connection *dkv_connection_new(dkv_host *host, size_t size, dkv_connection_handler handle_items,
                                   dkv_rpc_stream *stream);

void dkv_connection_retain(dkv_connection *conn);

/* Drops a reference. The last one frees the connection. */
void dkv_connection_release(dkv_connection *conn);

/* Assigns a stream that a peer opened to its connection. `bytes` is a message of the stream; only
 * the first one matters. If it announces the lane number of a connection in `lanes`, the stream
 * becomes the large lane of that connection, and `fresh` is released. Returns the stream's
 * connection, or NULL if the stream was refused. */
dkv_connection *dkv_connection_attach(dkv_connection *fresh, dkv_map *lanes, dkv_rpc_stream *stream,
                                      dkv_slice bytes);

/* Queues an item on the lane for its size; dkv_connections_flush sends it. `item` may be left
 * empty. If the item cannot be queued, the connection fails. */
void dkv_connection_send(dkv_connection *conn, dkv_buf *item);

/* The same on the small lane, so that no later small item overtakes this one. */
void dkv_connection_send_in_order(dkv_connection *conn, dkv_buf *item);

/* Ends both lanes at once; their `closed` callbacks follow. */
void dkv_connection_fail(dkv_connection *conn, int err, const char *detail);

/* Call it when a lane has closed: it ends the other lane. Returns true if the connection had not
 * ended before. The caller releases the lane's reference afterwards. */
bool dkv_connection_lane_closed(dkv_connection *conn, dkv_rpc_stream *stream);

/* The number of bytes queued on both lanes, or delayed. */
size_t dkv_connection_backlog(const dkv_connection *conn);

/* Sends the queued items of all connections. */
void dkv_connections_flush(dkv_host *host);

/* Ends all connections gracefully: queued items are still sent. */
void dkv_connections_finish(dkv_host *host);

/* ---- flow_control.c ---- */

/* Handles the items of a received message, or holds them until there is room. */
void dkv_connection_receive(dkv_connection *conn, dkv_slice bytes);

/* Handles held items as far as there is room. Returns true if any were handled. */
bool dkv_connections_resume(dkv_host *host);

/* ---- rights.c ---- */

/* What a caller can do. The table in rights.c states the rights that each action needs. */
typedef enum dkv_action {
    DKV_ACTION_READ,
    DKV_ACTION_WRITE,
    DKV_ACTION_UPDATE,
    DKV_ACTION_SCRIPT, /* without a key */
    DKV_ACTION_SCRIPT_READ,
    DKV_ACTION_SCRIPT_UPDATE,
    DKV_ACTION_TRANSACTION, /* each of its keys needs one of the actions above */
    DKV_ACTION_SUBSCRIBE,
    DKV_ACTION_PUBLISH,
    DKV_ACTION_LIST_KEYS,
    DKV_ACTION_SNAPSHOT, /* without reading it */
    DKV_ACTION_BACK_UP,
    DKV_ACTION_EXPORT_RECEIPTS,
    DKV_ACTION_IMPORT_RECEIPTS,
    DKV_ACTION_READ_SETTINGS,
    DKV_ACTION_CHANGE_SETTINGS,
    DKV_ACTION_REPORT_BACKUP,
    DKV_ACTION_CHANGE_LIBRARIES,
    DKV_ACTION_DECLARE_CACHE,
    DKV_ACTION_CLEAR,
    DKV_ACTION_MAP,
    DKV_ACTION_STATUS,
    DKV_ACTION_DECLARE_LOST,
    DKV_ACTION_CHANGE,
    DKV_ACTION_CANCEL_CHANGE,
    DKV_ACTION_FINISH_UPGRADE,
    DKV_ACTION_CANCEL_UPGRADE,
    DKV_ACTION_COMPACT,
    DKV_ACTION_FOLLOW_COMPACTION,
    DKV_ACTION_CLOSE_CLIENTS,
    DKV_ACTION_SET_SLOW_LOG,
    DKV_ACTION_MONITOR,
} dkv_action;

/* The action of commands that need these rights. */
dkv_action dkv_action_of(dkv_needs needs);

/* Whether the caller may do this with all keys of the database that begin with `start`, which may
 * also be a whole key. If not, the reason is in `why` (DKV_DETAIL_MAX bytes). Logs refusals, and
 * what operators do. */
bool dkv_host_may(dkv_host *host, const dkv_caller *caller, dkv_action action, uint8_t database,
                  dkv_slice start, char *why);

/* Whether the caller is an operator. Unlike dkv_host_may, this logs nothing. */
bool dkv_host_is_operator(const dkv_host *host, const dkv_caller *caller);

/* Logs that a client was refused, but writes at most one line in ten seconds. */
void dkv_host_refused(void *user, const dkv_caller *caller, const char *why);

/* Adopts the users of dkv_host_set_users, if there are new ones. Only for the owner thread. */
void dkv_host_adopt_users(dkv_host *host);

/* Call it after dkv_logins_del. */
void dkv_host_free_users(dkv_host *host);

/* ---- running requests ---- */

typedef struct dkv_running dkv_running;

/* How a group of clients gets its answers. */
typedef struct dkv_front_end {
    /* Answers a request that has left the table, exactly once. It may be called during a step, and
     * must not step the node. */
    void (*reply)(dkv_host *host, const dkv_running *request, const dkv_reply *reply);
    /* Whether the client still waits for the answer. NULL: always. */
    bool (*is_awaited)(const dkv_running *request);
    /* The request waits for a restart (coordinator/outcome/retry.h). May be NULL. */
    void (*note_waiting)(const dkv_running *request);
    /* It delays its clients to keep the limits on requests, so the host does not refuse them. */
    bool is_paced;
} dkv_front_end;

/* A request that the node has not answered, and where its answer goes. The front end sets the first
 * three fields, and perhaps `from`. */
struct dkv_running {
    const dkv_front_end *front_end; /* NULL: a free entry */
    void *client;                   /* the front end's connection or call */
    uint64_t id;      /* the front end's; in a free entry the index of the next free one */
    size_t len_bytes; /* key and value */
    dkv_op op;        /* 0: lists keys, or changes the cluster */
    dkv_level level;  /* for dkv_activity_answered, like began_ns */
    int64_t began_ns;
    bool is_spelled_out;    /* see dkv_request */
    bool is_in_database;    /* a call of KV.InDatabase, whose answer is a whole Reply */
    bool is_uncounted;      /* by the metrics of requests */
    bool takes_snapshot;    /* with op 0 */
    dkv_stats_client *from; /* borrows until the answer; NULL: the request has no session */
    dkv_stats_run *run;     /* owned, see counting.h; may be NULL */
};

/* The request with which the node is being stepped, see counting.h. The fields borrow. */
typedef struct dkv_current {
    uint64_t handle; /* 0: there is none, or it has its answer */
    const dkv_caller *caller;
    const dkv_request *request;
    /* Only if it has commands: */
    int64_t began_ns;
    dkv_slice script;
    uint32_t n_commands;
    uint16_t command; /* to which its time belongs */
} dkv_current;

/* A get that a client has cancelled. */
typedef struct dkv_cancelled {
    uint64_t session; /* its number; 0: a free entry */
    uint64_t id;
} dkv_cancelled;

#define DKV_CANCELLED_MAX 4096u

/* ---- activity.c ---- */

#define DKV_PAST_NOTICES 64u

/* The first bucket ends at this duration, and each other one at twice the end of the one before.
 * The last one has no end. */
#define DKV_DURATION_FIRST_US 10u
#define DKV_DURATION_BUCKETS 21u

#define DKV_ACTIVITY_LEVELS ((int)DKV_OP_LAST * DKV_LEVEL_ALL) /* pairs of operation and level */

/* Requests for one operation and level. */
typedef struct dkv_level_activity {
    uint64_t succeeded, failed, succeeded_us; /* see LevelActivity in proto/admin.proto */
    uint64_t buckets[DKV_DURATION_BUCKETS];   /* of `succeeded`, by their duration */
} dkv_level_activity;

typedef struct dkv_past_notice {
    uint64_t time_ms;
    char text[DKV_DETAIL_MAX];
} dkv_past_notice;

/* Counted since the start, and returned by Admin.Activity and as metrics. */
typedef struct dkv_activity {
    dkv_level_activity levels[DKV_OP_LAST + 1][DKV_LEVEL_ALL + 1]; /* [op][level] */
    dkv_past_notice notices[DKV_PAST_NOTICES];                     /* [number % DKV_PAST_NOTICES] */
    uint64_t n_notices;
} dkv_activity;

/* Counts a request that the node has answered. */
void dkv_activity_answered(dkv_host *host, const dkv_running *request, int err);

/* Keeps a line of the log. */
void dkv_activity_noticed(dkv_host *host, const dkv_notice *notice);

/* ---- the host ---- */

typedef struct dkv_health_watch dkv_health_watch;

typedef struct dkv_disk_state {
    int64_t checks_ns;      /* the earliest next check */
    unsigned syncs;         /* in flight */
    unsigned silent_checks; /* since the latest sync has ended */
} dkv_disk_state;

struct dkv_host {
    dkv_node *node;
    dkv_effects effects;
    dkv_disk *disk;
    dkv_rpc_loop *loop;
    dkv_rpc_server *server;
    struct dkv_etcd *etcd; /* NULL: the members vote on cluster maps */
    dkv_tls *tls;          /* NULL: connections are not encrypted */
    bool is_insecure;      /* other machines can connect without TLS */
    uint32_t interval_ms;  /* between syncs; 0 unless the durability is INTERVAL */
    bool is_in_memory;     /* the durability is MEMORY */
    uint64_t users_sum;    /* of dkv_users_sum */
    dkv_logins *logins;    /* NULL: there are no users; every client may do everything */
    int64_t refused_ns;    /* when links.c last logged that a node refuses this one; 0: never */
    bool has_announced;    /* see announce_address in server/round.c */
    int64_t unknown_ns;    /* when it last logged a message that it does not know; 0: never */
    int64_t refusal_ns;    /* when rights.c last logged that a client was refused; 0: never */
    uint64_t n_refusals;   /* since then */
    int64_t slow_ns;       /* when step.c last logged that a client was too slow; 0: never */
    uint16_t port;
    void (*log)(void *user, const dkv_notice *notice);
    void *log_user;

    dkv_users *users;                /* of dkv_host_set_users; NULL: those of the options count */
    _Atomic(dkv_users *) next_users; /* not adopted yet */
    int64_t users_ns;                /* when the latest ones were adopted; 0: never */

    dkv_lock lock;           /* the owner thread releases it while it waits in gRPC or syncs */
    int64_t waits_until_ns;  /* when it will wake; 0: it does not wait */
    struct dkv_plain *plain; /* NULL: no plain listener */
    struct dkv_redis *redis; /* its sessions; likewise */
    pthread_t plain_thread;
    bool plain_runs;            /* its thread does */
    bool serves_plain;          /* a thread is in dkv_plain_flush */
    unsigned plain_connections; /* open, without those that speak dkv's own protocol */
    uint64_t plain_batches;     /* MULTIs that were not atomic */

    int64_t now_ns; /* read once per callback, so that all its steps see the same time */
    uint64_t wall_ms;
    int64_t started_ns;
    uint64_t opening_ms; /* how long it took to open the store */

    dkv_disk_job **inline_done; /* done on this thread, not yet returned */
    size_t n_inline_done;
    size_t cap_inline_done;
    size_t jobs_in_flight;
    dkv_disk_state disk_state;
    struct dkv_faults *faults; /* NULL: the node was not started for experiments */
    dkv_trouble trouble;
    dkv_settings settings;
    int64_t helper_until_ns; /* until then, the owner thread does not sync for several writes */
    unsigned surplus_reads;  /* of peers, lately: their reads less their writes (links.c) */

    dkv_connection *connections;
    dkv_connection *unflushed;
    dkv_connection *paused;
    dkv_buf scratch; /* buffer for encoding items */

    dkv_health_watch *watches; /* Health.Watch streams */
    int64_t watches_ns;        /* when to look at their services again */

    dkv_map links; /* dkv_link -> peer_link */
    dkv_map link_lanes;
    dkv_link last_accepted;

    const struct dkv_native *native; /* the connections in dkv's own protocol; NULL: none */
    dkv_map session_lanes;
    dkv_running *running; /* the handle of a request is its index + 1 */
    size_t n_running;
    size_t free_running; /* index of the first free entry; n_running: none */
    size_t n_requests;   /* entries in use, without those of waiting reads */
    size_t request_bytes;
    size_t requests_max;
    size_t request_bytes_max; /* sessions are paused at half of it */
    unsigned waiting_calls;   /* unary calls among the waiting reads */
    uint64_t n_sessions;      /* accepted since the start */
    /* A later cancellation may replace an earlier one. That get is then performed although nobody
     * needs it. */
    dkv_cancelled cancelled[DKV_CANCELLED_MAX];

    dkv_activity activity;
    dkv_current current;
    dkv_stats stats;
    dkv_newcomer newcomers[DKV_NEWCOMERS_MAX];

    uint64_t most_entries; /* of the index, since memory was last returned to the kernel */
    uint64_t pool_freed;   /* bytes, since then */
    uint64_t pool_used;    /* at the end of the last round */

    int64_t woke_ns;  /* when the latest stall of the process ended */
    bool was_stopped; /* for the next event, see dkv_event */
    bool is_behind;   /* more completions of gRPC are probably waiting */

    unsigned n_messages; /* from peers, in this round of the owner thread */
    atomic_bool stop_requested;
    atomic_bool returns; /* see dkv_host_stop_to_restart */
    bool stopping;       /* refuses new requests */
    bool closing;        /* opens no more links */
    bool halted;         /* does not step the node any more */
    int failure;         /* the error that stops the node, or 0 */
};

/* Whether this is the owner thread. The lock is held. */
static inline bool dkv_host_is_owner(const dkv_host *host) {
    return !host->plain_runs || !pthread_equal(pthread_self(), host->plain_thread);
}

/* Whether the request that this thread handles has come through gRPC. */
static inline bool dkv_host_serves_grpc(const dkv_host *host) {
    return dkv_host_is_owner(host) && !host->serves_plain;
}

/* So long after a request through gRPC, others may follow. */
#define DKV_HOST_QUIET_NS 100000000LL

/* Leaves syncs to the helper thread for a while, see effects.c. */
static inline void dkv_host_use_helper(dkv_host *host, int64_t time_ns) {
    int64_t until_ns = host->now_ns + time_ns;
    if (until_ns > host->helper_until_ns) host->helper_until_ns = until_ns;
}

/* ---- step.c ---- */

void dkv_host_refresh_clock(dkv_host *host);

/* Steps the node, unless it is halted or has failed. */
void dkv_host_step(dkv_host *host, dkv_event event);

void dkv_host_log(const dkv_host *host, dkv_log_level level, const char *event, const char *text);

/* Limits warnings of one kind to one in ten seconds. *latest_ns is the time of the latest one, or
 * 0; the function sets it when it returns true. */
bool dkv_host_may_warn(const dkv_host *host, int64_t *latest_ns);

/* Warns that the node has closed the connection of a slow client, see dkv_host_may_warn. */
void dkv_host_log_slow_client(dkv_host *host);

/* Ends the node after an error that it cannot survive: logs `text` and stops stepping and
 * sending. */
void dkv_host_fatal(void *user, int err, const char *text);

/* Returns a random number other than 0. */
uint64_t dkv_host_random(void);

/* ---- effects.c ---- */

dkv_effects dkv_host_effects(dkv_host *host);

/* Returns completed disk jobs to the node. */
void dkv_host_finish_jobs(dkv_host *host);

/* Performs the blocking sync that the node has submitted. Returns false if there is none. */
bool dkv_host_sync(dkv_host *host);

/* ---- registry.c ---- */

/* If the cluster map names a registry, prepares to ask it. `registry` may name other addresses than
 * the map, or is NULL. */
int dkv_host_open_registry(dkv_host *host, const char *registry);

void dkv_host_ask_registry(void *user, uint64_t known, dkv_slice map);
void dkv_host_close_registry(dkv_host *host);

/* ---- links.c ---- */

void *dkv_link_accept(void *user, dkv_rpc_stream *stream);
extern const dkv_rpc_stream_events dkv_link_accepted_events;

void dkv_host_connect(void *user, uint16_t peer, dkv_link link);
void dkv_host_close(void *user, dkv_link link);
void dkv_host_send(void *user, dkv_link link, const dkv_message *message);

/* Closes the channels of links that this node opened and ignores further messages on all links. */
void dkv_links_end(dkv_host *host);

/* ---- sessions.c ---- */

void *dkv_session_accept(void *user, dkv_rpc_stream *stream);
extern const dkv_rpc_stream_events dkv_session_events;

/* ---- disk_state.c ---- */

void dkv_host_note_job_begun(dkv_host *host, const dkv_disk_job *job);
void dkv_host_note_job_done(dkv_host *host, const dkv_disk_job *job);

/* Logs changes in the state of the disk. Every round calls it, but it checks once a second. */
void dkv_host_check_disk(dkv_host *host);

#define DKV_HANG_CHECKS 4u

/* Inline, because the Python client links metrics.c without the rest of this folder. */
static inline bool dkv_host_disk_hangs(const dkv_host *host) {
    return host->disk_state.silent_checks == DKV_HANG_CHECKS;
}

/* ---- requests.c ---- */

/* Answers a request without passing it to the node. */
void dkv_host_refuse(dkv_host *host, const dkv_running *request, int err, const char *detail);

/* Passes a request to the node, or refuses it if the caller has no right to it, or the node is
 * stopping or has no room. `running` says where the answer goes. */
void dkv_host_request(dkv_host *host, dkv_running running, const dkv_caller *caller,
                      const dkv_request *request);

/* As dkv_host_request, for a list of keys. */
void dkv_host_list_keys(dkv_host *host, dkv_running running, const dkv_caller *caller,
                        const dkv_keys_request *request);

/* The same for a snapshot. */
void dkv_host_snapshot(dkv_host *host, dkv_running running, const dkv_caller *caller,
                       dkv_snapshot_request request);

/* The same for a DKV_EVENT_BROADCAST. The caller checks the rights, unless it publishes. */
void dkv_host_broadcast(dkv_host *host, dkv_running running, const dkv_caller *caller,
                        const dkv_publication *publication);

/* The same for an operator's change of the cluster map; NULL: cancels a change. */
void dkv_host_change(dkv_host *host, dkv_running running, const dkv_caller *caller,
                     const dkv_cluster_map *map);

/* The same for an operator who finishes or cancels an upgrade. */
void dkv_host_upgrade(dkv_host *host, dkv_running running, const dkv_caller *caller, bool cancels);

/* The same for an operator who declares `member` lost. */
void dkv_host_declare_lost(dkv_host *host, dkv_running running, const dkv_caller *caller,
                           dkv_slice member, bool in_map);

/* The node's answer to a request. */
void dkv_host_reply(void *user, uint64_t handle, const dkv_reply *reply);

/* Whether the client is still connected and has not cancelled the request. */
bool dkv_host_is_awaited(void *user, uint64_t handle);
void dkv_host_note_waiting(void *user, uint64_t handle);

/* Answers all running requests with UNAVAILABLE and frees their table. */
void dkv_host_drop_requests(dkv_host *host);

/* ---- calls.c ---- */

void dkv_call_kv_get(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_kv_put(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_kv_command(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_transaction(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_kv_delete(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_kv_wait(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_in_database(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_list_database(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_list_keys(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_snapshot(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_map(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_status(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_shares(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_activity(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_top(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_change(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_upgrade(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_cancel_change(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);
void dkv_call_declare_lost(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);

/* ---- replies.c ---- */

#define DKV_OTHER_CLUSTER \
    "this node belongs to another cluster than the client's map; connect again"

/* Whether a client means this cluster. 0: any. It may have the map of another one, whose addresses
 * this cluster uses now. */
static inline bool dkv_host_is_meant(const dkv_host *host, uint64_t cluster_id) {
    return !cluster_id || cluster_id == dkv_node_map(host->node)->cluster_id;
}

/* In the error of a write, it must fit beside the reasons of the other replicas. */
#define DKV_LACKS_MEMBERS \
    "it lacks members, as after a lost disk; if the cluster is new, connect again"

/* Whether the client that has sent these bytes knows members that this node has forgotten. */
static inline bool dkv_host_lacks_members(const dkv_host *host, dkv_slice request) {
    return dkv_map_lacks_members(dkv_node_map(host->node), dkv_wire_get_map_mark(request));
}

/* Refuses a call that was meant for a node of another cluster, or for one that knows more members.
 * Returns true if it has done so. */
bool dkv_call_is_astray(dkv_host *host, dkv_rpc_call *call, dkv_slice request);

/* For calls that are answered at once and concern no keys, or those of database 0. If the caller
 * has no right to this, refuses the call and returns false. */
bool dkv_call_may(dkv_host *host, dkv_rpc_call *call, dkv_action action, dkv_slice start);

/* Begins such a call if its request has no arguments and its reply is built in scratch. Returns
 * false if it has refused the call. */
bool dkv_call_begin_report(dkv_host *host, dkv_rpc_call *call, dkv_slice request,
                           dkv_action action);

/* The `client` of a request is its dkv_rpc_call. */
extern const dkv_front_end dkv_call_front_end;

/* Replies with an error. */
void dkv_call_refuse(dkv_host *host, dkv_rpc_call *call, int err, const char *detail);

/* Replies with the message in scratch, or with `err` if encoding failed. */
void dkv_call_reply_scratch(dkv_host *host, dkv_rpc_call *call, int err);

/* ---- compact.c ---- */

void dkv_call_compact(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);

/* ---- health.c ---- */

/* Whether the node accepts requests. */
bool dkv_host_serves(const dkv_host *host);

/* NULL if the node is ready: it serves, has caught up, and reaches another node. Otherwise a line
 * of text. Steps the node. */
const char *dkv_host_why_unready(dkv_host *host);

void dkv_health_check(void *user, dkv_rpc_call *call, dkv_slice bytes, uint32_t timeout_ms);

void *dkv_watch_accept(void *user, dkv_rpc_stream *stream);
extern const dkv_rpc_stream_events dkv_watch_events;

/* Tells watchers of a change of readiness. Every round calls it. */
void dkv_watches_check(dkv_host *host);

/* Sends NOT_SERVING to all watchers and ends their streams gracefully. */
void dkv_watches_finish(dkv_host *host);

/* ---- reflection.c ---- */

void *dkv_reflection_accept(void *user, dkv_rpc_stream *stream);
extern const dkv_rpc_stream_events dkv_reflection_events;

/* ---- memory.c ---- */

/* How many members have the same `host` as `self`, including it. */
unsigned dkv_nodes_on_host(const dkv_cluster_map *map, const dkv_member *self);

/* The default limit for a node's index: half of the memory of its machine or container, divided by
 * the number of nodes with the same `host`. */
uint64_t dkv_index_bytes_default(const dkv_cluster_map *map, const dkv_member *self);

/* ---- address.c ---- */

/* The "host:port" that each port binds. */
typedef struct dkv_host_addresses {
    char grpc[DKV_ADDRESS_MAX + 1];
    char plain[DKV_ADDRESS_MAX + 1]; /* "": no client port */
} dkv_host_addresses;

/* Combines `listen` and `plain` of the options with the addresses of the member. */
void dkv_address_choose(const dkv_host_options *options, const dkv_member *self,
                        dkv_host_addresses *out);

/* Checks whether "host:port" can be bound now, before anything is created on disk. UNAVAILABLE,
 * with the reason in `why` (DKV_DETAIL_MAX bytes). */
int dkv_address_try(const char *address, char *why);

#endif

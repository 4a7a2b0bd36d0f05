/* Shared by the files of this folder and private to them.
 *
 * The parts of a client, from the top:
 *   batch    the operations of one dkv_client_start
 *   flight   one operation: its replicas, its deadline, which replicas were tried
 *   attempt  one request of a flight to one replica
 *   target   the client's view of one member: its connection, and how well it answers
 *   window   limits the operations in flight to one target; the others wait in its lines
 *   lane     one session stream of a target (dkv.proto explains why there are two)
 *   waiter   one thread in dkv_client_wait or in a unary call
 *
 * An operation goes straight from its caller to the connection: client.c, batch.c, flight.c,
 * target.c, transport.c. Each file calls only files further down in this list:
 *   client.c         the functions of client.h
 *   member_calls.c   unary calls, and the first cluster map
 *   poll.c           waits for answers and timers
 *   fork.c           the child of a fork
 *   batch.c          starts operations
 *   flight.c         operations
 *   coordinators.c   which nodes operations avoid
 *   hangs.c          whether a node hangs
 *   view.c           later cluster maps
 *   target.c         sessions with nodes
 *   window.c         how many operations are in flight, and how long the others wait
 *   overload.c       whether a node gets more writes than it can finish
 *   transport.c      connections; grpc.c, registry.c: those that need gRPC
 *   followers.c      threads that sleep
 *
 * Invariants
 * 1. The client's mutex guards everything. The polling thread releases it only while it waits
 *    inside dkv_transport_poll and while it lets other threads run (poll.c).
 * 2. At most one thread polls. If none does, one of the followers has been woken to take over.
 * 3. A request is sent only on a lane that the server has accepted. So no node has performed an
 *    attempt that is not `sent`. A write that was sent is sent again only if model/tries.h
 *    allows it.
 * 4. Callbacks of rpc only record what happened. dkv_client_settle, called before the mutex is
 *    released, starts what follows from it. So callbacks never nest, however many operations end at
 *    once.
 * 5. A waiter that was removed from `followers` is woken exactly once, by the next thread that
 *    calls dkv_client_unlock; until then it must stay valid. While a poll waits, no thread is left
 *    to be woken. But a poll of two transports may release the mutex for a moment before that. */
#ifndef DKV_CLIENT_INTERNAL_H
#define DKV_CLIENT_INTERNAL_H

#include <stdatomic.h>
#include <string.h>

#include "base/err.h"
#include "base/list.h"
#include "base/map.h"
#include "base/p99.h"
#include "base/text.h"
#include "base/throttle.h"
#include "base/timers.h"
#include "base/units.h"
#include "client/client.h"
#include "client/transport.h"
#include "client/window.h"
#include "model/pace.h"
#include "model/tries.h"
#include "rpc/clock.h"
#include "rpc/nagle.h"

#define WRITE_GRACE_MS 100u /* a node's own answer to a failed write says more than a timeout */
#define WAIT_GRACE_MS \
    1000u /* a node that has not answered a WAIT so long after its timeout hangs */
#define FAILS_WAITS_NS (10000 * DKV_NS_PER_MS) /* see target.fails_waits_ns */
#define HEDGE_MIN_NS (2 * DKV_NS_PER_MS)       /* a poll is accurate to about half of this */
#define HEDGE_MAX_MS 40u     /* a target that is silent for longer is passed over */
#define READS_PER_HEDGE 20u  /* reads that earn one hedge: at most 5 % are hedged, ... */
#define HEDGES_SAVED_MAX 10u /* ... plus this many saved up before */
#define RELAY_MIN 4u         /* from this many writes in flight, a relay saves CPU time */
#define RELAY_SAMPLES 16u    /* number of writes over which they are averaged */
#define SILENCE_MAX_NS (DKV_SILENCE_MS * DKV_NS_PER_MS) /* how long to wait for a silent node */
#define PROBE_NS (250 * DKV_NS_PER_MS)                  /* between two probes of a suspect */
#define RECONNECT_NS (100 * DKV_NS_PER_MS)              /* between two attempts to connect */
#define RECONNECT_DOUBLED_MAX 4u /* how often that is doubled for a node that is too busy */
#define CATCH_UP_NS \
    (5 * DKV_NS_PER_MS) /* after this long without a poll, poll before an operation */
#define INTERRUPT_CHECK_NS (200 * DKV_NS_PER_MS) /* between two calls of `interrupted` */
#define SHEDS_NS (1000 * DKV_NS_PER_MS) /* after the latest operation has timed out or was shed */
#define SHED_DIVISOR 8                  /* meanwhile, one waits for this part of its time */
#define LANE_BACKLOG_MAX (256u << 10)   /* bytes queued in a stream */
#define CLOCK_JUMP_MAX_MS 1000 /* a larger jump of a clock ends what the client knows of time */
#define FUTEXES 32u
#define SLOTS_PER_FUTEX 32u /* the bits of a futex's wait set */

typedef struct batch batch;

typedef enum lane_kind { SMALL, LARGE, N_LANES } lane_kind;

typedef struct attempt {
    list_node node; /* in a lane's `waiting` list or the target's `sent` list */
    flight *flight;
    target *target; /* NULL: not in flight */
    uint64_t id;    /* the request's id on the wire */
    int64_t since_ns;
    bool sent;    /* passed to the stream: a node may have received it */
    bool sampled; /* counted in the target's get_ns */
    lane_kind lane;
    int64_t counted_ns; /* when the target's throttle counted it as a write; 0: it has not */
} attempt;

/* What a target reports. */
typedef struct dkv_attempt_events {
    /* `a` has got no answer, and is in no list any more. */
    void (*failed)(dkv_client *client, attempt *a, int err, const char *why);
    void (*answered)(dkv_client *client, attempt *a, const dkv_reply *reply);
    /* The node has mentioned the epoch of its map; 0: it has not. */
    void (*has_epoch)(dkv_client *client, target *t, uint64_t epoch);
} dkv_attempt_events;

struct flight {
    dkv_client_op *op; /* NULL when the operation is done */
    batch *batch;
    target *replicas[DKV_REPLICATION_MAX]; /* in the order in which they are asked */
    target *displaced;                     /* the last replica, if a relay has taken its place */
    uint8_t n_replicas;
    dkv_timer timer;     /* for the next replica or the deadline */
    int64_t time_ns;     /* its timeout, with the grace period */
    int64_t deadline_ns; /* while it runs */
    uint64_t token;
    turn turn;
    bool started;
    bool needs_all;      /* a write that all replicas must confirm */
    bool awaits_all;     /* such a write, or a read that needs all replicas */
    int err;             /* the failure to report if no replica succeeds */
    bool from_node;      /* `err` came from a node, which says more than a broken connection */
    bool refused;        /* a node was busy or lacked replicas; `op` has its answer */
    bool trusts_one;     /* no node can answer its fresh get, so it is sent as a plain one */
    bool has_finding;    /* `op` has a partial answer to its get (model/partial.h) ... */
    dkv_version found;   /* ... which is based on a record with this version */
    dkv_phrases reasons; /* why replicas failed; text in op->detail */
    uint8_t tried;       /* bit i: replica i has been tried */
    uint8_t passed;      /* bit i: the write left replica i before it was sent there */
    uint8_t refusers;    /* bit i: replica i could not reach enough others */
    uint8_t latest;      /* the replica tried last */
    uint8_t n_in_flight; /* attempts in flight */
    dkv_tries tries;     /* whether and where it is sent again */
    uint64_t epoch;      /* of the map from which `replicas` come */
    bool has_looked;     /* for a later map, because no replica could be reached ... */
    bool looks;          /* ... and waits for it */
    bool pauses;         /* it waits for a node that restarts */
    attempt attempts[DKV_REPLICATION_MAX];
};

/* A node that holds the operation's key, which a relay may not. `i` is below f->n_replicas. */
static inline target *dkv_client_replica(const flight *f, unsigned i) {
    return i == 0 && f->displaced ? f->displaced : f->replicas[i];
}

typedef struct waiter {
    list_node node; /* in the client's `followers` or `woken` */
    bool following; /* in `followers` */
    bool to_lead;   /* in `woken`: it must poll; otherwise everything it waits for is done */
    uint32_t slot;  /* where it sleeps: a futex of the client, and a bit of its wait set */
    atomic_int wake_reason; /* NOT_WOKEN, or why it was woken (poll.c) */
    size_t left;            /* events that it still waits for */
    const dkv_client_op *ops;
    size_t n;
} waiter;

struct batch {
    list_node node;      /* in the client's `batches` */
    list_node unsettled; /* in the client's `unsettled` */
    waiter *waiter;      /* the waiter for its operations, or NULL */
    size_t n;
    size_t next; /* the first operation that has not started */
    size_t undone;
    dkv_client_next_op next_op; /* not NULL: a series, which reuses one flight */
    void *next_op_user;
    bool op_ended; /* a series: call `next_op` */
    flight flights[];
};

typedef struct lane {
    target *target;
    dkv_rpc_stream *stream; /* NULL: closed */
    bool accepted;
    list waiting;   /* attempts not yet sent */
    list_node pump; /* in the client's `to_pump`, `congested` or `held` */
    dkv_rpc_nagle nagle;
    bool held; /* in `held` */
} lane;

struct target {
    target *next; /* in the client's `targets` */
    dkv_client *client;
    char id[DKV_NAME_MAX + 1];
    dkv_endpoint endpoint;
    lane lanes[N_LANES];
    uint64_t pair_id; /* the random number that both lanes announce */
    bool answered;    /* the small lane has received something since it was opened */
    list sent;        /* attempts that were sent, on either lane */
    int64_t heard_ns;
    int64_t pinged_ns;        /* when it was asked for a sign of life; 0: it owes none */
    int64_t doubted_ns;       /* an operation that has run out of time needed it from then on */
    int64_t signed_ns;        /* when its latest sign of life came ... */
    bool ails;                /* ... and whether that said that it is cut off or slow */
    dkv_p99 get_ns;           /* time from a read's request to its answer */
    int64_t opened_ns;        /* when it last accepted a session */
    dkv_pace pace;            /* as the coordinator of writes that do not need all replicas */
    int64_t refuses_ns;       /* writes that need all replicas avoid it until then */
    int64_t fails_waits_ns;   /* waiting reads avoid it until then, because one has failed */
    int64_t lags_ns;          /* reads avoid it until then, because it may lack a write */
    int64_t probe_ns;         /* when to probe it again while it is suspect */
    bool suspect;             /* it was silent for longer than a request should take */
    int64_t retry_ns;         /* it counts as unreachable until then */
    unsigned busy;            /* connections in a row that it has closed or not answered */
    char why[DKV_DETAIL_MAX]; /* why it became unreachable */

    dkv_throttle throttle;
    int64_t sheds_ns; /* throttled writes fail early until then */
    window windows[N_WINDOWS];
};

/* The cluster, as the client sees it. A view never changes; a new cluster map means a new view. */
typedef struct view {
    struct view *next; /* a former one that some thread may still read */
    dkv_cluster_map *map;
    dkv_ring *ring;   /* where keys are now; while new nodes connect, that of the former map */
    target **targets; /* by member number */
    target *relay;    /* see dkv_ring_relay; NULL with teams */
} view;

struct dkv_client {
    dkv_client *next;  /* in the list of fork.c */
    atomic_uint forks; /* dkv_client_forks of the process that has opened its connections */
    uint64_t number;   /* see dkv_client_options */
    dkv_lock mutex;
    uint32_t timeout_ms;
    int64_t hedge_ns;
    int64_t silence_ns;    /* see dkv_client_options.silence_ms */
    bool hedges;           /* hedge_ns is the longest wait; otherwise it is the exact wait */
    uint32_t hedge_credit; /* in reads; READS_PER_HEDGE of them pay for a hedge */
    dkv_client_stats stats;
    bool (*interrupted)(void *user);
    void *interrupted_user;
    bool closed;

    dkv_transport transport;
    _Atomic(view *) view;
    atomic_uint readers;       /* threads that read a view without the mutex */
    view *former;              /* views to free when there are no readers */
    target *targets;           /* of all members so far */
    uint64_t epoch;            /* of the view's map */
    uint64_t cluster_id;       /* likewise */
    bool asks_map;             /* a node was asked for its map ... */
    int64_t asked_ns;          /* ... at this time; also after its answer */
    int64_t next_look_ns;      /* see dkv_client_view_look, like the next two */
    unsigned looks_left;       /* nodes that may still be asked */
    unsigned turn;             /* the member that is asked next */
    uint64_t latest_epoch;     /* that an answer has mentioned */
    uint64_t users_sum;        /* see dkv_client_users_sum */
    dkv_map attempts;          /* by request id */
    dkv_map bulk_writes;       /* by token: the last unfinished one of each key */
    int64_t heard_ns;          /* the latest of any target */
    int64_t bulk_completed_ns; /* when a part of a bulk call last completed ... */
    int64_t bulk_ran_ns;       /* ... and when it had begun to run */
    int64_t bulk_missed_ns;    /* when one last ran out of time */
    const dkv_attempt_events *events;
    uint32_t writes;      /* in flight that all replicas must confirm */
    uint32_t writes_mean; /* the mean of `writes`, times RELAY_SAMPLES */
    uint64_t last_id;
    dkv_timers timers;
    dkv_writer writer;
    dkv_loan loan;        /* the versions for writes */
    int64_t clock_gap_ms; /* dkv_clock_gap_ms, while `loan` and writer.cluster_ms are valid */
    dkv_buf scratch;
    list batches;
    list unsettled; /* batches that may start an operation or are finished */
    list to_admit;  /* windows whose lines may move */
    list to_pump;   /* lanes that may have something to send */
    list congested; /* lanes whose stream has too many bytes queued, or that are throttled */
    list held;      /* lanes that wait to batch more requests, longest wait first */

    bool has_event_loop; /* somebody calls dkv_client_turn */
    bool polling;
    bool gathering; /* the polling thread is about to call dkv_client_settle for all threads */
    int64_t poll_until_ns;
    int64_t polled_ns;
    list followers; /* waiters that do not poll */
    list woken;     /* waiters to wake when the mutex is released */
    uint32_t next_slot;
    atomic_uint futexes[FUTEXES]; /* each counts the wake-ups of its sleepers */
};

/* ---- poll.c ---- */

/* Polls, or sleeps while another thread polls, until `w` has nothing left to wait for or until
 * `until_ns`. The mutex must be held. Returns true if nothing is left, with the mutex released,
 * because most threads do not need it again. Returns false at `until_ns`, with the mutex held. */
bool dkv_client_await(dkv_client *client, waiter *w, int64_t until_ns);

/* As dkv_client_await, but calls `interrupted` regularly and returns with the mutex held. Returns
 * 0, also at `until_ns`, or CANCELLED. */
int dkv_client_await_interruptible(dkv_client *client, waiter *w, int64_t until_ns);

/* When the next timer or held lane is due. */
int64_t dkv_client_due(const dkv_client *client);

/* Handles what has arrived, if no thread polls. Does not wait. */
void dkv_client_receive(dkv_client *client);

/* As dkv_client_receive, but only if no thread has polled for a while. */
void dkv_client_catch_up(dkv_client *client);

/* Starts everything that callbacks have recorded: due timers, new operations, sends. Call it before
 * releasing the mutex, unless `gathering` is set. */
void dkv_client_settle(dkv_client *client);

/* ---- followers.c ---- */

void dkv_client_init_lists(dkv_client *client);

void dkv_client_lock(dkv_client *client);

/* Releases the mutex and wakes the threads in `woken`. */
void dkv_client_unlock(dkv_client *client);

/* Call it when one of the events that `w` waits for has happened. */
void dkv_client_waiter_tick(dkv_client *client, waiter *w);

/* Wakes a follower to poll, if no thread polls. */
void dkv_client_promote(dkv_client *client);

/* Sleeps as a follower until woken, or until `until_ns`. Returns true, with the mutex released, if
 * nothing is left to wait for. */
bool dkv_client_follow(dkv_client *client, waiter *w, int64_t until_ns);

/* ---- batch.c ---- */

/* Starts the operations of `b` that have not started. Frees `b` if it is finished. */
void dkv_client_batch_settle(dkv_client *client, batch *b);

/* Runs or sheds the operations that may leave the lines of `w`. */
void dkv_client_admit(dkv_client *client, window *w);

/* ---- flight.c ---- */

extern const dkv_attempt_events dkv_client_flight_events;

/* Initialises `f` as the flight of `op`, which has not started. If the request is invalid, f->err
 * is set. Needs no lock, because a view never changes; so threads do not wait for each other's
 * hashing. */
void dkv_client_flight_init(const dkv_client *client, const view *v, batch *b, flight *f,
                            dkv_client_op *op);

/* Sends an operation whose turn has come, for the first time or after a rest. */
void dkv_client_flight_run(dkv_client *client, flight *f, int64_t now_ns);

/* Ends an operation that has waited for too long with BUSY. */
void dkv_client_flight_shed(dkv_client *client, flight *f);

/* Marks the operation as done and returns it to the caller. */
void dkv_client_flight_hand_back(dkv_client *client, flight *f);

/* Ends an operation without an answer. */
void dkv_client_flight_fail(dkv_client *client, flight *f, int err, const char *why);

/* Ends an operation whose request dkv_client_flight_init found invalid. */
void dkv_client_flight_refuse(dkv_client *client, flight *f);

void dkv_client_flight_due(dkv_client *client, flight *f);

/* ---- coordinators.c ---- */

/* Whether the operation should prefer its other replicas to `t`. */
static inline bool dkv_client_avoids(const flight *f, const target *t, int64_t now_ns) {
    if (t->ails && !f->needs_all) return true;
    if (f->op->request.op == DKV_OP_WAIT) return now_ns < t->fails_waits_ns;
    if (f->needs_all) return now_ns < t->refuses_ns;
    if (now_ns < t->lags_ns && !dkv_op_writes(f->op->request.op)) return true;
    return dkv_pace_is_avoided(&t->pace, now_ns) && !dkv_request_is_decided(&f->op->request);
}

/* `t` has refused the write, because it cannot reach these replicas. No attempt is in flight. */
void dkv_client_note_refusal(flight *f, const target *t, const dkv_node_names *missing);

/* The target of `a` has just answered that the write is applied. */
void dkv_client_note_applied(const dkv_client *client, const flight *f, const attempt *a,
                             const dkv_reply *reply);

/* ---- hangs.c ---- */

/* Whether the target of `a`, which was sent, hangs or ails. *again_ns: when to call this again. */
bool dkv_client_hangs(const dkv_client *client, const attempt *a, int64_t now_ns,
                      int64_t *again_ns);

/* The operation has run out of time. Asks its silent replicas for a sign of life. */
void dkv_client_doubt_replicas(const flight *f, int64_t now_ns);

/* ---- overload.c: the attempts are those of writes ---- */

void dkv_client_judge_write(const attempt *a, const dkv_reply *reply);
void dkv_client_note_timeout(const attempt *a, int64_t now_ns);

/* Such a node answers in bursts. Its waiting writes stay, or they would flood the next replica. */
bool dkv_client_is_overloaded(const target *t, int64_t now_ns);

/* Whether writes that wait for `t` fail early. */
bool dkv_client_is_shedding(const target *t, int64_t now_ns);

/* A write has failed early in the line of a window. */
void dkv_client_note_shed(target *t, int64_t now_ns);

/* Whether the write must fail now, without being sent. */
bool dkv_client_sheds(const attempt *a, int64_t now_ns);

/* ---- target.c ---- */

typedef enum reach { REACH_GOOD, REACH_SUSPECT, REACH_NONE } reach;

reach dkv_client_target_reach(const target *t, int64_t now_ns);

/* Queues `a`, which is sent when the target has accepted the session. On an error nothing is
 * queued, and t->why has the reason. */
int dkv_client_target_enqueue(target *t, attempt *a, int64_t now_ns);

/* Removes `a` from all lists. If it was sent, the target may still perform it. */
void dkv_client_target_forget(target *t, attempt *a);

/* Tells the target that nobody waits for the read `a` any more, if it was sent. */
void dkv_client_target_cancel(target *t, const attempt *a);

/* Marks the target as suspect if it has been silent since `since_ns`, when a request was sent to
 * it. */
void dkv_client_target_suspect(target *t, int64_t since_ns, int64_t now_ns);

/* Sends a suspect target a read that no operation waits for, if the next probe is due. It has
 * the key of `request`. */
void dkv_client_target_probe(target *t, const dkv_request *request, int64_t now_ns);

/* Asks the target for a sign of life, unless it owes one already. */
void dkv_client_target_ping(target *t, int64_t now_ns);

/* Schedules the lanes that have been held long enough. */
void dkv_client_release_held(dkv_client *client);

/* Sends the waiting requests of all lanes in `to_pump`. Returns false if there are none. */
bool dkv_client_send(dkv_client *client);

/* ---- view.c ---- */

/* The current view. Without the mutex, call it between dkv_client_read_begin and _end. */
static inline view *dkv_client_view(const dkv_client *of) {
    return atomic_load(&((dkv_client *)(uintptr_t)of)->view);
}

static inline const view *dkv_client_read_begin(dkv_client *of) {
    atomic_fetch_add(&of->readers, 1);
    return dkv_client_view(of);
}

static inline void dkv_client_read_end(dkv_client *of) {
    atomic_fetch_sub(&of->readers, 1);
}

/* Uses this map from now on. The mutex is held. Errors: those of dkv_ring_new; then the view stays
 * as it was. */
int dkv_client_view_set(dkv_client *client, const dkv_cluster_map *map);

/* The same if the map is a later one. PRECONDITION if it belongs to another cluster: a node may use
 * the address of a former member. */
int dkv_client_view_update(dkv_client *client, const dkv_cluster_map *map);

/* A copy of the request that says for which cluster it is. Borrows client->scratch. */
dkv_slice dkv_client_address_call(dkv_client *client, const char *method, dkv_slice request);

/* `t` has answered, and has mentioned this epoch, or 0. Asks it for its map if any node has
 * mentioned a later one than the client has. A node mentions each epoch only once, so every answer
 * is a reason to ask again, but at most once a second. */
void dkv_client_view_check(dkv_client *client, target *t, uint64_t epoch);

/* The replicas of a key cannot be reached. Asks a few other nodes for their maps, one after the
 * other until one answers: the key may have moved. At most once a second. Returns false if no
 * answer will come. */
bool dkv_client_view_look(dkv_client *client, int64_t now_ns);

/* Frees all views and targets, whose channels must be closed. */
void dkv_client_views_free(dkv_client *client);

/* ---- target.c ---- */

void dkv_client_target_init(target *t, dkv_client *client, const dkv_member *member);

/* Closes the connection. Callbacks may follow until the transport is freed. */
void dkv_client_target_close(target *t);

/* Forgets the connection of the parent process. */
void dkv_client_target_reset(target *t);

/* Where a member is reached now. Closes the connection to another address, and moves its attempts
 * to `lost`. */
void dkv_client_target_locate(target *t, const dkv_member *member, list *lost);

/* Ends these attempts without an answer, so that their operations go on with other replicas. */
void dkv_client_fail_attempts(list *attempts, int err);

/* The error of a connection to a member, and its reason. Members speak dkv's own protocol. If one
 * of them seems not to, its process has ended while the client connected. */
static inline int dkv_client_member_err(int err, const char **detail) {
    if (err != DKV_ERR_PROTOCOL || strcmp(*detail, DKV_NATIVE_FOREIGN) != 0) return err;
    *detail = "connection closed";
    return DKV_ERR_UNAVAILABLE;
}

/* ---- member_calls.c ---- */

/* Implements dkv_client_call for a client that is not closed. The mutex is held. */
void dkv_client_call_members(dkv_client *client, const char *method, uint32_t timeout_ms,
                             dkv_member_call *questions, size_t n);

/* Fetches the map from the seeds ("host:port,host:port") and creates client->view and
 * client->targets. Takes the mutex. */
int dkv_client_fetch_map(dkv_client *client, const char *text, char *why);

/* ---- fork.c ---- */

/* Call them at the beginning and at the end of the client's life. */
void dkv_client_register(dkv_client *client);
void dkv_client_unregister(dkv_client *client);

#endif

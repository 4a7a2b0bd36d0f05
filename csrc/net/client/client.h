/* A client of a cluster. It fetches the cluster map, sends each request to a replica of the key,
 * and fails over inside the call. Any number of threads may use it at once.
 *
 * The client has no thread of its own: one of the waiting threads polls for all of them; the others
 * sleep until their operations are done or until they must take over the polling. Requests to one
 * node that wait while a message to it is in flight leave together in the next message.
 *
 * Reads go to the owner first, then to the other replicas in ring order. If a node takes longer
 * than it usually does, the client asks the next one as well and uses the first answer. Writes go
 * to one coordinator, which is the same node for as many keys as possible (ring/route.c). If that
 * one is lost, the client sends the same write to a replica, with the version that it has
 * chosen for it, so that it stays one write. It chooses versions that a node has lent it. The first
 * writes of a client have none yet, and are never sent twice. Conditional writes, increments and
 * commands have tickets instead, by which another node finds their outcome (model/tries.h). */
#ifndef DKV_CLIENT_CLIENT_H
#define DKV_CLIENT_CLIENT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "model/request.h"
#include "ring/ring.h"
#include "rpc/identity.h"

typedef struct dkv_client dkv_client;

typedef struct dkv_client_options {
    const char *seeds; /* "host:port,host:port": nodes to fetch the map from; at least one. Or
                          "etcd://host:port,host:port/cluster": finds the nodes there */
    dkv_tls_files tls; /* all NULL: connections are not encrypted */
    const char *user;  /* with `password`, instead of a certificate; needs `tls`. NULL: none */
    const char *password;
    uint32_t timeout_ms; /* for requests without a timeout; 0 = DKV_TIMEOUT_DEFAULT_MS */
    uint32_t hedge_ms;   /* wait before a read asks the next node; 0: adaptive, see flight.c */
    uint32_t silence_ms; /* wait before a write that could not be sent moves to the next node,
                            before a node that has not answered a write is suspect, and for a
                            silent seed; 0: 250 */
    uint64_t number; /* decides which nodes coordinate its writes, see dkv_ring_route; 0: the number
                        of this machine */
    /* Called every 200 ms while dkv_client_new or dkv_client_call waits. Returning true ends the
     * wait with CANCELLED. May be NULL. */
    bool (*interrupted)(void *user);
    void *interrupted_user;
} dkv_client_options;

/* Creates a client and fetches the cluster map from the seeds. It asks them in order until one
 * answers; it asks the next one when a seed has failed or has been silent for silence_ms. That wait
 * doubles with each seed, three times at most. Seeds that the map does not list are asked too,
 * because they may belong to another cluster. *out is owned by the caller. INVALID for an invalid
 * address or timeout, for TLS files that cannot be used, and for seeds of different clusters;
 * UNAUTHENTICATED if all seeds refuse this client's certificate or show a wrong one; UNAVAILABLE if
 * all seeds fail or none answers in timeout_ms; PROTOCOL for an invalid map; CANCELLED by
 * `interrupted`. `why` (DKV_DETAIL_MAX bytes) has the reasons.
 *
 * After a fork, the first call in the child opens new connections; those of the parent are not
 * affected. Operations that are in flight during the fork continue in the parent; in the child they
 * end with CANCELLED. If the client has used gRPC, every function fails in the child with
 * PRECONDITION or does nothing. */
int dkv_client_new(const dkv_client_options *options, dkv_client **out, char *why);

/* Ends all operations in flight with CANCELLED, so that every dkv_client_wait returns. Later starts
 * fail with PRECONDITION. Any thread may call it. */
void dkv_client_close(dkv_client *client);

/* Closes and frees the client. No other thread may still use it. Accepts NULL. */
void dkv_client_del(dkv_client *client);

/* One operation. The caller fills in the request, the client the result. */
typedef struct dkv_client_op {
    dkv_request request; /* its slices must stay valid until the operation is done */
    int64_t call_ns;     /* set by the caller with `is_bulk`: when that call began (monotonic) */
    bool is_bulk;        /* set by the caller: it is one of many in a call, see window.h */
    bool done;           /* set last; use dkv_client_wait to read it */
    int err;
    dkv_outcome outcome;
    dkv_version version;
    bool has_newer;              /* a copy changed nothing: the coordinator knows a newer version */
    uint64_t expires_ms, ttl_ms; /* GET: see dkv_reply */
    int64_t number;              /* INCREMENT: the value afterwards */
    uint8_t type;                /* see dkv_reply, like the next one */
    union {
        dkv_watch watch;
        dkv_seen seen; /* WAIT, like the next one; see model/wait.h */
    };
    bool has_changed;
    uint8_t reason;                 /* see dkv_reply */
    bool is_repeated, is_too_large; /* TRANSACTION, see model/transaction.h */
    uint8_t *value; /* GET; or the answers to commands. malloc'd, the caller frees it; may be NULL
                       when value_len is 0 */
    size_t value_len;
    /* Node ids, NUL-terminated. */
    uint8_t n_holding, n_missing;
    char holding[DKV_REPLICAS_MAX][DKV_NAME_MAX + 1];
    char missing[DKV_REPLICAS_MAX][DKV_NAME_MAX + 1];
    char detail[DKV_DETAIL_MAX]; /* a sentence if err is not 0 */
    void *internal;              /* private to the client */
} dkv_client_op;

/* Starts `n` operations. The client limits how many are in flight; the others wait as long as
 * those complete, and one that a busy node refuses is sent again (window.h). Operations make
 * progress only while some thread waits for this client. A timeout starts when its operation is
 * sent. A write has 100 ms more, so that the
 * node's own answer can arrive, and a WAIT a second. The array must stay in place until all
 * operations are done. A request outside its limits ends at once with INVALID. On an error nothing
 * was started: PRECONDITION (closed, or in the child of a fork) or NO_MEMORY. */
int dkv_client_start(dkv_client *client, dkv_client_op *ops, size_t n);

/* Called when an operation of a series has ended. The client is locked: the function must not call
 * it. It reads the results in `op` and takes over op->value. Then it either fills in the next
 * request and returns true, or returns false to end the series. */
typedef bool (*dkv_client_next_op)(void *user, dkv_client_op *op);

/* Starts a series of operations: when one ends, `next_op` provides the next one. A caller that
 * wants N operations in flight starts N series. For dkv_client_wait a series is one operation,
 * which is done when `next_op` has returned false; `op` then holds the results of the last
 * operation. End a series after a failure: if no node can be reached, each operation fails at once,
 * and the series would keep the polling thread busy. dkv_client_abandon and dkv_client_close end a
 * series without calling `next_op`. Errors as for dkv_client_start. */
int dkv_client_start_series(dkv_client *client, dkv_client_op *op, dkv_client_next_op next_op,
                            void *user);

/* dkv_client_start and dkv_client_wait in one step, for threads that run one operation at a time.
 * *done is the result of dkv_client_wait. */
int dkv_client_run(dkv_client *client, dkv_client_op *op, uint32_t wait_ms, bool *done);

/* Waits until all `n` operations are done or `wait_ms` has passed. Returns true if all are done.
 * Any number of threads may wait at once, but only one for the operations of the same
 * dkv_client_start. */
bool dkv_client_wait(dkv_client *client, dkv_client_op *ops, size_t n, uint32_t wait_ms);

typedef enum dkv_op_phase { DKV_OP_RESTS, DKV_OP_RUNS, DKV_OP_HAS_ENDED } dkv_op_phase;

/* Like dkv_client_wait, but until one of the operations that RUN is done; each was started alone.
 * Sets the phase of all that are done to HAS_ENDED. Others have never been started, or are done. */
void dkv_client_wait_any(dkv_client *client, dkv_client_op *ops, dkv_op_phase *phases, size_t n,
                         uint32_t wait_ms);

/* Cancels `n` operations. Those that are not done end with CANCELLED (for writes that were sent,
 * with an unknown outcome). When this returns, the client no longer uses the array. */
void dkv_client_abandon(dkv_client *client, dkv_client_op *ops, size_t n);

/* ---- event loops ---- */

/* A program with an event loop needs no thread that waits for the client. It starts series of
 * operations, and calls dkv_client_turn when this descriptor becomes readable, and when the time
 * has come that the last call has returned. If other threads use the client, too, series of the
 * event loop may end during their calls. After a fork there is another descriptor. */
int dkv_client_fd(dkv_client *client);

/* With `receives`, handles what has arrived, without waiting. Then calls `collect` (may be NULL)
 * with the client locked: series whose `next_op` has returned false have ended. Returns when the
 * next call is due, on the monotonic clock; INT64_MAX: when the descriptor is readable. */
int64_t dkv_client_turn(dkv_client *client, bool receives, void (*collect)(void *user), void *user);

/* ---- facts ---- */

/* The newest version that this client has seen. Every write carries it. */
dkv_version dkv_client_last_seen(dkv_client *client);

/* Counters since the client was created. */
typedef struct dkv_client_stats {
    uint64_t reads;       /* reads started */
    uint64_t hedged;      /* reads that went to another node because one was slow ... */
    uint64_t passed_over; /* ... or because it was silent for so long that it counts as dead */
} dkv_client_stats;

dkv_client_stats dkv_client_stats_get(dkv_client *client);

/* Keeps the connections of dkv_client_call open, for a program that asks the nodes again and again.
 * Otherwise each call in dkv's own protocol connects again. This does not outlast a fork. */
void dkv_client_keep_connections(dkv_client *client);

/* For experiments: see dkv_native_loop_cut. It does not affect gRPC, or outlast a fork. */
int dkv_client_cut(dkv_client *client, const char *requests, const char *answers);

/* The number of forks between the process that created its first client and this one. */
unsigned dkv_client_forks(void);

/* Opens the client again, in the child of a fork. The other functions do this by themselves. Any
 * thread. PRECONDITION: it has used gRPC, which does not survive a fork; NO_MEMORY. */
int dkv_client_reopen(dkv_client *client);

/* The client's ring, valid until the client gets another cluster map. Any thread. */
const dkv_ring *dkv_client_ring(dkv_client *client);

/* The latest epoch of the cluster map that an answer has mentioned. */
uint64_t dkv_client_epoch(dkv_client *client);

/* Asks `node` for its cluster map, and uses it if it is later. Returns 0 or the call's error. */
int dkv_client_update(dkv_client *client, const char *node, uint32_t timeout_ms);

/* A copy of the cluster map. If an answer has mentioned a later one, waits for it. The caller owns
 * *out. PRECONDITION after a fork; CANCELLED by `interrupted`; NO_MEMORY. */
int dkv_client_map(dkv_client *client, dkv_cluster_map **out);

/* The checksum of the users of the seed that has answered first; 0: it has none. */
uint64_t dkv_client_users_sum(const dkv_client *client);

/* A unary call to one member, and its answer. */
typedef struct dkv_member_call {
    const char *node;  /* the member's id; borrowed */
    dkv_slice request; /* the serialised request; borrowed */
    int err;           /* the member's error, or UNAVAILABLE, DEADLINE, NOT_FOUND (no such member),
                          PRECONDITION (closed), CANCELLED (interrupted), NO_MEMORY */
    dkv_buf reply;     /* the serialised reply; owned by the caller, who initialises it with {0} */
    char why[DKV_DETAIL_MAX];
    dkv_reason reason; /* of `err` */
} dkv_member_call;

/* Calls `method` ("/dkv.v1.Admin/Status") on `n` members at the same time. Returns when each call
 * has succeeded or failed, after `timeout_ms` at the latest (0: the client's timeout). An
 * unreachable member is tried twice. */
void dkv_client_call(dkv_client *client, const char *method, uint32_t timeout_ms,
                     dkv_member_call *questions, size_t n);

#endif

/* A request that waits at its entry node, and then begins again as a new one.
 *
 * A waiter owns a copy of its request, holds no lock, and counts as a request in flight. Its owner
 * (see dkv_wait_cause) decides how long it waits, and then ends it with exactly one
 * of dkv_waiter_resume, dkv_waiter_refuse and dkv_waiter_del.
 *
 * A stall of this node does not use up the time of a Redis client's request, whatever that waits
 * for. The request has DKV_PATIENCE_MS from when the node wakes, within DKV_HEAVY_MS in all. */
#ifndef DKV_COORDINATOR_WAITER_H
#define DKV_COORDINATOR_WAITER_H

#include "replica/kept.h"
#include "replica/state.h"

typedef enum dkv_wait_cause {
    DKV_WAITS_FOR_RESTART,   /* of a replica, or for the move of its key: retry.h, rule 2 */
    DKV_WAITS_AFTER_SETBACK, /* retry.h, rule 4 */
    DKV_WAITS_FOR_LOCK,      /* of a heavy request: held.h */
    DKV_WAITS_FOR_EVICTION,  /* caches.h, rules 5, 10 and 11 */
    DKV_WAITS_FOR_MEMBERS,   /* of a new cluster: node/founding.h */
} dkv_wait_cause;

/* Waiters in the order of their arrival. All zero: empty. */
typedef struct dkv_waiters {
    struct dkv_waiter *first, *last;
    unsigned n;
} dkv_waiters;

typedef struct dkv_waiter {
    task task; /* first: a task is cast to its waiter. The owner may give it a kind and a timer */
    dkv_wait_cause cause;
    int64_t since_ns;
    dkv_waiters *queue; /* NULL: it is in none */
    struct dkv_waiter *next, *previous;
    dkv_kept_request kept; /* its slices are stored after the struct */
} dkv_waiter;

/* The end of the time that a stall gives the request; 0 if it gets none. */
int64_t dkv_waiter_grace_ns(const dkv_replica *replica, const dkv_kept_request *kept);

/* Gives the request that time. Returns whether its deadline has moved. */
bool dkv_waiter_outlast_stall(const dkv_replica *replica, dkv_kept_request *kept);

/* How long the request can wait for this cause. Calls the previous function first. */
int64_t dkv_waiter_until_ns(const dkv_replica *replica, dkv_kept_request *kept,
                            dkv_wait_cause cause);

/* Copies the request. Returns owned; NULL if there is no memory. */
dkv_waiter *dkv_waiter_new(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                           dkv_wait_cause cause);

/* Gives the waiter a kind and a timer. Without memory, deletes it and returns false. */
bool dkv_waiter_start(dkv_replica *replica, dkv_waiter *w, const dkv_task_kind *kind,
                      int64_t due_ns);

/* Puts the waiter at the end of a queue, where it stays until it ends. */
void dkv_waiters_add(dkv_waiters *queue, dkv_waiter *w);

/* Whether its client is still connected. That may cost a system call. */
bool dkv_waiter_is_awaited(const dkv_moment *at, const dkv_waiter *w);

/* Whether there is time left for another try. */
bool dkv_waiter_has_time(const dkv_replica *replica, const dkv_moment *at, dkv_waiter *w);

/* Ends a waiter that has time, and begins its request again with renewed time limits. */
void dkv_waiter_resume(dkv_replica *replica, const dkv_moment *at, dkv_waiter *w);

/* Ends the waiter, and tells its client that the request was not applied. */
void dkv_waiter_refuse(dkv_replica *replica, const dkv_moment *at, dkv_waiter *w, int err,
                       const char *why);

/* Ends the waiter without a reply. */
void dkv_waiter_del(dkv_replica *replica, dkv_waiter *w);

#endif

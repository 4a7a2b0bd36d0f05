#include "coordinator/outcome/waiter.h"

#include <assert.h>
#include <stdlib.h>

#include "base/plant.h"
#include "coordinator/outcome/patience.h"

#define RENEW_MS (DKV_BEGIN_MS / 8) /* after a longer wait, a write needs more time to begin */

/* ---- stalls ---- */

int64_t dkv_waiter_grace_ns(const dkv_replica *replica, const dkv_kept_request *kept) {
    if (!kept->asked.local.waits_long || !kept->waits_until_ns || DKV_PLANTED(REFUSE_AFTER_STALL))
        return 0;
    int64_t woke_ns = dkv_peers_resumed_ns(replica->options.peers);
    int64_t until_ns = woke_ns + dkv_ns_of_ms(DKV_PATIENCE_MS);
    return woke_ns > kept->to.begun_ns && until_ns <= dkv_kept_long_deadline_ns(kept) ? until_ns
                                                                                      : 0;
}

bool dkv_waiter_outlast_stall(const dkv_replica *replica, dkv_kept_request *kept) {
    int64_t until_ns = dkv_waiter_grace_ns(replica, kept);
    if (until_ns > kept->waits_until_ns) kept->waits_until_ns = until_ns;
    if (until_ns <= kept->deadline_ns) return false;
    kept->deadline_ns = until_ns;
    return true;
}

/* ---- time limits ---- */

/* Sets the time limits of the next try. The wait could have lasted `left_ms` longer. */
typedef void renewal(const dkv_moment *at, dkv_waiter *w, uint32_t left_ms);

/* All copies of a write have the same end. */
static void renew_try(const dkv_moment *at, dkv_waiter *w, uint32_t left_ms) {
    uint64_t expires_ms = w->kept.asked.expires_ms;
    dkv_kept_renew(&w->kept, at, left_ms);
    if (w->kept.to.was_stored) w->kept.asked.expires_ms = expires_ms;
}

static void renew_for_retry(const dkv_moment *at, dkv_waiter *w, uint32_t left_ms) {
    renew_try(at, w, left_ms);
    w->kept.asked.local.wait_ms = dkv_kept_ms_until(at, w->kept.waits_until_ns);
}

/* The long deadline is only for the wait (held.h, rule 3). */
static void renew_after_lock(const dkv_moment *at, dkv_waiter *w, uint32_t left_ms) {
    renew_try(at, w, w->kept.asked.local.waits_long ? DKV_TIMEOUT_DEFAULT_MS : left_ms);
}

/* The request has not begun yet, so it keeps its deadlines. Only its time to begin may grow. A
 * client without `wait_ms` sends a write again by itself if that has come too late. */
static void renew_for_first_try(const dkv_moment *at, dkv_waiter *w, uint32_t left_ms) {
    dkv_request *next = &w->kept.asked;
    uint64_t waited_ms = (uint64_t)((at->now_ns - w->since_ns) / DKV_NS_PER_MS);
    next->timeout_ms = left_ms;
    next->local.wait_ms = dkv_kept_ms_until(at, w->kept.waits_until_ns);
    if (waited_ms > RENEW_MS && next->local.wait_ms && next->begin_by_ms &&
        dkv_waiter_is_awaited(at, w)) {
        next->begin_by_ms += waited_ms;
    }
}

static const struct {
    enum { DEADLINE, END_OF_WAIT, EARLIER } until; /* of `deadline_ns` and `waits_until_ns` */
    renewal *renew;
} causes[] = {
    [DKV_WAITS_FOR_RESTART] = {END_OF_WAIT, renew_for_retry},
    [DKV_WAITS_AFTER_SETBACK] = {EARLIER, renew_for_retry},
    [DKV_WAITS_FOR_LOCK] = {DEADLINE, renew_after_lock},
    [DKV_WAITS_FOR_EVICTION] = {DEADLINE, renew_for_first_try},
    [DKV_WAITS_FOR_MEMBERS] = {DEADLINE, renew_for_first_try},
};

int64_t dkv_waiter_until_ns(const dkv_replica *replica, dkv_kept_request *kept,
                            dkv_wait_cause cause) {
    dkv_waiter_outlast_stall(replica, kept);
    bool ends_at_deadline = causes[cause].until == EARLIER
                                ? kept->deadline_ns < kept->waits_until_ns
                                : causes[cause].until == DEADLINE;
    return ends_at_deadline ? kept->deadline_ns : kept->waits_until_ns;
}

static uint32_t time_left_ms(const dkv_replica *replica, const dkv_moment *at, dkv_waiter *w) {
    return dkv_kept_ms_until(at, dkv_waiter_until_ns(replica, &w->kept, w->cause));
}

bool dkv_waiter_has_time(const dkv_replica *replica, const dkv_moment *at, dkv_waiter *w) {
    return time_left_ms(replica, at, w) > 0;
}

bool dkv_waiter_is_awaited(const dkv_moment *at, const dkv_waiter *w) {
    return at->effects->is_awaited(at->effects->user, w->kept.to.id);
}

/* ---- life ---- */

dkv_waiter *dkv_waiter_new(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                           dkv_wait_cause cause) {
    dkv_waiter *w = malloc(sizeof *w + dkv_request_bytes(&kept->asked));
    if (!w) return NULL;
    *w = (dkv_waiter){.cause = cause, .since_ns = at->now_ns, .kept = *kept};
    dkv_request_move(&w->kept.asked, (uint8_t *)(w + 1));
    replica->counts.requests++;
    replica->counts.held += cause == DKV_WAITS_FOR_LOCK;
    replica->counts.cache_waiters += cause == DKV_WAITS_FOR_EVICTION;
    return w;
}

bool dkv_waiter_start(dkv_replica *replica, dkv_waiter *w, const dkv_task_kind *kind,
                      int64_t due_ns) {
    if (dkv_replica_task_set_timer(replica, &w->task, due_ns) ||
        dkv_replica_task_add(replica, &w->task, kind)) {
        dkv_waiter_del(replica, w);
        return false;
    }
    return true;
}

void dkv_waiters_add(dkv_waiters *queue, dkv_waiter *w) {
    assert(!w->queue);
    w->queue = queue;
    w->previous = queue->last;
    *(queue->last ? &queue->last->next : &queue->first) = w;
    queue->last = w;
    queue->n++;
}

/* The node forgets the waiter. The caller frees it. */
static void forget(dkv_replica *replica, dkv_waiter *w) {
    if (w->queue) {
        *(w->previous ? &w->previous->next : &w->queue->first) = w->next;
        *(w->next ? &w->next->previous : &w->queue->last) = w->previous;
        w->queue->n--;
    }
    dkv_replica_task_remove(replica, &w->task);
    replica->counts.requests--;
    replica->counts.held -= w->cause == DKV_WAITS_FOR_LOCK;
    replica->counts.cache_waiters -= w->cause == DKV_WAITS_FOR_EVICTION;
}

void dkv_waiter_resume(dkv_replica *replica, const dkv_moment *at, dkv_waiter *w) {
    uint32_t left_ms = time_left_ms(replica, at, w);
    assert(left_ms && "a timeout of 0 would mean the default");
    causes[w->cause].renew(at, w, left_ms);
    forget(replica, w);
    replica->hooks.try_again(replica, at, w->kept.to, &w->kept.asked);
    free(w);
}

void dkv_waiter_refuse(dkv_replica *replica, const dkv_moment *at, dkv_waiter *w, int err,
                       const char *why) {
    forget(replica, w);
    dkv_replica_refuse(replica, at, w->kept.to, w->kept.asked.op, err, why);
    free(w);
}

void dkv_waiter_del(dkv_replica *replica, dkv_waiter *w) {
    forget(replica, w);
    free(w);
}

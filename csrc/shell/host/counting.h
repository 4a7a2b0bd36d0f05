/* Counts the requests of all front ends in host->stats, see stats/stats.h.
 *
 * The slow log needs the key when the answer comes, but a request only borrows it. Most gets are
 * answered in the step that begins them, so only a request that outlasts this step is copied. Gets
 * and puts use the time of the round. Commands read the clock, because a script can take long
 * within one step. */
#ifndef DKV_HOST_COUNTING_H
#define DKV_HOST_COUNTING_H

#include "base/err.h"
#include "host/internal.h"

/* Call it before the first request. */
void dkv_counting_init(dkv_host *host);

/* Steps the node with a request that it has admitted, and counts the request. */
void dkv_counting_step(dkv_host *host, uint64_t handle, const dkv_caller *caller,
                       const dkv_request *request);

/* Counts a request that was not admitted. It has its answer, so its client may be gone. */
void dkv_counting_refused(dkv_host *host, dkv_op op, const dkv_request *request);

/* Only for the next function. */
void dkv_counting_end(dkv_host *host, const dkv_running *running, const dkv_reply *reply,
                      bool is_current);

/* Counts the answer to a request that has left the table, and frees its `run`. */
static inline void dkv_counting_answered(dkv_host *host, uint64_t handle,
                                         const dkv_running *running, const dkv_reply *reply) {
    bool is_current = handle == host->current.handle;
    if (is_current) host->current.handle = 0;
    if (running->op == DKV_OP_GET && (!reply->err || reply->err == DKV_ERR_NOT_FOUND)) {
        ++*(reply->err ? &host->stats.misses : &host->stats.hits);
        if (is_current && host->stats.slow.least_us) return; /* it has taken no time */
    }
    dkv_counting_end(host, running, reply, is_current);
}

#endif

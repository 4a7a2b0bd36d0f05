/* A request that this node has taken, and not answered yet. Whatever may forward a request or try
 * it again keeps it in this form, so that one function does each (coordinator/write/forward.h,
 * coordinator/outcome/retry.h). The struct is no task: its owner is one. */
#ifndef DKV_REPLICA_KEPT_H
#define DKV_REPLICA_KEPT_H

#include "base/err.h"
#include "replica/notifier.h"
#include "replica/reply.h"

typedef struct dkv_kept_request {
    reply_to to;
    dkv_request asked; /* borrows from its owner */
    int64_t deadline_ns;
    int64_t waits_until_ns; /* see dkv_request.local.wait_ms; 0: it does not wait */
    bool gives_tickets;     /* this node gives each try its ticket (coordinator/outcome/doubt.h) */
    uint32_t lane;          /* of that ticket (coordinator/request/lanes.h); 0: none */
    bool is_ordered; /* an ordinary write whose version exceeds all that were confirmed before it */
    uint64_t epoch;  /* of the map under which this node began its try; 0: it began elsewhere */
} dkv_kept_request;

/* The two times of a request that arrives now. */
static inline int64_t dkv_kept_deadline_ns(const dkv_moment *at, const dkv_request *asked) {
    uint32_t timeout_ms = asked->timeout_ms ? asked->timeout_ms : DKV_TIMEOUT_DEFAULT_MS;
    return at->now_ns + dkv_ns_of_ms(timeout_ms);
}

static inline int64_t dkv_kept_waits_until_ns(const dkv_moment *at, const dkv_request *asked) {
    return asked->local.wait_ms ? at->now_ns + dkv_ns_of_ms(asked->local.wait_ms) : 0;
}

/* A request that arrives now. Borrows its slices. */
static inline dkv_kept_request dkv_kept_of(const dkv_moment *at, reply_to to,
                                           const dkv_request *asked) {
    return (dkv_kept_request){.to = to,
                              .asked = *asked,
                              .deadline_ns = dkv_kept_deadline_ns(at, asked),
                              .waits_until_ns = dkv_kept_waits_until_ns(at, asked)};
}

/* Whole milliseconds from now until one of the two times; 0 if it has passed. */
static inline uint32_t dkv_kept_ms_until(const dkv_moment *at, int64_t until_ns) {
    return until_ns > at->now_ns ? (uint32_t)((until_ns - at->now_ns) / DKV_NS_PER_MS) : 0;
}

/* The deadline of a request with `waits_long`. */
static inline int64_t dkv_kept_long_deadline_ns(const dkv_kept_request *kept) {
    return kept->to.begun_ns + dkv_ns_of_ms(DKV_HEAVY_MS);
}

/* Prepares the request for another try, which begins now. */
static inline void dkv_kept_renew(dkv_kept_request *kept, const dkv_moment *at, uint32_t left_ms) {
    dkv_request *next = &kept->asked;
    next->timeout_ms = next->local.wait_ms = left_ms;
    if (kept->gives_tickets) next->ticket = (dkv_version){0};
    if (next->ttl_ms) next->expires_ms = 0;
    if (dkv_op_writes(next->op)) next->begin_by_ms = at->wall_ms + DKV_BEGIN_MS;
}

/* Answers the request. Does not end it. */
static inline void dkv_kept_reply(dkv_replica *replica, const dkv_moment *at,
                                  const dkv_kept_request *kept, const dkv_reply *reply) {
    if (kept->asked.peer.notifies)
        dkv_notifier_note_reply(replica, at, kept->to, &kept->asked, reply);
    /* A doubt lets the client retry its ordinary write. But a get may have seen the first try. */
    dkv_reply open;
    if (reply->stale && reply->err == DKV_ERR_UNAVAILABLE && !kept->to.link &&
        !kept->gives_tickets &&
        (kept->asked.local.is_plain || !dkv_request_is_decided(&kept->asked))) {
        open = *reply;
        open.outcome = DKV_OUTCOME_UNKNOWN;
        open.detail = dkv_slice_of("a failure has interrupted the write; send it again");
        reply = &open;
    }
    dkv_replica_reply(replica, at, kept->to, kept->asked.op, reply);
}

#endif

/* What the scripts and MULTIs of this node's clients publish, in the order of their commits.
 * broadcast.c passes the publications from here to fanout.c.
 *
 * 1. The publications of one request are a *series*: first those of its scripts, which come with
 *    its reply, and then those that were *attached* to it (dkv_request.local.publications).
 * 2. A series joins the queue when its reply arrives. If sessions published after the reply, the
 *    order in which they run would decide. The client gets the reply when the series has ended.
 * 3. Replies can overtake each other, so a series first waits for those that may have committed
 *    before it (commit_order.h).
 * 4. About 1 MiB of publications may have left without having ended, because fanout.c copies them.
 * 5. That wait is limited, and below feature level 5 a transaction has no stamps. So its
 *    coordinator also hurries a reply that publishes: it never sends it on the large lane.
 *    The answers have a list even if only attached publications follow.
 *
 * Each series belongs to an unanswered request, so the limits on those bound the outbox. They
 * count at most DKV_VALUE_MAX of an attached list, so longer lists have a limit here. */
#ifndef DKV_PUBSUB_OUTBOX_H
#define DKV_PUBSUB_OUTBOX_H

#include "base/map.h"
#include "member/peers.h"
#include "pubsub/commit_order.h"

#define DKV_OUTBOX_LONG_MAX 134217728u /* one list may exceed it */

/* All zero is an empty one. */
typedef struct dkv_outbox {
    dkv_map by_handle;               /* the attached series without a reply */
    dkv_commit_order order;          /* rule 3 */
    struct dkv_series *first, *last; /* the queue */
    size_t flying_bytes;             /* rule 4 */
    size_t long_bytes;               /* of the long attached lists */
} dkv_outbox;

/* A publication that has left the outbox. */
typedef struct dkv_outgoing {
    struct dkv_series *series;
    uint8_t *receivers; /* where the series wants their number; may be NULL */
    size_t bytes;       /* counted in flying_bytes */
    int64_t asked_ns;   /* when its request began */
} dkv_outgoing;

/* More than a message needs for the publication. */
static inline size_t dkv_outgoing_bytes(const dkv_publication *publication) {
    return 256 + publication->channel.len + publication->payload.len;
}

/* Takes note of a request that is about to begin and may publish, and copies its publications.
 * Without room, it does nothing. */
void dkv_outbox_attach(dkv_outbox *outbox, int64_t now_ns, uint64_t handle,
                       const dkv_request *request);

/* Takes any reply to such a request, or one whose scripts have published `list`. `reply` may be
 * NULL. NO_MEMORY: the client has got the reply, but the list is lost. */
int dkv_outbox_add(dkv_outbox *outbox, const dkv_moment *at, dkv_slice list, uint64_t handle,
                   const dkv_reply *reply);

/* Takes the next publication, if one may leave now. It borrows until dkv_outbox_end. */
bool dkv_outbox_next(dkv_outbox *outbox, dkv_publication *publication, dkv_outgoing *out);

/* The publication has ended. `at` is NULL if the node is being freed. */
void dkv_outbox_end(dkv_outbox *outbox, const dkv_moment *at, dkv_outgoing one, uint32_t receivers);

/* Replaces the reply of the publication's series. `failure` borrows only constants. */
void dkv_outbox_fail(dkv_outgoing one, const dkv_reply *failure);

/* Ends the waits of rule 3 whose time is over. */
void dkv_outbox_tick(dkv_outbox *outbox, int64_t now_ns);

static inline int64_t dkv_outbox_next_timer(const dkv_outbox *outbox) {
    return dkv_commit_order_next_timer(&outbox->order);
}

/* Whether further publications may leave without a further request. */
static inline bool dkv_outbox_has_any(const dkv_outbox *outbox) {
    return outbox->first || outbox->by_handle.len || outbox->order.n_claims;
}

/* All publications that have left have ended. */
void dkv_outbox_free(dkv_outbox *outbox);

#endif

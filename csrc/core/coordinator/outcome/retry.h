/* What follows a try of a request, whatever its kind. Rules:
 *
 * 1. If the try may have been applied, the node finds out whether it was (doubt.h). It repeats the
 *    request only after a proof that it was not.
 * 2. If only a restart has prevented the try, the request waits in this node until the replica is
 *    back (restart.h, rule 5). That is for clients that do not try again by themselves: those of
 *    Redis, and of unary calls. Each try is a new request, with the current cluster map, and a new
 *    version and end. A request that waits counts as one in flight. An update whose key has just
 *    left its coordinator is tried again in the same way.
 * 3. If a heavy request has locked one of its keys, it waits for that one (held.h).
 * 4. A Redis client's request is tried again after a *setback*, until its deadline. An error would
 *    be safe for this request, but many clients then discard all replies of its pipeline, including
 *    popped jobs. A setback is a try without effect that has found a node busy or has come too
 *    late. Just after a stall of this node (waiter.h), so is one that has lacked replicas.
 * 5. Otherwise, or if time or memory is lacking, the client gets the reply. */
#ifndef DKV_COORDINATOR_RETRY_H
#define DKV_COORDINATOR_RETRY_H

#include "replica/kept.h"

/* What the owner of a request knows about a try that has ended. */
typedef struct dkv_ended_try {
    const dkv_reply *reply;
    bool is_in_doubt;    /* it may have been applied, and its ticket lets this node find that out */
    dkv_version attempt; /* of a transaction in doubt: the one that may have committed it */
} dkv_ended_try;

/* Answers the request, or takes a copy of it over. In both cases the caller then frees its own
 * without a reply. */
void dkv_retry_or_reply(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                        dkv_ended_try ended);

/* Applies only rule 4. Returns whether it has taken a copy of the request over. */
bool dkv_retry_after_setback(dkv_replica *replica, const dkv_moment *at,
                             const dkv_kept_request *kept, const dkv_reply *reply);

/* The node has no room to begin the request. Applies rule 4, or replies BUSY. */
void dkv_retry_when_busy(dkv_replica *replica, const dkv_moment *at, reply_to to,
                         const dkv_request *asked, const char *why);

#endif

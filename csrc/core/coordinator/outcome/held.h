/* Requests that wait for a heavy attempt at their entry node (model/weight.h, rule 2).
 *
 * 1. The node runs nothing for them, and they hold no lock.
 * 2. It asks for the decision of the attempt every DKV_HELD_POLL_MS, once for all of them. That
 *    step also aborts an attempt whose node has gone.
 * 3. When the attempt has ended, they begin again in the order in which they came. Those with
 *    `waits_long` get new time limits.
 * 4. A request whose client has gone does not begin again, unless that client wanted no reply. */
#ifndef DKV_COORDINATOR_HELD_H
#define DKV_COORDINATOR_HELD_H

#include "replica/kept.h"

#define DKV_HELD_POLL_MS 50u

/* The reply to a request that has met a lock of this attempt. */
dkv_reply dkv_held_reply(dkv_op op, dkv_version attempt);

/* Takes a copy of the request over if the reply has the reason HELD, and if this is its entry node.
 * Returns whether it has. */
bool dkv_held_keep(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                   const dkv_reply *reply);

/* Whether the client's request with this handle waits. It looks at all that do. */
bool dkv_held_has(const dkv_replica *replica, uint64_t handle);

#endif

/* Which replica a node asks about a key that it does not hold.
 *
 * It prefers a replica on its own host, then one in its own zone. Among equally near ones, its own
 * number decides, and not the key. So a node sends all reads for a team to the same member, where
 * they share packets and wake-ups, and different nodes choose different members. No promise depends
 * on this choice. */
#ifndef DKV_COORDINATOR_NEAR_H
#define DKV_COORDINATOR_NEAR_H

#include "replica/state.h"

/* The place of the nearest healthy peer among `places`, a mask of places in `list`. Returns −1 if
 * this node is one of them, if none is healthy, or while the link to that peer is being opened. */
int dkv_near_place(dkv_replica *replica, const dkv_moment *at, const uint16_t *list,
                   unsigned places);

#endif

/* Lends versions to clients, so that each client can choose the versions of its writes (see
 * DKV_LENT_MS).
 *
 * A node has up to DKV_LENT_MAX origins to lend, besides its own. Each loan is one of these origins
 * and the next DKV_LENT_MS of its times. The same origin is lent again only for later times. So no
 * version belongs to two clients, whatever the clocks do. The next run of the node has a new random
 * origin and therefore new ones to lend, so nothing needs to be stored.
 *
 * Clients choose versions because about half of the writes that a killed coordinator leaves
 * unanswered were never processed. With a version of its own, the client can send the same record
 * to the next replica, and replicas that have it only confirm it.
 *
 * A node lends versions only if it knows the time (dkv_replica_lend): clients also compute from
 * them when keys expire. */
#ifndef DKV_REPLICA_LENDER_H
#define DKV_REPLICA_LENDER_H

#include "model/record.h"

/* Every origin takes a place in the index of all stores (store/origins.h), so a node lends few of
 * them, and prefers those that it has lent before. */
#define DKV_LENT_MAX 512u

/* All zero is a valid new lender. */
typedef struct dkv_lender {
    dkv_hlc until[DKV_LENT_MAX];      /* by number of the origin: the end of its last loan */
    uint64_t borrowers[DKV_LENT_MAX]; /* likewise: who has that loan; 0: not known */
} dkv_lender;

/* The first version of a new loan; none if all origins are lent. `now` is the current time of the
 * node's clock, `origin` the node's own origin. A `borrower` other than 0 gets its loan extended if
 * it has one, so many requests of one client take one origin. */
dkv_version dkv_lender_lend(dkv_lender *lender, dkv_hlc now, uint64_t origin, uint64_t borrower);

/* An origin for versions that this node issues, but not from its clock. */
uint64_t dkv_lender_origin(uint64_t origin);

#endif

/* The checks in the offer of a commit (coordinator/round/offer.h, rule 8). */
#ifndef DKV_COORDINATOR_OFFER_CHECKS_H
#define DKV_COORDINATOR_OFFER_CHECKS_H

#include "replica/state.h"

/* NO_MEMORY. */
int dkv_checks_add(dkv_buf *checks, dkv_key_hash hash, dkv_version version, dkv_hlc since);

/* Whether they hold at this replica, for the record at `token`. */
bool dkv_checks_hold(const dkv_replica *replica, uint64_t token, dkv_slice checks);

#endif

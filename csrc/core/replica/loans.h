/* Serves a client that asks for a loan (lender.h) before its write. An idle node must first compare
 * its clock with others, so the request may wait briefly. */
#ifndef DKV_REPLICA_LOANS_H
#define DKV_REPLICA_LOANS_H

#include "replica/state.h"

/* Replies to the client's request `handle` with a `stale` refusal, and a loan if there is one. */
void dkv_loans_serve(dkv_replica *replica, const dkv_moment *at, uint64_t handle,
                     uint64_t borrower);

#endif

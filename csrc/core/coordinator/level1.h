/* Commands at feature level 1, where other nodes may know only conditional puts, deletes and
 * increments. This is the one place where a command becomes such a request, and its reply an
 * answer. The file can go when no release of level 1 is supported any more. */
#ifndef DKV_COORDINATOR_LEVEL1_H
#define DKV_COORDINATOR_LEVEL1_H

#include "model/request.h"
#include "replica/state.h"

/* Whether a valid request is possible at level 1, as far as its commands are concerned. */
bool dkv_former_knows(const dkv_request *asked);

/* Takes such a COMMAND, and begins a request that does what its first command does. */
void dkv_former_begin(dkv_replica *replica, const dkv_moment *at, reply_to to,
                      const dkv_request *asked);

#endif

/* Commands at feature level 1, where other nodes may know only conditional puts, deletes and
 * increments. This is the one place where a command becomes such a request, and its reply an
 * answer. The file can go when no release of level 1 is supported any more. */
#ifndef DKV_REPLICA_FORMER_H
#define DKV_REPLICA_FORMER_H

#include "model/request.h"
#include "value/value.h"

/* Whether a valid request is possible at level 1, as far as its commands are concerned. */
bool dkv_former_knows(const dkv_request *asked);

/* Turns such a COMMAND into a request that does what its first command does. `made` borrows from
 * `asked` and from `room`, which the caller frees. Returns NO_MEMORY or 0. */
int dkv_former_request(const dkv_request *asked, uint64_t now_ms, dkv_buf *room, dkv_request *made);

/* Adds the answer to that command, given the reply. Returns the reply's error if there is none. */
int dkv_former_answer(const dkv_request *asked, uint64_t now_ms, const dkv_reply *reply,
                      dkv_answers *answers);

#endif

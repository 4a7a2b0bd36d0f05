/* What happens when a try of a request ends or cannot begin: the client gets a reply, the request
 * waits and is retried, or the node finds out whether it was applied. */
#ifndef DKV_COORDINATOR_OUTCOME_INTERNAL_H
#define DKV_COORDINATOR_OUTCOME_INTERNAL_H

#include "coordinator/internal.h"

/* ---- write_reply.c ---- */

/* Why too few replicas have taken the write. */
int dkv_write_why_short(const write_request *w);

/* The cause and the cure of an error with which the own store has refused a record. */
const char *dkv_write_why_refused(const write_request *w, int err);

/* These free a write whose client has its answer. dkv_write_finish first leaves hints, if this node
 * has sent the record. */
void dkv_write_end(dkv_replica *replica, write_request *w);
void dkv_write_finish(dkv_replica *replica, write_request *w);

/* Answers the client. Then the write ends, or lingers. */
void dkv_write_reply_and_end(dkv_replica *replica, const dkv_moment *at, write_request *w, int err,
                             dkv_outcome outcome, const char *detail);

/* Ends a write of which nothing was written. */
void dkv_write_refuse(dkv_replica *replica, const dkv_moment *at, write_request *w, int err,
                      const char *detail);

/* The same if too few replicas can take it. The error names these replicas, their reasons, and a
 * level that would work. */
void dkv_write_refuse_for_obstacles(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* Ends a write whose outcome is unknown, and names the replicas that have not confirmed it. */
void dkv_write_end_unknown(dkv_replica *replica, const dkv_moment *at, write_request *w, int err);

/* ---- write_try.c ---- */

/* Whether this is an ordinary write that goes into doubt after a failure, not only a race. */
bool dkv_write_is_traceable(const dkv_replica *replica, const write_request *w);

/* Sets dkv_update.is_on_time for a new update. */
void dkv_write_note_on_time(const dkv_moment *at, write_request *w);

/* The update is about to be forwarded, or to join a round: gives it a ticket, and more time to
 * begin, if it is entitled to them. */
void dkv_write_begin_try(dkv_replica *replica, const dkv_moment *at, write_request *w,
                         bool is_forwarded);

/* Answers the client, unless the write waits for a restart or is in doubt instead. */
void dkv_write_reply(dkv_replica *replica, const dkv_moment *at, write_request *w,
                     const dkv_reply *reply);

#endif

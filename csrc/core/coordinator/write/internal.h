/* Puts and deletes: coordinating one, or forwarding it to a node that can. */
#ifndef DKV_COORDINATOR_WRITE_INTERNAL_H
#define DKV_COORDINATOR_WRITE_INTERNAL_H

#include "coordinator/internal.h"

/* ---- write.c ---- */

extern const dkv_task_kind dkv_write_kind;

/* These functions may end the write and free it. */
void dkv_write_begin(dkv_replica *replica, const dkv_moment *at, write_request *w);
void dkv_write_peer_changed(dkv_replica *replica, const dkv_moment *at, write_request *w,
                            uint16_t peer);
void dkv_write_stop(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* ---- inquiry.c ---- */

/* The write could get its version now. Returns true if it should first wait for answers, until
 * w->inquiry.until_ns. Call it again after each event. */
bool dkv_inquiry_waits(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* Notes the answer of replica `i`. Returns false if the write does not wait for it. */
bool dkv_inquiry_answered(dkv_replica *replica, const dkv_moment *at, write_request *w, unsigned i,
                          const dkv_fetched *answer);

/* Replica `i` has said that it is not in sync, so the next writes inquire. */
void dkv_inquiry_note_unsure(dkv_replica *replica, const dkv_moment *at, const write_request *w,
                             unsigned i);

/* A replica had a newer record than this write, so the next writes of its key inquire. */
void dkv_inquiry_note_contest(dkv_replica *replica, const dkv_moment *at, const write_request *w);

/* ---- patient.c ---- */

/* Gives the write more time. Returns false if it gets none. */
bool dkv_patient_extend(const dkv_replica *replica, const dkv_moment *at, write_request *w);

/* Whether an ordinary write becomes an update: before it is forwarded, and before it gets a version
 * later than `stored`. */
bool dkv_patient_needs_ticket(const dkv_replica *replica, const write_request *w);
bool dkv_patient_meets_round(const dkv_replica *replica, const dkv_moment *at,
                             const write_request *w, dkv_version stored);

/* The order of the write is open, and answers are due. Returns true if it goes on without them.
 * May set its timer. */
bool dkv_patient_stops_waiting(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* ---- leave.c; the write is FORWARDED ---- */

/* Sets the write's timer if it may leave this peer. */
void dkv_leave_note_avoided(dkv_replica *replica, const dkv_moment *at, write_request *w,
                            uint16_t peer);

/* That timer is due. Returns true if the write is STARTING again. Otherwise it may have ended. */
bool dkv_leave_begins_again(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* ---- forward.c ---- */

/* Where the write goes now. Call it again when a link has opened or failed. */
dkv_way dkv_forward_find_way(dkv_replica *replica, const dkv_moment *at, write_request *w);

/* The same after this node has found that it cannot reach enough replicas: another one may. The way
 * is not HERE. */
dkv_way dkv_forward_find_other(const dkv_replica *replica, const dkv_moment *at,
                               const write_request *w, bool may_wait);

/* HERE, or THERE: to the first replica with a link. */
dkv_way dkv_forward_find_for_query(dkv_replica *replica, const dkv_moment *at,
                                   const dkv_kept_request *kept, uint64_t token);

/* Forwards the write along a way of the kind THERE. */
void dkv_forward_write(dkv_replica *replica, const dkv_moment *at, write_request *w,
                       const dkv_way *way);

/* Returns the write to the phase STARTING, as if it had not been forwarded. Returns false if there
 * is no memory. */
bool dkv_forward_take_back(dkv_replica *replica, write_request *w);

/* Replica `i` has answered. Returns true if the write is in the phase STARTING again; otherwise the
 * reply is the result. */
bool dkv_forward_goes_on(dkv_replica *replica, const dkv_moment *at, write_request *w, unsigned i,
                         const dkv_reply *reply);

#endif

/* Gets at every level, and read repair. */
#ifndef DKV_COORDINATOR_READ_INTERNAL_H
#define DKV_COORDINATOR_READ_INTERNAL_H

#include "coordinator/internal.h"

/* ---- read.c ---- */

extern const dkv_task_kind dkv_read_kind;

/* Answers a get if it needs nothing but this node's memory. This is the usual case, and faster than
 * a read_request. Returns false if it has not answered. */
bool dkv_read_at_once(dkv_replica *replica, const dkv_moment *at, reply_to to,
                      const dkv_request *asked, dkv_key_hash hash);

/* These functions may end the read and free it. */
void dkv_read_begin(dkv_replica *replica, const dkv_moment *at, read_request *q);
void dkv_read_peer_changed(dkv_replica *replica, const dkv_moment *at, read_request *q,
                           uint16_t peer);

/* ---- read_many.c ---- */

void dkv_read_proceed_many(dkv_replica *replica, const dkv_moment *at, read_request *q);

/* ---- read_settle.c; these may end the read ---- */

/* Enough replicas have the record on disk. Returns it when it is settled. */
void dkv_read_settle(dkv_replica *replica, const dkv_moment *at, read_request *q);

/* The events of replica `i` in the phase SETTLING. */
void dkv_read_settle_answered(dkv_replica *replica, const dkv_moment *at, read_request *q,
                              unsigned i, const dkv_message *message);
void dkv_read_settle_peer_changed(dkv_replica *replica, const dkv_moment *at, read_request *q,
                                  unsigned i);

/* ---- read_fresh.c ---- */

void dkv_read_proceed_fresh(dkv_replica *replica, const dkv_moment *at, read_request *q);

/* ---- read_steps.c ---- */

void dkv_read_del(dkv_replica *replica, read_request *q);

static inline bool dkv_read_asks_many(const read_request *q) {
    return q->r.level == DKV_LEVEL_QUORUM || q->r.level == DKV_LEVEL_ALL;
}

static inline bool dkv_read_has_found(const read_request *q) {
    return !dkv_version_is_none(q->version);
}

static inline bool dkv_read_has_found_value(const read_request *q) {
    return dkv_read_has_found(q) && q->kind == DKV_KIND_VALUE && !q->has_expired;
}

static inline bool dkv_read_has_found_lock(const read_request *q) {
    return dkv_read_has_found_value(q) && dkv_type_is_lock(q->type);
}

/* Asks replica `i` for its record. A peer leaves out the value unless `with_value` is set, and so
 * does the own store for a fresh get. */
void dkv_read_ask(dkv_replica *replica, const dkv_moment *at, read_request *q, unsigned i,
                  bool with_value);

/* Sends the newest record to replica `i`. */
void dkv_read_repair(dkv_replica *replica, const dkv_moment *at, read_request *q, unsigned i);

/* Sets q->is_final if the answer of the own store needs no other replica. */
void dkv_read_prove(dkv_replica *replica, const dkv_moment *at, read_request *q,
                    const dkv_fetched *own);

/* Sends a value, or WRONGTYPE; sets reply->ttl_ms. */
void dkv_read_reply(dkv_replica *replica, const dkv_moment *at, reply_to to, bool any_type,
                    dkv_reply *reply);

/* Answer the request and end it. dkv_read_conclude answers with what is known by now, or with `err`
 * if that is not enough. It waits if the clocks are needed and not known yet. */
void dkv_read_conclude(dkv_replica *replica, const dkv_moment *at, read_request *q, int err);
void dkv_read_fail(dkv_replica *replica, const dkv_moment *at, read_request *q, int err,
                   const char *why);

/* Ends the read, and lets a majority decide on the value instead: a replica has promised not to
 * vote for the newest record, or the record is a lock. */
void dkv_read_let_decide(dkv_replica *replica, const dkv_moment *at, read_request *q);

/* Returns true if the read will soon ask those replicas again that were not in sync, instead of
 * ending with an error. */
bool dkv_read_ask_again(dkv_replica *replica, const dkv_moment *at, read_request *q);

/* Replica `i` has answered: with an error, without a record, or with one, with or without its
 * value. dkv_read_note_record returns true if that has ended the read, which is freed then. */
void dkv_read_note_error(read_request *q, unsigned i, int err);
void dkv_read_note_absence(read_request *q, unsigned i, bool in_sync);
bool dkv_read_note_record(dkv_replica *replica, const dkv_moment *at, read_request *q, unsigned i,
                          const dkv_fetched *answer);

#endif

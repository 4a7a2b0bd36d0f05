/* What reads and writes have in common: the replicas of a request, how many of them must answer,
 * whether they can take a write, and which node coordinates it. */
#ifndef DKV_COORDINATOR_REQUEST_INTERNAL_H
#define DKV_COORDINATOR_REQUEST_INTERNAL_H

#include "coordinator/internal.h"

/* ---- quota.c ---- */

/* True if this node is at place `i` of the request's list. */
static inline bool dkv_replica_is_own(const request *r, unsigned i) {
    return (int)i == r->own_place;
}

/* The place of member `peer` in the request's list, −1 if it is not there. */
int dkv_replica_place(const request *r, uint16_t peer);

/* The number of replicas whose progress is in `set`, a mask built with DKV_SET. */
unsigned dkv_replica_count(const request *r, unsigned set);

/* The same among the replicas of a quota. */
unsigned dkv_replica_count_in(const request *r, const quota *q, unsigned set);

/* The first quota that the replicas whose progress is in `set` do not reach, or NULL. */
const quota *dkv_replica_short(const request *r, unsigned set);

static inline bool dkv_replica_reaches(const request *r, unsigned set) {
    return !dkv_replica_short(r, set);
}

/* The ids of the replicas whose progress is in `set`. */
dkv_node_names dkv_replica_names(const request *r, unsigned set);

#define NAMES_TEXT 96u /* room for a list of replicas in a sentence of DKV_DETAIL_MAX bytes */

/* Writes "n1, n2" into text[0..size), or "none". Ids that do not fit are only counted. */
void dkv_replica_list(char *text, size_t size, dkv_node_names names);

#define DKV_SET(progress) (1u << (progress))
#define DKV_SET_ALL 0x7FFu

/* Writes: the replica has the record, or a newer one, on disk. */
#define CONFIRMED (DKV_SET(HAS) | DKV_SET(HAS_NEWER) | DKV_SET(MAY_HAVE) | DKV_SET(NOT_IN_SYNC))
/* Reads: */
#define PENDING (DKV_SET(ASKED) | DKV_SET(CONNECTING))
#define ANSWERED (DKV_SET(HAS) | DKV_SET(HAS_OLDER) | DKV_SET(HAS_NONE))

/* Calls the request's function for timers at this time, or at its deadline if that is earlier. */
void dkv_replica_set_timer(dkv_replica *replica, request *r, int64_t at_ns);

/* Finds the replicas of the request, and how many of them must answer for its level. */
void dkv_replica_place_request(const dkv_replica *replica, request *r);

/* Removes the request from all tables. The caller frees it. */
void dkv_replica_forget(dkv_replica *replica, request *r);

#define ONLY_REPLICA_LACKS \
    "the only replica has lost data, so it may lack keys: `dkv recover` accepts the loss"

/* Whether this node is the only replica of the token, and has lost data there. Only the operator
 * can bring it in sync again. */
static inline bool dkv_is_lost_for_good(const dkv_replica *replica, uint64_t token) {
    const dkv_trust *trust = replica->options.trust;
    if (dkv_trust_in_sync(trust)) return false;
    int64_t share = dkv_shares_find(trust->shares, token);
    return share >= 0 && trust->shares->all[share].n == 1 && trust->states[share] == DKV_SHARE_LOST;
}

/* ---- write_check.c ---- */

/* The kind of the record that the write may store. */
dkv_kind dkv_write_record_kind(const write_request *w);

/* What replica `i` would answer to the write, if it can be reached: 0, or an error like BUSY. */
int dkv_write_expected_err(const dkv_replica *replica, const write_request *w, unsigned i);

/* Checks whether replica `i` can take the write now: NOT_ASKED if it can, CONNECTING if that is not
 * known yet, FAILED if it cannot. An error other than "not reachable" is kept in replica_err. */
progress dkv_write_check_replica(dkv_replica *replica, const dkv_moment *at, write_request *w,
                                 unsigned i);

/* Whether any replica of the write refuses some writes, so that its use matters. */
bool dkv_write_meets_full_store(const dkv_replica *replica, const write_request *w);

/* All replicas are checked. Returns when the write should look for room again; 0: it does not wait.
 * Also notes the time of a pop, after which registrations wait for room too. */
int64_t dkv_write_awaits_room(dkv_replica *replica, const dkv_moment *at, const write_request *w);

/* Peer `i` has had no room for the record. Returns true if it gets it again at the next timer. */
bool dkv_write_asks_again(dkv_replica *replica, const dkv_moment *at, write_request *w, unsigned i);

/* ---- write_end.c ---- */

/* The error for the client when a replica has answered with `err`. An error that replicas never
 * give for a write (NOT_FOUND, for example) would mislead the client. */
int dkv_write_client_err(int err);

void dkv_write_del(dkv_replica *replica, write_request *w);

/* Copies the value, so that it can be used after this step. NO_MEMORY. */
int dkv_write_keep_value(write_request *w);

/* A majority of the replicas will decide on the write, with the condition in w->asked. Returns
 * false if there is no memory. */
bool dkv_write_let_decide(write_request *w);

/* The outcome to report when the decision about an update has ended with `outcome`. */
dkv_outcome dkv_write_outcome(const write_request *w, dkv_outcome outcome, dkv_slice *detail);

/* Leaves a hint for each replica that has not confirmed the record of this request. */
void dkv_write_leave_hints(dkv_replica *replica, const request *r);

#endif

/* Paxos rounds, in which a majority decides on conditional writes, and a replica's replies to the
 * requests of coordinators. */
#ifndef DKV_COORDINATOR_ROUND_INTERNAL_H
#define DKV_COORDINATOR_ROUND_INTERNAL_H

#include "coordinator/internal.h"

/* ---- update.c ---- */

/* Lets a majority decide on the write. Nothing was written yet, and its value is in `value_copy`.
 * These functions may end the write and free it. */
void dkv_update_begin(dkv_replica *replica, const dkv_moment *at, write_request *w);
void dkv_update_timer(dkv_replica *replica, const dkv_moment *at, write_request *w);

void dkv_rounds_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer);

/* ---- serve.c ---- */

void dkv_serve_apply(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                     const dkv_message *message);
/* Goes on with an APPLY that has waited for pages (heal/arrivals.h). Link 0: from this node. */
void dkv_serve_held(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                    const dkv_message *message, int err);
void dkv_serve_fetch(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                     const dkv_message *message);
void dkv_serve_sums(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                    const dkv_message *message);
void dkv_serve_list(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                    const dkv_message *message);
void dkv_serve_cancel(dkv_replica *replica, dkv_link link, const dkv_message *message);

#endif

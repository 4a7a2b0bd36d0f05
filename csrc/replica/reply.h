/* Replies to requests. Clients, peers and other parts of this node get theirs in the same way. */
#ifndef DKV_REPLICA_REPLY_H
#define DKV_REPLICA_REPLY_H

#include "replica/replica.h"

/* A part of this node that has made a request. `reply` must neither begin nor end another one. */
typedef struct dkv_callee {
    void (*reply)(dkv_replica *replica, const dkv_moment *at, struct dkv_callee *callee,
                  const dkv_reply *reply);
    bool stands_for_client; /* the request takes the place of the one in reply_to's `link` and `id`,
                               and can be cancelled with it */
} dkv_callee;

/* Where an answer goes: to a client (link 0, id = handle), or to the peer that has asked. */
typedef struct reply_to {
    dkv_link link;
    uint64_t id;
    int64_t begun_ns;   /* when the request has arrived; 0: no client waits for it */
    dkv_callee *callee; /* not NULL: the reply goes there instead */
} reply_to;

/* In place of a link: this node has made the request, and needs no answer. */
#define NOBODY UINT64_MAX

/* Sends the reply and updates the counters. Does not end the request. */
void dkv_replica_reply(dkv_replica *replica, const dkv_moment *at, reply_to to, dkv_op op,
                       const dkv_reply *reply);

/* The same for a request that has not begun. */
void dkv_replica_refuse(dkv_replica *replica, const dkv_moment *at, reply_to to, dkv_op op, int err,
                        const char *detail);

#endif

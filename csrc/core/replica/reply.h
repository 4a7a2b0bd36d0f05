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
    bool is_hasty;          /* prefers an unknown outcome to waiting for a suspected coordinator */
} dkv_callee;

/* Where an answer goes: to a client (link 0, id = handle), or to the peer that has asked. */
typedef struct reply_to {
    dkv_link link;
    uint64_t id;
    int64_t begun_ns;   /* when the request has arrived; 0: no client waits for it */
    dkv_callee *callee; /* not NULL: the reply goes there instead */
    /* Replicas may have an earlier try of this ordinary write. It has lost, but gets at level
     * ONE may have returned it. So no reply says *not applied*. */
    bool was_stored;
} reply_to;

/* In place of a link: this node has made the request, and needs no answer. */
#define NOBODY UINT64_MAX

/* Node ids that outlive their reply. All zero: none. */
typedef struct dkv_kept_names {
    uint8_t n;
    char ids[DKV_REPLICAS_MAX][DKV_NAME_MAX + 1];
} dkv_kept_names;

/* Adds the ids that it lacks, while it has room. */
void dkv_kept_names_add(dkv_kept_names *kept, const dkv_node_names *names);

static inline void dkv_kept_names_set(dkv_kept_names *kept, const dkv_node_names *names) {
    kept->n = 0;
    dkv_kept_names_add(kept, names);
}

/* Borrows. */
dkv_node_names dkv_kept_names_get(const dkv_kept_names *kept);

/* The successful reply to a get, beyond the call that has brought it. All zero: none. */
typedef struct dkv_kept_get {
    dkv_reply reply; /* its slices borrow from the next two, so the struct cannot be moved */
    dkv_buf value;
    dkv_kept_names holding;
} dkv_kept_get;

/* Copies `got`. Errors as for dkv_replica_keep. Before `kept` is freed, call dkv_kept_get_drop. */
int dkv_kept_get_set(dkv_replica *replica, dkv_kept_get *kept, const dkv_reply *got);
void dkv_kept_get_drop(dkv_replica *replica, dkv_kept_get *kept);

/* Sends the reply and updates the counters. Does not end the request. */
void dkv_replica_reply(dkv_replica *replica, const dkv_moment *at, reply_to to, dkv_op op,
                       const dkv_reply *reply);

/* The same for a request that has not begun. */
void dkv_replica_refuse(dkv_replica *replica, const dkv_moment *at, reply_to to, dkv_op op, int err,
                        const char *detail);

#endif

/* Which replicas may lack the writes of one client. Its session gathers that from the replies
 * (redis/requests/replication.h), and the node finds out when they have them (node/barrier.h). */
#ifndef DKV_MODEL_COPIES_H
#define DKV_MODEL_COPIES_H

#include "base/hash.h"
#include "model/features.h"

#define DKV_FEATURE_BARRIERS DKV_FEATURE_LISTENERS

/* A set of members. Several may share a bit, which can only make a count of copies too low. */
typedef uint64_t dkv_member_bits;

#define DKV_ALL_MEMBERS UINT64_MAX

static inline dkv_member_bits dkv_member_bit(dkv_slice id) {
    return UINT64_C(1) << dkv_checksum(id, 0) % 64;
}

/* A node numbers the replies to all its clients' writes, from 1. All zero: nothing is lacking. */
typedef struct dkv_shortfall {
    uint64_t missed;         /* the latest write that a replica may never have got */
    uint64_t unsettled;      /* the latest one that a replica may have yet to unlock or sync */
    dkv_member_bits missing; /* the replicas for `missed` */
    dkv_member_bits sources; /* the holders of writes that no majority has confirmed */
    uint8_t most;            /* copies that any one write has lacked */
} dkv_shortfall;

typedef struct dkv_copies_poll {
    dkv_shortfall shortfall;
    uint64_t latest;    /* the number of the node's latest reply */
    bool awaits_silent; /* a member that is DOWN may yet answer, unless it is dead */
    /* The results: */
    unsigned n_lacking;  /* members that may still lack a write */
    unsigned n_hopeless; /* those of them that are not worth waiting for */
} dkv_copies_poll;

#endif

/* Which replicas may lack the writes of one client. Its session gathers that from the replies
 * (redis/requests/replication.h), and the node finds out when they have them (node/barrier.h). */
#ifndef DKV_MODEL_COPIES_H
#define DKV_MODEL_COPIES_H

#include "base/hash.h"
#include "model/features.h"

/* A set of members. Several may share a bit, which can only make a count of copies too low. */
typedef uint64_t dkv_member_bits;

#define DKV_ALL_MEMBERS UINT64_MAX

static inline dkv_member_bits dkv_member_bit(dkv_slice id) {
    return UINT64_C(1) << dkv_checksum(id, 0) % 64;
}

/* A set of heavy attempts (transaction/heavy.h), by the times in their ids. It may seem to contain
 * others too. All zero: it is empty. */
typedef struct dkv_heavy_set {
    uint64_t bits, first, last;
} dkv_heavy_set;

#define DKV_ALL_HEAVY ((dkv_heavy_set){UINT64_MAX, 0, UINT64_MAX})

static inline void dkv_heavy_set_add(dkv_heavy_set *set, uint64_t time) {
    if (!set->bits || time < set->first) set->first = time;
    if (time > set->last) set->last = time;
    set->bits |= UINT64_C(1) << time % 61; /* a prime, because the low bits are mostly zero */
}

static inline bool dkv_heavy_sets_meet(dkv_heavy_set a, dkv_heavy_set b) {
    return a.bits & b.bits && a.first <= b.last && b.first <= a.last;
}

/* A node numbers the replies to all its clients' writes, from 1. All zero: nothing is lacking. */
typedef struct dkv_shortfall {
    uint64_t missed;         /* the latest write that a replica may never have got */
    uint64_t unsettled;      /* the latest one that a replica may have yet to unlock or sync */
    dkv_member_bits missing; /* the replicas for `missed` */
    dkv_member_bits sources; /* the holders of writes that no majority has confirmed */
    dkv_member_bits pending; /* the replicas for `unsettled` */
    dkv_heavy_set heavy;     /* those among the writes */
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

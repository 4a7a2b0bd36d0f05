/* What the reply to a write tells a Redis session for WAIT, beyond `holding` and `missing`. A write
 * has no use for the reply's `watch`, so the footprint travels in its place. */
#ifndef DKV_MODEL_FOOTPRINT_H
#define DKV_MODEL_FOOTPRINT_H

#include "model/copies.h"
#include "model/request.h"

typedef struct dkv_footprint {
    dkv_member_bits members; /* include the replicas of the changed keys; 0: none has changed */
    dkv_version heavy;       /* the attempt, if it was a heavy one */
    bool is_replicated;      /* its locks, their new pages and its decision have N copies */
} dkv_footprint;

/* The bits are inverted, so that a reply without a footprint concerns all members. */
static inline void dkv_footprint_set(dkv_reply *reply, dkv_footprint footprint) {
    reply->watch = (dkv_watch){.version = footprint.heavy,
                               .since = ~footprint.members,
                               .was_present = footprint.is_replicated};
}

static inline dkv_footprint dkv_footprint_of(const dkv_reply *reply) {
    return (dkv_footprint){~reply->watch.since, reply->watch.version, reply->watch.was_present};
}

/* Only replies to commands have a watch on the wire, and only Redis commands wait briefly. */
static inline bool dkv_footprint_is_wanted(const dkv_request *asked, unsigned feature_level) {
    return asked->peer.awaits_briefly && !asked->peer.is_step &&
           dkv_has(feature_level, DKV_FEATURE_BARRIERS);
}

static inline dkv_member_bits dkv_bits_of_members(const dkv_cluster_map *map, const uint16_t *list,
                                                  unsigned n) {
    dkv_member_bits bits = 0;
    for (unsigned i = 0; i < n; i++) bits |= dkv_member_bit(dkv_slice_of(map->members[list[i]].id));
    return bits;
}

#endif

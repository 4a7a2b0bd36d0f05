/* Where the updates of a key, and the transactions on it, meet. Two coordinators of one key disturb
 * each other's rounds, and one coordinator lets many updates share a round. No promise depends on
 * these rules. Below feature level 3, updates meet at the first replica that can be reached.
 *
 * Rules:
 * 1. The *home* of a set of replicas is the live one with the lowest hash of member and set. So
 *    three nodes have one home, at which a transaction finds all its keys, and a hundred have many.
 * 2. A node that cannot reach the home sends its requests to another replica, and names the home.
 *    That replica *passes them on*. If it cannot reach the home either, the next replica stands in
 *    for a second. Otherwise a broken link would give each hot key two coordinators.
 * 3. A replica is *unfit* while it is not in sync, is behind, or has a disk that is full or hangs.
 *    Then it passes requests on to the next one, but not to one whose disk is as full as its own.
 *    If it only lacks records, it skips every full one. Repairs that bring records are no reason:
 *    hot keys cause some in a healthy cluster.
 *    The only replica with a full disk or index passes requests to any other, even an earlier one.
 * 4. After DKV_PASSES_MAX passes, the receiver coordinates.
 * 5. A replica coordinates the requests of its own clients, unless the key has another node's
 *    ballot of the last second. Rounds may collide then, so this needs tickets (doubt.h). A replica
 *    that is unfit, or lacks a link to another one, misses ballots, so it never does this.
 * 6. A suspected or slow peer (member/suspicion.c) counts as one that cannot be reached, and a node
 *    whose own links or disk are slow is unfit. These verdicts may be wrong, so they hold only
 *    while the other replicas are a healthy majority, and a stand-in soon asks again. */
#ifndef DKV_COORDINATOR_MEETING_H
#define DKV_COORDINATOR_MEETING_H

#include "replica/state.h"

#define DKV_PASSES_MAX 2u

static inline bool dkv_has_homes(const dkv_replica *replica) {
    return dkv_has(replica->options.features->level, DKV_FEATURE_HOMES);
}

static inline bool dkv_has_suspicion(const dkv_replica *replica) {
    return dkv_has(replica->options.features->level, DKV_FEATURE_SUSPICION);
}

/* The replicas that reads ask, in the order in which they coordinate. */
typedef struct dkv_homes {
    uint8_t n;
    uint8_t places[DKV_REPLICAS_MAX];
    uint16_t members[DKV_REPLICAS_MAX];
} dkv_homes;

/* `reads`: a mask of places in `list`. */
dkv_homes dkv_homes_of(const dkv_replica *replica, const uint16_t *list, unsigned reads);
dkv_homes dkv_homes_at(const dkv_replica *replica, uint64_t token);

bool dkv_homes_contain(const dkv_homes *homes, uint16_t member);

/* Whether `first` is one of the homes, and comes before `second`. */
bool dkv_homes_precede(const dkv_homes *homes, uint16_t first, uint16_t second);

/* Equal for tokens with the same replicas. A token that moves has a number of its own. */
uint64_t dkv_set_at(const dkv_replica *replica, uint64_t token);

/* Rule 6: whether this node's own links or disk are slow. */
bool dkv_meeting_is_slow_here(const dkv_replica *replica, const dkv_moment *at);

/* Rule 1 of restart.h. */
bool dkv_meeting_drain_drags(const dkv_replica *replica, const dkv_moment *at);

/* Rule 6: whether the replicas at these places of `list` have a healthy majority. */
bool dkv_meeting_can_avoid(const dkv_replica *replica, const dkv_moment *at, const uint16_t *list,
                           unsigned places);

static inline bool dkv_homes_can_avoid(const dkv_replica *replica, const dkv_moment *at,
                                       const dkv_homes *homes) {
    return dkv_meeting_can_avoid(replica, at, homes->members, (1u << homes->n) - 1);
}

/* Whether the own disk or index is full, and all other replicas can go on without it. */
bool dkv_meeting_is_only_full(const dkv_replica *replica, uint64_t token);

/* Rule 3, for a token that this node holds. */
bool dkv_meeting_is_fit(const dkv_replica *replica, const dkv_moment *at, uint64_t token);

/* Rule 5: whether this node is one of the homes, and sees all ballots ... */
bool dkv_meeting_sees_ballots(dkv_replica *replica, const dkv_moment *at, const dkv_homes *homes,
                              uint64_t token);

/* ... and whether it has seen one of another node. */
bool dkv_meeting_is_contended(const dkv_replica *replica, const dkv_moment *at, dkv_key_hash hash);

typedef enum dkv_way_kind {
    DKV_WAY_HERE,  /* this node coordinates; if it is no replica, it has found none */
    DKV_WAY_THERE, /* `member` is UP */
    DKV_WAY_WAITS, /* a link is being opened; here: to `member` */
    DKV_WAY_NONE,  /* only in forward.c: no node can coordinate */
} dkv_way_kind;

/* Where a request goes, and the fields of dkv_request that it gets. */
typedef struct dkv_way {
    dkv_way_kind kind;
    uint8_t place;
    uint16_t member;
    uint8_t passes;
    uint16_t avoids;
} dkv_way;

/* Rules 1 to 4. `excluded`: a mask of places that must not get the request. */
dkv_way dkv_meeting_way(dkv_replica *replica, const dkv_moment *at, const dkv_homes *homes,
                        uint64_t token, const dkv_request *asked, bool is_forwarded,
                        unsigned excluded);

/* Rule 3 alone, for a request that a peer has sent to this node as its home. */
dkv_way dkv_meeting_way_if_unfit(dkv_replica *replica, const dkv_moment *at, const dkv_homes *homes,
                                 uint64_t token, unsigned excluded);

/* A peer has forwarded this request. */
void dkv_meeting_note(dkv_replica *replica, const dkv_moment *at, const dkv_request *asked);

#endif

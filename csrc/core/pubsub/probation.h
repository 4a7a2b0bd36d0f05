/* Lets subscribers outlast a cancelled change whose new member hangs or has died. Such a member
 * sends no final ledger (broadcast.h, rule 6), so the others must know beforehand that they lack
 * nothing. It needs feature level 6.
 *
 * A new member is *on probation* while a cancellation can remove it. The others are *established*.
 *
 * 1. On probation, a node reports success only for publications that all established members have
 *    confirmed, even the idle ones. It skips none of them, however long their queues are.
 * 2. If one of them is late or misses a publication that another has confirmed, the node raises a
 *    *doubt*: the epoch of its map. Every ledger passes on the latest doubt that its sender knows.
 * 3. Rule 1 ends when an established member has echoed the doubt, and so is its *witness*. If none
 *    does, the node is cut off, and tells its publishers that their outcome is unknown.
 * 4. A member on probation that leaves with a cancelled change is *excused*: only subscribers of
 *    notifications are closed. The rest follow if a doubt from that change turns up, even later.
 * 5. Doubts are kept in memory. So a node that has started during the change excuses nobody, and
 *    raises a doubt instead. All nodes raise one when a possible witness is lost.
 * 6. Even with a witness, a success needs the confirmation of one established member. Otherwise the
 *    node may have been removed unawares, and the subscribers that were closed then are back. */
#ifndef DKV_PUBSUB_PROBATION_H
#define DKV_PUBSUB_PROBATION_H

#include "ring/cluster_map.h"

/* All numbers are epochs; 0: none. */
typedef struct dkv_probation {
    const dkv_cluster_map *map; /* borrows until the next one */
    uint16_t self;
    uint64_t before;    /* of the latest map without members on probation */
    uint64_t doubt;     /* the latest one that this node knows */
    uint64_t witnessed; /* the latest one that an established member has told it */
    uint64_t excused_after, excused_until; /* rule 4: the doubts in this range close subscribers */
} dkv_probation;

bool dkv_is_on_probation(const dkv_cluster_map *map, uint16_t member);

/* The state of a node that starts with this map. */
dkv_probation dkv_probation_start(const dkv_cluster_map *map, uint16_t self);

/* Continues with a later map. */
void dkv_probation_adopt(dkv_probation *p, const dkv_cluster_map *map);

/* Whether this node is on probation. */
bool dkv_probation_applies(const dkv_probation *p);

/* Whether rule 1 applies to this node. */
bool dkv_probation_binds(const dkv_probation *p);

/* Raises a doubt, unless nobody is on probation. */
void dkv_probation_doubt(dkv_probation *p);

/* Takes the doubt in a member's ledger. */
void dkv_probation_hear(dkv_probation *p, uint16_t peer, uint64_t doubt);

/* Rule 4. Call it before adopting the map of `epoch`, which lacks the member. */
void dkv_probation_excuse(dkv_probation *p, uint64_t epoch);

/* Returns true, once, if a doubt concerns an excused member. The caller closes the subscribers. */
bool dkv_probation_revoke(dkv_probation *p);

#endif

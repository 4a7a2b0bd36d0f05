/* Chooses tokens so that every node holds its fair share of the keys.
 *
 * Hashed tokens are spread at random, so some nodes hold 10 to 20 % more than others. A node that
 * joins can do better: it considers DKV_CANDIDATES tokens and takes one after the other, each time
 * the one that brings all shares closest to the fair ones. It takes keys only from nodes that have
 * too many. The work is limited: if many tokens are needed, each is chosen from fewer candidates.
 *
 * From 3 to 100 nodes, the fullest node has at most 1.05 times its share, and a join moves at most
 * 1.05 times the minimum. With zones, a join sometimes moves up to an eighth more: if the new
 * node's zone must hold almost every key, other nodes need new tokens too. Because the work is
 * limited, weights that differ sevenfold or more can leave a worse balance. */
#ifndef DKV_RING_BALANCE_H
#define DKV_RING_BALANCE_H

#include "ring/cluster_map.h"

#define DKV_CANDIDATES 1024u
/* The tokens of a new member for each unit of weight. The same number is in dkv/plan.py. */
#define DKV_CHOSEN_TOKENS 64u

/* Writes the fraction of all keys that each member should hold, by number. It is proportional to
 * the weights, as far as the zones allow: no zone gets two replicas of a key if there are N zones
 * or more. The map must be valid. NO_MEMORY. */
int dkv_balance_fair_shares(const dkv_cluster_map *map, double *out);

/* Chooses tokens until each member has as many as `n_tokens` says, by number. A new member has no
 * token_indices; other members keep most of their tokens. 0: nothing is chosen for this member.
 * If some member holds too much then, the new members get or lose more tokens, and at last the
 * others do. A map with teams stays as it is. The map must be valid. NO_MEMORY: the map has
 * changed, but is still valid. */
int dkv_balance(dkv_cluster_map *map, const uint32_t *n_tokens);

#endif

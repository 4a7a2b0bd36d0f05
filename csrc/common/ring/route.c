/* The order in which a client asks the replicas of a key.
 *
 * Reads ask them in ring order, so all clients read a key from the same node and its cache. Writes
 * at level ALL may have any replica as coordinator. Each client keeps a random order of all
 * members, and the replica that comes first in this order coordinates the write. So a client has
 * few coordinators, and its writes share messages and syncs. With three replicas, the busiest
 * coordinator gets all writes of a client in a cluster of 3, 60 % in a cluster of 5, 30 % in a
 * cluster of 10, and 3 % in a cluster of 100. No other rule concentrates them more if all
 * combinations of nodes hold equally many keys.
 *
 * All clients on one machine have the same order, so their writes share messages and syncs, too.
 * With 8 processes, the busiest node then needs only about as much CPU time as each of several
 * coordinators did before. Clients on different machines use different coordinators.
 *
 * A client with many writes in flight sends all of them to the first member in its order, its
 * relay, also if that is not a replica of the key. The relay sends the records of many writes to
 * each replica in one message (coordinator/write/write.c). This costs one more message per write,
 * but with ten nodes it halves the CPU time. With teams, a client uses no relay: it has one
 * coordinator in each team, and that one talks only to its own team.
 *
 * Each replica of a key comes first for equally many clients. So nodes coordinate writes in
 * proportion to the keys that they hold, and the clients of a dead node spread over the others.
 *
 * A client departs from this order for a node that is slow, or cannot reach a replica
 * (client/coordinators.c). */
#include <string.h>

#include "base/hash.h"
#include "ring/ring.h"

/* Members are ordered by a hash of their id and the client's number (rendezvous hashing: Thaler and
 * Ravishankar, 1998). So a change of the map does not change the order of the other members. */
static uint64_t rank_of(const dkv_ring *ring, uint16_t member, uint64_t client) {
    return dkv_checksum(dkv_slice_of(dkv_ring_map(ring)->members[member].id), client);
}

void dkv_ring_route(const dkv_ring *ring, uint64_t token, uint64_t client, uint16_t *list) {
    unsigned n = dkv_ring_replication(ring);
    uint64_t ranks[DKV_REPLICATION_MAX];
    memcpy(list, dkv_ring_replicas(ring, token), n * sizeof *list);
    for (unsigned i = 0; client && i < n; i++) {
        uint16_t member = list[i];
        uint64_t rank = rank_of(ring, member, client);
        unsigned at = i;
        for (; at > 0 && ranks[at - 1] > rank; at--) {
            ranks[at] = ranks[at - 1];
            list[at] = list[at - 1];
        }
        ranks[at] = rank;
        list[at] = member;
    }
}

uint16_t dkv_ring_first(const dkv_ring *ring, uint64_t client) {
    const dkv_cluster_map *map = dkv_ring_map(ring);
    uint16_t first = dkv_cluster_map_next(map, 0);
    DKV_EACH_MEMBER(m, map) {
        if (rank_of(ring, m, client) < rank_of(ring, first, client)) first = m;
    }
    return first;
}

void dkv_ring_relay(const dkv_ring *ring, uint16_t relay, uint16_t *list) {
    unsigned n = dkv_ring_replication(ring);
    if (n == 1 || list[0] == relay) return;
    memmove(list + 1, list, (n - 1) * sizeof *list);
    list[0] = relay;
}

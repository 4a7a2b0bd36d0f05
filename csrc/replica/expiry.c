/* Keys that expire.
 *
 * The end of a record is a time. The client or node that chooses the version of the write sets it
 * once, and all copies of the record have it. Stores keep expired records as they are, until they
 * may forget them (horizon.h). The node that answers a client compares the end with the median
 * clock of the members, and treats an expired record like a deletion. So a wrong clock neither ends
 * a key early nor keeps it alive, not even for the clients of its own node.
 *
 * A node that has no links does not know the other clocks. It then opens some, and requests that
 * concern such records wait for a moment. If it has reached no other node since its start, it
 * refuses them: a fast clock would end a key early, and a slow one would bring it back. */
#include "base/plant.h"
#include "replica/internal.h"

bool dkv_replica_time(dkv_replica *replica, const dkv_moment *at, int64_t until_ns, dkv_time *out) {
    bool is_known = dkv_peers_time(replica->options.peers, at, out);
    if (DKV_PLANTED(EXPIRE_ALONE)) out->earliest_ms = out->latest_ms = dkv_moment_machine_ms(at);
    return is_known || at->now_ns >= until_ns;
}

life dkv_replica_life(dkv_replica *replica, const dkv_moment *at, int64_t until_ns,
                      uint64_t expires_ms) {
    dkv_time now;
    if (!expires_ms) return LIVES;
    if (!dkv_replica_time(replica, at, until_ns, &now)) return UNDECIDED;
    bool lives = now.earliest_ms < expires_ms;
    if (now.is_guess && !(lives && DKV_PLANTED(TRUST_SLOW_CLOCK))) return MAY_HAVE_EXPIRED;
    return lives ? LIVES : EXPIRED;
}

uint64_t dkv_replica_time_left(dkv_replica *replica, const dkv_moment *at, uint64_t expires_ms) {
    dkv_time now;
    if (!expires_ms) return 0;
    dkv_replica_time(replica, at, at->now_ns, &now);
    return expires_ms > now.earliest_ms ? expires_ms - now.earliest_ms : 1;
}

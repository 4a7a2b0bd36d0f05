#include "coordinator/request/meeting.h"

#include "base/err.h"
#include "coordinator/internal.h"
#include "heal/heal.h"

#define CONTENDED_MS 1000u       /* rule 5 */
#define STAND_IN_MS 1000u        /* rule 2 */
#define STAND_IN_BRIEFLY_MS 100u /* rule 6 */
#define DRAGS_MS 300u            /* rule 1 of restart.h */

/* ---- homes ---- */

static uint64_t mix(uint64_t x) {
    x = (x + 1) * UINT64_C(0x9E3779B97F4A7C15);
    return (x ^ x >> 29) * UINT64_C(0xBF58476D1CE4E5B9);
}

static uint64_t set_of(const uint16_t *list, unsigned reads) {
    uint64_t set = 0;
    for (unsigned i = 0; reads >> i; i++) set += reads >> i & 1 ? mix(list[i]) : 0;
    return set;
}

dkv_homes dkv_homes_of(const dkv_replica *replica, const uint16_t *list, unsigned reads) {
    dkv_homes homes = {0};
    uint64_t set = set_of(list, reads);
    bool sorts = dkv_has_homes(replica) && !DKV_PLANTED(HOME_BY_RING);
    for (unsigned i = 0; reads >> i; i++) {
        if (!(reads >> i & 1)) continue;
        unsigned k = homes.n++;
        for (; sorts && k && mix(set + homes.members[k - 1]) > mix(set + list[i]); k--) {
            homes.places[k] = homes.places[k - 1];
            homes.members[k] = homes.members[k - 1];
        }
        homes.places[k] = (uint8_t)i;
        homes.members[k] = list[i];
    }
    return homes;
}

dkv_homes dkv_homes_at(const dkv_replica *replica, uint64_t token) {
    dkv_replicas replicas;
    dkv_placement_find(replica->options.placement, token, &replicas);
    return dkv_homes_of(replica, replicas.list, replicas.reads);
}

static unsigned rank_of(const dkv_homes *homes, uint16_t member) {
    unsigned k = 0;
    while (k < homes->n && homes->members[k] != member) k++;
    return k;
}

bool dkv_homes_contain(const dkv_homes *homes, uint16_t member) {
    return rank_of(homes, member) < homes->n;
}

bool dkv_homes_precede(const dkv_homes *homes, uint16_t first, uint16_t second) {
    return rank_of(homes, first) < rank_of(homes, second);
}

uint64_t dkv_set_at(const dkv_replica *replica, uint64_t token) {
    dkv_replicas replicas;
    dkv_placement_find(replica->options.placement, token, &replicas);
    return replicas.reads == replicas.others ? set_of(replicas.list, replicas.reads) : ~token;
}

/* ---- avoiding ---- */

bool dkv_meeting_drain_drags(const dkv_replica *replica, const dkv_moment *at) {
    const dkv_restart *restart = &replica->coordinator->restart;
    return restart->phase == DKV_LEAVE_DRAINS && dkv_has_suspicion(replica) &&
           at->now_ns >= restart->begun_ns + dkv_ns_of_ms(DRAGS_MS) &&
           dkv_ring_replication(replica->options.placement->ring) >= 3 &&
           !DKV_PLANTED(REFUSE_IN_DRAIN);
}

bool dkv_meeting_is_slow_here(const dkv_replica *replica, const dkv_moment *at) {
    if (!dkv_has_suspicion(replica)) return false;
    return dkv_replica_disk_stands_still(replica, at) || at->now_ns < replica->disk_slow_until_ns ||
           dkv_meeting_drain_drags(replica, at) ||
           dkv_peers_is_avoided(replica->options.peers, at, replica->options.placement->self);
}

static bool is_healthy(const dkv_replica *replica, const dkv_moment *at, uint16_t member) {
    const dkv_peers *peers = replica->options.peers;
    if (member == replica->options.placement->self)
        return !dkv_meeting_is_slow_here(replica, at) && !dkv_replica_write_err(replica);
    return dkv_peers_reach(peers, member) != DKV_REACH_DOWN &&
           !dkv_peers_is_avoided(peers, at, member) && !dkv_peers_write_err(peers, member) &&
           !dkv_peers_is_away(peers, at, member);
}

bool dkv_meeting_can_avoid(const dkv_replica *replica, const dkv_moment *at, const uint16_t *list,
                           unsigned places) {
    int lead = 0;
    for (unsigned i = 0; places >> i; i++) {
        if (places >> i & 1) lead += is_healthy(replica, at, list[i]) ? 1 : -1;
    }
    return lead > 0 || DKV_PLANTED(REFUSE_ON_SUSPICION);
}

bool dkv_meeting_is_only_full(const dkv_replica *replica, uint64_t token) {
    const dkv_peers *peers = replica->options.peers;
    const dkv_store *store = replica->options.store;
    if (!dkv_store_index_is_full(store) && !dkv_store_is_almost_full(store)) return false;
    dkv_homes homes = dkv_homes_at(replica, token);
    for (unsigned k = 0; k < homes.n; k++) {
        uint16_t m = homes.members[k];
        if (m == replica->options.placement->self) continue;
        if (dkv_peers_reach(peers, m) == DKV_REACH_DOWN) return false;
        if (dkv_err_is_full(dkv_peers_write_err(peers, m))) return false;
    }
    return homes.n >= 3 && !DKV_PLANTED(FULL_COORDINATES);
}

/* ---- staying ---- */

bool dkv_meeting_is_fit(const dkv_replica *replica, const dkv_moment *at, uint64_t token) {
    if (dkv_meeting_is_only_full(replica, token)) return false;
    if (DKV_PLANTED(UNFIT_BY_REPAIR) && dkv_heal_is_behind(replica->heal, at, token)) return false;
    return dkv_trust_proves_absence(replica->options.trust, token) &&
           !dkv_heal_was_away(replica->heal, at, token) && !dkv_replica_disk_hangs(replica, at) &&
           !dkv_store_is_almost_full(replica->options.store);
}

/* Rules 3 and 6. */
static bool should_coordinate(const dkv_replica *replica, const dkv_moment *at,
                              const dkv_homes *homes, uint64_t token) {
    if (dkv_meeting_is_slow_here(replica, at) && dkv_homes_can_avoid(replica, at, homes))
        return false;
    return dkv_meeting_is_fit(replica, at, token);
}

/* Whether the peer can coordinate, or why not. */
typedef enum state { LIVE, OPENING, AWAY, UNREACHED } state;

static state state_of(dkv_replica *replica, const dkv_moment *at, const dkv_homes *homes,
                      uint16_t peer) {
    dkv_peers *peers = replica->options.peers;
    /* Without a link, this node does not know whether a peer that has left is back. */
    dkv_reach reach = dkv_peers_want(peers, at, peer);
    if (reach != DKV_REACH_DOWN && dkv_peers_is_avoided(peers, at, peer) &&
        dkv_homes_can_avoid(replica, at, homes))
        return UNREACHED;
    if (reach != DKV_REACH_UP && reach != DKV_REACH_DOWN) return OPENING;
    if (dkv_peers_is_away(peers, at, peer)) return AWAY;
    if (reach == DKV_REACH_UP) return LIVE;
    return replica->options.placement->map->members[peer].lost ? AWAY : UNREACHED;
}

bool dkv_meeting_sees_ballots(dkv_replica *replica, const dkv_moment *at, const dkv_homes *homes,
                              uint64_t token) {
    uint16_t self = replica->options.placement->self;
    if (!dkv_has_homes(replica) || !dkv_homes_contain(homes, self)) return false;
    if (DKV_PLANTED(STAY_BLIND)) return true;
    for (unsigned k = 0; k < homes->n; k++) {
        uint16_t m = homes->members[k];
        if (m != self && state_of(replica, at, homes, m) != LIVE) return false;
    }
    return should_coordinate(replica, at, homes, token);
}

bool dkv_meeting_is_contended(const dkv_replica *replica, const dkv_moment *at, dkv_key_hash hash) {
    dkv_store_entry stored = {0};
    dkv_store_peek(replica->options.store, hash, &stored);
    dkv_version latest = stored.version;
    if (replica->promises) {
        dkv_version promised = dkv_promises_find(replica->promises, hash.token);
        if (dkv_version_cmp(promised, latest) > 0) latest = promised;
    }
    uint64_t own = DKV_BALLOT_ORIGIN | dkv_store_position(replica->options.store).run;
    return dkv_version_is_ballot(latest) && latest.origin != own &&
           dkv_hlc_ms(latest.hlc) + CONTENDED_MS > at->wall_ms;
}

/* ---- ways ---- */

static dkv_way way_to(const dkv_homes *homes, unsigned k, unsigned passes, uint16_t avoids) {
    return (dkv_way){DKV_WAY_THERE, homes->places[k], homes->members[k],
                     (uint8_t)(passes < DKV_PASSES_MAX ? passes : DKV_PASSES_MAX), avoids};
}

/* Whether this node's disk is full, and the peer's has no more room for pops. */
static bool is_as_full(const dkv_replica *replica, uint16_t peer) {
    dkv_use own = dkv_store_first_use(replica->options.store);
    dkv_use other = dkv_peers_first_use(replica->options.peers, peer);
    if (other == DKV_USE_ADD || !dkv_store_is_almost_full(replica->options.store)) return false;
    return own <= DKV_USE_TAKE || other >= own || other == DKV_USE_DELETE;
}

/* Whether the peer's disk or index is full, while this node has room and a disk that works. That
 * matters only for the last pass, because before it the peer can pass the request on. */
static bool is_worse(const dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    const dkv_store *store = replica->options.store;
    if (dkv_replica_disk_hangs(replica, at) || dkv_meeting_is_slow_here(replica, at)) return false;
    return dkv_err_is_full(dkv_peers_write_err(replica->options.peers, peer)) &&
           !dkv_store_is_almost_full(store) && !dkv_store_index_is_full(store) &&
           !DKV_PLANTED(PASS_TO_FULL);
}

/* To the first live replica after this node, if there is one. */
static dkv_way way_on(dkv_replica *replica, const dkv_moment *at, const dkv_homes *homes,
                      unsigned excluded, unsigned passes, uint16_t avoids) {
    for (unsigned k = rank_of(homes, replica->options.placement->self) + 1; k < homes->n; k++) {
        if (excluded >> homes->places[k] & 1) continue;
        if (state_of(replica, at, homes, homes->members[k]) != LIVE) continue;
        if (is_as_full(replica, homes->members[k])) continue;
        if (passes >= DKV_PASSES_MAX && is_worse(replica, at, homes->members[k])) continue;
        return way_to(homes, k, passes, avoids);
    }
    return (dkv_way){.kind = DKV_WAY_HERE};
}

/* To the first live replica, even an earlier one: this node would have to refuse the request. */
static dkv_way way_to_room(dkv_replica *replica, const dkv_moment *at, const dkv_homes *homes,
                           unsigned excluded, uint16_t avoids) {
    dkv_way way = {.kind = DKV_WAY_HERE};
    for (unsigned k = 0; k < homes->n; k++) {
        uint16_t m = homes->members[k];
        if (m == replica->options.placement->self || excluded >> homes->places[k] & 1) continue;
        state found = state_of(replica, at, homes, m);
        if (found == LIVE) return way_to(homes, k, DKV_PASSES_MAX, avoids);
        if (found == OPENING) way = (dkv_way){DKV_WAY_WAITS, homes->places[k], .member = m};
    }
    return way;
}

static bool stands_in(const dkv_replica *replica, const dkv_moment *at, uint16_t avoids) {
    const dkv_coordinator *self = replica->coordinator;
    return (self->replaces == avoids && at->now_ns < self->replaces_until_ns) ||
           DKV_PLANTED(TWO_HOMES);
}

/* It is this node's turn. `avoids`: an earlier home that it cannot reach. */
static dkv_way way_from_here(dkv_replica *replica, const dkv_moment *at, const dkv_homes *homes,
                             uint64_t token, unsigned excluded, uint16_t avoids, bool is_first) {
    if (dkv_meeting_is_only_full(replica, token))
        return way_to_room(replica, at, homes, excluded, avoids);
    /* Rule 2 comes first, because a broken link to the home also leaves this node behind. */
    if (avoids && is_first && !stands_in(replica, at, avoids))
        return way_on(replica, at, homes, excluded, 0, avoids);
    if (!should_coordinate(replica, at, homes, token) && !DKV_PLANTED(UNFIT_HOME)) {
        return way_on(replica, at, homes, excluded, DKV_PASSES_MAX, avoids);
    }
    return (dkv_way){.kind = DKV_WAY_HERE};
}

dkv_way dkv_meeting_way_if_unfit(dkv_replica *replica, const dkv_moment *at, const dkv_homes *homes,
                                 uint64_t token, unsigned excluded) {
    if (!dkv_has_homes(replica)) return (dkv_way){.kind = DKV_WAY_HERE};
    return way_from_here(replica, at, homes, token, excluded, 0, false);
}

dkv_way dkv_meeting_way(dkv_replica *replica, const dkv_moment *at, const dkv_homes *homes,
                        uint64_t token, const dkv_request *asked, bool is_forwarded,
                        unsigned excluded) {
    const dkv_way here = {.kind = DKV_WAY_HERE};
    uint16_t self = replica->options.placement->self, avoids = 0;
    bool is_home = dkv_homes_contain(homes, self);
    unsigned passes = asked->peer.passes + (unsigned)is_forwarded;
    if (is_home && asked->peer.passes >= DKV_PASSES_MAX) return here;
    for (unsigned k = 0; k < homes->n; k++) {
        uint16_t m = homes->members[k];
        if (m == self && !dkv_has_homes(replica)) return here;
        if (m == self) {
            return way_from_here(replica, at, homes, token, excluded, avoids, !is_forwarded);
        }
        if (excluded >> homes->places[k] & 1) {
            passes = DKV_PASSES_MAX;
            continue;
        }
        state found = state_of(replica, at, homes, m);
        if (found == OPENING) return (dkv_way){DKV_WAY_WAITS, homes->places[k], .member = m};
        if (found == LIVE && !dkv_has_homes(replica)) return way_to(homes, k, 0, 0);
        if (found == LIVE) return way_to(homes, k, passes, avoids);
        if (found == UNREACHED && !avoids) avoids = m + 1;
    }
    return here;
}

void dkv_meeting_note(dkv_replica *replica, const dkv_moment *at, const dkv_request *asked) {
    const dkv_placement *placement = replica->options.placement;
    uint16_t peer = (uint16_t)(asked->peer.avoids - 1);
    if (!asked->peer.avoids || peer >= placement->map->n_numbers || peer == placement->self) return;
    if (!DKV_PLANTED(AWAIT_SUSPECT)) dkv_peers_suspect(replica->options.peers, at, peer);
    bool is_down = dkv_peers_reach(replica->options.peers, peer) == DKV_REACH_DOWN;
    if (!is_down && !dkv_peers_is_avoided(replica->options.peers, at, peer)) return;
    replica->coordinator->replaces = asked->peer.avoids;
    replica->coordinator->replaces_until_ns =
        at->now_ns + dkv_ns_of_ms(is_down ? STAND_IN_MS : STAND_IN_BRIEFLY_MS);
}

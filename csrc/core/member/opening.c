/* Decides which links are opened, OPENING_MAX at a time. If a hundred processes on one machine all
 * connected to each other at once, most connections would take longer than the time limit. Needed
 * peers that were not tried yet come first, then needed peers that are DOWN, then members that a
 * new store must hear from, the nearest in the map first. Only a node that is resuming opens a few
 * more, because its reads wait for the first answer. So does a crowded relay
 * (coordinator/request/relay.h), which opens its links in place of all others.
 *
 * A gRPC connection costs about 2 ms of CPU time, so nodes open links only when they need them. */
#include "member/internal.h"

#define OPENING_MAX 2u
#define HURRIED_MAX 16u

typedef enum need { NEED_NOTHING, NEED_LINK, NEED_RETRY, NEED_VOUCHING } need;

static need need_of(const dkv_peers *peers, uint16_t index) {
    const peer *p = &peers->all[index];
    if (p->link || !peers->options.map->members[index].id) return NEED_NOTHING;
    if (dkv_peers_is_needed(p)) return p->reach == DKV_REACH_DOWN ? NEED_RETRY : NEED_LINK;
    return dkv_trust_awaits(peers->options.trust, index) ? NEED_VOUCHING : NEED_NOTHING;
}

/* Counts the links that are being opened: to peers that are DOWN, and to others. */
static void count_opening(const dkv_peers *peers, unsigned *down, unsigned *others) {
    *down = *others = 0;
    DKV_EACH_ACTIVE(i, peers) {
        const peer *p = &peers->all[i];
        bool opening = p->link && (p->reach != DKV_REACH_UP || !dkv_peers_is_needed(p));
        *down += opening && p->reach == DKV_REACH_DOWN;
        *others += opening && p->reach != DKV_REACH_DOWN;
    }
}

/* Opens links to the peers from `first` up to `end` that need one for this reason, until `opening`
 * links are being opened. Returns how many they are then. */
static unsigned open_some(dkv_peers *peers, const dkv_moment *at, need reason, uint32_t first,
                          uint32_t end, unsigned opening) {
    bool all = reason == NEED_VOUCHING; /* these peers are not needed otherwise */
    uint32_t i = all ? first : dkv_peers_next_active(peers, first, end);
    unsigned most = peers->resume.asks > OPENING_MAX ? peers->resume.asks : OPENING_MAX;
    bool hurries = reason == NEED_LINK && at->now_ns < peers->hurries_until_ns;
    if (hurries && most < HURRIED_MAX) most = HURRIED_MAX;
    while (i < end && opening < most) {
        uint16_t index = (uint16_t)i;
        const peer *p = &peers->all[index];
        if (need_of(peers, index) != reason) {
        } else if (p->reach == DKV_REACH_DOWN && p->retry_ns > at->now_ns) {
            dkv_peers_wake_at(peers, at, p->retry_ns);
        } else {
            dkv_peers_open_link(peers, at, index);
            opening++;
        }
        i = all ? i + 1 : dkv_peers_next_active(peers, i + 1, end);
    }
    return opening;
}

/* Begins with the next member after this node. */
static unsigned open_for(dkv_peers *peers, const dkv_moment *at, need reason, unsigned opening) {
    uint16_t self = peers->options.self;
    opening = open_some(peers, at, reason, self + 1u, peers->options.map->n_numbers, opening);
    return open_some(peers, at, reason, 0, self, opening);
}

void dkv_peers_hurry(dkv_peers *peers, const dkv_moment *at) {
    peers->hurries_until_ns = at->now_ns + dkv_ns_of_ms(peers->options.timing.connect_ms);
}

void dkv_peers_open_links(dkv_peers *peers, const dkv_moment *at) {
    unsigned down, others;
    count_opening(peers, &down, &others);
    /* Peers that do not answer must not delay those that were not tried yet. */
    others = open_for(peers, at, NEED_LINK, others);
    unsigned opening = open_for(peers, at, NEED_RETRY, down + others);
    if (dkv_trust_is_new(peers->options.trust)) open_for(peers, at, NEED_VOUCHING, opening);
}

void dkv_peers_replace_link(dkv_peers *peers, const dkv_moment *at, uint16_t index) {
    peers->all[index].link = 0;
    peers->all[index].reach = DKV_REACH_UNKNOWN;
    dkv_peers_note_trouble(peers, at);
    dkv_peers_open_links(peers, at);
    peers->options.changed(peers->options.user, at, index);
}

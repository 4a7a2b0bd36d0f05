#include "coordinator/cleanup/spare.h"

#include "base/err.h"
#include "coordinator/internal.h"
#include "coordinator/outcome/caches.h"
#include "replica/ages.h"

#define ASK_MS 250u

/* What the peers that share keys with this node are short of. */
static uint32_t shortage_of_peers(dkv_replica *replica, const dkv_moment *at, dkv_spare *spare) {
    dkv_peers *peers = replica->options.peers;
    bool asks = at->now_ns >= spare->asks_ns, has_down = false;
    uint32_t pressure = 0;
    /* After a long time without a look, a peer that is DOWN may have been up in between. */
    if (at->now_ns - spare->asks_ns >= dkv_ns_of_ms(DKV_SPARE_DOWN_MS)) spare->down_since_ns = 0;
    if (asks) spare->asks_ns = at->now_ns + dkv_ns_of_ms(ASK_MS);
    DKV_EACH_MEMBER(m, replica->options.placement->map) {
        if (replica->options.trust->needed[m] != DKV_NEED_REPLICA) continue;
        if (asks) dkv_peers_ask_pressure(peers, at, m);
        dkv_reach reach = dkv_peers_reach(peers, m);
        has_down |= reach == DKV_REACH_DOWN;
        bool is_full = reach == DKV_REACH_UP && dkv_err_is_full(dkv_peers_write_err(peers, m));
        pressure |= is_full ? DKV_PRESSURE_SHORT : dkv_peers_pressure(peers, at, m);
    }
    if (!has_down) {
        spare->down_since_ns = 0;
    } else if (!spare->down_since_ns) {
        spare->down_since_ns = at->now_ns;
    } else if (at->now_ns - spare->down_since_ns >= dkv_ns_of_ms(DKV_SPARE_DOWN_MS)) {
        return DKV_PRESSURE_SHORT;
    }
    return pressure & DKV_PRESSURE_SHORT;
}

void dkv_spare_look(dkv_replica *replica, const dkv_moment *at, dkv_spare *spare) {
    bool looks = dkv_caches_shortage(replica) && !DKV_PLANTED(ALL_ARE_SPARE);
    replica->coordinator->needs_room = looks ? shortage_of_peers(replica, at, spare) : 0;
}

static dkv_usage all_evictable(const dkv_replica *replica) {
    dkv_usage all = {0};
    for (uint8_t i = 0; replica->caches >> i; i++) {
        dkv_usage one = dkv_ages_evictable(replica, i);
        all.bytes += one.bytes;
        all.entries += one.entries;
    }
    return all;
}

dkv_usage dkv_spare_limit(const dkv_replica *replica, dkv_usage shortage) {
    const dkv_store *store = replica->options.store;
    dkv_usage most = {0};
    /* A store that takes no tombstones would never see its caches shrink. */
    if (dkv_store_first_use(store) <= DKV_USE_DELETE)
        most = dkv_store_beyond_quarter(store, all_evictable(replica));
    if (dkv_caches_is_spare(replica, DKV_PRESSURE_SHORT_DISK) && most.bytes < shortage.bytes)
        shortage.bytes = most.bytes;
    if (dkv_caches_is_spare(replica, DKV_PRESSURE_SHORT_INDEX) && most.entries < shortage.entries)
        shortage.entries = most.entries;
    return shortage;
}

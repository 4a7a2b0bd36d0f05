#include "coordinator/outcome/hidden.h"

#include "base/plant.h"
#include "coordinator/internal.h"
#include "heal/horizon.h"
#include "store/replaced.h"

/* ---- the replica ---- */

void dkv_hidden_begin(dkv_replica *replica, const dkv_moment *at) {
    dkv_hlc issued = dkv_hlc_of_ms(at->wall_ms + 2 * DKV_DRIFT_MAX_MS); /* by any clock so far */
    dkv_hlc stored = dkv_store_newest(replica->options.store);
    replica->coordinator->recall.after = issued > stored ? issued : stored;
}

void dkv_hidden_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    if (dkv_peers_reach(replica->options.peers, peer) != DKV_REACH_DOWN) return;
    replica->coordinator->recall.grows_until_ns = at->now_ns + dkv_ns_of_ms(DKV_HEAVY_MS);
    dkv_store_recall_more(replica->options.store, !DKV_PLANTED(FORGET_IN_STALL));
}

void dkv_hidden_tick(dkv_replica *replica, const dkv_moment *at) {
    if (at->now_ns >= replica->coordinator->recall.grows_until_ns)
        dkv_store_recall_more(replica->options.store, false);
}

/* Rule 5. A version far ahead of the clocks does not show when it was written. */
static bool recalls(const dkv_replica *replica, const dkv_trace_body *asked) {
    const dkv_recall *recall = &replica->coordinator->recall;
    dkv_replicas replicas;
    dkv_placement_find(replica->options.placement, asked->token, &replicas);
    if (!replica->ready || replicas.reads != replicas.others) return false;
    if (!dkv_trust_proves_absence(replica->options.trust, asked->token)) return false;
    if (dkv_horizon_at(replica, asked->token) > asked->start) return false;
    if (recall->is_first && !replica->options.trust->replacement) return true;
    return (asked->start >= recall->after && !(asked->from.hlc & DKV_HLC_FAR)) ||
           DKV_PLANTED(RECALL_PAST_START);
}

/* False unless exactly one key has this token. */
static bool find_key(dkv_store *store, uint64_t token, dkv_key_hash *hash, dkv_store_entry *entry) {
    if (dkv_store_next(store, (dkv_key_hash){.token = token}, hash, entry) || hash->token != token)
        return false;
    dkv_key_hash next = *hash;
    return !dkv_key_hash_next(&next) || dkv_store_next(store, next, &next, &(dkv_store_entry){0}) ||
           next.token != token;
}

dkv_trace_body dkv_hidden_answer(const dkv_replica *replica, const dkv_trace_body *asked) {
    dkv_store *store = replica->options.store;
    dkv_trace_body reply = {
        .token = asked->token, .from = asked->from, .traced = DKV_TRACED_UNSURE};
    dkv_key_hash hash;
    dkv_store_entry entry;
    if (!recalls(replica, asked) || !find_key(store, asked->token, &hash, &entry)) return reply;
    if (dkv_version_cmp(entry.version, asked->from) < 0 && !DKV_PLANTED(RECALL_EARLY)) return reply;
    dkv_replaced_search search = {
        .after = asked->start, .before = asked->from, .also = asked->ticket};
    if (dkv_store_recall(store, hash, &search, &reply.ticket)) reply.traced = DKV_TRACED_STORED;
    return reply;
}

/* ---- the node in doubt ---- */

dkv_hidden_verdict dkv_hidden_count(dkv_hidden_poll *poll, const dkv_replicas *replicas,
                                    uint16_t member, dkv_version stored) {
    if (replicas->reads != replicas->others || poll->n >= replicas->n) return DKV_HIDDEN_OPEN;
    for (unsigned i = 0; i < poll->n; i++) {
        if (poll->members[i] == member) return DKV_HIDDEN_OPEN;
    }
    poll->members[poll->n++] = member;
    if (dkv_version_cmp(stored, poll->latest) > 0) {
        poll->latest = stored;
        poll->n_latest = 0;
    }
    poll->n_latest += !dkv_version_cmp(stored, poll->latest);
    unsigned majority = replicas->n / 2u + 1, missing = replicas->n - poll->n;
    if (poll->n_latest >= majority) return DKV_HIDDEN_ON_PATH;
    if (poll->n_latest + missing >= majority) return DKV_HIDDEN_OPEN;
    return DKV_PLANTED(TRACE_MINORITY) ? DKV_HIDDEN_ON_PATH : DKV_HIDDEN_LOST;
}

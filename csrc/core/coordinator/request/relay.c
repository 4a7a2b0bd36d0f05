#include "coordinator/request/relay.h"

#include <string.h>

#include "base/err.h"
#include "coordinator/request/internal.h"

#define ORIGINS_MAX 1024u  /* that a relay lets pass although its own store does not know them */
#define RECENT_MS 10000u   /* rule 1: far longer than a round, far shorter than tombstones last */
#define ISSUED_MAX 16384u  /* bytes; longer values cost more than their messages */
#define CROWD_REQUESTS 32u /* a crowded node has more requests in flight */

/* Whether a replica need not check the origin of the chosen version; see BROUGHT_MAX in write.c. */
static bool admits_origin(dkv_replica *replica, uint64_t origin) {
    uint32_t number;
    return dkv_store_admits_origin(replica->options.store, origin, 0) ||
           (dkv_origins_admit(&replica->coordinator->relayed, origin, ORIGINS_MAX) &&
            !dkv_origins_intern(&replica->coordinator->relayed, origin, &number));
}

bool dkv_relay_is_crowded(const dkv_replica *replica) {
    return replica->options.is_crowded ||
           (replica->options.placement->map->n_members > DKV_SMALL_CLUSTER_MAX &&
            replica->counts.requests > CROWD_REQUESTS);
}

bool dkv_relay_may(dkv_replica *replica, write_request *w) {
    const quota *q = w->r.quotas;
    if (w->asked.resent || w->asked.copies) return false;
    if (!dkv_version_is_none(w->asked.version))
        return q->needs == q->n && admits_origin(replica, w->asked.version.origin);
    if (q->needs < q->n && !w->asked.awaits_all) return false;
    return w->r.in_bulk && q->n > 1 && w->asked.value.len <= ISSUED_MAX && !dkv_write_keep_value(w);
}

bool dkv_relay_is_tentative(const dkv_replica *replica, const write_request *w) {
    return w->r.own_place < 0 && dkv_version_is_none(w->asked.version) &&
           dkv_has(replica->options.features->level, DKV_FEATURE_RELAYS);
}

bool dkv_relay_declines(const dkv_replica *replica, const dkv_message *message) {
    dkv_store_entry stored;
    if (!message->is_tentative || DKV_PLANTED(FORCE_RELAYED)) return false;
    if (dkv_store_peek(replica->options.store, dkv_record_hash(&message->apply), &stored)) {
        return false;
    }
    return dkv_version_is_ballot(stored.version) &&
           dkv_hlc_ms(stored.version.hlc) + RECENT_MS > dkv_hlc_ms(message->apply.version.hlc);
}

bool dkv_relay_withdraws(write_request *w) {
    bool have_all = w->declined == (1u << w->r.n) - 1;
    if (!have_all && !(w->declined && DKV_PLANTED(WITHDRAW_EARLY))) return false;
    for (unsigned i = 0; i < w->r.n; i++) w->r.progress[i] = NOT_ASKED;
    w->held_ns = w->in_time_ns = 0;
    w->declined = 0;
    w->version = (dkv_version){0};
    w->r.phase = WRITE_STARTING;
    w->r.in_bulk = false;
    return true;
}

bool dkv_relay_insists(write_request *w) {
    if (!w->declined || dkv_replica_count(&w->r, DKV_SET(ASKED)) == w->r.n) return false;
    for (unsigned i = 0; i < w->r.n; i++) {
        if (w->declined >> i & 1) w->r.progress[i] = DKV_PLANTED(COUNT_DECLINED) ? HAS : NOT_ASKED;
    }
    w->declined = 0;
    return true;
}

bool dkv_relay_awaits(const write_request *w) {
    return dkv_write_is_sent(w) && w->r.own_place < 0 && w->r.quotas[0].needs < w->r.quotas[0].n &&
           !DKV_PLANTED(RELAY_CONFIRMS);
}

void dkv_relay_stop_waiting(write_request *w) {
    request without = w->r;
    for (unsigned i = 0; i < without.n; i++) {
        if (without.progress[i] == ASKED && !(w->declined >> i & 1)) without.progress[i] = FAILED;
    }
    if (dkv_replica_reaches(&without, CONFIRMED | DKV_SET(ASKED)))
        memcpy(w->r.progress, without.progress, sizeof without.progress);
}

bool dkv_relay_hands_over(dkv_replica *replica, write_request *w) {
    if (dkv_replica_task_renew(replica, &w->r.task)) return false;
    for (unsigned i = 0; i < w->r.n; i++) {
        if (w->r.progress[i] == FAILED) w->forwarding.missing |= (uint16_t)(1u << i);
        w->r.progress[i] = NOT_ASKED;
    }
    w->held_ns = w->in_time_ns = 0;
    w->asked.version = w->version;
    w->asked.resent = w->was_relayed = true;
    w->asked.awaits_all = false; /* it has waited already */
    w->version = (dkv_version){0};
    w->r.phase = WRITE_STARTING;
    return true;
}

dkv_node_names dkv_relay_missing(const write_request *w) {
    request seen = w->r;
    for (unsigned i = 0; i < seen.n; i++) {
        seen.progress[i] = w->forwarding.missing >> i & 1 ? FAILED : HAS;
    }
    return dkv_replica_names(&seen, DKV_SET(FAILED));
}

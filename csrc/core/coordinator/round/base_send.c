/* Sends the base of a round to the replicas that lack it, see rule 3 of bases.h. */
#include "coordinator/request/internal.h"
#include "coordinator/round/bases.h"
#include "coordinator/round/internal.h"
#include "coordinator/round/round.h"

#define SEND_AGAIN_MS 250u /* a base; a replica holds each copy for much longer */

void dkv_base_send(dkv_replica *replica, const dkv_moment *at, dkv_round *round) {
    const request *r = &round->r;
    if (at->now_ns < round->sends_base_ns) return;
    round->sends_base_ns = at->now_ns + dkv_ns_of_ms(SEND_AGAIN_MS);
    /* It has no id: the round learns from the next promises who has the base. */
    dkv_message apply = {.kind = DKV_MSG_APPLY, .is_awaited = true};
    apply.apply = (dkv_record){.database = r->database,
                               .key = r->key,
                               .value = dkv_buf_slice(&round->value),
                               .version = round->proposer.accepted,
                               .type = round->type,
                               .expires_ms = round->expires_ms};
    if (replica->options.trust->closed) apply.late = DKV_LATE_UNSURE;
    unsigned spared = round->holders | dkv_round_pledgers(r);
    for (unsigned i = 0; i < r->n; i++) {
        if (dkv_replica_is_own(r, i)) {
            dkv_serve_apply(replica, at, 0, r->list[i], &apply);
        } else if (DKV_SET(r->progress[i]) & CONFIRMED && !(spared >> i & 1)) {
            dkv_peers_send(replica->options.peers, at, r->list[i], &apply);
        }
    }
}

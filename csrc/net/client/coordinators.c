/* Which nodes operations avoid, although they answer.
 *
 * A coordinator that cannot reach a replica refuses writes at level ALL. If another one applies the
 * write, only a link is broken, and the next writes go to the others first. If the replica is dead,
 * all refuse, and the order stays as it is.
 *
 * Writes at lower levels avoid a slow coordinator (model/pace.h). Reads avoid it too, because it
 * may not have these writes yet. Writes on which a majority decides do not: any other node would
 * forward them to the owner.
 *
 * A command or transaction with `awaits_all` names the replicas that may lack it. Reads avoid them,
 * so that the client sees its own writes. */
#include "client/internal.h"

#define REFUSES_NS                                                                \
    (1000 * DKV_NS_PER_MS) /* then a write finds out whether the link works again \
                            */

void dkv_client_note_refusal(flight *f, const target *t, const dkv_node_names *missing) {
    if (!f->needs_all) return;
    if (f->displaced) { /* that replica may be the only one that reaches all */
        f->replicas[0] = f->displaced;
        f->displaced = NULL;
        f->tried &= (uint8_t)~1u;
    }
    /* A missing replica probably cannot reach this node either. If it hangs, the outcome would be
     * unknown. */
    for (unsigned i = 0; i < f->n_replicas; i++) {
        bool is_missing = dkv_node_names_contain(missing, dkv_slice_of(f->replicas[i]->id));
        f->tried = (uint8_t)(f->tried | (unsigned)is_missing << i);
        f->refusers = (uint8_t)(f->refusers | (unsigned)(f->replicas[i] == t) << i);
    }
}

static void note_pace(const dkv_client *client, const flight *f, const attempt *a) {
    target *t = a->target;
    const dkv_request *request = &f->op->request;
    if (dkv_request_is_decided(request) || request->value.len > DKV_PACE_VALUE_MAX) return;
    int64_t sent_ns = a->since_ns > t->opened_ns ? a->since_ns : t->opened_ns;
    dkv_pace_sample sample = {sent_ns, t->heard_ns, client->hedge_ns, INT64_MAX};
    for (unsigned i = 0; i < f->n_replicas; i++) {
        const target *other = f->replicas[i];
        if (other == t || dkv_client_target_reach(other, t->heard_ns) != REACH_GOOD) continue;
        dkv_pace_compare(&sample, &other->pace);
    }
    dkv_pace_note(&t->pace, &sample);
}

void dkv_client_note_applied(const dkv_client *client, const flight *f, const attempt *a,
                             const dkv_reply *reply) {
    if (!f->needs_all) note_pace(client, f, a);
    for (target *t = client->targets; reply->missing.n && t; t = t->next) {
        if (!dkv_node_names_contain(&reply->missing, dkv_slice_of(t->id))) continue;
        t->lags_ns = a->target->heard_ns + dkv_ns_of_ms(DKV_LAGS_MS);
    }
    for (unsigned i = 0; f->refusers >> i; i++) {
        if (f->refusers >> i & 1) f->replicas[i]->refuses_ns = a->target->heard_ns + REFUSES_NS;
    }
}

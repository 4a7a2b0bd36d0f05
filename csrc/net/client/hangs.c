/* Tells a node that hangs from one that is slow, while it has a write that needs only a majority.
 *
 * Such a write may take long for good reasons, for example because it waits for a lock. So the
 * client asks a silent node for a sign of life, which needs neither a disk nor a peer. The node
 * hangs if that stays unanswered, and another replica of the key is heard from *afterwards*. This
 * witness shows that the client's own process and network work. Without one, no other node could
 * help anyway, so the write waits until its deadline. Rule 9 of model/tries.h says how long the
 * node may take for its sign of life.
 *
 * A hasty try (rule 12) asks even a node that answers other requests, because it may ail.
 *
 * Signs of life also show which replica has let an operation time out (rule 9 of window.h). */
#include "client/internal.h"

#define WITNESS_NS (40 * DKV_NS_PER_MS) /* between two looks for a witness */

static bool has_witness(const flight *f, int64_t since_ns) {
    for (unsigned i = 0; i < f->n_replicas; i++) {
        if (f->replicas[i]->heard_ns >= since_ns) return true;
    }
    return false;
}

/* Whether another replica has just said that it is well. Otherwise asks them. */
static bool finds_well_replica(const attempt *a, int64_t since_ns, int64_t now_ns) {
    const flight *f = a->flight;
    for (unsigned i = 0; i < f->n_replicas; i++) {
        target *other = f->replicas[i];
        if (other == a->target) continue;
        if (other->signed_ns >= since_ns && !other->ails) return true;
        if (now_ns - other->signed_ns >= WITNESS_NS) dkv_client_target_ping(other, now_ns);
    }
    return false;
}

static bool fails_hasty(const dkv_client *client, const attempt *a, int64_t now_ns,
                        int64_t *again_ns) {
    const flight *f = a->flight;
    target *t = a->target;
    bool is_wait = f->op->request.op == DKV_OP_WAIT;
    int64_t asks_ns = t->signed_ns + (is_wait ? client->silence_ns : WITNESS_NS);
    if (now_ns >= asks_ns) dkv_client_target_ping(t, now_ns);
    *again_ns = now_ns + WITNESS_NS / 2;
    if (t->ails && t->signed_ns >= a->since_ns)
        return finds_well_replica(a, now_ns - 2 * WITNESS_NS, now_ns);
    if (!t->pinged_ns) {
        if (asks_ns > *again_ns) *again_ns = asks_ns;
        return false;
    }
    int64_t due_ns =
        t->pinged_ns + dkv_tries_patience_ns(&f->tries, &f->op->request, client->silence_ns, 0);
    if (now_ns < due_ns) return false;
    dkv_client_target_suspect(t, now_ns, now_ns);
    return finds_well_replica(a, due_ns, now_ns);
}

bool dkv_client_hangs(const dkv_client *client, const attempt *a, int64_t now_ns,
                      int64_t *again_ns) {
    const flight *f = a->flight;
    target *t = a->target;
    if (f->tries.is_hasty) return fails_hasty(client, a, now_ns, again_ns);
    *again_ns = t->heard_ns + client->silence_ns;
    if (now_ns < *again_ns) return false;
    dkv_client_target_suspect(t, now_ns, now_ns);
    dkv_client_target_ping(t, now_ns);
    int64_t due_ns =
        t->pinged_ns + dkv_tries_patience_ns(&f->tries, &f->op->request, client->silence_ns,
                                             f->deadline_ns - a->since_ns);
    *again_ns = now_ns + client->silence_ns < due_ns ? now_ns + client->silence_ns : due_ns;
    if (now_ns < due_ns) return false;
    *again_ns = now_ns + WITNESS_NS;
    if (has_witness(f, due_ns)) return true;
    for (unsigned i = 0; i < f->n_replicas; i++) dkv_client_target_ping(f->replicas[i], now_ns);
    return false;
}

void dkv_client_doubt_replicas(const flight *f, int64_t now_ns) {
    for (unsigned i = 0; i < f->n_replicas; i++) {
        target *t = dkv_client_replica(f, i);
        if (t->heard_ns >= now_ns - f->time_ns) continue;
        t->doubted_ns = now_ns - f->time_ns;
        dkv_client_target_ping(t, now_ns);
    }
}

/* Tells a node that hangs from one that is slow, while it has a write on which a majority decides.
 *
 * Such a write may take long for good reasons, for example because it waits for a lock. So the
 * client asks a silent node for a sign of life, which needs neither a disk nor a peer. The node
 * hangs if that stays unanswered, and another replica of the key is heard from *afterwards*. This
 * witness shows that the client's own process and network work. Without one, no other node could
 * help anyway, so the write waits until its deadline.
 *
 * A transaction that can be repeated freely has little patience, because a mistake costs only work.
 * Other writes have more, because their outcome may become unknown. If that is certain, because
 * they have no ticket, they wait for up to a quarter of their time: the node may be busy. */
#include "client/internal.h"
#include "value/transaction.h"

#define PATIENCE 4       /* times client->silence_ns */
#define PATIENCE_MAX 20  /* likewise, for a write with much time */
#define BYTES_PER_MS 100 /* on a slow link, the question waits behind the write itself */
#define WITNESS_NS (40 * DKV_NS_PER_MS) /* between two looks for a witness */

static int64_t patience_ns(const dkv_client *client, const attempt *a) {
    const dkv_request *request = &a->flight->op->request;
    int64_t sending_ns = (int64_t)(dkv_request_bytes(request) / BYTES_PER_MS) * DKV_NS_PER_MS;
    if (dkv_transaction_may_repeat(request)) return client->silence_ns + sending_ns;
    int64_t usual_ns = PATIENCE * client->silence_ns + sending_ns;
    int64_t share_ns = a->flight->ticket.hlc ? 0 : (a->flight->deadline_ns - a->since_ns) / 4;
    if (share_ns > PATIENCE_MAX * client->silence_ns) share_ns = PATIENCE_MAX * client->silence_ns;
    return usual_ns > share_ns ? usual_ns : share_ns;
}

static bool has_witness(const flight *f, int64_t since_ns) {
    for (unsigned i = 0; i < f->n_replicas; i++) {
        if (f->replicas[i]->heard_ns >= since_ns) return true;
    }
    return false;
}

bool dkv_client_hangs(const dkv_client *client, const attempt *a, int64_t now_ns,
                      int64_t *again_ns) {
    const flight *f = a->flight;
    target *t = a->target;
    *again_ns = t->heard_ns + client->silence_ns;
    if (now_ns < *again_ns) return false;
    dkv_client_target_suspect(t, now_ns, now_ns);
    dkv_client_target_ping(t, now_ns);
    int64_t due_ns = t->pinged_ns + patience_ns(client, a);
    *again_ns = now_ns + client->silence_ns < due_ns ? now_ns + client->silence_ns : due_ns;
    if (now_ns < due_ns) return false;
    *again_ns = now_ns + WITNESS_NS;
    if (has_witness(f, due_ns)) return true;
    for (unsigned i = 0; i < f->n_replicas; i++) dkv_client_target_ping(f->replicas[i], now_ns);
    return false;
}

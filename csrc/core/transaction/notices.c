/* Lets the entry node of a forwarded transaction find out its outcome
 * (coordinator/outcome/doubt.h). Such a transaction has a ticket. Rules:
 *
 * 1. An attempt commits it only after the entry node has confirmed a *notice* with the attempt's
 *    id. The notice travels beside the LOCKs, and goes back by the way that the transaction came.
 * 2. If the confirmation is not there `attempt_ms` after the keys were read, the member is dropped,
 *    and its entry node coordinates it. So a node that hangs delays the others only once.
 *    Under overload the wait is longer (dkv_peers_margin_ns).
 * 3. An entry node in doubt confirms no more notices. If it has confirmed none, it repeats the
 *    transaction at once. Otherwise it resolves the latest attempt, and traces its decision.
 *    Earlier attempts have ended without the transaction.
 * 4. A member whose receipt does not fit into the commit is refused. Its entry node then
 *    coordinates it, and needs no receipt.
 * 5. Rule 3 also applies as soon as the coordinator is suspected or slow, except to large
 *    transactions. That doubt is an early one, so the coordinator's reply still counts. A node
 *    between does the same. */
#include "base/err.h"
#include "transaction/internal.h"

/* Links and ids are small numbers. */
static uint64_t key_of(dkv_link link, uint64_t id) {
    return link << 40 ^ id;
}

int dkv_notices_expect(dkv_replica *replica, dkv_transaction *t) {
    if (!dkv_transaction_needs_notice(t)) return DKV_OK;
    return dkv_map_set(&replica->transactions->ticketed, key_of(t->kept.to.link, t->kept.to.id), t);
}

void dkv_notices_forget(dkv_replica *replica, const dkv_transaction *t) {
    dkv_map *ticketed = &replica->transactions->ticketed;
    uint64_t key = key_of(t->kept.to.link, t->kept.to.id);
    if (dkv_map_get(ticketed, key) == t) dkv_map_remove(ticketed, key);
}

/* ---- the coordinator, and a node between ---- */

void dkv_notices_send(const dkv_moment *at, dkv_transaction *t, dkv_version attempt) {
    dkv_message notice = {.kind = DKV_MSG_NOTICE, .id = t->kept.to.id, .attempt = attempt};
    t->noticed = (dkv_version){0};
    at->effects->send(at->effects->user, t->kept.to.link, &notice);
}

static void confirm(dkv_replica *replica, const dkv_moment *at, const dkv_transaction *t,
                    uint16_t peer, dkv_version attempt) {
    dkv_message message = {.kind = DKV_MSG_CONFIRM, .id = t->task.id, .attempt = attempt};
    dkv_peers_send(replica->options.peers, at, peer, &message);
}

void dkv_transactions_confirmed(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                                const dkv_message *message) {
    dkv_transaction *t = dkv_map_get(&replica->transactions->ticketed, key_of(link, message->id));
    if (!t || t->kept.to.link != link || t->kept.to.id != message->id) return;
    if (t->forwarded_to >= 0) {
        if (t->has_early_doubt) return;
        if (dkv_version_cmp(message->attempt, t->passed) > 0) t->passed = message->attempt;
        confirm(replica, at, t, (uint16_t)t->forwarded_to, message->attempt);
    } else if (t->attempt && !dkv_version_cmp(t->attempt->id, message->attempt)) {
        t->noticed = message->attempt;
        if (t->attempt->notices_until_ns) {
            dkv_replica_task_wake(replica, &t->attempt->task, at->now_ns);
        }
    }
}

dkv_transaction *dkv_notices_find_unconfirmed(const dkv_attempt *a) {
    for (dkv_transaction *t = a->members.first; t; t = t->next) {
        if (dkv_transaction_needs_notice(t) && !t->noticed.hlc) return t;
    }
    return NULL;
}

/* ---- the entry node, and a node between ---- */

void dkv_notices_receive(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t,
                         uint16_t peer, dkv_version attempt) {
    if (t->forwarded_to != peer && !DKV_PLANTED(CONFIRM_NOTICE_LATE)) return;
    if (t->has_early_doubt && !DKV_PLANTED(CONFIRM_IN_DOUBT)) return;
    if (t->kept.to.link) {
        if (!DKV_PLANTED(NOTICE_DIRECTLY)) dkv_notices_send(at, t, attempt);
    } else if (dkv_version_cmp(attempt, t->noticed) >= 0) {
        t->noticed = attempt;
        confirm(replica, at, t, peer, attempt);
    }
}

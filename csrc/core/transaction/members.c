/* Which transactions share an attempt (transaction.h, rules 10, 12, 19 and 20). */
#include <assert.h>

#include "base/err.h"
#include "transaction/internal.h"

#define LOSSES_MAX 2u /* of checks; then a transaction locks all its keys */

/* The number of slots that the attempt lacks for a transaction, or would have to lock. */
static size_t count_lacking(const dkv_attempt *a, const dkv_transaction *t) {
    size_t n = 0;
    for (size_t i = 0; i < t->n_keys; i++) {
        const dkv_used_key *key = &t->keys[i];
        const dkv_slot *slot = dkv_attempt_find(a, key->hash);
        n += !slot || (key->changes && !slot->wants_lock && !a->is_cautious);
    }
    return n;
}

static void join(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a, dkv_transaction *t) {
    const dkv_transaction *first = a->members.first;
    assert((!first || (!first->is_alone && !t->is_alone)) && "rule 10");
    assert(!a->has_run && (a->line->is_shared || t->token == a->line->id) && "rule 12");
    for (size_t i = 0; i < t->n_keys; i++) {
        dkv_used_key *key = &t->keys[i];
        size_t n = a->n_slots;
        key->slot = dkv_attempt_slot(replica, a, key->database, key->key, key->hash);
        if (key->slot) {
            key->slot->only_reads =
                (a->n_slots > n || key->slot->only_reads) && !key->writes && !t->is_cautious;
            key->slot->wants_lock |= key->changes && !t->is_cautious && !a->is_cautious;
            continue;
        }
        dkv_transaction_refuse(replica, at, t, DKV_ERR_BUSY, TOO_MANY_VALUES);
        return;
    }
    dkv_transaction_move(t, &a->members);
    t->attempt = a;
    t->blind_runs = 0;
    t->blind_for_ns = 0;
    t->seed = dkv_rand_next(&replica->commands_rand);
    a->has_results = false;
    a->awaits_all |= t->kept.asked.awaits_all;
    a->awaits_long |= t->kept.asked.awaits_all && !t->kept.asked.peer.awaits_briefly;
    a->locks_all |= t->losses >= LOSSES_MAX;
    a->has_stem |= t->has_stem;
    a->recalls |= (t->has_hot || t->has_stem) && !t->is_large;
    a->guesses &= !t->has_tried;
    if (dkv_transaction_needs_notice(t)) dkv_notices_send(at, t, a->id);
}

/* The attempt has sent its notices and its LOCKs (rules 14 and 22). */
static bool may_join_late(const dkv_attempt *a, const dkv_transaction *t) {
    if (dkv_transaction_needs_notice(t)) return false;
    return a->awaits_all || !t->kept.asked.awaits_all || DKV_PLANTED(JOIN_UNAWAITED);
}

void dkv_attempt_take_members(dkv_replica *replica, const dkv_moment *at, dkv_attempt *a,
                              size_t room) {
    dkv_transaction *t = a->line->waiting.first;
    bool is_late = !room;
    unsigned most = dkv_collisions_members_max(replica, a->line);
    for (unsigned i = 0; t && i < most; i++) {
        dkv_transaction *next = t->next, *first = a->members.first;
        if (first && first->is_alone) return;
        size_t lacking = first && t->is_alone ? SIZE_MAX : count_lacking(a, t);
        if (!first && !is_late && lacking > room) lacking = room;
        bool fits = t->kept.asked.level == a->level && lacking <= room;
        if (fits && (!is_late || may_join_late(a, t))) {
            room -= lacking;
            join(replica, at, a, t);
        }
        t = next;
    }
}

uint8_t dkv_attempt_use(const dkv_replica *replica, const dkv_attempt *a) {
    dkv_use first = DKV_USE_DELETE;
    for (const dkv_transaction *t = a->members.first; t && first; t = t->next) {
        if (t->use < first) first = t->use;
    }
    return (uint8_t)dkv_replica_granted_use(replica, first);
}

/* Finds the rounds that have collided in a calm world. That needs no fault, because replicas
 * coordinate the requests of their own clients (rule 5 of meeting.h). Afterwards a round may store
 * the same value again: as a seal (rule 3 of doubt.h), or for lack of votes (rule e of update.c).
 *
 * A rival need not store anything. Its promises alone can cost the winner its votes, and then the
 * winner seals its own value. So all ballots in messages count, not only those of records. */
#include "base/grow.h"
#include "campaign/checks/check_state.h"
#include "campaign/workloads/updates.h"

void dkv_check_see_ballot(dkv_check *check, uint16_t from, const dkv_message *message) {
    if (!check->options.is_calm) return;
    sent_ballot sent = {.node = from, .sent_ns = dkv_world_now(check->options.world)};
    if (message->kind == DKV_MSG_FETCH && dkv_updates_own_key(message->fetch.key)) {
        sent.token = dkv_hash_key(message->fetch.database, message->fetch.key).token;
        sent.ballot = message->fetch.ballot;
    } else if (message->kind == DKV_MSG_APPLY && message->terms.kind != DKV_TERMS_NONE &&
               dkv_updates_own_key(message->apply.key)) {
        sent.token = dkv_record_hash(&message->apply).token;
        sent.ballot = message->apply.version;
        sent.has_record = true;
    }
    if (!dkv_version_is_ballot(sent.ballot)) return;
    sent_ballot *all = dkv_grow(check->ballots, check->n_ballots, &check->ballots_cap, sizeof *all);
    if (!all) {
        check->no_memory = true;
        return;
    }
    all[check->n_ballots++] = sent;
    check->ballots = all;
}

/* The start of the key's oldest operation that was in flight at this time; INT64_MAX: none was. */
static int64_t busy_since(const dkv_world *world, const key_facts *key, int64_t at_ns) {
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, key->ops.at[i]);
        if (op->invoked_ns <= at_ns && (op->answered_ns < 0 || op->answered_ns > at_ns))
            return op->invoked_ns;
    }
    return INT64_MAX;
}

/* Whether another node has sent a ballot before this one, for a concurrent operation. */
static bool has_rival(const dkv_check *check, const key_facts *key, const sent_ballot *own) {
    int64_t begun_ns = busy_since(check->options.world, key, own->sent_ns);
    if (begun_ns == INT64_MAX) return false;
    int64_t since_ns = busy_since(check->options.world, key, begun_ns);
    for (const sent_ballot *other = check->ballots; other < own; other++) {
        if (other->token == own->token && other->node != own->node && other->sent_ns >= since_ns)
            return true;
    }
    return false;
}

bool dkv_check_has_collided(const dkv_check *check, const key_facts *key, dkv_version version) {
    for (size_t i = 0; i < check->n_ballots; i++) {
        const sent_ballot *sent = &check->ballots[i];
        if (sent->token != key->hash.token || !sent->has_record) continue;
        if (dkv_version_cmp(sent->ballot, version) == 0) return has_rival(check, key, sent);
    }
    return false;
}

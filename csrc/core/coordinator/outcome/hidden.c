#include "coordinator/outcome/hidden.h"

#include <stdlib.h>

#include "base/plant.h"
#include "coordinator/internal.h"
#include "heal/horizon.h"
#include "store/replaced.h"

typedef struct dkv_kept_vote {
    struct dkv_kept_vote *newer;
    uint64_t id;
    dkv_hlc bound;
    dkv_turn_vote vote;
} kept_vote;

/* ---- the format ---- */

dkv_slice dkv_testimony_write(const dkv_testimony *from, uint8_t bytes[DKV_TESTIMONY_BYTES]) {
    dkv_put_version(bytes, from->vote.promised);
    dkv_put_version(bytes + 16, from->vote.accepted);
    dkv_put_version(bytes + 32, from->vote.turn.version);
    dkv_put_version(bytes + 48, from->stored);
    bytes[64] = from->vote.turn.is_on_path;
    bytes[65] = from->is_ordered;
    bytes[66] = from->had_write;
    bytes[67] = from->readers;
    bytes[68] = (uint8_t)from->standing;
    return (dkv_slice){bytes, DKV_TESTIMONY_BYTES - !from->standing};
}

bool dkv_testimony_read(dkv_slice bytes, dkv_testimony *out) {
    uint8_t standing = bytes.len == DKV_TESTIMONY_BYTES ? bytes.data[68] : 0;
    if (bytes.len != DKV_TESTIMONY_BYTES - !standing || standing > DKV_ONLY_VOTES) return false;
    *out = (dkv_testimony){.standing = (dkv_standing)standing,
                           .vote.promised = dkv_version_at(bytes.data),
                           .vote.accepted = dkv_version_at(bytes.data + 16),
                           .vote.turn = {dkv_version_at(bytes.data + 32), bytes.data[64]},
                           .stored = dkv_version_at(bytes.data + 48),
                           .is_ordered = bytes.data[65],
                           .had_write = bytes.data[66],
                           .readers = bytes.data[67]};
    return true;
}

/* ---- votes ---- */

static dkv_hlc *forgotten_like(dkv_recall *recall, dkv_hlc bound) {
    return &recall->forgotten[(bound & DKV_HLC_FAR) != 0];
}

static void forget_oldest(dkv_recall *recall) {
    kept_vote *oldest = dkv_map_remove(&recall->votes, recall->oldest->id);
    dkv_hlc *forgotten = forgotten_like(recall, oldest->bound);
    if (oldest->bound > *forgotten) *forgotten = oldest->bound;
    recall->oldest = oldest->newer;
    free(oldest);
}

/* NULL if the vote may be forgotten, or there is no memory. */
static kept_vote *vote_for(dkv_recall *recall, uint64_t token, dkv_version bound) {
    uint64_t id = dkv_journal_id(token, bound);
    kept_vote *kept = dkv_map_get(&recall->votes, id);
    if (kept || bound.hlc <= *forgotten_like(recall, bound.hlc)) return kept;
    kept = malloc(sizeof *kept);
    if (!kept || dkv_map_set(&recall->votes, id, kept)) {
        free(kept);
        return NULL;
    }
    *kept = (kept_vote){.id = id, .bound = bound.hlc};
    *(recall->oldest ? &recall->newest->newer : &recall->oldest) = kept;
    recall->newest = kept;
    if (recall->votes.len > DKV_HIDDEN_VOTES) forget_oldest(recall);
    return kept;
}

/* Rule 3. */
static void cast(dkv_turn_vote *vote, const dkv_turn_vote *bid) {
    if (dkv_version_cmp(bid->promised, vote->promised) < 0) return;
    vote->promised = bid->promised;
    if (!dkv_version_is_none(bid->accepted)) *vote = *bid;
}

void dkv_hidden_free(dkv_recall *recall) {
    while (recall->oldest) forget_oldest(recall);
    dkv_map_free(&recall->votes);
    dkv_panel_free(&recall->panel);
}

/* ---- the life of the node ---- */

/* A new member starts before its keys move. If they move already, it may have lost a store. */
void dkv_hidden_init(dkv_replica *replica) {
    dkv_recall *recall = &replica->coordinator->recall;
    dkv_placement *placement = replica->options.placement;
    recall->is_first = !dkv_store_newest(replica->options.store) &&
                       (!placement->former || DKV_PLANTED(RECALL_LOST_STORE));
    dkv_panel_begin(&recall->panel, placement, UINT64_MAX);
}

/* No version so far is later. */
static dkv_hlc latest_time(const dkv_replica *replica, const dkv_moment *at) {
    dkv_hlc issued = dkv_latest_issued(at), stored = dkv_store_newest(replica->options.store);
    return issued > stored ? issued : stored;
}

void dkv_hidden_begin(dkv_replica *replica, const dkv_moment *at) {
    dkv_recall *recall = &replica->coordinator->recall;
    recall->after = recall->panel.since = latest_time(replica, at);
}

/* True for the map that finishes or cancels an upgrade, for example. */
static bool keeps_replicas(const dkv_cluster_map *map, const dkv_cluster_map *next) {
    DKV_EACH_MEMBER(m, next) {
        if (next->members[m].lost) return false;
    }
    return next->epoch == map->epoch + 1 && !map->former && !next->former;
}

void dkv_hidden_adopt(dkv_replica *replica, const dkv_moment *at, dkv_placement *next) {
    dkv_recall *recall = &replica->coordinator->recall;
    const dkv_cluster_map *map = replica->options.placement->map;
    dkv_hlc now = latest_time(replica, at);
    bool recovers = next->map->epoch >> 32 != map->epoch >> 32;
    bool has_missed = next->map->epoch != map->epoch + 1 && !recall->panel.takes_part;
    bool begins = recovers || !dkv_has(replica->options.features->level, DKV_FEATURE_TRACED_SETS);
    if (!keeps_replicas(map, next->map)) recall->changed = now;
    if (begins) recall->after = now;
    if (begins || has_missed) recall->is_first = false;
    if (recovers || has_missed) dkv_panel_begin(&recall->panel, next, now);
    dkv_panel_adopt(&recall->panel, at, replica->options.placement, next);
}

void dkv_hidden_settle(dkv_replica *replica, const dkv_moment *at) {
    dkv_panel_settle(&replica->coordinator->recall.panel, at, replica->options.placement);
}

void dkv_hidden_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer) {
    if (dkv_peers_reach(replica->options.peers, peer) != DKV_REACH_DOWN) return;
    replica->coordinator->recall.grows_until_ns = at->now_ns + dkv_ns_of_ms(DKV_HEAVY_MS);
    dkv_store_recall_more(replica->options.store, !DKV_PLANTED(FORGET_IN_STALL));
}

void dkv_hidden_tick(dkv_replica *replica, const dkv_moment *at) {
    if (at->now_ns >= replica->coordinator->recall.grows_until_ns)
        dkv_store_recall_more(replica->options.store, false);
    dkv_panel_tick(&replica->coordinator->recall.panel, at);
}

/* ---- answers ---- */

/* A version far ahead of the clocks does not show when it was written. */
static bool is_after(const dkv_trace_body *asked, dkv_hlc time) {
    return (asked->start >= time && !(asked->from.hlc & DKV_HLC_FAR)) ||
           DKV_PLANTED(RECALL_PAST_START);
}

/* Rule 4, as far as the asker's time is concerned. */
static bool recalls(const dkv_replica *replica, const dkv_trace_body *asked, bool is_vouched) {
    const dkv_recall *recall = &replica->coordinator->recall;
    dkv_replicas replicas;
    dkv_placement_find(replica->options.placement, asked->token, &replicas);
    bool is_steady =
        replicas.reads == replicas.others && (!recall->changed || is_after(asked, recall->changed));
    if (!replica->ready || (!is_vouched && !is_steady)) return false;
    return (recall->is_first && !replica->options.trust->replacement) ||
           is_after(asked, recall->after);
}

/* Rule 6. A store without records may have voted in an earlier run, and one that its peers have not
 * recognised may have replaced another. */
static bool recalls_votes(const dkv_replica *replica, const dkv_trace_body *asked) {
    const dkv_trust *trust = replica->options.trust;
    if (DKV_PLANTED(VOTE_ONLY_IN_SYNC)) return false;
    return (!trust->restarted && !dkv_trust_is_new(trust)) ||
           is_after(asked, replica->coordinator->recall.after);
}

/* False unless exactly one key has this token. */
static bool find_key(dkv_store *store, uint64_t token, dkv_key_hash *hash, dkv_store_entry *entry) {
    if (dkv_store_next(store, (dkv_key_hash){.token = token}, hash, entry) || hash->token != token)
        return false;
    dkv_key_hash next = *hash;
    return !dkv_key_hash_next(&next) || dkv_store_next(store, next, &next, &(dkv_store_entry){0}) ||
           next.token != token;
}

/* Rules 1 and 2. Returns false if the replica cannot tell. */
static bool testify(dkv_replica *replica, const dkv_trace_body *asked, dkv_testimony *out) {
    dkv_coordinator *self = replica->coordinator;
    dkv_store *store = replica->options.store;
    dkv_key_hash hash;
    dkv_store_entry entry;
    if (!dkv_trust_proves_absence(replica->options.trust, asked->token)) return false;
    if (dkv_horizon_at(replica, asked->token) > asked->start) return false;
    if (!find_key(store, asked->token, &hash, &entry)) return false;
    if (dkv_version_cmp(entry.version, asked->from) < 0 && !DKV_PLANTED(RECALL_EARLY)) return false;
    dkv_version write = asked->ticket, found;
    dkv_replaced_search for_round = {.after = asked->start, .before = asked->from};
    dkv_replaced_search for_write = {asked->start, {write.hlc, write.origin + 1}, .also = write};
    if (!dkv_store_recall(store, hash, &for_round, &out->stored) ||
        !dkv_store_recall(store, hash, &for_write, &found))
        return false;
    out->is_ordered = dkv_journal_is_ordered(&self->journal, asked->token, out->stored);
    out->had_write = !dkv_version_cmp(found, write);
    out->readers = dkv_shown_close(&self->shown, asked->token, write);
    return true;
}

dkv_trace_body dkv_hidden_answer(dkv_replica *replica, const dkv_trace_body *asked,
                                 uint8_t bytes[DKV_TESTIMONY_BYTES]) {
    dkv_trace_body reply = {
        .token = asked->token, .from = asked->from, .traced = DKV_TRACED_UNSURE};
    dkv_testimony question, answer;
    if (!dkv_testimony_read(asked->receipt, &question)) return reply;
    bool is_vouched = question.standing == DKV_VOUCHED;
    if (!recalls(replica, asked, is_vouched)) return reply;
    answer.standing = is_vouched ? DKV_VOUCHED : DKV_UNVOUCHED;
    if (!testify(replica, asked, &answer)) {
        if (!is_vouched || !recalls_votes(replica, asked)) return reply;
        answer = (dkv_testimony){.standing = DKV_ONLY_VOTES};
    }
    kept_vote *kept = vote_for(&replica->coordinator->recall, asked->token, asked->from);
    if (!kept) return reply;
    cast(&kept->vote, &question.vote);
    answer.vote = kept->vote;
    reply.traced = DKV_TRACED_STORED;
    reply.receipt = dkv_testimony_write(&answer, bytes);
    return reply;
}

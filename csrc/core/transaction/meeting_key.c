/* Chooses the meeting key of a transaction (transaction.h, rule 11). No promise depends on it.
 *
 * The producers and workers of a queue name different keys, and use different entry nodes. So
 * counting uses does not make them agree. But their keys have the same *stem*, such as
 * "bull:mail:". From feature level 6 on, a script's stem counts as its hottest key. */
#include <stdlib.h>

#include "ring/teams.h"
#include "transaction/internal.h"

#define WARM_USES 2u
#define HOT_USES 8u
#define HEAT_WAYS 8u    /* places that a key may have in the table */
#define PERIOD_MS 8000u /* each one halves the uses */

typedef enum warmth { COLD, WARM, HOT } warmth;

/* The entry of the key, or else the one that it would replace. With only one place for each key,
 * the keys of a queue would get different counts, and nodes would choose different meeting keys. */
static dkv_heat *heat_at(dkv_heat *heats, const dkv_moment *at, uint64_t token) {
    uint32_t period = (uint32_t)(at->now_ns / dkv_ns_of_ms(PERIOD_MS));
    dkv_heat *coldest = &heats[token % DKV_HEATS];
    for (unsigned i = 0; i < HEAT_WAYS; i++) {
        dkv_heat *heat = &heats[(token + i) % DKV_HEATS];
        if (heat->period != period) heat->uses = period - heat->period == 1 ? heat->uses / 2 : 0;
        heat->period = period;
        if (heat->token == token) return heat;
        if (heat->uses < coldest->uses) coldest = heat;
    }
    return coldest;
}

/* NULL unless the key is hot. */
static dkv_heat *find_hot(dkv_heat *heats, const dkv_moment *at, uint64_t token) {
    dkv_heat *heat = heat_at(heats, at, token);
    return heat->token == token && heat->uses >= HOT_USES ? heat : NULL;
}

/* Keys that many transactions share tend to have shorter names than those of one job. So nodes
 * usually agree on a meeting key before they have counted anything. */
static uint64_t rank_of(const dkv_replica *replica, const dkv_used_key *key) {
    if (!dkv_has_suspicion(replica)) return key->hash.token; /* as older nodes do */
    return (uint64_t)key->key.len << 40 | key->hash.token >> 24;
}

/* Counts a use of the key. One that is used once or twice, like that of a job, cannot drive a hot
 * one out of the table. */
static warmth count_use(dkv_heat *heats, const dkv_moment *at, uint64_t token, uint64_t rank,
                        bool is_stem) {
    dkv_heat *heat = heat_at(heats, at, token);
    if (heat->token != token && heat->uses) heat->uses--;
    if (!heat->uses) heat->token = heat->meets = token;
    if (heat->token != token) return COLD;
    heat->rank = rank;
    heat->is_stem = is_stem;
    if (++heat->uses < WARM_USES) return COLD;
    return heat->uses < HOT_USES ? WARM : HOT;
}

/* The transactions of a queue use different parts of its hot keys. Each hot key passes the lowest
 * meeting key on to the others, so all of them soon have the same one. */
static void meet_with_neighbours(dkv_heat *heats, const dkv_moment *at, dkv_transaction *t,
                                 uint64_t rank) {
    for (size_t i = 0; i < t->n_keys; i++) {
        const dkv_heat *heat = find_hot(heats, at, t->keys[i].hash.token);
        const dkv_heat *met = heat ? find_hot(heats, at, heat->meets) : NULL;
        if (!met || met->rank >= rank) continue;
        rank = met->rank;
        t->token = met->token;
        t->has_stem = met->is_stem;
    }
    for (size_t i = 0; i < t->n_keys; i++) {
        dkv_heat *heat = find_hot(heats, at, t->keys[i].hash.token);
        if (heat) heat->meets = t->token;
    }
}

/* Makes the lowest of the warmest keys the meeting key. Transactions that scatter
 * fight for locks, and become so slow that their keys would never get hot. Sets *lowest to its
 * rank, and returns its warmth. */
static warmth meet_at_hot_key(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t,
                              uint64_t *lowest) {
    dkv_transactions *self = replica->transactions;
    warmth most = COLD;
    for (size_t i = 0; i < t->n_keys; i++) {
        uint64_t token = t->keys[i].hash.token, rank = rank_of(replica, &t->keys[i]);
        warmth found = count_use(self->heats, at, token, rank, false);
        if (t->keys[i].database == DKV_DATABASE_RESERVED && found == COLD) continue;
        if (found < most || (found == most && rank > *lowest)) continue;
        *lowest = rank;
        most = found;
        if (!DKV_PLANTED(MEET_AT_JOB)) t->token = token;
    }
    return most;
}

static bool has_digit_after(dkv_slice key, size_t start) {
    for (size_t i = start; i < key.len; i++) {
        if (key.data[i] >= '0' && key.data[i] <= '9') return true;
    }
    return false;
}

/* The common beginning of the keys, up to its last colon. It is empty if only numbered names follow
 * it, as with "account:1" and "account:2": most such scripts have no key in common. */
static dkv_slice stem_of(const dkv_used_key *keys, size_t n_keys) {
    dkv_slice stem = keys[0].key;
    for (size_t i = 1; i < n_keys; i++) {
        size_t n = 0;
        while (n < stem.len && n < keys[i].key.len && stem.data[n] == keys[i].key.data[n]) n++;
        stem.len = n;
    }
    while (stem.len && stem.data[stem.len - 1] != ':') stem.len--;
    if (n_keys == 1 && stem.len < keys[0].key.len) return (dkv_slice){0};
    for (size_t i = 0; i < n_keys; i++) {
        if (!has_digit_after(keys[i].key, stem.len)) return stem;
    }
    return (dkv_slice){0};
}

/* If the script has a stem, that becomes its meeting key, and sets *rank. */
static void meet_at_stem(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t,
                         uint64_t *rank) {
    size_t first = t->kept.asked.transaction_id.len ? 1 : 0; /* after the receipt */
    if (first == t->n_keys || DKV_PLANTED(MEET_WITHOUT_STEM)) return;
    dkv_used_key stem = {.database = t->keys[first].database,
                         .key = stem_of(t->keys + first, t->n_keys - first)};
    if (!stem.key.len) return;
    stem.hash = dkv_hash_key(stem.database, stem.key);
    t->token = stem.hash.token;
    t->has_stem = true;
    *rank = rank_of(replica, &stem);
    count_use(replica->transactions->heats, at, t->token, *rank, true);
}

void dkv_meeting_key_choose(dkv_replica *replica, const dkv_moment *at, dkv_transaction *t,
                            bool is_script) {
    dkv_transactions *self = replica->transactions;
    if (!self->heats) self->heats = calloc(DKV_HEATS, sizeof *self->heats);
    if (!self->heats) return;
    uint64_t rank = UINT64_MAX;
    warmth most = meet_at_hot_key(replica, at, t, &rank);
    if (is_script && dkv_has_stems(replica)) meet_at_stem(replica, at, t, &rank);
    if (most == HOT && !DKV_PLANTED(MEET_APART)) meet_with_neighbours(self->heats, at, t, rank);
    t->has_hot = most != COLD;
}

dkv_homes dkv_meeting_key_homes(const dkv_replica *replica, const dkv_transaction *t) {
    dkv_homes usual = dkv_homes_at(replica, t->token), homes = usual;
    const dkv_cluster_map *map = replica->options.placement->map;
    if (!t->has_stem || map->n_members <= usual.n || !dkv_map_has_teams(map)) return usual;
    for (unsigned k = 0; k < usual.n; k++) {
        uint64_t from = (t->token % usual.n + k) % usual.n;
        homes.members[k] = usual.members[from];
        homes.places[k] = usual.places[from];
    }
    return homes;
}

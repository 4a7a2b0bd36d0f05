#include "replica/promises.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "model/paxos.h"
#include "model/request.h"

#define STEP_MS 256u /* how far the store's time moves at least, a power of two */
#define TRIES 16u    /* entries to look at before one that is still needed is overwritten */

/* How old the version of a new write can be when it arrives. A client that chooses the version may
 * repeat the write with it until its time limit, which is rarely longer than the usual one. */
#define WRITE_AGE_MS (DKV_TIMEOUT_DEFAULT_MS + 2 * DKV_DRIFT_MAX_MS)

static bool is_far(dkv_version version) {
    return version.hlc & DKV_HLC_FAR;
}

/* Whether a new write with this version could arrive at the time `limit`. Records with earlier
 * versions that arrive then are copies, which other replicas have sent to repair this one. */
static bool is_shortly_before(dkv_version version, dkv_hlc limit) {
    return version.hlc < limit && limit - version.hlc <= dkv_hlc_of_ms(WRITE_AGE_MS);
}

/* Moves the limit behind the version, and behind all others with the same time. */
static void exclude(dkv_hlc *limit, dkv_version version) {
    if (version.hlc >= *limit) *limit = version.hlc + DKV_HLC_FLAGS + 1;
}

int dkv_promises_new(dkv_store *store, dkv_promises **out) {
    dkv_promises *promises = calloc(1, sizeof *promises);
    if (!promises) return DKV_ERR_NO_MEMORY;
    promises->store = store;
    for (unsigned far = 0; far < 2; far++) {
        promises->given[far] = promises->upto[far] = dkv_store_promised(store, far);
        if (!DKV_PLANTED(FORGET_PROMISES)) promises->before[far] = promises->upto[far];
    }
    *out = promises;
    return DKV_OK;
}

int dkv_promises_restore(dkv_store *store, dkv_promises **out) {
    *out = NULL;
    bool has_any = dkv_store_promised(store, false) || dkv_store_promised(store, true);
    return has_any ? dkv_promises_new(store, out) : DKV_OK;
}

/* All nodes round in the same way. So after a restart of all of them, none refuses for longer than
 * another one. */
static dkv_hlc end_of_step(dkv_version ballot) {
    return (ballot.hlc | (dkv_hlc_of_ms(STEP_MS) - 1)) + 1;
}

bool dkv_promises_cover(const dkv_promises *promises, dkv_version ballot) {
    return ballot.hlc < promises->upto[is_far(ballot)];
}

int dkv_promises_prepare(dkv_promises *promises, dkv_version ballot, uint64_t cookie) {
    return dkv_store_set_promised(promises->store, is_far(ballot), end_of_step(ballot), cookie);
}

void dkv_promises_covered(dkv_promises *promises, dkv_version ballot) {
    dkv_hlc *upto = &promises->upto[is_far(ballot)];
    if (end_of_step(ballot) > *upto) *upto = end_of_step(ballot);
}

void dkv_promises_end(const dkv_promises *promises) {
    for (unsigned far = 0; promises && far < 2; far++) {
        dkv_store_limit_promised(promises->store, far, promises->given[far]);
    }
}

static const dkv_promise *find(const dkv_promises *promises, uint64_t token) {
    static const dkv_promise none;
    uint16_t i = promises->buckets[token % DKV_PROMISES_MAX];
    while (i && promises->all[i - 1].hash.token != token) i = promises->all[i - 1].next;
    return i ? &promises->all[i - 1] : &none;
}

dkv_version dkv_promises_find(const dkv_promises *promises, uint64_t token) {
    return find(promises, token)->ballot;
}

bool dkv_promises_is_vote(const dkv_promises *promises, uint64_t token, dkv_version version) {
    if (dkv_version_is_none(version)) return true;
    if (is_shortly_before(version, promises->unsure[is_far(version)])) return false;
    return dkv_version_cmp(find(promises, token)->unvoted, version) != 0;
}

dkv_version dkv_promises_obstacle(const dkv_promises *promises, uint64_t token, dkv_version stored,
                                  dkv_version ballot) {
    dkv_version obstacle = dkv_paxos_obstacle(dkv_promises_find(promises, token), stored, ballot);
    dkv_hlc before = promises->before[is_far(ballot)];
    bool is_forgotten = dkv_version_is_none(obstacle) && ballot.hlc < before;
    return is_forgotten ? (dkv_version){before, DKV_BALLOT_ORIGIN} : obstacle;
}

/* Takes the entry of this key out of the table. Returns a copy, or an empty entry. */
static dkv_promise take_out(dkv_promises *promises, dkv_key_hash hash) {
    uint16_t *link = &promises->buckets[hash.token % DKV_PROMISES_MAX];
    while (*link && promises->all[*link - 1].hash.token != hash.token) {
        link = &promises->all[*link - 1].next;
    }
    if (!*link) return (dkv_promise){.hash = hash};
    dkv_promise *found = &promises->all[*link - 1], copy = *found;
    *link = found->next;
    *found = (dkv_promise){0};
    return copy;
}

/* Whether the entry says that the present record of its key is no vote. */
static bool is_needed(const dkv_promises *promises, const dkv_promise *old) {
    dkv_store_entry entry = {0};
    if (dkv_version_is_none(old->unvoted)) return false;
    dkv_store_peek(promises->store, old->hash, &entry);
    return dkv_version_cmp(entry.version, old->unvoted) == 0;
}

/* Forgets the promise of another key. The promised ballot itself gets no vote any more either:
 * there may be an earlier one with the same time. A later ordinary record does not stand in for the
 * promise, because it does not tell a late write that a round may have built on it. */
static void forget(dkv_promises *promises, dkv_key_hash hash) {
    dkv_promise old = take_out(promises, hash);
    dkv_store_entry entry = {0};
    dkv_store_peek(promises->store, old.hash, &entry);
    bool matters = dkv_version_cmp(entry.version, old.ballot) < 0 ||
                   (old.ballot.hlc && !dkv_version_is_ballot(entry.version));
    if (matters) exclude(&promises->before[is_far(old.ballot)], old.ballot);
    if (is_needed(promises, &old)) exclude(&promises->unsure[is_far(old.unvoted)], old.unvoted);
}

/* The entry of this key, now the newest one. */
static dkv_promise *renew(dkv_promises *promises, dkv_key_hash hash) {
    dkv_promise kept = take_out(promises, hash);
    uint32_t i = promises->n_given++ % DKV_PROMISES_MAX;
    for (unsigned n = 1; n < TRIES && is_needed(promises, &promises->all[i]); n++) {
        i = promises->n_given++ % DKV_PROMISES_MAX;
    }
    if (promises->all[i].hash.token) forget(promises, promises->all[i].hash);
    uint16_t *bucket = &promises->buckets[hash.token % DKV_PROMISES_MAX];
    promises->all[i] = kept;
    promises->all[i].next = *bucket;
    *bucket = (uint16_t)(i + 1);
    return &promises->all[i];
}

void dkv_promises_give(dkv_promises *promises, dkv_key_hash hash, dkv_version ballot) {
    dkv_promise *own = renew(promises, hash);
    own->hash = hash;
    own->ballot = ballot;
    exclude(&promises->given[is_far(ballot)], ballot);
}

/* Remembers that the record, which was stored now, is no vote. If only promises of an earlier run
 * exclude it, this matters for new writes, but not for copies of old records: there may be millions
 * of them when keys move, and they would drive the promises out of the table. */
static void note_unvoted(dkv_promises *promises, dkv_key_hash hash, dkv_version version) {
    bool is_promised = dkv_version_cmp(version, dkv_promises_find(promises, hash.token)) < 0;
    if (!is_promised && !is_shortly_before(version, promises->before[is_far(version)])) return;
    if (!dkv_promises_is_vote(promises, hash.token, version)) return; /* this is known */
    dkv_promise *own = renew(promises, hash);
    own->hash = hash;
    own->unvoted = version;
}

/* Whether the replica has voted for the stored record before it gave any later promise. A restart
 * forgets that, and the coordinator of an ordinary write may send its record again afterwards. */
static bool has_voted(const dkv_promises *promises, uint64_t token, dkv_version version) {
    bool is_forgotten = !dkv_version_is_ballot(version) &&
                        is_shortly_before(version, promises->before[is_far(version)]);
    if (is_forgotten && !DKV_PLANTED(VOTE_FOR_RESENT)) return false;
    return dkv_promises_is_vote(promises, token, version);
}

void dkv_promises_check(dkv_promises *promises, dkv_version version, dkv_store_applied *applied) {
    uint64_t token = applied->hash.token;
    if (applied->is_same && has_voted(promises, token, version)) return;
    dkv_version promised = dkv_promises_find(promises, token);
    dkv_hlc before = promises->before[is_far(version)];
    bool is_present = applied->is_stored || applied->is_same;
    if (applied->held == DKV_NOT_HELD || applied->held == DKV_NOT_HELD_SINCE_START) {
        if (version.hlc < before) applied->newer.origin |= DKV_BALLOT_ORIGIN;
    }
    if (is_present && version.hlc < before && promised.hlc < before) {
        promised = (dkv_version){before, DKV_BALLOT_ORIGIN};
    }
    if (dkv_version_is_none(dkv_paxos_obstacle(promised, (dkv_version){0}, version))) return;
    if (DKV_PLANTED(BREAK_PROMISE) && !dkv_version_is_ballot(version)) return;
    if (applied->is_stored) note_unvoted(promises, applied->hash, version);
    bool is_vote = applied->held == DKV_HELD || applied->held == DKV_HELD_UNKNOWN;
    if (is_vote) applied->held = DKV_PROMISED;
    if (is_vote || dkv_version_cmp(promised, applied->newer) > 0) applied->newer = promised;
    if (!DKV_PLANTED(HIDE_PROMISE)) applied->newer.origin |= DKV_BALLOT_ORIGIN;
}

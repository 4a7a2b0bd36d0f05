#include "coordinator/cleanup/victims.h"

#include "coordinator/cleanup/pass.h"
#include "coordinator/internal.h"
#include "replica/ages.h"

#define STEP_MISSES 1024u /* moves of the cursor that find no key, for each cache in one step */
#define LOCK_TRIES 10u    /* then another key goes instead of a locked one */

/* One call of dkv_victims_choose. */
typedef struct search {
    dkv_replica *replica;
    const dkv_moment *at;
    dkv_victims *victims;
    dkv_ages *ages;
    uint64_t now_s;
    unsigned misses;
} search;

uint64_t dkv_victims_now_ms(dkv_replica *replica, const dkv_moment *at) {
    dkv_time now;
    dkv_replica_time(replica, at, at->now_ns, &now);
    return now.earliest_ms;
}

/* ---- choosing ---- */

/* Rule 1. */
static bool next_key(search *s, dkv_victim *out) {
    dkv_victims *v = s->victims;
    for (; s->misses < STEP_MISSES; s->misses++) {
        dkv_store_entry entry;
        dkv_key_hash hash;
        bool is_found = dkv_ages_is_volatile(s->replica, v->database)
                            ? dkv_ages_next(s->replica, s->ages, &hash, &entry)
                            : dkv_store_next_value(s->replica->options.store, v->database, &v->next,
                                                   &hash, &entry.version);
        if (!is_found) continue;
        dkv_ages_row row = dkv_ages_get(s->ages, hash.token);
        *out = (dkv_victim){hash, entry.version, row.read, row.end_s && row.end_s <= s->now_s};
        return true;
    }
    return false;
}

static dkv_hlc last_use(const search *s, const dkv_victim *key) {
    dkv_hlc read = key->read ? dkv_hlc_of_ms(dkv_ages_read_ms(s->at, key->read)) : 0;
    return read > key->version.hlc ? read : key->version.hlc;
}

static void add(dkv_victims *v, dkv_victim key) {
    if (v->n < DKV_EVICT_CHOSEN_MAX) v->chosen[v->n++] = key;
}

/* Rule 2. Returns whether the sample is complete. */
static bool take_sample(search *s, unsigned size) {
    dkv_victims *v = s->victims;
    for (dkv_victim key; v->n_sampled < size; v->n_sampled++) {
        if (!next_key(s, &key)) return false;
        if (key.is_expired) add(v, key);
        if (!v->n_sampled || key.is_expired) v->best = key;
        bool is_older = last_use(s, &key) < last_use(s, &v->best);
        if (!v->best.is_expired && is_older != DKV_PLANTED(EVICT_NEWEST)) v->best = key;
    }
    v->n_sampled = 0;
    if (v->best.is_expired) return true;
    /* In a cache with few keys, all samples have the same oldest one. If that stays locked, as
     * after the death of a coordinator, the key at the cursor takes its place. */
    bool is_stuck = v->lock_tries >= LOCK_TRIES && !dkv_version_cmp(v->best.version, v->lock);
    if (is_stuck && !next_key(s, &v->best)) return false;
    add(v, v->best);
    return true;
}

/* The others keep their random order. If it were by age, all replicas would evict the same key. */
static void put_expired_last(dkv_victims *v) {
    for (unsigned i = 0, n_live = 0; i < v->n; i++) {
        dkv_victim key = v->chosen[i];
        if (key.is_expired) continue;
        v->chosen[i] = v->chosen[n_live];
        v->chosen[n_live++] = key;
    }
}

bool dkv_victims_choose(dkv_replica *replica, const dkv_moment *at, dkv_victims *v) {
    search s = {replica, at, v, .ages = replica->ages[v->database]};
    if (s.ages->expiring.entries) s.now_s = dkv_victims_now_ms(replica, at) / 1000;
    uint64_t keys = dkv_store_values(replica->options.store, v->database);
    if (dkv_ages_is_volatile(replica, v->database) && keys > s.ages->expiring.entries)
        keys = s.ages->expiring.entries;
    unsigned size = keys < DKV_EVICT_SAMPLE ? (unsigned)keys : DKV_EVICT_SAMPLE;
    if (v->has_spared || v->has_taken) v->ignores_reads = !v->has_taken;
    v->has_spared = v->has_taken = false;
    while (size && keys >= size && v->n < DKV_EVICT_CHOSEN_MAX && take_sample(&s, size))
        keys -= size;
    put_expired_last(v);
    return s.misses < STEP_MISSES;
}

bool dkv_victims_take(const dkv_replica *replica, dkv_victims *v, dkv_victim *out,
                      dkv_store_entry *entry) {
    *out = v->chosen[--v->n];
    if (dkv_store_peek(replica->options.store, out->hash, entry)) return false;
    if (out->is_expired && DKV_PLANTED(TRUST_HINTED_END)) return entry->kind == DKV_KIND_VALUE;
    if (dkv_version_cmp(entry->version, out->version)) return false;
    bool was_read = dkv_ages_get(replica->ages[v->database], out->hash.token).read != out->read;
    bool stays =
        was_read && !out->is_expired && !v->ignores_reads && !DKV_PLANTED(EVICT_AFTER_READ);
    v->has_spared |= stays;
    v->has_taken |= !stays;
    return !stays;
}

void dkv_victims_note_lock(dkv_victims *v, dkv_version lock) {
    v->lock_tries = dkv_version_cmp(v->lock, lock) ? 1 : v->lock_tries + 1;
    v->lock = lock;
}

/* ---- rule 4 ---- */

static bool lacks_end(const dkv_replica *replica, dkv_key_hash hash, const dkv_store_entry *entry) {
    const dkv_ages *ages = entry->database < DKV_DATABASES ? replica->ages[entry->database] : NULL;
    return ages && ages->is_filling && !dkv_ages_get(ages, hash.token).end_s;
}

static bool note_end(dkv_replica *replica, const dkv_moment *at, const dkv_record *record) {
    (void)at;
    if (record->expires_ms) dkv_ages_note_record(replica, dkv_record_hash(record), record);
    return record->expires_ms;
}

static void end_pass(dkv_replica *replica, const dkv_moment *at, const dkv_pass *pass) {
    (void)at;
    replica->coordinator->learns_ends = false;
    for (uint8_t i = 0; i < DKV_DATABASES; i++) {
        dkv_ages *ages = replica->ages[i];
        if (!ages || !ages->is_filling) continue;
        ages->is_filling = false;
        ages->lacks_ends |= pass->has_skipped;
    }
}

static const dkv_pass_kind pass_kind = {
    .pause_ms = 1, .wants = lacks_end, .met = note_end, .ended = end_pass};

bool dkv_victims_learn_ends(dkv_replica *replica, const dkv_moment *at, uint32_t caches) {
    if (DKV_PLANTED(LEARN_NO_ENDS)) return true;
    if (replica->coordinator->learns_ends) return false;
    for (uint8_t i = 0; caches >> i; i++) {
        dkv_ages *ages = replica->ages[i];
        if (!(caches >> i & 1) || !ages || !ages->lacks_ends) continue;
        if (!replica->coordinator->learns_ends && dkv_pass_begin(replica, at, &pass_kind))
            return false;
        replica->coordinator->learns_ends = ages->is_filling = true;
        ages->lacks_ends = false;
    }
    return true;
}

/* Chooses the keys that a cache evicts next (coordinator/outcome/caches.h, rule 2).
 *
 * 1. A cursor goes around the cache's keys in the index. In a volatile cache it goes around the age
 *    table instead (replica/ages.h), so that a million jobs don't hide the few keys that may go.
 * 2. Of every DKV_EVICT_SAMPLE keys, all expired ones become victims. If there is none, the least
 *    recently used one does. A use is a write, whose time is in the version, or a read.
 * 3. Victims wait until they are needed. Expired ones go first, and one that was used meanwhile
 *    stays. If reads have saved a whole batch, they don't save the next, so eviction cannot stall.
 * 4. After a start or a new budget, a pass reads the cache to learn when its keys expire. A
 * volatile cache whose table had no room for all gets another pass when that table is nearly empty.
 */
#ifndef DKV_COORDINATOR_VICTIMS_H
#define DKV_COORDINATOR_VICTIMS_H

#include "coordinator/outcome/caches.h"

/* A key, and its state when it was chosen. */
typedef struct dkv_victim {
    dkv_key_hash hash;
    dkv_version version;
    uint32_t read; /* see dkv_ages_row */
    bool is_expired;
} dkv_victim;

/* Those of one cache. Set `database` and `next`, and leave the rest zero. */
typedef struct dkv_victims {
    uint8_t database;
    dkv_key_hash next;   /* the cursor in the index */
    unsigned n_sampled;  /* of the present sample, which may take several steps */
    dkv_victim best;     /* of these */
    dkv_version lock;    /* the latest one that an eviction has met ... */
    unsigned lock_tries; /* ... and how often */
    bool has_spared, has_taken, ignores_reads; /* rule 3, for the present batch */
    unsigned n;
    dkv_victim chosen[DKV_EVICT_CHOSEN_MAX]; /* the last one goes first */
} dkv_victims;

/* Chooses a batch, when none is left. Goes around the cache once at most. Returns false if it has
 * paused early to let the node do other work. */
bool dkv_victims_choose(dkv_replica *replica, const dkv_moment *at, dkv_victims *victims);

/* Removes the next victim. Returns true, with its entry, if it should still go. */
bool dkv_victims_take(const dkv_replica *replica, dkv_victims *victims, dkv_victim *out,
                      dkv_store_entry *entry);

/* The victim with this version was a lock. */
void dkv_victims_note_lock(dkv_victims *victims, dkv_version lock);

/* The time by which victims count as expired: that of the cluster. */
uint64_t dkv_victims_now_ms(dkv_replica *replica, const dkv_moment *at);

/* Rule 4: begins a pass for those of these caches whose tables lack ends. Returns false if that
 * is not possible now. */
bool dkv_victims_learn_ends(dkv_replica *replica, const dkv_moment *at, uint32_t caches);

#endif

/* The promises of a replica, which conditional writes need (coordinator/round/update.c).
 *
 * Before a coordinator computes the new value of a key, it asks the replicas for a promise: to vote
 * only for versions that are at least as late as its ballot. A vote is the answer DKV_HELD to a
 * record, whether it comes from a conditional write or from a plain one. A record that is too early
 * is stored all the same, so that replicas become identical. But the answer is DKV_PROMISED, and
 * reads of a quorum do not count it.
 *
 * Promises are kept in memory. The store only knows a time (dkv_store_promised) that is later than
 * all promises ever given, and moves ahead in steps, so that most promises cost no sync. After a
 * restart, the replica votes for no new record with an earlier version. By then, this time has
 * usually passed. A planned restart may be quicker than a step, so a node that stops in order moves
 * the time back to its last promise. Versions far ahead of all clocks (DKV_HLC_FAR) have a time of
 * their own, so that one of them does not affect all other keys.
 *
 * Limit: a restart also forgets which stored records are no votes, and a full table forgets some.
 * An ordinary record of the last seconds gets no vote if it is sent again, but reads count it. It
 * would be safe for them not to. But then a majority would have to decide on each key that was
 * written in these seconds, and ordinary writes would get in its way.
 *
 * The table has a fixed size, and the oldest promise makes room for a new one. Usually its key has
 * a late version by then. Otherwise the replica votes for no earlier version of any key from then
 * on. This affects only rounds that last while DKV_PROMISES_MAX other promises are given. */
#ifndef DKV_REPLICA_PROMISES_H
#define DKV_REPLICA_PROMISES_H

#include "store/store.h"

#define DKV_PROMISES_MAX 16384u

typedef struct dkv_promise {
    dkv_key_hash hash;
    dkv_version ballot;  /* none: nothing was promised */
    dkv_version unvoted; /* the key's record with this version does not count as a vote */
    uint16_t next;       /* in the same bucket: a position in `all` + 1; 0: none */
} dkv_promise;

typedef struct dkv_promises {
    dkv_store *store;  /* borrows */
    dkv_hlc before[2]; /* no votes for new records before this time; [1] for DKV_HLC_FAR */
    dkv_hlc unsure[2]; /* stored records of the last seconds before this time may be no votes */
    dkv_hlc upto[2];   /* promises before this time are covered by the store, durably */
    dkv_hlc given[2];  /* all promises of this run and earlier ones are before this time */
    uint32_t n_given;
    uint16_t buckets[DKV_PROMISES_MAX]; /* by token: a position in `all` + 1; 0: none */
    dkv_promise all[DKV_PROMISES_MAX];  /* in the order in which they were given, as a ring */
} dkv_promises;

/* What the last run on this store may have promised. Returns NULL in *out if there is nothing, and
 * no promise is needed: most clusters never use conditional writes. NO_MEMORY. */
int dkv_promises_restore(dkv_store *store, dkv_promises **out);

/* The same, but makes a table in any case. */
int dkv_promises_new(dkv_store *store, dkv_promises **out);

/* Whether a promise of this ballot would be remembered after a restart. */
bool dkv_promises_cover(const dkv_promises *promises, dkv_version ballot);

/* Lets the store remember promises up to this ballot. Call dkv_promises_covered after the store's
 * event with `cookie`. */
int dkv_promises_prepare(dkv_promises *promises, dkv_version ballot, uint64_t cookie);
void dkv_promises_covered(dkv_promises *promises, dkv_version ballot);

/* No further promise will be given, and the store is closed next. Accepts NULL. */
void dkv_promises_end(const dkv_promises *promises);

/* The ballot that was promised for this key; none: there is no promise. */
dkv_version dkv_promises_find(const dkv_promises *promises, uint64_t token);

/* Why `ballot` cannot be promised: a later version that was promised or is `stored`; none: it
 * can. */
dkv_version dkv_promises_obstacle(const dkv_promises *promises, uint64_t token, dkv_version stored,
                                  dkv_version ballot);

/* Promises `ballot`, which is not earlier than the one before. */
void dkv_promises_give(dkv_promises *promises, dkv_key_hash hash, dkv_version ballot);

/* Whether the stored record of this key counts as a vote, if it has this version. */
bool dkv_promises_is_vote(const dkv_promises *promises, uint64_t token, dkv_version version);

/* Changes the store's answer about a record with this version if it is no vote. If a later ballot
 * was promised, `newer` looks like a ballot even if an ordinary write has come since then: the
 * coordinator must know that a conditional write may have missed its record. */
void dkv_promises_check(dkv_promises *promises, dkv_version version, dkv_store_applied *applied);

#endif

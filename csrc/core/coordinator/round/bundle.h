/* A *bundle* stands for one offer (offer.h) or one read for each of many keys with the same three
 * replicas. It is a single message (model/bundle.h) with a single answer, and stores the same
 * records as the rounds would. gather.h fills bundles with the steps of transactions. They need
 * feature level 5.
 *
 * Rules:
 * 1. The coordinator builds on its own records, and promises to itself. Each key has its own
 *    ballot. Rules 5 and 6 of offer.h apply, and no store may be short of room.
 * 2. It leaves out a key that has expired, is not in memory, or has other updates waiting. New
 *    rounds of a key wait while a bundle writes it.
 * 3. It may build on its own offer in flight, unless its store has a newer record. Its promise
 *    costs that offer the own vote, so the offer's updates must be waiting for both others anyway.
 * 4. A replica *takes* a bundle if it is in sync, has exactly the versions on which the new records
 *    build, and can give their promises. Otherwise it *declines*, and stores nothing. If the time
 *    on its disk does not cover the promises, it moves that time first.
 * 5. It also *vouches* for the keys that are only read, if it has voted for exactly their versions.
 *    It answers when the records of all keys are durable.
 * 6. The own store gets the records at the end, if a replica has taken them in its present run
 *    (offer.h, rule 3). They count only if both others have. So no lease can be broken, and the
 *    own sync may wait. The reads count if two of the three replicas vouch for them, and no
 *    holder of leases may lack their records (leases.h, rule 17).
 * 7. If both others vouch, and the own store still has the same versions at the end, the bundle is
 *    *atomic*. When the second replica took it, a majority had all its records, and a majority had
 *    nothing newer. So all keys had these states at that moment.
 * 8. After the first answer, the other replica gets as much time as a write gives it (leases.h,
 *    rule 11). A bundle that fails leaves hints, and the node sends none for a while. */
#ifndef DKV_COORDINATOR_BUNDLE_H
#define DKV_COORDINATOR_BUNDLE_H

#include "coordinator/edit/edit.h"
#include "model/bundle.h"

/* Larger records and steps gain little from sharing a message. */
#define DKV_BUNDLED_BYTES_MAX 65536u

/* ---- bundle.c: the coordinator ---- */

typedef struct dkv_bundle dkv_bundle;

/* Each fate from WRITTEN on includes the one before. */
typedef enum dkv_bundle_fate {
    DKV_BUNDLE_DECLINED, /* nothing was written */
    DKV_BUNDLE_FAILED,   /* some replicas may have some records */
    DKV_BUNDLE_WRITTEN,  /* all replicas have all records */
    DKV_BUNDLE_READ,     /* the reads count too */
    DKV_BUNDLE_ATOMIC,
} dkv_bundle_fate;

typedef void dkv_bundle_ended(dkv_replica *replica, const dkv_moment *at, task *owner,
                              dkv_bundle_fate fate);

/* Whether this node may now send a bundle to the replicas of this token. */
bool dkv_bundle_is_possible(dkv_replica *replica, const dkv_moment *at, uint64_t token);

/* An empty bundle for these replicas, or NULL if none is possible. Send it in the same step. */
dkv_bundle *dkv_bundle_new(dkv_replica *replica, const dkv_moment *at, uint64_t token);

/* Begins an edit of a key that the bundle does not have yet, by rules 1 to 3. The edit borrows
 * until the next call of the store. Returns false if the key must be left out. */
bool dkv_bundle_edit(dkv_replica *replica, const dkv_moment *at, const dkv_bundle *b,
                     const dkv_request *asked, dkv_key_hash hash, dkv_edit *out);

/* Adds the result of that edit with its new pages, or a read if it has no changes. Returns false if
 * there is no room. */
bool dkv_bundle_add(dkv_replica *replica, const dkv_moment *at, dkv_bundle *b, dkv_key_hash hash,
                    const dkv_edit *edit, dkv_slice pages);

/* Takes the bundle. Returns false if it is empty. Otherwise one call of `ended` follows later,
 * unless the node ends. */
bool dkv_bundle_send(dkv_replica *replica, const dkv_moment *at, dkv_bundle *b, task *owner,
                     dkv_bundle_ended *ended);

void dkv_bundles_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer);

/* ---- bundle_take.c: any replica ---- */

/* How a bundle compares with the own store. */
typedef struct dkv_bundle_match {
    bool has_bases;   /* of the new records */
    bool can_promise; /* their ballots */
    bool has_reads;   /* exactly these versions ... */
    bool has_voted;   /* ... which count as votes ... */
    bool is_durable;  /* ... and are on disk */
    bool writes;      /* the bundle has a new record */
} dkv_bundle_match;

dkv_bundle_match dkv_bundle_compare(const dkv_replica *replica, dkv_slice items);

/* The terms that a round would have sent with the item's record. */
dkv_terms dkv_bundle_terms(const dkv_bundle_item *item);

/* Gives the promises, and stores the records. `sender` may be this node. After an error, the store
 * may have some of them. */
int dkv_bundle_store(dkv_replica *replica, const dkv_moment *at, dkv_slice items, uint16_t sender);

/* Answers a BUNDLE with an APPLY_REPLY, which has DKV_HELD if this replica vouches. */
void dkv_bundle_serve(dkv_replica *replica, const dkv_moment *at, dkv_link link, uint16_t peer,
                      const dkv_message *message);

#endif

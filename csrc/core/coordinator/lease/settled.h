/* The records that this node knows to be settled (leases.h, rule 17). A record stays settled for
 * ever, so the table is never wrong. It is safe to forget an entry: the next read asks again.
 *
 * The token of a key selects a set, which keeps the ids of its latest records. So a key that is
 * written often only displaces the few other keys of its set. The table has 1 MiB, and remembers
 * about 100,000 records. */
#ifndef DKV_COORDINATOR_SETTLED_H
#define DKV_COORDINATOR_SETTLED_H

#include "replica/state.h"

/* Whether reads must settle their records (rule 20). */
static inline bool dkv_settled_is_required(const dkv_replica *replica) {
    return dkv_has(replica->options.features->promised, DKV_FEATURE_SETTLED_READS);
}

/* Whether the table has the record, or the horizon has passed it. No version is settled too: it
 * stands for a key without a record. */
bool dkv_settled_has(const dkv_replica *replica, uint64_t token, dkv_version version);

/* Does nothing without memory. */
void dkv_settled_add(dkv_replica *replica, uint64_t token, dkv_version version);

#endif

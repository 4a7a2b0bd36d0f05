/* What a node keeps in its store besides records (dkv_store_set_facts): the cluster map, its votes
 * on the next one, and the facts of the trust. */
#ifndef DKV_NODE_FACTS_H
#define DKV_NODE_FACTS_H

#include "member/trust.h"

/* Whether a store remembers all votes of its node, see register.h. */
typedef enum dkv_memory {
    DKV_MEMORY_OWN,      /* unless the store has replaced another one */
    DKV_MEMORY_LOST,     /* it was restored from an old copy */
    DKV_MEMORY_REGAINED, /* the other voters have told it enough */
} dkv_memory;

/* All slices borrow. */
typedef struct dkv_facts {
    dkv_slice map;               /* encoded; empty: the first map, which is in the configuration */
    uint64_t promised, accepted; /* see node/register.h */
    dkv_slice value;
    dkv_memory memory;  /* of its votes */
    dkv_slice times;    /* see dkv_facts_restore_times */
    dkv_slice absences; /* likewise */
    bool has_absences;  /* the cluster's feature level lets the facts contain them */
    dkv_slice trust;
} dkv_facts;

/* Appends the facts, with those of `trust` instead of `trust`, `times` and `absences`.
 * NO_MEMORY. */
int dkv_facts_put(const dkv_facts *facts, const dkv_trust *trust, dkv_buf *out);

/* PROTOCOL if they cannot be read. Empty facts are those of a new store. */
int dkv_facts_get(dkv_slice bytes, dkv_facts *out);

/* Sets the horizons, the closed time and the marks of a trust that has just been made. PROTOCOL if
 * they cannot be read; NO_MEMORY. */
int dkv_facts_restore_times(const dkv_facts *facts, dkv_trust *trust);

#endif

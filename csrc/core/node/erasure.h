/* An *erasure* removes from this node's files all values that were deleted or replaced, or had
 * expired, when it began. `dkv compact` first waits until the replicas are identical, so that each
 * has all earlier deletions. Then it begins an erasure on every node, and polls them.
 *
 * Stages:
 * 1. KEYS. Dead values also hide in records that the index refers to. So the node reads all of
 *    them, and watches each of these until a clean record has replaced it:
 *
 *        an expired value                a majority deletes it, as in cleanup/reclaim.c
 *        a hash with expired fields      DKV.PURGE removes these
 *        an earlier lock or commit       its attempt ends, or is resolved (transaction/leftovers.c)
 *        a key that other nodes have     surplus.c drops it
 *
 *    Later records of a key are made from the clean one, or from newer ones. Each node starts at a
 *    random token, so that the replicas share this work instead of colliding.
 * 2. PAGES. Each large collection gets a new sweep (heal/sweeps.h).
 * 3. LOG. Merge rewrites all segments with dead values or pages (store/rewrite.h).
 *
 * A new erasure replaces the running one, and covers all that it would have. So callers need no
 * ids. Nothing is stored, and an erasure that nobody polls for a minute ends. So does one that
 * meets damage: the replicas must be compared again, since a repair may bring an old record. */
#ifndef DKV_NODE_ERASURE_H
#define DKV_NODE_ERASURE_H

#include "node/node.h"

/* The numbers are those of proto/admin.proto. */
typedef enum dkv_erasure_stage {
    DKV_ERASURE_NONE,
    DKV_ERASURE_KEYS,
    DKV_ERASURE_PAGES,
    DKV_ERASURE_LOG,
    DKV_ERASURE_DONE,
} dkv_erasure_stage;

typedef struct dkv_erasure_progress {
    dkv_erasure_stage stage;
    uint64_t left, total; /* of the stage's work: records, collections or bytes */
    const char *obstacle; /* what holds up some of it, perhaps only briefly; NULL: nothing */
} dkv_erasure_progress;

typedef struct dkv_erasure_poll {
    bool begins;
    /* The results: */
    int err; /* NO_MEMORY */
    dkv_erasure_progress progress;
} dkv_erasure_poll;

void dkv_erasure_answer(dkv_node *node, const dkv_moment *at, dkv_erasure_poll *poll);

#endif

/* How this node passes barriers (barrier.h), one after the other. The phases:
 *
 *   IDLE -> COMPARES      begin: a deep barrier fetches all that the other replicas have
 *   COMPARES -> UNLOCKS   compare: a transaction replies before it unlocks, so list the locks
 *   UNLOCKS -> READS      sync_if_unlocked: one of them is still there
 *   READS -> UNLOCKS      lock_read: a heavy attempt may take minutes, so its lock is only noted
 *   UNLOCKS -> SYNCS      sync_if_unlocked: all others have gone
 *   SYNCS -> IDLE         synced: the node has passed
 *
 * A node that was away may have lost or missed more than replies say, so all its barriers are deep.
 */
#ifndef DKV_NODE_PASSAGE_H
#define DKV_NODE_PASSAGE_H

#include "model/copies.h"
#include "replica/task.h"

/* These numbers travel. */
typedef enum dkv_passage_state {
    DKV_PASSAGE_PENDING,
    DKV_PASSAGE_PASSED,
    DKV_PASSAGE_STUCK, /* the store is full, or too many replicas are DOWN */
} dkv_passage_state;

/* Begins as all zero. */
typedef struct dkv_passage {
    task task; /* first; listed while it reads or syncs */
    enum {
        DKV_PASSAGE_IDLE,
        DKV_PASSAGE_COMPARES,
        DKV_PASSAGE_UNLOCKS,
        DKV_PASSAGE_READS,
        DKV_PASSAGE_SYNCS
    } phase;
    uint64_t begun, passed; /* numbers of barriers, from 1 */
    bool is_deep, next_is_deep;
    dkv_member_bits skipped;   /* by the latest comparison */
    dkv_buf locks;             /* of dkv_unfinished */
    size_t read_len;           /* of `locks`, when the last one was read */
    dkv_heavy_set noted, left; /* by the barriers `begun` and `passed` */
} dkv_passage;

/* The number of a barrier that has not begun yet. */
uint64_t dkv_passage_ticket(dkv_passage *p, bool is_deep);

/* Works towards that barrier. */
dkv_passage_state dkv_passage_go_on(dkv_replica *replica, const dkv_moment *at, dkv_passage *p,
                                    uint64_t ticket);

void dkv_passage_free(dkv_replica *replica, dkv_passage *p);

#endif

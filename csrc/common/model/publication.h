/* What a client publishes, and how nodes pass it on (pubsub/broadcast.h). The manual says
 * "message", as Redis does; in the code, that word belongs to what nodes send each other. */
#ifndef DKV_MODEL_PUBLICATION_H
#define DKV_MODEL_PUBLICATION_H

#include <stdbool.h>

#include "base/bytes.h"
#include "model/pool.h"
#include "model/record.h"

#define DKV_CHANNEL_MAX 1024u

/* ASKS and WARNS need DKV_FEATURE_QUESTIONS, and are not for dkv_effects.deliver. */
typedef enum dkv_publication_kind {
    DKV_PUBLICATION_DELIVERS,
    DKV_PUBLICATION_ASKS,     /* the payload is a question for dkv_effects.answer, or its answer */
    DKV_PUBLICATION_WARNS,    /* the sender is about to close its client port */
    DKV_PUBLICATION_NOTIFIES, /* the payload is a list of model/notification.h. Feature level 4 */
    DKV_PUBLICATION_BARRIER,  /* a question of node/barrier.h, or its answer. Feature level 6 */
    DKV_PUBLICATION_GAP,      /* never sent: subscribers of notifications may have missed some */
} dkv_publication_kind;

/* The slices borrow. */
typedef struct dkv_publication {
    dkv_slice channel; /* at most DKV_CHANNEL_MAX bytes; may be empty */
    dkv_slice payload; /* at most DKV_LONG_MAX bytes, and DKV_VALUE_MAX in a message */
    uint8_t database;  /* of the publisher; it matters only for the rights of subscribers */
    bool is_sharded;   /* SPUBLISH: such channels are separate, and match no pattern */
    dkv_publication_kind kind;
    dkv_pooled *pooled; /* in dkv_effects.deliver: has a long payload, which others may hold */
} dkv_publication;

/* What the scripts of a transaction publish is one more answer, PUBLICATIONS, before the others. So
 * a run that is thrown away sends nothing, and a node that traces the answers also finds these. The
 * node of the client takes it out, publishes them, and then answers. A receipt has none.
 *
 * Its bytes are a list of commands, each with three arguments: two bytes for `database` and
 * `is_sharded`, the channel, and the payload. */

/* NO_MEMORY. */
int dkv_publications_add(dkv_buf *list, const dkv_publication *publication);

/* Takes the first publication from any bytes. False: there is none. */
bool dkv_publications_next(dkv_slice *list, dkv_publication *out);

/* Where a request stands in the history of one key (pubsub/commit_order.h). From feature level 5
 * on, the list of a transaction ends with a stamp for each of its locked keys:
 *
 *     place 4, zeros 4 (so that it is no publication), key 8, version 16 */
typedef struct dkv_stamp {
    uint64_t key;        /* see dkv_stamp_key */
    dkv_version version; /* of the lock */
    uint32_t place;      /* among the transactions that share the lock */
} dkv_stamp;

#define DKV_STAMPS_MAX 10000u /* of one transaction */

/* A checksum, because that is cheaper than the key's hash. */
uint64_t dkv_stamp_key(uint8_t database, dkv_slice key);

/* NO_MEMORY. */
int dkv_stamps_add(dkv_buf *list, dkv_stamp stamp);

/* Takes the first stamp from what dkv_publications_next has left. False: there is none. */
bool dkv_stamps_next(dkv_slice *list, dkv_stamp *out);

/* Takes the list from valid answers. It is empty if they have none. Also drops the
 * notifications before it, so that the answers of the commands remain. */
dkv_slice dkv_publications_take(dkv_slice *answers);

/* Whether valid answers have a list, even an empty one. See rule 5 in pubsub/outbox.h. */
static inline bool dkv_publications_are_in(dkv_slice answers) {
    return dkv_publications_take(&answers).data != NULL;
}

/* What one node tells another about the publications that it had for this one. */
typedef struct dkv_ledger {
    uint64_t run;        /* of the sender, see dkv_position */
    uint64_t former_run; /* the one before; 0: its store has had none */
    uint64_t losses;     /* of this run: unconfirmed publications without a number */
    bool is_final;       /* this run has no publication in flight, and begins no further one */
    uint64_t gaps;       /* like `losses`, for notifications. Feature level 4 */
    /* Feature level 5: */
    uint64_t passed; /* publications up to this number are confirmed or given up */
    uint64_t turns;  /* how often this run has ceased or begun to listen; odd: it is idle */
    uint64_t former_publisher; /* see dkv_store_publisher, before this run */
    uint64_t doubt;            /* see pubsub/probation.h. Feature level 6 */
} dkv_ledger;

/* The body of BROADCAST and of its reply. */
typedef struct dkv_broadcast_body {
    dkv_ledger ledger;
    bool has_publication; /* otherwise the nodes only exchange their ledgers, or the answer to a
                             question is too long */
    dkv_publication publication;
    uint64_t number; /* among the publications of its run, from 1. Feature level 5; 0: none */
    uint32_t total, offset; /* of the payload, if this is a part of it; otherwise 0 */
    /* Reply: subscribers that have got the publication. After a part that is not the last one, 1
     * asks for the next. */
    uint32_t receivers;
    bool is_unreached; /* reply: the receiver is DOWN for the sender, or behind (pubsub/fanout.h) */
} dkv_broadcast_body;

#endif

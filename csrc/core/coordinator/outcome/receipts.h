/* The receipts that a journal keeps (journal.h). Rounds are numbered in the order of their arrival.
 *
 * Rules:
 * 1. Of the tickets of a lane (lanes.h), only the latest one keeps its receipts. A ticket has
 *    several if it has run again after a round that lost.
 * 2. When the receipts exceed their memory, the oldest ones go.
 * 3. A forgotten receipt must not look like one that never existed. So a search also tells from
 *    which round on its answer is complete. */
#ifndef DKV_COORDINATOR_RECEIPTS_H
#define DKV_COORDINATOR_RECEIPTS_H

#include "base/map.h"
#include "model/record.h"

typedef struct dkv_receipt {
    struct dkv_receipt *older, *newer;
    struct dkv_receipt *earlier; /* of the same ticket; it is in no list, and goes with this one */
    uint64_t round;              /* the latest one that has concerned its ticket or lane */
    uint64_t round_id;           /* of the round that has brought it */
    dkv_version ticket;
    size_t len;
    uint8_t result[];
} dkv_receipt;

/* All zero: there are none. */
typedef struct dkv_receipts {
    dkv_map latest; /* by lane, or else by ticket */
    dkv_receipt *oldest, *newest;
    size_t bytes;
    uint64_t complete_from; /* rule 3 */
} dkv_receipts;

/* Copies the result. NO_MEMORY. */
int dkv_receipts_add(dkv_receipts *receipts, uint64_t round, uint64_t round_id, dkv_version ticket,
                     dkv_slice result);

/* Rule 2. Also forgets the receipts of rounds before `first_round`. */
void dkv_receipts_trim(dkv_receipts *receipts, size_t max_bytes, uint64_t first_round);

/* The latest receipt of the ticket, or NULL. Borrows until the next change. */
const dkv_receipt *dkv_receipts_find(const dkv_receipts *receipts, dkv_version ticket,
                                     uint64_t *complete_from);

void dkv_receipts_free(dkv_receipts *receipts);

#endif

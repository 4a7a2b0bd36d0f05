/* Which ordinary records a linearizable read may have returned. Such a read, or a round that
 * changes nothing, needs the votes of a majority for its record. Its *reader* is the node that
 * counts them. The write of a record that nobody has returned can be repeated (poll.h, rule 4).
 *
 * Rules:
 * 1. A replica *shows* a record to a reader when it reports its vote for it, or confirms it to a
 *    read's repair. It remembers the readers as a mask of their places among the key's replicas.
 *    Any other node counts as DKV_ANY_READER.
 * 2. Its own place in that mask means that it has returned the record. So a vote that was shown to
 *    a replica matters only if that one has returned the record, or cannot be asked.
 * 3. A record selects a slot, which keeps marks of the 16 latest records shown there. All earlier
 *    ones count as shown to anybody. That begins to matter after about 100,000 later records.
 * 4. A mask that a poll has heard is *closed*, and must stay true. The record has been replaced by
 *    then. So a read's repair gets no vote for it, and the replica no longer returns it. */
#ifndef DKV_COORDINATOR_SHOWN_H
#define DKV_COORDINATOR_SHOWN_H

#include "replica/state.h"

#define DKV_SHOWN_SLOTS 16384u
#define DKV_SHOWN_CLOSED 1024u
#define DKV_ANY_READER UINT8_MAX
#define DKV_UNKNOWN_READER UINT16_MAX /* in place of a member that does not follow rule 2 */

/* All zero: nothing was shown. */
typedef struct dkv_shown {
    struct dkv_shown_slot *slots; /* NULL until they are needed */
    dkv_hlc lost; /* the latest time that was shown while there was no memory for them */
    dkv_hlc closed[DKV_SHOWN_CLOSED]; /* by token: rule 4 holds up to this time */
} dkv_shown;

/* Rule 1. Ignores ballots, and this node as the reader. */
void dkv_shown_note(dkv_replica *replica, uint64_t token, dkv_version version, uint16_t reader);

/* The same for the store's answer to a read's repair, which it may change by rule 4. */
void dkv_shown_note_repair(dkv_replica *replica, dkv_version version, uint16_t reader,
                           dkv_store_applied *applied);

/* Rule 2, for a replica that has a majority for the record. False: rule 4 forbids returning it. */
bool dkv_shown_return(dkv_replica *replica, dkv_key_hash hash, dkv_version version);

/* Closes the mask of a replaced record, and returns it. */
uint8_t dkv_shown_close(dkv_shown *shown, uint64_t token, dkv_version version);

void dkv_shown_free(dkv_shown *shown);

#endif

/* Which ordinary records a linearizable read may have returned. Such a read, or a round that
 * changes nothing, needs the votes of a majority for its record. So a record that most replicas
 * have never *shown* with their vote was not read, and its write can be repeated (poll.h, rule 4).
 *
 * Rules:
 * 1. A replica shows a record when it reports its vote for it, or confirms it to a read's repair.
 * 2. A record selects a slot, which keeps marks of the 16 latest records shown there. All earlier
 *    ones count as shown. That begins to matter after about 100,000 later records were shown.
 * 3. A denial must stay true. The record has been replaced by then, so only a read's repair could
 *    still get the vote. It does not, and the read asks for the newer record. */
#ifndef DKV_COORDINATOR_SHOWN_H
#define DKV_COORDINATOR_SHOWN_H

#include "store/store.h"

#define DKV_SHOWN_SLOTS 16384u

/* All zero: nothing was shown. */
typedef struct dkv_shown {
    dkv_hlc *slots; /* NULL until they are needed */
    dkv_hlc lost;   /* the latest time that was shown while there was no memory for them */
    dkv_hlc denied; /* rule 3 holds up to this time */
} dkv_shown;

/* Takes note of this replica's vote for a record. Ignores ballots. */
void dkv_shown_note(dkv_shown *shown, uint64_t token, dkv_version version);

/* The same for the store's answer to a read's repair, which it may change by rule 3. */
void dkv_shown_note_repair(dkv_shown *shown, dkv_store *store, dkv_version version,
                           dkv_store_applied *applied);

/* Returns true if this replaced record was never shown. Then it never will be. */
bool dkv_shown_deny(dkv_shown *shown, uint64_t token, dkv_version version);

void dkv_shown_free(dkv_shown *shown);

#endif

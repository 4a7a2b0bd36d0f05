/* What a replica remembers of keys that have a new version although nobody has written them.
 *
 * Suppose that a client sets a key at version 10, and watches it. A transaction locks the key at
 * version 11, changes nothing, and unlocks it at version 12. The records 11 and 12 both have 10 as
 * their *last write*, so a watch of any version from 10 to 12 still holds.
 *
 * Rules:
 * 1. A round whose record is no write names the last write in its terms. That is so after LOCK,
 *    STAGE and an UNLOCK without a new state, and if the round only sends a record again.
 * 2. Replicas remember this for the newest record of a key, and report it with their promises. A
 *    majority has stored the record, so the next round hears of it at any coordinator.
 * 3. An entry counts only for the record with exactly its version. So an ordinary write, or a round
 *    that wins against this one, makes it void.
 * 4. A record without an entry is its own last write. So it is safe to forget entries: a watch then
 *    fails needlessly. They are only in memory, and the oldest one makes room.
 *
 * All this needs feature level 5. */
#ifndef DKV_COORDINATOR_UNCHANGED_H
#define DKV_COORDINATOR_UNCHANGED_H

#include "base/map.h"
#include "model/message.h"

#define DKV_UNCHANGED_MAX 65536u /* keys, which take 8 MiB at most */

/* All zero is an empty one. */
typedef struct dkv_unchanged {
    dkv_map by_token;
    struct dkv_unchanged_key *oldest, *newest;
} dkv_unchanged;

/* Takes note of a record of the key with this token. Without memory it forgets the key. */
void dkv_unchanged_note(dkv_unchanged *all, uint64_t token, dkv_version version,
                        const dkv_terms *terms);

/* The last write of the record with this version; none if it has no entry. */
dkv_version dkv_unchanged_since(const dkv_unchanged *all, uint64_t token, dkv_version version);

void dkv_unchanged_free(dkv_unchanged *all);

#endif

/* The free space on the disk, and which operations may use the last of it. Deletions and merge need
 * space in order to free some, and so does a start after an unclean stop. Without a reserve for
 * each of them, a full disk could not be freed.
 *
 * A *unit* is the size of a segment and an eighth, for the lists and zeros in a new segment. Merge
 * also has to copy old segments, so the longest one counts if it was written with a larger size.
 * While less than this is free, the store refuses:
 *
 *     6 units       values of caches, which begin to give way at 8 (usage.h)
 *     4             new values
 *     3 7/8         writes with which a worker registers (model/use.h)
 *     3 11/16       pops
 *     3 9/16        acknowledgements, removals and the notes of jobs
 *     3 1/2         values whose write has started, perhaps on other nodes (free after the write)
 *     3 1/4         new deletions
 *     3             deletions that have started
 *     2             merging a segment (free after the copy)
 *
 * So merge always has a unit for the next segment. The last two are for recovery, which copies the
 * unconfirmed end of the log. If a power cut destroys the beginning of the newest segment, the end
 * of the one before it is unconfirmed too. Catalogs are written only while new values are accepted.
 *
 * The number of segments is limited, too (DKV_SLOTS_MAX). When few more can be added, each of them
 * counts as a small part of a unit of free space, so that the same reserves apply. Every start
 * after a crash needs a new segment, so the reserve for recovery is enough for many of them.
 *
 * Merge only borrows space: when it has copied a segment, it removes it. Therefore up to a unit of
 * copies counts as free until the disk reports the space of the removed segment.
 *
 * A worker that moves a long job to another key, or notes it there, writes a copy before the
 * original is freed. A job can be as long as a default segment, which is more than the reserve for
 * pops. So each part that a heavy request stages *overdraws*: what is missing for new values, up to
 * one of recovery's units, counts as free for pops and all rows below them. These rows keep their
 * order and distances, and producers gain nothing. The overdraft shrinks as space comes back.
 *
 * Limit: other programs may use up this space, or other nodes on the same disk. If they leave
 * nothing at all, deletions fail until somebody frees a few segments. */
#ifndef DKV_STORE_SPACE_H
#define DKV_STORE_SPACE_H

#include <stdbool.h>

#include "model/disk.h"

#define DKV_SPACE_SLOTS 64u      /* segments that can be added count as a free unit ... */
#define DKV_SPACE_SLOTS_FEW 512u /* ... while there are fewer than this */

/* What must be free, in sixteenths of a unit. */
typedef enum dkv_space_need {
    DKV_SPACE_CACHE_KEPT = 128,
    DKV_SPACE_CACHE_AT_ONCE = 112,
    DKV_SPACE_CACHE_VALUE = 96,
    DKV_SPACE_NEW_VALUE = 64,
    DKV_SPACE_REGISTER = 62,
    DKV_SPACE_TAKE = 59,
    DKV_SPACE_FINISH = 57,
    DKV_SPACE_STARTED_VALUE = 56,
    DKV_SPACE_NEW_DELETION = 52,
    DKV_SPACE_STARTED_DELETION = 48,
} dkv_space_need;

typedef struct dkv_space {
    uint64_t unit_bytes;
    uint64_t free_bytes;     /* last answer of the disk; UINT64_MAX: unknown */
    uint64_t used_bytes;     /* of the whole disk, in the same answer; 0: unknown */
    uint64_t counted_to;     /* log position up to which everything was in files at that time */
    uint64_t asked_at;       /* the same for the job in flight */
    uint64_t due_at;         /* log position at which to ask the disk again */
    uint64_t lent_bytes;     /* copied by merge; free_bytes does not include the originals' space */
    uint64_t returned_bytes; /* of these: the next answer of the disk may include it */
    uint64_t overdraft_bytes; /* count as free from DKV_SPACE_TAKE down */
    bool in_flight;
    dkv_disk_job job;
} dkv_space;

/* `longest_bytes`: of a segment, old or new. */
void dkv_space_init(dkv_space *space, uint64_t longest_bytes);

/* Asks the disk again soon, because its free space may have changed. */
void dkv_space_ask(dkv_space *space);

/* A job that asks the disk for its free space if that is due, else NULL. The log ends at position
 * `appended`; everything up to `written` is in files. */
dkv_disk_job *dkv_space_next_job(dkv_space *space, uint64_t appended, uint64_t written);

/* The job was performed. The log can have `segments_left` more segments. */
void dkv_space_job_done(dkv_space *space, uint32_t segments_left);

/* The bytes that are missing for `need` at log position `appended`. */
uint64_t dkv_space_lacks(const dkv_space *space, uint64_t appended, dkv_space_need need);

static inline bool dkv_space_is_low(const dkv_space *space, uint64_t appended,
                                    dkv_space_need need) {
    return dkv_space_lacks(space, appended, need) > 0;
}

/* Sets the overdraft to what is missing for new values at log position `appended`. */
void dkv_space_overdraw(dkv_space *space, uint64_t appended);

/* The `used_bytes` from which new values are refused; 0: unknown. */
uint64_t dkv_space_limit(const dkv_space *space);

/* The `used_bytes` with what the log has gained since, up to the limit; 0: unknown. The last answer
 * alone would miss the end of a burst. */
uint64_t dkv_space_used(const dkv_space *space, uint64_t appended);

/* `bytes` were written to a file that is not part of the log. */
void dkv_space_use(dkv_space *space, uint64_t bytes);

/* The number of bytes that merge may copy now. */
uint64_t dkv_space_for_merge(const dkv_space *space, uint64_t appended);

/* Merge has copied `bytes` of a segment. */
void dkv_space_lend(dkv_space *space, uint64_t bytes);

/* The segment of which merge has copied `bytes` is about to be removed. The disk may report its
 * space at once or after the removal; it never counts twice. */
void dkv_space_return(dkv_space *space, uint64_t bytes);

/* The segment of which merge has copied `bytes` has to stay. */
void dkv_space_write_off(dkv_space *space, uint64_t bytes);

#endif

/* Sweeps free the pages that no record reaches any more (store/pages.h). Each store does that
 * alone: a sweep writes nothing, and usually asks nobody. So DEL, SET and a move cost one record at
 * any size.
 *
 * 1. A sweep of a token takes a new mark, and walks the records that the token has at that moment
 *    (walk.h). Later records consist of these pages and of marked ones.
 * 2. DKV_SWEEP_MS later it removes the pages that are neither marked nor spared. The delay
 *    only saves work: a reader or another replica that needs such a page afterwards turns to a
 *    newer root. So it is a tenth of that if the index is half full or the store has caches,
 *    and a hundredth if the store lacks room.
 * 3. A sweep begins after a start, when the pages have grown by half, and when a quarter of the
 *    items is gone. After smaller changes it waits, the longer the more pages there are.
 * 4. While roots of the token wait for pages (arrivals.h), a sweep that is due first lets their
 *    walk go on for DKV_SWEEP_YIELD_MS. Then it surveys the records and the newest of these roots.
 *    No sweep begins or removes pages while a STAGE names them. Nor does one begin for a token
 *    without any root in a share that is not in sync, because a repair may need the pages, unless
 *    the store lacks room: then that repair could not begin.
 * 5. A token with a hole is *mended* instead: the walk fetches what is missing, also into the
 *    reserve. If that fails on a store that lacks room, a sweep surveys the records before the next
 *    try. If no replica has a page, the record is given up like a damaged one. No share gets in
 *    sync again while there is a hole, because equal digests say nothing about pages. At a start,
 *    all tokens outside the shares that are in sync count as having one.
 * 6. Merge would overlook a small root that has expired, so a majority is asked to delete it.
 * 7. A store that lacks room sweeps all tokens that have changed whenever it has taken in an eighth
 *    of its reserve, and after DKV_SWEEP_MS at the latest. So a queue can be worked off within that
 *    reserve, and dead pages of a quiet key do not keep the store full.
 * 8. An erasure (node/erasure.h) *demands* a new sweep of each token, with a tenth of the delay.
 *
 * The phases of an anchor, and the functions that change them:
 *
 *   RESTS -> MARKS      begin
 *   MARKS -> REMOVES    marked: there are dead pages
 *   MARKS -> RESTS      marked: there are none, or the walk has failed, or it has mended
 *   REMOVES -> RESTS    remove_some: all are gone; plan: there is a new hole */
#ifndef DKV_HEAL_SWEEPS_H
#define DKV_HEAL_SWEEPS_H

#include "replica/replica.h"

#define DKV_SWEEP_MS 10000u
#define DKV_SWEEP_YIELD_MS 1000u /* a tenth of that if the store lacks room */

/* Call it when the trust knows what the store has lost. NO_MEMORY. */
int dkv_sweeps_new(dkv_replica *replica);
void dkv_sweeps_del(dkv_replica *replica);

void dkv_sweeps_tick(dkv_replica *replica, const dkv_moment *at);
int64_t dkv_sweeps_next_timer(const dkv_replica *replica);

/* Somebody reads an earlier root of the token, so its pages stay for another DKV_SWEEP_MS, unless
 * the disk or the index is full. */
void dkv_sweeps_delay(dkv_replica *replica, const dkv_moment *at, uint64_t token);

/* Rule 8. The second one returns how many of these sweeps have not ended. */
void dkv_sweeps_demand(dkv_replica *replica, const dkv_moment *at);
uint64_t dkv_sweeps_demanded(const dkv_replica *replica);

#endif

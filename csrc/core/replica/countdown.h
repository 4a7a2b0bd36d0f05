/* Ends keys on time although nobody knows which of two clocks is right (member/clocks.c, rule 4).
 *
 * Keys then expire by the earlier clock, so that none ends early. If the clocks differ by hours,
 * two kinds of locks would last for hours:
 *
 * - New ones, whose end comes from the later clock. So such an end also contains the time to live
 *   (dkv_end_in_doubt).
 * - Those that were written at a time which the earlier clock has not reached. They have at most
 *   the time from their version to their end left.
 *
 * A replica that meets such a record counts this time down on its monotonic clock. Then it lets a
 * majority delete the key, unless the key has got another end.
 *
 * A countdown begins after the write, so it never ends a key early. Countdowns are kept in memory
 * only. A replica that was restarted, or had no room, begins again when it next reads the record.
 * So a client that waits for a lock gets it. */
#ifndef DKV_REPLICA_COUNTDOWN_H
#define DKV_REPLICA_COUNTDOWN_H

#include "base/map.h"
#include "base/timers.h"
#include "model/effects.h"
#include "store/store.h"

/* Beyond this number, short countdowns replace long ones. */
#define DKV_COUNTDOWNS_MAX 65536u

/* All zero is a valid empty set of countdowns. */
typedef struct dkv_countdowns {
    dkv_map by_token;
    dkv_timers timers;
} dkv_countdowns;

void dkv_countdowns_free(dkv_countdowns *all);

/* The store has got or read this record. Begins a countdown to `due_ns`, unless one is running for
 * the same end. */
void dkv_countdowns_note(dkv_countdowns *all, dkv_key_hash hash, const dkv_record *record,
                         int64_t due_ns);

/* Finds a record of the store whose time is over, and returns it without its value. The key is
 * valid until the next call of any of these functions. The record is found again every second, for
 * as long as the store has it and its own end has not come. */
bool dkv_countdowns_next(dkv_countdowns *all, const dkv_moment *at, const dkv_store *store,
                         dkv_record *out);

#endif

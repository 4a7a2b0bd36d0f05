/* Ends keys on time that were written while nobody knew which of two clocks was right.
 *
 * Such a key gets its end from the later clock, so that it cannot end early. If that clock is hours
 * fast, a lock would last for hours. So the end also contains the time to live (dkv_end_in_doubt).
 * A replica that meets such a record counts this time down on its monotonic clock. Then it lets a
 * majority delete the key, unless the key has got another end.
 *
 * A countdown begins after the write, so it never ends a key early. Countdowns are kept in memory
 * only. A replica that was restarted, or had no room, begins again when it next reads the record.
 * So whoever waits for a lock gets it. */
#ifndef DKV_REPLICA_COUNTDOWN_H
#define DKV_REPLICA_COUNTDOWN_H

#include "base/map.h"
#include "base/timers.h"
#include "model/effects.h"
#include "store/store.h"

/* With more keys, those with a long time to live give way. */
#define DKV_COUNTDOWNS_MAX 65536u

/* All zero is valid, and has none. */
typedef struct dkv_countdowns {
    dkv_map by_token;
    dkv_timers timers;
} dkv_countdowns;

void dkv_countdowns_free(dkv_countdowns *all);

/* The store has got or read this record, whose end was set in doubt. Begins a countdown, unless one
 * is running for this end. It lasts `delay_ms` longer than the time to live. */
void dkv_countdowns_note(dkv_countdowns *all, int64_t now_ns, const dkv_record *record,
                         uint32_t delay_ms);

/* Finds a record of the store whose time is over, and returns it without its value. The key is
 * valid until the next call of any of these functions. The record is found again every second, for
 * as long as the store has it and its own end has not come. */
bool dkv_countdowns_next(dkv_countdowns *all, const dkv_moment *at, const dkv_store *store,
                         dkv_record *out);

#endif

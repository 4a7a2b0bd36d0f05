/* A timer for each key with an end, for the event `expired` (expirer.h).
 *
 * All times are those of the cluster, in ms since 1970, so a clock that is corrected moves no
 * timer. If the memory is used up, early timers replace late ones. The table remembers the earliest
 * end that it has left out, so that its owner can read the store again in time. */
#ifndef DKV_COORDINATOR_END_TIMERS_H
#define DKV_COORDINATOR_END_TIMERS_H

#include "base/map.h"
#include "base/rand.h"
#include "base/timers.h"
#include "model/record.h"

/* What a timer costs beside its key, with its places in the tables. */
#define DKV_END_TIMER_BYTES 160u

typedef struct dkv_end_timer {
    dkv_timer timer; /* first: it is cast to this struct. Its time is in ms */
    dkv_key_hash hash;
    dkv_version version;
    uint64_t due_ms; /* when the first replica should act */
    union {
        uint64_t next_ms;         /* for watch/feed_ends.h: the end of the next field, or 0 */
        uint64_t purges_until_ms; /* for expirer.h: before this time, only fields are removed */
    };
    uint16_t key_len;
    uint8_t database;
    bool has_rung;
    uint8_t announces; /* for expirer.h: what the end of the record does */
    bool is_tried;     /* this node has begun to delete the key */
    bool must_ask;     /* for `next_ms`, when it rings */
    uint8_t key[];
} dkv_end_timer;

/* Valid and empty if all but `max_bytes` is zero. */
typedef struct dkv_end_timers {
    dkv_map by_token;
    dkv_timers heap;
    dkv_rand rand;
    uint64_t bytes, max_bytes;
    uint64_t left_out_ms; /* the earliest `due_ms` for which there was no room; 0: none */
} dkv_end_timers;

/* Leaves an empty table. */
void dkv_end_timers_clear(dkv_end_timers *all);

/* The timer of this token, or NULL. */
dkv_end_timer *dkv_end_timers_find(const dkv_end_timers *all, uint64_t token);

/* Adds a timer for a token that has none, or notes it in `left_out_ms`. Copies the key. */
void dkv_end_timers_add(dkv_end_timers *all, dkv_key_hash hash, const dkv_record *record,
                        uint64_t due_ms);

/* Notes that a timer for this time is missing. */
void dkv_end_timers_leave_out(dkv_end_timers *all, uint64_t due_ms);

/* Frees the timer. */
void dkv_end_timers_remove(dkv_end_timers *all, dkv_end_timer *t);

/* Lets it ring at another time. Its `due_ms` stays. */
void dkv_end_timers_move(dkv_end_timers *all, dkv_end_timer *t, uint64_t at_ms);

/* When the first timer rings; INT64_MAX if there is none. */
uint64_t dkv_end_timers_next_ms(const dkv_end_timers *all);

/* The first timer if it rings by now, or NULL. The caller moves or removes it. */
dkv_end_timer *dkv_end_timers_ringing(const dkv_end_timers *all, uint64_t now_ms);

#endif

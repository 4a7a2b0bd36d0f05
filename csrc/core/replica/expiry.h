/* Keys that expire.
 *
 * The end of a record is a time. The client or node that chooses the version of the write sets it
 * once, and all copies of the record have it. Stores keep expired records as they are, until they
 * may forget them (heal/horizon.h). The node that answers a client compares the end with the median
 * clock of the members, and treats an expired record like a deletion. So a wrong clock neither ends
 * a key early nor keeps it alive, not even for the clients of its own node.
 *
 * A record may be replaced as soon as it was read, for example by one with a later end. So a node
 * that was slow must not compare it with the present time. Reads and listings judge by the time
 * when they began. A round asks again if the record has expired since it asked
 * (coordinator/round/update.c).
 *
 * A node that has no links does not know the other clocks. It then opens some, and requests that
 * concern such records wait for a moment. If it has reached no other node since its start, it
 * refuses them: a fast clock would end a key early, and a slow one would bring it back.
 *
 * If a node knows only two clocks and they differ, some keys need a countdown: see countdown.h.
 * While the notification `expired` is on, a majority deletes each key: see
 * coordinator/cleanup/expirer.h.
 *
 * Stores do not delete values by their own clocks: they would disagree with each other, and one
 * fast clock would erase live data everywhere. */
#ifndef DKV_REPLICA_EXPIRY_H
#define DKV_REPLICA_EXPIRY_H

#include "model/field_ends.h"
#include "replica/replica.h"

/* How often a request that waits for clocks checks whether they are known. */
#define CLOCKS_MS 5u

/* Why a request is refused if the time is a guess (dkv_time). */
#define TIME_IS_UNKNOWN                                                                       \
    "the key has an end, and this node cannot be sure what time it is before it has reached " \
    "another node"

typedef enum life {
    LIVES,
    EXPIRED,
    UNDECIDED,        /* more clocks may soon be known */
    MAY_HAVE_EXPIRED, /* the time is a guess */
} life;

/* The time by which keys expire. Returns false if it may soon be known better,
 * but not after `until_ns`. */
bool dkv_replica_time(dkv_replica *replica, const dkv_moment *at, int64_t until_ns, dkv_time *out);

/* Sets `expires_ms` and `ttl_ms` in the reply about a living key, if the key has an end. */
void dkv_replica_tell_end(dkv_replica *replica, const dkv_moment *at, uint64_t end,
                          dkv_reply *reply);

/* The end of a key that gets this time to live now. */
uint64_t dkv_replica_end_after(dkv_time now, uint64_t ttl_ms);

/* The end for a record that replaces one with this version and end, and keeps its time. If a
 * countdown depends on the former version, the result contains its length. */
uint64_t dkv_replica_end_to_keep(const dkv_replica *replica, const dkv_moment *at,
                                 dkv_version version, uint64_t end);

/* The own store has got or read this record. Begins a countdown if it needs one. */
void dkv_replica_note_end(dkv_replica *replica, const dkv_moment *at, const dkv_record *record);

/* The earliest that the time can have been at `asked_ns`, given that it is `now`. */
uint64_t dkv_replica_time_when(const dkv_moment *at, dkv_time now, int64_t asked_ns);

/* The end to give dkv_replica_life for a value. A hash with fields that expire needs the clocks
 * even if its record has no end (value/fields.h, rule 5). */
uint64_t dkv_replica_end_to_judge(uint64_t end, bool has_field_ends);

/* For a run of commands at this time. */
static inline dkv_field_clock dkv_field_clock_at(dkv_time now, uint64_t read_ms) {
    return (dkv_field_clock){.read_ms = read_ms, .doubt_ms = now.latest_ms - now.earliest_ms};
}

/* Whether such a run must fail with TIME_IS_UNKNOWN. */
bool dkv_replica_has_guessed(dkv_time now, const dkv_field_clock *clock);

/* Whether a record with this end had expired at `asked_ns`. UNDECIDED only before `until_ns`. */
life dkv_replica_life(dkv_replica *replica, const dkv_moment *at, int64_t asked_ns,
                      int64_t until_ns, uint64_t expires_ms);

/* Whether a value with this end is known to live now. */
static inline bool dkv_replica_lives_now(dkv_replica *replica, const dkv_moment *at, uint64_t end) {
    return dkv_replica_life(replica, at, at->now_ns, INT64_MAX, end) == LIVES;
}

#endif

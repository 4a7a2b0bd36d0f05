/* Client tracking: a client caches what it reads, and gets a *notice* when that is outdated. The
 * node's follower supplies reports and resets (watch/follower.h). Needless notices do no harm.
 *
 * 1. A tracked read asks a majority. Before it begins, the session makes an *entry* for the key.
 *    The entry gets the version of the answer. A newer report, from any replica, outdates it, also
 *    one that has come before the answer. So does a reset, and a write of the session itself.
 * 2. An entry's version never rises. A second read that finds another one outdates the entry,
 *    because the client may still have the first answer, such as another field of a hash.
 * 3. An outdated entry causes a notice, and ends. If a read of the key is unanswered, the notice is
 *    repeated behind the answer: rueidis ignores notices for what it is fetching.
 * 4. The end of the key outdates the entry, because no record announces an expiry.
 * 5. A script tracks the keys that it declares, with the version after its own write. While it
 *    runs, reports wait for a moment. So it causes one notice at most, and the next run none.
 *    Otherwise rueidis's lock, which renews itself at each notice, would never rest.
 * 6. A reply without version and end, like that of a transaction, is outdated after a second.
 * 7. Valid entries may take three quarters of `limits.tracking_memory`. Beyond that, those that
 * were read longest ago become outdated. A session begins no command while notices are due. If
 *    outdated entries overfill the memory, the session with the most of them ends.
 * 8. A notice names one key, because Lettuce fails on the null that means "all". It overtakes
 *    answers, but interrupts none. So the session withholds the answer of an EXEC until it is
 *    complete: any of its commands may wait for long.
 * 9. With BCAST, a session has *prefixes*. The name of a matching key that its user may read makes
 *    an outdated entry. Its own reads of such keys are tracked as above, because a name can
 *    overtake an answer.
 * 10. Nobody knows what such a client has cached, so a reset sends it the null. That also replaces
 *    its notices if they would take the last eighth of the memory. */
#ifndef DKV_REDIS_TRACKING_H
#define DKV_REDIS_TRACKING_H

#include "base/bytes.h"
#include "base/map.h"
#include "base/timers.h"
#include "redis/requests/prefix_set.h"

#define DKV_TRACKED_ENTRY_BYTES 256u /* an entry counts with its key and so many, ... */
#define DKV_TRACKED_ENTRY_SLOTS 4u   /* ... which include these slots in the map of its session */

struct dkv_redis;

/* Entries in the order of their arrival. */
typedef struct dkv_tracked_list {
    struct dkv_tracked *first, *last;
} dkv_tracked_list;

/* The entries of all sessions, as long as they are not outdated. */
typedef struct dkv_redis_tracking {
    dkv_map by_token; /* the first entry of a chain */
    dkv_tracked_list valid;
    dkv_timers timers;
    size_t bytes;
    size_t bytes_max;      /* for the simulator; 0: see rule 7 */
    size_t outdated_bytes; /* of the other entries */
    uint64_t n_entries;
    uint64_t n_clients;
    struct dkv_redis_session *with_prefixes; /* a list */
    uint64_t n_notices, n_resets;            /* since the start */
} dkv_redis_tracking;

/* Which reads of a session are tracked. */
typedef enum dkv_tracking_mode {
    DKV_TRACKS_NOTHING,
    DKV_TRACKS_ALL,
    DKV_TRACKS_MARKED,   /* OPTIN */
    DKV_TRACKS_UNMARKED, /* OPTOUT */
} dkv_tracking_mode;

/* The tracking of one session. */
typedef struct dkv_redis_tracker {
    dkv_tracking_mode mode;
    bool awaits_follower;
    bool marks_next;  /* CLIENT CACHING has marked the next command or MULTI */
    bool tracks_now;  /* the reads of the current one */
    bool has_no_loop; /* the option is only shown */
    bool has_lost_target;
    bool awaits_out;           /* more notices are due: the session must run when `out` is sent */
    uint64_t target;           /* the number of the session that gets the notices; 0: this one */
    dkv_map entries;           /* by the token of their key */
    dkv_map reads;             /* by the id of their request */
    dkv_tracked_list due;      /* outdated entries whose notice should leave now ... */
    dkv_tracked_list repeated; /* ... or when further answers have left ... */
    uint64_t progress;         /* ... so that this number is another one */
    size_t bytes;              /* of outdated entries */
    dkv_prefix_set prefixes;   /* empty without BCAST */
    struct dkv_redis_session *next_with_prefixes;
    bool owes_null; /* rule 10 */
} dkv_redis_tracker;

/* Whether notices may be due. */
static inline bool dkv_redis_tracker_has_news(const dkv_redis_tracker *tracker) {
    return tracker->bytes || tracker->owes_null;
}

/* See `report`, `report_names` and `reset` in dkv_effects. A step of the node may call them. */
void dkv_redis_tracking_report(struct dkv_redis *redis, dkv_slice reports);
void dkv_redis_tracking_names(struct dkv_redis *redis, dkv_slice names);
void dkv_redis_tracking_reset(struct dkv_redis *redis);

/* The owner calls it when the next of `timers` is due, by dkv_redis_port.clock_ns. */
void dkv_redis_tracking_tick(struct dkv_redis *redis, int64_t now_ns);

#endif

/* Commands that wait until one of their keys exists, or one of their streams changes, for the
 * sessions of one node. This module knows keys and their types. The command decides what it does
 * with a key (pops.h).
 *
 * Rules:
 * 1. A command *sleeps* in the roster of each of its keys. Only the first sleeper of a roster
 *    learns that the key exists; when it ends, the next one does. Different nodes compete.
 * 2. Each roster has a *lookout*, which waits until the key exists (model/wait.h). It belongs to
 *    the node, so a thousand sleepers cost one wait, and a client that comes again finds it there.
 * 3. Sleepers outlast a time in which their key cannot be read.
 * 4. A stream exists without entries, so its lookout reports each state, beginning with the present
 *    one. A sleeper learns of those that are newer than the one that it has read.
 * 5. Each consumer group of a stream has its own roster. The readers without a group share another
 *    one, in which all sleepers count as the first.
 * 6. A wait does not notice a stream that returns to the state that the lookout knows. So if a
 *    sleeper has read a newer state, or has failed to read one, the lookout begins again.
 * 7. A key is *busy* if it stays absent but gets newer versions: parked pops take its items
 *    (pops.h). Then a first sleeper that may park does so too, unless another key of it exists.
 *    A command that comes back from parking gets the place of its arrival. */
#ifndef DKV_REDIS_SLEEPERS_H
#define DKV_REDIS_SLEEPERS_H

#include "model/request.h"
#include "redis/answers/roster.h"

#define DKV_LOOKOUTS_MAX 10000u /* one for each connection; less than DKV_WAITED_KEYS_MAX */

struct dkv_redis;
struct dkv_redis_session;
typedef struct dkv_redis_lookout dkv_redis_lookout;

/* The sleepers of all sessions. */
typedef struct dkv_redis_sleepers {
    dkv_rosters rosters; /* by database, type, key and group */
    /* Their commands, and for each key DKV_ROSTER_ENTRY_BYTES and its name again. At most an eighth
     * of `limits.client_memory`. */
    size_t bytes;
    uint64_t n;
    uint64_t arrivals;
} dkv_redis_sleepers;

/* The reply to dkv_redis_port.look_out, and whether anybody still needs it. A step of the node may
 * call them. */
void dkv_redis_lookout_reply(struct dkv_redis *redis, dkv_redis_lookout *lookout,
                             const dkv_reply *reply);
bool dkv_redis_lookout_is_needed(const dkv_redis_lookout *lookout);

/* Key `i` of a sleeper, which is no stream, has refused a read in this version. So the lookout
 * waits for its next state. */
void dkv_redis_sleeper_was_refused(struct dkv_redis_session *s, size_t i, dkv_version version);

/* The time of dkv_redis_port.set_alarm has passed. Run the session afterwards. */
void dkv_redis_alarm(struct dkv_redis_session *s);

#endif

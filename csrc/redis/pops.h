/* Blocking pops for the sessions of one node: BLPOP and its relatives.
 *
 * Rules:
 * 1. A pop first reads the lengths of its keys, so a client that only waits writes nothing.
 * 2. It takes its item with the same command for one key, which does not block in csrc/value. So no
 *    item is delivered twice. If that request fails, so does the pop: the item may be gone.
 * 3. A pop that finds nothing *sleeps* in the roster of each key. So does one that finds sleepers
 *    there. Only the first sleeper of a roster takes an item. Different nodes compete.
 * 4. Each roster has a *lookout*, which waits until the key exists (model/wait.h). It belongs to
 * the node, so a thousand sleepers cost one wait, and a client that comes again finds it there.
 * 5. No item is taken for a client that has gone. Once that has begun, the pop is answered, even
 *    after its timeout. */
#ifndef DKV_REDIS_POPS_H
#define DKV_REDIS_POPS_H

#include "model/request.h"
#include "redis/roster.h"

#define DKV_POP_KEYS_MAX 100u
#define DKV_LOOKOUTS_MAX 8192u /* half of DKV_WAITED_KEYS_MAX */
/* Of all sleepers: their commands, and for each key DKV_ROSTER_ENTRY_BYTES and its name again. */
#define DKV_SLEEPERS_BYTES_MAX 16777216u

struct dkv_redis;
typedef struct dkv_redis_lookout dkv_redis_lookout;

/* The pops of all sessions. */
typedef struct dkv_redis_pops {
    dkv_rosters rosters; /* by database, type and key */
    size_t bytes;        /* of the sleepers */
    uint64_t n_sleepers;
    unsigned n_taking; /* pops whose request for an item is unanswered */
    uint64_t n_taken;  /* pops that have got an item, since the start */
    bool is_paused;    /* the owner sets it before it stops: no pop takes an item any more */
} dkv_redis_pops;

/* The reply to dkv_redis_port.look_out, and whether anybody still needs it. A step of the node may
 * call them. */
void dkv_redis_lookout_reply(struct dkv_redis *redis, dkv_redis_lookout *lookout,
                             const dkv_reply *reply);
bool dkv_redis_lookout_is_needed(const dkv_redis_lookout *lookout);

/* The time of dkv_redis_port.set_alarm has passed. Run the session afterwards. */
void dkv_redis_alarm(struct dkv_redis_session *s);

#endif

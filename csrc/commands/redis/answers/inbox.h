/* A subscriber's publications that are not in `out` yet.
 *
 * 1. They must not interrupt an answer, so they wait until the earlier ones are complete. The
 *    session reads no command meanwhile.
 * 2. A long payload is not copied into the inbox. All subscribers hold the one in the node's pool,
 *    and move it to `out` in portions, as their clients read. */
#ifndef DKV_REDIS_INBOX_H
#define DKV_REDIS_INBOX_H

#include "redis/redis.h"

static inline bool dkv_inbox_has_any(const dkv_redis_session *s) {
    return s->subscriber.inbox.len || s->subscriber.longs;
}

/* Whether `out` ends in the middle of a long payload. */
bool dkv_inbox_is_moving(const dkv_redis_session *s);

/* Where the bytes of the next publication belong. */
dkv_buf *dkv_inbox_target(dkv_redis_session *s, bool is_long);

/* False if the subscriber is too far behind for this payload, or the pool is full. */
bool dkv_inbox_has_room(const dkv_redis_session *s, const dkv_pooled *payload);

/* Ends the publication whose other strings are in the target. NO_MEMORY. */
int dkv_inbox_add_long(dkv_redis_session *s, dkv_pooled *payload);

/* Moves bytes to `out` if it is their turn, of a long payload at most one portion. */
void dkv_inbox_move(dkv_redis_session *s);

/* Whether it holds a payload in a pool whose room is scarce. */
bool dkv_inbox_holds_others_up(const dkv_redis_session *s);

void dkv_inbox_free(dkv_redis_session *s);

#endif

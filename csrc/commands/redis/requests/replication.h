/* How many replicas have a connection's writes, for WAIT and WAITAOF.
 *
 * A SET is confirmed without a slow replica, and nobody tells the session when that one has caught
 * up. So the session notes which members its replies have lacked, and WAIT polls the node until
 * enough of them have passed a barrier (node/barrier.h). Each of the others counts as one missing
 * copy, but the answer is never lower than what the replies have proved. */
#ifndef DKV_REDIS_REPLICATION_H
#define DKV_REDIS_REPLICATION_H

#include "model/copies.h"
#include "model/request.h"

typedef enum dkv_copies_kind { DKV_COPIES_HELD, DKV_COPIES_SYNCED } dkv_copies_kind;

/* A WAIT or WAITAOF that blocks. */
typedef struct dkv_copies_wait {
    bool is_active;
    bool is_unblocked; /* by CLIENT UNBLOCK ... */
    bool fails;        /* ... with ERROR */
    int64_t begun_ns;
} dkv_copies_wait;

typedef struct dkv_redis_replication {
    dkv_shortfall shortfalls[2]; /* by kind, like the next one */
    bool is_told[2];             /* without barriers: the next write begins a new count */
    dkv_copies_wait wait;
} dkv_redis_replication;

struct dkv_redis_session;

/* Call it with the reply to each write that was applied. */
void dkv_replication_note_write(struct dkv_redis_session *s, const dkv_reply *reply);

/* Returns how many replicas have all answered writes, or 0 if the command must wait for `goal`
 * copies and then call this again. A timeout of 0 never ends. */
unsigned dkv_replication_await(struct dkv_redis_session *s, dkv_copies_kind kind, uint64_t goal,
                               int64_t timeout_ms);

/* CLIENT UNBLOCK. Returns whether the session was waiting. */
bool dkv_replication_unblock(struct dkv_redis_session *s, bool with_error);

void dkv_replication_end(struct dkv_redis_session *s);

#endif

/* How many replicas have a connection's writes, for WAIT and WAITAOF.
 *
 * A SET is confirmed without a slow replica, and nobody tells the session when that one has caught
 * up. So the session remembers the key, and WAIT *checks* it with a read at level ALL, which ends
 * only when all replicas have stored the newest record (coordinator/read/read_many.c).
 *
 * 1. Each of the two commands has a *tally* of the keys that may lack copies. They differ because
 *    a reply may know of a copy without knowing of its sync.
 * 2. A check that is late or finds a node busy is repeated. After any other failure a replica is
 *    down or takes no writes, and the command does not wait for it.
 * 3. Checks can outlast their command. Their ids are places in a tally, so it shrinks only while
 *    no check is unanswered.
 * 4. Most clients never wait, so the tallies of a node share a budget, of which such clients get
 *    only a part. A write whose keys don't fit, or that names none, keeps the count of its reply.
 *    That limits the answers until the first write after one of them. */
#ifndef DKV_REDIS_REPLICATION_H
#define DKV_REDIS_REPLICATION_H

#include "base/map.h"
#include "model/request.h"

/* In the id of a check. The client learns nothing about the value, so it needs no permission. */
#define DKV_REDIS_CHECKS (UINT64_C(1) << 59)

typedef enum dkv_copies_kind { DKV_COPIES_HELD, DKV_COPIES_SYNCED } dkv_copies_kind;

typedef struct dkv_copies_tally {
    dkv_buf keys;                          /* for each: its copies 1, database 1, length 2, key */
    size_t last_at;                        /* the place of the latest one */
    uint32_t n_with[DKV_REPLICAS_MAX + 1]; /* keys by their number of copies */
    uint8_t unlisted; /* rule 4: the fewest copies of other writes; 0: there are none */
    bool is_told;     /* the client has got an answer since its latest write */
    bool has_waited;  /* ever */
} dkv_copies_tally;

/* A WAIT or WAITAOF that blocks. */
typedef struct dkv_copies_wait {
    bool is_active;
    bool fails;        /* after CLIENT UNBLOCK with ERROR */
    unsigned goal;     /* copies */
    size_t next_at;    /* the place of the next key to check */
    int64_t until_ns;  /* its timeout */
    int64_t resume_ns; /* rule 2: no check begins earlier */
} dkv_copies_wait;

typedef struct dkv_redis_replication {
    dkv_map writes;              /* the keys of unanswered writes, by the id of their request */
    dkv_copies_tally tallies[2]; /* by kind */
    unsigned n_checks;           /* unanswered; they also count in the session's `in_flight` */
    unsigned n_lost;             /* members that were declared lost when the latest wait began */
    dkv_copies_wait wait;
} dkv_redis_replication;

struct dkv_redis_session;

/* Call these for each request before it is submitted, and for each reply. */
void dkv_replication_note_request(struct dkv_redis_session *s, uint64_t id,
                                  const dkv_request *request);
void dkv_replication_note_reply(struct dkv_redis_session *s, uint64_t id, const dkv_reply *reply);

/* Returns how many replicas have all answered writes, or 0 if the command must wait for `goal`
 * copies and then call this again. A timeout of 0 never ends. */
unsigned dkv_replication_await(struct dkv_redis_session *s, dkv_copies_kind kind, uint64_t goal,
                               int64_t timeout_ms);

/* CLIENT UNBLOCK. Returns whether the session was waiting. */
bool dkv_replication_unblock(struct dkv_redis_session *s, bool with_error);

void dkv_replication_end(struct dkv_redis_session *s);

#endif

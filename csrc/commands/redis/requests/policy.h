/* How a Redis command becomes a request: its consistency level, how long it waits, and whether it
 * may use the reserve of a full store. The Redis protocol has no room for these choices, so the
 * node makes them from its `listen.plain_*` settings.
 *
 * The client port (plain/requests.c) and the simulator's Redis clients both apply this policy, so
 * campaigns test the requests that real clients cause. */
#ifndef DKV_REDIS_POLICY_H
#define DKV_REDIS_POLICY_H

#include "model/deadlines.h"
#include "model/request.h"
#include "redis/requests/allowance.h"

#define DKV_REDIS_DECIDED 1024u     /* see dkv_redis_decided */
#define DKV_REDIS_DECIDED_MS 10000u /* far longer than healthy replicas need to become equal */

/* With `plain_write: quorum`, or at feature level 1, a conditional write may not wait for all
 * replicas that are up. So this node, which answers gets from its own copy, may not have it yet.
 * For some time, it asks a majority for these keys. */
typedef struct dkv_redis_decided {
    uint64_t key_sum; /* a checksum of the key */
    int64_t until_ns;
} dkv_redis_decided;

/* The policy of one node. All zero: the defaults. The owner may set the first four fields. */
typedef struct dkv_redis_policy {
    dkv_level write_level, read_level; /* `plain_write` and `plain_read` */
    bool sets_need_all;                /* `plain_write: set_all`; `write_level` is DEFAULT then */
    bool trusts_one; /* `plain_query: one`: all commands that read one key are like GET */

    int64_t decided_until_ns;                     /* the latest of those in `decided` */
    dkv_redis_decided decided[DKV_REDIS_DECIDED]; /* [key_sum % DKV_REDIS_DECIDED] */
} dkv_redis_policy;

/* What one connection may still write to a full store. */
typedef struct dkv_redis_account {
    dkv_allowance *allowance; /* borrows that of the client's address */
    dkv_spent spent;
} dkv_redis_account;

/* Completes a request that a session has submitted. Only `begin_by_ms` is left to the caller, which
 * has the wall clock. `account` may be NULL for a get, put or delete. Returns whether the request
 * is a pop. */
bool dkv_redis_policy_apply(dkv_redis_policy *policy, dkv_redis_account *account,
                            uint8_t feature_level, int64_t now_ns, dkv_request *request);

/* Call it with each reply, so that a job which the client has taken pays for its note. */
void dkv_redis_policy_note_reply(dkv_redis_account *account, int64_t now_ns, bool is_pop,
                                 const dkv_reply *reply);

/* Whether a plain SET fails while any replica is down. */
bool dkv_redis_policy_sets_need_all(const dkv_redis_policy *policy, uint8_t feature_level);

/* What a client has chosen with DKV.LEVELS (commands/own_client.c). All zero: nothing. */
typedef struct dkv_redis_levels {
    dkv_level read, write;
    bool awaits_all;
    bool halts;      /* nothing begins after a refusal */
    bool has_halted; /* there was one, so the port refuses all requests with BUSY and this text: */
} dkv_redis_levels;

#define DKV_REDIS_HALTED \
    "not run, because the node was too busy for an earlier call of the pipeline"

/* Overrides the choice of dkv_redis_policy_apply. Reads never get a lower level. */
void dkv_redis_levels_apply(const dkv_redis_levels *levels, dkv_request *request);

#endif

/* Puts the replies of publishing requests into the order of their commits, for outbox.c.
 *
 * Replies overtake each other: they come from different coordinators, wait for a last replica, or
 * are recovered after a failure. But each one tells where its request stands in the history of its
 * keys (dkv_stamp). A request is *pending* until its reply arrives, then *held*, and then *ready*.
 *
 * 1. A held request waits for those that were pending when its reply arrived, and that name one of
 *    its keys for writing. Requests that begin later also commit later.
 * 2. It waits for the held requests with an earlier stamp for one of its keys.
 * 3. A script can write keys that it does not name. So a held request also waits for all scripts
 *    that were pending, but only for DKV_ORDER_SCRIPTS_MS.
 * 4. Rules 1 and 2 apply for DKV_ORDER_KEYS_MS. A pending request that has used up one of these
 *    times does not get it again. */
#ifndef DKV_PUBSUB_COMMIT_ORDER_H
#define DKV_PUBSUB_COMMIT_ORDER_H

#include "base/map.h"
#include "model/request.h"

#define DKV_ORDER_SCRIPTS_MS 200u
#define DKV_ORDER_KEYS_MS 5000u
#define DKV_ORDER_CLAIMS_MAX 100000u /* keys of all requests; further ones are ignored */

typedef struct dkv_order_list {
    struct dkv_order_link *first, *last;
} dkv_order_list;

typedef struct dkv_order_link {
    struct dkv_order_link *next, *prev;
    dkv_order_list *list; /* NULL: it is in none */
} dkv_order_link;

/* One request. Private, and all zero at first. */
typedef struct dkv_ordered {
    dkv_order_link link;      /* first; in a list of dkv_commit_order */
    struct dkv_claim *claims; /* one for each key */
    uint64_t turn;            /* of its beginning, and later of its reply */
    int64_t held_ns;          /* when its reply arrived */
    size_t n_blocked;         /* claims that rule 1 or 2 holds back */
    bool has_one_key;         /* it is no transaction */
} dkv_ordered;

/* All zero is an empty one. The lists have their oldest request first. */
typedef struct dkv_commit_order {
    dkv_map keys;           /* by dkv_stamp.key */
    dkv_order_list scripts; /* pending */
    dkv_order_list recent;  /* held by rule 3 */
    dkv_order_list held;    /* only by rules 1 and 2 */
    dkv_order_list ready;
    uint64_t last_turn;
    size_t n_claims;
} dkv_commit_order;

/* A request with valid commands becomes pending. Without memory, some of its keys are ignored. */
void dkv_commit_order_begin(dkv_commit_order *order, dkv_ordered *one, const dkv_request *request);

/* The request has committed; it need not have been pending. A transaction has `stamps`, and a
 * request for one key has the `version` of its reply. */
void dkv_commit_order_hold(dkv_commit_order *order, dkv_ordered *one, int64_t now_ns,
                           dkv_slice stamps, dkv_version version);

/* Removes a request in any state. */
void dkv_commit_order_remove(dkv_commit_order *order, dkv_ordered *one);

/* Removes and returns the next request that is ready, or NULL. */
dkv_ordered *dkv_commit_order_next(dkv_commit_order *order);

/* Ends the oldest waits if their time is over. Call it only when no request is ready. */
void dkv_commit_order_tick(dkv_commit_order *order, int64_t now_ns);

/* INT64_MAX: no request is held. */
int64_t dkv_commit_order_next_timer(const dkv_commit_order *order);

#endif

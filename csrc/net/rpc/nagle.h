/* Decides when to send a batch of requests, by Nagle's rule (RFC 896).
 *
 * A message costs client and server the same whatever its size, so it pays to batch requests. After
 * a message, further requests wait until the peer has answered something, unless
 * 1. DKV_RPC_NAGLE_FACTOR times as many requests wait as have been sent since the last answer, or
 * 2. the oldest one has waited for DKV_RPC_NAGLE_NS.
 *
 * A caller with one request at a time never waits: it sends the next request after an answer. Reads
 * and writes are counted separately, so that a read does not wait for the answer to a write, which
 * takes longer. When one kind may be sent, all waiting requests are sent with it. */
#ifndef DKV_RPC_NAGLE_H
#define DKV_RPC_NAGLE_H

#include <stdbool.h>
#include <stdint.h>

#define DKV_RPC_NAGLE_NS 1000000
#define DKV_RPC_NAGLE_FACTOR 4u

typedef enum dkv_rpc_kind { DKV_RPC_READ, DKV_RPC_WRITE, DKV_RPC_KINDS } dkv_rpc_kind;

/* All zero: no request waits or was sent. */
typedef struct dkv_rpc_nagle {
    unsigned waiting[DKV_RPC_KINDS];
    unsigned sent[DKV_RPC_KINDS]; /* since the peer's last answer */
    int64_t due_ns; /* when the waiting requests may be sent in any case; 0: not set */
} dkv_rpc_nagle;

static inline bool dkv_rpc_nagle_is_enough(const dkv_rpc_nagle *nagle, dkv_rpc_kind kind) {
    unsigned waiting = nagle->waiting[kind];
    return waiting > 0 && waiting >= DKV_RPC_NAGLE_FACTOR * nagle->sent[kind];
}

/* Whether the waiting requests may be sent at any time. */
static inline bool dkv_rpc_nagle_has_enough(const dkv_rpc_nagle *nagle) {
    return dkv_rpc_nagle_is_enough(nagle, DKV_RPC_READ) ||
           dkv_rpc_nagle_is_enough(nagle, DKV_RPC_WRITE);
}

/* Whether the waiting requests may be sent at `now_ns`. */
static inline bool dkv_rpc_nagle_may_send(const dkv_rpc_nagle *nagle, int64_t now_ns) {
    return dkv_rpc_nagle_has_enough(nagle) || (nagle->due_ns != 0 && now_ns >= nagle->due_ns);
}

/* Call it when waiting requests may not be sent yet: starts the time limit. */
static inline void dkv_rpc_nagle_hold(dkv_rpc_nagle *nagle, int64_t now_ns) {
    if (!nagle->due_ns) nagle->due_ns = now_ns + DKV_RPC_NAGLE_NS;
}

/* Call it for each waiting request that has been sent. */
static inline void dkv_rpc_nagle_sent(dkv_rpc_nagle *nagle, dkv_rpc_kind kind) {
    nagle->waiting[kind]--;
    nagle->sent[kind]++;
    nagle->due_ns = 0;
}

/* Call it when the peer has answered something. */
static inline void dkv_rpc_nagle_answered(dkv_rpc_nagle *nagle) {
    for (unsigned kind = 0; kind < DKV_RPC_KINDS; kind++) nagle->sent[kind] = 0;
}

#endif

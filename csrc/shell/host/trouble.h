/* Tells the operator why a node refuses requests, or soon will.
 *
 * 1. The node that answers a client counts the refusal, under one cause. It keeps the latest text
 *    of each cause for Admin.Status, and logs it at most once in ten seconds.
 * 2. Every user may read the status. So a text that is kept never contains a key or a user's name.
 * 3. Errors that belong to a protocol do not count: a condition that does not hold, a stale
 *    version, a planned restart. Nor do wrong arguments.
 * 4. The node whose index or disk is the cause also reports that as its own state, from 80 % on. */
#ifndef DKV_HOST_TROUBLE_H
#define DKV_HOST_TROUBLE_H

#include "host/host.h"

/* Each has a metric "refused_...". */
typedef enum dkv_cause {
    DKV_CAUSE_NO_MEMORY,
    DKV_CAUSE_NO_SPACE,
    DKV_CAUSE_BUSY,
    DKV_CAUSE_CONNECTIONS,
    DKV_CAUSE_UNAVAILABLE,
    DKV_CAUSE_DEADLINE,
    DKV_CAUSE_DAMAGE,
    DKV_CAUSE_CLOCK,
    DKV_CAUSE_FEATURE_LEVEL,
    DKV_CAUSE_PERMISSION,
    DKV_CAUSES,
} dkv_cause;

/* The ends of the names of these metrics. */
extern const char *const dkv_cause_names[DKV_CAUSES];

typedef struct dkv_refusals {
    uint64_t n;                /* since the start */
    uint64_t n_logged;         /* `n` at the latest line of the log */
    int64_t latest_ns;         /* of the latest refusal */
    int64_t logged_ns;         /* 0: never */
    char text[DKV_DETAIL_MAX]; /* of the latest refusal */
} dkv_refusals;

/* How full the index or the disk is. */
typedef enum dkv_fill {
    DKV_FILL_LOW,
    DKV_FILL_HIGH, /* it has reached 80 %, and has not fallen below 75 % since */
    DKV_FILL_FULL, /* the node refuses new keys or values */
} dkv_fill;

typedef struct dkv_trouble {
    dkv_refusals refusals[DKV_CAUSES];
    dkv_fill index, disk;  /* as last logged */
    unsigned n_checks;     /* calls of dkv_trouble_check */
    uint64_t n_overloaded; /* dkv_rpc_server_overloaded at the latest check */
} dkv_trouble;

/* A copy of a reply, with its own text. */
typedef struct dkv_advised {
    dkv_reply reply;
    char text[DKV_DETAIL_MAX];
} dkv_advised;

/* Deadlines, damage and a full index end requests in many places. For these causes, returns a copy
 * in *room whose text ends with advice, if that fits. Otherwise returns `reply`, also if memory is
 * short while the node knows of no full index. */
const dkv_reply *dkv_trouble_add_cure(const dkv_host *host, const dkv_reply *reply,
                                      dkv_advised *room);

/* Counts an answer to a client if it is a refusal. */
void dkv_trouble_answered(dkv_host *host, const dkv_reply *reply);

/* Counts a refusal that has no dkv_reply. */
void dkv_trouble_refused(dkv_host *host, dkv_cause cause, const char *text);

/* Logs changes in how full the index and the disk are. Call it once a second. */
void dkv_trouble_check(dkv_host *host);

#endif

/* Which nodes and links of a world have failed, and when. A failure begins with a fault that the
 * world has injected. It lasts until the nodes have recovered: a node is in sync, has caught up and
 * has noticed that its disk has room, and no other one takes it for dead. A change of the cluster
 * is no failure. */
#ifndef DKV_CAMPAIGN_FAILURES_H
#define DKV_CAMPAIGN_FAILURES_H

#include "sim/world.h"

#define DKV_FAILURES_NODES 16u /* machines at most */

/* All times are the latest ones at which something was so; 0: never. */
typedef struct dkv_failures {
    bool has_delays;    /* a message of this world may take so long that its node seems dead */
    int64_t silence_ns; /* then a silent peer counts as dead */
    int64_t looked_ns;
    int64_t faulty_ns[DKV_FAILURES_NODES];  /* the node had a fault */
    int64_t node_ns[DKV_FAILURES_NODES];    /* ... or had not recovered from it */
    int64_t unsound_ns[DKV_FAILURES_NODES]; /* it had a fault, and not just a delay */
    int64_t clock_ns[DKV_FAILURES_NODES];   /* its clock was wrong */
    int64_t link_ns[DKV_FAILURES_NODES][DKV_FAILURES_NODES]; /* [lower node][higher node] */
    int64_t up_ns[DKV_FAILURES_NODES][DKV_FAILURES_NODES];   /* the two reached each other */
    /* Likewise, with [node][node] for a node: the end of a failure after which it failed again. */
    int64_t relapsed_ns[DKV_FAILURES_NODES][DKV_FAILURES_NODES];
    int64_t broken_ns[2]; /* any connection broke; the latest one first */
    int64_t slow_ns;      /* a node or a link was slow */
    int64_t lossy_ns;     /* a message was lost or overtaken, which TCP rules out */
    dkv_sim_counts counts;
} dkv_failures;

/* Call it whenever time has passed, before faults end. */
void dkv_failures_look(dkv_failures *failures, const dkv_world *world);

/* The number of these nodes (a mask), and of the links between the others, that have failed since
 * that time. */
unsigned dkv_failures_count(const dkv_failures *failures, uint32_t nodes, int64_t since_ns);

/* Whether one of these nodes, or a link between them, has recovered and failed again since that
 * time. */
bool dkv_failures_relapsed(const dkv_failures *failures, uint32_t nodes, int64_t since_ns);

#endif

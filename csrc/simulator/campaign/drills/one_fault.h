/* Redis clients at every node share a few hot keys, while one node or link fails and recovers. The
 * clients of the other nodes must get no error, wait at most DKV_DRILL_PROMPT_NS, and keep their
 * median latency within a factor of three. */
#ifndef DKV_CAMPAIGN_ONE_FAULT_H
#define DKV_CAMPAIGN_ONE_FAULT_H

#include "campaign/drills/drill.h"

typedef enum dkv_outage_kind {
    DKV_OUTAGE_DEAD,
    DKV_OUTAGE_HUNG,
    DKV_OUTAGE_CUT_OFF,
    DKV_OUTAGE_BROKEN_LINK,
    DKV_OUTAGE_SLOW_LINKS,
    DKV_OUTAGE_SLOW_DISK,
    DKV_OUTAGE_FULL,
    DKV_OUTAGE_NONE,
    DKV_OUTAGE_STALLS, /* all nodes stand still again and again, as on an overloaded machine */
} dkv_outage_kind;

typedef struct dkv_outage {
    dkv_outage_kind kind;
    unsigned rank;              /* of the victim among the homes of a hot key */
    uint32_t delay_ms;          /* of slow links; 0: random */
    uint32_t gap_ms;            /* between the links of a node that is cut off */
    bool is_early;              /* it begins while the links are new, and too soon for medians */
    bool is_untimed;            /* the cluster itself is slow, so only errors count */
    dkv_drill_steps *each_step; /* the work of further clients; may be NULL */
} dkv_outage;

/* Needs three replicas of each key, and no campaign. */
void dkv_drill_outage(dkv_drill *s, dkv_outage outage);

#endif

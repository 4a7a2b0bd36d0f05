/* A poll (poll.h) counts what one set of replicas has stored, its *panel*. That is right only if
 * every write and read that matters to the trace has needed a majority of the panel. While a key
 * moves from the replicas A to B, requests need A, then both, then B (ring/cluster_map.h). So the
 * panel must change from A to B in between, when no trace depends on the time of A alone any more.
 *
 * Rules:
 * 1. A doubt *holds* the map under which its try began: like a request, it keeps the next step from
 *    settling (node/steps.c).
 * 2. A node's panel is the set that reads asked in the last step that has settled there, or under
 *    its last map with only one set. So it is A until LEAVES has settled. No request can do without
 *    A before, because the change waits for this node. Afterwards it is B, and all tries that are
 *    left began when B was complete. Cancellations and lost members need no further rule.
 * 3. A node that has just started, has missed a map, or has adopted a recovery does not know
 *    which steps have settled. It has no panel for a moving key until the next one does, except in
 *    FILLS of a change that has not turned around.
 * 4. Polls agree by majorities of both sets, so that each one meets all those with another panel.
 * 5. A try that began at another node has held nothing. The panel serves it only if the try began
 *    after the panel's last change.
 *
 * With these rules, the asker *vouches* for its panel. That needs feature level 7. Otherwise a
 * replica answers only for the time since its last membership change (hidden.h, rule 4). */
#ifndef DKV_COORDINATOR_PANEL_H
#define DKV_COORDINATOR_PANEL_H

#include "replica/state.h"

/* What a node knows about the steps of changes. */
typedef struct dkv_panel {
    dkv_placement *settled; /* held: its reads ask the panel. NULL: rule 3 */
    dkv_hlc since;          /* rule 5 */
    bool takes_part;        /* a step has settled in this run, so none has passed without it */
    uint64_t epoch;         /* of the current map */
    uint32_t holds, earlier_holds; /* rule 1: doubts under that map, and under earlier ones */
    dkv_placement *left;           /* held, or NULL: the last one in which keys moved ... */
    int64_t left_until_ns;         /* ... for as long as journals keep its rounds */
} dkv_panel;

/* Rule 3: the node starts, or has adopted such a map. Tries before `since` are not served. */
void dkv_panel_begin(dkv_panel *panel, dkv_placement *placement, dkv_hlc since);

/* The node goes from one placement to the next, which is that of dkv_panel_begin or follows it. */
void dkv_panel_adopt(dkv_panel *panel, const dkv_moment *at, dkv_placement *from,
                     dkv_placement *next);

/* Rule 2: the step of this placement has settled. */
void dkv_panel_settle(dkv_panel *panel, const dkv_moment *at, dkv_placement *placement);

/* Rule 1, for a try that began under the map with this epoch. Epoch 0 holds nothing. */
void dkv_panel_hold(dkv_panel *panel, uint64_t epoch);
void dkv_panel_release(dkv_panel *panel, uint64_t epoch);

/* Finds the replicas that a poll asks. out->reads is the panel, in ring order, or 0 if there is
 * none. Returns whether this node vouches for it. `is_held`: by rule 1. */
bool dkv_panel_find(const dkv_replica *replica, const dkv_trace_body *trace, bool is_held,
                    dkv_replicas *out);

void dkv_panel_tick(dkv_panel *panel, const dkv_moment *at);
void dkv_panel_free(dkv_panel *panel);

/* No clock that a node accepts has issued a later time so far. */
static inline dkv_hlc dkv_latest_issued(const dkv_moment *at) {
    return dkv_hlc_of_ms(at->wall_ms + 2 * DKV_DRIFT_MAX_MS);
}

#endif

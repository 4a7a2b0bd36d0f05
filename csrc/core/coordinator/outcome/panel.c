#include "coordinator/outcome/panel.h"

#include "base/plant.h"
#include "coordinator/internal.h"
#include "ring/map_change.h"

/* ---- steps ---- */

/* `placement` may be NULL. */
static void keep(dkv_placement **kept, dkv_placement *placement) {
    if (placement) dkv_placement_hold(placement);
    dkv_placement_release(*kept);
    *kept = placement;
}

/* Whether reads have asked the same replicas since before the change. */
static bool reads_as_before(const dkv_placement *placement) {
    return placement->map->move == DKV_MOVE_FILLS && !placement->map->returns;
}

void dkv_panel_begin(dkv_panel *panel, dkv_placement *placement, dkv_hlc since) {
    bool knows = !placement->former || reads_as_before(placement) || DKV_PLANTED(GUESS_PANEL);
    keep(&panel->settled, knows ? placement : NULL);
    panel->since = since;
    if (!panel->epoch) panel->epoch = placement->map->epoch;
}

void dkv_panel_adopt(dkv_panel *panel, const dkv_moment *at, dkv_placement *from,
                     dkv_placement *next) {
    panel->epoch = next->map->epoch;
    panel->earlier_holds += panel->holds;
    panel->holds = 0;
    if (DKV_PLANTED(SHIFT_PANEL_EARLY)) keep(&panel->settled, next);
    if (next->former) return;
    if (!panel->settled) panel->since = dkv_latest_issued(at);
    keep(&panel->settled, next);
    if (!from->former || DKV_PLANTED(SKIP_OLD_JOURNALS)) return;
    keep(&panel->left, from);
    panel->left_until_ns = at->now_ns + dkv_ns_of_ms(DKV_JOURNAL_MS);
}

void dkv_panel_settle(dkv_panel *panel, const dkv_moment *at, dkv_placement *placement) {
    if (!reads_as_before(placement)) panel->since = dkv_latest_issued(at);
    panel->takes_part = true;
    if (!DKV_PLANTED(KEEP_PANEL)) keep(&panel->settled, placement);
}

void dkv_panel_tick(dkv_panel *panel, const dkv_moment *at) {
    if (panel->left && at->now_ns >= panel->left_until_ns) keep(&panel->left, NULL);
}

void dkv_panel_free(dkv_panel *panel) {
    keep(&panel->settled, NULL);
    keep(&panel->left, NULL);
}

/* ---- doubts ---- */

static uint32_t *holds_of(dkv_panel *panel, uint64_t epoch) {
    return epoch == panel->epoch ? &panel->holds : &panel->earlier_holds;
}

void dkv_panel_hold(dkv_panel *panel, uint64_t epoch) {
    if (epoch) ++*holds_of(panel, epoch);
}

void dkv_panel_release(dkv_panel *panel, uint64_t epoch) {
    if (epoch) --*holds_of(panel, epoch);
}

/* The places in `to` of those replicas in `from` that have these places. */
static uint16_t places_in(const dkv_replicas *to, const dkv_replicas *from, unsigned places) {
    unsigned found = 0;
    for (unsigned i = 0; i < from->n; i++) {
        for (unsigned k = 0; places >> i & 1 && k < to->n; k++)
            found |= (unsigned)(to->list[k] == from->list[i]) << k;
    }
    return (uint16_t)found;
}

/* Lists the panel first, as the masks of shown.h expect. False if it is neither of the two sets. */
static bool put_first(const dkv_placement *settled, uint64_t token, dkv_replicas *replicas) {
    dkv_replicas panel, now = *replicas;
    dkv_placement_find(settled, token, &panel);
    unsigned n = (unsigned)__builtin_popcount(panel.reads);
    uint16_t places = places_in(&now, &panel, panel.reads);
    if ((places != now.reads && places != now.others) || __builtin_popcount(places) != (int)n)
        return false;
    memcpy(replicas->list, panel.list, n * sizeof *panel.list);
    for (unsigned i = 0; i < now.n; i++) {
        if (!(places >> i & 1)) replicas->list[n++] = now.list[i];
    }
    replicas->reads = panel.reads;
    replicas->others = places_in(replicas, &now, places == now.reads ? now.others : now.reads);
    return true;
}

bool dkv_panel_find(const dkv_replica *replica, const dkv_trace_body *trace, bool is_held,
                    dkv_replicas *out) {
    const dkv_panel *panel = &replica->coordinator->recall.panel;
    dkv_placement_find(replica->options.placement, trace->token, out);
    bool is_recent = trace->start >= panel->since && !(trace->from.hlc & DKV_HLC_FAR);
    bool may_vouch = dkv_has(replica->options.features->level, DKV_FEATURE_PANELS) &&
                     (is_held || is_recent || DKV_PLANTED(VOUCH_FOR_PAST));
    if (DKV_PLANTED(NEVER_VOUCH)) may_vouch = false;
    if (may_vouch && panel->settled && put_first(panel->settled, trace->token, out)) return true;
    if (out->reads == out->others) return may_vouch && !panel->settled;
    out->reads = 0;
    return false;
}

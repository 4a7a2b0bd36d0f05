/* The last step of a campaign: chooses its drills (drill.h). */
#include "base/err.h"
#include "campaign/drills/drill.h"

#define SALT 0x5CE2E
#define EACH 16u /* each sixteenth campaign has the drills of sizes, or of one feature */
#define START_NS (5000 * MS)

/* These come last, because they leave their feature on. */
static dkv_drill_steps *const features[EACH] = {
    [1] = dkv_drills_settings, [5] = dkv_drills_caches,         [7] = dkv_drills_expired,
    [9] = dkv_drills_tracking, [13] = dkv_drills_notifications,
};

/* The check of the disks has switched all machines off. Returns whether the cluster has all
 * features afterwards. */
static bool start(dkv_drill *s) {
    DKV_EACH_MEMBER(m, dkv_world_machines(s->world)) {
        int err = dkv_world_is_member(s->world, m) ? dkv_world_start(s->world, m) : DKV_OK;
        DKV_DRILL_CHECK(s, !err, FALSE_ALARM, NO_OP, "node %u does not start", m);
    }
    if (!dkv_drill_run(s, START_NS)) return false;
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        const dkv_node *node = dkv_world_node(s->world, m);
        if (!node || !dkv_has(dkv_node_feature_level(node), DKV_FEATURE_HEAVY)) return false;
    }
    return true;
}

bool dkv_campaign_play_drills(campaign *c, int *err, dkv_violation *out) {
    dkv_drill s = {.c = c, .world = c->world, .rand = {c->seed ^ SALT}, .out = out};
    s.err = err;
    bool has_sizes = c->seed % EACH == 0, has_heavy = dkv_world_has_heavy(c->world);
    dkv_drill_steps *last = features[c->seed % EACH];
    if (!has_sizes && !last && !c->has_sets && !c->queues && !has_heavy && !c->is_calm) return true;
    /* Otherwise horizons would outrun the timers. */
    if (last == dkv_drills_expired) dkv_world_forget_as_usual(c->world);
    if (dkv_campaign_any_damage(c) || c->starts_empty || !start(&s)) return !s.has_failed;
    if (has_sizes) dkv_drills_sizes(&s);
    if (c->has_sets) dkv_drills_sets(&s);
    if (c->queues) dkv_drills_parking(&s);
    if (has_heavy) dkv_drills_heavy(&s);
    if (c->is_calm && !has_heavy) { /* tiny limits would split their requests */
        dkv_drills_costs(&s);
        dkv_drills_reads(&s);
    }
    if (c->queues) dkv_drills_reserve(&s);
    if (last) last(&s);
    return !s.has_failed;
}

/* The last step of a campaign: chooses its drills (drill.h). */
#include "base/err.h"
#include "campaign/drill.h"

#define SALT 0x5CE2E
#define SIZES_EACH 16u /* each sixteenth campaign has those drills */
#define START_NS (5000 * MS)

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
    bool has_sizes = c->seed % SIZES_EACH == 0, has_heavy = dkv_world_has_heavy(c->world);
    bool has_tracking = c->seed % SIZES_EACH == 9;
    bool has_notifications = c->seed % SIZES_EACH == 13;
    bool has_settings = c->seed % SIZES_EACH == 1;
    bool has_caches = c->seed % SIZES_EACH == 5, has_expired = c->seed % SIZES_EACH == 7;
    if (!has_sizes && !has_tracking && !has_caches && !has_expired && !has_settings &&
        !has_notifications && !c->has_sets && !c->queues && !has_heavy && !c->is_calm)
        return true;
    if (has_expired) dkv_world_forget_as_usual(c->world); /* or horizons would outrun the timers */
    if (dkv_campaign_any_damage(c) || c->starts_empty || !start(&s)) return !s.has_failed;
    if (has_sizes) dkv_drills_sizes(&s);
    if (c->has_sets) dkv_drills_sets(&s);
    if (c->queues) dkv_drills_parking(&s);
    if (has_heavy) dkv_drills_heavy(&s);
    if (c->is_calm && !has_heavy) { /* tiny limits would split their requests */
        dkv_drills_costs(&s);
        dkv_drills_reads(&s);
    }
    if (has_settings) dkv_drills_settings(&s);
    if (has_caches) dkv_drills_caches(&s);
    if (has_notifications) dkv_drills_notifications(&s); /* it leaves them on */
    if (has_expired) dkv_drills_expired(&s);             /* likewise */
    if (has_tracking) dkv_drills_tracking(&s); /* last, because its nodes go on following */
    return !s.has_failed;
}

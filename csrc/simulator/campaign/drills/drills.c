/* The last step of a campaign: chooses its drills (drill.h). */
#include "base/err.h"
#include "campaign/drills/drill.h"

#define SALT 0x5CE2E
#define START_NS (5000 * MS)
#define STARTS_MAX 24u /* times START_NS, for repairs */

/* In the order in which they are played. Some leave settings or libraries behind. */
static const struct {
    dkv_part part;
    dkv_drill_steps *play;
} rows[] = {
    {DKV_PART_SIZE_DRILLS, dkv_drills_sizes},
    {DKV_PART_SETS, dkv_drills_races},
    {DKV_PART_SETS, dkv_drills_sets},
    {DKV_PART_SETS, dkv_drills_fresh},
    {DKV_PART_SETS, dkv_drills_outvoted},
    {DKV_PART_SETS, dkv_drills_suspicion},
    {DKV_PART_QUEUES, dkv_drills_parking},
    {DKV_PART_HEAVY, dkv_drills_heavy},
    {DKV_PART_QUEUES, dkv_drills_reserve},
    {DKV_PART_QUEUES, dkv_drills_jobs},
    {DKV_PART_TRANSACTIONS, dkv_drills_spread},
    {DKV_PART_NOTIFICATION_DRILLS, dkv_drills_notifications},
    {DKV_PART_EXPIRY_DRILLS, dkv_drills_expired},
    {DKV_PART_TRACKING_DRILLS, dkv_drills_tracking},
    {DKV_PART_CACHE_DRILLS, dkv_drills_caches},
    {DKV_PART_SETTINGS_DRILLS, dkv_drills_settings},
    {DKV_PART_NOTIFICATION_DRILLS, dkv_drills_messages},
    {DKV_PART_SETS, dkv_drills_races_in_changes}, /* leaves other members behind */
};

#define ROWS (sizeof rows / sizeof *rows)

static bool has_drills(const campaign *c) {
    for (size_t i = 0; i < ROWS; i++) {
        if (has_part(c, rows[i].part)) return true;
    }
    return c->is_calm || c->single.is_timed;
}

static void count(campaign *c, bool are_skipped) {
    dkv_excused one = {0};
    dkv_excused_note(&one, DKV_EXCUSE_SKIPPED_DRILLS, are_skipped);
    dkv_excuses_add(&c->of_drills, one);
}

void dkv_campaign_skip_drills(campaign *c) {
    if (has_drills(c)) count(c, true);
}

static bool is_in_sync(const dkv_world *world) {
    DKV_EACH_MEMBER(m, dkv_world_map(world)) {
        const dkv_node *node = dkv_world_node(world, m);
        dkv_node_status status = {0};
        if (node) dkv_node_status_get(node, &status);
        if (!status.in_sync) return false;
    }
    return true;
}

/* Whether all nodes are in sync, and have all features. */
static bool is_ready(const dkv_world *world) {
    if (!is_in_sync(world)) return false;
    DKV_EACH_MEMBER(m, dkv_world_map(world)) {
        if (!dkv_has(dkv_node_feature_level(dkv_world_node(world, m)), DKV_FEATURE_HEAVY))
            return false;
    }
    return true;
}

/* Restarts the cluster with ample room, and with stores that survive the kills of drills. Returns
 * whether it gets ready. */
static bool start(dkv_drill *s, bool must_heal) {
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        dkv_world_kill(s->world, m);
        dkv_world_limit_index(s->world, m, 0);
        dkv_world_capacity(s->world, m, 0);
    }
    if (s->c->starts_empty) dkv_world_set_durability(s->world, DKV_DURABILITY_ALWAYS);
    /* Otherwise horizons would outrun the timers. */
    if (has_part(s->c, DKV_PART_EXPIRY_DRILLS) || s->c->single.is_timed)
        dkv_world_forget_as_usual(s->world);
    DKV_EACH_MEMBER(m, dkv_world_machines(s->world)) {
        int err = dkv_world_is_member(s->world, m) ? dkv_world_start(s->world, m) : DKV_OK;
        DKV_DRILL_CHECK(s, !err, FALSE_ALARM, NO_OP, "node %u does not start", m);
    }
    for (unsigned i = 0; i < STARTS_MAX && dkv_drill_run(s, START_NS); i++) {
        if (is_ready(s->world)) return true;
    }
    DKV_DRILL_CHECK(s, is_in_sync(s->world) || !must_heal, NOT_CONVERGED, NO_OP,
                    "the cluster does not get in sync after a restart");
    return false;
}

bool dkv_campaign_play_drills(campaign *c, bool must_heal, int *err, dkv_violation *out) {
    dkv_drill s = {.c = c, .world = c->world, .rand = {c->seed ^ SALT}, .out = out};
    s.err = err;
    if (has_part(c, DKV_PART_FOUNDER_DRILLS)) dkv_drills_founder(&s);
    if (has_part(c, DKV_PART_TWIN_DRILLS) && !s.has_failed) dkv_drills_twins(&s);
    if (has_part(c, DKV_PART_ABSENCE_DRILLS) && !s.has_failed) dkv_drills_absence(&s);
    if (s.has_failed || !has_drills(c)) return !s.has_failed;
    bool has_started = start(&s, must_heal);
    count(c, !has_started);
    if (!has_started) return !s.has_failed;
    if (c->is_calm && !has_part(c, DKV_PART_HEAVY)) { /* tiny limits would split their requests */
        dkv_drills_costs(&s);
        dkv_drills_reads(&s);
    }
    if (c->single.is_timed) dkv_drills_one_fault(&s);
    for (size_t i = 0; i < ROWS; i++) {
        if (has_part(c, rows[i].part)) rows[i].play(&s);
    }
    return !s.has_failed;
}

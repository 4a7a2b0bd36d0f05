#include "campaign/checks/failures.h"

#include <assert.h>

#define CLOCK_LASTS_NS (DKV_BEGIN_MS * 1000000LL) /* versions of a wrong clock stay ahead */

static bool has_reach(const dkv_world *world, uint16_t by, uint16_t peer, dkv_reach reach) {
    const dkv_node *node = dkv_world_node(world, by);
    return node && peer < dkv_node_map(node)->n_numbers && dkv_node_reach(node, peer) == reach;
}

static bool is_taken_for_dead(const dkv_world *world, uint16_t by, uint16_t peer) {
    return has_reach(world, by, peer, DKV_REACH_DOWN);
}

static bool has_recovered(const dkv_failures *f, const dkv_world *world, uint16_t node) {
    dkv_node_status status;
    dkv_node_status_get(dkv_world_node(world, node), &status);
    DKV_EACH_MEMBER(other, dkv_world_map(world)) {
        if (other == node || f->faulty_ns[other] >= f->looked_ns) continue;
        if (is_taken_for_dead(world, other, node)) return false;
    }
    return status.in_sync && status.caught_up &&
           !dkv_store_is_almost_full(dkv_node_store(dkv_world_node(world, node)));
}

/* It has found damage on its disk, or does not know tickets. */
static bool is_impaired(const dkv_world *world, uint16_t node) {
    const dkv_node *running = dkv_world_node(world, node);
    if (!dkv_has(dkv_node_feature_level(running), DKV_FEATURE_TICKETS)) return true;
    return dkv_world_damaged_at(world, node) > dkv_world_wiped_at(world, node) &&
           !dkv_trust_in_sync(dkv_node_trust(running));
}

/* A node or link has a fault now. `failed_ns`: when it had last failed before. */
static void note_relapse(dkv_failures *f, uint16_t a, uint16_t b, int64_t failed_ns) {
    if (failed_ns < f->looked_ns) f->relapsed_ns[a][b] = failed_ns;
}

static void look_at_node(dkv_failures *f, const dkv_world *world, uint16_t node) {
    int64_t now = dkv_world_now(world);
    dkv_sim_fault fault = dkv_world_node_fault(world, node, f->looked_ns);
    bool has_run = dkv_world_steps(world, node) > 0;
    if (dkv_world_condition(world, node).clock_ms) f->clock_ns[node] = now;
    if (fault == DKV_SIM_SLOW) f->slow_ns = now;
    bool has_wrong_time = f->clock_ns[node] && now < f->clock_ns[node] + CLOCK_LASTS_NS;
    if (has_wrong_time || !dkv_world_is_member(world, node) ||
        !dkv_world_node_is_sound(world, node))
        f->unsound_ns[node] = now;
    if (!dkv_world_is_member(world, node)) {
        f->faulty_ns[node] = now; /* for its own clients */
    } else if (fault || has_wrong_time) {
        f->faulty_ns[node] = now;
        note_relapse(f, node, node, f->node_ns[node]);
        if (has_run) f->node_ns[node] = now;
    } else if (is_impaired(world, node) ||
               (f->node_ns[node] == f->looked_ns && !has_recovered(f, world, node))) {
        f->node_ns[node] = now;
    }
}

/* Whether the link has worked so long after the last faults of its ends that these cannot explain
 * a silence. */
static bool has_outlasted_faults(const dkv_failures *f, uint16_t a, uint16_t b) {
    int64_t heard_ns = f->up_ns[a][b] - f->silence_ns;
    return heard_ns > f->faulty_ns[a] && heard_ns > f->faulty_ns[b];
}

static void look_at_link(dkv_failures *f, const dkv_world *world, uint16_t a, uint16_t b) {
    int64_t now = dkv_world_now(world), *link_ns = &f->link_ns[a][b];
    dkv_sim_fault fault = dkv_world_link_fault(world, a, b);
    if (fault == DKV_SIM_SLOW) f->slow_ns = now;
    if (fault) note_relapse(f, a, b, *link_ns);
    if (has_reach(world, a, b, DKV_REACH_UP) && has_reach(world, b, a, DKV_REACH_UP))
        f->up_ns[a][b] = now;
    bool may_seem_dead =
        f->has_delays || *link_ns == f->looked_ns || f->broken_ns[0] >= f->looked_ns || f->lossy_ns;
    if (f->node_ns[a] == now || f->node_ns[b] == now)
        may_seem_dead = f->has_delays && has_outlasted_faults(f, a, b);
    if (fault ||
        (may_seem_dead && (is_taken_for_dead(world, a, b) || is_taken_for_dead(world, b, a)))) {
        *link_ns = now;
    }
}

void dkv_failures_look(dkv_failures *f, const dkv_world *world) {
    int64_t now = dkv_world_now(world);
    uint16_t n = dkv_world_machines(world)->n_numbers;
    dkv_sim_counts counts = dkv_world_counts(world);
    assert(n <= DKV_FAILURES_NODES);
    if (counts.disturbed > f->counts.disturbed) f->lossy_ns = now;
    for (; f->counts.broken < counts.broken; f->counts.broken++) {
        f->broken_ns[1] = f->broken_ns[0];
        f->broken_ns[0] = now;
    }
    f->counts = counts;
    for (uint16_t node = 0; node < n; node++) look_at_node(f, world, node);
    for (uint16_t a = 0; a < n; a++) {
        for (uint16_t b = a + 1; b < n; b++) look_at_link(f, world, a, b);
    }
    f->looked_ns = now;
}

static bool is_since(int64_t ns, int64_t since_ns) {
    return ns && ns >= since_ns;
}

unsigned dkv_failures_count(const dkv_failures *f, uint32_t nodes, int64_t since_ns) {
    unsigned count = 0;
    nodes &= (1u << DKV_FAILURES_NODES) - 1;
    for (unsigned i = 0; i < 2; i++) count += is_since(f->broken_ns[i], since_ns);
    for (unsigned a = 0; a < DKV_FAILURES_NODES; a++) {
        if (!(nodes >> a & 1) || !is_since(f->node_ns[a], since_ns)) continue;
        nodes &= ~(1u << a);
        count++;
    }
    for (unsigned a = 0; nodes >> a; a++) {
        for (unsigned b = a + 1; nodes >> a & 1 && nodes >> b; b++) {
            count += nodes >> b & 1 && is_since(f->link_ns[a][b], since_ns);
        }
    }
    return count;
}

bool dkv_failures_relapsed(const dkv_failures *f, uint32_t nodes, int64_t since_ns) {
    for (unsigned a = 0; a < DKV_FAILURES_NODES; a++) {
        for (unsigned b = a; nodes >> a & 1 && b < DKV_FAILURES_NODES; b++) {
            if (nodes >> b & 1 && f->relapsed_ns[a][b] > since_ns) return true;
        }
    }
    return false;
}

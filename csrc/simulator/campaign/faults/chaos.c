#include "campaign/faults/chaos.h"

#include <stdlib.h>

#include "base/err.h"
#include "sim/operator.h"

#define MS 1000000LL
#define LAST_FLIPS 4 /* bits flipped on each disk after all other faults have ended */

static int64_t between(dkv_chaos *chaos, int64_t min, int64_t max) {
    return min + (int64_t)dkv_rand_below(&chaos->rand, (uint64_t)(max - min) + 1);
}

static bool one_in(dkv_chaos *chaos, uint64_t n) {
    return dkv_rand_below(&chaos->rand, n) == 0;
}

/* Faults that excuse losses are rare, so most campaigns are strict. Some campaigns use few kinds of
 * faults: a restarted node compares everything and thereby repairs earlier mistakes, which would
 * hide them. */
uint32_t dkv_chaos_choose(dkv_rand *rand, uint32_t allowed) {
    uint32_t chosen = 0;
    uint64_t few = dkv_rand_below(rand, 4) == 0 ? 4 : 1;
    dkv_rand other = {rand->state ^ DKV_FAULT_CHANGE}; /* so that other campaigns stay the same */
    if (dkv_rand_below(&other, 4) == 0) {
        chosen |= 1u << DKV_FAULT_CHANGE;
        if (dkv_rand_below(&other, 4) == 0) chosen |= 1u << DKV_FAULT_REGISTRY;
    }
    if (dkv_rand_below(&other, 6) == 0) chosen |= 1u << DKV_FAULT_UPGRADE;
    if (chosen >> DKV_FAULT_CHANGE & 1 && dkv_rand_below(&other, 2))
        chosen |= 1u << DKV_FAULT_DEATH;
    uint64_t restarts = dkv_rand_below(&other, 20); /* alone, or among other faults */
    if (restarts < 5) chosen |= 1u << DKV_FAULT_RESTART;
    for (dkv_fault fault = 0; fault < DKV_FAULT_CHANGE; fault++) {
        bool excuses = fault >= DKV_FAULT_FLIP;
        bool is_rare = fault == DKV_FAULT_DATAGRAM || fault == DKV_FAULT_BLACKOUT ||
                       fault == DKV_FAULT_FOREIGN;
        uint64_t of = few * (excuses ? 6 : is_rare ? 8 : 2);
        if (dkv_rand_below(rand, of) == 0) chosen |= 1u << fault;
    }
    if (restarts == 0) chosen = 1u << DKV_FAULT_RESTART;
    chosen &= allowed;
    return chosen || allowed == DKV_FAULTS_ALL ? chosen : allowed;
}

uint32_t dkv_chaos_choose_few(dkv_rand *rand, uint64_t n) {
    uint32_t chosen = 0;
    for (uint64_t left = n; left > 0;) {
        uint64_t kind = dkv_rand_below(rand, DKV_FAULTS);
        bool excuses = kind >= DKV_FAULT_FLIP && kind < DKV_FAULT_CHANGE;
        if (chosen >> kind & 1 || (excuses && dkv_rand_below(rand, 2))) continue;
        chosen |= 1u << kind;
        left--;
    }
    return chosen;
}

int dkv_chaos_init(dkv_chaos *chaos, dkv_world *world, uint32_t chosen, int64_t length_ns,
                   uint64_t seed) {
    *chaos = (dkv_chaos){.world = world, .rand.state = seed, .plans.state = ~seed};
    chaos->n_nodes = dkv_world_machines(world)->n_numbers;
    dkv_deaths_init(&chaos->deaths, world, seed);
    chaos->restart_at = calloc(chaos->n_nodes, sizeof *chaos->restart_at);
    if (!chaos->restart_at) return DKV_ERR_NO_MEMORY;
    /* The simulated network, campaign/faults/upgrades.c and campaign/faults/restarts.c inject
     * these. */
    chaos->faults = chosen & ~(1u << DKV_FAULT_BREAK | 1u << DKV_FAULT_DATAGRAM |
                               1u << DKV_FAULT_UPGRADE | 1u << DKV_FAULT_RESTART);
    chaos->pause_ns =
        one_in(chaos, 4) ? between(chaos, 10 * MS, 100 * MS) : between(chaos, 100 * MS, 2000 * MS);
    chaos->next_ns = chaos->faults ? between(chaos, 0, 2 * chaos->pause_ns) % length_ns : INT64_MAX;
    return DKV_OK;
}

void dkv_chaos_free(dkv_chaos *chaos) {
    free(chaos->restart_at);
}

/* ---- the end of a fault ---- */

/* How long a fault lasts: mostly less than the nodes' timeouts, sometimes more. */
static int64_t duration(dkv_chaos *chaos) {
    return one_in(chaos, 3) ? between(chaos, 500 * MS, 4000 * MS) : between(chaos, MS, 500 * MS);
}

static void end_in(dkv_chaos *chaos, int64_t ns, dkv_fault fault, uint16_t node, uint16_t peer) {
    if (chaos->n_active == DKV_CHAOS_ACTIVE_MAX) return;
    chaos->active[chaos->n_active++] =
        (dkv_chaos_active){dkv_world_now(chaos->world) + ns, fault, node, peer};
}

static void end_later(dkv_chaos *chaos, dkv_fault fault, uint16_t node, uint16_t peer) {
    end_in(chaos, duration(chaos), fault, node, peer);
}

/* The disk of a stopped node is gone. The operator declares the node lost to all running nodes, and
 * repeats this until all of them accept it or the node is back with an empty disk. */
static void declare_lost(dkv_chaos *chaos, uint16_t node) {
    bool all_know = true;
    char why[DKV_DETAIL_MAX];
    if (dkv_world_is_running(chaos->world, node) || !dkv_world_is_member(chaos->world, node))
        return;
    dkv_world_wipe(chaos->world, node);
    for (uint16_t i = 0; i < chaos->n_nodes; i++) {
        if (!dkv_world_is_running(chaos->world, i)) continue;
        all_know &= dkv_world_declare_lost(chaos->world, i, node, why) == DKV_OK;
    }
    if (!all_know) end_in(chaos, 300 * MS, DKV_FAULT_DECLARE_LOST, node, 0);
}

/* The node starts again with the copy of its disk that was made when the fault began. */
static void restore_disk(dkv_chaos *chaos, uint16_t node) {
    dkv_world_kill(chaos->world, node);
    dkv_world_restore_disk(chaos->world, node);
}

static bool may_lose_disks(const dkv_chaos *chaos) {
    return chaos->faults >> DKV_FAULT_WIPE & 1 || chaos->faults >> DKV_FAULT_DECLARE_LOST & 1;
}

static void kill_for(dkv_chaos *chaos, uint16_t node, int64_t away_ns) {
    dkv_world_kill(chaos->world, node);
    chaos->restart_at[node] = dkv_world_now(chaos->world) + away_ns;
}

static void replace_disk(dkv_chaos *chaos, uint16_t node, int64_t away_ns) {
    kill_for(chaos, node, away_ns);
    dkv_world_wipe(chaos->world, node);
}

static void end_fault(dkv_chaos *chaos, const dkv_chaos_active *r) {
    switch (r->fault) {
    case DKV_FAULT_PAUSE: dkv_world_resume(chaos->world, r->node); break;
    case DKV_FAULT_SLOW_CPU: dkv_world_slow_cpu(chaos->world, r->node, 0); break;
    case DKV_FAULT_PARTITION: dkv_world_heal(chaos->world); break;
    case DKV_FAULT_ONE_WAY:
        if (r->peer == r->node) dkv_world_firewall(chaos->world, r->node, false);
        dkv_world_uncut(chaos->world, r->node, r->peer);
        break;
    case DKV_FAULT_SLOW_LINK:
        dkv_world_slow_path(chaos->world, r->node, r->peer, &(dkv_path){0});
        break;
    case DKV_FAULT_SKEW: dkv_world_skew(chaos->world, r->node, 0); break;
    case DKV_FAULT_SLOW_DISK: dkv_world_slow_disk(chaos->world, r->node, 0, 0); break;
    case DKV_FAULT_CAPACITY: dkv_world_capacity(chaos->world, r->node, 0); break;
    case DKV_FAULT_DECLARE_LOST: declare_lost(chaos, r->node); break;
    case DKV_FAULT_ROLL_BACK: restore_disk(chaos, r->node); break;
    case DKV_FAULT_WIPE:
        kill_for(chaos, r->peer, 3000 * MS);
        replace_disk(chaos, r->node, MS);
        break;
    case DKV_FAULT_CHANGE:
        dkv_operator_act(chaos->world, &chaos->rand, may_lose_disks(chaos));
        break;
    case DKV_FAULT_REGISTRY: dkv_world_registry_fail(chaos->world, DKV_REGISTRY_WORKS); break;
    default: break;
    }
}

static void end_due(dkv_chaos *chaos, int64_t now) {
    unsigned kept = 0;
    for (unsigned i = 0; i < chaos->n_active; i++) {
        dkv_chaos_active r = chaos->active[i];
        if (r.end_ns <= now) {
            end_fault(chaos, &r);
        } else {
            chaos->active[kept++] = r;
        }
    }
    chaos->n_active = kept;
}

/* ---- faults ---- */

static void partition(dkv_chaos *chaos) {
    uint64_t sides = dkv_rand_next(&chaos->rand);
    for (uint16_t a = 0; a < chaos->n_nodes; a++) {
        for (uint16_t b = 0; b < chaos->n_nodes; b++) {
            if ((sides >> (a % 64) & 1) != (sides >> (b % 64) & 1)) {
                dkv_world_cut(chaos->world, a, b);
            }
        }
    }
    end_later(chaos, DKV_FAULT_PARTITION, 0, 0);
}

/* Cuts a path in one direction, or lets links open in one direction only. */
static void one_way(dkv_chaos *chaos, uint16_t node) {
    uint16_t peer = (uint16_t)dkv_rand_below(&chaos->rand, chaos->n_nodes);
    if (chaos->n_active == DKV_CHAOS_ACTIVE_MAX) return; /* the fault would not end */
    if (peer == node) dkv_world_firewall(chaos->world, node, true);
    dkv_world_cut(chaos->world, node, peer);
    end_later(chaos, DKV_FAULT_ONE_WAY, node, peer);
}

/* Pauses a process for the usual duration, or for much longer. */
static void pause(dkv_chaos *chaos, uint16_t node) {
    dkv_world_pause(chaos->world, node);
    int64_t ns = one_in(chaos, 4) ? between(chaos, 1000 * MS, 20000 * MS) : duration(chaos);
    end_in(chaos, ns, DKV_FAULT_PAUSE, node, 0);
}

/* The process handles events more slowly than they arrive, or almost. */
static void slow_cpu(dkv_chaos *chaos, uint16_t node) {
    dkv_world_slow_cpu(chaos->world, node, (uint32_t)between(chaos, 100, 20000));
    end_later(chaos, DKV_FAULT_SLOW_CPU, node, 0);
}

/* Gives a path a high latency, a low bandwidth, or both. */
static void slow_link(dkv_chaos *chaos, uint16_t node) {
    uint16_t peer = (uint16_t)dkv_rand_below(&chaos->rand, chaos->n_nodes);
    dkv_path path = {.latency = {.low_us = (uint32_t)between(chaos, 1000, 50000),
                                 .high_us = (uint32_t)between(chaos, 50000, 300000),
                                 .heavy_tail = one_in(chaos, 2)}};
    if (peer == node) return;
    if (one_in(chaos, 2)) path.bytes_per_s = (uint64_t)between(chaos, 10000, 1000000);
    if (path.bytes_per_s && one_in(chaos, 2)) path.latency = (dkv_latency){0};
    dkv_world_slow_path(chaos->world, node, peer, &path);
    end_later(chaos, DKV_FAULT_SLOW_LINK, node, peer);
}

static void slow_disk(dkv_chaos *chaos, uint16_t node) {
    uint32_t max_us = (uint32_t)between(chaos, 1000, 200000);
    uint64_t bytes_per_s = one_in(chaos, 2) ? (uint64_t)between(chaos, 100000, 10000000) : 0;
    dkv_world_slow_disk(chaos->world, node, max_us, bytes_per_s);
    end_later(chaos, DKV_FAULT_SLOW_DISK, node, 0);
}

/* Makes the disk full now or soon. */
static void limit_disk(dkv_chaos *chaos, uint16_t node) {
    uint64_t limit = (uint64_t)between(chaos, 1, 2 << 20);
    if (one_in(chaos, 3)) limit = dkv_world_disk_bytes(chaos->world, node) + 1;
    dkv_world_capacity(chaos->world, node, limit);
    end_later(chaos, DKV_FAULT_CAPACITY, node, 0);
}

static void skew(dkv_chaos *chaos, uint16_t node) {
    /* Mostly within the allowed drift; sometimes seconds off, or hours. */
    int64_t most_ms = !one_in(chaos, 4) ? 250 : one_in(chaos, 2) ? 10000 : 3 * 3600000;
    if (chaos->has_one_clock) node = 0;
    dkv_world_skew(chaos->world, node, between(chaos, -most_ms, most_ms));
    end_later(chaos, DKV_FAULT_SKEW, node, 0);
}

void dkv_chaos_skew_first(dkv_chaos *chaos, int64_t ms, int64_t ns) {
    dkv_world_skew(chaos->world, 0, ms);
    end_in(chaos, ns, DKV_FAULT_SKEW, 0, 0);
    chaos->n_faults[DKV_FAULT_SKEW]++;
}

/* Removes a disk; the node gets a new one after a while. Often another node loses its disk just
 * before: only a node that lost data has to wait for the others. */
static void lose_disk(dkv_chaos *chaos, uint16_t node) {
    uint16_t other = (uint16_t)dkv_rand_below(&chaos->rand, chaos->n_nodes);
    if (one_in(chaos, 2)) replace_disk(chaos, other, between(chaos, MS, 1000 * MS));
    replace_disk(chaos, node, between(chaos, 500 * MS, 8000 * MS));
    end_in(chaos, between(chaos, 10 * MS, 2000 * MS), DKV_FAULT_DECLARE_LOST, node, 0);
}

/* Flips a bit of the log, or bits of META or a catalog. Those are damaged only after the process
 * has ended, because a running process has their contents in memory. */
static void flip(dkv_chaos *chaos, uint16_t node) {
    dkv_world *world = chaos->world;
    if (!one_in(chaos, 4)) {
        dkv_world_flip_bit(world, node);
        return;
    }
    if (one_in(chaos, 2)) {
        dkv_world_stop(world, node);
    } else {
        dkv_world_kill(world, node);
    }
    dkv_file_kind kind = one_in(chaos, 2) ? DKV_FILE_META : DKV_FILE_CATALOG;
    for (int64_t i = between(chaos, 1, 4); i > 0; i--) dkv_world_flip_file(world, node, kind);
}

/* An operator changes the cluster. Sometimes two nodes cannot reach each other for a while before
 * that, so that they differ, and during the change. */
static void change(dkv_chaos *chaos, uint16_t node) {
    bool may_cut = chaos->faults >> DKV_FAULT_ONE_WAY & 1;
    uint16_t peer = may_cut ? (uint16_t)dkv_rand_below(&chaos->rand, chaos->n_nodes) : node;
    if (peer == node || one_in(chaos, 2)) {
        dkv_operator_act(chaos->world, &chaos->rand, may_lose_disks(chaos));
        return;
    }
    int64_t change_ns = between(chaos, 10 * MS, 1000 * MS);
    dkv_world_cut(chaos->world, node, peer);
    dkv_world_cut(chaos->world, peer, node);
    end_in(chaos, change_ns, DKV_FAULT_CHANGE, node, 0);
    end_in(chaos, change_ns + 3000 * MS, DKV_FAULT_ONE_WAY, node, peer);
    end_in(chaos, change_ns + 3000 * MS, DKV_FAULT_ONE_WAY, peer, node);
}

/* Kills a node and replaces its disk. Sometimes another one is away just before, and a third one
 * just afterwards: then a majority must not decide without what only the third one knows. No disk
 * is replaced after that, because the loss of a majority excuses everything. */
static void wipe(dkv_chaos *chaos, uint16_t node) {
    uint16_t before = (uint16_t)dkv_rand_below(&chaos->plans, chaos->n_nodes);
    if (dkv_rand_below(&chaos->plans, 2) || before == node) {
        dkv_world_kill(chaos->world, node);
        dkv_world_wipe(chaos->world, node);
        return;
    }
    int64_t away_ns = (int64_t)dkv_rand_below(&chaos->plans, 1000) * MS;
    kill_for(chaos, before, away_ns);
    uint16_t after = (uint16_t)dkv_rand_below(&chaos->plans, chaos->n_nodes);
    end_in(chaos, away_ns, DKV_FAULT_WIPE, node, after);
    chaos->faults &= ~(1u << DKV_FAULT_WIPE);
}

static void inject(dkv_chaos *chaos, dkv_fault kind, uint16_t node) {
    dkv_world *world = chaos->world;
    dkv_world_end_foreign(world, node);
    switch (kind) {
    case DKV_FAULT_KILL: dkv_world_kill(world, node); break;
    case DKV_FAULT_POWER_CUT: dkv_world_power_cut(world, node); break;
    case DKV_FAULT_BLACKOUT:
        for (uint16_t i = 0; i < chaos->n_nodes; i++) dkv_world_power_cut(world, i);
        break;
    case DKV_FAULT_STOP: dkv_world_stop(world, node); break;
    case DKV_FAULT_PAUSE: pause(chaos, node); break;
    case DKV_FAULT_SLOW_CPU: slow_cpu(chaos, node); break;
    case DKV_FAULT_PARTITION: partition(chaos); break;
    case DKV_FAULT_ONE_WAY: one_way(chaos, node); break;
    case DKV_FAULT_SLOW_LINK: slow_link(chaos, node); break;
    case DKV_FAULT_SKEW: skew(chaos, node); break;
    case DKV_FAULT_SLOW_DISK: slow_disk(chaos, node); break;
    case DKV_FAULT_CAPACITY: limit_disk(chaos, node); break;
    case DKV_FAULT_SYNC_ERROR: dkv_world_fail_syncs(world, node, 1); break;
    case DKV_FAULT_READ_ERROR:
        dkv_world_fail_reads(world, node, (uint32_t)between(chaos, 1, 4));
        break;
    case DKV_FAULT_FOREIGN: dkv_world_start_foreign(world, node); break;
    case DKV_FAULT_FLIP: flip(chaos, node); break;
    case DKV_FAULT_UNREADABLE: dkv_world_make_unreadable(world, node); break;
    case DKV_FAULT_WIPE: wipe(chaos, node); break;
    case DKV_FAULT_LOSE_FILE:
        dkv_world_kill(world, node);
        dkv_world_lose_file(world, node);
        break;
    case DKV_FAULT_ROLL_BACK:
        dkv_world_copy_disk(world, node);
        end_in(chaos, between(chaos, 10 * MS, 5000 * MS), DKV_FAULT_ROLL_BACK, node, 0);
        break;
    case DKV_FAULT_DECLARE_LOST: lose_disk(chaos, node); break;
    case DKV_FAULT_CHANGE: change(chaos, node); break;
    case DKV_FAULT_DEATH: dkv_deaths_plan(&chaos->deaths); break;
    case DKV_FAULT_REGISTRY:
        dkv_world_registry_fail(world, one_in(chaos, 2) ? DKV_REGISTRY_DOWN : DKV_REGISTRY_MUTE);
        end_later(chaos, DKV_FAULT_REGISTRY, node, 0);
        break;
    default: break;
    }
    chaos->n_faults[kind]++;
}

void dkv_chaos_inject_one(dkv_chaos *chaos, dkv_fault kind, uint16_t node, uint16_t peer) {
    int64_t ns = one_in(chaos, 2) ? between(chaos, 1500 * MS, 3500 * MS) : duration(chaos);
    if (kind == DKV_FAULT_ONE_WAY) {
        dkv_world_cut(chaos->world, node, peer);
        if (one_in(chaos, 2)) dkv_world_cut(chaos->world, peer, node);
        end_in(chaos, ns, kind, node, peer);
        end_in(chaos, ns, kind, peer, node);
    } else if (kind == DKV_FAULT_PAUSE) {
        dkv_world_pause(chaos->world, node);
        end_in(chaos, ns, kind, node, 0);
    } else if (kind == DKV_FAULT_POWER_CUT) {
        dkv_world_power_cut(chaos->world, node);
        chaos->restart_at[node] = dkv_world_now(chaos->world) + ns;
    } else {
        dkv_world_kill(chaos->world, node);
        if (kind == DKV_FAULT_WIPE) dkv_world_wipe(chaos->world, node);
    }
    chaos->n_faults[kind]++;
}

static void inject_random(dkv_chaos *chaos) {
    dkv_fault kind;
    if (!chaos->faults) return;
    unsigned kinds = DKV_FAULT_CHANGE; /* the last kinds do not change the choice of the others */
    while (kinds < DKV_FAULTS && chaos->faults >> kinds) kinds++;
    do {
        kind = (dkv_fault)dkv_rand_below(&chaos->rand, kinds);
    } while (!(chaos->faults >> kind & 1));
    inject(chaos, kind, (uint16_t)dkv_rand_below(&chaos->rand, chaos->n_nodes));
}

/* ---- watching over processes ---- */

/* Starts a process. If the store cannot be opened because of injected damage, replaces the disk. */
static bool restart(dkv_chaos *chaos, uint16_t node, dkv_violation *out) {
    int err = dkv_world_start(chaos->world, node);
    if (!err || err == DKV_ERR_NO_SPACE || err == DKV_ERR_IO) return true;
    if (err == DKV_ERR_PROTOCOL &&
        dkv_world_installed(chaos->world, node) < DKV_FEATURE_LEVEL_MAX) {
        dkv_world_install(chaos->world, node, DKV_FEATURE_LEVEL_MAX);
        return true;
    }
    if (dkv_world_damaged_at(chaos->world, node) >= 0) {
        dkv_world_wipe(chaos->world, node);
        return true;
    }
    return dkv_check_fail(out, DKV_RULE_FALSE_ALARM, DKV_CHECK_NO_OP, DKV_CHECK_NO_OP,
                          "node %u does not start, though its disk is undamaged: %s", node,
                          dkv_err_name(err));
}

static bool restart_due(dkv_chaos *chaos, int64_t now, dkv_violation *out) {
    for (uint16_t node = 0; node < chaos->n_nodes; node++) {
        int64_t *at = &chaos->restart_at[node];
        if (dkv_world_is_running(chaos->world, node) || !dkv_world_is_member(chaos->world, node)) {
            *at = 0;
        } else if (dkv_deaths_has_died(&chaos->deaths, node)) {
            continue;
        } else if (*at == 0) {
            *at = now + duration(chaos);
        } else if (*at <= now) {
            *at = 0;
            if (!restart(chaos, node, out)) return false;
        }
    }
    return true;
}

bool dkv_chaos_act(dkv_chaos *chaos, dkv_violation *out) {
    int64_t now = dkv_world_now(chaos->world);
    end_due(chaos, now);
    dkv_deaths_act(&chaos->deaths);
    if (!restart_due(chaos, now, out)) return false;
    if (now >= chaos->next_ns) {
        inject_random(chaos);
        chaos->next_ns = now + between(chaos, 0, 2 * chaos->pause_ns);
    }
    return true;
}

void dkv_chaos_end(dkv_chaos *chaos) {
    chaos->next_ns = INT64_MAX;
    for (unsigned i = 0; i < chaos->n_active; i++) chaos->active[i].end_ns = 0;
    end_due(chaos, 0);
    dkv_deaths_end(&chaos->deaths);
    dkv_world_heal(chaos->world);
    dkv_world_set_net(chaos->world, &(dkv_net_options){0});
    for (uint16_t node = 0; node < chaos->n_nodes; node++) {
        dkv_world_end_foreign(chaos->world, node);
        dkv_world_resume(chaos->world, node);
        dkv_world_slow_cpu(chaos->world, node, 0);
        dkv_world_skew(chaos->world, node, 0);
        dkv_world_slow_disk(chaos->world, node, 0, 0);
        dkv_world_capacity(chaos->world, node, 0);
        dkv_world_fail_syncs(chaos->world, node, 0);
        dkv_world_fail_reads(chaos->world, node, 0);
        bool flips = chaos->faults >> DKV_FAULT_FLIP & 1;
        for (int i = 0; flips && i < LAST_FLIPS; i++) dkv_world_flip_bit(chaos->world, node);
        if (chaos->faults >> DKV_FAULT_UNREADABLE & 1)
            dkv_world_make_unreadable(chaos->world, node);
    }
}

/* A cluster grows, and then the nodes with which it began lose their disks (node/origin.h). Few
 * campaigns begin small enough, so this drill makes a world of its own. */
#include <stdio.h>

#include "base/err.h"
#include "campaign/drills/drill.h"

#define SALT 0xF0DE
#define KEYS 8u
#define COUNT 1000
#define STEP_NS (100 * MS)
#define STEPS_MAX 600u

static int make_world(dkv_drill *s, uint16_t founders, uint16_t spares) {
    uint32_t indices[] = {0, 1, 2, 3};
    dkv_cluster_map *map = NULL;
    int err = dkv_cluster_map_new("grown", (uint8_t)founders, &map);
    for (int i = 1; !err && i <= founders + spares; i++) {
        char id[16];
        snprintf(id, sizeof id, "n%d", i);
        dkv_member member = {.id = id, .token_indices = indices, .n_token_indices = 4};
        err = dkv_cluster_map_add(map, &member);
    }
    dkv_world_options options = {.seed = dkv_rand_next(&s->rand), .map = map, .spares = spares};
    if (!err) err = dkv_world_new(&options, &s->world);
    dkv_cluster_map_del(map);
    return err;
}

/* Asks the first node to add all other machines. */
static void ask_to_grow(dkv_drill *s) {
    dkv_cluster_map *map;
    if (!dkv_drill_goes_on_if(s, !dkv_cluster_map_clone(dkv_world_machines(s->world), &map)))
        return;
    map->epoch = 2;
    map->replication = 3;
    dkv_world_ask_change(s->world, 0, map);
    dkv_cluster_map_del(map);
    dkv_drill_run(s, STEP_NS);
}

static bool is_whole(const dkv_world *world) {
    const dkv_cluster_map *map = dkv_world_map(world);
    DKV_EACH_MEMBER(m, dkv_world_machines(world)) {
        const dkv_node *node = dkv_world_node(world, m);
        if (!node || dkv_node_map(node)->epoch != map->epoch) return false;
        if (!dkv_trust_in_sync(dkv_node_trust(node))) return false;
    }
    return map->move == DKV_MOVE_NONE;
}

/* Starts the nodes that do not run, as their supervisors would. */
static void await_whole(dkv_drill *s) {
    for (unsigned i = 0; !is_whole(s->world) && dkv_drill_run(s, STEP_NS); i++) {
        DKV_EACH_MEMBER(m, dkv_world_machines(s->world)) dkv_world_start(s->world, m);
        DKV_DRILL_CHECK(s, i < STEPS_MAX, NOT_CONVERGED, NO_OP,
                        "the founder's cluster does not get in sync");
    }
}

/* Adds to each counter. `expected` is their new value; 0: the requests may fail. */
static void add_to_all(dkv_drill *s, uint16_t via, int by, int expected) {
    for (unsigned key = 0; key < KEYS; key++) {
        char text[32];
        snprintf(text, sizeof text, "INCRBY $%u %d", key, by);
        dkv_request form = {.op = DKV_OP_COMMAND, .level = DKV_LEVEL_ALL};
        uint64_t op = dkv_drill_send(s, via, form, text);
        if (!dkv_drill_await(s, op) || !expected) continue;
        const dkv_sim_result *result = &dkv_drill_op(s, op)->result;
        DKV_DRILL_CHECK(s, !result->err, UNAVAILABLE, NO_OP, "the founder's cluster says: %s",
                        result->detail);
        DKV_DRILL_CHECK(s, dkv_drill_number(s, op, 0) == expected, LOST_WRITE, NO_OP,
                        "a counter of the founder's cluster is %d instead of %d",
                        (int)dkv_drill_number(s, op, 0), expected);
    }
}

/* dkv's client knows the later map, so it skips the founders (ring/map_mark.h). */
static void read_all(dkv_drill *s) {
    for (unsigned key = 0; key < KEYS; key++) {
        char text[32];
        snprintf(text, sizeof text, "$%u", key);
        uint64_t op = dkv_drill_send(s, DKV_SIM_ANY, (dkv_request){.op = DKV_OP_GET}, text);
        if (!dkv_drill_await(s, op)) return;
        int64_t count = 0;
        dkv_slice_is_number(dkv_drill_op(s, op)->result.value, &count);
        DKV_DRILL_CHECK(s, count == COUNT, LOST_WRITE, NO_OP,
                        "a client has believed an emptied founder");
    }
}

/* The founders start with empty disks, and serve clients before the others reach them. */
static void found_again(dkv_drill *s, uint16_t founders) {
    for (uint16_t f = 0; f < founders; f++) {
        dkv_world_kill(s->world, f);
        dkv_world_wipe(s->world, f);
        DKV_EACH_MEMBER(m, dkv_world_machines(s->world)) {
            if (m < founders) continue;
            dkv_world_cut(s->world, m, f);
            dkv_world_cut(s->world, f, m);
        }
    }
    for (uint16_t f = 0; f < founders; f++) dkv_world_start(s->world, f);
    dkv_drill_run(s, 1000 * MS);
    if (dkv_drill_roll(s, 4)) add_to_all(s, 0, 1, 1);
    read_all(s);
    if (dkv_drill_roll(s, 2)) ask_to_grow(s); /* an operator misses the other nodes */
    if (dkv_drill_roll(s, 2)) {
        dkv_world_kill(s->world, 0);
        dkv_world_start(s->world, 0);
    }
    dkv_drill_run(s, (int64_t)(1 + dkv_drill_roll(s, 900)) * STEP_NS);
    dkv_world_heal(s->world);
}

static void play(dkv_drill *s, uint16_t founders) {
    dkv_drill_run(s, 1000 * MS);
    ask_to_grow(s);
    await_whole(s);
    add_to_all(s, founders, COUNT, COUNT);
    found_again(s, founders);
    add_to_all(s, founders, 0, 0); /* idle nodes would never meet */
    await_whole(s);
    dkv_drill_run(s, QUIET_NS);
    add_to_all(s, dkv_drill_roll(s, 2) ? 0 : founders, 1, COUNT + 1);
}

void dkv_drills_founder(dkv_drill *s) {
    dkv_drill own = {.c = s->c, .rand = {s->c->seed ^ SALT}, .err = s->err, .out = s->out};
    uint16_t founders = dkv_drill_roll(&own, 4) ? 1 : 2;
    *s->err = make_world(&own, founders, (uint16_t)(2 + dkv_drill_roll(&own, 3)));
    if (!*s->err) play(&own, founders);
    s->has_failed = own.has_failed || *s->err;
    dkv_world_del(own.world);
}

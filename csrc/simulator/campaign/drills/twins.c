/* A second process runs with the id of a member, and clients use both (member/twins.h). It needs a
 * machine that no membership change takes, so this drill makes a world of its own. */
#include "sim/twins.h"

#include <stdio.h>

#include "base/err.h"
#include "campaign/drills/drill.h"
#include "node/readiness.h"

#define SALT 0x7215
#define KEYS 6u
#define ROUNDS 5u
#define MACHINES_MAX 6u
#define STEP_NS (20 * MS)
#define MEET_NS (3000 * MS) /* by then the peers have accepted or refused a process */

/* What happens to the real member while its twin runs. */
typedef enum trouble { NONE, KILLED, RESTARTS, PAUSED, POWER_CUT, PARTITIONED, TROUBLES } trouble;

typedef struct scene {
    uint16_t member;       /* whose id is used twice */
    uint16_t spare;        /* the last machine */
    uint16_t real;         /* the machine at the member's address: one of these two */
    uint16_t twin;         /* the other one */
    int64_t counted[KEYS]; /* the highest number that an INCR has returned */
} scene;

static int make_world(dkv_drill *s, uint16_t members) {
    uint32_t indices[] = {0, 1, 2, 3};
    dkv_cluster_map *map = NULL;
    int err = dkv_cluster_map_new("twins", 3, &map);
    for (int i = 1; !err && i <= members + 1; i++) {
        char id[16];
        snprintf(id, sizeof id, "n%d", i);
        dkv_member member = {.id = id, .token_indices = indices, .n_token_indices = 4};
        err = dkv_cluster_map_add(map, &member);
    }
    dkv_world_options options = {.seed = dkv_rand_next(&s->rand), .map = map, .spares = 1};
    if (!err) err = dkv_world_new(&options, &s->world);
    dkv_cluster_map_del(map);
    return err;
}

static uint64_t send(dkv_drill *s, uint16_t via, dkv_request form, const char *command,
                     unsigned key) {
    char text[32];
    snprintf(text, sizeof text, "%s$%u", command, key);
    return dkv_drill_send(s, via, form, text);
}

static bool has_succeeded(const dkv_drill *s, uint64_t op) {
    return dkv_drill_op(s, op)->answered_ns >= 0 && !dkv_drill_op(s, op)->result.err;
}

/* A client whose node does not run asks another one. */
static bool has_served(const dkv_drill *s, uint16_t machine, uint64_t op) {
    return has_succeeded(s, op) &&
           dkv_world_attempt(s->world, dkv_drill_op(s, op)->result_attempt)->node == machine;
}

static bool is_in_sync(const dkv_drill *s, uint16_t machine) {
    const dkv_node *node = dkv_world_node(s->world, machine);
    return node && dkv_trust_in_sync(dkv_node_trust(node));
}

/* Increments a counter through all machines at once. With `is_calm`, only the twin may fail. */
static void count(dkv_drill *s, scene *at, unsigned key, bool is_calm) {
    const dkv_request form = {.op = DKV_OP_COMMAND, .level = DKV_LEVEL_QUORUM};
    uint64_t ops[MACHINES_MAX] = {0};
    int64_t before = at->counted[key];
    for (uint16_t m = 0; m <= at->spare; m++) ops[m] = send(s, m, form, "INCR ", key);
    dkv_drill_run(s, is_calm ? 200 * MS : MEET_NS);
    for (uint16_t m = 0; m <= at->spare; m++) {
        bool counts = has_succeeded(s, ops[m]);
        DKV_DRILL_CHECK(s, !has_served(s, at->twin, ops[m]), TWIN_SERVES, NO_OP,
                        "a twin has run an INCR");
        DKV_DRILL_CHECK(s, counts || m == at->twin || !is_calm, NEEDLESS_ERROR, NO_OP,
                        "a twin has disturbed node %u: %s", m,
                        dkv_drill_op(s, ops[m])->result.detail);
        if (!counts) continue;
        int64_t number = dkv_drill_number(s, ops[m], 0);
        bool is_new = number > before;
        for (uint16_t k = 0; k < m; k++) is_new &= dkv_drill_number(s, ops[k], 0) != number;
        DKV_DRILL_CHECK(s, is_new, LOST_WRITE, NO_OP, "beside a twin, INCR has repeated %d",
                        (int)number);
        if (number > at->counted[key]) at->counted[key] = number;
    }
}

/* Lets the twin meet its peers. It must never be ready, and in the end it must not even read. */
static void watch_twin(dkv_drill *s, const scene *at) {
    for (int64_t ns = 0; ns < MEET_NS && dkv_drill_run(s, STEP_NS); ns += STEP_NS) {
        const dkv_node *node = dkv_world_node(s->world, at->twin);
        DKV_DRILL_CHECK(s, !node || dkv_readiness_obstacle(node), TWIN_SERVES, NO_OP,
                        "a twin is ready");
    }
    for (unsigned key = 0; key < KEYS; key++) {
        uint64_t op =
            send(s, at->twin, (dkv_request){.op = DKV_OP_GET, .level = DKV_LEVEL_ONE}, "", key);
        dkv_drill_run(s, 5 * STEP_NS);
        DKV_DRILL_CHECK(s, !has_served(s, at->twin, op), TWIN_SERVES, NO_OP,
                        "a twin has answered a get");
    }
}

static void make_twin(dkv_drill *s, const scene *at) {
    if (s->is_over) return;
    *s->err = dkv_world_make_twin(s->world, at->spare, at->member, dkv_drill_roll(s, 2));
    s->is_over = *s->err != DKV_OK;
}

static void disturb(dkv_drill *s, const scene *at, trouble kind) {
    uint16_t other = (uint16_t)((at->member + 1 + dkv_drill_roll(s, at->spare - 1u)) % at->spare);
    switch (kind) {
    case KILLED: dkv_world_kill(s->world, at->member); break;
    case RESTARTS: dkv_world_leave(s->world, at->member, true); break;
    case PAUSED: dkv_world_pause(s->world, at->member); break;
    case POWER_CUT: dkv_world_power_cut(s->world, at->member); break;
    case PARTITIONED: /* the twin and one peer would be a majority */
        for (uint16_t m = 0; m < at->spare; m++) {
            uint16_t apart = m == other ? at->member : at->twin;
            dkv_world_cut(s->world, m, apart);
            dkv_world_cut(s->world, apart, m);
        }
        break;
    default: break;
    }
}

/* The twin starts by mistake, perhaps several times. */
static void start_beside(dkv_drill *s, scene *at) {
    trouble kind = (trouble)dkv_drill_roll(s, TROUBLES);
    make_twin(s, at);
    if (dkv_drill_roll(s, 2)) count(s, at, 0, true); /* the copy is outdated */
    disturb(s, at, kind);
    dkv_drill_run(s, kind == RESTARTS ? MEET_NS : 0);
    dkv_world_start(s->world, at->twin);
    watch_twin(s, at);
    for (unsigned round = 0; round < ROUNDS && !s->is_over; round++) {
        dkv_world_start(s->world, at->twin);
        count(s, at, round % KEYS, kind == NONE);
    }
    dkv_world_heal(s->world);
    dkv_world_resume(s->world, at->member);
    dkv_world_start(s->world, at->member);
    for (int64_t ns = 0; ns < MEET_NS && dkv_drill_run(s, MS); ns += MS) {
        DKV_DRILL_CHECK(s, is_in_sync(s, at->member), FALSE_ALARM, NO_OP,
                        "a twin has made the real member distrust its store");
    }
}

/* The member's machine hangs, and another one takes over its address. Then the first one wakes. */
static void replace_machine(dkv_drill *s, scene *at) {
    dkv_world_pause(s->world, at->member);
    make_twin(s, at);
    dkv_world_move_address(s->world, at->member, at->spare);
    at->real = at->spare;
    at->twin = at->member;
    dkv_world_start(s->world, at->real);
    dkv_drill_run(s, 5 * MEET_NS);
    DKV_DRILL_CHECK(s, is_in_sync(s, at->real), NOT_CONVERGED, NO_OP,
                    "the machine that replaces a twin does not get in sync");
    dkv_world_resume(s->world, at->twin);
}

static void play(dkv_drill *s, uint16_t members) {
    uint16_t member = (uint16_t)dkv_drill_roll(s, members);
    scene at = {.member = member, .spare = members, .real = member, .twin = members};
    dkv_drill_run(s, MEET_NS);
    for (unsigned key = 0; key < KEYS; key++) count(s, &at, key, true);
    if (dkv_drill_roll(s, 4)) {
        start_beside(s, &at);
    } else {
        replace_machine(s, &at);
    }
    for (unsigned key = 0; key < KEYS; key++) count(s, &at, key, key > 0);
    DKV_DRILL_CHECK(s, !dkv_world_is_running(s->world, at.twin), TWIN_SERVES, NO_OP,
                    "a twin still runs beside the real member");
}

void dkv_drills_twins(dkv_drill *s) {
    dkv_drill own = {.c = s->c, .rand = {s->c->seed ^ SALT}, .err = s->err, .out = s->out};
    uint16_t members = (uint16_t)(3 + dkv_drill_roll(&own, MACHINES_MAX - 3));
    *s->err = make_world(&own, members);
    if (!*s->err) play(&own, members);
    s->has_failed = own.has_failed || *s->err;
    dkv_world_del(own.world);
}

/* Plain SETs race commands and transactions for a new key, through any nodes. All must learn their
 * outcomes (coordinator/outcome/poll.h), and one order must explain the answers. Then pairs of them
 * race while another node dies, restarts or hangs. Last, they race through membership changes
 * (coordinator/outcome/panel.h), together with the puts of dkv's client. */
#include <stdio.h>

#include "base/err.h"
#include "campaign/checks/linear.h"
#include "campaign/drills/drill.h"
#include "sim/operator.h"

#define RACES 12u
#define RIVALS 4u
#define PAIRS 12u
#define CHANGES 3u
#define IN_FLIGHT 6u    /* races, during a change */
#define MOVING_MAX 400u /* races in one change; the rest of it has none */

typedef struct rival {
    uint64_t op;
    unsigned value; /* of a SET; 0: it increments */
} rival;

/* Nodes that join or leave may refuse clients. */
static bool stays(const dkv_cluster_map *map, uint16_t m) {
    const dkv_cluster_map *former = map->former;
    return !map->members[m].leaves && (!former || (m < former->n_numbers && former->members[m].id));
}

/* `victim` is a member, or DKV_SIM_ANY. */
static uint16_t member_but(dkv_drill *s, int victim) {
    for (;;) {
        uint16_t member = dkv_drill_member(s);
        if (member != victim && stays(dkv_world_map(s->world), member)) return member;
    }
}

static rival send_put(dkv_drill *s, const char *key, unsigned place) {
    char value[16];
    snprintf(value, sizeof value, "%u", 100 * (place + 1));
    dkv_request put = {DKV_OP_PUT, dkv_drill_roll(s, 2) ? DKV_LEVEL_ALL : DKV_LEVEL_QUORUM,
                       .value = dkv_slice_of(value)};
    return (rival){dkv_drill_send(s, DKV_SIM_ANY, put, key), 100 * (place + 1)};
}

static rival send_rival(dkv_drill *s, uint16_t via, const char *key, unsigned place) {
    char text[64], value[16];
    if (dkv_drill_roll(s, 2)) {
        snprintf(value, sizeof value, "%u", 100 * (place + 1));
        dkv_request set = {DKV_OP_PUT, DKV_LEVEL_QUORUM, .value = dkv_slice_of(value)};
        dkv_policies_apply_to_set(&(dkv_redis_policy){0}, s->world, via, &set);
        return (rival){dkv_drill_send(s, via, set, key), 100 * (place + 1)};
    }
    bool transacts = dkv_drill_roll(s, 3) == 0;
    snprintf(text, sizeof text, "INCR %s%s", key, transacts ? "; INCR $other" : "");
    dkv_request form = {.op = transacts ? DKV_OP_TRANSACTION : DKV_OP_COMMAND,
                        .local.waits_long = true};
    return (rival){dkv_drill_send(s, via, form, text), 0};
}

static dkv_linear_op await_rival(dkv_drill *s, rival who) {
    dkv_drill_prepare(s, who.op);
    const dkv_sim_op *op = dkv_drill_op(s, who.op);
    return (dkv_linear_op){.from_ns = op->invoked_ns,
                           .upto_ns = op->answered_ns,
                           .op = who.value ? DKV_OP_PUT : DKV_OP_INCREMENT,
                           .value = who.value ? who.value : 1,
                           .lifetime = DKV_FOREVER,
                           .result = who.value ? 0 : dkv_drill_number(s, who.op, 0)};
}

typedef struct race {
    char key[16];
    rival rivals[RIVALS];
    unsigned n;
    int victim;
    bool has_puts; /* of dkv's client */
} race;

/* The rivals begin up to `gap_ns` apart. */
static void begin_race(dkv_drill *s, race *r, unsigned number, int64_t gap_ns) {
    snprintf(r->key, sizeof r->key, "$x%u", number);
    for (unsigned i = 0; i < r->n; i++) {
        r->rivals[i] = r->has_puts && !dkv_drill_roll(s, 3)
                           ? send_put(s, r->key, i)
                           : send_rival(s, member_but(s, r->victim), r->key, i);
        dkv_drill_run(s, (int64_t)dkv_drill_roll(s, (uint64_t)gap_ns));
    }
}

/* Returns how long an increment takes without rivals. */
static int64_t check_race(dkv_drill *s, const race *r) {
    char text[32];
    dkv_linear_op history[RIVALS + 1];
    for (unsigned i = 0; i < r->n; i++) history[i] = await_rival(s, r->rivals[i]);
    dkv_drill_run(s, 1);
    snprintf(text, sizeof text, "INCR %s", r->key);
    uint64_t last =
        dkv_drill_send(s, member_but(s, r->victim), (dkv_request){.op = DKV_OP_COMMAND}, text);
    history[r->n] = await_rival(s, (rival){last, 0});
    int64_t took_ns = history[r->n].upto_ns - history[r->n].from_ns;
    DKV_DRILL_CHECK(s, dkv_linear_check(history, r->n + 1, true) != DKV_LINEAR_NO, NOT_LINEAR, last,
                    "no order of racing SETs and increments explains their answers");
    return took_ns;
}

static void race_into_fault(dkv_drill *s, int64_t gap_ns) {
    enum { DIES, RESTARTS, HANGS, FAULTS };
    race pairs[PAIRS];
    uint16_t victim = dkv_drill_member(s);
    uint64_t fault = dkv_drill_roll(s, FAULTS);
    for (unsigned i = 0; i < PAIRS; i++) {
        pairs[i] = (race){.n = 2, .victim = victim};
        begin_race(s, &pairs[i], RACES + i, gap_ns);
    }
    (fault == HANGS ? dkv_world_pause : dkv_world_kill)(s->world, victim);
    int err = fault == RESTARTS ? dkv_world_start(s->world, victim) : 0;
    for (unsigned i = 0; i < PAIRS; i++) check_race(s, &pairs[i]);
    if (fault == HANGS) dkv_world_resume(s->world, victim);
    if (fault == DIES) err = dkv_world_start(s->world, victim);
    DKV_DRILL_CHECK(s, !err, FALSE_ALARM, NO_OP, "node %u does not start", victim);
}

static void race_often(dkv_drill *s) {
    int64_t took_ns = 0;
    for (unsigned i = 0; i < RACES && !s->is_over; i++) {
        race r = {.n = RIVALS, .victim = DKV_SIM_ANY};
        begin_race(s, &r, i, took_ns >> (1 + i % 4));
        took_ns = check_race(s, &r);
    }
    if (!s->is_over && dkv_ring_replication(dkv_world_ring(s->world)) >= 3)
        race_into_fault(s, took_ns / PAIRS);
}

static void delay(dkv_drill *s, uint16_t from, uint16_t to, uint32_t ms) {
    dkv_world_slow_path(s->world, from, to, &(dkv_path){.latency = {1000 * ms, 1000 * ms, false}});
}

/* A promise is in flight to the home while the other two replicas confirm a SET. An increment that
 * reaches the home afterwards must see that SET, although the promising replica then hangs. */
static void join_late(dkv_drill *s) {
    const dkv_request increment = {.op = DKV_OP_COMMAND};
    uint16_t home = dkv_drill_home(s, "x", 0), voter = dkv_drill_home(s, "x", 1),
             setter = dkv_drill_home(s, "x", 2);
    race r = {.key = "$x", .n = 3, .victim = voter};
    dkv_drill_run(s, 300 * MS); /* so that the round makes no offer */
    delay(s, voter, home, 80);
    delay(s, setter, home, 120);
    delay(s, home, setter, 120);
    r.rivals[0].op = dkv_drill_send_as_redis(s, home, increment, "INCR $x");
    dkv_drill_run(s, 25 * MS);
    dkv_request set = {DKV_OP_PUT, DKV_LEVEL_QUORUM, .value = dkv_slice_of("100"),
                       .local.waits_long = true};
    r.rivals[1] = (rival){dkv_drill_send(s, setter, set, r.key), 100};
    dkv_drill_await(s, r.rivals[1].op);
    dkv_drill_run(s, 1);
    r.rivals[2].op = dkv_drill_send_as_redis(s, home, increment, "INCR $x");
    dkv_world_pause(s->world, voter);
    delay(s, voter, home, 0);
    delay(s, setter, home, 0);
    delay(s, home, setter, 0);
    dkv_drill_run(s, 1000 * MS);
    dkv_world_resume(s->world, voter);
    check_race(s, &r);
}

/* ---- membership changes ---- */

static bool is_changing(const dkv_drill *s) {
    return dkv_world_map(s->world)->move != DKV_MOVE_NONE;
}

static void change_copies(dkv_drill *s) {
    dkv_cluster_map *map;
    if (!dkv_drill_goes_on_if(s, !dkv_cluster_map_clone(dkv_world_map(s->world), &map))) return;
    unsigned most = map->n_members < DKV_REPLICATION_MAX ? map->n_members : DKV_REPLICATION_MAX;
    map->epoch++;
    map->replication = (uint8_t)(2 + dkv_drill_roll(s, most - 1));
    dkv_operator_apply(s->world, dkv_drill_member(s), map, false);
    dkv_cluster_map_del(map);
}

static void start_new_members(dkv_drill *s) {
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        if (dkv_world_node(s->world, m) || dkv_world_map(s->world)->members[m].leaves) continue;
        DKV_DRILL_CHECK(s, !dkv_world_start(s->world, m), FALSE_ALARM, NO_OP,
                        "node %u does not start", m);
    }
}

/* A Redis client waits long enough in any cluster. A put's retry must begin within a second, and a
 * put may meet a disk whose small queue is full of copies. */
static int64_t check_moving_race(dkv_drill *s, const race *r) {
    for (unsigned i = 0; i < r->n && dkv_drill_await(s, r->rivals[i].op); i++) {
        const dkv_sim_op *op = dkv_drill_op(s, r->rivals[i].op);
        bool is_slow = op->via == DKV_SIM_ANY && !s->c->is_swift;
        dkv_drill_goes_on_if(s, op->via != DKV_SIM_ANY || op->result.err != DKV_ERR_BUSY);
        DKV_DRILL_CHECK(s, op->result.outcome != DKV_OUTCOME_UNKNOWN || is_slow, NEEDLESS_UNKNOWN,
                        r->rivals[i].op, "during a change: %s", op->result.detail);
    }
    return check_race(s, r);
}

/* Races overlap from before the change until after its end. Now and then it is cancelled. */
static void race_through_change(dkv_drill *s) {
    race races[IN_FLIGHT];
    int64_t took_ns = 0;
    unsigned n = 0;
    for (unsigned calm = 0; calm < 3 * IN_FLIGHT && n < MOVING_MAX && !s->is_over; n++) {
        race *r = &races[n % IN_FLIGHT];
        if (n >= IN_FLIGHT) took_ns = check_moving_race(s, r);
        if (n == IN_FLIGHT && !dkv_drill_roll(s, 3)) {
            change_copies(s);
        } else if (n == IN_FLIGHT || (is_changing(s) && !dkv_drill_roll(s, 16))) {
            dkv_operator_act(s->world, &s->rand, false);
        }
        start_new_members(s);
        *r = (race){.n = 2 + n % 3, .victim = DKV_SIM_ANY, .has_puts = true};
        begin_race(s, r, n, took_ns >> (1 + n % 4));
        calm = is_changing(s) ? 0 : calm + 1;
    }
    for (unsigned i = 0; i < IN_FLIGHT && !s->is_over; i++) check_moving_race(s, &races[i]);
    for (unsigned i = 0; i < 600 && is_changing(s); i++) dkv_drill_run(s, 100 * MS);
    dkv_drill_goes_on_if(s, !is_changing(s));
}

/* Whether keys have several copies, and all members run with this feature. */
static bool can_race(const dkv_drill *s, dkv_feature feature) {
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        const dkv_node *node = dkv_world_node(s->world, m);
        if (!node || !dkv_has(dkv_node_feature_level(node), feature)) return false;
    }
    return dkv_ring_replication(dkv_world_ring(s->world)) >= 2;
}

void dkv_drills_races_in_changes(dkv_drill *s) {
    for (unsigned i = 0; i < CHANGES && can_race(s, DKV_FEATURE_PANELS) && !is_changing(s); i++)
        dkv_drill_play(s, race_through_change);
}

void dkv_drills_races(dkv_drill *s) {
    if (!can_race(s, DKV_FEATURE_TRACED_SETS)) return;
    dkv_drill_play(s, race_often);
    if (dkv_drill_hides_faults(s) && dkv_ring_replication(dkv_world_ring(s->world)) == 3)
        dkv_drill_play(s, join_late);
}

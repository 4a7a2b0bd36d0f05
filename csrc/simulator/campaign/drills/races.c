/* Plain SETs race commands and transactions for a new key, through any nodes. All must learn their
 * outcomes (coordinator/outcome/poll.h), and one order must explain the answers. Then pairs of them
 * race while another node dies, restarts or hangs. */
#include <stdio.h>

#include "campaign/checks/linear.h"
#include "campaign/drills/drill.h"

#define RACES 12u
#define RIVALS 4u
#define PAIRS 12u

typedef struct rival {
    uint64_t op;
    unsigned value; /* of a SET; 0: it increments */
} rival;

/* `victim` is a member, or DKV_SIM_ANY. */
static uint16_t member_but(dkv_drill *s, int victim) {
    for (;;) {
        uint16_t member = dkv_drill_member(s);
        if (member != victim) return member;
    }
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
} race;

/* The rivals begin up to `gap_ns` apart. */
static void begin_race(dkv_drill *s, race *r, unsigned number, int64_t gap_ns) {
    snprintf(r->key, sizeof r->key, "$x%u", number);
    for (unsigned i = 0; i < r->n; i++) {
        r->rivals[i] = send_rival(s, member_but(s, r->victim), r->key, i);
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

void dkv_drills_races(dkv_drill *s) {
    if (dkv_ring_replication(dkv_world_ring(s->world)) < 2) return;
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        const dkv_node *node = dkv_world_node(s->world, m);
        if (!node || !dkv_has(dkv_node_feature_level(node), DKV_FEATURE_TRACED_SETS)) return;
    }
    dkv_drill_play(s, race_often);
    if (dkv_drill_hides_faults(s) && dkv_ring_replication(dkv_world_ring(s->world)) == 3)
        dkv_drill_play(s, join_late);
}

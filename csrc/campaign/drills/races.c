/* Plain SETs race commands and transactions for a new key, through any nodes. All must learn their
 * outcomes (coordinator/outcome/hidden.h), and one order must explain the answers. */
#include <stdio.h>

#include "campaign/checks/linear.h"
#include "campaign/drills/drill.h"

#define RACES 12u
#define RIVALS 4u

typedef struct rival {
    uint64_t op;
    unsigned value; /* of a SET; 0: it increments */
} rival;

static rival send_rival(dkv_drill *s, const char *key, unsigned place) {
    char text[64], value[16];
    uint16_t via = dkv_drill_member(s);
    if (dkv_drill_roll(s, 2)) {
        snprintf(value, sizeof value, "%u", 100 * (place + 1));
        dkv_request set = {DKV_OP_PUT, DKV_LEVEL_QUORUM, .value = dkv_slice_of(value)};
        dkv_policies_apply_to_set(&(dkv_redis_policy){0}, s->world, via, &set);
        return (rival){dkv_drill_send(s, via, set, key), 100 * (place + 1)};
    }
    bool transacts = dkv_drill_roll(s, 3) == 0;
    snprintf(text, sizeof text, "INCR %s%s", key, transacts ? "; INCR $other" : "");
    dkv_request form = {.op = transacts ? DKV_OP_TRANSACTION : DKV_OP_COMMAND, .waits_long = true};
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

/* The rivals begin up to `gap_ns` apart. Returns how long an increment takes without them. */
static int64_t race(dkv_drill *s, unsigned number, int64_t gap_ns) {
    char key[16], text[32];
    rival rivals[RIVALS];
    dkv_linear_op history[RIVALS + 1];
    snprintf(key, sizeof key, "$x%u", number);
    for (unsigned i = 0; i < RIVALS; i++) {
        rivals[i] = send_rival(s, key, i);
        dkv_drill_run(s, (int64_t)dkv_drill_roll(s, (uint64_t)gap_ns));
    }
    for (unsigned i = 0; i < RIVALS; i++) history[i] = await_rival(s, rivals[i]);
    dkv_drill_run(s, 1);
    snprintf(text, sizeof text, "INCR %s", key);
    uint64_t last =
        dkv_drill_send(s, dkv_drill_member(s), (dkv_request){.op = DKV_OP_COMMAND}, text);
    history[RIVALS] = await_rival(s, (rival){last, 0});
    int64_t took_ns = history[RIVALS].upto_ns - history[RIVALS].from_ns;
    DKV_DRILL_CHECK(s, dkv_linear_check(history, RIVALS + 1, true) != DKV_LINEAR_NO, NOT_LINEAR,
                    last, "no order of racing SETs and increments explains their answers");
    return took_ns;
}

static void race_often(dkv_drill *s) {
    int64_t took_ns = 0;
    for (unsigned i = 0; i < RACES && !s->is_over; i++)
        took_ns = race(s, i, took_ns >> (1 + i % 4));
}

void dkv_drills_races(dkv_drill *s) {
    if (dkv_ring_replication(dkv_world_ring(s->world)) < 2) return;
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        const dkv_node *node = dkv_world_node(s->world, m);
        if (!node || !dkv_has(dkv_node_feature_level(node), DKV_FEATURE_TRACED_SETS)) return;
    }
    dkv_drill_play(s, race_often);
}

/* Publish and subscribe while one node fails (node/broadcast.h). Each node has a subscriber. */
#include "campaign/drills/drill.h"

#define MESSAGES 40u
#define NODES_MAX 128u
#define WAIT_MAX_NS (800 * MS)
#define SUBSCRIBES 0u /* the id of that request; publications have their numbers */

typedef struct audience {
    const dkv_world *world;
    uint8_t heard[NODES_MAX]; /* by node: the latest publication */
    bool is_closed[NODES_MAX];
    int64_t sent_ns[MESSAGES + 1], longest_ns;
    unsigned n_listening, n_published;
    bool has_gap;
} audience;

static uint32_t deliver(void *user, uint16_t node, const dkv_publication *publication) {
    audience *a = user;
    if (publication->kind || publication->payload.len != 1 || a->is_closed[node]) return 0;
    a->has_gap |= publication->payload.data[0] != ++a->heard[node];
    return 1;
}

static void miss(void *user, uint16_t node) {
    ((audience *)user)->is_closed[node] = true;
}

static void note_end(void *user, uint32_t id, const dkv_reply *reply) {
    audience *a = user;
    if (reply->err || id > MESSAGES) return;
    a->n_listening += id == SUBSCRIBES;
    if (id == SUBSCRIBES) return;
    int64_t took_ns = dkv_world_now(a->world) - a->sent_ns[id];
    if (took_ns > a->longest_ns) a->longest_ns = took_ns;
    a->n_published++;
}

static void fail(dkv_drill *s, audience *a, uint16_t victim, uint16_t publisher) {
    switch (dkv_drill_roll(s, 4)) {
    case 0: dkv_world_pause(s->world, victim); break;
    case 1: dkv_world_cut(s->world, publisher, victim); break;
    case 2:
        dkv_world_slow_path(s->world, publisher, victim,
                            &(dkv_path){.latency = {900000, 900000, false}});
        break;
    default: dkv_world_power_cut(s->world, victim); a->is_closed[victim] = true;
    }
}

static void check(dkv_drill *s, const audience *a, uint16_t victim) {
    DKV_DRILL_CHECK(s, !a->has_gap, WRONG_EVENTS, NO_OP,
                    "a subscriber has got a message out of order");
    DKV_DRILL_CHECK(s, a->n_published == MESSAGES, WRONG_ANSWERS, NO_OP,
                    "a publication has failed");
    if (!s->c->is_calm) return;
    DKV_DRILL_CHECK(s, a->longest_ns <= WAIT_MAX_NS, WRONG_ANSWERS, NO_OP,
                    "a publisher has waited for %u ms", (unsigned)(a->longest_ns / MS));
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        DKV_DRILL_CHECK(s, a->is_closed[m] ? m == victim : a->heard[m] == MESSAGES, WRONG_EVENTS,
                        NO_OP, "the subscriber of node %u was closed needlessly, or lacks messages",
                        m);
    }
}

/* The victim has published nothing, and the publisher does not wait for its replies. */
static void publish_beside_fault(dkv_drill *s) {
    uint16_t victim = dkv_drill_member(s), publisher = victim;
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        const dkv_node *node = dkv_world_node(s->world, m);
        dkv_drill_needs(
            s, node && dkv_has(dkv_node_feature_level(node), DKV_FEATURE_NUMBERED_MESSAGES));
        if (m != victim) publisher = m;
    }
    if (!dkv_drill_needs(
            s, publisher != victim && dkv_world_machines(s->world)->n_numbers <= NODES_MAX))
        return;
    dkv_world_kill(s->world, victim); /* it may have published in another drill */
    dkv_drill_goes_on_if(s, !dkv_world_start(s->world, victim));
    dkv_drill_run(s, 3000 * MS);
    audience a = {.world = s->world};
    dkv_sim_observer former = dkv_world_observe(
        s->world,
        &(dkv_sim_observer){&a, .deliver = deliver, .miss = miss, .broadcast_ended = note_end});
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        dkv_world_broadcast(s->world, m, SUBSCRIBES, NULL);
    }
    dkv_drill_run(s, 1000 * MS);
    dkv_drill_goes_on_if(s, a.n_listening == dkv_world_map(s->world)->n_members);
    memset(a.is_closed, 0, sizeof a.is_closed);
    uint64_t fails_at = 1 + dkv_drill_roll(s, MESSAGES);
    for (uint8_t i = 1; i <= MESSAGES && dkv_drill_run(s, (int64_t)dkv_drill_roll(s, 2) * 150 * MS);
         i++) {
        if (i == fails_at) fail(s, &a, victim, publisher);
        a.sent_ns[i] = dkv_world_now(s->world);
        dkv_world_broadcast(s->world, publisher, i, &(dkv_publication){.payload = {&i, 1}});
    }
    dkv_world_heal(s->world);
    dkv_world_resume(s->world, victim);
    dkv_drill_goes_on_if(s, !dkv_world_start(s->world, victim));
    dkv_drill_run(s, 8000 * MS);
    dkv_world_observe(s->world, &former);
    check(s, &a, victim);
}

void dkv_drills_messages(dkv_drill *s) {
    dkv_drill_play(s, publish_beside_fault);
}

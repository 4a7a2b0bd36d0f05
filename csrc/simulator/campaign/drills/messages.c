/* Publish and subscribe while one node fails (pubsub/broadcast.h). Each node has a subscriber. */
#include "campaign/drills/drill.h"
#include "pubsub/fanout.h"

#define MESSAGES 40u
#define NODES_MAX 128u
#define SUBSCRIBES 0u /* the id of that request; publications have their numbers */

typedef struct audience {
    const dkv_world *world;
    dkv_sim_observer former;
    uint16_t publisher, victim;
    uint8_t n_sent;
    uint8_t heard[NODES_MAX];  /* by node: the latest publication */
    bool is_closed[NODES_MAX]; /* or has not subscribed yet */
    int64_t sent_ns[MESSAGES + 1], longest_ns;
    unsigned n_listening, n_published;
    bool has_gap;
} audience;

static uint32_t deliver(void *user, uint16_t node, const dkv_publication *publication) {
    audience *a = user;
    if (publication->kind || !publication->payload.len || a->is_closed[node]) return 0;
    a->has_gap |= publication->payload.data[0] != ++a->heard[node];
    return 1;
}

static void miss(void *user, uint16_t node) {
    ((audience *)user)->is_closed[node] = true;
}

static bool has_subscribers(void *user, uint16_t node) {
    return !((const audience *)user)->is_closed[node];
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

/* Chooses a publisher and another node. Returns false if the drill does not fit the cluster. */
static bool begin(dkv_drill *s, audience *a) {
    *a = (audience){.world = s->world, .victim = dkv_drill_member(s)};
    a->publisher = dkv_drill_member_besides(s, a->victim);
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        const dkv_node *node = dkv_world_node(s->world, m);
        dkv_drill_needs(
            s, node && dkv_has(dkv_node_feature_level(node), DKV_FEATURE_NUMBERED_MESSAGES));
    }
    if (!dkv_drill_needs(
            s, a->publisher != a->victim && dkv_world_machines(s->world)->n_numbers <= NODES_MAX))
        return false;
    memset(a->is_closed, true, sizeof a->is_closed);
    a->former = dkv_world_observe(s->world, &(dkv_sim_observer){a, .deliver = deliver, .miss = miss,
                                                                .has_subscribers = has_subscribers,
                                                                .broadcast_ended = note_end});
    return true;
}

/* The new run has neither published nor listened. */
static void restart(dkv_drill *s, uint16_t node) {
    dkv_world_kill(s->world, node);
    dkv_drill_goes_on_if(s, !dkv_world_start(s->world, node));
    dkv_drill_run(s, 3000 * MS);
}

static void subscribe(dkv_drill *s, audience *a) {
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        dkv_world_broadcast(s->world, m, SUBSCRIBES, NULL);
    }
    dkv_drill_run(s, DKV_DRILL_PROMPT_NS);
    dkv_drill_goes_on_if(s, a->n_listening == dkv_world_map(s->world)->n_members);
    memset(a->is_closed, false, sizeof a->is_closed);
    memset(a->heard, a->n_sent, sizeof a->heard);
}

/* The first byte of the message is its number. */
static void publish(dkv_drill *s, audience *a, size_t len) {
    s->c->value[0] = ++a->n_sent;
    a->sent_ns[a->n_sent] = dkv_world_now(s->world);
    dkv_world_broadcast(s->world, a->publisher, a->n_sent,
                        &(dkv_publication){.payload = {s->c->value, len}});
}

/* Stops at the very moment of the last reply. */
static void await_replies(dkv_drill *s, const audience *a) {
    int64_t end_ns = dkv_world_now(s->world) + QUIET_NS;
    while (a->n_published < a->n_sent && dkv_world_now(s->world) < end_ns &&
           dkv_drill_creep(s, DKV_WORLD_NO_OP))
        continue;
}

typedef enum closing { NOBODY_CLOSES, VICTIM_MAY_CLOSE, ALL_MAY_CLOSE } closing;

/* Ends the faults, and checks that each subscriber has all messages in order, or was closed. */
static void end(dkv_drill *s, audience *a, closing allowed) {
    dkv_world_heal(s->world);
    dkv_world_resume(s->world, a->victim);
    dkv_drill_goes_on_if(s, !dkv_world_start(s->world, a->victim));
    dkv_drill_run(s, 4000 * MS);
    dkv_world_observe(s->world, &a->former);
    DKV_DRILL_CHECK(s, !a->has_gap, WRONG_EVENTS, NO_OP,
                    "a subscriber has got a message out of order");
    DKV_DRILL_CHECK(s, a->n_published == a->n_sent, WRONG_ANSWERS, NO_OP,
                    "a publication has failed");
    if (!s->c->is_calm && !s->c->is_swift) return;
    DKV_DRILL_CHECK(s, a->longest_ns <= DKV_DRILL_PROMPT_NS, WRONG_ANSWERS, NO_OP,
                    "a publisher has waited for %u ms", (unsigned)(a->longest_ns / MS));
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        bool may_close = allowed >= (m == a->victim ? VICTIM_MAY_CLOSE : ALL_MAY_CLOSE);
        DKV_DRILL_CHECK(s, !a->is_closed[m] || may_close, WRONG_EVENTS, NO_OP,
                        "the subscriber of node %u was closed needlessly", m);
        DKV_DRILL_CHECK(s, a->is_closed[m] || a->heard[m] == a->n_sent, WRONG_EVENTS, NO_OP,
                        "the subscriber of node %u lacks messages, and is not closed", m);
    }
}

/* ---- the drills ---- */

static void fail(dkv_drill *s, audience *a) {
    switch (dkv_drill_roll(s, 4)) {
    case 0: dkv_world_pause(s->world, a->victim); break;
    case 1: dkv_world_cut(s->world, a->publisher, a->victim); break;
    case 2:
        dkv_world_slow_path(s->world, a->publisher, a->victim,
                            &(dkv_path){.latency = {900000, 900000, false}});
        break;
    default: dkv_world_power_cut(s->world, a->victim); a->is_closed[a->victim] = true;
    }
}

/* The victim has published nothing, and the publisher does not wait for its replies. */
static void publish_beside_fault(dkv_drill *s) {
    audience a;
    if (!begin(s, &a)) return;
    restart(s, a.victim);
    subscribe(s, &a);
    uint64_t fails_at = dkv_drill_roll(s, MESSAGES);
    while (a.n_sent < MESSAGES && dkv_drill_run(s, (int64_t)dkv_drill_roll(s, 2) * 150 * MS)) {
        if (a.n_sent == fails_at) fail(s, &a);
        publish(s, &a, 1);
    }
    end(s, &a, VICTIM_MAY_CLOSE);
}

/* Whatever is in flight together changes places, as on the two lanes of a real link. */
static void publish_reordered(dkv_drill *s, size_t first_len, closing allowed) {
    audience a;
    if (!begin(s, &a)) return;
    subscribe(s, &a);
    dkv_world_set_net(s->world,
                      &(dkv_net_options){.latency = {10000, 10000, false}, .reorder_ppm = 1000000});
    publish(s, &a, first_len);
    dkv_drill_run(s, 3 * MS);
    publish(s, &a, 1);
    await_replies(s, &a);
    dkv_world_set_net(s->world, &(dkv_net_options){0});
    end(s, &a, allowed);
}

static void overtake_small(dkv_drill *s) {
    publish_reordered(s, 1, ALL_MAY_CLOSE);
}

static void overtake_large(dkv_drill *s) {
    publish_reordered(s, DKV_FANOUT_IN_ORDER_MAX + 1, NOBODY_CLOSES);
}

/* The victim begins to listen while it is cut off. The publisher still takes it for idle, and
 * publishes more than it queues for such a node. */
static void subscribe_unnoticed(dkv_drill *s) {
    audience a;
    if (!begin(s, &a)) return;
    restart(s, a.victim);
    publish(s, &a, 1);
    dkv_drill_run(s, 100 * MS);
    dkv_world_cut(s->world, a.victim, a.publisher);
    subscribe(s, &a);
    for (unsigned i = 0; i < DKV_FANOUT_BACKLOG_MAX / 2 / DKV_VALUE_MAX; i++)
        publish(s, &a, DKV_VALUE_MAX);
    await_replies(s, &a);
    end(s, &a, VICTIM_MAY_CLOSE);
}

/* The first message of a run misses the victim, and the publisher loses power at the reply. */
static void crash_after_first(dkv_drill *s) {
    audience a;
    if (!begin(s, &a)) return;
    restart(s, a.publisher);
    subscribe(s, &a);
    dkv_world_slow_disk(s->world, a.publisher, 40000, 0);
    dkv_world_firewall(s->world, a.victim, true);
    publish(s, &a, 1);
    await_replies(s, &a);
    dkv_world_power_cut(s->world, a.publisher);
    dkv_world_firewall(s->world, a.victim, false);
    dkv_world_slow_disk(s->world, a.publisher, 0, 0);
    dkv_drill_goes_on_if(s, !dkv_world_start(s->world, a.publisher));
    end(s, &a, ALL_MAY_CLOSE);
}

void dkv_drills_messages(dkv_drill *s) {
    dkv_drill_play(s, publish_beside_fault);
    if (!dkv_drill_hides_faults(s)) return;
    dkv_drill_play(s, overtake_small);
    dkv_drill_play(s, overtake_large);
    dkv_drill_play(s, subscribe_unnoticed);
    dkv_drill_play(s, crash_after_first);
}

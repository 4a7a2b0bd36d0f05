/* Drills with a pop that is parked (coordinator/round/parking.h). */
#include <inttypes.h>

#include "campaign/drills/drill.h"

#define ROUNDS 6u
#define MEETINGS 8u
#define PARK_NS (DKV_PARK_MS * MS)

static const dkv_request command = {.op = DKV_OP_COMMAND, .peer.weight = DKV_WEIGHT_LIGHT};
static const dkv_request parks = {
    .op = DKV_OP_COMMAND, .peer.weight = DKV_WEIGHT_LIGHT, .peer.may_park = true};

/* The updates of a busy queue meet at one node. */
typedef struct queue {
    dkv_sim_observer former;
    uint16_t producer, consumer; /* their nodes */
    uint16_t home;
    int64_t push_ns;    /* that a push takes */
    dkv_version ticket; /* of the latest pop that was forwarded */
} queue;

static void note_forward(void *user, uint16_t from, uint16_t to, const dkv_message *message) {
    queue *q = user;
    if (message->kind == DKV_MSG_FORWARD) q->home = to;
    if (message->kind == DKV_MSG_FORWARD && message->forward.peer.may_park) {
        q->ticket = message->forward.ticket;
    }
    if (q->former.message) q->former.message(q->former.user, from, to, message);
}

/* Leaves the queue empty. The caller puts the former observer back. */
static void make_busy(dkv_drill *s, queue *q) {
    *q = (queue){.producer = dkv_drill_member(s), .consumer = dkv_drill_member(s)};
    q->home = q->producer;
    q->former = dkv_world_observe(s->world, &(dkv_sim_observer){q, .message = note_forward});
    for (unsigned i = 0; i < 2; i++) {
        uint64_t push = dkv_drill_send(s, q->producer, command, "RPUSH $q 1");
        dkv_drill_prepare(s, push);
        q->push_ns = dkv_drill_op(s, push)->answered_ns - dkv_drill_op(s, push)->invoked_ns;
        dkv_drill_prepare(s, dkv_drill_send(s, q->consumer, command, "LPOP $q"));
    }
}

static bool has_item(const dkv_drill *s, uint64_t pop) {
    return dkv_drill_answer(s, pop, 0).kind == DKV_ANSWER_ARRAY;
}

/* The one item is with the consumer or in the queue. */
static void check_item(dkv_drill *s, uint64_t push, uint64_t pop) {
    dkv_drill_await(s, push);
    dkv_drill_await(s, pop);
    int64_t n = has_item(s, pop) + dkv_drill_number(s, dkv_drill_read(s, "LLEN $q"), 0);
    dkv_outcome pushed = dkv_drill_op(s, push)->result.outcome;
    bool may_be_lost = dkv_drill_op(s, pop)->result.outcome == DKV_OUTCOME_UNKNOWN;
    DKV_DRILL_CHECK(s, n <= 1, DELIVERED_TWICE, pop, "the item exists %" PRId64 " times", n);
    DKV_DRILL_CHECK(s, n || may_be_lost || pushed != DKV_OUTCOME_APPLIED, LOST_JOB, pop,
                    "the item is gone");
    DKV_DRILL_CHECK(s, !n || pushed != DKV_OUTCOME_NOT_APPLIED, FALSE_NOT_APPLIED, push,
                    "its item has appeared");
}

/* A command or a transaction pushes, often just before the pop's time is up. Nothing fails. */
static void meet(dkv_drill *s, queue *q) {
    static const dkv_request transaction = {.op = DKV_OP_TRANSACTION,
                                            .peer.weight = DKV_WEIGHT_LIGHT};
    uint64_t traced = DKV_DRILL_SUM(s, traced);
    uint64_t pop = dkv_drill_send(s, q->consumer, parks, "BLPOP $q 0");
    int64_t early_ns = dkv_drill_roll(s, 2) && q->push_ns < PARK_NS ? q->push_ns : PARK_NS;
    dkv_drill_run(s, PARK_NS - (int64_t)dkv_drill_roll(s, (uint64_t)early_ns));
    uint64_t push = dkv_drill_roll(s, 4)
                        ? dkv_drill_send(s, q->producer, command, "RPUSH $q 1")
                        : dkv_drill_send(s, q->producer, transaction, "RPUSH $q 1; INCR $count");
    check_item(s, push, pop);
    bool is_fine =
        !dkv_drill_op(s, pop)->result.err && dkv_drill_answer(s, pop, 0).kind != DKV_ANSWER_ERROR;
    DKV_DRILL_CHECK(s, is_fine || !s->c->is_calm, NEEDLESS_ERROR, pop, "nothing has failed");
    DKV_DRILL_CHECK(s, !s->c->is_calm || DKV_DRILL_SUM(s, traced) == traced, NEEDLESS_UNKNOWN, pop,
                    "a node had to trace an outcome, although nothing has failed");
}

static void meet_often(dkv_drill *s, queue *q) {
    for (unsigned i = 0; i < MEETINGS; i++) {
        meet(s, q);
        dkv_drill_prepare(s, dkv_drill_send(s, q->consumer, command, "LPOP $q"));
    }
}

/* The home dies just after the push has reached it. Only the consumer hears from it. */
static void lose_home(dkv_drill *s, queue *q) {
    uint16_t home = q->home;
    uint64_t pop = dkv_drill_send(s, q->consumer, parks, "BLPOP $q 0");
    if (!dkv_drill_run(s, q->push_ns)) return;
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        if (m != home && m != q->consumer) dkv_world_cut(s->world, home, m);
    }
    uint64_t push = dkv_drill_send(s, q->producer, command, "RPUSH $q 1");
    dkv_drill_run(s, (int64_t)dkv_drill_roll(s, 2 * (uint64_t)q->push_ns));
    dkv_world_kill(s->world, home);
    dkv_drill_run(s, 4000 * MS);
    dkv_world_heal(s->world);
    int err = dkv_world_start(s->world, home);
    DKV_DRILL_CHECK(s, !err, FALSE_ALARM, NO_OP, "node %u does not start", home);
    check_item(s, push, pop);
}

/* The consumer leaves, and there is time for a message before the push comes. */
static void leave(dkv_drill *s, queue *q) {
    if (!dkv_drill_needs(s, 4 * q->push_ns <= PARK_NS)) return;
    uint64_t pop = dkv_drill_send(s, q->consumer, parks, "BLPOP $q 0");
    if (!dkv_drill_run(s, PARK_NS / 4)) return;
    dkv_world_hang_up(s->world, pop);
    dkv_drill_run(s, PARK_NS / 2);
    dkv_drill_prepare(s, dkv_drill_send(s, q->producer, command, "RPUSH $q 1"));
    dkv_drill_await(s, pop);
    DKV_DRILL_CHECK(s, !has_item(s, pop), LOST_JOB, pop, "its client had gone");
}

/* The home hangs until the pop's ticket is almost over. The push comes after its fence, where
 * nobody would look for the pop's receipt (coordinator/outcome/doubt.h). */
static void delay(dkv_drill *s, queue *q) {
    uint16_t home = q->home;
    if (!dkv_drill_goes_on_if(s, home != q->consumer)) return;
    dkv_world_pause(s->world, home);
    uint64_t pop = dkv_drill_send(s, q->consumer, parks, "BLPOP $q 0");
    dkv_drill_run(s, dkv_ns_of_ms(DKV_BEGIN_MS) - PARK_NS / 4);
    dkv_world_resume(s->world, home);
    dkv_drill_run(s, PARK_NS / 2);
    check_item(s, dkv_drill_send(s, home, command, "RPUSH $q 1"), pop);
    uint64_t ran_ms = dkv_hlc_ms(dkv_drill_op(s, pop)->result.version.hlc);
    bool is_late = q->ticket.hlc && ran_ms > dkv_hlc_ms(q->ticket.hlc) + DKV_BEGIN_MS;
    DKV_DRILL_CHECK(s, !has_item(s, pop) || !is_late, LATE_WRITE, pop, "it has passed its fence");
}

/* The last two parts need a calm campaign. */
static void use_queue(dkv_drill *s) {
    static void (*const parts[])(dkv_drill *, queue *) = {meet_often, lose_home, leave, delay};
    queue q;
    make_busy(s, &q);
    parts[dkv_drill_roll(s, s->c->is_calm ? 4 : 2)](s, &q);
    dkv_world_observe(s->world, &q.former);
}

/* ---- with a Redis session ---- */

static void begin_pop(dkv_drill *s, dkv_drill_client w, const char *seconds) {
    char key[DKV_DRILL_KEY_BYTES];
    dkv_drill_key(s, "q", key);
    if (!s->is_over) DKV_SEND(w.c, "BLPOP", key, seconds);
}

static bool is_answered(dkv_drill *s, dkv_drill_client w, int64_t ns) {
    return dkv_drill_is_answered(s, w, ns, NULL);
}

/* A worker that has just got an item parks. If nothing comes, it still waits for its whole time. */
static void wait_in_vain(dkv_drill *s) {
    uint16_t via = dkv_drill_member(s);
    dkv_drill_prepare(s, dkv_drill_send(s, via, command, "RPUSH $q 1"));
    dkv_drill_client w = dkv_drill_connect(s, via);
    begin_pop(s, w, "1");
    if (is_answered(s, w, 1000 * MS)) {
        begin_pop(s, w, "1");
        DKV_DRILL_CHECK(s, !is_answered(s, w, 900 * MS), NOT_WOKEN, dkv_connection_last_op(w.c),
                        "the pop has ended before its timeout");
    }
    dkv_entry_node_del(w.node);
}

/* Another consumer of its node is parked whenever a push comes. The worker still gets its turn. */
static void sleep_beside(dkv_drill *s) {
    queue q;
    make_busy(s, &q);
    dkv_world_observe(s->world, &q.former);
    if (!dkv_drill_needs(s, 8 * q.push_ns <= PARK_NS)) return;
    dkv_drill_client w = dkv_drill_connect(s, q.consumer);
    begin_pop(s, w, "0");
    bool is_served = is_answered(s, w, PARK_NS);
    for (unsigned i = 0; i < MEETINGS && !is_served; i++) {
        dkv_drill_send(s, q.consumer, parks, "BLPOP $q 0");
        is_served = is_answered(s, w, PARK_NS / 4);
        dkv_drill_send(s, q.producer, command, "RPUSH $q 1");
        is_served |= is_answered(s, w, PARK_NS / 4);
    }
    DKV_DRILL_CHECK(s, is_served, NOT_WOKEN, dkv_connection_last_op(w.c),
                    "parked pops have got all items");
    dkv_entry_node_del(w.node);
}

void dkv_drills_parking(dkv_drill *s) {
    for (unsigned i = 0; i < (s->c->is_calm ? ROUNDS : ROUNDS / 2); i++)
        dkv_drill_play(s, use_queue);
    if (!s->c->is_calm) return;
    dkv_drill_play(s, wait_in_vain);
    dkv_drill_play(s, sleep_beside);
}

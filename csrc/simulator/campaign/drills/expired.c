/* Drills for the notification `expired` (coordinator/cleanup/expirer.h). One node has a subscriber,
 * which must hear of each key once, after its end. Only a gap excuses a missing notification. */
#include <stdio.h>

#include "base/err.h"
#include "campaign/drills/drill.h"
#include "coordinator/cleanup/end_timers.h"
#include "coordinator/cleanup/expirer.h"
#include "model/settings.h"

#define KEYS 12u /* "$0", "$1" and so on */
#define TEXT_BYTES 96u
#define CLIENT 7999007u
#define SETTLE_MS 4000u    /* until the nodes know of a fault, or of its end */
#define PATIENCE_MS 30000u /* for a notification */
#define PROMPT_MS 700u     /* less than a turn */

typedef struct listener {
    dkv_drill *s;
    uint16_t node;
    dkv_sim_observer former;
    bool has_gap;
    struct {
        uint64_t op;     /* that has given it its end */
        uint64_t end_ms; /* 0: it must not expire */
        uint64_t heard_ms;
        unsigned n_heard;
    } keys[KEYS];
} listener;

static const dkv_request command = {.op = DKV_OP_COMMAND};

static uint64_t now_ms(const dkv_drill *s) {
    return dkv_sim_true_ms(dkv_world_now(s->world));
}

static void run_until(dkv_drill *s, uint64_t time_ms) {
    if (time_ms > now_ms(s)) dkv_drill_run(s, (int64_t)(time_ms - now_ms(s)) * MS);
}

/* ---- the subscriber ---- */

static void hear(listener *l, dkv_slice key) {
    for (unsigned i = 0; i < KEYS; i++) {
        char name[4], text[DKV_DRILL_KEY_BYTES];
        snprintf(name, sizeof name, "%u", i);
        if (!dkv_slice_eq(key, dkv_drill_key(l->s, name, text))) continue;
        l->keys[i].n_heard++;
        l->keys[i].heard_ms = now_ms(l->s);
    }
}

static uint32_t deliver(void *user, uint16_t node, const dkv_publication *publication) {
    listener *l = user;
    if (node != l->node) return 0;
    l->has_gap |= publication->kind == DKV_PUBLICATION_GAP;
    dkv_slice list = publication->payload;
    for (dkv_notification one; dkv_notifications_next(&list, &one);) {
        if (one.kind == DKV_NOTIFY_EXPIRED) hear(l, one.key);
    }
    return 1;
}

static void miss(void *user, uint16_t node) {
    listener *l = user;
    l->has_gap |= node == l->node;
}

static bool has_subscribers(void *user, uint16_t node) {
    return node == ((listener *)user)->node;
}

static void subscribed(void *user, uint32_t id, const dkv_reply *reply) {
    (void)user, (void)id, (void)reply;
}

static void turn(dkv_drill *s, const char *letters) {
    dkv_drill_setting setting = {"HMSET", DKV_SETTING_EVENTS, letters, .client = CLIENT};
    if (!s->is_over) dkv_drill_prepare(s, dkv_drill_send_setting(s, dkv_drill_member(s), setting));
}

/* As a client does after a gap. */
static void subscribe(listener *l) {
    dkv_world_broadcast(l->s->world, l->node, 0, NULL);
    dkv_drill_run(l->s, SETTLE_MS * MS);
    l->has_gap = false;
}

static void listen(listener *l, dkv_drill *s, const char *letters) {
    *l = (listener){s, .node = dkv_drill_member(s)};
    l->former =
        dkv_world_observe(s->world, &(dkv_sim_observer){l, .deliver = deliver, .miss = miss,
                                                        .broadcast_ended = subscribed,
                                                        .has_subscribers = has_subscribers});
    turn(s, letters);
    subscribe(l);
}

static bool has_heard_all(const listener *l) {
    for (unsigned i = 0; i < KEYS; i++) {
        if (l->keys[i].end_ms && !l->keys[i].n_heard) return false;
    }
    return true;
}

/* `is_smooth`: nothing has failed near the ends. In a calm campaign, nothing may be late then. */
static void check(listener *l, bool is_smooth) {
    dkv_drill *s = l->s;
    for (unsigned i = 0; i < KEYS; i++) run_until(s, l->keys[i].end_ms);
    for (unsigned ms = 0; ms < PATIENCE_MS && !has_heard_all(l) && !l->has_gap; ms += 100)
        dkv_drill_run(s, 100 * MS);
    dkv_drill_run(s, 3 * MS * DKV_EXPIRER_TURN_MS);
    dkv_world_observe(s->world, &l->former);
    is_smooth &= s->c->is_calm;
    for (unsigned i = 0; i < KEYS; i++) {
        uint64_t op = l->keys[i].op, end_ms = l->keys[i].end_ms, heard_ms = l->keys[i].heard_ms;
        unsigned n = l->keys[i].n_heard;
        DKV_DRILL_CHECK(s, n == (end_ms != 0) || (!n && l->has_gap && !is_smooth), WRONG_EXPIRED,
                        op, "key %u was announced %u times", i, n);
        bool is_early = heard_ms + dkv_world_clock_spread_ms(s->world) < end_ms;
        bool is_late = is_smooth && heard_ms > end_ms + PROMPT_MS;
        DKV_DRILL_CHECK(s, !n || (!is_early && !is_late), WRONG_EXPIRED, op,
                        "key %u was announced %d ms after its end", i, (int)(heard_ms - end_ms));
    }
}

/* ---- keys ---- */

/* Writes keys of all types, which end within `spread_ms` from `end_ms` on. */
static void write_keys(listener *l, uint64_t end_ms, uint64_t spread_ms) {
    static const char *const writes[][2] = {{"APPEND", "v"}, {"HSET", "f *4096 g *4096"},
                                            {"RPUSH", "@9"}, {"SADD", "@3"},
                                            {"ZADD", "1 m"}, {"XADD", "* f v"}};
    dkv_drill *s = l->s;
    for (unsigned i = 0; i < KEYS; i++) {
        char text[TEXT_BYTES];
        const char *const *write = writes[i % (sizeof writes / sizeof *writes)];
        l->keys[i].end_ms = end_ms + dkv_drill_roll(s, spread_ms);
        snprintf(text, sizeof text, "%s $%u %s; PEXPIREAT $%u %llu", write[0], i, write[1], i,
                 (unsigned long long)l->keys[i].end_ms);
        l->keys[i].op = dkv_drill_send(s, l->node, command, text);
    }
    for (unsigned i = 0; i < KEYS; i++) dkv_drill_prepare(s, l->keys[i].op);
    s->is_over |= now_ms(s) + DKV_DRIFT_MAX_MS >= end_ms; /* an end in the past is a deletion */
}

/* Another node than the subscriber's. Drops the drill if the cluster cannot do without one. */
static uint16_t choose_victim(listener *l) {
    uint16_t victim = l->node;
    dkv_drill_needs_three(l->s);
    while (victim == l->node && !l->s->is_over) victim = dkv_drill_member(l->s);
    return victim;
}

static void start(dkv_drill *s, uint16_t node) {
    int err = dkv_world_start(s->world, node);
    DKV_DRILL_CHECK(s, !err, FALSE_ALARM, NO_OP, "node %u does not start", node);
}

static void cut_off(dkv_drill *s, uint16_t victim) {
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        if (m == victim || s->is_over) continue;
        dkv_world_cut(s->world, m, victim);
        dkv_world_cut(s->world, victim, m);
    }
}

/* ---- the drills ---- */

/* Clients come between the ends and the timers, or just with these. Some replace the expired
 * values, and others only lock them, or change nothing. */
static void meet_rivals(dkv_drill *s) {
    static const char *const rivals[][2] = {{"APPEND", "new"}, {"LPUSHX", "a"}, {"PERSIST", ""},
                                            {"SADD", "new"},   {"DEL", ""},     {"EXISTS", ""}};
    listener l;
    uint64_t ops[KEYS];
    listen(&l, s, "Ex");
    write_keys(&l, now_ms(s) + 2000, 0);
    run_until(s, l.keys[0].end_ms + 5 + dkv_drill_roll(s, DKV_EXPIRER_DELAY_MS));
    s->is_over |= dkv_world_clock_spread_ms(s->world) != 0; /* they might come before the end */
    for (unsigned i = 0; i < KEYS; i++) {
        char text[TEXT_BYTES];
        const char *const *rival = rivals[dkv_drill_roll(s, sizeof rivals / sizeof *rivals)];
        int len = snprintf(text, sizeof text, "%s $%u %s", rival[0], i, rival[1]);
        dkv_request form = command;
        if (dkv_drill_roll(s, 2)) {
            snprintf(text + len, sizeof text - (size_t)len, "; INCR $other%u", i);
            form.op = DKV_OP_TRANSACTION;
            form.peer.weight = dkv_drill_roll(s, 4) ? DKV_WEIGHT_FIXED : DKV_WEIGHT_HEAVY;
        }
        ops[i] = dkv_drill_send(s, dkv_drill_member(s), form, text);
    }
    for (unsigned i = 0; i < KEYS; i++) dkv_drill_await(s, ops[i]);
    DKV_DRILL_CHECK(s, !l.has_gap || !s->c->is_calm, WRONG_EXPIRED, ops[0], "a needless gap");
    check(&l, false);
}

/* A node is dead, or hangs, while the keys end. */
static void lose_node(dkv_drill *s) {
    listener l;
    listen(&l, s, "Kx");
    uint16_t victim = choose_victim(&l);
    uint64_t end_ms = now_ms(s) + 3000;
    write_keys(&l, end_ms, 1000);
    run_until(s, end_ms - DKV_DRIFT_MAX_MS - dkv_drill_roll(s, 1000));
    bool hangs = s->is_over || dkv_drill_roll(s, 2);
    (hangs ? dkv_world_pause : dkv_world_kill)(s->world, victim);
    check(&l, !hangs);
    dkv_world_resume(s->world, victim);
    start(s, victim);
}

/* A node fails among its deletions, and comes back with old records and timers. */
static void interrupt_node(dkv_drill *s) {
    listener l;
    listen(&l, s, "Ex");
    uint16_t victim = choose_victim(&l);
    uint64_t end_ms = now_ms(s) + 2000;
    write_keys(&l, end_ms, 20);
    run_until(s, end_ms + DKV_EXPIRER_DELAY_MS + dkv_drill_roll(s, 25));
    (s->is_over || dkv_drill_roll(s, 2) ? dkv_world_pause : dkv_world_kill)(s->world, victim);
    dkv_drill_run(s, (int64_t)dkv_drill_roll(s, 3000) * MS);
    dkv_world_resume(s->world, victim);
    start(s, victim);
    check(&l, false);
}

/* A node gets the keys only by repair. */
static void miss_writes(dkv_drill *s) {
    listener l;
    listen(&l, s, "Ex");
    cut_off(s, choose_victim(&l));
    write_keys(&l, now_ms(s) + 3600000, 0); /* so the others find that the node is gone */
    dkv_drill_run(s, SETTLE_MS * MS);
    write_keys(&l, now_ms(s) + 15000, 1000);
    dkv_world_heal(s->world);
    subscribe(&l);
    check(&l, true);
}

/* A node misses that the keys have lost their ends, and is back when its timers ring. */
static void miss_renewals(dkv_drill *s) {
    listener l;
    listen(&l, s, "Ex");
    uint16_t victim = choose_victim(&l);
    uint64_t end_ms = now_ms(s) + 8000;
    write_keys(&l, end_ms, 1000);
    cut_off(s, victim);
    for (unsigned i = 0; i < KEYS; i++) {
        char text[TEXT_BYTES];
        snprintf(text, sizeof text, "PERSIST $%u", i);
        l.keys[i].op = dkv_drill_send(s, l.node, command, text);
        dkv_drill_prepare(s, l.keys[i].op);
        l.keys[i].end_ms = 0;
    }
    s->is_over |= now_ms(s) + DKV_DRIFT_MAX_MS >= end_ms;
    run_until(s, end_ms + dkv_drill_roll(s, 1000));
    dkv_world_heal(s->world);
    check(&l, false);
    uint64_t read = dkv_drill_read(s, "EXISTS $0 $1 $2 $3 $4 $5 $6 $7 $8 $9 $10 $11");
    DKV_DRILL_CHECK(s, dkv_drill_number(s, read, 0) == KEYS, WRONG_EXPIRED, read,
                    "a timer has deleted a key without an end");
}

/* The class is turned on after the writes. Perhaps only three timers fit, or all nodes restart. */
static void find_in_store(dkv_drill *s) {
    static const uint64_t small_bytes = UINT64_C(4) * DKV_END_TIMER_BYTES * DKV_EXPIRER_INDEX_PART;
    listener l;
    listen(&l, s, "Eg");
    uint64_t end_ms = now_ms(s) + 9000;
    write_keys(&l, end_ms, 3000);
    bool is_small = dkv_drill_roll(s, 2), all_crash = dkv_drill_roll(s, 2);
    DKV_EACH_MEMBER(m, dkv_world_map(s->world))
        dkv_world_limit_index(s->world, m, is_small ? small_bytes : 0);
    turn(s, "Ex");
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        if (!all_crash) break;
        dkv_world_kill(s->world, m);
        start(s, m);
    }
    subscribe(&l);
    s->is_over |= now_ms(s) >= end_ms;
    check(&l, !is_small);
    if (is_small) dkv_drill_free_indexes(s);
}

void dkv_drills_expired(dkv_drill *s) {
    dkv_drill_play(s, meet_rivals);
    dkv_drill_play(s, miss_writes);
    dkv_drill_play(s, miss_renewals);
    dkv_drill_play(s, lose_node);
    dkv_drill_play(s, interrupt_node);
    dkv_drill_play(s, find_in_store);
}

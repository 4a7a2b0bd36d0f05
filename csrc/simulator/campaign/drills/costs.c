/* Drills that count what a healthy cluster spends. Their bugs give right answers, but slowly. */
#include <inttypes.h>
#include <stdio.h>

#include "campaign/drills/drill.h"
#include "heal/heal.h"

#define ROUNDS 16u
#define COMMANDS 300u
#define FIELD_BYTES 400u
#define REQUESTS_MAX 4u /* for all these commands */

static const dkv_request command = {.op = DKV_OP_COMMAND};

typedef struct tally {
    dkv_sim_observer former;
    unsigned passes, comparisons;
} tally;

static void count(void *user, uint16_t from, uint16_t to, const dkv_message *message) {
    tally *t = user;
    t->passes += message->kind == DKV_MSG_FORWARD && message->forward.peer.passes;
    t->comparisons += message->kind == DKV_MSG_SUMS || message->kind == DKV_MSG_LIST;
    if (t->former.message) t->former.message(t->former.user, from, to, message);
}

/* Puts new keys, or the same again. A get follows each put at a random moment, and another key is
 * updated meanwhile. */
static void keep_busy(dkv_drill *s, unsigned puts_at_once) {
    dkv_request get = {.op = DKV_OP_GET, .failover = true};
    dkv_request put = {.op = DKV_OP_PUT, .value = dkv_slice_of("value")};
    int64_t took_ns = 0;
    for (unsigned i = 0; i < ROUNDS && !s->is_over; i++) {
        char key[8] = "";
        uint64_t first = dkv_world_ops(s->world);
        for (unsigned k = 0; k < puts_at_once; k++) {
            snprintf(key, sizeof key, "$%u", (i + k) % ROUNDS);
            dkv_drill_send(s, dkv_drill_member(s), put, key);
        }
        dkv_drill_send(s, dkv_drill_member(s), command, "INCR $count");
        dkv_drill_run(s, (int64_t)dkv_drill_roll(s, (uint64_t)took_ns / 2));
        get.level = dkv_drill_roll(s, 2) ? DKV_LEVEL_ONE : DKV_LEVEL_QUORUM;
        dkv_drill_send(s, dkv_drill_member(s), get, key);
        if (!dkv_drill_prepare(s, first)) return;
        took_ns = dkv_drill_op(s, first)->answered_ns - dkv_drill_op(s, first)->invoked_ns;
        for (uint64_t op = first; op < dkv_world_ops(s->world); op++) dkv_drill_await(s, op);
    }
}

/* No repair begins for the writes that reads have met (heal.h, invariant 6). The comparison after
 * the rest may meet some too, but the home stays fit (coordinator/request/meeting.h, rule 3). */
static void use_hot_keys(dkv_drill *s) {
    if (!dkv_drill_run(s, dkv_ns_of_ms(DKV_HEAL_RELAYED_MS + DKV_HEAL_REST_MS))) return;
    int64_t start_ns = dkv_world_now(s->world);
    tally t = {0};
    t.former = dkv_world_observe(s->world, &(dkv_sim_observer){&t, .message = count});
    keep_busy(s, 1);
    int64_t took_ns = dkv_world_now(s->world) - start_ns;
    s->is_over |= took_ns > dkv_ns_of_ms(DKV_HEAL_FRESH_MS);
    bool compares_anyway = s->c->forget_ms != DKV_FORGET_NEVER; /* for the horizon */
    DKV_DRILL_CHECK(s, !t.comparisons || compares_anyway, NEEDLESS_WORK, NO_OP,
                    "reads have caused %u comparisons", t.comparisons);
    dkv_drill_run(s, dkv_ns_of_ms(DKV_HEAL_REST_MS) - took_ns);
    keep_busy(s, ROUNDS / 2);
    dkv_world_observe(s->world, &t.former);
    DKV_DRILL_CHECK(s, !t.passes, NEEDLESS_WORK, NO_OP, "healthy homes have passed %u updates on",
                    t.passes);
}

/* A long pipeline for one key needs few rounds. */
static void send_pipeline(dkv_drill *s) {
    char key[DKV_DRILL_KEY_BYTES], field[FIELD_BYTES + 1] = {0};
    memset(field, 'f', FIELD_BYTES);
    dkv_drill_key(s, "hash", key);
    dkv_drill_client who = dkv_drill_connect(s, dkv_drill_member(s));
    uint64_t first = dkv_world_ops(s->world);
    for (unsigned i = 0; i < COMMANDS && !s->is_over; i++) DKV_SEND(who.c, "HDEL", key, field);
    bool is_answered = dkv_drill_is_answered(s, who, 10000 * MS, NULL);
    uint64_t n = dkv_world_ops(s->world) - first;
    DKV_DRILL_CHECK(s, is_answered && n <= REQUESTS_MAX, NEEDLESS_WORK, first,
                    "a pipeline has needed %" PRIu64 " requests", n);
    dkv_entry_node_del(who.node);
}

/* A worker's first key has an item now and then, and its second key a backlog. It never parks. */
static void work_off(dkv_drill *s) {
    char rare[DKV_DRILL_KEY_BYTES], full[DKV_DRILL_KEY_BYTES];
    dkv_drill_key(s, "rare", rare);
    dkv_drill_key(s, "full", full);
    dkv_drill_prepare(s, dkv_drill_send(s, dkv_drill_member(s), command, "RPUSH $full @16"));
    dkv_drill_client worker = dkv_drill_connect(s, dkv_drill_member(s));
    uint64_t first = dkv_world_ops(s->world);
    for (unsigned i = 0; i < ROUNDS && !s->is_over; i++) {
        DKV_SEND(worker.c, "BLPOP", rare, full, "0");
        s->is_over |= !dkv_drill_is_answered(s, worker, 5000 * MS, NULL);
        if (i % 4) continue;
        dkv_drill_prepare(s, dkv_drill_send(s, dkv_drill_member(s), command, "RPUSH $rare 1"));
    }
    for (uint64_t op = first; op < dkv_world_ops(s->world); op++) {
        DKV_DRILL_CHECK(s, !dkv_drill_op(s, op)->request.peer.may_park, NOT_WOKEN, op,
                        "a pop has parked next to a backlog");
    }
    dkv_entry_node_del(worker.node);
}

void dkv_drills_costs(dkv_drill *s) {
    dkv_drill_play(s, use_hot_keys);
    dkv_drill_play(s, send_pipeline);
    dkv_drill_play(s, work_off);
}

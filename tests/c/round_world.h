/* Three replicas at feature level 3, for the tests of homes, offers, doubts and notices. H is the
 * home of all keys, and B and C follow it in this order. */
#ifndef DKV_TESTS_ROUND_WORLD_H
#define DKV_TESTS_ROUND_WORLD_H

#ifndef FEATURE_LEVEL
#define FEATURE_LEVEL 3
#endif
#define VALUE_BYTES 128
#include "base/plant.h"
#include "coordinator/edit/steps.h"
#include "coordinator/request/meeting.h"
#include "node/internal.h"
#include "replica_world.h"

#define LONG_MS 20000u /* the time limit of most requests */

static int H, B, C;

static inline dkv_key_hash hash_of(const char *key) {
    return dkv_hash_key(0, dkv_slice_of(key));
}

static inline dkv_store *store_of(int i) {
    return dkv_node_store(nodes[i].node);
}

static inline unsigned arrived(dkv_message_kind kind) {
    unsigned n = 0;
    for (int i = 0; i < n_nodes; i++) n += delivered[i][kind];
    return n;
}

/* ---- time ---- */

/* Like settle, with the work that nodes put off for a nanosecond. */
static inline void flow(void) {
    for (int i = 0; i < 12; i++, now_ns++) settle();
}

static inline const answer *await(const answer *a) {
    flow();
    for (unsigned ms = 0; !a->times && ms <= LONG_MS; ms += 5) advance(5);
    CHECK(a->times);
    return a;
}

/* ---- clients ---- */

/* Commands are separated by ";". */
static inline const answer *send_with(int i, const char *text, dkv_request asked) {
    dkv_buf list = {0};
    dkv_slice args[8];
    for (size_t n = 0; *text; text += strspn(text, " ;")) {
        args[n] = (dkv_slice){(const uint8_t *)text, strcspn(text, " ;")};
        text += args[n++].len;
        if (*text == ' ') continue;
        CHECK(!dkv_commands_add(&list, (dkv_args){args, n}));
        n = 0;
    }
    if (dkv_op_has_commands(asked.op) && !asked.key.len) asked.key = args[1];
    if (!asked.timeout_ms) asked.timeout_ms = LONG_MS;
    asked.commands = dkv_buf_slice(&list);
    const answer *a = ask(i, &asked);
    dkv_buf_free(&list);
    return a;
}

static inline const answer *command(int i, const char *text) {
    return send_with(i, text, (dkv_request){.op = DKV_OP_COMMAND});
}

static inline const answer *transact(int i, const char *text) {
    return send_with(i, text, (dkv_request){.op = DKV_OP_TRANSACTION});
}

/* Waits for a request that must succeed, and returns its first answer. */
static inline int64_t number(const answer *a) {
    CHECK(!await(a)->err && a->len >= 9 && a->value[0] == DKV_ANSWER_INTEGER);
    return (int64_t)dkv_le64((const uint8_t *)a->value + 1);
}

static inline bool finds(int i, const char *key, const char *value) {
    const answer *a = await(get(i, key, DKV_LEVEL_QUORUM));
    return !a->err && !strcmp(a->value, value);
}

/* ---- messages ---- */

static inline void park_everywhere(dkv_message_kind kind, bool on) {
    for (int i = 0; i < n_nodes; i++) park_all_to(i, kind, on);
}

static inline void stop_repairs(void) {
    park_everywhere(DKV_MSG_SUMS, true);
    park_everywhere(DKV_MSG_LIST, true);
}

static inline void hold_all(void) {
    memset(parks, true, sizeof parks);
}

/* Nothing arrives between the two nodes. */
static inline void cut(int a, int b) {
    memset(parks[a][b], true, sizeof parks[a][b]);
    memset(parks[b][a], true, sizeof parks[b][a]);
}

static inline void go_on(void) {
    memset(parks, 0, sizeof parks);
    release_parked();
    flow();
}

/* The parked messages are lost, and later ones arrive. */
static inline void lose_parked(void) {
    drop_parked();
    go_on();
}

static inline item unpark(int at) {
    item it = parked[at];
    memmove(parked + at, parked + at + 1, (size_t)(--n_parked - at) * sizeof *parked);
    return it;
}

/* The network repeats this message. */
static inline item copy_of(item it) {
    dkv_slice bytes = dkv_buf_slice(&it.bytes);
    it.bytes = (dkv_buf){0};
    CHECK(!dkv_buf_append(&it.bytes, bytes));
    return it;
}

/* Delivers the parked requests of `from` to `to` and their replies, until there are none. */
static inline void serve(int from, int to) {
    flow();
    for (int at = 0; at < n_parked; at++) {
        if (parked[at].link->opener != from || parked[at].link->acceptor != to) continue;
        push(unpark(at));
        flow();
        at = -1;
    }
}

/* Every message that is parked now arrives. */
static inline void hop(void) {
    release_parked();
    flow();
}

/* Until the answer to a request that was sent after hold_all. */
static inline unsigned count_round_trips(const answer *a) {
    unsigned hops = 0;
    for (flow(); !a->times; hop()) CHECK(++hops < 100);
    CHECK(!a->err);
    go_on();
    return (hops + 1) / 2;
}

/* Breaks the link that `from` has opened. Only `from` notices. */
static inline void break_link(int from, int to) {
    for (link *l = links; l < links + n_links; l++) {
        if (!l->open || l->opener != from || l->acceptor != to) continue;
        l->open = false;
        push((item){.link = l, .to_opener = true, .event = ITEM_CLOSED});
    }
    flow();
}

/* H gets the first parked message of this kind, and is paused before it acts on it. Its link from
 * C breaks. */
static inline void pause_home_after(dkv_message_kind kind, unsigned ms) {
    int at = 0;
    while (at < n_parked && parked[at].kind != kind) at++;
    CHECK(at < n_parked);
    item it = unpark(at);
    deliver(&it);
    dkv_node *paused = nodes[H].node;
    nodes[H].node = NULL;
    memset(parks, 0, sizeof parks);
    break_link(C, H);
    break_link(B, H);
    advance(ms);
    nodes[H].node = paused;
    flow();
}

/* ---- the cluster ---- */

/* Waits for the next step of the promised time (replica/promises.h). */
static inline void next_step(void) {
    do advance(5);
    while (wall_ms(H) % 256 >= 5);
}

/* For the next 250 ms, rounds can make offers. */
static inline void warm_up(void) {
    next_step();
    number(command(H, "INCR warm"));
}

static inline void find_homes(const char *key) {
    dkv_homes homes = dkv_homes_at(nodes[0].node->replica, hash_of(key).token);
    H = homes.members[0];
    B = homes.members[1];
    C = homes.members[2];
}

static inline void choose_plant(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
}

static inline void begin(void) {
    choose_plant();
    setup(3, 3);
    advance(1000);
    find_homes("x");
    number(command(B, "INCR first"));
    number(command(C, "INCR second"));
    warm_up();
    memset(delivered, 0, sizeof delivered);
}

/* B cannot reach H, and both know it. */
static inline void begin_with_cut(void) {
    begin();
    cut(B, H);
    get(B, "x", DKV_LEVEL_ALL);
    get(H, "x", DKV_LEVEL_ALL);
    advance(6000);
    warm_up();
    memset(delivered, 0, sizeof delivered);
}

/* The node gets an empty disk. */
static inline void replace_disk(int i) {
    kill(i);
    wipe(i);
    start(i);
    flow();
}

#endif

/* Drills with keyspace notifications (replica/notifier.h). One node has three subscribers, which
 * are real sessions. Each write has a key of its own, and one notification. */
#include <stdio.h>
#include <stdlib.h>

#include "redis/redis.h"
/* That header comes first, because its parameters would shadow the type `client` of campaigns. */
#include "base/err.h"
#include "campaign/drills/drill.h"
#include "coordinator/outcome/journal.h"
#include "model/settings.h"

#define ADMIN_CLIENT 7900013u

enum {
    READER,    /* may read all keys */
    STRANGER,  /* may read none of the drill's */
    BYSTANDER, /* has subscribed to "news*" */
    N_SUBSCRIBERS
};

typedef struct audience {
    uint16_t node;
    dkv_redis redis;
    dkv_redis_session sessions[N_SUBSCRIBERS];
    dkv_sim_observer former;
    int deleter; /* the latest node that has sent a tombstone in a round; -1: none */
} audience;

/* ---- the subscribers ---- */

static uint32_t deliver(void *user, uint16_t node, const dkv_publication *publication) {
    audience *a = user;
    return node == a->node ? dkv_redis_deliver(&a->redis, publication) : 0;
}

static void miss(void *user, uint16_t node) {
    audience *a = user;
    if (node == a->node) dkv_redis_miss(&a->redis);
}

static bool has_subscribers(void *user, uint16_t node) {
    return node == ((const audience *)user)->node;
}

static void note_message(void *user, uint16_t from, uint16_t to, const dkv_message *message) {
    (void)to;
    if (message->kind == DKV_MSG_APPLY && message->terms.receipts.len &&
        message->apply.kind == DKV_KIND_TOMBSTONE)
        ((audience *)user)->deleter = from;
}

static void ignore_end(void *user, uint32_t id, const dkv_reply *reply) {
    (void)user, (void)id, (void)reply;
}

static void confirm(dkv_redis_session *session, uint64_t id, const dkv_publication *publication) {
    (void)publication;
    dkv_redis_reply(session, id, &(dkv_reply){0});
}

static dkv_redis_now now(dkv_redis_session *session) {
    (void)session;
    return (dkv_redis_now){.feature_level = DKV_FEATURE_NOTIFICATIONS};
}

static void wake(dkv_redis_session *session) {
    (void)session;
}

static void subscribe(dkv_drill *s, audience *a) {
    static const dkv_redis_port port = {.now = now, .wake = wake, .broadcast = confirm};
    static char prefix[] = "other", *prefixes[] = {prefix};
    static const dkv_user user = {.name = prefix, .read = {prefixes, 1}};
    static const dkv_caller stranger = {.user = &user};
    *a = (audience){.node = dkv_drill_member(s), .redis.port = &port, .deleter = -1};
    a->former = dkv_world_observe(
        s->world,
        &(dkv_sim_observer){a, .message = note_message, .deliver = deliver, .miss = miss,
                            .has_subscribers = has_subscribers, .broadcast_ended = ignore_end});
    s->is_over |= !dkv_world_broadcast(s->world, a->node, 1, NULL);
    dkv_drill_run(s, 3000 * MS);
    for (unsigned i = 0; i < N_SUBSCRIBERS; i++) {
        const char *command =
            i == BYSTANDER ? "PSUBSCRIBE news*\r\n" : "PSUBSCRIBE __keyspace*\r\n";
        dkv_redis_session_init(&a->sessions[i], &a->redis, i == STRANGER ? &stranger : NULL);
        dkv_redis_run(&a->sessions[i], dkv_slice_of(command));
    }
}

/* How often the subscriber has heard of the keys that begin with "$name". */
static unsigned count_heard(const dkv_drill *s, const audience *a, unsigned who, const char *name) {
    char text[DKV_DRILL_KEY_BYTES];
    dkv_slice key = dkv_drill_key(s, name, text);
    const dkv_buf *out = &a->sessions[who].out;
    unsigned n = 0;
    for (size_t at = 0; at + key.len <= out->len; at++)
        n += memcmp(out->data + at, key.data, key.len) == 0;
    return n;
}

static void unsubscribe(dkv_drill *s, audience *a) {
    DKV_DRILL_CHECK(s, !count_heard(s, a, STRANGER, "") && !count_heard(s, a, BYSTANDER, ""),
                    WRONG_EVENTS, NO_OP, "a subscriber has got an event that is not meant for it");
    dkv_world_observe(s->world, &a->former);
    for (unsigned i = 0; i < N_SUBSCRIBERS; i++) {
        dkv_redis_session_end(&a->sessions[i]);
        dkv_redis_session_free(&a->sessions[i]);
    }
    dkv_redis_free(&a->redis);
}

/* The operation has changed the key if that `creates` it and it exists, or the other way round. */
static void check_once(dkv_drill *s, const audience *a, uint64_t op, const char *name,
                       bool creates) {
    char query[32];
    snprintf(query, sizeof query, "EXISTS $%s", name);
    unsigned n = count_heard(s, a, READER, name);
    dkv_outcome outcome = dkv_drill_op(s, op)->result.outcome;
    bool is_applied = outcome == DKV_OUTCOME_APPLIED, may_be_in_vain = false;
    if (outcome == DKV_OUTCOME_UNKNOWN) {
        is_applied = dkv_drill_number(s, dkv_drill_read(s, query), 0) == creates;
        may_be_in_vain = !dkv_request_is_decided(&dkv_drill_op(s, op)->request);
    }
    DKV_DRILL_CHECK(s, n <= (unsigned)(is_applied || may_be_in_vain), WRONG_EVENTS, op,
                    "its event has come %u times", n);
    DKV_DRILL_CHECK(s, n || !is_applied || a->sessions[READER].closes, WRONG_EVENTS, op,
                    "its event is lost, and the subscriber is not closed");
}

/* ---- the drills ---- */

static bool turn_on(dkv_drill *s, uint16_t via) {
    dkv_drill_setting setting = {"HMSET", DKV_SETTING_EVENTS, "KA", ADMIN_CLIENT,
                                 DKV_TIMEOUT_MAX_MS};
    return dkv_drill_prepare(s, dkv_drill_send_setting(s, via, setting));
}

/* A node sleeps while the notifications are turned on, and wakes up to a write. */
static void oversleep(dkv_drill *s) {
    static const dkv_request command = {.op = DKV_OP_COMMAND};
    audience a;
    if (!dkv_drill_needs_three(s)) return;
    subscribe(s, &a);
    dkv_drill_prepare(s, dkv_drill_send(s, a.node, command, "INCR $a"));
    dkv_drill_run(s, 2000 * MS);
    dkv_world_pause(s->world, a.node);
    turn_on(s, dkv_drill_member_besides(s, a.node));
    uint64_t op = dkv_drill_send(s, a.node, command, "INCR $b");
    dkv_drill_run(s, 10 * MS);
    dkv_world_resume(s->world, a.node);
    dkv_drill_await(s, op);
    dkv_drill_run(s, QUIET_NS);
    check_once(s, &a, op, "b", true);
    unsubscribe(s, &a);
}

static void restart(dkv_drill *s, uint16_t node) {
    int err = dkv_world_start(s->world, node);
    DKV_DRILL_CHECK(s, !err, FALSE_ALARM, NO_OP, "node %u does not start", node);
}

static const struct {
    dkv_request form;
    const char *text, *key;
} writes[] = {
    {{.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM}, "$a", "a"},
    {{.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .local.in_bulk = true, .awaits_all = true},
     "$b",
     "b"},
    {{.op = DKV_OP_PUT, .condition = DKV_IF_ABSENT}, "$c", "c"},
    {{.op = DKV_OP_COMMAND}, "RPUSH $d @40; LLEN $d", "d"},
    {{.op = DKV_OP_TRANSACTION}, "SADD $e 1; SADD $x 1", "e"},
    {{.op = DKV_OP_TRANSACTION, .peer.weight = DKV_WEIGHT_HEAVY}, "SADD $f @40; INCR $y", "f"},
};
#define N_WRITES (sizeof writes / sizeof *writes)

typedef enum mishap {
    CLIENTS_LEAVE,
    NODE_LEAVES,
    LINK_FAILS,
    NODE_HANGS,
    NODE_DIES,
    N_MISHAPS
} mishap;

static void suffer(dkv_drill *s, mishap what, uint16_t victim, uint16_t listener) {
    if (what == NODE_LEAVES) dkv_world_leave(s->world, victim, true);
    if (what == LINK_FAILS) dkv_world_cut(s->world, victim, listener);
    if (what == NODE_HANGS) dkv_world_pause(s->world, victim);
    if (what == NODE_DIES) dkv_world_kill(s->world, victim);
    dkv_drill_run(s, (int64_t)dkv_drill_roll(s, 5000) * MS);
    while (what == NODE_LEAVES && dkv_world_is_running(s->world, victim) &&
           dkv_drill_run(s, 100 * MS))
        continue;
    if (what == NODE_HANGS) dkv_world_resume(s->world, victim);
    dkv_world_heal(s->world);
    restart(s, victim);
}

/* Writes of all kinds meet one mishap. Each drill has the next one. */
static void write_all(dkv_drill *s) {
    audience a;
    uint64_t ops[N_WRITES];
    subscribe(s, &a);
    uint16_t victim = dkv_drill_member_besides(s, a.node);
    mishap what = victim == a.node ? CLIENTS_LEAVE : (mishap)(s->number % N_MISHAPS);
    uint64_t probe = dkv_drill_send(s, victim, (dkv_request){.op = DKV_OP_COMMAND}, "INCR $z");
    dkv_drill_prepare(s, probe);
    int64_t write_ns = dkv_drill_op(s, probe)->answered_ns - dkv_drill_op(s, probe)->invoked_ns;
    for (size_t i = 0; i < N_WRITES; i++) {
        uint16_t via = dkv_drill_roll(s, 2) ? victim : dkv_drill_member(s);
        ops[i] = dkv_drill_send(s, via, writes[i].form, writes[i].text);
    }
    if (dkv_drill_run(s, (int64_t)dkv_drill_roll(s, 2 * (uint64_t)write_ns))) {
        for (size_t i = 0; what == CLIENTS_LEAVE && i < N_WRITES; i++)
            dkv_world_hang_up(s->world, ops[i]);
        suffer(s, what, victim, a.node);
    }
    for (size_t i = 0; i < N_WRITES; i++) dkv_drill_await(s, ops[i]);
    dkv_drill_run(s, QUIET_NS);
    for (size_t i = 0; i < N_WRITES; i++) check_once(s, &a, ops[i], writes[i].key, true);
    DKV_DRILL_CHECK(s, !a.sessions[READER].closes || what > NODE_LEAVES || !s->c->is_calm,
                    WRONG_EVENTS, NO_OP, "a subscriber is closed, although nothing has failed");
    DKV_DRILL_CHECK(s, !a.sessions[BYSTANDER].closes || what == NODE_DIES || what == NODE_LEAVES,
                    WRONG_EVENTS, NO_OP, "a subscriber is closed, although it wants no events");
    unsubscribe(s, &a);
}

/* The coordinator dies before it answers, and the answer may fill its receipt. The subscribers are
 * checked before it is back, because its new run closes them anyway. */
static void lose_coordinator(dkv_drill *s) {
    int via = dkv_drill_outsider(s, "a");
    size_t len = dkv_drill_roll(s, 2) ? DKV_RECEIPT_VALUE_MAX / 2 - DKV_ANSWER_HEAD : 1;
    if (!dkv_drill_needs(s, via != DKV_SIM_ANY) || !dkv_drill_needs_three(s)) return;
    uint8_t *bytes = calloc(1, len);
    if (!bytes) return;
    dkv_drill_prepare(
        s, dkv_drill_send(s, via, (dkv_request){.op = DKV_OP_PUT, .value = {bytes, len}}, "$a"));
    free(bytes);
    dkv_drill_run(s, QUIET_NS);
    audience a;
    subscribe(s, &a);
    uint64_t op = dkv_drill_send(s, via, (dkv_request){.op = DKV_OP_COMMAND}, "GET $a; GETDEL $a");
    while (a.deleter < 0 && dkv_drill_creep(s, op)) continue;
    int victim = a.deleter == a.node ? -1 : a.deleter;
    if (victim >= 0) dkv_world_kill(s->world, (uint16_t)victim);
    dkv_drill_await(s, op);
    const dkv_sim_result *result = &dkv_drill_op(s, op)->result;
    DKV_DRILL_CHECK(s, result->outcome != DKV_OUTCOME_UNKNOWN, NEEDLESS_UNKNOWN, op, "%s",
                    result->detail);
    dkv_drill_run(s, QUIET_NS);
    check_once(s, &a, op, "a", false);
    unsubscribe(s, &a);
    if (victim >= 0) restart(s, (uint16_t)victim);
}

/* A third node hangs, is cut off, or has a slow link. Events still come promptly. */
static void notify_beside_fault(dkv_drill *s) {
    static const dkv_path slow = {.latency = {900000, 900000, false}};
    audience a;
    subscribe(s, &a);
    uint16_t victim = dkv_drill_member_besides(s, a.node),
             writer = dkv_drill_member_besides(s, victim);
    switch (dkv_drill_roll(s, 3)) {
    case 0: dkv_world_pause(s->world, victim); break;
    case 1: dkv_drill_isolate(s, victim); break;
    default: dkv_world_slow_path(s->world, writer, victim, &slow);
    }
    for (unsigned n = 1; n <= 12 && !s->is_over; n++) {
        uint64_t op = dkv_drill_send_as_redis(s, writer, (dkv_request){.op = DKV_OP_PUT}, "$a");
        dkv_drill_prepare(s, op);
        int64_t end_ns = dkv_world_now(s->world) + DKV_DRILL_PROMPT_NS;
        while (dkv_drill_run(s, DKV_DRILL_PROMPT_NS / 4) && count_heard(s, &a, READER, "a") < n) {
            DKV_DRILL_CHECK(s, dkv_world_now(s->world) < end_ns, HELD_UP, op,
                            "its event waits for node %u", victim);
        }
    }
    dkv_world_resume(s->world, victim);
    unsubscribe(s, &a);
}

static void drop(dkv_drill *s) {
    s->is_over = true;
}

void dkv_drills_notifications(dkv_drill *s) {
    dkv_drill_play(s, oversleep);
    s->is_over = s->has_failed;
    bool is_on = !s->has_failed && turn_on(s, dkv_drill_member(s));
    for (unsigned i = 0; i < N_MISHAPS; i++) dkv_drill_play(s, is_on ? write_all : drop);
    dkv_drill_play(s, is_on ? lose_coordinator : drop);
    if (dkv_drill_hides_faults(s)) dkv_drill_play(s, is_on ? notify_beside_fault : drop);
}

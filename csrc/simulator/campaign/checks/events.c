#include "campaign/checks/events.h"

#include <stdlib.h>

#include "model/commands.h"
#include "model/notification.h"

/* One kind of event of one key. */
typedef struct tally {
    dkv_notification_kind kind;
    uint64_t op; /* a request that causes it */
    unsigned least, most;
    uint64_t period;     /* the latest one in which it was heard, ... */
    unsigned n_heard;    /* ... and how often */
    unsigned most_heard; /* in any period */
} tally;

/* The commands of the workloads that cause the checked kinds. */
static const struct cause {
    const char *command;
    dkv_notification_kind kind;
    enum { ALWAYS, UNLESS_NIL, PERHAPS } when;
} causes[] = {
    {"SET", DKV_NOTIFY_SET, ALWAYS},         {"SETNX", DKV_NOTIFY_SET, PERHAPS},
    {"EVAL", DKV_NOTIFY_SET, PERHAPS},       {"INCR", DKV_NOTIFY_INCRBY, ALWAYS},
    {"INCRBY", DKV_NOTIFY_INCRBY, ALWAYS},   {"EVAL", DKV_NOTIFY_INCRBY, PERHAPS},
    {"HINCRBY", DKV_NOTIFY_HINCRBY, ALWAYS}, {"HSET", DKV_NOTIFY_HSET, ALWAYS},
    {"ZADD", DKV_NOTIFY_ZADD, ALWAYS},       {"BZPOPMIN", DKV_NOTIFY_ZPOPMIN, UNLESS_NIL},
    {"BLPOP", DKV_NOTIFY_LPOP, UNLESS_NIL},  {"LPOP", DKV_NOTIFY_LPOP, UNLESS_NIL},
    {"LMOVE", DKV_NOTIFY_LPOP, UNLESS_NIL},  {"EVAL", DKV_NOTIFY_LPOP, PERHAPS},
    {"HSETEX", DKV_NOTIFY_HSET, ALWAYS},
};

#define EACH_CAUSE(one) \
    for (const struct cause *one = causes; one < causes + sizeof causes / sizeof *causes; one++)

void dkv_events_free(dkv_events *events) {
    for (size_t i = 0; i < events->tallies.cap; i++) free(events->tallies.slots[i].value);
    dkv_map_free(&events->tallies);
}

/* NULL if there is no memory. */
static tally *tally_of(dkv_events *events, dkv_notification one) {
    uint64_t id = dkv_checksum(one.key, (uint64_t)one.kind << 8 | one.database);
    tally *t = dkv_map_get(&events->tallies, id);
    if (t) return t;
    t = malloc(sizeof *t);
    if (t) *t = (tally){one.kind, .op = DKV_CHECK_NO_OP};
    if (t && !dkv_map_set(&events->tallies, id, t)) return t;
    free(t);
    events->no_memory = true;
    return NULL;
}

/* ---- what has come ---- */

static bool is_checked(dkv_notification_kind kind) {
    EACH_CAUSE(one) {
        if (one->kind == kind) return true;
    }
    return false;
}

void dkv_events_hear(dkv_events *events, dkv_slice list) {
    for (dkv_notification one; dkv_notifications_next(&list, &one);) {
        tally *t = is_checked(one.kind) ? tally_of(events, one) : NULL;
        if (!t) continue;
        if (t->period != events->period) t->n_heard = 0;
        t->period = events->period;
        if (++t->n_heard > t->most_heard) t->most_heard = t->n_heard;
    }
}

void dkv_events_restart(dkv_events *events) {
    events->period++;
}

/* ---- what should have come ---- */

/* A write that may have been applied. */
typedef struct source {
    dkv_events *events;
    uint64_t number;
    const dkv_sim_op *op;
    unsigned tries; /* each one may be announced */
    bool is_owed;   /* it has run, and the subscriber was there before */
} source;

static void expect(const source *w, dkv_notification_kind kind, dkv_slice key, bool is_sure) {
    tally *t = tally_of(w->events, (dkv_notification){kind, w->op->request.database, .key = key});
    if (!t) return;
    if (!t->least) t->op = w->number;
    t->least += is_sure && w->is_owed;
    t->most += w->tries;
}

/* Takes the next answer with its items. An error stands for a missing one. */
static dkv_answer_kind take_answer(dkv_slice *answers) {
    if (!answers->len) return DKV_ANSWER_ERROR;
    dkv_answer first = dkv_answers_next(answers);
    for (uint32_t left = first.n; left; left--) left += dkv_answers_next(answers).n;
    return first.kind;
}

static void expect_command(const source *w, dkv_args args, dkv_answer_kind answer) {
    bool is_nil = answer == DKV_ANSWER_NIL || answer == DKV_ANSWER_NIL_ARRAY;
    /* A session turns EVALSHA into `eval`. */
    dkv_slice name = dkv_slice_is_word(args.at[0], "eval") ? dkv_slice_of("EVAL") : args.at[0];
    EACH_CAUSE(one) {
        if (!dkv_slice_eq(name, dkv_slice_of(one->command))) continue;
        if (one->when == UNLESS_NIL && is_nil) continue;
        if (one->when == ALWAYS || (one->when == UNLESS_NIL && args.n <= 3)) {
            expect(w, one->kind, args.at[1], answer != DKV_ANSWER_ERROR);
        } else { /* any argument may be the key */
            for (size_t i = 1; i < args.n; i++) expect(w, one->kind, args.at[i], false);
        }
    }
}

static void expect_commands(const source *w) {
    dkv_slice answers = w->op->result.err ? (dkv_slice){0} : w->op->result.value;
    dkv_buf room = {0};
    for (dkv_slice list = w->op->request.commands; list.len && !w->events->no_memory;) {
        dkv_args args;
        w->events->no_memory = dkv_commands_next(&list, &room, &args) != 0;
        if (!w->events->no_memory) expect_command(w, args, take_answer(&answers));
    }
    dkv_buf_free(&room);
}

static void expect_op(dkv_events *events, const dkv_world *world, uint64_t number,
                      int64_t since_ns) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    const dkv_request *request = &op->request;
    if (!dkv_op_writes(request->op) || op->result.outcome == DKV_OUTCOME_NOT_APPLIED) return;
    bool has_run = op->result.outcome == DKV_OUTCOME_APPLIED && !op->result.is_repeated;
    source w = {events, number, op, .is_owed = has_run && op->invoked_ns > since_ns};
    for (uint64_t a = op->last_attempt; a; a = dkv_world_attempt(world, a)->previous) w.tries++;
    if (request->op == DKV_OP_PUT && !request->keeps_value && !request->appends)
        expect(&w, DKV_NOTIFY_SET, request->key, !request->copies);
    if (request->op == DKV_OP_INCREMENT) expect(&w, DKV_NOTIFY_INCRBY, request->key, true);
    if (dkv_op_has_answers(request->op)) expect_commands(&w);
}

bool dkv_events_check(dkv_events *events, const dkv_world *world, int64_t since_ns,
                      uint64_t *n_checked, dkv_violation *out) {
    for (uint64_t i = 0; i < dkv_world_ops(world); i++) expect_op(events, world, i, since_ns);
    if (events->no_memory) {
        return dkv_check_fail(out, DKV_RULE_FALSE_ALARM, DKV_CHECK_NO_OP, DKV_CHECK_NO_OP,
                              "the check ran out of memory");
    }
    for (size_t i = 0; i < events->tallies.cap; i++) {
        const tally *t = events->tallies.slots[i].value;
        if (!t) continue;
        unsigned n = t->period == events->period ? t->n_heard : 0;
        *n_checked += t->least;
        if (n >= t->least && t->most_heard <= t->most) continue;
        return dkv_check_fail(out, DKV_RULE_WRONG_EVENTS, t->op, DKV_CHECK_NO_OP,
                              "the subscriber has heard `%s` %u times instead of %u to %u",
                              dkv_notification_name(t->kind), n < t->least ? n : t->most_heard,
                              t->least, t->most);
    }
    return true;
}

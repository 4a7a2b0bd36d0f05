/* Drills with the cluster's settings (node/settings.h) and its functions
 * (redis/requests/libraries.h). */
#include <stdio.h>
#include <string.h>

#include "base/err.h"
#include "campaign/drills/drill.h"
#include "campaign/workloads/scripts.h"
#include "model/settings.h"

#define CLIENT 7900000u /* no other part of a campaign has this number */
#define DATABASE 9      /* its budgets are too large to matter */
#define FIELD DKV_SETTING_CACHE "9"
#define CHANGES 3u
#define ANSWER_NS (30000 * MS)

/* Perhaps kills or pauses a node other than these two, or cuts a link to it. */
static void disturb(dkv_drill *s, uint16_t one, uint16_t other) {
    uint16_t victim = dkv_drill_member(s);
    if (s->is_over || victim == one || victim == other) return;
    switch (dkv_drill_roll(s, 4)) {
    case 0: dkv_world_kill(s->world, victim); break;
    case 1: dkv_world_pause(s->world, victim); break;
    case 2: dkv_world_cut(s->world, other, victim); break;
    default: break;
    }
}

static void recover(dkv_drill *s) {
    dkv_world_heal(s->world);
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        if (dkv_world_is_paused(s->world, m)) dkv_world_resume(s->world, m);
        int err = dkv_world_is_running(s->world, m) ? DKV_OK : dkv_world_start(s->world, m);
        DKV_DRILL_CHECK(s, !err, FALSE_ALARM, NO_OP, "node %u does not start", m);
    }
}

/* ---- settings ---- */

static uint64_t send_command(dkv_drill *s, uint16_t via, const char *name, uint64_t number) {
    char text[24];
    snprintf(text, sizeof text, "%llu", (unsigned long long)number);
    dkv_drill_setting setting = {name, FIELD, text, CLIENT, .timeout_ms = 20000};
    return s->is_over ? NO_OP : dkv_drill_send_setting(s, via, setting);
}

static void check_copies(dkv_drill *s, uint64_t op, uint64_t budget, bool only_fresh) {
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        const dkv_node *node = dkv_world_node(s->world, m);
        if (!node) continue;
        const dkv_settings_copy *copy = dkv_node_settings(node);
        if (only_fresh && !dkv_settings_are_fresh(copy, dkv_world_node_now(s->world, m))) continue;
        DKV_DRILL_CHECK(s, copy->values.budget_bytes[DATABASE] == budget, STALE_READ, op,
                        "node %u has a %s copy of former settings", m,
                        only_fresh ? "fresh" : "lasting");
    }
}

/* When a change is confirmed, each fresh copy has it, whatever has failed meanwhile. */
static void change_under_writes(dkv_drill *s) {
    uint16_t admin = dkv_drill_member(s), writer = dkv_drill_member(s);
    uint64_t disturbed = dkv_drill_roll(s, CHANGES);
    for (uint64_t i = 0; i < CHANGES && !s->is_over; i++) {
        uint64_t budget = (i + 1) << 40;
        dkv_drill_send(s, writer, (dkv_request){.op = DKV_OP_DELETE}, "$x");
        dkv_drill_run(s, (int64_t)dkv_drill_roll(s, 700) * MS);
        uint64_t op = send_command(s, admin, "hmset", budget);
        for (uint64_t n = dkv_drill_roll(s, 30); n && dkv_drill_creep(s, op);) n--;
        if (i == disturbed) disturb(s, admin, writer);
        if (dkv_drill_await(s, op) && !dkv_drill_op(s, op)->result.err)
            check_copies(s, op, budget, true);
    }
    recover(s);
}

static uint64_t count_reads(const dkv_drill *s) {
    uint64_t n = 0;
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        if (dkv_world_node(s->world, m))
            n += dkv_node_settings(dkv_world_node(s->world, m))->n_begun;
    }
    return n;
}

/* Only a checked command changes the settings. Idle nodes learn of it, and are then quiet again. */
static void change_when_idle(dkv_drill *s) {
    uint64_t op = send_command(s, dkv_drill_member(s), "hincrby", 1);
    dkv_drill_await(s, op);
    DKV_DRILL_CHECK(s, dkv_drill_op(s, op)->result.err, INVENTED_VALUE, op,
                    "a client has changed the settings unchecked");
    dkv_drill_run(s, 3000 * MS);
    op = send_command(s, dkv_drill_member(s), "hmset", 0);
    if (!dkv_drill_prepare(s, op) || !s->c->is_calm || !dkv_drill_run(s, 3000 * MS)) return;
    check_copies(s, op, 0, false);
    uint64_t reads = count_reads(s);
    dkv_drill_run(s, 3000 * MS);
    DKV_DRILL_CHECK(s, count_reads(s) == reads, NEEDLESS_WORK, op, "idle nodes read the settings");
}

/* ---- functions ---- */

static void load(dkv_drill *s, dkv_drill_client who, char name, unsigned result) {
    char code[sizeof DKV_LIBRARY];
    snprintf(code, sizeof code, DKV_LIBRARY, name, name, (char)('0' + result));
    if (!s->is_over) DKV_SEND(who.c, "FUNCTION", "LOAD", "REPLACE", code);
}

static dkv_answer answer_of(dkv_drill *s, dkv_drill_client who) {
    dkv_answer answer = {.kind = DKV_ANSWER_NIL};
    bool has_come = dkv_drill_is_answered(s, who, ANSWER_NS, &answer);
    DKV_DRILL_CHECK(s, has_come, WRONG_ANSWERS, NO_OP, "a command for functions has no answer");
    return answer;
}

/* `confirmed`: the result of the latest code that the cluster has confirmed; 0: there is none.
 * `sent`: that of the latest code at all. Returns whether the call has a result. */
static bool call(dkv_drill *s, dkv_drill_client who, char name, unsigned confirmed, unsigned sent) {
    char key[DKV_DRILL_KEY_BYTES], function[] = {name, 0};
    if (s->is_over) return false;
    dkv_drill_key(s, "x", key);
    DKV_SEND(who.c, "FCALL", function, "1", key);
    dkv_answer got = answer_of(s, who);
    bool is_lost = dkv_slice_eq(got.bytes, dkv_slice_of("ERR Function not found"));
    DKV_DRILL_CHECK(s, !confirmed || !is_lost, LOST_WRITE, NO_OP, "a confirmed library is missing");
    DKV_DRILL_CHECK(s, got.kind != DKV_ANSWER_INTEGER || got.number >= confirmed, STALE_READ, NO_OP,
                    "a call runs former code after a confirmed load");
    DKV_DRILL_CHECK(s, got.kind != DKV_ANSWER_INTEGER || got.number <= sent, WRONG_ANSWERS, NO_OP,
                    "a variable of a library has outlasted a call");
    return got.kind == DKV_ANSWER_INTEGER;
}

/* Two nodes replace two libraries at once, and then each calls the other's new code. */
static void load_and_call(dkv_drill *s) {
    uint16_t via[] = {dkv_drill_member(s), 0};
    via[1] = dkv_drill_member(s);
    dkv_drill_client who[] = {dkv_drill_connect(s, via[0]), dkv_drill_connect(s, via[1])};
    unsigned confirmed[2] = {0};
    uint64_t disturbed = 1 + dkv_drill_roll(s, CHANGES);
    for (unsigned round = 1; round <= CHANGES && !s->is_over; round++) {
        for (unsigned i = 0; i < 2; i++) {
            load(s, who[i], "ab"[i], round);
            s->is_over = s->is_over || dkv_entry_node_step(who[i].node);
        }
        dkv_drill_run(s, (int64_t)dkv_drill_roll(s, 10 * MS));
        if (round == disturbed) disturb(s, via[0], via[1]);
        bool are_known = true;
        for (unsigned i = 0; i < 2; i++) {
            if (answer_of(s, who[i]).kind == DKV_ANSWER_BYTES) confirmed[i] = round;
            are_known &= confirmed[i] == round;
        }
        DKV_DRILL_CHECK(s, are_known || round >= disturbed || !s->c->is_calm, NEEDLESS_ERROR, NO_OP,
                        "FUNCTION LOAD has failed");
        for (unsigned i = 0; i < 2; i++) call(s, who[1 - i], "ab"[i], confirmed[i], round);
    }
    for (unsigned i = 0; i < 2; i++) dkv_entry_node_del(who[i].node);
    recover(s);
}

/* Awaits the answer. An error drops the drill, as in dkv_drill_prepare. */
static bool succeeds(dkv_drill *s, dkv_drill_client who) {
    dkv_answer got = answer_of(s, who);
    bool has_failed = got.kind == DKV_ANSWER_ERROR;
    DKV_DRILL_CHECK(s, !has_failed || !s->c->is_calm, NEEDLESS_ERROR, NO_OP, "%.*s",
                    (int)got.bytes.len, (const char *)got.bytes.data);
    s->is_over |= has_failed;
    return !s->is_over;
}

/* FLUSHALL deletes a key, but no library and no setting. No call affects the next one. */
static void flush_and_call(dkv_drill *s) {
    const uint64_t budget = UINT64_C(1) << 50;
    uint16_t via = dkv_drill_member(s);
    dkv_drill_client who = dkv_drill_connect(s, via);
    uint64_t change = send_command(s, via, "hmset", budget);
    dkv_drill_prepare(s, change);
    dkv_drill_prepare(
        s, dkv_drill_send(s, via, (dkv_request){.op = DKV_OP_PUT, .level = DKV_LEVEL_ALL}, "$x"));
    load(s, who, 'c', 1);
    if (succeeds(s, who)) DKV_SEND(who.c, "FLUSHALL");
    if (succeeds(s, who)) dkv_drill_run(s, 2000 * MS); /* no earlier copy is fresh then */
    for (unsigned i = 0; i < 2; i++) {
        bool has_result = call(s, who, 'c', 1, 1);
        DKV_DRILL_CHECK(s, has_result || !s->c->is_calm, NEEDLESS_ERROR, NO_OP, "FCALL has failed");
    }
    uint64_t read = dkv_drill_read(s, "EXISTS $x");
    DKV_DRILL_CHECK(s, !dkv_drill_number(s, read, 0), STALE_READ, read, "FLUSHALL has left a key");
    check_copies(s, change, budget, !s->c->is_calm); /* the deletions have caused reads */
    dkv_entry_node_del(who.node);
}

void dkv_drills_settings(dkv_drill *s) {
    dkv_drill_play(s, load_and_call);
    dkv_drill_play(s, flush_and_call);
    dkv_drill_play(s, change_under_writes);
    dkv_drill_play(s, change_when_idle);
}

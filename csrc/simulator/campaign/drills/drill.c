#include "campaign/drills/drill.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "coordinator/request/meeting.h"
#include "node/internal.h"

#define FIRST_CLIENT 8000000u /* the other clients of a campaign have lower numbers */
#define TIMEOUT_MS 60000u
#define SETTLE_NS (3000 * MS) /* after a fault, until the nodes have met again */
#define READS_MAX 40u         /* tries, half a second apart */
#define WORDS_MAX 256u
#define WORD_BYTES DKV_DRILL_KEY_BYTES

static bool note(dkv_drill *s, int err) {
    if (err) *s->err = err;
    s->has_failed |= err != DKV_OK;
    s->is_over |= s->has_failed;
    return !s->is_over;
}

static void count_excuses(const dkv_drill *s) {
    dkv_excused one = {0};
    if (!dkv_excused_note(&one, DKV_EXCUSE_UNFIT_DRILL, s->is_unfit))
        dkv_excused_note(&one, DKV_EXCUSE_DROPPED_DRILL, s->is_over);
    dkv_excuses_add(&s->c->of_drills, one);
}

void dkv_drill_play(dkv_drill *s, dkv_drill_steps *steps) {
    if (s->has_failed) return;
    s->number++;
    s->is_over = s->is_unfit = false;
    steps(s);
    if (s->has_failed) return;
    count_excuses(s);
    bool had_fault = false;
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        had_fault |= !dkv_world_runs_well(s->world, m, SETTLE_NS);
        DKV_EACH_MEMBER(to, dkv_world_map(s->world)) had_fault |= dkv_world_is_cut(s->world, m, to);
    }
    const char *torn = dkv_world_torn_tree(s->world);
    s->is_over = false;
    DKV_DRILL_CHECK(s, !torn, TORN_TREE, NO_OP, "%s", torn);
    dkv_world_heal(s->world);
    if (had_fault) note(s, dkv_world_run_for(s->world, SETTLE_NS));
}

bool dkv_drill_hides_faults(const dkv_drill *s) {
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        const dkv_node *node = dkv_world_node(s->world, m);
        if (!node || !dkv_has(dkv_node_feature_level(node), DKV_FEATURE_SUSPICION)) return false;
    }
    return s->c->is_swift && dkv_ring_replication(dkv_world_ring(s->world)) >= 3;
}

uint16_t dkv_drill_member(dkv_drill *s) {
    for (;;) {
        uint16_t node = (uint16_t)dkv_drill_roll(s, s->c->chaos.n_nodes);
        if (dkv_world_is_member(s->world, node)) return node;
    }
}

uint16_t dkv_drill_member_besides(dkv_drill *s, uint16_t node) {
    uint16_t other = node;
    while (other == node && dkv_world_map(s->world)->n_members > 1) other = dkv_drill_member(s);
    return other;
}

void dkv_drill_isolate(dkv_drill *s, uint16_t node) {
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        if (m == node) continue;
        dkv_world_cut(s->world, m, node);
        dkv_world_cut(s->world, node, m);
    }
}

uint64_t dkv_drill_sum(const dkv_drill *s, size_t offset) {
    uint64_t sum = 0, one;
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        dkv_node_status status;
        dkv_node_status_get(dkv_world_node(s->world, m), &status);
        memcpy(&one, (const char *)&status + offset, sizeof one);
        sum += one;
    }
    return sum;
}

/* ---- keys ---- */

dkv_slice dkv_drill_key(const dkv_drill *s, const char *name, char text[DKV_DRILL_KEY_BYTES]) {
    char mark = s->number % 2 ? ':' : '-'; /* a colon gives scripts a stem */
    snprintf(text, DKV_DRILL_KEY_BYTES, "drill%u%c%.*s", s->number, mark, (int)strcspn(name, " ;"),
             name);
    return dkv_slice_of(text);
}

const uint16_t *dkv_drill_replicas(const dkv_drill *s, const char *name) {
    char text[DKV_DRILL_KEY_BYTES];
    uint64_t token = dkv_hash_key(0, dkv_drill_key(s, name, text)).token;
    return dkv_ring_replicas(dkv_world_ring(s->world), token);
}

uint16_t dkv_drill_home(const dkv_drill *s, const char *name, unsigned rank) {
    char text[DKV_DRILL_KEY_BYTES];
    uint64_t token = dkv_hash_key(0, dkv_drill_key(s, name, text)).token;
    const dkv_node *first = dkv_world_node(s->world, dkv_drill_replicas(s, name)[0]);
    return dkv_homes_at(first->replica, token).members[rank];
}

int dkv_drill_outsider(const dkv_drill *s, const char *name) {
    const uint16_t *list = dkv_drill_replicas(s, name);
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        bool is_replica = false;
        for (unsigned i = 0; i < dkv_ring_replication(dkv_world_ring(s->world)); i++) {
            is_replica |= list[i] == m;
        }
        if (!is_replica) return m;
    }
    return DKV_SIM_ANY;
}

/* ---- requests ---- */

/* Adds the first command of *text, and moves behind it. NO_MEMORY. */
static int add_command(const dkv_drill *s, dkv_buf *list, const char **text) {
    static const uint8_t filler[4096];
    char room[WORDS_MAX][WORD_BYTES];
    dkv_slice words[WORDS_MAX];
    size_t n = 0;
    const char *at = *text;
    for (; *at && *at != ';'; at += strspn(at, " ")) {
        size_t len = strcspn(at, " ;"), count = strtoul(at + 1, NULL, 10);
        assert(n + (*at == '@' ? count : 1) <= WORDS_MAX && (*at != '*' || count <= sizeof filler));
        for (size_t i = 0; *at == '@' && i < count; i++, n++) {
            snprintf(room[n], WORD_BYTES, "item%zu", i);
            words[n] = dkv_slice_of(room[n]);
        }
        if (*at == '$') {
            words[n] = dkv_drill_key(s, at + 1, room[n]);
        } else if (*at == '*' && count) {
            words[n] = (dkv_slice){filler, count};
        } else if (*at != '@') {
            words[n] = (dkv_slice){(const uint8_t *)at, len};
        }
        n += *at != '@';
        at += len;
    }
    *text = at + strspn(at, "; ");
    return dkv_commands_add(list, (dkv_args){words, n});
}

uint64_t dkv_drill_send(dkv_drill *s, int via, dkv_request form, const char *text) {
    char key[DKV_DRILL_KEY_BYTES];
    dkv_buf list = {0};
    uint64_t op = NO_OP;
    if (!form.key.len) form.key = dkv_drill_key(s, strchr(text, '$') + 1, key);
    form.timeout_ms = form.local.wait_ms = TIMEOUT_MS;
    while (*text && !s->is_over) note(s, add_command(s, &list, &text));
    if (dkv_op_has_answers(form.op)) form.commands = dkv_buf_slice(&list);
    uint32_t sender = FIRST_CLIENT + (uint32_t)dkv_world_ops(s->world);
    if (!s->is_over) note(s, dkv_world_submit(s->world, sender, via, &form, &op));
    dkv_buf_free(&list);
    return op;
}

uint64_t dkv_drill_send_as_redis(dkv_drill *s, uint16_t via, dkv_request form, const char *text) {
    uint8_t level = dkv_node_feature_level(dkv_world_node(s->world, via));
    dkv_allowance allowance = {0};
    dkv_redis_account account = {.allowance = &allowance};
    dkv_redis_policy_apply(&(dkv_redis_policy){0}, &account, level, dkv_world_now(s->world), &form);
    return dkv_drill_send(s, via, form, text);
}

void dkv_drill_expect_prompt(dkv_drill *s, uint64_t op) {
    if (!dkv_drill_await(s, op)) return;
    const dkv_sim_op *done = dkv_drill_op(s, op);
    bool is_answer = !done->result.err || done->result.err == DKV_ERR_NOT_FOUND;
    DKV_DRILL_CHECK(s, is_answer, NEEDLESS_ERROR, op, "%s", done->result.detail);
    DKV_DRILL_CHECK(s, done->answered_ns - done->invoked_ns <= DKV_DRILL_PROMPT_NS, HELD_UP, op,
                    "one fault has delayed a client for too long");
}

uint64_t dkv_drill_send_setting(dkv_drill *s, int via, dkv_drill_setting setting) {
    dkv_slice words[] = {dkv_slice_of(setting.command), dkv_slice_of(DKV_SETTINGS_KEY),
                         dkv_slice_of(setting.field), dkv_slice_of(setting.value)};
    dkv_buf list = {0};
    uint64_t op = NO_OP;
    note(s, dkv_commands_add(&list, (dkv_args){words, 4}));
    dkv_request asked = {.op = DKV_OP_COMMAND,
                         .timeout_ms = setting.timeout_ms,
                         .database = DKV_DATABASE_RESERVED,
                         .key = words[1],
                         .commands = dkv_buf_slice(&list)};
    if (!s->has_failed) note(s, dkv_world_submit(s->world, setting.client, via, &asked, &op));
    dkv_buf_free(&list);
    return op;
}

bool dkv_drill_run(dkv_drill *s, int64_t ns) {
    return !s->is_over && note(s, dkv_world_run_for(s->world, ns));
}

void dkv_drill_free_indexes(dkv_drill *s) {
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) dkv_world_limit_index(s->world, m, 0);
    if (!s->has_failed) note(s, dkv_world_run_for(s->world, QUIET_NS));
}

bool dkv_drill_await(dkv_drill *s, uint64_t op) {
    return !s->is_over && note(s, dkv_world_run_until_done(s->world, op));
}

bool dkv_drill_prepare(dkv_drill *s, uint64_t op) {
    if (!dkv_drill_await(s, op)) return false;
    const dkv_sim_result *result = &dkv_drill_op(s, op)->result;
    DKV_DRILL_CHECK(s, !result->err || !s->c->is_calm, NEEDLESS_ERROR, op, "%s", result->detail);
    s->is_over |= result->err != DKV_OK;
    return !s->is_over;
}

bool dkv_drill_creep(dkv_drill *s, uint64_t op) {
    return !s->is_over && dkv_world_run_some(s->world, INT64_MAX, op, 1);
}

uint64_t dkv_drill_read(dkv_drill *s, const char *text) {
    dkv_request form = {.op = DKV_OP_TRANSACTION, .peer.weight = DKV_WEIGHT_LIGHT};
    for (unsigned left = READS_MAX;; left--) {
        uint64_t op = dkv_drill_send(s, dkv_drill_member(s), form, text);
        if (!dkv_drill_await(s, op) || !dkv_drill_op(s, op)->result.err) return op;
        DKV_DRILL_CHECK(s, left, UNAVAILABLE, op, "%s", dkv_drill_op(s, op)->result.detail);
        if (dkv_drill_op(s, op)->result.reason == DKV_REASON_TOO_LARGE)
            form.peer.weight = DKV_WEIGHT_FIXED;
        dkv_drill_run(s, 500 * MS);
    }
}

/* ---- answers ---- */

const dkv_sim_op *dkv_drill_op(const dkv_drill *s, uint64_t op) {
    static const dkv_sim_op none = {.result.err = DKV_ERR_CANCELLED};
    return op == NO_OP ? &none : dkv_world_op(s->world, op);
}

dkv_answer dkv_drill_answer(const dkv_drill *s, uint64_t op, unsigned place) {
    const dkv_sim_result *result = &dkv_drill_op(s, op)->result;
    for (dkv_slice list = result->value; !result->err && list.len; place--) {
        dkv_answer answer = dkv_answers_next(&list);
        if (!place) return answer;
    }
    return (dkv_answer){.kind = DKV_ANSWER_NIL};
}

int64_t dkv_drill_number(const dkv_drill *s, uint64_t op, unsigned place) {
    dkv_answer answer = dkv_drill_answer(s, op, place);
    int64_t number = answer.kind == DKV_ANSWER_INTEGER ? answer.number : 0;
    if (answer.kind == DKV_ANSWER_BYTES) dkv_slice_is_number(answer.bytes, &number);
    return number;
}

/* ---- Redis clients ---- */

dkv_drill_client dkv_drill_connect(dkv_drill *s, uint16_t via) {
    dkv_drill_client who = {.node = dkv_entry_node_new(s->world)};
    if (who.node) who.c = dkv_connection_open(who.node, 0, 0);
    s->is_over |= !who.c || !dkv_entry_node_choose(who.node, via);
    return who;
}

bool dkv_drill_is_answered(dkv_drill *s, dkv_drill_client who, int64_t ns, dkv_answer *last) {
    for (int64_t end_ns = dkv_world_now(s->world) + ns; dkv_drill_run(s, MS);) {
        s->is_over = dkv_entry_node_step(who.node) != 0;
        dkv_slice list = {0};
        while (dkv_connection_answers(who.c)) dkv_connection_take(who.c, &list);
        if (list.len) {
            if (last) *last = dkv_answers_next(&list);
            return true;
        }
        if (dkv_world_now(s->world) >= end_ns) break;
    }
    return false;
}

/* dkv's clients at level QUORUM do not notice one failing node (model/tries.h, rules 10 to 12).
 * They work beside the Redis clients of campaign/drills/one_fault.h, in simulated time. */
#include "base/err.h"
#include "campaign/checks/linear.h"
#include "outage_world.h"

#define TEAMS 18u
#define CALLS_MAX 16u

/* The clients of a team share a key. Each follows a script of puts, deletes, gets and increments.
 * Then the team's history is checked, and it takes a new key. */
static const char *const scripts[][2] = {{"pgpgdgpg", ""}, {"ipgidgpi", ""}, {"pi", "iiiii"}};

typedef struct member {
    const char *script; /* the calls that are left; NULL: it has not begun */
    bool waits;
    uint64_t op;
    int64_t value, next_ns;
} member;

typedef struct team {
    member members[2];
    unsigned key, n_calls;
    dkv_linear_op history[CALLS_MAX];
} team;

static team teams[TEAMS];
static unsigned n_keys;
static int64_t allowed_ns;

static void call(dkv_drill *s, team *t, member *m) {
    char key[16], value[24];
    dkv_request asked = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .timeout_ms = 20000};
    m->value = 100 * (int64_t)(t->n_calls + 1);
    snprintf(key, sizeof key, "own%u", t->key);
    snprintf(value, sizeof value, "%d", (int)m->value);
    switch (*m->script++) {
    case 'p': asked.value = dkv_slice_of(value); break;
    case 'd': asked.op = DKV_OP_DELETE; break;
    case 'g': asked = (dkv_request){DKV_OP_GET, DKV_LEVEL_ONE, .is_fresh = true}; break;
    default: asked.op = DKV_OP_INCREMENT, asked.by = m->value = 1; break;
    }
    asked.key = dkv_slice_of(key);
    /* Every second team has new clients for each key, so these have no loan. */
    unsigned place = (unsigned)(t - teams), group = place % 2 ? place : TEAMS + t->key;
    uint32_t sender = 5000000 + 2 * group + (uint32_t)(m - t->members);
    CHECK(!dkv_world_submit(s->world, sender, DKV_SIM_ANY, &asked, &m->op));
    m->waits = true;
}

static void note_answer(dkv_drill *s, team *t, const member *m) {
    const dkv_sim_op *op = dkv_world_op(s->world, m->op);
    const dkv_sim_result *result = &op->result;
    bool reads = op->request.op == DKV_OP_GET;
    char text[24] = "";
    if (reads && !result->err) memcpy(text, result->value.data, result->value.len);
    DKV_DRILL_CHECK(s, !result->err || (reads && result->err == DKV_ERR_NOT_FOUND), NEEDLESS_ERROR,
                    m->op, "team %d: %s", (int)(t - teams), result->detail);
    t->history[t->n_calls++] =
        (dkv_linear_op){.from_ns = op->invoked_ns,
                        .upto_ns = op->answered_ns,
                        .op = op->request.op,
                        .value = m->value,
                        .lifetime = DKV_FOREVER,
                        .tells_presence = reads,
                        .was_present = !result->err,
                        .tells_value = reads,
                        .found = atoi(text),
                        .result = result->number,
                        .version = reads ? result->version : (dkv_version){0}};
}

/* Returns whether the member has more to do. */
static bool advance(dkv_drill *s, team *t, member *m) {
    int64_t now_ns = dkv_world_now(s->world);
    if (m->waits) {
        const dkv_sim_op *op = dkv_world_op(s->world, m->op);
        DKV_DRILL_CHECK(s, now_ns - op->invoked_ns <= allowed_ns, HELD_UP, m->op,
                        "team %d: %s waits too long", (int)(t - teams),
                        dkv_ops[op->request.op].name);
        if (op->answered_ns < 0) return true;
        note_answer(s, t, m);
        m->waits = false;
        m->next_ns = now_ns + 1 + (int64_t)dkv_drill_roll(s, 60 * MS);
    }
    if (!m->script || !*m->script) return false;
    if (now_ns >= m->next_ns) call(s, t, m);
    return true;
}

static void work(dkv_drill *s) {
    for (team *t = teams; t < teams + TEAMS; t++) {
        bool is_busy = advance(s, t, &t->members[0]);
        if (advance(s, t, &t->members[1]) || is_busy) continue;
        DKV_DRILL_CHECK(
            s, !t->n_calls || dkv_linear_check(t->history, t->n_calls, true) != DKV_LINEAR_NO,
            NOT_LINEAR, t->members[0].op, "no order explains the answers");
        *t = (team){.key = n_keys++};
        for (unsigned i = 0; i < 2; i++) {
            t->members[i].script = scripts[(t - teams) % 3][i];
            t->members[i].next_ns = dkv_world_now(s->world) + (int64_t)dkv_drill_roll(s, 20 * MS);
        }
    }
}

static void work_through(dkv_outage_kind kind, unsigned rank, int64_t allowed_ms) {
    memset(teams, 0, sizeof teams);
    n_keys = 0;
    allowed_ns = allowed_ms * MS;
    survive((dkv_outage){.kind = kind, .rank = rank, .is_untimed = true, .each_step = work});
}

static void each_victim(dkv_outage_kind kind) {
    for (unsigned run = 0; run < 4; run += check_stride()) {
        setup(run < 3 ? 3 : 5, run);
        work_through(kind, run % 3, DKV_DRILL_PROMPT_NS / MS);
    }
}

static void a_dead_node_goes_unnoticed(void) {
    each_victim(DKV_OUTAGE_DEAD);
}

static void a_hung_node_goes_unnoticed(void) {
    each_victim(DKV_OUTAGE_HUNG);
}

static void a_node_that_is_cut_off_goes_unnoticed(void) {
    each_victim(DKV_OUTAGE_CUT_OFF);
}

static void a_broken_link_goes_unnoticed(void) {
    each_victim(DKV_OUTAGE_BROKEN_LINK);
}

static void slow_links_go_unnoticed(void) {
    each_victim(DKV_OUTAGE_SLOW_LINKS);
}

static void a_slow_disk_goes_unnoticed(void) {
    each_victim(DKV_OUTAGE_SLOW_DISK);
}

static void a_full_disk_goes_unnoticed(void) {
    each_victim(DKV_OUTAGE_FULL);
}

static void overload_and_wrong_clocks_cause_no_error(void) {
    setup(3, 0);
    work_through(DKV_OUTAGE_STALLS, 0, 20000);
    for (unsigned run = 1; run < 3; run++) {
        setup(3, run);
        dkv_world_skew(world, 0, run % 2 ? 400 : -400);
        work_through(DKV_OUTAGE_HUNG, run, 20000);
    }
}

/* ---- single requests ---- */

static uint64_t submit(dkv_op op, int via, const char *value) {
    uint64_t number;
    dkv_request asked = {op, DKV_LEVEL_QUORUM, .by = 1, .key = dkv_slice_of("k"),
                         .value = dkv_slice_of(value)};
    CHECK(!dkv_world_submit(world, op, via, &asked, &number));
    return number;
}

static dkv_sim_result success_of(uint64_t op) {
    while (dkv_world_op(world, op)->answered_ns < 0) CHECK(!dkv_world_run_for(world, MS / 10));
    if (dkv_world_op(world, op)->result.err)
        printf("op %d: %s\n", (int)op, dkv_world_op(world, op)->result.detail);
    CHECK(!dkv_world_op(world, op)->result.err);
    return dkv_world_op(world, op)->result;
}

static void healthy_puts_need_no_round_even_after_idling(void) {
    setup(3, 0);
    for (unsigned i = 0; i < 6; i++) {
        if (i == 3) CHECK(!dkv_world_run_for(world, 600000 * MS));
        uint64_t before = dkv_world_attempts(world);
        CHECK(!dkv_version_is_ballot(success_of(submit(DKV_OP_PUT, DKV_SIM_ANY, "1")).version));
        CHECK(dkv_world_attempts(world) - before == (i % 3 ? 1 : 2));
    }
    dkv_world_del(world);
}

static void a_put_counts_once_whenever_its_coordinator_hangs(void) {
    for (unsigned run = 0; run < 32; run++) {
        setup(3, run);
        const uint16_t *list =
            dkv_ring_replicas(dkv_world_ring(world), dkv_hash_key(0, dkv_slice_of("k")).token);
        uint16_t owner = list[0], other = list[1];
        if (run % 2) success_of(submit(DKV_OP_INCREMENT, DKV_SIM_ANY, ""));
        uint64_t put = submit(DKV_OP_PUT, DKV_SIM_ANY, "100");
        CHECK(!dkv_world_run_for(world, run * MS / 8));
        dkv_world_pause(world, owner);
        int64_t first = success_of(submit(DKV_OP_INCREMENT, other, "")).number;
        success_of(put);
        dkv_world_resume(world, owner);
        CHECK(!dkv_world_run_for(world, 1000 * MS));
        CHECK(success_of(submit(DKV_OP_INCREMENT, other, "")).number == (first > 100 ? 102 : 101));
        dkv_world_del(world);
    }
}

/* The put reaches only a hung node, and its time ends in each phase of the search. */
static void an_unknown_put_names_no_replica_that_lacks_it(void) {
    unsigned n_unknown = 0;
    for (unsigned run = 0; run < 40; run++) {
        setup(3, run);
        success_of(submit(DKV_OP_PUT, DKV_SIM_ANY, "1"));
        dkv_request put = {DKV_OP_PUT, DKV_LEVEL_QUORUM, .key = dkv_slice_of("k"),
                           .timeout_ms = 260 + 10 * run};
        uint64_t op, token = dkv_hash_key(0, put.key).token;
        dkv_world_pause(world, dkv_ring_replicas(dkv_world_ring(world), token)[0]);
        CHECK(!dkv_world_submit(world, dkv_world_op(world, 0)->client, DKV_SIM_ANY, &put, &op));
        CHECK(!dkv_world_run_for(world, 2000 * MS));
        const dkv_sim_op *done = dkv_world_op(world, op);
        bool is_search = dkv_world_attempt(world, done->last_attempt)->request.is_repeated;
        if (is_search && done->result.outcome == DKV_OUTCOME_UNKNOWN) {
            CHECK(!done->result.holding.n);
            n_unknown++;
        }
        dkv_world_del(world);
    }
    CHECK(n_unknown);
}

/* Every second one of 16 clients puts a long value. The others increment a key each. */
static uint64_t submit_load(unsigned i, dkv_op increment) {
    static const uint8_t value[20000];
    char key[16], id[16];
    snprintf(key, sizeof key, "k%u", i % 16);
    snprintf(id, sizeof id, "t%u", i);
    dkv_request asked = {i % 2 ? DKV_OP_PUT : increment, DKV_LEVEL_QUORUM, .by = 1,
                         .key = dkv_slice_of(key)};
    dkv_buf list = {0};
    dkv_slice words[] = {dkv_slice_of("INCR"), asked.key};
    CHECK(!dkv_commands_add(&list, (dkv_args){words, 2}));
    if (dkv_op_has_answers(asked.op)) asked.commands = dkv_buf_slice(&list);
    if (asked.op == DKV_OP_TRANSACTION) asked.transaction_id = dkv_slice_of(id);
    if (asked.op == DKV_OP_PUT) asked.value = (dkv_slice){value, sizeof value};
    uint64_t op;
    CHECK(!dkv_world_submit(world, 1 + i % 16, DKV_SIM_ANY, &asked, &op));
    dkv_buf_free(&list);
    return op;
}

/* Requests keep coming, so the store finds the disk full in each phase of some round. */
static void a_disk_that_fills_during_a_round_causes_no_error(void) {
    static const dkv_op ops[] = {DKV_OP_INCREMENT, DKV_OP_COMMAND, DKV_OP_TRANSACTION};
    for (unsigned run = 0; run < 27; run++) {
        setup(3, run);
        uint16_t victim = (uint16_t)(run % 3);
        bool was_full = false;
        unsigned n = 160;
        for (unsigned i = 0; i < n; i++) {
            if (i == 40 + run)
                dkv_world_capacity(world, victim, dkv_world_disk_bytes(world, victim));
            uint64_t op = submit_load(i, ops[run / 9]);
            if (i < 16) success_of(op);
            CHECK(!dkv_world_run_for(world, MS / 5));
            was_full |= dkv_store_is_almost_full(dkv_node_store(dkv_world_node(world, victim)));
            if (i == n - 1 && !was_full && n < 320) n += 16; /* the store is still writing */
        }
        CHECK(was_full);
        for (uint64_t op = 0; op < dkv_world_ops(world); op++) success_of(op);
        for (unsigned i = 0; i < 16; i += 2)
            CHECK(success_of(submit_load(i, DKV_OP_INCREMENT)).number == n / 16 + 1);
        dkv_world_del(world);
    }
}

static void a_default_increment_reaches_all_replicas_first(void) {
    setup(3, 0);
    for (uint16_t i = 0; i < 30; i++) {
        uint64_t op;
        dkv_request asked = {DKV_OP_INCREMENT, .by = 1, .key = dkv_slice_of("k")};
        CHECK(!dkv_world_submit(world, 1, i % 3, &asked, &op));
        dkv_sim_result result = success_of(op);
        CHECK(result.has_awaited && !result.missing.n);
    }
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_TEST(healthy_puts_need_no_round_even_after_idling),
    CHECK_TEST(a_put_counts_once_whenever_its_coordinator_hangs),
    CHECK_TEST(an_unknown_put_names_no_replica_that_lacks_it),
    CHECK_TEST(a_default_increment_reaches_all_replicas_first),
    CHECK_SLOW_TEST(a_dead_node_goes_unnoticed),
    CHECK_SLOW_TEST(a_hung_node_goes_unnoticed),
    CHECK_SLOW_TEST(a_node_that_is_cut_off_goes_unnoticed),
    CHECK_SLOW_TEST(a_broken_link_goes_unnoticed),
    CHECK_SLOW_TEST(slow_links_go_unnoticed),
    CHECK_SLOW_TEST(a_slow_disk_goes_unnoticed),
    CHECK_SLOW_TEST(a_full_disk_goes_unnoticed),
    CHECK_SLOW_TEST(a_disk_that_fills_during_a_round_causes_no_error),
    CHECK_SLOW_TEST(overload_and_wrong_clocks_cause_no_error),
};

CHECK_MAIN(tests)

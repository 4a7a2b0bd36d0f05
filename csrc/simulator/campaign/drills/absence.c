/* A member stays away while the others delete keys, and returns with its old disk (node/absence.h).
 * The drill makes a world of its own, with small indexes. It knows the state of each key exactly,
 * because it repeats each write until a majority confirms it. */
#include <stdio.h>

#include "base/err.h"
#include "campaign/drills/drill.h"
#include "sim/operator.h"

#define SALT 0xAB5E
#define KEYS 24u
#define PAIRS 3u /* the first keys belong to transactions, two to each */
#define FORGET_MS 600u
#define LONG_ABSENCE_MS 20000u
#define INDEX_BYTES (16u << 10)
#define BACKLOG 150u /* tombstones: a threat, but no full index */
#define STEP_NS (100 * MS)
#define STEPS_MAX 900u
#define WAIT_NS (6000 * MS) /* more than a pass needs */

typedef enum story {
    PRESSED,   /* the others pass by themselves ... */
    DECLARED,  /* ... or because an operator declares it lost */
    HASTY,     /* the member returns in the middle of a pass */
    ONE_WAY,   /* it can open links, but the others cannot */
    SMALL,     /* from here on nobody may be left behind: the backlog is small */
    SHORT,     /* the absence is short */
    FORBIDDEN, /* the setting forbids it */
    REACHED,   /* only one link is broken */
    EMPTIED,   /* only the absentee has some writes, because a survivor has lost its disk */
    WAIVED,    /* the same, and an operator declares the absentee lost */
    SPLIT,     /* most replicas of some keys are away */
    MOVING,    /* a membership change waits for the absentee */
    STORIES,
} story;

typedef struct plot {
    dkv_drill *s;
    story story;
    uint16_t absent, second, third; /* replicas of one key */
    uint16_t via;                   /* serves the clients */
    int64_t values[KEYS];           /* 0: the key does not exist */
    int64_t last_value;
    unsigned n_fillers;
} plot;

static int make_world(dkv_drill *s, story told) {
    static const uint8_t shapes[][2] = {{3, 3}, {3, 3}, {5, 3}, {6, 3}, {5, 5}}; /* nodes, copies */
    const uint8_t *shape = shapes[dkv_drill_roll(s, told == EMPTIED || told == WAIVED ? 4 : 5)];
    uint32_t indices[] = {0, 1, 2, 3};
    dkv_cluster_map *map = NULL;
    int err = dkv_cluster_map_new("absence", shape[1], &map);
    for (unsigned i = 1; !err && i <= shape[0] + DKV_OPERATOR_SPARES; i++) {
        char id[16];
        snprintf(id, sizeof id, "n%u", i);
        dkv_member member = {.id = id, .token_indices = indices, .n_token_indices = 4};
        err = dkv_cluster_map_add(map, &member);
    }
    dkv_world_options options = {.seed = dkv_rand_next(&s->rand),
                                 .map = map,
                                 .spares = DKV_OPERATOR_SPARES,
                                 .begins_in_teams = shape[0] == 6,
                                 .team_tokens = shape[0] == 6 ? 4 : 0,
                                 .timing.forget_ms = FORGET_MS,
                                 .segment_bytes = 65536};
    if (told == SHORT) options.timing.absence_ms = LONG_ABSENCE_MS;
    if (told == FORBIDDEN || (told == DECLARED && dkv_drill_roll(s, 2)))
        options.timing.absence_ms = DKV_ABSENCE_NEVER;
    if (!err) err = dkv_world_new(&options, &s->world);
    dkv_cluster_map_del(map);
    return err;
}

/* ---- keys ---- */

static uint64_t submit(dkv_drill *s, uint16_t via, dkv_request form, unsigned key) {
    char name[16], text[DKV_DRILL_KEY_BYTES];
    uint64_t op = NO_OP;
    snprintf(name, sizeof name, "%u", key);
    form.key = dkv_drill_key(s, name, text);
    form.timeout_ms = 500;
    if (!s->is_over) *s->err = dkv_world_submit(s->world, 0, via, &form, &op);
    s->has_failed |= *s->err != DKV_OK;
    s->is_over |= s->has_failed;
    return op;
}

/* Deletes the key, or gives it a new value. */
static void write_key(plot *p, unsigned key, bool exists, uint32_t ttl_ms) {
    char text[24];
    int64_t value = exists ? ++p->last_value : 0;
    snprintf(text, sizeof text, "%d", (int)value);
    dkv_request form = {.op = exists ? DKV_OP_PUT : DKV_OP_DELETE, .level = DKV_LEVEL_QUORUM};
    if (exists) form.value = dkv_slice_of(text);
    form.ttl_ms = ttl_ms;
    for (unsigned i = 0;; i++) {
        uint64_t op = submit(p->s, p->via, form, key);
        if (!dkv_drill_await(p->s, op) || !dkv_drill_op(p->s, op)->result.err) break;
        DKV_DRILL_CHECK(p->s, i < STEPS_MAX, UNAVAILABLE, NO_OP, "in an absence: %s",
                        dkv_drill_op(p->s, op)->result.detail);
        dkv_drill_run(p->s, STEP_NS);
    }
    p->values[key] = ttl_ms ? 0 : value;
}

static void expect_value(plot *p, unsigned key, int64_t found) {
    int64_t value = p->values[key];
    DKV_DRILL_CHECK(p->s, value || !found, STALE_READ, NO_OP,
                    "absence %d: key %u has come back with the value %d", p->story, key,
                    (int)found);
    DKV_DRILL_CHECK(p->s, found == value, LOST_WRITE, NO_OP,
                    "absence %d: key %u has the value %d instead of %d", p->story, key, (int)found,
                    (int)value);
}

/* Reads all keys at once. Unless `must_succeed`, any error will do. */
static void read_all(plot *p, uint16_t via, dkv_request form, bool must_succeed) {
    uint64_t ops[KEYS];
    for (unsigned key = 0; key < KEYS; key++) ops[key] = submit(p->s, via, form, key);
    for (unsigned key = 0; key < KEYS && dkv_drill_await(p->s, ops[key]); key++) {
        const dkv_sim_result *result = &dkv_drill_op(p->s, ops[key])->result;
        int64_t found = 0;
        bool has_answer = !result->err || result->err == DKV_ERR_NOT_FOUND;
        if (!result->err) dkv_slice_is_number(result->value, &found);
        if (has_answer) expect_value(p, key, found);
        DKV_DRILL_CHECK(p->s, has_answer || !must_succeed, UNAVAILABLE, NO_OP,
                        "after absence %d: %s", p->story, result->detail);
    }
}

/* Reads in both ways that must see each confirmed write. */
static void probe(plot *p, uint16_t via) {
    read_all(p, via, (dkv_request){.op = DKV_OP_GET, .condition = DKV_IF_ANY}, false);
    read_all(p, via, (dkv_request){.op = DKV_OP_GET, .level = DKV_LEVEL_QUORUM}, false);
}

static bool is_shared(const plot *p, unsigned key) {
    char name[16];
    snprintf(name, sizeof name, "%u", key);
    const uint16_t *list = dkv_drill_replicas(p->s, name);
    unsigned n = 0;
    for (unsigned i = 0; i < dkv_world_map(p->s->world)->replication; i++)
        n += list[i] == p->absent || list[i] == p->third;
    return n == 2;
}

/* Gives the third replica up to `n` tombstones that wait for the absentee. */
static void pile_up(plot *p, unsigned n) {
    dkv_request form = {.op = DKV_OP_DELETE, .level = DKV_LEVEL_ONE};
    for (unsigned tries = 1000 * n; n > 0 && tries > 0; tries--) {
        unsigned key = KEYS + p->n_fillers++;
        if (!is_shared(p, key)) continue;
        submit(p->s, p->via, form, key);
        n--;
    }
    dkv_drill_run(p->s, STEP_NS);
}

/* The absentee is in the middle of transactions when it goes away. */
static void begin_transactions(plot *p) {
    for (unsigned i = 0; i < PAIRS; i++) {
        char text[64];
        int value = (int)++p->last_value;
        snprintf(text, sizeof text, "SET $%u %d; SET $%u %d", 2 * i, value, 2 * i + 1, value);
        dkv_drill_send(p->s, p->absent, (dkv_request){.op = DKV_OP_TRANSACTION}, text);
        dkv_drill_run(p->s, (int64_t)dkv_drill_roll(p->s, 1500) * 1000);
    }
}

/* The others find out how they have ended, and delete some of their keys. */
static void end_transactions(plot *p) {
    for (unsigned key = 0, tries = 0; key < 2 * PAIRS && !p->s->is_over; tries++) {
        char text[64];
        snprintf(text, sizeof text, "GETEX $%u PERSIST; GETEX $%u PERSIST", key, key + 1);
        uint64_t op = dkv_drill_send(p->s, p->via, (dkv_request){.op = DKV_OP_TRANSACTION}, text);
        dkv_drill_await(p->s, op);
        DKV_DRILL_CHECK(p->s, tries < 20, STAYS_LOCKED, NO_OP, "an absentee's keys stay locked");
        if (dkv_drill_op(p->s, op)->result.err) continue;
        p->values[key] = p->values[key + 1] = dkv_drill_number(p->s, op, 0);
        expect_value(p, key + 1, dkv_drill_number(p->s, op, 1));
        if (dkv_drill_roll(p->s, 2)) write_key(p, key, false, 0);
        key += 2;
    }
}

/* ---- nodes ---- */

/* The latest mark that a running node knows, of any member. */
static dkv_hlc latest_mark(const dkv_world *world) {
    dkv_hlc latest = 0;
    DKV_EACH_MEMBER(m, dkv_world_map(world)) {
        const dkv_node *node = dkv_world_node(world, m);
        dkv_left left = node ? dkv_trust_left(dkv_node_trust(node)) : (dkv_left){0};
        for (uint32_t i = 0; i < left.n; i++) {
            if (latest < (left.times[i] | DKV_LEFT_HEARD)) latest = left.times[i] | DKV_LEFT_HEARD;
        }
    }
    return latest;
}

static bool have_purged(const plot *p) {
    DKV_EACH_MEMBER(m, dkv_world_map(p->s->world)) {
        dkv_node_status status = {0};
        if (m != p->absent) dkv_node_status_get(dkv_world_node(p->s->world, m), &status);
        if (status.store.tombstones) return false;
    }
    return true;
}

static bool is_whole(const dkv_world *world) {
    const dkv_cluster_map *map = dkv_world_map(world);
    DKV_EACH_MEMBER(m, map) {
        const dkv_node *node = dkv_world_node(world, m);
        dkv_node_status status = {0};
        if (node && dkv_node_map(node)->epoch == map->epoch) dkv_node_status_get(node, &status);
        if (!status.in_sync || status.heal.dirty) return false;
    }
    return map->move == DKV_MOVE_NONE;
}

static void await_whole(plot *p) {
    dkv_drill *s = p->s;
    for (unsigned i = 0; dkv_drill_run(s, STEP_NS) && !is_whole(s->world); i++) {
        DKV_EACH_MEMBER(m, dkv_world_map(s->world)) dkv_world_start(s->world, m);
        DKV_DRILL_CHECK(s, i < STEPS_MAX, NOT_CONVERGED, NO_OP,
                        "the cluster does not get in sync after absence %d", p->story);
    }
}

static void cut(dkv_world *world, uint16_t a, uint16_t b) {
    dkv_world_cut(world, a, b);
    dkv_world_cut(world, b, a);
}

static void restart(dkv_world *world, uint16_t node, bool wipes) {
    dkv_world_kill(world, node);
    if (wipes) dkv_world_wipe(world, node);
    dkv_world_start(world, node);
}

typedef enum way { IS_KILLED, LOSES_POWER, IS_PAUSED, IS_CUT_OFF, WAYS } way;

static void go_away(plot *p, uint16_t node, way how) {
    switch (how) {
    case IS_KILLED: dkv_world_kill(p->s->world, node); break;
    case LOSES_POWER: dkv_world_power_cut(p->s->world, node); break;
    case IS_PAUSED: dkv_world_pause(p->s->world, node); break;
    default: dkv_drill_isolate(p->s, node);
    }
}

static void come_back(plot *p, uint16_t node) {
    dkv_world_resume(p->s->world, node);
    dkv_world_start(p->s->world, node);
}

static void declare_lost(plot *p) {
    char why[DKV_DETAIL_MAX];
    DKV_EACH_MEMBER(m, dkv_world_map(p->s->world)) {
        for (unsigned i = 0; m != p->absent && !p->s->is_over; i++) {
            if (!dkv_world_declare_lost(p->s->world, m, p->absent, why)) break;
            DKV_DRILL_CHECK(p->s, i < STEPS_MAX, UNAVAILABLE, NO_OP, "%s", why);
            dkv_drill_run(p->s, STEP_NS);
        }
    }
}

/* ---- stories ---- */

/* The keys of a pair get the same value. Their locks contain it, and could bring it back. */
static void write_first_values(plot *p) {
    for (unsigned key = 0; key < KEYS; key++) {
        if (key < 2 * PAIRS && key % 2) p->last_value--;
        write_key(p, key, true, 0);
    }
    dkv_drill_run(p->s, STEP_NS);
}

static void change_keys(plot *p) {
    for (unsigned key = 2 * PAIRS; key < KEYS; key++) {
        uint64_t roll = dkv_drill_roll(p->s, 6);
        if (roll < 4) write_key(p, key, roll < 2, roll == 0 ? 50 : 0);
    }
}

/* The absentee and the third replica confirm writes that the second one misses. */
static void lose_a_copy(plot *p) {
    dkv_world *world = p->s->world;
    dkv_world_kill(world, p->second);
    for (unsigned key = 0; key < KEYS; key++) write_key(p, key, true, 0);
    dkv_drill_run(p->s, FORGET_MS * MS / 2);
    dkv_world_kill(world, p->absent);
    restart(world, p->third, true);
    dkv_world_start(world, p->second);
    dkv_drill_run(p->s, 1000 * MS);
    if (p->story == WAIVED) declare_lost(p);
    dkv_drill_run(p->s, 500 * MS);
    if (dkv_drill_roll(p->s, 2)) restart(world, p->third, false);
    dkv_drill_run(p->s, 500 * MS);
}

/* With fewer copies no member gains keys, so all stay in sync. */
static void begin_change(plot *p) {
    dkv_drill *s = p->s;
    const dkv_cluster_map *now = dkv_world_map(s->world);
    dkv_cluster_map *fewer;
    if (now->replication == 5 && !dkv_cluster_map_clone(now, &fewer)) {
        fewer->epoch++;
        fewer->replication = 3;
        dkv_operator_apply(s->world, p->via, fewer, false);
        dkv_cluster_map_del(fewer);
    }
    for (unsigned i = 0; dkv_drill_run(s, 1000 * MS); i++) {
        if (dkv_node_map(dkv_world_node(s->world, p->via))->move != DKV_MOVE_NONE) return;
        if (dkv_drill_goes_on_if(s, i < 10)) dkv_operator_act(s->world, &s->rand, false);
    }
}

static void leave(plot *p) {
    dkv_world *world = p->s->world;
    if (p->story == EMPTIED || p->story == WAIVED) {
        lose_a_copy(p);
    } else if (p->story == REACHED) {
        cut(world, p->absent, p->absent ? 0 : p->second);
    } else if (p->story == ONE_WAY) {
        dkv_world_kill(world, p->absent);
        cut(world, p->absent, p->absent ? 0 : 1);
        dkv_world_start(world, p->absent);
        dkv_drill_run(p->s, 100 * MS); /* peers accept only a run that they have reached */
        dkv_world_firewall(world, p->absent, true);
        dkv_drill_run(p->s, 2000 * MS);
    } else {
        way how = (way)dkv_drill_roll(p->s, WAYS);
        if (how <= LOSES_POWER) begin_transactions(p); /* a living node would run them later */
        go_away(p, p->absent, how);
        dkv_drill_run(p->s, 2000 * MS);
        end_transactions(p);
        change_keys(p);
    }
    if (p->story == DECLARED) declare_lost(p);
    if (p->story == MOVING) begin_change(p);
    if (p->story != SPLIT) return;
    dkv_drill_run(p->s, WAIT_NS / 2); /* the next time is closed while a majority can do that */
    go_away(p, p->second, (way)dkv_drill_roll(p->s, WAYS));
    if (dkv_world_map(world)->replication == 5) dkv_drill_isolate(p->s, p->third);
}

static void await_pass(plot *p) {
    dkv_drill *s = p->s;
    bool is_short = p->story == HASTY || p->story == ONE_WAY;
    int64_t step_ns = p->story == HASTY ? 10 * MS : STEP_NS;
    int64_t end_ns = dkv_world_now(s->world) + 5 * WAIT_NS;
    while (dkv_drill_run(s, step_ns) && !(is_short ? latest_mark(s->world) : have_purged(p))) {
        DKV_DRILL_CHECK(s, dkv_world_now(s->world) < end_ns, STAYS_FULL, NO_OP,
                        "absence %d: the others do not purge their tombstones", p->story);
    }
    if (p->story == HASTY) dkv_drill_run(s, (int64_t)dkv_drill_roll(s, 400) * MS);
    if (p->story != ONE_WAY || !dkv_drill_run(s, WAIT_NS)) return;
    bool has_heard = dkv_node_trust(dkv_world_node(s->world, p->absent))->left[p->absent];
    DKV_DRILL_CHECK(s, has_heard, FALSE_IN_SYNC, NO_OP,
                    "a member with open links does not hear that it was left behind");
}

/* Things happen to the others, and the absentee may first meet only some of them. */
static void return_after_pass(plot *p) {
    dkv_drill *s = p->s;
    uint64_t twist = dkv_drill_roll(s, 5);
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        if (twist == 0 && m != p->absent) restart(s->world, m, false);
    }
    if (twist == 1 || twist == 2) restart(s->world, p->third, true);
    if (twist == 3) dkv_operator_act(s->world, &s->rand, false);
    if (twist < 4) dkv_drill_run(s, (int64_t)dkv_drill_roll(s, 1000) * MS);
    dkv_world_heal(s->world);
    bool meets_few = dkv_drill_roll(s, 3);
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        if (meets_few && m != p->absent && m != p->third) cut(s->world, m, p->absent);
    }
    if (dkv_drill_roll(s, 2)) dkv_world_slow_disk(s->world, p->absent, 30000, 0);
    come_back(p, p->absent);
    for (unsigned i = 0; i < 3; i++) {
        probe(p, i % 2 ? p->third : p->absent);
        dkv_drill_run(s, (int64_t)dkv_drill_roll(s, 1500) * MS);
    }
}

static void expect_no_pass(plot *p, dkv_hlc before) {
    dkv_drill_run(p->s, WAIT_NS);
    DKV_DRILL_CHECK(p->s, latest_mark(p->s->world) <= before, EARLY_HORIZON, NO_OP,
                    "absence %d: a member was left behind against the rules", p->story);
}

static void recover(plot *p) {
    dkv_world *world = p->s->world;
    dkv_world_heal(world);
    dkv_world_firewall(world, p->absent, false);
    DKV_EACH_MEMBER(m, dkv_world_map(world)) come_back(p, m);
    dkv_drill_run(p->s, WAIT_NS / 2);
    dkv_world_slow_disk(world, p->absent, 0, 0);
    await_whole(p);
    for (p->via = 0; !dkv_world_is_member(world, p->via);) p->via++;
    read_all(p, p->via, (dkv_request){.op = DKV_OP_GET, .level = DKV_LEVEL_ALL}, true);
}

static void play(plot *p) {
    dkv_drill *s = p->s;
    const uint16_t *list = dkv_drill_replicas(s, "23");
    uint64_t first = dkv_drill_roll(s, 3);
    p->absent = list[first];
    p->second = list[(first + 1) % 3];
    p->via = p->third = list[(first + 2) % 3];
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) dkv_world_limit_index(s->world, m, INDEX_BYTES);
    await_whole(p);
    write_first_values(p);
    leave(p);
    pile_up(p, p->story == SMALL || p->story == DECLARED ? 3 : BACKLOG);
    if (p->story >= SMALL) expect_no_pass(p, 0);
    if (p->story < SMALL) await_pass(p);
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) dkv_world_limit_index(s->world, m, 0);
    if (p->story < ONE_WAY) return_after_pass(p);
    recover(p);
    if (p->story >= SMALL || s->is_over) return;
    if (dkv_drill_roll(s, 2)) {
        dkv_operator_act(s->world, &s->rand, false);
    } else if (p->via != p->absent && dkv_world_map(s->world)->replication >= 3) {
        dkv_hlc before = latest_mark(s->world); /* the next absence starts afresh */
        dkv_world_kill(s->world, p->absent);
        pile_up(p, 3);
        expect_no_pass(p, before);
    }
    recover(p);
}

void dkv_drills_absence(dkv_drill *s) {
    dkv_drill own = {.c = s->c, .rand = {s->c->seed ^ SALT}, .err = s->err, .out = s->out};
    uint64_t roll = dkv_drill_roll(&own, STORIES + 5); /* most stories have a pass */
    plot p = {.s = &own, .story = (story)(roll < STORIES ? roll : roll % ONE_WAY)};
    *s->err = make_world(&own, p.story);
    if (!*s->err) play(&p);
    s->has_failed = own.has_failed || *s->err;
    dkv_world_del(own.world);
}

/* Drills with a heavy request (transaction/heavy.h). */
#include <inttypes.h>

#include "base/err.h"
#include "campaign/drills/drill.h"

#define ITEMS 60
#define TEXT(number) #number
#define PUSH_OF(n) "RPUSH $list @" TEXT(n)
#define PUSH PUSH_OF(ITEMS)
#define GET_5 "GET $big; GET $big; GET $big; GET $big; GET $big; "
#define GET_20 GET_5 GET_5 GET_5 GET_5
#define LARGE_8 " *4000 *4000 *4000 *4000 *4000 *4000 *4000 *4000"
#define HEIR_NS (1900 * MS) /* a repeat that comes within this time takes over */
#define REPEATS_MAX 3u

static const dkv_request heavy = {.op = DKV_OP_TRANSACTION, .peer.weight = DKV_WEIGHT_HEAVY};
static const dkv_request light = {.op = DKV_OP_COMMAND, .peer.weight = DKV_WEIGHT_LIGHT};

/* Returns how long the request takes. */
static int64_t prepare(dkv_drill *s, uint16_t via, const char *text) {
    uint64_t op = dkv_drill_send(s, via, heavy, text);
    if (!dkv_drill_prepare(s, op)) return 0;
    const dkv_sim_op *done = dkv_drill_op(s, op);
    int64_t took_ns = done->answered_ns - done->invoked_ns;
    int64_t end_ns = done->answered_ns + dkv_ns_of_ms(DKV_HEAVY_MS);
    while (!s->is_over && dkv_node_heavy_requests(dkv_world_node(s->world, via))) {
        DKV_DRILL_CHECK(s, dkv_world_now(s->world) < end_ns, STAYS_LOCKED, op, "it does not end");
        dkv_drill_run(s, 5 * MS); /* it unlocks */
    }
    return took_ns;
}

static bool commits(const dkv_drill *s, uint16_t via) {
    return dkv_node_heavy_commits(dkv_world_node(s->world, via)) > 0;
}

static bool has_arrived(const dkv_drill *s, uint64_t op) {
    uint64_t attempt = dkv_drill_op(s, op)->last_attempt;
    return attempt && dkv_world_attempt(s->world, attempt)->arrived_ns >= 0;
}

static bool is_answered(const dkv_drill *s, uint64_t op) {
    uint64_t attempt = dkv_drill_op(s, op)->last_attempt;
    return !attempt || dkv_world_attempt(s->world, attempt)->replied_ns >= 0;
}

/* The client leaves up to `most_ns` after its request has arrived, but before the commit.
 * Otherwise the drill is dropped. */
static bool hang_up(dkv_drill *s, uint16_t via, uint64_t op, int64_t most_ns) {
    while (!has_arrived(s, op) && dkv_drill_creep(s, op)) continue;
    dkv_drill_run(s, (int64_t)dkv_drill_roll(s, (uint64_t)most_ns));
    if (!s->is_over && (commits(s, via) || is_answered(s, op))) {
        dkv_drill_await(s, op);
        s->is_over = true;
    }
    if (!s->is_over) dkv_world_hang_up(s->world, op);
    return !s->is_over;
}

/* ---- a fault of the client's node ---- */

/* The node dies, hangs, or hears nothing any more. Meanwhile another client asks for one key. */
static void strike(dkv_drill *s, uint16_t via) {
    uint64_t kind = dkv_drill_roll(s, 3);
    if (kind == 0) dkv_world_kill(s->world, via);
    if (kind == 1) dkv_world_pause(s->world, via);
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        if (kind == 2 && m != via) dkv_world_cut(s->world, m, via);
    }
    dkv_request query = {.op = DKV_OP_QUERY, .peer.weight = DKV_WEIGHT_LIGHT};
    uint64_t op = dkv_drill_send(s, dkv_drill_member(s), query, "GET $x");
    dkv_drill_run(s, kind == 2 ? 20000 * MS : (5500 + (int64_t)dkv_drill_roll(s, 2000)) * MS);
    dkv_world_heal(s->world);
    if (kind == 1) dkv_world_resume(s->world, via);
    int err = dkv_world_start(s->world, via);
    DKV_DRILL_CHECK(s, !err, FALSE_ALARM, NO_OP, "node %u does not start", via);
    dkv_drill_await(s, op);
}

/* Whenever the fault comes, the request is applied once or not at all, as its answer says. */
static void interrupt(dkv_drill *s) {
    uint16_t via = dkv_drill_member(s);
    int64_t took_ns = prepare(s, via, "SET $z 1; SET $x 0; SET $y 0; " PUSH);
    uint64_t op = dkv_drill_send(s, via, heavy, "INCR $x; " PUSH "; INCR $y; DEL $z");
    uint64_t moment = dkv_drill_roll(s, 3);
    if (moment == 0 && hang_up(s, via, op, 0)) dkv_drill_run(s, 2 * took_ns); /* it is ready */
    while (moment == 1 && !commits(s, via) && dkv_drill_creep(s, op)) continue;
    uint64_t most_ns = (uint64_t)took_ns / (moment == 1 ? 16 : 1);
    if (!dkv_drill_run(s, (int64_t)dkv_drill_roll(s, most_ns))) return;
    strike(s, via);
    dkv_drill_await(s, op);
    uint64_t read = dkv_drill_read(s, "GET $x; GET $y; GET $z; LLEN $list");
    int64_t x = dkv_drill_number(s, read, 0), y = dkv_drill_number(s, read, 1);
    int64_t z = dkv_drill_number(s, read, 2), len = dkv_drill_number(s, read, 3);
    dkv_outcome outcome = dkv_drill_op(s, op)->result.outcome;
    DKV_DRILL_CHECK(s, x <= 1, REPEATED_WRITE, op, "it has run %" PRId64 " times", x);
    DKV_DRILL_CHECK(s, y == x && z == !x && len == ITEMS * (1 + x), HALF_DONE, op,
                    "x %" PRId64 ", y %" PRId64 ", z %" PRId64 ", items %" PRId64, x, y, z, len);
    DKV_DRILL_CHECK(s, x || outcome != DKV_OUTCOME_APPLIED, LOST_WRITE, op, "it has no effect");
    DKV_DRILL_CHECK(s, !x || outcome != DKV_OUTCOME_NOT_APPLIED, FALSE_NOT_APPLIED, op,
                    "it has changed its keys");
}

/* ---- clients that hang up ---- */

static void pop_for_nobody(dkv_drill *s) {
    uint16_t via = dkv_drill_member(s);
    int64_t took_ns = prepare(s, via, "RPUSH $list 1 2");
    uint64_t op = dkv_drill_send(s, via, heavy, "LPOP $list");
    if (!hang_up(s, via, op, took_ns / 2)) return;
    dkv_drill_await(s, op);
    uint64_t read = dkv_drill_read(s, "LLEN $list");
    DKV_DRILL_CHECK(s, dkv_drill_number(s, read, 0) == 2, LOST_JOB, op,
                    "its client had gone before the commit");
}

/* The client leaves, increments a key that the request only reads, and repeats the request. */
static void repeat(dkv_drill *s) {
    uint16_t via = dkv_drill_member(s);
    bool pops = dkv_drill_roll(s, 2);
    const char *text = pops ? "GET $z; LPOP $list" : "STRLEN $z; RPUSH $list 3";
    int64_t took_ns = prepare(s, via, "RPUSH $list 1 2; SET $z 0"), z = 0;
    uint64_t op = dkv_drill_send(s, via, heavy, text);
    for (uint64_t left = 1 + dkv_drill_roll(s, REPEATS_MAX); left; left--) {
        if (!hang_up(s, via, op, took_ns / 16)) return;
        int64_t left_ns = dkv_world_now(s->world);
        dkv_drill_run(s, (int64_t)dkv_drill_roll(s, 1000 * MS));
        z += pops && dkv_drill_prepare(s, dkv_drill_send(s, via, light, "INCR $z"));
        op = dkv_drill_send(s, via, heavy, text);
        while (!has_arrived(s, op) && dkv_drill_creep(s, op)) continue;
        if (dkv_world_now(s->world) < left_ns + HEIR_NS) continue;
        dkv_drill_await(s, op);
        s->is_over = true;
        return;
    }
    if (!dkv_drill_prepare(s, op)) return;
    DKV_DRILL_CHECK(s, !pops || dkv_drill_number(s, op, 0) == z, STALE_READ, op,
                    "the client that took over has not seen its own write");
    uint64_t read = dkv_drill_read(s, "LLEN $list");
    DKV_DRILL_CHECK(s, dkv_drill_number(s, read, 0) == (pops ? 1 : 3), REPEATED_WRITE, op,
                    "a repeat before the commit has run again");
}

/* Another client sends the same request after the first one has left. Both run. */
static void imitate(dkv_drill *s) {
    uint16_t via = dkv_drill_member(s);
    dkv_request second = heavy;
    second.local.is_unanswered = dkv_drill_roll(s, 2);
    second.local.sender = !second.local.is_unanswered;
    uint64_t op = dkv_drill_send(s, via, heavy, "INCR $x");
    if (!hang_up(s, via, op, 0) || !dkv_drill_run(s, 1000 * MS)) return; /* it has its lock */
    dkv_drill_prepare(s, dkv_drill_send(s, via, second, "INCR $x"));
    dkv_drill_run(s, 3000 * MS);
    uint64_t read = dkv_drill_read(s, "GET $x");
    DKV_DRILL_CHECK(s, dkv_drill_number(s, read, 0) == 2, LOST_WRITE, op,
                    "the requests of two clients have run as one");
}

/* ---- watches ---- */

/* Requests lock a watched key, and change nothing. */
static void lock_watched(dkv_drill *s) {
    uint16_t via = dkv_drill_member(s);
    uint8_t level = dkv_node_feature_level(dkv_world_node(s->world, via));
    if (!dkv_drill_needs(s, dkv_has(level, DKV_FEATURE_LAST_WRITES))) return;
    prepare(s, via, PUSH);
    uint64_t op = dkv_drill_send(s, via, (dkv_request){.op = DKV_OP_QUERY}, "LLEN $list");
    if (!dkv_drill_prepare(s, op)) return;
    dkv_request watched = light;
    watched.watch = dkv_drill_op(s, op)->result.watch;
    for (uint64_t left = 1 + dkv_drill_roll(s, 2); left; left--)
        dkv_drill_prepare(s, dkv_drill_send(s, dkv_drill_member(s), heavy, "LREM $list 0 none"));
    op = dkv_drill_send(s, via, watched, "DEL $list");
    if (!dkv_drill_await(s, op)) return;
    DKV_DRILL_CHECK(s, dkv_drill_op(s, op)->result.err != DKV_ERR_CONDITION, FALSE_CONFLICT, op,
                    "the key was only locked");
}

/* ---- rivals ---- */

typedef struct loading {
    dkv_sim_observer former;
    uint16_t via;
    bool has_begun;
} loading;

static void note_loading(void *user, uint16_t from, uint16_t to, const dkv_message *message) {
    loading *l = user;
    l->has_begun |= from == l->via && message->kind == DKV_MSG_FETCH_PAGES;
    if (l->former.message) l->former.message(l->former.user, from, to, message);
}

/* A push that begins when the request loads its first page comes after that request. */
static void poll_list(dkv_drill *s) {
    int via = dkv_drill_outsider(s, "list");
    if (!dkv_drill_needs(s, via != DKV_SIM_ANY)) return;
    prepare(s, dkv_drill_member(s), PUSH);
    dkv_drill_run(s, 1000 * MS);
    loading l = {.via = (uint16_t)via};
    l.former = dkv_world_observe(s->world, &(dkv_sim_observer){&l, .message = note_loading});
    uint64_t op = dkv_drill_send(s, via, heavy, "LLEN $list; LREM $list 0 none; DEL $list");
    while (!l.has_begun && dkv_drill_creep(s, op)) continue;
    dkv_world_observe(s->world, &l.former);
    uint64_t push = dkv_drill_send(s, dkv_drill_replicas(s, "list")[0], light, "RPUSH $list a");
    if (!dkv_drill_prepare(s, push) || !dkv_drill_prepare(s, op) ||
        !dkv_drill_goes_on_if(s, l.has_begun))
        return;
    DKV_DRILL_CHECK(s, dkv_drill_number(s, op, 0) == ITEMS, HELD_UP, op,
                    "a poller has changed the input of a heavy request");
}

/* A request without a client keeps its locks and its memory for two seconds. Returns false if it
 * needs so long to get ready that little of them is left. */
static bool abandon(dkv_drill *s, uint16_t via, int64_t took_ns, const char *text, uint64_t *op) {
    if (!dkv_drill_needs(s, took_ns <= 100 * MS)) return false;
    *op = dkv_drill_send(s, via, heavy, text);
    return hang_up(s, via, *op, 0) && dkv_drill_run(s, 300 * MS);
}

/* Requests that wait for a heavy one run nothing meanwhile. */
static void queue_up(dkv_drill *s) {
    uint16_t via = dkv_drill_member(s);
    uint64_t op, n = 1 + dkv_drill_roll(s, 8), first = dkv_world_ops(s->world);
    if (!abandon(s, via, prepare(s, via, "SET $x 0"), "INCR $x", &op)) return;
    for (uint64_t i = 0; i < n; i++) dkv_drill_send(s, dkv_drill_member(s), light, "INCRBY $x 1");
    dkv_drill_run(s, 500 * MS);
    uint64_t before = DKV_DRILL_SUM(s, lock_waits);
    dkv_drill_run(s, 800 * MS);
    DKV_DRILL_CHECK(s, DKV_DRILL_SUM(s, lock_waits) == before, HELD_UP, op,
                    "those that wait keep running");
    for (uint64_t i = first; i < dkv_world_ops(s->world); i++) dkv_drill_await(s, i);
    uint64_t read = dkv_drill_read(s, "GET $x");
    DKV_DRILL_CHECK(s, dkv_drill_number(s, read, 0) == (int64_t)n + 1, NEEDLESS_ERROR, read,
                    "not all that have waited have run once");
}

/* The pool has room for one of two requests. The younger one waits without its locks. */
static void crowd(dkv_drill *s) {
    uint16_t via = dkv_drill_member(s);
    uint64_t older;
    if (!abandon(s, via, prepare(s, via, "SET $big *4000"), GET_20 "INCR $x", &older)) return;
    dkv_pool *pool = dkv_node_pool(dkv_world_node(s->world, via));
    uint64_t max_bytes = pool->max_bytes;
    pool->max_bytes = pool->used_bytes / 8 * 15;
    uint64_t younger = dkv_drill_send(s, via, heavy, "INCR $y; " GET_20);
    dkv_drill_run(s, 300 * MS);
    uint64_t other = dkv_drill_send(s, dkv_drill_member(s), light, "INCR $y");
    dkv_drill_await(s, other);
    pool->max_bytes = max_bytes;
    DKV_DRILL_CHECK(s, !is_answered(s, older), HELD_UP, other,
                    "a request has kept its locks while it waited for memory");
    dkv_drill_await(s, older);
    dkv_drill_await(s, younger);
}

/* A request reads an item, which is in the store's cache, and then more than that cache holds. */
static void churn_cache(dkv_drill *s) {
    uint16_t via = dkv_drill_replicas(s, "list")[0];
    for (unsigned i = 0; i < 3; i++) prepare(s, via, "RPUSH $list" LARGE_8);
    prepare(s, via, "LPUSH $list first");
    dkv_drill_run(s, 1000 * MS);
    prepare(s, via, "LINDEX $list 0");
    uint64_t op = dkv_drill_send(s, via, heavy, "LINDEX $list 0; LPOS $list none");
    if (!dkv_drill_prepare(s, op)) return;
    bool is_right = dkv_slice_eq(dkv_drill_answer(s, op, 0).bytes, dkv_slice_of("first")) &&
                    dkv_drill_answer(s, op, 1).kind == DKV_ANSWER_NIL;
    DKV_DRILL_CHECK(s, is_right, INVENTED_VALUE, op, "a heavy request has read a wrong page");
}

void dkv_drills_heavy(dkv_drill *s) {
    if (s->c->is_calm) {
        dkv_drill_play(s, poll_list);
        dkv_drill_play(s, queue_up);
        dkv_drill_play(s, crowd);
        dkv_drill_play(s, imitate);
        dkv_drill_play(s, lock_watched);
    }
    dkv_drill_play(s, pop_for_nobody);
    dkv_drill_play(s, repeat);
    dkv_drill_play(s, interrupt);
    dkv_drill_play(s, interrupt);
    if (s->c->is_calm) dkv_drill_play(s, churn_cache);
}

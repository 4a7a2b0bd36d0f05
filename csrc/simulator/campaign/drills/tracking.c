/* Drills with a client that caches the key x (redis/requests/tracking.h, watch/follower.h). The
 * values of x are "v1", "v2" and so on. Like rueidis, the client keeps one answer for each way to
 * read the key, and a notice drops only the answers that have come before it.
 *
 * A client that tracks a prefix reads on another connection, like cashews. So only names help it.
 */
#include <stdio.h>
#include <stdlib.h>

#include "redis/redis.h"
/* That header has parameters with the name of the campaigns' type `client`, so it comes first. */
#include "base/err.h"
#include "campaign/drills/drill.h"
#include "campaign/workloads/scripts.h"

#define PROMISE_NS (3000 * MS)
#define PATIENCE_NS (20000 * MS)
#define STEP_NS (2 * MS)
#define ROUNDS 4u
#define ABSENT 0
#define NOT_CACHED (-1)

typedef enum way { BY_GET, BY_QUERY, BY_MGET, BY_MULTI, BY_TRANSACTION, WAYS } way;

typedef struct cache {
    dkv_drill *s;
    uint16_t via;
    dkv_drill_client who;
    dkv_redis_session *session;
    char x[DKV_DRILL_KEY_BYTES], y[DKV_DRILL_KEY_BYTES];
    bool has_prefix;
    way reading;
    int values[WAYS];
    unsigned n_notices;
    bool lags;       /* reports are slow to reach the session, and wait ... */
    dkv_buf reports; /* ... here */
    int n_writes;
    uint64_t write_op; /* the latest one */
} cache;

/* ---- the client ---- */

static void on_report(void *user, dkv_slice reports) {
    cache *c = user;
    c->s->is_over |= dkv_buf_append(&c->reports, reports) != DKV_OK;
}

static void on_reset(void *user) {
    const cache *c = user;
    dkv_redis_tracking_reset(c->session->redis);
}

static void on_names(void *user, dkv_slice names) {
    const cache *c = user;
    dkv_redis_tracking_names(c->session->redis, names);
}

static void forget(cache *c) {
    for (way w = 0; w < WAYS; w++) c->values[w] = NOT_CACHED;
}

/* Only a notice has a line with the key, and only an answer has one with a value. */
static void take_lines(cache *c) {
    dkv_buf *out = &c->session->out;
    for (size_t at = 0, len; at < out->len; at += len + 2) {
        const char *text = (const char *)out->data + at;
        len = (size_t)((const char *)memchr(text, '\r', out->len - at) - text);
        bool is_for_all = c->has_prefix && *text == '_';
        if (is_for_all || dkv_slice_eq((dkv_slice){out->data + at, len}, dkv_slice_of(c->x))) {
            forget(c);
            c->n_notices++;
        } else if (!len || *text == '_' || *text == 'v') {
            c->values[c->reading] = *text == 'v' ? (int)strtol(text + 1, NULL, 10) : ABSENT;
        }
    }
    out->len = 0;
}

static bool step(cache *c) {
    if (!dkv_drill_run(c->s, STEP_NS)) return false;
    if (!c->lags) {
        dkv_redis_tracking_report(c->session->redis, dkv_buf_slice(&c->reports));
        c->reports.len = 0;
    }
    c->s->is_over |= dkv_entry_node_step(c->who.node) != DKV_OK;
    take_lines(c);
    return !c->s->is_over;
}

static void pass(cache *c, int64_t ns) {
    while (ns > 0 && step(c)) ns -= STEP_NS;
}

static void pass_up_to(cache *c, int64_t ns) {
    pass(c, (int64_t)dkv_drill_roll(c->s, (uint64_t)ns));
}

static void await_answers(cache *c) {
    for (int64_t ns = 0; !dkv_connection_answers(c->who.c) && step(c); ns += STEP_NS) {
        DKV_DRILL_CHECK(c->s, ns < PATIENCE_NS, STALE_CACHE, c->write_op, "a command hangs");
    }
}

static void begin_read(cache *c, way how) {
    dkv_connection *to = c->who.c;
    c->reading = how;
    DKV_SEND(to, "CLIENT", "CACHING", "YES");
    if (how == BY_QUERY) {
        DKV_SEND(to, "GETRANGE", c->x, "0", "-1");
    } else if (how < BY_MULTI) {
        DKV_SEND(to, how == BY_GET ? "GET" : "MGET", c->x);
    } else {
        DKV_SEND(to, "MULTI");
        DKV_SEND(to, "PTTL", how == BY_MULTI ? c->x : c->y);
        DKV_SEND(to, "GET", c->x);
        DKV_SEND(to, "EXEC");
    }
}

static void read_key(cache *c, way how) {
    if (c->has_prefix) {
        c->values[how] = c->n_writes;
        return;
    }
    begin_read(c, how);
    await_answers(c);
}

static way any_way(cache *c) {
    return (way)dkv_drill_roll(c->s, WAYS);
}

/* Runs the steps with a client of this node. */
static void play(dkv_drill *s, uint16_t via, void (*steps)(cache *c)) {
    cache c = {s, via, dkv_drill_connect(s, via), .write_op = NO_OP};
    if (!s->is_over) {
        dkv_drill_key(s, "x", c.x);
        dkv_drill_key(s, "y", c.y);
        forget(&c);
        c.session = dkv_connection_session(c.who.c);
        c.session->protocol = 3; /* as after HELLO */
        dkv_world_set_trackers(s->world,
                               (dkv_sim_trackers){via, &c, on_report, on_reset, on_names});
        DKV_SEND(c.who.c, "CLIENT", "TRACKING", "ON", "OPTIN");
        await_answers(&c);
        steps(&c);
        dkv_world_set_trackers(s->world, (dkv_sim_trackers){0});
    }
    dkv_buf_free(&c.reports);
    dkv_entry_node_del(c.who.node);
}

/* ---- writes and checks ---- */

/* Writes the next value, at QUORUM unless `form` has a level. Returns whether that is confirmed. */
static bool write_key(cache *c, uint16_t via, dkv_request form) {
    char value[16], text[48];
    snprintf(value, sizeof value, "v%d", ++c->n_writes);
    snprintf(text, sizeof text, "SET $x %s%s", value,
             form.op == DKV_OP_TRANSACTION ? "; SET $y 1" : "");
    if (!form.level) form.level = DKV_LEVEL_QUORUM;
    form.value = dkv_slice_of(value);
    c->write_op = dkv_drill_send(c->s, via, form, text);
    while (dkv_drill_op(c->s, c->write_op)->answered_ns < 0 && step(c)) continue;
    return !c->s->is_over && !dkv_drill_op(c->s, c->write_op)->result.err;
}

static bool write_somehow(cache *c, uint16_t via) {
    static const dkv_op ops[] = {DKV_OP_PUT, DKV_OP_PUT, DKV_OP_COMMAND, DKV_OP_TRANSACTION};
    return write_key(c, via, (dkv_request){.op = ops[dkv_drill_roll(c->s, 4)]});
}

static bool put(cache *c, uint16_t via, dkv_level level) {
    return write_key(c, via, (dkv_request){.op = DKV_OP_PUT, .level = level});
}

/* Within the promised time, the cache has no other value. */
static void expect(cache *c, int value, const char *after) {
    int64_t ns = 0;
    for (way w = 0; w < WAYS; w++) {
        for (; c->values[w] != NOT_CACHED && c->values[w] != value && step(c); ns += STEP_NS) {
            DKV_DRILL_CHECK(c->s, ns < PROMISE_NS, STALE_CACHE, c->write_op,
                            "after %s, a client of node %u keeps value %d instead of %d", after,
                            c->via, c->values[w], value);
        }
    }
}

static void expect_end(cache *c) {
    if (dkv_world_clocks_agreed(c->s->world)) expect(c, ABSENT, "its end");
}

static void cut(const cache *c, uint16_t a, uint16_t b) {
    if (a == b) return;
    dkv_world_cut(c->s->world, a, b);
    dkv_world_cut(c->s->world, b, a);
}

static uint16_t replica_at(const cache *c, unsigned place) {
    return dkv_drill_replicas(c->s, "x")[place];
}

/* ---- without faults ---- */

/* Reads and writes overlap, while either the replies or the reports are slow. */
static void race(cache *c) {
    for (unsigned i = 0; i < ROUNDS; i++) {
        if (dkv_drill_roll(c->s, 2)) read_key(c, any_way(c));
        c->lags = dkv_drill_roll(c->s, 3) == 0;
        dkv_entry_node_hold_replies(c->who.node, !c->lags);
        begin_read(c, any_way(c));
        pass_up_to(c, 50 * MS);
        bool is_written = write_somehow(c, dkv_drill_member(c->s));
        pass_up_to(c, 100 * MS);
        dkv_entry_node_hold_replies(c->who.node, false);
        await_answers(c);
        if (c->lags) read_key(c, any_way(c));
        c->lags = false;
        if (!dkv_drill_goes_on_if(c->s, is_written)) return;
        expect(c, c->n_writes, "a race");
    }
}

static void expire(cache *c) {
    if (!dkv_drill_goes_on_if(c->s,
                              write_key(c, c->via, (dkv_request){.op = DKV_OP_PUT, .ttl_ms = 600})))
        return;
    dkv_entry_node_hold_replies(c->who.node, true); /* until a transaction has unlocked the key */
    begin_read(c, any_way(c));
    pass(c, 300 * MS);
    dkv_entry_node_hold_replies(c->who.node, false);
    await_answers(c);
    pass(c, 300 * MS);
    expect_end(c);
}

static void crowd(cache *c) {
    c->session->redis->tracking.bytes_max = DKV_TRACKED_ENTRY_BYTES + DKV_DRILL_KEY_BYTES;
    read_key(c, BY_GET);
    DKV_SEND(c->who.c, "CLIENT", "CACHING", "YES");
    DKV_SEND(c->who.c, "STRLEN", c->y);
    await_answers(c);
    if (write_somehow(c, c->via)) expect(c, c->n_writes, "a lack of room");
}

/* The client runs a script that writes, twice, and then again after each notice. */
static void renew(cache *c) {
    for (unsigned runs = 0; runs < 2 + c->n_notices && !c->s->is_over; runs++) {
        DKV_SEND(c->who.c, "CLIENT", "CACHING", "YES");
        DKV_SEND(c->who.c, "EVAL", DKV_TYPED_SCRIPT, "1", c->x, "item");
        await_answers(c);
        pass(c, 100 * MS);
        DKV_DRILL_CHECK(c->s, runs < 10, STALE_CACHE, NO_OP, "a script's notices never rest");
    }
}

/* ---- with faults ---- */

/* A node hangs, dies or is cut off, at some time between a read and a write. */
static void lose_node(cache *c) {
    dkv_world *world = c->s->world;
    uint16_t victim = dkv_drill_member(c->s), writer = dkv_drill_member(c->s);
    uint64_t fault = victim == c->via ? 0 : dkv_drill_roll(c->s, 4);
    if (!dkv_drill_needs(c->s, dkv_world_map(world)->n_members > 1)) return;
    while (writer == victim) writer = dkv_drill_member(c->s);
    read_key(c, any_way(c));
    pass_up_to(c, 500 * MS);
    DKV_EACH_MEMBER(m, dkv_world_map(world)) {
        if (fault == 0) cut(c, victim, m);
    }
    if (fault == 1) dkv_world_pause(world, victim);
    if (fault >= 2) dkv_world_kill(world, victim);
    unsigned n_puts = 0;
    for (; n_puts < 2 && put(c, writer, DKV_LEVEL_QUORUM); n_puts++) {
        expect(c, c->n_writes, "the loss of a node");
        pass_up_to(c, PROMISE_NS);
        read_key(c, (way)dkv_drill_roll(c->s, BY_TRANSACTION));
    }
    if (fault == 1) dkv_world_resume(world, victim);
    int err = dkv_world_start(world, victim);
    DKV_DRILL_CHECK(c->s, !err, FALSE_ALARM, NO_OP, "node %u does not start", victim);
    if (!n_puts && dkv_drill_needs_three(c->s)) dkv_drill_goes_on_if(c->s, false);
}

/* The links of the client's node break while reports are in flight. */
static void break_links(cache *c) {
    dkv_world *world = c->s->world;
    read_key(c, BY_GET);
    DKV_EACH_MEMBER(m, dkv_world_map(world)) cut(c, c->via, m);
    bool is_written = put(c, replica_at(c, 0), DKV_LEVEL_ALL);
    pass_up_to(c, 200 * MS);
    DKV_EACH_MEMBER(m, dkv_world_map(world)) {
        dkv_world_firewall(world, m, true);
        dkv_world_firewall(world, m, false);
    }
    dkv_world_heal(world);
    if (is_written) expect(c, c->n_writes, "broken links");
}

/* The client's node is the owner, and misses a write. */
static void miss_write(cache *c) {
    if (!dkv_drill_goes_on_if(c->s, put(c, c->via, DKV_LEVEL_ALL))) return;
    cut(c, c->via, replica_at(c, 1));
    if (!dkv_drill_goes_on_if(c->s, put(c, replica_at(c, 1), DKV_LEVEL_QUORUM))) return;
    pass_up_to(c, 100 * MS);
    read_key(c, BY_GET);
    DKV_DRILL_CHECK(c->s, c->values[BY_GET] == NOT_CACHED || c->values[BY_GET] == c->n_writes,
                    STALE_CACHE, c->write_op, "a tracked read has missed a confirmed write");
}

/* The client's node reads through the only replica that it hears, which then misses a write. */
static void hear_minority(cache *c) {
    for (unsigned i = 1; i < 3; i++) cut(c, c->via, replica_at(c, i));
    pass(c, PROMISE_NS);
    read_key(c, BY_QUERY);
    for (unsigned i = 1; i < 3; i++) cut(c, replica_at(c, 0), replica_at(c, i));
    if (put(c, replica_at(c, 1), DKV_LEVEL_QUORUM)) expect(c, c->n_writes, "a partition");
}

/* One replica reports a write, and falls silent. The others get that only by a repair. */
static void repair_late(cache *c) {
    dkv_world *world = c->s->world;
    uint16_t lone = replica_at(c, 0), other = replica_at(c, 1);
    if (!dkv_drill_goes_on_if(c->s, put(c, lone, DKV_LEVEL_ALL))) return;
    for (unsigned i = 1; i < 3; i++) cut(c, lone, replica_at(c, i));
    put(c, lone, DKV_LEVEL_ALL); /* so it finds that it is alone */
    bool is_written = put(c, lone, DKV_LEVEL_ONE);
    pass(c, 100 * MS);
    cut(c, lone, c->via);
    pass(c, PROMISE_NS);
    dkv_world_firewall(world, other, true); /* drops what waits on the links to it */
    dkv_world_firewall(world, other, false);
    pass(c, 500 * MS);
    read_key(c, BY_GET);
    dkv_world_uncut(world, lone, other);
    dkv_world_uncut(world, other, lone);
    dkv_store_entry found = {0};
    dkv_version written = dkv_drill_op(c->s, c->write_op)->result.version;
    for (int64_t ns = 0; is_written && ns < PATIENCE_NS && step(c); ns += STEP_NS) {
        dkv_store_peek(dkv_node_store(dkv_world_node(world, other)),
                       dkv_hash_key(0, dkv_slice_of(c->x)), &found);
        if (dkv_version_cmp(found.version, written)) continue;
        expect(c, c->n_writes, "a repair");
        return;
    }
}

/* ---- prefixes ---- */

/* Returns false below feature level 5. */
static bool track_prefix(cache *c) {
    DKV_SEND(c->who.c, "CLIENT", "TRACKING", "OFF");
    DKV_SEND(c->who.c, "CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", c->x);
    await_answers(c);
    c->has_prefix = c->session->tracker.prefixes.n;
    return c->has_prefix;
}

static void write_with_prefix(cache *c) {
    if (!track_prefix(c)) return;
    read_key(c, BY_GET);
    if (write_somehow(c, dkv_drill_member(c->s))) expect(c, c->n_writes, "a new prefix");
}

/* In the first of these drills, the key is older than the replicas' timers. */
static void expire_with_prefix(cache *c) {
    int64_t lives_until_ns = dkv_world_now(c->s->world) + 1000 * MS;
    bool is_ready =
        write_key(c, c->via,
                  (dkv_request){.op = DKV_OP_PUT, .level = DKV_LEVEL_ALL, .ttl_ms = 1500}) &&
        track_prefix(c);
    pass(c, 300 * MS);
    if (is_ready && dkv_world_now(c->s->world) < lives_until_ns) read_key(c, BY_GET);
    pass(c, 1200 * MS);
    expect_end(c);
}

static void lose_node_with_prefix(cache *c) {
    if (track_prefix(c)) lose_node(c);
}

static bool has_latest_write(const cache *c, uint16_t node) {
    dkv_store_entry found = {0};
    dkv_store_peek(dkv_node_store(dkv_world_node(c->s->world, node)),
                   dkv_hash_key(0, dkv_slice_of(c->x)), &found);
    return dkv_version_cmp(found.version, dkv_drill_op(c->s, c->write_op)->result.version) >= 0;
}

/* After the first notices, the client reads a replica that is behind. */
static void read_behind_with_prefix(cache *c) {
    uint16_t writer = replica_at(c, 0), behind = replica_at(c, 2);
    if (!track_prefix(c) || !put(c, writer, DKV_LEVEL_ALL)) return;
    cut(c, writer, behind);
    if (!put(c, writer, DKV_LEVEL_QUORUM)) return;
    pass(c, 100 * MS);
    if (!has_latest_write(c, behind)) c->values[BY_GET] = c->n_writes - 1;
    dkv_world_heal(c->s->world);
    for (int64_t ns = 0; ns < PATIENCE_NS && step(c); ns += STEP_NS) {
        if (!has_latest_write(c, behind)) continue;
        expect(c, c->n_writes, "a late replica");
        return;
    }
}

/* ---- choosing ---- */

static void without_faults(dkv_drill *s) {
    static void (*const all[])(cache * c) = {race, race, expire, crowd, renew};
    uint16_t via = dkv_drill_member(s);
    play(s, via, all[dkv_drill_roll(s, s->c->is_calm ? 5 : 4)]);
}

static void with_fault(dkv_drill *s) {
    unsigned n = dkv_ring_replication(dkv_world_ring(s->world));
    int outsider = dkv_drill_outsider(s, "x");
    uint64_t roll = dkv_drill_roll(s, 5);
    if (roll < 2 && outsider != DKV_SIM_ANY && n == 3) {
        play(s, (uint16_t)outsider, roll ? hear_minority : repair_late);
    } else if (roll == 2 && outsider != DKV_SIM_ANY) {
        play(s, (uint16_t)outsider, break_links);
    } else if (roll == 3 && n >= 3) {
        play(s, dkv_drill_replicas(s, "x")[0], miss_write);
    } else {
        play(s, dkv_drill_member(s), lose_node);
    }
}

static void with_first_prefix(dkv_drill *s) {
    play(s, dkv_drill_member(s), expire_with_prefix);
}

static void with_prefix(dkv_drill *s) {
    static void (*const all[])(cache * c) = {write_with_prefix, expire_with_prefix,
                                             lose_node_with_prefix};
    uint64_t roll = dkv_drill_roll(s, dkv_ring_replication(dkv_world_ring(s->world)) >= 3 ? 4 : 3);
    if (roll == 3) {
        play(s, dkv_drill_replicas(s, "x")[1], read_behind_with_prefix);
    } else {
        play(s, dkv_drill_member(s), all[roll]);
    }
}

void dkv_drills_tracking(dkv_drill *s) {
    for (unsigned i = 0; i < ROUNDS; i++) dkv_drill_play(s, without_faults);
    for (unsigned i = 0; i < ROUNDS; i++) dkv_drill_play(s, with_fault);
    for (unsigned i = 0; i < ROUNDS; i++) dkv_drill_play(s, i ? with_prefix : with_first_prefix);
}

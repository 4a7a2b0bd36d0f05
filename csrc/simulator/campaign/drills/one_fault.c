#include "campaign/drills/one_fault.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "campaign/workloads/scripts.h"

#define SITES_MAX 5u
#define SAMPLES_MAX 512u
#define STEP_NS (MS / 2)
#define THINK_NS (120 * MS) /* at most, between two requests of a client */
#define USUAL_NS (1500 * MS)
#define LASTS_NS (3500 * MS) /* at most */
#define RECOVERY_NS (2000 * MS)
#define STALL_NS (500 * MS) /* at most */
#define HANGS_NS (20000 * MS)

/* The clients of the victim do only the first kind. */
typedef enum work {
    COUNTS,
    TRANSACTS,
    RUNS_SCRIPT,
    READS_LOCKED,
    SETS,
    GETS,
    PUSHES,
    POPS,
    WORKS
} work;

static const char *const work_names[] = {"INCR", "MULTI", "EVAL",  "LLEN",
                                         "SET",  "GET",   "RPUSH", "BLPOP"};
static const char *const outage_names[] = {"dead",           "hung",          "cut off",
                                           "missing a link", "on slow links", "on a slow disk",
                                           "full",           "healthy",       "overloaded"};

typedef enum stage { BEFORE, DURING, AFTER, ENDING } stage;

typedef struct worker {
    dkv_connection *c;
    int64_t sent_ns; /* 0: it thinks ... */
    int64_t next_ns; /* ... until then */
    bool meets_lock; /* LLEN: a healthy replica has had a lock on the list since `sent_ns` */
} worker;

typedef struct site {
    uint16_t member;
    dkv_entry_node *node;
    worker workers[WORKS];
} site;

typedef struct samples {
    unsigned n;
    int64_t ns[SAMPLES_MAX];
} samples;

typedef struct trial {
    dkv_drill *s;
    dkv_outage outage;
    uint16_t victim, other; /* the two ends of a broken link */
    stage stage;
    bool has_lasted; /* so long that its start does not decide the medians */
    site sites[SITES_MAX];
    unsigned n_sites;
    int64_t done[WORKS];
    int64_t unsure;    /* increments of the victim's client that have failed */
    int64_t pushed_ns; /* since then a job has waited, and none was delivered */
    samples latencies[AFTER][WORKS];
    samples reads[AFTER][2]; /* those of LLEN again, by `meets_lock` */
} trial;

/* ---- clients ---- */

static bool is_faulty(const trial *t, const site *at) {
    return at->member == t->victim && t->outage.kind < DKV_OUTAGE_NONE &&
           t->outage.kind != DKV_OUTAGE_BROKEN_LINK;
}

static void send_work(const trial *t, site *at, work kind) {
    static const char *const names[] = {"n", "a", "b", "list", "body", "q"};
    enum { N, A, B, LIST, BODY, QUEUE, SESSION };
    char keys[SESSION + 1][DKV_DRILL_KEY_BYTES];
    for (unsigned i = 0; i < SESSION; i++) dkv_drill_key(t->s, names[i], keys[i]);
    dkv_drill_key(t->s, (char[]){'s', (char)('0' + (at - t->sites)), 0}, keys[SESSION]);
    dkv_connection *c = at->workers[kind].c;
    switch (kind) {
    case COUNTS: DKV_SEND(c, "INCR", keys[N]); break;
    case TRANSACTS:
        DKV_SEND(c, "MULTI");
        DKV_SEND(c, "INCR", keys[A]);
        DKV_SEND(c, "INCR", keys[B]);
        DKV_SEND(c, "EXEC");
        break;
    case RUNS_SCRIPT:
        DKV_SEND(c, "EVAL", DKV_ADD_SCRIPT, "3", keys[LIST], keys[BODY], keys[A], "1", "2");
        break;
    case READS_LOCKED: DKV_SEND(c, "LLEN", keys[LIST]); break;
    case SETS: DKV_SEND(c, "SET", keys[SESSION], "1"); break;
    case GETS: DKV_SEND(c, "GET", keys[SESSION]); break;
    case PUSHES: DKV_SEND(c, "RPUSH", keys[QUEUE], "1"); break;
    default: DKV_SEND(c, "BLPOP", keys[QUEUE], "0"); break;
    }
}

/* Returns false if one of them is an error. */
static bool take_answers(const trial *t, const site *at, work kind) {
    dkv_connection *c = at->workers[kind].c;
    bool has_failed = false;
    while (dkv_connection_answers(c)) {
        dkv_slice list;
        dkv_connection_take(c, &list);
        while (list.len) {
            dkv_answer answer = dkv_answers_next(&list);
            if (answer.kind != DKV_ANSWER_ERROR) continue;
            has_failed = true;
            DKV_DRILL_CHECK(t->s, is_faulty(t, at), NEEDLESS_ERROR, dkv_connection_last_op(c),
                            "node %u is %s, and %s at node %u gets %.*s", t->victim,
                            outage_names[t->outage.kind], work_names[kind], at->member,
                            (int)answer.bytes.len, (const char *)answer.bytes.data);
        }
    }
    return !has_failed;
}

/* How long the worker has been waiting. A pop waits only while there is a job. */
static int64_t waited_ns(const trial *t, const worker *w, work kind) {
    int64_t now = dkv_world_now(t->s->world);
    if (kind != POPS) return now - w->sent_ns;
    return t->done[POPS] < t->done[PUSHES] ? now - t->pushed_ns : 0;
}

static void add_sample(samples *all, int64_t ns) {
    if (all->n < SAMPLES_MAX) all->ns[all->n++] = ns;
}

static void note_done(trial *t, const site *at, work kind) {
    int64_t now = dkv_world_now(t->s->world);
    if (kind == POPS || (kind == PUSHES && t->done[PUSHES] <= t->done[POPS])) t->pushed_ns = now;
    t->done[kind]++;
    if (t->stage >= AFTER || kind == POPS || is_faulty(t, at)) return;
    const worker *w = &at->workers[kind];
    add_sample(&t->latencies[t->stage][kind], now - w->sent_ns);
    if (kind == READS_LOCKED) add_sample(&t->reads[t->stage][w->meets_lock], now - w->sent_ns);
}

static void note_lock(void *user, size_t key, int err, const dkv_record *record) {
    (void)key;
    ((worker *)user)->meets_lock |= !err && dkv_type_is_lock(record->type);
}

static void look_for_lock(const trial *t, worker *w) {
    dkv_world *world = t->s->world;
    char text[DKV_DRILL_KEY_BYTES];
    dkv_key_hash hash = dkv_hash_key(0, dkv_drill_key(t->s, "list", text));
    const uint16_t *replicas = dkv_drill_replicas(t->s, "list");
    for (unsigned i = 0; i < dkv_ring_replication(dkv_world_ring(world)) && !w->meets_lock; i++) {
        if (t->stage == BEFORE || replicas[i] != t->victim)
            (void)dkv_world_look(world, replicas[i], hash, note_lock, w);
    }
}

/* Returns whether the worker waits for an answer that must come. */
static bool serve(trial *t, site *at, work kind) {
    dkv_drill *s = t->s;
    worker *w = &at->workers[kind];
    int64_t now = dkv_world_now(s->world);
    if (w->sent_ns && dkv_connection_answers(w->c)) {
        if (take_answers(t, at, kind)) {
            note_done(t, at, kind);
        } else {
            t->unsure++;
        }
        w->sent_ns = 0;
        w->next_ns = kind == POPS ? now : now + (int64_t)dkv_drill_roll(s, THINK_NS);
    }
    if (!w->sent_ns && now >= w->next_ns && (t->stage != ENDING || kind == POPS)) {
        w->sent_ns = now;
        w->meets_lock = false;
        send_work(t, at, kind);
    }
    if (!w->sent_ns) return false;
    if (kind == READS_LOCKED && t->stage < AFTER) look_for_lock(t, w);
    bool is_timed = !t->outage.is_untimed && !is_faulty(t, at);
    DKV_DRILL_CHECK(s, waited_ns(t, w, kind) <= (is_timed ? DKV_DRILL_PROMPT_NS : HANGS_NS),
                    HELD_UP, dkv_connection_last_op(w->c),
                    "node %u %s %s, and %s at node %u waits too long", t->victim,
                    t->stage > DURING ? "was" : "is", outage_names[t->outage.kind],
                    work_names[kind], at->member);
    return kind != POPS || t->done[POPS] < t->done[PUSHES];
}

/* Returns whether some worker still waits. */
static bool work_for(trial *t, int64_t ns) {
    bool waits = false;
    for (; ns > 0 && dkv_drill_run(t->s, STEP_NS); ns -= STEP_NS) {
        waits = false;
        if (t->outage.each_step) t->outage.each_step(t->s);
        for (site *at = t->sites; at < t->sites + t->n_sites; at++) {
            for (unsigned kind = 0; kind < (is_faulty(t, at) ? 1 : WORKS); kind++)
                waits |= serve(t, at, (work)kind);
            t->s->is_over |= dkv_entry_node_step(at->node) != 0;
        }
    }
    return waits;
}

static void add_site(trial *t, uint16_t member) {
    for (unsigned i = 0; i < t->n_sites; i++) {
        if (t->sites[i].member == member) return;
    }
    if (t->n_sites == SITES_MAX) return;
    site *at = &t->sites[t->n_sites++];
    dkv_drill_client first = dkv_drill_connect(t->s, member);
    *at = (site){.member = member, .node = first.node, .workers = {{.c = first.c}}};
    for (unsigned kind = 1; kind < WORKS && !t->s->is_over; kind++) {
        at->workers[kind].c = dkv_connection_open(at->node, 0, 0);
        dkv_drill_goes_on_if(t->s, at->workers[kind].c != NULL);
    }
}

/* ---- faults ---- */

static void choose_nodes(trial *t) {
    static const char *const hot[] = {"n", "a", "q"};
    dkv_drill *s = t->s;
    t->victim = dkv_drill_home(s, hot[dkv_drill_roll(s, 3)], t->outage.rank);
    add_site(t, t->victim);
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) add_site(t, m);
    t->other = t->sites[1 + dkv_drill_roll(s, t->n_sites - 1)].member;
}

static void harm_links(trial *t) {
    dkv_world *world = t->s->world;
    uint32_t delay_us = 25000u << dkv_drill_roll(t->s, 5);
    if (t->outage.delay_ms) delay_us = 1000 * t->outage.delay_ms;
    dkv_path slow = {.latency = {.low_us = delay_us, .high_us = delay_us}};
    DKV_EACH_MEMBER(m, dkv_world_map(world)) {
        if (m == t->victim) continue;
        if (t->outage.kind == DKV_OUTAGE_SLOW_LINKS) {
            dkv_world_slow_path(world, m, t->victim, &slow);
            dkv_world_slow_path(world, t->victim, m, &slow);
        } else if (t->outage.kind == DKV_OUTAGE_CUT_OFF || m == t->other) {
            dkv_world_cut(world, m, t->victim);
            dkv_world_cut(world, t->victim, m);
            work_for(t, t->outage.gap_ms * MS);
        }
    }
}

static void stall_often(trial *t) {
    dkv_drill *s = t->s;
    for (int64_t end_ns = dkv_world_now(s->world) + LASTS_NS;
         !s->is_over && dkv_world_now(s->world) < end_ns;) {
        uint64_t chosen = dkv_rand_next(&s->rand);
        DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
            if (chosen >> m % 64 & 1) dkv_world_pause(s->world, m);
        }
        work_for(t, (int64_t)dkv_drill_roll(s, STALL_NS));
        DKV_EACH_MEMBER(m, dkv_world_map(s->world)) dkv_world_resume(s->world, m);
        work_for(t, (int64_t)dkv_drill_roll(s, STALL_NS / 5));
    }
}

static void suffer(trial *t) {
    dkv_drill *s = t->s;
    dkv_world *world = s->world;
    int64_t lasts_ns = dkv_drill_roll(s, 2) ? LASTS_NS : (int64_t)dkv_drill_roll(s, LASTS_NS / 2);
    switch (t->outage.kind) {
    case DKV_OUTAGE_DEAD: {
        (dkv_drill_roll(s, 2) ? dkv_world_kill : dkv_world_power_cut)(world, t->victim);
        work_for(t, lasts_ns);
        int err = dkv_world_start(world, t->victim);
        DKV_DRILL_CHECK(s, !err, FALSE_ALARM, NO_OP, "node %u does not start", t->victim);
        break;
    }
    case DKV_OUTAGE_HUNG:
        dkv_world_pause(world, t->victim);
        work_for(t, lasts_ns);
        dkv_world_resume(world, t->victim);
        break;
    case DKV_OUTAGE_SLOW_DISK:
        dkv_world_slow_disk(world, t->victim, 250000u << dkv_drill_roll(s, 4), 0);
        work_for(t, lasts_ns);
        dkv_world_slow_disk(world, t->victim, 0, 0);
        break;
    case DKV_OUTAGE_FULL:
        dkv_world_capacity(world, t->victim, dkv_world_disk_bytes(world, t->victim));
        work_for(t, lasts_ns);
        dkv_world_capacity(world, t->victim, 0);
        break;
    case DKV_OUTAGE_NONE: work_for(t, lasts_ns); break;
    case DKV_OUTAGE_STALLS: stall_often(t); break;
    default:
        harm_links(t);
        work_for(t, lasts_ns);
        dkv_world_heal(world);
    }
    t->has_lasted = lasts_ns == LASTS_NS;
}

/* ---- checks ---- */

static int compare(const void *a, const void *b) {
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

static int64_t median_ns(samples *all) {
    qsort(all->ns, all->n, sizeof *all->ns, compare);
    return all->ns[all->n / 2];
}

/* LLEN takes one round trip, or else waits for a transaction. If about half of the reads meet a
 * lock, a few more of them move the common median from the one time to the other. */
static bool reads_keep_their_medians(trial *t) {
    for (unsigned meets_lock = 0; meets_lock < 2; meets_lock++) {
        samples *usual = &t->reads[BEFORE][meets_lock], *found = &t->reads[DURING][meets_lock];
        if (found->n && (!usual->n || median_ns(found) > 3 * median_ns(usual))) return false;
    }
    return true;
}

static void check_medians(trial *t) {
    for (unsigned kind = 0; kind < POPS; kind++) {
        if (kind == READS_LOCKED && reads_keep_their_medians(t)) continue;
        int64_t usual_ns = median_ns(&t->latencies[BEFORE][kind]),
                found_ns = median_ns(&t->latencies[DURING][kind]);
        DKV_DRILL_CHECK(t->s, found_ns <= 3 * usual_ns, HELD_UP, NO_OP,
                        "node %u is %s, and the median of %s rises from %" PRId64 " to %" PRId64
                        " us",
                        t->victim, outage_names[t->outage.kind], work_names[kind], usual_ns / 1000,
                        found_ns / 1000);
    }
}

static void check_counts(const trial *t) {
    dkv_drill *s = t->s;
    uint64_t read = dkv_drill_send(s, t->other, (dkv_request){.op = DKV_OP_TRANSACTION},
                                   "GET $n; GET $a; GET $b; LLEN $q");
    dkv_drill_await(s, read);
    int64_t extra = dkv_drill_number(s, read, 0) - t->done[COUNTS];
    DKV_DRILL_CHECK(s, extra >= 0 && extra <= t->unsure, WRONG_ANSWERS, read,
                    "the counter is off by %" PRId64, extra);
    DKV_DRILL_CHECK(s,
                    dkv_drill_number(s, read, 1) == t->done[TRANSACTS] + t->done[RUNS_SCRIPT] &&
                        dkv_drill_number(s, read, 2) == t->done[TRANSACTS],
                    WRONG_ANSWERS, read, "a transaction has not run exactly once");
    DKV_DRILL_CHECK(s, t->done[POPS] + dkv_drill_number(s, read, 3) == t->done[PUSHES],
                    DELIVERED_TWICE, read, "there are more jobs than pushes");
}

static void finish(trial *t) {
    t->stage = ENDING;
    while (work_for(t, STEP_NS)) continue;
}

/* The clients start one after the other, so the links are open and the keys have found their homes
 * when the measurement begins. */
static void warm_up(trial *t) {
    for (site *at = t->sites; at < t->sites + t->n_sites; at++) {
        for (unsigned kind = 0; kind < (is_faulty(t, at) ? 1 : POPS) && !t->s->is_over; kind++) {
            at->workers[kind].sent_ns = dkv_world_now(t->s->world);
            send_work(t, at, (work)kind);
            finish(t);
        }
    }
    t->stage = BEFORE;
}

void dkv_drill_outage(dkv_drill *s, dkv_outage outage) {
    trial *t = calloc(1, sizeof *t);
    if (!t) {
        s->is_over = true;
        return;
    }
    t->s = s;
    t->outage = outage;
    choose_nodes(t);
    warm_up(t);
    work_for(t, outage.is_early ? THINK_NS : USUAL_NS);
    t->stage = DURING;
    suffer(t);
    t->stage = AFTER;
    work_for(t, RECOVERY_NS);
    finish(t);
    for (unsigned i = 0; i < t->n_sites; i++) dkv_entry_node_del(t->sites[i].node);
    check_counts(t);
    if (t->has_lasted && !outage.is_untimed && !outage.is_early) check_medians(t);
    free(t);
}

/* Half of the outages hit a home. */
static void any_outage(dkv_drill *s) {
    dkv_outage outage = {.kind = (dkv_outage_kind)dkv_drill_roll(s, DKV_OUTAGE_NONE)};
    if (dkv_drill_roll(s, 2)) outage.rank = 1 + (unsigned)dkv_drill_roll(s, 2);
    unsigned level = dkv_node_feature_level(dkv_world_node(s->world, dkv_drill_member(s)));
    dkv_drill_needs(s, dkv_has(level, DKV_FEATURE_SUSPICION));
    if (dkv_drill_needs_three(s)) dkv_drill_outage(s, outage);
}

void dkv_drills_one_fault(dkv_drill *s) {
    dkv_drill_play(s, any_outage);
}

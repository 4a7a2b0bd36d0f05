/* Drills with a Redis client's INCR while nodes are suspected (member/suspicion.c,
 * coordinator/write/leave.c). It must succeed promptly, and count once. */
#include <inttypes.h>

#include "campaign/drills/drill.h"

#define STALL_NS (350 * MS) /* long enough for a suspicion, but a handshake outlasts it */
#define AHEAD_MS 400

typedef struct counter {
    dkv_drill *s;
    uint16_t home, entry;
    int64_t n_sent;
} counter;

static uint64_t increment(counter *c) {
    c->n_sent++;
    return dkv_drill_send_as_redis(c->s, c->entry, (dkv_request){.op = DKV_OP_COMMAND}, "INCR $x");
}

/* Afterwards the links are open, and the entry node forwards to the home. */
static counter begin(dkv_drill *s, int entry) {
    counter c = {s, .home = dkv_drill_home(s, "x", 0)};
    c.entry = c.home;
    dkv_drill_prepare(s, increment(&c));
    c.entry = entry == DKV_SIM_ANY ? dkv_drill_home(s, "x", 2) : (uint16_t)entry;
    dkv_drill_prepare(s, increment(&c));
    return c;
}

/* Lets late messages arrive first. */
static void check_count(const counter *c) {
    dkv_drill_run(c->s, 1000 * MS);
    uint64_t read = dkv_drill_read(c->s, "GET $x");
    int64_t found = dkv_drill_number(c->s, read, 0);
    DKV_DRILL_CHECK(c->s, found == c->n_sent, WRONG_ANSWERS, read,
                    "%" PRId64 " increments have added %" PRId64, c->n_sent, found);
}

/* The first try reaches the home just after the second one has succeeded. */
static void deliver_late(dkv_drill *s) {
    counter c = begin(s, dkv_drill_outsider(s, "x"));
    dkv_world_cut(s->world, c.entry, c.home);
    dkv_drill_expect_prompt(s, increment(&c));
    dkv_world_heal(s->world);
    check_count(&c);
}

static dkv_version version_at_home(const counter *c) {
    char key[DKV_DRILL_KEY_BYTES];
    dkv_store_entry entry = {0};
    dkv_store_peek(dkv_node_store(dkv_world_node(c->s->world, c->home)),
                   dkv_hash_key(0, dkv_drill_key(c->s, "x", key)), &entry);
    return entry.version;
}

/* The home's clock is ahead by more than a short fence. It hangs in the middle of a round. */
static void hang_with_fast_clock(dkv_drill *s) {
    dkv_world_skew(s->world, dkv_drill_home(s, "x", 0), AHEAD_MS);
    dkv_drill_run(s, 2000 * MS);
    counter c = begin(s, dkv_drill_outsider(s, "x"));
    dkv_version before = version_at_home(&c);
    uint64_t op = increment(&c);
    while (!dkv_version_cmp(version_at_home(&c), before) && dkv_drill_creep(s, op)) continue;
    dkv_world_pause(s->world, c.home);
    dkv_drill_expect_prompt(s, op);
    dkv_world_resume(s->world, c.home);
    dkv_world_skew(s->world, c.home, 0);
    check_count(&c);
}

/* The entry node has to open its links again, while all other replicas stall. */
static void suspect_everybody(dkv_drill *s) {
    counter c = begin(s, DKV_SIM_ANY);
    dkv_drill_run(s, 100 * MS);
    for (unsigned k = 0; k < dkv_ring_replication(dkv_world_ring(s->world)); k++) {
        uint16_t m = dkv_drill_replicas(s, "x")[k];
        if (m == c.entry) continue;
        dkv_world_pause(s->world, m);
        dkv_world_firewall(s->world, m, true);
        dkv_world_firewall(s->world, m, false);
    }
    dkv_drill_run(s, 10 * MS);
    /* A GET opens all links at once. */
    uint64_t read = dkv_drill_send_as_redis(s, c.entry, (dkv_request){.op = DKV_OP_GET}, "$x");
    dkv_drill_run(s, STALL_NS);
    uint64_t op = increment(&c);
    dkv_drill_run(s, 50 * MS);
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) dkv_world_resume(s->world, m);
    dkv_drill_expect_prompt(s, read);
    dkv_drill_expect_prompt(s, op);
    check_count(&c);
}

void dkv_drills_suspicion(dkv_drill *s) {
    /* An early horizon would end the doubts (coordinator/outcome/doubt.h, rule 6). */
    if (!dkv_drill_hides_faults(s) || s->c->forget_ms != DKV_FORGET_NEVER) return;
    dkv_drill_play(s, deliver_late);
    dkv_drill_play(s, hang_with_fast_clock);
    dkv_drill_play(s, suspect_everybody);
}

/* Drills with transactions whose keys or clients are spread over the nodes
 * (transaction/transaction.h, rules 24 to 27). */
#include <inttypes.h>
#include <stdio.h>

#include "campaign/drills/drill.h"
#include "coordinator/edit/steps.h"

#define TEXT_BYTES 64u
#define BODIES 8u
#define BURSTS 12u
#define REPLY_DELAY_US 10000u /* from a home, at most; a prompt reply would end a second copy */
#define ROUNDS 2u
#define BURST 8u
#define NAMES_MAX 64u /* to try for a key with certain replicas */
#define DELAY_US 80000u

static uint64_t transact(dkv_drill *s, uint16_t via, const char *text) {
    return dkv_drill_send_as_redis(s, via, (dkv_request){.op = DKV_OP_TRANSACTION}, text);
}

static void command(dkv_drill *s, uint16_t via, const char *text) {
    dkv_drill_prepare(s,
                      dkv_drill_send_as_redis(s, via, (dkv_request){.op = DKV_OP_COMMAND}, text));
}

static void increment(dkv_drill *s, uint16_t via, const char *name) {
    char text[TEXT_BYTES];
    snprintf(text, sizeof text, "INCR $%s", name);
    command(s, via, text);
}

/* Leaves the key without a value, which a bundle would need in memory, and without a ballot, which
 * would turn puts into rounds. */
static void open_links(dkv_drill *s, uint16_t via, const char *name) {
    char key[TEXT_BYTES];
    snprintf(key, sizeof key, "$%s", name);
    dkv_drill_prepare(
        s, dkv_drill_send(s, via, (dkv_request){.op = DKV_OP_DELETE, .level = DKV_LEVEL_ALL}, key));
}

static uint64_t put_seven(dkv_drill *s, uint16_t via, dkv_level level) {
    return dkv_drill_send(s, via, (dkv_request){DKV_OP_PUT, level, .value = dkv_slice_of("7")},
                          "$x");
}

static void note_holder(void *user, size_t key, int err, const dkv_record *record) {
    (void)key;
    if (!err && dkv_type_is_lock(record->type)) *(dkv_version *)user = dkv_unfinished_id(record);
}

/* The attempt whose lock the node stores for this key, or none. */
static dkv_version holder_at(const dkv_drill *s, uint16_t node, const char *name) {
    char key[DKV_DRILL_KEY_BYTES];
    dkv_version id = {0};
    dkv_world_look(s->world, node, dkv_hash_key(0, dkv_drill_key(s, name, key)), note_holder, &id);
    return id;
}

static bool is_replica(const dkv_drill *s, uint16_t node, const char *name) {
    const uint16_t *list = dkv_drill_replicas(s, name);
    return list[0] == node || list[1] == node || list[2] == node;
}

/* Afterwards the time on the node's disk covers promises, so it can send bundles. */
static void prepare_promises(dkv_drill *s, uint16_t node) {
    char name[8] = "w";
    for (unsigned i = 0; i < NAMES_MAX && !is_replica(s, node, name); i++)
        snprintf(name, sizeof name, "w%u", i);
    increment(s, node, name);
}

/* A worker polls a hot queue, and reads keys that were written without its coordinator. */
static void read_behind_memos(dkv_drill *s) {
    uint16_t via = dkv_drill_member(s);
    for (unsigned i = 0; i < BODIES; i++) {
        char name[8], text[TEXT_BYTES];
        snprintf(name, sizeof name, "body%u", i);
        snprintf(text, sizeof text, "GET $%s; LPOP $q", name);
        increment(s, via, name);
        uint64_t op = transact(s, via, text);
        dkv_drill_prepare(s, op);
        DKV_DRILL_CHECK(s, dkv_drill_number(s, op, 0) == 1, NOT_SERIAL, op,
                        "a transaction has missed a confirmed write");
    }
}

/* Several nodes begin on the same new keys, collide, and send their transactions home. */
static void collide(dkv_drill *s) {
    uint64_t ops[BURST];
    for (unsigned i = 0; i < BURST; i++) {
        uint16_t via = dkv_drill_member(s), home = dkv_drill_home(s, i % 2 ? "x" : "y", 0);
        uint32_t delay_us = (uint32_t)dkv_drill_roll(s, REPLY_DELAY_US);
        if (via != home)
            dkv_world_slow_path(s->world, home, via,
                                &(dkv_path){.latency = {delay_us, delay_us, false}});
        ops[i] = transact(s, via, "INCR $x; INCR $y");
    }
    for (unsigned i = 0; i < BURST; i++) dkv_drill_prepare(s, ops[i]);
    uint64_t read = dkv_drill_read(s, "GET $x");
    int64_t found = dkv_drill_number(s, read, 0);
    DKV_DRILL_CHECK(s, found == BURST, NOT_SERIAL, read, "%u transactions have added %" PRId64,
                    BURST, found);
}

/* One replica misses the bundle with a forwarded lock, and replaces that lock with a put.
 * The attempt must not lock the key again (coordinator/gather.h, rule 5). */
static void overwrite_guest(dkv_drill *s) {
    uint16_t via = (uint16_t)dkv_drill_outsider(s, "x"), home = dkv_drill_home(s, "x", 0),
             taker = dkv_drill_home(s, "x", 1), third = dkv_drill_home(s, "x", 2);
    open_links(s, home, "x");
    open_links(s, third, "x");
    prepare_promises(s, home);
    uint64_t n_bundles = dkv_world_counts(s->world).bundles;
    dkv_world_cut(s->world, home, third);
    uint64_t op = transact(s, via, "INCR $x");
    while (!holder_at(s, taker, "x").hlc && dkv_drill_creep(s, op)) continue;
    dkv_version first = holder_at(s, taker, "x");
    dkv_drill_run(s, 50 * MS);
    bool is_bundled =
        dkv_world_counts(s->world).bundles > n_bundles && first.hlc && !holder_at(s, home, "x").hlc;
    bool is_replaced = false;
    put_seven(s, third, DKV_LEVEL_ONE);
    while (dkv_drill_creep(s, op)) {
        bool is_locked = !dkv_version_cmp(holder_at(s, taker, "x"), first);
        DKV_DRILL_CHECK(s, !(is_bundled && is_replaced && is_locked), REPEATED_WRITE, op,
                        "an attempt has locked a key twice");
        is_replaced |= !is_locked;
    }
}

/* Finds a key that `via` holds together with a node that lacks $x. Returns that node, or -1. */
static int find_other_set(const dkv_drill *s, uint16_t via, char name[8]) {
    for (unsigned i = 0; i < NAMES_MAX; i++) {
        snprintf(name, 8, "y%u", i);
        for (unsigned k = 0; k < 3 && is_replica(s, via, name); k++) {
            uint16_t node = dkv_drill_replicas(s, name)[k];
            if (!is_replica(s, node, "x")) return node;
        }
    }
    return -1;
}

/* A transaction reads $x in one bundle, and locks a key in another one, which is delayed. It must
 * see a put of $x that is confirmed while most replicas still lack the lock. */
static void write_between_bundles(dkv_drill *s) {
    char name[8], text[TEXT_BYTES];
    uint16_t via = dkv_drill_home(s, "x", 0);
    int far = find_other_set(s, via, name);
    if (far < 0) return; /* the node's team is complete, and stands in for no other one */
    open_links(s, via, name);
    /* After its restart, a node's first round with a peer waits for RETURNED. */
    snprintf(text, sizeof text, "LPOP $%s", name);
    command(s, via, text);
    open_links(s, via, "x");
    command(s, via, "LPOP $x");
    prepare_promises(s, via);
    dkv_world_slow_path(s->world, via, (uint16_t)far,
                        &(dkv_path){.latency = {DELAY_US, DELAY_US, false}});
    /* With a write that may change nothing, the attempt runs on guesses first. */
    snprintf(text, sizeof text, "GET $x; LPOP $x; INCR $%s", name);
    uint64_t op = transact(s, via, text);
    dkv_drill_run(s, 30 * MS);
    dkv_drill_prepare(s, put_seven(s, via, DKV_LEVEL_QUORUM));
    bool is_early =
        dkv_drill_op(s, op)->answered_ns < 0 && !holder_at(s, via, name).hlc &&
        !holder_at(s, (uint16_t)far, name).hlc &&
        dkv_world_now(s->world) - dkv_drill_op(s, op)->invoked_ns < DELAY_US * (MS / 1000);
    dkv_drill_prepare(s, op);
    DKV_DRILL_CHECK(s, !is_early || dkv_drill_number(s, op, 0) == 7, NOT_SERIAL, op,
                    "a transaction has missed a write that came before its lock");
}

void dkv_drills_spread(dkv_drill *s) {
    const dkv_cluster_map *map = dkv_world_map(s->world);
    bool has_outsiders = map->n_members > map->replication, has_three = map->replication == 3;
    if (has_outsiders) dkv_drill_play(s, read_behind_memos);
    if (!dkv_drill_hides_faults(s)) return;
    for (unsigned i = 0; i < ROUNDS && has_outsiders && has_three; i++) {
        dkv_drill_play(s, write_between_bundles);
        dkv_drill_run(s, 2000 * MS); /* until no node counts as slow */
        dkv_drill_play(s, overwrite_guest);
    }
    for (unsigned i = 0; i < BURSTS; i++) dkv_drill_play(s, collide);
}

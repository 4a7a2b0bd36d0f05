/* Drills in which a Redis client reads at a replica that has missed a confirmed write, or one
 * that another client has read (coordinator/read/read_fresh.c, coordinator/lease/leases.h). */
#include "base/err.h"
#include "campaign/drills/drill.h"

#define READS 12u /* enough for leases */
#define RIVALS 3u /* kinds of reads that compete with a holder */
#define READ_NS (20 * MS)
#define ISOLATED_NS (700 * MS) /* the other nodes are suspected by then, but not DOWN */

/* Each replaces the value 1. As with `plain_write: quorum`, they wait for a majority and for
 * leases. By default, they would also wait briefly for the reader, and hide most of a lease. */
static const struct {
    dkv_op op;
    const char *text;
} writes[] = {{DKV_OP_PUT, "$x"},
              {DKV_OP_DELETE, "$x"},
              {DKV_OP_COMMAND, "INCR $x"},
              {DKV_OP_TRANSACTION, "INCR $x"},
              {DKV_OP_TRANSACTION, "DEL $x"}};

#define WRITES (sizeof writes / sizeof *writes)

static uint64_t send_get(dkv_drill *s, uint16_t via) {
    return dkv_drill_send_as_redis(s, via, (dkv_request){.op = DKV_OP_GET}, "$x");
}

/* Also opens the links of this node. */
static void put_old_value(dkv_drill *s, uint16_t via) {
    dkv_request form = {.op = DKV_OP_PUT, .level = DKV_LEVEL_ALL, .value = dkv_slice_of("1")};
    dkv_drill_prepare(s, dkv_drill_send(s, via, form, "$x"));
}

static void replace_value(dkv_drill *s, uint16_t via, size_t kind) {
    dkv_request form = {.op = writes[kind].op, .level = DKV_LEVEL_QUORUM, .local.waits_long = true};
    if (form.op == DKV_OP_PUT) form.value = dkv_slice_of("2");
    form.local.stays = form.op == DKV_OP_TRANSACTION;
    uint64_t op = dkv_drill_send(s, via, form, writes[kind].text);
    /* Some worlds turn transactions into large requests, whose waits have no limit. */
    if (dkv_drill_op(s, op)->request.peer.weight != DKV_WEIGHT_HEAVY)
        dkv_drill_expect_prompt(s, op);
    dkv_drill_prepare(s, op);
}

static void expect_fresh(dkv_drill *s, uint64_t read) {
    dkv_drill_expect_prompt(s, read);
    DKV_DRILL_CHECK(s, !dkv_slice_eq(dkv_drill_op(s, read)->result.value, dkv_slice_of("1")),
                    STALE_READ, read, "a GET has missed a confirmed write");
}

/* The reader holds leases when the writer loses its link to it. Each drill has the next write. */
static void write_past_holder(dkv_drill *s) {
    uint16_t writer = dkv_drill_home(s, "x", 0), reader = dkv_drill_home(s, "x", 2);
    put_old_value(s, writer);
    for (unsigned i = 0; i < READS && dkv_drill_run(s, READ_NS); i++) send_get(s, reader);
    dkv_world_cut(s->world, writer, reader);
    replace_value(s, writer, s->number % WRITES);
    expect_fresh(s, send_get(s, reader));
}

/* A node that only suspects the others waits for them, instead of answering alone. */
static void read_in_isolation(dkv_drill *s) {
    uint16_t writer = dkv_drill_home(s, "x", 0), reader = dkv_drill_home(s, "x", 2);
    put_old_value(s, reader);
    put_old_value(s, writer);
    dkv_drill_isolate(s, reader);
    replace_value(s, writer, 0);
    uint64_t read = send_get(s, reader);
    dkv_drill_run(s, ISOLATED_NS);
    dkv_world_heal(s->world);
    expect_fresh(s, read);
}

static uint64_t send_query(dkv_drill *s, int via) {
    dkv_request form = {.op = DKV_OP_QUERY, .level = DKV_LEVEL_QUORUM};
    return dkv_drill_send(s, via, form, "GET $x");
}

/* A linearizable read that does not go to the holder: a query, a get, or a refused write. */
static uint64_t send_rival_read(dkv_drill *s, uint16_t replica) {
    int outsider = dkv_drill_outsider(s, "x");
    dkv_request get = {.op = DKV_OP_GET, .level = DKV_LEVEL_QUORUM};
    dkv_request unchanged = {.op = DKV_OP_COMMAND, .level = DKV_LEVEL_QUORUM};
    switch (s->number % RIVALS) {
    case 0: return send_query(s, replica);
    case 1: return dkv_drill_send(s, outsider == DKV_SIM_ANY ? replica : outsider, get, "$x");
    default: return dkv_drill_send(s, replica, unchanged, "GETEX $x");
    }
}

static bool shows_new_value(const dkv_drill *s, uint64_t read) {
    const dkv_sim_op *op = dkv_drill_op(s, read);
    if (op->request.op == DKV_OP_GET) return dkv_slice_eq(op->result.value, dkv_slice_of("2"));
    return dkv_drill_number(s, read, 0) == 2;
}

/* The holder answers queries alone when it is cut off. A write reaches the other replicas, and
 * waits for its leases to end. Meanwhile a read finds the new value there. */
static void show_past_holder(dkv_drill *s) {
    uint16_t writer = dkv_drill_home(s, "x", 1), holder = dkv_drill_home(s, "x", 2);
    uint16_t reader = dkv_drill_home(s, "x", 0);
    dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .value = dkv_slice_of("2")};
    put_old_value(s, writer);
    dkv_drill_prepare(s, send_rival_read(s, reader));
    for (unsigned i = 0; i < READS && dkv_drill_run(s, READ_NS); i++) send_query(s, holder);
    dkv_drill_isolate(s, holder);
    uint64_t write = dkv_drill_send(s, writer, put, "$x");
    dkv_drill_run(s, READ_NS);
    uint64_t first = send_rival_read(s, reader);
    dkv_drill_expect_prompt(s, first);
    uint64_t second = send_query(s, holder);
    dkv_drill_run(s, READ_NS);
    dkv_world_heal(s->world);
    dkv_drill_await(s, write);
    if (!dkv_drill_await(s, second) || dkv_drill_op(s, second)->result.err) return;
    DKV_DRILL_CHECK(s, !shows_new_value(s, first) || shows_new_value(s, second), READ_ORDER, second,
                    "a holder of leases has missed a value that another read has returned");
}

void dkv_drills_fresh(dkv_drill *s) {
    if (!dkv_drill_hides_faults(s)) return;
    for (size_t i = 0; i < WRITES; i++) dkv_drill_play(s, write_past_holder);
    dkv_drill_play(s, read_in_isolation);
    for (unsigned i = 0; i < RIVALS; i++) dkv_drill_play(s, show_past_holder);
}

/* Drills in which a Redis client reads at a replica that has missed a confirmed write
 * (coordinator/read/read_fresh.c, coordinator/lease/leases.h). */
#include "base/err.h"
#include "campaign/drills/drill.h"

#define READS 12u /* enough for leases */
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

void dkv_drills_fresh(dkv_drill *s) {
    if (!dkv_drill_hides_faults(s)) return;
    for (size_t i = 0; i < WRITES; i++) dkv_drill_play(s, write_past_holder);
    dkv_drill_play(s, read_in_isolation);
}

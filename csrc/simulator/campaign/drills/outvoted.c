/* The owner of a key is cut off from its other replicas, which go on writing. dkv's client reaches
 * all of them, and its default gets must see these writes (model/partial.h). */
#include "base/err.h"
#include "campaign/drills/drill.h"

#define CLIENT 900u
#define GETS 20u
#define PAUSE_NS (400 * MS) /* GETS times this is enough for the owner to notice */
#define UNUSED_NS (2000 * MS)

/* Returns the operation when it has ended, unless the drill is over. */
static uint64_t get(dkv_drill *s) {
    char key[DKV_DRILL_KEY_BYTES];
    dkv_request asked = {.op = DKV_OP_GET, .key = dkv_drill_key(s, "x", key)};
    uint64_t op = NO_OP;
    if (s->is_over) return op;
    dkv_drill_goes_on_if(s, !dkv_world_submit(s->world, CLIENT, DKV_SIM_ANY, &asked, &op));
    dkv_drill_await(s, op);
    return op;
}

static void change(dkv_drill *s, uint16_t via, dkv_level level, const char *value) {
    dkv_request form = {.op = value ? DKV_OP_PUT : DKV_OP_DELETE, .level = level};
    if (value) form.value = dkv_slice_of(value);
    dkv_drill_prepare(s, dkv_drill_send(s, via, form, "$x"));
}

static void read_past_owner(dkv_drill *s) {
    const uint16_t *replicas = dkv_drill_replicas(s, "x");
    uint16_t owner = replicas[0], writer = replicas[1];
    const char *later = s->number % 2 ? "2" : NULL;
    change(s, writer, DKV_LEVEL_ALL, "1");
    dkv_drill_run(s, UNUSED_NS);
    replicas = dkv_drill_replicas(s, "x");
    for (unsigned k = 1; k < dkv_ring_replication(dkv_world_ring(s->world)); k++) {
        dkv_world_cut(s->world, owner, replicas[k]);
        dkv_world_cut(s->world, replicas[k], owner);
    }
    change(s, writer, DKV_LEVEL_QUORUM, later);
    for (unsigned i = 0; i < GETS && dkv_drill_run(s, PAUSE_NS); i++) get(s);
    uint64_t op = get(s);
    if (s->is_over) return;
    const dkv_sim_result *found = &dkv_drill_op(s, op)->result;
    bool is_later = later ? !found->err && dkv_slice_eq(found->value, dkv_slice_of(later))
                          : found->err == DKV_ERR_NOT_FOUND;
    DKV_DRILL_CHECK(s, is_later, STALE_READ, op, "a get has believed an owner that is cut off");
}

void dkv_drills_outvoted(dkv_drill *s) {
    if (!dkv_drill_hides_faults(s)) return;
    dkv_drill_play(s, read_past_owner);
    dkv_drill_play(s, read_past_owner);
}

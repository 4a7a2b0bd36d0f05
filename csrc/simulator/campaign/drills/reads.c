/* Drills with a replica that has missed a write at QUORUM, and does not know it. */
#include "base/err.h"
#include "campaign/drills/drill.h"
#include "heal/heal.h"

static uint64_t put(dkv_drill *s, uint16_t via, dkv_level level, const char *value) {
    dkv_request form = {.op = DKV_OP_PUT, .level = level, .value = dkv_slice_of(value)};
    return dkv_drill_send(s, via, form, "$x");
}

/* Although queries may ask one replica, those after WATCH see the write. */
static void read_after_watch(dkv_drill *s) {
    if (!dkv_drill_needs_three(s)) return;
    uint16_t writer = dkv_drill_replicas(s, "x")[0], reader = dkv_drill_replicas(s, "x")[1];
    char watched[DKV_DRILL_KEY_BYTES], key[DKV_DRILL_KEY_BYTES];
    dkv_drill_key(s, "watched", watched);
    dkv_drill_key(s, "x", key);
    dkv_drill_prepare(s, put(s, writer, DKV_LEVEL_ALL, "1"));
    dkv_drill_client who = dkv_drill_connect(s, reader);
    if (!s->is_over) dkv_entry_node_policy(who.node)->trusts_one = true;
    if (!s->is_over) DKV_SEND(who.c, "WATCH", watched);
    s->is_over |= !dkv_drill_is_answered(s, who, 5000 * MS, NULL);
    dkv_world_cut(s->world, writer, reader);
    if (dkv_drill_prepare(s, put(s, writer, DKV_LEVEL_QUORUM, "22")))
        DKV_SEND(who.c, "STRLEN", key);
    dkv_answer len;
    if (dkv_drill_is_answered(s, who, 5000 * MS, &len)) {
        DKV_DRILL_CHECK(s, len.kind == DKV_ANSWER_ERROR || len.number == 2, STALE_READ,
                        dkv_connection_last_op(who.c), "a query after WATCH has missed a write");
    }
    dkv_entry_node_del(who.node);
}

static void note_record(void *user, size_t key, int err, const dkv_record *record) {
    (void)key;
    (void)record;
    *(bool *)user = err == DKV_OK;
}

/* The writer hangs with its hint. A read finds the difference while the record is fresh, so the
 * two other replicas mend it after their rest (heal.h, invariant 6). */
static void lose_hint(dkv_drill *s) {
    if (!dkv_drill_needs_three(s)) return;
    char text[DKV_DRILL_KEY_BYTES];
    dkv_key_hash hash = dkv_hash_key(0, dkv_drill_key(s, "x", text));
    uint16_t reader = dkv_drill_replicas(s, "x")[0], writer = dkv_drill_replicas(s, "x")[2];
    dkv_request get = {.op = DKV_OP_GET, .level = DKV_LEVEL_ALL, .failover = true};
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) { /* these open the links */
        dkv_drill_await(s, dkv_drill_send(s, m, get, "$x"));
    }
    dkv_drill_run(s, dkv_ns_of_ms(2 * DKV_HEAL_REST_MS));
    dkv_world_cut(s->world, writer, reader);
    if (!dkv_drill_prepare(s, put(s, writer, DKV_LEVEL_QUORUM, "1"))) return;
    dkv_world_pause(s->world, writer);
    get.level = DKV_LEVEL_ONE;
    uint64_t read = dkv_drill_send(s, reader, get, "$x");
    dkv_drill_prepare(s, read);
    dkv_drill_run(s, dkv_ns_of_ms(DKV_HEAL_REST_MS + 2 * DKV_HEAL_FRESH_MS));
    bool has_record = false;
    dkv_world_look(s->world, reader, hash, note_record, &has_record);
    dkv_world_resume(s->world, writer);
    DKV_DRILL_CHECK(s, has_record, NOT_CONVERGED, read, "the reader still lacks what it has read");
}

void dkv_drills_reads(dkv_drill *s) {
    dkv_drill_play(s, lose_hint);
    dkv_drill_play(s, read_after_watch);
}

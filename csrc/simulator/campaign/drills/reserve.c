/* A drill with a worker whose nodes are full (model/use.h, redis/requests/allowance.h). */
#include "base/err.h"
#include "campaign/drills/drill.h"

#define ANSWER_NS (5000 * MS)
#define ENTRY_BYTES 35u  /* less than an entry takes, and more than the reserve counts for it */
#define SPARE_ENTRIES 2u /* so that even a tiny index has a reserve */

static void fill_indexes(dkv_drill *s) {
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        uint64_t entries = dkv_store_index_entries(dkv_node_store(dkv_world_node(s->world, m)));
        dkv_world_limit_index(s->world, m, (entries + SPARE_ENTRIES) * ENTRY_BYTES);
    }
}

static bool pops_job(dkv_drill *s, dkv_drill_client worker) {
    char key[DKV_DRILL_KEY_BYTES];
    dkv_answer job;
    dkv_drill_key(s, "queue", key);
    DKV_SEND(worker.c, "LPOP", key);
    return dkv_drill_is_answered(s, worker, ANSWER_NS, &job) && job.kind == DKV_ANSWER_BYTES;
}

/* Writes to a new hash. Returns the error of that request. */
static int note_job(dkv_drill *s, dkv_drill_client worker) {
    char key[DKV_DRILL_KEY_BYTES];
    dkv_drill_key(s, "taken", key);
    DKV_SEND(worker.c, "HSET", key, "a", "1");
    if (!dkv_drill_is_answered(s, worker, ANSWER_NS, NULL)) return DKV_ERR_DEADLINE;
    return dkv_drill_op(s, dkv_connection_last_op(worker.c))->result.err;
}

static void work(dkv_drill *s, dkv_drill_client worker) {
    if (!dkv_drill_goes_on_if(s, note_job(s, worker) == DKV_ERR_NO_MEMORY)) return;
    bool has_job = pops_job(s, worker);
    DKV_DRILL_CHECK(s, has_job || !s->c->is_calm, STAYS_FULL, dkv_connection_last_op(worker.c),
                    "a worker cannot pop a job, although the indexes have their reserve");
    if (!dkv_drill_goes_on_if(s, has_job)) return;
    int err = note_job(s, worker);
    DKV_DRILL_CHECK(s, !err || (err != DKV_ERR_NO_MEMORY && !s->c->is_calm), STAYS_FULL,
                    dkv_connection_last_op(worker.c),
                    "a worker has popped a job, and cannot note it: %s", dkv_err_name(err));
}

/* Full indexes refuse a new hash, unless the worker has just popped the job that it notes there. */
static void note_after_pop(dkv_drill *s) {
    uint16_t via = dkv_drill_member(s);
    dkv_request push = {.op = DKV_OP_COMMAND, .level = DKV_LEVEL_ALL};
    if (!dkv_drill_prepare(s, dkv_drill_send(s, via, push, "RPUSH $queue a"))) return;
    fill_indexes(s);
    dkv_drill_client worker = dkv_drill_connect(s, via);
    if (!s->is_over) work(s, worker);
    dkv_entry_node_del(worker.node);
    dkv_drill_free_indexes(s);
}

void dkv_drills_reserve(dkv_drill *s) {
    dkv_drill_play(s, note_after_pop);
}

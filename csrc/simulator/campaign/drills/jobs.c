/* A worker takes jobs whose answers are long, alone or together. Meanwhile another node dies, or
 * any node stalls. The worker stays connected, so it must get every job that leaves the queue. */
#include <inttypes.h>

#include "campaign/drills/drill.h"

#define ROUNDS 2u
#define JOBS_BYTES 70000u /* of all jobs together */
#define GROUP_JOBS 4u
#define STALL_MIN_NS (3000 * MS)
#define STALL_MAX_NS (35000 * MS)
#define ANSWER_NS (60000 * MS)

typedef enum manner { POPS, BLOCKS, TRANSACTS, GROUPS, MANNERS } manner;

/* Notices the first record that carries a pop or its commit. */
typedef struct lookout {
    dkv_sim_observer former;
    int coordinator; /* its sender; -1: none yet */
} lookout;

static void note_record(void *user, uint16_t from, uint16_t to, const dkv_message *message) {
    lookout *l = user;
    if (message->kind == DKV_MSG_APPLY && l->coordinator < 0 &&
        (message->terms.receipts.len || message->apply.type == DKV_TYPE_COMMIT))
        l->coordinator = from;
    if (l->former.message) l->former.message(l->former.user, from, to, message);
}

static void push(dkv_drill *s, unsigned n_jobs) {
    static const uint8_t job[JOBS_BYTES];
    char key[DKV_DRILL_KEY_BYTES];
    dkv_slice words[2 + GROUP_JOBS] = {dkv_slice_of("RPUSH"), dkv_drill_key(s, "q", key)};
    for (unsigned i = 0; i < n_jobs; i++) words[2 + i] = (dkv_slice){job, sizeof job / n_jobs};
    dkv_drill_client producer = dkv_drill_connect(s, dkv_drill_member(s));
    dkv_answer length = {0};
    if (!s->is_over) dkv_connection_send_args(producer.c, (dkv_args){words, 2 + n_jobs});
    dkv_drill_is_answered(s, producer, ANSWER_NS, &length);
    dkv_drill_goes_on_if(s, length.kind == DKV_ANSWER_INTEGER);
    dkv_entry_node_del(producer.node);
}

static void send_pop(const dkv_drill *s, dkv_connection *c, manner how) {
    char queue[DKV_DRILL_KEY_BYTES], counter[DKV_DRILL_KEY_BYTES];
    dkv_drill_key(s, "q", queue);
    dkv_drill_key(s, "taken", counter);
    if (how == POPS) {
        DKV_SEND(c, "LPOP", queue);
    } else if (how == BLOCKS) {
        DKV_SEND(c, "BLPOP", queue, "0");
    } else {
        DKV_SEND(c, "MULTI");
        DKV_SEND(c, "INCR", counter);
        DKV_SEND(c, "LPOP", queue);
        DKV_SEND(c, "EXEC");
    }
}

/* Lets the worker run until it has all answers, or the lookout, if any, has seen its record. */
static void work(dkv_drill *s, dkv_drill_client worker, const lookout *l) {
    int64_t end_ns = dkv_world_now(s->world) + ANSWER_NS;
    while (!s->is_over && !dkv_connection_answers(worker.c) && !(l && l->coordinator >= 0)) {
        s->is_over = dkv_entry_node_step(worker.node) != 0;
        uint64_t op = dkv_connection_last_op(worker.c);
        if (!dkv_drill_creep(s, op)) dkv_drill_run(s, MS);
        DKV_DRILL_CHECK(s, dkv_world_now(s->world) < end_ns, NOT_WOKEN, op, "the worker hangs");
    }
}

/* Often the links break meanwhile, so that no answer waits for the node when it goes on. */
static void stall(dkv_drill *s, uint16_t node) {
    bool breaks = dkv_drill_roll(s, 2);
    dkv_world_pause(s->world, node);
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        if (!breaks || m == node) continue;
        dkv_world_firewall(s->world, m, true);
        dkv_world_firewall(s->world, m, false);
    }
    dkv_drill_run(s, STALL_MIN_NS + (int64_t)dkv_drill_roll(s, STALL_MAX_NS - STALL_MIN_NS));
    dkv_world_resume(s->world, node);
}

static int64_t count_jobs(dkv_drill *s, dkv_connection *c) {
    int64_t n = 0;
    while (!s->is_over && dkv_connection_answers(c)) {
        dkv_slice list;
        dkv_fate fate = dkv_connection_take(c, &list);
        while (list.len) {
            dkv_slice bytes = dkv_answers_next(&list).bytes;
            DKV_DRILL_CHECK(s, fate != DKV_FATE_UNKNOWN, NEEDLESS_UNKNOWN,
                            dkv_connection_last_op(c), "a worker has got %.*s", (int)bytes.len,
                            (const char *)bytes.data);
            n += bytes.len >= JOBS_BYTES / GROUP_JOBS;
        }
    }
    return n;
}

static void take_jobs(dkv_drill *s) {
    manner how = (manner)dkv_drill_roll(s, MANNERS);
    unsigned n_jobs = how == GROUPS ? GROUP_JOBS : 1;
    uint16_t own = dkv_drill_member(s);
    push(s, n_jobs);
    dkv_drill_client worker = dkv_drill_connect(s, own);
    for (unsigned i = 0; i < n_jobs && !s->is_over; i++) send_pop(s, worker.c, how);
    lookout l = {.coordinator = -1};
    l.former = dkv_world_observe(s->world, &(dkv_sim_observer){&l, .message = note_record});
    work(s, worker, &l);
    dkv_world_observe(s->world, &l.former);
    uint16_t victim = l.coordinator >= 0 && dkv_drill_roll(s, 3) ? (uint16_t)l.coordinator : own;
    bool dies = victim != own && dkv_drill_roll(s, 4);
    if (dies) {
        dkv_world_kill(s->world, victim);
    } else {
        stall(s, victim);
    }
    work(s, worker, NULL);
    int64_t n = count_jobs(s, worker.c);
    dkv_entry_node_del(worker.node);
    int err = dies ? dkv_world_start(s->world, victim) : 0;
    DKV_DRILL_CHECK(s, !err, FALSE_ALARM, NO_OP, "node %u does not start", victim);
    uint64_t read = dkv_drill_read(s, "LLEN $q");
    n += dkv_drill_number(s, read, 0);
    DKV_DRILL_CHECK(s, n >= n_jobs, LOST_JOB, read, "%" PRId64 " of %u jobs are left", n, n_jobs);
    DKV_DRILL_CHECK(s, n <= n_jobs, DELIVERED_TWICE, read, "%u jobs became %" PRId64, n_jobs, n);
}

/* Other clusters have no such promise: one failure leaves no majority, or their nodes forget
 * deletions, and with them the history of an empty queue, within a stall. */
void dkv_drills_jobs(dkv_drill *s) {
    bool remembers = s->c->forget_ms == DKV_FORGET_NEVER || has_part(s->c, DKV_PART_EXPIRY_DRILLS);
    if (!remembers || dkv_ring_replication(dkv_world_ring(s->world)) < 3) return;
    for (unsigned i = 0; i < ROUNDS; i++) dkv_drill_play(s, take_jobs);
}

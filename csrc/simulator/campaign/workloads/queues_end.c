/* Ends the work on the queues (queues.h) when the replicas are identical again. First the consumers
 * that have slept through the faults must get the jobs that are there. Then all consumers sleep,
 * and each gets a new job, long before a refresh (model/wait.h) would hide a fault. At last, an
 * audit reads each queue. */
#include "base/err.h"
#include "campaign/campaign_state.h"
#include "campaign/workloads/queues_state.h"

#define PROMPT_NS (4000 * MS) /* for all consumers of a node, one after the other */
#define STEP_NS (50 * MS)
/* A request may wait DKV_HEAVY_MS for a lock that lost replicas leave undecided. The rest is far
 * more than the deadlines of all other requests of a step. */
#define ANSWER_NS ((DKV_HEAVY_MS + 60000) * MS)
/* Audits are half a second apart, and a node gives up unreadable records after a minute. */
#define AUDITS_MAX 240u

#define EACH_CONSUMER(one, qs)                                                                     \
    for (queue_client *one = (qs)->clients + QUEUE_PRODUCERS; one < (qs)->clients + QUEUE_CLIENTS; \
         one++)

bool dkv_queues_wait_for_quiet(campaign *c, int *err, dkv_violation *out) {
    int64_t end_ns = dkv_world_now(c->world) + ANSWER_NS;
    while (!dkv_queues_are_quiet(c->queues)) {
        if (dkv_world_now(c->world) >= end_ns) {
            return dkv_check_fail(out, DKV_RULE_WRONG_ANSWERS, dkv_world_ops(c->world) - 1, NO_OP,
                                  "a session does not end its command");
        }
        if (!dkv_campaign_advance(c, 1, false, err, out)) return false;
    }
    return true;
}

/* Lets the first producer perform a step. It does nothing if it finds no node. */
static bool perform(campaign *c, job_queue *q, queue_entry entry, int *err, dkv_violation *out) {
    queue_client *producer = c->queues->clients;
    dkv_queues_hang_up(c->queues, producer);
    for (unsigned left = 100; left && !producer->is_busy; left--) {
        dkv_queues_begin(c->queues, producer, q, entry, NULL);
    }
    return dkv_queues_wait_for_quiet(c, err, out);
}

/* Afterwards q->audit tells whether it has succeeded. It must if the cluster is healed. */
static bool audit(campaign *c, job_queue *q, bool is_healed, int *err, dkv_violation *out) {
    for (unsigned left = is_healed ? AUDITS_MAX : 1;; left--) {
        q->audit = (queue_entry){0};
        if (!perform(c, q, (queue_entry){.verb = QUEUE_AUDIT}, err, out)) return false;
        if (q->audit.fate == DKV_FATE_ANSWERED || !is_healed) return true;
        if (!left) {
            return dkv_check_fail(out, DKV_RULE_UNAVAILABLE, q->audit.op, NO_OP,
                                  "queue %u cannot be read", q->number);
        }
        if (!dkv_campaign_advance(c, 500 * MS, false, err, out)) return false;
    }
}

static bool has_job_for(const job_queue *q, const queue_entry *pop) {
    for (unsigned job = 0; q->audit.fate == DKV_FATE_ANSWERED && job < q->n_jobs; job++) {
        queue_key line = q->lines[job];
        if (q->found.ids[line][job] && queue_reaches(pop, line)) return true;
    }
    return false;
}

static bool any_sleeps(dkv_queues *qs) {
    EACH_CONSUMER(one, qs) {
        if (one->is_busy) return true;
    }
    return false;
}

static bool are_in_sync(const campaign *c, const job_queue *q) {
    for (unsigned line = 0; line < QUEUE_LINES; line++) {
        uint64_t token = dkv_hash_key(c->queues->database, dkv_slice_of(q->names[line])).token;
        DKV_EACH_MEMBER(m, dkv_world_map(c->world)) {
            const dkv_node *node = dkv_world_node(c->world, m);
            if (node && dkv_node_is_replica(node, token) && !dkv_node_has_share(node, token))
                return false;
        }
    }
    return true;
}

/* An audit succeeds as soon as all replicas answer. Sleepers read at QUORUM, which needs replicas
 * that are in sync. After several lost disks, that can come a repair's pause later. */
static bool await_reads(campaign *c, job_queue *q, bool is_healed, int *err, dkv_violation *out) {
    if (!audit(c, q, is_healed, err, out)) return false;
    for (unsigned left = is_healed ? AUDITS_MAX : 0; left && !are_in_sync(c, q); left--) {
        if (!dkv_campaign_advance(c, 500 * MS, false, err, out)) return false;
    }
    return true;
}

/* Notes the consumers that sleep next to a job after this time. No job is added meanwhile, and each
 * consumer takes only one. The time begins when their queues can be read. */
static bool await_sleepers(campaign *c, int64_t ns, bool is_healed, int *err, dkv_violation *out) {
    dkv_queues *qs = c->queues;
    EACH_CONSUMER(one, qs) {
        if (one->is_busy && !await_reads(c, one->queue, is_healed, err, out)) return false;
    }
    int64_t end_ns = dkv_world_now(c->world) + ns;
    while (any_sleeps(qs) && dkv_world_now(c->world) < end_ns) {
        if (!dkv_campaign_advance(c, STEP_NS, false, err, out)) return false;
    }
    EACH_CONSUMER(one, qs) {
        job_queue *q = one->queue;
        if (one->is_busy && !audit(c, q, is_healed, err, out)) return false;
        if (!one->is_busy || !has_job_for(q, &one->entry) || q->overslept.upto_ns) continue;
        q->overslept = one->entry;
        q->overslept.upto_ns = dkv_world_now(c->world);
        q->overslept.op = dkv_connection_last_op(one->connection);
    }
    return true;
}

/* Idle consumers begin to sleep in a new queue. Then a job is added for each sleeper. */
static bool feed_sleepers(campaign *c, int *err, dkv_violation *out) {
    dkv_queues *qs = c->queues;
    job_queue *fresh = dkv_queues_open(qs);
    queue_key line = (queue_key)below(c, QUEUE_LINES);
    EACH_CONSUMER(one, qs) {
        queue_entry pop = dkv_queues_choose(qs, false, line);
        if (!queue_blocks(pop.verb)) pop.verb = QUEUE_POP;
        if (!one->is_busy) dkv_queues_begin(qs, one, fresh, pop, "0");
    }
    if (!dkv_campaign_advance(c, (int64_t)below(c, 8000 * MS), false, err, out)) return false;
    queue_client sleepers[QUEUE_CONSUMERS];
    memcpy(sleepers, qs->clients + QUEUE_PRODUCERS, sizeof sleepers);
    for (const queue_client *one = sleepers; one < sleepers + QUEUE_CONSUMERS; one++) {
        queue_entry add = dkv_queues_choose(qs, true, one->entry.line);
        if (one->is_busy && !perform(c, one->queue, add, err, out)) return false;
    }
    return true;
}

bool dkv_queues_end(campaign *c, bool is_healed, int *err, dkv_violation *out) {
    /* The level of a new cluster can fall with its second map (node/features.c, rule 5). */
    const dkv_cluster_map *map = dkv_world_map(c->world);
    is_healed &= map->epoch == 1 || dkv_has(map->feature_level, DKV_FEATURE_TRANSACTIONS);
    dkv_queues *qs = c->queues;
    if (!qs || !qs->n_queues) return true;
    int64_t refresh_ns = dkv_ns_of_ms(DKV_REFRESH_MS);
    if (!await_sleepers(c, refresh_ns + PROMPT_NS, is_healed, err, out)) return false;
    if (!feed_sleepers(c, err, out)) return false;
    if (!await_sleepers(c, PROMPT_NS, is_healed, err, out)) return false;
    EACH_CONSUMER(one, qs) dkv_queues_hang_up(qs, one);
    if (!dkv_queues_wait_for_quiet(c, err, out)) return false;
    for (job_queue *q = qs->queues; q < qs->queues + qs->n_queues; q++) {
        if (!audit(c, q, is_healed, err, out)) return false;
        q->is_closed = true;
    }
    return dkv_queues_check(qs, c->check, out);
}

/* The rules of queues.h. They use only what clients have sent and received. */
#include "campaign/checks/check_state.h"
#include "campaign/workloads/queues_state.h"

/* The steps of one job. Each may be NULL. */
typedef struct job_steps {
    const queue_entry *add, *pop, *finish;
} job_steps;

typedef struct history {
    const job_queue *queue;
    int64_t kept_ns; /* a later answer counts as none */
    job_steps jobs[QUEUE_ROOM];
    const queue_entry *blamed[QUEUE_ROOM]; /* the pops in doubt that excuse jobs */
    unsigned n_blamed;
    dkv_violation *out;
} history;

/* `e`: the step that shows the fault. */
static bool fail(const history *h, dkv_rule rule, const queue_entry *e, unsigned job,
                 const char *what) {
    const queue_entry *add = h->jobs[job].add;
    return dkv_check_fail(h->out, rule, e->op, add && add != e ? add->op : NONE,
                          "job %u of queue %u %s", job, h->queue->number, what);
}

static bool has_fate(const queue_entry *e, dkv_fate fate) {
    return e && e->fate == fate;
}

static bool moves(const queue_entry *pop) {
    return pop->verb != QUEUE_POP;
}

/* ---- answers ---- */

static bool check_form(const history *h, const queue_entry *e) {
    return !e->is_odd || dkv_check_fail(h->out, DKV_RULE_HALF_DONE, e->op, NONE,
                                        "a client of queue %u has got an answer that no whole "
                                        "step gives",
                                        h->queue->number);
}

static bool check_entry(history *h, const queue_entry *e) {
    job_steps *job = &h->jobs[e->job];
    if (!check_form(h, e)) return false;
    if (queue_adds(e->verb)) job->add = e;
    if (e->is_misled && e->fate == DKV_FATE_ANSWERED)
        return fail(h, DKV_RULE_NOT_SERIAL, e, e->job,
                    "has overtaken an earlier one of its client");
    if (e->is_misled) return fail(h, DKV_RULE_UNAVAILABLE, e, e->job, "was refused as too large");
    if (e->verb == QUEUE_FINISH) job->finish = e;
    if (queue_pops(e->verb) && e->fate == DKV_FATE_ANSWERED) {
        if (job->pop) return fail(h, DKV_RULE_DELIVERED_TWICE, e, e->job, "was popped again");
        job->pop = e;
    }
    if (job->pop && has_fate(job->add, DKV_FATE_REFUSED))
        return fail(h, DKV_RULE_FALSE_NOT_APPLIED, job->pop, e->job, "was refused, and popped");
    if (e->lacks_body) return fail(h, DKV_RULE_HALF_DONE, e, e->job, "was popped without its body");
    if (e == job->finish && e->fate == DKV_FATE_ANSWERED && e->was_taken != moves(job->pop))
        return fail(h, DKV_RULE_HALF_DONE, e, e->job, "is not where its pop should have left it");
    return true;
}

/* ---- the audit ---- */

static bool is_blamed(const history *h, const queue_entry *pop) {
    for (unsigned i = 0; i < h->n_blamed; i++) {
        if (h->blamed[i] == pop) return true;
    }
    return false;
}

/* Finds a pop in doubt that can have taken this job and no other. NULL if there is none. Pops that
 * reach the same job reach the same jobs, so any choice is as good as another. */
static const queue_entry *blame(history *h, unsigned job, bool has_moved) {
    const job_queue *q = h->queue;
    for (const queue_entry *e = q->entries; e < q->entries + q->n_entries; e++) {
        if (!queue_pops(e->verb) || e->fate != DKV_FATE_UNKNOWN || is_blamed(h, e)) continue;
        if (moves(e) == has_moved && queue_reaches(e, q->lines[job]))
            return h->blamed[h->n_blamed++] = e;
    }
    return NULL;
}

/* The job exists, and no client has finished it. */
static bool check_open_job(history *h, unsigned job, dkv_excused *excused) {
    const job_queue *q = h->queue;
    const queue_entry *pop = h->jobs[job].pop;
    bool waits = q->found.ids[q->lines[job]][job], is_taken = q->found.ids[QUEUE_TAKEN][job];
    if (pop && waits) return fail(h, DKV_RULE_DELIVERED_TWICE, pop, job, "was popped, and waits");
    if (pop && is_taken != moves(pop))
        return fail(h, DKV_RULE_HALF_DONE, pop, job, "is not where its pop should have left it");
    if (pop || waits) return true;
    const queue_entry *doubt = blame(h, job, is_taken);
    if (!doubt) return fail(h, DKV_RULE_LOST_JOB, &q->audit, job, "has left its line for nobody");
    dkv_excuse kind = doubt->is_cut ? DKV_EXCUSE_FAILED_CONNECTION : DKV_EXCUSE_UNKNOWN_POP;
    dkv_excused_note(excused, kind, !is_taken);
    return true;
}

static bool exists(const queue_state *found, unsigned job) {
    return found->has_body[job] || found->ids[QUEUE_DONE][job];
}

static bool check_job(history *h, unsigned job, dkv_excused *excused) {
    const queue_state *found = &h->queue->found;
    const queue_entry *audit = &h->queue->audit;
    const job_steps *steps = &h->jobs[job];
    unsigned n_ids = 0;
    for (unsigned key = 0; key < QUEUE_COUNTER; key++) n_ids += found->ids[key][job];
    bool is_done = found->ids[QUEUE_DONE][job];
    if (n_ids > 1) return fail(h, DKV_RULE_DELIVERED_TWICE, audit, job, "is there twice");
    if (n_ids && is_done == found->has_body[job])
        return fail(h, DKV_RULE_HALF_DONE, audit, job, is_done ? "keeps its body" : "has no body");
    if (!exists(found, job)) {
        bool was_there = steps->pop || has_fate(steps->add, DKV_FATE_ANSWERED);
        return !was_there || fail(h, DKV_RULE_LOST_JOB, audit, job, "has vanished with its body");
    }
    if (has_fate(steps->add, DKV_FATE_REFUSED))
        return fail(h, DKV_RULE_FALSE_NOT_APPLIED, audit, job, "was refused, and exists");
    if (is_done && (!steps->finish || steps->finish->fate == DKV_FATE_REFUSED))
        return fail(h, DKV_RULE_FALSE_NOT_APPLIED, audit, job, "is done, but was not finished");
    if (!is_done && has_fate(steps->finish, DKV_FATE_ANSWERED))
        return fail(h, DKV_RULE_LOST_WRITE, steps->finish, job, "was finished, but is not done");
    dkv_excused_note(excused, DKV_EXCUSE_UNKNOWN_POP, false);
    dkv_excused_note(excused, DKV_EXCUSE_FAILED_CONNECTION, false);
    return is_done || check_open_job(h, job, excused);
}

static bool check_audit(history *h, dkv_excuses *excuses) {
    const job_queue *q = h->queue;
    int64_t n_added = 0;
    if (!check_form(h, &q->audit)) return false;
    for (unsigned job = 0; job < q->n_jobs; job++) {
        dkv_excused excused = {0};
        if (!check_job(h, job, &excused)) return false;
        dkv_excuses_add(excuses, excused);
        n_added += exists(&q->found, job);
    }
    return n_added == q->found.counter ||
           dkv_check_fail(h->out, DKV_RULE_HALF_DONE, q->audit.op, NONE,
                          "queue %u has got %" PRId64 " jobs, and has counted %" PRId64, q->number,
                          n_added, q->found.counter);
}

/* ---- queues ---- */

/* Until when most replicas have kept all keys of the queue, and its decisions. */
static int64_t kept_until(const dkv_queues *qs, const dkv_check *check, const job_queue *q) {
    int64_t kept_ns = INT64_MAX;
    for (unsigned i = 0; i < QUEUE_KEYS + q->n_jobs; i++) {
        char body[QUEUE_NAME_MAX];
        const char *name =
            i < QUEUE_KEYS ? q->names[i] : dkv_queue_name_body(q, i - QUEUE_KEYS, body);
        int64_t ns = dkv_check_kept_until(check, qs->world, qs->database, name);
        if (ns < kept_ns) kept_ns = ns;
    }
    return kept_ns;
}

static bool check_queue(history *h, dkv_excuses *excuses) {
    const job_queue *q = h->queue;
    for (size_t i = 0; i < q->n_entries && q->entries[i].upto_ns <= h->kept_ns; i++) {
        if (!check_entry(h, &q->entries[i])) return false;
    }
    if (q->overslept.upto_ns && q->overslept.upto_ns <= h->kept_ns) {
        return dkv_check_fail(h->out, DKV_RULE_NOT_WOKEN, q->overslept.op, NONE,
                              "a consumer sleeps although queue %u has a job for it", q->number);
    }
    bool has_audit =
        q->is_closed && q->audit.fate == DKV_FATE_ANSWERED && q->audit.upto_ns <= h->kept_ns;
    dkv_excused excused = {0};
    dkv_excused_note(&excused, DKV_EXCUSE_LOST_QUEUE, !has_audit);
    dkv_excuses_add(excuses, excused);
    return !has_audit || check_audit(h, excuses);
}

bool dkv_queues_check(const dkv_queues *qs, dkv_check *check, dkv_violation *out) {
    check->of_queues = (dkv_excuses){0};
    for (unsigned i = 0; qs && i < qs->n_queues; i++) {
        const job_queue *q = &qs->queues[i];
        history h = {.queue = q, .kept_ns = kept_until(qs, check, q), .out = out};
        if (!check_queue(&h, &check->of_queues)) return false;
    }
    return true;
}

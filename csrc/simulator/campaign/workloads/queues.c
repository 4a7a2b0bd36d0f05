/* The producers and consumers of queues.h: what they do, and when. */
#include <assert.h>
#include <stdio.h>

#include "base/err.h"
#include "base/grow.h"
#include "campaign/workloads/queues_state.h"

#define MS 1000000LL
#define SALT 0x90B5
#define FIRST_CLIENT 4000000u

static uint64_t below(dkv_queues *qs, uint64_t bound) {
    return dkv_rand_below(&qs->rand, bound);
}

static int64_t within(dkv_queues *qs, int64_t ns) {
    return dkv_world_now(qs->world) + (int64_t)below(qs, (uint64_t)ns);
}

dkv_queues *dkv_queues_new(dkv_world *world, uint64_t seed, int64_t length_ns, uint8_t database) {
    dkv_queues *qs = calloc(1, sizeof *qs);
    if (!qs) return NULL;
    qs->world = world;
    qs->rand.state = seed ^ SALT;
    qs->length_ns = length_ns;
    qs->database = database;
    qs->n_nodes = dkv_world_machines(world)->n_numbers;
    qs->nodes = calloc(qs->n_nodes, sizeof(dkv_entry_node *));
    bool has_all = qs->nodes;
    for (uint16_t i = 0; has_all && i < qs->n_nodes; i++) {
        qs->nodes[i] = dkv_entry_node_new(world);
        has_all = qs->nodes[i];
        if (has_all) dkv_policies_draw(seed, dkv_entry_node_policy(qs->nodes[i]));
    }
    if (has_all) return qs;
    dkv_queues_del(qs);
    return NULL;
}

void dkv_queues_del(dkv_queues *qs) {
    if (!qs) return;
    for (uint16_t i = 0; qs->nodes && i < qs->n_nodes; i++) dkv_entry_node_del(qs->nodes[i]);
    for (unsigned i = 0; i < qs->n_queues; i++) free(qs->queues[i].entries);
    free(qs->nodes);
    free(qs);
}

/* ---- keys ---- */

/* The other checks know a key from a request for it alone. */
static void introduce(dkv_queues *qs, const char *name) {
    dkv_request query = {.op = DKV_OP_QUERY, .database = qs->database, .key = dkv_slice_of(name)};
    uint64_t op;
    if (!qs->err) qs->err = dkv_world_submit(qs->world, FIRST_CLIENT, DKV_SIM_ANY, &query, &op);
}

job_queue *dkv_queues_open(dkv_queues *qs) {
    static const char *const names[] = {"urgent", "normal", "scored", "taken", "done", "counter"};
    assert(qs->n_queues <= QUEUES_MAX);
    job_queue *q = &qs->queues[qs->n_queues++];
    q->number = qs->n_queues; /* with an odd one, its scripts have a stem */
    for (unsigned key = 0; key < QUEUE_KEYS; key++) {
        snprintf(q->names[key], QUEUE_NAME_MAX, DKV_QUEUES_PREFIX "%u%c%s", q->number,
                 q->number % 2 ? ':' : '-', names[key]);
        introduce(qs, q->names[key]);
    }
    return q;
}

static unsigned new_job(dkv_queues *qs, job_queue *q, queue_key line) {
    char body[QUEUE_NAME_MAX];
    assert(q->n_jobs < QUEUE_ROOM);
    introduce(qs, dkv_queue_name_body(q, q->n_jobs, body));
    q->lines[q->n_jobs] = line;
    return q->n_jobs++;
}

/* ---- steps ---- */

static bool serves(const dkv_queues *qs, uint16_t via) {
    return dkv_world_is_running(qs->world, via) && dkv_world_is_member(qs->world, via) &&
           !dkv_world_map(qs->world)->members[via].lost;
}

static bool connect(dkv_queues *qs, queue_client *c) {
    if (!serves(qs, qs->favourite)) qs->favourite = (uint16_t)below(qs, qs->n_nodes);
    c->via = below(qs, 2) ? qs->favourite : (uint16_t)below(qs, qs->n_nodes);
    if (!serves(qs, c->via) || dkv_node_feature_level(dkv_world_node(qs->world, c->via)) < 2)
        return false;
    dkv_entry_node_choose(qs->nodes[c->via], c->via);
    uint32_t client = FIRST_CLIENT + 1 + (uint32_t)(c - qs->clients);
    c->connection = dkv_connection_open(qs->nodes[c->via], client, qs->database);
    if (!c->connection) qs->err = DKV_ERR_NO_MEMORY;
    return c->connection;
}

bool dkv_queues_begin(dkv_queues *qs, queue_client *c, job_queue *q, queue_entry entry,
                      const char *timeout) {
    if (!c->connection && !connect(qs, c)) return false;
    if (queue_adds(entry.verb)) entry.job = new_job(qs, q, entry.line);
    c->queue = q;
    c->entry = entry;
    c->n_followers = 0;
    c->is_busy = true;
    c->closes_ns = INT64_MAX;
    dkv_queue_send(c, timeout);
    return true;
}

static void keep(dkv_queues *qs, job_queue *q, const queue_entry *e) {
    queue_entry *grown = dkv_grow(q->entries, q->n_entries, &q->cap_entries, sizeof *grown);
    if (!grown) qs->err = DKV_ERR_NO_MEMORY;
    if (!grown) return;
    q->entries = grown;
    q->entries[q->n_entries++] = *e;
}

/* Producers work in bursts, which last about as long as the campaign. */
static int64_t choose_pause_ns(dkv_queues *qs, const queue_client *c) {
    const queue_entry *e = &c->entry;
    int64_t job_ns = qs->length_ns * QUEUE_PRODUCERS / (QUEUES_MAX * QUEUE_JOBS_MAX);
    if (queue_adds(e->verb)) return below(qs, 3) ? 2 * MS : 5 * job_ns * (1 + c->n_followers);
    return e->fate == DKV_FATE_ANSWERED ? 2 * MS : 2 * job_ns;
}

static void end(dkv_queues *qs, queue_client *c) {
    queue_entry *e = &c->entry;
    e->upto_ns = dkv_world_now(qs->world);
    e->op = dkv_connection_last_op(c->connection);
    if (e->verb == QUEUE_AUDIT) {
        c->queue->audit = *e;
    } else {
        keep(qs, c->queue, e);
    }
    for (queue_entry *add = c->followers; add < c->followers + c->n_followers; add++) {
        add->upto_ns = e->upto_ns;
        add->op = e->op;
        add->is_cut = e->is_cut; /* then its fate is still UNKNOWN */
        keep(qs, c->queue, add);
    }
    if (queue_pops(e->verb) && e->fate == DKV_FATE_ANSWERED) c->queue->is_popped[e->job] = true;
    c->is_busy = false;
    c->next_ns = within(qs, choose_pause_ns(qs, c));
}

/* A blocking pop takes nothing for a client that has gone, unless it has begun to. */
void dkv_queues_hang_up(dkv_queues *qs, queue_client *c) {
    if (!c->connection) return;
    if (c->is_busy) {
        bool is_harmless = queue_blocks(c->entry.verb) && !dkv_connection_is_writing(c->connection);
        c->entry.fate = is_harmless ? DKV_FATE_REFUSED : DKV_FATE_UNKNOWN;
        c->entry.is_cut = true;
        end(qs, c);
    }
    dkv_connection_close(c->connection);
    c->connection = NULL;
}

/* ---- choosing ---- */

queue_entry dkv_queues_choose(dkv_queues *qs, bool adds, queue_key line) {
    unsigned n_verbs = line != QUEUE_SCORED ? 3 : adds ? 2 : 1;
    queue_verb first = adds ? QUEUE_ADD : QUEUE_POP;
    return (queue_entry){.verb = (queue_verb)(first + below(qs, n_verbs)), .line = line};
}

static queue_key choose_line(dkv_queues *qs) {
    return below(qs, 2) ? QUEUE_NORMAL : (queue_key)below(qs, QUEUE_LINES);
}

static void produce(dkv_queues *qs, queue_client *c, job_queue *q) {
    if (q->n_jobs == QUEUE_JOBS_MAX && qs->n_queues < QUEUES_MAX) q = dkv_queues_open(qs);
    if (q->n_jobs == QUEUE_JOBS_MAX) return;
    if (!dkv_queues_begin(qs, c, q, dkv_queues_choose(qs, true, choose_line(qs)), NULL)) return;
    uint64_t n = below(qs, 3) ? 0 : 1 + below(qs, QUEUE_FOLLOWERS_MAX);
    while (c->n_followers < n && q->n_jobs < QUEUE_JOBS_MAX) {
        queue_entry *add = &c->followers[c->n_followers++];
        *add = dkv_queues_choose(qs, true, choose_line(qs));
        add->job = new_job(qs, q, add->line);
        dkv_queue_send_add(c, add);
    }
}

/* Often pops where a job should be, also in the queue before the latest one. */
static void consume(dkv_queues *qs, queue_client *c, job_queue *latest) {
    /* Exact in binary, so that each processor's long double gives the same milliseconds. */
    static const char *const timeouts[] = {"0", "0.015625", "0.125", "0.5"};
    job_queue *q = latest > qs->queues && below(qs, 2) ? latest - 1 : latest;
    unsigned job = (unsigned)below(qs, QUEUE_JOBS_MAX);
    while (job < q->n_jobs && q->is_popped[job]) job++;
    bool aims = job < q->n_jobs;
    queue_entry entry = dkv_queues_choose(qs, false, aims ? q->lines[job] : choose_line(qs));
    size_t timeout = (size_t)below(qs, 4);
    if (!dkv_queues_begin(qs, c, aims ? q : latest, entry, timeouts[timeout])) return;
    if (!timeout && below(qs, 8)) c->closes_ns = within(qs, qs->length_ns / 4);
}

static void begin_next(dkv_queues *qs, queue_client *c) {
    const queue_entry *e = &c->entry;
    if (below(qs, 8) == 0) dkv_queues_hang_up(qs, c);
    if (!c->connection && !connect(qs, c)) return;
    job_queue *latest = qs->n_queues ? &qs->queues[qs->n_queues - 1] : dkv_queues_open(qs);
    if (c < qs->clients + QUEUE_PRODUCERS) {
        produce(qs, c, latest);
    } else if (queue_pops(e->verb) && e->fate == DKV_FATE_ANSWERED) {
        dkv_queues_begin(qs, c, c->queue, (queue_entry){.verb = QUEUE_FINISH, .job = e->job}, NULL);
    } else {
        consume(qs, c, latest);
    }
    if (!c->is_busy) c->next_ns = INT64_MAX; /* all jobs are added */
    if (below(qs, 30) == 0) c->closes_ns = within(qs, 10 * MS);
}

static void step_nodes(dkv_queues *qs) {
    for (uint16_t i = 0; !qs->err && i < qs->n_nodes; i++) {
        qs->err = dkv_entry_node_step(qs->nodes[i]);
    }
}

int dkv_queues_step(dkv_queues *qs, bool begins) {
    if (!qs) return DKV_OK;
    int64_t now = dkv_world_now(qs->world);
    step_nodes(qs);
    for (queue_client *c = qs->clients; !qs->err && c < qs->clients + QUEUE_CLIENTS; c++) {
        if (c->is_busy && dkv_connection_answers(c->connection)) {
            dkv_queue_receive(c);
            end(qs, c);
        }
        bool gives_up = begins && c->is_busy && now >= c->closes_ns;
        if (gives_up || (c->connection && !serves(qs, c->via))) dkv_queues_hang_up(qs, c);
        if (begins && !c->is_busy && now >= c->next_ns) begin_next(qs, c);
    }
    step_nodes(qs);
    return qs->err;
}

bool dkv_queues_are_quiet(const dkv_queues *qs) {
    for (uint16_t i = 0; qs && i < qs->n_nodes; i++) {
        if (!dkv_entry_node_is_quiet(qs->nodes[i])) return false;
    }
    for (unsigned i = 0; qs && i < QUEUE_CLIENTS; i++) {
        if (qs->clients[i].is_busy && !queue_blocks(qs->clients[i].entry.verb)) return false;
    }
    return true;
}

/* The steps of queues.h as commands, and their answers as entries. */
#include <stdio.h>

#include "campaign/workloads/queues_state.h"
#include "campaign/workloads/scripts.h"

#define BODIES DKV_QUEUES_PREFIX "%u:job" /* the id follows */

const char *dkv_queue_name_body(const job_queue *queue, unsigned job, char name[QUEUE_NAME_MAX]) {
    snprintf(name, QUEUE_NAME_MAX, BODIES "%u", queue->number, job);
    return name;
}

/* ---- commands ---- */

/* The id comes first, so a consumer can find it without the body if the MULTI is not atomic. */
void dkv_queue_send_add(const queue_client *client, const queue_entry *e) {
    dkv_connection *c = client->connection;
    char id[16], body[QUEUE_NAME_MAX];
    snprintf(id, sizeof id, "%u", e->job);
    dkv_queue_name_body(client->queue, e->job, body);
    const char *line = client->queue->names[e->line];
    const char *counter = client->queue->names[QUEUE_COUNTER];
    if (e->verb == QUEUE_ADD_BY_SCRIPT) {
        DKV_SEND(c, "EVAL", DKV_ADD_SCRIPT, "3", line, body, counter, id, body);
        return;
    }
    if (e->verb == QUEUE_ADD_IF_NEW) DKV_SEND(c, "WATCH", body);
    DKV_SEND(c, "MULTI");
    if (e->line == QUEUE_SCORED) {
        DKV_SEND(c, "ZADD", line, id, id);
    } else {
        DKV_SEND(c, "LPUSH", line, id);
    }
    DKV_SEND(c, "SET", body, body);
    DKV_SEND(c, "INCR", counter);
    DKV_SEND(c, "EXEC");
}

static void send_pop(const queue_client *client, const char *timeout) {
    dkv_connection *c = client->connection;
    const job_queue *q = client->queue;
    const queue_entry *e = &client->entry;
    const char *line = q->names[e->line], *taken = q->names[QUEUE_TAKEN];
    char bodies[QUEUE_NAME_MAX];
    snprintf(bodies, sizeof bodies, BODIES, q->number);
    if (e->verb == QUEUE_MOVE_BY_SCRIPT) {
        DKV_SEND(c, "EVAL", DKV_MOVE_SCRIPT, "1", line, bodies, taken);
    } else if (e->verb == QUEUE_MOVE) {
        DKV_SEND(c, "BLMOVE", line, taken, "RIGHT", "LEFT", timeout);
    } else if (e->line == QUEUE_SCORED) {
        DKV_SEND(c, "BZPOPMIN", line, timeout);
    } else {
        DKV_SEND(c, "BLPOP", q->names[QUEUE_URGENT], q->names[QUEUE_NORMAL], timeout);
    }
}

static void send_finish(dkv_connection *c, const job_queue *q, const char *id, const char *body) {
    DKV_SEND(c, "MULTI");
    DKV_SEND(c, "GETDEL", body);
    DKV_SEND(c, "LREM", q->names[QUEUE_TAKEN], "1", id);
    DKV_SEND(c, "RPUSH", q->names[QUEUE_DONE], id);
    DKV_SEND(c, "EXEC");
}

static void send_audit(dkv_connection *c, const job_queue *q) {
    char body[QUEUE_NAME_MAX];
    DKV_SEND(c, "MULTI");
    for (unsigned key = 0; key < QUEUE_COUNTER; key++) {
        DKV_SEND(c, key == QUEUE_SCORED ? "ZRANGE" : "LRANGE", q->names[key], "0", "-1");
    }
    DKV_SEND(c, "GET", q->names[QUEUE_COUNTER]);
    for (unsigned job = 0; job < q->n_jobs; job++) {
        DKV_SEND(c, "GET", dkv_queue_name_body(q, job, body));
    }
    DKV_SEND(c, "EXEC");
}

void dkv_queue_send(const queue_client *client, const char *timeout) {
    const queue_entry *e = &client->entry;
    char id[16], body[QUEUE_NAME_MAX];
    snprintf(id, sizeof id, "%u", e->job);
    dkv_queue_name_body(client->queue, e->job, body);
    if (queue_adds(e->verb)) dkv_queue_send_add(client, e);
    if (queue_pops(e->verb)) send_pop(client, timeout);
    if (e->verb == QUEUE_FINISH) send_finish(client->connection, client->queue, id, body);
    if (e->verb == QUEUE_AUDIT) send_audit(client->connection, client->queue);
}

/* ---- answers ---- */

/* The answer to the last command of a step. What does not fit makes the entry odd. */
typedef struct reader {
    dkv_slice list;
    job_queue *queue;
    queue_entry *entry;
} reader;

static bool skips(reader *r, dkv_answer_kind kind) {
    bool is_next = r->list.len && r->list.data[0] == kind;
    if (is_next) dkv_answers_next(&r->list);
    return is_next;
}

static dkv_answer expect(reader *r, dkv_answer_kind kind) {
    dkv_answer next = r->list.len ? dkv_answers_next(&r->list) : (dkv_answer){0};
    r->entry->is_odd |= next.kind != kind;
    return next.kind == kind ? next : (dkv_answer){0};
}

/* Of a string; it must be below `bound`. */
static unsigned read_number(reader *r, unsigned bound) {
    int64_t number = -1;
    dkv_slice_is_number(expect(r, DKV_ANSWER_BYTES).bytes, &number);
    bool fits = number >= 0 && number < bound;
    r->entry->is_odd |= !fits;
    return fits ? (unsigned)number : 0;
}

/* Returns whether the job has one. */
static bool read_body(reader *r, unsigned job) {
    char body[QUEUE_NAME_MAX];
    if (skips(r, DKV_ANSWER_NIL)) return false;
    dkv_slice right = dkv_slice_of(dkv_queue_name_body(r->queue, job, body));
    dkv_slice found = expect(r, DKV_ANSWER_BYTES).bytes;
    r->entry->is_odd |= !dkv_slice_eq(found, right);
    return true;
}

/* Returns the counter. */
static int64_t read_add(reader *r) {
    if (r->entry->verb != QUEUE_ADD_BY_SCRIPT) {
        expect(r, DKV_ANSWER_ARRAY);
        expect(r, DKV_ANSWER_INTEGER);
        expect(r, DKV_ANSWER_STATUS);
    }
    return expect(r, DKV_ANSWER_INTEGER).number;
}

static void read_pop(reader *r) {
    queue_entry *e = r->entry;
    if (skips(r, DKV_ANSWER_NIL_ARRAY) ||
        (e->verb != QUEUE_MOVE && !expect(r, DKV_ANSWER_ARRAY).n)) {
        e->fate = DKV_FATE_REFUSED;
        return;
    }
    if (e->verb == QUEUE_POP) expect(r, DKV_ANSWER_BYTES); /* the line */
    e->job = read_number(r, r->queue->n_jobs);
    if (e->verb == QUEUE_MOVE_BY_SCRIPT) e->lacks_body = !read_body(r, e->job);
    if (e->line == QUEUE_SCORED) expect(r, DKV_ANSWER_BYTES); /* the score */
}

static void read_finish(reader *r) {
    expect(r, DKV_ANSWER_ARRAY);
    r->entry->lacks_body = !read_body(r, r->entry->job);
    r->entry->was_taken = expect(r, DKV_ANSWER_INTEGER).number;
    expect(r, DKV_ANSWER_INTEGER);
}

static void read_audit(reader *r) {
    queue_state *found = &r->queue->found;
    unsigned n_jobs = r->queue->n_jobs;
    *found = (queue_state){0};
    expect(r, DKV_ANSWER_ARRAY);
    for (unsigned key = 0; key < QUEUE_COUNTER; key++) {
        uint32_t n = expect(r, DKV_ANSWER_ARRAY).n;
        while (n--) found->ids[key][read_number(r, n_jobs)]++;
    }
    if (!skips(r, DKV_ANSWER_NIL)) found->counter = read_number(r, UINT16_MAX);
    for (unsigned job = 0; job < n_jobs; job++) found->has_body[job] = read_body(r, job);
}

static bool blames_size(dkv_slice list) {
    dkv_answer first = dkv_answers_next(&list);
    return first.kind == DKV_ANSWER_ERROR &&
           memmem(first.bytes.data, first.bytes.len, DKV_TOO_LARGE, sizeof DKV_TOO_LARGE - 1);
}

static void receive_adds(queue_client *client) {
    int64_t before = 0;
    for (unsigned i = 0; i <= client->n_followers; i++) {
        queue_entry *e = i ? &client->followers[i - 1] : &client->entry;
        reader r = {.queue = client->queue, .entry = e};
        unsigned n = e->verb == QUEUE_ADD_BY_SCRIPT ? 1 : e->verb == QUEUE_ADD ? 5 : 6;
        while (n--) e->fate = dkv_connection_take(client->connection, &r.list);
        e->is_misled = blames_size(r.list);
        if (e->fate != DKV_FATE_ANSWERED) continue;
        int64_t counter = read_add(&r);
        e->is_odd |= r.list.len > 0;
        e->is_misled = counter <= before;
        before = counter;
    }
}

void dkv_queue_receive(queue_client *client) {
    queue_entry *e = &client->entry;
    reader r = {.queue = client->queue, .entry = e};
    if (queue_adds(e->verb)) {
        receive_adds(client);
        return;
    }
    while (dkv_connection_answers(client->connection)) {
        e->fate = dkv_connection_take(client->connection, &r.list);
    }
    if (e->fate != DKV_FATE_ANSWERED) return;
    if (queue_pops(e->verb)) read_pop(&r);
    if (e->verb == QUEUE_FINISH) read_finish(&r);
    if (e->verb == QUEUE_AUDIT) read_audit(&r);
    e->is_odd |= r.list.len > 0;
}

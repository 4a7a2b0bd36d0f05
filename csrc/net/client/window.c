/* See window.h for the rules. */
#include "client/internal.h"
#include "wire/wire.h"

#define READS_BYTES (16u << 20)         /* a node queues about as much for one connection */
#define READ_BYTES_MIN (16u << 10)      /* so at most 1,024 reads are in flight, ... */
#define READ_BYTES_FIRST (512u << 10)   /* ... and 32 before the first answer */
#define WRITES_BYTES (2u << 20)         /* at first; only BUSY makes it smaller */
#define WRITES_BYTES_MAX (16u << 20)    /* half of what a node takes before it pauses its clients */
#define WRITE_BYTES_MIN (2u << 10)      /* so 1,024 to 8,192 small writes are in flight */
#define SIZE_MIN_BYTES (128u << 10)     /* rule 4 */
#define QUICK_NS (30 * DKV_NS_PER_MS)   /* rule 3, like the next three */
#define IDLE_NS (500 * DKV_NS_PER_MS)   /* without a write in flight */
#define GROWS_DIVISOR 8                 /* of the timeout */
#define SHRINKS_DIVISOR 4               /* likewise */
#define REST_NS (4 * DKV_NS_PER_MS)     /* rule 4: the first rest, ... */
#define REST_DOUBLED_MAX 6u             /* ... and how often it doubles */
#define LAST_DIVISOR 4                  /* in this last part of its timeout, nothing is sent */
#define GRACE_DIVISOR 8                 /* rule 9: this much more time for signs of life */
#define LATE_READS_MAX 6u               /* rule 10: how often one is sent again */
#define CROWD 1024u                     /* rule 8 */
#define INFLOW_NS (500 * DKV_NS_PER_MS) /* a period of `inflow` */

static int64_t later_of(int64_t a, int64_t b) {
    return a > b ? a : b;
}

static int64_t earlier_of(int64_t a, int64_t b) {
    return a < b ? a : b;
}

static size_t larger_of(size_t a, size_t b) {
    return a > b ? a : b;
}

static flight *owner_of(list_node *node) {
    return node ? LIST_OWNER(node, flight, turn.node) : NULL;
}

/* This cannot fail: the operation has had a timer before. */
static void set_timer(dkv_client *client, flight *f, int64_t at_ns) {
    (void)dkv_timers_set(&client->timers, &f->timer, at_ns);
}

/* ---- the size ---- */

static size_t usual_bytes(const window *w) {
    return w->kind == FOR_READS ? READS_BYTES : WRITES_BYTES;
}

void dkv_window_init(window *w, target *t, window_kind kind) {
    *w = (window){.target = t, .kind = kind, .answer_bytes = READ_BYTES_FIRST};
    w->size_bytes = usual_bytes(w);
    list_init(&w->running);
    list_init(&w->singles);
    list_init(&w->bulk);
}

static bool has_room(const window *w) {
    size_t bytes = w->kind == FOR_READS ? w->n_running * w->answer_bytes : w->running_bytes;
    return bytes < w->size_bytes;
}

static void note_answer(window *w, size_t len) {
    size_t faded = larger_of(w->answer_bytes - w->answer_bytes / 8, READ_BYTES_MIN);
    w->answer_bytes = larger_of(faded, len);
}

/* Rule 3. The writes that `f` has overtaken may wait for a slow replica that it does not have. */
static bool overtakes_late_write(const window *w, const flight *f, int64_t now_ns) {
    const flight *oldest = owner_of(list_first(&w->running));
    return oldest != f && now_ns - oldest->turn.ran_ns > oldest->time_ns / GROWS_DIVISOR;
}

/* Rule 3. Within one round trip, the size doubles at most. */
static void adapt(window *w, const flight *f, int64_t now_ns) {
    int64_t took_ns = now_ns - f->turn.ran_ns;
    size_t bytes = w->kind == FOR_READS ? w->answer_bytes : f->turn.bytes;
    size_t usual = usual_bytes(w), most = w->kind == FOR_READS ? usual : WRITES_BYTES_MAX;
    bool is_quick = w->kind == FOR_WRITES && took_ns < QUICK_NS;
    if (w->size_bytes < usual) {
        w->size_bytes = w->size_bytes + bytes / 2 < usual ? w->size_bytes + bytes / 2 : usual;
    } else if (w->size_bytes > usual && overtakes_late_write(w, f, now_ns)) {
        size_t others = w->running_bytes - bytes;
        if (others < w->size_bytes) w->size_bytes = larger_of(others, usual);
    } else if (is_quick || took_ns > f->time_ns / SHRINKS_DIVISOR) {
        w->size_bytes = larger_of(w->size_bytes - bytes / 2, usual);
    } else if (took_ns < f->time_ns / GROWS_DIVISOR && 2 * w->running_bytes >= w->size_bytes &&
               list_first(&w->running) == &f->turn.node) {
        w->size_bytes = w->size_bytes + bytes < most ? w->size_bytes + bytes : most;
    }
}

/* ---- the lines ---- */

static bool has_line(const window *w) {
    return w->n_singles || !list_is_empty(&w->bulk);
}

static void update_inflow(inflow *flow, int64_t now_ns) {
    if (now_ns - flow->since_ns < INFLOW_NS) return;
    *flow = (inflow){.since_ns = now_ns, .is_fed = 2 * flow->joined > flow->left};
}

static int64_t call_began_ns(const flight *f) {
    return f->op->is_bulk ? f->op->call_ns : f->turn.began_ns;
}

/* Rule 9: whether two rounds in a row have run out of time during the operation's call. */
static bool is_stuck(const flight *f, int64_t completed_ns, int64_t missed_ns) {
    return missed_ns - later_of(completed_ns, call_began_ns(f)) >= f->time_ns * 3 / 2;
}

/* Since when one of its replicas has hung; INT64_MAX if none does. */
static int64_t hung_since_ns(const flight *f) {
    int64_t since_ns = INT64_MAX;
    for (unsigned i = 0; i < f->n_replicas; i++) {
        const target *t = dkv_client_replica(f, i);
        if (t->pinged_ns && t->doubted_ns > t->heard_ns)
            since_ns = earlier_of(since_ns, t->doubted_ns);
    }
    return since_ns;
}

/* Rules 5 and 9. */
static int64_t end_of_wait_ns(const dkv_client *client, const flight *f) {
    const window *w = f->turn.window;
    if (is_stuck(f, w->completed_ns, w->missed_ns)) return 0;
    if (f->op->is_bulk && is_stuck(f, client->bulk_completed_ns, client->bulk_missed_ns)) return 0;
    int64_t since_ns = later_of(f->turn.began_ns, w->completed_ns), hung_ns = hung_since_ns(f);
    if (hung_ns == INT64_MAX) {
        since_ns = later_of(since_ns, w->missed_ns);
    } else if (f->awaits_all) {
        since_ns = earlier_of(since_ns, later_of(hung_ns, call_began_ns(f)));
    }
    return since_ns + f->time_ns;
}

/* If not, it would probably time out. A write that was not sent has a known outcome. */
static bool has_time_to_run(const dkv_client *client, const flight *f, int64_t now_ns) {
    return end_of_wait_ns(client, f) - now_ns >= f->time_ns / LAST_DIVISOR;
}

static int64_t gives_up_ns(const dkv_client *client, const flight *f) {
    return end_of_wait_ns(client, f) + f->time_ns / GRACE_DIVISOR;
}

static void join_line(dkv_client *client, flight *f, int64_t now_ns) {
    window *w = f->turn.window;
    f->turn.phase = TURN_WAITS;
    list_add(f->op->is_bulk ? &w->bulk : &w->singles, &f->turn.node);
    if (!f->op->is_bulk) {
        update_inflow(&w->inflow, now_ns);
        w->inflow.joined++;
        w->n_singles++;
    }
    list_add(&client->to_admit, &w->node);
    set_timer(client, f, gives_up_ns(client, f));
}

static void leave_line(flight *f) {
    window *w = f->turn.window;
    if (f->turn.node.next && !f->op->is_bulk) {
        w->inflow.left++;
        w->n_singles--;
    }
    list_remove(&f->turn.node);
}

static void begin_running(flight *f, int64_t now_ns) {
    window *w = f->turn.window;
    f->turn.phase = TURN_RUNS;
    f->turn.ran_ns = now_ns;
    list_add(&w->running, &f->turn.node);
    w->n_running++;
    w->running_bytes += f->turn.bytes;
}

static void stop_running(dkv_client *client, flight *f) {
    window *w = f->turn.window;
    list_remove(&f->turn.node);
    w->n_running--;
    w->running_bytes -= f->turn.bytes;
    if (has_line(w)) list_add(&client->to_admit, &w->node);
}

/* Rule 8. `f` is the first single operation in line. */
static bool is_overrun(window *w, const flight *f, int64_t now_ns) {
    update_inflow(&w->inflow, now_ns);
    bool is_late = now_ns - f->turn.began_ns >= f->time_ns || now_ns - w->late_ns < INFLOW_NS;
    return is_late && w->n_singles + w->n_running > CROWD && w->inflow.is_fed;
}

static flight *next_to_shed(window *w, int64_t now_ns) {
    flight *f = owner_of(list_first(&w->singles));
    if (!f || now_ns - f->turn.began_ns <= f->time_ns / SHED_DIVISOR) return NULL;
    bool writes = w->kind != FOR_READS;
    bool goes_on = now_ns < w->sheds_ns || (writes && dkv_client_is_shedding(w->target, now_ns));
    if (!goes_on && !is_overrun(w, f, now_ns)) return NULL;
    w->sheds_ns = now_ns + SHEDS_NS;
    if (writes) dkv_client_note_shed(w->target, now_ns);
    leave_line(f);
    return f;
}

flight *dkv_window_next(const dkv_client *client, window *w, int64_t now_ns) {
    flight *f = next_to_shed(w, now_ns);
    if (f) return f;
    while (has_line(w) && has_room(w)) {
        bool takes_bulk = !w->n_singles || (w->bulk_is_next && !list_is_empty(&w->bulk));
        f = owner_of(list_first(takes_bulk ? &w->bulk : &w->singles));
        leave_line(f);
        if (!has_time_to_run(client, f, now_ns)) continue;
        w->bulk_is_next = !takes_bulk;
        begin_running(f, now_ns);
        return f;
    }
    return NULL;
}

bool dkv_window_keeps_waiting(dkv_client *client, flight *f, int64_t now_ns) {
    if (now_ns >= gives_up_ns(client, f)) return false;
    if (f->turn.phase == TURN_RESTS) stop_running(client, f);
    if (f->turn.node.next) {
        set_timer(client, f, gives_up_ns(client, f));
    } else {
        join_line(client, f, now_ns);
    }
    return true;
}

/* ---- the writes of one key: rule 7 ---- */

static bool is_ordered(const flight *f) {
    return f->op->is_bulk && f->turn.window->kind != FOR_READS;
}

static void leave_order(dkv_client *client, flight *f, bool has_completed) {
    flight *earlier = f->turn.earlier, *later = f->turn.later;
    if (earlier) earlier->turn.later = later;
    if (later) later->turn.earlier = earlier;
    if (!later) {
        dkv_map_remove(&client->bulk_writes, f->token); /* so the next line needs no memory */
        if (earlier) (void)dkv_map_set(&client->bulk_writes, f->token, earlier);
    } else if (!earlier) {
        int64_t now_ns = dkv_monotonic_ns();
        later->turn.began_ns =
            has_completed ? now_ns : later_of(later->turn.began_ns, f->turn.began_ns);
        join_line(client, later, now_ns);
    }
}

/* ---- operations ---- */

int dkv_window_enter(dkv_client *client, target *t, flight *f, int64_t now_ns) {
    const dkv_request *request = &f->op->request;
    window_kind kind = FOR_READS;
    if (dkv_op_writes(request->op)) {
        f->turn.bytes = (uint32_t)larger_of(request->key.len + request->value.len, WRITE_BYTES_MIN);
        kind = request->value.len > DKV_WIRE_LARGE ? FOR_LARGE_WRITES : FOR_WRITES;
    }
    window *w = f->turn.window = &t->windows[kind];
    f->turn.began_ns = now_ns;
    if (!w->n_running && w->size_bytes > usual_bytes(w) && now_ns - w->completed_ns > IDLE_NS)
        w->size_bytes = usual_bytes(w);
    if (is_ordered(f)) {
        flight *earlier = dkv_map_get(&client->bulk_writes, f->token);
        if (dkv_map_set(&client->bulk_writes, f->token, f)) return DKV_ERR_NO_MEMORY;
        if (earlier) {
            earlier->turn.later = f;
            f->turn.earlier = earlier;
            f->turn.phase = TURN_FOLLOWS;
            set_timer(client, f, INT64_MAX);
            return DKV_OK;
        }
    }
    if (has_room(w) && !has_line(w) && has_time_to_run(client, f, now_ns)) {
        begin_running(f, now_ns);
    } else {
        join_line(client, f, now_ns);
    }
    return DKV_OK;
}

/* Whether a node has dealt with the operation, even if the result is an error. */
static bool is_completion(int err) {
    return err != DKV_ERR_BUSY && err != DKV_ERR_DEADLINE && err != DKV_ERR_UNAVAILABLE &&
           err != DKV_ERR_CANCELLED;
}

static void note_completion(const flight *f, int64_t now_ns) {
    window *w = f->turn.window;
    w->completed_ns = now_ns;
    w->n_cuts = 0;
    for (unsigned i = 0; f->awaits_all && i < f->n_replicas; i++)
        dkv_client_replica(f, i)->doubted_ns = 0;
    if (!f->op->is_bulk && now_ns - f->turn.began_ns >= f->time_ns) w->late_ns = now_ns;
    if (list_first(&w->running) == &f->turn.node) {
        w->advanced_ns = now_ns;
        if (f->op->value_len + f->turn.bytes > DKV_WIRE_LARGE) w->advanced_large_ns = now_ns;
    }
    if (f->turn.n_refusals || f->op->is_bulk) w->recovered_ns = now_ns;
    if (w->kind == FOR_READS) note_answer(w, f->op->value_len);
    adapt(w, f, now_ns);
}

void dkv_window_leave(dkv_client *client, flight *f) {
    turn_phase phase = f->turn.phase;
    if (phase == TURN_NONE) return;
    bool has_completed = phase == TURN_RUNS && is_completion(f->op->err);
    if (has_completed) note_completion(f, client->heard_ns);
    if (has_completed && f->op->is_bulk) {
        client->bulk_completed_ns = client->heard_ns;
        client->bulk_ran_ns = f->turn.ran_ns;
    }
    if (phase == TURN_WAITS) leave_line(f);
    if (phase == TURN_RUNS || phase == TURN_RESTS) stop_running(client, f);
    if (is_ordered(f)) leave_order(client, f, has_completed);
    f->turn.phase = TURN_NONE;
}

bool dkv_window_note_miss(dkv_client *client, const flight *f, int64_t now_ns) {
    if (f->turn.phase == TURN_NONE || now_ns - f->turn.began_ns < f->time_ns / 2) return false;
    if (f->op->is_bulk) client->bulk_missed_ns = now_ns;
    if (f->turn.ran_ns) f->turn.window->missed_ns = now_ns;
    return f->turn.ran_ns != 0;
}

bool dkv_window_rest(dkv_client *client, flight *f, int64_t now_ns) {
    turn *own = &f->turn;
    window *w = own->window;
    if (own->ran_ns >= w->cut_ns) { /* earlier operations were sent with the larger size */
        w->size_bytes = larger_of(w->size_bytes / 2, SIZE_MIN_BYTES);
        w->cut_ns = now_ns;
        if (w->n_cuts <= REST_DOUBLED_MAX) w->n_cuts++;
    }
    if (!own->n_refusals) own->refused_ns = own->ran_ns;
    if (own->n_refusals <= REST_DOUBLED_MAX) own->n_refusals++;
    if (now_ns >= later_of(own->refused_ns, w->recovered_ns) + f->time_ns) return false;
    int64_t rest_ns = REST_NS << (larger_of(own->n_refusals, w->n_cuts) - 1);
    rest_ns -= now_ns % (rest_ns / 2); /* so that clients don't all return at once */
    own->phase = TURN_RESTS;
    set_timer(client, f, earlier_of(now_ns + rest_ns, gives_up_ns(client, f)));
    return true;
}

bool dkv_window_read_again(dkv_client *client, flight *f, int64_t now_ns) {
    window *w = f->turn.window;
    if (!f->op->is_bulk || f->turn.phase != TURN_RUNS || w->kind != FOR_READS) return false;
    if (f->turn.n_refusals >= LATE_READS_MAX) return false;
    if (!f->awaits_all && hung_since_ns(f) != INT64_MAX) return false; /* else rule 9 decides */
    w->recovered_ns = later_of(w->recovered_ns, client->bulk_completed_ns);
    return w->recovered_ns > f->turn.ran_ns && dkv_window_rest(client, f, now_ns);
}

int64_t dkv_window_advanced_ns(const flight *f) {
    const window *w = f->turn.window;
    if (f->turn.phase != TURN_RUNS) return 0;
    return f->op->is_bulk ? w->advanced_ns : w->advanced_large_ns;
}

void dkv_window_extend(const dkv_client *client, flight *f) {
    int64_t advanced_ns = dkv_window_advanced_ns(f);
    if (f->op->is_bulk && f->turn.phase == TURN_RUNS && client->bulk_ran_ns <= f->turn.ran_ns) {
        window *w = f->turn.window;
        advanced_ns = later_of(advanced_ns, client->bulk_completed_ns);
        w->completed_ns = later_of(w->completed_ns, advanced_ns);
    }
    if (advanced_ns) f->deadline_ns = later_of(f->deadline_ns, advanced_ns + f->time_ns);
}

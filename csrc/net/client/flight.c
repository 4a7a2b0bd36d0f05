/* Operations in flight: which replica to ask, when to ask the next one, and how an operation ends.
 *
 * A read asks its replicas in ring order. It asks the next one when the current one has failed, is
 * silent or is slow. The first conclusive answer ends the read: the value, NOT_FOUND, or an error
 * that every replica would return.
 *
 * A target is silent if nothing at all was received from it in the 40 ms after the request. It is
 * slow if it takes longer than for 99 % of its recent reads, and at least 2 ms. Asking another
 * replica because of a slow one is called hedging (Dean, Barroso, "The tail at scale", CACM 2013).
 * One read in twenty may hedge, plus up to ten hedges saved up earlier. This is enough when one
 * target has a bad moment and all of its reads are slow. When the whole cluster is overloaded, all
 * reads are slow, and more requests would make it worse. A read without hedge credit keeps waiting
 * while the target sends anything, for at most 250 ms, or as long as the reads ahead of it complete
 * (rule 6 of window.h). When a read ends, the client cancels it at the targets that have not
 * answered, so that they need not read the record from their disks.
 *
 * A partial answer (model/partial.h) lists the replicas that the node could not ask, and the read
 * goes on to those. It does not wait for silent ones. But a partial value comes from a node that
 * has probably missed writes, so the others get 250 ms then, unless they were suspects already.
 *
 * A node that is cut off refuses a fresh get. Only if all other replicas fail too, or give no
 * sign of life for ALONE_NS, is it asked again for its own copy.
 *
 * A write is sent to one coordinator. While it has not been sent (no connection, or a full one
 * whose node is silent), the client may choose another replica, and return if that one is no
 * better. After that, model/tries.h decides whether the write is sent again, and to which node. A
 * write that needs only a majority may also leave a node that hangs (hangs.c), as if the connection
 * had broken.
 *
 * A waiting read (model/wait.h) is at one replica at a time, and says nothing about its speed. If a
 * node fails it, or does not answer at its timeout, the next waits prefer the other replicas.
 *
 * If no replica can be reached, the client asks another node for a later cluster map. If a node is
 * busy, no other one is asked, which would only add load: window.h says what happens instead. */
#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/hash.h"
#include "client/internal.h"
#include "model/partial.h"
#include "model/retry.h"
#include "value/request.h"
#include "value/transaction.h"
#include "wire/wire.h"

/* Longest text before and after the list of reasons. */
#define FRAME_READ_MAX 32u
#define FRAME_WRITE_MAX 128u
#define ALONE_NS 500000000LL
#define LOOK_NS 5000000LL /* how often an operation looks whether a later map has come */

static bool is_read(const flight *f) {
    return !dkv_op_writes(f->op->request.op);
}

static bool is_wait(const flight *f) {
    return f->op->request.op == DKV_OP_WAIT;
}

/* Whether the answer is due at once, so that another replica is asked if it is late. */
static bool is_prompt_read(const flight *f) {
    return is_read(f) && !is_wait(f);
}

static bool has_effects(const flight *f) {
    return dkv_tries_have_effects(&f->tries, &f->op->request);
}

/* Begins the list of failures in op->detail. */
static void begin_reasons(flight *f) {
    unsigned frame = is_read(f) ? FRAME_READ_MAX : FRAME_WRITE_MAX;
    dkv_phrases_init(&f->reasons, f->op->detail, sizeof f->op->detail - frame, "; ");
}

/* Begins again without the answers so far. */
static void forget_failures(flight *f) {
    f->err = DKV_OK;
    f->refused = false;
    f->op->reason = DKV_REASON_NONE;
    f->op->n_missing = 0;
    begin_reasons(f);
}

/* ---- ending an operation -------------------------------------------------------------------- */

static bool waits_for(const waiter *w, const dkv_client_op *op) {
    return w && op >= w->ops && op < w->ops + w->n;
}

void dkv_client_flight_hand_back(dkv_client *client, flight *f) {
    dkv_client_op *op = f->op;
    batch *b = f->batch;
    f->op = NULL;
    op->internal = NULL;
    op->done = true;
    b->undone--;
    if (waits_for(b->waiter, op)) dkv_client_waiter_tick(client, b->waiter);
}

static void forget_attempts(flight *f) {
    for (unsigned i = 0; i < DKV_REPLICATION_MAX; i++) {
        attempt *a = &f->attempts[i];
        if (!a->target) continue;
        if (is_read(f)) dkv_client_target_cancel(a->target, a);
        dkv_client_target_forget(a->target, a);
    }
    f->n_in_flight = 0;
}

static void note_miss(dkv_client *client, const flight *f) {
    int64_t now_ns = dkv_monotonic_ns();
    if (dkv_window_note_miss(client, f, now_ns)) dkv_client_doubt_replicas(f, now_ns);
}

/* Ends the operation, whose results are complete. But a late read may get another turn. */
static void finish(dkv_client *client, flight *f) {
    batch *b = f->batch;
    forget_attempts(f);
    if (f->op->err == DKV_ERR_BUSY || f->op->err == DKV_ERR_DEADLINE) note_miss(client, f);
    if (f->op->err == DKV_ERR_DEADLINE && dkv_window_read_again(client, f, dkv_monotonic_ns())) {
        f->refused = true;
        return;
    }
    dkv_timers_cancel(&client->timers, &f->timer);
    dkv_window_leave(client, f);
    if (f->started) client->writes -= f->needs_all;
    list_add(&client->unsettled, &b->unsettled);
    if (b->next_op) {
        b->op_ended = true;
    } else {
        dkv_client_flight_hand_back(client, f);
    }
}

static dkv_outcome outcome_of(const flight *f) {
    bool is_sent = false;
    for (unsigned i = 0; i < DKV_REPLICATION_MAX; i++) {
        is_sent |= f->attempts[i].target && f->attempts[i].sent;
    }
    return dkv_tries_outcome(&f->tries, &f->op->request, is_sent);
}

static const char *verb(const flight *f) {
    return dkv_ops[f->op->request.op].name;
}

/* Completes op->detail, which lists the replicas' failures: what happened, and what to do next. */
static void describe_failure(flight *f, dkv_outcome outcome) {
    char *detail = f->op->detail, before[48], after[80], told[2 * DKV_DETAIL_MAX];
    if (outcome == DKV_OUTCOME_UNKNOWN) {
        snprintf(before, sizeof before, "the outcome of the %s is unknown: ", verb(f));
        snprintf(after, sizeof after, "; %s", DKV_ADVICE_UNKNOWN);
    } else if (outcome == DKV_OUTCOME_NOT_APPLIED && has_effects(f)) {
        const char *fate = f->from_node ? "refused" : "not sent";
        snprintf(before, sizeof before, "the %s was %s: ", verb(f), fate);
        snprintf(after, sizeof after, "; nothing was written");
    } else {
        snprintf(before, sizeof before, "the %s failed: ", verb(f));
        after[0] = 0;
    }
    int len = snprintf(told, sizeof told, "%s%s%s", before, detail, after);
    assert(len < (int)DKV_DETAIL_MAX); /* FRAME_READ_MAX, FRAME_WRITE_MAX */
    memcpy(detail, told, (size_t)len + 1);
}

static void fail_with(dkv_client *client, flight *f, int err, dkv_outcome outcome) {
    if (!f->refused) {
        if (err != f->err || outcome == DKV_OUTCOME_UNKNOWN) f->op->reason = DKV_REASON_NONE;
        f->op->err = err;
        f->op->outcome = outcome;
        describe_failure(f, outcome);
    }
    finish(client, f);
}

void dkv_client_flight_fail(dkv_client *client, flight *f, int err, const char *why) {
    if (f->refused || f->has_finding) forget_failures(f);
    dkv_phrases_add(&f->reasons, why);
    fail_with(client, f, err, outcome_of(f));
}

void dkv_client_flight_refuse(dkv_client *client, flight *f) {
    f->op->err = f->err;
    f->op->outcome = outcome_of(f);
    finish(client, f);
}

/* ---- choosing replicas ---------------------------------------------------------------------- */

/* Writes at lower levels go to the owner, like those on which a majority decides: there they meet.
 * The others go there because most reads ask only the owner: it must not be the replica that the
 * write did not wait for. */
static void order_replicas(const dkv_client *client, const view *v, flight *f) {
    uint16_t members[DKV_REPLICATION_MAX];
    unsigned n = dkv_ring_replication(v->ring);
    dkv_ring_route(v->ring, f->token, f->needs_all ? client->number : 0, members);
    for (unsigned i = 0; i < n; i++) f->replicas[i] = v->targets[members[i]];
    f->n_replicas = (uint8_t)n;
}

/* Returns the first replica that is untried and reachable. Those that are avoided (coordinators.c)
 * come later. Suspects come last, but do not get a write that another node has refused: their
 * silence would make its outcome unknown. -1: none. */
static int choose(flight *f, int64_t now_ns) {
    int avoided = -1, suspect = -1;
    for (unsigned i = 0; i < f->n_replicas; i++) {
        target *t = f->replicas[i];
        if (f->tried & 1u << i) continue;
        reach r = dkv_client_target_reach(t, now_ns);
        if (t->ails && now_ns - t->signed_ns >= PROBE_NS) dkv_client_target_ping(t, now_ns);
        if (r == REACH_GOOD && !dkv_client_avoids(f, t, now_ns)) return (int)i;
        if (r == REACH_GOOD && avoided < 0) avoided = (int)i;
        if (r == REACH_SUSPECT) {
            dkv_client_target_probe(t, &f->op->request, now_ns);
            if (suspect < 0 && !f->refused) suspect = (int)i;
        }
    }
    return avoided >= 0 ? avoided : suspect;
}

/* Remembers the failure of one replica, to report it if all fail. */
static void note_failure(flight *f, const target *t, int err, const char *why, bool from_node) {
    dkv_client_op *op = f->op;
    if (f->has_finding) return;
    if (f->refused && outcome_of(f) == DKV_OUTCOME_NOT_APPLIED) return; /* that answer says more */
    if (f->refused) forget_failures(f);
    char text[DKV_NAME_MAX + sizeof ": " + DKV_DETAIL_MAX];
    snprintf(text, sizeof text, "%s: %s", t->id, why);
    dkv_phrases_add(&f->reasons, text);
    bool is_listed = false; /* a write may return to a replica */
    for (unsigned i = 0; i < op->n_missing; i++) is_listed |= strcmp(op->missing[i], t->id) == 0;
    if (!is_listed && op->n_missing < DKV_REPLICAS_MAX) {
        snprintf(op->missing[op->n_missing++], sizeof op->missing[0], "%s", t->id);
    }
    if (!f->err || (from_node && !f->from_node)) {
        f->err = err;
        f->from_node = from_node;
    }
}

/* Adds the replicas that were not tried because they were unreachable a moment ago. */
static void note_untried(flight *f) {
    for (unsigned i = 0; i < f->n_replicas; i++) {
        const target *t = f->replicas[i];
        if (!(f->tried & 1u << i)) note_failure(f, t, DKV_ERR_UNAVAILABLE, t->why, false);
    }
}

static void set_timer(dkv_client *client, flight *f, int64_t at_ns) {
    if (at_ns > f->deadline_ns) at_ns = f->deadline_ns;
    /* This cannot fail, because the timer was set when the operation started. */
    (void)dkv_timers_set(&client->timers, &f->timer, at_ns);
}

/* How long a read waits for the target before it may hedge. */
static int64_t usual_wait(const dkv_client *client, const target *t) {
    int64_t p99_ns = (int64_t)t->get_ns.value;
    if (!client->hedges || p99_ns > client->hedge_ns) return client->hedge_ns;
    return p99_ns > HEDGE_MIN_NS ? p99_ns : HEDGE_MIN_NS;
}

/* How long an attempt may take before the client looks at it. */
static int64_t first_wait(const dkv_client *client, const flight *f, const target *t) {
    if (is_prompt_read(f)) return usual_wait(client, t);
    bool may_hurry = client->writer.takes_marked && !f->needs_all;
    return may_hurry ? dkv_tries_hasty_ns(client->silence_ns) : client->silence_ns;
}

/* Goes on with the replicas of the latest map. */
static void use_new_map(dkv_client *client, flight *f) {
    const view *v = dkv_client_view(client);
    order_replicas(client, v, f);
    f->epoch = v->map->epoch;
    f->tried = f->refusers = f->passed = 0;
    f->displaced = NULL;
    forget_failures(f);
}

/* No replica is left to ask. The key may have moved while this client was idle. */
static bool look_for_map(dkv_client *client, flight *f, int64_t now_ns) {
    if (f->tries.is_in_doubt || f->refused || f->has_looked) return false;
    f->has_looked = true;
    f->looks = dkv_client_view_look(client, now_ns);
    if (f->looks) set_timer(client, f, now_ns + LOOK_NS);
    return f->looks;
}

/* Waits for a node that restarts. Returns false if there is none, or no time for that. */
static bool begin_pause(dkv_client *client, flight *f, int64_t now_ns) {
    int64_t left_ns = f->deadline_ns - now_ns - (is_read(f) ? 0 : dkv_ns_of_ms(WRITE_GRACE_MS));
    int64_t pause_ns = dkv_retry_pause_ns(left_ns, (uint64_t)now_ns / 1000);
    f->pauses = f->tries.meets_restart && pause_ns;
    if (f->pauses) set_timer(client, f, now_ns + pause_ns);
    return f->pauses;
}

/* All replicas were tried. Returns true if a fresh get goes on as a plain one. */
static bool settle_for_one(flight *f, int64_t now_ns) {
    unsigned in_flight = 0;
    bool waits = false;
    if (!f->op->request.is_fresh || f->trusts_one || f->has_finding) return false;
    if (!f->from_node || f->err != DKV_ERR_UNAVAILABLE) return false;
    for (unsigned i = 0; i < f->n_replicas; i++) {
        const attempt *a = &f->attempts[i];
        if (!a->target) continue;
        int64_t heard_ns = a->target->heard_ns;
        int64_t silent_ns = now_ns - (heard_ns > a->since_ns ? heard_ns : a->since_ns);
        if (a->sent && silent_ns >= ALONE_NS / 4) dkv_client_target_ping(a->target, now_ns);
        waits |= silent_ns < ALONE_NS;
        in_flight |= 1u << i;
    }
    if (waits) return false;
    f->trusts_one = true;
    f->tried = (uint8_t)in_flight;
    forget_failures(f);
    return true;
}

/* Makes replicas eligible again that were too slow to connect: those that have answered since, or
 * as a last resort all that are still connecting. Returns whether there were any. */
static bool take_back_passed(flight *f, bool is_last_resort, int64_t now_ns) {
    unsigned back = 0;
    for (unsigned i = 0; i < f->n_replicas; i++) {
        const target *t = f->replicas[i];
        if (!(f->passed & 1u << i)) continue;
        bool is_connecting = t->lanes[f->attempts[i].lane].stream != NULL;
        if (dkv_client_target_reach(t, now_ns) == REACH_GOOD || (is_last_resort && is_connecting))
            back |= 1u << i;
    }
    f->passed &= (uint8_t)~back;
    f->tried &= (uint8_t)~back;
    return back != 0;
}

/* Sends the operation to the next replica. If there is none, the operation waits for the attempts
 * in flight, or fails if there are none. */
static void try_next(dkv_client *client, flight *f, int64_t now_ns) {
    int chosen;
    while ((chosen = choose(f, now_ns)) >= 0) {
        target *t = f->replicas[chosen];
        attempt *a = &f->attempts[chosen];
        f->tried = (uint8_t)(f->tried | 1u << chosen);
        f->passed &= (uint8_t) ~(1u << chosen);
        a->flight = f;
        int err = dkv_client_target_enqueue(t, a, now_ns);
        if (!err) {
            f->n_in_flight++;
            f->latest = (uint8_t)chosen;
            set_timer(client, f, now_ns + first_wait(client, f, t));
            return;
        }
        note_failure(f, t, err, t->why, false);
    }
    if (settle_for_one(f, now_ns)) {
        try_next(client, f, now_ns);
        return;
    }
    if (f->n_in_flight > 0) {
        set_timer(client, f, now_ns + client->hedge_ns);
        return;
    }
    if (f->has_finding) {
        finish(client, f);
        return;
    }
    if (!f->tries.is_in_doubt && client->epoch > f->epoch) {
        use_new_map(client, f);
        try_next(client, f, now_ns);
        return;
    }
    if (!f->refused && !f->tries.meets_restart && take_back_passed(f, true, now_ns)) {
        try_next(client, f, now_ns);
        return;
    }
    if (begin_pause(client, f, now_ns) || look_for_map(client, f, now_ns)) return;
    note_untried(f);
    fail_with(client, f, f->err, outcome_of(f));
}

/* Goes on when a later map has come, or when no answer will come any more. */
static void end_look(dkv_client *client, flight *f, int64_t now_ns) {
    f->looks = client->epoch == f->epoch && client->asks_map && now_ns < f->deadline_ns;
    if (f->looks) {
        set_timer(client, f, now_ns + LOOK_NS);
    } else {
        try_next(client, f, now_ns);
    }
}

static void end_pause(dkv_client *client, flight *f, int64_t now_ns) {
    f->pauses = false;
    if (now_ns >= f->deadline_ns) {
        fail_with(client, f, DKV_ERR_DEADLINE, outcome_of(f));
        return;
    }
    dkv_tries_begin_again(&f->tries, &f->op->request);
    use_new_map(client, f);
    try_next(client, f, now_ns);
}

/* ---- results of an attempt ------------------------------------------------------------------ */

/* An attempt has failed: sends the operation to the next replica, if that is safe. */
static void go_on(dkv_client *client, flight *f) {
    if (is_wait(f) && dkv_monotonic_ns() >= f->deadline_ns - dkv_ns_of_ms(WAIT_GRACE_MS)) {
        fail_with(client, f, f->err, DKV_OUTCOME_NONE);
    } else if (!dkv_tries_may_go_on(&f->tries)) {
        fail_with(client, f, f->err, DKV_OUTCOME_UNKNOWN);
    } else {
        try_next(client, f, dkv_monotonic_ns());
    }
}

static void attempt_failed(dkv_client *client, attempt *a, int err, const char *why) {
    flight *f = a->flight;
    const target *t = f->replicas[a - f->attempts];
    f->n_in_flight--;
    if (!has_effects(f) || !a->sent || f->tries.only_borrows) {
        note_failure(f, t, err, why, false);
    } else {
        char text[DKV_DETAIL_MAX + 32];
        snprintf(text, sizeof text, "it was sent, but not answered (%s)", why);
        dkv_tries_lost(&f->tries, &f->op->request);
        note_failure(f, t, err, text, false);
    }
    go_on(client, f);
}

static void copy_names(const dkv_node_names *from, uint8_t *n, char to[][DKV_NAME_MAX + 1]) {
    for (unsigned i = 0; i < from->n; i++) {
        memcpy(to[i], from->ids[i].data, from->ids[i].len);
        to[i][from->ids[i].len] = 0;
    }
    *n = from->n;
}

static int copy_value(dkv_slice from, dkv_client_op *op) {
    if (from.len == 0) return DKV_OK;
    op->value = malloc(from.len);
    if (!op->value) return DKV_ERR_NO_MEMORY;
    memcpy(op->value, from.data, from.len);
    op->value_len = from.len;
    return DKV_OK;
}

static void copy_detail(dkv_slice from, dkv_client_op *op) {
    size_t len = from.len < sizeof op->detail ? from.len : sizeof op->detail - 1;
    if (len) memcpy(op->detail, from.data, len);
    op->detail[len] = 0;
}

/* Copies the answer, except its value. */
static void copy_reply(const dkv_reply *reply, dkv_client_op *op) {
    op->err = reply->err;
    op->reason = reply->reason;
    op->outcome = reply->outcome;
    op->version = reply->version;
    op->has_newer = reply->has_newer;
    op->is_repeated = reply->is_repeated;
    op->is_too_large = reply->is_too_large;
    op->number = reply->number;
    op->type = reply->type;
    op->watch = reply->watch;
    if (op->request.op == DKV_OP_WAIT) op->seen = reply->seen;
    op->has_changed = reply->has_changed;
    op->expires_ms = reply->expires_ms;
    op->ttl_ms = reply->ttl_ms;
    copy_names(&reply->holding, &op->n_holding, op->holding);
    copy_names(&reply->missing, &op->n_missing, op->missing);
    copy_detail(reply->detail, op);
    /* Release 0.1.0 calls a request invalid if it does not know it. */
    if (reply->err == DKV_ERR_INVALID && reply->reason == DKV_REASON_FEATURE_LEVEL) {
        op->err = DKV_ERR_PRECONDITION; /* as from a later release at feature level 1 */
        copy_detail(
            dkv_slice_of("the node is too old for commands, watches and databases other than 0: "
                         "upgrade all nodes, and run `dkv upgrade finish`"),
            op);
    }
}

/* Records how long the target took, or that it takes at least this long; once per attempt. */
static void sample(attempt *a, int64_t waited_ns) {
    if (!a->sampled && waited_ns > 0) dkv_p99_add(&a->target->get_ns, (uint64_t)waited_ns);
    a->sampled = true;
}

static void drop_finding(flight *f) {
    f->has_finding = false;
    free(f->op->value);
    f->op->value = NULL;
    f->op->value_len = 0;
}

/* The operation holds the best finding so far, so it can end at any time. */
static void keep_finding(flight *f, const dkv_reply *reply) {
    dkv_client_op *op = f->op;
    drop_finding(f);
    f->has_finding = true;
    f->found = dkv_finding_version(reply);
    copy_reply(reply, op);
    if (op->err == DKV_ERR_NOT_FOUND) copy_detail(dkv_slice_of(dkv_err_sentence(op->err)), op);
    if (!op->err && copy_value(reply->value, op)) op->err = DKV_ERR_NO_MEMORY;
}

/* Marks as tried every replica except those that are worth asking after a partial answer. */
static void note_partial(flight *f, const dkv_reply *reply, int64_t now_ns) {
    bool has_value = f->op->err != DKV_ERR_NOT_FOUND;
    for (unsigned i = 0; i < f->n_replicas; i++) {
        target *t = f->replicas[i];
        bool is_missing = dkv_node_names_contain(&reply->missing, dkv_slice_of(t->id));
        bool is_skipped = has_value && (t->suspect || f->trusts_one);
        if (is_skipped) dkv_client_target_probe(t, &f->op->request, now_ns);
        if (!is_missing || is_skipped) f->tried = (uint8_t)(f->tried | 1u << i);
    }
}

/* The node's answer, or the values of a transaction whose condition does not hold. */
static bool has_value(const flight *f, const dkv_reply *reply) {
    if (reply->err != DKV_ERR_CONDITION) return !reply->err;
    return f->op->request.op == DKV_OP_TRANSACTION && dkv_answers_check(reply->answers) >= 0;
}

static void send_again(dkv_client *client, flight *f, attempt *a) {
    target *t = a->target;
    dkv_client_target_forget(t, a);
    if (f->tries.ticket.hlc) {
        f->tried = (uint8_t)(1u << (a - f->attempts));
        forget_failures(f);
    }
    a->sent = false;
    int err = dkv_client_target_enqueue(t, a, dkv_monotonic_ns());
    if (err) attempt_failed(client, a, err, t->why);
}

/* The first answer that names missing replicas is the result if no other node can do better. */
static void try_next_after(dkv_client *client, flight *f, attempt *a, const dkv_reply *reply) {
    char why[DKV_DETAIL_MAX];
    target *t = a->target;
    if (f->tries.meets_restart && reply->missing.n)
        f->tried = UINT8_MAX; /* all would say the same */
    if (is_wait(f) && !reply->restarting) t->fails_waits_ns = t->heard_ns + FAILS_WAITS_NS;
    snprintf(why, sizeof why, "%.*s", (int)reply->detail.len, (const char *)reply->detail.data);
    dkv_client_target_forget(a->target, a);
    f->n_in_flight--;
    if (dkv_reply_names_missing(reply) && !f->tries.meets_restart) {
        dkv_client_note_refusal(f, t, &reply->missing);
    }
    if (dkv_reply_names_missing(reply) && outcome_of(f) != DKV_OUTCOME_UNKNOWN && !f->refused) {
        copy_reply(reply, f->op);
        f->refused = true;
    } else {
        note_failure(f, t, reply->err, why, true);
        if (reply->outcome == DKV_OUTCOME_UNKNOWN)
            copy_names(&reply->holding, &f->op->n_holding, f->op->holding);
        if (!f->refused && f->err == reply->err && reply->reason) f->op->reason = reply->reason;
    }
    go_on(client, f);
}

/* A get has a finding that is partial, or that follows a partial one. */
static void weigh(dkv_client *client, flight *f, attempt *a, const dkv_reply *reply) {
    int64_t now_ns = dkv_monotonic_ns();
    dkv_client_target_forget(a->target, a);
    f->n_in_flight--;
    if (!f->has_finding || dkv_finding_replaces(reply, f->found)) keep_finding(f, reply);
    if (dkv_reply_is_partial(reply)) {
        note_partial(f, reply, now_ns);
        try_next(client, f, now_ns);
    } else {
        finish(client, f);
    }
}

/* Whether the node was busy, and no try of the operation can have had an effect. */
static bool may_rest(const flight *f, const dkv_reply *reply) {
    if (reply->err != DKV_ERR_BUSY || is_wait(f)) return false;
    return is_read(f) ||
           dkv_tries_final_outcome(&f->tries, reply->outcome) == DKV_OUTCOME_NOT_APPLIED;
}

/* The refusal is the result, unless the operation gets another turn. */
static void rest(dkv_client *client, flight *f, const dkv_reply *reply) {
    forget_attempts(f);
    copy_reply(reply, f->op);
    f->refused = true;
    if (!dkv_window_rest(client, f, dkv_monotonic_ns())) finish(client, f);
}

/* The answer is the result, unless the node is busy. */
static void end_with(dkv_client *client, flight *f, attempt *a, const dkv_reply *reply) {
    dkv_client_op *op = f->op;
    dkv_client_target_forget(a->target, a); /* finish cancels the others */
    if (f->has_finding) drop_finding(f);
    if (may_rest(f, reply)) {
        rest(client, f, reply);
        return;
    }
    copy_reply(reply, op);
    op->outcome = dkv_tries_final_outcome(&f->tries, reply->outcome);
    if (!is_read(f) && op->outcome == DKV_OUTCOME_NONE) op->outcome = DKV_OUTCOME_UNKNOWN;
    if (has_value(f, reply) && copy_value(reply->value, op)) op->err = DKV_ERR_NO_MEMORY;
    finish(client, f);
}

/* A node takes a command that it does not know for a read, and answers it with an error. */
static bool is_unknown_to_node(const flight *f, const dkv_reply *reply) {
    return f->op->request.op == DKV_OP_COMMAND && !reply->err && !reply->outcome &&
           reply->has_answers && reply->answers.len && reply->answers.data[0] == DKV_ANSWER_ERROR;
}

static void answered(dkv_client *client, attempt *a, const dkv_reply *reply) {
    flight *f = a->flight;
    dkv_client_op *op = f->op;
    target *t = a->target;
    bool is_write = !is_read(f);
    dkv_reply too_old;
    if (is_unknown_to_node(f, reply)) {
        too_old =
            (dkv_reply){.err = DKV_ERR_PRECONDITION,
                        .outcome = DKV_OUTCOME_NOT_APPLIED,
                        .reason = DKV_REASON_FEATURE_LEVEL,
                        .detail = dkv_slice_of("the node is too old for this command: upgrade "
                                               "all nodes, and run `dkv upgrade finish`")};
        reply = &too_old;
    }
    bool fits = is_write == (reply->outcome == DKV_OUTCOME_APPLIED) &&
                reply->has_answers == dkv_op_has_answers(op->request.op);
    if (!reply->err && !fits) {
        return; /* an answer to another kind of request counts as no answer */
    }
    dkv_writer_learn(&client->writer, &client->loan, &f->tries, reply, a->since_ns, t->heard_ns);
    if (is_prompt_read(f)) sample(a, t->heard_ns - a->since_ns);
    if (is_write && !reply->err) dkv_client_note_applied(client, f, a, reply);
    bool is_finding = op->request.op == DKV_OP_GET && dkv_reply_is_finding(reply);
    if (is_finding && (f->has_finding || dkv_reply_is_partial(reply))) {
        weigh(client, f, a, reply);
        return;
    }
    switch (dkv_tries_answered(&f->tries, &op->request, reply)) {
    case DKV_TRY_ENDS: end_with(client, f, a, reply); break;
    case DKV_TRY_SAME_NODE: send_again(client, f, a); break;
    case DKV_TRY_NEXT_NODE: try_next_after(client, f, a, reply); break;
    }
}

const dkv_attempt_events dkv_client_flight_events = {attempt_failed, answered,
                                                     dkv_client_view_check};

/* ---- timers --------------------------------------------------------------------------------- */

#define OVERLOADED "the node is overloaded"
#define STALLED "the requests ahead of it did not complete in time: a node hangs or is overloaded"

static const char *why_unsent(const target *t) {
    return dkv_throttle_is_on(&t->throttle, dkv_monotonic_ns()) && t->lanes[SMALL].accepted
               ? OVERLOADED
               : "could not connect in time";
}

void dkv_client_flight_shed(dkv_client *client, flight *f) {
    const target *t = f->attempts[f->latest].target;
    if (!f->refused) note_failure(f, t ? t : f->replicas[0], DKV_ERR_BUSY, OVERLOADED, false);
    fail_with(client, f, DKV_ERR_BUSY, outcome_of(f));
}

/* The operations ahead may wait for any of their replicas, so no node is named. */
static void end_wait(dkv_client *client, flight *f) {
    if (!f->refused) dkv_phrases_add(&f->reasons, STALLED);
    fail_with(client, f, DKV_ERR_BUSY, outcome_of(f));
}

static void note_silent(flight *f) {
    for (unsigned i = 0; i < f->n_replicas; i++) {
        if (!f->attempts[i].target) continue;
        const char *why =
            f->attempts[i].sent ? "no answer in time" : why_unsent(f->attempts[i].target);
        note_failure(f, f->attempts[i].target, DKV_ERR_DEADLINE, why, false);
    }
}

/* How long the target of `a` may be silent before it is a suspect. A bulk call keeps nodes busy on
 * purpose (rule 3 of window.h). If its writes left a node that is only slow, their next coordinator
 * would wait for the same replicas, and would have to open links to them first. */
static int64_t allowed_silence_ns(const dkv_client *client, const flight *f, const attempt *a) {
    if (is_prompt_read(f)) return client->hedge_ns;
    bool is_patient = f->needs_all && f->op->is_bulk && a->target->lanes[a->lane].accepted;
    return is_patient && f->time_ns / 2 > client->silence_ns ? f->time_ns / 2 : client->silence_ns;
}

static void suspect_silent(const dkv_client *client, const flight *f, int64_t now_ns) {
    for (unsigned i = 0; i < DKV_REPLICATION_MAX; i++) {
        const attempt *a = &f->attempts[i];
        if (!a->target) continue;
        bool is_early = now_ns - a->since_ns < allowed_silence_ns(client, f, a);
        if (is_early && now_ns < f->deadline_ns) continue;
        if (a->sent && is_wait(f)) { /* its silence means nothing until the timeout */
            if (now_ns >= f->deadline_ns) a->target->fails_waits_ns = now_ns + FAILS_WAITS_NS;
            continue;
        }
        dkv_client_target_suspect(a->target, a->since_ns, now_ns);
    }
}

/* Whether a read may ask the next replica because the target of `a` has not answered yet. */
static bool may_try_next(dkv_client *client, const attempt *a, int64_t now_ns) {
    int64_t waited_ns = now_ns - a->since_ns;
    bool is_silent = a->target->heard_ns < a->since_ns && waited_ns >= client->hedge_ns;
    bool moves_up = now_ns - dkv_window_advanced_ns(a->flight) < SILENCE_MAX_NS;
    if (is_silent || (waited_ns >= SILENCE_MAX_NS && !moves_up) || !client->hedges) {
        client->stats.passed_over++;
        return true;
    }
    if (client->hedge_credit < READS_PER_HEDGE) return false;
    client->hedge_credit -= READS_PER_HEDGE;
    client->stats.hedged++;
    return true;
}

/* Whether a read with a finding has waited long enough for every replica in flight. */
static bool waited_long_enough(const dkv_client *client, const flight *f, int64_t now_ns) {
    for (unsigned i = 0; i < DKV_REPLICATION_MAX; i++) {
        const attempt *a = &f->attempts[i];
        if (!a->target) continue;
        bool is_silent = a->target->heard_ns < a->since_ns;
        if (f->op->err == DKV_ERR_NOT_FOUND) {
            if (now_ns - a->since_ns < (is_silent ? client->hedge_ns : SILENCE_MAX_NS))
                return false;
        } else if (now_ns - (is_silent ? a->since_ns : a->target->heard_ns) < SILENCE_MAX_NS) {
            return false;
        }
    }
    return true;
}

static void advance_read(dkv_client *client, flight *f, int64_t now_ns) {
    attempt *a = &f->attempts[f->latest];
    if (a->target) sample(a, now_ns - a->since_ns);
    bool has_next = choose(f, now_ns) >= 0;
    if (has_next ? !a->target || may_try_next(client, a, now_ns) : settle_for_one(f, now_ns)) {
        try_next(client, f, now_ns);
        return;
    }
    if (!has_next && f->has_finding && waited_long_enough(client, f, now_ns)) {
        finish(client, f);
        return;
    }
    int64_t silent_ns = a->since_ns + client->hedge_ns; /* when the target counts as silent */
    set_timer(client, f, silent_ns > now_ns ? silent_ns : now_ns + client->hedge_ns);
}

/* Leaves a node that hangs. A write that could move stays at its last replica. */
static void advance_sent(dkv_client *client, flight *f, attempt *a, int64_t now_ns) {
    int64_t again_ns;
    bool hangs = dkv_client_hangs(client, a, now_ns, &again_ns);
    if (!hangs || ((is_wait(f) || dkv_tries_can_move(&f->tries)) && choose(f, now_ns) < 0)) {
        set_timer(client, f, again_ns);
        return;
    }
    if (is_wait(f)) dkv_client_target_cancel(a->target, a);
    const char *why = a->target->ails ? "the node is cut off or slow" : "the node hangs";
    dkv_client_target_forget(a->target, a);
    attempt_failed(client, a, DKV_ERR_DEADLINE, why);
}

/* A write or a wait that was not sent moves to the next replica if its target is silent. */
static void advance_write(dkv_client *client, flight *f, int64_t now_ns) {
    for (unsigned i = 0; i < DKV_REPLICATION_MAX; i++) {
        attempt *a = &f->attempts[i];
        target *t = a->target;
        if (!t) continue;
        if (a->sent && dkv_tries_leave_hung(&f->tries, &f->op->request)) {
            advance_sent(client, f, a, now_ns);
            return;
        }
        if (!is_read(f) && dkv_client_sheds(a, now_ns)) {
            dkv_client_flight_shed(client, f);
            return;
        }
        bool stuck = !a->sent && dkv_client_target_reach(t, now_ns) != REACH_GOOD;
        if (stuck) take_back_passed(f, false, now_ns);
        if (!stuck || dkv_client_is_overloaded(t, now_ns) || choose(f, now_ns) < 0) {
            set_timer(client, f,
                      a->sent && now_ns - a->since_ns >= allowed_silence_ns(client, f, a)
                          ? f->deadline_ns
                          : now_ns + first_wait(client, f, t));
            return;
        }
        dkv_client_target_forget(t, a);
        f->n_in_flight--;
        f->passed = (uint8_t)(f->passed | 1u << i);
        note_failure(f, t, DKV_ERR_UNAVAILABLE, why_unsent(t), false);
        try_next(client, f, now_ns);
        return;
    }
}

/* Whether the operation was sent nowhere, and only waits for connections to silent nodes. */
static bool is_stranded(const flight *f, int64_t now_ns) {
    for (unsigned i = 0; i < DKV_REPLICATION_MAX; i++) {
        const attempt *a = &f->attempts[i];
        if (a->target && (a->sent || dkv_client_target_reach(a->target, now_ns) == REACH_GOOD))
            return false;
    }
    return f->n_in_flight && !f->tries.is_in_doubt && !f->has_finding && !f->refused;
}

/* The replicas may have left while this client was idle, and the address of a deleted machine
 * doesn't refuse connections. Returns true if the operation goes on with a later map. */
static bool leave_former_replicas(dkv_client *client, flight *f, int64_t now_ns) {
    if (!is_stranded(f, now_ns)) return false;
    if (client->epoch == f->epoch) {
        if (choose(f, now_ns) < 0) dkv_client_view_look(client, now_ns);
        return false;
    }
    for (attempt *a = f->attempts; a < f->attempts + DKV_REPLICATION_MAX; a++) {
        if (a->target) dkv_client_target_forget(a->target, a);
    }
    f->n_in_flight = 0;
    use_new_map(client, f);
    try_next(client, f, now_ns);
    return true;
}

void dkv_client_flight_due(dkv_client *client, flight *f) {
    int64_t now_ns = dkv_monotonic_ns();
    if (f->turn.phase == TURN_WAITS || f->turn.phase == TURN_RESTS) {
        if (!dkv_window_keeps_waiting(client, f, now_ns)) end_wait(client, f);
        return;
    }
    dkv_window_extend(client, f);
    if (f->looks) {
        end_look(client, f, now_ns);
        return;
    }
    if (f->pauses) {
        end_pause(client, f, now_ns);
        return;
    }
    suspect_silent(client, f, now_ns);
    if (now_ns < f->deadline_ns && leave_former_replicas(client, f, now_ns)) return;
    if (now_ns >= f->deadline_ns && f->has_finding) {
        finish(client, f);
    } else if (now_ns >= f->deadline_ns) {
        dkv_outcome outcome = outcome_of(f);
        if (!is_read(f)) dkv_client_note_timeout(&f->attempts[f->latest], now_ns);
        note_silent(f);
        fail_with(client, f, DKV_ERR_DEADLINE, outcome);
    } else if (is_prompt_read(f)) {
        advance_read(client, f, now_ns);
    } else {
        advance_write(client, f, now_ns);
    }
}

/* ---- starting an operation ------------------------------------------------------------------ */

static void reset(dkv_client_op *op, flight *f) {
    op->done = false;
    op->err = DKV_OK;
    op->reason = DKV_REASON_NONE;
    op->outcome = DKV_OUTCOME_NONE;
    op->version = (dkv_version){0};
    op->has_newer = op->is_repeated = op->is_too_large = false;
    op->value = NULL;
    op->value_len = 0;
    op->n_holding = 0;
    op->n_missing = 0;
    op->detail[0] = 0;
    op->internal = f;
}

void dkv_client_flight_init(const dkv_client *client, const view *v, batch *b, flight *f,
                            dkv_client_op *op) {
    *f = (flight){.op = op, .batch = b};
    reset(op, f);
    begin_reasons(f);
    dkv_request *request = &op->request;
    if (dkv_op_has_commands(request->op)) request->op = dkv_commands_op(request->commands);
    f->err = dkv_request_check(&op->request, op->detail);
    if (f->err) op->is_too_large = dkv_request_is_too_large(request);
    if (f->err) return;
    unsigned n = dkv_ring_replication(v->ring);
    f->awaits_all =
        !dkv_request_is_decided(request) && dkv_level_needs(request->level, request->op, n) == n;
    f->needs_all = f->awaits_all && !is_read(f);
    f->epoch = v->map->epoch;
    f->token = dkv_request_token(request);
    order_replicas(client, v, f);
    f->tries = dkv_tries_of(request, dkv_transaction_may_repeat(request));
}

void dkv_client_flight_run(dkv_client *client, flight *f, int64_t now_ns) {
    f->deadline_ns = now_ns + f->time_ns;
    if (f->turn.n_refusals) dkv_tries_begin_again(&f->tries, &f->op->request);
    if (f->turn.n_refusals || f->epoch < client->epoch) use_new_map(client, f);
    try_next(client, f, now_ns);
}

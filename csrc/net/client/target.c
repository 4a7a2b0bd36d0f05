/* The client's view of each member: its connection, and how well it answers.
 *
 * A target is good, suspect or unreachable.
 * - It becomes suspect when a request has waited too long and nothing at all was received from the
 *   target meanwhile. Anything that is received makes it good again. The client sends probes to
 *   suspects: reads that no operation waits for, so that no operation is delayed by finding out
 *   whether the target is back.
 * - It is unreachable for a while after a failed attempt to connect; the next use after that
 *   connects again. If a working connection breaks, the next use connects at once. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "base/err.h"
#include "client/internal.h"
#include "wire/wire.h"

#define PROBE_ID 0u /* ids of attempts start at 1 */
#define PROBE_TIMEOUT_MS 1000u

static void want_large_lane(target *t);

/* Schedules the lane for sending, unless it is held and its requests must wait longer. */
static void lane_schedule(lane *l) {
    if (l->held && !dkv_rpc_nagle_may_send(&l->nagle, dkv_monotonic_ns())) return;
    if (l->held) list_remove(&l->pump);
    l->held = false;
    list_add(&l->target->client->to_pump, &l->pump);
}

void dkv_client_release_held(dkv_client *client) {
    list_node *node;
    while ((node = list_first(&client->held))) {
        lane *l = LIST_OWNER(node, lane, pump);
        lane_schedule(l);
        if (l->held) return;
    }
}

static dkv_rpc_kind kind_of(const attempt *a) {
    return dkv_op_writes(a->flight->op->request.op) ? DKV_RPC_WRITE : DKV_RPC_READ;
}

/* ---- suspects ------------------------------------------------------------------------------- */

static void mark_heard(target *t) {
    t->heard_ns = t->client->heard_ns = dkv_monotonic_ns();
    t->pinged_ns = 0;
    t->suspect = false;
}

void dkv_client_target_suspect(target *t, int64_t since_ns, int64_t now_ns) {
    if (t->suspect || t->heard_ns >= since_ns) return;
    t->suspect = true;
    t->probe_ns = now_ns + PROBE_NS;
}

reach dkv_client_target_reach(const target *t, int64_t now_ns) {
    if (now_ns < t->retry_ns) return REACH_NONE;
    return t->suspect ? REACH_SUSPECT : REACH_GOOD;
}

/* ---- the end of a session ------------------------------------------------------------------- */

static void lane_detach(lane *l) {
    if (l->stream) {
        dkv_rpc_stream_set_user(l->stream, NULL);
        dkv_rpc_stream_cancel(l->stream);
    }
    l->stream = NULL;
    l->accepted = l->held = false;
    list_remove(&l->pump);
    dkv_rpc_nagle_answered(&l->nagle);
}

static void detach_lanes(target *t) {
    t->answered = false;
    t->pinged_ns = t->endpoint.route.renews_ns = 0;
    for (int i = 0; i < N_LANES; i++) lane_detach(&t->lanes[i]);
}

void dkv_client_fail_attempts(list *attempts, int err) {
    list_node *node;
    while ((node = list_first(attempts))) {
        attempt *a = LIST_OWNER(node, attempt, node);
        target *t = a->target;
        dkv_client_target_forget(t, a);
        t->client->events->failed(t->client, a, err, t->why);
    }
}

/* The error of an operation whose session has ended with `err`. For example, CANCELLED here means
 * that the node cancelled the stream, not that the caller cancelled the operation. */
static int err_of_link(int err) {
    bool says_more = err == DKV_ERR_UNAUTHENTICATED || err == DKV_ERR_PERMISSION ||
                     err == DKV_ERR_PROTOCOL || err == DKV_ERR_NO_MEMORY;
    return says_more ? err : DKV_ERR_UNAVAILABLE;
}

/* How long the target counts as unreachable after a failed attempt to connect. A dead node refuses
 * connections, which costs nobody anything. A node that closes them, or leaves them unanswered, has
 * too many clients, so they come back ever later, and not all at once. */
static int64_t reconnect_pause(target *t) {
    if (strcmp(t->why, DKV_RPC_REFUSED) == 0) return RECONNECT_NS;
    int64_t pause_ns = RECONNECT_NS << t->busy;
    if (t->busy < RECONNECT_DOUBLED_MAX) t->busy++;
    return pause_ns / 2 + (int64_t)(t->pair_id % (uint64_t)pause_ns);
}

/* Ends both lanes. The target counts as unreachable before its attempts fail, so that they do not
 * choose it again at once. */
static void broken(target *t, int err, const char *why) {
    snprintf(t->why, sizeof t->why, "%s", *why ? why : dkv_err_sentence(err));
    err = err_of_link(err);
    t->retry_ns = dkv_monotonic_ns() + (t->lanes[SMALL].accepted ? 0 : reconnect_pause(t));
    detach_lanes(t);
    dkv_client_fail_attempts(&t->sent, err);
    for (int i = 0; i < N_LANES; i++) dkv_client_fail_attempts(&t->lanes[i].waiting, err);
}

static void open_failed(target *t, int err) {
    bool nowhere = t->endpoint.address[0] == 0;
    broken(t, err, nowhere ? "it has no address in the cluster map" : dkv_err_sentence(err));
}

/* ---- callbacks ------------------------------------------------------------------------------ */

static void on_opened(void *user, dkv_rpc_stream *stream) {
    (void)stream;
    lane *l = user;
    if (!l) return;
    l->accepted = true;
    l->target->busy = 0;
    mark_heard(l->target);
    l->target->opened_ns = l->target->heard_ns;
    lane_schedule(l);
}

static void on_reply(void *user, uint64_t id, const dkv_reply *reply) {
    target *t = user;
    if (id == PROBE_ID && (reply->err == DKV_ERR_INVALID || reply->err == DKV_ERR_UNAVAILABLE)) {
        t->signed_ns = t->heard_ns;
        t->ails = reply->err == DKV_ERR_UNAVAILABLE && t->client->writer.takes_marked;
    }
    attempt *a = dkv_map_get(&t->client->attempts, id);
    if (!a || a->target != t || !a->sent) return;
    if (a->counted_ns) dkv_client_judge_write(a, reply);
    t->client->events->answered(t->client, a, reply);
}

static void on_message(void *user, dkv_rpc_stream *stream, dkv_slice bytes) {
    (void)stream;
    lane *l = user;
    if (!l) return;
    target *t = l->target;
    mark_heard(t);
    /* Requests on the small lane may be answered on the large one. */
    lane *small = &t->lanes[SMALL];
    dkv_rpc_nagle_answered(&small->nagle);
    if (small->held) lane_schedule(small);
    if (l == &t->lanes[SMALL]) t->answered = true;
    if (bytes.len > DKV_WIRE_LARGE) want_large_lane(t);
    uint64_t epoch = 0;
    int err = dkv_wire_each_reply(bytes, on_reply, t, &epoch);
    t->client->events->has_epoch(t->client, t, epoch);
    if (err) broken(t, err, "it sent an invalid message");
}

/* The node has performed none of the lane's unanswered requests, so other replicas may get them. */
static void take_back(lane *l) {
    target *t = l->target;
    for (list_node *node = t->sent.head.next; node != &t->sent.head; node = node->next) {
        attempt *a = LIST_OWNER(node, attempt, node);
        if (&t->lanes[a->lane] != l) continue;
        a->sent = false;
        l->nagle.waiting[kind_of(a)]++;
    }
}

static void on_closed(void *user, dkv_rpc_stream *stream, int err, const char *detail) {
    (void)stream;
    lane *l = user;
    if (!l) return;
    l->stream = NULL;
    lane *lanes = l->target->lanes;
    bool is_foreign = err == DKV_ERR_PRECONDITION; /* it has another cluster, or lacks members */
    /* A node that stops ends its sessions gracefully, after its last answers. But if there are two
     * lanes, some of these may still arrive on the other one. */
    bool has_stopped = !err && !lanes[SMALL].stream && !lanes[LARGE].stream;
    if (is_foreign || has_stopped) take_back(l);
    if (is_foreign) lanes[SMALL].accepted = false; /* counts as unreachable for a while */
    if (!err) detail = "it closed the session";
    broken(l->target, err ? dkv_client_member_err(err, &detail) : DKV_ERR_UNAVAILABLE, detail);
}

static const dkv_rpc_stream_events lane_events = {
    .message = on_message,
    .closed = on_closed,
    .opened = on_opened,
};

/* ---- connecting ----------------------------------------------------------------------------- */

/* Sends the number of the pair, and what it knows of the cluster, before anything else. */
static int announce_pair(target *t, dkv_rpc_stream *stream) {
    dkv_buf *scratch = &t->client->scratch;
    scratch->len = 0;
    const dkv_cluster_map *map = dkv_client_view(t->client)->map;
    int err = dkv_wire_put_lane(scratch, t->pair_id);
    if (!err && map->cluster_id) err = dkv_wire_put_cluster_id(scratch, map->cluster_id);
    if (!err) err = dkv_wire_put_map_mark(scratch, dkv_map_mark_of(map));
    if (!err) err = dkv_rpc_stream_send(stream, dkv_buf_slice(scratch));
    if (!err) dkv_rpc_stream_flush(stream);
    return err;
}

static int lane_open(lane *l) {
    target *t = l->target;
    if (l == &t->lanes[SMALL]) {
        if (getrandom(&t->pair_id, sizeof t->pair_id, 0) != sizeof t->pair_id)
            return DKV_ERR_INTERNAL;
        t->pair_id |= 1; /* not 0 */
        if (t->retry_ns) dkv_endpoint_retry_now(&t->endpoint);
    }
    int err = dkv_endpoint_open(&t->endpoint, "/dkv.v1.KV/Session", &lane_events, l, &l->stream);
    if (!err) err = announce_pair(t, l->stream);
    return err;
}

/* Opens the large lane when the first large value is written or read, if the small lane has
 * received an answer. Until the large lane is accepted, the small one carries everything. */
static void want_large_lane(target *t) {
    lane *l = &t->lanes[LARGE];
    if (t->answered && !l->stream && lane_open(l)) lane_detach(l);
}

/* Rule 5 of rpc/route.h. */
static void renew_detour(target *t, int64_t now_ns) {
    int64_t renews_ns = t->endpoint.route.renews_ns;
    if (!renews_ns || now_ns < renews_ns || !list_is_empty(&t->sent)) return;
    if (list_is_empty(&t->lanes[SMALL].waiting) && list_is_empty(&t->lanes[LARGE].waiting))
        detach_lanes(t);
}

/* ---- requests ------------------------------------------------------------------------------- */

int dkv_client_target_enqueue(target *t, attempt *a, int64_t now_ns) {
    dkv_client *client = t->client;
    lane *l = &t->lanes[SMALL];
    renew_detour(t, now_ns);
    int err = l->stream ? DKV_OK : lane_open(l);
    if (err) {
        open_failed(t, err);
        return err_of_link(err);
    }
    a->id = ++client->last_id;
    err = dkv_map_set(&client->attempts, a->id, a);
    if (err) {
        snprintf(t->why, sizeof t->why, "%s", dkv_err_sentence(err));
        return err;
    }
    a->target = t;
    a->sent = false;
    a->since_ns = now_ns;
    if (a->flight->op->request.value.len > DKV_WIRE_LARGE) {
        want_large_lane(t);
        if (t->lanes[LARGE].accepted) l = &t->lanes[LARGE];
    }
    if (kind_of(a) == DKV_RPC_READ && dkv_throttle_is_on(&t->throttle, now_ns)) {
        list_add_first(&l->waiting, &a->node); /* it overtakes the throttled writes */
        if (!l->held) list_remove(&l->pump);
    } else {
        list_add(&l->waiting, &a->node);
    }
    a->lane = l == &t->lanes[LARGE] ? LARGE : SMALL;
    l->nagle.waiting[kind_of(a)]++;
    if (l->accepted) lane_schedule(l);
    return DKV_OK;
}

void dkv_client_target_forget(target *t, attempt *a) {
    list_remove(&a->node);
    if (!a->sent) t->lanes[a->lane].nagle.waiting[kind_of(a)]--;
    if (a->counted_ns) dkv_throttle_end(&t->throttle, a->counted_ns);
    a->counted_ns = 0;
    dkv_map_remove(&t->client->attempts, a->id);
    a->target = NULL;
}

/* Sends a request that no attempt waits for. */
static void send_alone(lane *l, uint64_t id, const dkv_request *request) {
    dkv_buf *scratch = &l->target->client->scratch;
    scratch->len = 0;
    if (dkv_wire_put_request(scratch, id, request)) return;
    if (dkv_rpc_stream_send(l->stream, dkv_buf_slice(scratch)) == DKV_OK) lane_schedule(l);
}

void dkv_client_target_cancel(target *t, const attempt *a) {
    lane *l = &t->lanes[a->lane];
    if (a->sent && l->stream) send_alone(l, a->id, &(dkv_request){.cancels = true});
}

void dkv_client_target_probe(target *t, const dkv_request *request, int64_t now_ns) {
    lane *l = &t->lanes[SMALL];
    if (!t->suspect || now_ns < t->probe_ns) return;
    t->probe_ns = now_ns + PROBE_NS;
    if (!l->stream) {
        int err = lane_open(l);
        if (err) open_failed(t, err);
        return;
    }
    if (!l->accepted || dkv_rpc_stream_backlog(l->stream) >= LANE_BACKLOG_MAX) return;
    dkv_request read = {.op = DKV_OP_GET,
                        .timeout_ms = PROBE_TIMEOUT_MS,
                        .database = request->database,
                        .key = request->key};
    send_alone(l, PROBE_ID, &read);
}

/* Every release refuses a get without a key at once. A new session is a sign of life, too. */
void dkv_client_target_ping(target *t, int64_t now_ns) {
    lane *l = &t->lanes[SMALL];
    if (t->pinged_ns || (!l->stream && now_ns < t->retry_ns)) return;
    t->pinged_ns = now_ns;
    if (l->accepted) send_alone(l, PROBE_ID, &(dkv_request){.op = DKV_OP_GET});
    int err = l->stream ? DKV_OK : lane_open(l);
    if (err) open_failed(t, err);
}

/* ---- sending -------------------------------------------------------------------------------- */

static uint32_t left_ms(const flight *f, int64_t now_ns) {
    int64_t left = (f->deadline_ns - now_ns) / DKV_NS_PER_MS;
    if (dkv_op_writes(f->op->request.op)) left -= WRITE_GRACE_MS;
    if (f->op->request.op == DKV_OP_WAIT) left -= WAIT_GRACE_MS;
    return left > 1 ? (uint32_t)left : 1;
}

/* The client measures by its monotonic clock how much time has passed at the nodes. That clock
 * stands still while the machine is suspended. After that, the client has to ask for the time. */
static void notice_suspend(dkv_client *client) {
    int64_t gap_ms = dkv_clock_gap_ms();
    if (llabs(gap_ms - client->clock_gap_ms) <= CLOCK_JUMP_MAX_MS) return;
    client->clock_gap_ms = gap_ms;
    client->loan.first = (dkv_version){0};
    client->writer.cluster_ms = 0;
}

static int encode(dkv_client *client, const attempt *a, int64_t now_ns) {
    dkv_request request = a->flight->op->request;
    dkv_window_extend(client, a->flight);
    request.timeout_ms = left_ms(a->flight, now_ns);
    request.is_fresh &= !a->flight->trusts_one;
    request.failover = !dkv_op_writes(request.op) && a != a->flight->attempts;
    if (dkv_op_writes(request.op)) {
        dkv_tries_prepare(&a->flight->tries, &client->writer, &client->loan, &request, now_ns);
    } else if (request.op == DKV_OP_WAIT) {
        a->flight->tries.is_hasty = request.omits_value && client->writer.takes_marked;
    }
    return dkv_wire_put_request(&client->scratch, a->id, &request);
}

/* Encodes waiting requests of `l` into client->scratch, up to half of DKV_RPC_BATCH_MAX or a little
 * more, and at most `room` writes. Returns how many. */
static size_t encode_batch(dkv_client *client, lane *l, uint32_t room, int64_t now_ns) {
    size_t n = 0;
    client->scratch.len = 0;
    for (list_node *node = l->waiting.head.next; node != &l->waiting.head; node = node->next) {
        const attempt *a = LIST_OWNER(node, attempt, node);
        bool writes = kind_of(a) == DKV_RPC_WRITE;
        if ((writes && !room) || encode(client, a, now_ns)) break;
        room -= writes;
        n++;
        if (client->scratch.len >= DKV_RPC_BATCH_MAX / 2) break;
    }
    return n;
}

static int send_batch(dkv_client *client, lane *l, uint32_t room, int64_t now_ns) {
    if (l->nagle.waiting[DKV_RPC_WRITE]) notice_suspend(client);
    size_t n = encode_batch(client, l, room, now_ns);
    if (n == 0) return DKV_ERR_NO_MEMORY;
    int err = client->scratch.len > DKV_RPC_BATCH_MAX
                  ? dkv_rpc_stream_send_buf(l->stream, &client->scratch)
                  : dkv_rpc_stream_send(l->stream, dkv_buf_slice(&client->scratch));
    if (err) return err;
    while (n-- > 0) {
        attempt *a = LIST_OWNER(list_pop(&l->waiting), attempt, node);
        a->sent = true;
        if (kind_of(a) == DKV_RPC_WRITE) {
            a->counted_ns = now_ns;
            dkv_throttle_begin(&l->target->throttle, now_ns);
        }
        dkv_rpc_nagle_sent(&l->nagle, kind_of(a));
        /* No read may be held until the answer to a wait has come. */
        l->nagle.sent[DKV_RPC_READ] -= a->flight->op->request.op == DKV_OP_WAIT;
        list_add(&l->target->sent, &a->node);
    }
    return DKV_OK;
}

/* Whether the waiting requests may be sent now. Requests on the large lane fill a message alone and
 * never wait. */
static bool may_send(dkv_client *client, lane *l) {
    if (list_is_empty(&l->waiting) || l == &l->target->lanes[LARGE]) return true;
    if (dkv_rpc_nagle_has_enough(&l->nagle)) return true;
    int64_t now_ns = dkv_monotonic_ns();
    if (dkv_rpc_nagle_may_send(&l->nagle, now_ns)) return true;
    dkv_rpc_nagle_hold(&l->nagle, now_ns);
    l->held = true;
    list_add(&client->held, &l->pump);
    return false;
}

/* A flush may hand all bytes to the kernel at once. No event would then tell that there is room. */
static bool is_congested(lane *l) {
    if (dkv_rpc_stream_backlog(l->stream) < LANE_BACKLOG_MAX) return false;
    dkv_rpc_stream_flush(l->stream);
    return dkv_rpc_stream_backlog(l->stream) >= LANE_BACKLOG_MAX;
}

/* Sends the waiting requests of `l`, unless they should wait for more (rpc/nagle.h). */
static void lane_pump(dkv_client *client, lane *l) {
    if (!l->accepted) return; /* on_opened schedules it again */
    if (!may_send(client, l)) return;
    while (!list_is_empty(&l->waiting)) {
        int64_t now_ns = dkv_monotonic_ns();
        bool writes = kind_of(LIST_OWNER(list_first(&l->waiting), attempt, node)) == DKV_RPC_WRITE;
        uint32_t room = dkv_throttle_room(&l->target->throttle, now_ns);
        if (is_congested(l)) {
            list_add(&client->congested, &l->pump);
            return;
        }
        if (writes && !room) {
            list_add(&client->congested, &l->pump);
            break;
        }
        int err = send_batch(client, l, room, now_ns);
        if (err) {
            broken(l->target, err, dkv_err_sentence(err));
            return;
        }
    }
    dkv_rpc_stream_flush(l->stream);
}

bool dkv_client_send(dkv_client *client) {
    list_node *node;
    bool did = false;
    while ((node = list_pop(&client->to_pump))) {
        lane_pump(client, LIST_OWNER(node, lane, pump));
        did = true;
    }
    return did;
}

/* ---- lifecycle ------------------------------------------------------------------------------ */

static void init_queues(target *t) {
    list_init(&t->sent);
    for (int i = 0; i < N_WINDOWS; i++) dkv_window_init(&t->windows[i], t, (window_kind)i);
    for (int i = 0; i < N_LANES; i++) {
        t->lanes[i] = (lane){.target = t};
        list_init(&t->lanes[i].waiting);
    }
}

void dkv_client_target_init(target *t, dkv_client *client, const dkv_member *member) {
    *t = (target){.client = client};
    snprintf(t->id, sizeof t->id, "%s", member->id);
    t->get_ns.value = (uint64_t)client->hedge_ns;
    dkv_endpoint_locate(&t->endpoint, &client->transport, member);
    init_queues(t);
}

void dkv_client_target_close(target *t) {
    detach_lanes(t);
    dkv_endpoint_close(&t->endpoint);
}

static void move_all(list *from, list *to) {
    list_node *node;
    while ((node = list_pop(from))) list_add(to, node);
}

void dkv_client_target_locate(target *t, const dkv_member *member, list *lost) {
    if (!dkv_endpoint_locate(&t->endpoint, &t->client->transport, member)) return;
    snprintf(t->why, sizeof t->why, "its address has changed");
    detach_lanes(t);
    move_all(&t->sent, lost);
    for (int i = 0; i < N_LANES; i++) move_all(&t->lanes[i].waiting, lost);
}

void dkv_client_target_reset(target *t) {
    init_queues(t);
    t->answered = t->suspect = t->ails = false;
    t->retry_ns = t->heard_ns = t->pinged_ns = 0;
    t->busy = 0;
    t->throttle = (dkv_throttle){0};
}

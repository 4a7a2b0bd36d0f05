/* Lets writes wait before they begin, while the node is overloaded (base/throttle.h). A write has
 * timed out if its client disconnects after waiting for about a second or more.
 *
 * 1. A connection whose next write finds no room joins a line. Other connections still read keys
 *    and answer health checks.
 * 2. The newest connection goes first. Otherwise each write would begin just before its timeout.
 * 3. A connection is *overdue* after a good part of the time after which clients have been leaving.
 *    Its write is then refused, which costs less than a timeout and a new connection.
 * 4. A pipeline is never refused. Neither is a connection that is older than the overload: its
 *    client may have no timeout, and otherwise soon comes back on a new one. Overdue connections
 *    get one turn in OVERDUE_TURN, and so does the rest of a pipeline that has had a turn.
 * 5. A client that disconnects leaves the line, and requests.c drops its writes if they are late.
 * 6. Transactions do not count while the node holds scripts back at a gate (transaction/gate.c).
 *    The two waits would add up to a timeout. */
#include "base/err.h"
#include "plain/plain.h"

#define TIMEOUT_MIN_MS 900u /* a client that leaves earlier may never have wanted a reply */
#define OVERDUE_PERCENT 40
#define OVERDUE_TURN 8u
#define TURN_WRITES 16u
#define LOOK_NS (100 * DKV_NS_PER_MS) /* between two batches of refusals */

static dkv_plain_connection *connection_of(list_node *node) {
    return node ? LIST_OWNER(node, dkv_plain_connection, in_line) : NULL;
}

static bool has_line(const dkv_plain_admission *admission) {
    return !list_is_empty(&admission->fresh) || !list_is_empty(&admission->overdue);
}

static bool has_room(dkv_plain *plain) {
    dkv_plain_admission *admission = &plain->admission;
    if (!admission->room)
        admission->room = dkv_throttle_room(&admission->throttle, plain->host->now_ns);
    return admission->room > 0;
}

static bool is_overdue(const dkv_plain_connection *c) {
    const dkv_plain_admission *admission = &c->plain->admission;
    int64_t now_ns = c->plain->host->now_ns / LOOK_NS * LOOK_NS;
    return dkv_throttle_crowded_ns(&admission->throttle, c->lined_up_ns, now_ns) >
           dkv_ns_of_ms(admission->timeout_ms) / 100 * OVERDUE_PERCENT;
}

static bool takes_room(dkv_plain_connection *c) {
    dkv_plain_admission *admission = &c->plain->admission;
    if (c->socket.has_hung_up || c->is_dismissed || c->plain->is_finishing) return true;
    if (has_line(admission) && !(c->has_waited && admission->turn_writes)) return false;
    if (!has_room(c->plain)) return false;
    admission->room--;
    admission->turn_writes -= admission->turn_writes > 0;
    return true;
}

dkv_redis_admission dkv_plain_admit_write(dkv_redis_session *s, bool may_refuse) {
    dkv_plain_connection *c = dkv_plain_of(s);
    dkv_plain_admission *admission = &c->plain->admission;
    int64_t now_ns = c->plain->host->now_ns;
    if (!dkv_throttle_is_on(&admission->throttle, now_ns) || takes_room(c)) {
        list_remove(&c->in_line);
        return DKV_REDIS_ADMITTED;
    }
    if (!c->in_line.next) {
        c->lined_up_ns = now_ns;
        list_add(c->has_waited ? &admission->overdue : &admission->fresh, &c->in_line);
    }
    may_refuse &= c->since_ns >= admission->since_ns && !c->socket.is_readable && !c->backlog.first;
    if (!may_refuse || !is_overdue(c)) return DKV_REDIS_LINED_UP;
    list_remove(&c->in_line);
    return DKV_REDIS_SHED;
}

void dkv_plain_tend_line(dkv_plain *plain) {
    dkv_plain_admission *admission = &plain->admission;
    dkv_plain_connection *c;
    admission->room = 0;
    while ((c = connection_of(list_first(&admission->fresh))) && is_overdue(c)) {
        list_add(&admission->overdue, list_pop(&admission->fresh));
        dkv_plain_activate(c);
    }
}

int64_t dkv_plain_line_due_ns(const dkv_plain *plain) {
    return has_line(&plain->admission) ? (plain->host->now_ns / LOOK_NS + 1) * LOOK_NS : INT64_MAX;
}

bool dkv_plain_may_admit(dkv_plain *plain) {
    return has_line(&plain->admission) && has_room(plain);
}

dkv_plain_connection *dkv_plain_admit(dkv_plain *plain) {
    dkv_plain_admission *admission = &plain->admission;
    list_node *next = list_last(&admission->fresh), *oldest = list_first(&admission->overdue);
    if (oldest && (!next || ++admission->turns % OVERDUE_TURN == 0)) next = oldest;
    assert(next);
    list_remove(next);
    admission->turn_writes = TURN_WRITES;
    return connection_of(next);
}

/* ---- what becomes of writes ---- */

bool dkv_plain_count_write(dkv_plain_connection *c, dkv_op op) {
    if (op == DKV_OP_TRANSACTION && dkv_node_has_gates(c->plain->host->node)) return false;
    c->write_began_ns = c->plain->host->now_ns;
    dkv_throttle_begin(&c->plain->admission.throttle, c->write_began_ns);
    dkv_plain_check_timeout(c);
    return true;
}

void dkv_plain_check_timeout(dkv_plain_connection *c) {
    if (!c->socket.has_hung_up || !c->write_began_ns || c->has_left || c->socket.fd < 0) return;
    dkv_plain_admission *admission = &c->plain->admission;
    int64_t now_ns = c->plain->host->now_ns;
    c->has_left = true;
    uint32_t waited_ms = dkv_socket_silence_ms(&c->socket);
    if (waited_ms < TIMEOUT_MIN_MS) return;
    bool is_on = dkv_throttle_is_on(&admission->throttle, now_ns);
    if (!is_on) admission->since_ns = now_ns - dkv_ns_of_ms(waited_ms);
    if (!is_on || waited_ms < admission->timeout_ms) admission->timeout_ms = waited_ms;
    dkv_throttle_note_loss(&admission->throttle, c->write_began_ns, now_ns);
}

void dkv_plain_note_write_end(dkv_plain_connection *c, int64_t began_ns, const dkv_reply *reply) {
    dkv_throttle *throttle = &c->plain->admission.throttle;
    dkv_plain_check_timeout(c);
    if (began_ns == c->write_began_ns) c->write_began_ns = 0;
    dkv_throttle_end(throttle, began_ns);
    if (!c->has_left && (!reply->err || reply->err == DKV_ERR_CONDITION))
        dkv_throttle_note_success(throttle, began_ns, c->plain->host->now_ns);
}

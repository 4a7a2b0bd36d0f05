/* Lets writes wait before they begin, while the node is overloaded (base/throttle.h). A write is
 * late if it succeeds after SLOW_MS, if its client has timed out and disconnected, or by rule 2.
 *
 * 1. A connection whose next write finds no room joins a line. Other connections still read keys
 *    and answer health checks.
 * 2. It is *overdue* after a third of the time after which clients have been leaving. Its write is
 *    then refused, which costs much less than a timeout and a new connection. While no client
 *    leaves, nothing is overdue.
 * 3. A pipeline is never refused, but newer connections overtake it. Otherwise each would begin
 *    just before its client gives up. Overdue ones get one turn in OVERDUE_TURN.
 * 4. A client that disconnects leaves the line, and requests.c drops its writes if they are late.
 */
#include "base/err.h"
#include "plain/plain.h"

#define SLOW_MS 700
#define OVERDUE_TURN 8u
#define SHED_NS (100 * DKV_NS_PER_MS) /* between two batches of refusals */

static dkv_plain_connection *first_of(const list *line) {
    list_node *node = list_first(line);
    return node ? LIST_OWNER(node, dkv_plain_connection, in_line) : NULL;
}

static bool has_line(const dkv_plain_admission *admission) {
    return !list_is_empty(&admission->fresh) || !list_is_empty(&admission->overdue);
}

static bool has_room(dkv_plain *plain) {
    dkv_plain_admission *admission = &plain->admission;
    int64_t now_ns = plain->host->now_ns;
    if (!dkv_throttle_is_on(&admission->throttle, now_ns)) return true;
    if (!admission->room) admission->room = dkv_throttle_room(&admission->throttle, now_ns);
    return admission->room > 0;
}

static bool is_overdue(const dkv_plain_connection *c) {
    const dkv_plain *plain = c->plain;
    if (!plain->admission.timeout_ms) return false;
    int64_t now_ns = plain->host->now_ns / SHED_NS * SHED_NS;
    return now_ns - c->lined_up_ns > dkv_ns_of_ms(plain->admission.timeout_ms) / 3;
}

dkv_redis_admission dkv_plain_admit_write(dkv_redis_session *s, bool may_refuse) {
    dkv_plain_connection *c = dkv_plain_of(s);
    dkv_plain *plain = c->plain;
    dkv_plain_admission *admission = &plain->admission;
    bool is_exempt = c->socket.has_hung_up || plain->is_finishing;
    if (is_exempt || ((c->has_waited || !has_line(admission)) && has_room(plain))) {
        admission->room -= admission->room && !is_exempt;
        list_remove(&c->in_line);
        return DKV_REDIS_ADMITTED;
    }
    if (!c->in_line.next) {
        c->lined_up_ns = plain->host->now_ns;
        list_add(&admission->fresh, &c->in_line);
    }
    if (!may_refuse || !is_overdue(c) || c->socket.is_readable || c->backlog.first)
        return DKV_REDIS_LINED_UP;
    list_remove(&c->in_line);
    dkv_throttle_note_late(&admission->throttle, plain->host->now_ns);
    return DKV_REDIS_SHED;
}

void dkv_plain_tend_line(dkv_plain *plain) {
    dkv_plain_admission *admission = &plain->admission;
    admission->room = 0;
    if (!dkv_throttle_is_on(&admission->throttle, plain->host->now_ns)) admission->timeout_ms = 0;
    for (dkv_plain_connection *c; (c = first_of(&admission->fresh)) && is_overdue(c);) {
        list_add(&admission->overdue, list_pop(&admission->fresh));
        dkv_plain_activate(c);
    }
}

bool dkv_plain_may_admit(dkv_plain *plain) {
    return has_line(&plain->admission) && has_room(plain);
}

dkv_plain_connection *dkv_plain_admit(dkv_plain *plain) {
    dkv_plain_admission *admission = &plain->admission;
    dkv_plain_connection *c = first_of(&admission->fresh), *oldest = first_of(&admission->overdue);
    if (oldest && (!c || ++admission->turns % OVERDUE_TURN == 0)) c = oldest;
    assert(c);
    list_remove(&c->in_line);
    return c;
}

void dkv_plain_note_loss(dkv_plain_connection *c) {
    dkv_plain_admission *admission = &c->plain->admission;
    int64_t now_ns = c->plain->host->now_ns;
    if (c->has_lost_write) return;
    c->has_lost_write = true;
    uint32_t waited_ms = dkv_socket_silence_ms(&c->socket);
    if (waited_ms < DKV_PLAIN_LATE_MS) waited_ms = DKV_PLAIN_LATE_MS;
    if (!admission->timeout_ms || waited_ms < admission->timeout_ms)
        admission->timeout_ms = waited_ms;
    dkv_throttle_note_late(&admission->throttle, now_ns);
}

void dkv_plain_note_write_end(dkv_plain_connection *c, int64_t began_ns, const dkv_reply *reply) {
    dkv_throttle *throttle = &c->plain->admission.throttle;
    int64_t now_ns = c->plain->host->now_ns;
    bool has_gone = c->socket.fd >= 0 && c->socket.has_hung_up;
    dkv_throttle_end(throttle, began_ns);
    if (has_gone && now_ns - began_ns >= dkv_ns_of_ms(DKV_PLAIN_LATE_MS)) {
        dkv_plain_note_loss(c);
    } else if (!reply->err || reply->err == DKV_ERR_CONDITION) {
        dkv_throttle_note_success(throttle, now_ns);
        /* This includes the time in the line. A pipeline counts once. */
        if (!c->requests && now_ns - c->moved_ns >= dkv_ns_of_ms(SLOW_MS))
            dkv_throttle_note_late(throttle, now_ns);
    }
}

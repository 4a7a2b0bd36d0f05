/* A target is overloaded if it keeps answering, but many writes time out or expire in its socket.
 * Further writes then wait in the client (base/throttle.h), because one that was sent cannot be
 * taken back. Once writes time out, those that wait fail early. Otherwise each would be sent just
 * before its deadline. Those of bulk calls keep waiting. */
#include "client/internal.h"

void dkv_client_judge_write(const attempt *a, const dkv_reply *reply) {
    target *t = a->target;
    if (!reply->err || reply->err == DKV_ERR_CONDITION) {
        dkv_throttle_note_success(&t->throttle, a->counted_ns, t->heard_ns);
    } else if (reply->stale && t->heard_ns - a->counted_ns >= dkv_ns_of_ms(DKV_BEGIN_MS)) {
        dkv_throttle_note_loss(&t->throttle, a->counted_ns, t->heard_ns);
    }
}

void dkv_client_note_timeout(const attempt *a, int64_t now_ns) {
    target *t = a->target;
    if (!t || t->heard_ns <= a->since_ns) return;
    dkv_throttle_note_loss(&t->throttle, a->sent ? a->counted_ns : now_ns, now_ns);
    t->sheds_ns = now_ns + SHEDS_NS;
}

bool dkv_client_is_overloaded(const target *t, int64_t now_ns) {
    return dkv_throttle_is_on(&t->throttle, now_ns) && t->lanes[SMALL].accepted &&
           now_ns - t->heard_ns < dkv_ns_of_ms(DKV_BEGIN_MS);
}

bool dkv_client_is_shedding(const target *t, int64_t now_ns) {
    return now_ns < t->sheds_ns && dkv_client_is_overloaded(t, now_ns);
}

void dkv_client_note_shed(target *t, int64_t now_ns) {
    dkv_throttle_note_loss(&t->throttle, now_ns, now_ns);
    t->sheds_ns = now_ns + SHEDS_NS;
}

bool dkv_client_sheds(const attempt *a, int64_t now_ns) {
    const flight *f = a->flight;
    target *t = a->target;
    if (a->sent || f->tries.is_in_doubt || f->op->is_bulk) return false;
    if (!dkv_client_is_shedding(t, now_ns)) return false;
    if (now_ns - a->since_ns <= (f->deadline_ns - a->since_ns) / SHED_DIVISOR) return false;
    t->sheds_ns = now_ns + SHEDS_NS;
    return true;
}

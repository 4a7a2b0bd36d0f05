/* An update was forwarded to a peer, which is now suspected or slow (member/suspicion.c). The
 * update *leaves* that peer if the other replicas are a healthy majority. Rules:
 *
 * a. One with a short ticket begins an early doubt at its fence (doubt.h), and keeps waiting.
 * b. One that only reads begins again.
 * c. A seal, or a step with a hasty callee, ends as unknown. Its sender recovers as from a crash.
 *    So does a step that this node has passed on to a peer which the sender already avoids,
 *    and one with `goes_near`, whose sender has time for another attempt.
 * d. All others stay. So do long requests and later tries, because the work itself may be what
 *    silences a node.
 * e. A LOCK that was left may still run, when a broken link comes back. Its attempt is over by
 *    then, and requests at a node that has noticed no failure would wait a second for that lock. So
 *    this node listens for the reply until the step's deadline, and then resolves the attempt. */
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"
#include "coordinator/outcome/doubt.h"
#include "coordinator/outcome/internal.h"
#include "coordinator/request/internal.h"
#include "coordinator/write/internal.h"

/* Rule e. */
typedef struct left_lock {
    task task; /* first: a task is cast to its left_lock */
    dkv_version attempt;
    uint8_t database;
    size_t key_len;
    uint8_t key[];
} left_lock;

static void left_lock_del(dkv_replica *replica, task *t) {
    replica->kept_bytes -= ((left_lock *)t)->key_len;
    free(t);
}

static void left_lock_end(dkv_replica *replica, const dkv_moment *at, task *t) {
    (void)at;
    dkv_replica_task_remove(replica, t);
    left_lock_del(replica, t);
}

static void left_lock_answered(dkv_replica *replica, const dkv_moment *at, task *t, uint16_t peer,
                               const dkv_message *message) {
    (void)peer;
    const left_lock *lock = (const left_lock *)t;
    if (message->kind != DKV_MSG_FORWARD_REPLY) return;
    if (message->forward_reply.outcome != DKV_OUTCOME_NOT_APPLIED && !replica->is_stopping) {
        replica->hooks.lock_is_stale(replica, at, lock->attempt, lock->database,
                                     (dkv_slice){lock->key, lock->key_len});
    }
    left_lock_end(replica, at, t);
}

static const dkv_task_kind left_lock_kind = {
    .answered = left_lock_answered, .due = left_lock_end, .del = left_lock_del};

/* The step is about to end. Does nothing unless it is a LOCK, and there is memory. */
static void listen_for_lock(dkv_replica *replica, write_request *w) {
    dkv_step step;
    size_t len = w->r.key.len;
    if (!dkv_step_of(&w->asked, &step) || step.kind != DKV_STEP_LOCK ||
        replica->kept_bytes + len > KEPT_BYTES_MAX || DKV_PLANTED(IGNORE_LATE_LOCK))
        return;
    left_lock *lock = malloc(sizeof *lock + len);
    if (!lock) return;
    *lock = (left_lock){{.kind = &left_lock_kind}, step.id, w->r.database, len};
    memcpy(lock->key, w->r.key.data, len);
    if (dkv_replica_task_set_timer(replica, &lock->task, w->r.deadline_ns)) {
        free(lock);
        return;
    }
    replica->kept_bytes += len;
    dkv_replica_task_pass_id(replica, &w->r.task, &lock->task);
}

static uint16_t coordinator_of(const write_request *w) {
    return w->r.list[w->forwarding.place];
}

void dkv_leave_note_avoided(dkv_replica *replica, const dkv_moment *at, write_request *w,
                            uint16_t peer) {
    if (!w->forwarding.may_leave || coordinator_of(w) != peer) return;
    int64_t fence_ns = w->forwarding.sent_ns + dkv_ns_of_ms(DKV_SHORT_FENCE_MS + 1);
    dkv_replica_set_timer(replica, &w->r, w->asked.ticket.hlc ? fence_ns : at->now_ns);
}

bool dkv_leave_begins_again(dkv_replica *replica, const dkv_moment *at, write_request *w) {
    uint16_t peer = coordinator_of(w);
    if (!w->forwarding.may_leave || w->value_lost ||
        !dkv_peers_is_avoided(replica->options.peers, at, peer) ||
        !dkv_request_can_avoid(replica, at, &w->r))
        return false;
    w->forwarding.may_leave = false;
    if (!dkv_op_writes(w->r.op)) return dkv_forward_take_back(replica, w);
    if (w->asked.peer.is_step) {
        w->r.progress[w->forwarding.place] = FAILED;
        listen_for_lock(replica, w);
        dkv_write_end_unknown(replica, at, w, DKV_ERR_UNAVAILABLE);
    } else {
        w->r.to.was_stored |= w->asked.local.is_plain && w->asked.local.waits_long;
        dkv_kept_request kept = dkv_request_kept(&w->r, &w->asked);
        dkv_doubt_begin_early(replica, at, &kept, (dkv_forwarder){w->r.task.id, peer},
                              (dkv_version){0});
    }
    return false;
}

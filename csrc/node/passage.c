#include "node/passage.h"

#include "base/err.h"
#include "heal/heal.h"
#include "heal/pull.h"
#include "replica/state.h"
#include "transaction/transaction.h"

uint64_t dkv_passage_ticket(dkv_passage *p, bool is_deep) {
    p->next_is_deep |= is_deep;
    return p->begun + 1;
}

static void begin(dkv_replica *replica, const dkv_moment *at, dkv_passage *p) {
    p->begun++;
    p->is_deep = p->next_is_deep || dkv_heal_may_lack_writes(replica->heal, at);
    p->is_deep &= !DKV_PLANTED(PASS_UNCOMPARED);
    p->next_is_deep = false;
    p->phase = DKV_PASSAGE_COMPARES;
    if (p->is_deep) dkv_pull_begin(replica->heal);
}

/* Returns false if the node is stuck. */
static bool compare(dkv_replica *replica, dkv_passage *p) {
    int err = p->is_deep ? dkv_pull_result(replica->heal, &p->skipped) : DKV_OK;
    if (!err) err = dkv_leftovers_list_locks(replica, &p->locks);
    if (!err) p->phase = DKV_PASSAGE_UNLOCKS;
    return !err || (err == DKV_ERR_BUSY && !dkv_err_is_full(dkv_replica_write_err(replica)));
}

static void synced(dkv_replica *replica, const dkv_moment *at, task *self,
                   const dkv_store_event *event) {
    dkv_passage *p = (dkv_passage *)self;
    (void)at;
    dkv_replica_task_remove(replica, self);
    p->phase = event->err ? DKV_PASSAGE_UNLOCKS : DKV_PASSAGE_IDLE;
    if (!event->err) p->passed = p->begun;
}

static void sync_if_unlocked(dkv_replica *replica, dkv_passage *p) {
    static const dkv_task_kind kind = {.stored = synced};
    if (dkv_leftovers_have_lock(replica, &p->locks) && !DKV_PLANTED(PASS_LOCKED)) return;
    dkv_buf_free(&p->locks);
    if (DKV_PLANTED(PASS_UNSYNCED)) p->passed = p->begun;
    if (dkv_replica_task_add(replica, &p->task, &kind) ||
        dkv_store_await(replica->options.store, p->task.id)) {
        dkv_replica_task_remove(replica, &p->task);
    } else {
        p->phase = DKV_PASSAGE_SYNCS;
    }
}

dkv_passage_state dkv_passage_go_on(dkv_replica *replica, const dkv_moment *at, dkv_passage *p,
                                    uint64_t ticket) {
    if (p->passed >= ticket) return DKV_PASSAGE_PASSED;
    if (p->phase == DKV_PASSAGE_IDLE) begin(replica, at, p);
    if (p->phase == DKV_PASSAGE_COMPARES && !compare(replica, p)) return DKV_PASSAGE_STUCK;
    if (p->phase == DKV_PASSAGE_UNLOCKS) sync_if_unlocked(replica, p);
    return DKV_PASSAGE_PENDING;
}

void dkv_passage_free(dkv_replica *replica, dkv_passage *p) {
    dkv_replica_task_remove(replica, &p->task);
    dkv_buf_free(&p->locks);
}

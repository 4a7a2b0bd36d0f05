#include "node/passage.h"

#include "base/err.h"
#include "coordinator/edit/steps.h"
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
    p->read_len = 0;
    p->noted = (dkv_heavy_set){0};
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
    if (event->err) return;
    p->passed = p->begun;
    p->left = p->noted;
}

static void sync_if_unlocked(dkv_replica *replica, dkv_passage *p);

static void lock_read(dkv_replica *replica, const dkv_moment *at, task *self,
                      const dkv_store_event *event) {
    dkv_passage *p = (dkv_passage *)self;
    dkv_step lock;
    (void)at;
    dkv_replica_task_remove(replica, self);
    p->phase = DKV_PASSAGE_UNLOCKS;
    if (event->err) return;
    p->read_len = p->locks.len;
    if (dkv_lock_read(event->record.type, event->record.value, &lock) &&
        dkv_age_is_heavy(lock.age)) {
        dkv_heavy_set_add(&p->noted, lock.id.hlc);
        p->locks.len -= sizeof(dkv_unfinished);
    }
    sync_if_unlocked(replica, p);
}

static void read_lock(dkv_replica *replica, dkv_passage *p, dkv_key_hash hash) {
    static const dkv_task_kind kind = {.stored = lock_read};
    if (dkv_replica_task_add(replica, &p->task, &kind) ||
        dkv_store_read(replica->options.store, (dkv_slice){0}, hash, p->task.id)) {
        dkv_replica_task_remove(replica, &p->task);
    } else {
        p->phase = DKV_PASSAGE_READS;
    }
}

static void sync_if_unlocked(dkv_replica *replica, dkv_passage *p) {
    static const dkv_task_kind kind = {.stored = synced};
    const dkv_unfinished *lock = dkv_leftovers_last_lock(replica, &p->locks);
    if (lock && !DKV_PLANTED(PASS_LOCKED)) {
        if (p->read_len != p->locks.len) read_lock(replica, p, lock->hash);
        return;
    }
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

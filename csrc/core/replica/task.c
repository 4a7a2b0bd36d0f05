#include "replica/task.h"

#include <assert.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/owner.h"
#include "replica/state.h"

/* ---- tables ---- */

int dkv_replica_task_add(dkv_replica *replica, task *t, const dkv_task_kind *kind) {
    t->kind = kind;
    t->id = ++replica->last_id;
    assert(t->id < DKV_REPLICA_COOKIE_END);
    return dkv_map_set(&replica->tasks, t->id, t);
}

int dkv_replica_task_renew(dkv_replica *replica, task *t) {
    uint64_t old_id = t->id;
    int err = dkv_map_set(&replica->tasks, replica->last_id + 1, t);
    if (err) return err;
    dkv_map_remove(&replica->tasks, old_id);
    t->id = ++replica->last_id;
    return DKV_OK;
}

void dkv_replica_task_pass_id(dkv_replica *replica, task *from, task *to) {
    dkv_map_remove(&replica->tasks, from->id);
    int err = dkv_map_set(&replica->tasks, from->id, to);
    assert(!err && "an entry was just removed");
    (void)err;
    to->id = from->id;
    from->id = 0;
}

int dkv_replica_task_set_timer(dkv_replica *replica, task *t, int64_t due_ns) {
    return dkv_timers_set(&replica->timers, &t->timer, due_ns);
}

void dkv_replica_task_wake(dkv_replica *replica, task *t, int64_t due_ns) {
    int err = dkv_timers_set(&replica->timers, &t->timer, due_ns);
    assert(!err && "the timer is only moved");
    (void)err;
}

void dkv_replica_task_remove(dkv_replica *replica, task *t) {
    if (t->id) dkv_map_remove(&replica->tasks, t->id);
    dkv_timers_cancel(&replica->timers, &t->timer);
}

task *dkv_replica_task_find(const dkv_replica *replica, uint64_t id) {
    return dkv_map_get(&replica->tasks, id);
}

static task *task_of(dkv_timer *timer) {
    return DKV_OWNER(timer, task, timer);
}

static void task_del(dkv_replica *replica, task *t) {
    dkv_replica_task_remove(replica, t);
    if (t->kind->del) {
        t->kind->del(replica, t);
    } else {
        free(t);
    }
}

void dkv_replica_tasks_free(dkv_replica *replica) {
    for (dkv_timer *timer; (timer = dkv_timers_late(&replica->timers));) {
        task_del(replica, task_of(timer));
    }
    dkv_map rest = replica->tasks; /* a removal would move its entries */
    replica->tasks = (dkv_map){0};
    for (size_t i = 0; i < rest.cap; i++) {
        if (rest.slots[i].value) task_del(replica, rest.slots[i].value);
    }
    dkv_map_free(&rest);
    dkv_timers_free(&replica->timers);
}

/* ---- events ---- */

void dkv_replica_tasks_answered(dkv_replica *replica, const dkv_moment *at, uint16_t peer,
                                const dkv_message *message) {
    task *t = dkv_replica_task_find(replica, message->id);
    if (t && t->kind->answered) t->kind->answered(replica, at, t, peer, message);
}

void dkv_replica_tasks_stored(dkv_replica *replica, const dkv_moment *at,
                              const dkv_store_event *event) {
    task *t = dkv_replica_task_find(replica, event->cookie);
    if (t && t->kind->stored) t->kind->stored(replica, at, t, event);
}

void dkv_replica_tasks_tick(dkv_replica *replica, const dkv_moment *at) {
    for (dkv_timer *timer; (timer = dkv_timers_pop(&replica->timers, at->now_ns));) {
        task *t = task_of(timer);
        dkv_replica_task_wake(replica, t, INT64_MAX); /* while there is room for it */
        if (t->kind->due) t->kind->due(replica, at, t);
    }
}

bool dkv_replica_wants(const dkv_replica *replica, const dkv_moment *at, uint64_t cookie) {
    const task *t = dkv_replica_task_find(replica, cookie);
    return t && (!t->kind->is_wanted || t->kind->is_wanted(replica, at, t));
}

/* Tasks: everything that waits for a peer, the disk or a time.
 *
 * A task is the first field of a larger struct. The file that owns this struct describes it by a
 * dkv_task_kind, so node/dispatch.c hands each event over without knowing the subject.
 *
 * A task is *listed* while it has an id, or a timer, or both. Events reach only listed tasks. */
#ifndef DKV_REPLICA_TASK_H
#define DKV_REPLICA_TASK_H

#include "base/timers.h"
#include "replica/replica.h"

typedef struct task {
    const struct dkv_task_kind *kind;
    uint64_t id;     /* of its messages, and its store cookie; 0: it has none */
    dkv_timer timer; /* in dkv_replica.timers, if it is set */
} task;

/* Any function may be NULL. The first three may end the task and free it. */
typedef struct dkv_task_kind {
    /* A reply with the task's id has come from `peer`, which may be this node. */
    void (*answered)(dkv_replica *replica, const dkv_moment *at, task *t, uint16_t peer,
                     const dkv_message *message);
    /* The store has an event with the task's id as its cookie. */
    void (*stored)(dkv_replica *replica, const dkv_moment *at, task *t,
                   const dkv_store_event *event);
    /* The task's time has come. Its timer is still set, to never, so moving it cannot fail. */
    void (*due)(dkv_replica *replica, const dkv_moment *at, task *t);
    /* Whether somebody still waits for the task's read of the store. NULL: always. */
    bool (*is_wanted)(const dkv_replica *replica, const dkv_moment *at, const task *t);
    /* The node ends: frees the task, which is no longer listed, and sends nothing. NULL: free. */
    void (*del)(dkv_replica *replica, task *t);
} dkv_task_kind;

/* Gives the task a new id. If it returns NO_MEMORY, no event with this id reaches the task. */
int dkv_replica_task_add(dkv_replica *replica, task *t, const dkv_task_kind *kind);

/* Gives the task another id, so that answers to its earlier messages no longer reach it. If it
 * returns NO_MEMORY, nothing has changed. */
int dkv_replica_task_renew(dkv_replica *replica, task *t);

/* Moves the id of `from` to the new task `to`, which gets the answers to its messages from now on.
 * `from` is left without an id. */
void dkv_replica_task_pass_id(dkv_replica *replica, task *from, task *to);

/* Sets the timer of a task that has a kind. INT64_MAX: never. NO_MEMORY. */
int dkv_replica_task_set_timer(dkv_replica *replica, task *t, int64_t due_ns);

/* Moves a timer that is set. */
void dkv_replica_task_wake(dkv_replica *replica, task *t, int64_t due_ns);

/* No further event reaches the task. The caller frees it. Accepts a task that is not listed. */
void dkv_replica_task_remove(dkv_replica *replica, task *t);

/* The task with this id; NULL if it has ended. */
task *dkv_replica_task_find(const dkv_replica *replica, uint64_t id);

/* These hand an event to its task. They drop it if the task has ended. */
void dkv_replica_tasks_answered(dkv_replica *replica, const dkv_moment *at, uint16_t peer,
                                const dkv_message *message);
void dkv_replica_tasks_stored(dkv_replica *replica, const dkv_moment *at,
                              const dkv_store_event *event);
void dkv_replica_tasks_tick(dkv_replica *replica, const dkv_moment *at);

/* Whether somebody still waits for the store's read with this cookie. */
bool dkv_replica_wants(const dkv_replica *replica, const dkv_moment *at, uint64_t cookie);

/* Frees all listed tasks, and the tables. */
void dkv_replica_tasks_free(dkv_replica *replica);

#endif

/* A mutex for threads that take it again and again. An ordinary one lets a busy thread take it back
 * before another that waits has woken up. This saves context switches, but may go on for ever. So
 * here, a thread that waits is overtaken a few times only. */
#ifndef DKV_RPC_LOCK_H
#define DKV_RPC_LOCK_H

#include <pthread.h>
#include <stdatomic.h>

typedef struct dkv_lock {
    pthread_mutex_t mutex;
    pthread_mutex_t next; /* held by the thread that waits for the mutex; others wait for this */
    atomic_bool is_awaited;
    atomic_uint overtaken; /* how often, since it began to wait */
} dkv_lock;

void dkv_lock_init(dkv_lock *lock);
void dkv_lock_free(dkv_lock *lock);
void dkv_lock_take(dkv_lock *lock);
void dkv_lock_release(dkv_lock *lock);

#endif

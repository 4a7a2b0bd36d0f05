#include "rpc/lock.h"

#include <stdbool.h>

#define OVERTAKEN_MAX 4u

void dkv_lock_init(dkv_lock *lock) {
    pthread_mutex_init(&lock->mutex, NULL);
    pthread_mutex_init(&lock->next, NULL);
    atomic_init(&lock->is_awaited, false);
    atomic_init(&lock->overtaken, 0);
}

void dkv_lock_free(dkv_lock *lock) {
    pthread_mutex_destroy(&lock->mutex);
    pthread_mutex_destroy(&lock->next);
}

static bool may_overtake(dkv_lock *lock) {
    return !atomic_load(&lock->is_awaited) || atomic_fetch_add(&lock->overtaken, 1) < OVERTAKEN_MAX;
}

void dkv_lock_take(dkv_lock *lock) {
    if (may_overtake(lock) && pthread_mutex_trylock(&lock->mutex) == 0) return;
    pthread_mutex_lock(&lock->next);
    atomic_store(&lock->overtaken, 0);
    atomic_store(&lock->is_awaited, true);
    pthread_mutex_lock(&lock->mutex);
    atomic_store(&lock->is_awaited, false);
    pthread_mutex_unlock(&lock->next);
}

void dkv_lock_release(dkv_lock *lock) {
    pthread_mutex_unlock(&lock->mutex);
}

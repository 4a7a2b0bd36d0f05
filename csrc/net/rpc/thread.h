/* Threads that receive no signals: these are for the program's own threads. */
#ifndef DKV_RPC_THREAD_H
#define DKV_RPC_THREAD_H

#include <pthread.h>
#include <signal.h>
#include <stdbool.h>

/* Returns false if there is no memory. */
static inline bool dkv_thread_start(pthread_t *out, void *(*run)(void *user), void *user) {
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    bool has_started = pthread_create(out, NULL, run, user) == 0;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return has_started;
}

#endif

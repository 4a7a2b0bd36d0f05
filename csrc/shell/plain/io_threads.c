/* Invariant: a thread reads `batch` only while it has taken a job that it has not reported as
 * finished. The batch cannot end meanwhile. So a thread that was woken for an earlier batch either
 * finds nothing to take, or helps with the current one. */
#include "plain/io_threads.h"

#include <assert.h>
#include <errno.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "rpc/thread.h"

#define NAME "dkv-io" /* as `top -H` shows it */

struct dkv_io_threads {
    sem_t begun; /* posted once for each thread that should wake */
    sem_t done;  /* posted by the thread that finishes the last job */
    dkv_io_batch batch;
    atomic_uint untaken;    /* jobs of the batch, without the caller's own */
    atomic_uint unfinished; /* likewise */
    atomic_bool ends;
    unsigned n;
    pthread_t all[];
};

static void await(sem_t *semaphore) {
    while (sem_wait(semaphore)) assert(errno == EINTR);
}

/* Returns false if no job is left. */
static bool take_job(dkv_io_threads *threads, unsigned *job) {
    unsigned left = atomic_load(&threads->untaken);
    while (left && !atomic_compare_exchange_weak(&threads->untaken, &left, left - 1)) continue;
    if (left) *job = threads->batch.n_jobs - left;
    return left > 0;
}

static void *serve(void *user) {
    dkv_io_threads *threads = user;
    for (;;) {
        await(&threads->begun);
        if (atomic_load(&threads->ends)) return NULL;
        unsigned job, n = 0;
        for (; take_job(threads, &job); n++) threads->batch.run(threads->batch.user, job);
        if (n && atomic_fetch_sub(&threads->unfinished, n) == n) sem_post(&threads->done);
    }
}

int dkv_io_threads_new(unsigned n, dkv_io_threads **out) {
    dkv_io_threads *threads = calloc(1, sizeof *threads + n * sizeof *threads->all);
    if (!threads) return DKV_ERR_NO_MEMORY;
    sem_init(&threads->begun, 0, 0);
    sem_init(&threads->done, 0, 0);
    for (; threads->n < n; threads->n++) {
        if (!dkv_thread_start(&threads->all[threads->n], serve, threads)) {
            dkv_io_threads_del(threads);
            return DKV_ERR_NO_MEMORY;
        }
        pthread_setname_np(threads->all[threads->n], NAME);
    }
    *out = threads;
    return DKV_OK;
}

void dkv_io_threads_run(dkv_io_threads *threads, dkv_io_batch batch) {
    assert(batch.n_own < batch.n_jobs);
    assert(batch.n_threads > 0 && batch.n_threads <= threads->n);
    threads->batch = batch;
    atomic_store(&threads->unfinished, batch.n_jobs - batch.n_own);
    atomic_store(&threads->untaken, batch.n_jobs - batch.n_own);
    for (unsigned i = 0; i < batch.n_threads; i++) sem_post(&threads->begun);
    for (unsigned job = 0; job < batch.n_own; job++) batch.run(batch.user, job);
    if (!DKV_PLANTED(OUTRUN_IO_THREAD)) await(&threads->done);
}

void dkv_io_threads_del(dkv_io_threads *threads) {
    if (!threads) return;
    atomic_store(&threads->ends, true);
    for (unsigned i = 0; i < threads->n; i++) sem_post(&threads->begun);
    for (unsigned i = 0; i < threads->n; i++) pthread_join(threads->all[i], NULL);
    sem_destroy(&threads->begun);
    sem_destroy(&threads->done);
    free(threads);
}

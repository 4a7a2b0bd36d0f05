/* Threads that do a batch of short jobs while their caller waits. offload.c gives them sockets.
 *
 * The threads sleep between batches, and never spin. They take the jobs one by one, so a thread
 * that wakes late holds nobody up: the others have done its part. */
#ifndef DKV_PLAIN_IO_THREADS_H
#define DKV_PLAIN_IO_THREADS_H

typedef struct dkv_io_threads dkv_io_threads;

typedef struct dkv_io_batch {
    void (*run)(void *user, unsigned job); /* must not block; several run at once */
    void *user;
    unsigned n_jobs;
    unsigned n_own;     /* the caller does the first so many jobs itself; less than n_jobs */
    unsigned n_threads; /* to wake for the others; at least 1, and at most as many as exist */
} dkv_io_batch;

/* Starts `n` threads. *out is owned by the caller. NO_MEMORY. */
int dkv_io_threads_new(unsigned n, dkv_io_threads **out);

/* Returns when each job has run once. The jobs see what the caller has written before, and the
 * caller sees what they have written. Only one thread at a time may call it. */
void dkv_io_threads_run(dkv_io_threads *threads, dkv_io_batch batch);

/* Ends the threads. Accepts NULL. */
void dkv_io_threads_del(dkv_io_threads *threads);

#endif

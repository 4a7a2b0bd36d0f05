#include "host/disk.h"

#include <assert.h>
#include <errno.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/err.h"
#include "host/disk_files.h"
#include "model/request.h"
#include "rpc/clock.h"
#include "rpc/thread.h"
#include "store/reads.h"

/* Work for a thread: a job, or a descriptor to close. */
typedef struct task {
    struct task *next;
    dkv_disk_job *job; /* NULL: close `fd` */
    dkv_open_file *file;
    int fd;
} task;

typedef struct task_queue {
    task *first;
    task *last;
} task_queue;

/* Threads that share a queue. The first one starts with the disk, others when tasks would wait. */
typedef struct pool {
    dkv_disk *disk;
    pthread_t threads[DKV_READ_JOBS_MAX];
    unsigned n_threads; /* only the owner thread uses this field and the next one */
    unsigned threads_max;
    unsigned n_idle; /* threads that wait for a task, or were just woken for one */
    unsigned n_busy; /* threads that perform a task */
    unsigned n_queued;
    pthread_cond_t work;
    task_queue queue;
} pool;

struct dkv_disk {
    dkv_disk_files files;
    dkv_disk_wake wake;
    void *user;
    dkv_disk_fault fault;
    void *fault_user;
    atomic_int last_errno;
    atomic_bool is_full;    /* see dkv_disk_set_full */
    dkv_disk_job *blocking; /* a SYNC that the owner thread will perform, or NULL */

    pthread_mutex_t lock; /* guards the fields below */
    pthread_cond_t task_ended;
    bool stopping;
    task_queue done;
    pool syncs; /* one thread: SYNC, SYNC_DIR */
    pool reads; /* many threads: READ that misses the page cache */
    pool space; /* one thread: closing removed files; SPACE, which must see their space */
};

static void enqueue(task_queue *queue, task *item) {
    item->next = NULL;
    if (queue->last) {
        queue->last->next = item;
    } else {
        queue->first = item;
    }
    queue->last = item;
}

static task *dequeue(task_queue *queue) {
    task *item = queue->first;
    if (!item) return NULL;
    queue->first = item->next;
    if (!queue->first) queue->last = NULL;
    return item;
}

/* ---- performing jobs ---- */

static int record_error(dkv_disk *disk, int err) {
    if (err) atomic_store(&disk->last_errno, errno);
    return err;
}

static int inject_fault(dkv_disk *disk, const dkv_disk_job *job) {
    return disk->fault ? disk->fault(disk->fault_user, job) : DKV_OK;
}

static int sync_file(int fd, dkv_disk_job *job) {
    int64_t begin_ns = dkv_monotonic_ns();
    int err = fdatasync(fd) ? DKV_ERR_IO : DKV_OK;
    int64_t took_us = (dkv_monotonic_ns() - begin_ns) / 1000;
    job->took_us = took_us < UINT32_MAX ? (uint32_t)took_us : UINT32_MAX;
    return err;
}

static int report_space(dkv_disk *disk, dkv_disk_job *job) {
    int err = record_error(disk, dkv_disk_files_space(&disk->files, job));
    if (atomic_load(&disk->is_full)) job->offset = 0;
    return err;
}

/* Jobs that may wait for the medium. `fd` is −1 for SYNC_DIR and SPACE. */
static int perform_slow(dkv_disk *disk, int fd, dkv_disk_job *job) {
    int err = inject_fault(disk, job);
    if (err) return err;
    switch (job->op) {
    case DKV_DISK_READ: return record_error(disk, dkv_disk_read(fd, job));
    case DKV_DISK_SYNC: return record_error(disk, sync_file(fd, job));
    case DKV_DISK_SYNC_DIR: return record_error(disk, fsync(disk->files.dir) ? DKV_ERR_IO : DKV_OK);
    case DKV_DISK_SPACE: return report_space(disk, job);
    default: return DKV_ERR_INVALID;
    }
}

/* ---- threads ---- */

static void perform_task(dkv_disk *disk, task *item) {
    if (item->job) {
        item->job->err = perform_slow(disk, item->file ? item->file->fd : -1, item->job);
    } else {
        close(item->fd);
    }
}

/* Passes a finished job to the owner. A task that closed a file has no result. */
static void complete_task(dkv_disk *disk, task *item) {
    if (item->job) {
        enqueue(&disk->done, item);
    } else {
        free(item);
    }
}

static void *work(void *user) {
    pool *self = user;
    dkv_disk *disk = self->disk;
    pthread_mutex_lock(&disk->lock);
    while (!disk->stopping) {
        task *item = dequeue(&self->queue);
        if (!item) {
            self->n_idle++;
            pthread_cond_wait(&self->work, &disk->lock);
            self->n_idle--;
            continue;
        }
        self->n_queued--;
        self->n_busy++;
        pthread_mutex_unlock(&disk->lock);
        bool is_job = item->job != NULL;
        perform_task(disk, item);
        pthread_mutex_lock(&disk->lock);
        self->n_busy--;
        complete_task(disk, item);
        pthread_cond_signal(&disk->task_ended);
        if (!is_job || !disk->wake) continue;
        pthread_mutex_unlock(&disk->lock);
        disk->wake(disk->user);
        pthread_mutex_lock(&disk->lock);
    }
    pthread_mutex_unlock(&disk->lock);
    return NULL;
}

static int add_thread(pool *to) {
    if (!dkv_thread_start(&to->threads[to->n_threads], work, to)) return DKV_ERR_NO_MEMORY;
    to->n_threads++;
    return DKV_OK;
}

static int start(dkv_disk *disk, pool *self, unsigned threads_max) {
    self->disk = disk;
    self->threads_max = threads_max;
    pthread_cond_init(&self->work, NULL);
    return add_thread(self);
}

static void add_task(pool *to, task *item) {
    pthread_mutex_lock(&to->disk->lock);
    enqueue(&to->queue, item);
    bool would_wait = ++to->n_queued > to->n_idle;
    pthread_mutex_unlock(&to->disk->lock);
    /* If no thread can be added, the others perform the task. */
    if (would_wait && to->n_threads < to->threads_max && !add_thread(to)) return;
    /* After unlocking, or the thread would wake only to wait for the lock. */
    pthread_cond_signal(&to->work);
}

/* Closes the descriptor of a removed file on a thread, because freeing the file's space can take
 * long. */
static void close_later(dkv_disk *disk, int fd) {
    if (fd < 0) return;
    task *item = disk->space.n_threads ? calloc(1, sizeof *item) : NULL;
    if (!item) {
        close(fd);
        return;
    }
    item->fd = fd;
    add_task(&disk->space, item);
}

static void stop(pool *self) {
    if (!self->disk) return;
    pthread_mutex_lock(&self->disk->lock);
    pthread_cond_broadcast(&self->work);
    pthread_mutex_unlock(&self->disk->lock);
    while (self->n_threads > 0) pthread_join(self->threads[--self->n_threads], NULL);
    task *item;
    while ((item = dequeue(&self->queue))) {
        int fd = item->file ? dkv_disk_files_job_done(item->file) : item->fd;
        if (fd >= 0) close(fd);
        free(item);
    }
    pthread_cond_destroy(&self->work);
}

/* ---- jobs of the owner thread ---- */

/* Waits for the reads in flight. */
static void finish_reads(dkv_disk *disk) {
    pthread_mutex_lock(&disk->lock);
    while (disk->reads.n_busy || disk->reads.n_queued) {
        pthread_cond_wait(&disk->task_ended, &disk->lock);
    }
    pthread_mutex_unlock(&disk->lock);
}

/* Writes or truncates a file on the owner's thread. If a read in flight may cover the same bytes,
 * the change waits for it, so that jobs take effect in order. A running store never causes that. A
 * sync in flight may include the change, which does no harm. */
static int perform_change(dkv_disk *disk, dkv_open_file *file, dkv_disk_job *job) {
    if (file->jobs_in_flight > 0 && job->offset < file->read_end) finish_reads(disk);
    if (job->op == DKV_DISK_TRUNCATE) {
        if (ftruncate(file->fd, (off_t)job->offset)) return dkv_disk_err_of(errno);
        file->size_bytes = job->offset;
        return DKV_OK;
    }
    int err = dkv_disk_write(file->fd, job);
    uint64_t end = job->offset + job->len_bytes;
    if (!err && end > file->size_bytes) file->size_bytes = end;
    return err;
}

/* Remembers the highest offset that the reads in flight cover. */
static void track_read(dkv_open_file *file, const dkv_disk_job *job) {
    uint64_t end = job->offset + job->len_bytes;
    if (file->jobs_in_flight == 0) file->read_end = 0;
    if (end > file->read_end) file->read_end = end;
}

/* True for slow jobs that concern no single file. */
static bool has_no_file(const dkv_disk_job *job) {
    return job->op == DKV_DISK_SYNC_DIR || job->op == DKV_DISK_SPACE;
}

/* Jobs that run at once: everything except syncs, reads and SPACE. */
static int perform_fast(dkv_disk *disk, dkv_disk_job *job) {
    int fd_to_close = -1;
    int err = inject_fault(disk, job);
    if (err) return err;
    if (job->op == DKV_DISK_LIST) return record_error(disk, dkv_disk_files_list(&disk->files, job));
    if (job->op == DKV_DISK_REMOVE) {
        err = record_error(disk, dkv_disk_files_remove(&disk->files, job->file, &fd_to_close));
        close_later(disk, fd_to_close);
        return err;
    }
    dkv_open_file *file = dkv_disk_files_get(&disk->files, job->file, job->op == DKV_DISK_CREATE);
    if (!file) return record_error(disk, dkv_disk_err_of(errno));
    if (job->op == DKV_DISK_CREATE) return DKV_OK;
    return record_error(disk, perform_change(disk, file, job));
}

static bool is_slow(const dkv_disk_job *job) {
    return job->op == DKV_DISK_READ || job->op == DKV_DISK_SYNC || has_no_file(job);
}

int dkv_disk_run_now(void *user, dkv_disk_job *job) {
    dkv_disk *disk = user;
    job->done_bytes = 0;
    if (!is_slow(job)) {
        job->err = perform_fast(disk, job);
    } else if (has_no_file(job)) {
        job->err = perform_slow(disk, -1, job);
    } else {
        const dkv_open_file *file = dkv_disk_files_get(&disk->files, job->file, false);
        job->err =
            file ? perform_slow(disk, file->fd, job) : record_error(disk, dkv_disk_err_of(errno));
    }
    return job->err;
}

/* ---- the owner's side ---- */

/* Advice for an errno from opening the directory. */
static const char *advice_for(int error) {
    switch (error) {
    case ENOENT: return ": its parent directory does not exist: create it first";
    case ENOTDIR: return ": it, or a part of its path, is a file, not a directory";
    case EACCES:
    case EPERM: return ": it must belong to the user that runs the node (chown)";
    case EROFS: return ": the file system is mounted read-only";
    case ENOSPC:
    case EDQUOT: return ": free some space first";
    default: return "";
    }
}

static void explain(char *why, const char *path, int err) {
    int error = errno;
    if (err == DKV_ERR_LOCKED) {
        snprintf(why, DKV_DETAIL_MAX,
                 "%s: %s: is this node running already? Each node needs its own directory", path,
                 dkv_err_sentence(err));
    } else if (err == DKV_ERR_NO_MEMORY) {
        snprintf(why, DKV_DETAIL_MAX, "%s: %s", path, dkv_err_sentence(err));
    } else if (err == DKV_ERR_PRECONDITION) {
        snprintf(why, DKV_DETAIL_MAX,
                 "%s: contains a store on disk; a store in memory needs a different directory",
                 path);
    } else {
        snprintf(why, DKV_DETAIL_MAX, "%s: cannot be used as the data directory: %s%s", path,
                 strerror(error), advice_for(error));
    }
}

static dkv_disk *disk_new(const dkv_disk_files *files) {
    dkv_disk *disk = calloc(1, sizeof *disk);
    if (!disk) return NULL;
    disk->files = *files;
    pthread_mutex_init(&disk->lock, NULL);
    pthread_cond_init(&disk->task_ended, NULL);
    return disk;
}

int dkv_disk_inspect(const char *path, bool in_memory, dkv_disk **out, char *why) {
    dkv_disk_files files;
    dkv_disk *disk = NULL;
    int err = dkv_disk_files_inspect(&files, path, in_memory);
    bool can_be_made = err == DKV_ERR_NOT_FOUND && errno == 0;
    if (!err) disk = disk_new(&files);
    if (!err && !disk) {
        dkv_disk_files_close(&files);
        err = DKV_ERR_NO_MEMORY;
    }
    if (err && !can_be_made) {
        explain(why, path, err);
        return err;
    }
    *out = disk;
    return DKV_OK;
}

int dkv_disk_open(const char *path, bool in_memory, dkv_disk_wake wake, void *user, dkv_disk **out,
                  char *why) {
    dkv_disk_files files;
    int err = dkv_disk_files_open(&files, path, in_memory);
    if (err) {
        explain(why, path, err);
        return err;
    }
    dkv_disk *disk = disk_new(&files);
    if (!disk) {
        dkv_disk_files_close(&files);
        explain(why, path, DKV_ERR_NO_MEMORY);
        return DKV_ERR_NO_MEMORY;
    }
    disk->wake = wake;
    disk->user = user;
    err = start(disk, &disk->syncs, 1);
    if (!err) err = start(disk, &disk->reads, DKV_READ_JOBS_MAX);
    if (!err) err = start(disk, &disk->space, 1);
    if (err) {
        explain(why, path, err);
        dkv_disk_del(disk);
        return err;
    }
    *out = disk;
    return DKV_OK;
}

void dkv_disk_del(dkv_disk *disk) {
    if (!disk) return;
    pthread_mutex_lock(&disk->lock);
    disk->stopping = true;
    pthread_mutex_unlock(&disk->lock);
    stop(&disk->syncs);
    stop(&disk->reads);
    stop(&disk->space);
    task *item;
    while ((item = dequeue(&disk->done))) {
        int fd_to_close = item->file ? dkv_disk_files_job_done(item->file) : -1;
        if (fd_to_close >= 0) close(fd_to_close);
        free(item);
    }
    pthread_cond_destroy(&disk->task_ended);
    pthread_mutex_destroy(&disk->lock);
    dkv_disk_files_close(&disk->files);
    free(disk);
}

/* Queues the job for a thread, or performs it here if there is no memory for that. Returns whether
 * the job is done. */
static bool submit_slow(dkv_disk *disk, pool *to, dkv_open_file *file, dkv_disk_job *job) {
    task *item = malloc(sizeof *item);
    if (!item) {
        job->err = perform_slow(disk, file ? file->fd : -1, job);
        return true;
    }
    *item = (task){.job = job, .file = file, .fd = -1};
    if (file) file->jobs_in_flight++;
    add_task(to, item);
    return false;
}

static bool makes_file_longer(dkv_disk *disk, const dkv_disk_job *job) {
    if (job->op != DKV_DISK_WRITE) return false;
    const dkv_open_file *file = dkv_disk_files_get(&disk->files, job->file, false);
    return file && job->offset + job->len_bytes > file->size_bytes;
}

bool dkv_disk_submit(dkv_disk *disk, dkv_disk_job *job) {
    job->done_bytes = 0;
    job->err = DKV_OK;
    if (atomic_load(&disk->is_full) && makes_file_longer(disk, job)) {
        errno = ENOSPC;
        job->err = record_error(disk, DKV_ERR_NO_SPACE);
        return true;
    }
    if (!is_slow(job)) {
        job->err = perform_fast(disk, job);
        return true;
    }
    if (disk->files.in_memory && job->op == DKV_DISK_SPACE) {
        job->err = report_space(disk, job);
        return true;
    }
    if (disk->files.in_memory && job->op != DKV_DISK_READ) { /* there is nothing to sync */
        job->err = inject_fault(disk, job);
        return true;
    }
    if (job->blocking) {
        disk->blocking = job;
        return false;
    }
    if (job->op == DKV_DISK_SYNC_DIR) return submit_slow(disk, &disk->syncs, NULL, job);
    if (job->op == DKV_DISK_SPACE) return submit_slow(disk, &disk->space, NULL, job);
    dkv_open_file *file = dkv_disk_files_get(&disk->files, job->file, false);
    if (!file) {
        job->err = record_error(disk, dkv_disk_err_of(errno));
        return true;
    }
    if (job->op == DKV_DISK_SYNC) return submit_slow(disk, &disk->syncs, file, job);
    if (!disk->fault && dkv_disk_read_cached(&disk->files, file->fd, job)) return true;
    if (job->only_cached) {
        job->err = DKV_ERR_UNAVAILABLE;
        return true;
    }
    track_read(file, job);
    return submit_slow(disk, &disk->reads, file, job);
}

int dkv_disk_run_cached(void *disk, dkv_disk_job *job) {
    assert(job->op == DKV_DISK_READ && job->only_cached);
    dkv_disk_submit(disk, job);
    return job->err;
}

dkv_disk_job *dkv_disk_sync_blocking(dkv_disk *disk, dkv_lock *lock) {
    dkv_disk_job *job = disk->blocking;
    disk->blocking = NULL;
    if (!job) return NULL;
    dkv_open_file *file = dkv_disk_files_get(&disk->files, job->file, false);
    if (!file) {
        job->err = record_error(disk, dkv_disk_err_of(errno));
        return job;
    }
    file->jobs_in_flight++;
    if (lock) dkv_lock_release(lock);
    job->err = perform_slow(disk, file->fd, job);
    if (lock) dkv_lock_take(lock);
    close_later(disk, dkv_disk_files_job_done(file));
    return job;
}

dkv_disk_job *dkv_disk_next_done(dkv_disk *disk) {
    pthread_mutex_lock(&disk->lock);
    task *item = dequeue(&disk->done);
    pthread_mutex_unlock(&disk->lock);
    if (!item) return NULL;
    dkv_disk_job *job = item->job;
    if (item->file) close_later(disk, dkv_disk_files_job_done(item->file));
    free(item);
    return job;
}

int dkv_disk_find_aside(const dkv_disk *disk, char name[DKV_DISK_ASIDE_MAX]) {
    return dkv_disk_files_find_aside(&disk->files, name, DKV_DISK_ASIDE_MAX);
}

int dkv_disk_last_errno(const dkv_disk *disk) {
    return atomic_load(&disk->last_errno);
}

void dkv_disk_set_full(dkv_disk *disk, bool is_full) {
    atomic_store(&disk->is_full, is_full);
}

void dkv_disk_set_fault(dkv_disk *disk, dkv_disk_fault fault, void *user) {
    disk->fault = fault;
    disk->fault_user = user;
}

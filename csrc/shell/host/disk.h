/* Performs a store's disk jobs (model/disk.h) on the files of one directory.
 *
 * Jobs that do not wait for the medium run at once, on the owner's thread: writes into the page
 * cache, reads that the page cache can serve, and changes of the directory. Syncs run on one
 * thread, unless they are `blocking`. Other reads run in parallel, each on its own thread, because
 * disks serve many reads at once much faster than one after the other. When such a job is done, the
 * disk calls `wake`, and dkv_disk_next_done returns the job. All functions here belong to the owner
 * thread.
 *
 * With `in_memory` the files exist only in the memory of the process, and syncs succeed at once.
 * The directory then holds only the lock. It must not contain the files of a store: a node that was
 * later started with them would not know which writes it has missed.
 *
 * Files: "NNNNNNNN.seg", "NNNNNNNN.cat", "meta", and "lock", which is locked while the directory
 * is in use. Other files are ignored. */
#ifndef DKV_HOST_DISK_H
#define DKV_HOST_DISK_H

#include <stdbool.h>

#include "model/disk.h"
#include "rpc/lock.h"

#define DKV_DISK_OPEN_FILES_MAX 256u
#define DKV_DISK_ASIDE_MAX 64u /* bytes of a name that dkv_disk_find_aside returns */

typedef struct dkv_disk dkv_disk;

/* Called from the disk's threads when a job is done. Must be short and must not call the disk. */
typedef void (*dkv_disk_wake)(void *user);

/* Opens the directory and locks it; creates it (mode 0700) if it does not exist. *out is owned by
 * the caller. `wake` may be NULL if no jobs are submitted. On an error `why` (DKV_DETAIL_MAX bytes)
 * explains it: LOCKED, PERMISSION, NO_SPACE, IO, NO_MEMORY, INVALID (not a directory), NOT_FOUND
 * (no parent directory), PRECONDITION (`in_memory`, and the directory contains a store). */
int dkv_disk_open(const char *path, bool in_memory, dkv_disk_wake wake, void *user, dkv_disk **out,
                  char *why);

/* Checks whether dkv_disk_open would succeed, without changing anything. *out is NULL if the
 * directory does not exist but can be created. Otherwise *out has no threads: it can only run jobs
 * that read, with dkv_disk_run_now. The errors are those of dkv_disk_open. */
int dkv_disk_inspect(const char *path, bool in_memory, dkv_disk **out, char *why);

/* Waits for the jobs that are running, drops those that are queued, and closes everything. The
 * memory of the jobs must still be valid. Accepts NULL. */
void dkv_disk_del(dkv_disk *disk);

/* Performs the job now. It has the type dkv_disk_run; `disk` is a dkv_disk. Allowed only while no
 * submitted job is in flight. */
int dkv_disk_run_now(void *disk, dkv_disk_job *job);

/* The same for a READ with `only_cached`, which is allowed at any time. */
int dkv_disk_run_cached(void *disk, dkv_disk_job *job);

/* Submits a job. Returns true if it is done already. Otherwise dkv_disk_next_done will return it,
 * or dkv_disk_sync_blocking if it is a blocking SYNC. */
bool dkv_disk_submit(dkv_disk *disk, dkv_disk_job *job);

/* Performs the blocking SYNC that was submitted, and returns it. NULL: there is none. Releases
 * `lock` meanwhile, unless it is NULL. */
dkv_disk_job *dkv_disk_sync_blocking(dkv_disk *disk, dkv_lock *lock);

/* Returns a job that is done, or NULL. */
dkv_disk_job *dkv_disk_next_done(dkv_disk *disk);

/* Finds a subdirectory with data that the node has set aside. NOT_FOUND: there is none. */
int dkv_disk_find_aside(const dkv_disk *disk, char name[DKV_DISK_ASIDE_MAX]);

/* The errno of the last job that failed, for messages. */
int dkv_disk_last_errno(const dkv_disk *disk);

/* For experiments: while `is_full`, the disk reports no free space, and a submitted job that would
 * make a file longer fails with NO_SPACE. dkv_disk_run_now can still write, so that a store opens.
 */
void dkv_disk_set_full(dkv_disk *disk, bool is_full);

/* Lets tests inject errors. The disk calls `fault` before each job, on the thread that performs it.
 * A result other than 0 becomes the job's err, and the job is not performed. NULL removes the
 * function. */
typedef int (*dkv_disk_fault)(void *user, const dkv_disk_job *job);
void dkv_disk_set_fault(dkv_disk *disk, dkv_disk_fault fault, void *user);

#endif

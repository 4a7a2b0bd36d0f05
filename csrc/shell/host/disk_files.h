/* The files of a data directory: their names, open descriptors, and the system calls for each disk
 * job. Private to host/disk*.c. */
#ifndef DKV_HOST_DISK_FILES_H
#define DKV_HOST_DISK_FILES_H

#include <stdbool.h>
#include <stdint.h>

#include "base/map.h"
#include "model/disk.h"

/* An open file. Only the owner thread uses it, except that other threads use `fd` while
 * `jobs_in_flight` is not 0. */
typedef struct dkv_open_file {
    uint64_t key;
    int fd;
    uint64_t size_bytes;
    uint64_t last_use;
    uint64_t read_end;       /* no read in flight goes beyond this offset */
    uint32_t jobs_in_flight; /* queued or running on another thread */
    bool removed;            /* removed from the directory: closed after its last job */
} dkv_open_file;

/* Descriptors that are closed when the process has no others left, because many clients are
 * connected. The store must always be able to open its files. */
#define DKV_DISK_SPARES 8

typedef struct dkv_disk_files {
    int dir;
    int lock;
    int spares[DKV_DISK_SPARES];
    unsigned n_spares;
    bool in_memory; /* the files exist only in `open`, not in the directory */
    bool is_tmpfs;  /* the directory is in memory, so no read waits for a medium */
    dkv_map open;   /* key -> dkv_open_file */
    uint64_t uses;
} dkv_disk_files;

/* Returns 0, or a dkv_err with errno set. PRECONDITION: `in_memory`, but the directory contains a
 * store. */
int dkv_disk_files_open(dkv_disk_files *files, const char *path, bool in_memory);

/* As dkv_disk_files_open, without changing anything. NOT_FOUND with errno 0: the directory does not
 * exist, but can be created. It holds the lock until dkv_disk_files_close, so a node that starts
 * meanwhile gets LOCKED. */
int dkv_disk_files_inspect(dkv_disk_files *files, const char *path, bool in_memory);
void dkv_disk_files_close(dkv_disk_files *files);

/* Returns the file, and opens it if necessary. NULL with errno set on failure. `create`: the file
 * must not exist yet. */
dkv_open_file *dkv_disk_files_get(dkv_disk_files *files, dkv_disk_file name, bool create);

/* Removes the file from the directory. *fd_to_close is its descriptor, which the caller closes:
 * closing frees the space and may take long. It is −1 if jobs are in flight; then
 * dkv_disk_files_job_done returns the descriptor. */
int dkv_disk_files_remove(dkv_disk_files *files, dkv_disk_file name, int *fd_to_close);

/* Call it when a job of the file is done. Returns a descriptor to close, or −1. */
int dkv_disk_files_job_done(dkv_open_file *file);

int dkv_disk_files_list(const dkv_disk_files *files, dkv_disk_job *job);

/* Durably moves the files of a closed store to the directory `to`, or removes them if that is −1.
 * META goes last. */
int dkv_disk_files_clear(const dkv_disk_files *files, int to);

/* Subdirectories with the files of a former store begin with this, and end with a number. */
#define DKV_DISK_ASIDE "aside-"

/* Copies the name of one of them. NOT_FOUND: there is none. */
int dkv_disk_files_find_aside(const dkv_disk_files *files, char *name, size_t room);

/* Sets job->offset to the free bytes that an unprivileged process can use. */
int dkv_disk_files_space(const dkv_disk_files *files, dkv_disk_job *job);

/* Maps an errno to a dkv_err. */
int dkv_disk_err_of(int error);

/* Transfers bytes; returns 0, or a dkv_err with errno set. */
int dkv_disk_read(int fd, dkv_disk_job *job);
int dkv_disk_write(int fd, const dkv_disk_job *job);

/* Reads from the page cache only. False: the bytes are not all there. */
bool dkv_disk_read_cached(const dkv_disk_files *files, int fd, dkv_disk_job *job);

#endif

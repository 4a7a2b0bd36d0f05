/* Disk jobs: all I/O of a store. The store fills in a job and hands it to the disk side, which
 * performs it, sets `err` and returns it. The disk side is host/ for real files and sim/
 * for simulated ones. The store itself never touches a file.
 *
 * The disk side guarantees:
 * 1. Jobs take effect in the order in which the store handed them out, but may complete in any
 *    order. So a READ sees every WRITE that was handed out before it.
 * 2. When a SYNC completes with err 0, every WRITE to that file that was handed out before the SYNC
 *    survives a power loss. Until then, any part of these writes, in any order, may survive or be
 *    lost.
 * 3. CREATE, REMOVE and the length of a file survive a power loss after a later SYNC_DIR.
 * 4. After a failed SYNC or SYNC_DIR nothing is guaranteed any more, so the node must stop.
 * 5. A READ returns IO only if the medium fails. Temporary causes, such as too many open files,
 *    have other error codes. */
#ifndef DKV_MODEL_DISK_H
#define DKV_MODEL_DISK_H

#include <stdbool.h>
#include <stdint.h>

typedef enum dkv_disk_op {
    DKV_DISK_READ,     /* reads len_bytes at offset; fewer done_bytes at the end of the file */
    DKV_DISK_WRITE,    /* writes len_bytes of data at offset: all, or an error (NO_SPACE, IO) */
    DKV_DISK_SYNC,     /* like fdatasync */
    DKV_DISK_CREATE,   /* creates an empty file; err INVALID if it exists */
    DKV_DISK_REMOVE,   /* removes the file; err NOT_FOUND if there is none */
    DKV_DISK_TRUNCATE, /* sets the file's length to offset */
    DKV_DISK_SYNC_DIR, /* like fsync of the directory */
    DKV_DISK_SPACE,    /* sets offset to the free bytes on the disk; UINT64_MAX: unknown */
    DKV_DISK_LIST,     /* fills data with one dkv_disk_file per file; only while opening */
} dkv_disk_op;

typedef enum dkv_file_kind {
    DKV_FILE_SEGMENT, /* "NNNNNNNN.seg": a segment of the log */
    DKV_FILE_META,    /* "meta": the store's identity and other small durable data */
    DKV_FILE_CATALOG, /* "NNNNNNNN.cat": a list of the records in a segment (store/catalogs.h) */
    DKV_FILE_INDEX,   /* "index": only in directories that need a migration (node/migration.h) */
    DKV_FILE_READS,   /* "reads": when cached keys were read (node/read_times.h); never listed */
} dkv_file_kind;

/* A file of the data directory. `number` is that of the segment; it is 0 for other files. */
typedef struct dkv_disk_file {
    dkv_file_kind kind;
    uint32_t number;
    uint64_t size_bytes; /* filled in by LIST. SPACE may set it to the used bytes of the disk */
} dkv_disk_file;

typedef struct dkv_disk_job {
    dkv_disk_op op;
    dkv_disk_file file; /* kind and number; unused by LIST, SPACE and SYNC_DIR */
    uint64_t offset;
    uint32_t len_bytes;  /* bytes to read or write; for LIST how many files fit into data */
    uint32_t done_bytes; /* set by the disk side: bytes read; for LIST the number of files */
    uint8_t *data;       /* READ and LIST fill it, WRITE reads it. It belongs to the store and does
                            not move until the job returns */
    int err;             /* set by the disk side: 0 or a dkv_err */
    bool only_cached;    /* READ: err UNAVAILABLE if it would have to wait for the medium */
    bool blocking;       /* SYNC: the node's own thread may perform it after sending the messages of
                            this step, instead of a helper thread (store/sync_choice.h) */
    bool is_short;       /* SYNC: writes wait for it, and they are few bytes */
    uint32_t took_us;    /* SYNC: set by the disk side: how long it took */
} dkv_disk_job;

#define DKV_DISK_FILES_MAX 131072u /* files in one data directory */

/* Performs one job immediately, sets job->err and returns it. For opening a store, when nothing
 * else runs. */
typedef int (*dkv_disk_run)(void *disk, dkv_disk_job *job);

#endif

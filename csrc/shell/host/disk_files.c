#include "host/disk_files.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <libgen.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/statvfs.h>
#include <sys/uio.h>
#include <unistd.h>

#include "base/err.h"
#include "host/disk.h"

#define NAME_BYTES 24u
#define CACHED_PAGES_MAX 512u /* of a read that is_cached examines: more than any record has */

int dkv_disk_err_of(int error) {
    switch (error) {
    case 0: return DKV_OK;
    case ENOSPC:
    case EDQUOT: return DKV_ERR_NO_SPACE;
    case ENOENT: return DKV_ERR_NOT_FOUND;
    case ENOTDIR:
    case EEXIST: return DKV_ERR_INVALID;
    case ENOMEM: return DKV_ERR_NO_MEMORY;
    case EMFILE:
    case ENFILE: return DKV_ERR_BUSY;
    case EACCES:
    case EPERM: return DKV_ERR_PERMISSION;
    default:
        return DKV_ERR_IO; /* also EROFS: the kernel protects a damaged file system like that */
    }
}

/* ---- names ---- */

static void name_of(dkv_disk_file file, char name[NAME_BYTES]) {
    switch (file.kind) {
    case DKV_FILE_SEGMENT: snprintf(name, NAME_BYTES, "%08" PRIu32 ".seg", file.number); return;
    case DKV_FILE_META: snprintf(name, NAME_BYTES, "meta"); return;
    case DKV_FILE_CATALOG: snprintf(name, NAME_BYTES, "%08" PRIu32 ".cat", file.number); return;
    case DKV_FILE_INDEX: snprintf(name, NAME_BYTES, "index"); return; /* never listed */
    case DKV_FILE_READS: snprintf(name, NAME_BYTES, "reads"); return; /* likewise */
    }
}

static bool parse_name(const char *name, dkv_disk_file *out) {
    *out = (dkv_disk_file){.kind = DKV_FILE_META};
    if (strcmp(name, "meta") == 0) return true;
    char again[NAME_BYTES];
    if (sscanf(name, "%10" SCNu32, &out->number) != 1) return false;
    out->kind = DKV_FILE_SEGMENT;
    name_of(*out, again);
    if (strcmp(name, again) == 0) return true;
    out->kind = DKV_FILE_CATALOG;
    name_of(*out, again);
    return strcmp(name, again) == 0;
}

static uint64_t key_of(dkv_disk_file file) {
    return (uint64_t)file.kind << 32 | file.number;
}

/* ---- spare descriptors ---- */

static void add_spares(dkv_disk_files *files) {
    while (files->n_spares < DKV_DISK_SPARES) {
        int fd = fcntl(files->dir, F_DUPFD_CLOEXEC, 0);
        if (fd < 0) return;
        files->spares[files->n_spares++] = fd;
    }
}

/* True if a descriptor is free now. Another thread may take it. */
static bool free_spare(dkv_disk_files *files) {
    if (errno != EMFILE || files->n_spares == 0) return false;
    close(files->spares[--files->n_spares]);
    return true;
}

/* ---- the directory ---- */

void dkv_disk_files_close(dkv_disk_files *files) {
    for (size_t i = 0; i < files->open.cap; i++) {
        dkv_open_file *file = files->open.slots[i].value;
        if (!file) continue;
        close(file->fd);
        free(file);
    }
    dkv_map_free(&files->open);
    while (files->n_spares > 0) close(files->spares[--files->n_spares]);
    if (files->lock >= 0) {
        flock(files->lock, LOCK_UN); /* forked processes share the lock */
        close(files->lock);
    }
    if (files->dir >= 0) close(files->dir);
    files->lock = files->dir = -1;
}

/* NULL with errno set on failure. */
static DIR *open_entries(const dkv_disk_files *files) {
    int fd = openat(files->dir, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    DIR *dir = fd >= 0 ? fdopendir(fd) : NULL;
    int error = errno;
    if (!dir && fd >= 0) close(fd);
    errno = error;
    return dir;
}

/* Lists the store's files in the directory. */
static int list_dir(const dkv_disk_files *files, dkv_disk_job *job) {
    dkv_disk_file *to = (dkv_disk_file *)(void *)job->data;
    DIR *dir = open_entries(files);
    if (!dir) return dkv_disk_err_of(errno);
    int err = DKV_OK;
    const struct dirent *entry;
    while (!err && (errno = 0, entry = readdir(dir))) {
        dkv_disk_file file;
        struct stat status;
        if (!parse_name(entry->d_name, &file)) continue;
        if (fstatat(files->dir, entry->d_name, &status, 0)) break;
        file.size_bytes = (uint64_t)status.st_size;
        if (job->done_bytes == job->len_bytes) err = DKV_ERR_INVALID;
        if (!err) to[job->done_bytes++] = file;
    }
    if (!err) err = dkv_disk_err_of(errno);
    closedir(dir);
    return err;
}

/* Clears away either META or all other files. */
static int clear_some(const dkv_disk_files *files, int to, bool is_meta) {
    DIR *dir = open_entries(files);
    if (!dir) return dkv_disk_err_of(errno);
    const struct dirent *entry;
    while ((errno = 0, entry = readdir(dir))) {
        const char *name = entry->d_name;
        dkv_disk_file file;
        bool is_ours =
            parse_name(name, &file) || strcmp(name, "index") == 0 || strcmp(name, "reads") == 0;
        if (!is_ours || is_meta != (strcmp(name, "meta") == 0)) continue;
        if (to < 0 ? unlinkat(files->dir, name, 0) : renameat(files->dir, name, to, name)) break;
    }
    bool has_failed = errno || (to >= 0 && fsync(to)) || fsync(files->dir);
    int err = has_failed ? dkv_disk_err_of(errno) : DKV_OK;
    closedir(dir);
    return err;
}

int dkv_disk_files_clear(const dkv_disk_files *files, int to) {
    int err = clear_some(files, to, false);
    return err ? err : clear_some(files, to, true);
}

int dkv_disk_files_find_aside(const dkv_disk_files *files, char *name, size_t room) {
    DIR *dir = open_entries(files);
    if (!dir) return DKV_ERR_IO;
    const struct dirent *entry;
    do {
        errno = 0;
        entry = readdir(dir);
    } while (entry && strncmp(entry->d_name, DKV_DISK_ASIDE, strlen(DKV_DISK_ASIDE)) != 0);
    int err = errno ? DKV_ERR_IO : DKV_ERR_NOT_FOUND;
    if (entry) snprintf(name, room, "%s", entry->d_name);
    closedir(dir);
    return entry ? DKV_OK : err;
}

static int take_lock(const dkv_disk_files *files) {
    if (!flock(files->lock, LOCK_EX | LOCK_NB)) return DKV_OK;
    return errno == EWOULDBLOCK ? DKV_ERR_LOCKED : dkv_disk_err_of(errno);
}

/* Opens the directory and locks it; creates it if it does not exist. */
static int open_dir(dkv_disk_files *files, const char *path) {
    if (mkdir(path, 0700) && errno != EEXIST) return dkv_disk_err_of(errno);
    files->dir = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (files->dir < 0) return dkv_disk_err_of(errno);
    files->lock = openat(files->dir, "lock", O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (files->lock < 0) return dkv_disk_err_of(errno);
    int err = take_lock(files);
    if (err) return err;
    struct statfs system;
    files->is_tmpfs = fstatfs(files->dir, &system) == 0 && system.f_type == TMPFS_MAGIC;
    /* The entry of the directory itself must survive a power loss, too. */
    int parent = openat(files->dir, "..", O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (parent >= 0) fsync(parent);
    if (parent >= 0) close(parent);
    return DKV_OK;
}

/* Checks whether files can be created in the directory at `path` relative to `dir`. */
static int check_writable(int dir, const char *path) {
    return faccessat(dir, path, W_OK | X_OK, AT_EACCESS) ? dkv_disk_err_of(errno) : DKV_OK;
}

/* For a directory `path` that does not exist: NOT_FOUND with errno 0 if it can be created. */
static int inspect_parent(const char *path) {
    char *copy = strdup(path);
    if (!copy) return DKV_ERR_NO_MEMORY;
    int err = check_writable(AT_FDCWD, dirname(copy));
    int error = errno;
    free(copy);
    errno = err ? error : 0;
    return err ? err : DKV_ERR_NOT_FOUND;
}

/* As open_dir, without changing anything. */
static int inspect_dir(dkv_disk_files *files, const char *path) {
    files->dir = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (files->dir < 0) return errno == ENOENT ? inspect_parent(path) : dkv_disk_err_of(errno);
    int err = check_writable(files->dir, ".");
    if (err) return err;
    files->lock = openat(files->dir, "lock", O_RDWR | O_CLOEXEC);
    if (files->lock >= 0) return take_lock(files);
    return errno == ENOENT ? DKV_OK : dkv_disk_err_of(errno);
}

/* PRECONDITION if the directory holds the files of a store. */
static int check_no_store(const dkv_disk_files *files) {
    dkv_disk_file first;
    dkv_disk_job job = {.op = DKV_DISK_LIST, .len_bytes = 1, .data = (uint8_t *)&first};
    int err = list_dir(files, &job);
    bool holds_any = err == DKV_ERR_INVALID || job.done_bytes > 0; /* INVALID: more than one */
    return holds_any ? DKV_ERR_PRECONDITION : err;
}

static int open_files(dkv_disk_files *files, const char *path, bool in_memory,
                      int (*open_dir_fn)(dkv_disk_files *files, const char *path)) {
    *files = (dkv_disk_files){.dir = -1, .lock = -1, .in_memory = in_memory};
    int err = open_dir_fn(files, path);
    if (!err && in_memory) err = check_no_store(files);
    int error = errno;
    if (err) dkv_disk_files_close(files);
    errno = error;
    return err;
}

int dkv_disk_files_open(dkv_disk_files *files, const char *path, bool in_memory) {
    return open_files(files, path, in_memory, open_dir);
}

int dkv_disk_files_inspect(dkv_disk_files *files, const char *path, bool in_memory) {
    return open_files(files, path, in_memory, inspect_dir);
}

/* Lists the open files. With `in_memory` all files are open. */
static int list_open(const dkv_disk_files *files, dkv_disk_job *job) {
    dkv_disk_file *to = (dkv_disk_file *)(void *)job->data;
    for (size_t i = 0; i < files->open.cap; i++) {
        const dkv_open_file *file = files->open.slots[i].value;
        if (!file) continue;
        if (job->done_bytes == job->len_bytes) return DKV_ERR_INVALID;
        to[job->done_bytes++] = (dkv_disk_file){.kind = (dkv_file_kind)(file->key >> 32),
                                                .number = (uint32_t)file->key,
                                                .size_bytes = file->size_bytes};
    }
    return DKV_OK;
}

int dkv_disk_files_list(const dkv_disk_files *files, dkv_disk_job *job) {
    return files->in_memory ? list_open(files, job) : list_dir(files, job);
}

int dkv_disk_files_space(const dkv_disk_files *files, dkv_disk_job *job) {
    struct statvfs status;
    job->offset = UINT64_MAX; /* the limit for memory is not known */
    if (files->in_memory) return DKV_OK;
    if (fstatvfs(files->dir, &status)) return dkv_disk_err_of(errno);
    job->offset = (uint64_t)status.f_bavail * status.f_frsize;
    job->file.size_bytes = (uint64_t)(status.f_blocks - status.f_bfree) * status.f_frsize;
    return DKV_OK;
}

/* ---- open files ---- */

/* Closes the least recently used file if too many are open. */
static void evict(dkv_disk_files *files) {
    if (files->in_memory || files->open.len < DKV_DISK_OPEN_FILES_MAX) return;
    dkv_open_file *oldest = NULL;
    for (size_t i = 0; i < files->open.cap; i++) {
        dkv_open_file *file = files->open.slots[i].value;
        if (!file || file->jobs_in_flight) continue;
        if (!oldest || file->last_use < oldest->last_use) oldest = file;
    }
    if (!oldest) return;
    dkv_map_remove(&files->open, oldest->key);
    close(oldest->fd);
    free(oldest);
}

/* Returns a descriptor, or −1 with errno set. */
static int try_open(const dkv_disk_files *files, const char *name, bool create) {
    if (!files->in_memory) {
        int flags = O_RDWR | O_CLOEXEC | (create ? O_CREAT | O_EXCL : 0);
        return openat(files->dir, name, flags, 0600);
    }
    if (create) return memfd_create(name, MFD_CLOEXEC);
    errno = ENOENT;
    return -1;
}

static int open_fd(dkv_disk_files *files, const char *name, bool create) {
    int fd;
    do fd = try_open(files, name, create);
    while (fd < 0 && free_spare(files));
    if (fd >= 0) add_spares(files);
    return fd;
}

static dkv_open_file *open_file(dkv_disk_files *files, dkv_disk_file name, bool create) {
    char text[NAME_BYTES];
    struct stat status;
    name_of(name, text);
    dkv_open_file *file = calloc(1, sizeof *file);
    if (!file) return NULL;
    file->key = key_of(name);
    file->fd = open_fd(files, text, create);
    if (file->fd < 0) goto fail;
    if (fstat(file->fd, &status)) goto fail_open;
    file->size_bytes = (uint64_t)status.st_size;
    if (!dkv_map_set(&files->open, file->key, file)) return file;
    errno = ENOMEM;
fail_open:
    close(file->fd);
fail:
    free(file);
    return NULL;
}

dkv_open_file *dkv_disk_files_get(dkv_disk_files *files, dkv_disk_file name, bool create) {
    dkv_open_file *file = dkv_map_get(&files->open, key_of(name));
    if (file && create) {
        errno = EEXIST;
        return NULL;
    }
    if (!file) {
        evict(files);
        file = open_file(files, name, create);
    }
    if (file) file->last_use = ++files->uses;
    return file;
}

int dkv_disk_files_remove(dkv_disk_files *files, dkv_disk_file name, int *fd_to_close) {
    char text[NAME_BYTES];
    *fd_to_close = -1;
    dkv_open_file *file = dkv_disk_files_get(files, name, false);
    if (!file) return dkv_disk_err_of(errno);
    name_of(name, text);
    if (!files->in_memory && unlinkat(files->dir, text, 0)) return dkv_disk_err_of(errno);
    dkv_map_remove(&files->open, file->key);
    file->removed = true;
    file->jobs_in_flight++;
    *fd_to_close = dkv_disk_files_job_done(file);
    return DKV_OK;
}

int dkv_disk_files_job_done(dkv_open_file *file) {
    if (--file->jobs_in_flight > 0 || !file->removed) return -1;
    int fd = file->fd;
    free(file);
    return fd;
}

/* ---- transfers ---- */

int dkv_disk_read(int fd, dkv_disk_job *job) {
    while (job->done_bytes < job->len_bytes) {
        ssize_t n = pread(fd, job->data + job->done_bytes, job->len_bytes - job->done_bytes,
                          (off_t)(job->offset + job->done_bytes));
        if (n < 0 && errno == EINTR) continue;
        if (n < 0) return dkv_disk_err_of(errno);
        if (n == 0) break;
        job->done_bytes += (uint32_t)n;
    }
    return DKV_OK;
}

int dkv_disk_write(int fd, const dkv_disk_job *job) {
    uint32_t done = 0;
    while (done < job->len_bytes) {
        ssize_t n =
            pwrite(fd, job->data + done, job->len_bytes - done, (off_t)(job->offset + done));
        if (n < 0 && errno == EINTR) continue;
        if (n < 0) return dkv_disk_err_of(errno);
        done += (uint32_t)n;
    }
    return DKV_OK;
}

/* Asks the kernel whether the page cache has all bytes of the job. */
static bool is_cached(int fd, const dkv_disk_job *job) {
    unsigned char pages[CACHED_PAGES_MAX];
    size_t page_bytes = (size_t)getpagesize(), before = job->offset % page_bytes;
    size_t len = before + job->len_bytes, n_pages = (len + page_bytes - 1) / page_bytes;
    if (n_pages > CACHED_PAGES_MAX) return false;
    void *mapped = mmap(NULL, len, PROT_READ, MAP_SHARED, fd, (off_t)(job->offset - before));
    if (mapped == MAP_FAILED) return false;
    bool has_all = mincore(mapped, len, pages) == 0;
    munmap(mapped, len);
    for (size_t i = 0; has_all && i < n_pages; i++) has_all = pages[i] & 1;
    return has_all;
}

bool dkv_disk_read_cached(const dkv_disk_files *files, int fd, dkv_disk_job *job) {
    struct iovec to = {job->data, job->len_bytes};
    ssize_t n = preadv2(fd, &to, 1, (off_t)job->offset, RWF_NOWAIT);
    /* Some file systems, such as overlayfs and tmpfs, do not support RWF_NOWAIT. */
    if (n < 0 && errno == EOPNOTSUPP &&
        (files->in_memory || files->is_tmpfs || is_cached(fd, job))) {
        n = preadv2(fd, &to, 1, (off_t)job->offset, 0);
    }
    if (n != (ssize_t)job->len_bytes) return false;
    job->done_bytes = job->len_bytes;
    return true;
}

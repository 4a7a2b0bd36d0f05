#include "rejoin.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/err.h"
#include "host/disk_files.h"

#define NOTE "rejoin"
#define UNFINISHED "rejoin.new"
#define SEEDS_MAX 8u
#define TEXT_BYTES (PATH_MAX + 512)

dkv_seeds dkv_rejoin_seeds(const dkv_cluster_map *map, const char *id) {
    dkv_seeds seeds = {""};
    for (unsigned m = map->n_numbers, n = 0; m-- && n < SEEDS_MAX;) {
        const dkv_member *member = &map->members[m];
        if (!member->id || member->leaves || member->lost || strcmp(member->id, id) == 0) continue;
        size_t len = strlen(seeds.text), room = sizeof seeds.text - len;
        if (strlen(member->address) + 2 > room) break;
        snprintf(seeds.text + len, room, "%s%s", n++ ? "," : "", member->address);
    }
    return seeds;
}

static int report(int err, const char *directory, const dkv_log *log) {
    char text[TEXT_BYTES];
    if (!err) return DKV_OK;
    snprintf(text, sizeof text,
             "%s: cannot be prepared for joining (%s): start this node with an empty data "
             "directory and --join",
             directory, dkv_err_sentence(err));
    dkv_log_text(log, DKV_LOG_ERROR, "join_failed", text);
    return err;
}

static int write_note(int dir, const dkv_seeds *seeds) {
    int fd = openat(dir, UNFINISHED, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    if (fd < 0) return dkv_disk_err_of(errno);
    bool has_failed = dprintf(fd, "%s\n", seeds->text) < 0 || fsync(fd) ||
                      renameat(dir, UNFINISHED, dir, NOTE) || fsync(dir);
    int err = has_failed ? dkv_disk_err_of(errno) : DKV_OK;
    close(fd);
    return err;
}

/* META moves last, so a subdirectory without it is that of an interrupted call. */
static int set_aside(dkv_disk_files *files, const char *directory, const dkv_log *log) {
    char name[32], text[TEXT_BYTES];
    unsigned number = 0;
    if (faccessat(files->dir, "meta", F_OK, 0)) return DKV_OK;
    do snprintf(name, sizeof name, DKV_DISK_ASIDE "%u/meta", ++number);
    while (faccessat(files->dir, name, F_OK, 0) == 0);
    snprintf(name, sizeof name, DKV_DISK_ASIDE "%u", number);
    if (mkdirat(files->dir, name, 0700) && errno != EEXIST) return dkv_disk_err_of(errno);
    int aside = openat(files->dir, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (aside < 0) return dkv_disk_err_of(errno);
    int err = dkv_disk_files_clear(files, aside);
    close(aside);
    snprintf(text, sizeof text,
             "this node's data is now in %s/%s, and is not part of the cluster: delete it when you "
             "no longer need it",
             directory, name);
    if (!err) dkv_log_text(log, DKV_LOG_WARN, "store_set_aside", text);
    return err;
}

/* `seeds` is NULL if there is no file to write. */
static int clear(const char *directory, const dkv_seeds *seeds, bool keeps, const dkv_log *log) {
    dkv_disk_files files;
    int err = dkv_disk_files_open(&files, directory, false);
    if (!err && seeds) err = write_note(files.dir, seeds);
    if (!err) err = keeps ? set_aside(&files, directory, log) : dkv_disk_files_clear(&files, -1);
    dkv_disk_files_close(&files);
    return report(err, directory, log);
}

int dkv_rejoin_begin(const char *directory, const dkv_seeds *seeds, bool keeps,
                     const dkv_log *log) {
    return clear(directory, seeds, keeps, log);
}

int dkv_rejoin_delete_store(const char *directory, const dkv_log *log) {
    return clear(directory, NULL, false, log);
}

int dkv_rejoin_resume(const char *directory, const dkv_log *log, dkv_seeds *out) {
    char path[PATH_MAX], text[TEXT_BYTES];
    *out = (dkv_seeds){""};
    snprintf(path, sizeof path, "%s/" NOTE, directory);
    if (access(path, F_OK)) return DKV_OK; /* the start reports a directory that is unusable */
    FILE *file = fopen(path, "re");
    if (!file) return report(dkv_disk_err_of(errno), directory, log);
    bool is_read = fgets(out->text, sizeof out->text, file) != NULL;
    fclose(file);
    out->text[strcspn(out->text, "\n")] = 0;
    if (!is_read || !out->text[0]) return report(DKV_ERR_PROTOCOL, directory, log);
    snprintf(text, sizeof text, "this node joins its cluster with a new store, because of %s",
             path);
    dkv_log_text(log, DKV_LOG_INFO, "rejoins", text);
    return clear(directory, NULL, true, log);
}

int dkv_rejoin_end(const char *directory, const dkv_log *log) {
    int dir = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool has_failed = dir < 0 || unlinkat(dir, NOTE, 0) || fsync(dir);
    int err = has_failed && errno != ENOENT ? dkv_disk_err_of(errno) : DKV_OK;
    if (dir >= 0) close(dir);
    return report(err, directory, log);
}

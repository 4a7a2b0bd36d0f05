/* Reads the file of faults, see faults.h. */
#include "host/faults.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/err.h"
#include "rpc/clock.h"

#define FILE_MAX 1048576u /* bytes */
#define READ_BYTES 4096u
#define WORDS_MAX 6u
#define LATENCY_MAX_US 60000000

/* ---- lines ---- */

/* Removes the bytes up to the first `end` from *rest, and returns them without it. */
static dkv_slice take_until(dkv_slice *rest, char end) {
    const uint8_t *found = memchr(rest->data, end, rest->len);
    dkv_slice part = {rest->data, found ? (size_t)(found - rest->data) : rest->len};
    size_t len = part.len + (found != NULL);
    *rest = (dkv_slice){rest->data + len, rest->len - len};
    return part;
}

static bool is_word(dkv_slice word, const char *text) {
    return dkv_slice_eq(word, dkv_slice_of(text));
}

static bool read_number(dkv_slice word, int64_t most, int64_t *out) {
    return dkv_slice_is_number(word, out) && *out >= 0 && *out <= most;
}

dkv_faulty_path *dkv_faults_path(const dkv_faults *faults, const char *peer) {
    dkv_faulty_path *path = faults->paths;
    while (path && strcmp(path->peer, peer) != 0) path = path->next;
    return path;
}

/* Finds or adds a path. NULL if the id is too long, or there is no memory. */
static dkv_faulty_path *path_to(dkv_faults *faults, dkv_slice id) {
    char peer[DKV_NAME_MAX + 1] = "";
    if (!id.len || id.len > DKV_NAME_MAX) return NULL;
    memcpy(peer, id.data, id.len);
    dkv_faulty_path *path = dkv_faults_path(faults, peer);
    if (path) return path;
    path = calloc(1, sizeof *path);
    if (!path) return NULL;
    memcpy(path->peer, peer, sizeof peer);
    path->next = faults->paths;
    faults->paths = path;
    return path;
}

static bool adopt_cut(dkv_faults *faults, const dkv_slice *words) {
    dkv_faulty_path *path = path_to(faults, words[1]);
    if (path) path->is_cut = true;
    return path != NULL;
}

static bool adopt_link(dkv_faults *faults, const dkv_slice *words) {
    dkv_slowness slow = {0};
    int64_t tail;
    bool is_valid = read_number(words[3], LATENCY_MAX_US, &slow.high_us) &&
                    read_number(words[2], slow.high_us, &slow.low_us) &&
                    read_number(words[4], slow.low_us > 0, &tail) &&
                    read_number(words[5], INT64_MAX, &slow.bytes_per_s);
    dkv_faulty_path *path = is_valid ? path_to(faults, words[1]) : NULL;
    if (!path) return false;
    slow.has_tail = tail == 1;
    path->listed = slow;
    return true;
}

static bool adopt_disk(dkv_faults *faults, const dkv_slice *words) {
    dkv_slowness slow = {0};
    bool is_valid = read_number(words[1], LATENCY_MAX_US, &slow.high_us) &&
                    read_number(words[2], INT64_MAX, &slow.bytes_per_s);
    if (is_valid) faults->listed_disk = slow;
    return is_valid;
}

static bool adopt_line(dkv_faults *faults, dkv_slice line) {
    dkv_slice words[WORDS_MAX];
    size_t n = 0;
    while (line.len && n < WORDS_MAX) words[n++] = take_until(&line, ' ');
    if (line.len) return false;
    if (n == 2 && is_word(words[0], "cut")) return adopt_cut(faults, words);
    if (n == 6 && is_word(words[0], "link")) return adopt_link(faults, words);
    if (n == 3 && is_word(words[0], "disk")) return adopt_disk(faults, words);
    if (n != 1 || !is_word(words[0], "full")) return false;
    faults->is_full = true;
    return true;
}

/* ---- the file ---- */

static void log_line(const dkv_host *host, dkv_log_level level, const char *event,
                     const char *text) {
    host->log(host->log_user, &(dkv_notice){.level = level, .event = event, .text = text});
}

static void log_unread(const dkv_host *host, const char *why) {
    char text[2 * DKV_DETAIL_MAX];
    snprintf(text, sizeof text, "%.200s: %s", host->faults->file, why);
    log_line(host, DKV_LOG_ERROR, "faults_not_read", text);
}

/* Moves *listed to *slow, and returns whether they have differed. */
static bool change_slowness(dkv_slowness *slow, dkv_slowness *listed) {
    bool differs = slow->low_us != listed->low_us || slow->high_us != listed->high_us ||
                   slow->has_tail != listed->has_tail || slow->bytes_per_s != listed->bytes_per_s;
    if (differs) *slow = *listed;
    *listed = (dkv_slowness){0};
    return differs;
}

static void change_speeds(dkv_faults *faults) {
    for (dkv_faulty_path *path = faults->paths; path; path = path->next) {
        if (!change_slowness(&path->slowness, &path->listed)) continue;
        for (dkv_parcel *parcel = path->first; parcel; parcel = parcel->next) parcel->due_ns = 0;
    }
    if (!change_slowness(&faults->disk, &faults->listed_disk)) return;
    for (size_t i = 0; i < faults->n_jobs; i++) faults->jobs[i].due_ns = 0;
}

static void adopt_text(dkv_host *host) {
    dkv_faults *faults = host->faults;
    char text[DKV_DETAIL_MAX];
    bool was_full = faults->is_full;
    faults->is_full = false;
    for (dkv_faulty_path *path = faults->paths; path; path = path->next) path->is_cut = false;
    unsigned n_faults = 0, number = 0;
    for (dkv_slice rest = dkv_buf_slice(&faults->text); rest.len;) {
        dkv_slice line = take_until(&rest, '\n');
        number++;
        if (adopt_line(faults, line)) {
            n_faults++;
        } else if (line.len) {
            snprintf(text, sizeof text, "line %u is no fault, and is ignored", number);
            log_unread(host, text);
        }
    }
    change_speeds(faults);
    dkv_disk_set_full(host->disk, faults->is_full);
    if (host->node && was_full != faults->is_full) dkv_store_retry(dkv_node_store(host->node));
    snprintf(text, sizeof text, "for an experiment, this node causes %u fault%s now", n_faults,
             n_faults == 1 ? "" : "s");
    log_line(host, DKV_LOG_WARN, "faults_changed", text);
}

/* Returns 0 or an errno. A missing file is empty. */
static int read_file(const char *file, dkv_buf *text) {
    int fd = open(file, O_RDONLY | O_CLOEXEC | O_NONBLOCK);
    if (fd < 0) return errno == ENOENT ? 0 : errno;
    int error = 0;
    for (ssize_t n = 1; n > 0 && !error;) {
        uint8_t bytes[READ_BYTES];
        n = read(fd, bytes, sizeof bytes);
        if (n < 0) {
            error = errno;
        } else if (text->len + (size_t)n > FILE_MAX) {
            error = EFBIG;
        } else if (dkv_buf_append(text, (dkv_slice){bytes, (size_t)n})) {
            error = ENOMEM;
        }
    }
    close(fd);
    return error;
}

void dkv_faults_look(dkv_host *host) {
    dkv_faults *faults = host->faults;
    if (host->now_ns < faults->looks_ns) return;
    faults->looks_ns = host->now_ns + dkv_ns_of_ms(DKV_FAULTS_LOOK_MS);
    dkv_buf text = {0};
    int error = read_file(faults->file, &text);
    if (error && error != faults->last_errno) log_unread(host, strerror(error));
    faults->last_errno = error;
    if (error || dkv_slice_eq(dkv_buf_slice(&text), dkv_buf_slice(&faults->text))) {
        dkv_buf_free(&text);
        return;
    }
    dkv_buf_free(&faults->text);
    faults->text = text;
    adopt_text(host);
}

int dkv_faults_open(dkv_host *host, const char *file) {
    dkv_faults *faults = calloc(1, sizeof *faults);
    if (faults) faults->file = strdup(file);
    if (!faults || !faults->file) {
        free(faults);
        return DKV_ERR_NO_MEMORY;
    }
    faults->rand.state = (uint64_t)dkv_monotonic_ns();
    host->faults = faults;
    dkv_faults_look(host);
    return DKV_OK;
}

void dkv_faults_close(dkv_host *host) {
    dkv_faults *faults = host->faults;
    if (!faults) return;
    while (faults->paths) {
        dkv_faulty_path *next = faults->paths->next;
        free(faults->paths);
        faults->paths = next;
    }
    dkv_buf_free(&faults->text);
    free(faults->jobs);
    free(faults->file);
    free(faults);
    host->faults = NULL;
}

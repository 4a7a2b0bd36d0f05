/* `make bench-open`: measures how long a store with many small records takes to open and to close.
 *
 *     build/release/loads/open RECORDS DIRECTORY
 *
 * Fills a new store with records of 16 bytes key and 16 bytes value, and then opens and closes it:
 * after a crash, and after a clean stop. Compare the CPU times: the elapsed times depend on the
 * disk and on other programs. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/err.h"
#include "host/disk.h"
#include "model/request.h"
#include "store/store.h"

#define TEXT_BYTES 21u /* any uint64_t, and the end */

static int64_t now_ns(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

static void check(int err, const char *what) {
    if (!err) return;
    fprintf(stderr, "%s: %s\n", what, dkv_err_sentence(err));
    exit(1);
}

/* ---- the steps ---- */

typedef struct bench {
    const char *directory;
    uint64_t records;
    dkv_disk *disk;
    dkv_store *store;
    dkv_store_report report;
} bench;

static void open_store(bench *b) {
    static uint64_t runs;
    char why[DKV_DETAIL_MAX];
    dkv_store_options options = {
        .cluster = "bench", .cluster_id = 1, .node_id = "n1", .run_id = ++runs, .new_store_id = 1};
    int err = dkv_disk_open(b->directory, false, NULL, NULL, &b->disk, why);
    if (err) fprintf(stderr, "%s\n", why);
    check(err, "opening the directory");
    check(dkv_store_open(&options, dkv_disk_run_now, b->disk, &b->store, &b->report), "opening");
}

static void close_clean(bench *b) {
    check(dkv_store_close_clean(b->store, dkv_disk_run_now, b->disk), "closing");
}

/* Frees the memory without closing the store, as if the process had been killed. */
static void crash(bench *b) {
    dkv_store_del(b->store);
    dkv_disk_del(b->disk);
}

static void perform_jobs(bench *b) {
    dkv_disk_job *job;
    dkv_store_event event;
    while ((job = dkv_store_next_job(b->store))) {
        check(dkv_disk_run_now(b->disk, job), "disk");
        dkv_store_job_done(b->store, job);
    }
    while (dkv_store_next_event(b->store, &event)) check(event.err, "writing");
}

static void fill(bench *b) {
    char key[TEXT_BYTES], value[TEXT_BYTES];
    for (uint64_t i = 1; i <= b->records; i++) {
        snprintf(key, sizeof key, "%016" PRIu64, i);
        snprintf(value, sizeof value, "%016" PRIu64, i * i);
        dkv_record record = {.key = dkv_slice_of(key),
                             .value = dkv_slice_of(value),
                             .version = {i, 1},
                             .kind = DKV_KIND_VALUE};
        check(dkv_store_apply(b->store, &record, i, NULL), "writing");
        if (i % 65536 == 0) perform_jobs(b);
    }
    perform_jobs(b);
}

/* ---- measuring ---- */

static void measure(const char *what, void (*step)(bench *b), bench *b) {
    int64_t cpu_ns = now_ns(CLOCK_PROCESS_CPUTIME_ID), wall_ns = now_ns(CLOCK_MONOTONIC);
    step(b);
    cpu_ns = now_ns(CLOCK_PROCESS_CPUTIME_ID) - cpu_ns;
    wall_ns = now_ns(CLOCK_MONOTONIC) - wall_ns;
    printf("%-28s %8.2f s CPU %8.2f s elapsed\n", what, (double)cpu_ns / 1e9,
           (double)wall_ns / 1e9);
    fflush(stdout);
}

static void expect(const bench *b, bool clean) {
    if (b->report.records == b->records && b->report.clean == clean) return;
    fprintf(stderr, "the store has %" PRIu64 " records (%s)\n", b->report.records,
            b->report.clean ? "clean" : "not clean");
    exit(1);
}

int main(int argc, char **argv) {
    if (argc != 3) {
        fprintf(stderr, "usage: %s RECORDS DIRECTORY\n", argv[0]);
        return 2;
    }
    bench b = {.records = strtoull(argv[1], NULL, 10), .directory = argv[2]};
    printf("%" PRIu64 " records\n", b.records);
    open_store(&b);
    measure("writing them", fill, &b);
    crash(&b);
    measure("opening after a crash", open_store, &b);
    expect(&b, false);
    measure("clean stop", close_clean, &b);
    crash(&b);
    measure("opening after a clean stop", open_store, &b);
    expect(&b, true);
    crash(&b);
    return 0;
}

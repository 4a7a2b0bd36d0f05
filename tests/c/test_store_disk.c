/* The store on real files. Without a mode, it runs its own tests in a new directory below TMPDIR.
 * tests/store/test_real_disk.py uses these modes:
 *
 *     test_store_disk write DIR [KEYS [INTERVAL_MS]]
 *                                   applies records until it is killed and prints "NUMBER\n" when
 *                                   one is confirmed; prints "full" when the disk is full, and
 *                                   continues
 *     test_store_disk verify DIR [KEYS]
 *                                   reads such numbers from standard input, opens the store,
 *                                   compares, and prints the result of opening
 *     test_store_disk measure DIR [RECORDS]
 *                                   prints the cost of puts, gets, syncs, opening and closing */
#include <errno.h>
#include <fcntl.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "base/err.h"
#include "base/rand.h"
#include "check.h"
#include "host/disk.h"
#include "model/request.h"
#include "store/reads.h"
#include "store/store.h"

#define KEYS_MAX 40000u

static uint64_t n_keys = 2000;

/* ---- a store on a directory ---- */

typedef struct real_store {
    char path[512];
    dkv_disk *disk;
    dkv_store *store;
    dkv_store_report report;
    sem_t woken;
    uint32_t segment_bytes;
    dkv_durability durability;
    uint32_t interval_ms;
    uint64_t jobs_in_flight;
    uint64_t confirmed; /* events */
    uint64_t refused;   /* events with NO_SPACE */
    uint64_t reads;     /* events */
    bool failed;
    void (*on_confirmed)(uint64_t number);
    void (*on_read)(const dkv_record *record);
} real_store;

static void on_wake(void *user) {
    sem_post(&((real_store *)user)->woken);
}

static int real_open(real_store *s, char *why) {
    dkv_store_options options = {
        .cluster = "c",
        .node_id = "n",
        .run_id = 4712,
        .new_store_id = 4711,
        .segment_bytes = s->segment_bytes,
        .durability = s->durability,
        .interval_ms = s->interval_ms,
        .boot_id = 1,
    };
    bool in_memory = s->durability == DKV_DURABILITY_MEMORY;
    sem_init(&s->woken, 0, 0);
    int err = dkv_disk_open(s->path, in_memory, on_wake, s, &s->disk, why);
    if (err) return err;
    err = dkv_store_open(&options, dkv_disk_run_now, s->disk, &s->store, &s->report);
    snprintf(why, DKV_DETAIL_MAX, "%s", dkv_err_sentence(err));
    if (err) dkv_disk_del(s->disk);
    return err;
}

static void real_close(real_store *s) {
    dkv_disk_del(s->disk);
    dkv_store_del(s->store);
    s->disk = NULL;
    s->store = NULL;
    s->jobs_in_flight = 0;
    s->failed = false;
}

static void return_job(real_store *s, dkv_disk_job *job) {
    dkv_store_event event;
    dkv_store_job_done(s->store, job);
    while (dkv_store_next_event(s->store, &event)) {
        s->failed = s->failed || event.kind == DKV_STORE_FAILED;
        if (event.kind == DKV_STORE_READ && event.err == DKV_OK) {
            s->reads++;
            if (s->on_read) s->on_read(&event.record);
        }
        if (event.kind != DKV_STORE_DURABLE) continue;
        s->confirmed += event.err == DKV_OK;
        s->refused += event.err == DKV_ERR_NO_SPACE;
        if (event.err == DKV_OK && s->on_confirmed) s->on_confirmed(event.cookie);
    }
}

static double seconds(clockid_t clock) {
    struct timespec now;
    clock_gettime(clock, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

/* Passes jobs and completions between store and disk, without waiting. */
static void poll_disk(real_store *s) {
    dkv_disk_job *job;
    for (bool moved = true; moved;) {
        moved = false;
        dkv_store_tick(s->store, (int64_t)(seconds(CLOCK_MONOTONIC) * 1e9));
        while ((job = dkv_disk_next_done(s->disk))) {
            s->jobs_in_flight--;
            return_job(s, job);
        }
        while ((job = dkv_store_next_job(s->store))) {
            moved = true;
            if (dkv_disk_submit(s->disk, job)) {
                return_job(s, job);
            } else {
                s->jobs_in_flight++;
            }
        }
        if ((job = dkv_disk_sync_blocking(s->disk, NULL))) {
            moved = true;
            s->jobs_in_flight--;
            return_job(s, job);
        }
    }
}

/* Waits until no job is in flight. */
static void settle(real_store *s) {
    for (poll_disk(s); s->jobs_in_flight > 0; poll_disk(s)) sem_wait(&s->woken);
}

/* ---- numbered writes ---- */

static uint64_t key_of(uint64_t number) {
    dkv_rand rand = {number};
    return dkv_rand_below(&rand, n_keys);
}

static dkv_slice key_bytes(uint64_t key, char text[32]) {
    snprintf(text, 32, "key-%012" PRIu64, key);
    return dkv_slice_of(text);
}

static size_t fill_value(uint64_t number, uint8_t *value) {
    dkv_rand rand = {number * 7919};
    size_t len = dkv_rand_below(&rand, dkv_rand_below(&rand, 50) == 0 ? 100000 : 400);
    memset(value, (int)(number % 251), len);
    if (len >= 8) dkv_put_le64(value, number);
    return len;
}

static int apply_number(real_store *s, uint64_t number) {
    static uint8_t value[DKV_VALUE_MAX];
    char text[32];
    dkv_record record = {.key = key_bytes(key_of(number), text), .version = {number, 1}};
    record.value = (dkv_slice){value, fill_value(number, value)};
    return dkv_store_apply(s->store, &record, number, NULL);
}

/* ---- modes ---- */

static void print_number(uint64_t number) {
    char line[32];
    int len = snprintf(line, sizeof line, "%" PRIu64 "\n", number);
    if (write(STDOUT_FILENO, line, (size_t)len) != len) exit(3);
}

static uint64_t newest_number(const dkv_store *store) {
    dkv_key_hash from = {0, 0}, hash;
    dkv_store_entry entry;
    uint64_t newest = 0;
    while (dkv_store_next(store, from, &hash, &entry) == DKV_OK) {
        if (entry.version.hlc > newest) newest = entry.version.hlc;
        from = (dkv_key_hash){hash.token, hash.tag + 1};
    }
    return newest;
}

static int mode_write(real_store *s) {
    char why[DKV_DETAIL_MAX];
    s->segment_bytes = 4 << 20;
    if (real_open(s, why)) {
        fprintf(stderr, "%s\n", why);
        return 1;
    }
    s->on_confirmed = print_number;
    uint64_t number = newest_number(s->store) + 1;
    dkv_rand rand = {number};
    bool was_full = false;
    while (!s->failed) {
        uint64_t batch = 1 + dkv_rand_below(&rand, 100);
        int err = DKV_OK;
        for (uint64_t i = 0; i < batch && !err; i++) err = apply_number(s, number++);
        if (err == DKV_ERR_NO_SPACE) {
            if (!was_full && write(STDOUT_FILENO, "full\n", 5) != 5) return 3;
            was_full = true;
            nanosleep(&(struct timespec){0, 20000000}, NULL);
            dkv_store_retry(s->store);
        }
        poll_disk(s);
        if (s->jobs_in_flight > 2) sem_wait(&s->woken);
    }
    fprintf(stderr, "the disk failed\n");
    return 1;
}

/* Reads the newest confirmed number of each key. */
static void read_confirmed(uint64_t newest[KEYS_MAX]) {
    char line[64];
    while (fgets(line, sizeof line, stdin)) {
        uint64_t number = strtoull(line, NULL, 10);
        if (number == 0) continue;
        uint64_t key = key_of(number);
        if (number > newest[key]) newest[key] = number;
    }
}

static bool verify_key(real_store *s, uint64_t key, uint64_t least) {
    static uint8_t value[DKV_VALUE_MAX];
    char text[32];
    dkv_store_event event;
    dkv_slice bytes = key_bytes(key, text);
    dkv_key_hash hash = dkv_hash_key(0, bytes);
    int err = dkv_store_read(s->store, bytes, hash, 0);
    if (err) return err == DKV_ERR_NOT_FOUND && least == 0;
    dkv_disk_job *job = dkv_store_next_job(s->store);
    if (job) {
        dkv_disk_run_now(s->disk, job);
        dkv_store_job_done(s->store, job);
    }
    if (!dkv_store_next_event(s->store, &event) || event.err) return false;
    uint64_t number = event.record.version.hlc;
    dkv_slice expected = {value, fill_value(number, value)};
    return number >= least && key_of(number) == key && dkv_slice_eq(event.record.value, expected);
}

static int mode_verify(real_store *s) {
    static uint64_t newest[KEYS_MAX];
    char why[DKV_DETAIL_MAX];
    int failures = 0;
    read_confirmed(newest);
    if (real_open(s, why)) {
        fprintf(stderr, "%s\n", why);
        return 1;
    }
    for (uint64_t key = 0; key < n_keys; key++) {
        if (verify_key(s, key, newest[key])) continue;
        fprintf(stderr, "key %" PRIu64 ": confirmed write %" PRIu64 " is lost\n", key, newest[key]);
        failures++;
    }
    printf("records %" PRIu64 " torn_bytes %" PRIu64 " damaged %" PRIu64 "\n", s->report.records,
           s->report.torn_bytes, s->report.damaged_records);
    bool damaged = s->report.damaged_records > 0;
    real_close(s);
    return failures || damaged ? 1 : 0;
}

/* ---- measuring ---- */

typedef struct stopwatch {
    double wall;
    double cpu;
} stopwatch;

static stopwatch watch_start(void) {
    return (stopwatch){seconds(CLOCK_MONOTONIC), seconds(CLOCK_PROCESS_CPUTIME_ID)};
}

static void watch_stop(stopwatch from, const char *what, uint64_t operations) {
    double wall = seconds(CLOCK_MONOTONIC) - from.wall;
    double cpu = seconds(CLOCK_PROCESS_CPUTIME_ID) - from.cpu;
    printf("%-28s %9.2f us wall %9.2f us CPU an operation, %8.1f ms in all\n", what,
           wall * 1e6 / (double)operations, cpu * 1e6 / (double)operations, wall * 1e3);
    fflush(stdout);
}

static int apply_plain(real_store *s, uint64_t key, uint64_t hlc) {
    static uint8_t value[100];
    char text[32];
    dkv_record record = {.key = key_bytes(key, text), .version = {hlc, 1}};
    record.value = (dkv_slice){value, sizeof value};
    return dkv_store_apply(s->store, &record, hlc, NULL);
}

static void measure_synced(real_store *s, uint64_t batch, uint64_t rounds, uint64_t *hlc) {
    char what[64];
    snprintf(what, sizeof what, "put synced x%" PRIu64, batch);
    stopwatch watch = watch_start();
    for (uint64_t i = 0; i < rounds; i++) {
        for (uint64_t b = 0; b < batch; b++) apply_plain(s, (*hlc + b) % 100000, *hlc + b + 1);
        *hlc += batch;
        settle(s);
    }
    watch_stop(watch, what, rounds * batch);
}

static void measure_gets(real_store *s, uint64_t records, uint64_t gets) {
    char text[32];
    dkv_rand rand = {3};
    stopwatch watch = watch_start();
    for (uint64_t i = 0; i < gets; i++) {
        dkv_slice key = key_bytes(dkv_rand_below(&rand, records), text);
        dkv_store_read(s->store, key, dkv_hash_key(0, key), i);
        poll_disk(s);
    }
    settle(s);
    watch_stop(watch, "get, page cache", gets);
    watch = watch_start();
    for (uint64_t i = 0; i < gets; i++) {
        dkv_slice key = key_bytes(records + i, text);
        dkv_store_read(s->store, key, dkv_hash_key(0, key), i);
    }
    watch_stop(watch, "get, miss", gets);
}

static void print_stats(const real_store *s) {
    dkv_store_stats stats;
    dkv_store_stats_get(s->store, &stats);
    printf("    %" PRIu64 " records, %.1f MB live, %.1f MB log, %.1f index bytes a key, %" PRIu64
           " syncs, %.1f MB merged\n",
           stats.records, (double)stats.live_bytes / 1e6, (double)stats.log_bytes / 1e6,
           (double)stats.index_bytes / (double)stats.records, stats.syncs,
           (double)stats.merged_bytes / 1e6);
}

static void reopen(real_store *s, const char *what) {
    char why[DKV_DETAIL_MAX];
    stopwatch watch = watch_start();
    if (real_open(s, why)) {
        printf("%s\n", why);
        exit(1);
    }
    watch_stop(watch, what, 1);
}

static void measure_puts(real_store *s, uint64_t records, uint64_t *hlc) {
    reopen(s, "open, new");
    stopwatch watch = watch_start();
    for (uint64_t i = 0; i < records; i++) {
        while (apply_plain(s, i, *hlc + 1)) settle(s);
        ++*hlc;
        if (i % 64 == 63) poll_disk(s);
    }
    watch_stop(watch, "put, 64 a turn, not awaited", records);
    settle(s);
    print_stats(s);
}

static void measure_opening(real_store *s) {
    real_close(s);
    reopen(s, "open after a kill");
    stopwatch watch = watch_start();
    int err = dkv_store_close_clean(s->store, dkv_disk_run_now, s->disk);
    watch_stop(watch, err ? "close FAILED" : "close clean", 1);
    real_close(s);
    reopen(s, "open after a clean stop");
    print_stats(s);
}

static void measure_digests(const real_store *s) {
    dkv_rand rand = {5};
    stopwatch watch = watch_start();
    for (uint64_t i = 0; i < 100000; i++) {
        uint64_t first = dkv_rand_next(&rand) / 2;
        dkv_store_digest(s->store, first, first + dkv_rand_next(&rand) / 2);
    }
    watch_stop(watch, "range digest", 100000);
}

static void measure_churn(real_store *s, uint64_t records, uint64_t *hlc) {
    dkv_rand rand = {9};
    stopwatch watch = watch_start();
    for (uint64_t i = 0; i < 2 * records; i++) {
        uint64_t key = dkv_rand_below(&rand, records);
        while (apply_plain(s, key, *hlc + 1)) settle(s);
        ++*hlc;
        if (i % 64 == 63) poll_disk(s);
    }
    settle(s);
    watch_stop(watch, "churn, 2 x all", 2 * records);
    print_stats(s);
}

static int mode_measure(real_store *s, uint64_t records) {
    uint64_t hlc = 0;
    measure_puts(s, records, &hlc);
    measure_gets(s, records, 200000);
    measure_digests(s);
    measure_opening(s);
    measure_synced(s, 1, 2000, &hlc);
    measure_synced(s, 16, 1000, &hlc);
    measure_synced(s, 128, 500, &hlc);
    measure_churn(s, records, &hlc);
    real_close(s);
    return 0;
}

/* ---- tests ---- */

static real_store the_store;

static real_store *new_store(void) {
    const char *base = getenv("TMPDIR");
    memset(&the_store, 0, sizeof the_store);
    snprintf(the_store.path, sizeof the_store.path, "%s/dkv-store-XXXXXX", base ? base : "/tmp");
    CHECK(mkdtemp(the_store.path));
    the_store.segment_bytes = 1 << 20;
    return &the_store;
}

static void remove_store(real_store *s) {
    char command[600];
    if (s->store) real_close(s);
    snprintf(command, sizeof command, "rm -rf '%s'", s->path);
    CHECK(system(command) == 0);
}

static void apply_many(real_store *s, uint64_t from, uint64_t to) {
    for (uint64_t number = from; number <= to; number++) {
        int err = apply_number(s, number);
        CHECK(err == DKV_OK || err == DKV_ERR_BUSY);
        if (err == DKV_ERR_BUSY) {
            settle(s);
            number--;
        }
        if (number % 16 == 0) poll_disk(s);
    }
    settle(s);
}

static void check_all(real_store *s, uint64_t upto) {
    static uint64_t newest[KEYS_MAX];
    memset(newest, 0, sizeof newest);
    for (uint64_t number = 1; number <= upto; number++) newest[key_of(number)] = number;
    for (uint64_t key = 0; key < n_keys; key++) CHECK(verify_key(s, key, newest[key]));
}

/* Writes until merge has copied records. When it does depends on the speed of the disk. Returns the
 * number of the last write. */
static uint64_t write_until_merged(real_store *s) {
    dkv_store_stats stats = {0};
    uint64_t upto = 0;
    while (upto < 6000 || (stats.merged_bytes == 0 && upto < 200000)) {
        apply_many(s, upto + 1, upto + 1000);
        upto += 1000;
        dkv_store_stats_get(s->store, &stats);
    }
    CHECK(stats.merged_bytes > 0);
    return upto;
}

/* On real files, nothing is lost by writing, merging, and reopening after a kill and after a clean
 * stop. */
static void real_files_keep_everything(void) {
    char why[DKV_DETAIL_MAX];
    real_store *s = new_store();
    CHECK(real_open(s, why) == DKV_OK && s->report.created);
    uint64_t upto = write_until_merged(s);
    CHECK(s->confirmed == upto);
    real_close(s);
    CHECK(real_open(s, why) == DKV_OK && !s->report.clean && s->report.damaged_records == 0);
    check_all(s, upto);
    CHECK(dkv_store_close_clean(s->store, dkv_disk_run_now, s->disk) == DKV_OK);
    real_close(s);
    CHECK(real_open(s, why) == DKV_OK && s->report.clean);
    check_all(s, upto);
    remove_store(s);
}

/* A directory in use is LOCKED, with a message that names it. It is free again after its owner has
 * closed it. */
static void directory_is_locked(void) {
    char why[DKV_DETAIL_MAX];
    real_store *s = new_store();
    dkv_disk *second = NULL;
    CHECK(real_open(s, why) == DKV_OK);
    CHECK(dkv_disk_open(s->path, false, NULL, NULL, &second, why) == DKV_ERR_LOCKED && !second);
    CHECK(strstr(why, s->path));
    real_close(s);
    CHECK(dkv_disk_open(s->path, false, NULL, NULL, &second, why) == DKV_OK);
    dkv_disk_del(second);
    remove_store(s);
}

/* A store in memory writes, merges and reads like one on disk. It leaves only the lock file, and
 * the next store there is new. */
static void memory_store_ends_with_its_process(void) {
    char why[DKV_DETAIL_MAX], command[600];
    real_store *s = new_store();
    s->durability = DKV_DURABILITY_MEMORY;
    CHECK(real_open(s, why) == DKV_OK && s->report.created);
    uint64_t upto = write_until_merged(s);
    CHECK(s->confirmed == upto);
    check_all(s, upto);
    CHECK(dkv_store_close_clean(s->store, dkv_disk_run_now, s->disk) == DKV_OK);
    real_close(s);
    snprintf(command, sizeof command, "test \"$(ls '%s')\" = lock", s->path);
    CHECK(system(command) == 0);
    CHECK(real_open(s, why) == DKV_OK && s->report.created && s->report.records == 0);
    remove_store(s);
}

/* A directory with a store on disk cannot be used for a store in memory, because the files would be
 * out of date when they are used again. */
static void memory_store_needs_its_own_directory(void) {
    char why[DKV_DETAIL_MAX];
    real_store *s = new_store();
    CHECK(real_open(s, why) == DKV_OK);
    apply_many(s, 1, 10);
    real_close(s);
    dkv_disk *disk = NULL;
    CHECK(dkv_disk_open(s->path, true, NULL, NULL, &disk, why) == DKV_ERR_PRECONDITION && !disk);
    CHECK(strstr(why, s->path) && strstr(why, "in memory"));
    CHECK(real_open(s, why) == DKV_OK);
    check_all(s, 10);
    remove_store(s);
}

/* A path that is not a directory is refused with the reason. */
static void path_must_be_a_directory(void) {
    char why[DKV_DETAIL_MAX];
    real_store *s = new_store();
    dkv_disk *disk = NULL;
    CHECK(rmdir(s->path) == 0);
    close(open(s->path, O_CREAT | O_WRONLY, 0600));
    CHECK(dkv_disk_open(s->path, false, NULL, NULL, &disk, why) != DKV_OK);
    CHECK(strstr(why, strerror(ENOTDIR)));
    remove_store(s);
}

/* A missing directory is created, with access only for its owner. Other files in it are left
 * alone. */
static void missing_directory_is_created(void) {
    char why[DKV_DETAIL_MAX], other[600];
    real_store *s = new_store();
    struct stat status;
    CHECK(rmdir(s->path) == 0);
    CHECK(real_open(s, why) == DKV_OK);
    CHECK(stat(s->path, &status) == 0 && (status.st_mode & 0777) == 0700);
    real_close(s);
    snprintf(other, sizeof other, "%s/1.seg.bak", s->path);
    close(open(other, O_CREAT | O_WRONLY, 0600));
    CHECK(real_open(s, why) == DKV_OK && s->report.damaged_records == 0);
    CHECK(stat(other, &status) == 0);
    remove_store(s);
}

typedef struct fault {
    dkv_disk_op op;
    int err;
    int after; /* number of jobs of this op that succeed first */
} fault;

static int inject(void *user, const dkv_disk_job *job) {
    fault *f = user;
    if (job->op != f->op || f->after-- > 0) return DKV_OK;
    return f->err;
}

/* A failed sync stops the store: it confirms nothing more and reports one event. After a restart,
 * everything that was confirmed before is there. */
static void failed_sync_stops_the_store(void) {
    char why[DKV_DETAIL_MAX];
    real_store *s = new_store();
    fault f = {DKV_DISK_SYNC, DKV_ERR_IO, 3};
    CHECK(real_open(s, why) == DKV_OK);
    apply_many(s, 1, 500);
    dkv_disk_set_fault(s->disk, inject, &f);
    for (uint64_t number = 501; number < 600 && !s->failed; number++) {
        CHECK(apply_number(s, number) == DKV_OK);
        settle(s);
    }
    CHECK(s->failed && s->confirmed >= 500 && s->confirmed < 510);
    CHECK(apply_number(s, 9999) == DKV_ERR_IO && dkv_store_next_job(s->store) == NULL);
    uint64_t confirmed = s->confirmed;
    real_close(s);
    CHECK(real_open(s, why) == DKV_OK);
    check_all(s, confirmed);
    remove_store(s);
}

/* Without space, writes are refused and reads continue. With space again, writes continue. */
static void writes_continue_after_a_full_disk(void) {
    char why[DKV_DETAIL_MAX];
    real_store *s = new_store();
    fault f = {DKV_DISK_WRITE, DKV_ERR_NO_SPACE, 0};
    CHECK(real_open(s, why) == DKV_OK);
    apply_many(s, 1, 500);
    dkv_disk_set_fault(s->disk, inject, &f);
    CHECK(apply_number(s, 501) == DKV_OK);
    settle(s);
    CHECK(s->refused == 1 && apply_number(s, 502) == DKV_ERR_NO_SPACE);
    check_all(s, 500);
    dkv_disk_set_fault(s->disk, NULL, NULL);
    dkv_store_retry(s->store);
    settle(s);
    apply_many(s, 502, 600);
    real_close(s);
    CHECK(real_open(s, why) == DKV_OK && s->report.damaged_records == 0);
    check_all(s, 600);
    remove_store(s);
}

static int pass(void *user, const dkv_disk_job *job) {
    (void)user;
    (void)job;
    return DKV_OK;
}

static void check_read(const dkv_record *record) {
    static uint8_t value[DKV_VALUE_MAX];
    dkv_slice expected = {value, fill_value(record->version.hlc, value)};
    CHECK(dkv_slice_eq(record->value, expected));
}

/* Reads by the disk's thread return the right bytes, while other jobs write, merge and remove these
 * files. */
static void reads_by_the_disk_thread_return_the_right_bytes(void) {
    char why[DKV_DETAIL_MAX], text[32];
    real_store *s = new_store();
    uint64_t reads = 0;
    CHECK(real_open(s, why) == DKV_OK);
    apply_many(s, 1, 3000);
    dkv_disk_set_fault(s->disk, pass,
                       NULL); /* with a fault function, no read is performed immediately */
    s->on_read = check_read;
    for (uint64_t number = 3001; number <= 8000; number++) {
        int err = apply_number(s, number);
        CHECK(err == DKV_OK || err == DKV_ERR_BUSY);
        dkv_slice key = key_bytes(number * 31 % n_keys, text);
        if (dkv_store_read(s->store, key, dkv_hash_key(0, key), number) == DKV_OK) reads++;
        if (number % 8 == 0) poll_disk(s);
        if (number % 512 == 0) settle(s);
    }
    settle(s);
    dkv_store_stats stats;
    dkv_store_stats_get(s->store, &stats);
    CHECK(s->reads == reads && reads > 2000 && stats.merged_bytes > 0);
    remove_store(s);
}

static void no_wake(void *user) {
    (void)user;
}

/* If files are in memory anyway, reads are performed immediately and not by the disk's thread. */
static void reads_of_memory_files_are_immediate(void) {
    char path[] = "/dev/shm/dkv-test-XXXXXX", command[64], why[DKV_DETAIL_MAX];
    uint8_t bytes[16] = "in memory", back[16];
    dkv_disk_file file = {.kind = DKV_FILE_SEGMENT, .number = 1};
    dkv_disk_job create = {.op = DKV_DISK_CREATE, .file = file};
    dkv_disk_job write = {.op = DKV_DISK_WRITE, .file = file, .len_bytes = 16, .data = bytes};
    dkv_disk_job read = {.op = DKV_DISK_READ, .file = file, .len_bytes = 16, .data = back};
    dkv_disk *disk;
    CHECK(mkdtemp(path) && dkv_disk_open(path, false, no_wake, NULL, &disk, why) == DKV_OK);
    CHECK(dkv_disk_run_now(disk, &create) == DKV_OK && dkv_disk_run_now(disk, &write) == DKV_OK);
    CHECK(dkv_disk_submit(disk, &read) && read.err == DKV_OK && read.done_bytes == 16);
    CHECK(memcmp(bytes, back, sizeof bytes) == 0);
    dkv_disk_del(disk);
    snprintf(command, sizeof command, "rm -rf '%s'", path);
    CHECK(system(command) == 0);
}

#define PATIENCE_MS 20000

/* Waits until as many reads as the disk has threads have begun. */
static int await_all_reads(void *user, const dkv_disk_job *job) {
    atomic_uint *begun = user;
    const struct timespec pause = {.tv_nsec = 1000000};
    if (job->op != DKV_DISK_READ) return DKV_OK;
    atomic_fetch_add(begun, 1);
    for (int i = 0; i < PATIENCE_MS && atomic_load(begun) < DKV_READ_JOBS_MAX; i++) {
        nanosleep(&pause, NULL);
    }
    return atomic_load(begun) < DKV_READ_JOBS_MAX ? DKV_ERR_DEADLINE : DKV_OK;
}

static void the_disk_reads_in_parallel(void) {
    char why[DKV_DETAIL_MAX];
    real_store *s = new_store();
    atomic_uint begun = 0;
    uint8_t bytes[16] = "bytes", back[DKV_READ_JOBS_MAX][16];
    dkv_disk_job jobs[DKV_READ_JOBS_MAX];
    dkv_disk_file file = {.kind = DKV_FILE_SEGMENT, .number = 1000};
    dkv_disk_job create = {.op = DKV_DISK_CREATE, .file = file};
    dkv_disk_job write = {.op = DKV_DISK_WRITE, .file = file, .len_bytes = 16, .data = bytes};
    CHECK(real_open(s, why) == DKV_OK);
    CHECK(dkv_disk_submit(s->disk, &create) && dkv_disk_submit(s->disk, &write) && !write.err);
    dkv_disk_set_fault(s->disk, await_all_reads, &begun);
    for (unsigned i = 0; i < DKV_READ_JOBS_MAX; i++) {
        jobs[i] =
            (dkv_disk_job){.op = DKV_DISK_READ, .file = file, .len_bytes = 16, .data = back[i]};
        CHECK(!dkv_disk_submit(s->disk, &jobs[i]));
    }
    for (unsigned done = 0; done < DKV_READ_JOBS_MAX; sem_wait(&s->woken)) {
        for (dkv_disk_job *job; (job = dkv_disk_next_done(s->disk)); done++) {
            CHECK(job->err == DKV_OK && memcmp(job->data, bytes, sizeof bytes) == 0);
        }
        if (done == DKV_READ_JOBS_MAX) break;
    }
    remove_store(s);
}

static const check_test tests[] = {
    CHECK_TEST(the_disk_reads_in_parallel),
    CHECK_TEST(reads_of_memory_files_are_immediate),
    CHECK_TEST(real_files_keep_everything),
    CHECK_TEST(directory_is_locked),
    CHECK_TEST(memory_store_ends_with_its_process),
    CHECK_TEST(memory_store_needs_its_own_directory),
    CHECK_TEST(path_must_be_a_directory),
    CHECK_TEST(missing_directory_is_created),
    CHECK_TEST(failed_sync_stops_the_store),
    CHECK_TEST(writes_continue_after_a_full_disk),
    CHECK_TEST(reads_by_the_disk_thread_return_the_right_bytes),
};

int main(int argc, char **argv) {
    bool has_mode = argc >= 3 && argv[1][0] != '-';
    if (!has_mode) return check_main(tests, sizeof tests / sizeof *tests, argc, argv);
    real_store *s = &the_store;
    snprintf(s->path, sizeof s->path, "%s", argv[2]);
    uint64_t count = argc > 3 ? strtoull(argv[3], NULL, 10) : 0;
    if (count > 0 && count <= KEYS_MAX) n_keys = count;
    if (argc > 4) {
        s->durability = DKV_DURABILITY_INTERVAL;
        s->interval_ms = (uint32_t)atoi(argv[4]);
    }
    if (strcmp(argv[1], "write") == 0) return mode_write(s);
    if (strcmp(argv[1], "verify") == 0) return mode_verify(s);
    if (strcmp(argv[1], "measure") == 0) return mode_measure(s, count ? count : 1000000);
    return check_main(tests, sizeof tests / sizeof *tests, argc, argv);
}

/* A store on a simulated disk, together with a simple model of its expected content.
 *
 * Every write has a number, which is also its time in ms. Its key, kind and value follow from the
 * number.
 * So everything that the store returns can be checked: it must be the write with that number, and
 * the number must not be lower than that of the key's newest confirmed write. */
#ifndef DKV_TESTS_STORE_WORLD_H
#define DKV_TESTS_STORE_WORLD_H

#include "base/err.h"
#include "base/rand.h"
#include "check.h"
#include "sim/disk.h"
#include "store/store.h"

#define WORLD_KEYS 96u
#define WORLD_WRITES_MAX 200000u
#define WORLD_JOBS_MAX 80u
#define WORLD_STEP_NS 100000
#define WORLD_PAGE_BYTES 4096u
#define WORLD_FACTS_COOKIE (1ull << 60)
#define WORLD_READ_COOKIE (1ull << 61)

typedef struct world {
    dkv_rand rand;
    dkv_sim_disk *disk;
    dkv_store *store;
    dkv_store_options options;
    dkv_store_report report;

    uint64_t writes; /* the writes 1 .. writes were made */
    uint32_t max_value;
    uint64_t lifetime; /* some writes expire before that many others come; 0: none expires */
    uint64_t current[WORLD_KEYS];   /* newest accepted write; 0: none */
    uint64_t confirmed[WORLD_KEYS]; /* newest confirmed write */
    uint64_t dropped[WORLD_KEYS];   /* the key was dropped after this write */
    uint64_t horizon;               /* the store may forget deletions up to this write */
    uint64_t facts_set;             /* the facts contain this number as text */
    uint64_t facts_confirmed;
    uint8_t waiting[WORLD_WRITES_MAX + 1]; /* by write: confirmations still to come */
    uint64_t n_waiting;
    uint64_t n_refused; /* confirmations with NO_SPACE */
    uint64_t refused;   /* the first refused write since the start; 0: none */
    uint64_t reads_in_flight;
    uint64_t damaged_events;
    uint64_t scrub_events;
    uint64_t search_events;
    uint64_t unreadable_events;
    bool failed;   /* DKV_STORE_FAILED was seen */
    bool may_lose; /* a test has damaged the disk, so keys may be missing */

    dkv_disk_job *jobs[WORLD_JOBS_MAX]; /* submitted but not completed */
    uint32_t n_jobs;
    int64_t now_ns;       /* advances with each step */
    uint64_t crash_in;    /* number of jobs while opening until the machine stops; 0: never */
    dkv_position reached; /* by the log of the last store */
    dkv_position latest;  /* of this store's log */
} world;

/* ---- numbered writes ---- */

static inline uint64_t mix(uint64_t number, uint64_t salt) {
    dkv_rand rand = {number * 1000003u + salt};
    return dkv_rand_next(&rand);
}

static inline uint32_t key_of_write(uint64_t number) {
    return (uint32_t)(mix(number, 1) % WORLD_KEYS);
}

static inline bool is_deletion(uint64_t number) {
    return mix(number, 2) % 8 == 0;
}

/* A test can give every fourth key the bytes of the one before it, in another database. */
#ifndef WORLD_HAS_DATABASES
#define WORLD_HAS_DATABASES false
#endif

static inline uint8_t database_of(uint32_t key) {
    return WORLD_HAS_DATABASES && key % 4 == 3 ? (uint8_t)(1 + key / 4 % DKV_DATABASE_RESERVED) : 0;
}

static inline dkv_slice key_bytes(uint32_t key, char text[16]) {
    snprintf(text, 16, "key-%u", database_of(key) ? key - 1 : key);
    return dkv_slice_of(text);
}

static inline dkv_key_hash hash_of(uint32_t key) {
    char text[16];
    return dkv_hash_key(database_of(key), key_bytes(key, text));
}

static inline uint32_t value_len(const world *w, uint64_t number) {
    if (is_deletion(number)) return 0;
    uint32_t max = mix(number, 3) % 16 == 0 ? w->max_value : w->max_value / 16;
    return (uint32_t)(mix(number, 4) % (max + 1));
}

static inline void fill_value(uint64_t number, uint8_t *to, uint32_t len) {
    bool is_blank = mix(number, 6) % 4 == 0;
    for (uint32_t i = 0; i < len; i++) {
        to[i] = is_blank ? 0 : (uint8_t)(number + (number >> 8) + i * 7 + i / 255);
    }
}

static inline dkv_version version_of(uint64_t number) {
    return (dkv_version){dkv_hlc_of_ms(number), 100 + mix(number, 5) % 3};
}

static inline uint64_t number_of(dkv_version version) {
    return dkv_hlc_ms(version.hlc);
}

/* When the write expires; 0: never. */
static inline uint64_t expires_ms(const world *w, uint64_t number) {
    bool expires = w->lifetime > 0 && !is_deletion(number) && mix(number, 7) % 4 == 0;
    return expires ? number + mix(number, 8) % w->lifetime : 0;
}

/* ---- the store and its disk jobs ---- */

static inline void world_init(world *w, uint64_t seed) {
    memset(w, 0, sizeof *w);
    w->rand.state = seed;
    w->max_value = 2000;
    CHECK(dkv_sim_disk_new(dkv_rand_next(&w->rand), &w->disk) == DKV_OK);
    w->options = (dkv_store_options){.cluster = "cluster",
                                     .cluster_id = 0xC1D,
                                     .node_id = "node",
                                     .run_id = dkv_rand_next(&w->rand) | 1,
                                     .new_store_id = dkv_rand_next(&w->rand) | 1,
                                     .segment_bytes = 65536,
                                     .merge_at_once = true};
}

static inline void world_free(world *w) {
    dkv_store_del(w->store);
    dkv_sim_disk_del(w->disk);
}

static inline int world_run(void *user, dkv_disk_job *job) {
    world *w = user;
    if (w->crash_in == 1) { /* the machine stops during this job */
        dkv_sim_disk_submit(w->disk, job);
        job->err = DKV_ERR_CANCELLED;
        return job->err;
    }
    if (w->crash_in > 1) w->crash_in--;
    return dkv_sim_disk_run(w->disk, job);
}

static inline int world_open(world *w) {
    dkv_store *store = NULL;
    w->options.run_id += 2;
    int err = dkv_store_open(&w->options, world_run, w, &store, &w->report);
    if (!err) w->store = store;
    return err;
}

/* True if the key counts as absent after this write, and the horizon has passed it. */
static inline bool is_gone(const world *w, uint64_t number) {
    uint64_t end_ms = expires_ms(w, number);
    if (number == 0 || number > w->horizon) return false;
    return is_deletion(number) || (end_ms && end_ms <= w->horizon);
}

/* After a restart, a tombstone may take the place of an expired value. */
static inline void check_record(const world *w, const dkv_record *record) {
    static uint8_t expected[DKV_VALUE_MAX];
    char text[16];
    uint64_t number = number_of(record->version);
    CHECK(number >= 1 && number <= w->writes);
    CHECK(record->version.origin == version_of(number).origin);
    CHECK(dkv_slice_eq(record->key, key_bytes(key_of_write(number), text)));
    CHECK(record->database == database_of(key_of_write(number)));
    if (record->kind == DKV_KIND_TOMBSTONE && is_gone(w, number)) return;
    CHECK((record->kind == DKV_KIND_TOMBSTONE) == is_deletion(number));
    CHECK(record->expires_ms == expires_ms(w, number));
    uint32_t len = value_len(w, number);
    CHECK(record->value.len == len);
    fill_value(number, expected, len);
    CHECK(len == 0 || memcmp(record->value.data, expected, len) == 0);
}

static inline void on_durable(world *w, const dkv_store_event *event) {
    CHECK(event->err == DKV_OK || event->err == DKV_ERR_NO_SPACE);
    if (event->cookie & WORLD_FACTS_COOKIE) {
        if (!event->err) w->facts_confirmed = event->cookie & ~WORLD_FACTS_COOKIE;
        return;
    }
    CHECK(w->waiting[event->cookie] > 0);
    w->waiting[event->cookie]--;
    w->n_waiting--;
    w->n_refused += event->err != DKV_OK;
    if (event->err && (!w->refused || event->cookie < w->refused)) w->refused = event->cookie;
    uint32_t key = key_of_write(event->cookie);
    if (!event->err && event->cookie > w->confirmed[key]) w->confirmed[key] = event->cookie;
}

static inline void on_read(world *w, const dkv_store_event *event) {
    uint32_t key = (uint32_t)(event->cookie & 0xFFFF);
    w->reads_in_flight--;
    if (event->err && w->may_lose) return;
    CHECK(event->err == DKV_OK);
    check_record(w, &event->record);
    CHECK(key_of_write(number_of(event->record.version)) == key);
}

static inline void world_events(world *w) {
    dkv_store_event event;
    while (dkv_store_next_event(w->store, &event)) {
        switch (event.kind) {
        case DKV_STORE_DURABLE: on_durable(w, &event); break;
        case DKV_STORE_READ: on_read(w, &event); break;
        case DKV_STORE_SEARCHED: w->search_events++; break;
        case DKV_STORE_FAILED: w->failed = true; break;
        case DKV_STORE_DAMAGED:
            CHECK(w->may_lose);
            w->damaged_events++;
            break;
        case DKV_STORE_SCRUBBED: w->scrub_events++; break;
        case DKV_STORE_UNREADABLE: w->unreadable_events++; break;
        }
    }
    dkv_position now = dkv_store_position(w->store);
    CHECK(now.run != w->latest.run || now.end >= w->latest.end); /* peers remember it */
    w->latest = now;
}

/* Submits one job of the store or completes a random one. False: there was nothing to do. */
static inline bool world_step(world *w) {
    w->now_ns += WORLD_STEP_NS;
    dkv_store_tick(w->store, w->now_ns);
    bool take = w->n_jobs < WORLD_JOBS_MAX && (w->n_jobs == 0 || dkv_rand_below(&w->rand, 2));
    dkv_disk_job *job = take ? dkv_store_next_job(w->store) : NULL;
    if (job) {
        dkv_sim_disk_submit(w->disk, job);
        w->jobs[w->n_jobs++] = job;
        return true;
    }
    if (w->n_jobs == 0) return false;
    uint32_t at = (uint32_t)dkv_rand_below(&w->rand, w->n_jobs);
    job = w->jobs[at];
    w->jobs[at] = w->jobs[--w->n_jobs];
    dkv_sim_disk_complete(w->disk, job);
    dkv_store_job_done(w->store, job);
    world_events(w);
    return true;
}

static inline void world_settle(world *w) {
    while (world_step(w)) continue;
    world_events(w);
}

/* ---- operations ---- */

/* Applies write `number`, which may be new or not. */
static inline int world_apply(world *w, uint64_t number) {
    static uint8_t value[DKV_VALUE_MAX];
    char text[16];
    uint32_t key = key_of_write(number), len = value_len(w, number);
    fill_value(number, value, len);
    dkv_record record = {.database = database_of(key),
                         .key = key_bytes(key, text),
                         .value = {value, len},
                         .version = version_of(number),
                         .expires_ms = expires_ms(w, number),
                         .kind = is_deletion(number) ? DKV_KIND_TOMBSTONE : DKV_KIND_VALUE};
    int err = dkv_store_apply(w->store, &record, number, NULL);
    if (err) return err;
    w->waiting[number]++;
    w->n_waiting++;
    if (number > w->current[key]) w->current[key] = number;
    return DKV_OK;
}

static inline int world_write(world *w) {
    CHECK(w->writes < WORLD_WRITES_MAX);
    w->writes++;
    return world_apply(w, w->writes);
}

static inline void world_read(world *w, uint32_t key) {
    char text[16];
    int err = dkv_store_read(w->store, key_bytes(key, text), hash_of(key), WORLD_READ_COOKIE | key);
    if (err == DKV_ERR_NOT_FOUND && is_gone(w, w->current[key])) return;
    if (w->current[key] == 0 || (w->may_lose && err == DKV_ERR_NOT_FOUND)) {
        CHECK(err == DKV_ERR_NOT_FOUND);
        return;
    }
    CHECK(err == DKV_OK);
    w->reads_in_flight++;
}

/* Drops all keys with tokens in [first, last], and waits until this is durable. */
static inline void world_drop(world *w, uint64_t first, uint64_t last) {
    while (dkv_store_forget(w->store, first, last, 5) > 0) continue;
    world_settle(w);
    for (uint32_t key = 0; key < WORLD_KEYS; key++) {
        uint64_t token = hash_of(key).token;
        if (token < first || token > last) continue;
        w->current[key] = w->confirmed[key] = 0;
        w->dropped[key] = w->writes;
    }
}

/* Moves the horizon of all tokens. */
static inline void set_horizon(dkv_store *store, dkv_hlc time) {
    CHECK(!dkv_store_set_horizons(store, &(dkv_horizons){.least = time, .latest = time}));
}

/* Tells the store the horizon. */
static inline void world_tell_horizon(world *w) {
    set_horizon(w->store, dkv_hlc_of_ms(w->horizon + 1) - 1);
}

/* Moves the horizon to the newest write up to which all are confirmed. */
static inline void world_move_horizon(world *w) {
    while (w->horizon < w->writes && w->waiting[w->horizon + 1] == 0 &&
           w->horizon + 1 != w->refused)
        w->horizon++;
    world_tell_horizon(w);
}

static inline void world_set_facts(world *w) {
    char text[32];
    snprintf(text, sizeof text, "facts %" PRIu64, ++w->facts_set);
    int err = dkv_store_set_facts(w->store, dkv_slice_of(text), WORLD_FACTS_COOKIE | w->facts_set);
    CHECK(err == DKV_OK);
}

/* ---- stopping and starting ---- */

typedef enum stop_kind {
    STOP_KILL,  /* the process ends; the page cache survives */
    STOP_POWER, /* the machine loses power */
} stop_kind;

static inline void world_stop(world *w, stop_kind kind) {
    if (w->store) w->reached = dkv_store_position(w->store);
    dkv_store_del(w->store);
    w->store = NULL;
    w->n_jobs = 0;
    w->crash_in = 0;
    w->failed = false;
    w->reads_in_flight = w->n_waiting = w->refused = 0;
    memset(w->waiting, 0, sizeof w->waiting);
    if (kind == STOP_POWER) {
        dkv_sim_disk_power_cut(w->disk);
    } else {
        dkv_sim_disk_kill(w->disk);
    }
}

static inline void check_facts(world *w) {
    char text[32];
    uint64_t number = 0;
    dkv_slice facts = dkv_store_facts(w->store);
    CHECK(facts.len < sizeof text);
    memcpy(text, facts.data ? (const char *)facts.data : "", facts.len);
    text[facts.len] = 0;
    if (facts.len > 0) CHECK(sscanf(text, "facts %" SCNu64, &number) == 1);
    CHECK(number >= w->facts_confirmed && number <= w->facts_set);
    w->facts_set = w->facts_confirmed = number;
}

/* Call after opening. Checks that every key holds a write that was made and is not older than the
 * newest confirmed one, and that the log is as long as it was. If the horizon has passed a deleted
 * or expired key, it may be missing, or an earlier deletion may be there. The model continues with
 * the content found. Returns the number of confirmed writes that are lost. */
static inline uint64_t world_compare(world *w) {
    uint64_t lost = 0, present = 0, values[DKV_DATABASE_RESERVED + 1] = {0};
    for (uint32_t key = 0; key < WORLD_KEYS; key++) {
        dkv_store_entry entry = {0};
        int err = dkv_store_peek(w->store, hash_of(key), &entry);
        CHECK(err == DKV_OK || err == DKV_ERR_NOT_FOUND);
        uint64_t number = err ? 0 : number_of(entry.version);
        CHECK(number <= w->writes && (err || key_of_write(number) == key));
        CHECK(err || number > w->dropped[key] || is_gone(w, number));
        CHECK(err || entry.database == database_of(key));
        present += number > 0;
        values[database_of(key)] += !err && entry.kind == DKV_KIND_VALUE;
        w->current[key] = w->confirmed[key];
        if ((err || is_gone(w, number)) && is_gone(w, w->current[key])) continue;
        lost += number < w->confirmed[key];
        w->current[key] = w->confirmed[key] = number;
    }
    CHECK(dkv_store_digest(w->store, 0, UINT64_MAX).records == present);
    for (uint8_t database = 0; database <= DKV_DATABASE_RESERVED; database++) {
        CHECK(dkv_store_values(w->store, database) == values[database]);
    }
    CHECK(w->may_lose || dkv_store_has_reached(w->store, w->reached));
    check_facts(w);
    return lost;
}

/* Reads every key and checks its bytes. */
static inline void world_read_all(world *w) {
    for (uint32_t key = 0; key < WORLD_KEYS; key++) world_read(w, key);
    world_settle(w);
    CHECK(w->reads_in_flight == 0);
}

/* ---- helpers ---- */

static world *the_world;

/* Resets the only world of the test program. Its store is not open. */
static inline world *world_new(uint64_t seed) {
    if (the_world && the_world->disk) world_free(the_world);
    if (!the_world) the_world = malloc(sizeof *the_world);
    CHECK(the_world);
    world_init(the_world, seed);
    return the_world;
}

static inline void world_write_and_settle(world *w, uint64_t n) {
    for (uint64_t i = 0; i < n; i++) {
        int err = world_write(w);
        CHECK(err == DKV_OK || err == DKV_ERR_BUSY);
        if (err || i % 8 == 7) world_settle(w);
    }
    world_settle(w);
}

static inline dkv_store_stats world_stats(const world *w) {
    dkv_store_stats stats;
    dkv_store_stats_get(w->store, &stats);
    return stats;
}

/* Lets time pass until `end_ns`, jumping from one timer of the store to the next. */
static inline void world_wait(world *w, int64_t end_ns) {
    world_settle(w);
    while (w->now_ns < end_ns) {
        int64_t next_ns = dkv_store_next_timer(w->store);
        if (next_ns > w->now_ns) w->now_ns = next_ns < end_ns ? next_ns : end_ns;
        world_settle(w);
    }
}

/* Makes `pages` pages of the log unreadable, starting at a random one. Returns its file and
 * offset. */
static inline dkv_disk_file world_spoil(world *w, uint32_t pages) {
    dkv_disk_file at;
    CHECK(dkv_sim_disk_choose_byte(w->disk, DKV_FILE_SEGMENT, &at) == DKV_OK);
    at.size_bytes -= at.size_bytes % WORLD_PAGE_BYTES;
    uint64_t to = at.size_bytes + pages * WORLD_PAGE_BYTES;
    CHECK(dkv_sim_disk_spoil(w->disk, at, at.size_bytes, to) == DKV_OK);
    return at;
}

/* True if the record of a key is stored but not readable. */
static inline bool world_is_unreadable(const world *w, uint32_t key) {
    dkv_buf bytes = {0};
    dkv_record record;
    int err =
        dkv_store_read_now(w->store, hash_of(key), dkv_sim_disk_run, w->disk, &bytes, &record);
    dkv_buf_free(&bytes);
    CHECK(err == DKV_OK || err == DKV_ERR_NOT_FOUND || err == DKV_ERR_IO);
    return err == DKV_ERR_IO;
}

static inline uint64_t world_unreadable(const world *w) {
    uint64_t count = 0;
    for (uint32_t key = 0; key < WORLD_KEYS; key++) count += world_is_unreadable(w, key);
    return count;
}

/* Lists at most `max` files of the disk. Returns their number. */
static inline uint32_t world_list(world *w, dkv_disk_file *files, uint32_t max) {
    dkv_disk_job list = {.op = DKV_DISK_LIST, .data = (uint8_t *)files, .len_bytes = max};
    CHECK(dkv_sim_disk_run(w->disk, &list) == DKV_OK);
    return list.done_bytes;
}

static inline void world_each_catalog(dkv_sim_disk *disk, dkv_disk_op op) {
    static dkv_disk_file files[1024];
    dkv_disk_job list = {.op = DKV_DISK_LIST, .data = (uint8_t *)files, .len_bytes = 1024};
    CHECK(dkv_sim_disk_run(disk, &list) == DKV_OK);
    for (uint32_t i = 0; i < list.done_bytes; i++) {
        dkv_disk_job job = {.op = op, .file = files[i]};
        if (files[i].kind == DKV_FILE_CATALOG) CHECK(dkv_sim_disk_run(disk, &job) == DKV_OK);
    }
}

/* Removes all catalogs, so that the store scans its whole log when it opens. */
static inline void world_remove_catalogs(dkv_sim_disk *disk) {
    world_each_catalog(disk, DKV_DISK_REMOVE);
}

#endif

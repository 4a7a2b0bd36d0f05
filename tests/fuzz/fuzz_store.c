/* Builds the files of a store as the input says: segments with valid records, damage of all kinds,
 * forged META files and catalogs, and real runs of a store in between. For any such directory,
 *
 * 1. opening the store ends, with an error or with a store;
 * 2. the store returns only records that were written, byte for byte;
 * 3. the store has every record that was written and not damaged afterwards, or a newer one of its
 *    key;
 * 4. the store works: it accepts a write, and keeps its records after a kill and after a clean
 *    stop.
 *
 * If the input only runs the store, it may also move the horizon and drop ranges of keys. Then the
 * store may lack keys that were deleted or have expired, but has no older value of them, and no
 * record that was dropped. */
#include "base/err.h"
#include "base/hash.h"
#include "fuzz.h"
#include "sim/disk.h"
#include "store/cache.h"
#include "store/catalog_block.h"
#include "store/log.h"
#include "store/meta.h"
#include "store/store.h"

#define STORE_ID 0x1122334455667788u
#define CLUSTER_ID 0xC1Du
#define KEYS 8u
#define WRITTEN_MAX 512u
#define STEPS_MAX 64u
#define SEGMENTS 8u

/* A record that was written. Its key and value follow from these fields. */
typedef struct written_record {
    uint32_t key;
    dkv_version version;
    uint32_t value_len;
    dkv_kind kind;
    uint64_t expires_ms;
    bool must_exist; /* undamaged and in a valid place, so recovery must find it */
    bool dropped;
} written_record;

typedef struct segment {
    bool exists;
    uint32_t end;
} segment;

static dkv_sim_disk *disk;
static dkv_store *store; /* NULL: closed */
static dkv_store_report report;
static written_record written[WRITTEN_MAX];
static uint32_t n_written;
static segment segments[SEGMENTS + 1]; /* by number */
static uint32_t current;               /* the segment that new records go to; 0: none */
/* A file with a valid checksum has contents that no store would write. The store trusts it, so
 * records may get lost. */
static bool forged;
static bool damaged;  /* the store reported damage */
static bool handmade; /* not only the store has written files */
static uint64_t horizon_ms;
static uint64_t base_ms; /* new writes are later */
static int64_t now_ns;

static const dkv_store_options options = {.cluster = "cluster",
                                          .cluster_id = CLUSTER_ID,
                                          .node_id = "node",
                                          .run_id = 78,
                                          .new_store_id = STORE_ID,
                                          .segment_bytes = 65536,
                                          .merge_at_once = true,
                                          .cache_bytes = 2 * DKV_CACHE_RECORD_MAX};
static const dkv_store_identity identity = {STORE_ID, CLUSTER_ID, "cluster", "node"};

/* ---- records ---- */

static dkv_slice key_of(uint32_t key, char text[16]) {
    snprintf(text, 16, "key-%u", key);
    return dkv_slice_of(text);
}

static dkv_slice value_of(const written_record *k) {
    static uint8_t value[65536];
    memset(value, (int)(k->version.hlc * 7 + k->key), k->value_len);
    return (dkv_slice){value, k->value_len};
}

static dkv_record record_of(const written_record *k, char text[16]) {
    return (dkv_record){.key = key_of(k->key, text),
                        .value = value_of(k),
                        .version = k->version,
                        .kind = k->kind,
                        .expires_ms = k->expires_ms};
}

/* Adds a write with a unique version. Returns NULL if there are too many. */
static written_record *new_write(dkv_slice *in) {
    if (n_written == WRITTEN_MAX) return NULL;
    written_record *k = &written[n_written++];
    unsigned shape = fuzz_byte(in);
    k->key = shape % KEYS;
    k->kind = shape & 8 ? DKV_KIND_TOMBSTONE : DKV_KIND_VALUE;
    k->value_len = k->kind == DKV_KIND_TOMBSTONE ? 0 : shape & 16 ? 6000u : shape >> 5;
    /* versions are unique, but not always ascending */
    unsigned when = fuzz_byte(in);
    uint64_t ms = base_ms + 1 + when % 16 * WRITTEN_MAX + n_written;
    k->version = (dkv_version){dkv_hlc_of_ms(ms), 7};
    k->expires_ms = k->kind == DKV_KIND_VALUE && when >= 192 ? ms + when % 4 : 0;
    k->must_exist = k->dropped = false;
    return k;
}

static uint64_t latest_ms(void) {
    uint64_t latest = base_ms;
    for (uint32_t i = 0; i < n_written; i++) {
        uint64_t ms = dkv_hlc_ms(written[i].version.hlc);
        if (ms > latest) latest = ms;
    }
    return latest;
}

/* True if the key counts as absent after this write, and the horizon has passed it. */
static bool is_gone(const written_record *k) {
    bool has_expired = k->expires_ms && k->expires_ms <= horizon_ms;
    bool is_deleted = k->kind == DKV_KIND_TOMBSTONE;
    return dkv_hlc_ms(k->version.hlc) <= horizon_ms && (is_deleted || has_expired);
}

static void expect_no_record(void) {
    for (uint32_t i = 0; i < n_written; i++) written[i].must_exist = false;
}

/* ---- files ---- */

static dkv_disk_file segment_file(uint32_t number) {
    return (dkv_disk_file){.kind = DKV_FILE_SEGMENT, .number = number};
}

static void run_job(dkv_disk_op op, dkv_disk_file file, uint64_t offset, const uint8_t *data,
                    size_t len) {
    dkv_disk_job job = {.op = op,
                        .file = file,
                        .offset = offset,
                        .len_bytes = (uint32_t)len,
                        .data = (uint8_t *)data};
    dkv_sim_disk_run(disk, &job);
}

/* Writes and syncs bytes. Creates the file if it does not exist. */
static void put_bytes(dkv_disk_file file, uint64_t offset, const uint8_t *data, size_t len) {
    handmade = true;
    run_job(DKV_DISK_CREATE, file, 0, NULL, 0);
    if (len) run_job(DKV_DISK_WRITE, file, offset, data, len);
    run_job(DKV_DISK_SYNC, file, 0, NULL, 0);
    run_job(DKV_DISK_SYNC_DIR, file, 0, NULL, 0);
}

static void append_bytes(const uint8_t *data, size_t len) {
    segment *s = &segments[current];
    put_bytes(segment_file(current), s->end, data, len);
    s->end += (uint32_t)len;
}

static void begin_segment(dkv_slice *in) {
    uint8_t bytes[DKV_LOG_HEADER_BYTES];
    unsigned shape = fuzz_byte(in);
    uint32_t number = 1 + shape % SEGMENTS;
    if (segments[number].exists) return;
    FUZZ_TRACE("segment %u, header %u\n", number, shape >> 4);
    dkv_log_header header = {identity, number};
    if (shape >> 4 == 1) header.identity.store_id++;
    forged |= shape >> 4 == 1;
    if (shape >> 4 == 2) header.number++;
    dkv_log_header_encode(bytes, &header);
    if (shape >> 4 == 3) bytes[fuzz_byte(in)] ^= 1;
    current = number;
    segments[number] = (segment){.exists = true};
    append_bytes(bytes, sizeof bytes);
}

static dkv_log_at here(void) {
    return (dkv_log_at){STORE_ID, current, segments[current].end};
}

static uint32_t synced_upto(dkv_slice *in) {
    unsigned choice = fuzz_byte(in);
    if (choice < 200) return segments[current].end;
    if (choice < 240) return 0;
    forged = true;
    return (uint32_t)fuzz_number(in, choice < 250 ? 2 : 4);
}

static void place_record(const dkv_log_record *record) {
    static uint8_t bytes[65536];
    uint32_t len = dkv_log_length(&record->record);
    FUZZ_TRACE("record at %u.%u: %u bytes, kind %d, key %.*s, hlc %" PRIu64 ", synced up to %u\n",
               current, segments[current].end, len, (int)record->kind, (int)record->record.key.len,
               (const char *)record->record.key.data, record->record.version.hlc,
               record->synced_upto);
    dkv_log_encode(bytes, here(), record);
    append_bytes(bytes, len);
}

static void place_write(dkv_slice *in) {
    char text[16];
    written_record *k = current ? new_write(in) : NULL;
    if (!k) return;
    k->must_exist = segments[current].end % 8 == 0;
    place_record(
        &(dkv_log_record){.kind = k->kind == DKV_KIND_VALUE ? DKV_LOG_VALUE : DKV_LOG_TOMBSTONE,
                          .synced_upto = synced_upto(in),
                          .record = record_of(k, text)});
}

/* The correct list for a PRESENT record. */
static size_t list_segments(uint8_t *list) {
    size_t len = 0;
    for (uint32_t number = 1; number <= SEGMENTS; number++) {
        if (!segments[number].exists) continue;
        dkv_put_le32(list + len, number);
        dkv_put_le32(list + len + 4, segments[number].end);
        len += DKV_LOG_PRESENT_BYTES;
    }
    return len;
}

static size_t list_anything(dkv_slice *in, uint8_t *list, size_t max) {
    size_t len = fuzz_below(in, (unsigned)max);
    forged = true;
    for (size_t i = 0; i < len; i++) list[i] = i % 4 < 2 ? fuzz_byte(in) : 0;
    return len;
}

static void place_control(dkv_slice *in) {
    uint8_t list[SEGMENTS * DKV_LOG_PRESENT_BYTES] = {0};
    if (!current) return;
    unsigned shape = fuzz_byte(in);
    size_t len = 4;
    if (shape < 160) {
        len = list_segments(list);
    } else if (shape < 200) {
        dkv_put_le32(list, 1 + shape % SEGMENTS);
    } else {
        len = list_anything(in, list, sizeof list);
    }
    place_record(
        &(dkv_log_record){.kind = shape < 160 || shape & 1 ? DKV_LOG_PRESENT : DKV_LOG_REMOVED,
                          .synced_upto = synced_upto(in),
                          .record = {.value = {list, len}}});
}

/* Appends a valid record with an unknown kind or flag, as from a later version. */
static void place_future_record(dkv_slice *in) {
    uint8_t bytes[64] = {0};
    if (!current) return;
    dkv_log_encode(bytes, here(), &(dkv_log_record){.record = {.key = dkv_slice_of("k")}});
    bytes[34] = fuzz_byte(in);
    bytes[35] = fuzz_byte(in);
    if (bytes[34] <= DKV_LOG_TOMBSTONE && bytes[35] == 0) return;
    FUZZ_TRACE("record of kind %u with flags %u\n", bytes[34], bytes[35]);
    uint64_t seed = STORE_ID ^ ((uint64_t)current << 32 | segments[current].end);
    dkv_put_le64(bytes, dkv_checksum((dkv_slice){bytes + 8, 33}, seed));
    append_bytes(bytes, 48);
}

static void place_garbage(dkv_slice *in) {
    if (!current) return;
    dkv_slice bytes = fuzz_slice(in, fuzz_byte(in));
    FUZZ_TRACE("garbage at %u.%u: %zu bytes\n", current, segments[current].end, bytes.len);
    append_bytes(bytes.data, bytes.len);
}

/* ---- the other files, with valid checksums ---- */

static void forge_meta(dkv_slice *in) {
    static uint8_t slot[DKV_META_STRIDE];
    memset(slot, 0, sizeof slot);
    unsigned shape = fuzz_byte(in);
    uint32_t facts_len = shape & 2 ? fuzz_byte(in) : (uint32_t)fuzz_number(in, 3);
    memcpy(slot, "dkv-meta", 8);
    dkv_put_le32(slot + 8, shape & 4 ? DKV_META_VERSION : fuzz_byte(in));
    dkv_put_le32(slot + 12, facts_len);
    dkv_put_le64(slot + 16, shape & 8 ? fuzz_byte(in) : fuzz_number(in, 8));
    dkv_put_le64(slot + 24, shape & 16 ? STORE_ID : fuzz_number(in, 8));
    forged |= !(shape & 16);
    dkv_put_le64(slot + 32, fuzz_byte(in) % 8);
    dkv_log_names_encode(slot + 40, &identity);
    if (!(shape & 32)) slot[40 + fuzz_byte(in) % DKV_LOG_NAMES_BYTES] = fuzz_byte(in);
    dkv_put_le32(slot + 170, shape & 64 ? fuzz_byte(in) % SEGMENTS : (uint32_t)fuzz_number(in, 4));
    dkv_put_le32(slot + 174, fuzz_byte(in) % 3);
    dkv_put_le64(slot + 240, CLUSTER_ID);
    if (facts_len > DKV_META_STRIDE - DKV_META_HEADER_BYTES) facts_len = 0;
    dkv_slice facts = {slot + DKV_META_HEADER_BYTES, facts_len};
    uint64_t seed = dkv_checksum(facts, 2);
    dkv_put_le64(slot + 248, dkv_checksum((dkv_slice){slot, 248}, seed));
    FUZZ_TRACE("state file, slot %u, shape %u\n", shape & 1, shape);
    put_bytes((dkv_disk_file){.kind = DKV_FILE_META}, (shape & 1) * DKV_META_STRIDE, slot,
              sizeof slot);
}

/* Writes a catalog of one block with a valid checksum. */
static void forge_catalog(dkv_slice *in) {
    uint8_t bytes[512] = {0};
    uint32_t number = 1 + fuzz_below(in, SEGMENTS);
    dkv_catalog_block block = {.n_entries = fuzz_below(in, 6),
                               .from = DKV_LOG_HEADER_BYTES,
                               .to = segments[number].end,
                               .number = fuzz_below(in, 16) == 0,
                               .more = fuzz_below(in, 16) == 0};
    if (fuzz_byte(in) & 1) block.to = (uint32_t)fuzz_number(in, 3);
    for (unsigned i = 0; i < block.n_entries; i++) {
        char text[16];
        dkv_key_hash hash = dkv_hash_key(0, key_of(fuzz_below(in, KEYS), text));
        dkv_version version = {fuzz_number(in, 2), fuzz_byte(in) % 8};
        uint64_t location = fuzz_number(in, 4) << (fuzz_byte(in) & 1 ? 18 : 0);
        dkv_index_entry entry = {hash, version, location};
        dkv_catalog_block_put(bytes, i, &entry);
    }
    dkv_catalog_block_finish(bytes, &block, dkv_catalog_seed(STORE_ID, number));
    FUZZ_TRACE("catalog of %u: %u entries up to %u\n", number, block.n_entries, block.to);
    put_bytes((dkv_disk_file){.kind = DKV_FILE_CATALOG, .number = number}, 0, bytes,
              dkv_catalog_block_bytes(&block));
    forged = true;
}

/* ---- damage ---- */

static void damage(dkv_slice *in) {
    handmade = true;
    unsigned choice = fuzz_byte(in);
    dkv_disk_file file = segment_file(1 + choice % (SEGMENTS + 2));
    if (choice >= 192) file = (dkv_disk_file){.kind = DKV_FILE_META};
    if (choice >= 224) {
        file = (dkv_disk_file){.kind = DKV_FILE_CATALOG, .number = 1 + choice % SEGMENTS};
    }
    uint32_t offset = (uint32_t)fuzz_number(in, 2) << (choice >= 192 ? 2 : 0);
    unsigned how = fuzz_below(in, 4);
    FUZZ_TRACE("damage %u to file %d.%u at %u\n", how, (int)file.kind, file.number, offset);
    segment *s =
        file.kind == DKV_FILE_SEGMENT && file.number <= SEGMENTS ? &segments[file.number] : NULL;
    if (how == 0) {
        dkv_sim_disk_flip(disk, file, offset, fuzz_below(in, 8));
    } else if (how == 1) {
        run_job(DKV_DISK_REMOVE, file, 0, NULL, 0);
        run_job(DKV_DISK_SYNC_DIR, file, 0, NULL, 0);
        if (s) *s = (segment){0};
        if (s && file.number == current) current = 0;
    } else if (how == 2) {
        run_job(DKV_DISK_TRUNCATE, file, offset, NULL, 0);
        run_job(DKV_DISK_SYNC, file, 0, NULL, 0);
        if (s && s->exists) s->end = offset;
    } else {
        dkv_slice bytes = fuzz_slice(in, fuzz_byte(in) % 64u);
        bool exists = !s || s->exists;
        if (exists) put_bytes(file, offset, bytes.data, bytes.len);
        if (s && exists && s->end < offset + bytes.len) s->end = offset + (uint32_t)bytes.len;
    }
    if (file.kind != DKV_FILE_META) expect_no_record();
}

/* ---- running the store ---- */

static void check_read(const dkv_store_event *event) {
    if (event->err) {
        FUZZ_CHECK(event->err == DKV_ERR_DATA_LOSS);
        return;
    }
    const dkv_record *got = &event->record;
    char text[16];
    for (uint32_t i = 0; i < n_written; i++) {
        if (dkv_version_cmp(written[i].version, got->version) != 0) continue;
        dkv_record record = record_of(&written[i], text);
        if (got->kind == DKV_KIND_TOMBSTONE && is_gone(&written[i])) return;
        FUZZ_CHECK(dkv_slice_eq(record.key, got->key) && dkv_slice_eq(record.value, got->value));
        FUZZ_CHECK(record.kind == got->kind);
        return;
    }
    FUZZ_CHECK(false); /* this record was never written */
}

/* The store has given up the newest record of a key. It may have dropped older ones before that. */
static void lose_key(uint64_t token) {
    char text[16];
    damaged = true;
    for (uint32_t i = 0; i < n_written; i++) {
        if (dkv_hash_key(0, key_of(written[i].key, text)).token == token)
            written[i].must_exist = false;
    }
}

/* Runs the store's disk jobs until it has no more. Returns how many writes became durable. */
static unsigned settle(void) {
    dkv_disk_job *job;
    dkv_store_event event;
    unsigned durable = 0, jobs = 0;
    while ((job = dkv_store_next_job(store))) {
        FUZZ_CHECK(jobs++ < 10000);
        dkv_sim_disk_run(disk, job);
        dkv_store_job_done(store, job);
        while (dkv_store_next_event(store, &event)) {
            /* A forged catalog may list a record of a later version. */
            FUZZ_CHECK(event.kind != DKV_STORE_FAILED || (forged && event.err == DKV_ERR_PROTOCOL));
            if (event.kind == DKV_STORE_READ) check_read(&event);
            if (event.kind == DKV_STORE_DAMAGED) lose_key(event.cookie);
            durable += event.kind == DKV_STORE_DURABLE && event.err == DKV_OK;
        }
    }
    return durable;
}

static void read_everything(void) {
    dkv_key_hash from = {0}, hash;
    dkv_store_entry entry;
    while (dkv_store_next(store, from, &hash, &entry) == DKV_OK) {
        FUZZ_CHECK(dkv_store_read(store, (dkv_slice){0}, hash, 1) == DKV_OK);
        settle();
        if (hash.tag == UINT64_MAX && hash.token == UINT64_MAX) break;
        from = hash;
        if (++from.tag == 0) from.token++;
    }
}

static const written_record *find_written(dkv_version version) {
    for (uint32_t i = 0; i < n_written; i++) {
        if (dkv_version_cmp(written[i].version, version) == 0) return &written[i];
    }
    return NULL;
}

/* `newest` is the newest write of the key that must exist. */
static void check_expected_key(uint32_t key, const written_record *newest) {
    char text[16];
    dkv_store_entry entry;
    int err = dkv_store_peek(store, dkv_hash_key(0, key_of(key, text)), &entry);
    const written_record *found = err ? NULL : find_written(entry.version);
    if (found) FUZZ_CHECK(!found->dropped || is_gone(found));
    if (!newest || (is_gone(newest) && (err || (found && is_gone(found))))) return;
    FUZZ_CHECK(!err && dkv_version_cmp(entry.version, newest->version) >= 0);
}

static void check_expected_records(void) {
    for (uint32_t key = 0; key < KEYS; key++) {
        const written_record *newest = NULL;
        for (uint32_t i = 0; i < n_written; i++) {
            const written_record *k = &written[i];
            if (k->key != key || !k->must_exist) continue;
            if (!newest || dkv_version_cmp(k->version, newest->version) > 0) newest = k;
        }
        check_expected_key(key, newest);
    }
}

static void tell_horizon(void) {
    dkv_hlc time = dkv_hlc_of_ms(horizon_ms + 1) - 1;
    FUZZ_CHECK(!dkv_store_set_horizons(store, &(dkv_horizons){.least = time, .latest = time}));
}

static bool open_store(void) {
    report = (dkv_store_report){0};
    int err = dkv_store_open(&options, dkv_sim_disk_run, disk, &store, &report);
    FUZZ_TRACE(
        "open: %s, clean %d, %" PRIu64 " records, %" PRIu64 " torn bytes, %" PRIu64 " damaged\n",
        dkv_err_name(err), report.clean, report.records, report.torn_bytes, report.damaged_records);
    FUZZ_CHECK(err == DKV_OK || err == DKV_ERR_PROTOCOL || err == DKV_ERR_PRECONDITION ||
               err == DKV_ERR_DATA_LOSS || err == DKV_ERR_NO_SPACE);
    if (err) return false;
    if (!forged) check_expected_records();
    if (horizon_ms) tell_horizon();
    return true;
}

static void stop_store(unsigned how) {
    FUZZ_TRACE("stop %u\n", how);
    settle();
    if (how == 2) FUZZ_CHECK(dkv_store_close_clean(store, dkv_sim_disk_run, disk) == DKV_OK);
    dkv_store_del(store);
    store = NULL;
    if (how == 1) {
        dkv_sim_disk_power_cut(disk);
    } else {
        dkv_sim_disk_kill(disk);
    }
}

static bool write_one(written_record *k) {
    char text[16];
    dkv_record record = record_of(k, text);
    FUZZ_TRACE("write of key-%u, hlc %" PRIu64 "\n", k->key, k->version.hlc);
    int err = dkv_store_apply(store, &record, 1, NULL);
    FUZZ_CHECK(err == DKV_OK || err == DKV_ERR_NO_SPACE);
    return err == DKV_OK;
}

/* Lets the store forget, and merge, for some time. */
static void pass_time(void) {
    for (int i = 0; i < 20; i++) {
        dkv_store_tick(store, now_ns += 10000000);
        settle();
    }
}

/* Moves the horizon to the latest write. */
static void move_horizon(void) {
    horizon_ms = base_ms = latest_ms();
    FUZZ_TRACE("horizon %" PRIu64 "\n", horizon_ms);
    tell_horizon();
    pass_time();
}

/* Drops a quarter of the ring. */
static void drop_range(unsigned quarter) {
    char text[16];
    uint64_t part = UINT64_MAX / 4 + 1, first = quarter % 4 * part;
    FUZZ_TRACE("drop quarter %u\n", quarter % 4);
    while (dkv_store_forget(store, first, first + part - 1, 2) > 0) continue;
    settle();
    base_ms = latest_ms();
    for (uint32_t i = 0; i < n_written; i++) {
        uint64_t token = dkv_hash_key(0, key_of(written[i].key, text)).token;
        if (token / part != quarter % 4) continue;
        written[i].dropped = true;
        written[i].must_exist = false;
    }
}

static void forget(dkv_slice *in) {
    unsigned how = fuzz_byte(in);
    settle();
    if (handmade || damaged || how % 4 == 0) return;
    if (how % 4 < 3) {
        move_horizon();
    } else {
        drop_range(how / 4);
    }
}

/* Opens the store, writes some records, and stops it in one of three ways. Recovery may move every
 * record. */
static void run_store(dkv_slice *in) {
    if (!open_store()) return;
    unsigned writes = fuzz_below(in, 32);
    for (unsigned i = 0; i < writes; i++) {
        written_record *k = new_write(in);
        if (!k) break;
        bool taken = write_one(k);
        if (fuzz_byte(in) & 1) settle();
        k->must_exist = taken;
        if (i % 8 == 7) forget(in);
    }
    forget(in);
    stop_store(fuzz_below(in, 3));
    for (uint32_t number = 1; number <= SEGMENTS; number++) segments[number].exists = true;
    current = 0; /* new records must not go into the store's own segments */
}

/* ---- the final check ---- */

static dkv_store_range all(void) {
    return dkv_store_digest(store, 0, UINT64_MAX);
}

static void check_reopens(unsigned how) {
    if (dkv_store_unknown(store)->kind) return; /* it has stopped writing */
    dkv_store_range before = all();
    stop_store(how);
    FUZZ_CHECK(open_store());
    FUZZ_CHECK(report.clean == (how == 2));
    read_everything();
    if (damaged || horizon_ms) return;
    FUZZ_CHECK(all().records == before.records);
    FUZZ_CHECK(dkv_digest_eq(all().digest, before.digest));
}

static void check_store(void) {
    if (!open_store()) {
        FUZZ_CHECK(!open_store()); /* the failed open changed nothing */
        return;
    }
    read_everything();
    written_record *last = &written[n_written++];
    *last = (written_record){.version = {UINT64_MAX >> 1, 9}, .value_len = 10};
    if (write_one(last) && settle() == 1) last->must_exist = true;
    check_reopens(0);
    check_reopens(2);
    stop_store(0);
}

static void run_step(dkv_slice *in) {
    unsigned step = fuzz_below(in, 16);
    /* Other files might have an older value after its deletion. No store writes that. */
    if (base_ms > 0) step = 15;
    switch (step) {
    case 0:
    case 1: begin_segment(in); break;
    case 2:
    case 3:
    case 4:
    case 5: place_write(in); break;
    case 6: place_control(in); break;
    case 7: place_garbage(in); break;
    case 8: damage(in); break;
    case 9: forge_meta(in); break;
    case 10: forge_catalog(in); break;
    case 11: place_future_record(in); break;
    default: run_store(in);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    dkv_slice in = {data, size};
    n_written = current = 0;
    horizon_ms = base_ms = 0;
    now_ns = 0;
    forged = damaged = handmade = false;
    memset(segments, 0, sizeof segments);
    FUZZ_CHECK(dkv_sim_disk_new(1, &disk) == DKV_OK);
    for (unsigned i = 0; i < STEPS_MAX && in.len > 0; i++) run_step(&in);
    if (n_written == WRITTEN_MAX) n_written--; /* leave room for one more */
    check_store();
    dkv_store_del(store);
    store = NULL;
    dkv_sim_disk_del(disk);
    return 0;
}

static void seeds(void) {
    fuzz_random_seeds(40);
}

FUZZ_TARGET

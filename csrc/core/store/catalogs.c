#include "store/catalogs.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"
#include "base/plant.h"
#include "store/catalog_block.h"

/* ---- encoding a run ---- */

/* Writes the first `n` records to their places in the blocks, in the order of their stripes. */
static void put_entries(const dkv_index_entry *records, uint32_t n, uint8_t *blocks) {
    uint32_t next[DKV_CATALOG_STRIPES + 1] = {0}; /* the place of the next record of each stripe */
    for (uint32_t i = 0; i < n; i++) next[dkv_catalog_stripe(records[i].hash) + 1]++;
    for (uint32_t i = 0; i < DKV_CATALOG_STRIPES; i++) next[i + 1] += next[i];
    for (uint32_t i = 0; i < n; i++) {
        uint32_t place = next[dkv_catalog_stripe(records[i].hash)]++;
        uint8_t *block = blocks + place / DKV_CATALOG_BLOCK_ENTRIES * DKV_CATALOG_BLOCK_MAX;
        dkv_catalog_block_put(block, place % DKV_CATALOG_BLOCK_ENTRIES, &records[i]);
    }
}

static uint64_t seed_of(const dkv_catalogs *catalogs, const dkv_segment *segment) {
    return dkv_catalog_seed(catalogs->append->identity->store_id, segment->number);
}

/* Encodes the collected records for a run that ends at `end`. NO_MEMORY. */
static int encode(const dkv_catalogs *catalogs, uint32_t end, dkv_buf *to) {
    uint64_t seed = seed_of(catalogs, catalogs->segment);
    uint32_t left = catalogs->len;
    dkv_catalog_block block = {.from = catalogs->from, .to = end, .more = true};
    int err = dkv_buf_reserve(to, (left / DKV_CATALOG_BLOCK_ENTRIES + 1) * DKV_CATALOG_BLOCK_MAX);
    if (err) return err;
    put_entries(catalogs->records, left, to->data);
    for (; block.more; block.number++) {
        block.more = left > DKV_CATALOG_BLOCK_ENTRIES;
        block.n_entries = block.more ? DKV_CATALOG_BLOCK_ENTRIES : left;
        dkv_catalog_block_finish(to->data + to->len, &block, seed);
        to->len += dkv_catalog_block_bytes(&block);
        left -= block.n_entries;
    }
    return DKV_OK;
}

/* Appends a key list from `from` to the end of the run. NO_MEMORY. */
static int encode_list(const dkv_catalogs *catalogs, dkv_catalog_run *run, const dkv_names *names,
                       uint32_t from) {
    uint64_t seed = seed_of(catalogs, run->segment);
    uint32_t at = (uint32_t)run->bytes.len;
    int err = dkv_key_list_encode(names, from, run->to, seed, &run->bytes);
    if (err) return err;
    dkv_key_list_decode((dkv_slice){run->bytes.data + at, run->bytes.len - at}, at, seed,
                        &run->list);
    return DKV_OK;
}

/* ---- collecting records ---- */

/* Where the list of the collected keys begins. */
static uint32_t list_from(const dkv_catalogs *catalogs) {
    return catalogs->from == catalogs->segment->first ? 0 : catalogs->from;
}

static void stop_collecting(dkv_catalogs *catalogs) {
    catalogs->len = 0;
    catalogs->ends.n = 0;
    dkv_names_clear(&catalogs->names);
    catalogs->segment = NULL;
}

static void enqueue(dkv_catalogs *catalogs, dkv_catalog_run *run) {
    if (catalogs->last) {
        catalogs->last->next = run;
    } else {
        catalogs->first = run;
    }
    catalogs->last = run;
    catalogs->n_runs++;
    catalogs->waiting_bytes += run->bytes.len;
}

static void run_del(dkv_catalog_run *run) {
    dkv_buf_free(&run->bytes);
    free(run);
}

/* Drops the collected records that begin at `end` or later. */
static void drop_after(dkv_catalogs *catalogs, uint32_t end) {
    const dkv_index_entry *records = catalogs->records;
    while (catalogs->len > 0 &&
           dkv_location_unpack(records[catalogs->len - 1].location).offset >= end)
        catalogs->len--;
}

/* Adds an entry to the collected ones. False if there is no memory for it. */
static bool collect(dkv_catalogs *catalogs, const dkv_index_entry *entry) {
    if (catalogs->in_memory) return true;
    dkv_index_entry *records =
        dkv_grow(catalogs->records, catalogs->len, &catalogs->cap, sizeof *records);
    if (!records) return false;
    catalogs->records = records;
    catalogs->records[catalogs->len++] = *entry;
    return true;
}

/* Adds the entries that say when values expire. Without memory, some are missing. */
static void collect_ends(dkv_catalogs *catalogs) {
    dkv_location start = {.offset = catalogs->from};
    for (uint32_t i = 0; i < catalogs->ends.n; i++) {
        const dkv_end *end = &catalogs->ends.ends[i];
        collect(catalogs, &(dkv_index_entry){.hash.tag = end->at_ms,
                                             .version.origin = end->bytes,
                                             .location = dkv_location_pack(start)});
    }
}

/* Without memory, there is no run. */
static void add_run(dkv_catalogs *catalogs, uint32_t end) {
    dkv_catalog_run *run = malloc(sizeof *run);
    if (!run) return;
    *run = (dkv_catalog_run){.segment = catalogs->segment, .to = end};
    int err = catalogs->in_memory ? DKV_OK : encode(catalogs, end, &run->bytes);
    if (!err && catalogs->has_lists) {
        err = encode_list(catalogs, run, &catalogs->names, list_from(catalogs));
    }
    if (err) {
        run_del(run);
    } else {
        enqueue(catalogs, run);
    }
}

void dkv_catalogs_end_run(dkv_catalogs *catalogs, uint32_t end) {
    if (!catalogs->segment) return;
    if (end > catalogs->to) end = catalogs->to;
    drop_after(catalogs, end);
    collect_ends(catalogs);
    bool has_room = catalogs->n_runs < DKV_CATALOG_RUNS_MAX &&
                    catalogs->waiting_bytes < DKV_CATALOG_WAITING_MAX;
    if (catalogs->from < end && has_room) add_run(catalogs, end);
    stop_collecting(catalogs);
}

void dkv_catalogs_want_lists(dkv_catalogs *catalogs, bool has_lists) {
    if (has_lists != catalogs->has_lists && !DKV_PLANTED(LIST_HALF_A_RUN))
        dkv_catalogs_end_run(catalogs, UINT32_MAX);
    catalogs->has_lists = has_lists;
}

int dkv_catalogs_add_list(dkv_catalogs *catalogs, dkv_segment *segment, const dkv_names *names,
                          uint32_t from, uint32_t to) {
    dkv_catalog_run *run = malloc(sizeof *run);
    if (!run) return DKV_ERR_NO_MEMORY;
    *run = (dkv_catalog_run){.segment = segment, .to = to, .is_backfill = true};
    int err = encode_list(catalogs, run, names, from);
    if (err) {
        run_del(run);
    } else {
        enqueue(catalogs, run);
    }
    return err;
}

uint32_t dkv_catalogs_listed_to(const dkv_catalogs *catalogs, const dkv_segment *segment) {
    uint32_t to = segment->lists.to;
    for (const dkv_catalog_run *run = catalogs->first; run; run = run->next) {
        if (run->segment == segment) to = dkv_key_list_extends(&run->list, to);
    }
    if (catalogs->segment != segment || !catalogs->has_lists) return to;
    return dkv_key_list_extends(&(dkv_key_list){.from = list_from(catalogs), .to = catalogs->to},
                                to);
}

void dkv_catalogs_cover(dkv_catalogs *catalogs, dkv_segment *segment, uint32_t from, uint32_t to) {
    if ((catalogs->in_memory && !catalogs->has_lists) || segment->catalog > DKV_CATALOG_TRUE)
        return;
    bool follows = segment == catalogs->segment && from == catalogs->to;
    bool is_full = catalogs->len >= DKV_CATALOG_RUN_RECORDS || dkv_names_are_full(&catalogs->names);
    if (!follows || is_full) {
        dkv_catalogs_end_run(catalogs, UINT32_MAX);
        catalogs->segment = segment;
        catalogs->from = from;
    }
    catalogs->to = to;
}

void dkv_catalogs_add(dkv_catalogs *catalogs, const dkv_index_entry *entry, dkv_slice key) {
    dkv_location location = dkv_location_unpack(entry->location);
    dkv_segment *segment = dkv_segments_at(catalogs->append->segments, location.slot);
    dkv_catalogs_cover(catalogs, segment, location.offset, location.offset + location.len_bytes);
    if (catalogs->segment != segment) return; /* the segment has no catalog */
    bool is_listed = catalogs->has_lists && key.len > 0 && !location.tombstone;
    int err = is_listed ? dkv_names_add(&catalogs->names, dkv_index_database(entry), key) : DKV_OK;
    if (err || !collect(catalogs, entry)) stop_collecting(catalogs);
}

void dkv_catalogs_add_dropped(dkv_catalogs *catalogs, dkv_location location,
                              const dkv_log_dropped *dropped) {
    dkv_index_entry entry = {.hash = {dropped->first, dropped->last},
                             .version.origin = dropped->before,
                             .location = dkv_location_pack(location)};
    dkv_catalogs_add(catalogs, &entry, (dkv_slice){0});
}

void dkv_catalogs_add_end(dkv_catalogs *catalogs, uint64_t at_ms, uint32_t bytes) {
    if (catalogs->segment) dkv_ends_add(&catalogs->ends, at_ms, bytes);
}

void dkv_catalogs_add_removed(dkv_catalogs *catalogs, dkv_location location, uint32_t number) {
    dkv_index_entry entry = {.hash = {0, number}, .location = dkv_location_pack(location)};
    dkv_catalogs_add(catalogs, &entry, (dkv_slice){0});
}

/* ---- runs that wait ---- */

static void drop_first(dkv_catalogs *catalogs) {
    dkv_catalog_run *run = catalogs->first;
    catalogs->first = run->next;
    if (!catalogs->first) catalogs->last = NULL;
    catalogs->n_runs--;
    catalogs->waiting_bytes -= run->bytes.len;
    run_del(run);
}

/* Drops a run that could not be written. */
static void lose_first(dkv_catalogs *catalogs) {
    const dkv_catalog_run *run = catalogs->first;
    if (run->segment && run->is_backfill) run->segment->lists.failures++;
    drop_first(catalogs);
}

void dkv_catalogs_free(dkv_catalogs *catalogs) {
    while (catalogs->first) drop_first(catalogs);
    free(catalogs->records);
    dkv_buf_free(&catalogs->names.bytes);
    *catalogs = (dkv_catalogs){0};
}

void dkv_catalogs_forget(dkv_catalogs *catalogs, const dkv_segment *segment) {
    if (catalogs->segment == segment) stop_collecting(catalogs);
    for (dkv_catalog_run *run = catalogs->first; run; run = run->next) {
        if (run->segment == segment) run->segment = NULL;
    }
}

/* The next run to write, or NULL. Drops runs that are not wanted any more. */
static dkv_catalog_run *next_run(dkv_catalogs *catalogs) {
    while (catalogs->first) {
        dkv_catalog_run *run = catalogs->first;
        const dkv_segment *segment = run->segment;
        if (segment && segment->synced < run->to) return NULL;
        /* The disk's answer that is in flight may not count this run. */
        if (segment && catalogs->space->in_flight) return NULL;
        uint64_t end = catalogs->append->appended + run->bytes.len;
        if (segment && !dkv_space_is_low(catalogs->space, end, DKV_SPACE_NEW_VALUE)) return run;
        lose_first(catalogs);
    }
    return NULL;
}

/* ---- emptying ---- */

static bool must_be_emptied(const dkv_segment *segment) {
    return segment->catalog == DKV_CATALOG_FALSE || segment->catalog == DKV_CATALOG_TRUNCATED;
}

static bool is_in_flight(const dkv_catalogs *catalogs, const dkv_segment *segment) {
    return catalogs->in_flight && catalogs->slot == segment->slot;
}

bool dkv_catalogs_is_busy(const dkv_catalogs *catalogs, const dkv_segment *segment) {
    return must_be_emptied(segment) || is_in_flight(catalogs, segment);
}

void dkv_catalogs_give_up(dkv_catalogs *catalogs, uint32_t slot) {
    dkv_segment *segment = dkv_segments_at(catalogs->append->segments, slot);
    if (segment->catalog > DKV_CATALOG_TRUE || DKV_PLANTED(RETURN_DAMAGED)) return;
    bool has_file = segment->catalog == DKV_CATALOG_TRUE || is_in_flight(catalogs, segment);
    segment->catalog = has_file ? DKV_CATALOG_FALSE : DKV_CATALOG_EMPTY;
    catalogs->n_false += has_file;
    dkv_key_lists_clear(&segment->lists);
    dkv_catalogs_forget(catalogs, segment);
}

/* Truncates the next catalog that must be emptied, and then syncs it. */
static bool plan_emptying(dkv_catalogs *catalogs) {
    const dkv_segments *segments = catalogs->append->segments;
    for (uint32_t i = 0; i < segments->slots && catalogs->n_false > 0; i++) {
        const dkv_segment *segment = segments->by_slot[i];
        if (!segment || !must_be_emptied(segment)) continue;
        bool truncated = segment->catalog == DKV_CATALOG_TRUNCATED;
        catalogs->job = (dkv_disk_job){.op = truncated ? DKV_DISK_SYNC : DKV_DISK_TRUNCATE,
                                       .file = dkv_catalog_file(segment)};
        catalogs->slot = i;
        return true;
    }
    return false;
}

static void emptying_done(dkv_catalogs *catalogs, dkv_segment *segment) {
    const dkv_disk_job *job = &catalogs->job;
    if (job->err && job->err != DKV_ERR_NOT_FOUND) {
        catalogs->append->failed = true;
    } else if (job->op == DKV_DISK_TRUNCATE) {
        segment->catalog = DKV_CATALOG_TRUNCATED;
    } else {
        segment->catalog = DKV_CATALOG_EMPTY;
        catalogs->n_false--;
    }
}

/* ---- jobs ---- */

static bool plan_write(dkv_catalogs *catalogs) {
    const dkv_catalog_run *run = next_run(catalogs);
    dkv_disk_job *job = &catalogs->job;
    if (!run) return false;
    *job = (dkv_disk_job){.op = DKV_DISK_CREATE, .file = dkv_catalog_file(run->segment)};
    if (run->segment->catalog == DKV_CATALOG_TRUE) {
        job->op = DKV_DISK_WRITE;
        job->offset = run->segment->catalog_bytes;
        job->len_bytes = (uint32_t)run->bytes.len;
        job->data = run->bytes.data;
    }
    catalogs->slot = run->segment->slot;
    return true;
}

dkv_disk_job *dkv_catalogs_next_job(dkv_catalogs *catalogs) {
    if (catalogs->in_flight) return NULL;
    catalogs->in_flight = plan_emptying(catalogs) || plan_write(catalogs);
    return catalogs->in_flight ? &catalogs->job : NULL;
}

/* If a run could not be written, its part of the segment is scanned when the store opens. */
static void write_done(dkv_catalogs *catalogs, dkv_segment *segment) {
    const dkv_disk_job *job = &catalogs->job;
    if (!job->err && job->op == DKV_DISK_CREATE) {
        if (segment->catalog == DKV_CATALOG_NONE) segment->catalog = DKV_CATALOG_TRUE;
        return;
    }
    dkv_space_use(catalogs->space, job->len_bytes);
    if (job->err) {
        lose_first(catalogs);
        return;
    }
    dkv_key_list list = catalogs->first->list;
    list.directory.offset += segment->catalog_bytes;
    if (list.len_bytes && catalogs->first->segment) dkv_key_lists_add(&segment->lists, &list);
    segment->catalog_bytes += job->len_bytes;
    drop_first(catalogs);
}

void dkv_catalogs_job_done(dkv_catalogs *catalogs) {
    dkv_segment *segment = dkv_segments_at(catalogs->append->segments, catalogs->slot);
    bool is_write = catalogs->job.op == DKV_DISK_CREATE || catalogs->job.op == DKV_DISK_WRITE;
    catalogs->in_flight = false;
    if (is_write) {
        write_done(catalogs, segment);
    } else {
        emptying_done(catalogs, segment);
    }
}

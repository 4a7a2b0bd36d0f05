/* Opening and closing a store: finds its files, checks its identity, and recovers the log. */
#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "store/recover.h"
#include "store/store_impl.h"

#define DEFAULT_SEGMENT_BYTES (64u << 20)
#define MIN_SEGMENT_BYTES (64u << 10)
#define DEFAULT_UNSYNCED_BYTES (64u << 20)
/* After a clean stop, a segment that is fuller than this takes no more records. */
#define CONTINUE_BYTES(segment_bytes) ((segment_bytes) / 4 * 3)

static int run_op(const dkv_directory *dir, dkv_disk_op op, dkv_file_kind kind) {
    dkv_disk_job job = {.op = op, .file = {.kind = kind}};
    return dir->run(dir->disk, &job);
}

/* ---- identity ---- */

/* META is lost, so this takes the identity from the headers of the segments. */
static int identity_of_segments(const dkv_directory *dir, dkv_store_identity *out) {
    for (uint32_t i = dir->n_files; i-- > 0;) {
        if (dir->files[i].kind != DKV_FILE_SEGMENT) continue;
        dkv_log_header header;
        int err = dkv_recover_header(dir->files[i].number, dir->run, dir->disk, &header);
        if (err == DKV_ERR_DATA_LOSS) continue;
        if (!err) *out = header.identity;
        return err;
    }
    return DKV_ERR_DATA_LOSS;
}

/* Reads the identity of the directory and compares it with `options`. An empty directory takes its
 * identity from them. If META is lost, so are the facts, which counts as damage. */
static int identify(dkv_store *store, const dkv_directory *dir, const dkv_store_options *options,
                    dkv_store_report *report) {
    dkv_store_identity *identity = &store->meta.identity;
    int err = dir->has_meta ? dkv_meta_load(&store->meta, dir->run, dir->disk) : DKV_ERR_NOT_FOUND;
    if (err == DKV_ERR_NOT_FOUND && dir->n_segments > 0) {
        err = identity_of_segments(dir, identity);
        report->damaged_records++;
    } else if (err == DKV_ERR_NOT_FOUND) {
        identity->store_id = options->new_store_id;
        identity->cluster_id = options->cluster_id;
        strcpy(identity->cluster, options->cluster);
        strcpy(identity->node_id, options->node_id);
        if (options->feature_level > 1) {
            store->meta.features = (dkv_features){1, 1, options->feature_level, .founds = true};
        }
        report->created = true;
        err = DKV_OK;
    }
    if (err) return err;
    uint8_t highest = options->feature_level;
    if (highest && store->meta.features.promised > highest) return DKV_ERR_PROTOCOL;
    bool ours = dkv_store_identity_matches(identity, options->cluster, options->cluster_id,
                                           options->node_id);
    return ours ? DKV_OK : DKV_ERR_PRECONDITION;
}

/* ---- opening ---- */

static int check_options(const dkv_store_options *options) {
    if (options->new_store_id == 0 || options->run_id == 0) return DKV_ERR_INVALID;
    if (strlen(options->cluster) > DKV_STORE_NAME_MAX) return DKV_ERR_INVALID;
    if (strlen(options->node_id) > DKV_STORE_NAME_MAX) return DKV_ERR_INVALID;
    bool has_interval = options->interval_ms > 0 && options->interval_ms <= DKV_INTERVAL_MAX_MS;
    if (options->durability == DKV_DURABILITY_INTERVAL && !has_interval) return DKV_ERR_INVALID;
    if (options->segment_bytes == 0) return DKV_OK;
    bool legal = options->segment_bytes >= MIN_SEGMENT_BYTES &&
                 options->segment_bytes <= DKV_SEGMENT_BYTES_MAX;
    return legal ? DKV_OK : DKV_ERR_INVALID;
}

static dkv_store *store_new(const dkv_store_options *options) {
    dkv_store *store = calloc(1, sizeof *store);
    if (!store) return NULL;
    store->meta.features = (dkv_features){1, 1, 1, .founds = false};
    store->append.identity = &store->meta.identity;
    store->append.segments = &store->segments;
    store->append.segment_bytes =
        options->segment_bytes ? options->segment_bytes : DEFAULT_SEGMENT_BYTES;
    uint32_t ahead = store->append.segment_bytes / 16;
    if (ahead > DKV_AHEAD_BYTES) ahead = DKV_AHEAD_BYTES;
    store->append.prealloc_bytes = options->durability == DKV_DURABILITY_ALWAYS ? ahead : 0;
    store->segments.most = options->segments_max;
    store->index.origins.secret = options->secret;
    store->merge.at_once = options->merge_at_once;
    store->merge.checked_at = UINT64_MAX;
    store->sweep.due_ns = store->merge.due_ns = INT64_MAX;
    store->catalogs.append = &store->append;
    store->catalogs.space = &store->space;
    store->catalogs.in_memory = options->durability == DKV_DURABILITY_MEMORY;
    dkv_scrub_init(&store->scrub, options->scrub_bytes_per_s, options->scrub_interval_ms);
    store->reads.jobs_max = options->read_jobs_max ? options->read_jobs_max : DKV_READ_JOBS_MAX;
    store->unsynced_max_bytes =
        options->unsynced_max_bytes ? options->unsynced_max_bytes : DEFAULT_UNSYNCED_BYTES;
    if (dkv_cache_init(&store->cache, options->cache_bytes) == DKV_OK) return store;
    free(store);
    return NULL;
}

static dkv_segment *last_segment(const dkv_store *store) {
    dkv_segment *last = NULL;
    for (uint32_t i = 0; i < store->segments.slots; i++) {
        dkv_segment *segment = store->segments.by_slot[i];
        if (segment && (!last || segment->number > last->number)) last = segment;
    }
    return last;
}

/* After a clean stop, everything in the last segment is durable. The store continues it while it
 * has room, so that restarts do not create many small segments. */
static void continue_last(dkv_store *store) {
    dkv_append *append = &store->append;
    dkv_segment *last = last_segment(store);
    if (!last) return;
    if (last->end < DKV_LOG_HEADER_BYTES || last->end > CONTINUE_BYTES(append->segment_bytes)) {
        return;
    }
    dkv_segments_unseal(&store->segments, last);
    append->active = last;
    append->appended = append->durable = last->end;
}

/* A segment is lost if META names a newer one than the newest in the directory. */
static void check_newest_segment(const dkv_store *store, const dkv_directory *dir,
                                 dkv_store_report *report) {
    uint32_t newest = 0, known = (uint32_t)(dir->clean_end >> 32);
    if ((uint32_t)dir->clean_end == 1) known = 0; /* a full disk has left that segment empty */
    if (known < store->meta.newest_segment) known = store->meta.newest_segment;
    for (uint32_t i = 0; i < dir->n_files; i++) {
        const dkv_disk_file *file = &dir->files[i];
        if (file->kind == DKV_FILE_SEGMENT && file->size_bytes > 0) newest = file->number;
    }
    if (newest < known) report->damaged_records++;
}

/* True if the last segment is shorter than at the clean stop. Recovery finds this too, but if the
 * process is killed before that, META no longer has the clean end. */
static bool has_lost_end(const dkv_directory *dir) {
    uint64_t end = dir->clean_end - 1;
    for (uint32_t i = 0; i < dir->n_files && dir->clean_end; i++) {
        const dkv_disk_file *file = &dir->files[i];
        bool is_last = file->kind == DKV_FILE_SEGMENT && file->number == end >> 32;
        if (is_last) return file->size_bytes < (uint32_t)end;
    }
    return false;
}

/* If the machine stopped without a clean stop of the store, confirmed writes that were not synced
 * may be lost. */
static void check_machine_stop(const dkv_store *store, const dkv_store_options *options,
                               dkv_store_report *report) {
    const dkv_meta *meta = &store->meta;
    bool same_boot = meta->boot_id != 0 && meta->boot_id == options->boot_id;
    report->machine_stopped = meta->confirms_unsynced && meta->clean_end == 0 && !same_boot;
    if (report->machine_stopped) report->damaged_records++;
}

static uint32_t newest_with_content(const dkv_segments *segments) {
    uint32_t newest = 0;
    for (uint32_t i = 0; i < segments->slots; i++) {
        const dkv_segment *segment = segments->by_slot[i];
        if (segment && segment->end > 0 && segment->number > newest) newest = segment->number;
    }
    return newest;
}

/* Writes META without the clean mark, before anything changes. This is also necessary if META had
 * no clean mark, because what was read may exist only in the page cache. Until recovery ends, META
 * names no newest segment, because recovery may truncate that segment completely. If
 * confirms_unsynced was set, it stays set, because records may be lost until recovery has synced
 * them. */
static int mark_running(dkv_store *store, const dkv_directory *dir,
                        const dkv_store_options *options) {
    int err = dir->has_meta ? DKV_OK : run_op(dir, DKV_DISK_CREATE, DKV_FILE_META);
    if (err) return err;
    bool was_unsynced = store->meta.confirms_unsynced && store->meta.clean_end == 0;
    store->meta.confirms_unsynced = was_unsynced || options->durability == DKV_DURABILITY_INTERVAL;
    store->meta.boot_id = options->boot_id;
    store->meta.clean_end = 0;
    store->meta.newest_segment = 0;
    err = dkv_meta_store(&store->meta, dir->run, dir->disk);
    return err ? err : run_op(dir, DKV_DISK_SYNC_DIR, DKV_FILE_META);
}

/* Merge needs space for a copy of the longest segment. Segments of a single record do not count: if
 * it is dead, nothing is copied. */
static void init_space(dkv_store *store, const dkv_directory *dir) {
    uint64_t longest = store->append.segment_bytes;
    for (uint32_t i = 0; i < dir->n_files; i++) {
        const dkv_disk_file *file = &dir->files[i];
        bool is_single = file->size_bytes < 2 * DKV_LOG_RECORD_MAX;
        if (file->kind != DKV_FILE_SEGMENT || is_single) continue;
        if (file->size_bytes > longest) longest = file->size_bytes;
    }
    dkv_space_init(&store->space, longest);
}

/* So that the store does not accept writes for which there is no space. */
static void ask_space(dkv_store *store, const dkv_directory *dir) {
    uint64_t appended = store->append.appended;
    dkv_space_ask(&store->space);
    dkv_disk_job *job = dkv_space_next_job(&store->space, appended, appended);
    dir->run(dir->disk, job);
    dkv_space_job_done(&store->space, dkv_segments_left(&store->segments));
}

/* If META names no publisher, any earlier run may have been one. */
static uint64_t assumed_publisher(const dkv_store *store, const dkv_store_options *options) {
    if (store->meta.n_past) return dkv_store_former_run(store);
    return dkv_store_id(store) == options->new_store_id ? options->new_store_id : options->run_id;
}

/* Opens the store after its identity was checked. */
static int recover_store(dkv_store *store, const dkv_directory *dir,
                         const dkv_store_options *options, dkv_store_report *report) {
    store->segments.last_number = store->meta.newest_segment; /* no lower number is used again */
    store->sweep.horizons.least = store->sweep.horizons.latest = store->meta.horizon;
    dkv_store_set_features(store, store->meta.features);
    check_newest_segment(store, dir, report);
    check_machine_stop(store, options, report);
    bool is_damaged = report->damaged_records > 0 || has_lost_end(dir);
    if (is_damaged && !store->meta.damage) store->meta.damage = 1;
    int err = mark_running(store, dir, options);
    if (err) return err;
    init_space(store, dir);
    ask_space(store, dir); /* recovery writes catalogs only if there is enough */
    err = dkv_recover_log(store, dir, report);
    if (err) return err;
    if (report->clean) continue_last(store);
    ask_space(store, dir);
    /* The overdraft of the last run is not stored. The copy of its job may still be here, or other
     * writes may have used that space. */
    if (store->pages.total.count || dkv_store_first_use(store) == DKV_USE_READ)
        dkv_space_overdraw(&store->space, store->append.appended);
    store->meta.newest_segment = newest_with_content(&store->segments);
    store->meta.confirms_unsynced = options->durability == DKV_DURABILITY_INTERVAL;
    if (!store->meta.publisher) store->meta.publisher = assumed_publisher(store, options);
    store->meta.run = options->run_id; /* durable before any peer hears of it */
    err = dkv_meta_store(&store->meta, dir->run, dir->disk);
    if (err) return err;
    if (report->damaged_records < store->meta.damage) {
        report->damaged_records = store->meta.damage;
    }
    report->records = store->index.total.count;
    if (store->meta.horizon) dkv_sweep_begin(&store->sweep);
    store->damaged_records = report->damaged_records;
    if (store->meta.confirms_unsynced)
        store->append.interval_ns = (int64_t)options->interval_ms * 1000000;
    return DKV_OK;
}

/* `dir` is not listed yet. */
static int try_open(const dkv_store_options *options, dkv_directory dir, dkv_store **out,
                    dkv_store_report *report) {
    dkv_store *store = store_new(options);
    if (!store) return DKV_ERR_NO_MEMORY;
    store->read_cached = options->read_cached;
    store->disk = dir.disk;
    int err = dkv_directory_list(&dir);
    if (!err) err = identify(store, &dir, options, report);
    dir.clean_end = store->meta.clean_end;
    if (!err) err = recover_store(store, &dir, options, report);
    free(dir.files);
    if (err) {
        dkv_store_del(store);
        return err;
    }
    *out = store;
    return DKV_OK;
}

int dkv_store_open(const dkv_store_options *options, dkv_disk_run run, void *disk, dkv_store **out,
                   dkv_store_report *report) {
    dkv_directory dir = {.run = run,
                         .disk = disk,
                         .progress = options->progress,
                         .progress_user = options->progress_user};
    dkv_store_report found = {0};
    int err = check_options(options);
    if (!err) err = try_open(options, dir, out, &found);
    if (err == DKV_ERR_NO_SPACE && !found.created) {
        bool machine_stopped = found.machine_stopped; /* META has the new boot id by now */
        found = (dkv_store_report){0};
        dir.keeps_tails = true;
        err = try_open(options, dir, out, &found);
        found.machine_stopped |= machine_stopped;
    }
    if (!err) *report = found;
    return err;
}

/* ---- closing ---- */

static dkv_disk_job *next_job(dkv_store *store) {
    if (store->append.failed) return NULL;
    dkv_disk_job *job = dkv_meta_next_job(&store->meta);
    if (!job) job = dkv_store_next_log_job(store);
    return job ? job : dkv_catalogs_next_job(&store->catalogs);
}

/* Performs all jobs of the tail, of META and of the catalogs. */
static int drain(dkv_store *store, dkv_disk_run run, void *disk) {
    dkv_disk_job *job;
    while ((job = next_job(store))) {
        int err = run(disk, job);
        dkv_store_job_done(store, job);
        if (err && job != &store->catalogs.job) return err;
    }
    bool all = store->append.durable == store->append.appended && store->meta.copies_due == 0;
    return all && !store->append.failed ? DKV_OK : DKV_ERR_IO;
}

int dkv_store_close_clean(dkv_store *store, dkv_disk_run run, void *disk) {
    assert(!store->append.write_in_flight && !store->append.sync_in_flight &&
           !store->meta.in_flight);
    assert(!store->merge.read_in_flight && !store->merge.removing &&
           store->reads.jobs_in_flight == 0);
    assert(!store->scrub.read_in_flight && !store->catalogs.in_flight);
    assert(!store->backfill.in_flight && store->searches.n_reads == 0);
    store->append.interval_ns = 0; /* sync without waiting */
    store->append.closing = true;
    dkv_store_retry(store);
    dkv_catalogs_end_run(&store->catalogs, UINT32_MAX);
    int err = drain(store, run, disk);
    if (err) return err;
    const dkv_segment *last = last_segment(store);
    store->meta.clean_end = (last ? (uint64_t)last->number << 32 | last->end : 0) + 1;
    err = dkv_meta_store(&store->meta, run, disk);
    if (err) store->meta.clean_end = 0;
    return err;
}

#include "store/backfill.h"

#include "base/err.h"
#include "base/plant.h"
#include "base/units.h"
#include "store/store_impl.h"

void dkv_backfill_free(dkv_backfill *backfill) {
    dkv_scan_free(&backfill->scan);
    dkv_buf_free(&backfill->names.bytes);
    backfill->names.n = 0;
}

static bool can_have_lists(const dkv_store *store, const dkv_segment *segment) {
    return store->catalogs.has_lists && segment->live_bytes > 0 &&
           segment->catalog <= DKV_CATALOG_TRUE && segment->lists.failures < DKV_BACKFILL_TRIES;
}

static bool lacks_list(const dkv_store *store, const dkv_segment *segment) {
    return segment && can_have_lists(store, segment) &&
           dkv_catalogs_listed_to(&store->catalogs, segment) < segment->end;
}

/* Begins with the first part of the segment that lacks a list, if that is durable. */
static void begin(dkv_store *store, dkv_segment *segment) {
    dkv_backfill *backfill = &store->backfill;
    const dkv_catalogs *catalogs = &store->catalogs;
    uint32_t listed = dkv_catalogs_listed_to(catalogs, segment), to = segment->synced;
    uint32_t from = listed ? listed : DKV_LOG_HEADER_BYTES;
    if (segment == catalogs->segment && catalogs->from < to) to = catalogs->from;
    if (from >= to) return;
    backfill->segment = segment;
    backfill->from = listed;
    segment->reads_in_flight++;
    dkv_scan_init(&backfill->scan, (dkv_log_at){dkv_store_id(store), segment->number, from}, to);
}

/* Backfill stays awake while a list is missing, even if it cannot begin yet. */
static void choose(dkv_store *store) {
    dkv_backfill *backfill = &store->backfill;
    backfill->is_awake = false;
    for (uint32_t i = 0; i < store->segments.slots && !backfill->segment; i++) {
        if (!lacks_list(store, store->segments.by_slot[i])) continue;
        backfill->is_awake = true;
        if (!dkv_store_space_is_low(store)) begin(store, store->segments.by_slot[i]);
    }
}

static void stop(dkv_store *store, int err) {
    dkv_backfill *backfill = &store->backfill;
    backfill->segment->lists.failures += err != DKV_OK;
    backfill->segment->reads_in_flight--;
    backfill->segment = NULL;
    store->merge.checked_at = UINT64_MAX; /* merge may have waited */
    dkv_backfill_free(backfill);
}

/* Hands the keys that were read so far to the catalogs. */
static int end_list(dkv_store *store) {
    dkv_backfill *backfill = &store->backfill;
    uint32_t from = backfill->from, to = backfill->scan.at.offset;
    if (from == to) return DKV_OK;
    int err =
        dkv_catalogs_add_list(&store->catalogs, backfill->segment, &backfill->names, from, to);
    dkv_names_clear(&backfill->names);
    backfill->from = to;
    return err;
}

/* Takes the keys from the bytes that were read. Returns DKV_SCAN_NEED, 0 at the end, or an error.
 */
static int take_keys(dkv_store *store) {
    dkv_backfill *backfill = &store->backfill;
    int err = DKV_OK;
    while (!err) {
        dkv_log_record found;
        int item = dkv_scan_next(&backfill->scan, &found);
        if (item < 0 || item == DKV_SCAN_NEED) return item;
        if (item == DKV_SCAN_END) return end_list(store);
        if (item == DKV_SCAN_GAP && !DKV_PLANTED(LIST_AROUND_DAMAGE)) return DKV_ERR_DATA_LOSS;
        if (item == DKV_SCAN_GAP || found.kind != DKV_LOG_VALUE) continue;
        err = dkv_names_add(&backfill->names, found.record.database, found.record.key);
        if (!err && dkv_names_are_full(&backfill->names)) err = end_list(store);
    }
    return err;
}

dkv_disk_job *dkv_backfill_next_job(dkv_store *store) {
    dkv_backfill *backfill = &store->backfill;
    if (store->append.now_ns < dkv_backfill_next_timer(backfill)) return NULL;
    if (!backfill->segment) choose(store);
    bool can_read = backfill->segment && store->catalogs.n_runs < DKV_CATALOG_RUNS_MAX / 2;
    uint32_t rest_ms = can_read ? DKV_BACKFILL_REST_MS : DKV_BACKFILL_WAIT_MS;
    backfill->due_ns = store->append.now_ns + dkv_ns_of_ms(rest_ms);
    if (!can_read) return NULL;
    dkv_disk_job *job = &backfill->job;
    uint32_t offset;
    *job = (dkv_disk_job){.op = DKV_DISK_READ, .file = dkv_segment_file(backfill->segment)};
    int err = dkv_scan_room(&backfill->scan, DKV_BACKFILL_PIECE_BYTES, &job->data, &offset,
                            &job->len_bytes);
    if (err) {
        stop(store, err);
        return NULL;
    }
    job->offset = offset;
    backfill->in_flight = true;
    return job;
}

void dkv_backfill_job_done(dkv_store *store) {
    dkv_backfill *backfill = &store->backfill;
    const dkv_disk_job *job = &backfill->job;
    int result = job->err;
    backfill->in_flight = false;
    if (!result && job->done_bytes < job->len_bytes) result = DKV_ERR_DATA_LOSS;
    if (!result && can_have_lists(store, backfill->segment)) {
        dkv_scan_filled(&backfill->scan, job->len_bytes, job->done_bytes);
        result = take_keys(store);
    }
    if (result != DKV_SCAN_NEED) stop(store, result);
}

#include "store/scrub.h"

#include "base/err.h"
#include "base/plant.h"
#include "base/units.h"
#include "store/store_impl.h"

#define NS_PER_S 1000000000ULL
#define PAGE_ENTRIES 256u

void dkv_scrub_init(dkv_scrub *scrub, uint64_t bytes_per_s, uint32_t interval_ms) {
    if (interval_ms == 0) interval_ms = DKV_SCRUB_INTERVAL_MS;
    *scrub = (dkv_scrub){.bytes_per_s = bytes_per_s ? bytes_per_s : DKV_SCRUB_BYTES_PER_S,
                         .interval_ns = interval_ms * DKV_NS_PER_MS,
                         .due_ns = INT64_MAX};
    scrub->rest_ns = scrub->interval_ns / DKV_SCRUB_FIRST_DIVISOR;
}

void dkv_scrub_free(dkv_scrub *scrub) {
    dkv_scan_free(&scrub->scan);
    *scrub = (dkv_scrub){0};
}

/* ---- time ---- */

void dkv_scrub_tick(dkv_scrub *scrub, int64_t now_ns) {
    scrub->now_ns = now_ns;
    if (scrub->rest_ns == 0) return;
    scrub->due_ns = now_ns + scrub->rest_ns;
    scrub->rest_ns = 0;
}

/* While clients are served, scrub waits longer, but not for ever. */
int64_t dkv_scrub_next_timer(const dkv_store *store) {
    const dkv_scrub *scrub = &store->scrub;
    bool serves = store->reads.jobs_in_flight > 0 || dkv_append_unconfirmed(&store->append) > 0;
    if (!scrub->in_pass || !serves || scrub->due_ns == INT64_MAX) return scrub->due_ns;
    return scrub->due_ns + DKV_SCRUB_YIELD_MS * DKV_NS_PER_MS;
}

/* ---- passes and segments ---- */

static void begin_pass(dkv_store *store) {
    dkv_scrub *scrub = &store->scrub;
    scrub->in_pass = scrub->complete = true;
    scrub->too_many = false;
    scrub->last_number = store->segments.last_number;
    scrub->upto_number = 0;
    scrub->was_suspect = false;
}

static void end_pass(dkv_store *store) {
    dkv_scrub *scrub = &store->scrub;
    scrub->in_pass = false;
    scrub->passes += scrub->complete;
    if (scrub->complete) store->bad_ranges.added = 0;
    scrub->due_ns = scrub->now_ns + scrub->interval_ns;
}

bool dkv_scrub_next_pass(dkv_scrub *scrub) {
    if (scrub->passes_reported == scrub->passes) return false;
    scrub->passes_reported++;
    return true;
}

bool dkv_scrub_next_too_many(dkv_scrub *scrub) {
    bool unreported = scrub->too_many_unreported;
    scrub->too_many_unreported = false;
    return unreported;
}

void dkv_scrub_suspect(dkv_store *store, dkv_segment *segment) {
    dkv_scrub *scrub = &store->scrub;
    int64_t soon_ns = scrub->now_ns + DKV_SCRUB_RETRY_MS * DKV_NS_PER_MS;
    if (dkv_bad_ranges_are_full(&store->bad_ranges)) return;
    segment->suspect = true;
    if (!scrub->in_pass && soon_ns < scrub->due_ns) scrub->due_ns = soon_ns;
}

static void leave_segment(dkv_scrub *scrub) {
    scrub->reading = scrub->searching = false;
    scrub->n_gaps = 0;
    scrub->probe = (dkv_probe){0};
    dkv_scan_free(&scrub->scan);
    scrub->scan = (dkv_scan){0};
}

/* The segment being read; NULL if there is none or it has no live records left. */
static dkv_segment *current(const dkv_store *store) {
    const dkv_scrub *scrub = &store->scrub;
    if (!scrub->reading) return NULL;
    dkv_segment *segment = dkv_segments_at(&store->segments, scrub->slot);
    bool is_there = segment && segment->number == scrub->number && segment->live_bytes > 0;
    return is_there ? segment : NULL;
}

/* The first suspect or the first segment that this pass has not read, taking turns. */
static dkv_segment *choose_segment(const dkv_store *store) {
    const dkv_scrub *scrub = &store->scrub;
    dkv_segment *next = NULL;
    for (uint32_t i = 0; i < store->segments.slots; i++) {
        dkv_segment *segment = store->segments.by_slot[i];
        if (!segment || segment->live_bytes == 0) continue;
        if (segment->synced <= DKV_LOG_HEADER_BYTES) continue;
        bool has_turn =
            segment->number > scrub->upto_number && segment->number <= scrub->last_number;
        if (!has_turn && !segment->suspect) continue;
        bool same = next && next->suspect == segment->suspect;
        bool is_first =
            same ? segment->number < next->number : segment->suspect != scrub->was_suspect;
        if (!next || is_first) next = segment;
    }
    return next;
}

static void note_gap(dkv_store *store, dkv_segment *segment, uint32_t from, uint32_t to) {
    dkv_scrub *scrub = &store->scrub;
    segment->damaged = true;
    if (segment->had_guards) dkv_merge_hurry(&store->merge);
    scrub->gaps[scrub->n_gaps++] = (dkv_scrub_gap){from, to};
}

static void begin_search(dkv_scrub *scrub) {
    scrub->searching = true;
    scrub->searches_pages = false;
    scrub->search_from = (dkv_key_hash){0, 0};
}

/* Starts to read the next segment of the pass; NULL: there is none. */
static dkv_segment *begin_segment(dkv_store *store) {
    dkv_scrub *scrub = &store->scrub;
    leave_segment(scrub);
    dkv_segment *next = choose_segment(store);
    if (!next) return NULL;
    scrub->was_suspect = next->suspect;
    next->suspect = false;
    if (!scrub->was_suspect) scrub->upto_number = next->number;
    dkv_log_at from = {dkv_store_id(store), next->number, DKV_LOG_HEADER_BYTES};
    scrub->number = next->number;
    scrub->slot = next->slot;
    scrub->end = next->synced;
    scrub->reading = true;
    dkv_scan_init(&scrub->scan, from, scrub->end);
    if (next->copied) {
        note_gap(store, next, 0, next->end);
        begin_search(scrub);
    }
    return next;
}

/* ---- damage ---- */

static bool is_in_gap(const dkv_scrub *scrub, dkv_location location) {
    if (location.slot != scrub->slot) return false;
    for (unsigned i = 0; i < scrub->n_gaps; i++) {
        const dkv_scrub_gap *gap = &scrub->gaps[i];
        if (location.offset < gap->to && gap->from < location.offset + location.len_bytes)
            return true;
    }
    return false;
}

/* Searches one page of the index. False: it was the last. */
static bool search_page(dkv_store *store) {
    dkv_scrub *scrub = &store->scrub;
    dkv_index_entry page[PAGE_ENTRIES];
    const dkv_index *index = scrub->searches_pages ? &store->pages : &store->index;
    size_t n = dkv_index_page(index, scrub->search_from, page, PAGE_ENTRIES);
    for (size_t i = 0; i < n; i++) {
        if (is_in_gap(scrub, dkv_location_unpack(page[i].location)))
            dkv_store_drop_damaged(store, &page[i]);
    }
    if (n == 0) return false;
    scrub->search_from = page[n - 1].hash;
    return ++scrub->search_from.tag != 0 || ++scrub->search_from.token != 0;
}

/* Drops the records in the gaps. Meanwhile no new entry can point into a gap: no record is ever
 * written there, and merge copies only valid records. */
static void search(dkv_store *store) {
    dkv_scrub *scrub = &store->scrub;
    scrub->due_ns = scrub->now_ns + DKV_SCRUB_SEARCH_REST_MS * DKV_NS_PER_MS;
    for (unsigned i = 0; i < DKV_SCRUB_SEARCH_ENTRIES / PAGE_ENTRIES; i++) {
        if (search_page(store)) continue;
        if (!scrub->searches_pages && store->pages.total.count > 0) {
            scrub->searches_pages = true;
            scrub->search_from = (dkv_key_hash){0, 0};
            continue;
        }
        scrub->searching = false;
        scrub->n_gaps = 0;
        return;
    }
}

/* ---- reading ---- */

/* Fills in the job that reads the next piece. read_asked is 0 if only bad ranges are left. */
static int plan_read(dkv_store *store, const dkv_segment *segment) {
    dkv_scrub *scrub = &store->scrub;
    uint8_t *to;
    uint32_t offset;
    int err = dkv_bad_ranges_room(&store->bad_ranges, &scrub->probe, &scrub->scan,
                                  DKV_SCRUB_PIECE_BYTES, &to, &offset, &scrub->read_asked);
    if (err) return err;
    scrub->read_job = (dkv_disk_job){.op = DKV_DISK_READ,
                                     .file = dkv_segment_file(segment),
                                     .offset = offset,
                                     .len_bytes = scrub->read_asked,
                                     .data = to};
    return DKV_OK;
}

static dkv_disk_job *hand_out_read(dkv_scrub *scrub, dkv_segment *segment) {
    scrub->due_ns = INT64_MAX;
    scrub->read_in_flight = true;
    segment->reads_in_flight++;
    return &scrub->read_job;
}

/* Ends a segment. If its file is shorter than expected, the missing part is damaged too. */
static void reach_end(dkv_store *store, dkv_segment *segment) {
    dkv_scrub *scrub = &store->scrub;
    if (scrub->scan.end < scrub->end) note_gap(store, segment, scrub->scan.end, scrub->end);
    scrub->end = scrub->scan.end;
    if (scrub->n_gaps > 0) {
        begin_search(scrub);
    } else {
        dkv_segments_mark_readable(&store->segments, segment);
        leave_segment(scrub);
    }
}

static void skip_segment(dkv_scrub *scrub) {
    scrub->complete = false;
    leave_segment(scrub);
}

/* Checks the records that were read. Returns a READ job when more bytes are needed. NULL: the
 * segment has ended, or its gaps have to be processed first. */
static dkv_disk_job *check_records(dkv_store *store, dkv_segment *segment) {
    dkv_scrub *scrub = &store->scrub;
    while (scrub->reading && !scrub->searching) {
        dkv_log_record record;
        int item = dkv_scan_next(&scrub->scan, &record);
        if (item == DKV_SCAN_NEED) {
            if (plan_read(store, segment)) { /* out of memory */
                scrub->due_ns = scrub->now_ns + DKV_SCRUB_RETRY_MS * DKV_NS_PER_MS;
                return NULL;
            }
            if (scrub->read_asked > 0) return hand_out_read(scrub, segment);
        } else if (item == DKV_SCAN_END) {
            reach_end(store, segment);
        } else if (item < 0) {
            store->unknown = dkv_scan_unknown(&scrub->scan);
            skip_segment(scrub);
        } else if (item == DKV_SCAN_GAP && !DKV_PLANTED(LEAVE_ROTTEN)) {
            note_gap(store, segment, scrub->scan.item_at, scrub->scan.item_end);
            if (scrub->n_gaps == DKV_SCRUB_GAPS_MAX) begin_search(scrub);
        } else if (item == DKV_SCAN_RECORD && dkv_type_is_unfinished(record.record.type)) {
            dkv_unfinished found = {dkv_record_hash(&record.record), record.record.version};
            dkv_store_note_unfinished(store, found);
        }
    }
    return NULL;
}

dkv_disk_job *dkv_scrub_next_job(dkv_store *store) {
    dkv_scrub *scrub = &store->scrub;
    if (scrub->now_ns < dkv_scrub_next_timer(store)) return NULL;
    if (!scrub->in_pass) begin_pass(store);
    dkv_segment *segment = current(store);
    if (!segment) segment = begin_segment(store);
    if (!segment) {
        end_pass(store);
        return NULL;
    }
    if (scrub->searching) {
        search(store);
        return NULL;
    }
    return check_records(store, segment);
}

/* Repeats a failed read after a pause, and finally makes a bad range of the place. */
static void read_failed(dkv_store *store) {
    dkv_scrub *scrub = &store->scrub;
    uint32_t from = (uint32_t)scrub->read_job.offset;
    dkv_bad_range bad_range = {scrub->number, from, from + scrub->read_asked};
    bool is_last =
        dkv_probe_failed(&scrub->probe, scrub->read_job.err, bad_range.from, bad_range.to);
    scrub->rest_ns = (DKV_SCRUB_RETRY_MS * DKV_NS_PER_MS) << scrub->probe.tries;
    if (!is_last) return;
    bool is_medium = !scrub->probe.other_error;
    if (is_medium && dkv_bad_ranges_add(&store->bad_ranges, bad_range)) return;
    if (is_medium && !scrub->too_many) scrub->too_many = scrub->too_many_unreported = true;
    skip_segment(scrub);
}

void dkv_scrub_job_done(dkv_store *store) {
    dkv_scrub *scrub = &store->scrub;
    scrub->read_in_flight = false;
    dkv_segments_at(&store->segments, scrub->slot)->reads_in_flight--;
    bool is_gone = scrub->read_job.err == DKV_ERR_NOT_FOUND; /* like an empty file */
    if (scrub->read_job.err && !is_gone) {
        read_failed(store);
        return;
    }
    uint32_t len = is_gone ? 0 : scrub->read_job.done_bytes;
    scrub->probe.tries = 0;
    scrub->scrubbed_bytes += len;
    scrub->rest_ns = (int64_t)(scrub->read_asked * NS_PER_S / scrub->bytes_per_s) + 1;
    dkv_scan_filled(&scrub->scan, scrub->read_asked, len);
}

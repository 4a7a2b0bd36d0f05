#include "store/append.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"

/* ---- chunks ---- */

#define SHORT_BYTES 262144u /* a sync of so few bytes usually takes less than a millisecond */

static void chunk_del(dkv_chunk *chunk) {
    if (!chunk) return;
    dkv_buf_free(&chunk->bytes);
    free(chunk);
}

static dkv_chunk *chunk_new(dkv_append *append, dkv_segment *segment) {
    dkv_chunk *chunk = append->spare;
    append->spare = NULL;
    if (!chunk) chunk = calloc(1, sizeof *chunk);
    if (!chunk) return NULL;
    chunk->next = NULL;
    chunk->segment = segment;
    chunk->offset = segment->end;
    chunk->closed = false;
    chunk->bytes.len = 0;
    return chunk;
}

/* Keeps the chunk for reuse, or frees it. */
static void chunk_retire(dkv_append *append, dkv_chunk *chunk) {
    chunk_del(append->spare);
    append->spare = chunk;
}

static void chunk_enqueue(dkv_append *append, dkv_chunk *chunk) {
    if (append->tail) {
        append->tail->closed = true;
        append->tail->next = chunk;
    } else {
        append->head = chunk;
    }
    append->tail = chunk;
}

static void chunk_dequeue(dkv_append *append) {
    dkv_chunk *chunk = append->head;
    append->head = chunk->next;
    if (!append->head) append->tail = NULL;
    chunk_retire(append, chunk);
}

static bool is_closed(const dkv_chunk *chunk) {
    return chunk->closed || chunk->bytes.len >= DKV_CHUNK_BYTES;
}

/* The oldest chunk with records. A record for which there was no memory may have left an empty one
 * at the end of its segment. */
static dkv_chunk *first_filled(dkv_append *append) {
    while (append->head && append->head->closed && !append->head->bytes.len) chunk_dequeue(append);
    return append->head;
}

void dkv_append_free(dkv_append *append) {
    while (append->head) {
        dkv_chunk *next = append->head->next;
        chunk_del(append->head);
        append->head = next;
    }
    chunk_del(append->spare);
    free(append->waiters);
    *append = (dkv_append){0};
}

/* ---- segments ---- */

/* True if no job is left for the segment. */
static bool is_finished(const dkv_segment *segment) {
    bool durable = segment->synced == segment->end && !segment->shortened;
    return segment->sealed && durable && segment->length == segment->end;
}

/* Updates `durable` and `syncing` after a sync. */
static void advance(dkv_append *append) {
    dkv_segment *segment = append->syncing;
    for (; segment && is_finished(segment); segment = segment->next) {
        append->synced_end = (uint64_t)segment->number << 32 | segment->end;
    }
    append->syncing = segment;
    append->durable = segment ? segment->base + segment->synced : append->appended;
}

/* Adds bytes to the tail, where space is reserved. */
static uint8_t *extend(dkv_append *append, uint32_t len_bytes) {
    dkv_buf *bytes = &append->tail->bytes;
    uint8_t *to = bytes->data + bytes->len;
    bytes->len += len_bytes;
    dkv_segments_grow(append->segments, append->active, len_bytes);
    append->appended += len_bytes;
    return to;
}

static void append_record(dkv_append *append, dkv_log_record record) {
    dkv_segment *segment = append->active;
    uint32_t len = dkv_log_length(&record.record);
    dkv_log_at at = {append->identity->store_id, segment->number, segment->end};
    record.synced_upto = segment->synced;
    dkv_log_encode(extend(append, len), at, &record);
    if (!append->is_patient) {
        append->urgent = append->appended;
    } else if (append->patient_ns <= append->now_ns) {
        append->patient_ns = append->now_ns + DKV_PATIENCE_NS;
    }
}

/* Lists the segments that a later recovery must find: all that are not about to be removed. */
static size_t list_present(const dkv_segments *segments, uint8_t *to) {
    size_t len = 0;
    for (uint32_t i = 0; i < segments->slots; i++) {
        const dkv_segment *segment = segments->by_slot[i];
        if (!segment || segment->removed_at) continue;
        dkv_put_le32(to + len, segment->number);
        dkv_put_le32(to + len + 4, segment->end);
        len += DKV_LOG_PRESENT_BYTES;
    }
    return len;
}

/* Seals the active segment and makes `segment` the active one, with `first` as its first chunk. */
static void activate(dkv_append *append, dkv_segment *segment, dkv_chunk *first) {
    dkv_segment *last = append->active;
    dkv_log_header header = {.identity = *append->identity, .number = segment->number};
    if (last) {
        dkv_segments_seal(append->segments, last);
        last->next = segment;
    }
    segment->base = append->appended;
    append->active = segment;
    chunk_enqueue(append, first);
    if (!append->syncing) { /* all before it is durable */
        if (last) append->synced_end = (uint64_t)last->number << 32 | last->end;
        append->syncing = segment;
    }
    advance(append);
    dkv_log_header_encode(extend(append, DKV_LOG_HEADER_BYTES), &header);
}

static int open_segment(dkv_append *append) {
    dkv_segments *segments = append->segments;
    dkv_segment *segment = NULL;
    dkv_chunk *chunk = NULL;
    uint8_t *list = NULL;
    int err = dkv_segments_add(segments, segments->last_number + 1, &segment);
    if (err) return err;
    err = DKV_ERR_NO_MEMORY;
    size_t list_max = (size_t)segments->count * DKV_LOG_PRESENT_BYTES;
    list = malloc(list_max);
    chunk = chunk_new(append, segment);
    if (!list || !chunk) goto fail;
    err = dkv_buf_reserve(
        &chunk->bytes, DKV_LOG_HEADER_BYTES + dkv_log_length(&(dkv_record){.value.len = list_max}));
    if (err) goto fail;
    activate(append, segment, chunk);
    dkv_slice present = {list, list_present(segments, list)};
    append_record(append, (dkv_log_record){.kind = DKV_LOG_PRESENT, .record = {.value = present}});
    free(list);
    return DKV_OK;
fail:
    chunk_del(chunk);
    free(list);
    segments->last_number--;
    dkv_segments_drop(segments, segment);
    return err;
}

int dkv_append_open_next(dkv_append *append) {
    int err = open_segment(append);
    if (!err) append->active_first = append->active->first = append->active->end;
    return err;
}

int dkv_append_reserve(dkv_append *append, uint32_t len_bytes, dkv_location *location) {
    const dkv_segment *active = append->active;
    if (!active || (uint64_t)active->end + len_bytes > append->segment_bytes) {
        bool only_opened = active && append->active_first == active->end;
        int err = only_opened ? DKV_OK : dkv_append_open_next(append);
        if (err) return err;
    }
    dkv_segment *segment = append->active;
    if (!append->tail || is_closed(append->tail)) {
        dkv_chunk *chunk = chunk_new(append, segment);
        if (!chunk) return DKV_ERR_NO_MEMORY;
        int err = dkv_buf_reserve(&chunk->bytes, len_bytes);
        if (err) {
            chunk_del(chunk);
            return err;
        }
        chunk_enqueue(append, chunk);
    } else {
        int err = dkv_buf_reserve(&append->tail->bytes, len_bytes);
        if (err) return err;
    }
    *location =
        (dkv_location){.slot = segment->slot, .offset = segment->end, .len_bytes = len_bytes};
    return DKV_OK;
}

void dkv_append_commit(dkv_append *append, const dkv_log_record *record) {
    if (!append->syncing) append->syncing = append->active;
    append_record(append, *record);
}

const uint8_t *dkv_append_peek(const dkv_append *append, const dkv_segment *segment,
                               uint32_t offset) {
    if (offset < segment->written) return NULL;
    for (const dkv_chunk *chunk = append->head; chunk; chunk = chunk->next) {
        if (chunk->segment != segment) continue;
        if (offset - chunk->offset < chunk->bytes.len && offset >= chunk->offset) {
            return chunk->bytes.data + (offset - chunk->offset);
        }
    }
    return NULL;
}

/* ---- waiters ---- */

int dkv_append_reserve_waiter(dkv_append *append) {
    if (append->waiters_len < append->waiters_cap) return DKV_OK;
    if (append->waiters_cap >= DKV_WAITERS_MAX) return DKV_ERR_BUSY;
    size_t cap = append->waiters_cap ? append->waiters_cap * 2 : 64;
    dkv_append_waiter *waiters = malloc(cap * sizeof *waiters);
    if (!waiters) return DKV_ERR_NO_MEMORY;
    for (size_t i = 0; i < append->waiters_len; i++) {
        waiters[i] = append->waiters[(append->waiters_first + i) & (append->waiters_cap - 1)];
    }
    free(append->waiters);
    append->waiters = waiters;
    append->waiters_cap = cap;
    append->waiters_first = 0;
    return DKV_OK;
}

void dkv_append_wait(dkv_append *append, uint64_t cookie) {
    assert(append->waiters_len < append->waiters_cap);
    size_t at = (append->waiters_first + append->waiters_len++) & (append->waiters_cap - 1);
    append->waiters[at] = (dkv_append_waiter){append->appended, cookie};
    if (!append->is_patient) append->urgent = append->appended;
}

uint64_t dkv_append_written(const dkv_append *append) {
    const dkv_segment *segment = append->syncing;
    return segment ? segment->base + segment->written : append->appended;
}

static bool confirms_before_sync(const dkv_append *append) {
    return append->interval_ns || DKV_PLANTED(CONFIRM_BEFORE_SYNC);
}

/* The log position up to which everything is confirmed. */
static uint64_t confirmed_position(const dkv_append *append) {
    return confirms_before_sync(append) ? dkv_append_written(append) : append->durable;
}

uint32_t dkv_append_confirmed(const dkv_append *append, const dkv_segment *segment) {
    return confirms_before_sync(append) ? segment->written : segment->synced;
}

uint64_t dkv_append_unconfirmed(const dkv_append *append) {
    return append->appended - confirmed_position(append);
}

bool dkv_append_next_result(dkv_append *append, uint64_t *cookie, int *err) {
    if (append->waiters_len == 0) return false;
    const dkv_append_waiter *oldest = &append->waiters[append->waiters_first];
    bool confirmed = oldest->position <= confirmed_position(append);
    bool refused = append->full && oldest->position <= append->refused &&
                   oldest->position > dkv_append_written(append);
    if (!confirmed && !refused) return false;
    *cookie = oldest->cookie;
    *err = confirmed ? DKV_OK : DKV_ERR_NO_SPACE;
    append->waiters_first = (append->waiters_first + 1) & (append->waiters_cap - 1);
    append->waiters_len--;
    return true;
}

/* ---- jobs ---- */

/* True if only patient records are left to write. */
static bool may_wait(const dkv_append *append) {
    bool is_patient = append->head && append->urgent <= dkv_append_written(append);
    return is_patient && !is_closed(append->head) && !append->closing &&
           append->now_ns < append->patient_ns;
}

/* The number of zeros to write after the chunk. Large writes get none: preallocation would only
 * write their bytes twice. */
static uint32_t prealloc_length(const dkv_append *append, const dkv_chunk *chunk) {
    uint64_t end = chunk->offset + chunk->bytes.len;
    bool is_small = chunk->bytes.len <= append->prealloc_bytes / 4;
    bool fits = end + append->prealloc_bytes <= append->segment_bytes;
    bool wanted = is_small && fits && end > chunk->segment->length;
    return wanted && !append->closing && !append->full ? append->prealloc_bytes : 0;
}

/* Adds the zeros and returns their number; 0 if memory is short. */
static uint32_t add_zeros(const dkv_append *append, dkv_chunk *chunk) {
    uint32_t room = prealloc_length(append, chunk);
    if (!room || dkv_buf_reserve(&chunk->bytes, room)) return 0;
    memset(chunk->bytes.data + chunk->bytes.len, 0, room);
    return room;
}

/* True if the segment is completely written and its file must be shortened. A sync in flight has to
 * end first, because it may cover some of the bytes to remove. */
static bool is_too_long(const dkv_append *append, const dkv_segment *segment) {
    bool complete = segment->written == segment->end && (segment->sealed || append->closing);
    return complete && segment->length > segment->end && !append->sync_in_flight;
}

static dkv_disk_job *next_truncate(dkv_append *append) {
    const dkv_segment *segment = append->syncing;
    if (append->write_in_flight || !segment || !is_too_long(append, segment)) return NULL;
    append->write_in_flight = true;
    append->write_job = (dkv_disk_job){
        .op = DKV_DISK_TRUNCATE, .file = dkv_segment_file(segment), .offset = segment->end};
    return &append->write_job;
}

static dkv_disk_job *next_write(dkv_append *append) {
    if (append->write_in_flight) return NULL;
    dkv_chunk *chunk = first_filled(append);
    if (!chunk || chunk->segment != append->syncing) return NULL;
    if (append->sync_in_flight && !append->interval_ns && !is_closed(chunk)) return NULL;
    if (may_wait(append) || (append->full && !append->retry)) return NULL;
    append->retry = false;
    append->write_in_flight = true;
    append->write_job = (dkv_disk_job){.file = dkv_segment_file(chunk->segment)};
    if (!chunk->segment->created) {
        append->write_job.op = DKV_DISK_CREATE;
        return &append->write_job;
    }
    chunk->closed = true;
    append->write_job.op = DKV_DISK_WRITE;
    append->write_job.offset = chunk->offset;
    append->write_job.len_bytes = (uint32_t)chunk->bytes.len + add_zeros(append, chunk);
    append->write_job.data = chunk->bytes.data;
    return &append->write_job;
}

/* True if the segment is completely written; the next segment waits for it. */
static bool is_complete(const dkv_segment *segment) {
    return segment->sealed && segment->written == segment->end;
}

/* Syncs the directory entry of a segment before its data: synced data must be findable. */
static dkv_disk_job *next_sync(dkv_append *append) {
    dkv_segment *segment = append->syncing;
    if (append->sync_in_flight || !segment || !segment->created) return NULL;
    bool data_due = segment->written > segment->synced || segment->shortened;
    if (segment->dir_synced && (!data_due || append->write_in_flight)) return NULL;
    bool early = append->now_ns < append->sync_due_ns && !is_complete(segment);
    if (segment->dir_synced && append->interval_ns && early) return NULL;
    append->sync_in_flight = true;
    append->sync_job = (dkv_disk_job){.op = DKV_DISK_SYNC_DIR};
    if (segment->dir_synced) {
        append->sync_job = (dkv_disk_job){.op = DKV_DISK_SYNC, .file = dkv_segment_file(segment)};
        /* With an interval, no write waits for the sync. */
        size_t writes = append->interval_ns ? 0 : append->waiters_len;
        append->sync_job.blocking =
            dkv_sync_choice_begin(&append->sync_choice, append->now_ns, writes);
        append->sync_job.is_short = writes && segment->written - segment->synced <= SHORT_BYTES;
        append->sync_upto = segment->written;
        append->n_writes = 0;
        append->sync_due_ns = append->now_ns + append->interval_ns;
    }
    return &append->sync_job;
}

int64_t dkv_append_next_timer(const dkv_append *append) {
    const dkv_segment *segment = append->syncing;
    if (may_wait(append)) return append->patient_ns;
    if (!append->interval_ns || append->write_in_flight || append->sync_in_flight) return INT64_MAX;
    bool waits = segment && segment->written > segment->synced;
    return waits ? append->sync_due_ns : INT64_MAX;
}

/* True if so much is written and not synced that a sync must not wait for more writes. */
static bool sync_is_overdue(const dkv_append *append) {
    const dkv_segment *segment = append->syncing;
    if (!segment || append->interval_ns) return false;
    return segment->written - segment->synced >= DKV_CHUNK_BYTES ||
           append->n_writes >= DKV_WRITES_MAX;
}

dkv_disk_job *dkv_append_next_job(dkv_append *append) {
    if (append->failed) return NULL;
    dkv_disk_job *job = sync_is_overdue(append) ? next_sync(append) : NULL;
    if (!job) job = next_write(append);
    if (!job) job = next_truncate(append);
    if (!job) job = next_sync(append);
    return job;
}

/* The records may fit without the zeros after them, so a WRITE with zeros is repeated at once. */
static void no_space(dkv_append *append) {
    append->full = true;
    append->retry = append->write_job.len_bytes > append->head->bytes.len;
    if (!append->retry) append->refused = append->appended;
}

static void truncate_done(dkv_append *append, dkv_segment *segment) {
    int err = append->write_job.err;
    append->failed = err && err != DKV_ERR_NO_SPACE; /* then the zeros stay, which is harmless */
    segment->length = segment->end;
    segment->shortened = true;
}

static void write_done(dkv_append *append) {
    dkv_chunk *chunk = append->head;
    append->write_in_flight = false;
    if (append->write_job.op == DKV_DISK_TRUNCATE) {
        truncate_done(append, append->syncing);
        return;
    }
    uint32_t length = (uint32_t)append->write_job.offset + append->write_job.len_bytes;
    if (length > chunk->segment->length) chunk->segment->length = length;
    if (append->write_job.err == DKV_ERR_NO_SPACE) {
        no_space(append);
        return;
    }
    if (append->write_job.err) {
        append->failed = true;
        return;
    }
    append->full = false;
    if (append->write_job.op == DKV_DISK_CREATE) {
        chunk->segment->created = true;
        return;
    }
    chunk->segment->written = chunk->offset + (uint32_t)chunk->bytes.len;
    append->n_writes++;
    chunk_dequeue(append);
}

static void sync_done(dkv_append *append) {
    append->sync_in_flight = false;
    append->syncs++;
    if (append->sync_job.err) {
        append->failed = true;
        return;
    }
    if (append->sync_job.op == DKV_DISK_SYNC_DIR) {
        append->syncing->dir_synced = true;
    } else {
        dkv_sync_choice_end(&append->sync_choice, append->now_ns, append->sync_job.took_us);
        append->syncing->synced = append->sync_upto;
        append->syncing->shortened = false;
    }
    advance(append);
}

void dkv_append_job_done(dkv_append *append, dkv_disk_job *job) {
    if (job == &append->write_job) {
        write_done(append);
    } else {
        sync_done(append);
    }
}

void dkv_append_retry(dkv_append *append) {
    append->retry = append->full;
}

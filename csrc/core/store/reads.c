#include "store/reads.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/plant.h"
#include "store/heads.h"

static void enqueue(dkv_read_queue *queue, dkv_read *read) {
    read->next = NULL;
    if (queue->last) {
        queue->last->next = read;
    } else {
        queue->first = read;
    }
    queue->last = read;
}

static dkv_read *dequeue(dkv_read_queue *queue) {
    dkv_read *read = queue->first;
    if (!read) return NULL;
    queue->first = read->next;
    if (!queue->first) queue->last = NULL;
    return read;
}

static void read_del(dkv_read *read) {
    if (!read) return;
    free(read->data);
    free(read);
}

void dkv_reads_free(dkv_reads *reads) {
    assert(reads->count || !reads->bytes);
    dkv_read *read;
    while ((read = dequeue(&reads->large))) read_del(read);
    while ((read = dequeue(&reads->fresh))) read_del(read);
    while ((read = dequeue(&reads->cold))) read_del(read);
    while ((read = dequeue(&reads->ready))) read_del(read);
    while ((read = reads->in_flight)) {
        reads->in_flight = read->next;
        read_del(read);
    }
    read_del(reads->delivered);
    *reads = (dkv_reads){0};
}

int dkv_reads_new(dkv_reads *reads, dkv_segment *segment, uint64_t location, dkv_slice key,
                  dkv_key_hash hash, uint64_t cookie, dkv_read **out) {
    if (reads->count >= DKV_READS_MAX) return DKV_ERR_BUSY;
    dkv_location at = dkv_location_unpack(location);
    dkv_read *read = calloc(1, sizeof *read + key.len);
    if (!read) return DKV_ERR_NO_MEMORY;
    read->cookie = cookie;
    read->hash = hash;
    read->location = location;
    read->segment = segment;
    read->key_len = key.len;
    if (key.len) memcpy(read->key, key.data, key.len);
    read->job = (dkv_disk_job){.op = DKV_DISK_READ,
                               .file = dkv_segment_file(segment),
                               .offset = at.offset,
                               .len_bytes = at.len_bytes};
    reads->count++;
    reads->bytes += at.len_bytes;
    segment->reads_in_flight++;
    *out = read;
    return DKV_OK;
}

static void uncount(dkv_reads *reads, dkv_read *read) {
    if (read->is_counted) reads->large_bytes -= (uint32_t)read->job.len_bytes;
    read->is_counted = false;
}

static void finish(dkv_reads *reads, dkv_read *read, int err) {
    uncount(reads, read);
    read->err = err;
    read->segment->reads_in_flight--;
    enqueue(&reads->ready, read);
}

/* Checks that the bytes are a valid record of the requested key. */
static int check(dkv_read *read, uint64_t store_id, bool *damaged) {
    dkv_log_at at = {store_id, read->job.file.number, (uint32_t)read->job.offset};
    bool fits = dkv_log_claimed_length(read->data) == read->job.len_bytes;
    int err = fits ? dkv_log_decode(read->data, at, &read->found) : DKV_ERR_DATA_LOSS;
    *damaged = err == DKV_ERR_DATA_LOSS;
    if (err) return err;
    dkv_slice key = {read->key, read->key_len};
    bool other_key = key.len > 0 && !dkv_slice_eq(key, read->found.record.key);
    return other_key ? DKV_ERR_DATA_LOSS : DKV_OK;
}

void dkv_reads_queue(dkv_reads *reads, dkv_read *read) {
    enqueue(read->job.len_bytes > DKV_READ_LARGE ? &reads->large : &reads->fresh, read);
}

/* ---- heads ---- */

static uint32_t record_bytes(const dkv_read *read) {
    return dkv_location_unpack(read->location).len_bytes;
}

/* Queues a read of the first `len` bytes. A record that is not twice as long is read whole. */
static void queue_part(dkv_reads *reads, dkv_read *read, uint32_t len) {
    free(read->data);
    read->data = NULL;
    uncount(reads, read);
    reads->bytes -= read->job.len_bytes;
    read->job.len_bytes = len < record_bytes(read) / 2 ? len : record_bytes(read);
    reads->bytes += read->job.len_bytes;
    dkv_reads_queue(reads, read);
}

void dkv_reads_queue_head(dkv_reads *reads, dkv_read *read, dkv_version version, uint64_t now_ms) {
    read->head.version = version;
    read->head.now_ms = now_ms;
    queue_part(reads, read, DKV_HEAD_BYTES);
}

/* Rule 1 of heads.h. */
static bool is_confirmed(const dkv_read *read, const dkv_log_record *found) {
    return found->len_bytes == record_bytes(read) &&
           dkv_version_cmp(found->record.version, read->head.version) == 0 &&
           dkv_key_hash_cmp(dkv_record_hash(&found->record), read->hash) == 0;
}

/* Rule 2. */
static bool surely_exists(const dkv_record *record, uint64_t now_ms) {
    bool has_expired = record->expires_ms && dkv_end_ms(record->expires_ms) <= now_ms;
    return (record->type <= DKV_TYPE_LAST || DKV_PLANTED(HEAD_OF_ANY_TYPE)) &&
           (!has_expired || DKV_PLANTED(BELIEVE_HEAD_END));
}

/* Ends the read with the head that has arrived, or reads more. */
static void take_head(dkv_reads *reads, dkv_read *read) {
    dkv_log_record found;
    uint32_t value_at = dkv_log_value_offset(read->data);
    if (value_at + DKV_HEAD_VALUE_BYTES > read->job.len_bytes) {
        queue_part(reads, read, value_at + DKV_HEAD_VALUE_BYTES);
    } else if (dkv_log_decode_head(read->data, &found) &&
               (is_confirmed(read, &found) || DKV_PLANTED(BELIEVE_HEAD)) &&
               surely_exists(&found.record, read->head.now_ms)) {
        read->found = found;
        read->found.record.value.len = read->job.len_bytes - value_at;
        read->head.unread_bytes = found.record.value.len - read->found.record.value.len;
        finish(reads, read, DKV_OK);
    } else {
        queue_part(reads, read, record_bytes(read));
    }
}

/* ---- copies and jobs ---- */

void dkv_reads_copy(dkv_reads *reads, dkv_read *read, const uint8_t *record, uint64_t store_id) {
    bool damaged;
    int err = DKV_ERR_NO_MEMORY;
    read->data = malloc(read->job.len_bytes);
    if (read->data) {
        memcpy(read->data, record, read->job.len_bytes);
        err = check(read, store_id, &damaged);
    }
    finish(reads, read, err);
}

/* The first read of the queue that is still needed, or NULL. Ends those before it. */
static dkv_read *next_wanted(dkv_reads *reads, dkv_read_queue *queue) {
    dkv_read *read;
    while ((read = dequeue(queue))) {
        bool is_wanted = !reads->is_wanted || reads->is_wanted(reads->user, read->cookie);
        if (is_wanted && !DKV_PLANTED(DROP_WANTED)) return read;
        finish(reads, read, DKV_ERR_CANCELLED);
    }
    return NULL;
}

static void admit_large(dkv_reads *reads) {
    while (reads->large.first && reads->large_bytes < DKV_LARGE_READS_BYTES) {
        dkv_read *read = next_wanted(reads, &reads->large);
        if (!read) return;
        read->is_counted = true;
        reads->large_bytes += (uint32_t)read->job.len_bytes;
        enqueue(&reads->fresh, read);
    }
}

/* The next read that gets a job, or NULL. */
static dkv_read *next_read(dkv_reads *reads) {
    bool may_wait = reads->jobs_in_flight < reads->jobs_max;
    dkv_read *read = may_wait ? next_wanted(reads, &reads->cold) : NULL;
    if (read) return read;
    admit_large(reads);
    if (!may_wait && reads->cached_in_flight == DKV_CACHED_JOBS_MAX) return NULL;
    read = dequeue(&reads->fresh);
    if (read) read->job.only_cached = !may_wait;
    return read;
}

/* The counter of jobs in flight that includes the job of `read`. */
static uint32_t *counter_of(dkv_reads *reads, const dkv_read *read) {
    return read->job.only_cached ? &reads->cached_in_flight : &reads->jobs_in_flight;
}

dkv_disk_job *dkv_reads_next_job(dkv_reads *reads) {
    dkv_read *read;
    while ((read = next_read(reads))) {
        read->data = malloc(read->job.len_bytes);
        if (read->data) {
            read->job.data = read->data;
            read->next = reads->in_flight;
            reads->in_flight = read;
            ++*counter_of(reads, read);
            return &read->job;
        }
        finish(reads, read, DKV_ERR_NO_MEMORY);
    }
    return NULL;
}

/* The record is not in the page cache: the read waits for a job that may wait for the medium. */
static void queue_cold(dkv_reads *reads, dkv_read *read) {
    free(read->data);
    read->data = NULL;
    read->job.only_cached = false;
    enqueue(&reads->cold, read);
}

bool dkv_reads_job_done(dkv_reads *reads, dkv_disk_job *job, uint64_t store_id) {
    dkv_read *read = (dkv_read *)job;
    bool damaged = false;
    int err = job->err;
    dkv_read **at = &reads->in_flight;
    while (*at != read) at = &(*at)->next;
    *at = read->next;
    --*counter_of(reads, read);
    if (job->only_cached && err) {
        queue_cold(reads, read);
        return false;
    }
    if (err == DKV_ERR_NOT_FOUND || (!err && job->done_bytes < job->len_bytes)) {
        err = DKV_ERR_DATA_LOSS; /* the file is gone, or shorter than before */
        damaged = true;
    }
    if (!err && job->len_bytes < record_bytes(read)) {
        take_head(reads, read);
        return false;
    }
    if (!err) err = check(read, store_id, &damaged);
    finish(reads, read, err);
    return damaged;
}

const dkv_read *dkv_reads_next_ready(dkv_reads *reads) {
    read_del(reads->delivered);
    reads->delivered = dequeue(&reads->ready);
    if (!reads->delivered) return NULL;
    reads->count--;
    reads->bytes -= reads->delivered->job.len_bytes;
    return reads->delivered;
}

/* The tail of the log. Records go into memory at once and to disk in groups.
 *
 *     records -> chunk -> ... -> chunk -> WRITE -> SYNC -> confirmed
 *               (tail)          (head)
 *
 * A log position counts all bytes appended since the store was opened, over all segments. It never
 * decreases. All records that end at or before `durable` survive a power loss.
 *
 * Rules:
 * 1. At most one WRITE (or CREATE) and one SYNC (or SYNC_DIR) are in flight.
 * 2. A SYNC starts when nothing is left to write, or when DKV_CHUNK_BYTES are written and not
 *    synced, or after DKV_WRITES_MAX WRITEs: a steady trickle of small records must not put it off.
 *    While it is in flight, new records collect in a chunk, which is written only if it becomes
 *    full. So all records that arrive during one SYNC share the next one.
 * 3. The first chunk of a segment is written after the previous segment is durable (invariant 1 of
 *    log.h).
 * 4. With an interval, a record is confirmed as soon as it is written. Then a WRITE never waits for
 *    a SYNC, except at the border between two segments (rule 3). A SYNC starts at the earliest one
 *    interval after the previous one, or when a segment is complete.
 * 5. A small WRITE at the end of the file adds zeros after its records, which the next records
 *    overwrite. A SYNC that does not have to extend the file costs a third less. When a segment is
 *    complete or the store closes, a TRUNCATE removes the remaining zeros.
 * 6. If a WRITE finds no space, its chunk stays in memory, where it can be read, and is written
 *    again after dkv_append_retry. Each waiter for it gets NO_SPACE once.
 * 7. *Patient* records, like those that a repair has fetched, cause no WRITE for up to
 *    DKV_PATIENCE_NS. Most of them share a SYNC with the next write of a client, so that clients
 *    wait less for the disk.
 *
 * The zeros of rule 5 can be almost half of all bytes that reach the disk. They are worth it:
 * without them the journal of the file system grows instead, and puts on a busy machine are slower
 * and need more CPU time. */
#ifndef DKV_STORE_APPEND_H
#define DKV_STORE_APPEND_H

#include "store/segments.h"
#include "store/sync_choice.h"

#define DKV_CHUNK_BYTES 1048576u   /* a chunk of this size takes no more records */
#define DKV_WRITES_MAX 8u          /* from the start of one SYNC to the next */
#define DKV_AHEAD_BYTES 262144u    /* zeros written at once; syncing more would delay records */
#define DKV_PATIENCE_NS 20000000LL /* how long a patient record waits for others */
#define DKV_WAITERS_MAX (1u << 20) /* applies that wait for their confirmation */

/* Consecutive bytes of one segment that are not written to the file yet. */
typedef struct dkv_chunk {
    struct dkv_chunk *next;
    dkv_segment *segment;
    uint32_t offset; /* in the segment */
    bool closed;     /* takes no more records */
    dkv_buf bytes;
} dkv_chunk;

typedef struct dkv_append_waiter {
    uint64_t position;
    uint64_t cookie;
} dkv_append_waiter;

typedef struct dkv_append {
    const dkv_store_identity *identity; /* borrows */
    dkv_segments *segments;             /* borrows */
    uint32_t segment_bytes;             /* a segment is sealed at this size */
    uint32_t prealloc_bytes;            /* zeros written at once; 0: none */
    int64_t interval_ns;                /* 0: a record is confirmed when it is durable */

    dkv_segment *active;   /* takes new records; NULL before the first one */
    uint32_t active_first; /* offset of its first record after PRESENT */
    dkv_segment *syncing;  /* the oldest segment that is not completely durable; NULL: none */
    uint64_t synced_end;   /* end of the segment before it, as in dkv_position; 0: there was none */
    dkv_chunk *head;       /* the next chunk to write */
    dkv_chunk *tail;       /* the chunk that takes new records */
    dkv_chunk *spare;      /* reused for the next chunk, because its memory is already mapped */
    uint64_t appended;     /* log position */
    uint64_t durable;      /* log position */
    bool is_patient;       /* new records are patient */
    uint64_t urgent;       /* log position: the records after it are patient ... */
    int64_t patient_ns;    /* ... until this time */

    dkv_disk_job write_job;
    bool write_in_flight;
    dkv_disk_job sync_job;
    bool sync_in_flight;
    uint32_t n_writes;   /* that have ended since the latest SYNC began */
    uint32_t sync_upto;  /* offset up to which the SYNC in flight makes the segment durable */
    int64_t now_ns;      /* of the latest dkv_store_tick */
    int64_t sync_due_ns; /* no SYNC starts before this time */

    bool closing;     /* the store closes, so the file must end with its last record */
    bool full;        /* the last WRITE found no space ... */
    bool retry;       /* ... and may be repeated */
    uint64_t refused; /* log position: waiters up to here get NO_SPACE */
    bool failed;      /* a SYNC failed, or a WRITE failed for another reason than space */
    uint64_t syncs;
    dkv_sync_choice sync_choice;

    dkv_append_waiter *waiters; /* ring buffer, oldest first */
    size_t waiters_cap;         /* a power of two */
    size_t waiters_first;
    size_t waiters_len;
} dkv_append;

void dkv_append_free(dkv_append *append);

/* Reserves space for a record of `len_bytes` in the log and sets its location. Opens a new segment
 * if necessary. After this, dkv_append_commit cannot fail. NO_MEMORY; NO_SPACE: too many
 * segments. */
int dkv_append_reserve(dkv_append *append, uint32_t len_bytes, dkv_location *location);

/* Seals the active segment, which must have records, and opens a new one. The same errors. */
int dkv_append_open_next(dkv_append *append);

/* Appends the record at the reserved location. */
void dkv_append_commit(dkv_append *append, const dkv_log_record *record);

/* Reserves memory for one more waiter. BUSY, NO_MEMORY. */
int dkv_append_reserve_waiter(dkv_append *append);

/* Adds `cookie` as a waiter for everything appended so far. Memory must be reserved. */
void dkv_append_wait(dkv_append *append, uint64_t cookie);

/* Removes the oldest waiter if its result is known, and sets *err to 0 or NO_SPACE. False if there
 * is none. */
bool dkv_append_next_result(dkv_append *append, uint64_t *cookie, int *err);

/* A place in the log after all records and before the next one: number of the segment (upper 32
 * bits) and offset. */
static inline uint64_t dkv_append_place(const dkv_append *append) {
    const dkv_segment *active = append->active;
    if (!active) return (uint64_t)(append->segments->last_number + 1) << 32;
    return (uint64_t)active->number << 32 | active->end;
}

/* The log position up to which everything is written to files. */
uint64_t dkv_append_written(const dkv_append *append);

/* The number of bytes of the segment whose records are confirmed. */
uint32_t dkv_append_confirmed(const dkv_append *append, const dkv_segment *segment);

/* The number of bytes that are appended but not confirmed yet. */
uint64_t dkv_append_unconfirmed(const dkv_append *append);

/* When the next SYNC is due; INT64_MAX: none waits for a time. */
int64_t dkv_append_next_timer(const dkv_append *append);

/* The bytes at an offset of a segment if they are only in memory, else NULL. Borrows until the next
 * call that changes `append`. */
const uint8_t *dkv_append_peek(const dkv_append *append, const dkv_segment *segment,
                               uint32_t offset);

/* The next job of the tail, or NULL. */
dkv_disk_job *dkv_append_next_job(dkv_append *append);

/* Takes back a job of dkv_append_next_job after it was performed. */
void dkv_append_job_done(dkv_append *append, dkv_disk_job *job);

/* Allows the store to repeat a WRITE that found no space. */
void dkv_append_retry(dkv_append *append);

static inline bool dkv_append_is_job(const dkv_append *append, const dkv_disk_job *job) {
    return job == &append->write_job || job == &append->sync_job;
}

#endif

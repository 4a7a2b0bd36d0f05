/* Scrub finds data that was damaged on the disk after it was written. From time to time it reads
 * the whole log in the background and checks every record. If a live record is damaged, it is lost,
 * as if a client's read had found the damage (DKV_STORE_DAMAGED). Merge then takes the marked
 * segment first and copies the rest of it.
 *
 * Rules:
 * 1. A pass reads the segments that exist when it starts, by number, including the active one. It
 *    reads each segment up to the part that is durable at that time. It skips segments that merge
 *    removes in the meantime and segments without live records. The next pass starts one interval
 *    after the end of the previous one; the first pass starts 1 / DKV_SCRUB_FIRST_DIVISOR of an
 *    interval after the start.
 * 2. Scrub reads pieces of DKV_SCRUB_PIECE_BYTES, one at a time. After each piece it pauses for as
 *    long as the piece takes at bytes_per_s, and longer while clients are served. It gets a disk
 *    job only if no other part of the store needs one.
 * 3. If a piece cannot be read, scrub reads it again in parts. It tries each part
 *    DKV_BAD_RANGE_TRIES times, with growing pauses: the last try is a minute after the first. Then
 *    the part becomes a bad range (bad_ranges.h), the records that touch it count as damaged, and
 *    the pass continues. If there are too many bad ranges, or a try failed with another error than
 *    IO, scrub skips the segment, and the pass does not count as complete.
 * 4. If any other READ of a segment fails, the segment becomes a suspect. A pass then starts at
 *    once. During a pass, scrub reads suspects and other segments in turn. While there are too many
 *    bad ranges, there are no suspects.
 * 5. If merge has copied a segment, but not found all of its live records, the others are lost. The
 *    segment becomes a suspect. Scrub does not read it, but drops them: to find them, it has to
 *    search the whole index, which it does in small steps.
 *
 * If the kernel has a page in memory, it is read from there. Damage on the disk below is found when
 * the page is no longer cached. */
#ifndef DKV_STORE_SCRUB_H
#define DKV_STORE_SCRUB_H

#include "base/hash.h"
#include "store/bad_ranges.h"
#include "store/segments.h"

#define DKV_SCRUB_PIECE_BYTES 65536u
#define DKV_SCRUB_BYTES_PER_S (8u << 20) /* default of bytes_per_s */
#define DKV_SCRUB_INTERVAL_MS 86400000u  /* default of the interval: a day */
#define DKV_SCRUB_FIRST_DIVISOR 24       /* the first pass starts after interval / this */
#define DKV_SCRUB_YIELD_MS 100u          /* longer pause while clients are served */
#define DKV_SCRUB_RETRY_MS 250u          /* pause before the next try, doubled after each failure */
#define DKV_SCRUB_GAPS_MAX 64u           /* gaps collected before the index is searched for them */
#define DKV_SCRUB_SEARCH_ENTRIES 4096u   /* entries per step: about 100 microseconds ... */
#define DKV_SCRUB_SEARCH_REST_MS 1u      /* ... and the pause after that */

struct dkv_store;

/* The bytes [from, to) of a segment, which contain no valid record. */
typedef struct dkv_scrub_gap {
    uint32_t from;
    uint32_t to;
} dkv_scrub_gap;

typedef struct dkv_scrub {
    int64_t interval_ns;
    uint64_t bytes_per_s;
    int64_t now_ns;
    int64_t due_ns; /* when the next step is due; INT64_MAX while a READ is in flight, and until the
                       tick after it */
    int64_t rest_ns; /* pause, starting at the next tick; 0: due_ns is valid */

    bool in_pass;
    bool complete;        /* no segment was skipped as unreadable in this pass */
    uint32_t last_number; /* the last segment of this pass */
    uint32_t upto_number; /* segments up to this number are done */
    uint32_t number;      /* the segment being read */
    uint32_t slot;        /* the slot of that segment, while it exists */
    uint32_t end;         /* end of the part that this pass reads */
    bool reading;         /* a segment is being read */
    bool was_suspect;     /* it was chosen as a suspect, so the next one will not be */
    dkv_scan scan;
    dkv_probe probe;

    dkv_scrub_gap gaps[DKV_SCRUB_GAPS_MAX]; /* in this segment, in ascending order */
    unsigned n_gaps;
    bool searching;           /* searching the index for records in the gaps ... */
    dkv_key_hash search_from; /* ... from here on */
    bool searches_pages;      /* ... and then the index of pages */

    dkv_disk_job read_job;
    uint32_t read_asked;
    bool read_in_flight;

    uint64_t passes;          /* complete passes */
    uint64_t passes_reported; /* of these, the passes reported */
    uint64_t scrubbed_bytes;  /* read since the store was opened */
    bool too_many;            /* this pass found too many bad ranges ... */
    bool too_many_unreported;
} dkv_scrub;

/* 0 means the default. */
void dkv_scrub_init(dkv_scrub *scrub, uint64_t bytes_per_s, uint32_t interval_ms);
void dkv_scrub_free(dkv_scrub *scrub);

void dkv_scrub_tick(dkv_scrub *scrub, int64_t now_ns);
int64_t dkv_scrub_next_timer(const struct dkv_store *store);

dkv_disk_job *dkv_scrub_next_job(struct dkv_store *store);
void dkv_scrub_job_done(struct dkv_store *store);

/* Marks a segment as a suspect, see rules 4 and 5. */
void dkv_scrub_suspect(struct dkv_store *store, dkv_segment *segment);

/* True once for each complete pass. */
bool dkv_scrub_next_pass(dkv_scrub *scrub);

/* True once for each pass that found too many bad ranges. */
bool dkv_scrub_next_too_many(dkv_scrub *scrub);

#endif

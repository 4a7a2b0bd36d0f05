/* Reads in flight. A record that is still in memory is copied at once. Every other record takes a
 * READ job of its exact length, or of its head (heads.h).
 *
 * At most `jobs_max` jobs may wait for the medium. While there are that many, each new read gets a
 * job that only looks into the page cache, so that a cached record never waits for others. If the
 * record is not there, the read waits in order. When its turn comes, it is dropped if nobody needs
 * it any more.
 *
 * A job cannot be taken back, and writes wait behind it. So large reads first wait in a line of
 * their own, which lets only a few MiB go on at a time. It drops unneeded reads too. */
#ifndef DKV_STORE_READS_H
#define DKV_STORE_READS_H

#include "base/hash.h"
#include "store/segments.h"
#include "store/store.h"

#define DKV_READS_MAX 65536u    /* reads accepted and not yet delivered */
#define DKV_READ_JOBS_MAX 32u   /* the usual jobs_max */
#define DKV_CACHED_JOBS_MAX 32u /* jobs in flight that only look into the page cache */

#define DKV_READ_LARGE (64u << 10)       /* a longer read is large */
#define DKV_LARGE_READS_BYTES (4u << 20) /* no large read goes on while so much is in flight */

typedef struct dkv_read {
    dkv_disk_job job; /* first, so that a pointer to the job is a pointer to the read */
    struct dkv_read *next;
    uint64_t cookie;
    dkv_key_hash hash;
    uint64_t location;
    dkv_segment *segment; /* counts this read in reads_in_flight until its bytes have arrived */
    uint8_t *data;        /* the record as stored in the log */
    int err;
    dkv_log_record found;
    struct {
        dkv_version version; /* in the index */
        uint64_t now_ms;
        size_t unread_bytes; /* of the value in `found` */
    } head;                  /* only if the job is shorter than the record */
    bool caches;             /* the record will probably be needed again */
    bool is_counted;         /* in large_bytes */
    size_t key_len;          /* 0: any key with this hash */
    uint8_t key[];
} dkv_read;

typedef struct dkv_read_queue {
    dkv_read *first;
    dkv_read *last;
} dkv_read_queue;

typedef struct dkv_reads {
    dkv_read_is_wanted is_wanted; /* see dkv_store_set_is_wanted */
    void *user;
    dkv_read_queue large; /* waiting to join `fresh` */
    dkv_read_queue fresh; /* waiting for their first job */
    dkv_read_queue cold;  /* not in the page cache: waiting for a job that may wait */
    dkv_read *in_flight;  /* with a job in flight */
    dkv_read_queue ready; /* ready for delivery */
    dkv_read *delivered;  /* the last one, whose record the caller may still use */
    uint32_t jobs_max;
    uint32_t jobs_in_flight;   /* that may wait for the medium */
    uint32_t cached_in_flight; /* that only look into the page cache */
    uint32_t large_bytes;      /* of unfinished reads that have left `large` */
    uint32_t count;            /* accepted and not yet delivered, ... */
    uint64_t bytes;            /* ... and the length of their jobs */
} dkv_reads;

void dkv_reads_free(dkv_reads *reads);

/* Creates a read of the record at `location`. It counts towards the limit and keeps its segment
 * from being removed. NO_MEMORY; BUSY: too many reads. Pass it to dkv_reads_queue or dkv_reads_copy
 * next. */
int dkv_reads_new(dkv_reads *reads, dkv_segment *segment, uint64_t location, dkv_slice key,
                  dkv_key_hash hash, uint64_t cookie, dkv_read **out);

/* Queues the read for a disk job. */
void dkv_reads_queue(dkv_reads *reads, dkv_read *read);

/* The same, but it reads only the head, if that saves much. */
void dkv_reads_queue_head(dkv_reads *reads, dkv_read *read, dkv_version version, uint64_t now_ms);

/* Completes the read with a copy of `record`, which is in memory. If there is no memory for the
 * copy, the read ends with NO_MEMORY. */
void dkv_reads_copy(dkv_reads *reads, dkv_read *read, const uint8_t *record, uint64_t store_id);

/* The next job, or NULL. */
dkv_disk_job *dkv_reads_next_job(dkv_reads *reads);

/* Ends the read of a job that was performed, or queues it again if the record was not in the page
 * cache, or if its head is not enough. True if the bytes are not a valid record, so the place is
 * damaged. */
bool dkv_reads_job_done(dkv_reads *reads, dkv_disk_job *job, uint64_t store_id);

/* The next read to deliver, or NULL. Valid until the next call. */
const dkv_read *dkv_reads_next_ready(dkv_reads *reads);

#endif

/* Generates load for measurements. It keeps a number of operations in flight through one client,
 * checks every reply and measures how long each operation takes. With `blocking` it runs one
 * operation at a time and sleeps until it is done, as the threads of a server do; many such loads,
 * each on its own thread, then share one client.
 *
 * Keys are "bench:00000000" and so on, and missing ones "bench-00000000". A value begins with its
 * key, cut to the length of the value, followed by bytes that do not compress. A reply is correct
 * if its length and this prefix are.
 * After a failed operation its slot is idle until the next call of dkv_bench_run, so that a cluster
 * that refuses everything at once is not asked in a busy loop. */
#ifndef DKV_CLIENT_BENCH_H
#define DKV_CLIENT_BENCH_H

#include "base/histogram.h"
#include "base/rand.h"
#include "client/client.h"

#define DKV_BENCH_KEYS_MAX UINT64_C(100000000)
#define DKV_BENCH_KEY_LEN 14u
#define DKV_BENCH_OUTSTANDING_MAX 16384u
#define DKV_BENCH_BYTES_MAX (256u << 20) /* total size of the values in flight */
#define DKV_BENCH_ERRORS_MAX 32u

typedef struct dkv_bench_options {
    uint64_t keys;
    size_t value_len;
    uint32_t outstanding;
    bool blocking;     /* one operation at a time; needs outstanding = 1 */
    double read_share; /* 0: writes only, 1: reads only */
    bool zipfian;      /* zipfian keys as in base/zipf.h; otherwise all keys are equally likely */
    bool if_absent;    /* writes have this condition; if a key exists, that is a correct answer */
    bool missing;      /* reads ask for keys that are never written, and NOT_FOUND is correct */
    bool transfer; /* a write reads two keys, and changes both in a transaction if they are still
                      the same. It counts when it has succeeded */
    dkv_level write_level, read_level; /* of puts and gets, except in transfers; 0: the default */
    uint64_t seed;
    uint8_t database;
} dkv_bench_options;

typedef struct dkv_bench_stats {
    dkv_histogram reads_ns; /* successful reads with correct values */
    dkv_histogram writes_ns;
    dkv_histogram failed_reads_ns; /* reads that ended with an error or a wrong value */
    dkv_histogram failed_writes_ns;
    uint64_t done;                              /* operations that have ended */
    uint64_t wrong;                             /* reads that returned a wrong value */
    uint64_t errors[DKV_BENCH_ERRORS_MAX];      /* by the absolute value of the dkv_err */
    uint64_t read_errors[DKV_BENCH_ERRORS_MAX]; /* those of `errors` that ended a read */
} dkv_bench_stats;

typedef struct dkv_bench dkv_bench;

/* Writes the key number `index`: DKV_BENCH_KEY_LEN bytes. */
void dkv_bench_key(uint64_t index, uint8_t *key);

/* Writes `len` bytes that do not compress; values contain them after the key. */
void dkv_bench_filler(uint8_t *bytes, size_t len);

/* Creates a load. `client` is borrowed; others may use it at the same time. *out is owned by the
 * caller. INVALID with a sentence in `why` (DKV_DETAIL_MAX bytes), NO_MEMORY. */
int dkv_bench_new(const dkv_bench_options *options, dkv_client *client, dkv_bench **out, char *why);

/* Cancels the operations in flight and frees the load. Accepts NULL. */
void dkv_bench_del(dkv_bench *bench);

/* Continues to write every key once, for at most `wait_ms`. *done: all keys are written. Retries a
 * write that fails with BUSY. Any other error ends the filling, with a sentence in `why`. */
int dkv_bench_fill(dkv_bench *bench, uint32_t wait_ms, bool *done, char *why);

/* Runs the load for `wait_ms`. Operations are still in flight afterwards. */
void dkv_bench_run(dkv_bench *bench, uint32_t wait_ms);

/* Starts no more operations and waits for those in flight. True: none is left. */
bool dkv_bench_drain(dkv_bench *bench, uint32_t wait_ms);

/* The results since the last dkv_bench_reset. Borrows. */
const dkv_bench_stats *dkv_bench_result(const dkv_bench *bench);
void dkv_bench_reset(dkv_bench *bench);

#endif

/* Which writes are paid for, so that a full store still takes them (model/use.h).
 *
 * Celery pops a job on one connection, and notes it on another. So a pop pays for the notes of all
 * connections from its client's address: 16 KiB and twice its answer, for ten seconds. A script
 * that hands over pays likewise for any writes, but only 256 bytes and twice its answer. Each
 * connection may spend all of that. If they shared it, a producer on the worker's machine would
 * take it away, and the job would be lost. */
#ifndef DKV_REDIS_ALLOWANCE_H
#define DKV_REDIS_ALLOWANCE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "model/request.h"

#define DKV_ALLOWANCES 1024u

typedef struct dkv_payments {
    uint64_t sum_bytes;     /* since the start */
    uint64_t largest_bytes; /* of those that count */
    int64_t until_ns;
} dkv_payments;

/* Of the addresses with the same hash. All zero at first. */
typedef struct dkv_allowance {
    dkv_payments for_notes, for_any;
} dkv_allowance;

/* How many bytes of these one connection has spent. All zero at first. */
typedef struct dkv_spent {
    uint64_t on_notes, on_any;
} dkv_spent;

/* The place of an address among DKV_ALLOWANCES. Its port does not matter. */
size_t dkv_allowance_place(const char *address);

/* A pop, or a script that hands over, has got an answer of this size. */
void dkv_allowance_pay(dkv_allowance *allowance, int64_t now_ns, size_t answer_bytes,
                       bool hands_over);

/* Sets request->paid, for a request with commands. Returns whether it is a pop. */
bool dkv_allowance_spend(const dkv_allowance *allowance, int64_t now_ns, dkv_spent *spent,
                         dkv_request *request);

#endif

/* Which notes a pop has paid for, so that a full store still takes them (model/use.h).
 *
 * Celery pops a job on one connection, and notes it on another. So a pop pays for all connections
 * from its client's address: 16 KiB and twice its answer, for ten seconds. Each connection may
 * spend all of that. If they shared it, a producer on the worker's machine would take it away, and
 * the job would be lost. */
#ifndef DKV_PLAIN_ALLOWANCE_H
#define DKV_PLAIN_ALLOWANCE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define DKV_ALLOWANCES 1024u

/* Of the addresses with the same hash. All zero at first. */
typedef struct dkv_allowance {
    uint64_t paid_bytes;  /* since the start */
    size_t largest_bytes; /* of the answers to the pops that count */
    int64_t until_ns;
} dkv_allowance;

/* The place of an address among DKV_ALLOWANCES. Its port does not matter. */
size_t dkv_allowance_place(const char *address);

/* A pop has got an answer of this size. */
void dkv_allowance_pay(dkv_allowance *allowance, int64_t now_ns, size_t answer_bytes);

/* Whether a note of this size is paid for. *spent_bytes belongs to the connection; 0 at first. */
bool dkv_allowance_spend(const dkv_allowance *allowance, int64_t now_ns, uint64_t *spent_bytes,
                         size_t note_bytes);

#endif

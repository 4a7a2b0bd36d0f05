/* Checks whether a history of one key is linearizable: whether each operation can have taken effect
 * at one moment between its start and its answer, so that all answers are right.
 *
 * The search is that of Wing and Gong ("Testing and verifying concurrent objects", 1993): it tries
 * the operations that may come next, one after the other, and goes back if none fits. It remembers
 * where it was, as in Lowe's version and in Porcupine. */
#ifndef DKV_SIM_LINEAR_H
#define DKV_SIM_LINEAR_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "model/op.h"

#define DKV_LINEAR_MAX 128u         /* operations in one history */
#define DKV_LINEAR_ABSENT INT64_MIN /* the key has no value */

typedef struct dkv_linear_op {
    int64_t from_ns, upto_ns;
    bool is_optional; /* nobody knows whether it took effect. Then it did so at some time after
                         from_ns, or never */
    dkv_op op;
    dkv_condition condition;
    bool appends;    /* PUT: `value` is a digit to append, and `result` the number of digits then */
    bool has_failed; /* the condition did not hold */
    int64_t value;   /* GET: the answer; PUT: the new value; INCREMENT: to add */
    int64_t result;  /* INCREMENT: the answer */
    int64_t expects; /* DKV_IF_VERSION: the value that had this version */
} dkv_linear_op;

typedef enum dkv_linear_verdict {
    DKV_LINEAR_YES,
    DKV_LINEAR_NO,
    DKV_LINEAR_UNDECIDED, /* the search took too long, or there was no memory */
} dkv_linear_verdict;

/* Orders `ops` by their start. At first the key has no value. */
dkv_linear_verdict dkv_linear_check(dkv_linear_op *ops, size_t n);

#endif

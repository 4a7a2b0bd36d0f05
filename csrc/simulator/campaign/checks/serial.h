/* Checks whether a history of operations on a few keys is strictly serializable: whether each one
 * can have taken effect on all its keys at one moment between its start and its answer. The search
 * is that of linear.h, and so are the lifetimes. The keys hold numbers. */
#ifndef DKV_CAMPAIGN_SERIAL_H
#define DKV_CAMPAIGN_SERIAL_H

#include "campaign/checks/linear.h"

#define DKV_SERIAL_KEYS 3u
#define DKV_SERIAL_MAX 128u /* operations in one history */

typedef enum dkv_serial_action {
    DKV_SERIAL_KEEP,
    DKV_SERIAL_SET, /* to `operand`, which may be DKV_LINEAR_ABSENT */
    DKV_SERIAL_ADD, /* keeps the lifetime; an absent key counts as 0 */
} dkv_serial_action;

/* What an operation has to do with one key. */
typedef struct dkv_serial_part {
    bool finds; /* the key has `found` before, by a condition or by the answer */
    int64_t found;
    dkv_serial_action action;
    int64_t operand;
    bool has_sum; /* ADD: the answer is `sum` */
    int64_t sum;
    dkv_lifetime lifetime; /* SET */
} dkv_serial_part;

typedef struct dkv_serial_op {
    int64_t from_ns, upto_ns;
    bool is_optional; /* see dkv_linear_op */
    bool has_failed;  /* it has changed nothing, because some key did not have `found` */
    dkv_serial_part parts[DKV_SERIAL_KEYS];
} dkv_serial_op;

/* Orders `ops` by their start. At first all keys are absent. */
dkv_linear_verdict dkv_serial_check(dkv_serial_op *ops, size_t n);

#endif

/* Checks whether a history of one key is linearizable: whether each operation can have taken effect
 * at one moment between its start and its answer, so that all answers are right.
 *
 * The search is that of Wing and Gong ("Testing and verifying concurrent objects", 1993): it tries
 * the operations that may come next, one after the other, and goes back if none fits. It remembers
 * where it was, as in Lowe's version and in Porcupine.
 *
 * The key has a number with a version, or a value of campaign/checks/typed_model.h. And it has a
 * lifetime. Nodes know the time only roughly, so while the value may or may not have expired, each
 * operation can find either. The same holds for each field of a hash. */
#ifndef DKV_CAMPAIGN_LINEAR_H
#define DKV_CAMPAIGN_LINEAR_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "campaign/checks/typed_model.h"
#include "model/op.h"
#include "model/record.h"

#define DKV_LINEAR_MAX 128u         /* operations in one history */
#define DKV_LINEAR_ABSENT INT64_MIN /* the key has no value */

/* How long a value can be found, in the true time of the world. */
typedef struct dkv_lifetime {
    int64_t sure_ns; /* an operation that ends before this time finds it */
    int64_t gone_ns; /* an operation that begins after this time does not */
} dkv_lifetime;

#define DKV_FOREVER ((dkv_lifetime){INT64_MAX, INT64_MAX})

typedef struct dkv_linear_op {
    int64_t from_ns, upto_ns;
    bool is_optional; /* nobody knows whether it took effect. Then it did so at some time after
                         from_ns, or never, and the fields of the answer do not count */
    /* The request; see dkv_request. */
    dkv_op op;
    dkv_condition condition;
    dkv_version if_version;
    bool keeps_value, keeps_end;
    bool appends;          /* PUT: `value` is a digit to append */
    int64_t value;         /* PUT: the new value; INCREMENT: to add */
    dkv_lifetime lifetime; /* PUT; COMMAND, if it sets an end */
    const dkv_typed_op
        *typed; /* COMMAND, also with its answers. Such a history has no other ones */
    /* The answer. */
    bool has_failed;     /* the condition did not hold */
    bool tells_presence; /* `was_present` counts */
    bool was_present;
    bool tells_value;    /* `found` counts, if the key was present */
    int64_t found;       /* the value before the operation */
    int64_t result;      /* INCREMENT: the new value; a put that appends: its number of digits */
    dkv_version version; /* of the key after the operation; none: not known */
    /* The key may have got the version that the operation finds without a write. */
    bool may_find_renewal;
} dkv_linear_op;

typedef enum dkv_linear_verdict {
    DKV_LINEAR_YES,
    DKV_LINEAR_RENEWED, /* yes, by an order in which the version changes without a write */
    DKV_LINEAR_NO,
    DKV_LINEAR_UNDECIDED, /* the search took too long, or there was no memory */
} dkv_linear_verdict;

/* Orders `ops` by their start. At first the key has no value. `may_renew`: a value may get a later
 * version at any time, see rule (e) in coordinator/round/update.c. */
dkv_linear_verdict dkv_linear_check(dkv_linear_op *ops, size_t n, bool may_renew);

#endif

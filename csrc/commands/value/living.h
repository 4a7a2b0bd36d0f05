/* Finds the living fields of a hash (value/fields.h) without reading the leaves in which all fields
 * have expired.
 *
 * The fields and the first half of the rows have the same order, and both trees have counts. So one
 * search among the rows tells how many fields before a separator never expire. The other living
 * fields are named by the last rows. The search halves the tree again and again, and drops each
 * half that has neither kind. A living field costs a logarithmic number of pages. */
#ifndef DKV_VALUE_LIVING_H
#define DKV_VALUE_LIVING_H

#include "value/call.h"

/* A search pays if so many fields have expired: */
#define DKV_EXPIRED_MANY 32u
#define DKV_EXPIRED_PER_LIVING 4u

/* For any opened collection. */
static inline bool dkv_living_are_few(const dkv_call *call) {
    return call->fields.n_expired >= DKV_EXPIRED_MANY &&
           call->fields.n_expired / DKV_EXPIRED_PER_LIVING > dkv_call_count_living(call);
}

/* How many living fields have an end. Each search reads a row for each of them. */
size_t dkv_living_count_ending(const dkv_call *call);

/* In the order of their hashes. They last until the command ends. All zero after a failure. */
typedef struct dkv_living {
    dkv_item *fields;
    uint32_t *places;
    size_t n;
    uint64_t cursor; /* of the next part; 0: there is none */
} dkv_living;

/* A cursor is the hash of a name without its last `shift` bits. */
typedef struct dkv_living_part {
    uint64_t cursor; /* where it begins */
    unsigned shift;
    uint64_t count, bytes; /* it ends soon after so many fields, or bytes of their leaves */
} dkv_living_part;

dkv_living dkv_living_find(dkv_call *call, dkv_living_part part);

/* Finds dkv_call_count_living fields, or fails. */
dkv_living dkv_living_find_all(dkv_call *call);

#endif

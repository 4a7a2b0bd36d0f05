/* The writing commands of one request, and the use (model/use.h) that follows from them. */
#ifndef DKV_VALUE_WRITES_H
#define DKV_VALUE_WRITES_H

#include <stdbool.h>
#include <stdint.h>

#include "base/bytes.h"
#include "model/use.h"

/* What a command may do; a column of table.c. */
typedef enum dkv_effect {
    DKV_EFFECT_NONE,    /* it only reads, or is a script */
    DKV_EFFECT_DELETES, /* whole keys */
    DKV_EFFECT_REMOVES, /* the items or pending entries that it names */
    DKV_EFFECT_TRIMS,   /* a range; producers do that too */
    DKV_EFFECT_EXPIRES, /* changes the end of a key */
    DKV_EFFECT_TAKES,
    DKV_EFFECT_REGISTERS,
    DKV_EFFECT_NOTES,  /* in a hash, or the result of a job */
    DKV_EFFECT_SETS,   /* only in the table: REGISTERS with the option NX, and NOTES without it */
    DKV_EFFECT_PUSHES, /* to a list */
    DKV_EFFECT_STORES, /* anything else */
} dkv_effect;

#define DKV_SET_OPTIONS_AT 3u

static inline dkv_effect dkv_effect_of_set(bool has_nx) {
    return has_nx ? DKV_EFFECT_REGISTERS : DKV_EFFECT_NOTES;
}

/* All zero: there is none. */
typedef struct dkv_writes {
    uint8_t first;    /* a dkv_effect */
    uint16_t effects; /* a bit for each */
    bool has_script;
    bool hands_over; /* see dkv_writes_end */
} dkv_writes;

static inline void dkv_writes_add(dkv_writes *writes, dkv_effect effect, bool is_script) {
    if (!writes->first) writes->first = (uint8_t)effect;
    writes->effects |= (uint16_t)(1u << effect);
    writes->has_script |= is_script;
}

/* The request has run, and has these answers. Finds out whether it hands over. */
void dkv_writes_end(dkv_writes *writes, dkv_slice answers);

/* The commands that a script has not called yet are not known, so a run may find an earlier use. */
dkv_use dkv_writes_use(dkv_writes writes, dkv_paid paid);

#endif

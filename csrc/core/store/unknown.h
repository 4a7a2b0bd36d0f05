/* Something in a data directory that is intact, but that this version of dkv cannot read. A later
 * version has written it. It is no damage: the node must neither repair nor drop it. */
#ifndef DKV_STORE_UNKNOWN_H
#define DKV_STORE_UNKNOWN_H

#include <stddef.h>
#include <stdint.h>

typedef enum dkv_unknown_kind {
    DKV_UNKNOWN_NOTHING,
    DKV_UNKNOWN_META_VERSION,    /* `found` is the version */
    DKV_UNKNOWN_META_FIELD,      /* a field has a value that this version never writes */
    DKV_UNKNOWN_FACTS,           /* the node cannot read the facts in META */
    DKV_UNKNOWN_SEGMENT_VERSION, /* `found` is the version */
    DKV_UNKNOWN_SEGMENT_SIZE,    /* `found` is the size of the file in bytes */
    DKV_UNKNOWN_RECORD_KIND,     /* `found` is the kind */
    DKV_UNKNOWN_RECORD_FLAGS,    /* `found` are the flags */
    DKV_UNKNOWN_KEY_SIZE,        /* `found` is the size in bytes, like the next one */
    DKV_UNKNOWN_VALUE_SIZE,
    DKV_UNKNOWN_DATABASE, /* `found` is its number */
} dkv_unknown_kind;

/* All zero: nothing unknown was found. */
typedef struct dkv_unknown {
    dkv_unknown_kind kind;
    uint32_t number; /* of the segment; 0 for META */
    uint32_t offset; /* of the record */
    uint64_t found;
} dkv_unknown;

/* Writes a sentence for the operator: the name of the file, what is unknown, and what to do. */
void dkv_unknown_describe(const dkv_unknown *unknown, char *to, size_t size);

#endif

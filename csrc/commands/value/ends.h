/* The end of a key, as commands state it. */
#ifndef DKV_VALUE_ENDS_H
#define DKV_VALUE_ENDS_H

#include "value/call.h"

typedef struct dkv_end {
    int64_t at_ms;  /* since 1970; may have passed */
    int64_t ttl_ms; /* 0 if the command has stated at_ms */
} dkv_end;

/* Reads a time of at least `least` in the `unit`, which consists of DKV_IN_MS and DKV_ABSOLUTE. */
bool dkv_end_read(dkv_call *call, size_t at, unsigned unit, int64_t least, dkv_end *out);

/* Fails if the end is later than a record can have it. */
bool dkv_end_fits(dkv_call *call, dkv_end end);

/* Gives the end to a present key, or deletes the key if the end has passed. */
void dkv_end_set(dkv_call *call, dkv_end end);

#endif

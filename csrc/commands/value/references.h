/* Lets a transaction carry the source of a script, or the code of a library, once for many calls.
 *
 * In a later call, a *reference* takes the place of the source argument:
 *
 *     a mark with which no valid Lua begins
 *     the index of a command in the same list that has the code       4 bytes, little-endian
 *     for a function, the first line of its call (functions.h)
 *
 * Only dkv_keyspace_run resolves references, so the list must be a transaction, and stay whole.
 * It may leave the node only at feature level 5. A client could write a reference itself, but
 * would only run code from its own request, with the permissions of the referring command. */
#ifndef DKV_VALUE_REFERENCES_H
#define DKV_VALUE_REFERENCES_H

#include "model/commands.h"

/* Appends the mark and the index. NO_MEMORY. */
int dkv_reference_write(uint32_t index, dkv_buf *to);

/* The caller sets `commands` to a valid list, and zeroes the rest. */
typedef struct dkv_references {
    dkv_slice commands;
    dkv_buf codes; /* a dkv_slice for each command; built at the first reference */
    dkv_buf args, source;
} dkv_references;

/* If the command is a script with a valid reference, gives it the source. *args then borrows until
 * the next call. Returns the length of that source, 0 for any other command, or NO_MEMORY. */
int64_t dkv_references_resolve(dkv_references *references, dkv_args *args);

void dkv_references_free(dkv_references *references);

#endif

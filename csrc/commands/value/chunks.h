/* Reads and changes parts of a string, at a cost that does not grow with the string.
 *
 * From feature level 5 on, a long string (value/long.h) is a sequence of *chunks* of 16 KiB, like
 * the items of a list. SETBIT replaces one chunk and the path to it, as an ordinary request.
 *
 * 1. There are at least two chunks. All have the same length, a power of two, except that the last
 *    may be shorter. So an offset gives its chunk, and the root's sums give that length.
 * 2. A root with a single item is a string of level 4. Opening it joins it, which takes a heavy
 *    request. If that request changes the key, it stores chunks.
 * 3. A command changes private copies of chunks, and stores them together.
 * 4. Only a heavy request reads or adds a range that is long itself.
 *
 * The same functions serve flat strings, which change in place. All fail as value/sequence.h says.
 */
#ifndef DKV_VALUE_CHUNKS_H
#define DKV_VALUE_CHUNKS_H

#include "value/sequence.h"

/* An opened string. It owns no memory. */
typedef struct dkv_string {
    dkv_call *call;
    uint64_t len;

    /* Private: */
    dkv_sequence *chunks; /* NULL: the string is flat */
    size_t chunk_bytes;
    uint8_t **drafts; /* rule 3: for each chunk, its copy or NULL */
} dkv_string;

/* The length of the string with these items. */
static inline uint64_t dkv_chunks_len(const dkv_sequence *chunks) {
    return chunks->bytes - 4 * (uint64_t)chunks->n;
}

/* Fills an empty sequence with a long string, in the format of the cluster's feature level. */
void dkv_chunks_cut(dkv_call *call, dkv_sequence *chunks, dkv_slice bytes);

/* Opens the sequence of a long string, which it borrows. See also dkv_string_open. */
bool dkv_chunks_open(dkv_call *call, dkv_sequence *chunks, dkv_string *out);

/* ---- reading ---- */

/* Asks for all pages of a range at once. Returns whether they are there. */
bool dkv_string_want(dkv_string *s, uint64_t at, uint64_t len);

/* The bytes from `at` to the end of their chunk; none beyond the string, or after a failure. */
dkv_slice dkv_string_from(dkv_string *s, uint64_t at);

/* Copies as much of a range as the string has. */
void dkv_string_copy(dkv_string *s, uint64_t at, size_t len, uint8_t *to);

/* A range within the string. Borrows until the string changes, or the command ends. */
dkv_slice dkv_string_read(dkv_string *s, uint64_t at, size_t len);

/* ---- changing ---- */

/* Begins a change, and pads the string with zeros if it has fewer than `len` bytes. */
bool dkv_string_edit(dkv_string *s, uint64_t len);

/* Overwrites a range within the string. */
void dkv_string_write(dkv_string *s, uint64_t at, dkv_slice bytes);

/* Ends the change. */
void dkv_string_store(dkv_string *s);

#endif

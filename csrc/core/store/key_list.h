/* A key list has the sorted keys of the values in one part of a segment, so that a search finds a
 * prefix with about two small reads (search.h). It has no hashes, versions or locations: the index
 * knows these. Key lists are stored in catalogs (catalogs.h). Private to the store.
 *
 * A *name* is the number of a key's database in one byte, followed by the key. Little-endian:
 *
 *      0  checksum             8   XXH3 of the rest of the header, seeded like a catalog
 *      8  magic "dkvk"         4
 *     12  length               4   of the whole list
 *     16  part of the segment  8   from (4 bytes), to (4 bytes). From 0: from its first key on
 *     24  directory           12   its checksum (8 bytes) and length (4 bytes)
 *     36  directory                for each block: checksum (8), length (4), number of names (1),
 *                                  length of its first name (2), this name. A last entry without a
 *                                  block has the last name of the list
 *         blocks                   for each name: how many bytes it shares with the one before it
 *                                  in the block, how many follow, these bytes. The two numbers have
 *                                  one byte below 128; otherwise two: 128 + n % 128, and n / 128
 *
 * Each checksum is stored in the part that leads to its bytes. So no block of another list passes
 * as one of this list. */
#ifndef DKV_STORE_KEY_LIST_H
#define DKV_STORE_KEY_LIST_H

#include "model/record.h"

#define DKV_KEY_LIST_HEADER_BYTES 36u
#define DKV_KEY_LIST_KEYS 8192u       /* a list ends after so many keys ... */
#define DKV_KEY_LIST_BYTES (1u << 20) /* ... or bytes of keys */
#define DKV_KEY_LIST_BLOCK_KEYS 128u
#define DKV_KEY_NAME_MAX (1u + DKV_KEY_MAX)

/* A directory or a block. */
typedef struct dkv_key_piece {
    uint64_t checksum;
    uint32_t offset; /* in the catalog */
    uint32_t len_bytes;
} dkv_key_piece;

/* The header of a list. */
typedef struct dkv_key_list {
    uint32_t from;
    uint32_t to;
    uint32_t len_bytes;
    dkv_key_piece directory;
} dkv_key_list;

/* Reads the header of the list at `offset` of a catalog. False: there is no valid one. */
bool dkv_key_list_decode(dkv_slice bytes, uint32_t offset, uint64_t seed, dkv_key_list *out);

/* ---- writing ---- */

/* The names for the next list, in any order, and perhaps repeated. All zero is valid and empty. */
typedef struct dkv_names {
    dkv_buf bytes; /* for each name: its length (2 bytes), the name */
    uint32_t n;
} dkv_names;

/* NO_MEMORY. */
int dkv_names_add(dkv_names *names, uint8_t database, dkv_slice key);

static inline bool dkv_names_are_full(const dkv_names *names) {
    return names->n >= DKV_KEY_LIST_KEYS || names->bytes.len >= DKV_KEY_LIST_BYTES;
}

static inline void dkv_names_clear(dkv_names *names) {
    names->bytes.len = names->n = 0;
}

/* Appends the list of the part [from, to) of a segment to `out`. NO_MEMORY. */
int dkv_key_list_encode(const dkv_names *names, uint32_t from, uint32_t to, uint64_t seed,
                        dkv_buf *out);

/* ---- searching ---- */

/* What to look for, and who gets the results. An error of a function ends the search. */
typedef struct dkv_key_query {
    dkv_slice prefix; /* of names */
    /* A block that may have such names. It has at least `matches` of them. */
    int (*block)(void *user, dkv_key_piece block, uint32_t matches);
    void (*name)(void *user, dkv_slice name);
    void *user;
} dkv_key_query;

/* These search the bytes of a piece. DATA_LOSS: they are damaged. */
int dkv_key_directory_search(const uint8_t *bytes, dkv_key_piece piece, const dkv_key_query *query);
int dkv_key_block_search(const uint8_t *bytes, dkv_key_piece piece, const dkv_key_query *query);

void dkv_names_search(const dkv_names *names, const dkv_key_query *query);

/* ---- the lists of a segment ---- */

/* The directory of the list of the part [from, to). */
typedef struct dkv_key_directory {
    dkv_key_piece piece;
    uint32_t from;
    uint32_t to;
} dkv_key_directory;

/* Together, they have the keys of all values before `to`. All zero is valid. */
typedef struct dkv_key_lists {
    dkv_key_directory *directories;
    size_t n;
    size_t cap;
    uint32_t to;
    uint32_t failures; /* lists that were damaged, or that backfill could not make or write */
} dkv_key_lists;

/* How far lists reach that reached `to` before this one was added. It must leave no gap. */
uint32_t dkv_key_list_extends(const dkv_key_list *list, uint32_t to);

/* Adds a list that is in the catalog, unless it leaves a gap or adds nothing, or memory is short. A
 * list from 0 replaces all others: they were found damaged before it was written. */
void dkv_key_lists_add(dkv_key_lists *lists, const dkv_key_list *list);

static inline void dkv_key_lists_clear(dkv_key_lists *lists) {
    lists->n = lists->to = 0;
}

#endif

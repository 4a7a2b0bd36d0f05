/* The nodes of the index. Private to index*.c. */
#ifndef DKV_STORE_INDEX_NODE_H
#define DKV_STORE_INDEX_NODE_H

#include "store/index.h"

#define LEAF_CAP 64u
#define INNER_CAP 32u
#define HEIGHT_MAX 12u /* far more than 2^32 entries need */

/* One child of an inner node, see invariants 2 and 3 of index.h. */
typedef struct dkv_index_child {
    void *node; /* dkv_leaf at the lowest inner level, else dkv_inner */
    dkv_key_hash low;
    dkv_index_sum sum;
} dkv_index_child;

typedef struct dkv_inner {
    uint32_t len;
    dkv_index_child child[INNER_CAP];
} dkv_inner;

typedef struct dkv_leaf {
    uint32_t len;
    uint64_t token[LEAF_CAP];
    uint64_t tag[LEAF_CAP];
    uint64_t hlc[LEAF_CAP];
    uint64_t location[LEAF_CAP];
    uint16_t origin[LEAF_CAP]; /* the lower 16 bits of its number */
    uint8_t origin_above[LEAF_CAP];
} dkv_leaf;

/* What the nodes above tell about a node: the bounds of its tokens, and the number of its entries.
 *
 * Tokens are hashes, so the bounds show roughly where in the node a token is. A search begins there
 * and goes on step by step. It waits for memory about once per node; a binary search would wait
 * several times. The searched token must not be above `last`. */
typedef struct dkv_index_span {
    uint64_t first;
    uint64_t last;
    uint64_t count;
} dkv_index_span;

static inline dkv_index_span dkv_root_span(const dkv_index *index) {
    return (dkv_index_span){0, UINT64_MAX, index->total.count};
}

/* The span of child `at`. `span`: that of `inner`. */
static inline dkv_index_span dkv_child_span(const dkv_inner *inner, dkv_index_span span,
                                            uint32_t at) {
    if (at > 0) span.first = inner->child[at].low.token;
    if (at + 1 < inner->len) span.last = inner->child[at + 1].low.token;
    span.count = inner->child[at].sum.count;
    return span;
}

/* An entry as stored in a leaf. */
typedef struct dkv_row {
    dkv_key_hash hash;
    uint64_t hlc;
    uint64_t location;
    uint32_t origin; /* its number in the table of origins */
} dkv_row;

/* The row for an entry that the index is about to get. Errors as for dkv_index_put. */
static inline int dkv_row_of(dkv_index *index, const dkv_index_entry *entry, dkv_row *row) {
    dkv_hlc hlc = entry->version.hlc;
    if (hlc > index->newest && !(hlc & DKV_HLC_FAR)) index->newest = hlc;
    *row = (dkv_row){.hash = entry->hash, .hlc = hlc, .location = entry->location};
    return dkv_origins_intern(&index->origins, entry->version.origin, &row->origin);
}

/* NULL: out of memory. The nodes count in index->node_bytes. */
dkv_leaf *dkv_leaf_new(dkv_index *index);
dkv_inner *dkv_inner_new(dkv_index *index);
void dkv_leaf_del(dkv_index *index, dkv_leaf *leaf);
void dkv_inner_del(dkv_index *index, dkv_inner *inner);

dkv_row dkv_leaf_row(const dkv_leaf *leaf, uint32_t at);
void dkv_leaf_set(dkv_leaf *leaf, uint32_t at, const dkv_row *row);
/* The leaf must have room. */
void dkv_leaf_insert(dkv_leaf *leaf, uint32_t at, const dkv_row *row);
void dkv_leaf_delete(dkv_leaf *leaf, uint32_t at);
/* The first row at or after `hash`; `len` if there is none. */
uint32_t dkv_leaf_find(const dkv_leaf *leaf, dkv_index_span span, dkv_key_hash hash);
bool dkv_leaf_holds(const dkv_leaf *leaf, uint32_t at, dkv_key_hash hash);

/* The child that covers `hash`. */
uint32_t dkv_inner_find(const dkv_inner *inner, dkv_index_span span, dkv_key_hash hash);
void dkv_inner_insert(dkv_inner *inner, uint32_t at, const dkv_index_child *child);
void dkv_inner_delete(dkv_inner *inner, uint32_t at);

dkv_index_entry dkv_row_entry(const dkv_index *index, const dkv_row *row);

/* Frees a node and everything below it. `levels`: the number of inner levels, including this
 * one. */
void dkv_node_free_below(dkv_index *index, void *node, unsigned levels);

/* The sum of the rows [first, end) of a leaf. */
dkv_index_sum dkv_leaf_sum(const dkv_index *index, const dkv_leaf *leaf, uint32_t first,
                           uint32_t end);
/* The sum of the children [first, end) of an inner node. */
dkv_index_sum dkv_inner_sum(const dkv_inner *inner, uint32_t first, uint32_t end);

static inline dkv_index_sum dkv_sum_of(const dkv_index_entry *entry) {
    dkv_digest digest = dkv_index_digest_of(entry);
    if (dkv_index_is_saved(entry)) return (dkv_index_sum){.count = 1, .digest = digest};
    return (dkv_index_sum){1, dkv_index_is_tombstone(entry), digest, 1, digest};
}

static inline void dkv_sum_add(dkv_index_sum *sum, dkv_index_sum more) {
    sum->count += more.count;
    dkv_digest_add(&sum->digest, more.digest);
    if (!more.n_skipped) return;
    sum->tombstones += more.tombstones;
    sum->n_skipped += more.n_skipped;
    dkv_digest_add(&sum->skipped, more.skipped);
}

static inline void dkv_sum_sub(dkv_index_sum *sum, dkv_index_sum less) {
    sum->count -= less.count;
    dkv_digest_sub(&sum->digest, less.digest);
    if (!less.n_skipped) return;
    sum->tombstones -= less.tombstones;
    sum->n_skipped -= less.n_skipped;
    dkv_digest_sub(&sum->skipped, less.skipped);
}

#endif

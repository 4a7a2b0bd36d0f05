#include "store/index_node.h"

#include <stdlib.h>
#include <string.h>

/* The key of the digests: an arbitrary constant, the same on every node. */
#define DIGEST_KEY 0x646B762D72616E67u

dkv_leaf *dkv_leaf_new(dkv_index *index) {
    dkv_leaf *leaf = malloc(sizeof *leaf);
    if (!leaf) return NULL;
    leaf->len = 0;
    index->node_bytes += sizeof *leaf;
    return leaf;
}

dkv_inner *dkv_inner_new(dkv_index *index) {
    dkv_inner *inner = malloc(sizeof *inner);
    if (!inner) return NULL;
    inner->len = 0;
    index->node_bytes += sizeof *inner;
    return inner;
}

void dkv_leaf_del(dkv_index *index, dkv_leaf *leaf) {
    if (leaf) index->node_bytes -= sizeof *leaf;
    free(leaf);
}

void dkv_inner_del(dkv_index *index, dkv_inner *inner) {
    if (inner) index->node_bytes -= sizeof *inner;
    free(inner);
}

dkv_row dkv_leaf_row(const dkv_leaf *leaf, uint32_t at) {
    uint32_t origin = (uint32_t)leaf->origin_above[at] << 16 | leaf->origin[at];
    return (dkv_row){{leaf->token[at], leaf->tag[at]}, leaf->hlc[at], leaf->location[at], origin};
}

void dkv_leaf_set(dkv_leaf *leaf, uint32_t at, const dkv_row *row) {
    leaf->token[at] = row->hash.token;
    leaf->tag[at] = row->hash.tag;
    leaf->hlc[at] = row->hlc;
    leaf->location[at] = row->location;
    leaf->origin[at] = (uint16_t)row->origin;
    leaf->origin_above[at] = (uint8_t)(row->origin >> 16);
}

/* Moves the rows from `from` to the end to `to`, column by column. */
static void shift(dkv_leaf *leaf, uint32_t from, uint32_t to) {
    size_t rows = leaf->len - from;
    memmove(&leaf->token[to], &leaf->token[from], rows * sizeof leaf->token[0]);
    memmove(&leaf->tag[to], &leaf->tag[from], rows * sizeof leaf->tag[0]);
    memmove(&leaf->hlc[to], &leaf->hlc[from], rows * sizeof leaf->hlc[0]);
    memmove(&leaf->location[to], &leaf->location[from], rows * sizeof leaf->location[0]);
    memmove(&leaf->origin[to], &leaf->origin[from], rows * sizeof leaf->origin[0]);
    memmove(&leaf->origin_above[to], &leaf->origin_above[from], rows);
}

void dkv_leaf_insert(dkv_leaf *leaf, uint32_t at, const dkv_row *row) {
    shift(leaf, at, at + 1);
    leaf->len++;
    dkv_leaf_set(leaf, at, row);
}

void dkv_leaf_delete(dkv_leaf *leaf, uint32_t at) {
    shift(leaf, at + 1, at);
    leaf->len--;
}

/* The place of `token` among `n` tokens that are spread evenly over the span; below `n`, or 0. */
static uint32_t guess(uint64_t token, dkv_index_span span, uint32_t n) {
    if (n < 2 || token < span.first) return 0;
    return (uint32_t)((token - span.first) / ((span.last - span.first) / n + 1));
}

static bool is_below(const dkv_leaf *leaf, uint32_t at, dkv_key_hash hash) {
    uint64_t token = leaf->token[at];
    return token < hash.token || (token == hash.token && leaf->tag[at] < hash.tag);
}

/* Lets the processor load the rows around `at`, so that it waits for all columns at once. */
static void prefetch_rows(const dkv_leaf *leaf, uint32_t at) {
    for (uint32_t i = at < 4 ? 0 : at - 4; i <= at + 4 && i < LEAF_CAP; i += 8) {
        __builtin_prefetch(&leaf->token[i]);
        __builtin_prefetch(&leaf->tag[i]);
        __builtin_prefetch(&leaf->hlc[i]);
        __builtin_prefetch(&leaf->location[i]);
    }
    __builtin_prefetch(&leaf->origin[at]);
    __builtin_prefetch(&leaf->origin_above[at]);
}

uint32_t dkv_leaf_find(const dkv_leaf *leaf, dkv_index_span span, dkv_key_hash hash) {
    uint32_t at = guess(hash.token, span, (uint32_t)span.count); /* leaf->len is not loaded yet */
    prefetch_rows(leaf, at);
    while (at > 0 && !is_below(leaf, at - 1, hash)) at--;
    while (at < leaf->len && is_below(leaf, at, hash)) at++;
    return at;
}

bool dkv_leaf_holds(const dkv_leaf *leaf, uint32_t at, dkv_key_hash hash) {
    return at < leaf->len && leaf->token[at] == hash.token && leaf->tag[at] == hash.tag;
}

uint32_t dkv_inner_find(const dkv_inner *inner, dkv_index_span span, dkv_key_hash hash) {
    uint32_t at = guess(hash.token, span, inner->len);
    while (at + 1 < inner->len && dkv_key_hash_cmp(inner->child[at + 1].low, hash) <= 0) at++;
    while (at > 0 && dkv_key_hash_cmp(inner->child[at].low, hash) > 0) at--;
    return at;
}

void dkv_inner_insert(dkv_inner *inner, uint32_t at, const dkv_index_child *child) {
    memmove(&inner->child[at + 1], &inner->child[at], (inner->len - at) * sizeof *child);
    inner->len++;
    inner->child[at] = *child;
}

void dkv_inner_delete(dkv_inner *inner, uint32_t at) {
    inner->len--;
    memmove(&inner->child[at], &inner->child[at + 1], (inner->len - at) * sizeof inner->child[0]);
}

dkv_index_entry dkv_row_entry(const dkv_index *index, const dkv_row *row) {
    return (dkv_index_entry){row->hash, {row->hlc, index->origins.ids[row->origin]}, row->location};
}

dkv_digest dkv_index_digest_of(const dkv_index_entry *entry) {
    uint8_t bytes[33];
    if (dkv_location_is_page(entry->location)) return (dkv_digest){0}; /* nobody compares pages */
    dkv_put_le64(bytes, entry->hash.token);
    dkv_put_le64(bytes + 8, entry->hash.tag);
    dkv_put_le64(bytes + 16, entry->version.hlc);
    dkv_put_le64(bytes + 24, entry->version.origin);
    bytes[32] = dkv_index_is_tombstone(entry) ? DKV_KIND_TOMBSTONE : DKV_KIND_VALUE;
    return dkv_digest_of((dkv_slice){bytes, sizeof bytes}, DIGEST_KEY);
}

dkv_index_sum dkv_leaf_sum(const dkv_index *index, const dkv_leaf *leaf, uint32_t first,
                           uint32_t end) {
    dkv_index_sum sum = {0};
    for (uint32_t i = first; i < end; i++) {
        dkv_row row = dkv_leaf_row(leaf, i);
        dkv_index_entry entry = dkv_row_entry(index, &row);
        dkv_sum_add(&sum, dkv_sum_of(&entry));
    }
    return sum;
}

dkv_index_sum dkv_inner_sum(const dkv_inner *inner, uint32_t first, uint32_t end) {
    dkv_index_sum sum = {0};
    for (uint32_t i = first; i < end; i++) dkv_sum_add(&sum, inner->child[i].sum);
    return sum;
}

/* The bytes of a hash, a set, a sorted set or a list, as records and exports contain them.
 *
 * All numbers are little-endian.
 *
 *     number of items             4
 *     for each item:
 *         end of its name         4   only in a hash
 *         end of the item         4
 *     the items, without gaps
 *
 * An end counts bytes from the beginning of the first item. So a command finds any item without
 * reading those before it. An item is:
 *
 *     hash          the name, then the value
 *     set, list     the name, which is the member or element
 *     sorted set    the name, then the score: 8 bytes, a double of IEEE 754
 *
 * The hash {"a": "xy", "b": ""} is 2, 1, 3, 4, 4 in four bytes each, followed by "axyb".
 *
 * The bytes are valid if:
 *
 * 1. There is at least one item. With more, they are at most DKV_VALUE_MAX, like any record.
 * 2. No end is below the one before it, and the last item ends with the last byte.
 * 3. No name occurs twice, except in a list.
 * 4. The items of a hash or set ascend by name. Names compare as unsigned bytes, and a name comes
 *    before the longer ones that begin with it.
 * 5. The items of a sorted set ascend by score, and by name if their scores are equal. No score is
 *    NaN, and -0 equals 0. */
#ifndef DKV_VALUE_ITEMS_H
#define DKV_VALUE_ITEMS_H

#include "model/record.h"

#define DKV_SCORE_BYTES 8u

/* The slices borrow. */
typedef struct dkv_item {
    dkv_slice name;
    dkv_slice value; /* in a hash */
    double score;    /* in a sorted set */
} dkv_item;

/* An argument that names an item. */
typedef struct dkv_named {
    dkv_slice name;
    size_t arg;   /* its place among the arguments */
    size_t at;    /* the place of the item. If it is absent, its future place in a hash or set */
    double score; /* in a sorted set, where `at` is only for commands that write */
    bool is_present;
    bool is_last; /* no later argument has the same name */
} dkv_named;

/* An end of a range in a sorted set. */
typedef struct dkv_limit {
    dkv_slice name;
    double score;
    bool is_by_name; /* the name counts, not the score */
    bool or_equal;   /* an item that equals the limit is below it */
} dkv_limit;

/* A view of the bytes. Commands use the functions of value/call.h instead. */
typedef struct dkv_items {
    dkv_type type;
    uint32_t n;
    const uint8_t *ends;
    const uint8_t *bytes; /* of the first item */
} dkv_items;

/* Also false if there is no memory to check a sorted set. */
bool dkv_items_are_valid(dkv_type type, dkv_slice bytes);

/* The same in linear time, without rule 3 for sorted sets. Commands are safe on such bytes. */
bool dkv_items_are_readable(dkv_type type, dkv_slice bytes);

/* Only rules 1 and 2, and no score is NaN: a leaf of a sequence has an order of its own. */
bool dkv_items_are_leaf(dkv_type type, dkv_slice bytes);

/* Borrows the bytes, which are readable. Without bytes, the collection is empty. */
dkv_items dkv_items_of(dkv_type type, dkv_slice bytes);

/* How many bytes the ends of one item have. */
static inline size_t dkv_items_width(const dkv_items *items) {
    return items->type == DKV_TYPE_HASH ? 8 : 4;
}

/* The end of the item before this place, which is at most items->n. */
static inline size_t dkv_items_start(const dkv_items *items, size_t at) {
    return at ? dkv_le32(items->ends + at * dkv_items_width(items) - 4) : 0;
}

static inline dkv_slice dkv_items_name(const dkv_items *items, size_t at) {
    size_t start = dkv_items_start(items, at);
    size_t end = dkv_le32(items->ends + at * dkv_items_width(items));
    if (items->type == DKV_TYPE_SORTED_SET) end -= DKV_SCORE_BYTES;
    return (dkv_slice){items->bytes + start, end - start};
}

dkv_item dkv_items_at(const dkv_items *items, size_t at);

/* The orders of rules 4 and 5: negative, 0 or positive. */
int dkv_name_cmp(dkv_slice a, dkv_slice b);
int dkv_item_cmp(const dkv_item *a, const dkv_item *b);
int dkv_item_order(const void *a, const void *b); /* the same, for qsort */

void dkv_item_sort(dkv_item *items, size_t n);

/* How many items come before this one. Not for lists. */
size_t dkv_items_place(const dkv_items *items, dkv_item item);

/* Whether a hash or set has the name. Sets *at to the place that the name has or would get. */
bool dkv_items_find(const dkv_items *items, dkv_slice name, size_t *at);

/* Sets `at`, `score` and `is_present` of names that ascend and are marked as absent. Not for lists.
 * Returns how many items it has visited one by one. */
uint64_t dkv_items_find_all(const dkv_items *items, dkv_named *names, size_t n);

/* How many items of a sorted set are below the limit. */
size_t dkv_items_count_below(const dkv_items *items, dkv_limit limit);

/* ---- writing ---- */

/* The bytes of an item, without its ends. */
static inline size_t dkv_item_bytes(dkv_type type, const dkv_item *item) {
    return item->name.len + item->value.len + (type == DKV_TYPE_SORTED_SET ? DKV_SCORE_BYTES : 0);
}

/* Writes one item after the other into memory that is large enough. */
typedef struct dkv_items_writer {
    dkv_type type;
    uint8_t *end;   /* where the next end belongs */
    uint8_t *bytes; /* of the first item */
    size_t len;     /* of the items so far */
} dkv_items_writer;

void dkv_items_write(dkv_items_writer *writer, const dkv_item *item);

/* Appends the bytes of a whole collection, also if they are too many for a value. Unless it is a
 * list, it sorts the items, and drops repeated ones. Returns 0, NO_MEMORY, or INVALID for 4 GiB. */
int dkv_items_encode(dkv_type type, dkv_item *items, size_t n, dkv_buf *out);

#endif

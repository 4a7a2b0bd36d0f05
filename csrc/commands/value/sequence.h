/* A sequence: items in a B+-tree with counts, whose pages never change (model/tree.h).
 *
 * Each item has a place, from 0 on. In an ordered sequence it also has a *key*: its name, after 8
 * big-endian bytes of its hash or score if the order has one. Keys differ, and ascend as bytes.
 *
 * 1. All keys below a child are at least its separator, and below that of the next child. The first
 *    child of a page has none, and neither has any child in a sequence without an order.
 * 2. A change copies the path to its leaf. A page that falls below a quarter of its limit joins the
 *    next one, if there is one. A removal drops whole subtrees without reading them.
 * 3. A sequence *with ends* keeps up to a leaf of its first and of its last items in the root. So
 *    most changes at its ends touch no page.
 *
 * All functions may stop the command, like dkv_fail: a page is lacking or malformed, or the request
 * is beyond its limits. Then they return false, 0 or an empty item, so a loop over many places must
 * look at call->has_failed. After a lack, searches still note further pages.
 *
 * The slices of items last until the command ends, also after changes. */
#ifndef DKV_VALUE_SEQUENCE_H
#define DKV_VALUE_SEQUENCE_H

#include "model/tree.h"
#include "value/call.h"

typedef enum dkv_order {
    DKV_ORDER_NONE,
    DKV_ORDER_NAME,
    DKV_ORDER_HASH,  /* of the name */
    DKV_ORDER_SCORE, /* not with ends, like HASH */
} dkv_order;

typedef struct dkv_shape {
    dkv_type leaf; /* the format of its leaves. HASH gives each item a name and a value */
    dkv_order order;
    bool has_ends;
} dkv_shape;

/* It owns no memory, and may be copied. */
typedef struct dkv_sequence {
    size_t n;       /* of items */
    uint64_t bytes; /* of the items and their ends */

    /* Private: */
    dkv_shape shape;
    uint64_t token;
    dkv_root_part part;
    dkv_items front, back;
    dkv_items leaf; /* the one that was read last */
    size_t leaf_at; /* the place of its first item */
} dkv_sequence;

/* Opens the value of the call's key as a root of this collection's type, with `n` sequences. An
 * absent key has empty ones, and no head. Fails for another type, and for malformed bytes. */
bool dkv_root_open(dkv_call *call, dkv_type type, const dkv_shape *shapes, size_t n,
                   dkv_sequence *sequences, dkv_slice *head);

/* Reads the root of the call's key. Fails if it is malformed or unfinished. */
bool dkv_root_check(dkv_call *call, dkv_root *root);

/* A sequence without items for the call's key, whatever value that has. */
void dkv_sequence_empty(const dkv_call *call, dkv_shape shape, dkv_sequence *s);

/* Makes these sequences the value of the call's key, which keeps its end. Until then, changes of
 * sequences have no effect, but a command that stores one key must store all that it has changed.
 * The number of items is that of the first sequence. Copies the head. */
bool dkv_root_store(dkv_call *call, dkv_type type, const dkv_sequence *sequences, size_t n,
                    dkv_slice head);

/* `at` is below s->n. Adjacent places are fast. */
dkv_item dkv_sequence_at(dkv_call *call, dkv_sequence *s, size_t at);

/* Whether an ordered sequence has an item with the key of this one. Sets *at to the number of items
 * with a lower key. */
bool dkv_sequence_find(dkv_call *call, dkv_sequence *s, dkv_item item, size_t *at);

/* The size of the leaf that such a search would read, in a sequence without ends. */
uint64_t dkv_sequence_leaf_bytes(dkv_call *call, const dkv_sequence *s, dkv_item item);

/* The place of the first item in the leaf, or the end, that has the place `at`, which is below
 * s->n. Does not read that leaf. */
size_t dkv_sequence_leaf_start(dkv_call *call, dkv_sequence *s, size_t at);

/* Asks for all pages of `n` items at once, which saves runs. Returns whether they are there. */
bool dkv_sequence_want(dkv_call *call, dkv_sequence *s, size_t at, size_t n);

typedef struct dkv_splice {
    size_t at;      /* a place before all splices */
    size_t removes; /* so many items; 0: it inserts the item before this place */
    dkv_item item;
    uint64_t turn; /* private */
} dkv_splice;

/* Sorts the splices, and applies all at once, which is much cheaper than one by one. Removals do
 * not overlap, and no insertion is in the middle of one. An item of an ordered sequence goes to the
 * place that dkv_sequence_find gives; if that finds its key, a removal at this place replaces the
 * former item. Without an order, items for one place stay as they are listed. */
bool dkv_sequence_splice(dkv_call *call, dkv_sequence *s, dkv_splice *given, size_t n);

static inline bool dkv_sequence_insert(dkv_call *call, dkv_sequence *s, size_t at, dkv_item item) {
    return dkv_sequence_splice(call, s, &(dkv_splice){.at = at, .item = item}, 1);
}

static inline bool dkv_sequence_remove(dkv_call *call, dkv_sequence *s, size_t at, size_t n) {
    return dkv_sequence_splice(call, s, &(dkv_splice){.at = at, .removes = n}, n ? 1 : 0);
}

#endif

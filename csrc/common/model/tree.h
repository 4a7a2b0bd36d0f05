/* The roots and pages of large collections, as far as stores, walks and sweeps need to know them.
 *
 * A large collection is a tree of small *pages* that never change. The record of its key has the
 * *root*. Fixed numbers are little-endian. A `v` has 7 bits in each byte, the lowest first, and the
 * highest bit says that a byte follows.
 *
 *     root         flags                      1   DKV_ROOT_UNFINISHED
 *                  number of sequences        1   at most DKV_SEQUENCES_MAX
 *                  length of the head         2
 *                  number of items            4
 *                  head                           belongs to the type
 *                  for each sequence:
 *                      three lengths          3 x 4
 *                      front                      a leaf, or nothing
 *                      top                        an inner page, or nothing
 *                      back                       a leaf, or nothing
 *
 *     inner page   height                     1   1: its children are leaves
 *                  for each child, at least one:
 *                      id                     8
 *                      number of items        v   not 0. A long leaf has one item, and instead
 *                                                     has a 0, and the number of its pieces v
 *                      their bytes            v   with their ends, see value/items.h
 *                      length of a separator  v
 *                      separator                  see value/sequence.h
 *
 *     leaf         the format of value/items.h. It names no page
 *
 *     lock         DKV_TYPE_ROOT_LOCK: id 16, age 8, length of the first state 4, the state that
 *                  was locked, and perhaps a staged one (coordinator/edit/steps.h)
 *
 * 1. An id names the same bytes for ever, and belongs to one key. No id is 0.
 * 2. A page does not say whether it is a leaf. Its parent does.
 * 3. A child is one lower than its parent, so a walk ends even if pages are malformed.
 * 4. One root names a page at most once. The two roots of a lock may share pages.
 * 5. A *long leaf* is stored as *pieces*: pages with consecutive ids, and lengths that differ by at
 *    most one. To those that know no types, each piece looks like a leaf with one item. */
#ifndef DKV_MODEL_TREE_H
#define DKV_MODEL_TREE_H

#include "model/record.h"

#define DKV_PAGE_MAX DKV_VALUE_MAX                /* bytes; a page has at least 1 */
#define DKV_LEAF_MAX (2 * DKV_LONG_MAX + 64)      /* bytes of a long one */
#define DKV_ROOT_MAX (DKV_VALUE_MAX / 4 * 3 - 64) /* so a lock has room for it and a flat value */
#define DKV_HEIGHT_MAX 40u
#define DKV_SEQUENCES_MAX 2u

#define DKV_ROOT_UNFINISHED 1u /* an import is still adding items, so commands refuse the key */

/* The slice borrows. */
typedef struct dkv_tree_page {
    uint64_t id;
    dkv_slice bytes;
} dkv_tree_page;

/* What a parent says about a page. */
typedef struct dkv_child {
    uint64_t id;
    uint64_t bytes;      /* of all items below it */
    uint32_t n;          /* their number */
    uint8_t height;      /* 0: it is a leaf */
    dkv_slice separator; /* borrows */
    uint32_t pieces;     /* of a long leaf, whose first one has the id; otherwise 0 */
} dkv_child;

/* `i` is below leaf->pieces. The piece has 4 bytes more than the result says, like any leaf. */
dkv_child dkv_child_piece(const dkv_child *leaf, uint32_t i);

/* ---- for those that know no types ---- */

/* Returns 0 to go on. */
typedef int dkv_child_visit(void *user, const dkv_child *child);

/* Visits the pages that the value of a record names: none, unless dkv_type_has_roots. Returns 0,
 * the first other result of `visit`, or INVALID for malformed bytes, perhaps after some visits. */
int dkv_roots_visit(uint32_t type, dkv_slice value, dkv_child_visit *visit, void *user);

/* The same for a page. `height` is what its parent says; a leaf has no children. */
int dkv_children_visit(uint8_t height, dkv_slice page, dkv_child_visit *visit, void *user);

/* The number of items in all sequences of a root, so it falls when pages die. For a lock: of its
 * larger root. 0 for other records and malformed bytes. */
uint64_t dkv_roots_items(uint32_t type, dkv_slice value);

/* The same, together with the bytes of the items that are in pages. */
typedef struct dkv_root_size {
    uint64_t items;
    uint64_t paged_bytes;
} dkv_root_size;

dkv_root_size dkv_roots_size(uint32_t type, dkv_slice value);

/* ---- roots ---- */

/* The part of a sequence that is in the root. The slices borrow. */
typedef struct dkv_root_part {
    dkv_slice front, top, back;
} dkv_root_part;

typedef struct dkv_root {
    uint8_t flags;
    uint32_t n; /* of items, as the command for the length answers */
    dkv_slice head;
    size_t parts_n;
    dkv_root_part parts[DKV_SEQUENCES_MAX];
} dkv_root;

/* Checks the flags and the lengths, but not the parts. Borrows the bytes. */
bool dkv_root_read(dkv_slice bytes, dkv_root *out);

/* Appends a root. NO_MEMORY, or INVALID above DKV_ROOT_MAX. */
int dkv_root_write(dkv_buf *to, const dkv_root *root);

/* The two states in a lock of the type DKV_TYPE_ROOT_LOCK. The second one may have no bytes. */
bool dkv_root_lock_read(dkv_slice value, dkv_slice states[2]);

/* Whether this is a lock to which a heavy request is still adding pages (transaction/scaffold.h).
 */
bool dkv_lock_has_scaffold(uint32_t type, dkv_slice value);

/* ---- inner pages ---- */

/* Takes the first child from `rest`, which begins as the page without its first byte. False if
 * there is none, or if it is malformed: then `rest` is not empty. Does not set out->height. */
bool dkv_child_next(dkv_slice *rest, dkv_child *out);

size_t dkv_child_len(const dkv_child *child);

/* Writes dkv_child_len bytes, and returns their end. */
uint8_t *dkv_child_write(uint8_t *to, const dkv_child *child);

#endif

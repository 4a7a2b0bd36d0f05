#include "store/index.h"

#include <assert.h>

#include "base/err.h"
#include "base/plant.h"
#include "store/index_node.h"

#define WINDOW 3u       /* number of neighbouring leaves that balance their rows */
#define WINDOW_SPARE 6u /* balance only if the window has at least this many free rows */

/* The path from the root to a row: the inner node of each level and the child taken there. */
typedef struct tree_path {
    dkv_inner *inner[HEIGHT_MAX];
    uint32_t at[HEIGHT_MAX];
    dkv_leaf *leaf;
    uint32_t row; /* the first one at or after the hash; leaf->len if there is none */
} tree_path;

static void descend(const dkv_index *index, dkv_key_hash hash, tree_path *path) {
    void *node = index->root;
    dkv_index_span span = dkv_root_span(index);
    for (unsigned level = 0; level < index->height; level++) {
        dkv_inner *inner = node;
        uint32_t at = dkv_inner_find(inner, span, hash);
        path->inner[level] = inner;
        path->at[level] = at;
        span = dkv_child_span(inner, span, at);
        node = inner->child[at].node;
    }
    path->leaf = node;
    path->row = dkv_leaf_find(node, span, hash);
}

/* Adds `more` to the sums of all nodes above the leaf and subtracts `less`. */
static void add_above(dkv_index *index, const tree_path *path, dkv_index_sum more,
                      dkv_index_sum less) {
    for (unsigned level = 0; level < index->height; level++) {
        dkv_index_sum *sum = &path->inner[level]->child[path->at[level]].sum;
        dkv_sum_add(sum, more);
        dkv_sum_sub(sum, less);
    }
    dkv_sum_add(&index->total, more);
    dkv_sum_sub(&index->total, less);
}

/* Counts the row of `path` in its database (1), or no longer (-1). */
static void count_value(dkv_index *index, const tree_path *path, int change) {
    dkv_index_entry entry = {.hash.tag = path->leaf->tag[path->row],
                             .location = path->leaf->location[path->row]};
    if (dkv_index_is_tombstone(&entry)) return;
    uint8_t database = dkv_index_database(&entry);
    index->values[database] += (uint64_t)change;
    index->bytes[database] += (uint64_t)change * dkv_location_unpack(entry.location).len_bytes;
}

/* ---- lookup ---- */

bool dkv_index_get(const dkv_index *index, dkv_key_hash hash, dkv_index_entry *out) {
    if (!index->root) return false;
    tree_path path;
    descend(index, hash, &path);
    if (!dkv_leaf_holds(path.leaf, path.row, hash)) return false;
    dkv_row row = dkv_leaf_row(path.leaf, path.row);
    *out = dkv_row_entry(index, &row);
    return true;
}

/* Which entries to copy. */
typedef struct page_query {
    dkv_key_hash from;
    bool only_tombstones;
} page_query;

/* Copies entries from the first leaf below `node` that has one of the query. */
static size_t page_below(const dkv_index *index, const void *node, dkv_index_span span,
                         unsigned levels, const page_query *query, dkv_index_entry *out,
                         size_t max) {
    size_t found = 0;
    if (levels > 0) {
        const dkv_inner *inner = node;
        uint32_t i = dkv_inner_find(inner, span, query->from);
        for (; i < inner->len && found == 0; i++) {
            if (query->only_tombstones && inner->child[i].sum.tombstones == 0) continue;
            found = page_below(index, inner->child[i].node, dkv_child_span(inner, span, i),
                               levels - 1, query, out, max);
        }
        return found;
    }
    const dkv_leaf *leaf = node;
    for (uint32_t i = dkv_leaf_find(leaf, span, query->from); i < leaf->len && found < max; i++) {
        if (query->only_tombstones && !(leaf->location[i] & 1)) continue;
        dkv_row row = dkv_leaf_row(leaf, i);
        out[found++] = dkv_row_entry(index, &row);
    }
    return found;
}

static size_t page(const dkv_index *index, page_query query, dkv_index_entry *out, size_t max) {
    if (!index->root) return 0;
    return page_below(index, index->root, dkv_root_span(index), index->height, &query, out, max);
}

size_t dkv_index_page(const dkv_index *index, dkv_key_hash from, dkv_index_entry *out, size_t max) {
    return page(index, (page_query){from, false}, out, max);
}

size_t dkv_index_tombstones(const dkv_index *index, dkv_key_hash from, dkv_index_entry *out,
                            size_t max) {
    return page(index, (page_query){from, true}, out, max);
}

/* The lower bound of the next node that has values; zero if there is none. */
static dkv_key_hash next_with_values(const dkv_index *index, const tree_path *path) {
    for (unsigned level = index->height; level-- > 0;) {
        const dkv_inner *inner = path->inner[level];
        for (uint32_t i = path->at[level] + 1; i < inner->len; i++) {
            const dkv_index_child *child = &inner->child[i];
            if (child->sum.count > child->sum.tombstones) return child->low;
        }
    }
    return (dkv_key_hash){0};
}

size_t dkv_index_values(const dkv_index *index, uint8_t database, dkv_key_hash *from,
                        dkv_index_entry *out, size_t max) {
    if (!index->root) return 0;
    tree_path path;
    descend(index, *from, &path);
    const dkv_leaf *leaf = path.leaf;
    size_t found = 0;
    uint32_t i = path.row;
    for (; i < leaf->len && found < max; i++) {
        dkv_index_entry brief = {.hash.tag = leaf->tag[i], .location = leaf->location[i]};
        if (dkv_index_is_tombstone(&brief)) continue;
        bool takes_any = DKV_PLANTED(EVICT_ANY_DATABASE) && dkv_index_is_saved(&brief);
        if (dkv_index_database(&brief) != database && !takes_any) continue;
        dkv_row row = dkv_leaf_row(leaf, i);
        out[found++] = dkv_row_entry(index, &row);
    }
    *from = i < leaf->len ? dkv_leaf_row(leaf, i).hash : next_with_values(index, &path);
    return found;
}

/* The sum of the leaf's rows before `at`, computed from the nearer end. `whole` is the sum of all
 * its rows. */
static dkv_index_sum leaf_sum_before(const dkv_index *index, const dkv_leaf *leaf,
                                     dkv_index_sum whole, uint32_t at) {
    if (at <= leaf->len / 2) return dkv_leaf_sum(index, leaf, 0, at);
    dkv_sum_sub(&whole, dkv_leaf_sum(index, leaf, at, leaf->len));
    return whole;
}

/* The sum of all entries before `hash`. */
static dkv_index_sum sum_before(const dkv_index *index, dkv_key_hash hash) {
    dkv_index_sum sum = {0}, whole = index->total;
    tree_path path;
    descend(index, hash, &path);
    for (unsigned level = 0; level < index->height; level++) {
        dkv_sum_add(&sum, dkv_inner_sum(path.inner[level], 0, path.at[level]));
        whole = path.inner[level]->child[path.at[level]].sum;
    }
    dkv_sum_add(&sum, leaf_sum_before(index, path.leaf, whole, path.row));
    return sum;
}

dkv_index_sum dkv_index_range(const dkv_index *index, uint64_t first, uint64_t last) {
    if (!index->root || first > last) return (dkv_index_sum){0};
    dkv_index_sum sum =
        last == UINT64_MAX ? index->total : sum_before(index, (dkv_key_hash){last + 1, 0});
    if (first > 0) dkv_sum_sub(&sum, sum_before(index, (dkv_key_hash){first, 0}));
    return sum;
}

dkv_saved_sum dkv_index_saved(const dkv_index *index, uint64_t first, uint64_t last) {
    dkv_index_sum sum = dkv_index_range(index, first, last);
    dkv_digest_sub(&sum.digest, sum.skipped);
    return (dkv_saved_sum){sum.count - sum.n_skipped, sum.digest};
}

/* ---- growing ---- */

/* Adds an inner node above the root. */
static int grow_root(dkv_index *index) {
    assert(index->height < HEIGHT_MAX);
    dkv_inner *root = dkv_inner_new(index);
    if (!root) return DKV_ERR_NO_MEMORY;
    root->child[0] = (dkv_index_child){.node = index->root, .sum = index->total};
    root->len = 1;
    index->root = root;
    index->height++;
    return DKV_OK;
}

/* Splits child `at` of `parent`, a full inner node, into two. `parent` has room for one more. */
static int split_inner(dkv_index *index, dkv_inner *parent, uint32_t at) {
    dkv_inner *left = parent->child[at].node;
    dkv_inner *right = dkv_inner_new(index);
    if (!right) return DKV_ERR_NO_MEMORY;
    uint32_t half = left->len / 2;
    right->len = left->len - half;
    for (uint32_t i = 0; i < right->len; i++) right->child[i] = left->child[half + i];
    left->len = half;
    dkv_index_child child = {right, right->child[0].low, dkv_inner_sum(right, 0, right->len)};
    dkv_sum_sub(&parent->child[at].sum, child.sum);
    dkv_inner_insert(parent, at + 1, &child);
    return DKV_OK;
}

/* The sum of the first `n` rows of the leaves from `child` on. */
static dkv_index_sum sum_of_first(const dkv_index *index, const dkv_index_child *child,
                                  uint32_t n) {
    dkv_index_sum sum = {0};
    for (; n > child->sum.count; child++) {
        dkv_sum_add(&sum, child->sum);
        n -= (uint32_t)child->sum.count;
    }
    dkv_sum_add(&sum, leaf_sum_before(index, child->node, child->sum, n));
    return sum;
}

/* Distributes the rows of the leaves [first, first + from) of `parent` evenly over [first, first +
 * to). */
static void spread(dkv_index *index, dkv_inner *parent, uint32_t first, uint32_t from,
                   uint32_t to) {
    dkv_row rows[WINDOW * LEAF_CAP];
    uint32_t total = 0;
    for (uint32_t i = first; i < first + from; i++) {
        const dkv_leaf *leaf = parent->child[i].node;
        for (uint32_t r = 0; r < leaf->len; r++) rows[total++] = dkv_leaf_row(leaf, r);
    }
    /* The new bounds are near the old ones, so this hashes only a few rows. */
    dkv_index_sum before[WINDOW + 2] = {0};
    for (uint32_t i = 0, end = 0; i < to; i++) {
        end += (total - end) / (to - i);
        before[i + 1] = sum_of_first(index, &parent->child[first], end);
    }
    uint32_t taken = 0;
    for (uint32_t i = 0; i < to; i++) {
        dkv_index_child *child = &parent->child[first + i];
        dkv_leaf *leaf = child->node;
        child->sum = before[i + 1];
        dkv_sum_sub(&child->sum, before[i]);
        leaf->len = (uint32_t)child->sum.count;
        for (uint32_t r = 0; r < leaf->len; r++) dkv_leaf_set(leaf, r, &rows[taken + r]);
        if (i > 0) child->low = rows[taken].hash;
        taken += leaf->len;
    }
}

/* Makes room in leaf `at` of `parent`, which has room for one more child. */
static int relieve_leaf(dkv_index *index, dkv_inner *parent, uint32_t at) {
    uint32_t window = parent->len < WINDOW ? parent->len : WINDOW;
    uint32_t first = at > 0 ? at - 1 : 0;
    if (first + window > parent->len) first = parent->len - window;
    uint64_t total = dkv_inner_sum(parent, first, first + window).count;
    if (total + WINDOW_SPARE <= (uint64_t)window * LEAF_CAP) {
        spread(index, parent, first, window, window);
        return DKV_OK;
    }
    dkv_leaf *leaf = dkv_leaf_new(index);
    if (!leaf) return DKV_ERR_NO_MEMORY;
    dkv_index_child child = {.node = leaf};
    dkv_inner_insert(parent, first + window, &child);
    spread(index, parent, first, window, window + 1);
    return DKV_OK;
}

/* One step towards making room in the leaf of `path`, which is invalid afterwards. Splits full
 * inner nodes from the top down, so that a parent always has room. */
static int make_room(dkv_index *index, const tree_path *path) {
    if (index->height == 0) return grow_root(index);
    unsigned level = index->height - 1;
    while (level > 0 && path->inner[level]->len == INNER_CAP) level--;
    if (path->inner[level]->len == INNER_CAP) return grow_root(index);
    if (level == index->height - 1) return relieve_leaf(index, path->inner[level], path->at[level]);
    return split_inner(index, path->inner[level], path->at[level]);
}

int dkv_index_put(dkv_index *index, const dkv_index_entry *entry) {
    dkv_row row;
    int err = dkv_row_of(index, entry, &row);
    if (err) return err;
    if (!index->root) {
        index->root = dkv_leaf_new(index);
        if (!index->root) return DKV_ERR_NO_MEMORY;
    }
    for (;;) {
        tree_path path;
        descend(index, entry->hash, &path);
        uint32_t at = path.row;
        dkv_index_sum more = dkv_sum_of(entry);
        if (dkv_leaf_holds(path.leaf, at, entry->hash)) {
            dkv_index_sum less = dkv_leaf_sum(index, path.leaf, at, at + 1);
            if (DKV_PLANTED(KEEP_DIGEST)) more.digest = less.digest;
            add_above(index, &path, more, less);
            count_value(index, &path, -1);
            dkv_leaf_set(path.leaf, at, &row);
            count_value(index, &path, 1);
            return DKV_OK;
        }
        if (path.leaf->len < LEAF_CAP) {
            dkv_leaf_insert(path.leaf, at, &row);
            count_value(index, &path, 1);
            add_above(index, &path, more, (dkv_index_sum){0});
            return DKV_OK;
        }
        err = make_room(index, &path);
        if (err) return err;
    }
}

/* ---- shrinking ---- */

/* Merges child `at + 1` of `parent` into child `at`, if the merged node is at most three quarters
 * full. `levels`: the number of inner levels below `parent`. */
static bool merge_with_next(dkv_index *index, dkv_inner *parent, uint32_t at, unsigned levels) {
    if (at + 1 >= parent->len) return false;
    dkv_index_child *child = &parent->child[at];
    if (levels == 0) {
        dkv_leaf *left = child[0].node, *right = child[1].node;
        if (left->len + right->len > LEAF_CAP / 4 * 3) return false;
        for (uint32_t r = 0; r < right->len; r++) {
            dkv_row row = dkv_leaf_row(right, r);
            dkv_leaf_set(left, left->len++, &row);
        }
        dkv_leaf_del(index, right);
    } else {
        dkv_inner *left = child[0].node, *right = child[1].node;
        if (left->len + right->len > INNER_CAP / 4 * 3) return false;
        right->child[0].low = child[1].low;
        for (uint32_t i = 0; i < right->len; i++) left->child[left->len++] = right->child[i];
        dkv_inner_del(index, right);
    }
    dkv_sum_add(&child[0].sum, child[1].sum);
    dkv_inner_delete(parent, at + 1);
    return true;
}

/* Removes the empty leaf of `path` and every inner node that becomes empty. */
static void drop_empty(dkv_index *index, const tree_path *path) {
    dkv_leaf_del(index, path->leaf);
    for (unsigned level = index->height; level-- > 0;) {
        dkv_inner_delete(path->inner[level], path->at[level]);
        if (path->inner[level]->len > 0) return;
        dkv_inner_del(index, path->inner[level]);
    }
    index->root = NULL;
    index->height = 0;
}

static void shrink(dkv_index *index, const tree_path *path) {
    for (unsigned level = index->height; level-- > 0;) {
        unsigned levels = index->height - 1 - level;
        uint32_t at = path->at[level];
        bool merged = merge_with_next(index, path->inner[level], at, levels);
        if (!merged && at > 0) merged = merge_with_next(index, path->inner[level], at - 1, levels);
        if (!merged) break;
    }
    while (index->height > 0 && ((dkv_inner *)index->root)->len == 1) {
        dkv_inner *root = index->root;
        index->root = root->child[0].node;
        index->height--;
        dkv_inner_del(index, root);
    }
}

bool dkv_index_remove(dkv_index *index, dkv_key_hash hash) {
    if (!index->root) return false;
    tree_path path;
    descend(index, hash, &path);
    uint32_t at = path.row;
    if (!dkv_leaf_holds(path.leaf, at, hash)) return false;
    add_above(index, &path, (dkv_index_sum){0}, dkv_leaf_sum(index, path.leaf, at, at + 1));
    count_value(index, &path, -1);
    dkv_leaf_delete(path.leaf, at);
    if (path.leaf->len == 0) {
        drop_empty(index, &path);
    } else {
        shrink(index, &path);
    }
    return true;
}

/* ---- whole ---- */

void dkv_node_free_below(dkv_index *index, void *node, unsigned levels) {
    if (levels == 0) {
        dkv_leaf_del(index, node);
        return;
    }
    dkv_inner *inner = node;
    for (uint32_t i = 0; i < inner->len; i++)
        dkv_node_free_below(index, inner->child[i].node, levels - 1);
    dkv_inner_del(index, inner);
}

void dkv_index_free(dkv_index *index) {
    if (!index) return;
    if (index->root) dkv_node_free_below(index, index->root, index->height);
    dkv_origins_free(&index->origins);
    *index = (dkv_index){0};
}

size_t dkv_index_bytes(const dkv_index *index) {
    return index->node_bytes + dkv_origins_bytes(&index->origins);
}

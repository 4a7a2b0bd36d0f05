/* Reads sequences. splice.c changes them. */
#include "value/sequence.h"

#include "base/err.h"
#include "value/paths.h"

#define AHEAD_MAX 14u /* doublings: 16 MiB */
#define AHEAD_HEAVY 16u

/* ---- keys ---- */

/* Numbers that ascend as the scores do. */
static uint64_t number_of_score(double score) {
    uint64_t bits;
    if (score == 0) score = 0; /* not -0 */
    memcpy(&bits, &score, sizeof bits);
    return bits >> 63 ? ~bits : bits | UINT64_C(1) << 63;
}

dkv_sort_key dkv_sort_key_of(dkv_order order, const dkv_item *item) {
    uint64_t number = order == DKV_ORDER_HASH    ? dkv_checksum(item->name, 0)
                      : order == DKV_ORDER_SCORE ? number_of_score(item->score)
                                                 : 0;
    return (dkv_sort_key){number, item->name};
}

bool dkv_sort_key_is_below(dkv_order order, dkv_sort_key key, dkv_slice separator) {
    size_t width = dkv_order_width(order);
    for (size_t i = 0; i < width; i++) {
        if (i == separator.len) return false;
        uint8_t byte = (uint8_t)(key.number >> (56 - 8 * i));
        if (byte != separator.data[i]) return byte < separator.data[i];
    }
    if (separator.len == width) return false;
    return dkv_name_cmp(key.name, (dkv_slice){separator.data + width, separator.len - width}) < 0;
}

static int compare_item(dkv_call *call, dkv_order order, dkv_item item, dkv_sort_key key) {
    uint64_t number = dkv_sort_key_of(order, &item).number;
    call->work += DKV_WORK_ITEM + item.name.len / DKV_BYTES_PER_WORK;
    if (number != key.number) return number < key.number ? -1 : 1;
    return dkv_name_cmp(item.name, key.name);
}

/* Compares the item at this place with the key. */
static int compare(dkv_call *call, dkv_order order, const dkv_items *leaf, size_t at,
                   dkv_sort_key key) {
    return compare_item(call, order, dkv_items_at(leaf, at), key);
}

/* ---- pages ---- */

static bool fail_invalid(dkv_call *call) {
    call->lacks_page = false;
    dkv_fail_invalid(call);
    return false;
}

bool dkv_path_children(dkv_call *call, uint64_t token, const dkv_child *child,
                       dkv_slice *children) {
    dkv_slice page;
    if (!dkv_path_page(call, token, child, &page)) return false;
    if (page.len < 2 || page.data[0] != child->height) return fail_invalid(call);
    call->work += page.len / 2;
    *children = (dkv_slice){page.data + 1, page.len - 1};
    return true;
}

static bool read_leaf(dkv_call *call, dkv_type type, dkv_slice bytes, dkv_items *leaf) {
    if (bytes.len && !dkv_items_are_leaf(type, bytes)) return fail_invalid(call);
    *leaf = dkv_items_of(type, bytes);
    call->work += 2 * (uint64_t)leaf->n;
    return true;
}

bool dkv_path_leaf(dkv_call *call, const dkv_sequence *s, const dkv_child *child, dkv_items *leaf) {
    dkv_slice page;
    if (!dkv_path_page(call, s->token, child, &page)) return false;
    if (page.len != child->bytes + 4 || dkv_le32(page.data) != child->n) return fail_invalid(call);
    return read_leaf(call, s->shape.leaf, page, leaf);
}

/* ---- roots ---- */

static dkv_slice top_children(const dkv_sequence *s) {
    return (dkv_slice){s->part.top.data + 1, s->part.top.len - 1};
}

bool dkv_sequence_begin(dkv_call *call, dkv_sequence *s, dkv_root_part part) {
    dkv_sequence next = {.shape = s->shape, .token = s->token, .part = part};
    if (!read_leaf(call, s->shape.leaf, part.front, &next.front) ||
        !read_leaf(call, s->shape.leaf, part.back, &next.back)) {
        return false;
    }
    uint64_t n = (uint64_t)next.front.n + next.back.n;
    if (n && !s->shape.has_ends) return fail_invalid(call);
    next.bytes = part.front.len - (next.front.n ? 4 : 0) + part.back.len - (next.back.n ? 4 : 0);
    if (part.top.len) {
        dkv_slice rest = top_children(&next);
        if (!rest.len || part.top.data[0] > DKV_HEIGHT_MAX) return fail_invalid(call);
        for (dkv_child child; dkv_child_next(&rest, &child); next.bytes += child.bytes)
            n += child.n;
        if (rest.len) return fail_invalid(call);
        call->work += part.top.len / 2;
    }
    if (n > UINT32_MAX) return fail_invalid(call);
    next.n = (size_t)n;
    *s = next;
    return true;
}

bool dkv_root_check(dkv_call *call, dkv_root *root) {
    if (call->has_failed) return false;
    if (!dkv_root_read(call->value->bytes, root)) return dkv_fail_invalid(call);
    return !(root->flags & DKV_ROOT_UNFINISHED) ||
           dkv_fail_limit(call,
                          "ERR an import of this key has not ended: repeat it, or delete the key");
}

void dkv_sequence_empty(const dkv_call *call, dkv_shape shape, dkv_sequence *s) {
    dkv_items none = dkv_items_of(shape.leaf, (dkv_slice){0});
    *s = (dkv_sequence){.shape = shape, .token = dkv_call_token(call), .front = none, .back = none};
}

bool dkv_root_open(dkv_call *call, dkv_type type, const dkv_shape *shapes, size_t n,
                   dkv_sequence *sequences, dkv_slice *head) {
    dkv_sequence_empty(call, shapes[0], sequences);
    for (size_t i = 1; i < n; i++) {
        sequences[i] = sequences[0];
        sequences[i].shape = shapes[i];
    }
    *head = (dkv_slice){0};
    call->items.type = type;
    if (call->has_failed || !call->value->is_present) return !call->has_failed;
    if (dkv_type_plain(call->value->type) != type) return dkv_fail_type(call);
    dkv_root root;
    if (!dkv_type_is_root(call->value->type)) return dkv_fail_invalid(call);
    if (!dkv_root_check(call, &root)) return false;
    if (root.parts_n != n) return dkv_fail_invalid(call);
    for (size_t i = 0; i < n; i++) {
        if (!dkv_sequence_begin(call, &sequences[i], root.parts[i])) return false;
    }
    *head = root.head;
    return root.n == sequences[0].n || dkv_fail_invalid(call);
}

bool dkv_root_store(dkv_call *call, dkv_type type, const dkv_sequence *sequences, size_t n,
                    dkv_slice head) {
    if (call->has_failed) return false;
    dkv_root root = {.n = (uint32_t)sequences[0].n, .head = head, .parts_n = n};
    for (size_t i = 0; i < n; i++) root.parts[i] = sequences[i].part;
    dkv_buf bytes = {0};
    int err = dkv_root_write(&bytes, &root);
    if (err) return err == DKV_ERR_INVALID ? dkv_fail_item_size(call) : dkv_fail_memory(call);
    return dkv_call_take(call, (dkv_type)(DKV_TYPE_ROOT + type), &bytes);
}

/* ---- by place ---- */

bool dkv_path_to(dkv_call *call, const dkv_sequence *s, size_t at, dkv_child *leaf, size_t *start) {
    if (at >= s->n - s->back.n) return fail_invalid(call);
    dkv_slice rest = top_children(s);
    *start = s->front.n;
    for (leaf->height = s->part.top.data[0]; leaf->height--;) {
        for (;; *start += leaf->n) {
            if (!dkv_child_next(&rest, leaf)) return fail_invalid(call);
            if (at - *start < leaf->n) break;
        }
        if (!leaf->height) break;
        if (!dkv_path_children(call, s->token, leaf, &rest)) return false;
    }
    return true;
}

typedef struct wish {
    uint64_t from, to;
    bool is_needed; /* else it only reads ahead */
} wish;

static bool may_read_ahead(const dkv_call *call) {
    const dkv_pages *pages = call->context->pages;
    return pages->bytes + pages->wanted_bytes < 2 * dkv_call_limits(call)->pages_bytes &&
           call->work - call->earlier_work <= dkv_call_limits(call)->command_work;
}

static void want_below(dkv_call *call, uint64_t token, dkv_slice page, uint64_t start, wish w) {
    dkv_slice rest = {page.data + 1, page.len - 1}, below;
    dkv_child child = {.height = (uint8_t)(page.data[0] - 1)};
    for (; start < w.to && dkv_child_next(&rest, &child); start += child.n) {
        if (start + child.n <= w.from) continue;
        if (!dkv_path_is_open(call) || (!w.is_needed && !may_read_ahead(call))) return;
        if (child.pieces) {
            if (w.is_needed) dkv_path_want_pieces(call, token, &child);
            continue;
        }
        bool is_there = w.is_needed ? dkv_path_page(call, token, &child, &below)
                                    : !dkv_path_get(call, token, &child, false, &below);
        if (is_there && child.height && below.len && below.data[0] == child.height)
            want_below(call, token, below, start, w);
    }
}

bool dkv_sequence_want(dkv_call *call, dkv_sequence *s, size_t at, size_t n) {
    wish w = {at, (uint64_t)at + n, true};
    if (n && s->part.top.len) want_below(call, s->token, s->part.top, s->front.n, w);
    return !call->has_failed;
}

/* A command that goes from place to place would need a run for each leaf. So each such run asks for
 * twice as many neighbours as the one before. */
static void read_ahead(dkv_call *call, const dkv_sequence *s, size_t at) {
    dkv_pages *pages = call->context->pages;
    pages->lacks_by_place = true;
    if (!pages->ahead || pages->repeats) return;
    unsigned most = call->context->budget ? AHEAD_HEAVY : AHEAD_MAX;
    unsigned ahead = pages->ahead < most ? pages->ahead : most;
    uint64_t reach = ((uint64_t)dkv_pages_leaf_bytes(pages) << ahead) / (s->bytes / s->n + 1);
    if (reach < UINT64_C(1) << ahead >> 4) reach = UINT64_C(1) << ahead >> 4;
    wish w = {at > reach ? at - reach : 0, at + reach + 1, false};
    want_below(call, s->token, s->part.top, s->front.n, w);
}

dkv_item dkv_sequence_at(dkv_call *call, dkv_sequence *s, size_t at) {
    if (at - s->leaf_at < s->leaf.n) return dkv_items_at(&s->leaf, at - s->leaf_at);
    if (at < s->front.n) return dkv_items_at(&s->front, at);
    size_t start = s->n - s->back.n;
    if (at >= start && at < s->n) return dkv_items_at(&s->back, at - start);
    dkv_child child;
    if (!dkv_path_is_open(call) || !dkv_path_to(call, s, at, &child, &start)) return (dkv_item){0};
    if (!dkv_path_leaf(call, s, &child, &s->leaf)) {
        if (call->lacks_page) read_ahead(call, s, at);
        return (dkv_item){0};
    }
    s->leaf_at = start;
    return dkv_items_at(&s->leaf, at - start);
}

size_t dkv_sequence_leaf_start(dkv_call *call, dkv_sequence *s, size_t at) {
    if (at < s->front.n) return 0;
    if (at >= s->n - s->back.n) return s->n - s->back.n;
    dkv_child child;
    size_t start;
    return dkv_path_to(call, s, at, &child, &start) ? start : 0;
}

/* ---- by key ---- */

/* Adds the place in the leaf to *at. */
static bool search_leaf(dkv_call *call, dkv_order order, const dkv_items *leaf, dkv_sort_key key,
                        size_t *at) {
    size_t low = 0, high = leaf->n;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        int result = compare(call, order, leaf, middle, key);
        if (!result) {
            *at += middle;
            return true;
        }
        if (result < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    *at += low;
    return false;
}

/* Finds the leaf for the key, and its first place. */
static bool descend(dkv_call *call, const dkv_sequence *s, dkv_sort_key key, dkv_child *leaf,
                    size_t *at) {
    dkv_slice rest = top_children(s);
    uint64_t start = s->front.n;
    dkv_child child = {0}, next;
    for (uint8_t height = s->part.top.data[0]; height--;) {
        if (!dkv_child_next(&rest, &child)) return fail_invalid(call);
        while (dkv_child_next(&rest, &next) &&
               !dkv_sort_key_is_below(s->shape.order, key, next.separator)) {
            start += child.n;
            child = next;
        }
        child.height = height;
        if (!height) break;
        if (!dkv_path_children(call, s->token, &child, &rest)) return false;
    }
    if (start + child.n > s->n - s->back.n) return fail_invalid(call);
    *leaf = child;
    *at = (size_t)start;
    return true;
}

bool dkv_sequence_search(dkv_call *call, dkv_sequence *s, dkv_sort_key key, size_t *at) {
    dkv_order order = s->shape.order;
    *at = 0;
    if (!dkv_path_is_open(call)) return false;
    if (s->back.n && compare(call, order, &s->back, 0, key) <= 0) {
        *at = s->n - s->back.n;
        return search_leaf(call, order, &s->back, key, at);
    }
    if (!s->part.top.len ||
        (s->front.n && compare(call, order, &s->front, s->front.n - 1, key) >= 0))
        return search_leaf(call, order, &s->front, key, at);
    dkv_child leaf;
    dkv_item only = {0};
    size_t start = 0;
    if (!descend(call, s, key, &leaf, &start)) return false;
    if (leaf.pieces && s->shape.leaf == DKV_TYPE_HASH) {
        if (dkv_path_long_name(call, s->token, &leaf, &only.name)) {
            int result = compare_item(call, order, only, key);
            *at = start + (result < 0);
            return !result;
        }
        if (call->has_failed) return false;
    }
    if (!dkv_path_leaf(call, s, &leaf, &s->leaf)) return false;
    *at = s->leaf_at = start;
    return search_leaf(call, order, &s->leaf, key, at);
}

uint64_t dkv_sequence_leaf_bytes(dkv_call *call, const dkv_sequence *s, dkv_item item) {
    dkv_child leaf = {0};
    if (s->part.top.len)
        descend(call, s, dkv_sort_key_of(s->shape.order, &item), &leaf, &(size_t){0});
    return leaf.bytes;
}

bool dkv_sequence_find(dkv_call *call, dkv_sequence *s, dkv_item item, size_t *at) {
    return dkv_sequence_search(call, s, dkv_sort_key_of(s->shape.order, &item), at);
}

#include "value/tree.h"

#include "base/plant.h"
#include "model/features.h"
#include "value/paths.h"

size_t dkv_tree_shapes(dkv_type type, dkv_shape shapes[DKV_SEQUENCES_MAX]) {
    if (type == DKV_TYPE_STREAM) {
        shapes[0] = shapes[1] = (dkv_shape){DKV_TYPE_HASH, DKV_ORDER_NAME, true};
        return 2;
    }
    if (type == DKV_TYPE_STRING) {
        shapes[0] = (dkv_shape){DKV_TYPE_LIST, DKV_ORDER_NONE, false};
        return 1;
    }
    bool is_list = type == DKV_TYPE_LIST, is_sorted = type == DKV_TYPE_SORTED_SET;
    dkv_order order = is_list ? DKV_ORDER_NONE : is_sorted ? DKV_ORDER_SCORE : DKV_ORDER_HASH;
    shapes[0] = (dkv_shape){type, order, is_list};
    shapes[1] = (dkv_shape){type, DKV_ORDER_HASH, false};
    return is_sorted ? 2 : 1;
}

bool dkv_tree_open(dkv_call *call, dkv_type type) {
    dkv_shape shapes[DKV_SEQUENCES_MAX];
    size_t n = dkv_tree_shapes(type, shapes);
    dkv_sequence *tree = dkv_call_room(call, n, sizeof *tree);
    dkv_slice head;
    if (!tree || !dkv_root_open(call, type, shapes, n, tree, &head)) return false;
    if (head.len || !tree->n || tree[n - 1].n != tree->n) return dkv_fail_invalid(call);
    call->tree = tree;
    call->items.n = (uint32_t)tree->n;
    return true;
}

/* ---- changes ---- */

static dkv_splice *note_name(dkv_call *call, dkv_splice *to, dkv_item item, bool removes) {
    bool is_found = dkv_sequence_find(call, dkv_tree_names(call), item, &to->at);
    if (removes && !is_found) dkv_fail_invalid(call);
    to->removes = removes;
    to->item = item;
    return to + 1;
}

/* Does to the names of a sorted set what the splices will do to its items. */
static void splice_names(dkv_call *call, const dkv_splice *splices, size_t n) {
    uint64_t count = 0;
    for (size_t i = 0; i < n; i++) count += splices[i].removes ? splices[i].removes : 1;
    if (count > dkv_call_limits(call)->edits) dkv_fail_too_much(call);
    for (size_t i = 0; i < n; i++) {
        if (splices[i].removes > 1)
            dkv_sequence_want(call, call->tree, splices[i].at, splices[i].removes);
    }
    if (call->has_failed) return;
    dkv_splice *names = dkv_call_room(call, (size_t)count, sizeof *names), *next = names;
    for (size_t i = 0; names && i < n && dkv_path_is_open(call); i++) {
        if (!splices[i].removes) next = note_name(call, next, splices[i].item, false);
        for (size_t j = 0; j < splices[i].removes && dkv_path_is_open(call); j++) {
            dkv_item item = dkv_sequence_at(call, call->tree, splices[i].at + j);
            if (item.name.data) next = note_name(call, next, item, true);
        }
    }
    dkv_sequence_splice(call, dkv_tree_names(call), names, (size_t)(next - names));
}

static void flatten(dkv_call *call, dkv_sequence *s) {
    dkv_item *items = dkv_call_room(call, s->n, sizeof *items);
    if (!items || !dkv_sequence_want(call, s, 0, s->n)) return;
    for (size_t i = 0; i < s->n; i++) items[i] = dkv_sequence_at(call, s, i);
    if (call->has_failed) return;
    dkv_buf bytes = {0};
    if (dkv_items_encode(dkv_call_type(call), items, s->n, &bytes)) {
        dkv_fail_memory(call);
    } else if (bytes.len > DKV_VALUE_MAX) {
        dkv_buf_free(&bytes);
        dkv_fail_invalid(call);
    } else {
        dkv_call_take(call, dkv_call_type(call), &bytes);
    }
}

void dkv_tree_apply(dkv_call *call, dkv_splice *splices, size_t n) {
    dkv_type type = dkv_call_type(call);
    dkv_sequence *s = call->tree;
    uint64_t left = s->n;
    for (size_t i = 0; i < n; i++) left = splices[i].removes ? left - splices[i].removes : left + 1;
    if (!left) {
        dkv_call_delete(call);
        return;
    }
    if (type == DKV_TYPE_SORTED_SET) splice_names(call, splices, n);
    if (dkv_sequence_splice(call, s, splices, n)) dkv_tree_store(call, s);
}

void dkv_tree_store(dkv_call *call, dkv_sequence *s) {
    dkv_type type = dkv_call_type(call);
    size_t leaf_bytes = dkv_pages_leaf_bytes(call->context->pages);
    bool is_small = s->n == 1 || (s->bytes + 4 <= leaf_bytes && s->n <= leaf_bytes);
    if (is_small && !dkv_is_long(call->context, s->bytes + 4)) {
        flatten(call, s);
    } else {
        dkv_root_store(call, type, s, type == DKV_TYPE_SORTED_SET ? 2 : 1, (dkv_slice){0});
    }
}

bool dkv_tree_is_allowed(const dkv_call *call) {
    const dkv_context *context = call->context;
    return context->pages && context->pages->next_id &&
           (dkv_has(context->feature_level, DKV_FEATURE_PAGES) || DKV_PLANTED(CUT_TOO_EARLY));
}

bool dkv_tree_is_due(const dkv_call *call, size_t n, uint64_t len) {
    if (!n || !dkv_tree_is_allowed(call)) return false;
    if (n == 1) return dkv_is_long(call->context, len);
    return len > 4 * (uint64_t)dkv_pages_leaf_bytes(call->context->pages);
}

size_t dkv_tree_make(dkv_call *call, const dkv_items *items, dkv_sequence *tree) {
    dkv_shape shapes[DKV_SEQUENCES_MAX];
    size_t n = dkv_tree_shapes(items->type, shapes);
    dkv_splice *splices = dkv_call_room(call, items->n, sizeof *splices);
    if (!splices) return 0;
    for (size_t i = 0; i < items->n; i++) splices[i].item = dkv_items_at(items, i);
    for (size_t i = 0; i < n; i++) {
        dkv_sequence_empty(call, shapes[i], &tree[i]);
        dkv_sequence_splice(call, &tree[i], splices, items->n);
    }
    return n;
}

void dkv_tree_cut(dkv_call *call, const dkv_items *items) {
    dkv_sequence tree[DKV_SEQUENCES_MAX] = {0};
    size_t n = dkv_tree_make(call, items, tree);
    dkv_root_store(call, items->type, tree, n, (dkv_slice){0});
}

/* ---- roots of any type ---- */

static int add_bytes(void *sum, const dkv_child *child) {
    *(uint64_t *)sum += child->bytes;
    return 0;
}

uint64_t dkv_tree_bytes(dkv_type type, dkv_slice root) {
    uint64_t sum = root.len;
    dkv_roots_visit(type, root, add_bytes, &sum);
    return sum;
}

/* Copies all pages below an inner one. `copy` has the same bytes, and gets their ids. It is NULL
 * after a lack. */
static void copy_below(dkv_call *call, uint64_t token, dkv_slice page, uint8_t *copy) {
    dkv_slice rest = {page.data + 1, page.len - 1}, below;
    dkv_child child = {.height = (uint8_t)(page.data[0] - 1)};
    for (size_t at = 1; dkv_path_is_open(call) && dkv_child_next(&rest, &child);
         at = page.len - rest.len) {
        if (!dkv_path_page(call, token, &child, &below)) continue;
        if (!below.len || (child.height && below.data[0] != child.height)) break;
        uint8_t *made = NULL;
        if (child.pieces) {
            dkv_path_cut(call, below, &child);
        } else if (!call->has_failed && (made = dkv_path_make(call, below.len, &child.id))) {
            memcpy(made, below.data, below.len);
        }
        if (copy && !call->has_failed) dkv_put_le64(copy + at, child.id);
        if (child.height) copy_below(call, token, below, made);
        child.n = 0;
    }
    if (rest.len || child.n) dkv_fail_invalid(call);
}

void dkv_tree_assign(dkv_call *call, uint64_t token, const dkv_value *other) {
    dkv_root root;
    if (!dkv_root_read(other->bytes, &root)) dkv_fail_invalid(call);
    if (!call->context->pages || !call->context->pages->next_id)
        dkv_fail(call, "ERR this node cannot make pages");
    call->advice = "read the items with scans or ranges, and add them to the other key in parts";
    if (dkv_tree_bytes(other->type, other->bytes) > dkv_call_limits(call)->pages_bytes)
        dkv_fail_too_much(call);
    uint8_t *bytes = call->has_failed ? NULL : dkv_call_room(call, other->bytes.len, 1);
    if (!bytes) return;
    memcpy(bytes, other->bytes.data, other->bytes.len);
    for (size_t i = 0; i < root.parts_n && !DKV_PLANTED(RENAME_ROOT_ONLY); i++) {
        dkv_slice top = root.parts[i].top;
        if (top.len) copy_below(call, token, top, bytes + (top.data - other->bytes.data));
    }
    dkv_value copy = *other;
    copy.bytes.data = bytes;
    dkv_call_assign(call, &copy);
}

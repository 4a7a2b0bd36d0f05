#include "value/edit.h"

#include <stdlib.h>

#include "base/plant.h"
#include "value/pages.h"
#include "value/tree.h"

typedef dkv_splice edit; /* its `turn` says how many were noted before */

/* What all edits together do. */
typedef struct plan {
    const edit *edits, *end;
    size_t n;        /* items afterwards */
    uint64_t bytes;  /* their bytes, without the ends */
    uint64_t len;    /* of the whole value */
    size_t from, to; /* the places between which something changes */
    bool is_local;   /* no item between these stays, and no new item borrows from value->own */
} plan;

static void note(dkv_call *call, edit e) {
    e.turn = call->edits.len / sizeof e;
    if (e.turn > (call->tree ? 0 : call->items.n) + dkv_call_limits(call)->edits)
        (dkv_tree_is_allowed(call) ? dkv_fail_too_much : dkv_fail_flat_size)(call);
    if (call->has_failed || !dkv_call_reserve(call, 2 * sizeof e)) return; /* with its splice */
    call->work += DKV_WORK_EDIT;
    if (dkv_buf_append(&call->edits, (dkv_slice){(const uint8_t *)&e, sizeof e}))
        dkv_fail_memory(call);
}

void dkv_items_edit_insert(dkv_call *call, size_t at, dkv_item item) {
    note(call, (edit){.at = at, .item = item});
}

void dkv_items_edit_copy(dkv_call *call, size_t from, size_t n, size_t target_at) {
    if (n > dkv_call_limits(call)->edits) dkv_fail_too_much(call);
    dkv_call_want(call, from, n);
    dkv_opened source = dkv_call_opened(call);
    dkv_call_turn(call, target_at);
    for (size_t at = from; at < from + n && !call->has_failed; at++) {
        dkv_items_edit_insert(
            call, 0,
            source.tree ? dkv_sequence_at(call, source.tree, at) : dkv_items_at(&source.items, at));
    }
}

void dkv_items_edit_remove(dkv_call *call, size_t at, size_t n) {
    if (n) note(call, (edit){.at = at, .removes = n});
}

static int by_place(const void *left, const void *right) {
    const edit *a = left, *b = right;
    if (a->at != b->at) return a->at < b->at ? -1 : 1;
    if (a->removes != b->removes) return a->removes < b->removes ? -1 : 1;
    return (a->turn > b->turn) - (a->turn < b->turn);
}

static size_t bytes_between(const dkv_items *items, size_t from, size_t to) {
    return dkv_items_start(items, to) - dkv_items_start(items, from);
}

static plan make_plan(dkv_call *call, const edit *edits, size_t n) {
    const dkv_items *items = &call->items;
    const dkv_buf *own = &call->value->own;
    plan p = {edits,
              edits + n,
              items->n,
              bytes_between(items, 0, items->n),
              .from = edits->at,
              .to = edits->at,
              .is_local = true};
    for (const edit *e = edits; e < p.end; e++) {
        if (e->at != p.to || dkv_buf_holds(own, e->item.name)) p.is_local = false;
        p.to = e->at + e->removes;
        if (e->removes) {
            p.n -= e->removes;
            p.bytes -= bytes_between(items, e->at, p.to);
        } else {
            p.n++;
            p.bytes += dkv_item_bytes(items->type, &e->item);
        }
    }
    p.len = 4 + p.n * dkv_items_width(items) + p.bytes;
    return p;
}

/* Adds to the ends in `len` bytes, modulo 2^32. Compilers make one addition of each block. */
static void shift_ends(uint8_t *ends, size_t len, size_t by) {
    if (!by) return;
    for (; len >= 32; len -= 32, ends += 32) {
        for (size_t i = 0; i < 32; i += 4)
            dkv_put_le32(ends + i, dkv_le32(ends + i) + (uint32_t)by);
    }
    for (; len; len -= 4, ends += 4) dkv_put_le32(ends, dkv_le32(ends) + (uint32_t)by);
}

static void copy_items(dkv_items_writer *w, const dkv_items *items, size_t from, size_t to) {
    if (from == to) return;
    size_t width = dkv_items_width(items), len = (to - from) * width;
    size_t start = dkv_items_start(items, from);
    memcpy(w->end, items->ends + from * width, len);
    shift_ends(w->end, len, w->len - start);
    w->end += len;
    size_t bytes = bytes_between(items, from, to);
    memcpy(w->bytes + w->len, items->bytes + start, bytes);
    w->len += bytes;
}

static bool apply_to_copy(const plan *p, const dkv_items *items, dkv_buf *own) {
    dkv_buf copy = {0};
    if (dkv_buf_reserve(&copy, (size_t)p->len)) return false;
    dkv_items_writer w = {items->type, copy.data + 4, copy.data + (p->len - p->bytes), 0};
    size_t next = 0;
    for (const edit *e = p->edits; e < p->end; e++) {
        copy_items(&w, items, next, e->at);
        if (!e->removes) dkv_items_write(&w, &e->item);
        next = e->at + e->removes;
    }
    copy_items(&w, items, next, items->n);
    dkv_buf_free(own);
    *own = copy;
    return true;
}

static void move(uint8_t *data, size_t to, size_t from, size_t len) {
    if (to != from) memmove(data + to, data + from, len);
}

/* Two blocks move. The middle consists of the ends after the change and the items before it, and
 * the tail of the items after it. */
static bool apply_in_place(const plan *p, const dkv_items *items, dkv_buf *own) {
    size_t width = dkv_items_width(items), len = (size_t)p->len;
    size_t later_ends = (items->n - p->to) * width, head = dkv_items_start(items, p->from);
    size_t tail = bytes_between(items, p->to, items->n), former = dkv_items_start(items, items->n);
    size_t first = len - (size_t)p->bytes, middle = first - later_ends;
    if (len > own->len && dkv_buf_reserve(own, len - own->len)) return false;
    if (len > own->len) move(own->data, len - tail, own->len - tail, tail);
    move(own->data, middle, 4 + p->to * width, later_ends + head);
    if (len < own->len) move(own->data, len - tail, own->len - tail, tail);
    shift_ends(own->data + middle, later_ends, (size_t)p->bytes - former);
    dkv_items_writer w = {items->type, own->data + 4 + p->from * width, own->data + first, head};
    for (const edit *e = p->edits; e < p->end; e++) {
        if (!e->removes) dkv_items_write(&w, &e->item);
    }
    return true;
}

static void carry_out(dkv_call *call, const plan *p) {
    dkv_buf *own = &call->value->own;
    bool is_own =
        call->items.n && call->value->bytes.data == own->data && call->value->bytes.len == own->len;
    if (!(is_own && p->is_local ? apply_in_place : apply_to_copy)(p, &call->items, own)) {
        dkv_fail_memory(call);
        return;
    }
    call->work += p->len / DKV_BYTES_PER_WORK + p->n / 2;
    own->len = (size_t)p->len;
    dkv_put_le32(own->data, (uint32_t)p->n);
    dkv_call_changed(call, call->items.type);
}

static void cut(dkv_call *call, const plan *p) {
    dkv_buf flat = {0};
    if (p->len > dkv_call_limits(call)->pages_bytes || p->len > UINT32_MAX) {
        dkv_fail_too_much(call);
    } else if (!dkv_call_reserve(call, (size_t)p->len)) {
        return;
    } else if (apply_to_copy(p, &call->items, &flat)) {
        dkv_put_le32(flat.data, (uint32_t)p->n);
        dkv_items items = dkv_items_of(call->items.type, (dkv_slice){flat.data, (size_t)p->len});
        dkv_tree_cut(call, &items);
        dkv_buf_free(&flat);
    } else {
        dkv_fail_memory(call);
    }
}

void dkv_items_edit_apply(dkv_call *call) {
    edit *edits = (edit *)call->edits.data;
    size_t n = call->edits.len / sizeof *edits;
    if (call->has_failed || !n) return;
    if (call->tree) {
        dkv_tree_apply(call, edits, n);
        return;
    }
    dkv_call_sort(call, edits, n, sizeof *edits, by_place);
    plan p = make_plan(call, edits, n);
    if (dkv_tree_is_due(call, p.n, p.len)) {
        cut(call, &p);
        return;
    }
    if (p.len > DKV_VALUE_MAX) {
        dkv_fail_flat_size(call);
        if (!DKV_PLANTED(KEEP_HALF_CHANGE)) return;
        p = make_plan(call, edits, n / 2);
    }
    if (p.n || DKV_PLANTED(KEEP_EMPTY)) {
        carry_out(call, &p);
    } else {
        dkv_call_delete(call);
    }
}

void dkv_items_edit_store(dkv_call *call, dkv_type type) {
    call->items = dkv_items_of(type, (dkv_slice){0});
    call->tree = NULL;
    if (!call->edits.len) dkv_call_delete(call);
    dkv_items_edit_apply(call);
    dkv_call_persist(call);
}

#include "value/living.h"

#include "value/fields.h"
#include "value/paths.h"

/* Adjacent children of one page. */
typedef struct range {
    dkv_slice children;
    uint8_t height;        /* of each */
    uint64_t least_hash;   /* no field below them has a lower one */
    size_t at, n;          /* the places of these fields, ... */
    size_t row_at, n_rows; /* ... and of their rows by name */
    dkv_sort_key *ending;  /* those that live and have an end, in any order */
    size_t n_ending;
} range;

typedef struct search {
    dkv_call *call;
    dkv_sequence *fields, *rows;
    dkv_living_part part;
    dkv_living found;
    size_t room;          /* of its arrays */
    size_t n_lacking;     /* living fields that only a later run can find */
    uint64_t bytes;       /* of the leaves so far */
    uint64_t last_cursor; /* of a found field */
} search;

static size_t count_living(const range *r) {
    return r->n - r->n_rows + r->n_ending;
}

/* ---- leaves ---- */

static void add(search *s, dkv_item item, size_t at) {
    dkv_living *found = &s->found;
    uint64_t cursor = dkv_sort_key_of(DKV_ORDER_HASH, &item).number >> s->part.shift;
    if (cursor < s->part.cursor) return;
    if (found->n == s->room) {
        s->room = 2 * s->room + 1;
        dkv_item *items = dkv_call_room(s->call, s->room, sizeof *items);
        uint32_t *places = dkv_call_room(s->call, s->room, sizeof *places);
        if (!items || !places) return;
        found->fields = memcpy(items, found->fields, found->n * sizeof *items);
        found->places = memcpy(places, found->places, found->n * sizeof *places);
    }
    found->fields[found->n] = item;
    found->places[found->n++] = (uint32_t)at;
    s->last_cursor = cursor;
}

static bool read_leaf(search *s, const range *r, const dkv_child *child) {
    dkv_call *call = s->call;
    dkv_items leaf = {0};
    s->bytes += child->bytes;
    dkv_path_leaf(call, s->fields, child, &leaf);
    dkv_sequence_want(call, s->rows, r->row_at, r->n_rows);
    for (size_t i = 0, row = 0; i < leaf.n && !call->has_failed; i++) {
        dkv_item item = dkv_items_at(&leaf, i);
        uint64_t end_ms =
            row < r->n_rows ? dkv_fields_end_in_row(call, s->rows, r->row_at + row, item.name) : 0;
        if (end_ms) row++;
        if (!end_ms || end_ms > call->fields.now_ms) add(s, item, r->at + i);
        call->work += DKV_WORK_ITEM;
    }
    return !call->has_failed;
}

/* ---- halving ---- */

static uint64_t least_hash_from(dkv_slice separator) {
    uint64_t hash = 0;
    for (size_t i = 0; i < sizeof hash; i++)
        hash = hash << 8 | (i < separator.len ? separator.data[i] : 0u);
    return hash;
}

/* Counts the rows of the fields in `left`, the part of the range before the separator. */
static bool count_rows(search *s, const range *r, dkv_slice separator, range *left) {
    left->n_rows = r->n_rows ? left->n : 0;
    if (!r->n_rows || r->n_rows == r->n) return true;
    size_t at = dkv_fields_rows_below(s->call, s->rows, separator);
    if (!at && s->call->has_failed) return false;
    left->n_rows = at - r->row_at;
    bool fits = left->n_rows <= left->n && r->n_rows - left->n_rows <= r->n - left->n;
    return fits || dkv_fail_invalid(s->call);
}

/* Moves the keys below the separator to the front, and returns their number. */
static size_t partition(dkv_sort_key *keys, size_t n, dkv_slice separator) {
    size_t below = 0;
    for (size_t i = 0; i < n; i++) {
        dkv_sort_key key = keys[i];
        if (!dkv_sort_key_is_below(DKV_ORDER_HASH, key, separator)) continue;
        keys[i] = keys[below];
        keys[below++] = key;
    }
    return below;
}

/* Cuts the range after so many children. */
static bool split(search *s, const range *r, size_t n_children, range *left, range *right) {
    dkv_child child = {0};
    *left = *right = *r;
    for (left->n = 0; n_children--; left->n += child.n) dkv_child_next(&right->children, &child);
    left->children.len -= right->children.len;
    dkv_slice rest = right->children;
    dkv_child_next(&rest, &child);
    if (!count_rows(s, r, child.separator, left)) return false;
    left->n_ending = partition(r->ending, r->n_ending, child.separator);
    s->call->work += r->children.len + r->n_ending * DKV_WORK_VISIT;
    right->least_hash = least_hash_from(child.separator);
    right->at += left->n;
    right->n -= left->n;
    right->row_at += left->n_rows;
    right->n_rows -= left->n_rows;
    right->ending += left->n_ending;
    right->n_ending -= left->n_ending;
    return true;
}

/* Fields with equal cursors stay in one part. */
static bool ends_before(search *s, const range *r) {
    if (s->found.n + s->n_lacking < s->part.count && s->bytes < s->part.bytes) return false;
    uint64_t cursor = r->least_hash >> s->part.shift;
    if (!s->found.cursor && s->found.n && cursor > s->last_cursor) s->found.cursor = cursor;
    return s->found.cursor || s->call->has_failed;
}

/* After a lack it goes on with the other ranges, to ask for their pages in the same run. */
static void visit(search *s, range r) {
    if (!count_living(&r) || !dkv_path_is_open(s->call) || ends_before(s, &r)) return;
    dkv_child child = {.height = r.height};
    dkv_slice rest = r.children;
    size_t n_children = 0;
    uint64_t n = 0;
    for (; rest.len && dkv_child_next(&rest, &child); n += child.n) n_children++;
    range left, right;
    if (rest.len || !n || n != r.n) {
        dkv_fail_invalid(s->call);
    } else if (n_children > 1 && split(s, &r, n_children / 2, &left, &right)) {
        if (right.least_hash >> s->part.shift >= s->part.cursor) visit(s, left);
        visit(s, right);
    } else if (n_children == 1 && r.height &&
               dkv_path_children(s->call, s->fields->token, &child, &r.children)) {
        r.height--;
        visit(s, r);
    } else if (n_children > 1 || r.height || !read_leaf(s, &r, &child)) {
        s->n_lacking += count_living(&r);
    }
}

/* ---- searches ---- */

size_t dkv_living_count_ending(const dkv_call *call) {
    return call->tree[1].n / 2 - call->fields.n_expired;
}

static dkv_sort_key *list_ending(dkv_call *call, dkv_sequence *rows, size_t n) {
    if (!dkv_sequence_want(call, rows, rows->n - n, n)) return NULL;
    dkv_sort_key *keys = dkv_call_room(call, n, sizeof *keys);
    for (size_t i = 0; keys && i < n && !call->has_failed; i++) {
        dkv_item item = {0};
        dkv_fields_end_at(call, rows, call->fields.n_expired + i, &item.name);
        keys[i] = dkv_sort_key_of(DKV_ORDER_HASH, &item);
        call->work += DKV_WORK_ITEM + item.name.len / DKV_BYTES_PER_WORK;
    }
    return keys;
}

dkv_living dkv_living_find(dkv_call *call, dkv_living_part part) {
    search s = {.call = call, .fields = &call->tree[0], .rows = &call->tree[1], .part = part};
    dkv_slice top = s.fields->part.top;
    if (!top.data[0]) dkv_fail_invalid(call);
    range all = {.children = {top.data + 1, top.len - 1},
                 .height = (uint8_t)(top.data[0] - 1),
                 .n = s.fields->n,
                 .n_rows = s.rows->n / 2,
                 .n_ending = dkv_living_count_ending(call)};
    all.ending = list_ending(call, s.rows, all.n_ending);
    if (call->has_failed) return (dkv_living){0};
    s.room = part.count < count_living(&all) ? (size_t)part.count : count_living(&all);
    s.found.fields = dkv_call_room(call, s.room, sizeof *s.found.fields);
    s.found.places = dkv_call_room(call, s.room, sizeof *s.found.places);
    if (all.ending && s.found.fields && s.found.places) visit(&s, all);
    return call->has_failed ? (dkv_living){0} : s.found;
}

dkv_living dkv_living_find_all(dkv_call *call) {
    size_t n = dkv_call_count_living(call);
    if (n > dkv_call_limits(call)->edits) dkv_fail_too_much(call);
    dkv_living all =
        dkv_living_find(call, (dkv_living_part){.count = UINT64_MAX, .bytes = UINT64_MAX});
    if (all.n != n) dkv_fail_invalid(call);
    return call->has_failed ? (dkv_living){0} : all;
}

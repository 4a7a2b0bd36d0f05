/* Changes sequences.
 *
 * One pass goes over the tree from left to right, and opens only the pages in which something
 * changes. It hands a *builder* their items and children. The builder has one level for each
 * height: the entries that wait for a page. Before it takes a subtree that stays as it is, it makes
 * pages of all lower levels. If one of them is too small for that, it opens the subtree instead. So
 * pages split and join, and the tree grows and shrinks, without further cases.
 *
 * Adjacent children that stay wait as one entry, a *run*, and are copied as bytes. A run is never
 * the first entry of its level, whose separator moves to the parent. It is taken apart if its level
 * needs several pages. A malformed child in a run goes unnoticed until a command reads it.
 *
 * After a lack, the pass goes on to find further pages. Its result is useless then. */
#include <stdlib.h>

#include "base/plant.h"
#include "value/paths.h"

#define CHILDREN_FEW 4u /* so many always fit into an inner page */
#define RUN UINT32_MAX  /* as the `pieces` of a run. Its `separator` has the encoded children */

/* Sorted splices. The first one may be a removal that begins earlier, and the last one may end
 * later. */
typedef struct splices {
    const dkv_splice *at, *end;
} splices;

typedef struct level {
    dkv_buf entries; /* level 0: dkv_item; the others: dkv_child */
    size_t n;
    uint64_t bytes; /* in a page */
    bool has_runs;
} level;

typedef struct builder {
    dkv_call *call;
    const dkv_sequence *s;
    size_t leaf_bytes;
    dkv_slice separator; /* of the first item that waits */
    level levels[DKV_HEIGHT_MAX + 1];
} builder;

/* ---- levels ---- */

static dkv_item *items_of(const level *l) {
    return (dkv_item *)l->entries.data;
}

static dkv_child *children_of(const level *l) {
    return (dkv_child *)l->entries.data;
}

static size_t item_len(const builder *b, const dkv_item *item) {
    dkv_type type = b->s->shape.leaf;
    return (type == DKV_TYPE_HASH ? 8 : 4) + dkv_item_bytes(type, item);
}

static size_t child_len(const dkv_child *child) {
    return child->pieces == RUN ? child->separator.len : dkv_child_len(child);
}

static bool stop(builder *b, bool (*fail)(dkv_call *call)) {
    b->call->lacks_page = false;
    return fail(b->call);
}

/* Room for one more entry, or NULL after a failure. */
static void *append(builder *b, level *l, size_t size, size_t len) {
    if (l->entries.cap - l->entries.len < size && dkv_buf_reserve(&l->entries, 24 * size)) {
        stop(b, dkv_fail_memory);
        return NULL;
    }
    l->entries.len += size;
    l->bytes += len;
    b->call->work += DKV_WORK_ITEM;
    return l->entries.data + l->n++ * size;
}

static void append_item(builder *b, level *l, dkv_item item) {
    dkv_item *to = append(b, l, sizeof item, item_len(b, &item));
    if (to) *to = item;
}

static void append_child(builder *b, const dkv_child *child) {
    if (child->height >= DKV_HEIGHT_MAX) {
        stop(b, dkv_fail_invalid);
        return;
    }
    dkv_child *to = append(b, &b->levels[child->height + 1], sizeof *to, child_len(child));
    if (to) *to = *child;
}

static void clear(level *l) {
    l->entries.len = l->n = 0;
    l->bytes = 0;
    l->has_runs = false;
}

/* The most bytes of entries in a page. */
static size_t room_at(const builder *b, unsigned height) {
    return height ? b->leaf_bytes / 2 - 1 : b->leaf_bytes - 4;
}

static bool is_small(const builder *b, unsigned height) {
    const level *l = &b->levels[height];
    return l->n && (l->bytes < room_at(b, height) / 4 || (height && l->n < 2));
}

/* ---- making pages ---- */

static void write_leaf(const builder *b, uint8_t *to, const dkv_item *items, size_t n) {
    dkv_type type = b->s->shape.leaf;
    dkv_items_writer writer = {type, to + 4, to + 4 + n * (type == DKV_TYPE_HASH ? 8 : 4), 0};
    dkv_put_le32(to, (uint32_t)n);
    for (size_t i = 0; i < n; i++) dkv_items_write(&writer, &items[i]);
}

/* The shortest beginning of the item's key that is above the key before it, or else all of it. */
static dkv_slice separator_of(builder *b, const dkv_item *before, const dkv_item *item) {
    dkv_order order = b->s->shape.order;
    if (order == DKV_ORDER_NONE) return (dkv_slice){0};
    dkv_sort_key key = dkv_sort_key_of(order, item);
    size_t width = dkv_order_width(order), len = width + key.name.len;
    if (before) {
        dkv_sort_key low = dkv_sort_key_of(order, before);
        size_t same = 0;
        while (same < key.name.len && same < low.name.len &&
               key.name.data[same] == low.name.data[same]) {
            same++;
        }
        if (low.number != key.number) {
            len = (size_t)__builtin_clzll(low.number ^ key.number) / 8 + 1;
        } else if (same < key.name.len) {
            len = width + same + 1;
        }
    }
    uint8_t *bytes = dkv_call_room(b->call, len, 1);
    if (!bytes) return (dkv_slice){0};
    for (size_t i = 0; i < width && i < len; i++) bytes[i] = (uint8_t)(key.number >> (56 - 8 * i));
    if (len > width) memcpy(bytes + width, key.name.data, len - width);
    return (dkv_slice){bytes, len};
}

static void make_leaf(builder *b, size_t from, size_t n, uint64_t bytes) {
    const dkv_item *items = items_of(&b->levels[0]) + from;
    dkv_child made = {.n = (uint32_t)n, .bytes = bytes};
    made.separator = from ? separator_of(b, items - 1, items) : b->separator;
    size_t len = (size_t)bytes + 4;
    bool is_long = n == 1 && dkv_is_long(b->call->context, len);
    if (is_long && !dkv_long_is_allowed(b->call)) return;
    if (len > DKV_LEAF_MAX) stop(b, dkv_fail_item_size);
    if (is_long && b->call->has_failed) return;
    uint8_t *to = is_long ? dkv_call_room(b->call, len, 1) : dkv_path_make(b->call, len, &made.id);
    if (!to) return;
    write_leaf(b, to, items, n);
    if (!is_long || dkv_path_cut(b->call, (dkv_slice){to, len}, &made)) append_child(b, &made);
}

/* The separator of the first child moves to the parent. Returns the length of the page. */
static size_t sum_up(dkv_child *children, size_t n, uint64_t bytes, dkv_child *parent) {
    *parent =
        (dkv_child){.height = (uint8_t)(children->height + 1), .separator = children->separator};
    for (size_t i = 0; i < n; i++) {
        parent->n += children[i].n;
        parent->bytes += children[i].bytes;
    }
    bytes -= dkv_child_len(children);
    children->separator.len = 0;
    return 1 + (size_t)bytes + dkv_child_len(children);
}

static void write_inner(uint8_t *to, const dkv_child *children, size_t n) {
    *to++ = (uint8_t)(children->height + 1);
    for (const dkv_child *child = children; child < children + n; child++) {
        if (child->pieces == RUN) {
            memcpy(to, child->separator.data, child->separator.len);
            to += child->separator.len;
        } else {
            to = dkv_child_write(to, child);
        }
    }
}

static void make_inner(builder *b, dkv_child *children, size_t n, uint64_t bytes) {
    dkv_child made;
    size_t len = sum_up(children, n, bytes, &made);
    uint8_t *to = dkv_path_make(b->call, len, &made.id);
    if (!to) return;
    write_inner(to, children, n);
    append_child(b, &made);
}

static bool is_one_page(const builder *b, unsigned height, size_t n, uint64_t bytes) {
    return bytes <= room_at(b, height) || n <= (height ? CHILDREN_FEW : 1);
}

/* How many entries the next page gets, so that all are about equally full. *bytes has the length of
 * all that are left, and gets that of the chosen ones. */
static size_t divide(const builder *b, unsigned height, size_t from, uint64_t *bytes) {
    const level *l = &b->levels[height];
    size_t left = l->n - from, least = height ? 2 : 1, room = room_at(b, height), n = 0;
    if (is_one_page(b, height, left, *bytes)) return left;
    uint64_t share = *bytes / ((*bytes + room - 1) / room);
    for (*bytes = 0; n < left - least; n++) {
        size_t len =
            height ? child_len(&children_of(l)[from + n]) : item_len(b, &items_of(l)[from + n]);
        if (n >= least && (*bytes + len > room || *bytes + len / 2 > share)) break;
        *bytes += len;
    }
    return n;
}

/* Takes the runs of a level apart, unless it fits into one page. */
static void open_runs(builder *b, unsigned height) {
    level former = b->levels[height];
    if (!former.has_runs || former.bytes <= room_at(b, height) || DKV_PLANTED(SPLIT_IN_RUN)) return;
    b->levels[height] = (level){0};
    for (size_t i = 0; i < former.n; i++) {
        dkv_child child = children_of(&former)[i];
        if (child.pieces != RUN) {
            append_child(b, &child);
            continue;
        }
        dkv_slice rest = child.separator;
        while (dkv_child_next(&rest, &child)) append_child(b, &child);
        if (rest.len) stop(b, dkv_fail_invalid);
    }
    dkv_buf_free(&former.entries);
}

static void make_pages(builder *b, unsigned height) {
    level *l = &b->levels[height];
    open_runs(b, height);
    for (size_t from = 0, n; from < l->n && dkv_path_is_open(b->call); from += n) {
        uint64_t bytes = l->bytes;
        n = divide(b, height, from, &bytes);
        l->bytes -= bytes;
        if (height) {
            make_inner(b, children_of(l) + from, n, bytes);
        } else {
            make_leaf(b, from, n, bytes);
        }
    }
    clear(l);
}

/* ---- the pass ---- */

static uint64_t end_of(const dkv_splice *splice) {
    return (uint64_t)splice->at + splice->removes;
}

/* Appends what the splices make of a leaf whose first place is `start`. */
static void edit_leaf(builder *b, level *to, const dkv_items *leaf, uint64_t start, splices list) {
    uint64_t next = start, end = start + leaf->n;
    for (const dkv_splice *splice = list.at; splice != list.end; splice++) {
        for (; next < splice->at && next < end; next++)
            append_item(b, to, dkv_items_at(leaf, (size_t)(next - start)));
        if (!splice->removes) append_item(b, to, splice->item);
        if (end_of(splice) > next) next = end_of(splice);
    }
    for (; next < end; next++) append_item(b, to, dkv_items_at(leaf, (size_t)(next - start)));
}

/* The items from now on have at least this separator. */
static void begin_leaf(builder *b, dkv_slice separator) {
    if (!is_small(b, 0)) make_pages(b, 0);
    if (!b->levels[0].n) b->separator = separator;
}

/* Takes the splices for the items before `end` from the list. `next` is the child that begins
 * there, or NULL if the list concerns no later items. */
static splices take_before(const builder *b, splices *list, uint64_t end, const dkv_child *next) {
    dkv_order order = b->s->shape.order;
    splices taken = {list->at, next ? list->at : list->end};
    for (; taken.end != list->end && taken.end->at <= end; taken.end++) {
        const dkv_splice *splice = taken.end;
        if (splice->at < end) continue;
        if (splice->removes || order == DKV_ORDER_NONE ||
            !dkv_sort_key_is_below(order, dkv_sort_key_of(order, &splice->item), next->separator)) {
            break;
        }
    }
    if (taken.end != taken.at) list->at = taken.end - (end_of(taken.end - 1) > end);
    return taken;
}

static void pass(builder *b, const dkv_child *child, uint64_t start, splices list);

/* Whether a run of this height may follow: nothing waits that might join one of its children. */
static bool may_run(const builder *b, unsigned height) {
    for (unsigned below = 0; below <= height; below++) {
        if (b->levels[below].n) return false;
    }
    return height < DKV_HEIGHT_MAX && b->levels[height + 1].n;
}

/* Takes the children from `rest` that end before the next splice. `left` has the sums of all that
 * are there, and `start` is their first place. Without a splice, none has to be decoded. */
static dkv_child take_run(dkv_slice *rest, const dkv_child *left, uint64_t start, splices list) {
    dkv_child run = {.height = left->height, .pieces = RUN, .separator = *rest}, child;
    if (list.at == list.end) {
        run.n = left->n;
        run.bytes = left->bytes;
        rest->len = 0;
        return run;
    }
    /* An insertion at the end of a child may belong to it. */
    uint64_t end = list.at->at + DKV_PLANTED(RUN_PAST_SPLICE);
    for (dkv_slice later = *rest; dkv_child_next(&later, &child); *rest = later) {
        if (child.n > left->n - run.n || start + run.n + child.n >= end) break;
        run.n += child.n;
        run.bytes += child.bytes;
    }
    run.separator.len -= rest->len;
    return run;
}

static void pass_children(builder *b, const dkv_child *parent, dkv_slice rest, uint64_t start,
                          splices list) {
    dkv_child child = {.height = (uint8_t)(parent->height - 1)}, next = child;
    uint64_t end = start + parent->n, left_bytes = parent->bytes;
    bool has_next = dkv_child_next(&rest, &next);
    next.separator = parent->separator;
    while (has_next && dkv_path_is_open(b->call) && start + next.n <= end) {
        dkv_slice from_next = rest;
        child = next;
        has_next = dkv_child_next(&rest, &next);
        pass(b, &child, start, take_before(b, &list, start + child.n, has_next ? &next : NULL));
        start += child.n;
        left_bytes -= child.bytes;
        if (!has_next || start == end || !may_run(b, child.height)) continue;
        dkv_child left = {
            .n = (uint32_t)(end - start), .bytes = left_bytes, .height = child.height};
        dkv_child run = take_run(&from_next, &left, start, list);
        if (!run.n) continue;
        append_child(b, &run);
        b->levels[run.height + 1].has_runs = true;
        start += run.n;
        left_bytes -= run.bytes;
        rest = from_next;
        has_next = dkv_child_next(&rest, &next);
    }
    if (dkv_path_is_open(b->call) && (has_next || rest.len || start != end))
        stop(b, dkv_fail_invalid);
}

static void replace(const builder *b, const dkv_child *child) {
    for (uint32_t i = 0; !i || i < child->pieces; i++)
        dkv_pages_replace(b->call->context->pages, child->id + i);
}

/* Hands the builder the entries of a page instead of the page. False if it is lacking. */
static bool open_page(builder *b, const dkv_child *child, uint64_t start, splices list) {
    dkv_slice children;
    dkv_items leaf;
    if (child->height) {
        if (!dkv_path_children(b->call, b->s->token, child, &children)) return false;
        pass_children(b, child, children, start, list);
    } else {
        if (!dkv_path_leaf(b->call, b->s, child, &leaf)) return false;
        begin_leaf(b, child->separator);
        edit_leaf(b, &b->levels[0], &leaf, start, list);
    }
    replace(b, child);
    return true;
}

static void keep(builder *b, const dkv_child *child) {
    /* Not with one large item. */
    bool may_join = child->height || (child->bytes <= room_at(b, 0) && !child->pieces);
    for (unsigned height = 0; height <= child->height; height++) {
        if (!b->levels[height].n) continue;
        if (may_join && is_small(b, height)) {
            if (open_page(b, child, 0, (splices){0})) return;
            may_join = false;
        }
        make_pages(b, height);
    }
    append_child(b, child);
}

/* What leaves an end of the sequence gets leaves of its own. The old leaf is not even read. */
static bool pass_beside(builder *b, const dkv_child *leaf, uint64_t start, splices list) {
    const dkv_sequence *s = b->s;
    const dkv_splice *last = list.end - 1;
    bool is_before = s->shape.order == DKV_ORDER_NONE && !start && !end_of(last);
    bool is_after = list.at->at == start + leaf->n;
    if (!s->shape.has_ends || leaf->bytes < room_at(b, 0) / 4) return false;
    if (!is_before && !(is_after && list.at->at == s->n - s->front.n - s->back.n)) return false;
    if (is_after) keep(b, leaf);
    begin_leaf(b, separator_of(b, NULL, &list.at->item));
    for (; list.at < list.end; list.at++) append_item(b, &b->levels[0], list.at->item);
    if (is_before) keep(b, leaf);
    return true;
}

/* The lowest key above that of the item. */
static dkv_slice separator_after(builder *b, const dkv_item *item) {
    dkv_slice own = separator_of(b, NULL, item);
    uint8_t *bytes = own.data ? dkv_call_room(b->call, own.len + 1, 1) : NULL;
    if (bytes) memcpy(bytes, own.data, own.len);
    return (dkv_slice){bytes, bytes ? own.len + 1 : 0};
}

/* A long leaf is neither read nor written again, unless a new neighbour has a long name. */
static bool pass_long(builder *b, dkv_child leaf, uint64_t start, splices list) {
    bool stays = true;
    for (const dkv_splice *splice = list.at; splice < list.end; splice++) {
        stays &= !splice->removes;
        if (b->s->shape.order != DKV_ORDER_NONE && splice->item.name.len > b->leaf_bytes)
            return false;
    }
    begin_leaf(b, leaf.separator);
    const dkv_splice *next = list.at;
    for (; next < list.end && (!stays || next->at == start); next++) {
        if (!next->removes) append_item(b, &b->levels[0], next->item);
    }
    if (!stays) {
        replace(b, &leaf);
        return true;
    }
    if (next > list.at) leaf.separator = separator_after(b, &next[-1].item);
    keep(b, &leaf);
    if (next < list.end) begin_leaf(b, separator_of(b, NULL, &next->item));
    for (; next < list.end; next++) append_item(b, &b->levels[0], next->item);
    return true;
}

static void pass(builder *b, const dkv_child *child, uint64_t start, splices list) {
    bool changes = list.at != list.end;
    if (changes && list.at + 1 == list.end && list.at->at <= start &&
        end_of(list.at) >= start + child->n) {
        replace(b, child);
        return;
    }
    if (changes && child->pieces && pass_long(b, *child, start, list)) return;
    if (changes && !child->height && pass_beside(b, child, start, list)) return;
    if (!changes || !open_page(b, child, start, list)) keep(b, child);
}

static bool has_levels_above(const builder *b, unsigned height) {
    while (++height <= DKV_HEIGHT_MAX) {
        if (b->levels[height].n) return true;
    }
    return false;
}

/* Returns the top. */
static dkv_slice finish(builder *b) {
    unsigned height = 1;
    make_pages(b, 0);
    for (; height < DKV_HEIGHT_MAX; height++) {
        const level *l = &b->levels[height];
        open_runs(b, height);
        if (!has_levels_above(b, height) && is_one_page(b, height, l->n, l->bytes)) break;
        make_pages(b, height);
    }
    for (; height > 1 && b->levels[height].n == 1; height--) {
        dkv_child only = *children_of(&b->levels[height]);
        clear(&b->levels[height]);
        open_page(b, &only, 0, (splices){0});
    }
    level *l = &b->levels[height];
    if (b->call->has_failed || !l->n) return (dkv_slice){0};
    dkv_child all;
    size_t len = sum_up(children_of(l), l->n, l->bytes, &all);
    uint8_t *top = dkv_call_room(b->call, len, 1);
    if (top) write_inner(top, children_of(l), l->n);
    return (dkv_slice){top, top ? len : 0};
}

static uint64_t bytes_of_end(dkv_slice leaf, size_t n) {
    return n ? leaf.len - 4 : 0;
}

/* The places of the splices count from the first item after the front. Returns the new top. */
static dkv_slice rebuild(builder *b, splices list) {
    const dkv_sequence *s = b->s;
    dkv_slice top = s->part.top;
    if (list.at == list.end) return top;
    if (top.len) {
        dkv_child all = {.n = (uint32_t)(s->n - s->front.n - s->back.n), .height = top.data[0]};
        all.bytes = s->bytes - bytes_of_end(s->part.front, s->front.n) -
                    bytes_of_end(s->part.back, s->back.n);
        pass_children(b, &all, (dkv_slice){top.data + 1, top.len - 1}, 0, list);
    } else {
        edit_leaf(b, &b->levels[0], &(dkv_items){0}, 0, list);
    }
    return finish(b);
}

/* ---- the ends ---- */

/* One end, with its items after the splices. */
typedef struct side {
    dkv_items before; /* the end as it was, or a leaf that has taken its place */
    size_t taken;     /* the number of items in such a leaf */
    level after;
    size_t kept; /* how many of them stay in the root */
} side;

/* A removal at an empty end moves the outer leaf there, so that the next ones need no page. */
static void take_leaf(builder *b, side *end, size_t at, size_t removes, size_t most) {
    dkv_child leaf;
    size_t start;
    if (!dkv_path_to(b->call, b->s, at, &leaf, &start) || leaf.n <= removes || leaf.n > most)
        return;
    if (dkv_path_leaf(b->call, b->s, &leaf, &end->before)) end->taken = leaf.n;
}

/* An end that overflows gives away full leaves, and the rest too if that is large. */
static void choose_kept(const builder *b, side *end, bool is_front) {
    const level *l = &end->after;
    size_t room = room_at(b, 0), bytes = 0;
    end->kept = l->n;
    if (l->bytes <= room) return;
    for (size_t i = 0; i < l->n; i++) {
        size_t len = item_len(b, &items_of(l)[is_front ? l->n - 1 - i : i]);
        if (bytes + len > room) {
            end->kept = l->n - i;
            bytes = 0;
        }
        bytes += len;
    }
    if (bytes > room / 2) end->kept = 0;
}

static dkv_slice write_end(builder *b, const side *end, size_t from) {
    if (!end->kept) return (dkv_slice){0};
    const dkv_item *items = items_of(&end->after) + from;
    size_t len = 4;
    for (size_t i = 0; i < end->kept; i++) len += item_len(b, &items[i]);
    uint8_t *to = dkv_call_room(b->call, len, 1);
    if (to) write_leaf(b, to, items, end->kept);
    return (dkv_slice){to, to ? len : 0};
}

/* Changes the tree: the splices between the places `from` and `to`, and what the ends do to it. */
static dkv_slice rebuild_middle(builder *b, const side *front, const side *back, splices list,
                                size_t from, size_t to) {
    size_t given = front->after.n - front->kept, last = b->s->n - b->s->front.n - b->s->back.n;
    size_t most = given + (size_t)(list.end - list.at) + back->after.n - back->kept;
    if (!most && !front->taken && !back->taken) return b->s->part.top;
    dkv_splice *all = dkv_call_room(b->call, most + 2, sizeof *all), *next = all;
    if (!all) return (dkv_slice){0};
    for (size_t i = 0; i < given; i++) next++->item = items_of(&front->after)[front->kept + i];
    if (front->taken) next++->removes = front->taken;
    for (const dkv_splice *splice = list.at; splice < list.end; splice++) {
        size_t at = splice->at > from ? splice->at : from;
        size_t end = end_of(splice) < to ? (size_t)end_of(splice) : to;
        if (splice->removes && end <= at) continue;
        *next++ = (dkv_splice){at - b->s->front.n, end - at, .item = splice->item};
    }
    if (back->taken) *next++ = (dkv_splice){last - back->taken, .removes = back->taken};
    for (size_t i = 0; i < back->after.n - back->kept; i++)
        *next++ = (dkv_splice){last, .item = items_of(&back->after)[i]};
    return rebuild(b, (splices){all, next});
}

/* An item that is inserted beside a leaf that moves may belong beyond that leaf's separators. If
 * the end overflowed, it would take the place of that leaf nevertheless. */
static bool may_take_leaves(const dkv_sequence *s, splices list) {
    while (s->shape.order != DKV_ORDER_NONE && list.at < list.end) {
        if (!list.at++->removes) return false;
    }
    return true;
}

static dkv_root_part rebuild_with_ends(builder *b, splices list) {
    const dkv_sequence *s = b->s;
    side front = {.before = s->front}, back = {.before = s->back};
    const dkv_splice *last = list.end - 1;
    size_t middle = s->n - s->front.n - s->back.n;
    bool may_take = middle && may_take_leaves(s, list);
    if (may_take && !s->front.n && !list.at->at && list.at->removes)
        take_leaf(b, &front, 0, list.at->removes, middle);
    if (may_take && !s->back.n && last->removes && end_of(last) == s->n)
        take_leaf(b, &back, s->n - 1, last->removes, middle - front.taken);

    /* An insertion between an end and the tree belongs to the end. */
    size_t from = front.before.n, to = s->n - back.before.n;
    splices first = {list.at, list.at}, rest = {list.end, list.end};
    while (first.end < list.end &&
           (first.end->at < from || (first.end->at == from && !first.end->removes && from < s->n)))
        first.end++;
    while (rest.at > first.end && rest.at[-1].at >= to) rest.at--;
    splices between = {first.end - (first.end > first.at && end_of(first.end - 1) > from), rest.at};
    if (rest.at > list.at && end_of(rest.at - 1) > to) rest.at--;

    edit_leaf(b, &front.after, &front.before, 0, first);
    edit_leaf(b, &back.after, &back.before, to, rest);
    choose_kept(b, &front, true);
    choose_kept(b, &back, false);
    dkv_root_part part = {write_end(b, &front, 0),
                          rebuild_middle(b, &front, &back, between, from, to),
                          write_end(b, &back, back.after.n - back.kept)};
    dkv_buf_free(&front.after.entries);
    dkv_buf_free(&back.after.entries);
    return part;
}

/* ---- splices ---- */

static int by_place(const void *left, const void *right) {
    const dkv_splice *a = left, *b = right;
    if (a->at != b->at) return a->at < b->at ? -1 : 1;
    if (a->removes != b->removes) return a->removes < b->removes ? -1 : 1;
    if (a->turn != b->turn) return a->turn < b->turn ? -1 : 1;
    return dkv_name_cmp(a->item.name, b->item.name);
}

static void sort(dkv_call *call, dkv_order order, dkv_splice *list, size_t n) {
    bool is_sorted = true;
    for (size_t i = 0; i < n; i++) {
        list[i].turn = order == DKV_ORDER_NONE ? i : dkv_sort_key_of(order, &list[i].item).number;
        dkv_budget_spend(call->context->budget, DKV_WORK_ITEM + list[i].item.name.len / 8);
        is_sorted &= !i || by_place(&list[i - 1], &list[i]) <= 0;
    }
    if (!is_sorted) dkv_call_sort(call, list, n, sizeof *list, by_place);
    call->work += n * (uint64_t)(is_sorted ? DKV_WORK_ITEM : DKV_WORK_SORT / 2);
}

/* Places come from counts in pages, so they are not trusted. */
static bool fit(dkv_call *call, const dkv_sequence *s, const dkv_splice *list, size_t n) {
    uint64_t next = 0, count = s->n;
    for (size_t i = 0; i < n; i++) {
        if (list[i].at < next || end_of(&list[i]) > s->n) return dkv_fail_invalid(call);
        next = end_of(&list[i]);
        count = list[i].removes ? count - list[i].removes : count + 1;
    }
    return count <= UINT32_MAX ||
           dkv_fail_limit(call, "ERR a collection has at most 4,294,967,295 items");
}

/* Drops the pairs that replace an item with an equal one. Returns how many splices remain. */
static size_t drop_idle(dkv_call *call, dkv_sequence *s, dkv_splice *list, size_t n) {
    size_t kept = 0;
    for (size_t i = 0; i < n; i++) {
        const dkv_splice *before = kept ? &list[kept - 1] : NULL;
        if (before && !before->removes && before->at == list[i].at && list[i].removes == 1) {
            dkv_item item = dkv_sequence_at(call, s, list[i].at);
            if (item.score == before->item.score && dkv_slice_eq(item.name, before->item.name) &&
                dkv_slice_eq(item.value, before->item.value)) {
                kept--;
                continue;
            }
        }
        list[kept++] = list[i];
    }
    return kept;
}

bool dkv_sequence_splice(dkv_call *call, dkv_sequence *s, dkv_splice *given, size_t n) {
    dkv_pages *pages = call->context->pages;
    if (call->has_failed || !n) return !call->has_failed;
    if (!pages || !pages->next_id) return dkv_fail(call, "ERR this node cannot make pages");
    sort(call, s->shape.order, given, n);
    if (!fit(call, s, given, n)) return false;
    n = drop_idle(call, s, given, n);
    if (call->has_failed || !n) return !call->has_failed;

    builder b = {.call = call, .s = s, .leaf_bytes = dkv_pages_leaf_bytes(pages)};
    splices list = {given, given + n};
    dkv_root_part part =
        s->shape.has_ends ? rebuild_with_ends(&b, list) : (dkv_root_part){.top = rebuild(&b, list)};
    for (size_t i = 0; i <= DKV_HEIGHT_MAX; i++) {
        if (b.levels[i].entries.data) dkv_buf_free(&b.levels[i].entries);
    }
    return !call->has_failed && dkv_sequence_begin(call, s, part);
}

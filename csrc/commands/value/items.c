#include "value/items.h"

#include <math.h>
#include <stdlib.h>

#include "base/err.h"

dkv_items dkv_items_of(dkv_type type, dkv_slice bytes) {
    static const uint8_t no_items[4];
    if (!bytes.len) bytes.data = no_items;
    dkv_items items = {.type = type, .n = dkv_le32(bytes.data), .ends = bytes.data + 4};
    items.bytes = items.ends + items.n * dkv_items_width(&items);
    return items;
}

dkv_item dkv_items_at(const dkv_items *items, size_t at) {
    dkv_item item = {.name = dkv_items_name(items, at)};
    const uint8_t *rest = item.name.data + item.name.len;
    if (items->type == DKV_TYPE_HASH) {
        item.value =
            (dkv_slice){rest, (size_t)(items->bytes + dkv_items_start(items, at + 1) - rest)};
    } else if (items->type == DKV_TYPE_SORTED_SET) {
        uint64_t bits = dkv_le64(rest);
        memcpy(&item.score, &bits, sizeof bits);
    }
    return item;
}

int dkv_name_cmp(dkv_slice a, dkv_slice b) {
    size_t shared = a.len < b.len ? a.len : b.len;
    int order = shared ? memcmp(a.data, b.data, shared) : 0;
    return order ? order : (a.len > b.len) - (a.len < b.len);
}

int dkv_item_cmp(const dkv_item *a, const dkv_item *b) {
    if (a->score != b->score) return a->score < b->score ? -1 : 1;
    return dkv_name_cmp(a->name, b->name);
}

int dkv_item_order(const void *a, const void *b) {
    return dkv_item_cmp(a, b);
}

void dkv_item_sort(dkv_item *items, size_t n) {
    qsort(items, n, sizeof *items, dkv_item_order);
}

size_t dkv_items_place(const dkv_items *items, dkv_item item) {
    size_t low = 0, high = items->n;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        dkv_item other = dkv_items_at(items, middle);
        if (dkv_item_cmp(&other, &item) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

bool dkv_items_find(const dkv_items *items, dkv_slice name, size_t *at) {
    *at = dkv_items_place(items, (dkv_item){.name = name});
    return *at < items->n && dkv_slice_eq(dkv_items_name(items, *at), name);
}

static uint8_t fingerprint(dkv_slice name) {
    if (name.len < 2) return name.len ? name.data[0] : 0;
    return (uint8_t)(name.data[name.len - 1] + 16u * name.data[name.len - 2] + name.len);
}

/* A sorted set has no order by name, so one pass over its items serves all names. */
static uint64_t find_members(const dkv_items *items, dkv_named *names, size_t n) {
    uint64_t visits = 0;
    bool is_wanted[256] = {0};
    for (size_t i = 0; i < n; i++) is_wanted[fingerprint(names[i].name)] = true;
    for (size_t at = 0, left = n; at < items->n && left; at++) {
        dkv_slice name = dkv_items_name(items, at);
        visits++;
        if (!is_wanted[fingerprint(name)]) continue;
        size_t low = 0, high = n;
        while (low < high) {
            size_t middle = low + (high - low) / 2;
            visits += 2 + name.len / 64;
            if (dkv_name_cmp(names[middle].name, name) < 0) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        for (; low < n && !names[low].is_present && dkv_slice_eq(names[low].name, name); low++) {
            names[low].is_present = true;
            names[low].at = at;
            names[low].score = dkv_items_at(items, at).score;
            left--;
        }
    }
    return visits;
}

uint64_t dkv_items_find_all(const dkv_items *items, dkv_named *names, size_t n) {
    if (items->type == DKV_TYPE_SORTED_SET) return find_members(items, names, n);
    for (size_t i = 0; i < n; i++)
        names[i].is_present = dkv_items_find(items, names[i].name, &names[i].at);
    return 0;
}

size_t dkv_items_count_below(const dkv_items *items, dkv_limit limit) {
    size_t low = 0, high = items->n;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        dkv_item item = dkv_items_at(items, middle);
        int order = limit.is_by_name ? dkv_name_cmp(item.name, limit.name)
                                     : (item.score > limit.score) - (item.score < limit.score);
        if (order < 0 || (order == 0 && limit.or_equal)) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static bool has_valid_ends(const dkv_items *items, dkv_slice bytes) {
    uint64_t before = 0, least = items->type == DKV_TYPE_SORTED_SET ? DKV_SCORE_BYTES : 0;
    for (const uint8_t *end = items->ends; end < items->bytes; end += 4) {
        if (dkv_le32(end) < before + least) return false;
        before = dkv_le32(end);
    }
    return before == (size_t)(bytes.data + bytes.len - items->bytes);
}

static bool ascends(const dkv_items *items) {
    dkv_item before = {0};
    for (size_t i = 0; i < items->n; i++) {
        dkv_item item = dkv_items_at(items, i);
        if (isnan(item.score) || (i && dkv_item_cmp(&before, &item) >= 0)) return false;
        before = item;
    }
    return true;
}

static int by_name(const void *a, const void *b) {
    return dkv_name_cmp(*(const dkv_slice *)a, *(const dkv_slice *)b);
}

static bool names_differ(const dkv_items *items) {
    dkv_slice *names = malloc(items->n * sizeof *names);
    if (!names) return false;
    for (size_t i = 0; i < items->n; i++) names[i] = dkv_items_name(items, i);
    qsort(names, items->n, sizeof *names, by_name);
    size_t i = 1;
    while (i < items->n && !dkv_slice_eq(names[i - 1], names[i])) i++;
    free(names);
    return i == items->n;
}

static bool read_ends(dkv_type type, dkv_slice bytes, dkv_items *items) {
    if (bytes.len < 4) return false;
    *items = (dkv_items){.type = type, .n = dkv_le32(bytes.data)};
    if (bytes.len > DKV_VALUE_MAX && items->n != 1) return false;
    if (!items->n || items->n > (bytes.len - 4) / dkv_items_width(items)) return false;
    *items = dkv_items_of(type, bytes);
    return has_valid_ends(items, bytes);
}

bool dkv_items_are_readable(dkv_type type, dkv_slice bytes) {
    dkv_items items;
    return read_ends(type, bytes, &items) && (type == DKV_TYPE_LIST || ascends(&items));
}

bool dkv_items_are_leaf(dkv_type type, dkv_slice bytes) {
    dkv_items items;
    if (!read_ends(type, bytes, &items)) return false;
    for (size_t i = 0; type == DKV_TYPE_SORTED_SET && i < items.n; i++) {
        if (isnan(dkv_items_at(&items, i).score)) return false;
    }
    return true;
}

bool dkv_items_are_valid(dkv_type type, dkv_slice bytes) {
    if (!dkv_items_are_readable(type, bytes)) return false;
    dkv_items items = dkv_items_of(type, bytes);
    return type != DKV_TYPE_SORTED_SET || names_differ(&items);
}

static void write_bytes(dkv_items_writer *w, dkv_slice bytes) {
    if (bytes.len) memcpy(w->bytes + w->len, bytes.data, bytes.len);
    w->len += bytes.len;
}

static void write_end(dkv_items_writer *w) {
    dkv_put_le32(w->end, (uint32_t)w->len);
    w->end += 4;
}

void dkv_items_write(dkv_items_writer *writer, const dkv_item *item) {
    write_bytes(writer, item->name);
    if (writer->type == DKV_TYPE_HASH) {
        write_end(writer);
        write_bytes(writer, item->value);
    } else if (writer->type == DKV_TYPE_SORTED_SET) {
        uint64_t bits;
        memcpy(&bits, &item->score, sizeof bits);
        dkv_put_le64(writer->bytes + writer->len, bits);
        writer->len += DKV_SCORE_BYTES;
    }
    write_end(writer);
}

/* Returns how many items remain. */
static size_t sort_without_repeats(dkv_item *items, size_t n) {
    size_t kept = 1;
    dkv_item_sort(items, n);
    for (size_t i = 1; i < n; i++) {
        if (dkv_item_cmp(&items[kept - 1], &items[i]) != 0) items[kept++] = items[i];
    }
    return kept;
}

int dkv_items_encode(dkv_type type, dkv_item *items, size_t n, dkv_buf *out) {
    if (n && type != DKV_TYPE_LIST) n = sort_without_repeats(items, n);
    uint64_t first = 4 + (uint64_t)n * dkv_items_width(&(dkv_items){.type = type}), len = first;
    for (size_t i = 0; i < n; i++) len += dkv_item_bytes(type, &items[i]);
    if (len > UINT32_MAX) return DKV_ERR_INVALID;
    if (dkv_buf_reserve(out, (size_t)len)) return DKV_ERR_NO_MEMORY;
    uint8_t *to = out->data + out->len;
    dkv_put_le32(to, (uint32_t)n);
    dkv_items_writer writer = {type, to + 4, to + first, 0};
    for (size_t i = 0; i < n; i++) dkv_items_write(&writer, &items[i]);
    out->len += (size_t)len;
    return DKV_OK;
}

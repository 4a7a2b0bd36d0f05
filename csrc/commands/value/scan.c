/* HSCAN, SSCAN and ZSCAN. As in Redis, a compact collection comes in one answer, whatever COUNT is.
 * Any other one comes in *parts*, in the order of the hashes of its names. A cursor has the first
 * bits of the next hash, in a flat collection as in a tree. So a scan misses no item that stays,
 * however the collection changes.
 *
 * Below feature level 4, all nodes scan as release 0.3.0 does: up to 1 MiB come in one answer, and
 * a part has at least 1,000 items. The cursors are the same. */
#include <inttypes.h>
#include <stdio.h>

#include "base/glob.h"
#include "base/plant.h"
#include "value/fields.h"
#include "value/living.h"
#include "value/paths.h"
#include "value/tree.h"

#define CURSOR_SHIFT 18u /* Lua and JavaScript keep the remaining bits exactly */
#define DEFAULT_COUNT 10
#define ITERATION_COUNT 4096u /* that of dkv/_client/collection.py */
#define FORMER_ITEMS_MIN 1000u
#define ITEMS_MAX 20000u    /* so the answer is not much longer than the items */
#define FLAT_PARTS_MAX 256u /* each call reads a flat collection whole */
#define LIVING_MAX 512u     /* fields among expired ones: each may need a dozen pages */
#define ENDING_PARTS 8u     /* each call reads the rows of all living fields with an end */

/* The limit of the bytes of the pattern times those of all names, and so of the time to match. */
#define MATCH_STEPS_MAX (UINT64_C(128) * DKV_VALUE_MAX)

/* ---- parts ---- */

typedef struct part {
    uint64_t cursor;           /* where it begins, and then where the next one does; 0: none */
    uint64_t count, bytes_max; /* it ends at the next cursor after so much */
    uint64_t bytes;
    size_t n;
} part;

static uint64_t cursor_of(const dkv_item *item) {
    return dkv_sort_key_of(DKV_ORDER_HASH, item).number >> CURSOR_SHIFT;
}

/* Counts the next item in the order of hashes. Returns false if it begins the next part. */
static bool takes(const dkv_call *call, part *p, dkv_item item) {
    uint64_t before = p->cursor;
    p->cursor = cursor_of(&item);
    p->bytes += 4 + dkv_item_bytes(dkv_call_type(call), &item);
    if (p->n && p->cursor > before && (p->n >= p->count || p->bytes > p->bytes_max)) return false;
    p->n++;
    return true;
}

static dkv_item *part_of_tree(dkv_call *call, part *p) {
    dkv_sequence *s = dkv_tree_names(call);
    size_t from = s->n;
    if (p->cursor <= UINT64_MAX >> CURSOR_SHIFT)
        dkv_sequence_search(call, s, (dkv_sort_key){.number = p->cursor << CURSOR_SHIFT}, &from);
    if (DKV_PLANTED(SCAN_BY_PLACE)) from = p->cursor < s->n ? (size_t)p->cursor : s->n;
    if (call->has_failed) return NULL;
    uint64_t likely = p->bytes_max / (s->bytes / s->n + 1);
    likely = 1 + (likely < p->count ? likely : p->count);
    dkv_sequence_want(call, s, from, likely < s->n - from ? (size_t)likely : s->n - from);
    while (from + p->n < s->n && !call->has_failed) {
        if (!takes(call, p, dkv_sequence_at(call, s, from + p->n))) break;
    }
    if (from + p->n == s->n) p->cursor = 0;
    if (DKV_PLANTED(SCAN_BY_PLACE) && p->cursor) p->cursor = from + p->n;
    dkv_item *items = call->has_failed ? NULL : dkv_call_room(call, p->n, sizeof *items);
    for (size_t i = 0; items && i < p->n; i++) items[i] = dkv_sequence_at(call, s, from + i);
    if (!call->has_failed) p->n = dkv_fields_keep_living(call, items, p->n);
    return call->has_failed ? NULL : items;
}

static bool skips_expired(const dkv_call *call, const part *p) {
    if (!dkv_living_are_few(call)) return false;
    const dkv_sequence *rows = &call->tree[1];
    return dkv_living_count_ending(call) * (rows->bytes / rows->n) <= p->bytes_max;
}

static dkv_item *part_of_living(dkv_call *call, part *p) {
    size_t fewest = dkv_living_count_ending(call) / ENDING_PARTS;
    if (p->count < fewest) p->count = fewest;
    if (p->count > LIVING_MAX) p->count = LIVING_MAX;
    dkv_living living =
        dkv_living_find(call, (dkv_living_part){p->cursor, CURSOR_SHIFT, p->count, p->bytes_max});
    p->n = living.n;
    p->cursor = living.cursor;
    return living.fields;
}

typedef struct hashed {
    uint64_t hash;
    size_t at;
} hashed;

/* The order of a tree's names. */
static int by_hash(const void *left, const void *right) {
    const hashed *a = left, *b = right;
    if (a->hash != b->hash) return a->hash < b->hash ? -1 : 1;
    return (a->at > b->at) - (a->at < b->at);
}

static dkv_item *part_of_flat(dkv_call *call, part *p) {
    size_t count = dkv_call_count(call), n = 0;
    hashed *rest = dkv_call_room(call, count, sizeof *rest);
    if (!rest) return NULL;
    for (size_t at = 0; at < count; at++) {
        dkv_item item = {.name = dkv_call_name(call, at)};
        rest[n] = (hashed){dkv_sort_key_of(DKV_ORDER_HASH, &item).number, at};
        n += rest[n].hash >> CURSOR_SHIFT >= p->cursor;
    }
    dkv_call_sort(call, rest, n, sizeof *rest, by_hash);
    call->work += count * DKV_WORK_EDIT + dkv_call_size(call) / DKV_BYTES_PER_WORK;
    if (p->count < count / FLAT_PARTS_MAX) p->count = count / FLAT_PARTS_MAX;
    while (p->n < n) {
        if (!takes(call, p, dkv_call_item(call, rest[p->n].at))) break;
    }
    if (p->n == n) p->cursor = 0;
    dkv_item *items = dkv_call_room(call, p->n, sizeof *items);
    for (size_t i = 0; items && i < p->n; i++) items[i] = dkv_call_item(call, rest[i].at);
    return items;
}

/* The p->n items of the answer, or NULL after a failure. A collection that has become compact
 * during a scan repeats no items. */
static dkv_item *next_part(dkv_call *call, part *p) {
    p->bytes_max = (uint64_t)dkv_pages_leaf_bytes(call->context->pages) << 10;
    bool is_whole = !dkv_call_is_large(call) || dkv_call_size(call) <= p->bytes_max;
    if (!dkv_has(call->context->feature_level, DKV_FEATURE_SHORT_SCANS)) {
        if (p->count < FORMER_ITEMS_MIN) p->count = FORMER_ITEMS_MIN;
    } else if (dkv_call_is_compact(call)) {
        is_whole = !p->cursor;
        p->count = ITEMS_MAX;
    } else {
        /* Python's collections promise that an iteration sees up to 1 MiB at one moment. */
        bool iterates = call->context->weight == DKV_WEIGHT_FIXED && p->count >= ITERATION_COUNT;
        is_whole &= !p->cursor && (iterates || p->count >= dkv_call_count(call));
    }
    if (call->has_failed) return NULL;
    if (is_whole) {
        *p = (part){.n = dkv_call_count_living(call)};
        return dkv_call_all(call);
    }
    if (skips_expired(call, p)) return part_of_living(call, p);
    if (p->count > ITEMS_MAX) p->count = ITEMS_MAX;
    return dkv_call_is_large(call) ? part_of_tree(call, p) : part_of_flat(call, p);
}

/* ---- the commands ---- */

static bool read_cursor(dkv_slice text, uint64_t *cursor) {
    while (text.len > 1 && text.data[0] == ' ') text = (dkv_slice){text.data + 1, text.len - 1};
    bool has_sign = text.len > 1 && (text.data[0] == '-' || text.data[0] == '+');
    uint64_t number = 0;
    for (size_t i = has_sign; i < text.len; i++) {
        unsigned digit = text.data[i] - (unsigned)'0';
        if (digit > 9 || number > (UINT64_MAX - digit) / 10) return false;
        number = number * 10 + digit;
    }
    *cursor = number;
    return true;
}

static bool read_options(dkv_call *call, dkv_slice *pattern, int64_t *count, bool *only_names) {
    for (size_t i = 3; i < call->n; i += 2) {
        for (; dkv_call_has(call, i, "novalues"); i++) {
            if (dkv_call_type(call) != DKV_TYPE_HASH)
                return dkv_fail(call, "ERR NOVALUES option can only be used in HSCAN");
            if (!dkv_call_needs(call, DKV_FEATURE_FIELD_ENDS, "NOVALUES")) return false;
            *only_names = true;
        }
        if (i == call->n) break;
        if (i + 1 == call->n) return dkv_fail_syntax(call);
        if (dkv_call_has(call, i, "match")) {
            *pattern = call->arg[i + 1];
        } else if (!dkv_call_has(call, i, "count") || !dkv_arg_integer(call, i + 1, count) ||
                   *count < 1) {
            return dkv_fail_syntax(call);
        }
    }
    return true;
}

static bool can_match(dkv_call *call, dkv_slice pattern, const dkv_item *items, size_t n) {
    uint64_t steps = 0;
    for (size_t i = 0; i < n; i++) steps += (uint64_t)pattern.len * (items[i].name.len + 1);
    call->work += n * DKV_WORK_ITEM + (steps <= MATCH_STEPS_MAX ? steps : 0);
    if (steps <= MATCH_STEPS_MAX) return true;
    return dkv_fail_limit(call,
                          "ERR the pattern is too long for this collection: 128 bytes always work");
}

/* Returns the number of answers. */
static size_t say_item(dkv_call *call, dkv_item item, bool only_name) {
    dkv_say_bytes(call, item.name);
    if (only_name) return 1;
    char score[32];
    if (dkv_call_type(call) == DKV_TYPE_SORTED_SET) {
        dkv_double_text(item.score, false, score);
        item.value = dkv_slice_of(score);
        call->work += DKV_WORK_SORT;
    }
    dkv_say_bytes(call, item.value);
    return 2;
}

void dkv_run_scan(dkv_call *call) {
    dkv_slice pattern = dkv_slice_of("*");
    uint64_t cursor = 0;
    int64_t count = DEFAULT_COUNT;
    bool only_names = call->command->type == DKV_TYPE_SET;
    if (!read_cursor(call->arg[2], &cursor)) dkv_fail(call, "ERR invalid cursor");
    if (!dkv_call_open(call) ||
        (dkv_call_count(call) && !read_options(call, &pattern, &count, &only_names)))
        return;
    part p = {.cursor = cursor, .count = (uint64_t)count};
    const dkv_item *items = next_part(call, &p);
    if (!items || !can_match(call, pattern, items, p.n)) return;
    char next[24];
    snprintf(next, sizeof next, "%" PRIu64, p.cursor);
    dkv_say_many(call, DKV_ANSWER_ARRAY, 2);
    dkv_say_bytes(call, dkv_slice_of(next));
    size_t place = dkv_say_many(call, DKV_ANSWER_ARRAY, 0), said = 0;
    for (size_t i = 0; i < p.n; i++) {
        if (dkv_glob_matches(pattern, items[i].name)) said += say_item(call, items[i], only_names);
    }
    dkv_say_count(call, place, said);
}

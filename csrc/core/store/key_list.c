#include "store/key_list.h"

#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "base/grow.h"
#include "base/hash.h"
#include "base/plant.h"

#define MAGIC 0x6B766B64u /* "dkvk" */
#define ENTRY_BYTES 15u   /* in a directory, before the name */
#define FEW_NAMES 16u     /* are sorted by insertion */
/* The last entry of a directory counts as a block. */
#define DIRECTORY_MAX \
    ((DKV_KEY_LIST_KEYS / DKV_KEY_LIST_BLOCK_KEYS + 1) * (ENTRY_BYTES + DKV_KEY_NAME_MAX))
#define BLOCK_MAX (DKV_KEY_LIST_BLOCK_KEYS * (4 + DKV_KEY_NAME_MAX))

bool dkv_key_list_decode(dkv_slice bytes, uint32_t offset, uint64_t seed, dkv_key_list *out) {
    const uint8_t *at = bytes.data;
    if (bytes.len < DKV_KEY_LIST_HEADER_BYTES || dkv_le32(at + 8) != MAGIC) return false;
    dkv_slice rest = {at + 8, DKV_KEY_LIST_HEADER_BYTES - 8};
    dkv_key_list list = {
        .len_bytes = dkv_le32(at + 12),
        .from = dkv_le32(at + 16),
        .to = dkv_le32(at + 20),
        .directory = {dkv_le64(at + 24), offset + DKV_KEY_LIST_HEADER_BYTES, dkv_le32(at + 32)}};
    if (dkv_le64(at) != dkv_checksum(rest, seed)) return false;
    if (list.from >= list.to || list.directory.len_bytes > DIRECTORY_MAX) return false;
    if (list.len_bytes < DKV_KEY_LIST_HEADER_BYTES + list.directory.len_bytes) return false;
    *out = list;
    return true;
}

/* ---- collecting and sorting ---- */

int dkv_names_add(dkv_names *names, uint8_t database, dkv_slice key) {
    int err = dkv_buf_reserve(&names->bytes, 3 + key.len);
    if (err) return err;
    uint8_t *to = names->bytes.data + names->bytes.len;
    dkv_put_le16(to, (uint16_t)(1 + key.len));
    to[2] = database;
    memcpy(to + 3, key.data, key.len);
    names->bytes.len += 3 + key.len;
    names->n++;
    return DKV_OK;
}

/* A name in dkv_names, with its length. */
typedef const uint8_t *stored_name;

static dkv_slice name_at(stored_name at) {
    return (dkv_slice){at + 2, dkv_le16(at)};
}

/* The number of equal bytes at the beginning, which is known to be at least `len`. */
static size_t shared_len(dkv_slice a, dkv_slice b, size_t len) {
    size_t most = a.len < b.len ? a.len : b.len;
    while (len + 8 <= most && memcmp(a.data + len, b.data + len, 8) == 0) len += 8;
    while (len < most && a.data[len] == b.data[len]) len++;
    return len;
}

/* 0 if the name ends before this byte. */
static unsigned digit(dkv_slice name, size_t depth) {
    return depth < name.len ? 1u + name.data[depth] : 0;
}

static void sort_few(stored_name *names, uint32_t n, size_t depth) {
    for (uint32_t i = 1; i < n; i++) {
        stored_name moved = names[i];
        uint32_t at = i;
        for (; at > 0; at--) {
            dkv_slice a = name_at(names[at - 1]), b = name_at(moved);
            size_t len = shared_len(a, b, depth);
            if (digit(a, len) <= digit(b, len)) break;
            names[at] = names[at - 1];
        }
        names[at] = moved;
    }
}

static size_t shared_by_all(const stored_name *names, uint32_t n, size_t depth) {
    dkv_slice shared = name_at(names[0]);
    for (uint32_t i = 1; i < n && shared.len > depth; i++) {
        shared.len = shared_len(shared, name_at(names[i]), depth);
    }
    return shared.len;
}

/* A radix sort of names whose first `depth` bytes are equal; with qsort, puts would be noticeably
 * slower. The loop takes the largest bucket, so the recursion is at most log2(n) deep. */
static void sort(stored_name *names, stored_name *spare, uint32_t n, size_t depth) {
    while (n > FEW_NAMES) {
        uint32_t ends[258] = {0}, largest = 1; /* at first: where each bucket begins */
        depth = shared_by_all(names, n, depth);
        for (uint32_t i = 0; i < n; i++) ends[digit(name_at(names[i]), depth) + 1]++;
        for (uint32_t d = 1; d <= 256; d++) {
            if (ends[d + 1] > ends[largest + 1]) largest = d;
        }
        for (uint32_t d = 0; d <= 256; d++) ends[d + 1] += ends[d];
        for (uint32_t i = 0; i < n; i++) spare[ends[digit(name_at(names[i]), depth)]++] = names[i];
        memcpy((void *)names, (const void *)spare, n * sizeof *names);
        depth++;
        for (uint32_t d = 1; d <= 256; d++) { /* the names in bucket 0 are equal */
            uint32_t len = ends[d] - ends[d - 1];
            if (d != largest && len > 1) sort(names + ends[d - 1], spare, len, depth);
        }
        n = ends[largest] - ends[largest - 1];
        names += ends[largest - 1];
    }
    sort_few(names, n, depth);
}

/* Fills `sorted`, which has room for twice as many names. Returns the number of different ones. */
static uint32_t sort_names(const dkv_names *names, stored_name *sorted) {
    uint32_t n = 0;
    stored_name at = names->bytes.data;
    for (uint32_t i = 0; i < names->n; i++, at += 2 + dkv_le16(at)) sorted[i] = at;
    sort(sorted, sorted + names->n, names->n, 0);
    for (uint32_t i = 0; i < names->n; i++) {
        if (!n || !dkv_slice_eq(name_at(sorted[n - 1]), name_at(sorted[i])))
            sorted[n++] = sorted[i];
    }
    return n;
}

/* ---- encoding ---- */

static uint8_t *put_number(uint8_t *to, size_t number) {
    if (number >= 128) *to++ = (uint8_t)(128 + number % 128);
    *to++ = (uint8_t)(number >= 128 ? number / 128 : number);
    return to;
}

/* These two return the end of what they have written. */
static uint8_t *put_block(uint8_t *to, const stored_name *names, uint32_t n) {
    dkv_slice before = {0};
    for (uint32_t i = 0; i < n; i++) {
        dkv_slice name = name_at(names[i]);
        size_t shared = shared_len(before, name, 0);
        to = put_number(put_number(to, shared), name.len - shared);
        memcpy(to, name.data + shared, name.len - shared);
        to += name.len - shared;
        before = name;
    }
    return to;
}

static uint8_t *put_entry(uint8_t *to, dkv_slice block, uint32_t n, dkv_slice name) {
    dkv_put_le64(to, dkv_checksum(block, 0));
    dkv_put_le32(to + 8, (uint32_t)block.len);
    to[12] = (uint8_t)n;
    dkv_put_le16(to + 13, (uint16_t)name.len);
    memcpy(to + ENTRY_BYTES, name.data, name.len);
    return to + ENTRY_BYTES + name.len;
}

static size_t directory_len(const stored_name *names, uint32_t n) {
    size_t len = n ? ENTRY_BYTES + name_at(names[n - 1]).len : 0;
    for (uint32_t i = 0; i < n; i += DKV_KEY_LIST_BLOCK_KEYS) {
        len += ENTRY_BYTES + name_at(names[i]).len;
    }
    return len;
}

/* Writes everything but the part of the segment and the first checksum. Returns the length. */
static uint32_t put_list(uint8_t *to, const stored_name *names, uint32_t n) {
    uint8_t *entry = to + DKV_KEY_LIST_HEADER_BYTES;
    dkv_slice directory = {entry, directory_len(names, n)};
    uint8_t *end = entry + directory.len;
    for (uint32_t i = 0; i < n; i += DKV_KEY_LIST_BLOCK_KEYS) {
        uint32_t count = n - i < DKV_KEY_LIST_BLOCK_KEYS ? n - i : DKV_KEY_LIST_BLOCK_KEYS;
        uint8_t *block = end;
        end = put_block(block, names + i, count);
        entry =
            put_entry(entry, (dkv_slice){block, (size_t)(end - block)}, count, name_at(names[i]));
    }
    if (n) put_entry(entry, (dkv_slice){end, 0}, 0, name_at(names[n - 1]));
    dkv_put_le32(to + 8, MAGIC);
    dkv_put_le32(to + 12, (uint32_t)(end - to));
    dkv_put_le64(to + 24, dkv_checksum(directory, 0));
    dkv_put_le32(to + 32, (uint32_t)directory.len);
    return (uint32_t)(end - to);
}

int dkv_key_list_encode(const dkv_names *names, uint32_t from, uint32_t to, uint64_t seed,
                        dkv_buf *out) {
    stored_name *sorted = (stored_name *)malloc((2 * (size_t)names->n + 1) * sizeof *sorted);
    if (!sorted) return DKV_ERR_NO_MEMORY;
    uint32_t n = sort_names(names, sorted);
    size_t blocks_max = names->bytes.len + 2 * (size_t)n;
    int err =
        dkv_buf_reserve(out, DKV_KEY_LIST_HEADER_BYTES + directory_len(sorted, n) + blocks_max);
    if (!err) {
        uint8_t *header = out->data + out->len;
        out->len += put_list(header, sorted, n);
        dkv_put_le32(header + 16, from);
        dkv_put_le32(header + 20, to);
        dkv_slice rest = {header + 8, DKV_KEY_LIST_HEADER_BYTES - 8};
        dkv_put_le64(header, dkv_checksum(rest, seed));
    }
    free((void *)sorted);
    return err;
}

/* ---- searching ---- */

/* 0 if the name has the prefix. Otherwise: whether it comes before or after all such names. */
static int compare(dkv_slice name, dkv_slice prefix) {
    int order = memcmp(name.data, prefix.data, name.len < prefix.len ? name.len : prefix.len);
    return order == 0 && name.len < prefix.len ? -1 : order;
}

static bool is_intact(const uint8_t *bytes, dkv_key_piece piece) {
    return dkv_checksum((dkv_slice){bytes, piece.len_bytes}, 0) == piece.checksum;
}

int dkv_key_directory_search(const uint8_t *bytes, dkv_key_piece piece,
                             const dkv_key_query *query) {
    if (!is_intact(bytes, piece)) return DKV_ERR_DATA_LOSS;
    dkv_key_piece block = {.offset = piece.offset + piece.len_bytes}; /* of the entry before */
    uint32_t matches = 0;
    for (size_t at = 0; at < piece.len_bytes;) {
        const uint8_t *entry = bytes + at;
        if (at + ENTRY_BYTES > piece.len_bytes) return DKV_ERR_DATA_LOSS;
        dkv_slice name = name_at(entry + 13);
        at += ENTRY_BYTES + name.len;
        if (at > piece.len_bytes || dkv_le32(entry + 8) > BLOCK_MAX) return DKV_ERR_DATA_LOSS;
        int order = compare(name, query->prefix);
        bool is_wanted =
            block.len_bytes && order >= 0 && (matches || !DKV_PLANTED(SKIP_FIRST_BLOCK));
        int err = is_wanted ? query->block(query->user, block, order == 0 ? matches : 0) : DKV_OK;
        if (err || order > 0) return err;
        block =
            (dkv_key_piece){dkv_le64(entry), block.offset + block.len_bytes, dkv_le32(entry + 8)};
        matches = order == 0 ? entry[12] : 0;
    }
    return DKV_OK;
}

/* False if the bytes end before the number does. */
static bool take_number(const uint8_t **at, const uint8_t *end, size_t *out) {
    if (*at == end) return false;
    *out = *(*at)++;
    if (*out < 128) return true;
    if (*at == end) return false;
    *out = *out - 128 + 128 * (size_t) * (*at)++;
    return true;
}

int dkv_key_block_search(const uint8_t *bytes, dkv_key_piece piece, const dkv_key_query *query) {
    if (!is_intact(bytes, piece)) return DKV_ERR_DATA_LOSS;
    const uint8_t *end = bytes + piece.len_bytes;
    uint8_t text[DKV_KEY_NAME_MAX];
    dkv_slice name = {text, 0};
    while (bytes < end) {
        size_t shared, rest;
        bool is_valid = take_number(&bytes, end, &shared) && take_number(&bytes, end, &rest) &&
                        shared <= name.len && shared + rest <= DKV_KEY_NAME_MAX &&
                        rest <= (size_t)(end - bytes);
        if (!is_valid) return DKV_ERR_DATA_LOSS;
        memcpy(text + shared, bytes, rest);
        bytes += rest;
        name.len = shared + rest;
        int order = compare(name, query->prefix);
        if (order > 0) break;
        if (order == 0) query->name(query->user, name);
    }
    return DKV_OK;
}

void dkv_names_search(const dkv_names *names, const dkv_key_query *query) {
    stored_name at = names->bytes.data;
    for (uint32_t i = 0; i < names->n; i++, at += 2 + dkv_le16(at)) {
        if (compare(name_at(at), query->prefix) == 0) query->name(query->user, name_at(at));
    }
}

/* ---- the lists of a segment ---- */

uint32_t dkv_key_list_extends(const dkv_key_list *list, uint32_t to) {
    bool follows = list->from <= to || DKV_PLANTED(IGNORE_MISSING_LIST);
    return follows && list->to > to ? list->to : to;
}

void dkv_key_lists_add(dkv_key_lists *lists, const dkv_key_list *list) {
    if (list->from == 0) dkv_key_lists_clear(lists);
    if (dkv_key_list_extends(list, lists->to) == lists->to) return;
    dkv_key_directory *all = dkv_grow(lists->directories, lists->n, &lists->cap, sizeof *all);
    if (!all) return;
    lists->directories = all;
    if (list->directory.len_bytes)
        all[lists->n++] = (dkv_key_directory){list->directory, list->from, list->to};
    lists->to = list->to;
}

#include "wire/table.h"

#include <assert.h>
#include <string.h>

#include "base/err.h"
#include "wire/frame.h"

#define PARTS_MAX 16u /* more than one item can have */

/* With a call for each field, an APPLY would take a third more instructions. */
#define INLINED inline __attribute__((always_inline))
#define NOT_INLINED __attribute__((noinline))

#define IN dkv_version
const dkv_field dkv_version_fields[] = {FIELD(1, FIXED, hlc), FIELD(2, FIXED, origin), {0}};
#undef IN

/* ---- members ---- */

static inline uint64_t load(const void *member, unsigned size) {
    if (size == 1) return *(const uint8_t *)member;
    if (size == 8) return *(const uint64_t *)member;
    return size == 4 ? *(const uint32_t *)member : *(const uint16_t *)member;
}

/* False if the number does not fit. */
static inline bool store(void *member, unsigned size, uint64_t number) {
    switch (size) {
    case 1: *(uint8_t *)member = (uint8_t)number; return number <= UINT8_MAX;
    case 2: *(uint16_t *)member = (uint16_t)number; return number <= UINT16_MAX;
    case 4: *(uint32_t *)member = (uint32_t)number; return number <= UINT32_MAX;
    default: *(uint64_t *)member = number; return true;
    }
}

/* Protobuf sends 0, -1, 1, -2, ... as 0, 1, 2, 3, ... */
static inline uint64_t load_signed(const void *member, unsigned size) {
    int64_t number = size == 8 ? *(const int64_t *)member : *(const int32_t *)member;
    return (uint64_t)number << 1 ^ (number < 0 ? UINT64_MAX : 0);
}

static bool store_signed(void *member, unsigned size, uint64_t number) {
    store(member, size, number >> 1 ^ (number & 1 ? UINT64_MAX : 0));
    return size == 8 || number <= UINT32_MAX;
}

/* The length of an array, or the selector of a choice. */
static inline uint32_t other_of(const dkv_field *f, const uint8_t *item) {
    return (uint32_t)load(item + f->other, sizeof(uint32_t));
}

static uint64_t element_of(const dkv_field *f, const uint8_t *item, size_t i) {
    const uint8_t *all;
    memcpy(&all, item + f->offset, sizeof all);
    return load(all + i * f->size, f->size);
}

/* ---- measuring ---- */

/* The lengths of an item's inner messages and arrays, in the order in which they are written. */
typedef struct lengths {
    size_t all[PARTS_MAX];
    unsigned n;
} lengths;

static size_t bytes_len(const dkv_field *f, size_t len) {
    return dkv_wire_varint_len(f->key) + dkv_wire_varint_len(len) + len;
}

static bool is_sent_empty(const dkv_field *f) {
    return f->kind == DKV_FIELD_CHOICE || f->kind == DKV_FIELD_INNER;
}

static size_t table_len(const dkv_field *f, const uint8_t *item, lengths *parts);

/* Of an array or a message. */
static NOT_INLINED size_t content_len(const dkv_field *f, const uint8_t *item, lengths *parts) {
    const void *member = item + f->offset;
    if (f->fields) return table_len(f->fields, member, parts);
    if (f->kind == DKV_FIELD_INNER) {
        const dkv_inner *inner = member;
        return inner->fields ? table_len(inner->fields, inner->from, parts)
                             : protobuf_c_message_get_packed_size(inner->from);
    }
    size_t len = 0, n = other_of(f, item);
    if (f->kind == DKV_FIELD_FIXEDS) return 8 * n;
    for (size_t i = 0; i < n; i++) len += dkv_wire_varint_len(element_of(f, item, i));
    return len;
}

/* 0: the field is not sent. */
static INLINED size_t field_len(const dkv_field *f, const uint8_t *item, lengths *parts,
                                bool is_body) {
    const void *member = item + f->offset;
    uint64_t number;
    size_t len = 0;
    switch ((dkv_field_kind)f->kind) {
    case DKV_FIELD_FLAG: number = *(const bool *)member; break;
    case DKV_FIELD_NUMBER: number = load(member, f->size); break;
    case DKV_FIELD_SIGNED:
    case DKV_FIELD_ERR: number = load_signed(member, f->size); break;
    case DKV_FIELD_FIXED: return load(member, 8) ? dkv_wire_varint_len(f->key) + 8 : 0;
    case DKV_FIELD_SLICE:
        len = ((const dkv_slice *)member)->len;
        return len || is_body ? bytes_len(f, len) : 0;
    case DKV_FIELD_NAMES: {
        const dkv_node_names *names = member;
        for (unsigned i = 0; i < names->n; i++) len += bytes_len(f, names->ids[i].len);
        return len;
    }
    default: {
        if (f->kind == DKV_FIELD_CHOICE && other_of(f, item) != f->max) return 0;
        unsigned at = parts->n++;
        assert(at < PARTS_MAX);
        parts->all[at] = len = content_len(f, item, parts);
        if (len || is_body || is_sent_empty(f)) return bytes_len(f, len);
        parts->n = at + 1; /* put_field does not visit what is inside */
        return 0;
    }
    }
    return number ? dkv_wire_varint_len(f->key) + dkv_wire_varint_len(number) : 0;
}

static size_t table_len(const dkv_field *f, const uint8_t *item, lengths *parts) {
    size_t len = 0;
    for (; f->number; f++) len += field_len(f, item, parts, false);
    return len;
}

unsigned dkv_table_level(const dkv_field *f, const void *item) {
    unsigned level = 0;
    for (; f->number; f++) {
        if (!field_len(f, item, &(lengths){0}, false)) continue;
        const uint8_t *member = (const uint8_t *)item + f->offset;
        unsigned inside = f->fields ? dkv_table_level(f->fields, member) : 0;
        if (f->level > level) level = f->level;
        if (inside > level) level = inside;
    }
    return level;
}

/* ---- encoding ---- */

static uint8_t *put_head(uint8_t *to, const dkv_field *f, uint64_t number) {
    return dkv_wire_put_varint(dkv_wire_put_varint(to, f->key), number);
}

static uint8_t *put_fixed(uint8_t *to, uint64_t number) {
    dkv_put_le64(to, number);
    return to + 8;
}

static uint8_t *put_slice(uint8_t *to, const dkv_field *f, dkv_slice from) {
    to = put_head(to, f, from.len);
    if (from.len) memcpy(to, from.data, from.len);
    return to + from.len;
}

/* `next` walks through the lengths that measuring has found. */
static uint8_t *put_table(uint8_t *to, const dkv_field *f, const uint8_t *item,
                          const size_t **next);

static NOT_INLINED uint8_t *put_content(uint8_t *to, const dkv_field *f, const uint8_t *item,
                                        size_t len, const size_t **next) {
    const void *member = item + f->offset;
    if (f->fields) return put_table(to, f->fields, member, next);
    if (f->kind == DKV_FIELD_INNER) {
        const dkv_inner *inner = member;
        return inner->fields ? put_table(to, inner->fields, inner->from, next)
                             : dkv_wire_pack(inner->from, len, to);
    }
    for (size_t i = 0, n = other_of(f, item); i < n; i++) {
        uint64_t number = element_of(f, item, i);
        to = f->kind == DKV_FIELD_FIXEDS ? put_fixed(to, number) : dkv_wire_put_varint(to, number);
    }
    return to;
}

static INLINED uint8_t *put_field(uint8_t *to, const dkv_field *f, const uint8_t *item,
                                  const size_t **next, bool is_body) {
    const void *member = item + f->offset;
    uint64_t number;
    switch ((dkv_field_kind)f->kind) {
    case DKV_FIELD_FLAG: number = *(const bool *)member; break;
    case DKV_FIELD_NUMBER: number = load(member, f->size); break;
    case DKV_FIELD_SIGNED:
    case DKV_FIELD_ERR: number = load_signed(member, f->size); break;
    case DKV_FIELD_FIXED:
        number = load(member, 8);
        return number ? put_fixed(dkv_wire_put_varint(to, f->key), number) : to;
    case DKV_FIELD_SLICE: {
        const dkv_slice *bytes = member;
        return bytes->len || is_body ? put_slice(to, f, *bytes) : to;
    }
    case DKV_FIELD_NAMES: {
        const dkv_node_names *names = member;
        for (unsigned i = 0; i < names->n; i++) to = put_slice(to, f, names->ids[i]);
        return to;
    }
    default: {
        if (f->kind == DKV_FIELD_CHOICE && other_of(f, item) != f->max) return to;
        /* NOLINTNEXTLINE(clang-analyzer-core.uninitialized.Assign): field_len has set it */
        size_t len = *(*next)++;
        if (!len && !is_body && !is_sent_empty(f)) return to;
        return put_content(put_head(to, f, len), f, item, len, next);
    }
    }
    return number ? put_head(to, f, number) : to;
}

static uint8_t *put_table(uint8_t *to, const dkv_field *f, const uint8_t *item,
                          const size_t **next) {
    for (; f->number; f++) to = put_field(to, f, item, next, false);
    return to;
}

int dkv_table_append(dkv_buf *out, const dkv_field *fields, const dkv_field *body,
                     const void *item) {
    lengths parts;
    parts.n = 0;
    size_t len = 0;
    const dkv_field *after_body = fields;
    for (; body && after_body->number && after_body->number < body->number; after_body++)
        len += field_len(after_body, item, &parts, false);
    if (body) len += field_len(body, item, &parts, true);
    len += table_len(after_body, item, &parts);
    int err = dkv_buf_reserve(out, 1 + dkv_wire_varint_len(len) + len);
    if (err) return err;

    const size_t *next = parts.all;
    uint8_t *to = out->data + out->len;
    *to++ = 1u << 3 | DKV_WIRE_BYTES;
    to = dkv_wire_put_varint(to, len);
    for (; fields < after_body; fields++) to = put_field(to, fields, item, &next, false);
    if (body) to = put_field(to, body, item, &next, true);
    out->len = (size_t)(put_table(to, after_body, item, &next) - out->data);
    return DKV_OK;
}

/* ---- decoding ---- */

/* Takes a number as encoders write it: protobuf-c refuses some that are padded with zeros. */
static bool take_number(dkv_slice *from, uint64_t *number) {
    const uint8_t *first = from->data;
    if (!dkv_wire_take_varint(from, number)) return false;
    ptrdiff_t len = from->data - first;
    return len == 1 || (len < 10 ? from->data[-1] != 0 : from->data[-1] == 1);
}

static bool take_bytes(dkv_slice *from, uint64_t len, dkv_slice *out) {
    if (len > from->len) return false;
    *out = (dkv_slice){from->data, (size_t)len};
    from->data += len;
    from->len -= (size_t)len;
    return true;
}

static bool take_fixed(dkv_slice *from, uint64_t *number) {
    dkv_slice bytes;
    if (!take_bytes(from, 8, &bytes)) return false;
    *number = dkv_le64(bytes.data);
    return true;
}

static bool is_within(const dkv_field *f, uint64_t number) {
    return !f->max || number <= f->max;
}

static bool add_name(dkv_node_names *names, dkv_slice name) {
    if (names->n == DKV_REPLICAS_MAX || !dkv_table_is_name(name)) return false;
    names->ids[names->n++] = name;
    return true;
}

static bool set_array(const dkv_field *f, dkv_slice from, uint8_t *item, dkv_wire_arena *arena) {
    bool is_fixed = f->kind == DKV_FIELD_FIXEDS;
    size_t n = is_fixed ? from.len / 8 : 0;
    for (size_t i = 0; !is_fixed && i < from.len; i++) n += from.data[i] < 0x80; /* last bytes */
    if (!n || !is_within(f, n)) return false;
    uint8_t *all = arena->allocator.alloc(arena, n * f->size);
    if (!all) return false;
    for (size_t i = 0; i < n; i++) {
        uint64_t number;
        bool is_taken = is_fixed ? take_fixed(&from, &number) : take_number(&from, &number);
        if (!is_taken || !store(all + i * f->size, f->size, number)) return false;
    }
    memcpy(item + f->offset, &all, sizeof all);
    return !from.len && store(item + f->other, sizeof(uint32_t), n);
}

/* Takes the value of a field from the front of `from`. */
static inline bool take_value(const dkv_field *f, dkv_slice *from, uint8_t *item,
                              dkv_wire_arena *arena) {
    void *member = item + f->offset;
    uint64_t number;
    dkv_slice bytes;
    if (f->kind == DKV_FIELD_FIXED) return take_fixed(from, member);
    if (!take_number(from, &number)) return false;
    switch ((dkv_field_kind)f->kind) {
    case DKV_FIELD_FLAG: *(bool *)member = number != 0; return true;
    case DKV_FIELD_NUMBER: return store(member, f->size, number) && is_within(f, number);
    case DKV_FIELD_SIGNED: return store_signed(member, f->size, number);
    case DKV_FIELD_ERR:
        return store_signed(member, f->size, number) && dkv_err_name(*(int *)member)[0] != '?';
    default: break;
    }
    if (!take_bytes(from, number, &bytes)) return false;
    switch ((dkv_field_kind)f->kind) {
    case DKV_FIELD_SLICE: *(dkv_slice *)member = bytes; return is_within(f, bytes.len);
    case DKV_FIELD_NAMES: return add_name(member, bytes);
    case DKV_FIELD_INNER: ((dkv_inner *)member)->bytes = bytes; return true;
    case DKV_FIELD_PART: return dkv_table_decode(f->fields, NULL, bytes, member, arena);
    case DKV_FIELD_CHOICE:
        return !other_of(f, item) && store(item + f->other, sizeof(uint32_t), f->max) &&
               dkv_table_decode(f->fields, NULL, bytes, member, arena);
    default: return set_array(f, bytes, item, arena);
    }
}

/* Encoders write fields in the order of their numbers, and each field once, so the search never
 * turns back. */
bool dkv_table_decode(const dkv_field *fields, const dkv_field *body, dkv_slice bytes, void *item,
                      dkv_wire_arena *arena) {
    uint64_t key;
    while (bytes.len) {
        if (!take_number(&bytes, &key)) return false;
        const dkv_field *f = body;
        if (body && key == body->key) {
            body = NULL;
        } else {
            while (fields->number && fields->key != key) fields++;
            if (!fields->number) return false;
            f = fields;
            if (f->kind != DKV_FIELD_NAMES) fields++;
        }
        if (!take_value(f, &bytes, item, arena)) return false;
    }
    return true;
}

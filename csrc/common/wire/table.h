/* Encodes and decodes protobuf messages by tables. A table has one row for each field, which says
 * where the value is in a struct:
 *
 *     #define IN dkv_position
 *     static const dkv_field position[] = {FIELD(1, FIXED, run), FIELD(2, NUMBER, end), {0}};
 *
 * The rows are in the order of their numbers. The bytes are the same as protobuf-c's, but this
 * takes a fraction of its time, and decoding does not copy the values.
 *
 * Decoding gives up at anything unusual: an unknown field, a field twice or out of order, or a
 * number padded with zeros. The caller then lets protobuf-c judge the bytes, so the two cannot
 * disagree. It also gives up at a value above the row's `max`. For clients, protobuf-c and parts.c
 * then decide. In the rows of peer.proto, `max` is the protocol's limit, and the message is
 * refused.
 *
 * Only the files of wire/ use this header. */
#ifndef DKV_WIRE_TABLE_H
#define DKV_WIRE_TABLE_H

#include <stddef.h>
#include <string.h>

#include "model/request.h"
#include "wire/arena.h"

/* The type in the .proto file, and that of the member. Zero and empty values are not sent. */
typedef enum dkv_field_kind {
    DKV_FIELD_FLAG,    /* bool */
    DKV_FIELD_NUMBER,  /* uint32, uint64 or an enum: any unsigned integer or enum */
    DKV_FIELD_SIGNED,  /* sint32 or sint64: a signed integer of that size */
    DKV_FIELD_ERR,     /* sint32: an int that is 0 or a code of base/err.h */
    DKV_FIELD_FIXED,   /* fixed64: a uint64_t */
    DKV_FIELD_SLICE,   /* bytes or string: a dkv_slice */
    DKV_FIELD_NAMES,   /* repeated string: a dkv_node_names */
    DKV_FIELD_NUMBERS, /* repeated NUMBER: a pointer, see ARRAY */
    DKV_FIELD_FIXEDS,  /* repeated FIXED: likewise */
    DKV_FIELD_PART,    /* a message: a struct that `fields` describes */
    DKV_FIELD_CHOICE,  /* likewise, but another member says whether it is sent, see CHOICE */
    DKV_FIELD_INNER,   /* a message that is always sent: a dkv_inner */
} dkv_field_kind;

typedef struct dkv_field {
    uint8_t kind;    /* a dkv_field_kind */
    uint8_t number;  /* 0 ends a table */
    uint16_t key;    /* the bytes before the value: number << 3 | wire type */
    uint16_t offset; /* of the member */
    uint16_t size;   /* of the member, or of one element of an array */
    uint16_t other;  /* the offset of a uint32_t or an enum: an array's length, or the selector */
    uint8_t level;   /* the feature level that a receiver needs if the field is sent; 0: any */
    uint32_t max;    /* the largest number or length that is decoded; 0: all that fit. Of a
                        CHOICE: the value of the selector */
    const struct dkv_field *fields;
} dkv_field;

/* A message that the caller can encode and decode in more than one way. */
typedef struct dkv_inner {
    const dkv_field *fields; /* encoding: describes `from`; NULL: that is a ProtobufCMessage */
    const void *from;
    dkv_slice bytes; /* decoding sets only this */
} dkv_inner;

/* Whether this can be the name of a node or a cluster. protobuf-c would end it at a NUL. */
static inline bool dkv_table_is_name(dkv_slice name) {
    return name.len >= 1 && name.len <= DKV_NAME_MAX && !memchr(name.data, 0, name.len);
}

/* ---- rows ---- */

#define DKV_FIELD_WIRE_TYPE(kind) ((kind) < DKV_FIELD_FIXED ? 0 : (kind) == DKV_FIELD_FIXED ? 1 : 2)
#define DKV_ROW(number_, kind_, member, size_, ...)                                               \
    {                                                                                             \
        .kind = (kind_), .number = (number_), .key = (number_) << 3 | DKV_FIELD_WIRE_TYPE(kind_), \
        .offset = offsetof(IN, member), .size = (size_), __VA_ARGS__                              \
    }

/* `member` is in the struct that the macro IN names. `.max`, `.level` or `.fields` may follow. */
#define FIELD(number, kind, member, ...) \
    DKV_ROW(number, DKV_FIELD_##kind, member, sizeof(((IN *)0)->member), __VA_ARGS__)

#define VERSION(number, member, ...) \
    FIELD(number, PART, member, .fields = dkv_version_fields, __VA_ARGS__)

/* The offset for `other`. It does not compile unless the member has four bytes. */
#define DKV_OTHER(member) \
    (offsetof(IN, member) + 0 * sizeof(char[sizeof(((IN *)0)->member) == 4 ? 1 : -1]))

/* `member` points to as many numbers as the member `length` says. */
#define ARRAY(number, kind, member, length, ...)                          \
    DKV_ROW(number, DKV_FIELD_##kind, member, sizeof(*((IN *)0)->member), \
            .other = DKV_OTHER(length), __VA_ARGS__)

/* A message that is sent, even if it is empty, when the member `selector` has this value. */
#define CHOICE(number, member, table, selector, value) \
    FIELD(number, CHOICE, member, .fields = (table), .other = DKV_OTHER(selector), .max = (value))

extern const dkv_field dkv_version_fields[];

/* ---- items ----
 *
 * `body` may be NULL. Otherwise it is one more row, for the field of a large oneof that `item` has.
 * That field is sent even if it is empty. */

/* Appends `item` to a batch (frame.h). NO_MEMORY leaves `out` unchanged. */
int dkv_table_append(dkv_buf *out, const dkv_field *fields, const dkv_field *body,
                     const void *item);

/* Sets the members of `item` whose fields occur; they must be zero before. Slices borrow from
 * `bytes`. Arrays borrow from `arena`, which may be NULL if the tables have none. Returns false if
 * it gives up, and may then have changed `item`. */
bool dkv_table_decode(const dkv_field *fields, const dkv_field *body, dkv_slice bytes, void *item,
                      dkv_wire_arena *arena);

/* The highest feature level among the fields that would be sent, or 0. */
unsigned dkv_table_level(const dkv_field *fields, const void *item);

#endif

/* Encoding and decoding of batches. Every batch in proto/ is a message whose field 1 repeats its
 * items. So a batch can be built item by item, batches can be concatenated, and decoding needs the
 * memory of only one item at a time. */
#ifndef DKV_WIRE_FRAME_H
#define DKV_WIRE_FRAME_H

#include <protobuf-c/protobuf-c.h>

#include "base/bytes.h"
#include "wire/arena.h"

#define DKV_WIRE_BYTES 2u /* protobuf's wire type of strings, byte strings and messages */

#define DKV_WIRE_CHUNK 4096u          /* stack bytes for one decoded item ... */
#define DKV_WIRE_ITEM_MEMORY 4194304u /* ... plus at most this many from malloc */
#define DKV_WIRE_MAP_MEMORY 33554432u /* ... or this many for a cluster map */

/* Encodes the message, whose encoded size is known, at `to`. Returns the end. */
uint8_t *dkv_wire_pack(const ProtobufCMessage *message, size_t size, uint8_t *to);

/* Appends a batch that contains only `item`. NO_MEMORY leaves `out` unchanged. */
int dkv_wire_append_item(dkv_buf *out, const ProtobufCMessage *item);

/* Appends the encoded message. NO_MEMORY leaves `out` unchanged. */
int dkv_wire_append(dkv_buf *out, const ProtobufCMessage *message);

/* Passes the items of a batch one by one to `direct` (wire/table.h). If this returns false,
 * decodes the item and passes it to `each`, which returns 0 or an error to stop with. Sets *epoch
 * if the batch contains one, and ignores its other fields. PROTOCOL, NO_MEMORY. */
int dkv_wire_each_item(dkv_slice batch, bool (*direct)(void *user, dkv_slice item),
                       const ProtobufCMessageDescriptor *type,
                       int (*each)(void *user, const ProtobufCMessage *item), void *user,
                       uint64_t *epoch);

/* Writes a number as protobuf's varint. Returns its end. */
static inline uint8_t *dkv_wire_put_varint(uint8_t *to, uint64_t value) {
    for (; value >= 0x80; value >>= 7) *to++ = (uint8_t)(value | 0x80);
    *to++ = (uint8_t)value;
    return to;
}

static inline size_t dkv_wire_varint_len(uint64_t value) {
    size_t len = 1;
    for (; value >= 0x80; value >>= 7) len++;
    return len;
}

/* Removes a varint from the front of `from`. False if there is none. */
static inline bool dkv_wire_take_varint(dkv_slice *from, uint64_t *value) {
    *value = 0;
    for (unsigned i = 0; i < 10 && i < from->len; i++) {
        *value |= (uint64_t)(from->data[i] & 0x7F) << (7 * i);
        if (from->data[i] & 0x80) continue;
        from->data += i + 1;
        from->len -= i + 1;
        return true;
    }
    return false;
}

/* Removes the next field from the front of a message, which must not be empty. Sets *key to (number
 * << 3 | wire type) and *content to the field's bytes, or to nothing if the field is a varint.
 * PROTOCOL. */
int dkv_wire_take_field(dkv_slice *from, uint64_t *key, dkv_slice *content);

/* Decodes one message into the arena. PROTOCOL, NO_MEMORY. */
int dkv_wire_unpack(dkv_wire_arena *arena, const ProtobufCMessageDescriptor *type, dkv_slice bytes,
                    ProtobufCMessage **out);

#endif

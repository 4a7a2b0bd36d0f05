/* Batches with one item, for the tests of wire/. */
#ifndef DKV_TESTS_WIRE_ITEMS_H
#define DKV_TESTS_WIRE_ITEMS_H

#include "check.h"
#include "wire/frame.h"

/* The content of a batch's only item. */
static inline dkv_slice only_item(const dkv_buf *batch) {
    size_t at = 1; /* after the key; then comes the length */
    while (batch->data[at] & 0x80) at++;
    return (dkv_slice){batch->data + at + 1, batch->len - at - 1};
}

/* protobuf-c reads the item, and packs it to the same bytes. */
static inline void check_like_protobuf(const dkv_buf *batch,
                                       const ProtobufCMessageDescriptor *type) {
    dkv_slice item = only_item(batch);
    ProtobufCMessage *message = protobuf_c_message_unpack(type, NULL, item.len, item.data);
    CHECK(message != NULL);
    CHECK(protobuf_c_message_get_packed_size(message) == item.len);
    uint8_t *packed = malloc(item.len + 1);
    protobuf_c_message_pack(message, packed);
    CHECK(memcmp(packed, item.data, item.len) == 0);
    free(packed);
    protobuf_c_message_free_unpacked(message, NULL);
}

#endif

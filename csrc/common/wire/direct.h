/* Encodes and decodes the most frequent items directly: requests to get and put, their successful
 * replies, forwarded commands with their answers, and what replicas send each other for a write or
 * a read. This takes a fraction of the time that protobuf-c needs, and decoding does not copy the
 * values. The bytes are the same as protobuf-c's.
 *
 * Decoding gives up when an item contains anything unusual, such as an unknown field, a field
 * twice or in an unusual order, or a value outside its limits. protobuf-c then decodes the item and
 * decides whether it is valid. So these functions need no errors and cannot disagree with
 * protobuf-c. */
#ifndef DKV_WIRE_DIRECT_H
#define DKV_WIRE_DIRECT_H

#include "model/message.h"

/* Append an item to a batch. Return false if the item is not one of the frequent ones, or if there
 * is no memory: then `out` is unchanged. */
bool dkv_direct_put_request(dkv_buf *out, uint64_t id, const dkv_request *request);
bool dkv_direct_put_reply(dkv_buf *out, uint64_t id, dkv_op op, const dkv_reply *reply);
bool dkv_direct_put_message(dkv_buf *out, const dkv_message *message);

/* Decode an item. The results borrow from it. Return false if protobuf-c has to decode it. */
bool dkv_direct_get_request(dkv_slice item, uint64_t *id, dkv_request *out);
bool dkv_direct_get_reply(dkv_slice item, uint64_t *id, dkv_reply *out);
bool dkv_direct_get_message(dkv_slice item, dkv_message *out);

#endif

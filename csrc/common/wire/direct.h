/* Encodes and decodes the most frequent items of clients by tables (table.h): requests to get and
 * put, and their successful replies. protobuf-c handles all others, and everything unusual. So
 * these functions need no errors. */
#ifndef DKV_WIRE_DIRECT_H
#define DKV_WIRE_DIRECT_H

#include "model/request.h"

/* Append an item to a batch. Return false if the item is not one of the frequent ones, or if there
 * is no memory: then `out` is unchanged. */
bool dkv_direct_put_request(dkv_buf *out, uint64_t id, const dkv_request *request);
bool dkv_direct_put_reply(dkv_buf *out, uint64_t id, dkv_op op, const dkv_reply *reply);

/* Decode an item. The results borrow from it. Return false if protobuf-c has to decode it. */
bool dkv_direct_get_request(dkv_slice item, uint64_t *id, dkv_request *out);
bool dkv_direct_get_reply(dkv_slice item, uint64_t *id, dkv_reply *out);

#endif

/* Encodes the structs of model/ as the protobuf messages of proto/ and decodes them.
 * Tables (table.h) do that for the messages between nodes and for the most frequent items of
 * clients, and protobuf-c for the rest.
 *
 * Encoding appends a complete batch of one item to a buffer. Batches may be concatenated, because
 * protobuf merges repeated fields. NO_MEMORY leaves the buffer unchanged. Decoding calls a function
 * once per item; the item borrows from the input or from an arena and is valid only during the
 * call.
 *
 * Validity when decoding:
 * 1. Bytes that are not valid protobuf give PROTOCOL, and so does an item that would need more than
 *    4 MiB of memory. An unusual message between nodes is decoded twice, and may take that much
 *    each time. Items before the invalid one may have been delivered.
 * 2. Messages between nodes and replies must respect every limit of model/ (lengths, enumerations,
 *    error codes, required parts), else they give PROTOCOL: their sender has checked them.
 * 3. Client requests are delivered unchecked, with any lengths and numbers; an unknown body gives
 *    the operation 0. The receiver calls dkv_request_check and answers a bad request by its id, so
 *    one bad request does not end the session.
 * 4. A field that this build does not know is never dropped from data. It gives PROTOCOL in a
 *    message between nodes, except in HELLO, with which the nodes tell each other what they know.
 *    In a client's write it sets dkv_request.local.unknown. Batches, gets and replies may have such
 *    fields, so that clients can stay old. */
#ifndef DKV_WIRE_WIRE_H
#define DKV_WIRE_WIRE_H

#include "base/bytes.h"
#include "model/message.h"
#include "model/request.h"
#include "ring/cluster_map.h"
#include "ring/map_mark.h"

/* ---- node to node: peer.proto ---- */

/* A FORWARD_REPLY does not say whether it answers a put or a delete; the receiver knows this from
 * its request. */
int dkv_wire_put_message(dkv_buf *out, const dkv_message *message);
int dkv_wire_each_message(dkv_slice batch, void (*each)(void *user, const dkv_message *message),
                          void *user);

/* The feature level that a build needs to know the kind of the message, and the fields that it has
 * on the wire. A new value of an old field can need a higher one. */
unsigned dkv_wire_message_level(const dkv_message *message);

/* Says why dkv_wire_each_message has refused a batch, in `why` (DKV_DETAIL_MAX bytes). */
void dkv_wire_explain_messages(dkv_slice batch, char *why);

/* ---- client session: dkv.proto ---- */

int dkv_wire_put_request(dkv_buf *out, uint64_t id, const dkv_request *request);
int dkv_wire_each_request(dkv_slice batch,
                          void (*each)(void *user, uint64_t id, const dkv_request *request),
                          void *user);

/* `op` is the operation of the request. */
int dkv_wire_put_reply(dkv_buf *out, uint64_t id, dkv_op op, const dkv_reply *reply);
int dkv_wire_each_reply(dkv_slice batch,
                        void (*each)(void *user, uint64_t id, const dkv_reply *reply), void *user,
                        uint64_t *epoch);

/* ---- batches as bytes ---- */

/* The length of the first `items` items of a batch, or of the whole batch if it has fewer items or
 * is damaged. Cutting there gives two valid batches. */
size_t dkv_wire_cut(dkv_slice batch, size_t items);

/* ---- lanes: MessageBatch.lane and RequestBatch.lane ---- */

#define DKV_WIRE_LARGE 65536u /* larger items travel on the large lane of a pair */

/* Appends a batch without items that announces `lane` (not 0). */
int dkv_wire_put_lane(dkv_buf *out, uint64_t lane);

/* The lane that a batch announces, or 0. */
uint64_t dkv_wire_get_lane(dkv_slice batch);

/* The same for RequestBatch.cluster_id. */
int dkv_wire_put_cluster_id(dkv_buf *out, uint64_t cluster_id);
uint64_t dkv_wire_get_cluster_id(dkv_slice batch);

/* The same for the field cluster_id of unary requests, such as MapRequest. */
int dkv_wire_put_call_cluster_id(dkv_buf *out, uint64_t cluster_id);
uint64_t dkv_wire_get_call_cluster_id(dkv_slice request);

/* The same for the fields map_epoch and map_members of a RequestBatch or a unary request. */
int dkv_wire_put_map_mark(dkv_buf *out, dkv_map_mark mark);
dkv_map_mark dkv_wire_get_map_mark(dkv_slice bytes);

/* Appends ReplyBatch.epoch. */
int dkv_wire_put_epoch(dkv_buf *out, uint64_t epoch);

/* ---- client, unary: PutRequest, PutReply and so on ---- */

/* `request` borrows from `bytes` and *scratch. The caller frees *scratch with free(). */
int dkv_wire_get_unary_request(dkv_slice bytes, dkv_op op, dkv_request *request, void **scratch);
int dkv_wire_put_unary_reply(dkv_buf *out, dkv_op op, const dkv_reply *reply);

/* The same for KV.InDatabase: a DatabaseRequest and a Reply. */
int dkv_wire_get_database_request(dkv_slice bytes, dkv_request *request, void **scratch);
int dkv_wire_put_database_reply(dkv_buf *out, dkv_op op, const dkv_reply *reply);

/* A number that does not fit stays one that is no database. */
static inline uint8_t dkv_wire_read_database(uint32_t number) {
    return number > UINT8_MAX ? UINT8_MAX : (uint8_t)number;
}

/* The gRPC method that lists the keys of this database. */
static inline const char *dkv_wire_list_method(uint8_t database) {
    return database ? "/dkv.v1.KV/ListDatabase" : "/dkv.v1.KV/ListKeys";
}

/* The dkv.v1.Error in the trailer "dkv-error-bin". */
int dkv_wire_put_error(dkv_buf *out, const dkv_reply *reply);

/* The reason of a call that has failed. `trailer` is that Error, or empty. */
dkv_reason dkv_wire_get_reason(int err, const char *detail, dkv_slice trailer);

/* A ListKeysReply. */
int dkv_wire_put_page(dkv_buf *out, const dkv_page *page);

/* ---- the cluster map, as clients fetch it ---- */

int dkv_wire_put_map(dkv_buf *out, const dkv_cluster_map *map);
/* ClusterMap.now_ms: appends it to a map, and reads it; 0 if it is missing. */
int dkv_wire_put_map_time(dkv_buf *out, uint64_t now_ms);
uint64_t dkv_wire_get_map_time(dkv_slice bytes);
/* ClusterMap.users, in the same way. */
int dkv_wire_put_map_users(dkv_buf *out, uint64_t sum);
uint64_t dkv_wire_get_map_users(dkv_slice bytes);
/* ClusterMap.takes_tickets, in the same way. */
int dkv_wire_put_map_takes_tickets(dkv_buf *out, bool takes_marked);
bool dkv_wire_get_map_takes_tickets(dkv_slice bytes);
bool dkv_wire_get_map_takes_marked(dkv_slice bytes);
/* The caller owns *out. */
int dkv_wire_get_map(dkv_slice bytes, dkv_cluster_map **out);
/* The same for a node, which encodes the map again: PROTOCOL also if the map has an unknown field
 * or feature level. `why` (DKV_DETAIL_MAX bytes; may be NULL) completes "the cluster map ...". */
int dkv_wire_get_whole_map(dkv_slice bytes, dkv_cluster_map **out, char *why);

#endif

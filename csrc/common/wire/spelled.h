/* Commands and answers that are spelled out as protobuf messages, for clients that know only
 * proto/dkv.proto. dkv's own client and the nodes send them packed (model/commands.h). */
#ifndef DKV_WIRE_SPELLED_H
#define DKV_WIRE_SPELLED_H

#include "wire/parts.h"

/* Appends all commands of the request to a list. NO_MEMORY. */
int dkv_wire_pack_commands(const Dkv__V1__CommandRequest *from, dkv_buf *list);

/* Packs the lists of a transaction that `request` was read from, and copies its id. These slices
 * of the request then borrow from `kept`, which was empty. NO_MEMORY. */
int dkv_wire_pack_transaction(const Dkv__V1__TransactionRequest *from, dkv_request *request,
                              dkv_buf *kept);

/* Whether a reply with this valid list of answers fits into one message. */
bool dkv_wire_can_spell(dkv_slice answers);

/* Appends the CommandReply, or a batch with its Reply. NO_MEMORY leaves `out` unchanged. */
int dkv_wire_put_spelled_body(dkv_buf *out, const dkv_reply *reply);
int dkv_wire_put_spelled_reply(dkv_buf *out, uint64_t id, const dkv_reply *reply);

#endif

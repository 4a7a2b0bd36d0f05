/* Finds the fields of a decoded message that this build does not know. They come from a later
 * release, and may change the meaning of the others. */
#ifndef DKV_WIRE_UNKNOWN_H
#define DKV_WIRE_UNKNOWN_H

#include <protobuf-c/protobuf-c.h>

#include "model/request.h"

/* The first unknown field in `message` or in the messages inside it; number 0: there is none. The
 * field `ignored` of the message itself does not count. */
dkv_unknown_field dkv_wire_find_unknown(const ProtobufCMessage *message, uint32_t ignored);

/* Removes the unknown fields of `message`, which is in an arena, and of those inside it. */
void dkv_wire_drop_unknown(ProtobufCMessage *message);

#endif

/* The parts that messages between nodes have in common with client messages: versions, requests and
 * replies. "Fill" converts structs of model/ to those of protobuf-c, "read" converts them back. */
#ifndef DKV_WIRE_PARTS_H
#define DKV_WIRE_PARTS_H

#include "dkv.pb-c.h"
#include "model/request.h"

/* NULL means no version. */
dkv_version dkv_wire_read_version(const Dkv__V1__Version *from);

/* Returns `to`, or NULL for no version. */
Dkv__V1__Version *dkv_wire_fill_version(dkv_version from, Dkv__V1__Version *to);

ProtobufCBinaryData dkv_wire_fill_bytes(dkv_slice from);
dkv_slice dkv_wire_read_bytes(ProtobufCBinaryData from);

/* NULL means no watch. */
dkv_watch dkv_wire_read_watch(const Dkv__V1__Watch *from);

/* ---- requests ---- */

/* A request and the structs that it points to. */
typedef struct dkv_wire_request {
    Dkv__V1__Request request;
    Dkv__V1__DatabaseRequest in_database;
    Dkv__V1__Version last_seen;
    Dkv__V1__Version chosen;
    Dkv__V1__Version if_version; /* or that of the watch */
    Dkv__V1__Watch watch;
    Dkv__V1__KeyState known;
    union {
        ProtobufCMessage body;
        Dkv__V1__GetRequest get;
        Dkv__V1__PutRequest put;
        Dkv__V1__DeleteRequest delete_;
        Dkv__V1__CancelRequest cancel;
        Dkv__V1__IncrementRequest increment;
        Dkv__V1__CommandRequest command;
        Dkv__V1__WaitRequest wait;
        Dkv__V1__TransactionRequest transaction;
    };
} dkv_wire_request;

void dkv_wire_fill_request(uint64_t id, const dkv_request *from, dkv_wire_request *to);

/* Converts the request without checking its limits; use dkv_request_check for that. An unknown body
 * gives the operation 0. */
void dkv_wire_read_request(const Dkv__V1__Request *from, dkv_request *out);

/* `body` has the type dkv_wire_request_type(op). Commands that are spelled out are left to
 * wire/spelled.h. */
void dkv_wire_read_body(const ProtobufCMessage *body, dkv_op op, dkv_request *out);

/* Likewise. An unknown body gives the operation 0. */
void dkv_wire_read_in_database(const Dkv__V1__DatabaseRequest *from, dkv_request *out);

/* The protobuf type of a request of `op`. */
const ProtobufCMessageDescriptor *dkv_wire_request_type(dkv_op op);

/* ---- replies ---- */

/* A reply and the structs that it points to. */
typedef struct dkv_wire_reply {
    Dkv__V1__Reply reply;
    Dkv__V1__Version version;
    Dkv__V1__Version lent;
    Dkv__V1__Version watched;
    Dkv__V1__KeyState state;
    Dkv__V1__Watch watch;
    union {
        ProtobufCMessage body;
        Dkv__V1__GetReply get;
        Dkv__V1__PutReply put;
        Dkv__V1__DeleteReply delete_;
        Dkv__V1__CommandReply command;
        Dkv__V1__WaitReply wait;
        Dkv__V1__Error error;
    };
    char *holding[DKV_REPLICAS_MAX];
    char *missing[DKV_REPLICAS_MAX];
    char holding_text[DKV_REPLICAS_MAX][DKV_NAME_MAX + 1];
    char missing_text[DKV_REPLICAS_MAX][DKV_NAME_MAX + 1];
    char detail[DKV_DETAIL_MAX];
} dkv_wire_reply;

void dkv_wire_fill_reply(uint64_t id, dkv_op op, const dkv_reply *from, dkv_wire_reply *to);

/* PROTOCOL if the reply has no body or one of its fields is outside its limits. */
int dkv_wire_read_reply(const Dkv__V1__Reply *from, dkv_reply *out);

/* `number` is Error.reason. One that this build does not know is no reason. */
dkv_reason dkv_wire_read_reason(uint32_t number, int err, const char *detail);

#endif

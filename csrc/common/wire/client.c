#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "dkv.pb-c.h"
#include "wire/direct.h"
#include "wire/frame.h"
#include "wire/parts.h"
#include "wire/spelled.h"
#include "wire/unknown.h"
#include "wire/wire.h"

/* Request.outcome_of has the form of a request for another database than 0. */
static void fill_question(uint64_t id, dkv_request request, dkv_wire_request *to) {
    uint8_t database = request.database;
    request.database = 1;
    dkv_wire_fill_request(id, &request, to);
    to->in_database.database = database;
    to->request.body_case = DKV__V1__REQUEST__BODY_OUTCOME_OF;
    to->request.outcome_of = &to->in_database;
}

int dkv_wire_put_request(dkv_buf *out, uint64_t id, const dkv_request *request) {
    if (dkv_direct_put_request(out, id, request)) return DKV_OK;
    dkv_wire_request parts;
    Dkv__V1__Version ticket; /* nodes pass it on in Forward, so only this file handles it */
    if (request->is_repeated) {
        fill_question(id, *request, &parts);
    } else {
        dkv_wire_fill_request(id, request, &parts);
    }
    parts.request.ticket = dkv_wire_fill_version(request->ticket, &ticket);
    return dkv_wire_append_item(out, &parts.request.base);
}

typedef struct request_sink {
    void (*each)(void *user, uint64_t id, const dkv_request *request);
    void *user;
} request_sink;

static bool deliver_request_directly(void *user, dkv_slice item) {
    const request_sink *sink = user;
    uint64_t id;
    dkv_request request;
    if (!dkv_direct_get_request(item, &id, &request)) return false;
    sink->each(sink->user, id, &request);
    return true;
}

static int deliver_request(void *user, const ProtobufCMessage *item) {
    const request_sink *sink = user;
    Dkv__V1__Request copy = *(const Dkv__V1__Request *)item, *packed = &copy;
    bool is_question = packed->body_case == DKV__V1__REQUEST__BODY_OUTCOME_OF;
    if (is_question) packed->body_case = DKV__V1__REQUEST__BODY_IN_DATABASE;
    dkv_request request;
    dkv_wire_read_request(packed, &request);
    request.is_repeated = is_question && request.op;
    if (request.op && dkv_op_writes(request.op) && request.op != DKV_OP_TRANSACTION) {
        request.ticket = dkv_wire_read_version(packed->ticket);
    }
    if (dkv_op_writes(request.op)) request.local.unknown = dkv_wire_find_unknown(item, 0);
    dkv_buf list = {0};
    bool is_inside = packed->body_case == DKV__V1__REQUEST__BODY_IN_DATABASE;
    const Dkv__V1__CommandRequest *command =
        is_inside ? packed->in_database->command : packed->command;
    int err = DKV_OK;
    if (request.local.is_spelled_out && request.op == DKV_OP_TRANSACTION) {
        err = dkv_wire_pack_transaction(packed->transaction, &request, &list);
    } else if (request.local.is_spelled_out) {
        err = dkv_wire_pack_commands(command, &list);
        request.commands = dkv_buf_slice(&list);
    }
    if (!err) sink->each(sink->user, packed->id, &request);
    dkv_buf_free(&list);
    return err;
}

int dkv_wire_each_request(dkv_slice batch,
                          void (*each)(void *user, uint64_t id, const dkv_request *request),
                          void *user) {
    request_sink sink = {each, user};
    return dkv_wire_each_item(batch, deliver_request_directly, &dkv__v1__request__descriptor,
                              deliver_request, &sink, &(uint64_t){0});
}

int dkv_wire_put_reply(dkv_buf *out, uint64_t id, dkv_op op, const dkv_reply *reply) {
    if (reply->is_spelled_out && !reply->err) return dkv_wire_put_spelled_reply(out, id, reply);
    if (dkv_direct_put_reply(out, id, op, reply)) return DKV_OK;
    dkv_wire_reply parts;
    dkv_wire_fill_reply(id, op, reply, &parts);
    if (reply->err == DKV_ERR_NOT_FOUND) /* not in parts.c, because older peers would refuse it */
        parts.error.absent_since = dkv_wire_fill_version(reply->watch.version, &parts.watched);
    return dkv_wire_append_item(out, &parts.reply.base);
}

typedef struct reply_sink {
    void (*each)(void *user, uint64_t id, const dkv_reply *reply);
    void *user;
} reply_sink;

static bool deliver_reply_directly(void *user, dkv_slice item) {
    const reply_sink *sink = user;
    uint64_t id;
    dkv_reply reply;
    if (!dkv_direct_get_reply(item, &id, &reply)) return false;
    sink->each(sink->user, id, &reply);
    return true;
}

static int deliver_reply(void *user, const ProtobufCMessage *item) {
    const reply_sink *sink = user;
    const Dkv__V1__Reply *packed = (const Dkv__V1__Reply *)item;
    dkv_reply reply;
    int err = dkv_wire_read_reply(packed, &reply);
    if (err) return err;
    if (reply.err == DKV_ERR_NOT_FOUND)
        reply.watch.version = dkv_wire_read_version(packed->error->absent_since);
    sink->each(sink->user, packed->id, &reply);
    return DKV_OK;
}

int dkv_wire_each_reply(dkv_slice batch,
                        void (*each)(void *user, uint64_t id, const dkv_reply *reply), void *user,
                        uint64_t *epoch) {
    reply_sink sink = {each, user};
    return dkv_wire_each_item(batch, deliver_reply_directly, &dkv__v1__reply__descriptor,
                              deliver_reply, &sink, epoch);
}

/* Decodes a CommandRequest or a DatabaseRequest. *scratch gets the key, and the value or the list
 * of commands. */
static int get_copy(const ProtobufCMessageDescriptor *type, dkv_slice bytes, dkv_request *request,
                    void **scratch) {
    dkv_wire_arena arena;
    dkv_wire_arena_init(&arena, NULL, 0, DKV_WIRE_ITEM_MEMORY);
    ProtobufCMessage *packed;
    dkv_buf kept = {0};
    const Dkv__V1__CommandRequest *command = NULL;
    int err = dkv_wire_unpack(&arena, type, bytes, &packed);
    if (!err && type == &dkv__v1__database_request__descriptor) {
        dkv_wire_read_in_database((const Dkv__V1__DatabaseRequest *)packed, request);
        command = ((const Dkv__V1__DatabaseRequest *)packed)->command;
    } else if (!err) {
        dkv_wire_read_body(packed, DKV_OP_COMMAND, request);
        command = (const Dkv__V1__CommandRequest *)packed;
    }
    if (!err) {
        if (dkv_op_writes(request->op)) request->local.unknown = dkv_wire_find_unknown(packed, 0);
        err = dkv_buf_reserve(&kept, request->key.len + 1);
    }
    if (!err) err = dkv_buf_append(&kept, request->key);
    if (!err) {
        err = dkv_op_has_commands(request->op) ? dkv_wire_pack_commands(command, &kept)
                                               : dkv_buf_append(&kept, request->value);
    }
    dkv_wire_arena_reset(&arena);
    if (err) {
        dkv_buf_free(&kept);
        return err;
    }
    request->key.data = kept.data;
    request->commands = (dkv_slice){kept.data + request->key.len, kept.len - request->key.len};
    *scratch = kept.data;
    return DKV_OK;
}

static int get_transaction(dkv_slice bytes, dkv_request *request, void **scratch) {
    dkv_wire_arena arena;
    dkv_wire_arena_init(&arena, NULL, 0, DKV_WIRE_ITEM_MEMORY);
    ProtobufCMessage *packed;
    dkv_buf kept = {0};
    int err = dkv_wire_unpack(&arena, dkv_wire_request_type(DKV_OP_TRANSACTION), bytes, &packed);
    if (!err) {
        dkv_wire_read_body(packed, DKV_OP_TRANSACTION, request);
        request->local.unknown = dkv_wire_find_unknown(packed, 0);
        request->wants_previous = false; /* a trailer has no room for values */
        err =
            dkv_wire_pack_transaction((const Dkv__V1__TransactionRequest *)packed, request, &kept);
    }
    dkv_wire_arena_reset(&arena);
    if (err) dkv_buf_free(&kept);
    if (!err) *scratch = kept.data;
    return err;
}

int dkv_wire_get_unary_request(dkv_slice bytes, dkv_op op, dkv_request *request, void **scratch) {
    if (op == DKV_OP_TRANSACTION) return get_transaction(bytes, request, scratch);
    if (dkv_op_has_commands(op))
        return get_copy(dkv_wire_request_type(op), bytes, request, scratch);
    /* One chunk holds everything, so the caller frees only one pointer. A decoded request is at
     * most a few structs larger than its bytes, unless the sender abuses the format; then decoding
     * fails. */
    size_t cap = bytes.len + DKV_WIRE_CHUNK;
    void *chunk = malloc(cap);
    if (!chunk) return DKV_ERR_NO_MEMORY;
    dkv_wire_arena arena;
    dkv_wire_arena_init(&arena, chunk, cap, 0);
    ProtobufCMessage *packed;
    int err = dkv_wire_unpack(&arena, dkv_wire_request_type(op), bytes, &packed);
    if (err) {
        free(chunk);
        return err;
    }
    dkv_wire_read_body(packed, op, request);
    if (dkv_op_writes(op)) request->local.unknown = dkv_wire_find_unknown(packed, 0);
    *scratch = chunk;
    return DKV_OK;
}

int dkv_wire_put_unary_reply(dkv_buf *out, dkv_op op, const dkv_reply *reply) {
    if (reply->is_spelled_out && !reply->err) return dkv_wire_put_spelled_body(out, reply);
    dkv_wire_reply parts;
    dkv_wire_fill_reply(0, op, reply, &parts);
    return dkv_wire_append(out, &parts.body);
}

int dkv_wire_get_database_request(dkv_slice bytes, dkv_request *request, void **scratch) {
    return get_copy(&dkv__v1__database_request__descriptor, bytes, request, scratch);
}

/* Encodes a batch with the reply, and removes what is around the reply. */
int dkv_wire_put_database_reply(dkv_buf *out, dkv_op op, const dkv_reply *reply) {
    size_t at = out->len;
    int err = dkv_wire_put_reply(out, 0, op, reply);
    if (err) return err;
    uint64_t key;
    dkv_slice batch = {out->data + at, out->len - at}, item;
    err = dkv_wire_take_field(&batch, &key, &item);
    if (!err) memmove(out->data + at, item.data, item.len);
    out->len = err ? at : at + item.len;
    return err;
}

int dkv_wire_put_error(dkv_buf *out, const dkv_reply *reply) {
    return dkv_wire_put_unary_reply(out, DKV_OP_GET, reply);
}

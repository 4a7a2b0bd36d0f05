#include "wire/parts.h"

#include <assert.h>
#include <string.h>

#include "base/err.h"
#include "model/commands.h"
#include "wire/wire.h"

dkv_version dkv_wire_read_version(const Dkv__V1__Version *from) {
    return from ? (dkv_version){from->hlc, from->origin} : (dkv_version){0};
}

Dkv__V1__Version *dkv_wire_fill_version(dkv_version from, Dkv__V1__Version *to) {
    if (dkv_version_is_none(from)) return NULL;
    dkv__v1__version__init(to);
    to->hlc = from.hlc;
    to->origin = from.origin;
    return to;
}

ProtobufCBinaryData dkv_wire_fill_bytes(dkv_slice from) {
    return (ProtobufCBinaryData){.len = from.len, .data = (uint8_t *)from.data};
}

dkv_slice dkv_wire_read_bytes(ProtobufCBinaryData from) {
    return (dkv_slice){from.data, from.len};
}

/* Copies `from` to `to` as a NUL-terminated string, which protobuf-c requires. A text of `size`
 * bytes or more is cut, but not within a character. Returns `to`. */
static char *fill_text(dkv_slice from, char *to, size_t size) {
    size_t len = from.len;
    if (len >= size) {
        len = size - 1;
        while (len && (from.data[len] & 0xC0) == 0x80) len--;
    }
    if (len) memcpy(to, from.data, len);
    to[len] = 0;
    return to;
}

/* PROTOCOL unless the name has 1 to DKV_NAME_MAX bytes. */
static int read_name(const char *from, dkv_slice *out) {
    size_t len = strnlen(from, DKV_NAME_MAX + 1);
    if (len < 1 || len > DKV_NAME_MAX) return DKV_ERR_PROTOCOL;
    *out = (dkv_slice){(const uint8_t *)from, len};
    return DKV_OK;
}

/* PROTOCOL unless `from` is 0 or a code of base/err.h. */
static int read_err(int32_t from, int *out) {
    if (dkv_err_name(from)[0] == '?') return DKV_ERR_PROTOCOL;
    *out = from;
    return DKV_OK;
}

static Dkv__V1__Watch *fill_watch(const dkv_watch *from, Dkv__V1__Watch *to,
                                  Dkv__V1__Version *version) {
    if (!from->since) return NULL;
    dkv__v1__watch__init(to);
    to->version = dkv_wire_fill_version(from->version, version);
    to->since = from->since;
    to->was_present = from->was_present;
    return to;
}

/* A watch whose time is missing must still be one. */
dkv_watch dkv_wire_read_watch(const Dkv__V1__Watch *from) {
    if (!from) return (dkv_watch){0};
    return (dkv_watch){dkv_wire_read_version(from->version), from->since ? from->since : 1,
                       from->was_present != 0};
}

static Dkv__V1__KeyState *fill_seen(const dkv_seen *from, Dkv__V1__KeyState *to,
                                    Dkv__V1__Version *version) {
    if (!from->is_known) return NULL;
    dkv__v1__key_state__init(to);
    to->version = dkv_wire_fill_version(from->version, version);
    to->digest = from->digest;
    return to;
}

static dkv_seen read_seen(const Dkv__V1__KeyState *from) {
    if (!from) return (dkv_seen){0};
    return (dkv_seen){dkv_wire_read_version(from->version), from->digest, true};
}

/* A number that does not fit stays one that is no type. */
static uint8_t read_type(Dkv__V1__Type from) {
    return (uint32_t)from > UINT8_MAX ? UINT8_MAX : (uint8_t)from;
}

/* ---- requests ---- */

static void fill_get(const dkv_request *from, dkv_wire_request *to) {
    dkv__v1__get_request__init(&to->get);
    to->get.key = dkv_wire_fill_bytes(from->key);
    to->get.level = (Dkv__V1__Level)from->level;
    to->get.timeout_ms = from->timeout_ms;
    to->get.failover = from->failover;
    to->get.fresh = from->is_fresh;
    to->get.any_type = from->any_type;
    to->get.any_size = from->any_size;
    to->request.body_case = DKV__V1__REQUEST__BODY_GET;
    to->request.get = &to->get;
}

static void fill_put(const dkv_request *from, dkv_wire_request *to) {
    dkv__v1__put_request__init(&to->put);
    to->put.key = dkv_wire_fill_bytes(from->key);
    to->put.value = dkv_wire_fill_bytes(from->value);
    to->put.level = (Dkv__V1__Level)from->level;
    to->put.timeout_ms = from->timeout_ms;
    to->put.last_seen = dkv_wire_fill_version(from->last_seen, &to->last_seen);
    to->put.ttl_ms = from->ttl_ms;
    to->put.expires_ms = from->expires_ms;
    to->put.condition = (Dkv__V1__Condition)from->condition;
    to->put.if_version = dkv_wire_fill_version(from->if_version, &to->if_version);
    to->put.wants_previous = from->wants_previous;
    to->put.keeps_value = from->keeps_value;
    to->put.keeps_end = from->keeps_end;
    to->put.appends = from->appends;
    to->put.type = (Dkv__V1__Type)from->type;
    to->request.body_case =
        from->type ? DKV__V1__REQUEST__BODY_TYPED_PUT : DKV__V1__REQUEST__BODY_PUT;
    to->request.put = &to->put;
}

static void fill_delete(const dkv_request *from, dkv_wire_request *to) {
    dkv__v1__delete_request__init(&to->delete_);
    to->delete_.key = dkv_wire_fill_bytes(from->key);
    to->delete_.level = (Dkv__V1__Level)from->level;
    to->delete_.timeout_ms = from->timeout_ms;
    to->delete_.last_seen = dkv_wire_fill_version(from->last_seen, &to->last_seen);
    to->delete_.condition = (Dkv__V1__Condition)from->condition;
    to->delete_.if_version = dkv_wire_fill_version(from->if_version, &to->if_version);
    to->delete_.wants_previous = from->wants_previous;
    to->request.body_case = DKV__V1__REQUEST__BODY_DELETE;
    to->request.delete_ = &to->delete_;
}

static void fill_increment(const dkv_request *from, dkv_wire_request *to) {
    dkv__v1__increment_request__init(&to->increment);
    to->increment.key = dkv_wire_fill_bytes(from->key);
    to->increment.by = from->by;
    to->increment.level = (Dkv__V1__Level)from->level;
    to->increment.timeout_ms = from->timeout_ms;
    to->request.body_case = DKV__V1__REQUEST__BODY_INCREMENT;
    to->request.increment = &to->increment;
}

static void fill_command(const dkv_request *from, dkv_wire_request *to) {
    dkv__v1__command_request__init(&to->command);
    to->command.key = dkv_wire_fill_bytes(from->key);
    to->command.packed_commands = dkv_wire_fill_bytes(from->commands);
    to->command.level = (Dkv__V1__Level)from->level;
    to->command.timeout_ms = from->timeout_ms;
    to->command.last_seen = dkv_wire_fill_version(from->last_seen, &to->last_seen);
    to->command.watch = fill_watch(&from->watch, &to->watch, &to->if_version);
    to->command.awaits_all = from->awaits_all;
    to->command.may_stop = from->may_stop;
    to->request.body_case = DKV__V1__REQUEST__BODY_COMMAND;
    to->request.command = &to->command;
}

static void fill_wait(const dkv_request *from, dkv_wire_request *to) {
    dkv__v1__wait_request__init(&to->wait);
    to->wait.key = dkv_wire_fill_bytes(from->key);
    to->wait.known = fill_seen(&from->seen, &to->known, &to->if_version);
    to->wait.timeout_ms = from->timeout_ms;
    to->wait.omits_value = from->omits_value;
    to->wait.any_size = from->any_size;
    to->request.body_case = DKV__V1__REQUEST__BODY_WAIT;
    to->request.wait = &to->wait;
}

static void fill_transaction(const dkv_request *from, dkv_wire_request *to) {
    dkv__v1__transaction_request__init(&to->transaction);
    to->transaction.packed_conditions = dkv_wire_fill_bytes(from->conditions);
    to->transaction.packed_commands = dkv_wire_fill_bytes(from->commands);
    to->transaction.id = dkv_wire_fill_bytes(from->transaction_id);
    to->transaction.id_ttl_ms = from->ttl_ms;
    to->transaction.database = from->database;
    to->transaction.level = (Dkv__V1__Level)from->level;
    to->transaction.timeout_ms = from->timeout_ms;
    to->transaction.conflicts = from->conflicts;
    to->transaction.strict = from->is_strict;
    to->transaction.awaits_all = from->awaits_all;
    to->transaction.wants_previous = from->wants_previous;
    to->request.body_case = DKV__V1__REQUEST__BODY_TRANSACTION;
    to->request.transaction = &to->transaction;
}

/* Moves the body of the request into a DatabaseRequest. */
static void fill_database(const dkv_request *from, dkv_wire_request *to) {
    static const Dkv__V1__DatabaseRequest__BodyCase cases[] = {
        [DKV_OP_GET] = DKV__V1__DATABASE_REQUEST__BODY_GET,
        [DKV_OP_PUT] = DKV__V1__DATABASE_REQUEST__BODY_PUT,
        [DKV_OP_DELETE] = DKV__V1__DATABASE_REQUEST__BODY_DELETE,
        [DKV_OP_INCREMENT] = DKV__V1__DATABASE_REQUEST__BODY_INCREMENT,
        [DKV_OP_COMMAND] = DKV__V1__DATABASE_REQUEST__BODY_COMMAND,
        [DKV_OP_QUERY] = DKV__V1__DATABASE_REQUEST__BODY_COMMAND,
        [DKV_OP_WAIT] = DKV__V1__DATABASE_REQUEST__BODY_WAIT,
    };
    assert(dkv_op_is_known(from->op));
    dkv__v1__database_request__init(&to->in_database);
    to->in_database.database = from->database;
    to->in_database.body_case = cases[from->op];
    to->in_database.get = &to->get; /* both are unions */
    to->request.body_case = DKV__V1__REQUEST__BODY_IN_DATABASE;
    to->request.in_database = &to->in_database;
}

void dkv_wire_fill_request(uint64_t id, const dkv_request *from, dkv_wire_request *to) {
    dkv__v1__request__init(&to->request);
    to->request.id = id;
    to->request.version = dkv_wire_fill_version(from->version, &to->chosen);
    to->request.resent = from->resent;
    to->request.borrows = from->borrows;
    to->request.copies = from->copies;
    to->request.begin_by_ms = from->begin_by_ms;
    if (from->cancels) {
        dkv__v1__cancel_request__init(&to->cancel);
        to->request.body_case = DKV__V1__REQUEST__BODY_CANCEL;
        to->request.cancel = &to->cancel;
        return;
    }
    switch (from->op) {
    case DKV_OP_GET: fill_get(from, to); break;
    case DKV_OP_PUT: fill_put(from, to); break;
    case DKV_OP_DELETE: fill_delete(from, to); break;
    case DKV_OP_INCREMENT: fill_increment(from, to); break;
    case DKV_OP_COMMAND:
    case DKV_OP_QUERY: fill_command(from, to); break;
    case DKV_OP_WAIT: fill_wait(from, to); break;
    case DKV_OP_TRANSACTION: fill_transaction(from, to); return;
    }
    if (from->database) fill_database(from, to);
}

static void read_command(const Dkv__V1__CommandRequest *from, dkv_request *out) {
    out->key = dkv_wire_read_bytes(from->key);
    out->commands = dkv_wire_read_bytes(from->packed_commands);
    out->local.is_spelled_out = from->n_commands > 0;
    out->level = (dkv_level)from->level;
    out->timeout_ms = from->timeout_ms;
    out->last_seen = dkv_wire_read_version(from->last_seen);
    out->watch = dkv_wire_read_watch(from->watch);
    out->awaits_all = from->awaits_all != 0;
    out->may_stop = from->may_stop != 0;
}

static void read_wait(const Dkv__V1__WaitRequest *from, dkv_request *out) {
    out->key = dkv_wire_read_bytes(from->key);
    out->seen = read_seen(from->known);
    out->timeout_ms = from->timeout_ms;
    out->omits_value = from->omits_value != 0;
    out->any_size = from->any_size != 0;
}

static void read_transaction(const Dkv__V1__TransactionRequest *from, dkv_request *out) {
    out->conditions = dkv_wire_read_bytes(from->packed_conditions);
    out->commands = dkv_wire_read_bytes(from->packed_commands);
    out->local.is_spelled_out = from->n_commands || from->n_conditions;
    out->transaction_id = dkv_wire_read_bytes(from->id);
    out->ttl_ms = from->id_ttl_ms;
    out->database = dkv_wire_read_database(from->database);
    out->level = (dkv_level)from->level;
    out->timeout_ms = from->timeout_ms;
    out->conflicts = from->conflicts;
    out->is_strict = from->strict != 0;
    out->awaits_all = from->awaits_all != 0;
    out->wants_previous = from->wants_previous != 0;
}

void dkv_wire_read_body(const ProtobufCMessage *body, dkv_op op, dkv_request *out) {
    *out = (dkv_request){.op = op};
    switch (op) {
    case DKV_OP_GET: {
        const Dkv__V1__GetRequest *get = (const Dkv__V1__GetRequest *)body;
        out->level = (dkv_level)get->level;
        out->timeout_ms = get->timeout_ms;
        out->failover = get->failover != 0;
        out->is_fresh = get->fresh != 0;
        out->any_type = get->any_type != 0;
        out->any_size = get->any_size != 0;
        out->key = dkv_wire_read_bytes(get->key);
        break;
    }
    case DKV_OP_PUT: {
        const Dkv__V1__PutRequest *put = (const Dkv__V1__PutRequest *)body;
        out->level = (dkv_level)put->level;
        out->timeout_ms = put->timeout_ms;
        out->last_seen = dkv_wire_read_version(put->last_seen);
        out->ttl_ms = put->ttl_ms;
        out->expires_ms = put->expires_ms;
        out->condition = (dkv_condition)put->condition;
        out->if_version = dkv_wire_read_version(put->if_version);
        out->wants_previous = put->wants_previous != 0;
        out->keeps_value = put->keeps_value != 0;
        out->keeps_end = put->keeps_end != 0;
        out->appends = put->appends != 0;
        out->type = read_type(put->type);
        out->key = dkv_wire_read_bytes(put->key);
        out->value = dkv_wire_read_bytes(put->value);
        break;
    }
    case DKV_OP_DELETE: {
        const Dkv__V1__DeleteRequest *del = (const Dkv__V1__DeleteRequest *)body;
        out->level = (dkv_level)del->level;
        out->timeout_ms = del->timeout_ms;
        out->last_seen = dkv_wire_read_version(del->last_seen);
        out->condition = (dkv_condition)del->condition;
        out->if_version = dkv_wire_read_version(del->if_version);
        out->wants_previous = del->wants_previous != 0;
        out->key = dkv_wire_read_bytes(del->key);
        break;
    }
    case DKV_OP_INCREMENT: {
        const Dkv__V1__IncrementRequest *increment = (const Dkv__V1__IncrementRequest *)body;
        out->level = (dkv_level)increment->level;
        out->timeout_ms = increment->timeout_ms;
        out->by = increment->by;
        out->key = dkv_wire_read_bytes(increment->key);
        break;
    }
    case DKV_OP_COMMAND:
    case DKV_OP_QUERY: read_command((const Dkv__V1__CommandRequest *)body, out); break;
    case DKV_OP_WAIT: read_wait((const Dkv__V1__WaitRequest *)body, out); break;
    case DKV_OP_TRANSACTION:
        read_transaction((const Dkv__V1__TransactionRequest *)body, out);
        break;
    }
}

void dkv_wire_read_in_database(const Dkv__V1__DatabaseRequest *from, dkv_request *out) {
    static const dkv_op ops[] = {
        [DKV__V1__DATABASE_REQUEST__BODY_GET] = DKV_OP_GET,
        [DKV__V1__DATABASE_REQUEST__BODY_PUT] = DKV_OP_PUT,
        [DKV__V1__DATABASE_REQUEST__BODY_DELETE] = DKV_OP_DELETE,
        [DKV__V1__DATABASE_REQUEST__BODY_INCREMENT] = DKV_OP_INCREMENT,
        [DKV__V1__DATABASE_REQUEST__BODY_COMMAND] = DKV_OP_COMMAND,
        [DKV__V1__DATABASE_REQUEST__BODY_WAIT] = DKV_OP_WAIT,
    };
    dkv_wire_read_body((const ProtobufCMessage *)from->get, ops[from->body_case], out);
    out->database = dkv_wire_read_database(from->database);
}

void dkv_wire_read_request(const Dkv__V1__Request *from, dkv_request *out) {
    switch (from->body_case) {
    case DKV__V1__REQUEST__BODY_GET: dkv_wire_read_body(&from->get->base, DKV_OP_GET, out); return;
    case DKV__V1__REQUEST__BODY_TYPED_PUT:
    case DKV__V1__REQUEST__BODY_PUT: dkv_wire_read_body(&from->put->base, DKV_OP_PUT, out); break;
    case DKV__V1__REQUEST__BODY_DELETE:
        dkv_wire_read_body(&from->delete_->base, DKV_OP_DELETE, out);
        break;
    case DKV__V1__REQUEST__BODY_INCREMENT:
        dkv_wire_read_body(&from->increment->base, DKV_OP_INCREMENT, out);
        break;
    case DKV__V1__REQUEST__BODY_COMMAND:
        dkv_wire_read_body(&from->command->base, DKV_OP_COMMAND, out);
        break;
    case DKV__V1__REQUEST__BODY_WAIT:
        dkv_wire_read_body(&from->wait->base, DKV_OP_WAIT, out);
        return;
    case DKV__V1__REQUEST__BODY_TRANSACTION:
        dkv_wire_read_body(&from->transaction->base, DKV_OP_TRANSACTION, out);
        out->begin_by_ms = from->begin_by_ms;
        return;
    case DKV__V1__REQUEST__BODY_IN_DATABASE:
        dkv_wire_read_in_database(from->in_database, out);
        if (!out->op) *out = (dkv_request){0};
        if (!out->op || !dkv_op_writes(out->op)) return;
        break;
    case DKV__V1__REQUEST__BODY_CANCEL: *out = (dkv_request){.cancels = true}; return;
    default: *out = (dkv_request){0}; return;
    }
    out->version = dkv_wire_read_version(from->version);
    out->resent = from->resent != 0;
    out->borrows = from->borrows != 0;
    out->copies = from->copies != 0;
    out->begin_by_ms = from->begin_by_ms;
}

const ProtobufCMessageDescriptor *dkv_wire_request_type(dkv_op op) {
    static const ProtobufCMessageDescriptor *const types[] = {
        [DKV_OP_GET] = &dkv__v1__get_request__descriptor,
        [DKV_OP_PUT] = &dkv__v1__put_request__descriptor,
        [DKV_OP_DELETE] = &dkv__v1__delete_request__descriptor,
        [DKV_OP_INCREMENT] = &dkv__v1__increment_request__descriptor,
        [DKV_OP_COMMAND] = &dkv__v1__command_request__descriptor,
        [DKV_OP_QUERY] = &dkv__v1__command_request__descriptor,
        [DKV_OP_WAIT] = &dkv__v1__wait_request__descriptor,
        [DKV_OP_TRANSACTION] = &dkv__v1__transaction_request__descriptor,
    };
    return types[op];
}

/* ---- replies ---- */

/* Copies the names to `text`, lets `to` point there, and returns their number. */
static size_t fill_names(const dkv_node_names *from, char **to,
                         char text[DKV_REPLICAS_MAX][DKV_NAME_MAX + 1]) {
    assert(from->n <= DKV_REPLICAS_MAX);
    for (size_t i = 0; i < from->n; i++) {
        to[i] = fill_text(from->ids[i], text[i], sizeof text[i]);
    }
    return from->n;
}

/* *out borrows from `from`. PROTOCOL if there are too many names, or one is invalid. */
static int read_names(size_t n, char **from, dkv_node_names *out) {
    if (n > DKV_REPLICAS_MAX) return DKV_ERR_PROTOCOL;
    for (size_t i = 0; i < n; i++) {
        if (read_name(from[i], &out->ids[i])) return DKV_ERR_PROTOCOL;
    }
    out->n = (uint8_t)n;
    return DKV_OK;
}

static void fill_error(const dkv_reply *from, dkv_wire_reply *to) {
    dkv__v1__error__init(&to->error);
    to->error.code = from->err;
    if (from->err == DKV_ERR_WRONGTYPE && from->type) { /* old clients do not know this code */
        to->error.code = DKV_ERR_INVALID;
        to->error.type = (Dkv__V1__Type)from->type;
    }
    to->error.message = fill_text(from->detail, to->detail, sizeof to->detail);
    to->error.outcome = (Dkv__V1__Outcome)from->outcome;
    to->error.version = dkv_wire_fill_version(from->version, &to->version);
    to->error.n_holding = fill_names(&from->holding, to->holding, to->holding_text);
    to->error.holding = to->holding;
    to->error.n_missing = fill_names(&from->missing, to->missing, to->missing_text);
    to->error.missing = to->missing;
    to->error.reason = (Dkv__V1__Reason)from->reason;
    to->error.stale = from->stale;
    to->error.restarting = from->restarting;
    to->error.too_large = from->is_too_large;
    to->error.previous = dkv_wire_fill_bytes(from->value);
    to->error.was_present = from->was_present;
    to->reply.body_case = DKV__V1__REPLY__BODY_ERROR;
    to->reply.error = &to->error;
}

static void fill_get_reply(const dkv_reply *from, dkv_wire_reply *to) {
    dkv__v1__get_reply__init(&to->get);
    to->get.value = dkv_wire_fill_bytes(from->value);
    to->get.version = dkv_wire_fill_version(from->version, &to->version);
    to->get.n_replicas = fill_names(&from->holding, to->holding, to->holding_text);
    to->get.replicas = to->holding;
    to->get.n_missing = fill_names(&from->missing, to->missing, to->missing_text);
    to->get.missing = to->missing;
    to->get.expires_ms = from->expires_ms;
    to->get.ttl_ms = from->ttl_ms;
    to->get.type = (Dkv__V1__Type)from->type;
    to->reply.body_case = DKV__V1__REPLY__BODY_GET;
    to->reply.get = &to->get;
}

static void fill_put_reply(const dkv_reply *from, dkv_wire_reply *to) {
    dkv__v1__put_reply__init(&to->put);
    to->put.version = dkv_wire_fill_version(from->version, &to->version);
    to->put.has_newer = from->has_newer;
    to->put.previous = dkv_wire_fill_bytes(from->value);
    to->put.was_present = from->was_present;
    to->put.number = from->number;
    to->put.expires_ms = from->expires_ms;
    to->put.n_replicas = fill_names(&from->holding, to->holding, to->holding_text);
    to->put.replicas = to->holding;
    to->reply.body_case = DKV__V1__REPLY__BODY_PUT;
    to->reply.put = &to->put;
}

static void fill_delete_reply(const dkv_reply *from, dkv_wire_reply *to) {
    dkv__v1__delete_reply__init(&to->delete_);
    to->delete_.version = dkv_wire_fill_version(from->version, &to->version);
    to->delete_.n_replicas = fill_names(&from->holding, to->holding, to->holding_text);
    to->delete_.replicas = to->holding;
    to->delete_.previous = dkv_wire_fill_bytes(from->value);
    to->delete_.was_present = from->was_present;
    to->reply.body_case = DKV__V1__REPLY__BODY_DELETE;
    to->reply.delete_ = &to->delete_;
}

static void fill_command_reply(const dkv_reply *from, dkv_wire_reply *to) {
    dkv__v1__command_reply__init(&to->command);
    if (!from->is_spelled_out) to->command.packed_answers = dkv_wire_fill_bytes(from->answers);
    to->command.version = dkv_wire_fill_version(from->version, &to->version);
    to->command.n_replicas = fill_names(&from->holding, to->holding, to->holding_text);
    to->command.replicas = to->holding;
    to->command.n_missing = fill_names(&from->missing, to->missing, to->missing_text);
    to->command.missing = to->missing;
    to->command.watch = fill_watch(&from->watch, &to->watch, &to->watched);
    to->command.is_write = from->outcome == DKV_OUTCOME_APPLIED;
    to->command.is_repeated = from->is_repeated;
    to->reply.body_case = DKV__V1__REPLY__BODY_COMMAND;
    to->reply.command = &to->command;
}

static void fill_wait_reply(const dkv_reply *from, dkv_wire_reply *to) {
    dkv__v1__wait_reply__init(&to->wait);
    to->wait.changed = from->has_changed;
    to->wait.state = fill_seen(&from->seen, &to->state, &to->watched);
    to->wait.present = dkv_seen_is_present(&from->seen);
    to->wait.value = dkv_wire_fill_bytes(from->value);
    to->wait.type = (Dkv__V1__Type)from->type;
    to->wait.expires_ms = from->expires_ms;
    to->wait.ttl_ms = from->ttl_ms;
    to->reply.body_case = DKV__V1__REPLY__BODY_WAIT;
    to->reply.wait = &to->wait;
}

void dkv_wire_fill_reply(uint64_t id, dkv_op op, const dkv_reply *from, dkv_wire_reply *to) {
    dkv__v1__reply__init(&to->reply);
    to->reply.id = id;
    to->reply.lent = dkv_wire_fill_version(from->lent, &to->lent);
    to->reply.takes_tickets = from->takes_tickets;
    to->reply.takes_marked = from->takes_marked;
    if (from->err) {
        fill_error(from, to);
        return;
    }
    switch (op) {
    case DKV_OP_GET: fill_get_reply(from, to); break;
    case DKV_OP_PUT:
    case DKV_OP_INCREMENT: fill_put_reply(from, to); break;
    case DKV_OP_DELETE: fill_delete_reply(from, to); break;
    case DKV_OP_COMMAND:
    case DKV_OP_TRANSACTION:
    case DKV_OP_QUERY: fill_command_reply(from, to); break;
    case DKV_OP_WAIT: fill_wait_reply(from, to); break;
    }
}

static int read_error(const Dkv__V1__Error *from, dkv_reply *out) {
    size_t len = strnlen(from->message, DKV_DETAIL_MAX);
    if (len >= DKV_DETAIL_MAX) return DKV_ERR_PROTOCOL;
    if ((uint32_t)from->outcome > DKV_OUTCOME_UNKNOWN) return DKV_ERR_PROTOCOL;
    if (read_err(from->code, &out->err) || out->err == 0) return DKV_ERR_PROTOCOL;
    out->type = read_type(from->type);
    if (out->type) out->err = DKV_ERR_WRONGTYPE;
    out->outcome = (dkv_outcome)from->outcome;
    out->version = dkv_wire_read_version(from->version);
    out->reason = (uint8_t)dkv_wire_read_reason((uint32_t)from->reason, out->err, from->message);
    out->stale = from->stale != 0;
    out->restarting = from->restarting != 0;
    out->is_too_large = from->too_large != 0;
    out->value = dkv_wire_read_bytes(from->previous);
    out->was_present = from->was_present != 0;
    if (from->previous.len > DKV_VALUE_MAX) return DKV_ERR_PROTOCOL;
    out->detail = (dkv_slice){(const uint8_t *)from->message, len};
    int err = read_names(from->n_holding, from->holding, &out->holding);
    return err ? err : read_names(from->n_missing, from->missing, &out->missing);
}

static int read_command_reply(const Dkv__V1__CommandReply *from, dkv_reply *out) {
    out->outcome = from->is_write ? DKV_OUTCOME_APPLIED : DKV_OUTCOME_NONE;
    out->version = dkv_wire_read_version(from->version);
    out->watch = dkv_wire_read_watch(from->watch);
    out->answers = dkv_wire_read_bytes(from->packed_answers);
    out->has_answers = true;
    out->is_repeated = from->is_repeated != 0;
    if (from->n_answers || out->answers.len > DKV_ANSWERS_BYTES_MAX) return DKV_ERR_PROTOCOL;
    if (dkv_answers_check(out->answers) < 0) return DKV_ERR_PROTOCOL;
    if (read_names(from->n_missing, from->missing, &out->missing)) return DKV_ERR_PROTOCOL;
    return read_names(from->n_replicas, from->replicas, &out->holding);
}

static int read_wait_reply(const Dkv__V1__WaitReply *from, dkv_reply *out) {
    if (!from->state || from->value.len > DKV_VALUE_MAX) return DKV_ERR_PROTOCOL;
    out->has_changed = from->changed != 0;
    out->seen = read_seen(from->state);
    if (out->has_changed && dkv_seen_is_present(&out->seen)) out->version = out->seen.version;
    out->value = dkv_wire_read_bytes(from->value);
    out->type = read_type(from->type);
    out->expires_ms = from->expires_ms;
    out->ttl_ms = from->ttl_ms;
    return DKV_OK;
}

int dkv_wire_read_reply(const Dkv__V1__Reply *from, dkv_reply *out) {
    *out = (dkv_reply){.lent = dkv_wire_read_version(from->lent),
                       .takes_tickets = from->takes_tickets != 0,
                       .takes_marked = from->takes_marked != 0};
    switch (from->body_case) {
    case DKV__V1__REPLY__BODY_GET:
        if (from->get->value.len > DKV_VALUE_MAX) return DKV_ERR_PROTOCOL;
        out->value = dkv_wire_read_bytes(from->get->value);
        out->version = dkv_wire_read_version(from->get->version);
        out->expires_ms = from->get->expires_ms;
        out->ttl_ms = from->get->ttl_ms;
        out->type = read_type(from->get->type);
        if (read_names(from->get->n_missing, from->get->missing, &out->missing))
            return DKV_ERR_PROTOCOL;
        return read_names(from->get->n_replicas, from->get->replicas, &out->holding);
    case DKV__V1__REPLY__BODY_PUT:
        out->outcome = DKV_OUTCOME_APPLIED;
        out->version = dkv_wire_read_version(from->put->version);
        out->has_newer = from->put->has_newer != 0;
        out->value = dkv_wire_read_bytes(from->put->previous);
        out->was_present = from->put->was_present != 0;
        out->number = from->put->number;
        out->expires_ms = from->put->expires_ms;
        if (out->value.len > DKV_VALUE_MAX) return DKV_ERR_PROTOCOL;
        return read_names(from->put->n_replicas, from->put->replicas, &out->holding);
    case DKV__V1__REPLY__BODY_DELETE:
        out->outcome = DKV_OUTCOME_APPLIED;
        out->version = dkv_wire_read_version(from->delete_->version);
        out->value = dkv_wire_read_bytes(from->delete_->previous);
        out->was_present = from->delete_->was_present != 0;
        if (out->value.len > DKV_VALUE_MAX) return DKV_ERR_PROTOCOL;
        return read_names(from->delete_->n_replicas, from->delete_->replicas, &out->holding);
    case DKV__V1__REPLY__BODY_COMMAND: return read_command_reply(from->command, out);
    case DKV__V1__REPLY__BODY_WAIT: return read_wait_reply(from->wait, out);
    case DKV__V1__REPLY__BODY_ERROR: return read_error(from->error, out);
    default: return DKV_ERR_PROTOCOL;
    }
}

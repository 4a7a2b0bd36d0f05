/* A new field of these messages needs a row here too, or it is not sent. */
#include "wire/direct.h"

#include "wire/table.h"

/* ---- requests ---- */

typedef struct request_item {
    uint64_t id;
    dkv_request request;
} request_item;

#define IN dkv_request
static const dkv_field get[] = {
    FIELD(1, SLICE, key),
    FIELD(2, NUMBER, level, .max = INT32_MAX),
    FIELD(3, NUMBER, timeout_ms, .max = INT32_MAX),
    FIELD(4, FLAG, failover),
    FIELD(5, FLAG, any_type),
    FIELD(6, FLAG, any_size),
    FIELD(7, FLAG, is_fresh),
    {0},
};
static const dkv_field put[] = {
    FIELD(1, SLICE, key),
    FIELD(2, SLICE, value),
    FIELD(3, NUMBER, level, .max = INT32_MAX),
    FIELD(4, NUMBER, timeout_ms, .max = INT32_MAX),
    VERSION(5, last_seen),
    FIELD(6, NUMBER, ttl_ms),
    FIELD(7, FIXED, expires_ms),
    {0},
};
#undef IN
#define IN request_item
static const dkv_field request_fields[] = {
    FIELD(1, FIXED, id),
    CHOICE(2, request, get, request.op, DKV_OP_GET),
    CHOICE(3, request, put, request.op, DKV_OP_PUT),
    VERSION(5, request.version),
    FIELD(6, FLAG, request.resent),
    FIELD(7, FLAG, request.borrows),
    FIELD(8, FLAG, request.copies),
    FIELD(9, FIXED, request.begin_by_ms),
    VERSION(29, request.ticket),
    {0},
};
#undef IN

/* ---- replies ---- */

typedef struct reply_item {
    uint64_t id;
    dkv_op op;
    dkv_reply reply;
} reply_item;

#define IN dkv_reply
static const dkv_field get_reply[] = {
    FIELD(1, SLICE, value, .max = DKV_VALUE_MAX),
    VERSION(2, version),
    FIELD(3, NAMES, holding),
    FIELD(4, FIXED, expires_ms),
    FIELD(5, NUMBER, ttl_ms),
    FIELD(6, NUMBER, type, .max = DKV_TYPE_LAST),
    FIELD(7, NAMES, missing),
    {0},
};
static const dkv_field put_reply[] = {
    VERSION(1, version),
    FIELD(2, NAMES, holding),
    FIELD(3, FLAG, has_newer),
    {0},
};
#undef IN
#define IN reply_item
static const dkv_field reply_fields[] = {
    FIELD(1, FIXED, id),
    CHOICE(2, reply, get_reply, op, DKV_OP_GET),
    CHOICE(3, reply, put_reply, op, DKV_OP_PUT),
    VERSION(6, reply.lent),
    {0},
};
#undef IN

bool dkv_direct_put_request(dkv_buf *out, uint64_t id, const dkv_request *request) {
    bool is_plain = request->op == DKV_OP_GET || request->op == DKV_OP_PUT;
    if (!is_plain || request->condition || request->type || request->database) return false;
    if (request->is_repeated) return false;
    return !dkv_table_append(out, request_fields, NULL, &(request_item){id, *request});
}

bool dkv_direct_put_reply(dkv_buf *out, uint64_t id, dkv_op op, const dkv_reply *reply) {
    if (reply->err || op > DKV_OP_PUT || reply->is_decided || reply->takes_marked) return false;
    return !dkv_table_append(out, reply_fields, NULL, &(reply_item){id, op, *reply});
}

bool dkv_direct_get_request(dkv_slice item, uint64_t *id, dkv_request *out) {
    request_item found = {0};
    if (!dkv_table_decode(request_fields, NULL, item, &found, NULL) || !found.request.op)
        return false;
    const dkv_request *r = &found.request;
    bool is_like_write = r->resent || r->borrows || r->copies || r->begin_by_ms || r->version.hlc ||
                         r->version.origin || r->ticket.hlc || r->ticket.origin;
    if (r->op == DKV_OP_GET && is_like_write) return false; /* the general code sorts that out */
    *id = found.id;
    *out = found.request;
    return true;
}

bool dkv_direct_get_reply(dkv_slice item, uint64_t *id, dkv_reply *out) {
    reply_item found = {0};
    if (!dkv_table_decode(reply_fields, NULL, item, &found, NULL) || !found.op) return false;
    if (found.op == DKV_OP_PUT) found.reply.outcome = DKV_OUTCOME_APPLIED;
    *id = found.id;
    *out = found.reply;
    return true;
}

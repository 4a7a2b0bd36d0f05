/* One table for each protobuf message says where the values of its fields are in the structs of
 * model/. Encoding and decoding follow these tables. A new field of these messages must be added
 * here too, or it is not sent. */
#include "wire/direct.h"

#include <assert.h>
#include <stddef.h>
#include <string.h>

#include "base/err.h"
#include "model/commands.h"
#include "model/use.h"
#include "model/weight.h"
#include "wire/frame.h"

typedef enum kind {
    FLAG,   /* varint: a bool */
    SMALL,  /* varint: a uint8_t, at most `max` */
    NUMBER, /* varint: an enum or a uint32_t, at most `max` */
    ABSENT, /* varint: an int that is NOT_FOUND, as a sint32 */
    LONG,   /* varint: a uint64_t */
    FIXED,  /* fixed64: a uint64_t */
    SLICE,  /* bytes: a dkv_slice, at most `max` bytes long */
    NAMES,  /* string, repeated: one of a dkv_node_names */
    PART,   /* message described by `fields`; left out if it is empty, and then has no parts */
    BODY,   /* message of a oneof. The enum at `which` has the value `max` if this one is set */
} kind;

typedef struct field {
    uint8_t kind;
    uint8_t number;  /* 0 ends a table */
    uint16_t key;    /* the bytes before the value: number << 3 | wire type */
    uint16_t offset; /* of the value in the struct */
    uint16_t which;
    uint32_t max;
    const struct field *fields;
} field;

enum { VARINT = 0, FIXED64 = 1, BYTES = 2 }; /* wire types */
#define ZIGZAG_ABSENT (-2 * DKV_ERR_NOT_FOUND - 1)
#define PARTS_MAX 8u /* more than one item can have */
#define WIRE_TYPE(kind) ((kind) <= LONG ? VARINT : (kind) == FIXED ? FIXED64 : BYTES)

/* A row of a table. AT gives the offset of a member. */
#define FIELD(number_, kind_, member, ...)                                              \
    {                                                                                   \
        .kind = (kind_), .number = (number_), .key = (number_) << 3 | WIRE_TYPE(kind_), \
        .offset = AT(member), __VA_ARGS__                                               \
    }

#define AT(member) offsetof(dkv_version, member)
static const field version[] = {
    FIELD(1, FIXED, hlc),
    FIELD(2, FIXED, origin),
    {0},
};
#undef AT

/* ---- requests ---- */

typedef struct request_item {
    uint64_t id;
    dkv_request request;
} request_item;

#define AT(member) offsetof(dkv_request, member)
static const field get[] = {
    FIELD(1, SLICE, key, .max = UINT32_MAX),
    FIELD(2, NUMBER, level, .max = INT32_MAX),
    FIELD(3, NUMBER, timeout_ms, .max = INT32_MAX),
    FIELD(4, FLAG, failover),
    FIELD(5, FLAG, any_type),
    FIELD(6, FLAG, any_size),
    FIELD(7, FLAG, is_fresh),
    {0},
};
static const field put[] = {
    FIELD(1, SLICE, key, .max = UINT32_MAX),
    FIELD(2, SLICE, value, .max = UINT32_MAX),
    FIELD(3, NUMBER, level, .max = INT32_MAX),
    FIELD(4, NUMBER, timeout_ms, .max = INT32_MAX),
    FIELD(5, PART, last_seen, .fields = version),
    FIELD(6, LONG, ttl_ms),
    FIELD(7, FIXED, expires_ms),
    {0},
};
#undef AT
#define AT(member) offsetof(request_item, member)
static const field request_fields[] = {
    FIELD(1, FIXED, id),
    FIELD(2, BODY, request, .which = AT(request.op), .max = DKV_OP_GET, .fields = get),
    FIELD(3, BODY, request, .which = AT(request.op), .max = DKV_OP_PUT, .fields = put),
    FIELD(5, PART, request.version, .fields = version),
    FIELD(6, FLAG, request.resent),
    FIELD(7, FLAG, request.borrows),
    FIELD(8, FLAG, request.copies),
    FIELD(9, FIXED, request.begin_by_ms),
    FIELD(29, PART, request.ticket, .fields = version),
    {0},
};
#undef AT

/* ---- replies ---- */

typedef struct reply_item {
    uint64_t id;
    dkv_op op;
    dkv_reply reply;
} reply_item;

#define AT(member) offsetof(dkv_reply, member)
static const field get_reply[] = {
    FIELD(1, SLICE, value, .max = DKV_VALUE_MAX),
    FIELD(2, PART, version, .fields = version),
    FIELD(3, NAMES, holding),
    FIELD(4, FIXED, expires_ms),
    FIELD(5, LONG, ttl_ms),
    FIELD(6, SMALL, type, .max = DKV_TYPE_LAST),
    {0},
};
static const field put_reply[] = {
    FIELD(1, PART, version, .fields = version),
    FIELD(2, NAMES, holding),
    FIELD(3, FLAG, has_newer),
    {0},
};
#undef AT
#define AT(member) offsetof(reply_item, member)
static const field reply_fields[] = {
    FIELD(1, FIXED, id),
    FIELD(2, BODY, reply, .which = AT(op), .max = DKV_OP_GET, .fields = get_reply),
    FIELD(3, BODY, reply, .which = AT(op), .max = DKV_OP_PUT, .fields = put_reply),
    FIELD(6, PART, reply.lent, .fields = version),
    {0},
};
#undef AT

/* ---- messages between nodes ---- */

#define AT(member) offsetof(dkv_record, member)
static const field record[] = {
    FIELD(1, SLICE, key, .max = DKV_KEY_MAX),
    FIELD(2, SLICE, value, .max = DKV_UNFINISHED_MAX),
    FIELD(3, PART, version, .fields = version),
    FIELD(4, NUMBER, kind, .max = DKV_KIND_TOMBSTONE),
    FIELD(5, FIXED, expires_ms),
    FIELD(6, SMALL, type, .max = UINT8_MAX),
    FIELD(7, SMALL, database, .max = DKV_DATABASE_RESERVED),
    {0},
};
#undef AT
#define AT(member) offsetof(dkv_terms, member)
static const field terms[] = {
    FIELD(1, NUMBER, kind, .max = DKV_TERMS_OFFER),
    FIELD(2, FIXED, previous.hlc),
    FIELD(3, FIXED, previous.origin),
    FIELD(4, SLICE, receipts, .max = UINT32_MAX),
    FIELD(5, SLICE, checks, .max = UINT32_MAX),
    FIELD(10, PART, last_write, .fields = version),
    FIELD(11, FLAG, is_ordered),
    {0},
};
#undef AT
#define AT(member) offsetof(dkv_fetched, member)
#define FETCHED_REST                                                                \
    FIELD(4, FLAG, version_only), FIELD(5, NUMBER, len_bytes, .max = UINT32_MAX),   \
        FIELD(6, FLAG, durable), FIELD(7, FLAG, serves), FIELD(9, LONG, horizon),   \
        FIELD(10, FLAG, is_behind), FIELD(11, PART, last_write, .fields = version), \
        FIELD(15, FLAG, is_final)
/* A reply has a record or an error, so each of the two has a table. */
static const field with_record[] = {
    FIELD(2, FLAG, in_sync),
    FIELD(3, PART, record, .fields = record),
    FETCHED_REST,
    {0},
};
static const field with_error[] = {
    FIELD(1, ABSENT, err),
    FIELD(2, FLAG, in_sync),
    FETCHED_REST,
    {0},
};
#undef AT
#define AT(member) offsetof(dkv_message, member)
/* The values of these two are in the same struct as those of the message around them. */
static const field fetch[] = {
    FIELD(1, SLICE, fetch.key, .max = DKV_KEY_MAX),
    FIELD(4, FLAG, fetch.version_only),
    FIELD(5, PART, fetch.ballot, .fields = version),
    FIELD(6, SMALL, fetch.database, .max = DKV_DATABASE_RESERVED),
    FIELD(13, FLAG, fetch.needs_no_vote),
    FIELD(14, FLAG, fetch.is_fresh),
    FIELD(15, FLAG, fetch.is_first),
    {0},
};
static const field apply_reply[] = {
    FIELD(3, FLAG, apply_reply.not_in_sync),
    FIELD(4, NUMBER, apply_reply.held, .max = DKV_PROMISED),
    FIELD(5, PART, apply_reply.newer, .fields = version),
    {0},
};
#define MESSAGE_REST                                                              \
    FIELD(28, LONG, horizon), FIELD(29, NUMBER, late, .max = DKV_LATE_CONFIRMED), \
        FIELD(30, LONG, log_end), FIELD(33, LONG, speed), FIELD(35, FLAG, is_tentative)
static const field message_fields[] = {
    FIELD(1, FIXED, id),
    FIELD(6, BODY, apply, .which = AT(kind), .max = DKV_MSG_APPLY, .fields = record),
    FIELD(7, BODY, kind, .which = AT(kind), .max = DKV_MSG_APPLY_REPLY, .fields = apply_reply),
    FIELD(8, BODY, kind, .which = AT(kind), .max = DKV_MSG_FETCH, .fields = fetch),
    FIELD(9, BODY, fetch_reply, .which = AT(kind), .max = DKV_MSG_FETCH_REPLY,
          .fields = with_record),
    MESSAGE_REST,
    FIELD(36, PART, terms, .fields = terms),
    FIELD(64, SLICE, pages.list, .max = UINT32_MAX),
    FIELD(65, NUMBER, pages.proof, .max = DKV_PAGES_ALL),
    FIELD(66, FLAG, is_awaited),
    {0},
};
static const field miss_fields[] = {
    FIELD(1, FIXED, id),
    FIELD(9, BODY, fetch_reply, .which = AT(kind), .max = DKV_MSG_FETCH_REPLY,
          .fields = with_error),
    MESSAGE_REST,
    {0},
};
#undef AT

/* ---- forwarded commands ---- */

/* A message, and the fields that it keeps in another form. */
typedef struct command_item {
    dkv_message message;
    uint32_t has_command, has_watch;
    bool is_light, is_write;
} command_item;

#define AT(member) offsetof(command_item, member)
static const field command[] = {
    FIELD(1, SLICE, message.forward.key, .max = UINT32_MAX),
    FIELD(3, NUMBER, message.forward.level, .max = INT32_MAX),
    FIELD(4, NUMBER, message.forward.timeout_ms, .max = INT32_MAX),
    FIELD(5, PART, message.forward.last_seen, .fields = version),
    FIELD(7, FLAG, message.forward.awaits_all),
    FIELD(8, FLAG, message.forward.may_stop),
    FIELD(9, SLICE, message.forward.commands, .max = UINT32_MAX),
    {0},
};
static const field forwarded[] = {
    FIELD(5, PART, message.forward.version, .fields = version),
    FIELD(6, FLAG, message.forward.resent),
    FIELD(7, FLAG, message.forward.borrows),
    FIELD(8, FLAG, message.forward.copies),
    FIELD(9, FIXED, message.forward.begin_by_ms),
    FIELD(12, BODY, message, .which = AT(has_command), .max = true, .fields = command),
    {0},
};
static const field forward[] = {
    FIELD(1, PART, message, .fields = forwarded),
    FIELD(3, SLICE, message.forward.peer.grant, .max = UINT32_MAX),
    FIELD(4, FLAG, message.forward.peer.is_step),
    FIELD(5, PART, message.forward.ticket, .fields = version),
    FIELD(6, SMALL, message.forward.peer.passes, .max = UINT8_MAX),
    FIELD(8, SMALL, message.forward.peer.use, .max = DKV_USE_DELETE),
    FIELD(9, SMALL, message.forward.peer.paid, .max = DKV_PAID_ANY),
    FIELD(10, FLAG, is_light),
    FIELD(11, FLAG, message.forward.peer.is_group),
    FIELD(12, FLAG, message.forward.peer.may_park),
    FIELD(20, FLAG, message.forward.peer.wants_end),
    FIELD(27, FLAG, message.forward.peer.publishes),
    FIELD(41, FLAG, message.forward.peer.awaits_briefly),
    FIELD(42, FLAG, message.forward.peer.is_ordered),
    FIELD(50, FLAG, message.forward.peer.no_touch),
    FIELD(60, FLAG, message.forward.peer.has_script_hashes),
    {0},
};
static const field watch[] = {
    FIELD(1, PART, message.forward_reply.watch.version, .fields = version),
    FIELD(2, FIXED, message.forward_reply.watch.since),
    FIELD(3, FLAG, message.forward_reply.watch.was_present),
    {0},
};
static const field command_reply[] = {
    FIELD(2, PART, message.forward_reply.version, .fields = version),
    FIELD(3, NAMES, message.forward_reply.holding),
    FIELD(4, BODY, message, .which = AT(has_watch), .max = true, .fields = watch),
    FIELD(5, FLAG, is_write),
    FIELD(6, SLICE, message.forward_reply.answers, .max = DKV_ANSWERS_BYTES_MAX),
    FIELD(7, FLAG, message.forward_reply.is_repeated),
    {0},
};
static const field forward_reply[] = {
    FIELD(6, PART, message.forward_reply.lent, .fields = version),
    FIELD(7, BODY, message, .which = AT(has_command), .max = true, .fields = command_reply),
    FIELD(10, FLAG, message.forward_reply.takes_tickets),
    FIELD(11, FLAG, message.forward_reply.takes_marked),
    {0},
};
#undef AT
#define AT(member) offsetof(command_item, message.member)
static const field command_fields[] = {
    FIELD(1, FIXED, id),
    FIELD(10, BODY, kind, .which = AT(kind), .max = DKV_MSG_FORWARD, .fields = forward),
    FIELD(11, BODY, kind, .which = AT(kind), .max = DKV_MSG_FORWARD_REPLY, .fields = forward_reply),
    MESSAGE_REST,
    {0},
};
#undef AT

/* ---- encoding ---- */

static size_t varint_len(uint64_t value) {
    size_t len = 1;
    for (; value >= 0x80; value >>= 7) len++;
    return len;
}

/* The lengths of all parts and bodies of an item, in the order in which `encode` writes them. */
typedef struct lengths {
    size_t all[PARTS_MAX];
    unsigned n;
} lengths;

static size_t bytes_len(const field *f, size_t len) {
    return varint_len(f->key) + varint_len(len) + len;
}

static uint8_t *put_slice(uint8_t *to, const field *f, dkv_slice from) {
    to = dkv_wire_put_varint(dkv_wire_put_varint(to, f->key), from.len);
    memcpy(to, from.data, from.len);
    return to + from.len;
}

/* The value of a varint. */
static uint64_t number_at(const field *f, const uint8_t *value) {
    if (f->kind == FLAG) return *(const bool *)value;
    if (f->kind == SMALL) return *value;
    if (f->kind == ABSENT) return ZIGZAG_ABSENT;
    if (f->kind == LONG) return *(const uint64_t *)(const void *)value;
    return *(const uint32_t *)(const void *)value;
}

static bool is_chosen(const field *f, const uint8_t *from) {
    return *(const uint32_t *)(const void *)(from + f->which) == f->max;
}

static size_t encoded_len(const field *f, const uint8_t *from, lengths *parts) {
    size_t len = 0;
    for (; f->number; f++) {
        const uint8_t *value = from + f->offset;
        switch ((kind)f->kind) {
        case FLAG:
        case SMALL:
        case NUMBER:
        case ABSENT:
        case LONG: {
            uint64_t number = number_at(f, value);
            if (number) len += varint_len(f->key) + varint_len(number);
            break;
        }
        case FIXED: len += *(const uint64_t *)(const void *)value ? 9 : 0; break;
        case SLICE: {
            size_t bytes = ((const dkv_slice *)(const void *)value)->len;
            if (bytes) len += bytes_len(f, bytes);
            break;
        }
        case NAMES: {
            const dkv_node_names *names = (const dkv_node_names *)(const void *)value;
            for (unsigned i = 0; i < names->n; i++) len += bytes_len(f, names->ids[i].len);
            break;
        }
        case PART:
        case BODY: {
            if (f->kind == BODY && !is_chosen(f, from)) break;
            unsigned at = parts->n++;
            size_t part = encoded_len(f->fields, value, parts);
            parts->all[at] = part;
            if (f->kind == BODY || part) len += bytes_len(f, part);
            break;
        }
        }
    }
    return len;
}

/* `next`: the length of the next part. */
static uint8_t *encode(const field *f, const uint8_t *from, const size_t **next, uint8_t *to) {
    for (; f->number; f++) {
        const uint8_t *value = from + f->offset;
        switch ((kind)f->kind) {
        case FLAG:
        case SMALL:
        case NUMBER:
        case ABSENT:
        case LONG: {
            uint64_t number = number_at(f, value);
            if (number) to = dkv_wire_put_varint(dkv_wire_put_varint(to, f->key), number);
            break;
        }
        case FIXED: {
            uint64_t number = *(const uint64_t *)(const void *)value;
            if (!number) break;
            *to++ = (uint8_t)f->key;
            dkv_put_le64(to, number);
            to += 8;
            break;
        }
        case SLICE: {
            dkv_slice bytes = *(const dkv_slice *)(const void *)value;
            if (bytes.len) to = put_slice(to, f, bytes);
            break;
        }
        case NAMES: {
            const dkv_node_names *names = (const dkv_node_names *)(const void *)value;
            for (unsigned i = 0; i < names->n; i++) to = put_slice(to, f, names->ids[i]);
            break;
        }
        case PART:
        case BODY: {
            if (f->kind == BODY && !is_chosen(f, from)) break;
            /* NOLINTNEXTLINE(clang-analyzer-core.uninitialized.Assign): encoded_len has set it */
            size_t part = *(*next)++;
            if (f->kind == PART && !part) break;
            to = dkv_wire_put_varint(dkv_wire_put_varint(to, f->key), part);
            to = encode(f->fields, value, next, to);
            break;
        }
        }
    }
    return to;
}

/* Appends an item of a batch. */
static bool append(dkv_buf *out, const field *fields, const void *item) {
    lengths parts;
    parts.n = 0;
    const size_t *next = parts.all;
    size_t len = encoded_len(fields, item, &parts);
    assert(parts.n <= PARTS_MAX);
    if (dkv_buf_reserve(out, 1 + varint_len(len) + len)) return false;
    uint8_t *to = out->data + out->len;
    *to++ = 1u << 3 | BYTES;
    to = encode(fields, item, &next, dkv_wire_put_varint(to, len));
    out->len = (size_t)(to - out->data);
    return true;
}

bool dkv_direct_put_request(dkv_buf *out, uint64_t id, const dkv_request *request) {
    bool is_plain = request->op == DKV_OP_GET || request->op == DKV_OP_PUT;
    if (!is_plain || request->condition || request->type || request->database) return false;
    if (request->is_repeated) return false;
    return append(out, request_fields, &(request_item){id, *request});
}

bool dkv_direct_put_reply(dkv_buf *out, uint64_t id, dkv_op op, const dkv_reply *reply) {
    if (reply->err || op > DKV_OP_PUT || reply->is_decided || reply->takes_marked) return false;
    return append(out, reply_fields, &(reply_item){id, op, *reply});
}

static bool put_fetch_reply(dkv_buf *out, const dkv_message *message) {
    const dkv_fetched *fetched = &message->fetch_reply;
    if (!dkv_version_is_none(fetched->promised)) return false;
    if (fetched->err) return fetched->err == DKV_ERR_NOT_FOUND && append(out, miss_fields, message);
    return !dkv_version_is_none(fetched->record.version) && append(out, message_fields, message);
}

static bool put_command_item(dkv_buf *out, const command_item *item) {
    const dkv_message *m = &item->message;
    if (m->terms.kind || m->pages.list.len || m->pages.proof || m->is_awaited) return false;
    return append(out, command_fields, item);
}

static bool put_forward(dkv_buf *out, const dkv_message *message) {
    const dkv_request *r = &message->forward;
    if (r->op != DKV_OP_COMMAND && r->op != DKV_OP_QUERY) return false;
    if (r->cancels || r->database || r->watch.since || r->peer.avoids || r->peer.notifies)
        return false;
    command_item item = {*message, .has_command = true,
                         .is_light = r->peer.weight == DKV_WEIGHT_LIGHT};
    return put_command_item(out, &item);
}

static bool put_forward_reply(dkv_buf *out, const dkv_message *message) {
    const dkv_reply *r = &message->forward_reply;
    if (r->err || !r->has_answers || r->is_spelled_out || r->missing.n) return false;
    if (r->hands_over || r->was_expired || r->tells_end || r->parked_us) return false;
    command_item item = {*message, .has_command = true, .has_watch = r->watch.since != 0,
                         .is_write = r->outcome == DKV_OUTCOME_APPLIED};
    return put_command_item(out, &item);
}

bool dkv_direct_put_message(dkv_buf *out, const dkv_message *message) {
    if (message->kind == DKV_MSG_FORWARD) return put_forward(out, message);
    if (message->kind == DKV_MSG_FORWARD_REPLY) return put_forward_reply(out, message);
    if (message->kind == DKV_MSG_APPLY) return append(out, message_fields, message);
    if (message->kind == DKV_MSG_FETCH_REPLY) return put_fetch_reply(out, message);
    if (message->kind == DKV_MSG_FETCH) {
        return message->fetch.key.len && append(out, message_fields, message);
    }
    if (message->kind != DKV_MSG_APPLY_REPLY) return false;
    bool is_usual =
        !message->apply_reply.err && !message->apply_reply.write_err &&
        !message->apply_reply.pressure &&
        (message->apply_reply.held != DKV_HELD || dkv_version_is_none(message->apply_reply.newer));
    return is_usual && append(out, message_fields, message);
}

/* ---- decoding ---- */

/* Takes a number of up to 63 bits, as encoders write it: protobuf-c refuses some numbers that are
 * padded with zeros. */
static bool take_number(dkv_slice *from, uint64_t *number) {
    const uint8_t *first = from->data;
    if (!dkv_wire_take_varint(from, number)) return false;
    ptrdiff_t len = from->data - first;
    return len == 1 || (len < 10 && from->data[-1] != 0);
}

static bool take_bytes(dkv_slice *from, uint64_t len, dkv_slice *out) {
    if (len > from->len) return false;
    *out = (dkv_slice){from->data, (size_t)len};
    from->data += len;
    from->len -= (size_t)len;
    return true;
}

static bool add_name(dkv_node_names *names, dkv_slice name) {
    if (names->n == DKV_REPLICAS_MAX || name.len < 1 || name.len > DKV_NAME_MAX) return false;
    if (memchr(name.data, 0, name.len)) return false;
    names->ids[names->n++] = name;
    return true;
}

static bool decode(const field *f, dkv_slice from, uint8_t *to);

/* Takes the value of field `f` from the front of `from`. `to`: the struct. */
static bool take_value(const field *f, dkv_slice *from, uint8_t *to) {
    void *value = to + f->offset;
    uint64_t number;
    dkv_slice bytes;
    if (f->kind == FIXED) {
        if (!take_bytes(from, 8, &bytes)) return false;
        *(uint64_t *)value = dkv_le64(bytes.data);
        return true;
    }
    if (!take_number(from, &number)) return false;
    switch ((kind)f->kind) {
    case FLAG: *(bool *)value = number != 0; return true;
    case SMALL: *(uint8_t *)value = (uint8_t)number; return number <= f->max;
    case ABSENT: *(int *)value = DKV_ERR_NOT_FOUND; return number == ZIGZAG_ABSENT;
    case LONG: *(uint64_t *)value = number; return true;
    case NUMBER: *(uint32_t *)value = (uint32_t)number; return number <= f->max;
    default: break;
    }
    if (!take_bytes(from, number, &bytes)) return false;
    switch ((kind)f->kind) {
    case SLICE: *(dkv_slice *)value = bytes; return bytes.len <= f->max;
    case NAMES: return add_name(value, bytes);
    case BODY: {
        uint32_t *which = (uint32_t *)(void *)(to + f->which);
        if (*which) return false;
        *which = f->max;
        return decode(f->fields, bytes, value);
    }
    default: return decode(f->fields, bytes, value);
    }
}

/* Encoders write fields in the order of their numbers, and each field once, so the search never
 * turns back. */
static bool decode(const field *f, dkv_slice from, uint8_t *to) {
    uint64_t key;
    while (from.len) {
        if (!take_number(&from, &key)) return false;
        while (f->number && f->key != key) f++;
        if (!f->number || !take_value(f, &from, to)) return false;
        if (f->kind != NAMES) f++;
    }
    return true;
}

bool dkv_direct_get_request(dkv_slice item, uint64_t *id, dkv_request *out) {
    request_item found = {0};
    if (!decode(request_fields, item, (uint8_t *)&found) || !found.request.op) return false;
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
    if (!decode(reply_fields, item, (uint8_t *)&found) || !found.op) return false;
    if (found.op == DKV_OP_PUT) found.reply.outcome = DKV_OUTCOME_APPLIED;
    *id = found.id;
    *out = found.reply;
    return true;
}

static bool is_valid_record(const dkv_record *r) {
    return !dkv_version_is_none(r->version) && dkv_type_fits(r->type, r->value.len) &&
           (r->kind == DKV_KIND_VALUE || (r->value.len == 0 && r->expires_ms == 0 && r->type == 0));
}

static bool get_command_item(dkv_slice item, dkv_message *out) {
    command_item found;
    memset(&found, 0, sizeof found); /* an initializer need not clear a whole union */
    if (!decode(command_fields, item, (uint8_t *)&found) || !found.has_command) return false;
    *out = found.message;
    if (out->kind == DKV_MSG_FORWARD) {
        out->forward.op = DKV_OP_COMMAND;
        out->forward.peer.weight = found.is_light ? DKV_WEIGHT_LIGHT : DKV_WEIGHT_FIXED;
        return !dkv_request_check(&out->forward, NULL);
    }
    dkv_reply *reply = &out->forward_reply;
    reply->has_answers = true;
    reply->outcome = found.is_write ? DKV_OUTCOME_APPLIED : DKV_OUTCOME_NONE;
    return (!found.has_watch || reply->watch.since) && dkv_answers_check(reply->answers) >= 0;
}

bool dkv_direct_get_message(dkv_slice item, dkv_message *out) {
    *out = (dkv_message){0};
    if (!decode(message_fields, item, (uint8_t *)out)) {
        if (out->kind != DKV_MSG_FETCH_REPLY) return get_command_item(item, out);
        *out = (dkv_message){0};
        return decode(miss_fields, item, (uint8_t *)out) && out->fetch_reply.err;
    }
    if (!dkv_page_list_is_valid(out->pages.list)) return false;
    if (out->kind == DKV_MSG_APPLY) return out->apply.key.len && is_valid_record(&out->apply);
    if (out->kind == DKV_MSG_FETCH) return out->fetch.key.len;
    if (out->kind == DKV_MSG_FETCH_REPLY) return is_valid_record(&out->fetch_reply.record);
    bool has_newer = !dkv_version_is_none(out->apply_reply.newer);
    return out->kind == DKV_MSG_APPLY_REPLY && has_newer == (out->apply_reply.held != DKV_HELD);
}

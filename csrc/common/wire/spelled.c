/* Answers are encoded by hand: protobuf-c would need a hundred bytes for each item. */
#include "wire/spelled.h"

#include "base/err.h"
#include "model/commands.h"
#include "model/transaction.h"
#include "wire/frame.h"

#define SPELLED_MAX (DKV_ANSWERS_BYTES_MAX + 262144u) /* less than a message can have */
#define HEADS_MAX 32u                                 /* bytes of a Reply around its body */

/* A field's number << 3 | wire type. */
enum {
    FIRST = 1 << 3 | DKV_WIRE_BYTES,
    REPLY_ID = 1 << 3 | 1,
    REPLY_COMMAND = 7 << 3 | DKV_WIRE_BYTES
};

static const uint8_t keys[] = {
    [DKV_ANSWER_INTEGER] = 1 << 3,
    [DKV_ANSWER_DOUBLE] = 2 << 3 | 1,
    [DKV_ANSWER_BYTES] = 3 << 3 | DKV_WIRE_BYTES,
    [DKV_ANSWER_STATUS] = 4 << 3 | DKV_WIRE_BYTES,
    [DKV_ANSWER_ERROR] = 5 << 3 | DKV_WIRE_BYTES,
    [DKV_ANSWER_ARRAY] = 6 << 3 | DKV_WIRE_BYTES,
    [DKV_ANSWER_SET] = 7 << 3 | DKV_WIRE_BYTES,
    [DKV_ANSWER_MAP] = 8 << 3 | DKV_WIRE_BYTES,
    [DKV_ANSWER_PAIRS] = 9 << 3 | DKV_WIRE_BYTES,
    [DKV_ANSWER_BY_KEY] = 8 << 3 | DKV_WIRE_BYTES,
    [DKV_ANSWER_PUBLICATIONS] = 3 << 3 | DKV_WIRE_BYTES,
    [DKV_ANSWER_NOTIFICATIONS] = 3 << 3 | DKV_WIRE_BYTES,
    [DKV_ANSWER_POINT] = 6 << 3 | DKV_WIRE_BYTES,
};

static int pack(ProtobufCBinaryData packed, Dkv__V1__Command *const *commands, size_t n_commands,
                dkv_buf *list) {
    dkv_buf room = {0};
    int err = dkv_buf_append(list, dkv_wire_read_bytes(packed));
    for (size_t i = 0; !err && i < n_commands; i++) {
        size_t n = commands[i]->n_arguments;
        err = dkv_buf_reserve(&room, n * sizeof(dkv_slice));
        dkv_slice *at = (dkv_slice *)room.data;
        for (size_t k = 0; !err && k < n; k++)
            at[k] = dkv_wire_read_bytes(commands[i]->arguments[k]);
        if (!err) err = dkv_commands_add(list, (dkv_args){at, n});
    }
    dkv_buf_free(&room);
    return err;
}

int dkv_wire_pack_commands(const Dkv__V1__CommandRequest *from, dkv_buf *list) {
    return pack(from->packed_commands, from->commands, from->n_commands, list);
}

/* One without a state gets the kind 0, which makes the request invalid. */
static dkv_expectation read_expectation(const Dkv__V1__Expectation *from, uint8_t database) {
    dkv_expectation to = {.database = database, .key = dkv_wire_read_bytes(from->key)};
    switch (from->state_case) {
    case DKV__V1__EXPECTATION__STATE_VALUE:
        to.kind = DKV_EXPECT_VALUE;
        to.bytes = dkv_wire_read_bytes(from->value);
        break;
    case DKV__V1__EXPECTATION__STATE_SHA256:
        to.kind = DKV_EXPECT_SHA256;
        to.bytes = dkv_wire_read_bytes(from->sha256);
        break;
    case DKV__V1__EXPECTATION__STATE_ABSENT: to.kind = from->absent ? DKV_EXPECT_ABSENT : 0; break;
    case DKV__V1__EXPECTATION__STATE_WATCH:
        to.kind = DKV_EXPECT_WATCH;
        to.watch = dkv_wire_read_watch(from->watch);
        break;
    default: break;
    }
    return to;
}

int dkv_wire_pack_transaction(const Dkv__V1__TransactionRequest *from, dkv_request *request,
                              dkv_buf *kept) {
    int err = dkv_buf_reserve(kept, from->id.len + 1);
    if (!err) err = dkv_buf_append(kept, request->transaction_id);
    if (!err) err = dkv_buf_append(kept, request->conditions);
    for (size_t i = 0; !err && i < from->n_conditions; i++) {
        dkv_expectation condition = read_expectation(from->conditions[i], request->database);
        err = dkv_conditions_add(kept, &condition);
    }
    size_t commands_at = kept->len;
    if (!err) err = pack(from->packed_commands, from->commands, from->n_commands, kept);
    if (err) return err;
    request->transaction_id.data = kept->data;
    request->conditions = (dkv_slice){kept->data + from->id.len, commands_at - from->id.len};
    request->commands = (dkv_slice){kept->data + commands_at, kept->len - commands_at};
    return DKV_OK;
}

static size_t field_len(size_t len) {
    return 1 + dkv_wire_varint_len(len) + len;
}

static uint8_t *put_head(uint8_t *to, uint8_t key, uint64_t number) {
    *to++ = key;
    return dkv_wire_put_varint(to, number);
}

static uint64_t zigzag(int64_t number) {
    return (uint64_t)number << 1 ^ (number < 0 ? UINT64_MAX : 0);
}

/* The length of an Answer whose items have this length. */
static size_t answer_len(const dkv_answer *answer, size_t items) {
    if (answer->kind == DKV_ANSWER_INTEGER) return 1 + dkv_wire_varint_len(zigzag(answer->number));
    if (answer->kind == DKV_ANSWER_DOUBLE) return 9;
    return keys[answer->kind] ? field_len(answer->bytes.len + items) : 0;
}

/* Takes up to `n` answers, and returns their length as a repeated field. */
static size_t items_len(dkv_slice *list, uint32_t n) {
    size_t len = 0;
    for (; n && list->len; n--) {
        dkv_answer answer = dkv_answers_next(list);
        len += field_len(answer_len(&answer, items_len(list, answer.n)));
    }
    return len;
}

/* The items of an answer follow it in both formats. */
static uint8_t *put_answers(uint8_t *to, dkv_slice list) {
    while (list.len) {
        dkv_answer answer = dkv_answers_next(&list);
        dkv_slice rest = list;
        size_t items = items_len(&rest, answer.n);
        uint8_t key = keys[answer.kind];
        to = put_head(to, FIRST, answer_len(&answer, items));
        if (answer.kind == DKV_ANSWER_INTEGER) {
            to = put_head(to, key, zigzag(answer.number));
        } else if (answer.kind == DKV_ANSWER_DOUBLE) {
            uint64_t bits;
            memcpy(&bits, &answer.real, sizeof bits);
            *to = key;
            dkv_put_le64(to + 1, bits);
            to += 9;
        } else if (key) {
            to = put_head(to, key, answer.bytes.len + items);
            if (answer.bytes.len) memcpy(to, answer.bytes.data, answer.bytes.len);
            to += answer.bytes.len;
        }
    }
    return to;
}

bool dkv_wire_can_spell(dkv_slice answers) {
    return items_len(&answers, UINT32_MAX) <= SPELLED_MAX;
}

/* `id`: of the Reply; NULL: only its body is wanted. */
static int put(dkv_buf *out, const uint64_t *id, const dkv_reply *reply) {
    dkv_wire_reply parts;
    dkv_wire_fill_reply(0, DKV_OP_COMMAND, reply, &parts);
    dkv_slice list = reply->answers;
    size_t len = items_len(&list, UINT32_MAX) + protobuf_c_message_get_packed_size(&parts.body);
    if (dkv_buf_reserve(out, HEADS_MAX + len)) return DKV_ERR_NO_MEMORY;
    uint8_t *to = out->data + out->len;
    if (id) {
        to = put_head(to, FIRST, 9 + field_len(len));
        *to = REPLY_ID;
        dkv_put_le64(to + 1, *id);
        to = put_head(to + 9, REPLY_COMMAND, len);
    }
    to = put_answers(to, reply->answers);
    out->len = (size_t)(to - out->data) + protobuf_c_message_pack(&parts.body, to);
    return DKV_OK;
}

int dkv_wire_put_spelled_body(dkv_buf *out, const dkv_reply *reply) {
    return put(out, NULL, reply);
}

int dkv_wire_put_spelled_reply(dkv_buf *out, uint64_t id, const dkv_reply *reply) {
    return put(out, &id, reply);
}

/* wire/peer_fields.c: the rows describe proto/peer.proto, and read and write it like protobuf-c. */
#include "base/err.h"
#include "peer.pb-c.h"
#include "wire/parts.h"
#include "wire/peer_fields.h"
#include "wire_items.h"
#include "wire_samples.h"

/* ---- rows ---- */

static bool is_number(ProtobufCType type) {
    return type == PROTOBUF_C_TYPE_UINT32 || type == PROTOBUF_C_TYPE_UINT64 ||
           type == PROTOBUF_C_TYPE_ENUM;
}

/* Whether the row's kind suits both the field's type and the member's size. */
static bool fits(const dkv_field *row, const ProtobufCFieldDescriptor *field) {
    ProtobufCType type = field->type;
    bool repeats = row->kind >= DKV_FIELD_NAMES && row->kind <= DKV_FIELD_FIXEDS;
    if (repeats != (field->label == PROTOBUF_C_LABEL_REPEATED)) return false;
    switch ((dkv_field_kind)row->kind) {
    case DKV_FIELD_FLAG: return type == PROTOBUF_C_TYPE_BOOL && row->size == sizeof(bool);
    case DKV_FIELD_NUMBER:
    case DKV_FIELD_NUMBERS:
        return is_number(type) &&
               (type == PROTOBUF_C_TYPE_UINT64 ? row->size == 8 : row->size <= 4);
    case DKV_FIELD_SIGNED:
    case DKV_FIELD_ERR:
        return type == PROTOBUF_C_TYPE_SINT64 ? row->size == 8
                                              : type == PROTOBUF_C_TYPE_SINT32 && row->size == 4;
    case DKV_FIELD_FIXED:
    case DKV_FIELD_FIXEDS: return type == PROTOBUF_C_TYPE_FIXED64 && row->size == 8;
    case DKV_FIELD_SLICE:
        return (type == PROTOBUF_C_TYPE_BYTES || type == PROTOBUF_C_TYPE_STRING) &&
               row->size == sizeof(dkv_slice);
    case DKV_FIELD_NAMES:
        return type == PROTOBUF_C_TYPE_STRING && row->size == sizeof(dkv_node_names);
    case DKV_FIELD_PART:
    case DKV_FIELD_CHOICE: return type == PROTOBUF_C_TYPE_MESSAGE && row->fields;
    case DKV_FIELD_INNER: return type == PROTOBUF_C_TYPE_MESSAGE && row->size == sizeof(dkv_inner);
    }
    return false;
}

/* The fields of a descriptor are in the order of their numbers, like the rows. */
static void check_rows(const dkv_field *rows, const ProtobufCMessageDescriptor *type) {
    for (unsigned i = 0; i < type->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &type->fields[i];
        bool is_body = field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF;
        CHECK(!is_body || field->id < DKV_MSG_NUMBERS);
        const dkv_field *row = is_body ? &dkv_body_fields[field->id] : rows++;
        bool has_row = row->number == field->id && fits(row, field);
        if (!has_row) fprintf(stderr, "no row fits %s.%s\n", type->short_name, field->name);
        CHECK(has_row && row->level <= DKV_FEATURE_LEVEL_MAX);
        if (row->fields) check_rows(row->fields, field->descriptor);
    }
    CHECK(rows->number == 0);
}

static void each_field_of_the_protocol_has_a_row(void) {
    check_rows(dkv_head_fields, &dkv__v1__message__descriptor);
}

/* A new field of these messages needs a row too, and a value in the samples below. */
static void forwarded_commands_have_no_other_fields(void) {
    CHECK(dkv__v1__command_request__descriptor.n_fields == 9);
    CHECK(dkv__v1__command_reply__descriptor.n_fields == 8);
}

static void a_message_needs_the_highest_level_of_its_kind_and_its_fields(void) {
    dkv_message pong = {.kind = DKV_MSG_PONG, .pong.time.wall_ms = 1};
    CHECK(dkv_wire_message_level(&pong) == 1);
    pong.speed = 1;
    CHECK(dkv_wire_message_level(&pong) == 2);
    pong.pong.pressure = 1;
    CHECK(dkv_wire_message_level(&pong) == 4);
    pong.pong.busy_ms = 1;
    CHECK(dkv_wire_message_level(&pong) == 6);

    dkv_message apply = {.kind = DKV_MSG_APPLY, .apply.database = 1};
    CHECK(dkv_wire_message_level(&apply) == 2);
    apply.terms.is_ordered = true;
    CHECK(dkv_wire_message_level(&apply) == 5);
    CHECK(dkv_wire_message_level(&(dkv_message){.kind = DKV_MSG_TOUCH}) == 5);
}

/* ---- bytes ---- */

static void put_again(void *batch, const dkv_message *message) {
    CHECK(!dkv_wire_put_message(batch, message));
}

/* Decodes a batch with this item, and encodes it to `out`. */
static int reencode(dkv_slice item, dkv_buf *out) {
    uint8_t head[11] = {1u << 3 | DKV_WIRE_BYTES};
    size_t head_len = (size_t)(dkv_wire_put_varint(head + 1, item.len) - head);
    dkv_buf batch = {0};
    CHECK(!dkv_buf_append(&batch, (dkv_slice){head, head_len}) && !dkv_buf_append(&batch, item));
    out->len = 0;
    int err = dkv_wire_each_message(dkv_buf_slice(&batch), put_again, out);
    dkv_buf_free(&batch);
    return err;
}

static dkv_message any_sent_message(uint64_t run) {
    dkv_message message = any_message(nth_kind(run));
    message.log_end = dkv_rand_next(&dice) >> below(64);
    message.speed = below(2) ? 0 : dkv_rand_next(&dice) >> 32;
    return message;
}

static void all_messages_have_the_bytes_of_protobuf(void) {
    dkv_buf batch = {0}, again = {0};
    seed_dice();
    for (uint64_t run = 0; run < check_runs * count_kinds(); run++) {
        dkv_message message = any_sent_message(run);
        batch.len = 0;
        put_again(&batch, &message);
        check_like_protobuf(&batch, &dkv__v1__message__descriptor);
        dkv_slice item = only_item(&batch);
        Dkv__V1__Message *read = dkv__v1__message__unpack(NULL, item.len, item.data);
        CHECK(read->log_end == message.log_end && read->speed == message.speed);
        dkv__v1__message__free_unpacked(read, NULL);
        CHECK(!reencode(item, &again) && dkv_slice_eq(only_item(&again), item));
    }
    dkv_buf_free(&batch);
    dkv_buf_free(&again);
}

/* Protobuf allows any order. Here the first field becomes the last one. */
static void fields_may_come_in_another_order(void) {
    dkv_buf batch = {0}, turned = {0}, again = {0};
    seed_dice();
    for (uint64_t run = 0; run < check_runs * count_kinds(); run++) {
        dkv_message message = any_sent_message(run);
        batch.len = turned.len = 0;
        put_again(&batch, &message);
        dkv_slice item = only_item(&batch), rest = item, content;
        CHECK(!dkv_wire_take_field(&rest, &(uint64_t){0}, &content));
        CHECK(!dkv_buf_append(&turned, rest));
        CHECK(!dkv_buf_append(&turned, (dkv_slice){item.data, item.len - rest.len}));
        CHECK(!reencode(dkv_buf_slice(&turned), &again) && dkv_slice_eq(only_item(&again), item));
    }
    dkv_buf_free(&batch);
    dkv_buf_free(&turned);
    dkv_buf_free(&again);
}

static void flip_a_bit(dkv_buf *batch) {
    size_t len = only_item(batch).len;
    batch->data[batch->len - len + below(len)] ^= (uint8_t)(1u << below(8));
}

/* What is accepted after damage means the same as what protobuf-c makes of it. */
static void damaged_messages_are_read_like_protobuf(void) {
    dkv_buf batch = {0}, repacked = {0}, ours = {0}, theirs = {0};
    unsigned accepted = 0;
    seed_dice();
    for (uint64_t run = 0; run < 10 * check_runs * count_kinds(); run++) {
        dkv_message message = any_sent_message(run);
        batch.len = repacked.len = 0;
        put_again(&batch, &message);
        flip_a_bit(&batch);
        dkv_slice item = only_item(&batch);
        if (reencode(item, &ours)) continue;
        accepted++;
        Dkv__V1__Message *read = dkv__v1__message__unpack(NULL, item.len, item.data);
        CHECK(read && !dkv_wire_append(&repacked, &read->base));
        dkv__v1__message__free_unpacked(read, NULL);
        CHECK(!reencode(dkv_buf_slice(&repacked), &theirs));
        CHECK(dkv_slice_eq(dkv_buf_slice(&ours), dkv_buf_slice(&theirs)));
    }
    CHECK(accepted > 0);
    dkv_buf *all[] = {&batch, &repacked, &ours, &theirs};
    for (size_t i = 0; i < sizeof all / sizeof *all; i++) dkv_buf_free(all[i]);
}

static void a_fetch_reply_has_either_a_record_or_an_error(void) {
    static const uint8_t both[] = {0x4A, 4, 0x08, 1, 0x1A, 0}, neither[] = {0x4A, 0},
                         miss[] = {0x4A, 2, 0x08, 1};
    dkv_buf again = {0};
    CHECK(reencode((dkv_slice){both, sizeof both}, &again) == DKV_ERR_PROTOCOL);
    CHECK(reencode((dkv_slice){neither, sizeof neither}, &again) == DKV_ERR_PROTOCOL);
    CHECK(reencode((dkv_slice){miss, sizeof miss}, &again) == DKV_OK);
    CHECK(dkv_slice_eq(only_item(&again), (dkv_slice){miss, sizeof miss}));
    dkv_buf_free(&again);
}

/* ---- forwarded commands, which wire/parts.c can also encode and decode ---- */

static bool rarely(void) {
    return below(16) == 0;
}

static dkv_request any_command(void) {
    dkv_request r = any_forwarded();
    while (r.op != DKV_OP_COMMAND) r = any_forwarded();
    if (below(2)) r.op = DKV_OP_QUERY;
    if (below(2)) r.ticket = any_version();
    if (below(2)) r.last_seen = any_version();
    if (below(2)) r.begin_by_ms = below(1000);
    if (rarely()) r.version = any_version();
    if (rarely()) r.peer.grant = any_key();
    r.peer.passes = (uint8_t)below(3);
    r.peer.use = (uint8_t)below(DKV_USE_READ + 1);
    r.peer.paid = (uint8_t)below(DKV_PAID_ANY + 2);
    r.peer.avoids = rarely();
    r.peer.notifies = rarely();
    bool *flags[] = {&r.resent,       &r.borrows,        &r.copies,
                     &r.peer.is_step, &r.peer.wants_end, &r.cancels};
    for (size_t i = 0; i < sizeof flags / sizeof *flags; i++) *flags[i] = rarely();
    return r;
}

static dkv_reply any_answers(void) {
    dkv_reply r = any_reply(DKV_OP_COMMAND);
    r.parked_us = rarely();
    bool *flags[] = {&r.is_repeated, &r.takes_tickets, &r.takes_marked, &r.has_awaited,
                     &r.hands_over,  &r.was_expired,   &r.tells_end,    &r.is_spelled_out};
    for (size_t i = 0; i < sizeof flags / sizeof *flags; i++) *flags[i] = rarely();
    return r;
}

static void check_same_bytes(const ProtobufCMessage *one, const ProtobufCMessage *other) {
    dkv_buf a = {0}, b = {0};
    CHECK(!dkv_wire_append(&a, one) && !dkv_wire_append(&b, other));
    CHECK(dkv_slice_eq(dkv_buf_slice(&a), dkv_buf_slice(&b)));
    dkv_buf_free(&a);
    dkv_buf_free(&b);
}

static void check_same_request(const dkv_request *request, const Dkv__V1__Request *expected) {
    dkv_wire_request filled;
    dkv_wire_fill_request(0, request, &filled);
    check_same_bytes(&filled.request.base, &expected->base);
}

static void check_same_answers(const dkv_reply *reply, const Dkv__V1__Reply *expected) {
    dkv_wire_reply filled;
    dkv_wire_fill_reply(0, DKV_OP_COMMAND, reply, &filled);
    check_same_bytes(&filled.reply.base, &expected->base);
}

static unsigned n_compared[2];

/* `user`: the same bytes, as protobuf-c has read them. */
static void compare_with_parts(void *user, const dkv_message *message) {
    const Dkv__V1__Message *read = user;
    CHECK(read && (unsigned)read->body_case == (unsigned)message->kind);
    if (message->kind == DKV_MSG_FORWARD && !read->forward->awaits_all) {
        dkv_request request;
        dkv_wire_request expected;
        dkv_wire_read_request(read->forward->request, &request);
        dkv_wire_fill_request(0, &request, &expected);
        check_same_request(&message->forward, &expected.request);
        n_compared[0]++;
    } else if (message->kind == DKV_MSG_FORWARD_REPLY && !read->n_missing) {
        dkv_reply reply;
        dkv_wire_reply expected;
        CHECK(!dkv_wire_read_reply(read->forward_reply, &reply));
        dkv_wire_fill_reply(0, DKV_OP_COMMAND, &reply, &expected);
        check_same_answers(&message->forward_reply, &expected.reply);
        n_compared[1]++;
    }
}

/* Both codecs write the same bytes. They also read the same from them, even after damage. */
static void forwarded_commands_are_like_protobuf(void) {
    dkv_buf batch = {0};
    seed_dice();
    for (uint64_t run = 0; run < 200 * check_runs; run++) {
        dkv_message message = {DKV_MSG_FORWARD, .id = run, .log_end = below(1000)};
        if (run % 2) {
            message.forward = any_command();
        } else {
            message.kind = DKV_MSG_FORWARD_REPLY;
            message.forward_reply = any_answers();
        }
        batch.len = 0;
        put_again(&batch, &message);
        check_like_protobuf(&batch, &dkv__v1__message__descriptor);
        dkv_slice item = only_item(&batch);
        Dkv__V1__Message *read = dkv__v1__message__unpack(NULL, item.len, item.data);
        if (run % 2) {
            check_same_request(&message.forward, read->forward->request);
        } else {
            check_same_answers(&message.forward_reply, read->forward_reply);
        }
        dkv__v1__message__free_unpacked(read, NULL);

        if (below(2)) flip_a_bit(&batch);
        read = dkv__v1__message__unpack(NULL, item.len, item.data);
        dkv_wire_each_message(dkv_buf_slice(&batch), compare_with_parts, read);
        dkv__v1__message__free_unpacked(read, NULL);
    }
    CHECK(n_compared[0] && n_compared[1]);
    dkv_buf_free(&batch);
}

static const check_test tests[] = {
    CHECK_TEST(each_field_of_the_protocol_has_a_row),
    CHECK_TEST(forwarded_commands_have_no_other_fields),
    CHECK_TEST(a_message_needs_the_highest_level_of_its_kind_and_its_fields),
    CHECK_TEST(all_messages_have_the_bytes_of_protobuf),
    CHECK_TEST(fields_may_come_in_another_order),
    CHECK_TEST(damaged_messages_are_read_like_protobuf),
    CHECK_TEST(a_fetch_reply_has_either_a_record_or_an_error),
    CHECK_TEST(forwarded_commands_are_like_protobuf),
};

CHECK_MAIN(tests)

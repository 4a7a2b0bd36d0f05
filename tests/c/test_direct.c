/* csrc/common/wire/direct.h: frequent items have the same bytes as with protobuf-c, and whatever is
 * decoded directly, protobuf-c decodes to the same. */
#include "base/err.h"
#include "model/use.h"
#include "peer.pb-c.h"
#include "wire/direct.h"
#include "wire/parts.h"
#include "wire_samples.h"

/* The content of a batch's only item. */
static dkv_slice only_item(const dkv_buf *batch) {
    size_t at = 1; /* after the key; then comes the length */
    while (batch->data[at] & 0x80) at++;
    return (dkv_slice){batch->data + at + 1, batch->len - at - 1};
}

static void check_like_protobuf(const dkv_buf *batch, const ProtobufCMessageDescriptor *type) {
    dkv_slice item = only_item(batch);
    ProtobufCMessage *message = protobuf_c_message_unpack(type, NULL, item.len, item.data);
    CHECK(message != NULL);
    CHECK(protobuf_c_message_get_packed_size(message) == item.len);
    uint8_t *packed = malloc(item.len + 1);
    protobuf_c_message_pack(message, packed);
    CHECK(memcmp(packed, item.data, item.len) == 0);
    free(packed);
    protobuf_c_message_free_unpacked(message, NULL);
}

static void requests_are_like_protobuf(void) {
    dkv_buf batch = {0};
    seed_dice();
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_request request = any_request(), back;
        uint64_t id = dkv_rand_next(&dice), back_id;
        batch.len = 0;
        bool is_plain = request.op <= DKV_OP_PUT && !request.condition && !request.database;
        CHECK(dkv_direct_put_request(&batch, id, &request) == is_plain);
        if (!is_plain) continue;
        check_like_protobuf(&batch, &dkv__v1__request__descriptor);
        CHECK(dkv_direct_get_request(only_item(&batch), &back_id, &back));
        CHECK(back_id == id && same_request(&back, &request));
    }
    dkv_buf_free(&batch);
}

static void replies_are_like_protobuf(void) {
    dkv_buf batch = {0};
    seed_dice();
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_op op = run % 2 ? DKV_OP_GET : DKV_OP_PUT;
        dkv_reply reply = any_reply(op), back;
        uint64_t id = dkv_rand_next(&dice), back_id;
        batch.len = 0;
        CHECK(dkv_direct_put_reply(&batch, id, op, &reply) == (!reply.err && !reply.is_decided));
        if (reply.err || reply.is_decided) continue;
        check_like_protobuf(&batch, &dkv__v1__reply__descriptor);
        CHECK(dkv_direct_get_reply(only_item(&batch), &back_id, &back));
        CHECK(back_id == id && same_reply(&back, &reply));
    }
    dkv_buf_free(&batch);
}

static void messages_are_like_protobuf(void) {
    dkv_buf batch = {0};
    seed_dice();
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_message message = any_message(run % 2 ? DKV_MSG_APPLY : DKV_MSG_APPLY_REPLY), back;
        if (run % 2 == 0)
            message.apply_reply.err = message.apply_reply.write_err =
                message.apply_reply.first_use = 0;
        message.log_end = dkv_rand_next(&dice) >> below(64);
        message.speed = below(2) ? 0 : dkv_rand_next(&dice) >> 32;
        batch.len = 0;
        CHECK(dkv_direct_put_message(&batch, &message));
        check_like_protobuf(&batch, &dkv__v1__message__descriptor);
        /* Numbers of 64 bits are left to protobuf-c. */
        bool is_usual = message.log_end >> 63 == 0;
        CHECK(dkv_direct_get_message(only_item(&batch), &back) == is_usual);
        CHECK(!is_usual || (same_message(&back, &message) && back.log_end == message.log_end));
        CHECK(!is_usual || back.speed == message.speed);
    }
    dkv_buf_free(&batch);
}

static bool is_frequent(const dkv_message *message) {
    const dkv_fetched *fetched = &message->fetch_reply;
    if (message->kind == DKV_MSG_FETCH) return message->fetch.key.len > 0;
    return (!fetched->err || fetched->err == DKV_ERR_NOT_FOUND) &&
           dkv_version_is_none(fetched->promised);
}

static void fetches_are_like_protobuf(void) {
    dkv_buf batch = {0};
    seed_dice();
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_message message = any_message(run % 2 ? DKV_MSG_FETCH : DKV_MSG_FETCH_REPLY), back;
        if (run % 4 == 0 && message.fetch_reply.err) message.fetch_reply.err = DKV_ERR_NOT_FOUND;
        message.log_end = dkv_rand_next(&dice) >> 1;
        batch.len = 0;
        CHECK(dkv_direct_put_message(&batch, &message) == is_frequent(&message));
        if (!batch.len) continue;
        check_like_protobuf(&batch, &dkv__v1__message__descriptor);
        CHECK(dkv_direct_get_message(only_item(&batch), &back));
        CHECK(same_message(&back, &message) && back.log_end == message.log_end);
    }
    dkv_buf_free(&batch);
}

/* Replies with both an error and a record, with neither, and with another error. */
static void unusual_fetch_replies_are_left_to_protobuf(void) {
    static const uint8_t both[] = {0x4A, 4, 0x08, 1, 0x1A, 0}, neither[] = {0x4A, 0},
                         other[] = {0x4A, 2, 0x08, 3}, miss[] = {0x4A, 2, 0x08, 1};
    dkv_message back;
    CHECK(!dkv_direct_get_message((dkv_slice){both, sizeof both}, &back));
    CHECK(!dkv_direct_get_message((dkv_slice){neither, sizeof neither}, &back));
    CHECK(!dkv_direct_get_message((dkv_slice){other, sizeof other}, &back));
    CHECK(dkv_direct_get_message((dkv_slice){miss, sizeof miss}, &back));
    CHECK(back.kind == DKV_MSG_FETCH_REPLY && back.fetch_reply.err == DKV_ERR_NOT_FOUND);
}

/* Damages a request or a reply in one place. If it is decoded nevertheless, then to the same as by
 * protobuf-c. */
static void damaged_items_are_decoded_alike(void) {
    dkv_buf batch = {0};
    unsigned decoded = 0;
    seed_dice();
    for (uint64_t run = 0; run < 20 * check_runs; run++) {
        dkv_request request = any_request();
        if (request.op > DKV_OP_PUT || request.condition || request.database) continue;
        if (request.value.len > 300) request.value.len = 300;
        batch.len = 0;
        CHECK(dkv_direct_put_request(&batch, run + 1, &request));
        dkv_slice item = only_item(&batch);
        size_t at = below(2) ? below(16) : below(item.len); /* often in the first fields */
        if (at < item.len) batch.data[batch.len - item.len + at] ^= (uint8_t)(1u << below(8));
        uint64_t id;
        dkv_request back, expected;
        if (!dkv_direct_get_request(item, &id, &back)) continue;
        decoded++;
        Dkv__V1__Request *message = dkv__v1__request__unpack(NULL, item.len, item.data);
        CHECK(message != NULL && message->id == id);
        dkv_wire_read_request(message, &expected);
        CHECK(same_request(&back, &expected));
        dkv__v1__request__free_unpacked(message, NULL);
    }
    CHECK(decoded > 0);
    dkv_buf_free(&batch);
}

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

/* The field `awaited`, which leaves a forwarded command or its reply to protobuf-c. */
#define AWAITED dkv_slice_of("\x90\x04\x01")

static void put_by_protobuf(void *batch, const dkv_message *message) {
    dkv_message marked = *message;
    marked.is_awaited = true;
    ((dkv_buf *)batch)->len = 0;
    CHECK(!dkv_direct_put_message(batch, &marked) && !dkv_wire_put_message(batch, &marked));
}

/* Both codecs write the same bytes. They also read the same from them, even after damage. */
static void forwarded_commands_are_like_protobuf(void) {
    dkv_buf direct = {0}, general = {0}, expected = {0};
    unsigned decoded[2] = {0};
    seed_dice();
    for (uint64_t run = 0; run < 200 * check_runs; run++) {
        dkv_message message = {DKV_MSG_FORWARD, .id = run, .log_end = below(1000)}, back;
        if (run % 2) {
            message.forward = any_command();
        } else {
            message.kind = DKV_MSG_FORWARD_REPLY;
            message.forward_reply = any_answers();
        }
        direct.len = 0;
        if (!dkv_direct_put_message(&direct, &message)) continue;
        put_by_protobuf(&general, &message);
        dkv_slice item = only_item(&general);
        item.len -= AWAITED.len;
        CHECK(dkv_slice_eq(item, only_item(&direct)));
        general.data[general.len - AWAITED.len - 1 - below(item.len)] ^= (uint8_t)(1u << below(16));
        if (!dkv_direct_get_message(item, &back) || back.kind != message.kind) continue;
        decoded[run % 2]++;
        put_by_protobuf(&direct, &back);
        CHECK(!dkv_wire_each_message(dkv_buf_slice(&general), put_by_protobuf, &expected));
        CHECK(dkv_slice_eq(dkv_buf_slice(&direct), dkv_buf_slice(&expected)));
    }
    CHECK(decoded[0] && decoded[1]);
    dkv_buf_free(&direct);
    dkv_buf_free(&general);
    dkv_buf_free(&expected);
}

/* A new field of these messages needs a row in direct.c, and a value in the samples above. */
static void forwarded_commands_have_no_other_fields(void) {
    CHECK(dkv__v1__forward__descriptor.n_fields == 20);
    CHECK(dkv__v1__command_request__descriptor.n_fields == 9);
    CHECK(dkv__v1__command_reply__descriptor.n_fields == 8);
}

static const check_test tests[] = {
    CHECK_TEST(requests_are_like_protobuf),
    CHECK_TEST(replies_are_like_protobuf),
    CHECK_TEST(messages_are_like_protobuf),
    CHECK_TEST(fetches_are_like_protobuf),
    CHECK_TEST(unusual_fetch_replies_are_left_to_protobuf),
    CHECK_TEST(damaged_items_are_decoded_alike),
    CHECK_TEST(forwarded_commands_are_like_protobuf),
    CHECK_TEST(forwarded_commands_have_no_other_fields),
};

CHECK_MAIN(tests)

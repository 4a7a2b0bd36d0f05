/* csrc/wire/direct.h: frequent items have the same bytes as with protobuf-c, and whatever is
 * decoded directly, protobuf-c decodes to the same. */
#include "base/err.h"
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

static const check_test tests[] = {
    CHECK_TEST(requests_are_like_protobuf),
    CHECK_TEST(replies_are_like_protobuf),
    CHECK_TEST(messages_are_like_protobuf),
    CHECK_TEST(fetches_are_like_protobuf),
    CHECK_TEST(unusual_fetch_replies_are_left_to_protobuf),
    CHECK_TEST(damaged_items_are_decoded_alike),
};

CHECK_MAIN(tests)

/* csrc/common/wire/direct.h: frequent items have the same bytes as with protobuf-c, and whatever is
 * decoded directly, protobuf-c decodes to the same. */
#include "wire/direct.h"
#include "wire/parts.h"
#include "wire_items.h"
#include "wire_samples.h"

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
    CHECK_TEST(damaged_items_are_decoded_alike),
};

CHECK_MAIN(tests)

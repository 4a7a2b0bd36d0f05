/* wire/: decoding returns what was encoded, and no input makes the decoder crash or deliver
 * items outside the limits of model/. */
#include "peer.pb-c.h"
#include "wire_items.h"
#include "wire_limits.h"

#define ITEMS_MAX 8u

/* ---- the table of kinds ---- */

static void each_body_of_the_protocol_has_a_row(void) {
    const ProtobufCMessageDescriptor *type = &dkv__v1__message__descriptor;
    size_t n_bodies = 0;
    for (unsigned i = 0; i < type->n_fields; i++) {
        const ProtobufCFieldDescriptor *body = &type->fields[i];
        if (!(body->flags & PROTOBUF_C_FIELD_FLAG_ONEOF)) continue;
        n_bodies++;
        CHECK(body->id < DKV_MSG_NUMBERS);
        const dkv_message_row *row = &dkv_messages[body->id];
        CHECK(row->name && strcmp(row->name, body->name) == 0);
        CHECK(row->role && row->owner && row->level >= 1 && row->level <= DKV_FEATURE_LEVEL_MAX);
    }
    CHECK(n_bodies == count_kinds());
}

/* ---- limits of decoded items ---- */

/* protobuf-c alone would overflow the stack. */
static void answers_within_answers_have_a_limit(void) {
    enum { LEVELS = 30000, HEAD = 4 };
    static uint8_t bytes[LEVELS * HEAD];
    for (size_t i = 0; i < LEVELS; i++) {
        size_t len = sizeof bytes - (i + 1) * HEAD;
        uint8_t field = i == 1 ? 7 : i % 2 ? 6 : 1; /* Reply.command, Answer.array, or an item */
        memcpy(bytes + i * HEAD,
               (uint8_t[]){(uint8_t)(field << 3 | 2), (uint8_t)(len | 128),
                           (uint8_t)(len >> 7 | 128), (uint8_t)(len >> 14)},
               HEAD);
    }
    CHECK(dkv_wire_each_reply((dkv_slice){bytes, sizeof bytes}, each_reply_within_limits, NULL,
                              &(uint64_t){0}) == DKV_ERR_PROTOCOL);
}

/* ---- round trips ---- */

typedef struct expected {
    size_t at;
    size_t n;
    dkv_message messages[ITEMS_MAX];
    uint64_t ids[ITEMS_MAX];
    dkv_request requests[ITEMS_MAX];
    dkv_reply replies[ITEMS_MAX];
} expected;

static void each_expected_message(void *user, const dkv_message *message) {
    expected *want = user;
    CHECK(want->at < want->n);
    CHECK(same_message(message, &want->messages[want->at]));
    want->at++;
}

static void each_expected_request(void *user, uint64_t id, const dkv_request *request) {
    expected *want = user;
    CHECK(want->at < want->n);
    CHECK(id == want->ids[want->at]);
    CHECK(same_request(request, &want->requests[want->at]));
    want->at++;
}

static void each_expected_reply(void *user, uint64_t id, const dkv_reply *reply) {
    expected *want = user;
    CHECK(want->at < want->n);
    CHECK(id == want->ids[want->at]);
    CHECK(same_reply(reply, &want->replies[want->at]));
    want->at++;
}

/* Every kind of message is decoded unchanged, alone and in concatenated batches. */
static void messages_round_trip(void) {
    seed_dice();
    for (uint64_t run = 0; run < check_runs * count_kinds(); run++) {
        expected want = {.n = 1 + (size_t)below(ITEMS_MAX)};
        dkv_buf bytes = {0};
        for (size_t i = 0; i < want.n; i++) {
            want.messages[i] = any_message(nth_kind(run + i));
            CHECK(dkv_wire_put_message(&bytes, &want.messages[i]) == 0);
        }
        CHECK(dkv_wire_each_message(dkv_buf_slice(&bytes), each_expected_message, &want) == 0);
        CHECK(want.at == want.n);
        dkv_buf_free(&bytes);
    }
}

/* Requests of every operation are decoded unchanged, with their ids. */
static void requests_round_trip(void) {
    seed_dice();
    for (uint64_t run = 0; run < check_runs; run++) {
        expected want = {.n = 1 + (size_t)below(ITEMS_MAX)};
        dkv_buf bytes = {0};
        for (size_t i = 0; i < want.n; i++) {
            want.ids[i] = dkv_rand_next(&dice);
            want.requests[i] = any_request();
            CHECK(dkv_wire_put_request(&bytes, want.ids[i], &want.requests[i]) == 0);
        }
        CHECK(dkv_wire_each_request(dkv_buf_slice(&bytes), each_expected_request, &want) == 0);
        CHECK(want.at == want.n);
        dkv_buf_free(&bytes);
    }
}

/* Successful and failed replies to every operation are decoded unchanged. */
static void replies_round_trip(void) {
    seed_dice();
    for (uint64_t run = 0; run < check_runs; run++) {
        expected want = {.n = 1 + (size_t)below(ITEMS_MAX)};
        dkv_buf bytes = {0};
        for (size_t i = 0; i < want.n; i++) {
            dkv_op op = (dkv_op)(1 + below(3));
            want.ids[i] = dkv_rand_next(&dice);
            want.replies[i] = any_reply(op);
            CHECK(dkv_wire_put_reply(&bytes, want.ids[i], op, &want.replies[i]) == 0);
        }
        CHECK(dkv_wire_each_reply(dkv_buf_slice(&bytes), each_expected_reply, &want,
                                  &(uint64_t){0}) == 0);
        CHECK(want.at == want.n);
        dkv_buf_free(&bytes);
    }
}

static ProtobufCMessage *unpack_only_item(const dkv_buf *batch,
                                          const ProtobufCMessageDescriptor *type) {
    dkv_slice bytes = only_item(batch);
    ProtobufCMessage *item = protobuf_c_message_unpack(type, NULL, bytes.len, bytes.data);
    CHECK(item);
    return item;
}

/* A unary request has the same bytes as the body of a session's request. Only sessions carry the
 * fields for repeating a write. */
static void unary_requests_round_trip(void) {
    seed_dice();
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_request request = any_request();
        request.version = (dkv_version){0};
        request.resent = request.borrows = false;
        dkv_buf batch = {0};
        CHECK(dkv_wire_put_request(&batch, 7, &request) == 0);
        ProtobufCMessage *item = unpack_only_item(&batch, &dkv__v1__request__descriptor);
        const ProtobufCMessage *body = &((Dkv__V1__Request *)item)->get->base;
        size_t len = protobuf_c_message_get_packed_size(body);
        uint8_t *bytes = malloc(len);
        protobuf_c_message_pack(body, bytes);

        dkv_request back;
        void *scratch = NULL;
        dkv_slice slice = {bytes, len};
        CHECK((request.database
                   ? dkv_wire_get_database_request(slice, &back, &scratch)
                   : dkv_wire_get_unary_request(slice, request.op, &back, &scratch)) == 0);
        CHECK(same_request(&request, &back));
        free(scratch);
        free(bytes);
        protobuf_c_message_free_unpacked(item, NULL);
        dkv_buf_free(&batch);
    }
}

/* A unary reply has the same bytes as the body of a session's reply, and so has the error
 * trailer. */
static void unary_replies_are_session_bodies(void) {
    seed_dice();
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_op op = (dkv_op)(1 + below(3));
        dkv_reply reply = any_reply(op);
        dkv_buf batch = {0};
        dkv_buf unary = {0};
        CHECK(dkv_wire_put_reply(&batch, 7, op, &reply) == 0);
        CHECK((reply.err ? dkv_wire_put_error(&unary, &reply)
                         : dkv_wire_put_unary_reply(&unary, op, &reply)) == 0);
        ProtobufCMessage *item = unpack_only_item(&batch, &dkv__v1__reply__descriptor);
        const ProtobufCMessage *body = &((Dkv__V1__Reply *)item)->get->base;
        CHECK(protobuf_c_message_get_packed_size(body) == unary.len);
        uint8_t *bytes = malloc(unary.len ? unary.len : 1);
        protobuf_c_message_pack(body, bytes);
        CHECK(unary.len == 0 || memcmp(bytes, unary.data, unary.len) == 0);
        free(bytes);
        protobuf_c_message_free_unpacked(item, NULL);
        dkv_buf_free(&unary);
        dkv_buf_free(&batch);
    }
}

/* ---- damage ---- */

/* Appends a small item of one sort, for tests that try every byte of it. */
static void put_any_item(dkv_buf *out, uint64_t sort) {
    dkv_buf item = {0};
    do {
        item.len = 0;
        dkv_op op = (dkv_op)(1 + below(3));
        dkv_message message = any_message(nth_kind(sort));
        dkv_request request = any_request();
        dkv_reply reply = any_reply(op);
        int err = sort % 3 == 0   ? dkv_wire_put_message(&item, &message)
                  : sort % 3 == 1 ? dkv_wire_put_request(&item, 1, &request)
                                  : dkv_wire_put_reply(&item, 1, op, &reply);
        CHECK(err == 0);
    } while (item.len > 2000);
    CHECK(dkv_buf_append(out, dkv_buf_slice(&item)) == 0);
    dkv_buf_free(&item);
}

/* A batch that is truncated at any byte neither crashes the decoder nor delivers items outside the
 * limits. */
static void truncated_batches_are_harmless(void) {
    seed_dice();
    for (uint64_t run = 0; run < 3 * count_kinds(); run++) {
        dkv_buf bytes = {0};
        put_any_item(&bytes, run);
        put_any_item(&bytes, run);
        for (size_t len = 0; len < bytes.len; len++) decode_all_ways(bytes.data, len);
        dkv_buf_free(&bytes);
    }
}

/* A truncated item is refused; the items before it are delivered. */
static void truncated_item_is_refused(void) {
    seed_dice();
    for (uint64_t run = 0; run < count_kinds(); run++) {
        expected want = {.n = 1};
        want.messages[0] = any_message(nth_kind(run));
        dkv_message second = any_message(DKV_MSG_HELLO);
        dkv_buf bytes = {0};
        CHECK(dkv_wire_put_message(&bytes, &want.messages[0]) == 0);
        size_t first_len = bytes.len;
        CHECK(dkv_wire_put_message(&bytes, &second) == 0);
        for (size_t len = first_len + 1; len < bytes.len; len++) {
            want.at = 0;
            dkv_slice cut = {bytes.data, len};
            CHECK(dkv_wire_each_message(cut, each_expected_message, &want) == DKV_ERR_PROTOCOL);
            CHECK(want.at == 1);
        }
        dkv_buf_free(&bytes);
    }
}

/* Flipped, overwritten and copied bytes are harmless. */
static void damaged_batches_are_harmless(void) {
    seed_dice();
    for (uint64_t run = 0; run < check_runs * 100; run++) {
        dkv_buf bytes = {0};
        put_any_item(&bytes, run);
        if (below(2)) put_any_item(&bytes, below(30));
        for (uint64_t hits = 1 + below(4); hits; hits--) {
            size_t at = (size_t)below(bytes.len);
            switch (below(3)) {
            case 0: bytes.data[at] ^= (uint8_t)(1u << below(8)); break;
            case 1: bytes.data[at] = (uint8_t)below(256); break;
            case 2: bytes.data[at] = bytes.data[below(bytes.len)]; break;
            }
        }
        decode_all_ways(bytes.data, bytes.len);
        dkv_buf_free(&bytes);
    }
}

/* Random bytes are harmless. */
static void random_bytes_are_harmless(void) {
    seed_dice();
    for (uint64_t run = 0; run < check_runs * 100; run++) {
        dkv_slice bytes = any_bytes(0, 200);
        decode_all_ways(bytes.data + below(100000), bytes.len);
    }
}

/* ---- limits ---- */

static void each_unexpected_message(void *user, const dkv_message *message) {
    (void)user;
    (void)message;
    CHECK(false);
}

static void check_message_refused(const dkv_message *message) {
    dkv_buf bytes = {0};
    CHECK(dkv_wire_put_message(&bytes, message) == 0);
    CHECK(dkv_wire_each_message(dkv_buf_slice(&bytes), each_unexpected_message, NULL) ==
          DKV_ERR_PROTOCOL);
    dkv_buf_free(&bytes);
}

/* Every message that exceeds a limit is refused. */
static void messages_beyond_limits_are_refused(void) {
    seed_dice();
    const dkv_version version = {1, 1};
    const dkv_slice none = {0};
    const dkv_slice key = {noise, 3};
    const dkv_slice long_key = {noise, DKV_KEY_MAX + 1};
    const dkv_slice long_value = {noise, DKV_VALUE_MAX + 1};
    const uint64_t backwards[] = {2, 1}, same[] = {1, 1}, zeros[] = {0};
    const uint32_t too_many = DKV_SUMS_RANGES_MAX * DKV_SUMS_PARTS_MAX + 1;
    fill_numbers();
    const dkv_message bad[] = {
        {.kind = DKV_MSG_HELLO, .hello = {.cluster = none, .node_id = any_text(3, 3)}},
        {.kind = DKV_MSG_HELLO, .hello = {.cluster = any_text(3, 3), .node_id = none}},
        {.kind = DKV_MSG_HELLO_REPLY,
         .hello = {.cluster = any_text(3, 3), .node_id = any_text(3, 3), .err = -999}},
        {.kind = DKV_MSG_PONG, .pong = {.write_err = 1}},
        {.kind = DKV_MSG_APPLY, .apply = {.key = none, .version = version}},
        {.kind = DKV_MSG_APPLY, .apply = {.key = long_key, .version = version}},
        {.kind = DKV_MSG_APPLY, .apply = {.key = key, .value = long_value, .version = version}},
        {.kind = DKV_MSG_APPLY, .apply = {.key = key}},
        {.kind = DKV_MSG_APPLY, .apply = {.key = key, .version = version, .kind = 2}},
        {.kind = DKV_MSG_APPLY, .apply = {.key = key, .version = version, .kind = (dkv_kind)-1}},
        {.kind = DKV_MSG_APPLY,
         .apply = {.key = key, .value = key, .version = version, .kind = DKV_KIND_TOMBSTONE}},
        {.kind = DKV_MSG_APPLY_REPLY, .apply_reply = {.err = -999}},
        {.kind = DKV_MSG_APPLY_REPLY, .apply_reply = {.write_err = 5}},
        {.kind = DKV_MSG_FETCH, .fetch.key = long_key},
        {.kind = DKV_MSG_FETCH_REPLY, .fetch_reply = {.err = 0}},
        {.kind = DKV_MSG_FETCH_REPLY,
         .fetch_reply = {.record = {.version = version, .value = long_value}}},
        {.kind = DKV_MSG_FETCH_REPLY,
         .fetch_reply = {.record = {.version = version, .key = long_key}}},
        {.kind = DKV_MSG_FORWARD, .forward = {.op = DKV_OP_GET, .key = none}},
        {.kind = DKV_MSG_FORWARD, .forward = {.op = DKV_OP_GET, .key = key, .level = 4}},
        {.kind = DKV_MSG_FORWARD, .forward = {.op = DKV_OP_PUT, .key = key, .value = long_value}},
        {.kind = DKV_MSG_FORWARD,
         .forward = {.op = DKV_OP_GET, .key = key, .timeout_ms = DKV_TIMEOUT_MAX_MS + 1}},
        {.kind = DKV_MSG_FORWARD_REPLY, .forward_reply = {.value = long_value}},
        {.kind = DKV_MSG_FORWARD_REPLY, .forward_reply = {.err = -1, .outcome = 4}},
        {.kind = DKV_MSG_FORWARD_REPLY, .forward_reply = {.err = 1}},
        {.kind = DKV_MSG_SUMS, .sums = {0, 1, numbers[0]}},
        {.kind = DKV_MSG_SUMS, .sums = {1, 0, numbers[0]}},
        {.kind = DKV_MSG_SUMS, .sums = {1, DKV_SUMS_PARTS_MAX + 1, numbers[0]}},
        {.kind = DKV_MSG_SUMS, .sums = {DKV_SUMS_RANGES_MAX + 1, 1, numbers[0]}},
        {.kind = DKV_MSG_SUMS, .sums = {1, 1, backwards}},
        {.kind = DKV_MSG_SUMS_REPLY,
         .sums_reply = {.n = too_many, .counts = numbers[2], .digests = numbers[2]}},
        {.kind = DKV_MSG_LIST_REPLY, .list_reply = {.n = 0, .more = true}},
        {.kind = DKV_MSG_LIST_REPLY,
         .list_reply = {2, false, backwards, same, same, same, sizes, false, 0}},
        {.kind = DKV_MSG_LIST_REPLY,
         .list_reply = {2, false, same, same, same, same, sizes, false, 0}},
        {.kind = DKV_MSG_LIST_REPLY,
         .list_reply = {1, false, same, same, zeros, zeros, sizes, false, 0}},
    };
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) check_message_refused(&bad[i]);
}

static void count_message(void *n, const dkv_message *message) {
    (void)message;
    ++*(unsigned *)n;
}

/* Sets the length at `n`, which is in the message. */
static void check_longest_array(const dkv_message *message, uint32_t *n, uint32_t most) {
    dkv_buf bytes = {0};
    unsigned delivered = 0;
    *n = most;
    CHECK(dkv_wire_put_message(&bytes, message) == 0);
    CHECK(!dkv_wire_each_message(dkv_buf_slice(&bytes), count_message, &delivered) && delivered);
    dkv_buf_free(&bytes);
    *n = most + 1;
    check_message_refused(message);
}

/* Receivers keep these arrays in buffers of a fixed size. */
static void arrays_are_accepted_up_to_their_limits(void) {
    enum { MANY = 1 << 16 };
    static uint64_t rising[MANY];
    static uint32_t small[MANY];
    for (size_t i = 0; i < MANY; i++) rising[i] = i + 1;
    dkv_message m = {DKV_MSG_TOUCH, .touched.tokens = rising};
    check_longest_array(&m, &m.touched.n, DKV_TOUCHED_MAX);
    m = (dkv_message){DKV_MSG_MISSED, .missed.tokens = rising};
    check_longest_array(&m, &m.missed.n, DKV_MISSED_MAX);
    m = (dkv_message){DKV_MSG_FETCH_PAGES, .page_batch.ids = rising};
    check_longest_array(&m, &m.page_batch.n_ids, DKV_FETCH_PAGES_MAX);
    m = (dkv_message){DKV_MSG_CLOSE_REPLY, .close.missing = small};
    check_longest_array(&m, &m.close.n_missing, DKV_NUMBERS_MAX);
    m = (dkv_message){DKV_MSG_SUMS, .sums = {.parts = 1, .bounds = rising}};
    check_longest_array(&m, &m.sums.n, DKV_SUMS_RANGES_MAX);
    m = (dkv_message){DKV_MSG_SUMS_REPLY, .sums_reply = {.counts = rising, .digests = rising}};
    check_longest_array(&m, &m.sums_reply.n, DKV_SUMS_RANGES_MAX * DKV_SUMS_PARTS_MAX);
    m = (dkv_message){DKV_MSG_SUMS_REPLY, .sums_reply.horizons = rising};
    check_longest_array(&m, &m.sums_reply.n_ranges, DKV_SUMS_RANGES_MAX);
    m = (dkv_message){DKV_MSG_LIST_REPLY,
                      .list_reply = {0, false, rising, rising, rising, rising, small, false, 0}};
    check_longest_array(&m, &m.list_reply.n, DKV_LIST_MAX);
}

static void check_packed_refused(Dkv__V1__Message *message) {
    Dkv__V1__MessageBatch batch = DKV__V1__MESSAGE_BATCH__INIT;
    batch.n_messages = 1;
    batch.messages = &message;
    uint8_t bytes[4096];
    CHECK(dkv__v1__message_batch__get_packed_size(&batch) <= sizeof bytes);
    dkv_slice packed = {bytes, dkv__v1__message_batch__pack(&batch, bytes)};
    CHECK(dkv_wire_each_message(packed, each_unexpected_message, NULL) == DKV_ERR_PROTOCOL);
}

/* Messages that no dkv node can have encoded are refused: missing parts, long names, long lists. */
static void malformed_messages_are_refused(void) {
    Dkv__V1__Message message = DKV__V1__MESSAGE__INIT;
    check_packed_refused(&message); /* no body */

    Dkv__V1__Forward forward = DKV__V1__FORWARD__INIT;
    message.body_case = DKV__V1__MESSAGE__BODY_FORWARD;
    message.forward = &forward;
    check_packed_refused(&message); /* no request */
    Dkv__V1__Request request = DKV__V1__REQUEST__INIT;
    forward.request = &request;
    check_packed_refused(&message); /* a request without a body */

    char name[DKV_NAME_MAX + 2] = {0};
    memset(name, 'x', DKV_NAME_MAX + 1);
    Dkv__V1__Hello hello = DKV__V1__HELLO__INIT;
    hello.cluster = "demo";
    hello.node_id = name;
    message.body_case = DKV__V1__MESSAGE__BODY_HELLO;
    message.hello = &hello;
    check_packed_refused(&message); /* a name of 65 bytes */

    char *names[DKV_REPLICAS_MAX + 1];
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) names[i] = "a";
    Dkv__V1__PutReply put = DKV__V1__PUT_REPLY__INIT;
    put.n_replicas = DKV_REPLICAS_MAX + 1;
    put.replicas = names;
    Dkv__V1__Reply reply = DKV__V1__REPLY__INIT;
    message.body_case = DKV__V1__MESSAGE__BODY_FORWARD_REPLY;
    message.forward_reply = &reply;
    check_packed_refused(&message); /* a reply without a body */
    reply.body_case = DKV__V1__REPLY__BODY_PUT;
    reply.put = &put;
    check_packed_refused(&message); /* too many replicas */

    char detail[DKV_DETAIL_MAX + 1] = {0};
    memset(detail, 'x', DKV_DETAIL_MAX);
    Dkv__V1__Error error = DKV__V1__ERROR__INIT;
    error.code = DKV_ERR_BUSY;
    error.message = detail;
    reply.body_case = DKV__V1__REPLY__BODY_ERROR;
    reply.error = &error;
    check_packed_refused(&message); /* a message as long as its buffer */

    Dkv__V1__FetchReply fetch = DKV__V1__FETCH_REPLY__INIT;
    Dkv__V1__Record record = DKV__V1__RECORD__INIT;
    fetch.err = DKV_ERR_NOT_FOUND;
    fetch.record = &record;
    message.body_case = DKV__V1__MESSAGE__BODY_FETCH_REPLY;
    message.fetch_reply = &fetch;
    check_packed_refused(&message); /* not found, but with a record */
}

/* A client's request outside the limits is delivered with its id, so that the node can refuse
 * it. */
static void requests_beyond_limits_are_delivered(void) {
    seed_dice();
    const dkv_slice key = {noise, 3};
    const dkv_request bad[] = {
        {.op = DKV_OP_GET},
        {.op = DKV_OP_GET, .key = {noise, DKV_KEY_MAX + 1}},
        {.op = DKV_OP_PUT, .key = key, .value = {noise, DKV_VALUE_MAX + 1}},
        {.op = DKV_OP_GET, .key = key, .level = 4},
        {.op = DKV_OP_GET, .key = key, .level = (dkv_level)-1},
        {.op = DKV_OP_DELETE, .key = key, .timeout_ms = UINT32_MAX},
        {.op = 0},
    };
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        expected want = {.n = 1, .ids = {42}, .requests = {bad[i]}};
        CHECK(dkv_request_check(&bad[i], NULL) == DKV_ERR_INVALID);
        dkv_buf bytes = {0};
        CHECK(dkv_wire_put_request(&bytes, 42, &bad[i]) == 0);
        CHECK(dkv_wire_each_request(dkv_buf_slice(&bytes), each_expected_request, &want) == 0);
        CHECK(want.at == 1);
        dkv_buf_free(&bytes);
    }
}

/* An error text that is too long is cut between two characters. */
static void long_details_are_cut(void) {
    uint8_t text[2 * DKV_DETAIL_MAX];
    for (size_t i = 0; i < sizeof text; i += 2) memcpy(text + i, "\xC3\xA9", 2);
    expected want = {.n = 1, .ids = {1}};
    want.replies[0] = (dkv_reply){.err = DKV_ERR_BUSY, .detail = {text, sizeof text}};
    dkv_buf bytes = {0};
    CHECK(dkv_wire_put_reply(&bytes, 1, DKV_OP_GET, &want.replies[0]) == 0);
    want.replies[0].detail.len = DKV_DETAIL_MAX - 2;
    CHECK(dkv_wire_each_reply(dkv_buf_slice(&bytes), each_expected_reply, &want, &(uint64_t){0}) ==
          0);
    CHECK(want.at == 1);
    dkv_buf_free(&bytes);
}

/* Appends a field of type bytes. */
static void put_field(dkv_buf *out, unsigned number, dkv_slice content) {
    uint8_t head[8] = {(uint8_t)(number << 3 | 2)};
    size_t n = 1;
    size_t len = content.len;
    for (; len >= 0x80; len >>= 7) head[n++] = (uint8_t)(len | 0x80);
    head[n++] = (uint8_t)len;
    CHECK(dkv_buf_append(out, (dkv_slice){head, n}) == 0);
    CHECK(dkv_buf_append(out, content) == 0);
}

/* Many small fields cannot use unlimited memory. */
static void memory_is_bounded(void) {
    dkv_buf body = {0}; /* a PutReply with a million replicas with empty names */
    CHECK(dkv_buf_reserve(&body, 2u << 20) == 0);
    for (; body.len < 2u << 20; body.len += 2) memcpy(body.data + body.len, "\x12\x00", 2);
    dkv_buf reply = {0};
    put_field(&reply, 3, dkv_buf_slice(&body));
    dkv_buf batch = {0};
    put_field(&batch, 1, dkv_buf_slice(&reply));
    CHECK(dkv_wire_each_reply(dkv_buf_slice(&batch), each_reply_within_limits, NULL,
                              &(uint64_t){0}) == DKV_ERR_PROTOCOL);
    dkv_buf_free(&batch);
    dkv_buf_free(&reply);
    dkv_buf_free(&body);
}

/* A batch can be cut between any two items. Damage stays in its part. */
static void batches_are_cut_between_items(void) {
    seed_dice();
    for (uint64_t run = 0; run < check_runs; run++) {
        expected want = {.n = 1 + (size_t)below(ITEMS_MAX)};
        dkv_buf bytes = {0};
        size_t ends[ITEMS_MAX + 1] = {0};
        for (size_t i = 0; i < want.n; i++) {
            want.messages[i] = any_message(nth_kind(below(count_kinds())));
            CHECK(dkv_wire_put_message(&bytes, &want.messages[i]) == 0);
            ends[i + 1] = bytes.len;
        }
        dkv_slice batch = dkv_buf_slice(&bytes);
        for (size_t i = 0; i <= want.n; i++) CHECK(dkv_wire_cut(batch, i) == ends[i]);
        CHECK(dkv_wire_cut(batch, want.n + 1) == bytes.len);
        batch.len--;
        CHECK(dkv_wire_cut(batch, want.n) == batch.len);
        CHECK(dkv_wire_cut(batch, want.n - 1) == ends[want.n - 1]);
        dkv_buf_free(&bytes);
    }
}

/* ---- newer versions ---- */

/* Unknown fields are ignored, in a batch and in an item. */
static void only_handshakes_may_have_unknown_fields(void) {
    seed_dice();
    static const uint8_t unknown[] = {
        0xF8, 0x07, 0x96, 0x01,                       /* field 127, varint */
        0xF9, 0x07, 1,    2,    3,   4,   5, 6, 7, 8, /* field 127, fixed64 */
        0xFA, 0x07, 3,    'a',  'b', 'c',             /* field 127, bytes */
        0xFD, 0x07, 1,    2,    3,   4,               /* field 127, fixed32 */
    };
    for (size_t i = 0; i < count_kinds(); i++) {
        expected want = {.n = 1};
        want.messages[0] = any_message(nth_kind(i));
        dkv_buf plain = {0};
        CHECK(dkv_wire_put_message(&plain, &want.messages[0]) == 0);
        dkv_buf bytes = {0};
        dkv_slice strange = {unknown, sizeof unknown};
        CHECK(dkv_buf_append(&bytes, strange) == 0);
        dkv_buf newer = {0};
        CHECK(dkv_buf_append(&newer, strange) == 0);
        CHECK(dkv_buf_append(&newer, only_item(&plain)) == 0);
        CHECK(dkv_buf_append(&newer, strange) == 0);
        put_field(&bytes, 1, dkv_buf_slice(&newer));
        CHECK(dkv_buf_append(&bytes, strange) == 0);
        int err = dkv_wire_each_message(dkv_buf_slice(&bytes), each_expected_message, &want);
        if (nth_kind(i) == DKV_MSG_HELLO || nth_kind(i) == DKV_MSG_HELLO_REPLY) {
            CHECK(err == 0 && want.at == 1);
        } else {
            char why[DKV_DETAIL_MAX];
            dkv_wire_explain_messages(dkv_buf_slice(&bytes), why);
            CHECK(err == DKV_ERR_PROTOCOL && want.at == 0 && strstr(why, "field 127 of"));
        }
        dkv_buf_free(&newer);
        dkv_buf_free(&bytes);
        dkv_buf_free(&plain);
    }
}

/* A lane can be announced with or without items and does not affect them. */
static void lanes_are_announced(void) {
    seed_dice();
    expected want = {.n = 1};
    want.messages[0] = any_message(DKV_MSG_HELLO);
    dkv_buf bytes = {0};
    CHECK(dkv_wire_put_lane(&bytes, 0x1122334455667788) == 0);
    CHECK(dkv_wire_get_lane(dkv_buf_slice(&bytes)) == 0x1122334455667788);
    CHECK(dkv_wire_put_message(&bytes, &want.messages[0]) == 0);
    CHECK(dkv_wire_get_lane(dkv_buf_slice(&bytes)) == 0x1122334455667788);
    CHECK(dkv_wire_each_message(dkv_buf_slice(&bytes), each_expected_message, &want) == 0);
    CHECK(want.at == 1);
    bytes.len = 0;
    CHECK(dkv_wire_put_message(&bytes, &want.messages[0]) == 0);
    CHECK(dkv_wire_get_lane(dkv_buf_slice(&bytes)) == 0);
    dkv_buf_free(&bytes);
}

/* The first batch of a session carries a lane and a cluster id next to each other. */
static void lane_and_cluster_id_do_not_mix(void) {
    dkv_buf bytes = {0};
    CHECK(dkv_wire_get_cluster_id(dkv_buf_slice(&bytes)) == 0);
    CHECK(dkv_wire_put_lane(&bytes, 7) == 0);
    CHECK(dkv_wire_get_cluster_id(dkv_buf_slice(&bytes)) == 0);
    CHECK(dkv_wire_put_cluster_id(&bytes, 8) == 0);
    CHECK(dkv_wire_get_lane(dkv_buf_slice(&bytes)) == 7);
    CHECK(dkv_wire_get_cluster_id(dkv_buf_slice(&bytes)) == 8);
    Dkv__V1__RequestBatch *batch = dkv__v1__request_batch__unpack(NULL, bytes.len, bytes.data);
    CHECK(batch && batch->lane == 7 && batch->cluster_id == 8);
    dkv__v1__request_batch__free_unpacked(batch, NULL);
    dkv_buf_free(&bytes);
}

static const check_test tests[] = {
    CHECK_TEST(each_body_of_the_protocol_has_a_row),
    CHECK_TEST(answers_within_answers_have_a_limit),
    CHECK_TEST(messages_round_trip),
    CHECK_TEST(requests_round_trip),
    CHECK_TEST(replies_round_trip),
    CHECK_TEST(unary_requests_round_trip),
    CHECK_TEST(unary_replies_are_session_bodies),
    CHECK_TEST(truncated_batches_are_harmless),
    CHECK_TEST(truncated_item_is_refused),
    CHECK_TEST(damaged_batches_are_harmless),
    CHECK_TEST(random_bytes_are_harmless),
    CHECK_TEST(messages_beyond_limits_are_refused),
    CHECK_TEST(arrays_are_accepted_up_to_their_limits),
    CHECK_TEST(malformed_messages_are_refused),
    CHECK_TEST(requests_beyond_limits_are_delivered),
    CHECK_TEST(long_details_are_cut),
    CHECK_TEST(memory_is_bounded),
    CHECK_TEST(batches_are_cut_between_items),
    CHECK_TEST(only_handshakes_may_have_unknown_fields),
    CHECK_TEST(lanes_are_announced),
    CHECK_TEST(lane_and_cluster_id_do_not_mix),
};

CHECK_MAIN(tests)

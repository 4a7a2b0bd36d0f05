/* csrc/common/wire/reason.c: the reasons of errors, also from releases that send none. */
#include "base/err.h"
#include "check.h"
#include "coordinator/outcome/held.h"
#include "value/request.h"
#include "wire/wire.h"

static void note_reason(void *user, uint64_t id, const dkv_reply *reply) {
    (void)id;
    *(int *)user = reply->reason;
}

/* The reason that arrives, which must be the same in a session and in a trailer. */
static int reason_after(int err, uint8_t sent, const char *detail) {
    dkv_reply reply = {.err = err, .reason = sent, .detail = dkv_slice_of(detail)};
    dkv_buf item = {0}, trailer = {0};
    int reason = -1;
    CHECK(!dkv_wire_put_reply(&item, 1, DKV_OP_QUERY, &reply) &&
          !dkv_wire_put_error(&trailer, &reply));
    CHECK(!dkv_wire_each_reply(dkv_buf_slice(&item), note_reason, &reason, &(uint64_t){0}));
    CHECK((int)dkv_wire_get_reason(err, detail, dkv_buf_slice(&trailer)) == reason);
    dkv_buf_free(&item);
    dkv_buf_free(&trailer);
    return reason;
}

/* These are the words of releases 0.1.0 and 0.2.0. */
static void a_missing_reason_follows_from_the_sentence(void) {
    const char *level = "this request needs feature level 2, and the cluster has level 1";
    const char *key =
        "a command touches a second key, which needs a transaction; nothing was changed";
    const char *work =
        "the commands would keep the node busy for too long; nothing was changed; send fewer at "
        "once, or use a pipeline without MULTI";
    const char *listing = "databases other than 0 need feature level 2: upgrade all nodes";
    CHECK(reason_after(DKV_ERR_INVALID, 0, key) == DKV_REASON_NEEDS_TRANSACTION);
    CHECK(reason_after(DKV_ERR_INVALID, 0, work) == DKV_REASON_TOO_MUCH_WORK);
    CHECK(reason_after(DKV_ERR_PRECONDITION, 0, level) == DKV_REASON_FEATURE_LEVEL);
    CHECK(reason_after(DKV_ERR_UNAVAILABLE, 0, level) == DKV_REASON_FEATURE_LEVEL);
    CHECK(reason_after(DKV_ERR_PRECONDITION, 0, listing) == DKV_REASON_FEATURE_LEVEL);
    CHECK(reason_after(DKV_ERR_INVALID, 0, "the operation number is 0; at most 4") ==
          DKV_REASON_FEATURE_LEVEL);
    CHECK(dkv_wire_get_reason(DKV_ERR_PRECONDITION, listing, (dkv_slice){0}) ==
          DKV_REASON_FEATURE_LEVEL);
    CHECK(!reason_after(DKV_ERR_BUSY, 0, key) && !reason_after(DKV_ERR_INVALID, 0, "other"));
    CHECK(reason_after(DKV_ERR_INVALID, DKV_REASON_TOO_MUCH_WORK, key) == DKV_REASON_TOO_MUCH_WORK);
    CHECK(!reason_after(DKV_ERR_INVALID, DKV_REASON_LAST + 1, key)); /* of a later release */
}

static void each_reason_arrives_and_has_a_name(void) {
    for (uint8_t reason = 1; reason <= (uint8_t)DKV_REASON_LAST; reason++) {
        CHECK(reason_after(DKV_ERR_INVALID, reason, "other") == reason && dkv_reason_name(reason));
    }
    CHECK(!strcmp(dkv_reason_name(DKV_REASON_TOO_LARGE), "TOO_LARGE"));
    CHECK(!strcmp(dkv_reason_name(DKV_REASON_HELD), "HELD"));
}

static void note_reply(void *user, const dkv_message *message) {
    *(dkv_reply *)user = message->forward_reply;
}

/* What the node gets that has forwarded the request. Its slices are invalid. */
static dkv_reply passed_back(dkv_reply reply) {
    dkv_message message = {.kind = DKV_MSG_FORWARD_REPLY, .id = 1, .forward_reply = reply};
    dkv_buf bytes = {0};
    CHECK(!dkv_wire_put_message(&bytes, &message));
    CHECK(!dkv_wire_each_message(dkv_buf_slice(&bytes), note_reply, &reply));
    dkv_buf_free(&bytes);
    return reply;
}

static void the_entry_node_learns_of_heavy_requests(void) {
    static const dkv_op ops[] = {DKV_OP_GET, DKV_OP_QUERY, DKV_OP_COMMAND, DKV_OP_TRANSACTION};
    const dkv_version attempt = {dkv_hlc_of_ms(1700000000000), 9};
    for (size_t i = 0; i < sizeof ops / sizeof *ops; i++) {
        dkv_outcome outcome = dkv_op_writes(ops[i]) ? DKV_OUTCOME_NOT_APPLIED : DKV_OUTCOME_NONE;
        dkv_reply got = passed_back(dkv_too_large_reply(ops[i]));
        CHECK(got.err == DKV_ERR_INVALID && got.outcome == outcome && dkv_reply_needs_heavy(&got));
        got = passed_back(dkv_held_reply(ops[i], attempt));
        CHECK(got.err == DKV_ERR_BUSY && got.outcome == outcome && got.reason == DKV_REASON_HELD);
        CHECK(!dkv_version_cmp(got.version, attempt) && !dkv_reply_needs_heavy(&got));
    }
}

static void a_request_that_may_be_applied_does_not_become_heavy(void) {
    dkv_reply reply = dkv_too_large_reply(DKV_OP_COMMAND);
    reply.outcome = DKV_OUTCOME_UNKNOWN;
    reply = passed_back(reply);
    CHECK(!dkv_reply_needs_heavy(&reply));
}

static const check_test tests[] = {
    CHECK_TEST(a_missing_reason_follows_from_the_sentence),
    CHECK_TEST(each_reason_arrives_and_has_a_name),
    CHECK_TEST(the_entry_node_learns_of_heavy_requests),
    CHECK_TEST(a_request_that_may_be_applied_does_not_become_heavy),
};

CHECK_MAIN(tests)

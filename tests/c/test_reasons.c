/* csrc/wire/reason.c: the reasons of errors, also from releases that send none. */
#include "base/err.h"
#include "check.h"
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

static const check_test tests[] = {
    CHECK_TEST(a_missing_reason_follows_from_the_sentence),
};

CHECK_MAIN(tests)

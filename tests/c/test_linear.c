/* The search of campaign/checks/linear.h accepts right histories of a key, and refuses wrong
 * ones. */
#include "campaign/checks/linear.h"
#include "check.h"

#define VERDICT(may_renew, ...)                      \
    dkv_linear_check((dkv_linear_op[]){__VA_ARGS__}, \
                     sizeof((dkv_linear_op[]){__VA_ARGS__}) / sizeof(dkv_linear_op), may_renew)

static dkv_version ballot(uint64_t time) {
    return (dkv_version){time, DKV_BALLOT_ORIGIN};
}

/* The operations begin at `at` and take one unit of time. A write has that time as its version. */
static dkv_linear_op put(int64_t at, int64_t value, dkv_lifetime lifetime) {
    return (dkv_linear_op){.from_ns = at,
                           .upto_ns = at + 1,
                           .op = DKV_OP_PUT,
                           .value = value,
                           .lifetime = lifetime,
                           .version = ballot((uint64_t)at)};
}

static dkv_linear_op get(int64_t at, int64_t value, uint64_t version) {
    return (dkv_linear_op){.from_ns = at,
                           .upto_ns = at + 1,
                           .op = DKV_OP_GET,
                           .tells_presence = true,
                           .was_present = value != DKV_LINEAR_ABSENT,
                           .tells_value = true,
                           .found = value,
                           .version = ballot(version)};
}

static dkv_linear_op miss(int64_t at) {
    return get(at, DKV_LINEAR_ABSENT, 0);
}

/* A put with if_version that has failed, because the key has the version `found`. */
static dkv_linear_op refused(int64_t at, uint64_t wanted, uint64_t found) {
    dkv_linear_op op = put(at, 0, DKV_FOREVER);
    op.condition = DKV_IF_VERSION;
    op.if_version = ballot(wanted);
    op.version = ballot(found);
    op.has_failed = op.tells_presence = op.was_present = true;
    return op;
}

static dkv_linear_op unknown(dkv_linear_op op) {
    op.is_optional = true;
    op.upto_ns = INT64_MAX;
    op.version = (dkv_version){0};
    return op;
}

static void a_read_finds_the_latest_write(void) {
    dkv_linear_op first = put(10, 1, DKV_FOREVER), second = put(20, 2, DKV_FOREVER);
    CHECK(VERDICT(false, first, second, get(30, 2, 20)) == DKV_LINEAR_YES);
    CHECK(VERDICT(false, first, second, get(30, 1, 10)) == DKV_LINEAR_NO);
    CHECK(VERDICT(false, first, second, get(20, 1, 10)) == DKV_LINEAR_YES);
}

static void an_unknown_write_takes_effect_once_or_never(void) {
    dkv_linear_op first = put(10, 1, DKV_FOREVER), second = unknown(put(20, 2, DKV_FOREVER));
    CHECK(VERDICT(false, first, second, get(30, 1, 10), get(40, 2, 20)) == DKV_LINEAR_YES);
    CHECK(VERDICT(false, first, second, get(30, 2, 20), get(40, 1, 10)) == DKV_LINEAR_NO);
}

static dkv_linear_op increment(int64_t from, int64_t upto, int64_t result) {
    return (dkv_linear_op){.from_ns = from,
                           .upto_ns = upto,
                           .op = DKV_OP_INCREMENT,
                           .value = 1,
                           .result = result,
                           .version = ballot((uint64_t)result)};
}

static void lost_increments_are_found(void) {
    CHECK(VERDICT(false, increment(0, 5, 2), increment(1, 4, 1), get(6, 2, 2)) == DKV_LINEAR_YES);
    CHECK(VERDICT(false, increment(0, 5, 1), increment(1, 4, 1)) == DKV_LINEAR_NO);
}

static void a_slow_deletion_may_come_last(void) {
    dkv_linear_op deletion = {.from_ns = 0, .upto_ns = 9, .op = DKV_OP_DELETE};
    CHECK(VERDICT(false, deletion, put(1, 5, DKV_FOREVER), miss(3)) == DKV_LINEAR_YES);
}

static void a_value_expires_within_its_lifetime(void) {
    dkv_linear_op lease = put(10, 1, (dkv_lifetime){100, 200});
    CHECK(VERDICT(false, lease, miss(50)) == DKV_LINEAR_NO);
    CHECK(VERDICT(false, lease, get(150, 1, 10), miss(160)) == DKV_LINEAR_YES);
    CHECK(VERDICT(false, lease, get(250, 1, 10)) == DKV_LINEAR_NO);
    dkv_linear_op persist = put(50, 0, DKV_FOREVER);
    persist.keeps_value = true;
    CHECK(VERDICT(false, lease, persist, get(250, 1, 50)) == DKV_LINEAR_YES);
    CHECK(VERDICT(false, lease, persist, miss(250)) == DKV_LINEAR_NO);
}

static void a_lock_has_one_owner_until_it_expires(void) {
    dkv_linear_op lease = put(10, 1, (dkv_lifetime){100, 200});
    dkv_linear_op early = put(50, 2, DKV_FOREVER), late = put(150, 2, DKV_FOREVER);
    early.condition = late.condition = DKV_IF_ABSENT;
    CHECK(VERDICT(false, lease, early) == DKV_LINEAR_NO);
    CHECK(VERDICT(false, lease, late) == DKV_LINEAR_YES);
    dkv_linear_op rival = early;
    rival.value = 3;
    CHECK(VERDICT(false, early, rival) == DKV_LINEAR_NO);
}

static void if_version_fails_only_for_another_version(void) {
    dkv_linear_op first = put(10, 1, DKV_FOREVER);
    CHECK(VERDICT(false, first, put(20, 1, DKV_FOREVER), refused(30, 10, 20)) == DKV_LINEAR_YES);
    CHECK(VERDICT(true, first, refused(30, 10, 10)) == DKV_LINEAR_NO);
    CHECK(VERDICT(false, first, refused(30, 10, 25)) == DKV_LINEAR_NO);
    CHECK(VERDICT(true, first, refused(30, 10, 25)) == DKV_LINEAR_RENEWED);
    CHECK(VERDICT(true, first, refused(30, 10, 5)) == DKV_LINEAR_NO);
}

/* No subset of these even increments explains an odd sum, but there are too many subsets. */
static void a_long_search_gives_up(void) {
    dkv_linear_op ops[41];
    for (int64_t i = 0; i < 40; i++) {
        ops[i] = unknown((dkv_linear_op){.from_ns = i, .op = DKV_OP_INCREMENT, .value = 2 * i});
    }
    ops[40] = get(100, 1, 50);
    CHECK(dkv_linear_check(ops, 41, false) == DKV_LINEAR_UNDECIDED);
}

static const check_test tests[] = {
    CHECK_TEST(a_read_finds_the_latest_write),
    CHECK_TEST(an_unknown_write_takes_effect_once_or_never),
    CHECK_TEST(lost_increments_are_found),
    CHECK_TEST(a_slow_deletion_may_come_last),
    CHECK_TEST(a_value_expires_within_its_lifetime),
    CHECK_TEST(a_lock_has_one_owner_until_it_expires),
    CHECK_TEST(if_version_fails_only_for_another_version),
    CHECK_SLOW_TEST(a_long_search_gives_up),
};

CHECK_MAIN(tests)

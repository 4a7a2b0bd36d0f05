/* One timer for many short waits (csrc/net/rpc/alarm.h). The tests invent the current time. */
#include <sys/epoll.h>
#include <unistd.h>

#include "base/rand.h"
#include "check.h"
#include "rpc/alarm.h"

#define US ((int64_t)1000)
#define MS (1000 * US)
#define START_NS (1000 * MS)

static int epoll;
static dkv_alarm shared;

static void setup(void) {
    epoll = epoll_create1(EPOLL_CLOEXEC);
    shared = DKV_ALARM_NONE;
}

static void teardown(void) {
    dkv_alarm_close(&shared);
    close(epoll);
}

static int timeout_ms(int64_t now_ns, int64_t wait_ns) {
    return dkv_alarm_timeout_ms(&shared, epoll, now_ns, now_ns + wait_ns);
}

static void rare_and_long_waits_have_their_own_timeout(void) {
    setup();
    for (int i = 0; i < 10; i++) CHECK(timeout_ms(START_NS + i * MS, 1900 * US) == 2);
    for (int i = 0; i < 10; i++) CHECK(timeout_ms(2 * START_NS + i * US, 40 * MS) == 40);
    CHECK(timeout_ms(3 * START_NS, 0) == 0);
    CHECK(dkv_alarm_timeout_ms(&shared, epoll, 3 * START_NS, INT64_MAX) == -1);
    CHECK(dkv_alarm_timeout_ms(&shared, epoll, 3 * START_NS, INT64_MAX - 1) == INT32_MAX);
    CHECK(shared.fd < 0);
    teardown();
}

static void close_waits_share_an_alarm_that_does_not_ring(void) {
    unsigned sets = 0;
    setup();
    CHECK(timeout_ms(START_NS, 2 * MS) == 2);
    for (int i = 1; i <= 310; i++) {
        int64_t now_ns = START_NS + i * 50 * US, rings_ns = shared.rings_ns;
        CHECK(i == 1 || rings_ns > now_ns);
        CHECK(timeout_ms(now_ns, 2 * MS) == -1);
        sets += shared.rings_ns != rings_ns;
    }
    CHECK(sets == 10);
    teardown();
}

static void a_wait_without_a_timeout_ends_in_time(void) {
    dkv_rand rand = {1};
    int64_t now_ns = START_NS;
    unsigned n = 0;
    setup();
    for (int i = 0; i < 10000; i++) {
        now_ns += (int64_t)dkv_rand_below(&rand, 800 * US);
        int64_t wait_ns = (int64_t)dkv_rand_below(&rand, 12 * MS);
        if (timeout_ms(now_ns, wait_ns) != -1) continue;
        CHECK(now_ns < shared.rings_ns && shared.rings_ns <= now_ns + wait_ns);
        n++;
    }
    CHECK(n > 1000);
    teardown();
}

static void the_alarm_rings_once_each_time_it_is_set(void) {
    struct epoll_event event;
    setup();
    for (int i = 1; i <= 2; i++) {
        CHECK(timeout_ms(i * START_NS, 2 * MS) == 2 && timeout_ms(i * START_NS, 2 * MS) == -1);
        CHECK(epoll_wait(epoll, &event, 1, 60000) == 1 && event.data.u64 == 0);
        CHECK(epoll_wait(epoll, &event, 1, 5) == 0);
    }
    teardown();
}

static void without_an_alarm_waits_keep_their_timeout(void) {
    dkv_alarm broken = DKV_ALARM_NONE;
    for (int i = 0; i < 3; i++) {
        CHECK(dkv_alarm_timeout_ms(&broken, -1, START_NS, START_NS + 2 * MS) == 2);
    }
    CHECK(broken.fd < 0);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(rare_and_long_waits_have_their_own_timeout),
    CHECK_TEST(close_waits_share_an_alarm_that_does_not_ring),
    CHECK_TEST(a_wait_without_a_timeout_ends_in_time),
    CHECK_TEST(the_alarm_rings_once_each_time_it_is_set),
    CHECK_TEST(without_an_alarm_waits_keep_their_timeout),
};

CHECK_MAIN(tests)

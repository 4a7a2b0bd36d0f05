/* Waiting without sleeping (csrc/net/rpc/spin.h). */
#include <sys/eventfd.h>
#include <unistd.h>

#include "check.h"
#include "rpc/spin.h"

static int epoll, source;

static void setup(void) {
    epoll = epoll_create1(EPOLL_CLOEXEC);
    source = eventfd(0, EFD_CLOEXEC);
    CHECK(epoll_ctl(epoll, EPOLL_CTL_ADD, source, &(struct epoll_event){.events = EPOLLIN}) == 0);
}

static void teardown(void) {
    close(source);
    close(epoll);
}

static int await(dkv_spin *spin, bool is_soon, int wait_ms) {
    struct epoll_event event;
    return dkv_spin_wait(spin, is_soon, epoll, &event, 1, wait_ms);
}

static void misses_make_spinning_rare(void) {
    dkv_spin spin = {0};
    unsigned spins = 0;
    setup();
    for (int i = 0; i < 255; i++) {
        spins += spin.left == 0;
        CHECK(await(&spin, true, 1) == 0);
    }
    CHECK(spins == 8);
    teardown();
}

static void other_waits_do_not_spin(void) {
    dkv_spin spin = {0};
    setup();
    CHECK(await(&spin, false, 1) == 0 && await(&spin, true, 0) == 0);
    CHECK(spin.pause == 0);
    teardown();
}

/* Otherwise two programs that share a core would spin for ever. */
static void an_event_that_is_there_already_is_no_hit(void) {
    dkv_spin spin = {.pause = 7};
    setup();
    CHECK(eventfd_write(source, 1) == 0);
    CHECK(await(&spin, true, -1) == 1 && spin.pause == 7);
    spin.left = 1;
    CHECK(await(&spin, true, -1) == 1 && spin.left == 0);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(misses_make_spinning_rare),
    CHECK_TEST(other_waits_do_not_spin),
    CHECK_TEST(an_event_that_is_there_already_is_no_hit),
};

CHECK_MAIN(tests)

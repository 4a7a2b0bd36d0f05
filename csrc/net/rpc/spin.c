#include "rpc/spin.h"

#include <sched.h>

#include "rpc/clock.h"

#define PAUSE_MAX 1023u

/* Looks for events until DKV_SPIN_NS have passed. */
static int look(dkv_spin *spin, int epoll, struct epoll_event *events, int most) {
    int64_t until_ns = dkv_monotonic_ns() + DKV_SPIN_NS;
    int n = epoll_wait(epoll, events, most, 0);
    /* An event that is there at once does not shorten the pause: its sender may share the core. */
    if (n) return n;
    do {
        sched_yield(); /* threads that need the core get it, which usually causes a miss */
        n = epoll_wait(epoll, events, most, 0);
        if (dkv_monotonic_ns() >= until_ns) {
            spin->left = spin->pause;
            if (spin->pause < PAUSE_MAX) spin->pause = 2 * spin->pause + 1;
            return n;
        }
    } while (!n);
    spin->pause /= 2;
    return n;
}

int dkv_spin_wait(dkv_spin *spin, bool is_soon, int epoll, struct epoll_event *events, int most,
                  int wait_ms) {
    if (is_soon && wait_ms != 0) {
        if (spin->left) {
            spin->left--;
        } else {
            int n = look(spin, epoll, events, most);
            if (n) return n;
        }
    }
    return epoll_wait(epoll, events, most, wait_ms);
}

/* rpc/lock.h: a busy thread overtakes another that waits, but not for ever. */
#include <sched.h>

#include "check.h"
#include "rpc/lock.h"

#define TAKES 100u /* far more than a thread that waits is overtaken */

typedef struct other {
    dkv_lock lock;
    unsigned turns; /* guarded by `lock` */
} other;

static void *take_once(void *user) {
    other *o = user;
    dkv_lock_take(&o->lock);
    o->turns++;
    dkv_lock_release(&o->lock);
    return NULL;
}

/* The busy thread never pauses between its turns. */
static void who_waits_has_a_turn(void) {
    for (unsigned round = 1; round <= 100; round++) {
        static other o;
        pthread_t thread;
        o.turns = 0;
        dkv_lock_init(&o.lock);
        dkv_lock_take(&o.lock);
        CHECK(pthread_create(&thread, NULL, take_once, &o) == 0);
        while (!atomic_load(&o.lock.is_awaited)) sched_yield();
        for (unsigned i = 0; i < TAKES; i++) {
            dkv_lock_release(&o.lock);
            dkv_lock_take(&o.lock);
        }
        CHECK(o.turns == 1);
        dkv_lock_release(&o.lock);
        pthread_join(thread, NULL);
        dkv_lock_free(&o.lock);
    }
}

static const check_test tests[] = {CHECK_SLOW_TEST(who_waits_has_a_turn)};
CHECK_MAIN(tests)

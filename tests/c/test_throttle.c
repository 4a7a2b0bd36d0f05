/* The rules of base/throttle.h, against models of a busy node and of a slow disk. */
#include "base/throttle.h"
#include "base/units.h"
#include "check.h"

#define CLIENTS 1000u
#define START_MS 10000u

/* Each client begins its next write as soon as the throttle lets it. */
typedef struct model {
    dkv_throttle throttle;
    int64_t began_ns[CLIENTS];
    unsigned n_begun, n_ended;
    int64_t longest_ns;
} model;

static dkv_throttle turned_on(void) {
    dkv_throttle throttle = {0};
    for (unsigned i = 0; i < DKV_THROTTLE_LOSSES; i++)
        dkv_throttle_note_loss(&throttle, 1, dkv_ns_of_ms(START_MS));
    return throttle;
}

static void begin_writes(model *m, unsigned ms) {
    uint32_t room = dkv_throttle_room(&m->throttle, dkv_ns_of_ms(ms));
    for (; room && m->n_begun - m->n_ended < CLIENTS; room--) {
        m->began_ns[m->n_begun++ % CLIENTS] = dkv_ns_of_ms(ms);
        dkv_throttle_begin(&m->throttle, dkv_ns_of_ms(ms));
    }
}

static void end_write(model *m, unsigned ms) {
    CHECK(m->n_ended < m->n_begun);
    int64_t began_ns = m->began_ns[m->n_ended++ % CLIENTS], now_ns = dkv_ns_of_ms(ms);
    dkv_throttle_end(&m->throttle, began_ns);
    dkv_throttle_note_success(&m->throttle, began_ns, now_ns);
    if (now_ns - began_ns > m->longest_ns) m->longest_ns = now_ns - began_ns;
}

static void rare_timeouts_and_slow_successes_throttle_nothing(void) {
    dkv_throttle throttle = {0};
    for (unsigned ms = START_MS; ms < 2 * START_MS; ms++) {
        if (ms % 200 == 0) dkv_throttle_note_loss(&throttle, 1, dkv_ns_of_ms(ms));
        dkv_throttle_note_success(&throttle, 1, dkv_ns_of_ms(ms));
        CHECK(dkv_throttle_room(&throttle, dkv_ns_of_ms(ms)) == UINT32_MAX);
    }
}

/* Without the throttle, each write would take four seconds. */
static void a_busy_node_always_has_work_and_ends_it_within_a_second(void) {
    model m = {.throttle = turned_on()};
    for (unsigned ms = START_MS; ms < START_MS + 20000; ms += 4) {
        begin_writes(&m, ms);
        end_write(&m, ms + 4);
    }
    CHECK(m.longest_ns < dkv_ns_of_ms(1000));
}

/* One sync covers all writes that began before it. */
static void the_throttle_gets_out_of_the_way_of_a_slow_disk(void) {
    for (unsigned sync_ms = 100; sync_ms <= 2000; sync_ms += 100) {
        model m = {.throttle = turned_on()};
        unsigned covered = 0, ms = START_MS;
        for (; m.n_begun - m.n_ended < CLIENTS; ms += 10) {
            CHECK(ms < START_MS + 30 * sync_ms);
            if (ms % sync_ms == 0) {
                while (m.n_ended < covered) end_write(&m, ms);
                covered = m.n_begun;
            }
            begin_writes(&m, ms);
        }
    }
}

static void writes_that_hang_stop_counting_and_crowd_nobody_out(void) {
    model m = {.throttle = turned_on()};
    begin_writes(&m, START_MS);
    unsigned first = m.n_begun, ms = START_MS;
    while (m.n_begun == first && ms < 2 * START_MS) begin_writes(&m, ms += 100);
    CHECK(ms > START_MS + 500 && ms <= START_MS + 1500);
    CHECK(dkv_throttle_crowded_ns(&m.throttle, 0, dkv_ns_of_ms(ms)) == 0);
    end_write(&m, ms);
    CHECK(dkv_throttle_crowded_ns(&m.throttle, 0, dkv_ns_of_ms(ms + 9)) == dkv_ns_of_ms(9));
}

static void the_throttle_goes_off_when_no_write_waits(void) {
    dkv_throttle throttle = turned_on();
    int64_t ends_ns = dkv_ns_of_ms(START_MS + DKV_THROTTLE_LASTS_MS);
    CHECK(dkv_throttle_room(&throttle, ends_ns - 1) < CLIENTS);
    CHECK(dkv_throttle_room(&throttle, ends_ns) == UINT32_MAX);
}

static const check_test tests[] = {
    CHECK_TEST(rare_timeouts_and_slow_successes_throttle_nothing),
    CHECK_TEST(a_busy_node_always_has_work_and_ends_it_within_a_second),
    CHECK_TEST(the_throttle_gets_out_of_the_way_of_a_slow_disk),
    CHECK_TEST(writes_that_hang_stop_counting_and_crowd_nobody_out),
    CHECK_TEST(the_throttle_goes_off_when_no_write_waits),
};

CHECK_MAIN(tests)

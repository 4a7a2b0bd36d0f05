/* The rules of client/window.h that depend on time, with a simulated clock and no nodes. */
#include <stdlib.h>

#include "check.h"
#include "client/internal.h"

#define OPS 30000u
#define TIME_NS (2000 * DKV_NS_PER_MS)
#define WAIT_NS (TIME_NS + TIME_NS / 8)

typedef struct world {
    dkv_client client;
    target target;
    int64_t now_ns;
    size_t started, completed, shed;
    dkv_client_op ops[OPS];
    flight flights[OPS];
} world;

static world *begin(void) {
    world *w = calloc(1, sizeof *w);
    CHECK(w);
    w->now_ns = 100 * TIME_NS;
    dkv_client_init_lists(&w->client);
    for (int i = 0; i < N_WINDOWS; i++)
        dkv_window_init(&w->target.windows[i], &w->target, (window_kind)i);
    return w;
}

static void end(world *w) {
    dkv_timers_free(&w->client.timers);
    dkv_map_free(&w->client.bulk_writes);
    free(w);
}

static flight *start_put(world *w, bool is_bulk, size_t value_len) {
    flight *f = &w->flights[w->started];
    f->op = &w->ops[w->started];
    f->op->request.op = DKV_OP_PUT;
    f->op->request.value.len = value_len;
    f->op->is_bulk = is_bulk;
    f->op->call_ns = w->now_ns;
    f->token = ++w->started;
    f->replicas[0] = &w->target;
    f->time_ns = TIME_NS;
    f->deadline_ns = w->now_ns + TIME_NS;
    CHECK(dkv_window_enter(&w->client, &w->target, f, w->now_ns) == DKV_OK);
    return f;
}

static void complete(world *w, flight *f) {
    w->client.heard_ns = w->now_ns;
    dkv_window_leave(&w->client, f);
    w->completed++;
}

/* A millisecond passes, in which the node completes one small write. */
static void tick(world *w) {
    window *writes = &w->target.windows[FOR_WRITES];
    w->now_ns += DKV_NS_PER_MS;
    complete(w, LIST_OWNER(list_first(&writes->running), flight, turn.node));
    flight *f;
    while ((f = dkv_window_next(&w->client, writes, w->now_ns))) {
        if (f->turn.phase == TURN_RUNS) continue;
        f->op->err = DKV_ERR_BUSY;
        dkv_window_leave(&w->client, f);
        w->shed++;
    }
}

/* A burst of single writes takes fifteen timeouts, and none fails. */
static void a_burst_is_not_shed(void) {
    world *w = begin();
    while (w->started < OPS) start_put(w, false, 0);
    while (w->completed + w->shed < OPS) tick(w);
    CHECK(w->shed == 0);
    end(w);
}

/* Writes arrive three times as fast as they complete. Only single ones are shed. */
static void an_overload_is_shed(void) {
    for (int is_bulk = 0; is_bulk < 2; is_bulk++) {
        world *w = begin();
        while (w->started < OPS) {
            for (int i = 0; i < 3; i++) start_put(w, is_bulk, 0);
            tick(w);
        }
        CHECK(is_bulk ? w->shed == 0 : w->started - w->completed - w->shed < 2000);
        end(w);
    }
}

/* A write in line fails one timeout after the latest completion, plus the grace of rule 9. */
static void completions_renew_the_wait(void) {
    world *w = begin();
    flight *first = start_put(w, false, DKV_VALUE_MAX);
    start_put(w, false, DKV_VALUE_MAX);
    flight *third = start_put(w, false, DKV_VALUE_MAX);
    w->now_ns += TIME_NS - 1;
    complete(w, first);
    CHECK(dkv_window_keeps_waiting(&w->client, third, w->now_ns + WAIT_NS - 1));
    CHECK(!dkv_window_keeps_waiting(&w->client, third, w->now_ns + WAIT_NS));
    end(w);
}

/* Rule 6. A small single write keeps its deadline, and later writes extend none. */
static void only_earlier_writes_extend_a_deadline(void) {
    world *w = begin();
    flight *first = start_put(w, true, 0), *bulk = start_put(w, true, 0);
    flight *single = start_put(w, false, 0);
    int64_t deadline_ns = bulk->deadline_ns;
    w->now_ns += 5;
    flight *last = start_put(w, true, 0);
    complete(w, first);
    w->now_ns += 5;
    complete(w, last);
    dkv_window_extend(&w->client, bulk);
    dkv_window_extend(&w->client, single);
    CHECK(bulk->deadline_ns == deadline_ns + 5 && single->deadline_ns == deadline_ns);
    end(w);
}

/* The same for an earlier part of a bulk call in another window. */
static void other_windows_extend_a_deadline(void) {
    world *w = begin();
    flight *large = start_put(w, true, DKV_VALUE_MAX), *small = start_put(w, true, 0);
    w->now_ns += 5;
    complete(w, large);
    dkv_window_extend(&w->client, small);
    CHECK(small->deadline_ns == w->now_ns + TIME_NS);
    end(w);
}

/* Refusals of writes that were in flight together halve the window only once. */
static void a_refusal_halves_the_window(void) {
    world *w = begin();
    const window *writes = &w->target.windows[FOR_WRITES];
    size_t size_bytes = writes->size_bytes;
    for (int i = 0; i < 10; i++) start_put(w, true, 0);
    for (int i = 0; i < 10; i++) CHECK(dkv_window_rest(&w->client, &w->flights[i], w->now_ns + 1));
    CHECK(writes->size_bytes == size_bytes / 2);
    end(w);
}

/* Completes a new large write after 10 ms. */
static void overtake(world *w) {
    flight *f = start_put(w, true, DKV_VALUE_MAX);
    CHECK(f->turn.phase == TURN_RUNS);
    w->now_ns += 10 * DKV_NS_PER_MS;
    complete(w, f);
}

/* Rule 3: the room would go to writes like the one that is still in flight. */
static void overtaking_writes_do_not_grow_the_window(void) {
    world *w = begin();
    const window *large = &w->target.windows[FOR_LARGE_WRITES];
    size_t size_bytes = large->size_bytes;
    start_put(w, true, DKV_VALUE_MAX);
    for (int i = 0; i < 50; i++) {
        overtake(w);
        CHECK(large->size_bytes == size_bytes);
    }
    end(w);
}

static void a_late_write_or_a_break_shrinks_the_window(void) {
    for (int is_idle = 0; is_idle < 2; is_idle++) {
        world *w = begin();
        const window *large = &w->target.windows[FOR_LARGE_WRITES];
        size_t size_bytes = large->size_bytes;
        overtake(w);
        CHECK(large->size_bytes > size_bytes);
        if (!is_idle) start_put(w, true, DKV_VALUE_MAX);
        w->now_ns += TIME_NS / (is_idle ? 2 : 6);
        if (is_idle) start_put(w, true, DKV_VALUE_MAX);
        if (!is_idle) overtake(w);
        CHECK(large->size_bytes == size_bytes);
        end(w);
    }
}

/* ---- rule 9 ---- */

static void time_out(world *w, flight *f) {
    f->op->err = DKV_ERR_DEADLINE;
    CHECK(dkv_window_note_miss(&w->client, f, w->now_ns));
    dkv_window_leave(&w->client, f);
}

static flight *next_large(world *w) {
    return dkv_window_next(&w->client, &w->target.windows[FOR_LARGE_WRITES], w->now_ns);
}

/* When the writes in flight time out, only those in line that need the hung node give up. */
static void a_hung_replica_fails_only_its_own_keys(void) {
    world *w = begin();
    target hung = {.doubted_ns = w->now_ns, .pinged_ns = w->now_ns + TIME_NS};
    for (int i = 0; i < 4; i++) start_put(w, true, DKV_VALUE_MAX);
    flight *doomed = &w->flights[2], *healthy = &w->flights[3];
    doomed->replicas[1] = &hung;
    doomed->n_replicas = 2;
    w->now_ns += TIME_NS;
    time_out(w, &w->flights[0]);
    CHECK(next_large(w) == healthy);
    CHECK(!dkv_window_keeps_waiting(&w->client, doomed, w->now_ns + WAIT_NS - TIME_NS));
    end(w);
}

/* Nodes that give signs of life and complete nothing get two rounds. A new call starts over. */
static void a_call_gives_up_after_two_rounds(void) {
    world *w = begin();
    for (int i = 0; i < 5; i++) start_put(w, true, DKV_VALUE_MAX);
    for (int round = 0; round < 2; round++) {
        w->now_ns += TIME_NS;
        for (int i = 0; i < 2; i++) time_out(w, &w->flights[2 * round + i]);
        for (int i = 0; i < 2; i++) CHECK((next_large(w) != NULL) == (round == 0));
    }
    CHECK(!dkv_window_keeps_waiting(&w->client, &w->flights[4], w->now_ns));
    CHECK(start_put(w, true, DKV_VALUE_MAX)->turn.phase == TURN_RUNS);
    end(w);
}

static const check_test tests[] = {
    CHECK_TEST(a_burst_is_not_shed),
    CHECK_TEST(an_overload_is_shed),
    CHECK_TEST(completions_renew_the_wait),
    CHECK_TEST(only_earlier_writes_extend_a_deadline),
    CHECK_TEST(other_windows_extend_a_deadline),
    CHECK_TEST(a_refusal_halves_the_window),
    CHECK_TEST(overtaking_writes_do_not_grow_the_window),
    CHECK_TEST(a_late_write_or_a_break_shrinks_the_window),
    CHECK_TEST(a_hung_replica_fails_only_its_own_keys),
    CHECK_TEST(a_call_gives_up_after_two_rounds),
};

CHECK_MAIN(tests)

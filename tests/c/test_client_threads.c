/* Tests of threads that share a client (client/poll.c), in situations that rarely happen by
 * chance. To create them, some tests change the client's state while they hold its mutex. */
#include "fake_nodes.h"

#include <limits.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/rand.h"
#include "client/internal.h"

#define THREADS 8
#define ROUNDS 100

static void set_gathering(bool gathering) {
    dkv_client_lock(client);
    client->gathering = gathering;
    dkv_client_unlock(client);
}

typedef struct thread_group {
    pthread_t threads[THREADS];
    int numbers[THREADS];
} thread_group;

static void threads_start(thread_group *group, void *(*act)(void *)) {
    for (int i = 0; i < THREADS; i++) {
        group->numbers[i] = i;
        CHECK(pthread_create(&group->threads[i], NULL, act, &group->numbers[i]) == 0);
    }
}

/* Returns the sum of what the threads return. */
static uintptr_t threads_join(thread_group *group) {
    uintptr_t sum = 0;
    for (int i = 0; i < THREADS; i++) {
        void *result;
        CHECK(pthread_join(group->threads[i], &result) == 0);
        sum += (uintptr_t)result;
    }
    return sum;
}

/* ---- gathering ------------------------------------------------------------------------------ */

static bool count_and_continue(void *user, dkv_client_op *op) {
    (void)op;
    ++*(unsigned *)user;
    return true;
}

/* Starts a series with an invalid first request while `gathering` is set, so that no thread handles
 * it yet. */
static void start_refused_series(dkv_client_op *op, unsigned *followed) {
    *op = op_of(DKV_OP_GET, "", 0);
    *followed = 0;
    set_gathering(true);
    CHECK(dkv_client_start_series(client, op, count_and_continue, followed) == DKV_OK);
}

static void expect_refused(const dkv_client_op *op, unsigned followed) {
    CHECK(op->done && op->err == DKV_ERR_INVALID && !op->internal && followed == 0);
}

/* A refused series that the leader has not handled yet may be abandoned. It is returned once, with
 * INVALID. */
static void a_refused_series_may_be_abandoned(void) {
    begin();
    dkv_client_op op;
    unsigned followed;
    start_refused_series(&op, &followed);
    dkv_client_abandon(client, &op, 1);
    expect_refused(&op, followed);
    end();
}

/* The same if another thread closes the client. */
static void closing_ends_a_refused_series(void) {
    begin();
    dkv_client_op op;
    unsigned followed;
    start_refused_series(&op, &followed);
    dkv_client_close(client);
    expect_refused(&op, followed);
    end();
}

/* Operations that were started while `gathering` is set may be abandoned before they are sent. */
static void operations_may_be_abandoned_before_they_start(void) {
    begin();
    dkv_client_op ops[3] = {op_of(DKV_OP_PUT, "a", 0), op_of(DKV_OP_PUT, "b", 0),
                            op_of(DKV_OP_PUT, "c", 0)};
    set_gathering(true);
    CHECK(dkv_client_start(client, ops, 3) == DKV_OK);
    dkv_client_abandon(client, ops, 3);
    for (int i = 0; i < 3; i++) CHECK(ops[i].outcome == DKV_OUTCOME_NOT_APPLIED);
    set_gathering(false);
    CHECK(writes() == 0);
    end();
}

/* ---- the leader ----------------------------------------------------------------------------- */

/* The race must hit a window of microseconds. Usually one of the first attempts does; with
 * sanitizers sometimes none does. */
#define ATTEMPTS_MAX 60

typedef struct race {
    waiter w;
    dkv_client_op op;
    atomic_bool ready;
    atomic_bool waiting;
    atomic_bool ended_op;
    bool polled_after_end;     /* the leader polled although nothing was left to wait for */
    bool polled_before_waking; /* the leader polled before it had woken all others */
} race;

/* Ends the operation of a thread that is about to poll, and checks whether it polls
 * nevertheless. */
static void *interfere(void *user) {
    race *r = user;
    atomic_store(&r->ready, true);
    while (atomic_load(&r->waiting)) {
        dkv_client_lock(client);
        bool polls = client->polling && client->poll_until_ns != 0;
        r->polled_before_waking |= polls && !list_is_empty(&client->woken);
        if (atomic_load(&r->ended_op)) {
            r->polled_after_end |= polls;
        } else if (client->polling && !polls && !client->gathering) {
            atomic_store(&r->ended_op, true);
            dkv_client_flight_fail(client, r->op.internal, DKV_ERR_CANCELLED, "by an intruder");
            dkv_client_settle(client);
        }
        dkv_client_unlock(client);
    }
    return NULL;
}

/* Waits like dkv_client_wait, but first has to wake many other waiters, so that `interfere` can
 * take the mutex before the poll. */
static void wait_with_sleepers_to_wake(race *r) {
    static waiter sleepers[FUTEXES];
    dkv_client_lock(client);
    for (uint32_t i = 0; i < FUTEXES; i++) {
        sleepers[i] = (waiter){.slot = i * SLOTS_PER_FUTEX};
        list_add(&client->woken, &sleepers[i].node);
    }
    r->w = (waiter){.ops = &r->op, .n = 1, .left = 1};
    ((flight *)r->op.internal)->batch->waiter = &r->w;
    if (dkv_client_await(client, &r->w, dkv_monotonic_ns() + 20 * DKV_NS_PER_MS)) return;
    dkv_client_unlock(client);
}

/* A leader wakes all waiters that are done before it polls. It does not poll if its own operation
 * ends meanwhile, because no event would end that poll. */
static void a_leader_does_not_poll_when_it_is_done(void) {
    begin();
    set_moods(SILENT);
    race r = {0};
    for (int i = 0; i < ATTEMPTS_MAX && !atomic_load(&r.ended_op) && !r.polled_before_waking; i++) {
        pthread_t thread;
        atomic_store(&r.ready, false);
        r.op = op_of(DKV_OP_GET, "a", 0);
        CHECK(dkv_client_start(client, &r.op, 1) == DKV_OK);
        atomic_store(&r.waiting, true);
        CHECK(pthread_create(&thread, NULL, interfere, &r) == 0);
        while (!atomic_load(&r.ready)) continue;
        wait_with_sleepers_to_wake(&r);
        atomic_store(&r.waiting, false);
        CHECK(pthread_join(thread, NULL) == 0);
        dkv_client_abandon(client, &r.op, 1);
    }
    CHECK(!r.polled_after_end && !r.polled_before_waking);
    end();
}

static void *thread_that_waits(void *op) {
    return dkv_client_wait(client, op, 1, LONG_MS) ? op : NULL;
}

static bool has_follower(void) {
    dkv_client_lock(client);
    bool has = !list_is_empty(&client->followers);
    dkv_client_unlock(client);
    return has;
}

/* When the leader stops waiting, a sleeping thread takes over the polling. */
static void a_follower_takes_over(void) {
    begin();
    set_moods(HOLD);
    pthread_t thread;
    void *result;
    dkv_client_op mine = op_of(DKV_OP_PUT, "a", 0), other = op_of(DKV_OP_PUT, "a", 0);
    CHECK(dkv_client_start(client, &mine, 1) == DKV_OK);
    CHECK(dkv_client_start(client, &other, 1) == DKV_OK);
    dkv_client_lock(client);
    client->polling = true; /* makes the other thread a follower */
    dkv_client_unlock(client);
    CHECK(pthread_create(&thread, NULL, thread_that_waits, &other) == 0);
    while (!has_follower()) fake_sleep_ms(1);
    dkv_client_lock(client);
    client->polling = false;
    dkv_client_unlock(client);
    CHECK(!dkv_client_wait(client, &mine, 1, 0));
    set_moods(ANSWER);
    CHECK(pthread_join(thread, &result) == 0);
    CHECK(result == &other && other.err == DKV_OK);
    CHECK(dkv_client_wait(client, &mine, 1, LONG_MS) && mine.err == DKV_OK);
    end();
}

typedef struct patient {
    waiter w;
    atomic_bool ended;
} patient;

static void *thread_with_patience(void *user) {
    patient *p = user;
    dkv_client_lock(client);
    bool is_done = dkv_client_await(client, &p->w, dkv_monotonic_ns() + 100 * DKV_NS_PER_MS);
    if (!is_done) dkv_client_unlock(client);
    atomic_store(&p->ended, true);
    return NULL;
}

/* With two transports, the leader may release the mutex in a poll before it has woken a follower.
 * Then the follower wakes itself when its time is over. */
static void a_follower_may_time_out_before_it_is_woken(void) {
    begin();
    pthread_t thread;
    patient p = {.w = {.left = 1}};
    dkv_client_lock(client);
    client->polling = true; /* makes the other thread a follower */
    dkv_client_unlock(client);
    CHECK(pthread_create(&thread, NULL, thread_with_patience, &p) == 0);
    while (!atomic_load(&p.ended) && !has_follower()) fake_sleep_ms(1);
    dkv_client_lock(client);
    if (p.w.following) dkv_client_waiter_tick(client, &p.w);
    dkv_lock_release(&client->mutex); /* as a poll does */
    CHECK(pthread_join(thread, NULL) == 0);
    client->polling = false;
    end();
}

/* While a thread polls, it may start an operation of an event loop, which then does not know when
 * the next timer is due. So the event loop gets a turn when the thread leaves. */
static void an_event_loop_takes_over(void) {
    begin();
    dkv_client_turn(client, false, NULL, NULL);
    dkv_client_op op = op_of(DKV_OP_PUT, "a", 0);
    CHECK(dkv_client_start(client, &op, 1) == DKV_OK);
    CHECK(dkv_client_wait(client, &op, 1, LONG_MS) && op.err == DKV_OK);
    struct pollfd ready = {.fd = dkv_client_fd(client), .events = POLLIN};
    bool has_turn = poll(&ready, 1, 0) == 1;
    int64_t due_ns = dkv_client_turn(client, true, NULL, NULL);
    CHECK(fake_is_native ? has_turn : due_ns < INT64_MAX); /* with gRPC it has many turns */
    end();
}

/* ---- futexes -------------------------------------------------------------------------------- */

/* Runs operations one after another. All such threads sleep in the same slot. */
static void *thread_with_shared_slot(void *number) {
    uintptr_t failed = 0;
    for (int i = 0; i < ROUNDS; i++) {
        char key[32];
        bool done = false;
        snprintf(key, sizeof key, "key %d of %d", i, *(int *)number);
        dkv_client_op op = op_of(DKV_OP_GET, key, 0);
        dkv_client_lock(client);
        client->next_slot = SLOTS_PER_FUTEX - 1;
        dkv_client_unlock(client);
        failed += dkv_client_run(client, &op, LONG_MS, &done) || !done || op.err;
        free(op.value);
    }
    return (void *)failed;
}

/* If several threads share a slot, each sleeps until its own operation is done. */
static void sleepers_may_share_a_slot(void) {
    begin();
    thread_group group;
    threads_start(&group, thread_with_shared_slot);
    CHECK(threads_join(&group) == 0);
    /* The counter keeps a thread awake that is about to sleep while others are woken. */
    CHECK(client->futexes[0] > 0);
    end();
}

/* ---- random load ---------------------------------------------------------------------------- */

#define STORM_OPS 12u

static bool ends_soon(void *user, dkv_client_op *op) {
    unsigned *left = user;
    free(op->value);
    op->value = NULL;
    return (*left)-- > 0;
}

/* Starts up to STORM_OPS operations, as one batch or as series. Returns how many. */
static size_t storm_start(dkv_rand *rand, dkv_client_op *ops, char (*keys)[16], unsigned *lefts) {
    size_t n = 1 + dkv_rand_below(rand, STORM_OPS);
    for (size_t i = 0; i < n; i++) {
        dkv_op kind = dkv_rand_below(rand, 3) ? DKV_OP_GET : DKV_OP_PUT;
        const char *name = dkv_rand_below(rand, 20) ? "key" : "large";
        snprintf(keys[i], sizeof keys[i], "%s %u", name, (unsigned)dkv_rand_below(rand, 1000));
        ops[i] = op_of(kind, keys[i], 1 + (uint32_t)dkv_rand_below(rand, 30));
        if (kind == DKV_OP_PUT && dkv_rand_below(rand, 10) == 0) {
            ops[i].request.value = (dkv_slice){fake_large, sizeof fake_large};
        }
    }
    if (dkv_rand_below(rand, 4) > 0) return dkv_client_start(client, ops, n) ? 0 : n;
    for (size_t i = 0; i < n; i++) {
        lefts[i] = (unsigned)dkv_rand_below(rand, 5);
        if (dkv_rand_below(rand, 20) == 0) ops[i].request.key = dkv_slice_of("");
        if (dkv_client_start_series(client, &ops[i], ends_soon, &lefts[i])) return i;
    }
    return n;
}

/* Waits for all operations with several short waits, or abandons them. */
static void storm_end(dkv_rand *rand, dkv_client_op *ops, size_t n) {
    while (!dkv_client_wait(client, ops, n, (uint32_t)dkv_rand_below(rand, 4))) {
        if (dkv_rand_below(rand, 8)) continue;
        dkv_client_abandon(client, ops, n);
        break;
    }
}

static void storm_call(void) {
    dkv_member_call asked[] = {{.node = "n1"}, {.node = "n3"}};
    dkv_client_call(client, "/dkv.v1.Admin/Status", 5, asked, 2);
    for (int i = 0; i < 2; i++) dkv_buf_free(&asked[i].reply);
}

/* Runs random operations until the client is closed. Returns how many operations did not end. */
static void *storm_thread(void *number) {
    dkv_rand rand = {check_seed * 1000003 + (uint64_t) * (int *)number};
    dkv_client_op ops[STORM_OPS];
    char keys[STORM_OPS][16];
    unsigned lefts[STORM_OPS];
    uintptr_t undone = 0;
    size_t n;
    while ((n = storm_start(&rand, ops, keys, lefts)) > 0) {
        storm_end(&rand, ops, n);
        for (size_t i = 0; i < n; i++) {
            undone += !ops[i].done || ops[i].internal;
            free(ops[i].value);
        }
        memset(ops, 0xee, sizeof ops); /* reveals any later use */
        if (dkv_rand_below(&rand, 10) == 0) storm_call();
    }
    return (void *)undone;
}

/* Changes the mood of one node, or restarts it. */
static void disturb(dkv_rand *rand) {
    static const fake_mood moods[] = {ANSWER,  ANSWER, HOLD,    SILENT,     BREAK, ERROR,
                                      NO_KEYS, HUGE,   GARBAGE, WRONG_KIND, ANSWER};
    int node = (int)dkv_rand_below(rand, FAKES);
    atomic_store(&fakes[node].unasked, (unsigned)dkv_rand_below(rand, 1 << FAKES));
    atomic_store(&fakes[node].err, dkv_rand_below(rand, 2) ? DKV_ERR_BUSY : DKV_ERR_UNAVAILABLE);
    size_t mood = dkv_rand_below(rand, sizeof moods / sizeof *moods);
    atomic_store(&fakes[node].mood, (int)moods[mood]);
    if (dkv_rand_below(rand, 20) == 0) {
        fake_set_up(node, false);
        fake_set_up(node, true);
    }
    fake_sleep_ms(5);
}

/* Threads start, wait for, abandon and call while nodes answer, stay silent, break streams and
 * restart. The counters of slots and futexes start just before they overflow. Every wait ends, and
 * the client does not touch operations that it has returned. */
static void threads_do_everything_at_once(void) {
    dkv_rand rand = {check_seed};
    begin_hedging();
    client->next_slot = UINT32_MAX - THREADS;
    for (unsigned i = 0; i < FUTEXES; i++) client->futexes[i] = UINT_MAX - 1;
    thread_group group;
    threads_start(&group, storm_thread);
    for (uint64_t i = 0; i < 2 * check_runs; i++) disturb(&rand);
    dkv_client_close(client);
    CHECK(threads_join(&group) == 0);
    end();
}

/* ---- nodes that stop ------------------------------------------------------------------------ */

static dkv_client_op put_if(dkv_condition condition) {
    dkv_client_op op = op_of(DKV_OP_PUT, "a", 0);
    op.request.condition = condition;
    CHECK(dkv_client_start(client, &op, 1) == DKV_OK);
    CHECK(dkv_client_wait(client, &op, 1, LONG_MS));
    return op;
}

static void expect_writes_while_nodes_stop(fake_mood mood) {
    static const dkv_condition conditions[] = {DKV_IF_UNKNOWN, DKV_IF_ABSENT};
    begin();
    for (int i = 0; i < 2 * FAKES; i++) {
        set_moods(mood);
        set_mood(i / 2, ANSWER);
        dkv_client_op written = put_if(conditions[i % 2]);
        CHECK(!written.err && strcmp(written.holding[0], fakes[i / 2].id) == 0);
    }
    set_moods(mood);
    dkv_client_op refused = put_if(DKV_IF_ABSENT);
    CHECK(refused.err == DKV_ERR_UNAVAILABLE && refused.outcome == DKV_OUTCOME_NOT_APPLIED);
    end();
}

/* A node that is stopping refuses all writes. Another replica gets them. */
static void writes_continue_while_nodes_stop(void) {
    expect_writes_while_nodes_stop(STOPPING);
}

/* Then it ends the session, and ignores what arrives later. */
static void writes_continue_when_nodes_have_stopped(void) {
    expect_writes_while_nodes_stop(FINISH);
}

/* ---- interrupts ----------------------------------------------------------------------------- */

static bool is_interrupted(void *unused) {
    (void)unused;
    return true;
}

/* A caller who has pressed Ctrl-C gets no map. */
static void waiting_for_a_map_may_be_interrupted(void) {
    begin();
    dkv_cluster_map *map = NULL;
    dkv_client_lock(client);
    client->interrupted = is_interrupted;
    client->asks_map = true;
    dkv_client_unlock(client);
    int err = dkv_client_map(client, &map);
    dkv_cluster_map_del(map);
    client->asks_map = false;
    CHECK(err == DKV_ERR_CANCELLED && !map);
    end();
}

/* ---- borrowed versions, changes of the cluster map ------------------------------------------ */

/* Writes until the client has borrowed versions from a node. Then forgets these writes. */
static void borrow_versions(void) {
    while (dkv_version_is_none(client->loan.first)) {
        dkv_client_op op = op_of(DKV_OP_PUT, "a", 0);
        CHECK(dkv_client_start(client, &op, 1) == DKV_OK);
        CHECK(dkv_client_wait(client, &op, 1, LONG_MS) && op.err == DKV_OK);
    }
    for (int i = 0; i < FAKES; i++) atomic_store(&fakes[i].writes, 0);
}

static int node_with_a_write(void) {
    for (int i = 0; i < FAKES; i++) {
        if (fakes[i].writes) return i;
    }
    return -1;
}

/* Puts a key with a time to live. Returns whether the node that has got it sets the end. */
static bool node_sets_the_end(void) {
    dkv_client_op op = op_of(DKV_OP_PUT, "a", 0);
    op.request.ttl_ms = 5000;
    CHECK(dkv_client_start(client, &op, 1) == DKV_OK);
    CHECK(dkv_client_wait(client, &op, 1, LONG_MS) && op.err == DKV_OK);
    const fake_node *node = &fakes[node_with_a_write()];
    return !node->chosen && node->ttl_ms == 5000 && !node->expires_ms;
}

/* While the machine is suspended, the clock stands still by which the client knows the time of the
 * node that has lent the versions. */
static void a_suspend_ends_the_loan_of_versions(void) {
    begin();
    borrow_versions();
    CHECK(!node_sets_the_end());
    dkv_client_lock(client);
    client->clock_gap_ms -= 10000; /* as if it had been suspended for ten seconds */
    dkv_client_unlock(client);
    CHECK(node_sets_the_end());
    end();
}

/* A node may refuse a version because it is too old. Then the end of the key is too old, too. */
static void a_refused_version_takes_the_end_of_the_key_with_it(void) {
    begin();
    borrow_versions();
    for (int i = 0; i < FAKES; i++) atomic_store(&fakes[i].outcome, DKV_OUTCOME_NOT_APPLIED);
    set_moods(REFUSE);
    CHECK(node_sets_the_end());
    end();
}

static void move_to_unused_address(int fake) {
    dkv_cluster_map *map;
    dkv_member moved = {.id = fakes[fake].id, .address = "127.0.0.1:1"};
    if (fake_is_native) moved.plain = moved.address;
    CHECK(dkv_cluster_map_clone(fake_map, &map) == DKV_OK);
    CHECK(dkv_cluster_map_remove(map, moved.id) == DKV_OK);
    CHECK(dkv_cluster_map_add(map, &moved) == DKV_OK);
    map->epoch++;
    dkv_client_lock(client);
    CHECK(dkv_client_view_update(client, map) == DKV_OK);
    dkv_client_settle(client);
    dkv_client_unlock(client);
    dkv_cluster_map_del(map);
}

/* A node gets another address while it has not answered a write. The client sends the write to
 * another replica. */
static void a_write_survives_a_change_of_address(void) {
    begin();
    borrow_versions();
    dkv_client_op op = op_of(DKV_OP_PUT, "a", 0);
    set_moods(SILENT);
    CHECK(dkv_client_start(client, &op, 1) == DKV_OK);
    while (node_with_a_write() < 0) dkv_client_wait(client, &op, 1, 1);
    int first = node_with_a_write();
    for (int i = 0; i < FAKES; i++) set_mood(i, i == first ? SILENT : ANSWER);
    move_to_unused_address(first);
    CHECK(dkv_client_wait(client, &op, 1, LONG_MS) && op.err == DKV_OK);
    CHECK(writes() == 2);
    end();
}

/* From now on the nodes have a later map. Only the next answer mentions it. */
static void change_map(void) {
    atomic_store(&fake_epoch, client->epoch + 1);
    atomic_store(&fake_tells_epoch, true);
}

static bool has_new_map(void) {
    return client->epoch == atomic_load(&fake_epoch);
}

static void read_once(void) {
    dkv_client_op op = op_of(DKV_OP_GET, "a", 0);
    bool done;
    CHECK(dkv_client_run(client, &op, LONG_MS, &done) == DKV_OK && done && !op.err);
    free(op.value);
}

/* After a single call the client knows the new map, because nobody polls until the next call. */
static void a_call_returns_with_the_new_map(void) {
    bool is_there = false;
    for (int i = 0; i < 20 && !is_there; i++) { /* on a busy machine the map may come too late */
        begin();
        change_map();
        read_once();
        is_there = has_new_map();
        end();
    }
    CHECK(is_there);
}

/* A node that has mentioned a map fails to send it. The next answer mentions nothing, but the
 * client asks again. */
static void a_client_asks_again_for_a_new_map(void) {
    begin();
    set_moods(NO_MAP);
    change_map();
    do read_once();
    while (client->asks_map);
    CHECK(!has_new_map());
    set_moods(ANSWER);
    client->asked_ns = 0; /* long ago */
    for (int i = 0; i < 1000 && !has_new_map(); i++) read_once();
    CHECK(has_new_map());
    end();
}

/* ---- nodes that are cut off ----------------------------------------------------------------- */

static dkv_client_op put_at_quorum(void) {
    dkv_client_op op = op_of(DKV_OP_PUT, "a", 0);
    bool done;
    op.request.level = DKV_LEVEL_QUORUM;
    CHECK(dkv_client_run(client, &op, LONG_MS, &done) == DKV_OK && done);
    return op;
}

static void cut_off(int fake) {
    atomic_store(&fakes[fake].err, DKV_ERR_UNAVAILABLE);
    atomic_store(&fakes[fake].outcome, DKV_OUTCOME_NOT_APPLIED);
    set_mood(fake, ERROR);
}

/* The node that the client asks first reaches no other node, but the client does. If no node can
 * coordinate the write, the caller gets the first one's answer. */
static void writes_avoid_a_node_that_is_cut_off(void) {
    begin();
    CHECK(put_at_quorum().err == DKV_OK);
    int first = node_with_a_write();
    cut_off(first);
    CHECK(put_at_quorum().outcome == DKV_OUTCOME_APPLIED && writes() == 3);
    for (int i = 0; i < FAKES; i++) cut_off(i);
    dkv_client_op refused = put_at_quorum();
    CHECK(refused.err == DKV_ERR_UNAVAILABLE && refused.outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(refused.n_missing == 1 && strcmp(refused.missing[0], fakes[first].id) == 0);
    CHECK(strcmp(refused.detail, "fake error") == 0 && writes() == 6);
    end();
}

/* Another node may have applied the write, but its connection breaks. */
static void a_refusal_does_not_hide_an_unknown_outcome(void) {
    begin();
    CHECK(put_at_quorum().err == DKV_OK);
    int first = node_with_a_write();
    set_moods(BREAK);
    cut_off(first);
    dkv_client_op op = put_at_quorum();
    CHECK(op.err == DKV_ERR_UNAVAILABLE && op.outcome == DKV_OUTCOME_UNKNOWN);
    CHECK(op.n_missing >= 1 && strcmp(op.missing[0], fakes[first].id) != 0);
    CHECK(strstr(op.detail, "not answered") && strstr(op.detail, DKV_ADVICE_UNKNOWN));
    end();
}

/* ---- fork ----------------------------------------------------------------------------------- */

static bool child_works(void) {
    dkv_client_op ops[50];
    for (int i = 0; i < 50; i++) ops[i] = op_of(i % 2 ? DKV_OP_GET : DKV_OP_PUT, "a", 0);
    bool works = dkv_client_start(client, ops, 50) == DKV_OK;
    works &= dkv_client_wait(client, ops, 50, LONG_MS);
    for (int i = 0; i < 50; i++) works &= !ops[i].err;
    dkv_client_del(client);
    return works;
}

static bool child_is_refused(void) {
    dkv_member_call asked = {.node = "n1"};
    dkv_client_op op = op_of(DKV_OP_GET, "a", 0);
    bool done = false;
    bool refused = dkv_client_start(client, &op, 1) == DKV_ERR_PRECONDITION;
    refused &= dkv_client_run(client, &op, LONG_MS, &done) == DKV_ERR_PRECONDITION && !done;
    refused &= !dkv_client_wait(client, &op, 1, LONG_MS);
    dkv_client_call(client, "/dkv.v1.Admin/Status", LONG_MS, &asked, 1);
    refused &= asked.err == DKV_ERR_PRECONDITION;
    dkv_client_abandon(client, &op, 1);
    dkv_client_close(client);
    dkv_client_del(client);
    return refused;
}

/* A child may be forked while threads use the client, and they continue. gRPC does not survive a
 * fork, so then the child is refused. */
static void a_child_is_forked_while_threads_work(void) {
    begin();
    thread_group group;
    threads_start(&group, thread_with_shared_slot);
    for (int i = 0; i < 10; i++) {
        pid_t pid = fork();
        if (pid == 0) _exit((fake_is_native ? child_works() : child_is_refused()) ? 0 : 1);
        int status;
        CHECK(pid > 0 && waitpid(pid, &status, 0) == pid);
        CHECK(WIFEXITED(status) && WEXITSTATUS(status) == 0);
    }
    CHECK(threads_join(&group) == 0);
    end();
}

/* The memory of an operation belongs to its caller again after a fork. So a fork of the child does
 * not change it. */
static void a_fork_of_the_child_changes_no_operations(void) {
    begin();
    set_moods(SILENT);
    dkv_client_op op = op_of(DKV_OP_PUT, "a", 0);
    CHECK(dkv_client_start(client, &op, 1) == DKV_OK);
    pid_t pid = fork();
    if (pid == 0) {
        int status;
        if (!op.done) _exit(1);
        op = (dkv_client_op){0};
        pid = fork();
        if (pid == 0) _exit(op.done);
        _exit(waitpid(pid, &status, 0) == pid && status == 0 ? 0 : 2);
    }
    int status;
    CHECK(pid > 0 && waitpid(pid, &status, 0) == pid && status == 0);
    dkv_client_abandon(client, &op, 1);
    end();
}

static const check_test tests[] = {
    CHECK_TEST(a_refused_series_may_be_abandoned),
    CHECK_TEST(closing_ends_a_refused_series),
    CHECK_TEST(operations_may_be_abandoned_before_they_start),
    CHECK_SLOW_TEST(a_leader_does_not_poll_when_it_is_done),
    CHECK_TEST(a_follower_takes_over),
    CHECK_TEST(a_follower_may_time_out_before_it_is_woken),
    CHECK_TEST(an_event_loop_takes_over),
    CHECK_SLOW_TEST(sleepers_may_share_a_slot),
    CHECK_SLOW_TEST(threads_do_everything_at_once),
    CHECK_TEST(writes_continue_while_nodes_stop),
    CHECK_TEST(writes_continue_when_nodes_have_stopped),
    CHECK_TEST(waiting_for_a_map_may_be_interrupted),
    CHECK_TEST(a_suspend_ends_the_loan_of_versions),
    CHECK_TEST(a_refused_version_takes_the_end_of_the_key_with_it),
    CHECK_TEST(a_write_survives_a_change_of_address),
    CHECK_TEST(a_call_returns_with_the_new_map),
    CHECK_TEST(a_client_asks_again_for_a_new_map),
    CHECK_TEST(writes_avoid_a_node_that_is_cut_off),
    CHECK_TEST(a_refusal_does_not_hide_an_unknown_outcome),
    CHECK_SLOW_TEST(a_child_is_forked_while_threads_work),
    CHECK_TEST(a_fork_of_the_child_changes_no_operations),
};

CHECK_MAIN(tests)

/* When WAIT needs no barrier after a transaction (transaction.h, rules 29 and 30). There are two
 * teams. H holds the key `near`, and the key `far` lies on the other team. */
#define NODES_MAX 6
#define ROUNDS_MAX 2000
#include "model/footprint.h"
/* Last, because parameters above would shadow its globals. */
#include "lua_world.h"

enum { TRIES = 20, NAME = 16 };

static const char COUNT[] = "for _, key in ipairs(KEYS) do redis.call('incr', key) end";
static const char FILL[] = "for i = 1, 200 do redis.call('rpush', KEYS[1], ('a'):rep(100)) end";
static const char PUSH[] = "redis.call('lpush', KEYS[1], 'b')";

static char near[NAME], far[NAME];

static bool is_replica(int i, const char *key) {
    return place(key, 0) == i || place(key, 1) == i || place(key, 2) == i;
}

/* The shorter name makes `near` the meeting key, so H's team coordinates. */
static void begin_with_teams(void) {
    run_script = count_run;
    read_cached = read_from_kernel;
    has_teams = true;
    choose_plant();
    setup(6, 3);
    advance(1000);
    strcpy(near, "x");
    find_homes(near);
    unsigned k = 0;
    do snprintf(far, sizeof far, "far%u", k++);
    while (is_replica(H, far));
    for (int i = 0; i < n_nodes; i++) /* opens the links */
        CHECK(!await(eval(i, "for i = 1, 30 do redis.call('incr', i) end", "0"))->err);
    advance(1100);
}

static bool is_replicated(const answer *a) {
    CHECK(!await(a)->err);
    return dkv_footprint_of(&(dkv_reply){.watch = a->watch}).is_replicated;
}

/* Runs the script TRIES times at H, with one key or two. Returns how often it needs no barrier. */
static unsigned count_replicated(const char *source, const char *key, const char *other) {
    char keys[3 * NAME];
    unsigned n = 0;
    snprintf(keys, sizeof keys, "%d %s %s", other ? 2 : 1, key, other ? other : "");
    for (int i = 0; i < TRIES; i++) {
        warm_up();
        n += is_replicated(eval(H, source, keys));
    }
    return n;
}

static void a_script_on_two_teams_needs_no_barrier(void) {
    begin_with_teams();
    CHECK(count_replicated(COUNT, near, far) == TRIES);
    teardown();
}

static void each_lock_needs_all_its_copies(void) {
    begin_with_teams();
    kill(place(far, 2));
    CHECK(count_replicated(COUNT, near, far) == 0);
    CHECK(count_replicated(COUNT, near, NULL) == TRIES);
    teardown();
}

static void so_does_the_decision(void) {
    begin_with_teams();
    kill(C);
    CHECK(count_replicated("redis.call('incr', KEYS[2])", near, far) == 0);
    teardown();
}

/* A LOCK that goes to the other team brings no pages, so a STAGE follows. */
static void new_pages_need_no_barrier(void) {
    begin_with_teams();
    CHECK(count_replicated(FILL, near, NULL) == TRIES);
    CHECK(count_replicated(FILL, far, near) == TRIES);
    CHECK(count_replicated(PUSH, far, near) == TRIES);
    teardown();
}

static bool has_lock(int i, const char *key) {
    dkv_record record;
    return dkv_store_fetch(store_of(i), dkv_slice_of(key), hash_of(key), &record) &&
           dkv_type_is_lock(record.type);
}

/* One replica of `far` confirms the lock, and gets nothing after that. */
static void each_stage_needs_all_its_copies(void) {
    char keys[3 * NAME];
    for (int k = 0; k < 3; k++) {
        begin_with_teams();
        count_replicated(FILL, far, near);
        int deaf = place(far, k);
        snprintf(keys, sizeof keys, "2 %s %s", far, near);
        warm_up();
        hold_all();
        const answer *a = eval(H, FILL, keys);
        for (int hops = 0; hops < 100 && !has_lock(deaf, far); hops++) {
            hop();
            if (!n_parked) advance(1);
        }
        CHECK(has_lock(deaf, far) && !a->times);
        memset(parks, 0, sizeof parks);
        for (int i = 0; i < n_nodes; i++) memset(parks[i][deaf], true, sizeof parks[i][deaf]);
        release_parked();
        CHECK(!is_replicated(a) && a->missing == bit(deaf));
        teardown();
    }
}

/* The LOCK of the first transaction does not wait for C, so it would not name C as missing. */
static void a_late_member_gets_locks_of_its_own(void) {
    dkv_request awaiting = {DKV_OP_TRANSACTION, .awaits_all = true, .peer.awaits_briefly = true};
    begin_with_lua();
    cut(H, C);
    park_all_to(H, DKV_MSG_APPLY_REPLY, true);
    const answer *first = transact(H, "INCR x; INCR y");
    flow();
    const answer *late = send_with(H, "INCR x; INCR y", awaiting);
    flow();
    park(B, H, DKV_MSG_APPLY_REPLY, false);
    serve(H, B);
    CHECK(number(first) == 1 && number(late) == 2 && late->missing == bit(C));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_script_on_two_teams_needs_no_barrier),
    CHECK_TEST(each_lock_needs_all_its_copies),
    CHECK_TEST(so_does_the_decision),
    CHECK_TEST(new_pages_need_no_barrier),
    CHECK_TEST(each_stage_needs_all_its_copies),
    CHECK_TEST(a_late_member_gets_locks_of_its_own),
};

CHECK_MAIN(tests)

/* Keys that expire (replica/expiry.c). The test controls every message and every clock. */
#include <stdlib.h>

#include "base/plant.h"
#include "replica/countdown.h"
#define LINKS_MAX 512 /* nodes keep trying to reach three dead ones */
#include "replica_world.h"

enum { HOUR_MS = 3600000, TTL_MS = 60000 };

static const answer *put_ttl(int i, const char *key, uint64_t ttl_ms, dkv_level level) {
    const answer *a = ask(i, &(dkv_request){.op = DKV_OP_PUT,
                                            .level = level,
                                            .ttl_ms = ttl_ms,
                                            .key = dkv_slice_of(key),
                                            .value = dkv_slice_of("v")});
    settle();
    return a;
}

/* Reads the node's own copy first. */
static const answer *get_own(int i, const char *key) {
    const answer *a =
        ask(i, &(dkv_request){.op = DKV_OP_GET, .failover = true, .key = dkv_slice_of(key)});
    settle();
    return a;
}

/* Lets time pass for which nobody waits, all at once. */
static void skip(int64_t ms) {
    now_ns += ms * 1000000;
    settle();
    advance(2000);
}

static void plant_ending(int i, const char *value, dkv_hlc hlc, uint64_t expires_ms) {
    dkv_record record = {.key = dkv_slice_of(KEY),
                         .value = dkv_slice_of(value),
                         .version = {hlc, 7},
                         .expires_ms = expires_ms};
    CHECK(dkv_store_apply(dkv_node_store(nodes[i].node), &record, UINT64_MAX >> 2, NULL) == DKV_OK);
    settle();
}

static bool holds_value(int i, dkv_version version) {
    dkv_store_entry entry = {0};
    dkv_store_peek(dkv_node_store(nodes[i].node), dkv_hash_key(0, dkv_slice_of(KEY)), &entry);
    return entry.kind == DKV_KIND_VALUE && dkv_version_cmp(entry.version, version) == 0;
}

/* A key can be read until its end, and not afterwards. Every replica keeps the same record. */
static void a_key_ends_at_its_time(void) {
    setup_replicas();
    uint64_t begin_ms = wall_ms(0);
    const answer *written = put_ttl(owner, KEY, TTL_MS, DKV_LEVEL_ALL);
    CHECK(written->outcome == DKV_OUTCOME_APPLIED);
    for (int i = 0; i < 3; i++) {
        CHECK(get_own(i, KEY)->err == DKV_OK);
        CHECK(get_own(i, KEY)->expires_ms == begin_ms + TTL_MS);
    }
    now_ns = dkv_ns_of_ms((uint64_t)(now_ns / 1000000) + TTL_MS - 1);
    for (int i = 0; i < 3; i++) CHECK(get_own(i, KEY)->err == DKV_OK);
    now_ns += 1000000;
    for (int i = 0; i < 3; i++) {
        CHECK(get_own(i, KEY)->err == DKV_ERR_NOT_FOUND);
        CHECK(get(i, KEY, DKV_LEVEL_QUORUM)->err == DKV_ERR_NOT_FOUND);
        CHECK(get(i, KEY, DKV_LEVEL_ALL)->err == DKV_ERR_NOT_FOUND);
        CHECK(holds_value(i, written->version));
    }
    CHECK(put(owner, KEY, "w", DKV_LEVEL_ALL)->err == DKV_OK);
    CHECK(get(owner, KEY, DKV_LEVEL_ONE)->expires_ms == 0);
    teardown();
}

/* A clock that is hours wrong neither ends a key early nor keeps it, for readers of any node. */
static void a_wrong_clock_does_not_matter(void) {
    for (int wrong = 0; wrong < 3; wrong++) {
        for (int sign = -1; sign <= 1; sign += 2) {
            setup_replicas();
            CHECK(put_ttl(owner, KEY, TTL_MS, DKV_LEVEL_ALL)->err == DKV_OK);
            nodes[wrong].skew_ms = sign * 3 * HOUR_MS;
            for (int i = 0; i < 3; i++) CHECK(get_own(i, KEY)->err == DKV_OK);
            skip(TTL_MS);
            for (int i = 0; i < 3; i++) {
                CHECK(get_own(i, KEY)->err == DKV_ERR_NOT_FOUND);
                CHECK(get(i, KEY, DKV_LEVEL_ALL)->err == DKV_ERR_NOT_FOUND);
            }
            teardown();
        }
    }
}

/* A node that has no links asks for the clocks of others before it answers. So does a cluster in
 * which each key has a single replica, for a read, a write and a list. */
static void an_idle_node_asks_for_clocks(void) {
    for (uint8_t replication = 1; replication <= 3; replication += 2) {
        for (int sign = -1; sign <= 1; sign += 2) {
            setup(3, replication);
            int holder = place(KEY, 0);
            CHECK(put_ttl(holder, KEY, 2 * HOUR_MS, DKV_LEVEL_ALL)->err == DKV_OK);
            skip(HOUR_MS);
            nodes[holder].skew_ms = sign * 3 * HOUR_MS;
            const answer *early = get_own(holder, KEY);
            ADVANCE_UNTIL(early->times);
            CHECK(early->err == DKV_OK);
            skip(HOUR_MS);
            const answer *late = get_own(holder, KEY);
            ADVANCE_UNTIL(late->times);
            CHECK(late->err == DKV_ERR_NOT_FOUND);
            teardown();
        }
    }
}

/* Of the two nodes that are left, the one whose clock has not jumped is believed. */
static void a_jump_does_not_count_after_a_member_has_died(void) {
    setup_replicas();
    CHECK(put_ttl(owner, KEY, TTL_MS, DKV_LEVEL_ALL)->err == DKV_OK);
    kill(third);
    advance(1000);
    nodes[second].skew_ms = -3 * HOUR_MS;
    skip(TTL_MS);
    CHECK(get_own(owner, KEY)->err == DKV_ERR_NOT_FOUND);
    CHECK(get_own(second, KEY)->err == DKV_ERR_NOT_FOUND);
    teardown();
}

/* Waits for the answer, which may need links or a second round. */
static const answer *increment(int i, const char *key) {
    const answer *a = ask(i, &(dkv_request){.op = DKV_OP_INCREMENT, .key = dkv_slice_of(key)});
    ADVANCE_UNTIL(a->times);
    return a;
}

static bool counts_all_keys(int i) {
    static const char *const keys[] = {"a", "b", "c", "d", "e", "f", "g", "h", "i", "j"};
    for (size_t k = 0; k < sizeof keys / sizeof *keys; k++) {
        if (increment(i, keys[k])->err) return false;
    }
    return true;
}

static void start_with_clock(int i, int skew_ms) {
    kill(i);
    nodes[i].skew_ms = skew_ms;
    start(i);
    advance(2000);
}

/* Conditional writes work through all nodes if one of them starts with a wrong clock, also while
 * another one is down, so that the wrong one has to vote. */
static void a_wrong_clock_locks_nobody_out(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    for (int n_dead = 0; n_dead < 2; n_dead++) {
        for (int sign = -1; sign <= 1; sign += 2) {
            for (int count = 3; count <= 5; count += 2) {
                setup(count, 3);
                if (n_dead) kill(count - 1);
                start_with_clock(0, sign * 3 * HOUR_MS);
                for (int i = 0; i < count - n_dead; i++) CHECK(counts_all_keys(i));
                teardown();
            }
        }
    }
}

/* A node starts with a wrong clock while the third one is down. It believes the other node, whose
 * clock has agreed with a third one. */
static void the_known_clock_of_two_counts(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    for (int sign = -1; sign <= 1; sign += 2) {
        setup_replicas();
        CHECK(put_ttl(owner, "old", 1, DKV_LEVEL_ALL)->err == DKV_OK);
        kill(third);
        start_with_clock(owner, sign * 3 * HOUR_MS);
        CHECK(get_own(owner, "old")->err == DKV_ERR_NOT_FOUND);
        uint64_t end_ms = wall_ms(second) + TTL_MS;
        CHECK(put_ttl(owner, KEY, TTL_MS, DKV_LEVEL_QUORUM)->err == DKV_OK);
        CHECK(get_own(owner, KEY)->expires_ms == end_ms);
        teardown();
    }
}

/* A node with a right clock starts while the third one is down. The other node tells it that its
 * own clock is wrong, so both work with the same time. */
static void a_clock_that_is_known_to_be_wrong_does_not_count(void) {
    for (int sign = -1; sign <= 1; sign += 2) {
        setup_replicas();
        start_with_clock(0, sign * 3 * HOUR_MS);
        kill(2);
        start_with_clock(1, 0);
        uint64_t end_ms = wall_ms(1) + TTL_MS;
        CHECK(put_ttl(1, KEY, TTL_MS, DKV_LEVEL_QUORUM)->err == DKV_OK);
        CHECK(get_own(1, KEY)->expires_ms == end_ms);
        CHECK(counts_all_keys(0) && counts_all_keys(1));
        teardown();
    }
}

/* Both nodes use the time of `right_ms`, and KEY has not ended. */
static void check_two_agree(uint64_t right_ms) {
    for (int i = 0; i < 2; i++) {
        CHECK(get_own(i, KEY)->err == DKV_OK);
        CHECK(put_ttl(i, "new", TTL_MS, DKV_LEVEL_QUORUM)->err == DKV_OK);
        CHECK(get_own(i, "new")->expires_ms == right_ms + TTL_MS);
    }
    CHECK(counts_all_keys(0) && counts_all_keys(1));
}

/* One clock is known to be some seconds wrong. Then the only other one jumps by hours, or its node
 * starts with such a clock. */
static void a_corrected_time_outweighs_a_new_clock(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    for (int restarts = 0; restarts < 2; restarts++) {
        for (int sign = -1; sign <= 1; sign += 2) {
            setup_replicas();
            CHECK(put_ttl(0, KEY, TTL_MS, DKV_LEVEL_ALL)->err == DKV_OK);
            kill(2);
            nodes[0].skew_ms = 2000;
            advance(2000);
            nodes[1].skew_ms = sign * 3 * HOUR_MS;
            if (restarts) start_with_clock(1, sign * 3 * HOUR_MS);
            advance(2000);
            check_two_agree(wall_ms(2));
            teardown();
        }
    }
}

/* Only one of two nodes remembers the clock of the third, which was some seconds wrong. */
static void a_dead_clock_does_not_divide_two_nodes(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    for (int sign = -1; sign <= 1; sign += 2) {
        setup_replicas();
        CHECK(put_ttl(0, KEY, TTL_MS, DKV_LEVEL_ALL)->err == DKV_OK);
        nodes[2].skew_ms = sign * 2000;
        advance(2000);
        kill(2);
        start_with_clock(1, sign * 3 * HOUR_MS);
        check_two_agree(wall_ms(0));
        teardown();
    }
}

/* Two nodes die one after the other, each with a clock that is hours fast. */
static void dead_clocks_do_not_outvote_the_last_node(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    setup_replicas();
    CHECK(put_ttl(0, KEY, TTL_MS, DKV_LEVEL_ALL)->err == DKV_OK);
    for (int i = 2; i > 0; i--) {
        start_with_clock(i, 3 * HOUR_MS);
        meet();
        kill(i);
        advance(2000);
    }
    CHECK(get_own(0, KEY)->err == DKV_OK);
    teardown();
}

/* Both nodes have started again, so nobody knows which clock is right. A key that is written then
 * does not end early when the third node returns. */
static void no_key_ends_early_by_one_of_two_clocks(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    for (int via = 0; via < 2; via++) {
        for (int sign = -1; sign <= 1; sign += 2) {
            setup_replicas();
            kill(2);
            kill(1);
            start_with_clock(0, sign * 3 * HOUR_MS);
            start(1);
            advance(2000);
            const answer *a = put_ttl(via, KEY, TTL_MS, DKV_LEVEL_QUORUM);
            ADVANCE_UNTIL(a->times);
            CHECK(a->err == DKV_OK && counts_all_keys(via));
            for (int i = 0; i < 2; i++) CHECK(get_own(i, KEY)->err == DKV_OK);
            start(2);
            advance(3000);
            for (int i = 0; i < 3; i++) CHECK(get_own(i, KEY)->err == DKV_OK);
            teardown();
        }
    }
}

/* As before, but the slow clock is earlier than the horizon, so it must be the wrong one. */
static void a_clock_before_the_horizon_is_wrong(void) {
    setup_replicas();
    CHECK(put_ttl(0, "later", 2 * HOUR_MS, DKV_LEVEL_ALL)->err == DKV_OK);
    skip(10 * TTL_MS);
    advance(10000);
    CHECK(dkv_node_trust(nodes[0].node)->closed && dkv_node_trust(nodes[1].node)->closed);
    CHECK(put_ttl(0, KEY, 1, DKV_LEVEL_ALL)->err == DKV_OK);
    kill(2);
    kill(1);
    start_with_clock(0, -3 * HOUR_MS);
    start(1);
    advance(2000);
    for (int i = 0; i < 2; i++) CHECK(get_own(i, KEY)->err == DKV_ERR_NOT_FOUND);
    teardown();
}

/* As before, but there is no horizon yet. Only one node has a record that is later than the slow
 * clock. Keys that have expired stay so, and new ones get the right end. */
static void a_clock_before_a_record_is_wrong(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    for (int slow = 0; slow < 2; slow++) {
        setup_replicas();
        kill(0);
        advance(2000);
        CHECK(put_ttl(1, KEY, TTL_MS, DKV_LEVEL_QUORUM)->err == DKV_OK);
        kill(2);
        kill(1);
        now_ns += dkv_ns_of_ms(TTL_MS);
        nodes[slow].skew_ms = -3 * HOUR_MS;
        start(0);
        start(1);
        advance(2000);
        for (int i = 0; i < 2; i++) {
            CHECK(get_own(i, KEY)->err == DKV_ERR_NOT_FOUND);
            CHECK(put_ttl(i, "new", TTL_MS, DKV_LEVEL_QUORUM)->err == DKV_OK);
            CHECK(get_own(i, "new")->expires_ms == wall_ms(!slow) + TTL_MS);
        }
        teardown();
    }
}

/* ---- two clocks, of which nobody knows which one is right (csrc/core/replica/countdown.h) ---- */

/* The cluster is down for longer than the clock of node 0 is wrong. Then two nodes start. */
static void start_in_doubt(int sign) {
    setup_replicas();
    CHECK(put(0, "other", "v", DKV_LEVEL_ALL)->err == DKV_OK);
    for (int i = 0; i < 3; i++) kill(i);
    now_ns += dkv_ns_of_ms(4 * HOUR_MS);
    nodes[0].skew_ms = sign * 3 * HOUR_MS;
    start(0);
    start(1);
    advance(2000);
}

static int take_lock(int i) {
    const answer *a = ask(i, &(dkv_request){.op = DKV_OP_PUT,
                                            .condition = DKV_IF_ABSENT,
                                            .ttl_ms = TTL_MS,
                                            .key = dkv_slice_of(KEY)});
    ADVANCE_UNTIL(a->times);
    return a->err;
}

/* The lock is held for `ms` more, and for less than a second longer. */
static void check_lock_lasts(int i, unsigned ms) {
    int64_t end_ns = now_ns + dkv_ns_of_ms(ms);
    CHECK(take_lock(i) == DKV_ERR_CONDITION);
    while (now_ns < end_ns - dkv_ns_of_ms(100)) advance(50);
    CHECK(take_lock(i) == DKV_ERR_CONDITION);
    advance(900);
    CHECK(get_own(i, KEY)->err == DKV_ERR_NOT_FOUND);
    CHECK(take_lock(i) == DKV_OK);
}

/* It does not matter whether the third node returns, and whether it replaces the coordinator. */
static void a_lock_by_one_of_two_clocks_ends_on_time(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    for (int story = 0; story < 3; story++) {
        for (int sign = -1; sign <= 1; sign += 2) {
            start_in_doubt(sign);
            int coordinator = owner == 2 ? second : owner;
            CHECK(take_lock(coordinator) == DKV_OK);
            CHECK(get_own(0, KEY)->expires_ms > wall_ms(1) + (sign > 0 ? 3 * HOUR_MS : 0));
            CHECK(get_own(0, KEY)->expires_ms <= wall_ms(1) + 3 * HOUR_MS + TTL_MS);
            if (story > 0) start(2);
            advance(5000);
            if (story > 1) kill(coordinator);
            advance(5000);
            check_lock_lasts(!coordinator, TTL_MS - 10000);
            teardown();
        }
    }
}

/* A lock is taken, all nodes stop for `down_ms`, and two start with these clocks. */
static void restart_with_lock(uint64_t down_ms, int first_ms, int second_ms) {
    setup_replicas();
    CHECK(take_lock(0) == DKV_OK);
    for (int i = 0; i < 3; i++) kill(i);
    now_ns += dkv_ns_of_ms(down_ms);
    nodes[0].skew_ms = first_ms;
    nodes[1].skew_ms = second_ms;
    start(0);
    start(1);
}

/* The earlier clock is behind the stored records too, but only by seconds. */
static void a_clock_that_is_a_little_slow_justifies_no_fast_one(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    restart_with_lock(0, 3 * HOUR_MS, -5000);
    advance(2000);
    for (int i = 0; i < 2; i++) CHECK(take_lock(i) == DKV_ERR_CONDITION);
    teardown();
}

/* The slow clock is an hour behind the lock, and the right one is two hours ahead of it. An update
 * that keeps the end hides when the lock was taken, and then both nodes start once more. */
static void an_old_lock_does_not_wait_for_a_slow_clock(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    for (int story = 0; story < 3; story++) {
        restart_with_lock(2 * HOUR_MS, -3 * HOUR_MS, 0);
        advance(2000);
        if (story > 0) {
            const answer *a = ask(0, &(dkv_request){.op = DKV_OP_PUT,
                                                    .condition = DKV_IF_PRESENT,
                                                    .keeps_end = true,
                                                    .key = dkv_slice_of(KEY)});
            ADVANCE_UNTIL(a->times);
            CHECK(a->err == DKV_OK);
        }
        for (int i = 0; story > 1 && i < 2; i++) start_with_clock(i, (int)nodes[i].skew_ms);
        CHECK(take_lock(0) == DKV_ERR_CONDITION);
        advance(TTL_MS + 2000);
        CHECK(take_lock(0) == DKV_OK);
        teardown();
    }
}

/* All replicas have forgotten the countdown. The next attempt to take the lock begins a new one. */
static void a_countdown_begins_again_after_a_restart(void) {
    for (int count = 2; count <= 3; count++) {
        start_in_doubt(1);
        CHECK(take_lock(0) == DKV_OK);
        for (int i = 0; i < 2; i++) kill(i);
        for (int i = 0; i < count; i++) start(i);
        ADVANCE_UNTIL(take_lock(1) == DKV_ERR_CONDITION);
        advance(TTL_MS - 1000);
        CHECK(take_lock(1) == DKV_ERR_CONDITION);
        advance(3000);
        CHECK(take_lock(1) == DKV_OK);
        teardown();
    }
}

/* Increments keep the end of a key, and so its countdown. */
static void a_counter_by_one_of_two_clocks_ends_on_time(void) {
    start_in_doubt(1);
    const answer *a = ask(0, &(dkv_request){.op = DKV_OP_PUT,
                                            .level = DKV_LEVEL_QUORUM,
                                            .ttl_ms = 3000,
                                            .key = dkv_slice_of(KEY),
                                            .value = dkv_slice_of("7")});
    ADVANCE_UNTIL(a->times);
    for (int i = 0; i < 5; i++) {
        advance(500);
        CHECK(increment(i % 2, KEY)->err == DKV_OK); /* by 0 */
        CHECK(strcmp(get_own(0, KEY)->value, "7") == 0);
    }
    advance(1000);
    for (int i = 0; i < 2; i++) CHECK(get_own(i, KEY)->err == DKV_ERR_NOT_FOUND);
    teardown();
}

/* One replica has missed a later write of the key, so its countdown goes on. */
static void a_countdown_spares_a_key_with_another_end(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    start_in_doubt(1);
    CHECK(put_ttl(0, KEY, 3000, DKV_LEVEL_QUORUM)->err == DKV_OK);
    plant_ending(1, "later", dkv_hlc_of_ms(wall_ms(1) + 1), 0);
    advance(5000);
    const answer *a = get(0, KEY, DKV_LEVEL_QUORUM);
    CHECK(a->err == DKV_OK && strcmp(a->value, "later") == 0);
    teardown();
}

/* An end in doubt keeps its time, and its time to live becomes at most a thousandth longer. */
static void an_end_in_doubt_has_its_time_to_live(void) {
    for (uint64_t ttl_ms = 1; ttl_ms <= DKV_TTL_MAX_MS; ttl_ms += ttl_ms / 3 + 1) {
        uint64_t end = dkv_end_in_doubt(DKV_EXPIRES_MAX_MS, ttl_ms);
        CHECK(dkv_end_ms(end) == DKV_EXPIRES_MAX_MS && dkv_end_ttl_ms(dkv_end_ms(end)) == 0);
        CHECK(dkv_end_ttl_ms(end) >= ttl_ms && dkv_end_ttl_ms(end) <= ttl_ms + ttl_ms / 1000);
        dkv_request forwarded = {
            .op = DKV_OP_PUT, .key = dkv_slice_of(KEY), .ttl_ms = ttl_ms, .expires_ms = end};
        CHECK(dkv_request_check(&forwarded, NULL) == DKV_OK);
    }
}

/* Keys with a long time to live do not keep a lock from getting a countdown. */
static void countdowns_are_bounded(void) {
    dkv_countdowns all = {0};
    for (uint32_t i = 0; i <= DKV_COUNTDOWNS_MAX + 10; i++) {
        uint64_t ttl_ms = i < DKV_COUNTDOWNS_MAX + 10 ? HOUR_MS : 1000;
        dkv_record record = {.key = {(const uint8_t *)&i, sizeof i}, .expires_ms = 1};
        dkv_countdowns_note(&all, dkv_record_hash(&record), &record, dkv_ns_of_ms(ttl_ms));
    }
    CHECK(all.by_token.len == DKV_COUNTDOWNS_MAX);
    CHECK(dkv_timers_next(&all.timers) == dkv_ns_of_ms(1000));
    dkv_countdowns_free(&all);
}

/* ---- other cases ---- */

/* A node starts with a wrong clock while all others are down. It neither ends a key early nor
 * keeps it alive, and still serves keys without an end. */
static void a_node_that_is_alone_ends_no_key(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    for (int sign = -1; sign <= 1; sign += 2) {
        setup_replicas();
        CHECK(put_ttl(0, KEY, TTL_MS, DKV_LEVEL_ALL)->err == DKV_OK && counts_all_keys(0));
        CHECK(put_ttl(0, "for ever", 0, DKV_LEVEL_ALL)->err == DKV_OK);
        kill(2);
        kill(1);
        start_with_clock(0, sign * 3 * HOUR_MS);
        const answer *a = get_own(0, KEY);
        ADVANCE_UNTIL(a->times);
        CHECK(a->err == DKV_ERR_UNAVAILABLE);
        a = put_ttl(0, "new", TTL_MS, DKV_LEVEL_ONE);
        ADVANCE_UNTIL(a->times);
        CHECK(a->err == DKV_ERR_UNAVAILABLE && a->outcome == DKV_OUTCOME_NOT_APPLIED);
        a = get_own(0, "for ever");
        ADVANCE_UNTIL(a->times);
        CHECK(a->err == DKV_OK);
        start(1);
        advance(3000);
        CHECK(get_own(0, KEY)->err == DKV_OK);
        teardown();
    }
}

static dkv_version delete_at_quorum(int i) {
    const answer *a = ask(
        i,
        &(dkv_request){.op = DKV_OP_DELETE, .level = DKV_LEVEL_QUORUM, .key = dkv_slice_of(KEY)});
    ADVANCE_UNTIL(a->times);
    CHECK(a->err == DKV_OK);
    return a->version;
}

/* A node is alone, and its clock is ahead. It refuses a write if it has just been started, and
 * otherwise goes by the clocks that it has known. Either way a later deletion wins. */
static void a_node_that_is_alone_outranks_no_later_write(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    for (int restarts = 0; restarts < 2; restarts++) {
        setup_replicas();
        CHECK(put(0, KEY, "first", DKV_LEVEL_ALL)->err == DKV_OK);
        kill(2);
        kill(1);
        if (restarts) start_with_clock(0, 2 * HOUR_MS);
        nodes[0].skew_ms = 2 * HOUR_MS;
        advance(2000);
        const answer *a = put(0, KEY, "alone", DKV_LEVEL_ONE);
        ADVANCE_UNTIL(a->times);
        CHECK(a->outcome == (restarts ? DKV_OUTCOME_NOT_APPLIED : DKV_OUTCOME_APPLIED));
        kill(0);
        start(1);
        start(2);
        advance(2000);
        delete_at_quorum(1);
        start_with_clock(0, 0);
        CHECK(get(0, KEY, DKV_LEVEL_ALL)->err == DKV_ERR_NOT_FOUND);
        teardown();
    }
}

/* Only the third node has a write. The other two start with different clocks and delete the key.
 * The deletion wins, and has a version from the right clock whichever one is wrong. */
static void two_clocks_lose_against_no_earlier_write(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    for (int via = 0; via < 2; via++) {
        for (int sign = -1; sign <= 1; sign += 2) {
            setup_replicas();
            CHECK(put(0, KEY, "first", DKV_LEVEL_ALL)->err == DKV_OK);
            kill(0);
            kill(1);
            advance(2000);
            const answer *a = put(2, KEY, "alone", DKV_LEVEL_ONE);
            ADVANCE_UNTIL(a->times);
            CHECK(a->err == DKV_OK);
            kill(2);
            start_with_clock(0, sign * 3 * HOUR_MS);
            start_with_clock(1, 0);
            CHECK(dkv_hlc_ms(delete_at_quorum(via).hlc) <= wall_ms(1));
            start_with_clock(2, 0);
            CHECK(get(2, KEY, DKV_LEVEL_ALL)->err == DKV_ERR_NOT_FOUND);
            teardown();
        }
    }
}

/* With one copy of each key, a node that starts alone takes writes, but not by its fast clock. */
static void an_only_replica_issues_no_version_by_a_guess(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    setup(2, 1);
    int alone = place(KEY, 0);
    const answer *first = put(alone, KEY, "first", DKV_LEVEL_ALL);
    kill(!alone);
    start_with_clock(alone, 3 * HOUR_MS);
    const answer *a = put(alone, KEY, "second", DKV_LEVEL_ALL);
    ADVANCE_UNTIL(a->times);
    CHECK(first->err == DKV_OK && a->err == DKV_OK);
    CHECK(dkv_version_cmp(a->version, first->version) > 0);
    CHECK(dkv_hlc_ms(a->version.hlc) <= wall_ms(!alone));
    teardown();
}

/* A clock jumps while its node hears nothing from the others, which do not count as down yet. Keys
 * neither end nor come back, and versions and ends come from the time before the jump. */
static void a_jump_counts_only_when_peers_confirm_it(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    for (int sign = -1; sign <= 1; sign += 2) {
        setup_replicas();
        CHECK(put_ttl(0, KEY, TTL_MS, DKV_LEVEL_ALL)->err == DKV_OK);
        CHECK(put_ttl(0, "old", 1, DKV_LEVEL_ALL)->err == DKV_OK);
        advance(5);
        park_all_to(0, DKV_MSG_PONG, true);
        nodes[0].skew_ms = sign * 3 * HOUR_MS;
        const answer *lives = get_own(0, KEY), *ended = get_own(0, "old");
        const answer *written = put_ttl(0, "new", TTL_MS, DKV_LEVEL_ONE);
        advance(600);
        CHECK(dkv_node_reach(nodes[0].node, 1) == DKV_REACH_UP);
        CHECK(lives->times && lives->err == DKV_OK && ended->err == DKV_ERR_NOT_FOUND);
        CHECK(written->outcome == DKV_OUTCOME_APPLIED);
        CHECK(wall_ms(1) - dkv_hlc_ms(written->version.hlc) < 600);
        CHECK(wall_ms(1) + TTL_MS - get_own(1, "new")->expires_ms < 600);
        teardown();
    }
}

/* When a machine was suspended, its monotonic clock has stood still, and so has what the node knows
 * of other clocks. */
static void a_suspended_node_asks_again(void) {
    setup_replicas();
    CHECK(put_ttl(owner, KEY, TTL_MS, DKV_LEVEL_ALL)->err == DKV_OK);
    for (int i = 0; i < 3; i++) nodes[i].skew_ms = HOUR_MS; /* their wall clocks went on */
    const answer *a = get_own(owner, KEY);
    ADVANCE_UNTIL(a->times);
    CHECK(a->err == DKV_ERR_NOT_FOUND);
    teardown();
}

/* An expired record does not hide a newer one of another replica. */
static void a_newer_record_is_found_behind_an_expired_one(void) {
    setup_replicas();
    dkv_hlc now = dkv_hlc_of_ms(wall_ms(0));
    plant_ending(owner, "old", now, wall_ms(0) - 1);
    plant_ending(third, "new", now + 4, wall_ms(0) + TTL_MS);
    const answer *a = get(owner, KEY, DKV_LEVEL_ONE);
    CHECK(a->err == DKV_OK && strcmp(a->value, "new") == 0);
    teardown();
}

/* A read that brings replicas up to date writes the expired record itself, not a deletion. */
static void an_expired_record_is_repaired_as_it_is(void) {
    setup_replicas();
    dkv_version version = {dkv_hlc_of_ms(wall_ms(0)), 7};
    plant_ending(second, "old", version.hlc, wall_ms(0) - 1);
    CHECK(get(owner, KEY, DKV_LEVEL_ALL)->err == DKV_ERR_NOT_FOUND);
    for (int i = 0; i < 3; i++) CHECK(holds_value(i, version));
    teardown();
}

/* NOT_FOUND needs a replica that has lost nothing, as after a deletion. */
static void an_expired_record_proves_no_absence(void) {
    setup_replicas();
    CHECK(put_ttl(owner, KEY, 1, DKV_LEVEL_ALL)->err == DKV_OK);
    advance(5);
    for (int i = 0; i < 3; i++) {
        if (i != owner) kill(i);
    }
    kill(owner);
    wipe(owner);
    start(owner);
    settle();
    plant_ending(owner, "v", dkv_hlc_of_ms(wall_ms(0)), wall_ms(0) - 1);
    CHECK(get_in_vain(owner, KEY, DKV_LEVEL_ONE) == DKV_ERR_UNAVAILABLE);
    teardown();
}

/* The end is set once, although the write gets a later version because others had a newer one. */
static void a_repeated_version_keeps_the_end(void) {
    setup_replicas();
    uint64_t begin_ms = wall_ms(0);
    dkv_hlc ahead = dkv_hlc_of_ms(begin_ms + 400);
    plant(second, KEY, "x", ahead);
    plant(third, KEY, "x", ahead);
    park_all_to(owner, DKV_MSG_APPLY_REPLY, true);
    const answer *a = put_ttl(owner, KEY, TTL_MS, DKV_LEVEL_QUORUM);
    advance(100);
    CHECK(a->times == 0);
    park_all_to(owner, DKV_MSG_APPLY_REPLY, false);
    release_parked();
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && a->version.hlc > ahead);
    for (int i = 0; i < 3; i++) CHECK(get_own(i, KEY)->expires_ms == begin_ms + TTL_MS);
    teardown();
}

/* A node that is no replica forwards the time to live, or the end that the client has chosen. */
static void a_forwarded_write_has_an_end(void) {
    setup(5, 3);
    find_replicas();
    int other = 0;
    while (other == owner || other == second || other == third) other++;
    uint64_t end_ms = wall_ms(0) + TTL_MS;
    CHECK(put_ttl(other, KEY, TTL_MS, DKV_LEVEL_QUORUM)->outcome == DKV_OUTCOME_APPLIED);
    CHECK(get(other, KEY, DKV_LEVEL_ONE)->expires_ms == end_ms);
    const answer *a = ask(other, &(dkv_request){.op = DKV_OP_PUT,
                                                .version = {dkv_hlc_of_ms(wall_ms(0) + 1), 99},
                                                .expires_ms = end_ms + 5,
                                                .key = dkv_slice_of(KEY)});
    settle();
    CHECK(a->outcome == DKV_OUTCOME_APPLIED);
    CHECK(get(other, KEY, DKV_LEVEL_ALL)->expires_ms == end_ms + 5);
    teardown();
}

/* Requests outside the limits are refused, and so is a chosen version without a chosen end, because
 * each coordinator would set another one. */
static void unusable_ends_are_refused(void) {
    dkv_request put = {.op = DKV_OP_PUT, .key = dkv_slice_of(KEY), .ttl_ms = DKV_TTL_MAX_MS};
    char why[DKV_DETAIL_MAX];
    CHECK(dkv_request_check(&put, why) == DKV_OK);
    put.ttl_ms++;
    CHECK(dkv_request_check(&put, why) == DKV_ERR_INVALID && strstr(why, "time to live"));
    put.ttl_ms = 5;
    put.version = (dkv_version){dkv_hlc_of_ms(1), 1};
    CHECK(dkv_request_check(&put, why) == DKV_ERR_INVALID && strstr(why, "expires_ms"));
    put.expires_ms = DKV_EXPIRES_MAX_MS;
    CHECK(dkv_request_check(&put, why) == DKV_OK);
    put.expires_ms++;
    CHECK(dkv_request_check(&put, why) == DKV_ERR_INVALID && strstr(why, "end of the key"));
}

/* Two of five nodes run, and both clocks are hours ahead. Afterwards all nodes take writes. */
static void a_minority_with_fast_clocks_closes_no_time(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    setup(5, 5);
    advance(1000);
    CHECK(put_ttl(0, KEY, 1, DKV_LEVEL_ALL)->err == DKV_OK);
    for (int i = 2; i < 5; i++) kill(i);
    for (int i = 0; i < 2; i++) nodes[i].skew_ms = 3 * HOUR_MS;
    advance(2000);
    skip(10 * TTL_MS);
    advance(20000);
    for (int i = 0; i < 2; i++) start_with_clock(i, 0);
    for (int i = 2; i < 5; i++) start(i);
    advance(3000);
    for (int i = 4; i >= 0; i--) CHECK(put_ttl(i, "new", 0, DKV_LEVEL_ALL)->err == DKV_OK);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_key_ends_at_its_time),
    CHECK_TEST(a_wrong_clock_does_not_matter),
    CHECK_TEST(an_idle_node_asks_for_clocks),
    CHECK_TEST(a_jump_does_not_count_after_a_member_has_died),
    CHECK_TEST(a_corrected_time_outweighs_a_new_clock),
    CHECK_TEST(a_dead_clock_does_not_divide_two_nodes),
    CHECK_TEST(dead_clocks_do_not_outvote_the_last_node),
    CHECK_SLOW_TEST(a_wrong_clock_locks_nobody_out),
    CHECK_TEST(the_known_clock_of_two_counts),
    CHECK_TEST(a_clock_that_is_known_to_be_wrong_does_not_count),
    CHECK_TEST(no_key_ends_early_by_one_of_two_clocks),
    CHECK_TEST(a_clock_before_the_horizon_is_wrong),
    CHECK_TEST(a_clock_before_a_record_is_wrong),
    CHECK_TEST(a_minority_with_fast_clocks_closes_no_time),
    CHECK_SLOW_TEST(a_lock_by_one_of_two_clocks_ends_on_time),
    CHECK_TEST(a_clock_that_is_a_little_slow_justifies_no_fast_one),
    CHECK_TEST(an_old_lock_does_not_wait_for_a_slow_clock),
    CHECK_TEST(a_countdown_begins_again_after_a_restart),
    CHECK_TEST(a_counter_by_one_of_two_clocks_ends_on_time),
    CHECK_TEST(a_countdown_spares_a_key_with_another_end),
    CHECK_TEST(an_end_in_doubt_has_its_time_to_live),
    CHECK_TEST(countdowns_are_bounded),
    CHECK_TEST(a_node_that_is_alone_ends_no_key),
    CHECK_TEST(a_node_that_is_alone_outranks_no_later_write),
    CHECK_TEST(two_clocks_lose_against_no_earlier_write),
    CHECK_TEST(an_only_replica_issues_no_version_by_a_guess),
    CHECK_TEST(a_jump_counts_only_when_peers_confirm_it),
    CHECK_TEST(a_suspended_node_asks_again),
    CHECK_TEST(a_newer_record_is_found_behind_an_expired_one),
    CHECK_TEST(an_expired_record_is_repaired_as_it_is),
    CHECK_TEST(an_expired_record_proves_no_absence),
    CHECK_TEST(a_repeated_version_keeps_the_end),
    CHECK_TEST(a_forwarded_write_has_an_end),
    CHECK_TEST(unusable_ends_are_refused),
};

CHECK_MAIN(tests)

/* Conditional writes: coordinator/round/update.c and replica/promises.c. The test controls
 * every message and every sync. Campaigns (tests/sim) check the same with random faults. */
#include <stdlib.h>

#include "base/plant.h"
#include "replica/promises.h"

static uint8_t first_level = 1;
#define FEATURE_LEVEL first_level
#include "replica_world.h"

static void setup_with_traces(void) {
    first_level = DKV_FEATURE_TRACED_SETS;
    setup_replicas();
    first_level = 1;
}

static const answer *put_if(int i, dkv_condition condition, dkv_version version,
                            const char *value) {
    const answer *a = ask(i, &(dkv_request){.op = DKV_OP_PUT,
                                            .condition = condition,
                                            .if_version = version,
                                            .wants_previous = true,
                                            .key = dkv_slice_of(KEY),
                                            .value = dkv_slice_of(value)});
    settle();
    return a;
}

static const answer *put_if_absent(int i, const char *value) {
    return put_if(i, DKV_IF_ABSENT, (dkv_version){0}, value);
}

static const answer *increment(int i, int64_t by) {
    const answer *a =
        ask(i, &(dkv_request){.op = DKV_OP_INCREMENT, .by = by, .key = dkv_slice_of(KEY)});
    settle();
    return a;
}

static bool is_applied(const answer *a) {
    return a->times == 1 && a->err == DKV_OK && a->outcome == DKV_OUTCOME_APPLIED;
}

static bool has_failed(const answer *a, int err) {
    return a->times == 1 && a->err == err && a->outcome == DKV_OUTCOME_NOT_APPLIED;
}

/* Only the first of several writes with the condition "absent" succeeds, whichever node gets it. */
static void one_write_of_an_absent_key_succeeds(void) {
    setup_replicas();
    CHECK(is_applied(put_if_absent(second, "a")));
    const answer *a = put_if_absent(owner, "b");
    CHECK(has_failed(a, DKV_ERR_CONDITION) && !strcmp(a->value, "a"));
    CHECK(!strcmp(get(third, KEY, DKV_LEVEL_QUORUM)->value, "a"));
    teardown();
}

/* A write with a version succeeds once: then the key has another one. */
static void version_fits_only_once(void) {
    setup_replicas();
    dkv_version first = put(owner, KEY, "a", DKV_LEVEL_ALL)->version;
    CHECK(is_applied(put_if(owner, DKV_IF_VERSION, first, "b")));
    const answer *a = put_if(owner, DKV_IF_VERSION, first, "c");
    CHECK(has_failed(a, DKV_ERR_CONDITION));
    CHECK(dkv_version_cmp(a->version, get(owner, KEY, DKV_LEVEL_ONE)->version) == 0);
    CHECK(has_failed(put_if(owner, DKV_IF_ABSENT, (dkv_version){0}, "d"), DKV_ERR_CONDITION));
    CHECK(is_applied(put_if(owner, DKV_IF_PRESENT, (dkv_version){0}, "e")));
    teardown();
}

/* Increments that arrive during a round share the next one, and each of them counts. */
static void waiting_increments_share_a_round(void) {
    setup_replicas();
    nodes[second].slow_disk = nodes[third].slow_disk = true;
    const answer *a[20];
    for (int i = 0; i < 20; i++) a[i] = increment(owner, 1);
    CHECK(a[0]->times == 0);
    nodes[second].slow_disk = nodes[third].slow_disk = false;
    memset(delivered, 0, sizeof delivered);
    settle();
    for (int i = 0; i < 20; i++) CHECK(is_applied(a[i]));
    CHECK(!strcmp(get(owner, KEY, DKV_LEVEL_QUORUM)->value, "20"));
    CHECK(delivered[second][DKV_MSG_APPLY] <= 2);
    teardown();
}

static const answer *append(int i, dkv_slice tail) {
    const answer *a = ask(i, &(dkv_request){.op = DKV_OP_PUT,
                                            .condition = DKV_IF_ANY,
                                            .appends = true,
                                            .key = dkv_slice_of(KEY),
                                            .value = tail});
    settle();
    return a;
}

/* Each update of a round sees the value of the one before it, whatever kind that was. One that
 * would make the value too long fails alone. */
static void appends_share_a_round_with_other_updates(void) {
    static const uint8_t longest[DKV_VALUE_MAX];
    setup_replicas();
    nodes[second].slow_disk = nodes[third].slow_disk = true;
    const answer *a[7];
    a[0] = append(owner, dkv_slice_of("1"));
    a[1] = append(owner, dkv_slice_of("2"));
    a[2] = append(owner, dkv_slice_of("3"));
    a[3] = increment(owner, 1);
    a[4] = append(owner, dkv_slice_of("5"));
    const answer *too_long = append(owner, (dkv_slice){longest, sizeof longest});
    a[5] = append(owner, (dkv_slice){0});
    a[6] = append(second, dkv_slice_of("6"));
    nodes[second].slow_disk = nodes[third].slow_disk = false;
    memset(delivered, 0, sizeof delivered);
    settle();
    for (int i = 0; i < 7; i++) CHECK(is_applied(a[i]));
    CHECK(has_failed(too_long, DKV_ERR_INVALID));
    CHECK(!strcmp(get(third, KEY, DKV_LEVEL_QUORUM)->value, "12456"));
    CHECK(delivered[second][DKV_MSG_APPLY] <= 2);
    teardown();
}

static dkv_key_hash hash_of(int i) {
    char key[16];
    snprintf(key, sizeof key, "other%d", i);
    return dkv_hash_key(0, dkv_slice_of(key));
}

/* When the table is full, the oldest promise is forgotten. The replica still votes for no version
 * that it excludes, although it is not known any more to which key it belonged. */
static void forgotten_promises_still_hold(void) {
    setup_replicas();
    dkv_promises *promises;
    CHECK(dkv_promises_new(dkv_node_store(nodes[owner].node), &promises) == DKV_OK);
    dkv_version earlier = {dkv_hlc_of_ms(wall_ms(owner)), 5}, ballot = {earlier.hlc, 9};
    dkv_promises_give(promises, hash_of(0), ballot);
    CHECK(dkv_version_is_none(
        dkv_promises_obstacle(promises, hash_of(1).token, (dkv_version){0}, earlier)));
    for (int i = 1; i <= (int)DKV_PROMISES_MAX; i++) {
        CHECK(!dkv_version_is_none(
            dkv_promises_obstacle(promises, hash_of(0).token, (dkv_version){0}, earlier)));
        dkv_promises_give(promises, hash_of(i), (dkv_version){ballot.hlc + 4u * (unsigned)i, 9});
    }
    CHECK(dkv_version_is_none(dkv_promises_find(promises, hash_of(0).token)));
    CHECK(!dkv_version_is_none(
        dkv_promises_obstacle(promises, hash_of(0).token, (dkv_version){0}, earlier)));
    dkv_store_applied applied = {.hash = hash_of(0), .is_stored = true, .held = DKV_HELD};
    dkv_promises_check(promises, earlier, &applied);
    CHECK(applied.held == DKV_PROMISED);
    dkv_version next = {ballot.hlc + 8, 9}; /* the next promise is not affected */
    CHECK(dkv_version_is_none(
        dkv_promises_obstacle(promises, hash_of(0).token, (dkv_version){0}, next)));
    free(promises);
    teardown();
}

/* Copies of old records that arrive after a restart, for example because keys move, do not drive
 * the promises out of the table. */
static void copies_leave_the_promises_alone(void) {
    setup_replicas();
    CHECK(is_applied(increment(owner, 1))); /* so the store knows a time of promises */
    dkv_store *store = dkv_node_store(nodes[owner].node);
    dkv_promises *promises;
    CHECK(dkv_promises_new(store, &promises) == DKV_OK);
    dkv_version ballot = {dkv_store_promised(store, false) + 4, 9};
    dkv_version old = {dkv_hlc_of_ms(wall_ms(owner) - 60000), 5};
    dkv_promises_give(promises, hash_of(0), ballot);
    for (int i = 1; i <= (int)DKV_PROMISES_MAX; i++) {
        dkv_store_applied applied = {.hash = hash_of(i), .is_stored = true, .held = DKV_HELD};
        dkv_promises_check(promises, old, &applied);
        CHECK(applied.held == DKV_PROMISED);
    }
    CHECK(dkv_version_cmp(dkv_promises_find(promises, hash_of(0).token), ballot) == 0);
    free(promises);
    teardown();
}

/* The table is full of records that are no votes. The next promise replaces one of them after a
 * short search, and the record is still no vote. */
static void full_table_costs_little(void) {
    setup_replicas();
    dkv_promises *promises;
    CHECK(dkv_promises_new(dkv_node_store(nodes[owner].node), &promises) == DKV_OK);
    dkv_version early = {dkv_hlc_of_ms(wall_ms(owner)), 7}, ballot = {early.hlc + 4, 9};
    for (int i = 0; i < (int)DKV_PROMISES_MAX; i++) {
        char key[16];
        snprintf(key, sizeof key, "other%d", i);
        plant(owner, key, "", early.hlc);
        dkv_store_applied applied = {.hash = hash_of(i), .is_stored = true, .held = DKV_HELD};
        dkv_promises_give(promises, hash_of(i), ballot);
        dkv_promises_check(promises, early, &applied);
    }
    uint32_t before = promises->n_given;
    dkv_promises_give(promises, hash_of(DKV_PROMISES_MAX), ballot);
    CHECK(promises->n_given - before < 100);
    for (int i = 0; i < (int)DKV_PROMISES_MAX; i++) {
        CHECK(!dkv_promises_is_vote(promises, hash_of(i).token, early));
    }
    free(promises);
    teardown();
}

/* Rounds of different keys do not prevent each other, even if the ones that began first end last.
 */
static void rounds_of_many_keys_succeed(void) {
    enum { MANY = 500 };
    const answer *a[MANY];
    setup_replicas();
    for (int i = 0; i < MANY; i++) {
        char key[16];
        snprintf(key, sizeof key, "key%d", i);
        for (int to = 0; to < n_nodes; to++) park_all_to(to, DKV_MSG_APPLY, i < MANY / 2);
        a[i] =
            ask(owner, &(dkv_request){.op = DKV_OP_INCREMENT, .by = 1, .key = dkv_slice_of(key)});
        settle();
    }
    CHECK(a[0]->times == 0);
    release_parked();
    settle();
    for (int i = 0; i < MANY; i++) CHECK(is_applied(a[i]));
    teardown();
}

static void increments_need_numbers_that_fit(void) {
    static const char *const others[] = {"", "x", "1.5", " 1", "+1", "01", "9223372036854775808"};
    setup_replicas();
    for (size_t i = 0; i < sizeof others / sizeof *others; i++) {
        put(owner, KEY, others[i], DKV_LEVEL_ALL);
        CHECK(has_failed(increment(owner, 1), DKV_ERR_INVALID));
    }
    put(owner, KEY, "-5", DKV_LEVEL_ALL);
    CHECK(is_applied(increment(owner, 7)));
    CHECK(!strcmp(get(owner, KEY, DKV_LEVEL_ONE)->value, "2"));
    CHECK(has_failed(increment(owner, INT64_MAX), DKV_ERR_INVALID));
    teardown();
}

/* One replica of three may be dead, but not two. */
static void a_majority_is_enough(void) {
    setup_replicas();
    kill(owner);
    CHECK(is_applied(increment(second, 1)) && is_applied(increment(third, 1)));
    kill(third);
    CHECK(has_failed(increment(second, 1), DKV_ERR_UNAVAILABLE));
    start(owner);
    settle();
    advance(2000);
    CHECK(is_applied(increment(owner, 1)));
    CHECK(!strcmp(get(owner, KEY, DKV_LEVEL_ONE)->value, "3"));
    teardown();
}

/* The coordinator dies after one replica has got its record. The next round finds it. */
static void record_of_a_dead_coordinator_counts_or_not(void) {
    setup_replicas();
    CHECK(is_applied(increment(owner, 1)));
    park(owner, third, DKV_MSG_APPLY, true);
    nodes[owner].slow_disk = true;
    const answer *a = increment(owner, 10);
    CHECK(a->times == 0);
    kill(owner);
    drop_parked();
    const answer *b = increment(third, 100);
    CHECK(is_applied(b));
    CHECK(!strcmp(get(second, KEY, DKV_LEVEL_QUORUM)->value, "111"));
    teardown();
}

/* The record of an increment reaches the other replicas only when a later increment, which has seen
 * it, has replaced it. It must not run again, because it would count twice. */
static void increment_that_was_sent_never_runs_again(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup_replicas();
    park(owner, second, DKV_MSG_APPLY, true);
    park(owner, third, DKV_MSG_APPLY, true);
    park(second, third, DKV_MSG_FETCH_REPLY, true); /* so that `third` needs the owner's answer */
    const answer *a = increment(owner, 1);
    dkv_message other = {.kind = DKV_MSG_FORWARD, .id = 1u << 30}; /* so that `third` decides */
    other.forward = (dkv_request){.op = DKV_OP_INCREMENT, .by = 10, .key = dkv_slice_of(KEY)};
    send_request_as(second, third, &other);
    CHECK(a->times == 0 && !strcmp(get(second, KEY, DKV_LEVEL_QUORUM)->value, "11"));
    park(owner, second, DKV_MSG_APPLY, false);
    park(owner, third, DKV_MSG_APPLY, false);
    release_parked();
    CHECK(a->times == 1 && a->outcome == DKV_OUTCOME_UNKNOWN);
    CHECK(!strcmp(get(second, KEY, DKV_LEVEL_QUORUM)->value, "11"));
    teardown();
}

/* A replica that has promised to vote for later versions only does not count for an earlier one,
 * also after a restart. */
static void promises_survive_a_restart(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup_replicas();
    CHECK(is_applied(increment(owner, 1)));
    dkv_store *store = dkv_node_store(nodes[second].node);
    dkv_hlc promised = dkv_store_promised(store, false);
    CHECK(promised > dkv_hlc_of_ms(wall_ms(second)));
    kill(second);
    start(second);
    settle();
    CHECK(dkv_store_promised(dkv_node_store(nodes[second].node), false) == promised);
    get(owner, KEY, DKV_LEVEL_ALL);
    dkv_message early = {.kind = DKV_MSG_APPLY, .id = 1u << 30};
    early.apply = (dkv_record){.key = dkv_slice_of("other"), .version = {promised - 4, 5}};
    park(second, owner, DKV_MSG_APPLY_REPLY, true);
    send_request_as(owner, second, &early);
    dkv_message reply;
    CHECK(take_parked(DKV_MSG_APPLY_REPLY, &reply));
    CHECK(reply.apply_reply.err == DKV_OK && reply.apply_reply.held == DKV_PROMISED);
    CHECK(holds(second, "other")); /* but the record is there */
    early.id++;
    early.apply.version.hlc = promised + 4;
    send_request_as(owner, second, &early);
    CHECK(take_parked(DKV_MSG_APPLY_REPLY, &reply) && reply.apply_reply.held == DKV_HELD);
    teardown();
}

/* Whether the record at node `i` counts as its vote, as the owner learns it. */
static bool has_voted(int i, const char *key) {
    static uint64_t id = UINT64_C(1) << 40;
    dkv_message reply, fetch = {.kind = DKV_MSG_FETCH, .id = id++};
    fetch.fetch.key = dkv_slice_of(key);
    fetch.fetch.version_only = true;
    park(i, owner, DKV_MSG_FETCH_REPLY, true);
    send_request_as(owner, i, &fetch);
    park(i, owner, DKV_MSG_FETCH_REPLY, false);
    CHECK(take_parked(DKV_MSG_FETCH_REPLY, &reply) && reply.fetch_reply.err == DKV_OK);
    return reply.fetch_reply.durable;
}

/* A replica has stored a record for which it must not vote, because of a promise. It does not count
 * as a vote later either. */
static void refused_vote_is_none(void) {
    setup_replicas();
    dkv_hlc now = dkv_hlc_of_ms(wall_ms(owner));
    dkv_message ask_promise = {.kind = DKV_MSG_FETCH, .id = 1u << 30};
    ask_promise.fetch.key = dkv_slice_of("refused");
    ask_promise.fetch.ballot = (dkv_version){now + 400, DKV_BALLOT_ORIGIN | 5};
    send_request_as(owner, second, &ask_promise);
    dkv_message apply = {.kind = DKV_MSG_APPLY, .id = 1u << 30};
    apply.apply = (dkv_record){.key = dkv_slice_of("refused"), .version = {now, 5}};
    send_request_as(owner, second, &apply);
    CHECK(!has_voted(second, "refused"));
    CHECK(get(owner, "refused", DKV_LEVEL_ALL)->err == DKV_OK);
    CHECK(!has_voted(second, "refused")); /* the others have voted */
    teardown();
}

/* The disk of `lost` was restored from an old copy, with a value that the others have deleted. They
 * have forgotten the deletion. */
static void restore_deleted_value(int lost) {
    dkv_hlc now = dkv_hlc_of_ms(wall_ms(owner));
    plant(lost, KEY, "5", now - dkv_hlc_of_ms(60000));
    const int all[] = {owner, second, third};
    for (int i = 0; i < 3; i++) {
        dkv_trust *trust = (dkv_trust *)dkv_node_trust(nodes[all[i]].node);
        CHECK(!dkv_trust_learn_horizon(trust, 0, UINT64_MAX, now - dkv_hlc_of_ms(30000)));
        if (all[i] == lost) dkv_trust_mark_all_lost(trust);
    }
}

/* Conditional writes do not bring a deleted value back, even if they see it first. */
static void deleted_value_is_no_base(void) {
    for (int i = 0; i < 3; i++) {
        setup_replicas();
        int lost = (int[]){owner, second, third}[i];
        restore_deleted_value(lost);
        park(second, owner, DKV_MSG_FETCH_REPLY, second != lost);
        park(third, owner, DKV_MSG_FETCH_REPLY, third != lost);
        const answer *a = increment(owner, 1);
        park_all_to(owner, DKV_MSG_FETCH_REPLY, false);
        release_parked();
        CHECK(is_applied(a));
        CHECK(!strcmp(get(second, KEY, DKV_LEVEL_QUORUM)->value, "1"));
        teardown();
    }
}

/* A replica whose disk was replaced does not vote before it was compared with all others: together
 * with one that has missed a write, it would decide without this write. */
static void a_new_disk_has_no_vote(void) {
    setup_replicas();
    park_all_to(third, DKV_MSG_APPLY, true);
    CHECK(is_applied(increment(owner, 1)));
    kill(owner);
    kill(second);
    drop_parked();
    park_all_to(third, DKV_MSG_APPLY, false);
    wipe(second);
    start(second);
    settle();
    const answer *a = increment(third, 10);
    ADVANCE_UNTIL(a->times);
    CHECK(has_failed(a, DKV_ERR_UNAVAILABLE));
    start(owner);
    settle();
    advance(3000);
    CHECK(is_applied(increment(third, 100)));
    CHECK(!strcmp(get(second, KEY, DKV_LEVEL_QUORUM)->value, "101"));
    teardown();
}

/* Two replicas promise to vote only for versions that are later than now. */
static void ask_for_promises(void) {
    dkv_message ask_promise = {.kind = DKV_MSG_FETCH, .id = 1u << 30};
    ask_promise.fetch.key = dkv_slice_of(KEY);
    ask_promise.fetch.ballot =
        (dkv_version){dkv_hlc_of_ms(wall_ms(owner) + 300), DKV_BALLOT_ORIGIN | 5};
    send_request_as(owner, second, &ask_promise);
    send_request_as(owner, third, &ask_promise);
}

/* An ordinary write meets promises for later versions, and one replica confirms it late. A trace
 * finds that it counts: it must not be sent again, because somebody may have deleted the key. */
static void slow_write_is_not_sent_again(void) {
    setup_with_traces();
    ask_for_promises();
    settle();
    nodes[third].slow_disk = true;
    const answer *a = ask(owner, &(dkv_request){.op = DKV_OP_PUT,
                                                .begin_by_ms = wall_ms(owner) + 1000,
                                                .key = dkv_slice_of(KEY),
                                                .value = dkv_slice_of("a")});
    advance(1500);
    CHECK(a->times == 0);
    nodes[third].slow_disk = false;
    advance(100);
    CHECK(is_applied(a) && !a->stale);
    CHECK(!strcmp(get(second, KEY, DKV_LEVEL_QUORUM)->value, "a"));
    CHECK(is_applied(put_if(owner, DKV_IF_VERSION, a->version, "b")));
    teardown();
}

/* A put meets promises, so its key is sealed in the same round as another client's write,
 * which replaces it. The put then has its own version, not that of the other write. */
static void replaced_put_keeps_its_version(void) {
    setup_with_traces();
    ask_for_promises();
    park_all_to(second, DKV_MSG_FETCH, true);
    park_all_to(third, DKV_MSG_FETCH, true);
    const answer *later = put_if(owner, DKV_IF_PRESENT, (dkv_version){0}, "later");
    const answer *first = ask(owner, &(dkv_request){.op = DKV_OP_PUT,
                                                    .begin_by_ms = wall_ms(owner) + 1000,
                                                    .key = dkv_slice_of(KEY),
                                                    .value = dkv_slice_of("first")});
    settle();
    CHECK(later->times == 0 && first->times == 0);
    park_all_to(second, DKV_MSG_FETCH, false);
    park_all_to(third, DKV_MSG_FETCH, false);
    release_parked();
    advance(1000);
    CHECK(is_applied(first) && is_applied(later));
    CHECK(has_failed(put_if(owner, DKV_IF_VERSION, first->version, "lost"), DKV_ERR_CONDITION));
    CHECK(!strcmp(get(second, KEY, DKV_LEVEL_QUORUM)->value, "later"));
    teardown();
}

/* A client has given up a write of a key with conditional writes, and written the key again. The
 * first one arrives later, and must not win. */
static void write_that_was_given_up_does_not_join(void) {
    setup_replicas();
    CHECK(is_applied(increment(owner, 1)));
    dkv_version chosen = {dkv_hlc_of_ms(wall_ms(owner)), 77};
    advance(3000);
    put(owner, KEY, "2", DKV_LEVEL_ALL);
    const answer *a = ask(owner, &(dkv_request){.op = DKV_OP_PUT,
                                                .version = chosen,
                                                .key = dkv_slice_of(KEY),
                                                .value = dkv_slice_of("old")});
    settle();
    CHECK(has_failed(a, DKV_ERR_DEADLINE) && a->stale);
    CHECK(!strcmp(get(owner, KEY, DKV_LEVEL_QUORUM)->value, "2"));
    teardown();
}

/* The first replica refuses to coordinate writes, because its clock is wrong. Others do it. */
static void a_wrong_clock_prevents_no_updates(void) {
    setup_replicas();
    kill(owner);
    nodes[owner].skew_ms = 2000;
    start(owner); /* nodes compare their clocks when they meet */
    settle();
    for (int i = 0; i < n_nodes; i++) {
        const answer *a = increment(i, 1);
        ADVANCE_UNTIL(a->times);
        CHECK(is_applied(a));
    }
    teardown();
}

/* A clock was hours ahead when its node began a conditional write, and was set right. */
static void clock_that_was_ahead_prevents_no_updates(void) {
    setup_replicas();
    nodes[owner].skew_ms = 3 * 3600 * 1000;
    const answer *a = increment(owner, 1);
    nodes[owner].skew_ms = 0;
    ADVANCE_UNTIL(a->times);
    advance(3000);
    for (int i = 0; i < n_nodes; i++) CHECK(is_applied(increment(i, 1)));
    teardown();
}

/* The replicas have answered a round, and then confirmed a put. An update that arrives after that
 * must not be answered with the value before the put. */
static void late_update_sees_confirmed_writes(void) {
    setup_replicas();
    put(owner, KEY, "old", DKV_LEVEL_ALL);
    park_all_to(owner, DKV_MSG_FETCH_REPLY, true);
    const answer *first = put_if_absent(owner, "a");
    CHECK(is_applied(put(third, KEY, "new", DKV_LEVEL_QUORUM)));
    advance(5);
    const answer *late = put_if_absent(owner, "b");
    CHECK(first->times == 0 && late->times == 0);
    park_all_to(owner, DKV_MSG_FETCH_REPLY, false);
    release_parked();
    CHECK(has_failed(first, DKV_ERR_CONDITION));
    CHECK(has_failed(late, DKV_ERR_CONDITION) && !strcmp(late->value, "new"));
    teardown();
}

/* The first replica that answers has missed the latest write. A condition that fails leaves the
 * version alone, unless the replica that could show a majority for it stays silent. */
static void failed_condition_keeps_the_version(void) {
    for (int is_silent = 0; is_silent < 2; is_silent++) {
        setup_replicas();
        park_all_to(second, DKV_MSG_APPLY, true);
        const answer *first = put_if_absent(owner, "a");
        CHECK(is_applied(first));
        park(third, owner, DKV_MSG_FETCH_REPLY, true);
        const answer *refused = put_if_absent(owner, "b");
        advance(20);
        CHECK(refused->times == 0);
        park_all_to(second, DKV_MSG_APPLY, false);
        if (!is_silent) release_parked();
        ADVANCE_UNTIL(refused->times);
        CHECK(has_failed(refused, DKV_ERR_CONDITION));
        CHECK((dkv_version_cmp(refused->version, first->version) != 0) == is_silent);
        teardown();
    }
}

/* A get at level ALL meets a write that one replica does not have on its disk yet. */
static void get_at_all_keeps_the_version(void) {
    setup_replicas();
    CHECK(is_applied(increment(owner, 1)));
    nodes[third].slow_disk = true;
    const answer *written = increment(owner, 1);
    const answer *a = ask(owner, &(dkv_request){.op = DKV_OP_GET,
                                                .level = DKV_LEVEL_ALL,
                                                .condition = DKV_IF_ANY,
                                                .key = dkv_slice_of(KEY)});
    advance(10);
    CHECK(is_applied(written) && a->times == 0);
    nodes[third].slow_disk = false;
    ADVANCE_UNTIL(a->times);
    CHECK(a->err == DKV_OK && dkv_version_cmp(a->version, written->version) == 0);
    teardown();
}

/* After a restart, a store may have a tombstone instead of an expired value (store.h). If another
 * replica still has the value, the key is absent all the same. */
static void tombstone_of_an_expired_value_counts(void) {
    setup_replicas();
    dkv_hlc hlc = dkv_hlc_of_ms(wall_ms(owner));
    plant(owner, KEY, "expired", hlc);
    plant(second, KEY, "expired", hlc);
    plant(third, KEY, NULL, hlc);
    kill(owner); /* so that it reads the value from its disk */
    start(owner);
    settle();
    nodes[owner].slow_reads = true;
    const answer *a = put_if(owner, DKV_IF_PRESENT, (dkv_version){0}, "new");
    nodes[owner].slow_reads = false;
    settle();
    CHECK(has_failed(a, DKV_ERR_CONDITION));
    teardown();
}

/* An older node then tells its client that the outcome is unknown. */
static void the_question_of_older_nodes_changes_nothing(void) {
    setup_replicas();
    const answer *stored = put(owner, KEY, "1", DKV_LEVEL_ALL);
    ADVANCE_UNTIL(stored->times);
    dkv_version version = stored->version;
    const answer *a = ask(owner, &(dkv_request){.op = DKV_OP_DELETE,
                                                .condition = DKV_IF_WRITTEN,
                                                .if_version = version,
                                                .key = dkv_slice_of(KEY)});
    ADVANCE_UNTIL(a->times);
    CHECK(a->err == DKV_ERR_UNAVAILABLE && a->outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(!a->holding);
    teardown();
}

/* A relay hands its SET over when a replica dies, so that replica may get the record twice. */
static void a_restart_turns_no_refusal_into_a_vote(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup_replicas();
    dkv_hlc now = dkv_hlc_of_ms(wall_ms(second));
    dkv_message prepare = {.kind = DKV_MSG_FETCH, .id = 1u << 30}, reply;
    prepare.fetch.key = dkv_slice_of("other");
    prepare.fetch.ballot = (dkv_version){now, DKV_BALLOT_ORIGIN | 7};
    dkv_message set = {.kind = DKV_MSG_APPLY, .id = prepare.id + 1};
    set.apply = (dkv_record){.key = prepare.fetch.key, .version = {now, 5}};
    get(owner, KEY, DKV_LEVEL_ALL); /* opens the link */
    send_request_as(owner, second, &prepare);
    for (int run = 0; run < 2; run++) {
        park(second, owner, DKV_MSG_APPLY_REPLY, true);
        send_request_as(owner, second, &set);
        CHECK(take_parked(DKV_MSG_APPLY_REPLY, &reply) && holds(second, "other"));
        CHECK(reply.apply_reply.err == DKV_OK && reply.apply_reply.held == DKV_PROMISED);
        kill(second);
        start(second);
        settle();
        get(owner, KEY, DKV_LEVEL_ALL);
    }
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(one_write_of_an_absent_key_succeeds),
    CHECK_TEST(version_fits_only_once),
    CHECK_TEST(waiting_increments_share_a_round),
    CHECK_TEST(appends_share_a_round_with_other_updates),
    CHECK_TEST(rounds_of_many_keys_succeed),
    CHECK_TEST(forgotten_promises_still_hold),
    CHECK_TEST(copies_leave_the_promises_alone),
    CHECK_SLOW_TEST(full_table_costs_little),
    CHECK_TEST(increments_need_numbers_that_fit),
    CHECK_TEST(a_majority_is_enough),
    CHECK_TEST(record_of_a_dead_coordinator_counts_or_not),
    CHECK_TEST(increment_that_was_sent_never_runs_again),
    CHECK_TEST(promises_survive_a_restart),
    CHECK_TEST(refused_vote_is_none),
    CHECK_TEST(deleted_value_is_no_base),
    CHECK_TEST(a_new_disk_has_no_vote),
    CHECK_TEST(a_wrong_clock_prevents_no_updates),
    CHECK_TEST(clock_that_was_ahead_prevents_no_updates),
    CHECK_TEST(late_update_sees_confirmed_writes),
    CHECK_TEST(failed_condition_keeps_the_version),
    CHECK_TEST(get_at_all_keeps_the_version),
    CHECK_TEST(tombstone_of_an_expired_value_counts),
    CHECK_TEST(slow_write_is_not_sent_again),
    CHECK_TEST(write_that_was_given_up_does_not_join),
    CHECK_TEST(replaced_put_keeps_its_version),
    CHECK_TEST(the_question_of_older_nodes_changes_nothing),
    CHECK_TEST(a_restart_turns_no_refusal_into_a_vote),
};

CHECK_MAIN(tests)

/* Bundles (coordinator/round/bundle.h). In most tests, H runs a script that adds `y` to `x`. So its
 * bundle locks `x`, which is 10, and reads `y`, which is 1. */
#include "coordinator/round/bundle.h"
#include "lua_world.h"

#define UNNOTICED_MS 800u

static void prepare(void) {
    begin_with_lua();
    CHECK(!await(put(H, "x", "10", DKV_LEVEL_ALL))->err);
    CHECK(!await(put(H, "y", "1", DKV_LEVEL_ALL))->err);
    advance(25);
    memset(delivered, 0, sizeof delivered);
}

/* Its ballots are later than all versions so far. */
static const answer *run(const char *source) {
    advance(5);
    const answer *a = eval(H, source, "2 x y");
    flow();
    return a;
}

static const answer *add(void) {
    return run("return redis.call('incrby', 'x', redis.call('get', 'y') or 0)");
}

static const answer *look(void) {
    return run("return redis.call('get', 'x') + (redis.call('get', 'y') or 0)");
}

static const answer *increment(int i) {
    dkv_request asked = {DKV_OP_COMMAND, .awaits_all = true, .peer.awaits_briefly = true};
    const answer *a = send_with(i, "INCR x", asked);
    flow();
    return a;
}

/* A write that the third replica has missed. */
static void write_at(int one, int other, const char *key, const char *value) {
    advance(5);
    plant(one, key, value, dkv_hlc_of_ms(wall_ms(H)));
    plant(other, key, value, dkv_hlc_of_ms(wall_ms(H)));
}

static void promise_later(int from, int to, const char *key) {
    dkv_message later = {.kind = DKV_MSG_FETCH, .id = UINT32_MAX};
    later.fetch.key = dkv_slice_of(key);
    later.fetch.ballot = (dkv_version){dkv_hlc_of_ms(wall_ms(H) + 50), DKV_BALLOT_ORIGIN | 7};
    send_request_as(from, to, &later);
}

static bool has_ballot(int i, const char *key) {
    dkv_store_entry entry = {0};
    dkv_store_peek(store_of(i), hash_of(key), &entry);
    return dkv_version_is_ballot(entry.version);
}

static uint64_t aborts(void) {
    return nodes[H].node->replica->counts.aborted_attempts;
}

/* ---- costs ---- */

static void a_script_takes_one_bundle_and_a_commit(void) {
    prepare();
    hold_all();
    CHECK(count_round_trips(add()) == 2);
    CHECK(arrived(DKV_MSG_BUNDLE) == 2 && arrived(DKV_MSG_APPLY) == 2 && !arrived(DKV_MSG_FETCH));
    /* The next LOCK shares a record with the UNLOCK. */
    CHECK(number(eval(H, "return redis.call('incr', 'x')", "2 x y")) == 12);
    CHECK(arrived(DKV_MSG_BUNDLE) == 4 && n_runs == 2 && finds(C, "x", "12"));
    hold_all();
    CHECK(count_round_trips(look()) == 1);
    teardown();
}

static const answer *count_600_keys(void) {
    dkv_buf list = {0};
    dkv_slice args[] = {dkv_slice_of("EVAL"),
                        dkv_slice_of("for i = 1, 600 do redis.call('incrby', i, i) end return 1"),
                        dkv_slice_of("0")};
    CHECK(!dkv_commands_add(&list, (dkv_args){args, 3}));
    const answer *a = ask(H, &(dkv_request){DKV_OP_TRANSACTION, .commands = dkv_buf_slice(&list),
                                            .peer.weight = DKV_WEIGHT_HEAVY, .awaits_all = true,
                                            .peer.awaits_briefly = true});
    dkv_buf_free(&list);
    return a;
}

static void a_large_request_takes_few_messages(void) {
    prepare();
    CHECK(number(count_600_keys()) == 1);
    advance(100);
    CHECK(arrived(DKV_MSG_APPLY_REPLY) + arrived(DKV_MSG_FETCH_REPLY) < 100);
    CHECK(finds(B, "1", "1") && finds(C, "600", "600"));
    teardown();
}

/* ---- rival writes ---- */

static void a_bundle_on_an_old_record_leaves_no_trace(void) {
    prepare();
    write_at(B, C, "x", "100");
    CHECK(number(add()) == 101 && !aborts());
    teardown();
}

static void a_value_that_was_read_is_on_a_majority(void) {
    prepare();
    write_at(H, H, "y", "5");
    CHECK(number(look()) == 15);
    kill(H);
    CHECK(finds(B, "y", "5"));
    teardown();
}

static void a_later_promise_keeps_a_bundle_out(void) {
    prepare();
    promise_later(C, B, "x");
    hold_all();
    const answer *a = add();
    serve(H, B);
    CHECK(delivered[B][DKV_MSG_BUNDLE] && !has_ballot(B, "x"));
    go_on();
    advance(100);
    CHECK(a->times && number(a) == 11 && aborts() == 1 && finds(B, "x", "11"));
    teardown();
}

static void a_record_without_votes_is_written_again(void) {
    prepare();
    promise_later(C, B, "y");
    promise_later(B, C, "y");
    write_at(H, H, "y", "5");
    dkv_message late = {.kind = DKV_MSG_APPLY, .id = UINT32_MAX};
    late.apply = (dkv_record){dkv_slice_of("y"), dkv_slice_of("5"),
                              .version = {dkv_hlc_of_ms(wall_ms(H)), 7}};
    send_request_as(H, B, &late);
    send_request_as(H, C, &late);
    CHECK(number(look()) == 15 && has_ballot(B, "y"));
    teardown();
}

static void the_coordinator_declines_an_earlier_offer(void) {
    prepare();
    hold_all();
    const answer *earlier = increment(C), *a = add();
    serve(C, H);
    serve(H, B);
    go_on();
    CHECK(number(earlier) + number(a) == 11 + 12 && finds(B, "x", "12"));
    teardown();
}

/* After the write of `y`, a read at H and C would still find `x` unlocked. */
static void a_write_between_the_two_replicas_fails_the_check(void) {
    prepare();
    park(H, C, DKV_MSG_BUNDLE, true);
    const answer *a = add();
    write_at(H, B, "y", "5");
    go_on();
    CHECK(number(a) == 15);
    teardown();
}

/* The answers take so long that the first script runs again, and the second one joins it. */
static void a_bundle_checks_nothing_for_a_later_script(void) {
    prepare();
    park_all_to(H, DKV_MSG_APPLY_REPLY, true);
    look();
    write_at(B, C, "y", "5");
    const answer *a = look();
    advance(110);
    go_on();
    CHECK(number(a) == 15);
    teardown();
}

static void a_bundle_follows_an_offer_in_flight(void) {
    prepare();
    hold_all();
    const answer *first = increment(H), *a = add();
    CHECK(count_round_trips(a) == 2 && n_runs == 1 && number(first) == 11 && number(a) == 12);
    teardown();
}

static void a_script_lets_an_offer_of_the_same_moment_go_first(void) {
    prepare();
    const answer *first = send_with(H, "INCR x", (dkv_request){DKV_OP_COMMAND, .awaits_all = true});
    const answer *a = eval(H, "return redis.call('incr', 'x')", "2 x y");
    CHECK(number(first) == 11 && number(a) == 12 && n_runs == 1);
    teardown();
}

static void a_bundle_follows_no_offer_that_a_write_has_overtaken(void) {
    prepare();
    hold_all();
    const answer *first = increment(H);
    write_at(H, C, "x", "100");
    const answer *a = add();
    go_on();
    CHECK(!await(first)->err && number(a) > 100);
    teardown();
}

static void an_update_waits_for_the_bundle_of_its_key(void) {
    prepare();
    park_everywhere(DKV_MSG_BUNDLE, true);
    const answer *a = add(), *later = increment(H);
    CHECK(!arrived(DKV_MSG_APPLY));
    go_on();
    CHECK(number(a) == 11 && number(later) == 12 && !aborts());
    teardown();
}

/* ---- pages and expiry ---- */

static const answer *fill_list(void) {
    return run(
        "local y = redis.call('get', 'y')\n"
        "for i = 1, 300 + y do redis.call('rpush', 'list', ('a'):rep(100)) end");
}

static void a_lock_brings_the_new_pages(void) {
    prepare();
    for (int i = 0; i < 2; i++) {
        advance(5);
        hold_all();
        CHECK(count_round_trips(fill_list()) == 2);
    }
    advance(5);
    kill(H);
    CHECK(number(command(B, "LREM list 0 b")) == 0 && number(command(B, "RPUSH list b")) == 603);
    teardown();
}

static void the_pages_of_a_wrong_guess_do_not_count(void) {
    prepare();
    write_at(B, C, "y", "5");
    CHECK(!await(fill_list())->err && !aborts() && number(command(B, "RPUSH list b")) == 306);
    teardown();
}

static void a_key_can_expire_before_or_during_a_bundle(void) {
    prepare();
    CHECK(!await(run("redis.call('set', 'y', 1, 'px', 30)"))->err);
    advance(5);
    park_everywhere(DKV_MSG_BUNDLE, true);
    const answer *a = add();
    advance(40);
    go_on();
    CHECK(number(a) == 10 && number(add()) == 10);
    teardown();
}

/* ---- faults ---- */

static void a_replica_answers_after_its_sync(void) {
    prepare();
    nodes[B].slow_disk = nodes[C].slow_disk = true;
    const answer *a = add();
    advance(1000);
    CHECK(has_ballot(B, "x") && !arrived(DKV_MSG_APPLY_REPLY));
    nodes[B].slow_disk = nodes[C].slow_disk = false;
    CHECK(number(a) == 11 && !aborts());
    teardown();
}

static void a_replica_covers_its_promises_first(void) {
    prepare();
    cut(H, B);
    warm_up();
    lose_parked();
    nodes[B].slow_disk = true;
    const answer *a = add();
    CHECK(delivered[B][DKV_MSG_BUNDLE] && !has_ballot(B, "x"));
    nodes[B].slow_disk = false;
    CHECK(number(a) == 11 && !aborts());
    teardown();
}

static void one_failing_replica_goes_unnoticed(void) {
    enum { HANGS, STALLS, DIES, FILLS, FAULTS };
    for (int i = 0; i < 2 * FAULTS; i++) {
        int fault = i / 2, follows = i % 2;
        prepare();
        hold_all();
        const answer *before = follows ? increment(H) : NULL, *a = add();
        memset(parks, 0, sizeof parks);
        if (fault == HANGS) cut(H, C), cut(B, C);
        if (fault == STALLS) nodes[C].slow_disk = true;
        if (fault == DIES) kill(C);
        if (fault == FILLS) dkv_sim_disk_limit(nodes[C].disk, 1);
        hop();
        for (unsigned ms = 0; !a->times || (before && !before->times); ms += 5) {
            CHECK(ms < UNNOTICED_MS);
            advance(5);
        }
        CHECK(number(a) + (before ? number(before) : 0) == 11 + 12 * follows);
        for (int k = 0; k < 40; k++) CHECK(add()->times);
        CHECK(number(add()) == 52 + follows);
        teardown();
    }
}

static void a_replica_without_the_bundle_has_lost_its_lease(void) {
    dkv_request fresh = {DKV_OP_GET, .failover = true, .is_fresh = true, .key = dkv_slice_of("x")};
    prepare();
    for (int i = 0; i < 20; i++) await(ask(C, &fresh));
    CHECK(arrived(DKV_MSG_LEASE_REPLY));
    promise_later(B, C, "x");
    stop_repairs();
    CHECK(number(add()) == 11 && !strcmp(await(ask(C, &fresh))->value, "11"));
    teardown();
}

static void the_answer_of_a_lost_disk_is_void(void) {
    prepare();
    park(H, C, DKV_MSG_BUNDLE, true);
    const answer *a = add();
    replace_disk(B);
    get(B, "y", DKV_LEVEL_QUORUM);
    advance(100);
    CHECK(!aborts());
    go_on();
    CHECK(number(a) == 11 && aborts() == 1);
    teardown();
}

/* Only C still has `z`. */
static void a_replica_with_a_new_disk_proves_no_absence(void) {
    prepare();
    stop_repairs();
    write_at(B, C, "z", "7");
    replace_disk(B);
    advance(1000);
    warm_up();
    CHECK(number(eval(H, "return tonumber(redis.call('get', 'z') or 0)", "1 z")) == 7);
    CHECK(arrived(DKV_MSG_BUNDLE));
    teardown();
}

/* C dies after each round trip in turn: during the locks, the stages and the unlocks. */
static void a_large_request_outlives_a_replica(void) {
    bool is_done = false;
    for (int trips = 0; !is_done; trips++) {
        prepare();
        hold_all();
        const answer *a = count_600_keys();
        flow();
        for (int i = 0; i < 2 * trips; i++) hop();
        is_done = a->times;
        kill(C);
        go_on();
        CHECK(number(a) == 1 && finds(B, "1", "1") && finds(B, "600", "600"));
        teardown();
    }
}

static void pages_survive_a_failed_bundle_and_a_lost_disk(void) {
    prepare();
    CHECK(!await(fill_list())->err);
    advance(5);
    park(H, C, DKV_MSG_BUNDLE, true);
    CHECK(!await(fill_list())->err && aborts() == 1);
    replace_disk(B);
    go_on();
    advance(5000);
    kill(H);
    CHECK(number(command(B, "LREM list 0 b")) == 0 && number(command(B, "RPUSH list b")) == 603);
    teardown();
}

/* ---- changes of the cluster ---- */

static void change_cluster(dkv_cluster_map *wanted) {
    wanted->epoch = dkv_node_map(nodes[B].node)->epoch + 1;
    const answer *a = &answers[++n_asked];
    step(B, (dkv_event){.kind = DKV_EVENT_CHANGE, .change = {n_asked, wanted}});
    dkv_cluster_map_del(wanted);
    CHECK(!await(a)->err);
}

/* Otherwise H could store its records after the replicas have been compared for the last time. */
static void a_change_of_the_cluster_waits_for_bundles(void) {
    dkv_cluster_map *wanted;
    prepare();
    park_everywhere(DKV_MSG_BUNDLE, true);
    const answer *a = add();
    CHECK(!dkv_cluster_map_clone(map, &wanted));
    wanted->replication = 1;
    change_cluster(wanted);
    advance(1500);
    dkv_move move = dkv_node_map(nodes[B].node)->move;
    CHECK(!a->times && (move == DKV_MOVE_JOINS || move == DKV_MOVE_FILLS));
    go_on();
    CHECK(number(a) == 11);
    advance(5000);
    CHECK(dkv_node_map(nodes[B].node)->move == DKV_MOVE_NONE && finds(C, "x", "11"));
    teardown();
}

/* ---- the message ---- */

static bool is_received(dkv_slice items) {
    dkv_buf bytes = {0};
    dkv_message message = {.kind = DKV_MSG_BUNDLE, .bundle = items};
    CHECK(!dkv_wire_put_message(&bytes, &message));
    int err = dkv_wire_each_message(dkv_buf_slice(&bytes), keep_message, &message);
    dkv_buf_free(&bytes);
    return !err;
}

static void malformed_bundles_are_refused(void) {
    dkv_bundle_item good = {hash_of("x"), .record = {dkv_slice_of("x"), dkv_slice_of("1"),
                                                     .version = {8, DKV_BALLOT_ORIGIN}}};
    dkv_bundle_item bad[] = {good, good, good, good, good, good, good, good, good};
    dkv_buf items = {0};
    bad[0].hash.tag++;
    bad[1].record.version.origin = 7;
    bad[2].record.version.hlc |= DKV_HLC_FAR;
    bad[3].record.kind = DKV_KIND_TOMBSTONE;
    bad[4].record.kind = (dkv_kind)2;
    bad[5].record.type = 100;
    bad[6].record.database = DKV_DATABASE_RESERVED + 1;
    bad[7].pages.proof = (dkv_pages_proof)3;
    bad[8].pages.list = dkv_slice_of("no page");
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++, items.len = 0)
        CHECK(!dkv_bundle_items_add(&items, &bad[i]) && !is_received(dkv_buf_slice(&items)));
    CHECK(!dkv_bundle_items_add(&items, &good));
    for (size_t len = 0; len < items.len; len++) CHECK(!is_received((dkv_slice){items.data, len}));
    CHECK(!dkv_bundle_items_add(&items, &good) && !is_received(dkv_buf_slice(&items)));
    items.len = 0;
    for (unsigned i = 0; i < DKV_BUNDLE_KEYS_MAX; i++, good.record.version.hlc += 4)
        CHECK(!dkv_bundle_items_add(&items, &good));
    CHECK(is_received(dkv_buf_slice(&items)));
    CHECK(!dkv_bundle_items_add(&items, &good) && !is_received(dkv_buf_slice(&items)));
    dkv_buf_free(&items);
}

static const check_test tests[] = {
    CHECK_TEST(a_script_takes_one_bundle_and_a_commit),
    CHECK_TEST(a_large_request_takes_few_messages),
    CHECK_TEST(a_bundle_on_an_old_record_leaves_no_trace),
    CHECK_TEST(a_value_that_was_read_is_on_a_majority),
    CHECK_TEST(a_later_promise_keeps_a_bundle_out),
    CHECK_TEST(a_record_without_votes_is_written_again),
    CHECK_TEST(the_coordinator_declines_an_earlier_offer),
    CHECK_TEST(a_write_between_the_two_replicas_fails_the_check),
    CHECK_TEST(a_bundle_checks_nothing_for_a_later_script),
    CHECK_TEST(a_bundle_follows_an_offer_in_flight),
    CHECK_TEST(a_script_lets_an_offer_of_the_same_moment_go_first),
    CHECK_TEST(a_bundle_follows_no_offer_that_a_write_has_overtaken),
    CHECK_TEST(an_update_waits_for_the_bundle_of_its_key),
    CHECK_TEST(a_lock_brings_the_new_pages),
    CHECK_TEST(the_pages_of_a_wrong_guess_do_not_count),
    CHECK_TEST(a_key_can_expire_before_or_during_a_bundle),
    CHECK_TEST(a_replica_answers_after_its_sync),
    CHECK_TEST(a_replica_covers_its_promises_first),
    CHECK_TEST(one_failing_replica_goes_unnoticed),
    CHECK_TEST(a_replica_without_the_bundle_has_lost_its_lease),
    CHECK_TEST(the_answer_of_a_lost_disk_is_void),
    CHECK_TEST(a_replica_with_a_new_disk_proves_no_absence),
    CHECK_TEST(a_large_request_outlives_a_replica),
    CHECK_TEST(pages_survive_a_failed_bundle_and_a_lost_disk),
    CHECK_TEST(a_change_of_the_cluster_waits_for_bundles),
    CHECK_TEST(malformed_bundles_are_refused),
};

CHECK_MAIN(tests)

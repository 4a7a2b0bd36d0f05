/* The rounds of a backup (backup/round.h), with replicas that differ. */
#define FEATURE_LEVEL 5
#include "backup/round.h"
#include "snapshot_world.h"

static dkv_backup_ledger ledger;
static dkv_buf records;

static int keep(void *user, const dkv_backup_batch *batch) {
    return dkv_buf_append(user, batch->records);
}

static void forget(void) {
    dkv_backup_ledger_free(&ledger);
    dkv_buf_free(&records);
}

static void finish(void) {
    forget();
    teardown();
}

/* Runs a round, which numbers the nodes from `first` on. Those in the mask `silent` never answer.
 */
static int run_round(moment m, int first, unsigned silent) {
    dkv_backup_round *round = dkv_backup_round_new(
        &(dkv_backup_options){&ledger, (uint16_t)n_nodes, .emit = keep, .user = &records});
    int action;
    CHECK(round);
    while ((action = dkv_backup_round_next(round)) > 0) {
        dkv_snapshot_request asked = {.action = (dkv_snapshot_action)action};
        for (uint16_t i = 0; i < (uint16_t)n_nodes; i++) {
            int at = (first + i) % n_nodes;
            if (silent & bit(at) || !dkv_backup_round_question(round, i, &asked.key)) continue;
            if (await(send(at, &m, asked))->err) continue;
            CHECK(!dkv_backup_round_answer(round, i, dkv_buf_slice(&last_bytes)));
        }
    }
    dkv_backup_round_del(round);
    return action;
}

/* Whether a restore would get this value. NULL: none. */
static bool has(const char *key, const char *value) {
    dkv_version version = dkv_backup_ledger_version(&ledger, hash_of(key));
    dkv_slice rest = dkv_buf_slice(&records);
    for (dkv_record one; value && dkv_backup_next_record(&rest, &one);) {
        if (dkv_slice_eq(one.key, dkv_slice_of(key)) && !dkv_version_cmp(one.version, version)) {
            return dkv_slice_eq(one.value, dkv_slice_of(value));
        }
    }
    return !value && dkv_version_is_none(version);
}

static void check_in_any_order(moment m, unsigned silent, const char *key, const char *value) {
    for (int first = 0; first < n_nodes; first++) {
        forget();
        CHECK(!run_round(m, first, silent) && has(key, value));
    }
}

static void a_round_saves_its_moment_and_only_what_has_changed(void) {
    prepare();
    put_many("k", 300);
    moment m = take(H);
    put_all("k1", "new");
    put_all("created", "new");
    CHECK(number(command(H, "DEL k2")) == 1);
    CHECK(!run_round(m, 0, 0) && has("k1", "k") && has("k2", "k") && has("created", NULL));
    uint64_t n_saved = ledger.keys.total.count;
    records.len = 0;
    CHECK(!run_round(take(H), 0, 0) && has("k1", "new") && has("k2", NULL));
    CHECK(has("created", "new") && records.len < 100 && ledger.keys.total.count == n_saved);
    finish();
}

static void a_replica_that_has_missed_a_write_does_not_hide_it(void) {
    prepare();
    write_without_home();
    moment m = take(H);
    check_in_any_order(m, 0, "x", "confirmed");
    check_in_any_order(m, bit(B), "x", "confirmed");
    CHECK(run_round(m, 0, bit(B) | bit(C)) == DKV_ERR_UNAVAILABLE);
    finish();
}

static void a_wiped_replica_does_not_count(void) {
    prepare();
    write_without_home();
    park_all_to(C, DKV_MSG_APPLY, true);
    replace_disk(C);
    advance(1100);
    moment m = take(H);
    CHECK(witnesses(m) == 7);
    check_in_any_order(m, 0, "x", "confirmed");
    finish();
}

/* Three copies become five. A write needs two of the former replicas, and three in all. So a former
 * replica and a new one may both lack it. */
static void a_joining_replica_does_not_count(void) {
    dkv_cluster_map *wanted;
    choose_plant();
    setup(5, 3);
    advance(1000);
    take_pages();
    find_homes("x");
    int joining = __builtin_ctz(~(bit(H) | bit(B) | bit(C)));
    int last = __builtin_ctz(~(bit(H) | bit(B) | bit(C) | bit(joining)));
    park_all_to(last, DKV_MSG_SUMS, true); /* so the change does not end */
    park_all_to(last, DKV_MSG_SUMS_REPLY, true);
    CHECK(!dkv_cluster_map_clone(map, &wanted));
    wanted->epoch++;
    wanted->replication = 5;
    step(H, (dkv_event){.kind = DKV_EVENT_CHANGE, .change = {++n_asked, wanted}});
    dkv_cluster_map_del(wanted);
    advance(3000);
    park_all_to(joining, DKV_MSG_APPLY, true);
    write_without_home();
    moment m = take(H);
    CHECK(dkv_node_map(nodes[H].node)->move == DKV_MOVE_FILLS && !holds(joining, "x"));
    check_in_any_order(m, 0, "x", "confirmed");
    finish();
}

static void a_lock_is_resolved_again_in_each_round(void) {
    dkv_version id = prepare_lock();
    moment m = take(H);
    CHECK(!run_round(m, 0, 0) && has("a0", "1"));
    size_t len = records.len;
    CHECK(!run_round(m, 0, 0) && records.len == len);
    for (int i = 0; i < 3; i++) decide_at(i, id, true);
    CHECK(!run_round(take(H), 0, 0) && has("a0", "2"));
    finish();
}

static void an_older_version_replaces_a_newer_one(void) {
    prepare();
    put_all("x", "old");
    moment earlier = take(H);
    put_all("x", "new");
    CHECK(!run_round(take(H), 0, 0) && has("x", "new"));
    CHECK(!run_round(earlier, 0, 0) && has("x", "old"));
    finish();
}

static void replicas_without_a_value_agree_for_backups_and_listings(void) {
    prepare();
    store_at(B, (dkv_record){.key = dkv_slice_of("x"), .kind = DKV_KIND_TOMBSTONE}, 7);
    store_at(C, (dkv_record){.key = dkv_slice_of("x"), .value = dkv_slice_of("unconfirmed")}, 8);
    moment m = take(H);
    check_in_any_order(m, 0, "x", NULL);
    check_in_any_order(m, bit(B), "x", NULL);
    CHECK(shows(C, &m, "x", NULL));
    finish();
}

/* Only B has "x". C gets RELEASE while it holds, and its reply is parked. */
static const answer *release_unheard(item *release) {
    prepare();
    stop_repairs();
    store_at(B, (dkv_record){.key = dkv_slice_of("x"), .value = dkv_slice_of("unconfirmed")}, 7);
    park(H, C, DKV_MSG_CUT, true);
    park(C, H, DKV_MSG_CUT_REPLY, true);
    const answer *taking = begin_taking(H);
    hop(); /* HOLD */
    hop(); /* its reply */
    CHECK(n_parked == 1 && parked[0].kind == DKV_MSG_CUT);
    if (release) *release = copy_of(parked[0]);
    hop();
    CHECK(n_parked == 1 && parked[0].kind == DKV_MSG_CUT_REPLY && !taking->times);
    return taking;
}

/* With the cut of C, a majority would lack "x". C keeps it only until END. */
static void check_without_c(moment m) {
    CHECK(witnesses(m) == (bit(H) | bit(B)) && shows(C, &m, "x", "unconfirmed"));
    check_in_any_order(m, 0, "x", "unconfirmed");
    CHECK(act(C, &m, DKV_SNAPSHOT_RENEW) == DKV_ERR_PRECONDITION);
    moment with_c = m;
    with_c.bytes[HEAD] |= (uint8_t)bit(C);
    CHECK(!act(C, &with_c, DKV_SNAPSHOT_RENEW) && !act(C, &m, DKV_SNAPSHOT_END));
    CHECK(act(C, &with_c, DKV_SNAPSHOT_RENEW) == DKV_ERR_PRECONDITION);
    finish();
}

static void a_node_whose_reply_to_release_is_lost_does_not_count(void) {
    const answer *taking = release_unheard(NULL);
    drop_parked();
    check_without_c(result_of(taking)); /* DROP stays parked */
}

/* C refuses a copy of RELEASE, and that reply overtakes the first one. */
static void nor_does_one_that_is_released_twice(void) {
    item again;
    const answer *taking = release_unheard(&again);
    item first = unpark(0);
    push(again);
    hop();
    hop();
    push(first);
    go_on();
    check_without_c(result_of(taking));
}

static const check_test tests[] = {
    CHECK_TEST(a_round_saves_its_moment_and_only_what_has_changed),
    CHECK_TEST(a_replica_that_has_missed_a_write_does_not_hide_it),
    CHECK_TEST(a_wiped_replica_does_not_count),
    CHECK_TEST(a_lock_is_resolved_again_in_each_round),
    CHECK_TEST(an_older_version_replaces_a_newer_one),
    CHECK_TEST(replicas_without_a_value_agree_for_backups_and_listings),
    CHECK_TEST(a_joining_replica_does_not_count),
    CHECK_TEST(a_node_whose_reply_to_release_is_lost_does_not_count),
    CHECK_TEST(nor_does_one_that_is_released_twice),
};

CHECK_MAIN(tests)

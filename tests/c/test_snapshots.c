/* Snapshots step by step (snapshot/snapshot.h), and with messages in random order. */
#include "ring/map_change.h"
#include "snapshot_world.h"
#include "wire/wire.h"

/* ---- content ---- */

/* Gives the first node its next map, from which on the clock of a new member counts. */
static void end_the_join(void) {
    dkv_cluster_map *filling;
    dkv_buf bytes = {0};
    CHECK(!dkv_map_advance(dkv_node_map(nodes[0].node), &filling));
    CHECK(!dkv_wire_put_map(&bytes, filling));
    dkv_message message = {.kind = DKV_MSG_MAP, .map = dkv_buf_slice(&bytes)};
    step(0, (dkv_event){.kind = DKV_EVENT_MESSAGE, .message = {0, &message}});
    dkv_buf_free(&bytes);
    dkv_cluster_map_del(filling);
    ADVANCE_UNTIL(dkv_node_map(nodes[0].node)->move == DKV_MOVE_FILLS);
}

static void a_snapshot_shows_its_moment(void) {
    prepare();
    put_all("changed", "old");
    put_all("deleted", "old");
    moment m = take(B);
    CHECK(witnesses(m) == 7);
    put_all("changed", "new");
    put_all("created", "new");
    CHECK(number(command(C, "DEL deleted")) == 1);
    for (int i = 0; i < 3; i++) {
        CHECK(shows(i, &m, "changed", "old") && shows(i, &m, "deleted", "old"));
        CHECK(shows(i, &m, "created", NULL));
        CHECK(!list(i, &m, "c") && n_keys == 1 && !strcmp(last_value, "old"));
    }
    teardown();
}

static void five_nodes_list_each_key_once_also_without_one(void) {
    choose_plant();
    setup(5, 3);
    advance(1000);
    take_pages();
    put_many("k", 300);
    moment m = take(1);
    put_many("k1", 300);
    CHECK(!list(0, &m, "") && n_keys == 300);
    CHECK(!act(4, &m, DKV_SNAPSHOT_END));
    CHECK(!list(4, &m, "k") && n_keys == 300);
    CHECK(!act(3, &m, DKV_SNAPSHOT_END) && list(0, &m, "") == DKV_ERR_PRECONDITION);
    kill(3);
    CHECK(witnesses(take(0)) == 31 - bit(3));
    kill(4);
    CHECK(await(begin_taking(0))->err == DKV_ERR_UNAVAILABLE);
    teardown();
}

static void keys_expire_by_the_time_of_the_snapshot(void) {
    prepare();
    CHECK(!await(command(H, "SET brief 1 PX 50"))->err);
    CHECK(!await(command(H, "SET longer 2 PX 500"))->err);
    advance(100);
    moment m = take(H);
    advance(1000);
    CHECK(shows(B, &m, "brief", NULL) && shows(B, &m, "longer", "2"));
    teardown();
}

/* The second member is joining, and does not run. So the first one alone is a majority. */
static void no_snapshot_has_a_time_that_is_a_guess(void) {
    dkv_cluster_map *wanted;
    choose_plant();
    setup(1, 1);
    take_pages();
    CHECK(!await(command(0, "SET living 1 PX 60000"))->err);
    CHECK(!dkv_cluster_map_clone(map, &wanted));
    wanted->epoch++;
    CHECK(!dkv_cluster_map_add(wanted, &(dkv_member){.id = "n2"}));
    step(0, (dkv_event){.kind = DKV_EVENT_CHANGE, .change = {++n_asked, wanted}});
    dkv_cluster_map_del(wanted);
    ADVANCE_UNTIL(dkv_node_map(nodes[0].node)->n_members == 2);
    end_the_join();
    nodes[0].skew_ms = 3600000;
    advance(1000);
    const answer *taking = await(begin_taking(0));
    CHECK(taking->err || shows(0, &taken, "living", "1"));
    CHECK(taking->err == DKV_ERR_UNAVAILABLE && strstr(last_detail, "what time it is"));
    teardown();
}

static void a_database_that_is_emptied_in_the_hold_is_named(void) {
    dkv_request request = {
        .op = DKV_OP_PUT, .level = DKV_LEVEL_ALL, .database = 3, .key = dkv_slice_of("x")};
    prepare();
    CHECK(!await(ask(H, &request))->err);
    park_all_to(H, DKV_MSG_CUT_REPLY, true);
    const answer *taking = begin_taking(H);
    request.op = DKV_OP_DELETE;
    ask(H, &request);
    flow();
    for (int i = 0; i < 3; i++) CHECK(!dkv_store_values(store_of(i), 3));
    go_on();
    moment m = result_of(taking);
    CHECK(dkv_le32(m.bytes + HEAD - 4) == (1u << 0 | 1u << 3));
    teardown();
}

static void the_pages_of_a_deleted_collection_stay(void) {
    leaf_bytes = 8;
    sweep_ms = 50;
    prepare();
    leaf_bytes = sweep_ms = 0;
    for (unsigned i = 0; i < 20; i++) number(command(H, "RPUSH queue one two three"));
    moment m = take(H);
    CHECK(!look_up(B, &m, "queue") && n_keys == 1);
    size_t len = last_record.value.len;
    CHECK(number(command(H, "DEL queue")) == 1);
    dkv_store_stats stats;
    ADVANCE_UNTIL((dkv_store_stats_get(store_of(B), &stats), stats.swept_pages && !stats.pages));
    advance(1000);
    CHECK(!act(C, &m, DKV_SNAPSHOT_END)); /* so it must fetch the pages */
    for (int i = 0; i < 3; i++) {
        CHECK(!look_up(i, &m, "queue") && last_record.type == DKV_TYPE_LIST);
        CHECK(last_record.value.len == len && len > 60 * 3);
    }
    teardown();
}

static void a_write_that_one_witness_has_counts(void) {
    prepare();
    write_without_home();
    kill(C);
    moment m = take(H);
    CHECK(!holds(H, "x") && shows(H, &m, "x", "confirmed"));
    CHECK(!list(H, &m, "x") && n_keys == 1);
    teardown();
}

static void a_witness_that_has_lost_its_disk_does_not_count(void) {
    prepare();
    write_without_home();
    park_all_to(C, DKV_MSG_APPLY, true);
    replace_disk(C);
    advance(1100);
    moment m = take(H);
    CHECK(witnesses(m) == 7 && !holds(H, "x") && !holds(C, "x"));
    CHECK(shows(H, &m, "x", "confirmed"));
    CHECK(!act(B, &m, DKV_SNAPSHOT_END) && look_up(H, &m, "x") == DKV_ERR_PRECONDITION);
    teardown();
}

/* ---- holding ---- */

static void no_write_is_confirmed_while_nodes_hold(void) {
    prepare();
    park(H, C, DKV_MSG_CUT, true);
    const answer *taking = begin_taking(H);
    const answer *plain = put(C, "x", "1", DKV_LEVEL_QUORUM), *offered = command(H, "INCR y");
    advance(DKV_HOLD_WAIT_MS - 5);
    CHECK(!plain->times && !offered->times && !taking->times);
    advance(10);
    CHECK(plain->times && offered->times && taking->times);
    moment m = result_of(taking);
    CHECK(shows(H, &m, "x", NULL) && shows(H, &m, "y", NULL));
    teardown();
}

static void a_node_that_answers_late_is_no_witness(void) {
    prepare();
    park(H, C, DKV_MSG_CUT, true);
    const answer *taking = begin_taking(H);
    advance(DKV_HOLD_WAIT_MS + 5);
    go_on();
    moment m = result_of(taking);
    CHECK(witnesses(m) == (bit(H) | bit(B)) && act(C, &m, DKV_SNAPSHOT_RENEW));
    teardown();
}

static void a_node_whose_hold_has_lapsed_is_no_witness(void) {
    prepare();
    park(C, H, DKV_MSG_CUT_REPLY, true);
    const answer *taking = begin_taking(H);
    park(C, H, DKV_MSG_CUT_REPLY, false);
    park(H, B, DKV_MSG_CUT, true);
    hop();
    advance(DKV_HOLD_MS + 5);
    CHECK(put(H, "x", "1", DKV_LEVEL_ALL)->times);
    go_on();
    CHECK(witnesses(result_of(taking)) == (bit(H) | bit(C)));
    teardown();
}

/* The copy of HOLD arrives after the hold has lapsed, and before RELEASE. */
static void a_node_holds_only_once_for_a_snapshot(void) {
    prepare();
    park(H, B, DKV_MSG_CUT, true);
    const answer *taking = begin_taking(H);
    CHECK(n_parked == 1);
    item again = copy_of(parked[0]);
    hop();
    advance(DKV_HOLD_MS + 5);
    push(again);
    go_on();
    CHECK(witnesses(result_of(taking)) == (bit(H) | bit(C)));
    teardown();
}

static void writes_go_on_if_the_starter_dies(void) {
    prepare();
    park_all_to(H, DKV_MSG_CUT_REPLY, true);
    begin_taking(H);
    kill(H);
    const answer *a = put(B, "x", "1", DKV_LEVEL_QUORUM);
    CHECK(!a->times);
    advance(DKV_HOLD_MS + 5);
    CHECK(a->times && !a->err);
    teardown();
}

static void a_starter_tries_again_with_more_time(void) {
    prepare();
    park_everywhere(DKV_MSG_CUT_REPLY, true);
    const answer *taking = begin_taking(H);
    for (unsigned i = 0; i < 40 && !taking->times; i++) {
        advance(5);
        if (n_parked) advance(DKV_HOLD_WAIT_MS + 5);
        hop();
    }
    CHECK(witnesses(result_of(taking)) == 7);
    teardown();
}

static void a_node_that_stops_while_it_holds_loses_nothing(void) {
    prepare();
    park_all_to(H, DKV_MSG_CUT_REPLY, true);
    begin_taking(H);
    put(B, "x", "1", DKV_LEVEL_ONE);
    CHECK(!dkv_node_close(nodes[B].node, dkv_sim_disk_run, nodes[B].disk));
    kill(B);
    start(B);
    CHECK(holds(B, "x"));
    teardown();
}

/* ---- ends ---- */

static void a_snapshot_ends_without_renewals(void) {
    prepare();
    moment m = take(H);
    advance(DKV_SNAPSHOT_KEEP_MS / 2);
    CHECK(!act(B, &m, DKV_SNAPSHOT_RENEW));
    advance(DKV_SNAPSHOT_KEEP_MS / 2 + 5);
    CHECK(!act(B, &m, DKV_SNAPSHOT_RENEW) && act(H, &m, DKV_SNAPSHOT_RENEW));
    CHECK(look_up(B, &m, "x") == DKV_ERR_PRECONDITION);
    teardown();
}

static void a_snapshot_ends_with_a_new_map(void) {
    dkv_cluster_map *wanted;
    prepare();
    moment m = take(H);
    CHECK(!dkv_cluster_map_clone(map, &wanted));
    wanted->epoch++;
    wanted->replication = 2;
    step(H, (dkv_event){.kind = DKV_EVENT_CHANGE, .change = {++n_asked, wanted}});
    dkv_cluster_map_del(wanted);
    ADVANCE_UNTIL(dkv_node_map(nodes[B].node)->epoch > map->epoch);
    CHECK(act(B, &m, DKV_SNAPSHOT_RENEW) && look_up(B, &m, "x") == DKV_ERR_PRECONDITION);
    teardown();
}

static void the_last_snapshot_is_for_admins(void) {
    dkv_snapshot_request admins = {.action = DKV_SNAPSHOT_TAKE, .is_admin = true};
    prepare();
    moment first = take(H);
    take(B);
    take(C);
    CHECK(await(begin_taking(H))->err == DKV_ERR_BUSY);
    CHECK(!await(send(H, NULL, admins))->err && await(send(B, NULL, admins))->err == DKV_ERR_BUSY);
    for (int i = 0; i < 3; i++) CHECK(!act(i, &first, DKV_SNAPSHOT_END));
    CHECK(!await(send(B, NULL, admins))->err);
    teardown();
}

static void bad_requests_are_refused(void) {
    prepare();
    moment m = take(H), none = {0};
    CHECK(act(H, NULL, DKV_SNAPSHOT_LIST) == DKV_ERR_INVALID && act(H, &m, 99) == DKV_ERR_INVALID);
    CHECK(look_up(H, &m, "") == DKV_ERR_INVALID && look_up(H, &none, "x") == DKV_ERR_PRECONDITION);
    dkv_snapshot_request decision = {
        .action = DKV_SNAPSHOT_GET, .database = DKV_DATABASE_RESERVED, .key = dkv_slice_of("d")};
    CHECK(await(send(H, &m, decision))->err == DKV_ERR_INVALID);
    CHECK(act(H, &m, DKV_SNAPSHOT_SHARES) == DKV_ERR_PRECONDITION);
    CHECK(strstr(last_detail, "continuous backups need feature level 5"));
    m.bytes[HEAD] = 0xF8;
    CHECK(look_up(H, &m, "x") == DKV_ERR_PRECONDITION);
    teardown();
}

/* ---- transactions ---- */

static void a_commit_changes_only_the_keys_that_have_its_lock(void) {
    uint8_t key[DKV_DECISION_KEY_BYTES];
    dkv_buf changes = {0};
    dkv_state two = {.is_present = true, .bytes = dkv_slice_of("2")};
    const dkv_key_change all[] = {{0, dkv_slice_of("a0"), two},
                                  {0, dkv_slice_of("a1"), two},
                                  {0, dkv_slice_of("a2"), {.is_present = true, .is_staged = true}},
                                  {0, dkv_slice_of("a-deleted"), {0}}};
    prepare();
    dkv_version id = {dkv_hlc_of_ms(wall_ms(H)), 9};
    for (size_t i = 0; i < 4; i++) CHECK(!dkv_key_changes_add(&changes, &all[i]));
    dkv_decision_key(id, key);
    store_everywhere(DKV_DATABASE_RESERVED, (dkv_slice){key, sizeof key}, DKV_TYPE_COMMIT,
                     dkv_buf_slice(&changes));
    dkv_buf_free(&changes);
    lock_everywhere("a0", id, false);
    put_all("a1", "5");
    lock_everywhere("a2", id, true);
    lock_everywhere("a3", id, false); /* it was only read */
    lock_everywhere("a-deleted", id, false);
    moment m = take(H);
    CHECK(!list(B, &m, "a") && n_keys == 4);
    CHECK(balances[0] == 2 && balances[1] == 5 && balances[2] == 3 && balances[3] == 1);
    teardown();
}

static void a_commit_after_the_moment_does_not_count(void) {
    dkv_version id = prepare_lock();
    moment m = take(H);
    for (int i = 0; i < 3; i++) decide_at(i, id, true);
    for (int i = 0; i < 3; i++) CHECK(shows(i, &m, "a0", "1"));
    m = take(H);
    CHECK(shows(B, &m, "a0", "2"));
    teardown();
}

static void a_commit_that_has_lost_does_not_count(void) {
    dkv_version id = prepare_lock();
    for (int i = 0; i < 3; i++) decide_at(i, id, i == C);
    moment m = take(H);
    for (int i = 0; i < 3; i++) CHECK(shows(i, &m, "a0", "1"));
    teardown();
}

/* The absent replica may have confirmed it too. */
static void a_commit_that_one_of_two_witnesses_has_counts(void) {
    dkv_version id = prepare_lock();
    kill(C);
    advance(100);
    decide_at(B, id, true);
    moment m = take(H);
    CHECK(shows(H, &m, "a0", "2"));
    teardown();
}

static void no_decision_is_guessed_without_a_witness(void) {
    decide_at(H, prepare_lock(), true);
    moment m = take(H);
    CHECK(shows(B, &m, "a0", "1"));
    CHECK(!act(C, &m, DKV_SNAPSHOT_END) && look_up(B, &m, "a0") == DKV_ERR_PRECONDITION);
    teardown();
}

#define TRANSFERS 6u

static dkv_rand dice;
static const answer *transfers[TRANSFERS];
static unsigned n_transfers;

static unsigned below(unsigned n) {
    return (unsigned)dkv_rand_below(&dice, n);
}

/* Transfer i moves 2^i between two accounts, and adds this to the last one. */
static void begin_transfer(void) {
    char text[64];
    unsigned from = below(ACCOUNTS), to = (from + 1 + below(ACCOUNTS - 1)) % ACCOUNTS;
    unsigned amount = 1u << n_transfers;
    snprintf(text, sizeof text, "DECRBY a%u %u;INCRBY a%u %u;INCRBY a%u %u", from, amount, to,
             amount, ACCOUNTS, amount);
    transfers[n_transfers++] = transact((int)below(3), text);
}

/* Delivers the oldest message in one direction of a link. Messages to `slow` rarely arrive. */
static void deliver_one(int slow) {
    int first = 0;
    if (n_parked) {
        item chosen = parked[below((unsigned)n_parked)];
        while (parked[first].link != chosen.link || parked[first].to_opener != chosen.to_opener)
            first++;
        if (end_of(&chosen) != slow || !below(8)) push(unpark(first));
    }
    now_ns += below(4) ? 1 : 1000000;
    settle();
}

static void stir(int slow) {
    if (n_transfers < TRANSFERS && !below(16)) begin_transfer();
    if (!below(16)) nodes[below(3)].slow_disk = !below(3);
    deliver_one(slow);
}

/* `confirmed`, `begun`: masks of transfers. */
static void check_balances(unsigned confirmed, unsigned begun) {
    int64_t sum = 0;
    for (unsigned i = 0; i < ACCOUNTS; i++) sum += balances[i];
    CHECK(sum == 0);
    CHECK(!(confirmed & ~balances[ACCOUNTS]) && !(balances[ACCOUNTS] & ~(int64_t)begun));
}

/* Returns whether all accounts could be read, although a witness ends the snapshot meanwhile. */
static bool get_balances(const moment *m) {
    unsigned ends_at = below(ACCOUNTS + 1);
    for (unsigned i = 0; i <= ACCOUNTS; i++) {
        char key[] = {'a', (char)('0' + i), 0};
        if (i == ends_at) act((int)below(3), m, DKV_SNAPSHOT_END);
        int err = look_up((int)below(3), m, key);
        CHECK(!err || (err == DKV_ERR_PRECONDITION && i >= ends_at));
        if (err) return false;
    }
    return true;
}

static bool snapshot_among_transfers(void) {
    int slow = (int)below(4), starter = (int)below(3), absent = (int)below(5);
    unsigned confirmed = 0;
    hold_all();
    n_transfers = 0;
    begin_transfer();
    for (unsigned steps = below(200); steps > 0; steps--) stir(slow);
    for (unsigned i = 0; i < n_transfers; i++) {
        if (transfers[i]->times && !transfers[i]->err) confirmed |= 1u << i;
    }
    bool is_quick = below(2); /* its messages overtake all others */
    for (int i = 0; is_quick && i < 3; i++) {
        park(starter, i, DKV_MSG_CUT, i == absent);
        park(i, starter, DKV_MSG_CUT_REPLY, false);
    }
    const answer *taking = begin_taking(starter);
    if (is_quick) advance(DKV_HOLD_WAIT_MS + 5);
    while (!taking->times) stir(slow);
    moment m = taken;
    unsigned begun = (1u << n_transfers) - 1;
    for (int i = 0; i < 3; i++) nodes[i].slow_disk = false;
    go_on();
    for (unsigned i = 0; i < n_transfers; i++) await(transfers[i]);
    if (taking->err) return false;
    CHECK(!list((int)below(3), &m, "a") && n_keys == ACCOUNTS + 1);
    check_balances(confirmed, begun);
    if (get_balances(&m)) check_balances(confirmed, begun);
    for (int i = 0; i < 3; i++) act(i, &m, DKV_SNAPSHOT_END);
    return true;
}

static void transfers_are_whole_in_any_order_of_messages(void) {
    uint64_t checked = 0;
    for (uint64_t run = 0; run < check_runs; run++) {
        dice.state = check_seed * 1000003 + run;
        prepare();
        CHECK(!await(transact(H, "MSET a0 0 a1 0 a2 0;SET a3 0"))->err);
        warm_up();
        checked += snapshot_among_transfers();
        teardown();
    }
    CHECK(checked >= check_runs / 2);
}

static const check_test tests[] = {
    CHECK_TEST(a_snapshot_shows_its_moment),
    CHECK_TEST(five_nodes_list_each_key_once_also_without_one),
    CHECK_TEST(keys_expire_by_the_time_of_the_snapshot),
    CHECK_TEST(no_snapshot_has_a_time_that_is_a_guess),
    CHECK_TEST(a_database_that_is_emptied_in_the_hold_is_named),
    CHECK_TEST(the_pages_of_a_deleted_collection_stay),
    CHECK_TEST(a_write_that_one_witness_has_counts),
    CHECK_TEST(a_witness_that_has_lost_its_disk_does_not_count),
    CHECK_TEST(no_write_is_confirmed_while_nodes_hold),
    CHECK_TEST(a_node_that_answers_late_is_no_witness),
    CHECK_TEST(a_node_whose_hold_has_lapsed_is_no_witness),
    CHECK_TEST(a_node_holds_only_once_for_a_snapshot),
    CHECK_TEST(writes_go_on_if_the_starter_dies),
    CHECK_TEST(a_starter_tries_again_with_more_time),
    CHECK_TEST(a_node_that_stops_while_it_holds_loses_nothing),
    CHECK_TEST(a_snapshot_ends_without_renewals),
    CHECK_TEST(a_snapshot_ends_with_a_new_map),
    CHECK_TEST(the_last_snapshot_is_for_admins),
    CHECK_TEST(bad_requests_are_refused),
    CHECK_TEST(a_commit_changes_only_the_keys_that_have_its_lock),
    CHECK_TEST(a_commit_after_the_moment_does_not_count),
    CHECK_TEST(a_commit_that_has_lost_does_not_count),
    CHECK_TEST(a_commit_that_one_of_two_witnesses_has_counts),
    CHECK_TEST(no_decision_is_guessed_without_a_witness),
    CHECK_SLOW_TEST(transfers_are_whole_in_any_order_of_messages),
};

CHECK_MAIN(tests)

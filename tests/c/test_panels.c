/* Races while a key moves, step by step (coordinator/outcome/panel.h). n1, n2 and n3 hand all keys
 * to n4, n5 and n6. The test tells each node the next map, because votes never arrive. */
#define FEATURE_LEVEL 7
#define NODES_MAX 6
#include "coordinator/internal.h"
#include "coordinator/round/round.h"
#include "ring/map_change.h"
#include "round_world.h"
#include "store/replaced.h"

enum { E = 3, F, G, EVERYBODY = 63 }; /* the new nodes. E has the client */

static dkv_cluster_map *step_map; /* the latest one */

static void stop_maps(void) {
    park_everywhere(DKV_MSG_VOTE, true);
    park_everywhere(DKV_MSG_MAP, true);
}

/* Like go_on, but maps and votes stay lost. */
static void resume(void) {
    dkv_message lost;
    while (take_parked(DKV_MSG_VOTE, &lost) || take_parked(DKV_MSG_MAP, &lost)) continue;
    memset(parks, 0, sizeof parks);
    stop_maps();
    hop();
}

/* The nodes in the mask adopt the latest map. */
static void tell(unsigned mask) {
    dkv_buf encoded = {0};
    CHECK(!dkv_wire_put_map(&encoded, step_map));
    for (int i = 0; i < n_nodes; i++) {
        dkv_moment at = {.now_ns = now_ns, .wall_ms = wall_ms(i), .effects = &nodes[i].effects};
        if (mask >> i & 1) dkv_change_adopt(nodes[i].node, &at, dkv_buf_slice(&encoded));
    }
    dkv_buf_free(&encoded);
    flow();
}

static void start_in_step(int i) {
    dkv_cluster_map *first = map;
    map = step_map;
    start(i);
    map = first;
}

static bool are_ready(void) {
    bool copies = step_map->move == DKV_MOVE_FILLS || step_map->move == DKV_MOVE_LEAVES;
    for (int i = 0; i < n_nodes; i++) {
        if (!dkv_change_is_ready(nodes[i].node) || (copies && !nodes[i].node->change.has_settled))
            return false;
    }
    return true;
}

/* If all nodes get ready within a second, those in the mask adopt the next map. */
static bool take_step(unsigned mask) {
    dkv_cluster_map *next;
    for (unsigned ms = 0; !are_ready(); ms += 5) {
        if (ms == 1000) return false;
        advance(5);
    }
    CHECK(!dkv_map_advance(step_map, &next));
    dkv_cluster_map_del(step_map);
    step_map = next;
    tell(mask);
    return true;
}

static void go_as_far_as_possible(void) {
    while (step_map->move < DKV_MOVE_ENDS && take_step(EVERYBODY)) continue;
}

/* Ends in the step JOINS, with all links open. */
static void begin_change(void) {
    dkv_cluster_map *wanted;
    begin();
    CHECK(!dkv_cluster_map_clone(dkv_node_map(nodes[0].node), &wanted));
    wanted->epoch++;
    for (int i = 0; i < 3; i++) {
        char id[] = {'n', (char)('1' + E + i), 0};
        CHECK(!dkv_cluster_map_add(wanted, &(dkv_member){.id = id}));
        CHECK(!dkv_cluster_map_remove(wanted, map->members[i].id));
    }
    CHECK(!dkv_map_begin(dkv_node_map(nodes[0].node), wanted, &step_map));
    dkv_cluster_map_del(wanted);
    step_map->feature_level = FEATURE_LEVEL;
    for (int i = E; i <= G; i++) {
        nodes[i] = (node){.index = i, .effects = nodes[0].effects};
        nodes[i].effects.user = &nodes[i];
        CHECK(!dkv_sim_disk_new(check_seed, &nodes[i].disk));
        start_in_step(i);
    }
    n_nodes = NODES_MAX;
    stop_maps();
    tell(EVERYBODY);
    meet();
    advance(200);
    find_homes("x");
}

static void end_change(void) {
    teardown();
    dkv_cluster_map_del(step_map);
}

static const dkv_request redis_command = {
    DKV_OP_COMMAND, DKV_LEVEL_QUORUM, .local.wait_ms = DKV_REDIS_WAIT_MS, .local.waits_long = true};

/* An ordinary write replaces the round on all replicas that `home` knows. */
static void hide_round(int home) {
    dkv_replicas replicas;
    advance(5);
    dkv_placement_find(nodes[home].node->placement, hash_of("x").token, &replicas);
    for (unsigned i = 0; i < replicas.n; i++)
        plant(replicas.list[i], "x", "100", dkv_hlc_of_ms(wall_ms(home)));
    advance(5);
}

/* The INCR of `entry` is applied at H, and an ordinary write replaces it. Its reply is lost. The
 * trace has begun, but gets no answers until `resume`. */
static const answer *lose_hidden_increment(int entry) {
    dkv_message lost;
    park(H, entry, DKV_MSG_FORWARD_REPLY, true);
    park_everywhere(DKV_MSG_TRACE, true);
    const answer *a = send_with(entry, "INCR x", redis_command);
    while (!take_parked(DKV_MSG_FORWARD_REPLY, &lost)) {
        CHECK(!a->times);
        advance(5);
    }
    CHECK(!lost.forward_reply.err);
    hide_round(H);
    park(H, entry, DKV_MSG_FORWARD_REPLY, false);
    break_link(entry, H);
    advance(50);
    CHECK(!a->times);
    return a;
}

static void check_applied_once(const answer *a) {
    resume();
    CHECK(number(a) == 1 && finds(F, "x", "100"));
}

/* The new replicas have started a moment ago, and have nothing yet. */
static void a_race_is_resolved_while_the_new_replicas_fill(void) {
    begin_change();
    stop_repairs();
    CHECK(take_step(EVERYBODY));
    const answer *a = lose_hidden_increment(E);
    park_everywhere(DKV_MSG_TRACE, false);
    CHECK(number(a) == 1 && !dkv_trust_in_sync(&nodes[F].node->trust));
    check_applied_once(a);
    end_change();
}

/* Otherwise a poll that counts the new replicas could find another path. */
static void polls_agree_in_both_sets(void) {
    begin_change();
    stop_repairs();
    CHECK(take_step(EVERYBODY));
    const answer *a = lose_hidden_increment(E);
    for (int i = 0; i <= E; i++) park_all_to(i, DKV_MSG_TRACE, false);
    advance(1500);
    CHECK(!a->times && nodes[H].node->replica->coordinator->recall.votes.len);
    check_applied_once(a);
    end_change();
}

/* The new replicas have never had the round, and would deny it. */
static void a_change_waits_for_a_trace(void) {
    begin_change();
    const answer *a = lose_hidden_increment(E);
    go_as_far_as_possible();
    check_applied_once(a);
    go_as_far_as_possible();
    CHECK(step_map->move == DKV_MOVE_ENDS);
    end_change();
}

/* The try begins in FILLS, but its coordinator has not heard of that step. */
static void the_former_replicas_count_until_leaves_settles(void) {
    begin_change();
    CHECK(take_step(bit(E)));
    const answer *a = lose_hidden_increment(E);
    tell(EVERYBODY);
    go_as_far_as_possible();
    CHECK(step_map->move == DKV_MOVE_LEAVES);
    check_applied_once(a);
    end_change();
}

/* The try begins in LEAVES, but its coordinator no longer writes to the former replicas. */
static void the_new_replicas_count_once_leaves_has_settled(void) {
    begin_change();
    CHECK(take_step(EVERYBODY) && take_step(EVERYBODY));
    find_homes("x");
    CHECK(H >= E);
    CHECK(take_step(EVERYBODY & ~bit(0)));
    const answer *a = lose_hidden_increment(0);
    check_applied_once(a);
    end_change();
}

/* The client has sent its INCR to H, and asks E for the outcome after the move. */
static const answer *ask_after_move(bool is_hidden) {
    begin_change();
    dkv_request asked = {DKV_OP_COMMAND, .ticket = {dkv_hlc_of_ms(wall_ms(H)), 77}};
    CHECK(number(send_with(H, "INCR x", asked)) == 1);
    if (is_hidden) hide_round(H);
    resume();
    go_as_far_as_possible();
    CHECK(step_map->move == DKV_MOVE_ENDS);
    asked.is_repeated = true;
    return await(send_with(E, "INCR x", asked));
}

static void a_late_trace_asks_the_former_replicas(void) {
    CHECK(number(ask_after_move(false)) == 1);
    end_change();
}

static void the_new_replicas_do_not_deny_an_earlier_try(void) {
    CHECK(ask_after_move(true)->outcome == DKV_OUTCOME_UNKNOWN);
    end_change();
}

/* Traces of the former replicas' rounds may still be running, or the change may have gone on. */
static void a_node_that_starts_in_leaves_has_no_panel_yet(void) {
    dkv_trace_body trace = {.token = hash_of("x").token};
    dkv_replicas asked;
    begin_change();
    CHECK(take_step(EVERYBODY) && take_step(EVERYBODY));
    ADVANCE_UNTIL(are_ready());
    kill(G);
    start_in_step(G);
    CHECK(!dkv_panel_find(nodes[G].node->replica, &trace, true, &asked) && !asked.reads);
    ADVANCE_UNTIL(are_ready());
    CHECK(dkv_panel_find(nodes[G].node->replica, &trace, true, &asked) && asked.reads == 7);
    CHECK(asked.list[0] >= E && asked.others == 7 << 3);
    end_change();
}

static bool has_answered(int i, dkv_version round, dkv_version bound) {
    uint8_t question[DKV_TESTIMONY_BYTES], bytes[DKV_TESTIMONY_BYTES];
    dkv_trace_body asked = {hash_of("x").token, {1, 1}, round.hlc - 1, .from = bound};
    asked.receipt = dkv_testimony_write(&(dkv_testimony){.standing = DKV_VOUCHED}, question);
    return dkv_hidden_answer(nodes[i].node->replica, &asked, bytes).traced == DKV_TRACED_STORED;
}

static void a_new_member_is_silent_about_a_lost_store(void) {
    begin_change();
    CHECK(take_step(EVERYBODY) && take_step(EVERYBODY));
    dkv_version first = await(put(E, "x", "1", DKV_LEVEL_ALL))->version;
    advance(5);
    dkv_version next = await(put(E, "x", "2", DKV_LEVEL_ALL))->version;
    CHECK(has_answered(G, first, next));
    kill(G);
    wipe(G);
    start_in_step(G);
    ADVANCE_UNTIL(holds(G, "x") && nodes[G].node->replica->ready);
    CHECK(!has_answered(G, first, next));
    end_change();
}

/* Replicas that fill may lack a later write that the former ones have confirmed. */
static void only_replicas_that_reads_ask_prove_an_order(void) {
    dkv_round round = {.r = {.n = 6, .quotas = {{7, 3, 2}, {7 << 3, 3, 2}}}, .guarantors = 7 << 3};
    choose_plant();
    CHECK(!dkv_round_is_ordered(&round, 0));
    round.guarantors = 2;
    CHECK(dkv_round_is_ordered(&round, 0) && !dkv_round_is_ordered(&round, E));
}

static void a_key_that_is_given_away_silences_no_other(void) {
    dkv_replaced replaced = {0};
    dkv_key_hash stays = {1, 5}, moves = {2, 5};
    dkv_version round = {10, DKV_BALLOT_ORIGIN | 1}, found;
    choose_plant();
    dkv_replaced_add(&replaced, stays, round);
    dkv_replaced_give_away(&replaced, moves, (dkv_version){20, 1});
    CHECK(dkv_replaced_latest(&replaced, stays, &(dkv_replaced_search){9, .before = {11, 1}},
                              &found));
    CHECK(!dkv_version_cmp(found, round));
    CHECK(dkv_replaced_find(&replaced, moves, (dkv_version){20, 1}) == DKV_HELD_UNKNOWN);
    dkv_replaced_free(&replaced);
}

static const check_test tests[] = {
    CHECK_TEST(a_race_is_resolved_while_the_new_replicas_fill),
    CHECK_TEST(polls_agree_in_both_sets),
    CHECK_TEST(a_change_waits_for_a_trace),
    CHECK_TEST(the_former_replicas_count_until_leaves_settles),
    CHECK_TEST(the_new_replicas_count_once_leaves_has_settled),
    CHECK_TEST(a_late_trace_asks_the_former_replicas),
    CHECK_TEST(the_new_replicas_do_not_deny_an_earlier_try),
    CHECK_TEST(a_node_that_starts_in_leaves_has_no_panel_yet),
    CHECK_TEST(a_new_member_is_silent_about_a_lost_store),
    CHECK_TEST(only_replicas_that_reads_ask_prove_an_order),
    CHECK_TEST(a_key_that_is_given_away_silences_no_other),
};

CHECK_MAIN(tests)

/* How one cluster map follows another (csrc/common/ring/map_change.h), and how tokens are chosen
 * (csrc/common/ring/balance.h). */
#include "ring/map_change.h"

#include "base/err.h"
#include "base/rand.h"
#include "check.h"
#include "ring/balance.h"
#include "ring/ring.h"

static dkv_cluster_map *new_map(unsigned n, uint8_t replication) {
    dkv_cluster_map *map;
    CHECK(dkv_cluster_map_new("test", replication, &map) == DKV_OK);
    for (unsigned i = 1; i <= n; i++) {
        char id[8];
        snprintf(id, sizeof id, "n%u", i);
        CHECK(dkv_cluster_map_add(map, &(dkv_member){.id = id}) == DKV_OK);
    }
    return map;
}

/* A copy with one member more, or without one. */
static dkv_cluster_map *edited(const dkv_cluster_map *map, const char *adds, const char *removes) {
    dkv_cluster_map *wanted, *to;
    CHECK(dkv_cluster_map_clone(map, &wanted) == DKV_OK);
    CHECK(dkv_cluster_map_clone(map, &to) == DKV_OK);
    if (adds) CHECK(dkv_cluster_map_add(wanted, &(dkv_member){.id = (char *)adds}) == DKV_OK);
    if (removes) CHECK(dkv_cluster_map_remove(wanted, removes) == DKV_OK);
    CHECK(dkv_map_edit(to, wanted) == DKV_OK);
    dkv_cluster_map_del(wanted);
    return to;
}

static void replace(dkv_cluster_map **map, dkv_cluster_map *next) {
    dkv_cluster_map_del(*map);
    *map = next;
}

static dkv_cluster_map *begun(const dkv_cluster_map *map, const char *adds, const char *removes) {
    dkv_cluster_map *to = edited(map, adds, removes), *first;
    DKV_EACH_MEMBER(m, to) {
        if (to->members[m].leaves) CHECK(!dkv_cluster_map_remove(to, to->members[m].id));
    }
    CHECK(dkv_map_begin(map, to, &first) == DKV_OK);
    CHECK(first->epoch == map->epoch + 1 && first->former->n_members == map->n_members);
    dkv_cluster_map_del(to);
    return first;
}

static void advance(dkv_cluster_map **map) {
    dkv_cluster_map *next;
    CHECK(dkv_map_advance(*map, &next) == DKV_OK && next->epoch == (*map)->epoch + 1);
    replace(map, next);
}

static void members_keep_their_numbers(void) {
    dkv_cluster_map *map = new_map(3, 3);
    replace(&map, begun(map, "a", NULL));
    CHECK(map->move == DKV_MOVE_JOINS && dkv_cluster_map_find(map, "a") == 3);
    CHECK(dkv_map_is_voter(map, 0) && !dkv_map_is_voter(map, 3));
    advance(&map);
    CHECK(map->move == DKV_MOVE_FILLS && !dkv_map_is_voter(map, 3));
    advance(&map);
    CHECK(map->move == DKV_MOVE_LEAVES && dkv_map_is_voter(map, 3));
    advance(&map);
    CHECK(map->move == DKV_MOVE_NONE && !map->former && map->n_members == 4);

    replace(&map, begun(map, NULL, "n1"));
    CHECK(map->move == DKV_MOVE_FILLS && map->members[0].leaves && dkv_map_is_voter(map, 0));
    advance(&map);
    CHECK(map->move == DKV_MOVE_LEAVES && !dkv_map_is_voter(map, 0));
    advance(&map);
    CHECK(map->move == DKV_MOVE_ENDS && map->members[0].id);
    advance(&map);
    CHECK(map->move == DKV_MOVE_NONE && !map->members[0].id && map->n_members == 3);
    CHECK(dkv_cluster_map_find(map, "n2") == 1 && dkv_cluster_map_find(map, "a") == 3);
    dkv_cluster_map_del(map);
}

/* Until the former replicas miss writes, a change can be cancelled, and the map becomes the former
 * one again. */
static void cancelled_change_ends_with_the_former_members(void) {
    for (unsigned steps = 0; steps < 3; steps++) {
        dkv_cluster_map *map = new_map(3, 2), *back;
        replace(&map, begun(map, "n9", "n2"));
        for (unsigned i = 0; i < steps; i++) advance(&map);
        CHECK(dkv_map_cancel(map, &back) == DKV_OK && back->epoch == map->epoch + 1);
        replace(&map, back);
        for (unsigned i = 0; map->move != DKV_MOVE_NONE; i++) {
            CHECK(i < 4);
            advance(&map);
        }
        CHECK(map->n_members == 3 && dkv_cluster_map_find(map, "n9") < 0);
        CHECK(dkv_cluster_map_find(map, "n2") == 1 && !map->members[1].leaves);
        CHECK(dkv_map_cancel(map, &back) == DKV_ERR_PRECONDITION);
        dkv_cluster_map_del(map);
    }
    dkv_cluster_map *map = new_map(3, 2), *back;
    replace(&map, begun(map, NULL, "n2"));
    while (map->move != DKV_MOVE_ENDS) advance(&map);
    CHECK(dkv_map_cancel(map, &back) == DKV_ERR_PRECONDITION);
    dkv_cluster_map_del(map);
}

/* A majority that could cancel the change can also go on. */
static void cancellation_keeps_the_voters(void) {
    for (uint8_t level = 3; level <= 4; level++) {
        dkv_cluster_map *map = new_map(3, 3), *back;
        map->feature_level = level;
        replace(&map, begun(map, "n9", "n1"));
        while (map->move != DKV_MOVE_LEAVES) advance(&map);
        CHECK(dkv_map_cancel(map, &back) == DKV_OK);
        for (uint16_t m = 1; m < 4; m++) {
            CHECK(dkv_map_is_voter(map, m) && dkv_map_is_voter(back, m));
        }
        CHECK(!dkv_map_is_voter(map, 0));
        CHECK(dkv_map_is_voter(back, 0) == (level == 3)); /* as the nodes of 0.3.0 count */
        dkv_cluster_map_del(back);
        dkv_cluster_map_del(map);
    }
}

static void second_change_waits_for_the_first(void) {
    dkv_cluster_map *map = new_map(3, 2), *out;
    replace(&map, begun(map, "n4", NULL));
    CHECK(dkv_map_begin(map, map, &out) == DKV_ERR_INVALID);
    dkv_cluster_map_del(map);
}

/* ---- recovery ---- */

/* The map after `map` when these members are lost. */
static dkv_cluster_map *recovered(const dkv_cluster_map *map, const char *ids) {
    dkv_cluster_map *wanted, *out;
    CHECK(dkv_cluster_map_clone(map, &wanted) == DKV_OK);
    DKV_EACH_MEMBER(m, wanted) {
        wanted->members[m].lost = strstr(ids, wanted->members[m].id) != NULL;
    }
    CHECK(dkv_map_recover(map, wanted, &out) == DKV_OK);
    dkv_cluster_map_del(wanted);
    return out;
}

static void recovery_leaves_the_lost_members_out(void) {
    dkv_cluster_map *map = new_map(5, 3), *back;
    replace(&map, recovered(map, "n1 n2 n4"));
    CHECK(map->epoch > DKV_RECOVERY && (uint32_t)map->epoch == 2 && map->replication == 2);
    CHECK(!dkv_map_is_voter(map, 0) && dkv_map_is_voter(map, 2) && dkv_map_is_voter(map, 4));
    CHECK(dkv_map_cancel(map, &back) == DKV_ERR_PRECONDITION);
    while (map->move != DKV_MOVE_NONE) advance(&map);
    CHECK(map->n_members == 2 && dkv_cluster_map_find(map, "n5") == 4 && !map->former);
    dkv_cluster_map_del(map);
}

/* Operators who agree make the same map. Otherwise the epochs differ. */
static void recoveries_from_one_map_have_different_epochs(void) {
    dkv_cluster_map *map = new_map(5, 3);
    dkv_cluster_map *first = recovered(map, "n1 n2 n3"), *same = recovered(map, "n1 n2 n3");
    dkv_cluster_map *other = recovered(map, "n1 n2 n4"), *next = recovered(first, "n4");
    CHECK(first->epoch == same->epoch);
    CHECK(dkv_cluster_map_digest(first) == dkv_cluster_map_digest(same));
    CHECK(first->epoch != other->epoch);
    CHECK(next->epoch > first->epoch && next->epoch > other->epoch);
    dkv_cluster_map *maps[] = {map, first, same, other, next};
    for (unsigned i = 0; i < 5; i++) dkv_cluster_map_del(maps[i]);
}

/* A change was replacing n1 by n6. Its nodes stay if they are needed, and no replicas are
 * forgotten before they have been compared. */
static void recovery_interrupts_a_change(void) {
    for (unsigned steps = 0; steps < 4; steps++) {
        dkv_cluster_map *map = new_map(5, 3);
        replace(&map, begun(map, "n6", "n1"));
        for (unsigned i = 0; i < steps; i++) advance(&map);
        bool reads_former = map->move < DKV_MOVE_LEAVES;
        replace(&map, recovered(map, "n2 n3 n4"));
        CHECK(map->replication == 3 && map->former->former && !map->former->former->former);
        CHECK((dkv_cluster_map_find(map->former, "n6") < 0) == reads_former);
        unsigned n_compared = 1;
        for (; map->move != DKV_MOVE_NONE; advance(&map)) {
            n_compared += map->move == DKV_MOVE_LEAVES;
        }
        CHECK(n_compared == 3 && map->n_members == 3 && dkv_cluster_map_find(map, "n1") == 0);
        dkv_cluster_map_del(map);
    }
}

/* ---- balance ---- */

/* How much more the fullest member holds than its fair share. */
static double worst_load(const dkv_cluster_map *map) {
    double fair[64], held[64] = {0}, worst = 0;
    dkv_ring *ring;
    CHECK(map->n_numbers <= 64 && dkv_balance_fair_shares(map, fair) == DKV_OK);
    CHECK(dkv_ring_new(map, &ring) == DKV_OK);
    uint32_t n = dkv_ring_intervals(ring);
    uint64_t before = dkv_ring_end(ring, n - 1);
    for (uint32_t i = 0; i < n; i++) {
        uint64_t end = dkv_ring_end(ring, i);
        for (unsigned k = 0; k < map->replication; k++) {
            held[dkv_ring_list(ring, i)[k]] += (double)(end - before) * 0x1p-64;
        }
        before = end;
    }
    dkv_ring_del(ring);
    DKV_EACH_MEMBER(m, map) {
        if (held[m] / fair[m] > worst) worst = held[m] / fair[m];
    }
    return worst;
}

/* The fraction of all copies that are on other members than before, relative to the minimum: what a
 * new member should hold. */
static double moved(const dkv_cluster_map *from, const dkv_cluster_map *to, uint16_t joins) {
    double fair[64], sum = 0;
    dkv_ring *old, *new;
    dkv_ring_change *changes;
    size_t n;
    CHECK(dkv_balance_fair_shares(to, fair) == DKV_OK);
    CHECK(dkv_ring_new(from, &old) == DKV_OK && dkv_ring_new(to, &new) == DKV_OK);
    CHECK(dkv_ring_diff(old, new, &changes, &n) == DKV_OK);
    for (size_t i = 0; i < n; i++) {
        unsigned arrivals = 0;
        for (unsigned k = 0; k < changes[i].n_after; k++) {
            bool is_old = false;
            for (unsigned j = 0; j < changes[i].n_before; j++) {
                is_old |= changes[i].before_list[j] == changes[i].after_list[k];
            }
            arrivals += !is_old;
        }
        sum += arrivals * (double)(changes[i].upto - changes[i].after) * 0x1p-64;
    }
    free(changes);
    dkv_ring_del(old);
    dkv_ring_del(new);
    return sum / fair[joins];
}

/* Nodes join one after the other: all stay close to their fair shares, and little moves. */
static void growing_cluster_stays_balanced(void) {
    dkv_cluster_map *map = new_map(3, 3);
    map->epoch = 2; /* members keep their numbers */
    for (unsigned i = 4; i <= 24; i++) {
        dkv_cluster_map *next;
        uint32_t n_tokens[64] = {0};
        char id[8];
        snprintf(id, sizeof id, "n%u", i);
        CHECK(dkv_cluster_map_clone(map, &next) == DKV_OK);
        CHECK(dkv_cluster_map_add(next, &(dkv_member){.id = id}) == DKV_OK);
        n_tokens[i - 1] = DKV_CHOSEN_TOKENS;
        CHECK(dkv_balance(next, n_tokens) == DKV_OK);
        CHECK(worst_load(next) <= 1.05);
        CHECK(moved(map, next, (uint16_t)(i - 1)) <= 1.05);
        replace(&map, next);
    }
    dkv_cluster_map_del(map);
}

static void fair_shares_respect_weights_and_zones(void) {
    dkv_cluster_map *map;
    double fair[4];
    CHECK(dkv_cluster_map_new("test", 2, &map) == DKV_OK);
    CHECK(!dkv_cluster_map_add(map, &(dkv_member){.id = "a", .zone = "x", .weight = 2}));
    CHECK(!dkv_cluster_map_add(map, &(dkv_member){.id = "b", .zone = "y", .weight = 1}));
    CHECK(!dkv_cluster_map_add(map, &(dkv_member){.id = "c", .zone = "y", .weight = 3}));
    CHECK(dkv_balance_fair_shares(map, fair) == DKV_OK);
    /* Zone x has one copy of every key, although it has only a third of the weight. */
    CHECK(fair[0] > 0.999 && fair[0] < 1.001);
    CHECK(fair[1] > 0.249 && fair[1] < 0.251 && fair[2] > 0.749 && fair[2] < 0.751);
    dkv_cluster_map_del(map);
}

static const check_test tests[] = {
    CHECK_TEST(members_keep_their_numbers),
    CHECK_TEST(cancelled_change_ends_with_the_former_members),
    CHECK_TEST(cancellation_keeps_the_voters),
    CHECK_TEST(second_change_waits_for_the_first),
    CHECK_TEST(recovery_leaves_the_lost_members_out),
    CHECK_TEST(recoveries_from_one_map_have_different_epochs),
    CHECK_TEST(recovery_interrupts_a_change),
    CHECK_SLOW_TEST(growing_cluster_stays_balanced),
    CHECK_TEST(fair_shares_respect_weights_and_zones),
};

CHECK_MAIN(tests)

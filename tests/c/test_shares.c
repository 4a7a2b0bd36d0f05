/* Compares shares (ring/shares.h) and placements (ring/placement.h) with the rings. */
#include "ring/map_change.h"
#include "ring/placement.h"

#include "base/err.h"
#include "base/rand.h"
#include "check.h"

/* A ring of `members` members with `tokens` tokens each. */
static dkv_ring *ring_of(uint16_t members, uint8_t replication, uint32_t tokens) {
    dkv_cluster_map *map;
    dkv_ring *ring;
    uint32_t indices[256];
    for (uint32_t i = 0; i < tokens; i++) indices[i] = i;
    CHECK(dkv_cluster_map_new("test", replication, &map) == DKV_OK);
    for (unsigned i = 0; i < members; i++) {
        char id[16];
        snprintf(id, sizeof id, "n%u", i);
        dkv_member member = {.id = id, .token_indices = indices, .n_token_indices = tokens};
        CHECK(dkv_cluster_map_add(map, &member) == DKV_OK);
    }
    CHECK(dkv_ring_new(map, &ring) == DKV_OK);
    dkv_cluster_map_del(map);
    return ring;
}

static bool is_listed(const uint16_t *list, unsigned n, uint16_t member) {
    bool listed = false;
    for (unsigned i = 0; i < n; i++) listed |= list[i] == member;
    return listed;
}

/* Shares are in ascending order, do not overlap, and have a preference list of the ring that
 * contains this member. */
static void check_form(const dkv_shares *shares, const dkv_ring *ring, uint16_t self) {
    for (uint32_t i = 0; i < shares->n; i++) {
        const dkv_share *share = &shares->all[i];
        CHECK(share->first <= share->last);
        CHECK(i == 0 || shares->all[i - 1].last < share->first);
        CHECK(share->n == dkv_ring_replication(ring) && !share->joins);
        CHECK(share->list == dkv_ring_replicas(ring, share->first));
        CHECK(share->list == dkv_ring_replicas(ring, share->last));
        int place = dkv_share_place(shares, i, self);
        CHECK(place >= 0 && share->list[place] == self);
    }
}

static void check_tokens(const dkv_shares *shares, const dkv_ring *ring, uint16_t self,
                         dkv_rand *rand, unsigned tokens) {
    for (unsigned i = 0; i < tokens; i++) {
        uint64_t token = dkv_rand_next(rand);
        if (i < 2) token = i ? UINT64_MAX : 0;
        const uint16_t *list = dkv_ring_replicas(ring, token);
        int64_t share = dkv_shares_find(shares, token);
        CHECK((share >= 0) == is_listed(list, dkv_ring_replication(ring), self));
        if (share < 0) continue;
        CHECK(shares->all[share].first <= token && token <= shares->all[share].last);
        CHECK(shares->all[share].list == list);
    }
}

/* Checks the shares of all members. Together they must cover the circle exactly N times, so their
 * lengths must add up to N times 2^64. */
static void check_ring(const dkv_ring *ring, dkv_rand *rand, unsigned tokens) {
    unsigned __int128 covered = 0;
    for (uint16_t self = 0; self < dkv_ring_map(ring)->n_members; self++) {
        dkv_shares shares;
        CHECK(dkv_shares_init(&shares, ring, NULL, self) == DKV_OK);
        check_form(&shares, ring, self);
        check_tokens(&shares, ring, self, rand, tokens);
        for (uint32_t i = 0; i < shares.n; i++) {
            covered += (unsigned __int128)(shares.all[i].last - shares.all[i].first) + 1;
        }
        dkv_shares_free(&shares);
    }
    CHECK(covered == (unsigned __int128)dkv_ring_replication(ring) << 64);
}

static void shares_cover_the_circle_n_times(void) {
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_rand rand = {check_seed + run};
        uint16_t members = (uint16_t)(1 + dkv_rand_below(&rand, 9));
        uint8_t most = (uint8_t)(members < DKV_REPLICATION_MAX ? members : DKV_REPLICATION_MAX);
        uint8_t replication = (uint8_t)(1 + dkv_rand_below(&rand, most));
        dkv_ring *ring = ring_of(members, replication, 1 + (uint32_t)dkv_rand_below(&rand, 20));
        check_ring(ring, &rand, 50);
        dkv_ring_del(ring);
    }
}

/* A single member replicates everything. The interval that wraps around zero becomes two shares
 * with the same list. */
static void interval_around_zero_is_two_shares(void) {
    dkv_ring *ring = ring_of(1, 1, 1);
    dkv_shares shares;
    uint64_t token = dkv_ring_end(ring, 0);
    CHECK(dkv_shares_init(&shares, ring, NULL, 0) == DKV_OK);
    CHECK(shares.n == 2 && shares.all[0].list == shares.all[1].list);
    CHECK(shares.all[0].first == 0 && shares.all[0].last == token);
    CHECK(shares.all[1].first == token + 1 && shares.all[1].last == UINT64_MAX);
    CHECK(dkv_shares_find(&shares, token) == 0 && dkv_shares_find(&shares, token + 1) == 1);
    dkv_shares_free(&shares);
    dkv_ring_del(ring);
}

static void a_thousand_members_cover_the_circle(void) {
    dkv_rand rand = {check_seed};
    dkv_ring *ring = ring_of(1000, 3, 16);
    check_ring(ring, &rand, 20);
    dkv_ring_del(ring);
}

/* Tokens that a member does not replicate are in none of its shares. Only members in the preference
 * list have a place in a share. */
static void tokens_of_other_members_are_in_no_share(void) {
    dkv_ring *ring = ring_of(4, 2, 8);
    dkv_shares shares;
    CHECK(dkv_shares_init(&shares, ring, NULL, 1) == DKV_OK);
    for (uint32_t i = 0; i < dkv_ring_intervals(ring); i++) {
        bool own = is_listed(dkv_ring_list(ring, i), 2, 1);
        CHECK((dkv_shares_find(&shares, dkv_ring_end(ring, i)) >= 0) == own);
    }
    for (uint32_t i = 0; i < shares.n; i++) {
        unsigned listed = 0;
        for (uint16_t member = 0; member < 4; member++) {
            listed += dkv_share_place(&shares, i, member) >= 0;
        }
        CHECK(listed == 2);
    }
    dkv_shares_free(&shares);
    dkv_ring_del(ring);
}

/* ---- moves ---- */

/* A random map in epoch 2, so that changes keep the numbers. */
static dkv_cluster_map *random_map(dkv_rand *rand) {
    dkv_cluster_map *map;
    unsigned n = 1 + (unsigned)dkv_rand_below(rand, 8);
    unsigned most = n < DKV_REPLICATION_MAX ? n : DKV_REPLICATION_MAX;
    CHECK(dkv_cluster_map_new("test", (uint8_t)(1 + dkv_rand_below(rand, most)), &map) == DKV_OK);
    map->epoch = 2;
    while (map->n_members < n) {
        uint32_t indices[] = {0, 1, 2, 3, 4, 5};
        char id[8];
        snprintf(id, sizeof id, "n%u", (unsigned)dkv_rand_below(rand, 100));
        dkv_member member = {.id = id, .token_indices = indices, .n_token_indices = 6};
        dkv_cluster_map_add(map, &member); /* a repeated id is refused */
    }
    return map;
}

/* Changes up to two members, and sometimes N. */
static dkv_cluster_map *changed_map(const dkv_cluster_map *from, dkv_rand *rand) {
    dkv_cluster_map *to;
    CHECK(dkv_cluster_map_clone(from, &to) == DKV_OK);
    for (uint64_t i = dkv_rand_below(rand, 3); i > 0; i--) {
        char id[8];
        snprintf(id, sizeof id, "m%u", (unsigned)i);
        CHECK(dkv_cluster_map_add(to, &(dkv_member){.id = id}) == DKV_OK);
    }
    uint16_t leaver = dkv_cluster_map_next(from, (uint32_t)dkv_rand_below(rand, from->n_numbers));
    if (to->n_members > to->replication && leaver < from->n_numbers) {
        CHECK(dkv_cluster_map_remove(to, from->members[leaver].id) == DKV_OK);
    }
    if (to->n_members > to->replication && to->replication < DKV_REPLICATION_MAX) {
        to->replication = (uint8_t)(to->replication + dkv_rand_below(rand, 2));
    }
    return to;
}

/* The set contains exactly the members of the list, in its order. */
static void check_set(const dkv_replicas *replicas, uint16_t set, const uint16_t *list, unsigned n,
                      bool in_order) {
    unsigned count = 0;
    for (unsigned i = 0; i < replicas->n; i++) {
        if (!(set >> i & 1)) continue;
        CHECK(is_listed(list, n, replicas->list[i]));
        CHECK(!in_order || (list[count] == replicas->list[i] && i == count));
        count++;
    }
    CHECK(count == n);
}

static void check_placement(const dkv_placement *p, const dkv_ring *before, const dkv_ring *after,
                            dkv_rand *rand) {
    dkv_move move = p->map->move;
    const dkv_ring *read = move == DKV_MOVE_JOINS || move == DKV_MOVE_FILLS ? before : after;
    const dkv_ring *other = read;
    if (move == DKV_MOVE_FILLS) other = after;
    if (move == DKV_MOVE_LEAVES) other = before;
    for (int i = 0; i < 20; i++) {
        uint64_t token = i ? dkv_rand_next(rand) : 0;
        dkv_replicas found;
        dkv_placement_find(p, token, &found);
        check_set(&found, found.reads, dkv_ring_replicas(read, token), dkv_ring_replication(read),
                  true);
        check_set(&found, found.others, dkv_ring_replicas(other, token),
                  dkv_ring_replication(other), false);
        CHECK((found.reads | found.others) == (1 << found.n) - 1);
        int64_t share = dkv_shares_find(&p->shares, token);
        CHECK((share >= 0) == is_listed(found.list, found.n, p->self));
        if (share < 0) continue;
        const dkv_share *own = &p->shares.all[share];
        CHECK(own->first <= token && token <= own->last && own->n == found.n);
        for (unsigned k = 0; k < found.n; k++) CHECK(is_listed(own->list, own->n, found.list[k]));
        bool had =
            is_listed(dkv_ring_replicas(before, token), dkv_ring_replication(before), p->self);
        CHECK(own->joins == (p->former && !had));
    }
}

/* In each epoch of a change, reads ask the replicas of one ring, and writes those of both. */
static void moves_agree_with_both_rings(void) {
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_rand rand = {check_seed + run};
        dkv_cluster_map *from = random_map(&rand), *to = changed_map(from, &rand), *map, *next;
        dkv_ring *before, *after;
        dkv_rings rings = {0}; /* the placements share what they can */
        dkv_placement *last = NULL;
        CHECK(dkv_ring_new(from, &before) == DKV_OK && dkv_ring_new(to, &after) == DKV_OK);
        CHECK(dkv_map_begin(from, to, &map) == DKV_OK);
        for (int step = 1;; step++) {
            CHECK(map->epoch == from->epoch + (uint64_t)step);
            DKV_EACH_MEMBER(self, map) {
                dkv_placement *placement;
                CHECK(dkv_placement_new(&rings, map, self, &placement) == DKV_OK);
                check_placement(placement, before, after, &rand);
                dkv_placement_release(last);
                last = placement;
            }
            if (map->move == DKV_MOVE_NONE) break;
            CHECK(dkv_map_advance(map, &next) == DKV_OK);
            dkv_cluster_map_del(map);
            map = next;
        }
        CHECK(map->n_members == to->n_members && map->n_numbers == to->n_numbers);
        dkv_placement_release(last);
        CHECK(!rings.first);
        dkv_cluster_map_del(map);
        dkv_cluster_map_del(from);
        dkv_cluster_map_del(to);
        dkv_ring_del(before);
        dkv_ring_del(after);
    }
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(moves_agree_with_both_rings),
    CHECK_TEST(shares_cover_the_circle_n_times),
    CHECK_TEST(interval_around_zero_is_two_shares),
    CHECK_SLOW_TEST(a_thousand_members_cover_the_circle),
    CHECK_TEST(tokens_of_other_members_are_in_no_share),
};
CHECK_MAIN(tests)

/* The cluster map in csrc/common/wire: round trips, and maps that are malformed or damaged. */
#include "peer.pb-c.h"
#include "ring/map_change.h"
#include "wire_limits.h"

static dkv_cluster_map *any_map(void) {
    dkv_cluster_map *map = NULL;
    unsigned n = 1 + (unsigned)below(12);
    uint8_t replication = (uint8_t)(1 + below(n < DKV_REPLICATION_MAX ? n : DKV_REPLICATION_MAX));
    CHECK(dkv_cluster_map_new("demo", replication, &map) == 0);
    map->cluster_id = dkv_rand_next(&dice);
    map->epoch = 1 + below(1000);
    while (map->n_members < n) {
        uint32_t indices[20];
        char id[16];
        char address[32];
        snprintf(id, sizeof id, "n%u", (unsigned)below(1000));
        snprintf(address, sizeof address, "127.0.0.1:%u", (unsigned)(1 + below(65535)));
        uint32_t index = 0;
        for (size_t i = 0; i < 20; i++) indices[i] = index += 1 + (uint32_t)below(500);
        dkv_member member = {
            .id = id,
            .address = address,
            .plain = below(2) ? address : NULL,
            .host = below(2) ? "h1" : NULL,
            .zone = below(2) ? "z1" : NULL,
            .token_name = below(2) ? "old" : NULL,
            .weight = (uint16_t)(1 + below(DKV_WEIGHT_MAX)),
            .token_indices = below(2) ? indices : NULL,
        };
        if (member.token_indices) member.n_token_indices = 1 + (uint32_t)below(20);
        int err = dkv_cluster_map_add(map, &member); /* a repeated id is refused */
        if (!err && below(4) == 0) dkv_cluster_map_remove(map, id);
    }
    return map;
}

/* The map of a move, or `map` itself. */
static dkv_cluster_map *maybe_moving(dkv_cluster_map *map) {
    dkv_cluster_map *to, *moving;
    if (below(2)) return map;
    CHECK(dkv_cluster_map_clone(map, &to) == 0);
    if (to->n_members > to->replication) {
        const dkv_member *leaver = &map->members[dkv_cluster_map_next(map, 0)];
        CHECK(dkv_cluster_map_remove(to, leaver->id) == 0);
    }
    if (to->n_numbers < map->n_numbers) CHECK(dkv_cluster_map_extend(to, map->n_numbers) == 0);
    CHECK(dkv_map_begin(map, to, &moving) == 0);
    dkv_cluster_map_del(to);
    dkv_cluster_map_del(map);
    return moving;
}

static void check_same_map(const dkv_cluster_map *a, const dkv_cluster_map *b) {
    CHECK(dkv_cluster_map_digest(a) == dkv_cluster_map_digest(b));
    CHECK(strcmp(a->cluster, b->cluster) == 0 && a->cluster_id == b->cluster_id);
    CHECK(a->epoch == b->epoch && a->replication == b->replication && a->n_members == b->n_members);
    CHECK(a->n_numbers == b->n_numbers);
    DKV_EACH_MEMBER(i, a) {
        const dkv_member *m = &a->members[i];
        const dkv_member *n = &b->members[i];
        CHECK(strcmp(m->id, n->id) == 0 && strcmp(m->address, n->address) == 0);
        CHECK(strcmp(m->host, n->host) == 0 && strcmp(m->zone, n->zone) == 0);
        CHECK(strcmp(m->token_name, n->token_name) == 0 && m->weight == n->weight);
        CHECK(m->n_token_indices == n->n_token_indices);
        CHECK((m->token_indices == NULL) == (n->token_indices == NULL));
        size_t size = m->n_token_indices * sizeof *m->token_indices;
        CHECK(size == 0 || memcmp(m->token_indices, n->token_indices, size) == 0);
    }
}

/* A map is decoded unchanged, including its token indices. */
static void maps_round_trip(void) {
    seed_dice();
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_cluster_map *map = maybe_moving(any_map());
        dkv_cluster_map *back = NULL;
        dkv_buf bytes = {0};
        CHECK(dkv_wire_put_map(&bytes, map) == 0);
        CHECK(dkv_wire_get_map(dkv_buf_slice(&bytes), &back) == 0);
        check_same_map(map, back);
        CHECK(dkv_cluster_map_equal(map, back));
        dkv_buf_free(&bytes);
        dkv_cluster_map_del(back);
        dkv_cluster_map_del(map);
    }
}

static void check_map_refused(const Dkv__V1__ClusterMap *map) {
    uint8_t bytes[4096];
    CHECK(dkv__v1__cluster_map__get_packed_size(map) <= sizeof bytes);
    dkv_slice packed = {bytes, dkv__v1__cluster_map__pack(map, bytes)};
    dkv_cluster_map *out = NULL;
    CHECK(dkv_wire_get_map(packed, &out) == DKV_ERR_PROTOCOL);
    CHECK(out == NULL);
}

/* A map from which no ring can be built is refused. */
static void malformed_maps_are_refused(void) {
    Dkv__V1__Member first = DKV__V1__MEMBER__INIT;
    Dkv__V1__Member second = DKV__V1__MEMBER__INIT;
    Dkv__V1__Member *members[] = {&first, &second};
    first.id = "a";
    second.id = "b";
    second.number = 1;
    Dkv__V1__ClusterMap map = DKV__V1__CLUSTER_MAP__INIT;
    map.numbers = 2;
    map.cluster = "demo";
    map.replication = 2;
    check_map_refused(&map); /* no members */
    map.n_members = 2;
    map.members = members;
    map.replication = 0;
    check_map_refused(&map);
    map.replication = 3;
    check_map_refused(&map); /* more than the number of members */
    map.replication = 258;
    check_map_refused(&map); /* 2, if truncated to 8 bits */
    map.replication = 2;
    second.id = "a";
    check_map_refused(&map); /* a repeated id */
    second.id = "b b";
    check_map_refused(&map);
    second.id = "b";
    second.weight = 65537;
    check_map_refused(&map); /* 1, if truncated to 16 bits */
    second.weight = 1;
    uint32_t unchanged[] = {2};
    map.n_unchanged = 1;
    map.unchanged = unchanged;
    check_map_refused(&map); /* not a former map */
    map.n_unchanged = 0;
    Dkv__V1__ClusterMap former = map;
    former.n_unchanged = 1;
    map.former = &former;
    map.move = DKV__V1__MOVE__MOVE_FILLS;
    check_map_refused(&map); /* the map after it has no such member */
    map.former = NULL;
    map.move = DKV__V1__MOVE__MOVE_NONE;
    uint32_t indices[] = {5, 5};
    second.n_token_indices = 2;
    second.token_indices = indices;
    check_map_refused(&map); /* repeated indices */
    second.n_token_indices = 0;
    second.number = 0;
    check_map_refused(&map); /* a repeated number */
    second.number = 2;
    check_map_refused(&map);
    second.number = 1;
    map.numbers = DKV_NUMBERS_MAX + 1;
    check_map_refused(&map);
    map.numbers = 2;
    map.cluster = "";
    check_map_refused(&map);
}

/* Damaged maps are harmless. */
static void damaged_maps_are_harmless(void) {
    seed_dice();
    for (uint64_t run = 0; run < check_runs; run++) {
        dkv_cluster_map *map = any_map();
        dkv_buf bytes = {0};
        CHECK(dkv_wire_put_map(&bytes, map) == 0);
        for (size_t i = 0; i < 20; i++) {
            size_t at = (size_t)below(bytes.len);
            uint8_t was = bytes.data[at];
            bytes.data[at] = (uint8_t)below(256);
            decode_all_ways(bytes.data, bytes.len);
            bytes.data[at] = was;
            decode_all_ways(bytes.data, at);
        }
        dkv_buf_free(&bytes);
        dkv_cluster_map_del(map);
    }
}

static const check_test tests[] = {
    CHECK_TEST(maps_round_trip),
    CHECK_TEST(malformed_maps_are_refused),
    CHECK_TEST(damaged_maps_are_harmless),
};

CHECK_MAIN(tests)

#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "dkv.pb-c.h"
#include "wire/frame.h"
#include "wire/unknown.h"
#include "wire/wire.h"

#define CALL_CLUSTER_ID 15u /* the field that clients add to their requests */

static void fill_member(const dkv_member *from, uint16_t number, Dkv__V1__Member *to) {
    dkv__v1__member__init(to);
    to->number = number;
    to->leaves = from->leaves;
    to->lost = from->lost;
    to->id = from->id;
    to->address = from->address;
    to->plain = from->plain;
    to->host = from->host;
    to->zone = from->zone;
    to->token_name = from->token_name;
    to->weight = from->weight;
    to->n_token_indices = from->n_token_indices;
    to->token_indices = from->token_indices;
}

/* A map with the arrays that protobuf-c needs. */
typedef struct packed_map {
    Dkv__V1__ClusterMap map;
    Dkv__V1__Member *members;
    uint32_t *unchanged;
} packed_map;

static bool has_same(const dkv_cluster_map *map, uint16_t number, const dkv_member *member) {
    return map && number < map->n_numbers && map->members[number].id &&
           dkv_member_equal(&map->members[number], member);
}

/* `next`: the map that follows a former one; otherwise NULL. */
static int pack(const dkv_cluster_map *from, const dkv_cluster_map *next, packed_map *to) {
    dkv__v1__cluster_map__init(&to->map);
    to->map.cluster = from->cluster;
    to->map.cluster_id = from->cluster_id;
    to->map.epoch = from->epoch;
    to->map.replication = from->replication;
    to->map.numbers = from->n_numbers;
    to->map.move = (Dkv__V1__Move)from->move;
    to->map.returns = from->returns;
    if (from->feature_level > 1) to->map.feature_level = from->feature_level;
    if (from->registry) to->map.registry = from->registry;
    to->members = calloc(from->n_members + 1u, sizeof *to->members);
    to->map.members = calloc(from->n_members + 1u, sizeof *to->map.members);
    to->unchanged = to->map.unchanged = calloc(from->n_members + 1u, sizeof *to->unchanged);
    if (!to->members || !to->map.members || !to->unchanged) return DKV_ERR_NO_MEMORY;
    DKV_EACH_MEMBER(m, from) {
        if (has_same(next, m, &from->members[m])) {
            to->unchanged[to->map.n_unchanged++] = m;
            continue;
        }
        Dkv__V1__Member *member = &to->members[to->map.n_members];
        fill_member(&from->members[m], m, member);
        to->map.members[to->map.n_members++] = member;
    }
    return DKV_OK;
}

static void pack_free(packed_map *packed) {
    free(packed->map.members);
    free(packed->members);
    free(packed->unchanged);
}

int dkv_wire_put_map(dkv_buf *out, const dkv_cluster_map *map) {
    packed_map packed[1 + DKV_FORMER_MAPS_MAX] = {0};
    unsigned n = 0;
    int err = DKV_OK;
    const dkv_cluster_map *next = NULL;
    for (; !err && map && n <= DKV_FORMER_MAPS_MAX; next = map, map = map->former) {
        err = pack(map, next, &packed[n]);
        if (n) packed[n - 1].map.former = &packed[n].map;
        n++;
    }
    if (!err) err = dkv_wire_append(out, &packed[0].map.base);
    for (unsigned i = 0; i < n; i++) pack_free(&packed[i]);
    return err;
}

/* ---- from bytes ---- */

static int read_member(const Dkv__V1__Member *from, dkv_cluster_map *map) {
    if (from->weight > DKV_WEIGHT_MAX) return DKV_ERR_PROTOCOL;
    if (from->n_token_indices > DKV_MEMBER_TOKENS_MAX) return DKV_ERR_PROTOCOL;
    dkv_member member = {
        .id = from->id,
        .address = from->address,
        .plain = from->plain,
        .host = from->host,
        .zone = from->zone,
        .token_name = from->token_name,
        .weight = (uint16_t)from->weight,
        .token_indices = from->n_token_indices ? from->token_indices : NULL,
        .n_token_indices = (uint32_t)from->n_token_indices,
        .leaves = from->leaves,
        .lost = from->lost,
    };
    return dkv_cluster_map_load(map, from->number, &member);
}

/* `next`: the map that follows this one, if this is a former map. At most `n_former` former maps
 * may follow. */
static int read_map(const Dkv__V1__ClusterMap *from, const dkv_cluster_map *next, unsigned n_former,
                    dkv_cluster_map **out) {
    if (from->replication > DKV_REPLICATION_MAX) return DKV_ERR_PROTOCOL;
    if ((uint32_t)from->move > DKV_MOVE_ENDS || (!n_former && from->former) ||
        (!next && from->n_unchanged)) {
        return DKV_ERR_PROTOCOL;
    }
    dkv_cluster_map *map = NULL;
    int err = dkv_cluster_map_new(from->cluster, (uint8_t)from->replication, &map);
    if (err) return err;
    map->cluster_id = from->cluster_id;
    map->epoch = from->epoch;
    map->move = (dkv_move)from->move;
    map->returns = from->returns;
    if (from->feature_level > UINT8_MAX)
        map->feature_level = UINT8_MAX;
    else if (from->feature_level)
        map->feature_level = (uint8_t)from->feature_level;
    err = dkv_cluster_map_set_registry(map, from->registry);
    if (!err) err = dkv_cluster_map_extend(map, from->numbers);
    for (size_t i = 0; !err && i < from->n_members; i++) err = read_member(from->members[i], map);
    for (size_t i = 0; !err && i < from->n_unchanged; i++) {
        uint32_t m = from->unchanged[i];
        bool is_known = m < next->n_numbers && next->members[m].id;
        err = is_known ? dkv_cluster_map_load(map, m, &next->members[m]) : DKV_ERR_PROTOCOL;
    }
    if (!err && from->former) err = read_map(from->former, map, n_former - 1, &map->former);
    if (!err) err = dkv_cluster_map_check(map, NULL, 0);
    if (err) {
        dkv_cluster_map_del(map);
        return err;
    }
    *out = map;
    return DKV_OK;
}

static int check_known(const Dkv__V1__ClusterMap *map, char *why) {
    dkv_unknown_field unknown = dkv_wire_find_unknown(&map->base, CALL_CLUSTER_ID);
    if (map->feature_level > DKV_FEATURE_LEVEL_MAX) {
        snprintf(
            why, DKV_DETAIL_MAX,
            "has feature level %u, and this version of dkv supports only %u: upgrade this node",
            (unsigned)map->feature_level, DKV_FEATURE_LEVEL_MAX);
    } else if (unknown.number) {
        snprintf(why, DKV_DETAIL_MAX,
                 "has field %u of %s, which this version of dkv does not know: upgrade this node",
                 (unsigned)unknown.number, unknown.message);
    } else {
        return DKV_OK;
    }
    return DKV_ERR_PROTOCOL;
}

/* `why`: not NULL if nothing may be unknown. */
static int get_map(dkv_slice bytes, dkv_cluster_map **out, char *why) {
    _Alignas(max_align_t) uint8_t chunk[DKV_WIRE_CHUNK];
    dkv_wire_arena arena;
    dkv_wire_arena_init(&arena, chunk, sizeof chunk, DKV_WIRE_MAP_MEMORY);
    ProtobufCMessage *packed;
    int err = dkv_wire_unpack(&arena, &dkv__v1__cluster_map__descriptor, bytes, &packed);
    if (!err && why) err = check_known((const Dkv__V1__ClusterMap *)packed, why);
    if (!err) {
        err = read_map((const Dkv__V1__ClusterMap *)packed, NULL, DKV_FORMER_MAPS_MAX, out);
    }
    dkv_wire_arena_reset(&arena);
    return err == DKV_ERR_INVALID ? DKV_ERR_PROTOCOL : err;
}

int dkv_wire_get_map(dkv_slice bytes, dkv_cluster_map **out) {
    return get_map(bytes, out, NULL);
}

int dkv_wire_get_whole_map(dkv_slice bytes, dkv_cluster_map **out, char *why) {
    char reason[DKV_DETAIL_MAX] = "is not valid";
    int err = get_map(bytes, out, reason);
    if (err && why) snprintf(why, DKV_DETAIL_MAX, "%s", reason);
    return err;
}

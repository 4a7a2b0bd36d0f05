/* A simulated cluster whose map changes while a client writes and reads some keys. */
#ifndef DKV_TESTS_CHANGE_WORLD_H
#define DKV_TESTS_CHANGE_WORLD_H

#include "base/err.h"
#include "base/rand.h"
#include "check.h"
#include "model/commands.h"
#include "ring/map_change.h"
#include "sim/world.h"

#define MS 1000000LL
#define KEYS 40u

static dkv_world *world;
static dkv_rand dice;
static uint64_t written[KEYS]; /* the newest confirmed value of each key; 0: none */
static uint64_t last_value;
static uint64_t repair_bytes_per_s;
static uint32_t forget_ms;           /* 0: the default */
static uint32_t world_segment_bytes; /* likewise */
static uint64_t unsynced_max_bytes;  /* likewise */
static uint16_t n_tokens = 8;        /* of each first member, at most 64 */
static bool relays, scatters_updates;
static bool lists_spares; /* the stores begin empty, and the spares have a list of all machines */
static uint32_t earlier_release; /* a bit for each machine that runs it */
static uint8_t earlier_level;    /* its highest feature level; 0 = 1 */
static const char *registry;     /* decides on the maps; NULL: the members vote */

static inline void setup(uint16_t machines, uint16_t spares, uint8_t replication) {
    dkv_cluster_map *map;
    CHECK(dkv_cluster_map_new("test", replication, &map) == DKV_OK);
    uint32_t indices[64];
    for (uint32_t i = 0; i < n_tokens; i++) indices[i] = i;
    for (unsigned i = 0; i < machines; i++) {
        char id[16];
        snprintf(id, sizeof id, "n%u", i + 1);
        dkv_member member = {.id = id, .token_indices = indices, .n_token_indices = n_tokens};
        CHECK(dkv_cluster_map_add(map, &member) == DKV_OK);
    }
    CHECK(dkv_cluster_map_set_registry(map, registry) == DKV_OK);
    dkv_world_options options = {.seed = check_seed, .map = map, .spares = spares};
    options.in_sync = !lists_spares;
    options.lists_spares = lists_spares;
    options.repair_bytes_per_s = repair_bytes_per_s;
    options.timing.forget_ms = forget_ms;
    options.segment_bytes = world_segment_bytes;
    options.unsynced_max_bytes = unsynced_max_bytes;
    options.relays = relays;
    options.scatters_updates = scatters_updates;
    options.old_machines = earlier_release;
    options.old_level = earlier_level;
    dice = (dkv_rand){check_seed};
    memset(written, 0, sizeof written);
    last_value = 0;
    CHECK(dkv_world_new(&options, &world) == DKV_OK);
    dkv_cluster_map_del(map);
    CHECK(dkv_world_run_for(world, 1000 * MS) == DKV_OK);
}

static inline uint64_t submit(uint16_t via, dkv_request request) {
    uint64_t op;
    CHECK(dkv_world_submit(world, 0, via, &request, &op) == DKV_OK);
    return op;
}

static inline int await(uint64_t op) {
    CHECK(dkv_world_run_until_done(world, op) == DKV_OK);
    return dkv_world_op(world, op)->result.err;
}

static inline uint64_t send_setting(uint16_t via, const char *field, const char *value) {
    dkv_slice words[] = {dkv_slice_of("HMSET"), dkv_slice_of(DKV_SETTINGS_KEY), dkv_slice_of(field),
                         dkv_slice_of(value)};
    dkv_buf list = {0};
    CHECK(dkv_commands_add(&list, (dkv_args){words, 4}) == DKV_OK);
    uint64_t op = submit(via, (dkv_request){.op = DKV_OP_COMMAND,
                                            .database = DKV_DATABASE_RESERVED,
                                            .key = words[1],
                                            .commands = dkv_buf_slice(&list)});
    dkv_buf_free(&list);
    return op;
}

static inline const dkv_sim_result *run_op(dkv_op op, unsigned key, uint64_t value,
                                           dkv_level level) {
    char name[16], text[24];
    uint64_t number;
    snprintf(name, sizeof name, "key%u", key);
    snprintf(text, sizeof text, "%" PRIu64, value);
    dkv_request request = {.op = op, .level = level, .key = dkv_slice_of(name)};
    if (op == DKV_OP_PUT) request.value = dkv_slice_of(text);
    CHECK(dkv_world_submit(world, 0, DKV_SIM_ANY, &request, &number) == DKV_OK);
    CHECK(dkv_world_run_until_done(world, number) == DKV_OK);
    return &dkv_world_op(world, number)->result;
}

static inline void check_key(unsigned key, dkv_level level) {
    const dkv_sim_result *result = run_op(DKV_OP_GET, key, 0, level);
    if (!written[key]) {
        CHECK(result->err == DKV_ERR_NOT_FOUND);
        return;
    }
    char text[24];
    snprintf(text, sizeof text, "%" PRIu64, written[key]);
    if (result->err) printf("key%u: %s\n", key, result->detail);
    CHECK(result->err == DKV_OK && dkv_slice_eq(result->value, dkv_slice_of(text)));
}

/* Writes and reads random keys. All operations must succeed. */
static inline void work(unsigned n) {
    for (unsigned i = 0; i < n; i++) {
        unsigned key = (unsigned)dkv_rand_below(&dice, KEYS);
        dkv_level level = dkv_rand_below(&dice, 2) ? DKV_LEVEL_ALL : DKV_LEVEL_QUORUM;
        if (dkv_rand_below(&dice, 2)) {
            const dkv_sim_result *result = run_op(DKV_OP_PUT, key, ++last_value, level);
            if (result->err) printf("put key%u: %s\n", key, result->detail);
            CHECK(result->err == DKV_OK);
            written[key] = last_value;
        } else {
            check_key(key, DKV_LEVEL_QUORUM);
        }
    }
}

static inline uint64_t epoch(void) {
    return dkv_world_map(world)->epoch;
}

/* Works until the change is over. */
static inline void finish_change(void) {
    int64_t begin = dkv_world_now(world);
    while (dkv_world_map(world)->move != DKV_MOVE_NONE) {
        CHECK(dkv_world_now(world) < begin + 60000 * MS);
        work(2);
    }
    work(20);
    for (unsigned key = 0; key < KEYS; key++) check_key(key, DKV_LEVEL_ONE);
    for (unsigned key = 0; key < KEYS; key++) check_key(key, DKV_LEVEL_ALL);
}

/* Like a client, repeats the request until the node knows that a lost one is dead. */
static inline void change(uint16_t via, const dkv_cluster_map *map) {
    char why[DKV_DETAIL_MAX] = "";
    int err = dkv_world_change(world, via, map, why);
    for (int i = 0; err == DKV_ERR_BUSY && i < 50; i++) {
        CHECK(dkv_world_run_for(world, 200 * MS) == DKV_OK);
        err = dkv_world_change(world, via, map, why);
    }
    if (err) printf("%s: %s\n", dkv_err_name(err), why);
    CHECK(err == DKV_OK);
}

static inline dkv_cluster_map *copy_map(void) {
    dkv_cluster_map *map;
    CHECK(dkv_cluster_map_clone(dkv_world_map(world), &map) == DKV_OK);
    map->epoch++; /* now the numbers stay */
    return map;
}

/* Adds machine `index` to the map, with the tokens of node `heir_of`; NULL: with its own. */
static inline void add_heir(dkv_cluster_map *map, uint16_t index, char *heir_of) {
    uint32_t indices[] = {0, 1, 2, 3, 4, 5, 6, 7};
    char id[16];
    snprintf(id, sizeof id, "n%u", index + 1u);
    dkv_member member = {
        .id = id, .token_name = heir_of, .token_indices = indices, .n_token_indices = 8};
    if (map->n_numbers <= index) CHECK(dkv_cluster_map_extend(map, index + 1u) == DKV_OK);
    CHECK(dkv_cluster_map_put(map, index, &member) == DKV_OK);
}

static inline void add(dkv_cluster_map *map, uint16_t index) {
    add_heir(map, index, NULL);
}

#endif

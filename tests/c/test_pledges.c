/* A busy large hash moves from n1, n2 and n3 to n4, n5 and n6 (csrc/core/heal/pledge.h, and rule 7
 * of csrc/core/coordinator/round/bases.h). */
#include <stdlib.h>

#include "base/plant.h"
#include "change_world.h"

#define FIELDS 1000u
#define MACHINES 6u

static char key[16] = "users";
static dkv_version confirmed;
static bool has_pledged; /* n4 has */

static uint64_t token(void) {
    return dkv_hash_key(0, dkv_slice_of(key)).token;
}

/* Sends HSET or HGET for `n` fields from `first` on. */
static uint64_t send_fields(uint16_t via, dkv_request request, unsigned first, unsigned n) {
    bool writes = request.op == DKV_OP_COMMAND;
    char field[16], value[1000];
    dkv_buf list = {0};
    memset(value, (int)(++last_value % 128), sizeof value);
    for (unsigned i = first; i < first + n; i++) {
        snprintf(field, sizeof field, "%04u", i % FIELDS);
        dkv_slice words[] = {dkv_slice_of(writes ? "HSET" : "HGET"),
                             dkv_slice_of(key),
                             dkv_slice_of(field),
                             {(uint8_t *)value, sizeof value}};
        CHECK(dkv_commands_add(&list, (dkv_args){words, writes ? 4 : 3}) == DKV_OK);
    }
    request.key = dkv_slice_of(key);
    request.commands = dkv_buf_slice(&list);
    uint64_t op = submit(via, request);
    dkv_buf_free(&list);
    return op;
}

/* The same, and it must succeed. */
static void run(uint16_t via, dkv_request request, unsigned first, unsigned n) {
    uint64_t op = send_fields(via, request, first, n);
    CHECK(await(op) == DKV_OK);
    if (request.op == DKV_OP_COMMAND) confirmed = dkv_world_op(world, op)->result.version;
}

static void set(unsigned first, unsigned n) {
    run(0, (dkv_request){.op = DKV_OP_COMMAND}, first, n);
}

static void pass(int64_t ms) {
    CHECK(dkv_world_run_for(world, ms * MS) == DKV_OK);
}

static dkv_version version_at(uint16_t node) {
    dkv_store_entry entry = {0};
    dkv_store_peek(dkv_node_store(dkv_world_node(world, node)), dkv_hash_key(0, dkv_slice_of(key)),
                   &entry);
    return entry.version;
}

static void begin_move(void) {
    static char *const former[] = {"n1", "n2", "n3"};
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    repair_bytes_per_s = 200000;
    setup(MACHINES, 3, 3);
    for (unsigned first = 0; first < FIELDS; first += 100) set(first, 100);
    dkv_cluster_map *map = copy_map();
    for (uint16_t m = 0; m < 3; m++) {
        map->members[m].leaves = true;
        add_heir(map, m + 3, former[m]);
    }
    change(0, map);
    dkv_cluster_map_del(map);
    for (uint16_t m = 3; m < MACHINES; m++) CHECK(dkv_world_start(world, m) == DKV_OK);
    while (dkv_world_map(world)->move != DKV_MOVE_FILLS) {
        run(0, (dkv_request){.op = DKV_OP_QUERY}, 0, 1); /* so that the move gives way */
        pass(1);
    }
}

static void requests_need_no_tree_at_the_new_replicas(void) {
    begin_move();
    pass(5);
    set(0, 1);
    run(1, (dkv_request){.op = DKV_OP_COMMAND, .level = DKV_LEVEL_ALL}, 1, 1);
    run(3, (dkv_request){.op = DKV_OP_QUERY, .level = DKV_LEVEL_ALL}, 1, 1);
    for (uint16_t m = 3; m < MACHINES; m++) CHECK(dkv_version_is_none(version_at(m)));
    for (unsigned i = 0; dkv_world_map(world)->move == DKV_MOVE_FILLS; i++) {
        CHECK(i < 2000);
        run(0, (dkv_request){.op = DKV_OP_COMMAND, .level = DKV_LEVEL_ALL}, 37 * i, 1);
        pass(10);
    }
    for (uint16_t m = 3; m < MACHINES; m++) CHECK(dkv_version_cmp(version_at(m), confirmed) >= 0);
    dkv_world_del(world);
}

/* Leaves only the links between these nodes. */
static void connect_only(unsigned nodes) {
    for (uint16_t a = 0; a < MACHINES; a++) {
        for (uint16_t b = 0; b < MACHINES; b++) {
            if (a != b)
                (nodes >> a & nodes >> b & 1 ? dkv_world_uncut : dkv_world_cut)(world, a, b);
        }
    }
}

static void note_pledge(void *user, uint16_t from, uint16_t to, const dkv_message *message) {
    (void)user, (void)to;
    if (from == 3 && message->kind == DKV_MSG_APPLY_REPLY) has_pledged |= !message->apply_reply.err;
}

/* n4 has compared the hash with n1 and n2 before its pledge, and n3 lacks the write. */
static void comparisons_before_a_pledge_do_not_count(void) {
    enum { N3 = 1 << 2, N4 = 1 << 3, ALL = 63 };
    begin_move();
    dkv_world_cut(world, 3, 2);
    pass(100); /* the step settles */
    connect_only(ALL - N3);
    pass(15000);
    CHECK(!dkv_node_has_share(dkv_world_node(world, 3), token()));
    connect_only(ALL - N3 - N4);
    set(0, 1);
    pass(4000);
    for (unsigned first = 0; first < FIELDS; first += 100) set(first, 100);
    for (uint16_t m = 0; m < 2; m++) /* so that it cannot fetch the pages in time */
        dkv_world_slow_path(world, 3, m, &(dkv_path){.latency = {100000, 100000, false}});
    connect_only(ALL - N3);
    dkv_world_observe(world, &(dkv_sim_observer){.message = note_pledge});
    for (unsigned i = 0; !has_pledged; i++) {
        CHECK(i < 500);
        set(0, 1);
        pass(20);
    }
    connect_only(N3 + N4);
    pass(15000);
    CHECK(dkv_version_cmp(version_at(3), confirmed) < 0);
    CHECK(!dkv_node_has_share(dkv_world_node(world, 3), token()));
    connect_only(ALL);
    pass(20000);
    CHECK(dkv_world_map(world)->n_members == 3 && dkv_version_cmp(version_at(3), confirmed) >= 0);
    dkv_world_del(world);
}

/* Adds n4, n5 and n6, which get the hash. Nobody leaves, so the change has no step ENDS. */
static void begin_growth(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    repair_bytes_per_s = 0;
    setup(MACHINES, 3, 3);
    dkv_cluster_map *map = copy_map();
    for (uint16_t m = 3; m < MACHINES; m++) add(map, m);
    dkv_ring *ring;
    CHECK(dkv_ring_new(map, &ring) == DKV_OK);
    for (int i = 0, staying = 1; staying; i++) {
        CHECK(i < 1000);
        snprintf(key, sizeof key, "users%d", i);
        const uint16_t *list = dkv_ring_replicas(ring, token());
        staying = (list[0] < 3) + (list[1] < 3) + (list[2] < 3);
    }
    dkv_ring_del(ring);
    for (unsigned first = 0; first < 200; first += 100) set(first, 100);
    change(0, map);
    dkv_cluster_map_del(map);
    for (uint16_t m = 3; m < MACHINES; m++) CHECK(dkv_world_start(world, m) == DKV_OK);
    while (dkv_world_map(world)->move != DKV_MOVE_LEAVES) pass(1);
}

static void slow_all_paths(uint32_t latency_us) {
    for (uint16_t a = 0; a < MACHINES; a++) {
        for (uint16_t b = 0; b < MACHINES; b++) {
            if (a != b)
                dkv_world_slow_path(world, a, b, &(dkv_path){.latency = {100, latency_us, false}});
        }
    }
}

/* A request of the step LEAVES asks the former replicas when they have just forgotten the hash.
 * Later writes no longer reach them, so they would never have its newest root again. */
static void requests_outlast_the_former_replicas(void) {
    enum { REQUESTS = 300 };
    for (uint32_t trial = 0; trial < (uint32_t)check_runs / 12; trial++) {
        uint64_t ops[REQUESTS];
        begin_growth();
        slow_all_paths(3000u + 100u * trial);
        for (unsigned i = 0; i < REQUESTS; i++) {
            dkv_request request = {.op = i % 2 ? DKV_OP_QUERY : DKV_OP_COMMAND,
                                   .level = trial % 2 ? DKV_LEVEL_ALL : DKV_LEVEL_QUORUM,
                                   .timeout_ms = 400};
            ops[i] = send_fields((uint16_t)dkv_rand_below(&dice, MACHINES), request, i % 200, 1);
            pass(2);
        }
        CHECK(dkv_world_map(world)->move == DKV_MOVE_NONE);
        for (unsigned i = 0; i < REQUESTS; i++) CHECK(await(ops[i]) == DKV_OK);
        dkv_world_del(world);
    }
}

static const check_test tests[] = {
    CHECK_TEST(requests_need_no_tree_at_the_new_replicas),
    CHECK_TEST(comparisons_before_a_pledge_do_not_count),
    CHECK_SLOW_TEST(requests_outlast_the_former_replicas),
};

CHECK_MAIN(tests)

/* A busy large hash moves from n1, n2 and n3 to n4, n5 and n6 (csrc/core/heal/pledge.h). */
#include <stdlib.h>

#include "base/plant.h"
#include "change_world.h"

#define FIELDS 1000u
#define MACHINES 6u
#define KEY "users"

static dkv_version confirmed;
static bool has_pledged; /* n4 has */

static uint64_t token(void) {
    return dkv_hash_key(0, dkv_slice_of(KEY)).token;
}

/* Runs HSET or HGET for `n` fields from `first` on, which must succeed. */
static void run(uint16_t via, dkv_request request, unsigned first, unsigned n) {
    bool writes = request.op == DKV_OP_COMMAND;
    char field[16], value[1000];
    dkv_buf list = {0};
    memset(value, (int)(++last_value % 128), sizeof value);
    for (unsigned i = first; i < first + n; i++) {
        snprintf(field, sizeof field, "%04u", i % FIELDS);
        dkv_slice words[] = {dkv_slice_of(writes ? "HSET" : "HGET"),
                             dkv_slice_of(KEY),
                             dkv_slice_of(field),
                             {(uint8_t *)value, sizeof value}};
        CHECK(dkv_commands_add(&list, (dkv_args){words, writes ? 4 : 3}) == DKV_OK);
    }
    request.key = dkv_slice_of(KEY);
    request.commands = dkv_buf_slice(&list);
    uint64_t op = submit(via, request);
    CHECK(await(op) == DKV_OK);
    if (writes) confirmed = dkv_world_op(world, op)->result.version;
    dkv_buf_free(&list);
}

static void set(unsigned first, unsigned n) {
    run(0, (dkv_request){.op = DKV_OP_COMMAND}, first, n);
}

static void pass(int64_t ms) {
    CHECK(dkv_world_run_for(world, ms * MS) == DKV_OK);
}

static dkv_version version_at(uint16_t node) {
    dkv_store_entry entry = {0};
    dkv_store_peek(dkv_node_store(dkv_world_node(world, node)), dkv_hash_key(0, dkv_slice_of(KEY)),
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

static const check_test tests[] = {
    CHECK_TEST(requests_need_no_tree_at_the_new_replicas),
    CHECK_TEST(comparisons_before_a_pledge_do_not_count),
};

CHECK_MAIN(tests)

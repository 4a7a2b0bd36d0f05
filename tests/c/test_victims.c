/* Which keys a cache evicts (coordinator/cleanup/victims.h), and which writes wait for it. */
#include "base/plant.h"
#include "change_world.h"
#include "coordinator/outcome/caches.h"
#include "node/internal.h"
#include "replica/ages.h"
#include "ring/team_plan.h"
#include "store/store_impl.h"

#define CACHE 1
#define DAY_MS 86400000u
#define VALUE_BYTES 900u /* so that a record has a little under 1,000 */

/* The first numbers of some kinds of keys. */
enum { SESSIONS = 100000, PAGES = 200000, JOBS = 300000, BRIEF = 400000 };

static uint16_t n_nodes;

static void begin(uint16_t nodes) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup(n_nodes = nodes, 0, nodes < 3 ? 1 : 3);
}

static void pass(unsigned ms) {
    CHECK(dkv_world_run_for(world, ms * MS) == DKV_OK);
}

static void declare(const char *budget, const char *policy) {
    CHECK(!await(send_setting(0, "policy-1", policy)) &&
          !await(send_setting(0, "cache-1", budget)));
}

static dkv_request request_for(dkv_op op, unsigned key) {
    static const uint8_t value[VALUE_BYTES];
    static char name[16];
    snprintf(name, sizeof name, "%u", key);
    return (dkv_request){.op = op,
                         .database = CACHE,
                         .key = dkv_slice_of(name),
                         .value = {value, op == DKV_OP_PUT ? VALUE_BYTES : 0}};
}

static void put(unsigned first, unsigned n, uint64_t ttl_ms) {
    for (unsigned key = first; key < first + n; key++) {
        dkv_request request = request_for(DKV_OP_PUT, key);
        request.ttl_ms = ttl_ms;
        CHECK(!await(submit((uint16_t)(key % n_nodes), request)));
    }
}

static void get(unsigned first, unsigned n) {
    for (unsigned key = first; key < first + n; key++)
        await(submit(0, request_for(DKV_OP_GET, key)));
}

/* `argument` may be NULL. */
static int run(uint16_t via, dkv_request request, const char *command, const char *argument) {
    dkv_slice words[] = {dkv_slice_of(command), request.key,
                         dkv_slice_of(argument ? argument : "")};
    dkv_buf list = {0};
    CHECK(dkv_commands_add(&list, (dkv_args){words, argument ? 3 : 2}) == DKV_OK);
    if (request.op != DKV_OP_GET) request.commands = dkv_buf_slice(&list);
    int err = await(submit(via, request));
    dkv_buf_free(&list);
    return err;
}

static dkv_replica *replica_at(uint16_t node) {
    return dkv_world_node(world, node)->replica;
}

static dkv_key_hash hash_of(unsigned key) {
    return dkv_hash_key(CACHE, request_for(DKV_OP_GET, key).key);
}

/* How many of these keys their owners have. */
static unsigned count(unsigned first, unsigned n) {
    unsigned found = 0;
    uint16_t member = dkv_cluster_map_next(dkv_world_map(world), 0);
    const dkv_ring *ring = replica_at(member)->options.placement->ring;
    for (unsigned key = first; key < first + n; key++) {
        uint16_t owner = dkv_ring_replicas(ring, hash_of(key).token)[0];
        dkv_store_entry entry;
        found += !dkv_store_peek(replica_at(owner)->options.store, hash_of(key), &entry) &&
                 entry.kind == DKV_KIND_VALUE;
    }
    return found;
}

static dkv_cache_status status(void) {
    return dkv_node_cache(dkv_world_node(world, 0), CACHE);
}

static void restart_all(void) {
    for (uint16_t i = 0; i < n_nodes; i++) {
        dkv_world_kill(world, i);
        CHECK(dkv_world_start(world, i) == DKV_OK);
        pass(2 * DKV_LAGS_MS);
    }
}

/* ---- reads ---- */

static void keys_that_are_read_outlast_two_turnovers(void) {
    for (uint16_t nodes = 3; nodes <= 5; nodes += 2) {
        begin(nodes);
        declare("250000", dkv_rand_below(&dice, 2) ? "allkeys-lru" : "volatile-lru");
        put(SESSIONS, 50, DAY_MS);
        for (unsigned i = 0; i < 20; i++) {
            get(SESSIONS, 50);
            put(PAGES + 50 * i, 50, DAY_MS);
            pass(200);
        }
        CHECK(count(SESSIONS, 50) >= 48 && count(PAGES, 1000) < 500);
        dkv_world_del(world);
    }
}

static void all_replicas_learn_of_the_reads_that_count(void) {
    static const struct {
        const char *command;
        dkv_op op;
        bool no_touch, counts;
    } reads[] = {
        {"", DKV_OP_GET, .counts = true},
        {"", DKV_OP_GET, .no_touch = true},
        {"STRLEN", DKV_OP_QUERY, .counts = true},
        {"STRLEN", DKV_OP_QUERY, .no_touch = true},
        {"STRLEN", DKV_OP_TRANSACTION, .counts = true},
        {"STRLEN", DKV_OP_TRANSACTION, .no_touch = true},
        {"TOUCH", DKV_OP_QUERY, .no_touch = true, .counts = true},
        {"EXISTS", DKV_OP_TRANSACTION, .counts = false},
        {"TTL", DKV_OP_QUERY, .counts = false},
        {"DKV.DUMP", DKV_OP_QUERY, .counts = false},
    };
    begin(5);
    declare("1000000", "allkeys-lru");
    for (unsigned key = 0; key < n_nodes * sizeof reads / sizeof *reads; key++) {
        unsigned kind = key / n_nodes, told = 0;
        put(key, 1, 0);
        dkv_request request = request_for(reads[kind].op, key);
        request.peer.no_touch = reads[kind].no_touch;
        CHECK(!run((uint16_t)(key % n_nodes), request, reads[kind].command, NULL));
        pass(3 * DKV_TOUCH_MS);
        for (uint16_t i = 0; i < n_nodes; i++)
            told += dkv_ages_get(replica_at(i)->ages[CACHE], hash_of(key).token).read != 0;
        CHECK(told == (reads[kind].counts ? 3 : 0));
    }
    dkv_world_del(world);
}

/* Writes pages until the only node has removed a key. It has then chosen further victims. */
static void fill_up(unsigned n_others) {
    const dkv_store *store = replica_at(0)->options.store;
    for (unsigned i = 0; dkv_store_values(store, CACHE) == n_others + i; i++) {
        put(PAGES + i, 1, DAY_MS);
        pass(20);
    }
}

static void a_victim_that_is_read_stays(void) {
    begin(1);
    declare("300000", "allkeys-lru");
    put(SESSIONS, 30, 0);
    fill_up(30);
    unsigned left = count(SESSIONS, 30);
    get(SESSIONS, 30);
    pass(2 * DKV_TOUCH_MS);
    put(JOBS, 20, 0);
    pass(1000);
    CHECK(left >= 25 && count(SESSIONS, 30) == left && status().used_bytes <= 300000);
    dkv_world_del(world);
}

static void a_started_node_tolerates_a_tenth_for_a_minute(void) {
    begin(1);
    declare("100000", "allkeys-lru");
    put(SESSIONS, 50, 0);
    restart_all();
    put(PAGES, 100, 0);
    pass(1000);
    CHECK(status().used_bytes > 105000 && status().used_bytes <= 110000);
    pass(60000);
    CHECK(status().used_bytes <= 100000);
    dkv_world_del(world);
}

/* ---- restarts and changes (csrc/core/node/read_times.h) ---- */

/* Nearly fills a cache whose oldest keys are the only ones that were read. */
static void read_old_sessions(const char *policy) {
    declare("400000", policy);
    put(SESSIONS, 50, DAY_MS);
    put(PAGES, n_nodes > 5 ? 550 : 350, DAY_MS);
    pass(1000);
    get(SESSIONS, 50);
}

/* New pages replace a good part of the old ones, through all members. */
static void check_sessions_stay(void) {
    unsigned before = count(PAGES, 550);
    for (unsigned key = JOBS; count(PAGES, 550) > before * 3 / 4;) {
        DKV_EACH_MEMBER(m, dkv_world_map(world)) {
            dkv_request request = request_for(DKV_OP_PUT, key++);
            request.ttl_ms = DAY_MS;
            CHECK(key < JOBS + 3000 && !await(submit(m, request)));
        }
        pass(20);
    }
    CHECK(count(SESSIONS, 50) >= 48);
    dkv_world_del(world);
}

static void reads_survive_a_stop_of_all_nodes(void) {
    for (uint16_t nodes = 1; nodes <= 3; nodes += 2) {
        begin(nodes);
        read_old_sessions(nodes == 1 ? "volatile-lru" : "allkeys-lru");
        for (uint16_t i = 0; i < nodes; i++) CHECK(dkv_world_leave(world, i, false) == DKV_OK);
        pass(60000);
        for (uint16_t i = 0; i < nodes; i++) CHECK(dkv_world_start(world, i) == DKV_OK);
        pass(2 * DKV_LAGS_MS);
        check_sessions_stay();
    }
}

static void reads_survive_one_crash_or_lost_disk_after_another(void) {
    begin(5);
    read_old_sessions("allkeys-lru");
    pass(1000);
    for (uint16_t i = 0; i < n_nodes; i++) {
        dkv_world_kill(world, i);
        if (i % 2) CHECK(dkv_world_wipe(world, i) == DKV_OK);
        CHECK(dkv_world_start(world, i) == DKV_OK);
        pass(2 * DKV_LAGS_MS);
    }
    check_sessions_stay();
}

static void carry_out(dkv_cluster_map *map) {
    pass(1000);
    change(0, map);
    DKV_EACH_MEMBER(m, map) {
        if (!dkv_world_is_running(world, m)) CHECK(dkv_world_start(world, m) == DKV_OK);
    }
    dkv_cluster_map_del(map);
    for (unsigned i = 0; dkv_world_map(world)->move != DKV_MOVE_NONE; i++) {
        CHECK(i < 1000);
        pass(100);
    }
    pass(2 * DKV_LAGS_MS);
}

/* All nodes are replaced. With a table this large, the times take longer than the records. */
static void reads_move_with_all_replicas(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    setup(2, n_nodes = 1, 1);
    read_old_sessions("allkeys-lru");
    dkv_ages_shard *empty = replica_at(0)->ages[CACHE]->shards;
    while (empty->cap) empty++;
    empty->cap = 1u << 22;
    CHECK((empty->rows = calloc(empty->cap, sizeof *empty->rows)));
    dkv_cluster_map *map = copy_map();
    add(map, 1);
    map->members[0].leaves = true;
    carry_out(map);
    check_sessions_stay();
}

/* The nodes that gain keys exceed the budget, and evict while the keys are still moving. */
static void reads_survive_shrinking_and_regrouping(void) {
    for (unsigned kind = 0; kind < 4; kind++) {
        begin(6);
        read_old_sessions(kind % 2 ? "volatile-lru" : "allkeys-lru");
        dkv_cluster_map *map = copy_map();
        for (uint16_t m = 3; kind < 2 && m < 6; m++) map->members[m].leaves = true;
        dkv_team_options teams = {.before = dkv_world_ring(world), .tokens = 8};
        if (kind >= 2) CHECK(dkv_teams_plan(map, teams) == DKV_OK);
        carry_out(map);
        check_sessions_stay();
    }
}

/* ---- expired keys ---- */

/* At the end, a quarter of the keys are still expired. */
static void expired_keys_go_before_older_ones(void) {
    enum { STORED, DECLARED, STARTED }; /* how the nodes learn the ends */
    for (int way = STORED; way <= STARTED; way++) {
        begin(3);
        if (way != DECLARED) declare("1000000", "allkeys-lru");
        put(SESSIONS, 200, 0);
        put(BRIEF, 200, 200000);
        if (way == DECLARED) declare("1000000", "allkeys-lru");
        if (way == STARTED) restart_all();
        pass(way == STARTED ? 142000 : 202000);
        CHECK(count(BRIEF, 200) == 200);
        declare("270000", "allkeys-lru");
        pass(1000);
        CHECK(status().used_bytes <= 270000 && count(SESSIONS, 200) >= 199);
        dkv_world_del(world);
    }
}

static void an_expired_victim_that_is_written_again_stays(void) {
    begin(1);
    declare("300000", "allkeys-lru");
    put(BRIEF, 20, 100);
    fill_up(20);
    for (unsigned key = BRIEF; key < BRIEF + 20; key++) put(key, count(key, 1), DAY_MS);
    unsigned left = count(BRIEF, 20);
    put(JOBS, 20, 0);
    pass(1000);
    CHECK(left >= 15 && count(BRIEF, 20) == left);
    dkv_world_del(world);
}

/* ---- volatile caches ---- */

static void only_keys_with_a_time_to_live_go(void) {
    begin(3);
    put(PAGES, 40, DAY_MS);
    declare("1000000", "volatile-lru");
    put(JOBS, 20, 0);
    put(JOBS + 20, 20, DAY_MS);
    for (unsigned key = JOBS + 20; key < JOBS + 40; key++)
        CHECK(!run(0, request_for(key % 2 ? DKV_OP_COMMAND : DKV_OP_TRANSACTION, key), "PERSIST",
                   NULL));
    put(PAGES + 40, 20, 0);
    for (unsigned key = PAGES + 40; key < PAGES + 60; key++)
        CHECK(!run(0, request_for(key % 2 ? DKV_OP_COMMAND : DKV_OP_TRANSACTION, key), "EXPIRE",
                   "9999"));
    declare("5000", "volatile-lru"); /* no key fits into a tenth of this */
    pass(5000);
    CHECK(count(JOBS, 40) == 40 && count(PAGES, 60) == 0);
    CHECK(status().is_volatile && status().persistent_bytes == status().used_bytes);
    declare("10000", "allkeys-lru");
    pass(5000);
    CHECK(status().used_bytes <= 10000);
    dkv_world_del(world);
}

/* The pass that learns the ends may be ahead of the sweeps that measure the pages. */
static void large_collections_count_as_evictable_after_a_start(void) {
    static char item[20000];
    memset(item, 'i', sizeof item - 1);
    begin(1);
    declare("1000000000", "volatile-lru");
    for (unsigned key = 0; key < 200; key++) {
        for (int i = 0; i < 3; i++) CHECK(!run(0, request_for(DKV_OP_COMMAND, key), "RPUSH", item));
        CHECK(!run(0, request_for(DKV_OP_COMMAND, key), "EXPIRE", "9999"));
    }
    CHECK(!status().persistent_bytes);
    restart_all();
    pass(60000);
    CHECK(status().used_bytes > 600 * sizeof item && !status().persistent_bytes);
    dkv_world_del(world);
}

static void earlier_victims_stay_after_a_switch_to_volatile(void) {
    begin(1);
    declare("300000", "allkeys-lru");
    put(JOBS, 100, 0);
    fill_up(100);
    CHECK(!await(send_setting(0, "policy-1", "volatile-lru")));
    unsigned left = count(JOBS, 100);
    put(SESSIONS, 50, DAY_MS);
    pass(1000);
    CHECK(count(JOBS, 100) == left && status().used_bytes <= 300000);
    dkv_world_del(world);
}

static void recent_keys_keep_a_tenth_while_jobs_exceed_the_budget(void) {
    begin(3);
    declare("200000", "volatile-lru");
    put(PAGES, 100, DAY_MS);
    put(JOBS, 250, 0);
    put(SESSIONS, 5, DAY_MS);
    pass(5000);
    CHECK(count(JOBS, 250) == 250 && count(SESSIONS, 5) == 5);
    CHECK(status().used_bytes - status().persistent_bytes <= 20000);
    restart_all();
    pass(70000);
    CHECK(count(SESSIONS, 5) == 5);
    dkv_world_del(world);
}

static void no_write_waits_while_jobs_exceed_the_budget(void) {
    begin(3);
    declare("10000", "volatile-lru");
    put(JOBS, 100, 0);
    int64_t begun_ns = dkv_world_now(world);
    CHECK(!run(1, request_for(DKV_OP_TRANSACTION, 0), "RPUSH", "job"));
    put(PAGES, 1, DAY_MS);
    CHECK(dkv_world_now(world) - begun_ns < DKV_VOLATILE_WAIT_MS * MS);
    dkv_world_del(world);
}

static void only_sets_with_a_time_to_live_lack_the_last_third_of_the_index(void) {
    begin(1);
    declare("1000000", "volatile-lru");
    put(JOBS, 500, 0);
    dkv_store_stats stats;
    dkv_store_stats_get(replica_at(0)->options.store, &stats);
    dkv_world_limit_index(world, 0, stats.index_used_bytes / 3 * 4);
    put(JOBS + 500, 1, 0);
    CHECK(!run(0, request_for(DKV_OP_TRANSACTION, 0), "RPUSH", "job"));
    dkv_request set = request_for(DKV_OP_PUT, PAGES);
    set.ttl_ms = DAY_MS;
    CHECK(await(submit(0, set)) == DKV_ERR_NO_MEMORY && count(JOBS, 501) == 501);
    dkv_world_del(world);
}

static void no_policy_and_no_touch_below_level_5(void) {
    earlier_release = 1u << 2;
    earlier_level = 4;
    begin(3);
    earlier_release = earlier_level = 0;
    put(SESSIONS, 1, 0);
    CHECK(await(send_setting(0, "policy-1", "volatile-lru")) == DKV_ERR_PRECONDITION);
    CHECK(!await(send_setting(0, "cache-1", "10000")));
    get(SESSIONS, 1);
    CHECK(!replica_at(0)->touches && !status().counts_reads);
    dkv_world_del(world);
}

/* ---- limits ---- */

static void keys_without_a_row_are_found_later(void) {
    const uint64_t limit = 200000;
    begin(1);
    put(PAGES, 3000, DAY_MS);
    dkv_world_limit_index(world, 0, limit);
    declare("1", "volatile-lru");
    const dkv_ages *ages = replica_at(0)->ages[CACHE];
    CHECK(ages->lacks_ends || ages->is_filling);
    pass(60000);
    CHECK(ages->cap * sizeof(dkv_ages_row) <= limit / DKV_AGES_INDEX_PART);
    CHECK(!count(PAGES, 3000) && !ages->len && !ages->expiring.bytes);
    dkv_world_del(world);
}

static void the_rows_of_forgotten_keys_do_not_pile_up(void) {
    begin(1);
    declare("1000000000", "allkeys-lru");
    for (unsigned key = 0; key < 5000; key++) {
        uint64_t token = hash_of(key).token;
        put(key, 1, DAY_MS);
        CHECK(dkv_store_forget(replica_at(0)->options.store, token, token, 1));
    }
    CHECK(replica_at(0)->ages[CACHE]->len < 2000);
    dkv_world_del(world);
}

static void a_burst_waits_for_as_long_as_evictions_go_on(void) {
    begin(3);
    declare("4000", "allkeys-lru");
    for (uint16_t i = 0; i < n_nodes; i++) dkv_world_slow_disk(world, i, 50000, 0);
    uint64_t ops[600];
    int64_t begun_ns = dkv_world_now(world);
    for (unsigned i = 0; i < 600; i++) {
        dkv_request set = request_for(DKV_OP_PUT, i);
        set.level = DKV_LEVEL_QUORUM;
        set.local.wait_ms = 4000;
        set.local.waits_long = true;
        ops[i] = submit(0, set);
    }
    for (unsigned i = 0; i < 600; i++) CHECK(!await(ops[i]));
    CHECK(dkv_world_now(world) - begun_ns > DKV_TIMEOUT_DEFAULT_MS * MS);
    dkv_world_del(world);
}

static void leave_free_units(uint64_t units) {
    dkv_store *store = replica_at(0)->options.store;
    dkv_world_tell_space(world, 0, true);
    dkv_world_capacity(world, 0, dkv_world_disk_bytes(world, 0) + units * store->space.unit_bytes);
    dkv_store_ask_space(store);
}

static void a_heavy_write_that_has_begun_waits_for_room(void) {
    for (unsigned stays_full = 0; stays_full <= 1; stays_full++) {
        begin(1);
        declare("1000000", "allkeys-lru");
        dkv_request set = request_for(DKV_OP_TRANSACTION, PAGES);
        dkv_slice words[] = {dkv_slice_of("SET"), set.key, dkv_slice_of("value")};
        dkv_buf list = {0};
        CHECK(dkv_commands_add(&list, (dkv_args){words, 3}) == DKV_OK);
        set.commands = dkv_buf_slice(&list);
        set.peer.weight = DKV_WEIGHT_HEAVY;
        set.timeout_ms = 10000;
        uint64_t op = submit(0, set);
        for (int i = 0; !replica_at(0)->counts.heavy; i++)
            CHECK(i < 100000 && dkv_world_run_for(world, MS / 100) == DKV_OK);
        leave_free_units(5);
        pass(500);
        if (!stays_full) leave_free_units(100);
        CHECK(await(op) == (stays_full ? DKV_ERR_NO_SPACE : DKV_OK));
        CHECK(status().refused == stays_full);
        dkv_buf_free(&list);
        dkv_world_del(world);
    }
}

static const check_test tests[] = {
    CHECK_TEST(keys_that_are_read_outlast_two_turnovers),
    CHECK_TEST(all_replicas_learn_of_the_reads_that_count),
    CHECK_TEST(a_victim_that_is_read_stays),
    CHECK_TEST(a_started_node_tolerates_a_tenth_for_a_minute),
    CHECK_TEST(reads_survive_a_stop_of_all_nodes),
    CHECK_TEST(reads_survive_one_crash_or_lost_disk_after_another),
    CHECK_TEST(reads_move_with_all_replicas),
    CHECK_TEST(reads_survive_shrinking_and_regrouping),
    CHECK_TEST(expired_keys_go_before_older_ones),
    CHECK_TEST(an_expired_victim_that_is_written_again_stays),
    CHECK_TEST(only_keys_with_a_time_to_live_go),
    CHECK_TEST(large_collections_count_as_evictable_after_a_start),
    CHECK_TEST(earlier_victims_stay_after_a_switch_to_volatile),
    CHECK_TEST(recent_keys_keep_a_tenth_while_jobs_exceed_the_budget),
    CHECK_TEST(no_write_waits_while_jobs_exceed_the_budget),
    CHECK_TEST(only_sets_with_a_time_to_live_lack_the_last_third_of_the_index),
    CHECK_TEST(no_policy_and_no_touch_below_level_5),
    CHECK_TEST(keys_without_a_row_are_found_later),
    CHECK_TEST(the_rows_of_forgotten_keys_do_not_pile_up),
    CHECK_TEST(a_burst_waits_for_as_long_as_evictions_go_on),
    CHECK_TEST(a_heavy_write_that_has_begun_waits_for_room),
};

CHECK_MAIN(tests)

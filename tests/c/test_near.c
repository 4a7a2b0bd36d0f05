/* A node that lacks a key sends Redis reads to its nearest replica (coordinator/request/near.h). */
static char **zones, **hosts;
#define MEMBER(i, name) ((dkv_member){.id = (name), .zone = zones[i], .host = hosts[i]})
static unsigned char feature_level = 7;
#define FEATURE_LEVEL feature_level

#include "coordinator/lease/leases.h"
#include "model/commands.h"
#include "replica_world.h"

enum { KEYS = 12, ENTRY = 3 };

static char *unnamed[NODES_MAX];
static char keys[KEYS][16];

/* Stores keys that node `via` lacks. With four nodes, these all have the same replicas. */
static void store_keys(int via) {
    for (int n = 0, i = 0; n < KEYS; i++) {
        char *key = keys[n];
        snprintf(key, sizeof keys[n], "key%d", i);
        if (place(key, 0) == via || place(key, 1) == via || place(key, 2) == via) continue;
        CHECK(!put(place(key, 0), key, "10", DKV_LEVEL_ALL)->err);
        n++;
    }
}

static void begin(char **zone_names, char **host_names) {
    zones = zone_names;
    hosts = host_names;
    setup(4, 3);
    advance(1000);
    meet();
    store_keys(ENTRY);
}

/* Performs a read, and returns the node that got its first message. */
static int first_asked(int via, const dkv_request *asked) {
    drop_parked();
    const answer *a = ask(via, asked);
    int first = n_parked ? end_of(parked) : -1;
    for (int i = n_queued - 1; i >= 0; i--) {
        dkv_message_kind kind = queue[i].kind;
        if (kind == DKV_MSG_FETCH || kind == DKV_MSG_FORWARD) first = end_of(&queue[i]);
    }
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err && first >= 0);
    return first;
}

/* The nodes that `via` asks first for a GET or a STRLEN of any key. */
static unsigned readers(int via) {
    unsigned found = 0;
    for (int i = 0; i < KEYS; i++) {
        dkv_slice args[] = {dkv_slice_of("STRLEN"), dkv_slice_of(keys[i])};
        dkv_buf list = {0};
        CHECK(!dkv_commands_add(&list, (dkv_args){args, 2}));
        dkv_request fresh = {.op = DKV_OP_GET, .is_fresh = true, .key = args[1]};
        dkv_request query = {.op = DKV_OP_QUERY,
                             .level = DKV_LEVEL_QUORUM,
                             .key = args[1],
                             .commands = dkv_buf_slice(&list)};
        found |= bit(first_asked(via, &fresh));
        found |= bit(first_asked(via, &query));
        dkv_buf_free(&list);
    }
    return found;
}

static void each_node_reads_from_one_replica_of_its_own(void) {
    unsigned used = 0;
    begin(unnamed, unnamed);
    for (int via = 0; via < n_nodes; via++) {
        store_keys(via);
        unsigned found = readers(via);
        CHECK(__builtin_popcount(found) == 1 && !(used & found));
        used |= found;
    }
    teardown();
}

static void reads_stay_in_their_zone_or_on_their_host(void) {
    for (int near = 0; near < ENTRY; near++) {
        char *names[NODES_MAX] = {"a", "b", "c"};
        names[ENTRY] = names[near];
        begin(names, unnamed);
        CHECK(readers(ENTRY) == bit(near));
        teardown();
        begin(unnamed, names);
        CHECK(readers(ENTRY) == bit(near));
        teardown();
    }
}

static void a_plain_get_asks_the_owner(void) {
    begin((char *[NODES_MAX]){"a", "b", "c", "b"}, unnamed);
    for (int i = 0; i < KEYS; i++) {
        dkv_request plain = {.op = DKV_OP_GET, .key = dkv_slice_of(keys[i])};
        CHECK(first_asked(ENTRY, &plain) == place(keys[i], 0));
    }
    teardown();
}

static void avoid_a_dead_replica(unsigned char level) {
    feature_level = level;
    begin((char *[NODES_MAX]){"a", "b", "b", "b"}, unnamed);
    CHECK(readers(ENTRY) == bit(2));
    kill(2);
    if (level == 7) advance(DKV_GRANT_MS); /* queries wait for the end of its leases */
    get(ENTRY, keys[0], DKV_LEVEL_ALL);
    CHECK(readers(ENTRY) == bit(1));
    start(2);
    ADVANCE_UNTIL(readers(ENTRY) == bit(2));
    teardown();
}

static void reads_avoid_a_dead_replica_until_it_returns(void) {
    avoid_a_dead_replica(5);
    avoid_a_dead_replica(7);
}

static void reads_get_around_a_silent_replica(void) {
    begin((char *[NODES_MAX]){"a", "b", "c", "b"}, unnamed);
    park_all_to(1, DKV_MSG_FETCH, true);
    park_all_to(1, DKV_MSG_FORWARD, true);
    CHECK(readers(ENTRY) & ~bit(1));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(each_node_reads_from_one_replica_of_its_own),
    CHECK_TEST(reads_stay_in_their_zone_or_on_their_host),
    CHECK_TEST(a_plain_get_asks_the_owner),
    CHECK_TEST(reads_avoid_a_dead_replica_until_it_returns),
    CHECK_TEST(reads_get_around_a_silent_replica),
};

CHECK_MAIN(tests)

/* A holder of leases answers queries alone, and they stay linearizable (rules 17 to 20 of
 * coordinator/lease/leases.h). */
static unsigned char feature_level = 7;
#define FEATURE_LEVEL feature_level

#include "base/plant.h"
#include "coordinator/lease/leases.h"
#include "coordinator/request/meeting.h"
#include "model/commands.h"
#include "node/internal.h"
#include "replica_world.h"

#define PROMPT_MS 800u

static int home, other, holder; /* replicas of KEY */
static int outsider;

/* A request that shows the value of KEY, and changes nothing. */
typedef struct way {
    dkv_op op;
    const int *via;
} way;

static const way ways[] = {
    {DKV_OP_QUERY, &home},    {DKV_OP_QUERY, &other},      {DKV_OP_QUERY, &outsider},
    {DKV_OP_GET, &home},      {DKV_OP_GET, &outsider},     {DKV_OP_COMMAND, &home},
    {DKV_OP_COMMAND, &other}, {DKV_OP_TRANSACTION, &home}, {DKV_OP_TRANSACTION, &outsider},
};

#define WAYS_END (ways + sizeof ways / sizeof *ways)

static unsigned arrived(dkv_message_kind kind) {
    unsigned n = 0;
    for (int i = 0; i < n_nodes; i++) n += delivered[i][kind];
    return n;
}

static const answer *send_command(int via, dkv_request asked, const char *name) {
    dkv_slice args[] = {dkv_slice_of(name), dkv_slice_of(KEY)};
    dkv_buf list = {0};
    CHECK(!dkv_commands_add(&list, (dkv_args){args, 2}));
    asked.level = DKV_LEVEL_QUORUM;
    if (asked.op != DKV_OP_GET) asked.commands = dkv_buf_slice(&list);
    if (asked.op != DKV_OP_TRANSACTION) asked.key = args[1];
    const answer *a = ask(via, &asked);
    dkv_buf_free(&list);
    settle();
    return a;
}

/* With `awaits_all`, a transaction reads in a bundle. */
static const answer *begin_read(int via, dkv_op op) {
    bool awaits = op == DKV_OP_TRANSACTION;
    dkv_request asked = {.op = op, .awaits_all = awaits, .peer.awaits_briefly = awaits};
    return send_command(via, asked, op == DKV_OP_COMMAND ? "GETEX" : "GET");
}

static const answer *query(int via) {
    return begin_read(via, DKV_OP_QUERY);
}

static bool shows(const answer *a, const char *value) {
    for (unsigned ms = 0; !a->times && ms < PROMPT_MS; ms += 5) advance(5);
    CHECK(a->times && !a->err && a->len >= 2);
    return !memcmp(a->len > 2 ? a->value + DKV_ANSWER_HEAD : a->value, value, 2);
}

static bool answers_alone(int via, const char *value) {
    unsigned before = arrived(DKV_MSG_FETCH);
    CHECK(shows(query(via), value));
    return arrived(DKV_MSG_FETCH) == before;
}

/* Enough queries for leases. Returns whether the last one was answered alone. */
static bool query_often(int via, const char *value) {
    for (int i = 0; i < 9; i++) answers_alone(via, value);
    return answers_alone(via, value);
}

static int read_from_kernel(void *disk, dkv_disk_job *job) {
    job->only_cached = false;
    return dkv_sim_disk_look(disk, job);
}

static void begin_with_put(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    read_cached = read_from_kernel;
    setup(4, 3);
    advance(1000);
    meet();
    find_replicas();
    home =
        dkv_homes_at(nodes[0].node->replica, dkv_hash_key(0, dkv_slice_of(KEY)).token).members[0];
    holder = home == owner ? second : owner;
    other = owner + second + third - home - holder;
    outsider = 6 - owner - second - third;
    CHECK(!put(home, KEY, "9", DKV_LEVEL_ALL)->err);
}

/* The value 10 comes from a round, so that the replicas are ready for promises and bundles. */
static void begin_without_leases(void) {
    begin_with_put();
    CHECK(!send_command(home, (dkv_request){.op = DKV_OP_COMMAND}, "INCR")->err);
    advance(5);
}

static void begin(void) {
    begin_without_leases();
    CHECK(query_often(holder, "10"));
}

/* It gets neither records nor revocations. */
static void let_holder_miss(void) {
    park_all_to(holder, DKV_MSG_APPLY, true);
    park_all_to(holder, DKV_MSG_REVOKE, true);
    for (int i = 0; i < n_nodes; i++) park_all_to(i, DKV_MSG_SUMS, true);
}

static void silence_holder(void) {
    let_holder_miss();
    park_all_to(holder, DKV_MSG_FETCH, true);
    park_all_to(holder, DKV_MSG_FORWARD, true);
}

/* The nodes in the mask get the value 11 from a write that is never confirmed. */
static void leave_unconfirmed(unsigned mask) {
    for (int i = 0; i < n_nodes; i++) {
        if (mask & bit(i)) plant(i, KEY, "11", dkv_hlc_of_ms(wall_ms(home)));
    }
    advance(5);
}

/* The holder renews its leases while it can. After the read, it must show the same value. */
static void expect_no_way_back(const answer *read) {
    for (unsigned ms = 0; !read->times && ms < PROMPT_MS; ms += 20) {
        query(holder);
        advance(20);
    }
    CHECK(read->times && shows(read, "11") && shows(query(holder), "11"));
}

static dkv_version version_at(int i) {
    dkv_store_entry entry = {0};
    dkv_store_peek(dkv_node_store(nodes[i].node), dkv_hash_key(0, dkv_slice_of(KEY)), &entry);
    return entry.version;
}

/* ---- rule 17 ---- */

static void no_read_shows_what_a_holder_lacks(void) {
    for (const way *w = ways; w < WAYS_END; w++) {
        for (int is_silent = 0; is_silent < 2; is_silent++) {
            begin();
            is_silent ? silence_holder() : let_holder_miss();
            leave_unconfirmed(bit(home) | bit(other));
            expect_no_way_back(begin_read(*w->via, w->op));
            teardown();
        }
    }
}

static void a_round_that_repeats_a_record_waits_for_a_holder(void) {
    begin();
    let_holder_miss();
    leave_unconfirmed(bit(home));
    expect_no_way_back(begin_read(home, DKV_OP_COMMAND));
    teardown();
}

/* The holder's record stands for a confirmed write of level ONE. */
static void no_round_writes_for_a_silent_holder(void) {
    begin();
    silence_holder();
    leave_unconfirmed(bit(home) | bit(other));
    plant(holder, KEY, "12", dkv_hlc_of_ms(wall_ms(home)));
    advance(5);
    CHECK(shows(begin_read(home, DKV_OP_COMMAND), "11"));
    CHECK(dkv_version_cmp(version_at(home), version_at(holder)) < 0);
    teardown();
}

static void a_new_lease_does_not_cover_a_missed_read(void) {
    for (const way *w = ways; w < WAYS_END; w++) {
        begin();
        advance(2 * DKV_GRANT_MS);
        silence_holder();
        leave_unconfirmed(bit(home) | bit(other));
        CHECK(shows(begin_read(*w->via, w->op), "11"));
        for (int i = 0; i < n_nodes; i++) park(holder, i, DKV_MSG_FETCH, true);
        for (int i = 0; i < 10; i++) query(holder);
        for (int i = 0; i < n_nodes; i++) park(holder, i, DKV_MSG_FETCH, false);
        CHECK(shows(query(holder), "11"));
        teardown();
    }
}

static void a_read_does_not_wait_for_the_disk_of_a_holder(void) {
    const int *vias[] = {&home, &other, &outsider};
    for (size_t i = 0; i < sizeof vias / sizeof *vias; i++) {
        begin();
        nodes[holder].slow_disk = true;
        leave_unconfirmed(bit(home) | bit(other));
        const answer *a = begin_read(*vias[i], DKV_OP_GET);
        CHECK(a->times && shows(a, "11") && !arrived(DKV_MSG_REVOKE));
        CHECK(shows(query(holder), "11"));
        teardown();
    }
}

static void a_dead_holder_delays_reads_only_until_its_lease_ends(void) {
    begin();
    kill(holder);
    leave_unconfirmed(bit(home) | bit(other));
    const answer *a = query(other);
    CHECK(!a->times && query(home)->times == 0);
    advance(DKV_GRANT_MS);
    CHECK(a->times && shows(a, "11"));
    teardown();
}

/* ---- rules 18 and 20 ---- */

static void a_holder_answers_queries_alone(void) {
    begin();
    CHECK(query_often(home, "10") && query_often(outsider, "10"));
    CHECK(!send_command(home, (dkv_request){.op = DKV_OP_COMMAND}, "INCR")->err);
    CHECK(answers_alone(home, "11"));
    CHECK(!answers_alone(holder, "11") && answers_alone(holder, "11"));
    teardown();
}

/* Its reply may have been lost. Only a majority's answers keep the put from being repeated. */
static void a_confirmed_put_is_read_from_a_majority_once(void) {
    begin_with_put();
    CHECK(!put(home, KEY, "11", DKV_LEVEL_QUORUM)->err && query_often(home, "11"));
    CHECK(!put(home, KEY, "12", DKV_LEVEL_QUORUM)->err);
    CHECK(!answers_alone(home, "12") && answers_alone(home, "12"));
    teardown();
}

static void a_holder_shows_no_record_that_it_has_alone(void) {
    begin();
    for (int i = 0; i < n_nodes; i++) park_all_to(i, DKV_MSG_APPLY, true);
    leave_unconfirmed(bit(holder));
    CHECK(!query(holder)->times);
    teardown();
}

/* Two replicas may have reported the write before the client began to track the key. */
static void a_tracked_query_asks_a_majority(void) {
    begin();
    leave_unconfirmed(bit(home) | bit(other));
    dkv_request tracked = {.op = DKV_OP_QUERY, .peer.wants_end = true};
    CHECK(shows(send_command(holder, tracked, "GET"), "11"));
    teardown();
}

static void level_6_has_no_leases_for_queries(void) {
    feature_level = 6;
    begin_without_leases();
    feature_level = 7;
    for (int i = 0; i < 10; i++) query(holder);
    CHECK(!arrived(DKV_MSG_LEASE));
    teardown();
}

/* ---- rule 19 ---- */

static void an_outsider_asks_the_next_replica_if_one_is_silent(void) {
    const int *silent[] = {&home, &other};
    for (size_t i = 0; i < 2; i++) {
        begin();
        silence_holder();
        park_all_to(*silent[i], DKV_MSG_FORWARD, true);
        leave_unconfirmed(bit(home) | bit(other));
        expect_no_way_back(begin_read(outsider, DKV_OP_GET));
        teardown();
    }
}

static void an_outsider_reads_without_a_dead_replica(void) {
    begin_without_leases();
    kill(holder);
    leave_unconfirmed(bit(home) | bit(other));
    dkv_version before = version_at(home);
    unsigned forwards = arrived(DKV_MSG_FORWARD);
    for (int i = 0; i < 3; i++) CHECK(shows(begin_read(outsider, DKV_OP_GET), "11"));
    CHECK(arrived(DKV_MSG_FORWARD) == forwards + 1 && !dkv_version_cmp(version_at(home), before));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(no_read_shows_what_a_holder_lacks),
    CHECK_TEST(a_round_that_repeats_a_record_waits_for_a_holder),
    CHECK_TEST(no_round_writes_for_a_silent_holder),
    CHECK_TEST(a_new_lease_does_not_cover_a_missed_read),
    CHECK_TEST(a_read_does_not_wait_for_the_disk_of_a_holder),
    CHECK_TEST(a_dead_holder_delays_reads_only_until_its_lease_ends),
    CHECK_TEST(a_holder_answers_queries_alone),
    CHECK_TEST(a_confirmed_put_is_read_from_a_majority_once),
    CHECK_TEST(a_holder_shows_no_record_that_it_has_alone),
    CHECK_TEST(a_tracked_query_asks_a_majority),
    CHECK_TEST(level_6_has_no_leases_for_queries),
    CHECK_TEST(an_outsider_asks_the_next_replica_if_one_is_silent),
    CHECK_TEST(an_outsider_reads_without_a_dead_replica),
};

CHECK_MAIN(tests)

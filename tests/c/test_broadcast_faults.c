/* The promise of csrc/core/pubsub/broadcast.h in the simulated world. Each node has a publisher and
 * a subscriber, which connect again when they were closed. */
#include "base/plant.h"
#include "change_world.h"
#include "sim/operator.h"

#define MEMBERS 4u
#define MACHINES (MEMBERS + DKV_OPERATOR_SPARES)
#define PUBLISHERS_MAX 256u

/* Its publications have the numbers 1, 2, ... */
typedef struct publisher {
    uint32_t begun, succeeded;
} publisher;

typedef struct machine {
    uint64_t run;       /* that these clients belong to; 0: none */
    uint32_t publisher; /* its index */
    enum { CLOSED, ASKING, CONFIRMED } subscriber;
    uint32_t last[PUBLISHERS_MAX];   /* the latest publication that the subscriber has got */
    uint32_t before[PUBLISHERS_MAX]; /* the latest one that began before it was confirmed */
} machine;

static publisher publishers[PUBLISHERS_MAX];
static uint32_t n_publishers;
static machine machines[MACHINES];
static uint64_t n_delivered, n_closed, n_counted, n_unknown;

/* The latest publication that the subscriber has got, or need not get. */
static uint32_t reached(const machine *m, uint32_t from) {
    return m->last[from] > m->before[from] ? m->last[from] : m->before[from];
}

static uint32_t on_deliver(void *user, uint16_t node, const dkv_publication *publication) {
    if (publication->kind) return 0;
    machine *m = &machines[node];
    uint32_t from = dkv_le32(publication->payload.data);
    uint32_t number = dkv_le32(publication->payload.data + 4);
    (void)user;
    if (m->subscriber != CONFIRMED) return 0;
    CHECK(number > m->last[from]);
    CHECK(number <= reached(m, from) + 1);
    m->last[from] = number;
    n_delivered++;
    return 1;
}

static void on_miss(void *user, uint16_t node) {
    (void)user;
    if (machines[node].subscriber != CONFIRMED) return;
    machines[node].subscriber = CLOSED;
    n_closed++;
}

static bool on_has_subscribers(void *user, uint16_t node) {
    (void)user;
    return machines[node].subscriber == CONFIRMED;
}

/* The id is twice the node, plus 1 for its publisher. */
static void on_ended(void *user, uint32_t id, const dkv_reply *reply) {
    machine *m = &machines[id / 2];
    publisher *p = &publishers[m->publisher];
    (void)user;
    if (id % 2) {
        CHECK(p->begun == p->succeeded + 1);
        n_unknown += reply->outcome == DKV_OUTCOME_UNKNOWN;
        if (reply->outcome == DKV_OUTCOME_UNKNOWN) return; /* this publisher gives up */
        p->begun = p->succeeded += !reply->err;
        n_counted += (uint64_t)reply->number;
        return;
    }
    CHECK(m->subscriber == ASKING);
    m->subscriber = reply->err ? CLOSED : CONFIRMED;
    memset(m->last, 0, sizeof m->last);
    for (uint32_t i = 0; i < PUBLISHERS_MAX; i++) m->before[i] = publishers[i].begun;
}

/* Clients end with the process of their node. Call it before a new process runs. */
static void note_runs(void) {
    for (uint16_t i = 0; i < MACHINES; i++) {
        dkv_node *node = dkv_world_node(world, i);
        uint64_t run = node ? dkv_store_position(dkv_node_store(node)).run : 0;
        if (run == machines[i].run) continue;
        machines[i] = (machine){.run = run, .publisher = n_publishers};
        n_publishers += run != 0;
        CHECK(n_publishers < PUBLISHERS_MAX);
    }
}

static void publish(uint16_t node) {
    publisher *p = &publishers[machines[node].publisher];
    uint8_t bytes[8];
    if (!machines[node].run || p->begun > p->succeeded) return;
    dkv_put_le32(bytes, machines[node].publisher);
    dkv_put_le32(bytes + 4, ++p->begun);
    dkv_publication publication = {.payload = {bytes, sizeof bytes}};
    if (!dkv_world_broadcast(world, node, 2u * node + 1, &publication)) p->begun--;
}

static void subscribe(uint16_t node) {
    if (machines[node].subscriber != CLOSED) return;
    machines[node].subscriber = ASKING;
    if (!dkv_world_broadcast(world, node, 2u * node, NULL)) machines[node].subscriber = CLOSED;
}

static void pass(unsigned ms) {
    note_runs();
    CHECK(dkv_world_run_for(world, ms * MS) == DKV_OK);
    note_runs();
}

/* Some nodes publish for a while. Subscribers connect again. */
static void run_clients(unsigned ms, uint64_t publishing) {
    note_runs();
    for (unsigned passed = 0; passed < ms; passed += 20) {
        for (uint16_t i = 0; i < MACHINES; i++) {
            subscribe(i);
            if (publishing >> i & 1 && dkv_rand_below(&dice, 2)) publish(i);
        }
        if (passed + 20 < ms) pass(20);
    }
}

/* Two statements, because compilers evaluate arguments in different orders. */
static void run_some_clients(unsigned ms_max) {
    unsigned ms = 1 + (unsigned)dkv_rand_below(&dice, ms_max);
    run_clients(ms, dkv_rand_next(&dice));
}

static void start_members(void) {
    for (uint16_t i = 0; i < MACHINES; i++) {
        bool is_lost = dkv_world_is_member(world, i) && dkv_world_map(world)->members[i].lost;
        if (dkv_world_is_member(world, i) && !is_lost) CHECK(dkv_world_start(world, i) == DKV_OK);
    }
}

/* Subscribers that stay connected lack nothing. */
static void check_complete(void) {
    pass(8000);
    for (uint16_t i = 0; i < MACHINES; i++) {
        if (machines[i].subscriber != CONFIRMED || !dkv_world_is_member(world, i)) continue;
        for (uint32_t p = 0; p < n_publishers; p++) {
            CHECK(reached(&machines[i], p) >= publishers[p].succeeded);
        }
    }
}

static void begin(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup(MACHINES, DKV_OPERATOR_SPARES, 2);
    memset(publishers, 0, sizeof publishers);
    memset(machines, 0, sizeof machines);
    n_publishers = 0;
    n_delivered = n_closed = n_counted = n_unknown = 0;
    dkv_world_observe(world, &(dkv_sim_observer){.deliver = on_deliver,
                                                 .miss = on_miss,
                                                 .has_subscribers = on_has_subscribers,
                                                 .broadcast_ended = on_ended});
    run_clients(500, 0);
}

static void heal(void) {
    dkv_world_heal(world);
    dkv_world_set_net(world, &(dkv_net_options){0});
    for (uint16_t i = 0; i < MACHINES; i++) {
        dkv_world_resume(world, i);
        dkv_world_firewall(world, i, false);
    }
    start_members();
}

static uint16_t any_member(void) {
    for (;;) {
        uint16_t node = (uint16_t)dkv_rand_below(&dice, MACHINES);
        if (dkv_world_is_member(world, node)) return node;
    }
}

static void disturb(void) {
    uint16_t one = any_member(), other = any_member();
    dkv_net_options datagrams = {.drop_ppm = 20000, .reorder_ppm = 100000};
    switch (dkv_rand_below(&dice, 12)) {
    case 0: dkv_world_kill(world, one); break;
    case 1: dkv_world_power_cut(world, one); break;
    case 2: dkv_world_pause(world, one); break;
    case 3: dkv_world_firewall(world, one, true); break;
    case 4: dkv_world_set_net(world, &(dkv_net_options){.break_ppm = 20000}); break;
    case 5: dkv_world_set_net(world, &datagrams); break;
    case 6: dkv_operator_act(world, &dice, true); break;
    case 7:
    case 8: dkv_world_leave(world, one, true); break;
    case 9: start_members(); break;
    default:
        if (one != other) dkv_world_cut(world, one, other);
    }
}

static void subscribers_get_everything_or_are_closed(void) {
    uint64_t first = check_seed, delivered = 0, closed = 0;
    for (; check_seed < first + check_runs / 5 + 1; check_seed++) {
        begin();
        for (int episode = 0; episode < 4; episode++) {
            for (uint64_t n = 1 + dkv_rand_below(&dice, 4); n; n--) {
                disturb();
                run_some_clients(2500);
            }
            heal();
            pass(1000);
            start_members(); /* those that were stopping */
            check_complete();
            run_clients(200, 0);
        }
        delivered += n_delivered;
        closed += n_closed;
        dkv_world_del(world);
    }
    check_seed = first;
    CHECK(closed && delivered > 20 * closed);
}

static void a_rolling_restart_and_a_join_close_no_other_subscriber(void) {
    begin();
    for (uint16_t i = 0; i < MEMBERS; i++) {
        run_clients(300, UINT64_MAX);
        CHECK(dkv_world_leave(world, i, true) == DKV_OK);
        run_clients(500, UINT64_MAX);
        CHECK(!dkv_world_is_running(world, i));
        start_members();
        run_clients(1500, UINT64_MAX);
    }
    dkv_cluster_map *map = copy_map();
    add(map, MEMBERS);
    change(0, map);
    dkv_cluster_map_del(map);
    start_members();
    run_clients(3000, UINT64_MAX);
    check_complete();
    CHECK(machines[MEMBERS].subscriber == CONFIRMED);
    CHECK(n_closed == 0 && n_delivered > 1000 && n_counted == n_delivered);
    dkv_world_del(world);
}

/* Rule 6. */
static void a_removal_closes_nobody(void) {
    begin();
    run_clients(300, UINT64_MAX);
    dkv_cluster_map *map = copy_map();
    map->members[0].leaves = true;
    change(1, map);
    dkv_cluster_map_del(map);
    run_clients(3000, UINT64_MAX);
    CHECK(!dkv_world_is_member(world, 0) && n_closed == 0);
    check_complete();
    dkv_world_del(world);
}

/* Rule 5. */
static void a_member_that_has_gone_hides_no_loss(void) {
    begin();
    dkv_world_cut(world, 3, 0);
    run_clients(3000, 1u << 3);
    dkv_world_power_cut(world, 3);
    dkv_cluster_map *map = copy_map();
    map->members[3].leaves = map->members[3].lost = true;
    change(0, map);
    dkv_cluster_map_del(map);
    check_complete();
    dkv_world_del(world);
}

/* ---- members on probation (csrc/core/pubsub/probation.h) ---- */

enum { NEW = MEMBERS, SECOND_NEW, ABSENT };

/* The change cannot end, because its last new member has not started. */
static void begin_growth(uint16_t first, uint16_t last) {
    dkv_cluster_map *map = copy_map();
    for (uint16_t i = first; i <= last; i++) add(map, i);
    change(0, map);
    dkv_cluster_map_del(map);
    for (uint16_t i = first; i < last; i++) CHECK(dkv_world_start(world, i) == DKV_OK);
    run_clients(2000, 0);
}

static void cancel(void) {
    CHECK(dkv_world_ask_change(world, 0, NULL) == DKV_OK);
    pass(8000);
    CHECK(dkv_world_map(world)->move == DKV_MOVE_NONE && !dkv_world_is_member(world, NEW));
}

static void check_nobody_is_closed(void) {
    check_complete();
    for (uint16_t i = 0; i < MEMBERS; i++) CHECK(machines[i].subscriber == CONFIRMED);
}

static void separate(uint16_t a, uint16_t b) {
    dkv_world_cut(world, a, b);
    dkv_world_cut(world, b, a);
}

/* Returns whether it has succeeded. */
static bool publish_at_new_member(void) {
    const publisher *p = &publishers[machines[NEW].publisher];
    publish(NEW);
    pass(4000);
    return p->succeeded == p->begun;
}

/* The first one has a subscriber before the second one starts. */
static void members_that_join_together_close_nobody(void) {
    begin();
    begin_growth(NEW, SECOND_NEW);
    run_clients(3000, UINT64_MAX);
    CHECK(machines[NEW].subscriber == CONFIRMED);
    start_members();
    run_clients(3000, UINT64_MAX);
    check_complete();
    CHECK(machines[SECOND_NEW].subscriber == CONFIRMED && n_closed == 0);
    dkv_world_del(world);
}

/* Its first run publishes unheard, and crashes. */
static void a_member_that_joins_beside_another_hides_no_loss(void) {
    begin();
    begin_growth(NEW, SECOND_NEW);
    run_clients(3000, 0);
    CHECK(machines[NEW].subscriber == CONFIRMED);
    separate(NEW, SECOND_NEW);
    start_members();
    run_clients(6000, 1u << SECOND_NEW);
    CHECK(publishers[machines[SECOND_NEW].publisher].succeeded);
    dkv_world_power_cut(world, SECOND_NEW);
    heal();
    check_complete();
    dkv_world_del(world);
}

static void a_cancellation_without_the_new_members_closes_nobody(void) {
    begin();
    begin_growth(NEW, ABSENT);
    run_clients(500, UINT64_MAX);
    CHECK(publishers[machines[NEW].publisher].succeeded);
    dkv_world_pause(world, NEW);
    dkv_world_kill(world, SECOND_NEW);
    cancel();
    dkv_world_resume(world, NEW);
    publish(NEW);
    check_nobody_is_closed();
    dkv_world_del(world);
}

static void a_new_member_that_is_cut_off_confirms_nothing(void) {
    begin();
    begin_growth(NEW, ABSENT);
    for (uint16_t i = 0; i < MEMBERS; i++) {
        separate(NEW, i);
        separate(SECOND_NEW, i);
    }
    publish_at_new_member();
    cancel();
    check_nobody_is_closed();
    CHECK(n_unknown == 1);
    dkv_world_del(world);
}

/* It has a witness, is then cut off, and does not learn that it was removed. */
static void a_removed_new_member_confirms_nothing(void) {
    begin();
    begin_growth(NEW, SECOND_NEW);
    separate(NEW, 0);
    CHECK(publish_at_new_member());
    for (uint16_t i = 1; i < MEMBERS; i++) separate(NEW, i);
    cancel();
    run_clients(2000, 0);
    CHECK(!publish_at_new_member());
    check_nobody_is_closed();
    dkv_world_del(world);
}

static void count_success(void *user, uint32_t id, const dkv_reply *reply) {
    (void)id;
    CHECK(!reply->err);
    ++*(unsigned *)user;
}

/* It has a witness. Its publications overlap for some seconds, and the last one is large. */
static void a_new_member_publishes_to_idle_members(void) {
    static uint8_t bytes[5 << 20];
    unsigned n_succeeded = 0, n = 3000;
    begin();
    begin_growth(NEW, SECOND_NEW);
    separate(NEW, 0);
    CHECK(publish_at_new_member());
    dkv_world_heal(world);
    for (uint16_t i = 0; i < MACHINES; i++) machines[i].subscriber = CLOSED;
    dkv_world_observe(world, &(dkv_sim_observer){.user = &n_succeeded,
                                                 .has_subscribers = on_has_subscribers,
                                                 .broadcast_ended = count_success});
    pass(65000); /* until no node listens */
    dkv_world_set_net(world, &(dkv_net_options){.latency = {.low_us = 5000, .high_us = 5000}});
    for (unsigned i = 1; i <= n; i++) {
        dkv_publication publication = {.payload = {bytes, i < n ? 8 : sizeof bytes}};
        CHECK(dkv_world_broadcast(world, NEW, i, &publication));
        pass(1);
    }
    pass(4000);
    CHECK(n_succeeded == n);
    dkv_world_del(world);
}

/* Only node 1 gets a publication, and it cannot tell the others. */
static void lose_a_publication(void) {
    begin();
    begin_growth(NEW, SECOND_NEW);
    for (uint16_t i = 0; i < MEMBERS; i++) {
        if (i == 1) continue;
        separate(NEW, i);
        separate(1, i);
    }
    pass(4000);
    CHECK(publish_at_new_member());
    dkv_world_power_cut(world, NEW);
}

static void a_witness_reports_a_loss_after_the_cancellation(void) {
    lose_a_publication();
    CHECK(dkv_world_ask_change(world, 0, NULL) == DKV_OK);
    pass(3000);
    for (unsigned i = NEW; i <= SECOND_NEW; i++) { /* before the witness can tell anybody */
        CHECK(dkv_world_ask_loss(world, 0, (uint16_t)i) == DKV_OK);
        pass(3000);
    }
    CHECK(dkv_world_map(world)->members[NEW].lost && machines[3].subscriber == CONFIRMED);
    dkv_world_heal(world);
    check_complete();
    dkv_world_del(world);
}

static void a_witness_that_restarts_hides_no_loss(void) {
    lose_a_publication();
    dkv_world_kill(world, 1);
    note_runs();
    CHECK(dkv_world_start(world, 1) == DKV_OK);
    dkv_world_heal(world);
    pass(3000);
    cancel();
    check_complete();
    dkv_world_del(world);
}

static void a_doubt_closes_nobody_in_an_orderly_or_later_change(void) {
    begin();
    dkv_world_kill(world, 3);
    begin_growth(NEW, NEW);
    CHECK(dkv_world_start(world, NEW) == DKV_OK);
    pass(1000);
    CHECK(publish_at_new_member());
    CHECK(dkv_world_ask_change(world, 0, NULL) == DKV_OK);
    pass(1000);
    CHECK(dkv_world_start(world, 3) == DKV_OK);
    pass(5000);
    check_complete();
    CHECK(n_closed == 0);
    begin_growth(SECOND_NEW, SECOND_NEW);
    cancel();
    check_nobody_is_closed();
    dkv_world_del(world);
}

static void cancellations_under_faults_hide_no_loss(void) {
    uint64_t first = check_seed;
    for (; check_seed < first + check_runs / 5 + 1; check_seed++) {
        begin();
        begin_growth(NEW, ABSENT);
        for (uint64_t n = dkv_rand_below(&dice, 4); n; n--) {
            dkv_world_cut(world, NEW, (uint16_t)dkv_rand_below(&dice, MEMBERS));
            run_some_clients(1000);
        }
        dkv_world_ask_change(world, 0, NULL);
        disturb();
        run_some_clients(4000);
        dkv_world_power_cut(world, NEW);
        pass(4000);
        heal();
        check_complete();
        dkv_world_del(world);
    }
    check_seed = first;
}

/* ---- other conditions ---- */

static void a_node_with_a_full_disk_publishes(void) {
    begin();
    dkv_world_capacity(world, 0, 1);
    run_clients(400, 1);
    CHECK(publishers[machines[0].publisher].succeeded && !n_closed);
    CHECK(dkv_store_is_marked(dkv_node_store(dkv_world_node(world, 0))));
    check_complete();
    dkv_world_del(world);
}

static void nothing_is_sent_below_feature_level_2(void) {
    earlier_release = 1u << 1;
    begin();
    earlier_release = 0;
    run_clients(500, UINT64_MAX);
    CHECK(dkv_world_leave(world, 0, true) == DKV_OK);
    pass(500);
    CHECK(machines[2].subscriber == CLOSED && !publishers[machines[2].publisher].succeeded);
    CHECK(!dkv_world_received_above_level(world, 1));
    dkv_world_del(world);
}

static void nobody_waits_for_a_slow_listener(void) {
    begin();
    dkv_world_slow_path(world, 0, 1, &(dkv_path){.latency = {150000, 150000, false}});
    run_clients(2000, 1);
    pass(20);
    const publisher *p = &publishers[machines[0].publisher];
    for (int i = 0; i < 50; i++) {
        publish(0);
        pass(20);
        CHECK(p->succeeded == p->begun);
    }
    check_complete();
    CHECK(!n_closed);
    dkv_world_del(world);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(subscribers_get_everything_or_are_closed),
    CHECK_TEST(a_rolling_restart_and_a_join_close_no_other_subscriber),
    CHECK_TEST(a_removal_closes_nobody),
    CHECK_TEST(a_member_that_has_gone_hides_no_loss),
    CHECK_TEST(members_that_join_together_close_nobody),
    CHECK_TEST(a_member_that_joins_beside_another_hides_no_loss),
    CHECK_TEST(a_cancellation_without_the_new_members_closes_nobody),
    CHECK_TEST(a_new_member_that_is_cut_off_confirms_nothing),
    CHECK_TEST(a_removed_new_member_confirms_nothing),
    CHECK_TEST(a_new_member_publishes_to_idle_members),
    CHECK_TEST(a_witness_reports_a_loss_after_the_cancellation),
    CHECK_TEST(a_witness_that_restarts_hides_no_loss),
    CHECK_TEST(a_doubt_closes_nobody_in_an_orderly_or_later_change),
    CHECK_SLOW_TEST(cancellations_under_faults_hide_no_loss),
    CHECK_TEST(a_node_with_a_full_disk_publishes),
    CHECK_TEST(nothing_is_sent_below_feature_level_2),
    CHECK_TEST(nobody_waits_for_a_slow_listener),
};
CHECK_MAIN(tests)

/* Liveness, handshakes and trust (member/) in a network without delays, driven by the test. */
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "check.h"
#include "member/peers.h"

enum { NODES_MAX = 5, QUEUE_MAX = 256 };

/* A message or link event in flight. */
typedef struct item {
    int to;
    enum { ITEM_OPENED, ITEM_ACCEPTED, ITEM_CLOSED, ITEM_MESSAGE } kind;
    dkv_link link; /* as the receiver names it */
    dkv_message message;
} item;

typedef struct node {
    int index;
    dkv_cluster_map *map;
    dkv_placement *placement;
    dkv_trust trust;
    dkv_peers *peers;
    unsigned starts;
    bool silent;     /* stopped: it handles no events */
    bool slow_disk;  /* facts do not become durable */
    bool refuses;    /* connections to it are refused */
    int64_t skew_ms; /* of its wall clock */
    unsigned pings;  /* pings that it received */
    unsigned ups, downs;
    unsigned links;        /* links that it opened */
    unsigned closed;       /* links of either kind that it closed */
    dkv_position position; /* of its store */
    dkv_position checked;  /* the latest one that a peer remembered */
    int write_err;         /* what it would answer to a write */
    bool met_namesake;     /* it logged that a peer belongs to another cluster with the same name */
    unsigned twins;        /* how often it logged that a peer runs twice */
} node;

static dkv_rings rings;
static node nodes[NODES_MAX];
static int n_nodes;
static item queue[QUEUE_MAX];
static int n_queued;
static int64_t now_ns;
static dkv_effects effects[NODES_MAX];

static dkv_moment moment(int i) {
    return (dkv_moment){now_ns, (uint64_t)(1000000000 + now_ns / 1000000 + nodes[i].skew_ms),
                        &effects[i], 0};
}

static void push(item it) {
    CHECK(n_queued < QUEUE_MAX);
    queue[n_queued++] = it;
}

/* Each end has its own number for a link. The opener's number is odd and contains the acceptor's
 * index. The acceptor's number is the even number before it, with the opener's index and its count
 * of starts on top. */
enum { OPENER_SHIFT = 56, STARTS_SHIFT = 48 };

static dkv_link accepted_name(const node *opener, dkv_link link) {
    return (link - 1) | (uint64_t)(opener->index + 1) << OPENER_SHIFT |
           (uint64_t)opener->starts << STARTS_SHIFT;
}

static int peer_in(dkv_link link) {
    return (int)(link >> 1 & 1023);
}

static void fx_connect(void *user, uint16_t peer, dkv_link link) {
    node *from = user;
    from->links++;
    if (nodes[peer].refuses) {
        push((item){.to = from->index, .kind = ITEM_CLOSED, .link = link});
        return;
    }
    push((item){.to = from->index, .kind = ITEM_OPENED, .link = link});
    push((item){.to = peer, .kind = ITEM_ACCEPTED, .link = accepted_name(from, link)});
}

static void fx_close(void *user, dkv_link link) {
    node *from = user;
    (void)link;
    from->closed++;
}

static void fx_send(void *user, dkv_link link, const dkv_message *message) {
    node *from = user;
    item it = {.kind = ITEM_MESSAGE, .message = *message};
    if (link & 1) {
        it.to = peer_in(link);
        it.link = accepted_name(from, link);
    } else {
        it.to = (int)(link >> OPENER_SHIFT) - 1;
        it.link = (link & ((UINT64_C(1) << STARTS_SHIFT) - 1)) | 1;
    }
    push(it);
}

static void fx_log(void *user, const dkv_notice *notice) {
    node *n = user;
    CHECK(strlen(notice->text) > 0 && strlen(notice->event) > 0);
    n->met_namesake |= strstr(notice->text, "another cluster that is also named test") != NULL;
    n->twins += strcmp(notice->event, "peer_runs_twice") == 0;
}

static void changed(void *user, const dkv_moment *at, uint16_t peer) {
    node *n = user;
    (void)at;
    if (dkv_peers_reach(n->peers, peer) == DKV_REACH_UP) {
        n->ups++;
    } else {
        n->downs++;
    }
}

static uint8_t own_first_use(void *user) {
    (void)user;
    return 0;
}

static int own_write_err(void *user) {
    const node *n = user;
    return n->write_err;
}

static dkv_position own_position(void *user) {
    const node *n = user;
    return n->position;
}

static void check_position(void *user, const dkv_moment *at, uint16_t peer,
                           const dkv_hello *hello) {
    node *n = user;
    dkv_position position = hello->remembered_position;
    (void)at;
    (void)peer;
    if (position.end > n->checked.end) n->checked = position;
}

static uint16_t first_weight; /* weight of n1 in new maps; 0: the default */
static uint64_t cluster_id;   /* of new maps */
static uint64_t epoch;        /* likewise */

static dkv_slice encoded_map(void *user) {
    (void)user;
    return (dkv_slice){0};
}

static dkv_told_features own_features(void *user) {
    (void)user;
    return (dkv_told_features){DKV_FEATURE_LEVEL_MAX, 1, .founds = false};
}

static void features_heard(void *user, const dkv_moment *at, uint16_t peer,
                           dkv_told_features told) {
    (void)user;
    (void)at;
    (void)peer;
    CHECK(told.highest == DKV_FEATURE_LEVEL_MAX);
}

static dkv_cluster_map *make_map(int n) {
    dkv_cluster_map *map;
    CHECK(dkv_cluster_map_new("test", 1, &map) == DKV_OK);
    map->cluster_id = cluster_id;
    map->epoch = epoch;
    for (int i = 0; i < n; i++) {
        char id[] = {'n', (char)('1' + i), 0};
        dkv_member member = {.id = id, .weight = i == 0 ? first_weight : 0};
        CHECK(dkv_cluster_map_add(map, &member) == DKV_OK);
    }
    return map;
}

/* Starts node `i` with a store and the facts in it. */
static void start(int i, uint64_t store_id, dkv_slice facts) {
    node *n = &nodes[i];
    n->index = i;
    n->starts++;
    n->map = make_map(n_nodes);
    effects[i] = (dkv_effects){
        .user = n, .connect = fx_connect, .close = fx_close, .send = fx_send, .log = fx_log};
    CHECK(dkv_placement_new(&rings, n->map, (uint16_t)i, &n->placement) == DKV_OK);
    CHECK(dkv_trust_init(&n->trust, n->placement, store_id, facts) == DKV_OK);
    dkv_peers_options options = {
        .map = n->map,
        .self = (uint16_t)i,
        .timing = dkv_timing_or_default((dkv_timing){0}),
        .seed = check_seed,
        .trust = &n->trust,
        .changed = changed,
        .write_err = own_write_err,
        .first_use = own_first_use,
        .position = own_position,
        .features = own_features,
        .features_heard = features_heard,
        .encoded_map = encoded_map,
        .check_position = check_position,
        .user = n,
    };
    CHECK(dkv_peers_new(&options, &n->peers) == DKV_OK);
}

static void halt(int i) {
    dkv_peers_del(nodes[i].peers);
    dkv_trust_free(&nodes[i].trust);
    dkv_placement_release(nodes[i].placement);
    dkv_cluster_map_del(nodes[i].map);
    nodes[i].peers = NULL;
    nodes[i].map = NULL;
}

static void setup(int n) {
    n_nodes = n;
    n_queued = 0;
    now_ns = 1;
    first_weight = 0;
    cluster_id = epoch = 1;
    memset(nodes, 0, sizeof nodes);
    for (int i = 0; i < n; i++) start(i, (uint64_t)(i + 1) << 32, (dkv_slice){0});
}

static void teardown(void) {
    for (int i = 0; i < n_nodes; i++) {
        if (nodes[i].peers) halt(i);
    }
}

static void deliver(const item *it) {
    node *n = &nodes[it->to];
    dkv_moment at = moment(it->to);
    if (!n->peers || n->silent) return;
    switch (it->kind) {
    case ITEM_OPENED: dkv_peers_link_opened(n->peers, &at, it->link); break;
    case ITEM_ACCEPTED: dkv_peers_link_accepted(n->peers, &at, it->link); break;
    case ITEM_CLOSED: dkv_peers_link_closed(n->peers, &at, it->link, NULL); break;
    case ITEM_MESSAGE:
        if (it->message.kind == DKV_MSG_MAP) break; /* these nodes keep their maps */
        n->pings += it->message.kind == DKV_MSG_PING;
        dkv_peers_message(n->peers, &at, it->link, &it->message);
        break;
    }
}

/* Ticks all nodes and delivers messages until none is left. */
static void settle(void) {
    for (int round = 0; round < 20; round++) {
        for (int i = 0; i < n_nodes; i++) {
            dkv_moment at = moment(i);
            if (!nodes[i].peers || nodes[i].silent) continue;
            dkv_peers_tick(nodes[i].peers, &at, false);
            if (!nodes[i].slow_disk) dkv_peers_durable(nodes[i].peers, &at, nodes[i].trust.changes);
        }
        for (int at = 0; at < n_queued; at++) {
            item it = queue[at]; /* deliver may append to the queue */
            deliver(&it);
        }
        n_queued = 0;
    }
}

static void advance(unsigned ms) {
    for (unsigned passed = 0; passed < ms; passed += 50) {
        now_ns += dkv_ns_of_ms(50);
        settle();
    }
}

static void want(int from, uint16_t to) {
    dkv_moment at = moment(from);
    dkv_peers_want(nodes[from].peers, &at, to);
}

/* Every node wants every other. */
static void meet(void) {
    for (int i = 0; i < n_nodes; i++) {
        for (uint16_t j = 0; j < n_nodes; j++) {
            if (i != j && nodes[i].peers) want(i, j);
        }
    }
    settle();
}

/* Node `from` sends node `to` a request that is never answered. */
static bool ask(int from, uint16_t to) {
    dkv_moment at = moment(from);
    want(from, to);
    dkv_message message = {.kind = DKV_MSG_FETCH, .id = 7, .fetch.key = dkv_slice_of("k")};
    return dkv_peers_send(nodes[from].peers, &at, to, &message);
}

/* The stores of a new cluster vouch for each other, and all become in sync. Each pair of nodes uses
 * at most two links, which are closed afterwards. Then no timer is left. */
static void new_cluster_becomes_in_sync(void) {
    for (int n = 2; n <= NODES_MAX; n++) {
        setup(n);
        settle();
        unsigned links = 0;
        for (int i = 0; i < n; i++) {
            CHECK(dkv_trust_in_sync(&nodes[i].trust) && !dkv_trust_is_new(&nodes[i].trust));
            for (uint16_t j = 0; j < n; j++) {
                CHECK(dkv_peers_reach(nodes[i].peers, j) ==
                      (i == j ? DKV_REACH_UP : DKV_REACH_UNKNOWN));
            }
            links += nodes[i].links;
            CHECK(dkv_peers_next_timer(nodes[i].peers) == INT64_MAX);
        }
        CHECK(links <= (unsigned)(n * (n - 1)));
        teardown();
    }
}

/* While one member has never been met, no new store is in sync: that member might remember an
 * earlier store. */
static void missing_member_keeps_new_stores_out_of_sync(void) {
    setup(3);
    nodes[2].refuses = true;
    halt(2);
    advance(2000);
    CHECK(!dkv_trust_in_sync(&nodes[0].trust) && !dkv_trust_in_sync(&nodes[1].trust));
    nodes[2].refuses = false;
    start(2, 77, (dkv_slice){0});
    advance(2000);
    for (int i = 0; i < 3; i++) CHECK(dkv_trust_in_sync(&nodes[i].trust));
    teardown();
}

/* If a node comes back with an empty store, its peers still remember the earlier one. */
static void replaced_store_is_not_in_sync(void) {
    setup(3);
    settle();
    nodes[1].refuses = true;
    halt(1);
    advance(500);
    nodes[1].refuses = false;
    start(1, 4711, (dkv_slice){0});
    advance(5000);
    meet();
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_UP);
    CHECK(!dkv_trust_in_sync(&nodes[1].trust) && dkv_trust_is_new(&nodes[1].trust));
    CHECK(nodes[0].trust.remembered[1] == UINT64_C(2) << 32);
    teardown();
}

/* A node that restarts with its store is in sync at once, because of the facts on its disk. */
static void restarted_store_is_in_sync(void) {
    setup(3);
    settle();
    dkv_buf facts = {0};
    CHECK(dkv_trust_encode(&nodes[1].trust, &facts) == DKV_OK);
    halt(1);
    start(1, UINT64_C(2) << 32, dkv_buf_slice(&facts));
    CHECK(dkv_trust_in_sync(&nodes[1].trust));
    CHECK(nodes[1].trust.remembered[0] == UINT64_C(1) << 32);
    dkv_buf_free(&facts);
    teardown();
}

/* Peers remember how far a store's log had come, and tell the node when it comes back. They do not
 * accept an earlier position from its HELLO, only from what it sends afterwards. */
static void peers_remember_how_far_a_log_had_come(void) {
    setup(3);
    settle();
    nodes[1].position = (dkv_position){.run = 7, .end = 100};
    for (int i = 0; i < 5; i++) {
        meet();
        advance(1000);
    }
    CHECK(nodes[0].trust.positions[1].run == 7 && nodes[0].trust.positions[1].end == 100);
    dkv_buf facts = {0};
    CHECK(dkv_trust_encode(&nodes[1].trust, &facts) == DKV_OK);
    halt(1);
    nodes[1].position = (dkv_position){.run = 8, .end = 50};
    start(1, UINT64_C(2) << 32, dkv_buf_slice(&facts));
    meet();
    CHECK(nodes[1].checked.run == 7 && nodes[1].checked.end == 100);
    dkv_buf_free(&facts);
    teardown();
}

/* Another process takes over the address of node `i`. No link of the former one is closed. */
static void replace_with_run(int i, uint64_t run) {
    halt(i);
    nodes[i].position.run = run;
    start(i, (uint64_t)(i + 1) << 32, (dkv_slice){0});
    now_ns++;
}

/* Only the first HELLO of each run needs a callback, also if the receiver has restarted since. */
static void each_run_is_called_back_once(void) {
    setup(2);
    nodes[1].position.run = 7;
    meet();
    dkv_buf facts = {0};
    CHECK(dkv_trust_encode(&nodes[0].trust, &facts) == DKV_OK);
    halt(0);
    start(0, UINT64_C(1) << 32, dkv_buf_slice(&facts));
    dkv_buf_free(&facts);
    nodes[0].links = 0;
    for (uint64_t run = 7; run <= 8; run++) {
        for (int i = 0; i < 3; i++) {
            replace_with_run(1, run);
            want(1, 0);
            settle();
            CHECK(dkv_peers_reach(nodes[1].peers, 0) == DKV_REACH_UP);
            CHECK(nodes[0].links == run - 7);
        }
    }
    CHECK(nodes[0].twins == 0);
    teardown();
}

/* When a node has reached another run, it takes no more requests on the link of the former one. */
static void link_of_a_replaced_process_is_closed(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup(2);
    nodes[1].position.run = 7;
    advance(1000);
    want(1, 0);
    settle();
    CHECK(ask(1, 0) && n_queued == 1);
    item request = queue[--n_queued];
    dkv_moment at = moment(0);
    CHECK(dkv_peers_message(nodes[0].peers, &at, request.link, &request.message) == 1);
    replace_with_run(1, 8);
    nodes[0].refuses = true; /* so that the new process opens no link in its place */
    want(0, 1);
    settle();
    CHECK(dkv_peers_run(nodes[0].peers, 1) == 8);
    at = moment(0);
    CHECK(dkv_peers_message(nodes[0].peers, &at, request.link, &request.message) == -1);
    CHECK(!dkv_peers_has_accepted(nodes[0].peers, request.link));
    teardown();
}

/* Nor does it count the former run's answers, although requests still wait for them. */
static void link_to_a_replaced_process_is_closed(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup(2);
    nodes[1].position.run = 7;
    meet();
    CHECK(ask(0, 1) && n_queued == 1);
    dkv_link former = (queue[--n_queued].link & ((UINT64_C(1) << STARTS_SHIFT) - 1)) | 1;
    dkv_message answer = {.kind = DKV_MSG_FETCH_REPLY, .id = 7};
    replace_with_run(1, 8);
    meet();
    dkv_moment at = moment(0);
    CHECK(dkv_peers_message(nodes[0].peers, &at, former, &answer) == -1);
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_UP);
    teardown();
}

/* A store that has lost records stays out of sync after a restart. */
static void damaged_store_stays_out_of_sync(void) {
    setup(3);
    settle();
    dkv_trust_mark_all_lost(&nodes[1].trust);
    CHECK(!dkv_trust_in_sync(&nodes[1].trust));
    dkv_buf facts = {0};
    CHECK(dkv_trust_encode(&nodes[1].trust, &facts) == DKV_OK);
    halt(1);
    start(1, UINT64_C(2) << 32, dkv_buf_slice(&facts));
    advance(5000);
    meet();
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_UP);
    CHECK(!dkv_trust_in_sync(&nodes[1].trust));
    dkv_buf_free(&facts);
    teardown();
}

/* A HELLO does not vouch for the receiver's store: what its sender remembers may not be durable
 * yet. */
static void hello_alone_does_not_vouch(void) {
    setup(2);
    dkv_hello hello = {.store_id = 99, .remembers = nodes[0].trust.store_id};
    dkv_trust_handle_hello(&nodes[0].trust, 1, &hello);
    CHECK(!dkv_trust_in_sync(&nodes[0].trust) && !dkv_trust_is_known(&nodes[0].trust));
    dkv_trust_peer_remembers(&nodes[0].trust, 1, hello.remembers);
    CHECK(dkv_trust_in_sync(&nodes[0].trust) && dkv_trust_is_known(&nodes[0].trust));
    teardown();
}

/* A store that was filled under one map is not used under another. */
static void facts_of_another_map_are_refused(void) {
    setup(3);
    settle();
    dkv_buf facts = {0};
    CHECK(dkv_trust_encode(&nodes[0].trust, &facts) == DKV_OK);
    dkv_trust trust;
    dkv_cluster_map *bigger = make_map(4);
    dkv_placement *placement;
    CHECK(dkv_placement_new(&rings, bigger, 0, &placement) == DKV_OK);
    CHECK(dkv_trust_init(&trust, placement, 1, dkv_buf_slice(&facts)) == DKV_ERR_EPOCH);
    dkv_placement_release(placement);
    dkv_cluster_map_del(bigger);
    dkv_buf_free(&facts);
    teardown();
}

/* Facts that are cut short or have an unknown format are refused. */
static void damaged_facts_are_refused(void) {
    setup(3);
    settle();
    dkv_buf facts = {0};
    CHECK(dkv_trust_encode(&nodes[0].trust, &facts) == DKV_OK);
    for (size_t len = 1; len < facts.len; len++) {
        dkv_trust trust;
        dkv_slice cut = {facts.data, len};
        CHECK(dkv_trust_init(&trust, nodes[0].placement, 1, cut) == DKV_ERR_PROTOCOL);
    }
    facts.data[0]++; /* the format */
    dkv_trust trust;
    CHECK(dkv_trust_init(&trust, nodes[0].placement, 1, dkv_buf_slice(&facts)) == DKV_ERR_PROTOCOL);
    dkv_buf_free(&facts);
    teardown();
}

/* No HELLO is answered, and no peer is UP, before what is remembered of the peer is durable. */
static void handshake_waits_for_the_disk(void) {
    setup(2);
    nodes[0].slow_disk = true;
    meet();
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_CONNECTING);
    CHECK(dkv_peers_reach(nodes[1].peers, 0) == DKV_REACH_CONNECTING);
    nodes[0].slow_disk = false;
    settle();
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_UP);
    CHECK(dkv_peers_reach(nodes[1].peers, 0) == DKV_REACH_UP);
    teardown();
}

/* A peer that owes an answer and is silent is DOWN within two seconds. When it answers again, it is
 * UP again. */
static void silent_peer_goes_down(void) {
    setup(2);
    meet();
    nodes[1].silent = true;
    CHECK(ask(0, 1));
    advance(1000);
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_UP);
    advance(1000);
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_DOWN);
    CHECK(!ask(0, 1));
    nodes[1].silent = false;
    advance(3000);
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_UP);
    CHECK(nodes[0].downs == 1);
    teardown();
}

/* A busy peer that answers pings stays UP, however long it owes the answer. */
static void busy_peer_stays_up(void) {
    setup(2);
    meet();
    CHECK(ask(0, 1));
    advance(10000);
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_UP);
    CHECK(nodes[1].pings > 10);
    teardown();
}

/* A node that was stopped itself does not consider its peers DOWN when it continues. */
static void paused_node_keeps_its_peers_up(void) {
    setup(2);
    meet();
    CHECK(ask(0, 1));
    now_ns += dkv_ns_of_ms(30000);
    settle();
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_UP && nodes[0].downs == 0);
    teardown();
}

/* A slow node is too late with its HELLO, so the peer closes each link that it has accepted. The
 * wait for the next link then begins again, because the peer has not been silent. */
static void slow_node_keeps_a_peer_that_accepts_its_links(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup(2);
    want(0, 1);
    for (unsigned i = 0; i < 5; i++) {
        dkv_moment at = moment(0);
        dkv_peers_tick(nodes[0].peers, &at, true);
        CHECK(n_queued > 0 && queue[0].kind == ITEM_OPENED);
        dkv_link link = queue[0].link;
        for (unsigned ms = 0; ms < 4000; ms += 50) {
            now_ns += dkv_ns_of_ms(50);
            at = moment(0);
            if (ms == 2000) dkv_peers_link_opened(nodes[0].peers, &at, link);
            dkv_peers_tick(nodes[0].peers, &at, true);
        }
        n_queued = 0; /* the HELLO is lost */
        dkv_peers_link_closed(nodes[0].peers, &at, link, NULL);
    }
    settle();
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_UP && nodes[0].downs == 0);
    teardown();
}

/* An unused link is closed, and opened again when it is wanted. */
static void idle_link_is_closed(void) {
    setup(2);
    meet();
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_UP);
    advance(61000);
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_UNKNOWN);
    dkv_moment at = moment(0);
    CHECK(dkv_peers_want(nodes[0].peers, &at, 1) == DKV_REACH_CONNECTING);
    settle();
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_UP);
    teardown();
}

static void nodes_with_different_maps_refuse_each_other(void) {
    setup(2);
    halt(1);
    first_weight = 2;
    start(1, UINT64_C(2) << 32, (dkv_slice){0});
    meet();
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_DOWN);
    CHECK(dkv_peers_reach(nodes[1].peers, 0) == DKV_REACH_DOWN);
    teardown();
}

/* A node that does not take the later map is not asked for ever. */
static void node_that_keeps_its_map_is_refused(void) {
    setup(2);
    halt(1);
    epoch = 2;
    start(1, UINT64_C(2) << 32, (dkv_slice){0});
    meet();
    CHECK(dkv_peers_reach(nodes[1].peers, 0) == DKV_REACH_DOWN);
    teardown();
}

/* The cluster's name and all members are the same. */
static void nodes_of_different_clusters_refuse_each_other(void) {
    setup(2);
    halt(1);
    cluster_id = 2;
    start(1, UINT64_C(2) << 32, (dkv_slice){0});
    meet();
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_DOWN && nodes[0].met_namesake);
    CHECK(dkv_peers_reach(nodes[1].peers, 0) == DKV_REACH_DOWN && nodes[1].met_namesake);
    CHECK(!dkv_trust_in_sync(&nodes[0].trust) && !dkv_trust_in_sync(&nodes[1].trust));
    teardown();
}

/* If one of three clocks is wrong, only its own node finds itself off, until the clock is right
 * again. */
static void wrong_clock_is_detected(void) {
    setup(3);
    nodes[2].skew_ms = 5000;
    meet();
    CHECK(dkv_peers_clock_off(nodes[2].peers));
    CHECK(!dkv_peers_clock_off(nodes[0].peers) && !dkv_peers_clock_off(nodes[1].peers));
    nodes[2].skew_ms = 0;
    advance(3000);
    CHECK(!dkv_peers_clock_off(nodes[2].peers));
    teardown();
}

/* With two nodes it is impossible to tell whose clock is wrong, so neither is considered off. */
static void two_nodes_cannot_tell_whose_clock_is_wrong(void) {
    setup(2);
    nodes[1].skew_ms = 5000;
    meet();
    CHECK(!dkv_peers_clock_off(nodes[0].peers) && !dkv_peers_clock_off(nodes[1].peers));
    teardown();
}

/* A peer that answers everything else is pinged again if its PONG was lost. */
static void a_lost_ping_is_repeated(void) {
    setup(2);
    nodes[1].skew_ms = 5000; /* so the other node pings it every second */
    meet();
    now_ns += dkv_ns_of_ms(1100);
    dkv_moment at = moment(0);
    dkv_peers_tick(nodes[0].peers, &at, false);
    CHECK(n_queued == 1 && queue[0].message.kind == DKV_MSG_PING);
    dkv_link link = (queue[0].link & ((UINT64_C(1) << STARTS_SHIFT) - 1)) | 1;
    unsigned pings = nodes[1].pings;
    n_queued = 0;
    for (int i = 0; i < 80; i++) {
        CHECK(ask(0, 1));
        push((item){0, ITEM_MESSAGE, link, {.kind = DKV_MSG_FETCH_REPLY, .id = 7}});
        advance(100);
    }
    CHECK(nodes[1].pings >= pings + 2 && !nodes[0].downs);
    teardown();
}

/* The handshake tells whether the peer accepts writes, before any write has failed. */
static void handshake_reports_a_full_peer(void) {
    setup(2);
    settle();
    nodes[1].write_err = DKV_ERR_NO_SPACE;
    want(0, 1);
    settle();
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_UP);
    CHECK(dkv_peers_write_err(nodes[0].peers, 1) == DKV_ERR_NO_SPACE);
    teardown();
}

/* An accepted link without a HELLO is closed; other links stay open. */
static void link_without_hello_is_closed(void) {
    setup(2);
    meet();
    dkv_moment at = moment(0);
    dkv_peers_link_accepted(nodes[0].peers, &at, 2);
    unsigned closed = nodes[0].closed;
    advance(1000);
    CHECK(nodes[0].closed == closed);
    advance(1000);
    CHECK(nodes[0].closed == closed + 1);
    CHECK(dkv_peers_reach(nodes[1].peers, 0) == DKV_REACH_UP);
    teardown();
}

/* n2 sends HELLO on a link that n1 has accepted, and then a request. True if n1 takes both. */
static bool second_node_is_served(dkv_link link) {
    dkv_moment at = moment(0);
    dkv_message hello = {.kind = DKV_MSG_HELLO,
                         .hello = {.cluster = dkv_slice_of("test"),
                                   .cluster_id = cluster_id,
                                   .node_id = dkv_slice_of("n2"),
                                   .epoch = nodes[0].map->epoch,
                                   .map_digest = dkv_cluster_map_digest(nodes[0].map),
                                   .features = own_features(NULL),
                                   .store_id = nodes[1].trust.store_id}};
    dkv_message fetch = {.kind = DKV_MSG_FETCH, .id = 1, .fetch.key = dkv_slice_of("k")};
    return dkv_peers_message(nodes[0].peers, &at, link, &hello) == -1 &&
           dkv_peers_message(nodes[0].peers, &at, link, &fetch) == 1;
}

/* When a peer sends HELLO on a new link, its older link is closed. */
static void new_link_replaces_the_older_one(void) {
    setup(2);
    meet();
    unsigned closed = nodes[0].closed;
    dkv_moment at = moment(0);
    dkv_peers_link_accepted(nodes[0].peers, &at, 2);
    CHECK(second_node_is_served(2));
    CHECK(nodes[0].closed == closed + 1);
    n_queued = 0; /* n2 knows nothing of this link */
    teardown();
}

/* A client that opens as many links as possible does not keep a peer away. */
static void links_without_hello_make_room(void) {
    setup(2);
    meet();
    dkv_moment at = moment(0);
    dkv_link link = 0;
    for (unsigned i = 0; i <= DKV_LINKS_ACCEPTED_MAX; i++) {
        dkv_peers_link_accepted(nodes[0].peers, &at, link += 2);
    }
    CHECK(second_node_is_served(link));
    n_queued = 0; /* n2 knows nothing of this link */
    teardown();
}

/* A node goes on with the time of peers that have died, until its own clock agrees with it. */
static void time_of_dead_peers_goes_on(void) {
    setup(3);
    nodes[1].skew_ms = nodes[2].skew_ms = 5000;
    meet();
    CHECK(dkv_peers_clock_off(nodes[0].peers));
    nodes[1].silent = nodes[2].silent = true;
    ask(0, 1);
    ask(0, 2);
    advance(2500);
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_DOWN);
    dkv_moment at = moment(0);
    CHECK(dkv_peers_clock_off(nodes[0].peers));
    CHECK(dkv_peers_correct(nodes[0].peers, &at).wall_ms == moment(1).wall_ms);
    nodes[0].skew_ms = 5000;
    advance(100);
    CHECK(!dkv_peers_clock_off(nodes[0].peers));
    teardown();
}

/* When a DOWN peer is no longer needed, it is forgotten that it was DOWN, and no timer is left. */
static void unneeded_dead_peer_is_forgotten(void) {
    setup(2);
    meet();
    halt(1);
    nodes[1].refuses = true;
    CHECK(ask(0, 1));
    advance(2000);
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_DOWN);
    advance(62000);
    unsigned links = nodes[0].links;
    CHECK(dkv_peers_reach(nodes[0].peers, 1) == DKV_REACH_UNKNOWN);
    CHECK(dkv_peers_next_timer(nodes[0].peers) == INT64_MAX);
    advance(5000);
    CHECK(nodes[0].links == links);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(new_cluster_becomes_in_sync),
    CHECK_TEST(missing_member_keeps_new_stores_out_of_sync),
    CHECK_TEST(replaced_store_is_not_in_sync),
    CHECK_TEST(restarted_store_is_in_sync),
    CHECK_TEST(peers_remember_how_far_a_log_had_come),
    CHECK_TEST(each_run_is_called_back_once),
    CHECK_TEST(link_of_a_replaced_process_is_closed),
    CHECK_TEST(link_to_a_replaced_process_is_closed),
    CHECK_TEST(damaged_store_stays_out_of_sync),
    CHECK_TEST(hello_alone_does_not_vouch),
    CHECK_TEST(facts_of_another_map_are_refused),
    CHECK_TEST(damaged_facts_are_refused),
    CHECK_TEST(handshake_waits_for_the_disk),
    CHECK_TEST(silent_peer_goes_down),
    CHECK_TEST(busy_peer_stays_up),
    CHECK_TEST(paused_node_keeps_its_peers_up),
    CHECK_TEST(slow_node_keeps_a_peer_that_accepts_its_links),
    CHECK_TEST(idle_link_is_closed),
    CHECK_TEST(nodes_with_different_maps_refuse_each_other),
    CHECK_TEST(nodes_of_different_clusters_refuse_each_other),
    CHECK_TEST(node_that_keeps_its_map_is_refused),
    CHECK_TEST(wrong_clock_is_detected),
    CHECK_TEST(two_nodes_cannot_tell_whose_clock_is_wrong),
    CHECK_TEST(a_lost_ping_is_repeated),
    CHECK_TEST(handshake_reports_a_full_peer),
    CHECK_TEST(link_without_hello_is_closed),
    CHECK_TEST(new_link_replaces_the_older_one),
    CHECK_TEST(links_without_hello_make_room),
    CHECK_TEST(time_of_dead_peers_goes_on),
    CHECK_TEST(unneeded_dead_peer_is_forgotten),
};

CHECK_MAIN(tests)

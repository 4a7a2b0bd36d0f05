/* A key that is always renewed in time never reads as missing, however slow its reader is
 * (replica/expiry.h). */
#define FEATURE_LEVEL 2

#include "base/plant.h"
#include "replica_world.h"

enum { TTL_MS = 100, LONG_MS = 60000 };

static void put_ttl(uint64_t ttl_ms) {
    const answer *a = ask(third, &(dkv_request){.op = DKV_OP_PUT,
                                                .level = DKV_LEVEL_ALL,
                                                .ttl_ms = ttl_ms,
                                                .key = dkv_slice_of(KEY),
                                                .value = dkv_slice_of("v")});
    ADVANCE_UNTIL(a->times);
    CHECK(a->err == DKV_OK);
}

static void begin(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    setup_replicas();
    advance(1000);
    const answer *first = ask(
        owner, &(dkv_request){.op = DKV_OP_GET, .condition = DKV_IF_ANY, .key = dkv_slice_of(KEY)});
    ADVANCE_UNTIL(first->times); /* the first round of a node takes longer */
    put_ttl(TTL_MS);
}

/* The owner gets the answers of the others only after the end of the record that they have. */
static int ask_slowly(dkv_request asked, bool is_renewed) {
    begin();
    asked.key = dkv_slice_of(KEY);
    park_all_to(owner, DKV_MSG_FETCH_REPLY, true);
    const answer *a = ask(owner, &asked);
    advance(TTL_MS / 2);
    park_all_to(owner, DKV_MSG_FETCH_REPLY, false);
    if (is_renewed) put_ttl(LONG_MS);
    advance(TTL_MS);
    CHECK(!a->times);
    release_parked();
    ADVANCE_UNTIL(a->times);
    int err = a->err;
    teardown();
    return err;
}

static void a_slow_get_finds_a_renewed_key(void) {
    CHECK(!ask_slowly((dkv_request){.op = DKV_OP_GET, .level = DKV_LEVEL_QUORUM}, true));
    CHECK(!ask_slowly((dkv_request){.op = DKV_OP_GET, .level = DKV_LEVEL_ALL}, true));
}

static void a_slow_round_finds_a_renewed_key(void) {
    CHECK(!ask_slowly((dkv_request){.op = DKV_OP_GET, .condition = DKV_IF_ANY}, true));
}

static void a_slow_round_revives_no_key(void) {
    dkv_request persist = {.op = DKV_OP_PUT, .condition = DKV_IF_PRESENT, .keeps_value = true};
    CHECK(ask_slowly(persist, false) == DKV_ERR_CONDITION);
}

static size_t n_listed;

static void note_page(void *user, uint64_t handle, const dkv_reply *reply) {
    if (reply->page) n_listed = reply->page->n;
    fx_reply(user, handle, reply);
}

static const answer *list(void) {
    uint64_t handle = ++n_asked;
    dkv_keys_request all = {0};
    nodes[owner].effects.reply = note_page;
    step(owner, (dkv_event){.kind = DKV_EVENT_LIST, .list = {handle, &all}});
    return &answers[handle];
}

static void a_slow_listing_has_the_keys_that_lived_when_it_began(void) {
    begin();
    put_ttl(3000);
    kill(owner); /* which empties its cache */
    start(owner);
    advance(1000);
    nodes[owner].slow_reads = true;
    const answer *a = list();
    advance(3000);
    CHECK(!a->times);
    nodes[owner].slow_reads = false;
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err && n_listed == 1);
    a = list();
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err && n_listed == 0);
    teardown();
}

static void a_node_that_has_missed_the_renewal_lists_the_key(void) {
    begin();
    put_ttl(2000);
    kill(owner);
    advance(1000);
    const answer *a =
        ask(second,
            &(dkv_request){.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM, .key = dkv_slice_of(KEY)});
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err);
    advance(1500);
    park_all_to(owner, DKV_MSG_APPLY, true); /* so no repair brings the record */
    park_all_to(owner, DKV_MSG_SUMS_REPLY, true);
    start(owner);
    advance(100);
    a = list();
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err && n_listed == 1);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_slow_get_finds_a_renewed_key),
    CHECK_TEST(a_slow_round_finds_a_renewed_key),
    CHECK_TEST(a_slow_round_revives_no_key),
    CHECK_TEST(a_slow_listing_has_the_keys_that_lived_when_it_began),
    CHECK_TEST(a_node_that_has_missed_the_renewal_lists_the_key),
};
CHECK_MAIN(tests)

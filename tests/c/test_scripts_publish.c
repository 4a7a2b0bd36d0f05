/* What scripts publish (model/publication.h). Scripts have tabs in place of spaces. */
#include "round_world.h"
#include "script/script.h"

/* It does not declare its key, so it runs more than once. */
#define COUNT_AND_TELL                                                \
    "EVAL local\tn=redis.call('incr','x')redis.call('publish','c',n)" \
    "redis.call('publish','c','.')return\tn 0"

static char heard[NODES_MAX][32];

static uint32_t hear(void *user, const dkv_publication *publication) {
    for (int i = 0; i < n_nodes; i++) {
        if (user != &nodes[i]) continue;
        CHECK(strlen(heard[i]) + publication->payload.len < sizeof heard[i]);
        strncat(heard[i], (const char *)publication->payload.data, publication->payload.len);
    }
    return 1;
}

static void begin_listening(void) {
    run_script = dkv_script_run;
    begin();
    memset(heard, 0, sizeof heard);
    for (int i = 0; i < n_nodes; i++) nodes[i].effects.deliver = hear;
}

static void only_the_run_that_commits_publishes(void) {
    begin_listening();
    CHECK(number(transact(H, COUNT_AND_TELL)) == 1 && number(transact(C, COUNT_AND_TELL)) == 2);
    dkv_request strict = {.op = DKV_OP_TRANSACTION, .is_strict = true};
    CHECK(await(send_with(B, COUNT_AND_TELL "; LPUSH x a", strict))->err == DKV_ERR_WRONGTYPE);
    advance(100);
    for (int i = 0; i < n_nodes; i++) CHECK(!strcmp(heard[i], "1.2."));
    teardown();
}

static void the_answer_follows_the_publications(void) {
    begin_listening();
    park(C, B, DKV_MSG_BROADCAST, true);
    const answer *a = transact(C, COUNT_AND_TELL);
    advance(100);
    CHECK(!a->times && !strcmp(heard[H], "1.") && !heard[B][0]);
    go_on();
    CHECK(number(a) == 1 && !strcmp(heard[H], "1.") && !strcmp(heard[B], "1."));
    teardown();
}

/* Rule 5 of pubsub/outbox.h. */
static void a_deletion_publishes_before_it_unlocks(void) {
    begin_listening();
    hold_all();
    send_with(H, "INCR y; INCR x; DEL x; EVAL redis.call('publish','c',1) 0",
              (dkv_request){.op = DKV_OP_TRANSACTION, .awaits_all = true});
    for (int i = 0; i < 20 && !heard[H][0]; i++) hop();
    dkv_store_entry entry;
    CHECK(
        !dkv_store_peek(dkv_node_store(nodes[B].node), dkv_hash_key(0, dkv_slice_of("x")), &entry));
    CHECK(heard[H][0] && entry.kind != DKV_KIND_TOMBSTONE);
    go_on();
    teardown();
}

static void a_repeated_id_publishes_nothing(void) {
    begin_listening();
    dkv_request with_id = {.op = DKV_OP_TRANSACTION, .transaction_id = dkv_slice_of("once")};
    for (int i = 0; i < n_nodes; i++) CHECK(number(send_with(i, COUNT_AND_TELL, with_id)) == 1);
    for (int i = 0; i < n_nodes; i++) CHECK(!strcmp(heard[i], "1."));
    teardown();
}

static void a_coordinator_may_die_at_any_step(void) {
    for (int hops = 0; hops < 8; hops++) {
        begin_listening();
        CHECK(number(transact(H, "INCR x; INCR y")) == 1);
        hold_all();
        const answer *a = transact(C, "INCR y; " COUNT_AND_TELL);
        for (int i = 0; i < hops; i++) hop();
        kill(H);
        go_on();
        CHECK(number(a) == 2 && !strcmp(heard[B], "2.") && !strcmp(heard[C], "2."));
        teardown();
    }
}

static const check_test tests[] = {
    CHECK_TEST(only_the_run_that_commits_publishes),
    CHECK_TEST(the_answer_follows_the_publications),
    CHECK_TEST(a_deletion_publishes_before_it_unlocks),
    CHECK_TEST(a_repeated_id_publishes_nothing),
    CHECK_SLOW_TEST(a_coordinator_may_die_at_any_step),
};

CHECK_MAIN(tests)

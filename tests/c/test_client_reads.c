/* How the client reads when nodes fail or are slow: failover, hedging and suspect nodes. */
#include "client_requests.h"

#define SHORT_MS 150u /* for requests that should reach their deadline */

/* ---- reads with failures -------------------------------------------------------------------- */

/* With a silent owner a read takes the hedge delay, not its whole timeout. The next replica gets
 * the read with `failover` set, so that it does not ask the owner first. */
static void a_silent_owner_is_passed_over(void) {
    begin_hedging();
    set_mood(replica_of("a", 0), SILENT);
    set_mood(replica_of("a", 2), SILENT); /* asked, too, if the second replica is slow */
    dkv_client_op read = get("a");
    CHECK(is_from(&read, replica_of("a", 1)));
    CHECK(fakes[replica_of("a", 0)].failovers == 0 && fakes[replica_of("a", 1)].failovers == 1);
    end();
}

/* Makes the client learn that the owner of "a" answers quickly. Then the owner and the third
 * replica stop answering. */
static void begin_with_a_quick_owner(void) {
    begin_hedging();
    for (int i = 0; i < 800; i++) CHECK(get("a").err == DKV_OK);
    set_mood(replica_of("a", 0), HOLD);
    set_mood(replica_of("a", 2), HOLD);
}

/* A read does not wait for a usually quick owner as long as for an unknown one. */
static void slow_reads_are_hedged(void) {
    begin_with_a_quick_owner();
    uint64_t before = dkv_client_stats_get(client).hedged;
    for (int i = 0; i < 10 && dkv_client_stats_get(client).hedged == before; i++) {
        dkv_client_op read = get("a");
        CHECK(is_from(&read, replica_of("a", 1)));
    }
    CHECK(dkv_client_stats_get(client).hedged > before);
    end();
}

/* When another replica has answered, the client tells the slow one that the read is not needed. */
static void unneeded_reads_are_cancelled(void) {
    begin_with_a_quick_owner();
    const fake_node *slow = &fakes[replica_of("a", 0)];
    for (int i = 0; i < 100 && slow->cancelled == 0; i++) CHECK(get("a").err == DKV_OK);
    CHECK(slow->cancelled > 0 && slow->cancelled <= slow->reads);
    end();
}

/* At most one read in twenty is hedged, plus ten saved hedges. After that a read waits until the
 * owner counts as silent. */
static void hedges_are_limited(void) {
    begin_with_a_quick_owner();
    dkv_client_stats before = dkv_client_stats_get(client);
    for (int i = 0; i < 100; i++) {
        dkv_client_op read = get("a");
        CHECK(is_from(&read, replica_of("a", 1)));
    }
    dkv_client_stats after = dkv_client_stats_get(client);
    CHECK(after.reads - before.reads == 100);
    CHECK(after.hedged - before.hedged <= 100 / 20 + 10);
    CHECK(after.passed_over > before.passed_over);
    end();
}

/* If one replica is silent and one is down, the third answers. */
static void one_live_replica_is_enough(void) {
    begin_hedging();
    set_mood(replica_of("a", 0), SILENT);
    fake_set_up(replica_of("a", 1), false);
    dkv_client_op read = get("a");
    CHECK(is_from(&read, replica_of("a", 2)));
    end();
}

static void expect_failover(fake_mood mood) {
    begin_hedging();
    set_mood(replica_of("a", 0), mood);
    set_mood(replica_of("a", 2), SILENT); /* asked, too, if the second replica is slow */
    atomic_store(&fakes[replica_of("a", 0)].err, DKV_ERR_UNAVAILABLE);
    dkv_client_op read = get("a");
    CHECK(is_from(&read, replica_of("a", 1)) && !read.detail[0] && read.n_missing == 0);
    end();
}

/* Reads try the next replica after a broken stream. */
static void reads_survive_a_broken_stream(void) {
    expect_failover(BREAK);
}

/* Reads try the next replica after an error that concerns only the node that returned it. */
static void reads_survive_an_error(void) {
    expect_failover(ERROR);
}

/* Reads try the next replica after bytes that are not a message. */
static void reads_survive_garbage(void) {
    expect_failover(GARBAGE);
}

/* Reads try the next replica after a value that is too large. */
static void reads_survive_a_huge_value(void) {
    expect_failover(HUGE);
}

/* An answer of the wrong kind counts as no answer. */
static void reads_survive_answers_of_the_wrong_kind(void) {
    expect_failover(WRONG_KIND);
}

/* Answers with unknown request ids change nothing. */
static void answers_with_unknown_ids_are_ignored(void) {
    begin();
    set_moods(WRONG_ID);
    dkv_client_op read = get("a");
    CHECK(is_from(&read, replica_of("a", 0)));
    end();
}

/* Makes node i answer NOT_FOUND and name the nodes in `others` as those that it could not ask. */
static void set_absent(int i, unsigned others) {
    set_mood(i, NO_KEYS);
    atomic_store(&fakes[i].unasked, others);
}

/* A replica may have missed a write. If it could not ask another replica, the client asks that one,
 * and no others. */
static void reads_ask_replicas_that_the_node_could_not_ask(void) {
    begin();
    set_absent(replica_of("a", 0), 1u << replica_of("a", 2));
    dkv_client_op read = get("a");
    CHECK(is_from(&read, replica_of("a", 2)) && reads() == 2 && read.n_missing == 0);
    end();
}

/* If the node could ask all other replicas, its NOT_FOUND is final. */
static void not_found_is_final_if_all_replicas_were_asked(void) {
    begin();
    set_absent(replica_of("a", 0), 0);
    dkv_client_op read = get("a");
    CHECK(read.err == DKV_ERR_NOT_FOUND && reads() == 1);
    end();
}

/* If the other replicas are silent or down, the key does not exist. */
static void not_found_stands_if_other_replicas_are_silent(void) {
    begin_hedging();
    set_absent(replica_of("a", 0), 1u << replica_of("a", 1) | 1u << replica_of("a", 2));
    set_mood(replica_of("a", 1), SILENT);
    fake_set_up(replica_of("a", 2), false);
    dkv_client_op read = get("a");
    CHECK(read.err == DKV_ERR_NOT_FOUND && read.n_missing == 2);
    CHECK(strcmp(read.detail, dkv_err_sentence(DKV_ERR_NOT_FOUND)) == 0);
    end();
}

/* The owner of "a" is cut off and has version 20. The next replica has a record with this one. */
static void begin_with_a_cut_off_owner(uint64_t next_hlc) {
    begin();
    atomic_store(&fakes[replica_of("a", 0)].dated, 20);
    atomic_store(&fakes[replica_of("a", 0)].unasked,
                 1u << replica_of("a", 1) | 1u << replica_of("a", 2));
    atomic_store(&fakes[replica_of("a", 1)].dated, next_hlc);
}

/* After a value that may be old, the client asks one more replica, and returns the later value. */
static void the_later_value_outweighs_a_partial_answer(void) {
    for (uint64_t hlc = 10; hlc <= 30; hlc += 20) {
        begin_with_a_cut_off_owner(hlc);
        dkv_client_op read = get("a");
        CHECK(is_from(&read, replica_of("a", hlc > 20)) && reads() == 2);
        end();
    }
}

/* A deletion outweighs such a value only if it is later. The order of the answers is irrelevant. */
static void the_later_of_a_deletion_and_a_value_wins(void) {
    for (int i = 0; i < 4; i++) {
        unsigned deleter = i % 2 != 0;
        uint64_t next_hlc = i < 2 ? 10 : 30;
        begin_with_a_cut_off_owner(next_hlc);
        set_mood(replica_of("a", deleter), NO_KEYS);
        dkv_client_op read = get("a");
        bool is_deleted = deleter == (next_hlc > 20);
        CHECK(is_deleted ? read.err == DKV_ERR_NOT_FOUND
                         : is_from(&read, replica_of("a", !deleter)));
        end();
    }
}

/* One live replica is enough, even if it doubts its value. */
static void a_partial_value_stands_if_other_replicas_are_silent(void) {
    begin_hedging();
    atomic_store(&fakes[replica_of("a", 0)].dated, 20);
    atomic_store(&fakes[replica_of("a", 0)].unasked,
                 1u << replica_of("a", 1) | 1u << replica_of("a", 2));
    set_mood(replica_of("a", 1), SILENT);
    fake_set_up(replica_of("a", 2), false);
    dkv_client_op read = get("a");
    CHECK(is_from(&read, replica_of("a", 0)));
    end();
}

/* A read stays with a busy node until its timeout. Asking another replica would add load. */
static void busy_is_returned_to_the_caller(void) {
    begin();
    set_moods(ERROR);
    for (int i = 0; i < FAKES; i++) atomic_store(&fakes[i].err, DKV_ERR_BUSY);
    dkv_client_op read = run(op_of(DKV_OP_GET, "a", 1000));
    CHECK(read.err == DKV_ERR_BUSY && strcmp(read.detail, "fake error") == 0);
    CHECK(reads() == fakes[replica_of("a", 0)].reads);
    end();
}

/* If all replicas fail, the error code is one that a node returned, and the text names every
 * node. */
static void an_error_names_every_replica(void) {
    begin();
    get("a"); /* connects only to the owner */
    fake_set_up(replica_of("a", 0), false);
    fake_set_up(replica_of("a", 1), false);
    set_mood(replica_of("a", 2), ERROR);
    atomic_store(&fakes[replica_of("a", 2)].err, DKV_ERR_DATA_LOSS);
    dkv_client_op read = get("a");
    CHECK(read.err == DKV_ERR_DATA_LOSS && read.n_missing == 3);
    CHECK(strncmp(read.detail, "the get failed: ", 16) == 0 && strstr(read.detail, ": fake error"));
    for (int i = 0; i < FAKES; i++) CHECK(strstr(read.detail, fakes[i].id));
    end();
}

/* A read without an answer ends at its deadline. */
static void reads_end_at_their_deadline(void) {
    begin();
    set_moods(SILENT);
    dkv_client_op read = run(op_of(DKV_OP_GET, "a", SHORT_MS));
    CHECK(read.err == DKV_ERR_DEADLINE && read.n_missing >= 1);
    end();
}

/* If every node is down, requests fail at once. When the nodes are back, requests succeed again. */
static void requests_succeed_after_the_cluster_restarts(void) {
    begin();
    put("a");
    for (int i = 0; i < FAKES; i++) fake_set_up(i, false);
    dkv_client_op read = get("a");
    CHECK(read.err == DKV_ERR_UNAVAILABLE && read.n_missing == 3);
    dkv_client_op written = put("a");
    CHECK(written.err == DKV_ERR_UNAVAILABLE && written.outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(strncmp(written.detail, "the put was not sent: ", 22) == 0);
    CHECK(strstr(written.detail, "; nothing was written"));
    for (int i = 0; i < FAKES; i++) fake_set_up(i, true);
    while (put("a").err) fake_sleep_ms(20);
    end();
}

/* ---- suspects ------------------------------------------------------------------------------- */

/* A silent node gets only a few probes, and is used again once it answers. */
static void suspect_nodes_are_avoided_until_they_recover(void) {
    begin_hedging();
    int owner = replica_of("a", 0);
    get("a");
    set_mood(owner, SILENT);
    set_mood(replica_of("a", 2), SILENT); /* asked, too, if the second replica is slow */
    get("a");
    unsigned asked = fakes[owner].reads;
    for (int i = 0; i < 200; i++) {
        dkv_client_op read = get("a");
        CHECK(is_from(&read, replica_of("a", 1)));
    }
    CHECK(fakes[owner].reads - asked < 100);
    dkv_client_op write = op_of(DKV_OP_PUT, "a", 0);
    write.request.level = DKV_LEVEL_QUORUM; /* otherwise another node may coordinate it */
    dkv_client_op written = run(write);
    CHECK(is_from(&written, replica_of("a", 1)));
    set_mood(owner, ANSWER);
    for (;;) {
        dkv_client_op read = get("a");
        if (is_from(&read, owner)) break;
        fake_sleep_ms(10);
    }
    end();
}

/* A read whose owner is silent gets its answer from another node. */
static void reads_pass_over_a_silent_node(void) {
    begin_hedging();
    get("a");
    set_mood(0, SILENT);
    dkv_client_op first = get("b");
    for (int i = 0; first.err == DKV_OK && fakes[0].reads == 0; i++) {
        char key[16];
        snprintf(key, sizeof key, "key %d", i);
        first = get(key);
    }
    CHECK(first.err == DKV_OK);
    end();
}

static const check_test tests[] = {
    CHECK_TEST(a_silent_owner_is_passed_over),
    CHECK_SLOW_TEST(slow_reads_are_hedged),
    CHECK_SLOW_TEST(unneeded_reads_are_cancelled),
    CHECK_SLOW_TEST(hedges_are_limited),
    CHECK_TEST(one_live_replica_is_enough),
    CHECK_TEST(reads_survive_a_broken_stream),
    CHECK_TEST(reads_survive_an_error),
    CHECK_TEST(reads_survive_garbage),
    CHECK_TEST(reads_survive_a_huge_value),
    CHECK_TEST(reads_survive_answers_of_the_wrong_kind),
    CHECK_TEST(answers_with_unknown_ids_are_ignored),
    CHECK_TEST(reads_ask_replicas_that_the_node_could_not_ask),
    CHECK_TEST(not_found_is_final_if_all_replicas_were_asked),
    CHECK_TEST(not_found_stands_if_other_replicas_are_silent),
    CHECK_TEST(the_later_value_outweighs_a_partial_answer),
    CHECK_TEST(the_later_of_a_deletion_and_a_value_wins),
    CHECK_TEST(a_partial_value_stands_if_other_replicas_are_silent),
    CHECK_TEST(busy_is_returned_to_the_caller),
    CHECK_TEST(an_error_names_every_replica),
    CHECK_TEST(reads_end_at_their_deadline),
    CHECK_TEST(requests_succeed_after_the_cluster_restarts),
    CHECK_SLOW_TEST(suspect_nodes_are_avoided_until_they_recover),
    CHECK_TEST(reads_pass_over_a_silent_node),
};

CHECK_MAIN(tests)

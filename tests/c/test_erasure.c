/* After an erasure, not even a power cut brings a dead value back into a node's files. */
#define FEATURE_LEVEL 7
#include "node/erasure.h"
#include "round_world.h"

#define SEGMENTS_MAX 64u

static bool contains(dkv_slice bytes, const char *text) {
    size_t len = strlen(text);
    for (size_t at = 0; at + len <= bytes.len; at++) {
        if (!memcmp(bytes.data + at, text, len)) return true;
    }
    return false;
}

static bool files_have(int i, const char *text) {
    bool has = false;
    dkv_sim_disk *copy;
    CHECK(!dkv_sim_disk_copy(nodes[i].disk, &copy));
    for (uint32_t number = 1; number < SEGMENTS_MAX; number++) {
        dkv_disk_file file = {.kind = DKV_FILE_SEGMENT, .number = number};
        has |= contains(dkv_sim_disk_durable(copy, file), text);
    }
    dkv_sim_disk_del(copy);
    return has;
}

static bool any_has(const char *text) {
    return files_have(H, text) || files_have(B, text) || files_have(C, text);
}

static dkv_erasure_stage poll(int i, bool begins) {
    dkv_erasure_poll asked = {.begins = begins};
    step(i, (dkv_event){.kind = DKV_EVENT_ERASE, .erasure = &asked});
    CHECK(!asked.err);
    return asked.progress.stage;
}

/* Each node must be clean as soon as it reports that it is done. */
static void erase(const char *text) {
    bool is_done[3] = {0};
    for (int i = 0; i < 3; i++) poll(i, true);
    for (unsigned tries = 0; !is_done[0] || !is_done[1] || !is_done[2]; tries++) {
        CHECK(tries < 4000);
        advance(5);
        for (int i = 0; i < 3; i++) {
            if (is_done[i] || poll(i, false) != DKV_ERASURE_DONE) continue;
            is_done[i] = true;
            CHECK(!files_have(i, text));
        }
    }
}

static void run(const char *text) {
    CHECK(!await(command(H, text))->err);
}

static void deleted_and_replaced_values_leave_the_files(void) {
    begin();
    run("SET x secret");
    run("SET y secret");
    run("DEL x");
    run("SET y public");
    CHECK(any_has("secret"));
    erase("secret");
    CHECK(finds(B, "y", "public"));
    teardown();
}

static void a_power_cut_brings_no_file_back(void) {
    begin();
    for (unsigned round = 0; round < 12; round++) {
        run("SET x secret");
        run("SET x public");
        advance(100);
        poll(B, true);
        ADVANCE_UNTIL(poll(B, false) == DKV_ERASURE_DONE);
        kill(B);
        dkv_sim_disk_power_cut(nodes[B].disk);
        CHECK(!files_have(B, "secret"));
        start(B);
        advance(1000);
    }
    teardown();
}

static void expired_values_and_fields_leave_the_files(void) {
    begin();
    run("SET x secret PX 100");
    run("SET y public PX 100000");
    run("HSET h a secret b public");
    run("HPEXPIRE h 100 FIELDS 1 a");
    advance(200);
    erase("secret");
    CHECK(finds(B, "y", "public") && number(command(B, "HLEN h")) == 1);
    teardown();
}

static void dead_pages_leave_the_files(void) {
    leaf_bytes = 64;
    begin();
    run("HSET h a secret");
    for (unsigned i = 0; i < 40; i++) {
        char text[64];
        snprintf(text, sizeof text, "HSET h field-%u a-value-that-stays", i);
        run(text);
    }
    advance(30000);
    run("HDEL h a");
    erase("secret");
    CHECK(number(command(B, "HLEN h")) == 40);
    teardown();
    leaf_bytes = 0;
}

/* The coordinator dies after each hop in turn. If it has committed, the old values are dead. */
static void a_transaction_without_a_coordinator_keeps_no_value(void) {
    bool has_committed = false;
    for (unsigned hops = 1; !has_committed; hops++) {
        CHECK(hops < 30);
        begin();
        run("SET x secret");
        run("SET y secret");
        hold_all();
        const answer *a = transact(H, "SET x public; SET y public");
        flow();
        for (unsigned i = 0; i < hops && !a->times; i++) hop();
        has_committed = a->times && !a->err;
        drop_parked();
        kill(H);
        lose_parked();
        start(H);
        advance(300);
        erase(has_committed ? "secret" : "nothing");
        bool is_new = finds(B, "x", "public");
        CHECK(is_new == finds(B, "y", "public") && !any_has(is_new ? "secret" : "public"));
        teardown();
    }
}

static void an_erasure_that_nobody_polls_ends(void) {
    begin();
    CHECK(poll(H, false) == DKV_ERASURE_NONE && poll(H, true) == DKV_ERASURE_KEYS);
    advance(61000);
    CHECK(poll(H, false) == DKV_ERASURE_NONE);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(deleted_and_replaced_values_leave_the_files),
    CHECK_TEST(a_power_cut_brings_no_file_back),
    CHECK_TEST(expired_values_and_fields_leave_the_files),
    CHECK_TEST(dead_pages_leave_the_files),
    CHECK_TEST(a_transaction_without_a_coordinator_keeps_no_value),
    CHECK_TEST(an_erasure_that_nobody_polls_ends),
};
CHECK_MAIN(tests)

/* How the client writes when nodes fail: which writes it retries, and which outcome it reports. */
#include <arpa/inet.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include "client_requests.h"

/* Ends a fake node, and returns after the client has noticed that: a request that it sends earlier
 * may be lost with the connection. */
static void take_down(int fake) {
    fake_set_up(fake, false);
    dkv_member_call asked = {.node = fakes[fake].id};
    dkv_client_call(client, "/dkv.v1.Admin/Status", LONG_MS, &asked, 1);
    CHECK(asked.err == DKV_ERR_UNAVAILABLE);
    dkv_buf_free(&asked.reply);
}

/* A client that only writes also notices that a suspect has recovered. */
static void writes_return_to_a_recovered_coordinator(void) {
    begin_hedging();
    int first = coordinator_of("a", 0);
    char key[16] = "a";
    for (int i = 0; replica_of(key, 0) != first; i++) snprintf(key, sizeof key, "key %d", i);
    set_mood(first, SILENT);
    get(key);
    set_mood(first, ANSWER);
    for (;;) {
        dkv_client_op written = put("a");
        if (is_from(&written, first)) break;
        CHECK(written.outcome == DKV_OUTCOME_APPLIED);
        fake_sleep_ms(10);
    }
    end();
}

/* If the coordinator is down before the write was sent, the write goes to the next replica. */
static void writes_avoid_a_dead_coordinator(void) {
    begin();
    take_down(coordinator_of("a", 0));
    dkv_client_op written = put("a");
    CHECK(is_from(&written, coordinator_of("a", 1)) && writes() == 1);
    end();
}

/* Another cluster uses the coordinator's address now. It performs nothing, so the next replica gets
 * the write. */
static void writes_avoid_a_node_of_another_cluster(void) {
    begin();
    int first = coordinator_of("a", 0);
    set_mood(first, ELSEWHERE);
    for (int i = 0; i < 3; i++) {
        dkv_client_op written = put("a");
        CHECK(is_from(&written, coordinator_of("a", 1)));
    }
    CHECK(writes() == 3 && fakes[first].writes == 0);
    end();
    begin();
    set_moods(ELSEWHERE);
    dkv_client_op refused = put("b");
    CHECK(refused.err == DKV_ERR_UNAVAILABLE && refused.outcome == DKV_OUTCOME_NOT_APPLIED);
    end();
}

static int listen_mutely(uint16_t port) {
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    int on = 1;
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port)};
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    CHECK(bind(fd, (struct sockaddr *)&address, sizeof address) == 0 && listen(fd, 8) == 0);
    return fd;
}

/* The same if the coordinator accepts connections but never sends anything. */
static void writes_avoid_a_coordinator_that_never_speaks(void) {
    begin_hedging();
    int first = coordinator_of("a", 0);
    take_down(first);
    int fd = listen_mutely((uint16_t)fakes[first].port);
    dkv_client_op written = put("a");
    CHECK(written.outcome == DKV_OUTCOME_APPLIED && writes() == 1); /* by either of the others */
    close(fd);
    end();
}

/* Writes until the client has borrowed versions from a node. */
static void borrow_versions(void) {
    put("a"); /* the first write does not ask */
    put("a");
    CHECK(fakes[coordinator_of("a", 0)].chosen == 0);
    put("a");
    CHECK(fakes[coordinator_of("a", 0)].chosen > dkv_hlc_of_ms(1000));
}

/* If the stream breaks after a write has left, the client sends it to the next replica with the
 * same version, so that it stays one write. */
static void a_write_with_a_chosen_version_survives_a_break(void) {
    begin();
    int first = coordinator_of("a", 0), second = coordinator_of("a", 1);
    borrow_versions();
    unsigned before = writes();
    set_mood(first, BREAK);
    dkv_client_op written = put("a");
    CHECK(is_from(&written, second) && written.outcome == DKV_OUTCOME_APPLIED);
    CHECK(writes() == before + 2 && fakes[first].chosen == fakes[second].chosen);
    CHECK(!fakes[first].resent && fakes[second].resent);
    end();
}

/* With a version, the client chooses the end of a key with a time to live, by the clock of the
 * lender. It stays the same when the write goes to another node, or gets another version. */
static void the_end_of_a_key_is_set_once(void) {
    begin();
    int first = coordinator_of("a", 0), second = coordinator_of("a", 1);
    dkv_client_op op = op_of(DKV_OP_PUT, "a", 0);
    op.request.ttl_ms = 5000;
    run(op);
    CHECK(fakes[first].ttl_ms == 5000 && fakes[first].expires_ms == 0);
    put("a"); /* asks for a loan */
    set_mood(first, BREAK);
    CHECK(run(op).outcome == DKV_OUTCOME_APPLIED);
    uint64_t end_ms = fakes[second].expires_ms;
    CHECK(fakes[first].expires_ms == end_ms && fakes[second].ttl_ms == 0);
    CHECK(end_ms >= dkv_hlc_ms(fakes[second].chosen) + 4000);
    set_mood(first, REFUSE);
    atomic_store(&fakes[first].outcome, DKV_OUTCOME_UNKNOWN);
    for (run(op); fakes[first].chosen; run(op)) fake_sleep_ms(1); /* until it has reconnected */
    CHECK(fakes[first].expires_ms >= end_ms);
    end();
}

/* Once a write has left, the refusal of another replica does not mean that it was not applied. */
static void a_write_that_was_sent_is_never_reported_as_not_applied(void) {
    begin();
    borrow_versions();
    set_moods(ERROR);
    for (int i = 0; i < FAKES; i++) {
        atomic_store(&fakes[i].err, DKV_ERR_UNAVAILABLE);
        atomic_store(&fakes[i].outcome, DKV_OUTCOME_NOT_APPLIED);
    }
    set_mood(coordinator_of("a", 0), BREAK);
    dkv_client_op written = put("a");
    CHECK(written.err == DKV_ERR_UNAVAILABLE && written.outcome == DKV_OUTCOME_UNKNOWN);
    CHECK(written.n_missing == FAKES && strstr(written.detail, DKV_ADVICE_UNKNOWN));
    end();
}

/* If a node refuses the chosen version, it gets the write again without one. After that, a break
 * makes the outcome unknown, because the write is not sent elsewhere with another version. */
static void a_refused_version_is_replaced_by_the_same_node(void) {
    begin();
    int first = coordinator_of("a", 0);
    borrow_versions();
    set_mood(first, REFUSE);
    for (int outcome = DKV_OUTCOME_NOT_APPLIED; outcome <= DKV_OUTCOME_UNKNOWN; outcome++) {
        unsigned before = writes();
        atomic_store(&fakes[first].outcome, outcome);
        dkv_client_op written = put("a");
        CHECK(is_from(&written, first) && writes() == before + 2);
        CHECK(fakes[first].chosen == 0 && fakes[first].last_seen > 0 && !fakes[first].resent);
    }
    end();
}

/* If the stream breaks after a write without a chosen version was sent, the outcome is unknown and
 * the write is not sent again. */
static void a_write_is_not_resent_after_a_broken_stream(void) {
    begin();
    set_moods(BREAK);
    dkv_client_op written = put("a");
    CHECK(written.err == DKV_ERR_UNAVAILABLE && written.outcome == DKV_OUTCOME_UNKNOWN);
    CHECK(written.n_missing == 1 && writes() == 1);
    char told[DKV_DETAIL_MAX];
    snprintf(told, sizeof told, "the outcome of the put is unknown: %s: it was sent, but not",
             written.missing[0]);
    CHECK(strncmp(written.detail, told, strlen(told)) == 0);
    CHECK(strstr(written.detail, DKV_ADVICE_UNKNOWN));
    end();
}

/* The same if the deadline passes. Before that, a busy machine needs time to connect. */
static void a_write_is_not_resent_after_its_deadline(void) {
    begin();
    set_moods(SILENT);
    dkv_client_op written = run(op_of(DKV_OP_PUT, "a", 2000));
    CHECK(written.err == DKV_ERR_DEADLINE && written.outcome == DKV_OUTCOME_UNKNOWN);
    CHECK(writes() == 1);
    end();
}

/* A node that refuses a write because its clock is wrong has written nothing: the next replica gets
 * the write. */
static void writes_avoid_a_coordinator_with_a_wrong_clock(void) {
    begin();
    fake_node *first = &fakes[coordinator_of("a", 0)];
    atomic_store(&first->err, DKV_ERR_CLOCK);
    atomic_store(&first->outcome, DKV_OUTCOME_NOT_APPLIED);
    atomic_store(&first->mood, ERROR);
    dkv_client_op written = put("a");
    CHECK(is_from(&written, coordinator_of("a", 1)) && written.outcome == DKV_OUTCOME_APPLIED);
    CHECK(writes() == 2);
    end();
}

/* A node's error for a write is returned to the caller unchanged. */
static void a_nodes_answer_to_a_write_is_returned_unchanged(void) {
    begin();
    set_moods(ERROR);
    for (int i = 0; i < FAKES; i++) {
        atomic_store(&fakes[i].err, DKV_ERR_UNAVAILABLE);
        atomic_store(&fakes[i].outcome, DKV_OUTCOME_NOT_APPLIED);
    }
    dkv_client_op written = put("a");
    CHECK(written.err == DKV_ERR_UNAVAILABLE && written.outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(written.n_missing == 1 && strcmp(written.detail, "fake error") == 0 && writes() == 3);
    end();
}

/* A session that breaks while the client is idle does not make a write fail. */
static void an_idle_client_notices_a_restart(void) {
    begin();
    put("a");
    int first = coordinator_of("a", 0);
    fake_set_up(first, false);
    fake_set_up(first, true);
    fake_sleep_ms(300);
    dkv_client_op written = put("a");
    CHECK(written.err == DKV_OK);
    end();
}

static const check_test tests[] = {
    CHECK_TEST(writes_return_to_a_recovered_coordinator),
    CHECK_TEST(writes_avoid_a_dead_coordinator),
    CHECK_TEST(writes_avoid_a_node_of_another_cluster),
    CHECK_TEST(a_write_with_a_chosen_version_survives_a_break),
    CHECK_TEST(the_end_of_a_key_is_set_once),
    CHECK_TEST(a_write_that_was_sent_is_never_reported_as_not_applied),
    CHECK_TEST(a_refused_version_is_replaced_by_the_same_node),
    CHECK_TEST(writes_avoid_a_coordinator_that_never_speaks),
    CHECK_TEST(a_write_is_not_resent_after_a_broken_stream),
    CHECK_SLOW_TEST(a_write_is_not_resent_after_its_deadline),
    CHECK_TEST(writes_avoid_a_coordinator_with_a_wrong_clock),
    CHECK_TEST(a_nodes_answer_to_a_write_is_returned_unchanged),
    CHECK_TEST(an_idle_client_notices_a_restart),
};

CHECK_MAIN(tests)

/* Tests of csrc/client with three fake nodes that misbehave on request. */
#include "fake_nodes.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#define SHORT_MS 150u /* for requests that should reach their deadline */

/* Returns the fake node at `place` in the key's preference list. */
static int replica_of(const char *key, unsigned place) {
    uint64_t token = dkv_hash_key(0, dkv_slice_of(key)).token;
    return dkv_ring_replicas(dkv_client_ring(client), token)[place];
}

/* Returns the fake node that the client asks at `place` to coordinate a write of the key. */
static int coordinator_of(const char *key, unsigned place) {
    uint16_t list[DKV_REPLICATION_MAX];
    uint64_t token = dkv_hash_key(0, dkv_slice_of(key)).token;
    dkv_ring_route(dkv_client_ring(client), token, CLIENT_NUMBER, list);
    return list[place];
}

static dkv_client_op run(dkv_client_op op) {
    CHECK(dkv_client_start(client, &op, 1) == DKV_OK);
    CHECK(dkv_client_wait(client, &op, 1, 2 * LONG_MS));
    return op;
}

static dkv_client_op get(const char *key) {
    dkv_client_op op = run(op_of(DKV_OP_GET, key, 0));
    free(op.value);
    op.value = NULL;
    return op;
}

static dkv_client_op put(const char *key) {
    return run(op_of(DKV_OP_PUT, key, 0));
}

/* Ends a fake node, and returns after the client has noticed that: a request that it sends earlier
 * may be lost with the connection. */
static void take_down(int fake) {
    fake_set_up(fake, false);
    dkv_member_call asked = {.node = fakes[fake].id};
    dkv_client_call(client, "/dkv.v1.Admin/Status", LONG_MS, &asked, 1);
    CHECK(asked.err == DKV_ERR_UNAVAILABLE);
    dkv_buf_free(&asked.reply);
}

static bool is_from(const dkv_client_op *op, int fake) {
    return op->err == DKV_OK && op->n_holding == 1 && strcmp(op->holding[0], fakes[fake].id) == 0;
}

/* ---- normal operation ----------------------------------------------------------------------- */

/* A read returns the value, version and replica from the key's owner. */
static void reads_go_to_the_owner(void) {
    begin();
    dkv_client_op read = run(op_of(DKV_OP_GET, "a", 0));
    CHECK(is_from(&read, replica_of("a", 0)));
    CHECK(dkv_slice_eq((dkv_slice){read.value, read.value_len}, dkv_slice_of("value of a")));
    CHECK(read.version.hlc == 1 && read.outcome == DKV_OUTCOME_NONE && !read.detail[0]);
    free(read.value);
    end();
}

/* With as many nodes as replicas, one node coordinates all writes and deletes that need every
 * replica. At lower levels the owner does, because reads ask it first. */
static void writes_share_a_coordinator(void) {
    begin();
    static const char *const keys[] = {"a", "b", "c", "d", "e", "f", "g", "h"};
    int first = coordinator_of("a", 0);
    for (int i = 0; i < 8; i++) {
        dkv_client_op written = run(op_of(i % 2 ? DKV_OP_PUT : DKV_OP_DELETE, keys[i], 0));
        CHECK(is_from(&written, first) && written.outcome == DKV_OUTCOME_APPLIED);
        dkv_client_op op = op_of(DKV_OP_PUT, keys[i], 0);
        op.request.level = i % 2 ? DKV_LEVEL_QUORUM : DKV_LEVEL_ONE;
        written = run(op);
        CHECK(is_from(&written, replica_of(keys[i], 0)));
    }
    end();
}

/* So the writes of several processes share messages and syncs. */
static void clients_of_one_machine_share_a_coordinator(void) {
    begin();
    char seeds[128], why[DKV_DETAIL_MAX];
    dkv_client *first = client;
    fake_seeds(seeds, sizeof seeds);
    for (int i = 0; i < 8; i++) {
        dkv_client_options options = {.seeds = seeds, .timeout_ms = LONG_MS, .silence_ms = LONG_MS};
        CHECK(dkv_client_new(&options, &client, why) == DKV_OK);
        CHECK(run(op_of(DKV_OP_PUT, "a", 0)).outcome == DKV_OUTCOME_APPLIED);
        dkv_client_del(client);
    }
    client = first;
    CHECK(fakes[0].writes == 8 || fakes[1].writes == 8 || fakes[2].writes == 8);
    end();
}

/* After a NOT_FOUND no other replica is asked. */
static void not_found_is_final(void) {
    begin();
    dkv_client_op read = get("absent");
    CHECK(read.err == DKV_ERR_NOT_FOUND && reads() == 1);
    end();
}

/* An invalid request is refused at once with a sentence, and nothing is sent. */
static void invalid_requests_are_refused(void) {
    begin();
    static uint8_t big[DKV_VALUE_MAX + 1];
    dkv_client_op ops[3] = {op_of(DKV_OP_GET, "", 0), op_of(DKV_OP_PUT, "k", 0),
                            op_of(DKV_OP_GET, "k", DKV_TIMEOUT_MAX_MS + 1)};
    ops[1].request.value = (dkv_slice){big, sizeof big};
    CHECK(dkv_client_start(client, ops, 3) == DKV_OK);
    CHECK(dkv_client_wait(client, ops, 3, 0));
    for (int i = 0; i < 3; i++) CHECK(ops[i].err == DKV_ERR_INVALID && strlen(ops[i].detail) > 10);
    CHECK(ops[1].outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(strstr(ops[1].detail, "1,048,577 bytes; at most 1,048,576; a Redis client can SET up"));
    CHECK(requests() == 0);
    end();
}

/* Every write carries the newest version that the client has seen from any node. */
static void writes_carry_the_newest_version_seen(void) {
    begin();
    atomic_store(&fake_hlc, 1000);
    put("a");
    get("b");
    dkv_version seen = dkv_client_last_seen(client);
    CHECK(seen.hlc == 1002 && seen.origin == 7);
    put("c");
    CHECK(fakes[coordinator_of("c", 0)].last_seen == 1002);
    end();
}

/* Each member answers separately. A member that is down and an unknown id do not affect the
 * others. */
static void status_asks_each_member(void) {
    begin();
    fake_set_up(2, false);
    dkv_member_call asked[] = {{.node = "n3"}, {.node = "n2"}, {.node = "n9"}, {.node = "n1"}};
    dkv_client_call(client, "/dkv.v1.Admin/Status", LONG_MS, asked, 4);
    CHECK(asked[0].err == DKV_ERR_UNAVAILABLE && asked[2].err == DKV_ERR_NOT_FOUND);
    CHECK(asked[1].err == DKV_OK && asked[3].err == DKV_OK);
    CHECK(dkv_slice_eq(dkv_buf_slice(&asked[1].reply), dkv_slice_of("n2")));
    CHECK(dkv_slice_eq(dkv_buf_slice(&asked[3].reply), dkv_slice_of("n1")));
    for (int i = 0; i < 4; i++) dkv_buf_free(&asked[i].reply);
    end();
}

/* ---- connecting ----------------------------------------------------------------------------- */

static int connect_to(const char *seeds, uint32_t timeout_ms, char *why) {
    dkv_client *made;
    dkv_client_options options = {.seeds = seeds, .timeout_ms = timeout_ms};
    int err = dkv_client_new(&options, &made, why);
    if (!err) dkv_client_del(made);
    return err;
}

/* The client skips a seed that is down or has no map. If all seeds fail, the error names each of
 * them. */
static void seeds_are_tried_in_order(void) {
    begin();
    char seeds[128];
    char why[DKV_DETAIL_MAX];
    fake_seeds(seeds, sizeof seeds);
    fake_set_up(0, false);
    set_mood(1, NO_MAP);
    CHECK(connect_to(seeds, LONG_MS, why) == DKV_OK);
    set_mood(2, NO_MAP);
    CHECK(connect_to(seeds, LONG_MS, why) == DKV_ERR_UNAVAILABLE);
    CHECK(strstr(why, "no map yet") && strchr(why, ';'));
    end();
}

/* Read by the leak sanitizer: Debian's c-ares loses a few bytes when it resolves "localhost". */
const char *__lsan_default_suppressions(void);
const char *__lsan_default_suppressions(void) {
    return "leak:libcares";
}

/* A client must not depend on which seed answers first. Seeds that the map lists are members. */
static void seeds_of_two_clusters_are_refused(void) {
    begin();
    char seeds[128];
    char why[DKV_DETAIL_MAX];
    snprintf(seeds, sizeof seeds, "127.0.0.1:%u,localhost:%u", fakes[0].port, fakes[1].port);
    CHECK(connect_to(seeds, LONG_MS, why) == DKV_OK);
    set_mood(1, ELSEWHERE);
    CHECK(connect_to(seeds, LONG_MS, why) == DKV_ERR_INVALID);
    CHECK(strstr(why, "different clusters") && strstr(why, "localhost"));
    fake_set_up(1, false);
    CHECK(connect_to(seeds, LONG_MS, why) == DKV_OK);
    end();
}

/* If the error has no room for all failed seeds, it contains whole addresses and the number of the
 * others. */
static void many_failed_seeds_are_counted(void) {
    char seeds[64 * 12] = "127.0.0.1:1";
    char why[DKV_DETAIL_MAX];
    for (int i = 2; i <= 60; i++) {
        size_t len = strlen(seeds);
        snprintf(seeds + len, sizeof seeds - len, ",127.0.0.1:%d", i % 9 + 1);
    }
    CHECK(connect_to(seeds, LONG_MS, why) == DKV_ERR_UNAVAILABLE);
    const char *tail = strstr(why, "; … and ");
    unsigned told = 0, more = 0;
    for (const char *c = why; (c = strstr(c, "127.0.0.1:")); c++) told++;
    CHECK(tail && sscanf(tail, "; … and %u more", &more) == 1 && told > 1 && told + more >= 60);
    CHECK(strcmp(why + strlen(why) - 5, " more") == 0);
}

/* Text that is not a list of addresses is refused before the client connects. */
static void invalid_seeds_are_refused(void) {
    static const char *const bad[] = {"",           "host",     "host:", "host:0",
                                      "host:70000", "a:1,,b:2", "a b:1"};
    char why[DKV_DETAIL_MAX];
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        CHECK(connect_to(bad[i], LONG_MS, why) == DKV_ERR_INVALID && strstr(why, "host:port"));
    }
    CHECK(connect_to("127.0.0.1:1", DKV_TIMEOUT_MAX_MS + 1, why) == DKV_ERR_INVALID);
}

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

/* BUSY is returned to the caller. Asking another replica would add load. */
static void busy_is_returned_to_the_caller(void) {
    begin();
    set_moods(ERROR);
    for (int i = 0; i < FAKES; i++) atomic_store(&fakes[i].err, DKV_ERR_BUSY);
    dkv_client_op read = get("a");
    CHECK(read.err == DKV_ERR_BUSY && strcmp(read.detail, "fake error") == 0 && reads() == 1);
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

/* ---- writes with failures ------------------------------------------------------------------- */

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
    fake_sleep_ms(20);
    dkv_client_op written = put("a");
    CHECK(written.err == DKV_OK);
    end();
}

/* ---- many at once --------------------------------------------------------------------------- */

static dkv_client_op *many(size_t n, dkv_op kind, char (*keys)[16], uint32_t timeout_ms) {
    dkv_client_op *ops = calloc(n, sizeof *ops);
    CHECK(ops);
    for (size_t i = 0; i < n; i++) {
        snprintf(keys[i], sizeof keys[i], "key %u", (unsigned)i);
        ops[i] = op_of(kind, keys[i], timeout_ms);
    }
    return ops;
}

#define MANY 5000u
static char many_keys[MANY][16];

/* At most DKV_CLIENT_WINDOW operations of one array are in flight. All of them are done in the
 * end. */
static void the_window_limits_operations_in_flight(void) {
    begin();
    set_moods(HOLD);
    dkv_client_op *ops = many(MANY, DKV_OP_PUT, many_keys, 0);
    CHECK(dkv_client_start(client, ops, MANY) == DKV_OK);
    while (writes() < DKV_CLIENT_WINDOW) CHECK(!dkv_client_wait(client, ops, MANY, 10));
    CHECK(!dkv_client_wait(client, ops, MANY, 50));
    CHECK(writes() == DKV_CLIENT_WINDOW);
    set_moods(ANSWER);
    CHECK(dkv_client_wait(client, ops, MANY, LONG_MS));
    CHECK(writes() == MANY);
    for (size_t i = 0; i < MANY; i++) CHECK(ops[i].err == DKV_OK);
    free(ops);
    end();
}

/* Large values in flight are limited to a few MiB. */
static void the_window_limits_bytes_in_flight(void) {
    begin();
    set_moods(HOLD);
    static uint8_t value[DKV_VALUE_MAX];
    dkv_client_op *ops = many(40, DKV_OP_PUT, many_keys, 0);
    for (int i = 0; i < 40; i++) ops[i].request.value = (dkv_slice){value, sizeof value};
    CHECK(dkv_client_start(client, ops, 40) == DKV_OK);
    while (writes() < 8) CHECK(!dkv_client_wait(client, ops, 40, 10));
    CHECK(!dkv_client_wait(client, ops, 40, 50));
    CHECK(writes() < 10);
    set_moods(ANSWER);
    CHECK(dkv_client_wait(client, ops, 40, LONG_MS));
    for (int i = 0; i < 40; i++) CHECK(ops[i].err == DKV_OK);
    free(ops);
    end();
}

/* If every node is down, a long array of operations fails without exhausting the stack. */
static void many_operations_fail_at_once(void) {
    begin();
    for (int i = 0; i < FAKES; i++) fake_set_up(i, false);
    dkv_client_op *ops = many(MANY, DKV_OP_GET, many_keys, 0);
    CHECK(dkv_client_start(client, ops, MANY) == DKV_OK);
    CHECK(dkv_client_wait(client, ops, MANY, LONG_MS));
    for (size_t i = 0; i < MANY; i++) CHECK(ops[i].err == DKV_ERR_UNAVAILABLE);
    free(ops);
    end();
}

/* Abandoned operations end at once. Those that were sent have an unknown outcome, and late answers
 * are ignored. */
static void abandoned_operations_end(void) {
    begin();
    set_moods(HOLD);
    dkv_client_op *ops = many(2000, DKV_OP_PUT, many_keys, 0);
    CHECK(dkv_client_start(client, ops, 2000) == DKV_OK);
    while (writes() < DKV_CLIENT_WINDOW) CHECK(!dkv_client_wait(client, ops, 2000, 10));
    dkv_client_abandon(client, ops, 2000);
    for (size_t i = 0; i < 2000; i++) {
        CHECK(ops[i].done && ops[i].err == DKV_ERR_CANCELLED);
        bool sent = i < DKV_CLIENT_WINDOW;
        CHECK(ops[i].outcome == (sent ? DKV_OUTCOME_UNKNOWN : DKV_OUTCOME_NOT_APPLIED));
    }
    memset(ops, 0xee, 2000 * sizeof *ops);
    free(ops);
    set_moods(ANSWER);
    CHECK(put("z").err == DKV_OK);
    end();
}

/* After the first large value, large requests use a second session, and answers are accepted on
 * either one. */
static void large_requests_use_the_large_lane(void) {
    begin();
    dkv_client_op large = op_of(DKV_OP_PUT, "a", 0);
    fake_node *first = &fakes[coordinator_of("a", 0)];
    large.request.value = (dkv_slice){fake_large, sizeof fake_large};
    while (first->on_second == 0) CHECK(run(large).err == DKV_OK);
    CHECK(first->sessions == 2);
    unsigned on_second = first->on_second;
    CHECK(put("a").err == DKV_OK);
    CHECK(first->on_second == on_second);
    end();
}

/* Reading a large value opens the second session, too. */
static void a_large_answer_opens_the_large_lane(void) {
    begin();
    fake_node *owner = &fakes[replica_of("large", 0)];
    while (owner->sessions < 2) CHECK(get("large").value_len == LARGE_VALUE);
    end();
}

/* ---- threads -------------------------------------------------------------------------------- */

#define THREADS 8
#define ROUNDS 150

static void *thread_of_operations(void *number) {
    char key[32];
    uintptr_t failed = 0;
    for (int i = 0; i < ROUNDS; i++) {
        snprintf(key, sizeof key, "key %d of %d", i, *(int *)number);
        dkv_client_op op = op_of(i % 3 ? DKV_OP_GET : DKV_OP_PUT, key, 0);
        bool done = false;
        if (dkv_client_run(client, &op, LONG_MS, &done)) return (void *)(uintptr_t)ROUNDS;
        failed += !done || op.err != DKV_OK;
        free(op.value);
    }
    return (void *)failed;
}

/* As thread_of_operations, but never waits for more than a millisecond at a time. */
static void *impatient_thread(void *number) {
    char key[32];
    uintptr_t failed = 0;
    for (int i = 0; i < ROUNDS; i++) {
        snprintf(key, sizeof key, "key %d of %d", i, *(int *)number);
        dkv_client_op op = op_of(i % 3 ? DKV_OP_GET : DKV_OP_PUT, key, 0);
        if (dkv_client_start(client, &op, 1)) return (void *)(uintptr_t)ROUNDS;
        for (uint32_t turn = 0; !dkv_client_wait(client, &op, 1, turn % 2); turn++) {
        }
        failed += op.err != DKV_OK;
        free(op.value);
    }
    return (void *)failed;
}

static uintptr_t run_threads(void *(*act)(void *)) {
    pthread_t threads[THREADS];
    int numbers[THREADS];
    uintptr_t failed = 0;
    for (int i = 0; i < THREADS; i++) {
        numbers[i] = i;
        CHECK(pthread_create(&threads[i], NULL, act, &numbers[i]) == 0);
    }
    for (int i = 0; i < THREADS; i++) {
        void *result;
        CHECK(pthread_join(threads[i], &result) == 0);
        failed += (uintptr_t)result;
    }
    return failed;
}

/* If many threads share one client, every operation of every thread is answered. */
static void threads_share_a_client(void) {
    begin();
    CHECK(run_threads(thread_of_operations) == 0);
    CHECK(reads() >= THREADS * ROUNDS / 3 * 2 && writes() == THREADS * ROUNDS / 3);
    end();
}

/* Threads that repeatedly stop waiting take turns in polling, and all their operations are
 * answered. */
static void threads_stop_waiting_and_wait_again(void) {
    begin();
    CHECK(run_threads(impatient_thread) == 0);
    CHECK(reads() >= THREADS * ROUNDS / 3 * 2 && writes() == THREADS * ROUNDS / 3);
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

static void *thread_that_waits(void *op) {
    return dkv_client_wait(client, op, 1, LONG_MS) ? op : NULL;
}

/* Closing ends the waits of all other threads. Later starts are refused. */
static void closing_ends_every_wait(void) {
    begin();
    set_moods(SILENT);
    pthread_t threads[3];
    dkv_client_op ops[3];
    for (int i = 0; i < 3; i++) {
        ops[i] = op_of(DKV_OP_PUT, "a", 0);
        CHECK(dkv_client_start(client, &ops[i], 1) == DKV_OK);
        CHECK(pthread_create(&threads[i], NULL, thread_that_waits, &ops[i]) == 0);
    }
    while (writes() < 3) fake_sleep_ms(1);
    dkv_client_close(client);
    for (int i = 0; i < 3; i++) {
        void *result;
        CHECK(pthread_join(threads[i], &result) == 0);
        CHECK(result == &ops[i] && ops[i].err == DKV_ERR_CANCELLED);
        CHECK(ops[i].outcome == DKV_OUTCOME_UNKNOWN);
    }
    dkv_client_op late = op_of(DKV_OP_GET, "a", 0);
    CHECK(dkv_client_start(client, &late, 1) == DKV_ERR_PRECONDITION);
    CHECK(!late.internal); /* not started, so there is nothing to wait for */
    end();
}

/* One client uses dkv's own protocol and gRPC at once, if some nodes have no plain address. */
static void plain_addresses_may_be_missing(void) {
    enum { N = 200 };
    static char keys[N][8];
    static dkv_client_op ops[N];
    fake_is_mixed = true;
    begin();
    fake_is_mixed = false;
    for (int round = 0; round < 5; round++) {
        for (int i = 0; i < N; i++) {
            snprintf(keys[i], sizeof keys[i], "%d", i);
            ops[i] = op_of(i % 2 ? DKV_OP_GET : DKV_OP_PUT, keys[i], 0);
        }
        CHECK(dkv_client_start(client, ops, N) == DKV_OK);
        CHECK(dkv_client_wait(client, ops, N, LONG_MS));
        for (int i = 0; i < N; i++) {
            CHECK(!ops[i].err);
            free(ops[i].value);
        }
    }
    CHECK(fakes[0].reads && fakes[1].reads && fakes[2].reads);
    end();
}

/* A forked child opens its own connections, which gRPC cannot do. The parent is not affected. */
static void a_forked_child_has_its_own_connections(void) {
    begin();
    put("a");
    pid_t pid = fork();
    CHECK(pid >= 0);
    if (pid == 0) {
        dkv_client_op op = op_of(DKV_OP_GET, "a", 0);
        bool done = false;
        int err = dkv_client_run(client, &op, LONG_MS, &done);
        bool is_right = fake_is_native ? !err && done && !op.err : err == DKV_ERR_PRECONDITION;
        dkv_client_del(client);
        _exit(is_right ? 0 : 1);
    }
    int status;
    CHECK(waitpid(pid, &status, 0) == pid && WIFEXITED(status) && WEXITSTATUS(status) == 0);
    CHECK(put("a").err == DKV_OK);
    end();
}

static const check_test tests[] = {
    CHECK_TEST(reads_go_to_the_owner),
    CHECK_TEST(writes_share_a_coordinator),
    CHECK_TEST(clients_of_one_machine_share_a_coordinator),
    CHECK_TEST(not_found_is_final),
    CHECK_TEST(invalid_requests_are_refused),
    CHECK_TEST(writes_carry_the_newest_version_seen),
    CHECK_TEST(status_asks_each_member),
    CHECK_TEST(seeds_are_tried_in_order),
    CHECK_TEST(seeds_of_two_clusters_are_refused),
    CHECK_TEST(many_failed_seeds_are_counted),
    CHECK_TEST(invalid_seeds_are_refused),
    CHECK_TEST(a_silent_owner_is_passed_over),
    CHECK_TEST(slow_reads_are_hedged),
    CHECK_TEST(unneeded_reads_are_cancelled),
    CHECK_TEST(hedges_are_limited),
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
    CHECK_TEST(busy_is_returned_to_the_caller),
    CHECK_TEST(an_error_names_every_replica),
    CHECK_TEST(reads_end_at_their_deadline),
    CHECK_TEST(requests_succeed_after_the_cluster_restarts),
    CHECK_TEST(suspect_nodes_are_avoided_until_they_recover),
    CHECK_TEST(writes_return_to_a_recovered_coordinator),
    CHECK_TEST(writes_avoid_a_dead_coordinator),
    CHECK_TEST(writes_avoid_a_node_of_another_cluster),
    CHECK_TEST(a_write_with_a_chosen_version_survives_a_break),
    CHECK_TEST(the_end_of_a_key_is_set_once),
    CHECK_TEST(a_write_that_was_sent_is_never_reported_as_not_applied),
    CHECK_TEST(a_refused_version_is_replaced_by_the_same_node),
    CHECK_TEST(writes_avoid_a_coordinator_that_never_speaks),
    CHECK_TEST(a_write_is_not_resent_after_a_broken_stream),
    CHECK_TEST(a_write_is_not_resent_after_its_deadline),
    CHECK_TEST(writes_avoid_a_coordinator_with_a_wrong_clock),
    CHECK_TEST(a_nodes_answer_to_a_write_is_returned_unchanged),
    CHECK_TEST(an_idle_client_notices_a_restart),
    CHECK_TEST(the_window_limits_operations_in_flight),
    CHECK_TEST(the_window_limits_bytes_in_flight),
    CHECK_TEST(many_operations_fail_at_once),
    CHECK_TEST(abandoned_operations_end),
    CHECK_TEST(large_requests_use_the_large_lane),
    CHECK_TEST(a_large_answer_opens_the_large_lane),
    CHECK_TEST(threads_share_a_client),
    CHECK_TEST(threads_stop_waiting_and_wait_again),
    CHECK_TEST(reads_pass_over_a_silent_node),
    CHECK_TEST(closing_ends_every_wait),
    CHECK_TEST(plain_addresses_may_be_missing),
    CHECK_TEST(a_forked_child_has_its_own_connections),
};

CHECK_MAIN(tests)

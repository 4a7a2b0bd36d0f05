/* The promises that the replicas of a key keep (replica/, member/, node/). The test
 * controls every message and every sync. See also test_replica_limits.c. */
#include "base/plant.h"
#include "model/loan.h"
#include "replica/lender.h"
#include "replica_world.h"
#include "store/append.h"
#include "store/store_impl.h"

/* ---- writes ---- */

/* P1: a put is answered only after each replica, including the coordinator, has synced its disk. */
static void put_is_confirmed_after_all_replicas_synced(void) {
    setup_replicas();
    for (int slow = 0; slow < 3; slow++) {
        nodes[slow].slow_disk = true;
        const answer *a = put(owner, KEY, "v", DKV_LEVEL_DEFAULT);
        CHECK(a->times == 0);
        nodes[slow].slow_disk = false;
        settle();
        CHECK(a->times == 1 && a->err == DKV_OK && a->outcome == DKV_OUTCOME_APPLIED);
        CHECK(a->holding == 7 && a->missing == 0);
    }
    teardown();
}

/* P1: at "quorum", two of three replicas are enough, and one is not. */
static void quorum_put_needs_two_of_three(void) {
    setup_replicas();
    nodes[second].slow_disk = nodes[third].slow_disk = true;
    const answer *a = put(owner, KEY, "v", DKV_LEVEL_QUORUM);
    CHECK(a->times == 0);
    nodes[third].slow_disk = false;
    settle();
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && a->holding == (bit(owner) | bit(third)));
    CHECK(a->missing == bit(second));
    teardown();
}

/* P4: if a replica is known to be dead, the write is refused before any other replica has seen it.
 * The error names a level that works. */
static void put_is_refused_if_a_replica_is_dead(void) {
    setup_replicas();
    kill(third);
    const answer *a = put(owner, KEY, "v", DKV_LEVEL_ALL);
    CHECK(a->err == DKV_ERR_UNAVAILABLE && a->outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(a->missing == bit(third) && a->holding == 0);
    CHECK(strstr(last_detail, " (not reachable); nothing was written; at level quorum it would "));
    CHECK(!holds(owner, KEY) && !holds(second, KEY));
    CHECK(put(owner, KEY, "v", DKV_LEVEL_QUORUM)->outcome == DKV_OUTCOME_APPLIED);
    teardown();
}

/* The error of a read at "all" names only the dead replica, not those that could answer. */
static void refused_read_names_the_missing_replica(void) {
    setup_replicas();
    CHECK(put(owner, KEY, "v", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_APPLIED);
    kill(third);
    const answer *a = get(owner, KEY, DKV_LEVEL_ALL);
    CHECK(a->err == DKV_ERR_UNAVAILABLE && a->missing == bit(third));
    CHECK(strstr(last_detail, "3 of 3 replicas, only 2 can answer"));
    CHECK(get(owner, KEY, DKV_LEVEL_QUORUM)->err == DKV_OK);
    teardown();
}

/* P4: if a replica dies after the write was sent, the outcome is unknown. The error names the
 * replicas that hold the write. */
static void put_is_unknown_if_a_replica_dies_meanwhile(void) {
    setup_replicas();
    park(owner, third, DKV_MSG_APPLY, true);
    const answer *a = put(owner, KEY, "v", DKV_LEVEL_ALL);
    CHECK(a->times == 0);
    kill(third);
    CHECK(a->err == DKV_ERR_UNAVAILABLE && a->outcome == DKV_OUTCOME_UNKNOWN);
    CHECK(a->holding == (bit(owner) | bit(second)) && a->missing == bit(third));
    CHECK(a->version.hlc > 0);
    teardown();
}

/* P4: a confirmation after the deadline changes nothing, and the next write works. */
static void late_confirmation_is_ignored(void) {
    setup_replicas();
    park(second, owner, DKV_MSG_APPLY_REPLY, true);
    const answer *a = put(owner, KEY, "v", DKV_LEVEL_ALL);
    advance(DKV_TIMEOUT_DEFAULT_MS);
    CHECK(a->err == DKV_ERR_DEADLINE && a->outcome == DKV_OUTCOME_UNKNOWN);
    CHECK(a->missing == bit(second));
    park(second, owner, DKV_MSG_APPLY_REPLY, false);
    release_parked();
    CHECK(a->times == 1);
    CHECK(put(owner, KEY, "w", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_APPLIED);
    teardown();
}

/* ---- writes with a version that the client has chosen ---- */

static const answer *put_chosen(int i, const char *value, dkv_version version, bool resent) {
    const answer *a = ask(i, &(dkv_request){.op = DKV_OP_PUT,
                                            .level = DKV_LEVEL_QUORUM,
                                            .version = version,
                                            .resent = resent,
                                            .key = dkv_slice_of(KEY),
                                            .value = dkv_slice_of(value)});
    settle();
    return a;
}

static dkv_version version_now(void) {
    return (dkv_version){dkv_hlc_of_ms(wall_ms(0)), 99};
}

static bool has_version(int i, dkv_version version) {
    dkv_store_entry entry = {0};
    dkv_key_hash hash = dkv_hash_key(0, dkv_slice_of(KEY));
    return dkv_store_peek(dkv_node_store(nodes[i].node), hash, &entry) == DKV_OK &&
           dkv_version_cmp(entry.version, version) == 0;
}

/* P4: when the coordinator dies, the client sends the write to another replica with the same
 * version. The write is applied once, whether or not it had reached that replica. */
static void a_write_survives_its_coordinator(void) {
    for (int reached = 0; reached < 2; reached++) {
        setup_replicas();
        dkv_version version = version_now();
        park(owner, third, DKV_MSG_APPLY, true);
        park(owner, second, DKV_MSG_APPLY, !reached);
        nodes[owner].slow_disk = true;
        CHECK(put_chosen(owner, "v", version, false)->times == 0);
        kill(owner);
        const answer *a = put_chosen(second, "v", version, true);
        CHECK(a->outcome == DKV_OUTCOME_APPLIED && dkv_version_cmp(a->version, version) == 0);
        CHECK(has_version(second, version) && has_version(third, version));
        teardown();
    }
}

/* P7: a write that is sent again after its key was deleted does not bring the key back. Replicas
 * that have restarted meanwhile no longer know that they had the write, so its outcome is
 * unknown. */
static void a_repeated_write_does_not_undo_a_deletion(void) {
    for (int restarts = 0; restarts < 2; restarts++) {
        setup_replicas();
        advance(3 * DKV_DRIFT_MAX_MS); /* the start is long ago */
        dkv_version version = version_now();
        CHECK(put_chosen(owner, "v", version, false)->outcome == DKV_OUTCOME_APPLIED);
        dkv_request deletion = {.op = DKV_OP_DELETE, .key = dkv_slice_of(KEY)};
        const answer *deleted = ask(second, &deletion);
        settle();
        CHECK(deleted->outcome == DKV_OUTCOME_APPLIED);
        for (int i = 0; restarts && i < n_nodes; i++) {
            kill(i);
            start(i);
            advance(1000);
        }
        const answer *a = put_chosen(second, "v", version, true);
        CHECK(a->outcome == (restarts ? DKV_OUTCOME_UNKNOWN : DKV_OUTCOME_APPLIED));
        for (int i = 0; i < 3; i++) CHECK(has_version(i, deleted->version));
        CHECK(get(owner, KEY, DKV_LEVEL_ALL)->err == DKV_ERR_NOT_FOUND);
        teardown();
    }
}

/* P6: a chosen version that is not newer than the stored one, or far ahead, is refused before
 * anything is written. */
static void unusable_versions_are_refused(void) {
    setup_replicas();
    dkv_version stored = put(owner, KEY, "v", DKV_LEVEL_ALL)->version;
    dkv_version ahead = version_now();
    ahead.hlc += dkv_hlc_of_ms(DKV_DRIFT_MAX_MS + 1);
    const dkv_version bad[] = {{stored.hlc - 65536, 99}, ahead};
    for (int i = 0; i < 2; i++) {
        const answer *a = put_chosen(owner, "w", bad[i], false);
        CHECK(a->err == DKV_ERR_CLOCK && a->outcome == DKV_OUTCOME_NOT_APPLIED && a->stale);
        CHECK(has_version(owner, stored) && has_version(second, stored));
    }
    teardown();
}

/* A write that names no time to begin by, such as a unary call, is held up after it has got its
 * version. Its client gives up and writes the key again. */
static void a_write_that_was_held_up_gets_no_later_version(void) {
    setup_replicas();
    park(owner, second, DKV_MSG_APPLY, true);
    park(owner, third, DKV_MSG_APPLY, true);
    park(second, owner, DKV_MSG_APPLY, true);
    const answer *first = put(owner, KEY, "first", DKV_LEVEL_QUORUM);
    advance(DKV_BEGIN_MS + 100);
    const answer *later = put(second, KEY, "later", DKV_LEVEL_QUORUM);
    CHECK(first->times == 0 && later->outcome == DKV_OUTCOME_APPLIED);
    park_all_to(second, DKV_MSG_APPLY, false);
    park_all_to(third, DKV_MSG_APPLY, false);
    release_parked();
    CHECK(!strcmp(get(third, KEY, DKV_LEVEL_ALL)->value, "later"));
    CHECK(first->outcome == DKV_OUTCOME_UNKNOWN);
    teardown();
}

/* No version is lent twice, even if a clock is set back, and the number of origins is limited. */
static void versions_are_lent_once(void) {
    dkv_lender *lender = calloc(1, sizeof *lender);
    dkv_loan loan = {0};
    dkv_hlc now = dkv_hlc_of_ms(1000000), hour = dkv_hlc_of_ms(3600000);
    dkv_version first = dkv_lender_lend(lender, now, 7, 0);
    CHECK(first.hlc == now && first.origin != 7);
    for (unsigned i = 1; i < DKV_LENT_MAX; i++) {
        CHECK(dkv_lender_lend(lender, now, 7, 0).origin != first.origin);
    }
    CHECK(dkv_version_is_none(dkv_lender_lend(lender, now + dkv_hlc_of_ms(DKV_LENT_MS), 7, 0)));
    dkv_version next = dkv_lender_lend(lender, now + hour, 7, 0);
    CHECK(next.origin == first.origin && next.hlc == now + hour);
    CHECK(dkv_lender_lend(lender, now, 8, 0).hlc == 0); /* the clock was set back */
    uint64_t shared = dkv_lender_lend(lender, now + hour, 7, 5).origin;
    CHECK(dkv_lender_lend(lender, now + hour + 4, 7, 5).origin == shared);
    CHECK(dkv_lender_lend(lender, now + hour + 4, 7, 6).origin != shared);
    free(lender);

    CHECK(dkv_version_is_none(dkv_loan_choose(&loan, 0, 1)));
    CHECK(!dkv_loan_asks(&loan, 1) && dkv_loan_asks(&loan, 2) && !dkv_loan_asks(&loan, 3));
    dkv_loan_begin(&loan, first, 1000);
    dkv_version last = {0};
    for (int64_t ns = 1000; ns < 5000; ns++) {
        dkv_version chosen = dkv_loan_choose(&loan, 0, ns);
        CHECK(chosen.hlc > last.hlc && chosen.origin == first.origin);
        last = chosen;
    }
    int64_t end_ns = 1000 + dkv_ns_of_ms(DKV_LENT_MS);
    CHECK(dkv_loan_choose(&loan, 0, end_ns - 1000).hlc < first.hlc + dkv_hlc_of_ms(DKV_LENT_MS));
    CHECK(dkv_version_is_none(dkv_loan_choose(&loan, 0, end_ns)));
}

/* A client cannot fill the table of origins with invented ones: then only nodes add some. */
static void clients_bring_a_limited_number_of_origins(void) {
    setup_replicas();
    dkv_version version = version_now();
    CHECK(put_chosen(owner, "v", version, false)->outcome == DKV_OUTCOME_APPLIED);
    uint32_t number;
    for (uint64_t i = 0; i < 1048576; i++) {
        dkv_origins *origins = &dkv_node_store(nodes[owner].node)->index.origins;
        CHECK(dkv_origins_intern(origins, 1000 + i, &number) == DKV_OK);
    }
    version.hlc += 1000;
    for (int resent = 0; resent < 2; resent++) {
        const answer *a = put_chosen(owner, "w", (dkv_version){version.hlc, 100}, resent);
        CHECK(a->err == DKV_ERR_BUSY && a->outcome == DKV_OUTCOME_NOT_APPLIED);
        CHECK(a->stale == !resent); /* it must not get another version if it was sent before */
    }
    CHECK(put_chosen(owner, "w", version, false)->outcome == DKV_OUTCOME_APPLIED);
    CHECK(put(owner, KEY, "x", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_APPLIED);
    teardown();
}

/* P4: replies of another kind, or to another write, neither confirm a write nor end it. */
static void unrelated_replies_confirm_nothing(void) {
    setup_replicas();
    park(owner, third, DKV_MSG_APPLY, true);
    const answer *a = put(owner, KEY, "v", DKV_LEVEL_ALL);
    uint64_t id = parked[0].id;
    send_reply_as(third, owner, &(dkv_message){.kind = DKV_MSG_APPLY_REPLY, .id = id + 1000});
    dkv_message other = {.kind = DKV_MSG_FETCH_REPLY, .id = id};
    other.fetch_reply.err = DKV_ERR_NOT_FOUND;
    send_reply_as(third, owner, &other);
    dkv_message forwarded = {.kind = DKV_MSG_FORWARD_REPLY, .id = id};
    forwarded.forward_reply.outcome = DKV_OUTCOME_APPLIED;
    send_reply_as(third, owner, &forwarded);
    send_reply_as(second, owner, &(dkv_message){.kind = DKV_MSG_APPLY_REPLY, .id = id});
    CHECK(a->times == 0);
    release_parked();
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && a->holding == 7);
    teardown();
}

/* P4: the first write that meets a full disk ends as unknown. Later writes are refused before
 * anything is written, until the replica has room again, even if it answers reads all the time. */
static void full_replica_refuses_and_recovers(void) {
    setup_replicas();
    plant(third, "seen", "v", 1);
    dkv_sim_disk_limit(nodes[third].disk, dkv_sim_disk_bytes(nodes[third].disk));
    static char large[DKV_AHEAD_BYTES + 1]; /* more than the space that the file already has */
    memset(large, 'v', sizeof large - 1);
    const answer *a = put(owner, KEY, large, DKV_LEVEL_ALL);
    CHECK(a->err == DKV_ERR_NO_SPACE && a->outcome == DKV_OUTCOME_UNKNOWN);
    CHECK(a->missing & bit(third));
    a = put(owner, "other", "v", DKV_LEVEL_ALL);
    CHECK(a->err == DKV_ERR_NO_SPACE && a->outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(a->missing == bit(third) && !holds(owner, "other"));
    dkv_sim_disk_limit(nodes[third].disk, 0);
    for (int i = 0; i < 40; i++) {
        CHECK(get(owner, "seen", DKV_LEVEL_ALL)->times == 1);
        advance(50);
    }
    CHECK(put(owner, "other", "v", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_APPLIED);
    teardown();
}

/* Lets `peer` answer a put with an error that it will also have for later ones. */
static void refuse_writes(int peer, int err) {
    park(owner, peer, DKV_MSG_APPLY, true);
    put(owner, KEY, "v", DKV_LEVEL_ONE);
    dkv_message reply = {.kind = DKV_MSG_APPLY_REPLY, .id = parked[n_parked - 1].id};
    reply.apply_reply.err = reply.apply_reply.write_err = err;
    send_reply_as(peer, owner, &reply);
}

/* A client repeats a write after BUSY, and the full replica is not needed for a quorum. */
static void a_full_replica_does_not_hide_a_busy_one(void) {
    for (int i = 0; i < 2; i++) {
        setup_replicas();
        refuse_writes(i ? second : third, DKV_ERR_BUSY);
        refuse_writes(i ? third : second, DKV_ERR_NO_SPACE);
        const answer *a = put(owner, KEY, "v", DKV_LEVEL_QUORUM);
        CHECK(a->err == DKV_ERR_BUSY && a->outcome == DKV_OUTCOME_NOT_APPLIED);
        drop_parked();
        teardown();
    }
}

/* A replica whose disk is nearly full refuses values but accepts deletions, also at level `all`. */
static void nearly_full_replica_accepts_deletions(void) {
    setup_replicas();
    CHECK(put(owner, KEY, "v", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_APPLIED);
    dkv_sim_disk_tell_space(nodes[third].disk, true);
    dkv_sim_disk_limit(nodes[third].disk, dkv_sim_disk_bytes(nodes[third].disk) + (250 << 20));
    dkv_store_retry(dkv_node_store(nodes[third].node)); /* checks the disk again */
    advance(50);
    put(owner, "other", "v", DKV_LEVEL_ALL);
    const answer *a = put(owner, "other", "v", DKV_LEVEL_ALL);
    CHECK(a->err == DKV_ERR_NO_SPACE && a->outcome == DKV_OUTCOME_NOT_APPLIED);
    a = ask(owner, &(dkv_request){.op = DKV_OP_DELETE, .key = dkv_slice_of(KEY)});
    settle();
    CHECK(a->err == DKV_OK && a->outcome == DKV_OUTCOME_APPLIED && !(a->missing & bit(third)));
    teardown();
}

/* P4: after a reconnection it is still known that a replica is full. */
static void full_replica_refuses_after_reconnecting(void) {
    setup_replicas();
    dkv_sim_disk_limit(nodes[third].disk, dkv_sim_disk_bytes(nodes[third].disk));
    CHECK(put(owner, KEY, "v", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_UNKNOWN);
    break_links(third);
    const answer *a = put(owner, "other", "v", DKV_LEVEL_ALL);
    CHECK(dkv_node_reach(nodes[owner].node, (uint16_t)third) == DKV_REACH_UP);
    CHECK(a->err == DKV_ERR_NO_SPACE && a->outcome == DKV_OUTCOME_NOT_APPLIED);
    teardown();
}

/* A full replica is asked four times a second whether it has room again. */
static void full_replica_is_pinged_four_times_a_second(void) {
    setup_replicas();
    dkv_sim_disk_limit(nodes[third].disk, dkv_sim_disk_bytes(nodes[third].disk));
    put(owner, KEY, "v", DKV_LEVEL_ALL);
    advance(250);
    unsigned pings = delivered[third][DKV_MSG_PING];
    advance(10000);
    CHECK(delivered[third][DKV_MSG_PING] == pings + 40);
    teardown();
}

/* ---- reads ---- */

/* P2: if the owner does not have the key, all other replicas are asked, and one that has it is
 * enough. */
static void miss_asks_all_other_replicas(void) {
    setup_replicas();
    plant(third, KEY, "v", 5);
    const answer *a = get(owner, KEY, DKV_LEVEL_ONE);
    CHECK(a->err == DKV_OK && strcmp(a->value, "v") == 0 && a->holding == bit(third));
    CHECK(delivered[second][DKV_MSG_FETCH] >= 1 && delivered[third][DKV_MSG_FETCH] >= 1);
    CHECK(holds(owner, KEY)); /* the owner has been given the missing record */
    teardown();
}

/* P2: the owner is asked first. If it is silent for attempt_ms, the next replica is asked as
 * well. */
static void get_fails_over_after_attempt_ms(void) {
    setup_replicas();
    plant(second, KEY, "v", 5);
    park(second, owner, DKV_MSG_FETCH, true);
    const answer *a = get(second, KEY, DKV_LEVEL_ONE);
    advance(35);
    CHECK(a->times == 0);
    advance(5);
    CHECK(a->err == DKV_OK && a->holding == bit(second));
    CHECK(delivered[third][DKV_MSG_FETCH] == 0);
    park(second, owner, DKV_MSG_FETCH, false);
    release_parked();
    teardown();
}

/* Creates nodes whose disks perform one read at a time. */
static void setup_slow_readers(void) {
    read_jobs_max = 1;
    setup_replicas();
    read_jobs_max = 0;
    put(owner, KEY, "v", DKV_LEVEL_ALL);
}

/* Starts a get at `via` that occupies the disk of node `busy`. */
static const answer *occupy_disk(int via, int busy) {
    nodes[busy].slow_reads = true;
    nodes[busy].reads = 0;
    const answer *a = get(via, KEY, DKV_LEVEL_ONE);
    CHECK(a->times == 0 && nodes[busy].reads == 1);
    return a;
}

/* If a client no longer waits for a get when the disk is ready for it, the record is not read. */
static void a_get_that_was_cancelled_is_not_performed(void) {
    setup_slow_readers();
    const answer *first = occupy_disk(owner, owner);
    const answer *next = get(owner, KEY, DKV_LEVEL_ONE);
    answers[next - answers].is_unwanted = true;
    nodes[owner].slow_reads = false;
    settle();
    CHECK(first->err == DKV_OK && first->times == 1 && nodes[owner].reads == 1);
    CHECK(next->err == DKV_ERR_CANCELLED && next->times == 1);
    teardown();
}

/* If the owner's disk is slow, the coordinator asks another replica. The owner then does not read
 * the record, unless it has begun. */
static void a_fetch_that_is_not_needed_is_not_performed(void) {
    setup_slow_readers();
    const answer *first = occupy_disk(third, owner);
    const answer *next = get(second, KEY, DKV_LEVEL_ONE);
    advance(45);
    CHECK(first->err == DKV_OK && first->holding == bit(second));
    CHECK(next->err == DKV_OK && next->holding == bit(second));
    CHECK(delivered[owner][DKV_MSG_CANCEL] == 2);
    nodes[owner].slow_reads = false;
    settle();
    CHECK(nodes[owner].reads == 1 && dkv_node_idle(nodes[owner].node));
    teardown();
}

/* P2: a read of a missing key waits at most attempt_ms for a silent replica. */
static void miss_waits_at_most_attempt_ms(void) {
    setup_replicas();
    park(owner, third, DKV_MSG_FETCH, true);
    const answer *a = get(owner, KEY, DKV_LEVEL_ONE);
    advance(35);
    CHECK(a->times == 0);
    advance(5);
    CHECK(a->err == DKV_ERR_NOT_FOUND);
    teardown();
}

/* P2: a read does not wait for an owner that is known to be dead. */
static void get_skips_a_dead_owner(void) {
    setup_replicas();
    plant(third, KEY, "v", 5);
    kill(owner);
    const answer *a = get(second, KEY, DKV_LEVEL_ONE);
    CHECK(a->err == DKV_OK && strcmp(a->value, "v") == 0);
    teardown();
}

/* P3: while one member has never been met, no store may say that a key does not exist. Existing
 * keys are found. */
static void not_found_needs_a_replica_in_sync(void) {
    setup_without(3, 3, 4);
    advance(1000);
    CHECK(get_in_vain(0, KEY, DKV_LEVEL_ONE) == DKV_ERR_UNAVAILABLE);
    plant(1, KEY, "v", 5);
    CHECK(get(0, KEY, DKV_LEVEL_ONE)->err == DKV_OK);
    start(2);
    advance(2000);
    CHECK(get(0, "nothing", DKV_LEVEL_ONE)->err == DKV_ERR_NOT_FOUND);
    teardown();
}

/* P3: answers of a store that is out of sync do not count towards a level, even if the level needs
 * only one answer. */
static void replicas_out_of_sync_do_not_count_towards_a_level(void) {
    setup_without(2, 1, 2);
    char key[] = "a";
    while (place(key, 0) != 0) key[0]++;
    plant(0, key, "v", 5);
    CHECK(get(0, key, DKV_LEVEL_ONE)->err == DKV_OK);
    CHECK(get_in_vain(0, key, DKV_LEVEL_ALL) == DKV_ERR_UNAVAILABLE);
    CHECK(get_in_vain(0, key, DKV_LEVEL_QUORUM) == DKV_ERR_UNAVAILABLE);
    teardown();
}

/* At "quorum" any two answers decide, and the newer record wins. */
static void quorum_read_returns_newest(void) {
    setup_replicas();
    plant(owner, KEY, "old", 5);
    plant(second, KEY, "new", 9);
    plant(third, KEY, "old", 5);
    park(second, owner, DKV_MSG_FETCH_REPLY, true);
    park(third, owner, DKV_MSG_FETCH_REPLY, true);
    const answer *a = get(owner, KEY, DKV_LEVEL_QUORUM);
    CHECK(a->times == 0 && parked[0].link->acceptor == (second < third ? second : third));
    park(second, owner, DKV_MSG_FETCH_REPLY, false);
    release_parked();
    CHECK(a->err == DKV_OK && a->times == 1);
    a = get(owner, KEY, DKV_LEVEL_QUORUM);
    CHECK(strcmp(a->value, "new") == 0 && a->version.hlc == 9 && a->holding & bit(second));
    CHECK(strcmp(get(third, KEY, DKV_LEVEL_ALL)->value, "new") == 0);
    teardown();
}

/* A read at "quorum" returns a record only when a quorum holds it. So no later read returns an
 * older one, whichever replica is lost. */
static void quorum_read_is_never_followed_by_an_older_value(void) {
    for (int tombstone = 0; tombstone < 2; tombstone++) {
        setup_replicas();
        plant(owner, KEY, "old", 5);
        plant(second, KEY, "old", 5);
        plant(third, KEY, tombstone ? NULL : "new", 9);
        kill(second);
        park(owner, third, DKV_MSG_LIST, true); /* no healing */
        const answer *a = get(owner, KEY, DKV_LEVEL_QUORUM);
        CHECK(a->err == (tombstone ? DKV_ERR_NOT_FOUND : DKV_OK) && holds(owner, KEY));
        CHECK(tombstone || (a->version.hlc == 9 && a->holding == (bit(owner) | bit(third))));
        kill(third);
        start(second);
        ADVANCE_UNTIL((a = get(owner, KEY, DKV_LEVEL_QUORUM))->err != DKV_ERR_UNAVAILABLE);
        CHECK(a->err == (tombstone ? DKV_ERR_NOT_FOUND : DKV_OK));
        CHECK(tombstone || strcmp(a->value, "new") == 0);
        teardown();
    }
}

/* One replica sends the value, the others send versions. If another replica has a newer value, it
 * is fetched from there. */
static void quorum_read_transfers_one_value(void) {
    setup_replicas();
    for (int i = 0; i < 3; i++) plant(i, KEY, "v", 5);
    CHECK(strcmp(get(owner, KEY, DKV_LEVEL_ALL)->value, "v") == 0);
    CHECK(delivered[second][DKV_MSG_FETCH] == 1 && delivered[third][DKV_MSG_FETCH] == 1);
    memset(delivered, 0, sizeof delivered);
    plant(third, KEY, "new", 9);
    park(owner, third, DKV_MSG_LIST, true);
    CHECK(strcmp(get(owner, KEY, DKV_LEVEL_ALL)->value, "new") == 0);
    CHECK(delivered[third][DKV_MSG_FETCH] == 2 && delivered[second][DKV_MSG_APPLY] == 1);
    teardown();
}

/* A replica has reported the newest version, and does not have the record any more when it is asked
 * for the value. The read does not ask it for ever. */
static void quorum_read_ends_when_the_value_is_gone(void) {
    setup_replicas();
    plant(second, KEY, "expired", dkv_hlc_of_ms(wall_ms(owner)));
    kill(third);
    park(second, owner, DKV_MSG_FETCH_REPLY, true);
    const answer *a = get(owner, KEY, DKV_LEVEL_QUORUM);
    release_parked(); /* the version */
    for (int i = 0; i < 5 && !a->times; i++) {
        dkv_message reply;
        CHECK(take_parked(DKV_MSG_FETCH_REPLY, &reply));
        reply.fetch_reply = (dkv_fetched){.err = DKV_ERR_NOT_FOUND, .in_sync = true};
        send_reply_as(second, owner, &reply);
    }
    CHECK(a->times == 1 && a->err == DKV_ERR_NOT_FOUND);
    teardown();
}

/* At "quorum", one answer before the deadline is an error, not a value. */
static void quorum_read_fails_without_a_quorum(void) {
    setup_replicas();
    plant(owner, KEY, "v", 5);
    park_all_to(second, DKV_MSG_FETCH, true);
    park_all_to(third, DKV_MSG_FETCH, true);
    const answer *a = get(owner, KEY, DKV_LEVEL_QUORUM);
    advance(DKV_TIMEOUT_DEFAULT_MS);
    CHECK(a->err == DKV_ERR_DEADLINE && a->times == 1);
    kill(second);
    kill(third);
    settle();
    CHECK(get(owner, KEY, DKV_LEVEL_QUORUM)->err == DKV_ERR_UNAVAILABLE);
    CHECK(get(owner, KEY, DKV_LEVEL_ONE)->err == DKV_OK);
    teardown();
}

/* A deletion hides an older value, whichever of the two arrives first. */
static void tombstone_hides_older_value(void) {
    setup_replicas();
    for (int late = 0; late < 2; late++) {
        const char *key = late ? "a" : "b";
        plant(place(key, 1), key, NULL, 9);
        plant(place(key, 2), key, "v", 5);
        int slow = place(key, late ? 1 : 2), asker = place(key, 0);
        park(slow, asker, DKV_MSG_FETCH_REPLY, true);
        const answer *a = get(asker, key, DKV_LEVEL_ALL);
        CHECK(a->times == 0);
        park(slow, asker, DKV_MSG_FETCH_REPLY, false);
        release_parked();
        CHECK(a->err == DKV_ERR_NOT_FOUND);
    }
    plant(second, KEY, NULL, 9);
    CHECK(get(owner, KEY, DKV_LEVEL_ONE)->err == DKV_ERR_NOT_FOUND);
    teardown();
}

/* ---- forwarding ---- */

/* Starts five nodes. Returns one that is not a replica of KEY. */
static int setup_outsider(void) {
    setup(5, 3);
    find_replicas();
    for (int i = 0;; i++) {
        if (i != owner && i != second && i != third) return i;
    }
}

/* A node that is not a replica forwards a write, and returns its outcome, whatever that is. */
static void forwarded_write_returns_the_outcome(void) {
    int outsider = setup_outsider();
    const answer *a = put(outsider, KEY, "v", DKV_LEVEL_ALL);
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && a->version.hlc > 0);
    CHECK(a->holding == (bit(owner) | bit(second) | bit(third)) && !holds(outsider, KEY));
    park(owner, third, DKV_MSG_APPLY, true);
    a = put(outsider, KEY, "w", DKV_LEVEL_ALL);
    kill(third);
    CHECK(a->outcome == DKV_OUTCOME_UNKNOWN && a->missing == bit(third));
    a = put(outsider, KEY, "x", DKV_LEVEL_ALL);
    CHECK(a->outcome == DKV_OUTCOME_NOT_APPLIED && a->missing == bit(third));
    teardown();
}

/* If the coordinator of a forwarded write dies, the outcome is unknown. The next write is forwarded
 * to the next replica. */
static void forwarded_write_is_unknown_when_its_coordinator_dies(void) {
    int outsider = setup_outsider();
    park(outsider, owner, DKV_MSG_FORWARD, true);
    const answer *a = put(outsider, KEY, "v", DKV_LEVEL_QUORUM);
    CHECK(a->times == 0);
    kill(owner);
    CHECK(a->err == DKV_ERR_UNAVAILABLE && a->outcome == DKV_OUTCOME_UNKNOWN);
    a = put(outsider, KEY, "v", DKV_LEVEL_QUORUM);
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && a->holding == (bit(second) | bit(third)));
    teardown();
}

/* While the map changes, a node may forward a write to one that is not a replica any more. */
static void forwarded_write_is_forwarded_again(void) {
    int outsider = setup_outsider();
    park(outsider, owner, DKV_MSG_FORWARD_REPLY, true);
    dkv_message message = {.kind = DKV_MSG_FORWARD, .id = 7};
    message.forward = (dkv_request){.op = DKV_OP_PUT, .key = dkv_slice_of(KEY)};
    send_request_as(owner, outsider, &message);
    CHECK(n_parked == 1 && parked[0].id == 7 && holds(owner, KEY) && !holds(outsider, KEY));
    teardown();
}

/* P4: a forwarded write is unknown if the reply contains no valid outcome. */
static void reply_without_an_outcome_is_unknown(void) {
    int outsider = setup_outsider();
    for (int err = 0; err >= DKV_ERR_INVALID; err--) {
        park(outsider, owner, DKV_MSG_FORWARD, true);
        const answer *a = put(outsider, KEY, "v", DKV_LEVEL_ALL);
        dkv_message reply = {.kind = DKV_MSG_FORWARD_REPLY, .id = parked[0].id};
        reply.forward_reply.err = err;
        reply.forward_reply.outcome = err == DKV_ERR_INVALID ? DKV_OUTCOME_APPLIED : 0;
        send_reply_as(owner, outsider, &reply);
        CHECK(a->err && a->outcome == DKV_OUTCOME_UNKNOWN);
        drop_parked();
    }
    teardown();
}

/* ---- relaying ---- */

static const answer *put_relayed(int relay, const char *value, dkv_version version) {
    const answer *a = ask(relay, &(dkv_request){.op = DKV_OP_PUT,
                                                .level = DKV_LEVEL_ALL,
                                                .version = version,
                                                .key = dkv_slice_of(KEY),
                                                .value = dkv_slice_of(value)});
    settle();
    return a;
}

/* A node that is not a replica sends a write with a chosen version to all replicas itself. */
static void relay_writes_to_all_replicas(void) {
    int relay = setup_outsider();
    dkv_version version = version_now();
    CHECK(put_relayed(relay, "u", version)->outcome == DKV_OUTCOME_APPLIED); /* opens the links */
    park(relay, owner, DKV_MSG_FORWARD, true);
    version.hlc += 1000;
    const answer *a = put_relayed(relay, "v", version);
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && dkv_version_cmp(a->version, version) == 0);
    CHECK(a->holding == (bit(owner) | bit(second) | bit(third)) && !holds(relay, KEY));
    teardown();
}

/* The replicas of a relayed write do not check the origin of its version. So a relay lets few pass
 * that its own store does not know, and forwards the others. */
static void a_relay_knows_a_limited_number_of_origins(void) {
    int relay = setup_outsider();
    dkv_version version = version_now();
    CHECK(put_relayed(relay, "u", version)->outcome == DKV_OUTCOME_APPLIED); /* opens the links */
    park(relay, owner, DKV_MSG_FORWARD, true);
    uint64_t n = 0;
    do {
        version = (dkv_version){version.hlc + 1, 1000 + n++};
    } while (put_relayed(relay, "v", version)->times && n < 2000);
    CHECK(n_parked == 1 && n > 1000 && n <= 1025);
    drop_parked();
    teardown();
}

/* P6: if the replicas have a newer version, the client must send the write without its own one. */
static void relay_reports_a_stale_version(void) {
    int relay = setup_outsider();
    dkv_version version = version_now(), older = {version.hlc - 1000, 98};
    CHECK(put_relayed(relay, "u", version)->outcome == DKV_OUTCOME_APPLIED);
    const answer *a = put_relayed(relay, "v", older);
    CHECK(a->stale && a->outcome == DKV_OUTCOME_UNKNOWN && has_version(owner, version));
    teardown();
}

/* P5: a relay dies before all replicas have its record. They get it from each other. */
static void replicas_complete_the_write_of_a_dead_relay(void) {
    int relay = setup_outsider();
    dkv_version version = version_now();
    CHECK(put_relayed(relay, "u", version)->outcome == DKV_OUTCOME_APPLIED);
    park(relay, second, DKV_MSG_APPLY, true);
    park(relay, third, DKV_MSG_APPLY, true);
    version.hlc += 1000;
    CHECK(put_relayed(relay, "v", version)->times == 0);
    kill(relay);
    CHECK(has_version(owner, version) && !has_version(second, version));
    advance(DKV_HEAL_RELAYED_MS);
    CHECK(has_version(second, version) && has_version(third, version));
    teardown();
}

static int setup_crowded_outsider(void) {
    is_crowded = true;
    int relay = setup_outsider();
    is_crowded = false;
    for (int i = 0; i < n_nodes; i++) park(relay, i, DKV_MSG_FORWARD, true);
    return relay;
}

/* So the replicas need no links to each other. */
static void a_crowded_relay_waits_for_its_links_and_issues_the_version(void) {
    int relay = setup_crowded_outsider();
    const answer *a = put_relayed(relay, "v", (dkv_version){0});
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && n_parked == 0 && !holds(relay, KEY));
    CHECK(has_version(owner, a->version) && has_version(second, a->version));
    CHECK(has_version(third, a->version));
    teardown();
}

/* P6: it does not know the stored version, which comes from a clock that is ahead. */
static void a_crowded_relay_issues_a_later_version_if_the_replicas_have_a_newer_one(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    int relay = setup_crowded_outsider();
    dkv_version ahead = version_now();
    ahead.hlc += dkv_hlc_of_ms(DKV_DRIFT_MAX_MS / 2);
    CHECK(put_relayed(owner, "u", ahead)->outcome == DKV_OUTCOME_APPLIED);
    const answer *a = put_relayed(relay, "v", (dkv_version){0});
    CHECK(a->outcome == DKV_OUTCOME_APPLIED && dkv_version_cmp(a->version, ahead) > 0);
    CHECK(has_version(owner, a->version) && has_version(third, a->version) && !holds(relay, KEY));
    teardown();
}

/* Perhaps only the relay cannot reach the replica. */
static void a_crowded_relay_forwards_if_a_replica_is_down(void) {
    int relay = setup_crowded_outsider();
    kill(third);
    CHECK(put_relayed(relay, "v", (dkv_version){0})->times == 0 && n_parked == 1);
    CHECK(!holds(owner, KEY) && !holds(second, KEY));
    teardown();
}

/* The two others are a quorum, and the record was never confirmed. */
static void a_read_outlasts_the_only_replica_with_the_newest_record(void) {
    setup_replicas();
    CHECK(!put(owner, KEY, "old", DKV_LEVEL_ALL)->err);
    plant(third, KEY, "new", dkv_hlc_of_ms(wall_ms(third) + 100));
    park(second, owner, DKV_MSG_FETCH_REPLY, true);
    park(owner, third, DKV_MSG_FETCH, true);
    const answer *a = get(owner, KEY, DKV_LEVEL_QUORUM);
    dkv_message reply;
    CHECK(take_parked(DKV_MSG_FETCH_REPLY, &reply));
    release_parked(); /* the third replica names its version, and is asked for the value */
    CHECK(!a->times && n_parked == 1);
    park(second, owner, DKV_MSG_FETCH_REPLY, false);
    send_reply_as(second, owner, &reply);
    drop_parked();
    kill(third);
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err && !strcmp(a->value, "old"));
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(a_read_outlasts_the_only_replica_with_the_newest_record),
    CHECK_TEST(put_is_confirmed_after_all_replicas_synced),
    CHECK_TEST(quorum_put_needs_two_of_three),
    CHECK_TEST(put_is_refused_if_a_replica_is_dead),
    CHECK_TEST(refused_read_names_the_missing_replica),
    CHECK_TEST(put_is_unknown_if_a_replica_dies_meanwhile),
    CHECK_TEST(late_confirmation_is_ignored),
    CHECK_TEST(a_write_survives_its_coordinator),
    CHECK_TEST(a_repeated_write_does_not_undo_a_deletion),
    CHECK_TEST(unusable_versions_are_refused),
    CHECK_TEST(a_write_that_was_held_up_gets_no_later_version),
    CHECK_TEST(versions_are_lent_once),
    CHECK_SLOW_TEST(clients_bring_a_limited_number_of_origins),
    CHECK_TEST(unrelated_replies_confirm_nothing),
    CHECK_TEST(full_replica_refuses_and_recovers),
    CHECK_TEST(a_full_replica_does_not_hide_a_busy_one),
    CHECK_TEST(nearly_full_replica_accepts_deletions),
    CHECK_TEST(full_replica_refuses_after_reconnecting),
    CHECK_TEST(full_replica_is_pinged_four_times_a_second),
    CHECK_TEST(miss_asks_all_other_replicas),
    CHECK_TEST(get_fails_over_after_attempt_ms),
    CHECK_TEST(a_get_that_was_cancelled_is_not_performed),
    CHECK_TEST(a_fetch_that_is_not_needed_is_not_performed),
    CHECK_TEST(miss_waits_at_most_attempt_ms),
    CHECK_TEST(get_skips_a_dead_owner),
    CHECK_TEST(not_found_needs_a_replica_in_sync),
    CHECK_TEST(replicas_out_of_sync_do_not_count_towards_a_level),
    CHECK_TEST(quorum_read_returns_newest),
    CHECK_TEST(quorum_read_is_never_followed_by_an_older_value),
    CHECK_TEST(quorum_read_transfers_one_value),
    CHECK_TEST(quorum_read_ends_when_the_value_is_gone),
    CHECK_TEST(quorum_read_fails_without_a_quorum),
    CHECK_TEST(tombstone_hides_older_value),
    CHECK_TEST(forwarded_write_returns_the_outcome),
    CHECK_TEST(forwarded_write_is_unknown_when_its_coordinator_dies),
    CHECK_TEST(forwarded_write_is_forwarded_again),
    CHECK_TEST(reply_without_an_outcome_is_unknown),
    CHECK_TEST(relay_writes_to_all_replicas),
    CHECK_TEST(a_relay_knows_a_limited_number_of_origins),
    CHECK_TEST(relay_reports_a_stale_version),
    CHECK_TEST(replicas_complete_the_write_of_a_dead_relay),
    CHECK_TEST(a_crowded_relay_waits_for_its_links_and_issues_the_version),
    CHECK_TEST(a_crowded_relay_issues_a_later_version_if_the_replicas_have_a_newer_one),
    CHECK_TEST(a_crowded_relay_forwards_if_a_replica_is_down),
};

CHECK_MAIN(tests)

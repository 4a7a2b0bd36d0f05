/* Healing (csrc/core/heal/heal.h) in clusters of whole nodes: whatever made replicas differ, they
 * become identical without being read. */
#include "replica_world.h"

#include <stdlib.h>

#include "base/rand.h"
#include "heal/heal.h"
#include "store/store_impl.h"

static dkv_node_status status_of(int i) {
    dkv_node_status status;
    dkv_node_status_get(nodes[i].node, &status);
    return status;
}

/* True if all replicas of each interval of the ring hold the same records. */
static bool is_converged(void) {
    uint32_t n = dkv_ring_intervals(ring);
    for (uint32_t i = 0; i < n; i++) {
        const uint16_t *list = dkv_ring_list(ring, i);
        uint64_t last = dkv_ring_end(ring, i), first = dkv_ring_end(ring, i ? i - 1 : n - 1) + 1;
        dkv_store_range sums[2] = {0};
        for (unsigned k = 0; k < dkv_ring_replication(ring); k++) {
            if (!nodes[list[k]].node) continue;
            dkv_store *store = dkv_node_store(nodes[list[k]].node);
            dkv_store_range parts[2] = {
                dkv_store_digest(store, first, first <= last ? last : UINT64_MAX)};
            if (first > last) parts[1] = dkv_store_digest(store, 0, last);
            if (k > 0 && memcmp(parts, sums, sizeof sums)) return false;
            memcpy(sums, parts, sizeof sums);
        }
    }
    return true;
}

static bool is_healed(void) {
    for (int i = 0; i < n_nodes; i++) {
        if (!nodes[i].node) continue;
        dkv_node_status status = status_of(i);
        if (status.heal.dirty || status.heal.hints || !status.in_sync) return false;
    }
    return true;
}

static const char *numbered(unsigned number) {
    static char text[16];
    snprintf(text, sizeof text, "key%u", number);
    return text;
}

static void put_numbered(unsigned from, unsigned upto, const char *value, dkv_level level) {
    for (unsigned i = from; i < upto; i++) {
        const char *key = numbered(i);
        int alive = place(key, 0);
        if (!nodes[alive].node) alive = place(key, 1);
        CHECK(put(alive, key, value, level)->outcome == DKV_OUTCOME_APPLIED);
    }
}

/* A write that a dead replica missed is there soon after its return: one hint, one record sent,
 * nothing else compared. */
static void hint_delivers_a_missed_write(void) {
    setup_replicas();
    ADVANCE_UNTIL(is_healed());
    kill(third);
    advance(5);
    CHECK(put(owner, KEY, "v", DKV_LEVEL_QUORUM)->outcome == DKV_OUTCOME_APPLIED);
    CHECK(status_of(owner).heal.hints == 1);
    start(third);
    ADVANCE_UNTIL(holds(third, KEY) && is_healed());
    CHECK(is_converged() && status_of(owner).heal.hints == 0);
    teardown();
}

/* A write whose outcome was unknown reaches all replicas. */
static void unknown_write_reaches_all_replicas(void) {
    setup_replicas();
    ADVANCE_UNTIL(is_healed());
    park_all_to(third, DKV_MSG_APPLY, true);
    const answer *a = put(owner, KEY, "v", DKV_LEVEL_ALL);
    ADVANCE_UNTIL(a->times == 1);
    CHECK(a->outcome == DKV_OUTCOME_UNKNOWN && !holds(third, KEY));
    drop_parked();
    park_all_to(third, DKV_MSG_APPLY, false);
    break_links(third); /* messages are lost only when a link breaks */
    ADVANCE_UNTIL(holds(third, KEY) && is_healed());
    CHECK(is_converged());
    teardown();
}

/* A write that reached only one other replica reaches all of them, even if its coordinator has
 * died. */
static void write_of_a_dead_coordinator_reaches_all_replicas(void) {
    setup_replicas();
    ADVANCE_UNTIL(is_healed());
    park_all_to(third, DKV_MSG_APPLY, true);
    put(owner, KEY, "v", DKV_LEVEL_ALL);
    CHECK(holds(second, KEY) && !holds(third, KEY));
    park_all_to(third, DKV_MSG_APPLY, false);
    kill(owner);
    ADVANCE_UNTIL(holds(third, KEY));
    teardown();
}

/* A replaced disk is filled from the other replicas without any read. The node is in sync only
 * after that. */
static void replaced_disk_is_refilled(void) {
    setup(5, 3);
    ADVANCE_UNTIL(is_healed());
    put_numbered(0, 300, "v", DKV_LEVEL_ALL);
    unsigned held = (unsigned)status_of(2).store.records;
    kill(2);
    wipe(2);
    start(2);
    CHECK(!status_of(2).in_sync && status_of(2).heal.round_ns == 0);
    ADVANCE_UNTIL(is_healed());
    CHECK(is_converged() && status_of(2).store.records == held && status_of(2).in_sync);
    CHECK(status_of(2).heal.round_ns > 0);
    CHECK(status_of(2).heal.fetched ==
          held); /* each record once, although two other nodes hold it */
    kill(2);
    start(2);
    ADVANCE_UNTIL(status_of(2).in_sync); /* this is stored on its disk; peers only confirm it */
    CHECK(status_of(2).heal.fetched == 0);
    teardown();
}

/* While another replica is missing, a replaced disk is filled but stays out of sync: that replica
 * may have more records. */
static void absent_replica_keeps_replaced_disk_out_of_sync(void) {
    setup(3, 3);
    ADVANCE_UNTIL(is_healed());
    put_numbered(0, 20, "v", DKV_LEVEL_ALL);
    kill(1);
    kill(2);
    wipe(2);
    start(2);
    advance(3000);
    CHECK(status_of(2).store.records == 20 && !status_of(2).in_sync);
    start(1);
    ADVANCE_UNTIL(is_healed());
    CHECK(status_of(2).in_sync);
    teardown();
}

/* Hints over the limit become dirty shares, and no difference is forgotten. */
static void too_many_hints_become_dirty_shares(void) {
    setup_replicas();
    hints_max = 8;
    for (int i = 0; i < 3; i++) {
        kill(i);
        start(i);
    }
    ADVANCE_UNTIL(is_healed());
    kill(2);
    advance(5);
    ADVANCE_UNTIL(status_of(0).heal.dirty == 0 && status_of(1).heal.dirty == 0);
    put_numbered(0, 100, "v", DKV_LEVEL_QUORUM);
    CHECK(status_of(0).heal.hints <= 8 && status_of(1).heal.hints <= 8);
    CHECK(status_of(0).heal.dirty + status_of(1).heal.dirty > 50);
    start(2);
    ADVANCE_UNTIL(is_healed());
    CHECK(is_converged() && status_of(2).store.records == 100);
    teardown();
}

/* A damaged record is fetched from another replica, and afterwards the node is in sync again. */
static void damaged_record_is_fetched(void) {
    setup_replicas();
    ADVANCE_UNTIL(is_healed());
    put_numbered(0, 50, "some value", DKV_LEVEL_ALL);
    kill(owner);
    CHECK(dkv_sim_disk_flip_any(nodes[owner].disk) == DKV_OK);
    start(owner);
    ADVANCE_UNTIL(is_healed());
    for (unsigned i = 0; i < 50; i++) get(owner, numbered(i), DKV_LEVEL_ALL);
    ADVANCE_UNTIL(is_healed());
    CHECK(is_converged() && status_of(owner).store.records == 50);
    teardown();
}

/* A node's scrub finds flipped bits on its disk. The lost records are fetched from another replica,
 * without any read by a client. */
static void scrub_repairs_a_rotten_record(void) {
    scrub_interval_ms = 240;
    setup_replicas();
    scrub_interval_ms = 0;
    ADVANCE_UNTIL(is_healed());
    put_numbered(0, 50, "some value", DKV_LEVEL_ALL);
    uint64_t gets = status_of(owner).gets;
    ADVANCE_UNTIL(status_of(owner).scrub_ms > 0);
    while (status_of(owner).store.damaged_records == 0) {
        CHECK(dkv_sim_disk_flip_any(nodes[owner].disk) == DKV_OK);
        uint64_t passes = status_of(owner).store.scrub_passes;
        ADVANCE_UNTIL(status_of(owner).store.scrub_passes >= passes + 2);
    }
    ADVANCE_UNTIL(is_healed());
    CHECK(is_converged() && status_of(owner).store.records == 50);
    CHECK(status_of(owner).in_sync && status_of(owner).gets == gets);
    teardown();
}

/* If the store has no memory to report which record was damaged, the node compares all records. */
static void all_shares_are_compared_if_memory_is_short(void) {
    setup_replicas();
    ADVANCE_UNTIL(is_healed());
    dkv_node_store(nodes[owner].node)->damage_unreported = true;
    step(owner, (dkv_event){.kind = DKV_EVENT_TICK});
    CHECK(status_of(owner).shares_in_sync == 0);
    ADVANCE_UNTIL(is_healed());
    teardown();
}

/* Merge stores a deletion in another length than a client's write does. That is no conflict. */
static void copied_deletions_are_the_same(void) {
    setup(2, 2);
    ADVANCE_UNTIL(is_healed());
    dkv_store *store = dkv_node_store(nodes[1].node);
    dkv_hlc hlc = dkv_hlc_of_ms(wall_ms(0));
    for (unsigned i = 0; i < 200; i += 2) {
        dkv_record deletion = {.key = dkv_slice_of(numbered(i)), .version = {hlc, 7}};
        plant(0, numbered(i), NULL, hlc);
        plant(1, numbered(i), NULL, hlc);
        CHECK(dkv_store_append_guard(store, dkv_hash_key(0, deletion.key), &deletion, 1) == DKV_OK);
        plant(1, numbered(i + 1), "v", hlc); /* a difference nearby */
    }
    kill(1);
    start(1);
    advance(1000);
    ADVANCE_UNTIL(is_healed());
    CHECK(is_converged() && !strstr(last_error, "two different records"));
    teardown();
}

/* Random records are put into single stores: older and newer ones, values and deletions. Afterwards
 * all replicas have the newest record of each key. */
static void random_differences_are_healed(void) {
    for (uint64_t run = 0; run < check_runs / 10 + 1; run++) {
        dkv_rand rand = {check_seed + run};
        int count = 2 + (int)dkv_rand_below(&rand, 4);
        setup(count, (uint8_t)(1 + dkv_rand_below(&rand, (uint64_t)count)));
        ADVANCE_UNTIL(is_healed());
        unsigned keys = 1 + (unsigned)dkv_rand_below(&rand, 400), n = dkv_ring_replication(ring);
        for (unsigned i = 0; i < keys; i++) {
            dkv_hlc hlc = 1 + dkv_rand_below(&rand, 3);
            for (unsigned k = 0; k < n; k++) {
                if (dkv_rand_below(&rand, 8) == 0) continue;
                bool same = dkv_rand_below(&rand, 4) > 0;
                dkv_hlc own = same ? hlc : 1 + dkv_rand_below(&rand, 5);
                plant(place(numbered(i), (int)k), numbered(i), own % 3 ? "v" : NULL, own);
            }
        }
        for (int i = 0; i < count; i++) { /* a start compares everything */
            kill(i);
            start(i);
        }
        advance(1000);
        ADVANCE_UNTIL(is_healed());
        CHECK(is_converged());
        for (int i = 0; i < count; i++) CHECK(status_of(i).store.records <= keys);
        teardown();
    }
}

/* If nothing differs, no record is transferred or listed. */
static void identical_stores_transfer_nothing(void) {
    setup_replicas();
    ADVANCE_UNTIL(is_healed());
    put_numbered(0, 100, "v", DKV_LEVEL_ALL);
    kill(owner);
    start(owner);
    memset(delivered, 0, sizeof delivered);
    advance(1000);
    ADVANCE_UNTIL(is_healed());
    for (int i = 0; i < 3; i++) {
        CHECK(delivered[i][DKV_MSG_LIST] + delivered[i][DKV_MSG_FETCH] == 0);
        CHECK(delivered[i][DKV_MSG_APPLY] == 0);
    }
    CHECK(delivered[second][DKV_MSG_SUMS] + delivered[third][DKV_MSG_SUMS] > 0);
    teardown();
}

/* A node that is stopping starts no more repairs, and so becomes idle, however much is left to
 * heal. */
static void stop_ends_healing(void) {
    setup(3, 3);
    ADVANCE_UNTIL(is_healed());
    put_numbered(0, 300, "v", DKV_LEVEL_ALL);
    kill(2);
    wipe(2);
    park_all_to(2, DKV_MSG_FETCH_REPLY, true);
    start(2);
    ADVANCE_UNTIL(n_parked > 0);
    CHECK(status_of(2).heal.repairs > 0);
    step(2, (dkv_event){.kind = DKV_EVENT_STOP});
    park_all_to(2, DKV_MSG_FETCH_REPLY, false);
    release_parked();
    CHECK(dkv_node_idle(nodes[2].node) && status_of(2).store.records < 300);
    advance(2000);
    CHECK(status_of(2).heal.repairs == 0 && status_of(2).store.records < 300);
    teardown();
}

/* ---- peers that answer badly ---- */

#define STRAY "stray"

/* Two replicas, of which one has the record STRAY. The asker starts to compare all its shares, but
 * its requests of one kind do not arrive. */
enum { ASKER, PEER };

static void setup_stray(int holder, dkv_message_kind kind) {
    setup(2, 2);
    ADVANCE_UNTIL(is_healed());
    plant(holder, STRAY, "v", 5);
    park(ASKER, PEER, kind, true);
    kill(ASKER);
    start(ASKER);
    ADVANCE_UNTIL(n_parked > 0);
}

typedef enum bad_answer {
    SUMS_TOO_FEW,
    SUMS_OTHER_KIND,
    LIST_OTHER_KIND,
    LIST_BEFORE_RANGE,
    LIST_BEHIND_RANGE,
    RECORD_OF_OTHER_KEY,
    RECORD_DAMAGED,
    RECORD_GONE,
    N_BAD_ANSWERS,
} bad_answer;

static dkv_message_kind asked_for(bad_answer what) {
    if (what <= SUMS_OTHER_KIND) return DKV_MSG_SUMS;
    return what <= LIST_BEHIND_RANGE ? DKV_MSG_LIST : DKV_MSG_FETCH;
}

/* Sends the bad answer in the peer's name. */
static void send_bad_answer(bad_answer what, const dkv_message *asked) {
    dkv_message m = {.id = asked->id};
    uint64_t number = 1, token = 0, origin = 7;
    uint32_t size = 64;
    switch (what) {
    case SUMS_TOO_FEW:
    case LIST_OTHER_KIND:
        m.kind = DKV_MSG_SUMS_REPLY;
        m.sums_reply = (dkv_sums){.n = 1, .counts = &number, .digests = &number};
        break;
    case SUMS_OTHER_KIND: m.kind = DKV_MSG_LIST_REPLY; break;
    case LIST_BEFORE_RANGE:
    case LIST_BEHIND_RANGE:
        token = what == LIST_BEFORE_RANGE ? asked->list.from.token - 1 : asked->list.last + 1;
        m.kind = DKV_MSG_LIST_REPLY;
        m.list_reply = (dkv_list){
            .n = 1,
            .more = true,
            .tokens = &token,
            .tags = &number,
            .hlcs = &number,
            .origins = &origin,
            .sizes = &size,
        };
        break;
    default:
        m.kind = DKV_MSG_FETCH_REPLY;
        m.fetch_reply.record = (dkv_record){
            .key = dkv_slice_of("other"), .value = dkv_slice_of("v"), .version = {5, 7}};
        if (what == RECORD_DAMAGED) m.fetch_reply.err = DKV_ERR_DATA_LOSS;
        if (what == RECORD_GONE) m.fetch_reply.err = DKV_ERR_NOT_FOUND;
        break;
    }
    send_reply_as(PEER, ASKER, &m);
}

/* Whatever a peer answers, only requested records are stored. Shares that could not be compared
 * stay dirty until the peer answers correctly. */
static void bad_answers_do_no_harm(void) {
    for (bad_answer what = 0; what < N_BAD_ANSWERS; what++) {
        dkv_message asked;
        setup_stray(PEER, asked_for(what));
        CHECK(take_parked(asked_for(what), &asked));
        send_bad_answer(what, &asked);
        CHECK(!holds(ASKER, STRAY) && !holds(ASKER, "other"));
        park(ASKER, PEER, asked_for(what), false);
        release_parked();
        advance(20); /* the store lets the record wait for others */
        CHECK(status_of(ASKER).heal.repairs == 0 && status_of(ASKER).heal.dirty > 0);
        ADVANCE_UNTIL(is_healed());
        CHECK(is_converged() && holds(ASKER, STRAY) && status_of(ASKER).store.records == 1);
        teardown();
    }
}

/* The peer may have forgotten deletions. So each comparison says up to when, for its part of the
 * ring only. */
static void comparisons_tell_the_horizon(void) {
    uint64_t none[DKV_SUMS_RANGES_MAX] = {0};
    dkv_hlc horizons[DKV_SUMS_RANGES_MAX] = {5000};
    dkv_message asked, reply = {.kind = DKV_MSG_SUMS_REPLY};
    setup_stray(PEER, DKV_MSG_SUMS);
    CHECK(take_parked(DKV_MSG_SUMS, &asked) && asked.sums.parts == 1);
    reply.id = asked.id;
    reply.sums_reply = (dkv_sums){asked.sums.n, none, none, asked.sums.n, horizons};
    send_reply_as(PEER, ASKER, &reply);
    const dkv_horizons *known = &dkv_node_trust(nodes[ASKER].node)->horizons;
    CHECK(known->latest == 5000 && known->least == 0 && known->n <= 3);
    teardown();
    setup_stray(PEER, DKV_MSG_LIST);
    CHECK(take_parked(DKV_MSG_LIST, &asked));
    reply = (dkv_message){.kind = DKV_MSG_LIST_REPLY, .id = asked.id, .list_reply.horizon = 5000};
    send_reply_as(PEER, ASKER, &reply);
    known = &dkv_node_trust(nodes[ASKER].node)->horizons;
    CHECK(dkv_horizons_at(known, asked.list.from.token) == 5000 && known->least == 0);
    CHECK(dkv_horizons_at(known, asked.list.last) == 5000);
    teardown();
}

static void answer_apply(const dkv_message *asked, int err) {
    send_reply_as(
        PEER, ASKER,
        &(dkv_message){.kind = DKV_MSG_APPLY_REPLY, .id = asked->id, .apply_reply.err = err});
}

/* A repair pauses shortly if the peer is busy. If the peer is full, the repair ends and starts
 * again later. Both peers get the record. */
static void busy_and_full_peers_get_records_later(void) {
    dkv_message asked;
    setup_stray(ASKER, DKV_MSG_APPLY);
    CHECK(take_parked(DKV_MSG_APPLY, &asked));
    answer_apply(&asked, DKV_ERR_BUSY);
    CHECK(n_parked == 0 && status_of(ASKER).heal.repairs == 1);
    advance(100);
    CHECK(take_parked(DKV_MSG_APPLY, &asked)); /* again, in the same repair */
    answer_apply(&asked, DKV_ERR_NO_SPACE);
    CHECK(status_of(ASKER).heal.repairs == 0 && status_of(ASKER).heal.dirty > 0);
    advance(DKV_HEAL_RETRY_MS / 2);
    CHECK(n_parked == 0);
    park(ASKER, PEER, DKV_MSG_APPLY, false);
    ADVANCE_UNTIL(is_healed());
    CHECK(is_converged() && holds(PEER, STRAY));
    teardown();
}

/* A node with a full disk gets the deletions that it has missed, but no values: they would use up
 * the space that further deletions need. It gets them when there is space again. */
static void full_node_gets_only_deletions(void) {
    setup_replicas();
    ADVANCE_UNTIL(is_healed());
    CHECK(put(owner, "gone", "v", DKV_LEVEL_ALL)->outcome == DKV_OUTCOME_APPLIED);
    kill(third);
    advance(5);
    CHECK(put(owner, KEY, "v", DKV_LEVEL_QUORUM)->outcome == DKV_OUTCOME_APPLIED);
    ask(owner, &(dkv_request){
                   .op = DKV_OP_DELETE, .level = DKV_LEVEL_QUORUM, .key = dkv_slice_of("gone")});
    settle();
    dkv_sim_disk_tell_space(nodes[third].disk, true);
    dkv_sim_disk_limit(nodes[third].disk, dkv_sim_disk_bytes(nodes[third].disk) + (270 << 20));
    start(third);
    ADVANCE_UNTIL(status_of(third).store.tombstones == 1);
    advance(10 * DKV_HEAL_RETRY_MS);
    CHECK(!holds(third, KEY) && status_of(third).heal.dirty > 0);
    dkv_sim_disk_limit(nodes[third].disk, 0);
    ADVANCE_UNTIL(holds(third, KEY));
    advance(DKV_HEAL_RETRY_MAX_MS); /* the others try again later */
    ADVANCE_UNTIL(is_healed() && is_converged());
    teardown();
}

/* A repair is abandoned if the peer is alive but does not answer its requests. It starts again
 * later. */
static void repair_without_answers_is_abandoned(void) {
    setup_stray(PEER, DKV_MSG_SUMS);
    advance(DKV_HEAL_STALL_MS - 1000);
    CHECK(status_of(ASKER).heal.repairs == 1);
    int asked = n_parked;
    advance(1500);
    CHECK(status_of(ASKER).heal.repairs == 0 && n_parked == asked);
    advance(DKV_HEAL_RETRY_MS);
    CHECK(status_of(ASKER).heal.repairs == 1 && n_parked == 2 * asked);
    drop_parked();
    park(ASKER, PEER, DKV_MSG_SUMS, false);
    for (unsigned ms = 0; ms < DKV_HEAL_STALL_MS; ms += 1000) advance(1000);
    ADVANCE_UNTIL(is_healed());
    CHECK(is_converged() && holds(ASKER, STRAY));
    teardown();
}

/* ---- number and size of transfers ---- */

enum { LARGE_BYTES = 1 << 20, N_LARGE = 11 };

static void plant_large(int holder) {
    char *value = malloc(LARGE_BYTES + 1);
    CHECK(value);
    memset(value, 'v', LARGE_BYTES);
    value[LARGE_BYTES] = 0;
    for (unsigned i = 0; i < N_LARGE; i++) plant(holder, numbered(i), value, 5);
    free(value);
}

/* The large records that a node fetches in 200 ms, while clients use all other replicas. */
static uint64_t fetched_beside_clients(int copies) {
    setup(copies, (uint8_t)copies);
    ADVANCE_UNTIL(is_healed());
    for (int i = 1; i < copies; i++) plant_large(i);
    kill(0);
    start(0);
    for (unsigned ms = 0; ms < 200; ms += 50) {
        for (int i = 1; i < copies; i++) get(i, KEY, DKV_LEVEL_ONE);
        advance(50);
    }
    return status_of(0).store.records;
}

static void the_second_copy_does_not_give_way(void) {
    CHECK(fetched_beside_clients(2) == N_LARGE);
    teardown();
}

/* While a client uses the peer, records arrive at the permitted speed. Afterwards they arrive at
 * once. */
static void repairs_give_way_to_clients(void) {
    uint64_t n = fetched_beside_clients(3);
    CHECK(n >= 6 && n <= 8); /* DKV_SPEED_FIRST */
    advance(DKV_HEAL_SERVES_MS + 200);
    CHECK(status_of(0).store.records == N_LARGE);
    teardown();
}

/* What a node has sent at full speed does not count towards the speed that is permitted later. */
static void fast_repair_does_not_delay_the_next_one(void) {
    setup(2, 2);
    ADVANCE_UNTIL(is_healed());
    plant_large(0);
    kill(0);
    start(0);
    ADVANCE_UNTIL(status_of(0).heal.sent == N_LARGE && is_healed());
    park(0, 1, DKV_MSG_APPLY, true);
    CHECK(put(0, KEY, "v", DKV_LEVEL_ONE)->err == DKV_OK);
    drop_parked();
    park(0, 1, DKV_MSG_APPLY, false);
    break_links(1);
    for (unsigned ms = 0; !holds(1, KEY); ms += 50) {
        CHECK(ms < 600);
        get(0, KEY, DKV_LEVEL_ONE);
        advance(50);
    }
    teardown();
}

/* At most DKV_HEAL_BYTES_MAX bytes of records are in flight, in either direction. */
static void large_records_respect_the_byte_limit(void) {
    for (int fetches = 0; fetches < 2; fetches++) {
        dkv_message_kind kind = fetches ? DKV_MSG_FETCH : DKV_MSG_APPLY;
        int most = 0;
        setup(2, 2);
        ADVANCE_UNTIL(is_healed());
        advance(DKV_HEAL_SERVES_MS);
        plant_large(fetches ? 1 : 0);
        park(0, 1, kind, true);
        kill(0);
        start(0);
        for (int rounds = 0; rounds < 40; rounds++) {
            advance(100);
            CHECK((uint64_t)n_parked * LARGE_BYTES <= DKV_HEAL_BYTES_MAX);
            if (n_parked > most) most = n_parked;
            release_parked();
        }
        CHECK(most >= 2); /* several records are in flight together */
        CHECK(is_healed() && is_converged() && status_of(0).store.records == N_LARGE);
        CHECK(status_of(1).store.records == N_LARGE);
        teardown();
    }
}

static uint64_t healing_bytes(void) {
    static const dkv_message_kind kinds[] = {
        DKV_MSG_SUMS,  DKV_MSG_SUMS_REPLY,  DKV_MSG_LIST,  DKV_MSG_LIST_REPLY,
        DKV_MSG_FETCH, DKV_MSG_FETCH_REPLY, DKV_MSG_APPLY, DKV_MSG_APPLY_REPLY};
    uint64_t bytes = 0;
    for (size_t i = 0; i < sizeof kinds / sizeof *kinds; i++) bytes += delivered_bytes[kinds[i]];
    return bytes;
}

/* Returns the bytes that two nodes exchange when the first one starts again and compares
 * everything. */
static uint64_t bytes_of_a_start(void) {
    kill(0);
    start(0);
    memset(delivered_bytes, 0, sizeof delivered_bytes);
    advance(1000);
    ADVANCE_UNTIL(is_healed());
    CHECK(is_converged());
    return healing_bytes();
}

/* If one key in a thousand differs, each costs at most 600 bytes, including its record, in addition
 * to the comparison of equal stores. */
static void healing_costs_few_bytes_per_differing_key(void) {
    enum { KEYS = 20000, EVERY = 1000, DIFFER = KEYS / EVERY };
    setup(2, 2);
    ADVANCE_UNTIL(is_healed());
    for (unsigned i = 0; i < KEYS; i++) {
        plant(0, numbered(i), "v", 5);
        plant(1, numbered(i), "v", 5);
    }
    uint64_t equal = bytes_of_a_start();
    CHECK(equal > 0 && equal <= 64 * dkv_ring_intervals(ring));
    for (unsigned i = 0; i < KEYS; i += EVERY) plant((int)(i / EVERY) % 2, numbered(i), "w", 6);
    uint64_t differing = bytes_of_a_start();
    CHECK(status_of(0).heal.fetched == DIFFER / 2 && status_of(0).heal.sent == DIFFER / 2);
    CHECK(differing > equal && differing - equal <= DIFFER * 600u);
    teardown();
}

/* When all nodes start again, each missing record is transferred only once, although two other
 * nodes have it and run repairs as well. */
static void each_missing_record_is_transferred_once(void) {
    enum { KEYS = 2000, EVERY = 20, DIFFER = KEYS / EVERY };
    setup(3, 3);
    ADVANCE_UNTIL(is_healed());
    for (unsigned i = 0; i < KEYS; i++) {
        for (int n = 0; n < (i % EVERY ? 3 : 2); n++) plant(n, numbered(i), "v", 5);
    }
    advance(100);                         /* until it is on disk */
    for (int n = 2; n >= 0; n--) kill(n); /* the nodes that stop last are equal */
    for (int n = 0; n < 3; n++) start(n);
    advance(1000);
    ADVANCE_UNTIL(is_healed());
    CHECK(is_converged() && status_of(2).heal.fetched == DIFFER);
    CHECK(status_of(0).heal.sent + status_of(1).heal.sent <= DIFFER / 10);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(hint_delivers_a_missed_write),
    CHECK_TEST(unknown_write_reaches_all_replicas),
    CHECK_TEST(write_of_a_dead_coordinator_reaches_all_replicas),
    CHECK_TEST(replaced_disk_is_refilled),
    CHECK_TEST(absent_replica_keeps_replaced_disk_out_of_sync),
    CHECK_TEST(too_many_hints_become_dirty_shares),
    CHECK_TEST(damaged_record_is_fetched),
    CHECK_TEST(scrub_repairs_a_rotten_record),
    CHECK_TEST(all_shares_are_compared_if_memory_is_short),
    CHECK_TEST(copied_deletions_are_the_same),
    CHECK_SLOW_TEST(random_differences_are_healed),
    CHECK_TEST(identical_stores_transfer_nothing),
    CHECK_TEST(stop_ends_healing),
    CHECK_TEST(bad_answers_do_no_harm),
    CHECK_TEST(comparisons_tell_the_horizon),
    CHECK_TEST(busy_and_full_peers_get_records_later),
    CHECK_TEST(full_node_gets_only_deletions),
    CHECK_TEST(repair_without_answers_is_abandoned),
    CHECK_TEST(the_second_copy_does_not_give_way),
    CHECK_TEST(repairs_give_way_to_clients),
    CHECK_TEST(fast_repair_does_not_delay_the_next_one),
    CHECK_SLOW_TEST(large_records_respect_the_byte_limit),
    CHECK_SLOW_TEST(healing_costs_few_bytes_per_differing_key),
    CHECK_TEST(each_missing_record_is_transferred_once),
};

CHECK_MAIN(tests)

/* The pages of large collections on three replicas, step by step: rounds
 * (coordinator/round/bases.h), roots without their pages (heal/arrivals.h), and sweeps
 * (heal/sweeps.h). KEY is a hash. */
#define FEATURE_LEVEL 3
#define VALUE_BYTES 64
#include "base/plant.h"
#include "heal/arrivals.h"
#include "replica_world.h"
#include "store/pages.h"

#define FIELDS 200u
#define SWEEP_MS 500u

static dkv_key_hash key_hash(void) {
    return dkv_hash_key(0, dkv_slice_of(KEY));
}

static dkv_store *store_of(int i) {
    return dkv_node_store(nodes[i].node);
}

static dkv_node_status status_of(int i) {
    dkv_node_status status;
    dkv_node_status_get(nodes[i].node, &status);
    return status;
}

static dkv_version version_at(int i) {
    dkv_store_entry entry = {0};
    dkv_store_peek(store_of(i), key_hash(), &entry);
    return entry.version;
}

static bool is_current(int i) {
    return dkv_version_cmp(version_at(i), version_at(owner)) == 0;
}

/* ---- requests ---- */

static const answer *run(int i, dkv_request request, dkv_buf *list) {
    request.key = dkv_slice_of(KEY);
    request.commands = dkv_buf_slice(list);
    request.op = DKV_OP_COMMAND;
    const answer *a = ask(i, &request);
    dkv_buf_free(list);
    settle();
    return a;
}

static const answer *command(const char *name, const char *argument) {
    dkv_buf list = {0};
    dkv_slice at[] = {dkv_slice_of(name), dkv_slice_of(KEY),
                      dkv_slice_of(argument ? argument : "")};
    CHECK(!dkv_commands_add(&list, (dkv_args){at, argument ? 3 : 2}));
    const answer *a = run(owner, (dkv_request){0}, &list);
    ADVANCE_UNTIL(a->times);
    return a;
}

/* Sets `n` fields, from the one with the number `first` on. */
static const answer *send_set(unsigned first, unsigned n, const char *value, dkv_request request) {
    static char names[FIELDS][8];
    static dkv_slice at[2 + 2 * FIELDS];
    dkv_buf list = {0};
    at[0] = dkv_slice_of("HSET");
    at[1] = dkv_slice_of(KEY);
    for (unsigned i = 0; i < n; i++) {
        snprintf(names[i], sizeof names[i], "f%u", first + i);
        at[2 + 2 * i] = dkv_slice_of(names[i]);
        at[3 + 2 * i] = dkv_slice_of(value);
    }
    CHECK(!dkv_commands_add(&list, (dkv_args){at, 2 + 2 * n}));
    return run(owner, request, &list);
}

static void set(unsigned first, unsigned n, const char *value) {
    const answer *a = send_set(first, n, value, (dkv_request){0});
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err);
}

static bool has_value(const char *field, const char *value) {
    const answer *a = command("HGET", field);
    dkv_slice list = {(const uint8_t *)a->value, a->len};
    return !a->err && dkv_slice_eq(dkv_answers_next(&list).bytes, dkv_slice_of(value));
}

/* ---- the stores ---- */

typedef struct descent {
    int node;
    uint64_t pages;
} descent;

static int descend(void *user, const dkv_child *child) {
    descent *d = user;
    dkv_buf bytes = {0};
    dkv_slice page;
    int err = dkv_store_read_page_now(store_of(d->node), key_hash().token, child->id,
                                      dkv_sim_disk_look, nodes[d->node].disk, &bytes, &page);
    if (!err) err = dkv_children_visit(child->height, page, descend, d);
    dkv_buf_free(&bytes);
    d->pages++;
    return err;
}

/* Borrows until the next call. */
static dkv_record root_at(int i) {
    static dkv_buf bytes;
    dkv_record root;
    CHECK(!dkv_store_read_now(store_of(i), key_hash(), dkv_sim_disk_look, nodes[i].disk, &bytes,
                              &root));
    return root;
}

/* The pages that the node's record reaches; 0 if one is missing. */
static uint64_t live_pages(int i) {
    descent d = {.node = i};
    dkv_record root = root_at(i);
    return dkv_roots_visit(root.type, root.value, descend, &d) ? 0 : d.pages;
}

static bool are_all_whole(void) {
    for (int i = 0; i < n_nodes; i++) {
        if (!is_current(i) || !live_pages(i)) return false;
    }
    return true;
}

static bool are_all_swept(uint64_t live) {
    for (int i = 0; i < n_nodes; i++) {
        if (status_of(i).store.pages != live) return false;
    }
    return true;
}

/* Flips a bit in each page that has this value. */
static void damage(int i, const char *value) {
    dkv_disk_file file = {.kind = DKV_FILE_SEGMENT, .number = 1};
    for (;;) {
        dkv_slice log = dkv_sim_disk_durable(nodes[i].disk, file);
        const uint8_t *found = memmem(log.data, log.len, value, strlen(value));
        if (!found) return;
        CHECK(!dkv_sim_disk_flip(nodes[i].disk, file, (uint64_t)(found - log.data), 0));
    }
}

/* ---- situations ---- */

static void begin(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    leaf_bytes = 48;
    sweep_ms = SWEEP_MS;
    scrub_interval_ms = 1000;
    setup_replicas();
    advance(1000);
    set(0, FIELDS, "first");
    advance(100);
    CHECK(are_all_whole() && live_pages(owner) > FIELDS / 8);
}

static void park_repairs(bool on) {
    for (int i = 0; i < n_nodes; i++) {
        park_all_to(i, DKV_MSG_SUMS, on);
        park_all_to(i, DKV_MSG_LIST, on);
    }
}

/* The third replica misses a round, and no repair brings it. */
static void miss_a_round(unsigned field) {
    park_repairs(true);
    park_all_to(third, DKV_MSG_APPLY, true);
    set(field, 1, "missed");
    park_all_to(third, DKV_MSG_APPLY, false);
    for (dkv_message lost; take_parked(DKV_MSG_APPLY, &lost);) continue;
    CHECK(!is_current(third));
}

/* The third replica gets the owner's root, and waits for a page. Its answer will be parked. */
static void hold_a_root(void) {
    begin();
    miss_a_round(7);
    advance(6000); /* the owner gives that replica up, and the replica stops lagging */
    park_all_to(third, DKV_MSG_PAGES_REPLY, true);
    park(third, second, DKV_MSG_APPLY_REPLY, true);
    send_request_as(second, third,
                    &(dkv_message){.kind = DKV_MSG_APPLY, .id = 1, .apply = root_at(owner)});
    CHECK(!is_current(third) && status_of(third).heal.collections == 1);
}

static void release_pages(void) {
    park_all_to(third, DKV_MSG_PAGES_REPLY, false);
    release_parked();
}

/* ---- rounds ---- */

/* Nobody fetches a page, also if the new pages need several messages. */
static void rounds_bring_their_pages(void) {
    begin();
    CHECK(delivered[third][DKV_MSG_PAGES] > 1);
    for (unsigned i = 0; i < 20; i++) set(i * 9, i % 5 ? 1 : 20, "second");
    CHECK(are_all_whole() && has_value("f9", "second") && has_value("f199", "first"));
    for (int i = 0; i < n_nodes; i++) CHECK(!delivered[i][DKV_MSG_FETCH_PAGES]);
    teardown();
}

static void a_round_whose_pages_go_ahead_names_its_base(void) {
    dkv_message apply;
    begin();
    dkv_version base = version_at(owner);
    park(owner, third, DKV_MSG_APPLY, true);
    set(0, FIELDS, "second");
    CHECK(take_parked(DKV_MSG_APPLY, &apply) && apply.pages.proof == DKV_PAGES_AND_BASE);
    CHECK(dkv_version_cmp(apply.terms.previous, base) == 0);
    teardown();
}

/* After a start, the coordinator's pages get other ids than before. */
static void no_id_is_used_twice(void) {
    begin();
    for (unsigned field = 0; field < 3; field++) {
        for (int i = 0; i < n_nodes; i++) {
            kill(i);
            start(i);
        }
        advance(1000);
        set(field, 1, "second");
    }
    CHECK(are_all_whole() && has_value("f0", "second") && has_value("f2", "second"));
    teardown();
}

/* A replica that lacks the base keeps its record until it has fetched what it has missed. The
 * round does not wait long for it. */
static void a_replica_without_the_base_fetches_first(void) {
    begin();
    miss_a_round(7);
    park_all_to(third, DKV_MSG_PAGES_REPLY, true);
    dkv_version former = version_at(third);
    const answer *a = send_set(150, 1, "second", (dkv_request){.awaits_all = true});
    advance(100);
    CHECK(a->times && !a->err && a->missing == bit(third));
    a = send_set(152, 1, "second", (dkv_request){.awaits_all = true});
    advance(25); /* less than `attempt_ms` */
    CHECK(a->times && !a->err);
    CHECK(dkv_version_cmp(version_at(third), former) == 0 && live_pages(third));
    release_pages();
    set(151, 1, "second");
    CHECK(are_all_whole() && status_of(third).heal.fetched_pages < live_pages(owner) / 4);
    teardown();
}

/* Without the base, a replica declines an offer, and stores none of its pages. */
static void an_offer_needs_exactly_the_base(void) {
    begin();
    for (unsigned i = 0; i < 3; i++) set(i, 1, "second"); /* offers need a recent promise */
    miss_a_round(7);
    uint64_t pages = status_of(third).store.pages;
    unsigned asked = delivered[second][DKV_MSG_FETCH];
    park(second, owner, DKV_MSG_APPLY_REPLY, true);
    const answer *a = send_set(150, 1, "second", (dkv_request){0});
    CHECK(delivered[second][DKV_MSG_FETCH] == asked && !a->times); /* it is an offer */
    CHECK(status_of(third).store.pages == pages && !status_of(third).heal.collections);
    park(second, owner, DKV_MSG_APPLY_REPLY, false);
    release_parked();
    CHECK(a->times && !a->err && are_all_whole());
    teardown();
}

/* While the majority needs a replica that lacks pages, nothing is written. */
static void a_round_waits_until_a_majority_has_its_base(void) {
    begin();
    miss_a_round(7);
    kill(second);
    park_all_to(third, DKV_MSG_PAGES_REPLY, true);
    dkv_version former = version_at(owner);
    const answer *a = send_set(150, 1, "second", (dkv_request){.timeout_ms = 400});
    ADVANCE_UNTIL(a->times);
    CHECK(a->outcome == DKV_OUTCOME_NOT_APPLIED && !dkv_version_cmp(version_at(owner), former));
    a = send_set(150, 1, "second", (dkv_request){0});
    release_pages();
    ADVANCE_UNTIL(a->times);
    CHECK(!a->err && is_current(third) && live_pages(third));
    teardown();
}

/* Full indexes refuse further items, but a collection can shrink, and then grow again. */
static void a_full_index_lets_collections_shrink(void) {
    begin();
    dkv_store_limit_index(store_of(owner), 48 * live_pages(owner));
    dkv_store_limit_index(store_of(second), 48 * live_pages(second));
    dkv_store_limit_index(store_of(third), 48 * live_pages(third));
    const answer *a = send_set(FIELDS, 1, "more", (dkv_request){0});
    ADVANCE_UNTIL(a->times);
    CHECK(a->err == DKV_ERR_NO_MEMORY && a->outcome == DKV_OUTCOME_NOT_APPLIED);
    CHECK(strstr(last_detail, "index_memory"));
    for (unsigned i = 0; i < FIELDS / 2; i++) {
        char field[8];
        snprintf(field, sizeof field, "f%u", i);
        ADVANCE_UNTIL(!command("HDEL", field)->err);
    }
    advance(4 * SWEEP_MS);
    set(FIELDS, 1, "more");
    teardown();
}

/* ---- walks ---- */

static void a_replica_that_was_away_fetches_only_what_it_lacks(void) {
    begin();
    kill(third);
    for (unsigned i = 0; i < 30; i++) set(i % 2, 1, i % 3 ? "second" : "third");
    advance(4 * SWEEP_MS);
    start(third);
    ADVANCE_UNTIL(is_current(third));
    CHECK(are_all_whole() && status_of(third).heal.fetched_pages < live_pages(owner) / 4);
    teardown();
}

/* The new disk fills although the pages that it began with are gone by the time it asks for them.
 */
static void a_walk_turns_to_a_newer_root(void) {
    begin();
    kill(third);
    wipe(third);
    for (int i = 0; i < n_nodes; i++) park(third, i, DKV_MSG_FETCH_PAGES, true);
    start(third);
    ADVANCE_UNTIL(status_of(third).heal.collections);
    set(0, FIELDS, "second");
    advance(4 * SWEEP_MS);
    CHECK(status_of(owner).store.pages == live_pages(owner) && !status_of(third).in_sync);
    memset(parks, 0, sizeof parks);
    release_parked();
    ADVANCE_UNTIL(status_of(third).in_sync);
    CHECK(are_all_whole());
    teardown();
}

static dkv_message fetch_from_third(dkv_version ballot) {
    dkv_message fetch = {.kind = DKV_MSG_FETCH, .id = 2}, reply;
    fetch.fetch.key = dkv_slice_of(KEY);
    fetch.fetch.ballot = ballot;
    park(third, second, DKV_MSG_FETCH_REPLY, true);
    send_request_as(second, third, &fetch);
    CHECK(take_parked(DKV_MSG_FETCH_REPLY, &reply) && !reply.fetch_reply.err);
    return reply;
}

static void a_replica_that_walks_is_behind(void) {
    hold_a_root();
    CHECK(fetch_from_third((dkv_version){0}).fetch_reply.is_behind);
    teardown();
}

static void a_promise_during_a_walk_voids_the_vote(void) {
    dkv_message reply;
    hold_a_root();
    fetch_from_third((dkv_version){dkv_hlc_of_ms(wall_ms(third)), DKV_BALLOT_ORIGIN});
    release_pages();
    CHECK(take_parked(DKV_MSG_APPLY_REPLY, &reply) && reply.apply_reply.held == DKV_PROMISED);
    teardown();
}

static void a_time_that_closes_during_a_walk_refuses_the_root(void) {
    dkv_message reply;
    hold_a_root();
    ((dkv_trust *)(uintptr_t)dkv_node_trust(nodes[third].node))->closed = version_at(owner).hlc;
    release_pages();
    CHECK(take_parked(DKV_MSG_APPLY_REPLY, &reply) && reply.apply_reply.err == DKV_ERR_CLOCK);
    teardown();
}

/* The sender may have been declared lost since then. */
static void a_held_root_ends_with_its_link(void) {
    hold_a_root();
    kill(second);
    park_all_to(third, DKV_MSG_PAGES_REPLY, false);
    ADVANCE_UNTIL(!status_of(third).heal.collections);
    CHECK(status_of(third).heal.fetched_pages && !is_current(third));
    teardown();
}

/* ---- sweeps ---- */

/* Rounds go on while a sweep reads the root, while it walks, and while it waits. */
static void sweeps_free_only_dead_pages(void) {
    begin();
    for (unsigned i = 0; i < 150; i++) {
        nodes[third].slow_reads = i % 16 < 12;
        set(i * 37 % FIELDS, 1, i % 2 ? "second" : "third");
        advance(20);
        CHECK(are_all_whole());
    }
    nodes[third].slow_reads = false;
    CHECK(status_of(third).store.swept_pages > 0);
    ADVANCE_UNTIL(are_all_swept(live_pages(owner)));
    CHECK(are_all_whole() && !status_of(third).store.damaged_records);
    teardown();
}

/* Each round replaces a few pages, which alone would not be worth a sweep. */
static void a_full_store_sweeps_within_its_reserve(void) {
    begin();
    advance(4 * SWEEP_MS);
    uint64_t live = live_pages(owner);
    dkv_store_limit_index(store_of(third), 36 * live);
    for (unsigned i = 0; i < 40; i++) {
        set(i * 37 % FIELDS, 1, "again");
        advance(10);
        CHECK(dkv_store_lacks_room(store_of(third)) && status_of(third).store.pages <= live + 12);
    }
    teardown();
}

static void a_store_that_gets_full_sweeps_its_quiet_keys(void) {
    begin();
    advance(4 * SWEEP_MS);
    set(7, 1, "again");
    advance(20);
    CHECK(status_of(third).store.pages > live_pages(third));
    dkv_store_limit_index(store_of(third), 1);
    advance(SWEEP_MS / 10);
    CHECK(status_of(third).store.pages == live_pages(third));
    teardown();
}

static void the_pages_of_a_deleted_key_go(void) {
    begin();
    advance(4 * SWEEP_MS);
    CHECK(!command("DEL", NULL)->err);
    ADVANCE_UNTIL(are_all_swept(0));
    CHECK(dkv_store_anchors(store_of(third))->by_token.len == 0);
    teardown();
}

/* The time survives a start. */
static void the_pages_of_an_expired_key_go(void) {
    forgets_after_ms = 1000;
    begin();
    CHECK(!command("PEXPIRE", "3000")->err);
    for (int i = 0; i < n_nodes; i++) {
        kill(i);
        start(i);
        advance(500);
    }
    CHECK(are_all_whole());
    advance(1500);
    ADVANCE_UNTIL(are_all_swept(0));
    teardown();
    forgets_after_ms = 0;
}

/* ---- damage ---- */

/* Equal digests do not make the store in sync, and a start does not forget the hole. */
static void a_damaged_page_is_fetched_again(void) {
    begin();
    set(7, 1, "precious");
    set(150, 1, "second");
    park_all_to(third, DKV_MSG_PAGES_REPLY, true);
    damage(third, "precious");
    ADVANCE_UNTIL(!status_of(third).in_sync);
    for (int i = 0; i < 2; i++) {
        advance(2000);
        CHECK(!status_of(third).in_sync && !live_pages(third));
        kill(third);
        start(third);
    }
    release_pages();
    ADVANCE_UNTIL(status_of(third).in_sync);
    CHECK(are_all_whole() && status_of(third).heal.fetched_pages == 1);
    teardown();
}

/* The key is lost like a record that is damaged everywhere, and the cluster goes on. */
static void a_root_whose_page_nobody_has_is_given_up(void) {
    begin();
    set(7, 1, "precious");
    set(150, 1, "second");
    for (int i = 0; i < n_nodes; i++) damage(i, "precious");
    ADVANCE_UNTIL(!status_of(owner).in_sync);
    advance(5000);
    for (int i = 0; i < n_nodes; i++) CHECK(status_of(i).in_sync && !holds(i, KEY));
    CHECK(strstr(last_error, "page") || strstr(last_error, "damaged"));
    ADVANCE_UNTIL(are_all_swept(0));
    teardown();
}

/* The damage is in another key, and this one is older than the horizon. */
static void the_only_replica_answers_with_what_it_has(void) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK);
    forgets_after_ms = 200;
    setup(1, 1);
    owner = 0;
    CHECK(!put(0, "other", "precious", DKV_LEVEL_ALL)->err);
    set(0, FIELDS, "first");
    const answer *a = ask(0, &(dkv_request){.op = DKV_OP_DELETE, .key = dkv_slice_of("gone")});
    ADVANCE_UNTIL(a->times && !holds(0, "gone"));
    CHECK(!put(0, "last", "value", DKV_LEVEL_ALL)->err);
    kill(0);
    damage(0, "precious");
    start(0);
    advance(100);
    CHECK(!status_of(0).in_sync);
    for (unsigned i = 0; i < 2; i++) {
        dkv_buf list = {0};
        CHECK(!dkv_commands_add(
            &list, (dkv_args){(dkv_slice[]){dkv_slice_of("HLEN"), dkv_slice_of(KEY)}, 2}));
        a = ask(
            0, &(dkv_request){
                   .op = DKV_OP_QUERY, .key = dkv_slice_of(KEY), .commands = dkv_buf_slice(&list)});
        dkv_buf_free(&list);
        settle();
        CHECK(a->times && !a->err);
        CHECK(dkv_answers_next(&(dkv_slice){(const uint8_t *)a->value, a->len}).number ==
              FIELDS + i);
        set(FIELDS, 1, "more");
    }
    for (dkv_level level = DKV_LEVEL_ONE; level <= DKV_LEVEL_ALL; level++) {
        CHECK(get_in_vain(0, "other", level) == DKV_ERR_UNAVAILABLE);
        CHECK(strstr(last_detail, "dkv recover"));
    }
    teardown();
    forgets_after_ms = 0;
}

/* ---- little room ---- */

#define MANY_FIELDS (10 * FIELDS)
#define ENTRY_BYTES 48u

static void begin_large(void) {
    begin();
    for (unsigned first = FIELDS; first < MANY_FIELDS; first += FIELDS) set(first, FIELDS, "first");
    advance(4 * SWEEP_MS);
}

/* The third replica starts with an empty disk, and the pages for which it asks are parked. */
static void replace_disk(uint64_t index_bytes) {
    kill(third);
    wipe(third);
    park_all_to(third, DKV_MSG_PAGES_REPLY, true);
    start(third);
    dkv_store_limit_index(store_of(third), index_bytes);
    ADVANCE_UNTIL(status_of(third).heal.collections);
}

/* Lets the third replica fetch about so many pages. */
static void let_fetch(uint64_t pages) {
    ADVANCE_UNTIL((release_parked(), status_of(third).heal.fetched_pages >= pages));
}

/* The disk refuses new values, but has its reserves. */
static void fill_disk(int i) {
    uint64_t unit_bytes = 72u << 20;
    dkv_sim_disk_tell_space(nodes[i].disk, true);
    dkv_sim_disk_limit(nodes[i].disk, unit_bytes / 4 * 15);
    dkv_store_ask_space(store_of(i));
    advance(5);
    CHECK(status_of(i).store.full);
}

/* Rounds bring many times as many pages as the index holds, and never pause. */
static void a_busy_collection_arrives_at_a_small_index(void) {
    begin_large();
    uint64_t live = live_pages(owner);
    replace_disk(3 * live * ENTRY_BYTES);
    for (unsigned i = 0; !status_of(third).in_sync; i++) {
        CHECK(i < 1000);
        set(i * 37 % FIELDS, 20, i % 2 ? "second" : "third");
        advance(20);
        if (i % 5 == 0) release_parked();
        if (is_current(third)) release_pages();
        CHECK(dkv_version_is_none(version_at(third)) || live_pages(third));
    }
    CHECK(status_of(third).store.swept_pages > 4 * live);
    CHECK(are_all_whole() && status_of(third).heal.fetched_pages <= live);
    teardown();
}

/* A sweep interrupts each walk before its pages come. */
static void pages_arrive_between_frequent_sweeps(void) {
    begin();
    replace_disk(0);
    for (unsigned i = 0; !is_current(third); i++) {
        CHECK(i < 30);
        dkv_anchor_renew_mark(
            dkv_anchors_find(dkv_store_anchors(store_of(third)), key_hash().token));
        release_parked();
    }
    CHECK(are_all_whole());
    teardown();
}

/* No round comes that would show the root again. */
static void a_walk_without_room_keeps_its_pages_for_a_while(void) {
    begin_large();
    uint64_t live = live_pages(owner);
    replace_disk(0);
    let_fetch(live / 2);
    dkv_store_limit_index(store_of(third), 1);
    release_pages();
    advance(DKV_ROOM_MS / 2);
    CHECK(!is_current(third) && status_of(third).store.pages >= live / 2);
    dkv_store_limit_index(store_of(third), 0);
    ADVANCE_UNTIL(is_current(third));
    CHECK(are_all_whole() && status_of(third).heal.fetched_pages == live);
    teardown();
}

/* The pages have come back with a start, and their key is gone. Another key needs their room. */
static void pages_without_a_root_do_not_keep_a_new_disk_full(void) {
    begin_large();
    uint64_t live = live_pages(owner);
    replace_disk(0);
    let_fetch(live / 2);
    kill(third);
    CHECK(!command("DEL", NULL)->err && !put(owner, "other", "value", DKV_LEVEL_QUORUM)->err);
    release_pages();
    start(third);
    dkv_store_limit_index(store_of(third), live / 8 * ENTRY_BYTES);
    advance(5000);
    ADVANCE_UNTIL(status_of(third).in_sync);
    CHECK(holds(third, "other"));
    teardown();
}

/* The reserve of the disk is for the keys that it has. */
static void a_full_disk_takes_no_further_items(void) {
    begin();
    kill(third);
    set(FIELDS, FIELDS, "more");
    start(third);
    fill_disk(third);
    advance(5000);
    CHECK(!is_current(third) && live_pages(third));
    dkv_sim_disk_limit(nodes[third].disk, 0);
    ADVANCE_UNTIL(is_current(third));
    teardown();
}

/* The replica has refused these changes, so only a repair can bring them. */
static void a_full_disk_takes_what_frees_space(void) {
    dkv_store_entry entry;
    begin();
    CHECK(!put(owner, "flat", "a rather long value", DKV_LEVEL_ALL)->err);
    fill_disk(third);
    park_repairs(true);
    park_all_to(third, DKV_MSG_APPLY, true);
    for (unsigned i = 0; i < FIELDS / 2; i++) {
        char field[8];
        snprintf(field, sizeof field, "f%u", i);
        CHECK(!command("HDEL", field)->err);
    }
    const answer *a = put(owner, "flat", "short", DKV_LEVEL_QUORUM);
    advance(6000);
    CHECK(a->times && !a->err);
    for (dkv_message lost; take_parked(DKV_MSG_APPLY, &lost);) continue;
    memset(parks, 0, sizeof parks);
    release_parked();
    advance(5000);
    CHECK(are_all_whole() && status_of(third).store.pages == live_pages(third));
    CHECK(!dkv_store_peek(store_of(third), dkv_hash_key(0, dkv_slice_of("flat")), &entry));
    CHECK(dkv_version_cmp(entry.version, a->version) == 0);
    teardown();
}

/* The third replica starts with a damaged page, and with many dead ones in its log. */
static void start_with_a_hole(void) {
    begin();
    for (unsigned i = 0; i < 10; i++) set(0, FIELDS, i % 2 ? "second" : "third");
    set(7, 1, "precious");
    set(150, 1, "later");
    advance(2000);
    set(151, 1, "later");
    kill(third);
    damage(third, "precious");
    start(third);
    CHECK(!live_pages(third) && status_of(third).store.pages > 5 * live_pages(owner));
}

static void a_full_store_mends_a_hole(void) {
    start_with_a_hole();
    fill_disk(third);
    ADVANCE_UNTIL(status_of(third).in_sync);
    CHECK(are_all_whole());
    teardown();
}

/* Nobody can give the page at first. Only that page is fetched afterwards. */
static void a_hole_does_not_keep_a_store_full(void) {
    start_with_a_hole();
    uint64_t live = live_pages(owner);
    dkv_store_limit_index(store_of(third), 2 * live * ENTRY_BYTES);
    kill(owner);
    kill(second);
    ADVANCE_UNTIL(status_of(third).store.pages < live);
    advance(2000);
    CHECK(status_of(third).store.pages == live - 1 && !status_of(third).in_sync);
    start(owner);
    start(second);
    ADVANCE_UNTIL(status_of(third).in_sync);
    CHECK(are_all_whole() && status_of(third).heal.fetched_pages == 1);
    teardown();
}

static const check_test tests[] = {
    CHECK_TEST(rounds_bring_their_pages),
    CHECK_TEST(a_round_whose_pages_go_ahead_names_its_base),
    CHECK_TEST(no_id_is_used_twice),
    CHECK_TEST(a_replica_without_the_base_fetches_first),
    CHECK_TEST(an_offer_needs_exactly_the_base),
    CHECK_TEST(a_round_waits_until_a_majority_has_its_base),
    CHECK_TEST(a_full_index_lets_collections_shrink),
    CHECK_TEST(a_replica_that_was_away_fetches_only_what_it_lacks),
    CHECK_TEST(a_walk_turns_to_a_newer_root),
    CHECK_TEST(a_replica_that_walks_is_behind),
    CHECK_TEST(a_promise_during_a_walk_voids_the_vote),
    CHECK_TEST(a_time_that_closes_during_a_walk_refuses_the_root),
    CHECK_TEST(a_held_root_ends_with_its_link),
    CHECK_TEST(sweeps_free_only_dead_pages),
    CHECK_TEST(a_full_store_sweeps_within_its_reserve),
    CHECK_TEST(a_store_that_gets_full_sweeps_its_quiet_keys),
    CHECK_TEST(the_pages_of_a_deleted_key_go),
    CHECK_TEST(the_pages_of_an_expired_key_go),
    CHECK_TEST(a_damaged_page_is_fetched_again),
    CHECK_TEST(a_root_whose_page_nobody_has_is_given_up),
    CHECK_TEST(the_only_replica_answers_with_what_it_has),
    CHECK_SLOW_TEST(a_busy_collection_arrives_at_a_small_index),
    CHECK_TEST(pages_arrive_between_frequent_sweeps),
    CHECK_TEST(a_walk_without_room_keeps_its_pages_for_a_while),
    CHECK_TEST(pages_without_a_root_do_not_keep_a_new_disk_full),
    CHECK_TEST(a_full_disk_takes_no_further_items),
    CHECK_TEST(a_full_disk_takes_what_frees_space),
    CHECK_TEST(a_full_store_mends_a_hole),
    CHECK_TEST(a_hole_does_not_keep_a_store_full),
};
CHECK_MAIN(tests)

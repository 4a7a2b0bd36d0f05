/* Pages in a store (store/pages.h). One key has a root with LEAVES children, whose bytes follow
 * from their ids. The tests sweep by hand, like heal/sweeps.c. */
#include "base/plant.h"
#include "store/pages.h"
#include "store_world.h"

#define LEAVES 12u
#define COOKIE (WORLD_FACTS_COOKIE | 0) /* the world ignores it */

static const dkv_slice key = {(const uint8_t *)"tree", 4};

typedef struct tree {
    uint64_t number; /* of the version; 0: the key has no record */
    uint64_t ids[LEAVES];
} tree;

static uint64_t last_id, last_number;

static dkv_key_hash key_hash(void) {
    return dkv_hash_key(0, key);
}

static dkv_anchor *anchor_of(world *w) {
    return dkv_anchors_find(dkv_store_anchors(w->store), key_hash().token);
}

static dkv_tree_page page_of(uint64_t id) {
    static uint8_t bytes[1024];
    uint32_t len = 1 + (uint32_t)(mix(id, 1) % sizeof bytes);
    for (uint32_t i = 0; i < len; i++) bytes[i] = (uint8_t)(id + i * 3 + 1);
    return (dkv_tree_page){id, {bytes, len}};
}

/* Borrows until the next call. */
static dkv_record root_of(const tree *t) {
    static dkv_buf bytes;
    uint8_t top[1 + LEAVES * 16] = {1}, *end = top + 1;
    for (unsigned i = 0; i < LEAVES; i++) {
        end = dkv_child_write(end, &(dkv_child){.id = t->ids[i], .n = 1});
    }
    bytes.len = 0;
    dkv_root root = {.parts_n = 1, .parts = {{.top = {top, (size_t)(end - top)}}}};
    CHECK(!dkv_root_write(&bytes, &root));
    return (dkv_record){.key = key,
                        .value = dkv_buf_slice(&bytes),
                        .version = version_of(t->number),
                        .type = DKV_TYPE_ROOT + DKV_TYPE_HASH};
}

/* The tree after a round that has replaced `n` leaves. Appends these to `list`. */
static tree changed(tree t, unsigned n, dkv_buf *list) {
    t.number = ++last_number;
    for (unsigned i = 0; i < n; i++) {
        t.ids[(t.number + i) % LEAVES] = ++last_id;
        CHECK(!dkv_page_list_add(list, page_of(last_id)));
    }
    return t;
}

/* Gives the store the next round. */
static int change(world *w, tree *t, unsigned n) {
    dkv_buf list = {0};
    tree next = changed(*t, t->number ? n : LEAVES, &list);
    dkv_record root = root_of(&next);
    dkv_new_pages pages = {dkv_buf_slice(&list), t->number ? DKV_PAGES_AND_BASE : DKV_PAGES_ALL};
    int err = dkv_store_bring_pages(w->store, &root, version_of(t->number), pages);
    if (!err) err = dkv_store_apply(w->store, &root, COOKIE, NULL);
    if (!err) *t = next;
    dkv_buf_free(&list);
    return err;
}

static void sweep(world *w, const tree *t, unsigned steps_between) {
    dkv_anchor *anchor = anchor_of(w);
    if (!anchor) return;
    dkv_anchor_renew_mark(anchor);
    for (unsigned i = 0; t->number && i < LEAVES; i++) {
        CHECK(dkv_store_mark_page(w->store, anchor, t->ids[i]));
    }
    for (unsigned i = 0; i < steps_between; i++) world_step(w);
    for (uint64_t id = 0; dkv_store_remove_unmarked(w->store, anchor, &id, 10);) continue;
    CHECK(anchor->n_pages == (t->number ? LEAVES : 0) && world_stats(w).pages == anchor->n_pages);
}

static int take_id(void *user, const dkv_child *child) {
    *(*(uint64_t **)user)++ = child->id;
    return 0;
}

/* The stored tree, after a check that it is whole. */
static tree whole_tree(world *w) {
    dkv_buf bytes = {0};
    dkv_record root;
    tree t = {0};
    int err = dkv_store_read_now(w->store, key_hash(), dkv_sim_disk_run, w->disk, &bytes, &root);
    CHECK(!err || err == DKV_ERR_NOT_FOUND);
    if (!err) {
        t.number = number_of(root.version);
        CHECK(!dkv_roots_visit(root.type, root.value, take_id, &(uint64_t *){t.ids}));
    }
    for (unsigned i = 0; t.number && i < LEAVES; i++) {
        dkv_slice page;
        CHECK(!dkv_store_read_page_now(w->store, key_hash().token, t.ids[i], dkv_sim_disk_run,
                                       w->disk, &bytes, &page));
        CHECK(dkv_slice_eq(page, page_of(t.ids[i]).bytes));
    }
    dkv_buf_free(&bytes);
    return t;
}

static world *opened(uint64_t seed, tree *t) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == DKV_OK); /* see test_planted.py */
    world *w = world_new(seed);
    w->options.cache_bytes = 65536;
    CHECK(!world_open(w));
    *t = (tree){0};
    CHECK(!change(w, t, LEAVES));
    world_settle(w);
    return w;
}

/* After any crash the root is whole and not older than the confirmed one, while merge copies pages
 * and sweeps remove them. The log stays small. */
static void roots_are_whole_after_any_crash(void) {
    for (uint64_t run = 0; run < 8; run++) {
        tree t;
        world *w = opened(check_seed * 100 + run, &t);
        for (unsigned life = 0; life < 30; life++) {
            uint64_t confirmed = t.number;
            for (uint64_t n = dkv_rand_below(&w->rand, 120); n > 0; n--) {
                dkv_store_entry entry;
                int err = change(w, &t, 1 + (unsigned)dkv_rand_below(&w->rand, 4));
                CHECK(!err || err == DKV_ERR_BUSY);
                if (dkv_rand_below(&w->rand, 8) == 0) sweep(w, &t, n % 3 ? 0 : 30);
                for (uint64_t i = dkv_rand_below(&w->rand, 7); i > 0; i--) world_step(w);
                CHECK(!dkv_store_peek(w->store, key_hash(), &entry) && entry.names_pages);
                if (entry.durable) confirmed = t.number;
            }
            world_stop(w, life % 4 ? STOP_POWER : STOP_KILL);
            if (life % 5 == 0) world_remove_catalogs(w->disk);
            CHECK(!world_open(w) && !w->report.damaged_records);
            CHECK(dkv_store_has_reached(w->store, w->reached));
            t = whole_tree(w);
            CHECK(t.number >= confirmed);
            CHECK(anchor_of(w)->n_pages == world_stats(w).pages);
        }
        sweep(w, &t, 0);
        world_wait(w, w->now_ns + 1000000000);
        CHECK(world_stats(w).log_bytes < 4 * w->options.segment_bytes);
    }
}

/* A segment with dead pages stays while a crash could bring back a root that needs them. */
static void swept_pages_stay_until_their_successor_is_durable(void) {
    tree t;
    world *w = opened(check_seed, &t);
    world_stop(w, STOP_KILL);
    w->options.merge_at_once = false;
    CHECK(!world_open(w));
    dkv_record filler = {.key = dkv_slice_of("filler"), .value = {(uint8_t[40000]){0}, 40000}};
    for (unsigned i = 0; i < 3; i++) { /* only the pages stay alive in the first segment */
        filler.version = version_of(++last_number);
        CHECK(!dkv_store_apply(w->store, &filler, COOKIE, NULL));
        CHECK(!change(w, &t, 0));
    }
    world_settle(w);
    uint32_t segments = world_stats(w).segments;
    dkv_sim_disk_limit(w->disk, dkv_sim_disk_bytes(w->disk)); /* merge waits for no REMOVED */
    CHECK(!change(w, &t, LEAVES));
    sweep(w, &t, 0);
    while (world_stats(w).segments == segments && world_step(w)) continue;
    dkv_sim_disk_limit(w->disk, 0);
    world_stop(w, STOP_KILL);
    CHECK(!world_open(w));
    CHECK(whole_tree(w).number);
}

/* Merge removes the index entry of an expired root, and leaves its segment. The pages go. */
static void a_forgotten_root_does_not_return(void) {
    static uint8_t bytes[30000];
    tree t;
    world *w = opened(check_seed, &t);
    t.number = ++last_number;
    dkv_record root = root_of(&t);
    root.expires_ms = t.number + 1;
    const char *names[] = {"dead", "stays", "expires", "last"};
    const size_t lengths[] = {30000, 30000, 10000, 30000};
    for (unsigned i = 0; i < 5; i++) { /* the second segment has the root, and half of it stays */
        dkv_record filler = {.key = dkv_slice_of(names[i % 4]),
                             .version = version_of(++last_number)};
        filler.value = (dkv_slice){bytes, i == 4 ? 0 : lengths[i]};
        if (i == 2) filler.expires_ms = last_number + 1;
        CHECK(!dkv_store_apply(w->store, &filler, COOKIE, NULL));
        if (i == 1) CHECK(!dkv_store_apply(w->store, &root, COOKIE, NULL));
    }
    world_settle(w);
    set_horizon(w->store, dkv_hlc_of_ms(last_number + 10));
    world_wait(w, w->now_ns + 1000000000);
    CHECK(!whole_tree(w).number);
    sweep(w, &(tree){0}, 0);
    world_wait(w, w->now_ns + 1000000000);
    world_stop(w, STOP_KILL);
    CHECK(!world_open(w));
    dkv_store_entry entry;
    CHECK(dkv_store_peek(w->store, key_hash(), &entry) || !entry.names_pages);
}

/* Without its base, a root needs marked pages. Those that a round has brought, or a start has
 * found, are not marked. */
static void a_root_needs_its_base_or_marks(void) {
    tree t;
    world *w = opened(check_seed, &t);
    dkv_buf missed = {0}, list = {0};
    tree base = changed(t, 1, &missed), next = changed(base, LEAVES - 1, &list);
    dkv_record root = root_of(&next);
    dkv_new_pages pages = {dkv_buf_slice(&list), DKV_PAGES_AND_BASE};
    CHECK(!dkv_store_bring_pages(w->store, &root, version_of(base.number), pages));
    CHECK(dkv_store_apply(w->store, &root, COOKIE, NULL) == DKV_LACKS_PAGES);
    dkv_page_entry entry = dkv_store_peek_page(w->store, key_hash().token, last_id);
    CHECK(entry.len_bytes && !entry.is_marked);
    CHECK(!dkv_store_add_page(w->store, key_hash().token, page_of(last_id - (LEAVES - 1)), true,
                              DKV_RESERVE_REPAIR));
    CHECK(dkv_store_lacks_pages(w->store, &root) && whole_tree(w).number == t.number);
    world_settle(w);
    world_stop(w, STOP_KILL);
    CHECK(!world_open(w) && dkv_store_lacks_pages(w->store, &root));
    for (unsigned i = 0; i < LEAVES; i++) dkv_store_mark_page(w->store, anchor_of(w), next.ids[i]);
    CHECK(!dkv_store_apply(w->store, &root, COOKIE, NULL) && whole_tree(w).number == next.number);
    CHECK(dkv_store_digest(w->store, 0, UINT64_MAX).records == 1 && world_stats(w).records == 1);
    dkv_buf_free(&missed);
    dkv_buf_free(&list);
}

/* The root for which the page has come is still in flight. */
static void a_page_outlasts_the_sweep_during_which_it_comes(void) {
    tree t;
    world *w = opened(check_seed, &t);
    dkv_anchor *anchor = anchor_of(w);
    uint64_t token = key_hash().token;
    for (unsigned sweeps = 0; sweeps < 2; sweeps++) {
        dkv_anchor_renew_mark(anchor);
        if (!sweeps)
            CHECK(!dkv_store_add_page(w->store, token, page_of(++last_id), false,
                                      DKV_RESERVE_STARTED));
        for (unsigned i = 0; i < LEAVES; i++)
            CHECK(dkv_store_mark_page(w->store, anchor, t.ids[i]));
        for (uint64_t id = 0; dkv_store_remove_unmarked(w->store, anchor, &id, 10);) continue;
        dkv_page_entry entry = dkv_store_peek_page(w->store, token, last_id);
        CHECK(!entry.is_marked && (entry.len_bytes == 0) == sweeps);
    }
}

/* A round that only names a new page proves nothing until the page has come. */
static void pages_that_went_ahead_must_have_arrived(void) {
    tree t;
    world *w = opened(check_seed, &t);
    dkv_buf list = {0}, names = {0};
    tree next = changed(t, 1, &list);
    dkv_record root = root_of(&next);
    CHECK(!dkv_page_list_name(&names, dkv_buf_slice(&list)));
    dkv_new_pages pages = {dkv_buf_slice(&names), DKV_PAGES_AND_BASE};
    CHECK(!dkv_store_bring_pages(w->store, &root, version_of(t.number), pages));
    CHECK(dkv_store_lacks_pages(w->store, &root));
    CHECK(!dkv_store_add_page(w->store, key_hash().token, page_of(last_id), false,
                              DKV_RESERVE_STARTED));
    CHECK(!dkv_store_bring_pages(w->store, &root, version_of(t.number), pages));
    CHECK(!dkv_store_apply(w->store, &root, COOKIE, NULL));
    CHECK(dkv_store_peek_page(w->store, key_hash().token, last_id).is_marked);
    dkv_buf_free(&list);
    dkv_buf_free(&names);
}

/* Scrub finds a damaged page. Then the base proves nothing, and neither do the marks. A root that
 * is given up does not return. */
static void a_damaged_page_is_a_hole(void) {
    tree t;
    world *w = opened(check_seed, &t);
    w->may_lose = true;
    CHECK(!dkv_sim_disk_flip(w->disk, (dkv_disk_file){DKV_FILE_SEGMENT, 1, 0}, 256 + 48 + 40, 0));
    world_wait(w, w->now_ns + 86400 * 1000000000LL);
    CHECK(w->damaged_events == 1 && anchor_of(w)->has_hole && world_stats(w).pages == LEAVES - 1);
    CHECK(!dkv_store_peek_page(w->store, key_hash().token, last_id).is_marked);
    CHECK(change(w, &t, 0) == DKV_LACKS_PAGES);
    dkv_store_give_up_root(w->store, key_hash(), version_of(t.number));
    world_settle(w);
    world_stop(w, STOP_POWER);
    CHECK(!world_open(w) && w->report.damaged_records && !whole_tree(w).number);
}

/* Pages count towards the limit of the index, and a sweep gives the room back. */
static void pages_fill_the_index(void) {
    tree t;
    world *w = opened(check_seed, &t);
    dkv_store_limit_index(w->store, 65536);
    while (!dkv_store_index_is_full(w->store)) {
        CHECK(!change(w, &t, LEAVES));
        world_settle(w);
    }
    CHECK(world_stats(w).pages > 1000 && world_stats(w).index_bytes >= 65536);
    int err = DKV_OK;
    for (unsigned i = 0; i < 2000 && !err; i++) {
        err = dkv_store_add_page(w->store, key_hash().token, page_of(++last_id), false,
                                 DKV_RESERVE_REPAIR);
    }
    CHECK(err == DKV_ERR_NO_MEMORY);
    sweep(w, &t, 0);
    CHECK(!dkv_store_index_is_full(w->store) && world_stats(w).index_bytes < 16384);
}

/* All pages of a huge collection die at once, but writes need not wait for merge. */
static void a_large_sweep_holds_no_write_up(void) {
    tree t;
    world *w = opened(check_seed, &t);
    while (world_stats(w).log_bytes < 12 << 20) {
        CHECK(!change(w, &t, LEAVES));
        if (t.number % 64 == 0) world_settle(w);
    }
    sweep(w, &t, 0);
    CHECK(dkv_store_admits(w->store, DKV_KIND_VALUE, 0) == DKV_OK);
    world_wait(w, w->now_ns + 10 * 1000000000LL);
    CHECK(world_stats(w).log_bytes < 4 * w->options.segment_bytes && whole_tree(w).number);
}

static void the_flat_form_of_a_root_is_no_contradiction_and_no_base(void) {
    tree t;
    world *w = opened(check_seed, &t);
    dkv_record flat = {.key = key, .value = key, .version = version_of(t.number)};
    CHECK(!dkv_store_apply(w->store, &flat, COOKIE, NULL));
    world_settle(w);
    CHECK(whole_tree(w).number == t.number);
    flat.version = version_of(t.number = ++last_number);
    CHECK(!dkv_store_apply(w->store, &flat, COOKIE, NULL));
    sweep(w, &(tree){0}, 0);
    CHECK(change(w, &t, 1) == DKV_LACKS_PAGES);
}

static const check_test tests[] = {
    CHECK_SLOW_TEST(roots_are_whole_after_any_crash),
    CHECK_TEST(swept_pages_stay_until_their_successor_is_durable),
    CHECK_TEST(a_forgotten_root_does_not_return),
    CHECK_TEST(a_root_needs_its_base_or_marks),
    CHECK_TEST(the_flat_form_of_a_root_is_no_contradiction_and_no_base),
    CHECK_TEST(a_page_outlasts_the_sweep_during_which_it_comes),
    CHECK_TEST(pages_that_went_ahead_must_have_arrived),
    CHECK_TEST(a_damaged_page_is_a_hole),
    CHECK_TEST(pages_fill_the_index),
    CHECK_TEST(a_large_sweep_holds_no_write_up),
};
CHECK_MAIN(tests)

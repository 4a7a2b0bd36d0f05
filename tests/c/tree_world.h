/* Some keys, a store of their pages, and requests that run as a node runs them: without pages at
 * first, and again until none is lacking. */
#ifndef DKV_TESTS_TREE_WORLD_H
#define DKV_TESTS_TREE_WORLD_H

#include "base/plant.h"
#include "check.h"
#include "model/features.h"
#include "script/script.h"
#include "value/keyspace.h"
#include "value/pages.h"

static const char *const tree_keys[] = {"h", "H", "s", "S", "z", "Z", "l", "L", "x"};

#define TREE_KEYS (sizeof tree_keys / sizeof *tree_keys)

typedef struct stored_page {
    uint64_t token;
    size_t len;
    uint8_t bytes[];
} stored_page;

typedef struct tree_world {
    uint32_t leaf_bytes; /* 0: the context has no pages */
    uint8_t level;
    bool is_cached;     /* no page is ever lacking */
    uint8_t weight;     /* of requests */
    dkv_budget *budget; /* may be NULL, even for heavy ones */
    dkv_value values[TREE_KEYS];
    uint64_t later_ms; /* than the beginning */
    dkv_map store;
    uint64_t next_id;
    dkv_rand rand;
    dkv_answers answers;
    /* Of the last request: */
    size_t runs, pages_read, pages_stored, bytes_stored;
    uint64_t work;
} tree_world;

static inline uint64_t token_of(size_t key) {
    return dkv_hash_key(0, dkv_slice_of(tree_keys[key])).token;
}

static inline dkv_value *value_of(tree_world *w, const char *key) {
    size_t i = 0;
    while (strcmp(tree_keys[i], key) != 0) i++;
    return &w->values[i];
}

static inline dkv_slice stored(void *world, uint64_t token, uint64_t id) {
    const stored_page *page = dkv_map_get(&((tree_world *)world)->store, id);
    CHECK(page && page->token == token);
    return (dkv_slice){page->bytes, page->len};
}

static inline void tree_world_begin(tree_world *w, uint32_t leaf_bytes) {
    CHECK(dkv_plant_choose(getenv("DKV_PLANT")) == 0);
    for (size_t i = 0; i < TREE_KEYS; i++) dkv_value_free(&w->values[i]);
    for (size_t i = 0; i < w->store.cap; i++) free(w->store.slots[i].value);
    dkv_map_free(&w->store);
    dkv_buf_free(&w->answers.encoded);
    *w = (tree_world){leaf_bytes, DKV_FEATURE_PAGES, .next_id = UINT64_MAX - 20};
}

static inline void store_new(tree_world *w, const dkv_pages *pages, size_t key) {
    dkv_buf list = {0};
    const dkv_value *value = &w->values[key];
    CHECK(!value->is_present || dkv_pages_list_new(pages, value->type, value->bytes, &list) == 0);
    for (size_t i = 0; i < list.len / sizeof(dkv_tree_page); i++) {
        dkv_tree_page made = ((dkv_tree_page *)list.data)[i];
        stored_page *page = malloc(sizeof *page + made.bytes.len);
        CHECK(page && made.id && !dkv_map_get(&w->store, made.id));
        *page = (stored_page){token_of(key), made.bytes.len};
        memcpy(page->bytes, made.bytes.data, page->len);
        CHECK(dkv_map_set(&w->store, made.id, page) == 0);
        w->pages_stored++;
        w->bytes_stored += page->len;
    }
    dkv_buf_free(&list);
}

static inline void load_wanted(tree_world *w, dkv_pages *pages) {
    size_t n;
    const dkv_wanted_page *wanted = dkv_pages_wanted(pages, &n);
    CHECK(n);
    for (size_t i = 0; i < n; i++) {
        dkv_tree_page page = {wanted[i].id, stored(w, wanted[i].token, wanted[i].id)};
        CHECK(dkv_pages_add(pages, page) == 0);
    }
    w->pages_read += n;
}

/* Runs a list of commands as one request, and returns the first answer. */
static inline dkv_answer tree_world_run(tree_world *w, dkv_slice commands) {
    static dkv_pages pages; /* a check may fail at any time */
    dkv_pages_free(&pages);
    pages = (dkv_pages){w->is_cached ? stored : NULL, w, &w->next_id, .leaf_bytes = w->leaf_bytes};
    dkv_value drafts[TREE_KEYS];
    dkv_copy copies[TREE_KEYS];
    const dkv_rand first = w->rand;
    w->runs = w->pages_read = w->pages_stored = w->bytes_stored = w->work = 0;
    do {
        for (size_t i = 0; i < TREE_KEYS; i++) {
            if (w->runs) dkv_value_free(&drafts[i]);
            drafts[i] = w->values[i];
            drafts[i].own = (dkv_buf){0};
            drafts[i].has_changed = false;
            copies[i] = (dkv_copy){0, dkv_slice_of(tree_keys[i]), &drafts[i]};
        }
        if (w->runs++) load_wanted(w, &pages);
        dkv_pages_drop_new(&pages);
        dkv_pages_begin_run(&pages);
        w->rand = first;
        w->answers.encoded.len = 0;
        w->answers.is_at_limit = w->answers.is_too_large = false;
        dkv_keyspace keyspace = {.copies = copies, .n = TREE_KEYS};
        dkv_lack lack = {0};
        dkv_context context = {.now_ms = 1700000000000 + w->later_ms,
                               .rand = &w->rand,
                               .run_script = dkv_script_run,
                               .feature_level = w->level,
                               .lack = &lack,
                               .weight = w->weight,
                               .budget = w->budget,
                               .pages = w->leaf_bytes ? &pages : NULL};
        dkv_keyspace_run(&keyspace, &context, 0, commands, UINT64_MAX, &w->answers);
        CHECK(!lack.kind && !w->answers.lacks_memory && w->runs < 200);
        w->work += keyspace.work;
    } while (dkv_pages_lack(&pages));
    for (size_t i = 0; i < TREE_KEYS; i++) {
        if (!drafts[i].has_changed &&
            drafts[i].type != w->values[i].type) { /* it was only joined */
            dkv_value_free(&drafts[i]);
            w->values[i].has_changed = false;
            continue;
        }
        dkv_buf *kept = drafts[i].own.data ? &w->values[i].own : &drafts[i].own;
        dkv_buf_free(kept);
        if (!drafts[i].own.data) drafts[i].own = w->values[i].own;
        w->values[i] = drafts[i];
        if (drafts[i].has_changed) store_new(w, &pages, i);
    }
    dkv_pages_free(&pages);
    dkv_slice list = dkv_buf_slice(&w->answers.encoded);
    CHECK(dkv_answers_check(list) > 0);
    return dkv_answers_next(&list);
}

#endif

/* Takes and reads snapshots in the world of round_world.h. */
#ifndef DKV_TESTS_SNAPSHOT_WORLD_H
#define DKV_TESTS_SNAPSHOT_WORLD_H

#include "round_world.h"
#include "snapshot/snapshot.h"

#define HEAD 28u /* of a handle */
#define ACCOUNTS 3u

typedef struct moment {
    uint8_t bytes[HEAD + 1];
} moment;

/* From the pages so far. A key "aN" is account N. */
static moment taken;
static dkv_key_hash next;
static bool is_last;
static unsigned n_keys;
static int64_t balances[ACCOUNTS + 1];
static char last_value[VALUE_BYTES];
static dkv_record last_record;
static dkv_buf last_bytes; /* dkv_page.snapshot */

static inline void note_page(void *user, uint64_t handle, const dkv_reply *reply) {
    const dkv_page *page = reply->page;
    fx_reply(user, handle, reply);
    if (!page) return;
    last_bytes.len = 0;
    CHECK(!dkv_buf_append(&last_bytes, page->snapshot));
    if (last_bytes.len == sizeof taken) memcpy(taken.bytes, last_bytes.data, sizeof taken);
    next = page->next;
    is_last = page->is_last;
    for (size_t i = 0; i < page->n; i++, n_keys++) {
        last_record = page->records[i];
        dkv_slice key = last_record.key, value = last_record.value;
        snprintf(last_value, sizeof last_value, "%.*s", (int)value.len, (const char *)value.data);
        if (key.data[0] == 'a') CHECK(dkv_slice_is_number(value, &balances[key.data[1] - '0']));
    }
}

static inline void take_pages(void) {
    for (int i = 0; i < n_nodes; i++) nodes[i].effects.reply = note_page;
}

static inline void prepare(void) {
    begin();
    take_pages();
}

static inline const answer *send(int i, const moment *m, dkv_snapshot_request asked) {
    uint64_t handle = ++n_asked;
    if (m) asked.handle = (dkv_slice){m->bytes, sizeof m->bytes};
    asked.with_values = true;
    step(i, (dkv_event){.kind = DKV_EVENT_SNAPSHOT, .snapshot = {handle, &asked}});
    return &answers[handle];
}

static inline int act(int i, const moment *m, dkv_snapshot_action action) {
    return await(send(i, m, (dkv_snapshot_request){.action = action}))->err;
}

static inline const answer *begin_taking(int i) {
    const answer *a = send(i, NULL, (dkv_snapshot_request){.action = DKV_SNAPSHOT_TAKE});
    flow();
    return a;
}

static inline moment result_of(const answer *a) {
    CHECK(!await(a)->err);
    return taken;
}

static inline moment take(int i) {
    return result_of(begin_taking(i));
}

static inline unsigned witnesses(moment m) {
    return m.bytes[HEAD];
}

static inline int look_up(int i, const moment *m, const char *key) {
    n_keys = 0;
    dkv_snapshot_request get = {.action = DKV_SNAPSHOT_GET, .key = dkv_slice_of(key)};
    return await(send(i, m, get))->err;
}

/* NULL: the key is absent. */
static inline bool shows(int i, const moment *m, const char *key, const char *value) {
    CHECK(!look_up(i, m, key));
    return value ? n_keys == 1 && !strcmp(last_value, value) : n_keys == 0;
}

/* Asks node `i` where it is a replica, and otherwise the owner. */
static inline int list(int i, const moment *m, const char *prefix) {
    dkv_snapshot_request asked = {.action = DKV_SNAPSHOT_LIST, .key = dkv_slice_of(prefix)};
    n_keys = 0;
    for (is_last = false; !is_last; asked.from = next) {
        bool is_replica = dkv_node_is_replica(nodes[i].node, asked.from.token);
        int at = is_replica ? i : dkv_ring_replicas(ring, asked.from.token)[0];
        int err = await(send(at, m, asked))->err;
        if (err) return err;
    }
    return DKV_OK;
}

static inline void put_all(const char *key, const char *value) {
    CHECK(!await(put(0, key, value, DKV_LEVEL_ALL))->err);
}

static inline void put_many(const char *prefix, unsigned n) {
    char key[16];
    for (unsigned i = 0; i < n; i++) {
        snprintf(key, sizeof key, "%s%u", prefix, i);
        CHECK(!put(0, key, prefix, DKV_LEVEL_ALL)->err);
    }
}

/* B and C confirm a write, and H does not learn of it. */
static inline void write_without_home(void) {
    park_all_to(H, DKV_MSG_APPLY, true);
    park_everywhere(DKV_MSG_SUMS, true);
    CHECK(!await(put(B, "x", "confirmed", DKV_LEVEL_QUORUM))->err && !holds(H, "x"));
}

static inline void store_at(int i, dkv_record record, uint64_t origin) {
    record.version = (dkv_version){dkv_hlc_of_ms(wall_ms(H)), origin};
    CHECK(!dkv_store_apply(store_of(i), &record, UINT64_MAX >> 2, NULL));
}

static inline void store_everywhere(uint8_t database, dkv_slice key, uint8_t type,
                                    dkv_slice value) {
    dkv_record record = {.database = database, .key = key, .value = value, .type = type};
    for (int i = 0; i < 3; i++) store_at(i, record, 7);
}

/* The lock has the state "1", and perhaps the staged state "3" (coordinator/edit/steps.h). */
static inline void lock_everywhere(const char *key, dkv_version id, bool stages) {
    uint8_t plain[35] = {[24] = 1, [34] = '1'};
    uint8_t staged[50] = {[24] = 11, [28] = 1, [38] = '1', [39] = 1, [49] = '3'};
    dkv_put_version(stages ? staged : plain, id);
    store_everywhere(
        0, dkv_slice_of(key), stages ? DKV_TYPE_ROOT_LOCK : DKV_TYPE_LOCK,
        stages ? (dkv_slice){staged, sizeof staged} : (dkv_slice){plain, sizeof plain});
}

/* Returns the id of an attempt that has locked "a0". */
static inline dkv_version prepare_lock(void) {
    prepare();
    dkv_version id = {dkv_hlc_of_ms(wall_ms(H)), 9};
    lock_everywhere("a0", id, false);
    return id;
}

/* A commit makes "a0" 2. An abort is newer than a commit. */
static inline void decide_at(int i, dkv_version id, bool commits) {
    uint8_t key[DKV_DECISION_KEY_BYTES];
    dkv_buf changes = {0};
    dkv_key_change change = {
        0, dkv_slice_of("a0"), {.is_present = true, .bytes = dkv_slice_of("2")}};
    if (commits) CHECK(!dkv_key_changes_add(&changes, &change));
    dkv_decision_key(id, key);
    dkv_record record = {.database = DKV_DATABASE_RESERVED,
                         .key = {key, sizeof key},
                         .value = commits ? dkv_buf_slice(&changes) : dkv_slice_of("a"),
                         .type = commits ? DKV_TYPE_COMMIT : 0};
    store_at(i, record, commits ? 7 : 8);
    dkv_buf_free(&changes);
}

#endif

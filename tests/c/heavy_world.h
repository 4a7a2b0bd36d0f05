/* Four nodes with tiny pages, for the tests of heavy requests (transaction/heavy.h). H, B and C are
 * the replicas of the key "x". E is the fourth node, and gets most heavy requests.
 *
 * The script "0" or "1" is a *gate*: a heavy run stays in it while it is closed. Other scripts are
 * Lua, with tabs in place of spaces. */
#ifndef DKV_TESTS_HEAVY_WORLD_H
#define DKV_TESTS_HEAVY_WORLD_H

#ifndef FEATURE_LEVEL
#define FEATURE_LEVEL 4
#endif
#define ROUNDS_MAX 9000 /* a store reads few records at a time */
#define LINKS_MAX 1024  /* nodes are cut off for long */
#include "round_world.h"
#include "script/script.h"
#include "value/limits.h"

#define GATE "EVAL_RO 0 0"
#define OTHER_GATE "EVAL_RO 1 0"

/* PUSH appends ITEMS items to the list "x". Each is the prefix and its number. */
#define ITEMS 400
#define PUSH(prefix)                                                              \
    "EVAL local\tn\tfor\ti=1,400\tdo\tn=redis.call('rpush',KEYS[1],ARGV[1]..i)\t" \
    "end\treturn\tn 1 x " prefix

typedef struct gate {
    bool is_closed;
    unsigned runs, inside;
} gate;

static int E;
static gate gates[2];

static inline void run_gate_or_lua(const dkv_context *context, dkv_args args, dkv_value *value,
                                   dkv_answers *said) {
    if (args.at[1].len != 1) {
        dkv_script_run(context, args, value, said);
        return;
    }
    gate *g = &gates[args.at[1].data[0] - '0'];
    dkv_budget *budget = context->budget;
    g->runs++;
    g->inside++;
    while (budget && g->is_closed && dkv_budget_spend(budget, budget->slice_work)) continue;
    g->inside--;
    dkv_answers_add(said, (dkv_answer){.kind = DKV_ANSWER_INTEGER});
}

/* ---- the cluster ---- */

static inline void begin_with(uint64_t pool_bytes, bool cramps) {
    choose_plant();
    memset(gates, 0, sizeof gates);
    run_script = run_gate_or_lua;
    leaf_bytes = 32;
    sweep_ms = 20;
    heavy_bytes = pool_bytes;
    is_cramped = cramps;
    setup(4, 3);
    advance(1000);
    find_homes("x");
    E = 0 + 1 + 2 + 3 - H - B - C;
    for (int i = 0; i < n_nodes; i++) number(command(i, "INCR warm"));
}

static inline void begin_roomy(void) {
    begin_with(0, false);
}

static inline dkv_node_status status_of(int i) {
    dkv_node_status status;
    dkv_node_status_get(nodes[i].node, &status);
    return status;
}

static inline void isolate(int i) {
    for (int other = 0; other < n_nodes; other++) cut(i, other);
}

/* After hold_all: the messages in flight arrive, or else some time passes. */
static inline void creep(void) {
    hop();
    if (!n_parked) advance(5);
}

#define CREEP_UNTIL(condition)                                           \
    do {                                                                 \
        for (int hops = 0; hops < 5000 && !(condition); hops++) creep(); \
        CHECK(condition);                                                \
    } while (0)

/* ---- clients ---- */

/* As the Redis port sends it. */
static inline dkv_request patient(dkv_op op, dkv_weight weight) {
    return (dkv_request){op, .timeout_ms = DKV_TIMEOUT_DEFAULT_MS, .peer.weight = (uint8_t)weight,
                         .local.wait_ms = DKV_TIMEOUT_DEFAULT_MS, .local.waits_long = true};
}

static inline const answer *heavy(int i, const char *text) {
    return send_with(i, text, patient(DKV_OP_TRANSACTION, DKV_WEIGHT_HEAVY));
}

/* For one key. */
static inline const answer *light(int i, const char *text) {
    return send_with(i, text, patient(DKV_OP_COMMAND, DKV_WEIGHT_LIGHT));
}

/* Returns when the request stands in the gate, which it closes. */
static inline const answer *heavy_until(gate *g, int i, const char *text) {
    g->is_closed = true;
    const answer *a = heavy(i, text);
    ADVANCE_UNTIL(g->inside);
    return a;
}

static inline void open_gates(void) {
    gates[0].is_closed = gates[1].is_closed = false;
}

static inline void hang_up(const answer *a) {
    answers[a - answers].is_unwanted = true;
}

static inline const answer *await_long(const answer *a) {
    for (unsigned ms = 0; !a->times && ms <= DKV_HEAVY_MS; ms += 5) advance(5);
    CHECK(a->times);
    return a;
}

/* Waits for a request that must succeed, and returns one of its answers. Items count, too. */
static inline dkv_answer answer_at(const answer *a, unsigned place) {
    CHECK(!await(a)->err && a->len < sizeof a->value);
    dkv_slice list = {(const uint8_t *)a->value, a->len};
    for (; place; place--) dkv_answers_next(&list);
    CHECK(list.len);
    return dkv_answers_next(&list);
}

static inline bool says(const answer *a, unsigned place, const char *text) {
    dkv_answer said = answer_at(a, place);
    return said.kind == DKV_ANSWER_BYTES && dkv_slice_eq(said.bytes, dkv_slice_of(text));
}

static inline bool has_failed(const answer *a, int err) {
    return await(a)->err == err && a->outcome == DKV_OUTCOME_NOT_APPLIED;
}

/* The number in a key; 0 if it is absent. */
static inline int64_t count_in(int i, const char *key) {
    char text[32];
    int64_t n = 0;
    snprintf(text, sizeof text, "GET %s", key);
    dkv_answer said = answer_at(light(i, text), 0);
    CHECK(said.kind == DKV_ANSWER_NIL || dkv_slice_is_number(said.bytes, &n));
    return n;
}

/* The length of the list "x". Reads all its pages. */
static inline int64_t length_at(int i) {
    CHECK(answer_at(light(i, "LPOS x none"), 0).kind == DKV_ANSWER_NIL);
    return number(light(i, "LLEN x"));
}

/* ---- the stores ---- */

/* The newest record that a running node has. It is valid until the next call. */
static inline dkv_record newest(dkv_key_hash hash) {
    static dkv_buf bytes;
    dkv_record record = {.kind = DKV_KIND_TOMBSTONE};
    int best = -1;
    for (int i = 0; i < n_nodes; i++) {
        dkv_store_entry entry;
        if (!nodes[i].node || dkv_store_peek(store_of(i), hash, &entry)) continue;
        if (dkv_version_cmp(entry.version, record.version) <= 0) continue;
        record.version = entry.version;
        best = i;
    }
    if (best < 0) return record;
    CHECK(!dkv_store_read_now(store_of(best), hash, dkv_sim_disk_look, nodes[best].disk, &bytes,
                              &record));
    return record;
}

static inline bool is_locked(const char *key) {
    dkv_record record = newest(hash_of(key));
    return dkv_type_is_lock(record.type);
}

static inline bool is_staged(const char *key) {
    dkv_record record = newest(hash_of(key));
    return dkv_lock_read_staged(record.type, record.value, &(dkv_state){0});
}

static inline dkv_version holder_of(const char *key) {
    dkv_record record = newest(hash_of(key));
    CHECK(dkv_record_has_heavy_lock(&record));
    return dkv_unfinished_id(&record);
}

/* The letter of the decision (coordinator/edit/steps.h), 'r' while it runs, or 0. */
static inline uint8_t decision_of(dkv_version attempt) {
    uint8_t key[DKV_DECISION_KEY_BYTES];
    dkv_decision_key(attempt, key);
    dkv_record record = newest(dkv_hash_key(DKV_DATABASE_RESERVED, (dkv_slice){key, sizeof key}));
    return record.type == DKV_TYPE_COMMIT ? 'r' : dkv_decision_letter(&record);
}

static inline bool is_tidy(void) {
    for (int i = 0; i < n_nodes; i++) {
        if (!nodes[i].node) continue;
        dkv_node_status status = status_of(i);
        if (status.heavy || status.held || status.heavy_bytes) return false;
    }
    return !is_locked("x") && !is_locked("y") && !is_locked("z");
}

/* Nothing may be left of the requests. */
static inline void end(void) {
    for (unsigned ms = 0; !is_tidy() && ms < LONG_MS; ms += 50) advance(50);
    CHECK(is_tidy());
    teardown();
}

#endif

/* The steps of a campaign in which a node has no room left, on its disk or in its index. */
#include "base/err.h"
#include "campaign/campaign_state.h"

#define FULL_KEYS 96u        /* written to a disk that gets full */
#define FULL_NS (60000 * MS) /* until each deletion succeeds, and then until values do */
#define FULL_TTL_MS 20000u   /* longer than it takes to fill the disk */
#define RENEWED 4u           /* the place of a key that is written again before it expires */
#define NEW_KEYS 100000u     /* key numbers from here on are written to a full index */
#define MISSED_FIRST 150000u /* and from here on past one ... */
#define MISSED_KEYS 4u       /* ... so many ... */
#define RESERVE_KEYS 48u     /* ... if it has these, so that its reserve is large enough */
#define LEAST_ENTRY_BYTES 35u

/* ---- a full disk ---- */

/* Repeats one operation until it succeeds, for FULL_NS at most. */
static bool succeeds_soon(campaign *c, dkv_op op, dkv_level level, unsigned key, int *err,
                          dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + FULL_NS;
    for (;;) {
        uint64_t number;
        *err = dkv_campaign_perform(c, (dkv_request){.op = op, .level = level}, key, &number);
        if (*err) return false;
        const dkv_sim_result *result = &dkv_world_op(c->world, number)->result;
        if (result->err == DKV_OK) return true;
        if (dkv_world_now(c->world) >= end) {
            return dkv_check_fail(out, DKV_RULE_STAYS_FULL, number, NO_OP, "%s: %s",
                                  dkv_err_name(result->err), result->detail);
        }
        if (!dkv_campaign_advance(c, 500 * MS, false, err, out)) return false;
    }
}

/* Ends the process in some way, or not. dkv_chaos_act starts it again. */
static void end_somehow(campaign *c, uint16_t node) {
    switch (below(c, 4)) {
    case 0: dkv_world_kill(c->world, node); break;
    case 1: dkv_world_power_cut(c->world, node); break;
    case 2: dkv_world_stop(c->world, node); break;
    default: break;
    }
}

/* Kills the node while other programs have taken the rest of its disk. It must start again. */
static bool starts_without_space(campaign *c, uint16_t node, uint64_t capacity,
                                 dkv_violation *out) {
    dkv_node *running = dkv_world_node(c->world, node);
    if (!running || dkv_store_durability(dkv_node_store(running)) == DKV_DURABILITY_MEMORY)
        return true; /* a kill would leave no store to open */
    dkv_world_kill(c->world, node);
    dkv_world_capacity(c->world, node, 1);
    int err = dkv_world_start(c->world, node);
    dkv_world_capacity(c->world, node, capacity);
    return err != DKV_ERR_NO_SPACE || dkv_check_fail(out, DKV_RULE_STAYS_FULL, NO_OP, NO_OP,
                                                     "node %u does not start on a full disk", node);
}

static bool stays(unsigned i) {
    return i % 8 == 7;
}

/* Writes values until the disk of `node` is full and beyond: the last ones reach only the other
 * replicas. The first ones must reach the disk, because its capacity depends on what it holds.
 * `expire`: the values that are not to stay get a time to live. */
static bool fill_disk(campaign *c, uint16_t node, const unsigned *keys, bool expire, int *err,
                      dkv_violation *out) {
    uint64_t capacity = 0;
    for (unsigned i = 0; i < FULL_KEYS; i++) {
        if (i == FULL_KEYS / 4) {
            uint64_t room = (uint64_t)c->segment_bytes * (38 + below(c, 8)) / 8;
            dkv_world_tell_space(c->world, node, true);
            capacity = dkv_world_disk_bytes(c->world, node) + room;
            dkv_world_capacity(c->world, node, capacity);
        }
        uint64_t number;
        dkv_level level = i < FULL_KEYS / 4 ? DKV_LEVEL_ALL : DKV_LEVEL_QUORUM;
        dkv_request put = {.op = DKV_OP_PUT, .level = level};
        if (expire && !stays(i)) put.ttl_ms = FULL_TTL_MS;
        c->value_bytes = c->segment_bytes / 20 + (size_t)below(c, c->segment_bytes / 20);
        *err = dkv_campaign_perform(c, put, keys[i], &number);
        if (*err) return false;
    }
    if (expire) { /* the node misses this value, and still has the expired one */
        uint64_t number;
        dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_QUORUM};
        *err = dkv_campaign_perform(c, put, keys[RENEWED], &number);
        if (*err) return false;
    }
    if (below(c, 2) && !starts_without_space(c, node, capacity, out)) return false;
    end_somehow(c, node);
    return dkv_campaign_advance(c, (int64_t)below(c, 10000) * MS, false, err, out);
}

/* Tries to take a snapshot. The full disk must be freed although a client renews it. */
static int pin_segments(campaign *c, uint16_t node) {
    dkv_exporter_ask(c, node, (dkv_snapshot_request){.action = DKV_SNAPSHOT_TAKE});
    return dkv_exporter_await(c, -1);
}

static bool delete_most(campaign *c, uint16_t node, unsigned *keys, int *err, dkv_violation *out) {
    for (unsigned i = FULL_KEYS; i-- > 1;) { /* in random order, so that all segments thin out */
        unsigned k = (unsigned)below(c, i + 1), key = keys[i];
        keys[i] = keys[k];
        keys[k] = key;
    }
    for (unsigned i = 0; i < FULL_KEYS; i++) {
        if (stays(i)) continue;
        if (below(c, FULL_KEYS) == 0) end_somehow(c, node);
        if (!succeeds_soon(c, DKV_OP_DELETE, DKV_LEVEL_QUORUM, keys[i], err, out)) return false;
    }
    return true;
}

bool dkv_campaign_check_full_disk(campaign *c, int *err, dkv_violation *out) {
    unsigned keys[FULL_KEYS], next = MANY_KEYS_MAX;
    uint16_t node = dkv_campaign_choose_member(c);
    for (unsigned i = 0; i < FULL_KEYS; i++) {
        keys[i] = dkv_campaign_next_key_of(c, node, next);
        next = keys[i] + 1;
    }
    bool expire = c->uses_ttl && c->forget_ms != DKV_FORGET_NEVER;
    if (!fill_disk(c, node, keys, expire, err, out)) return false;
    if (c->ledgers && (*err = pin_segments(c, node))) return false;
    /* After all clocks were ahead, nodes free expired values only when that time has come. */
    bool must_delete = !expire || dkv_check_was_misled(c->check);
    if (must_delete && !delete_most(c, node, keys, err, out)) return false;
    for (unsigned i = 0; i < RENEWED; i++) {
        if (!succeeds_soon(c, DKV_OP_PUT, DKV_LEVEL_ALL, keys[i], err, out)) return false;
    }
    dkv_exporter_end(c, false);
    dkv_world_capacity(c->world, node, 0);
    c->value_bytes = 0;
    if (!dkv_campaign_advance(c, QUIET_NS, false, err, out)) return false;
    uint64_t number; /* the history shows whether the answer is right */
    dkv_request get = {.op = DKV_OP_GET, .level = DKV_LEVEL_ALL};
    *err = dkv_campaign_perform(c, get, keys[RENEWED], &number);
    return !*err;
}

/* ---- a full index ---- */

/* Writes new keys to `node` until one is refused. */
static bool fill_index(campaign *c, uint16_t node, int *err, dkv_violation *out) {
    unsigned key = NEW_KEYS;
    for (unsigned i = 0; i < FULL_KEYS; i++) {
        uint64_t number;
        key = dkv_campaign_next_key_of(c, node, key + 1);
        dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_ALL};
        *err = dkv_campaign_perform(c, put, key, &number);
        if (*err) return false;
        const dkv_sim_result *result = &dkv_world_op(c->world, number)->result;
        if (result->err != DKV_ERR_NO_MEMORY) continue;
        if (result->outcome == DKV_OUTCOME_NOT_APPLIED) return true;
        return dkv_check_fail(out, DKV_RULE_REFUSES_HALFWAY, number, NO_OP, "%s", result->detail);
    }
    return dkv_check_fail(out, DKV_RULE_REFUSES_HALFWAY, NO_OP, NO_OP,
                          "node %u has a full index and takes new keys", node);
}

bool dkv_campaign_check_full_index(campaign *c, int *err, dkv_violation *out) {
    uint16_t node = dkv_campaign_choose_member(c);
    unsigned known = dkv_campaign_next_key_of(c, node, NEW_KEYS);
    if (!dkv_campaign_must_succeed(c, DKV_OP_PUT, DKV_LEVEL_ALL, known, err, out)) return false;
    dkv_world_limit_index(c->world, node, 1);
    if (!fill_index(c, node, err, out)) return false;
    if (!dkv_campaign_must_succeed(c, DKV_OP_PUT, DKV_LEVEL_ALL, known, err, out)) return false;
    if (!dkv_campaign_must_succeed(c, DKV_OP_DELETE, DKV_LEVEL_ALL, known, err, out)) return false;
    if (!dkv_campaign_must_succeed(c, DKV_OP_PUT, DKV_LEVEL_ALL, known, err, out)) return false;
    dkv_world_limit_index(c->world, node, 0);
    return dkv_campaign_advance(c, QUIET_NS, false, err, out);
}

int dkv_campaign_pass_full_index(campaign *c) {
    uint16_t node = dkv_campaign_choose_member(c);
    dkv_node *running = dkv_world_node(c->world, node);
    dkv_node_status status = {0};
    if (running) dkv_node_status_get(running, &status);
    /* At feature level 1, the node would hear of the missed keys only in its next round. */
    if (status.store.records < RESERVE_KEYS || dkv_node_feature_level(running) < 2) return DKV_OK;
    uint64_t entries = dkv_store_index_entries(dkv_node_store(running));
    dkv_world_limit_index(c->world, node, entries * LEAST_ENTRY_BYTES);
    int err = DKV_OK;
    for (unsigned i = 0, key = MISSED_FIRST; !err && i < MISSED_KEYS; i++) {
        uint64_t number;
        key = dkv_campaign_next_key_of(c, node, key + 1);
        dkv_request write = {.op = i % 2 ? DKV_OP_DELETE : DKV_OP_PUT, .level = DKV_LEVEL_QUORUM};
        err = dkv_campaign_perform(c, write, key, &number);
    }
    return err;
}

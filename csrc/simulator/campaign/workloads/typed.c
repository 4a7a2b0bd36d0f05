#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "campaign/workloads/typed_state.h"
#include "value/request.h"

#define MS 1000000LL
#define SALT 0x7E9ED
#define DOUBTS_MAX 4u    /* no write begins while a key has so many, those in flight included */
#define ATTEMPTS_MAX 20u /* of an operation that must succeed */
#define SCRIPT_VARIANTS 4u
#define CHUNK_BYTES 512u /* a multiple of the length of chunks, with any size of tiny pages */
#define FOCUS_VERBS 8u

static const struct {
    dkv_typed_verb first_verb;
    unsigned percent; /* of the key's commands come from `verbs` */
    dkv_typed_verb verbs[FOCUS_VERBS];
} focuses[] = {
    [TYPED_SOURCES] = {DKV_DO_RPUSH,
                       60,
                       {DKV_DO_SCRIPT, DKV_DO_SCRIPT, DKV_DO_SCRIPT, DKV_DO_SCRIPT, DKV_DO_SCRIPT,
                        DKV_DO_READ_SCRIPT, DKV_DO_READ_SCRIPT, DKV_DO_READ_SCRIPT}},
    [TYPED_FIELDS] = {DKV_DO_HSET,
                      60,
                      {DKV_DO_HSETEX, DKV_DO_HSETEX, DKV_DO_HPEXPIRE, DKV_DO_HPEXPIRE,
                       DKV_DO_HPERSIST, DKV_DO_HSET, DKV_DO_HGETALL, DKV_DO_HGETALL}},
    [TYPED_CHUNKS] = {DKV_DO_APPEND,
                      85,
                      {DKV_DO_SETRANGE, DKV_DO_SETRANGE, DKV_DO_SETBIT, DKV_DO_APPEND,
                       DKV_DO_APPEND, DKV_DO_GET_PART, DKV_DO_GET_PART, DKV_DO_GETRANGE}},
};

static uint64_t below(dkv_typed *t, uint64_t bound) {
    return dkv_rand_below(&t->rand, bound);
}

static dkv_typed_verb choose_type(dkv_typed *t) {
    static const dkv_typed_verb firsts[] = {DKV_DO_RPUSH, DKV_DO_RPUSH, DKV_DO_HSET, DKV_DO_HSET,
                                            DKV_DO_APPEND};
    return firsts[below(t, 5)];
}

static typed_focus choose_focus(dkv_typed *t) {
    if (dkv_world_has_heavy(t->world) && below(t, 2) == 0) return TYPED_CHUNKS;
    if (t->uses_ttl && below(t, 3) == 0) return TYPED_FIELDS;
    return below(t, 5) ? TYPED_NO_FOCUS : TYPED_SOURCES;
}

static typed_key *key_new(dkv_typed *t) {
    if (t->n_keys == TYPED_KEYS_MAX) return NULL;
    typed_key *key = &t->keys[t->n_keys++];
    snprintf(key->name, sizeof key->name, DKV_TYPED_PREFIX "%u", t->n_keys);
    key->focus = choose_focus(t);
    key->first_verb = key->focus ? focuses[key->focus].first_verb : choose_type(t);
    return key;
}

/* The histories include TYPE, which is linearizable only with `plain_read: quorum`. */
static void choose_policy(uint64_t seed, dkv_redis_policy *policy) {
    dkv_policies_draw(seed, policy);
    policy->read_level = DKV_LEVEL_QUORUM;
}

dkv_typed *dkv_typed_new(dkv_world *world, uint64_t seed, int64_t length_ns, bool uses_ttl,
                         size_t short_bytes, uint8_t database) {
    dkv_typed *t = calloc(1, sizeof *t);
    if (!t) return NULL;
    t->world = world;
    t->database = database;
    t->rand.state = seed ^ SALT;
    t->uses_ttl = uses_ttl;
    t->short_bytes = short_bytes;
    t->pause_ns = length_ns * DKV_TYPED_CLIENTS / 200;
    for (unsigned i = 0; i < TYPED_SLOTS; i++) t->slots[i] = key_new(t);
    for (uint8_t i = 0; i < DKV_TYPED_CLIENTS; i++) {
        typed_client *c = &t->clients[i];
        c->number = i;
        if (i % 2) continue;
        c->node = dkv_entry_node_new(world);
        if (c->node) choose_policy(seed, dkv_entry_node_policy(c->node));
        if (c->node) c->connection = dkv_connection_open(c->node, TYPED_FIRST_CLIENT + i, database);
        if (c->connection) continue;
        dkv_typed_del(t);
        return NULL;
    }
    return t;
}

void dkv_typed_del(dkv_typed *t) {
    for (unsigned i = 0; t && i < DKV_TYPED_CLIENTS; i++) dkv_entry_node_del(t->clients[i].node);
    free(t);
}

/* ---- choosing ---- */

/* For each type, the verbs are in this order: adds, removes, reads. */
static dkv_typed_verb choose_verb(dkv_typed *t, const typed_key *key) {
    if (below(t, 100) < focuses[key->focus].percent)
        return focuses[key->focus].verbs[below(t, FOCUS_VERBS)];
    dkv_typed_verb first = below(t, 10) ? key->first_verb : choose_type(t);
    uint64_t dice = below(t, 20);
    if (dice < 5) return first;
    if (dice < 10) return (dkv_typed_verb)(first + 1);
    if (dice < 14) return (dkv_typed_verb)(first + 2);
    if (dice < 16 && first == DKV_DO_HSET) /* no item is too much for a heavy request */
        return below(t, 8) || dkv_world_has_heavy(t->world) ? DKV_DO_HSET : DKV_DO_HSET_TOO_MUCH;
    if (dice < 16) return first == DKV_DO_RPUSH ? DKV_DO_SCRIPT : DKV_DO_SETNX;
    if (dice < 18 && t->uses_ttl) return DKV_DO_PEXPIRE;
    return dice % 2 ? DKV_DO_DEL : DKV_DO_TYPE;
}

/* Two bytes at this offset end a chunk or the longest flat string, or cross such a border. */
static uint16_t choose_offset(dkv_typed *t) {
    size_t borders[] = {CHUNK_BYTES, t->short_bytes, t->short_bytes + CHUNK_BYTES,
                        t->short_bytes + 2 * (size_t)CHUNK_BYTES};
    size_t border = borders[below(t, 4)];
    return (uint16_t)(border - 1 - below(t, 2));
}

static void add_command(dkv_typed *t, typed_key *key, dkv_typed_op *op, dkv_typed_verb verb) {
    dkv_typed_command *command = &op->commands[op->n++];
    *command = (dkv_typed_command){verb, .item = (char)('A' + key->n_items++ % 58)};
    command->variant = (uint8_t)below(t, SCRIPT_VARIANTS);
    if (key->focus == TYPED_CHUNKS) command->offset = choose_offset(t);
}

static bool writes(const dkv_typed_op *op) {
    for (unsigned i = 0; i < op->n; i++) {
        if (dkv_typed_writes(op->commands[i].verb)) return true;
    }
    return false;
}

/* Turns the commands into scripts, the last of which has the source of an earlier one. */
static void share_sources(dkv_typed *t, typed_entry *entry) {
    dkv_typed_op *op = &entry->op;
    entry->shares_sources = true;
    for (unsigned i = 0; i + 1 < op->n; i++)
        op->commands[i].verb = focuses[TYPED_SOURCES].verbs[below(t, FOCUS_VERBS)];
    dkv_typed_command earlier = op->commands[below(t, op->n - 1)];
    op->commands[op->n - 1].verb = earlier.verb;
    op->commands[op->n - 1].variant = earlier.variant;
}

/* Adds an operation with `n` commands. The last of three reads the whole value, unless that would
 * make the request heavy. */
static void add_entry(dkv_typed *t, typed_client *c, unsigned n) {
    typed_key *key = c->key;
    typed_entry *entry = &key->entries[key->n++];
    *entry = (typed_entry){
        .op = {.client = c->number, .turn = (uint8_t)key->n, .is_watched = c->is_watching},
        .ttl_ms = below(t, 4) ? 30 : 3600000,
        .from_ns = dkv_world_now(t->world)};
    dkv_typed_verb read =
        key->focus == TYPED_CHUNKS ? DKV_DO_GET_PART : (dkv_typed_verb)(key->first_verb + 2);
    for (unsigned i = 0; i < n; i++) {
        dkv_typed_verb verb = i == 2 ? read : choose_verb(t, key);
        if (i && verb == DKV_DO_HSET_TOO_MUCH) verb = DKV_DO_DEL; /* two would be too long */
        add_command(t, key, &entry->op, verb);
    }
    if (key->focus == TYPED_SOURCES && c->node && n > 1) share_sources(t, entry);
    key->n_doubts += writes(&entry->op);
    if (!c->n++) c->first = entry;
}

/* Returns NULL if the client has to wait. */
static typed_key *choose_key(dkv_typed *t) {
    typed_key **slot = &t->slots[below(t, TYPED_SLOTS)];
    if (!*slot) return NULL;
    unsigned watchers = 0;
    bool is_busy = false;
    for (const typed_client *c = t->clients; c < t->clients + DKV_TYPED_CLIENTS; c++) {
        watchers += c->key == *slot && (c->is_watching || (c->n && !c->first->op.n));
        is_busy |= c->key == *slot && c->n;
    }
    if ((*slot)->n >= TYPED_OPS_MAX || ((*slot)->n_doubts >= DOUBTS_MAX && !is_busy)) {
        return *slot = key_new(t);
    }
    return (*slot)->n_doubts + watchers < DOUBTS_MAX ? *slot : NULL;
}

/* ---- clients without a session ---- */

static int submit(dkv_typed *t, typed_client *c, int via) {
    dkv_buf list = {0};
    int err = dkv_typed_encode(c->key, c->first, &list);
    dkv_request request = {.op = dkv_commands_op(dkv_buf_slice(&list)),
                           .timeout_ms = 500 + (uint32_t)below(t, 3000),
                           .database = t->database,
                           .key = dkv_slice_of(c->key->name),
                           .commands = dkv_buf_slice(&list)};
    request.level = below(t, 8) ? DKV_LEVEL_QUORUM : DKV_LEVEL_ALL;
    request.awaits_all = below(t, 4) == 0;
    /* As a session does. With fixed limits, a string would stay flat up to 1 MiB. */
    if (c->key->focus == TYPED_CHUNKS) {
        request.peer.weight = DKV_WEIGHT_LIGHT;
        request.local.wait_ms = DKV_REDIS_WAIT_MS;
        request.local.waits_long = true;
    }
    if (c->first->op.is_watched) request.watch = c->watch;
    if (!err)
        err =
            dkv_world_submit(t->world, TYPED_FIRST_CLIENT + c->number, via, &request, &c->request);
    dkv_buf_free(&list);
    return err;
}

/* Returns whether the operation has ended. */
static bool take_reply(const dkv_typed *t, typed_client *c) {
    const dkv_sim_op *op = dkv_world_op(t->world, c->request);
    if (op->answered_ns < 0) return false;
    if (op->result.outcome != DKV_OUTCOME_UNKNOWN)
        c->first->fate = op->result.err ? DKV_FATE_REFUSED : DKV_FATE_ANSWERED;
    c->first->upto_ns = op->answered_ns;
    c->watch = op->result.watch;
    for (dkv_slice list = op->result.value; !op->result.err && list.len;) {
        dkv_typed_note(c->first->op.answers, dkv_answers_next(&list));
    }
    return true;
}

/* ---- all clients ---- */

static int begin(dkv_typed *t, typed_client *c) {
    if (!c->is_watching) c->key = choose_key(t);
    if (!c->key) return DKV_OK;
    uint16_t via = (uint16_t)below(t, dkv_world_machines(t->world)->n_numbers);
    bool has_multi = !c->node || c->is_watching || dkv_entry_node_choose(c->node, via);
    bool watches = has_multi && !c->is_watching && below(t, 5) == 0;
    unsigned n = watches ? 0 : below(t, 2) ? 1 : 2 + (unsigned)below(t, 2);
    bool is_pipeline = c->node && !c->is_watching && n && (!has_multi || below(t, 2));
    for (unsigned i = 0; i < (is_pipeline ? n : 1); i++) add_entry(t, c, is_pipeline ? 1 : n);
    c->is_watching = false;
    return c->node ? dkv_typed_session_send(c) : submit(t, c, below(t, 2) ? DKV_SIM_ANY : via);
}

static void end(dkv_typed *t, typed_client *c) {
    for (const typed_entry *e = c->first; e < c->first + c->n; e++) {
        c->key->n_doubts -= writes(&e->op) && e->fate != DKV_FATE_UNKNOWN;
    }
    c->is_watching = !c->first->op.n && c->first->fate == DKV_FATE_ANSWERED;
    c->n = 0;
    uint64_t most_ns = below(t, 3) ? 4 * MS : 6 * (uint64_t)t->pause_ns;
    c->next_ns = dkv_world_now(t->world) + (int64_t)below(t, most_ns + 1);
}

int dkv_typed_step(dkv_typed *t, bool begins) {
    int err = DKV_OK;
    for (unsigned i = 0; t && !err && i < DKV_TYPED_CLIENTS; i++) {
        typed_client *c = &t->clients[i];
        int64_t now = dkv_world_now(t->world);
        if (c->n && (c->node ? dkv_typed_session_receive(c, now, &err) : take_reply(t, c)))
            end(t, c);
        if (!err && begins && !c->n && now >= c->next_ns) err = begin(t, c);
    }
    return err;
}

/* ---- after the faults ---- */

static int perform(dkv_typed *t, dkv_request *request, uint64_t *out) {
    request->op = dkv_commands_op(request->commands);
    int err = dkv_world_submit(t->world, TYPED_FIRST_CLIENT, DKV_SIM_ANY, request, out);
    return err ? err : dkv_world_run_until_done(t->world, *out);
}

/* Faults can leave a new cluster at level 1 (node/features.c, rules 3 and 5). */
static bool knows_types(const dkv_world *world) {
    DKV_EACH_MEMBER(m, dkv_world_map(world)) {
        const dkv_node *node = dkv_world_node(world, m);
        if (node && dkv_node_feature_level(node) >= 2) return true;
    }
    return false;
}

int dkv_typed_check_serving(dkv_typed *t, bool *good, dkv_violation *out) {
    if (!t || !knows_types(t->world)) return DKV_OK;
    dkv_buf list = {0};
    typed_entry push = {.op = {.n = 1, .commands = {{DKV_DO_RPUSH, .item = 'A'}}}};
    int err = dkv_typed_encode(t->keys, &push, &list);
    for (unsigned left = ATTEMPTS_MAX; !err; left--) {
        dkv_request request = {.database = t->database, .key = dkv_slice_of(t->keys->name)};
        uint64_t number;
        err = perform(t, &request, &number);
        if (!err && !dkv_world_op(t->world, number)->result.err) {
            request.watch = dkv_world_op(t->world, number)->result.watch;
            request.commands = dkv_buf_slice(&list);
            err = perform(t, &request, &number);
        }
        const dkv_sim_result *result = err ? NULL : &dkv_world_op(t->world, number)->result;
        if (!result || !result->err) break;
        if (left == 0) {
            *good = dkv_check_fail(out, DKV_RULE_UNAVAILABLE, number, DKV_CHECK_NO_OP, "%s: %s",
                                   dkv_err_name(result->err), result->detail);
            break;
        }
        err = dkv_world_run_for(t->world, 500 * MS);
    }
    dkv_buf_free(&list);
    return err;
}

/* The step of a campaign with a slow backup. A client takes a snapshot, and reads it only after all
 * its keys were deleted or have expired, and stores have had time to sweep and merge. It has large
 * strings, a list of many pages, and a *lone* key in a database of its own, which is deleted while
 * the nodes hold. Writes must go on meanwhile, and nothing may stay pinned afterwards. */
#include <string.h>

#include "base/err.h"
#include "campaign/campaign_state.h"
#include "campaign/check_state.h"
#include "snapshot/snapshot.h"
#include "store/cuts.h"
#include "value/items.h"

#define FIRST_KEY 300000u /* the other steps use lower key numbers ... */
#define PREFIX "key30"    /* ... of which few begin like these */
#define CLIENT 7000000u
#define STRINGS 24u
#define ELEMENTS 40u
#define LIST DKV_TYPED_PREFIX "-backup"
#define LONE "lone"
#define TTL_MS 5000u
#define KEEP_NS (45000 * MS) /* at most, before it is read; so it may need renewals */
#define TRIES_MAX 10u        /* half a second apart */
#define HANDLE_DATABASES 24u /* their place in a handle */

typedef struct backup {
    campaign *c;
    int *err;
    dkv_violation *out;
    uint16_t node;    /* a replica of all strings, and the starter */
    uint8_t database; /* of the lone key */
    unsigned keys[STRINGS];
    uint64_t puts[STRINGS];
    int64_t taken_ns;
    /* What the pages have shown: */
    unsigned n_right[STRINGS];
    bool has_list, has_lone;
    dkv_key_hash next;
    bool is_last;
} backup;

static bool fail(const backup *b, uint64_t op, const char *what) {
    return dkv_check_fail(b->out, DKV_RULE_WRONG_SNAPSHOT, op, NO_OP, "the slow backup %s", what);
}

/* ---- writing ---- */

static bool is_applied(const backup *b, uint64_t number) {
    if (!*b->err) *b->err = dkv_world_run_until_done(b->c->world, number);
    if (*b->err) return false;
    const dkv_sim_result *result = &dkv_world_op(b->c->world, number)->result;
    return !result->err || dkv_check_fail(b->out, DKV_RULE_UNAVAILABLE, number, NO_OP, "%s: %s",
                                          dkv_err_name(result->err), result->detail);
}

static uint64_t write_lone(const backup *b, dkv_op op) {
    uint8_t value[8];
    uint64_t number = dkv_world_ops(b->c->world);
    dkv_put_le64(value, number);
    dkv_request request = {
        .op = op, .level = DKV_LEVEL_ALL, .database = b->database, .key = dkv_slice_of(LONE)};
    if (op == DKV_OP_PUT) request.value = (dkv_slice){value, sizeof value};
    *b->err = dkv_world_submit(b->c->world, CLIENT, DKV_SIM_ANY, &request, &number);
    return number;
}

/* `name` gets the list and `n` elements as its arguments. */
static bool change_list(const backup *b, const char *name, unsigned n) {
    dkv_slice args[2 + ELEMENTS] = {dkv_slice_of(name), dkv_slice_of(LIST)};
    dkv_buf commands = {0};
    uint64_t number = NO_OP;
    for (unsigned i = 0; i < n; i++) args[2 + i] = dkv_slice_of("element");
    *b->err = dkv_commands_add(&commands, (dkv_args){args, 2 + n});
    dkv_request request = {.op = DKV_OP_COMMAND,
                           .level = DKV_LEVEL_ALL,
                           .key = args[1],
                           .commands = dkv_buf_slice(&commands)};
    if (!*b->err) *b->err = dkv_world_submit(b->c->world, CLIENT, DKV_SIM_ANY, &request, &number);
    dkv_buf_free(&commands);
    return is_applied(b, number);
}

/* The strings fill several segments. If each has one copy, they may be so large that writes would
 * have to wait for merge, if it were free to take these segments. */
static bool write_strings(backup *b) {
    campaign *c = b->c;
    bool are_huge = dkv_ring_replication(dkv_world_ring(c->world)) == 1 && below(c, 2);
    bool expire = !are_huge && c->uses_ttl && !dkv_check_was_misled(c->check);
    c->value_bytes = are_huge ? DKV_VALUE_MAX : c->segment_bytes / 8;
    for (unsigned i = 0, key = FIRST_KEY; i < STRINGS; i++) {
        dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_ALL};
        if (expire && i % 2) put.ttl_ms = TTL_MS;
        b->keys[i] = key = dkv_campaign_next_key_of(c, b->node, key + 1);
        *b->err = dkv_campaign_perform(c, put, key, &b->puts[i]);
        if (!is_applied(b, b->puts[i])) return false;
    }
    c->value_bytes = 0;
    return true;
}

static bool write_keys(backup *b) {
    return change_list(b, "RPUSH", ELEMENTS) && is_applied(b, write_lone(b, DKV_OP_PUT)) &&
           write_strings(b);
}

/* The segments are dead afterwards, and must not hold a new value up. */
static bool delete_keys(const backup *b) {
    if (!change_list(b, "DEL", 0)) return false;
    for (unsigned i = 0; i < STRINGS; i++) {
        if (dkv_world_op(b->c->world, b->puts[i])->request.ttl_ms) continue;
        if (!dkv_campaign_must_succeed(b->c, DKV_OP_DELETE, DKV_LEVEL_ALL, b->keys[i], b->err,
                                       b->out)) {
            return false;
        }
    }
    return dkv_campaign_must_succeed(b->c, DKV_OP_PUT, DKV_LEVEL_ALL, b->keys[0], b->err, b->out);
}

/* ---- the snapshot ---- */

static void note_page(void *user, const dkv_page *page) {
    backup *b = user;
    for (const dkv_record *record = page->records; record < page->records + page->n; record++) {
        b->has_lone |= dkv_slice_eq(record->key, dkv_slice_of(LONE));
        b->has_list |= record->type == DKV_TYPE_LIST &&
                       dkv_items_are_valid(DKV_TYPE_LIST, record->value) &&
                       dkv_items_of(DKV_TYPE_LIST, record->value).n == ELEMENTS;
        for (unsigned i = 0; i < STRINGS; i++) {
            const dkv_request *put = &dkv_world_op(b->c->world, b->puts[i])->request;
            b->n_right[i] +=
                dkv_slice_eq(record->key, put->key) && dkv_slice_eq(record->value, put->value);
        }
    }
    b->next = page->next;
    b->is_last = page->is_last;
}

/* Repeats the request if it fails. */
static bool ask(const backup *b, uint16_t node, dkv_snapshot_request request) {
    campaign *c = b->c;
    for (unsigned left = TRIES_MAX; left > 0; left--) {
        dkv_exporter_ask(c, node, request);
        if ((*b->err = dkv_exporter_await(c, -1))) return false;
        if (!c->exporter.failure) return true;
        if (!dkv_campaign_advance(c, 500 * MS, false, b->err, b->out)) return false;
    }
    return dkv_check_fail(b->out, DKV_RULE_WRONG_SNAPSHOT, NO_OP, NO_OP,
                          "the slow backup has failed without any fault: %s",
                          dkv_err_name(c->exporter.failure));
}

/* The deletion of the lone key begins as soon as the starter has its cut. */
static bool take(backup *b) {
    campaign *c = b->c;
    const dkv_snapshot_request request = {.action = DKV_SNAPSHOT_TAKE};
    dkv_exporter_ask(c, b->node, request);
    if ((*b->err = dkv_exporter_await(c, b->node))) return false;
    uint64_t deletion = write_lone(b, DKV_OP_DELETE);
    if (*b->err || (*b->err = dkv_exporter_await(c, -1))) return false;
    if (c->exporter.failure && !ask(b, b->node, request)) return false;
    b->taken_ns = dkv_world_now(c->world);
    return is_applied(b, deletion);
}

static bool get(const backup *b, uint8_t database, const char *key) {
    dkv_snapshot_request request = {
        .action = DKV_SNAPSHOT_GET, .database = database, .key = dkv_slice_of(key)};
    return ask(b, dkv_campaign_choose_member(b->c), request);
}

static bool list(backup *b) {
    const dkv_ring *ring = dkv_world_ring(b->c->world);
    dkv_snapshot_request request = {.action = DKV_SNAPSHOT_LIST, .key = dkv_slice_of(PREFIX)};
    for (b->is_last = false; !b->is_last; request.from = b->next) {
        const uint16_t *replicas = dkv_ring_replicas(ring, request.from.token);
        if (!ask(b, replicas[below(b->c, dkv_ring_replication(ring))], request)) return false;
    }
    return true;
}

static bool check_content(backup *b) {
    const campaign *c = b->c;
    if (!list(b) || !get(b, 0, LIST) || !get(b, b->database, LONE)) return false;
    for (unsigned i = 0; i < STRINGS; i++) {
        const dkv_sim_op *put = dkv_world_op(c->world, b->puts[i]);
        bool may_lack = dkv_check_may_have_ended(c->check, c->world, put, b->taken_ns);
        if (b->n_right[i] > 1) return fail(b, b->puts[i], "has this key twice");
        if (!b->n_right[i] && !may_lack) return fail(b, b->puts[i], "lacks this value");
    }
    if (!b->has_list) return fail(b, NO_OP, "lacks the elements of a list");
    uint32_t databases = dkv_le32(c->exporter.handle + HANDLE_DATABASES);
    return !b->has_lone || databases >> b->database & 1 ||
           fail(b, NO_OP, "has a key in a database that its handle does not name");
}

/* The client ends the snapshot, or dies. */
static bool check_end(const backup *b) {
    campaign *c = b->c;
    bool dies = below(c, 2);
    int64_t end = dkv_world_now(c->world) + (1000 + (dies ? DKV_SNAPSHOT_KEEP_MS : 0)) * MS;
    dkv_exporter_end(c, dies);
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) {
        dkv_node *running;
        while ((running = dkv_world_node(c->world, i)) && dkv_store_cuts(dkv_node_store(running))) {
            if (dkv_world_now(c->world) >= end) {
                return dkv_check_fail(b->out, DKV_RULE_KEEPS_SNAPSHOT, NO_OP, NO_OP,
                                      "node %u still has a cut", i);
            }
            if (!dkv_campaign_advance(c, 500 * MS, false, b->err, b->out)) return false;
        }
    }
    return true;
}

bool dkv_campaign_check_backup(campaign *c, int *err, dkv_violation *out) {
    /* A store may give up its cuts when it finds damage. */
    if (!c->ledgers || !dkv_has_snapshots(c->world) || dkv_campaign_any_damage(c)) return true;
    backup b = {.c = c, .out = out, .node = dkv_campaign_choose_member(c)};
    b.err = err;
    b.database = (uint8_t)(1 + c->database % (DKV_DATABASES - 1));
    c->exporter.got = note_page;
    c->exporter.user = &b;
    return write_keys(&b) && take(&b) && delete_keys(&b) &&
           dkv_campaign_advance(c, (int64_t)below(c, KEEP_NS), false, err, out) &&
           check_content(&b) && check_end(&b);
}

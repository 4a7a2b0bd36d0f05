/* The step of a campaign with a slow backup. A client takes a snapshot, and reads it only after all
 * its keys were deleted or have expired, and stores have had time to sweep and merge. It has large
 * strings, a list of many pages, and a *lone* key in a database of its own, which is deleted while
 * the nodes hold. Writes must go on meanwhile, and nothing may stay pinned afterwards. */
#include "base/err.h"
#include "campaign/campaign_state.h"
#include "campaign/checks/check_state.h"
#include "snapshot/snapshot.h"
#include "store/cuts.h"
#include "value/items.h"

#define FIRST_KEY 300000u /* the other steps use lower key numbers */
#define PREFIX "key"      /* of all keys with numbers */
#define CLIENT 7000000u
#define STRINGS 24u
#define ELEMENTS 40u
#define LIST DKV_TYPED_PREFIX "-backup"
#define LONE "lone"
#define TTL_MS 5000u
#define KEEP_NS (40000 * MS) /* at most, after that; so the snapshot may need renewals */
#define TRIES_MAX 10u        /* half a second apart */

typedef struct backup {
    campaign *c;
    int *err;
    dkv_violation *out;
    uint16_t node;    /* a replica of all strings, and the starter */
    uint8_t database; /* of the lone key */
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

/* A put gets a unique value of `request.value.len` bytes. */
static bool submit(const backup *b, dkv_request request, uint64_t *number) {
    campaign *c = b->c;
    request.level = DKV_LEVEL_ALL;
    if (request.op == DKV_OP_PUT) {
        dkv_put_le64(c->value, dkv_world_ops(c->world));
        request.value.data = c->value;
    }
    *b->err = dkv_world_submit(c->world, CLIENT, DKV_SIM_ANY, &request, number);
    return !*b->err;
}

/* Runs a write that must succeed. Nodes may be busy for a short time. */
static bool perform(const backup *b, dkv_request request, uint64_t *number) {
    for (unsigned left = TRIES_MAX; submit(b, request, number); left--) {
        if ((*b->err = dkv_world_run_until_done(b->c->world, *number))) return false;
        const dkv_sim_result *result = &dkv_world_op(b->c->world, *number)->result;
        if (!result->err) return true;
        bool may_repeat = request.op != DKV_OP_COMMAND || result->outcome != DKV_OUTCOME_UNKNOWN;
        if (!left || result->err != DKV_ERR_BUSY || !may_repeat) {
            return dkv_check_fail(b->out, DKV_RULE_UNAVAILABLE, *number, NO_OP, "%s: %s",
                                  dkv_err_name(result->err), result->detail);
        }
        if (!dkv_campaign_advance(b->c, 500 * MS, false, b->err, b->out)) return false;
    }
    return false;
}

static dkv_request for_lone(const backup *b, dkv_op op) {
    return (dkv_request){.op = op,
                         .database = b->database,
                         .key = dkv_slice_of(LONE),
                         .value.len = op == DKV_OP_PUT ? 8 : 0};
}

/* `name` gets the list and `n` elements as its arguments. */
static bool change_list(const backup *b, const char *name, unsigned n) {
    dkv_slice args[2 + ELEMENTS] = {dkv_slice_of(name), dkv_slice_of(LIST)};
    dkv_buf commands = {0};
    uint64_t number;
    for (unsigned i = 0; i < n; i++) args[2 + i] = dkv_slice_of("element");
    *b->err = dkv_commands_add(&commands, (dkv_args){args, 2 + n});
    dkv_request request = {
        .op = DKV_OP_COMMAND, .key = args[1], .commands = dkv_buf_slice(&commands)};
    bool good = !*b->err && perform(b, request, &number);
    dkv_buf_free(&commands);
    return good;
}

/* The strings fill several segments. With one copy they may be huge, so that writes would get BUSY
 * if pinned segments counted as a backlog of merge. */
static bool write_keys(backup *b) {
    campaign *c = b->c;
    char text[DKV_SHORT_KEY_MAX + 1];
    uint64_t number;
    bool are_huge = dkv_ring_replication(dkv_world_ring(c->world)) == 1 && below(c, 2);
    bool expire = !are_huge && c->uses_ttl && !dkv_check_was_misled(c->check);
    if (!change_list(b, "RPUSH", ELEMENTS) || !perform(b, for_lone(b, DKV_OP_PUT), &number)) {
        return false;
    }
    for (unsigned i = 0, key = FIRST_KEY; i < STRINGS; i++) {
        key = dkv_campaign_next_key_of(c, b->node, key + 1);
        dkv_request put = {.op = DKV_OP_PUT,
                           .key = dkv_campaign_make_key(key, text),
                           .value.len = are_huge ? DKV_VALUE_MAX : c->segment_bytes / 8,
                           .ttl_ms = expire && i % 2 ? TTL_MS : 0};
        if (!perform(b, put, &b->puts[i])) return false;
    }
    return true;
}

/* The pinned segments are dead afterwards, and must not hold a new value up. */
static bool delete_keys(const backup *b) {
    uint64_t number;
    for (unsigned i = 0; i < STRINGS; i++) {
        const dkv_request *put = &dkv_world_op(b->c->world, b->puts[i])->request;
        dkv_request deletion = {.op = DKV_OP_DELETE, .key = put->key};
        if (!put->ttl_ms && !perform(b, deletion, &number)) return false;
    }
    dkv_slice key = dkv_world_op(b->c->world, b->puts[0])->request.key;
    return change_list(b, "DEL", 0) &&
           perform(b, (dkv_request){.op = DKV_OP_PUT, .key = key, .value.len = 8}, &number);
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
    uint64_t deletion;
    if (!submit(b, for_lone(b, DKV_OP_DELETE), &deletion)) return false;
    if ((*b->err = dkv_exporter_await(c, -1))) return false;
    if (c->exporter.failure && !ask(b, b->node, request)) return false;
    b->taken_ns = dkv_world_now(c->world);
    if ((*b->err = dkv_world_run_until_done(c->world, deletion))) return false;
    int failure = dkv_world_op(c->world, deletion)->result.err;
    return !failure || failure == DKV_ERR_BUSY || fail(b, deletion, "has made this write fail");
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
    uint32_t databases = dkv_le32(c->exporter.handle + DKV_HANDLE_DATABASES);
    return !b->has_lone || databases >> b->database & 1 ||
           fail(b, NO_OP, "has a key in a database that its handle does not name");
}

/* The client ends the snapshot, or dies. Earlier cuts have ended with the power cut of step 3. */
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
    backup b = {.c = c, .err = err, .out = out, .node = dkv_campaign_choose_member(c)};
    b.database = (uint8_t)(1 + c->database % (DKV_DATABASES - 1));
    c->exporter.got = note_page;
    c->exporter.user = &b;
    int64_t keep_ns = TTL_MS * MS + (int64_t)below(c, KEEP_NS);
    return write_keys(&b) && take(&b) && delete_keys(&b) &&
           dkv_campaign_advance(c, keep_ns, false, err, out) && check_content(&b) && check_end(&b);
}

#include "campaign/workloads/ledgers.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "campaign/checks/check_state.h"
#include "snapshot/snapshot.h"
#include "value/items.h"

#define MS 1000000LL
#define SALT 0x1ED6
#define FIRST_CLIENT 5100000u
#define CLIENTS 3u
#define LEDGERS 6u
#define ACCOUNTS 4u
#define BOOK (ACCOUNTS - 1) /* this account is a hash */
#define STUBS 4u
#define KEYS (ACCOUNTS + STUBS)
#define ENTRIES 48u                 /* transactions of a ledger */
#define STUB_EACH (ENTRIES / STUBS) /* the first of so many creates a stub ... */
#define STUB_LIFE (STUB_EACH / 2)   /* ... and this one may delete it */
#define VIEWS_MAX 200u
#define READERS 2u              /* the second one keeps its snapshots ... */
#define KEEP_NS (4000 * MS)     /* ... for up to so long */
#define TRIES_MAX 6u            /* requests in a row that may fail */
#define PATIENCE_NS (3000 * MS) /* then a request counts as failed */

typedef struct ledger {
    char prefix[24], names[KEYS][32];
    unsigned n_opened, n;
    uint64_t book_opened; /* the operation */
    uint64_t ops[ENTRIES];
    uint8_t accounts[ENTRIES]; /* masks */
    uint32_t ttl_ms[STUBS];    /* 0: it does not expire */
    bool is_deleted[STUBS];
} ledger;

/* What a snapshot has shown. */
typedef struct view {
    const ledger *of;
    int64_t asked_ns, taken_ns, ended_ns; /* taken_ns is 0 until then */
    bool lists;
    bool is_second;       /* the snapshot is read again ... */
    bool has_lost;        /* ... after it was ended at a witness */
    int64_t before[KEYS]; /* the balances of the first reading */
    dkv_key_hash next;    /* of the listing */
    unsigned n_read, n_failed;
    unsigned present; /* a mask of keys */
    int64_t balances[KEYS];
    const char *fault; /* of a page; NULL: none */
} view;

typedef struct reader {
    view view; /* is being read, if it has a ledger */
    uint8_t handle[64];
    size_t handle_len;
    uint32_t call;   /* the id of the request that is not answered yet; 0: none */
    int64_t next_ns; /* for the next request, or to give this one up */
} reader;

struct dkv_ledgers {
    dkv_world *world;
    dkv_bank_options options;
    dkv_rand rand;
    ledger all[LEDGERS];
    unsigned n;
    uint64_t busy[CLIENTS]; /* 1 + the operation in flight; 0: none */
    view views[VIEWS_MAX];
    unsigned n_views, n_checked;
    reader readers[READERS];
    uint32_t n_calls;
    int64_t unread_ns; /* when a snapshot was taken that its reader had to give up; 0: none */
    int64_t stale_ns;  /* when one was taken that a node kept after a new map; 0: none */
    int end_err;       /* the answer to the latest END */
};

static uint64_t below(dkv_ledgers *l, uint64_t bound) {
    return dkv_rand_below(&l->rand, bound);
}

static bool is_confirmed_before(const dkv_sim_op *op, int64_t ns) {
    return op->answered_ns >= 0 && op->answered_ns < ns && !op->result.err;
}

/* ---- snapshots ---- */

/* -1: the record is malformed. */
static int64_t balance_of(unsigned key, const dkv_record *record) {
    int64_t balance = 0, entry;
    if (key != BOOK) return dkv_slice_is_number(record->value, &balance) ? balance : -1;
    if (record->type != DKV_TYPE_HASH || !dkv_items_are_valid(DKV_TYPE_HASH, record->value))
        return -1;
    dkv_items items = dkv_items_of(DKV_TYPE_HASH, record->value);
    for (size_t i = 0; i < items.n; i++) {
        dkv_item item = dkv_items_at(&items, i);
        if (!dkv_slice_is_number(item.name, &entry) || (uint64_t)entry >= ENTRIES) return -1;
        if (!dkv_slice_eq(item.value, dkv_slice_of("1"))) return -1;
        balance |= INT64_C(1) << entry;
    }
    return balance;
}

static void note_page(view *v, const dkv_page *page) {
    for (size_t i = 0; i < page->n; i++) {
        const dkv_record *record = &page->records[i];
        unsigned k = 0;
        while (k < KEYS && !dkv_slice_eq(record->key, dkv_slice_of(v->of->names[k]))) k++;
        if (k == KEYS || v->present >> k & 1 || (!v->lists && k != v->n_read)) {
            v->fault = "a key twice, or one that was not asked for";
            continue;
        }
        v->present |= 1u << k;
        v->balances[k] = balance_of(k, record);
        if (v->balances[k] <= 0) v->fault = "a value that nobody has written";
    }
    v->next = page->next;
    v->n_failed = 0;
    v->n_read = !v->lists ? v->n_read + 1 : page->is_last ? KEYS : 0;
}

static void answered(void *user, uint32_t id, const dkv_reply *reply) {
    dkv_ledgers *l = user;
    reader *r = l->readers;
    while (r < l->readers + READERS && r->call != id) r++;
    if (!id) l->end_err = reply->err;
    if (!id || r == l->readers + READERS) return;
    view *v = &r->view;
    const dkv_page *page = reply->page;
    r->call = 0;
    r->next_ns = dkv_world_now(l->world);
    if (reply->err || page->snapshot.len > sizeof r->handle) {
        v->n_failed++;
    } else if (!v->taken_ns) {
        r->handle_len = page->snapshot.len;
        memcpy(r->handle, page->snapshot.data, r->handle_len);
        v->taken_ns = r->next_ns;
        v->n_failed = 0;
        v->lists = !below(l, 2);
        if (r != l->readers) r->next_ns += (int64_t)below(l, KEEP_NS);
    } else {
        note_page(v, page);
    }
}

/* A node answers at once, and with an error unless it had the snapshot. */
static void end_at(dkv_ledgers *l, const reader *r, uint16_t node) {
    dkv_snapshot_request end = {.action = DKV_SNAPSHOT_END, .handle = {r->handle, r->handle_len}};
    const dkv_node *running = dkv_world_node(l->world, node);
    bool is_stale =
        running && dkv_node_map(running)->epoch != dkv_le64(r->handle + DKV_HANDLE_EPOCH);
    l->end_err = DKV_ERR_UNAVAILABLE;
    dkv_world_snapshot(l->world, node, 0, &end, answered, l);
    if (is_stale && !l->end_err) l->stale_ns = r->view.taken_ns;
}

/* Keeps what was read, for the check. */
static void keep_view(dkv_ledgers *l, view *v) {
    v->ended_ns = dkv_world_now(l->world);
    if (v->is_second && memcmp(v->before, v->balances, sizeof v->before) != 0 && !v->fault) {
        v->fault = "other keys or values when it is read again";
    }
    if (v->n_read < KEYS && v->taken_ns && !v->has_lost) l->unread_ns = v->taken_ns;
    if (v->n_read == KEYS && l->n_views < VIEWS_MAX) l->views[l->n_views++] = *v;
}

/* Ends the snapshot at one node, and begins to read it again. */
static void read_again(dkv_ledgers *l, reader *r) {
    const view first = r->view;
    end_at(l, r, (uint16_t)below(l, dkv_world_machines(l->world)->n_numbers));
    r->view = (view){.of = first.of,
                     .asked_ns = first.asked_ns,
                     .taken_ns = first.taken_ns,
                     .lists = !below(l, 2),
                     .is_second = true,
                     .has_lost = !l->end_err};
    memcpy(r->view.before, first.balances, sizeof first.balances);
}

/* With fewer than three copies, nothing could be read without one witness. */
static void end_view(dkv_ledgers *l, reader *r) {
    view *v = &r->view;
    keep_view(l, v);
    if (v->n_read == KEYS && !v->is_second && dkv_ring_replication(dkv_world_ring(l->world)) >= 3) {
        read_again(l, r);
        return;
    }
    for (uint16_t i = 0; v->taken_ns && i < dkv_world_machines(l->world)->n_numbers; i++) {
        end_at(l, r, i);
    }
    *v = (view){0};
}

/* Only a replica lists a part of the ring. After failures, each one has had its turn. */
static uint16_t choose_node(dkv_ledgers *l, const view *v) {
    const dkv_ring *ring = dkv_world_ring(l->world);
    if (!v->lists) return (uint16_t)below(l, dkv_world_machines(l->world)->n_numbers);
    uint64_t turn = v->n_failed ? v->n_failed : below(l, DKV_REPLICATION_MAX);
    return dkv_ring_replicas(ring, v->next.token)[turn % dkv_ring_replication(ring)];
}

/* `current`: the ledger whose transactions run; NULL: none. */
static void step_reader(dkv_ledgers *l, reader *r, const ledger *current) {
    int64_t now_ns = dkv_world_now(l->world);
    if (now_ns < r->next_ns) return;
    view *v = &r->view;
    v->n_failed += r->call != 0;
    r->call = 0;
    if (v->n_read == KEYS || v->n_failed >= TRIES_MAX) {
        end_view(l, r);
        return;
    }
    dkv_snapshot_request request = {.action = DKV_SNAPSHOT_TAKE, .is_admin = true};
    if (v->taken_ns) {
        const char *key = v->lists ? v->of->prefix : v->of->names[v->n_read];
        request = (dkv_snapshot_request){.action = v->lists ? DKV_SNAPSHOT_LIST : DKV_SNAPSHOT_GET,
                                         .handle = {r->handle, r->handle_len},
                                         .database = l->options.database,
                                         .key = dkv_slice_of(key),
                                         .from = v->next,
                                         .with_values = true};
    } else if (current && l->n_views < VIEWS_MAX) {
        *v = (view){.of = current, .asked_ns = now_ns};
    } else {
        return;
    }
    uint16_t node = choose_node(l, v);
    r->call = ++l->n_calls;
    r->next_ns = now_ns + PATIENCE_NS;
    if (!dkv_world_snapshot(l->world, node, r->call, &request, answered, l)) r->next_ns = now_ns;
}

/* ---- transactions ---- */

#define ADD(commands, ...) add_command(commands, (const char *[]){__VA_ARGS__, NULL})

static int add_command(dkv_buf *commands, const char *const *words) {
    dkv_slice args[5];
    size_t n = 0;
    for (; words[n]; n++) args[n] = dkv_slice_of(words[n]);
    return dkv_commands_add(commands, (dkv_args){args, n});
}

static int add_to_account(const ledger *to, unsigned account, dkv_buf *commands) {
    char number[24];
    snprintf(number, sizeof number, "%" PRIu64, account == BOOK ? to->n : UINT64_C(1) << to->n);
    return account == BOOK ? ADD(commands, "HINCRBY", to->names[account], number, "1")
                           : ADD(commands, "INCRBY", to->names[account], number);
}

/* A stub is deleted only after its creation was confirmed, so the order of the two is known. */
static int add_stub(dkv_ledgers *l, ledger *to, dkv_buf *commands) {
    unsigned stub = to->n / STUB_EACH, step = to->n % STUB_EACH;
    const char *name = to->names[ACCOUNTS + stub];
    if (step == 0) {
        if (!l->options.uses_ttl || below(l, 2)) return ADD(commands, "SET", name, "1");
        char ttl[16];
        to->ttl_ms[stub] = 1 + (uint32_t)below(l, 1500);
        snprintf(ttl, sizeof ttl, "%" PRIu32, to->ttl_ms[stub]);
        return ADD(commands, "SET", name, "1", "PX", ttl);
    }
    const dkv_sim_op *creation = dkv_world_op(l->world, to->ops[to->n - step]);
    if (step != STUB_LIFE || to->ttl_ms[stub] || !is_confirmed_before(creation, INT64_MAX))
        return DKV_OK;
    to->is_deleted[stub] = true;
    return ADD(commands, "DEL", name);
}

static int add_entry(dkv_ledgers *l, ledger *to, dkv_buf *commands) {
    bool has_book = dkv_world_op(l->world, to->book_opened)->answered_ns >= 0;
    unsigned n = has_book ? ACCOUNTS : BOOK; /* a get must not meet a hash */
    unsigned first = (unsigned)below(l, n);
    unsigned second = (first + 1 + (unsigned)below(l, n - 1)) % n;
    to->accounts[to->n] = (uint8_t)(1u << first | 1u << second);
    int err = add_to_account(to, first, commands);
    if (!err) err = add_to_account(to, second, commands);
    return err ? err : add_stub(l, to, commands);
}

/* The other checks know a key from a request for it alone, so gets come first. */
static int submit(dkv_ledgers *l, ledger *to, unsigned client) {
    bool opens = to->n_opened < KEYS;
    unsigned key = opens ? to->n_opened++ : 0;
    dkv_buf commands = {0};
    uint64_t number = 0;
    int err = opens ? DKV_OK : add_entry(l, to, &commands);
    dkv_request request = {.op = opens ? DKV_OP_GET : DKV_OP_TRANSACTION,
                           .level = DKV_LEVEL_QUORUM,
                           .awaits_all = !opens && client % 2,
                           .database = l->options.database,
                           .key = dkv_slice_of(to->names[key]),
                           .commands = dkv_buf_slice(&commands)};
    if (!l->options.is_safe) request.timeout_ms = 1000 + (uint32_t)below(l, 4000);
    if (!err)
        err = dkv_world_submit(l->world, FIRST_CLIENT + client, DKV_SIM_ANY, &request, &number);
    if (!err && !opens) to->ops[to->n++] = number;
    if (key == BOOK) to->book_opened = number;
    l->busy[client] = number + 1;
    dkv_buf_free(&commands);
    return err;
}

bool dkv_has_snapshots(const dkv_world *world) {
    DKV_EACH_MEMBER(m, dkv_world_map(world)) {
        const dkv_node *node = dkv_world_node(world, m);
        if (node && !dkv_has(dkv_node_feature_level(node), DKV_FEATURE_SNAPSHOTS)) return false;
    }
    return true;
}

/* The ledgers begin at even intervals. NULL: none is in use. */
static ledger *choose_ledger(dkv_ledgers *l) {
    if (l->n && l->all[l->n - 1].n < ENTRIES) return &l->all[l->n - 1];
    if (l->n == LEDGERS || dkv_world_now(l->world) < l->options.length_ns / LEDGERS * l->n)
        return NULL;
    ledger *next = &l->all[l->n++];
    snprintf(next->prefix, sizeof next->prefix, DKV_BANK_PREFIX "-l%c", (int)('0' + l->n));
    for (unsigned k = 0; k < KEYS; k++) {
        snprintf(next->names[k], sizeof next->names[k], "%s%c", next->prefix, (int)('a' + k));
    }
    return next;
}

int dkv_ledgers_step(dkv_ledgers *l, bool begins) {
    if (!l) return DKV_OK;
    ledger *current = begins && dkv_has_snapshots(l->world) ? choose_ledger(l) : NULL;
    int err = DKV_OK;
    for (unsigned i = 0; current && current->n < ENTRIES && !err && i < CLIENTS; i++) {
        bool is_busy = l->busy[i] && dkv_world_op(l->world, l->busy[i] - 1)->answered_ns < 0;
        if (!is_busy && !below(l, 4)) err = submit(l, current, i);
    }
    for (unsigned i = READERS; i-- > 0;) {
        step_reader(l, &l->readers[i], current && current->n ? current : NULL);
    }
    return err;
}

/* ---- the check ---- */

/* The mask of the accounts that have transaction i. */
static unsigned accounts_with(const view *v, unsigned i) {
    unsigned found = 0;
    for (unsigned k = 0; k < ACCOUNTS; k++) found |= ((uint64_t)v->balances[k] >> i & 1u) << k;
    return found;
}

/* What is wrong with transaction i in this view; NULL: nothing. */
static const char *fault_of(const dkv_ledgers *l, const view *v, unsigned i) {
    unsigned found = accounts_with(v, i);
    if (i >= v->of->n) return found ? "a change that nobody has made" : NULL;
    const dkv_sim_op *op = dkv_world_op(l->world, v->of->ops[i]);
    bool was_confirmed = is_confirmed_before(op, v->asked_ns);
    if (!found) return was_confirmed ? "nothing of a transaction that was confirmed before" : NULL;
    if (found != v->of->accounts[i]) return "a part of a transaction";
    return op->invoked_ns > v->taken_ns ? "a transaction that began later" : NULL;
}

/* The same for the stub that transaction i creates. It lives as long as the value of a put. */
static const char *fault_of_stub(const dkv_ledgers *l, const dkv_check *check, const view *v,
                                 unsigned i) {
    unsigned stub = i / STUB_EACH;
    bool is_present = v->present >> (ACCOUNTS + stub) & 1;
    if (!accounts_with(v, i)) return is_present ? "a key without its transaction" : NULL;
    if (v->of->is_deleted[stub] && accounts_with(v, i + STUB_LIFE))
        return is_present ? "a key that one of its transactions has deleted" : NULL;
    dkv_sim_op put = *dkv_world_op(l->world, v->of->ops[i]);
    put.request.op = DKV_OP_PUT;
    put.request.ttl_ms = v->of->ttl_ms[stub];
    dkv_lifetime life = dkv_check_lifetime(check, l->world, &put);
    if (is_present) return v->asked_ns > life.gone_ns ? "a key that had expired" : NULL;
    return v->taken_ns < life.sure_ns ? "lost a key that one of its transactions has made" : NULL;
}

static bool is_excused(const dkv_ledgers *l, const dkv_check *check, const view *v) {
    for (unsigned k = 0; k < KEYS; k++) {
        if (dkv_check_kept_until(check, l->world, l->options.database, v->of->names[k]) <
            v->ended_ns)
            return true;
    }
    return false;
}

bool dkv_ledgers_check(dkv_ledgers *l, const dkv_check *check, dkv_violation *out) {
    if (l && l->unread_ns && check->options.is_calm) {
        return dkv_check_fail(out, DKV_RULE_WRONG_SNAPSHOT, NONE, NONE,
                              "the snapshot of %" PRId64 " ms could not be read, without any fault",
                              (int64_t)(l->unread_ns / MS));
    }
    if (l && l->stale_ns) {
        return dkv_check_fail(out, DKV_RULE_KEEPS_SNAPSHOT, NONE, NONE,
                              "a node has kept the snapshot of %" PRId64 " ms with a new map",
                              (int64_t)(l->stale_ns / MS));
    }
    for (unsigned at = 0; l && at < l->n_views; at++) {
        const view *v = &l->views[at];
        if (is_excused(l, check, v)) continue;
        l->n_checked += !v->is_second;
        for (unsigned i = 0; i < 64; i++) {
            const char *fault = v->fault ? v->fault : fault_of(l, v, i);
            if (!fault && i < ENTRIES && i % STUB_EACH == 0) fault = fault_of_stub(l, check, v, i);
            if (!fault) continue;
            return dkv_check_fail(out, DKV_RULE_WRONG_SNAPSHOT, i < v->of->n ? v->of->ops[i] : NONE,
                                  NONE, "the snapshot of %" PRId64 " ms has %s",
                                  (int64_t)(v->taken_ns / MS), fault);
        }
    }
    return true;
}

uint64_t dkv_ledgers_checked(const dkv_ledgers *l) {
    return l ? l->n_checked : 0;
}

dkv_ledgers *dkv_ledgers_new(dkv_world *world, const dkv_bank_options *options) {
    dkv_ledgers *l = calloc(1, sizeof *l);
    if (!l) return NULL;
    l->world = world;
    l->options = *options;
    l->rand.state = options->seed ^ SALT;
    return l;
}

void dkv_ledgers_del(dkv_ledgers *l) {
    free(l);
}

#include "campaign/ledgers.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "campaign/check_state.h"

#define MS 1000000LL
#define SALT 0x1ED6
#define FIRST_CLIENT 5100000u
#define CLIENTS 3u
#define LEDGERS 6u
#define ACCOUNTS 4u
#define ENTRIES 48u /* transactions of a ledger */
#define VIEWS_MAX 200u
#define TRIES_MAX 6u            /* requests of one snapshot that may fail */
#define PATIENCE_NS (3000 * MS) /* then a request counts as failed */

typedef struct ledger {
    char names[ACCOUNTS][32];
    unsigned n_opened, n;
    uint64_t ops[ENTRIES];
    uint8_t accounts[ENTRIES]; /* masks */
} ledger;

/* What a snapshot has shown. */
typedef struct view {
    const ledger *of;
    int64_t asked_ns, taken_ns, ended_ns; /* taken_ns is 0 until then */
    unsigned n_read, n_failed;
    int64_t balances[ACCOUNTS];
} view;

struct dkv_ledgers {
    dkv_world *world;
    dkv_bank_options options;
    dkv_rand rand;
    ledger all[LEDGERS];
    unsigned n;
    uint64_t busy[CLIENTS]; /* 1 + the operation in flight; 0: none */
    view views[VIEWS_MAX];  /* the one after the last is being read, if it has a ledger */
    unsigned n_views, n_checked;
    uint8_t handle[64];
    size_t handle_len;
    uint32_t call;   /* the id of the latest request ... */
    bool is_calling; /* ... which is not answered yet */
    int64_t next_ns; /* for the next request, or to give this one up */
};

static uint64_t below(dkv_ledgers *l, uint64_t bound) {
    return dkv_rand_below(&l->rand, bound);
}

/* ---- snapshots ---- */

static void answered(void *user, uint32_t id, const dkv_reply *reply) {
    dkv_ledgers *l = user;
    if (id != l->call || !l->is_calling) return;
    view *v = &l->views[l->n_views];
    const dkv_page *page = reply->page;
    l->is_calling = false;
    l->next_ns = dkv_world_now(l->world);
    if (reply->err || page->snapshot.len > sizeof l->handle) {
        v->n_failed++;
    } else if (!v->taken_ns) {
        l->handle_len = page->snapshot.len;
        memcpy(l->handle, page->snapshot.data, l->handle_len);
        v->taken_ns = l->next_ns;
        if (!below(l, 4)) l->next_ns += (int64_t)below(l, 500 * MS);
    } else {
        int64_t *balance = &v->balances[v->n_read++];
        if (page->n && !dkv_slice_is_number(page->records->value, balance)) *balance = -1;
    }
}

static void end_view(dkv_ledgers *l, view *v) {
    dkv_snapshot_request end = {.action = DKV_SNAPSHOT_END, .handle = {l->handle, l->handle_len}};
    for (uint16_t i = 0; v->taken_ns && i < dkv_world_machines(l->world)->n_numbers; i++) {
        dkv_world_snapshot(l->world, i, 0, &end, answered, l);
    }
    v->ended_ns = dkv_world_now(l->world);
    if (v->n_read == ACCOUNTS) {
        l->n_views++;
    } else {
        *v = (view){0};
    }
}

/* `current`: the ledger whose transactions run; NULL: none. */
static void step_reader(dkv_ledgers *l, const ledger *current) {
    int64_t now_ns = dkv_world_now(l->world);
    if (l->n_views == VIEWS_MAX || now_ns < l->next_ns) return;
    view *v = &l->views[l->n_views];
    v->n_failed += l->is_calling;
    l->is_calling = false;
    if (v->n_read == ACCOUNTS || v->n_failed >= TRIES_MAX) {
        end_view(l, v);
        return;
    }
    dkv_snapshot_request request = {.action = DKV_SNAPSHOT_TAKE, .is_admin = true};
    if (v->taken_ns) {
        request = (dkv_snapshot_request){.action = DKV_SNAPSHOT_GET,
                                         .handle = {l->handle, l->handle_len},
                                         .database = l->options.database,
                                         .key = dkv_slice_of(v->of->names[v->n_read]),
                                         .with_values = true};
    } else if (current) {
        *v = (view){.of = current, .asked_ns = now_ns};
    } else {
        return;
    }
    uint16_t node = (uint16_t)below(l, dkv_world_machines(l->world)->n_numbers);
    l->is_calling = true;
    l->next_ns = now_ns + PATIENCE_NS;
    if (!dkv_world_snapshot(l->world, node, ++l->call, &request, answered, l)) l->next_ns = now_ns;
}

/* ---- transactions ---- */

static int add_entry(dkv_ledgers *l, ledger *to, dkv_buf *commands) {
    char amount[24];
    unsigned first = (unsigned)below(l, ACCOUNTS);
    unsigned second = (first + 1 + (unsigned)below(l, ACCOUNTS - 1)) % ACCOUNTS;
    snprintf(amount, sizeof amount, "%" PRIu64, UINT64_C(1) << to->n);
    to->accounts[to->n] = (uint8_t)(1u << first | 1u << second);
    dkv_slice args[] = {dkv_slice_of("INCRBY"), dkv_slice_of(to->names[first]),
                        dkv_slice_of(amount)};
    int err = dkv_commands_add(commands, (dkv_args){args, 3});
    args[1] = dkv_slice_of(to->names[second]);
    return err ? err : dkv_commands_add(commands, (dkv_args){args, 3});
}

/* The other checks know an account from a request for it alone, so gets come first. */
static int submit(dkv_ledgers *l, ledger *to, unsigned client) {
    bool opens = to->n_opened < ACCOUNTS;
    dkv_buf commands = {0};
    uint64_t number = 0;
    int err = opens ? DKV_OK : add_entry(l, to, &commands);
    dkv_request request = {.op = opens ? DKV_OP_GET : DKV_OP_TRANSACTION,
                           .level = DKV_LEVEL_QUORUM,
                           .database = l->options.database,
                           .key = dkv_slice_of(to->names[opens ? to->n_opened++ : 0]),
                           .commands = dkv_buf_slice(&commands)};
    if (!l->options.is_safe) request.timeout_ms = 1000 + (uint32_t)below(l, 4000);
    if (!err)
        err = dkv_world_submit(l->world, FIRST_CLIENT + client, DKV_SIM_ANY, &request, &number);
    if (!err && !opens) to->ops[to->n++] = number;
    l->busy[client] = number + 1;
    dkv_buf_free(&commands);
    return err;
}

static bool has_snapshots(const dkv_world *world) {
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
    for (unsigned k = 0; k < ACCOUNTS; k++) {
        snprintf(next->names[k], sizeof next->names[k], DKV_BANK_PREFIX "%c%u", 'a' + k, l->n);
    }
    return next;
}

int dkv_ledgers_step(dkv_ledgers *l, bool begins) {
    if (!l) return DKV_OK;
    ledger *current = begins && has_snapshots(l->world) ? choose_ledger(l) : NULL;
    int err = DKV_OK;
    for (unsigned i = 0; current && current->n < ENTRIES && !err && i < CLIENTS; i++) {
        bool is_busy = l->busy[i] && dkv_world_op(l->world, l->busy[i] - 1)->answered_ns < 0;
        if (!is_busy && !below(l, 4)) err = submit(l, current, i);
    }
    step_reader(l, current && current->n ? current : NULL);
    return err;
}

/* ---- the check ---- */

/* What is wrong with transaction i in this view; NULL: nothing. */
static const char *fault_of(const dkv_ledgers *l, const view *v, unsigned i) {
    unsigned found = 0;
    for (unsigned k = 0; k < ACCOUNTS; k++) found |= ((uint64_t)v->balances[k] >> i & 1u) << k;
    if (i >= v->of->n) return found ? "a change that nobody has made" : NULL;
    const dkv_sim_op *op = dkv_world_op(l->world, v->of->ops[i]);
    bool was_confirmed = op->answered_ns >= 0 && op->answered_ns < v->asked_ns && !op->result.err;
    if (!found) return was_confirmed ? "nothing of a transaction that was confirmed before" : NULL;
    if (found != v->of->accounts[i]) return "a part of a transaction";
    return op->invoked_ns > v->taken_ns ? "a transaction that began later" : NULL;
}

static bool is_excused(const dkv_ledgers *l, const dkv_check *check, const view *v) {
    for (unsigned k = 0; k < ACCOUNTS; k++) {
        if (dkv_check_kept_until(check, l->world, l->options.database, v->of->names[k]) <
            v->ended_ns)
            return true;
    }
    return false;
}

bool dkv_ledgers_check(dkv_ledgers *l, const dkv_check *check, dkv_violation *out) {
    for (unsigned at = 0; l && at < l->n_views; at++) {
        const view *v = &l->views[at];
        if (is_excused(l, check, v)) continue;
        l->n_checked++;
        for (unsigned i = 0; i < 64; i++) {
            const char *fault = fault_of(l, v, i);
            if (!fault) continue;
            return dkv_check_fail(out, DKV_RULE_NOT_SERIAL, i < v->of->n ? v->of->ops[i] : NONE,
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

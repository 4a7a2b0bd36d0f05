#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "campaign/workloads/bank_state.h"
#include "model/transaction.h"

#define MS 1000000LL
#define SALT 0xBA2C
#define FIRST_CLIENT 5000000u
#define DOUBTS_MAX 4u    /* a branch is replaced when it has so many */
#define ATTEMPTS_MAX 20u /* of a transaction that must succeed */

static uint64_t below(dkv_bank *b, uint64_t bound) {
    return dkv_rand_below(&b->rand, bound);
}

dkv_bank *dkv_bank_new(dkv_world *world, const dkv_bank_options *options) {
    dkv_bank *b = calloc(1, sizeof *b);
    if (!b) return NULL;
    b->world = world;
    b->options = *options;
    b->rand.state = options->seed ^ SALT;
    b->victim = -1;
    return b;
}

void dkv_bank_del(dkv_bank *b) {
    free(b);
}

/* ---- requests ---- */

static dkv_slice text_of(int64_t number, char text[24]) {
    snprintf(text, 24, "%" PRId64, number);
    return dkv_slice_of(text);
}

static int add_command(dkv_buf *list, const char *name, const char *key, const int64_t *number) {
    char text[24];
    dkv_slice args[] = {dkv_slice_of(name), dkv_slice_of(key), text_of(number ? *number : 0, text)};
    return dkv_commands_add(list, (dkv_args){args, number ? 3 : 2});
}

static int add_commands(const bank_branch *branch, const bank_entry *e, dkv_buf *list) {
    int err = DKV_OK;
    for (unsigned k = 0; !err && k < BANK_ACCOUNTS; k++) {
        if (e->reads[k]) err = add_command(list, "GET", branch->names[k], NULL);
    }
    for (unsigned k = 0; !err && k < BANK_ACCOUNTS; k++) {
        const dkv_serial_part *part = &e->parts[k];
        bool deletes = part->operand == DKV_LINEAR_ABSENT;
        const char *name = part->action == DKV_SERIAL_ADD ? "INCRBY" : deletes ? "DEL" : "SET";
        if (part->action)
            err = add_command(list, name, branch->names[k], deletes ? NULL : &part->operand);
    }
    return err;
}

static int add_conditions(const dkv_bank *b, const bank_branch *branch, const bank_entry *e,
                          dkv_buf *list) {
    int err = DKV_OK;
    for (unsigned k = 0; !err && k < BANK_ACCOUNTS; k++) {
        char text[24];
        if (!e->parts[k].finds) continue;
        dkv_expectation condition = {DKV_EXPECT_VALUE, b->options.database,
                                     dkv_slice_of(branch->names[k]),
                                     text_of(e->parts[k].found, text), e->watch};
        if (e->parts[k].found == DKV_LINEAR_ABSENT) condition.kind = DKV_EXPECT_ABSENT;
        if (e->watches) condition.kind = DKV_EXPECT_WATCH;
        err = dkv_conditions_add(list, &condition);
    }
    return err;
}

static int submit(dkv_bank *b, unsigned client, bank_entry *e, dkv_request request) {
    uint16_t n_nodes = dkv_world_machines(b->world)->n_numbers;
    int via = below(b, 2) ? DKV_SIM_ANY : (int)below(b, n_nodes);
    request.database = b->options.database;
    if (!request.level) request.level = below(b, 8) ? DKV_LEVEL_QUORUM : DKV_LEVEL_ALL;
    if (!b->options.is_safe) request.timeout_ms = 1000 + (uint32_t)below(b, 4000);
    if (b->options.is_safe && via != DKV_SIM_ANY) request.local.wait_ms = DKV_TIMEOUT_DEFAULT_MS;
    return dkv_world_submit(b->world, FIRST_CLIENT + client, via, &request, &e->number);
}

static int submit_transaction(dkv_bank *b, unsigned client, const bank_branch *branch,
                              bank_entry *e) {
    char id[24];
    dkv_buf commands = {0}, conditions = {0};
    int err = add_commands(branch, e, &commands);
    if (!err) err = add_conditions(b, branch, e, &conditions);
    dkv_request request = {.op = DKV_OP_TRANSACTION,
                           .key = dkv_slice_of(branch->names[0]), /* for reports */
                           .commands = dkv_buf_slice(&commands),
                           .conditions = dkv_buf_slice(&conditions),
                           .conflicts = b->clients[client].conflicts,
                           .wants_previous = true,
                           .awaits_all = below(b, 2) == 0};
    if (e->id) request.transaction_id = text_of(e->id, id);
    if (!err) err = submit(b, client, e, request);
    dkv_buf_free(&commands);
    dkv_buf_free(&conditions);
    if (!err && b->options.kills && b->victim < 0 && below(b, 30) == 0) {
        b->victim = dkv_world_op(b->world, e->number)->targets[0];
        b->kills_ns = dkv_world_now(b->world) + (int64_t)below(b, below(b, 4) ? 8 * MS : 200 * MS);
    }
    return err;
}

/* ---- choosing ---- */

static void set(dkv_serial_part *part, int64_t value) {
    part->action = DKV_SERIAL_SET;
    part->operand = value;
    part->lifetime = DKV_FOREVER;
}

static void expect(dkv_serial_part *part, int64_t value) {
    part->finds = true;
    part->found = value;
}

static int64_t balance(int64_t value) {
    return value == DKV_LINEAR_ABSENT ? 0 : value;
}

static void choose_transaction(dkv_bank *b, bank_client *c, bank_entry *e) {
    unsigned from = c->is_watching ? c->watched : (unsigned)below(b, BANK_ACCOUNTS);
    unsigned to = (from + 1 + (unsigned)below(b, 2)) % BANK_ACCOUNTS, third = 3 - from - to;
    int64_t amount = 1 + (int64_t)below(b, 100000);
    uint64_t dice = c->conflicts ? 5 : below(b, 12);
    if (dice < 3 && !c->is_watching) { /* an audit */
        for (unsigned k = 0; k < BANK_ACCOUNTS; k++) e->reads[k] = true;
        return;
    }
    if (below(b, 3) == 0) e->id = ++b->n_ids;
    if (c->is_watching || dice >= 8) {
        e->parts[from] = (dkv_serial_part){.action = DKV_SERIAL_ADD, .operand = -amount};
        e->parts[to] = (dkv_serial_part){.action = DKV_SERIAL_ADD, .operand = amount};
        e->reads[third] = below(b, 3) == 0;
        e->watches = c->is_watching;
        e->watch = c->watch;
        if (e->watches) expect(&e->parts[from], c->known[from]);
    } else if (dice < 5) { /* it reads what it does not write, which invites write skew */
        e->reads[from] = e->reads[third] = true;
        set(&e->parts[to], amount * 1000000);
    } else { /* as client.transaction does; sometimes it closes an account */
        expect(&e->parts[from], c->known[from]);
        expect(&e->parts[to], c->known[to]);
        bool closes = below(b, 4) == 0;
        if (closes) amount = balance(c->known[from]);
        set(&e->parts[from], closes ? DKV_LINEAR_ABSENT : balance(c->known[from]) - amount);
        set(&e->parts[to], balance(c->known[to]) + amount);
    }
}

static int submit_single(dkv_bank *b, unsigned client, bank_entry *e, unsigned k, dkv_op op) {
    char text[24];
    dkv_buf list = {0};
    const char *name = b->clients[client].branch->names[k];
    dkv_request request = {.op = op, .key = dkv_slice_of(name)};
    int64_t number = 1 + (int64_t)below(b, 100000);
    int err = op == DKV_OP_QUERY ? add_command(&list, "GET", name, NULL) : DKV_OK;
    request.commands = dkv_buf_slice(&list);
    e->reads[k] = !dkv_op_writes(op);
    if (op == DKV_OP_DELETE) set(&e->parts[k], DKV_LINEAR_ABSENT);
    if (op == DKV_OP_INCREMENT) {
        e->parts[k] = (dkv_serial_part){.action = DKV_SERIAL_ADD, .operand = request.by = number};
    } else if (op == DKV_OP_PUT) {
        set(&e->parts[k], number * 1000000);
        request.value = text_of(number * 1000000, text);
        if (below(b, 3)) request.level = DKV_LEVEL_ALL; /* relays do not wait for locks */
        if (b->options.uses_ttl && below(b, 2)) request.ttl_ms = below(b, 2) ? 30 : 500;
    }
    if (!err) err = submit(b, client, e, request);
    dkv_buf_free(&list);
    return err;
}

/* The branch that is in use; NULL if all are used up. */
static bank_branch *choose_branch(dkv_bank *b) {
    bank_branch *branch = b->n_branches ? &b->branches[b->n_branches - 1] : NULL;
    if (branch && branch->n < BANK_OPS_MAX && branch->n_doubts < DOUBTS_MAX) return branch;
    if (b->n_branches == BANK_BRANCHES_MAX) return NULL;
    branch = &b->branches[b->n_branches++];
    for (unsigned k = 0; k < BANK_ACCOUNTS; k++) {
        snprintf(branch->names[k], sizeof branch->names[k], DKV_BANK_PREFIX "%u%c", b->n_branches,
                 'a' + k);
    }
    return branch;
}

static int begin(dkv_bank *b, unsigned client) {
    static const dkv_op singles[] = {DKV_OP_GET, DKV_OP_GET, DKV_OP_QUERY, DKV_OP_INCREMENT,
                                     DKV_OP_PUT, DKV_OP_PUT, DKV_OP_PUT,   DKV_OP_DELETE};
    bank_client *c = &b->clients[client];
    bool repeats = c->repeats && c->branch->n < BANK_ROOM - 2;
    bank_branch *branch = repeats ? c->branch : choose_branch(b);
    if (!branch) return DKV_OK;
    if (branch != c->branch) {
        *c = (bank_client){.branch = branch};
        for (unsigned k = 0; k < BANK_ACCOUNTS; k++) c->known[k] = DKV_LINEAR_ABSENT;
    }
    unsigned place = branch->n++;
    bank_entry *e = c->entry = &branch->entries[place];
    if (repeats) *e = *c->repeats;
    c->repeats = NULL;
    /* The other checks know an account from a request for it alone. */
    if (place < BANK_ACCOUNTS) {
        bool opens = !b->options.is_safe && below(b, 4);
        return submit_single(b, client, e, place, opens ? DKV_OP_PUT : DKV_OP_GET);
    }
    if (!repeats && !c->is_watching && below(b, 5) < 2) {
        c->watched = (unsigned)below(b, BANK_ACCOUNTS);
        return submit_single(b, client, e, c->watched,
                             singles[below(b, b->options.is_safe ? 4 : 8)]);
    }
    if (!repeats) choose_transaction(b, c, e);
    return submit_transaction(b, client, branch, e);
}

/* ---- answers ---- */

static void end(dkv_bank *b, bank_client *c, const dkv_sim_op *op) {
    dkv_serial_part parts[BANK_ACCOUNTS] = {0};
    int err = op->result.err;
    bool is_unknown = op->result.outcome == DKV_OUTCOME_UNKNOWN;
    if (!err || err == DKV_ERR_NOT_FOUND) {
        memcpy(parts, c->entry->parts, sizeof parts);
        dkv_bank_note_answer(c->entry, op, parts);
    } else if (err == DKV_ERR_CONDITION) {
        dkv_bank_note_values(c->entry, op, parts);
    }
    for (unsigned k = 0; k < BANK_ACCOUNTS; k++) {
        if (parts[k].finds) c->known[k] = parts[k].found;
        if (parts[k].has_sum) c->known[k] = parts[k].sum;
        if (parts[k].action == DKV_SERIAL_SET) c->known[k] = parts[k].operand;
    }
    c->branch->n_doubts += is_unknown;
    c->conflicts = err == DKV_ERR_CONDITION ? c->conflicts + 1 : 0;
    c->is_watching = op->request.op == DKV_OP_QUERY && !err;
    c->watch = op->result.watch;
    if (c->entry->id && (is_unknown || below(b, 4) == 0)) c->repeats = c->entry;
    c->entry = NULL;
    uint64_t mean_ns =
        (uint64_t)b->options.length_ns * BANK_CLIENTS / (BANK_BRANCHES_MAX * BANK_OPS_MAX);
    bool hurries = c->conflicts || c->is_watching || below(b, 5);
    c->next_ns = dkv_world_now(b->world) + (int64_t)below(b, hurries ? 2 * MS : 10 * mean_ns);
}

/* Faults can leave a new cluster at level 1 (node/features.c, rules 3 and 5). */
static bool has_transactions(const dkv_world *world) {
    DKV_EACH_MEMBER(m, dkv_world_map(world)) {
        const dkv_node *node = dkv_world_node(world, m);
        if (node && dkv_node_feature_level(node) < 2) return false;
    }
    return true;
}

int dkv_bank_step(dkv_bank *b, bool begins) {
    if (!b) return DKV_OK;
    int64_t now = dkv_world_now(b->world);
    int err = DKV_OK;
    if (b->victim >= 0 && now >= b->kills_ns) {
        if (begins) dkv_world_kill(b->world, (uint16_t)b->victim);
        b->victim = -1;
    }
    begins = begins && has_transactions(b->world);
    for (unsigned i = 0; !err && i < BANK_CLIENTS; i++) {
        bank_client *c = &b->clients[i];
        const dkv_sim_op *op = c->entry ? dkv_world_op(b->world, c->entry->number) : NULL;
        if (op && op->answered_ns >= 0) end(b, c, op);
        if (begins && !c->entry && now >= c->next_ns) err = begin(b, i);
    }
    return err;
}

/* ---- after the faults ---- */

static int perform(dkv_bank *b, const bank_branch *branch, bank_entry *e) {
    b->options.kills = false;
    int err = submit_transaction(b, 0, branch, e);
    return err ? err : dkv_world_run_until_done(b->world, e->number);
}

int dkv_bank_audit(dkv_bank *b) {
    int err = DKV_OK;
    if (!b || !has_transactions(b->world)) return DKV_OK;
    for (bank_branch *branch = b->branches; !err && branch < b->branches + b->n_branches;
         branch++) {
        if (branch->n < BANK_ACCOUNTS) continue;
        bank_entry *e = &branch->entries[branch->n++];
        *e = (bank_entry){.reads = {true, true, true}};
        err = perform(b, branch, e);
    }
    return err;
}

int dkv_bank_check_serving(dkv_bank *b, bool *good, dkv_violation *out) {
    if (!b || b->branches->n < BANK_ACCOUNTS || !has_transactions(b->world)) return DKV_OK;
    bank_entry e = {.reads[0] = true};
    set(&e.parts[1], 1);
    set(&e.parts[2], 1);
    for (unsigned left = ATTEMPTS_MAX;; left--) {
        int err = perform(b, b->branches, &e);
        if (err) return err;
        const dkv_sim_result *result = &dkv_world_op(b->world, e.number)->result;
        if (result->err && !left) {
            *good = dkv_check_fail(out, DKV_RULE_UNAVAILABLE, e.number, DKV_CHECK_NO_OP, "%s: %s",
                                   dkv_err_name(result->err), result->detail);
        }
        bool ends = !result->err || !left;
        err = dkv_world_run_for(b->world, 500 * MS); /* for the unlocks, too */
        if (err || ends) return err;
    }
}

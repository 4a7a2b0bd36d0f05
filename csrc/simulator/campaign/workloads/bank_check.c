/* Checks the histories of the branches of bank.h with the search of serial.h, and what transactions
 * leave in the stores. */
#include "base/err.h"
#include "campaign/checks/check_state.h"
#include "campaign/checks/failures.h"
#include "campaign/workloads/bank_state.h"
#include "coordinator/edit/steps.h"
#include "model/settings.h"

#define PROMPT_NS (900 * 1000000LL) /* less than it takes until an attempt is resolved */

/* ---- answers ---- */

static int64_t take_number(dkv_slice *answers) {
    return answers->len ? bank_number_of(dkv_answers_next(answers)) : DKV_LINEAR_ABSENT + 1;
}

void dkv_bank_note_answer(const bank_entry *e, const dkv_sim_op *op, dkv_serial_part *parts) {
    dkv_slice list = op->result.value;
    bool has_answers = dkv_op_has_answers(op->request.op);
    dkv_answer got = {.kind = op->result.err ? DKV_ANSWER_NIL : DKV_ANSWER_BYTES, .bytes = list};
    for (unsigned k = 0; k < BANK_ACCOUNTS; k++) {
        if (!e->reads[k]) continue;
        parts[k].finds = true;
        parts[k].found = has_answers ? take_number(&list) : bank_number_of(got);
    }
    for (unsigned k = 0; k < BANK_ACCOUNTS; k++) {
        if (!e->parts[k].action) continue;
        parts[k].sum = has_answers ? take_number(&list) : op->result.number;
        parts[k].has_sum = e->parts[k].action == DKV_SERIAL_ADD;
    }
}

bool dkv_bank_note_values(const bank_entry *e, const dkv_sim_op *op, dkv_serial_part *parts) {
    dkv_slice list = op->result.value;
    for (unsigned k = 0; op->result.value.len && k < BANK_ACCOUNTS; k++) {
        if (e->parts[k].finds)
            parts[k] = (dkv_serial_part){.finds = true, .found = take_number(&list)};
    }
    return op->result.value.len > 0;
}

/* ---- losses ---- */

/* Until when most replicas have kept each account, and the decisions and receipts of the branch. */
static int64_t kept_until(const dkv_bank *b, const dkv_check *check, const bank_branch *branch) {
    int64_t kept_ns = INT64_MAX;
    for (unsigned k = 0; k < BANK_ACCOUNTS; k++) {
        int64_t ns = dkv_check_kept_until(check, b->world, b->options.database, branch->names[k]);
        if (ns < kept_ns) kept_ns = ns;
    }
    return kept_ns;
}

/* ---- histories ---- */

typedef struct history {
    const dkv_check *check;
    const dkv_world *world;
    const bank_branch *branch;
    int64_t kept_ns; /* a later answer counts as none */
    size_t n;
    dkv_serial_op ops[2 * BANK_ROOM];
} history;

static const dkv_sim_op *op_of(const history *h, const bank_entry *e) {
    return dkv_world_op(h->world, e->number);
}

static bool is_known(const history *h, const dkv_sim_op *op) {
    return op->answered_ns <= h->kept_ns && op->result.outcome != DKV_OUTCOME_UNKNOWN;
}

static dkv_serial_op *add(history *h, const dkv_sim_op *op, const bank_entry *e) {
    dkv_serial_op *to = &h->ops[h->n++];
    *to = (dkv_serial_op){.from_ns = op->invoked_ns, .upto_ns = op->answered_ns};
    if (e) memcpy(to->parts, e->parts, sizeof to->parts);
    return to;
}

/* A watch may fail although the value is the same; conflicts.c checks its reason. */
static void add_conflict(history *h, const bank_entry *e) {
    const dkv_sim_op *op = op_of(h, e);
    if (!e->watches) add(h, op, e)->has_failed = true;
    h->n -= !dkv_bank_note_values(e, op, add(h, op, NULL)->parts);
}

/* All requests with the id of `first` are one operation, which begins with the first one that may
 * have had an effect, and ends with the first answer. */
static bool add_effect(history *h, const bank_entry *first, dkv_violation *out) {
    const bank_entry *end = h->branch->entries + h->branch->n, *answered = NULL;
    const dkv_sim_op *begun = NULL;
    for (const bank_entry *e = first; e < end && (e == first || first->id); e++) {
        const dkv_sim_op *op = op_of(h, e);
        if (e->id != first->id || op->invoked_ns > h->kept_ns) continue;
        bool succeeds = is_known(h, op) && (!op->result.err || op->result.err == DKV_ERR_NOT_FOUND);
        if (!begun && (succeeds || !is_known(h, op))) begun = op;
        bool is_same = succeeds && op->result.is_repeated && answered &&
                       dkv_slice_eq(op->result.value, op_of(h, answered)->result.value);
        bool has_run = succeeds || (is_known(h, op) && op->result.err == DKV_ERR_CONDITION);
        if (answered && has_run && !is_same && !dkv_check_was_misled(h->check)) {
            return dkv_check_fail(out, DKV_RULE_REPEATED_WRITE, e->number, answered->number,
                                  "the same id has not got the answers of its first transaction");
        }
        if (succeeds && !answered) answered = e;
    }
    if (!begun) return true;
    dkv_serial_op *to = add(h, begun, first);
    to->is_optional = !answered;
    to->upto_ns = answered ? op_of(h, answered)->answered_ns : INT64_MAX;
    if (answered) dkv_bank_note_answer(answered, op_of(h, answered), to->parts);
    bool writes = false;
    for (unsigned k = 0; k < BANK_ACCOUNTS; k++) {
        to->parts[k].lifetime = dkv_check_lifetime(h->check, h->world, begun);
        writes |= to->parts[k].action != DKV_SERIAL_KEEP;
    }
    h->n -= !answered && !writes;
    return true;
}

static bool is_first_with_id(const bank_branch *branch, const bank_entry *e) {
    for (const bank_entry *before = branch->entries; e->id && before < e; before++) {
        if (before->id == e->id) return false;
    }
    return true;
}

static bool check_branch(history *h, dkv_violation *out) {
    const bank_branch *branch = h->branch;
    for (const bank_entry *e = branch->entries; e < branch->entries + branch->n; e++) {
        const dkv_sim_op *op = op_of(h, e);
        if (op->result.err == DKV_ERR_CONDITION && is_known(h, op)) add_conflict(h, e);
        if (is_first_with_id(branch, e) && !add_effect(h, e, out)) return false;
        if (h->check->options.is_calm && op->answered_ns - op->invoked_ns > PROMPT_NS) {
            return dkv_check_fail(out, DKV_RULE_HELD_UP, e->number, NONE,
                                  "it has taken %" PRId64 " ms, although nothing has failed",
                                  (op->answered_ns - op->invoked_ns) / 1000000);
        }
    }
    dkv_linear_verdict verdict = dkv_serial_check(h->ops, h->n);
    return verdict == DKV_LINEAR_YES ||
           dkv_check_fail(
               out, DKV_RULE_NOT_SERIAL, branch->entries[0].number, NONE, "%s",
               verdict == DKV_LINEAR_NO
                   ? "no order of the operations on its three accounts explains all answers"
                   : "the search for an order has given up");
}

bool dkv_bank_check(dkv_bank *b, dkv_check *check, dkv_violation *out) {
    if (!b) return true;
    check->of_bank = (dkv_excuses){0};
    for (bank_branch *branch = b->branches; branch < b->branches + b->n_branches; branch++) {
        history h = {check, b->world, branch, .kept_ns = kept_until(b, check, branch)};
        bool is_cut = false;
        for (unsigned i = 0; i < branch->n; i++) {
            const dkv_sim_op *op = op_of(&h, &branch->entries[i]);
            is_cut |= op->answered_ns > h.kept_ns;
        }
        dkv_excused_note(&branch->excused, DKV_EXCUSE_LOST_ACCOUNTS, is_cut);
        dkv_excuses_add(&check->of_bank, branch->excused);
        if (!check_branch(&h, out)) return false;
    }
    return true;
}

/* ---- stores ---- */

typedef struct leftover {
    const dkv_world *world;
    dkv_violation *out;
    bool is_found;
    uint64_t n_commits[DKV_FAILURES_NODES]; /* of heavy attempts, by node */
} leftover;

/* Whether every replica may have lost a record with this version or a later one. `holder` is one of
 * them, also if the clients' ring is outdated. */
static bool have_all_lost(const dkv_world *world, uint16_t holder, uint64_t token,
                          dkv_version version) {
    const dkv_ring *ring = dkv_world_ring(world);
    const uint16_t *replicas = dkv_ring_replicas(ring, token);
    if (dkv_world_lost_at(world, holder, token, version) < 0) return false;
    if (dkv_world_map(world)->replication == 1) return true;
    for (unsigned i = 0; i < dkv_ring_replication(ring); i++) {
        if (dkv_world_lost_at(world, replicas[i], token, version) < 0) return false;
    }
    return true;
}

static void look_at(void *user, uint16_t node, dkv_key_hash hash, const dkv_store_entry *entry,
                    int err, const dkv_record *record) {
    leftover *l = user;
    if (err || l->is_found || entry->kind != DKV_KIND_VALUE) return;
    if (dkv_is_cluster_key(record->database, record->key)) return;
    bool stays = record->database == DKV_DATABASE_RESERVED && !record->expires_ms;
    if (!stays && !dkv_type_is_unfinished(record->type)) return;
    if (!dkv_world_is_member(l->world, node)) return;
    /* Each heavy request whose node has ended may leave one (transaction/heavy.h, rule 5). */
    bool is_heavy = stays && dkv_decision_letter(record) == 'c';
    if (is_heavy && ++l->n_commits[node] <= dkv_world_counts(l->world).cut_heavy) return;
    /* The later version, which has an end, may be gone, while an old disk has kept this one. */
    if (is_heavy && have_all_lost(l->world, node, hash.token, record->version)) return;
    dkv_slice name = stays ? dkv_slice_of("a decision or a receipt") : record->key;
    l->is_found =
        !dkv_check_fail(l->out, DKV_RULE_STAYS_LOCKED, NONE, NONE, "%s keeps %s%.*s",
                        node_id(l->world, node), stays ? "" : "a lock of ", KEY_ARGS(name));
}

bool dkv_bank_check_unlocked(const dkv_bank *b, dkv_violation *out) {
    leftover l = {.world = b ? b->world : NULL, .out = out};
    int err = b ? dkv_world_read_all(b->world, look_at, &l) : DKV_OK;
    if (!err) return !l.is_found;
    return dkv_check_fail(out, DKV_RULE_FALSE_ALARM, NONE, NONE, "%s", dkv_err_name(err));
}

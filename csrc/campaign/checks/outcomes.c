#include "campaign/checks/outcomes.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"
#include "campaign/checks/check_state.h"
#include "coordinator/edit/steps.h"
#include "coordinator/outcome/doubt.h"
#include "coordinator/outcome/patience.h"
#include "model/retry.h"
#include "value/transaction.h"

#define US 1000LL
#define STEPS 50       /* that a request may need, with those of its rivals */
#define SLOW_FACTOR 40 /* see dkv_net_options */
#define HOPS_SHARE 13  /* in sixteenths: what three forwards leave of a timeout */

void dkv_outcomes_init(dkv_outcomes *o, const dkv_world_options *options, bool forbids_errors) {
    const dkv_net_options *net = &options->net;
    bool is_even = !net->slow_ppm && !net->latency.heavy_tail;
    int64_t way_ns = US * net->latency.high_us + US * options->loop_max_us;
    int64_t longest_ns = 2 * way_ns * (is_even ? 1 : SLOW_FACTOR) + US * options->disk_max_us;
    *o = (dkv_outcomes){.is_on = true,
                        .forbids_errors = forbids_errors,
                        .step_ns = 2 * way_ns * (is_even ? 1 : 2) + US * options->disk_max_us,
                        .write_ns = US * options->disk_max_us,
                        .failures.silence_ns = dkv_ns_of_ms(options->timing.silence_ms)};
    o->failures.has_delays = 2 * longest_ns > o->failures.silence_ns;
}

void dkv_outcomes_free(dkv_outcomes *o) {
    free(o->open);
    *o = (dkv_outcomes){0};
}

/* ---- causes ---- */

static uint32_t concerned_nodes(const dkv_world *world, const dkv_sim_op *op) {
    if (op->request.op == DKV_OP_TRANSACTION) return UINT32_MAX;
    uint32_t nodes = 0;
    uint64_t token = dkv_request_hash(&op->request).token, epoch = 0;
    DKV_EACH_MEMBER(m, dkv_world_map(world)) {
        const dkv_node *node = dkv_world_node(world, m);
        if (!node || dkv_node_map(node)->epoch == epoch) continue;
        epoch = dkv_node_map(node)->epoch;
        dkv_replicas replicas;
        dkv_placement_find(dkv_node_placement(node), token, &replicas);
        for (unsigned i = 0; i < replicas.n; i++) nodes |= 1u << replicas.list[i];
    }
    return nodes;
}

/* A write that was given up may still begin later. */
static bool meets_ordinary_write(const dkv_world *world, const op_list *list, int64_t since_ns) {
    for (size_t i = 0; i < list->n; i++) {
        const dkv_sim_op *op = dkv_world_op(world, list->at[i]);
        if (!dkv_op_writes(op->request.op) || dkv_request_is_decided(&op->request)) continue;
        if (dkv_check_is_not_applied(world, list->at[i])) continue;
        int64_t late_ns = op->result.outcome == DKV_OUTCOME_UNKNOWN ? GIVEN_UP_NS : 0;
        if (op->answered_ns < 0 || op->answered_ns + late_ns >= since_ns) return true;
    }
    return false;
}

static bool may_lack_decision(const dkv_world *world, const dkv_sim_op *op) {
    if (op->answered_ns - op->invoked_ns < dkv_ns_of_ms(DKV_FENCE_MS)) return false;
    DKV_EACH_MEMBER(m, dkv_world_map(world)) {
        const dkv_node *node = dkv_world_node(world, m);
        if (node && dkv_hlc_ms(dkv_node_trust(node)->closed) >= dkv_sim_true_ms(op->invoked_ns))
            return true;
    }
    return false;
}

/* Causes 3 and 4. */
static bool leaves_gap(const dkv_check *check, const dkv_world *world, const dkv_sim_op *op) {
    if (op->request.op == DKV_OP_TRANSACTION) return may_lack_decision(world, op);
    uint64_t token = dkv_request_hash(&op->request).token;
    const key_facts *key = dkv_map_get(&check->keys, token);
    int64_t since_ns = op->invoked_ns - dkv_ns_of_ms(DKV_TICKET_EARLY_MS);
    return meets_ordinary_write(world, &key->ops, since_ns) ||
           dkv_hlc_ms(dkv_check_horizon(check, token)) + DKV_TICKET_EARLY_MS >=
               dkv_sim_true_ms(op->invoked_ns);
}

/* The second part of cause 4. */
static bool precedes_journals(const dkv_outcomes *o, const dkv_sim_op *op, uint32_t nodes) {
    int64_t since_ns = op->invoked_ns - dkv_ns_of_ms(DKV_TICKET_EARLY_MS);
    for (uint16_t m = 0; op->request.op != DKV_OP_TRANSACTION && m < DKV_FAILURES_NODES; m++) {
        if (nodes >> m & 1 && o->below_ns[m] && o->below_ns[m] >= since_ns) return true;
    }
    return false;
}

static int64_t timeout_ns_of(const dkv_sim_op *op) {
    uint32_t timeout_ms = op->request.timeout_ms;
    return dkv_ns_of_ms(timeout_ms ? timeout_ms : DKV_TIMEOUT_DEFAULT_MS);
}

/* Cause 5. After a failure, the nodes must notice it, and wait for a fence, a lease or a lock. If
 * one of the request's `nodes`, or a link between them, recovers and fails again during the
 * request, they must do so twice. The locks of a heavy attempt outlast its node by longer. */
static bool is_too_short(const dkv_outcomes *o, const dkv_world *world, const dkv_sim_op *op,
                         int64_t sent_ns, const dkv_followed *one, uint32_t nodes) {
    int64_t second_ns = dkv_ns_of_ms(DKV_BEGIN_MS), needed_ns = STEPS * o->step_ns + one->load_ns;
    const dkv_cluster_map *map = dkv_world_map(world);
    if (op->request.op == DKV_OP_TRANSACTION && map->n_members > map->replication)
        needed_ns += STEPS * o->write_ns;
    int64_t silence_ns = o->failures.silence_ns;
    int64_t failure_ns = second_ns + (silence_ns > second_ns ? silence_ns : second_ns);
    if (dkv_failures_count(&o->failures, UINT32_MAX, sent_ns - silence_ns)) needed_ns += failure_ns;
    if (dkv_failures_relapsed(&o->failures, nodes, sent_ns)) needed_ns += failure_ns;
    int64_t held_ns = dkv_ns_of_ms(DKV_RUNNING_MS);
    const char *why = op->result.detail ? op->result.detail : "";
    bool has_waited = strstr(why, "had locked") || strstr(why, "others with the same keys");
    /* A heavy request may get its locks just too late. */
    if (strstr(why, "within its time limit")) needed_ns += one->held_ns;
    if (has_waited && o->cut_heavy_ns && o->cut_heavy_ns >= sent_ns - held_ns) needed_ns += held_ns;
    return op->invoked_ns + timeout_ns_of(op) - sent_ns < needed_ns;
}

/* The attempt with which the client has turned to the last node that it could reach. Its further
 * tries with tickets there count as one, like the tries to which a node gives tickets. */
static const dkv_sim_attempt *last_visit(const dkv_world *world, const dkv_sim_op *op) {
    const dkv_sim_attempt *last = dkv_world_attempt(world, op->last_attempt);
    while (last->previous) {
        const dkv_sim_attempt *before = dkv_world_attempt(world, last->previous);
        if (!last->refused && (before->node != last->node || !before->request.ticket.hlc)) break;
        last = before;
    }
    return last;
}

/* The attempt that has sent the try. An attempt may only ask for the outcome of an earlier one. */
static const dkv_sim_attempt *try_of(const dkv_world *world, const dkv_sim_attempt *attempt) {
    while (attempt->request.is_repeated) attempt = dkv_world_attempt(world, attempt->previous);
    return attempt;
}

/* A real node that has left the cluster first finishes its requests. The simulator kills it at
 * once, which is a failure for these requests, and for no others. */
static bool was_killed_at_removal(const dkv_outcomes *o, const dkv_world *world,
                                  const dkv_sim_attempt *attempt) {
    return attempt->cut_off && !dkv_world_is_member(world, attempt->node) &&
           o->failures.node_ns[attempt->node] <= attempt->sent_ns;
}

/* Whether the node has answered UNKNOWN to a client that would have waited longer. */
static bool was_impatient(const dkv_sim_op *op, const dkv_sim_attempt *last) {
    return op->result.outcome == DKV_OUTCOME_UNKNOWN && dkv_request_is_patient(&op->request) &&
           last->has_long_limit && last->replies && !op->has_hung_up;
}

/* A client that waits for a restart begins no try shortly before its deadline (model/retry.h). */
static bool ends_wait_for_restart(const dkv_sim_op *op) {
    int64_t left_ns = op->invoked_ns + timeout_ns_of(op) - op->answered_ns;
    return op->result.restarting && left_ns <= dkv_ns_of_ms(DKV_RETRY_LAST_MS + DKV_RETRY_MAX_MS);
}

typedef enum verdict { NEEDLESS, EXCUSED, LISTED } verdict;

static verdict find_cause(const dkv_outcomes *o, const dkv_check *check, const dkv_world *world,
                          const dkv_followed *one) {
    const dkv_failures *f = &o->failures;
    const dkv_sim_op *op = dkv_world_op(world, one->op);
    const dkv_sim_attempt *last = last_visit(world, op);
    bool is_unknown = op->result.outcome == DKV_OUTCOME_UNKNOWN;
    bool had_time = was_impatient(op, last);
    if ((had_time ? f->unsound_ns : f->faulty_ns)[last->node] >= last->sent_ns) return LISTED;
    if (!is_unknown && f->node_ns[last->node] >= last->sent_ns) return LISTED;
    uint32_t nodes = one->nodes | concerned_nodes(world, op) | 1u << last->node;
    const dkv_sim_attempt *tried = try_of(world, last);
    unsigned n_failures =
        dkv_failures_count(f, nodes, tried->sent_ns) + was_killed_at_removal(o, world, tried);
    /* An entry node that has not caught up still runs, so its links can fail as well. */
    for (uint16_t m = 0; f->node_ns[last->node] >= last->sent_ns && m < DKV_FAILURES_NODES; m++) {
        int64_t link_ns = m < last->node ? f->link_ns[m][last->node] : f->link_ns[last->node][m];
        n_failures += nodes >> m & 1 && link_ns >= last->sent_ns;
    }
    if (n_failures > (dkv_world_map(world)->replication >= 3 ? 1 : 0)) return LISTED;
    if (is_unknown && leaves_gap(check, world, op)) return LISTED;
    if (is_unknown && n_failures && precedes_journals(o, op, nodes)) return LISTED;
    bool has_timed_out = op->answered_ns - op->invoked_ns >= timeout_ns_of(op) / 16 * HOPS_SHARE;
    bool lacks_time = has_timed_out || ends_wait_for_restart(op);
    if (lacks_time && !had_time && is_too_short(o, world, op, last->sent_ns, one, nodes))
        return LISTED;
    if (f->lossy_ns >= last->sent_ns) return EXCUSED;
    return has_timed_out && (f->slow_ns >= last->sent_ns || f->has_delays) ? EXCUSED : NEEDLESS;
}

/* ---- pages ---- */

typedef struct loader_search {
    const dkv_world *world;
    uint32_t found;
} loader_search;

static int add_loaders(void *user, const dkv_named_key *key) {
    loader_search *s = user;
    dkv_key_hash hash = dkv_hash_key(key->database, key->key);
    DKV_EACH_MEMBER(m, dkv_world_map(s->world)) {
        dkv_node *node = dkv_world_node(s->world, m);
        dkv_store_entry entry;
        if (node && !dkv_store_peek(dkv_node_store(node), hash, &entry) && entry.names_pages)
            s->found |= 1u << m;
    }
    return 0;
}

static uint32_t find_loaders(const dkv_world *world, const dkv_request *request) {
    loader_search s = {world, 0};
    if (request->op == DKV_OP_TRANSACTION) {
        (void)dkv_transaction_keys(request, add_loaders, &s); /* fewer keys excuse less */
    } else if (dkv_op_has_commands(request->op)) {
        add_loaders(&s, &(dkv_named_key){.database = request->database, .key = request->key});
    }
    return s.found;
}

/* Adds the time since the last check to the requests in flight. */
static void count_loads(dkv_outcomes *o, const dkv_world *world) {
    for (dkv_followed *one = o->open; one && one < o->open + o->n_open; one++) {
        uint64_t last = dkv_world_op(world, one->op)->last_attempt;
        int64_t most_ns = 0;
        for (uint16_t m = 0; one->loaders >> m; m++) {
            int64_t ns = one->loaders >> m & 1 ? dkv_world_read_ns(world, m) - o->read_ns[m] : 0;
            if (ns > most_ns) most_ns = ns;
        }
        if (last && dkv_world_attempt(world, last)->sent_ns >= o->failures.looked_ns)
            one->load_ns = one->held_ns = 0;
        one->load_ns += most_ns;
    }
    DKV_EACH_MEMBER(m, dkv_world_machines(world)) o->read_ns[m] = dkv_world_read_ns(world, m);
}

/* ---- requests ---- */

static bool is_failure(int err) {
    return err && err != DKV_ERR_NOT_FOUND && err != DKV_ERR_CONDITION &&
           err != DKV_ERR_WRONGTYPE && err != DKV_ERR_INVALID;
}

static bool judge(const dkv_outcomes *o, dkv_check *check, const dkv_world *world,
                  const dkv_followed *one, dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(world, one->op);
    const dkv_sim_attempt *last = last_visit(world, op);
    bool is_unknown = op->result.outcome == DKV_OUTCOME_UNKNOWN;
    if (o->former_ns[last->node] >= last->sent_ns) return true;
    if (op->result.err == DKV_ERR_CONDITION) is_unknown = false; /* model/tries.h, rule 7 */
    bool needs_cause = is_unknown || (o->forbids_errors && is_failure(op->result.err));
    verdict found = needs_cause ? find_cause(o, check, world, one) : LISTED;
    dkv_excused excused = {0};
    dkv_excused_note(&excused, DKV_EXCUSE_SLOW_OUTCOME, found == EXCUSED);
    dkv_excuses_add(&check->of_outcomes, excused);
    return found != NEEDLESS ||
           dkv_check_fail(out, is_unknown ? DKV_RULE_NEEDLESS_UNKNOWN : DKV_RULE_NEEDLESS_ERROR,
                          one->op, NONE, "%s has answered %s: %s", node_id(world, last->node),
                          dkv_err_name(op->result.err), op->result.detail);
}

static bool follow(dkv_outcomes *o, const dkv_world *world, uint64_t number) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    bool needs_majority = dkv_request_is_decided(&op->request) || op->request.op == DKV_OP_QUERY;
    if (!needs_majority || dkv_request_level(&op->request) != DKV_LEVEL_QUORUM) return true;
    dkv_followed *grown = dkv_grow(o->open, o->n_open, &o->open_cap, sizeof *grown);
    if (!grown) return false;
    o->open = grown;
    o->open[o->n_open++] = (dkv_followed){.op = number,
                                          .nodes = concerned_nodes(world, op),
                                          .loaders = find_loaders(world, &op->request)};
    return true;
}

/* Until then, the ids of its attempts come from no clock, and are past their fences. */
static bool reaches_another(const dkv_node *node, uint16_t self) {
    DKV_EACH_MEMBER(m, dkv_node_map(node)) {
        if (m != self && dkv_node_reach(node, m) == DKV_REACH_UP) return true;
    }
    return dkv_node_map(node)->n_members == 1;
}

/* Notes if a node with heavy requests, or one of its links, has failed since the last check. */
static void look_at_heavy(dkv_outcomes *o, const dkv_world *world) {
    const dkv_failures *f = &o->failures;
    int64_t now_ns = dkv_world_now(world);
    DKV_EACH_MEMBER(m, dkv_world_machines(world)) {
        const dkv_node *node = dkv_world_node(world, m);
        bool has_heavy = node && dkv_node_heavy_requests(node),
             has_failed = f->node_ns[m] >= now_ns;
        DKV_EACH_MEMBER(other, dkv_world_machines(world)) {
            has_failed |= (m < other ? f->link_ns[m][other] : f->link_ns[other][m]) >= now_ns;
        }
        if (has_failed && (has_heavy || o->have_heavy >> m & 1)) o->cut_heavy_ns = now_ns;
        o->have_heavy = (o->have_heavy & ~(1u << m)) | (uint32_t)has_heavy << m;
    }
}

/* Adds the time since the last check to the heavy requests that wait for a failed one's locks. */
static void count_holds(dkv_outcomes *o, const dkv_world *world) {
    int64_t now_ns = dkv_world_now(world);
    if (!o->cut_heavy_ns || now_ns > o->cut_heavy_ns + dkv_ns_of_ms(DKV_RUNNING_MS)) return;
    for (dkv_followed *one = o->open; one && one < o->open + o->n_open; one++) {
        const dkv_sim_op *op = dkv_world_op(world, one->op);
        if (op->request.weight != DKV_WEIGHT_HEAVY || !op->last_attempt) continue;
        const dkv_node *node = dkv_world_node(world, last_visit(world, op)->node);
        if (node && dkv_node_holds(node, op->last_attempt))
            one->held_ns += now_ns - o->failures.looked_ns;
    }
}

bool dkv_outcomes_check(dkv_outcomes *o, dkv_check *check, const dkv_world *world,
                        dkv_violation *out) {
    if (!o->is_on) return true;
    count_loads(o, world);
    count_holds(o, world);
    dkv_failures_look(&o->failures, world);
    look_at_heavy(o, world);
    DKV_EACH_MEMBER(m, dkv_world_machines(world)) {
        const dkv_node *node = dkv_world_node(world, m);
        if (!node) o->have_met &= ~(1u << m);
        if (node && !(o->have_met >> m & 1) && reaches_another(node, m)) o->have_met |= 1u << m;
        if (!node) continue;
        bool is_below = !dkv_has(dkv_node_feature_level(node), DKV_FEATURE_TICKETS);
        if (is_below) o->below_ns[m] = dkv_world_now(world);
        if (is_below || !(o->have_met >> m & 1)) o->former_ns[m] = dkv_world_now(world);
    }
    while (o->ops_known < dkv_world_ops(world)) {
        if (!follow(o, world, o->ops_known++)) check->no_memory = true;
    }
    for (size_t i = o->n_open; i-- > 0;) {
        dkv_followed one = o->open[i];
        if (dkv_world_op(world, one.op)->answered_ns < 0) continue;
        o->open[i] = o->open[--o->n_open];
        if (!judge(o, check, world, &one, out)) return false;
    }
    return true;
}

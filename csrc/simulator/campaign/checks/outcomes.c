#include "campaign/checks/outcomes.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/grow.h"
#include "campaign/checks/check_state.h"
#include "coordinator/edit/steps.h"
#include "coordinator/outcome/doubt.h"
#include "coordinator/outcome/patience.h"
#include "model/retry.h"
#include "node/departure.h"
#include "value/transaction.h"

#define US 1000LL
#define STEPS 50       /* that a request may need, with those of its rivals */
#define SLOW_FACTOR 40 /* see dkv_net_options */
#define HOPS_SHARE 13  /* in sixteenths: what three forwards leave of a timeout */
/* After a start or a membership change, a replica answers no polls for this long. */
#define RECALL_MS (2 * DKV_DRIFT_MAX_MS)
#define NO_CAUSE DKV_EXCUSES

void dkv_outcomes_init(dkv_outcomes *o, const dkv_world_options *options, bool forbids_errors) {
    const dkv_net_options *net = &options->net;
    bool is_even = !net->slow_ppm && !net->latency.heavy_tail;
    int64_t way_ns = US * net->latency.high_us + US * options->loop_max_us;
    int64_t longest_ns = 2 * way_ns * (is_even ? 1 : SLOW_FACTOR) + US * options->disk_max_us;
    *o = (dkv_outcomes){.is_on = true,
                        .forbids_errors = forbids_errors,
                        .step_ns = 2 * way_ns * (is_even ? 1 : 2) + US * options->disk_max_us,
                        .forget_ns = dkv_ns_of_ms(options->timing.forget_ms),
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

/* Those of the `nodes` whose time is `since_ns` or later. */
static uint32_t nodes_since(const int64_t ns[DKV_FAILURES_NODES], uint32_t nodes,
                            int64_t since_ns) {
    uint32_t found = 0;
    for (unsigned m = 0; m < DKV_FAILURES_NODES; m++) {
        if (ns[m] && ns[m] >= since_ns) found |= 1u << m;
    }
    return found & nodes;
}

/* A trace goes back to this time. */
static int64_t start_of(const dkv_sim_op *op) {
    return op->invoked_ns - dkv_ns_of_ms(DKV_TICKET_EARLY_MS);
}

static unsigned tolerated_failures(const dkv_world *world) {
    return dkv_world_map(world)->replication >= 3 ? 1 : 0;
}

/* The other writes and linearizable reads of a request's key, at the same time. */
typedef struct rivals {
    unsigned n;
    bool has_ordinary; /* write */
    bool has_weak;     /* write, at level ONE. Its clock may be ahead, so it can also be earlier */
} rivals;

static rivals find_rivals(const dkv_check *check, const dkv_world *world, const dkv_sim_op *op) {
    const key_facts *key = dkv_map_get(&check->keys, dkv_request_hash(&op->request).token);
    rivals found = {0};
    for (size_t i = 0; i < key->ops.n; i++) {
        const dkv_sim_op *other = dkv_world_op(world, key->ops.at[i]);
        bool writes = dkv_op_writes(other->request.op);
        if (other == op || (!writes && dkv_request_level(&other->request) == DKV_LEVEL_ONE))
            continue;
        found.has_weak |= dkv_request_level(&other->request) == DKV_LEVEL_ONE &&
                          (other->result.err || other->answered_ns < 0 ||
                           dkv_hlc_ms(other->result.version.hlc) + DKV_DRIFT_MAX_MS >=
                               dkv_sim_true_ms(op->invoked_ns));
        /* A write that was given up may still begin later. */
        int64_t late_ns = other->result.outcome == DKV_OUTCOME_UNKNOWN ? GIVEN_UP_NS : 0;
        if (other->answered_ns >= 0 && other->answered_ns + late_ns < start_of(op)) continue;
        bool is_ordinary = writes && !dkv_request_is_decided(&other->request);
        if (is_ordinary && dkv_check_is_not_applied(world, key->ops.at[i])) continue;
        found.n++;
        found.has_ordinary |= is_ordinary;
    }
    return found;
}

/* How many links from `entry` to the `nodes` have failed since then. */
static unsigned count_failed_links(const dkv_failures *f, uint16_t entry, uint32_t nodes,
                                   int64_t since_ns) {
    unsigned n = 0;
    for (uint16_t m = 0; m < DKV_FAILURES_NODES; m++) {
        int64_t link_ns = m < entry ? f->link_ns[m][entry] : f->link_ns[entry][m];
        n += nodes >> m & 1 && link_ns >= since_ns;
    }
    return n;
}

/* Whether a membership change may have kept polls from deciding. It takes a level below 7 or a
 * failure as well (coordinator/outcome/panel.h, rules 3 and 5). */
static bool is_change_troubled(const dkv_outcomes *o, uint32_t nodes, int64_t since_ns) {
    return nodes_since(o->unvouched_ns, nodes, since_ns) ||
           (nodes_since(o->changing_ns, nodes, since_ns) &&
            (dkv_failures_count(&o->failures, nodes, since_ns) ||
             nodes_since(o->starting_ns, nodes, since_ns)));
}

/* Cause 3, for a try that was sent at `sent_ns`, and that `entry` has traced. */
static dkv_excuse find_race(const dkv_outcomes *o, const dkv_check *check, const dkv_world *world,
                            const dkv_sim_op *op, uint32_t nodes, uint16_t entry, int64_t sent_ns) {
    rivals met = find_rivals(check, world, op);
    if (!met.has_ordinary) return NO_CAUSE;
    int64_t recall_ns = start_of(op) - dkv_ns_of_ms(RECALL_MS);
    uint32_t adopters = nodes_since(o->adopted_ns, nodes, recall_ns);
    if (nodes_since(o->untraced_ns, nodes, op->invoked_ns) ||
        nodes_since(o->untraced_ns, adopters, recall_ns))
        return DKV_EXCUSE_OLD_LEVEL;
    if (is_change_troubled(o, nodes, recall_ns)) return DKV_EXCUSE_RACE_IN_CHANGE;
    uint32_t started = nodes_since(o->starting_ns, nodes, recall_ns);
    unsigned n_failures = (unsigned)__builtin_popcount(started) +
                          dkv_failures_count(&o->failures, nodes & ~started, sent_ns);
    /* A replica that has just started cannot answer its own poll, so it needs its links. */
    if ((started & concerned_nodes(world, op)) >> entry & 1)
        n_failures += count_failed_links(&o->failures, entry, nodes, sent_ns);
    if (n_failures > tolerated_failures(world)) return DKV_EXCUSE_SECOND_FAILURE;
    return n_failures && met.n >= 2 ? DKV_EXCUSE_RACE_OF_THREE : NO_CAUSE;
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

/* Cause 4. */
static bool is_purged(const dkv_check *check, const dkv_world *world, const dkv_sim_op *op) {
    if (op->request.op == DKV_OP_TRANSACTION) return may_lack_decision(world, op);
    dkv_hlc horizon = dkv_check_horizon(check, dkv_request_hash(&op->request).token);
    return dkv_hlc_ms(horizon) + DKV_TICKET_EARLY_MS >= dkv_sim_true_ms(op->invoked_ns);
}

/* Cause 6 for an ordinary write. dkv's client learns of level 5 with its next loan. */
static bool is_untraced(const dkv_outcomes *o, const dkv_world *world, const dkv_sim_op *op,
                        uint32_t nodes) {
    if (!dkv_request_is_quorum_put(&op->request)) return false;
    if (nodes_since(o->untraced_ns, nodes, op->invoked_ns)) return true;
    for (uint64_t a = op->last_attempt; a; a = dkv_world_attempt(world, a)->previous) {
        if (dkv_ticket_is_marked(dkv_world_attempt(world, a)->request.ticket)) return false;
    }
    return !dkv_request_is_patient(&op->request);
}

static int64_t timeout_ns_of(const dkv_sim_op *op) {
    uint32_t timeout_ms = op->request.timeout_ms;
    return dkv_ns_of_ms(timeout_ms ? timeout_ms : DKV_TIMEOUT_DEFAULT_MS);
}

/* Whether a failed heavy attempt may have left locks for a request that was sent at this time. */
static bool follows_cut_heavy(const dkv_outcomes *o, int64_t sent_ns) {
    return o->cut_heavy_ns && o->cut_heavy_ns >= sent_ns - dkv_ns_of_ms(DKV_RUNNING_MS);
}

/* A try that only waits for locks writes nothing, so they cannot explain its unknown outcome. */
static bool ends_with_refusal(const dkv_world *world, const dkv_sim_op *op) {
    return op->result_attempt &&
           dkv_world_attempt(world, op->result_attempt)->result.outcome != DKV_OUTCOME_UNKNOWN;
}

/* How long a request lasts at least if it times out. A node gives a waiting transaction up in the
 * last quarter of its time, and a slow node in the last half (rule 26 of transaction.h). */
static int64_t earliest_timeout_ns(const dkv_outcomes *o, const dkv_world *world,
                                   const dkv_sim_op *op) {
    int64_t ns = timeout_ns_of(op) / 16 * HOPS_SHARE;
    if (op->request.op != DKV_OP_TRANSACTION || op->result.err != DKV_ERR_DEADLINE ||
        !ends_with_refusal(world, op))
        return ns;
    return o->failures.slow_ns >= op->invoked_ns ? ns / 2 : ns / 4 * 3;
}

/* The time for reads from disks: all of it for pages, and otherwise one read for each step. */
static int64_t reading_ns(const dkv_outcomes *o, const dkv_followed *one) {
    int64_t ns = one->read_ns < STEPS * o->write_ns ? one->read_ns : STEPS * o->write_ns;
    return ns > one->load_ns ? ns : one->load_ns;
}

/* Cause 5. After a failure, the nodes must notice it, and wait for a fence, a lease or a lock. If
 * one of the request's `nodes`, or a link between them, recovers and fails again during the
 * request, they must do so twice. The locks of a heavy attempt outlast its node by longer. */
static bool is_too_short(const dkv_outcomes *o, const dkv_world *world, const dkv_sim_op *op,
                         int64_t sent_ns, const dkv_followed *one, uint32_t nodes) {
    int64_t second_ns = dkv_ns_of_ms(DKV_BEGIN_MS);
    int64_t needed_ns = STEPS * o->step_ns + reading_ns(o, one);
    const dkv_cluster_map *map = dkv_world_map(world);
    if (op->request.op == DKV_OP_TRANSACTION && map->n_members > map->replication)
        needed_ns += STEPS * o->write_ns;
    int64_t silence_ns = o->failures.silence_ns;
    int64_t failure_ns = second_ns + (silence_ns > second_ns ? silence_ns : second_ns);
    if (dkv_failures_count(&o->failures, UINT32_MAX, sent_ns - silence_ns)) needed_ns += failure_ns;
    if (dkv_failures_relapsed(&o->failures, nodes, sent_ns)) needed_ns += failure_ns;
    if (ends_with_refusal(world, op)) {
        needed_ns += one->held_ns; /* a heavy request may get its locks just too late */
        if (one->has_met_lock && follows_cut_heavy(o, sent_ns))
            needed_ns += dkv_ns_of_ms(DKV_RUNNING_MS);
    }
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
    while (attempt->request.is_repeated && !dkv_request_only_borrows(&attempt->request))
        attempt = dkv_world_attempt(world, attempt->previous);
    return attempt;
}

/* A node ends when it hears that it is no member. If it still has requests, because it was
 * declared lost, that is a failure for these, and for no others. */
static bool was_killed_at_removal(const dkv_outcomes *o, const dkv_world *world,
                                  const dkv_sim_attempt *attempt) {
    return attempt->cut_off && !dkv_world_is_member(world, attempt->node) &&
           o->failures.node_ns[attempt->node] <= attempt->sent_ns;
}

/* Whether the node has answered UNKNOWN to a client that would have waited longer. */
static bool was_impatient(const dkv_sim_op *op, const dkv_sim_attempt *last) {
    return op->result.outcome == DKV_OUTCOME_UNKNOWN && dkv_request_is_patient(&op->request) &&
           (last->has_long_limit || dkv_request_is_quorum_put(&op->request)) && last->replies &&
           !op->has_hung_up;
}

/* A client that waits for a restart begins no try shortly before its deadline (model/retry.h). */
static bool ends_wait_for_restart(const dkv_sim_op *op) {
    int64_t left_ns = op->invoked_ns + timeout_ns_of(op) - op->answered_ns;
    return op->result.restarting && left_ns <= dkv_ns_of_ms(DKV_RETRY_LAST_MS + DKV_RETRY_MAX_MS);
}

/* Whether the last node that the client could reach is leaving, and has refused to begin the
 * request. A real client finds its connection closed, and goes elsewhere. */
static bool was_sent_away(const dkv_world *world, const dkv_sim_op *op) {
    const dkv_sim_attempt *last = last_visit(world, op);
    const dkv_node *node = dkv_world_node(world, last->node);
    return op->via != DKV_SIM_ANY && last->result.restarting && node && dkv_node_departs(node);
}

static dkv_excuse find_cause(const dkv_outcomes *o, const dkv_check *check, const dkv_world *world,
                             const dkv_followed *one) {
    const dkv_failures *f = &o->failures;
    const dkv_sim_op *op = dkv_world_op(world, one->op);
    const dkv_sim_attempt *last = last_visit(world, op);
    bool is_unknown = op->result.outcome == DKV_OUTCOME_UNKNOWN;
    bool had_time = was_impatient(op, last);
    if (o->below_ns[last->node] >= last->sent_ns) return DKV_EXCUSE_OLD_LEVEL;
    if (o->alone_ns[last->node] >= last->sent_ns) return DKV_EXCUSE_FAILED_ENTRY;
    if ((had_time ? f->unsound_ns : f->faulty_ns)[last->node] >= last->sent_ns)
        return DKV_EXCUSE_FAILED_ENTRY;
    if (!is_unknown && was_sent_away(world, op)) return DKV_EXCUSE_FAILED_ENTRY;
    if (!is_unknown && f->node_ns[last->node] >= last->sent_ns) return DKV_EXCUSE_FAILED_ENTRY;
    uint32_t nodes = one->nodes | concerned_nodes(world, op) | 1u << last->node;
    const dkv_sim_attempt *tried = try_of(world, last);
    unsigned n_failures =
        dkv_failures_count(f, nodes, tried->sent_ns) + was_killed_at_removal(o, world, tried);
    /* An entry node that has not caught up still runs, so its links can fail as well. */
    if (f->node_ns[last->node] >= last->sent_ns)
        n_failures += count_failed_links(f, last->node, nodes, last->sent_ns);
    if (n_failures > tolerated_failures(world)) return DKV_EXCUSE_SECOND_FAILURE;
    if (is_untraced(o, world, op, nodes)) return DKV_EXCUSE_OLD_LEVEL;
    bool has_timed_out = op->answered_ns - op->invoked_ns >= earliest_timeout_ns(o, world, op);
    bool lacks_time = has_timed_out || ends_wait_for_restart(op);
    if (lacks_time && !had_time && is_too_short(o, world, op, last->sent_ns, one, nodes))
        return DKV_EXCUSE_SHORT_TIMEOUT;
    if (is_unknown && is_purged(check, world, op)) return DKV_EXCUSE_PURGED_OUTCOME;
    if (is_unknown && op->request.op != DKV_OP_TRANSACTION) {
        if (n_failures && nodes_since(o->below_ns, nodes, start_of(op)))
            return DKV_EXCUSE_OLD_LEVEL;
        dkv_excuse race = find_race(o, check, world, op, nodes, last->node, tried->sent_ns);
        if (race != NO_CAUSE) return race;
    }
    bool is_slow = has_timed_out && (f->slow_ns >= last->sent_ns || f->has_delays);
    return is_slow || f->lossy_ns >= last->sent_ns ? DKV_EXCUSE_SLOW_OUTCOME : NO_CAUSE;
}

/* Whether the request has met a fault of these nodes that no coordinator could know in advance: a
 * link that had been idle since a reboot, or a disk so far behind that it refuses writes. */
static bool meets_hidden_fault(const dkv_world *world, const dkv_sim_op *op, uint32_t nodes) {
    DKV_EACH_MEMBER(m, dkv_world_machines(world)) {
        if (nodes >> m & 1 && (dkv_world_stale_link_at(world, m) >= op->invoked_ns ||
                               dkv_world_backlog_at(world, m) >= op->invoked_ns))
            return true;
    }
    return false;
}

/* Whether the unknown outcome of a fragile put has a cause. */
static bool is_disturbed(const dkv_outcomes *o, const dkv_check *check, const dkv_world *world,
                         const dkv_followed *one) {
    const dkv_failures *f = &o->failures;
    const dkv_sim_op *op = dkv_world_op(world, one->op);
    uint32_t nodes = one->nodes | concerned_nodes(world, op);
    for (uint64_t a = op->last_attempt; a; a = dkv_world_attempt(world, a)->previous) {
        const dkv_sim_attempt *tried = dkv_world_attempt(world, a);
        if (tried->cut_off || f->faulty_ns[tried->node] > tried->sent_ns) return true;
        nodes |= 1u << tried->node;
    }
    int64_t recall_ns = start_of(op) - dkv_ns_of_ms(RECALL_MS);
    if (meets_hidden_fault(world, op, nodes)) return true;
    /* A store may still refuse a put just after its disk has got room. */
    if (dkv_failures_count(f, nodes, recall_ns) || f->lossy_ns >= op->invoked_ns ||
        nodes_since(o->starting_ns, nodes, recall_ns) || is_change_troubled(o, nodes, recall_ns) ||
        nodes_since(o->untraced_ns, nodes, recall_ns) || is_purged(check, world, op))
        return true;
    /* Replicas refuse a record that took so long, even before they purge anything. */
    if (o->forget_ns && op->answered_ns - op->invoked_ns >= o->forget_ns) return true;
    bool needs_all =
        dkv_request_level(&op->request) == DKV_LEVEL_ALL || dkv_world_map(world)->replication == 2;
    if (needs_all && find_rivals(check, world, op).has_weak) return true;
    /* A retry must begin within DKV_BEGIN_MS. */
    int64_t limit_ns = timeout_ns_of(op) / 16 * HOPS_SHARE;
    if (limit_ns > dkv_ns_of_ms(DKV_BEGIN_MS)) limit_ns = dkv_ns_of_ms(DKV_BEGIN_MS);
    return op->answered_ns - op->invoked_ns >= limit_ns &&
           (f->slow_ns >= op->invoked_ns || f->has_delays || limit_ns < STEPS * o->step_ns ||
            is_too_short(o, world, op, op->invoked_ns, one, nodes));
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

/* The longest time for which one of these nodes has read its disk since the last check. */
static int64_t longest_reading_ns(const dkv_outcomes *o, const dkv_world *world, uint32_t nodes) {
    int64_t most_ns = 0;
    DKV_EACH_MEMBER(m, dkv_world_machines(world)) {
        int64_t ns = nodes >> m & 1 ? dkv_world_read_ns(world, m) - o->read_ns[m] : 0;
        if (ns > most_ns) most_ns = ns;
    }
    return most_ns;
}

/* Adds the time since the last check to the requests in flight. */
static void count_loads(dkv_outcomes *o, const dkv_world *world) {
    for (dkv_followed *one = o->open; one && one < o->open + o->n_open; one++) {
        const dkv_sim_op *op = dkv_world_op(world, one->op);
        uint64_t last = op->last_attempt;
        if (last && dkv_world_attempt(world, last)->sent_ns >= o->failures.looked_ns)
            one->load_ns = one->read_ns = one->held_ns = 0;
        if (one->loaders) one->load_ns += longest_reading_ns(o, world, one->loaders);
        if (op->request.op == DKV_OP_TRANSACTION)
            one->read_ns += longest_reading_ns(o, world, one->nodes);
    }
    DKV_EACH_MEMBER(m, dkv_world_machines(world)) o->read_ns[m] = dkv_world_read_ns(world, m);
}

/* ---- requests ---- */

static bool is_failure(int err) {
    return err && err != DKV_ERR_NOT_FOUND && err != DKV_ERR_CONDITION &&
           err != DKV_ERR_WRONGTYPE && err != DKV_ERR_INVALID;
}

/* Whether the manual promises the request a known outcome. An ordinary write that is bound to one
 * node, and comes from no Redis client, stands for a single gRPC call. */
static bool is_promised(const dkv_world *world, const dkv_sim_op *op) {
    const dkv_request *request = &op->request;
    if (dkv_request_is_quorum_put(request)) {
        unsigned copies = dkv_world_map(world)->replication;
        return dkv_request_is_patient(request) ? copies >= 2
                                               : op->via == DKV_SIM_ANY && copies >= 3;
    }
    bool needs_majority = dkv_request_is_decided(request) || request->op == DKV_OP_QUERY;
    return needs_majority && dkv_request_level(request) == DKV_LEVEL_QUORUM;
}

static bool is_fragile(const dkv_world *world, const dkv_sim_op *op) {
    const dkv_request *request = &op->request;
    return dkv_op_writes(request->op) && !dkv_request_is_decided(request) && !request->copies &&
           dkv_request_level(request) != DKV_LEVEL_ONE && !is_promised(world, op);
}

/* A node that is removed in order answers all requests that it has begun. */
static bool check_drained(const dkv_outcomes *o, const dkv_world *world, uint64_t op,
                          dkv_violation *out) {
    for (uint64_t a = dkv_world_op(world, op)->last_attempt; a;
         a = dkv_world_attempt(world, a)->previous) {
        const dkv_sim_attempt *tried = dkv_world_attempt(world, a);
        if (!(o->depart >> tried->node & 1) || tried->request.is_repeated ||
            !was_killed_at_removal(o, world, tried))
            continue;
        return dkv_check_fail(out, DKV_RULE_NEEDLESS_ERROR, op, NONE,
                              "%s has left the cluster without answering",
                              node_id(world, tried->node));
    }
    return true;
}

static bool judge(const dkv_outcomes *o, dkv_check *check, const dkv_world *world,
                  const dkv_followed *one, dkv_violation *out) {
    const dkv_sim_op *op = dkv_world_op(world, one->op);
    const dkv_sim_attempt *last = last_visit(world, op);
    bool is_unknown = op->result.outcome == DKV_OUTCOME_UNKNOWN;
    if (op->result.err == DKV_ERR_CONDITION) is_unknown = false; /* model/tries.h, rule 7 */
    bool needs_cause = is_unknown;
    dkv_excused excused = {0};
    if (is_fragile(world, op)) {
        dkv_excused_note(&excused, DKV_EXCUSE_DISTURBED_PUT,
                         needs_cause && is_disturbed(o, check, world, one));
    } else {
        needs_cause |= o->forbids_errors && is_failure(op->result.err);
        dkv_excuse cause = needs_cause ? find_cause(o, check, world, one) : NO_CAUSE;
        for (dkv_excuse kind = DKV_EXCUSE_FAILED_ENTRY; kind <= DKV_EXCUSE_SLOW_OUTCOME; kind++)
            dkv_excused_note(&excused, kind, kind == cause);
    }
    dkv_excuses_add(&check->of_outcomes, excused);
    return !needs_cause || excused.excused ||
           dkv_check_fail(out, is_unknown ? DKV_RULE_NEEDLESS_UNKNOWN : DKV_RULE_NEEDLESS_ERROR,
                          one->op, NONE, "%s has answered %s: %s", node_id(world, last->node),
                          dkv_err_name(op->result.err), op->result.detail);
}

static bool follow(dkv_outcomes *o, const dkv_world *world, uint64_t number) {
    const dkv_sim_op *op = dkv_world_op(world, number);
    if (!is_promised(world, op) && !is_fragile(world, op)) return true;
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

/* To declare a member lost is a membership change too. */
static void look_at_map(dkv_outcomes *o, const dkv_cluster_map *map, uint16_t m, int64_t now_ns) {
    if (map->former) o->changing_ns[m] = now_ns;
    if (o->epochs[m] && map->epoch != o->epochs[m]) {
        o->adopted_ns[m] = now_ns;
        if (map->epoch != o->epochs[m] + 1) o->changing_ns[m] = now_ns; /* it has missed one */
        DKV_EACH_MEMBER(other, map) {
            if (map->members[other].lost) o->changing_ns[m] = now_ns;
        }
    }
    o->epochs[m] = map->epoch;
}

static void look_at_node(dkv_outcomes *o, const dkv_world *world, uint16_t m) {
    const dkv_node *node = dkv_world_node(world, m);
    int64_t now_ns = dkv_world_now(world);
    uint32_t bit = 1u << m;
    if (!node) o->are_starting |= bit;
    if (o->failures.node_ns[m] < now_ns) o->are_starting &= ~bit;
    if (o->are_starting & bit) o->starting_ns[m] = now_ns;
    if (!node) {
        o->have_met &= ~bit;
        return;
    }
    if (!(o->have_met & bit) && reaches_another(node, m)) o->have_met |= bit;
    if (!(o->have_met & bit)) o->alone_ns[m] = now_ns;
    unsigned level = dkv_node_feature_level(node);
    if (!dkv_has(level, DKV_FEATURE_TICKETS)) o->below_ns[m] = now_ns;
    if (!dkv_has(level, DKV_FEATURE_TRACED_SETS)) o->untraced_ns[m] = now_ns;
    look_at_map(o, dkv_node_map(node), m, now_ns);
    if (o->changing_ns[m] == now_ns && !dkv_has(level, DKV_FEATURE_PANELS))
        o->unvouched_ns[m] = now_ns;
}

/* A cancellation does not wait for new members that start after it, or that a failure hides. */
static void look_at_departures(dkv_outcomes *o, const dkv_world *world) {
    const dkv_cluster_map *map = dkv_world_map(world);
    int64_t since_ns = dkv_world_now(world) - o->failures.silence_ns;
    if (!map->returns) o->uncancelled_ns = dkv_world_now(world);
    DKV_EACH_MEMBER(m, map) {
        bool departs =
            map->move == DKV_MOVE_ENDS && map->members[m].leaves && !map->members[m].lost;
        if (departs && map->returns)
            departs = o->failures.faulty_ns[m] < o->uncancelled_ns &&
                      !dkv_failures_count(&o->failures, UINT32_MAX, since_ns);
        o->depart = (o->depart & ~(1u << m)) | (uint32_t)departs << m;
    }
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
        if (op->request.peer.weight != DKV_WEIGHT_HEAVY || !op->last_attempt) continue;
        const dkv_node *node = dkv_world_node(world, last_visit(world, op)->node);
        if (node && dkv_node_holds(node, op->last_attempt))
            one->held_ns += now_ns - o->failures.looked_ns;
    }
}

/* Whether a message has shown that this record is a lock. */
static bool is_lock(const dkv_check *check, const dkv_store_entry *entry) {
    const seen_version *seen = dkv_check_seen(check, entry->version);
    return seen && !dkv_version_is_none(seen->attempt);
}

/* A transaction may wait behind others that need other keys, so any lock counts for it. */
static bool has_lock_for(const dkv_check *check, const dkv_store *store,
                         const dkv_request *request) {
    dkv_store_entry entry;
    if (request->op != DKV_OP_TRANSACTION)
        return !dkv_store_peek(store, dkv_request_hash(request), &entry) && is_lock(check, &entry);
    for (dkv_key_hash hash = {0}; !dkv_store_next(store, hash, &hash, &entry);) {
        if (is_lock(check, &entry)) return true;
        if (!dkv_key_hash_next(&hash)) break;
    }
    return false;
}

/* The locks of a single replica appear in no message, so any of its records may be one. */
static void look_at_locks(dkv_outcomes *o, const dkv_check *check, const dkv_world *world) {
    for (dkv_followed *one = o->open; one && one < o->open + o->n_open; one++) {
        const dkv_sim_op *op = dkv_world_op(world, one->op);
        if (!follows_cut_heavy(o, op->invoked_ns)) continue;
        one->has_met_lock |= dkv_world_map(world)->replication == 1;
        DKV_EACH_MEMBER(m, dkv_world_map(world)) {
            dkv_node *node = dkv_world_node(world, m);
            if (node && !one->has_met_lock)
                one->has_met_lock = has_lock_for(check, dkv_node_store(node), &op->request);
        }
    }
}

bool dkv_outcomes_check(dkv_outcomes *o, dkv_check *check, const dkv_world *world,
                        dkv_violation *out) {
    if (!o->is_on) return true;
    count_loads(o, world);
    count_holds(o, world);
    dkv_failures_look(&o->failures, world);
    look_at_heavy(o, world);
    look_at_departures(o, world);
    DKV_EACH_MEMBER(m, dkv_world_machines(world)) look_at_node(o, world, m);
    while (o->ops_known < dkv_world_ops(world)) {
        if (!follow(o, world, o->ops_known++)) check->no_memory = true;
    }
    look_at_locks(o, check, world);
    for (size_t i = o->n_open; i-- > 0;) {
        dkv_followed one = o->open[i];
        if (dkv_world_op(world, one.op)->answered_ns < 0) continue;
        o->open[i] = o->open[--o->n_open];
        if (!check_drained(o, world, one.op, out) || !judge(o, check, world, &one, out))
            return false;
    }
    return true;
}

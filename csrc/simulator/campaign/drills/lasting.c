/* The steps of a campaign with one fault that lasts. Random faults overlap and soon end, so they
 * show that nothing wrong happens. These steps show that the other nodes go on meanwhile. */
#include "base/err.h"
#include "campaign/campaign_state.h"

#define FIRST_KEY 200000u     /* the other steps use lower key numbers */
#define FIRST_CLIENT 2000000u /* and lower client numbers */
#define NOTICE_NS (4000 * MS) /* until nodes know that a link has failed */
#define CARRY_NS (15000 * MS) /* until a record has found another way to a replica */
#define STALL_NS (700 * MS)   /* for which a slow node stops */
#define SLOW_WRITES 16u       /* at most half of them may wait for the slow node */
#define RIVAL_ROUNDS 4u

/* One step. It has a new key and a new client. */
typedef struct step {
    campaign *c;
    dkv_world *world;
    unsigned number;
    unsigned n;                         /* replicas of the key ... */
    uint16_t list[DKV_REPLICATION_MAX]; /* ... in ring order */
    int outsider;                       /* a member that is no replica, or DKV_SIM_ANY */
    int *err;
    dkv_violation *out;
    dkv_version last_seen; /* of its writes */
} step;

static step begin(campaign *c, unsigned number, int *err, dkv_violation *out) {
    const dkv_ring *ring = dkv_world_ring(c->world);
    step s = {c, c->world, number, dkv_ring_replication(ring), {0}, DKV_SIM_ANY, NULL, out, {0}};
    s.err = err;
    char text[DKV_SHORT_KEY_MAX + 1];
    uint64_t token = dkv_hash_key(0, dkv_campaign_make_key(FIRST_KEY + number, text)).token;
    dkv_ring_route(ring, token, 0, s.list);
    DKV_EACH_MEMBER(m, dkv_world_map(c->world)) {
        bool is_replica = false;
        for (unsigned i = 0; i < s.n; i++) is_replica |= s.list[i] == m;
        if (!is_replica) s.outsider = m;
    }
    return s;
}

/* Each write through a node comes from a new client, which chooses no version. */
static bool submit(const step *s, dkv_op op, dkv_level level, int via, uint64_t *number) {
    char text[DKV_SHORT_KEY_MAX + 1];
    uint8_t value[8];
    uint64_t next = dkv_world_ops(s->world);
    dkv_put_le64(value, next);
    dkv_request request = {.op = op, .level = level};
    request.key = dkv_campaign_make_key(FIRST_KEY + s->number, text);
    if (op == DKV_OP_PUT) request.value = (dkv_slice){value, sizeof value};
    if (op == DKV_OP_PUT) request.last_seen = s->last_seen;
    uint32_t sender = via == DKV_SIM_ANY ? FIRST_CLIENT - s->number : FIRST_CLIENT + (uint32_t)next;
    *s->err = dkv_world_submit(s->world, sender, via, &request, number);
    return !*s->err;
}

static bool run_for(const step *s, int64_t ns) {
    *s->err = dkv_world_run_for(s->world, ns);
    return !*s->err;
}

static bool is_applied(const step *s, uint64_t number) {
    *s->err = dkv_world_run_until_done(s->world, number);
    if (*s->err) return false;
    const dkv_sim_result *result = &dkv_world_op(s->world, number)->result;
    return !result->err || dkv_check_fail(s->out, DKV_RULE_HELD_UP, number, NO_OP, "%s: %s",
                                          dkv_err_name(result->err), result->detail);
}

static bool put(const step *s, dkv_level level, int via, uint64_t *number) {
    return submit(s, DKV_OP_PUT, level, via, number) && is_applied(s, *number);
}

/* Lets all replicas, and the outsider, try their links to each other. */
static bool notice(const step *s) {
    uint64_t number;
    for (unsigned i = 0; i < s->n; i++) {
        if (!submit(s, DKV_OP_GET, DKV_LEVEL_ALL, s->list[i], &number)) return false;
    }
    return submit(s, DKV_OP_GET, DKV_LEVEL_ALL, s->outsider, &number) && run_for(s, NOTICE_NS);
}

/* Waits until `node` has the write, without reading its key. */
static bool reaches(const step *s, uint64_t write, uint16_t node) {
    /* A cluster stays at level 1 if it was changed before all its nodes had met. */
    if (dkv_node_feature_level(dkv_world_node(s->world, node)) < 2) return true;
    step other = *s; /* its reads keep the links of the node open */
    for (bool shares = false; !shares;) {
        other = begin(s->c, other.number + 8, s->err, s->out);
        unsigned n_same = 0;
        for (unsigned i = 0; i < s->n * s->n; i++)
            n_same += s->list[i / s->n] == other.list[i % s->n];
        shares = n_same == s->n;
    }
    for (int64_t end = dkv_world_now(s->world) + CARRY_NS; dkv_world_now(s->world) < end;) {
        const dkv_sim_op *op = dkv_world_op(s->world, write);
        const dkv_store *store = dkv_node_store(dkv_world_node(s->world, node));
        dkv_store_entry entry = {0};
        dkv_store_peek(store, dkv_request_hash(&op->request), &entry);
        if (dkv_version_cmp(entry.version, op->result.version) >= 0) return true;
        uint64_t read;
        if (!submit(&other, DKV_OP_GET, DKV_LEVEL_ALL, node, &read) || !run_for(s, 500 * MS)) {
            return false;
        }
    }
    return dkv_check_fail(s->out, DKV_RULE_NOT_CONVERGED, write, NO_OP,
                          "node %u does not get the write, although a link to it exists", node);
}

/* Two replicas cannot reach each other. */
static bool check_broken_link(const step *s) {
    unsigned first = (unsigned)below(s->c, s->n);
    uint16_t a = s->list[first], b = s->list[(first + 1 + below(s->c, s->n - 1)) % s->n];
    uint64_t number;
    dkv_world_cut(s->world, a, b);
    if (below(s->c, 2)) dkv_world_cut(s->world, b, a);
    if (!notice(s)) return false;
    for (unsigned i = 0; i < 3; i++) { /* the client chooses the version of the last one */
        if (!put(s, DKV_LEVEL_ALL, DKV_SIM_ANY, &number)) return false;
    }
    if (!put(s, DKV_LEVEL_ALL, a, &number) || !put(s, DKV_LEVEL_ALL, s->outsider, &number)) {
        return false;
    }
    if (!put(s, DKV_LEVEL_QUORUM, a, &number) || !reaches(s, number, b)) return false;
    step ahead = *s; /* b misses a version that is ahead of its clock, and must still follow it */
    uint64_t ahead_ms = dkv_sim_true_ms(dkv_world_now(s->world)) + DKV_DRIFT_MAX_MS / 2;
    ahead.last_seen = (dkv_version){dkv_hlc_of_ms(ahead_ms), 1};
    if (!put(&ahead, DKV_LEVEL_QUORUM, a, &number) || !run_for(s, 1)) return false;
    if (!put(s, DKV_LEVEL_QUORUM, b, &number)) return false;
    dkv_world_heal(s->world);
    return true;
}

/* No node can open a link to one replica. */
static bool check_firewall(const step *s) {
    uint64_t number;
    dkv_world_firewall(s->world, s->list[1], true);
    if (!notice(s) || !put(s, DKV_LEVEL_ONE, s->list[0], &number)) return false;
    if (!reaches(s, number, s->list[1])) return false;
    dkv_world_firewall(s->world, s->list[1], false);
    return true;
}

/* One replica is dead, and all others coordinate writes of the key at the same moment. */
static bool check_rivals(const step *s) {
    unsigned dead = (unsigned)below(s->c, s->n);
    dkv_world_kill(s->world, s->list[dead]);
    if (!notice(s)) return false;
    for (unsigned round = 0; round < RIVAL_ROUNDS; round++) {
        uint64_t first = dkv_world_ops(s->world), last = first;
        for (unsigned i = 0; i < s->n; i++) {
            if (i != dead && !submit(s, DKV_OP_PUT, DKV_LEVEL_QUORUM, s->list[i], &last)) {
                return false;
            }
        }
        for (uint64_t number = first; number <= last; number++) {
            if (!is_applied(s, number)) return false;
        }
    }
    *s->err = dkv_world_start(s->world, s->list[dead]);
    return !*s->err;
}

/* The owner stops during each write, and runs for a moment between them. */
static bool check_slow_owner(const step *s) {
    int via = below(s->c, 2) ? s->outsider : DKV_SIM_ANY;
    unsigned n_slow = 0;
    uint64_t number = NO_OP;
    if (!notice(s)) return false;
    for (unsigned i = 0; i < SLOW_WRITES; i++) {
        dkv_world_pause(s->world, s->list[0]);
        if (!submit(s, DKV_OP_PUT, DKV_LEVEL_QUORUM, via, &number)) return false;
        int64_t end = dkv_world_now(s->world) + STALL_NS;
        dkv_world_run_some(s->world, end, number, UINT32_MAX);
        bool waits = dkv_world_op(s->world, number)->answered_ns < 0;
        if (waits && !run_for(s, end - dkv_world_now(s->world))) return false;
        n_slow += waits;
        dkv_world_resume(s->world, s->list[0]);
        *s->err = dkv_world_run_until_done(s->world, number);
        if (*s->err || !run_for(s, 5 * MS)) return false;
    }
    return 2 * n_slow <= SLOW_WRITES ||
           dkv_check_fail(s->out, DKV_RULE_HELD_UP, number, NO_OP,
                          "%u of %u writes have waited for the slow node", n_slow, SLOW_WRITES);
}

static const struct {
    dkv_fault fault;
    unsigned replicas_min;
    bool (*check)(const step *s);
} steps[] = {
    {DKV_FAULT_ONE_WAY, 3, check_broken_link},
    {DKV_FAULT_ONE_WAY, 2, check_firewall},
    {DKV_FAULT_KILL, 3, check_rivals},
    {DKV_FAULT_PAUSE, 3, check_slow_owner},
};

bool dkv_campaign_check_lasting(campaign *c, int *err, dkv_violation *out) {
    if (dkv_campaign_any_damage(c)) return true; /* the fault would not be the only one */
    for (unsigned i = 0; i < sizeof steps / sizeof *steps; i++) {
        step s = begin(c, i, err, out);
        if (!has_fault(c, steps[i].fault) || s.n < steps[i].replicas_min) continue;
        if (!steps[i].check(&s) || !dkv_campaign_advance(c, NOTICE_NS, false, err, out)) {
            return false;
        }
    }
    return true;
}

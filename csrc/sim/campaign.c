#include "sim/campaign.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "ring/map_change.h"
#include "sim/chaos.h"
#include "sim/operator.h"
#include "sim/updates.h"

#define MS 1000000LL
#define CLIENTS_MAX 8u
#define KEYS_MAX 12u
#define MANY_KEYS_MAX 100u /* most of them are not written again before the end */
#define FORGOTTEN_KEYS 60u /* if deletions are soon forgotten */
#define NODES_MAX 12u
#define OPS_MAX 1500u          /* limited because the check compares them pairwise */
#define QUIET_NS (9000 * MS)   /* longer than any deadline, and enough for nodes to reconnect */
#define SCRUB_NS (240000 * MS) /* to read all logs; damage delays a scrub by up to a minute */
#define HEAL_NS (120000 * MS)  /* from the end of all faults until the replicas are identical */
#define BUSY_MAX 10u           /* attempts, half a second apart */
#define DAMAGED_MAX 150u       /* the same if a disk has unreadable records: given up in a minute */
#define FULL_KEYS 96u          /* written to a disk that gets full */
#define FULL_NS (60000 * MS)   /* until each deletion succeeds, and then until values do */
#define NEW_KEYS 100000u       /* key numbers from here on are written to a full index */
#define UPDATES_EACH 4u        /* each fourth campaign has conditional writes */
#define CLOCK_SALT 0xC10C
#define TTL_SALT 0x5EED
#define NO_OP DKV_CHECK_NO_OP

const char *dkv_fault_name(dkv_fault fault) {
    static const char *const names[] = {
#define DKV_FAULT_NAME(name, text) text,
        DKV_FAULT_MAP(DKV_FAULT_NAME)
#undef DKV_FAULT_NAME
    };
    return names[fault];
}

typedef struct client {
    uint64_t op;  /* in flight; NO_OP: none */
    unsigned key; /* of the last operation */
    int64_t next_ns;
    uint64_t found;       /* an earlier read that returned a value; NO_OP: none */
    bool sends_last_seen; /* its writes carry last_seen */
    dkv_version seen;
} client;

typedef struct campaign {
    dkv_rand rand;
    dkv_world *world;
    dkv_check *check;
    dkv_chaos chaos;
    uint64_t seed;
    dkv_updates updates;
    const dkv_campaign_options *options;
    uint32_t faults;
    client clients[CLIENTS_MAX];
    unsigned n_clients;
    unsigned n_keys;
    int64_t think_ns;
    int64_t length_ns;
    unsigned delete_percent;
    unsigned write_percent;
    bool uses_ttl;       /* some puts have a time to live */
    dkv_rand ttl_rand;   /* chooses them, so that other campaigns stay the same */
    int64_t wrong_ms;    /* the first node's clock is off by this much from the start, or 0 */
    bool has_two_nodes;  /* at the start; otherwise their number is random */
    uint32_t silence_ms; /* after this time a silent peer counts as dead; 0: a peer may also be
                            silent because of the network or a disk */
    uint32_t forget_ms;  /* the nodes forget deletions that are older; DKV_FORGET_NEVER: never */
    uint32_t segment_bytes;
    size_t value_bytes;     /* length of all values; 0: random */
    bool has_short_clients; /* each one performs a single operation, like the command line */
    int rival_via; /* the next operation is a write of rival_key via this node, if it is one */
    unsigned rival_key;
    uint8_t value[DKV_VALUE_MAX];
} campaign;

static uint64_t below(campaign *c, uint64_t bound) {
    return dkv_rand_below(&c->rand, bound);
}

static uint32_t pick(campaign *c, const uint32_t *of, size_t n) {
    return of[below(c, n)];
}

#define PICK(c, ...)                           \
    pick((c), (const uint32_t[]){__VA_ARGS__}, \
         sizeof((const uint32_t[]){__VA_ARGS__}) / sizeof(uint32_t))

static bool has_updates(const campaign *c) {
    return c->seed % UPDATES_EACH == 1;
}

/* ---- the world ---- */

/* The numbers of zones and hosts; 0: members name none. */
typedef struct failure_domains {
    unsigned zones;
    unsigned hosts;
} failure_domains;

static int add_member(campaign *c, dkv_cluster_map *map, unsigned number, failure_domains domains) {
    uint32_t indices[32];
    uint32_t n = 1 + (uint32_t)below(c, 32);
    for (uint32_t i = 0; i < n; i++) indices[i] = i;
    char id[16], zone[16], host[16];
    snprintf(id, sizeof id, "n%u", number);
    snprintf(zone, sizeof zone, "z%u", (unsigned)below(c, domains.zones + 1));
    snprintf(host, sizeof host, "h%u", (unsigned)below(c, domains.hosts + 1));
    return dkv_cluster_map_add(map, &(dkv_member){.id = id,
                                                  .zone = domains.zones ? zone : NULL,
                                                  .host = domains.hosts ? host : NULL,
                                                  .token_indices = indices,
                                                  .n_token_indices = n});
}

static uint16_t spares_of(const campaign *c) {
    return c->faults >> DKV_FAULT_CHANGE & 1 ? DKV_OPERATOR_SPARES : 0;
}

static int make_map(campaign *c, dkv_cluster_map **out) {
    unsigned nodes = 1 + (unsigned)below(c, NODES_MAX);
    if (c->has_two_nodes) nodes = 2;
    unsigned most = nodes < DKV_REPLICATION_MAX ? nodes : DKV_REPLICATION_MAX;
    uint8_t replication = (uint8_t)(1 + below(c, most));
    if (nodes >= 3 && below(c, 2)) replication = 3;
    failure_domains domains = {.zones = below(c, 2) ? (unsigned)below(c, nodes) : 0,
                               .hosts = below(c, 4) ? 0 : (unsigned)below(c, nodes)};
    int err = dkv_cluster_map_new("sim", replication, out);
    nodes += spares_of(c);
    for (unsigned i = 1; !err && i <= nodes; i++) err = add_member(c, *out, i, domains);
    bool has_registry = c->faults >> DKV_FAULT_REGISTRY & 1;
    if (!err && has_registry) err = dkv_cluster_map_set_registry(*out, "etcd://etcd:2379");
    return err;
}

static dkv_net_options choose_net(campaign *c) {
    dkv_net_options net = {.latency.high_us = PICK(c, 200, 500, 500, 2000, 20000),
                           .latency.heavy_tail = below(c, 4) == 0,
                           .slow_ppm = PICK(c, 0, 0, 1000, 20000)};
    if (c->faults >> DKV_FAULT_BREAK & 1) net.break_ppm = PICK(c, 100, 1000, 10000);
    if (c->faults >> DKV_FAULT_DATAGRAM & 1) {
        net.drop_ppm = PICK(c, 0, 1000, 30000);
        net.duplicate_ppm = PICK(c, 0, 1000, 100000);
        net.reorder_ppm = PICK(c, 1000, 100000, 300000);
    }
    return net;
}

/* Whether a peer that is considered dead can only be one whose process has a fault. */
static bool judges_reach(const campaign *c, const dkv_world_options *options) {
    const uint32_t others = 1u << DKV_FAULT_PARTITION | 1u << DKV_FAULT_ONE_WAY |
                            1u << DKV_FAULT_SLOW_LINK | 1u << DKV_FAULT_BREAK |
                            1u << DKV_FAULT_DATAGRAM | 1u << DKV_FAULT_FOREIGN |
                            1u << DKV_FAULT_SLOW_DISK | 1u << DKV_FAULT_CAPACITY;
    uint32_t high_us = options->net.slow_ppm ? 500 : 2000; /* a slow message takes far longer */
    return !(c->faults & others) && options->net.latency.high_us <= high_us;
}

/* Mostly ALWAYS: with the other two, faults excuse more losses. With MEMORY a blackout also undoes
 * all changes of the cluster. */
static dkv_durability choose_durability(campaign *c) {
    dkv_durability chosen =
        (dkv_durability)PICK(c, DKV_DURABILITY_ALWAYS, DKV_DURABILITY_ALWAYS, DKV_DURABILITY_ALWAYS,
                             DKV_DURABILITY_ALWAYS, DKV_DURABILITY_INTERVAL, DKV_DURABILITY_MEMORY);
    bool changes = c->faults >> DKV_FAULT_CHANGE & 1;
    return changes && chosen == DKV_DURABILITY_MEMORY ? DKV_DURABILITY_ALWAYS : chosen;
}

/* In every second campaign, deletions are soon forgotten. */
static uint32_t choose_forget_ms(uint64_t seed) {
    dkv_rand other = {seed}; /* so that other campaigns stay the same */
    if (dkv_rand_below(&other, 2)) return DKV_FORGET_NEVER;
    return dkv_rand_below(&other, 2) ? 200 : 1000;
}

/* Many keys are deleted, and not written again before that is forgotten. */
static void choose_deletions(campaign *c) {
    c->delete_percent = 50;
    c->n_keys = FORGOTTEN_KEYS;
    if (c->think_ns < 50 * MS) c->think_ns = 50 * MS;
    if (c->length_ns < 6000 * MS) c->length_ns = 6000 * MS;
}

static int make_world(campaign *c, uint64_t seed, bool keep_trace) {
    dkv_cluster_map *map = NULL;
    int err = make_map(c, &map);
    if (!err) {
        dkv_world_options options = {.seed = seed,
                                     .map = map,
                                     .spares = spares_of(c),
                                     .net = choose_net(c),
                                     .disk_max_us = PICK(c, 50, 400, 400, 5000, 60000),
                                     .loop_max_us = PICK(c, 1, 20, 20, 1000),
                                     .segment_bytes = PICK(c, 65536, 65536, 1 << 20),
                                     .unsynced_max_bytes = PICK(c, 0, 0, 0, 65536),
                                     .durability = choose_durability(c),
                                     .interval_ms = PICK(c, 1, 100, 1000),
                                     .hints_max = PICK(c, 0, 1, 1, 4),
                                     .scrub_bytes_per_s = PICK(c, 4 << 20, 64 << 20),
                                     .scrub_interval_ms = PICK(c, 1000, 5000),
                                     .keep_trace = keep_trace};
        if (below(c, 4) == 0) { /* short timeouts, with disks fast enough for them */
            options.disk_max_us = PICK(c, 50, 400, 5000);
            options.timing = (dkv_timing){.attempt_ms = 10,
                                          .connect_ms = 50,
                                          .ping_ms = 30,
                                          .silence_ms = 150,
                                          .retry_ms = 50,
                                          .idle_ms = 1000};
        }
        options.relays = below(c, 2);
        options.scatters_updates = has_updates(c) && c->seed / UPDATES_EACH % 2;
        c->forget_ms = options.timing.forget_ms = choose_forget_ms(seed);
        if (c->forget_ms != DKV_FORGET_NEVER) choose_deletions(c);
        options.timing = dkv_timing_or_default(options.timing);
        if (judges_reach(c, &options)) c->silence_ms = options.timing.silence_ms;
        c->segment_bytes = options.segment_bytes;
        err = dkv_world_new(&options, &c->world);
    }
    const dkv_sim_observer observer = {.user = c->check, .message = dkv_check_on_message};
    if (!err) dkv_world_observe(c->world, &observer);
    dkv_cluster_map_del(map);
    return err;
}

/* In some campaigns with keys that expire, a clock is hours wrong before the nodes first meet. Two
 * nodes that are alone then cannot tell which clock is right (member/clocks.c, rule 4). */
static void choose_wrong_clock(campaign *c) {
    dkv_rand other = {c->seed ^ CLOCK_SALT}; /* so that other campaigns stay the same */
    bool may = c->uses_ttl && c->faults >> DKV_FAULT_SKEW & 1;
    if (!may || dkv_rand_below(&other, 2)) return;
    c->wrong_ms = dkv_rand_below(&other, 2) ? 3 * 3600000 : -3 * 3600000;
    c->has_two_nodes = dkv_rand_below(&other, 2);
}

static void choose_work(campaign *c) {
    c->n_clients = 1 + (unsigned)below(c, CLIENTS_MAX);
    c->n_keys = 1 + (unsigned)below(c, below(c, 4) ? KEYS_MAX : MANY_KEYS_MAX);
    c->think_ns = (int64_t)PICK(c, 1, 10, 50, 200) * MS;
    c->rival_via = DKV_SIM_ANY;
    c->has_short_clients = below(c, 4) == 0;
    c->length_ns = (int64_t)(2 + below(c, 10)) * 1000 * MS;
    if (c->think_ns < 5 * MS) c->length_ns = 2000 * MS;
    /* Not with full disks: whether deletions free enough space depends on a few KiB there, and in
     * seed 93 expired values were too much. */
    bool fills = c->faults >> DKV_FAULT_CAPACITY & 1;
    c->uses_ttl = dkv_rand_below(&c->ttl_rand, 3) == 0 && !fills;
    c->delete_percent = PICK(c, 0, 5, 20);
    c->write_percent = PICK(c, 30, 50, 80);
    for (unsigned i = 0; i < c->n_clients; i++) {
        c->clients[i] = (client){.op = NO_OP, .found = NO_OP, .sends_last_seen = below(c, 2)};
    }
}

/* ---- the work ---- */

static dkv_level choose_level(campaign *c) {
    return (dkv_level)PICK(c, DKV_LEVEL_DEFAULT, DKV_LEVEL_DEFAULT, DKV_LEVEL_ONE, DKV_LEVEL_QUORUM,
                           DKV_LEVEL_QUORUM, DKV_LEVEL_ALL);
}

/* A unique value: it begins with the number of its operation. Most values are small, some large. */
static dkv_slice make_value(campaign *c) {
    uint64_t most = below(c, 20) ? 200 : below(c, 10) ? 5000 : below(c, 4) ? 100000 : DKV_VALUE_MAX;
    size_t len = c->value_bytes ? c->value_bytes : 8 + (size_t)below(c, most - 8 + 1);
    memset(c->value, (int)below(c, 256), len);
    dkv_put_le64(c->value, dkv_world_ops(c->world));
    return (dkv_slice){c->value, len};
}

/* "key0", "key1" and so on. Every eighth key has the maximum length. */
static dkv_slice make_key(unsigned number, char text[DKV_KEY_MAX + 1]) {
    int len = snprintf(text, DKV_KEY_MAX + 1, "key%u", number);
    if (number % 8 != 7) return dkv_slice_of(text);
    memset(text + len, '.', DKV_KEY_MAX - (size_t)len);
    return (dkv_slice){(const uint8_t *)text, DKV_KEY_MAX};
}

/* Clients choose the versions of their writes, except for the first ones. */
static uint32_t client_id(const campaign *c, unsigned number) {
    return c->has_short_clients ? CLIENTS_MAX + (uint32_t)dkv_world_ops(c->world) : number;
}

static int submit(campaign *c, unsigned number, dkv_request request, int via, unsigned key_number,
                  uint64_t *out) {
    client *self = &c->clients[number];
    char key[DKV_KEY_MAX + 1];
    self->key = key_number;
    request.key = make_key(key_number, key);
    if (request.op == DKV_OP_PUT) request.value = make_value(c);
    if (dkv_op_writes(request.op) && self->sends_last_seen) request.last_seen = self->seen;
    return dkv_world_submit(c->world, client_id(c, number), via, &request, out);
}

/* Sometimes lets another client write the key through a replica that has not confirmed this write,
 * and thus may not know the version that the next write must exceed. */
static void choose_rival(campaign *c, unsigned key, const dkv_sim_result *result) {
    if (result->outcome != DKV_OUTCOME_APPLIED || !result->missing.n || below(c, 4)) return;
    c->rival_via = result->missing.nodes[below(c, result->missing.n)];
    c->rival_key = key;
}

static int submit_rival(campaign *c, unsigned number) {
    dkv_request request = {.op = DKV_OP_PUT, .level = choose_level(c), .timeout_ms = 2000};
    int via = c->rival_via;
    c->rival_via = DKV_SIM_ANY;
    return submit(c, number, request, via, c->rival_key, &c->clients[number].op);
}

/* Writes what the client has read before, with its version, as when a backup is restored. */
static int submit_copy(campaign *c, unsigned number) {
    client *self = &c->clients[number];
    const dkv_sim_op *found = dkv_world_op(c->world, self->found);
    dkv_request request = {.op = DKV_OP_PUT,
                           .level = PICK(c, DKV_LEVEL_QUORUM, DKV_LEVEL_ALL),
                           .timeout_ms = 2000,
                           .copies = true,
                           .version = found->result.version,
                           .key = found->request.key,
                           .value = found->result.value,
                           .expires_ms = found->result.expires_ms};
    int via = below(c, 4) ? DKV_SIM_ANY : (int)below(c, c->chaos.n_nodes);
    self->found = NO_OP;
    return dkv_world_submit(c->world, client_id(c, number), via, &request, &self->op);
}

/* Short times end during the campaign. Long ones end early only by a clock that is hours ahead. */
static uint64_t choose_ttl(campaign *c) {
    static const uint64_t choices_ms[] = {0, 0, 0, 300, 2000, 3600000};
    return c->uses_ttl ? choices_ms[dkv_rand_below(&c->ttl_rand, 6)] : 0;
}

static int submit_random(campaign *c, unsigned number) {
    if (c->clients[number].found != NO_OP && below(c, 20) == 0) return submit_copy(c, number);
    dkv_request request = {
        .op = DKV_OP_GET, .level = choose_level(c), .timeout_ms = PICK(c, 50, 500, 2000, 5000)};
    if (below(c, 100) < c->write_percent) {
        request.op = below(c, 100) < c->delete_percent ? DKV_OP_DELETE : DKV_OP_PUT;
        if (request.op == DKV_OP_PUT) request.ttl_ms = choose_ttl(c);
    }
    int via = below(c, 4) ? DKV_SIM_ANY : (int)below(c, c->chaos.n_nodes);
    return submit(c, number, request, via, (unsigned)below(c, c->n_keys), &c->clients[number].op);
}

/* Sometimes cuts the power of a node that has just confirmed a write. */
static void cut_power_of_holder(campaign *c, const dkv_sim_result *result) {
    bool may = c->faults >> DKV_FAULT_POWER_CUT & 1 && result->holding.n > 0;
    if (!may || result->outcome != DKV_OUTCOME_APPLIED || below(c, 32)) return;
    dkv_world_power_cut(c->world, result->holding.nodes[below(c, result->holding.n)]);
}

static int step_client(campaign *c, unsigned number) {
    client *self = &c->clients[number];
    int64_t now = dkv_world_now(c->world);
    if (self->op != NO_OP) {
        const dkv_sim_op *op = dkv_world_op(c->world, self->op);
        if (op->answered_ns < 0) return DKV_OK;
        if (dkv_version_cmp(op->result.version, self->seen) > 0) self->seen = op->result.version;
        cut_power_of_holder(c, &op->result);
        if (!op->request.copies) choose_rival(c, self->key, &op->result);
        if (op->request.op == DKV_OP_GET && op->result.err == DKV_OK) self->found = self->op;
        self->op = NO_OP;
        self->next_ns = now + (int64_t)below(c, 2 * (uint64_t)c->think_ns);
    }
    if (dkv_world_ops(c->world) >= OPS_MAX) return DKV_OK;
    if (c->rival_via != DKV_SIM_ANY) return submit_rival(c, number);
    return now >= self->next_ns ? submit_random(c, number) : DKV_OK;
}

/* ---- the course ---- */

/* Lets time pass. `busy`: clients submit operations. */
static bool advance(campaign *c, int64_t ns, bool busy, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + ns;
    while (dkv_world_now(c->world) < end) {
        if (!dkv_chaos_act(&c->chaos, out)) return false;
        for (unsigned i = 0; busy && !*err && i < c->n_clients; i++) *err = step_client(c, i);
        if (busy && !*err) *err = dkv_updates_step(&c->updates);
        uint64_t slice_us = busy ? 2000 : 50000;
        if (!*err) *err = dkv_world_run_for(c->world, (int64_t)(1 + below(c, slice_us)) * 1000);
        if (*err || !dkv_check_running(c->check, c->world, out)) return false;
        if (!dkv_check_maps(c->world, out)) return false;
        if (c->options->passed) c->options->passed(c->options->user, c->world);
        if (c->silence_ms && !dkv_check_reach(c->check, c->world, c->silence_ms, out)) return false;
    }
    return true;
}

static bool check_disks(campaign *c, dkv_violation *out) {
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) dkv_world_power_cut(c->world, i);
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) {
        if (!dkv_world_is_member(c->world, i)) continue;
        if (!dkv_check_disk(c->check, c->world, i, out)) return false;
    }
    return true;
}

static bool any_damage(const campaign *c) {
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) {
        if (dkv_world_damaged_at(c->world, i) >= 0) return true;
    }
    return false;
}

/* Whether an operation that failed this way may succeed a moment later: a node is busy, or it has
 * just found a damaged record and is fetching it from another node. */
static bool is_temporary(const campaign *c, int failure) {
    bool heals = failure == DKV_ERR_UNAVAILABLE || failure == DKV_ERR_DATA_LOSS;
    return failure == DKV_ERR_BUSY || (heals && any_damage(c));
}

/* Runs one operation that must succeed, after some attempts if the errors are temporary. */
static bool must_succeed(campaign *c, dkv_op op, dkv_level level, unsigned key, int *err,
                         dkv_violation *out) {
    for (unsigned tries_left = any_damage(c) ? DAMAGED_MAX : BUSY_MAX;; tries_left--) {
        uint64_t number;
        *err = submit(c, 0, (dkv_request){.op = op, .level = level}, DKV_SIM_ANY, key, &number);
        if (!*err) *err = dkv_world_run_until_done(c->world, number);
        if (*err) return false;
        const dkv_sim_result *result = &dkv_world_op(c->world, number)->result;
        bool absent = op == DKV_OP_GET && result->err == DKV_ERR_NOT_FOUND;
        if (result->err == DKV_OK || absent) return true;
        if (!is_temporary(c, result->err) || tries_left == 0) {
            return dkv_check_fail(out, DKV_RULE_UNAVAILABLE, number, NO_OP, "%s: %s",
                                  dkv_err_name(result->err), result->detail);
        }
        if (!advance(c, 500 * MS, false, err, out)) return false;
    }
}

/* Whether every node must know which keys exist. A node that has lost data does not, until its
 * peers have healed it; without peers it never does. A full disk can cause a loss too: a segment
 * that was removed without a note counts as lost (store/merge.h). */
static bool is_healed(const campaign *c) {
    bool has_peers = dkv_ring_replication(dkv_world_ring(c->world)) > 1;
    bool was_full = c->faults >> DKV_FAULT_CAPACITY & 1;
    return has_peers || (!was_full && !any_damage(c));
}

/* Checks that writes succeed, and reads if they must. */
static bool check_serving(campaign *c, int *err, dkv_violation *out) {
    bool reads = is_healed(c);
    for (unsigned key = 0; key < c->n_keys; key++) {
        if (reads && !must_succeed(c, DKV_OP_GET, DKV_LEVEL_ALL, key, err, out)) return false;
        if (!must_succeed(c, DKV_OP_PUT, DKV_LEVEL_ALL, key, err, out)) return false;
        if (!must_succeed(c, DKV_OP_GET, DKV_LEVEL_ONE, key, err, out)) return false;
    }
    return true;
}

/* ---- a full disk ---- */

static uint16_t choose_member(campaign *c) {
    uint16_t node;
    do {
        node = (uint16_t)below(c, c->chaos.n_nodes);
    } while (!dkv_world_is_member(c->world, node));
    return node;
}

/* Finds the next key number of which `node` is a replica. */
static unsigned next_key_of(campaign *c, uint16_t node, unsigned number) {
    const dkv_ring *ring = dkv_world_ring(c->world);
    for (;; number++) {
        char text[DKV_KEY_MAX + 1];
        const uint16_t *list = dkv_ring_replicas(ring, dkv_hash_key(make_key(number, text)).token);
        for (unsigned i = 0; i < dkv_ring_replication(ring); i++) {
            if (list[i] == node) return number;
        }
    }
}

/* Repeats one operation until it succeeds, for FULL_NS at most. */
static bool succeeds_soon(campaign *c, dkv_op op, dkv_level level, unsigned key, int *err,
                          dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + FULL_NS;
    for (;;) {
        uint64_t number;
        *err = submit(c, 0, (dkv_request){.op = op, .level = level}, DKV_SIM_ANY, key, &number);
        if (!*err) *err = dkv_world_run_until_done(c->world, number);
        if (*err) return false;
        const dkv_sim_result *result = &dkv_world_op(c->world, number)->result;
        if (result->err == DKV_OK) return true;
        if (dkv_world_now(c->world) >= end) {
            return dkv_check_fail(out, DKV_RULE_STAYS_FULL, number, NO_OP, "%s: %s",
                                  dkv_err_name(result->err), result->detail);
        }
        if (!advance(c, 500 * MS, false, err, out)) return false;
    }
}

/* Ends the process in some way, or not. dkv_chaos_act starts it again. */
static void end_somehow(campaign *c, uint16_t node) {
    switch (below(c, 4)) {
    case 0: dkv_world_kill(c->world, node); break;
    case 1: dkv_world_power_cut(c->world, node); break;
    case 2: dkv_world_stop(c->world, node); break;
    default: break;
    }
}

/* Writes values until the disk of `node` is full and beyond: the last ones reach only the other
 * replicas. The first ones must reach the disk, because its capacity depends on what it holds. */
static bool fill_disk(campaign *c, uint16_t node, const unsigned *keys, int *err,
                      dkv_violation *out) {
    for (unsigned i = 0; i < FULL_KEYS; i++) {
        if (i == FULL_KEYS / 4) {
            uint64_t room = (uint64_t)c->segment_bytes * (38 + below(c, 8)) / 8;
            dkv_world_tell_space(c->world, node, true);
            dkv_world_capacity(c->world, node, dkv_world_disk_bytes(c->world, node) + room);
        }
        uint64_t number;
        dkv_level level = i < FULL_KEYS / 4 ? DKV_LEVEL_ALL : DKV_LEVEL_QUORUM;
        dkv_request put = {.op = DKV_OP_PUT, .level = level};
        c->value_bytes = c->segment_bytes / 20 + (size_t)below(c, c->segment_bytes / 20);
        *err = submit(c, 0, put, DKV_SIM_ANY, keys[i], &number);
        if (!*err) *err = dkv_world_run_until_done(c->world, number);
        if (*err) return false;
    }
    end_somehow(c, node);
    return advance(c, (int64_t)below(c, 10000) * MS, false, err, out);
}

/* Checks that a full disk is usable again when most of its keys were deleted. */
static bool check_full_disk(campaign *c, int *err, dkv_violation *out) {
    unsigned keys[FULL_KEYS], next = MANY_KEYS_MAX;
    uint16_t node = choose_member(c);
    for (unsigned i = 0; i < FULL_KEYS; i++) {
        keys[i] = next_key_of(c, node, next);
        next = keys[i] + 1;
    }
    if (!fill_disk(c, node, keys, err, out)) return false;
    for (unsigned i = FULL_KEYS; i-- > 1;) { /* in random order, so that all segments thin out */
        unsigned k = (unsigned)below(c, i + 1), key = keys[i];
        keys[i] = keys[k];
        keys[k] = key;
    }
    for (unsigned i = 0; i < FULL_KEYS; i++) {
        if (i % 8 == 7) continue;
        if (below(c, FULL_KEYS) == 0) end_somehow(c, node);
        if (!succeeds_soon(c, DKV_OP_DELETE, DKV_LEVEL_QUORUM, keys[i], err, out)) return false;
    }
    for (unsigned i = 0; i < 4; i++) {
        if (!succeeds_soon(c, DKV_OP_PUT, DKV_LEVEL_ALL, keys[i], err, out)) return false;
    }
    dkv_world_capacity(c->world, node, 0);
    c->value_bytes = 0;
    return advance(c, QUIET_NS, false, err, out);
}

/* ---- a full index ---- */

/* Writes new keys to `node` until one is refused. */
static bool fill_index(campaign *c, uint16_t node, int *err, dkv_violation *out) {
    unsigned key = NEW_KEYS;
    for (unsigned i = 0; i < FULL_KEYS; i++) {
        uint64_t number;
        key = next_key_of(c, node, key + 1);
        dkv_request put = {.op = DKV_OP_PUT, .level = DKV_LEVEL_ALL};
        *err = submit(c, 0, put, DKV_SIM_ANY, key, &number);
        if (!*err) *err = dkv_world_run_until_done(c->world, number);
        if (*err) return false;
        const dkv_sim_result *result = &dkv_world_op(c->world, number)->result;
        if (result->err != DKV_ERR_NO_MEMORY) continue;
        if (result->outcome == DKV_OUTCOME_NOT_APPLIED) return true;
        return dkv_check_fail(out, DKV_RULE_REFUSES_HALFWAY, number, NO_OP, "%s", result->detail);
    }
    return dkv_check_fail(out, DKV_RULE_REFUSES_HALFWAY, NO_OP, NO_OP,
                          "node %u has a full index and takes new keys", node);
}

/* Checks that a node with a full index refuses new keys, and still takes changes of the others. */
static bool check_full_index(campaign *c, int *err, dkv_violation *out) {
    uint16_t node = choose_member(c);
    unsigned known = next_key_of(c, node, NEW_KEYS);
    if (!must_succeed(c, DKV_OP_PUT, DKV_LEVEL_ALL, known, err, out)) return false;
    dkv_world_limit_index(c->world, node, 1);
    if (!fill_index(c, node, err, out)) return false;
    if (!must_succeed(c, DKV_OP_PUT, DKV_LEVEL_ALL, known, err, out)) return false;
    if (!must_succeed(c, DKV_OP_DELETE, DKV_LEVEL_ALL, known, err, out)) return false;
    if (!must_succeed(c, DKV_OP_PUT, DKV_LEVEL_ALL, known, err, out)) return false;
    dkv_world_limit_index(c->world, node, 0);
    return advance(c, QUIET_NS, false, err, out);
}

/* ---- listing keys ---- */

/* The last operation on the key at `token`, which makes the report show the key's history. */
static uint64_t last_op_of(const campaign *c, uint64_t token) {
    uint64_t number = dkv_world_ops(c->world);
    while (number-- > 0) {
        const dkv_sim_op *op = dkv_world_op(c->world, number);
        if (dkv_hash_key(op->request.key).token == token) return number;
    }
    return NO_OP;
}

/* Compares a page with the index of the node that has listed it. */
static bool check_page(const campaign *c, uint16_t node, dkv_key_hash from,
                       const dkv_sim_page *page, dkv_violation *out) {
    const dkv_store *store = dkv_node_store(dkv_world_node(c->world, node));
    dkv_key_hash hash;
    dkv_store_entry entry;
    size_t n = 0;
    while (dkv_store_next(store, from, &hash, &entry) == DKV_OK) {
        if (!page->is_last && dkv_key_hash_cmp(hash, page->next) >= 0) break;
        if (entry.kind == DKV_KIND_VALUE &&
            !dkv_check_has_ended(c->check, c->world, entry.version)) {
            bool is_listed =
                n < page->n && dkv_key_hash_cmp(dkv_hash_key(page->keys[n]), hash) == 0;
            if (!is_listed) {
                return dkv_check_fail(out, DKV_RULE_WRONG_LIST, last_op_of(c, hash.token), NO_OP,
                                      "node %u left out this key", node);
            }
            n++;
        }
        from = hash;
        if (!dkv_key_hash_next(&from)) break;
    }
    if (n == page->n) return true;
    return dkv_check_fail(out, DKV_RULE_WRONG_LIST, NO_OP, NO_OP,
                          "node %u listed %zu keys, but it has %zu there", node, page->n, n);
}

/* Lists all keys, each page through some replica. A node that is not in sync refuses. */
static bool check_listing(campaign *c, int *err, dkv_violation *out) {
    const dkv_ring *ring = dkv_world_ring(c->world);
    dkv_keys_request request = {.with_values = below(c, 2)};
    for (bool ends = false; !ends;) {
        const uint16_t *list = dkv_ring_replicas(ring, request.from.token);
        uint16_t node = list[below(c, dkv_ring_replication(ring))];
        dkv_sim_page page;
        *err = dkv_world_list_keys(c->world, node, &request, &page);
        bool good = !*err;
        if (good && !page.err) good = check_page(c, node, request.from, &page, out);
        if (good && page.err && is_healed(c) && !is_temporary(c, page.err)) {
            good = dkv_check_fail(out, DKV_RULE_WRONG_LIST, NO_OP, NO_OP, "node %u: %s", node,
                                  dkv_err_name(page.err));
        }
        ends = page.err || page.is_last;
        request.from = page.next;
        dkv_sim_page_free(&page);
        if (!good) return false;
    }
    return true;
}

/* ---- the whole course ---- */

/* Waits until the replicas are identical, for HEAL_NS at most. */
static bool check_converged(campaign *c, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + HEAL_NS;
    while (!dkv_check_converged(c->check, c->world, out)) {
        if (dkv_world_now(c->world) >= end) return false;
        if (!advance(c, 1000 * MS, false, err, out)) return false;
    }
    return true;
}

/* The number of deletions that the node has not forgotten. Those by clocks that were hours ahead do
 * not count: the horizon passes them only then. */
static uint64_t count_deletions(const campaign *c, dkv_node *node) {
    dkv_hlc now = dkv_hlc_of_ms(dkv_sim_true_ms(dkv_world_now(c->world)));
    const dkv_store *store = dkv_node_store(node);
    dkv_key_hash at = {0};
    dkv_store_entry entry;
    uint64_t n = 0;
    while (!dkv_store_next(store, at, &at, &entry)) {
        n += entry.kind == DKV_KIND_TOMBSTONE && entry.version.hlc <= now;
        if (!dkv_key_hash_next(&at)) break;
    }
    return n;
}

/* Waits until all nodes have forgotten all deletions, for HEAL_NS at most. */
static bool check_forgotten(campaign *c, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + HEAL_NS;
    for (uint16_t i = 0; i < c->chaos.n_nodes && c->forget_ms != DKV_FORGET_NEVER; i++) {
        dkv_node *running;
        while ((running = dkv_world_node(c->world, i)) && dkv_world_is_member(c->world, i)) {
            uint64_t left = count_deletions(c, running);
            if (!left) break;
            if (dkv_world_now(c->world) >= end) {
                return dkv_check_fail(out, DKV_RULE_KEEPS_DELETED, NO_OP, NO_OP,
                                      "node %u still has %" PRIu64 " tombstones", i, left);
            }
            if (!advance(c, 500 * MS, false, err, out)) return false;
        }
    }
    return true;
}

static uint64_t scrub_passes(const campaign *c, uint16_t node) {
    const dkv_node *running = dkv_world_node(c->world, node);
    dkv_node_status status = {0};
    if (running) dkv_node_status_get(running, &status);
    return status.store.scrub_passes;
}

/* Waits until every node has read its whole log again. The pass that is running now may have
 * started earlier, so two passes must end. */
static bool wait_for_scrub(campaign *c, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + SCRUB_NS;
    for (uint16_t i = 0; i < c->chaos.n_nodes; i++) {
        uint64_t upto = scrub_passes(c, i) + 2;
        while (dkv_world_is_member(c->world, i) && scrub_passes(c, i) < upto) {
            if (dkv_world_now(c->world) >= end) {
                return dkv_check_fail(out, DKV_RULE_NOT_CONVERGED, NO_OP, NO_OP,
                                      "node %u has not scrubbed its whole log", i);
            }
            if (!advance(c, 500 * MS, false, err, out)) return false;
        }
    }
    return true;
}

/* Whether a change has to stop for good: more than half of those who decide about its next step
 * have lost their votes with their disks. */
static bool is_stuck(const campaign *c) {
    const dkv_cluster_map *map = dkv_world_map(c->world);
    unsigned voters = 0, forgetful = 0;
    bool must_change = map->move != DKV_MOVE_NONE;
    DKV_EACH_MEMBER(i, map) {
        const dkv_node *running = dkv_world_node(c->world, i);
        must_change |= map->members[i].lost;
        if (!dkv_map_is_voter(map, i)) continue;
        voters++;
        forgetful += running && !dkv_node_remembers_votes(running);
    }
    return must_change && 2 * forgetful > voters;
}

/* Whether all disks that knew the latest map are lost. Then the nodes begin again with the first
 * one. */
static bool is_forgotten(const campaign *c) {
    const dkv_cluster_map *latest = dkv_world_map(c->world);
    DKV_EACH_MEMBER(i, latest) {
        const dkv_node *running = dkv_world_node(c->world, i);
        if (running && dkv_node_map(running)->epoch == latest->epoch) return false;
    }
    return true;
}

/* Waits until the last change of the cluster is over, and no member is lost. */
static bool wait_for_change(campaign *c, int *err, dkv_violation *out) {
    int64_t end = dkv_world_now(c->world) + HEAL_NS;
    while (dkv_world_map(c->world)->move != DKV_MOVE_NONE ||
           dkv_operator_remove_lost(c->world, &c->rand)) {
        if (dkv_world_now(c->world) >= end) {
            return dkv_check_fail(out, DKV_RULE_NOT_CONVERGED, NO_OP, NO_OP,
                                  "the change of the cluster does not end");
        }
        if (!advance(c, 500 * MS, false, err, out)) return false;
    }
    return true;
}

static bool run(campaign *c, int *err, dkv_violation *out) {
    if (!advance(c, c->length_ns, true, err, out)) return false;
    dkv_chaos_end(&c->chaos);
    if (!advance(c, QUIET_NS, false, err, out)) return false;
    if (is_stuck(c) || is_forgotten(c)) return true;
    if (!wait_for_change(c, err, out)) return false;
    if (!wait_for_scrub(c, err, out) || !check_converged(c, err, out)) return false;
    if (!dkv_check_whole(c->check, c->world, out) || !check_disks(c, out)) return false;
    if (!advance(c, QUIET_NS, false, err, out)) return false;
    if (!check_serving(c, err, out)) return false;
    bool good = true;
    if (is_healed(c)) *err = dkv_updates_check_serving(&c->updates, &good, out);
    if (*err || !good) return false;
    bool fills = c->faults >> DKV_FAULT_CAPACITY & 1;
    if (fills && !check_full_disk(c, err, out)) return false;
    if (fills && !check_full_index(c, err, out)) return false;
    if (!advance(c, QUIET_NS, false, err, out))
        return false; /* lets the slower halves of hedged reads end */
    if (!check_converged(c, err, out)) return false;
    if (is_healed(c) && !check_forgotten(c, err, out)) return false;
    if (!dkv_check_whole(c->check, c->world, out)) return false;
    if (!check_listing(c, err, out)) return false;
    return dkv_check_history(c->check, c->world, out) && check_disks(c, out);
}

static void report_world(const campaign *c, dkv_campaign_report *report) {
    dkv_world *world = c->world;
    report->faults = c->faults;
    report->n_nodes = c->chaos.n_nodes;
    report->replication = (uint8_t)dkv_ring_replication(dkv_world_ring(world));
    report->ops = dkv_world_ops(world);
    for (uint64_t i = 0; i < report->ops; i++) {
        const dkv_sim_op *op = dkv_world_op(world, i);
        bool good = op->answered_ns >= 0 && op->result.err == DKV_OK;
        report->applied += good && dkv_op_writes(op->request.op);
        report->found += good && !dkv_op_writes(op->request.op);
    }
    dkv_sim_counts counts = dkv_world_counts(world);
    memcpy(report->n_faults, c->chaos.n_faults, sizeof report->n_faults);
    report->n_faults[DKV_FAULT_BREAK] = (uint32_t)counts.broken;
    report->n_faults[DKV_FAULT_DATAGRAM] = (uint32_t)counts.disturbed;
    report->messages = counts.messages;
    report->events = counts.events;
    report->trace_hash = dkv_world_trace(world)->hash;
    report->ns = dkv_world_now(world);
}

int dkv_sim_campaign(uint64_t seed, const dkv_campaign_options *options,
                     dkv_campaign_report *report, dkv_world **world_out) {
    campaign *c = calloc(1, sizeof *c);
    if (!c) return DKV_ERR_NO_MEMORY;
    c->options = options;
    c->rand.state = c->seed = seed;
    c->ttl_rand.state = seed ^ TTL_SALT;
    c->faults = dkv_chaos_choose(&c->rand, options->faults);
    choose_work(c);
    choose_wrong_clock(c);
    dkv_campaign_report result = {0};
    int err = dkv_check_new(&c->check);
    if (!err && !(c->faults & ~(1u << DKV_FAULT_SKEW))) dkv_check_trust_clocks(c->check);
    unsigned hard = 1u << DKV_FAULT_SKEW | 1u << DKV_FAULT_KILL | 1u << DKV_FAULT_PARTITION;
    if (!err && !(c->faults & ~hard)) dkv_check_forbid_early_ends(c->check);
    if (!err) err = make_world(c, dkv_rand_next(&c->rand), options->keep_trace);
    uint32_t injected = c->wrong_ms ? c->faults & ~(1u << DKV_FAULT_SKEW) : c->faults;
    if (!err) err = dkv_chaos_init(&c->chaos, c->world, injected, dkv_rand_next(&c->rand));
    if (!err && c->wrong_ms) dkv_chaos_skew_first(&c->chaos, c->wrong_ms, c->length_ns);
    if (!err && has_updates(c)) {
        dkv_updates_init(&c->updates, c->world, seed, c->length_ns);
    }
    c->chaos.has_one_clock = c->uses_ttl;
    if (!err) {
        result.ok = run(c, &err, &result.violation);
        report_world(c, &result);
    }
    if (!err) {
        *report = result;
        if (world_out) {
            dkv_world_observe(c->world, NULL);
            *world_out = c->world;
            c->world = NULL;
        }
    }
    dkv_chaos_free(&c->chaos);
    dkv_world_del(c->world);
    dkv_check_del(c->check);
    free(c);
    return err;
}

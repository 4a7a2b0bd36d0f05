#include "campaign/campaign.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "campaign/campaign_state.h"
#include "campaign/workloads/scripts.h"
#include "sim/operator.h"

#define KEYS_MAX 12u
#define FORGOTTEN_KEYS 60u /* if deletions are soon forgotten */
#define NODES_MAX 12u
#define FEW_EACH 5u    /* of so many seeds, ... */
#define FEW_AT 0u      /* ... this one has two or three kinds of faults, */
#define LONE_AT 4u     /* and this one has one kind or none */
#define NONE_ONE_IN 4u /* of the latter */
#define FEW_SALT 0xFE12
#define CLOCK_SALT 0xC10C
#define TEAM_SALT 0x7EA5
#define TTL_SALT 0x5EED
#define RESTART_SALT 0xBAC4

const char *dkv_fault_name(dkv_fault fault) {
    static const char *const names[] = {
#define DKV_FAULT_NAME(name, text) text,
        DKV_FAULT_MAP(DKV_FAULT_NAME)
#undef DKV_FAULT_NAME
    };
    return names[fault];
}

/* Whether clients send requests on which a majority decides. */
static bool has_rounds(const campaign *c) {
    return c->parts & (DKV_PART(UPDATES) | DKV_PART(CACHE) | DKV_PARTS_WITH_PAGES);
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

static bool has_operator(const campaign *c) {
    return has_fault(c, DKV_FAULT_CHANGE) || has_fault(c, DKV_FAULT_DEATH);
}

static uint16_t spares_of(const campaign *c) {
    return has_operator(c) ? DKV_OPERATOR_SPARES : 0;
}

static int make_map(campaign *c, dkv_cluster_map **out) {
    unsigned nodes = 1 + (unsigned)below(c, NODES_MAX);
    if (c->has_two_nodes || (only_restarts(c) && nodes == 1)) nodes = 2;
    if (c->single.is_on) nodes = nodes > 6 ? nodes - 4 : 3;
    unsigned most = nodes < DKV_REPLICATION_MAX ? nodes : DKV_REPLICATION_MAX;
    uint8_t replication = (uint8_t)(1 + below(c, most));
    if (nodes >= 3 && below(c, 2)) replication = 3;
    if (only_restarts(c) && replication == 1) replication = 2;
    if (c->single.is_on && replication < 3) replication = 3;
    failure_domains domains = {.zones = below(c, 2) ? (unsigned)below(c, nodes) : 0,
                               .hosts = below(c, 4) ? 0 : (unsigned)below(c, nodes)};
    int err = dkv_cluster_map_new("sim", replication, out);
    nodes += spares_of(c);
    for (unsigned i = 1; !err && i <= nodes; i++) err = add_member(c, *out, i, domains);
    bool has_registry = has_fault(c, DKV_FAULT_REGISTRY);
    if (!err && has_registry) err = dkv_cluster_map_set_registry(*out, "etcd://etcd:2379");
    return err;
}

static dkv_net_options choose_net(campaign *c) {
    dkv_net_options net = {.latency.high_us = PICK(c, 200, 500, 500, 2000, 20000),
                           .latency.heavy_tail = below(c, 4) == 0,
                           .slow_ppm = PICK(c, 0, 0, 1000, 20000)};
    if (has_fault(c, DKV_FAULT_BREAK)) net.break_ppm = PICK(c, 100, 1000, 10000);
    if (has_fault(c, DKV_FAULT_DATAGRAM)) {
        net.drop_ppm = PICK(c, 0, 1000, 30000);
        net.duplicate_ppm = PICK(c, 0, 1000, 100000);
        net.reorder_ppm = PICK(c, 1000, 100000, 300000);
    }
    return net;
}

/* Whether a peer that is considered dead can only be one whose process has a fault. */
static bool judges_reach(const campaign *c, const dkv_world_options *options) {
    const uint32_t others =
        1u << DKV_FAULT_PARTITION | 1u << DKV_FAULT_ONE_WAY | 1u << DKV_FAULT_SLOW_LINK |
        1u << DKV_FAULT_BREAK | 1u << DKV_FAULT_DATAGRAM | 1u << DKV_FAULT_FOREIGN |
        1u << DKV_FAULT_SLOW_DISK | 1u << DKV_FAULT_CAPACITY | 1u << DKV_FAULT_UPGRADE;
    uint32_t high_us = options->net.slow_ppm ? 500 : 2000; /* a slow message takes far longer */
    return !(c->faults & others) && options->net.latency.high_us <= high_us;
}

/* Mostly ALWAYS: with the other two, faults excuse more losses. With MEMORY a blackout also undoes
 * all changes of the cluster. */
static dkv_durability choose_durability(campaign *c) {
    dkv_durability chosen =
        (dkv_durability)PICK(c, DKV_DURABILITY_ALWAYS, DKV_DURABILITY_ALWAYS, DKV_DURABILITY_ALWAYS,
                             DKV_DURABILITY_ALWAYS, DKV_DURABILITY_INTERVAL, DKV_DURABILITY_MEMORY);
    bool changes = has_operator(c) || has_fault(c, DKV_FAULT_UPGRADE);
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

/* Whether nothing fails or is slow, and the world does not scatter conditional writes. */
static bool is_calm(const campaign *c, const dkv_world_options *options) {
    const dkv_net_options *net = &options->net;
    bool is_even = !net->slow_ppm && !net->latency.heavy_tail;
    uint32_t answer_us = 2 * (options->disk_max_us + options->loop_max_us + net->latency.high_us);
    return !c->faults && !options->scatters_updates && is_even &&
           2 * answer_us < options->timing.attempt_ms * 1000;
}

/* With planned restarts as the only fault, or one fault at a time, nothing else may make a request
 * fail. */
static void make_healthy(dkv_world_options *options) {
    options->net = (dkv_net_options){.latency.high_us = options->net.latency.high_us};
    if (options->net.latency.high_us > 2000) options->net.latency.high_us = 2000;
    if (options->disk_max_us > 5000) options->disk_max_us = 5000;
    options->unsynced_max_bytes = 0;
    options->timing = (dkv_timing){0};
    options->in_sync = true;
}

static void on_message(void *user, uint16_t from, uint16_t to, const dkv_message *message) {
    campaign *c = user;
    dkv_check_on_message(c->check, from, to, message);
    if (c->holds.all) dkv_holds_see(c, from, to, message);
}

static void on_record(void *user, const dkv_record *record) {
    dkv_check_on_record(((campaign *)user)->check, record);
}

static uint32_t on_deliver(void *user, uint16_t node, const dkv_publication *publication) {
    return dkv_subscriber_deliver(&((campaign *)user)->subscriber, node, publication);
}

static void on_miss(void *user, uint16_t node) {
    dkv_subscriber_close(&((campaign *)user)->subscriber, node);
}

static bool has_subscribers(void *user, uint16_t node) {
    return dkv_subscriber_is_at(&((campaign *)user)->subscriber, node);
}

static void on_subscribed(void *user, uint32_t id, const dkv_reply *reply) {
    dkv_subscriber_confirm(&((campaign *)user)->subscriber, id, reply);
}

/* Options that drive the workloads into rare paths. */
static void choose_variants(campaign *c, dkv_world_options *options) {
    bool has_single_keys = c->parts & (DKV_PART(UPDATES) | DKV_PART(COMMANDS));
    bool has_transactions = c->parts & (DKV_PART(TRANSACTIONS) | DKV_PART(QUEUES));
    options->is_crowded = options->relays && below(c, 3) == 0;
    options->scatters_updates =
        has_rounds(c) && !only_restarts(c) && below(c, has_single_keys ? 2 : 4) == 0;
    options->has_heavy = has_part(c, DKV_PART_HEAVY);
    options->is_cramped = options->has_heavy || (has_transactions && below(c, 3) == 0);
    c->single.is_timed = c->single.is_on && !options->scatters_updates && !options->is_cramped &&
                         !options->is_crowded;
    options->all_cache = c->single.is_timed; /* a drill compares the latencies of two homes */
    if (c->parts & DKV_PARTS_WITH_PAGES) dkv_large_init(c, options);
    dkv_longs_init(c, options);
}

/* Half of the clusters that change get their teams only when the operator regroups them. */
static void choose_teams(const campaign *c, dkv_world_options *options) {
    dkv_rand other = {c->seed ^ TEAM_SALT}; /* so that other campaigns stay the same */
    options->team_tokens = (uint8_t)(2 + dkv_rand_below(&other, 10));
    bool waits = has_operator(c) && dkv_rand_below(&other, 2);
    options->begins_in_teams = !waits && !has_fault(c, DKV_FAULT_UPGRADE);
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
        if (has_fault(c, DKV_FAULT_UPGRADE)) {
            options.old_machines = dkv_upgrades_choose(c->seed);
            options.old_level = dkv_upgrades_old_level(c->seed);
        }
        if (only_restarts(c) || c->single.is_on) make_healthy(&options);
        if (has_part(c, DKV_PART_TEAMS)) choose_teams(c, &options);
        options.relays = below(c, 2);
        c->has_sets = has_part(c, DKV_PART_SETS);
        choose_variants(c, &options);
        options.run_script = c->options->run_script ? c->options->run_script : dkv_scripts_imitate;
        c->forget_ms = options.timing.forget_ms = choose_forget_ms(seed);
        if (c->forget_ms != DKV_FORGET_NEVER) choose_deletions(c);
        options.timing.absence_ms = DKV_ABSENCE_NEVER; /* that is for drills/absence.c */
        c->is_swift = !options.timing.silence_ms && options.disk_max_us <= 5000 &&
                      !options.scatters_updates && !options.is_crowded;
        options.timing = dkv_timing_or_default(options.timing);
        if (judges_reach(c, &options)) c->silence_ms = options.timing.silence_ms;
        dkv_outcomes_init(&c->outcomes, &options, c->single.is_on);
        c->segment_bytes = options.segment_bytes;
        c->starts_empty = options.durability == DKV_DURABILITY_MEMORY;
        dkv_check_options assumed = {.clocks_known = !(c->faults & ~(1u << DKV_FAULT_SKEW)),
                                     .is_calm = is_calm(c, &options)};
        c->is_calm = assumed.is_calm;
        err = dkv_world_new(&options, &c->world);
        assumed.world = c->world;
        if (!err) err = dkv_check_new(&assumed, &c->check);
    }
    const dkv_sim_observer observer = {.user = c,
                                       .message = on_message,
                                       .taken = on_record,
                                       .deliver = on_deliver,
                                       .miss = on_miss,
                                       .has_subscribers = has_subscribers,
                                       .broadcast_ended = on_subscribed};
    if (!err) dkv_world_observe(c->world, &observer);
    dkv_cluster_map_del(map);
    return err;
}

/* In some campaigns with keys that expire, a clock is hours wrong before the nodes first meet. Two
 * nodes that are alone then cannot tell which clock is right (member/clocks.c, rule 4). */
static void choose_wrong_clock(campaign *c) {
    dkv_rand other = {c->seed ^ CLOCK_SALT}; /* so that other campaigns stay the same */
    bool may = c->uses_ttl && has_fault(c, DKV_FAULT_SKEW);
    if (!may || dkv_rand_below(&other, 2)) return;
    c->wrong_ms = dkv_rand_below(&other, 2) ? 3 * 3600000 : -3 * 3600000;
    c->has_two_nodes = dkv_rand_below(&other, 2);
}

/* Faults come at the same rate, however many kinds there are. So only few kinds meet often. And
 * many kinds excuse so much that they can hide a bug which needs one fault, or none. */
static bool has_few_faults(uint64_t seed, uint32_t allowed) {
    return allowed == DKV_FAULTS_ALL && (seed % FEW_EACH == FEW_AT || seed % FEW_EACH == LONE_AT);
}

static uint32_t choose_faults(dkv_rand *rand, uint64_t seed, uint32_t allowed) {
    uint32_t faults = dkv_chaos_choose(rand, allowed);
    if (!has_few_faults(seed, allowed)) return faults;
    dkv_rand other = {seed ^ FEW_SALT}; /* the rest is as if the caller had chosen them */
    if (seed % FEW_EACH == FEW_AT)
        return dkv_chaos_choose_few(&other, 2 + dkv_rand_below(&other, 2));
    return dkv_rand_below(&other, NONE_ONE_IN) ? dkv_chaos_choose_few(&other, 1) : 0;
}

uint32_t dkv_campaign_parts(uint64_t seed, uint32_t faults) {
    bool only_restart = choose_faults(&(dkv_rand){seed}, seed, faults) == 1u << DKV_FAULT_RESTART;
    return dkv_parts_draw(seed, only_restart);
}

bool dkv_campaign_has_heavy(uint64_t seed, uint32_t faults) {
    return dkv_campaign_parts(seed, faults) &
           (DKV_PART(HEAVY) | DKV_PART(NOTIFICATION_DRILLS) | DKV_PART(EXPIRY_DRILLS));
}

static void choose_work(campaign *c) {
    c->n_clients = 1 + (unsigned)below(c, CLIENTS_MAX);
    c->n_keys = 1 + (unsigned)below(c, below(c, 4) ? KEYS_MAX : MANY_KEYS_MAX);
    c->think_ns = (int64_t)PICK(c, 1, 10, 50, 200) * MS;
    bool is_first_level = has_fault(c, DKV_FAULT_UPGRADE) && dkv_upgrades_old_level(c->seed) == 1;
    bool has_databases = has_part(c, DKV_PART_DATABASES) && !is_first_level;
    if (has_databases) c->database = (uint8_t)(1 + below(c, DKV_DATABASES - 1));
    dkv_policies_draw(c->seed, &c->policy);
    c->rival_via = DKV_SIM_ANY;
    c->has_short_clients = below(c, 4) == 0;
    c->length_ns = (int64_t)(2 + below(c, 10)) * 1000 * MS;
    if (c->think_ns < 5 * MS) c->length_ns = 2000 * MS;
    bool tests_ends = c->parts & (DKV_PART(UPDATES) | DKV_PART(COMMANDS) | DKV_PART(TRANSACTIONS));
    c->uses_ttl = dkv_rand_below(&c->ttl_rand, tests_ends ? 2 : 3) == 0;
    c->delete_percent = PICK(c, 0, 5, 20);
    c->write_percent = PICK(c, 30, 50, 80);
    for (unsigned i = 0; i < c->n_clients; i++) {
        c->clients[i] = (client){.op = NO_OP, .found = NO_OP, .sends_last_seen = below(c, 2)};
    }
}

static void report_world(const campaign *c, dkv_campaign_report *report) {
    dkv_world *world = c->world;
    report->faults = c->faults;
    report->excuses = dkv_check_excuses(c->check);
    dkv_excuses_merge(&report->excuses, &c->of_drills);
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
    report->n_faults[DKV_FAULT_UPGRADE] = c->upgrades.n_actions;
    report->n_faults[DKV_FAULT_RESTART] = c->restarts.count;
    report->messages = counts.messages;
    report->bundles = counts.bundles;
    report->misses_alone = counts.misses_alone;
    report->events = counts.events;
    report->snapshots = dkv_ledgers_checked(c->ledgers);
    report->moments = dkv_backups_checked(c->backups);
    report->evictions = c->evictions;
    report->notices = dkv_tracker_notices(c->tracker);
    report->notifications = c->notifications;
    report->trace_hash = dkv_world_trace(world)->hash;
    report->ns = dkv_world_now(world);
}

static int open_bank(campaign *c) {
    bool kills = has_fault(c, DKV_FAULT_KILL) && !c->single.is_on;
    dkv_bank_options options = {.seed = c->seed,
                                .length_ns = c->length_ns,
                                .database = c->database,
                                .uses_ttl = c->uses_ttl,
                                .kills = kills,
                                .is_safe = only_restarts(c)};
    if (has_part(c, DKV_PART_SNAPSHOTS)) {
        c->ledgers = dkv_ledgers_new(c->world, &options);
        if (!c->ledgers || dkv_holds_begin(c)) return DKV_ERR_NO_MEMORY;
    }
    c->bank = dkv_bank_new(c->world, &options);
    return c->bank ? DKV_OK : DKV_ERR_NO_MEMORY;
}

static int open_workloads(campaign *c) {
    /* The database after that of the other workloads belongs to drills/backup.c. */
    c->admin =
        (dkv_admin){c->world, .database = (uint8_t)(1 + (c->database + 1u) % (DKV_DATABASES - 1))};
    if (has_part(c, DKV_PART_CACHE))
        dkv_cache_clients_init(&c->cache, &c->admin, c->seed, c->length_ns, only_restarts(c));
    if (has_part(c, DKV_PART_NOTIFICATIONS))
        dkv_subscriber_init(&c->subscriber, &c->admin, c->seed);
    /* Half of these campaigns have expiring puts instead of that event; see submit_safe. */
    if (c->admin.classes && only_restarts(c) && c->seed % 2) c->admin.classes ^= DKV_CLASS_EXPIRED;
    if (has_part(c, DKV_PART_MISSES)) dkv_misses_begin(c);
    if (has_part(c, DKV_PART_WATCHERS)) dkv_watchers_init(c);
    if (has_part(c, DKV_PART_UPDATES)) {
        dkv_updates_init(&c->updates, c->world, c->seed, c->length_ns, c->uses_ttl);
        c->updates.database = c->database;
        if (c->has_sets) c->updates.policy = &c->policy;
    }
    if (has_part(c, DKV_PART_COMMANDS)) {
        c->typed = dkv_typed_new(c->world, c->seed, c->length_ns, c->uses_ttl, c->longs.short_bytes,
                                 c->database);
        if (!c->typed) return DKV_ERR_NO_MEMORY;
    }
    if (has_part(c, DKV_PART_QUEUES)) {
        c->queues = dkv_queues_new(c->world, c->seed, c->length_ns, c->database);
        if (!c->queues) return DKV_ERR_NO_MEMORY;
    }
    if (has_part(c, DKV_PART_TRACKING)) {
        c->tracker = dkv_tracker_new(c->world, c->seed, c->length_ns);
        if (!c->tracker) return DKV_ERR_NO_MEMORY;
    }
    if (has_part(c, DKV_PART_BACKUPS)) {
        c->backups = dkv_backups_new(c->world, c->seed);
        if (!c->backups) return DKV_ERR_NO_MEMORY;
    }
    return has_part(c, DKV_PART_TRANSACTIONS) ? open_bank(c) : DKV_OK;
}

int dkv_sim_campaign(uint64_t seed, const dkv_campaign_options *options,
                     dkv_campaign_report *report, dkv_world **world_out) {
    campaign *c = calloc(1, sizeof *c);
    if (!c) return DKV_ERR_NO_MEMORY;
    c->options = options;
    c->rand.state = c->seed = seed;
    c->ttl_rand.state = seed ^ TTL_SALT;
    c->restarts.rand.state = seed ^ RESTART_SALT;
    c->faults = choose_faults(&c->rand, seed, options->faults);
    c->parts = dkv_campaign_parts(seed, options->faults);
    if (has_rounds(c) && !has_few_faults(seed, options->faults)) dkv_single_choose(c);
    choose_work(c);
    choose_wrong_clock(c);
    dkv_campaign_report result = {0};
    int err = make_world(c, dkv_rand_next(&c->rand), options->keep_trace);
    uint32_t injected = c->wrong_ms ? c->faults & ~(1u << DKV_FAULT_SKEW) : c->faults;
    if (c->single.is_on) injected = 0;
    if (!err)
        err = dkv_chaos_init(&c->chaos, c->world, injected, c->length_ns, dkv_rand_next(&c->rand));
    if (!err && c->wrong_ms) dkv_chaos_skew_first(&c->chaos, c->wrong_ms, c->length_ns);
    if (!err) err = open_workloads(c);
    if (!err && has_fault(c, DKV_FAULT_UPGRADE)) {
        dkv_upgrades_init(&c->upgrades, c->world, seed, has_fault(c, DKV_FAULT_WIPE));
    }
    c->chaos.has_one_clock = c->uses_ttl;
    if (!err) {
        result.ok = dkv_campaign_run(c, &err, &result.violation);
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
    dkv_tracker_del(c->tracker);
    dkv_subscriber_free(&c->subscriber);
    dkv_typed_del(c->typed);
    dkv_bank_del(c->bank);
    dkv_ledgers_del(c->ledgers);
    dkv_backups_del(c->backups);
    dkv_holds_free(c);
    dkv_queues_del(c->queues);
    dkv_outcomes_free(&c->outcomes);
    dkv_chaos_free(&c->chaos);
    dkv_world_del(c->world);
    dkv_check_del(c->check);
    free(c);
    return err;
}

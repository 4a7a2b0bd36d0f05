/* What clients and tools ask about the node: INFO, CONFIG, TIME, WAIT and WAITAOF.
 *
 * INFO leaves out the fields of Redis for which a node knows no true value. */
#include <inttypes.h>
#include <stdio.h>

#include "base/glob.h"
#include "base/plant.h"
#include "base/units.h"
#include "dkv_version.h"
#include "redis/answers/internal.h"
#include "redis/commands/internal.h"
#include "redis/requests/internal.h"

#define TICK_MS 500u

typedef dkv_redis_session session;

/* ---- INFO ---- */

static bool wants(dkv_args args, const char *name, bool is_default) {
    bool is_wanted = args.n == 1 && is_default;
    for (size_t i = 1; i < args.n; i++) {
        is_wanted |= dkv_redis_has(args, i, name) || dkv_redis_has(args, i, "all") ||
                     dkv_redis_has(args, i, "everything") ||
                     (is_default && dkv_redis_has(args, i, "default"));
    }
    return is_wanted;
}

static void print_title(session *s, dkv_buf *text, const char *name) {
    dkv_redis_print(s, text, "%s# %s\r\n", text->len ? "\r\n" : "", name);
}

/* Begins the section if the client asks for it. */
static bool begin_section(session *s, dkv_buf *text, dkv_args args, const char *name) {
    bool is_wanted = wants(args, name, true);
    if (is_wanted) print_title(s, text, name);
    return is_wanted;
}

static void print_number(session *s, dkv_buf *text, const char *name, uint64_t number) {
    dkv_redis_print(s, text, "%s:%" PRIu64 "\r\n", name, number);
}

static void print_size(session *s, dkv_buf *text, const char *name, uint64_t bytes) {
    static const char units[] = "BKMGTPE";
    double size = (double)bytes;
    size_t unit = 0;
    for (; size >= 1024; unit++) size /= 1024;
    print_number(s, text, name, bytes);
    dkv_redis_print(s, text, "%s_human:%.*f%c\r\n", name, unit ? 2 : 0, size, units[unit]);
}

static void print_server(session *s, dkv_buf *text, const dkv_redis_facts *facts) {
    dkv_rand digits = {facts->run};
    dkv_redis_print(s, text,
                    "redis_version:%s\r\nredis_mode:%s\r\ndkv_version:%s\r\nos:%s\r\n"
                    "multiplexing_api:epoll\r\nrun_id:",
                    dkv_redis_version(s), dkv_redis_mode(s), DKV_VERSION, facts->system);
    for (int i = 0; i < DKV_REDIS_ID_DIGITS; i += 8)
        dkv_redis_print(s, text, "%08" PRIx32, (uint32_t)dkv_rand_next(&digits));
    dkv_redis_print(s, text, "\r\n");
    print_number(s, text, "arch_bits", 8 * sizeof(void *));
    print_number(s, text, "process_id", facts->process_id);
    print_number(s, text, "tcp_port", (uint64_t)facts->port);
    print_number(s, text, "server_time_usec", dkv_redis_now_of(s).ms * 1000);
    print_number(s, text, "uptime_in_seconds", facts->uptime_s);
    print_number(s, text, "uptime_in_days", facts->uptime_s / 86400);
}

static void print_clients(session *s, dkv_buf *text, const dkv_redis_facts *facts) {
    const dkv_redis *redis = s->redis;
    print_number(s, text, "connected_clients",
                 redis->n_sessions + (redis->stats ? redis->stats->n_clients : 0));
    print_number(s, text, "maxclients", facts->connections_max);
    print_number(s, text, "blocked_clients", redis->sleepers.n);
    print_number(s, text, "tracking_clients", redis->tracking.n_clients);
}

/* Task queues warn unless it is "noeviction". In Redis 8.6, "lrm" means least recently modified. */
static const char *policy_of(const dkv_redis_facts *facts) {
    if (!facts->cache.budget_bytes && !DKV_PLANTED(POLICY_OF_ANY_DATABASE)) return "noeviction";
    if (facts->cache.is_volatile) return "volatile-lru";
    return facts->cache.counts_reads ? "allkeys-lru" : "allkeys-lrm";
}

/* A node counts its resident memory as used, so the ratio of the two is always 1. But in a cache,
 * clients compare `used_memory` with the budget. */
static void print_memory(session *s, dkv_buf *text, const dkv_redis_facts *facts) {
    uint64_t used = facts->memory_bytes, peak = used > facts->peak_bytes ? used : facts->peak_bytes;
    print_size(s, text, "used_memory", facts->cache.budget_bytes ? facts->cache.used_bytes : used);
    print_size(s, text, "used_memory_rss", used);
    print_size(s, text, "used_memory_peak", peak);
    dkv_redis_print(s, text, "used_memory_peak_perc:%.2f%%\r\n",
                    peak ? 100 * (double)used / (double)peak : 100);
    print_size(s, text, "total_system_memory", facts->machine_bytes);
    print_number(s, text, "number_of_cached_scripts", dkv_redis_scripts_count(s->redis));
    print_size(s, text, "maxmemory", facts->cache.budget_bytes);
    dkv_redis_print(s, text, "maxmemory_policy:%s\r\nmem_fragmentation_ratio:1.00\r\n",
                    policy_of(facts));
}

/* The log of the store stands for Redis's append-only file. */
static void print_persistence(session *s, dkv_buf *text, const dkv_redis_facts *facts) {
    dkv_redis_print(s, text, "loading:0\r\nasync_loading:0\r\nrdb_bgsave_in_progress:0\r\n");
    print_number(s, text, "aof_enabled", !facts->is_volatile);
    print_number(s, text, "aof_rewrite_in_progress", 0);
}

void dkv_redis_note_time(dkv_redis *redis) {
    int64_t now_ns = *redis->stats->options.now_ns;
    if (now_ns - redis->ticks[1].ns < dkv_ns_of_ms(TICK_MS)) return;
    dkv_redis_tick now = {now_ns, dkv_stats_total(redis->stats).calls};
    redis->ticks[0] = redis->ticks[1].ns ? redis->ticks[1] : now;
    redis->ticks[1] = now;
}

static void print_stats(session *s, dkv_buf *text, const dkv_redis_facts *facts) {
    const dkv_redis *redis = s->redis;
    const dkv_rosters *channels = redis->channels.tables;
    print_number(s, text, "total_connections_received", redis->n_begun);
    print_number(s, text, "rejected_connections", facts->refused_connections);
    print_number(s, text, "total_net_input_bytes", redis->received_bytes);
    print_number(s, text, "total_net_output_bytes", redis->sent_bytes);
    print_number(s, text, "evicted_keys", facts->cache.evicted);
    print_number(s, text, "pubsub_channels", channels[DKV_CHANNEL].by_sum.len);
    print_number(s, text, "pubsub_patterns", channels[DKV_CHANNEL_PATTERN].by_sum.len);
    print_number(s, text, "pubsubshard_channels", channels[DKV_CHANNEL_SHARDED].by_sum.len);
    print_number(s, text, "tracking_total_keys", redis->tracking.by_token.len);
    print_number(s, text, "tracking_total_items", redis->tracking.n_entries);
    print_number(s, text, "tracking_total_prefixes", 0);
    if (!redis->stats) return;
    uint64_t calls = dkv_stats_total(redis->stats).calls;
    uint64_t ms = (uint64_t)((*redis->stats->options.now_ns - redis->ticks[0].ns) / DKV_NS_PER_MS);
    print_number(s, text, "total_commands_processed", calls);
    print_number(s, text, "instantaneous_ops_per_sec",
                 (calls - redis->ticks[0].calls) * 1000 / (ms > TICK_MS ? ms : TICK_MS));
    print_number(s, text, "keyspace_hits", redis->stats->hits);
    print_number(s, text, "keyspace_misses", redis->stats->misses);
}

static void print_commands(session *s, dkv_buf *text) {
    print_title(s, text, "Commandstats");
    for (const dkv_stats_tally *each = NULL; (each = dkv_stats_next(s->redis->stats, each));) {
        uint64_t each_ns = each->calls ? each->ns / each->calls : 0;
        dkv_redis_print(s, text,
                        "cmdstat_%s:calls=%" PRIu64 ",usec=%" PRIu64
                        ",usec_per_call=%.2f,"
                        "rejected_calls=%" PRIu64 ",failed_calls=%" PRIu64 "\r\n",
                        each->name, each->calls, each->ns / 1000, (double)each_ns / 1000,
                        each->rejected, each->failed);
        s->redis->work_bytes += DKV_REDIS_COMMAND_BYTES / 8;
    }
}

static void print_keyspace(session *s, dkv_buf *text, const dkv_redis_facts *facts) {
    for (uint8_t i = 0; i < DKV_DATABASES; i++) {
        if (i && (!facts->keys[i] || !dkv_redis_may_count(s, i))) continue;
        dkv_redis_print(s, text,
                        "db%u:keys=%" PRIu64 ",expires=%" PRIu64 ",avg_ttl=%" PRIu64 "\r\n", i,
                        facts->keys[i], facts->expiring[i], facts->mean_ttl_ms[i]);
    }
}

bool dkv_redis_info(session *s, dkv_args args) {
    const dkv_stats *stats = s->redis->stats;
    bool (*sample)(session * s) = s->redis->port->sample_expiring;
    if (sample && wants(args, "Keyspace", true) && !sample(s)) return false;
    dkv_redis_facts facts = dkv_redis_facts_of(s);
    dkv_buf text = {0};
    if (begin_section(s, &text, args, "Server")) print_server(s, &text, &facts);
    if (begin_section(s, &text, args, "Clients")) print_clients(s, &text, &facts);
    if (begin_section(s, &text, args, "Memory")) print_memory(s, &text, &facts);
    if (begin_section(s, &text, args, "Persistence")) print_persistence(s, &text, &facts);
    if (begin_section(s, &text, args, "Stats")) print_stats(s, &text, &facts);
    if (begin_section(s, &text, args, "Replication")) {
        dkv_redis_print(s, &text, "role:master\r\nconnected_slaves:0\r\n");
    }
    if (begin_section(s, &text, args, "CPU")) {
        dkv_redis_print(s, &text, "used_cpu_sys:%.6f\r\nused_cpu_user:%.6f\r\n",
                        (double)facts.system_us / 1e6, (double)facts.user_us / 1e6);
    }
    begin_section(s, &text, args, "Modules");
    if (stats && wants(args, "Commandstats", false)) print_commands(s, &text);
    if (begin_section(s, &text, args, "Cluster")) {
        dkv_redis_print(s, &text, "cluster_enabled:%d\r\ndkv_cluster:%s\r\ndkv_node:%s\r\n",
                        !s->redis->is_standalone, facts.cluster, facts.node);
    }
    if (begin_section(s, &text, args, "Keyspace")) print_keyspace(s, &text, &facts);
    dkv_redis_begin(s);
    dkv_redis_lines(s, dkv_buf_slice(&text));
    dkv_buf_free(&text);
    return true;
}

/* ---- CONFIG: benchmarks and libraries ask how a server stores its data ---- */

#define SLOW_SETTING "slowlog-log-slower-than" /* of one node */

_Static_assert(DKV_SLOW_MAX == 128, "see slowlog-max-len");

#define PATTERN_MAX 32u /* bytes: matching takes time */

static bool is_asked_for(dkv_args args, const char *name) {
    for (size_t i = 2; i < args.n; i++) {
        if (args.at[i].len > PATTERN_MAX) continue;
        if (dkv_redis_has(args, i, name) || dkv_glob_matches(args.at[i], dkv_slice_of(name))) {
            return true;
        }
    }
    return false;
}

static bool set_slow(session *s, dkv_slice value) {
    char why[DKV_DETAIL_MAX];
    int64_t us;
    if (!s->redis->stats) return dkv_redis_fail(s, DKV_REDIS_NO_STATS);
    if (!dkv_slice_is_number(value, &us) || us < -1)
        return dkv_redis_fail(s, "ERR " SLOW_SETTING " needs a number of microseconds, or -1");
    if (!dkv_redis_may(s, DKV_REDIS_SETS_SLOW_LOG, (dkv_slice){0}, why))
        return dkv_redis_fail(s, "NOPERM %s", why);
    s->redis->stats->slow.least_us = us;
    return dkv_redis_say_ok(s);
}

static bool set_events(session *s, dkv_slice letters) {
    char text[DKV_CLASSES_TEXT];
    dkv_classes classes;
    const char *why = dkv_classes_parse(letters, &classes);
    if (why)
        return dkv_redis_fail(s, "ERR CONFIG SET failed for '" DKV_SETTING_EVENTS "': %s", why);
    dkv_slice words[] = {dkv_slice_of("hmset"), dkv_slice_of(DKV_SETTINGS_KEY),
                         dkv_slice_of(DKV_SETTING_EVENTS),
                         dkv_slice_of(dkv_classes_text(classes, text))};
    return dkv_redis_change_cluster(s, (dkv_args){words, 4});
}

/* `settings`: NULL if they were not read. */
static void put_config(session *s, dkv_args args, const dkv_cluster_settings *settings) {
    const dkv_stats *stats = s->redis->stats;
    dkv_redis_facts facts = dkv_redis_facts_of(s);
    char slow_us[24], clients[24], budget[24], letters[DKV_CLASSES_TEXT];
    snprintf(slow_us, sizeof slow_us, "%" PRId64, stats ? stats->slow.least_us : -1);
    snprintf(budget, sizeof budget, "%" PRIu64, facts.cache.budget_bytes);
    snprintf(clients, sizeof clients, "%u", facts.connections_max);
    const char *const all[][2] = {
        {"save", ""},
        {"appendonly", facts.is_volatile ? "no" : "yes"},
        {"databases", "16"},
        {"maxclients", clients},
        {"maxmemory", budget},
        {"maxmemory-policy", policy_of(&facts)},
        {DKV_SETTING_EVENTS, settings ? dkv_classes_text(settings->classes, letters) : NULL},
        {"slowlog-max-len", "128"},
        {SLOW_SETTING, slow_us}};
    bool is_wanted[sizeof all / sizeof *all];
    size_t n = 0;
    for (size_t i = 0; i < sizeof all / sizeof *all; i++) {
        is_wanted[i] = all[i][1] && is_asked_for(args, all[i][0]);
        n += is_wanted[i];
    }
    dkv_redis_begin(s);
    dkv_redis_map(s, n);
    for (size_t i = 0; i < sizeof all / sizeof *all; i++) {
        if (is_wanted[i]) dkv_redis_pair(s, all[i][0], all[i][1]);
    }
}

/* Monitoring asks for all settings, also while the cluster's ones cannot be read. So only a client
 * that names one of these gets the error. */
bool dkv_redis_config_get(session *s, dkv_args args) {
    dkv_cluster_settings settings;
    bool is_named = false, reads = is_asked_for(args, DKV_SETTING_EVENTS) &&
                                   dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_SETTINGS);
    if (s->subscriber.is_asking || (reads && !dkv_redis_read_settings(s, &settings))) return false;
    for (size_t i = 2; i < args.n; i++) is_named |= dkv_redis_has(args, i, DKV_SETTING_EVENTS);
    if (!is_named || !dkv_redis_pass_refusal(s))
        put_config(s, args, reads && !s->subscriber.refusal.len ? &settings : NULL);
    dkv_redis_forget_reply(s);
    return true;
}

bool dkv_redis_config_set(session *s, dkv_args args) {
    if (args.n % 2) return dkv_redis_fail(s, DKV_REDIS_SYNTAX);
    for (size_t i = 2; i < args.n; i += 2) {
        if (dkv_redis_has(args, i, "maxmemory") || dkv_redis_has(args, i, "maxmemory-policy")) {
            return dkv_redis_fail(
                s, "ERR dkv evicts only from databases that are caches: see `dkv cache --help`");
        }
        if (!dkv_redis_has(args, i, DKV_SETTING_EVENTS)) continue;
        if (args.n == 4) return set_events(s, args.at[3]);
        return dkv_redis_fail(
            s, "ERR set " DKV_SETTING_EVENTS " alone: it holds for the whole cluster");
    }
    if (args.n == 4 && dkv_redis_has(args, 2, SLOW_SETTING)) return set_slow(s, args.at[3]);
    return dkv_redis_fail(s, "ERR dkv is configured by its file, see dkv-node(8)");
}

/* ---- TIME, WAIT and WAITAOF ---- */

bool dkv_redis_time(session *s, dkv_args args) {
    uint64_t time_us = dkv_redis_give_time_us(s);
    char seconds[24], microseconds[24];
    (void)args;
    snprintf(seconds, sizeof seconds, "%" PRIu64, time_us / 1000000);
    snprintf(microseconds, sizeof microseconds, "%" PRIu64, time_us % 1000000);
    dkv_redis_begin(s);
    dkv_redis_array(s, 2);
    dkv_redis_pair(s, seconds, microseconds);
    return true;
}

/* Answers with an error, and returns true, unless the argument is a timeout. */
static bool refuse_timeout(session *s, dkv_slice text, int64_t *ms) {
    if (!dkv_slice_is_number(text, ms))
        return dkv_redis_fail(s, "ERR timeout is not an integer or out of range");
    return *ms < 0 && dkv_redis_fail(s, "ERR timeout is negative");
}

/* The same if CLIENT UNBLOCK has ended the wait with an error. */
static bool refuse_unblocked(session *s) {
    bool fails = s->replication.wait.fails;
    s->replication.wait.fails = false;
    return fails && dkv_redis_fail(s, "UNBLOCKED client unblocked via CLIENT UNBLOCK");
}

/* WAIT replicas timeout. One copy stands for Redis's primary, and does not count. */
bool dkv_redis_wait_for(session *s, dkv_args args) {
    int64_t number, ms;
    if (!dkv_slice_is_number(args.at[1], &number)) return dkv_redis_fail(s, DKV_REDIS_NO_INTEGER);
    if (refuse_timeout(s, args.at[2], &ms)) return true;
    if (dkv_redis_has_due(s)) return false;
    uint64_t goal = number < 0 ? 0 : (uint64_t)number + 1;
    unsigned copies = dkv_replication_await(s, DKV_COPIES_HELD, goal, ms);
    if (!copies) return false;
    if (refuse_unblocked(s)) return true;
    dkv_redis_begin(s);
    dkv_redis_number(s, copies - 1);
    return true;
}

/* WAITAOF local replicas timeout. The same for synced copies, of which one counts as the local one.
 * If replicas confirm a write without a sync, the node never learns of one. */
bool dkv_redis_wait_for_disks(session *s, dkv_args args) {
    int64_t local, others, ms;
    if (!dkv_slice_is_number(args.at[1], &local)) return dkv_redis_fail(s, DKV_REDIS_NO_INTEGER);
    if (local < 0 || local > 1)
        return dkv_redis_fail(s, "ERR value is out of range, value must between 0 and 1");
    if (!dkv_slice_is_number(args.at[2], &others) || others < 0)
        return dkv_redis_fail(s, "ERR value is out of range, must be positive");
    if (refuse_timeout(s, args.at[3], &ms)) return true;
    if (dkv_redis_has_due(s)) return false;
    dkv_redis_facts facts = dkv_redis_facts_of(s);
    if (local && facts.is_volatile) {
        return dkv_redis_fail(s,
                              "ERR WAITAOF cannot be used when numlocal is set but appendonly is "
                              "disabled: this node has `durability: memory`");
    }
    bool syncs = !facts.is_volatile && !facts.syncs_later;
    unsigned copies =
        dkv_replication_await(s, DKV_COPIES_SYNCED, syncs ? (uint64_t)others + 1 : 0, ms);
    if (!copies) return false;
    if (refuse_unblocked(s)) return true;
    dkv_redis_begin(s);
    dkv_redis_array(s, 2);
    dkv_redis_number(s, syncs);
    dkv_redis_number(s, syncs ? copies - 1 : 0);
    return true;
}

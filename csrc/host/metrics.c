#include "host/metrics.h"

#include <assert.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <time.h>

#include "base/err.h"
#include "host/internal.h"
#include "store/cuts.h"

/* ---- the list ---- */

#define OF(field) offsetof(dkv_metric_facts, field), sizeof(((dkv_metric_facts *)0)->field)

/* `make generate` copies this list and its titles to docs/reference/metrics.md. */
const dkv_metric dkv_metrics[] = {
    /* The node */
    {"epoch", DKV_METRIC_GAUGE, "",
     "version of the cluster map; a recovery adds a multiple of 2^32", OF(epoch)},
    {"feature_level", DKV_METRIC_GAUGE, "",
     "feature level of the cluster, as far as the node knows", OF(node.features.level)},
    {"promised_feature_level", DKV_METRIC_GAUGE, "",
     "feature level that a version must support to open this data directory",
     OF(node.features.promised)},
    {"highest_feature_level", DKV_METRIC_GAUGE, "",
     "highest feature level that the running version supports", OF(node.highest_feature_level)},
    {"founding", DKV_METRIC_STATE, "",
     "the cluster is new, and is waiting for all nodes to connect before it sets its feature level",
     OF(node.features.founds)},
    {"uptime_ms", DKV_METRIC_GAUGE, "ms", "time since startup", OF(uptime_ms)},
    {"opening_ms", DKV_METRIC_GAUGE, "ms", "time taken to open the store at startup",
     OF(opening_ms)},
    {"cpu_ms", DKV_METRIC_COUNTER, "ms", "process CPU time", OF(cpu_ms)},
    {"in_sync", DKV_METRIC_STATE, "", "the store has lost no acknowledged data", OF(node.in_sync)},
    {"clock_off", DKV_METRIC_STATE, "",
     "the node's clock is wrong, so it uses the other nodes' time", OF(node.clock_off)},
    {"full", DKV_METRIC_STATE, "", "the disk is full, and writes are refused", OF(node.store.full)},
    {"index_full", DKV_METRIC_STATE, "", "the index is full, and new keys are refused",
     OF(node.store.index_full)},
    {"disk_hangs", DKV_METRIC_STATE, "", "the disk has not finished a sync for several seconds",
     OF(disk_hangs)},
    {"caught_up", DKV_METRIC_STATE, "",
     "the node has fetched the writes it missed and can reach another node", OF(node.caught_up)},
    {"ready", DKV_METRIC_STATE, "", "the node is ready for the next step of a membership change",
     OF(node.is_ready)},
    {"backup_age_ms", DKV_METRIC_GAUGE, "ms",
     "age of the latest moment that a continuous backup can restore, or the time since its first "
     "copy began; with several archives, that of the one due first; 0 if there is no backup",
     OF(backup_age_ms)},
    {"backup_late", DKV_METRIC_STATE, "",
     "the backup's age exceeds both a minute and three times its --every", OF(backup_late)},
    {"insecure", DKV_METRIC_STATE, "", "other machines can connect without TLS or a password",
     OF(insecure)},
    {"certificate_expires_ms", DKV_METRIC_GAUGE, "ms",
     "time since 1970 at which the node's certificate or its CA expires; 0 without TLS",
     OF(certificate_expires_ms)},
    {"users_checksum", DKV_METRIC_GAUGE, "",
     "equal on nodes with the same users; 0 if there are none", OF(users_checksum)},
    {"sync_interval_ms", DKV_METRIC_GAUGE, "ms",
     "the durability.interval setting; 0 in other durability modes", OF(sync_interval_ms)},
    {"unreachable", DKV_METRIC_GAUGE, "nodes", "peers that the node cannot connect to",
     OF(unreachable)},
    {"redis_clients", DKV_METRIC_GAUGE, "connections", "connections to the client port",
     OF(redis_clients)},
    {"sessions", DKV_METRIC_GAUGE, "connections", "connections from dkv's own clients",
     OF(dkv_clients)},
    {"redis_batches", DKV_METRIC_COUNTER, "transactions",
     "MULTIs of Redis clients that were not atomic", OF(redis_batches)},
    {"blocked_clients", DKV_METRIC_GAUGE, "connections",
     "Redis clients that wait in a blocking pop", OF(sleepers.n)},
    {"tracking_clients", DKV_METRIC_GAUGE, "connections", "Redis clients with tracking",
     OF(tracking.n_clients)},
    {"tracked_keys", DKV_METRIC_GAUGE, "keys", "tracked keys, counted once per connection",
     OF(tracking.n_entries)},
    {"tracking_notices", DKV_METRIC_COUNTER, "messages", "invalidation messages for cached keys",
     OF(tracking.n_notices)},
    {"tracking_resets", DKV_METRIC_COUNTER, "resets",
     "times that all tracked keys were invalidated at once", OF(tracking.n_resets)},
    {"channel_subscriptions", DKV_METRIC_GAUGE, "subscriptions",
     "channels and patterns with subscribers", OF(channels.n_subscriptions)},
    {"published", DKV_METRIC_COUNTER, "messages", "messages published by clients",
     OF(node.published)},
    {"delivered", DKV_METRIC_COUNTER, "messages", "messages delivered to subscribers",
     OF(channels.n_delivered)},
    {"slow_subscribers", DKV_METRIC_COUNTER, "connections",
     "subscribers disconnected for not reading their messages", OF(channels.n_slow)},
    {"interrupted_subscribers", DKV_METRIC_COUNTER, "connections",
     "subscribers disconnected because they might have missed a message", OF(channels.n_missing)},

    /* Requests */
    {"requests", DKV_METRIC_GAUGE, "requests", "client requests in progress", OF(node.requests)},
    {"gets", DKV_METRIC_COUNTER, "requests", "gets answered", OF(node.gets)},
    {"puts", DKV_METRIC_COUNTER, "requests", "puts answered", OF(node.puts)},
    {"deletes", DKV_METRIC_COUNTER, "requests", "deletions answered", OF(node.deletes)},
    {"failed", DKV_METRIC_COUNTER, "requests",
     "failed requests; a missing key doesn't count as a failure", OF(node.failed)},
    {"refused_no_memory", DKV_METRIC_COUNTER, "requests",
     "requests refused because an index or the memory was full", OF(refused[DKV_CAUSE_NO_MEMORY])},
    {"refused_no_space", DKV_METRIC_COUNTER, "requests", "requests refused because a disk was full",
     OF(refused[DKV_CAUSE_NO_SPACE])},
    {"refused_busy", DKV_METRIC_COUNTER, "requests", "requests refused because a queue was full",
     OF(refused[DKV_CAUSE_BUSY])},
    {"refused_connections", DKV_METRIC_COUNTER, "connections",
     "connections refused because there were too many", OF(refused[DKV_CAUSE_CONNECTIONS])},
    {"refused_unavailable", DKV_METRIC_COUNTER, "requests",
     "requests that failed because too few replicas could be reached",
     OF(refused[DKV_CAUSE_UNAVAILABLE])},
    {"refused_deadline", DKV_METRIC_COUNTER, "requests", "requests that timed out",
     OF(refused[DKV_CAUSE_DEADLINE])},
    {"refused_damage", DKV_METRIC_COUNTER, "requests",
     "requests that failed because of damaged data or a disk error", OF(refused[DKV_CAUSE_DAMAGE])},
    {"refused_clock", DKV_METRIC_COUNTER, "requests", "requests refused because clocks differed",
     OF(refused[DKV_CAUSE_CLOCK])},
    {"refused_feature_level", DKV_METRIC_COUNTER, "requests",
     "requests refused because the feature level was too low",
     OF(refused[DKV_CAUSE_FEATURE_LEVEL])},
    {"refused_permission", DKV_METRIC_COUNTER, "requests",
     "requests refused because a certificate, password or permission was missing",
     OF(refused[DKV_CAUSE_PERMISSION])},
    {"commands", DKV_METRIC_COUNTER, "commands",
     "all clients' commands, by command; a get counts as GET, and a put as SET", OF(commands)},
    {"commands_us", DKV_METRIC_COUNTER, "us", "total duration of all clients' commands, by command",
     OF(commands_us)},
    {"hits", DKV_METRIC_COUNTER, "requests", "reads that found their key", OF(hits)},
    {"misses", DKV_METRIC_COUNTER, "requests", "reads that didn't find their key", OF(misses)},
    {"slow_requests", DKV_METRIC_COUNTER, "requests", "entries added to the slow log",
     OF(slow_requests)},
    {"waits", DKV_METRIC_GAUGE, "requests",
     "requests waiting for a key to change; the other request metrics exclude them",
     OF(node.waits)},
    {"watched_keys", DKV_METRIC_GAUGE, "keys", "distinct keys that waiting requests watch",
     OF(node.waited_keys)},
    {"key_subscriptions", DKV_METRIC_GAUGE, "subscriptions",
     "keys that other nodes watch here, counted once per node", OF(node.subscriptions)},
    {"listed_pages", DKV_METRIC_COUNTER, "requests",
     "requests for a page of its keys, from listings", OF(node.listed_pages)},
    {"misses_alone", DKV_METRIC_COUNTER, "requests",
     "gets of missing, deleted or expired keys that needed only one replica",
     OF(node.misses_alone)},
    {"leases_revoked", DKV_METRIC_COUNTER, "leases",
     "leases revoked because their holder delayed a write", OF(node.leases_revoked)},
    {"transactions", DKV_METRIC_COUNTER, "requests", "transactions reported as applied",
     OF(node.transactions)},
    {"transaction_conflicts", DKV_METRIC_COUNTER, "requests",
     "transactions whose conditions didn't hold; these don't count as failures",
     OF(node.conflicts)},
    {"transaction_aborts", DKV_METRIC_COUNTER, "attempts",
     "attempts aborted by this coordinator, which usually retries automatically",
     OF(node.aborted_attempts)},
    {"transaction_takeovers", DKV_METRIC_COUNTER, "attempts",
     "transactions taken over from a lost or slow coordinator", OF(node.resolved_attempts)},
    {"transaction_waits", DKV_METRIC_COUNTER, "requests",
     "times that a request waited for a locked key", OF(node.lock_waits)},
    {"large_requests", DKV_METRIC_COUNTER, "requests", "large requests started",
     OF(node.heavy_begun)},
    {"large_requests_running", DKV_METRIC_GAUGE, "requests", "large requests in flight",
     OF(node.heavy)},
    {"large_requests_bytes", DKV_METRIC_GAUGE, "bytes",
     "memory of large requests, including unsent replies; see limits.heavy_memory",
     OF(node.heavy_bytes)},
    {"requests_behind_large", DKV_METRIC_GAUGE, "requests",
     "requests of Redis clients waiting for a large request", OF(node.held)},
    {"doubts_applied", DKV_METRIC_COUNTER, "requests",
     "interrupted writes whose reply was recovered from the replicas", OF(node.traced)},
    {"doubts_repeated", DKV_METRIC_COUNTER, "requests",
     "interrupted writes that turned out not to be applied, and were retried", OF(node.repeated)},
    {"request_duration_us", DKV_METRIC_HISTOGRAM, "us",
     "latency of successful requests in the node, by operation and level", 0, 0},

    /* The store */
    {"records", DKV_METRIC_GAUGE, "records", "records, including tombstones",
     OF(node.store.records)},
    {"internal_records", DKV_METRIC_GAUGE, "records",
     "records that are not clients' keys, such as the cluster's settings", OF(internal_records)},
    {"tombstones", DKV_METRIC_GAUGE, "records", "records of deleted keys",
     OF(node.store.tombstones)},
    {"forgotten_ms", DKV_METRIC_GAUGE, "ms",
     "time since 1970 up to which all nodes have purged tombstones; 0 if none yet",
     OF(node.forgotten_ms)},
    {"deletions_delay_ms", DKV_METRIC_GAUGE, "ms",
     "how long another node has been holding up the purging of tombstones",
     OF(node.deletions_delay_ms)},
    {"live_bytes", DKV_METRIC_GAUGE, "bytes", "size of the current records in the log",
     OF(node.store.live_bytes)},
    {"log_bytes", DKV_METRIC_GAUGE, "bytes", "size of the log on disk", OF(node.store.log_bytes)},
    {"index_bytes", DKV_METRIC_GAUGE, "bytes", "size of the index in memory",
     OF(node.store.index_bytes)},
    {"index_used_bytes", DKV_METRIC_GAUGE, "bytes", "index memory that counts towards the limit",
     OF(node.store.index_used_bytes)},
    {"index_limit_bytes", DKV_METRIC_GAUGE, "bytes",
     "limits.index_memory, at which new keys are refused", OF(node.store.index_limit_bytes)},
    {"disk_used_bytes", DKV_METRIC_GAUGE, "bytes", "disk space used by all programs",
     OF(node.store.disk_used_bytes)},
    {"disk_limit_bytes", DKV_METRIC_GAUGE, "bytes",
     "disk usage at which new values are refused; 0 with durability memory",
     OF(node.store.disk_limit_bytes)},
    {"cache_size_bytes", DKV_METRIC_GAUGE, "bytes", "sum of the budgets of all caches",
     OF(caches.budget_bytes)},
    {"cache_used_bytes", DKV_METRIC_GAUGE, "bytes", "disk space used by all caches",
     OF(caches.used_bytes)},
    {"evicted_keys", DKV_METRIC_COUNTER, "keys", "keys evicted from caches", OF(caches.evicted)},
    {"cache_waiting_writes", DKV_METRIC_GAUGE, "requests",
     "writes that wait for a cache to make room", OF(node.cache_waiters)},
    {"cache_refused_writes", DKV_METRIC_COUNTER, "requests",
     "writes refused because a cache had no room", OF(caches.refused)},
    {"pages", DKV_METRIC_GAUGE, "pages",
     "pages of large collections, including dead ones that have not been freed yet",
     OF(node.store.pages)},
    {"swept_pages", DKV_METRIC_COUNTER, "pages", "dead pages that were freed",
     OF(node.store.swept_pages)},
    {"segments", DKV_METRIC_GAUGE, "files", "log files", OF(node.store.segments)},
    {"snapshots", DKV_METRIC_GAUGE, "snapshots", "open snapshots, including exports",
     OF(snapshots)},
    {"merged_bytes", DKV_METRIC_COUNTER, "bytes", "bytes copied while compacting the log",
     OF(node.store.merged_bytes)},
    {"syncs", DKV_METRIC_COUNTER, "syncs", "syncs of the log", OF(node.store.syncs)},
    {"damaged_records", DKV_METRIC_COUNTER, "records", "damaged records found on disk",
     OF(node.store.damaged_records)},
    {"scrubbed_bytes", DKV_METRIC_COUNTER, "bytes", "bytes read by scrubs",
     OF(node.store.scrubbed_bytes)},
    {"scrubbed_ms", DKV_METRIC_GAUGE, "ms",
     "time since 1970 of the last complete scrub; 0 if none yet", OF(node.scrub_ms)},

    /* Repair */
    {"shares", DKV_METRIC_GAUGE, "ranges", "token ranges of which the node is a replica",
     OF(node.shares)},
    {"shares_in_sync", DKV_METRIC_GAUGE, "ranges",
     "token ranges in which the store has lost no data", OF(node.shares_in_sync)},
    {"hints", DKV_METRIC_GAUGE, "records", "records to be sent to nodes that missed them",
     OF(node.heal.hints)},
    {"dirty", DKV_METRIC_GAUGE, "comparisons", "pending comparisons, one per token range and peer",
     OF(node.heal.dirty)},
    {"heal_repairs", DKV_METRIC_GAUGE, "comparisons", "comparisons in progress",
     OF(node.heal.repairs)},
    {"heal_fetched_pages", DKV_METRIC_COUNTER, "pages",
     "pages of large collections fetched from other nodes", OF(node.heal.fetched_pages)},
    {"heal_collections", DKV_METRIC_GAUGE, "keys",
     "large collections whose pages are being fetched, or checked after damage",
     OF(node.heal.collections)},
    {"heal_fetched", DKV_METRIC_COUNTER, "records", "records that repairs have fetched",
     OF(node.heal.fetched)},
    {"heal_sent", DKV_METRIC_COUNTER, "records", "records that repairs have sent",
     OF(node.heal.sent)},
    {"round_age_ms", DKV_METRIC_GAUGE, "ms",
     "time since all keys were compared with all other replicas; 0 if that hasn't happened yet",
     OF(round_age_ms)},
    {"repair_speed", DKV_METRIC_GAUGE, "bytes per second",
     "the current speed limit for moves and repairs, in bytes per second",
     OF(node.heal.bytes_per_s)},
    {0},
};

const char *const dkv_metric_levels[] = {
    [DKV_LEVEL_ONE] = "one", [DKV_LEVEL_QUORUM] = "quorum", [DKV_LEVEL_ALL] = "all"};

/* ---- values ---- */

/* Milliseconds since `then_ns`, at least 1; 0 if then_ns is 0. */
static uint64_t age_ms(const dkv_host *host, int64_t then_ns) {
    return then_ns ? (uint64_t)(host->now_ns - then_ns) / 1000000 + 1 : 0;
}

static uint64_t cpu_ms(void) {
    struct timespec used;
    if (clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &used)) return 0;
    return (uint64_t)used.tv_sec * 1000 + (uint64_t)used.tv_nsec / 1000000;
}

static dkv_cache_status sum_of_caches(const dkv_node *node) {
    dkv_cache_status sum = {0};
    for (uint8_t database = 0; database < DKV_DATABASES; database++) {
        dkv_cache_status one = dkv_node_cache(node, database);
        sum.budget_bytes += one.budget_bytes;
        sum.used_bytes += one.used_bytes;
        sum.evicted += one.evicted;
        sum.refused += one.refused;
    }
    return sum;
}

static void look_at_backup(const dkv_host *host, dkv_metric_facts *out) {
    const dkv_cluster_settings *settings = &dkv_node_settings(host->node)->values;
    if (!settings->backup_due_ms) return;
    uint64_t now_ms = dkv_node_time(host->node, host->now_ns, host->wall_ms);
    out->backup_age_ms = now_ms > settings->backup_ms ? now_ms - settings->backup_ms : 1;
    out->backup_late = now_ms > settings->backup_due_ms;
}

void dkv_metrics_look(const dkv_host *host, dkv_metric_facts *out) {
    const dkv_cluster_map *map = dkv_node_map(host->node);
    dkv_stats_tally total = dkv_stats_total(&host->stats);
    *out = (dkv_metric_facts){
        .epoch = map->epoch,
        .opening_ms = host->opening_ms,
        .uptime_ms = (uint64_t)(host->now_ns - host->started_ns) / 1000000,
        .cpu_ms = cpu_ms(),
        .insecure = host->is_insecure,
        .certificate_expires_ms = host->tls ? (uint64_t)dkv_tls_expires_s(host->tls) * 1000 : 0,
        .users_checksum = host->users_sum ? (uint32_t)host->users_sum | 1u : 0,
        .sync_interval_ms = host->interval_ms,
        .internal_records = dkv_store_values(dkv_node_store(host->node), DKV_DATABASE_RESERVED),
        .redis_clients = host->plain_connections,
        .redis_batches = host->plain_batches,
        .disk_hangs = dkv_host_disk_hangs(host),
        .commands = total.calls,
        .commands_us = total.ns / 1000,
        .hits = host->stats.hits,
        .misses = host->stats.misses,
        .slow_requests = host->stats.slow.n_added,
        .snapshots = dkv_store_cuts(dkv_node_store(host->node)),
        .dkv_clients = host->stats.n_clients,
    };
    for (int cause = 0; cause < DKV_CAUSES; cause++) {
        out->refused[cause] = host->trouble.refusals[cause].n;
    }
    if (host->redis) out->channels = host->redis->channels;
    if (host->redis) out->sleepers = host->redis->sleepers;
    if (host->redis) out->tracking = host->redis->tracking;
    dkv_node_status_get(host->node, &out->node);
    look_at_backup(host, out);
    out->caches = sum_of_caches(host->node);
    out->round_age_ms = age_ms(host, out->node.heal.round_ns);
    DKV_EACH_MEMBER(i, map) out->unreachable += dkv_node_reach(host->node, i) == DKV_REACH_DOWN;
}

uint64_t dkv_metric_value(const dkv_metric *metric, const dkv_metric_facts *facts) {
    const char *at = (const char *)facts + metric->offset;
    uint32_t small;
    uint64_t large;
    switch (metric->size) {
    case sizeof(uint8_t): return *(const uint8_t *)at; /* also bool */
    case sizeof small: memcpy(&small, at, sizeof small); return small;
    case sizeof large: memcpy(&large, at, sizeof large); return large;
    default: return 0;
    }
}

/* ---- the format of Prometheus ---- */

#define LINE_MAX_BYTES 512u
#define NAME_BYTES 64u
#define NUMBER_BYTES 32u

typedef struct printer {
    dkv_buf *out;
    int err;
    char labels[2 * DKV_NAME_MAX + 24]; /* the characters of ids need no quoting */
} printer;

__attribute__((format(printf, 2, 3))) static void print(printer *p, const char *format, ...) {
    if (!p->err) p->err = dkv_buf_reserve(p->out, LINE_MAX_BYTES);
    if (p->err) return;
    va_list args;
    va_start(args, format);
    int len = vsnprintf((char *)p->out->data + p->out->len, LINE_MAX_BYTES, format, args);
    va_end(args);
    assert(len > 0 && (size_t)len < LINE_MAX_BYTES);
    p->out->len += (size_t)len;
}

/* How many parts a second has in this unit; 0 if it is no time. */
static unsigned parts_of_second(const char *unit) {
    return strcmp(unit, "ms") == 0 ? 1000 : strcmp(unit, "us") == 0 ? 1000000 : 0;
}

static void set_name(const dkv_metric *metric, char name[NAME_BYTES]) {
    bool is_time = parts_of_second(metric->unit);
    size_t len = strlen(metric->name) - (is_time ? strlen("_ms") : 0);
    snprintf(name, NAME_BYTES, "dkv_%.*s%s%s", (int)len, metric->name, is_time ? "_seconds" : "",
             metric->type == DKV_METRIC_COUNTER ? "_total" : "");
}

static void set_number(uint64_t value, const char *unit, char number[NUMBER_BYTES]) {
    unsigned parts = parts_of_second(unit);
    if (parts) {
        snprintf(number, NUMBER_BYTES, "%" PRIu64 ".%0*" PRIu64, value / parts,
                 parts == 1000 ? 3 : 6, value % parts);
    } else {
        snprintf(number, NUMBER_BYTES, "%" PRIu64, value);
    }
}

/* Prints a histogram for one operation and level. Each of its numbers includes the shorter
 * requests. */
static void print_durations(printer *p, const char *name, const char *labels,
                            const dkv_level_activity *of) {
    char number[NUMBER_BYTES];
    uint64_t n = 0;
    for (unsigned i = 0; i < DKV_DURATION_BUCKETS - 1; i++) {
        n += of->buckets[i];
        set_number((uint64_t)DKV_DURATION_FIRST_US << i, "us", number);
        print(p, "%s_bucket{%s,le=\"%s\"} %" PRIu64 "\n", name, labels, number, n);
    }
    print(p, "%s_bucket{%s,le=\"+Inf\"} %" PRIu64 "\n", name, labels, of->succeeded);
    set_number(of->succeeded_us, "us", number);
    print(p, "%s_sum{%s} %s\n", name, labels, number);
    print(p, "%s_count{%s} %" PRIu64 "\n", name, labels, of->succeeded);
}

static void print_histogram(printer *p, const char *name, const dkv_activity *activity) {
    char labels[sizeof p->labels + 48];
    for (dkv_op op = DKV_OP_GET; op <= DKV_OP_LAST; op++) {
        if (op == DKV_OP_WAIT) continue;
        for (dkv_level level = DKV_LEVEL_ONE; level <= DKV_LEVEL_ALL; level++) {
            snprintf(labels, sizeof labels, "%s,operation=\"%s\",level=\"%s\"", p->labels,
                     dkv_ops[op].name, dkv_metric_levels[level]);
            print_durations(p, name, labels, &activity->levels[op][level]);
        }
    }
}

/* The names come from dkv's tables, never from a client. */
static void print_commands(printer *p, const char *name, const dkv_stats *stats, bool is_time) {
    char number[NUMBER_BYTES];
    for (const dkv_stats_tally *each = NULL; (each = dkv_stats_next(stats, each));) {
        set_number(is_time ? each->ns / 1000 : each->calls, is_time ? "us" : "", number);
        print(p, "%s{%s,command=\"%s\"} %s\n", name, p->labels, each->name, number);
    }
}

int dkv_metrics_print(const dkv_host *host, dkv_buf *out) {
    static const char *const types[] = {[DKV_METRIC_COUNTER] = "counter",
                                        [DKV_METRIC_GAUGE] = "gauge",
                                        [DKV_METRIC_STATE] = "gauge",
                                        [DKV_METRIC_HISTOGRAM] = "histogram"};
    const dkv_cluster_map *map = dkv_node_map(host->node);
    dkv_metric_facts facts;
    dkv_metrics_look(host, &facts);
    printer p = {.out = out};
    snprintf(p.labels, sizeof p.labels, "cluster=\"%s\",node=\"%s\"", map->cluster,
             map->members[facts.node.self].id);
    for (const dkv_metric *metric = dkv_metrics; metric->name; metric++) {
        char name[NAME_BYTES], number[NUMBER_BYTES];
        set_name(metric, name);
        print(&p, "# HELP %s %s\n# TYPE %s %s\n", name, metric->meaning, name, types[metric->type]);
        if (metric->type == DKV_METRIC_HISTOGRAM) {
            print_histogram(&p, name, &host->activity);
            continue;
        }
        bool is_time = metric->offset == offsetof(dkv_metric_facts, commands_us);
        if (is_time || metric->offset == offsetof(dkv_metric_facts, commands)) {
            print_commands(&p, name, &host->stats, is_time);
            continue;
        }
        set_number(dkv_metric_value(metric, &facts), metric->unit, number);
        print(&p, "%s{%s} %s\n", name, p.labels, number);
    }
    return p.err;
}

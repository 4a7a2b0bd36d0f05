/* Collects and prints the values of the metrics. */
#include "host/metrics.h"

#include <assert.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <time.h>

#include "base/err.h"
#include "host/internal.h"
#include "store/cuts.h"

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
    out->caches = dkv_metrics_sum_caches(host->node);
    out->round_age_ms = age_ms(host, out->node.heal.round_ns);
    DKV_EACH_MEMBER(i, map) out->unreachable += dkv_node_reach(host->node, i) == DKV_REACH_DOWN;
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

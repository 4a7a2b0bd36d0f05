/* The numbers that describe a node. The table in metrics.c is the only list of them: Admin.Status,
 * `dkv status`, dkv.NodeStatus and GET /metrics take names, units and meanings from it. Only
 * type checkers need a line for each in dkv/results.py. */
#ifndef DKV_HOST_METRICS_H
#define DKV_HOST_METRICS_H

#include "host/host.h"
#include "host/trouble.h"
#include "redis/redis.h"

/* The numbers are the same as in proto/admin.proto. */
typedef enum dkv_metric_type {
    DKV_METRIC_COUNTER,   /* only grows; since the start of the node */
    DKV_METRIC_GAUGE,     /* goes up and down */
    DKV_METRIC_STATE,     /* 1 or 0: true or false */
    DKV_METRIC_HISTOGRAM, /* host->activity.levels */
} dkv_metric_type;

/* Where the values come from. */
typedef struct dkv_metric_facts {
    dkv_node_status node;
    dkv_cache_status caches;
    uint64_t epoch;
    uint64_t uptime_ms;
    uint64_t opening_ms;
    uint64_t cpu_ms;
    uint64_t round_age_ms;
    uint64_t backup_age_ms;
    bool backup_late;
    bool insecure;
    uint64_t certificate_expires_ms;
    uint32_t users_checksum;
    uint32_t sync_interval_ms;
    uint64_t internal_records;
    uint64_t redis_batches;
    uint64_t refused[DKV_CAUSES];
    bool disk_hangs;
    uint64_t commands, commands_us; /* Prometheus gets these two by command */
    uint64_t hits, misses;
    uint64_t slow_requests;
    uint32_t snapshots;
    uint32_t dkv_clients;
    uint32_t unreachable;
    uint32_t redis_clients;
    dkv_redis_channels channels;
    dkv_redis_sleepers sleepers;
    dkv_redis_tracking tracking;
} dkv_metric_facts;

typedef struct dkv_metric {
    const char *name; /* ends with the unit if that is "bytes", "ms" or "us" */
    dkv_metric_type type;
    const char *unit;    /* what is counted; may be "" */
    const char *meaning; /* begins with a lower-case letter and has no full stop */
    size_t offset;       /* in dkv_metric_facts: a bool, uint32_t or uint64_t ... */
    size_t size;         /* ... of so many bytes; 0 for a histogram */
} dkv_metric;

/* The last one has no name. */
extern const dkv_metric dkv_metrics[];

extern const char *const dkv_metric_levels[DKV_LEVEL_ALL + 1];

static inline dkv_cache_status dkv_metrics_sum_caches(const dkv_node *node) {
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

void dkv_metrics_look(const dkv_host *host, dkv_metric_facts *out);

uint64_t dkv_metric_value(const dkv_metric *metric, const dkv_metric_facts *facts);

/* Appends all metrics in the text format of Prometheus. Names begin with "dkv_". Times are in
 * seconds, and those names end with "_seconds". Counters end with "_total". NO_MEMORY. */
int dkv_metrics_print(const dkv_host *host, dkv_buf *out);

#endif

#include "report.h"

#include <inttypes.h>
#include <stdio.h>

static void print_quoted(const char *text) {
    putchar('"');
    for (const unsigned char *c = (const unsigned char *)text; *c; c++) {
        if (*c < ' ' || *c == 0x7f) {
            printf("\\x%02x", *c);
        } else {
            printf("%s%c", *c == '"' || *c == '\\' ? "\\" : "", *c);
        }
    }
    putchar('"');
}

static void print_text(const char *key, const char *text) {
    if (text && *text) printf("  %s: %s\n", key, text);
}

static void print_number(const char *key, uint32_t number) {
    if (number) printf("  %s: %u\n", key, number);
}

/* In the largest unit that needs no fraction. */
static void print_size(const char *key, uint64_t size) {
    static const char *const units[] = {"B", "KiB", "MiB", "GiB", "TiB"};
    size_t unit = 0;
    if (!size) return;
    for (; size % 1024 == 0 && unit + 1 < sizeof units / sizeof *units; unit++) size /= 1024;
    printf("  %s: %" PRIu64 " %s\n", key, size, units[unit]);
}

static void print_tokens(const dkv_member *node) {
    printf(", token_name %s", node->token_name);
    for (uint32_t i = 0; i < node->n_token_indices; i++) {
        printf("%s %" PRIu32, i ? "" : ", token_indices", node->token_indices[i]);
    }
}

static void print_cluster(const dkv_cluster_map *map, bool with_tokens) {
    if (map->cluster_id) printf("  cluster_id: %016" PRIx64 "\n", map->cluster_id);
    print_text("registry", map->registry);
    DKV_EACH_MEMBER(i, map) {
        const dkv_member *node = &map->members[i];
        printf("  nodes.%s: address %s", node->id, node->address);
        if (node->plain && *node->plain) printf(", plain %s", node->plain);
        if (node->host && *node->host) printf(", host %s", node->host);
        if (node->zone && *node->zone) printf(", zone %s", node->zone);
        printf(", weight %u", node->weight ? node->weight : 1u);
        if (with_tokens) print_tokens(node);
        printf("\n");
    }
}

static void print_prefixes(const char *right, const dkv_prefixes *prefixes) {
    printf("%s [", right);
    for (size_t i = 0; i < prefixes->n; i++) {
        if (i) printf(", ");
        print_quoted(prefixes->all[i]);
        if (!*prefixes->all[i]) printf(" (all keys)");
    }
    printf("], ");
}

static void print_databases(const dkv_user *user) {
    const char *separator = "";
    printf("databases [");
    for (uint8_t database = 0; database < DKV_DATABASES; database++) {
        if (!dkv_user_has_database(user, database)) continue;
        printf("%s%u", separator, database);
        separator = ", ";
    }
    printf("], ");
}

static void print_access(const dkv_config *config) {
    const dkv_config_tls *tls = &config->tls;
    print_text("tls", tls->directory || tls->certificate ? tls->directory : "false");
    print_text("tls.certificate", tls->certificate);
    print_text("tls.key", tls->key);
    print_text("tls.authority", tls->authority);
    for (size_t i = 0; i < config->users.n; i++) {
        const dkv_user *user = &config->users.all[i];
        printf("  users.%s: ", user->name);
        print_prefixes("read", &user->read);
        print_prefixes("write", &user->write);
        print_databases(user);
        if (user->runs_scripts) printf("scripts true, ");
        printf("admin %s, %s password\n", user->is_admin ? "true" : "false",
               user->password ? "with" : "no");
    }
}

static void print_limits(const dkv_host_limits *limits) {
    print_number("limits.requests", limits->requests);
    print_size("limits.request_memory", limits->request_bytes);
    print_size("limits.receive_memory", limits->received_bytes);
    print_size("limits.write_memory", limits->unsynced_bytes);
    print_size("limits.cache_memory", limits->cache_bytes);
    print_size("limits.index_memory", limits->index_bytes);
    print_size("limits.heavy_memory", limits->heavy_bytes);
    print_size("limits.pipeline_memory", limits->pipeline_bytes);
    print_size("limits.client_memory", limits->client_bytes);
    print_size("limits.subscriber_memory", limits->subscriber_bytes);
    print_size("limits.tracking_memory", limits->tracking_bytes);
    print_size("limits.segment", limits->segment_bytes);
    print_size("limits.scrub", limits->scrub_bytes_per_s);
    print_size("limits.repair", limits->repair_bytes_per_s);
    if (limits->has_io_threads) printf("  limits.io_threads: %u\n", limits->io_threads);
}

static void print_timing(const dkv_timing *timing) {
    print_number("timing.attempt_ms", timing->attempt_ms);
    print_number("timing.connect_ms", timing->connect_ms);
    print_number("timing.ping_ms", timing->ping_ms);
    print_number("timing.silence_ms", timing->silence_ms);
    print_number("timing.retry_ms", timing->retry_ms);
    print_number("timing.idle_ms", timing->idle_ms);
    print_number("timing.forget_ms", timing->forget_ms);
    if (timing->absence_ms == DKV_ABSENCE_NEVER) {
        print_text("timing.absence_ms", "never");
    } else {
        print_number("timing.absence_ms", timing->absence_ms);
    }
}

void dkv_report_values(const dkv_config *config) {
    static const char *const levels[] = {
        [DKV_LEVEL_ONE] = "one", [DKV_LEVEL_QUORUM] = "quorum", [DKV_LEVEL_ALL] = "all"};
    if (!config->join) print_cluster(config->map, config->names_tokens);
    print_text("listen.grpc", config->listen);
    print_text("listen.plain", config->plain);
    print_text("listen.plain_write",
               config->plain_sets_all ? "set_all" : levels[config->plain_level]);
    print_text("listen.plain_read", levels[config->plain_read_level]);
    if (config->plain_queries_one) print_text("listen.plain_query", "one");
    if (config->plain_batches) print_text("listen.plain_multi", "batch");
    if (config->plain_standalone) print_text("listen.plain_mode", "standalone");
    if (config->plain_masters[0]) print_text("listen.plain_masters", config->plain_masters);
    print_text("listen.plain_version", config->plain_version);
    if (config->plain_unencrypted) print_text("listen.plain_tls", "false");
    if (config->durability == DKV_DURABILITY_INTERVAL) {
        print_number("durability.interval", config->interval_ms);
    } else {
        print_text("durability", config->durability == DKV_DURABILITY_MEMORY ? "memory" : "always");
    }
    print_access(config);
    print_limits(&config->limits);
    print_timing(&config->timing);
}

void dkv_report_warnings(const dkv_fields_errors *errors, const dkv_log *log) {
    for (size_t i = 0; i < errors->n_warnings; i++) {
        if (log) {
            dkv_log_text(log, DKV_LOG_WARN, "configuration_doubtful", errors->warnings[i]);
        } else {
            fprintf(stderr, "dkv-node: warning: %s\n", errors->warnings[i]);
        }
    }
}

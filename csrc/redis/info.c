/* What clients and tools ask about the node: INFO, CONFIG, TIME and WAIT. */
#include <inttypes.h>
#include <stdio.h>

#include "base/glob.h"
#include "dkv_version.h"
#include "redis/internal.h"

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

static void print_stats(session *s, dkv_buf *text) {
    const dkv_stats *stats = s->redis->stats;
    dkv_redis_print(s, text, "total_connections_received:%" PRIu64 "\r\n", s->redis->n_begun);
    if (!stats) return;
    dkv_redis_print(s, text,
                    "total_commands_processed:%" PRIu64
                    "\r\nevicted_keys:0\r\n"
                    "keyspace_hits:%" PRIu64 "\r\nkeyspace_misses:%" PRIu64 "\r\n",
                    dkv_stats_total(stats).calls, stats->hits, stats->misses);
}

static void print_commands(session *s, dkv_buf *text) {
    print_title(s, text, "Commandstats");
    for (const dkv_tally *each = NULL; (each = dkv_stats_next(s->redis->stats, each));) {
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
    if (begin_section(s, &text, args, "Server")) {
        dkv_redis_print(s, &text,
                        "redis_version:%s\r\nredis_mode:%s\r\ndkv_version:%s\r\n"
                        "uptime_in_seconds:%" PRIu64 "\r\n",
                        DKV_REDIS_VERSION, dkv_redis_mode(s), DKV_VERSION, facts.uptime_s);
    }
    if (begin_section(s, &text, args, "Clients")) {
        dkv_redis_print(s, &text, "connected_clients:%u\r\nblocked_clients:%" PRIu64 "\r\n",
                        s->redis->n_sessions + (stats ? stats->n_clients : 0),
                        s->redis->sleepers.n);
    }
    if (begin_section(s, &text, args, "Memory")) {
        dkv_redis_print(s, &text,
                        "used_memory:%" PRIu64
                        "\r\nused_memory_human:%.2fM\r\nmaxmemory:0\r\n"
                        "maxmemory_policy:noeviction\r\n",
                        facts.memory_bytes, (double)facts.memory_bytes / 0x1p20);
    }
    if (begin_section(s, &text, args, "Persistence")) dkv_redis_print(s, &text, "loading:0\r\n");
    if (begin_section(s, &text, args, "Stats")) print_stats(s, &text);
    if (begin_section(s, &text, args, "Replication")) {
        dkv_redis_print(s, &text, "role:master\r\nconnected_slaves:0\r\n");
    }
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

#define SLOW_SETTING "slowlog-log-slower-than" /* the only one that can change */

static const char *const settings[][2] = {{"save", ""},
                                          {"appendonly", "yes"},
                                          {"databases", "16"},
                                          {"maxmemory", "0"},
                                          {"maxmemory-policy", "noeviction"},
                                          {"slowlog-max-len", "128"},
                                          {SLOW_SETTING, NULL}};

_Static_assert(DKV_SLOW_MAX == 128, "see slowlog-max-len");

#define PATTERN_MAX 32u /* bytes: matching takes time */
#define N_SETTINGS (sizeof settings / sizeof *settings)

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

bool dkv_redis_config(session *s, dkv_args args) {
    const dkv_stats *stats = s->redis->stats;
    char slow_us[24];
    bool is_wanted[N_SETTINGS];
    size_t n = 0;
    if (dkv_redis_has(args, 1, "SET") && dkv_redis_has(args, 2, "notify-keyspace-events")) {
        return dkv_redis_fail(
            s, "ERR dkv has no keyspace notifications: use PUBLISH, or a watch of dkv's client");
    }
    if (args.n == 4 && dkv_redis_has(args, 1, "SET") && dkv_redis_has(args, 2, SLOW_SETTING))
        return set_slow(s, args.at[3]);
    if (!dkv_redis_has(args, 1, "GET")) {
        return dkv_redis_fail(s, "ERR dkv is configured by its file, see dkv-node(8)");
    }
    if (args.n < 3) return dkv_redis_fail_arity(s, "config|get");
    for (size_t i = 0; i < N_SETTINGS; i++) {
        is_wanted[i] = is_asked_for(args, settings[i][0]);
        n += is_wanted[i];
    }
    dkv_redis_begin(s);
    dkv_redis_map(s, n);
    snprintf(slow_us, sizeof slow_us, "%" PRId64, stats ? stats->slow.least_us : -1);
    for (size_t i = 0; i < N_SETTINGS; i++) {
        if (is_wanted[i])
            dkv_redis_pair(s, settings[i][0], settings[i][1] ? settings[i][1] : slow_us);
    }
    return true;
}

/* ---- TIME and WAIT ---- */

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

/* When all earlier writes of this connection are answered, this many replicas besides one have
 * them. */
bool dkv_redis_wait_for(session *s, dkv_args args) {
    int64_t number;
    if (!dkv_slice_is_number(args.at[1], &number)) return dkv_redis_fail(s, DKV_REDIS_NO_INTEGER);
    if (!dkv_slice_is_number(args.at[2], &number)) {
        return dkv_redis_fail(s, "ERR timeout is not an integer or out of range");
    }
    if (number < 0) return dkv_redis_fail(s, "ERR timeout is negative");
    if (dkv_redis_has_due(s)) return false;
    unsigned copies = s->redis->port->now(s).copies;
    if (s->fewest_copies && s->fewest_copies < copies) copies = s->fewest_copies;
    s->fewest_copies = 0;
    dkv_redis_begin(s);
    dkv_redis_number(s, (int64_t)copies - 1);
    return true;
}

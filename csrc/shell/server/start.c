/* Starts a node. Everything that can be wrong is checked before anything is created, and each error
 * message says what to do. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "host/counting.h"
#include "host/faults.h"
#include "node/facts.h"
#include "node/inspection.h"
#include "node/origin.h"
#include "node/read_times.h"
#include "replica/replica.h"
#include "rpc/boot.h"
#include "rpc/clock.h"
#include "script/script.h"
#include "server/internal.h"
#include "store/meta.h"
#include "value/limits.h"
#include "wire/wire.h"

/* Default limits. */
#define REQUEST_BYTES_MAX 67108864u
#define CACHE_BYTES 16777216u

static const dkv_rpc_method methods[] = {
    {.path = "/dkv.v1.KV/Get", .unary = dkv_call_kv_get},
    {.path = "/dkv.v1.KV/Put", .unary = dkv_call_kv_put, .writes = true},
    {.path = "/dkv.v1.KV/Delete", .unary = dkv_call_kv_delete, .writes = true},
    {.path = "/dkv.v1.KV/Command", .unary = dkv_call_kv_command, .writes = true},
    {.path = "/dkv.v1.KV/Wait", .unary = dkv_call_kv_wait},
    {.path = "/dkv.v1.KV/Transaction", .unary = dkv_call_transaction, .writes = true},
    {.path = "/dkv.v1.KV/ListKeys", .unary = dkv_call_list_keys},
    {.path = "/dkv.v1.KV/InDatabase", .unary = dkv_call_in_database, .writes = true},
    {.path = "/dkv.v1.KV/ListDatabase", .unary = dkv_call_list_database},
    {.path = "/dkv.v1.KV/Snapshot", .unary = dkv_call_snapshot},
    {.path = "/dkv.v1.KV/Map", .unary = dkv_call_map},
    {.path = "/dkv.v1.KV/Session", .accept = dkv_session_accept, .events = &dkv_session_events},
    {.path = "/dkv.v1.Peer/Exchange",
     .accept = dkv_link_accept,
     .events = &dkv_link_accepted_events},
    {.path = "/dkv.v1.Admin/Status", .unary = dkv_call_status},
    {.path = "/dkv.v1.Admin/Shares", .unary = dkv_call_shares},
    {.path = "/dkv.v1.Admin/Activity", .unary = dkv_call_activity},
    {.path = "/dkv.v1.Admin/Top", .unary = dkv_call_top},
    {.path = "/dkv.v1.Admin/DeclareLost", .unary = dkv_call_declare_lost},
    {.path = "/dkv.v1.Admin/Change", .unary = dkv_call_change},
    {.path = "/dkv.v1.Admin/CancelChange", .unary = dkv_call_cancel_change},
    {.path = "/dkv.v1.Admin/Upgrade", .unary = dkv_call_upgrade},
    {.path = "/dkv.v1.Admin/Compact", .unary = dkv_call_compact},
    {.path = "/grpc.health.v1.Health/Check", .unary = dkv_health_check},
    {.path = "/grpc.health.v1.Health/Watch",
     .accept = dkv_watch_accept,
     .events = &dkv_watch_events},
    {.path = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
     .accept = dkv_reflection_accept,
     .events = &dkv_reflection_events},
    {.path = "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
     .accept = dkv_reflection_accept,
     .events = &dkv_reflection_events},
};

static int refuse(char *why, int err, const char *what, const char *about) {
    snprintf(why, DKV_DETAIL_MAX, "%s: %s", about, what);
    return err;
}

static bool is_safe(const dkv_host_options *options, const char *address) {
    return options->tls.certificate || dkv_address_is_loopback(address);
}

static int check_address(const dkv_host_options *options, const char *address, char *why) {
    if (is_safe(options, address) || options->insecure) return DKV_OK;
    snprintf(why, DKV_DETAIL_MAX,
             "%.140s: not a loopback address; connections are neither encrypted nor authenticated, "
             "so anyone who can connect can read and write all data: use `tls`, or set --insecure "
             "to allow that",
             address);
    return DKV_ERR_PERMISSION;
}

/* Checks the options and finds the addresses to listen on. */
static int check_options(const dkv_host_options *options, dkv_host_addresses *addresses,
                         char *why) {
    char reason[160];
    if (dkv_cluster_map_check(options->map, reason, sizeof reason)) {
        return refuse(why, DKV_ERR_INVALID, reason, "cluster map");
    }
    if (options->map->feature_level > DKV_FEATURE_LEVEL_MAX) {
        return refuse(why, DKV_ERR_PROTOCOL,
                      "has a feature level that this version of dkv does not support: upgrade it",
                      "cluster map");
    }
    int self = dkv_cluster_map_find(options->map, options->id);
    if (self < 0)
        return refuse(why, DKV_ERR_INVALID, "not a member of the cluster map", options->id);
    if (!options->map->members[self].address[0]) {
        return refuse(why, DKV_ERR_INVALID, "this member has no address in the cluster map",
                      options->id);
    }
    if (options->users && options->users->n && !options->tls.certificate) {
        return refuse(why, DKV_ERR_INVALID, "needs `tls`, because passwords must be encrypted",
                      "users");
    }
    dkv_address_choose(options, &options->map->members[self], addresses);
    int err = check_address(options, addresses->grpc, why);
    return err || !addresses->plain[0] ? err : check_address(options, addresses->plain, why);
}

/* Says to which cluster and node the directory belongs. `owner` and options->map may be NULL. */
static int refuse_owner(const dkv_store_identity *owner, const dkv_host_options *options,
                        char *why) {
    const dkv_cluster_map *map = options->map;
    const char *directory = options->data_dir;
    if (!owner) {
        return refuse(why, DKV_ERR_PRECONDITION,
                      "contains files of several nodes: was a file copied into it?", directory);
    }
    const char *cluster = map ? map->cluster : owner->cluster;
    uint64_t cluster_id = map ? map->cluster_id : owner->cluster_id;
    if (dkv_store_identity_matches(owner, cluster, cluster_id, options->id)) {
        snprintf(
            why, DKV_DETAIL_MAX,
            "%s: contains a file of another cluster or node, although the directory belongs to "
            "%s of %s: was a file copied into it?",
            directory, options->id, cluster);
    } else if (strcmp(owner->cluster, cluster) == 0 && owner->cluster_id != cluster_id) {
        snprintf(
            why, DKV_DETAIL_MAX,
            "%s: contains data of another cluster that is also named %s (cluster_id %016" PRIx64
            ", not %016" PRIx64 "): use another directory, or %s cluster_id",
            directory, cluster, owner->cluster_id, cluster_id,
            owner->cluster_id ? "correct" : "remove");
    } else {
        snprintf(why, DKV_DETAIL_MAX,
                 "%s: contains data of node %s of cluster %s, not of %s of %s: use another "
                 "directory",
                 directory, owner->node_id, owner->cluster, options->id, cluster);
    }
    return DKV_ERR_PRECONDITION;
}

static int refuse_unknown(const dkv_unknown *unknown, const char *directory, char *why) {
    snprintf(why, DKV_DETAIL_MAX, "%s/", directory);
    size_t len = strlen(why);
    dkv_unknown_describe(unknown, why + len, DKV_DETAIL_MAX - len);
    return DKV_ERR_PROTOCOL;
}

/* Completes "<directory>: ...". */
static int refuse_store(dkv_disk *disk, const dkv_host_options *options, int err, char *why) {
    char what[3 * DKV_NAME_MAX];
    switch (err) {
    case DKV_ERR_PROTOCOL:
        return refuse(why, err,
                      "its files have a format that this version of dkv does not know: start the "
                      "version that wrote them, or use another directory",
                      options->data_dir);
    case DKV_ERR_EPOCH:
        return refuse(why, err,
                      "was written with another cluster map: restore the former nodes, replication "
                      "and registry in the configuration, and change them with `dkv plan`; a node "
                      "that joins needs an empty directory",
                      options->data_dir);
    case DKV_ERR_IO:
    case DKV_ERR_PERMISSION:
        snprintf(what, sizeof what, "a file in it cannot be read or written: %s",
                 strerror(dkv_disk_last_errno(disk)));
        return refuse(why, err, what, options->data_dir);
    default: return refuse(why, err, dkv_err_sentence(err), options->data_dir);
    }
}

/* The first thing that a start does with a directory, and all that a check does. */
static int inspect_store(dkv_inspection *inspection, const dkv_host_options *options, char *why) {
    int err = dkv_inspection_run(inspection, options->map, options->id);
    if (err == DKV_ERR_PRECONDITION) return refuse_owner(inspection->owner, options, why);
    if (err == DKV_ERR_PROTOCOL)
        return refuse_unknown(&inspection->unknown, options->data_dir, why);
    return err ? refuse_store(inspection->dir.disk, options, err, why) : DKV_OK;
}

/* ---- opening the store ---- */

/* How often a node logs its progress while it reads a large store. `dkv.Cluster` waits for the node
 * as long as there are such messages. */
#define PROGRESS_NS 2000000000LL

typedef struct opening {
    const dkv_host *host;
    int64_t next_ns; /* when the next message is due */
} opening;

static void log_progress(void *user, uint64_t done_bytes, uint64_t all_bytes) {
    opening *o = user;
    int64_t now_ns = dkv_monotonic_ns();
    if (now_ns < o->next_ns) return;
    o->next_ns = now_ns + PROGRESS_NS;
    char text[DKV_DETAIL_MAX];
    uint64_t percent = all_bytes ? done_bytes * 100 / all_bytes : 0;
    snprintf(text, sizeof text, "reading the data directory: %" PRIu64 " %% of %" PRIu64 " MiB",
             percent, all_bytes >> 20);
    dkv_notice_field fields[] = {{.key = "percent", .number = percent},
                                 {.key = "bytes", .number = all_bytes}};
    o->host->log(o->host->log_user,
                 &(dkv_notice){DKV_LOG_INFO, "opening", text, .fields = fields, .n_fields = 2});
}

static int migrate(const dkv_host *host, dkv_inspection *inspection,
                   const dkv_host_options *options, char *why) {
    dkv_host_log(host, DKV_LOG_INFO, "migrating",
                 "converting the data directory, which the first release of dkv has written; that "
                 "release cannot use it afterwards");
    int err = dkv_migration_run(&inspection->migration, &inspection->dir);
    if (err) return refuse_store(host->disk, options, err, why);
    dkv_host_log(host, DKV_LOG_INFO, "migrated", "the data directory is converted");
    return DKV_OK;
}

/* Refuses the directory without a change, or brings it into today's formats. */
static int prepare_store(const dkv_host *host, const dkv_host_options *options, opening *progress,
                         char *why) {
    dkv_inspection inspection = {.dir = {.run = dkv_disk_run_now,
                                         .disk = host->disk,
                                         .progress = log_progress,
                                         .progress_user = progress}};
    int err = inspect_store(&inspection, options, why);
    if (!err && inspection.needs_migration) err = migrate(host, &inspection, options, why);
    dkv_inspection_free(&inspection);
    return err;
}

static uint64_t limit_or(uint64_t limit, uint64_t usual) {
    return limit ? limit : usual;
}

static int open_store(dkv_host *host, const dkv_host_options *options, dkv_store **out,
                      dkv_store_report *report, char *why) {
    opening progress = {host, dkv_monotonic_ns() + PROGRESS_NS};
    dkv_store_options store_options = {
        .cluster = options->map->cluster,
        .cluster_id = options->map->cluster_id,
        .node_id = options->id,
        .run_id = dkv_host_random(),
        .new_store_id = dkv_host_random(),
        .secret = dkv_host_random(),
        .feature_level = DKV_FEATURE_LEVEL_MAX,
        .durability = options->durability,
        .interval_ms = options->interval_ms,
        .boot_id = dkv_boot_id(),
        .segment_bytes = options->limits.segment_bytes,
        .unsynced_max_bytes = options->limits.unsynced_bytes,
        .cache_bytes = limit_or(options->limits.cache_bytes, CACHE_BYTES),
        .scrub_bytes_per_s = options->limits.scrub_bytes_per_s,
        .progress = log_progress,
        .progress_user = &progress,
        .read_cached = dkv_disk_run_cached,
    };
    int err = prepare_store(host, options, &progress, why);
    if (err) return err;
    err = dkv_store_open(&store_options, dkv_disk_run_now, host->disk, out, report);
    if (err) return refuse_store(host->disk, options, err, why);
    int self = dkv_cluster_map_find(options->map, options->id);
    uint64_t usual = dkv_index_bytes_default(options->map, &options->map->members[self]);
    dkv_store_limit_index(*out, limit_or(options->limits.index_bytes, usual));
    return DKV_OK;
}

/* The store has opened, so the map has this node. */
static uint64_t usual_heavy_bytes(const dkv_host_options *options) {
    const dkv_member *self =
        &options->map->members[dkv_cluster_map_find(options->map, options->id)];
    uint64_t quarter = dkv_index_bytes_default(options->map, self) / 2;
    return quarter < DKV_POOL_BYTES_DEFAULT ? quarter : DKV_POOL_BYTES_DEFAULT;
}

/* The CPU time of this thread. Asking for it takes a system call, so this happens only once in each
 * tick of the kernel. */
static uint64_t script_clock(void) {
    static _Thread_local struct timespec asked, used;
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC_COARSE, &now);
    if (now.tv_nsec != asked.tv_nsec || now.tv_sec != asked.tv_sec) {
        asked = now;
        clock_gettime(CLOCK_THREAD_CPUTIME_ID, &used);
    }
    return (uint64_t)used.tv_sec * 1000000 + (uint64_t)used.tv_nsec / 1000;
}

static int make_node(dkv_host *host, const dkv_host_options *options, dkv_store_report *report,
                     char *why) {
    dkv_store *store;
    int64_t begun_ns = dkv_monotonic_ns();
    int err = open_store(host, options, &store, report, why);
    if (err) return err;
    host->opening_ms = (uint64_t)(dkv_monotonic_ns() - begun_ns) / 1000000;
    dkv_node_options node_options = {
        .map = options->map,
        .id = options->id,
        .repair_bytes_per_s = options->limits.repair_bytes_per_s,
        .heavy_bytes = limit_or(options->limits.heavy_bytes, usual_heavy_bytes(options)),
        .store = store,
        .seed = dkv_host_random(),
        .timing = options->timing,
        .takes_addresses = options->takes_addresses,
        .leaf_bytes = dkv_number_for_tests("DKV_TEST_LEAF_BYTES", 8, 1024),
        .late_ms = dkv_number_for_tests("DKV_TEST_LATE_MS", 1, 60000),
        .run_script = dkv_script_run,
    };
    uint32_t halvings = dkv_number_for_tests("DKV_TEST_HALVE_LIMITS", 1, 14);
    if (halvings) dkv_limits_halve(halvings);
    dkv_script_use_clock(script_clock);
    dkv_script_claim_version(options->plain_version);
    err = dkv_node_new(&node_options, &host->node);
    if (!err) {
        dkv_read_times_load(host->node, dkv_disk_run_now, host->disk);
        return DKV_OK;
    }
    dkv_store_del(store);
    return refuse_store(host->disk, options, err, why);
}

/* ---- inspecting a data directory ---- */

int dkv_host_stored_map(const char *data_dir, dkv_cluster_map **out) {
    char why[DKV_DETAIL_MAX];
    dkv_disk *disk;
    dkv_meta meta = {0};
    dkv_facts facts;
    int err = dkv_disk_inspect(data_dir, false, &disk, why);
    if (err || !disk) return DKV_ERR_NOT_FOUND;
    err = dkv_meta_load(&meta, dkv_disk_run_now, disk);
    if (!err) err = dkv_facts_get(dkv_buf_slice(&meta.facts), &facts);
    if (!err) err = facts.map.len ? dkv_wire_get_map(facts.map, out) : DKV_ERR_NOT_FOUND;
    dkv_meta_free(&meta);
    dkv_disk_del(disk);
    return err;
}

int dkv_host_inspect(const dkv_host_options *options, dkv_host_directory *found, char *why) {
    bool in_memory = options->durability == DKV_DURABILITY_MEMORY;
    dkv_host_addresses addresses;
    dkv_disk *disk;
    dkv_identity *identity = NULL;
    int err = options->map ? check_options(options, &addresses, why) : DKV_OK;
    if (!err && options->tls.certificate) err = dkv_identity_load(&options->tls, &identity, why);
    dkv_identity_release(identity);
    if (!err) err = dkv_disk_inspect(options->data_dir, in_memory, &disk, why);
    if (err) return err;
    dkv_inspection inspection = {.dir = {.run = dkv_disk_run_now, .disk = disk}};
    if (disk && !in_memory) err = inspect_store(&inspection, options, why);
    if (!err)
        *found = (dkv_host_directory){!disk, inspection.needs_migration, inspection.owner != NULL};
    dkv_inspection_free(&inspection);
    dkv_disk_del(disk);
    return err;
}

const dkv_origin *dkv_host_origin(const dkv_host *host) {
    return dkv_node_origin(host->node);
}

/* ---- notices ---- */

static const char *start_of(const dkv_store_report *report) {
    if (report->created) return "new";
    return report->clean ? "clean start" : "recovered";
}

static void describe_durability(const dkv_host_options *options, char *to, size_t size) {
    switch (options->durability) {
    case DKV_DURABILITY_ALWAYS: snprintf(to, size, "always"); return;
    case DKV_DURABILITY_MEMORY: snprintf(to, size, "memory"); return;
    case DKV_DURABILITY_INTERVAL:
        snprintf(to, size, "interval %" PRIu32 " ms", options->interval_ms);
        return;
    }
}

static void log_listening(const dkv_host *host, const dkv_host_options *options, const char *listen,
                          const dkv_store_report *report) {
    const dkv_cluster_map *map = dkv_node_map(host->node);
    char text[2 * DKV_DETAIL_MAX], address[DKV_ADDRESS_MAX + 8], store[20], durability[32];
    snprintf(address, sizeof address, "%.*s:%u", (int)(strrchr(listen, ':') - listen), listen,
             host->port);
    snprintf(store, sizeof store, "%016" PRIx64, dkv_store_id(dkv_node_store(host->node)));
    describe_durability(options, durability, sizeof durability);
    snprintf(text, sizeof text,
             "listening on %s%s%s%s, node %s of cluster %s, N = %u, %u nodes, durability %s, "
             "store %s: %" PRIu64 " records (%s)",
             address, host->plain ? " (Redis protocol: " : "", dkv_host_plain(host),
             host->plain ? ")" : "", options->id, map->cluster, map->replication, map->n_members,
             durability, store, report->records, start_of(report));
    dkv_notice_field fields[] = {
        {.key = "address", .text = address},
        {.key = "plain", .text = dkv_host_plain(host)},
        {.key = "cluster", .text = map->cluster},
        {.key = "replication", .number = map->replication},
        {.key = "nodes", .number = map->n_members},
        {.key = "durability", .text = durability},
        {.key = "store", .text = store},
        {.key = "records", .number = report->records},
        {.key = "start", .text = start_of(report)},
    };
    host->log(host->log_user, &(dkv_notice){DKV_LOG_INFO, "listening", text, .fields = fields,
                                            .n_fields = sizeof fields / sizeof *fields});
}

static void log_number(const dkv_host *host, dkv_log_level level, const char *event,
                       const char *key, uint64_t number, const char *what) {
    char text[DKV_DETAIL_MAX];
    snprintf(text, sizeof text, "%" PRIu64 " %s", number, what);
    dkv_notice_field field = {.key = key, .number = number};
    host->log(host->log_user, &(dkv_notice){level, event, text, .fields = &field, .n_fields = 1});
}

static void log_recovery(const dkv_host *host, const dkv_store_report *report) {
    if (report->torn_bytes) {
        log_number(host, DKV_LOG_INFO, "torn_tail_cut", "bytes", report->torn_bytes,
                   "bytes of unconfirmed writes were removed from the end of the log, after an "
                   "unclean stop");
    }
    if (report->machine_stopped) {
        dkv_host_log(host, DKV_LOG_WARN, "unsynced_writes_lost",
                     "the machine stopped before the last writes were synced: they may be lost "
                     "here, so this node cannot confirm that a key does not exist until it has "
                     "been compared with all other replicas");
    }
    uint64_t places = report->damaged_records - report->machine_stopped;
    if (places) {
        log_number(host, DKV_LOG_ERROR, "log_damaged", "places", places,
                   "damaged places in the log: confirmed records may be lost here, but the other "
                   "replicas serve their keys; check this disk");
    }
}

static void wake(void *user) {
    dkv_host *host = user;
    dkv_rpc_loop_wake(host->loop);
}

static int open_tls(dkv_host *host, const dkv_host_options *options, char *why) {
    if (!options->tls.certificate) return DKV_OK;
    int err = dkv_tls_new(&options->tls, &host->tls, why);
    if (err == DKV_ERR_NO_MEMORY) refuse(why, err, "out of memory", options->id);
    if (!err) dkv_tls_set_log(host->tls, host->log, host->log_user);
    return err;
}

static int open_disk(dkv_host *host, const dkv_host_options *options, char *why) {
    bool in_memory = options->durability == DKV_DURABILITY_MEMORY;
    int err = dkv_disk_open(options->data_dir, in_memory, wake, host, &host->disk, why);
    if (err || !options->faults) return err;
    err = dkv_faults_open(host, options->faults);
    return err ? refuse(why, err, "out of memory", options->id) : DKV_OK;
}

static void keep_options(dkv_host *host, const dkv_host_options *options,
                         const dkv_host_addresses *bound) {
    host->log = options->log;
    host->log_user = options->log_user;
    host->requests_max = limit_or(options->limits.requests, DKV_REQUESTS_MAX);
    host->request_bytes_max = limit_or(options->limits.request_bytes, REQUEST_BYTES_MAX);
    host->is_insecure =
        !is_safe(options, bound->grpc) || (bound->plain[0] && !is_safe(options, bound->plain));
    if (options->durability == DKV_DURABILITY_INTERVAL) host->interval_ms = options->interval_ms;
    host->is_in_memory = options->durability == DKV_DURABILITY_MEMORY;
}

int dkv_host_new(const dkv_host_options *options, dkv_host **out, char *why) {
    dkv_host_addresses addresses;
    const char *listen = addresses.grpc, *plain = addresses.plain;
    int err = check_options(options, &addresses, why);
    if (err) return err;
    err = dkv_address_try(listen, why);
    if (!err && plain[0]) err = dkv_address_try(plain, why);
    if (err) return err;
    dkv_host *host = calloc(1, sizeof *host);
    if (!host) return refuse(why, DKV_ERR_NO_MEMORY, "out of memory", options->id);
    dkv_lock_init(&host->lock);
    keep_options(host, options, &addresses);
    host->effects = dkv_host_effects(host);
    dkv_counting_init(host);
    dkv_store_report report;
    err = open_tls(host, options, why);
    if (err) goto fail;
    err = dkv_rpc_loop_new(&host->loop);
    if (err) {
        refuse(why, err, dkv_err_sentence(err), options->id);
        goto fail;
    }
    dkv_rpc_loop_set_tls(host->loop, host->tls);
    err = open_disk(host, options, why);
    if (err) goto fail;
    err = make_node(host, options, &report, why);
    if (err) goto fail;
    err = dkv_host_open_registry(host, options->registry);
    if (err) {
        refuse(why, err, dkv_err_sentence(err), "registry");
        goto fail;
    }
    err = dkv_rpc_server_new(host->loop, listen, options->limits.received_bytes, methods,
                             sizeof methods / sizeof *methods, host, &host->server, &host->port);
    if (err) {
        refuse(why, err, "the address cannot be bound: does another program use it?", listen);
        goto fail;
    }
    dkv_rpc_server_report_refusals(host->server, dkv_host_refused);
    if (options->users && options->users->n) {
        host->users_sum = dkv_users_sum(options->users);
        err = dkv_logins_new(options->users, &host->logins);
        if (err) {
            refuse(why, err, dkv_err_sentence(err), "users");
            goto fail;
        }
        dkv_rpc_server_set_logins(host->server, host->logins);
    }
    if (plain[0]) {
        err = dkv_plain_new(host, plain, options, &host->plain, why);
        if (err) goto fail;
        dkv_settings_init(&host->settings, options);
        dkv_plain_serve(host->plain, methods, sizeof methods / sizeof *methods);
        dkv_rpc_server_divert(host->server, DKV_NATIVE_MAGIC, dkv_plain_take, host->plain);
    }
    dkv_host_refresh_clock(host);
    host->started_ns = host->now_ns;
    log_listening(host, options, listen, &report);
    if (host->plain && host->plain->is_unencrypted) {
        dkv_host_log(host, DKV_LOG_WARN, "client_port_unencrypted",
                     "listen.plain_tls is false: passwords and data cross the network unencrypted "
                     "at the client port, so only trusted machines should reach that network");
    }
    log_recovery(host, &report);
    *out = host;
    return DKV_OK;

fail:
    dkv_host_del(host);
    return err;
}

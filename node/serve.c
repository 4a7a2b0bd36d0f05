#include "serve.h"

#include <limits.h>
#include <malloc.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

#include "addresses.h"
#include "base/err.h"
#include "join.h"
#include "node/origin.h"
#include "options.h"
#include "rejoin.h"
#include "reload.h"
#include "rpc/names.h"

/* ---- signals ---- */

sigset_t dkv_serve_block_signals(void) {
    sigset_t set;
    sigemptyset(&set);
    sigaddset(&set, SIGTERM);
    sigaddset(&set, SIGINT);
    sigaddset(&set, SIGHUP);
    pthread_sigmask(SIG_BLOCK, &set, NULL);
    signal(SIGPIPE, SIG_IGN);
    return set;
}

int64_t dkv_serve_now_s(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec;
}

typedef struct stopper {
    const dkv_serve_options *options;
    _Atomic(dkv_host *) host; /* NULL while it starts */
    atomic_bool stop_requested;
    atomic_bool reload_requested;
    bool returns; /* valid with stop_requested */
    pthread_mutex_t reload_lock;
    dkv_reload reload;
} stopper;

static void stop_host(const stopper *self, dkv_host *host) {
    if (self->returns) {
        dkv_host_stop_to_restart(host);
    } else {
        dkv_host_stop(host);
    }
}

/* A request that comes while the node starts is kept until it has started. A supervisor watches
 * the files for its members. */
static void reload_if_due(stopper *self) {
    dkv_host *host = atomic_load(&self->host);
    dkv_users users = {0};
    int cancel_state;
    if (!host) return;
    pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &cancel_state);
    pthread_mutex_lock(&self->reload_lock);
    bool is_loaded = atomic_exchange(&self->reload_requested, false)
                         ? dkv_reload_users(&self->reload, &users)
                         : !self->options->supervised && dkv_reload_poll(&self->reload, &users);
    if (is_loaded && dkv_host_set_users(host, &users)) {
        dkv_log_text(self->options->log, DKV_LOG_ERROR, "users_not_loaded",
                     "out of memory; the former users stay");
    }
    pthread_mutex_unlock(&self->reload_lock);
    dkv_users_free(&users);
    pthread_setcancelstate(cancel_state, NULL);
}

/* Waits for a signal that stops the node. Returns true if it announces a restart. */
static bool await_stop(stopper *self) {
    const struct timespec second = {.tv_sec = 1};
    bool polls = self->options->config->users.n;
    for (;;) {
        siginfo_t info;
        int number = sigtimedwait(&self->options->signals, &info, polls ? &second : NULL);
        if (number == SIGHUP) atomic_store(&self->reload_requested, true);
        if (number == SIGHUP || number < 0) {
            reload_if_due(self);
        } else {
            bool is_passed_on = self->options->supervised && info.si_code == SI_QUEUE;
            return (is_passed_on ? info.si_value.sival_int : number) == SIGTERM;
        }
    }
}

/* Waits for signals in its own thread, which may call any function; a signal handler may not. */
static void *wait_for_signals(void *user) {
    stopper *self = user;
    self->returns = await_stop(self);
    atomic_store(&self->stop_requested, true);
    dkv_host *host = atomic_load(&self->host);
    if (host) stop_host(self, host);
    if (self->options->supervised) return NULL;
    int64_t first_s = dkv_serve_now_s();
    do {
        await_stop(self);
    } while (dkv_serve_now_s() - first_s < DKV_SERVE_SAME_SIGNAL_S);
    dkv_log_text(self->options->log, DKV_LOG_WARN, "stopped_at_once",
                 "stopped at once by a second signal: the next start has to recover the store");
    _exit(DKV_EXIT_FAILURE);
}

/* ---- the node ---- */

int dkv_serve_status_of(int err) {
    switch (err) {
    case DKV_OK: return DKV_EXIT_OK;
    case DKV_ERR_INVALID:
    case DKV_ERR_NOT_FOUND:
    case DKV_ERR_PERMISSION: return DKV_EXIT_USAGE;
    case DKV_ERR_LOCKED:
    case DKV_ERR_PRECONDITION:
    case DKV_ERR_EPOCH:
    case DKV_ERR_PROTOCOL: return DKV_EXIT_STORE;
    case DKV_ERR_IO:
    case DKV_ERR_NO_SPACE:
    case DKV_ERR_DATA_LOSS: return DKV_EXIT_DISK;
    case DKV_ERR_UNAVAILABLE: return DKV_EXIT_ADDRESS;
    default: return DKV_EXIT_FAILURE;
    }
}

/* The node's files in the directory of `tls`. */
typedef struct tls_paths {
    char certificate[PATH_MAX];
    char key[PATH_MAX];
    char authority[PATH_MAX];
} tls_paths;

static dkv_tls_files tls_files_of(const dkv_serve_options *options, tls_paths *paths) {
    const dkv_config_tls *tls = &options->config->tls;
    if (!tls->directory) {
        return (dkv_tls_files){tls->certificate, tls->key, tls->authority, options->id};
    }
    snprintf(paths->certificate, PATH_MAX, "%s/%s.pem", tls->directory, options->id);
    snprintf(paths->key, PATH_MAX, "%s/%s.key", tls->directory, options->id);
    snprintf(paths->authority, PATH_MAX, "%s/authority.pem", tls->directory);
    return (dkv_tls_files){paths->certificate, paths->key, paths->authority, options->id};
}

static dkv_host_options host_options_of(const dkv_serve_options *options, tls_paths *paths) {
    const dkv_config *config = options->config;
    return (dkv_host_options){
        .map = config->join ? NULL : config->map,
        .id = options->id,
        .registry = config->map ? config->map->registry : NULL,
        .takes_addresses = config->new_addresses,
        .listen = config->listen,
        .plain = config->plain,
        .plain_level = config->plain_level,
        .plain_sets_all = config->plain_sets_all,
        .plain_read_level = config->plain_read_level,
        .plain_queries_one = config->plain_queries_one,
        .plain_batches = config->plain_batches,
        .plain_standalone = config->plain_standalone,
        .plain_masters = config->plain_masters,
        .plain_version = config->plain_version,
        .plain_unencrypted = config->plain_unencrypted,
        .data_dir = options->data,
        .faults = options->faults,
        .tls = tls_files_of(options, paths),
        .users = &config->users,
        .insecure = options->insecure,
        .timing = config->timing,
        .limits = config->limits,
        .durability = config->durability,
        .interval_ms = config->interval_ms,
        .log = dkv_log_notice,
        .log_user = options->log,
    };
}

int dkv_serve_inspect(const dkv_serve_options *options, dkv_host_directory *found) {
    tls_paths paths;
    dkv_host_options host_options = host_options_of(options, &paths);
    char why[DKV_DETAIL_MAX];
    dkv_cluster_map *stored = dkv_join_stored_map(options->config, &host_options);
    if (stored) host_options.map = stored;
    const dkv_log warnings = {.node = options->id, .least = DKV_LOG_WARN};
    const dkv_log *log = options->config->new_addresses ? NULL : &warnings;
    int err = stored ? dkv_addresses_choose(options->config, stored, log, why) : DKV_OK;
    if (!err) err = dkv_host_inspect(&host_options, found, why);
    if (err || dkv_host_is_hidden(&host_options, why)) fprintf(stderr, "dkv-node: %s\n", why);
    dkv_cluster_map_del(stored);
    return dkv_serve_status_of(err);
}

static int start_host(const dkv_serve_options *options, const atomic_bool *stop, dkv_host **out) {
    tls_paths paths;
    dkv_host_options host_options = host_options_of(options, &paths);
    char why[DKV_DETAIL_MAX];
    dkv_cluster_map *found;
    int err = dkv_join_find_map(options->config, &host_options, options->log, stop, &found);
    if (err) return err;
    if (found) host_options.map = found;
    dkv_names_keep(host_options.data_dir);
    err = dkv_host_new(&host_options, out, why);
    if (err) {
        char text[2 * DKV_DETAIL_MAX];
        bool may_have_moved = found && (err == DKV_ERR_UNAVAILABLE || err == DKV_ERR_PERMISSION);
        snprintf(text, sizeof text, "%s%s", why,
                 may_have_moved ? dkv_addresses_advice(options->config, found, options->id) : "");
        dkv_log_text(options->log, DKV_LOG_ERROR, "start_failed", text);
    } else if (dkv_host_is_hidden(&host_options, why)) {
        dkv_log_text(options->log, DKV_LOG_WARN, "name_is_loopback", why);
    }
    dkv_cluster_map_del(found);
    return err;
}

/* Closes the data directory, and clears it if the node has asked for that. */
static void end_host(const dkv_serve_options *options, dkv_host *host) {
    const dkv_origin *origin = dkv_host_origin(host);
    bool is_void = origin->is_void;
    dkv_seeds seeds = origin->real ? dkv_rejoin_seeds(origin->real, options->id) : (dkv_seeds){""};
    dkv_host_del(host);
    if (is_void) dkv_rejoin_delete_store(options->data, options->log);
    if (!seeds.text[0] || dkv_rejoin_begin(options->data, &seeds, true, options->log)) return;
    char text[DKV_SEEDS_BYTES + DKV_DETAIL_MAX];
    snprintf(text, sizeof text,
             "start this node again, and it fetches its keys from the real cluster; so that this "
             "cannot happen again, set `join` or DKV_NODE_JOIN to %s",
             seeds.text);
    dkv_log_text(options->log, DKV_LOG_WARN, "join_advised", text);
}

/* Keeps the memory of large values instead of returning it to the kernel each time. The kernel
 * would hand it out again page by page, zeroed, which costs a sixth more CPU time for values of 1
 * MiB. All threads share one heap, or each would keep memory that the others cannot use. */
static void keep_memory(void) {
    mallopt(M_ARENA_MAX, 1);
    mallopt(M_MMAP_THRESHOLD, 16 << 20);
    mallopt(M_TRIM_THRESHOLD, 256 << 20);
}

int dkv_serve(const dkv_serve_options *options) {
    keep_memory();
    stopper self = {.options = options,
                    .reload_lock = PTHREAD_MUTEX_INITIALIZER,
                    .reload = dkv_reload_of(options->config, options->log)};
    pthread_t signals;
    if (pthread_create(&signals, NULL, wait_for_signals, &self)) return DKV_EXIT_FAILURE;
    dkv_host *host = NULL;
    int err = start_host(options, &self.stop_requested, &host);
    if (!err) {
        atomic_store(&self.host, host);
        if (atomic_load(&self.stop_requested)) stop_host(&self, host);
        reload_if_due(&self);
        err = dkv_rejoin_end(options->data, options->log);
        if (!err) err = dkv_host_run(host);
    }
    /* The node has stopped, so a second signal has nothing to do. */
    pthread_cancel(signals);
    pthread_join(signals, NULL);
    dkv_reload_free(&self.reload);
    if (atomic_load(&self.host)) end_host(options, host);
    if (err == DKV_ERR_CANCELLED && atomic_load(&self.stop_requested)) return DKV_EXIT_OK;
    return dkv_serve_status_of(err);
}

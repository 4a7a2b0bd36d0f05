#include "supervise.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "base/err.h"
#include "reload.h"
#include "rpc/address.h"
#include "serve.h"

#define PAUSE_FIRST_S 1
#define PAUSE_MAX_S 30
#define STEADY_S 60 /* after running this long, a member's next delay is PAUSE_FIRST_S again */

typedef struct member {
    const char *id;
    char *data;
    pid_t pid;    /* 0: not running */
    int status;   /* of its last exit */
    bool wanted;  /* running or due to be restarted */
    bool has_run; /* it has ended before, for another reason than its options */
    int64_t started_s;
    int64_t pause_s;
    int64_t start_s; /* when to start it */
} member;

typedef struct supervisor {
    const dkv_config *config;
    const dkv_options *options;
    dkv_users users; /* since the latest reload; empty: those of `config` count */
    dkv_reload reload;
    dkv_log log;
    sigset_t signals; /* the signals that stop it, and SIGCHLD */
    bool stopping;
    int64_t stop_s; /* when the first signal came; 0: none came */
    size_t n;
    member *members;
} supervisor;

/* ---- the members ---- */

static bool is_on_this_host(const dkv_config *config, uint16_t index) {
    const dkv_cluster_map *map = config->map;
    const char *host = map->members[dkv_cluster_map_find(map, config->node)].host;
    return strcmp(map->members[index].host, host) == 0;
}

static bool has_port(const char *listen) {
    return listen && !dkv_address_is_ip(listen);
}

bool dkv_supervise_check(const dkv_config *config, const dkv_options *options) {
    const dkv_cluster_map *map = config->map;
    unsigned n = 0;
    DKV_EACH_MEMBER(i, map) n += is_on_this_host(config, i);
    if (has_port(config->listen) || has_port(config->plain)) {
        fprintf(
            stderr,
            "dkv-node: %s: listen cannot be used with a port and --members: each node listens on "
            "its own port\n",
            options->config);
        return false;
    }
    if (n == options->members) return true;
    fprintf(
        stderr,
        "dkv-node: --members %u, but %s has %u nodes with the host %s: all of them must be started "
        "together; use --members %u, or correct `host` in `nodes`\n",
        options->members, options->config, n,
        map->members[dkv_cluster_map_find(map, config->node)].host, n);
    return false;
}

static int add_member(supervisor *self, const char *id) {
    member *m = &self->members[self->n];
    size_t size = strlen(self->config->data) + strlen(id) + 2;
    char *data = malloc(size);
    if (!data) return DKV_ERR_NO_MEMORY;
    snprintf(data, size, "%s/%s", self->config->data, id);
    *m = (member){.id = id, .data = data, .wanted = true, .pause_s = PAUSE_FIRST_S};
    self->n++;
    return DKV_OK;
}

static int add_members(supervisor *self) {
    const dkv_cluster_map *map = self->config->map;
    self->members = calloc(self->options->members, sizeof *self->members);
    int err = self->members ? DKV_OK : DKV_ERR_NO_MEMORY;
    DKV_EACH_MEMBER(i, map) {
        if (!err && is_on_this_host(self->config, i)) err = add_member(self, map->members[i].id);
    }
    return err;
}

/* ---- the log ---- */

static void log_member(const supervisor *self, dkv_log_level level, const char *event,
                       const member *m, const char *what) {
    char text[DKV_DETAIL_MAX];
    snprintf(text, sizeof text, "member %s %s", m->id, what);
    dkv_notice_field fields[] = {
        {.key = "member", .text = m->id},
        {.key = "status", .number = (uint64_t)m->status},
    };
    dkv_log_notice((void *)&self->log,
                   &(dkv_notice){level, event, text, .fields = fields, .n_fields = 2});
}

/* ---- processes ---- */

/* Runs in the forked process. */
static int run_member(const supervisor *self, const member *m, pid_t parent) {
    /* Ctrl-C reaches all processes at once: the supervisor deals with it. */
    sigset_t stop;
    sigemptyset(&stop);
    sigaddset(&stop, SIGTERM);
    sigaddset(&stop, SIGHUP);
    prctl(PR_SET_NAME, m->id);
    prctl(PR_SET_PDEATHSIG, SIGTERM);
    if (getppid() != parent) return DKV_EXIT_OK;
    dkv_log log = self->log;
    log.node = m->id;
    dkv_config config = *self->config;
    if (self->users.n) config.users = self->users;
    return dkv_serve(&(dkv_serve_options){
        .config = &config,
        .id = m->id,
        .data = m->data,
        .insecure = self->options->insecure,
        .signals = stop,
        .supervised = true,
        .log = &log,
    });
}

static void start(supervisor *self, member *m) {
    pid_t parent = getpid();
    pid_t pid = fork();
    if (pid == 0) _exit(run_member(self, m, parent));
    m->started_s = dkv_serve_now_s();
    if (pid > 0) {
        m->pid = pid;
        return;
    }
    m->status = DKV_EXIT_FAILURE;
    m->start_s = m->started_s + m->pause_s;
    log_member(self, DKV_LOG_ERROR, "member_not_started", m,
               "could not be started: the system allows no more processes");
}

/* Members do not wait for SIGINT, so they get it as the value of a SIGTERM. */
static void signal_all(const supervisor *self, int number) {
    for (size_t i = 0; i < self->n; i++) {
        pid_t pid = self->members[i].pid;
        if (!pid) continue;
        if (number != SIGINT) {
            kill(pid, number);
        } else if (sigqueue(pid, SIGTERM, (union sigval){.sival_int = SIGINT})) {
            kill(pid, SIGTERM);
        }
    }
}

static void stop_all(supervisor *self, int number) {
    self->stopping = true;
    signal_all(self, number);
}

/* Running members read the users themselves. The supervisor keeps them for those that it starts. */
static void reload(supervisor *self, bool is_requested) {
    dkv_users users;
    bool is_loaded = is_requested ? dkv_reload_users(&self->reload, &users)
                                  : dkv_reload_poll(&self->reload, &users);
    if (!is_loaded) return;
    dkv_users_free(&self->users);
    self->users = users;
    signal_all(self, SIGHUP);
}

/* Schedules the restart of a member that failed. */
static void restart_later(supervisor *self, member *m, const char *how) {
    char what[DKV_DETAIL_MAX / 2];
    if (dkv_serve_now_s() - m->started_s >= STEADY_S) m->pause_s = PAUSE_FIRST_S;
    m->start_s = dkv_serve_now_s() + m->pause_s;
    snprintf(what, sizeof what, "%s: restarting it in %" PRId64 " s", how, m->pause_s);
    log_member(self, DKV_LOG_ERROR, "member_failed", m, what);
    m->pause_s = m->pause_s * 2 < PAUSE_MAX_S ? m->pause_s * 2 : PAUSE_MAX_S;
}

static void member_ended(supervisor *self, member *m, int wait_status) {
    char how[64];
    bool killed = WIFSIGNALED(wait_status);
    m->pid = 0;
    m->status = killed ? DKV_EXIT_FAILURE : WEXITSTATUS(wait_status);
    snprintf(how, sizeof how, killed ? "was killed by signal %d" : "ended with status %d",
             killed ? WTERMSIG(wait_status) : m->status);
    if (self->stopping) {
        if (m->status) log_member(self, DKV_LOG_ERROR, "member_failed", m, how);
    } else if (m->status == DKV_EXIT_OK) {
        m->wanted = false;
        log_member(self, DKV_LOG_INFO, "member_stopped", m, "was stopped: it is not restarted");
    } else if (m->status == DKV_EXIT_USAGE && !m->has_run) {
        log_member(self, DKV_LOG_ERROR, "member_failed", m,
                   "rejected the options or the configuration: stopping all members");
        stop_all(self, SIGINT);
    } else {
        m->has_run = true;
        restart_later(self, m, how);
    }
}

static void reap(supervisor *self) {
    int status;
    pid_t pid;
    while ((pid = waitpid(-1, &status, WNOHANG)) > 0) {
        for (size_t i = 0; i < self->n; i++) {
            if (self->members[i].pid == pid) member_ended(self, &self->members[i], status);
        }
    }
}

/* ---- running ---- */

static void start_due(supervisor *self) {
    for (size_t i = 0; i < self->n && !self->stopping; i++) {
        member *m = &self->members[i];
        if (m->wanted && !m->pid && m->start_s <= dkv_serve_now_s()) start(self, m);
    }
}

static bool is_over(const supervisor *self) {
    for (size_t i = 0; i < self->n; i++) {
        const member *m = &self->members[i];
        if (m->pid || (m->wanted && !self->stopping)) return false;
    }
    return true;
}

static bool waits_for_a_start(const supervisor *self) {
    for (size_t i = 0; i < self->n; i++) {
        if (self->members[i].wanted && !self->members[i].pid) return !self->stopping;
    }
    return false;
}

/* Waits for a signal; for a second at most if a member is due to restart, or users may change. */
static void await_signal(supervisor *self) {
    const struct timespec second = {.tv_sec = 1};
    bool polls = self->config->users.n || waits_for_a_start(self);
    int number = sigtimedwait(&self->signals, NULL, polls ? &second : NULL);
    if (number < 0) reload(self, false);
    if (number <= 0 || number == SIGCHLD) return;
    if (number == SIGHUP) {
        reload(self, true);
    } else if (!self->stop_s) {
        self->stop_s = dkv_serve_now_s();
        stop_all(self, number);
    } else if (dkv_serve_now_s() - self->stop_s >= DKV_SERVE_SAME_SIGNAL_S) {
        dkv_log_text(&self->log, DKV_LOG_WARN, "stopped_at_once",
                     "killing the members after a second signal");
        stop_all(self, SIGKILL);
    }
}

/* The members create their own directories in `data`, so `data` must not hold a store itself. If it
 * does, writes the reason to `why`. */
static int check_no_store(const char *data, char why[DKV_DETAIL_MAX]) {
    char meta[DKV_DETAIL_MAX];
    snprintf(meta, sizeof meta, "%s/meta", data);
    if (access(meta, F_OK) != 0) return DKV_EXIT_OK;
    snprintf(why, DKV_DETAIL_MAX,
             "%s: holds the store of a node that ran without --members: set `data` to another "
             "directory and move the store there, into a directory named by the node's id",
             data);
    return DKV_EXIT_STORE;
}

static int prepare_data(const supervisor *self, bool *created) {
    const char *data = self->config->data;
    char text[DKV_DETAIL_MAX];
    *created = mkdir(data, 0700) == 0;
    if (!*created && errno != EEXIST) {
        snprintf(text, sizeof text, "%s: cannot be created: %s", data, strerror(errno));
        dkv_log_text(&self->log, DKV_LOG_ERROR, "start_failed", text);
        return DKV_EXIT_USAGE;
    }
    int status = check_no_store(data, text);
    if (status) dkv_log_text(&self->log, DKV_LOG_ERROR, "start_failed", text);
    return status;
}

static int supervise(supervisor *self) {
    bool created = false;
    int worst = prepare_data(self, &created);
    if (worst) return worst;
    while (!is_over(self)) {
        start_due(self);
        await_signal(self);
        reap(self);
    }
    if (created) rmdir(self->config->data); /* fails, as intended, if the directory is not empty */
    for (size_t i = 0; i < self->n; i++) {
        if (self->members[i].status > worst) worst = self->members[i].status;
    }
    return worst;
}

static void free_members(supervisor *self) {
    for (size_t i = 0; i < self->n; i++) free(self->members[i].data);
    free(self->members);
}

int dkv_supervise(const dkv_config *config, const dkv_options *options, sigset_t signals) {
    supervisor self = {
        .config = config,
        .options = options,
        .log = {.node = "supervisor", .least = options->log_level, .json = options->json},
        .signals = signals,
    };
    self.reload = dkv_reload_of(config, &self.log);
    sigaddset(&self.signals, SIGCHLD);
    sigprocmask(SIG_BLOCK, &self.signals, NULL);
    int status = add_members(&self) ? DKV_EXIT_FAILURE : supervise(&self);
    free_members(&self);
    dkv_users_free(&self.users);
    dkv_reload_free(&self.reload);
    return status;
}

/* ---- checking without starting ---- */

static int inspect_node(const supervisor *self, const char *id, const char *data,
                        dkv_host_directory *found) {
    dkv_serve_options options = {
        .config = self->config, .id = id, .data = data, .insecure = self->options->insecure};
    return dkv_serve_inspect(&options, found);
}

static int inspect_members(supervisor *self, bool *needs_migration) {
    int worst = add_members(self) ? DKV_EXIT_FAILURE : DKV_EXIT_OK;
    for (size_t i = 0; i < self->n; i++) {
        dkv_host_directory found = {0};
        int status = inspect_node(self, self->members[i].id, self->members[i].data, &found);
        if (status > worst) worst = status;
        *needs_migration |= found.needs_migration;
    }
    free_members(self);
    return worst;
}

int dkv_supervise_inspect(const dkv_config *config, const dkv_options *options,
                          dkv_host_directory *found) {
    supervisor self = {.config = config, .options = options};
    char why[DKV_DETAIL_MAX];
    int status = check_no_store(config->data, why);
    if (status) {
        fprintf(stderr, "dkv-node: %s\n", why);
        return status;
    }
    status = inspect_node(&self, config->node, config->data, found);
    return status || found->is_missing ? status : inspect_members(&self, &found->needs_migration);
}

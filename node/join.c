#include "join.h"

#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "addresses.h"
#include "base/err.h"
#include "client/client.h"
#include "newcomer.h"
#include "rejoin.h"
#include "ring/map_change.h"
#include "server/server.h"

#define TIMEOUT_MS 2000u
#define GLANCE_MS 300u       /* a node that can start without the answer waits no longer */
#define PAUSE_US 50000u      /* until the node asks again, a quarter longer each time ... */
#define PAUSE_MAX_US 800000u /* ... up to this: many nodes may wait */

static bool runs_under_chart(void) {
    return getenv("DKV_POD_ADDRESS") != NULL;
}

/* Without the users of the other nodes, this one would let every client do everything. The pods of
 * the Helm chart share their users, but Kubernetes takes a minute to bring a change to all. */
static int check_users(const dkv_client *client, const dkv_users *users, char *why) {
    uint64_t theirs = dkv_client_users_sum(client), own = users ? dkv_users_sum(users) : 0;
    if (theirs == own || (theirs && own && runs_under_chart())) return DKV_OK;
    snprintf(why, DKV_DETAIL_MAX,
             "the configuration of this node has other `users` than that of the cluster: write "
             "the same `users` into the file of --config, with `join` and `tls`, or into that of "
             "DKV_NODE_SETTINGS");
    return DKV_ERR_INVALID;
}

/* With `member`, a node that is not in the map also reports its room: see dkv_newcomer_report. */
static int ask(const char *address, const dkv_host_options *host, uint32_t timeout_ms,
               uint32_t *member, dkv_cluster_map **out, char *why) {
    dkv_client *client;
    dkv_client_options options = {.seeds = address, .tls = host->tls, .timeout_ms = timeout_ms};
    int err = dkv_client_new(&options, &client, why);
    if (err) return err;
    err = check_users(client, host->users, why);
    if (!err) err = dkv_client_map(client, out);
    if (!err && member && dkv_cluster_map_find(*out, host->id) < 0)
        dkv_newcomer_report(client, *out, host, member);
    dkv_client_del(client);
    return err;
}

/* Logs the reason for the first wait. */
static void log_wait(const dkv_log *log, const char *reason, bool *told) {
    char line[3 * DKV_DETAIL_MAX];
    if (*told) return;
    *told = true;
    snprintf(line, sizeof line, "waits to join: %s", reason);
    dkv_log_text(log, DKV_LOG_INFO, "join_waits", line);
}

/* Says how the operator lets node `id` into the cluster. Only the operator knows whether it is
 * meant to take the place of another one. */
static void explain_wait(const dkv_cluster_map *map, const char *id, char *why, size_t size) {
    const char *lost = NULL;
    DKV_EACH_MEMBER(m, map) {
        if (map->members[m].lost && !map->members[m].leaves) lost = map->members[m].id;
    }
    if (dkv_cluster_map_find(map, id) >= 0) {
        snprintf(why, size,
                 "%s was declared lost: start this node with another id, and let it replace %s", id,
                 id);
    } else if (runs_under_chart()) {
        snprintf(why, size, "%s is not in the cluster map yet; its pod adds it automatically", id);
    } else {
        snprintf(why, size,
                 "%s is not in the cluster map yet: run `dkv plan replace %s with %s=HOST:PORT` if "
                 "it takes the place of %s, or else `dkv plan add %s=HOST:PORT`; then `dkv apply`",
                 id, lost ? lost : "OLD", id, lost ? lost : "a node OLD", id);
    }
}

/* Now, and not when a change has begun that would wait for this node. */
static int refuse_directory(const dkv_host_options *options, const dkv_cluster_map *map,
                            const char *what, const dkv_log *log) {
    char text[PATH_MAX + 2 * DKV_DETAIL_MAX];
    snprintf(text, sizeof text,
             "%s: contains %s: to join cluster %s, this node needs an empty data directory",
             options->data_dir, what, map->cluster);
    dkv_log_text(log, DKV_LOG_ERROR, "start_failed", text);
    return DKV_ERR_PRECONDITION;
}

/* `is_used`: a node has run on the directory. */
static int join(const char *address, const dkv_host_options *options, bool is_used,
                const dkv_log *log, const atomic_bool *stop, dkv_cluster_map **out) {
    char why[2 * DKV_DETAIL_MAX];
    bool told = false;
    uint32_t member = 0;
    for (useconds_t pause = PAUSE_US; !atomic_load(stop); usleep(pause)) {
        int err = ask(address, options, TIMEOUT_MS, &member, out, why);
        if (err == DKV_ERR_INVALID || err == DKV_ERR_NO_MEMORY) {
            dkv_log_text(log, DKV_LOG_ERROR, "join_failed", why);
            return err;
        }
        if (!err) {
            int at = dkv_cluster_map_find(*out, options->id);
            if (at >= 0 && !(*out)->members[at].lost) return DKV_OK;
            explain_wait(*out, options->id, why, sizeof why);
            if (at < 0 && is_used) err = refuse_directory(options, *out, "old data", log);
            dkv_cluster_map_del(*out);
            if (err) return err;
        }
        log_wait(log, why, &told);
        if (pause < PAUSE_MAX_US) pause += pause / 4;
    }
    return DKV_ERR_CANCELLED;
}

/* A directory with a map would let the node run in its former cluster instead of joining. Without
 * an answer it does, because all nodes may be starting. */
static int check_cluster(const char *address, const dkv_host_options *options,
                         const dkv_cluster_map *stored, const dkv_log *log) {
    char why[DKV_DETAIL_MAX];
    dkv_cluster_map *map;
    int err = DKV_OK;
    if (ask(address, options, GLANCE_MS, NULL, &map, why)) return DKV_OK;
    if (!dkv_cluster_map_same_cluster(map, stored)) {
        snprintf(why, sizeof why,
                 "data of another cluster (%s, cluster_id %016" PRIx64 ") than the one at `join`",
                 stored->cluster, stored->cluster_id);
        err = refuse_directory(options, map, why, log);
    }
    dkv_cluster_map_del(map);
    return err;
}

dkv_cluster_map *dkv_join_stored_map(const dkv_config *config, const dkv_host_options *options) {
    dkv_cluster_map *map;
    if (dkv_host_stored_map(options->data_dir, &map)) return NULL;
    bool is_other = !config->join && !dkv_cluster_map_same_cluster(config->map, map);
    if (!is_other && dkv_cluster_map_find(map, options->id) >= 0) return map;
    dkv_cluster_map_del(map); /* then the directory is refused */
    return NULL;
}

/* Whether the listed nodes share one host, and the cluster has got others since. */
static bool has_outgrown(const dkv_cluster_map *listed, const dkv_cluster_map *stored) {
    DKV_EACH_MEMBER(m, listed) {
        if (strcmp(listed->members[m].host, listed->members[0].host) != 0) return false;
    }
    DKV_EACH_MEMBER(m, stored) {
        if (dkv_cluster_map_find(listed, stored->members[m].id) < 0) return true;
    }
    return false;
}

/* Warns if the loss of this node's disk would found a second cluster (node/origin.h). */
static void advise_join(const dkv_config *config, const dkv_cluster_map *stored, const char *id,
                        const dkv_log *log) {
    char text[DKV_SEEDS_BYTES + DKV_DETAIL_MAX];
    dkv_seeds seeds = dkv_rejoin_seeds(stored, id);
    if (config->join || !has_outgrown(config->map, stored) || !seeds.text[0]) return;
    snprintf(text, sizeof text,
             "the configuration lists only this machine, so after losing its disk it would found "
             "a second cluster: set `join` or DKV_NODE_JOIN to %s",
             seeds.text);
    dkv_log_text(log, DKV_LOG_WARN, "join_advised", text);
}

static int check_stored(const dkv_config *config, const dkv_host_options *options,
                        const dkv_log *log, dkv_cluster_map *stored) {
    char why[DKV_DETAIL_MAX];
    int err = dkv_addresses_choose(config, stored, log, why);
    if (err) dkv_log_text(log, DKV_LOG_ERROR, "start_failed", why);
    advise_join(config, stored, options->id, log);
    return err || !config->join ? err : check_cluster(config->join, options, stored, log);
}

/* Whether the member has handed over all its keys, or is so new that its change can be cancelled
 * without it. */
static bool may_have_left(const dkv_cluster_map *map, const dkv_member *member) {
    if (member->lost) return false;
    if (map->move == DKV_MOVE_ENDS) return member->leaves;
    return dkv_cluster_map_find(dkv_map_for_reads(map), member->id) < 0;
}

/* The change may still wait for such a node, so it gives up its store only if a member says that it
 * has left. The store may have the last copies of some keys after a recovery, or if it was being
 * filled: then the node may have been declared lost in the next step. */
static int clear_if_left(const dkv_config *config, const dkv_host_options *options,
                         const dkv_cluster_map *stored, const dkv_log *log) {
    char why[DKV_DETAIL_MAX];
    int self = dkv_cluster_map_find(stored, options->id);
    if (!may_have_left(stored, &stored->members[self])) return DKV_OK;
    dkv_cluster_map *map;
    dkv_seeds seeds = dkv_rejoin_seeds(stored, options->id);
    int err = ask(seeds.text, options, TIMEOUT_MS, NULL, &map, why);
    if (err && config->join) err = ask(config->join, options, TIMEOUT_MS, NULL, &map, why);
    if (err) return DKV_OK;
    if (dkv_cluster_map_same_cluster(map, stored) && map->epoch > stored->epoch &&
        dkv_cluster_map_find(map, options->id) != self) {
        bool keeps = stored->move == DKV_MOVE_FILLS || map->epoch >> 32 > stored->epoch >> 32;
        seeds = dkv_rejoin_seeds(map, options->id);
        err = dkv_rejoin_begin(options->data_dir, &seeds, keeps, log);
    }
    dkv_cluster_map_del(map);
    return err;
}

/* Nobody has told the node to join these addresses, and another cluster may have them by now. */
static int rejoin(const dkv_config *config, const dkv_seeds *seeds, const dkv_host_options *options,
                  const dkv_log *log, const atomic_bool *stop, dkv_cluster_map **out) {
    int err = join(seeds->text, options, false, log, stop, out);
    if (err || dkv_cluster_map_same_cluster(*out, config->map)) return err;
    err = refuse_directory(options, config->map, "the addresses of another cluster", log);
    dkv_cluster_map_del(*out);
    return err;
}

int dkv_join_find_map(const dkv_config *config, const dkv_host_options *options, const dkv_log *log,
                      const atomic_bool *stop, dkv_cluster_map **out) {
    char why[DKV_DETAIL_MAX];
    dkv_host_directory found;
    dkv_seeds seeds;
    *out = dkv_join_stored_map(config, options);
    int err = *out ? clear_if_left(config, options, *out, log) : DKV_OK;
    if (!err) err = dkv_rejoin_resume(options->data_dir, log, &seeds);
    if (!err && *out && !seeds.text[0]) {
        err = check_stored(config, options, log, *out);
        if (!err) return DKV_OK;
    }
    dkv_cluster_map_del(*out);
    *out = NULL;
    if (err) return err;
    if (!config->join)
        return seeds.text[0] ? rejoin(config, &seeds, options, log, stop, out) : DKV_OK;
    err = dkv_host_inspect(options, &found, why); /* before it waits for the cluster */
    if (!err) return join(config->join, options, found.is_used, log, stop, out);
    dkv_log_text(log, DKV_LOG_ERROR, "start_failed", why);
    return err;
}

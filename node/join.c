#include "join.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/err.h"
#include "client/client.h"
#include "host/host.h"

#define TIMEOUT_MS 2000u
#define PAUSE_US 50000u      /* until the node asks again, a quarter longer each time ... */
#define PAUSE_MAX_US 800000u /* ... up to this: many nodes may wait */

/* Without the users of the other nodes, this one would let every client do everything. */
static int check_users(const dkv_client *client, const dkv_users *users, char *why) {
    if (dkv_client_users_sum(client) == (users ? dkv_users_sum(users) : 0)) return DKV_OK;
    snprintf(why, DKV_DETAIL_MAX,
             "the configuration of this node has other `users` than that of the cluster: write "
             "`join`, `tls`, and the same `users` into a file, and start the node with --config");
    return DKV_ERR_INVALID;
}

static int ask(const char *address, const dkv_host_options *host, dkv_cluster_map **out,
               char *why) {
    dkv_client *client;
    dkv_client_options options = {.seeds = address, .tls = host->tls, .timeout_ms = TIMEOUT_MS};
    int err = dkv_client_new(&options, &client, why);
    if (err) return err;
    err = check_users(client, host->users, why);
    if (!err) err = dkv_client_map(client, out);
    dkv_client_del(client);
    return err;
}

/* Logs the reason for the first wait. */
static void log_wait(const dkv_log *log, const char *reason, bool *told) {
    char line[2 * DKV_DETAIL_MAX];
    if (*told) return;
    *told = true;
    snprintf(line, sizeof line, "waits to join: %s", reason);
    dkv_log_text(log, DKV_LOG_INFO, "join_waits", line);
}

static int join(const char *address, const dkv_host_options *options, const dkv_log *log,
                const atomic_bool *stop, dkv_cluster_map **out) {
    const char *id = options->id;
    char why[DKV_DETAIL_MAX], absent[DKV_DETAIL_MAX], lost[DKV_DETAIL_MAX];
    bool told = false;
    snprintf(absent, sizeof absent,
             "%s is not in the cluster map yet: run `dkv plan add %s=HOST:PORT` and `dkv apply`",
             id, id);
    snprintf(lost, sizeof lost,
             "%s was declared lost: start this node with another id, and let it replace %s", id,
             id);
    for (useconds_t pause = PAUSE_US; !atomic_load(stop); usleep(pause)) {
        int err = ask(address, options, out, why);
        if (err == DKV_ERR_INVALID || err == DKV_ERR_NO_MEMORY) {
            dkv_log_text(log, DKV_LOG_ERROR, "join_failed", why);
            return err;
        }
        int at = err ? -1 : dkv_cluster_map_find(*out, id);
        bool is_lost = at >= 0 && (*out)->members[at].lost;
        if (at >= 0 && !is_lost) return DKV_OK;
        if (!err) dkv_cluster_map_del(*out);
        log_wait(log, err ? why : is_lost ? lost : absent, &told);
        if (pause < PAUSE_MAX_US) pause += pause / 4;
    }
    return DKV_ERR_CANCELLED;
}

dkv_cluster_map *dkv_join_stored_map(const dkv_config *config, const dkv_host_options *options) {
    dkv_cluster_map *map;
    if (dkv_host_stored_map(options->data_dir, &map)) return NULL;
    bool is_other = !config->join && !dkv_cluster_map_same_cluster(config->map, map);
    if (!is_other && dkv_cluster_map_find(map, options->id) >= 0) return map;
    dkv_cluster_map_del(map); /* then the directory is refused */
    return NULL;
}

int dkv_join_find_map(const dkv_config *config, const dkv_host_options *options, const dkv_log *log,
                      const atomic_bool *stop, dkv_cluster_map **out) {
    char why[DKV_DETAIL_MAX];
    dkv_host_directory found;
    *out = dkv_join_stored_map(config, options);
    if (*out || !config->join) return DKV_OK;
    int err = dkv_host_inspect(options, &found, why); /* before it waits for the cluster */
    if (!err) return join(config->join, options, log, stop, out);
    dkv_log_text(log, DKV_LOG_ERROR, "start_failed", why);
    return err;
}

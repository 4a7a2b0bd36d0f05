#include "environment.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "ring/team_plan.h"
#include "rpc/address.h"

#define PLAIN_DISTANCE 1000u /* from the gRPC port to the client port, as in `dkv new-config` */
#define REPLICATION 3u
#define SEPARATORS ", \n"

/* NULL if the variable is not set. */
static const char *variable(const char *name) {
    const char *text = getenv(name);
    return text && *text ? text : NULL;
}

static const char *option_or_variable(const char *option, const char *name) {
    return option ? option : variable(name);
}

__attribute__((format(printf, 2, 3))) static int refuse(dkv_fields_errors *errors,
                                                        const char *format, ...) {
    va_list args;
    va_start(args, format);
    vsnprintf(errors->text[0], DKV_FIELDS_TEXT_MAX, format, args);
    va_end(args);
    errors->n = 1;
    return DKV_ERR_INVALID;
}

/* Replaces *to by a copy of `text`, unless that is NULL. */
static int set(char **to, const char *text) {
    if (!text) return DKV_OK;
    free(*to);
    *to = strdup(text);
    return *to ? DKV_OK : DKV_ERR_NO_MEMORY;
}

/* ---- the cluster ---- */

static int add_node(dkv_cluster_map *map, const char *id, const char *address,
                    dkv_fields_errors *errors) {
    char reason[160], plain[DKV_ADDRESS_MAX + 8];
    dkv_member member = {.id = (char *)id, .address = (char *)address};
    if (dkv_member_check(&member, reason, sizeof reason)) {
        return refuse(errors, "DKV_NODE_NODES: %s", reason);
    }
    const char *fault = dkv_config_address_fault(address);
    if (fault)
        return refuse(errors, "DKV_NODE_NODES: \"%.80s\" is not allowed: %s", address, fault);
    const char *colon = strrchr(address, ':');
    unsigned long port = strtoul(colon + 1, NULL, 10) + PLAIN_DISTANCE;
    snprintf(plain, sizeof plain, "%.*s:%lu", (int)(colon - address), address, port);
    member.plain = plain;
    if (dkv_member_check(&member, NULL, 0)) {
        return refuse(errors, "DKV_NODE_NODES: its client port would be %s: choose a lower port",
                      plain);
    }
    DKV_EACH_MEMBER(i, map) {
        const char *shared = dkv_config_shared_address(&member, &map->members[i]);
        if (!shared) continue;
        return refuse(errors, "DKV_NODE_NODES: %s and %s have the same address, %s", id,
                      map->members[i].id, shared);
    }
    int err = dkv_cluster_map_add(map, &member);
    if (err != DKV_ERR_INVALID) return err;
    return refuse(errors, "DKV_NODE_NODES: %s occurs twice, or there are more than %u nodes", id,
                  DKV_MEMBERS_MAX);
}

/* Reads "n1=db1:7001,n2=db2:7001". */
static int add_nodes(dkv_cluster_map *map, const char *nodes, dkv_fields_errors *errors) {
    char *rest, *copy = strdup(nodes);
    if (!copy) return DKV_ERR_NO_MEMORY;
    int err = DKV_OK;
    for (char *id = strtok_r(copy, SEPARATORS, &rest); id && !err;
         id = strtok_r(NULL, SEPARATORS, &rest)) {
        char *equals = strchr(id, '=');
        if (equals && equals[1]) {
            *equals = 0;
            err = add_node(map, id, equals + 1, errors);
        } else {
            err = refuse(errors, "DKV_NODE_NODES: \"%.80s\" is not of the form ID=HOST:PORT", id);
        }
    }
    free(copy);
    return err || map->n_members ? err : refuse(errors, "DKV_NODE_NODES: names no node");
}

static int read_replication(dkv_cluster_map *map, dkv_fields_errors *errors) {
    const char *text = variable("DKV_NODE_REPLICATION");
    unsigned most = map->n_members < DKV_REPLICATION_MAX ? map->n_members : DKV_REPLICATION_MAX;
    unsigned n = most < REPLICATION ? most : REPLICATION;
    if (text) n = text[1] ? 0 : (unsigned)(text[0] - '0');
    map->replication = (uint8_t)n;
    if (n >= 1 && n <= most) return DKV_OK;
    return refuse(errors, "DKV_NODE_REPLICATION: \"%.80s\" is not a whole number from 1 to %u",
                  text, most);
}

static int read_teams(dkv_cluster_map *map, dkv_fields_errors *errors) {
    const char *text = variable("DKV_NODE_TEAMS");
    if (!text || strcmp(text, "false") == 0) return DKV_OK;
    if (strcmp(text, "true") == 0) return dkv_teams_plan(map, (dkv_team_options){0});
    return refuse(errors, "DKV_NODE_TEAMS: \"%.80s\" is neither true nor false", text);
}

static int read_cluster_id(dkv_cluster_map *map, dkv_fields_errors *errors) {
    const char *text = variable("DKV_NODE_CLUSTER_ID");
    map->cluster_id = text ? dkv_config_cluster_id_of(text) : 0;
    if (map->cluster_id || !text) return DKV_OK;
    return refuse(errors,
                  "DKV_NODE_CLUSTER_ID: \"%.80s\" is not a random number of 16 hexadecimal digits, "
                  "such as %016" PRIx64,
                  text, dkv_config_new_cluster_id());
}

/* Lets the node ask all members of its map. */
static int join_members(dkv_config *config) {
    const dkv_cluster_map *map = config->map;
    char *at = config->join = calloc(map->n_members, DKV_ADDRESS_MAX + 1);
    if (!at) return DKV_ERR_NO_MEMORY;
    DKV_EACH_MEMBER(i, map) {
        at += sprintf(at, "%s%s", at == config->join ? "" : ",", map->members[i].address);
    }
    return DKV_OK;
}

static int read_cluster(dkv_config *config, const char *nodes, dkv_fields_errors *errors) {
    const char *name = variable("DKV_NODE_CLUSTER");
    int err = dkv_cluster_map_new(name ? name : "dkv", 1, &config->map);
    if (err == DKV_ERR_INVALID) {
        return refuse(errors,
                      "DKV_NODE_CLUSTER: \"%.80s\" is not 1 to %u characters of A-Z a-z 0-9 . _ -",
                      name, DKV_NAME_MAX);
    }
    if (err) return err;
    dkv_cluster_map *map = config->map;
    map->epoch = 1;
    err = nodes ? add_nodes(map, nodes, errors)
                : add_node(map, config->node, "127.0.0.1:7001", errors);
    if (!err) err = read_replication(map, errors);
    if (!err) err = read_teams(map, errors);
    if (!err) err = read_cluster_id(map, errors);
    return err || dkv_cluster_map_find(map, config->node) >= 0 ? err : join_members(config);
}

/* ---- the node ---- */

static int read_listen(dkv_config *config, dkv_fields_errors *errors) {
    const char *text = variable("DKV_NODE_LISTEN");
    if (!text) return DKV_OK;
    if (!dkv_config_may_listen(text)) {
        return refuse(errors, "DKV_NODE_LISTEN: \"%.80s\" is not allowed: " DKV_CONFIG_LISTEN_RULE,
                      text);
    }
    int err = set(&config->listen, text);
    return err || !dkv_address_is_ip(text) ? err : set(&config->plain, text);
}

static int read_standalone(dkv_config *config, dkv_fields_errors *errors) {
    const char *text = variable("DKV_NODE_STANDALONE");
    if (!text) return DKV_OK;
    config->plain_standalone = dkv_fields_truth(text) == 1;
    if (dkv_fields_truth(text) >= 0) return DKV_OK;
    return refuse(errors, "DKV_NODE_STANDALONE: \"%.80s\" is not true or false", text);
}

static int read_node(const dkv_options *options, dkv_config *config, dkv_fields_errors *errors) {
    char reason[160];
    const char *id = option_or_variable(options->node, "DKV_NODE_ID");
    const char *data = option_or_variable(options->data, "DKV_NODE_DATA");
    const char *join = option_or_variable(options->join, "DKV_NODE_JOIN");
    const char *nodes = variable("DKV_NODE_NODES");
    if (!data)
        return refuse(errors,
                      "--config, or else --data or DKV_NODE_DATA, is needed; see dkv-node --help");
    if (!id && (join || nodes))
        return refuse(errors,
                      "--node or DKV_NODE_ID is needed: which node of the cluster is this?");
    if (id && dkv_member_check(&(dkv_member){.id = (char *)id}, reason, sizeof reason)) {
        return refuse(errors, "%s: %s", options->node ? "--node" : "DKV_NODE_ID", reason);
    }
    const char *fault = join ? dkv_config_list_fault(join) : NULL;
    if (fault) {
        return refuse(errors, "%s: \"%.80s\" is not allowed: %s",
                      options->join ? "--join" : "DKV_NODE_JOIN", join, fault);
    }
    int err = set(&config->node, id ? id : "n1");
    if (!err) err = set(&config->data, data);
    if (!err) err = set(&config->join, join);
    if (!err) err = set(&config->tls.directory, option_or_variable(options->tls, "DKV_NODE_TLS"));
    if (!err) err = read_listen(config, errors);
    if (!err) err = read_standalone(config, errors);
    return err || join ? err : read_cluster(config, nodes, errors);
}

int dkv_environment_load(const dkv_options *options, dkv_config *out, dkv_fields_errors *errors) {
    dkv_config config = {0};
    const char *settings = variable("DKV_NODE_SETTINGS");
    int err = settings ? dkv_config_load_settings(settings, &config, errors) : DKV_OK;
    if (err) return err;
    dkv_cluster_map_del(config.map);
    config.map = NULL;
    err = read_node(options, &config, errors);
    if (err == DKV_ERR_NO_MEMORY) refuse(errors, "out of memory");
    if (err) {
        dkv_config_free(&config);
    } else {
        *out = config;
    }
    return err;
}

const char *dkv_environment_faults(void) {
    return variable("DKV_NODE_FAULTS");
}

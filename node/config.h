/* The configuration file of dkv-node: YAML, read at the start. Only `users` is reloaded.
 *
 *   cluster: demo               # nodes and stores of other clusters are refused
 *   cluster_id: "6f1c2e07d3b9a845"  # optional, random: refuses other clusters of this name
 *   replication: 3              # N: the number of replicas of each key, 1 to 5
 *   node: n1                    # which of the nodes below this is
 *   data: n1                    # directory, relative to this file; created if its parent exists
 *   listen: 0.0.0.0             # optional, for both ports; default: the node's addresses. Or:
 *     {grpc: "127.0.0.1:7001", plain: "127.0.0.1:6379", plain_write: quorum}
 *   durability: always          # optional; or memory, or {interval: milliseconds}
 *   limits: {requests: 65536}   # optional; limits of one node, see limit_fields in config.c
 *   registry: etcd://10.0.0.9:2379  # optional: etcd decides on changes of the cluster
 *   nodes:
 *     n1: {address: "127.0.0.1:7001", plain: "127.0.0.1:6379", host: m1, zone: z1, weight: 1}
 *     n2: 127.0.0.1:7002        # only the address
 *   tls: certs                  # optional: encrypts connections; made by `dkv certificates`,
 *                               # relative to this file; or
 *                               # {certificate: FILE, key: FILE, authority: FILE}
 *   users:                      # optional; needs tls. Default: every client may do everything
 *     web: {password: "scrypt:...", read: ["app:", "shared:"], write: ["app:"]}
 *     eve: {read: [""], write: [""], admin: true}  # has a certificate with this common name
 *   join: 127.0.0.1:7001        # instead of cluster, cluster_id, replication, registry and nodes:
 *                               # one or more members of the cluster, or etcd://10.0.0.9:2379/demo
 *   timing: {attempt_ms: 40}    # optional; the names of dkv_timing in csrc/common/model/effects.h
 *
 * Each key may occur once, and unknown keys are errors. All errors are reported at once, with file,
 * line and key. */
#ifndef DKV_NODE_CONFIG_H
#define DKV_NODE_CONFIG_H

#include "fields.h"
#include "redis/commands/sentinel.h"
#include "server/server.h"
#include "sources.h"

/* All NULL: connections are not encrypted. The paths are relative to the working directory, or
 * absolute. */
typedef struct dkv_config_tls {
    char *directory; /* holds ID.pem and ID.key for each node, and authority.pem; or NULL, and: */
    char *certificate;
    char *key;
    char *authority;
} dkv_config_tls;

typedef struct dkv_config {
    const char *file;     /* borrows the path that was read; NULL: there is no file */
    dkv_cluster_map *map; /* epoch 1; not used with `join` */
    char *join;           /* "host:port"; NULL: the file has the map */
    char *node;
    char *data;   /* relative to the working directory, or absolute */
    char *listen; /* NULL: the node's address */
    char *plain;  /* to bind for the Redis protocol; NULL: the node's `plain` */
    dkv_level plain_level, plain_read_level;
    bool plain_sets_all;                          /* plain_write: set_all */
    bool plain_queries_one;                       /* plain_query: one */
    bool plain_batches;                           /* plain_multi: batch */
    bool plain_standalone;                        /* plain_mode: standalone */
    char plain_masters[DKV_REDIS_LISTED_MAX + 1]; /* with a space between two names */
    char plain_version[DKV_HOST_VERSION_MAX + 1]; /* three numbers; "": not set */
    bool plain_unencrypted;                       /* plain_tls: false */
    dkv_config_tls tls;
    dkv_users users; /* empty: every client may do everything */
    dkv_durability durability;
    uint32_t interval_ms; /* with DKV_DURABILITY_INTERVAL */
    dkv_host_limits limits;
    dkv_timing timing;
    bool new_addresses; /* only from the command line, see addresses.h */
    bool names_tokens;  /* the file gives some node its token_name or token_indices */
} dkv_config;

/* Reads the file at `path`. `node` replaces the file's `node`, unless it is NULL. *out is owned by
 * the caller, who frees it with dkv_config_free. On INVALID or NO_MEMORY `errors` describes
 * everything that is wrong. */
int dkv_config_load(const char *path, const char *node, dkv_config *out, dkv_fields_errors *errors);

/* Like dkv_config_load, for a file that says nothing about the cluster, the id and the data. */
int dkv_config_load_settings(const char *path, dkv_config *out, dkv_fields_errors *errors);

/* Like dkv_config_load, but read only `nodes` or only `users`, and ignore the other keys. The
 * files that the users come from are added to `sources`, even after an error. */
int dkv_config_load_nodes(const char *path, dkv_config *out, dkv_fields_errors *errors);
int dkv_config_load_users(const char *path, dkv_sources *sources, dkv_config *out,
                          dkv_fields_errors *errors);

/* Why no machine can have this "host:port"; NULL if one can. Looks up no name. */
const char *dkv_config_address_fault(const char *address);

/* The same for addresses with commas between them, also in the form etcd://ADDRESSES/cluster. */
const char *dkv_config_list_fault(const char *list);

/* Whether the text, which is not empty, is allowed for `listen`. */
bool dkv_config_may_listen(const char *text);
#define DKV_CONFIG_LISTEN_RULE \
    "expected an IP address such as 0.0.0.0, or \"host:port\" with a port from 1 to 65535"

/* An address that both nodes have; NULL: there is none. Borrows. */
const char *dkv_config_shared_address(const dkv_member *a, const dkv_member *b);

/* The cluster id in this text; 0 if it is none. */
uint64_t dkv_config_cluster_id_of(const char *text);

/* A random id that a new cluster can use. */
uint64_t dkv_config_new_cluster_id(void);

/* Accepts NULL. */
void dkv_config_free(dkv_config *config);

#endif

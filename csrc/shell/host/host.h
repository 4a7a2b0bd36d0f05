/* A node on real sockets, files and clocks, and its options. server/server.h starts and stops it.
 */
#ifndef DKV_HOST_HOST_H
#define DKV_HOST_HOST_H

#include "model/user.h"
#include "node/node.h"
#include "rpc/identity.h"

typedef struct dkv_host dkv_host;

#define DKV_HOST_REQUESTS_MIN 16u
#define DKV_HOST_IO_THREADS_MAX 64u
#define DKV_HOST_VERSION_MAX 11u /* bytes of plain_version */

/* Limits on what a node uses; 0 means the default. A client whose request does not fit gets BUSY,
 * or the node reads from it more slowly. */
typedef struct dkv_host_limits {
    uint32_t requests;       /* client requests in flight: 65,536 (maximum; minimum 16) */
    uint32_t segment_bytes;  /* size of a log file, see dkv_store_options: 64 MiB */
    uint64_t request_bytes;  /* keys and values of the requests in flight: 64 MiB */
    uint64_t received_bytes; /* received on all connections, not yet handled: 512 MiB */
    uint64_t unsynced_bytes; /* applied, not yet synced: 64 MiB */
    uint64_t cache_bytes;    /* cache of recently read values: 16 MiB */
    uint64_t index_bytes;    /* memory of the index: half of the machine's, divided by the number
                                of nodes with the same host. A full index takes no new keys, but
                                changes of those that it has */
    uint64_t heavy_bytes;    /* large requests of Redis clients: 1 GiB, or half of the default
                                for the index if that is less */
    uint64_t pipeline_bytes; /* commands of Redis clients that do not read yet: 512 MiB */
    uint64_t client_bytes;   /* this and the next two: see redis/limits.h */
    uint64_t subscriber_bytes;
    uint64_t tracking_bytes;
    uint64_t scrub_bytes_per_s;  /* speed of the scrub, see dkv_store_options: 8 MiB */
    uint64_t repair_bytes_per_s; /* records that this node transfers to repair and to fill replicas
                                    while clients are served; 0: see replica/speed.h */
    bool has_io_threads;         /* otherwise their number is that of host/cores.h */
    uint32_t io_threads;         /* see plain/offload.c; here 0 means none */
} dkv_host_limits;

typedef struct dkv_host_options {
    const dkv_cluster_map *map; /* copied */
    const char *id;             /* the node's id in the map */
    const char *registry;       /* replaces the addresses of the map's registry; may be NULL */
    bool takes_addresses;       /* those in `map` replace the ones in the data directory */
    const char *listen;         /* "host:port" to bind, or an IP address, which gets the member's
                                   port; NULL = the member's address in the map */
    const char *plain;          /* the same for the client port; NULL = the member's `plain` in the
                                   map, which may be "": none */
    dkv_level plain_level;      /* how many replicas confirm its writes; 0: a majority */
    bool plain_sets_all;        /* with level 0: a plain SET needs all replicas */
    dkv_level plain_read_level; /* how many replicas its gets ask; 0: one */
    bool plain_batches;         /* see dkv_redis.prefers_batches */
    bool plain_queries_one;     /* see dkv_redis_policy.trusts_one */
    bool plain_standalone;      /* see dkv_redis.is_standalone */
    const char *plain_masters;  /* see dkv_redis_sentinel.listed; borrows; may be NULL */
    const char *plain_version;  /* see dkv_plain.version; borrows; may be NULL */
    bool plain_unencrypted;     /* see dkv_plain.is_unencrypted; needs `users` */
    const char *data_dir;       /* created if missing (mode 0700) */
    const char *faults;         /* for experiments: the file of host/faults.h; may be NULL */
    dkv_tls_files tls;          /* all NULL: connections are not encrypted */
    const dkv_users *users;     /* borrows; needs `tls`. NULL or empty: every client may do
                                   everything */
    bool insecure;              /* allows addresses other than loopback, without TLS */
    dkv_timing timing;          /* 0 means the default, for each field */
    dkv_host_limits limits;
    dkv_durability durability; /* when a write is confirmed; 0 = ALWAYS */
    uint32_t interval_ms;      /* longest time between two syncs, with DKV_DURABILITY_INTERVAL */
    /* Any thread of the node may call it, but only one at a time. Not NULL. */
    void (*log)(void *user, const dkv_notice *notice);
    void *log_user;
} dkv_host_options;

/* True if the host part of "host:port" names this machine's loopback interface only. */
bool dkv_address_is_loopback(const char *address);

/* True if the node would bind only loopback, although its address has a name that other machines
 * may know. Then `why` (DKV_DETAIL_MAX bytes) says what to do. This is no error: the whole cluster
 * may be on one machine. */
bool dkv_host_is_hidden(const dkv_host_options *options, char *why);

/* Replaces the users soon, also for open connections, and logs that. Takes *users on success, and
 * leaves it empty. Any thread may call it. INVALID if the node has no users, or would have none;
 * NO_MEMORY. */
int dkv_host_set_users(dkv_host *host, dkv_users *users);

#endif

#include "options.h"

#include <getopt.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "dkv_version.h"
#include "ring/cluster_map.h"

static const char usage[] =
    "Usage: dkv-node --config FILE [--node ID | --members K] [--check] [--new-addresses]\n"
    "       dkv-node --data DIR [--node ID] [--join HOST:PORT] [--tls DIR] [--check]\n"
    "                [--insecure] [--log-level LEVEL] "
    "[--log-format FORMAT]\n";

static const char help[] =
    "\n"
    "Runs one node of a dkv cluster, or several, until SIGTERM or Ctrl-C.\n"
    "\n"
    "  --config FILE        the configuration file, see below\n"
    "  --node ID            run this node of the file, instead of its `node`\n"
    "  --members K          start all K nodes of the file that have the same `host` as `node`, "
    "each\n"
    "                       in its own process, and restart them if they fail; use this on a\n"
    "                       machine with many cores\n"
    "  --join HOST:PORT     join the cluster to which this node belongs, instead of --config: "
    "wait\n"
    "                       until `dkv apply` has added ID to the cluster, then run it\n"
    "  --data DIR           instead of --config: the data directory. With nothing else, this runs "
    "a\n"
    "                       cluster of one node at 127.0.0.1:7001, and for Redis clients at port "
    "8001\n"
    "  --tls DIR            instead of --config: the same as the optional key `tls`\n"
    "  --check              check the configuration and the data directory, print the result and\n"
    "                       exit with the status that a start would have; changes nothing\n"
    "  --print-nodes        print the id and the addresses of each node in the file, and exit\n"
    "  --print-config       print the values of the file as the node understands them, and exit\n"
    "  --insecure           without `tls`: also listen on addresses other than loopback. "
    "Connections\n"
    "                       are neither encrypted nor authenticated, so anyone who can connect "
    "can\n"
    "                       read and write all data\n"
    "  --new-addresses      once, when all nodes were stopped and have moved: the addresses in\n"
    "                       the file replace those in the data directory\n"
    "  --log-level LEVEL    error, warn, info (default) or debug\n"
    "  --log-format FORMAT  text (default) or json: one object per line\n"
    "  --version, --help    print the version or this help, and exit\n"
    "\n"
    "Without --config, these environment variables count, unless an option says otherwise:\n"
    "\n"
    "  DKV_NODE_ID, DKV_NODE_DATA, DKV_NODE_JOIN, DKV_NODE_TLS    like the options\n"
    "  DKV_NODE_NODES       the first nodes of the cluster: n1=db1:7001,n2=db2:7001. Their client\n"
    "                       ports are higher by 1000. A node with another id joins them\n"
    "  DKV_NODE_CLUSTER, DKV_NODE_CLUSTER_ID, DKV_NODE_REPLICATION, DKV_NODE_TEAMS,\n"
    "  DKV_NODE_LISTEN\n"
    "                       like the keys below\n"
    "  DKV_NODE_STANDALONE  true: look like one Redis server, as with plain_mode: standalone\n"
    "  DKV_NODE_SETTINGS    a file with the optional keys below, except registry\n"
    "\n"
    "Only for experiments, and not with --members: DKV_NODE_FAULTS names a file through which\n"
    "dkv.Cluster cuts and slows the links of this node, and slows or fills its disk.\n"
    "\n"
    "The configuration file is YAML. It can be the same on all machines, except `node` and "
    "`data`:\n"
    "\n"
    "  cluster: demo              # name of the cluster\n"
    "  cluster_id: XXXXXXXXXXXXXXXX  # random, 16 hexadecimal digits; --check suggests one\n"
    "  replication: 3             # N: the number of replicas of each key, 1 to 5\n"
    "  teams: false               # true: in a new cluster, groups of N nodes hold the same keys\n"
    "  node: n1                   # which of the nodes below this is\n"
    "  data: /var/lib/dkv/n1      # directory, relative to the file; created if its parent "
    "exists.\n"
    "                             # With --members it has a directory for each node, named by id\n"
    "  nodes:                     # all nodes, 1 to 1024; host, zone, weight (1 to 16) are "
    "optional\n"
    "    n1: {address: \"10.0.0.1:7001\", host: m1, zone: z1, weight: 1}\n"
    "    n2: {address: \"10.0.0.2:7001\"}\n"
    "    n3: {address: \"10.0.0.3:7001\"}\n"
    "                             # plain: \"10.0.0.1:8001\" also serves clients of Redis there\n"
    "                             # token_name and token_indices choose a node's tokens\n"
    "\n"
    "Optional keys. The first four are unset by default; the others show their defaults:\n"
    "\n"
    "  registry: etcd://10.0.0.9:2379  # etcd decides on changes of the cluster; default: the\n"
    "                             # nodes vote\n"
    "  tls: certs                 # encrypts all connections and authenticates nodes and clients;\n"
    "                             # a directory made by `dkv certificates`, relative to the file, "
    "or\n"
    "                             # {certificate: FILE, key: FILE, authority: FILE}\n"
    "  users:                     # with `tls`: who may read and write keys with which beginnings\n"
    "    web: {read: [\"app:\"], write: [\"app:\"], admin: false, scripts: false, databases: [0]}\n"
    "                             # and password, from `dkv password`, or password_file\n"
    "  listen: 0.0.0.0            # what both ports bind, instead of the node's addresses; or\n"
    "                             # {grpc: 0.0.0.0:7001, plain: 0.0.0.0:8001}, which also takes\n"
    "                             # plain_write, plain_masters, and these, with their defaults:\n"
    "                             # plain_read: one, plain_query: quorum, plain_multi: atomic,\n"
    "                             # plain_mode: cluster, plain_version: 7.4.0, plain_tls: true\n"
    "  durability: always         # confirm writes when they are on disk; or memory; or\n"
    "                             # {interval: 100}: confirm first, sync within 100 ms\n"
    "  limits:                    # of each node; requests beyond them fail with BUSY\n"
    "    requests: 65536          # client requests in flight; 16 to 65536\n"
    "    request_memory: 64 MiB   # their keys and values; 8 MiB to 16 GiB\n"
    "    receive_memory: 512 MiB  # received, but not processed yet; 32 MiB to 64 GiB\n"
    "    write_memory: 64 MiB     # not on disk yet; 8 MiB to 1 GiB\n"
    "    cache_memory: 16 MiB     # recently read values; 1 MiB to 64 GiB\n"
    "    index_memory: 8 GiB      # about 40 bytes for each key; 1 MiB to 1 TiB; default: half of "
    "the\n"
    "                             # machine's memory, shared by the nodes with the same host\n"
    "    heavy_memory: 1 GiB      # large requests of Redis clients; 32 MiB to 64 GiB\n"
    "    pipeline_memory: 512 MiB # commands that they send before reading; 1 MiB to 64 GiB\n"
    "    client_memory: 128 MiB   # their other commands and replies; 128 MiB to 64 GiB\n"
    "    subscriber_memory: 512 MiB # subscriptions and unread messages; 16 MiB to 64 GiB\n"
    "    tracking_memory: 384 MiB # keys that clients have cached; 16 MiB to 64 GiB\n"
    "    segment: 64 MiB          # size of a log file; 4 MiB to 1 GiB\n"
    "    scrub: 8 MiB             # read per second to find damage; 1 MiB to 1 GiB\n"
    "    repair: 32 MiB           # moved per second to repair and fill replicas while clients\n"
    "                             # are served; 1 MiB to 16 GiB; default: follows their latency\n"
    "    io_threads: 4            # receive and send for Redis clients under load; 0 to 64;\n"
    "                             # default: follows the machine's cores, and 0 below four\n"
    "  timing: {attempt_ms: 40, connect_ms: 500, ping_ms: 250, silence_ms: 1500, retry_ms: 250,\n"
    "           idle_ms: 60000, forget_ms: 180000, absence_ms: 360000}  # milliseconds\n"
    "\n"
    "SIGTERM and SIGINT stop a node in order: it answers the requests in flight and syncs its "
    "disk.\n"
    "After SIGTERM, requests that need it wait for its restart; after SIGINT they fail at once.\n"
    "A second signal, some seconds later, ends it immediately: no confirmed write is lost (with\n"
    "durability always), but the next start takes longer. Edits and SIGHUP reload `users`; other\n"
    "keys are read at the start only. The log goes to standard error.\n"
    "\n"
    "Exit status (with --members: the highest status of a member):\n"
    "  0  stopped in order            3  the data directory is in use, belongs to another cluster\n"
    "  1  some other failure             or node, or has a format unknown to this version\n"
    "  2  wrong options or            4  the disk failed or is full\n"
    "     configuration               5  the address cannot be bound\n"
    "\n"
    "See also dkv-node(8). Example: dkv-node --config /etc/dkv/dkv.yaml --check\n";

static const char *const levels[] = {
    [DKV_LOG_ERROR] = "error",
    [DKV_LOG_WARN] = "warn",
    [DKV_LOG_INFO] = "info",
    [DKV_LOG_DEBUG] = "debug",
};

static bool read_level(const char *text, dkv_log_level *out) {
    for (size_t i = 0; i < sizeof levels / sizeof *levels; i++) {
        if (strcmp(levels[i], text) != 0) continue;
        *out = (dkv_log_level)i;
        return true;
    }
    fprintf(stderr, "dkv-node: --log-level must be error, warn, info or debug, not \"%s\"\n", text);
    return false;
}

static bool read_format(const char *text, bool *json) {
    *json = strcmp(text, "json") == 0;
    if (*json || strcmp(text, "text") == 0) return true;
    fprintf(stderr, "dkv-node: --log-format must be text or json, not \"%s\"\n", text);
    return false;
}

static bool read_members(const char *text, unsigned *out) {
    size_t digits = strspn(text, "0123456789");
    unsigned long number = strtoul(text, NULL, 10);
    if (digits >= 1 && digits <= 4 && !text[digits] && number >= 1 && number <= DKV_MEMBERS_MAX) {
        *out = (unsigned)number;
        return true;
    }
    fprintf(stderr, "dkv-node: --members must be a whole number from 1 to %u, not \"%s\"\n",
            DKV_MEMBERS_MAX, text);
    return false;
}

enum option_id {
    CONFIG,
    JOIN,
    DATA,
    TLS,
    NODE,
    MEMBERS,
    CHECK,
    PRINT_NODES,
    PRINT_CONFIG,
    INSECURE,
    NEW_ADDRESSES,
    LOG_LEVEL,
    LOG_FORMAT,
    VERSION,
    HELP
};

/* Handles one option. Returns false if the program should exit. */
static bool read_option(int option, dkv_options *options, int *status) {
    switch (option) {
    case CONFIG: options->config = optarg; return true;
    case JOIN: options->join = optarg; return true;
    case DATA: options->data = optarg; return true;
    case TLS: options->tls = optarg; return true;
    case NODE: options->node = optarg; return true;
    case MEMBERS: return read_members(optarg, &options->members);
    case CHECK: options->check = true; return true;
    case PRINT_NODES: options->print_nodes = true; return true;
    case PRINT_CONFIG: options->print_config = true; return true;
    case INSECURE: options->insecure = true; return true;
    case NEW_ADDRESSES: options->new_addresses = true; return true;
    case LOG_LEVEL: return read_level(optarg, &options->log_level);
    case LOG_FORMAT: return read_format(optarg, &options->json);
    case VERSION:
        printf("dkv-node %s\n", DKV_VERSION);
        *status = DKV_EXIT_OK;
        return false;
    case HELP:
        printf("%s%s", usage, help);
        *status = DKV_EXIT_OK;
        return false;
    default: fprintf(stderr, "%sSee dkv-node --help.\n", usage); return false;
    }
}

bool dkv_options_read(int argc, char **argv, dkv_options *out, int *status) {
    static const struct option known[] = {
        {"config", required_argument, NULL, CONFIG},
        {"join", required_argument, NULL, JOIN},
        {"data", required_argument, NULL, DATA},
        {"tls", required_argument, NULL, TLS},
        {"node", required_argument, NULL, NODE},
        {"members", required_argument, NULL, MEMBERS},
        {"check", no_argument, NULL, CHECK},
        {"print-nodes", no_argument, NULL, PRINT_NODES},
        {"print-config", no_argument, NULL, PRINT_CONFIG},
        {"insecure", no_argument, NULL, INSECURE},
        {"new-addresses", no_argument, NULL, NEW_ADDRESSES},
        {"log-level", required_argument, NULL, LOG_LEVEL},
        {"log-format", required_argument, NULL, LOG_FORMAT},
        {"version", no_argument, NULL, VERSION},
        {"help", no_argument, NULL, HELP},
        {0},
    };
    dkv_options options = {.log_level = DKV_LOG_INFO};
    *status = DKV_EXIT_USAGE;
    int option;
    while ((option = getopt_long(argc, argv, "", known, NULL)) != -1) {
        if (!read_option(option, &options, status)) return false;
    }
    if (optind < argc) {
        fprintf(stderr, "dkv-node: unexpected argument: %s\n", argv[optind]);
    } else if (options.config && (options.join || options.data || options.tls)) {
        fprintf(stderr, "dkv-node: with --config, write join, data and tls into the file\n");
    } else if ((options.print_nodes || options.print_config) && !options.config) {
        fprintf(stderr, "dkv-node: --print-%s needs --config\n",
                options.print_nodes ? "nodes" : "config");
    } else {
        *out = options;
        return true;
    }
    fprintf(stderr, "%sSee dkv-node --help.\n", usage);
    return false;
}

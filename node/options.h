/* The command line of dkv-node. */
#ifndef DKV_NODE_OPTIONS_H
#define DKV_NODE_OPTIONS_H

#include <stdbool.h>

#include "model/effects.h"

typedef struct dkv_options {
    const char *config; /* path; NULL: see environment.h */
    const char *join;   /* address of a member; may be NULL */
    const char *data;   /* only without `config`, as `join` and `tls` */
    const char *tls;    /* directory of the TLS files, see config.h; may be NULL */
    const char *node;   /* which node of the file; NULL: the file's `node` */
    unsigned members;   /* how many processes to supervise; 0: run one node in this process */
    bool check;         /* check the configuration and the data directory, start nothing */
    bool print_nodes;   /* of `config`, and start nothing */
    bool print_config;  /* likewise, for dkv/_cluster/node_config.py */
    bool insecure;
    bool new_addresses;      /* see addresses.h */
    bool json;               /* log in JSON instead of text */
    dkv_log_level log_level; /* the least important level to log */
} dkv_options;

/* Reads the command line. Returns true if the program should run. Otherwise it has printed the
 * requested information or the error, and *status is the exit status. */
bool dkv_options_read(int argc, char **argv, dkv_options *out, int *status);

/* The exit statuses, documented by --help. */
typedef enum dkv_exit {
    DKV_EXIT_OK = 0,
    DKV_EXIT_FAILURE = 1,
    DKV_EXIT_USAGE = 2,
    DKV_EXIT_STORE = 3,
    DKV_EXIT_DISK = 4,
    DKV_EXIT_ADDRESS = 5,
} dkv_exit;

#endif

/* The configuration of a node without --config, as in a container: from the options, and from
 * environment variables whose names begin with DKV_NODE_. An option counts before its variable, and
 * a variable before the file of DKV_NODE_SETTINGS. An empty variable counts as not set.
 *
 * The node is one of three kinds:
 *   a first member   its id is in DKV_NODE_NODES, which is the cluster map of epoch 1
 *   it joins         DKV_NODE_JOIN is set, or its id is not in DKV_NODE_NODES. So all containers of
 *                    a cluster can have the same variables, also those that are added later
 *   it is alone      neither is set: a cluster of one node, at 127.0.0.1:7001 */
#ifndef DKV_NODE_ENVIRONMENT_H
#define DKV_NODE_ENVIRONMENT_H

#include "config.h"
#include "options.h"

/* Like dkv_config_load. An error names its variable. */
int dkv_environment_load(const dkv_options *options, dkv_config *out, dkv_fields_errors *errors);

/* The file of faults (host/faults.h), or NULL. Its variable also counts with --config. Borrows. */
const char *dkv_environment_faults(void);

#endif

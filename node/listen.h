/* The key `listen` of the configuration file: what the ports bind, and the settings for Redis
 * clients. listen.c also has the checks of addresses that config.h declares. */
#ifndef DKV_NODE_LISTEN_H
#define DKV_NODE_LISTEN_H

#include "fields.h"

/* `to` points to the dkv_config. Has the signature of dkv_field.read. */
int dkv_listen_read(dkv_fields_file *file, const char *key, const yaml_node_t *value, void *to);

#endif

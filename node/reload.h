/* What SIGHUP does: it reads `users` again. It stops nothing, so a node outlives its terminal. */
#ifndef DKV_NODE_RELOAD_H
#define DKV_NODE_RELOAD_H

#include "config.h"
#include "log.h"

/* Reads the users from the file of `config`. The caller owns *out. Returns false, and logs why, if
 * the former users stay. Users cannot be turned on or off in this way: open connections have none,
 * and a mistake in the file must not let every client do everything. */
bool dkv_reload_users(const dkv_config *config, const dkv_log *log, dkv_users *out);

#endif

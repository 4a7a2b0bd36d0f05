/* Reloads `users` when the configuration file or a password file has changed, and after SIGHUP.
 * That signal stops nothing, so a node outlives its terminal.
 *
 * Users cannot be turned on or off in this way: open connections have none, and a mistake in the
 * file must not let every client do everything. */
#ifndef DKV_NODE_RELOAD_H
#define DKV_NODE_RELOAD_H

#include "config.h"
#include "log.h"

typedef struct dkv_reload {
    const dkv_config *config;
    const dkv_log *log;
    dkv_sources sources; /* of the latest attempt; empty before the first */
    uint64_t seen;       /* their stamp at the latest poll */
    uint64_t sum;        /* of the users that were read last; 0 after an error */
} dkv_reload;

/* Borrows both arguments. */
dkv_reload dkv_reload_of(const dkv_config *config, const dkv_log *log);

/* Reads the users now. The caller owns *out. Returns false, and logs why, if the previous users
 * stay. */
bool dkv_reload_users(dkv_reload *self, dkv_users *out);

/* The same, but only if the users have changed, and it logs each error once. Call it every second.
 * It skips files that have changed since the last call, because they may be half written. */
bool dkv_reload_poll(dkv_reload *self, dkv_users *out);

void dkv_reload_free(dkv_reload *self);

#endif

/* Connects to hosts by their names, although DNS may be slow, down or out of date.
 *
 * Rules
 * 1. Each connection looks the name up, or joins the lookup that is running. A lookup has its own
 *    thread, and finishes even if nobody waits any more. The process remembers its answer.
 * 2. If the lookup fails, or has taken 100 ms, the connection uses the last answer. If DNS says
 *    promptly that the name does not exist, it doesn't: another program may have the address now.
 * 3. A node also tries a *hint*: the address from which the host's node has said HELLO. It comes
 *    after those of DNS, because NAT may have changed it. The caller must know that node's store.
 * 4. An address at which the wrong node has answered comes last. Such a hint is not tried again.
 * 5. A connection that still waits starts over when there are new addresses.
 *
 * These rules only choose addresses. Callers check certificates and identities as usual.
 * Any thread may call these functions. dkv/_client/names.py has rules 1 and 2 for Python. */
#ifndef DKV_RPC_NAMES_H
#define DKV_RPC_NAMES_H

#include "rpc/race.h"

/* Connects to "host:port"; the host may be an IP address, too. Blocks for `timeout_ms`, and before
 * that for DNS if no address is known. Returns an owned, non-blocking socket, and sets *peer. Or
 * returns −1, and sets *failure to a constant sentence. */
int dkv_names_connect(const char *address, uint32_t timeout_ms, dkv_place *peer,
                      const char **failure);

/* Rule 3. `address` is "name:port", `source` is "ip:port". Both ports are ignored. */
void dkv_names_hint(const char *address, const char *source);

/* Rule 4, with the same kind of arguments. */
void dkv_names_doubt(const char *address, const char *dialled);

/* Reads the last answers from the file `addresses` in this directory, and keeps it up to date from
 * now on. Each line has a host and "ip:0". The file is only a cache: it is not synced, and errors
 * and malformed lines are ignored. Call it once, while no lookup is running. */
void dkv_names_keep(const char *directory);

#endif

/* Redis clients in a simulated world. A connection has a real session of redis/, and gets its
 * answers as bytes. The sessions of an *entry node* share their sleepers and scripts, as in
 * plain/. They run outside the node's process, and their requests travel to it like those of
 * other clients. So a request whose node dies gets an error, and the client decides when its
 * connection has failed.
 *
 * A session runs only after bytes, a reply, its alarm or a wake-up, so a missing wake-up shows.
 * Functions that return no error leave it to the next dkv_entry_node_step. */
#ifndef DKV_CAMPAIGN_CONNECTION_H
#define DKV_CAMPAIGN_CONNECTION_H

#include "model/commands.h"
#include "redis/requests/policy.h"
#include "sim/world.h"

typedef struct dkv_entry_node dkv_entry_node;
typedef struct dkv_connection dkv_connection;

/* What a client knows about its command. */
typedef enum dkv_fate {
    DKV_FATE_UNKNOWN, /* also while it is in flight */
    DKV_FATE_ANSWERED,
    DKV_FATE_REFUSED, /* it has had no effect */
} dkv_fate;

/* NULL if there is no memory. */
dkv_entry_node *dkv_entry_node_new(dkv_world *world);

/* Also frees its connections. Accepts NULL. */
void dkv_entry_node_del(dkv_entry_node *node);

/* Lets the next requests go to this machine. Returns whether MULTI is atomic there. */
bool dkv_entry_node_choose(dkv_entry_node *node, uint16_t via);

/* The caller may change its settings, which are the defaults at first. */
dkv_redis_policy *dkv_entry_node_policy(dkv_entry_node *node);

/* While `holds` is set, the sessions get no replies. */
void dkv_entry_node_hold_replies(dkv_entry_node *node, bool holds);

/* Passes on the replies that have come, and runs the sessions. NO_MEMORY. */
int dkv_entry_node_step(dkv_entry_node *node);

/* Whether no request is in flight, except for the waits of lookouts. */
bool dkv_entry_node_is_quiet(const dkv_entry_node *node);

/* The node owns the connection. NULL if there is no memory. */
dkv_connection *dkv_connection_open(dkv_entry_node *node, uint32_t client, uint8_t database);

/* For a client that reads `out` itself, and takes no answers. */
struct dkv_redis_session *dkv_connection_session(dkv_connection *c);

/* The client goes away, and must not use the connection again. The session notices that, and lives
 * until its requests have ended. */
void dkv_connection_close(dkv_connection *c);

/* Adds a command to the bytes that the session gets from the next step on, in portions as from a
 * socket. The first command after answers begins a new pipeline. */
void dkv_connection_send_args(dkv_connection *c, dkv_args args);

/* The same for words that end with NULL. */
void dkv_connection_send_words(dkv_connection *c, const char *const *words);

#define DKV_SEND(c, ...) dkv_connection_send_words((c), (const char *const[]){__VA_ARGS__, NULL})

/* Sends SCRIPT LOAD, and sets the name by which EVALSHA calls the script. `name` needs room for
 * DKV_REDIS_SCRIPT_NAME_LEN + 1 bytes. */
void dkv_connection_load(dkv_connection *c, dkv_slice source, char *name);

/* The number of answers that the client can take. It is 0 until the whole pipeline is answered. */
unsigned dkv_connection_answers(const dkv_connection *c);

/* Takes the next answer with its items. *list is encoded as in model/commands.h, and borrows until
 * the next call. An error whose first word is UNKNOWN is that. Other errors and a nil array are
 * REFUSED only if a node has refused a request: a session must not give up by itself. */
dkv_fate dkv_connection_take(dkv_connection *c, dkv_slice *list);

/* Whether a request that may write is in flight. */
bool dkv_connection_is_writing(const dkv_connection *c);

/* The number of the latest request in the world, for reports. */
uint64_t dkv_connection_last_op(const dkv_connection *c);

#endif

/* Shared by typed.c (the clients), typed_redis.c (those with a session), typed_commands.c and
 * typed_check.c. */
#ifndef DKV_CAMPAIGN_TYPED_STATE_H
#define DKV_CAMPAIGN_TYPED_STATE_H

#include "campaign/checks/typed_model.h"
#include "campaign/workloads/connection.h"
#include "campaign/workloads/typed.h"

#define TYPED_KEYS_MAX 24u
#define TYPED_OPS_MAX 20u /* a key is replaced when it has had so many */
#define TYPED_ROOM (TYPED_OPS_MAX + DKV_TYPED_COMMANDS_MAX + DKV_TYPED_CLIENTS)
#define TYPED_SLOTS 2u /* keys in use at once */
#define TYPED_FIRST_CLIENT 2000000u

/* An operation as its client sees it. */
typedef struct typed_entry {
    dkv_typed_op op;
    uint32_t ttl_ms;     /* that it gives the key or a field */
    bool shares_sources; /* it is a MULTI that calls a long script twice (value/references.h) */
    dkv_fate fate;
    int64_t from_ns, upto_ns;
} typed_entry;

/* A feature at which most commands of a key aim. */
typedef enum typed_focus {
    TYPED_NO_FOCUS,
    TYPED_SOURCES, /* replica/sources.h, value/references.h */
    TYPED_FIELDS,  /* value/fields.h */
    TYPED_CHUNKS,  /* value/chunks.h */
} typed_focus;

typedef struct typed_key {
    char name[32];
    dkv_typed_verb first_verb; /* of those for its usual type */
    typed_focus focus;
    unsigned n_items;
    unsigned n_doubts; /* writes whose outcome is unknown */
    unsigned n;
    typed_entry entries[TYPED_ROOM];
} typed_key;

typedef struct typed_client {
    uint8_t number;
    typed_key *key;     /* of its latest operations */
    typed_entry *first; /* in flight; NULL: none */
    unsigned n;         /* more than one only in a pipeline */
    bool is_watching;   /* its next operation follows a WATCH of `key` */
    int64_t next_ns;
    uint64_t request;     /* without a session: the one in flight */
    dkv_watch watch;      /* ... and what it has returned */
    dkv_entry_node *node; /* NULL: it sends its requests itself */
    dkv_connection *connection;
} typed_client;

struct dkv_typed {
    dkv_world *world;
    uint8_t database; /* of all keys */
    dkv_rand rand;
    bool uses_ttl;
    size_t short_bytes; /* see dkv_typed_new */
    int64_t pause_ns;   /* mean time between two operations of a client */
    typed_client clients[DKV_TYPED_CLIENTS];
    typed_key *slots[TYPED_SLOTS]; /* NULL: all keys are used up */
    unsigned n_keys;
    typed_key keys[TYPED_KEYS_MAX];
};

/* ---- typed_commands.c ---- */

/* Appends the entry's commands to a list. NO_MEMORY. */
int dkv_typed_encode(const typed_key *key, const typed_entry *entry, dkv_buf *list);

/* ---- typed_redis.c ---- */

/* Sends the client's operations. NO_MEMORY. */
int dkv_typed_session_send(const typed_client *client);

/* Goes on with them. Returns true when they have their fates. */
bool dkv_typed_session_receive(const typed_client *client, int64_t now_ns, int *err);

#endif

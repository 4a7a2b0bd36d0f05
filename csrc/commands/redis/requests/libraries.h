/* A node's copy of the libraries (value/functions.h), which its sessions share. Rules:
 *
 * 1. A command uses a copy only if that was fresh at some time after the command had arrived
 *    (model/settings.h). So no call begins with former code after a change was confirmed.
 * 2. Otherwise it waits. One session reads the libraries for all that wait, so a node reads them
 *    once a second while it gets calls, and never without calls.
 * 3. If the replicas do not answer, all commands that wait fail.
 * 4. The commands after EXEC are looked at several times, so they *pin* one copy. Only a FUNCTION
 *    command among them makes them take another one. So besides its own copy, a node has at most
 *    one former copy for each EXEC that has outlasted a change. */
#ifndef DKV_REDIS_LIBRARIES_H
#define DKV_REDIS_LIBRARIES_H

#include "value/functions.h"

struct dkv_redis;
struct dkv_redis_session;
struct dkv_reply;

typedef struct dkv_redis_copy {
    unsigned n_users;
    dkv_buf all;   /* the string */
    dkv_buf index; /* borrows from it; each `habit` is a dkv_redis_habit */
} dkv_redis_copy;

/* Of a node. All zero at first. */
typedef struct dkv_redis_libraries {
    dkv_redis_copy *copy; /* may be NULL */
    int64_t fresh_until_ns;
    bool is_reading;
    int64_t reads_since_ns;
} dkv_redis_libraries;

/* Of a session's next command, or of its EXEC. All zero at first. */
typedef struct dkv_redis_pin {
    bool is_wanted;
    int64_t wanted_since_ns;
    dkv_redis_copy *copy; /* NULL while it waits, ... */
    char *error;          /* ... and if this is its answer */
} dkv_redis_pin;

/* Sets `copy` or `error` of s->pin. Returns false if the session must wait for that. */
bool dkv_redis_pin_libraries(struct dkv_redis_session *s);
void dkv_redis_unpin_libraries(struct dkv_redis_session *s);

/* Looks into the copy of EXEC, or else into a fresh one. NULL if there is none, or it lacks the
 * name. Borrows until the next reply. */
const dkv_function *dkv_redis_function_find(struct dkv_redis_session *s, dkv_slice name);

/* The session may have ended. */
void dkv_redis_libraries_reply(struct dkv_redis_session *s, const struct dkv_reply *reply);

void dkv_redis_libraries_free(struct dkv_redis *redis);

#endif

/* Commands that wait for a key: BLPOP and its relatives, XREAD and XREADGROUP. */
#ifndef DKV_REDIS_BLOCKING_INTERNAL_H
#define DKV_REDIS_BLOCKING_INTERNAL_H

#include "redis/internal.h"

/* ---- sleepers.c ---- */

/* What a sleeper knows of a stream. */
typedef struct dkv_redis_mark {
    dkv_version version; /* that it has read */
    uint64_t n_states;   /* of the lookout, when the sleeper last looked */
} dkv_redis_mark;

/* A blocking command, as far as it concerns waiting; see sleepers.h. */
typedef struct dkv_redis_sleeper {
    const dkv_slice *keys; /* borrows */
    size_t n_keys;
    dkv_type type;          /* that a key must have to wake it */
    const dkv_slice *group; /* of XREADGROUP, or NULL; borrows. The command sets it */
    dkv_redis_mark *marks;  /* by key; NULL unless they are streams */
    bool sleeps;            /* since dkv_redis_sleep */
    bool is_time_up;
    bool may_park;              /* at its first key, see pops.h. The command sets it */
    uint64_t arrival;           /* later sleepers of the node have higher numbers */
    char *error;                /* not NULL: a lookout has failed, and this is the answer */
    dkv_roster_entry entries[]; /* by key */
} dkv_redis_sleeper;

/* Makes s->sleeper, which does not sleep yet, and starts its timeout; 0: it has none. `bytes`: the
 * memory of the command. NO_MEMORY. */
int dkv_redis_sleeper_begin(dkv_redis_session *s, dkv_type type, const dkv_slice *keys,
                            size_t n_keys, size_t bytes, uint64_t timeout_ms);

/* Ends s->sleeper, if there is one. The next sleepers of its keys take over. */
void dkv_redis_sleeper_end(dkv_redis_session *s);

/* Whether other commands sleep on key `i` of a sleeper that does not sleep yet. */
bool dkv_redis_has_sleepers(const dkv_redis_session *s, size_t i);

/* Joins the rosters of all keys. After BUSY or NO_MEMORY, the caller must end the sleeper. */
int dkv_redis_sleep(dkv_redis_session *s);

typedef enum dkv_redis_sight {
    DKV_REDIS_SEES_NOTHING, /* the session is woken when that changes */
    DKV_REDIS_SEES_KEY,     /* which probably exists; a stream has changed */
    DKV_REDIS_SEES_BUSY,    /* its first key, at which it should park */
    DKV_REDIS_LOOKS_AGAIN,  /* a lookout has got its reply at once */
} dkv_redis_sight;

/* Does the duties of the first sleeper of a roster. With SEES_KEY, it sets *i to that key. */
dkv_redis_sight dkv_redis_sleeper_look(dkv_redis_session *s, size_t *i);

/* The command has found key `i` absent after all. */
void dkv_redis_sleeper_missed(dkv_redis_session *s, size_t i);

/* The command has read this version of stream `i`. NULL: it sleeps, and has failed to read it. */
void dkv_redis_sleeper_has_read(dkv_redis_session *s, size_t i, const dkv_version *version);

/* ---- pops.c ---- */

/* Whether the command may have to wait for an item or an entry. */
bool dkv_redis_blocks(const dkv_redis_command *command);

/* Begins a command that blocks. Returns false if it must wait. After EXEC, such a command
 * goes the way of all others, and does not block. */
bool dkv_redis_pop_begin(dkv_redis_session *s, const dkv_redis_command *command);

/* Goes on with s->pop, or ends it. Returns false if it must wait. */
bool dkv_redis_pop_continue(dkv_redis_session *s);

void dkv_redis_pop_reply(dkv_redis_session *s, uint64_t id, const dkv_reply *reply);
void dkv_redis_pop_end(dkv_redis_session *s);

/* `s` wants to end the pop of `other`, if there is one. Sets s->unblocking. */
void dkv_redis_pop_unblock(dkv_redis_session *s, dkv_redis_session *other, bool with_error);

#endif

/* A *drill* comes at the end of a campaign: a few requests for new keys, with a fault or
 * a rival at a random moment, and its own check. The random workloads seldom hit such moments. The
 * cluster and its disks are those of the campaign. Its faults have ended, also in the network.
 *
 * A request that only prepares a drill must succeed in a calm campaign. In others, its failure
 * drops the drill. Drills that are dropped, or do not fit the cluster, count as excuses.
 *
 * Commands are written as text, with ';' between commands and ' ' between words. "$x" is the
 * drill's key x, "*9" is a word of nine bytes, and "@9" stands for nine short words. */
#ifndef DKV_CAMPAIGN_DRILL_H
#define DKV_CAMPAIGN_DRILL_H

#include <stddef.h>

#include "campaign/campaign_state.h"
#include "campaign/workloads/connection.h"
#include "model/commands.h"

#define DKV_DRILL_KEY_BYTES 32u
#define DKV_DRILL_PROMPT_NS (800 * MS) /* the longest wait that one fault may cause */

typedef struct dkv_drill {
    campaign *c;
    dkv_world *world;
    dkv_rand rand;
    unsigned number; /* is part of its keys */
    bool is_over;    /* it was dropped, or has failed: the functions below do nothing */
    bool is_unfit;   /* it is over because of dkv_drill_needs */
    bool has_failed; /* *out or *err say why */
    int *err;
    dkv_violation *out;
} dkv_drill;

typedef void dkv_drill_steps(dkv_drill *s);

/* Runs the steps with new keys, and ends its faults. Does nothing after a failure. */
void dkv_drill_play(dkv_drill *s, dkv_drill_steps *steps);

/* Drops the drill unless the condition holds. Returns whether it goes on. */
static inline bool dkv_drill_goes_on_if(dkv_drill *s, bool condition) {
    s->is_over |= !condition;
    return !s->is_over;
}

/* The same for a property of the cluster. */
static inline bool dkv_drill_needs(dkv_drill *s, bool condition) {
    s->is_unfit |= !condition;
    return dkv_drill_goes_on_if(s, condition);
}

/* The same for three replicas, so that one may fail. */
static inline bool dkv_drill_needs_three(dkv_drill *s) {
    return dkv_drill_needs(s, dkv_ring_replication(dkv_world_ring(s->world)) >= 3);
}

static inline uint64_t dkv_drill_roll(dkv_drill *s, uint64_t bound) {
    return dkv_rand_below(&s->rand, bound ? bound : 1);
}

/* Whether one fault must go unnoticed: the cluster is swift, has three replicas, and suspects
 * silent nodes. */
bool dkv_drill_hides_faults(const dkv_drill *s);

uint16_t dkv_drill_member(dkv_drill *s);

/* Another member than `node`, if there is one. */
uint16_t dkv_drill_member_besides(dkv_drill *s, uint16_t node);

/* Cuts all paths from and to the node. */
void dkv_drill_isolate(dkv_drill *s, uint16_t node);

/* The key "$name", written to `text`. */
dkv_slice dkv_drill_key(const dkv_drill *s, const char *name, char text[DKV_DRILL_KEY_BYTES]);

/* Its replicas. Borrows until the world runs. */
const uint16_t *dkv_drill_replicas(const dkv_drill *s, const char *name);

/* The one with this rank among its homes (coordinator/request/meeting.h). */
uint16_t dkv_drill_home(const dkv_drill *s, const char *name, unsigned rank);

/* A member that is no replica of the key, or DKV_SIM_ANY. */
int dkv_drill_outsider(const dkv_drill *s, const char *name);

/* Submits `form` with these commands, as a Redis client with much patience would. For a get, put
 * or delete, the text is its key. Returns the number of the operation, or NO_OP. */
uint64_t dkv_drill_send(dkv_drill *s, int via, dkv_request form, const char *text);

/* The same with the levels and routes that the Redis port has by default. */
uint64_t dkv_drill_send_as_redis(dkv_drill *s, uint16_t via, dkv_request form, const char *text);

/* Waits for the operation, which must succeed within DKV_DRILL_PROMPT_NS. A get may miss. */
void dkv_drill_expect_prompt(dkv_drill *s, uint64_t op);

/* A client's command for one field of the cluster's settings. */
typedef struct dkv_drill_setting {
    const char *command, *field, *value;
    uint32_t client;
    uint32_t timeout_ms; /* 0: the default */
} dkv_drill_setting;

/* Submits it, even if the drill was dropped. Returns the number of the operation, or NO_OP. */
uint64_t dkv_drill_send_setting(dkv_drill *s, int via, dkv_drill_setting setting);

/* The sum of a uint64_t of dkv_node_status over all members, which must run. */
uint64_t dkv_drill_sum(const dkv_drill *s, size_t offset);

#define DKV_DRILL_SUM(s, field) dkv_drill_sum((s), offsetof(dkv_node_status, field))

/* These return whether the drill goes on. */
bool dkv_drill_run(dkv_drill *s, int64_t ns);
bool dkv_drill_await(dkv_drill *s, uint64_t op);
bool dkv_drill_prepare(dkv_drill *s, uint64_t op); /* awaits it; see above */

/* Ends the limits of all indexes, and waits until the peers know. Also if the drill was dropped. */
void dkv_drill_free_indexes(dkv_drill *s);

/* Processes one event. Returns false if the operation has ended, or the drill. */
bool dkv_drill_creep(dkv_drill *s, uint64_t op);

/* Runs these queries as one transaction, which must succeed after some tries. */
uint64_t dkv_drill_read(dkv_drill *s, const char *text);

/* Borrows until the next request. */
const dkv_sim_op *dkv_drill_op(const dkv_drill *s, uint64_t op);

/* The answer at this place, if items count too. A nil if there is none. */
dkv_answer dkv_drill_answer(const dkv_drill *s, uint64_t op, unsigned place);

/* The same as a number, also if it is a string. A nil is 0. */
int64_t dkv_drill_number(const dkv_drill *s, uint64_t op, unsigned place);

/* A Redis client with an entry node of its own. */
typedef struct dkv_drill_client {
    dkv_entry_node *node; /* the caller frees it */
    dkv_connection *c;    /* use it only while the drill goes on */
} dkv_drill_client;

dkv_drill_client dkv_drill_connect(dkv_drill *s, uint16_t via);

/* Lets up to `ns` pass. Returns whether the client has got its answers, and takes them. *last gets
 * the last one, and borrows until the next call; it may be NULL. */
bool dkv_drill_is_answered(dkv_drill *s, dkv_drill_client who, int64_t ns, dkv_answer *last);

/* Fails the campaign unless the condition holds, or the drill is over. */
#define DKV_DRILL_CHECK(s, holds, rule, op, ...)                                  \
    do {                                                                          \
        if ((s)->is_over || (holds)) break;                                       \
        (s)->is_over = (s)->has_failed =                                          \
            !dkv_check_fail((s)->out, DKV_RULE_##rule, (op), NO_OP, __VA_ARGS__); \
    } while (0)

/* The drills, each in the file of its name. */
void dkv_drills_absence(dkv_drill *s);
void dkv_drills_caches(dkv_drill *s);
void dkv_drills_costs(dkv_drill *s);
void dkv_drills_expired(dkv_drill *s);
void dkv_drills_founder(dkv_drill *s);
void dkv_drills_fresh(dkv_drill *s);
void dkv_drills_heavy(dkv_drill *s);
void dkv_drills_jobs(dkv_drill *s);
void dkv_drills_messages(dkv_drill *s);
void dkv_drills_notifications(dkv_drill *s);
void dkv_drills_one_fault(dkv_drill *s);
void dkv_drills_outvoted(dkv_drill *s);
void dkv_drills_parking(dkv_drill *s);
void dkv_drills_races(dkv_drill *s);
void dkv_drills_races_in_changes(dkv_drill *s); /* in races.c */
void dkv_drills_reads(dkv_drill *s);
void dkv_drills_reserve(dkv_drill *s);
void dkv_drills_sets(dkv_drill *s);
void dkv_drills_settings(dkv_drill *s);
void dkv_drills_sizes(dkv_drill *s);
void dkv_drills_spread(dkv_drill *s);
void dkv_drills_suspicion(dkv_drill *s);
void dkv_drills_tracking(dkv_drill *s);
void dkv_drills_twins(dkv_drill *s);

#endif

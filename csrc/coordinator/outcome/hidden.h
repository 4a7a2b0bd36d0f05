/* Lets a trace (doubt.h) pass an ordinary write. Such a record names no previous version, so it
 * *hides* the ones before it. This needs feature level 5.
 *
 * Rules:
 * 1. The record before an ordinary one is the latest earlier record that a majority has stored. So
 *    the path has every record on which an answer to a client may rest. And no later version was
 *    confirmed before that record was written, or most replicas would have dropped it.
 * 2. A replica names the latest version that it has stored below a *bound* (store/replaced.h). It
 *    leaves out the ordinary writes of others, because rule 1 would only pass these again.
 * 3. It answers only if its record has reached the bound. From then on it stores nothing earlier,
 *    so all traces find the same path, whenever they ask.
 * 4. If a majority names the latest of the answers, the trace goes on there. If too few replicas
 *    are left for that, this version is the next bound. Otherwise the missing answers decide.
 * 5. A replica cannot tell about the time before its start or its cluster map, or while the key
 *    moves.
 * 6. A peer that falls silent may have stalled, and will ask when it wakes. So the store remembers
 *    more versions for as long as a request can wait. */
#ifndef DKV_COORDINATOR_HIDDEN_H
#define DKV_COORDINATOR_HIDDEN_H

#include "replica/state.h"

/* ---- the replica ---- */

/* For which times the store's replaced versions are complete. */
typedef struct dkv_recall {
    dkv_hlc after;          /* rule 5 */
    bool is_first;          /* the store was empty at the start, and the map is still the same */
    int64_t grows_until_ns; /* rule 6 */
} dkv_recall;

/* Rule 5: the node has become ready, or has another map. */
void dkv_hidden_begin(dkv_replica *replica, const dkv_moment *at);

/* Rule 6. */
void dkv_hidden_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer);
void dkv_hidden_tick(dkv_replica *replica, const dkv_moment *at);

/* Answers a question of the kind DKV_TRACED_STORED. */
dkv_trace_body dkv_hidden_answer(const dkv_replica *replica, const dkv_trace_body *asked);

/* ---- the node in doubt ---- */

/* The answers for one bound. All zero: there are none yet. */
typedef struct dkv_hidden_poll {
    uint16_t members[DKV_REPLICAS_MAX]; /* that have answered */
    unsigned n;
    dkv_version latest; /* of their answers; none: they have stored nothing that matters */
    unsigned n_latest;  /* so many have named it */
} dkv_hidden_poll;

/* What rule 4 says about dkv_hidden_poll.latest. */
typedef enum dkv_hidden_verdict {
    DKV_HIDDEN_OPEN,
    DKV_HIDDEN_ON_PATH,
    DKV_HIDDEN_LOST,
} dkv_hidden_verdict;

/* Counts the answer of one of the key's replicas. */
dkv_hidden_verdict dkv_hidden_count(dkv_hidden_poll *poll, const dkv_replicas *replicas,
                                    uint16_t member, dkv_version stored);

#endif

/* An ordinary record names no previous version, so it *hides* the ones before it from a trace
 * (doubt.h). A poll (poll.h) finds the way past it. This is the replica's side. It needs feature
 * level 5.
 *
 * Rules:
 * 1. A replica names the latest ballot that it has stored below a *bound* (store/replaced.h), and
 *    whether that round was ordered (dkv_terms.is_ordered). If the write in doubt is an ordinary
 *    one, it also tells whether it has stored that, and to whom it has shown it (shown.h).
 * 2. It answers only if its record has reached the bound. From then on it stores nothing earlier.
 * 3. For each bound, it is a voter (model/paxos.h) on how the path goes on. Votes are in memory.
 * 4. It neither answers nor votes for the time before its start, feature level 5, a recovery,
 *    or a vote that it has forgotten. Unless the asker vouches for its panel (panel.h), the
 *    same holds before a membership change, and while the key moves.
 * 5. A peer that falls silent may have stalled, and will ask when it wakes. So the store remembers
 *    more versions for as long as a request can wait.
 * 6. For an asker that vouches, a replica that cannot answer still votes. New replicas must do so
 *    while they fill.
 *
 * Questions and answers have a dkv_testimony in the place of the receipt:
 *
 *   promised 16, accepted 16, turn 16, stored 16, a byte for each of the three flags, readers 1,
 *   and a dkv_standing 1 unless that is 0 */
#ifndef DKV_COORDINATOR_HIDDEN_H
#define DKV_COORDINATOR_HIDDEN_H

#include "coordinator/outcome/panel.h"

#define DKV_HIDDEN_VOTES 16384u /* bounds that a replica remembers */
#define DKV_TESTIMONY_BYTES 69u /* at most */

/* How the path goes on below a bound. It has no round between `version` and that bound. */
typedef struct dkv_turn {
    dkv_version version;
    bool is_on_path; /* otherwise it is the next bound */
} dkv_turn;

/* Rule 3. In a question: what the replica is asked to promise, and perhaps to accept. */
typedef struct dkv_turn_vote {
    dkv_version promised, accepted;
    dkv_turn turn; /* if `accepted` is not none */
} dkv_turn_vote;

typedef enum dkv_standing {
    DKV_UNVOUCHED,
    DKV_VOUCHED,    /* rule 4: in a question, and in the answer to it */
    DKV_ONLY_VOTES, /* rule 6: in such an answer */
} dkv_standing;

typedef struct dkv_testimony {
    dkv_standing standing;
    dkv_turn_vote vote;
    /* Rule 1, in an answer: */
    dkv_version stored; /* none: it has stored no ballot since the start of the trace */
    bool is_ordered;
    bool had_write;
    uint8_t readers; /* of that write, see shown.h */
} dkv_testimony;

/* The result borrows from `bytes`. */
dkv_slice dkv_testimony_write(const dkv_testimony *from, uint8_t bytes[DKV_TESTIMONY_BYTES]);

/* False if the bytes are malformed. */
bool dkv_testimony_read(dkv_slice bytes, dkv_testimony *out);

/* What a replica keeps for polls. */
typedef struct dkv_recall {
    dkv_hlc after;   /* rule 4 */
    dkv_hlc changed; /* likewise, for the last membership change; 0: there was none */
    bool is_first;   /* the store was empty at the start, and has missed nothing since */
    dkv_panel panel;
    int64_t grows_until_ns; /* rule 5 */
    dkv_map votes;          /* by token and bound */
    struct dkv_kept_vote *oldest, *newest;
    dkv_hlc forgotten[2]; /* the latest bound whose vote has made room; [1] for DKV_HLC_FAR */
} dkv_recall;

/* The node starts. */
void dkv_hidden_init(dkv_replica *replica);

/* Rule 4: the node has become ready. */
void dkv_hidden_begin(dkv_replica *replica, const dkv_moment *at);

/* Rule 4: the node is about to adopt this placement, and its feature level. */
void dkv_hidden_adopt(dkv_replica *replica, const dkv_moment *at, dkv_placement *next);

/* The current step of a change has settled. */
void dkv_hidden_settle(dkv_replica *replica, const dkv_moment *at);

/* Rule 5. */
void dkv_hidden_peer_changed(dkv_replica *replica, const dkv_moment *at, uint16_t peer);
void dkv_hidden_tick(dkv_replica *replica, const dkv_moment *at);

/* Answers a question of the kind DKV_TRACED_STORED. The result borrows from `bytes`. */
dkv_trace_body dkv_hidden_answer(dkv_replica *replica, const dkv_trace_body *asked,
                                 uint8_t bytes[DKV_TESTIMONY_BYTES]);

void dkv_hidden_free(dkv_recall *recall);

#endif

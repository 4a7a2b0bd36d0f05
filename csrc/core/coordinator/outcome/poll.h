/* A *poll* asks the replicas how a path (doubt.h) goes on below an ordinary record, its first
 * *bound*. hidden.h has their side. A majority of them is usually enough. While the key moves, the
 * answers of one set count, and the votes of both (panel.h).
 *
 * A client's answer may rest on any round that a majority has stored, so the path must contain all
 * of these. It may also contain a round that is *ordered*: no later version was on a majority when
 * its updates began. These can take effect just before the ordinary write.
 *
 * Rules:
 * 1. When a majority has answered, the poll looks at the latest ballot that they name. It is on the
 *    path if a majority has stored it, and is the next bound if a majority has not.
 * 2. Otherwise there is a *tie*. If the other answers are late, an ordered round is on the path.
 * 3. Polls that hear different replicas could differ by rule 2. So the result is only a proposal,
 *    and the replicas agree on one by Paxos (model/paxos.h). An outbid poll listens for a while
 *    before it bids again, because the winner's result serves it too.
 * 4. If the path passes an ordinary write in doubt, that write is applied if a majority has stored
 *    it. It is absent if a majority has not, or in a tie, if a majority has shown it to no
 *    reader that may have returned it (shown.h). No other request depends on this choice, so it
 *    needs no agreement. But a client that has asked several nodes must act on one answer only.
 * 5. Any other tie waits for the missing answers. */
#ifndef DKV_COORDINATOR_POLL_H
#define DKV_COORDINATOR_POLL_H

#include "coordinator/outcome/hidden.h"

/* All zero: a new one. */
typedef struct dkv_poll {
    dkv_replicas replicas; /* `reads` is the panel */
    bool is_vouched;
    dkv_testimony answers[DKV_REPLICAS_MAX]; /* the latest ones, by place */
    uint16_t answered;                       /* mask of places in the panel */
    uint16_t voted;                          /* mask of places, like the next two */
    uint16_t heard;                          /* has answered, or cannot tell */
    uint16_t asked;                          /* a question is in flight ... */
    int64_t asks_all_ns;                     /* ... which counts as lost from then on */
    int64_t late_ns;                         /* rule 2 */
    dkv_turn_vote bid;
    unsigned bids;
    int64_t bids_ns; /* rule 3: not again before this time */
} dkv_poll;

typedef enum dkv_poll_state {
    DKV_POLL_LACKS_ANSWERS,
    DKV_POLL_AGREES,   /* rule 3 is in progress */
    DKV_POLL_PROPOSES, /* the same, and dkv_poll_ask has a new question */
    DKV_POLL_TURNS,    /* the path goes on */
    DKV_POLL_APPLIED,  /* it has reached the ordinary write in doubt */
    DKV_POLL_ABSENT,   /* it has passed the write in doubt */
} dkv_poll_state;

/* Asks the replicas about the bound trace->from, for the task with this id. Call it again after
 * short pauses. `is_held`: the doubt holds its map (panel.h, rule 1). */
void dkv_poll_ask(dkv_replica *replica, const dkv_moment *at, dkv_poll *poll,
                  const dkv_trace_body *trace, uint64_t id, bool is_held);

/* Notes an answer for that bound. */
void dkv_poll_note(dkv_poll *poll, uint16_t member, const dkv_trace_body *answer);

/* Applies the rules. `is_ordinary`: trace->ticket is the version of an ordinary write. *out is
 * valid with DKV_POLL_TURNS. */
dkv_poll_state dkv_poll_count(const dkv_moment *at, dkv_poll *poll, const dkv_trace_body *trace,
                              bool is_ordinary, dkv_turn *out);

#endif

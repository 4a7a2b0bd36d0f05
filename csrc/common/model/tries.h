/* Whether and where a client sends a request again. client/ and the simulator both follow these
 * rules. They choose the nodes, notice that one hangs, and pass in the time.
 *
 * A *try* is one request to one node. A write is *in doubt* if an earlier try may have reached some
 * replicas: its answer was lost, or said *unknown*.
 *
 * Rules:
 * 1. A read goes to the next replica after an error that may concern only one node. So does a write
 *    that a node has refused because of its clock, its start, its stop or its links.
 * 2. An ordinary write gets a version from the client's loan (loan.h), and keeps it in all tries.
 *    Replicas that have this version already only confirm it, so it stays one write.
 * 3. If that version is `stale`, the same node gets the write again without one, and issues a later
 *    one. A write without a version must begin within DKV_BEGIN_MS. If it was too late, the same
 *    node gets it again, without that limit. Each of the two happens only once.
 * 4. At feature level 3, each try of a conditional write, an increment or a command has a new
 *    *ticket* (coordinator/outcome/doubt.h, rule 7). In doubt, the client keeps the ticket, and
 *    asks the other replicas what has become of it. The question runs nothing, so it can be asked
 *    any number of times. Only `stale` proves that the try was not applied and never will be. Then
 *    the same node gets the next try.
 * 5. A ticket never becomes the version of a record, so it needs no loan: its origin is random, and
 *    its time is the client's estimate of the nodes' clocks. If that is wrong, all tickets are
 *    stale. So the try after DKV_STALE_MAX stale tickets has none.
 * 6. A write in doubt goes to another node only with its version, as a question for its ticket, or
 *    if it is a *repeatable* transaction: one that has an id or only reads. Otherwise its outcome
 *    is unknown.
 * 7. A refusal does not end a doubt, because it says nothing about the earlier try. The CONDITION
 *    of a transaction ends the request, but with the outcome UNKNOWN: the earlier try may still
 *    commit when the condition holds again. Its INVALID and WRONGTYPE do the same.
 * 8. If only a restart is in the way, the request begins again after a pause (retry.h). A write
 *    then gets a new version, unless it is in doubt.
 * 9. If a node hangs with a write on which a majority decides, the answer counts as lost. A
 *    repeatable transaction has little patience, because a mistake costs only work. Other writes
 *    have more, because their outcome may become unknown. If that is certain, because they have no
 *    ticket, they wait for up to a quarter of their time: the node may be busy. A large write
 *    gets time to cross a slow link, but keeps half of its time for the next node.
 *
 * A cluster that takes marked tickets (ticket.h) lets a client get past one failing node quickly:
 * 10. An ordinary write at QUORUM follows rules 4 and 9 instead of 2 and 3. Each try also has a new
 *     version, so that it needs no round. A client without a loan first asks for one. A try has no
 *     version if that has failed, after DKV_VERSIONS_MAX stale ones, or if replicas may have an
 *     earlier try. In that last case a failure is unknown, because a get may have seen the value.
 * 11. A small write has a short ticket, and a second one if that is refused. If the second try has
 *     really come too late, the client issues none for a while.
 * 12. Such a try is *hasty*, like a request for a loan, a small repeatable transaction, and the
 *     wait of a pop or lock. It leaves a node that is silent for `silence_ns` in all, or *ails*:
 *     the node's sign of life says that it is cut off or slow. Another replica must be well.
 * 13. A loan that comes too late gives no versions, but its time lies within the call that has
 *     asked for it. So that put counts its time to live by this clock, and all its tries have one
 *     end. While loans come late, each put with a time to live asks for its own. */
#ifndef DKV_MODEL_TRIES_H
#define DKV_MODEL_TRIES_H

#include "model/loan.h"
#include "model/ticket.h"

#define DKV_STALE_MAX 3u    /* rule 5 */
#define DKV_VERSIONS_MAX 3u /* rule 10 */
#define DKV_SILENCE_MS 250u /* by default, a client asks a node for a sign of life after this */

/* What a client knows for all its writes, besides its loan. Times are those of any monotonic clock.
 * All zero: nothing. */
typedef struct dkv_writer {
    dkv_version last_seen;   /* the newest version in an answer */
    int64_t cluster_ms;      /* a node's wall clock minus the monotonic clock; 0: not known */
    bool takes_tickets;      /* the cluster does */
    dkv_version last_ticket; /* the caller sets a random origin; with 0, there are no tickets */
    bool takes_marked;       /* the cluster does */
    int64_t borrows_ns; /* a request for a loan has failed, so there is no other before this time */
    int64_t shortens_ns; /* likewise for short tickets */
    bool was_loan_late;  /* that request has only taken too long: rule 13 */
} dkv_writer;

/* The tries of one request. */
typedef struct dkv_tries {
    dkv_version version; /* the one that the client has chosen; none: not yet, or rule 3 */
    dkv_version ticket;  /* of the latest try; may be none */
    uint64_t expires_ms; /* a put with a time to live: the end, set with the first version */
    uint8_t n_stale;     /* tickets that were stale */
    bool is_repeatable;  /* rule 6 */
    bool is_in_doubt;    /* an earlier try may have reached some replicas ... */
    bool was_lost;       /* ... and its answer was lost, so anything may have become of it */
    bool late;           /* it came too late, so it may begin at any time */
    bool stale;          /* its chosen version was refused, so the coordinator issues one */
    bool meets_restart;  /* the latest answer said that only a restart is in the way */
    /* Rules 10 to 13: */
    uint8_t n_versions, n_short; /* stale versions, and stale short tickets */
    bool only_borrows;           /* the latest request was no try */
    bool has_borrowed;           /* such a request was answered */
    bool was_stored;             /* replicas may have a try on which nothing depends */
    bool is_hasty;               /* the latest request */
    int64_t late_clock_ms;       /* like `cluster_ms`, from its late loan; may lag; 0: none */
} dkv_tries;

/* What follows an answer. */
typedef enum dkv_try_next {
    DKV_TRY_ENDS,      /* the answer is the result */
    DKV_TRY_SAME_NODE, /* with a ticket, all other replicas count as untried again */
    DKV_TRY_NEXT_NODE, /* if dkv_tries_may_go_on allows it */
} dkv_try_next;

/* Learns from an answer that has come at `now_ns`, to a request that left at `sent_ns`. */
void dkv_writer_learn(dkv_writer *writer, dkv_loan *loan, dkv_tries *tries, const dkv_reply *reply,
                      int64_t sent_ns, int64_t now_ns);

/* What a node answers to a try with a ticket that its cluster does not take. */
dkv_reply dkv_ticket_refusal(void);

/* The state before the first try. `is_repeatable`: see dkv_transaction_may_repeat. */
static inline dkv_tries dkv_tries_of(const dkv_request *request, bool is_repeatable) {
    return (dkv_tries){.version = request->copies ? request->version : (dkv_version){0},
                       .is_repeatable = is_repeatable};
}

/* Completes `copy`, a copy of a write that is about to be sent: as a try, or as the question for
 * the outcome of the try that is in doubt. */
void dkv_tries_prepare(dkv_tries *tries, dkv_writer *writer, dkv_loan *loan, dkv_request *copy,
                       int64_t now_ns);

/* Notes the answer to the latest try. */
dkv_try_next dkv_tries_answered(dkv_tries *tries, const dkv_request *request,
                                const dkv_reply *reply);

/* The latest try was sent, but its connection has broken or its node hangs. */
void dkv_tries_lost(dkv_tries *tries, const dkv_request *request);

/* Whether the next replica may get the request after a try has failed. Otherwise the outcome is
 * unknown. */
bool dkv_tries_may_go_on(const dkv_tries *tries);

/* The pause of rule 8 is over. */
void dkv_tries_begin_again(dkv_tries *tries, const dkv_request *request);

/* The outcome of a request that ends without a final answer. `is_sent`: a try is in flight. */
dkv_outcome dkv_tries_outcome(const dkv_tries *tries, const dkv_request *request, bool is_sent);

/* The outcome of a request that ends with an answer that has this one. */
static inline dkv_outcome dkv_tries_final_outcome(const dkv_tries *tries, dkv_outcome answered) {
    bool is_open = (tries->is_in_doubt || tries->was_stored) && answered == DKV_OUTCOME_NOT_APPLIED;
    return is_open ? DKV_OUTCOME_UNKNOWN : answered;
}

/* Whether the request may change something. Otherwise it is never in doubt. */
bool dkv_tries_have_effects(const dkv_tries *tries, const dkv_request *request);

/* Whether another node can continue a write that is in doubt. */
static inline bool dkv_tries_can_move(const dkv_tries *tries) {
    return tries->ticket.hlc || tries->only_borrows || tries->is_repeatable ||
           !dkv_version_is_none(tries->version);
}

/* Whether rule 9 applies to the latest try. */
bool dkv_tries_leave_hung(const dkv_tries *tries, const dkv_request *request);

/* Rule 12: a hasty try asks for a sign of life after this part of `silence_ns`. */
static inline int64_t dkv_tries_hasty_ns(int64_t silence_ns) {
    return silence_ns * 2 / 5;
}

/* Rule 9: how long a node may owe a sign of life, for which the client asks after `silence_ns`.
 * `time_ns`: from the latest try to the deadline. */
int64_t dkv_tries_patience_ns(const dkv_tries *tries, const dkv_request *request,
                              int64_t silence_ns, int64_t time_ns);

#endif

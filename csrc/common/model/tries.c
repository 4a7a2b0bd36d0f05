#include "model/tries.h"

#include "base/err.h"
#include "base/plant.h"
#include "base/units.h"
#include "model/pace.h"

#define SHORT_MAX 2u    /* rule 11 */
#define PAUSE_MS 2000u  /* of requests for loans, or of short tickets, after one has failed */
#define PATIENCE 4      /* times silence_ns */
#define PATIENCE_MAX 20 /* likewise, for a write with much time */
#define BYTES_PER_MS                                                            \
    100 /* on a slow link, the question for a sign of life waits behind a write \
         */

void dkv_writer_learn(dkv_writer *writer, dkv_loan *loan, dkv_tries *tries, const dkv_reply *reply,
                      int64_t sent_ns, int64_t now_ns) {
    if (dkv_version_cmp(writer->last_seen, reply->version) < 0) writer->last_seen = reply->version;
    if (!dkv_version_is_none(reply->lent) && now_ns - sent_ns < DKV_LOAN_AGE_MAX_NS) {
        dkv_loan_begin(loan, reply->lent, now_ns);
        writer->cluster_ms = (int64_t)dkv_hlc_ms(reply->lent.hlc) - now_ns / DKV_NS_PER_MS;
    } else if (tries->only_borrows) {
        writer->borrows_ns = now_ns + dkv_ns_of_ms(PAUSE_MS);
        writer->was_loan_late = !dkv_version_is_none(reply->lent);
        if (writer->was_loan_late)
            tries->late_clock_ms = (int64_t)dkv_hlc_ms(reply->lent.hlc) - now_ns / DKV_NS_PER_MS;
    }
    writer->takes_tickets |= reply->takes_tickets;
    if (reply->lent.hlc) writer->takes_marked = reply->takes_marked;
    if (!reply->stale) return;
    if (reply->reason == DKV_REASON_FEATURE_LEVEL) writer->takes_marked = false;
    if (reply->err == DKV_ERR_DEADLINE && tries->n_short &&
        now_ns - sent_ns >= dkv_ns_of_ms(DKV_SHORT_FENCE_MS))
        writer->shortens_ns = now_ns + dkv_ns_of_ms(PAUSE_MS);
}

dkv_reply dkv_ticket_refusal(void) {
    return (dkv_reply){
        .err = DKV_ERR_PRECONDITION,
        .reason = DKV_REASON_FEATURE_LEVEL,
        .outcome = DKV_OUTCOME_NOT_APPLIED,
        .stale = true,
        .detail = dkv_slice_of(
            "tickets need feature level 3; marked ones need level 5 and three copies")};
}

/* ---- sending ---- */

static uint64_t cluster_time_ms(const dkv_writer *writer, int64_t now_ns) {
    return (uint64_t)(writer->cluster_ms + now_ns / DKV_NS_PER_MS);
}

/* Rules 2, 3 and 13. Without a version, the write tells the coordinator which one it has to follow,
 * and when it must begin. */
static void choose_version(dkv_tries *tries, const dkv_writer *writer, dkv_loan *loan,
                           dkv_request *copy, int64_t now_ns) {
    if (dkv_version_cmp(copy->last_seen, writer->last_seen) < 0) {
        copy->last_seen = writer->last_seen;
    }
    if (dkv_version_is_none(tries->version) && !tries->stale && !dkv_request_is_decided(copy) &&
        !(tries->is_in_doubt && tries->ticket.hlc)) {
        tries->version = dkv_loan_choose(loan, copy->last_seen.hlc, now_ns);
    }
    copy->borrows = dkv_loan_asks(loan, now_ns);
    copy->resent = tries->was_lost;
    copy->version = tries->version;
    if (copy->ttl_ms && !tries->expires_ms && !dkv_version_is_none(tries->version)) {
        tries->expires_ms = dkv_loan_time(loan, now_ns) + copy->ttl_ms;
    } else if (copy->ttl_ms && !tries->expires_ms && tries->late_clock_ms) {
        tries->expires_ms =
            (uint64_t)(tries->late_clock_ms + now_ns / DKV_NS_PER_MS) + copy->ttl_ms;
    }
    if (tries->expires_ms) copy->expires_ms = tries->expires_ms;
    if (copy->expires_ms) copy->ttl_ms = 0;
    if (!dkv_version_is_none(tries->version)) {
        copy->last_seen = (dkv_version){0};
    } else if (writer->cluster_ms && !tries->late) {
        copy->begin_by_ms = cluster_time_ms(writer, now_ns) + DKV_BEGIN_MS;
    }
}

static bool may_hurry(const dkv_writer *writer, const dkv_request *request) {
    return writer->takes_marked && request->level != DKV_LEVEL_ALL &&
           dkv_request_bytes(request) <= DKV_PACE_VALUE_MAX;
}

static bool has_tickets(const dkv_tries *tries, const dkv_writer *writer) {
    return writer->takes_tickets && writer->last_ticket.origin && tries->n_stale < DKV_STALE_MAX;
}

/* Rules 5 and 11. May return none. A short ticket follows the clock that is furthest ahead. */
static dkv_version issue_ticket(const dkv_tries *tries, dkv_writer *writer, const dkv_request *copy,
                                int64_t now_ns) {
    if (!has_tickets(tries, writer) || !writer->cluster_ms) return (dkv_version){0};
    bool is_short =
        may_hurry(writer, copy) && tries->n_short < SHORT_MAX && now_ns >= writer->shortens_ns;
    dkv_version *last = &writer->last_ticket;
    dkv_hlc now = dkv_hlc_of_ms(cluster_time_ms(writer, now_ns));
    dkv_hlc seen = writer->last_seen.hlc & ~DKV_HLC_FLAGS;
    if (is_short && seen > now && seen - now <= dkv_hlc_of_ms(DKV_DRIFT_MAX_MS)) now = seen;
    dkv_hlc next = (last->hlc | DKV_HLC_FLAGS) + 1;
    last->hlc = now > next ? now : next;
    if (!writer->takes_marked) return *last;
    return (dkv_version){last->hlc | (is_short ? DKV_TICKET_SHORT : 0),
                         dkv_ticket_mark(last->origin)};
}

/* Rule 4. */
static void choose_ticket(dkv_tries *tries, dkv_writer *writer, dkv_request *copy, int64_t now_ns) {
    bool asks = tries->is_in_doubt && !DKV_PLANTED(NEW_TICKET_IN_DOUBT);
    if (!asks) tries->ticket = issue_ticket(tries, writer, copy, now_ns);
    if (!tries->ticket.hlc) return;
    tries->is_hasty = !asks && tries->ticket.hlc & DKV_TICKET_SHORT;
    copy->ticket = tries->ticket;
    copy->is_repeated = asks;
    copy->resent = false;
    if (asks) copy->begin_by_ms = 0;
    if (asks && !dkv_request_is_decided(copy)) copy->value = (dkv_slice){0};
}

/* Rule 10. Forgets the previous try unless it is in doubt. Returns whether the rule applies. */
static bool begin_quorum_put(dkv_tries *tries, const dkv_writer *writer) {
    if (tries->is_in_doubt) return tries->ticket.hlc;
    if (tries->ticket.hlc) {
        tries->ticket = tries->version = (dkv_version){0};
        tries->stale = tries->was_stored || tries->n_versions >= DKV_VERSIONS_MAX;
        if (!tries->was_stored) tries->expires_ms = 0;
    }
    return writer->takes_marked && has_tickets(tries, writer) && !DKV_PLANTED(PUT_WITHOUT_TICKET);
}

static bool needs_loan(const dkv_tries *tries, const dkv_writer *writer, const dkv_request *copy,
                       int64_t now_ns) {
    bool needs_time = copy->ttl_ms && writer->was_loan_late; /* rule 13 */
    return dkv_version_is_none(tries->version) && !tries->stale && !tries->is_in_doubt &&
           !tries->has_borrowed && (now_ns >= writer->borrows_ns || needs_time);
}

void dkv_tries_prepare(dkv_tries *tries, dkv_writer *writer, dkv_loan *loan, dkv_request *copy,
                       int64_t now_ns) {
    bool is_put = dkv_request_is_quorum_put(copy) && begin_quorum_put(tries, writer);
    choose_version(tries, writer, loan, copy, now_ns);
    tries->only_borrows = is_put && needs_loan(tries, writer, copy, now_ns);
    tries->is_hasty = tries->only_borrows ||
                      (tries->is_repeatable && !tries->was_lost && may_hurry(writer, copy));
    if (tries->only_borrows) {
        copy->is_repeated = copy->borrows = true;
        copy->ticket = (dkv_version){.origin = writer->last_ticket.origin};
        copy->value = (dkv_slice){0};
    } else if (is_put || (dkv_request_is_decided(copy) && copy->op != DKV_OP_TRANSACTION)) {
        choose_ticket(tries, writer, copy, now_ns);
    }
}

/* ---- answers ---- */

/* Rule 1 for reads. */
static bool is_node_specific(const dkv_request *request, int err) {
    switch (err) {
    case DKV_ERR_UNAVAILABLE:
    case DKV_ERR_PRECONDITION:
    case DKV_ERR_DATA_LOSS:
    case DKV_ERR_NO_MEMORY:
    case DKV_ERR_IO:
    case DKV_ERR_CANCELLED:
    case DKV_ERR_PROTOCOL:
    case DKV_ERR_EPOCH:
    case DKV_ERR_INTERNAL: return true;
    case DKV_ERR_BUSY:
    case DKV_ERR_DEADLINE: return request->op == DKV_OP_WAIT;
    default: return false;
    }
}

/* Rule 1 for writes. */
static bool is_own_refusal(const dkv_reply *reply) {
    if (reply->outcome != DKV_OUTCOME_NOT_APPLIED) return false;
    if (DKV_PLANTED(KEEP_COORDINATOR) && reply->missing.n) return false;
    return reply->err == DKV_ERR_UNAVAILABLE || reply->err == DKV_ERR_CLOCK;
}

/* Rule 7. Like a CONDITION, an error in a transaction's commands would be the same at every node,
 * and the caller needs it to go on, for example with a large request. */
static bool is_unsettled(const dkv_tries *tries, const dkv_request *request,
                         const dkv_reply *reply) {
    bool is_final = request->op == DKV_OP_TRANSACTION &&
                    (reply->err == DKV_ERR_CONDITION || reply->err == DKV_ERR_INVALID ||
                     reply->err == DKV_ERR_WRONGTYPE);
    return tries->is_in_doubt && reply->outcome == DKV_OUTCOME_NOT_APPLIED && !is_final;
}

/* The outcome is unknown. A node that names no missing replica may just be stopping. One that
 * names some may be cut off. */
static bool other_may_know(const dkv_tries *tries, const dkv_request *request,
                           const dkv_reply *reply) {
    if (!tries->ticket.hlc) return tries->is_repeatable;
    bool may_be_cut_off = dkv_ticket_is_marked(tries->ticket) && request->level != DKV_LEVEL_ALL;
    return !tries->is_in_doubt && reply->err == DKV_ERR_UNAVAILABLE &&
           (!reply->missing.n || may_be_cut_off);
}

/* Rule 4: that try has not run, and never will. Returns false if the answer does not prove it. */
static bool drop_ticket(dkv_tries *tries, const dkv_request *request, const dkv_reply *reply) {
    bool is_ordinary = !dkv_request_is_decided(request);
    bool is_refused = reply->outcome == DKV_OUTCOME_NOT_APPLIED;
    if (!is_refused && !is_ordinary) return false;
    tries->was_stored |= is_ordinary && (!is_refused || reply->err == DKV_ERR_UNAVAILABLE);
    tries->is_in_doubt = tries->was_lost = false;
    if (reply->err == DKV_ERR_CLOCK && !dkv_version_is_none(tries->version)) {
        tries->n_versions++;
    } else if (tries->ticket.hlc & DKV_TICKET_SHORT) {
        tries->n_short = reply->err == DKV_ERR_DEADLINE ? (uint8_t)(tries->n_short + 1) : SHORT_MAX;
    } else {
        tries->n_stale++;
    }
    return true;
}

/* Rule 3. Returns false if the write is not sent again. The end of the key was as old as the
 * version. If no replica has it yet, the node chooses another one. */
static bool drop_version(dkv_tries *tries, const dkv_request *request, const dkv_reply *reply) {
    bool has_none = dkv_version_is_none(tries->version);
    if ((has_none ? tries->late : tries->stale) || is_unsettled(tries, request, reply)) {
        return false;
    }
    tries->is_in_doubt |= reply->outcome == DKV_OUTCOME_UNKNOWN;
    if (has_none) {
        tries->late = true;
    } else {
        tries->stale = true;
        tries->version = (dkv_version){0};
        if (!tries->is_in_doubt) tries->expires_ms = 0;
    }
    return true;
}

/* If no node lends, the node chooses the end of the key, and the client does not learn it. If a get
 * may have seen that try, another one would extend the life of the value, or bring it back.
 * A put that only contention has left without a version goes on: one failure must not end it. */
static bool has_lost_end(const dkv_tries *tries, const dkv_request *request) {
    return tries->was_stored && request->ttl_ms && !request->expires_ms && !tries->expires_ms &&
           tries->n_versions < DKV_VERSIONS_MAX;
}

dkv_try_next dkv_tries_answered(dkv_tries *tries, const dkv_request *request,
                                const dkv_reply *reply) {
    if (tries->only_borrows) {
        tries->has_borrowed = true;
        return DKV_TRY_SAME_NODE;
    }
    if (!reply->err) return DKV_TRY_ENDS;
    if (reply->stale && (tries->ticket.hlc ? drop_ticket(tries, request, reply)
                                           : drop_version(tries, request, reply))) {
        return has_lost_end(tries, request) ? DKV_TRY_ENDS : DKV_TRY_SAME_NODE;
    }
    if (DKV_PLANTED(BELIEVE_REFUSAL) && reply->outcome == DKV_OUTCOME_NOT_APPLIED) {
        tries->is_in_doubt = false;
    }
    tries->meets_restart = reply->restarting && reply->outcome != DKV_OUTCOME_UNKNOWN;
    if (reply->outcome == DKV_OUTCOME_UNKNOWN && other_may_know(tries, request, reply)) {
        tries->is_in_doubt = dkv_tries_have_effects(tries, request);
        return DKV_TRY_NEXT_NODE;
    }
    bool other_may_succeed = dkv_op_writes(request->op)
                                 ? is_unsettled(tries, request, reply) || is_own_refusal(reply)
                                 : is_node_specific(request, reply->err);
    return other_may_succeed || tries->meets_restart ? DKV_TRY_NEXT_NODE : DKV_TRY_ENDS;
}

/* ---- failures ---- */

bool dkv_tries_have_effects(const dkv_tries *tries, const dkv_request *request) {
    return dkv_op_writes(request->op) && (request->transaction_id.len || !tries->is_repeatable);
}

void dkv_tries_lost(dkv_tries *tries, const dkv_request *request) {
    if (!dkv_tries_have_effects(tries, request) || tries->only_borrows) return;
    tries->is_in_doubt = tries->was_lost = true;
    tries->meets_restart = false;
}

bool dkv_tries_may_go_on(const dkv_tries *tries) {
    return !tries->is_in_doubt || tries->meets_restart || dkv_tries_can_move(tries) ||
           DKV_PLANTED(REPEAT_BLINDLY);
}

void dkv_tries_begin_again(dkv_tries *tries, const dkv_request *request) {
    tries->meets_restart = false;
    if (tries->is_in_doubt || tries->was_stored || request->copies) return;
    tries->version = (dkv_version){0};
    tries->expires_ms = 0;
    tries->stale = tries->late = false;
}

dkv_outcome dkv_tries_outcome(const dkv_tries *tries, const dkv_request *request, bool is_sent) {
    if (!dkv_op_writes(request->op)) return DKV_OUTCOME_NONE;
    bool may_be_applied =
        dkv_tries_have_effects(tries, request) &&
        (tries->is_in_doubt || tries->was_stored || (is_sent && !tries->only_borrows));
    return may_be_applied ? DKV_OUTCOME_UNKNOWN : DKV_OUTCOME_NOT_APPLIED;
}

bool dkv_tries_leave_hung(const dkv_tries *tries, const dkv_request *request) {
    return dkv_request_is_decided(request) || tries->ticket.hlc || tries->is_hasty;
}

int64_t dkv_tries_patience_ns(const dkv_tries *tries, const dkv_request *request,
                              int64_t silence_ns, int64_t time_ns) {
    int64_t sending_ns = (int64_t)(dkv_request_bytes(request) / BYTES_PER_MS) * DKV_NS_PER_MS;
    if (tries->is_hasty) return silence_ns - dkv_tries_hasty_ns(silence_ns) + sending_ns / 4;
    int64_t least_ns = tries->is_repeatable ? silence_ns : PATIENCE * silence_ns;
    int64_t usual_ns = least_ns + sending_ns;
    if (dkv_tries_can_move(tries)) { /* however large it is, the next node needs time too */
        int64_t most_ns = time_ns / 2 > least_ns ? time_ns / 2 : least_ns;
        return usual_ns < most_ns || DKV_PLANTED(OUTWAIT_DEADLINE) ? usual_ns : most_ns;
    }
    int64_t share_ns = time_ns / 4;
    if (share_ns > PATIENCE_MAX * silence_ns) share_ns = PATIENCE_MAX * silence_ns;
    return usual_ns > share_ns ? usual_ns : share_ns;
}

/* Known outcomes. The *entry node* of an update, which has the client's connection, is *in doubt*
 * if the coordinator has failed, or if two rounds have collided. Then it finds out what has become
 * of the update. It repeats the update only after a proof that it was not applied. All this needs
 * feature level 3.
 *
 * Rules:
 * 1. Each try has a *ticket*, a version of the entry node. Another node runs it only under a ballot
 *    from DKV_TICKET_EARLY_MS before the ticket to its *fence*, DKV_BEGIN_MS after. Otherwise the
 *    try is refused as `stale`, and the next one has a new ticket, or none after three refusals.
 *    Then the coordinator gives it one, like an ordinary write that becomes an update.
 * 2. A round names the version on which it builds, and has a receipt for each ticket whose update
 *    has changed the key. Replicas keep this in their journals (journal.h).
 * 3. In doubt, the entry node *seals* the key: a round writes it again, so that no earlier record
 *    can win later. A seal waits for leases like a change.
 * 4. Then it *traces*: it follows the previous versions from the seal back to the ticket, in any
 *    replica's journal. A receipt on this path is the answer. Other rounds have lost.
 * 5. No receipt means *not applied* if the seal is past the fence. Otherwise the node seals again
 *    at that time. If the coordinator has named the ballot of the try, that is its fence.
 * 6. A gap in all journals means *unknown*: the replicas were started again. So does a horizon
 *    after the ticket, and a receipt without a result. Ordinary writes are in no journal, and
 *    poll.h finds the way past them.
 * 7. A client may choose the ticket, so that it can ask another node if this one hangs. No node
 *    gives such an update another ticket: the client gets `stale`, and sends it again.
 * 8. For a transaction, the seal is the step ABORT of the attempt that may commit it
 *    (transaction/notices.c). If the attempt has committed, the trace goes to the first round of
 *    its decision, which has the receipts of its members.
 * 9. The doubt of a patient request (patience.h) outlasts its deadline. Slow answers do not end it,
 *    and missing replicas do so only after two seconds: after a stall, nodes may take each other
 *    for dead for a moment. A silent replica that alone can decide a poll (poll.h) gets 40.
 * 10. At feature level 5, an ordinary write can be in doubt too, if it is patient or a round has
 *    overtaken it. Its version is its ticket and its fence. If the path reaches that version, the
 *    write was applied. If the path jumps over it, nothing depends on the write, and it is repeated
 *    as an update. The seal and the update have the write's level. If the client has chosen the
 *    version, it gets `stale` and *unknown* instead, and repeats the write itself (model/tries.h).
 * 11. If such a write has inquired (write/inquiry.c), a later ordinary write on the path settles it
 *    too. Unless it has taken effect earlier, it does so just before that one.
 *
 * Feature level 5 adds two ways to leave a silent coordinator sooner (write/leave.c):
 * a. The first try of a Redis client's update has a *short* ticket. It runs only under a ballot
 *    after the ticket, and its fence is DKV_SHORT_FENCE_MS later. The ticket carries a flag, so
 *    all nodes use the same fence. A refusal names its ballot, and the next ticket starts there,
 *    because clocks may differ by more. If the try has really waited that long, the entry node
 *    issues no short tickets for a while.
 * b. An *early* doubt runs while the request still waits for its coordinator. If it finds the
 *    outcome first, it replies in the coordinator's place. If it cannot, it ends silently. So a
 *    false suspicion loses no answer.
 *
 * A client with marked tickets (model/ticket.h) gets all this too. Its ordinary write has a version
 * and a ticket, and keeps the ticket if it becomes an update. A node that is asked for the outcome
 * cannot know which of the two the coordinator has used, so it looks for one, then the other. */
#ifndef DKV_COORDINATOR_DOUBT_H
#define DKV_COORDINATOR_DOUBT_H

#include "model/ticket.h"
#include "replica/kept.h"
#include "replica/state.h"

#define DKV_TICKET_EARLY_MS 100u

/* A new ticket in *lane (lanes.h), which is 0 before the first try. The owner of the request
 * releases the lane when it frees the request. */
dkv_version dkv_ticket_issue(dkv_replica *replica, const dkv_moment *at, uint32_t *lane);
void dkv_ticket_release(dkv_replica *replica, uint32_t lane);

/* Rule a. Returns false if the ticket cannot be made short. */
bool dkv_ticket_shorten(dkv_version *ticket);
bool dkv_ticket_is_short(dkv_version ticket);

/* Rule a: learns from the reply to a try with a short ticket. */
void dkv_ticket_note_reply(dkv_replica *replica, const dkv_moment *at, const dkv_reply *reply,
                           int64_t sent_ns);

/* Rule 1. Any ballot may run an update without a ticket. */
bool dkv_ticket_allows(const dkv_replica *replica, dkv_version ticket, dkv_version ballot);

/* Takes a copy of the request over, with the ticket of its latest try. Returns false if there is no
 * time or no memory. `reply` is the answer if the doubt remains; it has the ballot, if that is
 * known. `attempt`: of a transaction, see rule 8. */
bool dkv_doubt_begin(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                     const dkv_reply *reply, dkv_version attempt);

/* A task that waits for a FORWARD_REPLY from `peer`. */
typedef struct dkv_forwarder {
    uint64_t id;
    uint16_t peer;
} dkv_forwarder;

/* Rule b. The task gets the result, or a `stale` refusal, unless it has ended or has a new id. */
void dkv_doubt_begin_early(dkv_replica *replica, const dkv_moment *at, const dkv_kept_request *kept,
                           dkv_forwarder forwarder, dkv_version attempt);

/* Takes a valid request with `is_repeated`. */
void dkv_doubt_ask(dkv_replica *replica, const dkv_moment *at, reply_to to,
                   const dkv_request *asked);

/* Answers TRACE. */
void dkv_doubt_serve(dkv_replica *replica, const dkv_moment *at, dkv_link link,
                     const dkv_message *message);

#endif

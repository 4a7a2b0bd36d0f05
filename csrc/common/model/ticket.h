/* The form of a ticket, which names one try of a write (coordinator/outcome/doubt.h).
 *
 * Any client may choose a random origin and any time. So the first 20 bits of the origin *mark* the
 * tickets of clients that know the rules of feature level 5: such a ticket may be short, and an
 * ordinary write may have one. */
#ifndef DKV_MODEL_TICKET_H
#define DKV_MODEL_TICKET_H

#include "model/request.h"

#define DKV_SHORT_FENCE_MS 250u
#define DKV_TICKET_SHORT DKV_HLC_WEAK /* a flag for which a ticket has no other use */
#define DKV_TICKET_MARK 1048550u      /* 0xFFFE6 */
#define DKV_TICKET_RANDOM_BITS 44u

static inline uint64_t dkv_ticket_mark(uint64_t origin) {
    return (uint64_t)DKV_TICKET_MARK << DKV_TICKET_RANDOM_BITS |
           origin % (UINT64_C(1) << DKV_TICKET_RANDOM_BITS);
}

static inline bool dkv_ticket_is_marked(dkv_version ticket) {
    return ticket.hlc && ticket.origin >> DKV_TICKET_RANDOM_BITS == DKV_TICKET_MARK;
}

/* Whether it is an ordinary write that may have a marked ticket. */
static inline bool dkv_request_is_quorum_put(const dkv_request *request) {
    return (request->op == DKV_OP_PUT || request->op == DKV_OP_DELETE) && !request->condition &&
           request->level == DKV_LEVEL_QUORUM && !request->copies;
}

/* A question for a ticket without a time only asks for a loan. The origin names the borrower. */
static inline bool dkv_request_only_borrows(const dkv_request *request) {
    return request->is_repeated && request->borrows && !request->ticket.hlc;
}

#endif

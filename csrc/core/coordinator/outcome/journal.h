/* What a replica remembers of the latest rounds, so that others can find out what has become of a
 * request (doubt.h). The *journal* is only in memory. For each round it has the version, the
 * previous one, and a *receipt* for each request with a ticket that has changed the key:
 *
 *   receipt   ticket 16, length of the result 4, result
 *   result    version 16, number 8, end 8, was present 1, type 1, value or answers
 *
 * "Was present" is 2 for dkv_reply.was_expired. The result is empty if the value or the answers are
 * longer than DKV_RECEIPT_VALUE_MAX. That never happens to a light request, which becomes a heavy
 * one instead (model/weight.h), or to a transaction (transaction/notices.c, rule 4).
 *
 * After a stall, a trace passes all rounds of its key since then, but needs only one receipt. So
 * rounds and receipts (receipts.h) have separate limits. */
#ifndef DKV_COORDINATOR_JOURNAL_H
#define DKV_COORDINATOR_JOURNAL_H

#include "coordinator/outcome/receipts.h"
#include "model/message.h"

/* Enough for a batch of pops whose last item has DKV_VALUE_MAX (edit/edit.c). A message has room
 * for this, DKV_RECEIPTS_FULL and a record. */
#define DKV_RECEIPT_VALUE_MAX (DKV_VALUE_MAX + (260u << 10))
/* A round or an attempt whose receipts have so many bytes takes no further request. */
#define DKV_RECEIPTS_FULL 122880u

#define DKV_JOURNAL_ROUNDS (1u << 20)        /* at most, of 32 bytes each */
#define DKV_JOURNAL_MS DKV_HEAVY_MS          /* no request waits longer */
#define DKV_JOURNAL_LANES_BYTES (64u << 20)  /* of the receipts for tickets with a lane */
#define DKV_JOURNAL_OTHERS_BYTES (12u << 20) /* of those for clients' and older nodes' tickets */

/* All zero is an empty one. */
typedef struct dkv_journal {
    struct dkv_journal_rounds *rounds; /* NULL: none yet */
    uint64_t first, next;              /* the numbers of the oldest round, and of the next one */
    dkv_receipts of_lanes, of_others;
} dkv_journal;

/* The length of the receipt for a value of this length. */
size_t dkv_receipt_len(size_t value_len);

/* The value or the answers of a request, for its receipt. Notifications give way to the answers. */
dkv_slice dkv_receipt_value(const dkv_request *asked, const dkv_buf *result);

/* Appends a receipt for the fields of a reply that a result has. NO_MEMORY. */
int dkv_receipt_add(dkv_buf *receipts, dkv_version ticket, const dkv_reply *reply);

/* Sets these fields; the value borrows. False if the result is empty. */
bool dkv_receipt_read(dkv_slice result, dkv_reply *reply);

/* Remembers a round. Without memory it leaves a gap. */
void dkv_journal_add(dkv_journal *journal, int64_t now_ns, uint64_t token, dkv_version version,
                     const dkv_terms *terms);

/* A hash that stands for one version of one key. */
uint64_t dkv_journal_id(uint64_t token, dkv_version version);

/* Whether the journal has this round, and its terms had `is_ordered`. */
bool dkv_journal_is_ordered(const dkv_journal *journal, uint64_t token, dkv_version version);

/* Follows the previous versions, and returns the reply, which borrows until the next call. */
dkv_trace_body dkv_journal_trace(const dkv_journal *journal, const dkv_trace_body *asked);

void dkv_journal_free(dkv_journal *journal);

#endif

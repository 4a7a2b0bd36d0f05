/* What a replica remembers of the latest rounds, so that others can find out what has become of a
 * request (doubt.h). The *journal* is only in memory. For each round it has the version, the
 * previous one, and a *receipt* for each request with a ticket that has changed the key:
 *
 *   receipt   ticket 16, length of the result 4, result
 *   result    version 16, number 8, end 8, was present 1, type 1, value or answers
 *
 * "Was present" is 2 for dkv_reply.was_expired. The result is empty if the value or the answers are
 * longer than DKV_RECEIPT_VALUE_MAX. */
#ifndef DKV_COORDINATOR_JOURNAL_H
#define DKV_COORDINATOR_JOURNAL_H

#include "model/message.h"

#define DKV_RECEIPT_VALUE_MAX 65536u
/* A round or an attempt whose receipts have so many bytes takes no further request. */
#define DKV_RECEIPTS_FULL 122880u
#define DKV_JOURNAL_BYTES (12u << 20) /* at most; it keeps at least the newest half */

/* All zero is an empty one. */
typedef struct dkv_journal {
    dkv_buf newer, older;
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
void dkv_journal_add(dkv_journal *journal, uint64_t token, dkv_version version,
                     const dkv_terms *terms);

/* Follows the previous versions, and returns the reply, which borrows until the next call. */
dkv_trace_body dkv_journal_trace(const dkv_journal *journal, const dkv_trace_body *asked);

void dkv_journal_free(dkv_journal *journal);

#endif

#include "coordinator/outcome/journal.h"

#include <string.h>

#include "base/plant.h"

#define RECEIPT_HEAD 20u
#define RESULT_HEAD 34u
#define WAS_EXPIRED 2u /* in the place of `was_present`, at feature level 4 */
#define FIRST_BYTES (DKV_JOURNAL_BYTES / 2 / 256) /* of a half, which grows by doubling */

/* Follows its receipts in the journal, which is read backwards. */
typedef struct entry {
    uint64_t token;
    dkv_version version, previous;
    size_t len; /* of the receipts */
} entry;

/* ---- receipts ---- */

size_t dkv_receipt_len(size_t value_len) {
    return RECEIPT_HEAD + (value_len <= DKV_RECEIPT_VALUE_MAX ? RESULT_HEAD + value_len : 0);
}

dkv_slice dkv_receipt_value(const dkv_request *asked, const dkv_buf *result) {
    dkv_slice value = dkv_buf_slice(result);
    bool is_long = value.len > DKV_RECEIPT_VALUE_MAX && !DKV_PLANTED(EVENTS_COST_ANSWER);
    if (is_long && dkv_op_has_answers(asked->op)) dkv_notifications_take(&value);
    return value;
}

int dkv_receipt_add(dkv_buf *receipts, dkv_version ticket, const dkv_reply *reply) {
    size_t len = dkv_receipt_len(reply->value.len);
    int err = dkv_buf_reserve(receipts, len);
    if (err) return err;
    uint8_t *head = receipts->data + receipts->len, *result = head + RECEIPT_HEAD;
    receipts->len += len;
    dkv_put_version(head, ticket);
    dkv_put_le32(head + 16, (uint32_t)(len - RECEIPT_HEAD));
    if (len == RECEIPT_HEAD) return 0;
    dkv_put_version(result, reply->version);
    dkv_put_le64(result + 16, (uint64_t)reply->number);
    dkv_put_le64(result + 24, reply->expires_ms);
    result[32] = reply->was_expired ? WAS_EXPIRED : reply->was_present;
    result[33] = reply->type;
    if (reply->value.len) memcpy(result + RESULT_HEAD, reply->value.data, reply->value.len);
    return 0;
}

bool dkv_receipt_read(dkv_slice result, dkv_reply *reply) {
    if (result.len < RESULT_HEAD || dkv_type_plain(result.data[33]) > DKV_TYPE_LAST) return false;
    reply->version = dkv_version_at(result.data);
    reply->number = (int64_t)dkv_le64(result.data + 16);
    reply->expires_ms = dkv_le64(result.data + 24);
    reply->was_present = result.data[32] == 1;
    reply->was_expired = result.data[32] == WAS_EXPIRED;
    reply->type = (uint8_t)dkv_type_plain(result.data[33]);
    reply->value = (dkv_slice){result.data + RESULT_HEAD, result.len - RESULT_HEAD};
    return true;
}

/* A list that is malformed may have any receipt, but has no result. */
static bool find_receipt(dkv_slice list, dkv_version ticket, dkv_slice *result) {
    while (list.len >= RECEIPT_HEAD && dkv_le32(list.data + 16) <= list.len - RECEIPT_HEAD) {
        dkv_slice found = {list.data + RECEIPT_HEAD, dkv_le32(list.data + 16)};
        if (!dkv_version_cmp(dkv_version_at(list.data), ticket)) {
            *result = found;
            return true;
        }
        list = (dkv_slice){found.data + found.len, list.len - RECEIPT_HEAD - found.len};
    }
    return list.len > 0;
}

/* ---- the journal ---- */

void dkv_journal_add(dkv_journal *journal, uint64_t token, dkv_version version,
                     const dkv_terms *terms) {
    entry added = {token, version, terms->previous, terms->receipts.len};
    size_t len = sizeof added + added.len;
    if (!terms->kind || len > DKV_JOURNAL_BYTES / 2) return;
    if (journal->newer.len + len > DKV_JOURNAL_BYTES / 2) {
        dkv_buf oldest = journal->older;
        journal->older = journal->newer;
        journal->newer = oldest;
        journal->newer.len = 0;
    }
    dkv_buf *to = &journal->newer;
    size_t cap = to->cap ? to->cap : FIRST_BYTES;
    while (cap < to->len + len) cap *= 2;
    if (cap > to->cap && dkv_buf_enlarge(to, cap)) return;
    if (added.len) memcpy(to->data + to->len, terms->receipts.data, added.len);
    memcpy(to->data + to->len + added.len, &added, sizeof added);
    to->len += len;
}

static bool has_ended(const dkv_trace_body *trace) {
    return !trace->from.origin || trace->from.hlc <= trace->start;
}

/* Returns true if it has found the receipt. */
static bool search(const dkv_buf *half, dkv_trace_body *trace) {
    entry e;
    for (size_t end = half->len; end; end -= sizeof e + e.len) {
        if (has_ended(trace) && !DKV_PLANTED(BELIEVE_ANY_RECEIPT)) break;
        memcpy(&e, half->data + end - sizeof e, sizeof e);
        if (e.token != trace->token) continue;
        bool is_next = !dkv_version_cmp(e.version, trace->from);
        if (!is_next && !DKV_PLANTED(BELIEVE_ANY_RECEIPT)) continue;
        dkv_slice receipts = {half->data + end - sizeof e - e.len, e.len};
        if (find_receipt(receipts, trace->ticket, &trace->receipt)) return true;
        if (is_next) trace->from = e.previous;
    }
    return false;
}

dkv_trace_body dkv_journal_trace(const dkv_journal *journal, const dkv_trace_body *asked) {
    dkv_trace_body trace = *asked;
    trace.receipt = (dkv_slice){0};
    bool is_found = search(&journal->newer, &trace) || search(&journal->older, &trace);
    trace.traced = is_found            ? DKV_TRACED_FOUND
                   : has_ended(&trace) ? DKV_TRACED_ABSENT
                                       : DKV_TRACED_GAP;
    return trace;
}

void dkv_journal_free(dkv_journal *journal) {
    dkv_buf_free(&journal->newer);
    dkv_buf_free(&journal->older);
}

#include "coordinator/outcome/journal.h"

#include <stdlib.h>
#include <string.h>

#include "base/plant.h"
#include "base/units.h"
#include "coordinator/request/lanes.h"

#define RECEIPT_HEAD 20u
#define RESULT_HEAD 34u
#define WAS_EXPIRED 2u /* in the place of `was_present`, at feature level 4 */
#define CHUNK_ROUNDS 1024u
#define CHUNKS (DKV_JOURNAL_ROUNDS / CHUNK_ROUNDS)
#define BUCKETS 2048u /* of tokens, so that a trace skips the rounds of most other keys */

typedef struct entry {
    uint64_t id; /* a hash of the token and the version */
    dkv_version previous;
    uint64_t before : 63; /* 1 + the number of the previous round in its bucket; 0: none */
    uint64_t is_ordered : 1;
} entry;

typedef struct chunk {
    int64_t written_ns; /* last */
    entry entries[CHUNK_ROUNDS];
} chunk;

typedef struct dkv_journal_rounds {
    chunk *chunks[CHUNKS];    /* a ring */
    uint64_t latest[BUCKETS]; /* like entry.before */
} rounds;

/* ---- receipts ---- */

size_t dkv_receipt_len(size_t value_len) {
    size_t most = DKV_PLANTED(SHORT_RECEIPTS) ? UINT16_MAX : DKV_RECEIPT_VALUE_MAX;
    return RECEIPT_HEAD + (value_len <= most ? RESULT_HEAD + value_len : 0);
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

/* ---- the journal ---- */

uint64_t dkv_journal_id(uint64_t token, dkv_version version) {
    uint8_t bytes[24];
    dkv_put_le64(bytes, token);
    dkv_put_version(bytes + 8, version);
    return dkv_checksum((dkv_slice){bytes, sizeof bytes}, 0);
}

static chunk **chunk_of(const dkv_journal *journal, uint64_t round) {
    return &journal->rounds->chunks[round / CHUNK_ROUNDS % CHUNKS];
}

/* Returns the chunk for the next round, or NULL if there is no memory. */
static chunk *make_room(dkv_journal *journal, int64_t now_ns) {
    if (!journal->rounds) journal->rounds = calloc(1, sizeof(rounds));
    if (!journal->rounds) return NULL;
    for (; journal->next - journal->first >= CHUNK_ROUNDS; journal->first += CHUNK_ROUNDS) {
        chunk **oldest = chunk_of(journal, journal->first);
        bool is_recent = now_ns - (*oldest)->written_ns < dkv_ns_of_ms(DKV_JOURNAL_MS);
        if (is_recent && journal->next - journal->first < DKV_JOURNAL_ROUNDS) break;
        free(*oldest);
        *oldest = NULL;
    }
    chunk **newest = chunk_of(journal, journal->next);
    if (!*newest) *newest = malloc(sizeof(chunk));
    return *newest;
}

/* Returns false if the list is malformed, or there is no memory. */
static bool keep_receipts(dkv_journal *journal, uint64_t id, dkv_slice list) {
    while (list.len >= RECEIPT_HEAD && dkv_le32(list.data + 16) <= list.len - RECEIPT_HEAD) {
        dkv_version ticket = dkv_version_at(list.data);
        dkv_slice result = {list.data + RECEIPT_HEAD, dkv_le32(list.data + 16)};
        dkv_receipts *to = dkv_ticket_has_lane(ticket) ? &journal->of_lanes : &journal->of_others;
        if (dkv_receipts_add(to, journal->next, id, ticket, result)) break;
        list = (dkv_slice){result.data + result.len, list.len - RECEIPT_HEAD - result.len};
    }
    dkv_receipts_trim(&journal->of_lanes, DKV_JOURNAL_LANES_BYTES, journal->first);
    dkv_receipts_trim(&journal->of_others, DKV_JOURNAL_OTHERS_BYTES, journal->first);
    return !list.len;
}

void dkv_journal_add(dkv_journal *journal, int64_t now_ns, uint64_t token, dkv_version version,
                     const dkv_terms *terms) {
    if (!terms->kind) return;
    uint64_t id = dkv_journal_id(token, version);
    chunk *newest = make_room(journal, now_ns);
    if (!newest || !keep_receipts(journal, id, terms->receipts)) return;
    uint64_t *latest = &journal->rounds->latest[token % BUCKETS];
    newest->written_ns = now_ns;
    newest->entries[journal->next % CHUNK_ROUNDS] =
        (entry){id, terms->previous, *latest & INT64_MAX, terms->is_ordered};
    *latest = ++journal->next;
}

static const entry *entry_of(const dkv_journal *journal, uint64_t round) {
    return &(*chunk_of(journal, round))->entries[round % CHUNK_ROUNDS];
}

bool dkv_journal_is_ordered(const dkv_journal *journal, uint64_t token, dkv_version version) {
    if (!journal->rounds || dkv_version_is_none(version)) return false;
    uint64_t id = dkv_journal_id(token, version);
    for (uint64_t end = journal->rounds->latest[token % BUCKETS]; end > journal->first;) {
        const entry *e = entry_of(journal, end - 1);
        if (e->id == id) return e->is_ordered;
        end = e->before;
    }
    return false;
}

static bool has_ended(const dkv_trace_body *trace) {
    return !trace->from.origin || trace->from.hlc <= trace->start;
}

/* Moves trace->from back along the chain. Returns the receipt if it meets one. */
static const dkv_receipt *search(const dkv_journal *journal, dkv_trace_body *trace) {
    uint64_t first, id = dkv_journal_id(trace->token, trace->from);
    const dkv_receipt *latest = dkv_receipts_find(
        dkv_ticket_has_lane(trace->ticket) ? &journal->of_lanes : &journal->of_others,
        trace->ticket, &first);
    if (latest && DKV_PLANTED(BELIEVE_ANY_RECEIPT)) return latest;
    if (first < journal->first) first = journal->first;
    uint64_t end = journal->rounds->latest[trace->token % BUCKETS];
    while (end > first && !has_ended(trace)) {
        const entry *e = entry_of(journal, end - 1);
        end = e->before;
        if (e->id != id) continue;
        for (const dkv_receipt *r = latest; r; r = r->earlier) {
            if (r->round_id == id) return r;
        }
        trace->from = e->previous;
        id = dkv_journal_id(trace->token, trace->from);
    }
    return NULL;
}

dkv_trace_body dkv_journal_trace(const dkv_journal *journal, const dkv_trace_body *asked) {
    dkv_trace_body trace = *asked;
    const dkv_receipt *found = journal->rounds ? search(journal, &trace) : NULL;
    trace.receipt = found ? (dkv_slice){found->result, found->len} : (dkv_slice){0};
    trace.traced = found               ? DKV_TRACED_FOUND
                   : has_ended(&trace) ? DKV_TRACED_ABSENT
                                       : DKV_TRACED_GAP;
    return trace;
}

void dkv_journal_free(dkv_journal *journal) {
    for (size_t i = 0; journal->rounds && i < CHUNKS; i++) free(journal->rounds->chunks[i]);
    free(journal->rounds);
    dkv_receipts_free(&journal->of_lanes);
    dkv_receipts_free(&journal->of_others);
}

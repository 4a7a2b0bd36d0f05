/* The consumer groups of a stream, their consumers, and their pending entries. value/stream.h has
 * the format and the rules. The names in the structs borrow until the command ends. */
#ifndef DKV_VALUE_STREAM_ROWS_H
#define DKV_VALUE_STREAM_ROWS_H

#include "value/stream.h"

#define DKV_READ_UNKNOWN UINT64_MAX
#define DKV_NEVER_ACTIVE UINT64_MAX

typedef struct dkv_group {
    dkv_slice name;
    dkv_id last_id;  /* that it has delivered */
    uint64_t n_read; /* of all entries so far, up to that one; or DKV_READ_UNKNOWN */
} dkv_group;

typedef struct dkv_consumer {
    dkv_slice name;
    uint64_t seen_ms; /* when it was created, got an entry, or read its pending ones */
} dkv_consumer;

typedef struct dkv_pending {
    dkv_id id;
    dkv_slice consumer;
    uint64_t delivered_ms, n_deliveries;
} dkv_pending;

/* Fails if an argument is too long to be the name of a group or consumer. The functions below
 * need names that have passed. */
bool dkv_arg_stream_name(dkv_call *call, size_t at);

/* Clocks of nodes differ, so the time may be ahead. */
static inline int64_t dkv_idle_ms(const dkv_call *call, uint64_t since_ms) {
    return call->context->now_ms > since_ms ? (int64_t)(call->context->now_ms - since_ms) : 0;
}

/* ---- groups ---- */

dkv_span dkv_groups(dkv_stream *s);
dkv_group dkv_group_at(dkv_stream *s, size_t at);
bool dkv_group_find(dkv_stream *s, dkv_slice name, dkv_group *out);
void dkv_group_put(dkv_stream *s, const dkv_group *group);

/* With all its rows, at once. No change may be noted. */
void dkv_group_remove(dkv_stream *s, dkv_slice name);

/* Moves the group on to the entry at this place, which it delivers. */
void dkv_group_pass(dkv_stream *s, dkv_group *group, size_t at, dkv_id id);

/* How many entries the group has not read. Returns false if deletions make that unknown. */
bool dkv_group_lag(dkv_stream *s, const dkv_group *group, int64_t *out);

/* ---- consumers ---- */

dkv_span dkv_consumers(dkv_stream *s, dkv_slice group);
dkv_consumer dkv_consumer_at(dkv_stream *s, dkv_slice group, size_t at);
bool dkv_consumer_exists(dkv_stream *s, dkv_slice group, dkv_slice name);

/* When an entry last became pending for it, or DKV_NEVER_ACTIVE. */
uint64_t dkv_consumer_active_ms(dkv_stream *s, dkv_slice group, dkv_consumer consumer);

/* Whether a read or claim that finds nothing must still touch the consumer: it is new, or was last
 * seen some seconds ago. Redis always does, but here each poll would be a durable write. */
bool dkv_consumer_is_due(dkv_stream *s, dkv_slice group, dkv_slice name);

/* Creates the consumer if necessary, and notes that it was seen now, and perhaps active. */
void dkv_consumer_touch(dkv_stream *s, dkv_slice group, dkv_slice name, bool is_active);

/* With its pending entries. No change may be noted. Returns their number. */
size_t dkv_consumer_remove(dkv_stream *s, dkv_slice group, dkv_slice name);

/* ---- pending entries ---- */

/* Those of a group, or of one of its consumers, by their ids. */
typedef struct dkv_pendings {
    dkv_span span;
    dkv_slice group;
    const dkv_slice *consumer; /* NULL: of all */
} dkv_pendings;

dkv_pendings dkv_pendings_between(dkv_stream *s, dkv_slice group, const dkv_slice *consumer,
                                  dkv_id first, dkv_id last);

static inline dkv_pendings dkv_pendings_of(dkv_stream *s, dkv_slice group,
                                           const dkv_slice *consumer) {
    return dkv_pendings_between(s, group, consumer, DKV_ID_ZERO, DKV_ID_MAX);
}

/* `i` is below list->span.n. */
dkv_pending dkv_pending_at(dkv_stream *s, const dkv_pendings *list, size_t i);

bool dkv_pending_find(dkv_stream *s, dkv_slice group, dkv_id id, dkv_pending *out);

/* `former`: the same entry as it is pending now, or NULL. */
void dkv_pending_put(dkv_stream *s, dkv_slice group, const dkv_pending *former,
                     const dkv_pending *pending);

void dkv_pending_remove(dkv_stream *s, dkv_slice group, const dkv_pending *pending);

/* ---- rows from a client ---- */

/* Whether one of these rows, which ascend by name, follows the rules of value/stream.h. */
bool dkv_stream_row_is_valid(const dkv_item *rows, size_t n, size_t at);

#endif

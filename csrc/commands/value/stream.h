/* A stream, for the files of its commands.
 *
 * It always has a root (model/tree.h), also without entries. An id has 16 bytes: its milliseconds
 * and its counter, big-endian. Lengths and all other numbers are little-endian.
 *
 *     head       the last id 16, the highest deleted id 16, the number of all entries so far 8
 *
 * The first sequence has the entries. The name of an item is the id, and its value is one command
 * of model/commands.h, whose arguments are field, value, field, value and so on.
 *
 * The second one has the *rows* of all consumer groups. G and C are the names of a group and of a
 * consumer, and [G] is a name after 2 bytes with its length:
 *
 *     name              value
 *     'c' [G] C         when the consumer was last seen 8
 *     'g' G             the last delivered id 16, how many entries the group has read 8
 *     'p' [G] id        when the pending entry was delivered 8, how often 8, C
 *     'q' [G] [C]       when the consumer last got an entry 8; all ones: never
 *     'q' [G] [C] id    nothing
 *
 * 1. Each 'p' has exactly one 'q' with an id, and each 'q' has a 'c'. Each row of a group has a
 * 'g'.
 * 2. So all lists that commands need are spans of rows, and places give their lengths.
 * 3. An entry can be deleted while it is pending.
 * 4. The 'q' without an id needs feature level 5. Without it, the consumer got an entry when it was
 *    last seen. That time is not part of the 'c', because the exports of older clients skip a 'q'.
 *
 * dkv/_transfer/_streams.py knows these bytes too (value/dump.h).
 *
 * A command notes its changes of rows, at most one for each name, and reads the rows without them
 * until dkv_stream_apply. Nothing has an effect until dkv_stream_store. All functions may stop the
 * command, like those of value/sequence.h. */
#ifndef DKV_VALUE_STREAM_H
#define DKV_VALUE_STREAM_H

#include "value/collection.h"
#include "value/sequence.h"
#include "value/stream_reads.h"

/* A command that its client repeats anyway takes no further entry once its answer is so long. */
#define DKV_STREAM_PORTION_BYTES 524288u

/* ---- ids ---- */

typedef struct dkv_id {
    uint64_t ms, count;
} dkv_id;

#define DKV_ID_BYTES 16u
#define DKV_STREAM_HEAD_BYTES (2 * DKV_ID_BYTES + 8)
#define DKV_ID_ZERO ((dkv_id){0, 0})
#define DKV_ID_MAX ((dkv_id){UINT64_MAX, UINT64_MAX})

static inline int dkv_id_cmp(dkv_id a, dkv_id b) {
    if (a.ms != b.ms) return a.ms < b.ms ? -1 : 1;
    return (a.count > b.count) - (a.count < b.count);
}

static inline bool dkv_id_is_zero(dkv_id id) {
    return !id.ms && !id.count;
}

/* Makes it the next id. Returns false if there is none. */
static inline bool dkv_id_advance(dkv_id *id) {
    return ++id->count || ++id->ms;
}

static inline dkv_id dkv_id_read(const uint8_t *from) {
    return (dkv_id){dkv_be64(from), dkv_be64(from + 8)};
}

void dkv_id_write(uint8_t *to, dkv_id id);

/* Whether the text is "5-3", or "5" for 5-0. With `is_open`, it may be "5-*", which sets that. */
bool dkv_id_parse(dkv_slice text, dkv_id *out, bool *is_open);

bool dkv_fail_id(dkv_call *call);
bool dkv_arg_id(dkv_call *call, size_t at, dkv_id *out);

/* Also "-" and "+". */
bool dkv_arg_any_id(dkv_call *call, size_t at, dkv_id *out);

/* Whether the argument is XREAD's "+". If so, it fails below the feature level of that. */
bool dkv_arg_is_last_entry(dkv_call *call, size_t at);

/* The first or the last id of a range, which may also be given as "(5-3". */
bool dkv_arg_id_limit(dkv_call *call, size_t at, bool is_end, dkv_id *out);

/* The ids in all arguments from `from` on, ascending and without repeats. NULL after a failure. */
dkv_id *dkv_arg_ids(dkv_call *call, size_t from, size_t *n);

void dkv_say_id(dkv_call *call, dkv_id id);

/* ---- the stream and its entries ---- */

typedef struct dkv_stream {
    dkv_call *call;
    bool is_present;
    dkv_id last_id, deleted_id; /* the head */
    uint64_t n_added;
    dkv_sequence entries, rows;
} dkv_stream;

static inline bool dkv_stream_is_as_in_7_2(const dkv_call *call) {
    return dkv_has(call->context->feature_level, DKV_FEATURE_REDIS_7_2);
}

/* Opens the call's key. If it is absent, the stream is empty. */
bool dkv_stream_open(dkv_call *call, dkv_stream *out);

/* Notes a change of a row, and copies it. Without `value`, the row is removed if it exists. */
void dkv_stream_note(dkv_stream *s, dkv_slice name, const dkv_slice *value);

void dkv_stream_apply(dkv_stream *s);

/* Applies the noted changes of rows, and makes the stream the value of the key. */
bool dkv_stream_store(dkv_stream *s);

/* Whether a loop that searches for entries goes on. After a lack it finds some further pages. */
bool dkv_stream_goes_on(const dkv_stream *s);

/* Whether there is this entry. Sets *at to the number of those before it. */
bool dkv_stream_find(dkv_stream *s, dkv_id id, size_t *at);

/* The place of the first entry with a higher id. */
size_t dkv_stream_after(dkv_stream *s, dkv_id id);

/* 0-0 if `at` is not the place of an entry. */
dkv_id dkv_stream_id_at(dkv_stream *s, size_t at);

/* `fields` are names and values. The id is above the last one. */
void dkv_stream_append(dkv_stream *s, dkv_id id, dkv_args fields);

/* Answers with the id and the fields of an entry. Returns that id. */
dkv_id dkv_say_entry(dkv_stream *s, size_t at);

/* Answers with an array of entries. */
void dkv_say_entries(dkv_stream *s, dkv_span span, bool is_reverse);

/* The bytes that the command has answered. */
static inline size_t dkv_call_answered(const dkv_call *call) {
    return call->answers->encoded.len - call->answer_at;
}

#endif

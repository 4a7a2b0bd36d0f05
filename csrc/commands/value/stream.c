#include "value/stream.h"

#include <errno.h>
#include <stdlib.h>

#include "value/pages.h"
#include "value/tree.h"

#define ID_TEXT_MAX 127u /* of an argument, as in Redis */
#define NOTE_HEAD 8u     /* of a noted change: the lengths of the name and of the value */
#define NO_VALUE UINT32_MAX

/* ---- ids ---- */

void dkv_id_write(uint8_t *to, dkv_id id) {
    for (unsigned i = 0; i < 8; i++) {
        to[i] = (uint8_t)(id.ms >> (56 - 8 * i));
        to[8 + i] = (uint8_t)(id.count >> (56 - 8 * i));
    }
}

/* Redis also takes spaces, a plus and zeros before the digits. */
static bool parse_part(const char *text, uint64_t *out) {
    char *end;
    int64_t number;
    if (dkv_slice_is_number(dkv_slice_of(text), &number)) {
        *out = (uint64_t)number;
        return number >= 0;
    }
    errno = 0;
    *out = strtoull(text, &end, 10);
    return !errno && *text && !*end;
}

/* out->count stays as it is if the text has none. */
static bool parse(dkv_slice text, dkv_id *out, bool *is_open) {
    char copy[ID_TEXT_MAX + 1];
    if (!text.len || text.len > ID_TEXT_MAX) return false;
    memcpy(copy, text.data, text.len);
    copy[text.len] = 0;
    char *count = strchr(copy, '-');
    if (count) *count++ = 0;
    if (is_open) *is_open = count && strcmp(count, "*") == 0;
    return parse_part(copy, &out->ms) &&
           (!count || (is_open && *is_open) || parse_part(count, &out->count));
}

bool dkv_id_parse(dkv_slice text, dkv_id *out, bool *is_open) {
    *out = DKV_ID_ZERO;
    return parse(text, out, is_open);
}

bool dkv_fail_id(dkv_call *call) {
    dkv_fail(call, "ERR Invalid stream ID specified as stream command argument");
    return false;
}

bool dkv_arg_id(dkv_call *call, size_t at, dkv_id *out) {
    return dkv_id_parse(call->arg[at], out, NULL) || dkv_fail_id(call);
}

static bool is_extreme(const dkv_call *call, size_t at, dkv_id *out) {
    if (!dkv_call_has(call, at, "-") && !dkv_call_has(call, at, "+")) return false;
    *out = dkv_call_has(call, at, "+") ? DKV_ID_MAX : DKV_ID_ZERO;
    return true;
}

bool dkv_arg_any_id(dkv_call *call, size_t at, dkv_id *out) {
    return is_extreme(call, at, out) || dkv_arg_id(call, at, out);
}

bool dkv_arg_is_last_entry(dkv_call *call, size_t at) {
    return dkv_call_has(call, at, "+") && dkv_call_needs(call, DKV_FEATURE_LAST_ENTRY, "the id +");
}

bool dkv_arg_id_limit(dkv_call *call, size_t at, bool is_end, dkv_id *out) {
    dkv_slice text = call->arg[at];
    bool excludes = text.len > 1 && text.data[0] == '(';
    if (excludes) text = (dkv_slice){text.data + 1, text.len - 1};
    *out = is_end ? DKV_ID_MAX : DKV_ID_ZERO;
    if (!is_extreme(call, at, out) && !parse(text, out, NULL)) return dkv_fail_id(call);
    if (!excludes || (is_end ? out->count-- || out->ms-- : dkv_id_advance(out))) return true;
    return dkv_fail(call, "ERR invalid %s ID for the interval", is_end ? "end" : "start");
}

static int by_id(const void *a, const void *b) {
    return dkv_id_cmp(*(const dkv_id *)a, *(const dkv_id *)b);
}

dkv_id *dkv_arg_ids(dkv_call *call, size_t from, size_t *n) {
    size_t all = call->n - from;
    dkv_id *ids = dkv_call_room(call, all, sizeof *ids);
    for (size_t i = 0; ids && i < all; i++) dkv_arg_id(call, from + i, &ids[i]);
    if (!ids || call->has_failed) return NULL;
    qsort(ids, all, sizeof *ids, by_id);
    call->work += all * DKV_WORK_SORT;
    *n = 0;
    for (size_t i = 0; i < all; i++) {
        if (!*n || dkv_id_cmp(ids[*n - 1], ids[i])) ids[(*n)++] = ids[i];
    }
    return ids;
}

/* Writes backwards from `end`. */
static uint8_t *put_digits(uint8_t *end, uint64_t number) {
    do {
        *--end = (uint8_t)('0' + number % 10);
    } while (number /= 10);
    return end;
}

void dkv_say_id(dkv_call *call, dkv_id id) {
    uint8_t text[DKV_STREAM_ID_TEXT], *end = text + sizeof text, *at = put_digits(end, id.count);
    *--at = '-';
    at = put_digits(at, id.ms);
    dkv_say_bytes(call, (dkv_slice){at, (size_t)(end - at)});
}

/* ---- the root ---- */

bool dkv_stream_goes_on(const dkv_stream *s) {
    const dkv_pages *pages = s->call->context->pages;
    if (!s->call->has_failed) return true;
    return s->call->lacks_page && !dkv_pages_is_stuck(pages) &&
           (s->call->context->budget || pages->wanted_bytes < DKV_STREAM_PORTION_BYTES);
}

bool dkv_stream_open(dkv_call *call, dkv_stream *out) {
    dkv_shape shapes[DKV_SEQUENCES_MAX];
    dkv_tree_shapes(DKV_TYPE_STREAM, shapes);
    dkv_sequence both[2];
    dkv_slice head;
    if (call->has_failed || !dkv_root_open(call, DKV_TYPE_STREAM, shapes, 2, both, &head))
        return false;
    *out = (dkv_stream){call, call->value->is_present, .entries = both[0], .rows = both[1]};
    if (!out->is_present) return true;
    if (head.len != DKV_STREAM_HEAD_BYTES) return dkv_fail_invalid(call);
    out->last_id = dkv_id_read(head.data);
    out->deleted_id = dkv_id_read(head.data + DKV_ID_BYTES);
    out->n_added = dkv_le64(head.data + DKV_STREAM_HEAD_BYTES - 8);
    return true;
}

void dkv_stream_note(dkv_stream *s, dkv_slice name, const dkv_slice *value) {
    uint8_t head[NOTE_HEAD];
    dkv_buf *notes = &s->call->edits;
    if (s->call->has_failed) return;
    dkv_put_le32(head, (uint32_t)name.len);
    dkv_put_le32(head + 4, value ? (uint32_t)value->len : NO_VALUE);
    if (dkv_buf_append(notes, (dkv_slice){head, NOTE_HEAD}) || dkv_buf_append(notes, name) ||
        (value && dkv_buf_append(notes, *value))) {
        dkv_fail_memory(s->call);
    } else if (notes->len > dkv_call_limits(s->call)->pages_bytes) {
        dkv_fail_too_much(s->call);
    }
    s->call->work += DKV_WORK_EDIT;
    dkv_call_reserve(s->call, NOTE_HEAD + name.len + (value ? value->len : 0) + sizeof(dkv_splice));
}

static void add_splice(dkv_call *call, dkv_buf *splices, dkv_splice splice) {
    if (dkv_buf_append(splices, (dkv_slice){(const uint8_t *)&splice, sizeof splice}))
        dkv_fail_memory(call);
}

void dkv_stream_apply(dkv_stream *s) {
    dkv_call *call = s->call;
    dkv_buf splices = {0};
    if (call->has_failed) return;
    for (size_t next = 0, at; next < call->edits.len;) {
        const uint8_t *note = call->edits.data + next;
        bool stays = dkv_le32(note + 4) != NO_VALUE;
        dkv_item row = {.name = {note + NOTE_HEAD, dkv_le32(note)}};
        if (stays) row.value = (dkv_slice){row.name.data + row.name.len, dkv_le32(note + 4)};
        next += NOTE_HEAD + row.name.len + row.value.len;
        bool exists = dkv_sequence_find(call, &s->rows, row, &at);
        if (stays) add_splice(call, &splices, (dkv_splice){.at = at, .item = row});
        if (exists) add_splice(call, &splices, (dkv_splice){.at = at, .removes = 1});
    }
    size_t n = splices.len / sizeof(dkv_splice);
    if (n && !call->has_failed) dkv_sequence_splice(call, &s->rows, (dkv_splice *)splices.data, n);
    dkv_buf_free(&splices);
    call->edits.len = 0;
}

bool dkv_stream_store(dkv_stream *s) {
    uint8_t head[DKV_STREAM_HEAD_BYTES];
    dkv_stream_apply(s);
    dkv_id_write(head, s->last_id);
    dkv_id_write(head + DKV_ID_BYTES, s->deleted_id);
    dkv_put_le64(head + DKV_STREAM_HEAD_BYTES - 8, s->n_added);
    dkv_sequence both[] = {s->entries, s->rows};
    return !s->call->has_failed && dkv_root_store(s->call, DKV_TYPE_STREAM, both, 2,
                                                  (dkv_slice){head, DKV_STREAM_HEAD_BYTES});
}

/* ---- entries ---- */

bool dkv_stream_find(dkv_stream *s, dkv_id id, size_t *at) {
    uint8_t name[DKV_ID_BYTES];
    dkv_id_write(name, id);
    return dkv_sequence_find(s->call, &s->entries, (dkv_item){.name = {name, sizeof name}}, at);
}

size_t dkv_stream_after(dkv_stream *s, dkv_id id) {
    size_t at;
    if (dkv_id_cmp(id, s->last_id) >= 0) return s->entries.n;
    return dkv_stream_find(s, id, &at) ? at + 1 : at;
}

static dkv_id id_of(dkv_stream *s, dkv_item entry) {
    if (entry.name.len == DKV_ID_BYTES) return dkv_id_read(entry.name.data);
    dkv_fail_invalid(s->call);
    return DKV_ID_ZERO;
}

dkv_id dkv_stream_id_at(dkv_stream *s, size_t at) {
    return at < s->entries.n ? id_of(s, dkv_sequence_at(s->call, &s->entries, at)) : DKV_ID_ZERO;
}

void dkv_stream_append(dkv_stream *s, dkv_id id, dkv_args fields) {
    uint8_t name[DKV_ID_BYTES];
    dkv_buf value = {0};
    dkv_id_write(name, id);
    if (dkv_commands_add(&value, fields)) {
        dkv_fail_memory(s->call);
    } else {
        dkv_item entry = {.name = {name, sizeof name}, .value = dkv_buf_slice(&value)};
        dkv_sequence_insert(s->call, &s->entries, s->entries.n, entry);
    }
    dkv_buf_free(&value);
    s->last_id = id;
    s->n_added++;
}

dkv_id dkv_say_entry(dkv_stream *s, size_t at) {
    dkv_call *call = s->call;
    dkv_item entry = dkv_sequence_at(call, &s->entries, at);
    dkv_id id = id_of(s, entry);
    if (dkv_commands_check(entry.value) != 1) dkv_fail_invalid(s->call);
    if (call->has_failed) return id;
    dkv_say_many(call, DKV_ANSWER_ARRAY, 2);
    dkv_say_id(call, id);
    uint32_t n = dkv_le32(entry.value.data);
    dkv_say_many(call, DKV_ANSWER_ARRAY, n);
    for (const uint8_t *field = entry.value.data + 4; n; n--, field += 4 + dkv_le32(field))
        dkv_say_bytes(call, (dkv_slice){field + 4, dkv_le32(field)});
    return id;
}

void dkv_say_entries(dkv_stream *s, dkv_span span, bool is_reverse) {
    dkv_say_many(s->call, DKV_ANSWER_ARRAY, span.n);
    for (size_t i = 0; i < span.n && !s->call->has_failed; i++)
        dkv_say_entry(s, dkv_span_place(span, i, is_reverse));
}

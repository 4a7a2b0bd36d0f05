#include "value/stream_rows.h"

#include <stdlib.h>

#include "value/notify.h"

#define GROUP_BYTES (DKV_ID_BYTES + 8)
#define PENDING_HEAD 16u  /* before the name of the consumer */
#define SEEN_LAG_MS 9000u /* the manual allows ten seconds, and clocks differ a little */

enum { CONSUMER = 'c', GROUP = 'g', PENDING = 'p', OWNED = 'q' };

/* The name or the value of a row. */
typedef struct text {
    size_t len;
    uint8_t data[1 + 2 * (2 + DKV_STREAM_NAME_MAX) + DKV_ID_BYTES];
} text;

bool dkv_arg_stream_name(dkv_call *call, size_t at) {
    _Static_assert(DKV_STREAM_NAME_MAX == 1024, "the error names the limit");
    return call->arg[at].len <= DKV_STREAM_NAME_MAX ||
           dkv_fail_limit(call, "ERR the name of a group or consumer has at most 1,024 bytes");
}

/* ---- names of rows ---- */

static dkv_slice add(text *to, dkv_slice bytes) {
    if (bytes.len) memcpy(to->data + to->len, bytes.data, bytes.len);
    to->len += bytes.len;
    return (dkv_slice){to->data, to->len};
}

static dkv_slice add_counted(text *to, dkv_slice name) {
    dkv_put_le16(to->data + to->len, (uint16_t)name.len);
    to->len += 2;
    return add(to, name);
}

static dkv_slice add_number(text *to, uint64_t number) {
    dkv_put_le64(to->data + to->len, number);
    return (dkv_slice){to->data, to->len += 8};
}

static dkv_slice add_id(text *to, dkv_id id) {
    dkv_id_write(to->data + to->len, id);
    return (dkv_slice){to->data, to->len += DKV_ID_BYTES};
}

static text *begin(text *to, uint8_t kind) {
    to->data[0] = kind;
    to->len = 1;
    return to;
}

static text *begin_in(text *to, uint8_t kind, dkv_slice group) {
    add_counted(begin(to, kind), group);
    return to;
}

/* 'q' if there is a consumer, else 'p'. */
static dkv_slice pending_name(text *to, dkv_slice group, const dkv_slice *consumer, dkv_id id) {
    begin_in(to, consumer ? OWNED : PENDING, group);
    if (consumer) add_counted(to, *consumer);
    return add_id(to, id);
}

static dkv_slice activity_name(text *to, dkv_slice group, dkv_slice consumer) {
    return add_counted(begin_in(to, OWNED, group), consumer);
}

/* ---- rows ---- */

static bool find(dkv_stream *s, dkv_slice name, size_t *at) {
    return dkv_sequence_find(s->call, &s->rows, (dkv_item){.name = name}, at);
}

static dkv_span span_between(const dkv_stream *s, size_t from, size_t to) {
    return from < to && !s->call->has_failed ? (dkv_span){from, to - from} : (dkv_span){0};
}

/* The rows whose names begin with the text, which it destroys. */
static dkv_span span_of(dkv_stream *s, text *start) {
    size_t from, to;
    find(s, (dkv_slice){start->data, start->len}, &from);
    while (start->data[start->len - 1] == 0xff) start->len--;
    start->data[start->len - 1]++;
    find(s, (dkv_slice){start->data, start->len}, &to);
    return span_between(s, from, to);
}

/* Takes `head` bytes from a stored text, and checks that the rest can be a name. */
static bool has_name_after(dkv_stream *s, dkv_slice bytes, size_t head, dkv_slice *name) {
    if (bytes.len < head || bytes.len - head > DKV_STREAM_NAME_MAX) {
        dkv_fail_invalid(s->call);
        return false;
    }
    *name = (dkv_slice){bytes.data + head, bytes.len - head};
    return true;
}

/* ---- groups ---- */

dkv_span dkv_groups(dkv_stream *s) {
    text start;
    return span_of(s, begin(&start, GROUP));
}

dkv_group dkv_group_at(dkv_stream *s, size_t at) {
    dkv_item row = dkv_sequence_at(s->call, &s->rows, at);
    dkv_group group = {0};
    if (row.value.len != GROUP_BYTES) {
        dkv_fail_invalid(s->call);
    } else if (has_name_after(s, row.name, 1, &group.name)) {
        group.last_id = dkv_id_read(row.value.data);
        group.n_read = dkv_le64(row.value.data + DKV_ID_BYTES);
    }
    return group;
}

bool dkv_group_find(dkv_stream *s, dkv_slice name, dkv_group *out) {
    text row;
    size_t at;
    if (name.len > DKV_STREAM_NAME_MAX || !find(s, add(begin(&row, GROUP), name), &at))
        return false;
    *out = dkv_group_at(s, at);
    return !s->call->has_failed;
}

void dkv_group_put(dkv_stream *s, const dkv_group *group) {
    text row;
    uint8_t value[GROUP_BYTES];
    dkv_id_write(value, group->last_id);
    dkv_put_le64(value + DKV_ID_BYTES, group->n_read);
    dkv_stream_note(s, add(begin(&row, GROUP), group->name), &(dkv_slice){value, sizeof value});
}

void dkv_group_remove(dkv_stream *s, dkv_slice name) {
    static const uint8_t kinds[] = {CONSUMER, PENDING, OWNED};
    text row;
    for (size_t i = 0; i < sizeof kinds; i++) {
        dkv_span span = span_of(s, begin_in(&row, kinds[i], name));
        dkv_sequence_remove(s->call, &s->rows, span.at, span.n);
    }
    dkv_stream_note(s, add(begin(&row, GROUP), name), NULL);
}

/* Whether XDEL has removed an entry with this id or a later one. */
static bool has_deleted_from(const dkv_stream *s, dkv_id id) {
    return s->entries.n && !dkv_id_is_zero(s->deleted_id) && dkv_id_cmp(id, s->deleted_id) <= 0;
}

/* Whether it has left a gap among the entries. */
static bool has_gap(dkv_stream *s) {
    return has_deleted_from(s, DKV_ID_ZERO) && has_deleted_from(s, dkv_stream_id_at(s, 0));
}

/* How many of all entries so far have this id or a lower one. Places could often tell more, but
 * Redis knows it only for the two ends. */
static uint64_t count_up_to(dkv_stream *s, dkv_id id) {
    int to_last = dkv_id_cmp(id, s->last_id);
    if (!s->n_added || !to_last || (to_last < 0 && !s->entries.n)) return s->n_added;
    if (to_last > 0 || has_gap(s)) return DKV_READ_UNKNOWN;
    int to_first = dkv_id_cmp(id, dkv_stream_id_at(s, 0));
    return to_first > 0 ? DKV_READ_UNKNOWN : s->n_added - s->entries.n + !to_first;
}

/* Whether the group can count on from what it has read, up to the entry `next`. */
static bool can_count(dkv_stream *s, const dkv_group *group, dkv_id next) {
    if (group->n_read == DKV_READ_UNKNOWN) return false;
    if (dkv_stream_is_as_in_7_2(s->call)) return !has_deleted_from(s, group->last_id);
    return !has_deleted_from(s, next) || !has_gap(s);
}

void dkv_group_pass(dkv_stream *s, dkv_group *group, size_t at, dkv_id id) {
    /* Entries that were trimmed before their delivery count as read. */
    bool is_first = !at && dkv_stream_is_as_in_7_2(s->call);
    if (!is_first && can_count(s, group, id)) {
        group->n_read++;
    } else if (s->n_added) {
        group->n_read = count_up_to(s, id);
    }
    group->last_id = id;
}

/* Whether none of the entries that are left has been delivered. */
static bool is_before_all(dkv_stream *s, const dkv_group *group) {
    return !s->entries.n || (dkv_id_cmp(group->last_id, dkv_stream_id_at(s, 0)) < 0 && !has_gap(s));
}

bool dkv_group_lag(dkv_stream *s, const dkv_group *group, int64_t *out) {
    uint64_t n_read = group->n_read;
    if (dkv_stream_is_as_in_7_2(s->call) && is_before_all(s, group)) {
        n_read = s->n_added - s->entries.n;
    } else if (!s->n_added || !can_count(s, group, group->last_id)) {
        n_read = count_up_to(s, group->last_id);
    }
    *out = (int64_t)(s->n_added - n_read);
    return n_read != DKV_READ_UNKNOWN;
}

/* ---- consumers ---- */

dkv_span dkv_consumers(dkv_stream *s, dkv_slice group) {
    text start;
    return span_of(s, begin_in(&start, CONSUMER, group));
}

dkv_consumer dkv_consumer_at(dkv_stream *s, dkv_slice group, size_t at) {
    dkv_item row = dkv_sequence_at(s->call, &s->rows, at);
    dkv_consumer consumer = {0};
    if (row.value.len != 8) {
        dkv_fail_invalid(s->call);
    } else if (has_name_after(s, row.name, 3 + group.len, &consumer.name)) {
        consumer.seen_ms = dkv_le64(row.value.data);
    }
    return consumer;
}

static bool find_consumer(dkv_stream *s, dkv_slice group, dkv_slice name, dkv_consumer *out) {
    text row;
    size_t at;
    if (!find(s, add(begin_in(&row, CONSUMER, group), name), &at)) return false;
    *out = dkv_consumer_at(s, group, at);
    return true;
}

bool dkv_consumer_exists(dkv_stream *s, dkv_slice group, dkv_slice name) {
    return find_consumer(s, group, name, &(dkv_consumer){0});
}

uint64_t dkv_consumer_active_ms(dkv_stream *s, dkv_slice group, dkv_consumer consumer) {
    text row;
    size_t at;
    if (!find(s, activity_name(&row, group, consumer.name), &at)) return consumer.seen_ms;
    dkv_slice value = dkv_sequence_at(s->call, &s->rows, at).value;
    if (value.len == 8) return dkv_le64(value.data);
    dkv_fail_invalid(s->call);
    return 0;
}

bool dkv_consumer_is_due(dkv_stream *s, dkv_slice group, dkv_slice name) {
    dkv_consumer found;
    if (!dkv_stream_is_as_in_7_2(s->call)) return false;
    return !find_consumer(s, group, name, &found) ||
           s->call->context->now_ms >= found.seen_ms + SEEN_LAG_MS;
}

static void note_time(dkv_stream *s, dkv_slice name, uint64_t ms) {
    uint8_t value[8];
    dkv_put_le64(value, ms);
    dkv_stream_note(s, name, &(dkv_slice){value, sizeof value});
}

void dkv_consumer_touch(dkv_stream *s, dkv_slice group, dkv_slice name, bool is_active) {
    text row;
    dkv_consumer found;
    if (s->call->context->notifications && !dkv_consumer_exists(s, group, name))
        dkv_notify(s->call, DKV_NOTIFY_XGROUP_CREATECONSUMER);
    note_time(s, add(begin_in(&row, CONSUMER, group), name), s->call->context->now_ms);
    dkv_slice activity = activity_name(&row, group, name);
    if (is_active || !dkv_stream_is_as_in_7_2(s->call)) {
        dkv_stream_note(s, activity, NULL);
    } else if (find_consumer(s, group, name, &found)) {
        note_time(s, activity, dkv_consumer_active_ms(s, group, found));
    } else {
        note_time(s, activity, DKV_NEVER_ACTIVE);
    }
}

/* The id at the end of a row's name. */
static dkv_id id_of(dkv_stream *s, dkv_item row) {
    if (row.name.len > DKV_ID_BYTES)
        return dkv_id_read(row.name.data + row.name.len - DKV_ID_BYTES);
    dkv_fail_invalid(s->call);
    return DKV_ID_ZERO;
}

size_t dkv_consumer_remove(dkv_stream *s, dkv_slice group, dkv_slice name) {
    text row;
    dkv_span owned = dkv_pendings_of(s, group, &name).span;
    for (size_t i = 0; i < owned.n && !s->call->has_failed; i++) {
        dkv_id id = id_of(s, dkv_sequence_at(s->call, &s->rows, owned.at + i));
        dkv_stream_note(s, pending_name(&row, group, NULL, id), NULL);
    }
    dkv_stream_note(s, add(begin_in(&row, CONSUMER, group), name), NULL);
    dkv_stream_note(s, activity_name(&row, group, name), NULL);
    dkv_sequence_remove(s->call, &s->rows, owned.at, owned.n);
    return owned.n;
}

/* ---- pending entries ---- */

dkv_pendings dkv_pendings_between(dkv_stream *s, dkv_slice group, const dkv_slice *consumer,
                                  dkv_id first, dkv_id last) {
    text row;
    size_t from, to;
    find(s, pending_name(&row, group, consumer, first), &from);
    if (find(s, pending_name(&row, group, consumer, last), &to)) to++;
    return (dkv_pendings){span_between(s, from, to), group, consumer};
}

static dkv_pending pending_of(dkv_stream *s, dkv_item row) {
    dkv_pending pending = {.id = id_of(s, row)};
    if (!has_name_after(s, row.value, PENDING_HEAD, &pending.consumer)) return pending;
    pending.delivered_ms = dkv_le64(row.value.data);
    pending.n_deliveries = dkv_le64(row.value.data + 8);
    return pending;
}

bool dkv_pending_find(dkv_stream *s, dkv_slice group, dkv_id id, dkv_pending *out) {
    text row;
    size_t at;
    if (!find(s, pending_name(&row, group, NULL, id), &at)) return false;
    *out = pending_of(s, dkv_sequence_at(s->call, &s->rows, at));
    return !s->call->has_failed;
}

dkv_pending dkv_pending_at(dkv_stream *s, const dkv_pendings *list, size_t i) {
    dkv_item row = dkv_sequence_at(s->call, &s->rows, list->span.at + i);
    if (!list->consumer) return pending_of(s, row);
    dkv_pending pending = {.id = id_of(s, row)};
    if (!dkv_pending_find(s, list->group, pending.id, &pending)) dkv_fail_invalid(s->call);
    return pending;
}

void dkv_pending_put(dkv_stream *s, dkv_slice group, const dkv_pending *former,
                     const dkv_pending *pending) {
    text row, value;
    value.len = 0;
    add_number(&value, pending->delivered_ms);
    add_number(&value, pending->n_deliveries);
    dkv_slice bytes = add(&value, pending->consumer);
    dkv_stream_note(s, pending_name(&row, group, NULL, pending->id), &bytes);
    if (former && dkv_slice_eq(former->consumer, pending->consumer)) return;
    if (former) dkv_stream_note(s, pending_name(&row, group, &former->consumer, former->id), NULL);
    dkv_stream_note(s, pending_name(&row, group, &pending->consumer, pending->id), &(dkv_slice){0});
}

void dkv_pending_remove(dkv_stream *s, dkv_slice group, const dkv_pending *pending) {
    text row;
    dkv_stream_note(s, pending_name(&row, group, NULL, pending->id), NULL);
    dkv_stream_note(s, pending_name(&row, group, &pending->consumer, pending->id), NULL);
}

/* ---- rows from a client ---- */

static const dkv_item *look_up(const dkv_item *rows, size_t n, dkv_slice name) {
    return bsearch(&(dkv_item){.name = name}, rows, n, sizeof *rows, dkv_item_order);
}

static dkv_slice after(dkv_slice bytes, size_t len) {
    return (dkv_slice){bytes.data + len, bytes.len - len};
}

static bool take_counted(dkv_slice *rest, dkv_slice *name) {
    if (rest->len < 2) return false;
    *name = (dkv_slice){rest->data + 2, dkv_le16(rest->data)};
    if (name->len > DKV_STREAM_NAME_MAX || name->len > rest->len - 2) return false;
    *rest = after(*rest, 2 + name->len);
    return true;
}

/* From the value of a 'p'. */
static bool read_owner(dkv_slice value, dkv_slice *consumer) {
    if (value.len < PENDING_HEAD) return false;
    *consumer = after(value, PENDING_HEAD);
    return consumer->len <= DKV_STREAM_NAME_MAX;
}

bool dkv_stream_row_is_valid(const dkv_item *rows, size_t n, size_t at) {
    text other;
    dkv_slice value = rows[at].value, group, consumer, owner;
    if (!rows[at].name.len) return false;
    uint8_t kind = rows[at].name.data[0];
    dkv_slice rest = after(rows[at].name, 1);
    if (kind == GROUP) return rest.len <= DKV_STREAM_NAME_MAX && value.len == GROUP_BYTES;
    if (!take_counted(&rest, &group) || !look_up(rows, n, add(begin(&other, GROUP), group)))
        return false;
    if (kind == CONSUMER) return rest.len <= DKV_STREAM_NAME_MAX && value.len == 8;
    if (kind == PENDING) {
        return rest.len == DKV_ID_BYTES && read_owner(value, &owner) &&
               look_up(rows, n, pending_name(&other, group, &owner, dkv_id_read(rest.data)));
    }
    if (kind != OWNED || !take_counted(&rest, &consumer) ||
        !look_up(rows, n, add(begin_in(&other, CONSUMER, group), consumer)))
        return false;
    if (!rest.len) return value.len == 8;
    if (rest.len != DKV_ID_BYTES || value.len) return false;
    const dkv_item *pending =
        look_up(rows, n, pending_name(&other, group, NULL, dkv_id_read(rest.data)));
    return pending && read_owner(pending->value, &owner) && dkv_slice_eq(owner, consumer);
}

/* The part of value/fields.h that reads. */
#include "value/fields.h"

#include <stdlib.h>

#include "base/plant.h"
#include "value/paths.h"

#define PREFIX_BYTES 9u /* of a row's name, before that of the field */
#define SHORT_ROW_BYTES 256u

/* ---- rows ---- */

static dkv_slice write_name(uint8_t *to, dkv_field_row kind, dkv_slice name, uint64_t end_ms) {
    uint64_t number = kind == DKV_ROW_BY_END
                          ? end_ms
                          : dkv_sort_key_of(DKV_ORDER_HASH, &(dkv_item){.name = name}).number;
    to[0] = (uint8_t)kind;
    for (size_t i = PREFIX_BYTES - 1; i; i--, number >>= 8) to[i] = (uint8_t)number;
    if (name.len) memcpy(to + PREFIX_BYTES, name.data, name.len);
    return (dkv_slice){to, PREFIX_BYTES + name.len};
}

dkv_item dkv_fields_row(dkv_call *call, dkv_field_row kind, dkv_slice name, uint64_t end_ms) {
    uint8_t *room = dkv_call_room(call, DKV_FIELD_END_BYTES + PREFIX_BYTES + name.len, 1);
    if (!room) return (dkv_item){0};
    dkv_put_le64(room, end_ms);
    return (dkv_item){.name = write_name(room + DKV_FIELD_END_BYTES, kind, name, end_ms),
                      .value = {room, kind == DKV_ROW_BY_NAME ? DKV_FIELD_END_BYTES : 0}};
}

uint64_t dkv_fields_end_of(dkv_call *call, dkv_sequence *rows, dkv_slice name) {
    if (!rows->n) return 0;
    uint8_t room[SHORT_ROW_BYTES];
    dkv_item row = PREFIX_BYTES + name.len <= sizeof room
                       ? (dkv_item){.name = write_name(room, DKV_ROW_BY_NAME, name, 0)}
                       : dkv_fields_row(call, DKV_ROW_BY_NAME, name, 0);
    size_t at;
    if (!dkv_sequence_find(call, rows, row, &at)) return 0;
    return dkv_fields_end_in_row(call, rows, at, name);
}

uint64_t dkv_fields_end_in_row(dkv_call *call, dkv_sequence *rows, size_t at, dkv_slice name) {
    dkv_item row = dkv_sequence_at(call, rows, at);
    if (row.name.len < PREFIX_BYTES || row.value.len != DKV_FIELD_END_BYTES) {
        dkv_fail_invalid(call);
        return 0;
    }
    dkv_slice field = {row.name.data + PREFIX_BYTES, row.name.len - PREFIX_BYTES};
    return dkv_slice_eq(field, name) ? dkv_end_ms(dkv_le64(row.value.data)) : 0;
}

size_t dkv_fields_rows_below(dkv_call *call, dkv_sequence *rows, dkv_slice separator) {
    uint8_t room[SHORT_ROW_BYTES];
    size_t len = 1 + separator.len, at;
    uint8_t *name = len <= sizeof room ? room : dkv_call_room(call, len, 1);
    if (!name) return 0;
    name[0] = DKV_ROW_BY_NAME;
    if (separator.len) memcpy(name + 1, separator.data, separator.len);
    dkv_sequence_find(call, rows, (dkv_item){.name = {name, len}}, &at);
    return at;
}

uint64_t dkv_fields_end_at(dkv_call *call, dkv_sequence *rows, size_t rank, dkv_slice *name) {
    dkv_slice row = dkv_sequence_at(call, rows, rows->n / 2 + rank).name;
    if (row.len < PREFIX_BYTES || row.data[0] != DKV_ROW_BY_END) {
        dkv_fail_invalid(call);
        return 0;
    }
    uint64_t end_ms = 0;
    for (size_t i = 1; i < PREFIX_BYTES; i++) end_ms = end_ms << 8 | row.data[i];
    if (name) *name = (dkv_slice){row.data + PREFIX_BYTES, row.len - PREFIX_BYTES};
    return dkv_end_ms(end_ms);
}

/* ---- opening ---- */

/* Rules 4 and 5. */
static uint64_t judging_ms(const dkv_context *context, dkv_field_ends ends) {
    const dkv_field_clock *clock = context->field_clock;
    uint64_t now_ms = context->now_ms;
    if (clock && !DKV_PLANTED(JUDGE_FIELDS_LATE)) now_ms = dkv_sooner_ms(now_ms, clock->read_ms);
    return ends.last_ms && ends.last_ms <= now_ms ? ends.last_ms - 1 : now_ms;
}

static size_t count_expired(dkv_call *call, dkv_sequence *rows, uint64_t now_ms) {
    uint8_t room[PREFIX_BYTES];
    dkv_item limit = {.name = write_name(room, DKV_ROW_BY_END, (dkv_slice){0}, now_ms + 1)};
    size_t at;
    dkv_sequence_find(call, rows, limit, &at);
    if (at < rows->n / 2) dkv_fail_invalid(call);
    return call->has_failed ? 0 : at - rows->n / 2;
}

static void tell_clock(dkv_call *call, dkv_sequence *rows, size_t n_expired, uint64_t first_ms) {
    dkv_field_clock *clock = call->context->field_clock;
    if (!clock) return;
    uint64_t next_ms = first_ms;
    if (n_expired) {
        uint64_t passed_ms = dkv_fields_end_at(call, rows, n_expired - 1, NULL);
        if (passed_ms > clock->passed_ms) clock->passed_ms = passed_ms;
        next_ms = n_expired < rows->n / 2 ? dkv_fields_end_at(call, rows, n_expired, NULL) : 0;
    }
    clock->is_used = true;
    if (!DKV_PLANTED(OUTLIVE_FIELD)) clock->next_ms = dkv_sooner_ms(clock->next_ms, next_ms);
}

bool dkv_fields_open(dkv_call *call) {
    const dkv_shape shapes[] = {{DKV_TYPE_HASH, DKV_ORDER_HASH, false}, dkv_field_rows_shape};
    dkv_sequence *tree = dkv_call_room(call, 2, sizeof *tree);
    dkv_field_ends ends = {0};
    if (!tree || !dkv_root_open(call, DKV_TYPE_HASH, shapes, 2, tree, &(dkv_slice){0}))
        return false;
    dkv_sequence *rows = &tree[1];
    if (!rows->n || rows->n % 2 || rows->n / 2 > tree->n) return dkv_fail_invalid(call);
    dkv_field_ends_read(call->value->type, call->value->bytes, &ends);
    uint64_t now_ms = judging_ms(call->context, ends);
    size_t n_expired = ends.first_ms <= now_ms ? count_expired(call, rows, now_ms) : 0;
    if (n_expired >= tree->n) dkv_fail_invalid(call);
    tell_clock(call, rows, n_expired, ends.first_ms);
    if (call->has_failed) return false;
    call->tree = tree;
    call->items.n = (uint32_t)tree->n;
    call->fields = (dkv_opened_fields){.have_ends = true, .n_expired = n_expired, .now_ms = now_ms};
    return true;
}

/* ---- hiding ---- */

void dkv_fields_want_all(dkv_call *call) {
    if (call->fields.n_expired) dkv_sequence_want(call, &call->tree[1], 0, call->tree[1].n / 2);
}

size_t dkv_fields_keep_living(dkv_call *call, dkv_item *items, size_t n) {
    if (!call->fields.n_expired) return n;
    size_t kept = 0;
    for (size_t i = 0; i < n && dkv_path_is_open(call); i++) {
        if (!dkv_fields_hide(call, items[i].name)) items[kept++] = items[i];
    }
    return kept;
}

/* Reads only the rows of the expired fields, which are adjacent. */
bool dkv_fields_drop_expired(dkv_call *call, dkv_item *items) {
    size_t n = dkv_call_count(call), n_expired = call->fields.n_expired;
    if (!n_expired) return true;
    dkv_sequence *rows = &call->tree[1];
    bool *is_expired = dkv_call_room(call, n, sizeof *is_expired);
    if (!is_expired || !dkv_sequence_want(call, rows, rows->n / 2, n_expired)) return false;
    for (size_t rank = 0; rank < n_expired && !call->has_failed; rank++) {
        dkv_item expired = {0};
        dkv_fields_end_at(call, rows, rank, &expired.name);
        const dkv_item *found = bsearch(&expired, items, n, sizeof *items, dkv_item_order);
        if (found) is_expired[found - items] = true;
        call->work += DKV_WORK_SORT;
    }
    for (size_t i = 0, kept = 0; i < n; i++) {
        if (!is_expired[i]) items[kept++] = items[i];
    }
    return !call->has_failed;
}

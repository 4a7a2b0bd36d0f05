/* The part of value/fields.h that changes a hash. */
#include "base/plant.h"
#include "value/collection.h"
#include "value/fields.h"
#include "value/notify.h"
#include "value/paths.h"
#include "value/tree.h"

/* Rule 2 may use these parts of a request's limit for pages, so that it does not fail the request.
 * The first is for the leaves that one command empties, and the second for all commands. */
#define PURGE_COMMAND_PART 16u
#define PURGE_REQUEST_PART 4u

dkv_fields dkv_fields_look_up(dkv_call *call, size_t from, size_t step) {
    dkv_fields fields = {0};
    const dkv_named *names = dkv_collection_look_up(call, from, step, &fields.n_named);
    if (!names || !(fields.all = dkv_call_room(call, fields.n_named, sizeof(dkv_field))) ||
        !(fields.named = dkv_call_room(call, fields.n_named, sizeof(dkv_field *)))) {
        return (dkv_fields){0};
    }
    for (const dkv_named *named = names; named < names + fields.n_named; named++) {
        dkv_field *field = fields.named[(named->arg - from) / step] = &fields.all[fields.n];
        if (!named->is_last) continue;
        *field = (dkv_field){.name = named->name, .is_present = named->is_present, .at = named->at};
        if (field->is_present && call->fields.have_ends)
            field->end_ms = dkv_fields_end_of(call, &call->tree[1], field->name);
        fields.n++;
    }
    return call->has_failed ? (dkv_fields){0} : fields;
}

/* ---- the sequences ---- */

/* Each of these two returns the end of the splices. */
static dkv_splice *note_rows(dkv_call *call, dkv_sequence *rows, dkv_slice name, uint64_t end_ms,
                             bool removes, dkv_splice *to) {
    for (dkv_field_row kind = DKV_ROW_BY_NAME; end_ms && kind <= DKV_ROW_BY_END; kind++, to++) {
        *to = (dkv_splice){.removes = removes, .item = dkv_fields_row(call, kind, name, end_ms)};
        if (!dkv_sequence_find(call, rows, to->item, &to->at) && removes) dkv_fail_invalid(call);
    }
    return to;
}

static dkv_splice *note_item(dkv_call *call, dkv_sequence *items, const dkv_field *field,
                             dkv_splice *to) {
    dkv_item item = {.name = field->name, .value = field->value};
    size_t at;
    bool is_stored = dkv_sequence_find(call, items, item, &at);
    if (field->is_present && !field->has_new_value) {
        if (!is_stored) dkv_fail(call, "ERR a field has an expiry time, but no value");
        return to;
    }
    if (field->is_present) *to++ = (dkv_splice){.at = at, .item = item};
    if (is_stored) *to++ = (dkv_splice){.at = at, .removes = 1};
    return to;
}

void dkv_fields_splice(dkv_call *call, dkv_sequence tree[2], const dkv_field *fields, size_t n) {
    if (n > dkv_call_limits(call)->edits) dkv_fail_too_much(call);
    dkv_splice *items = call->has_failed ? NULL : dkv_call_room(call, n, 6 * sizeof *items);
    if (!items) return;
    dkv_splice *rows = items + 2 * n, *next_item = items, *next_row = rows;
    for (const dkv_field *field = fields; field < fields + n && dkv_path_is_open(call); field++) {
        if (!field->has_changed) continue;
        call->work += DKV_WORK_EDIT;
        if (field->end_ms && field->name.len > DKV_FIELD_NAME_MAX)
            dkv_fail_limit(call, "ERR a field can expire only if its name has at most 64 KiB");
        next_item = note_item(call, &tree[0], field, next_item);
        uint64_t former_ms = dkv_fields_end_of(call, &tree[1], field->name);
        if (former_ms == field->end_ms) continue;
        next_row = note_rows(call, &tree[1], field->name, field->end_ms, false, next_row);
        next_row = note_rows(call, &tree[1], field->name, former_ms, true, next_row);
    }
    dkv_sequence_splice(call, &tree[0], items, (size_t)(next_item - items));
    dkv_sequence_splice(call, &tree[1], rows, (size_t)(next_row - rows));
}

/* Rule 2. */
static void purge(dkv_call *call, dkv_sequence tree[2]) {
    const dkv_limits *limits = dkv_call_limits(call);
    size_t most = DKV_FIELDS_PURGED + call->n, n = 0;
    if (most > call->fields.n_expired) most = call->fields.n_expired;
    if (most > limits->edits) most = limits->edits;
    if (!most || DKV_PLANTED(KEEP_EXPIRED_FIELDS)) return;
    if (dkv_pages_read_bytes(call->context->pages) > limits->pages_bytes / PURGE_REQUEST_PART)
        return;
    dkv_field *expired = dkv_call_room(call, most, sizeof *expired);
    for (uint64_t bytes = 0;
         expired && n < most && bytes <= limits->pages_bytes / PURGE_COMMAND_PART; n++) {
        expired[n].has_changed = true;
        if (dkv_fields_end_at(call, &tree[1], n, &expired[n].name))
            bytes += dkv_sequence_leaf_bytes(call, &tree[0], (dkv_item){.name = expired[n].name});
    }
    dkv_fields_splice(call, tree, expired, n);
    dkv_notify(call, DKV_NOTIFY_HEXPIRED);
    call->has_notified = false; /* that of the command's row follows */
}

/* ---- storing ---- */

/* Rule 3. An own end that stays in the record is left alone, so that it keeps any countdown. */
static void settle_end(dkv_call *call, dkv_field_ends before, dkv_field_ends after) {
    uint64_t end_ms = call->value->expires_ms;
    if (before.ends_record) {
        dkv_call_set_end(call, DKV_PLANTED(KEEP_FIELD_END) ? end_ms : before.own_ms, 0);
    } else if (after.last_ms && (!end_ms || after.last_ms < end_ms)) {
        dkv_call_set_end(call, end_ms ? end_ms + dkv_call_doubt_ms(call) : 0, 0);
    }
}

void dkv_fields_store(dkv_call *call, dkv_sequence tree[2]) {
    dkv_sequence *rows = &tree[1];
    dkv_field_ends before = {0}, after = {0};
    if (call->has_failed) return;
    dkv_field_ends_read(call->value->type, call->value->bytes, &before);
    if (rows->n) after.first_ms = dkv_fields_end_at(call, rows, 0, NULL);
    if (rows->n && (rows->n / 2 == tree->n || DKV_PLANTED(END_LASTING_FIELDS)))
        after.last_ms = dkv_fields_end_at(call, rows, rows->n / 2 - 1, NULL);
    dkv_field_clock *clock = call->context->field_clock;
    if (clock) clock->is_used = true;
    if (!tree->n || (after.last_ms && after.last_ms <= call->context->now_ms)) {
        dkv_call_delete(call);
        return;
    }
    if (rows->n) {
        uint8_t head[DKV_FIELD_ENDS_BYTES];
        dkv_field_ends_write(head, after);
        dkv_root_store(call, DKV_TYPE_HASH, tree, 2, (dkv_slice){head, sizeof head});
    } else {
        dkv_tree_store(call, tree);
    }
    settle_end(call, before, after);
}

/* The sequences of the opened hash, which may be flat or absent. */
static void make_tree(dkv_call *call, dkv_sequence tree[2]) {
    if (call->fields.have_ends) {
        tree[1] = call->tree[1];
    } else {
        dkv_sequence_empty(call, dkv_field_rows_shape, &tree[1]);
    }
    if (call->tree) {
        tree[0] = call->tree[0];
    } else {
        dkv_tree_make(call, &call->items, tree);
    }
}

/* For a hash in which no field has or gets an end. */
static void apply_as_edits(dkv_call *call, dkv_fields fields) {
    for (const dkv_field *field = fields.all; field < fields.all + fields.n; field++) {
        if (!field->has_changed) continue;
        size_t at;
        bool is_stored = dkv_call_find(call, field->name, &at);
        if (field->is_present)
            dkv_items_edit_insert(call, at, (dkv_item){.name = field->name, .value = field->value});
        dkv_items_edit_remove(call, at, is_stored);
    }
    dkv_items_edit_apply(call);
}

void dkv_fields_apply(dkv_call *call, dkv_fields fields) {
    bool has_changes = false;
    uint64_t first_ms = 0;
    for (size_t i = 0; i < fields.n; i++) {
        has_changes |= fields.all[i].has_changed;
        first_ms = dkv_sooner_ms(first_ms, fields.all[i].end_ms);
    }
    if (!has_changes || call->has_failed) return;
    if (!first_ms && !call->fields.have_ends) {
        apply_as_edits(call, fields);
        return;
    }
    if (!dkv_call_needs(call, DKV_FEATURE_FIELD_ENDS, "a field that expires")) return;
    dkv_field_clock *clock = call->context->field_clock;
    if (clock) clock->next_ms = dkv_sooner_ms(clock->next_ms, first_ms);
    dkv_sequence tree[2] = {0};
    make_tree(call, tree);
    purge(call, tree);
    dkv_fields_splice(call, tree, fields.all, fields.n);
    dkv_fields_store(call, tree);
}

/* DKV.PURGE key: rule 2 without another change. Answers how many fields it has removed. */
void dkv_run_purge(dkv_call *call) {
    dkv_sequence tree[2] = {0};
    size_t removed = 0;
    if (!dkv_call_open(call)) return;
    if (call->fields.n_expired) {
        make_tree(call, tree);
        size_t before = tree->n;
        purge(call, tree);
        removed = before - tree->n;
    }
    dkv_say_size(call, removed);
    if (!removed) return;
    dkv_fields_store(call, tree);
    if (!call->value->is_present) dkv_notify(call, DKV_NOTIFY_DEL);
}

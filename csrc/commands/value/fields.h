/* Hashes with fields that expire.
 *
 * Such a hash is always a root, with a head (model/field_ends.h) and two sequences. The first one
 * is that of any large hash, so the first HEXPIRE rewrites no field. The second has two *rows* for
 * each field with an end. Numbers in the name of a row are big-endian:
 *
 *     name of the row                        its value
 *     0, hash of the field's name 8, name    the end 8, little-endian
 *     1, the end 8, name                     nothing
 *
 * So the first half of the rows has the order of the fields, and the second that of their ends.
 * When its last row goes, the hash is an ordinary one again.
 *
 * Rules:
 * 1. Reads hide expired fields, and never write. They still count in dkv_call_count, and have
 *    places. Before the first end, a read needs no row. If most fields have expired, it searches
 *    for the others (value/living.h).
 * 2. Each change also removes the fields that have expired first, and notifies `hexpired`. Its
 *    share is bounded, but exceeds what it can add. For idle hashes, see cleanup/expirer.h.
 * 3. If all fields have ends, the record gets the latest, unless the key's own end is earlier. So
 *    the key vanishes with its last field, and stores, listings and the horizon need no rule of
 *    their own. The head then keeps the key's own end, for TTL and for later changes.
 * 4. The caller has judged the record's end. If it finds the key alive, so is the last field.
 * 5. Fields expire by the same clock as keys (replica/expiry.h): a request waits for it, and fails
 *    if it is a guess. A read judges by the time when it began, since the field may have been
 *    renewed afterwards. For the same reason, a round must get votes if a field has expired since
 *    it asked for promises. A transaction has its check.
 * 6. Fields get no countdowns. Between two clocks that differ they end late, but never early. */
#ifndef DKV_VALUE_FIELDS_H
#define DKV_VALUE_FIELDS_H

#include "value/sequence.h"

#define DKV_FIELD_END_BYTES 8u
#define DKV_FIELD_NAME_MAX 65536u /* with an end: a root must hold several rows as separators */
#define DKV_FIELDS_PURGED 128u    /* rule 2: by one command, plus one for each of its arguments */

static const dkv_shape dkv_field_rows_shape = {DKV_TYPE_HASH, DKV_ORDER_NAME, true};

static inline bool dkv_value_has_field_ends(const dkv_value *value) {
    return value->is_present && dkv_has_field_ends(value->type, value->bytes);
}

/* ---- reading (fields.c) ---- */

/* Like dkv_tree_open, for a value with field ends. Also sets call->fields. */
bool dkv_fields_open(dkv_call *call);

/* The end of the stored field with this name; 0: it has none. */
uint64_t dkv_fields_end_of(dkv_call *call, dkv_sequence *rows, dkv_slice name);

/* Whether an item of the opened collection is an expired field. */
static inline bool dkv_fields_hide(dkv_call *call, dkv_slice name) {
    uint64_t end_ms = call->fields.n_expired ? dkv_fields_end_of(call, &call->tree[1], name) : 0;
    return end_ms && end_ms <= call->fields.now_ms;
}

/* Says that the command will ask that for all items. */
void dkv_fields_want_all(dkv_call *call);

/* Removes the expired fields from these items, and returns how many remain. */
size_t dkv_fields_keep_living(dkv_call *call, dkv_item *items, size_t n);

/* The same, but faster, for all items in the order of their names. */
bool dkv_fields_drop_expired(dkv_call *call, dkv_item *items);

/* ---- rows (fields.c) ---- */

typedef enum dkv_field_row { DKV_ROW_BY_NAME, DKV_ROW_BY_END } dkv_field_row;

/* One of the two rows of a field. It lasts until the command ends. */
dkv_item dkv_fields_row(dkv_call *call, dkv_field_row kind, dkv_slice name, uint64_t end_ms);

/* The end in the row by name at this place; 0 if that row is another field's. */
uint64_t dkv_fields_end_in_row(dkv_call *call, dkv_sequence *rows, size_t at, dkv_slice name);

/* How many fields below this separator of the first sequence have ends; 0 if a page is lacking. */
size_t dkv_fields_rows_below(dkv_call *call, dkv_sequence *rows, dkv_slice separator);

/* The end with this rank, counted from the earliest. Sets the name of its field, unless NULL. */
uint64_t dkv_fields_end_at(dkv_call *call, dkv_sequence *rows, size_t rank, dkv_slice *name);

/* ---- changing (field_changes.c) ---- */

/* A field that a command names. The command changes this struct, and then applies all of them. */
typedef struct dkv_field {
    dkv_slice name;
    bool is_present;
    uint64_t end_ms;    /* 0: never */
    bool has_new_value; /* then it is ... */
    dkv_slice value;    /* ... this one; borrows */
    bool has_changed;   /* in any way */
    size_t at;          /* its place before the command, if it was present */
} dkv_field;

typedef struct dkv_fields {
    dkv_field *all; /* with different names */
    size_t n;
    dkv_field **named; /* in the order of the arguments, which may repeat a name */
    size_t n_named;
} dkv_fields;

/* Opens any hash, and looks up the arguments from `from` on, in steps of `step`. After a failure,
 * the result has no fields. */
dkv_fields dkv_fields_look_up(dkv_call *call, size_t from, size_t step);

/* The field keeps its end. */
static inline void dkv_field_put(dkv_field *field, dkv_slice value) {
    field->value = value;
    field->is_present = field->has_new_value = field->has_changed = true;
}

/* Returns whether it was present. */
static inline bool dkv_field_remove(dkv_field *field) {
    if (!field->is_present) return false;
    *field = (dkv_field){.name = field->name, .has_changed = true};
    return true;
}

/* Stores the changes, if there are any. Deletes the key if no field lives. */
void dkv_fields_apply(dkv_call *call, dkv_fields fields);

/* For imports: makes the changes in the two sequences, without storing them. Fails for a present
 * field that has neither a stored value nor a new one. */
void dkv_fields_splice(dkv_call *call, dkv_sequence tree[2], const dkv_field *fields, size_t n);

/* Makes the two sequences the value of the key, which keeps its own end. */
void dkv_fields_store(dkv_call *call, dkv_sequence tree[2]);

#endif

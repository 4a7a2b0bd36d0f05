#include "value/dump.h"

#include <assert.h>

#include "base/err.h"
#include "model/features.h"
#include "value/chunks.h"
#include "value/ends.h"
#include "value/fields.h"
#include "value/paths.h"
#include "value/stream.h"
#include "value/tree.h"

/* A part has at most so much, or one item. An import can add it in one request, even if each item
 * belongs into another leaf. */
#define PART_ITEMS 2048u
#define PART_BYTES (256u << 10)

#define HAS_PIECES "ERR " DKV_LONG_TEXT "; to export it, upgrade this client"

#define IMPORT_ID_BYTES 8u
#define IMPORT_HEAD_BYTES (IMPORT_ID_BYTES + 8) /* the id, and the number of given items */

/* A root of any type, which need not be that of the key. */
typedef struct tree {
    dkv_type type;
    size_t n;
    dkv_sequence sequences[DKV_SEQUENCES_MAX];
} tree;

static void tree_empty(dkv_call *call, dkv_type type, tree *t) {
    dkv_shape shapes[DKV_SEQUENCES_MAX];
    call->items.type = t->type = type;
    t->n = dkv_tree_shapes(type, shapes);
    assert(t->n >= (type == DKV_TYPE_STREAM ? 2 : 1));
    for (size_t i = 0; i < t->n; i++) dkv_sequence_empty(call, shapes[i], &t->sequences[i]);
}

static void add_field_rows(dkv_call *call, tree *t) {
    dkv_sequence_empty(call, dkv_field_rows_shape, &t->sequences[1]);
    t->n = 2;
}

static bool has_field_rows(const tree *t) {
    return t->type == DKV_TYPE_HASH && t->n == 2;
}

static bool tree_open(dkv_call *call, dkv_type type, const dkv_root *root, tree *t) {
    tree_empty(call, type, t);
    if (type == DKV_TYPE_HASH && root->parts_n == 2) add_field_rows(call, t);
    if (root->parts_n != t->n) dkv_fail_invalid(call);
    for (size_t i = 0; i < t->n && !call->has_failed; i++)
        dkv_sequence_begin(call, &t->sequences[i], root->parts[i]);
    return !call->has_failed;
}

/* The sequence that the argument names, or NULL after a failure. */
static dkv_sequence *sequence_in(dkv_call *call, size_t at, tree *t) {
    if (dkv_call_has(call, at, "0")) return &t->sequences[0];
    if (dkv_call_has(call, at, "1") && (t->type == DKV_TYPE_STREAM || has_field_rows(t)))
        return &t->sequences[1];
    if (dkv_call_has(call, at, "2") && has_field_rows(t)) return &t->sequences[0];
    dkv_fail_syntax(call);
    return NULL;
}

/* ---- reading ---- */

static size_t flat_bytes(uint32_t type, dkv_slice root) {
    dkv_root read;
    if (!dkv_type_is_root(type) || dkv_type_plain(type) == DKV_TYPE_STREAM) return 0;
    if (type == DKV_TYPE_LONG_STRING) return 0;
    if (!dkv_root_read(root, &read) || read.flags || !read.parts_n) return 0;
    const dkv_root_part *part = &read.parts[0];
    uint64_t len = 4;
    if (part->front.len > 4) len += part->front.len - 4;
    if (part->back.len > 4) len += part->back.len - 4;
    dkv_slice rest = {0};
    if (part->top.len) rest = (dkv_slice){part->top.data + 1, part->top.len - 1};
    for (dkv_child child; len <= DKV_VALUE_MAX && dkv_child_next(&rest, &child);)
        len += child.bytes <= DKV_VALUE_MAX ? child.bytes : DKV_VALUE_MAX;
    return len <= DKV_VALUE_MAX ? (size_t)len : 0;
}

size_t dkv_flat_bytes(uint32_t type, dkv_slice root) {
    return dkv_has_field_ends(type, root) ? 0 : flat_bytes(type, root);
}

bool dkv_flat_can_show(uint32_t type, dkv_slice root) {
    return flat_bytes(type, root);
}

static bool write_flat(dkv_call *call, dkv_buf *out) {
    dkv_type type = dkv_type_plain(call->value->type);
    dkv_item *items = dkv_call_open_as(call, type) ? dkv_call_all(call) : NULL;
    if (items && dkv_items_encode(type, items, dkv_call_count_living(call), out))
        dkv_fail_memory(call);
    return !call->has_failed;
}

int dkv_flat_write(const dkv_record *record, dkv_pages *pages, dkv_buf *out) {
    return dkv_flat_show(record, &(dkv_field_clock){0}, pages, out);
}

int dkv_flat_show(const dkv_record *record, dkv_field_clock *clock, dkv_pages *pages,
                  dkv_buf *out) {
    dkv_context context = {.key = record->key,
                           .now_ms = clock->read_ms,
                           .field_clock = clock,
                           .database = record->database,
                           .pages = pages};
    dkv_value value = {.is_present = true, .type = record->type, .bytes = record->value};
    dkv_answers answers = {0};
    dkv_call call = {.context = &context,
                     .command = dkv_command_find(dkv_slice_of("dkv.dump")),
                     .key = record->key,
                     .database = record->database,
                     .value = &value,
                     .answers = &answers};
    size_t before = out->len;
    dkv_pages_begin_request(pages);
    bool is_done = write_flat(&call, out) && out->len - before <= DKV_VALUE_MAX;
    dkv_call_end(&call);
    dkv_buf_free(&answers.encoded);
    return is_done ? DKV_OK : call.lacks_page ? DKV_ERR_NOT_FOUND : DKV_ERR_INVALID;
}

/* Rule 9. */
static dkv_slice head_with_time(dkv_call *call, dkv_slice head) {
    uint8_t *both = dkv_fields_open(call) ? dkv_call_room(call, head.len + 8, 1) : NULL;
    if (!both) return head;
    memcpy(both, head.data, head.len);
    dkv_put_le64(both + head.len, call->fields.now_ms);
    return (dkv_slice){both, head.len + 8};
}

/* A handle is the type and the root. */
static void say_value(dkv_call *call) {
    const dkv_value *value = call->value;
    uint8_t type = (uint8_t)dkv_type_plain(value->type);
    dkv_slice bytes = value->bytes;
    dkv_buf flat = {0}, handle = {0};
    dkv_root root = {0}; /* a malformed one has a handle too, whose use fails */
    if (dkv_flat_bytes(value->type, bytes)) {
        write_flat(call, &flat);
        bytes = dkv_buf_slice(&flat);
    } else if (dkv_type_is_root(value->type) && !(dkv_root_read(bytes, &root) && root.flags)) {
        if (dkv_buf_append(&handle, (dkv_slice){&type, 1}) || dkv_buf_append(&handle, bytes))
            dkv_fail_memory(call);
        bytes = dkv_value_has_field_ends(value) ? head_with_time(call, root.head) : root.head;
    } else if (dkv_type_is_root(value->type)) {
        bytes.len = 0;
    }
    dkv_say_many(call, DKV_ANSWER_ARRAY, 3);
    dkv_say_integer(call, dkv_type_without_value(value->type));
    dkv_say_bytes(call, bytes);
    dkv_say_bytes(call, dkv_buf_slice(&handle));
    dkv_buf_free(&flat);
    dkv_buf_free(&handle);
}

/* How many of `most` items come before the first long one. Looks at no more than a part has. */
static size_t count_short(dkv_call *call, dkv_sequence *s, size_t from, size_t most) {
    if (s->bytes + 4 <= dkv_shrunk(DKV_PAGE_MAX)) return most;
    size_t at = from < s->front.n ? s->front.n : from, start;
    dkv_child leaf;
    for (uint64_t bytes = 0; at < from + most && at < s->n - s->back.n; at = start + leaf.n) {
        if (bytes > PART_BYTES) return at - from;
        if (!dkv_path_to(call, s, at, &leaf, &start)) return most;
        if (leaf.pieces) return at - from;
        bytes += leaf.bytes;
    }
    return most;
}

/* Rule 4. */
static void say_pieces(dkv_call *call, dkv_sequence *s, size_t at, uint64_t first) {
    dkv_child leaf;
    dkv_slice bytes;
    size_t start, n = 0, len = 0;
    if (count_short(call, s, at, 1) && !call->has_failed) dkv_fail(call, "ERR invalid place");
    if (call->has_failed || !dkv_path_to(call, s, at, &leaf, &start)) return;
    size_t place = dkv_say_many(call, DKV_ANSWER_ARRAY, 0);
    for (; first + n < leaf.pieces && len < DKV_VALUE_MAX && dkv_path_is_open(call); n++) {
        dkv_child piece = dkv_child_piece(&leaf, (uint32_t)(first + n));
        len += piece.bytes + 4;
        if (dkv_path_page(call, s->token, &piece, &bytes)) dkv_say_bytes(call, bytes);
    }
    dkv_say_count(call, place, n);
}

/* Rule 4 for a string in chunks. Its first piece is the head of a leaf with one item. */
static void say_chunks(dkv_call *call, dkv_sequence *chunks, uint64_t piece) {
    dkv_string s;
    if (call->n == 5) dkv_fail_limit(call, HAS_PIECES);
    if (!dkv_chunks_open(call, chunks, &s)) return;
    const size_t each = DKV_VALUE_MAX;
    bool exists = piece <= (s.len + each - 1) / each;
    dkv_say_many(call, DKV_ANSWER_ARRAY, exists);
    if (!piece) {
        uint8_t head[8] = {1};
        dkv_put_le32(head + 4, (uint32_t)s.len);
        dkv_say_bytes(call, (dkv_slice){head, sizeof head});
    } else if (exists) {
        uint64_t at = (piece - 1) * each, left = s.len - at;
        dkv_say_bytes(call, dkv_string_read(&s, at, left < each ? (size_t)left : each));
    }
}

static void say_part(dkv_call *call, dkv_sequence *s, size_t from) {
    size_t most = count_short(call, s, from, s->n - from < PART_ITEMS ? s->n - from : PART_ITEMS);
    size_t likely = 1 + (size_t)(PART_BYTES / (s->bytes / s->n + 1)), n = 0;
    if (!most) dkv_fail_limit(call, HAS_PIECES);
    dkv_item *items = most ? dkv_call_room(call, most, sizeof *items) : NULL;
    if (!items || !dkv_sequence_want(call, s, from, likely < most ? likely : most)) return;
    for (size_t bytes = 0; n < most && !call->has_failed; n++) {
        items[n] = dkv_sequence_at(call, s, from + n);
        bytes += 8 + dkv_item_bytes(s->shape.leaf, &items[n]);
        if (n && bytes > PART_BYTES) break;
    }
    dkv_buf part = {0};
    if (!call->has_failed && dkv_items_encode(s->shape.leaf, items, n, &part))
        dkv_fail_memory(call);
    call->work += n * DKV_WORK_SORT;
    dkv_say_bytes(call, dkv_buf_slice(&part));
    dkv_buf_free(&part);
}

static bool open_handle(dkv_call *call, dkv_slice handle, tree *t) {
    dkv_pages *pages = call->context->pages;
    dkv_root root;
    if (!pages || !pages->is_for_query) {
        dkv_fail(call, "ERR a handle is of no use in a transaction, or next to a write");
    } else if (!handle.len || !dkv_type_is_root(DKV_TYPE_ROOT + handle.data[0]) ||
               !dkv_root_read((dkv_slice){handle.data + 1, handle.len - 1}, &root)) {
        dkv_fail(call, "ERR invalid handle");
    } else {
        pages->has_handle = true;
        return tree_open(call, (dkv_type)handle.data[0], &root, t);
    }
    return false;
}

void dkv_run_dump(dkv_call *call) {
    tree t;
    int64_t place, piece = 0;
    if (call->n == 2) {
        (call->value->is_present ? say_value : dkv_say_nil)(call);
    } else if (call->n != 5 && call->n != 6) {
        dkv_fail_arity(call);
    } else if (open_handle(call, call->arg[2], &t)) {
        if (has_field_rows(&t) && dkv_call_has(call, 3, "0")) {
            dkv_fail(call, "ERR this hash has fields that expire: read it with dkv 0.5 or later");
            return;
        }
        dkv_sequence *s = sequence_in(call, 3, &t);
        if (!s || !dkv_arg_at_least(call, 4, 0, "ERR invalid place", &place)) return;
        if (call->n == 6 && !dkv_arg_at_least(call, 5, 0, "ERR invalid piece", &piece)) return;
        bool has_chunks = t.type == DKV_TYPE_STRING && s->n > 1;
        if (!s->n || (uint64_t)place >= (has_chunks ? 1 : s->n)) {
            dkv_say_nil(call);
        } else if (has_chunks) {
            say_chunks(call, s, (uint64_t)piece);
        } else if (call->n == 6) {
            say_pieces(call, s, (size_t)place, (uint64_t)piece);
        } else {
            say_part(call, s, (size_t)place);
        }
    }
}

/* ---- writing ---- */

static void store_unfinished(dkv_call *call, const tree *t, uint64_t given) {
    uint8_t head[IMPORT_HEAD_BYTES];
    memcpy(head, call->arg[2].data, IMPORT_ID_BYTES);
    dkv_put_le64(head + IMPORT_ID_BYTES, given);
    if (dkv_root_store(call, t->type, t->sequences, t->n, (dkv_slice){head, sizeof head}))
        call->value->own.data[0] = DKV_ROOT_UNFINISHED; /* the flags come first */
}

static void begin(dkv_call *call) {
    int64_t type;
    tree t;
    if (!dkv_arg_integer(call, 5, &type)) return;
    bool has_ends = type == DKV_LOAD_EXPIRING_HASH;
    if (has_ends && !dkv_call_needs(call, DKV_FEATURE_FIELD_ENDS, "a field that expires")) return;
    if (has_ends) type = DKV_TYPE_HASH;
    if (type < DKV_TYPE_STRING || type > DKV_TYPE_LAST) {
        dkv_fail_syntax(call);
        return;
    }
    if (!type && !dkv_has(call->context->feature_level, DKV_FEATURE_LONG_VALUES))
        dkv_long_is_allowed(call); /* names the level */
    tree_empty(call, (dkv_type)type, &t);
    if (has_ends) add_field_rows(call, &t);
    store_unfinished(call, &t, 0);
    dkv_call_persist(call);
}

/* Opens the unfinished root of this import. Sets the number of items that it has got. */
static bool resume(dkv_call *call, tree *t, uint64_t *given) {
    const dkv_value *value = call->value;
    dkv_root root;
    if (!value->is_present || !dkv_type_is_root(value->type) ||
        !dkv_root_read(value->bytes, &root) || !root.flags || root.head.len != IMPORT_HEAD_BYTES ||
        memcmp(root.head.data, call->arg[2].data, IMPORT_ID_BYTES) != 0) {
        dkv_fail(call, "ERR another client has replaced or deleted the key during its import");
        return false;
    }
    *given = dkv_le64(root.head.data + IMPORT_ID_BYTES);
    return tree_open(call, dkv_type_plain(value->type), &root, t);
}

/* Notes that an item goes into an ordered sequence. Returns the end of the splices. */
static dkv_splice *note_put(dkv_call *call, dkv_sequence *s, dkv_item item, dkv_splice *to) {
    *to = (dkv_splice){.item = item};
    if (!dkv_sequence_find(call, s, item, &to->at)) return to + 1;
    to[1] = (dkv_splice){.at = to->at, .removes = 1};
    return to + 2;
}

/* Puts the items into the order by score, and removes those that they replace. */
static void add_scores(dkv_call *call, tree *t, const dkv_items *items, dkv_splice *splices) {
    dkv_sequence *scores = &t->sequences[0], *names = &t->sequences[1];
    dkv_splice *next = splices;
    for (size_t i = 0, at; i < items->n && dkv_path_is_open(call); i++) {
        dkv_item item = dkv_items_at(items, i);
        if (dkv_sequence_find(call, names, item, &at)) {
            *next = (dkv_splice){.removes = 1};
            if (!dkv_sequence_find(call, scores, dkv_sequence_at(call, names, at), &next++->at))
                dkv_fail_invalid(call);
        }
        *next = (dkv_splice){.item = item};
        dkv_sequence_find(call, scores, item, &next++->at);
    }
    if (!call->has_failed) dkv_sequence_splice(call, scores, splices, (size_t)(next - splices));
}

/* Rule 10. */
static void add_field_ends(dkv_call *call, tree *t, const dkv_items *items) {
    dkv_field *fields = dkv_call_room(call, items->n, sizeof *fields);
    for (size_t i = 0; fields && i < items->n; i++) {
        dkv_item item = dkv_items_at(items, i);
        uint64_t end_ms = item.value.len == DKV_FIELD_END_BYTES ? dkv_le64(item.value.data) : 0;
        if (!end_ms || end_ms > DKV_EXPIRES_MAX_MS)
            dkv_fail(call, "ERR invalid expiry time of a field");
        fields[i] =
            (dkv_field){item.name, .is_present = true, .end_ms = end_ms, .has_changed = true};
    }
    dkv_fields_splice(call, t->sequences, fields, items->n);
}

static void add_items(dkv_call *call, tree *t, dkv_sequence *s, const dkv_items *items) {
    if (t->type == DKV_TYPE_STRING) {
        if (s->n || items->n != 1) dkv_fail(call, "ERR a string has one part with one item");
        dkv_chunks_cut(call, s, dkv_items_name(items, 0));
        return;
    }
    if (has_field_rows(t) && s == &t->sequences[1]) {
        add_field_ends(call, t, items);
        return;
    }
    dkv_splice *splices = dkv_call_room(call, 2 * (size_t)items->n, sizeof *splices);
    dkv_splice *next = splices;
    if (!splices) return;
    if (t->type == DKV_TYPE_SORTED_SET) {
        add_scores(call, t, items, splices);
        s = &t->sequences[1];
    }
    for (size_t i = 0; i < items->n && dkv_path_is_open(call); i++) {
        if (s->shape.order == DKV_ORDER_NONE) {
            *next++ = (dkv_splice){.at = s->n, .item = dkv_items_at(items, i)};
        } else {
            next = note_put(call, s, dkv_items_at(items, i), next);
        }
    }
    if (!call->has_failed) dkv_sequence_splice(call, s, splices, (size_t)(next - splices));
}

#define LACKS_PART "ERR the import of this key has left out a part"

static void add(dkv_call *call, uint64_t before) {
    tree t;
    uint64_t given;
    dkv_sequence *s = resume(call, &t, &given) ? sequence_in(call, 5, &t) : NULL;
    if (!s) return;
    if (!dkv_items_are_valid(s->shape.leaf, call->arg[6])) {
        dkv_fail(call, "ERR the part is no %s", dkv_types[s->shape.leaf].noun);
        return;
    }
    dkv_items items = dkv_items_of(s->shape.leaf, call->arg[6]);
    call->work += (uint64_t)items.n * DKV_WORK_EDIT;
    if (given == before) {
        add_items(call, &t, s, &items);
        store_unfinished(call, &t, given + items.n);
    } else if (given != before + items.n) {
        dkv_fail(call, LACKS_PART);
    }
}

/* Whether the items and the head make a value. An entry above a stream's last id would be in the
 * way of XADD. */
static bool is_complete(dkv_call *call, tree *t, dkv_slice head) {
    dkv_sequence *s = &t->sequences[0];
    if (t->type == DKV_TYPE_STRING) return !head.len && dkv_chunks_len(s) > DKV_VALUE_MAX;
    if (t->type != DKV_TYPE_STREAM) return s->n && !head.len;
    if (head.len != DKV_STREAM_HEAD_BYTES) return false;
    dkv_slice last_id = {head.data, DKV_ID_BYTES};
    return !s->n || dkv_name_cmp(dkv_sequence_at(call, s, s->n - 1).name, last_id) <= 0;
}

static void end(dkv_call *call, uint64_t before) {
    tree t;
    uint64_t given;
    dkv_end key_end;
    if (!dkv_end_read(call, 6, DKV_IN_MS | DKV_ABSOLUTE, 0, &key_end) ||
        !dkv_end_fits(call, key_end) || !resume(call, &t, &given)) {
        return;
    }
    if (given != before) dkv_fail(call, LACKS_PART);
    if (!is_complete(call, &t, call->arg[5]))
        dkv_fail(call, "ERR the parts and the head make no %s", dkv_types[t.type].noun);
    if (has_field_rows(&t)) {
        dkv_fields_store(call, t.sequences);
    } else {
        dkv_root_store(call, t.type, t.sequences, t.n, call->arg[5]);
    }
    if (key_end.at_ms) dkv_end_set(call, key_end);
}

void dkv_run_load(dkv_call *call) {
    int64_t given;
    if (!dkv_arg_at_least(call, 3, 0, "ERR invalid number of items", &given)) return;
    bool has_id = call->arg[2].len == IMPORT_ID_BYTES;
    dkv_say_ok(call);
    if (!dkv_tree_is_allowed(call)) {
        dkv_fail(call, "ERR this node cannot make pages");
    } else if (has_id && call->n == 6 && dkv_call_has(call, 4, "begin") && !given) {
        begin(call);
    } else if (has_id && call->n == 7 && dkv_call_has(call, 4, "add")) {
        add(call, (uint64_t)given);
    } else if (has_id && call->n == 7 && dkv_call_has(call, 4, "end")) {
        end(call, (uint64_t)given);
    } else {
        dkv_fail_syntax(call);
    }
}

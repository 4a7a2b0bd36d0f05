/* DUMP and RESTORE. Clients keep payloads, so every later release must accept this version.
 *
 *     "DKV"      3   no payload of Redis begins like this
 *     version    1
 *     type       1   a dkv_type
 *     body
 *     checksum   8   dkv_checksum of all earlier bytes, with the seed 0
 *
 * Numbers are little-endian. A *text* is its length in 4 bytes, and its bytes. A *list* is the
 * number of its items in 4 bytes, and these items. The body is:
 *
 *     string        a text
 *     list, set     a list of texts
 *     sorted set    a list of texts, each followed by its score in 8 bytes
 *     hash          a list of pairs of texts: the fields. Then another one: the names of the fields
 *                   that expire, and their ends in 8 bytes
 *     stream        the head, and two lists of pairs: the entries and the rows (value/stream.h)
 *
 * A payload is valid if:
 *
 * 1. The checksum is right, and the body has no further bytes. Anybody can compute a checksum, so
 *    it excuses none of the other rules.
 * 2. Items follow rules 3 to 5 of value/items.h. Only a stream can be without any.
 * 3. Each end belongs to a field. Entries and rows follow the rules of value/stream.h. */
#include <math.h>

#include "base/hash.h"
#include "value/edit.h"
#include "value/ends.h"
#include "value/fields.h"
#include "value/stream_rows.h"
#include "value/tree.h"

#define MAGIC "DKV"
#define MAGIC_BYTES 3u
#define VERSION 1u
#define HEAD_BYTES (MAGIC_BYTES + 2)
#define CHECKSUM_BYTES 8u
#define PAYLOAD_MAX (127u << 20) /* so that RESTORE fits into a command */

#define ADVICE "use `dkv export` and `dkv import`"
#define WRONG_PAYLOAD "ERR DUMP payload version or checksum are wrong"

typedef struct list {
    dkv_item *at;
    size_t n;
} list;

/* What a payload contains. It lasts until the command ends. */
typedef struct contents {
    dkv_type type;
    dkv_slice bytes; /* a string, or the head of a stream */
    list first, second;
} contents;

static bool has_pairs(dkv_type type) {
    return type == DKV_TYPE_HASH || type == DKV_TYPE_STREAM;
}

static list list_new(dkv_call *call, size_t n) {
    if (n > dkv_call_limits(call)->edits) dkv_fail_too_much(call);
    dkv_item *at = call->has_failed ? NULL : dkv_call_room(call, n, sizeof *at);
    return (list){at, at ? n : 0};
}

/* Counts the work for one item of a loop. */
static bool goes_on(dkv_call *call) {
    call->work += DKV_WORK_EDIT;
    return dkv_call_has_time_for(call, ADVICE);
}

/* ---- from a value to its contents ---- */

static list collect_sequence(dkv_call *call, dkv_sequence *s) {
    list all = list_new(call, s->n);
    if (all.n) dkv_sequence_want(call, s, 0, all.n);
    for (size_t i = 0; i < all.n && goes_on(call); i++) all.at[i] = dkv_sequence_at(call, s, i);
    return all;
}

static list collect_ends(dkv_call *call, list fields) {
    dkv_sequence *rows = &call->tree[1];
    list ends = {list_new(call, fields.n).at, 0};
    uint8_t *next = dkv_call_room(call, fields.n, DKV_FIELD_END_BYTES);
    if (!ends.at || !next || !dkv_sequence_want(call, rows, 0, rows->n / 2)) return ends;
    for (size_t i = 0; i < fields.n && goes_on(call); i++, next += DKV_FIELD_END_BYTES) {
        dkv_item end = {.name = fields.at[i].name, .value = {next, DKV_FIELD_END_BYTES}};
        dkv_put_le64(next, dkv_fields_end_of(call, rows, end.name));
        if (dkv_le64(next)) ends.at[ends.n++] = end;
    }
    return ends;
}

static bool collect(dkv_call *call, contents *c) {
    dkv_stream stream;
    dkv_root root;
    if (c->type == DKV_TYPE_STREAM) {
        if (!dkv_stream_open(call, &stream) || !dkv_root_check(call, &root)) return false;
        c->bytes = root.head;
        c->first = collect_sequence(call, &stream.entries);
        c->second = collect_sequence(call, &stream.rows);
    } else if (!dkv_call_open_as(call, c->type)) {
        return false;
    } else if (c->type == DKV_TYPE_STRING) {
        c->bytes = call->value->bytes;
    } else if ((c->first.at = dkv_call_all(call))) {
        c->first.n = dkv_call_count_living(call);
        if (call->fields.have_ends) c->second = collect_ends(call, c->first);
    }
    return !call->has_failed;
}

/* ---- from contents to a payload ---- */

static void put(dkv_call *call, dkv_buf *to, dkv_slice bytes) {
    if (to->len + bytes.len > PAYLOAD_MAX)
        dkv_fail_limit(call, "ERR the payload would exceed 127 MiB: " ADVICE);
    if (!call->has_failed && dkv_call_reserve(call, bytes.len) && dkv_buf_append(to, bytes))
        dkv_fail_memory(call);
}

static void put_number(dkv_call *call, dkv_buf *to, uint64_t number, size_t len) {
    uint8_t bytes[8];
    dkv_put_le64(bytes, number);
    put(call, to, (dkv_slice){bytes, len});
}

static void put_text(dkv_call *call, dkv_buf *to, dkv_slice text) {
    put_number(call, to, text.len, 4);
    put(call, to, text);
}

static void put_list(dkv_call *call, dkv_buf *to, dkv_type type, list l) {
    put_number(call, to, l.n, 4);
    for (size_t i = 0; i < l.n && goes_on(call); i++) {
        uint64_t score;
        memcpy(&score, &l.at[i].score, sizeof score);
        put_text(call, to, l.at[i].name);
        if (has_pairs(type)) put_text(call, to, l.at[i].value);
        if (type == DKV_TYPE_SORTED_SET) put_number(call, to, score, DKV_SCORE_BYTES);
    }
}

void dkv_run_dump_payload(dkv_call *call) {
    contents c = {.type = dkv_type_plain(call->value->type)};
    dkv_buf payload = {0};
    call->advice = ADVICE;
    if (!call->value->is_present) {
        dkv_say_nil(call);
        return;
    }
    if (!collect(call, &c)) return;
    put(call, &payload, dkv_slice_of(MAGIC));
    put_number(call, &payload, VERSION, 1);
    put_number(call, &payload, c.type, 1);
    (c.type == DKV_TYPE_STRING ? put_text : put)(call, &payload, c.bytes);
    if (c.type != DKV_TYPE_STRING) put_list(call, &payload, c.type, c.first);
    if (has_pairs(c.type)) put_list(call, &payload, c.type, c.second);
    put_number(call, &payload, dkv_checksum(dkv_buf_slice(&payload), 0), CHECKSUM_BYTES);
    dkv_say_bytes(call, dkv_buf_slice(&payload));
    dkv_buf_free(&payload);
}

/* ---- from a payload to its contents ---- */

static bool require(dkv_call *call, bool holds) {
    if (!holds) dkv_fail(call, "ERR Bad data format");
    return holds && !call->has_failed;
}

/* Empty after a failure. */
static dkv_slice take(dkv_call *call, dkv_slice *rest, size_t len) {
    dkv_slice taken = {rest->data, require(call, len <= rest->len) ? len : 0};
    *rest = (dkv_slice){rest->data + taken.len, rest->len - taken.len};
    return taken;
}

static uint64_t take_number(dkv_call *call, dkv_slice *rest, size_t len) {
    uint8_t bytes[8] = {0};
    dkv_slice taken = take(call, rest, len);
    memcpy(bytes, taken.data, taken.len);
    return dkv_le64(bytes);
}

/* Only an entry of a stream, which has several values, can be longer than a value. */
static dkv_slice take_text(dkv_call *call, dkv_slice *rest, dkv_type type) {
    size_t len = (size_t)take_number(call, rest, 4);
    require(call, len <= DKV_LONG_MAX || type == DKV_TYPE_STREAM);
    return take(call, rest, len);
}

static list take_list(dkv_call *call, dkv_slice *rest, dkv_type type) {
    size_t n = (size_t)take_number(call, rest, 4);
    require(call, n <= rest->len / 4);
    list l = list_new(call, n);
    for (size_t i = 0; i < l.n && goes_on(call); i++) {
        dkv_item *item = &l.at[i];
        item->name = take_text(call, rest, type);
        if (has_pairs(type)) item->value = take_text(call, rest, type);
        uint64_t score = type == DKV_TYPE_SORTED_SET ? take_number(call, rest, DKV_SCORE_BYTES) : 0;
        memcpy(&item->score, &score, sizeof score);
        require(call, !isnan(item->score));
        if (i && type != DKV_TYPE_LIST) require(call, dkv_item_cmp(item - 1, item) < 0);
    }
    return l;
}

static void check_members_differ(dkv_call *call, list members) {
    list names = list_new(call, members.n);
    if (!names.at) return;
    for (size_t i = 0; i < names.n; i++) names.at[i].name = members.at[i].name;
    dkv_call_sort_items(call, names.at, names.n);
    call->work += names.n * DKV_WORK_SORT;
    for (size_t i = 1; i < names.n && goes_on(call); i++)
        require(call, !dkv_slice_eq(names.at[i - 1].name, names.at[i].name));
}

static void check_ends(dkv_call *call, list fields, list ends) {
    size_t n = 0;
    for (size_t i = 0; i < fields.n && n < ends.n && goes_on(call); i++) {
        if (!dkv_slice_eq(fields.at[i].name, ends.at[n].name)) continue;
        dkv_slice end = ends.at[n++].value;
        require(call, end.len == DKV_FIELD_END_BYTES && dkv_le64(end.data) &&
                          dkv_le64(end.data) <= DKV_EXPIRES_MAX_MS);
    }
    require(call, n == ends.n);
}

static bool is_entry(dkv_item entry, dkv_id last_id) {
    if (entry.name.len != DKV_ID_BYTES || dkv_commands_check(entry.value) != 1) return false;
    dkv_id id = dkv_id_read(entry.name.data);
    return !dkv_id_is_zero(id) && dkv_id_cmp(id, last_id) <= 0 &&
           dkv_le32(entry.value.data) % 2 == 0;
}

static void check_stream(dkv_call *call, const contents *c) {
    require(call, dkv_le64(c->bytes.data + DKV_STREAM_HEAD_BYTES - 8) >= c->first.n);
    for (size_t i = 0; i < c->first.n && goes_on(call); i++)
        require(call, is_entry(c->first.at[i], dkv_id_read(c->bytes.data)));
    for (size_t i = 0; i < c->second.n && goes_on(call); i++) {
        call->work += DKV_WORK_SORT;
        require(call, dkv_stream_row_is_valid(c->second.at, c->second.n, i));
    }
}

static bool check_frame(dkv_call *call, dkv_slice payload) {
    if (payload.len > CHECKSUM_BYTES && memcmp(payload.data, MAGIC, MAGIC_BYTES) != 0) {
        return dkv_fail(
            call, WRONG_PAYLOAD
            ": dkv restores only its own payloads; copy keys from Redis with `dkv import`");
    }
    if (payload.len < HEAD_BYTES + CHECKSUM_BYTES || payload.data[MAGIC_BYTES] != VERSION)
        return dkv_fail(call, WRONG_PAYLOAD);
    payload.len -= CHECKSUM_BYTES;
    call->work += payload.len / DKV_BYTES_PER_WORK;
    return dkv_checksum(payload, 0) == dkv_le64(payload.data + payload.len) ||
           dkv_fail(call, WRONG_PAYLOAD);
}

static bool read_payload(dkv_call *call, dkv_slice payload, contents *c) {
    if (!check_frame(call, payload) ||
        !require(call, payload.data[HEAD_BYTES - 1] <= DKV_TYPE_LAST))
        return false;
    dkv_slice rest = {payload.data + HEAD_BYTES, payload.len - HEAD_BYTES - CHECKSUM_BYTES};
    dkv_type type = (dkv_type)payload.data[HEAD_BYTES - 1];
    *c = (contents){.type = type};
    if (type == DKV_TYPE_STRING) {
        c->bytes = take_text(call, &rest, type);
        return require(call, !rest.len);
    }
    c->bytes = take(call, &rest, type == DKV_TYPE_STREAM ? DKV_STREAM_HEAD_BYTES : 0);
    c->first = take_list(call, &rest, type);
    if (has_pairs(type)) c->second = take_list(call, &rest, type);
    if (!require(call, !rest.len && (c->first.n || type == DKV_TYPE_STREAM))) return false;
    if (type == DKV_TYPE_SORTED_SET) check_members_differ(call, c->first);
    if (type == DKV_TYPE_HASH) check_ends(call, c->first, c->second);
    if (type == DKV_TYPE_STREAM) check_stream(call, c);
    return !call->has_failed;
}

/* ---- from contents to a value ---- */

static void store_stream(dkv_call *call, const contents *c) {
    dkv_shape shapes[DKV_SEQUENCES_MAX];
    dkv_sequence both[2];
    dkv_tree_shapes(DKV_TYPE_STREAM, shapes);
    for (size_t k = 0; k < 2; k++) {
        list l = k ? c->second : c->first;
        dkv_splice *splices = dkv_call_room(call, l.n, sizeof *splices);
        if (!splices) return;
        for (size_t i = 0; i < l.n; i++) splices[i].item = l.at[i];
        dkv_sequence_empty(call, shapes[k], &both[k]);
        dkv_sequence_splice(call, &both[k], splices, l.n);
    }
    dkv_root_store(call, DKV_TYPE_STREAM, both, 2, c->bytes);
}

/* Expired fields are stored too: readers hide them, and later changes remove them. */
static void store_expiring_hash(dkv_call *call, const contents *c) {
    dkv_shape shapes[DKV_SEQUENCES_MAX];
    dkv_sequence tree[2];
    dkv_field_clock *clock = call->context->field_clock;
    dkv_field *fields = dkv_call_room(call, c->first.n, sizeof *fields);
    if (!fields) return;
    for (size_t i = 0, n = 0; i < c->first.n; i++) {
        fields[i].name = c->first.at[i].name;
        dkv_field_put(&fields[i], c->first.at[i].value);
        if (n < c->second.n && dkv_slice_eq(fields[i].name, c->second.at[n].name))
            fields[i].end_ms = dkv_le64(c->second.at[n++].value.data);
        if (clock && fields[i].end_ms > call->context->now_ms)
            clock->next_ms = dkv_sooner_ms(clock->next_ms, fields[i].end_ms);
    }
    dkv_tree_shapes(DKV_TYPE_HASH, shapes);
    dkv_sequence_empty(call, shapes[0], &tree[0]);
    dkv_sequence_empty(call, dkv_field_rows_shape, &tree[1]);
    dkv_fields_splice(call, tree, fields, c->first.n);
    dkv_fields_store(call, tree);
}

static void store(dkv_call *call, const contents *c) {
    if (c->type == DKV_TYPE_STRING) {
        dkv_call_put(call, c->bytes);
    } else if (c->type == DKV_TYPE_STREAM) {
        store_stream(call, c);
    } else if (c->second.n) {
        store_expiring_hash(call, c);
    } else {
        for (size_t i = 0; i < c->first.n; i++) dkv_items_edit_insert(call, 0, c->first.at[i]);
        dkv_items_edit_store(call, c->type);
    }
    dkv_call_persist(call);
}

/* IDLETIME and FREQ exclude each other. They are checked, but have no effect. */
static void read_options(dkv_call *call, bool *replaces, unsigned *unit) {
    int64_t idle_s = -1, frequency = -1;
    for (size_t i = 4; i < call->n && !call->has_failed; i++) {
        bool has_more = i + 1 < call->n;
        if (dkv_call_has(call, i, "replace")) {
            *replaces = true;
        } else if (dkv_call_has(call, i, "absttl")) {
            *unit |= DKV_ABSOLUTE;
        } else if (dkv_call_has(call, i, "idletime") && has_more && frequency < 0) {
            if (dkv_arg_integer(call, ++i, &idle_s) && idle_s < 0)
                dkv_fail(call, "ERR Invalid IDLETIME value, must be >= 0");
        } else if (dkv_call_has(call, i, "freq") && has_more && idle_s < 0) {
            if (dkv_arg_integer(call, ++i, &frequency) && (frequency < 0 || frequency > 255))
                dkv_fail(call, "ERR Invalid FREQ value, must be >= 0 and <= 255");
        } else {
            dkv_fail_syntax(call);
        }
    }
}

/* RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency] */
void dkv_run_restore(dkv_call *call) {
    bool replaces = false;
    unsigned unit = DKV_IN_MS;
    int64_t ttl = 0;
    dkv_end end;
    contents c;
    call->advice = ADVICE;
    read_options(call, &replaces, &unit);
    if (call->value->is_present && !replaces)
        dkv_fail(call, "BUSYKEY Target key name already exists.");
    if (dkv_arg_integer(call, 2, &ttl) && ttl < 0)
        dkv_fail(call, "ERR Invalid TTL value, must be >= 0");
    if (call->has_failed || !read_payload(call, call->arg[3], &c) ||
        !dkv_end_read(call, 2, unit, 0, &end) || !dkv_end_fits(call, end))
        return;
    dkv_say_ok(call);
    if (!ttl || end.at_ms > (int64_t)call->context->now_ms) store(call, &c);
    if (ttl) dkv_end_set(call, end);
}

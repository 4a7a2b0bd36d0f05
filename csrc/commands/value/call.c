#include "value/call.h"

#include <assert.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/err.h"
#include "base/plant.h"
#include "base/text.h"
#include "model/features.h"
#include "value/keyspace.h"
#include "value/pages.h"

#define INVALID_KEY "ERR a key must have 1 to 16,384 bytes"
#define VALUE_TOO_LARGE "ERR the value would exceed the maximum allowed size of 1,048,576 bytes"

typedef struct dkv_room {
    struct dkv_room *next;
    void *taken; /* further memory that ends with it */
    max_align_t bytes[];
} dkv_room;

/* ---- the budget ---- */

bool dkv_call_spend(dkv_call *call, size_t new_bytes, size_t room_bytes) {
    dkv_budget *budget = call->context->budget;
    uint64_t work = call->work - call->spent_work + new_bytes / DKV_BYTES_PER_NEW_WORK;
    call->spent_work = call->work;
    call->room_bytes += room_bytes;
    budget->command_bytes += room_bytes;
    if (dkv_budget_spend(budget, work)) return true;
    call->lacks_page = false;
    return dkv_fail_limit(call, "ERR %s", budget->why);
}

#ifndef __wasm__ /* which lacks qsort_r, and never pauses */
typedef struct sorting {
    dkv_budget *budget;
    int (*compare)(const void *, const void *);
} sorting;

static int compare_and_pause(const void *a, const void *b, void *user) {
    const sorting *how = user;
    dkv_budget_spend(how->budget, DKV_WORK_EDIT);
    return how->compare(a, b);
}
#endif

void dkv_call_sort(dkv_call *call, void *all, size_t n, size_t bytes_each,
                   int (*compare)(const void *, const void *)) {
#ifndef __wasm__
    dkv_budget *budget = call->context->budget;
    if (budget) {
        qsort_r(all, n, bytes_each, compare_and_pause, &(sorting){budget, compare});
        return;
    }
#endif
    (void)call;
    qsort(all, n, bytes_each, compare);
}

/* ---- memory ---- */

void *dkv_call_room(dkv_call *call, size_t n, size_t bytes_each) {
    size_t len;
    bool fits = !__builtin_mul_overflow(n, bytes_each, &len) && len <= SIZE_MAX / 2;
    if (fits && !dkv_call_reserve(call, len)) return NULL;
    dkv_room *room = fits ? calloc(1, sizeof *room + len) : NULL;
    if (!room) {
        dkv_fail_memory(call);
        return NULL;
    }
    room->next = call->rooms;
    call->rooms = room;
    return room->bytes;
}

void dkv_call_end(dkv_call *call) {
    for (dkv_room *next; call->rooms; call->rooms = next) {
        next = call->rooms->next;
        free(call->rooms->taken);
        free(call->rooms);
    }
    dkv_buf_free(&call->edits);
    if (call->context->budget) call->context->budget->command_bytes -= call->room_bytes;
    if (call->context->pages)
        dkv_pages_end_command(call->context->pages, call->has_changed, call->has_failed);
}

__attribute__((format(printf, 2, 0))) static void fail(dkv_call *call, const char *format,
                                                       va_list rest) {
    if (call->has_failed) return;
    char text[320];
    vsnprintf(text, sizeof text, format, rest);
    for (char *c = text; (c = strpbrk(c, "\r\n"));) *c = ' '; /* an error is one line */
    call->has_failed = true;
    call->answers->encoded.len = call->answer_at;
    dkv_answers_add(call->answers,
                    (dkv_answer){.kind = DKV_ANSWER_ERROR, .bytes = dkv_slice_of(text)});
}

bool dkv_fail(dkv_call *call, const char *format, ...) {
    va_list rest;
    va_start(rest, format);
    fail(call, format, rest);
    va_end(rest);
    return false;
}

bool dkv_fail_limit(dkv_call *call, const char *format, ...) {
    call->answers->is_at_limit |= !call->has_failed;
    va_list rest;
    va_start(rest, format);
    fail(call, format, rest);
    va_end(rest);
    return false;
}

/* The failure that follows is one that a heavy request would not have. */
static void note_too_large(dkv_call *call) {
    call->answers->is_too_large |= !call->has_failed && dkv_is_light(call->context);
}

bool dkv_fail_syntax(dkv_call *call) {
    return dkv_fail(call, "ERR syntax error");
}

bool dkv_fail_arity(dkv_call *call) {
    return dkv_fail(call, "ERR wrong number of arguments for '%s' command", call->command->name);
}

bool dkv_fail_memory(dkv_call *call) {
    if (call->context->keyspace)
        call->answers->lacks_memory = true; /* another key may have changed */
    return dkv_fail_limit(call, "OOM the node has no memory for this command");
}

bool dkv_fail_size(dkv_call *call) {
    _Static_assert(DKV_LONG_MAX == 67108864, "the error names the limit");
    return dkv_fail_limit(
        call, "ERR the value would exceed the maximum allowed size of 67,108,864 bytes");
}

bool dkv_call_needs(dkv_call *call, dkv_feature feature, const char *option) {
    return dkv_has(call->context->feature_level, feature) ||
           dkv_fail_limit(
               call,
               "ERR %s needs feature level %d: upgrade all nodes, and run `dkv upgrade finish`",
               option, (int)feature);
}

size_t dkv_short_bytes(const dkv_context *context) {
    _Static_assert(DKV_VALUE_MAX == 1024 * DKV_LEAF_BYTES, "only tests have a lower limit");
    size_t by_leaves = 1024 * dkv_pages_leaf_bytes(context->pages);
    if (!context->weight || !dkv_has(context->feature_level, DKV_FEATURE_LONG_VALUES))
        return DKV_VALUE_MAX;
    return by_leaves < dkv_shrunk(DKV_VALUE_MAX) ? by_leaves : dkv_shrunk(DKV_VALUE_MAX);
}

bool dkv_long_is_allowed(dkv_call *call) {
    if (call->context->budget) return true;
    call->lacks_page = false;
    if (!dkv_has(call->context->feature_level, DKV_FEATURE_LONG_VALUES)) {
        return dkv_fail_limit(call, VALUE_TOO_LARGE
                              "; a longer string or item needs feature level 4: upgrade all nodes, "
                              "and run `dkv upgrade finish`");
    }
    note_too_large(call);
    return dkv_fail_limit(call, "ERR " DKV_LONG_TEXT);
}

bool dkv_fail_flat_size(dkv_call *call) {
    if (dkv_has(call->context->feature_level, DKV_FEATURE_PAGES))
        return dkv_fail_limit(call, VALUE_TOO_LARGE);
    return dkv_fail_limit(call, VALUE_TOO_LARGE
                          "; a larger collection needs feature level 3: upgrade all nodes, and run "
                          "`dkv upgrade finish`");
}

/* What to use instead. */
static const char *advice(const dkv_call *call) {
    const char *text = call->advice ? call->advice : dkv_types[call->items.type].in_parts;
    return text ? text : "work on fewer items at once";
}

bool dkv_fail_answer_size(dkv_call *call) {
    char limit[DKV_COUNT_TEXT];
    bool is_large = dkv_type_is_root(call->value->type);
    note_too_large(call);
    return dkv_fail_limit(call,
                          "ERR the answer would exceed the maximum allowed size of %s bytes%s%s",
                          dkv_count_text(dkv_call_limits(call)->answer_bytes, limit),
                          is_large ? ": " : "", is_large ? advice(call) : "");
}

bool dkv_fail_type(dkv_call *call) {
    return dkv_fail(call, "WRONGTYPE Operation against a key holding the wrong kind of value");
}

bool dkv_fail_invalid(dkv_call *call) {
    return dkv_fail_limit(call, "ERR the stored value is not valid: delete the key or replace it");
}

bool dkv_fail_item_size(dkv_call *call) {
    return dkv_fail_limit(call,
                          "ERR an item would exceed the maximum allowed size: 128 MiB for an entry "
                          "of a stream, and 256 KiB for the equal beginning of two long names");
}

bool dkv_fail_too_much(dkv_call *call) {
    note_too_large(call);
    return dkv_fail_limit(
        call,
        "ERR '%s' would handle too much of a large collection at once (the limits are "
        "16 MiB, 262,144 items and about 0.3 s); nothing was changed: %s",
        call->command->name, advice(call));
}

void dkv_call_lack_page(dkv_call *call) {
    if (call->has_failed) return;
    call->answers->encoded.len = call->answer_at;
    dkv_say_nil(call);
    call->has_failed = call->lacks_page = true;
}

bool dkv_call_has_time_for(dkv_call *call, const char *cure) {
    if (call->work - call->earlier_work <= dkv_call_limits(call)->command_work)
        return dkv_call_pause(call, 0) && !call->has_failed;
    note_too_large(call);
    return dkv_fail_limit(call, "ERR '%s' would keep the node busy for too long: %s",
                          call->command->name, cure);
}

void dkv_lack_note(dkv_lack *lack, dkv_lack_kind kind, uint8_t database, dkv_slice key) {
    assert(key.len <= sizeof lack->key);
    if (!lack || lack->kind) return;
    lack->kind = kind;
    lack->database = database;
    lack->key_len = key.len;
    if (key.len) memcpy(lack->key, key.data, key.len);
}

static bool lack_key(dkv_call *call, uint8_t database, dkv_slice key) {
    dkv_lack_note(call->context->lack, DKV_LACKS_KEY, database, key);
    return dkv_fail(call, "ERR '%s' names a second key, which needs a transaction",
                    call->command->name);
}

bool dkv_arg_at_least(dkv_call *call, size_t at, int64_t least, const char *error, int64_t *out) {
    if (dkv_slice_is_number(call->arg[at], out) && *out >= least) return true;
    dkv_fail(call, "ERR %s", error);
    return false;
}

bool dkv_arg_integer(dkv_call *call, size_t at, int64_t *out) {
    return dkv_arg_at_least(call, at, INT64_MIN, "value is not an integer or out of range", out);
}

bool dkv_arg_negatable(dkv_call *call, size_t at, int64_t *out) {
    if (!dkv_arg_integer(call, at, out)) return false;
    return *out != INT64_MIN ||
           dkv_fail(call, "ERR value is out of range, value must between %" PRId64 " and %" PRId64,
                    -INT64_MAX, INT64_MAX);
}

bool dkv_arg_keys(dkv_call *call, size_t from, size_t step) {
    while (from < call->n && dkv_call_turn(call, from)) from += step;
    return !call->has_failed;
}

void dkv_say(dkv_call *call, dkv_answer answer) {
    if (call->has_failed) return;
    size_t before = call->answers->encoded.len;
    dkv_answers_add(call->answers, answer);
    call->work += DKV_WORK_ITEM + (call->answers->encoded.len - before) / DKV_BYTES_PER_WORK;
    if (call->answers->lacks_memory) dkv_fail_memory(call);
    if (call->answers->encoded.len - call->answer_at > dkv_call_limits(call)->answer_bytes)
        dkv_fail_answer_size(call);
    dkv_call_pause(call, answer.bytes.len);
}

void dkv_say_nil(dkv_call *call) {
    dkv_say(call, (dkv_answer){.kind = DKV_ANSWER_NIL});
}

void dkv_say_ok(dkv_call *call) {
    dkv_say(call, (dkv_answer){.kind = DKV_ANSWER_STATUS, .bytes = dkv_slice_of("OK")});
}

void dkv_say_integer(dkv_call *call, int64_t number) {
    dkv_say(call, (dkv_answer){.kind = DKV_ANSWER_INTEGER, .number = number});
}

void dkv_say_size(dkv_call *call, size_t size) {
    dkv_say_integer(call, (int64_t)size);
}

void dkv_say_double(dkv_call *call, double real) {
    dkv_say(call, (dkv_answer){.kind = DKV_ANSWER_DOUBLE, .real = real});
}

void dkv_say_bytes(dkv_call *call, dkv_slice bytes) {
    dkv_say(call, (dkv_answer){.kind = DKV_ANSWER_BYTES, .bytes = bytes});
}

size_t dkv_say_many(dkv_call *call, dkv_answer_kind kind, size_t n) {
    size_t place = call->answers->encoded.len;
    dkv_say(call, (dkv_answer){.kind = kind, .n = (uint32_t)n});
    return place;
}

void dkv_say_count(dkv_call *call, size_t place, size_t n) {
    if (!call->has_failed) dkv_put_le32(call->answers->encoded.data + place + 1, (uint32_t)n);
}

const char *dkv_key_error(dkv_slice key, unsigned feature_level) {
    if (!dkv_key_is_valid(key)) return INVALID_KEY;
    if (key.len <= DKV_SHORT_KEY_MAX || dkv_has(feature_level, DKV_FEATURE_LONG_KEYS)) return NULL;
    return "ERR a key with over 1,024 bytes needs feature level 4: upgrade all nodes, and run "
           "`dkv upgrade finish`";
}

bool dkv_call_turn_to(dkv_call *call, uint8_t database, dkv_slice key) {
    const dkv_context *context = call->context;
    if (call->has_failed) return false;
    /* The node has checked the level for the keys that a request names, but not for a script's. */
    unsigned level = context->keyspace ? context->feature_level : DKV_FEATURE_LEVEL_MAX;
    const char *error = key.len <= DKV_SHORT_KEY_MAX ? NULL : dkv_key_error(key, level);
    if (error) return dkv_fail_limit(call, "%s", error);
    if (!call->only) call->only = call->value;
    if (!key.len) {
        /* A script without keys runs in its session, which checks no levels and has no pages. */
        if (context->known_level) return lack_key(call, database, key);
        dkv_value *absent = dkv_call_room(call, 1, sizeof *absent);
        if (!absent) return false;
        call->value = absent;
    } else if (context->keyspace) {
        dkv_value *value = dkv_keyspace_find(context->keyspace, database, key);
        if (!value) return lack_key(call, database, key);
        call->value = value;
    } else if (database != context->database || !dkv_slice_eq(key, context->key)) {
        return lack_key(call, database, key);
    } else {
        call->value = call->only;
    }
    if (!call->value->is_present) call->value->bytes = (dkv_slice){0};
    call->key = key;
    call->database = database;
    call->items.n = 0;
    call->tree = NULL;
    call->fields = (dkv_opened_fields){0};
    call->edits.len = 0;
    return true;
}

bool dkv_call_turn(dkv_call *call, size_t at) {
    return dkv_call_turn_to(call, call->context->database, call->arg[at]);
}

uint64_t dkv_call_token(const dkv_call *call) {
    return dkv_hash_key(call->database, call->key).token;
}

bool dkv_call_can_store(dkv_call *call, dkv_slice key) {
    return key.len || dkv_fail_limit(call, INVALID_KEY);
}

void dkv_call_changed(dkv_call *call, dkv_type type) {
    dkv_value *value = call->value;
    if (!dkv_call_can_store(call, call->key)) {
        dkv_buf_free(&value->own);
        return;
    }
    if (!value->is_present) value->expires_ms = value->ttl_ms = 0;
    value->is_present = value->has_changed = call->has_changed = call->has_written = true;
    value->type = type;
    value->bytes = dkv_buf_slice(&value->own);
    value->checked = type == DKV_TYPE_STRING ? (dkv_slice){0} : value->bytes;
}

bool dkv_call_take(dkv_call *call, dkv_type type, dkv_buf *bytes) {
    dkv_value *value = call->value;
    if (call->has_failed || !dkv_call_room(call, 0, 0)) {
        dkv_buf_free(bytes);
        return false;
    }
    call->rooms->taken = value->own.data;
    call->work += bytes->len / DKV_BYTES_PER_WORK;
    value->own = *bytes;
    dkv_call_changed(call, type);
    value->checked = (dkv_slice){0};
    return !call->has_failed;
}

/* Makes value->own a string of `len` bytes that begins with the first `kept` bytes of the value. */
static uint8_t *own_string(dkv_call *call, uint64_t len, size_t kept) {
    dkv_value *value = call->value;
    if (len > DKV_LONG_MAX) dkv_fail_size(call);
    if (call->has_failed) return NULL;
    bool is_long = len > dkv_shrunk(DKV_VALUE_MAX) || dkv_is_long(call->context, len);
    if (is_long && !dkv_long_is_allowed(call)) return NULL;
    bool is_inside = kept && dkv_buf_holds(&value->own, value->bytes);
    if (is_inside && value->bytes.data != value->own.data) { /* `own` may move */
        value->bytes.data = memmove(value->own.data, value->bytes.data, value->bytes.len);
    }
    bool is_own = value->bytes.data == value->own.data;
    size_t more = len > value->own.len ? (size_t)len - value->own.len : 1;
    if (dkv_buf_reserve(&value->own, more)) {
        dkv_fail_memory(call);
        return NULL;
    }
    if (kept && !is_own) memcpy(value->own.data, value->bytes.data, kept);
    call->work += (len - (is_own ? kept : 0)) / DKV_BYTES_PER_WORK;
    value->own.len = (size_t)len;
    dkv_call_changed(call, DKV_TYPE_STRING);
    return value->own.data;
}

bool dkv_call_put(dkv_call *call, dkv_slice bytes) {
    uint8_t *to = own_string(call, bytes.len, 0);
    if (to && bytes.len) memcpy(to, bytes.data, bytes.len);
    return to;
}

uint8_t *dkv_call_widen(dkv_call *call, uint64_t len) {
    size_t kept = call->value->bytes.len;
    uint8_t *to = own_string(call, len > kept ? len : kept, kept);
    if (to && len > kept) memset(to + kept, 0, (size_t)len - kept);
    return to;
}

void dkv_call_assign(dkv_call *call, const dkv_value *other) {
    if (!dkv_call_put(call, other->bytes)) return;
    dkv_call_changed(call, other->type);
    call->value->expires_ms = other->expires_ms;
    call->value->ttl_ms = other->ttl_ms;
    call->value->has_new_end = true;
}

void dkv_call_delete(dkv_call *call) {
    dkv_value *value = call->value;
    if (call->has_failed || !value->is_present) return;
    call->has_written = true;
    *value = (dkv_value){.has_changed = true, .has_new_end = true, .own = value->own};
}

int dkv_value_set_own_end(dkv_value *value, uint64_t end) {
    dkv_field_ends ends = {0};
    dkv_root root;
    if (dkv_field_ends_read(value->type, value->bytes, &ends) && ends.last_ms) {
        if (value->bytes.data != value->own.data) {
            dkv_buf copy = {0};
            if (dkv_buf_append(&copy, value->bytes)) return DKV_ERR_NO_MEMORY;
            dkv_buf_free(&value->own);
            value->own = copy;
            value->bytes = dkv_buf_slice(&copy);
        }
        ends.ends_record = !end || ends.last_ms < dkv_end_ms(end);
        ends.own_ms = ends.ends_record ? dkv_end_ms(end) : 0;
        dkv_root_read(value->bytes, &root);
        dkv_field_ends_write(value->own.data + (root.head.data - value->bytes.data), ends);
    }
    value->expires_ms = ends.ends_record ? ends.last_ms : end;
    return DKV_OK;
}

uint64_t dkv_call_doubt_ms(const dkv_call *call) {
    const dkv_field_clock *clock = call->context->field_clock;
    return clock && !DKV_PLANTED(FIELDS_END_EARLY) ? clock->doubt_ms : 0;
}

void dkv_call_set_end(dkv_call *call, uint64_t end_ms, uint64_t ttl_ms) {
    dkv_value *value = call->value;
    if (call->has_failed || !value->is_present) return;
    dkv_field_ends ends = {0};
    dkv_field_ends_read(value->type, value->bytes, &ends);
    if (ttl_ms && ends.last_ms && ends.last_ms < end_ms + dkv_call_doubt_ms(call)) {
        end_ms += dkv_call_doubt_ms(call); /* it goes into the head */
        ttl_ms = 0;
    }
    if (dkv_value_set_own_end(value, end_ms)) {
        dkv_fail_memory(call);
        return;
    }
    value->ttl_ms = ttl_ms;
    value->has_changed = value->has_new_end = call->has_written = true;
}

void dkv_call_persist(dkv_call *call) {
    dkv_call_set_end(call, 0, 0);
}

/* The commands for hashes that end with a list of FIELDS: those of Redis 7.4 for the ends of fields
 * (value/fields.h), and HGETEX, HSETEX and HGETDEL of Redis 8 and Valkey 9. */
#include "value/ends.h"
#include "value/fields.h"
#include "value/notify.h"

#define END_MAX_MS ((INT64_C(1) << 46) - 1) /* as in Redis: the year 4199 */

#define NOT_POSITIVE "Number of fields must be a positive integer"
#define INVALID_NUMBER "invalid number of fields"

/* The answers about one field. */
enum { NO_FIELD = -2, NO_END = -1, REFUSED = 0, CHANGED = 1, DELETED = 2 };

/* ---- arguments ---- */

/* Reads the word FIELDS at this place, a number, and so many groups of `step` arguments. */
static dkv_fields read_fields(dkv_call *call, size_t at, size_t step, const char *bad_number) {
    int64_t n;
    if (!dkv_call_has(call, at, "fields") || at + 1 == call->n) {
        dkv_fail(call, "ERR Mandatory argument FIELDS is missing or not at the right position");
    } else if (dkv_arg_at_least(call, at + 1, 1, bad_number, &n) &&
               (uint64_t)n * step != call->n - at - 2) {
        dkv_fail(call, "ERR The `numfields` parameter must match the number of arguments");
    }
    return call->has_failed ? (dkv_fields){0} : dkv_fields_look_up(call, at + 2, step);
}

/* Redis does this before it looks at the other arguments. */
static void check_type(dkv_call *call) {
    if (call->value->is_present && dkv_type_plain(call->value->type) != DKV_TYPE_HASH)
        dkv_fail_type(call);
}

/* Returns an end that may have passed, but is not 0. */
static uint64_t read_end(dkv_call *call, size_t at, unsigned unit) {
    int64_t number;
    dkv_end end = {0};
    if (dkv_arg_integer(call, at, &number) && number < 0)
        dkv_fail(call, "ERR invalid expire time, must be >= 0");
    if (dkv_end_read(call, at, unit, 0, &end) && end.at_ms > END_MAX_MS)
        dkv_fail(call, "ERR invalid expire time in '%s' command", call->command->name);
    if (call->has_failed || !end.at_ms) return 1;
    if (call->context->field_clock) call->context->field_clock->is_used = true;
    return (uint64_t)end.at_ms + (end.ttl_ms ? dkv_call_doubt_ms(call) : 0);
}

/* ---- changes ---- */

static bool has_passed(const dkv_call *call, uint64_t end_ms) {
    return end_ms && end_ms <= call->context->now_ms;
}

/* Gives a present field this end, or none. Returns the answer about it. */
static int set_end(const dkv_call *call, dkv_field *field, uint64_t end_ms) {
    if (!end_ms && !field->end_ms) return NO_END;
    if (has_passed(call, end_ms)) {
        dkv_field_remove(field);
        return DELETED;
    }
    field->end_ms = end_ms;
    field->has_changed = true;
    return CHANGED;
}

static void notify_end(dkv_call *call, uint64_t end_ms) {
    if (!call->has_written) return;
    dkv_notify_removal(call, !end_ms                    ? DKV_NOTIFY_HPERSIST
                             : has_passed(call, end_ms) ? DKV_NOTIFY_HDEL
                                                        : DKV_NOTIFY_HEXPIRE);
}

/* ---- the commands of Redis 7.4 ---- */

typedef enum condition { NX, XX, GT, LT, ALWAYS } condition;

static condition read_condition(const dkv_call *call, size_t at) {
    static const char *const words[] = {"nx", "xx", "gt", "lt"};
    condition c = NX;
    while (c < ALWAYS && !dkv_call_has(call, at, words[c])) c++;
    return c;
}

static bool holds(condition c, uint64_t former_ms, uint64_t end_ms) {
    if (!former_ms) return c != XX && c != GT;
    return c == GT ? end_ms > former_ms : c == LT ? end_ms < former_ms : c != NX;
}

static void set_ends(dkv_call *call, dkv_fields fields, condition c, uint64_t end_ms) {
    dkv_say_many(call, DKV_ANSWER_ARRAY, fields.n_named);
    for (size_t i = 0; i < fields.n_named; i++) {
        dkv_field *field = fields.named[i];
        dkv_say_integer(call, !field->is_present                ? NO_FIELD
                              : holds(c, field->end_ms, end_ms) ? set_end(call, field, end_ms)
                                                                : REFUSED);
    }
    dkv_fields_apply(call, fields);
    notify_end(call, end_ms);
}

void dkv_run_hexpire(dkv_call *call) {
    check_type(call);
    uint64_t end_ms = read_end(call, 2, call->command->variant);
    condition c = read_condition(call, 3);
    dkv_fields fields =
        read_fields(call, c == ALWAYS ? 3 : 4, 1, "Parameter `numFields` should be greater than 0");
    set_ends(call, fields, c, end_ms);
}

void dkv_run_hpersist(dkv_call *call) {
    check_type(call);
    set_ends(call, read_fields(call, 2, 1, NOT_POSITIVE), ALWAYS, 0);
}

void dkv_run_httl(dkv_call *call) {
    check_type(call);
    dkv_fields fields = read_fields(call, 2, 1, NOT_POSITIVE);
    uint64_t base_ms = dkv_call_is(call, DKV_ABSOLUTE) ? 0 : call->context->now_ms;
    dkv_say_many(call, DKV_ANSWER_ARRAY, fields.n_named);
    for (size_t i = 0; i < fields.n_named; i++) {
        const dkv_field *field = fields.named[i];
        int64_t ms = field->end_ms > base_ms ? (int64_t)(field->end_ms - base_ms) : 1;
        int64_t time = dkv_call_is(call, DKV_IN_MS) ? ms : (ms + 999) / 1000;
        dkv_say_integer(call, !field->is_present ? NO_FIELD : field->end_ms ? time : NO_END);
    }
}

/* ---- the later ones ---- */

typedef struct options {
    size_t fields_at;
    uint64_t end_ms; /* 0: none was given */
    bool has_word;   /* PERSIST or KEEPTTL */
    bool fnx, fxx;   /* conditions for the fields */
    bool nx, xx;     /* for the key */
} options;

static int unit_at(const dkv_call *call, size_t at) {
    static const char *const words[] = {[0] = "ex",
                                        [DKV_IN_MS] = "px",
                                        [DKV_ABSOLUTE] = "exat",
                                        [DKV_ABSOLUTE | DKV_IN_MS] = "pxat"};
    int unit = DKV_ABSOLUTE | DKV_IN_MS;
    while (unit >= 0 && !dkv_call_has(call, at, words[unit])) unit--;
    return unit;
}

static bool read_set_condition(dkv_call *call, size_t at, options *o) {
    bool fnx = dkv_call_has(call, at, "fnx"), fxx = dkv_call_has(call, at, "fxx");
    bool nx = dkv_call_has(call, at, "nx"), xx = dkv_call_has(call, at, "xx");
    if ((fnx || fxx) && (o->fnx || o->fxx))
        dkv_fail(call, "ERR Only one of FXX or FNX arguments can be specified");
    if ((nx || xx) && (o->nx || o->xx))
        dkv_fail(call, "ERR Only one of XX or NX arguments can be specified");
    o->fnx |= fnx;
    o->fxx |= fxx;
    o->nx |= nx;
    o->xx |= xx;
    return fnx || fxx || nx || xx;
}

static options read_options(dkv_call *call, bool sets) {
    options o = {0};
    size_t at = 2;
    for (; at + 1 < call->n && !dkv_call_has(call, at, "fields") && !call->has_failed; at++) {
        int unit = unit_at(call, at);
        if (unit < 0 && !dkv_call_has(call, at, sets ? "keepttl" : "persist")) {
            if (!sets || !read_set_condition(call, at, &o))
                dkv_fail(call, "ERR unknown argument: %.*s", DKV_QUOTED(call->arg[at]));
        } else if (o.end_ms || o.has_word) {
            dkv_fail(call, "ERR Only one of EX, PX, EXAT, PXAT or %s arguments can be specified",
                     sets ? "KEEPTTL" : "PERSIST");
        } else if (unit < 0) {
            o.has_word = true;
        } else {
            o.end_ms = read_end(call, ++at, (unsigned)unit);
        }
    }
    o.fields_at = at;
    return o;
}

static void say_value(dkv_call *call, const dkv_field *field) {
    if (field->is_present) {
        dkv_say_bytes(call, dkv_call_item(call, field->at).value);
    } else {
        dkv_say_nil(call);
    }
}

void dkv_run_hgetdel(dkv_call *call) {
    check_type(call);
    dkv_fields fields = read_fields(call, 2, 1, NOT_POSITIVE);
    dkv_say_many(call, DKV_ANSWER_ARRAY, fields.n_named);
    for (size_t i = 0; i < fields.n_named; i++) {
        say_value(call, fields.named[i]);
        dkv_field_remove(fields.named[i]);
    }
    dkv_fields_apply(call, fields);
}

void dkv_run_hgetex(dkv_call *call) {
    check_type(call);
    options o = read_options(call, false);
    dkv_fields fields = read_fields(call, o.fields_at, 1, INVALID_NUMBER);
    dkv_say_many(call, DKV_ANSWER_ARRAY, fields.n_named);
    for (size_t i = 0; i < fields.n_named; i++) {
        dkv_field *field = fields.named[i];
        say_value(call, field);
        if (field->is_present && (o.end_ms || o.has_word)) set_end(call, field, o.end_ms);
    }
    dkv_fields_apply(call, fields);
    notify_end(call, o.end_ms);
}

void dkv_run_hsetex(dkv_call *call) {
    options o = read_options(call, true);
    dkv_fields fields = read_fields(call, o.fields_at, 2, INVALID_NUMBER);
    bool is_refused = call->value->is_present ? o.nx : o.xx;
    for (size_t i = 0; i < fields.n; i++) is_refused |= fields.all[i].is_present ? o.fnx : o.fxx;
    dkv_say_integer(call, !is_refused);
    if (is_refused) return;
    for (size_t i = 0; i < fields.n_named; i++) {
        dkv_field_put(fields.named[i], call->arg[o.fields_at + 3 + 2 * i]);
        if (!o.has_word) set_end(call, fields.named[i], o.end_ms);
    }
    dkv_fields_apply(call, fields);
    if (call->has_written) dkv_notify(call, DKV_NOTIFY_HSET);
    if (o.end_ms) notify_end(call, o.end_ms);
}

/* Commands for strings and counters. */
#include "value/ends.h"
#include "value/long.h"
#include "value/notify.h"
#include "value/numbers.h"

#define REDIS_STRING_MAX (512u << 20) /* beyond it, dkv gives the same error as Redis */

typedef enum condition { ALWAYS, NX, XX, IFEQ, IFNE } condition;

/* The options of SET and GETEX. */
typedef struct options {
    condition condition;
    dkv_slice compared; /* by IFEQ or IFNE */
    bool get;
    const char *end; /* the option that concerns the end, or NULL */
    unsigned unit;
    size_t time_at; /* the place of its argument, or 0 */
} options;

/* Reads one option that concerns the end. It may be repeated, but excludes the others. */
static bool read_end_option(dkv_call *call, size_t *at, const char *timeless, options *o) {
    static const char *const timed[] = {[0] = "ex",
                                        [DKV_IN_MS] = "px",
                                        [DKV_ABSOLUTE] = "exat",
                                        [DKV_ABSOLUTE | DKV_IN_MS] = "pxat"};
    if (o->end && !dkv_call_has(call, *at, o->end)) return false;
    if (dkv_call_has(call, *at, timeless)) {
        o->end = timeless;
        return true;
    }
    for (o->unit = 0; o->unit < 4 && *at + 1 < call->n; o->unit++) {
        if (!dkv_call_has(call, *at, timed[o->unit])) continue;
        o->end = timed[o->unit];
        o->time_at = ++*at;
        return true;
    }
    return false;
}

/* ALWAYS if the argument names none. */
static condition condition_at(const dkv_call *call, size_t at) {
    static const char *const words[] = {[NX] = "nx", [XX] = "xx", [IFEQ] = "ifeq", [IFNE] = "ifne"};
    unsigned named = IFNE;
    while (named && !dkv_call_has(call, at, words[named])) named--;
    return (condition)named;
}

/* Like read_end_option, for a condition of SET. */
static bool read_condition(dkv_call *call, size_t *at, options *o) {
    condition named = condition_at(call, *at);
    if (!named || (o->condition && o->condition != named)) return false;
    o->condition = named;
    if (named < IFEQ) return true;
    if (*at + 1 == call->n ||
        !dkv_call_needs(call, DKV_FEATURE_CONDITIONS, "SET with IFEQ or IFNE"))
        return false;
    o->compared = call->arg[++*at];
    return true;
}

static void refuse_digest(dkv_call *call, size_t at) {
    if (dkv_call_has(call, at, "ifdeq") || dkv_call_has(call, at, "ifdne"))
        dkv_fail(call, "ERR IFDEQ and IFDNE are not supported: use IFEQ or IFNE with the value");
}

/* A comparison fails if the key has another type. */
static bool holds(dkv_call *call, condition named, dkv_slice compared) {
    dkv_string s;
    if (!call->value->is_present) return named != XX && named != IFEQ;
    if (named < IFEQ) return named != NX;
    if (!dkv_string_open(call, &s)) return false;
    call->work += compared.len / DKV_BYTES_PER_WORK;
    bool is_equal =
        s.len == compared.len && dkv_slice_eq(dkv_string_read(&s, 0, compared.len), compared);
    return !call->has_failed && is_equal == (named == IFEQ);
}

static bool say_string(dkv_call *call) {
    dkv_string s;
    if (!dkv_string_open(call, &s)) return false;
    if (call->value->is_present) {
        dkv_say_bytes(call, dkv_string_read(&s, 0, (size_t)s.len));
    } else {
        dkv_say_nil(call);
    }
    return !call->has_failed;
}

static void replace(dkv_call *call, dkv_slice bytes) {
    if (dkv_call_put(call, bytes)) dkv_call_persist(call);
    dkv_notify(call, DKV_NOTIFY_SET);
}

static void set(dkv_call *call, dkv_slice bytes, options o) {
    dkv_end end = {0};
    if (o.time_at && !dkv_end_read(call, o.time_at, o.unit, 1, &end)) return;
    if (o.get && !say_string(call)) return;
    if (!holds(call, o.condition, o.compared)) {
        if (!o.get) dkv_say_nil(call);
        return;
    }
    if (!o.get) dkv_say_ok(call);
    uint64_t own_ms = call->value->is_present ? dkv_value_own_end(call->value) : 0;
    if (!dkv_end_fits(call, end) || !dkv_call_put(call, bytes)) return;
    if (own_ms != call->value->expires_ms) dkv_call_set_end(call, own_ms, 0); /* for KEEPTTL */
    if (o.time_at) dkv_end_set(call, end);
    if (!o.end) dkv_call_persist(call);
    dkv_notify(call, DKV_NOTIFY_SET);
    if (o.time_at) dkv_notify(call, DKV_NOTIFY_EXPIRE);
    if (!call->value->is_present) dkv_notify(call, DKV_NOTIFY_EXPIRED); /* the end has passed */
}

void dkv_run_set(dkv_call *call) {
    options o = {0};
    for (size_t i = 3; i < call->n; i++) {
        if (dkv_call_has(call, i, "get")) {
            o.get = true;
        } else if (!read_condition(call, &i, &o) && !read_end_option(call, &i, "keepttl", &o)) {
            refuse_digest(call, i);
            dkv_fail_syntax(call);
            return;
        }
    }
    set(call, call->arg[2], o);
}

void dkv_run_setex(dkv_call *call) {
    set(call, call->arg[3], (options){.end = "ex", .unit = call->command->variant, .time_at = 2});
}

void dkv_run_getset(dkv_call *call) {
    set(call, call->arg[2], (options){.get = true});
}

/* Whether the arguments are pairs of a key and a value that can all be stored. */
static bool has_pairs(dkv_call *call) {
    if (call->n % 2 == 0) return dkv_fail_arity(call);
    for (size_t i = 2; i < call->n; i += 2) {
        if (!dkv_call_can_store(call, call->arg[i - 1])) return false;
        if (call->arg[i].len > DKV_LONG_MAX) return dkv_fail_size(call);
        if (call->arg[i].len > DKV_VALUE_MAX && !dkv_long_is_allowed(call)) return false;
    }
    return dkv_arg_keys(call, 3, 2);
}

static void set_pairs(dkv_call *call) {
    for (size_t i = 1; i < call->n && dkv_call_turn(call, i); i += 2)
        replace(call, call->arg[i + 1]);
}

void dkv_run_mset(dkv_call *call) {
    if (!has_pairs(call)) return;
    dkv_say_ok(call);
    set_pairs(call);
}

void dkv_run_setnx(dkv_call *call) {
    bool are_absent = has_pairs(call);
    for (size_t i = 1; are_absent && i < call->n && dkv_call_turn(call, i); i += 2)
        are_absent = !call->value->is_present;
    dkv_say_integer(call, are_absent);
    if (are_absent) set_pairs(call);
}

void dkv_run_get(dkv_call *call) {
    say_string(call);
}

void dkv_run_mget(dkv_call *call) {
    dkv_say_many(call, DKV_ANSWER_ARRAY, call->n - 1);
    for (size_t i = 1; i < call->n && dkv_call_turn(call, i); i++) {
        if (dkv_type_plain(call->value->type) == DKV_TYPE_STRING) {
            say_string(call);
        } else {
            dkv_say_nil(call);
        }
    }
}

void dkv_run_getdel(dkv_call *call) {
    if (say_string(call)) dkv_call_delete(call);
}

static void delete_if(dkv_call *call, condition named) {
    bool deletes = call->value->is_present && holds(call, named, call->arg[call->n - 1]);
    dkv_say_integer(call, deletes);
    if (deletes) dkv_call_delete(call);
}

void dkv_run_delifeq(dkv_call *call) {
    delete_if(call, IFEQ);
}

void dkv_run_delex(dkv_call *call) {
    condition named = condition_at(call, 2);
    if (call->n != 2 && call->n != 4) dkv_fail_arity(call);
    refuse_digest(call, 2);
    if (call->n == 4 && call->value->is_present) {
        if (dkv_type_plain(call->value->type) != DKV_TYPE_STRING)
            dkv_fail(call, "ERR Key should be of string type if conditions are specified");
        if (named < IFEQ) dkv_fail(call, "ERR Invalid condition. Use IFEQ or IFNE");
    }
    delete_if(call, named);
}

void dkv_run_getex(dkv_call *call) {
    options o = {0};
    dkv_end end;
    for (size_t i = 2; i < call->n; i++) {
        if (read_end_option(call, &i, "persist", &o)) continue;
        dkv_fail_syntax(call);
        return;
    }
    if (!say_string(call) || !call->value->is_present) return;
    if (o.time_at) {
        if (dkv_end_read(call, o.time_at, o.unit, 1, &end)) dkv_end_set(call, end);
    } else if (o.end && call->value->expires_ms) {
        dkv_call_persist(call);
        dkv_notify(call, DKV_NOTIFY_PERSIST);
    }
}

void dkv_run_incr(dkv_call *call) {
    int64_t by = 1, number = 0;
    char text[DKV_NUMBER_TEXT];
    if (call->n == 3 && !dkv_arg_integer(call, 2, &by)) return;
    if (dkv_call_is(call, DKV_REVERSE) && __builtin_sub_overflow(0, by, &by)) {
        dkv_fail(call, "ERR decrement would overflow");
    }
    if (!dkv_call_open(call)) return;
    if (call->value->is_present && !dkv_slice_is_number(call->value->bytes, &number)) {
        dkv_fail(call, "ERR value is not an integer or out of range");
    } else if (dkv_number_add(call, &number, by, text)) {
        dkv_say_integer(call, number);
        dkv_call_put(call, dkv_slice_of(text));
    }
}

void dkv_run_incrbyfloat(dkv_call *call) {
    long double by, number = 0;
    char text[DKV_NUMBER_TEXT];
    if (!dkv_call_open(call)) return;
    if ((call->value->is_present && !dkv_number_is_long_double(call->value->bytes, &number)) ||
        !dkv_number_is_long_double(call->arg[2], &by)) {
        dkv_fail_float(call);
    } else if (dkv_number_add_real(call, number, by, text)) {
        dkv_say_bytes(call, dkv_slice_of(text));
        dkv_call_put(call, dkv_slice_of(text));
    }
}

static void write_at(dkv_string *s, uint64_t offset, dkv_slice bytes) {
    if (!dkv_string_want(s, offset, bytes.len) || !dkv_string_edit(s, offset + bytes.len)) return;
    dkv_string_write(s, offset, bytes);
    dkv_string_store(s);
}

void dkv_run_append(dkv_call *call) {
    dkv_string s;
    if (!dkv_string_open(call, &s)) return;
    write_at(&s, s.len, call->arg[2]);
    dkv_say_integer(call, (int64_t)s.len);
}

void dkv_run_setrange(dkv_call *call) {
    dkv_string s;
    int64_t offset;
    if (!dkv_arg_integer(call, 2, &offset)) return;
    if (offset < 0) dkv_fail(call, "ERR offset is out of range");
    if (!dkv_string_open(call, &s)) return;
    if (call->arg[3].len && (uint64_t)offset + call->arg[3].len > REDIS_STRING_MAX) {
        dkv_fail(call, "ERR string exceeds maximum allowed size (proto-max-bulk-len)");
    }
    if (call->arg[3].len) write_at(&s, (uint64_t)offset, call->arg[3]);
    dkv_say_integer(call, (int64_t)s.len);
}

void dkv_run_strlen(dkv_call *call) {
    if (call->value->is_present && call->value->type == DKV_TYPE_LONG_STRING) {
        dkv_say_integer(call, (int64_t)dkv_long_string_len(call));
    } else if (dkv_call_open(call)) {
        dkv_say_size(call, call->value->bytes.len);
    }
}

void dkv_run_getrange(dkv_call *call) {
    int64_t first, last;
    if (!dkv_arg_integer(call, 2, &first) || !dkv_arg_integer(call, 3, &last)) return;
    dkv_string s;
    if (!dkv_string_open(call, &s)) return;
    dkv_slice part = {0};
    bool is_backwards = last < 0 && first < 0 && first > last;
    if (!is_backwards && dkv_range_clamp(&first, &last, (int64_t)s.len)) {
        part = dkv_string_read(&s, (uint64_t)first, (size_t)(last - first + 1));
    }
    dkv_say_bytes(call, part);
}

/* Commands for keys of any type. */
#include "value/ends.h"
#include "value/keyspace.h"
#include "value/notify.h"
#include "value/tree.h"

#define INVALID_TIME "ERR invalid expire time in '%s' command"
#define COMPACT_LIST_BYTES 8192u

bool dkv_end_read(dkv_call *call, size_t at, unsigned unit, int64_t least, dkv_end *out) {
    int64_t ms, base_ms = unit & DKV_ABSOLUTE ? 0 : (int64_t)call->context->now_ms;
    if (!dkv_arg_integer(call, at, &ms)) return false;
    if (ms < least || __builtin_mul_overflow(ms, unit & DKV_IN_MS ? 1 : 1000, &ms) ||
        __builtin_add_overflow(ms, base_ms, &out->at_ms)) {
        dkv_fail(call, INVALID_TIME, call->command->name);
        return false;
    }
    out->ttl_ms = unit & DKV_ABSOLUTE ? 0 : ms;
    return true;
}

bool dkv_end_fits(dkv_call *call, dkv_end end) {
    return end.at_ms <= (int64_t)DKV_EXPIRES_MAX_MS ||
           dkv_fail_limit(call, INVALID_TIME ": the limit is the year 10889", call->command->name);
}

void dkv_end_set(dkv_call *call, dkv_end end) {
    if (call->has_failed || !dkv_end_fits(call, end)) return;
    if (end.at_ms <= (int64_t)call->context->now_ms) {
        dkv_call_delete(call);
        return;
    }
    if (end.ttl_ms > (int64_t)DKV_TTL_MAX_MS) end.ttl_ms = 0; /* too long for dkv_end_in_doubt */
    dkv_call_set_end(call, (uint64_t)end.at_ms, (uint64_t)end.ttl_ms);
}

typedef struct conditions {
    bool nx, xx, gt, lt;
} conditions;

static bool read_conditions(dkv_call *call, conditions *c) {
    for (size_t i = 3; i < call->n; i++) {
        bool *flag = dkv_call_has(call, i, "nx")   ? &c->nx
                     : dkv_call_has(call, i, "xx") ? &c->xx
                     : dkv_call_has(call, i, "gt") ? &c->gt
                     : dkv_call_has(call, i, "lt") ? &c->lt
                                                   : NULL;
        if (!flag) return dkv_fail(call, "ERR Unsupported option %.*s", DKV_QUOTED(call->arg[i]));
        *flag = true;
    }
    if (c->nx && (c->xx || c->gt || c->lt)) {
        return dkv_fail(call,
                        "ERR NX and XX, GT or LT options at the same time are not compatible");
    }
    if (c->gt && c->lt)
        return dkv_fail(call, "ERR GT and LT options at the same time are not compatible");
    return true;
}

void dkv_run_expire(dkv_call *call) {
    conditions c = {0};
    dkv_end end;
    if (!read_conditions(call, &c)) return;
    if (!dkv_end_read(call, 2, call->command->variant, INT64_MIN, &end)) return;
    int64_t former_ms = (int64_t)dkv_end_ms(dkv_value_own_end(call->value));
    bool is_refused =
        former_ms ? c.nx || (c.gt && end.at_ms <= former_ms) || (c.lt && end.at_ms >= former_ms)
                  : c.xx || c.gt;
    bool applies = call->value->is_present && !is_refused;
    dkv_say_integer(call, applies);
    if (applies) dkv_end_set(call, end);
}

void dkv_run_ttl(dkv_call *call) {
    uint64_t end_ms = dkv_end_ms(dkv_value_own_end(call->value));
    if (!call->value->is_present || !end_ms) {
        dkv_say_integer(call, call->value->is_present ? -1 : -2);
        return;
    }
    uint64_t base_ms = dkv_call_is(call, DKV_ABSOLUTE) ? 0 : call->context->now_ms;
    int64_t ms = end_ms > base_ms ? (int64_t)(end_ms - base_ms) : 0;
    dkv_say_integer(call, dkv_call_is(call, DKV_IN_MS) ? ms : (ms + 500) / 1000);
}

void dkv_run_persist(dkv_call *call) {
    bool has_end = call->value->is_present && dkv_value_own_end(call->value);
    dkv_say_integer(call, has_end);
    if (has_end) dkv_call_persist(call);
}

void dkv_run_del(dkv_call *call) {
    size_t n = 0;
    dkv_arg_keys(call, 2, 1);
    for (size_t i = 1; i < call->n && dkv_call_turn(call, i); i++) {
        n += call->value->is_present;
        if (call->value->is_present) dkv_notify(call, DKV_NOTIFY_DEL);
        dkv_call_delete(call);
    }
    dkv_say_size(call, n);
}

void dkv_run_exists(dkv_call *call) {
    size_t n = 0;
    for (size_t i = 1; i < call->n && dkv_call_turn(call, i); i++) n += call->value->is_present;
    dkv_say_size(call, n);
}

/* Copies the value of the first key to another one. Returns whether it did. */
static bool copy_to(dkv_call *call, uint8_t database, dkv_slice key, bool replaces) {
    const dkv_value *source = call->value;
    bool is_root = dkv_type_is_root(source->type);
    uint64_t token = is_root ? dkv_call_token(call) : 0;
    if (!source->is_present) return false;
    if (!(is_root ? dkv_root_check(call, &(dkv_root){0}) : dkv_call_open_as(call, source->type)))
        return false;
    if (!dkv_call_turn_to(call, database, key) || call->value == source) return false;
    if (call->value->is_present && !replaces) return false;
    if (is_root) {
        dkv_tree_assign(call, token, source);
    } else {
        dkv_call_assign(call, source);
    }
    return !call->has_failed;
}

static bool move_to(dkv_call *call, uint8_t database, dkv_slice key, bool replaces) {
    if (!copy_to(call, database, key, replaces) || !dkv_call_turn(call, 1)) return false;
    dkv_call_delete(call);
    bool renames = database == call->database;
    dkv_notify(call, renames ? DKV_NOTIFY_RENAME_FROM : DKV_NOTIFY_MOVE_FROM);
    dkv_notify_key(call, renames ? DKV_NOTIFY_RENAME_TO : DKV_NOTIFY_MOVE_TO, database, key);
    return true;
}

static bool rename_key(dkv_call *call, bool replaces) {
    if (!call->value->is_present) return dkv_fail(call, "ERR no such key");
    return move_to(call, call->context->database, call->arg[2], replaces);
}

void dkv_run_rename(dkv_call *call) {
    rename_key(call, true);
    dkv_say_ok(call);
}

void dkv_run_renamenx(dkv_call *call) {
    dkv_say_integer(call, rename_key(call, false));
}

static void read_database(dkv_call *call, size_t at, uint8_t *database) {
    const char *error = dkv_database_read(call->arg[at], database);
    if (error) dkv_fail(call, "%s", error);
}

static bool is_elsewhere(dkv_call *call, uint8_t database, dkv_slice key) {
    if (database != call->context->database || !dkv_slice_eq(key, call->key)) return true;
    return dkv_fail(call, "ERR source and destination objects are the same");
}

void dkv_run_move(dkv_call *call) {
    uint8_t database = call->context->database;
    read_database(call, 2, &database);
    if (is_elsewhere(call, database, call->key))
        dkv_say_integer(call, move_to(call, database, call->key, false));
}

void dkv_run_copy(dkv_call *call) {
    uint8_t database = call->context->database;
    bool replaces = false;
    for (size_t i = 3; i < call->n; i++) {
        if (dkv_call_has(call, i, "replace")) {
            replaces = true;
        } else if (dkv_call_has(call, i, "db") && i + 1 < call->n) {
            read_database(call, ++i, &database);
        } else {
            dkv_fail_syntax(call);
        }
    }
    if (is_elsewhere(call, database, call->arg[2]))
        dkv_say_integer(call, copy_to(call, database, call->arg[2], replaces));
}

void dkv_run_type(dkv_call *call) {
    const char *name = call->value->is_present ? dkv_type_name(call->value->type) : "none";
    dkv_say(call, (dkv_answer){.kind = DKV_ANSWER_STATUS, .bytes = dkv_slice_of(name)});
}

/* MEMORY USAGE: the bytes of the key and of its value on one replica. */
void dkv_run_memory_usage(dkv_call *call) {
    for (size_t i = 3; i < call->n; i += 2) {
        int64_t samples;
        if (!dkv_call_has(call, i, "samples") || i + 1 == call->n ||
            (dkv_arg_integer(call, i + 1, &samples) && samples < 0)) {
            dkv_fail_syntax(call);
        }
    }
    if (call->value->is_present) {
        uint64_t bytes = call->key.len + dkv_tree_bytes(call->value->type, call->value->bytes);
        dkv_say_integer(call, (int64_t)(bytes & INT64_MAX));
    } else {
        dkv_say_nil(call);
    }
}

static bool has_only_integers(dkv_call *call) {
    int64_t number;
    for (size_t i = 0; i < dkv_call_count(call); i++) {
        if (!dkv_slice_is_number(dkv_call_name(call, i), &number)) return false;
    }
    return true;
}

static const char *encoding(dkv_call *call) {
    dkv_slice bytes = call->value->bytes;
    int64_t number;
    if (call->value->type == DKV_TYPE_LONG_STRING) return "raw";
    if (call->value->type == DKV_TYPE_STRING)
        return dkv_slice_is_number(bytes, &number) ? "int" : bytes.len <= 44 ? "embstr" : "raw";
    const dkv_type_facts *type = &dkv_types[dkv_type_plain(call->value->type)];
    if (dkv_type_plain(call->value->type) == DKV_TYPE_STREAM) return type->loose;
    dkv_call_open_as(call, dkv_type_plain(call->value->type));
    if (dkv_call_type(call) == DKV_TYPE_LIST)
        return dkv_call_size(call) <= COMPACT_LIST_BYTES ? type->compact : type->loose;
    if (!dkv_call_is_compact(call)) return type->loose;
    if (call->fields.have_ends) return "listpackex";
    return dkv_call_type(call) == DKV_TYPE_SET && has_only_integers(call) ? "intset"
                                                                          : type->compact;
}

/* OBJECT ENCODING: what Redis would choose for a new key with this value. */
void dkv_run_object_encoding(dkv_call *call) {
    if (!call->value->is_present) {
        dkv_say_nil(call);
    } else {
        dkv_say_bytes(call, dkv_slice_of(encoding(call)));
    }
}

void dkv_run_eval(dkv_call *call) {
    const dkv_context *context = call->context;
    if (context->run_script) {
        context->run_script(context, (dkv_args){call->arg, call->n}, call->value, call->answers);
    } else {
        dkv_fail(call, "ERR this build of dkv cannot run scripts");
    }
}

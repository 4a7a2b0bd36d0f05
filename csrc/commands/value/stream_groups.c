/* The subcommands of XGROUP and XINFO. Their rows are in subcommands.c. */
#include "value/notify.h"
#include "value/pages.h"
#include "value/stream_rows.h"

#define FULL_COUNT 10 /* items in each list of XINFO STREAM FULL, unless there is a COUNT */

static bool fail_options(dkv_call *call) {
    return dkv_fail(call,
                    "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try %s HELP.",
                    DKV_QUOTED(call->arg[1]), call->command->writes ? "XGROUP" : "XINFO");
}

/* The one in argument 3. */
static bool need_group(dkv_stream *s, dkv_group *group) {
    if (dkv_group_find(s, s->call->arg[3], group)) return true;
    dkv_fail(s->call, "NOGROUP No such consumer group '%.*s' for key name '%.*s'",
             DKV_QUOTED(s->call->arg[3]), DKV_QUOTED(s->call->key));
    return false;
}

/* ---- XGROUP ---- */

static bool open_for_group(dkv_call *call, dkv_stream *s) {
    if (!dkv_stream_open(call, s)) return false;
    return s->is_present ||
           dkv_fail(call,
                    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE "
                    "you may want to use the MKSTREAM option to create an empty stream "
                    "automatically.");
}

/* Only CREATE has `makes_stream`. */
static bool read_group_options(dkv_call *call, uint64_t *n_read, bool *makes_stream) {
    int64_t number = -1;
    for (size_t at = 5; at < call->n; at++) {
        if (makes_stream && dkv_call_has(call, at, "mkstream")) {
            *makes_stream = true;
        } else if (at + 1 == call->n || !dkv_call_has(call, at, "entriesread")) {
            fail_options(call);
        } else if (dkv_arg_integer(call, ++at, &number) && number < -1) {
            dkv_fail(call, "ERR value for ENTRIESREAD must be positive or -1");
        }
    }
    *n_read = number < 0 ? DKV_READ_UNKNOWN : (uint64_t)number;
    return !call->has_failed;
}

void dkv_run_xgroup_create(dkv_call *call) {
    dkv_stream s;
    dkv_group group = {.name = call->arg[3]}, former;
    bool makes_stream = false;
    if (!read_group_options(call, &group.n_read, &makes_stream) || !dkv_arg_stream_name(call, 3) ||
        !(makes_stream ? dkv_stream_open : open_for_group)(call, &s))
        return;
    group.last_id = s.last_id;
    if (call->n > 8) fail_options(call);
    if (!dkv_call_has(call, 4, "$")) dkv_arg_id(call, 4, &group.last_id);
    if (dkv_group_find(&s, group.name, &former))
        dkv_fail(call, "BUSYGROUP Consumer Group name already exists");
    dkv_say_ok(call);
    dkv_group_put(&s, &group);
    dkv_stream_store(&s);
    dkv_notify(call, DKV_NOTIFY_XGROUP_CREATE);
}

void dkv_run_xgroup_set_id(dkv_call *call) {
    dkv_stream s;
    dkv_group group;
    uint64_t n_read;
    if (!read_group_options(call, &n_read, NULL) || !open_for_group(call, &s) ||
        !need_group(&s, &group))
        return;
    group.last_id = s.last_id;
    group.n_read = n_read;
    if (call->n > 7) fail_options(call);
    if (!dkv_call_has(call, 4, "$")) dkv_arg_any_id(call, 4, &group.last_id);
    dkv_say_ok(call);
    dkv_group_put(&s, &group);
    dkv_stream_store(&s);
    dkv_notify(call, DKV_NOTIFY_XGROUP_SETID);
}

void dkv_run_xgroup_destroy(dkv_call *call) {
    dkv_stream s;
    dkv_group group;
    if (!open_for_group(call, &s)) return;
    bool exists = dkv_group_find(&s, call->arg[3], &group);
    dkv_say_integer(call, exists);
    if (!exists) return;
    dkv_group_remove(&s, group.name);
    dkv_stream_store(&s);
    dkv_notify(call, DKV_NOTIFY_XGROUP_DESTROY);
}

/* Sets *exists for the consumer in argument 4. */
static bool open_consumer(dkv_call *call, dkv_stream *s, bool *exists) {
    dkv_group group;
    if (!open_for_group(call, s) || !need_group(s, &group) || !dkv_arg_stream_name(call, 4))
        return false;
    *exists = dkv_consumer_exists(s, group.name, call->arg[4]);
    return true;
}

void dkv_run_xgroup_create_consumer(dkv_call *call) {
    dkv_stream s;
    bool exists;
    if (!open_consumer(call, &s, &exists)) return;
    dkv_say_integer(call, !exists);
    if (exists) return;
    dkv_consumer_touch(&s, call->arg[3], call->arg[4], false);
    dkv_stream_store(&s);
}

void dkv_run_xgroup_delete_consumer(dkv_call *call) {
    dkv_stream s;
    bool exists;
    if (!open_consumer(call, &s, &exists)) return;
    dkv_say_size(call, exists ? dkv_consumer_remove(&s, call->arg[3], call->arg[4]) : 0);
    if (exists && dkv_stream_store(&s)) dkv_notify(call, DKV_NOTIFY_XGROUP_DELCONSUMER);
}

/* ---- XINFO ---- */

/* Answers with the name of a field. Returns the call, for the answer with its value. */
static dkv_call *field(dkv_call *call, const char *name) {
    dkv_say_bytes(call, dkv_slice_of(name));
    return call;
}

static void say_map(dkv_call *call, size_t n_fields) {
    dkv_say_many(call, DKV_ANSWER_MAP, 2 * n_fields);
}

static void say_if_known(dkv_call *call, bool is_known, int64_t number) {
    dkv_say(call, (dkv_answer){is_known ? DKV_ANSWER_INTEGER : DKV_ANSWER_NIL, .number = number});
}

static bool open_for_info(dkv_call *call, dkv_stream *s) {
    return dkv_stream_open(call, s) && (s->is_present || dkv_fail(call, "ERR no such key"));
}

/* Three fields. */
static void say_progress(dkv_stream *s, const dkv_group *group) {
    int64_t lag;
    bool has_lag = dkv_group_lag(s, group, &lag);
    dkv_say_id(field(s->call, "last-delivered-id"), group->last_id);
    say_if_known(field(s->call, "entries-read"), group->n_read != DKV_READ_UNKNOWN,
                 (int64_t)group->n_read);
    say_if_known(field(s->call, "lag"), has_lag, lag);
}

void dkv_run_xinfo_groups(dkv_call *call) {
    dkv_stream s;
    if (!open_for_info(call, &s)) return;
    dkv_span groups = dkv_groups(&s);
    dkv_say_many(call, DKV_ANSWER_ARRAY, groups.n);
    for (size_t i = 0; i < groups.n && !call->has_failed; i++) {
        dkv_group group = dkv_group_at(&s, groups.at + i);
        say_map(call, 6);
        dkv_say_bytes(field(call, "name"), group.name);
        dkv_say_size(field(call, "consumers"), dkv_consumers(&s, group.name).n);
        dkv_say_size(field(call, "pending"), dkv_pendings_of(&s, group.name, NULL).span.n);
        say_progress(&s, &group);
    }
}

void dkv_run_xinfo_consumers(dkv_call *call) {
    dkv_stream s;
    dkv_group group;
    if (!open_for_info(call, &s) || !need_group(&s, &group)) return;
    dkv_span consumers = dkv_consumers(&s, group.name);
    dkv_say_many(call, DKV_ANSWER_ARRAY, consumers.n);
    for (size_t i = 0; i < consumers.n && !call->has_failed; i++) {
        dkv_consumer one = dkv_consumer_at(&s, group.name, consumers.at + i);
        say_map(call, dkv_stream_is_as_in_7_2(call) ? 4 : 3);
        dkv_say_bytes(field(call, "name"), one.name);
        dkv_say_size(field(call, "pending"), dkv_pendings_of(&s, group.name, &one.name).span.n);
        dkv_say_integer(field(call, "idle"), dkv_idle_ms(call, one.seen_ms));
        if (!dkv_stream_is_as_in_7_2(call)) continue;
        uint64_t active_ms = dkv_consumer_active_ms(&s, group.name, one);
        dkv_say_integer(field(call, "inactive"),
                        active_ms == DKV_NEVER_ACTIVE ? -1 : dkv_idle_ms(call, active_ms));
    }
}

/* Two fields. A negative count is no limit, here and below. */
static void say_pendings(dkv_stream *s, dkv_slice group, const dkv_slice *consumer, int64_t count) {
    dkv_call *call = s->call;
    dkv_pendings list = dkv_pendings_of(s, group, consumer);
    size_t n = dkv_span_limit(list.span, 0, count, false).n;
    dkv_say_size(field(call, "pel-count"), list.span.n);
    dkv_say_many(field(call, "pending"), DKV_ANSWER_ARRAY, n);
    for (size_t i = 0; i < n && !call->has_failed; i++) {
        dkv_pending pending = dkv_pending_at(s, &list, i);
        dkv_say_many(call, DKV_ANSWER_ARRAY, consumer ? 3 : 4);
        dkv_say_id(call, pending.id);
        if (!consumer) dkv_say_bytes(call, pending.consumer);
        dkv_say_integer(call, (int64_t)pending.delivered_ms);
        dkv_say_integer(call, (int64_t)pending.n_deliveries);
    }
}

static void say_whole_group(dkv_stream *s, dkv_group group, int64_t count) {
    dkv_call *call = s->call;
    dkv_span consumers = dkv_consumers(s, group.name);
    say_map(call, 7);
    dkv_say_bytes(field(call, "name"), group.name);
    say_progress(s, &group);
    say_pendings(s, group.name, NULL, count);
    dkv_say_many(field(call, "consumers"), DKV_ANSWER_ARRAY, consumers.n);
    for (size_t i = 0; i < consumers.n && !call->has_failed; i++) {
        dkv_consumer one = dkv_consumer_at(s, group.name, consumers.at + i);
        say_map(call, dkv_stream_is_as_in_7_2(call) ? 5 : 4);
        dkv_say_bytes(field(call, "name"), one.name);
        dkv_say_integer(field(call, "seen-time"), (int64_t)one.seen_ms);
        if (dkv_stream_is_as_in_7_2(call)) {
            uint64_t active_ms = dkv_consumer_active_ms(s, group.name, one);
            dkv_say_integer(field(call, "active-time"), (int64_t)active_ms);
        }
        say_pendings(s, group.name, &one.name, count);
    }
}

static bool read_full(dkv_call *call, int64_t *count) {
    bool has_count = call->n == 6 && dkv_call_has(call, 4, "count");
    if (!dkv_call_has(call, 3, "full") || (call->n > 4 && !has_count)) return fail_options(call);
    if (has_count && !dkv_arg_integer(call, 5, count)) return false;
    if (*count <= 0) *count = *count ? FULL_COUNT : -1;
    return true;
}

static void say_end(dkv_stream *s, const char *name, size_t at) {
    field(s->call, name);
    if (s->entries.n) {
        dkv_say_entry(s, at);
    } else {
        dkv_say_nil(s->call);
    }
}

/* There is no radix tree. Its keys are about as many as the leaves. */
void dkv_run_xinfo_stream(dkv_call *call) {
    dkv_stream s;
    int64_t count = FULL_COUNT;
    bool is_full = call->n > 3;
    if (!open_for_info(call, &s) || (is_full && !read_full(call, &count))) return;
    int64_t leaves = (int64_t)((s.entries.bytes + DKV_LEAF_BYTES - 1) / DKV_LEAF_BYTES);
    dkv_span groups = dkv_groups(&s);
    say_map(call, is_full ? 9 : 10);
    dkv_say_size(field(call, "length"), s.entries.n);
    dkv_say_integer(field(call, "radix-tree-keys"), leaves);
    dkv_say_integer(field(call, "radix-tree-nodes"), leaves + 1);
    dkv_say_id(field(call, "last-generated-id"), s.last_id);
    dkv_say_id(field(call, "max-deleted-entry-id"), s.deleted_id);
    dkv_say_integer(field(call, "entries-added"), (int64_t)s.n_added);
    dkv_say_id(field(call, "recorded-first-entry-id"), dkv_stream_id_at(&s, 0));
    if (!is_full) {
        dkv_say_size(field(call, "groups"), groups.n);
        say_end(&s, "first-entry", 0);
        say_end(&s, "last-entry", s.entries.n - 1);
        return;
    }
    field(call, "entries");
    dkv_say_entries(&s, dkv_span_limit((dkv_span){0, s.entries.n}, 0, count, false), false);
    dkv_say_many(field(call, "groups"), DKV_ANSWER_ARRAY, groups.n);
    for (size_t i = 0; i < groups.n && !call->has_failed; i++)
        say_whole_group(&s, dkv_group_at(&s, groups.at + i), count);
}

/* See value/stream_reads.h. */
void dkv_run_xinfo_unread(dkv_call *call) {
    const dkv_value *value = call->value;
    dkv_stream s;
    dkv_group group;
    dkv_id id = DKV_ID_ZERO;
    bool has_group = call->n >= 5, is_last = dkv_call_has(call, 3, has_group ? ">" : "$");
    if (call->n > 6 || (has_group && !is_last)) fail_options(call);
    bool wants_one = dkv_arg_is_last_entry(call, 3);
    if (!is_last && !wants_one) dkv_arg_id(call, 3, &id);
    if (call->n == 6) dkv_arg_stream_name(call, 5);
    int64_t n = DKV_STREAM_NO_STREAM;
    if (value->is_present ? dkv_type_plain(value->type) == DKV_TYPE_STREAM : !has_group) {
        if (!dkv_stream_open(call, &s)) return;
        bool is_known = !has_group || dkv_group_find(&s, call->arg[4], &group);
        if (is_known && is_last) id = has_group ? group.last_id : s.last_id;
        n = is_known ? (int64_t)(s.entries.n - dkv_stream_after(&s, id)) : DKV_STREAM_NO_GROUP;
        if (wants_one) n = n > 0;
        if (!n && call->n == 6 && dkv_consumer_is_due(&s, call->arg[4], call->arg[5]))
            n = DKV_STREAM_CONSUMER_DUE;
    }
    dkv_say_many(call, DKV_ANSWER_ARRAY, 2);
    dkv_say_id(call, id);
    dkv_say_integer(call, n);
}

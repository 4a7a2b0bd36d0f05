/* Commands for lists. The first item is on the left. */
#include <stdlib.h>

#include "value/collection.h"
#include "value/notify.h"

static void insert(dkv_call *call, size_t at, dkv_slice element) {
    dkv_items_edit_insert(call, at, (dkv_item){.name = element});
}

static bool is_at(dkv_call *call, size_t at, dkv_slice element) {
    dkv_slice name = dkv_call_name(call, at);
    call->work += DKV_WORK_VISIT + name.len / DKV_BYTES_PER_WORK;
    return dkv_slice_eq(name, element);
}

void dkv_run_push(dkv_call *call) {
    if (!dkv_call_open(call)) return;
    size_t n = dkv_call_count(call) || !dkv_call_is(call, DKV_ONLY_EXISTING) ? call->n - 2 : 0;
    bool is_right = dkv_call_is(call, DKV_REVERSE);
    for (size_t i = 0; i < n; i++) {
        size_t arg = dkv_span_place((dkv_span){2, n}, i, !is_right);
        insert(call, is_right ? dkv_call_count(call) : 0, call->arg[arg]);
    }
    dkv_say_size(call, dkv_call_count(call) + n);
    dkv_items_edit_apply(call);
}

void dkv_run_pop(dkv_call *call) {
    int64_t count;
    if (call->n > 3) dkv_fail_arity(call);
    if (!dkv_arg_pop_count(call, &count) || !dkv_call_open(call)) return;
    bool is_right = dkv_call_is(call, DKV_REVERSE);
    dkv_span span = dkv_span_at_side(is_right, count, dkv_call_count(call));
    if (!dkv_call_count(call)) {
        dkv_say(call, (dkv_answer){.kind = call->n == 3 ? DKV_ANSWER_NIL_ARRAY : DKV_ANSWER_NIL});
    } else if (call->n == 3) {
        dkv_say_span(call, DKV_ANSWER_ARRAY, span, is_right);
    } else {
        dkv_say_bytes(call, dkv_call_name(call, span.at));
    }
    dkv_items_edit_remove(call, span.at, span.n);
    dkv_items_edit_apply(call);
}

void dkv_run_lmpop(dkv_call *call) {
    dkv_span span;
    bool is_right;
    if (!dkv_collection_begin_mpop(call, "left", "right", &span, &is_right)) return;
    dkv_say_span(call, DKV_ANSWER_ARRAY, span, is_right);
    dkv_items_edit_remove(call, span.at, span.n);
    dkv_items_edit_apply(call);
    dkv_notify_removal(call, is_right ? DKV_NOTIFY_RPOP : DKV_NOTIFY_LPOP);
}

/* The target changes first, because it may be full. */
static void move(dkv_call *call, bool from_right, bool to_right) {
    if (call->command->blocks) dkv_arg_timeout(call, call->n - 1);
    if (!dkv_call_open(call) || !dkv_call_count(call)) {
        dkv_say_nil(call);
        return;
    }
    const dkv_value *source = call->value;
    size_t from = from_right ? dkv_call_count(call) - 1 : 0;
    dkv_slice element = dkv_call_name(call, from);
    dkv_say_bytes(call, element);
    if (!dkv_call_turn(call, 2) || !dkv_call_open(call)) return;
    insert(call, to_right ? dkv_call_count(call) : 0, element);
    dkv_notify(call, to_right ? DKV_NOTIFY_RPUSH : DKV_NOTIFY_LPUSH);
    if (call->value != source) {
        dkv_items_edit_apply(call);
        if (!dkv_call_turn(call, 1) || !dkv_call_open(call)) return;
    }
    dkv_items_edit_remove(call, from, 1);
    dkv_items_edit_apply(call);
    dkv_notify_removal(call, from_right ? DKV_NOTIFY_RPOP : DKV_NOTIFY_LPOP);
}

void dkv_run_lmove(dkv_call *call) {
    bool from_right, to_right;
    if (dkv_arg_side(call, 3, "left", "right", &from_right) &&
        dkv_arg_side(call, 4, "left", "right", &to_right)) {
        move(call, from_right, to_right);
    }
}

void dkv_run_rpoplpush(dkv_call *call) {
    move(call, true, false);
}

/* Whether the list has an item at the index in argument 2. */
static bool find_index(dkv_call *call, size_t *at) {
    int64_t index;
    if (!dkv_call_count(call) || !dkv_arg_integer(call, 2, &index)) return false;
    dkv_span span = dkv_span_of(index, index, dkv_call_count(call));
    *at = span.at;
    return span.n;
}

void dkv_run_lindex(dkv_call *call) {
    size_t at;
    if (dkv_call_open(call) && find_index(call, &at)) {
        dkv_say_bytes(call, dkv_call_name(call, at));
    } else {
        dkv_say_nil(call);
    }
}

void dkv_run_lset(dkv_call *call) {
    size_t at;
    if (!dkv_call_open(call) || !find_index(call, &at)) {
        dkv_fail(call, "ERR %s", dkv_call_count(call) ? "index out of range" : "no such key");
        return;
    }
    dkv_say_ok(call);
    insert(call, at, call->arg[3]);
    dkv_items_edit_remove(call, at, 1);
    dkv_items_edit_apply(call);
}

static bool open_span(dkv_call *call, dkv_span *span) {
    int64_t first, last;
    if (!dkv_arg_integer(call, 2, &first) || !dkv_arg_integer(call, 3, &last)) return false;
    if (!dkv_call_open(call)) return false;
    *span = dkv_span_of(first, last, dkv_call_count(call));
    return true;
}

void dkv_run_lrange(dkv_call *call) {
    dkv_span span;
    if (open_span(call, &span)) dkv_say_span(call, DKV_ANSWER_ARRAY, span, false);
}

void dkv_run_ltrim(dkv_call *call) {
    dkv_span kept;
    if (!open_span(call, &kept)) return;
    dkv_say_ok(call);
    call->has_written = call->value->is_present; /* Redis also announces a trim of nothing */
    dkv_items_edit_remove(call, 0, kept.at);
    dkv_items_edit_remove(call, kept.at + kept.n, dkv_call_count(call) - kept.at - kept.n);
    dkv_items_edit_apply(call);
}

void dkv_run_lrem(dkv_call *call) {
    int64_t count, removed = 0;
    if (!dkv_arg_negatable(call, 2, &count) || !dkv_call_open(call)) return;
    if (!count) dkv_call_want(call, 0, dkv_call_count(call));
    for (size_t i = 0; i < dkv_call_count(call) && !call->has_failed; i++) {
        size_t at = dkv_span_place((dkv_span){0, dkv_call_count(call)}, i, count < 0);
        if (!is_at(call, at, call->arg[3])) continue;
        dkv_items_edit_remove(call, at, 1);
        removed++;
        if (removed == count || -removed == count) break;
    }
    dkv_say_integer(call, removed);
    dkv_items_edit_apply(call);
}

void dkv_run_linsert(dkv_call *call) {
    bool is_after;
    if (!dkv_arg_side(call, 2, "before", "after", &is_after) || !dkv_call_open(call)) return;
    size_t at = 0, n = dkv_call_count(call);
    while (at < n && !call->has_failed && !is_at(call, at, call->arg[3])) at++;
    if (at == n) {
        dkv_say_integer(call, n ? -1 : 0);
        return;
    }
    dkv_say_size(call, n + 1);
    insert(call, at + is_after, call->arg[4]);
    dkv_items_edit_apply(call);
}

/* The options of LPOS. */
typedef struct search {
    int64_t rank;
    int64_t count;  /* 0: all; -1: one, and not in an array */
    int64_t length; /* how many items to look at; 0: all */
} search;

static bool read_search(dkv_call *call, search *s) {
    for (size_t i = 3; i < call->n; i += 2) {
        if (i + 1 == call->n) return dkv_fail_syntax(call);
        if (dkv_call_has(call, i, "count")) {
            dkv_arg_at_least(call, i + 1, 0, "COUNT can't be negative", &s->count);
        } else if (dkv_call_has(call, i, "maxlen")) {
            dkv_arg_at_least(call, i + 1, 0, "MAXLEN can't be negative", &s->length);
        } else if (!dkv_call_has(call, i, "rank")) {
            dkv_fail_syntax(call);
        } else if (dkv_arg_negatable(call, i + 1, &s->rank) && !s->rank) {
            dkv_fail(call,
                     "ERR RANK can't be zero: use 1 to start from the first match, 2 from the "
                     "second ... or use negative to start from the end of the list");
        }
    }
    return !call->has_failed;
}

void dkv_run_lpos(dkv_call *call) {
    search s = {.rank = 1, .count = -1};
    if (!read_search(call, &s) || !dkv_call_open(call)) return;
    dkv_span span = dkv_span_at_side(s.rank < 0, s.length ? s.length : -1, dkv_call_count(call));
    size_t array = s.count < 0 ? 0 : dkv_say_many(call, DKV_ANSWER_ARRAY, 0);
    int64_t matches = 0, found = 0;
    for (size_t i = 0; i < span.n && !call->has_failed; i++) {
        size_t at = dkv_span_place(span, i, s.rank < 0);
        if (!is_at(call, at, call->arg[2]) || ++matches < llabs(s.rank)) continue;
        dkv_say_size(call, at);
        if (++found == llabs(s.count)) break;
    }
    if (s.count >= 0) dkv_say_count(call, array, (size_t)found);
    if (s.count < 0 && !found) dkv_say_nil(call);
}

/* Commands for the entries that a group has delivered, and that nobody has acknowledged. */
#include <stdio.h>

#include "value/pages.h"
#include "value/stream_rows.h"

#define AUTOCLAIM_COUNT 100
#define AUTOCLAIM_LOOKS 10 /* pending entries for each one that it may claim */

/* Opens the stream, and finds the group in argument 2. */
static bool open_group(dkv_call *call, dkv_stream *s, dkv_group *group) {
    if (!dkv_stream_open(call, s)) return false;
    if (dkv_group_find(s, call->arg[2], group)) return true;
    dkv_fail(call, "NOGROUP No such key '%.*s' or consumer group '%.*s'", DKV_QUOTED(call->key),
             DKV_QUOTED(call->arg[2]));
    return false;
}

void dkv_run_xack(dkv_call *call) {
    dkv_stream s;
    dkv_group group;
    dkv_pending pending;
    size_t n = 0, found = 0;
    if (!dkv_stream_open(call, &s)) return;
    const dkv_id *ids = dkv_group_find(&s, call->arg[2], &group) ? dkv_arg_ids(call, 3, &n) : NULL;
    for (size_t i = 0; ids && i < n; i++) {
        if (!dkv_pending_find(&s, group.name, ids[i], &pending)) continue;
        dkv_pending_remove(&s, group.name, &pending);
        found++;
    }
    dkv_say_size(call, found);
    if (found) dkv_stream_store(&s);
}

/* ---- XPENDING ---- */

static void say_summary(dkv_stream *s, dkv_slice group) {
    dkv_call *call = s->call;
    dkv_pendings all = dkv_pendings_of(s, group, NULL);
    dkv_say_many(call, DKV_ANSWER_ARRAY, 4);
    dkv_say_size(call, all.span.n);
    if (!all.span.n) {
        dkv_say_nil(call);
        dkv_say_nil(call);
        dkv_say(call, (dkv_answer){.kind = DKV_ANSWER_NIL_ARRAY});
        return;
    }
    dkv_say_id(call, dkv_pending_at(s, &all, 0).id);
    dkv_say_id(call, dkv_pending_at(s, &all, all.span.n - 1).id);
    dkv_span consumers = dkv_consumers(s, group);
    size_t array = dkv_say_many(call, DKV_ANSWER_ARRAY, 0), n = 0;
    for (size_t i = 0; i < consumers.n && !call->has_failed; i++) {
        char text[24];
        dkv_consumer consumer = dkv_consumer_at(s, group, consumers.at + i);
        size_t owned = dkv_pendings_of(s, group, &consumer.name).span.n;
        if (!owned) continue;
        snprintf(text, sizeof text, "%zu", owned);
        dkv_say_many(call, DKV_ANSWER_ARRAY, 2);
        dkv_say_bytes(call, consumer.name);
        dkv_say_bytes(call, dkv_slice_of(text));
        n++;
    }
    dkv_say_count(call, array, n);
}

static void say_pendings(dkv_stream *s, const dkv_pendings *list, int64_t idle_ms, int64_t count) {
    dkv_call *call = s->call;
    size_t array = dkv_say_many(call, DKV_ANSWER_ARRAY, 0), n = 0;
    for (size_t i = 0; i < list->span.n && (int64_t)n < count && !call->has_failed; i++) {
        dkv_pending pending = dkv_pending_at(s, list, i);
        call->work += DKV_WORK_ITEM;
        if (dkv_idle_ms(call, pending.delivered_ms) < idle_ms) continue;
        dkv_say_many(call, DKV_ANSWER_ARRAY, 4);
        dkv_say_id(call, pending.id);
        dkv_say_bytes(call, pending.consumer);
        dkv_say_integer(call, dkv_idle_ms(call, pending.delivered_ms));
        dkv_say_integer(call, (int64_t)pending.n_deliveries);
        n++;
    }
    dkv_say_count(call, array, n);
}

void dkv_run_xpending(dkv_call *call) {
    dkv_stream s;
    dkv_group group;
    dkv_id first, last;
    int64_t idle_ms = 0, count;
    if (call->n == 3) {
        if (open_group(call, &s, &group)) say_summary(&s, group.name);
        return;
    }
    size_t at = dkv_call_has(call, 3, "idle") ? 5 : 3;
    if (call->n < 6 || call->n > 9 ||
        (at == 5 && dkv_arg_integer(call, 4, &idle_ms) && call->n < 8))
        dkv_fail_syntax(call);
    if (call->has_failed || !dkv_arg_integer(call, at + 2, &count) ||
        !dkv_arg_id_limit(call, at, false, &first) || !dkv_arg_id_limit(call, at + 1, true, &last))
        return;
    const dkv_slice *consumer = at + 3 < call->n ? &call->arg[at + 3] : NULL;
    if ((consumer && !dkv_arg_stream_name(call, at + 3)) || !open_group(call, &s, &group)) return;
    dkv_pendings list = dkv_pendings_between(&s, group.name, consumer, first, last);
    say_pendings(&s, &list, idle_ms, count);
}

/* ---- XCLAIM and XAUTOCLAIM ---- */

typedef struct claim {
    dkv_stream stream;
    dkv_group group;
    int64_t idle_ms;      /* the least */
    int64_t delivered_ms; /* what the entries get */
    int64_t n_deliveries; /* likewise; negative: one more */
    bool only_ids, forces;
    bool has_changed;
    size_t n_claimed;
} claim;

static bool read_integer(dkv_call *call, size_t at, const char *what, int64_t *out) {
    if (dkv_slice_is_number(call->arg[at], out)) return true;
    return dkv_fail(call, "ERR Invalid %s", what);
}

/* Gives a pending entry to the consumer if it has been idle for long enough, and answers with it.
 * Without `former`, it becomes pending. Returns false if the stream no longer has that entry. */
static bool try_claim(claim *c, dkv_id id, const dkv_pending *former) {
    dkv_stream *s = &c->stream;
    size_t at;
    if (!dkv_stream_find(s, id, &at)) {
        if (former) dkv_pending_remove(s, c->group.name, former);
        c->has_changed |= former != NULL;
        return false;
    }
    if (former && dkv_idle_ms(s->call, former->delivered_ms) < c->idle_ms) return true;
    dkv_pending pending = {id, s->call->arg[3], (uint64_t)c->delivered_ms,
                           (former ? former->n_deliveries : 1) + !c->only_ids};
    if (c->n_deliveries >= 0) pending.n_deliveries = (uint64_t)c->n_deliveries;
    dkv_pending_put(s, c->group.name, former, &pending);
    if (c->only_ids) {
        dkv_say_id(s->call, id);
    } else {
        dkv_say_entry(s, at);
    }
    c->n_claimed++;
    c->has_changed = true;
    return true;
}

static void end_claim(claim *c) {
    dkv_stream *s = &c->stream;
    dkv_slice consumer = s->call->arg[3];
    bool is_seen = c->n_claimed || dkv_consumer_is_due(s, c->group.name, consumer);
    if (is_seen) dkv_consumer_touch(s, c->group.name, consumer, c->n_claimed > 0);
    if (is_seen || c->has_changed) dkv_stream_store(s);
}

static bool read_claim_options(dkv_call *call, size_t at, claim *c, dkv_id *last_id) {
    int64_t now_ms = (int64_t)call->context->now_ms, idle_ms;
    for (; at < call->n && !call->has_failed; at++) {
        bool has_more = at + 1 < call->n;
        if (dkv_call_has(call, at, "force")) {
            c->forces = true;
        } else if (dkv_call_has(call, at, "justid")) {
            c->only_ids = true;
        } else if (has_more && dkv_call_has(call, at, "idle")) {
            if (read_integer(call, ++at, "IDLE option argument for XCLAIM", &idle_ms))
                c->delivered_ms = idle_ms < 0 ? now_ms : now_ms - idle_ms;
        } else if (has_more && dkv_call_has(call, at, "time")) {
            read_integer(call, ++at, "TIME option argument for XCLAIM", &c->delivered_ms);
        } else if (has_more && dkv_call_has(call, at, "retrycount")) {
            read_integer(call, ++at, "RETRYCOUNT option argument for XCLAIM", &c->n_deliveries);
        } else if (has_more && dkv_call_has(call, at, "lastid")) {
            dkv_arg_id(call, ++at, last_id);
        } else {
            dkv_fail(call, "ERR Unrecognized XCLAIM option '%.*s'", DKV_QUOTED(call->arg[at]));
        }
    }
    if (c->delivered_ms < 0 || c->delivered_ms > now_ms) c->delivered_ms = now_ms;
    return !call->has_failed;
}

void dkv_run_xclaim(dkv_call *call) {
    claim c = {.delivered_ms = -1, .n_deliveries = -1};
    dkv_id id, last_id = DKV_ID_ZERO, highest = DKV_ID_ZERO;
    size_t end = 5;
    while (end < call->n && dkv_id_parse(call->arg[end], &id, NULL)) end++;
    if (!open_group(call, &c.stream, &c.group) || !dkv_arg_stream_name(call, 3) ||
        !read_integer(call, 4, "min-idle-time argument for XCLAIM", &c.idle_ms) ||
        !read_claim_options(call, end, &c, &last_id))
        return;
    if (dkv_id_cmp(last_id, c.group.last_id) > 0) {
        c.group.last_id = last_id;
        dkv_group_put(&c.stream, &c.group);
        c.has_changed = true;
    }
    size_t array = dkv_say_many(call, DKV_ANSWER_ARRAY, 0);
    for (size_t at = 5; at < end; at++) {
        dkv_pending former;
        dkv_id_parse(call->arg[at], &id, NULL);
        if (dkv_id_cmp(id, highest) <= 0) dkv_stream_apply(&c.stream); /* it may be a repeat */
        highest = id;
        bool is_pending = dkv_pending_find(&c.stream, c.group.name, id, &former);
        if (is_pending || c.forces) try_claim(&c, id, is_pending ? &former : NULL);
    }
    dkv_say_count(call, array, c.n_claimed);
    end_claim(&c);
}

static bool read_autoclaim_options(dkv_call *call, claim *c, int64_t *count) {
    for (size_t at = 6; at < call->n; at++) {
        if (dkv_call_has(call, at, "justid")) {
            c->only_ids = true;
        } else if (at + 1 == call->n || !dkv_call_has(call, at, "count")) {
            return dkv_fail_syntax(call);
        } else if (!dkv_slice_is_number(call->arg[++at], count) || *count < 1 ||
                   *count > INT64_MAX / DKV_ID_BYTES) {
            return dkv_fail(call, "ERR COUNT must be > 0");
        }
    }
    return true;
}

/* Moves the answers from the place `from` on before those at `to`. They are short. */
static void move_ahead(dkv_call *call, size_t from, size_t to) {
    uint8_t moved[2 * DKV_STREAM_ID_TEXT], *data = call->answers->encoded.data;
    size_t len = call->answers->encoded.len - from;
    if (call->has_failed) return;
    memcpy(moved, data + from, len);
    memmove(data + to + len, data + to, from - to);
    memcpy(data + to, moved, len);
}

/* It also reads the leaves of entries with which it does not answer. */
static bool has_done_enough(const dkv_call *call) {
    const dkv_pages *pages = call->context->pages;
    if (call->context->weight) return false; /* a limit makes it heavy instead */
    return dkv_call_answered(call) >= DKV_STREAM_PORTION_BYTES ||
           (pages && pages->read_bytes >= DKV_FIXED_PAGES_BYTES / 2);
}

void dkv_run_xautoclaim(dkv_call *call) {
    claim c = {.delivered_ms = (int64_t)call->context->now_ms, .n_deliveries = -1};
    dkv_id first;
    int64_t count = AUTOCLAIM_COUNT;
    if (!read_integer(call, 4, "min-idle-time argument for XAUTOCLAIM", &c.idle_ms) ||
        !dkv_arg_id_limit(call, 5, false, &first) || !read_autoclaim_options(call, &c, &count) ||
        !open_group(call, &c.stream, &c.group) || !dkv_arg_stream_name(call, 3))
        return;
    dkv_pendings list = dkv_pendings_between(&c.stream, c.group.name, NULL, first, DKV_ID_MAX);
    size_t most = DKV_STREAM_PORTION_BYTES / DKV_STREAM_ID_TEXT, looks, i = 0, n_gone = 0;
    if (call->context->weight && list.span.n > most) most = list.span.n;
    if ((uint64_t)count < most) most = (size_t)count;
    looks = list.span.n < most * AUTOCLAIM_LOOKS ? list.span.n : most * AUTOCLAIM_LOOKS;
    dkv_id *gone = dkv_call_room(call, most, sizeof *gone);
    dkv_say_many(call, DKV_ANSWER_ARRAY, 3);
    size_t array = dkv_say_many(call, DKV_ANSWER_ARRAY, 0);
    for (; i < looks && c.n_claimed + n_gone < most && dkv_stream_goes_on(&c.stream); i++) {
        if (i && has_done_enough(call)) break;
        dkv_pending former = dkv_pending_at(&c.stream, &list, i);
        if (!try_claim(&c, former.id, &former)) gone[n_gone++] = former.id;
    }
    dkv_say_count(call, array, c.n_claimed);
    size_t cursor = call->answers->encoded.len;
    dkv_say_id(call, i < list.span.n ? dkv_pending_at(&c.stream, &list, i).id : DKV_ID_ZERO);
    move_ahead(call, cursor, array);
    dkv_say_many(call, DKV_ANSWER_ARRAY, n_gone);
    for (size_t k = 0; k < n_gone; k++) dkv_say_id(call, gone[k]);
    end_claim(&c);
}

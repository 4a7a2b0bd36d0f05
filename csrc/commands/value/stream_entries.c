/* Commands for the entries of a stream. */
#include "value/notify.h"
#include "value/stream.h"

#define ROUGH_TRIM_MAX 10000 /* entries, unless there is a LIMIT; as in Redis */

/* The options of XADD and XTRIM. */
typedef struct trim {
    enum { NOT_AT_ALL, BY_LENGTH, BY_ID } way;
    bool is_rough; /* only whole leaves */
    bool has_limit;
    bool needs_stream; /* NOMKSTREAM */
    int64_t length, limit;
    dkv_id first;
} trim;

/* Reads MAXLEN or MINID at *at, and moves that on to its last argument. */
static void read_threshold(dkv_call *call, size_t *at, trim *t) {
    if (t->way) {
        dkv_fail(call,
                 "ERR syntax error, MAXLEN and MINID options at the same time are not "
                 "compatible");
    }
    t->way = dkv_call_has(call, (*at)++, "maxlen") ? BY_LENGTH : BY_ID;
    t->is_rough = *at + 1 < call->n && dkv_call_has(call, *at, "~");
    if (t->is_rough || (*at + 1 < call->n && dkv_call_has(call, *at, "="))) ++*at;
    if (t->way == BY_ID) {
        dkv_arg_id(call, *at, &t->first);
    } else if (dkv_arg_integer(call, *at, &t->length) && t->length < 0) {
        dkv_fail(call, "ERR The MAXLEN argument must be >= 0.");
    }
}

/* Returns the place of the first argument that is no option. */
static size_t read_options(dkv_call *call, bool adds, trim *t) {
    size_t at = 2;
    for (; at < call->n && !call->has_failed; at++) {
        bool has_more = at + 1 < call->n;
        if (has_more && (dkv_call_has(call, at, "maxlen") || dkv_call_has(call, at, "minid"))) {
            read_threshold(call, &at, t);
        } else if (has_more && dkv_call_has(call, at, "limit")) {
            t->has_limit = true;
            if (dkv_arg_integer(call, ++at, &t->limit) && t->limit < 0)
                dkv_fail(call, "ERR The LIMIT argument must be >= 0.");
        } else if (adds && dkv_call_has(call, at, "nomkstream")) {
            t->needs_stream = true;
        } else {
            break;
        }
    }
    return at;
}

static bool check_options(dkv_call *call, bool adds, const trim *t) {
    const char *error = NULL;
    if (t->limit && !t->way) {
        error = "LIMIT cannot be used without specifying a trimming strategy";
    } else if (!adds && !t->way) {
        error = "XTRIM must be called with a trimming strategy";
    } else if (t->has_limit && !t->is_rough) {
        error = "LIMIT cannot be used without the special ~ option";
    }
    return error ? dkv_fail(call, "ERR syntax error, %s", error) : !call->has_failed;
}

/* Returns how many entries it has removed. */
static size_t apply_trim(dkv_stream *s, const trim *t) {
    size_t n = 0;
    if (s->call->has_failed) return 0;
    if (t->way == BY_ID) dkv_stream_find(s, t->first, &n);
    if (t->way == BY_LENGTH && (uint64_t)t->length < s->entries.n)
        n = s->entries.n - (size_t)t->length;
    if (t->is_rough) {
        int64_t limit = t->has_limit ? t->limit : ROUGH_TRIM_MAX;
        if (limit && n > (uint64_t)limit) n = (size_t)limit;
        if (n && n < s->entries.n) n = dkv_sequence_leaf_start(s->call, &s->entries, n);
    }
    if (n) dkv_sequence_remove(s->call, &s->entries, 0, n);
    return n;
}

void dkv_run_xtrim(dkv_call *call) {
    trim t = {0};
    dkv_stream s;
    if (read_options(call, false, &t) < call->n) dkv_fail_syntax(call);
    if (!check_options(call, false, &t) || !dkv_stream_open(call, &s)) return;
    size_t n = apply_trim(&s, &t);
    dkv_say_size(call, n);
    if (n) dkv_stream_store(&s);
}

/* Completes the id of a new entry. */
static bool choose_id(dkv_stream *s, bool is_free, bool is_open, dkv_id *id) {
    dkv_id next = s->last_id;
    if (!dkv_id_advance(&next)) {
        return dkv_fail(s->call,
                        "ERR The stream has exhausted the last possible ID, unable to add "
                        "more items");
    }
    if (is_free) *id = (dkv_id){s->call->context->now_ms, 0};
    if (is_free ? id->ms < next.ms || id->ms == s->last_id.ms : is_open && id->ms == next.ms)
        *id = next;
    return dkv_id_cmp(*id, next) >= 0 ||
           dkv_fail(s->call,
                    "ERR The ID specified in XADD is equal or smaller than the target "
                    "stream top item");
}

void dkv_run_xadd(dkv_call *call) {
    trim t = {0};
    dkv_stream s;
    dkv_id id = DKV_ID_ZERO;
    size_t at = read_options(call, true, &t);
    bool is_free = dkv_call_has(call, at, "*"), is_open = false;
    if (at < call->n && !is_free && !dkv_id_parse(call->arg[at], &id, &is_open)) dkv_fail_id(call);
    if (!check_options(call, true, &t)) return;
    if (call->n < at + 3 || (call->n - at) % 2 == 0) {
        dkv_fail_arity(call);
    } else if (!is_free && !is_open && dkv_id_is_zero(id)) {
        dkv_fail(call, "ERR The ID specified in XADD must be greater than 0-0");
    }
    if (!dkv_stream_open(call, &s)) return;
    if (t.needs_stream && !s.is_present) {
        dkv_say_nil(call);
    } else if (choose_id(&s, is_free, is_open, &id)) {
        dkv_say_id(call, id);
        dkv_stream_append(&s, id, (dkv_args){call->arg + at + 1, call->n - at - 1});
        dkv_notify(call, DKV_NOTIFY_XADD);
        if (apply_trim(&s, &t)) dkv_notify(call, DKV_NOTIFY_XTRIM);
        dkv_stream_store(&s);
    }
}

void dkv_run_xdel(dkv_call *call) {
    dkv_stream s;
    size_t n = 0, found = 0;
    if (!dkv_stream_open(call, &s)) return;
    const dkv_id *ids = s.is_present ? dkv_arg_ids(call, 2, &n) : NULL;
    dkv_splice *splices = ids ? dkv_call_room(call, n, sizeof *splices) : NULL;
    for (size_t i = 0, at; splices && i < n; i++) {
        if (!dkv_stream_find(&s, ids[i], &at)) continue;
        splices[found++] = (dkv_splice){.at = at, .removes = 1};
        if (dkv_id_cmp(ids[i], s.deleted_id) > 0) s.deleted_id = ids[i];
    }
    dkv_say_size(call, found);
    if (found && dkv_sequence_splice(call, &s.entries, splices, found)) dkv_stream_store(&s);
}

void dkv_run_xlen(dkv_call *call) {
    dkv_stream s;
    if (dkv_stream_open(call, &s)) dkv_say_size(call, s.entries.n);
}

void dkv_run_xrange(dkv_call *call) {
    dkv_stream s;
    dkv_id first, last;
    int64_t count = INT64_MAX;
    bool is_reverse = dkv_call_is(call, DKV_REVERSE);
    if (!dkv_arg_id_limit(call, is_reverse ? 3 : 2, false, &first) ||
        !dkv_arg_id_limit(call, is_reverse ? 2 : 3, true, &last))
        return;
    for (size_t at = 4; at < call->n; at += 2) {
        if (!dkv_call_has(call, at, "count") || at + 1 == call->n) dkv_fail_syntax(call);
        if (call->has_failed || !dkv_arg_integer(call, at + 1, &count)) return;
    }
    if (!dkv_stream_open(call, &s)) return;
    if (s.is_present && count <= 0) {
        dkv_say(call, (dkv_answer){.kind = DKV_ANSWER_NIL_ARRAY});
        return;
    }
    size_t from = 0, to = dkv_stream_after(&s, last);
    if (!dkv_id_is_zero(first)) dkv_stream_find(&s, first, &from);
    dkv_span span = {from, to > from ? to - from : 0};
    dkv_say_entries(&s, dkv_span_limit(span, 0, count, is_reverse), is_reverse);
}

static bool read_setid_options(dkv_call *call, dkv_id id, int64_t *n_added, dkv_id *deleted) {
    for (size_t at = 3; at < call->n && !call->has_failed; at += 2) {
        if (at + 1 < call->n && dkv_call_has(call, at, "entriesadded")) {
            if (dkv_arg_integer(call, at + 1, n_added) && *n_added < 0)
                dkv_fail(call, "ERR entries_added must be positive");
        } else if (at + 1 == call->n || !dkv_call_has(call, at, "maxdeletedid")) {
            dkv_fail_syntax(call);
        } else if (dkv_arg_id(call, at + 1, deleted) && dkv_id_cmp(id, *deleted) < 0) {
            dkv_fail(call,
                     "ERR The ID specified in XSETID is smaller than the provided "
                     "max_deleted_entry_id");
        }
    }
    return !call->has_failed;
}

void dkv_run_xsetid(dkv_call *call) {
    dkv_stream s;
    dkv_id id, deleted = DKV_ID_ZERO;
    int64_t n_added = -1;
    if (!dkv_arg_id(call, 2, &id) || !read_setid_options(call, id, &n_added, &deleted) ||
        !dkv_stream_open(call, &s))
        return;
    if (!s.is_present) {
        dkv_fail(call, "ERR no such key");
    } else if (dkv_id_cmp(id, s.deleted_id) < 0 && dkv_stream_is_as_in_7_2(call)) {
        dkv_fail(call,
                 "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id");
    } else if (dkv_stream_after(&s, id) < s.entries.n) {
        dkv_fail(call, "ERR The ID specified in XSETID is smaller than the target stream top item");
    } else if (n_added >= 0 && (uint64_t)n_added < s.entries.n) {
        dkv_fail(call,
                 "ERR The entries_added specified in XSETID is smaller than the target stream "
                 "length");
    }
    s.last_id = id;
    if (n_added >= 0) s.n_added = (uint64_t)n_added;
    if (!dkv_id_is_zero(deleted)) s.deleted_id = deleted;
    dkv_say_ok(call);
    dkv_stream_store(&s);
}

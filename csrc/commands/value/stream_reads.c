/* XREAD and XREADGROUP.
 *
 * A light or heavy request (model/weight.h) gets all that it asks for. One exception keeps any
 * backlog readable: a read of new entries without COUNT, by a group or with BLOCK, has a *portion*
 * of BACKLOG_BYTES. Each stream gets an equal share of that, and at least one entry.
 *
 * With fixed limits, every read has a small portion (value/stream.h), and ends when that is used
 * up. So a reader that is far behind catches up in several calls, and no answer is too long after a
 * stream has changed. For the same reasons, XREADGROUP then uses only a share of the request's
 * pages and work. */
#include "base/plant.h"
#include "value/pages.h"
#include "value/stream_rows.h"

#define SHARE 4u /* one in so many; storing the noted rows may need the others */
#define BACKLOG_BYTES (32u << 20)

typedef struct reading {
    dkv_wanted wanted; /* the consumer follows the group */
    int64_t count;     /* not positive: any */
    bool blocks, needs_no_ack;
    size_t end_bytes; /* the answer takes no entry of this stream beyond that */
    size_t earlier_pages_bytes;
} reading;

/* ---- arguments ---- */

size_t dkv_stream_keys_at(dkv_args args) {
    for (size_t at = 1; at + 1 < args.n; at++) {
        dkv_slice word = args.at[at];
        if (dkv_slice_is_word(word, "streams")) return (args.n - at) % 2 ? at + 1 : 0;
        if (!dkv_slice_is_word(word, "noack")) at += dkv_slice_is_word(word, "group") ? 2 : 1;
    }
    return 0;
}

static void read_timeout(dkv_call *call, size_t at, reading *r) {
    int64_t ms;
    if (!dkv_slice_is_number(call->arg[at], &ms)) {
        dkv_fail(call, "ERR timeout is not an integer or out of range");
    } else if (ms < 0) {
        dkv_fail(call, "ERR timeout is negative");
    } else if ((uint64_t)ms + call->context->now_ms > INT64_MAX) {
        dkv_fail(call, "ERR timeout is out of range");
    } else {
        r->blocks = true;
        r->wanted.timeout_ms = (uint64_t)ms;
    }
}

static void need_group_command(dkv_call *call, const char *option) {
    if (call->command->writes) return;
    dkv_fail(call, "ERR The %s option is only supported by XREADGROUP. You called XREAD instead.",
             option);
}

static bool read_options(dkv_call *call, reading *r) {
    dkv_wanted *wanted = &r->wanted;
    bool has_group = call->command->writes;
    for (size_t at = 1; at < call->n && !wanted->key_at && !call->has_failed; at++) {
        size_t more = call->n - at - 1;
        if (more && dkv_call_has(call, at, "block")) {
            read_timeout(call, ++at, r);
        } else if (more && dkv_call_has(call, at, "count")) {
            dkv_arg_integer(call, ++at, &r->count);
        } else if (more && dkv_call_has(call, at, "streams")) {
            wanted->key_at = at + 1;
            wanted->n_keys = more / 2;
            if (more % 2 == 0) break;
            dkv_fail(call,
                     "ERR Unbalanced '%s' list of streams: for each stream key an ID or '%c' must "
                     "be specified.",
                     call->command->name, has_group ? '>' : '$');
        } else if (more >= 2 && dkv_call_has(call, at, "group")) {
            need_group_command(call, "GROUP");
            wanted->group_at = ++at;
            dkv_arg_stream_name(call, at++);
            dkv_arg_stream_name(call, at);
        } else if (dkv_call_has(call, at, "noack")) {
            need_group_command(call, "NOACK");
            r->needs_no_ack = true;
        } else {
            dkv_fail_syntax(call);
        }
    }
    if (!wanted->key_at) dkv_fail_syntax(call);
    if (has_group && !wanted->group_at) dkv_fail(call, "ERR Missing GROUP option for XREADGROUP");
    return !call->has_failed;
}

/* The id after which stream `i` is read. `$`, `+` and `>` give the highest one. */
static bool read_id(dkv_call *call, const reading *r, size_t i, dkv_id *id) {
    size_t at = r->wanted.key_at + r->wanted.n_keys + i;
    *id = DKV_ID_MAX;
    if (dkv_call_has(call, at, "$") || dkv_arg_is_last_entry(call, at)) {
        int sign = call->arg[at].data[0];
        return !r->wanted.group_at ||
               dkv_fail(
                   call,
                   "ERR The %c ID is meaningless in the context of XREADGROUP: you want to read "
                   "the history of this consumer by specifying a proper ID, or use the > ID to "
                   "get new messages. The %c ID would just return an empty result set.",
                   sign, sign);
    }
    if (!dkv_call_has(call, at, ">")) return dkv_arg_id(call, at, id);
    return r->wanted.group_at ||
           dkv_fail(call,
                    "ERR The > ID can be specified only when calling XREADGROUP using the "
                    "GROUP <group> <consumer> option.");
}

bool dkv_stream_read_blocks(const dkv_command *command, dkv_args args, dkv_wanted *out) {
    dkv_answers errors = {0};
    dkv_context none = {.now_ms = 1, .feature_level = DKV_FEATURE_LEVEL_MAX};
    dkv_call call = {
        .context = &none, .command = command, .arg = args.at, .n = args.n, .answers = &errors};
    reading r = {0};
    dkv_id id;
    bool blocks = read_options(&call, &r) && r.blocks;
    for (size_t i = 0; blocks && i < r.wanted.n_keys; i++)
        blocks = read_id(&call, &r, i, &id) && (!r.wanted.group_at || !dkv_id_cmp(id, DKV_ID_MAX));
    dkv_buf_free(&errors.encoded);
    *out = r.wanted;
    return blocks;
}

bool dkv_stream_unread_of(dkv_slice answers, dkv_stream_unread *out) {
    dkv_answer both = dkv_answers_next(&answers);
    if (both.kind != DKV_ANSWER_ARRAY || both.n != 2) return false;
    dkv_answer id = dkv_answers_next(&answers);
    if (!id.bytes.len || id.bytes.len >= sizeof out->id) return false;
    *out = (dkv_stream_unread){.n = dkv_answers_next(&answers).number};
    memcpy(out->id, id.bytes.data, id.bytes.len);
    return true;
}

/* ---- reading ---- */

static bool open_one(dkv_call *call, const reading *r, size_t i, dkv_stream *s, dkv_group *group) {
    if (!dkv_call_turn(call, r->wanted.key_at + i) || !dkv_stream_open(call, s)) return false;
    dkv_slice name = call->arg[r->wanted.group_at];
    if (!r->wanted.group_at || dkv_group_find(s, name, group)) return dkv_call_has_time(call);
    dkv_fail(call,
             "NOGROUP No such key '%.*s' or consumer group '%.*s' in XREADGROUP with GROUP option",
             DKV_QUOTED(call->key), DKV_QUOTED(name));
    return false;
}

static size_t pages_bytes(const dkv_call *call) {
    const dkv_pages *pages = call->context->pages;
    return pages ? pages->read_bytes + pages->made_bytes : 0;
}

static bool has_used_share(const dkv_call *call, const reading *r) {
    const dkv_limits *limits = dkv_call_limits(call);
    size_t bytes = pages_bytes(call) - r->earlier_pages_bytes + call->edits.len;
    if (!r->wanted.group_at || call->context->weight) return false;
    return bytes >= DKV_FIXED_PAGES_BYTES / SHARE ||
           call->work - call->earlier_work >= limits->command_work / SHARE;
}

/* Where the answer for stream `i` ends. `is_again`: it is about pending entries. */
static size_t end_of_share(const dkv_call *call, const reading *r, size_t i, bool is_again) {
    size_t portion = DKV_STREAM_PORTION_BYTES, said = dkv_call_answered(call);
    if (call->context->weight) {
        if (is_again || r->count > 0 || !(r->blocks || r->wanted.group_at)) return SIZE_MAX;
        portion = BACKLOG_BYTES;
    }
    return said < portion ? said + (portion - said) / (r->wanted.n_keys - i) : said;
}

static bool has_room(const dkv_call *call, const reading *r, size_t n) {
    if (r->count > 0 && n >= (uint64_t)r->count) return false;
    return !n || (dkv_call_answered(call) < r->end_bytes && !has_used_share(call, r));
}

/* Answers with the entries from a place on. `group` may be NULL. Returns their number. */
static size_t say_new(dkv_stream *s, const reading *r, dkv_group *group, size_t at) {
    dkv_call *call = s->call;
    size_t n = 0;
    for (; at + n < s->entries.n && has_room(call, r, n) && !call->has_failed; n++) {
        dkv_id id = dkv_say_entry(s, at + n);
        if (!group) continue;
        dkv_group_pass(s, group, at + n, id);
        if (r->needs_no_ack) continue;
        dkv_pending former,
            pending = {id, call->arg[r->wanted.group_at + 1], call->context->now_ms, 1};
        bool was_pending = dkv_pending_find(s, group->name, id, &former);
        dkv_pending_put(s, group->name, was_pending ? &former : NULL, &pending);
    }
    if (group) dkv_group_put(s, group);
    return n;
}

/* The same for the pending entries of the consumer, from an id on. */
static size_t say_again(dkv_stream *s, const reading *r, dkv_slice group, dkv_id first) {
    dkv_call *call = s->call;
    const dkv_slice *consumer = &call->arg[r->wanted.group_at + 1];
    dkv_pendings list = dkv_pendings_between(s, group, consumer, first, DKV_ID_MAX);
    size_t n = 0, at;
    for (; n < list.span.n && has_room(call, r, n) && dkv_stream_goes_on(s); n++) {
        dkv_pending pending = dkv_pending_at(s, &list, n);
        if (dkv_stream_find(s, pending.id, &at)) {
            dkv_say_entry(s, at);
            pending.delivered_ms = call->context->now_ms;
            pending.n_deliveries++;
            dkv_pending_put(s, group, &pending, &pending);
        } else {
            dkv_say_many(call, DKV_ANSWER_ARRAY, 2);
            dkv_say_id(call, pending.id);
            dkv_say(call, (dkv_answer){.kind = DKV_ANSWER_NIL_ARRAY});
        }
    }
    return n;
}

/* Returns whether it has answered with the stream. */
static bool read_one(dkv_call *call, reading *r, size_t i) {
    dkv_stream s;
    dkv_group found = {0}, *group = r->wanted.group_at ? &found : NULL;
    dkv_id id;
    if (!open_one(call, r, i, &s, &found) || !read_id(call, r, i, &id)) return false;
    bool is_again = group && dkv_id_advance(&id);
    size_t at = is_again ? 0 : dkv_stream_after(&s, group ? group->last_id : id);
    if (at && dkv_call_has(call, r->wanted.key_at + r->wanted.n_keys + i, "+")) at--;
    bool answers = is_again || at < s.entries.n;
    if (answers) {
        r->end_bytes = end_of_share(call, r, i, is_again);
        dkv_say_bytes(call, call->key);
        size_t array = dkv_say_many(call, DKV_ANSWER_ARRAY, 0);
        dkv_say_count(call, array,
                      is_again ? say_again(&s, r, found.name, id) : say_new(&s, r, group, at));
    }
    dkv_slice consumer = call->arg[r->wanted.group_at + 1];
    if (!group || !(answers || dkv_consumer_is_due(&s, group->name, consumer))) return answers;
    dkv_consumer_touch(&s, group->name, consumer, answers && !is_again && !r->needs_no_ack);
    return dkv_stream_store(&s) && answers;
}

void dkv_run_xread(dkv_call *call) {
    reading r = {0};
    dkv_stream s;
    dkv_group group;
    dkv_id id;
    if (!read_options(call, &r)) return;
    for (size_t i = 0; i < r.wanted.n_keys; i++) {
        if (!open_one(call, &r, i, &s, &group) || !read_id(call, &r, i, &id)) return;
    }
    size_t map = dkv_say_many(call, DKV_ANSWER_BY_KEY, 0), n = 0;
    r.earlier_pages_bytes = pages_bytes(call);
    for (size_t i = 0; i < r.wanted.n_keys && !(n && has_used_share(call, &r)); i++) {
        bool is_complete = call->context->weight && !DKV_PLANTED(STARVE_LAST_STREAM);
        if (is_complete || dkv_call_answered(call) < DKV_STREAM_PORTION_BYTES)
            n += read_one(call, &r, i);
    }
    dkv_say_count(call, map, 2 * n);
    if (n || call->has_failed) return;
    call->answers->encoded.len = map;
    dkv_say(call, (dkv_answer){.kind = DKV_ANSWER_NIL_ARRAY});
}

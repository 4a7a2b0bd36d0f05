/* Reads the commands of one client, and begins them as far as there is room for their answers.
 *
 * A session does the first of these things that applies. Each holds up those below it:
 *
 *   state               what is true in it                    what it does
 *   notices are due     the client tracks keys                sends them between two answers
 *   has_long            the next answer is a long one         moves a part of it to `out`
 *   n_deferred > 0      a batch waits for earlier writes      sends it then; holds up nothing
 *   n_stopped > 0       a batch has run only in part          sends the rest when its turn has come
 *   pop                 no slot is due; all replies are its   takes an item, or sleeps
 *   group               the same                              answers its members after the reply
 *   many                the same                              asks for more keys or pages
 *   watch.n_asked > 0   the last slots are those of WATCH     asks for more keys
 *   n_holding > 0       a request may touch any key           waits for the reply
 *   exec                the queue is closed                   begins the commands after EXEC
 *   inbox has bytes     answers are due                       waits for them
 *   replies is SKIPS    the latest command has no answer      waits until it has ended
 *   n_refused > 0       no command will run any more          answers them with errors
 *   is_skipping         a part of a command was used          skips the rest, then answers
 *   otherwise                                                 begins or queues the next command */
#include <assert.h>
#include <stdlib.h>

#include "redis/answers/inbox.h"
#include "redis/answers/internal.h"
#include "redis/blocking/internal.h"
#include "redis/commands/internal.h"
#include "redis/exec/internal.h"
#include "redis/requests/internal.h"

#define GATHERED_MAX 1024u     /* commands of a pipeline in one batch ... */
#define GATHERED_BYTES 262144u /* ... and their bytes */

typedef dkv_redis_session session;

/* ---- life ---- */

void dkv_redis_session_init(session *s, dkv_redis *redis, const dkv_caller *caller) {
    *s = (session){.redis = redis,
                   .number = ++redis->last_id,
                   .next = redis->sessions,
                   .caller = caller,
                   .protocol = 2};
    if (s->next) s->next->prev = s;
    redis->sessions = s;
    redis->n_sessions++;
    redis->n_begun++;
    s->client = (dkv_stats_client){.id = s->number, .caller = caller, .name = &s->name};
    if (redis->stats) s->client.since_ns = s->client.latest_ns = *redis->stats->options.now_ns;
}

void dkv_redis_session_end(session *s) {
    if (s->has_ended) return;
    s->has_ended = true;
    if (s->next) s->next->prev = s->prev;
    *(s->prev ? &s->prev->next : &s->redis->sessions) = s->next;
    s->redis->n_sessions--;
    for (uint32_t i = 0; i < s->cap_slots; i++) dkv_buf_free(&s->slots[i].bytes);
    while (s->batches) dkv_redis_batch_del(s, s->batches);
    dkv_redis_exec_end(s);
    dkv_redis_unpin_libraries(s);
    dkv_redis_multi_end(s);
    if (s->many) dkv_redis_many_give_up(s);
    dkv_redis_pop_end(s);
    dkv_redis_group_end(s);
    dkv_replication_end(s);
    dkv_redis_tracking_end(s);
    dkv_redis_monitor_end(s);
    dkv_redis_channels_end(s);
    dkv_buf_free(&s->out);
    dkv_buf_free(&s->withheld.bytes);
    s->held_bytes = s->many_bytes = 0;
}

void dkv_redis_session_free(session *s) {
    dkv_redis_session_end(s);
    dkv_redis_many_end(s);
    dkv_redis_listing_end(s);
    free(s->slots);
    dkv_buf_free(&s->name);
    dkv_buf_free(&s->library);
    dkv_buf_free(&s->library_version);
}

void dkv_redis_free(dkv_redis *redis) {
    assert(!redis->sessions);
    dkv_redis_scripts_free(redis);
    dkv_redis_libraries_free(redis);
    dkv_redis_sentinel_free(&redis->sentinel);
    dkv_renewals_free(&redis->channels.renewals);
    dkv_buf_free(&redis->hot);
    free(redis->reader.args);
}

bool dkv_redis_is_idle(const session *s) {
    return !dkv_redis_has_due(s) && !s->many && !s->exec && !s->n_refused && !s->pop && !s->group &&
           !s->watch.n_asked && !dkv_inbox_has_any(s);
}

/* CLIENT REPLY: drops the answers that have come since `out` had this length. Publications are not
 * among them, because they go through the inbox meanwhile. */
static void mute(session *s, size_t len) {
    if (s->replies != DKV_REDIS_REPLIES_ON && len < s->out.len) s->out.len = len;
}

void dkv_redis_reply(session *s, uint64_t id, const dkv_reply *reply) {
    size_t len = s->out.len;
    assert(s->in_flight);
    s->in_flight--;
    if (id == DKV_REDIS_LIBRARIES) {
        dkv_redis_libraries_reply(s, reply);
        return;
    }
    if (s->has_ended) return;
    s->redis->work_bytes += reply->value.len;
    if (dkv_version_cmp(reply->version, s->last_seen) > 0) s->last_seen = reply->version;
    if (reply->outcome == DKV_OUTCOME_APPLIED) dkv_replication_note_write(s, reply);
    if (s->tracker.reads.len) dkv_redis_tracking_reply(s, id, reply);
    if (id & DKV_REDIS_LISTENS) {
        dkv_redis_listen_reply(s, id, reply);
    } else if (id & DKV_REDIS_POPS) {
        dkv_redis_pop_reply(s, id, reply);
    } else if (id & DKV_REDIS_GROUP) {
        dkv_redis_group_reply(s, reply);
    } else if (s->many) {
        if (s->client.run) s->client.run->has_failed |= dkv_stats_is_failure(reply);
        dkv_redis_many_reply(s, id, reply);
    } else {
        dkv_redis_slot_reply(s, id, reply);
    }
    mute(s, len);
}

/* ---- commands ---- */

static dkv_args args_of(const dkv_resp_reader *reader) {
    return (dkv_args){reader->args, reader->n};
}

static void advance(dkv_slice *in, size_t len) {
    *in = (dkv_slice){in->data + len, in->len - len};
}

/* Adds the commands for the same key that follow in `in`, and returns their length. A command of a
 * later feature level travels alone, because the node refuses its whole request. */
static size_t gather(session *s, dkv_redis_batch *batch, const dkv_command *first, dkv_slice in) {
    dkv_resp_reader *reader = &s->redis->reader;
    dkv_slice left = in;
    if (!in.len || s->tracker.marks_next || !dkv_redis_has_batches(s)) return 0;
    uint8_t level = dkv_redis_now_of(s).feature_level;
    if (first->level > level) return 0;
    while (batch->n_unrun < GATHERED_MAX && dkv_resp_read(reader, left) == DKV_RESP_COMMAND &&
           reader->n && !dkv_redis_is_http(reader)) {
        dkv_redis_command next = dkv_redis_find(s, args_of(reader));
        bool joins = next.has_one_key && dkv_slice_eq(next.key, dkv_buf_slice(&batch->key)) &&
                     batch->commands.len + reader->len + next.source.len <= GATHERED_BYTES &&
                     !dkv_redis_must_wait(s, next.key, dkv_redis_rights_of(next.row)) &&
                     dkv_redis_may_join(s, batch->rights, &next);
        if (!joins || dkv_redis_blocks(&next) || next.row->level > level) break;
        dkv_redis_batch_add(s, batch, &next);
        dkv_redis_count(s, &next, false);
        advance(&left, reader->len);
    }
    return in.len - left.len;
}

/* Adds the command to a deferred batch for its key, if there is one that can take it. */
static bool join_deferred(session *s, const dkv_redis_command *command) {
    dkv_redis_batch *batch = dkv_redis_deferred_for(s, command);
    if (!batch || batch->n_unrun >= GATHERED_MAX ||
        batch->commands.len + s->redis->reader.len > GATHERED_BYTES ||
        command->row->level > dkv_redis_now_of(s).feature_level ||
        !dkv_redis_may_join(s, batch->rights, command))
        return false;
    dkv_redis_batch_add(s, batch, command);
    batch->may_stop = true;
    if (command->row->adds) batch->before = s->next_slot;
    dkv_redis_send_batch(s, batch, DKV_REDIS_ANSWERS, 1);
    return true;
}

static bool begin_batch(session *s, const dkv_redis_command *command, dkv_slice *rest) {
    if (!s->tracker.mode && join_deferred(s, command)) return true;
    if (dkv_redis_must_wait(s, command->key, dkv_redis_rights_of(command->row))) return false;
    dkv_redis_batch *batch = dkv_redis_batch_new(s, command->key);
    if (!batch) return true;
    dkv_redis_batch_add(s, batch, command);
    advance(rest, gather(s, batch, command->row, *rest));
    s->shares_much = batch->n_unrun > 1 && batch->commands.len >= DKV_REDIS_MUCH_BYTES;
    s->has_more = rest->len;
    batch->may_stop = batch->n_unrun > 1;
    batch->may_grow = batch->awaits && command->row->level <= dkv_redis_now_of(s).feature_level;
    dkv_redis_send_batch(s, batch, DKV_REDIS_ANSWERS, batch->n_unrun);
    return true;
}

static bool begin_found(session *s, const dkv_redis_command *command, dkv_slice *rest) {
    if (s->queue.is_open && !dkv_redis_is(command, DKV_REDIS_IS_IMMEDIATE)) {
        bool publishes = command->own && command->own->right == DKV_REDIS_PUBLISHES;
        if (publishes && dkv_redis_refuse_channel(s, command->args.at[1])) return true;
        return dkv_redis_refuse_forbidden(s, command) || dkv_redis_enqueue(s, command);
    }
    if (dkv_redis_blocks(command) && s->redis->port->look_out) {
        return dkv_redis_pop_begin(s, command);
    }
    if (dkv_redis_is_for_batch(command)) return begin_batch(s, command, rest);
    return dkv_redis_perform(s, command);
}

/* A command is shown before it begins, because it may overwrite the reader then. */
static void show_once(session *s, dkv_args args) {
    if (s->is_shown) return;
    dkv_redis_command command = dkv_redis_find(s, args);
    dkv_redis_show(s, &command);
    s->is_shown = true;
}

static bool fail_as_busy(session *s, const char *why) {
    char text[DKV_REDIS_ERROR_MAX];
    dkv_reply refusal = {DKV_ERR_BUSY, DKV_OUTCOME_NOT_APPLIED, .detail = dkv_slice_of(why)};
    dkv_redis_describe(s, &refusal, false, text);
    return dkv_redis_fail(s, "%s", text);
}

#define OVERLOADED "the node is overloaded; nothing was changed: try again later, or add nodes"

/* A write is shed only if nothing follows it, and its pipeline has not written. Otherwise the
 * pipeline would have a hole, and go-redis would retry the writes that have succeeded. */
static dkv_redis_admission admit_write(session *s, bool may_refuse) {
    if (!s->redis->port->admit_write) return DKV_REDIS_ADMITTED;
    may_refuse &=
        !s->has_more && !s->n_writes && !dkv_redis_has_due(s) && s->replies == DKV_REDIS_REPLIES_ON;
    dkv_redis_admission admission = s->redis->port->admit_write(s, may_refuse);
    if (admission == DKV_REDIS_SHED) {
        dkv_redis_count_busy(s, OVERLOADED);
        fail_as_busy(s, OVERLOADED);
    }
    return admission;
}

/* A MULTI counts as a write. If it were shed, its commands would run one by one. Blocking pops
 * are not held back, because queues must drain. */
static dkv_redis_admission admit(session *s, const dkv_redis_command *command) {
    if (command->row ? command->row->writes : dkv_redis_is(command, DKV_REDIS_IS_WRITE))
        return dkv_redis_blocks(command) ? DKV_REDIS_ADMITTED : admit_write(s, true);
    bool is_multi = command->own && dkv_slice_is_word(command->args.at[0], "multi");
    return is_multi ? admit_write(s, false) : DKV_REDIS_ADMITTED;
}

/* Returns false if the command must wait. `in` begins with it, and `rest` follows it. Afterwards,
 * `rest` is what the session has not used. */
static bool begin_command(session *s, dkv_args args, dkv_slice in, dkv_slice *rest) {
    dkv_request request;
    dkv_redis_admission admission = DKV_REDIS_ADMITTED;
    s->has_more = rest->len;
    if (s->levels.has_halted) return fail_as_busy(s, DKV_REDIS_HALTED);
    bool is_free = !s->is_stranger && !s->queue.is_open && !dkv_redis_only_listens(s);
    if (is_free && dkv_redis_is_plain(args, &request)) {
        dkv_stats *stats = s->redis->stats;
        if (dkv_op_writes(request.op)) admission = admit_write(s, true);
        if (admission) return admission == DKV_REDIS_SHED;
        if (s->redis->monitors) show_once(s, args);
        if (!dkv_redis_send_plain(s, &request)) return false;
        if (stats) dkv_stats_count(stats, &s->client, stats->of_op[request.op]);
        return true;
    }
    dkv_redis_command command = dkv_redis_find(s, args);
    if (is_free && command.fits) admission = admit(s, &command);
    if (admission) return admission == DKV_REDIS_SHED;
    if (dkv_redis_is(&command, DKV_REDIS_NAMES_FUNCTION) && command.fits && !s->is_stranger &&
        !dkv_redis_find_function(s, &command))
        return false;
    if (is_free && rest->len && !s->is_shown && dkv_redis_group_may_begin(s, &command)) {
        dkv_redis_group_begin(s, in);
        *rest = in;
        return true;
    }
    bool is_refused = dkv_redis_refuse(s, &command);
    if (!is_refused && s->redis->monitors) show_once(s, args);
    if (!is_refused && !begin_found(s, &command, rest)) return false;
    dkv_redis_tally(s, &command, is_refused);
    return true;
}

/* The same after CLIENT REPLY SKIP. No later command may share the request of this one. */
static bool begin_unanswered(session *s, dkv_args args, dkv_slice in, const dkv_slice *rest) {
    dkv_slice none = {rest->data, 0};
    s->replies = DKV_REDIS_SKIPS;
    if (begin_command(s, args, in, &none)) return true;
    s->replies = DKV_REDIS_SKIPS_NEXT;
    return false;
}

/* ---- commands that do not run ---- */

#define REFUSED                                                                              \
    "ERR the pipeline is too long for limits.pipeline_memory: neither this command nor any " \
    "later one of this connection has run"

static void answer_refused(session *s) {
    s->n_refused--;
    if (s->replies == DKV_REDIS_SKIPS_NEXT) s->replies = DKV_REDIS_SKIPS;
    dkv_redis_begin(s);
    dkv_redis_error(s, REFUSED);
}

void dkv_redis_refuse_rest(session *s) {
    s->refuses = true;
    s->needed = 0;
    dkv_redis_count_busy(s,
                         "a pipeline is too long: read its replies earlier, or raise "
                         "limits.pipeline_memory");
}

static size_t begin_skip(session *s, const char *error) {
    s->rest = s->redis->reader.rest;
    s->rest_error = error;
    s->needed = 0;
    return s->redis->reader.rest_at;
}

static void answer_skipped(session *s) {
    if (s->replies == DKV_REDIS_SKIPS_NEXT) s->replies = DKV_REDIS_SKIPS;
    dkv_redis_fail(s, "%s", s->rest_error);
}

/* Returns false if more bytes are needed. */
static bool skip(session *s, dkv_slice *in) {
    size_t skipped = dkv_resp_skip(&s->rest, *in);
    s->is_broken |= skipped == SIZE_MAX;
    if (!s->is_broken) advance(in, skipped);
    if (dkv_redis_is_skipping(s)) return false;
    s->tracker.marks_next = false;
    s->has_more = in->len;
    if (s->refuses) {
        s->n_refused++;
    } else {
        answer_skipped(s);
    }
    return true;
}

/* ---- reading ---- */

#define TOO_LONG_FORMER                                                                        \
    "ERR the command is too long: a value has at most 1,048,576 bytes, and a command 16 MiB, " \
    "until `dkv upgrade finish`; nothing was changed"

#define TOO_MANY_ARGUMENTS                                                                       \
    "ERR the command is too long: it can have at most 2,796,202 arguments, including its name; " \
    "nothing was changed: send fewer items at once"

_Static_assert(DKV_RESP_ARGS_MAX == 2796202, "the error and the manual name this number");

static const char *why_too_long(session *s) {
    if (s->redis->reader.rest.args > DKV_RESP_ARGS_MAX) return TOO_MANY_ARGUMENTS;
    return dkv_redis_has_heavy(s) ? DKV_REDIS_TOO_LONG : TOO_LONG_FORMER;
}

static bool end_with_error(session *s, const char *text, const char *more) {
    if (s->refuses) {
        s->n_refused++;
    } else {
        dkv_redis_fail(s, "%s%s", text, more);
    }
    s->closes = true;
    return false;
}

static bool use_command(session *s, dkv_slice *in) {
    const dkv_resp_reader *reader = &s->redis->reader;
    dkv_slice rest = *in;
    if (dkv_redis_is_http(reader)) {
        if (s->refuses) return end_with_error(s, "", "");
        s->waits = dkv_redis_is_idle(s) ? DKV_REDIS_FOUND_HTTP : DKV_REDIS_AWAITS_ANSWER;
        return false;
    }
    advance(&rest, reader->len);
    bool uses_mark =
        s->tracker.mode && !s->refuses && reader->n && dkv_redis_tracker_choose(s, args_of(reader));
    if (reader->n && s->refuses) {
        s->n_refused++;
    } else if (reader->n && !(s->replies == DKV_REDIS_SKIPS_NEXT
                                  ? begin_unanswered(s, args_of(reader), *in, &rest)
                                  : begin_command(s, args_of(reader), *in, &rest))) {
        s->waits = DKV_REDIS_AWAITS_ANSWER;
        return false;
    }
    if (s->pin.is_wanted && !s->exec) dkv_redis_unpin_libraries(s);
    s->is_shown = false;
    if (uses_mark) s->tracker.marks_next = false;
    size_t used = in->len - rest.len;
    s->singly_bytes -= used < s->singly_bytes ? used : s->singly_bytes;
    *in = rest;
    return true;
}

/* Uses the next command. Returns false if there is none, or if it must wait. */
static bool read_next(session *s, dkv_slice *in) {
    dkv_resp_reader *reader = &s->redis->reader;
    s->waits = DKV_REDIS_AWAITS_BYTES;
    if (s->closes || !in->len || in->len < s->needed) return false;
    s->needed = 0;
    if (dkv_redis_is_skipping(s)) return skip(s, in);
    dkv_resp_result result = dkv_resp_read(reader, *in);
    if (result == DKV_RESP_TOO_LONG && !s->is_stranger && !s->refuses && dkv_redis_has_heavy(s)) {
        reader->allows_long = true;
        result = dkv_resp_read(reader, *in);
        reader->allows_long = false;
        s->is_long |= result != DKV_RESP_TOO_LONG;
    }
    bool is_long = result == DKV_RESP_TOO_LONG ||
                   (result == DKV_RESP_INCOMPLETE && reader->len > DKV_REDIS_STRANGER_MAX);
    if (s->is_stranger && is_long) {
        return end_with_error(s, "NOAUTH ",
                              "this command is too long for a client that has not logged in");
    }
    /* Skipping needs no buffer, but works only for arrays. */
    if (s->refuses && is_long && in->data[0] == '*') result = DKV_RESP_TOO_LONG;
    switch (result) {
    case DKV_RESP_COMMAND: return use_command(s, in);
    case DKV_RESP_INCOMPLETE: s->needed = reader->len; return false;
    case DKV_RESP_INVALID: return end_with_error(s, "ERR Protocol error: ", reader->why);
    case DKV_RESP_TOO_LONG: advance(in, begin_skip(s, why_too_long(s))); return true;
    }
    return false;
}

/* Like `step`, from `pop` on in the table above. */
static bool step_commands(session *s, dkv_slice *in) {
    if (s->pop) return dkv_redis_pop_continue(s);
    if (s->group) return dkv_redis_group_continue(s, in);
    if (s->many) return dkv_redis_many_continue(s);
    if (s->watch.n_asked) return dkv_redis_watch_continue(s);
    if (s->n_holding) return false;
    if (!dkv_redis_has_room(s) || !dkv_redis_may_go_on(s)) return false;
    if (s->exec) return dkv_redis_exec_step(s);
    if (dkv_inbox_has_any(s)) return false;
    if (s->tracker.due.first || s->tracker.owes_null) return !dkv_redis_has_due(s) && !s->n_pooled;
    if (s->replies == DKV_REDIS_SKIPS) {
        if (dkv_redis_has_due(s)) return false;
        s->replies = DKV_REDIS_REPLIES_ON;
    }
    if (!s->n_refused) return read_next(s, in);
    answer_refused(s);
    return true;
}

/* Returns false if the session must wait, see `waits`. */
static bool step(session *s, dkv_slice *in) {
    if (dkv_redis_tracker_has_news(&s->tracker) && !dkv_redis_send_notices(s)) return false;
    size_t len = s->out.len;
    s->waits = DKV_REDIS_AWAITS_ANSWER;
    if (s->n_pooled && (dkv_inbox_is_moving(s) || dkv_redis_has_long(s))) {
        if (!dkv_redis_may_go_on(s)) return false;
        if (dkv_inbox_is_moving(s)) {
            dkv_inbox_move(s);
        } else {
            dkv_redis_move_long(s);
            mute(s, len);
        }
        return true;
    }
    bool goes_on = dkv_redis_resend(s);
    mute(s, len);
    if (!goes_on) return false;
    if (dkv_inbox_has_any(s)) dkv_inbox_move(s);
    if (s->n_pooled && (dkv_inbox_is_moving(s) || dkv_redis_has_long(s))) return true;
    len = s->out.len;
    goes_on = step_commands(s, in);
    mute(s, len);
    return goes_on;
}

size_t dkv_redis_run(session *s, dkv_slice in) {
    dkv_slice left = in;
    assert(!s->has_ended);
    while (dkv_redis_only_counts(s) && !s->is_broken && read_next(s, &left)) continue;
    for (bool goes_on = true; goes_on && !s->is_broken;) {
        goes_on = step(s, &left);
        dkv_redis_hold_last(s);
        dkv_redis_release_array(s);
    }
    /* The last step may have got a reply. */
    if (dkv_redis_tracker_has_news(&s->tracker)) dkv_redis_send_notices(s);
    dkv_resp_trim(&s->redis->reader);
    s->has_more = left.len || dkv_redis_is_skipping(s);
    if (!s->has_more && dkv_redis_is_idle(s)) s->n_writes = 0;
    return in.len - left.len;
}

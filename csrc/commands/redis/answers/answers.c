/* The answers of one session, in the order of its commands. An answer goes into `out` if it is the
 * next one, and otherwise waits in its slot of the ring buffer, or in its batch. */
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "redis/answers/internal.h"

#define SLOTS_FIRST 8u
#define PORTION_BYTES 262144u /* of long answers */
#define WITHHELD_MAX 4194304u

typedef dkv_redis_session session;

/* A map does not shrink when its entries end. */
static size_t memory_of_tracker(const dkv_redis_tracker *tracker) {
    size_t n_paid = tracker->entries.len * DKV_TRACKED_ENTRY_SLOTS;
    size_t n_spare = tracker->entries.cap > n_paid ? tracker->entries.cap - n_paid : 0;
    return n_spare * sizeof(dkv_map_slot) + tracker->prefixes.bytes;
}

size_t dkv_redis_memory(const session *s) {
    return s->out.cap + s->queue.commands.cap + s->queue.scripts.cap + s->watch.memory +
           s->held_bytes + s->batch_bytes + s->many_bytes + s->sleeper_bytes + s->subscriber.bytes +
           s->subscriber.inbox.cap + s->subscriber.answers.cap + s->withheld.bytes.cap +
           memory_of_tracker(&s->tracker);
}

/* ---- the array of an EXEC ---- */

static bool is_within_array(const session *s) {
    if (dkv_redis_has_due(s)) return dkv_redis_slot_at(s, s->first_slot)->is_in_array;
    return s->exec && s->exec->has_head;
}

static void release(session *s) {
    if (!s->withheld.is_open) return;
    dkv_redis_check(s, dkv_buf_append(&s->out, dkv_buf_slice(&s->withheld.bytes)));
    dkv_buf_free(&s->withheld.bytes);
    s->withheld.is_open = false;
    s->tracker.progress = UINT64_MAX;
}

void dkv_redis_open_array(session *s) {
    release(s);
    s->withheld.is_open = (s->tracker.mode || s->is_target) && s->replies == DKV_REDIS_REPLIES_ON;
    s->withheld.first_slot = s->first_slot;
}

void dkv_redis_release_array(session *s) {
    if (s->withheld.is_open && (!is_within_array(s) || s->withheld.bytes.len > WITHHELD_MAX))
        release(s);
}

bool dkv_redis_is_within_answer(const session *s) {
    if (s->withheld.is_open || s->replies == DKV_REDIS_REPLIES_OFF) return false;
    return dkv_redis_has_long(s) || is_within_array(s);
}

/* ---- batches ---- */

void dkv_redis_batch_count(session *s, dkv_redis_batch *batch) {
    size_t memory = sizeof *batch + batch->key.cap + batch->commands.cap + batch->conditions.cap +
                    batch->answers.cap;
    s->batch_bytes += memory - batch->memory;
    batch->memory = memory;
}

dkv_redis_batch *dkv_redis_batch_new(session *s, dkv_slice key) {
    dkv_redis_batch *batch = calloc(1, sizeof *batch);
    if (!batch || dkv_buf_append(&batch->key, key)) {
        free(batch);
        s->is_broken = true;
        return NULL;
    }
    batch->database = s->database;
    batch->next = s->batches;
    if (batch->next) batch->next->prev = batch;
    s->batches = batch;
    return batch;
}

static void drop_long(session *s, dkv_redis_batch *batch) {
    if (!batch->long_answers) return;
    dkv_pooled_release(batch->long_answers->pooled);
    free(batch->long_answers);
    batch->long_answers = NULL;
    s->n_pooled--;
}

int dkv_redis_batch_keep(session *s, dkv_redis_batch *batch, const dkv_reply *reply) {
    bool is_first = !batch->long_answers && !batch->answers.len;
    if (!reply->pooled || reply->answers.len <= PORTION_BYTES || !is_first) {
        int err = dkv_buf_append(&batch->answers, reply->answers);
        dkv_redis_batch_count(s, batch);
        return err;
    }
    batch->long_answers = malloc(sizeof *batch->long_answers);
    if (!batch->long_answers) return DKV_ERR_NO_MEMORY;
    *batch->long_answers = (dkv_redis_long){dkv_pooled_hold(reply->pooled), .left = reply->answers};
    s->n_pooled++;
    return DKV_OK;
}

void dkv_redis_batch_rewind(session *s, dkv_redis_batch *batch) {
    drop_long(s, batch);
    dkv_buf_free(&batch->answers);
    free(batch->error);
    batch->error = NULL;
    batch->commands_at = batch->n_unrun = 0;
    for (dkv_slice left = dkv_buf_slice(&batch->commands); left.len; batch->n_unrun++)
        dkv_commands_skip(&left);
    dkv_redis_batch_count(s, batch);
}

void dkv_redis_batch_del(session *s, dkv_redis_batch *batch) {
    drop_long(s, batch);
    if (batch->next) batch->next->prev = batch->prev;
    *(batch->prev ? &batch->prev->next : &s->batches) = batch->next;
    s->batch_bytes -= batch->memory;
    dkv_buf_free(&batch->key);
    dkv_buf_free(&batch->commands);
    dkv_buf_free(&batch->conditions);
    dkv_buf_free(&batch->answers);
    free(batch->error);
    free(batch);
}

void dkv_redis_mark_pairs(session *s, dkv_buf *to, dkv_slice answers) {
    if (s->levels.write && s->protocol == 3 && answers.len && answers.data[0] == DKV_ANSWER_PAIRS)
        dkv_redis_check(s, dkv_buf_append(to, dkv_slice_of("|0\r\n")));
}

/* Moves the answers of the next slot from its batch to `out`, as far as they have come. */
static void take_answers(session *s, dkv_redis_slot *slot) {
    dkv_redis_batch *batch = slot->batch;
    dkv_slice left = dkv_buf_slice(&batch->answers);
    if (batch->answers_at) {
        left = (dkv_slice){left.data + batch->answers_at, left.len - batch->answers_at};
    }
    dkv_buf *out = dkv_redis_out(s);
    for (; slot->n && (left.len || batch->error); slot->n--, batch->n_unread--) {
        dkv_redis_mark_pairs(s, out, left);
        dkv_redis_check(s, left.len ? dkv_resp_put_answer(out, &left, slot->protocol)
                                    : dkv_resp_put_line(out, '-', dkv_slice_of(batch->error)));
    }
    batch->answers_at = batch->answers.len - left.len;
    if (!left.len) batch->answers.len = batch->answers_at = 0;
    if (slot->done && !batch->n_unread) dkv_redis_batch_del(s, batch);
}

/* ---- the ring buffer ---- */

bool dkv_redis_has_room(const session *s) {
    if (!dkv_redis_has_due(s)) return true;
    return s->next_slot - s->first_slot < DKV_REDIS_UNANSWERED_MAX &&
           s->values_due < DKV_REDIS_VALUES_MAX &&
           s->held_bytes + s->batch_bytes - (s->exec ? s->exec->memory : 0) <=
               DKV_REDIS_ANSWERS_MAX;
}

static bool grow(session *s) {
    uint32_t cap = s->cap_slots ? 2 * s->cap_slots : SLOTS_FIRST;
    dkv_redis_slot *slots = calloc(cap, sizeof *slots);
    if (!slots) return false;
    for (uint64_t i = s->first_slot; i < s->next_slot; i++) {
        slots[i & (cap - 1)] = *dkv_redis_slot_at(s, i);
    }
    free(s->slots);
    s->slots = slots;
    s->cap_slots = cap;
    return true;
}

dkv_redis_slot *dkv_redis_slot_add(session *s, dkv_redis_slot_kind kind) {
    if (s->next_slot - s->first_slot == s->cap_slots && !grow(s)) {
        s->is_broken = true;
        return NULL;
    }
    dkv_redis_slot *slot = dkv_redis_slot_at(s, s->next_slot++);
    *slot = (dkv_redis_slot){.kind = kind,
                             .protocol = s->protocol,
                             .is_tracked = s->tracker.tracks_now,
                             .is_in_array = s->exec && kind != DKV_REDIS_HEAD};
    return slot;
}

void dkv_redis_hold(session *s, dkv_redis_slot *slot) {
    s->held_bytes += slot->bytes.cap - slot->held;
    slot->held = slot->bytes.cap;
}

void dkv_redis_hold_last(session *s) {
    if (dkv_redis_has_due(s)) dkv_redis_hold(s, dkv_redis_slot_at(s, s->next_slot - 1));
}

void dkv_redis_move_done(session *s) {
    while (dkv_redis_has_due(s)) {
        dkv_redis_slot *slot = dkv_redis_slot_at(s, s->first_slot);
        if (slot->done && slot->bytes.cap) {
            if (slot->opens_array) dkv_redis_open_array(s);
            dkv_redis_check(s, dkv_buf_append(dkv_redis_out(s), dkv_buf_slice(&slot->bytes)));
            s->held_bytes -= slot->held;
            slot->held = 0; /* the slot stays if a long answer follows */
            dkv_buf_free(&slot->bytes);
        }
        if (slot->n && slot->batch && slot->batch->long_answers) break;
        if (slot->batch) take_answers(s, slot);
        if (!slot->done) break;
        s->first_slot++;
    }
    dkv_redis_release_array(s);
}

/* ---- long answers ---- */

bool dkv_redis_has_long(const session *s) {
    /* A pop ends first, so that others need not wait until its client has read. */
    if (!s->n_pooled || s->pop || !dkv_redis_has_due(s)) return false;
    const dkv_redis_slot *slot = dkv_redis_slot_at(s, s->first_slot);
    return slot->n && slot->batch && slot->batch->long_answers;
}

void dkv_redis_move_long(session *s) {
    dkv_redis_slot *slot = dkv_redis_slot_at(s, s->first_slot);
    dkv_redis_batch *batch = slot->batch;
    dkv_redis_long *rest = batch->long_answers;
    release(s);
    size_t before = s->out.len;
    if (!dkv_resp_is_unfinished(&rest->writer)) dkv_redis_mark_pairs(s, &s->out, rest->left);
    dkv_redis_check(s, dkv_resp_put_part(&s->out, &rest->left, slot->protocol, &rest->writer,
                                         before + PORTION_BYTES));
    s->redis->work_bytes += 4 * (s->out.len - before); /* encoding is slower than copying */
    if (dkv_resp_is_unfinished(&rest->writer) || s->is_broken) return;
    slot->n--;
    batch->n_unread--;
    if (!rest->left.len) drop_long(s, batch);
    dkv_redis_move_done(s);
    s->has_news = true;
}

bool dkv_redis_holds_others_up(const session *s) {
    for (const dkv_redis_batch *batch = s->batches; s->n_pooled && batch; batch = batch->next) {
        if (batch->long_answers) return batch->long_answers->pooled->pool->n_waiting;
    }
    return false;
}

void dkv_redis_pass_answer(session *s, const dkv_reply *reply) {
    dkv_slice answers = reply->answers;
    if (!reply->pooled) {
        dkv_redis_check(s, dkv_resp_put_answer(dkv_redis_out(s), &answers, s->protocol));
        return;
    }
    dkv_redis_batch *batch = dkv_redis_batch_new(s, (dkv_slice){0});
    dkv_redis_slot *slot = batch ? dkv_redis_slot_add(s, DKV_REDIS_ANSWERS) : NULL;
    if (!slot) return;
    slot->batch = batch;
    slot->n = batch->n_unread = 1;
    slot->done = true;
    dkv_redis_check(s, dkv_redis_batch_keep(s, batch, reply));
    dkv_redis_move_done(s);
}

/* ---- answers that are known already ---- */

void dkv_redis_begin(session *s) {
    s->redis->work_bytes += DKV_REDIS_COMMAND_BYTES;
    s->to = dkv_redis_out(s);
    dkv_redis_slot *slot = dkv_redis_has_due(s) ? dkv_redis_slot_add(s, DKV_REDIS_KNOWN) : NULL;
    if (!slot) return;
    slot->done = true;
    s->to = &slot->bytes;
}

void dkv_redis_begin_array(session *s, size_t n) {
    if (!dkv_redis_has_due(s)) dkv_redis_open_array(s);
    dkv_redis_begin(s);
    if (dkv_redis_has_due(s)) dkv_redis_slot_at(s, s->next_slot - 1)->opens_array = true;
    dkv_redis_array(s, n);
}

void dkv_redis_status(session *s, const char *text) {
    dkv_redis_check(s, dkv_resp_put_line(s->to, '+', dkv_slice_of(text)));
}

void dkv_redis_error(session *s, const char *text) {
    dkv_redis_check(s, dkv_resp_put_line(s->to, '-', dkv_slice_of(text)));
}

void dkv_redis_number(session *s, int64_t number) {
    dkv_redis_check(s, dkv_resp_put_number(s->to, ':', number));
}

void dkv_redis_bytes(session *s, dkv_slice bytes) {
    dkv_redis_check(s, dkv_resp_put_string(s->to, bytes));
}

void dkv_redis_text(session *s, const char *text) {
    dkv_redis_bytes(s, dkv_slice_of(text));
}

void dkv_redis_lines(session *s, dkv_slice text) {
    dkv_redis_check(s, dkv_resp_put_lines(s->to, text, s->protocol));
}

void dkv_redis_null(session *s) {
    dkv_redis_check(s, dkv_resp_put_null(s->to, s->protocol));
}

void dkv_redis_array(session *s, size_t n) {
    dkv_redis_check(s, dkv_resp_put_number(s->to, '*', (int64_t)n));
}

void dkv_redis_set(session *s, size_t n) {
    dkv_redis_check(s, dkv_resp_put_number(s->to, s->protocol == 3 ? '~' : '*', (int64_t)n));
}

void dkv_redis_map(session *s, size_t n_pairs) {
    if (s->protocol == 3) {
        dkv_redis_check(s, dkv_resp_put_number(s->to, '%', (int64_t)n_pairs));
    } else {
        dkv_redis_array(s, 2 * n_pairs);
    }
}

void dkv_redis_pair(session *s, const char *name, const char *text) {
    dkv_redis_text(s, name);
    dkv_redis_text(s, text);
}

void dkv_redis_answer(session *s, const dkv_answers *one) {
    dkv_slice list = dkv_buf_slice(&one->encoded);
    s->is_broken |= one->lacks_memory || dkv_resp_put_answer(s->to, &list, s->protocol);
}

bool dkv_redis_say_ok(session *s) {
    dkv_redis_begin(s);
    dkv_redis_status(s, "OK");
    return true;
}

void dkv_redis_print(session *s, dkv_buf *text, const char *format, ...) {
    char *line;
    va_list rest;
    va_start(rest, format);
    int len = vasprintf(&line, format, rest);
    va_end(rest);
    s->is_broken |= len < 0 || dkv_buf_append(text, (dkv_slice){(uint8_t *)line, (size_t)len});
    if (len >= 0) free(line);
}

/* ---- errors ---- */

bool dkv_redis_fail(session *s, const char *format, ...) {
    char text[2 * DKV_REDIS_ERROR_MAX];
    va_list rest;
    va_start(rest, format);
    vsnprintf(text, sizeof text, format, rest);
    va_end(rest);
    s->queue.has_failed |= s->queue.is_open;
    dkv_redis_begin(s);
    dkv_redis_error(s, text);
    return true;
}

bool dkv_redis_fail_arity(session *s, const char *name) {
    return dkv_redis_fail(s, "ERR wrong number of arguments for '%s' command", name);
}

bool dkv_redis_fail_subcommand(session *s, dkv_args args, const char *known) {
    return dkv_redis_fail(s, "ERR unknown subcommand '%.*s'. %s", DKV_REDIS_QUOTED(args.at[1]),
                          known);
}

static const char *word_of(const dkv_reply *reply) {
    if (reply->outcome == DKV_OUTCOME_UNKNOWN && !DKV_PLANTED(HIDE_UNKNOWN)) return "UNKNOWN";
    switch (reply->err) {
    case DKV_ERR_UNAVAILABLE:
    case DKV_ERR_DEADLINE: return "NOREPLICAS";
    case DKV_ERR_BUSY: return "TRYAGAIN";
    case DKV_ERR_NO_SPACE:
    case DKV_ERR_NO_MEMORY: return "OOM";
    case DKV_ERR_PERMISSION: return "NOPERM";
    case DKV_ERR_UNAUTHENTICATED: return "NOAUTH";
    default: return "ERR";
    }
}

/* Whether other commands of the pipeline have written, or still may. A pipeline ends when all its
 * commands are answered and no further byte has come. */
static bool has_company(session *s, bool writes) {
    const dkv_redis_port *port = s->redis->port;
    if (s->n_deferred) return true;
    return s->n_writes > writes || s->has_more || (port->has_more && port->has_more(s));
}

/* Whether the request has had no effect, and only because the nodes were too slow. */
static bool is_refusal(const dkv_reply *reply) {
    bool is_void = reply->outcome == DKV_OUTCOME_NONE || reply->outcome == DKV_OUTCOME_NOT_APPLIED;
    return is_void && (reply->err == DKV_ERR_BUSY || reply->err == DKV_ERR_DEADLINE);
}

/* Clients decide by the first word whether to try again. go-redis repeats the whole pipeline after
 * NOREPLICAS and TRYAGAIN, also the commands that have succeeded. Nobody repeats after ERR, or an
 * UNKNOWN write. */
void dkv_redis_describe(session *s, const dkv_reply *reply, bool writes, char *text) {
    const char *word = word_of(reply);
    bool invites = strcmp(word, "NOREPLICAS") == 0 || strcmp(word, "TRYAGAIN") == 0;
    dkv_slice detail = reply->detail;
    if (!detail.len) detail = dkv_slice_of(dkv_err_sentence(reply->err));
    if (s->levels.write) { /* see commands/own_client.c */
        const char *reason = reply->restarting ? "RESTARTING" : dkv_reason_name(reply->reason);
        if (s->levels.halts && is_refusal(reply)) {
            s->levels.has_halted = true;
            reason = "HALTED";
        }
        snprintf(text, DKV_REDIS_ERROR_MAX, "DKV %s %d %s %.*s", dkv_err_name(reply->err),
                 (int)reply->outcome, reason ? reason : "-", (int)detail.len,
                 (const char *)detail.data);
        return;
    }
    if (reply->err == DKV_ERR_WRONGTYPE) {
        word = "WRONGTYPE";
        detail = dkv_slice_of("Operation against a key holding the wrong kind of value");
    }
    snprintf(text, DKV_REDIS_ERROR_MAX, "%s%s %.*s",
             invites && has_company(s, writes) ? "ERR " : "", word, (int)detail.len,
             (const char *)detail.data);
}

/* The phases of a pop (pops.h), and the functions that change them:
 *
 *   READS -> SLEEPS      begin_sleep: no key has an item that this pop may take
 *   any -> ANSWERED      dkv_redis_pop_reply, dkv_redis_pop_continue: there is an item or an
 *                        error, the time is up, or a client has unblocked the pop
 *
 * In both phases, `take` may ask for an item. If the key is empty by then, the phase goes on. A
 * sleeper reads the length of a stream again before that, because most changes bring no entry. */
#include <assert.h>
#include <stdlib.h>

#include "redis/answers/internal.h"
#include "redis/blocking/internal.h"
#include "redis/requests/internal.h"
#include "value/keyspace.h"
#include "value/numbers.h"
#include "value/stream_reads.h"

#define ARGS_MAX 7u    /* of a pop for one key */
#define READS_MAX 256u /* lengths at a time */
#define UNPARKED 7u    /* rule 10 */

typedef dkv_redis_session session;

typedef struct place {
    bool has_items;    /* READS: according to the read */
    char *error;       /* likewise; may be NULL */
    bool needs_length; /* rule 7: the key has refused the latest command */
    bool asks_why;     /* rule 7: it has refused a read, so the next one begins with DKV.DUMP */
    bool is_late;      /* rule 12: its length is read again */
    char id[DKV_STREAM_ID_TEXT]; /* of a stream: what `$` stands for, once it is known */
} place;

/* Why a key has answered with an error instead of its length. */
typedef enum obstacle { UNEXPLAINED, OTHER_TYPE, IMPORT } obstacle;

typedef struct dkv_redis_pop {
    enum { READS, SLEEPS, ANSWERED } phase;
    const dkv_command *row;
    dkv_buf command, room; /* `args` borrows from them */
    dkv_args args;
    unsigned n_unanswered; /* requests */
    bool is_taking;
    bool takes_much; /* so its next request for items is heavy (model/weight.h) */
    bool guesses;    /* READS: by rule 6 or 7, the lengths are yet to be read */
    bool parks;      /* rule 9: its request for an item may */
    bool has_parked;
    bool guesses_later; /* READS: by rule 10, after the lengths */
    bool has_had_error; /* rule 7: from taking, and the pop has not waited since */
    bool has_refusals;  /* places with `asks_why` or `is_late` are yet to be read */
    enum { BLOCKED, TIMES_OUT, FAILS } end; /* rule 11 */
    uint64_t unblocker; /* the number of the session that waits for its reply; 0: none does */
    size_t key_at, n_keys;
    size_t n_asked; /* READS: keys for whose length it has asked */
    place places[]; /* by key */
} pop;

static dkv_slice key_of(const pop *p, size_t i) {
    return p->args.at[p->key_at + i];
}

static uint64_t first_sum(const session *s) {
    return dkv_checksum(key_of(s->pop, 0), s->database);
}

static bool has_streams(const dkv_command *row) {
    return row->keys == DKV_KEYS_STREAMS;
}

static dkv_slice id_of(const pop *p, size_t i) {
    return *p->places[i].id ? dkv_slice_of(p->places[i].id) : key_of(p, p->n_keys + i);
}

/* No other answer is due while a session has a pop. */
static void fail(session *s, const char *text) {
    dkv_redis_begin(s);
    dkv_redis_error(s, text);
    s->pop->phase = ANSWERED;
}

static void answer_nil(session *s) {
    dkv_slice nil = dkv_slice_of(s->protocol == 3 ? "_\r\n" : "*-1\r\n");
    dkv_redis_check(s, dkv_buf_append(&s->out, nil));
    s->pop->phase = ANSWERED;
}

static void begin_sleep(session *s) {
    char text[DKV_REDIS_ERROR_MAX];
    s->pop->phase = SLEEPS;
    s->pop->has_had_error = false;
    int err = dkv_redis_sleep(s);
    if (!err) return;
    const char *why =
        "this node has too many blocking pops that wait; nothing was changed; "
        "try again later, or at another node";
    dkv_redis_count_busy(s, why);
    dkv_redis_describe(s, &(dkv_reply){.err = err, .detail = dkv_slice_of(why)}, false, text);
    fail(s, text);
}

/* Rule 11. */
void dkv_redis_pop_unblock(session *s, session *other, bool with_error) {
    pop *p = other->pop;
    s->unblocking = DKV_REDIS_CAME_TOO_LATE;
    if (!p || p->phase == ANSWERED || p->end != BLOCKED) return;
    p->end = with_error ? FAILS : TIMES_OUT;
    p->unblocker = p->is_taking ? s->number : 0;
    s->unblocking = p->is_taking ? DKV_REDIS_UNBLOCK_WAITS : DKV_REDIS_HAS_UNBLOCKED;
    dkv_redis_wake(other);
}

static void tell_unblocker(session *s, dkv_redis_unblocking result) {
    session *other = s->pop->unblocker ? dkv_redis_session_of(s->redis, s->pop->unblocker) : NULL;
    s->pop->unblocker = 0;
    if (!other || other->unblocking != DKV_REDIS_UNBLOCK_WAITS) return;
    other->unblocking = result;
    dkv_redis_wake(other);
}

void dkv_redis_pop_end(session *s) {
    pop *p = s->pop;
    if (!p) return;
    tell_unblocker(s, DKV_REDIS_CAME_TOO_LATE);
    dkv_redis_sleeper_end(s);
    for (size_t i = 0; i < p->n_keys; i++) free(p->places[i].error);
    s->redis->pops.n_taking -= p->is_taking && p->row->writes;
    s->pop = NULL;
    dkv_buf_free(&p->command);
    dkv_buf_free(&p->room);
    free(p);
}

/* ---- requests ---- */

/* With the level of the pop, already a length fails if the cluster does not allow the pop. */
static void submit(session *s, size_t i, dkv_op op, dkv_args args) {
    dkv_buf list = {0};
    dkv_slice dump[] = {dkv_slice_of("dkv.dump"), key_of(s->pop, i)};
    if (s->pop->places[i].asks_why)
        dkv_redis_check(s, dkv_commands_add(&list, (dkv_args){dump, 2}));
    dkv_redis_check(s, dkv_commands_add(&list, args));
    dkv_request request = {.op = op,
                           .local.feature_level = s->pop->row->level,
                           .database = s->database,
                           .key = key_of(s->pop, i),
                           .commands = dkv_buf_slice(&list)};
    if (!request.key.len) request.op = DKV_OP_TRANSACTION; /* the empty key has no replicas */
    if (s->pop->is_taking && s->pop->takes_much) {
        request.op = DKV_OP_TRANSACTION;
        request.peer.weight = DKV_WEIGHT_HEAVY;
    }
    request.peer.may_park = request.op == DKV_OP_COMMAND && s->pop->parks;
    s->pop->n_unanswered++;
    if (!s->is_broken) dkv_redis_submit(s, DKV_REDIS_POPS | i, &request);
    dkv_buf_free(&list);
}

/* Rules 1 and 5. */
static void read_length(session *s, size_t i) {
    const pop *p = s->pop;
    if (!has_streams(p->row)) {
        dkv_slice args[] = {dkv_slice_of(dkv_types[p->row->type].length), key_of(p, i)};
        submit(s, i, DKV_OP_QUERY, (dkv_args){args, 2});
        return;
    }
    const dkv_slice *group = s->sleeper->group;
    dkv_slice args[6] = {dkv_slice_of("xinfo"), dkv_slice_of("unread"), key_of(p, i), id_of(p, i)};
    size_t n = 4;
    if (group) args[n++] = *group;
    if (group && p->phase == READS &&
        dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_REDIS_7_2))
        args[n++] = group[1]; /* the consumer */
    submit(s, i, DKV_OP_QUERY, (dkv_args){args, n});
}

static void read_lengths(session *s) {
    pop *p = s->pop;
    if (p->guesses) p->n_asked = 0;
    s->parked_us = 0;
    p->guesses = false;
    for (size_t n = 0; n < READS_MAX && p->n_asked < p->n_keys && !s->is_broken; n++) {
        read_length(s, p->n_asked++);
    }
}

/* Rules 7 and 12. */
static void ask_again(session *s) {
    pop *p = s->pop;
    p->has_refusals = false;
    for (size_t i = 0; i < p->n_keys && !s->is_broken; i++) {
        if (p->places[i].asks_why || p->places[i].is_late) read_length(s, i);
    }
}

static void submit_take(session *s, size_t i, bool has_several_keys, dkv_args args) {
    bool writes = s->pop->row->writes;
    s->pop->is_taking = true;
    s->redis->pops.n_taking += writes;
    s->n_writes += writes;
    submit(s, i,
           has_several_keys ? DKV_OP_TRANSACTION
           : writes         ? DKV_OP_COMMAND
                            : DKV_OP_QUERY,
           args);
}

/* Rule 5. Stream `first` has entries. */
static void take_entries(session *s, size_t first) {
    const pop *p = s->pop;
    size_t n = 0;
    for (size_t i = first; i < p->n_keys; i++) n += p->places[i].has_items;
    dkv_slice *args = calloc(p->args.n, sizeof *args);
    s->is_broken |= !args;
    if (!args) return;
    memcpy(args, p->args.at, p->key_at * sizeof *args);
    for (size_t i = first, at = p->key_at; i < p->n_keys; i++) {
        if (!p->places[i].has_items) continue;
        args[at + n] = id_of(p, i);
        args[at++] = key_of(p, i);
    }
    submit_take(s, first, n > 1, (dkv_args){args, p->key_at + 2 * n});
    free(args);
}

/* Rule 2. */
static void take(session *s, size_t i) {
    pop *p = s->pop;
    dkv_slice one[ARGS_MAX];
    dkv_args args = p->args;
    size_t at = p->row->key_at, n_after = args.n - at - p->n_keys;
    assert(at + 1 + n_after <= ARGS_MAX);
    memcpy(one, args.at, at * sizeof *one);
    if (p->row->keys == DKV_KEYS_COUNTED) one[at - 1] = dkv_slice_of("1");
    one[at] = key_of(p, i);
    memcpy(one + at + 1, args.at + at + p->n_keys, n_after * sizeof *one);
    bool has_target = p->row->keys == DKV_KEYS_TWO && !dkv_slice_eq(args.at[1], args.at[2]);
    submit_take(s, i, has_target, (dkv_args){one, at + 1 + n_after});
}

static bool is_refusal(const dkv_reply *reply) {
    return !reply->err && reply->answers.data[0] == DKV_ANSWER_ERROR;
}

/* Rule 7. Takes the answer to DKV.DUMP (value/dump.h, rule 1) from the front of the list. */
static obstacle take_obstacle(const pop *p, dkv_slice *answers) {
    dkv_answer type = {0};
    size_t bytes = 0;
    for (int64_t n = 0, left = 1; left > 0; n++, left--) {
        dkv_answer next = dkv_answers_next(answers);
        left += next.n;
        if (n == 1) type = next;
        bytes += next.bytes.len;
    }
    if (type.kind != DKV_ANSWER_INTEGER) return UNEXPLAINED;
    return type.number != p->row->type ? OTHER_TYPE : bytes ? UNEXPLAINED : IMPORT;
}

static bool is_passing(int err) {
    return err == DKV_ERR_UNAVAILABLE || err == DKV_ERR_DEADLINE;
}

static void note_length(session *s, place *at, const dkv_reply *reply, obstacle why) {
    char text[DKV_REDIS_ERROR_MAX];
    dkv_slice answers = reply->answers;
    dkv_answer length = reply->err ? (dkv_answer){0} : dkv_answers_next(&answers);
    at->has_items = length.kind == DKV_ANSWER_INTEGER && length.number;
    at->needs_length = why == IMPORT;
    if (length.kind == DKV_ANSWER_INTEGER || at->needs_length) return;
    /* It has waited, so it outlasts what a sleeper does. */
    if (s->pop->has_parked && (reply->err ? is_passing(reply->err) : at == s->pop->places)) return;
    if (reply->err) dkv_redis_describe(s, reply, false, text);
    at->error =
        reply->err ? strdup(text) : strndup((const char *)length.bytes.data, length.bytes.len);
    s->is_broken |= !at->error;
}

/* Rule 7. A sleeper also outlasts a key of another type. */
static void note_length_in_sleep(session *s, size_t i, const dkv_reply *reply, obstacle why) {
    char text[DKV_REDIS_ERROR_MAX];
    place *at = &s->pop->places[i];
    if (is_passing(reply->err)) {
        dkv_redis_sleeper_missed(s, i);
    } else if (reply->err) {
        dkv_redis_describe(s, reply, false, text);
        fail(s, text);
    } else if (why != UNEXPLAINED) {
        s->pop->has_had_error = false;
        dkv_redis_sleeper_was_refused(s, i, reply->watch.version);
    } else { /* after an error, the command for the item answers with it again */
        at->needs_length = false;
    }
}

/* The reply to XINFO UNREAD. A sleeper outlasts a failure, and waits for the next state. */
static void note_unread(session *s, size_t i, const dkv_reply *reply, obstacle why) {
    pop *p = s->pop;
    dkv_stream_unread unread;
    bool sleeps = p->phase == SLEEPS;
    if (sleeps && is_passing(reply->err)) {
        dkv_redis_sleeper_has_read(s, i, NULL);
    } else if (why == IMPORT) {
        p->places[i].has_items = false;
        p->has_had_error &= !sleeps;
        dkv_redis_sleeper_has_read(s, i, &reply->watch.version);
    } else if (reply->err || !dkv_stream_unread_of(reply->answers, &unread)) {
        note_length(s, &p->places[i], reply, why);
    } else {
        p->places[i].has_items = sleeps && !s->sleeper->group ? unread.n > 0 : unread.n != 0;
        p->has_had_error &= !sleeps || p->places[i].has_items;
        if (dkv_slice_is_word(id_of(p, i), "$"))
            memcpy(p->places[i].id, unread.id, sizeof unread.id);
        dkv_redis_sleeper_has_read(s, i, &reply->watch.version);
    }
}

/* Rule 7. `at` is the key of the command, or the first of its streams. */
static void read_again(session *s, place *at) {
    pop *p = s->pop;
    p->has_had_error = at->needs_length = true;
    p->guesses = p->phase == READS;
    p->guesses_later = false;
    for (size_t i = 0; i < p->n_keys; i++) {
        if (p->phase == SLEEPS && has_streams(p->row) && p->places[i].has_items)
            dkv_redis_sleeper_has_read(s, i, NULL);
        p->places[i].has_items = false;
        free(p->places[i].error);
        p->places[i].error = NULL;
    }
}

/* Rule 8. */
static bool awaits_room(session *s, const dkv_reply *reply) {
    return dkv_err_is_full(reply->err) && reply->outcome == DKV_OUTCOME_NOT_APPLIED &&
           dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_USES);
}

/* Rule 12. */
static bool was_only_late(const session *s, const dkv_reply *reply) {
    return reply->err == DKV_ERR_DEADLINE && reply->outcome != DKV_OUTCOME_UNKNOWN &&
           !s->sleeper->is_time_up;
}

/* Whether a request that may park has ended without an item. A sleeper has seen none, so it
 * outlasts a failure as in its sleep. */
static bool is_in_vain(const pop *p, const dkv_reply *reply) {
    if (!p->parks || reply->outcome != DKV_OUTCOME_NOT_APPLIED) return false;
    return reply->err == DKV_ERR_CANCELLED || (p->phase == SLEEPS && is_passing(reply->err));
}

static void note_miss(session *s, place *at) {
    s->n_writes--;
    at->has_items = s->pop->has_had_error = false;
    dkv_redis_sleeper_missed(s, (size_t)(at - s->pop->places));
}

/* Rules 6, 9 and 10. */
static void note_source(session *s, const place *at) {
    const pop *p = s->pop;
    if (at != p->places && !DKV_PLANTED(PARK_BESIDE_WORK)) s->n_unparked = UNPARKED;
    if (at == p->places && (p->phase == READS || s->sleeper->may_park))
        s->filled_sum = first_sum(s);
}

static void note_item(session *s, place *at, const dkv_reply *reply) {
    char text[DKV_REDIS_ERROR_MAX];
    dkv_slice answers = reply->answers;
    bool writes = s->pop->row->writes;
    s->pop->is_taking = false;
    s->redis->pops.n_taking -= writes;
    if (DKV_PLANTED(POP_AGAIN) && reply->outcome == DKV_OUTCOME_UNKNOWN) return;
    s->pop->takes_much = dkv_reply_needs_heavy(reply);
    s->pop->has_parked |= reply->parked_us > 0;
    s->parked_us += reply->parked_us;
    if (is_in_vain(s->pop, reply)) { /* like the answer "nothing" */
        note_miss(s, at);
        s->pop->parks = false;
        return;
    }
    if (s->pop->takes_much || was_only_late(s, reply)) {
        s->n_writes -= writes;
    } else if (awaits_room(s, reply)) {
        s->n_writes -= writes;
        if (s->sleeper->is_time_up) answer_nil(s);
    } else if (reply->err) {
        dkv_redis_describe(s, reply, writes, text);
        fail(s, text);
    } else if (answers.data[0] == DKV_ANSWER_ERROR && !s->pop->has_had_error) {
        s->n_writes -= writes;
        read_again(s, at);
    } else if (answers.data[0] != DKV_ANSWER_NIL && answers.data[0] != DKV_ANSWER_NIL_ARRAY) {
        bool is_taken = writes && answers.data[0] != DKV_ANSWER_ERROR;
        s->redis->pops.n_taken += is_taken;
        if (is_taken) note_source(s, at);
        dkv_redis_pass_answer(s, reply);
        s->pop->phase = ANSWERED;
    } else if (has_streams(s->pop->row)) {
        s->n_writes -= writes;
        for (size_t i = 0; i < s->pop->n_keys; i++) s->pop->places[i].has_items = false;
    } else {
        note_miss(s, at);
    }
    s->pop->parks = false;
}

static void note_read(session *s, size_t i, dkv_reply reply) {
    pop *p = s->pop;
    place *at = &p->places[i];
    obstacle why = at->asks_why && !reply.err ? take_obstacle(p, &reply.answers) : UNEXPLAINED;
    at->asks_why = is_refusal(&reply) && !at->asks_why &&
                   dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_PAGES);
    if (!is_refusal(&reply)) why = UNEXPLAINED;
    at->is_late = p->phase == READS && was_only_late(s, &reply);
    if (at->asks_why || at->is_late) {
        p->has_refusals = true;
    } else if (has_streams(p->row)) {
        note_unread(s, i, &reply, why);
    } else if (p->phase == SLEEPS) {
        note_length_in_sleep(s, i, &reply, why);
    } else {
        note_length(s, at, &reply, why);
    }
}

void dkv_redis_pop_reply(session *s, uint64_t id, const dkv_reply *reply) {
    size_t i = (size_t)(id & ~DKV_REDIS_POPS);
    place *at = &s->pop->places[i];
    s->pop->n_unanswered--;
    if (!reply->err && dkv_answers_check(reply->answers) != 1 + at->asks_why) {
        s->is_broken = true;
    } else if (s->pop->is_taking) {
        note_item(s, at, reply);
        bool is_answered = s->pop->phase == ANSWERED;
        tell_unblocker(s, is_answered ? DKV_REDIS_CAME_TOO_LATE : DKV_REDIS_HAS_UNBLOCKED);
    } else {
        note_read(s, i, *reply);
    }
}

/* ---- going on ---- */

/* Acts on the first key that was not found empty. Returns false if the pop must sleep. */
static bool use_lengths(session *s) {
    pop *p = s->pop;
    for (size_t i = 0; i < p->n_keys; i++) {
        if (p->places[i].error) {
            fail(s, p->places[i].error);
            return true;
        }
        if (!p->places[i].has_items) continue;
        if (s->redis->pops.is_paused || dkv_redis_has_sleepers(s, i)) return false;
        p->parks = !i && p->guesses && s->sleeper->may_park;
        take(s, i);
        return true;
    }
    return false;
}

/* The same for streams. */
static bool use_unread(session *s) {
    const pop *p = s->pop;
    size_t first = p->n_keys;
    for (size_t i = p->n_keys; i--;) {
        if (p->places[i].has_items) first = i;
        if (!p->places[i].error) continue;
        fail(s, p->places[i].error);
        return true;
    }
    if (first == p->n_keys || s->redis->pops.is_paused) return false;
    take_entries(s, first);
    return true;
}

/* Returns false if the pop must sleep on. */
static bool use_lookouts(session *s) {
    size_t i = 0;
    if (s->redis->pops.is_paused) return false;
    if (has_streams(s->pop->row)) {
        if (use_unread(s)) return true;
        if (s->sleeper->is_time_up) return false; /* a busy stream always has news */
    }
    dkv_redis_sight sight = dkv_redis_sleeper_look(s, &i);
    bool reads = has_streams(s->pop->row) || s->pop->places[i].needs_length;
    s->pop->parks = sight == DKV_REDIS_SEES_BUSY && !reads;
    if (sight == DKV_REDIS_SEES_KEY || sight == DKV_REDIS_SEES_BUSY)
        (reads ? read_length : take)(s, i);
    return sight != DKV_REDIS_SEES_NOTHING;
}

bool dkv_redis_pop_continue(session *s) {
    pop *p = s->pop;
    const dkv_redis_port *port = s->redis->port;
    if (p->n_unanswered) return false;
    if (p->phase != ANSWERED && p->end == TIMES_OUT) answer_nil(s);
    if (p->phase != ANSWERED && p->end == FAILS)
        fail(s, "UNBLOCKED client unblocked via CLIENT UNBLOCK");
    if (p->phase == SLEEPS && s->sleeper->error) fail(s, s->sleeper->error);
    bool asks_owner = p->phase != ANSWERED && port->is_ending && !DKV_PLANTED(POP_FOR_GONE);
    bool is_ending = asks_owner && port->is_ending(s);
    if (is_ending && s->redis->pops.is_paused && s->n_writes && !DKV_PLANTED(CUT_PIPELINE)) {
        /* After a close, the client would repeat the earlier writes of this pipeline. */
        fail(s, "ERR " DKV_REDIS_STOPS);
    } else if (is_ending) {
        s->closes = true;
    }
    if (p->phase == ANSWERED || s->closes) {
        dkv_redis_pop_end(s);
    } else if (p->has_refusals) {
        ask_again(s);
    } else if (p->phase == READS && !p->guesses && p->n_asked < p->n_keys) {
        read_lengths(s);
    } else if (p->phase == READS) {
        if ((has_streams(p->row) ? use_unread : use_lengths)(s)) return true;
        if (DKV_PLANTED(BELIEVE_NOTHING) && p->guesses && s->sleeper->may_park) {
            answer_nil(s);
            return true;
        }
        if (p->guesses_later && !p->places[0].has_items && !dkv_redis_has_sleepers(s, 0)) {
            p->guesses = p->places[0].has_items = true;
        } else {
            (p->guesses ? read_lengths : begin_sleep)(s);
        }
        p->guesses_later = false;
    } else if (!use_lookouts(s)) {
        if (!s->sleeper->is_time_up) return false;
        answer_nil(s);
    }
    return true;
}

/* ---- beginning ---- */

/* Runs the command on absent keys. If it has a wrong argument, answers and returns true. */
static bool refuse_arguments(session *s, const dkv_redis_command *command) {
    dkv_lack lack;
    lack.kind = DKV_LACKS_NOTHING;
    dkv_context context = {.key = command->args.at[command->row->key_at],
                           .now_ms = dkv_redis_now_of(s).ms,
                           .lack = &lack};
    dkv_value absent = {0};
    dkv_answers answers = {0};
    dkv_value_run(&context, command->args, &absent, &answers);
    bool is_wrong =
        answers.lacks_memory || (answers.encoded.data[0] == DKV_ANSWER_ERROR && !lack.kind);
    if (is_wrong) {
        dkv_redis_begin(s);
        dkv_redis_answer(s, &answers);
    }
    dkv_buf_free(&answers.encoded);
    dkv_value_free(&absent);
    return is_wrong;
}

/* The keys from which a valid command pops. */
static size_t count_keys(const dkv_redis_command *command) {
    int64_t n = 1;
    if (command->row->keys == DKV_KEYS_BUT_LAST) return command->args.n - 2;
    if (command->row->keys == DKV_KEYS_COUNTED) dkv_slice_is_number(command->args.at[2], &n);
    return (size_t)n;
}

/* Of a valid command, rounded up; 0: it has none. In binary, 0.001 is a little more or less than a
 * millisecond, so the last nanosecond does not count. */
static uint64_t timeout_ms(const dkv_redis_command *command) {
    dkv_args args = command->args;
    long double seconds = 0;
    dkv_number_is_long_double(args.at[command->row->keys == DKV_KEYS_COUNTED ? 1 : args.n - 1],
                              &seconds);
    if (seconds == 0) return 0; /* one just below 0 is valid, as in Redis, and ends */
    return seconds < 0.001L ? 1 : (uint64_t)(seconds * 1000 + 0.999999L);
}

/* Answers and returns true if the keys exceed a limit, or the client lacks a right. Otherwise it
 * would notice that only when an item comes. */
static bool refuse_keys(session *s, const dkv_redis_command *command, const dkv_wanted *wanted) {
    char why[DKV_DETAIL_MAX];
    const dkv_slice *keys = command->args.at + wanted->key_at;
    size_t n_keys = wanted->n_keys;
    if (n_keys > DKV_POP_KEYS_MAX)
        return dkv_redis_fail(s, "ERR a blocking %s has at most 1,024 keys",
                              has_streams(command->row) ? "read" : "pop");
    for (size_t i = 0; i < n_keys + (command->row->keys == DKV_KEYS_TWO); i++) {
        if (i < n_keys && !keys[i].len) continue; /* it is absent */
        const char *error = dkv_redis_key_error(s, keys[i]);
        if (error) return dkv_redis_fail(s, "%s", error);
        if (!dkv_redis_may(s, dkv_redis_rights_of(command->row), keys[i], why)) {
            return dkv_redis_fail(s, "NOPERM %s", why);
        }
    }
    return false;
}

/* Returns false if there is no memory. */
static bool keep(session *s, const dkv_redis_command *command, const dkv_wanted *wanted) {
    size_t n_keys = wanted->n_keys;
    pop *p = s->pop = calloc(1, sizeof *p + n_keys * sizeof(place));
    if (!p || dkv_commands_add(&p->command, command->args)) return false;
    dkv_slice list = dkv_buf_slice(&p->command);
    if (dkv_commands_next(&list, &p->room, &p->args)) return false;
    p->row = command->row;
    p->key_at = wanted->key_at;
    p->n_keys = n_keys;
    const dkv_slice *group = wanted->group_at ? &p->args.at[wanted->group_at] : NULL;
    size_t bytes =
        p->command.cap + p->room.cap + p->command.len + (group ? n_keys * group->len : 0);
    if (dkv_redis_sleeper_begin(s, (dkv_type)p->row->type, p->args.at + p->key_at, n_keys, bytes,
                                wanted->timeout_ms))
        return false;
    s->sleeper->group = group;
    return true;
}

bool dkv_redis_blocks(const dkv_redis_command *command) {
    dkv_wanted wanted;
    if (!command->row || !command->row->blocks) return false;
    return !has_streams(command->row) ||
           dkv_stream_read_blocks(command->row, command->args, &wanted);
}

bool dkv_redis_pop_begin(session *s, const dkv_redis_command *command) {
    dkv_wanted wanted;
    if (dkv_redis_has_due(s)) return false;
    if (has_streams(command->row)) {
        dkv_stream_read_blocks(command->row, command->args, &wanted);
    } else if (refuse_arguments(s, command)) {
        return true;
    } else {
        wanted = (dkv_wanted){command->row->key_at, count_keys(command), 0, timeout_ms(command)};
    }
    if (refuse_keys(s, command, &wanted)) return true;
    s->is_broken = !keep(s, command, &wanted);
    if (s->is_broken) return true;
    pop *p = s->pop;
    p->guesses = p->places[0].has_items = !has_streams(p->row) && s->filled_sum == first_sum(s);
    s->filled_sum = 0;
    s->sleeper->may_park = dkv_command_may_park(p->row) && !s->n_unparked &&
                           (!wanted.timeout_ms || wanted.timeout_ms >= UINT64_C(2) * DKV_PARK_MS) &&
                           dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_PARKING);
    if (s->n_unparked) s->n_unparked--;
    if (p->guesses && p->n_keys > 1 && s->parked_us >= DKV_PARK_MS * UINT64_C(1000)) { /* rule 10 */
        p->guesses = p->places[0].has_items = false;
        p->guesses_later = true;
    }
    if (!p->guesses) read_lengths(s);
    return true;
}

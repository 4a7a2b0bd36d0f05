/* The phases of a pop (pops.h), and the functions that change them:
 *
 *   READS -> SLEEPS      begin_sleep: no key has an item that this pop may take
 *   any -> ANSWERED      dkv_redis_pop_reply, dkv_redis_lookout_reply, dkv_redis_pop_continue:
 * there is an item or an error, or the time is up
 *
 * In both phases, `take` may ask for an item. If the key is empty by then, the phase goes on. */
#include <assert.h>
#include <stdlib.h>

#include "redis/internal.h"
#include "value/keyspace.h"
#include "value/numbers.h"

#define LOOKOUT_MS 60000u /* the timeout of each wait */
#define NAME_HEAD 2u      /* the name of a roster: database, type, key */
#define ARGS_MAX 7u       /* of a pop for one key */

typedef dkv_redis_session session;

struct dkv_redis_lookout {
    dkv_roster_entry entry; /* first, here and in its roster; without a session */
    dkv_seen seen;
    bool is_asking;
    bool is_submitting; /* a reply now comes at once */
    bool has_items;     /* probably */
};

typedef struct place {
    dkv_roster_entry entry;
    bool has_items; /* READS: according to the read */
    char *error;    /* likewise; may be NULL */
} place;

typedef struct dkv_redis_pop {
    enum { READS, SLEEPS, ANSWERED } phase;
    const dkv_command *row;
    dkv_buf command, room; /* `args` borrows from them */
    dkv_args args;
    size_t bytes;
    bool has_slept;
    bool is_time_up;
    unsigned n_unanswered; /* requests */
    bool is_taking;
    size_t n_keys;
    place places[]; /* by key */
} pop;

static dkv_slice key_of(const pop *p, size_t i) {
    return p->args.at[p->row->key_at + i];
}

/* No other answer is due while a session has a pop. */
static void fail(session *s, const char *text) {
    dkv_redis_begin(s);
    dkv_redis_error(s, text);
    s->pop->phase = ANSWERED;
}

/* ---- lookouts ---- */

static dkv_redis_lookout *lookout_of(const dkv_roster *roster) {
    return (dkv_redis_lookout *)roster->first;
}

/* `to` has NAME_HEAD + DKV_KEY_MAX bytes. */
static dkv_slice name_of(const session *s, size_t i, uint8_t *to) {
    dkv_slice key = key_of(s->pop, i);
    to[0] = s->database;
    to[1] = (uint8_t)s->pop->row->type;
    memcpy(to + NAME_HEAD, key.data, key.len);
    return (dkv_slice){to, NAME_HEAD + key.len};
}

bool dkv_redis_lookout_is_needed(const dkv_redis_lookout *lookout) {
    return lookout->entry.next;
}

/* Wakes the first sleeper if it has something to do. Frees a lookout that has no more use. */
static void pass_on(dkv_redis *redis, dkv_redis_lookout *lookout) {
    if (lookout->is_asking) return;
    if (lookout->entry.next) {
        dkv_redis_wake(lookout->entry.next->session);
        return;
    }
    dkv_rosters_remove(&redis->pops.rosters, &lookout->entry);
    free(lookout);
}

static void look_out(session *s, dkv_redis_lookout *lookout) {
    dkv_slice name = lookout->entry.roster->name;
    dkv_request request = {.op = DKV_OP_WAIT,
                           .timeout_ms = LOOKOUT_MS,
                           .seen = lookout->seen,
                           .omits_value = true,
                           .database = name.data[0],
                           .key = {name.data + NAME_HEAD, name.len - NAME_HEAD}};
    lookout->is_asking = lookout->is_submitting = true;
    s->redis->port->look_out(s, lookout, &request);
    lookout->is_submitting = false;
}

/* Sleepers outlast a time in which their key cannot be read. */
void dkv_redis_lookout_reply(dkv_redis *redis, dkv_redis_lookout *lookout, const dkv_reply *reply) {
    char text[DKV_REDIS_ERROR_MAX];
    int err = reply->err;
    bool has_lasted =
        err == DKV_ERR_CANCELLED || err == DKV_ERR_UNAVAILABLE || err == DKV_ERR_DEADLINE;
    bool fails = err && (lookout->is_submitting || !has_lasted);
    lookout->is_asking = false;
    if (!err && reply->has_changed) {
        lookout->seen = reply->seen;
        lookout->has_items =
            dkv_seen_is_present(&reply->seen) && reply->type == lookout->entry.roster->name.data[1];
    }
    for (dkv_roster_entry *entry = lookout->entry.next; fails && entry; entry = entry->next) {
        session *s = entry->session;
        if (s->pop->is_taking || s->pop->phase == ANSWERED) continue;
        dkv_redis_describe(s, reply, false, text);
        fail(s, text);
        dkv_redis_wake(s);
    }
    pass_on(redis, lookout);
}

/* ---- sleeping ---- */

static bool has_sleepers(const session *s, size_t i) {
    uint8_t room[NAME_HEAD + DKV_KEY_MAX];
    const dkv_roster *roster = dkv_rosters_find(&s->redis->pops.rosters, name_of(s, i, room));
    return roster && roster->n > 1;
}

/* BUSY if the node has too many lookouts; NO_MEMORY. */
static int join(session *s, size_t i) {
    uint8_t room[NAME_HEAD + DKV_KEY_MAX];
    dkv_rosters *rosters = &s->redis->pops.rosters;
    dkv_slice name = name_of(s, i, room);
    if (!dkv_rosters_find(rosters, name)) {
        if (rosters->by_sum.len >= DKV_LOOKOUTS_MAX) return DKV_ERR_BUSY;
        dkv_redis_lookout *lookout = malloc(sizeof *lookout);
        if (lookout) *lookout = (dkv_redis_lookout){.seen = DKV_SEEN_ABSENT};
        if (!lookout || dkv_rosters_add(rosters, name, &lookout->entry, s->redis->rand)) {
            free(lookout);
            return DKV_ERR_NO_MEMORY;
        }
    }
    s->pop->places[i].entry.session = s;
    return dkv_rosters_add(rosters, name, &s->pop->places[i].entry, s->redis->rand);
}

static void begin_sleep(session *s) {
    pop *p = s->pop;
    dkv_redis_pops *all = &s->redis->pops;
    char text[DKV_REDIS_ERROR_MAX];
    p->phase = SLEEPS;
    p->has_slept = true;
    all->n_sleepers++;
    all->bytes += p->bytes;
    int err = all->bytes > DKV_SLEEPERS_BYTES_MAX ? DKV_ERR_BUSY : DKV_OK;
    for (size_t i = 0; !err && i < p->n_keys; i++) err = join(s, i);
    if (!err) return;
    const char *why = "this node has too many blocking pops that wait; nothing was changed";
    dkv_redis_describe(s, &(dkv_reply){.err = err, .detail = dkv_slice_of(why)}, false, text);
    fail(s, text);
}

void dkv_redis_pop_end(session *s) {
    pop *p = s->pop;
    dkv_redis_pops *all = &s->redis->pops;
    if (!p) return;
    for (place *at = p->places; at < p->places + p->n_keys; at++) {
        dkv_redis_lookout *lookout = at->entry.roster ? lookout_of(at->entry.roster) : NULL;
        dkv_rosters_remove(&all->rosters, &at->entry);
        if (lookout) pass_on(s->redis, lookout);
        free(at->error);
    }
    all->n_sleepers -= p->has_slept;
    all->bytes -= p->has_slept ? p->bytes : 0;
    all->n_taking -= p->is_taking;
    s->redis->port->set_alarm(s, 0);
    s->pop_bytes = 0;
    s->pop = NULL;
    dkv_buf_free(&p->command);
    dkv_buf_free(&p->room);
    free(p);
}

/* ---- requests ---- */

static void submit(session *s, size_t i, dkv_op op, dkv_args args) {
    dkv_buf list = {0};
    dkv_redis_check(s, dkv_commands_add(&list, args));
    dkv_request request = {.op = op,
                           .database = s->database,
                           .key = key_of(s->pop, i),
                           .commands = dkv_buf_slice(&list)};
    s->pop->n_unanswered++;
    if (!s->is_broken) dkv_redis_submit(s, DKV_REDIS_POPS | i, &request);
    dkv_buf_free(&list);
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
    p->is_taking = true;
    s->redis->pops.n_taking++;
    s->n_writes++;
    submit(s, i, has_target ? DKV_OP_TRANSACTION : DKV_OP_COMMAND,
           (dkv_args){one, at + 1 + n_after});
}

static void note_length(session *s, place *at, const dkv_reply *reply) {
    char text[DKV_REDIS_ERROR_MAX];
    dkv_slice answers = reply->answers;
    dkv_answer length = reply->err ? (dkv_answer){0} : dkv_answers_next(&answers);
    at->has_items = length.kind == DKV_ANSWER_INTEGER && length.number;
    if (length.kind == DKV_ANSWER_INTEGER) return;
    if (reply->err) dkv_redis_describe(s, reply, false, text);
    at->error =
        reply->err ? strdup(text) : strndup((const char *)length.bytes.data, length.bytes.len);
    s->is_broken |= !at->error;
}

static void note_item(session *s, place *at, const dkv_reply *reply) {
    char text[DKV_REDIS_ERROR_MAX];
    dkv_slice answers = reply->answers;
    s->pop->is_taking = false;
    s->redis->pops.n_taking--;
    if (reply->err) {
        dkv_redis_describe(s, reply, true, text);
        fail(s, text);
    } else if (answers.data[0] != DKV_ANSWER_NIL && answers.data[0] != DKV_ANSWER_NIL_ARRAY) {
        s->redis->pops.n_taken += answers.data[0] != DKV_ANSWER_ERROR;
        dkv_redis_check(s, dkv_resp_put_answer(&s->out, &answers, s->protocol));
        s->pop->phase = ANSWERED;
    } else {
        s->n_writes--;
        at->has_items = false;
        if (!at->entry.roster) return;
        lookout_of(at->entry.roster)->has_items = false;
        lookout_of(at->entry.roster)->seen = DKV_SEEN_ABSENT; /* the same items may come again */
    }
}

void dkv_redis_pop_reply(session *s, uint64_t id, const dkv_reply *reply) {
    place *at = &s->pop->places[id & ~DKV_REDIS_POPS];
    s->pop->n_unanswered--;
    if (!reply->err && dkv_answers_check(reply->answers) != 1) {
        s->is_broken = true;
    } else if (s->pop->is_taking) {
        note_item(s, at, reply);
    } else {
        note_length(s, at, reply);
    }
}

/* ---- going on ---- */

void dkv_redis_alarm(session *s) {
    if (s->pop) s->pop->is_time_up = true;
}

/* Acts on the first key that was not found empty. Returns false if the pop must sleep. */
static bool use_lengths(session *s) {
    pop *p = s->pop;
    for (size_t i = 0; i < p->n_keys; i++) {
        if (p->places[i].error) {
            fail(s, p->places[i].error);
            return true;
        }
        if (!p->places[i].has_items) continue;
        if (s->redis->pops.is_paused || has_sleepers(s, i)) return false;
        take(s, i);
        return true;
    }
    return false;
}

/* Does the duties of a first sleeper. Returns false if there is none. */
static bool use_lookouts(session *s) {
    pop *p = s->pop;
    for (size_t i = 0; i < p->n_keys && !s->redis->pops.is_paused; i++) {
        dkv_redis_lookout *lookout = lookout_of(p->places[i].entry.roster);
        if (lookout->entry.next != &p->places[i].entry) continue;
        if (lookout->has_items) {
            take(s, i);
            return true;
        }
        if (lookout->is_asking || p->is_time_up) continue;
        look_out(s, lookout);
        if (!lookout->is_asking) return true;
    }
    return false;
}

bool dkv_redis_pop_continue(session *s) {
    pop *p = s->pop;
    const dkv_redis_port *port = s->redis->port;
    if (p->n_unanswered) return false;
    if (p->phase != ANSWERED && port->is_ending && port->is_ending(s)) s->closes = true;
    if (p->phase == ANSWERED || s->closes) {
        dkv_redis_pop_end(s);
    } else if (p->phase == READS) {
        if (!use_lengths(s)) begin_sleep(s);
    } else if (!use_lookouts(s)) {
        if (!p->is_time_up) return false;
        dkv_redis_check(
            s, dkv_buf_append(&s->out, dkv_slice_of(s->protocol == 3 ? "_\r\n" : "*-1\r\n")));
        p->phase = ANSWERED;
    }
    return true;
}

/* ---- beginning ---- */

bool dkv_redis_is_blocking(const dkv_redis_command *command) {
    const dkv_command *row = command->row;
    return row && !command->own && row->name[0] == 'b' && row->keys != DKV_KEYS_ONE &&
           row->type != DKV_ANY_TYPE && row->type != DKV_TYPE_STRING;
}

/* Runs the command on absent keys, and answers if it has a wrong argument. Returns true if it did.
 */
static bool refuse_arguments(session *s, const dkv_redis_command *command) {
    dkv_context context = {.key = command->args.at[command->row->key_at],
                           .now_ms = dkv_redis_now_of(s).ms};
    dkv_value absent = {0};
    dkv_answers answers = {0};
    dkv_value_run(&context, command->args, &absent, &answers);
    bool is_wrong = answers.lacks_memory ||
                    (answers.encoded.data[0] == DKV_ANSWER_ERROR && !absent.needs_other_key);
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

/* Of a valid command; 0: it has none. */
static uint64_t timeout_ms(const dkv_redis_command *command) {
    dkv_args args = command->args;
    long double seconds = 0;
    dkv_number_is_long_double(args.at[command->row->keys == DKV_KEYS_COUNTED ? 1 : args.n - 1],
                              &seconds);
    return seconds <= 0 ? 0 : seconds < 0.001L ? 1 : (uint64_t)(seconds * 1000);
}

/* The same for the limits and the rights. Otherwise the client would notice only when an item
 * comes.
 */
static bool refuse_keys(session *s, const dkv_redis_command *command, size_t n_keys) {
    char why[DKV_DETAIL_MAX];
    const dkv_slice *keys = command->args.at + command->row->key_at;
    if (n_keys > DKV_POP_KEYS_MAX)
        return dkv_redis_fail(s, "ERR a blocking pop has at most 100 keys");
    for (size_t i = 0; i < n_keys + (command->row->keys == DKV_KEYS_TWO); i++) {
        if (!dkv_key_is_valid(keys[i])) return dkv_redis_fail(s, DKV_INVALID_KEY);
        if (!dkv_redis_may(s, DKV_REDIS_READS | DKV_REDIS_WRITES, keys[i], why)) {
            return dkv_redis_fail(s, "NOPERM %s", why);
        }
    }
    return false;
}

/* Returns false if there is no memory. */
static bool keep(session *s, const dkv_redis_command *command, size_t n_keys) {
    pop *p = s->pop = calloc(1, sizeof *p + n_keys * sizeof(place));
    if (!p || dkv_commands_add(&p->command, command->args)) return false;
    dkv_slice list = dkv_buf_slice(&p->command);
    if (dkv_commands_next(&list, &p->room, &p->args)) return false;
    p->row = command->row;
    p->n_keys = n_keys;
    p->bytes = p->command.cap + p->room.cap + p->command.len + n_keys * DKV_ROSTER_ENTRY_BYTES;
    s->pop_bytes = p->bytes;
    return true;
}

bool dkv_redis_pop_begin(session *s, const dkv_redis_command *command) {
    if (dkv_redis_has_due(s)) return false;
    if (refuse_arguments(s, command)) return true;
    size_t n_keys = count_keys(command);
    if (refuse_keys(s, command, n_keys)) return true;
    s->is_broken = !keep(s, command, n_keys);
    if (s->is_broken) return true;
    s->redis->port->set_alarm(s, timeout_ms(command));
    for (size_t i = 0; i < n_keys; i++) {
        dkv_slice args[] = {dkv_slice_of(command->row->type == DKV_TYPE_LIST ? "llen" : "zcard"),
                            key_of(s->pop, i)};
        submit(s, i, DKV_OP_QUERY, (dkv_args){args, 2});
    }
    return true;
}

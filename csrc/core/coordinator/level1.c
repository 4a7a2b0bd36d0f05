/* Apart from increments and APPEND, what these commands do depends only on whether the key exists.
 * So their options need no second parser: a trial with an absent key and one with a present key
 * show the condition, the value and the end. Later, a third trial gives the answer. */
#include "coordinator/level1.h"

#include <stdlib.h>

#include "base/err.h"
#include "base/owner.h"
#include "coordinator/coordinator.h"
#include "coordinator/request/restart.h"
#include "value/value.h"

typedef enum way { UNKNOWN, READS, SETS, ADDS, APPENDS } way;

static const struct {
    const char *name;
    way way;
    size_t most; /* arguments, with the name; 0: any number */
} known[] = {
    {"set", SETS, 0},      {"setnx", SETS, 0},     {"setex", SETS, 0},     {"psetex", SETS, 0},
    {"getset", SETS, 0},   {"getdel", SETS, 0},    {"getex", SETS, 0},     {"del", SETS, 0},
    {"unlink", SETS, 0},   {"persist", SETS, 0},   {"expire", SETS, 3},    {"pexpire", SETS, 3},
    {"expireat", SETS, 3}, {"pexpireat", SETS, 3}, {"incr", ADDS, 0},      {"decr", ADDS, 0},
    {"incrby", ADDS, 0},   {"decrby", ADDS, 0},    {"append", APPENDS, 0},
};

static const uint8_t some_value[] = {'0'};

/* Of the first command. One that does not exist only has an error as its answer. */
static way way_of(dkv_slice commands) {
    size_t n = dkv_le32(commands.data);
    const dkv_command *command = dkv_command_find(dkv_commands_skip(&commands));
    if (!command || !command->writes) return READS;
    for (size_t i = 0; i < sizeof known / sizeof *known; i++) {
        bool fits = !known[i].most || n <= known[i].most;
        if (fits && !strcmp(known[i].name, command->name)) return known[i].way;
    }
    return UNKNOWN;
}

bool dkv_former_knows(const dkv_request *asked) {
    if (!dkv_op_has_commands(asked->op)) return true;
    if (asked->watch.since || !asked->commands.len) return false;
    if (asked->op == DKV_OP_QUERY) return true;
    bool is_one = asked->may_stop || dkv_commands_check(asked->commands) == 1;
    return is_one && way_of(asked->commands) != UNKNOWN;
}

/* Runs the first command on the value. */
static void try_out(const dkv_request *asked, uint64_t now_ms, dkv_value *value,
                    dkv_answers *answers) {
    dkv_slice list = asked->commands;
    dkv_buf room = {0};
    dkv_args args;
    dkv_rand rand = {now_ms};
    dkv_context context = {
        .key = asked->key, .now_ms = now_ms, .rand = &rand, .database = asked->database};
    answers->lacks_memory |= dkv_commands_next(&list, &room, &args) != DKV_OK;
    if (!answers->lacks_memory) dkv_value_run(&context, args, value, answers);
    dkv_buf_free(&room);
}

static dkv_value present(dkv_slice bytes, uint64_t expires_ms) {
    return (dkv_value){.is_present = true, .bytes = bytes, .expires_ms = expires_ms};
}

/* `absent` and `was_there`: the values after the trials, of which at least one has changed. */
static void fill_write(way how, const dkv_value *absent, const dkv_value *was_there,
                       dkv_request *made) {
    const dkv_value *result = absent->has_changed ? absent : was_there;
    if (how == ADDS) {
        made->op = DKV_OP_INCREMENT;
        dkv_slice_is_number(result->bytes, &made->by);
        return;
    }
    made->op = result->is_present ? DKV_OP_PUT : DKV_OP_DELETE;
    made->condition = !absent->has_changed ? DKV_IF_PRESENT : DKV_IF_ANY;
    if (!was_there->has_changed && how != APPENDS) made->condition = DKV_IF_ABSENT;
    if (!result->is_present) return;
    made->appends = how == APPENDS;
    made->keeps_value = result->bytes.data == some_value;
    made->keeps_end = made->condition != DKV_IF_ABSENT &&
                      was_there->expires_ms == DKV_EXPIRES_MAX_MS && !was_there->has_new_end;
    if (!made->keeps_value) made->value = result->bytes;
    if (made->keeps_end) return;
    made->ttl_ms = result->ttl_ms;
    if (!made->ttl_ms) made->expires_ms = result->expires_ms;
}

/* Turns a COMMAND into a request that does what its first command does. `made` borrows from `asked`
 * and from `room`, which the caller frees. Returns NO_MEMORY or 0. */
static int make_request(const dkv_request *asked, uint64_t now_ms, dkv_buf *room,
                        dkv_request *made) {
    dkv_value absent = {0}, was_there = present((dkv_slice){some_value, 1}, DKV_EXPIRES_MAX_MS);
    dkv_answers answers = {0};
    try_out(asked, now_ms, &absent, &answers);
    answers.encoded.len = 0;
    try_out(asked, now_ms, &was_there, &answers);
    *made = *asked;
    made->op = DKV_OP_GET; /* unless the command can change something */
    made->value = (dkv_slice){0};
    made->awaits_all = made->may_stop = made->local.is_spelled_out = false;
    int err = answers.lacks_memory ? DKV_ERR_NO_MEMORY : DKV_OK;
    if (!err && (absent.has_changed || was_there.has_changed)) {
        fill_write(way_of(asked->commands), &absent, &was_there, made);
        made->wants_previous = answers.encoded.data[0] == DKV_ANSWER_BYTES;
        err = dkv_buf_append(room, made->value);
        made->value = dkv_buf_slice(room);
    }
    dkv_buf_free(&answers.encoded);
    dkv_value_free(&absent);
    dkv_value_free(&was_there);
    return err;
}

static int add(dkv_answers *answers, dkv_answer answer) {
    dkv_answers_add(answers, answer);
    return DKV_OK;
}

/* Adds the answer to the command, given the reply. Returns the reply's error if there is none. */
static int make_answer(const dkv_request *asked, uint64_t now_ms, const dkv_reply *reply,
                       dkv_answers *answers) {
    way how = way_of(asked->commands);
    bool is_get = reply->outcome == DKV_OUTCOME_NONE;
    bool counts = !is_get && (how == ADDS || how == APPENDS);
    if (counts && !reply->err) {
        return add(answers, (dkv_answer){.kind = DKV_ANSWER_INTEGER, .number = reply->number});
    }
    if (counts && reply->err == DKV_ERR_INVALID) {
        const char *text = how == ADDS ? "ERR value is not an integer or out of range"
                                       : "ERR the value would have more than 1,048,576 bytes";
        return add(answers, (dkv_answer){.kind = DKV_ANSWER_ERROR, .bytes = dkv_slice_of(text)});
    }
    if (reply->err && reply->err != (is_get ? DKV_ERR_NOT_FOUND : DKV_ERR_CONDITION))
        return reply->err;
    dkv_value before = {0};
    if (is_get && !reply->err) {
        before = present(reply->value, reply->expires_ms);
        before.type = reply->type;
        if (reply->expires_ms) now_ms = reply->expires_ms - reply->ttl_ms;
    } else if (!is_get && reply->was_present) {
        before = present(reply->value, reply->expires_ms ? DKV_EXPIRES_MAX_MS : 0);
    }
    try_out(asked, now_ms, &before, answers);
    dkv_value_free(&before);
    return DKV_OK;
}

/* ---- requests ---- */

/* A command that waits for the request in its place. */
typedef struct translated {
    task task; /* first. It gets no event */
    dkv_callee callee;
    reply_to to;
    dkv_request asked; /* its slices are stored after the struct */
} translated;

static void translated_del(dkv_replica *replica, task *t) {
    translated *c = DKV_OWNER(t, translated, task);
    replica->kept_bytes -= c->asked.commands.len;
    free(c);
}

static const dkv_task_kind translated_kind = {.del = translated_del};

static void answer_command(dkv_replica *replica, const dkv_moment *at, dkv_callee *callee,
                           const dkv_reply *got) {
    translated *c = DKV_OWNER(callee, translated, callee);
    dkv_answers answers = {0};
    dkv_reply reply = *got;
    reply.err = make_answer(&c->asked, at->wall_ms, got, &answers);
    reply.answers = dkv_buf_slice(&answers.encoded);
    if (answers.lacks_memory) {
        reply = (dkv_reply){.err = DKV_ERR_NO_MEMORY, .outcome = DKV_OUTCOME_UNKNOWN};
    } else if (!reply.err) {
        reply.outcome = DKV_OUTCOME_APPLIED;
        reply.has_answers = true;
        reply.detail = (dkv_slice){0};
    } else if (reply.outcome == DKV_OUTCOME_NONE) {
        reply.outcome = DKV_OUTCOME_NOT_APPLIED;
    }
    dkv_replica_reply(replica, at, c->to, DKV_OP_COMMAND, &reply);
    dkv_buf_free(&answers.encoded);
    dkv_replica_task_remove(replica, &c->task);
    translated_del(replica, &c->task);
}

/* Returns NULL if the node is busy. */
static translated *translated_new(dkv_replica *replica, reply_to to, const dkv_request *asked) {
    if (replica->kept_bytes + asked->commands.len > KEPT_BYTES_MAX) return NULL;
    translated *c = malloc(sizeof *c + dkv_request_bytes(asked));
    if (!c) return NULL;
    *c = (translated){
        .callee = {answer_command, .stands_for_client = true}, .to = to, .asked = *asked};
    dkv_request_move(&c->asked, (uint8_t *)(c + 1));
    c->asked.level = dkv_request_level(asked);
    if (dkv_replica_task_add(replica, &c->task, &translated_kind)) {
        free(c);
        return NULL;
    }
    replica->kept_bytes += asked->commands.len;
    return c;
}

static bool are_all_up(dkv_replica *replica, const dkv_moment *at, const dkv_request *asked) {
    dkv_replicas replicas;
    const dkv_placement *placement = replica->options.placement;
    dkv_placement_find(placement, dkv_request_hash(asked).token, &replicas);
    for (unsigned i = 0; i < replicas.n; i++) {
        uint16_t m = replicas.list[i];
        if (m != placement->self && dkv_restart_want(replica, at, m) == DKV_REACH_DOWN)
            return false;
    }
    return true;
}

void dkv_former_begin(dkv_replica *replica, const dkv_moment *at, reply_to to,
                      const dkv_request *asked) {
    translated *c = translated_new(replica, to, asked);
    if (!c) {
        dkv_replica_refuse(replica, at, to, asked->op, DKV_ERR_BUSY, TOO_MANY_VALUES);
        return;
    }
    dkv_request next;
    dkv_buf room = {0};
    int err = make_request(&c->asked, at->wall_ms, &room, &next);
    bool may_await = asked->awaits_all && !err && next.op != DKV_OP_GET;
    if (may_await && are_all_up(replica, at, &next)) next.level = DKV_LEVEL_ALL;
    to.callee = &c->callee;
    if (err) {
        answer_command(replica, at, &c->callee, &(dkv_reply){.err = err});
    } else {
        dkv_coordinator_begin(replica, at, to, &next);
    }
    dkv_buf_free(&room);
}

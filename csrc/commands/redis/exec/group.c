/* The transactions that have arrived on one connection run as one, because a transaction costs
 * little more with a hundred scripts than with one. Rules:
 *
 * 1. A *group* begins and ends with a *member* that needs a transaction: a script or a command for
 *    several keys, or such a MULTI. Between them, commands and MULTIs for one key are members too.
 *    All run in their order. Nobody waits for more to arrive.
 * 2. Whatever has a condition, blocks, or is the session's own business ends the group. So does a
 *    plain SET, which may need more replicas than a transaction, and needs no lock.
 * 3. Each member gets its own answer. As in a MULTI, one that fails undoes nothing, and stops no
 *    later one.
 * 4. If the group ends unapplied, or a member meets a limit, the members run singly. So the node
 *    lets a group neither wait for a heavy request, nor use the reserve of a full store.
 * 5. An unknown outcome is that of all members.
 *
 * The bytes of the members stay unused until the reply has come. Then the session reads them again,
 * to answer them or to run them singly. */
#include <stdlib.h>

#include "base/hash.h"
#include "redis/answers/internal.h"
#include "redis/blocking/internal.h"
#include "redis/commands/internal.h"
#include "redis/exec/internal.h"
#include "redis/requests/internal.h"

#define MEMBERS_MAX 128u
#define COMMANDS_MAX 1024u
#define BYTES_MAX (DKV_COMMANDS_BYTES_MAX / 2) /* each script brings its source */

typedef dkv_redis_session session;

typedef struct dkv_redis_group {
    enum { RUNS, HAS_ANSWERS, IS_UNKNOWN, SPLITS } phase;
    size_t len; /* of the members, as they were received */
    uint32_t n_commands;
    bool writes;
    dkv_buf bytes; /* the answers, or the error for all members */
} group;

/* Reads the next command of `left`. Returns false if it is not there, or is malformed. */
static bool take_command(session *s, dkv_slice *left, dkv_redis_command *command) {
    dkv_resp_reader *reader = &s->redis->reader;
    if (!left->len || dkv_resp_read(reader, *left) != DKV_RESP_COMMAND) return false;
    if (!reader->n || dkv_redis_is_http(reader)) return false;
    *left = (dkv_slice){left->data + reader->len, left->len - reader->len};
    *command = dkv_redis_find(s, (dkv_args){reader->args, reader->n});
    return command->fits;
}

/* ---- gathering ---- */

typedef struct gathering {
    dkv_slice left;
    dkv_buf commands;
    uint32_t n_commands;
    bool writes;
} gathering;

typedef enum member { NO_MEMBER, FOR_ONE_KEY, FOR_SEVERAL } member;

static bool add_command(session *s, gathering *g, const dkv_redis_command *command) {
    char why[DKV_DETAIL_MAX];
    size_t len = s->redis->reader.len + command->source.len;
    if (!command->row || command->args.n > DKV_RESP_ARGS_USUAL || g->n_commands == COMMANDS_MAX ||
        g->commands.len + len > BYTES_MAX || !dkv_redis_may_run(s, command, why) ||
        ((command->has_one_key || !command->row->is_script) &&
         dkv_redis_key_error(s, command->key)))
        return false;
    dkv_redis_encode(s, command, &g->commands);
    s->redis->work_bytes += len + DKV_REDIS_COMMAND_BYTES / 8;
    g->n_commands++;
    g->writes |= command->row->writes;
    return true;
}

/* Rule 2. */
static member kind_of(const dkv_redis_command *command) {
    dkv_request plain;
    if (dkv_redis_blocks(command)) return NO_MEMBER;
    if (command->has_several_keys) return command->own ? NO_MEMBER : FOR_SEVERAL;
    if (dkv_redis_is_for_batch(command)) return FOR_ONE_KEY;
    bool is_get = dkv_redis_is_plain(command->args, &plain) && plain.op == DKV_OP_GET;
    return is_get ? FOR_ONE_KEY : NO_MEMBER;
}

static member add_multi(session *s, gathering *g) {
    dkv_redis_command command;
    uint64_t key_sum = 0; /* the reader may overwrite the key */
    member kind = FOR_ONE_KEY;
    bool is_lone_set = false; /* such a MULTI runs like its only command */
    while (take_command(s, &g->left, &command)) {
        if (command.own && command.own->begin == dkv_redis_execute)
            return is_lone_set ? NO_MEMBER : kind;
        if (!add_command(s, g, &command)) break;
        is_lone_set = !key_sum && command.has_one_key && kind_of(&command) == NO_MEMBER;
        uint64_t sum = dkv_checksum(command.key, 0);
        if (!command.has_one_key || (key_sum && sum != key_sum)) kind = FOR_SEVERAL;
        key_sum = sum;
    }
    return NO_MEMBER;
}

static bool opens_multi(const session *s, const dkv_redis_command *command) {
    if (DKV_PLANTED(SPLIT_MULTI)) return false;
    return dkv_redis_is(command, DKV_REDIS_OPENS_QUEUE) && !s->redis->prefers_batches;
}

static member add_member(session *s, gathering *g) {
    dkv_redis_command command;
    if (!take_command(s, &g->left, &command)) return NO_MEMBER;
    if (opens_multi(s, &command)) return add_multi(s, g);
    member kind = kind_of(&command);
    return kind && add_command(s, g, &command) ? kind : NO_MEMBER;
}

/* Rule 1. Returns the number of members that need a transaction. `g` ends with the last one. */
static unsigned gather(session *s, gathering *g) {
    gathering whole = *g;
    unsigned n = 0;
    for (unsigned i = 0; i < MEMBERS_MAX && !s->is_broken; i++) {
        member kind = add_member(s, g);
        if (kind == NO_MEMBER || (kind == FOR_ONE_KEY && !n)) break;
        if (kind == FOR_ONE_KEY) continue;
        whole = *g;
        n++;
    }
    size_t len = whole.commands.len;
    whole.commands = g->commands;
    whole.commands.len = len;
    *g = whole;
    return n;
}

bool dkv_redis_group_may_begin(session *s, const dkv_redis_command *first) {
    if (!first->fits || (!first->has_several_keys && !opens_multi(s, first))) return false;
    if (s->tracker.mode) return false; /* its notices rely on slots */
    return !s->singly_bytes && !s->watch.n && !s->watch.refusal && !dkv_redis_has_due(s) &&
           dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_GROUPS);
}

static void plant_reorder(dkv_buf *commands) {
    dkv_buf turned = {0};
    dkv_slice later = dkv_buf_slice(commands);
    dkv_commands_skip(&later);
    dkv_buf_append(&turned, later);
    dkv_buf_append(&turned, (dkv_slice){commands->data, commands->len - later.len});
    dkv_buf_free(commands);
    *commands = turned;
}

void dkv_redis_group_begin(session *s, dkv_slice in) {
    gathering g = {.left = in};
    s->group = gather(s, &g) > 1 && !s->is_broken ? calloc(1, sizeof *s->group) : NULL;
    if (s->group) {
        *s->group = (group){RUNS, in.len - g.left.len, g.n_commands, .writes = g.writes};
        s->shares_much = s->group->len >= DKV_REDIS_MUCH_BYTES;
        if (DKV_PLANTED(REORDER_IN_GROUP)) plant_reorder(&g.commands);
        dkv_request request = {.op = DKV_OP_TRANSACTION,
                               .database = s->database,
                               .commands = dkv_buf_slice(&g.commands),
                               .peer.is_group = true};
        dkv_redis_submit(s, DKV_REDIS_GROUP, &request);
    } else {
        s->singly_bytes = 1;
    }
    dkv_buf_free(&g.commands);
}

/* ---- answering ---- */

void dkv_redis_group_reply(session *s, const dkv_reply *reply) {
    char text[DKV_REDIS_ERROR_MAX];
    group *g = s->group;
    bool is_unknown = reply->outcome == DKV_OUTCOME_UNKNOWN && !DKV_PLANTED(SPLIT_AFTER_UNKNOWN);
    if (reply->err && (is_unknown || DKV_PLANTED(LIMIT_FAILS_GROUP))) {
        g->phase = IS_UNKNOWN;
        dkv_redis_describe(s, reply, g->writes, text);
        dkv_redis_check(s, dkv_resp_put_line(&g->bytes, '-', dkv_slice_of(text)));
    } else if (!reply->err && dkv_answers_check(reply->answers) != (int)g->n_commands) {
        s->is_broken = true;
    } else if (reply->err || (!g->writes && dkv_has_passed_limit(reply->answers))) {
        g->phase = SPLITS; /* with a write, a limit fails the whole request (value/request.h) */
    } else {
        g->phase = HAS_ANSWERS;
        dkv_redis_check(s, dkv_buf_append(&g->bytes, reply->answers));
    }
}

/* Answers MULTI and the commands that it queues. Returns their number. */
static uint32_t answer_queued(session *s, dkv_slice *left) {
    dkv_redis_command command;
    uint32_t n = 0;
    dkv_redis_status(s, "OK");
    for (; take_command(s, left, &command); n++) {
        dkv_redis_count(s, &command, false);
        if (dkv_redis_is(&command, DKV_REDIS_ENDS_QUEUE)) break;
        dkv_redis_status(s, "QUEUED");
    }
    return n;
}

/* Rules 3 and 5. */
static void answer_members(session *s, dkv_slice left) {
    dkv_redis_command command;
    dkv_slice answers = dkv_buf_slice(&s->group->bytes);
    dkv_redis_begin(s);
    while (!s->is_broken && take_command(s, &left, &command)) {
        bool is_multi = opens_multi(s, &command);
        dkv_redis_count(s, &command, false);
        uint32_t n = is_multi ? answer_queued(s, &left) : 1;
        if (s->group->phase == IS_UNKNOWN) {
            dkv_redis_check(s, dkv_buf_append(s->to, answers));
            continue;
        }
        if (is_multi) dkv_redis_array(s, n);
        while (n-- && !s->is_broken) {
            dkv_redis_mark_pairs(s, s->to, answers);
            dkv_redis_check(s, dkv_resp_put_answer(s->to, &answers, s->protocol));
        }
    }
    s->is_broken |= left.len; /* the reader has lacked memory */
    s->redis->work_bytes += s->group->len + s->group->bytes.len;
}

bool dkv_redis_group_continue(session *s, dkv_slice *in) {
    const group *g = s->group;
    if (g->phase == RUNS) return false;
    if (g->phase == SPLITS) {
        s->singly_bytes = g->len;
    } else {
        answer_members(s, (dkv_slice){in->data, g->len});
        *in = (dkv_slice){in->data + g->len, in->len - g->len};
        s->n_writes += 2 * g->writes; /* no client may repeat this pipeline on its own */
    }
    dkv_redis_group_end(s);
    return true;
}

void dkv_redis_group_end(session *s) {
    if (s->group) dkv_buf_free(&s->group->bytes);
    free(s->group);
    s->group = NULL;
}

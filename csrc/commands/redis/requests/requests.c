/* Requests and their replies. GET and SET travel as gets and puts, which need no round of Paxos.
 * All other commands travel in batches, and only csrc/commands/value knows what they mean.
 *
 * A batch is for one key, or is a transaction. One for a key becomes a transaction if the node
 * finds that a script in it touches another key.
 *
 * All requests are light (model/weight.h). A batch that is too large for that becomes a heavy
 * transaction. Fixed limits allow one thing that a heavy request cannot do: to replace a value that
 * is too long to stage. So if that fails for its size, too, the batch gets a last try with those.
 */
#include <assert.h>
#include <stdlib.h>

#include "base/hash.h"
#include "redis/answers/internal.h"
#include "redis/requests/internal.h"

typedef dkv_redis_session session;

/* Whether the request has only commands that one replica may answer, as it does a get. Programs
 * written for release 0.1.0 rely on that while two of three replicas are down. */
static bool is_like_get(const session *s, const dkv_request *request) {
    if (request->op != DKV_OP_QUERY || !request->commands.len || request->watch.since) return false;
    return (s->redis->policy.trusts_one && !s->pop) || dkv_redis_all_trust_one(request->commands);
}

/* The same for a GET or MGET that has become a transaction only because its values are long. */
static bool is_long_get(const session *s, const dkv_request *request) {
    return request->peer.weight == DKV_WEIGHT_HEAVY && !s->exec && !s->watch.n &&
           !s->tracker.mode && dkv_redis_all_trust_one(request->commands);
}

/* A client that reconnects keeps its user, its host and its name, but not its port. dkv's own
 * client never retries a write blindly, so no request of it takes another one over. */
static uint64_t sender_of(const session *s) {
    uint64_t sum = dkv_checksum(dkv_buf_slice(&s->name), s->levels.write ? s->number : 0);
    if (!s->caller) return sum;
    dkv_slice host = dkv_slice_of(s->caller->address);
    const char *port = strrchr(s->caller->address, ':');
    if (port) host.len -= strlen(port);
    return dkv_checksum(dkv_slice_of(s->caller->name), dkv_checksum(host, sum));
}

static bool submit_as_it_is(session *s, uint64_t id, dkv_request *request) {
    /* What a client reads after WATCH must not be older than the state that EXEC compares. */
    bool is_watching = s->watch.n;
    if (is_watching && request->op == DKV_OP_GET) request->level = DKV_LEVEL_QUORUM;
    if ((!is_watching || DKV_PLANTED(LOCAL_AFTER_WATCH)) && is_like_get(s, request))
        request->level = DKV_LEVEL_ONE;
    request->local.trusts_one = is_long_get(s, request);
    if (s->tracker.mode) dkv_redis_tracking_submit(s, id, request);
    request->peer.no_touch = s->no_touch;
    request->last_seen = s->last_seen;
    request->local.is_unanswered = s->replies != DKV_REDIS_REPLIES_ON;
    if (!s->sender) s->sender = sender_of(s);
    request->local.sender = s->sender;
    s->shares_much &= !DKV_PLANTED(SHORT_ROUNDS) && dkv_op_has_answers(request->op) &&
                      request->commands.len >= DKV_REDIS_MUCH_BYTES;
    s->in_flight++;
    s->redis->work_bytes += request->value.len + DKV_REDIS_COMMAND_BYTES;
    if (s->redis->port->submit(s, id, request)) return true;
    assert(request->op == DKV_OP_GET && !s->many);
    dkv_redis_tracking_reply(s, id, &(dkv_reply){.err = DKV_ERR_CANCELLED});
    s->in_flight--;
    return false;
}

bool dkv_redis_submit(session *s, uint64_t id, dkv_request *request) {
    if (s->redis->has_heavy && !request->peer.weight) request->peer.weight = DKV_WEIGHT_LIGHT;
    return submit_as_it_is(s, id, request);
}

bool dkv_redis_must_wait(const session *s, dkv_slice key, unsigned rights) {
    if (!dkv_redis_has_due(s)) return false;
    uint64_t key_sum = dkv_checksum(key, 0);
    for (uint64_t i = s->first_slot; i < s->next_slot; i++) {
        const dkv_redis_slot *slot = dkv_redis_slot_at(s, i);
        bool one_writes = slot->writes || rights & DKV_REDIS_WRITES;
        if (!slot->done && slot->key_sum == key_sum && one_writes) return true;
    }
    return false;
}

/* ---- GET and SET ---- */

/* Sets the end of the key. Returns false if that is not possible: value/ knows the error. */
static bool read_end(dkv_slice option, dkv_slice text, dkv_request *put) {
    static const struct {
        const char *name;
        int64_t unit_ms;
        bool is_absolute;
    } ends[] = {{"EX", 1000, false}, {"PX", 1, false}, {"EXAT", 1000, true}, {"PXAT", 1, true}};
    int64_t number;
    if (!dkv_slice_is_number(text, &number) || number <= 0) return false;
    for (size_t i = 0; i < sizeof ends / sizeof *ends; i++) {
        if (!dkv_slice_is_word(option, ends[i].name)) continue;
        uint64_t most = ends[i].is_absolute ? DKV_EXPIRES_MAX_MS : DKV_TTL_MAX_MS;
        if (number > (int64_t)most / ends[i].unit_ms) return false;
        *(ends[i].is_absolute ? &put->expires_ms : &put->ttl_ms) =
            (uint64_t)(number * ends[i].unit_ms);
        return true;
    }
    return false;
}

bool dkv_redis_is_plain(dkv_args args, dkv_request *request) {
    const dkv_slice *arg = args.at;
    if (args.n > 2 && arg[args.n == 4 ? 3 : 2].len > DKV_VALUE_MAX) return false;
    if (args.n == 2 && dkv_slice_is_word(arg[0], "GET")) {
        *request = (dkv_request){.op = DKV_OP_GET, .key = arg[1]};
        return arg[1].len;
    }
    if ((args.n == 3 || args.n == 5) && dkv_slice_is_word(arg[0], "SET")) {
        *request = (dkv_request){.op = DKV_OP_PUT, .key = arg[1], .value = arg[2]};
        return args.n == 3 || read_end(arg[3], arg[4], request);
    }
    if (args.n != 4) return false;
    bool is_in_ms = dkv_slice_is_word(arg[0], "PSETEX");
    if (!is_in_ms && !dkv_slice_is_word(arg[0], "SETEX")) return false;
    *request = (dkv_request){.op = DKV_OP_PUT, .key = arg[1], .value = arg[3]};
    return read_end(dkv_slice_of(is_in_ms ? "PX" : "EX"), arg[2], request);
}

bool dkv_redis_send_plain(session *s, dkv_request *request) {
    bool writes = request->op == DKV_OP_PUT;
    if (dkv_redis_must_wait(s, request->key, writes ? DKV_REDIS_WRITES : 0)) return false;
    uint64_t id = s->next_slot;
    dkv_redis_slot *slot = dkv_redis_slot_add(s, writes ? DKV_REDIS_OK : DKV_REDIS_VALUE);
    if (!slot) return true;
    slot->writes = writes;
    slot->fills = writes ? DKV_REDIS_BY_COMMAND : 0;
    slot->has_value = !writes;
    s->values_due += !writes;
    s->n_writes += writes;
    request->database = s->database;
    if (s->exec) slot->key_sum = dkv_checksum(request->key, 0); /* for failures.c */
    s->sent_key = request->key;
    bool is_sent = dkv_redis_submit(s, id, request);
    s->sent_key = (dkv_slice){0};
    if (!is_sent) {
        s->values_due--;
        s->next_slot--;
        return false;
    }
    if (slot->done) return true; /* like most gets */
    slot->key_sum = dkv_checksum(request->key, 0);
    if (slot->kind == DKV_REDIS_VALUE) {
        slot->database = s->database;
        dkv_redis_check(s, dkv_buf_append(&slot->bytes, request->key));
        dkv_redis_hold(s, slot);
    }
    return true;
}

/* ---- batches ---- */

unsigned dkv_redis_rights_of(const dkv_command *row) {
    return (row->reads ? DKV_REDIS_READS : 0u) | (row->writes ? DKV_REDIS_WRITES : 0u) |
           (row->is_script ? DKV_REDIS_RUNS_SCRIPTS : 0u);
}

unsigned dkv_redis_rights_for(const dkv_command *row, dkv_args args) {
    unsigned rights = dkv_redis_rights_of(row);
    return dkv_command_reads(row, args) ? rights : rights & ~(unsigned)DKV_REDIS_READS;
}

bool dkv_redis_may_join(session *s, unsigned rights, const dkv_redis_command *command) {
    char why[DKV_DETAIL_MAX];
    rights |= dkv_redis_rights_for(command->row, command->args);
    return dkv_redis_may(s, rights, command->key, why);
}

void dkv_redis_batch_add(session *s, dkv_redis_batch *batch, const dkv_redis_command *command) {
    dkv_redis_encode(s, command, &batch->commands);
    if (command->row) {
        batch->rights |= dkv_redis_rights_for(command->row, command->args);
        batch->has_value |= command->row->reads && !command->row->is_short;
        batch->fills |= dkv_redis_fills_of(command->row);
        batch->awaits |= dkv_redis_awaits_of(command->row);
    }
    batch->has_untried |= command->habit == DKV_REDIS_UNTRIED;
    batch->n_unrun++;
    batch->n_unread++;
    dkv_redis_batch_count(s, batch);
}

static dkv_request request_of(const dkv_redis_batch *batch) {
    dkv_request request = {.database = batch->database, .commands = dkv_redis_unrun_of(batch)};
    if (!batch->is_transaction) {
        request.op = dkv_commands_op(request.commands);
        request.may_stop = batch->may_stop;
        request.watch = batch->watch;
        request.key = dkv_buf_slice(&batch->key);
        return request;
    }
    request.op = DKV_OP_TRANSACTION;
    request.peer.weight = batch->is_heavy ? DKV_WEIGHT_HEAVY : DKV_WEIGHT_FIXED;
    request.conditions = dkv_buf_slice(&batch->conditions);
    if (batch->may_stop) {
        dkv_slice later = request.commands;
        dkv_commands_skip(&later);
        request.commands.len -= later.len;
    }
    return request;
}

/* Lets later commands see what they must wait for. */
static void mark(session *s, dkv_redis_slot *slot) {
    const dkv_redis_batch *batch = slot->batch;
    slot->writes = batch->rights & DKV_REDIS_WRITES;
    slot->fills = batch->fills;
    slot->holds =
        batch->is_transaction || batch->has_untried || batch->database == DKV_DATABASE_RESERVED;
    s->n_holding += slot->holds;
    slot->key_sum = dkv_checksum(dkv_buf_slice(&batch->key), 0);
}

static void submit_batch(session *s, uint64_t id) {
    dkv_redis_slot *slot = dkv_redis_slot_at(s, id);
    dkv_redis_batch *batch = slot->batch;
    dkv_request request = request_of(batch);
    if (slot->kind == DKV_REDIS_HEAD) {
        request.local.publications = dkv_buf_slice(&s->exec->publications);
        request.is_strict = s->exec->terms.is_strict;
        request.transaction_id = dkv_buf_slice(&s->exec->terms.id);
        request.ttl_ms = s->exec->terms.ttl_ms;
    }
    if (!batch->is_deferred) mark(s, slot);
    s->n_deferred -= batch->is_deferred;
    s->n_stopped -= batch->is_stopped;
    batch->is_deferred = batch->is_stopped = false;
    batch->floor = (dkv_redis_state){0};
    slot->has_value = batch->has_value;
    s->values_due += slot->has_value;
    s->n_writes += slot->writes;
    batch->n_unread++; /* so that a reply that comes at once does not free what `request` borrows */
    bool is_long = request.commands.len + request.conditions.len > DKV_COMMANDS_BYTES_MAX;
    if (batch->is_fixed) {
        submit_as_it_is(s, id, &request);
    } else if (is_long && !batch->is_heavy && dkv_redis_has_heavy(s)) {
        dkv_reply reply = dkv_too_large_reply(request.op);
        dkv_redis_slot_reply(s, id, &reply);
    } else {
        dkv_redis_submit(s, id, &request);
    }
    if (--batch->n_unread == 0 && s->first_slot > id) dkv_redis_batch_del(s, batch);
}

void dkv_redis_send_batch(session *s, dkv_redis_batch *batch, dkv_redis_slot_kind kind,
                          uint32_t n) {
    dkv_redis_slot *slot = s->is_broken ? NULL : dkv_redis_slot_add(s, kind);
    if (!slot) return;
    slot->batch = batch;
    slot->n = n;
    if (batch->is_sent) {
        slot->done = true; /* its turn comes after that of the slot that waits for the reply */
        dkv_redis_move_done(s);
        return;
    }
    batch->is_sent = true;
    batch->before = s->next_slot - 1;
    if (dkv_redis_is_early(s, batch)) {
        batch->is_deferred = true;
        s->n_deferred++;
        mark(s, slot);
    } else {
        submit_batch(s, s->next_slot - 1);
    }
}

bool dkv_redis_transact(session *s, const dkv_redis_command *command) {
    if (dkv_redis_has_due(s)) return false;
    dkv_redis_batch *batch = dkv_redis_batch_new(s, (dkv_slice){0});
    if (!batch) return true;
    batch->is_transaction = true;
    dkv_redis_batch_add(s, batch, command);
    dkv_redis_send_batch(s, batch, DKV_REDIS_ANSWERS, 1);
    return true;
}

static bool is_ready(const session *s, uint64_t id) {
    const dkv_redis_slot *slot = dkv_redis_slot_at(s, id);
    const dkv_redis_batch *batch = slot->batch;
    if (slot->done || !batch) return false;
    /* A deferred batch before it may wait for it, also if it has changed its weight. */
    bool has_one_key = !batch->is_transaction || batch->is_heavy || batch->is_fixed;
    bool may_overtake = s->n_deferred && !batch->has_value && has_one_key;
    if (batch->is_stopped) return id == s->first_slot || may_overtake;
    if (!batch->is_deferred || (batch->has_value && s->values_due >= DKV_REDIS_VALUES_MAX))
        return false;
    return !dkv_redis_is_early(s, batch);
}

bool dkv_redis_resend(session *s) {
    while (s->has_news && (s->n_stopped || s->n_deferred)) {
        uint64_t id = s->first_slot;
        while (id < s->next_slot && !is_ready(s, id)) id++;
        if (id == s->next_slot) break;
        if (!dkv_redis_may_go_on(s)) return false;
        bool lists = s->listing && id == s->first_slot;
        if (lists && !dkv_redis_listing_continue(s, dkv_redis_slot_at(s, id)->batch)) return false;
        submit_batch(s, id);
    }
    s->has_news = false;
    return !s->n_stopped;
}

/* ---- replies ---- */

static int put_failure(session *s, const dkv_redis_slot *slot, const dkv_reply *reply,
                       dkv_buf *to) {
    char text[DKV_REDIS_ERROR_MAX];
    dkv_redis_describe(s, reply, slot->writes, text);
    return dkv_resp_put_line(to, '-', dkv_slice_of(text));
}

static int put_value(session *s, const dkv_redis_slot *slot, const dkv_reply *reply, dkv_buf *to) {
    if (reply->err == DKV_ERR_NOT_FOUND) return dkv_resp_put_null(to, slot->protocol);
    return reply->err ? put_failure(s, slot, reply, to) : dkv_resp_put_string(to, reply->value);
}

static int put_ok(session *s, const dkv_redis_slot *slot, const dkv_reply *reply, dkv_buf *to) {
    if (reply->err) return put_failure(s, slot, reply, to);
    return dkv_buf_append(to, dkv_slice_of("+OK\r\n"));
}

/* Lets the batch be sent again if the node asks for a transaction. Returns whether it does. */
static bool becomes_transaction(session *s, dkv_redis_slot *slot, const dkv_reply *reply) {
    dkv_redis_batch *batch = slot->batch;
    if (!batch || batch->is_transaction || !batch->n_unrun || !dkv_reply_needs_transaction(reply))
        return false;
    size_t n = batch->may_stop ? 1 : batch->n_unrun;
    dkv_redis_scripts_learn(s, dkv_redis_unrun_of(batch), n, DKV_REDIS_STRAYS);
    batch->is_transaction = true;
    s->n_writes -= slot->writes;
    dkv_redis_send_again(s, slot);
    return true;
}

/* A GET that has met a long string gets a batch, which then changes its weight. */
static void end_get(session *s, dkv_redis_slot *slot, const dkv_reply *reply) {
    dkv_slice words[] = {dkv_slice_of("get"),
                         slot->bytes.len ? dkv_buf_slice(&slot->bytes) : s->sent_key};
    dkv_redis_batch *batch = dkv_reply_needs_heavy(reply) ? dkv_redis_batch_new(s, words[1]) : NULL;
    if (batch) {
        dkv_redis_command get = {.args = {words, 2}, .row = dkv_command_find(words[0])};
        dkv_redis_batch_add(s, batch, &get);
        if (slot->bytes.len) batch->database = slot->database;
        batch->is_sent = true;
        slot->kind = DKV_REDIS_ANSWERS;
        slot->batch = batch;
        slot->n = 1;
    }
    slot->bytes.len = 0;
}

/* The same with the next weight, if the batch is too large for this one. */
static bool changes_weight(session *s, dkv_redis_slot *slot, const dkv_reply *reply) {
    dkv_redis_batch *batch = slot->batch;
    if (!batch || !batch->n_unrun || reply->outcome == DKV_OUTCOME_UNKNOWN) return false;
    if (slot->kind == DKV_REDIS_HEAD && (s->exec->terms.are_given || s->exec->stays_heavy))
        return false;
    if (batch->is_heavy ? !reply->is_too_large : !dkv_reply_needs_heavy(reply)) return false;
    batch->is_fixed = batch->is_heavy;
    batch->is_heavy = !batch->is_heavy;
    batch->is_transaction = true;
    s->n_writes -= slot->writes;
    dkv_redis_send_again(s, slot);
    return true;
}

/* The same, as a transaction, if the watch of a query has failed. A query has no round, so it
 * cannot tell a former lock from a write (coordinator/round/unchanged.h). */
static bool checks_watch_again(session *s, dkv_redis_slot *slot, const dkv_reply *reply) {
    if (slot->kind != DKV_REDIS_HEAD || reply->err != DKV_ERR_CONDITION || slot->writes ||
        slot->batch->is_transaction ||
        !dkv_has(dkv_redis_now_of(s).feature_level, DKV_FEATURE_LAST_WRITES))
        return false;
    slot->batch->is_transaction = true;
    dkv_redis_send_again(s, slot);
    return true;
}

/* The same if a script needs a listing. A transaction leaves only from the first slot. */
static bool awaits_listing(session *s, dkv_redis_slot *slot, const dkv_reply *reply) {
    if (!slot->batch || !slot->batch->is_transaction ||
        !dkv_redis_listing_begin(s, slot->batch, reply))
        return false;
    s->n_writes -= slot->writes;
    dkv_redis_send_again(s, slot);
    return true;
}

/* The same if the commands of a MULTI for one key are too much work for one request. A MULTI after
 * WATCH gets its reply in a slot of another kind. */
static bool divides(session *s, dkv_redis_slot *slot, const dkv_reply *reply) {
    dkv_redis_batch *batch = slot->batch;
    if (slot->kind != DKV_REDIS_ANSWERS || batch->may_stop || !dkv_reply_is_too_much_work(reply))
        return false;
    if (batch->is_whole_multi && s->redis->port->count_batch) s->redis->port->count_batch(s);
    batch->may_stop = batch->is_divided = true;
    s->n_writes -= slot->writes;
    dkv_redis_send_again(s, slot);
    return true;
}

/* Answers that belong to later slots stay in the batch until it has ended. */
static bool holds_too_much(const dkv_redis_slot *slot) {
    const dkv_redis_batch *batch = slot->batch;
    return batch->is_divided && slot->n < batch->n_unread &&
           batch->answers.len - batch->answers_at > DKV_ANSWERS_BYTES_MAX;
}

/* The error for the rest of a batch that has stopped after these answers, or NULL. */
static const char *why_rest_fails(const dkv_redis_slot *slot, dkv_slice answers) {
    const dkv_redis_batch *batch = slot->batch;
    if (batch->is_divided && batch->is_transaction && dkv_has_passed_limit(answers))
        return DKV_REDIS_FOLLOWS_FAILURE;
    if (!holds_too_much(slot)) return NULL;
    return "ERR this command has not run, because the answers for its key have more than 2 MiB; "
           "use a pipeline without MULTI";
}

static int keep_answers(session *s, dkv_redis_slot *slot, const dkv_reply *reply) {
    dkv_redis_batch *batch = slot->batch;
    char text[DKV_REDIS_ERROR_MAX];
    if (reply->err) {
        dkv_redis_describe(s, reply, slot->writes, text);
        batch->error = strdup(text);
        return batch->error ? DKV_OK : DKV_ERR_NO_MEMORY;
    }
    int n = dkv_answers_check(reply->answers);
    bool has_stopped = batch->may_stop && n > 0 && (uint32_t)n < batch->n_unrun;
    if (n != (int)batch->n_unrun && !has_stopped) return DKV_ERR_PROTOCOL;
    if (batch->has_untried && !batch->is_transaction)
        dkv_redis_scripts_learn(s, dkv_redis_unrun_of(batch), (size_t)n, DKV_REDIS_STAYS);
    const char *error = has_stopped ? why_rest_fails(slot, reply->answers) : NULL;
    if (error) {
        batch->error = strdup(error);
        if (!batch->error) return DKV_ERR_NO_MEMORY;
    } else if (has_stopped) {
        dkv_slice left = dkv_redis_unrun_of(batch);
        for (int i = 0; i < n; i++) dkv_commands_skip(&left);
        batch->commands_at = batch->commands.len - left.len;
        batch->is_transaction = batch->is_heavy = batch->is_fixed = false;
        dkv_redis_send_again(s, slot);
    }
    batch->n_unrun -= (uint32_t)n;
    return dkv_redis_batch_keep(s, batch, reply);
}

/* The answer to a DKV.EXEC whose id has a receipt. */
static int put_receipt(const dkv_redis_slot *slot, dkv_slice answers, dkv_buf *to) {
    int n = dkv_answers_check(answers);
    const char *head = slot->protocol == 3 ? "%1\r\n+repeated\r\n" : "*2\r\n+repeated\r\n";
    int err = n < 0 ? n : dkv_buf_append(to, dkv_slice_of(head));
    if (!err) err = dkv_resp_put_number(to, '*', n);
    while (!err && answers.len) err = dkv_resp_put_answer(to, &answers, slot->protocol);
    return err;
}

static int put_head(session *s, dkv_redis_slot *slot, const dkv_reply *reply, dkv_buf *to) {
    dkv_redis_exec *exec = s->exec;
    if (exec->terms.are_given && (reply->err || reply->is_repeated)) {
        slot->batch->n_unread -= slot->batch->n_unrun;
        exec->is_cancelled = true;
        return reply->err ? put_failure(s, slot, reply, to) : put_receipt(slot, reply->answers, to);
    }
    if (!reply->err) {
        int err = dkv_resp_put_number(to, '*', exec->n);
        if (!err) err = dkv_buf_append(&exec->receivers, reply->receivers);
        return err ? err : keep_answers(s, slot, reply);
    }
    slot->batch->n_unread -= slot->batch->n_unrun;
    /* Coordinators up to 0.5.0 also call a transaction too large after DEADLINE or BUSY. */
    bool is_at_limit = reply->err == DKV_ERR_INVALID || DKV_PLANTED(SPLIT_LATE_MULTI);
    bool is_too_large = is_at_limit && (reply->is_too_large || dkv_reply_is_too_much_work(reply));
    if (is_too_large && reply->outcome != DKV_OUTCOME_UNKNOWN && !exec->watch.n &&
        !exec->is_early) {
        exec->way = DKV_REDIS_IN_PARTS;
        exec->has_head = false;
        return DKV_OK;
    }
    exec->is_cancelled = true;
    if (reply->err != DKV_ERR_CONDITION) return put_failure(s, slot, reply, to);
    return dkv_buf_append(to, dkv_slice_of(slot->protocol == 3 ? "_\r\n" : "*-1\r\n"));
}

dkv_redis_watched *dkv_redis_watched_of(const session *s, dkv_slice key) {
    for (size_t i = s->watch.chains[dkv_checksum(key, 0) % DKV_REDIS_WATCH_CHAINS]; i;) {
        dkv_redis_watched *each = &s->watch.keys[i - 1];
        i = each->next;
        if (each->database == s->database && dkv_slice_eq(dkv_buf_slice(&each->key), key))
            return each;
    }
    return NULL;
}

/* The slots of a WATCH follow each other, so the one that ends last can answer for all. */
static int put_watching(session *s, const dkv_redis_slot *slot, const dkv_reply *reply,
                        dkv_buf *to) {
    dkv_redis_watch *watch = &s->watch;
    char text[DKV_REDIS_ERROR_MAX];
    if (!reply->err) {
        dkv_redis_watched_of(s, dkv_buf_slice(&slot->batch->key))->seen = reply->watch;
    } else if (!watch->error) {
        dkv_redis_describe(s, reply, false, text);
        watch->error = strdup(text);
        if (!watch->error) return DKV_ERR_NO_MEMORY;
    }
    if (--watch->n_asked) return DKV_OK;
    int err = dkv_resp_put_line(to, watch->error ? '-' : '+',
                                dkv_slice_of(watch->error ? watch->error : "OK"));
    free(watch->error);
    watch->error = NULL;
    return err;
}

static int put_reply(session *s, dkv_redis_slot *slot, const dkv_reply *reply, dkv_buf *to) {
    switch (slot->kind) {
    case DKV_REDIS_VALUE: return put_value(s, slot, reply, to);
    case DKV_REDIS_OK: return put_ok(s, slot, reply, to);
    case DKV_REDIS_RECEIVERS:
        return reply->err ? put_failure(s, slot, reply, to)
                          : dkv_resp_put_number(to, ':', reply->number);
    case DKV_REDIS_ANSWERS: return keep_answers(s, slot, reply);
    case DKV_REDIS_HEAD: return put_head(s, slot, reply, to);
    case DKV_REDIS_WATCHING: return put_watching(s, slot, reply, to);
    case DKV_REDIS_KNOWN: break;
    }
    return DKV_ERR_INTERNAL;
}

void dkv_redis_slot_reply(session *s, uint64_t id, const dkv_reply *reply) {
    dkv_redis_slot *slot = dkv_redis_slot_at(s, id);
    bool is_next = id == s->first_slot;
    assert(id >= s->first_slot && id < s->next_slot && !slot->done);
    s->has_news = true;
    s->values_due -= slot->has_value;
    s->n_holding -= slot->holds;
    if (DKV_PLANTED(REPEAT_TRANSACTION) && reply->outcome == DKV_OUTCOME_UNKNOWN && slot->batch &&
        slot->batch->is_transaction) {
        dkv_redis_send_again(s, slot);
        return;
    }
    if (slot->kind == DKV_REDIS_VALUE) end_get(s, slot, reply);
    if (becomes_transaction(s, slot, reply) || changes_weight(s, slot, reply) ||
        checks_watch_again(s, slot, reply) || awaits_listing(s, slot, reply) ||
        divides(s, slot, reply) || dkv_redis_reads_again(s, id, reply))
        return;
    slot->done = true;
    if (slot->kind == DKV_REDIS_HEAD && !reply->err) dkv_redis_open_array(s);
    dkv_redis_check(s, put_reply(s, slot, reply, is_next ? dkv_redis_out(s) : &slot->bytes));
    dkv_redis_failures_note_reply(s, id, reply);
    if (is_next) {
        dkv_redis_move_done(s);
    } else {
        dkv_redis_hold(s, slot);
    }
}

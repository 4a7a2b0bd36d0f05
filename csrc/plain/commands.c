/* The commands of the Redis protocol that dkv knows, and the reasons why it refuses others. */
#include <stdio.h>

#include "base/err.h"
#include "plain/plain.h"

typedef dkv_plain_connection connection;

static dkv_slice arg(const connection *c, size_t i) {
    return c->plain->reader.args[i];
}

static size_t n_args(const connection *c) {
    return c->plain->reader.n;
}

static void answer_error(connection *c, const char *text) {
    dkv_plain_begin(c);
    dkv_plain_error(c, text);
}

static void answer_status(connection *c, const char *text) {
    dkv_plain_begin(c);
    dkv_plain_status(c, text);
}

/* ---- one key ---- */

static bool get(connection *c, dkv_plain_kind kind) {
    return dkv_plain_request(c, kind, &(dkv_request){.op = DKV_OP_GET, .key = arg(c, 1)});
}

static bool run_get(connection *c) {
    return get(c, DKV_PLAIN_VALUE);
}

static bool run_ttl(connection *c) {
    return get(c, DKV_PLAIN_TTL);
}

static bool run_pttl(connection *c) {
    return get(c, DKV_PLAIN_PTTL);
}

static bool run_expiretime(connection *c) {
    return get(c, DKV_PLAIN_END);
}

static bool run_pexpiretime(connection *c) {
    return get(c, DKV_PLAIN_PEND);
}

/* ---- SET ---- */

/* The options of SET that say when the key expires. */
static const struct {
    const char *name;
    bool is_in_ms, is_absolute;
} ends[] = {{"EX", false, false}, {"PX", true, false}, {"EXAT", false, true}, {"PXAT", true, true}};

#define N_ENDS (sizeof ends / sizeof *ends)

/* Sets the end of the key from the argument of option `i`. If that is not possible, answers with
 * the same error as Redis and returns false. */
static bool set_end(connection *c, size_t i, dkv_slice text, const char *name, dkv_request *put) {
    int64_t number;
    if (!dkv_slice_is_number(text, &number)) {
        answer_error(c, "ERR value is not an integer or out of range");
        return false;
    }
    int64_t unit = ends[i].is_in_ms ? 1 : 1000;
    uint64_t most = ends[i].is_absolute ? DKV_EXPIRES_MAX_MS : DKV_TTL_MAX_MS;
    if (number <= 0 || number > (int64_t)most / unit) {
        char error[64];
        snprintf(error, sizeof error, "ERR invalid expire time in '%s' command", name);
        answer_error(c, error);
        return false;
    }
    *(ends[i].is_absolute ? &put->expires_ms : &put->ttl_ms) = (uint64_t)(number * unit);
    return true;
}

/* Reads an option of SET that makes it a conditional write. Returns false if it is another one. */
static bool read_condition(dkv_slice option, dkv_request *put) {
    if (dkv_slice_is_word(option, "NX") && put->condition != DKV_IF_PRESENT) {
        put->condition = DKV_IF_ABSENT;
    } else if (dkv_slice_is_word(option, "XX") && put->condition != DKV_IF_ABSENT) {
        put->condition = DKV_IF_PRESENT;
    } else if (dkv_slice_is_word(option, "GET")) {
        put->wants_previous = true;
    } else if (dkv_slice_is_word(option, "KEEPTTL") && !put->ttl_ms && !put->expires_ms) {
        put->keeps_end = true;
    } else {
        return false;
    }
    if (!put->condition) put->condition = DKV_IF_ANY;
    return true;
}

/* Reads an option that says when the key expires, at argument `i`. Returns the number of arguments,
 * 0 if it is another option, or −1 after it has answered with an error. */
static int read_end(connection *c, size_t i, const char *name, dkv_request *put) {
    size_t k = 0;
    while (k < N_ENDS && !dkv_slice_is_word(arg(c, i), ends[k].name)) k++;
    bool has_end = put->ttl_ms || put->expires_ms || put->keeps_end;
    if (k == N_ENDS || has_end || i + 1 == n_args(c)) return 0;
    return set_end(c, k, arg(c, i + 1), name, put) ? 2 : -1;
}

static bool run_set(connection *c) {
    dkv_request put = {.op = DKV_OP_PUT, .key = arg(c, 1), .value = arg(c, 2)};
    for (size_t i = 3; i < n_args(c);) {
        int used = read_condition(arg(c, i), &put) ? 1 : read_end(c, i, "set", &put);
        if (used == 0) answer_error(c, "ERR syntax error");
        if (used <= 0) return true;
        i += (size_t)used;
    }
    dkv_plain_kind kind = put.condition ? DKV_PLAIN_IF : DKV_PLAIN_OK;
    return dkv_plain_request(c, put.wants_previous ? DKV_PLAIN_PREVIOUS : kind, &put);
}

static bool run_setnx(connection *c) {
    return dkv_plain_request(
        c, DKV_PLAIN_DONE,
        &(dkv_request){
            .op = DKV_OP_PUT, .condition = DKV_IF_ABSENT, .key = arg(c, 1), .value = arg(c, 2)});
}

static bool run_getset(connection *c) {
    return dkv_plain_request(c, DKV_PLAIN_PREVIOUS,
                             &(dkv_request){.op = DKV_OP_PUT,
                                            .condition = DKV_IF_ANY,
                                            .wants_previous = true,
                                            .key = arg(c, 1),
                                            .value = arg(c, 2)});
}

static bool run_getdel(connection *c) {
    return dkv_plain_request(c, DKV_PLAIN_PREVIOUS,
                             &(dkv_request){.op = DKV_OP_DELETE,
                                            .condition = DKV_IF_PRESENT,
                                            .wants_previous = true,
                                            .key = arg(c, 1)});
}

static bool run_append(connection *c) {
    return dkv_plain_request(c, DKV_PLAIN_NEW_LENGTH,
                             &(dkv_request){.op = DKV_OP_PUT,
                                            .condition = DKV_IF_ANY,
                                            .appends = true,
                                            .keeps_end = true,
                                            .key = arg(c, 1),
                                            .value = arg(c, 2)});
}

/* ---- INCR and its relatives ---- */

/* If the node finds the request invalid, the reason is the value. So the key is checked here. */
static bool add(connection *c, int64_t by) {
    dkv_request request = {.op = DKV_OP_INCREMENT, .key = arg(c, 1), .by = by};
    char why[DKV_DETAIL_MAX], text[DKV_PLAIN_ERROR_MAX];
    if (!dkv_request_check(&request, why)) return dkv_plain_request(c, DKV_PLAIN_SUM, &request);
    snprintf(text, sizeof text, "ERR %s", why);
    answer_error(c, text);
    return true;
}

static bool run_incr(connection *c) {
    return add(c, 1);
}

static bool run_decr(connection *c) {
    return add(c, -1);
}

static bool run_incrby(connection *c) {
    int64_t by;
    if (dkv_slice_is_number(arg(c, 2), &by)) return add(c, by);
    answer_error(c, "ERR value is not an integer or out of range");
    return true;
}

static bool run_decrby(connection *c) {
    int64_t by;
    if (dkv_slice_is_number(arg(c, 2), &by) && by != INT64_MIN) return add(c, -by);
    answer_error(c, "ERR value is not an integer or out of range");
    return true;
}

/* ---- EXPIRE and its relatives: only the end of the key changes ---- */

static dkv_request change_of_end(const connection *c) {
    return (dkv_request){
        .op = DKV_OP_PUT, .condition = DKV_IF_PRESENT, .keeps_value = true, .key = arg(c, 1)};
}

/* `i`: the option of SET that means the same. An end that has passed deletes the key. */
static bool expire(connection *c, size_t i, const char *name) {
    dkv_request put = change_of_end(c);
    int64_t number;
    if (n_args(c) > 3) {
        answer_error(c, "ERR the options NX, XX, GT and LT are missing here: read the TTL first");
        return true;
    }
    if (dkv_slice_is_number(arg(c, 2), &number) && number <= 0) {
        dkv_request del = {.op = DKV_OP_DELETE, .condition = DKV_IF_PRESENT, .key = arg(c, 1)};
        return dkv_plain_request(c, DKV_PLAIN_DONE, &del);
    }
    return !set_end(c, i, arg(c, 2), name, &put) || dkv_plain_request(c, DKV_PLAIN_DONE, &put);
}

static bool run_expire(connection *c) {
    return expire(c, 0, "expire");
}

static bool run_pexpire(connection *c) {
    return expire(c, 1, "pexpire");
}

static bool run_expireat(connection *c) {
    return expire(c, 2, "expireat");
}

static bool run_pexpireat(connection *c) {
    return expire(c, 3, "pexpireat");
}

static bool run_persist(connection *c) {
    dkv_request put = change_of_end(c);
    return dkv_plain_request(c, DKV_PLAIN_HAD_END, &put);
}

/* GETEX key [an end, or PERSIST]. */
static bool run_getex(connection *c) {
    if (n_args(c) == 2) return run_get(c);
    dkv_request put = change_of_end(c);
    put.wants_previous = true;
    int used = dkv_slice_is_word(arg(c, 2), "PERSIST") ? 1 : read_end(c, 2, "getex", &put);
    if (used < 0) return true;
    if (used == 0 || 2u + (unsigned)used < n_args(c)) {
        answer_error(c, "ERR syntax error");
        return true;
    }
    return dkv_plain_request(c, DKV_PLAIN_PREVIOUS, &put);
}

static bool run_setex(connection *c) {
    dkv_request put = {.op = DKV_OP_PUT, .key = arg(c, 1), .value = arg(c, 3)};
    if (!set_end(c, 0, arg(c, 2), "setex", &put)) return true;
    return dkv_plain_request(c, DKV_PLAIN_OK, &put);
}

static bool run_psetex(connection *c) {
    dkv_request put = {.op = DKV_OP_PUT, .key = arg(c, 1), .value = arg(c, 3)};
    if (!set_end(c, 1, arg(c, 2), "psetex", &put)) return true;
    return dkv_plain_request(c, DKV_PLAIN_OK, &put);
}

static bool run_strlen(connection *c) {
    return get(c, DKV_PLAIN_LENGTH);
}

static bool run_type(connection *c) {
    return get(c, DKV_PLAIN_TYPE);
}

/* ---- many keys ---- */

static bool begin_list(connection *c, dkv_plain_list_kind kind) {
    if (c->first_answer < c->next_answer) return false;
    dkv_plain_list_begin(c, kind);
    return true;
}

static bool run_exists(connection *c) {
    if (n_args(c) > 2) return begin_list(c, DKV_PLAIN_COUNT);
    return get(c, DKV_PLAIN_EXISTS);
}

static bool run_del(connection *c) {
    return begin_list(c, DKV_PLAIN_DEL);
}

static bool run_mget(connection *c) {
    return begin_list(c, DKV_PLAIN_MGET);
}

static bool run_mset(connection *c) {
    if (n_args(c) % 2) return begin_list(c, DKV_PLAIN_MSET);
    answer_error(c, "ERR wrong number of arguments for 'mset' command");
    return true;
}

static bool run_scan(connection *c) {
    return begin_list(c, DKV_PLAIN_SCAN);
}

static bool run_keys(connection *c) {
    return begin_list(c, DKV_PLAIN_KEYS);
}

static bool run_flushdb(connection *c) {
    if (n_args(c) == 2 && !dkv_slice_is_word(arg(c, 1), "ASYNC") &&
        !dkv_slice_is_word(arg(c, 1), "SYNC")) {
        answer_error(c, "ERR syntax error");
        return true;
    }
    return begin_list(c, DKV_PLAIN_CLEAR);
}

/* ---- the connection ---- */

static bool run_ping(connection *c) {
    dkv_plain_begin(c);
    if (n_args(c) == 2) {
        dkv_plain_bytes(c, arg(c, 1));
    } else {
        dkv_plain_status(c, "PONG");
    }
    return true;
}

static bool run_echo(connection *c) {
    dkv_plain_begin(c);
    dkv_plain_bytes(c, arg(c, 1));
    return true;
}

static bool run_quit(connection *c) {
    answer_status(c, "OK");
    c->closes = true;
    return true;
}

static bool run_select(connection *c) {
    if (dkv_slice_is_word(arg(c, 1), "0")) {
        answer_status(c, "OK");
    } else {
        answer_error(c, "ERR dkv has only database 0: let your keys begin with a prefix instead");
    }
    return true;
}

/* AUTH [name] password. */
static bool run_auth(connection *c) {
    dkv_slice name = n_args(c) == 3 ? arg(c, 1) : dkv_slice_of("default");
    dkv_plain_answered answered = dkv_plain_log_in(c, name, arg(c, n_args(c) - 1));
    if (answered == DKV_PLAIN_ACCEPTED) answer_status(c, "OK");
    return answered != DKV_PLAIN_WAITS;
}

/* ---- MULTI: a batch, without isolation ---- */

static void forget_queue(connection *c) {
    c->is_queueing = c->has_failed = false;
    c->n_queued = 0;
    dkv_buf_free(&c->queued);
}

static bool run_multi(connection *c) {
    if (c->is_queueing) {
        answer_error(c, "ERR MULTI calls can not be nested");
        return true;
    }
    forget_queue(c);
    c->is_queueing = true;
    answer_status(c, "OK");
    return true;
}

static bool run_exec(connection *c) {
    if (!c->is_queueing) {
        answer_error(c, "ERR EXEC without MULTI");
    } else if (c->has_failed) {
        forget_queue(c);
        answer_error(c, "EXECABORT nothing was executed, because a command was refused");
    } else {
        dkv_plain_begin(c);
        dkv_plain_array(c, c->n_queued);
        c->is_queueing = false;
        c->runs_queue = c->n_queued > 0;
    }
    return true;
}

static bool run_discard(connection *c) {
    if (c->is_queueing) {
        forget_queue(c);
        answer_status(c, "OK");
    } else {
        answer_error(c, "ERR DISCARD without MULTI");
    }
    return true;
}

static void queue(connection *c, dkv_slice raw) {
    if (c->queued.len + raw.len > DKV_RESP_COMMAND_MAX) {
        answer_error(c, "ERR more than 16 MiB of commands since MULTI: use several batches");
        return;
    }
    c->is_broken |= dkv_buf_append(&c->queued, raw) != DKV_OK;
    c->n_queued++;
    answer_status(c, "QUEUED");
}

/* ---- facts ---- */

static bool run_command(connection *c);

#define RUN_NOW(name, function)       \
    static bool name(connection *c) { \
        dkv_plain_begin(c);           \
        function(c);                  \
        return true;                  \
    }

RUN_NOW(run_client, dkv_plain_client)
RUN_NOW(run_info, dkv_plain_info)
RUN_NOW(run_config, dkv_plain_config)
RUN_NOW(run_cluster, dkv_plain_cluster)
RUN_NOW(run_dbsize, dkv_plain_dbsize)

/* HELLO [version [AUTH name password] [SETNAME name]]. */
static bool run_hello(connection *c) {
    for (size_t i = 2; i + 2 < n_args(c); i += 2) {
        if (!dkv_slice_is_word(arg(c, i), "AUTH")) continue;
        dkv_plain_answered answered = dkv_plain_log_in(c, arg(c, i + 1), arg(c, i + 2));
        if (answered != DKV_PLAIN_ACCEPTED) return answered != DKV_PLAIN_WAITS;
        break;
    }
    if (c->is_stranger) {
        dkv_plain_refuse_stranger(c);
    } else {
        dkv_plain_begin(c);
        dkv_plain_hello(c);
    }
    return true;
}

static bool run_wait(connection *c) {
    if (c->first_answer < c->next_answer) return false;
    dkv_plain_begin(c);
    dkv_plain_wait_for(c);
    return true;
}

static bool run_accepted(connection *c) {
    answer_status(c, "OK");
    return true;
}

/* ---- the table ---- */

typedef struct command {
    const char *name;
    bool (*run)(connection *c); /* returns false if the command must wait for earlier ones */
    uint8_t least, most;        /* arguments, counting the name; most 0: any number */
    uint8_t first_key;          /* its number; 0: the command has no keys */
    int8_t last_key, key_step;  /* last_key −1: the last argument */
    bool writes;
    bool is_immediate; /* between MULTI and EXEC, too */
} command;

/* The most frequent ones first. */
static const command commands[] = {
    {"GET", run_get, 2, 2, 1, 1, 1, false, false},
    {"SET", run_set, 3, 0, 1, 1, 1, true, false},
    {"MGET", run_mget, 2, 0, 1, -1, 1, false, false},
    {"DEL", run_del, 2, 0, 1, -1, 1, true, false},
    {"EXISTS", run_exists, 2, 0, 1, -1, 1, false, false},
    {"MSET", run_mset, 3, 0, 1, -1, 2, true, false},
    {"PING", run_ping, 1, 2, 0, 0, 0, false, false},
    {"MULTI", run_multi, 1, 1, 0, 0, 0, false, true},
    {"EXEC", run_exec, 1, 1, 0, 0, 0, false, true},
    {"DISCARD", run_discard, 1, 1, 0, 0, 0, false, true},
    {"UNLINK", run_del, 2, 0, 1, -1, 1, true, false},
    {"STRLEN", run_strlen, 2, 2, 1, 1, 1, false, false},
    {"TYPE", run_type, 2, 2, 1, 1, 1, false, false},
    {"SETEX", run_setex, 4, 4, 1, 1, 1, true, false},
    {"PSETEX", run_psetex, 4, 4, 1, 1, 1, true, false},
    {"TTL", run_ttl, 2, 2, 1, 1, 1, false, false},
    {"PTTL", run_pttl, 2, 2, 1, 1, 1, false, false},
    {"SETNX", run_setnx, 3, 3, 1, 1, 1, true, false},
    {"GETSET", run_getset, 3, 3, 1, 1, 1, true, false},
    {"GETDEL", run_getdel, 2, 2, 1, 1, 1, true, false},
    {"GETEX", run_getex, 2, 0, 1, 1, 1, true, false},
    {"APPEND", run_append, 3, 3, 1, 1, 1, true, false},
    {"INCR", run_incr, 2, 2, 1, 1, 1, true, false},
    {"DECR", run_decr, 2, 2, 1, 1, 1, true, false},
    {"INCRBY", run_incrby, 3, 3, 1, 1, 1, true, false},
    {"DECRBY", run_decrby, 3, 3, 1, 1, 1, true, false},
    {"EXPIRE", run_expire, 3, 0, 1, 1, 1, true, false},
    {"PEXPIRE", run_pexpire, 3, 0, 1, 1, 1, true, false},
    {"EXPIREAT", run_expireat, 3, 0, 1, 1, 1, true, false},
    {"PEXPIREAT", run_pexpireat, 3, 0, 1, 1, 1, true, false},
    {"PERSIST", run_persist, 2, 2, 1, 1, 1, true, false},
    {"TOUCH", run_exists, 2, 0, 1, -1, 1, false, false},
    {"EXPIRETIME", run_expiretime, 2, 2, 1, 1, 1, false, false},
    {"PEXPIRETIME", run_pexpiretime, 2, 2, 1, 1, 1, false, false},
    {"SCAN", run_scan, 2, 0, 0, 0, 0, false, false},
    {"KEYS", run_keys, 2, 2, 0, 0, 0, false, false},
    {"FLUSHDB", run_flushdb, 1, 2, 0, 0, 0, true, false},
    {"FLUSHALL", run_flushdb, 1, 2, 0, 0, 0, true, false},
    {"DBSIZE", run_dbsize, 1, 1, 0, 0, 0, false, false},
    {"WAIT", run_wait, 3, 3, 0, 0, 0, false, false},
    {"ECHO", run_echo, 2, 2, 0, 0, 0, false, false},
    {"QUIT", run_quit, 1, 1, 0, 0, 0, false, true},
    {"SELECT", run_select, 2, 2, 0, 0, 0, false, false},
    {"HELLO", run_hello, 1, 0, 0, 0, 0, false, false},
    {"AUTH", run_auth, 2, 3, 0, 0, 0, false, false},
    {"CLIENT", run_client, 2, 0, 0, 0, 0, false, false},
    {"COMMAND", run_command, 1, 0, 0, 0, 0, false, false},
    {"INFO", run_info, 1, 0, 0, 0, 0, false, false},
    {"CONFIG", run_config, 2, 0, 0, 0, 0, false, false},
    {"CLUSTER", run_cluster, 2, 0, 0, 0, 0, false, false},
    {"READONLY", run_accepted, 1, 1, 0, 0, 0, false, false},
    {"READWRITE", run_accepted, 1, 1, 0, 0, 0, false, false},
    {"UNWATCH", run_accepted, 1, 1, 0, 0, 0, false, false},
};

#define N_COMMANDS (sizeof commands / sizeof *commands)

/* Commands that dkv does not have, and what to use instead. */
static const struct {
    const char *names; /* between spaces */
    const char *why;
} refused[] = {
    {" WATCH ",
     "dkv has no transactions: MULTI and EXEC are a batch, and other clients may write "
     "between its commands"},
    {" EVAL EVALSHA EVAL_RO EVALSHA_RO SCRIPT FCALL FCALL_RO FUNCTION ",
     "dkv runs no scripts: let the client read, compute and write"},
    {" SUBSCRIBE UNSUBSCRIBE PSUBSCRIBE PUNSUBSCRIBE SSUBSCRIBE SUNSUBSCRIBE PUBLISH SPUBLISH "
     "PUBSUB MONITOR ",
     "dkv passes no messages between clients: use a message broker, such as Redis or NATS"},
    {" LPUSH RPUSH LPUSHX RPUSHX LPOP RPOP LRANGE LLEN LINDEX LSET LREM LTRIM LINSERT LPOS LMOVE "
     "LMPOP BLPOP BRPOP BLMOVE BLMPOP RPOPLPUSH BRPOPLPUSH ",
     "dkv has no lists: store the list as one value, such as JSON, or each item under its own key"},
    {" HSET HGET HMSET HMGET HGETALL HDEL HEXISTS HLEN HKEYS HVALS HINCRBY HINCRBYFLOAT HSETNX "
     "HSCAN HSTRLEN HRANDFIELD ",
     "dkv has no hashes: store the fields as one value, such as JSON, or each under its own key"},
    {" SADD SREM SMEMBERS SISMEMBER SMISMEMBER SCARD SPOP SRANDMEMBER SINTER SUNION SDIFF SMOVE "
     "SSCAN SINTERSTORE SUNIONSTORE SDIFFSTORE ZADD ZREM ZSCORE ZRANGE ZRANGEBYSCORE ZREVRANGE "
     "ZREVRANGEBYSCORE ZCARD ZCOUNT ZINCRBY ZRANK ZREVRANK ZPOPMIN ZPOPMAX BZPOPMIN BZPOPMAX "
     "ZREMRANGEBYSCORE ZREMRANGEBYRANK ZSCAN ZUNIONSTORE ZINTERSTORE ",
     "dkv has no sets: store the set as one value, such as JSON, or each member under its own key"},
    {" XADD XREAD XREADGROUP XRANGE XREVRANGE XLEN XACK XDEL XGROUP XTRIM XINFO XPENDING XCLAIM "
     "XAUTOCLAIM ",
     "dkv has no streams: use a message broker, such as Redis or NATS"},
    {" INCRBYFLOAT SETRANGE SETBIT ",
     "dkv cannot change a value in this way: use GET and SET if only one client writes the key"},
    {" MSETNX RENAME RENAMENX COPY ",
     "a conditional write of dkv concerns one key: use SET with NX for each key"},
};

static const command *find(dkv_slice name) {
    for (size_t i = 0; i < N_COMMANDS; i++) {
        if (dkv_slice_is_word(name, commands[i].name)) return &commands[i];
    }
    return NULL;
}

/* The name in upper case between spaces, as `refused` has it; "" if it is no name. */
static void spaced_name(dkv_slice name, char to[32]) {
    to[0] = 0;
    if (!name.len || name.len > 29) return;
    for (size_t i = 0; i < name.len; i++) {
        uint8_t letter = name.data[i];
        if (letter >= 'a' && letter <= 'z') letter = (uint8_t)(letter - 32);
        to[i + 1] = (char)(letter > ' ' && letter < 127 ? letter : '?');
    }
    to[0] = to[name.len + 1] = ' ';
    to[name.len + 2] = 0;
}

static void refuse_unknown(connection *c, dkv_slice name) {
    char spaced[32], text[DKV_DETAIL_MAX];
    spaced_name(name, spaced);
    for (size_t i = 0; spaced[0] && i < sizeof refused / sizeof *refused; i++) {
        if (!strstr(refused[i].names, spaced)) continue;
        snprintf(text, sizeof text, "ERR%snot supported: %s", spaced, refused[i].why);
        answer_error(c, text);
        return;
    }
    snprintf(text, sizeof text, "ERR unknown command '%.*s'", (int)(name.len < 64 ? name.len : 64),
             (const char *)name.data);
    answer_error(c, text);
}

/* ---- COMMAND: cluster clients ask where the keys are in each command ---- */

static void describe(connection *c, const command *known) {
    char name[16];
    size_t len = strlen(known->name);
    for (size_t i = 0; i <= len; i++) {
        name[i] = (char)(known->name[i] ? known->name[i] | 32 : 0);
    }
    dkv_plain_array(c, 6);
    dkv_plain_text(c, name);
    dkv_plain_number(c, known->most == known->least ? known->least : -known->least);
    dkv_plain_array(c, 1);
    dkv_plain_status(c, known->writes ? "write" : "readonly");
    dkv_plain_number(c, known->first_key);
    dkv_plain_number(c, known->last_key);
    dkv_plain_number(c, known->key_step);
}

static bool run_command(connection *c) {
    dkv_plain_begin(c);
    dkv_slice what = n_args(c) > 1 ? arg(c, 1) : (dkv_slice){0};
    if (dkv_slice_is_word(what, "COUNT")) {
        dkv_plain_number(c, N_COMMANDS);
    } else if (dkv_slice_is_word(what, "DOCS")) {
        dkv_plain_map(c, 0);
    } else if (dkv_slice_is_word(what, "INFO") && n_args(c) > 2) {
        dkv_plain_array(c, n_args(c) - 2);
        for (size_t i = 2; i < n_args(c); i++) {
            const command *known = find(arg(c, i));
            if (known)
                describe(c, known);
            else
                dkv_plain_null(c);
        }
    } else if (!what.len || dkv_slice_is_word(what, "INFO")) {
        dkv_plain_array(c, N_COMMANDS);
        for (size_t i = 0; i < N_COMMANDS; i++) describe(c, &commands[i]);
    } else {
        dkv_plain_error(c, "ERR unknown subcommand: COMMAND has COUNT, DOCS and INFO");
    }
    return true;
}

/* ---- all commands ---- */

static bool is_for_strangers(const command *known) {
    return known && (known->run == run_auth || known->run == run_hello || known->run == run_quit);
}

bool dkv_plain_command(connection *c, dkv_slice raw) {
    if (c->plain->reader.is_inline && dkv_plain_is_http(c)) return dkv_plain_http(c);
    const command *known = find(arg(c, 0));
    if (c->is_stranger && !is_for_strangers(known)) {
        dkv_plain_refuse_stranger(c);
        return true;
    }
    if (!known) {
        refuse_unknown(c, arg(c, 0));
        return true;
    }
    if (n_args(c) < known->least || (known->most && n_args(c) > known->most)) {
        char text[80];
        snprintf(text, sizeof text, "ERR wrong number of arguments for '%s' command", known->name);
        answer_error(c, text);
        return true;
    }
    if (c->is_queueing && !known->is_immediate) {
        queue(c, raw);
        return true;
    }
    return known->run(c);
}

/* All commands. A new one is a function dkv_run_NAME in the file of its type, and a row here. */
#include "value/call.h"

enum { R = 1, W = 2, RW = R | W, SCRIPT = 4, SHORT = 8, DELETES = 16 };
enum {
    ANY = DKV_ANY_TYPE,
    STRING = DKV_TYPE_STRING,
    HASH = DKV_TYPE_HASH,
    SET = DKV_TYPE_SET,
    ZSET = DKV_TYPE_SORTED_SET,
    LIST = DKV_TYPE_LIST,
};

/* X(name, function, type, arity, key_at, keys, flags, variant), sorted by name. */
#define COMMANDS(X)                                                                  \
    X("append", append, STRING, 3, 1, ONE, RW | SHORT, 0)                            \
    X("bitcount", bitcount, STRING, -2, 1, ONE, R, 0)                                \
    X("bitfield", bitfield, STRING, -2, 1, ONE, RW, 0)                               \
    X("bitfield_ro", bitfield, STRING, -2, 1, ONE, R, 0)                             \
    X("bitop", bitop, STRING, -4, 2, REST, RW | SHORT, DKV_STORES)                   \
    X("bitpos", bitpos, STRING, -3, 1, ONE, R, 0)                                    \
    X("blmove", lmove, LIST, 6, 1, TWO, RW, DKV_HAS_TIMEOUT)                         \
    X("blmpop", lmpop, LIST, -5, 3, COUNTED, RW, DKV_HAS_TIMEOUT)                    \
    X("blpop", bpop, LIST, -3, 1, BUT_LAST, RW, 0)                                   \
    X("brpop", bpop, LIST, -3, 1, BUT_LAST, RW, DKV_REVERSE)                         \
    X("brpoplpush", rpoplpush, LIST, 4, 1, TWO, RW, DKV_HAS_TIMEOUT)                 \
    X("bzmpop", zmpop, ZSET, -5, 3, COUNTED, RW, DKV_HAS_TIMEOUT)                    \
    X("bzpopmax", bpop, ZSET, -3, 1, BUT_LAST, RW, DKV_REVERSE)                      \
    X("bzpopmin", bpop, ZSET, -3, 1, BUT_LAST, RW, 0)                                \
    X("copy", copy, ANY, -3, 1, COPY, RW | SHORT, 0)                                 \
    X("decr", incr, STRING, 2, 1, ONE, RW | SHORT, DKV_REVERSE)                      \
    X("decrby", incr, STRING, 3, 1, ONE, RW | SHORT, DKV_REVERSE)                    \
    X("del", del, ANY, -2, 1, REST, RW | SHORT | DELETES, 0)                         \
    X("eval", eval, ANY, -3, 3, COUNTED, RW | SCRIPT, 0)                             \
    X("eval_ro", eval, ANY, -3, 3, COUNTED, R | SCRIPT, 0)                           \
    X("exists", exists, ANY, -2, 1, REST, R | SHORT, 0)                              \
    X("expire", expire, ANY, -3, 1, ONE, RW | SHORT, 0)                              \
    X("expireat", expire, ANY, -3, 1, ONE, RW | SHORT, DKV_ABSOLUTE)                 \
    X("expiretime", ttl, ANY, 2, 1, ONE, R | SHORT, DKV_ABSOLUTE)                    \
    X("get", get, STRING, 2, 1, ONE, R, 0)                                           \
    X("getbit", getbit, STRING, 3, 1, ONE, R, 0)                                     \
    X("getdel", getdel, STRING, 2, 1, ONE, RW | DELETES, 0)                          \
    X("getex", getex, STRING, -2, 1, ONE, RW, 0)                                     \
    X("getrange", getrange, STRING, 4, 1, ONE, R, 0)                                 \
    X("getset", getset, STRING, 3, 1, ONE, RW, 0)                                    \
    X("hdel", remove_names, HASH, -3, 1, ONE, RW | SHORT, 0)                         \
    X("hexists", has_name, HASH, 3, 1, ONE, R, 0)                                    \
    X("hget", hget, HASH, 3, 1, ONE, R, 0)                                           \
    X("hgetall", hgetall, HASH, 2, 1, ONE, R, 0)                                     \
    X("hincrby", hincrby, HASH, 4, 1, ONE, RW | SHORT, 0)                            \
    X("hincrbyfloat", hincrbyfloat, HASH, 4, 1, ONE, RW, 0)                          \
    X("hkeys", hkeys, HASH, 2, 1, ONE, R, 0)                                         \
    X("hlen", count, HASH, 2, 1, ONE, R, 0)                                          \
    X("hmget", hmget, HASH, -3, 1, ONE, R, 0)                                        \
    X("hmset", hmset, HASH, -4, 1, ONE, RW | SHORT, 0)                               \
    X("hrandfield", random, HASH, -2, 1, ONE, R, 0)                                  \
    X("hscan", scan, HASH, -3, 1, ONE, R, 0)                                         \
    X("hset", hset, HASH, -4, 1, ONE, RW | SHORT, 0)                                 \
    X("hsetnx", hsetnx, HASH, 4, 1, ONE, RW | SHORT, 0)                              \
    X("hstrlen", hstrlen, HASH, 3, 1, ONE, R, 0)                                     \
    X("hvals", hvals, HASH, 2, 1, ONE, R, 0)                                         \
    X("incr", incr, STRING, 2, 1, ONE, RW | SHORT, 0)                                \
    X("incrby", incr, STRING, 3, 1, ONE, RW | SHORT, 0)                              \
    X("incrbyfloat", incrbyfloat, STRING, 3, 1, ONE, RW, 0)                          \
    X("lcs", lcs, STRING, -3, 1, TWO, R, 0)                                          \
    X("lindex", lindex, LIST, 3, 1, ONE, R, 0)                                       \
    X("linsert", linsert, LIST, 5, 1, ONE, RW | SHORT, 0)                            \
    X("llen", count, LIST, 2, 1, ONE, R, 0)                                          \
    X("lmove", lmove, LIST, 5, 1, TWO, RW, 0)                                        \
    X("lmpop", lmpop, LIST, -4, 2, COUNTED, RW, 0)                                   \
    X("lpop", pop, LIST, -2, 1, ONE, RW, 0)                                          \
    X("lpos", lpos, LIST, -3, 1, ONE, R, 0)                                          \
    X("lpush", push, LIST, -3, 1, ONE, RW | SHORT, 0)                                \
    X("lpushx", push, LIST, -3, 1, ONE, RW | SHORT, DKV_ONLY_EXISTING)               \
    X("lrange", lrange, LIST, 4, 1, ONE, R, 0)                                       \
    X("lrem", lrem, LIST, 4, 1, ONE, RW | SHORT, 0)                                  \
    X("lset", lset, LIST, 4, 1, ONE, RW | SHORT, 0)                                  \
    X("ltrim", ltrim, LIST, 4, 1, ONE, RW | SHORT, 0)                                \
    X("memory", memory, ANY, -3, 2, ONE, R, 0)                                       \
    X("mget", mget, ANY, -2, 1, REST, R, 0)                                          \
    X("move", move, ANY, 3, 1, MOVE, RW | SHORT, 0)                                  \
    X("mset", mset, ANY, -3, 1, PAIRS, W, 0)                                         \
    X("msetnx", setnx, ANY, -3, 1, PAIRS, RW | SHORT, 0)                             \
    X("object", object, ANY, -3, 2, ONE, R, 0)                                       \
    X("persist", persist, ANY, 2, 1, ONE, RW | SHORT, 0)                             \
    X("pexpire", expire, ANY, -3, 1, ONE, RW | SHORT, DKV_IN_MS)                     \
    X("pexpireat", expire, ANY, -3, 1, ONE, RW | SHORT, DKV_ABSOLUTE | DKV_IN_MS)    \
    X("pexpiretime", ttl, ANY, 2, 1, ONE, R | SHORT, DKV_ABSOLUTE | DKV_IN_MS)       \
    X("psetex", setex, ANY, 4, 1, ONE, W, DKV_IN_MS)                                 \
    X("pttl", ttl, ANY, 2, 1, ONE, R | SHORT, DKV_IN_MS)                             \
    X("rename", rename, ANY, 3, 1, TWO, RW | SHORT, 0)                               \
    X("renamenx", renamenx, ANY, 3, 1, TWO, RW | SHORT, 0)                           \
    X("rpop", pop, LIST, -2, 1, ONE, RW, DKV_REVERSE)                                \
    X("rpoplpush", rpoplpush, LIST, 3, 1, TWO, RW, 0)                                \
    X("rpush", push, LIST, -3, 1, ONE, RW | SHORT, DKV_REVERSE)                      \
    X("rpushx", push, LIST, -3, 1, ONE, RW | SHORT, DKV_REVERSE | DKV_ONLY_EXISTING) \
    X("sadd", sadd, SET, -3, 1, ONE, RW | SHORT, 0)                                  \
    X("scard", count, SET, 2, 1, ONE, R, 0)                                          \
    X("sdiff", sdiff, SET, -2, 1, REST, R, 0)                                        \
    X("sdiffstore", sdiff, SET, -3, 1, REST, RW, DKV_STORES)                         \
    X("set", set, ANY, -3, 1, ONE, RW, 0)                                            \
    X("setbit", setbit, STRING, 4, 1, ONE, RW | SHORT, 0)                            \
    X("setex", setex, ANY, 4, 1, ONE, W, 0)                                          \
    X("setnx", setnx, ANY, 3, 1, ONE, RW | SHORT, 0)                                 \
    X("setrange", setrange, STRING, 4, 1, ONE, RW | SHORT, 0)                        \
    X("sinter", sinter, SET, -2, 1, REST, R, 0)                                      \
    X("sintercard", sintercard, SET, -3, 2, COUNTED, R, 0)                           \
    X("sinterstore", sinter, SET, -3, 1, REST, RW, DKV_STORES)                       \
    X("sismember", has_name, SET, 3, 1, ONE, R, 0)                                   \
    X("smembers", smembers, SET, 2, 1, ONE, R, 0)                                    \
    X("smismember", smismember, SET, -3, 1, ONE, R, 0)                               \
    X("smove", smove, SET, 4, 1, TWO, RW, 0)                                         \
    X("sort", sort, ANY, -2, 1, SORT, RW, 0)                                         \
    X("sort_ro", sort, ANY, -2, 1, ONE, R, 0)                                        \
    X("spop", spop, SET, -2, 1, ONE, RW, 0)                                          \
    X("srandmember", random, SET, -2, 1, ONE, R, 0)                                  \
    X("srem", remove_names, SET, -3, 1, ONE, RW | SHORT, 0)                          \
    X("sscan", scan, SET, -3, 1, ONE, R, 0)                                          \
    X("strlen", strlen, STRING, 2, 1, ONE, R | SHORT, 0)                             \
    X("substr", getrange, STRING, 4, 1, ONE, R, 0)                                   \
    X("sunion", sunion, SET, -2, 1, REST, R, 0)                                      \
    X("sunionstore", sunion, SET, -3, 1, REST, RW, DKV_STORES)                       \
    X("touch", exists, ANY, -2, 1, REST, R | SHORT, 0)                               \
    X("ttl", ttl, ANY, 2, 1, ONE, R | SHORT, 0)                                      \
    X("type", type, ANY, 2, 1, ONE, R | SHORT, 0)                                    \
    X("unlink", del, ANY, -2, 1, REST, RW | SHORT | DELETES, 0)                      \
    X("zadd", zadd, ZSET, -4, 1, ONE, RW | SHORT, 0)                                 \
    X("zcard", count, ZSET, 2, 1, ONE, R, 0)                                         \
    X("zcount", zcount, ZSET, 4, 1, ONE, R, DKV_BY_SCORE)                            \
    X("zdiff", zdiff, ANY, -3, 2, COUNTED, R, 0)                                     \
    X("zdiffstore", zdiff, ANY, -4, 1, TARGET, RW, DKV_STORES)                       \
    X("zincrby", zincrby, ZSET, 4, 1, ONE, RW | SHORT, 0)                            \
    X("zinter", zinter, ANY, -3, 2, COUNTED, R, 0)                                   \
    X("zintercard", zintercard, ANY, -3, 2, COUNTED, R, 0)                           \
    X("zinterstore", zinter, ANY, -4, 1, TARGET, RW, DKV_STORES)                     \
    X("zlexcount", zcount, ZSET, 4, 1, ONE, R, DKV_BY_NAME)                          \
    X("zmpop", zmpop, ZSET, -4, 2, COUNTED, RW, 0)                                   \
    X("zmscore", zmscore, ZSET, -3, 1, ONE, R, 0)                                    \
    X("zpopmax", zpop, ZSET, -2, 1, ONE, RW, DKV_REVERSE)                            \
    X("zpopmin", zpop, ZSET, -2, 1, ONE, RW, 0)                                      \
    X("zrandmember", random, ZSET, -2, 1, ONE, R, 0)                                 \
    X("zrange", zrange, ZSET, -4, 1, ONE, R, 0)                                      \
    X("zrangebylex", zrange, ZSET, -4, 1, ONE, R, DKV_BY_NAME)                       \
    X("zrangebyscore", zrange, ZSET, -4, 1, ONE, R, DKV_BY_SCORE)                    \
    X("zrangestore", zrange, ZSET, -5, 1, TWO, RW, DKV_STORES)                       \
    X("zrank", zrank, ZSET, 3, 1, ONE, R, 0)                                         \
    X("zrem", remove_names, ZSET, -3, 1, ONE, RW | SHORT, 0)                         \
    X("zremrangebylex", zremrange, ZSET, 4, 1, ONE, RW | SHORT, DKV_BY_NAME)         \
    X("zremrangebyrank", zremrange, ZSET, 4, 1, ONE, RW | SHORT, 0)                  \
    X("zremrangebyscore", zremrange, ZSET, 4, 1, ONE, RW | SHORT, DKV_BY_SCORE)      \
    X("zrevrange", zrange, ZSET, -4, 1, ONE, R, DKV_REVERSE)                         \
    X("zrevrangebylex", zrange, ZSET, -4, 1, ONE, R, DKV_BY_NAME | DKV_REVERSE)      \
    X("zrevrangebyscore", zrange, ZSET, -4, 1, ONE, R, DKV_BY_SCORE | DKV_REVERSE)   \
    X("zrevrank", zrank, ZSET, 3, 1, ONE, R, DKV_REVERSE)                            \
    X("zscan", scan, ZSET, -3, 1, ONE, R, 0)                                         \
    X("zscore", zscore, ZSET, 3, 1, ONE, R, 0)                                       \
    X("zunion", zunion, ANY, -3, 2, COUNTED, R, 0)                                   \
    X("zunionstore", zunion, ANY, -4, 1, TARGET, RW, DKV_STORES)

#define DECLARE(name, function, ...) void dkv_run_##function(dkv_call *call);
COMMANDS(DECLARE)

#define ROW(name, function, type, arity, key_at, keys, flags, variant) \
    {name,                                                             \
     dkv_run_##function,                                               \
     variant,                                                          \
     type,                                                             \
     arity,                                                            \
     key_at,                                                           \
     DKV_KEYS_##keys,                                                  \
     ((flags)&R) != 0,                                                 \
     ((flags)&W) != 0,                                                 \
     ((flags)&SCRIPT) != 0,                                            \
     ((flags)&SHORT) != 0,                                             \
     ((flags)&DELETES) != 0},
const dkv_command dkv_commands[] = {COMMANDS(ROW)};
const size_t dkv_commands_n = sizeof dkv_commands / sizeof *dkv_commands;

static int compare(dkv_slice text, const char *name) {
    size_t i = 0;
    for (; i < text.len && name[i]; i++) {
        int byte = text.data[i] >= 'A' && text.data[i] <= 'Z' ? text.data[i] + 32 : text.data[i];
        if (byte != name[i]) return byte - name[i];
    }
    return i < text.len ? 1 : -name[i];
}

const dkv_command *dkv_command_find(dkv_slice name) {
    size_t low = 0, high = dkv_commands_n;
    while (low < high) {
        size_t middle = (low + high) / 2;
        int order = compare(name, dkv_commands[middle].name);
        if (order == 0) return &dkv_commands[middle];
        if (order > 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return NULL;
}

bool dkv_command_fits(const dkv_command *command, dkv_args args) {
    return command->arity < 0 ? args.n >= (size_t)-command->arity
                              : args.n == (size_t)command->arity;
}

void dkv_value_run(const dkv_context *context, dkv_args args, dkv_value *value,
                   dkv_answers *answers) {
    const dkv_command *command = dkv_command_find(args.at[0]);
    dkv_call call = {.context = context,
                     .command = command,
                     .arg = args.at,
                     .n = args.n,
                     .key = context->key,
                     .value = value,
                     .answers = answers,
                     .answer_at = answers->encoded.len,
                     .earlier_work = value->work,
                     .work = value->work + DKV_WORK_COMMAND};
    value->work = 0; /* a script adds its own */
    if (!value->is_present) value->bytes = (dkv_slice){0};
    if (!command) {
        dkv_fail(&call, "ERR unknown command '%.*s'", DKV_QUOTED(args.at[0]));
    } else if (!dkv_command_fits(command, args)) {
        dkv_fail_arity(&call);
    } else if (command->is_script || dkv_call_turn(&call, command->key_at)) {
        command->run(&call);
    }
    value->work += call.work;
    dkv_call_end(&call);
}

bool dkv_value_is_valid(dkv_type type, dkv_slice bytes) {
    if (type == DKV_TYPE_STRING) return bytes.len <= DKV_VALUE_MAX;
    return (unsigned)type <= DKV_TYPE_LAST && dkv_items_are_valid(type, bytes);
}

void dkv_value_free(dkv_value *value) {
    dkv_buf_free(&value->own);
    *value = (dkv_value){0};
}

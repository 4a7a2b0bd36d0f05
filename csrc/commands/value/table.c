/* All commands. A new one is a function dkv_run_NAME in the file of its type, and a row here. */
#include "value/call.h"
#include "value/notify.h"
#include "value/subcommands.h"

#define LEVEL(number) (number)

/* Among the flags: the notification of the command, see value/notify.h. */
#define N_SHIFT 24
#define N(kind) (DKV_NOTIFY_##kind << N_SHIFT)

enum {
    R = 1,
    W = 2,
    RW = R | W,
    SCRIPT = 4,
    SHORT = 8,
    DELETES = 16,
    BLOCKS = 32,
    ONE_REPLICA = 64,
    HAS_SUBCOMMANDS = 128,
    ALWAYS = 256,
    ADDS = 512,
    FILLS = 1024, /* needless for the types STRING and HASH */
    REMOVES = 2048,
    TRIMS = 4096,
    TAKES = 8192,
    NOTES = 16384,
    PUSHES = 32768,
    REGISTERS = 65536,
    SETS = 131072,
    EXPIRES = 262144,
    PACKED = 524288,
    TOUCHES = 4194304,
    PEEKS = 8388608,
};
enum {
    ANY = DKV_ANY_TYPE,
    STRING = DKV_TYPE_STRING,
    HASH = DKV_TYPE_HASH,
    SET = DKV_TYPE_SET,
    ZSET = DKV_TYPE_SORTED_SET,
    LIST = DKV_TYPE_LIST,
    STREAM = DKV_TYPE_STREAM,
};

/* X(name, function, type, arity, key_at, keys, flags, variant, level), sorted by name. See
 * dkv_command. */
#define COMMANDS(X)                                                                               \
    X("append", append, STRING, 3, 1, ONE, RW | SHORT | ALWAYS | N(APPEND), 0, LEVEL(1))          \
    X("bitcount", bitcount, STRING, -2, 1, ONE, R, 0, LEVEL(1))                                   \
    X("bitfield", bitfield, STRING, -2, 1, ONE, RW, 0, LEVEL(2))                                  \
    X("bitfield_ro", bitfield, STRING, -2, 1, ONE, R, 0, LEVEL(1))                                \
    X("bitop", bitop, STRING, -4, 2, REST, RW | SHORT | N(SET), DKV_STORES, LEVEL(2))             \
    X("bitpos", bitpos, STRING, -3, 1, ONE, R, 0, LEVEL(1))                                       \
    X("blmove", lmove, LIST, 6, 1, TWO, RW | BLOCKS | TAKES, 0, LEVEL(2))                         \
    X("blmpop", lmpop, LIST, -5, 3, COUNTED, RW | BLOCKS | TAKES, 0, LEVEL(2))                    \
    X("blpop", bpop, LIST, -3, 1, BUT_LAST, RW | BLOCKS | TAKES | N(LPOP), 0, LEVEL(2))           \
    X("brpop", bpop, LIST, -3, 1, BUT_LAST, RW | BLOCKS | TAKES | N(RPOP), DKV_REVERSE, LEVEL(2)) \
    X("brpoplpush", rpoplpush, LIST, 4, 1, TWO, RW | BLOCKS | TAKES, 0, LEVEL(2))                 \
    X("bzmpop", zmpop, ZSET, -5, 3, COUNTED, RW | BLOCKS | TAKES, 0, LEVEL(2))                    \
    X("bzpopmax", bpop, ZSET, -3, 1, BUT_LAST, RW | BLOCKS | TAKES | N(ZPOPMAX), DKV_REVERSE,     \
      LEVEL(2))                                                                                   \
    X("bzpopmin", bpop, ZSET, -3, 1, BUT_LAST, RW | BLOCKS | TAKES | N(ZPOPMIN), 0, LEVEL(2))     \
    X("copy", copy, ANY, -3, 1, COPY, RW | SHORT | N(COPY_TO), 0, LEVEL(2))                       \
    X("decr", incr, STRING, 2, 1, ONE, RW | SHORT | ALWAYS | N(INCRBY), DKV_REVERSE, LEVEL(1))    \
    X("decrby", incr, STRING, 3, 1, ONE, RW | SHORT | ALWAYS | N(INCRBY), DKV_REVERSE, LEVEL(1))  \
    X("del", del, ANY, -2, 1, REST, RW | SHORT | DELETES | N(DEL), 0, LEVEL(1))                   \
    X("delex", delex, ANY, -2, 1, ONE, RW | SHORT | DELETES | N(DEL), 0, LEVEL(5))                \
    X("delifeq", delifeq, ANY, 3, 1, ONE, RW | SHORT | DELETES | N(DEL), 0, LEVEL(5))             \
    X("dkv.dump", dump, ANY, -2, 1, ONE, R | PEEKS, 0, LEVEL(3))                                  \
    X("dkv.function", function, STRING, -3, 1, ONE, RW | SHORT, 0, LEVEL(4))                      \
    X("dkv.load", load, ANY, -6, 1, ONE, RW | SHORT | PACKED, 0, LEVEL(3))                        \
    X("dkv.purge", purge, HASH, 2, 1, ONE, RW | SHORT | REMOVES, 0, LEVEL(6))                     \
    X("dump", dump_payload, ANY, 2, 1, ONE, R, 0, LEVEL(6))                                       \
    X("eval", eval, ANY, -3, 3, COUNTED, RW | SCRIPT, 0, LEVEL(2))                                \
    X("eval_ro", eval, ANY, -3, 3, COUNTED, R | SCRIPT, 0, LEVEL(1))                              \
    X("exists", exists, ANY, -2, 1, REST, R | PEEKS | SHORT | ONE_REPLICA, 0, LEVEL(1))           \
    X("expire", expire, ANY, -3, 1, ONE, RW | SHORT | EXPIRES | N(EXPIRE), 0, LEVEL(1))           \
    X("expireat", expire, ANY, -3, 1, ONE, RW | SHORT | EXPIRES | N(EXPIRE), DKV_ABSOLUTE,        \
      LEVEL(1))                                                                                   \
    X("expiretime", ttl, ANY, 2, 1, ONE, R | PEEKS | SHORT | ONE_REPLICA, DKV_ABSOLUTE, LEVEL(1)) \
    X("geoadd", geoadd, ZSET, -5, 1, ONE, RW | SHORT | ADDS | N(ZADD), 0, LEVEL(3))               \
    X("geodist", geodist, ZSET, -4, 1, ONE, R | SHORT, 0, LEVEL(3))                               \
    X("geohash", geohash, ZSET, -2, 1, ONE, R, 0, LEVEL(3))                                       \
    X("geopos", geopos, ZSET, -2, 1, ONE, R, 0, LEVEL(3))                                         \
    X("georadius", georadius, ZSET, -6, 1, SORT, RW | N(GEORADIUSSTORE), 0, LEVEL(3))             \
    X("georadius_ro", georadius, ZSET, -6, 1, ONE, R, 0, LEVEL(3))                                \
    X("georadiusbymember", georadius, ZSET, -5, 1, SORT, RW | N(GEORADIUSSTORE), DKV_BY_NAME,     \
      LEVEL(3))                                                                                   \
    X("georadiusbymember_ro", georadius, ZSET, -5, 1, ONE, R, DKV_BY_NAME, LEVEL(3))              \
    X("geosearch", geosearch, ZSET, -7, 1, ONE, R, 0, LEVEL(3))                                   \
    X("geosearchstore", geosearch, ZSET, -8, 1, TWO, RW | SHORT | N(GEOSEARCHSTORE), DKV_STORES,  \
      LEVEL(3))                                                                                   \
    X("get", get, STRING, 2, 1, ONE, R | ONE_REPLICA, 0, LEVEL(1))                                \
    X("getbit", getbit, STRING, 3, 1, ONE, R, 0, LEVEL(1))                                        \
    X("getdel", getdel, STRING, 2, 1, ONE, RW | DELETES | N(DEL), 0, LEVEL(1))                    \
    X("getex", getex, STRING, -2, 1, ONE, RW | EXPIRES | N(EXPIRE), 0, LEVEL(1))                  \
    X("getrange", getrange, STRING, 4, 1, ONE, R, 0, LEVEL(1))                                    \
    X("getset", getset, STRING, 3, 1, ONE, RW | ALWAYS | N(SET), 0, LEVEL(1))                     \
    X("hdel", hdel, HASH, -3, 1, ONE, RW | SHORT | REMOVES | N(HDEL), 0, LEVEL(2))                \
    X("hexists", has_name, HASH, 3, 1, ONE, R, 0, LEVEL(1))                                       \
    X("hexpire", hexpire, HASH, -6, 1, ONE, RW | EXPIRES, 0, LEVEL(5))                            \
    X("hexpireat", hexpire, HASH, -6, 1, ONE, RW | EXPIRES, DKV_ABSOLUTE, LEVEL(5))               \
    X("hexpiretime", httl, HASH, -5, 1, ONE, R, DKV_ABSOLUTE, LEVEL(5))                           \
    X("hget", hget, HASH, 3, 1, ONE, R, 0, LEVEL(1))                                              \
    X("hgetall", hgetall, HASH, 2, 1, ONE, R, 0, LEVEL(1))                                        \
    X("hgetdel", hgetdel, HASH, -5, 1, ONE, RW | REMOVES | N(HDEL), 0, LEVEL(5))                  \
    X("hgetex", hgetex, HASH, -5, 1, ONE, RW | EXPIRES, 0, LEVEL(5))                              \
    X("hincrby", hincrby, HASH, 4, 1, ONE, RW | SHORT | ALWAYS | NOTES | N(HINCRBY), 0, LEVEL(2)) \
    X("hincrbyfloat", hincrbyfloat, HASH, 4, 1, ONE, RW | ALWAYS | NOTES | N(HINCRBYFLOAT), 0,    \
      LEVEL(2))                                                                                   \
    X("hkeys", hkeys, HASH, 2, 1, ONE, R, 0, LEVEL(1))                                            \
    X("hlen", count, HASH, 2, 1, ONE, R, 0, LEVEL(1))                                             \
    X("hmget", hmget, HASH, -3, 1, ONE, R, 0, LEVEL(1))                                           \
    X("hmset", hmset, HASH, -4, 1, ONE, RW | SHORT | ALWAYS | NOTES | N(HSET), 0, LEVEL(2))       \
    X("hpersist", hpersist, HASH, -5, 1, ONE, RW | EXPIRES, 0, LEVEL(5))                          \
    X("hpexpire", hexpire, HASH, -6, 1, ONE, RW | EXPIRES, DKV_IN_MS, LEVEL(5))                   \
    X("hpexpireat", hexpire, HASH, -6, 1, ONE, RW | EXPIRES, DKV_ABSOLUTE | DKV_IN_MS, LEVEL(5))  \
    X("hpexpiretime", httl, HASH, -5, 1, ONE, R, DKV_ABSOLUTE | DKV_IN_MS, LEVEL(5))              \
    X("hpttl", httl, HASH, -5, 1, ONE, R, DKV_IN_MS, LEVEL(5))                                    \
    X("hrandfield", random, HASH, -2, 1, ONE, R, 0, LEVEL(1))                                     \
    X("hscan", scan, HASH, -3, 1, ONE, R, 0, LEVEL(1))                                            \
    X("hset", hset, HASH, -4, 1, ONE, RW | SHORT | ALWAYS | NOTES | N(HSET), 0, LEVEL(2))         \
    X("hsetex", hsetex, HASH, -6, 1, ONE, RW | SHORT | NOTES, 0, LEVEL(5))                        \
    X("hsetnx", hsetnx, HASH, 4, 1, ONE, RW | SHORT | NOTES | N(HSET), 0, LEVEL(2))               \
    X("hstrlen", hstrlen, HASH, 3, 1, ONE, R, 0, LEVEL(1))                                        \
    X("httl", httl, HASH, -5, 1, ONE, R, 0, LEVEL(5))                                             \
    X("hvals", hvals, HASH, 2, 1, ONE, R, 0, LEVEL(1))                                            \
    X("incr", incr, STRING, 2, 1, ONE, RW | SHORT | ALWAYS | N(INCRBY), 0, LEVEL(1))              \
    X("incrby", incr, STRING, 3, 1, ONE, RW | SHORT | ALWAYS | N(INCRBY), 0, LEVEL(1))            \
    X("incrbyfloat", incrbyfloat, STRING, 3, 1, ONE, RW | ALWAYS | N(INCRBYFLOAT), 0, LEVEL(2))   \
    X("lcs", lcs, STRING, -3, 1, TWO, R, 0, LEVEL(1))                                             \
    X("lindex", lindex, LIST, 3, 1, ONE, R, 0, LEVEL(1))                                          \
    X("linsert", linsert, LIST, 5, 1, ONE, RW | SHORT | ADDS | PUSHES | N(LINSERT), 0, LEVEL(2))  \
    X("llen", count, LIST, 2, 1, ONE, R, 0, LEVEL(1))                                             \
    X("lmove", lmove, LIST, 5, 1, TWO, RW | TAKES, 0, LEVEL(2))                                   \
    X("lmpop", lmpop, LIST, -4, 2, COUNTED, RW | TAKES, 0, LEVEL(2))                              \
    X("lpop", pop, LIST, -2, 1, ONE, RW | TAKES | N(LPOP), 0, LEVEL(2))                           \
    X("lpos", lpos, LIST, -3, 1, ONE, R, 0, LEVEL(1))                                             \
    X("lpush", push, LIST, -3, 1, ONE, RW | SHORT | ALWAYS | ADDS | PUSHES | N(LPUSH), 0,         \
      LEVEL(2))                                                                                   \
    X("lpushx", push, LIST, -3, 1, ONE, RW | SHORT | ADDS | PUSHES | N(LPUSH), DKV_ONLY_EXISTING, \
      LEVEL(2))                                                                                   \
    X("lrange", lrange, LIST, 4, 1, ONE, R, 0, LEVEL(1))                                          \
    X("lrem", lrem, LIST, 4, 1, ONE, RW | SHORT | REMOVES | N(LREM), 0, LEVEL(2))                 \
    X("lset", lset, LIST, 4, 1, ONE, RW | SHORT | ADDS | N(LSET), 0, LEVEL(2))                    \
    X("ltrim", ltrim, LIST, 4, 1, ONE, RW | SHORT | TRIMS | N(LTRIM), 0, LEVEL(2))                \
    X("memory", subcommand, ANY, -3, 2, ONE, R | PEEKS | HAS_SUBCOMMANDS, 0, LEVEL(1))            \
    X("mget", mget, ANY, -2, 1, REST, R | ONE_REPLICA, 0, LEVEL(1))                               \
    X("move", move, ANY, 3, 1, MOVE, RW | SHORT, 0, LEVEL(2))                                     \
    X("mset", mset, ANY, -3, 1, PAIRS, W | ALWAYS | FILLS | N(SET), 0, LEVEL(2))                  \
    X("msetnx", setnx, ANY, -3, 1, PAIRS, RW | SHORT | FILLS | N(SET), 0, LEVEL(2))               \
    X("object", subcommand, ANY, -3, 2, ONE, R | PEEKS | HAS_SUBCOMMANDS, 0, LEVEL(1))            \
    X("persist", persist, ANY, 2, 1, ONE, RW | SHORT | EXPIRES | N(PERSIST), 0, LEVEL(1))         \
    X("pexpire", expire, ANY, -3, 1, ONE, RW | SHORT | EXPIRES | N(EXPIRE), DKV_IN_MS, LEVEL(1))  \
    X("pexpireat", expire, ANY, -3, 1, ONE, RW | SHORT | EXPIRES | N(EXPIRE),                     \
      DKV_ABSOLUTE | DKV_IN_MS, LEVEL(1))                                                         \
    X("pexpiretime", ttl, ANY, 2, 1, ONE, R | PEEKS | SHORT | ONE_REPLICA,                        \
      DKV_ABSOLUTE | DKV_IN_MS, LEVEL(1))                                                         \
    X("pfadd", pfadd, STRING, -2, 1, ONE, RW | SHORT | N(PFADD), 0, LEVEL(3))                     \
    X("pfcount", pfcount, STRING, -2, 1, REST, R | SHORT, 0, LEVEL(3))                            \
    X("pfmerge", pfmerge, STRING, -2, 1, REST, RW | SHORT | N(PFADD), DKV_STORES, LEVEL(3))       \
    X("psetex", setex, ANY, 4, 1, ONE, W | ALWAYS | FILLS | NOTES | N(SET), DKV_IN_MS, LEVEL(1))  \
    X("pttl", ttl, ANY, 2, 1, ONE, R | PEEKS | SHORT | ONE_REPLICA, DKV_IN_MS, LEVEL(1))          \
    X("rename", rename, ANY, 3, 1, TWO, RW | SHORT, 0, LEVEL(2))                                  \
    X("renamenx", renamenx, ANY, 3, 1, TWO, RW | SHORT, 0, LEVEL(2))                              \
    X("restore", restore, ANY, -4, 1, ONE, RW | SHORT | FILLS | PACKED | N(RESTORE), 0, LEVEL(6)) \
    X("rpop", pop, LIST, -2, 1, ONE, RW | TAKES | N(RPOP), DKV_REVERSE, LEVEL(2))                 \
    X("rpoplpush", rpoplpush, LIST, 3, 1, TWO, RW | TAKES, 0, LEVEL(2))                           \
    X("rpush", push, LIST, -3, 1, ONE, RW | SHORT | ALWAYS | ADDS | PUSHES | N(RPUSH),            \
      DKV_REVERSE, LEVEL(2))                                                                      \
    X("rpushx", push, LIST, -3, 1, ONE, RW | SHORT | ADDS | PUSHES | N(RPUSH),                    \
      DKV_REVERSE | DKV_ONLY_EXISTING, LEVEL(2))                                                  \
    X("sadd", sadd, SET, -3, 1, ONE, RW | SHORT | ADDS | REGISTERS | N(SADD), 0, LEVEL(2))        \
    X("scard", count, SET, 2, 1, ONE, R, 0, LEVEL(1))                                             \
    X("sdiff", sdiff, SET, -2, 1, REST, R, 0, LEVEL(1))                                           \
    X("sdiffstore", sdiff, SET, -3, 1, REST, RW | N(SDIFFSTORE), DKV_STORES, LEVEL(2))            \
    X("set", set, ANY, -3, 1, ONE, RW | ALWAYS | FILLS | SETS | N(SET), 0, LEVEL(1))              \
    X("setbit", setbit, STRING, 4, 1, ONE, RW | SHORT | N(SETBIT), 0, LEVEL(2))                   \
    X("setex", setex, ANY, 4, 1, ONE, W | ALWAYS | FILLS | NOTES | N(SET), 0, LEVEL(1))           \
    X("setnx", setnx, ANY, 3, 1, ONE, RW | SHORT | FILLS | REGISTERS | N(SET), 0, LEVEL(1))       \
    X("setrange", setrange, STRING, 4, 1, ONE, RW | SHORT | N(SETRANGE), 0, LEVEL(2))             \
    X("sinter", sinter, SET, -2, 1, REST, R, 0, LEVEL(1))                                         \
    X("sintercard", sintercard, SET, -3, 2, COUNTED, R, 0, LEVEL(1))                              \
    X("sinterstore", sinter, SET, -3, 1, REST, RW | N(SINTERSTORE), DKV_STORES, LEVEL(2))         \
    X("sismember", has_name, SET, 3, 1, ONE, R, 0, LEVEL(1))                                      \
    X("smembers", smembers, SET, 2, 1, ONE, R, 0, LEVEL(1))                                       \
    X("smismember", smismember, SET, -3, 1, ONE, R, 0, LEVEL(1))                                  \
    X("smove", smove, SET, 4, 1, TWO, RW | TAKES, 0, LEVEL(2))                                    \
    X("sort", sort, ANY, -2, 1, SORT, RW | N(SORTSTORE), DKV_HAS_PATTERNS, LEVEL(2))              \
    X("sort_ro", sort, ANY, -2, 1, ONE, R, DKV_HAS_PATTERNS, LEVEL(1))                            \
    X("spop", spop, SET, -2, 1, ONE, RW | TAKES | N(SPOP), 0, LEVEL(2))                           \
    X("srandmember", random, SET, -2, 1, ONE, R, 0, LEVEL(1))                                     \
    X("srem", remove_names, SET, -3, 1, ONE, RW | SHORT | REMOVES | N(SREM), 0, LEVEL(2))         \
    X("sscan", scan, SET, -3, 1, ONE, R, 0, LEVEL(1))                                             \
    X("strlen", strlen, STRING, 2, 1, ONE, R | SHORT | ONE_REPLICA, 0, LEVEL(1))                  \
    X("substr", getrange, STRING, 4, 1, ONE, R, 0, LEVEL(1))                                      \
    X("sunion", sunion, SET, -2, 1, REST, R, 0, LEVEL(1))                                         \
    X("sunionstore", sunion, SET, -3, 1, REST, RW | N(SUNIONSTORE), DKV_STORES, LEVEL(2))         \
    X("touch", exists, ANY, -2, 1, REST, R | TOUCHES | SHORT | ONE_REPLICA, 0, LEVEL(1))          \
    X("ttl", ttl, ANY, 2, 1, ONE, R | PEEKS | SHORT | ONE_REPLICA, 0, LEVEL(1))                   \
    X("type", type, ANY, 2, 1, ONE, R | PEEKS | SHORT | ONE_REPLICA, 0, LEVEL(1))                 \
    X("unlink", del, ANY, -2, 1, REST, RW | SHORT | DELETES | N(DEL), 0, LEVEL(1))                \
    X("xack", xack, STREAM, -4, 1, ONE, RW | SHORT | REMOVES, 0, LEVEL(3))                        \
    X("xadd", xadd, STREAM, -5, 1, ONE, RW | SHORT | ALWAYS | ADDS | N(XADD), 0, LEVEL(3))        \
    X("xautoclaim", xautoclaim, STREAM, -6, 1, ONE, RW | TAKES, 0, LEVEL(3))                      \
    X("xclaim", xclaim, STREAM, -6, 1, ONE, RW | TAKES, 0, LEVEL(3))                              \
    X("xdel", xdel, STREAM, -3, 1, ONE, RW | SHORT | REMOVES | N(XDEL), 0, LEVEL(3))              \
    X("xgroup", subcommand, STREAM, -3, 2, ONE, RW | SHORT | HAS_SUBCOMMANDS | REGISTERS, 0,      \
      LEVEL(3))                                                                                   \
    X("xinfo", subcommand, STREAM, -3, 2, ONE, R | HAS_SUBCOMMANDS, 0, LEVEL(3))                  \
    X("xlen", xlen, STREAM, 2, 1, ONE, R | SHORT, 0, LEVEL(3))                                    \
    X("xpending", xpending, STREAM, -3, 1, ONE, R, 0, LEVEL(3))                                   \
    X("xrange", xrange, STREAM, -4, 1, ONE, R, 0, LEVEL(3))                                       \
    X("xread", xread, STREAM, -4, 2, STREAMS, R | BLOCKS, 0, LEVEL(3))                            \
    X("xreadgroup", xread, STREAM, -7, 5, STREAMS, RW | BLOCKS | TAKES, 0, LEVEL(3))              \
    X("xrevrange", xrange, STREAM, -4, 1, ONE, R, DKV_REVERSE, LEVEL(3))                          \
    X("xsetid", xsetid, STREAM, -3, 1, ONE, RW | SHORT | N(XSETID), 0, LEVEL(3))                  \
    X("xtrim", xtrim, STREAM, -4, 1, ONE, RW | SHORT | TRIMS | N(XTRIM), 0, LEVEL(3))             \
    X("zadd", zadd, ZSET, -4, 1, ONE, RW | SHORT | ADDS | REGISTERS | N(ZADD), 0, LEVEL(2))       \
    X("zcard", count, ZSET, 2, 1, ONE, R, 0, LEVEL(1))                                            \
    X("zcount", zcount, ZSET, 4, 1, ONE, R, DKV_BY_SCORE, LEVEL(1))                               \
    X("zdiff", zdiff, ANY, -3, 2, COUNTED, R, 0, LEVEL(1))                                        \
    X("zdiffstore", zdiff, ANY, -4, 1, TARGET, RW | N(ZDIFFSTORE), DKV_STORES, LEVEL(2))          \
    X("zincrby", zincrby, ZSET, 4, 1, ONE, RW | SHORT | ADDS | REGISTERS | N(ZINCR), 0, LEVEL(2)) \
    X("zinter", zinter, ANY, -3, 2, COUNTED, R, 0, LEVEL(1))                                      \
    X("zintercard", zintercard, ANY, -3, 2, COUNTED, R, 0, LEVEL(1))                              \
    X("zinterstore", zinter, ANY, -4, 1, TARGET, RW | N(ZINTERSTORE), DKV_STORES, LEVEL(2))       \
    X("zlexcount", zcount, ZSET, 4, 1, ONE, R, DKV_BY_NAME, LEVEL(1))                             \
    X("zmpop", zmpop, ZSET, -4, 2, COUNTED, RW | TAKES, 0, LEVEL(2))                              \
    X("zmscore", zmscore, ZSET, -3, 1, ONE, R, 0, LEVEL(1))                                       \
    X("zpopmax", zpop, ZSET, -2, 1, ONE, RW | TAKES | N(ZPOPMAX), DKV_REVERSE, LEVEL(2))          \
    X("zpopmin", zpop, ZSET, -2, 1, ONE, RW | TAKES | N(ZPOPMIN), 0, LEVEL(2))                    \
    X("zrandmember", random, ZSET, -2, 1, ONE, R, 0, LEVEL(1))                                    \
    X("zrange", zrange, ZSET, -4, 1, ONE, R, 0, LEVEL(1))                                         \
    X("zrangebylex", zrange, ZSET, -4, 1, ONE, R, DKV_BY_NAME, LEVEL(1))                          \
    X("zrangebyscore", zrange, ZSET, -4, 1, ONE, R, DKV_BY_SCORE, LEVEL(1))                       \
    X("zrangestore", zrange, ZSET, -5, 1, TWO, RW | N(ZRANGESTORE), DKV_STORES, LEVEL(2))         \
    X("zrank", zrank, ZSET, -3, 1, ONE, R, 0, LEVEL(1))                                           \
    X("zrem", remove_names, ZSET, -3, 1, ONE, RW | SHORT | REMOVES | N(ZREM), 0, LEVEL(2))        \
    X("zremrangebylex", zremrange, ZSET, 4, 1, ONE, RW | SHORT | TRIMS | N(ZREMRANGEBYLEX),       \
      DKV_BY_NAME, LEVEL(2))                                                                      \
    X("zremrangebyrank", zremrange, ZSET, 4, 1, ONE, RW | SHORT | TRIMS | N(ZREMRANGEBYRANK), 0,  \
      LEVEL(2))                                                                                   \
    X("zremrangebyscore", zremrange, ZSET, 4, 1, ONE, RW | SHORT | TRIMS | N(ZREMRANGEBYSCORE),   \
      DKV_BY_SCORE, LEVEL(2))                                                                     \
    X("zrevrange", zrange, ZSET, -4, 1, ONE, R, DKV_REVERSE, LEVEL(1))                            \
    X("zrevrangebylex", zrange, ZSET, -4, 1, ONE, R, DKV_BY_NAME | DKV_REVERSE, LEVEL(1))         \
    X("zrevrangebyscore", zrange, ZSET, -4, 1, ONE, R, DKV_BY_SCORE | DKV_REVERSE, LEVEL(1))      \
    X("zrevrank", zrank, ZSET, -3, 1, ONE, R, DKV_REVERSE, LEVEL(1))                              \
    X("zscan", scan, ZSET, -3, 1, ONE, R, 0, LEVEL(1))                                            \
    X("zscore", zscore, ZSET, 3, 1, ONE, R, 0, LEVEL(1))                                          \
    X("zunion", zunion, ANY, -3, 2, COUNTED, R, 0, LEVEL(1))                                      \
    X("zunionstore", zunion, ANY, -4, 1, TARGET, RW | N(ZUNIONSTORE), DKV_STORES, LEVEL(2))

#define DECLARE(name, function, ...) void dkv_run_##function(dkv_call *call);
COMMANDS(DECLARE)

#define EFFECT(flags)                                      \
    (!((flags)&W) || (flags)&SCRIPT ? DKV_EFFECT_NONE      \
     : (flags)&DELETES              ? DKV_EFFECT_DELETES   \
     : (flags)&REMOVES              ? DKV_EFFECT_REMOVES   \
     : (flags)&TRIMS                ? DKV_EFFECT_TRIMS     \
     : (flags)&EXPIRES              ? DKV_EFFECT_EXPIRES   \
     : (flags)&TAKES                ? DKV_EFFECT_TAKES     \
     : (flags)&REGISTERS            ? DKV_EFFECT_REGISTERS \
     : (flags)&SETS                 ? DKV_EFFECT_SETS      \
     : (flags)&NOTES                ? DKV_EFFECT_NOTES     \
     : (flags)&PUSHES               ? DKV_EFFECT_PUSHES    \
                                    : DKV_EFFECT_STORES)

#define ROW(name, function, type, arity, key_at, keys, flags, variant, level) \
    {name,                                                                    \
     dkv_run_##function,                                                      \
     variant,                                                                 \
     type,                                                                    \
     arity,                                                                   \
     key_at,                                                                  \
     DKV_KEYS_##keys,                                                         \
     level,                                                                   \
     ((flags)&R) != 0,                                                        \
     ((flags)&W) != 0,                                                        \
     ((flags)&SCRIPT) != 0,                                                   \
     ((flags)&SHORT) != 0,                                                    \
     EFFECT(flags),                                                           \
     ((flags)&BLOCKS) != 0,                                                   \
     ((flags)&ONE_REPLICA) != 0,                                              \
     ((flags)&HAS_SUBCOMMANDS) != 0,                                          \
     ((flags)&PEEKS) != 0,                                                    \
     ((flags)&TOUCHES) != 0,                                                  \
     ((flags)&ALWAYS) != 0,                                                   \
     ((flags)&ADDS) != 0,                                                     \
     ((flags)&FILLS) || ((flags)&W && ((type) == STRING || (type) == HASH)),  \
     ((flags)&PACKED) != 0,                                                   \
     (flags) >> N_SHIFT},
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
    /* A request holds only the names of commands, so several modules look one up in a row. */
    static _Thread_local const dkv_command *last = dkv_commands;
    if (!compare(name, last->name)) return last;
    size_t low = 0, high = dkv_commands_n;
    while (low < high) {
        size_t middle = (low + high) / 2;
        int order = compare(name, dkv_commands[middle].name);
        if (order == 0) return last = &dkv_commands[middle];
        if (order > 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return NULL;
}

bool dkv_command_fits(const dkv_command *command, dkv_args args) {
    if (!command->has_subcommands) return dkv_arity_allows(command->arity, args.n);
    const dkv_subcommand *row = dkv_subcommand_find(command, args);
    /* One with a key that dkv lacks fails when it runs, so that the rest of a MULTI still runs. */
    return row && (row->run || args.n > 2) && dkv_arity_allows(row->arity, args.n);
}

static dkv_effect effect_of(const dkv_command *command, dkv_args args) {
    if (command->effect != DKV_EFFECT_SETS) return command->effect;
    bool has_nx = false;
    for (size_t at = DKV_SET_OPTIONS_AT; at < args.n; at++)
        has_nx |= dkv_slice_is_word(args.at[at], "nx");
    return dkv_effect_of_set(has_nx);
}

void dkv_value_run(const dkv_context *context, dkv_args args, dkv_value *value,
                   dkv_answers *answers) {
    const dkv_command *command = dkv_command_find(args.at[0]);
    dkv_call call = {.context = context,
                     .command = command,
                     .arg = args.at,
                     .n = args.n,
                     .key = context->key,
                     .database = context->database,
                     .value = value,
                     .answers = answers,
                     .answer_at = answers->encoded.len,
                     .earlier_work = value->work,
                     .spent_work = value->work,
                     .work = value->work + DKV_WORK_COMMAND};
    value->work = 0; /* a script adds its own */
    if (!value->is_present) value->bytes = (dkv_slice){0};
    if (command && context->writes) {
        dkv_writes_add(context->writes, effect_of(command, args), command->is_script);
    }
    if (!command) {
        dkv_fail(&call, "ERR unknown command '%.*s'", DKV_QUOTED(args.at[0]));
    } else if (!dkv_command_fits(command, args)) {
        if (command->has_subcommands) dkv_subcommand_refuse(&call);
        dkv_fail_arity(&call);
    } else if (command->is_script || command->keys == DKV_KEYS_STREAMS ||
               dkv_command_is_help(command, args) || dkv_call_turn(&call, command->key_at)) {
        (context->notifications ? dkv_notify_run : command->run)(&call);
    }
    if (context->budget) dkv_budget_spend(context->budget, call.work - call.spent_work);
    value->work += call.work;
    dkv_call_end(&call);
}

bool dkv_value_is_valid(dkv_type type, dkv_slice bytes) {
    if (type == DKV_TYPE_STRING || bytes.len > DKV_VALUE_MAX) return bytes.len <= DKV_VALUE_MAX;
    return (unsigned)type <= DKV_TYPE_LIST && dkv_items_are_valid(type, bytes);
}

void dkv_value_adopt(dkv_value *value, dkv_value *result) {
    if (result->own.data && result->bytes.data == result->own.data) {
        dkv_buf_free(&value->own);
    } else {
        dkv_buf_free(&result->own);
        result->own = value->own;
    }
    *value = *result;
}

void dkv_value_free(dkv_value *value) {
    dkv_buf_free(&value->own);
    *value = (dkv_value){0};
}

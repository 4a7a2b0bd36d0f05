"""Reads which commands a Redis has run, and tells which of them dkv lacks."""

import re

from dkv._transfer._redis_connection import Connection

_NAMES = """
acl acl|help acl|whoami append auth bitcount bitfield bitfield_ro bitop bitpos blmove blmpop blpop
brpop brpoplpush bzmpop bzpopmax bzpopmin client client|caching client|getname client|getredir
client|help client|id client|info client|kill client|list
client|no-evict client|no-touch client|reply client|setinfo client|setname
client|tracking client|trackinginfo client|unblock cluster cluster|help cluster|info cluster|myid
cluster|nodes cluster|shards cluster|slots command command|count command|docs command|getkeys
command|getkeysandflags command|help command|info command|list config config|get config|help
config|set copy dbsize decr decrby del discard dkv.dump dkv.exec dkv.function dkv.levels dkv.load
dkv.map dkv.purge delex delifeq dump echo eval eval_ro module module|help module|list
evalsha evalsha_ro exec exists expire expireat expiretime fcall fcall_ro flushall flushdb function
function|delete function|flush function|help function|kill function|list function|load
function|stats geoadd geodist geohash geopos georadius georadius_ro georadiusbymember
georadiusbymember_ro geosearch geosearchstore get getbit getdel getex getrange getset hdel hello
hexists hexpire hexpireat hexpiretime hget hgetall hgetdel hgetex hincrby hincrbyfloat hkeys hlen
hmget hmset hpersist hpexpire hpexpireat hpexpiretime hpttl hrandfield hscan hset hsetex hsetnx
hstrlen httl hvals incr incrby incrbyfloat info keys latency latency|help latency|latest lcs lindex
linsert llen lmove lmpop lpop lpos lpush lpushx lrange lrem lset ltrim memory memory|help
memory|usage mget monitor move mset msetnx multi object object|encoding object|freq object|help
persist pexpire pexpireat pexpiretime pfadd pfcount pfmerge ping psetex psubscribe pttl publish
pubsub pubsub|channels pubsub|help pubsub|numpat pubsub|numsub pubsub|shardchannels
pubsub|shardnumsub punsubscribe quit randomkey readonly readwrite rename renamenx reset restore
role rpop
rpoplpush rpush rpushx sadd scan scard script script|exists script|flush script|help script|kill
script|load sdiff sdiffstore select sentinel sentinel|get-master-addr-by-name sentinel|help
sentinel|master sentinel|masters sentinel|myid sentinel|replicas sentinel|sentinels sentinel|slaves
set setbit setex setnx setrange sinter sintercard sinterstore sismember slowlog slowlog|get
slowlog|help slowlog|len slowlog|reset smembers smismember smove sort sort_ro spop spublish
srandmember srem sscan ssubscribe strlen subscribe substr sunion sunionstore sunsubscribe time touch
ttl type unlink unsubscribe unwatch wait waitaof watch xack xadd xautoclaim xclaim xdel xgroup
xgroup|create xgroup|createconsumer xgroup|delconsumer xgroup|destroy xgroup|help xgroup|setid xinfo
xinfo|consumers xinfo|groups xinfo|help xinfo|stream xinfo|unread xlen xpending xrange xread
xreadgroup xrevrange xsetid xtrim zadd zcard zcount zdiff zdiffstore zincrby zinter zintercard
zinterstore zlexcount zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore
zrangestore zrank zrem zremrangebylex zremrangebyrank zremrangebyscore zrevrange zrevrangebylex
zrevrangebyscore zrevrank zscan zscore zunion zunionstore
"""

SUPPORTED = frozenset(_NAMES.split())
"""A node's answer to COMMAND LIST, which dkv's own protocol cannot ask. A test compares the two."""

_NOT_FROM_APPLICATIONS = frozenset(("psync", "replconf", "replicaof", "slaveof", "sync"))
"""Those of replication."""

_CALLS = re.compile(rb"^cmdstat_([!-9;-~]+):calls=(\d+)(?:.*failed_calls=(\d+))?", re.MULTILINE)


def read_calls(server: Connection) -> dict[str, int]:
    """How often each command has succeeded, by names such as "get" and "xgroup|create".

    Empty if the server does not tell. Redis 6 counts subcommands under their command.
    """
    found = _CALLS.findall(server.one("INFO", "commandstats"))
    return {name.decode().lower(): int(count) - int(failed or 0) for name, count, failed in found}


def is_missing(name: str) -> bool:
    """Whether dkv lacks this command, and an application may have sent it."""
    return name not in SUPPORTED and name not in _NOT_FROM_APPLICATIONS

"""Random commands for one key or a few, whose answers depend neither on chance nor on the moment.

In a template, `a|b` is one of the two, and `a,b` are two words. A term that ends in `?` is
optional, one with `*` occurs up to three times, and one with `+` at least once. Words in small
letters are drawn from WORDS. Commands are sometimes damaged, unless their template begins with `!`.
`any` is one of three keys, and `counted` is a number followed by so many of them.
`stars` is a pattern for SORT, and `named` a key that it may name.
`crowd` is up to 1,500 elements. The points and lengths of an episode have one region and scale.
"""

import random

MOST, LEAST = 2**63 - 1, -(2**63)
TOP = 2**64 - 1  # in the id of an entry
NO_INTEGERS = ["", " 1", "1 ", "+1", "01", "-0", "1.0", "1e3", "0x10", "x", MOST + 1, LEAST - 1]
REALS = ["inf", "-inf", "nan", "1e3", "1e300", "1e-310", "1e5000", "0x1p3", "-0", ".1", "1.", "x"]
NO_TIMES = [0, -1, LEAST, "x", "1.5", ""]

# The usual words, and the odd ones.
WORDS = {
    "value": (
        ["v", "word", 0, 1, -1, 10],
        ["\0", "a\r\nb", "\xff" * 20, "v" * 300, MOST, "1.5", ""],
    ),
    "member": (["f", "g", "h", "gh", 1, 10, 2], ["", "\xff\0", "01", "-1.5", "m" * 100]),
    "integer": ([0, 1, -1, 2, 7, 200, -200], [MOST, LEAST, LEAST + 1, *NO_INTEGERS]),
    "index": ([0, 1, 2, 3, -1, -2, -3], [100, -100, 9, MOST, LEAST, "x", "", "1.5"]),
    "offset": ([0, 1, 2, 7, 8, 30], [100, 1000, 2**32, MOST, -1, "x", "", "#1", "#5", "#-1"]),
    # For LSET in a small list, Redis 7.4 cuts the index to 32 bits.
    "spot": ([0, 1, 2, 3, -1, -2, -3], [100, -100, 9, 2**31 - 1, -(2**31), "x", "", "1.5"]),
    "rank": ([1, 2, -1, -2], [0, 100, MOST, -MOST, "x"]),
    "field": ([0, 1, -1, 7, 200, -200], [MOST, -(2**62), "x"]),
    "bit": ([0, 1], [2, -1, "x"]),
    "width": (
        ["u1", "u4", "i4", "u8", "i8", "i13"],
        ["i64", "u63", "u64", "i0", "i1", "U8", "x", ""],
    ),
    "real": ([0, 1, 2, -1, "1.5", "-0.25", "0.1"], [*REALS, "", " 1", "1 ", MOST]),
    "score": ([0, 1, 2, -1, "1.5", "-0.25", "0.1"], [*REALS[:4], "1e999", "1e-999", "-0", "x", ""]),
    "bound": (
        ["-inf", "+inf", 0, 1, "(1", 2, "(0"],
        ["(", "x", "nan", "(inf", "", " 1", "[1", "1e999"],
    ),
    "name": (["-", "+", "[f", "(f", "[h", "(h", "[1"], ["(", "[", "f", "", "+f", "[\xff"]),
    "pattern": (["*", "f", "[gh]*", "?", "1*"], ["", "\\f", "[^f]", "*h"]),
    "cursor": ([0], [0, "x", " 0", 2**64]),
    "all": ([0, 1000], ["x", "", LEAST]),
    "one": ([1], [0, -1, "x", 99]),
    "database": ([0, 1], [16, -1, "x", 2**31]),
    "timeout": ([0, 1, "0.01"], [-1, "x", "", "1e300", "-0.0001", "inf", 9223372036854775]),
    "id": (
        [1, 2, 3, 4, 5, 6, 8, "2-1", "3-0", 0],
        ["-", "+", "$", ">", "", "x", "1-", "-1", "1-2-3", "02", "+3", " 4", "2-*", f"{TOP}-{TOP}"],
    ),
    "start": (["-", "-", 0, 2, "(2", "2-1"], ["+", "(-", "(", "x", f"({TOP}-{TOP}", "3-*"]),
    "stop": (["+", "+", 9, 4, "(4", "2-0"], ["-", "(+", "(0-0", "(0", "x", TOP + 1]),
    "group": (["g", "g", "g", "gg"], ["", "\xff", "g\xff\xff", "n" * 100]),
    "consumer": (["a", "b", "ab"], ["", "\xff\xff", "c" * 100]),
    "idle": ([0, 0, 0, 1_000_000], [-1, "x", MOST]),
    "ago": ([0, 5_000_000], [-1, "x", MOST]),
    "place": (list("abcdefghijkl"), ["", "\xff\0", "STORE", "m" * 100]),
    "weight": ([0, 1, 2, -1, "1.5", "-0.25"], ["inf", "nan", "", " 1", "1 ", "x", "0x10"]),
    "digit": ([1, 2, 3, 4], ["", "x", "1->"]),
    "unit": (["km", "km", "KM", "mi"], ["m", "ft", "x", ""]),
    "text": (["ohmytext", "mynewtext", "abcabc", "cbacba"], ["", "\xff" * 20, 10]),
}
ENDS = "EX,seconds|PX,ms|EXAT,at|PXAT,atms"
SCAN = "key cursor COUNT,1000 MATCH,pattern|MATCH,pattern|COUNT,all*"
FIELDS = "FIELDS 1,member|3,member,member,member|one,member"
PAGE = "WITHSCORES|LIMIT,index,index*"
# How many entries a trim with ~ removes depends on the encoding, unless it is none or all.
TRIM = "MAXLEN,index|MAXLEN,=,7|MINID,id|MAXLEN,~,1000|MINID,~,0,LIMIT,index|MAXLEN,5,LIMIT,index"
READ = "XREADGROUP GROUP group consumer COUNT,index|COUNT,2|NOACK?"
AREA = "BYRADIUS,length,unit|BYBOX,length,length,unit"
MIDDLE = "FROMMEMBER,place|FROMLONLAT,longitude,latitude"
ORDER = "ASC|DESC|COUNT,index|COUNT,2|COUNT,3,ANY"
DETAILS = f"WITHDIST|WITHHASH|WITHCOORD|{ORDER}"
GETS = "GET,stars|GET,stars|GET,#"
STARS = ["*", "*", "*->F", "*->F", "*->G", "*->", "*->F->G", "**", "->F*", "1", "*\0->F"]
ODD_NUMBERS = {
    "longitude": [180, -180, 0, "180.1", "-inf", "nan", "x"],
    "latitude": ["85.05112878", "-85.05112878", 0, 86, "1e30", ""],
    "length": [0, "1e-9", 30000, "1e300", "inf", -1, "x"],
}

FAMILIES = {
    "strings": [
        "SET|SETNX|GETSET|APPEND key value",
        f"SET key value NX|XX|GET|KEEPTTL|{ENDS}*",
        "GET|STRLEN|GETDEL key",
        "GETRANGE|SUBSTR key index index",
        "SETRANGE key offset value",
        "!MSET|MSETNX key,value",
        "!MGET|EXISTS|TOUCH key+",
    ],
    "counters": [
        "SET key integer|real",
        "INCR|DECR|GET key",
        "INCRBY|DECRBY key integer",
        "INCRBYFLOAT key real",
    ],
    "ends": [
        f"SET key value KEEPTTL|{ENDS}?",
        "!SETEX,key,seconds|PSETEX,key,ms value",
        "EXPIRE,key,seconds|PEXPIRE,key,ms|EXPIREAT,key,at|PEXPIREAT,key,atms NX|XX|GT|LT*",
        f"!EXPIRE|PEXPIRE|EXPIREAT key {MOST}|{LEAST}",
        "TTL|PTTL|EXPIRETIME|PEXPIRETIME|PERSIST key",
        f"GETEX key PERSIST|KEEPTTL|{ENDS}*",
        "APPEND|INCRBY key 1",
    ],
    "bits": [
        "SET key value",
        "SETBIT key offset bit",
        "GETBIT key offset",
        "BITCOUNT key index,index? BIT|BYTE?",
        "BITPOS key bit index? index? BIT|BYTE?",
        "BITFIELD key OVERFLOW,SAT|OVERFLOW,FAIL|OVERFLOW,WRAP? "
        "GET,width,offset|SET,width,offset,field|INCRBY,width,offset,integer+",
        "BITFIELD_RO key GET,width,offset|GET,width,offset|SET,width,offset,1*",
    ],
    "hashes": [
        "HSET|HMSET key member,value+",
        "HSETNX key member value",
        "HGET|HEXISTS|HSTRLEN key member",
        "HMGET|HDEL key member+",
        "HGETALL|HKEYS|HVALS|HLEN key",
        "HINCRBY key member integer",
        "HINCRBYFLOAT key member real",
        "!HRANDFIELD key all WITHVALUES|WITHVALUES|X?",
        f"HSCAN {SCAN}",
        f"HSCAN {SCAN} NOVALUES",
        "!HSET key member,value+ member,value+",
        f"HEXPIRE,key,seconds|HEXPIREAT,key,at NX|XX|GT|LT? {FIELDS}",
        f"HPEXPIRE,key,ms|HPEXPIREAT,key,atms NX|XX|GT|LT? {FIELDS}",
        f"!HEXPIRE|HPEXPIREAT key {MOST}|{2**46}|{2**46 - 1} {FIELDS}",
        f"HTTL|HPTTL|HEXPIRETIME|HPEXPIRETIME key {FIELDS}",
        f"HPERSIST key {FIELDS}",
    ],
    "sets": [
        "SADD key member+ member*",
        "SADD|SREM|SMISMEMBER key member+",
        "SISMEMBER key member",
        "SMEMBERS|SCARD key",
        "!SPOP|SRANDMEMBER key all X?",
        "!SINTER|SUNION|SDIFF key+",
        "!SINTERSTORE|SUNIONSTORE|SDIFFSTORE key key+",
        "!SINTERCARD one key LIMIT,index?",
        "!SMOVE key key member",
        "!ZUNION|ZINTER 1 key WEIGHTS,score? WITHSCORES?",
        "SORT key ALPHA|DESC|LIMIT,index,index*",
        f"SSCAN {SCAN}",
    ],
    "sorted sets": [
        "ZADD key score,member+ score,member*",
        "ZADD key NX|XX|GT|LT|CH|INCR* score,member score,member?",
        "ZINCRBY key score member",
        "ZSCORE key member",
        "ZRANK|ZREVRANK key member WITHSCORE?",
        "ZREM|ZMSCORE key member+",
        "ZPOPMIN|ZPOPMAX|ZCARD key index?",
        "!ZMPOP one key MIN|MAX|X COUNT,index?",
        "!ZRANDMEMBER key all WITHSCORES|WITHSCORES|X?",
        "ZRANGE|ZREVRANGE key index index WITHSCORES|WITHSCORES|REV|LIMIT,index,index*",
        f"ZRANGEBYSCORE|ZREVRANGEBYSCORE key bound bound {PAGE}",
        f"ZRANGE key bound bound BYSCORE REV? {PAGE}",
        "ZCOUNT|ZREMRANGEBYSCORE key bound bound",
        "ZREMRANGEBYRANK key index index",
        "!ZRANGESTORE key key index,index|bound,bound,BYSCORE REV|LIMIT,index,index?",
        "!ZUNION|ZINTER|ZDIFF one key WEIGHTS,score|AGGREGATE,MIN|AGGREGATE,X|WITHSCORES*",
        "!ZUNIONSTORE|ZINTERSTORE|ZDIFFSTORE key 1 key WEIGHTS,score|WITHSCORES?",
        "!ZINTERCARD one key LIMIT,index?",
        "SORT key BY,NOSORT|ALPHA|DESC|LIMIT,index,index*",
        f"ZSCAN {SCAN}",
    ],
    "names": [
        "!ZADD key 0,member+ 0,member*",
        "ZRANGEBYLEX|ZREVRANGEBYLEX key name name LIMIT,index,index?",
        f"ZRANGE key name name BYLEX REV? {PAGE}",
        "ZLEXCOUNT|ZREMRANGEBYLEX key name name",
    ],
    "lists": [
        "LPUSH|RPUSH key member+ member*",
        "LPUSH|RPUSH|LPUSHX|RPUSHX key member+",
        "LPOP|RPOP|LLEN key index?",
        "!LMPOP one key LEFT|RIGHT|X COUNT,index*",
        "LRANGE|LRANGE|LTRIM key index index",
        "LINDEX key index",
        "LREM key index member",
        "LSET key spot member",
        "LINSERT key BEFORE|AFTER member member",
        "LPOS key member RANK,rank|COUNT,index|MAXLEN,index*",
        "!RPOPLPUSH key key",
        "!LMOVE key key LEFT|RIGHT LEFT|RIGHT|X",
        "!SORT|SORT_RO key ALPHA? BY,NOSORT|DESC|ASC|LIMIT,index,index|GET,#|GET,X|STORE,key*",
    ],
    "streams": [
        *["XADD key next member,value+"] * 4,
        f"XADD key NOMKSTREAM|{TRIM}* next|next|id member,value",
        f"XTRIM key {TRIM}|MAXLEN,~,0|LIMIT,0 LIMIT,0|MINID,1|NOMKSTREAM?",
        "XDEL key id+",
        "XLEN key",
        "XRANGE key start stop COUNT,index*",
        "XREVRANGE key stop start COUNT,index?",
        "!XREAD COUNT,index|COUNT,2|NOACK|GROUP,g,a? STREAMS key,id|key,id|key,key,id,id|key,id,id",
        "!XREAD COUNT,index? STREAMS key,+|key,key,+,id",
        "XSETID key id|later ENTRIESADDED,index|ENTRIESADDED,50|MAXDELETEDID,id*",
        "!XINFO STREAM key FULL|FULL,COUNT,index|FULL,X|COUNT,1?",
    ],
    "groups": [
        *["!XADD key next member,value"] * 4,
        "!XDEL,key,id|XTRIM,key,MINID,id|XSETID,key,later",
        "!XGROUP CREATE key group id|$ MKSTREAM|ENTRIESREAD,index|ENTRIESREAD,1|X*",
        "!XGROUP SETID key group id|$ ENTRIESREAD,index|ENTRIESREAD,1|MKSTREAM*",
        "!XGROUP CREATECONSUMER|DELCONSUMER|DELCONSUMER|DESTROY|X key group consumer|consumer,X?",
        *[f"!{READ} STREAMS key >"] * 3,
        f"!{READ} STREAMS key,id|key,0|key,key,>,id|key,key,>,>|key,>,>",
        "XACK key group id+",
        "XPENDING key group",
        "XPENDING key group IDLE,idle? start stop index|9 consumer?",
        "XCLAIM key group consumer idle id+ "
        "FORCE|FORCE|JUSTID|IDLE,ago|TIME,ago|RETRYCOUNT,index|LASTID,id*",
        "XAUTOCLAIM key group consumer idle start COUNT,index|JUSTID*",
        "!XINFO GROUPS,key|GROUPS,key|CONSUMERS,key,group|CONSUMERS,key|X,key",
        "!XINFO STREAM key FULL COUNT,index?",
    ],
    "hyperloglogs": [
        "PFADD key member|element*",
        "PFADD key crowd",
        "!PFCOUNT|PFCOUNT|PFMERGE key+",
        "!GET,key|PFCOUNT,key",
    ],
    "places": [
        "GEOADD key NX|XX|CH|CH|GT* longitude,latitude,place+",
        # Small scores are one point, and with COUNT, Redis has no order for equal distances.
        "!ZADD,key,score,a|ZREM,key,place",
        "GEOPOS|GEOHASH key place*",
        "GEODIST key place place unit?",
        f"GEOSEARCH key {MIDDLE} {AREA} {DETAILS}*",
        f"GEOSEARCH key {AREA} {DETAILS}* {MIDDLE}",
        f"GEOSEARCH key {MIDDLE}|{AREA}|{MIDDLE}|{AREA}|ANY|STOREDIST|STORE,key+ {AREA}?",
        f"GEORADIUS|GEORADIUS_RO key longitude latitude length unit {DETAILS}*",
        f"GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO key place length unit {DETAILS}*",
    ],
}
# Redis 7.4 lacks these, so tests/redis/test_field_ttls.py compares them with later servers.
FIELD_ENDS = "PXAT,9000000000700|EXAT,8000000000|PXAT,1000"
LATER_FIELDS = [
    *[f"!HSETEX key FNX|FXX? KEEPTTL|{FIELD_ENDS}? FIELDS 1,F,digit|2,G,1,H,digit"] * 3,
    f"!HGETEX key PERSIST|{FIELD_ENDS}? FIELDS 1,F|2,G,H|2,F",
    "!HGETDEL key FIELDS 1,F|3,G,H,G|0,F",
    "!HSETEX key FNX,FXX|KEEPTTL,EX,1|EX,-1|EX,x|PERSIST FIELDS 1 F 1",
    "!HPEXPIRETIME key FIELDS 3 F G H",
    "!HGETALL|HGETALL|TTL|DEL key",
]
# The episodes of these families begin with more than one command could build.
BEGINNINGS = {
    "places": ["!GEOADD key longitude,latitude,place+"] * 8,
    "streams": ["!XADD key next member,value"] * 4,
    "groups": [
        *["!XADD key next member,value"] * 6,
        "!XGROUP CREATE key g 0|0|2 MKSTREAM",
        "!XREADGROUP GROUP g consumer COUNT 3 STREAMS key >",
    ],
}
SEVERAL = {
    "hashes": [
        *["!HSET any bit value", "!HEXPIRE any seconds FIELDS 1,bit|2,0,1"] * 2,
        "!HTTL|HTTL|HPERSIST any FIELDS 2 0 1",
        "!RENAME,any,any|COPY,any,any,REPLACE",
        "!PERSIST,any|TTL,any|HDEL,any,bit|SET,any,1,KEEPTTL",
    ],
    "keys": [
        f"!SET any value {ENDS}?",
        "!HSET,any,member,value|RPUSH,any,member",
        "!RENAME|RENAMENX any any",
        "!COPY any any REPLACE|DB,database|DB,database|X*",
        "!MOVE any database",
        "!SELECT database",
        "!MSET|MSETNX any,value+",
        "!MSETNX any value any",
        "!MGET|EXISTS|TOUCH|DEL|UNLINK any+",
    ],
    "strings": [
        "!SET any text",
        "!MSET any,text+",
        "!BITOP AND|OR|XOR|NOT|X any any+",
        "!LCS any any LEN|IDX|IDX|WITHMATCHLEN|MINMATCHLEN,index|X*",
    ],
    "sets": [
        "!SADD any member+ member*",
        "!SADD any member+ member*",
        "!SMOVE any any member",
        "!SINTER|SUNION|SDIFF any+",
        "!SINTERSTORE|SUNIONSTORE|SDIFFSTORE any any+",
        "!SINTERCARD counted LIMIT,index?",
    ],
    "sorted sets": [
        "!ZADD any score,member+ score,member*",
        "!ZADD,any,score,member,score,member|SADD,any,member,member",
        "!ZUNION|ZINTER|ZDIFF counted AGGREGATE,MIN|AGGREGATE,MAX|AGGREGATE,SUM? WITHSCORES?",
        "!ZUNION|ZINTER 3 any any any WEIGHTS,score,score,score|WEIGHTS,score WITHSCORES",
        "!ZUNIONSTORE|ZINTERSTORE|ZDIFFSTORE any counted",
        "!ZUNIONSTORE|ZINTERSTORE any 2 any any WEIGHTS,score,score AGGREGATE,MIN|AGGREGATE,MAX?",
        "!ZINTERCARD counted LIMIT,index?",
        "!ZRANGESTORE any any index,index|bound,bound,BYSCORE REV|LIMIT,index,index?",
        "!ZMPOP counted MIN|MAX|X COUNT,index?",
        "!BZMPOP timeout counted MIN|MAX|X COUNT,index?",
        "!BZPOPMIN|BZPOPMAX any+ timeout",
    ],
    "lists": [
        "!LPUSH|RPUSH any member+ member*",
        "!LPUSH|RPUSH any member+ member*",
        "!RPOPLPUSH any any",
        "!LMOVE any any LEFT|RIGHT LEFT|RIGHT|X",
        "!LMPOP counted LEFT|RIGHT|X COUNT,index?",
        "!SORT any ALPHA DESC|LIMIT,index,index? STORE,any+",
        "!BLPOP|BRPOP any+ timeout",
        "!BRPOPLPUSH any any timeout",
        "!BLMOVE any any LEFT|RIGHT LEFT|RIGHT|X timeout",
        "!BLMPOP timeout counted LEFT|RIGHT|X COUNT,index?",
    ],
    "patterns": [
        *["!RPUSH any digit+ digit+"] * 2,
        "!ZADD any bit,digit+",
        *["!MSET named,weight+", "!SET named value", "!HSET named F,weight|G,value+"],
        "!DEL,named|RPUSH,named,1",
        # Without ALPHA, for which Redis has no order between equal weights.
        *[f"!SORT|SORT|SORT_RO any BY,stars|BY,stars|BY,NOSORT|DESC|LIMIT,index,index|{GETS}+"] * 4,
        f"!SORT any BY,stars? {GETS}+ STORE,any|STORE,named",
    ],
    "streams": [
        *["!XADD any next member,value"] * 3,
        *["!XGROUP CREATE any g 0 MKSTREAM"] * 2,
        "!XREAD COUNT,2? STREAMS any,any,id,id|any,any,any,0,$,id",
        "!XREADGROUP GROUP g consumer COUNT,1? STREAMS any any >|0 >",
        "!XACK any g id+",
        "!RENAME,any,any|COPY,any,any,REPLACE",
        "!XINFO STREAM any FULL",
    ],
    "hyperloglogs": [
        "!PFADD any crowd|element|member",
        "!PFCOUNT|PFMERGE any+",
        "!GET,any|COPY,any,any,REPLACE",
    ],
    "places": [
        *["!GEOADD any longitude,latitude,place+ longitude,latitude,place+"] * 3,
        f"!GEOSEARCHSTORE any any {MIDDLE} {AREA} {ORDER}|{ORDER}|WITHDIST?",
        f"!GEOSEARCHSTORE any any FROMLONLAT longitude latitude {AREA} STOREDIST {ORDER}?",
        f"!GEORADIUS any longitude latitude length unit STORE,any|STOREDIST,any+ {DETAILS}?",
        f"!GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO any place length unit {ORDER}? STORE any",
        "!GEOPOS,any,place|ZRANGE,any,0,-1,WITHSCORES",
    ],
}
BLOCKING = ("BL", "BR", "BZ")
OF_ANY_KEY = ["!EXPIRE any seconds", "!DEL|TTL any", "!SET,any,1|SADD,any,f|RPUSH,any,f"]
SCRIPT = "return redis.pcall(unpack(ARGV))"
NOT_IN_SCRIPTS = ("SELECT",)
ANY_TYPE = ["TYPE|TTL|GET key", "EXPIRE key seconds", "EXPIRE key seconds", "!DEL|UNLINK key"]
FIRST = "!SET,key,1|HSET,key,f,1|SADD,key,f|ZADD,key,0,f|RPUSH,key,f"
LAST = ["TTL", "GET", "HGETALL", "SMEMBERS", "LRANGE 0 -1", "ZRANGE 0 -1 WITHSCORES"]
LAST += ["XRANGE - +", "XPENDING g"]
# With tiny limits, the first ones fail for most values, and the others would then lose them.
AT_LIMITS = [
    "!SETRANGE any 200 value",
    "!HGETALL,any|SMEMBERS,any|LRANGE,any,0,-1|XRANGE,any,-,+|ZRANGE,any,0,-1,WITHSCORES",
    "!DEL any any?",
]


class Episode:
    def __init__(self, rng: random.Random, key: str, avoids=lambda words: False):
        self.avoids = avoids  # only in `group`
        self.rng, self.key = rng, key
        self.keys = [key, key + "/2", key + "/3"]
        self.hours = rng.sample(range(1, 2000), 200)
        self.last_ms = 0  # of the ids that `next` has given
        self.region = random.Random(key).choice([(13, 38), (-179, -70), (0, 0), (90, 82)])
        self.degrees = random.Random(key + "/").choice([0.01, 0.5, 3, 20, 90])

    def time(self, word):
        """No two ends are close, so that GT and LT do not depend on the moment."""
        if self.rng.random() < 0.15:
            return self.rng.choice(NO_TIMES + [1000] * word.startswith("at"))
        seconds = 3600 * self.hours.pop() + 8_000_000_000 * word.startswith("at")
        return seconds * 1000 + 700 if word.endswith("ms") else seconds

    def number(self, word):
        if self.rng.random() < 0.04:
            return self.rng.choice(ODD_NUMBERS[word])
        if word == "length":
            return self.degrees * self.rng.uniform(0, 15) ** 2
        most = 180 if word == "longitude" else 85
        degrees = self.region[word == "latitude"] + self.rng.uniform(-1, 1) * self.degrees
        return (degrees + most) % (2 * most) - most

    def word(self, word):
        if word in ODD_NUMBERS:
            return self.number(word)
        if word == "element":
            return self.rng.randbytes(self.rng.randrange(20)).decode("latin1")
        if word in WORDS:
            return self.rng.choice(WORDS[word][self.rng.random() < 0.15])
        if word in ("seconds", "ms", "at", "atms"):
            return self.time(word)
        if word in ("next", "later"):
            self.last_ms += self.rng.random() < 0.8
            return f"{self.last_ms}-{'*' if word == 'next' else 5}"
        if word == "key":
            return self.key
        if word == "named":
            return f"{self.key}:{self.word('digit')}"
        if word == "stars":
            return f"{self.key}:{self.rng.choice(STARS)}"
        if word == "any":
            return self.rng.choice(self.keys)
        return word.lower() if self.rng.random() < 0.2 else word

    def command(self, template):
        words = []
        if "counted" in template:
            n = self.rng.randint(1, 3)
            count = n if self.rng.random() < 0.9 else self.rng.choice([0, -1, "x", 99])
            template = template.replace("counted", f"{count}" + ",any" * n)
        if "crowd" in template:
            n = self.rng.choice([10, 100, 500, 1500])
            template = template.replace("crowd", ",".join(["element"] * n))
        for term in template.lstrip("!").split():
            counts = {"?": [0, 1], "*": [0, 0, 1, 1, 2, 3], "+": [1, 2, 3]}.get(term[-1], [1])
            for _ in range(self.rng.choice(counts)):
                words += map(self.word, self.rng.choice(term.rstrip("?*+").split("|")).split(","))
        if template[0] != "!" and self.rng.random() < 0.1:
            at = self.rng.randint(2, len(words))
            words[at : at + self.rng.randint(0, 1)] = self.rng.choice([[], ["x"]])
        return [str(word) for word in words]

    def commands(self, family, n):
        """Some episodes begin with a key of another type. All end by reading the whole value."""
        templates = [FIRST] * (self.rng.random() < 0.2) + BEGINNINGS.get(family, [])
        for _ in range(n):
            templates.append(
                self.rng.choice(ANY_TYPE if self.rng.random() < 0.1 else FAMILIES[family])
            )
        commands = []
        for words in map(self.command, templates):
            # Redis's SORT fails if an earlier command has left ERANGE in errno. A scan clears it.
            commands += [["ZSCAN", self.key, "00", "COUNT", "1000"]] * words[0].upper().startswith(
                "SORT"
            ) + [words]
        reads = [[name, self.key, *rest] for name, *rest in map(str.split, LAST)]
        reads += [["XINFO", "STREAM", self.key, "FULL", "COUNT", "0"]] * (family in BEGINNINGS)
        return [*commands, *reads, ["DEL", self.key]]

    def on_several(self, family):
        templates = OF_ANY_KEY if self.rng.random() < 0.15 else SEVERAL[family]
        words = self.command(self.rng.choice(templates))
        if self.rng.random() < 0.9 or words[0].upper().startswith(NOT_IN_SCRIPTS):
            return words
        declared = self.rng.sample(self.keys, self.rng.randint(0, 2))
        return ["EVAL", SCRIPT, str(len(declared)), *declared, *words]

    def group(self, family, form, *, hits_limits):
        """The commands of one request. None of them blocks."""
        commands = []
        n = 1 if form == "alone" else self.rng.randint(2, 6)
        while len(commands) < n:
            dice = self.rng.random()
            if dice < 0.3 and family in SEVERAL:
                words = self.on_several(family)
            else:
                templates = AT_LIMITS if dice > 0.8 and hits_limits else FAMILIES[family]
                words = self.command("!" + self.rng.choice(templates))
            name = words[0].upper()
            if self.avoids(words[3 + int(words[2]) :] if name == "EVAL" else words):
                continue
            # See `commands` about SORT.
            if not name.startswith((*BLOCKING, "SORT")) and (form, name) != ("script", "EVAL"):
                commands.append(words)
        return commands

    def reads(self):
        """Commands that read all keys whole."""
        reads = [[name, key, *rest] for key in self.keys for name, *rest in map(str.split, LAST)]
        return reads + [["XINFO", "STREAM", key, "FULL", "COUNT", "0"] for key in self.keys]

    def transactions(self, family, n):
        """Commands alone, and between MULTI and EXEC. Those that would block are never alone."""
        commands = []
        while len(commands) < n:
            group = [self.on_several(family) for _ in range(self.rng.choice([1, 1, 1, 2, 4]))]
            is_alone = len(group) == 1 and not group[0][0].upper().startswith(BLOCKING)
            if not is_alone and self.rng.random() < 0.3:
                commands.append(self.command("!WATCH any+"))
                commands += [self.command("!SET any 1")] * (self.rng.random() < 0.3)
            group += [["PING"]] * (self.rng.random() < 0.2 and not is_alone)
            commands += group if is_alone else [["MULTI"], *group, ["EXEC"]]
        reads = [[name, key, *rest] for key in self.keys for name, *rest in map(str.split, LAST)]
        for database in "10":
            commands += [["SELECT", database], *reads, ["DEL", *self.keys]]
        return commands

"""Scripts give the same answers in dkv as in a real Redis 7.4, or in Valkey."""

import contextlib

import pytest
import real_redis
import redis
from redis._parsers import _RESP2Parser

import dkv

pytestmark = [pytest.mark.slow, real_redis.needs_7_4]

# One script in each line; "¶" is a line break.
CONVERSIONS = r"""
return {1, {err='x'}, {ok='y'}, true, false, 2.9, -2.9, 'a\0b', {{}}, nil, 3}
return {function() end, cjson.null, 2^53}
return 1, 2
return {{double=1.5}, {map={a=1}}, {set={a=1}}, {big_number='12\n3'}, {double='1'}}
return {verbatim_string={format='txt', string='hi'}}
return {{err=1}, {ok=1}, setmetatable({}, {__index=function(_, k) return k == 'ok' and 'y' end})}
return {KEYS, ARGV, ...}
local r = {} for i, n in ipairs{1, -7, .1, 1e15, 1e17, 2^53, 1/0, 1/3, 0, -#"", 2^63, 1.5e-7} do ¶
  r[i] = redis.call('echo', n) end return r
return {redis.call('get', 'k'), redis.call('set', 'k', 5), redis.call('incr', 'k')}
return {redis.call('ping'), redis.call('ping', 'a'), #redis.call('time')}
redis.call('zadd', 'k', .1, 'a', 'inf', 'b') return redis.call('zrange', 'k', 0, -1, 'withscores')
redis.setresp(3) redis.call('zadd', 'k', 1.5, 'a') return cjson.encode{¶
  redis.call('zrange', 'k', 0, -1, 'withscores'), redis.call('zscore', 'k', 'b') == nil}
redis.setresp(3) redis.call('hset', 'k', 'a', 1) return cjson.encode(redis.call('hgetall', 'k'))
redis.setresp(3) redis.call('sadd', 'k', 'a') return cjson.encode(redis.call('smembers', 'k'))
redis.setresp(3) return {true, false}
return {redis.call('lpop', 'k', 2), redis.call('hmget', 'k', 'a'), redis.call('type', 'k')}
return {redis.call('wait', 1, 0), redis.call('waitaof', 0, 1, 0), redis.call('blpop', 'k', 0)}
return redis.call('xread', 'block', 0, 'streams', 'k', '$')
redis.call('sadd', 'k', 1) local r = {} for i, type in ipairs{'SET', 'list', 'none', 'x'} do ¶
  r[i] = redis.call('scan', 0, 'match', 'k', 'type', type, 'count', 99) end return r
"""

ERRORS = r"""
x = 1
return x
return +
error('a')
error('a', 0)
error()
error(true)
error({})
return {redis.pcall('wait', 1), redis.pcall('wait', 'x', 0), redis.pcall('wait', 0, -1)}
return {redis.pcall('scan'), redis.pcall('scan', 'x'), redis.pcall('scan', -1)}
return {redis.pcall('scan', 0, 'count', 0), redis.pcall('scan', 0, 'count', 'x')}
return {redis.pcall('scan', 0, 'match'), redis.pcall('scan', 0, 'x', 'y')}
error({err='MY a b'})
local a = nil ¶ return a.b
local function f() return 1 + f() end return f()
redis.call('set', 'k', 'a') ¶ return redis.call('incr', 'k')
redis.call('set', 'k', 'a') return redis.pcall('lpush', 'k', 1)
return redis.call('nope')
return {redis.pcall(), redis.pcall('get'), redis.pcall('get', {}), redis.pcall('multi')}
return {redis.pcall('eval', 'return 1', 0), redis.pcall('ping', 1, 2), redis.pcall('time', 1)}
return {pcall(redis.call, 'nope')}
return {pcall(error, {1})}
return {xpcall(function() redis.call('nope') end, type)}
local r = {} for i, s in ipairs{'x', 'x y', '-x y', '-x', '', 'x \r\ny\r\nz\0a'} do ¶
  r[i] = redis.error_reply(s) end return r
return {redis.error_reply(), redis.status_reply(1), redis.status_reply('a\r\nb'), {err='-x\r\n'}}
return redis.sha1hex()
return {redis.sha1hex(1), redis.sha1hex({}), redis.replicate_commands(), redis.log(0, 'a')}
return {{pcall(redis.log)}, {pcall(redis.log, 'a', 'b')}, {pcall(redis.log, 9, 'b')}}
return {{pcall(redis.setresp)}, {pcall(redis.setresp, 4)}, redis.acl_check_cmd('get', 'k')}
#!lua¶error('a')
#!lua
#!js¶return 1
#!lua flags=no-writes,allow-oom¶return redis.call('set', 'k', 1)
#!lua flags=x¶return 1
#!lua name=x¶return 1
"""

LIBRARIES = r"""
math.randomseed(5) return {math.random(1000000), math.random(5, 99), tostring(math.random())}
return math.random(3, 2)
local began = os.clock() while os.clock() < began + .001 do end return {os.time == nil}
return {tostring(1e15), tostring(.1), 10 / 2 .. '', tonumber('0x10'), tostring(cjson.null)}
return {table.concat({1, 'a', 2.5}, '-'), table.concat({1, 2, 3}, '', 2)}
return {('ab'):rep(5), ('a'):rep(-1), ('%5.2f %q'):format(1, 'a\n')}
return table.concat({1, {}})
return {select('#', unpack({1, 2}, 0, 3)), pcall(unpack, {}, 1, 1e6)}
local t = {3, 1, 2} table.sort(t) table.insert(t, 1, 7) ¶
  table.remove(t, 2) table.remove(t, 0) return t
return {pcall(table.sort, {1, 'a'})}
return {('abc'):gsub('%w', {a=1, b=false})}
return {('abc'):gsub('(%w)()', function(a, b) return (a:gsub('.', '%0%%')) .. b end, 2)}
return {('a.c'):find('.', -2, true), ('abc'):find('', 9)}
return cjson.encode{1, 2.5, 1e15, 1/3, 'a/\0\127\200"\n', {}, {a=cjson.null}, true}
return {cjson.encode{[1]=1, [5]=2}, cjson.encode{[1.5]=1}, pcall(cjson.encode, {[50]=1})}
return {{pcall(cjson.encode, {[true]=1})}, {pcall(cjson.encode, 0/0)}, {pcall(cjson.encode, type)}}
local a = {} a[1] = a return cjson.encode(a)
return cjson.decode(('['):rep(1001))
return {cjson.new().encode_sparse_array(true, 3)}
return cjson.encode_number_precision(15)
local c = cjson.new() c.encode_invalid_numbers('null') return c.encode{1/0}
return cmsgpack.pack(1.5, .1, 1/0, 2^63, {}, {a=1}, {1, 2}, {[2]=1}, nil, true, type, cjson.null)
local r = {} for i = 0, 62 do for d = -1, 1 do r[#r + 1] = cmsgpack.pack(2^i + d, d - 2^i) ¶
  end end return r
local r = {} for i, n in ipairs{15, 16, 31, 32, 255, 256, 65536} do local t = {} ¶
  for k = 1, n do t[k] = 0 end r[i] = redis.sha1hex(cmsgpack.pack(t, ('a'):rep(n))) end return r
local a = {} a[1] = a return cmsgpack.pack(a)
return {{cmsgpack.unpack_one('\1\2\3', 2)}, {cmsgpack.unpack_limit('\1\2\3', 2)}}
return cmsgpack.unpack_one('\1\2\3', 4)
return struct.pack('>bHi3lTc2c0sx!4 bif<d', -1, 2, 3, 4, 5, 'abc', 'de', 'f', 1, 2, 1.5, .1)
return {struct.size('!bd'), struct.size('!bi3'), pcall(struct.size, 's')}
"""

# Each body runs 3,000 times with random input. `mix` joins up to n random choices.
RANDOM = """
local function mix(n, ...)
    local s = ''
    for _ = 1, math.random(0, n) do s = s .. select(math.random(select('#', ...)), ...) end
    return s
end
local function body() %s end
local all = {}
math.randomseed(1)
for i = 1, 3000 do
    local results = {pcall(body)}
    for k, result in pairs(results) do results[k] = tostring(result) end
    all[i] = results
end
return all
"""
PATTERN = r"""
local s = mix(8, 'a', 'a', 'b', '1', ' ', '(', ')', '-', ']', '\0')
local p = mix(6, 'a', 'b', '.', '%a', '%D', '%z', '%', '*', '+', '-', '?', '(', ')', '()', '(.)',
    '(a*)', '[', ']', '[^a]', '[a-c]', '[%s-]', '^', '$', '%1', '%b()', '%baa', '%f[a]', '%f[%z]')
"""
BODIES = {
    "find": PATTERN + "return s:find(p, math.random(-9, 9))",
    "gsub": PATTERN + "return s:gsub(p, mix(2, 'x', '%0', '%1', '%2', '%%'))",
    "gmatch": PATTERN + "local r = '' for a in s:gmatch(p) do r = r .. a .. ',' end return r",
    "cjson": r"""
        local c = cjson.new() c.decode_invalid_numbers(math.random(2) == 1)
        local text = mix(4, '[', ']', '{"a":', '{', '}', ',', ' ', '"', '1', '0', '-', '+', '.5',
            'e', 'x', 'true', 'null', 'nan', 'Inf', '"\\u00e9\\n"', '"\\ud83d', '\\ude00"', '\\')
        return c.encode(c.decode(text))""",
    "cmsgpack": r"""
        local text = string.char(math.random(128, 255)) ..
            mix(9, '\0', '\0', '\1', '\2', '\145', '\161', '\195', '\255')
        local value = cmsgpack.unpack(text)
        return value ~= value or cmsgpack.pack(value)""",
    "struct": r"""
        local format = mix(4, 'b', 'B', 'h', 'i3', 'I', 'l', 'T', 'x', 's', 'c2', 'c0', '>', '!4')
        return struct.unpack(format, mix(20, '\0', '\1', '\2', '\200'), math.random(3))""",
    "bit": """
        local a, b = math.random(-2^29, 2^29) * 20.25, math.random(-40, 40)
        return bit.tobit(a), bit.bnot(a), bit.bswap(a), bit.band(a, b), bit.bor(a, b, 64),
            bit.bxor(a, b), bit.lshift(a, b), bit.rshift(a, b), bit.arshift(a, b), bit.rol(a, b),
            bit.ror(a, b), bit.tohex(a, b)""",
}
SCRIPTS = [
    line.replace("¶", "\n")
    for line in (CONVERSIONS + ERRORS + LIBRARIES).replace("¶\n", "¶").splitlines()
    if line
]


class WholeErrors(_RESP2Parser):
    """Returns errors like other answers, with their codes."""

    @classmethod
    def parse_error(cls, response):
        return ("error", response)


OPTIONS = {"parser_class": WholeErrors, "protocol": 2, "socket_timeout": 60}


@contextlib.contextmanager
def beside(cluster, directory, server):
    """Connections to dkv and to the real server."""
    with real_redis.running(directory, server=server) as theirs:
        ours = int(cluster.plain_address("n1").rpartition(":")[2])
        both = [redis.Connection(host="127.0.0.1", port=port, **OPTIONS) for port in (ours, theirs)]
        try:
            yield both
        finally:
            for connection in both:
                connection.disconnect()


@pytest.fixture(scope="module")
def servers(cluster3, tmp_path_factory):
    with beside(cluster3, tmp_path_factory.mktemp("redis"), real_redis.REDIS_7_4) as both:
        yield both


def ask(connection, *words):
    connection.send_command(*words)
    return connection.read_response()


def answers(servers, *words):
    """The answer of each server, and the value that it has afterwards."""
    for server in servers:
        ask(server, "DEL", "k")
        yield ask(server, *words), ask(server, "TYPE", "k"), ask(server, "GET", "k")


def without_the_name(answer):
    """Only dkv names an unknown command."""
    if isinstance(answer, (tuple, list)):
        return type(answer)(map(without_the_name, answer))
    if isinstance(answer, bytes):
        return answer.replace(b"script: 'nope'", b"script")
    return answer.replace("script: 'nope'", "script") if isinstance(answer, str) else answer


def test_conversions_errors_and_libraries_are_those_of_redis(servers):
    wrong = []
    for source in SCRIPTS:
        ours, theirs = answers(servers, "EVAL", source, 1, "k", "a", "")
        if without_the_name(ours) != theirs:
            wrong.append(f"{source}\n    dkv:   {ours}\n    Redis: {theirs}")
    assert not wrong, "\n".join(wrong)


NAMES = """
local names = {}
for global, value in pairs(_G) do
    names[#names + 1] = global
    for name, member in pairs(value ~= _G and type(value) == 'table' and value or {}) do
        names[#names + 1] = global .. '.' .. name .. ' ' .. type(member)
    end
end
return names
"""
FOR_VALKEY = """#!lua name=limiter
local is_new = server.SERVER_NAME and server.VALKEY_VERSION and server.VALKEY_VERSION_NUM > 0x070200
server.register_function('take', function(keys) return {is_new, server.call('INCR', keys[1])} end)
"""


@real_redis.needs_valkey
def test_scripts_and_functions_for_valkey_work(tmp_path):
    commands = [("FUNCTION", "LOAD", FOR_VALKEY), ("FCALL", "take", 1, "k")]
    commands += [("EVAL", "#!LUA\nreturn server == redis", 0)]
    commands += [
        ("EVAL", source.replace("redis.", "server."), 1, "k")
        for source in SCRIPTS
        if source.split("\n")[0] in CONVERSIONS and "'scan'" not in source
    ]
    with dkv.Cluster(1) as cluster, beside(cluster, tmp_path, real_redis.VALKEY) as both:
        for words in commands:
            ours, theirs = answers(both, *words)
            assert ours == theirs, words
        ours, theirs = (set(ask(server, "EVAL", NAMES, 0)) for server in both)
    private = (b"__", b"cmsgpack._COPYRIGHT", b"cmsgpack._DESCRIPTION")
    missing = {name for name in theirs - ours if not name.startswith(private)}
    assert missing == {b"load", b"loadstring", b"string.dump function"}


@pytest.mark.parametrize(
    "words",
    [
        ("EVAL", "return 1", "x"),
        ("EVAL", "return 1", -1),
        ("EVAL", "return 1", 2, "k"),
        ("EVAL", "return {#KEYS, ARGV}", 0, "a"),
        ("EVAL", b"\x1bLuaQ", 0),
        ("EVAL_RO", "return redis.call('set', 'k', 1)", 1, "k"),
        ("EVAL_RO", "#!lua\nreturn 1", 1, "k"),
        ("SCRIPT", "LOAD", "return +"),
        ("SCRIPT", "LOAD", "return 1"),
    ],
)
def test_commands_answer_as_in_redis(servers, words):
    ours, theirs = answers(servers, *words)
    assert ours == theirs


@pytest.mark.parametrize("name", BODIES)
def test_libraries_treat_random_input_as_in_redis(servers, name):
    (ours, *_), (theirs, *_) = answers(servers, "EVAL", RANDOM % BODIES[name], 1, "k")
    assert sum(results[0] == b"true" for results in theirs) > 100
    assert ours == theirs


@pytest.mark.parametrize("keys", [["k"], ["k", "other"]], ids=["command", "transaction"])
@pytest.mark.parametrize(
    ("level", "ms"),
    [(3, "1,000"), pytest.param(4, "10,000", marks=[pytest.mark.long, pytest.mark.alone])],
)
def test_a_node_stops_a_script_with_few_but_slow_steps(keys, level, ms, lower_to_level_3):
    """Each comparison reads 4 MB, so the limit on steps would end this script after hours.

    On a busy machine, its second lasts so long that other nodes would take this one for dead. So it
    has none. tests/c/test_stopped_scripts.c has three nodes."""
    source = r"redis.call('set', 'k', 1) local s = ('a\0'):rep(2e6) while s <= s do end"
    with dkv.Cluster(1) as cluster:
        if level == 3:
            lower_to_level_3(cluster)
        host, _, port = cluster.plain_address("n1").rpartition(":")
        server = redis.Connection(host=host, port=int(port), **OPTIONS | {"socket_timeout": 150})
        try:
            (((_, error), kind, _),) = answers([server], "EVAL", source, len(keys), *keys)
        finally:
            server.disconnect()
    assert error.startswith(f"ERR the script exceeds the limit of {ms} ms of CPU time")
    assert kind == b"none"

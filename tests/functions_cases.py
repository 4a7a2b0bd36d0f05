"""Libraries and commands that dkv must answer like Redis 7.0."""

SHOP = """#!lua name=shop
local function add(keys, args) return redis.call('incrby', keys[1], args[1]) end
redis.register_function('add', add)
redis.register_function('move', function(keys, args)
  redis.call('decrby', keys[1], args[1])
  return redis.call('incrby', keys[2], args[1])
end)
redis.register_function{function_name='peek', flags={'allow-stale', 'no-writes'},
  description='reads a key', callback=function(keys) return redis.call('get', keys[1]) end}
redis.register_function{function_name='cheat', flags={'no-writes'}, callback=add}
redis.register_function('echo', function(keys, args) return {keys, args, cjson.encode(args)} end)
redis.register_function('stray', function(_, args) return redis.call(unpack(args)) end)
redis.register_function('fail', function() error('boom') end)
redis.register_function('global', function(_, args) return type(_G[args[1]]) end)
redis.register_function('field', function(_, args) return type(redis[args[1]]) end)
local register = redis.register_function
redis.register_function('late', function() register('x', add) end)
"""

_F = "function() end"
_REGISTRATIONS = [
    *("()", "('f')", f"('f', {_F}, 1)", f"({{}}, {_F})", "('f', 'g')", f"('f-g', {_F})"),
    *(f"('', {_F})", f"('f\\0', {_F})", f"('ADD', {_F})", "{}", "{1}", "{[true]=1}"),
    *("{function_name='f'}", "{function_name={}}", "{callback=1}", "{description={}}"),
    *("{flags=1}", "{flags={'fast'}}", "{flags={{}}}", "{other=1}"),
    f"('f', {_F}) redis.register_function('f', {_F})",
]
_BODIES = [
    *(f"redis.register_function{words}" for words in _REGISTRATIONS),
    *("", "return +", "error('x')", "redis.call('ping')", "x = 1", "math.random()", "type(1)"),
    *("redis.setresp(3)", "redis.log(redis.LOG_DEBUG, redis.REDIS_VERSION)", "redis.x = 1"),
]
_HEADS = ["", "#!lua", "#!js name=a", "#!lua name=a name=b", "#!lua name=a x=1", "#!lua name=a-b"]
_HEADS += ["#!lua name=", "#!lua name=shop", "#! name=a"]

MISTAKES = [
    *(f"#!lua name=other\n{body}" for body in _BODIES),
    *(f"{head}\nredis.register_function('f', {_F})" for head in _HEADS),
    "#!lua name=a",
]

COMMANDS = """
fcall add 1 a 5; fcall ADD 1 a 2; fcall move 2 a b 3; fcall peek 1 a; fcall_ro peek 1 b;
fcall_ro add 1 a 1; fcall cheat 1 a 1; fcall add 1 a x; fcall echo 0; fcall echo 2 a b c d;
fcall stray 0 set c 1; fcall stray 1 a get c; fcall stray 0 fcall echo 0; fcall fail 0;
fcall stray 0 function list; fcall late 0; fcall global 0 KEYS; fcall global 0 string;
fcall field 0 register_function; fcall field 0 replicate_commands; fcall field 0 sha1hex;
fcall none 0; fcall none x; fcall add x; fcall add -1; fcall add 2 a; fcall add; function;
function load; function load a b; function load replace a b; function delete none;
function delete SHOP; function delete; function flush x; function list x;
function list libraryname; function list withcode withcode; function list libraryname x*;
function list libraryname a libraryname b; function stats; function kill;
multi; fcall add 1 a 1; fcall none 0; fcall move 2 a b 1; fcall_ro add 1 a 1; fcall echo 0; exec;
watch a; multi; fcall add 1 a 1; fcall peek 1 a; exec; command getkeys fcall f 2 a b c;
flushall; script flush; fcall add 1 a 1
"""


def library(name, result, function=None):
    """A library with one function, by default of the same name."""
    body = f"redis.register_function('{function or name}', function() return {result} end)"
    return f"#!lua name={name}\n{body}"

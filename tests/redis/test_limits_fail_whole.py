"""A limit that Redis lacks fails the whole script or MULTI, so it loses nothing.

Most tests use nodes with the smallest pool for heavy requests. Some limits exist only at feature
level 3, which has no such requests.
"""

import contextlib

import pytest
import redis
from redis_clients import connect

import dkv

ITEMS = 2500  # of 1 KB: more than one answer can have at level 3
MIB = "x" * (1 << 20)
BEYOND_POOL = ["SRANDMEMBER", "set", -3_000_000]

# Redis runs each of these commands for the keys of the fixture.
LIMITS = {
    "string": (["SETRANGE", "text", 1 << 26, "x"], "maximum allowed size"),
    "bits": (["SETBIT", "text", 1 << 29, 1], "maximum allowed size"),
    "key": (["SET", "k" * 16385, "v"], "16,384 bytes"),
    "time to live": (["EXPIRE", "text", 10**12], "year 10889"),
    "group": (["XGROUP", "CREATE", "log", "g" * 1025, "$", "MKSTREAM"], "1,024 bytes"),
    "LCS": (["LCS", "text", "text"], "too long for LCS"),
}
LIMITS_AT_LEVEL_3 = {
    "long string": (["SETRANGE", "text", 1 << 20, "x"], "needs feature level 4"),
    "long item": (["RPUSH", "list", MIB], "needs feature level 4"),
    "long key": (["SET", "k" * 1025, "v"], "needs feature level 4"),
    "SORT": (["SORT", "set", "BY", "weight:*"], "needs feature level 4"),
    "ZRANK": (["ZRANK", "none", "a", "WITHSCORE"], "needs feature level 4"),
    "answer": (["LRANGE", "list", 0, -1], "maximum allowed size"),
    "random items": (BEYOND_POOL, "maximum allowed size"),
}
each_limit = pytest.mark.parametrize(
    ("client", "command", "cause"),
    [pytest.param("current", *limit, id=name) for name, limit in LIMITS.items()]
    + [pytest.param("former", *limit, id=name) for name, limit in LIMITS_AT_LEVEL_3.items()],
    indirect=["client"],
)
at_level_3 = pytest.mark.parametrize("client", ["former"], indirect=True)
at_both_levels = pytest.mark.parametrize(
    ("client", "cause"),
    [("current", "limits.heavy_memory"), ("former", "maximum allowed size")],
    indirect=["client"],
)


def fill(client):
    for _ in range(ITEMS // 500):
        client.rpush("list", *["x" * 1000] * 500)
    client.sadd("set", "a" * 10_000)
    client.set("text", "t" * 3000)
    return client


@pytest.fixture(scope="module")
def current(tmp_path_factory, n_nodes):
    directory, limits = tmp_path_factory.mktemp("current"), dkv.Limits(heavy_memory=32 << 20)
    with (
        dkv.Cluster(n_nodes, directory=directory, limits=limits) as cluster,
        connect(cluster) as client,
    ):
        yield fill(client)


@pytest.fixture(scope="module")
def former(level_3):
    with connect(level_3) as client:
        yield fill(client)


def state(client):
    return client.llen("list"), client.strlen("text"), client.ttl("text"), sorted(client.keys())


@pytest.fixture
def client(request, n_nodes):
    """The test must not change anything."""
    filled = request.getfixturevalue(getattr(request, "param", "current"))
    yield filled
    assert state(filled) == (ITEMS, 3000, -1, ["list", "set", "text"])


def run(pipeline, *commands):
    for command in commands:
        pipeline.execute_command(*command)
    return pipeline.execute()


@each_limit
@pytest.mark.parametrize("keys", ["one", "several", "watched"])
def test_a_multi_changes_nothing(client, command, cause, keys):
    key = command[2 if command[0] == "XGROUP" else 1]
    before = [["INCR", "count"]] if keys == "several" else []
    with client.pipeline() as multi, pytest.raises(redis.ResponseError, match=cause):
        if keys == "watched":
            multi.watch("other")
            multi.multi()
        run(multi, *before, command, ["DEL", key])


@pytest.mark.parametrize("keys", ["one", "several", "watched"])
def test_a_multi_beyond_the_pool_changes_nothing(client, keys):
    test_a_multi_changes_nothing(client, BEYOND_POOL, "raise limits.heavy_memory", keys)


@pytest.mark.parametrize(
    "work",
    [
        "redis.call('srandmember', 'set', -3000000)",
        "pcall(redis.pcall, 'srandmember', 'set', -3000000)",
        "pcall(string.rep, 'x', 2^26)",
        "local all = {} pcall(function() for i = 1, 99 do all[i] = ARGV[1] .. i end end)",
    ],
    ids=["call", "pcall", "string", "strings"],
)
def test_a_script_beyond_the_pool_changes_nothing(client, work):
    with pytest.raises(redis.ResponseError, match=r"nothing was changed: raise limits\.heavy_mem"):
        client.eval(f"redis.call('lpop', KEYS[1]) {work} return 'went on'", 1, "list", MIB)


@each_limit
@pytest.mark.parametrize("call", ["call", "pcall"])
def test_a_script_changes_nothing(client, command, cause, call):
    script = f"redis.call('lpop', KEYS[1]) pcall(redis.{call}, unpack(ARGV)) return 'went on'"
    with pytest.raises(redis.ResponseError, match=f"has changed nothing: .*{cause}"):
        client.eval(script, 1, "list", *command)


@pytest.mark.parametrize("before", [["LPOP", "list"], ["DEL", "text"]], ids=["one", "several"])
@pytest.mark.parametrize(
    ("client", "size", "cause"),
    [
        ("current", 1 << 26, "limits.heavy_memory"),
        ("current", 1 << 29, "limit of 268,435,456 bytes"),
        ("former", 1 << 24, "limit of 8,388,608 bytes"),
    ],
    indirect=["client"],
)
def test_a_script_at_its_own_limit_fails_its_multi(client, before, size, cause):
    with pytest.raises(redis.ResponseError, match=cause):
        run(client.pipeline(), before, ["EVAL", f"return string.rep('x', {size})", 1, "list"])


def test_a_script_changes_nothing_if_it_cannot_publish(client):
    script = "redis.call('lpop', KEYS[1]) redis.pcall('publish', ARGV[1], 'result')"
    with pytest.raises(redis.ResponseError, match="1,024 bytes"):
        client.eval(script, 1, "list", "c" * 1025)


@pytest.mark.slow
@at_level_3
def test_a_multi_changes_nothing_if_a_command_is_too_long_for_a_request(client):
    with pytest.raises(redis.ResponseError, match="more than 2 MiB"):
        run(client.pipeline(), ["DEL", "list"], ["RPUSH", "list", *["x" * 1000] * 3000])
    name = client.script_load("return 1 --" + "x" * 20_000)
    with pytest.raises(redis.ResponseError, match="more than 2 MiB"):
        run(client.pipeline(), ["DEL", "list"], ["EVALSHA", name, 1, "list", MIB, MIB[10_000:]])
    with pytest.raises(redis.ResponseError, match="too long"):
        run(client.pipeline(), ["DEL", "list"], ["MSET", "list", 3 * MIB])


@pytest.mark.slow
@pytest.mark.parametrize("command", ["SET", "MSET", "RPUSH"])
@pytest.mark.parametrize(("client", "mib"), [("current", 65), ("former", 3)], indirect=["client"])
def test_a_multi_changes_nothing_if_a_value_is_too_long(client, command, mib):
    value = " " * (mib << 20)  # redis-py needs seconds to shorten other text for its error message
    with pytest.raises(redis.ResponseError, match=r"too long|1,048,576"):
        run(client.pipeline(), ["DEL", "list"], [command, "list", value])


def test_a_multi_changes_nothing_if_its_channel_is_too_long(client):
    with pytest.raises(redis.ResponseError, match="1,024 bytes"):
        run(client.pipeline(), ["LPOP", "list"], ["PUBLISH", "c" * 1025, "result"])


@pytest.mark.parametrize(
    ("call", "cause"),
    [
        ("redis.call, 'dbsize'", "does not allow"),
        ("redis.call, 'select', 1", "does not allow"),
        ("redis.call, 'swapdb', 0, 1", "Unknown Redis command"),
        ("redis.set_repl, redis.REPL_NONE", "only redis.REPL_ALL"),
    ],
)
def test_a_script_may_probe_for_a_command_but_changes_nothing_if_it_needs_one(client, call, cause):
    assert client.eval(f"return pcall({call}) or 1", 0) == 1
    with pytest.raises(redis.ResponseError, match=f"has changed nothing: .*{cause}"):
        client.eval(f"redis.call('lpop', KEYS[1]) {call.replace(', ', '(', 1)})", 1, "list")


@pytest.mark.parametrize(
    "call",
    [
        "string.match, ('a'):rep(300), ('a?'):rep(300)",
        "cmsgpack.unpack, ('\\145'):rep(1100) .. '\\1'",
        "function() cjson.decode_max_depth(2000) cjson.decode(('['):rep(1100)) end",
    ],
)
def test_a_script_changes_nothing_at_a_limit_of_a_library(client, call):
    with pytest.raises(redis.ResponseError, match="so it changes nothing"):
        client.eval(f"redis.call('lpop', KEYS[1]) pcall({call})", 1, "list")


@at_level_3
@pytest.mark.parametrize("key", ["list", "text"], ids=["one", "several"])
def test_a_script_that_lists_keys_fails_its_multi(client, key):
    script = ["EVAL", "return redis.call('keys', 'l*')", 1, "list"]
    with pytest.raises(redis.ResponseError, match=r"not in a MULTI; the pattern is l\*"):
        run(client.pipeline(), script, ["DEL", key])


@at_both_levels
def test_in_a_batch_the_key_with_the_limit_stays_as_it_is(client, cause):
    commands = [BEYOND_POOL, ["INCR", "count"], ["DEL", "set"], ["DBSIZE"]]
    with client.pipeline() as batch, pytest.raises(redis.ResponseError, match=cause):
        run(batch, *commands)
    assert client.getdel("count") == "1"


@pytest.mark.parametrize(
    ("client", "failing"),
    [
        ("former", ["LRANGE", "list", 0, -1]),
        ("former", ["RPUSH", "list", MIB]),
        ("current", ["BITOP", "AND", "list", "text", "k" * 16385]),
        ("former", ["SORT", "list", "BY", "weight:*", "STORE", "sorted"]),
        ("current", ["MSET", "list", "new", "k" * 16385, "v"]),
        ("former", ["EVAL", "return redis.call('lrange', 'list', 0, -1)", 0]),
        ("current", ["EVAL", "return string.rep('x', 2^26)", 1, "list"]),
        ("current", ["EVAL", "return redis.call('keys', ('?'):rep(2000))", 0]),
    ],
    ids=["read", "write", "two keys", "patterns", "MSET", "script", "pool", "listing"],
    indirect=["client"],
)
@pytest.mark.parametrize(
    "later",
    [
        [["DEL", "list", "other"]],
        [["DBSIZE"], ["SET", "list", "new"]],
        [["DBSIZE"], ["LPOP", "list"], ["LPOP", "list"]],
        [["RENAME", "list", "text"], ["DEL", "text"]],
        [["EVAL", "redis.call('del', 'list')", 0]],
        [["FLUSHDB"]],
    ],
    ids=["DEL", "SET", "pops", "RENAME", "script", "FLUSHDB"],
)
def test_in_a_batch_no_later_command_for_that_key_runs(client, failing, later):
    with client.pipeline() as batch:
        for command in (["DBSIZE"], failing, *later):
            batch.execute_command(*command)
        assert "has not run" in str(batch.execute(raise_on_error=False)[-1])


@at_both_levels
def test_in_a_batch_other_keys_and_ordinary_errors_go_on(client, cause):
    with client.pipeline() as batch:
        batch.execute_command(*BEYOND_POOL)
        batch.incr("count").lpop("count").dbsize().delete("count", "other")
        error, *_, deleted = batch.execute(raise_on_error=False)
    assert cause in str(error) and deleted == 1


@at_both_levels
def test_in_a_pipeline_earlier_commands_stay_and_later_ones_of_the_key_fail(client, cause):
    commands = [["SADD", "set", "b" * 10_000], BEYOND_POOL, ["DEL", "set"]]
    with client.pipeline(transaction=False) as pipeline:
        for command in commands:
            pipeline.execute_command(*command)
        added, *failed = pipeline.execute(raise_on_error=False)
    assert added == 1 and client.srem("set", "b" * 10_000) == 1
    assert all(cause in str(error) for error in failed)


@at_level_3
@pytest.mark.parametrize("other", [["LLEN", "list"], ["STRLEN", "text"]], ids=["one", "several"])
def test_reads_go_on_after_a_limit_if_nothing_writes(client, other):
    with client.pipeline() as multi:
        multi.lrange("list", 0, -1).execute_command(*other)
        error, length = multi.execute(raise_on_error=False)
    assert isinstance(error, redis.ResponseError) and length in (ITEMS, 3000)


def test_after_an_error_that_redis_has_too_the_others_go_on(client):
    with contextlib.suppress(redis.ResponseError):
        run(client.pipeline(), ["INCR", "list"], ["INCR", "count"])
    client.eval("redis.call('incr', 'count') redis.pcall('incr', 'list')", 0)
    assert client.getdel("count") == "2"

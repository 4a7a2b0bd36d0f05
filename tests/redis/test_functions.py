"""FUNCTION and FCALL with real nodes, next to a real Redis."""

import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest
import real_redis
import redis
from functions_cases import COMMANDS, MISTAKES, SHOP, library
from processes import PATIENCE_S, wait_until
from redis_clients import connect

import dkv


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    with dkv.Cluster(4, 3, directory=tmp_path_factory.mktemp("shop")) as cluster:
        assert connect(cluster, "n4").function_load(SHOP) == "shop"
        yield cluster


def plain(answer):
    if isinstance(answer, list):
        return list(map(plain, answer))
    return f"error: {answer}" if isinstance(answer, Exception) else answer


def answers(port, commands, protocol):
    """Sends all commands at once."""
    link = redis.Connection(
        host="127.0.0.1", port=port, protocol=protocol, socket_timeout=PATIENCE_S
    )
    link.send_packed_command(link.pack_commands(commands))
    for _ in commands:
        try:
            yield plain(link.read_response())
        except redis.ResponseError as error:
            yield plain(error)
    link.disconnect()


@real_redis.needed
@pytest.mark.parametrize("protocol", [2, 3])
def test_answers_and_errors_are_those_of_redis(shop, tmp_path, protocol):
    commands = [["flushall"], *(["function", "load", code] for code in MISTAKES)]
    commands += [text.split() for text in COMMANDS.split(";")]
    commands += [["function", "list", "withcode", "libraryname", "SH*"]]
    with real_redis.running(tmp_path) as port:
        _, *expected = answers(port, [["function", "load", SHOP], *commands], protocol)
    found = list(answers(int(shop.plain_address("n1").rsplit(":")[1]), commands, protocol))
    for (listed,) in expected[-1], found[-1]:
        listed[5 if protocol == 2 else b"functions"].sort(key=str)
    assert [row for row in zip(commands, found, expected, strict=True) if row[1] != row[2]] == []


@pytest.mark.slow
def test_hundreds_of_processes_load_their_library_at_once(n_nodes):
    with dkv.Cluster(n_nodes) as cluster:
        port = int(cluster.plain_address("n1").rsplit(":")[1])
        links = [
            redis.Connection(host="127.0.0.1", port=port, socket_timeout=PATIENCE_S)
            for _ in range(400)
        ]
        for link in links:
            link.connect()
        for link in links:
            link.send_command("FUNCTION", "LOAD", "REPLACE", SHOP)
        for link in links:
            assert link.read_response() == b"shop"
            link.disconnect()


VERSIONS = """#!lua name=versions
local at_load = server.REDIS_VERSION
server.register_function('versions', function() return {at_load, redis.REDIS_VERSION_NUM} end)
"""


@pytest.mark.slow
@pytest.mark.parametrize("listen", [{}, {"plain_version": "7.2.10"}], ids=["default", "claimed"])
def test_lua_sees_the_version_that_info_reports(listen):
    with dkv.Cluster(1, listen=listen) as cluster, connect(cluster) as client:
        version = client.info()["redis_version"]
        number = int.from_bytes(bytes(map(int, version.split("."))), "big")
        client.function_load(VERSIONS)
        for keys in [], ["a"], ["a", "b"]:
            assert client.fcall("versions", len(keys), *keys) == [version, number]
            assert client.eval("return redis.REDIS_VERSION", len(keys), *keys) == version


@pytest.mark.slow
def test_scripts_keep_to_redis_7_0_until_the_upgrade_is_finished(lower_to_level_3):
    with dkv.Cluster(1) as cluster:
        lower_to_level_3(cluster)
        client = connect(cluster)
        for keys in [], ["a"]:
            assert client.eval("return redis.REDIS_VERSION", len(keys), *keys) == "7.0.0"
            with pytest.raises(redis.ResponseError, match="needs a higher feature level"):
                client.eval("return redis.call('SCAN', 0)", len(keys), *keys)
        assert client.eval("return redis.call('ECHO', .1)", 1, "a") == "0.10000000000000001"


def test_a_run_does_not_copy_the_garbage_of_the_compiler(shop):
    unused = "f = function(keys) local v = server.call('GET', keys[1]) return v and v + 1 end "
    empty_kib, full_kib = (
        connect(shop).eval(f"local f if f then {unused * n} end return gcinfo()", 0)
        for n in (0, 1000)
    )
    assert full_kib - empty_kib < 500


def test_calls_work_in_pipelines_and_as_large_requests(shop):
    client = connect(shop, "n2")
    pipe = client.pipeline(transaction=False)
    for _ in range(300):
        pipe.fcall("move", 2, "from", "to", 1).fcall("add", 1, "to", 1)
    assert pipe.execute() == list(range(1, 601))
    long = "x" * (3 << 20)
    assert connect(shop, "n3").fcall("stray", 1, "long", "set", "long", long) == "OK"
    assert client.fcall_ro("peek", 1, "long") == long
    pipe = client.pipeline().fcall("stray", 0, "append", "long", long).fcall("add", 1, "to", 1)
    assert pipe.execute() == [6 << 20, 601]


@pytest.mark.slow
@pytest.mark.parametrize(("count", "size"), [(1, 3 << 20), (70_000, 1)])
def test_a_large_call_learns_that_its_function_or_script_is_missing(shop, count, size):
    client, words = connect(shop), ["x" * size] * count
    with pytest.raises(redis.ResponseError, match="Function not found"):
        client.fcall("missing", 1, "k", *words)
    pipe = client.pipeline().set("k", 1).fcall_ro("missing", 1, "k", *words).set("other", 1)
    first, error, last = pipe.execute(raise_on_error=False)
    assert first is last is True and "Function not found" in str(error)
    script = client.register_script(f"return #ARGV[{count}]")  # is loaded after NOSCRIPT
    assert script(["k"], words) == size


def test_libraries_have_limits(shop):
    client = connect(shop)
    wordy = """#!lua name=wordy
        local text = 'x' for i = 1, 16 do text = text .. text end
        for i = 1, 20 do
            redis.register_function{function_name='f'..i, callback=function() end, description=text}
        end"""
    for code, error in [
        (wordy, "names and descriptions"),
        ("#!lua name=slow\nwhile true do end", "steps|CPU"),
        (library("large", 1).ljust((1 << 20) - 100), "at most 1 MiB"),
        (library("twice", 1) + " redis.register_function('TWICE', function() end)", "exists"),
    ]:
        with pytest.raises(redis.ResponseError, match=error):
            client.function_load(code)
    with pytest.raises(redis.ResponseError, match="use FUNCTION"):
        client.execute_command("DKV.FUNCTION", "libraries", "FLUSH")
    assert len(client.function_list()) == 1


@pytest.mark.slow
def test_a_multi_calls_what_it_has_loaded_and_variables_do_not_last(cluster3):
    code = (
        "#!lua name=n\nlocal n = 0 redis.register_function('n', function() n = n + 1 return n end)"
    )
    pipe = connect(cluster3).pipeline().fcall("n", 0).function_load(code)
    pipe.fcall("n", 0).fcall("n", 0).function_delete("n").fcall("n", 0)
    before, _, first, second, _, after = plain(pipe.execute(raise_on_error=False))
    assert first == second == 1 and before == after == "error: Function not found"


def result(client, name):
    try:
        return client.fcall(name, 0)
    except redis.ResponseError as error:
        return str(error)


@pytest.mark.long
def test_libraries_outlast_rivals_deaths_and_restarts(tmp_path):
    with dkv.Cluster(3, directory=tmp_path) as cluster, ThreadPoolExecutor(9) as threads:
        clients = first, second, _ = [connect(cluster, node) for node in cluster.nodes]
        codes = [library(f"f{i}", i) for i in range(9)]
        list(threads.map(redis.Redis.function_load, itertools.cycle(clients), codes))
        cluster.kill("n3")
        loading = threads.submit(first.function_load, library("f0", 10), replace=True)
        while not loading.done():
            assert second.fcall("f0", 1, "key") in (0, 10)
        assert loading.result() == "f0" and second.fcall("f0", 1, "key") == 10

        cluster.kill("n1")
        pipe = second.pipeline().fcall("f0", 0)
        wait_until(lambda: "NOREPLICAS" in str(result(second, "f0")), "the copy is too old")
        with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
            pipe.execute()

        cluster.kill("n2")
        for node in cluster.nodes:
            cluster.start(node, wait=False)
        cluster.wait_ready()
        third = connect(cluster, "n3")
        assert [result(third, f"f{i}") for i in range(9)] == [10, *range(1, 9)]
        connect(cluster).function_flush()
        assert result(third, "f1") == "Function not found"


def test_functions_need_feature_level_4(level_3):
    for words in ("FCALL", "f", 0), ("FUNCTION", "LIST"), ("FUNCTION", "LOAD", SHOP):
        with pytest.raises(redis.ResponseError, match="upgrade finish"):
            connect(level_3).execute_command(*words)

"""Pipelines, and the other calls that go through the client port."""

import asyncio
import errno
import random
import socket
import subprocess
import sys
import threading

import pytest
from click.testing import CliRunner

import dkv
from dkv import cli
from dkv._client import large, pipelining, port, race, server, stages
from dkv._client.drivers import complete
from dkv._client.resp import Reader, encoded

CALLS = {
    "hash": "update(a=1,b=[2]) update() put('c',3) get('b') get('x') get_many(['a','x']) "
    "get_many([]) exists('a') increment('a') increment('a',.5) delete('c') length() copy()",
    "set": "update([1,2],[3]) update([]) add(4) discard(1) exists(2) copy() "
    "difference_update([2,3]) length() pop()",
    "sorted_set": "update(a=1,b=2) put('c',3) get('a') get('x') rank('a',reverse=True) by_score(2) "
    "by_rank(0,2,reverse=True) increment('a',5) delete('b') remove_by_score(0,3) length() copy() "
    "update(d=0,e=1,f=2) exists('d') exists('x') count(1) by_score(reverse=True,offset=1,limit=2) "
    "popitem() popitem(False) remove_by_rank(0,1) copy()",
    "list": "extend([1,2]) extendleft([3,4]) append(5) appendleft(6) pop() popleft() trim(1) "
    "put(0,2) get(-1) get(slice(None,None,-2)) exists(2) count(2) remove(2) length() copy()",
    "stream": "append({'a':1},id='1') append({'a':2},id='2',max_length=1) length() delete('2') "
    "append({'a':3},id='3') append({'b':4},id='4') range(count=1,reverse=True) trim(1) range()",
}


@pytest.mark.parametrize("write", [None, "quorum"])
@pytest.mark.parametrize("kind", CALLS)
def test_collections_give_the_same_results_as_without_a_pipeline(cluster3, kind, write):
    def calls(owner, key):
        names = {"it": getattr(owner, kind)(f"{key} {write}", codec="json")}
        return [eval(f"it.{call}", names) for call in CALLS[kind].split()]

    async def main():
        async with dkv.aio.connect(cluster3, write=write) as db:
            async with db.pipeline() as pipe:
                replies = calls(pipe, f"piped {kind}")
            assert [one.value for one in replies] == [await one for one in calls(db, kind)]

    asyncio.run(main())


def test_commands_give_the_same_objects(client3):
    client3.command("ZADD", "z", "inf", "a"), client3.command("XADD", "x", 1, "f", "v")
    lines = ["ZRANGE z 0 -1 WITHSCORES", *["ZUNION 2 z y WITHSCORES"] * 2, "TYPE z", "HGETALL y"]
    lines += ["XREAD STREAMS x 0", "SMEMBERS y", "ZRANGE y 0 1 WITHSCORES", "MGET y z", "PING"]
    pipe = client3.pipeline()
    for line in lines:
        pipe.command(*line.split())
    assert pipe.execute() == [client3.command(*line.split()) for line in lines]


@pytest.fixture(params=[None, "quorum"])
def pipe(cluster3, request):
    with cluster3.client(write=request.param) as client:
        yield client.pipeline()


def test_a_call_beyond_a_limit_does_not_stop_earlier_ones(pipe):
    pipe.put("within", 1), pipe.command("SETRANGE", "beyond", 1 << 27, "x")
    done, refused = pipe.execute(errors="return")
    assert done is None and refused.outcome == "not applied"


def test_a_failed_call_does_not_stop_the_others(pipe):
    pipe.put("n", 1, ttl=900)
    left = pipe.ttl("n")
    wrong = pipe.list("n").append(b"x")
    rest = pipe.increment("n"), pipe.expire("n", 9), pipe.get("n"), pipe.delete("n")
    with pytest.raises(dkv.WrongTypeError, match="1 of 7 calls failed; key 'n'"):
        pipe.execute()
    with pytest.raises(dkv.WrongTypeError) as raised:
        _ = wrong.value
    assert raised.value.outcome == "not applied" and pipe.execute() == []
    assert [one.value for one in rest] == [2, True, b"2", True] and 0 < left.value <= 900


@pytest.mark.parametrize("line", ["BLPOP l 0", "XREAD BLOCK 0 STREAMS x $", "SELECT 1", "MULTI"])
def test_a_block_that_raises_sends_nothing(client3, line):
    with pytest.raises(dkv.InvalidArgumentError), client3.pipeline() as pipe:
        reply = pipe.put("unsent", 1)
        pipe.command(*line.split())
    with pytest.raises(dkv.PreconditionError, match="no reply yet"):
        _ = reply.value
    assert "unsent" not in client3


def test_commands_without_keys(cluster3):
    with cluster3.client(database=5) as client:
        client.put("k", 1)
        assert client.command("ping") == "PONG" and len(client.command("TIME")) == 2
        assert client.command("INFO").startswith(b"# Server") and client.command("DBSIZE") == 1
        assert client.command("FLUSHDB") == "OK" and "k" not in client
    with pytest.raises(dkv.PreconditionError, match="closed"):
        client.command("PING")


def test_a_loaded_script_works_for_other_clients_at_any_node(cluster3, client3):
    sha = client3.command("SCRIPT", "LOAD", "return redis.call('incr', KEYS[1])")
    for count in range(1, 6):
        with cluster3.client() as other, other.pipeline() as pipe:
            assert other.command("SCRIPT", "EXISTS", sha, "0" * 40) == [1, 0]
            assert other.command("EVALSHA", sha, 1, "runs") == 2 * count - 1
            pipe.command("EVALSHA", sha, 1, "runs")
    client3.command("SCRIPT", "FLUSH")
    with pytest.raises(dkv.InvalidArgumentError, match="NOSCRIPT") as raised:
        client3.command("EVALSHA", sha, 1, "runs")
    assert raised.value.outcome == "not applied"


@pytest.mark.slow
def test_many_tasks_call_a_function_over_few_connections(cluster3):
    code = "redis.register_function('add', function(k) return redis.call('incr', k[1]) end)"

    async def main():
        async with dkv.aio.connect(cluster3, timeout=60) as db:
            await db.command("FUNCTION", "LOAD", f"#!lua name=counting\n{code}")
            counts = await asyncio.gather(*(db.command("FCALL", "add", 1, "f") for _ in range(200)))
            assert sorted(counts) == [*range(1, 201)]
            assert len(db._port._idle) <= port.CONNECTIONS_MAX

    asyncio.run(main())


@pytest.mark.slow
def test_a_pipeline_leaves_a_node_that_hangs(dkv_cluster, monkeypatch):
    monkeypatch.setattr(port, "TRUSTED_S", 0)
    with dkv_cluster.client(read="quorum", timeout=60) as client:
        client.command("PING")
        dkv_cluster.pause(client._port._idle[-1][0].node)
        with client.pipeline(write="quorum") as pipe:
            pipe.put("n", 1), pipe.increment("n")
        assert client.get("n") == b"2"


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["pause", "kill"])
def test_at_quorum_each_call_counts_once_whichever_node_fails(dkv_cluster, fault):
    with dkv_cluster.client(write="quorum", timeout=60) as client:
        for turn, node in enumerate(dkv_cluster.nodes):
            pipe = client.pipeline()
            for number in range(5000):
                pipe.increment(f"{turn}:{number % 10}")
            failing = threading.Timer(0.01, getattr(dkv_cluster, fault), [node])
            failing.start()
            results = pipe.execute(errors="return")
            failing.join()
            assert results == [number // 10 + 1 for number in range(5000)]
            (dkv_cluster.resume if fault == "pause" else dkv_cluster.start)(node)
            dkv_cluster.wait_ready()


def test_at_quorum_a_receipt_has_no_reads_that_can_run_again():
    def written():
        return sum(node["log_bytes"] for node in client.status().values())

    page = random.randbytes(100_000)
    with dkv.Cluster(5) as cluster, cluster.client(write="quorum", timeout=60) as client:
        client.put("page", page, write="all")
        before = written()
        for visit in range(1, 11):
            pipe = client.pipeline()
            pipe.get("page"), pipe.increment("a"), pipe.get("page"), pipe.increment("b")
            pipe.command("MGET", "page", "a")
            assert pipe.execute() == [page, visit, page, visit, [page, b"%d" % visit]]
        assert written() - before < 10 * len(page)  # the reads would take 90 pages or more


def test_at_quorum_reads_see_exactly_the_earlier_writes_of_their_pipeline():
    scripts = [
        ("EVAL", "return redis.call('incr', 'b')", 1, "a"),
        ("EVAL_RO", "return redis.call('get', 'c')", 1, "a"),
    ]
    others = [("MGET", "a", "b"), ("DEL", "b", "c"), ("ECHO", "a"), *scripts]
    choices = [(name, key) for name in ("GET", "GET", "INCR") for key in "abc"] + others
    with (
        dkv.Cluster(5) as cluster,
        cluster.client(write="quorum", read="one", timeout=60) as client,
        cluster.client(database=1, read="quorum", timeout=60) as serial,
    ):
        for seed in range(30):
            commands = random.Random(seed).choices(choices, k=8)
            commands.insert(seed % 9, ("INCR", "a"))
            pipe = client.pipeline()
            for command in commands:
                pipe.command(*command)
            assert pipe.execute() == [serial.command(*one) for one in commands], commands


def test_at_quorum_a_failed_read_does_not_repeat_the_writes(cluster3, monkeypatch):
    async def fail(*_, **__):
        raise dkv.UnavailableError("no node", outcome="not applied")

    with cluster3.client(write="quorum", timeout=60) as client, client.pipeline() as pipe:
        monkeypatch.setattr(type(client._port), "read", fail)
        pipe.increment("once"), pipe.get("once")
        count, error = pipe.execute(errors="return")
        assert (count, error.outcome, client.increment("once")) == (1, "not applied", 2)


def test_at_quorum_nothing_follows_an_unknown_part(cluster3, monkeypatch):
    async def lose(*_, **__):
        raise dkv.TimeoutError("no reply", outcome="unknown")

    monkeypatch.setattr(pipelining, "PART_COMMANDS", 1)
    monkeypatch.setattr(large, "transaction", lose)
    with cluster3.client(write="quorum") as client, client.pipeline() as pipe:
        pipe.put("first", 1), pipe.put("second", 1)
        assert [one.outcome for one in pipe.execute(errors="return")] == ["unknown", "not applied"]
        assert "second" not in client


@pytest.mark.slow
def test_a_url_carries_the_levels(dkv_cluster, monkeypatch):
    url = f"dkv://{dkv_cluster.address('n1')}/2?write=quorum&read=all&max_value=2MiB"
    monkeypatch.setenv("DKV_CONNECT", url)
    dkv_cluster.kill("n3")
    with dkv.connect() as client, dkv.connect(read="quorum") as overridden:
        client.put("k", bytes(2 << 20))
        assert len(overridden.get("k")) == 2 << 20 and client.database == 2
        with pytest.raises(dkv.UnavailableError):
            client.get("k")
    for line, works in (("get k --read one", True), ("put k v", True), ("get k", False)):
        assert (CliRunner().invoke(cli.main, line.split()).exit_code == 0) == works, line
    for line, given in (
        ("put long", bytes(2 << 20)),
        ("import -", '{"key": "imported", "value": "v"}\n'),
    ):
        result = CliRunner().invoke(cli.main, line.split(), input=given)
        assert result.exit_code == 0, result.output


@pytest.mark.parametrize(
    "query", ["write=some", "password=secret", "read=one&read=all", "max_value=65MiB"]
)
def test_other_options_in_a_url_are_refused(cluster3, query):
    with pytest.raises(dkv.InvalidArgumentError) as raised:
        dkv.connect(f"dkv://{cluster3.address('n1')}?{query}")
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize(
    "end", ["DKV.EXEC", "DKV.EXEC 2 id 0", "DKV.EXEC 0 id -1", "DKV.EXEC 0 id 0 no-condition"]
)
def test_a_malformed_exec_discards_its_commands(cluster3, end):
    host, _, number = cluster3.plain_address("n1").partition(":")
    lines, reader = ["DKV.LEVELS 1 1 0", "MULTI", "SET bad 1", end, "EXISTS bad"], Reader(dkv.Error)
    with socket.create_connection((host, int(number)), 60) as link:
        link.sendall(b"".join(encoded(line.encode().split()) for line in lines))
        while len(reader.replies) < len(lines) and (more := link.recv(1)):
            reader.feed(more)
    assert [*map(type, reader.replies)] == [dkv.Error, str, str, dkv.Error, int]
    assert reader.replies[-1] == 0


def test_replies_may_be_cut_anywhere():
    data = b"%1\r\n$2\r\n\r\n\r\n~1\r\n:-1\r\n|0\r\n*1\r\n*2\r\n$0\r\n\r\n,1.5\r\n_\r\n$-1\r\n"
    for size in range(1, len(data)):
        reader = Reader(dkv.Error)
        for at in range(0, len(data), size):
            reader.feed(data[at : at + size])
        assert list(reader.replies) == [{b"\r\n": {-1}}, [(b"", 1.5)], None, None]


def test_a_transaction_runs_a_script_that_the_client_keeps_using(cluster3, monkeypatch):
    monkeypatch.setattr(server, "SCRIPTS_MAX", 2)
    with cluster3.client() as client:
        sha = client.command("SCRIPT", "LOAD", "return redis.call('incr', KEYS[1])")
        for number in range(3):
            client.command("EVAL", f"return {number}", 0)
            client.transaction(lambda tx: tx.command("EVALSHA", sha, 1, "by sha"))
        assert client.get("by sha") == b"3"


@pytest.mark.parametrize(("name", "hint"), [("SCRIPT LOAD", "each word"), ("multi", "transaction")])
def test_a_refused_command_names_the_alternative(client3, name, hint):
    with pytest.raises(dkv.InvalidArgumentError, match=hint):
        client3.command(name)


@pytest.mark.slow
def test_flushdb_outlasts_the_timeout_of_its_client():
    with dkv.Cluster(1) as cluster, cluster.client(timeout=1) as client:
        client.put("k", 1, timeout=60)
        cluster.slow_disk("n1", latency=1.5)
        assert client.command("FLUSHDB") == "OK"


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["cut off", "hung"])
def test_a_write_without_an_id_leaves_a_node_that_has_failed_before(fault, monkeypatch, n_nodes):
    monkeypatch.setattr(port, "TRUSTED_S", 600)
    with dkv.Cluster(n_nodes) as cluster, cluster.client(write="quorum", timeout=60) as client:
        sha = client.command("SCRIPT", "LOAD", "return redis.call('incr', KEYS[1])")
        client._scripts.sources.clear()
        node = client._port._idle[-1][0].node
        if fault == "hung":
            cluster.pause(node)
        else:
            cluster.partition([node], set(cluster.nodes) - {node})
        assert client.command("EVALSHA", sha, 1, "n") == 1


@pytest.mark.parametrize("code", [errno.EHOSTUNREACH, errno.ENETUNREACH, errno.ECONNREFUSED])
def test_a_missing_route_is_not_a_sign_of_life_but_a_refusal_is(client3, monkeypatch, code):
    def fail(*_):
        raise OSError(code, "cannot connect")

    monkeypatch.setattr(race, "_begin", fail)
    assert complete(client3._port._ports.responds("n1", 60)) == (code == errno.ECONNREFUSED)


def test_a_call_waits_for_a_connection_while_others_get_replies(cluster3, monkeypatch):
    async def time_out_once(work, _, on_delay):
        on_delay()
        return await work()

    with cluster3.client(timeout=60) as client:
        client.command("PING")
        monkeypatch.setattr(client._port._gate, "run", time_out_once)
        assert client.command("PING") == "PONG"


@pytest.mark.slow
@pytest.mark.parametrize("module", ["client", "aio", "pipelines", "watches"])
def test_a_program_can_import_this_module_first(module):
    subprocess.run([sys.executable, "-c", f"import dkv.{module}"], check=True)


@pytest.mark.slow
def test_a_pipeline_in_stages_has_the_results_of_single_calls(client3):
    dice = random.Random(1)
    forms = "SET s {0},GET s,INCR s,APPEND s 1,DEL s,EXISTS s,HSET h f {0},HGET h f,LLEN l,LPOP l"
    drawn = [dice.choice(forms.split(",")).format(i).split() for i in range(1500)]
    drawn += [["RPUSH", "l", str(i)] for i in range(100)]
    keyed = [(name, f"{kind}{dice.randrange(300)}", *more) for name, kind, *more in drawn]
    with client3.pipeline() as pipe:
        replies = [pipe.command(name, f"staged:{key}", *more) for name, key, *more in keyed]
        assert len(stages.stages_of([reply._command for reply in replies]).ends) > 2
    single = [client3.command(name, f"single:{key}", *more) for name, key, *more in keyed]
    assert [reply.value for reply in replies] == single

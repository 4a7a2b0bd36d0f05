"""Commands that wait outlast the import of their key, at the Redis port and in Python."""

import contextlib
import functools
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from processes import PATIENCE_S, wait_until

import dkv
from dkv._client import encoding
from dkv._client.encoding import Type
from dkv._transfer import _streams

ID = b"12345678"
GROUP = {"group": "g", "last_id": "1-0", "entries_read": None}
ENTRIES = [{"id": "1-0", "fields": ["a", "old"]}, {"id": "2-0", "fields": ["a", "job"]}]

WAITS = {
    "BLPOP other key {s}": Type.LIST,
    "BLMOVE key other LEFT LEFT {s}": Type.LIST,
    "BLMPOP {s} 1 key LEFT": Type.LIST,
    "BZPOPMIN key {s}": Type.ZSET,
    "XREAD BLOCK {ms} STREAMS other key 0 1-0": Type.STREAM,
    "XREADGROUP GROUP g c BLOCK {ms} STREAMS key >": Type.STREAM,
}


def words(text, seconds):
    return text.format(s=seconds, ms=round(seconds * 1000)).split()


@contextlib.contextmanager
def importing(client, kind):
    """Afterwards, the key has the item "job"."""
    client.command("DKV.LOAD", "key", ID, 0, "BEGIN", int(kind))
    yield
    head = b""
    if kind == Type.STREAM:
        check = _streams.Check()
        for row in ENTRIES:
            check.add(row)
        head = check.head()
        pairs = ([_streams.stored(row)[0] for row in rows] for rows in (ENTRIES, [GROUP]))
        parts = [(encoding.encode(Type.HASH, some), len(some)) for some in pairs]
    else:
        parts = [(encoding.encode(kind, [b"job"] if kind == Type.LIST else {b"job": 1.0}), 1)]
    given = 0
    for number, (part, count) in enumerate(parts):
        client.command("DKV.LOAD", "key", ID, given, "ADD", number, part)
        given += count
    client.command("DKV.LOAD", "key", ID, given, "END", head, 0)


@pytest.fixture
def client(cluster3):
    with cluster3.client(timeout=PATIENCE_S) as client:
        client.delete_many(["key", "other"])
        yield client


@pytest.fixture
def port(cluster3):
    with redis.from_url(f"redis://{cluster3.plain_address('n1')}", socket_timeout=None) as port:
        yield port


@pytest.fixture(params=["redis", "python"])
def ask(request, client, port):
    return port.execute_command if request.param == "redis" else client.command


@pytest.mark.slow
@pytest.mark.parametrize("is_early", [True, False], ids=["before", "during"])
@pytest.mark.parametrize("text", WAITS)
def test_a_wait_gets_the_imported_item(text, is_early, ask, client, port):
    if WAITS[text] == Type.STREAM:
        client.command("XGROUP", "CREATE", "key", "g", "$", "MKSTREAM")

    def begin():
        waiting = threads.submit(ask, *words(text, PATIENCE_S))
        if ask == port.execute_command:
            wait_until(lambda: waiting.done() or port.info()["blocked_clients"], "it waits")
        return waiting

    with ThreadPoolExecutor() as threads:
        waiting = is_early and begin()
        with importing(client, WAITS[text]):
            waiting = waiting or begin()
            assert not ask(*words(text, 0.05))
        assert "job" in str(waiting.result())


@pytest.mark.parametrize("is_typed", [False, True])
def test_a_read_of_new_entries_may_begin_during_an_import(is_typed, ask, client):
    def read(seconds):
        if is_typed:
            return client.stream("key").read(timeout=seconds)
        return ask(*words("XREAD BLOCK {ms} STREAMS key $", seconds))

    with ThreadPoolExecutor() as threads:
        with importing(client, Type.STREAM):
            waiting = threads.submit(read, PATIENCE_S)
            assert not read(0.05)
        wait_until(
            lambda: client.command("XADD", "key", "*", "a", "new") and waiting.done(), "ends"
        )
        assert "new" in str(waiting.result()) and "job" not in str(waiting.result())


def test_a_busy_worker_waits_too(client, port):
    """It tries its key without reading the length."""
    port.rpush("key", "first")
    assert port.blpop("key", PATIENCE_S)
    with importing(client, Type.LIST):
        assert port.blpop("key", 0.05) is None


def test_other_errors_and_commands_that_do_not_wait_fail_as_ever(ask, client, port):
    fails = functools.partial(pytest.raises, (redis.ResponseError, dkv.Error))
    client.put("other", "text")
    with fails(match="WRONGTYPE"):
        ask("BLPOP", "other", PATIENCE_S)
    with fails(match="NOGROUP|No such key"):
        ask(*words("XREADGROUP GROUP g c BLOCK {ms} STREAMS key >", PATIENCE_S))
    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(ask, "BLMOVE", "key", "other", "LEFT", "LEFT", PATIENCE_S)
        with importing(client, Type.LIST), fails(match="import of this key has not ended"):
            ask("LPOP", "key")
        with fails(match="WRONGTYPE"):
            waiting.result()
    assert port.lrange("key", 0, -1) == [b"job"]

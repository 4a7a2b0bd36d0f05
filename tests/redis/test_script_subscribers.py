"""PUBLISH in a script returns the number of subscribers on all nodes."""

import contextlib

import pytest
from processes import PATIENCE_S
from redis_clients import connect

import dkv

COUNT = "return redis.call(ARGV[1], ARGV[2], 'hello')"
SUBSCRIPTIONS = [
    ("n1", "subscribe", "news"),
    ("n2", "subscribe", "news"),
    ("n4", "psubscribe", "new*"),
    ("n5", "ssubscribe", "news"),
]


@contextlib.contextmanager
def subscribed(cluster, node, command, name):
    with connect(cluster, node) as client, client.pubsub() as listener:
        getattr(listener, command)(name)
        assert listener.get_message(timeout=PATIENCE_S)
        yield listener


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(5, 3) as started, contextlib.ExitStack() as stack:
        for subscription in SUBSCRIPTIONS:
            stack.enter_context(subscribed(started, *subscription))
        yield started


@pytest.fixture
def client(cluster):
    with connect(cluster, "n3") as opened:
        yield opened


@pytest.mark.parametrize("keys", [(), ("a",), ("a", "b")])
def test_channels_patterns_and_shards_count_as_outside_scripts(client, keys):
    for *call, count in [
        ("publish", "news", 3),
        ("publish", "newer", 1),
        ("publish", "", 0),
        ("spublish", "news", 1),
        ("spublish", "newer", 0),
    ]:
        assert client.eval(COUNT, len(keys), *keys, *call) == count
        assert client.execute_command(*call, "hello") == count


def test_functions_count_too(client):
    function = f"function(_, ARGV) {COUNT} end"
    client.function_load(f"#!lua name=news\nredis.register_function('tell', {function})")
    assert client.fcall("tell", 0, "publish", "news") == 3


def test_a_count_is_current_and_each_message_comes_once(cluster, client):
    assert client.eval(COUNT, 0, "publish", "late") == 0
    with subscribed(cluster, "n5", "subscribe", "late") as listener:
        assert client.eval(COUNT, 0, "publish", "late") == client.publish("late", "end") == 1
        for text in "hello", "end":
            assert listener.get_message(timeout=PATIENCE_S)["data"] == text


@pytest.mark.parametrize(
    "script",
    [
        "return select(2, pcall(redis.call, 'publish', 'news', 1))",
        "return 2 + redis.call('publish', 'new' .. redis.call('time')[2] .. math.random(), 1)",
        "return 2 + redis.call('publish', 'new' .. redis.call('publish', 'news', 1), 1)",
        "if redis.call('publish', 'news', 1) ~= 3 then redis.call('dbsize') end return 3",
        "redis.call('set', 'n' .. redis.call('publish', 'news', 1), 1) "
        "return 3 * redis.call('del', 'n0', 'n1', 'n3')",
    ],
)
def test_a_script_may_depend_on_the_count_in_any_way(client, script):
    assert client.eval(script, 1, "a") == 3


@pytest.mark.slow
def test_a_large_script_counts_more_channels_than_fit_into_one_question(client):
    script = """redis.call('set', KEYS[1], ARGV[1])
        local n = 0
        for i = 1, 600 do n = n + redis.call('publish', string.rep('old', 300) .. i, 1) end
        return n + redis.call('publish', 'news', 1)"""
    assert client.eval(script, 1, "large", "x" * 3_000_000) == 3

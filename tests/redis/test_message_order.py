"""Messages through one node keep the order of their commits (csrc/core/pubsub/outbox.h)."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

import dkv

CLIENTS, ROUNDS = 4, 40
SCRIPT = "redis.call('publish', 'order', ARGV[1]) return redis.call('rpush', KEYS[1], ARGV[1])"


def one_key(client, n):
    assert client.pipeline().rpush("commits", n).publish("order", n).execute()[1] == 2


def two_keys(client, n):
    client.pipeline().publish("order", n).rpush("commits", n).set(f"by {n % 7}", n, px=1).execute()


def script(client, n):
    client.eval(SCRIPT, 1, "commits", n)


def large(client, n):
    client.pipeline().rpush("commits", n).publish("order", f"{n:<70000}").execute()


def large_script(client, n):
    script(client, f"{n:<70000}")


def large_reply(client, n):
    long = f"long {n % 3}"
    client.pipeline().rpush("commits", n).publish("order", n).getset(long, bytes(70_000)).execute()


def deletion(client, n):
    client.pipeline().rpush("commits", n).publish("order", n).incr("gone").delete("gone").execute()


@pytest.mark.slow
def test_also_if_other_nodes_coordinate():
    kinds = [large_script, script, large_reply, two_keys, deletion, one_key]
    with dkv.Cluster(5, 3) as cluster:
        test_subscribers_of_all_nodes_see_the_order_of_commits(cluster, kinds)


@pytest.mark.parametrize(
    "kinds",
    [
        [one_key],
        pytest.param([two_keys, script], marks=pytest.mark.slow),
        pytest.param([one_key, two_keys, script, large, deletion], marks=pytest.mark.slow),
    ],
    ids=["one key", "transactions", "mixed"],
)
def test_subscribers_of_all_nodes_see_the_order_of_commits(cluster3, kinds):
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(CLIENTS) as pool:
        near, far = (
            stack.enter_context(redis.from_url(f"redis://{cluster3.plain_address(node)}"))
            for node in ("n1", "n2")
        )
        listeners = [stack.enter_context(client.pubsub()) for client in (near, far)]
        for listener in listeners:
            listener.subscribe("order")
            listener.get_message(timeout=60)
            stack.callback(listener.get_message, timeout=60)
            stack.callback(listener.unsubscribe)
        stack.callback(near.delete, "commits")
        list(pool.map(lambda n: kinds[n % len(kinds)](near, n), range(CLIENTS * ROUNDS)))
        commits = [item.strip() for item in near.lrange("commits", 0, -1)]
        for listener in listeners:
            assert [listener.get_message(timeout=60)["data"].strip() for _ in commits] == commits


def test_short_messages_do_not_overtake_large_ones(cluster3):
    sizes = [70_000, 1, 2**18, 2, 2**18 + 1, 3] * 3
    with (
        redis.from_url(f"redis://{cluster3.plain_address('n1')}") as near,
        redis.from_url(f"redis://{cluster3.plain_address('n2')}") as far,
        far.pubsub() as listener,
    ):
        listener.subscribe("sizes")
        listener.get_message(timeout=60)
        pipeline = near.pipeline(transaction=False)
        for size in sizes:
            pipeline.publish("sizes", bytes(size))
        pipeline.execute()
        assert [len(listener.get_message(timeout=60)["data"]) for _ in sizes] == sizes

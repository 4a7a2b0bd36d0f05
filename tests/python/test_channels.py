"""`client.publish` and `client.subscribe`."""

import asyncio
import itertools
import os
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from processes import wait_until

import dkv
from dkv.channels import Message


def test_messages_come_once_and_in_order(client3):
    with client3.subscribe("news", "sport", patterns="w*", codec="json", timeout=60) as messages:
        values = [*range(50), None, "x" * 1_000_000]
        assert all(client3.publish("news", value, codec="json") == 1 for value in values)
        assert client3.publish("other", 1) == 0
        client3.publish("weather", 7)
        assert [one.value for one in itertools.islice(messages, len(values))] == values
        assert next(messages) == Message("weather", 7, "w*")
    assert list(messages) == [] and messages.gaps == 0


def test_redis_clients_share_the_channels(cluster3, client3):
    url = f"redis://{cluster3.plain_address('n1')}"
    with redis.from_url(url) as other, client3.subscribe("shared", timeout=60) as ours:
        assert other.publish("shared", "hello") == 1
        assert next(ours) == Message("shared", b"hello")


def test_a_subscription_goes_on_after_an_error(client3):
    with client3.subscribe("quiet", codec="json", timeout=0.05) as messages:
        with pytest.raises(dkv.TimeoutError, match="no message"):
            next(messages)
        messages._timeout = 60
        client3.publish("quiet", "no JSON")
        client3.publish("quiet", "1")
        with pytest.raises(dkv.InvalidArgumentError, match="quiet"):
            next(messages)
        assert next(messages).value == 1


def test_bad_input_is_refused(client3):
    for wrong, words in [
        (client3.subscribe, "needs a channel"),
        (lambda: client3.subscribe("x" * 1025), "1,024 bytes"),
        (lambda: client3.publish("x", bytes(2**26 + 1)), "67,108,864 bytes"),
    ]:
        with pytest.raises(dkv.InvalidArgumentError, match=words):
            wrong()


def test_closing_ends_a_wait_in_another_thread(cluster3):
    with ThreadPoolExecutor(2) as pool:
        with cluster3.client() as client:
            first, second = client.subscribe("a"), client.subscribe("b")
            ends, fails = pool.submit(list, first), pool.submit(list, second)
            wait_until(lambda: first._is_waiting, "it waits")
            first.close()
            assert ends.result(60) == []
        assert isinstance(fails.exception(60), dkv.PreconditionError)
    with pytest.raises(dkv.PreconditionError, match="closed"):
        client.publish("a", "b")


@pytest.mark.parametrize("fault", ["kill", pytest.param("pause", marks=pytest.mark.long)])
def test_a_subscription_moves_to_another_node_and_says_so(dkv_cluster, fault):
    with (
        dkv_cluster.client(timeout=4) as client,
        client.subscribe("news", timeout=60) as messages,
        ThreadPoolExecutor(1) as pool,
    ):
        lost = messages._connection.node
        getattr(dkv_cluster, fault)(lost)
        with pytest.warns(RuntimeWarning, match="may have missed messages"):
            call = pool.submit(next, messages)
            wait_until(lambda: messages.gaps and messages._connection, "it has subscribed again")
        assert client.publish("news", "again", timeout=30) == 1
        assert call.result(60).value == b"again" and messages.gaps == 1
        if fault == "pause":
            dkv_cluster.resume(lost)


def test_a_publisher_leaves_a_dead_node(dkv_cluster, dkv_client):
    dkv_client.publish("news", "first")
    dkv_cluster.kill(dkv_client._channels._idle[0].node)
    assert dkv_client.publish("news", "second") == 0
    for node in dkv_cluster.nodes:
        if dkv_cluster.alive(node):
            dkv_cluster.kill(node)
    with pytest.raises(dkv.UnavailableError) as caught:
        dkv_client.publish("news", "third", timeout=0.2)
    assert caught.value.outcome == "not applied"


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_the_child_of_a_fork_has_its_own_connection(client3):
    with client3.subscribe("family", timeout=60) as messages:
        client3.publish("family", "before")
        if not (child := os.fork()):
            try:
                messages.close()
                os._exit(client3.publish("family", "child") - 1)
            finally:
                os._exit(2)
        assert os.waitpid(child, 0)[1] == 0
        client3.publish("family", "after")
        assert [next(messages).value for _ in range(3)] == [b"before", b"child", b"after"]


def test_asyncio_with_tls_in_another_database():
    async def main(cluster):
        async with (
            dkv.aio.connect(cluster.address("n1"), tls=cluster.tls, database=3, timeout=30) as db,
            db.subscribe("news", codec="str") as messages,
        ):
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(messages), 0.05)
            texts = [*map(str, range(20)), "x" * 1_000_000]
            assert await asyncio.gather(*(db.publish("news", text) for text in texts)) == [1] * 21
            assert [(await anext(messages)).value for _ in texts] == texts

    with dkv.Cluster(1, tls=True) as cluster:
        asyncio.run(main(cluster))


def test_nodes_need_a_client_port():
    with (
        dkv.Cluster(1, plain=False) as cluster,
        cluster.client() as client,
        pytest.raises(dkv.PreconditionError, match="client port"),
    ):
        client.subscribe("news")

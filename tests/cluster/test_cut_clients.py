"""A client of a `Cluster` is a member of a partition, with all kinds of connections.

tests/sim/test_shared_verbs.py has the experiments that also run on a `World`.
"""

import asyncio
import os
import time
from concurrent import futures
from concurrent.futures import ThreadPoolExecutor

import pytest
from processes import PATIENCE_S, wait_for_success, wait_until

import dkv
from dkv import aio

SHORT_S = 0.2
LOST = (dkv.TimeoutError, dkv.UnavailableError)


@pytest.fixture(scope="module", params=["plain", pytest.param("tls", marks=pytest.mark.slow)])
def shared(request):
    with dkv.Cluster(3, tls=request.param == "tls") as cluster:
        yield cluster


@pytest.fixture
def cluster(shared):
    yield shared
    shared.heal()


@pytest.fixture
def client(cluster):
    with cluster.client(timeout=PATIENCE_S) as client:
        yield client


@pytest.fixture
def witness(cluster):
    with cluster.client(timeout=PATIENCE_S, read="quorum") as client:
        yield client


def through_the_port(client, key, timeout=None):
    with client.pipeline(timeout=timeout) as pipeline:
        total = pipeline.increment(key)
        pipeline.execute()
    return total.value


def direct(client, key, timeout=None):
    return client.increment(key, timeout=timeout)


def arrival(witness, key, total):
    """A condition: the increment that follows has reached a node.

    If the client or the node stalls for 250 ms, the node refuses it as too late. The cut holds that
    answer back too, so the client sends it again only after the cut.
    """

    def failures():
        return sum(status.failed for status in witness.status().values())

    before = failures()
    return lambda: int(witness.get(key, 0)) == total or failures() > before


@pytest.mark.parametrize("increment", [direct, through_the_port])
@pytest.mark.parametrize("is_used", [False, True])
def test_a_call_waits_for_its_answer_until_the_cut_heals(
    cluster, client, witness, increment, is_used
):
    key = os.urandom(8)
    if is_used:
        increment(client, key)
    cluster.partition(cluster.nodes, {client}, one_way=True)
    has_arrived = arrival(witness, key, 1 + is_used)
    with ThreadPoolExecutor() as pool:
        call = pool.submit(increment, client, key)
        wait_until(has_arrived, "the request has arrived")
        assert not call.done()
        cluster.heal()
        assert call.result() == int(witness.get(key)) == 1 + is_used


@pytest.mark.parametrize("increment", [direct, through_the_port])
@pytest.mark.parametrize("one_way", [False, True])
def test_no_request_arrives_across_a_cut(cluster, client, witness, increment, one_way):
    key = os.urandom(8)
    increment(client, key)
    cluster.partition({client}, cluster.nodes, one_way=one_way)
    with pytest.raises(LOST):
        increment(client, key, SHORT_S)
    assert witness.get(key) == b"1"
    assert not any(client.status(timeout=SHORT_S).values())
    cluster.heal()
    wait_for_success(lambda: increment(client, key))


def test_a_client_reaches_the_nodes_of_its_own_group(cluster, client):
    cluster.partition({client}, {"n1", "n3"})
    wait_until(lambda: client.status(timeout=SHORT_S)["n2"], "n2 answers")
    assert not any(client.status(timeout=SHORT_S)[node] for node in ("n1", "n3"))


def test_a_subscription_gets_its_messages_after_the_cut(cluster, client, witness):
    with client.subscribe("news") as news, ThreadPoolExecutor() as pool:
        cluster.partition(cluster.nodes, {client}, one_way=True)
        message = pool.submit(next, news)
        assert witness.publish("news", "late") == 1
        with pytest.raises(futures.TimeoutError):
            message.result(SHORT_S)
        cluster.heal()
        assert message.result(PATIENCE_S).value == b"late"


def test_an_asyncio_client_is_cut_off_in_every_loop(cluster, witness):
    key, db = os.urandom(8), aio.connect(cluster, timeout=PATIENCE_S)

    async def increment():
        return await db.increment(key)

    async def increment_through_the_port():
        async with db.pipeline() as pipeline:
            pipeline.increment(key)
            return (await pipeline.execute())[0]

    async def count(work, total):
        has_arrived = arrival(witness, key, total)
        call = asyncio.ensure_future(work())
        await asyncio.to_thread(wait_until, has_arrived, "it arrives")
        assert not call.done()
        cluster.heal()
        assert await call == total
        await db.close()

    for total, work in enumerate((increment, increment_through_the_port), 1):
        cluster.partition(cluster.nodes, {db}, one_way=True)  # it has not connected yet
        asyncio.run(count(work, total))


def test_the_only_node_of_a_cluster_can_be_cut_from_its_client():
    with dkv.Cluster(1) as cluster, cluster.client() as client:
        client.put("key", "value")
        cluster.partition({"n1"}, {client})
        with pytest.raises(LOST):
            client.get("key", timeout=SHORT_S)
        cluster.heal()
        wait_for_success(lambda: client.get("key"))


def test_the_end_of_a_test_ends_the_cuts_of_its_clients(cluster, client):
    began = time.monotonic()
    cluster.partition(cluster.nodes, {client})
    cluster._end_faults(began)
    client.put("key", "value")


def test_wrong_members_cause_no_fault(cluster, client):
    with dkv.Cluster(1) as other, other.client() as stranger:
        for group, text in (
            ({client, stranger}, "another cluster"),
            ({client, 5}, "not 5"),
            (client, "even of one client"),
        ):
            with pytest.raises(dkv.InvalidArgumentError, match=text):
                cluster.partition(cluster.nodes, group)
    client.put("key", "value")


@pytest.mark.slow
def test_a_client_that_uses_grpc_is_refused():
    with (
        dkv.Cluster(1, plain=False) as cluster,
        cluster.client() as client,
        pytest.raises(dkv.PreconditionError, match="plain=False"),
    ):
        cluster.partition({"n1"}, {client})

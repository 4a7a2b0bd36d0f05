"""A node that reaches no majority sends Sentinel clients away, and still serves direct ones."""

import contextlib
import time

import pytest
import redis
import redis.sentinel
from failover import RECONNECT, cause, connect, master_of, node_at, wait_for_agreement
from processes import PATIENCE_S, wait_until

import dkv

VERDICT_S = 4  # silence, and the time until a node draws its conclusion


@contextlib.contextmanager
def failover_client(cluster, *sentinels):
    places = [cluster.plain_address(node).split(":") for node in sentinels]
    with (
        redis.sentinel.Sentinel(places, socket_timeout=PATIENCE_S) as sentinel,
        sentinel.master_for("mymaster") as client,
    ):
        yield client


def node_of(cluster, client):
    with contextlib.suppress(redis.ConnectionError):
        client.ping()
        return node_at(cluster, *client.connection_pool.master_address)
    return None


@pytest.mark.parametrize(
    ("size", "minority"), [(3, ["n1"]), pytest.param(5, ["n1", "n2"], marks=pytest.mark.slow)]
)
def test_even_idle_clients_leave_a_master_that_they_have_never_asked(size, minority):
    with dkv.Cluster(size) as cluster, failover_client(cluster, "n3") as client:
        wait_until(lambda: master_of(cluster, "n3") == "n1", "n3 names n1")
        with cluster.client(timeout=PATIENCE_S) as own:
            keys = [f"key{i}" for i in range(50)]
            own.put_many(dict.fromkeys(keys, "value"))
            key = next(key for key in keys if "n1" in own.ring.replicas(key))
        client.ping()
        cause(cluster, "cut", *minority)
        wait_until(lambda: node_of(cluster, client) not in [None, *minority], "the client moves")
        with connect(cluster, "n1", retry=RECONNECT) as direct:
            assert direct.get(key) == "value"
        cluster.heal()
        wait_until(lambda: master_of(cluster, "n1") == "n1", "n1 is the master again")


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["cut", "kill"])
def test_a_lone_node_knows_no_master_from_the_first_question_on(fault):
    with dkv.Cluster(3) as cluster, connect(cluster, "n3") as direct:
        number = direct.client_id()
        cause(cluster, fault, "n1", "n2")
        time.sleep(2)  # n3 has not heard them lately
        assert master_of(cluster, "n3") is None
        assert not direct.sentinel_masters()
        for question in "MASTER", "REPLICAS":
            with pytest.raises(redis.ResponseError, match="reaches no majority"):
                direct.execute_command("SENTINEL", question, "mymaster")
        assert direct.client_id() == number  # no Sentinel has ever sent a client here


@pytest.mark.slow
def test_subscribers_are_sent_away_too():
    with dkv.Cluster(3) as cluster, connect(cluster, "n1") as client, client.pubsub() as news:
        wait_until(lambda: master_of(cluster, "n1") == "n1", "n1 names itself")
        news.subscribe("news")
        assert news.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
        cause(cluster, "cut", "n1")
        with pytest.raises(redis.ConnectionError):
            news.get_message(timeout=PATIENCE_S)


@pytest.mark.slow
def test_a_node_that_reaches_both_sides_does_not_name_the_one_that_is_cut_off():
    with dkv.Cluster(5) as cluster, failover_client(cluster, "n2") as client:
        assert wait_for_agreement(cluster) == "n1"
        client.ping()
        cluster.partition(["n1"], ["n3", "n4", "n5"])
        wait_until(lambda: node_of(cluster, client) == "n2", "the client moves")


@pytest.mark.slow
@pytest.mark.parametrize(("size", "dead"), [(2, ["n2"]), (5, ["n2", "n3"])])
def test_a_master_keeps_its_clients_after_a_stall_and_with_half_of_the_nodes(size, dead):
    with dkv.Cluster(size) as cluster, connect(cluster, "n1") as client:
        assert wait_for_agreement(cluster) == "n1"
        number = client.client_id()
        cluster.pause("n1")
        time.sleep(VERDICT_S)
        cluster.resume("n1")
        cause(cluster, "kill", *dead)
        for _ in range(10):
            assert master_of(cluster, "n1") == "n1" and client.client_id() == number
            time.sleep(VERDICT_S / 10)

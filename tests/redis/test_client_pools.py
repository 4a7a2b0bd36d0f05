"""Default nodes take the loads that a default Redis takes, and settings move the limits."""

import pytest
from processes import wait_until
from redis_clients import connect
from tracking_client import Client

import dkv


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(1) as cluster:
        yield cluster


def send_in_parts(client, command, names):
    for at in range(0, len(names), 200):
        client.send(" ".join([command, *names[at : at + 200]]))
        for _ in names[at : at + 200]:
            last = client.read()
    return last


@pytest.mark.parametrize(
    ("n_subscribers", "n_messages", "size"),
    [(2, 400, 100_000), pytest.param(150, 1, 1 << 20, marks=pytest.mark.slow)],
)
def test_subscribers_that_pause_get_a_burst(cluster, n_subscribers, n_messages, size):
    address = cluster.plain_address("n1")
    clients = [Client(address, f"SUBSCRIBE {size}") for _ in range(n_subscribers)]
    with connect(cluster) as r:
        assert all(r.publish(size, "x" * size) == n_subscribers for _ in range(n_messages))
    for client in clients:
        assert all(len(client.read()[2]) == size for _ in range(n_messages))


@pytest.mark.slow
@pytest.mark.parametrize(("command", "n"), [("SUBSCRIBE", 120_000), ("PSUBSCRIBE", 20_000)])
def test_a_connection_has_many_subscriptions(cluster, command, n):
    client = Client(cluster.plain_address("n1"), "PING")
    assert send_in_parts(client, command, [f"user:{i}:*" for i in range(n)])[2] == n
    with connect(cluster) as r:
        r.publish("user:7:*", "hello")
    assert client.read()[-1] == "hello"


def test_an_inline_command_can_have_64_kib(cluster):
    client, text = Client(cluster.plain_address("n1"), "PING"), "x" * (2**16 - len("ECHO \r\n"))
    assert client(f"ECHO {text}") == [text]
    assert "too big inline request" in client(f"ECHO {text}x")[0]


def test_pubsub_takes_a_pattern_with_a_long_prefix(cluster):
    address, name = cluster.plain_address("n1"), "n" * 200
    subscriber, client = Client(address, f"SUBSCRIBE {name}:1"), Client(address, "PING")
    assert client(f"PUBSUB CHANNELS {name}:*") == [[subscriber.first[0][1]]]
    assert "64 bytes" in client(f"PUBSUB CHANNELS *{name}")[0]


@pytest.mark.slow
def test_workers_keep_their_caches_and_outlast_a_reset(cluster):
    """Their keys take more than `limits.client_memory`."""
    keys = [f"{i:04000}" for i in range(1100)]
    clients = [Client(cluster.plain_address("n1")) for _ in range(32)]
    for client in clients:
        client(" ; ".join(f"GET {key}" for key in keys))
    assert all(client("PING") and not client.outdated for client in clients)
    Client(cluster.plain_address("n1"), "CLIENT TRACKING ON BCAST")  # causes the reset
    for client in clients:
        client.expect(*keys)


@pytest.mark.slow
def test_clients_wait_for_ten_thousand_keys():
    with dkv.Cluster(3) as cluster, connect(cluster, "n1") as r:
        *clients, extra = [Client(cluster.plain_address("n1"), "PING") for _ in range(11)]
        for i, client in enumerate(clients):
            client.send(" ".join(["BLPOP", *(f"{i}:{k}" for k in range(1000)), "0"]))
        wait_until(lambda: r.info("clients")["blocked_clients"] == 10, "all clients wait")
        assert extra("BLPOP more 0")[0].startswith("TRYAGAIN")
        for i, client in enumerate(clients):
            r.rpush(f"{i}:999", "job")
            assert client.read() == [f"{i}:999", "job"]


def test_many_clients_list_keys_at_once(cluster3):
    clients = [Client(cluster3.plain_address("n1"), "PING") for _ in range(200)]
    for client in clients:
        client.send("KEYS nothing*")
    assert all(client.read() == [] for client in clients)


@pytest.mark.slow
@pytest.mark.parametrize("limits", [{}, {"client_memory": 256 << 20}])
def test_client_memory_limits_the_reply_to_keys(limits):
    with dkv.Cluster(1, limits=limits) as cluster, connect(cluster) as r:
        for at in range(0, 2200, 50):
            r.mset({f"{i:016000}": "" for i in range(at, at + 50)})
        (reply,) = Client(cluster.plain_address("n1"), "KEYS *").first
        assert len(reply) == 2200 if limits else "limits.client_memory" in reply

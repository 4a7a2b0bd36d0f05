"""Every node answers as a Sentinel, so clients outlast the loss of their node.

test_node_js.py and tests/foreign/test_go.py check the same for ioredis, node-redis and go-redis,
and test_library_settings.py for job queues and Django.
"""

import contextlib
import os
import signal
import socket
import sys
import time
from pathlib import Path

import failover
import pytest
import redis
import redis.sentinel
from failover import connect, master_of, primary_of, wait_for_agreement
from processes import PATIENCE_S, wait_until
from redis.backoff import NoBackoff
from redis.retry import Retry

import dkv


def ask(client, *words):
    return client.execute_command("SENTINEL", *words)


def place(cluster, node):
    return cluster.plain_address(node).replace(":", " ")


def follow(client):
    events = client.pubsub()
    events.subscribe("+switch-master")
    assert events.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
    return events


def wait_for_event(events, name, new_master):
    """Returns the former master. A busy machine may cause other events before."""
    while True:
        words = events.get_message(timeout=PATIENCE_S)["data"].split()
        if words[0] == name and " ".join(words[3:]) == new_master:
            return " ".join(words[1:3])


@pytest.mark.parametrize("protocol", [2, 3])
def test_all_nodes_name_the_same_master_under_any_name(cluster3, protocol):
    assert wait_for_agreement(cluster3) == "n1"
    host, port = place(cluster3, "n1").split()
    with connect(cluster3, "n2", protocol=protocol) as client:
        words = ask(client, "MASTER", "any")
        master = (
            words if isinstance(words, dict) else dict(zip(words[::2], words[1::2], strict=True))
        )
        assert [master[key] for key in ("name", "ip", "port", "flags")] == [
            "any",
            host,
            port,
            "master",
        ]
        assert master["num-other-sentinels"] == "2" == str(len(ask(client, "SENTINELS", "any")))
        assert master["num-slaves"] == "2" == str(len(ask(client, "REPLICAS", "any")))
        assert ask(client, "REPLICAS", "any") == ask(client, "SLAVES", "any")
        assert ask(client, "MYID") == client.execute_command("CLUSTER", "MYID")
    for name in "mymaster", "local":
        with redis.sentinel.Sentinel(
            [(host, int(port))], sentinel_kwargs={"protocol": protocol}
        ) as sentinel:
            assert sentinel.discover_master(name) == (host, int(port))
            with sentinel.slave_for(name) as reader:
                assert reader.ping()


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("SENTINEL FAILOVER shop", "nodes fail over by themselves"),
        ("SENTINEL MASTER", "wrong number of arguments for 'sentinel.master'"),
        ("SENTINEL MASTER " + "x" * 257, "at most 256 bytes"),
        ("FUNCTION DUMP", "`dkv import` copy libraries"),
        ("SWAPDB 0 1", "dkv cannot swap databases"),
    ],
    ids=lambda text: text[:24],
)
def test_errors_name_their_cause(cluster3, command, error):
    with connect(cluster3, "n1") as client, pytest.raises(redis.ResponseError, match=error):
        client.execute_command(*command.split())


@pytest.mark.parametrize("question", ["MASTER", "GET-MASTER-ADDR-BY-NAME"])
@pytest.mark.parametrize("name", ["shop 127.0.0.1 1 127.0.0.1 2", "shop\t1", "shop\0"])
def test_a_name_cannot_bring_an_address_into_events(cluster3, question, name):
    with connect(cluster3, "n1") as client, pytest.raises(redis.ResponseError, match="one word"):
        ask(client, question, name)


def test_nobody_imitates_an_event_once_the_cluster_serves_as_a_sentinel():
    with dkv.Cluster(1) as cluster, connect(cluster, "n1") as client, client.pubsub() as events:
        events.subscribe("+switch-master", "end")
        assert [events.get_message(timeout=60)["data"] for _ in range(2)] == [1, 2]
        assert client.publish("+switch-master", "of an earlier program") == 1
        ask(client, "MASTER", "shop")
        with pytest.raises(redis.ResponseError, match="only nodes publish"):
            client.publish("+switch-master", "elsewhere")
        client.eval("redis.call('publish', '+switch-master', 'elsewhere')", 0)
        client.publish("end", "last")
        got = [events.get_message(timeout=60)["data"] for _ in range(2)]
        assert got == ["of an earlier program", "last"]


def test_a_listed_name_is_found_and_reserves_the_events_from_the_start():
    with dkv.Cluster(1, listen=failover.LISTEN) as cluster, connect(cluster, "n1") as client:
        with pytest.raises(redis.ResponseError, match="only nodes publish"):
            client.publish("+switch-master", "elsewhere")
        masters = client.sentinel_masters()
        assert list(masters) == ["mymaster", "local", "shop"]
        assert "listen.plain_masters" in masters["mymaster"]["hint"]


def kill_as_publisher(cluster, node):
    """The crash of a node that has published nothing would close no subscriber."""
    with connect(cluster, node) as client:
        client.publish("news", "")
    cluster.kill(node)


@pytest.mark.slow
def test_until_the_master_has_a_name_a_crash_closes_the_subscribers_of_events():
    with dkv.Cluster(2) as cluster:
        client = connect(cluster, "n1", retry=Retry(NoBackoff(), 0))
        with client, follow(client) as events:
            kill_as_publisher(cluster, "n2")
            cluster.start("n2")
            with pytest.raises(redis.ConnectionError):
                events.get_message(timeout=PATIENCE_S)


@pytest.mark.slow
def test_subscribers_learn_each_new_master_also_at_a_node_that_nobody_has_asked():
    with dkv.Cluster(3) as cluster, connect(cluster, "n3") as client:
        n1, n2 = place(cluster, "n1"), place(cluster, "n2")
        with connect(cluster, "n1") as first:
            ask(first, "GET-MASTER-ADDR-BY-NAME", "shop")
        with follow(client) as events:
            assert client.pubsub_numsub("+switch-master") == [("+switch-master", 1)]
            cluster.restart("n2")  # so n3 has had time to learn the name
            for fault, repair in (cluster.pause, cluster.resume), (cluster.kill, cluster.start):
                fault("n1")
                wait_for_event(events, "shop", n2)
                wait_until(lambda: master_of(cluster, "n2") == "n2", "n2 names itself")
                assert primary_of(cluster, "n3") != "n1"
                assert client.set("key", "value")
                repair("n1")
                assert wait_for_event(events, "shop", n1) == n2


def wait_for_message(events, channel, text):
    while True:
        message = events.get_message(timeout=PATIENCE_S)
        if (message["channel"], message["data"]) == (channel, text):
            return


def test_a_pattern_gets_the_new_master_at_a_node_that_nobody_has_asked():
    with dkv.Cluster(3) as cluster, connect(cluster, "n3") as client, client.pubsub() as events:
        with connect(cluster, "n1") as first:
            ask(first, "MASTER", "shop")
        events.psubscribe("*")
        assert events.get_message(timeout=PATIENCE_S)["type"] == "psubscribe"

        def knows_the_name():
            with contextlib.suppress(redis.ResponseError):
                client.publish("+reboot", "")
                return False
            return True

        wait_until(knows_the_name, "n3 reserves the channels")
        wait_until(lambda: primary_of(cluster, "n3"), "n3 has observed the others")
        cluster.kill("n1")
        switch = f"shop {place(cluster, 'n1')} {place(cluster, 'n2')}"
        wait_for_message(events, "+switch-master", switch)


def test_readers_find_replicas_and_hear_when_one_goes_or_comes():
    with dkv.Cluster(3) as cluster, connect(cluster, "n2") as client, client.pubsub() as events:
        assert wait_for_agreement(cluster) == "n1"
        n1, n2, n3 = ((h, int(p)) for h, p in (place(cluster, n).split() for n in cluster.nodes))
        assert client.role() == ["master", 0, []]  # for programs with one address
        with redis.sentinel.Sentinel([n1], min_other_sentinels=2) as sentinel:
            assert sentinel.discover_slaves("mymaster") == [n2, n3]
            wait_until(lambda: client.role() == ["slave", *n1, "connected", 0], "n2 is a replica")
            assert client.info()["role"] == "master" and client.set("key", "value")
            with (
                sentinel.master_for("mymaster") as writer,
                sentinel.slave_for("mymaster") as reader,
            ):
                assert writer.role()[0] == b"master"
                assert writer.set("key", "new") and reader.get("key") == b"new"
            events.subscribe("+sdown", "-sdown")
            assert [events.get_message(timeout=PATIENCE_S)["data"] for _ in range(2)] == [1, 2]
            ask(client, "MASTER", "mymaster")

            def about(node):
                master = f"@ mymaster {place(cluster, 'n1')}"
                return f"slave {cluster.plain_address(node)} {place(cluster, node)} {master}"

            kill_as_publisher(cluster, "n3")
            wait_for_message(events, "+sdown", about("n3"))
            wait_until(lambda: sentinel.discover_slaves("mymaster") == [n2], "n1 notices it")
            assert sentinel.discover_master("mymaster") == n1
            down = {one["port"]: one["is_sdown"] for one in client.sentinel_sentinels("mymaster")}
            assert down == {n1[1]: False, n3[1]: True}
            assert len(client.execute_command("CLUSTER", "SLOTS")[0][2:]) == 2
            cluster.start("n3")
            wait_for_message(events, "-sdown", about("n3"))
            wait_for_message(events, "-sdown", about(cluster.add()))


def test_role_changes_only_for_the_machines_of_readers():
    def first_lines(machine, node, command):
        host, port = place(cluster, node).split()
        with socket.create_connection((host, int(port)), PATIENCE_S, (machine, 0)) as one:
            one.sendall(command + b"\r\nQUIT\r\n")
            with one.makefile("rb") as answers:
                return answers.read().split()[:3]

    def role_for(machine):
        return first_lines(machine, "n2", b"ROLE")[2]

    with dkv.Cluster(2) as cluster:
        assert wait_for_agreement(cluster) == "n1"
        for reader in "127.0.0.2", "127.0.0.3":
            assert role_for(reader) == b"master"
            assert first_lines(reader, "n1", b"SENTINEL REPLICAS any")[0] == b"*1"
            wait_until(lambda reader=reader: role_for(reader) == b"slave", "n2 knows the reader")
        assert role_for("127.0.0.2") == b"slave" and role_for("127.0.0.1") == b"master"


@pytest.mark.long
def test_all_nodes_name_the_next_one():
    """`pytest -rP` shows how long they have needed."""
    with dkv.Cluster(3) as cluster:

        def all_name(master, nodes):
            wait_until(lambda: {master_of(cluster, n) for n in nodes} == {master}, master)

        for fault, repair in ("kill", "start"), ("pause", "resume"), ("stop", "start"):
            all_name("n1", cluster.nodes)
            began = time.monotonic()
            getattr(cluster, fault)("n1")
            all_name("n2", ["n2", "n3"])
            print(f"{fault}: {time.monotonic() - began:.2f} s")
            getattr(cluster, repair)("n1")


def test_a_node_without_a_majority_announces_no_master():
    """Jedis would leave the healthy master for a node that is cut off."""
    with dkv.Cluster(3) as cluster, connect(cluster, "n3") as client, follow(client) as events:
        assert wait_for_agreement(cluster) == "n1"
        ask(client, "MASTER", "shop")
        cluster.kill("n2")
        cluster.kill("n1")
        wait_until(lambda: master_of(cluster, "n3") is None, "n3 finds no other node")
        cluster.start("n2")
        heard = []
        while place(cluster, "n2") not in heard:
            heard.append(" ".join(events.get_message(timeout=PATIENCE_S)["data"].split()[3:]))
        assert place(cluster, "n3") not in heard


def test_the_master_changes_before_its_node_stops():
    """Half a command keeps the node from telling its peers that it leaves."""
    with dkv.Cluster(3) as cluster, connect(cluster, "n1") as own, connect(cluster, "n3") as other:
        assert wait_for_agreement(cluster) == "n1"
        with follow(own) as here, follow(other) as there:
            slow = own.connection_pool.get_connection()
            slow.send_packed_command([b"*2\r\n$4\r\nECHO\r\n$1000000\r\n"])
            os.kill(cluster.pid("n1"), signal.SIGTERM)
            wait_for_event(here, "x", place(cluster, "n2"))
            sent = 0
            while not (event := there.get_message(timeout=0.05)):
                slow.send_packed_command([b"."])
                sent += 1
            assert event["data"] == f"x {place(cluster, 'n1')} {place(cluster, 'n2')}"
            slow.send_packed_command([b"." * (1000000 - sent) + b"\r\n"])
            assert len(slow.read_response()) == 1000000


def test_a_node_without_links_names_no_node_that_hangs():
    with dkv.Cluster(3, timing={"idle_ms": 100}) as cluster:
        wait_until(lambda: not links(cluster), "idle nodes close their links")
        cluster.pause("n1")
        assert master_of(cluster, "n3") != "n1" != primary_of(cluster, "n2")
        wait_until(lambda: master_of(cluster, "n3") == "n2", "n3 names n2")


def links(cluster):
    """The number of open connections to the nodes' ports for each other."""
    ports = tuple(f":{int(a.rpartition(':')[2]):04X}" for a in cluster.addresses.values())
    tables = [Path("/proc/net", name) for name in ("tcp", "tcp6")]
    rows = [row.split() for t in tables if t.exists() for row in t.read_text().splitlines()]
    return sum(row[1].endswith(ports) and row[3] == "01" for row in rows)


# ---- libraries ----

REDIS_PY = """
import sys, time, redis, redis.sentinel

nodes = [(address.split(":")[0], int(address.split(":")[1])) for address in sys.argv[1:]]
sentinel = redis.sentinel.Sentinel(nodes, socket_timeout=0.5)
client = sentinel.master_for("shop", socket_timeout=3)
while True:
    try:
        client.set("key", "value")
        client.incr("turns")
    except redis.RedisError as error:
        print(repr(error), file=sys.stderr)
    time.sleep(0.05)
"""


@pytest.mark.long
@pytest.mark.parametrize("fault", failover.SENTINEL_FAULTS)
def test_redis_py_goes_on(n_nodes, tmp_path, fault):
    failover.check(tmp_path, n_nodes, fault, [sys.executable, "-c", REDIS_PY])


@pytest.mark.release
@pytest.mark.xdist_group("java")
@pytest.mark.parametrize("fault", failover.FAULTS)
def test_jedis_goes_on(n_nodes, tmp_path, java, fault):
    command = ["java", "-XX:TieredStopAtLevel=1", "-cp", "lib/*", "Failover.java"]
    failover.check(tmp_path, n_nodes, fault, command, cwd=java)


@pytest.mark.release
@pytest.mark.xdist_group("java")
@pytest.mark.parametrize("fault", failover.FAULTS)
@pytest.mark.parametrize("victim", ["n1", "n2"], ids=["master", "replica"])
def test_lettuce_goes_on_reading_from_replicas(n_nodes, tmp_path, java, victim, fault):
    command = ["java", "-XX:TieredStopAtLevel=1", "-cp", "lib/*", "Readers.java"]
    failover.check(tmp_path, n_nodes, fault, command, victim=victim, cwd=java)

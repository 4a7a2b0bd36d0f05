"""A planned restart is a pause: requests wait for it, and none fails."""

import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest
import redis
from chaos import restarts
from processes import wait_for_status, wait_until

import dkv


def terminate(cluster, node):
    """Stops the node as for a restart, but does not start it."""
    os.kill(cluster.pid(node), signal.SIGTERM)
    wait_until(lambda: not cluster.alive(node), f"{node} has ended")


def connect(cluster, node):
    host, port = cluster.plain_address(node).split(":")
    return socket.create_connection((host, int(port)), timeout=30)


def check(cluster, *arguments):
    command = [sys.executable, "-m", "dkv", "restart", "--connect", cluster.address("n1")]
    return subprocess.run([*command, *arguments], capture_output=True, text=True)


def test_clients_notice_nothing_of_a_rolling_restart():
    """`make bench-restarts` does the same with more keys and restarts."""
    with dkv.Cluster(4) as cluster:
        before = [cluster.pid(node) for node in cluster.nodes]
        report = restarts.run(
            cluster, 500, [partial(cluster.restart, "n2"), cluster.rolling_restart], 3
        )
        assert not set(before) & {cluster.pid(node) for node in cluster.nodes}
    assert report.faults == []
    assert len(report.requests) == 6  # both clients have done all three operations


def test_requests_wait_for_a_node_that_has_announced_its_return():
    with (
        dkv.Cluster(3, listen={"plain_write": "set_all"}) as cluster,
        cluster.client(timeout=30) as client,
        connect(cluster, "n1") as port,
        connect(cluster, "n1") as impatient,
        ThreadPoolExecutor() as pool,
    ):
        terminate(cluster, "n3")
        with pytest.raises(dkv.UnavailableError, match=r"n3 \(restarting\)") as caught:
            client.put("short", "value", timeout=0.3)
        assert (caught.value.outcome, caught.value.nodes) == ("not applied", ("n3",))
        client.put("read", "value", write="quorum")
        put = pool.submit(client.put, "own", "value")
        get = pool.submit(client.get, "read", read="all")
        port.sendall(b"SET key first\r\nSET key second\r\nGET key\r\n")
        impatient.sendall(b"SET gone value\r\n")
        wait_for_status(client, "n1", lambda status: status.requests == 2)
        impatient.close()
        wait_for_status(client, "n1", lambda status: status.requests == 1)
        cluster.start("n3")
        assert (sorted(put.result().replicas), get.result()) == (["n1", "n2", "n3"], b"value")
        answers = b"+OK\r\n+OK\r\n$6\r\nsecond\r\n"
        assert port.makefile("rb").read(len(answers)) == answers
        assert client.get_many(["short", "gone"], read="all") == [None, None]


@pytest.mark.slow
def test_nobody_waits_for_a_node_that_was_stopped_or_has_crashed():
    with dkv.Cluster(3) as cluster, cluster.client(timeout=60) as client:
        client.put("key", "value")
        cluster.stop("n3")
        with pytest.raises(dkv.UnavailableError, match=r"n3 \(not reachable\)"):
            client.put("key", "value")
        cluster.start("n3")
        terminate(cluster, "n3")
        cluster.kill("n2")
        port = redis.Redis.from_url(f"redis://{cluster.plain_address('n1')}")
        with port, pytest.raises(redis.ResponseError, match=r"n2 \(not reachable\)"):
            port.set("key", "value")
        with pytest.raises(dkv.PreconditionError, match="n2 is not running"):
            cluster.rolling_restart()


def test_a_redis_connection_ends_after_the_commands_that_have_arrived():
    """A client would repeat its whole pipeline otherwise."""
    with dkv.Cluster(3) as cluster, connect(cluster, "n1") as port:
        answers = port.makefile("rb")
        port.sendall(b"INCR counter\r\n" * 10)
        assert answers.readline() == b":1\r\n"
        terminate(cluster, "n1")
        assert answers.read() == b"".join(b":%d\r\n" % i for i in range(2, 11))


def test_the_check_names_what_is_in_the_way():
    with dkv.Cluster(3) as cluster:
        cluster.restart("n2")
        wait_until(lambda: check(cluster, "--check", "n2").returncode == 0, "n2 may stop")
        cluster.stop("n3")
        refused = check(cluster, "--check", "n2")
        assert refused.returncode == 3
        assert "do not stop n2 now: n3 does not answer" in refused.stderr
        assert check(cluster, "--check", "n9").returncode == check(cluster, "n2").returncode == 2
        cluster.start("n3")
        allowed = wait_until(lambda: check(cluster, "--check", "n3").stdout, "n3 may stop")
        assert "n3 may be restarted now" in allowed and "opened its store in" in allowed

"""The memory of a node has a limit, which the manual states, whatever its clients do."""

import contextlib
import re
import select
import socket
import time
from pathlib import Path

import http2
import pytest
from processes import PATIENCE_S, peak_mib, wait_for_status, wait_until

import dkv
import support

VALUE_BYTES = 1_000_000
MOST_MIB = 256 + 200  # unread replies, and everything else


def resident_mib(pid: int) -> int:
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * 4096 >> 20


def connect(stack: contextlib.ExitStack, cluster: dkv.Cluster) -> http2.Connection:
    return stack.enter_context(contextlib.closing(http2.Connection(cluster.address("n1"))))


def await_last_get(client: dkv.Client, least: int) -> None:
    """Waits until the node has taken at least so many gets, and takes no more."""
    wait_for_status(client, "n1", lambda status: status.gets >= least)
    before = None
    while before != (before := client.status()["n1"].gets):
        time.sleep(0.5)


@pytest.mark.slow
@pytest.mark.parametrize(("path", "connections", "gets"), [("Get", 2, 400), ("Session", 60, 40)])
def test_unread_replies_have_a_limit(path, connections, gets):
    """The others still get their answers."""
    with dkv.Cluster(1) as cluster, cluster.client() as client, contextlib.ExitStack() as stack:
        client.put("large", bytes(VALUE_BYTES))
        for _ in range(connections):
            connection = connect(stack, cluster)
            if path == "Get":
                for _ in range(gets):
                    connection.call("/dkv.v1.KV/Get", http2.get_request(b"large"))
            else:
                connection.call("/dkv.v1.KV/Session", http2.get_batch(b"large", gets))
        # A session's gets wait for its replies, and those that wait when it is closed never run.
        least = connections * gets // 2 if path == "Get" else (256 << 20) // VALUE_BYTES
        await_last_get(client, least)
        assert client.get("large", timeout=PATIENCE_S) == bytes(VALUE_BYTES)
        assert resident_mib(cluster.pid("n1")) < MOST_MIB
        if path == "Session":
            wait_until(lambda: "too slowly" in cluster.logs("n1"), "the log does not say why")


@pytest.mark.slow
def test_connections_that_nobody_reads_are_closed():
    """Their clients allow the node to send, so gRPC keeps the replies until it can write them."""
    connections, gets = 60, 50
    with dkv.Cluster(1) as cluster, cluster.client() as client, contextlib.ExitStack() as stack:
        client.put("large", bytes(VALUE_BYTES))
        for _ in range(connections):
            connection = http2.Connection(cluster.address("n1"), http2.WINDOW_MAX)
            stack.enter_context(contextlib.closing(connection))
            for _ in range(gets):
                connection.call("/dkv.v1.KV/Get", http2.get_request(b"large"))
        wait_for_status(client, "n1", lambda status: status.gets >= connections * gets)
        assert client.get("large", timeout=PATIENCE_S) == bytes(VALUE_BYTES)
        assert resident_mib(cluster.pid("n1")) << 20 < stated_bytes(0)


@pytest.mark.long
def test_open_calls_have_a_limit():
    """Calls whose request never comes keep their headers in memory."""
    with dkv.Cluster(1) as cluster, cluster.client() as client, contextlib.ExitStack() as stack:
        client.put("key", b"value")
        for _ in range(50):
            connection = connect(stack, cluster)
            for _ in range(1_000):
                connection.call("/dkv.v1.KV/Get", None, more=b"x" * 8_000)
            assert client.get("key", timeout=PATIENCE_S) == b"value"
        assert resident_mib(cluster.pid("n1")) < MOST_MIB


def connect_redis(stack: contextlib.ExitStack, cluster: dkv.Cluster) -> socket.socket:
    host, _, port = cluster.plain_address("n1").rpartition(":")
    return stack.enter_context(socket.create_connection((host, int(port)), PATIENCE_S))


@pytest.mark.slow
def test_answers_that_wait_for_a_slow_write_have_a_limit():
    with dkv.Cluster(3) as cluster, cluster.client() as client, contextlib.ExitStack() as stack:
        client.put("large", bytes(VALUE_BYTES))
        connections = [connect_redis(stack, cluster) for _ in range(300)]
        cluster.pause("n2")
        for i, connection in enumerate(connections):
            connection.sendall(b"SET key%d value\r\n" % i + b"GET large\r\n" * 30)
        for connection in connections:
            with contextlib.suppress(ConnectionResetError):
                connection.recv(1)  # its write has failed, or the node has closed it
        assert peak_mib(cluster.pid("n1")) < MOST_MIB
        cluster.resume("n2")


def read_values(connection: socket.socket, n: int) -> None:
    answer = b"$%d\r\n%s\r\n" % (VALUE_BYTES, bytes(VALUE_BYTES))
    with connection.makefile("rb") as lines:
        for _ in range(n):
            head = lines.readline()
            assert head.startswith(b"$"), head
            assert head + lines.read(VALUE_BYTES + 2) == answer


@pytest.mark.slow
def test_a_crowd_gets_large_values_in_turn():
    """A node that read all of them at once would not answer the other nodes meanwhile."""
    n = 300
    with dkv.Cluster(1) as cluster, cluster.client() as client, contextlib.ExitStack() as stack:
        client.put("large", bytes(VALUE_BYTES))
        connections = [connect_redis(stack, cluster) for _ in range(n)]
        for connection in connections:
            connection.sendall(b"PING\r\n")
            assert connection.recv(100) == b"+PONG\r\n"
        before = peak_mib(cluster.pid("n1"))
        cluster.pause("n1")
        for connection in connections:
            connection.sendall(b"GET large\r\n")
        cluster.resume("n1")
        for connection in connections:
            read_values(connection, 1)
        assert peak_mib(cluster.pid("n1")) - before < 80


def key_of(cluster: dkv.Cluster, owner: str) -> str:
    return next(key for key in map("key{}".format, range(100)) if cluster.ring.owner(key) == owner)


def put_elsewhere(cluster: dkv.Cluster) -> bytes:
    """Puts a large value that n1 does not hold, and returns the command that gets it."""
    key = key_of(cluster, "n2")
    with cluster.client() as client:
        client.put(key, bytes(VALUE_BYTES))
    return f"GET {key}\r\n".encode()


@pytest.mark.slow
def test_a_crowd_does_not_overfill_the_link_to_another_node():
    with dkv.Cluster(2, 1) as cluster, contextlib.ExitStack() as stack:
        get = put_elsewhere(cluster)
        connections = [connect_redis(stack, cluster) for _ in range(200)]
        for connection in connections:
            connection.sendall(get)
            read_values(connection, 1)
        cluster.pause("n1")
        for connection in connections:
            connection.sendall(get)
        cluster.resume("n1")
        for connection in connections:
            read_values(connection, 1)


@pytest.mark.slow
def test_only_gets_from_other_nodes_queue_behind_a_crowd():
    """The crowd waits for a node that is paused, so it ends only with its deadlines."""
    with (
        dkv.Cluster(2, 1, timing={"silence_ms": 60_000}) as cluster,
        contextlib.ExitStack() as stack,
    ):
        get = put_elsewhere(cluster)
        own = key_of(cluster, "n1")
        other, *crowd = (connect_redis(stack, cluster) for _ in range(100))
        for connection in (other, *crowd):
            connection.sendall(get)
            read_values(connection, 1)
        cluster.pause("n2")
        for connection in crowd:
            connection.sendall(get)
        assert select.select(crowd, [], [], PATIENCE_S)[0]
        other.sendall(f"SET {own} 1\r\nGET {own}\r\n".encode())
        with other.makefile("rb") as answers:
            assert answers.read(12) == b"+OK\r\n$1\r\n1\r\n"
        assert len(select.select(crowd, [], [], 0)[0]) < len(crowd)
        cluster.resume("n2")


@pytest.mark.slow
def test_a_pipeline_of_large_values_may_follow_small_ones():
    """The node expects short answers then."""
    with dkv.Cluster(1) as cluster, cluster.client() as client, contextlib.ExitStack() as stack:
        client.put("large", bytes(VALUE_BYTES))
        connection = connect_redis(stack, cluster)
        for _ in range(100):
            connection.sendall(b"GET missing\r\n")
            assert connection.recv(100) == b"$-1\r\n"
        connection.sendall(b"GET large\r\n" * 250)
        read_values(connection, 250)


@pytest.mark.slow
def test_stalled_uploads_make_room_for_others():
    """Further large values are not refused meanwhile. Idle clients stay."""
    head = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n" % VALUE_BYTES
    rest = bytes(VALUE_BYTES) + b"\r\n"
    with dkv.Cluster(1) as cluster, cluster.client() as client, contextlib.ExitStack() as stack:
        client.put("medium", bytes(100_000))
        idle, good = connect_redis(stack, cluster), connect_redis(stack, cluster)
        idle_lines, lines = (stack.enter_context(one.makefile("rb")) for one in (idle, good))
        idle.sendall(b"GET medium\r\n")
        assert idle_lines.readline() == b"$100000\r\n"
        assert idle_lines.readline() == bytes(100_000) + b"\r\n"
        stalled = [connect_redis(stack, cluster) for _ in range(150)]
        for connection in stalled:
            # The reply shows that the node has seen the upload. If `good` got a buffer before the
            # stalled ones, it could reuse that memory forever, and nobody would have to make room.
            connection.sendall(b"PING\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$800000\r\n" + rest[:1000])
            assert connection.recv(7) == b"+PONG\r\n"

        def find_closed() -> list[socket.socket]:
            good.sendall(head + rest)
            assert lines.readline() == b"+OK\r\n"
            return select.select(stalled, [], [], 0.2)[0]

        # The node stops closing once it has room, so some of them may stay.
        for connection in wait_until(find_closed, "the stalled uploads stay"):
            with contextlib.suppress(ConnectionResetError):
                assert connection.recv(1) == b""
        idle.sendall(b"PING\r\n")
        assert idle_lines.readline() == b"+PONG\r\n"
        assert "send or read large values too slowly" in cluster.logs("n1")


def list_connections_to(addresses: list[str]) -> set[tuple[str, str]]:
    """Also those that were closed in the last minute."""
    ports = tuple(f":{int(address.rpartition(':')[2]):04X}" for address in addresses)
    tables = [Path("/proc/net", name) for name in ("tcp", "tcp6")]
    text = "".join(table.read_text() for table in tables if table.exists())
    rows = [line.split() for line in text.splitlines()]
    return {(row[1][-5:], row[2][-5:]) for row in rows if row[2].endswith(ports)}


def test_a_listing_needs_one_connection_for_each_node():
    with dkv.Cluster(5, 1) as cluster, contextlib.ExitStack() as stack:
        others = [cluster.address(node) for node in cluster.nodes[1:]]
        connection = connect_redis(stack, cluster)
        before = list_connections_to(others)
        connection.sendall(b"KEYS *\r\n")
        assert connection.recv(1000) == b"*0\r\n"
        links = len(cluster.nodes) * len(others)  # which the nodes may open meanwhile
        assert len(list_connections_to(others) - before) <= len(others) + links


def test_the_calls_of_a_scan_loop_share_their_connections():
    with dkv.Cluster(2, 1) as cluster, contextlib.ExitStack() as stack:
        connection = connect_redis(stack, cluster)
        lines = stack.enter_context(connection.makefile("rb"))
        before = list_connections_to([cluster.address("n2")])
        for _ in range(20):
            connection.sendall(b"SCAN 0\r\n")
            assert [lines.readline() for _ in range(4)][3] == b"*0\r\n"
        assert len(list_connections_to([cluster.address("n2")]) - before) < 10


def test_listings_avoid_a_node_that_does_not_answer():
    """Each attempt leaves a connection in the queue of the paused node."""
    with dkv.Cluster(5, 3) as cluster, contextlib.ExitStack() as stack:
        connection = connect_redis(stack, cluster)
        cluster.pause("n2")
        before = list_connections_to([cluster.address("n2")])
        for _ in range(10):
            connection.sendall(b"KEYS *\r\n")
            assert connection.recv(1000) == b"*0\r\n"
        assert len(list_connections_to([cluster.address("n2")]) - before) < 10
        cluster.resume("n2")


@pytest.mark.slow
def test_only_some_clients_list_keys_at_once():
    """Each listing may need a connection to another node. Here these nodes do not answer."""
    with dkv.Cluster(5, 3) as cluster, contextlib.ExitStack() as stack:
        others = cluster.nodes[1:]
        connections = [connect_redis(stack, cluster) for _ in range(200)]
        for node in others:
            cluster.pause(node)
        for connection in connections:
            connection.sendall(b"KEYS *\r\n")
        assert connections[0].recv(1000).startswith(b"-")
        for _ in range(50):  # they leave while they wait for their turn
            connections.pop().close()
        for node in others:
            cluster.resume(node)
        answers = [connection.recv(1000) for connection in connections[1:]]
        assert all(answers) and not any(b"too many" in answer for answer in answers)

        def lists_again() -> bool:
            connections[0].sendall(b"KEYS *\r\n")
            return connections[0].recv(1000) == b"*0\r\n"

        wait_until(lists_again, "KEYS still fails")


def stated_bytes(keys: int) -> float:
    """The most memory that a node with so many keys uses, according to the manual."""
    text = (support.ROOT / "docs/reference/limits.md").read_text()
    stated = re.search(r"and at most (\d+)\..*?at most ([\d.]+) GiB beside its index", text, re.S)
    assert stated
    return float(stated[2]) * 2**30 + keys * int(stated[1])


@pytest.mark.long
def test_everything_together_stays_below_the_stated_limit():
    keys = 200_000
    with dkv.Cluster(1) as cluster, cluster.client() as client, contextlib.ExitStack() as stack:
        before = resident_mib(cluster.pid("n1"))
        client.put_many({f"key {i}": b"value" for i in range(keys)}, timeout=PATIENCE_S)
        grown = resident_mib(cluster.pid("n1")) - before
        assert grown << 20 < stated_bytes(keys) - stated_bytes(0) + (20 << 20)  # chunks of the log
        client.put("large", bytes(VALUE_BYTES))
        for _ in range(40):
            connection = connect(stack, cluster)
            connection.call("/dkv.v1.KV/Session", http2.get_batch(b"large", 40))
            for _ in range(40):
                connection.call("/dkv.v1.KV/Get", http2.get_request(b"large"))
            for _ in range(600):
                connection.call("/dkv.v1.KV/Get", None, more=b"x" * 8_000)
        wait_for_status(client, "n1", lambda status: status.gets > 1_000)
        assert client.get("key 1", timeout=PATIENCE_S) == b"value"
        assert resident_mib(cluster.pid("n1")) << 20 < stated_bytes(keys)


def test_a_full_index_refuses_new_keys_only():
    limits: dkv.Limits = {"index_memory": 1 << 20}
    with dkv.Cluster(3, limits=limits) as cluster, cluster.client() as client:
        client.put("old", b"value")
        with pytest.raises(dkv.OutOfMemoryError, match="index full") as caught:
            for i in range(100):
                client.put_many({f"{i} {k}": b"value" for k in range(1_000)}, timeout=PATIENCE_S)
        assert caught.value.outcome == "not applied"
        client.put("old", b"new")
        assert client.get("old") == b"new"
        client.delete("old")
        client.put("old", b"newest")

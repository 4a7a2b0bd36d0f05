"""Crowds of clients: all are served, and they leave room for the connections between nodes."""

import contextlib
import resource
import socket
import ssl
import struct
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import http2
import pytest
from processes import wait_for_success, wait_until

import dkv
from dkv import tls

CROWD = 200
OPEN_FILES = 200  # of each node


def limit_open_files():
    resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, OPEN_FILES))


def ask_once(address, files=None):
    with dkv.connect(address, tls=files) as client:
        return client.get("key")


def test_a_crowd_connects_at_once():
    with dkv.Cluster(3) as cluster, cluster.client() as client:
        client.put("key", b"value")
        addresses = [cluster.address("n1")] * CROWD
        with ThreadPoolExecutor(CROWD) as threads:
            assert list(threads.map(ask_once, addresses)) == [b"value"] * CROWD


@pytest.mark.slow
def test_idle_sessions_make_room_for_new_clients():
    with dkv.Cluster(1) as cluster, contextlib.ExitStack() as stack:
        address = cluster.address("n1")
        for _ in range(40):
            connection = stack.enter_context(contextlib.closing(http2.Connection(address)))
            for _ in range(500):
                connection.call("/dkv.v1.KV/Session", None)
        with dkv.connect(address) as client:
            client.put("key", b"value")
            assert client.get("key") == b"value"


@pytest.mark.slow
def test_unfinished_handshakes_are_limited():
    """The oldest ones end, but not a connection that has made a call. Others can still connect."""
    n = 1200  # more than NEWCOMERS_MAX
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    hello = b"\x16\x03\x01\x3e\x80\x01\x01\xff\x00\x03\x03" + bytes(3000)  # only its beginning
    with dkv.Cluster(1, tls=True, plain=False) as cluster, contextlib.ExitStack() as stack:
        descriptors = Path(f"/proc/{cluster.pid('n1')}/fd")
        before = list_sockets(descriptors)
        stack.enter_context(cluster.client()).put("key", b"value")
        of_client = list_sockets(descriptors) - before
        host, _, port = cluster.address("n1").rpartition(":")
        for _ in range(n):
            stack.enter_context(socket.create_connection((host, int(port)))).sendall(hello)
        wait_for_success(lambda: ask_once(cluster.address("n1"), cluster.tls))
        after = list_sockets(descriptors)
        assert len(after - before) < 1100
        assert of_client & after


def list_sockets(descriptors):
    names = set()
    for path in descriptors.iterdir():
        with contextlib.suppress(FileNotFoundError):
            names.add(str(path.readlink()))
    return {name for name in names if name.startswith("socket:")}


def count_open_files(node):
    return len(list(Path(f"/proc/{node.pid}/fd").iterdir()))


def connect_clients(crowd, port):
    """Opens more connections than the node can have, and leaves them to `crowd`."""
    for _ in range(OPEN_FILES):
        crowd.enter_context(contextlib.closing(http2.Connection(f"127.0.0.1:{port}")))
        crowd.enter_context(socket.create_connection(("127.0.0.1", port)))


def pose_as_nodes(crowd, port):
    """The same, but with connections that begin like those of nodes, without a certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    with contextlib.suppress(OSError):  # the node may have no descriptor left
        for _ in range(OPEN_FILES):
            connection = socket.create_connection(("127.0.0.1", port), timeout=5)
            connection = context.wrap_socket(connection, server_hostname="dkv-node")
            crowd.enter_context(connection)
            connection.sendall(http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0, b""))


def pose_as_nodes_without_tls(crowd, port):
    """The same, but with connections that are not even encrypted."""
    max_header_list_size = struct.pack(">HI", 6, 8193)  # DKV_RPC_NODE_SETTING
    with contextlib.suppress(OSError):
        for _ in range(OPEN_FILES):
            connection = socket.create_connection(("127.0.0.1", port), timeout=5)
            crowd.enter_context(connection)
            connection.sendall(
                http2.PREFACE + http2.frame(http2.SETTINGS, 0, 0, max_header_list_size)
            )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("encrypted", "connect"),
    [
        (False, connect_clients),
        (True, connect_clients),
        (True, pose_as_nodes),
        (True, pose_as_nodes_without_tls),
    ],
)
def test_idle_connections_leave_room_for_nodes(launch, tmp_path, ports, encrypted, connect):
    """A restarted node reaches the others, though clients have taken all their connections.

    When the clients are gone, others can connect.
    """
    nodes = [f"n{i + 1}" for i in range(3)]
    listed = "".join(
        f'  {node}: {{address: "127.0.0.1:{port}"}}\n'
        for node, port in zip(nodes, ports, strict=True)
    )
    files = tmp_path / "certs" if encrypted else None
    if files:
        tls.issue(files, {node: [] for node in nodes})
        listed += "tls: certs\n"
    running = []
    for node in nodes:
        path = tmp_path / f"{node}.yaml"
        path.write_text(
            f"cluster: demo\ncluster_id: {'a' * 16}\nreplication: 3\nnode: {node}\n"
            f"data: {node}-data\nnodes:\n{listed}"
        )
        running.append(launch("--config", path, preexec_fn=limit_open_files))
        running[-1].await_log("listening")
    address = f"127.0.0.1:{ports[0]}"
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(dkv.connect(address, tls=files))
        for i in range(20):  # connects the client to all nodes
            wait_for_success(lambda i=i: client.put(f"key {i}", b"value"))
        running[2].close()
        with contextlib.ExitStack() as crowd:
            for port in ports[:2]:
                connect(crowd, port)
            for node in running[:2]:
                wait_until(lambda node=node: count_open_files(node) < OPEN_FILES - 10, "free files")
            launch("--config", tmp_path / "n3.yaml").await_log("listening")
            wait_for_success(lambda: client.put("key", b"new", write="all"))
        wait_for_success(lambda: ask_once(address, files))


@pytest.mark.parametrize("port", ["gRPC", "clients"])
def test_refused_connections_show_in_status_and_log(launch, tmp_path, ports, port):
    path = tmp_path / "n1.yaml"
    path.write_text(
        f"cluster: demo\ncluster_id: {'a' * 16}\nreplication: 1\nnode: n1\ndata: data\nnodes:\n"
        f'  n1: {{address: "127.0.0.1:{ports[0]}", plain: "127.0.0.1:{ports[1]}"}}\n'
    )
    node = launch("--config", path, preexec_fn=limit_open_files)
    node.await_log("listening")
    with dkv.connect(f"127.0.0.1:{ports[0]}") as client:
        with contextlib.ExitStack() as crowd:
            if port == "gRPC":
                connect_clients(crowd, ports[0])
            else:
                for _ in range(OPEN_FILES // 3):
                    crowd.enter_context(socket.create_connection(("127.0.0.1", ports[1])))
            node.await_log("(connections): the " + ("port" if port == "gRPC" else "node"))
        wait_for_success(client.status)  # the node must notice that the crowd has gone
        wait_until(lambda: "too many clients" in repr(client.status()), "the state of the node")

"""A node passes connections on to members of its cluster, and to nothing else."""

import contextlib
import socket
import struct

import pytest
from processes import PATIENCE_S, wait_until

import dkv
from dkv._client import names, sockets

ACCEPTED, UNREACHABLE = b"\xd4via\1", b"\xd4via\0"


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(3, tls=True) as made:
        made.kill("n3")
        yield made


@pytest.fixture(scope="module")
def client(cluster):
    with cluster.client(timeout=PATIENCE_S) as made:
        yield made


@pytest.fixture
def ask(cluster, client):
    """Returns a connection to n1, and its answer. That is empty if it has closed the connection."""

    def ask(id, passed_on=0, other_cluster=0, more=b""):
        place = names.split(cluster.address("n1"))
        raw = stack.enter_context(socket.create_connection(place, PATIENCE_S))
        head = struct.pack("<BBQ", passed_on, len(id), client._native.map()[-1] ^ other_cluster)
        raw.sendall(b"\xd4via" + head + id + more)
        with contextlib.suppress(ConnectionResetError):
            return raw, raw.recv(5)
        return raw, b""

    with contextlib.ExitStack() as stack:
        yield ask


def reach(ask, id):
    """A busy member may miss the gateway's time limit."""
    return wait_until(lambda: (got := ask(id))[1] == ACCEPTED and got[0], "the member accepts")


@pytest.mark.parametrize("id", ["n1", "n2"])
def test_the_member_itself_demands_tls_and_a_certificate(ask, client, id):
    raw = reach(ask, id.encode())
    raw.sendall(b"PING\r\n")
    assert b"only encrypted connections" in raw.recv(200)
    for files, reply in ((client._files, b"$-1"), ((None, None, client._files[2]), b"-NOAUTH")):
        context = sockets.tls_context(files)
        with context.wrap_socket(reach(ask, id.encode()), server_hostname=id) as secured:
            secured.sendall(b"*2\r\n$6\r\nCLIENT\r\n$7\r\nGETNAME\r\n")
            assert secured.recv(200).startswith(reply)


def test_a_dead_member_is_reported(ask):
    assert ask(b"n3")[1] == UNREACHABLE


def test_other_requests_are_refused(ask, cluster):
    for id in (b"", b"n9", b"n2\0", b"n" * 65, cluster.address("n2").encode()):
        assert ask(id)[1] == b""
    for wrong in ({"passed_on": 1}, {"passed_on": 2}, {"other_cluster": 1}, {"more": b"PING\r\n"}):
        assert ask(b"n2", **wrong)[1] == b""


@pytest.mark.slow
def test_a_gateway_has_a_limit_and_gets_its_room_back(ask, client):
    held = []
    while (got := ask(b"n2"))[1]:
        if got[1] == ACCEPTED:
            held.append(got[0])
        assert len(held) <= 512
    assert client.status(timeout=PATIENCE_S)["n1"]
    held.pop().close()
    reach(ask, b"n2")

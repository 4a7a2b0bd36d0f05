"""Errors explain in dkv's own words why a connection failed."""

import socket
import struct
import threading
from collections.abc import Callable, Iterator

import pytest
from processes import killing_after_request

import dkv

FOREIGN = "another service answers there, not a dkv node"
SETTINGS = b"\0\0\0\4\0\0\0\0\0"  # the first frame of an HTTP/2 server
GOAWAY = b"\0\0\x08\7\0\0\0\0\0" + bytes(8)
RESET = struct.pack("ii", 1, 0)  # option for SO_LINGER: close() sends RST

Serve = Callable[[bytes, str], str]


@pytest.fixture
def serve() -> Iterator[Serve]:
    """Starts a server that sends some bytes, then closes, resets or keeps the connection."""
    open_sockets: list[socket.socket] = []

    def answer(listener: socket.socket, reply: bytes, then: str) -> None:
        try:
            while True:
                connection, _ = listener.accept()
                open_sockets.append(connection)
                connection.recv(4096)
                connection.sendall(reply)
                if then == "reset":
                    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
                if then != "keep":
                    connection.close()
        except OSError:
            pass  # the test has ended

    def start(reply: bytes, then: str) -> str:
        listener = socket.create_server(("127.0.0.1", 0))
        open_sockets.append(listener)
        threading.Thread(target=answer, args=(listener, reply, then), daemon=True).start()
        return f"127.0.0.1:{listener.getsockname()[1]}"

    yield start
    for each in open_sockets:
        each.close()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("reply", "then", "words"),
    [
        (b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n", "close", FOREIGN),
        (b"-ERR unknown command\r\n", "keep", FOREIGN),
        (bytes(range(256)), "close", FOREIGN),
        (b"", "close", "connection closed"),
        (b"", "reset", "connection closed"),
        (SETTINGS, "close", "connection closed"),
        (SETTINGS + GOAWAY, "close", "connection closed"),
        (b"", "keep", "no answer in time"),
        (SETTINGS, "keep", "no answer in time"),
    ],
)
def test_the_error_describes_what_listens_at_the_address(
    serve: Serve, reply: bytes, then: str, words: str
) -> None:
    address = serve(reply, then)
    with pytest.raises(dkv.UnavailableError, match=f"^no node answered: {address}: ({words})$"):
        dkv.connect(address, timeout=1.5)


@pytest.mark.parametrize(
    ("address", "words"),
    [("127.0.0.1:1", "connection refused"), ("nowhere.invalid:7001", "(the )?host name .*")],
)
def test_the_error_says_why_nothing_answers(address: str, words: str) -> None:
    with pytest.raises(dkv.UnavailableError, match=f"^no node answered: {address}: {words}$"):
        dkv.connect(address, timeout=5)


def test_the_error_names_a_node_that_dies_during_a_put() -> None:
    with dkv.Cluster(1) as cluster, cluster.client(timeout=20) as client:
        client.put("key", b"1")
        with (
            killing_after_request(cluster, "n1") as value,
            pytest.raises(dkv.UnavailableError) as caught,
        ):
            client.put("key", value)
        assert caught.value.outcome == "unknown"
        assert "n1: " in str(caught.value) and "connection closed" in str(caught.value)
        with pytest.raises(dkv.UnavailableError, match="n1: connection refused"):
            client.get("key")

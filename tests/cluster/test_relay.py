"""The relay of the chaos test passes, holds back and resets connections as its modes demand."""

import socket
import threading

import pytest
from chaos.relay import Relay

SILENCE_S = 0.2  # a working local connection delivers data much sooner


@pytest.fixture
def listener():
    """The listening socket of b."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(10)
        yield listener


@pytest.fixture
def relay(listener):
    with Relay({("a", "b"): listener.getsockname()[1]}) as relay:
        yield relay


def connect(relay):
    """Connects from a to b; returns the socket of a."""
    host, port = relay.address("a", "b").split(":")
    return socket.create_connection((host, int(port)), timeout=SILENCE_S)


@pytest.fixture
def ends(relay, listener):
    """The sockets of a and b at both ends of a connection."""
    with connect(relay) as a, listener.accept()[0] as b:
        a.sendall(b"hello")
        assert b.recv(10) == b"hello"
        b.settimeout(SILENCE_S)
        yield a, b


def receives_nothing(end):
    with pytest.raises(TimeoutError):
        end.recv(10)
    return True


def test_data_arrives_and_so_does_the_end_of_the_connection(ends):
    a, b = ends
    a.sendall(b"to b")
    assert b.recv(10) == b"to b"
    b.sendall(b"to a")
    b.close()
    assert a.recv(10) == b"to a" and a.recv(10) == b""


def test_ten_megabytes_arrive_completely(ends):
    a, b = ends
    b.settimeout(10)
    sender = threading.Thread(target=a.sendall, args=[bytes(10_000_000)])
    sender.start()
    received = 0
    while received < 10_000_000:
        received += len(b.recv(1 << 20))
    sender.join()


def test_dropped_data_arrives_when_the_mode_is_pass_again(relay, ends):
    a, b = ends
    relay.set({("a", "b"): "drop", ("b", "a"): "drop"})
    a.sendall(b"to b")
    b.sendall(b"to a")
    assert receives_nothing(a) and receives_nothing(b)
    a.shutdown(socket.SHUT_WR)
    assert receives_nothing(b)
    relay.set({("a", "b"): "pass", ("b", "a"): "pass"})
    assert (a.recv(10), b.recv(10), b.recv(10)) == (b"to a", b"to b", b"")


def test_one_direction_can_be_dropped_alone(relay, ends):
    a, b = ends
    relay.set({("b", "a"): "drop"})
    a.sendall(b"to b")
    b.sendall(b"to a")
    assert b.recv(10) == b"to b"
    assert receives_nothing(a)


@pytest.mark.slow
@pytest.mark.parametrize("pair", [("a", "b"), ("b", "a")])
def test_attempts_to_connect_get_no_answer_if_one_direction_is_dropped(relay, listener, pair):
    for _ in range(2):
        relay.set({pair: "drop"})
        for _ in range(2):
            with pytest.raises(TimeoutError):
                connect(relay).close()
        relay.set({pair: "pass"})
        with connect(relay) as a, listener.accept()[0] as b:
            a.sendall(b"to b")
            assert b.recv(10) == b"to b"


def test_refuse_resets_existing_and_new_connections(relay, ends):
    a, b = ends
    relay.set({("a", "b"): "refuse"})
    for end in (a, b):
        with pytest.raises(ConnectionResetError):
            end.recv(10)
    with pytest.raises(ConnectionResetError), connect(relay) as new:
        new.recv(10)


def test_reset_breaks_existing_connections_but_no_new_ones(relay, ends, listener):
    a, b = ends
    relay.reset([("a", "b")])
    for end in (a, b):
        with pytest.raises(ConnectionResetError):
            end.recv(10)
    with connect(relay) as a, listener.accept()[0] as b:
        a.sendall(b"to b")
        assert b.recv(10) == b"to b"


def test_a_connection_is_reset_if_its_target_does_not_listen(relay, listener):
    listener.close()
    with pytest.raises(ConnectionResetError), connect(relay) as a:
        a.recv(10)

"""Keepalive pings of gRPC clients that have no call."""

import socket
import time

import pytest
from http2 import PREFACE, SETTINGS, frame
from processes import PATIENCE_S

import dkv

PING, GOAWAY, ACK = 6, 7, 1
INTERVAL_S = 5  # the shortest that a node accepts


def is_ping_accepted(connection, incoming):
    """Sends a ping. True if the node answers it, and does not announce the end first."""
    connection.sendall(frame(PING, 0, 0, bytes(8)))
    while len(header := incoming.read(9)) == 9 and header[3] != GOAWAY:
        incoming.read(int.from_bytes(header[:3], "big"))
        if header[3:5] == bytes([PING, ACK]):
            return True
    return False


@pytest.mark.slow
def test_a_ping_after_the_interval_is_no_abuse():
    """gRPC tolerates two early pings. So both are left after the punctual one, and no more."""
    with dkv.Cluster(1) as cluster:
        host, port = cluster.address("n1").split(":")
        connection = socket.create_connection((host, int(port)), PATIENCE_S)
        with connection, connection.makefile("rb") as incoming:
            connection.sendall(PREFACE + frame(SETTINGS, 0, 0, b"") + frame(SETTINGS, ACK, 0, b""))
            assert is_ping_accepted(connection, incoming)
            time.sleep(INTERVAL_S + 0.1)
            assert all(is_ping_accepted(connection, incoming) for _ in range(3))
            assert not all(is_ping_accepted(connection, incoming) for _ in range(2))

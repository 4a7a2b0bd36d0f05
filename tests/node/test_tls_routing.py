"""The gRPC port tells encrypted protocols apart by ALPN, and by nothing else in the handshake."""

import socket
import ssl

import pytest
from processes import PATIENCE_S

import dkv


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(1, tls=True) as started:
        yield started


def connect(cluster, name, protocols):
    context = ssl.create_default_context(cafile=cluster.tls / "authority.pem")
    context.load_cert_chain(cluster.tls / "client.pem", cluster.tls / "client.key")
    context.check_hostname = False
    context.set_alpn_protocols(protocols)
    host, port = cluster.address("n1").rsplit(":", 1)
    raw = socket.create_connection((host, int(port)), PATIENCE_S)
    return context.wrap_socket(raw, server_hostname=name)


@pytest.mark.parametrize("protocols", [[], ["other"]])
def test_the_bytes_of_h2_elsewhere_do_not_select_grpc(cluster, protocols):
    """The random parts of a handshake sometimes contain them. This server name always does."""
    with connect(cluster, "h2", protocols) as connection:
        connection.sendall(b"PING\r\n")
        assert connection.recv(100) == b"+PONG\r\n"


@pytest.mark.parametrize("protocols", [["h2"], ["other", "h2"]])
def test_alpn_selects_grpc(cluster, protocols):
    with connect(cluster, "localhost", protocols) as connection:
        assert connection.selected_alpn_protocol() == "h2"

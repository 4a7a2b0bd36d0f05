"""Both ports refuse old versions of TLS, weak ciphers, and key exchanges that are costly."""

import contextlib
import socket
import ssl
import struct

import pytest
from processes import PATIENCE_S

import dkv

SSL_3, TLS_1_0, TLS_1_1, TLS_1_2 = 0x0300, 0x0301, 0x0302, 0x0303
NO_ENCRYPTION, RC4, AES_CBC, AES_GCM = 0xC006, 0xC007, 0xC009, 0xC02B  # all with ECDHE and ECDSA
P_256 = 23
HANDSHAKE, CLIENT_HELLO, SERVER_HELLO = 22, 1, 2


def numbers(*values: int) -> bytes:
    return struct.pack(f">{len(values)}H", *values)


def with_length(content: bytes, digits: int = 2) -> bytes:
    return len(content).to_bytes(digits, "big") + content


def hello(version: int, ciphers: list[int]) -> bytes:
    """A ClientHello (RFC 5246, 7.4.1.2). Libraries refuse to send the oldest ones."""
    extensions = {
        10: with_length(numbers(P_256)),
        11: with_length(b"\0", 1),  # points are not compressed
        13: with_length(numbers(0x0403)),  # signatures with ECDSA and SHA-256
        16: with_length(with_length(b"h2", 1)),
    }
    body = numbers(version) + bytes(32) + with_length(b"", 1)
    body += with_length(numbers(*ciphers)) + with_length(b"\0", 1)
    body += with_length(b"".join(numbers(k) + with_length(v) for k, v in extensions.items()))
    message = bytes([CLIENT_HELLO]) + with_length(body, 3)
    return bytes([HANDSHAKE]) + numbers(min(version, TLS_1_0)) + with_length(message)


def is_accepted(address: str, request: bytes) -> bool:
    host, _, port = address.rpartition(":")
    with (
        socket.create_connection((host, int(port)), PATIENCE_S) as connection,
        connection.makefile("rb") as stream,
        contextlib.suppress(ConnectionResetError),
    ):
        connection.sendall(request)
        head = stream.read(6)
        return head[:1] + head[5:] == bytes([HANDSHAKE, SERVER_HELLO])
    return False


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(1, tls=True) as cluster:
        yield cluster


@pytest.fixture(params=["address", "plain_address"])
def address(cluster, request):
    return getattr(cluster, request.param)("n1")


@pytest.mark.parametrize("version", [SSL_3, TLS_1_0, TLS_1_1])
def test_old_versions_are_refused(address, version):
    assert not is_accepted(address, hello(version, [AES_GCM, AES_CBC]))
    assert is_accepted(address, hello(TLS_1_2, [AES_GCM, AES_CBC]))


@pytest.mark.parametrize("cipher", [NO_ENCRYPTION, RC4, AES_CBC])
def test_weak_ciphers_are_refused(address, cipher):
    assert not is_accepted(address, hello(TLS_1_2, [cipher]))
    assert is_accepted(address, hello(TLS_1_2, [cipher, AES_GCM]))


def test_a_stranger_cannot_choose_a_costly_key_exchange(address):
    def hello_with(curve: str) -> bytes:
        context, sent = ssl.create_default_context(), ssl.MemoryBIO()
        context.set_ecdh_curve(curve)
        context.set_alpn_protocols(["h2"])
        with pytest.raises(ssl.SSLWantReadError):
            context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname="localhost").do_handshake()
        return sent.read()

    assert not is_accepted(address, hello_with("secp384r1"))
    assert is_accepted(address, hello_with("prime256v1"))

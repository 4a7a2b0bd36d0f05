"""The part of the surface that concerns TLS and users: who gets in how, and may do what.

It asks one node with certificates and users. Refusals are recorded too: operators rely on them.
"""

import base64
import contextlib
import hashlib
import importlib
import json
import os
import ssl
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import grpc
import isolation
from click.testing import CliRunner
from isolation import PATIENCE_S

import dkv
from dkv import node_program

Entries = Iterator[tuple[str, Any]]

PASSWORD = "secret"
CIPHERS = ("ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES256-GCM-SHA384")
CURVE = "prime256v1"
LOGINS = {"web": ("web", PASSWORD), "a wrong password": ("web", "wrong"), "nobody": None}
GET_REQUEST = b"\x0a\x07app:key"


def command(*words: str) -> str:
    """Runs the command `dkv` in this process, and returns its output."""
    done = CliRunner().invoke(importlib.import_module("dkv.cli").main, words)
    if done.exit_code:
        raise isolation.BrokenError(f"dkv {words[0]}: {done.output}")
    return done.stdout.strip()


def stored_password() -> str:
    """A hash as configuration files have it, made without dkv."""
    salt = bytes(range(16))
    key = hashlib.scrypt(PASSWORD.encode(), salt=salt, n=32768, r=8, p=1, maxmem=1 << 26, dklen=32)
    return f"scrypt:32768:8:1:{salt.hex()}:{key.hex()}"


def files(certs: Path, name: str) -> dict[str, Path]:
    """The option `tls` for a client with this certificate."""
    own = {"certificate": certs / f"{name}.pem", "key": certs / f"{name}.key"}
    return own | {"authority": certs / "authority.pem"}


@contextlib.contextmanager
def running(home: Path) -> Iterator[tuple[str, str]]:
    """Runs the node; yields the addresses of its gRPC port and its client port."""
    with isolation.reserve() as first, isolation.reserve() as second:
        address, plain = isolation.address_of(first), isolation.address_of(second)
        web = {"read": ["app:", "shared:"], "write": ["app:", "drop:"]}
        configuration = {
            "node": "n1",
            "data": "secured",
            "cluster": "secured",
            "cluster_id": "6f1c2e07d3b9a845",
            "replication": 1,
            "nodes": {"n1": {"address": address, "plain": plain}},
            "tls": "certs",
            "users": {
                "web": {"password": stored_password(), **web},
                "ops": {"read": [""], "write": [""], "admin": True},
            },
        }
        file = home / "secured.yaml"
        file.write_text(json.dumps(configuration))
        with isolation.Node(node_program.path(), file, plain) as node:
            node.wait()
            with dkv.connect(address, timeout=PATIENCE_S, tls=files(home / "certs", "ops")) as ops:
                isolation.wait_until_met(ops)
            yield address, plain


# ---- TLS ----


def context_of(certs: Path, client: str | None = None) -> ssl.SSLContext:
    """Trusts the cluster's CA, and shows the certificate of `client`."""
    context = ssl.create_default_context(cafile=certs / "authority.pem")
    if client:
        context.load_cert_chain(certs / f"{client}.pem", certs / f"{client}.key")
    return context


def secured(address: str, context: ssl.SSLContext) -> ssl.SSLSocket:
    """An encrypted connection."""
    return context.wrap_socket(isolation.connect(address), server_hostname=isolation.HOST)


def handshakes(port: str, address: str, certs: Path, protocol: str) -> Entries:
    """The versions, ciphers and curves that a port accepts, and the names in its certificate."""
    for cipher in (None, *CIPHERS):
        context = context_of(certs, "ops")
        context.set_ecdh_curve(CURVE)
        context.set_alpn_protocols([protocol])
        if cipher:
            context.maximum_version = ssl.TLSVersion.TLSv1_2
            context.set_ciphers(cipher)
        with contextlib.suppress(OSError), secured(address, context) as link:
            yield f"{port} takes {link.version()} with {cipher or 'its ciphers'}, {CURVE}", True
            shown = link.getpeercert() or {}
            for kind, name in [*sum(shown["subject"], ()), *shown["subjectAltName"]]:
                yield f"the certificate of a node has {kind} {name}", True
    # Debian's Python cannot choose this curve.
    words = ["openssl", "s_client", "-connect", address, "-tls1_3", "-groups", "X25519"]
    words += ["-alpn", protocol, "-cert", f"{certs}/ops.pem", "-key", f"{certs}/ops.key"]
    done = subprocess.run(words, input="", capture_output=True, text=True, timeout=PATIENCE_S)
    if "New, TLSv1.3" in done.stdout:
        yield f"{port} takes TLSv1.3 with its ciphers, X25519", True


# ---- users ----


def outcome(call: Callable[[], Any]) -> str:
    """ "ok", or the code of the error."""
    try:
        call()
    except dkv.Error as error:
        return error.code
    return "ok"


def client_rights(address: str, certs: Path) -> Entries:
    """What dkv's own client may do, with a password and with a certificate."""
    authority = {"authority": certs / "authority.pem"}
    for who, options in {
        "web": {"tls": authority, "user": "web", "password": PASSWORD},
        "ops": {"tls": files(certs, "ops")},
        "a node": {"tls": files(certs, "n1")},
    }.items():
        with dkv.connect(address, timeout=PATIENCE_S, **options) as client:
            yield f"{who}: status", outcome(client.status)
            for prefix in ("app:", "shared:", "drop:", "other:"):
                for action, call in {
                    "put": partial(client.put, f"{prefix}key", b"value"),
                    "get": partial(client.get, f"{prefix}key", None),
                    "delete": partial(client.delete, f"{prefix}gone"),
                    "increment": partial(client.increment, f"{prefix}counter"),
                    "list": lambda prefix=prefix, client=client: list(client.keys(prefix)),
                }.items():
                    yield f"{who}: {action} {prefix}", outcome(call)
    for who, options in {
        "a wrong password": {"tls": authority, "user": "web", "password": "wrong"},
        "a certificate without a user": {"tls": files(certs, "client")},
    }.items():
        yield f"{who}: connect", outcome(partial(get, address, **options))
    variables = {"DKV_TLS": str(certs), "DKV_USER": "web", "DKV_PASSWORD": PASSWORD}
    os.environ.update(variables)
    result = outcome(partial(get, address))
    status = command("status", "--json", "--connect", address, "--timeout", str(PATIENCE_S))
    for name in variables:
        del os.environ[name]
    yield f"web: connect with {', '.join(variables)}", result
    for refusal in json.loads(status)["nodes"]["n1"].get("refusals", ()):
        for name, value in refusal.items() if refusal["cause"] == "permission" else ():
            yield f"dkv status --json shows the {name} of a refusal", type(value).__name__


def get(address: str, **options: Any) -> None:
    """Connects, and reads a key that all users may read."""
    with dkv.connect(address, timeout=PATIENCE_S, **options) as client:
        client.get("app:key")


def redis_rights(plain: str, certs: Path) -> Entries:
    """The first word of the replies to Redis commands."""
    for who, login in LOGINS.items():
        with secured(plain, context_of(certs)) as link, link.makefile("rb") as answers:
            for words in (
                *([("AUTH", *login)] if login else []),
                *(("SET", "app:key", "value"), ("SET", "other:key", "value"), ("FLUSHALL",)),
            ):
                parts = "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
                link.sendall(f"*{len(words)}\r\n{parts}".encode())
                yield f"{who}: redis {' '.join(words[:2])}", answers.readline().split()[0].decode()


def http_rights(plain: str, certs: Path) -> Entries:
    """The statuses of the routes of HTTP."""
    for who, login in LOGINS.items():
        basic = login and base64.b64encode(":".join(login).encode()).decode()
        headers = f"Host: {plain}\r\n" + (f"Authorization: Basic {basic}\r\n" if basic else "")
        for path in ("/health", "/metrics"):
            with secured(plain, context_of(certs)) as link, link.makefile("rb") as answers:
                link.sendall(f"GET {path} HTTP/1.1\r\n{headers}\r\n".encode())
                yield f"{who}: GET {path}", answers.readline().split()[1].decode()


def grpc_rights(address: str, certs: Path) -> Entries:
    """The statuses of a call with the metadata of a login."""
    credentials = grpc.ssl_channel_credentials((certs / "authority.pem").read_bytes())
    with grpc.secure_channel(address, credentials, [("grpc.enable_http_proxy", 0)]) as channel:
        for who, login in LOGINS.items():
            metadata = list(zip(("dkv-user", "dkv-password"), login or (), strict=False))
            call = channel.unary_unary("/dkv.v1.KV/Get").future(GET_REQUEST, PATIENCE_S, metadata)
            yield f"{who}: gRPC Get", call.code().name


def surface(home: Path) -> Entries:
    """All of it. Uses the directory `home`."""
    certs = home / "certs"
    clients = ("--client", "client", "--client", "ops")
    command("certificates", str(certs), f"n1={isolation.HOST}", *clients)
    for file in certs.iterdir():
        yield f"dkv certificates makes {file.name}", True
    yield "dkv password begins with", command("password", "--password", PASSWORD).split(":")[0]
    with running(home) as (address, plain):
        yield from handshakes("the gRPC port", address, certs, "h2")
        yield from handshakes("the client port", plain, certs, "http/1.1")
        yield from client_rights(address, certs)
        yield from redis_rights(plain, certs)
        yield from http_rights(plain, certs)
        yield from grpc_rights(address, certs)

"""With `plain_tls: false`, the client port has no TLS, and only passwords log in there."""

import asyncio
import base64
import contextlib
import http.client
import os
import shutil
import socket
import socketserver
import ssl
import subprocess
import sys
import threading
from dataclasses import dataclass
from pathlib import Path

import certificates
import pytest
import redis
from processes import PATIENCE_S, Running, free_ports, wait_for_success

import dkv
from dkv import node_program, tls

NODES = ("n1", "n2")
PASSWORD = "open sesame"


@dataclass
class Mixed:
    """Two nodes. web has a password, and the admin `client` a certificate."""

    port: int
    plain: int
    certificates: Path
    log: Running

    def redis(self, **options):
        return redis.Redis(
            "127.0.0.1", self.plain, socket_timeout=PATIENCE_S, retry=None, **options
        )

    def get(self, path, **headers):
        connection = http.client.HTTPConnection("127.0.0.1", self.plain, timeout=PATIENCE_S)
        try:
            connection.request("GET", path, headers=headers)
            return connection.getresponse().status
        finally:
            connection.close()


@pytest.fixture(scope="module")
def mixed(tmp_path_factory):
    directory = tmp_path_factory.mktemp("mixed")
    tls.issue(directory / "certs", {id: ["127.0.0.1"] for id in NODES}, ["client"])
    with free_ports(4) as ports:
        (directory / "dkv.yaml").write_text(f"""
cluster: demo
cluster_id: 6f1c2e07d3b9a845
replication: 2
node: n1
data: data
tls: certs
listen: {{plain_tls: false}}
users:
  web: {{password: "{tls.stored_password(PASSWORD)}", read: ["app:"], write: ["app:"]}}
  default: {{password: "{tls.stored_password("other")}", read: [""]}}
  client: {{read: [""], write: [""], databases: all, admin: true}}
nodes:
  n1: {{address: "127.0.0.1:{ports[0]}", plain: "127.0.0.1:{ports[1]}", host: m1}}
  n2: {{address: "localhost:{ports[2]}", plain: "localhost:{ports[3]}", host: m1}}
""")
        log = Running(directory / "log", "--config", directory / "dkv.yaml", "--members", "2")
        try:
            log.await_log(*(f"node {id} of cluster demo" for id in NODES))
            mixed = Mixed(ports[0], ports[1], directory / "certs", log)
            with dkv.connect(f"127.0.0.1:{mixed.port}", tls=mixed.certificates) as client:
                wait_for_success(lambda: client.put("app:first", "1"))
            yield mixed
        finally:
            log.close()


def test_the_log_warns(mixed):
    mixed.log.await_log("listen.plain_tls is false: passwords and data cross the network")


def test_a_password_gives_the_rights_of_its_user(mixed):
    with mixed.redis(username="web", password=PASSWORD) as web:
        assert web.set("app:a", "1") and web.get("app:a") == b"1"
        with pytest.raises(redis.exceptions.NoPermissionError):
            web.get("other")
    with mixed.redis(password="other") as default:
        assert default.get("app:a") == b"1"


@pytest.mark.parametrize(
    "login",
    [
        {},
        {"username": "web", "password": "wrong"},
        {"username": "client", "password": PASSWORD},
        {"username": "n1", "password": PASSWORD},
    ],
)
def test_a_redis_client_gets_nothing_without_its_password(mixed, login):
    with mixed.redis(**login) as client, pytest.raises(redis.AuthenticationError):
        client.get("app:first")


def test_reset_gives_no_rights(mixed):
    with socket.create_connection(("127.0.0.1", mixed.plain), PATIENCE_S) as one:
        one.sendall(f'AUTH web "{PASSWORD}"\r\nRESET\r\nGET other\r\nQUIT\r\n'.encode())
        with one.makefile("rb") as answers:
            assert answers.read().split(b"\r\n")[2].startswith((b"-NOAUTH", b"-NOPERM"))


def test_http_needs_a_password_only_for_metrics(mixed):
    def basic(password):
        return "Basic " + base64.b64encode(f"web:{password}".encode()).decode()

    assert mixed.get("/health") == 200
    assert mixed.get("/ready") in (200, 503)
    assert mixed.get("/metrics") == mixed.get("/metrics", Authorization=basic("wrong")) == 401
    assert mixed.get("/metrics", Authorization=basic(PASSWORD)) == 200


def test_own_protocol_gets_nothing_without_tls(mixed):
    for port in mixed.plain, mixed.port:
        with pytest.raises(dkv.UnauthenticatedError, match="tls"):
            dkv.connect(f"127.0.0.1:{port}", tls="", user="")


def test_a_certificate_counts_only_at_the_grpc_port(mixed):
    context = ssl.create_default_context(cafile=mixed.certificates / "authority.pem")
    context.load_cert_chain(mixed.certificates / "client.pem", mixed.certificates / "client.key")
    with socket.create_connection(("127.0.0.1", mixed.plain)) as one, pytest.raises(ssl.SSLError):
        context.wrap_socket(one, server_hostname="127.0.0.1")
    with (
        redis.Redis("127.0.0.1", mixed.port, username="web", password=PASSWORD, retry=None) as web,
        pytest.raises(redis.ConnectionError),
    ):
        web.get("app:first")


@pytest.mark.parametrize("seed", ["port", "plain"])
@pytest.mark.parametrize("user", ["", "web"])
def test_own_clients_go_on_with_tls(mixed, tmp_path, seed, user):
    options = {"tls": mixed.certificates}
    if user:
        shutil.copy(mixed.certificates / "authority.pem", tmp_path)
        options = {"tls": tmp_path, "user": user, "password": PASSWORD}
    address = f"127.0.0.1:{getattr(mixed, seed)}"
    with dkv.connect(address, timeout=PATIENCE_S, **options) as client:
        for i in range(10):  # each node coordinates some
            client.put(f"app:{i}", seed)
        assert all(client.status().values())
        with client.subscribe("app:news") as messages:
            assert client.publish("app:news", b"text") == 1
            assert next(messages).value == b"text"

    async def read():
        async with dkv.aio.connect(address, timeout=PATIENCE_S, **options) as client:
            return await client.get("app:9")

    assert asyncio.run(read()) == seed.encode()


@contextlib.contextmanager
def serving(handle):
    """Yields a port, and calls `handle` with each connection to it."""

    def begin(connection, *_):
        connection.settimeout(PATIENCE_S)
        with contextlib.suppress(OSError):
            handle(connection)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), begin) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


@pytest.mark.parametrize(("name", "is_trusted"), [("DNS:localhost", False), ("IP:127.0.0.1", True)])
def test_the_text_without_tls_cannot_choose_who_gets_the_password(tmp_path, name, is_trusted):
    """The CA of a company also signs for machines that are no nodes."""
    tls.issue(tmp_path, {})
    certificates.sign(tmp_path, tmp_path / "other", "other", name)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "other.pem", tmp_path / "other.key")
    received = []

    def listen(connection):
        with context.wrap_socket(connection, server_side=True) as encrypted:
            received.append(encrypted.recv(4096))

    def send_on(connection):
        connection.recv(4096)
        text = f"-ERR this port has no TLS: connect without it, or with it to localhost:{other}\r\n"
        connection.sendall(text.encode())

    with serving(listen) as other, serving(send_on) as port, pytest.raises(dkv.Error) as failure:
        dkv.connect(f"127.0.0.1:{port}", tls=tmp_path, user="web", password=PASSWORD, timeout=2)
    assert any(PASSWORD.encode() in one for one in received) == is_trusted
    assert is_trusted or "does not name 127.0.0.1" in str(failure.value)


@pytest.mark.slow
def test_commands_export_and_import_a_long_value(mixed, tmp_path):
    def run(*arguments):
        variables = {"DKV_CONNECT": f"127.0.0.1:{mixed.port}", "DKV_TLS": str(mixed.certificates)}
        command = [sys.executable, "-m", "dkv", *arguments]
        subprocess.run(command, env=os.environ | variables, cwd=tmp_path, check=True)

    long = os.urandom(3 << 19)
    with mixed.redis(username="web", password=PASSWORD) as web:
        web.set("app:long", long)
        run("export", "backup.jsonl")
        web.delete("app:long")
        run("import", "backup.jsonl", "--missing")
        assert web.get("app:long") == long


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("listen: {plain_tls: false}", "plain_tls: false needs `users`"),
        ("listen: {plain_tls: false}\nusers: {web: {}}", "users: needs `tls`"),
        ("listen: {plain_tls: perhaps}", '"perhaps" is not true or false'),
    ],
)
def test_the_setting_needs_users_and_tls(tmp_path, text, error):
    (tmp_path / "settings.yaml").write_text(text)
    done = subprocess.run(
        [node_program.path(), "--check", "--data", tmp_path / "data"],
        env=os.environ | {"DKV_NODE_SETTINGS": str(tmp_path / "settings.yaml")},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 2 and error in done.stderr

"""Changed files and SIGHUP reload the users, also for connections that are open."""

import contextlib
import hashlib
import os
import signal
import subprocess
import time
from pathlib import Path

import pytest
import redis
from processes import wait_until

import dkv
from dkv import errors, tls


def user(password, rights="read: ['a'], write: ['a']"):
    """YAML for a user, with a hash that is quick to check."""
    key = hashlib.scrypt(password.encode(), salt=bytes(16), n=2, r=1, p=1, dklen=32)
    return f"{{password: 'scrypt:2:1:1:{bytes(16).hex()}:{key.hex()}', {rights}}}"


class Node:
    """A cluster of one node, whose users a test changes."""

    def __init__(self, launch, directory, ports, has_plain=True):
        self.launch, self.ports, self.directory = launch, ports, directory
        self.file = directory / "dkv.yaml"
        self.authority = directory / "certs/authority.pem"
        tls.issue(directory / "certs", {"n1": ["127.0.0.1"]}, ["reports"])
        plain = f", plain: '127.0.0.1:{ports[1]}'" if has_plain else ""
        self.head = "cluster: demo\nreplication: 1\nnode: n1\ndata: data\ntls: certs\n"
        self.head += f"nodes: {{n1: {{address: '127.0.0.1:{ports[0]}'{plain}}}}}\n"

    def write(self, users):
        self.file.write_text(self.head + (f"users: {{{users}}}\n" if users else ""))

    def start(self, users, *options):
        self.write(users)
        self.running = self.launch("--config", self.file, *options)
        self.running.await_log("listening")

    def reload(self, users, logged="the users were read again"):
        before = self.running.log.count(logged)
        self.write(users)
        self.running.process.send_signal(signal.SIGHUP)
        self.running.await_that(lambda: self.running.log.count(logged) > before, logged)

    def connect(self, name, password=None):
        address, files = f"127.0.0.1:{self.ports[0]}", {"authority": self.authority}
        if password:
            return dkv.connect(address, tls=files, user=name, password=password)
        own = self.directory / "certs" / name
        return dkv.connect(address, tls=files | {"certificate": f"{own}.pem", "key": f"{own}.key"})

    def accepts(self, name, password=None):
        with contextlib.suppress(errors.UnauthenticatedError), self.connect(name, password):
            return True
        return False


@pytest.fixture
def node(launch, tmp_path, ports):
    return Node(launch, tmp_path, ports)


@pytest.mark.parametrize("has_plain", [True, False], ids=["client port", "gRPC"])
def test_open_connections_get_the_new_rights(launch, tmp_path, ports, has_plain):
    node = Node(launch, tmp_path, ports, has_plain)
    node.start(f"web: {user('one')}, reports: {{read: ['a']}}")
    with node.connect("web", "one") as web, node.connect("reports") as reports:
        web.put("a", "1")
        assert reports.get("a") == b"1"
        node.reload(f"reports: {{read: ['b']}}, web: {user('one', 'write: [b]')}")
        web.put("b", "2")
        assert reports.get("b") == b"2"
        for refused in (lambda: web.put("a", "2"), lambda: reports.get("a")):
            with pytest.raises(errors.PermissionDeniedError):
                refused()
        node.reload("other: {}")
        for refused in (lambda: web.put("b", "3"), lambda: reports.get("b")):
            with pytest.raises(errors.PermissionDeniedError, match="was removed"):
                refused()
    assert not node.accepts("web", "one") and not node.accepts("reports")
    assert node.running.stop(signal.SIGTERM) == 0


def test_a_watch_loses_its_rights_while_it_waits(node):
    node.start(f"web: {user('one')}, reports: {{read: ['a']}}")
    with node.connect("web", "one") as web, node.connect("reports") as reports:
        with pytest.raises(errors.PermissionDeniedError):
            next(reports.watch("b"))
        watch = reports.watch("a1", "a2")
        next(watch), next(watch)
        web.put("a1", "1")
        assert next(watch).key == "a1"  # a2 has a wait now
        node.reload(f"web: {user('one')}, reports: {{read: ['a1']}}")
        web.put("a2", "secret")
        with pytest.raises(errors.PermissionDeniedError):
            next(watch)


def test_no_remembered_password_outlives_a_change(node):
    node.start(f"web: {user('one')}")
    tried = [("web", "one"), ("web", "two"), ("new", "one")]
    assert [node.accepts(*login) for login in tried] == [True, False, False]
    with node.connect("web", "one") as client:
        client.put("a", "1")
        node.reload(f"web: {user('two')}, new: {user('one')}")
        assert [node.accepts(*login) for login in tried] == [False, True, True]
        assert client.get("a") == b"1"
    node.reload("web: {}")
    assert not node.accepts("web", "two")


def test_a_removed_user_returns_only_with_the_same_password(node):
    node.start(f"web: {user('one')}")
    options = {"ssl": True, "ssl_ca_certs": node.authority, "username": "web", "password": "one"}
    with redis.Redis("127.0.0.1", node.ports[1], **options) as client:
        client.set("a", "1")
        for users in ("other: {}", f"web: {user('two')}", "other: {}"):
            node.reload(users)
            with pytest.raises(redis.exceptions.NoPermissionError, match="was removed"):
                client.get("a")
        node.reload(f"web: {user('one')}")
        assert client.get("a") == b"1"


def test_clients_that_wait_lose_their_rights_too(node):
    everything = user("two", "read: [''], write: ['']")
    node.start(f"web: {user('one')}, ops: {everything}")
    options = {"host": "127.0.0.1", "port": node.ports[1], "ssl_ca_certs": node.authority}
    listens, pops = (redis.SSLConnection(username="web", password="one", **options) for _ in "12")
    with redis.Redis(ssl=True, username="ops", password="two", **options) as ops:
        listens.send_command("SUBSCRIBE", "a")
        assert listens.read_response(push_request=True) == [b"subscribe", b"a", 1]
        pops.send_command("BLPOP", "a", 0)
        wait_until(lambda: ops.info("clients")["blocked_clients"], "the pop waits")
        node.reload(f"web: {user('one', 'read: [b]')}, ops: {everything}")
        assert (ops.publish("a", "secret"), ops.rpush("a", "secret")) == (0, 1)
        with pytest.raises(redis.ConnectionError):
            listens.read_response(push_request=True)
        with pytest.raises(redis.exceptions.NoPermissionError):
            pops.read_response()
        assert ops.llen("a") == 1
        pops.disconnect()


def test_after_a_mistake_the_former_users_stay(node):
    node.start(f"web: {user('one')}")
    node.reload("web: {password: two}", "dkv.yaml:7: password: expected")
    node.reload("web: {", "not valid YAML")
    node.reload("web: {}}\nusers: {new: {}", "the key users occurs twice")
    node.reload("", "only a restart adds or removes the key `users`; the former users stay")
    assert node.accepts("web", "one") and not node.accepts("reports")


@pytest.mark.parametrize("options", [(), pytest.param(("--members", "1"), marks=pytest.mark.slow)])
def test_a_changed_file_needs_no_signal(node, options):
    node.start(f"web: {user('one')}", *options)
    (node.directory / "password").write_text("two words\r\n")
    node.write("web: {password_file: password}")
    node.running.await_log("the users were read again")
    assert node.accepts("web", "two words") and not node.accepts("web", "one")


@pytest.mark.slow
def test_a_password_follows_its_secret_unless_that_is_broken(node, tmp_path):
    def mount(version, password):
        """Swaps a link, as Kubernetes does."""
        (tmp_path / version).mkdir()
        (tmp_path / version / "password").write_text(password)
        (tmp_path / "link").symlink_to(version)
        (tmp_path / "link").replace(tmp_path / "secret")

    mount("first", "one")
    node.start("web: {password_file: secret/password}")
    mount("second", "")
    node.running.await_log("printable ASCII characters; the former users stay")
    assert node.accepts("web", "one")
    mount("third", "two")
    node.running.await_log("the users were read again")
    assert node.accepts("web", "two") and not node.accepts("web", "one")
    assert node.running.log.count("the former users stay") == 1


def test_a_password_file_is_checked_and_always_gives_the_same_checksum(node, tmp_path):
    (tmp_path / "good").write_text("x" * 256 + "\n")
    node.start("web: {password_file: good}")
    with node.connect("web", "x" * 256) as client:
        before = client.status()["n1"].users_checksum
        for content in (b"\n", b"x" * 257, b"a\nb", b"a\0b", "é".encode()):
            (tmp_path / "bad").write_bytes(content)
            node.reload("web: {password_file: bad}", "bad: expected one line of 1 to 256")
        node.reload("web: {password_file: absent}", "absent: No such file")
        node.reload("web: {password_file: certs}", "certs: not a regular file")
        node.reload(f"web: {user('one', 'password_file: good')}", "has both")
        node.reload("web: {password_file: good, password: x}", "has both")
        node.reload("web: {password_file: good}")
        assert client.status()["n1"].users_checksum == before


def test_a_metric_follows_the_certificate(node, tmp_path):
    node.start("")
    with node.connect("reports") as client:

        def days_left():
            return round((client.status()["n1"].certificate_expires_ms / 1e3 - time.time()) / 86400)

        assert days_left() == tls.VALID_DAYS
        tls.issue(tmp_path / "certs", {"n1": ()}, valid_days=3)
        wait_until(lambda: days_left() == 3, "the metric shows the new certificate")


def test_the_first_users_need_a_restart(node):
    node.start("")
    node.reload(f"web: {user('one')}", "only a restart")
    assert node.accepts("reports")


@pytest.mark.slow
def test_a_member_has_the_new_users_also_after_its_restart(node):
    node.start(f"web: {user('one')}", "--members", "1")
    node.reload(f"web: {user('two')}")
    assert node.accepts("web", "two")
    pid = node.running.pid
    os.kill(int(Path(f"/proc/{pid}/task/{pid}/children").read_text()), signal.SIGKILL)
    node.running.await_log("(recovered)")
    assert node.accepts("web", "two") and not node.accepts("web", "one")
    assert node.running.stop(signal.SIGTERM) == 0


def test_a_configuration_from_standard_input_is_not_read_again(node, launch, tmp_path):
    text = node.head.replace(": data", f": {tmp_path}/data").replace("certs", f"{tmp_path}/certs")
    node.running = launch("--config", "/dev/stdin", stdin=subprocess.PIPE)
    with node.running.process.stdin as pipe:
        pipe.write(f"{text}users: {{web: {user('one')}}}".encode())
    node.running.await_log("listening")
    node.reload("", "SIGHUP changes nothing")
    assert node.accepts("web", "one")


def test_passwords_are_checked_at_the_priority_of_the_node(node):
    """At a lower one, other programs would delay logins until clients give up."""
    node.start(f"web: {user('one')}")
    assert node.accepts("web", "one")
    priorities = set()
    for thread in Path(f"/proc/{node.running.pid}/task").iterdir():
        with contextlib.suppress(ProcessLookupError):
            priorities.add(os.getpriority(os.PRIO_PROCESS, int(thread.name)))
    assert len(priorities) == 1

"""The configuration for HAProxy of `dkv files`, with the real HAProxy."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import real_haproxy
import redis
from processes import PATIENCE_S, free_ports, wait_until

import dkv
from dkv import tls
from dkv.cli import files

pytestmark = [pytest.mark.long, pytest.mark.alone, real_haproxy.needed]

LISTEN = {"plain_mode": "standalone"}
WITH_TLS = ("# default-server ssl", "default-server ssl")
WITH_CERTIFICATE = ("# default-server crt", "default-server crt")


@contextlib.contextmanager
def proxy(cluster, directory, *edits):
    """Yields a function that opens a connection, and the log of HAProxy."""
    text = files.content("haproxy.cfg").decode()
    with free_ports(1) as (port,), contextlib.ExitStack() as stack:
        nodes = [(f"10.0.0.{n}:8001", cluster.plain_address(f"n{n}")) for n in (1, 2, 3)]
        for old, new in [("127.0.0.1:6380", f"127.0.0.1:{port}"), *nodes, *edits]:
            assert old in text
            text = text.replace(old, new)
        (directory / "haproxy.cfg").write_text(text)
        log = stack.enter_context(real_haproxy.running(directory, port, "-f", "haproxy.cfg"))

        def connect():
            client = redis.Redis("127.0.0.1", port, socket_timeout=PATIENCE_S, retry=None)
            return stack.enter_context(client)

        yield connect, log


def node_of(client):
    """None if the connection fails."""
    with contextlib.suppress(redis.ConnectionError):
        return client.info("cluster")["dkv_node"]
    return None


@pytest.mark.parametrize(("fail", "heal"), [("kill", "start"), ("pause", "resume")])
def test_all_connections_move_to_one_node_and_stay_there(fail, heal, tmp_path):
    with dkv.Cluster(3, listen=LISTEN) as cluster, proxy(cluster, tmp_path) as (connect, log):
        clients = [connect() for _ in range(5)]
        assert set(map(node_of, clients)) == {"n1"} and "WARNING" not in log.read_text()
        clients[0].set("session", "ada")
        sleeper = connect().connection_pool.get_connection()
        sleeper.send_command("BLPOP", "jobs", 0)

        began = time.monotonic()
        getattr(cluster, fail)("n1")
        with pytest.raises(redis.ConnectionError):  # and no timeout
            sleeper.read_response()
        wait_until(lambda: set(map(node_of, clients)) == {"n2"}, "all connections have moved")
        assert clients[0].get("session") == b"ada" and clients[1].set("session", "bob")
        print(f"{fail}: the clients go on after {time.monotonic() - began:.1f} s")

        wait_until(lambda: "dkv/n1 is DOWN" in log.read_text(), log.read_text)
        getattr(cluster, heal)("n1")
        wait_until(lambda: "dkv/n1 is UP" in log.read_text(), log.read_text)
        clients += [connect() for _ in range(5)]
        assert set(map(node_of, clients)) == {"n2"}

        cluster.kill("n2")
        wait_until(lambda: set(map(node_of, clients)) == {"n1"}, "all connections have moved back")
        assert clients[0].get("session") == b"bob"
        assert "too many" not in log.read_text()


@pytest.mark.release
@pytest.mark.parametrize("fail", ["kill", "pause"])
def test_clients_that_come_before_the_checks_have_failed_do_not_hang(fail, tmp_path):
    """Only HAProxy 3 would let them hang."""
    with dkv.Cluster(3, listen=LISTEN, tls=True) as cluster, ThreadPoolExecutor(100) as pool:
        (tmp_path / "certs").symlink_to(cluster.tls)
        (tmp_path / "certs/client.pem.key").symlink_to("client.key")
        with proxy(cluster, tmp_path, WITH_TLS, WITH_CERTIFICATE) as (connect, log):
            getattr(cluster, fail)(node := node_of(connect()))
            asked = []
            while f"{node} is DOWN" not in log.read_text() and len(asked) < 100:
                asked.append(pool.submit(node_of, connect()))
                time.sleep(0.1)
            assert node not in [one.result() for one in asked]  # and no timeout


def test_connections_beyond_the_limit_are_closed_and_logged(tmp_path):
    few = ("maxconn 8100", "maxconn 6"), ("gt 8000", "gt 4")
    with dkv.Cluster(3, listen=LISTEN) as cluster, proxy(cluster, tmp_path, *few) as (connect, log):
        clients = [connect() for _ in range(4)]
        assert node_of(clients[0]) and "too many" not in log.read_text()
        wait_until(lambda: all(map(node_of, clients)), "four clients are connected")
        assert not any(node_of(connect()) for _ in range(10))
        wait_until(lambda: log.read_text().count("too many connections") >= 10, log.read_text)
        clients.pop().close()
        wait_until(lambda: node_of(connect()), "there is room again")
        assert all(map(node_of, clients))


def test_a_node_that_answers_but_is_not_ready_gets_no_connection(tmp_path):
    with dkv.Cluster(3, listen=LISTEN) as cluster, proxy(cluster, tmp_path) as (connect, log):
        cluster.kill("n2")
        cluster.kill("n3")
        wait_until(lambda: "n1 is DOWN, reason: Layer7" in log.read_text(), log.read_text)
        assert node_of(connect()) is None


def test_it_speaks_tls_and_checks_the_certificates(tmp_path):
    with dkv.Cluster(3, listen=LISTEN, tls=True) as cluster:
        (tmp_path / "certs").symlink_to(cluster.tls)
        (tmp_path / "certs/client.pem.key").symlink_to("client.key")
        with proxy(cluster, tmp_path, WITH_TLS, WITH_CERTIFICATE) as (connect, _):
            assert connect().set("session", "ada") and node_of(connect()) == "n1"

        another_node = ("verifyhost n1", "verifyhost n3")
        with proxy(cluster, tmp_path, WITH_TLS, WITH_CERTIFICATE, another_node) as (connect, log):
            wait_until(lambda: "n1 is DOWN, reason: Layer6" in log.read_text(), log.read_text)
            assert node_of(connect()) == "n2"

        tls.issue(tmp_path / "other", {})
        authority = ("certs/authority.pem", "other/authority.pem")
        with proxy(cluster, tmp_path, WITH_TLS, WITH_CERTIFICATE, authority) as (connect, log):
            wait_until(lambda: log.read_text().count("reason: Layer6") >= 3, log.read_text)
            assert node_of(connect()) is None

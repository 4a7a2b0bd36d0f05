"""The relay with which `make bench-queues` lets Redis answer only after a replica has a write."""

import contextlib
import os
import select
import signal
import socket
import subprocess
import sys
from types import SimpleNamespace

import pytest
import real_redis
import redis
from processes import PATIENCE_S, free_ports, wait_until

import support

pytestmark = real_redis.needed

HOST = "127.0.0.1"
RELAY = support.ROOT / "tests/bench/wait_relay.py"
SET = "return(redis.call('SET',KEYS[1],'1'))"


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    """A primary with one replica, and the relay."""
    with contextlib.ExitStack() as stack:
        options = ["--repl-diskless-sync-delay", "0", "--repl-timeout", "600"]
        port = stack.enter_context(real_redis.running(tmp_path_factory.mktemp("primary"), *options))
        options += ["--replicaof", HOST, str(port)]
        other = stack.enter_context(real_redis.running(tmp_path_factory.mktemp("copy"), *options))
        primary, replica = (stack.enter_context(redis.Redis(HOST, one)) for one in (port, other))
        primary.set("ready", 1)
        wait_until(lambda: primary.wait(1, 100), "the replica acknowledges")
        (relay_port,) = stack.enter_context(free_ports(1))
        command = [sys.executable, RELAY, str(relay_port), str(port)]
        relay = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
        stack.callback(relay.kill)
        assert relay.stdout.readline() == b"listening\n"
        pid = replica.info()["process_id"]
        yield SimpleNamespace(primary=primary, port=port, relay_port=relay_port, replica_pid=pid)


@pytest.fixture
def primary(servers):
    servers.primary.flushall()
    servers.primary.config_resetstat()
    return servers.primary


@pytest.fixture
def client(servers, primary):
    with connect(servers.relay_port) as connection:
        yield connection


def connect(port):
    connection = socket.create_connection((HOST, port), timeout=PATIENCE_S)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def encoded(text):
    """Semicolons separate commands, and spaces their words."""
    commands = [command.strip(" ").split(" ") for command in text.split(";")]
    return "".join(
        f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
        for words in commands
    ).encode()


def expect(connection, answers):
    found = b""
    while len(found) < len(answers) and (part := connection.recv(len(answers) - len(found))):
        found += part
    assert found == answers


def waits(primary):
    return primary.info("commandstats").get("cmdstat_wait", {"calls": 0})["calls"]


@contextlib.contextmanager
def stopped_replica(servers):
    os.kill(servers.replica_pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(servers.replica_pid, signal.SIGCONT)


def assert_held(servers, client):
    """Redis is in the client's WAIT, and the relay has served another client since."""
    wait_until(
        lambda: any(
            c["cmd"] == "wait" and "b" in c["flags"] for c in servers.primary.client_list()
        ),
        "Redis waits for the replica",
    )
    with connect(servers.relay_port) as other:
        other.sendall(encoded("GET missing"))
        expect(other, b"$-1\r\n")
    assert not select.select([client], [], [], 0)[0]


CONVERSATIONS = {
    "pipeline": "SET a 1; GET a; incr a; LPUSH a x; NONSENSE; GET; GET b; ECHO :1\r\n*1\r\n",
    "multi": "SET a 1; MULTI; INCR a; BLPOP l 0; MULTI; EXEC; MULTI; DEL a; DISCARD; GET a; EXEC",
    "failed multi": "MULTI; SET a; EXEC; WATCH a; SET a 1; MULTI; DEL a; EXEC; MULTI; RESET; DEL a",
    "scripts": f"EVAL {SET} 1 a; EVALSHA 00 0; EVAL return{{1,{{2}}}} 0; GET a",
    "pops": "RPUSH l 1 2; BLPOP l 0; BLMOVE l m LEFT LEFT 0; GET a; BLPOP l 0.01; LLEN m",
    "subscriber": "SET a 1; SUBSCRIBE c d; PING; GET a; UNSUBSCRIBE c d; INCR a",
    "long values": f"SET a {'x' * 3_000_000}; GET a; APPEND a y; GET a; GET a",
}


@pytest.mark.slow
@pytest.mark.parametrize("piece", [3, 1 << 20])
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("name", CONVERSATIONS)
def test_a_client_gets_exactly_the_answers_of_redis(servers, primary, name, protocol, piece):
    requests = encoded(f"{CONVERSATIONS[name]}; QUIT")
    piece = max(piece, len(requests) // 500)

    def answers(port):
        primary.flushall()
        with connect(port) as connection, connection.makefile("rb") as file:
            connection.sendall(encoded(f"HELLO {protocol}; PING"))
            while file.readline() not in (b"+PONG\r\n", b""):
                pass  # HELLO names the number of the connection
            for at in range(0, len(requests), piece):
                connection.sendall(requests[at : at + piece])
            return file.read()

    expected = answers(servers.port)
    assert expected.endswith(b"+OK\r\n")
    assert answers(servers.relay_port) == expected


@pytest.mark.parametrize(
    ("requests", "answers"),
    [
        ("SET a 1", b"+OK\r\n"),
        (f"EVAL {SET} 1 a", b"+OK\r\n"),
        ("MULTI; INCR a; GET b; EXEC", b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n$-1\r\n"),
        ("INCR a; MULTI; GET a", b":1\r\n+OK\r\n+QUEUED\r\n"),
        ("INCR a; BLPOP l 0", b":1\r\n"),
        ("INCR a; QUIT", b":1\r\n+OK\r\n"),
    ],
)
def test_the_answer_to_a_write_waits_for_the_replica(servers, client, requests, answers):
    with stopped_replica(servers):
        client.sendall(encoded(requests))
        assert_held(servers, client)
    expect(client, answers)


def test_a_multi_that_comes_in_steps_waits_only_at_its_end(servers, client):
    with stopped_replica(servers):
        for request, answer in ("MULTI", b"+OK\r\n"), ("INCR a", b"+QUEUED\r\n"):
            client.sendall(encoded(request))
            expect(client, answer)
        client.sendall(encoded("EXEC"))
        assert_held(servers, client)
    expect(client, b"*1\r\n:1\r\n")


def test_a_pop_that_was_blocked_waits_for_the_replica(servers, primary, client):
    assert primary.wait(1, 0) == 1
    client.sendall(encoded("PING; BRPOPLPUSH l m 0"))
    expect(client, b"+PONG\r\n")
    wait_until(lambda: primary.info()["blocked_clients"] == 1, "the pop blocks")
    wait_until(lambda: is_replicated(primary), "the replica has everything before the pop")
    with stopped_replica(servers):
        primary.lpush("l", "x")
        assert_held(servers, client)
    expect(client, b"$1\r\nx\r\n")


def is_replicated(primary):
    info = primary.info("replication")
    return info["slave0"]["offset"] == info["master_repl_offset"]


def test_a_client_that_leaves_ends_its_pop(primary, client):
    client.sendall(encoded("BLPOP l 0"))
    wait_until(lambda: primary.info()["blocked_clients"] == 1, "the pop blocks")
    client.close()
    wait_until(lambda: primary.info()["blocked_clients"] == 0, "the pop ends")


def test_reads_and_subscribers_need_no_wait(primary, client):
    client.sendall(encoded("GET a; MULTI; LLEN l; EXEC; MULTI; DEL a; DISCARD; SUBSCRIBE c"))
    expect(client, b"$-1\r\n+OK\r\n+QUEUED\r\n*1\r\n:0\r\n+OK\r\n+QUEUED\r\n+OK\r\n")
    expect(client, b"*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n")
    primary.publish("c", "x")
    expect(client, encoded("message c x"))
    assert waits(primary) == 0


def test_all_writes_that_have_arrived_share_one_wait(servers, primary, client):
    """Also those that come one by one while an earlier WAIT is in flight."""
    with stopped_replica(servers):
        client.sendall(encoded(";".join(["SET a 1; MULTI; DEL a; EXEC"] * 20)))
        assert_held(servers, client)
        for _ in range(20):
            client.sendall(encoded("SET a 1"))
        assert_held(servers, client)
    expect(client, b"+OK\r\n+OK\r\n+QUEUED\r\n*1\r\n:1\r\n" * 20 + b"+OK\r\n" * 20)
    assert waits(primary) == 2

"""Clients that send a whole pipeline before they read (csrc/shell/plain/backlog.c)."""

import contextlib
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import groupby

import pytest
import redis

import dkv

TIMEOUT_S = 120
MB = 1_000_000
VALUE = b"w" * 50_000
WORD = b"$50000\r\n%s\r\n" % VALUE
ECHO = b"*2\r\n$4\r\nECHO\r\n" + WORD
ECHOES = 100 * MB // len(VALUE)
REFUSED = b"-ERR the pipeline is too long"
SMALL_POOL = dkv.Limits(pipeline_memory=4 << 20)


def client_of(cluster):
    return redis.from_url(f"redis://{cluster.plain_address('n1')}", socket_timeout=TIMEOUT_S)


@contextlib.contextmanager
def connect(cluster):
    """Yields a socket, and a file with the lines that it receives."""
    host, port = cluster.plain_address("n1").split(":")
    link = socket.create_connection((host, port), TIMEOUT_S)
    if cluster.tls:
        context = ssl.create_default_context(cafile=cluster.tls / "authority.pem")
        context.load_cert_chain(cluster.tls / "client.pem", cluster.tls / "client.key")
        link = context.wrap_socket(link, server_hostname=host)
    with link, link.makefile("rb", 1 << 20) as lines:
        yield link, lines


def runs_of(lines):
    """Reads to the end of the stream, and counts consecutive replies of the same kind."""
    kinds = (
        "echo" if line[:-2] == VALUE else "refused" if line.startswith(REFUSED) else line
        for line in lines
        if line[:1] != b"$"
    )
    return [(kind, len(list(same))) for kind, same in groupby(kinds)]


def pipeline(cluster, n=ECHOES):
    with connect(cluster) as (link, lines):
        link.sendall(ECHO * n + b"QUIT\r\n")
        return runs_of(lines)


WHOLE = [("echo", ECHOES), (b"+OK\r\n", 1)]


@pytest.fixture(scope="module")
def cramped():
    with dkv.Cluster(1, limits=SMALL_POOL) as cluster:
        yield cluster


def test_100_mb_in_both_directions(cluster3):
    assert pipeline(cluster3) == WHOLE


@pytest.mark.slow
def test_100_mb_with_tls():
    with dkv.Cluster(1, tls=True) as cluster:
        assert pipeline(cluster) == WHOLE


@pytest.mark.release
@pytest.mark.parametrize("transaction", [False, True])
@pytest.mark.parametrize("size", [1000, 500_000, 5 * MB])
def test_redis_py_writes_and_reads_100_mb(size, transaction):
    values = [b"%08d" % i * (size // 8) for i in range(100 * MB // size)]
    with dkv.Cluster(1, durability="memory") as cluster, client_of(cluster) as client:
        pipe = client.pipeline(transaction=transaction)
        for i, value in enumerate(values):
            pipe.set(i, value).get(i)
        is_right = pipe.execute() == [each for value in values for each in (True, value)]
        assert is_right


@pytest.mark.slow
def test_a_client_may_close_its_side_and_read_late(cluster3):
    with connect(cluster3) as (link, lines):
        link.sendall(ECHO * ECHOES + b"SET late 1 PX 1\r\n")
        link.shutdown(socket.SHUT_WR)
        time.sleep(1.2)
        assert runs_of(lines) == WHOLE


@pytest.mark.slow
def test_a_client_that_reads_while_it_sends_needs_no_room(cramped):
    with connect(cramped) as (link, lines), ThreadPoolExecutor() as pool:
        pool.submit(link.sendall, ECHO * ECHOES + b"QUIT\r\n")
        time.sleep(0.3)
        assert runs_of(lines) == WHOLE


@pytest.mark.slow
def test_beyond_the_pool_nothing_more_runs(cramped):
    with connect(cramped) as (link, lines), client_of(cramped) as client:
        link.sendall(b"SET source 1\r\n" + ECHO * ECHOES + b"DEL sou")
        assert lines.readline() == b"+OK\r\n"
        (_, echoed), refused = runs_of(
            line if (line := lines.readline())[:1] != b"$" else lines.readline()
            for _ in range(ECHOES)
        )
        assert refused == ("refused", ECHOES - echoed)
        link.sendall(b"rce\r\n")
        assert runs_of(lines) == [("refused", 1)]
        assert client.get("source") == b"1"


@pytest.mark.release
def test_redis_py_does_not_retry_a_refused_pipeline(cramped):
    with client_of(cramped) as client, client_of(cramped) as other:
        pipe = client.pipeline(transaction=False).incr("runs")
        for _ in range(ECHOES):
            pipe.echo(VALUE)
        replies = pipe.incr("runs").execute(raise_on_error=False)
        assert replies[0] == 1 and "limits.pipeline_memory" in str(replies[-1])
        assert other.get("runs") == b"1"


@pytest.mark.release
def test_the_largest_stalled_pipeline_makes_room_for_another():
    limits = dkv.Limits(pipeline_memory=200 * MB)
    with dkv.Cluster(1, limits=limits) as cluster, connect(cluster) as (link, lines):
        link.sendall(ECHO * 2 * ECHOES)
        assert pipeline(cluster) == WHOLE
        assert [kind for kind, _ in runs_of(lines)] == ["echo", "refused"]


@pytest.mark.slow
def test_full_buffers_leave_no_hole_in_a_pipeline():
    """Other clients fill the buffers and the memory for long values, and then leave."""

    def begin_upload(link, lines):
        link.sendall(b"PING\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$%d\r\n" % MB)
        assert lines.readline() == b"+PONG\r\n"

    limits = dkv.Limits(heavy_memory=32 << 20)
    with dkv.Cluster(1, limits=limits) as cluster, connect(cluster) as (link, lines):
        with contextlib.ExitStack() as others:
            for _ in range(120):
                begin_upload(*others.enter_context(connect(cluster)))
            begin_upload(link, lines)
        link.sendall(bytes(MB) + b"\r\nSTRLEN k\r\nQUIT\r\n")
        assert lines.read() == b"+OK\r\n:%d\r\n+OK\r\n" % MB


@pytest.mark.slow
def test_a_node_that_stops_sends_every_error():
    with (
        dkv.Cluster(1, limits=SMALL_POOL) as cluster,
        ThreadPoolExecutor() as pool,
        connect(cluster) as (link, lines),
    ):
        link.sendall(ECHO * ECHOES + b"PING\r\n" * 20_000)
        stop = pool.submit(cluster.stop, "n1")
        (_, echoed), refused = runs_of(lines)
        assert refused == ("refused", ECHOES + 20_000 - echoed)
        stop.result()

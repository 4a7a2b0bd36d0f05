"""`Ring.analyze` reads what the real redis-cli prints, for Redis and for a dkv node."""

import contextlib
import os
import pty
import subprocess

import pytest
import real_redis
import redis
from processes import wait_until

import dkv

pytestmark = real_redis.needed

RING = dkv.Ring(6, teams=True)
IN_ONE_LINE = [
    b"plain",
    b"a b",
    b'q"x',
    b'"a","b"',
    b"a,b",
    b"b\\n",
    b"\xff\x07",
    "ü".encode(),
    b"x:1",
]
KEYS = [*IN_ONE_LINE, b"two\nlines\r", b"\0\t", b"key", b'1) "a"', b"OK"]


@pytest.fixture(params=["redis", "dkv"])
def server(request, tmp_path):
    with contextlib.ExitStack() as stack:
        if request.param == "redis":
            port = stack.enter_context(real_redis.running(tmp_path))
        else:
            cluster = stack.enter_context(dkv.Cluster(1))
            port = int(cluster.plain_address("n1").rpartition(":")[2])
        yield stack.enter_context(redis.Redis("127.0.0.1", port, protocol=2))


def redis_cli(server, words):
    port = server.get_connection_kwargs()["port"]
    return ["redis-cli", "-h", "127.0.0.1", "-p", str(port), *words.split()]


def printed(command, *, in_terminal):
    if not in_terminal:
        return subprocess.check_output(command)
    ours, theirs = pty.openpty()
    output = b""
    with subprocess.Popen(command, stdout=theirs), os.fdopen(ours, "rb", 0) as terminal:
        os.close(theirs)
        with contextlib.suppress(OSError):  # the end of a terminal's output
            while part := terminal.read(4096):
                output += part
    return output


def test_listings_give_the_keys(server, tmp_path):
    def listed(words, in_terminal=False, **options):
        (tmp_path / "keys").write_bytes(printed(redis_cli(server, words), in_terminal=in_terminal))
        return {one.key for one in RING.analyze(tmp_path / "keys", largest=99, **options).largest}

    server.mset(dict.fromkeys(IN_ONE_LINE, ""))
    for words in "keys *", "--scan":
        assert listed(words) == listed(f"--raw {words}", True) == set(IN_ONE_LINE), words
    server.mset(dict.fromkeys(KEYS, ""))
    for words in "keys *", "--scan", "scan 0 count 1000":
        assert listed(f"--no-raw {words}") == listed(words, True) == set(KEYS), words
    assert listed("--csv keys *") == listed("--csv keys *", True) == set(KEYS)


@pytest.mark.parametrize("mode", ["--raw", "--no-raw", "--csv"])
def test_monitor_gives_the_reads_writes_and_sizes(server, tmp_path, mode):
    capture = tmp_path / "capture"
    command = redis_cli(server, f"{mode} monitor")
    with capture.open("wb") as file, subprocess.Popen(command, stdout=file) as monitor:
        try:
            wait_until(lambda: b"OK" in capture.read_bytes(), "MONITOR runs")
            for key in KEYS:
                server.set(key, key * 2, ex=100)
            server.mget(KEYS)
            server.set("long", bytes(100_000))
            server.mset({"m1": "x", "m2": "xx"})
            server.eval("return redis.call('incr', KEYS[1])", 1, "counter")
            server.execute_command("SELECT", 3)
            server.hget("plain", "field")
            server.echo("the end")
            wait_until(lambda: b"the end" in capture.read_bytes(), "MONITOR has shown all")
        finally:
            monitor.terminate()
    keys = RING.analyze(capture)._keys
    found = {
        (keys["database"][at], name): (
            keys["size"][at] - len(name),
            keys["reads"][at],
            keys["writes"][at],
        )
        for at, name in enumerate(map(keys.name, range(len(keys))))
    }
    assert found == {(0, key): (2 * len(key), 1, 1) for key in KEYS} | {
        (0, b"long"): (100_000, 0, 1),
        (0, b"m1"): (1, 0, 1),
        (0, b"m2"): (2, 0, 1),
        (0, b"counter"): (0, 0, 1),
        (3, b"plain"): (0, 1, 0),
    }
    report = RING.analyze(capture, database=3, size=10, reads=0.5)
    assert (report.keys, report.size, sum(one.reads for one in report)) == (1, 15, 0.5)

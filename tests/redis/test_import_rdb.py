"""`dkv import dump.rdb`, and Redis on a Unix socket."""

import gzip
import signal
import subprocess
import sys
import tempfile

import pytest
import real_redis
import redis
from processes import PATIENCE_S, command_environment, is_running, signal_when_asleep, wait_until

pytestmark = [real_redis.needed, pytest.mark.slow]

IMPORT = (sys.executable, "-m", "dkv", "import")


@pytest.fixture(scope="module")
def dump(tmp_path_factory):
    folder = tmp_path_factory.mktemp("redis")
    with (
        real_redis.running(folder, "--appendonly", "yes", "--enable-debug-command", "yes") as port,
        redis.Redis("127.0.0.1", port) as real,
    ):
        real.execute_command("DEBUG", "SET-ACTIVE-EXPIRE", 0)
        real.set("gone", 1, px=1)
        real.set("session", "Ada", ex=7200)
        real.rpush("jobs", "a", "b")
        real.xadd("events", {"kind": "login"})
        real.save()
    return folder / "dump.rdb"


@pytest.fixture
def environment(cluster3, client3, tmp_path):
    """With an empty cluster, and a TMPDIR that is too long for a socket and must end up empty."""
    client3.delete_many(client3.keys())
    temporary = tmp_path / ("long" * 30)
    temporary.mkdir()
    yield command_environment(cluster3) | {"TMPDIR": str(temporary)}
    assert not list(temporary.iterdir())


@pytest.fixture
def load(environment):
    def load(*words, data=b""):
        done = subprocess.run(
            [*IMPORT, *words], env=environment, input=data, capture_output=True, check=False
        )
        return done.returncode, done.stderr.decode()

    return load


@pytest.mark.parametrize("form", ["file", "gzip", "pipe"])
def test_all_keys_arrive_and_the_file_stays(form, dump, load, client3, tmp_path):
    data = dump.read_bytes()
    (tmp_path / "packed").write_bytes(gzip.compress(data))
    source = {"file": dump, "gzip": tmp_path / "packed", "pipe": "-"}[form]
    assert load(source, data=data) == (0, "3 keys imported; 1 key had already expired\n")
    assert client3.get("session") == b"Ada" and 0 < client3.ttl("session") < 7201
    assert client3.command("LRANGE", "jobs", 0, -1) == [b"a", b"b"]
    assert client3.command("XLEN", "events") == 1
    assert dump.read_bytes() == data


@real_redis.needs_7_4
def test_a_missing_locale_does_not_matter(dump, load, environment):
    environment["LANG"] = environment["LC_ALL"] = "xx_XX.UTF-8"
    assert load(dump, "--server", real_redis.REDIS_7_4.install())[0] == 0


def test_the_password_of_another_redis_does_not_matter(dump, load, environment):
    environment["REDISCLI_AUTH"] = "secret"
    assert load(dump) == (0, "3 keys imported; 1 key had already expired\n")


@pytest.mark.parametrize(
    ("spoil", "said"),
    [
        (lambda data: data[:-4], "cannot load this RDB file: 'Short read"),
        (lambda data: data.replace(b"Ada", b"Eve"), "Wrong RDB checksum"),
        (lambda data: gzip.compress(data)[:-9], "the compressed file ends too early"),
        (lambda data: b"REDIS0070\xfa\x09redis-ver\x0642.1.0", "needs redis-server 42.1 or later"),
        (lambda data: b"VALKEY999\xfa\x0avalkey-ver\x0642.1.0", "needs valkey-server 42.1 or"),
    ],
    ids=["cut off", "changed", "gzip", "newer Redis", "newer Valkey"],
)
def test_a_file_that_cannot_be_loaded_changes_nothing(spoil, said, dump, load, client3):
    client3.put("other", "1")
    status, output = load("-", "--delete", data=spoil(dump.read_bytes()))
    assert status and said in output
    assert list(client3.keys()) == [b"other"]


def test_the_base_of_an_append_only_file_is_refused_because_it_lacks_later_writes(dump, load):
    (base,) = dump.parent.glob("appendonlydir/*.rdb")
    status, output = load(base)
    assert status and "part of an AOF" in output


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_signal_stops_the_server(number, dump, environment, tmp_path):
    server, pid = tmp_path / "server", tmp_path / "pid"
    server.write_text(f"#!/bin/sh\necho $$ > '{pid}'\nexec sleep 120\n")
    server.chmod(0o700)
    command = ["env", "--default-signal", *IMPORT, dump, "--server", server]
    with subprocess.Popen(command, env=environment) as process:
        started = int(wait_until(lambda: pid.exists() and pid.read_text(), "the server runs"))
        signal_when_asleep(process, number)
        assert process.wait(PATIENCE_S)
    assert not is_running(started)


def test_imports_and_exports_take_a_unix_socket(load, environment, client3, tmp_path):
    with (
        tempfile.TemporaryDirectory() as short,
        real_redis.running(tmp_path, "--unixsocket", f"{short}/socket"),
    ):
        client3.put("key", "value")
        url = f"unix://{short}/socket"
        subprocess.run([sys.executable, "-m", "dkv", "export", url], env=environment, check=True)
        assert load(f"{url}?db=0", "--prefix", "copy:", "--match", "key")[0] == 0
    assert client3.get("copy:key") == b"value"

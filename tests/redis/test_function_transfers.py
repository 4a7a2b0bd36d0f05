"""Libraries of functions in backups, in the import from Redis, and on the way back."""

import signal
import subprocess
import sys

import pytest
import real_redis
import redis
from functions_cases import library
from processes import PATIENCE_S, command_environment, run_dkv, wait_until
from redis_clients import connect

import dkv
from dkv._admin.cluster_keys import read_libraries

pytestmark = [pytest.mark.long, real_redis.needed]


@pytest.fixture
def cluster(tmp_path):
    with dkv.Cluster(3, directory=tmp_path / "cluster") as cluster:
        yield cluster


@pytest.fixture
def url(tmp_path):
    with real_redis.running(tmp_path) as port:
        yield f"redis://127.0.0.1:{port}"


@pytest.mark.parametrize(
    "form", [[], pytest.param(["--json", "--receipts"], marks=pytest.mark.release)]
)
def test_a_backup_has_the_libraries_but_no_settings(cluster, tmp_path, form):
    client, file = connect(cluster), str(tmp_path / "backup")
    client.set("key", 1)
    client.function_load(library("f", 1))
    client.config_set("notify-keyspace-events", "Eg")
    assert run_dkv(cluster, "export", file, "--prefix", "k") == (0, "1 key exported\n")
    status, output = run_dkv(cluster, "export", file, *form)
    assert status == 0 and output.startswith("1 key ") and "1 library exported" in output
    first_line = (tmp_path / "backup").read_bytes().split(b"\n")[0]
    assert first_line == (b'{"format": 6}' if "--json" in form else b"dkv export 7")
    with dkv.Cluster(1, 1, directory=tmp_path / "other") as other:
        client = connect(other)
        assert "1 library would be" in run_dkv(other, "import", file, "--dry-run")[1]
        assert "leave the functions out" in run_dkv(other, "import", file, "--match", "x")[1]
        assert client.function_list() == []
        assert run_dkv(other, "import", file) == (0, "1 key and 1 library imported\n")
        assert client.fcall("f", 0) == 1 and not any(client.config_get("notify*").values())
        client.function_load(library("f", 2), replace=True)
        assert "have other code" in run_dkv(other, "import", file)[1] and client.fcall("f", 0) == 2
        assert run_dkv(other, "import", file, "--restore")[0] == 0 and client.fcall("f", 0) == 1


def test_libraries_come_from_redis_and_go_back(cluster, url):
    with redis.from_url(url) as real:
        real.set("key", 1)
        real.function_load(library("new", 1, "f"))
        connect(cluster).function_load(library("old", 0, "f"))
        status, output = run_dkv(cluster, "import", url)
        assert status == 5 and "Function f already exists" in output
        assert run_dkv(cluster, "import", url, "--delete")[0] == 0
        assert connect(cluster).fcall("f", 0) == 1

        real.flushall()
        real.function_load(library("new", 2, "f"), replace=True)
        status, output = run_dkv(cluster, "export", url)
        assert status == 5 and "already exists" in output and real.fcall("f", 0) == 2
        status, output = run_dkv(cluster, "export", url, "--replace")
        assert status == 0 and "1 library exported" in output and real.fcall("f", 0) == 1


@pytest.mark.parametrize("sizes", [(1_100_000, 1), (600_000, 600_000)])
def test_a_dry_run_names_libraries_that_do_not_fit(cluster, url, sizes):
    with redis.from_url(url, socket_timeout=PATIENCE_S) as real:
        real.set("key", 1)
        for name, size in zip("ab", sizes, strict=True):
            real.function_load(library(name, 1) + " " * size)
    for options in (["--dry-run"], []):
        status, output = run_dkv(cluster, "import", url, *options)
        assert status == 5 and "1 key and 1 library" in output and "refuses" in output, output


def test_libraries_may_swap_their_functions(cluster, url):
    with redis.from_url(url, socket_timeout=PATIENCE_S) as real, connect(cluster) as client:
        real.set("key", 1)
        real.function_load(library("a", 1, "f"))
        client.function_load(library("a", 0, "g"))
        client.function_load(library("b", 0, "f"))
        assert run_dkv(cluster, "import", url, "--restore")[0] == 5
        assert client.fcall("g", 0) == 0  # b stays in the way, so a is not deleted
        real.function_load(library("b", 2, "g"))
        status, output = run_dkv(cluster, "import", url, "--delete")
        assert status == 0 and "2 libraries" in output
        assert (client.fcall("f", 0), client.fcall("g", 0)) == (1, 2)


def test_an_import_follows_the_libraries(cluster, url):
    words = [sys.executable, "-m", "dkv", "import", url, "--follow"]
    with redis.from_url(url) as real, cluster.client() as client:
        real.function_load(library("a", 1))
        with subprocess.Popen(words, env=command_environment(cluster)) as process:
            try:
                wait_until(lambda: b"a" in read_libraries(client), "the first one is copied")
                real.function_delete("a")
                real.function_load(library("b", 1))
                wait_until(lambda: list(read_libraries(client)) == [b"b"], "it follows")
                real.function_load(library("b", 2), replace=True)
                process.send_signal(signal.SIGTERM)
                assert process.wait(PATIENCE_S) == 0
            finally:
                process.kill()
    assert connect(cluster).fcall("b", 0) == 2

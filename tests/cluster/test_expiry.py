"""Keys that expire, in real clusters: the Python API, the command line, exports and lists.

Ends are either far away or have passed already, so that no test depends on its speed.
"""

import asyncio
import os
import subprocess
import sys

import pytest
from processes import wait_until

import dkv
import dkv.aio

HOUR = 3600.0


def run(cluster, *arguments):
    """Runs `dkv ...` against the cluster."""
    return subprocess.run(
        [sys.executable, "-m", "dkv", *arguments],
        capture_output=True,
        env=os.environ | {"DKV_CONNECT": cluster.address("n1")},
        timeout=60,
    )


def wait_for_end(client, key):
    wait_until(lambda: key not in client, f"{key} still exists")


def test_a_key_lives_for_its_time(client3):
    client3.put("session", "data", ttl=HOUR)
    assert 0 < client3.ttl("session") <= HOUR
    assert client3.get("session") == b"data"
    client3.put("session", "data")
    assert client3.ttl("session") is None
    client3.put("session", "data", ttl=0.001)
    wait_for_end(client3, "session")
    for level in ("one", "quorum", "all"):
        with pytest.raises(dkv.NotFoundError, match="there is no key 'session'"):
            client3.get("session", read=level)
        with pytest.raises(dkv.NotFoundError, match="there is no key 'session'"):
            client3.ttl("session", read=level)
    client3.put("session", "new")
    assert client3.get("session") == b"new"


def test_many_keys_and_lists(client3):
    client3.put_many({"kept 1": "a", "kept 2": "b"}, ttl=HOUR)
    client3.put_many({"gone 1": "a", "gone 2": "b"}, ttl=0.001)
    for key in ("gone 1", "gone 2"):
        wait_for_end(client3, key)
    assert 0 < client3.ttl("kept 2") <= HOUR
    assert client3.get_many(["gone 1", "kept 1"]) == [None, b"a"]
    assert sorted(client3.keys("kept")) == [b"kept 1", b"kept 2"]
    assert dict(client3.scan("gone")) == {}
    assert client3.verify().converged


@pytest.mark.parametrize("ttl", [0, -1, 0.0001, 1e10, float("nan"), float("inf"), 10**400])
def test_impossible_times_are_refused(client3, ttl):
    with pytest.raises(dkv.InvalidArgumentError, match=r"ttl must be 0\.001 to 3,155,760,000 sec"):
        client3.put("never", b"", ttl=ttl)
    with pytest.raises(dkv.InvalidArgumentError, match="ttl must be"):
        client3.put_many({"never": b""}, ttl=ttl)
    assert "never" not in client3


def test_a_time_is_a_number(client3):
    with pytest.raises(TypeError, match="ttl must be a number of seconds, not '60'"):
        client3.put("never", b"", ttl="60")


def test_asyncio(cluster3):
    async def use():
        async with dkv.aio.connect(cluster3.address("n1")) as db:
            await db.put("async", "a", ttl=HOUR)
            await db.put_many({"async 1": "a", "async 2": "b"}, ttl=HOUR)
            for key in ("async", "async 1", "async 2"):
                assert 0 < await db.ttl(key) <= HOUR
            await db.put("async", "a")
            assert await db.ttl("async") is None
            with pytest.raises(dkv.NotFoundError, match="there is no key 'no such key'"):
                await db.ttl("no such key")
            with pytest.raises(dkv.InvalidArgumentError, match="ttl must be"):
                await db.put("async", "b", ttl=0)

    asyncio.run(use())


def test_the_command_line(cluster3, client3):
    assert run(cluster3, "put", "shell", "value", "--ttl", "3600").returncode == 0
    assert 0 < client3.ttl("shell") <= HOUR
    refused = run(cluster3, "put", "shell", "value", "--ttl", "0")
    assert refused.returncode == 2 and b"ttl must be" in refused.stderr


@pytest.mark.slow
@pytest.mark.parametrize("form", [[], ["--json"]], ids=["compact", "readable"])
def test_backups_keep_the_ends(cluster3, client3, form, tmp_path):
    """Also with --restore, which writes the keys again."""
    file = str(tmp_path / "backup")
    client3.delete_many(client3.keys())
    client3.put("for ever", "a")
    client3.put("for an hour", "b", ttl=HOUR)
    client3.put("gone", "c", ttl=0.001)
    wait_for_end(client3, "gone")
    assert run(cluster3, "export", file, *form).stderr == b"2 keys exported\n"
    for options in ([], ["--restore"]):
        with dkv.Cluster(1) as other, other.client() as client:
            assert run(other, "import", file, *options).returncode == 0
            assert client.ttl("for ever") is None
            assert 0 < client.ttl("for an hour") <= client3.ttl("for an hour") + 60


def test_ends_survive_restarts_and_repairs(tmp_path):
    with dkv.Cluster(3, directory=tmp_path) as cluster, cluster.client(write="quorum") as client:
        client.put("before", "a", ttl=HOUR)
        cluster.kill("n2")
        with cluster.client(write="quorum") as other:  # has no connection to n2
            for i in range(20):
                other.put(f"while away {i}", "b", ttl=HOUR)
        cluster.start("n2")
        assert client.verify(timeout=60).converged
        for node in ("n1", "n3"):
            cluster.kill(node)
        for key in ("before", *(f"while away {i}" for i in range(20))):
            assert 0 < client.ttl(key, timeout=30) <= HOUR

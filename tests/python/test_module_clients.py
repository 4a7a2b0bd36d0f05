"""Clients that an application creates at import time follow each test to its cluster."""

import os
import subprocess
import sys

import pytest

import dkv

APP = """
import atexit, os, dkv

login = {"tls": os.environ["CA"], "user": "shop", "password": "secret", "timeout": 60}
client, db = dkv.connect(**login), dkv.aio.connect(**login)
sessions = client.mapping("session:")
atexit.register(client.delete, "session:real")

@db.memoize()
async def visit():
    return await db.increment("visits")
"""
SUITE = """
import asyncio, threading, dkv, pytest
from shop import client, db, login, sessions, visit

made = []

@pytest.fixture(scope="session", params=["new loops", "one loop", "a thread"])
def run(request):
    loop = asyncio.new_event_loop()
    if request.param == "a thread":
        threading.Thread(target=loop.run_forever, daemon=True).start()
        return lambda work: asyncio.run_coroutine_threadsafe(work, loop).result()
    return asyncio.run if request.param == "new loops" else loop.run_until_complete

def test_real_before(run):
    assert sessions["real"] == run(db.get("session:real")) == b"data"
    assert client.command("DBSIZE") == run(db.command("DBSIZE")) == 1

@pytest.fixture
def early(run):
    run(db.command("FLUSHDB"))
    sessions["early"] = b""

def test_the_fixture_comes_early(early, dkv_client, dkv_cluster, run):
    assert list(dkv_client.keys()) == [b"session:early"]
    dkv_cluster.kill("n1")
    assert client.put("session:real", 1) and run(db.delete("session:real"))  # at quorum
    assert run(visit()) == 1 and dkv_client["visits"] == b"1"
    made.append(dkv.connect(**login))
    client.close(), run(db.close())
    pytest.raises(dkv.PreconditionError, client.get, "visits")

def test_real_after(run):
    test_real_before(run)
    with pytest.warns(match="scratch"):
        made[-1].delete("session:real")

class TestShared:
    @pytest.fixture(scope="class")
    @staticmethod
    def dkv_cluster():
        with dkv.Cluster(1, tls=True) as cluster:
            yield cluster

    @pytest.mark.parametrize("turn", [1, 2])
    def test(self, dkv_cluster, turn):
        with client:
            assert client.increment("turns") == turn

class TestMixed:
    @pytest.fixture(scope="class")
    @staticmethod
    def wide():
        yield
        with pytest.warns(match="scratch"):
            sessions.clear()

    def test_with(self, wide, dkv_cluster):
        assert not sessions

    def test_without(self):
        assert sessions

@pytest.fixture
def late():
    yield
    with pytest.warns(match="scratch"):
        sessions.clear()

def test_last(late, dkv_client):
    client.command("FLUSHDB")
    assert asyncio.run(visit()) == 1 and dkv_client["visits"] == client["visits"]
"""


def run_suite(folder, variables, *words):
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "dkv._pytest_plugin", *words],
        cwd=folder,
        env=os.environ | variables | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "the cluster of a test, which has ended" in done.stderr  # the exit handler
    return done.stdout


@pytest.fixture
def project(tmp_path):
    (tmp_path / "shop.py").write_text(APP)
    (tmp_path / "test_shop.py").write_text(SUITE)
    return tmp_path


def test_a_suite_needs_no_cluster_and_no_certificate(project):
    (project / "conftest.py").write_text("import shop")
    variables = {"DKV_CONNECT": "", "XDG_STATE_HOME": str(project), "CA": "missing.pem"}
    assert "2 passed" in run_suite(project, variables, "-k", "TestShared")


@pytest.mark.slow
def test_only_tests_without_the_fixture_reach_the_real_cluster(project):
    users = {"shop": {"password": "secret", "read": [""], "write": [""], "admin": True}}
    with dkv.Cluster(1, tls=True, users=users) as real, real.client(timeout=60) as client:
        client.put("session:real", "data")
        url = f"dkv://{real.address('n1')}?write=quorum"
        variables = {"DKV_CONNECT": url, "CA": str(real.tls / "authority.pem")}
        assert "14 passed" in run_suite(project, variables)
        assert dict(client.scan()) == {b"session:real": b"data"}

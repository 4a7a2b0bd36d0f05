"""A suite with a `dkv_cluster` fixture never reaches the cluster that its environment names."""

import os
import subprocess
import sys

import pytest

import dkv

SUITE = """
import os, dkv, pytest

REAL = os.environ["DKV_CONNECT"]

def reaches(cluster):
    with dkv.connect(timeout=60) as client:
        client.delete("real")
        return client.ring.members[0].address == cluster.address("n1")

def gets_scratch():
    pytest.raises(dkv.InvalidArgumentError, dkv.running.addresses)  # as in another process
    with pytest.warns(match="scratch cluster"), dkv.connect(timeout=60) as client:
        return client.delete("real", write="quorum")

@pytest.fixture(scope="module")
def wide():
    assert gets_scratch()

@pytest.fixture
def late():
    yield
    assert gets_scratch()

@pytest.fixture
def early(monkeypatch):
    with dkv.connect(timeout=60) as client:
        yield client
        client.delete("real")

def test_built_in(wide, late, early, dkv_cluster):
    assert reaches(dkv_cluster) and early.ring.members[0].address == dkv_cluster.address("n1")

def test_a_change_by_the_test(monkeypatch, dkv_cluster):
    monkeypatch.setenv("DKV_CONNECT", dkv_cluster.address("n2"))

def test_without():
    assert (dkv.running.addresses(), os.environ["DKV_USER"]) == (REAL, "operator")

class TestNoCluster:
    @pytest.fixture
    def dkv_cluster(self):
        return "something else"

    def test(self, dkv_cluster):
        assert gets_scratch()

class TestOwnVariable:
    @pytest.fixture
    def dkv_cluster(self, dkv_cluster, monkeypatch):
        monkeypatch.setenv("DKV_CONNECT", f"dkv://{dkv_cluster.address('n1')}/3")
        return dkv_cluster

    def test(self, dkv_cluster):
        assert reaches(dkv_cluster) and os.environ["DKV_CONNECT"].endswith("/3")

@pytest.fixture(scope="class", params=["{}", "dkv://{}/3"])
def announced(request):
    with dkv.Cluster(1) as cluster, pytest.MonkeyPatch.context() as patch:
        patch.setenv("DKV_CONNECT", seeds := request.param.format(cluster.address("n1")))
        patch.delenv("DKV_USER")
        yield cluster, seeds

class TestVariableOfAnotherFixture:
    @pytest.fixture
    def dkv_cluster(self, announced):
        return announced[0]

    @pytest.mark.parametrize("turn", [1, 2])
    def test(self, dkv_cluster, announced, turn):
        assert reaches(dkv_cluster) and os.environ["DKV_CONNECT"] == announced[1]

def test_still_without():
    test_without()
"""
SHARED = """
import dkv, pytest
from test_a import gets_scratch, reaches

@pytest.fixture(scope="session")
def dkv_cluster():
    with dkv.Cluster(1, tls=True) as cluster:
        assert gets_scratch()
        yield cluster
        assert reaches(cluster)

@pytest.fixture(scope="session")
def app(dkv_cluster):
    assert reaches(dkv_cluster)
    yield
    assert reaches(dkv_cluster)

def test_first(app, dkv_cluster):
    assert reaches(dkv_cluster)

class TestAnother:
    @pytest.fixture(scope="session")
    @staticmethod
    def dkv_cluster():
        with dkv.Cluster(1) as cluster:
            yield cluster

    def test(self, dkv_cluster):
        assert reaches(dkv_cluster)

def test_first_again(dkv_cluster):
    assert reaches(dkv_cluster)

def test_last():
    pass
"""


@pytest.mark.slow
def test_fixtures_of_any_scope_and_order_leave_the_real_cluster_alone(tmp_path):
    (tmp_path / "test_a.py").write_text(SUITE)
    (tmp_path / "test_b.py").write_text(SHARED)
    with dkv.Cluster(1) as real, real.client(timeout=60) as client:
        client.put("real", "data")
        variables = {"DKV_CONNECT": real.address("n1"), "DKV_USER": "operator"}
        done = subprocess.run(
            [sys.executable, "-m", "pytest", "-q", "-p", "dkv._pytest_plugin"],
            cwd=tmp_path,
            env=os.environ | variables | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
            capture_output=True,
            text=True,
        )
        assert done.returncode == 0 and "14 passed" in done.stdout, done.stdout + done.stderr
        assert client.get("real") == b"data"

"""Fixtures for the tests of programs that use dkv.

pytest imports this module in every project that has dkv installed. So neither this module nor
dkv/__init__.py may load anything of weight before a test asks for a fixture.
"""

import time
from collections.abc import Iterator

import pytest

import dkv

_OF_OTHER_CLUSTERS = ("DKV_TLS", "DKV_USER", "DKV_PASSWORD", "DKV_PASSWORD_FILE")


@pytest.fixture
def dkv_cluster(
    tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> Iterator["dkv.Cluster"]:
    """A new, empty `dkv.Cluster` of three nodes. During the test, `dkv.connect()` finds it."""
    with dkv.Cluster(3, directory=tmp_path_factory.mktemp("dkv")) as cluster:
        monkeypatch.setenv("DKV_CONNECT", ",".join(cluster.addresses.values()))
        for name in _OF_OTHER_CLUSTERS:
            monkeypatch.delenv(name, raising=False)
        yield cluster


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Iterator[None]:
    """Ends a test's faults of links and disks, because others may share its `dkv_cluster`."""
    began = time.monotonic()
    yield
    cluster = getattr(item, "funcargs", {}).get("dkv_cluster")
    if cluster is not None and isinstance(cluster, dkv.Cluster):
        item.addfinalizer(lambda: cluster._end_faults(began))


@pytest.fixture
def dkv_client(dkv_cluster: "dkv.Cluster") -> Iterator["dkv.Client"]:
    """A `dkv.Client` of `dkv_cluster`."""
    with dkv_cluster.client() as client:
        yield client

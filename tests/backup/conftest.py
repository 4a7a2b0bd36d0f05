"""Each test gets an empty cluster and the path of an archive."""

import pytest
import redis_clients
from processes import PATIENCE_S

from dkv._backup.targets import Directory


@pytest.fixture
def url(tmp_path):
    return tmp_path / "archive"


@pytest.fixture
def r(cluster3):
    with redis_clients.connect(cluster3) as client:
        client.flushall()
        yield client


@pytest.fixture
def client(cluster3, r):
    with cluster3.client(timeout=PATIENCE_S) as client:
        yield client


@pytest.fixture
def reads(monkeypatch):
    """The names of the files that are read from directories."""
    names, read = [], Directory.read
    monkeypatch.setattr(Directory, "read", lambda one, name: names.append(name) or read(one, name))
    return names

"""Each test gets an empty cluster and the path of an archive."""

import pytest
import redis_clients
from processes import PATIENCE_S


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

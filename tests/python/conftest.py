"""Fixtures for tests of the Python package."""

from collections.abc import Iterator

import pytest
from processes import free_ports

import dkv


@pytest.fixture
def ring() -> Iterator[dkv.Ring]:
    """One node, n1, with a port that is reserved for the test."""
    with free_ports(1) as (port,):
        yield dkv.Ring([dkv.Member("n1", address=f"127.0.0.1:{port}")], replication=1)

"""Fixtures for tests of the program dkv-node."""

import pytest
from machines import Machine
from processes import Running, free_ports


@pytest.fixture
def launch(tmp_path):
    """Starts dkv-node with its log in a file; kills it at the end."""
    started = []

    def launch(*arguments, **options):
        log = tmp_path / f"{len(started)}.log"
        started.append(Running(log, *arguments, **options))
        return started[-1]

    yield launch
    for running in started:
        running.close()


@pytest.fixture
def ports():
    """Three free ports, reserved for the test."""
    with free_ports(3) as numbers:
        yield numbers


@pytest.fixture
def machine(tmp_path):
    """A machine whose directory is that of the test. All its ports are free."""
    with Machine(tmp_path) as made:
        yield made

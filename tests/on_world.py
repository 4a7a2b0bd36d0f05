"""A plugin of pytest that runs the tests of tests/python on simulated worlds.

`dkv.Cluster` makes a world here, and the test runs inside it. Tests without a cluster would pass
anyway, so they do not run. Nor do those that on_world.txt leaves out.
tests/sim/test_client_tests.py judges the results. To look at one test:

    PYTHONPATH=tests .venv/bin/pytest -p on_world tests/python/test_locks.py -k renews
"""

import contextlib
import inspect
import json
import os
import socket
import subprocess
import threading
from pathlib import Path
from unittest import mock

import processes
import pytest
import redis
from _pytest.runner import runtestprotocol

import dkv
from dkv import _core
from dkv.sim import World
from dkv.sim._redis import Route, _BlockingSocket

running = []
"""The clusters of the running test. It is inside the last one."""

has_passed = {}
"""By "file::function". A function passes if all its cases do."""


def listed(heading):
    """The files and tests under the headings of on_world.txt that begin with these words."""
    names, is_wanted = set(), False
    for line in Path(__file__).with_suffix(".txt").read_text().splitlines():
        if line.startswith(("Left out", "Fails")):
            is_wanted = line.startswith(heading)
        elif is_wanted and line.startswith("    "):
            names.add(line.strip())
    return names


# ---- the cluster ----


def refuse_process(*_, **__):
    pytest.fail("it needs processes")


def start_thread(thread, start=threading.Thread.start):
    """The world has prepared the threads that become its actors."""
    return start(thread) if "run" in vars(thread) else pytest.fail("it needs threads")


class Cluster(World):
    """A world that is entered for as long as it lives. Its clients ignore its addresses and its
    certificates."""

    users = None

    def __init__(self, nodes=3, replication=None, *, directory=None, faults=True, **options):
        self.tls = Path("certificates") if options.pop("tls", False) else None
        with with_timing(**options.pop("timing", {})):
            super().__init__(nodes, replication, in_sync=True, trace=False, **options)
        self._ports = contextlib.ExitStack()
        self._port = self._ports.enter_context(processes.free_ports(1))[0]
        with switching():
            running.append(self)

    def close(self):
        self._ports.close()
        if self in running:
            with switching():
                running.remove(self)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def kill(self, node):
        """Like that of a real cluster, it returns when the node's connections are closed."""
        super().kill(node)
        self.run(0.01)

    def address(self, node):
        return f"127.0.0.1:{self._port}"

    @property
    def addresses(self):
        return {node: self.address(node) for node in self.nodes}

    def _end_faults(self, since):
        """No other test shares it."""

    plain_address = address
    pid = logs = configuration = refuse_process
    directory = property(refuse_process)


def with_timing(silence_ms=0):
    """`World` has no option for it."""

    def create(replication, members, seed, _, *rest, real=_core.World):
        return real(replication, members, seed, (0, 0, 0, silence_ms, 0, 0), *rest)

    return mock.patch.object(_core, "World", create)


@contextlib.contextmanager
def switching():
    """Worlds cannot be nested."""
    if running and running[-1]._block:
        World.__exit__(running[-1], None, None, None)
    yield
    if running:
        World.__enter__(running[-1])
        os.fork, socket.create_connection = refuse_process, raw_connection


def raw_connection(address, timeout):
    link = _BlockingSocket(Route(running[-1], "n1"), "n1", timeout)
    link.wait(True, timeout)
    return contextlib.closing(link)


# ---- running ----


def name_of(item):
    return f"{item.path.stem}::{item.originalname}".replace("test_", "", 1).replace(":test_", ":")


def has_cluster(item):
    fixtures = [one[-1].func for one in item._fixtureinfo.name2fixturedefs.values()]
    return any("Cluster(" in inspect.getsource(one) for one in [item.function, *fixtures])


def pytest_addoption(parser):
    parser.addoption("--world-results", type=Path, help="write the results to this file")


def pytest_configure():
    dkv.Cluster = Cluster


def pytest_collection_modifyitems(items):
    """A world has only one kind of client, so the cases for the portable one would be repeats."""
    left_out = listed("Left out")
    items[:] = [
        item
        for item in items
        if left_out.isdisjoint((name := name_of(item), name.partition(":")[0]))
        if "[portable" not in item.name and has_cluster(item)
    ]
    threading.Thread.start = start_thread
    subprocess.Popen.__init__ = dkv.Node.__init__ = processes.wait_for_unread = refuse_process
    redis.Redis.from_url = lambda url, **options: running[-1].redis("n1", **options)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item):
    """Ends all fixtures after each test, because each test has its own world."""
    reports = runtestprotocol(item, nextitem=None)
    name = name_of(item)
    has_passed[name] = has_passed.get(name, True) and all(one.passed for one in reports)
    with switching():
        running.clear()
    return True


def pytest_sessionfinish(session):
    if path := session.config.getoption("--world-results"):
        path.write_text(json.dumps(has_passed))

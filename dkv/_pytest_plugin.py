"""Fixtures for the tests of programs that use dkv.

pytest imports this module in every project that has dkv installed. So neither this module nor
dkv/__init__.py may load anything of weight before a test asks for a fixture.

A test that uses `dkv_cluster`, ours or its own, must never reach the developer's real cluster. So
the environment names the fixture's cluster for as long as that exists. Before and after, as in an
autouse fixture, DKV_TEST_AVOIDS bars the original value of DKV_CONNECT.
DKV_TEST_ALLOWS lifts that, because the original value may name the fixture's own cluster.

A `dkv.connect()` at such a time sets `dkv_cluster` up early. Where pytest cannot do that, it gets
a scratch cluster that lasts for the session. Other processes get an error.

Clients without an address may be older than the test. They are disconnected whenever a fixture's
cluster comes or goes (dkv/_redirect.py), and their next call acts like a new `dkv.connect()`.
So are the clients of the processes that pytest has started (dkv/_workers.py).
"""

import contextlib
import os
import tempfile
import threading
import time
from collections.abc import Generator, Iterator
from typing import Any, cast
from unittest import TestCase
from urllib.parse import urlencode

import pytest

import dkv
from dkv import _redirect
from dkv._workers import VARIABLES, Environment, Leader, apply, present

_environments: dict[object, Environment] = {}
"""One for each `dkv_cluster` that exists, after the original under None. The last is in effect."""

_stages: dict[object, _redirect.Stage] = {}
"""One for each `dkv_cluster` that has been set up."""

_NO_CLUSTER = _redirect.Stage()

_definitions: dict[str, Any] = {}
"""The fixtures of the running test, if `dkv_cluster` is among them."""

_bars: list[object] = []
"""One for each `_barred` that is in effect."""

_SCOPES = ("function", "class", "module", "package", "session")

_requests: list[Any] = []
"""Those of the fixtures whose functions are running, the innermost last."""

_scratch: list["dkv.Cluster"] = []
"""The scratch cluster, once a test has needed it."""

_scratch_mutex = threading.Lock()

_leader: list[Leader] = []
"""That of the outermost session."""


def _point_to(cluster: "dkv.Cluster", before: Environment) -> None:
    """Keeps what the fixture has set itself, and an environment that already names `cluster`."""
    from dkv._client import addresses
    from dkv._cluster.site import SEEDS_MAX

    untouched = [name for name, value in present().items() if value == before[name]]
    if addresses.belong_to(cluster, named := os.environ.get("DKV_CONNECT", "")):
        os.environ["DKV_TEST_ALLOWS"] = named
    elif "DKV_CONNECT" in untouched:
        seeds = ",".join(map(cluster.address, cluster.nodes[:SEEDS_MAX]))
        with contextlib.suppress(dkv.InvalidArgumentError):
            if options := addresses.options_of(named):  # the application relies on its levels
                seeds = f"dkv://{seeds}?{urlencode(options)}"
        own = {"DKV_CONNECT": seeds, "DKV_TLS": str(cluster.tls) if cluster.tls else None}
        apply({name: own.get(name) for name in untouched})


def _move_clients(holds: bool | None = None) -> None:
    """Lets the existing clients follow the environment."""
    latest = next(reversed(_environments), None)
    stage = _stages.get(latest, _NO_CLUSTER if latest or _bars else None)
    _redirect.announce(stage, _redirect.is_holding if holds is None else holds)
    for leader in _leader:
        _move_workers(leader, stage)


def _move_workers(leader: Leader, stage: _redirect.Stage | None) -> None:
    """They get no scratch cluster, so they fail wherever this process would use that."""
    if stage is None and not _redirect.is_holding:
        leader.free()
        return
    from dkv import running

    if stage is None or stage is _NO_CLUSTER or running.is_barred():
        leader.bar(is_in_test=stage is not None)
    else:
        leader.point_to(stage)


def _lead(config: pytest.Config) -> None:
    """Lets all processes that this one starts from now on follow its tests."""
    if not _leader:
        _leader.append(Leader(tempfile.gettempdir()))
        config.add_cleanup(lambda: _leader.pop().close())


@contextlib.contextmanager
def _barred() -> Iterator[None]:
    """Keeps all clients without an address away from the original cluster."""
    with pytest.MonkeyPatch.context() as patch:
        original = _environments.get(None, present())["DKV_CONNECT"]
        if not _bars:
            patch.setenv("DKV_TEST_AVOIDS", f"({original or ''})")  # Windows has no empty values
        _bars.append(patch)
        _move_clients()
        try:
            yield
        finally:
            _bars.pop()
            _move_clients()


def _leave(fixture: object) -> None:
    del _environments[fixture]
    _stages.pop(fixture, None)
    if len(_environments) == 1:
        original = _environments.pop(None)
        _move_clients()  # first, so that no thread takes the original for the fixture's
        apply(original)
    else:
        apply(next(reversed(_environments.values())))
        _move_clients()


def _can_set_up(definitions: dict[str, Any]) -> bool:
    """Whether the fixture that is running could have named `dkv_cluster` as an argument."""
    needed = ["dkv_cluster"]
    for name in needed:
        needed += {one for each in definitions.get(name, ()) for one in each.argnames} - {*needed}
    if not _requests or any(request.fixturename in needed for request in _requests):
        return False
    return _SCOPES.index(_requests[-1].scope) <= _SCOPES.index(definitions["dkv_cluster"][-1].scope)


def _substitute() -> "dkv.Cluster | None":
    """What a client gets instead of the barred cluster. None: the new environment."""
    from dkv import running
    from dkv._warn import warn

    if _definitions and _can_set_up(_definitions):
        _requests[-1].getfixturevalue("dkv_cluster")
        if not running.is_barred():
            return None
    with _scratch_mutex:
        if not _scratch:
            _scratch.append(dkv.Cluster(3))
    warn(
        "this client belongs to a test with the fixture dkv_cluster, which has no dkv.Cluster "
        "here, so it gets a scratch cluster: let the test or fixture that uses the client depend "
        "on dkv_cluster",
        UserWarning,
    )
    return _scratch[0]


@contextlib.contextmanager
def _collecting() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(_redirect, "is_collecting", True)
        yield


@pytest.hookimpl(hookwrapper=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> Iterator[None]:
    """A conftest.py may import the application before the collection proper."""
    _lead(early_config)
    with _collecting():
        yield


@pytest.hookimpl(hookwrapper=True)
def pytest_collection() -> Iterator[None]:
    """Lets modules create their clients without a cluster."""
    with _collecting():
        yield


def pytest_configure(config: pytest.Config) -> None:
    """Offers substitutes for as long as the outermost session runs."""

    def end() -> None:
        _redirect.substitute = None
        if _scratch:
            _redirect.announce(_NO_CLUSTER, _redirect.is_holding)  # disconnects its clients
            _move_clients()
            _scratch.pop().close()

    config.addinivalue_line(
        "markers", "dkv_explore(seeds): runs the test in a simulated world for each seed"
    )
    _lead(config)  # if a conftest.py has loaded this plugin
    if not _redirect.substitute:
        _redirect.substitute = _substitute
        config.add_cleanup(end)


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(fixturedef: Any, request: Any) -> Generator[None, Any, None]:
    """Points the environment to any `dkv_cluster`, before the fixtures that depend on it run."""
    for leader in _leader:
        leader.resume()
    _requests.append(request)
    try:
        if fixturedef.argname == "dkv_cluster":
            yield from _set_up_cluster(fixturedef, request)
        elif _definitions and request.scope != "function":
            # Its teardown may come in a later test, which is free to use the real cluster.
            teardown = contextlib.ExitStack()
            request.addfinalizer(teardown.close)
            yield
            request.addfinalizer(lambda: teardown.enter_context(_barred()))
        else:
            yield
    finally:
        _requests.pop()


def _set_up_cluster(fixturedef: Any, request: Any) -> Generator[None, Any, None]:
    for leader in _leader:
        leader.warn_of_older_workers()
    before = present()
    if request.scope == "function":
        # `monkeypatch` may be undone after this fixture, and must not bring its values back.
        patch = request.getfixturevalue("monkeypatch")
        for name in VARIABLES:
            patch.setenv(name, "")
        apply(before)
    _environments.setdefault(None, before)
    _environments[fixturedef] = before
    request.addfinalizer(lambda: _leave(fixturedef))  # runs after the fixture's own teardown
    outcome = yield
    if not outcome.excinfo:
        cluster = result if isinstance(result := outcome.get_result(), dkv.Cluster) else None
        if cluster is not None:
            _point_to(cluster, before)
        _environments[fixturedef], _stages[fixturedef] = present(), _redirect.Stage(cluster)
        _move_clients(holds=True)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item: Any) -> Iterator[None]:
    """Bars the original cluster, and returns to a `dkv_cluster` that an earlier test has set up."""
    definitions = getattr(getattr(item, "_fixtureinfo", None), "name2fixturedefs", {})
    if overrides := definitions.get("dkv_cluster"):
        _definitions.update(definitions)
        if (fixture := overrides[-1]) in list(_environments)[:-1]:
            _environments[fixture] = _environments.pop(fixture)
            apply(_environments[fixture])
    with contextlib.ExitStack() as stack:
        if overrides or _is_simulated(item):
            stack.enter_context(_barred())
        if _is_simulated(item) and not overrides:
            stack.enter_context(_collecting())  # so the clients of its fixtures wait for the world
        _move_clients(holds=bool(overrides))
        yield
        _definitions.clear()


def _is_simulated(item: Any) -> bool:
    has_mark = item.get_closest_marker("dkv_explore") is not None
    return has_mark or "dkv_world" in getattr(item, "fixturenames", ())


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Refuses the tests that unittest calls, because they would run outside any world."""
    if _is_simulated(item) and issubclass(getattr(item, "cls", None) or object, TestCase):
        pytest.fail(
            "dkv_explore and dkv_world don't work in a unittest.TestCase: make this test a plain "
            "function, or call dkv.sim.explore in it",
            pytrace=False,
        )


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Runs a test with the mark `dkv_explore` once for each seed."""
    __tracebackhide__ = True
    if not _is_simulated(pyfuncitem):
        return None
    from dkv.sim._pytest import run_test

    run_test(pyfuncitem)
    return True


@pytest.fixture
def dkv_world() -> "dkv.sim.World":
    """A `dkv.sim.World` that all clients use. Each seed of the mark `dkv_explore` has a new one."""
    from dkv.sim._pytest import Placeholder

    return cast("dkv.sim.World", Placeholder())


@pytest.fixture
def dkv_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator["dkv.Cluster"]:
    """A new, empty `dkv.Cluster` of three nodes. All clients without an address use it."""
    with dkv.Cluster(3, directory=tmp_path_factory.mktemp("dkv")) as cluster:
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

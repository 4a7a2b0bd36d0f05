"""Fixtures for the tests of programs that use dkv.

pytest imports this module in every project that has dkv installed. So neither this module nor
dkv/__init__.py may load anything of weight before a test asks for a fixture.

A test that uses `dkv_cluster`, ours or its own, must never reach the developer's real cluster. So
the environment names the fixture's cluster for as long as that exists. Before and after, as in an
autouse fixture, DKV_TEST_AVOIDS bars the original value of DKV_CONNECT.
DKV_TEST_ALLOWS lifts that, because the original value may name the fixture's own cluster.

A `dkv.connect()` at such a time sets `dkv_cluster` up early. Where pytest cannot do that, it gets
a scratch cluster that lasts for the session. Other processes get an error.
"""

import os
import re
import time
import warnings
from collections.abc import Generator, Iterator
from typing import Any

import pytest

import dkv

_VARIABLES = (
    "DKV_CONNECT",
    "DKV_TLS",
    "DKV_USER",
    "DKV_PASSWORD",
    "DKV_PASSWORD_FILE",
    "DKV_TEST_ALLOWS",
)

_Environment = dict[str, str | None]

_environments: dict[object, _Environment] = {}
"""One for each `dkv_cluster` that exists, after the original under None. The last is in effect."""

_SCOPES = ("function", "class", "module", "package", "session")

_requests: list[Any] = []
"""Those of the fixtures whose functions are running, the innermost last."""

_scratch: list["dkv.Cluster"] = []
"""The scratch cluster, once a test has needed it."""


def _present() -> _Environment:
    return {name: os.environ.get(name) for name in _VARIABLES}


def _apply(environment: _Environment) -> None:
    for name, value in environment.items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value


def _names_only(cluster: "dkv.Cluster", seeds: str) -> bool:
    addresses = re.sub(r"^\w+://(.*@)?|[/?].*|\s", "", seeds).replace("localhost:", "127.0.0.1:")
    return set(addresses.split(",")) <= set(cluster.addresses.values())


def _redirect(cluster: object, before: _Environment) -> None:
    """Keeps what the fixture has set itself, and an environment that already names `cluster`."""
    if not isinstance(cluster, dkv.Cluster):
        return
    untouched = [name for name, value in _present().items() if value == before[name]]
    if _names_only(cluster, named := os.environ.get("DKV_CONNECT", "")):
        os.environ["DKV_TEST_ALLOWS"] = named
    elif "DKV_CONNECT" in untouched:
        from dkv._cluster.site import SEEDS_MAX

        seeds = ",".join(map(cluster.address, cluster.nodes[:SEEDS_MAX]))
        own = {"DKV_CONNECT": seeds, "DKV_TLS": str(cluster.tls) if cluster.tls else None}
        _apply({name: own.get(name) for name in untouched})


def _leave(fixture: object) -> None:
    del _environments[fixture]
    _apply(next(reversed(_environments.values())))
    if len(_environments) == 1:
        _environments.clear()


def _can_set_up(definitions: dict[str, Any]) -> bool:
    """Whether the fixture that is running could have named `dkv_cluster` as an argument."""
    needed = ["dkv_cluster"]
    for name in needed:
        needed += {one for each in definitions.get(name, ()) for one in each.argnames} - {*needed}
    if not _requests or any(request.fixturename in needed for request in _requests):
        return False
    return _SCOPES.index(_requests[-1].scope) <= _SCOPES.index(definitions["dkv_cluster"][-1].scope)


def _substitute(config: pytest.Config, definitions: dict[str, Any]) -> "dkv.Cluster | None":
    """What `dkv.connect()` gets instead of the barred cluster. None: the new environment."""
    from dkv import running

    if _can_set_up(definitions):
        _requests[-1].getfixturevalue("dkv_cluster")
        if not running.is_barred():
            return None
    if not _scratch:
        _scratch.append(dkv.Cluster(3))
        config.add_cleanup(lambda: _scratch.pop().close())
    warnings.warn(
        "this test uses the fixture dkv_cluster, which has no dkv.Cluster here, so dkv.connect() "
        "gets a scratch cluster: let the fixture that connects depend on dkv_cluster",
        stacklevel=4,
    )
    return _scratch[0]


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(fixturedef: Any, request: Any) -> Generator[None, Any, None]:
    """Points the environment to any `dkv_cluster`, before the fixtures that depend on it run."""
    _requests.append(request)
    try:
        if fixturedef.argname == "dkv_cluster":
            yield from _set_up_cluster(fixturedef, request)
        else:
            yield
    finally:
        _requests.pop()


def _set_up_cluster(fixturedef: Any, request: Any) -> Generator[None, Any, None]:
    before = _present()
    if request.scope == "function":
        # `monkeypatch` may be undone after this fixture, and must not bring its values back.
        patch = request.getfixturevalue("monkeypatch")
        for name in _VARIABLES:
            patch.setenv(name, "")
        _apply(before)
    _environments.setdefault(None, before)
    _environments[fixturedef] = before
    request.addfinalizer(lambda: _leave(fixturedef))  # runs after the fixture's own teardown
    outcome = yield
    if not outcome.excinfo:
        _redirect(outcome.get_result(), before)
        _environments[fixturedef] = _present()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_protocol(item: Any) -> Iterator[None]:
    """Bars the original cluster, and returns to a `dkv_cluster` that an earlier test has set up."""
    with pytest.MonkeyPatch.context() as patch:
        definitions = getattr(getattr(item, "_fixtureinfo", None), "name2fixturedefs", {})
        if overrides := definitions.get("dkv_cluster"):
            original = _environments.get(None, _present())["DKV_CONNECT"]
            patch.setenv("DKV_TEST_AVOIDS", f"({original or ''})")  # Windows has no empty values
            patch.setattr("dkv.running.substitute", lambda: _substitute(item.config, definitions))
            if (fixture := overrides[-1]) in list(_environments)[:-1]:
                _environments[fixture] = _environments.pop(fixture)
                _apply(_environments[fixture])
        yield


@pytest.fixture
def dkv_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator["dkv.Cluster"]:
    """A new, empty `dkv.Cluster` of three nodes. During the test, `dkv.connect()` finds it."""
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

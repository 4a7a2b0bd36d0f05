"""Options and fixtures that all tests share."""

import gc
import signal
from collections.abc import Generator, Iterator
from typing import Any

import pytest
from times import Times

import dkv

# Parallel runs begin with these, because they take longest.
FIRST = (
    "tests/packaging/test_wheel.py",
    "tests/lint/test_tools.py",
    "tests/fuzz/",
    "tests/c/test_sim.c",
    "tests/sim/test_campaigns.py",
    "tests/cluster/test_changes.py",
    "tests/cluster/test_cli.py",
)

# These assert how many subscribers a message reaches, although any node may stall.
COUNT_SUBSCRIBERS = (
    "tests/cluster/test_cut_clients.py",
    "tests/docs/",
    "tests/node/test_monitor.py",
    "tests/node/test_plain_",
    "tests/python/test_channels.py",
    "tests/redis/test_listeners.py",
    "tests/redis/test_long_values.py",
    "tests/redis/test_message_order.py",
    "tests/redis/test_notifications.py",
    "tests/redis/test_redis_",
    "tests/redis/test_script_subscribers.py",
    "tests/redis/test_sentinel.py",
    "tests/redis/test_standalone.py",
)

# Tests of libraries, scripts and transactions. On three nodes, every node has every key, so the
# release tier repeats them on five. They must use the fixture `n_nodes` or `cluster3`.
ALSO_ON_FIVE_NODES = (
    "tests/foreign/test_go.py",
    "tests/python/test_locks.py",
    "tests/python/test_pipelines.py",
    "tests/python/test_transactions.py",
    "tests/redis/test_backlogs.py",
    "tests/redis/test_busy_queues.py",
    "tests/redis/test_functions.py",
    "tests/redis/test_langchain.py",
    "tests/redis/test_large_requests.py",
    "tests/redis/test_libraries.py",
    "tests/redis/test_library_settings.py",
    "tests/redis/test_limits_fail_whole.py",
    "tests/redis/test_listeners.py",
    "tests/redis/test_no_lost_job.py",
    "tests/redis/test_node_js.py",
    "tests/redis/test_queues.py",
    "tests/redis/test_redis.py::test_django",
    "tests/redis/test_redis_transactions.py",
    "tests/redis/test_scripts.py",
    "tests/redis/test_sentinel.py::test_jedis",
    "tests/redis/test_sentinel.py::test_lettuce",
    "tests/redis/test_sentinel.py::test_redis_py_goes_on",
    "tests/redis/test_tracking.py::test_the_cache_of",
    "tests/redis/test_tracking_prefixes.py::test_the_cache_of",
)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--c-build",
        action="append",
        default=None,
        choices=("gcc", "asan", "tsan"),
        help="run the C tests in this build only (may be given several times)",
    )
    parser.addoption(
        "--no-skips",
        action="append",
        default=[],
        metavar="FOLDER",
        help="a skipped test in this folder of the project fails (may be given several times)",
    )


def pytest_sessionstart(session: pytest.Session) -> None:
    for folder in session.config.getoption("--no-skips"):
        if not (session.config.rootpath / folder).is_dir():
            raise pytest.UsageError(f"--no-skips: there is no folder {folder}")


def forbid_skip(report: Any, node: pytest.Item | pytest.Collector) -> Any:
    """Turns a skip into a failure, if --no-skips names a folder that contains the test."""
    folders = [node.config.rootpath / one for one in node.config.getoption("--no-skips")]
    is_skip = report.skipped and not hasattr(report, "wasxfail")
    if is_skip and any(node.path.is_relative_to(folder) for folder in folders):
        report.outcome, report.longrepr = "failed", f"must not be skipped. {report.longrepr[2]}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, Any]:
    return forbid_skip((yield), item)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, Any, Any]:
    return forbid_skip((yield), collector)


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(Times())
    restore_signals()


def restore_signals() -> None:
    """Lets tests end the programs that they start with SIGINT and SIGHUP.

    A background job of a shell script ignores SIGINT, and `nohup` ignores SIGHUP. Children inherit
    an ignored signal, but not a handler.
    """
    signal.signal(signal.SIGINT, signal.default_int_handler)
    if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda number, frame: None)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, Any, Any]:
    """Modules and tests live until the end, so the garbage collector need not search them."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    is_listed = metafunc.definition.nodeid.startswith(ALSO_ON_FIVE_NODES)
    if is_listed and "n_nodes" in metafunc.fixturenames:
        sizes = [3, pytest.param(5, marks=pytest.mark.release)]
        metafunc.parametrize("n_nodes", sizes, ids=["3_nodes", "5_nodes"], indirect=True)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Orders a parallel run. It ends with the many short C tests, so all workers end together."""

    def rank(item: pytest.Item) -> tuple[list[bool], bool]:
        return [not item.nodeid.startswith(path) for path in FIRST], item.path.suffix == ".c"

    if hasattr(config, "workerinput"):
        items.sort(key=rank)


@pytest.fixture(scope="module", autouse=True)
def patient_publishers(request: pytest.FixtureRequest) -> Iterator[None]:
    """In COUNT_SUBSCRIBERS, PUBLISH and PUBSUB wait for a node until it counts as dead."""
    with pytest.MonkeyPatch.context() as patch:
        if request.node.nodeid.startswith(COUNT_SUBSCRIBERS):
            patch.setenv("DKV_TEST_LATE_MS", "4000")
        yield


@pytest.fixture(scope="module")
def n_nodes(request: pytest.FixtureRequest) -> int:
    """The size of a test's cluster: three, unless it is a repetition of ALSO_ON_FIVE_NODES."""
    return getattr(request, "param", 3)


@pytest.fixture(scope="module")
def cluster3(tmp_path_factory: pytest.TempPathFactory, n_nodes: int) -> Iterator[dkv.Cluster]:
    """A cluster with three replicas of every key; logs are in pytest's temporary directory."""
    with dkv.Cluster(n_nodes, 3, directory=tmp_path_factory.mktemp("cluster3")) as cluster:
        yield cluster


@pytest.fixture
def client3(cluster3: dkv.Cluster) -> Iterator["dkv.Client"]:
    """A client of `cluster3`."""
    with cluster3.client() as client:
        yield client

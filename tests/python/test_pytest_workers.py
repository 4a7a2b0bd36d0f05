"""The processes that pytest has started follow each test to its cluster, however old they are."""

import os
import subprocess
import sys

import pytest
from processes import PATIENCE_S

import dkv
import support

APP = """
import asyncio, atexit, os, dkv

client, db = dkv.connect(timeout=60), dkv.aio.connect(timeout=60)
sessions, kept = client.mapping("session:"), {}

WAYS = 7

def count(key, given=None):
    if not kept:
        kept.update(client=dkv.connect(timeout=60), loop=asyncio.new_event_loop())
    with dkv.connect(timeout=60) as new:
        for one in (client, kept["client"], new, given or client):
            one.increment(key)
    with client.pipeline() as pipeline:
        pipeline.increment(key)
    kept["loop"].run_until_complete(add(key))
    asyncio.run(add(key))

async def add(key):
    await db.increment(key)

def log_out():
    sessions.clear()

def log_out_with_default(real):
    os.environ.setdefault("DKV_CONNECT", real)
    dkv.connect().mapping("session:").clear()

def log_out_at_exit():
    atexit.register(log_out)

def close_and_log_out():
    client.close()
    log_out()
"""
SUITE = """
import contextlib, os, uuid, app, dkv, pools, pytest

KIND, REAL = os.environ["KIND"], os.environ["DKV_CONNECT"]

@pytest.fixture(scope="session")
def start():
    with contextlib.ExitStack() as stack:
        yield lambda: stack.enter_context(pools.pool(KIND))

@pytest.fixture(scope="session")
def run(start):
    return start()

@pytest.fixture
def dkv_cluster():
    with dkv.Cluster(1) as cluster:
        yield cluster

def reaches(client, run, given=None):
    run(app.count, key := uuid.uuid4().hex, given)
    return int(client.get(key, 0)) == app.WAYS

def test_real_before(run):
    assert reaches(app.client, run, app.client)

@pytest.fixture
def outside(run):
    pytest.raises(dkv.InvalidArgumentError, run, app.log_out)
    pytest.raises(dkv.InvalidArgumentError, run, app.log_out_with_default, REAL)
    yield
    pytest.raises(dkv.InvalidArgumentError, run, app.log_out)

@pytest.mark.parametrize("turn", [1, 2])
def test_an_old_worker(outside, dkv_client, run, turn):
    assert reaches(dkv_client, run, app.client)
    run(app.log_out)
    pytest.raises(dkv.PreconditionError, run, app.close_and_log_out)

def test_real_after(run):
    assert reaches(app.client, run, app.client)

younger = []

@pytest.mark.parametrize("turn", [1, 2])
def test_a_worker_of_an_earlier_test(dkv_client, start, turn):
    younger[:] = younger or [start()]
    assert reaches(dkv_client, younger[0])
    younger[0](app.log_out)

def test_that_worker_stays_away_from_the_real_cluster():
    pytest.raises(dkv.PreconditionError, younger[0], app.log_out)

def test_last(dkv_client, run):
    assert reaches(dkv_client, run)
    run(app.log_out_at_exit)
"""
CHOICES = """
import functools, os, subprocess, sys, dkv, pools, pytest

def nodes(**login):
    with dkv.connect(timeout=60, **login) as client:
        return len(client.nodes)

@pytest.fixture(scope="session")
def run():
    with pools.pool("joblib") as run:
        yield run

def test_without(run):
    assert run(nodes) == 1

def test_credentials_for_the_real_cluster_are_ignored(run, dkv_cluster):
    assert run(functools.partial(nodes, tls="missing.pem", user="shop", password="secret")) == 3

heard = []

def listen():
    client = dkv.connect(timeout=60)
    heard.extend([client.subscribe("news", timeout=0), client.watch("absent", timeout=0)])

def hear(index):
    next(iter(heard[index]))

@pytest.fixture(scope="session")
def listeners():
    with pools.pool("spawn") as first, pools.pool("spawn") as second:
        first(listen), second(listen)
        yield first, second

def test_listening(listeners):
    pass

def test_subscriptions_and_watches_of_the_real_cluster_end(listeners, dkv_cluster):
    for index, run in enumerate(listeners):
        pytest.raises(dkv.PreconditionError, run, hear, index)

@pytest.fixture
def refused(run):
    pytest.raises(dkv.InvalidArgumentError, run, nodes)

def test_a_simulated_world_leaves_workers_without_a_cluster(refused, dkv_world):
    pass

def test_a_variable_that_the_test_has_chosen_counts(dkv_cluster):
    with dkv.Cluster(2) as other:
        code = "import dkv; assert len(dkv.connect().nodes) == 2"
        chosen = os.environ | {"DKV_CONNECT": other.address("n1")}
        subprocess.run([sys.executable, "-c", code], env=chosen, check=True)

OLD = dict(os.environ)

def test_a_command_with_an_old_copy_of_the_environment(dkv_client):
    subprocess.run([sys.executable, "-m", "dkv", "put", "session:real", "x"], env=OLD, check=True)
    assert dkv_client["session:real"] == b"x"
"""

FORKING = """
import os
from _pytest.runner import runtestprotocol

def pytest_runtest_protocol(item):
    if not (child := os.fork()):
        os._exit(any(report.failed for report in runtestprotocol(item, log=False)))
    assert os.waitpid(child, 0)[1] == 0
    return True
"""
EARLY = """
import app, pytest

@pytest.fixture
def early():
    app.sessions["early"] = b""

def test(early, dkv_client):
    assert "session:early" in dkv_client
    app.log_out()
"""


@pytest.fixture
def run_suite(tmp_path):
    """Runs pytest with a real cluster, which must keep its session. Returns the output."""
    (tmp_path / "app.py").write_text(APP)

    def run(suite, *words, start=("-m", "pytest"), **variables):
        (tmp_path / "test_app.py").write_text(suite)
        variables |= {
            "DKV_CONNECT": real.address("n1"),
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
            "PYTHONPATH": os.pathsep.join([str(support.ROOT / "tests"), *sys.path]),
        }
        done = subprocess.run(
            [sys.executable, *start, "-q", "-p", "dkv._pytest_plugin", *words],
            cwd=tmp_path,
            env=os.environ | variables,
            capture_output=True,
            text=True,
            timeout=3 * PATIENCE_S,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        assert client.get("session:real", None) == b"data"
        return done.stdout

    with dkv.Cluster(1) as real, real.client(timeout=60) as client:
        client.put("session:real", "data")
        yield run


SLOW = ("fork", "spawn", "subprocess", "loky", "dask")


@pytest.mark.parametrize(
    "kind", ["forkserver", *(pytest.param(kind, marks=pytest.mark.slow) for kind in SLOW)]
)
def test_workers_follow_each_test(run_suite, kind):
    """They reach the real cluster only in the tests without the fixture."""
    assert "8 passed" in run_suite(SUITE, KIND=kind)


@pytest.mark.slow
def test_each_process_of_xdist_leads_its_own_workers(run_suite):
    words = ("-p", "xdist.plugin", "-n", "2", "--dist", "each")
    assert "16 passed" in run_suite(SUITE, *words, KIND="forkserver")


@pytest.mark.slow
def test_workers_get_the_settings_that_suit_the_test(run_suite):
    assert "7 passed" in run_suite(CHOICES)


@pytest.mark.slow
def test_a_child_that_runs_a_test_is_no_worker(run_suite, tmp_path):
    """Some plugins fork for each test. Only the leader can set up the fixture early."""
    (tmp_path / "conftest.py").write_text(FORKING)
    run_suite(EARLY)


@pytest.mark.slow
def test_the_fixture_warns_of_a_worker_that_is_older_than_pytest(run_suite):
    main = "import pools, pytest\nwith pools.pool('spawn') as run: run(int), pytest.main()"
    output = run_suite("def test(dkv_cluster): pass", start=("-c", main))
    assert "older than this run of pytest" in output and "1 passed" in output

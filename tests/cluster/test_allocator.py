"""Nodes behave the same with jemalloc, which leaves no gaps between allocations."""

import ctypes.util
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import dkv
import support

CLIENTS, TURNS = 32, 100

pytestmark = pytest.mark.long


@pytest.fixture
def jemalloc(monkeypatch):
    """The processes that the test starts use it."""
    library = ctypes.util.find_library("jemalloc")
    assert library, "install libjemalloc2"
    monkeypatch.setenv("LD_PRELOAD", library)


@pytest.mark.usefixtures("jemalloc")
def test_writes_that_share_a_round_keep_their_values():
    with dkv.Cluster(3) as cluster:
        assert "jemalloc" in Path(f"/proc/{cluster.pid('n1')}/maps").read_text()
        url = f"redis://{cluster.plain_address('n1')}"

        def write(me):
            counts = []
            with redis.Redis.from_url(url, retry=Retry(NoBackoff(), 0)) as client:
                for turn in range(TURNS):
                    client.hset("profile", me, b"%08d" % (1000 * me + turn))
                    counts.append(client.incr("visits"))
            return counts

        with ThreadPoolExecutor(CLIENTS) as pool:
            counts = [count for some in pool.map(write, range(CLIENTS)) for count in some]
        assert sorted(counts) == list(range(1, CLIENTS * TURNS + 1))
        with redis.Redis.from_url(url) as client:
            last = {b"%d" % me: b"%08d" % (1000 * me + TURNS - 1) for me in range(CLIENTS)}
            assert client.hgetall("profile") == last


def trace_hashes(seeds):
    code = f"import dkv.sim; print([dkv.sim.campaign(seed).trace_hash for seed in {seeds}])"
    return subprocess.run([sys.executable, "-c", code], check=True, capture_output=True).stdout


@pytest.mark.parametrize(
    "seeds",
    [range(1, 7), pytest.param(range(7, 21), marks=pytest.mark.release)],
    ids=["few", "more"],
)
def test_no_decision_in_a_campaign_depends_on_addresses(request, seeds):
    usual = trace_hashes(seeds)
    request.getfixturevalue("jemalloc")
    assert trace_hashes(seeds) == usual


@pytest.mark.release
@pytest.mark.alone
@pytest.mark.usefixtures("jemalloc")
def test_the_quick_tests_of_real_nodes_pass():
    folders = [f"tests/{name}" for name in ("cluster", "node", "python", "redis")]
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--dist", "loadfile"]
    command += ["-n", str(os.cpu_count()), "-m", "not slow and not long and not release"]
    assert subprocess.run([*command, *folders], cwd=support.ROOT).returncode == 0

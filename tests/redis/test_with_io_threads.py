"""The other Redis tests pass if I/O threads serve every socket, however low the load is."""

import re
import subprocess
import sys
from pathlib import Path

import io_crowd
import pytest
import redis

import dkv
import support

HERE = Path(__file__)
FILES = sorted(path.name for path in HERE.parent.glob("test_*.py") if path != HERE)
FEW = ["test_redis_sessions.py", "test_redis_tls.py", "test_redis_waiting.py"]
QUICK = "not slow and not long and not release"
SOME_FAILED, NO_TESTS = 1, 5  # exit statuses of pytest


@pytest.fixture(autouse=True)
def forced(monkeypatch):
    monkeypatch.setenv("DKV_TEST_IO_THREADS", "2")


@pytest.fixture
def reports(monkeypatch, tmp_path):
    """Gives nodes the thread sanitizer. Returns a function that reads its reports."""
    header = (support.ROOT / "tests/c/tsan_quiet.h").read_text()
    lines = re.findall(r'"(.*)\\n"', header)
    lines.append("thread:libgpr.so")  # a node may exit before gRPC has joined its own threads
    suppressions = tmp_path / "suppressions"
    suppressions.write_text("".join(f"{line}\n" for line in lines))
    monkeypatch.setenv("DKV_NODE", str(support.make("tsan", "node") / "bin/dkv-node"))
    monkeypatch.setenv("TSAN_OPTIONS", f"suppressions={suppressions} log_path={tmp_path}/report")
    return lambda: "".join(path.read_text() for path in sorted(tmp_path.glob("report.*")))


def run_tests(files, markers):
    """Returns pytest's exit status. Repetitions on five nodes are left out."""
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--no-skips=tests/redis"]
    command += ["-m", markers, "-k", "not 5_nodes", *(HERE.parent / file for file in files)]
    return subprocess.run(command, cwd=support.ROOT).returncode


def test_the_variable_forces_the_threads():
    with dkv.Cluster(1) as cluster, redis.Redis(*cluster.plain_address("n1").split(":")) as client:
        assert client.ping()
        assert io_crowd.io_threads_of(cluster.pid("n1")) == 2


@pytest.mark.long
def test_a_few_quick_tests_pass():
    assert run_tests(FEW, QUICK) == 0


@pytest.mark.release
@pytest.mark.parametrize("file", FILES)
def test_each_file_passes(file):
    assert run_tests([file], "not alone") in (0, NO_TESTS)


@pytest.mark.release
@pytest.mark.alone
def test_those_pass_that_need_the_machine_alone():
    assert run_tests(FILES, "alone") == 0


@pytest.mark.release
@pytest.mark.alone
def test_the_quick_tests_pass_with_the_thread_sanitizer(reports):
    status = run_tests(FILES, QUICK)
    assert (reports(), status) == ("", 0)


@pytest.mark.release
@pytest.mark.parametrize("file", FILES)
def test_the_thread_sanitizer_finds_nothing_in_the_slow_tests(reports, file):
    """Some of them bound a node's memory or have deadlines, which the sanitizer breaks. So only
    test_each_file_passes judges their results."""
    status = run_tests([file], "slow and not long and not release")
    assert reports() == "" and status in (0, SOME_FAILED, NO_TESTS)

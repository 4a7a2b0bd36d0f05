"""Makes each test in the C executables (tests/c/test_*.c) a pytest item.

An item runs `test_x NAME` in one of the builds of support.C_BUILDS. The default builds are gcc with
strict warnings and clang with the address and undefined-behaviour sanitizers, and for tests with
threads also clang with the thread sanitizer. The items with a sanitizer are long tests.

A CHECK_SLOW_TEST has the marker slow in gcc's build. Unless it has threads, `make test-long` runs a
seventh of its repetitions with sanitizers, and `make test-release` all of them.
"""

import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

import support

TIMEOUT_S = 2400  # other tests share the cores
SHORT_RUNS = 14  # of the usual 100, see check.h
# These run a second time with dkv's own protocol instead of gRPC, see fake_nodes.h.
TWICE = {"test_client", "test_client_reads", "test_client_writes"}
TWICE |= {"test_client_concurrency", "test_client_threads", "test_client_windows"}
THREADED = TWICE | {"test_client_coordinators", "test_client_hangs", "test_bench", "test_lock"}
THREADED |= {"test_native", "test_plain", "test_plain_tls", "test_rpc", "test_rpc_peers"}
THREADED |= {"test_host", "test_host_lanes", "test_host_lifecycle", "test_host_sessions"}
THREADED |= {"test_io_threads"}
# With the thread sanitizer, these run a second time with I/O threads for every socket.
WITH_IO_THREADS = {"test_plain", "test_plain_tls"}
ENVIRONMENTS = {"native": {"DKV_TEST_NATIVE": "1"}, "io": {"DKV_TEST_IO_THREADS": "2"}}
# A child may wait for ever for a lock of the sanitizer that another thread of its parent held.
NOT_WITH_ASAN = {"a_child_is_forked_while_threads_work"}
# tests/sim/test_campaigns.py runs the same seeds with the build of gcc.
NOT_WITH_GCC = {"campaigns_keep_all_promises"}
# These are slow even with few repetitions, so only `make test-release` runs them with sanitizers.
NEVER_SHORT = {"imitated_scripts_give_the_same_trace", "a_film_shows_a_campaign"}
NEVER_SHORT |= {"looking_changes_nothing", "growing_cluster_stays_balanced"}


class CTestError(Exception):
    """A C test failed. The text is its output."""


def pytest_collect_file(file_path: Path, parent: pytest.Collector) -> pytest.Collector | None:
    if file_path.suffix == ".c" and file_path.name.startswith("test_"):
        return CFile.from_parent(parent, path=file_path)
    return None


class CFile(pytest.File):
    def collect(self) -> Iterator[pytest.Item]:
        tests = re.findall(r"CHECK_(SLOW_)?TEST\((\w+)\)", self.path.read_text())
        by_default = ["gcc", "asan", *(["tsan"] if self.path.stem in THREADED else [])]
        for build in self.config.getoption("c_build") or by_default:
            for slow, name in tests:
                if name in {"asan": NOT_WITH_ASAN, "gcc": NOT_WITH_GCC}.get(build, ()):
                    continue
                for variant, marker in self.variants(build, name, bool(slow)).items():
                    item = CItem.from_parent(self, test=name, variant=variant)
                    if marker:
                        item.add_marker(marker)
                    yield item

    def variants(self, build: str, test: str, is_slow: bool) -> dict[str, str]:
        """The ways in which a test runs in this build, each with the marker of its tier."""
        if is_slow and self.path.stem not in THREADED:
            if build == "gcc":
                return {build: "slow"}
            if test in NEVER_SHORT:
                return {build: "release"}
            return {f"{build}-short": "long", build: "release"}
        marker = "long" if build != "gcc" else "slow" if is_slow else ""
        names = [build, f"{build}-native"] if self.path.stem in TWICE else [build]
        if build == "tsan" and self.path.stem in WITH_IO_THREADS:
            names.append(f"{build}-io")
        return dict.fromkeys(names, marker)


class CItem(pytest.Item):
    def __init__(self, *, test: str, variant: str, **rest: object) -> None:
        super().__init__(name=f"{test}[{variant}]", **rest)
        self.build, _, self.mode = variant.partition("-")
        self.test = test

    def runtest(self) -> None:
        targets = ["ctests"]
        if self.build == "tsan":  # this build needs only a few programs
            targets = [f"build/tsan/ctests/{name}" for name in sorted({*THREADED, self.path.stem})]
        program = support.make(self.build, *targets) / "ctests" / self.path.stem
        options = ["--runs", str(SHORT_RUNS)] if self.mode == "short" else []
        done = subprocess.run(
            [program.relative_to(support.ROOT), *options, self.test],
            cwd=support.ROOT,
            env=os.environ | ENVIRONMENTS.get(self.mode, {}),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            timeout=TIMEOUT_S,
        )
        if done.returncode != 0 or f"ok {self.test}" not in done.stdout.splitlines():
            raise CTestError(f"{done.stdout}exit status {done.returncode}")

    def repr_failure(self, excinfo: pytest.ExceptionInfo, style: object = None) -> object:
        if isinstance(excinfo.value, CTestError | support.BuildError):
            return str(excinfo.value)
        return super().repr_failure(excinfo)

    def reportinfo(self) -> tuple[Path, int | None, str]:
        return self.path, None, f"{self.path.stem}: {self.name}"

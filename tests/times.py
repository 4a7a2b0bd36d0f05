"""A plugin of pytest that prints where the time of a run went: by folder, and by build."""

import time
from collections import Counter
from collections.abc import Generator
from typing import Any

import pytest

import support

SHOWN_FROM_S = 5


def part_of(item: pytest.Item) -> str:
    """The folder of a test. For a C test also its build, as in c[asan]."""
    build = getattr(item, "build", None)
    return item.path.parent.name + (f"[{build}]" if build else "")


class Times:
    """Adds up the times. Those of a worker travel to the main process in the tests' reports."""

    def __init__(self) -> None:
        self.seconds: Counter[str] = Counter()
        self.cpu_seconds: Counter[str] = Counter()
        self.began = (time.monotonic(), support.cpu_s())

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self) -> None:
        self.began = (time.monotonic(), support.cpu_s())

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, Any, Any]:
        report = yield
        if report.when == "teardown":
            seconds, cpu = time.monotonic() - self.began[0], support.cpu_s() - self.began[1]
            report.times = []
            while support.runs_of_make:
                run = support.runs_of_make.pop()
                report.times.append((f"building {run.build}", run.seconds, run.cpu_s))
                seconds -= run.waited_s + run.seconds
                cpu -= run.cpu_s
            report.times.append((part_of(item), seconds, cpu))
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        for part, seconds, cpu in getattr(report, "times", ()):
            self.seconds[part] += seconds
            self.cpu_seconds[part] += cpu

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        shown = [part for part, seconds in self.seconds.most_common() if seconds >= SHOWN_FROM_S]
        if len(shown) > 1:
            terminalreporter.section("seconds by folder and by build, of all workers together")
            for part in shown:
                times = f"{self.seconds[part]:6.0f} s {self.cpu_seconds[part]:6.0f} s of CPU"
                terminalreporter.line(f"{part:20}{times}")

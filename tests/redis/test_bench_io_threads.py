"""The verdict of `make bench-io-threads`, and small runs."""

import importlib

import pytest

import support


@pytest.fixture
def bench(monkeypatch):
    monkeypatch.syspath_prepend(support.ROOT / "tests/bench")
    return importlib.import_module("io_threads")


def test_figures_are_compared_with_their_targets(bench):
    run, real, slow = bench.Run, bench.parse(["--tls"]), bench.parse(["--slow-motion"])
    alone = run(0, rate=100, rest_us=20)
    assert bench.compare("GET", alone, run(0, io_us=16, rest_us=5), real)
    assert not bench.compare("GET", alone, run(0, io_us=14, rest_us=7), real)
    assert not bench.compare("GET", alone, run(0, io_us=19, rest_us=5), real)
    assert bench.compare("SET", alone, run(0, rate=171), slow)
    assert not bench.compare("SET", alone, run(0, rate=169), slow)


@pytest.mark.long
@pytest.mark.parametrize("way", ["--tls", "--slow-motion"])
def test_no_increment_is_lost_or_repeated(bench, way):
    loads = "build/release/loads"
    support.make("gcc", f"{loads}/scale_load", f"{loads}/slow_motion.so")
    options = bench.parse([way, "--only", "INCR", "--slower", "12"])
    [(_, run)] = bench.measure(4, options)
    assert run.errors == 0 and (run.io_us if options.real else run.rate) > 0

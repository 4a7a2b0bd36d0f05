"""The tables and the verdicts of `make bench-scale` and `make bench-machines`, and a small run."""

import importlib
import json

import pytest
import real_redis

import support


@pytest.fixture
def scale(monkeypatch):
    monkeypatch.syspath_prepend(support.ROOT / "tests/bench")
    return importlib.import_module("scale")


def test_medians_are_compared_with_three_nodes_and_with_the_targets(scale):
    times = {3: [20, 90, 19], 6: [16], 12: [10.4]}
    results = [
        scale.Result("dkv", n, "SET", 0, us, 0, 0, 0, 0, 0, 0) for n in times for us in times[n]
    ]
    lines = scale.report.medians(results)
    assert scale.report.markdown(lines).endswith("| SET, dkv | 20 | 16 (0.80) | 10 (0.52) |")
    assert scale.report.misses(lines) == ["SET on 12 nodes: 0.52 misses the target of 0.45"]


def test_several_nodes_per_machine_are_compared_with_one_and_with_the_targets(scale):
    bench = importlib.import_module("nodes_per_machine")
    own, one, spread = bench.OWN, bench.ONE_PORT, bench.SPREAD
    times = {("put", own, 1): [10, 90, 9], ("put", own, 4): [4]}
    times |= {("SET", one, 1): [20], ("SET", spread, 4): [5]}
    found = bench.gains(times)
    assert found == {("put", own, 4): 2.5, ("SET", spread, 4): 4}
    assert bench.misses(found) == ["put: 2.50 misses the target of 3"]


@pytest.mark.long
@real_redis.needed
def test_both_stores_work_in_slow_motion(scale, tmp_path):
    loads = "build/release/loads"
    support.make("gcc", f"{loads}/scale_load", f"{loads}/slow_motion.so")
    results, chart = tmp_path / "scale.json", tmp_path / "scale.svg"
    arguments = f"--nodes 3 --only put INCR --runs 1 --json {results} --chart {chart}"
    assert scale.main(arguments.split()) == 0
    found = {(run["store"], run["row"]): run for run in json.loads(results.read_text())}
    assert set(found) == {("dkv", "put"), ("dkv", "INCR"), ("Redis Cluster", "INCR")}
    assert all(run["syncs"] and 0 < run["busiest_us"] < run["total_us"] for run in found.values())
    assert "Redis Cluster" in chart.read_text()

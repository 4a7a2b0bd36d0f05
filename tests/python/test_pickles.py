"""Pickles of earlier releases load, although they name private modules that have moved."""

import pickle
from pathlib import Path

import pytest

# What pickles of 0.4.0 name. Tables need cloudpickle, whose files suit only one version of Python.
NAMES = {
    "dkv._display": "Column Table duration listed number percent size",
    "dkv._report": "Rows printable",
    "dkv._timeline": "Counts Fault Latencies Record Slice Timeline",
}


def result_of(function):
    """What this function of `dkv.bench` returned in 0.4.0."""
    return pickle.loads(Path(__file__).with_name(f"bench-{function}-0.4.0.pickle").read_bytes())


def test_a_benchmark_result_keeps_its_operations():
    result = result_of("run")
    assert result.writes.count == sum(one.operations for one in result.timeline.slices) == 104
    assert "puts: 104 done (p50 1.96 ms" in repr(result)


def test_a_timeline_keeps_its_faults():
    timeline = result_of("observe")
    assert [one.name for one in timeline.faults] == ["n2 is dead"]
    assert "23 done" in repr(timeline)


@pytest.mark.parametrize("module", NAMES)
def test_pickle_finds_the_former_names(module):
    for name in NAMES[module].split():
        reference = pickle.GLOBAL + f"{module}\n{name}\n".encode() + pickle.STOP
        assert pickle.loads(reference).__name__ == name

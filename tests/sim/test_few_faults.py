"""A fifth of the mixed campaigns have two or three kinds of faults, and a fifth one or none."""

import pytest

from dkv import sim
from dkv.sim.campaign import seeds_with

pytestmark = pytest.mark.long

EACH = 5
MAY_HAVE_SINGLE_FAULTS = {"updates", "commands", "transactions", "queues", "cache"}


@pytest.fixture(scope="module")
def runs():
    """The first ones, and one for each of the main workloads."""
    seeds = set(range(EACH, 14 * EACH, EACH))
    for part in ("transactions", "commands", "queues"):
        seeds.add(next(seed for seed in seeds_with(part) if seed % EACH == 0))
    return [sim.campaign(seed) for seed in sorted(seeds)]


def test_each_fifth_seed_has_two_or_three_kinds_with_any_workload(runs):
    assert [run.seed for run in runs if run.violation] == []
    assert {len(run.faults) for run in runs} == {2, 3}
    assert len(set().union(*(run.faults for run in runs))) > len(sim.FAULTS) / 2
    keys = {operation.key for run in runs for operation in run.world.history}
    for prefix in (b"sum-in-bank", b"sum-of-items", b"sum-queue"):
        assert any(key.startswith(prefix) for key in keys), prefix


def test_these_kinds_are_as_intense_as_chosen_ones(runs):
    """The campaigns are the same, unless the seed takes only some of the chosen kinds, or lets
    faults come one at a time."""
    same = 0
    for run in (run for run in runs if MAY_HAVE_SINGLE_FAULTS.isdisjoint(run.parts)):
        chosen = sim.campaign(run.seed, faults=run.faults)
        if chosen.faults.keys() == run.faults.keys():
            assert chosen.trace_hash == run.trace_hash
            same += 1
    assert same > 0


def test_another_fifth_has_one_kind_or_none():
    lone = [sim.campaign(seed) for seed in range(EACH - 1, 12 * EACH, EACH)]
    assert [run.seed for run in lone if run.violation] == []
    assert {len(run.faults) for run in lone} == {0, 1}
    assert len(set().union(*(run.faults for run in lone))) >= 5
    calm = next(run for run in lone if not run.faults)
    assert sim.campaign(calm.seed, faults=[]).trace_hash == calm.trace_hash


def test_other_seeds_and_chosen_kinds_are_not_limited():
    assert max(len(sim.campaign(seed).faults) for seed in range(1, EACH - 1)) > 3
    for seed in (EACH - 1, EACH):
        assert sim.campaign(seed, faults=["kill"]).faults.keys() == {"kill"}

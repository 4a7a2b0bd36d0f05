"""Campaigns: random clusters, workloads and faults break no promise."""

import dataclasses
import itertools
import subprocess
import sys

import pytest
from click.testing import CliRunner

from dkv import _core, errors, sim
from dkv.sim import __main__ as program
from dkv.sim import bench
from dkv.sim.campaign import LIMITS_HOLD_FROM, Tally, parts_of, run_many, seeds_with

FIRST_SEEDS = 100
SEEDS_OF_CI = 200
SEEDS = 1400


def failing(run: sim.Campaign, *options: str) -> str:
    replay = " ".join(["python -m dkv.sim --seed", str(run.seed), *options])
    return f"{run.violation}\nreplay: {replay}"


def seeds_of_ci() -> list[int]:
    """The first seeds, and each later one in which two parts meet for the first time."""
    seeds, met = [], set()
    for seed in range(1, 1 + SEEDS):
        pairs = set(itertools.combinations(parts_of(seed), 2))
        if seed <= SEEDS_OF_CI or pairs - met:
            seeds.append(seed)
        met |= pairs
    return seeds


def keep_promises(seeds: range | list[int]) -> Tally:
    """With all kinds of faults."""
    tally = run_many(seeds, sim.FAULTS, 1)
    if tally.violated is not None:
        pytest.fail(failing(sim.campaign(tally.violated)))
    assert tally.campaigns == len(seeds)
    return tally


@pytest.mark.long
def test_all_promises_are_kept() -> None:
    keep_promises(seeds_of_ci()[FIRST_SEEDS:])


@pytest.mark.release
def test_many_more_campaigns_pass_with_few_excuses() -> None:
    tally = keep_promises(range(1 + SEEDS_OF_CI, 1 + SEEDS))
    assert tally.campaigns >= LIMITS_HOLD_FROM
    assert tally.snapshots > 500
    assert not [str(excuse) for excuse in tally.too_often()]


@pytest.mark.long
@pytest.mark.parametrize("fault", sim.FAULTS)
@pytest.mark.parametrize(
    ("seeds", "disturbed"),
    [(range(1, 6), 2), pytest.param(range(6, 41), 18, marks=pytest.mark.release)],
    ids=["few", "more"],
)
def test_each_kind_of_fault_alone(fault: str, seeds: range, disturbed: int) -> None:
    """A bug that needs one kind of fault may be hidden by other kinds."""
    counts = []
    for seed in seeds:
        run = sim.campaign(seed, faults=[fault])
        assert run.violation is None, failing(run, "--fault", fault)
        assert list(run.faults) == [fault]
        counts.append(run.faults[fault])
    # The network disturbs each message with a small probability, so a campaign may have none.
    least = disturbed if fault in ("break", "datagram") else len(seeds)
    assert sum(count > 0 for count in counts) >= least


@pytest.mark.long
def test_wrong_clocks_with_dead_and_unreachable_nodes() -> None:
    """Among all kinds of faults, these rarely meet. Goes on until they have met ten times."""
    faults = ["skew", "kill", "partition"]
    met = 0
    for seed in range(1, 1000):
        run = sim.campaign(seed, faults=faults)
        assert run.violation is None, failing(run, *(f"--fault={fault}" for fault in faults))
        met += run.nodes > 1 and all(run.faults.get(fault) for fault in faults)
        if met == 10:
            return
    pytest.fail(f"the faults have met in only {met} campaigns")


@pytest.mark.parametrize(
    "seeds",
    [
        range(1, 4),
        pytest.param(range(4, 21), marks=pytest.mark.long),
        pytest.param(range(21, 101), marks=pytest.mark.release),
    ],
    ids=["few", "more", "many"],
)
def test_operations_succeed_without_faults(seeds: range) -> None:
    """Only operations with too short a timeout may fail."""
    done = operations = 0
    decided = (None, "NOT_FOUND", "CONDITION")
    for seed in seeds:
        run = sim.campaign(seed, faults=[])
        assert run.violation is None, failing(run, "--no-faults")
        for operation in run.world.history:
            if operation.key.startswith(b"drill"):
                continue  # drills bring their own faults, and check their own outcomes
            if operation.key == b"settings" and b"hincrby" in operation.value:
                assert operation.error == "INVALID"  # a drill tries this forbidden command
                continue
            if operation.error == "INVALID" and "to run in one piece" in operation.detail:
                assert operation.outcome != "unknown"  # its session repeats it as a heavy one
                continue
            if operation.error == "INVALID" and b"LINDEX" in operation.value:
                # Its session repeats the script as a transaction.
                assert operation.kind == "command"
                continue
            if operation.error == "INVALID" and operation.key.endswith(b"-long-string"):
                assert operation.kind == "get" and "with a Redis client" in operation.detail
                continue
            if operation.error == "INVALID" and len(operation.value) > 1 << 20:
                assert operation.outcome == "not applied"  # an item that is too large
                continue
            assert operation.error in (*decided, "DEADLINE", "UNAVAILABLE", "BUSY")
            done += operation.error in decided
            operations += 1
    assert done > 0.98 * operations


@pytest.mark.long
def test_campaigns_keep_all_promises_and_cover_all_faults_sizes_and_outcomes() -> None:
    """They also apply many writes and read many values."""
    runs = [sim.campaign(seed) for seed in range(1, 1 + FIRST_SEEDS)]
    for run in runs:
        assert run.violation is None, failing(run)
    assert {run.nodes for run in runs} == set(range(1, 17))
    assert {run.replication for run in runs} == set(range(1, 6))
    assert set().union(*(run.faults for run in runs)) == set(sim.FAULTS)
    assert sum(run.applied for run in runs) > 5000
    assert sum(run.found for run in runs) > 5000
    assert sum(run.misses_alone > 20 for run in runs if run.replication > 1) >= 5
    assert sum(run.bundles for run in runs) > 200
    assert all("snapshots" in run.parts for run in runs if run.snapshots)
    assert sum(run.snapshots for run in runs) > 20
    outcomes = {operation.outcome for run in runs for operation in run.world.history}
    assert outcomes == {None, "applied", "not applied", "unknown"}


@pytest.mark.long
def test_campaigns_run_job_queues_through_sessions() -> None:
    """Each way to add and to pop a job succeeds, consumers sleep, and audits find the jobs."""
    seeds = itertools.islice(seeds_with("queues", faults=["kill"]), 3)
    runs = [sim.campaign(seed, faults=["kill"]) for seed in seeds]
    for run in runs:
        assert run.violation is None, failing(run, "--fault=kill")
    done = [op for run in runs for op in run.world.history if not op.error]
    for kind, word in [
        ("command", b"BLPOP"),
        ("command", b"BZPOPMIN"),
        ("transaction", b"BLMOVE"),
        ("transaction", b"ZADD"),
        ("transaction", b"redis.call('LPUSH'"),
        ("transaction", b"redis.call('LMOVE'"),
        ("transaction", b"GETDEL"),
    ]:
        assert any(op.kind == kind and word in op.value for op in done), word
    assert any(op.kind == "wait" and op.key.startswith(b"sum-queue") for op in done)
    excuses = [excuse for run in runs for excuse in run.excuses]
    assert sum(excuse.cases for excuse in excuses if excuse.name == "UNKNOWN_POP") > 50


def test_an_unknown_fault_is_refused() -> None:
    with pytest.raises(errors.InvalidArgumentError):
        sim.campaign(1, faults=["no such fault"])


@pytest.mark.long
@pytest.mark.parametrize("count", [6, pytest.param(20, marks=pytest.mark.release)])
def test_parallel_campaigns_give_the_same_totals(count: int) -> None:
    one, two = (run_many(range(1, count + 1), sim.FAULTS, jobs) for jobs in (1, 2))
    assert one == two
    assert one.campaigns == count and one.violated is None
    assert one.operations == sum(sim.campaign(seed).operations for seed in range(1, count + 1))


@pytest.mark.slow
def test_a_put_that_fails_with_an_earlier_round_raises_no_alarm() -> None:
    run = sim.campaign(7624, faults=["read_error"])
    assert run.violation is None, failing(run, "--fault", "read_error")


@pytest.mark.slow
def test_made_up_records_of_another_cluster_raise_no_alarm() -> None:
    run = sim.campaign(13455)
    assert run.violation is None, failing(run)


@pytest.mark.slow
def test_a_watch_that_fails_for_a_removed_field_raises_no_alarm() -> None:
    run = sim.campaign(13907)
    assert run.violation is None, failing(run)


def test_the_benchmark_counts_operations_and_messages() -> None:
    speed = bench.load(3, 8, 400)
    assert speed.operations == 400
    assert speed.messages >= 200 * 4  # each put is sent to two replicas, which confirm it
    assert "messages/s" in str(speed)


# ---- combinations ----


def test_one_campaign_with_each_part_keeps_all_promises() -> None:
    untested = set(_core.campaign_parts(0, 0))
    while untested:
        seed = max(range(1, 1 + FIRST_SEEDS), key=lambda seed: len(untested & set(parts_of(seed))))
        run = sim.campaign(seed)
        assert run.violation is None, failing(run)
        assert untested & set(run.parts)
        untested -= set(run.parts)


def test_every_pair_of_parts_meets_within_the_tested_seeds() -> None:
    parts = _core.campaign_parts(0, 0)
    drawn = [parts_of(seed) for seed in seeds_of_ci()]
    met = {pair for some in drawn for pair in itertools.combinations(some, 2)}
    assert set(itertools.combinations(parts, 2)) - met == set()


@pytest.mark.long
@pytest.mark.parametrize(
    ("part", "count"),
    [
        ("cache", "evictions"),
        ("tracking", "notices"),
        ("notifications", "notifications"),
        ("snapshots", "snapshots"),
        ("backups", "moments"),
    ],
)
def test_a_feature_is_at_work_beside_job_queues(part: str, count: str) -> None:
    """These counts cover only the time in which the workloads run, and no drills."""
    for seed in itertools.islice(seeds_with("queues", part, faults=["kill"]), 10):
        run = sim.campaign(seed, faults=["kill"])
        assert run.violation is None, failing(run, "--fault=kill")
        jobs = next(excuse.cases for excuse in run.excuses if excuse.name == "UNKNOWN_POP")
        if jobs >= 10 and getattr(run, count) >= 5:
            return
    pytest.fail(f"no campaign had both jobs and {count}")


def test_an_unknown_part_is_refused() -> None:
    done = CliRunner().invoke(program.main, ["--with=queue"])
    assert done.exit_code == 2 and "queues" in done.output


# ---- excuses ----


@pytest.mark.long
@pytest.mark.parametrize("fault", ["wipe", "capacity"])
def test_drills_follow_lost_and_full_disks_and_are_counted(fault: str) -> None:
    runs = (sim.campaign(seed, faults=[fault]) for seed in seeds_with("sets", faults=[fault]))
    run = next(run for run in runs if run.replication >= 3)
    assert run.violation is None, failing(run, f"--fault={fault}")
    excuses = {excuse.name: excuse for excuse in run.excuses}
    assert (excuses["SKIPPED_DRILLS"].excused, excuses["SKIPPED_DRILLS"].cases) == (0, 1)
    assert excuses["DROPPED_DRILL"].cases > 0
    assert any(operation.key.startswith(b"drill") for operation in run.world.history)


@pytest.mark.long
def test_a_stuck_change_is_counted_and_its_history_is_checked() -> None:
    for seed in range(1, 1000):
        run = sim.campaign(seed, faults=["change", "wipe", "declare_lost"])
        assert run.violation is None, failing(
            run, "--fault=change --fault=wipe --fault=declare_lost"
        )
        excuses = {excuse.name: excuse for excuse in run.excuses}
        if excuses["STUCK_CHANGE"].excused:
            assert excuses["LOST_COPIES"].cases > 0  # the check of the history counts these
            return
    pytest.fail("no change was stuck")


def test_the_keys_of_all_steps_are_counted_once() -> None:
    """The step with a full disk writes keys of its own, after the random faults."""
    seed = next(seed for seed in itertools.count(1) if not parts_of(seed, ["capacity"]))
    run = sim.campaign(seed, faults=["capacity"])
    assert run.violation is None, failing(run, "--fault=capacity")
    cases = {excuse.name: excuse.cases for excuse in run.excuses}
    keys = {operation.key for operation in run.world.history}
    assert any(key.startswith(b"key100") and len(key) > 6 for key in keys)  # of the full index
    assert cases["LOST_COPIES"] + cases["LOST_MAJORITY"] == len(keys)


@pytest.mark.parametrize(
    ("campaigns", "excused", "status"), [(2000, 40, 0), (2000, 41, 1), (10, 10, 0), (100, 21, 1)]
)
def test_the_program_fails_with_too_many_excuses(monkeypatch, campaigns, excused, status) -> None:
    """Few campaigns may have as many as a thousand."""
    excuse = dataclasses.replace(
        sim.campaign(2).excuses[0], limit=0.02, excused=excused, cases=campaigns
    )
    monkeypatch.setattr(program, "run_many", lambda *_: Tally(campaigns, excuses=(excuse,)))
    done = CliRunner().invoke(program.main, ["--seeds", str(campaigns)])
    assert done.exit_code == status, done.output
    assert f"STUCK_CHANGE: {excused} of {campaigns:,} campaigns" in done.output
    assert ("TOO MANY EXCUSES: STUCK_CHANGE" in done.output) == bool(status)


# ---- the program ----


def run_program(*options: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-P", "-m", "dkv.sim", *options],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


def test_a_normal_build_has_no_planted_bugs() -> None:
    done = run_program("--plant", "BELIEVE_OLDER")
    assert done.returncode == 2 and "planted" in done.stdout


@pytest.mark.long
def test_the_program_counts_the_checked_snapshots() -> None:
    seed = next(seeds_with("snapshots", faults=[]))
    checked = sim.campaign(seed, faults=[]).snapshots
    assert checked > 0
    for options in (["--with=snapshots"], [f"--seed={seed}", "--seeds=2"]):
        done = CliRunner().invoke(program.main, ["--no-faults", *options])
        assert done.exit_code == 0 and f" {checked} snapshots checked" in done.output, done.output


def test_the_program_prints_totals_or_a_trace() -> None:
    done = run_program("--seed", "1", "--runs", "3", "--fault", "kill")
    assert done.returncode == 0, done.stdout
    assert done.stdout.startswith("3 campaigns, ")
    assert "STUCK_CHANGE: 0 of 3 campaigns" in done.stdout
    assert done.stdout.endswith("all promises were kept\n")
    one = run_program("--seed", "2", "--trace")
    assert one.returncode == 0, one.stdout
    assert "seed 2: " in one.stdout and " message " in one.stdout


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1617, 1842, 1862, 3563])
def test_campaigns_with_rare_events(seed: int) -> None:
    keep_promises([seed])

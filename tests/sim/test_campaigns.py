"""Campaigns: random clusters, workloads and faults break no promise; planted bugs are found."""

import os
import shlex
import subprocess
import sys
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

import pytest

import support
from dkv import errors, sim
from dkv.sim import bench
from dkv.sim.campaign import Tally, run_many

SEEDS = 1200
BATCHES = 8


class Plant(NamedTuple):
    """A bug of csrc/base/plant.h."""

    rules: set[str]
    """One of these rules must fail."""

    seeds: int
    """The bug is found within this number of seeds."""

    options: tuple[str, ...] = ()

    first: int = 1
    """The first seed. Bugs that very few seeds find begin with one that does."""


PLANTS = {
    "CONFIRM_BEFORE_SYNC": Plant({"LOST_WRITE"}, 200),
    "BELIEVE_OLDER": Plant({"STALE_READ", "FALSE_NOT_FOUND", "READ_ORDER"}, 200),
    "FORGET_HINT": Plant({"NOT_CONVERGED"}, 400),
    "BELIEVE_EMPTY": Plant({"FALSE_IN_SYNC", "NOT_CONVERGED"}, 60),
    "SKIP_LAST_RANGE": Plant({"NOT_CONVERGED", "FALSE_IN_SYNC"}, 60),
    "REPAIR_WITH_OLDER": Plant({"NOT_CONVERGED", "FALSE_IN_SYNC"}, 10, first=2),
    "DROP_BEHIND_DAMAGE": Plant({"LOST_WRITE", "FALSE_IN_SYNC"}, 250),
    "LEAVE_ROTTEN": Plant({"UNREADABLE_RECORD", "NOT_CONVERGED"}, 100),
    "IGNORE_NEWER": Plant({"WRITE_ORDER"}, 20, ("--fault", "skew", "--fault", "break"), first=1500),
    "TRUST_OLD_COPY": Plant(
        {"FALSE_IN_SYNC"}, 200, ("--fault", "roll_back", "--fault", "partition"), first=6030
    ),
    "REFUSE_FUTURE": Plant({"UNAVAILABLE"}, 100, ("--fault", "skew"), first=101),
    "USE_ANY_DISK": Plant({"LOST_WRITE", "INVENTED_VALUE"}, 100, ("--fault", "foreign"), 26),
    "MEET_ANY_CLUSTER": Plant({"LOST_WRITE", "INVENTED_VALUE"}, 100, ("--fault", "foreign")),
    "SHARE_LAST_SPACE": Plant({"STAYS_FULL"}, 50, ("--fault", "capacity")),
    "BEGIN_LATE": Plant({"LATE_WRITE"}, 20, ("--fault", "pause")),
    "RENEW_COPY": Plant({"REPEATED_WRITE"}, 400),
    "SKIP_LISTED": Plant({"WRONG_LIST"}, 400),
    "DROP_WANTED": Plant({"FALSE_ALARM", "WRONG_LIST"}, 20),
    "REFUSE_STARTED": Plant({"REFUSES_HALFWAY"}, 100, ("--fault", "capacity")),
    "RENEW_RESENT": Plant({"REPEATED_WRITE"}, 100),
    "EXPIRE_ALONE": Plant({"FALSE_NOT_FOUND", "WRONG_END"}, 20, ("--fault", "skew"), first=1547),
    "SHORT_COUNTDOWN": Plant({"FALSE_NOT_FOUND", "LOST_WRITE"}, 40, ("--fault", "skew")),
    "RENEW_END": Plant(
        {"WRONG_END"}, 20, ("--fault", "kill", "--fault", "power_cut"), first=101001
    ),
    "TRUST_RELAY": Plant({"NOT_CONVERGED"}, 10, ("--fault", "capacity"), first=440),
    "BLAME_PEERS": Plant({"FALSE_DOWN"}, 200, ("--fault", "pause")),
    "IGNORE_QUEUE": Plant({"FALSE_DOWN"}, 200, ("--fault", "slow_cpu")),
    "TRY_ONCE": Plant({"FALSE_DOWN"}, 200, ("--fault", "power_cut")),
    "IGNORE_ACCEPTED": Plant(
        {"TWO_MAPS"},
        10,
        ("--fault", "change", "--fault", "kill", "--fault", "partition", "--fault", "pause"),
        first=10410,
    ),
    "SKIP_BARRIER": Plant({"NOT_CONVERGED"}, 200, ("--fault", "change")),
    "READ_TOO_EARLY": Plant(
        {"FALSE_NOT_FOUND", "READ_ORDER"}, 20, ("--fault", "change", "--fault", "kill"), first=400
    ),
    "FORGET_TOO_EARLY": Plant({"UNAVAILABLE", "WRONG_LIST"}, 20, ("--fault", "change"), first=405),
    "JOIN_TOO_EARLY": Plant(
        {"JOINS_EARLY"}, 10, ("--fault", "change", "--fault", "one_way"), first=1200
    ),
    "KEEP_SURPLUS": Plant({"NOT_CONVERGED"}, 200, ("--fault", "change", "--fault", "power_cut")),
    "VOTE_TOO_EARLY": Plant({"NOT_LINEAR"}, 20, ("--fault", "wipe"), first=900),
    "FORGET_ALONE": Plant(
        {"LOST_WRITE", "STALE_READ"},
        200,
        ("--fault", "partition", "--fault", "kill", "--fault", "pause"),
    ),
    "TAKE_FORGOTTEN": Plant(
        {"LOST_WRITE", "FALSE_IN_SYNC", "STALE_READ"}, 300, ("--fault", "roll_back")
    ),
    "COUNT_FORGOTTEN": Plant({"UNAVAILABLE"}, 100, ("--fault", "roll_back")),
    "IGNORE_REGISTRY": Plant(
        {"TWO_MAPS"}, 10, ("--fault", "change", "--fault", "registry"), first=2262
    ),
    "RUN_AGAIN": Plant({"NOT_LINEAR"}, 10, first=61),
    "BREAK_PROMISE": Plant({"NOT_LINEAR"}, 200, ("--no-faults",)),
}

CONCERN_NO_KEY = {"DROP_WANTED", "IGNORE_ACCEPTED", "SKIP_BARRIER", "IGNORE_REGISTRY"}
CONCERN_NO_KEY |= {"FORGET_TOO_EARLY"}  # its first seed finds it through a list


def failing(run: sim.Campaign, *options: str) -> str:
    replay = " ".join(["python -m dkv.sim --seed", str(run.seed), *options])
    return f"{run.violation}\nreplay: {replay}"


def run_all(seeds: range, faults: Collection[str], *options: str) -> Tally:
    """Runs these campaigns on all cores. Fails at the first one that breaks a promise."""
    tally = run_many(seeds, faults, os.cpu_count() or 1)
    if tally.violated is not None:
        pytest.fail(failing(sim.campaign(tally.violated, faults=faults), *options))
    return tally


@pytest.mark.parametrize("batch", range(BATCHES))
def test_all_promises_are_kept(batch: int) -> None:
    """With all kinds of faults."""
    n = SEEDS // BATCHES
    assert run_all(range(1 + batch * n, 1 + (batch + 1) * n), sim.FAULTS).campaigns == n


@pytest.mark.parametrize("fault", sim.FAULTS)
def test_each_kind_of_fault_alone(fault: str) -> None:
    """A bug that needs one kind of fault may be hidden by other kinds."""
    assert run_all(range(1, 41), [fault], "--fault", fault).faults[fault]


@pytest.mark.parametrize("first", [281, 945])
def test_wrong_clocks_with_dead_and_unreachable_nodes(first: int) -> None:
    """Among all kinds of faults, these rarely meet. The first seeds have found bugs."""
    faults = ["skew", "kill", "partition"]
    run_all(range(first, first + 20), faults, *(f"--fault={fault}" for fault in faults))


@pytest.mark.parametrize(
    ("seed", "faults"),
    [
        (43, ["slow_disk", "slow_cpu", "slow_link", "datagram"]),  # a slow node opens links
        (53, ["partition", "kill", "pause"]),  # a round writes a value with an end again
        (3166, sim.FAULTS),  # the only member writes a key by a slow clock; then another one joins
    ],
)
def test_rare_cases(seed: int, faults: Collection[str]) -> None:
    run_all(range(seed, seed + 1), faults, *(f"--fault={fault}" for fault in faults))


def test_operations_succeed_without_faults() -> None:
    """Only operations with too short a timeout may fail."""
    done = operations = 0
    decided = (None, "NOT_FOUND", "CONDITION")
    for seed in range(1, 101):
        run = sim.campaign(seed, faults=[])
        assert run.violation is None, failing(run, "--no-faults")
        for operation in run.world.history:
            assert operation.error in (*decided, "DEADLINE", "UNAVAILABLE", "BUSY")
            done += operation.error in decided
            operations += 1
    assert done > 0.98 * operations


def test_campaigns_cover_all_faults_sizes_and_outcomes() -> None:
    """They also apply many writes and read many values."""
    runs = [sim.campaign(seed) for seed in range(1, 101)]
    assert {run.nodes for run in runs} == set(range(1, 17))
    assert {run.replication for run in runs} == set(range(1, 6))
    assert set().union(*(run.faults for run in runs)) == set(sim.FAULTS)
    assert sum(run.applied for run in runs) > 5000
    assert sum(run.found for run in runs) > 5000
    outcomes = {operation.outcome for run in runs for operation in run.world.history}
    assert outcomes == {None, "applied", "not applied", "unknown"}


def test_an_unknown_fault_is_refused() -> None:
    with pytest.raises(errors.InvalidArgumentError):
        sim.campaign(1, faults=["no such fault"])


def test_parallel_campaigns_give_the_same_totals() -> None:
    one, two = (run_many(range(1, 21), sim.FAULTS, jobs) for jobs in (1, 2))
    assert one == two
    assert one.campaigns == 20 and one.violated is None
    assert one.operations == sum(sim.campaign(seed).operations for seed in range(1, 21))


def test_the_benchmark_counts_operations_and_messages() -> None:
    speed = bench.load(3, 8, 400)
    assert speed.operations == 400
    assert speed.messages >= 200 * 4  # each put is sent to two replicas, which confirm it
    assert "messages/s" in str(speed)


# ---- planted bugs ----


def run_program(package: Path | None, *options: str) -> subprocess.CompletedProcess[str]:
    """Runs `python -m dkv.sim`, with the package in this directory if one is given."""
    environment = {**os.environ}
    if package:
        environment["PYTHONPATH"] = str(package)
    return subprocess.run(
        [sys.executable, "-P", "-m", "dkv.sim", *options],
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


@pytest.fixture(scope="session")
def planted(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The package with a native module that has planted bugs."""
    out = "build/plant"
    target = f"{out}/py/_core.abi3.so"
    command = ["make", "-f", "csrc/build.mk", f"-j{len(os.sched_getaffinity(0))}", target]
    command += [f"OUT={out}", "PLANT=1", f"PYTHON={sys.executable}"]
    subprocess.run(command, cwd=support.ROOT, check=True, capture_output=True)
    directory = tmp_path_factory.mktemp("planted")
    package = directory / "dkv"
    package.mkdir()
    for file in (*(support.ROOT / "dkv").glob("*.py"), support.ROOT / "dkv/sim"):
        (package / file.name).symlink_to(file)
    (package / "_core.abi3.so").symlink_to(support.ROOT / target)
    return directory


@pytest.mark.parametrize("name", PLANTS)
def test_a_planted_bug_is_found(name: str, planted: Path) -> None:
    """The printed command finds the bug again."""
    plant = PLANTS[name]
    options = ["--plant", name, *plant.options]
    seeds = ["--seed", str(plant.first), "--seeds", str(plant.seeds)]
    done = run_program(planted, *seeds, *options)
    assert done.returncode == 1, done.stdout
    rule = done.stdout.split("VIOLATION ", 1)[1].split(":", 1)[0]
    assert rule in plant.rules, done.stdout
    for part in ("seed ", "last events:"):
        assert part in done.stdout
    if rule != "FALSE_DOWN" and name not in CONCERN_NO_KEY:
        assert "history of the key:" in done.stdout
    replay = done.stdout.rstrip().rsplit("replay: python -m dkv.sim ", 1)[1]
    again = run_program(planted, *shlex.split(replay))
    assert again.returncode == 1
    assert done.stdout.endswith(again.stdout)


def test_the_build_with_planted_bugs_passes_while_none_is_active(planted: Path) -> None:
    done = run_program(planted, "--seeds", "20")
    assert done.returncode == 0, done.stdout


def test_a_normal_build_has_no_planted_bugs() -> None:
    done = run_program(None, "--plant", "BELIEVE_OLDER")
    assert done.returncode == 2 and "planted" in done.stdout


def test_the_program_prints_totals_or_a_trace() -> None:
    done = run_program(None, "--seed", "1", "--runs", "3", "--fault", "kill")
    assert done.returncode == 0, done.stdout
    assert done.stdout.startswith("3 campaigns, ")
    assert done.stdout.endswith("all promises were kept\n")
    one = run_program(None, "--seed", "2", "--trace")
    assert one.returncode == 0, one.stdout
    assert "seed 2: " in one.stdout and " message " in one.stdout

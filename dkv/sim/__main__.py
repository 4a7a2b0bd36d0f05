"""`python -m dkv.sim`."""

from __future__ import annotations

import itertools
import os
import shlex
import sys
from collections.abc import Sequence

import click

from dkv import _core, _former
from dkv.errors import InvalidArgumentError
from dkv.sim import bench
from dkv.sim.campaign import FAULTS, Tally, campaign, describe, run_many, seeds_with
from dkv.sim.replay import link_to
from dkv.sim.world import SEED_MAX


def replay_command(seed: int, options: Sequence[str]) -> str:
    """The command that repeats the campaign of this seed."""
    return shlex.join(["python", "-m", "dkv.sim", "--seed", str(seed), *options])


def run_one(seed: int, faults: Sequence[str], trace: bool) -> bool:
    """Runs and describes one campaign. Returns whether all promises were kept."""
    run = campaign(seed, faults=faults, trace=True)
    if trace:
        click.echo(run.world.trace)
    for line in describe(run):
        click.echo(line)
    return run.violation is None


def check_excuses(total: Tally, *, has_limits: bool) -> bool:
    """Prints what the campaigns could not check. Returns whether that is within the limits."""
    click.echo("excused:" if has_limits else "excused (the limits are for all kinds of faults):")
    for excuse in total.excuses:
        click.echo(f"  {excuse}")
    too_often = total.too_often() if has_limits else []
    if too_often:
        click.echo(f"TOO MANY EXCUSES: {', '.join(excuse.name for excuse in too_often)}")
    return not too_often


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.option("--seed", type=click.IntRange(0, SEED_MAX), default=1, show_default=True)
@click.option("--seeds", "--runs", type=click.IntRange(1), default=1, show_default=True)
@click.option(
    "--fault",
    "faults",
    type=click.Choice([*FAULTS, *_former.KINDS]),
    metavar=f"[{'|'.join(FAULTS)}]",
    multiple=True,
    help="Only this kind of fault; may be repeated.",
)
@click.option("--no-faults", is_flag=True, help="Run without faults.")
@click.option(
    "--with",
    "parts",
    metavar="PART",
    multiple=True,
    help="Skip the seeds that lack this workload or drill, such as queues; may be repeated.",
)
@click.option("--jobs", type=click.IntRange(1), help="Parallel campaigns [default: one per core].")
@click.option("--trace", is_flag=True, help="Print all events.")
@click.option("--plant", metavar="NAME", help="Activate this planted bug (builds with PLANT=1).")
@click.option("--bench", "only_bench", is_flag=True, help="Measure the simulator's speed instead.")
def main(
    seed: int,
    seeds: int,
    faults: Sequence[str],
    no_faults: bool,
    parts: Sequence[str],
    jobs: int | None,
    trace: bool,
    plant: str | None,
    only_bench: bool,
) -> None:
    """Run campaigns: random clusters, workloads and faults, checked against dkv's promises.

    Runs --seeds campaigns, starting with the seed --seed. Stops at the first broken promise: prints
    what led to it and the command that repeats it, and exits with status 1. Several
    campaigns also fail if they leave too much unchecked.
    """
    if only_bench:
        for speed in bench.measure():
            click.echo(speed)
        return
    faults = _former.kinds(faults)
    chosen: Sequence[str] = () if no_faults else faults or FAULTS
    try:
        _core.plant(plant)
        selected = list(itertools.islice(seeds_with(*parts, faults=chosen, first=seed), seeds))
    except InvalidArgumentError as error:
        raise click.UsageError(str(error)) from error
    seed = selected[0]
    options = [f"--fault={fault}" for fault in faults]
    options += ["--no-faults"] * no_faults
    options += [f"--plant={plant}"] if plant else []
    if seeds == 1:
        kept = run_one(seed, chosen, trace)
    else:
        jobs = jobs or len(os.sched_getaffinity(0))
        total = run_many(selected, chosen, jobs)
        click.echo(total)
        kept = total.violated is None
        if total.violated is not None:
            seed = total.violated
            run_one(seed, chosen, trace)
        elif not check_excuses(total, has_limits=set(chosen) == set(FAULTS)):
            sys.exit(1)
    if kept:
        click.echo("all promises were kept")
        return
    click.echo(f"replay: {replay_command(seed, options)}")
    if not plant:  # the page contains no planted bugs
        click.echo(f"in the browser: dkv play {shlex.quote(link_to(seed, chosen))}")
    sys.exit(1)


if __name__ == "__main__":
    main()

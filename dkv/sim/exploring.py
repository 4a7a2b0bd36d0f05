"""Runs a program in many worlds, to find the seeds under which it fails."""

import contextlib
import functools
import gc
import operator
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sized
from typing import Any

from dkv._warn import warn
from dkv.errors import InvalidArgumentError, PreconditionError
from dkv.sim._ctrl_c import Allowed, Deferred
from dkv.sim._programs import run_to_end
from dkv.sim._runs import DIFFERS, Runs
from dkv.sim._runs import Run as Run
from dkv.sim._scheduler import here
from dkv.sim.world import World

Program = Callable[[World], Any]

QUIET_S = 2.0
"""An exploration shows its progress after this time."""

WORLDS_KEPT = 20
"""Later failed runs keep only their logs, because each world has some megabytes."""

REQUESTS_KEPT = 10_000
"""So does each but the first whose program has made more requests."""


def explore(
    program: Program,
    seeds: int | Iterable[int] = 100,
    *,
    stop: bool = False,
    progress: bool | None = None,
    **options: Any,
) -> list[Run]:
    """Calls `program(world)` in a new world for each seed, and returns the runs that have failed.

    The program runs as in `with world:`, may be a coroutine function, and fails by raising an
    exception. It begins faults with `world.chaos()`. A number of `seeds` stands for `range(seeds)`;
    `[5]` replays one. A seed repeats its run for the same program and the same release of dkv.
    The list displays as a table of the errors, and each of its runs as a `Run.timeline`.

    With `stop`, the first failure ends the exploration. Ctrl-C ends it too: `KeyboardInterrupt` is
    raised after a line with the seeds that have failed. After two seconds, the progress appears on
    standard error, unless `progress` is False. The other options are those of `World`, but here a
    world has three nodes that are in sync, and keeps no trace.

    The first seed that fails is run twice. If the runs differ, there is a warning: then the program
    depends on something else, such as `datetime.now` or a variable that an earlier run has changed.

    >>> import contextlib, dkv
    >>> def count(world):
    ...     client = world.client(write="quorum")
    ...     world.chaos()
    ...     confirmed = 0
    ...     while confirmed < 10:
    ...         with contextlib.suppress(dkv.Error):  # a blind retry
    ...             client.increment("visits")
    ...             confirmed += 1
    ...     world.calm()
    ...     assert client.get("visits") == b"10", "a visit was counted twice"
    >>> [run.error for run in explore(count, 100, stop=True)]
    [AssertionError('a visit was counted twice')]
    """
    if not callable(program):
        raise TypeError(f"a program is a function that takes a world, not {program!r}")
    if here.actor:
        raise PreconditionError("explore cannot run inside a simulated world")
    if "seed" in options:
        raise TypeError(f"explore takes seeds, not seed: pass seeds=[{options['seed']!r}]")
    if not isinstance(seeds, Iterable):
        if operator.index(seeds) < 1:
            raise InvalidArgumentError(f"seeds must be at least 1, or a list of seeds, not {seeds}")
        seeds = range(seeds)
    options = {"nodes": 3, "in_sync": True, "trace": False, **options}
    new_world = functools.partial(World, **options)
    failed = Runs()
    with (
        _Progress(seeds, failed, progress) as shown,
        Deferred() as ctrl_c,
        _prepared(),
        _collector() as collect,
    ):
        for seed in map(operator.index, seeds):
            run = _failure_in(new_world(seed=seed), program)
            ctrl_c.check()
            if run:
                failed.append(run)
                if len(failed) == 1:
                    _check_repetition(run, new_world(seed=seed), program)
                elif len(failed) > WORLDS_KEPT or run.world._scheduler.requests > REQUESTS_KEPT:
                    run.world._native.discard()
            shown.advance()
            if run and stop:
                break
            collect(run is not None)
            ctrl_c.check()
    return failed


@contextlib.contextmanager
def _prepared() -> Iterator[None]:
    """Hides the event loop and the task of a notebook, so that programs can run their own."""
    import asyncio

    from dkv.sim._entering import WRAPPERS

    loop = asyncio._get_running_loop()
    task = asyncio.current_task() if loop else None  # since Python 3.14, a thread has only one
    WRAPPERS.hold()  # once, instead of for each world
    try:
        if loop and task:
            asyncio._leave_task(loop, task)
        asyncio._set_running_loop(None)
        yield
    finally:
        asyncio._set_running_loop(loop)
        if loop and task:
            asyncio._enter_task(loop, task)
        WRAPPERS.release()


@contextlib.contextmanager
def _collector() -> Iterator[Callable[[bool], None]]:
    """Yields a function that frees a world, whose size the garbage collector does not see.

    That is quick if the collector skips the objects that stay: the older ones, and failed runs.
    """

    def collect(keeps_more: bool) -> None:
        gc.collect()
        if keeps_more:
            gc.freeze()

    try:
        gc.freeze()
        yield collect
    finally:
        gc.unfreeze()


def _failure_in(world: World, program: Program) -> Run | None:
    try:
        with world, Allowed():
            world._scheduler.is_explored = True
            run_to_end(functools.partial(program, world))
    except Exception as error:
        return Run(world.seed, world._scheduler.refusal or error, world)
    except BaseException as error:  # such as Ctrl-C, or the exception of `pytest.fail`
        if add_note := getattr(error, "add_note", None):  # since Python 3.11
            add_note(f"in the simulated world with seed {world.seed}")
        raise
    refusal = world._scheduler.refusal
    return Run(world.seed, refusal, world) if refusal else None


def _check_repetition(run: Run, world: World, program: Program) -> None:
    again = _failure_in(world, program)
    run.repeats = again is not None and world.trace_hash == run.world.trace_hash
    if not run.repeats:
        warn(f"seed {run.seed} has failed, but {DIFFERS}")


class _Progress:
    """One line, which a terminal or a notebook overwrites. A file gets a line now and then."""

    def __init__(self, seeds: Iterable[int], failed: list[Run], is_wanted: bool | None) -> None:
        self._total = f" of {len(seeds):,}" if isinstance(seeds, Sized) else ""
        self._failed, self._is_wanted = failed, is_wanted is not False
        self._done, self._is_shown = 0, False
        self._due = time.monotonic() + (0 if is_wanted else QUIET_S)
        self._overwrites = bool(sys.stderr and sys.stderr.isatty()) or "ipykernel" in sys.modules

    def __enter__(self) -> "_Progress":
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is KeyboardInterrupt:
            seeds = ", ".join(str(run.seed) for run in self._failed[:20])
            self._show(f"{': ' if seeds else ''}{seeds}; interrupted\n")
        elif self._is_shown:
            self._show("\n")

    def advance(self) -> None:
        self._done += 1
        if self._is_wanted and time.monotonic() >= self._due:
            self._show("" if self._overwrites else "\n")
            self._due = time.monotonic() + (0.25 if self._overwrites else 10)

    def _show(self, end: str) -> None:
        text = f"{self._done:,}{self._total} seeds, {len(self._failed):,} failed"
        print("\r" * self._overwrites + text, end=end, file=sys.stderr, flush=True)
        self._is_shown = True

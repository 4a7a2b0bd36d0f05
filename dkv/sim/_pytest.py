"""Runs a test that has the mark `dkv_explore`, or the fixture `dkv_world`."""

import inspect
import os
import shlex
import warnings
from typing import Any, cast

import pytest

from dkv.errors import InvalidArgumentError, PreconditionError
from dkv.sim._runs import DIFFERS, Run
from dkv.sim.exploring import explore
from dkv.sim.world import World


class Placeholder:
    """What other fixtures get for `dkv_world`."""

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        raise PreconditionError(
            "only a test can use dkv_world, because each seed has a new world: turn this fixture "
            "into a function that the test calls"
        )


def _options_of(test: pytest.Function) -> dict[str, Any]:
    """Those of `explore`."""
    mark = test.get_closest_marker("dkv_explore")
    options: dict[str, Any] = {"seeds": 1}
    if mark:
        options = dict(inspect.signature(explore).bind(None, *mark.args).arguments)
        del options["program"]
        options |= mark.kwargs
    if seed := os.environ.get("DKV_SEED"):
        if not seed.isdecimal():
            raise InvalidArgumentError(f"DKV_SEED must be a number, not {seed!r}")
        return options | {"seeds": [int(seed)], "stop": True}
    return options | {"stop": True}


def _replay_command(test: pytest.Function, seed: int) -> str:
    file = os.path.relpath(test.path, test.config.invocation_params.dir)
    name = shlex.quote(f"{file}::{test.nodeid.partition('::')[2]}")
    return f"replay it with: DKV_SEED={seed} pytest {name}"


def run_test(test: pytest.Function) -> None:
    """Raises the error of the first seed that fails."""
    __tracebackhide__ = True
    function = inspect.unwrap(test.obj, stop=inspect.iscoroutinefunction)
    if not inspect.iscoroutinefunction(function):  # otherwise a plugin would run it in a real loop
        function = test.obj
    arguments = {name: test.funcargs[name] for name in test._fixtureinfo.argnames}
    latest: list[World] = []

    def program(world: World) -> Any:
        latest[:] = [world]
        return function(**arguments | ({"dkv_world": world} if "dkv_world" in arguments else {}))

    report = ""
    try:
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", f".*{DIFFERS}")  # the report says it
            failed = explore(program, **_options_of(test))
        for run in failed:
            report = f"{run}\n"
            raise run.error
    except BaseException as error:
        for world in latest:
            if isinstance(error, pytest.fail.Exception):  # `explore` lets it pass, like Ctrl-C
                report = f"{Run(world.seed, cast(Exception, error), world)}\n"
            test.add_report_section("call", "dkv", report + _replay_command(test, world.seed))
        raise

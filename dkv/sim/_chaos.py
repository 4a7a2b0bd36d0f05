"""Random faults for a program, one at a time.

A short program is over after some simulated milliseconds, so faults by the clock would miss it.
Each fault here begins just after a random request instead.
"""

import functools
import itertools
import random
from collections.abc import Callable
from typing import TYPE_CHECKING

from dkv._views.calls import Fault

if TYPE_CHECKING:
    from dkv.sim._scheduler import Actor
    from dkv.sim.world import World

KINDS = ("kill", "power_cut", "pause", "partition", "cut_off", "lose_answers", "stall")

_STOPS = ("kill", "power_cut", "stop", "pause")

GAPS = (2, 8, 32)
"""A world draws one of these. At most so many requests come between two of its faults."""

DELAY_S = 0.003
"""The longest time from the request to the fault."""

DURATIONS_S = (0.1, 2, 20)
"""A fault draws one of these, and lasts for a random part of it."""

FIRST_STALLS, FIRST_STALLS_S = 3, (2, 20, 120)
"""The same for the first stalls, which can outlast a lock. Their time does not make a program
stuck, so without an end to them nothing would."""

SETTLING_S = 10
"""The nodes need so long to notice that the faults are over."""


class Chaos:
    """Each world draws some of the kinds, so that rare combinations get their turn."""

    def __init__(self, world: "World") -> None:
        self._world, self._scheduler = world, world._scheduler
        self._random = draw = random.Random(f"faults {world.seed} {world.time}")
        self._kinds = draw.sample(KINDS, draw.randint(1, len(KINDS)))
        self._gap = draw.choice(GAPS)
        self._due: int | None = None  # the number of requests; None: during a fault
        self._undo: Callable[[], object] = bool
        self._is_over, self._stalls = False, 0
        self._end_fault()
        self._scheduler.watchers.append(self._watch)

    def stop(self) -> None:
        """Ends the present fault, and begins no other."""
        self._scheduler.watchers.remove(self._watch)
        self._end_fault()
        self._is_over = True

    def _watch(self) -> None:
        if self._due is not None and self._scheduler.requests >= self._due:
            self._due = None
            delay_s, kind = self._random.uniform(0, DELAY_S), self._random.choice(self._kinds)
            if kind == "stall":  # at once, so that the reply is old when the actor gets it
                self._scheduler.later(0, functools.partial(self._stall, self._scheduler.latest()))
            else:
                self._scheduler.later(delay_s, functools.partial(self._begin_fault, kind))

    def _begin_fault(self, kind: str) -> None:
        if not self._is_over:
            self._undo = self._strike(kind)
            self._end_later(DURATIONS_S)

    def _end_later(self, durations_s: tuple[float, ...]) -> float:
        seconds = self._random.uniform(0, self._random.choice(durations_s))
        self._scheduler.later(seconds, self._end_fault)
        return seconds

    def _end_fault(self) -> None:
        undo, self._undo = self._undo, bool
        undo()
        self._due = self._scheduler.requests + self._random.randint(1, self._gap)

    def _strike(self, kind: str) -> Callable[[], object]:
        """Returns what ends the fault. It leaves the program's own faults alone."""
        world, draw = self._world, self._random
        running = [node for node in world.ring.nodes if world.state(node) == "running"]
        if not running:
            return bool
        node, client = draw.choice(running), draw.randint(1, max(1, len(world._guests)))
        if kind == "partition":
            return world._cuts.add([[node], [one for one in world.nodes if one != node]], False)
        if kind in ("cut_off", "lose_answers"):
            return world._cuts.add([list(world.nodes), [client]], kind == "lose_answers")
        getattr(world, kind)(node)
        return functools.partial(self._revive, node, world._log.faults[-1])

    def _revive(self, node: str, own: Fault) -> None:
        faults = self._world._log.faults
        later = itertools.takewhile(lambda one: one is not own, reversed(faults))
        if any(one.target == node and one.name in _STOPS and one.end is None for one in later):
            return  # the program has stopped it too
        state = self._world.state(node) if node in self._world.nodes else "removed"
        if state == "paused":
            self._world.resume(node)
        elif state == "ended":
            self._world.start(node, wait=False)

    def _stall(self, actor: "Actor") -> None:
        """Stops an actor, as if its process were frozen."""
        if self._is_over:
            return
        world, actor.is_stalled = self._world, True
        clients = ", ".join(f"client {number}" for number in sorted(actor.clients)[:5])
        world._log.add_fault("stall", actor.name + f" ({clients})" * bool(clients), world.time)

        def go_on() -> None:
            actor.is_stalled = False
            world._log.end_faults(["stall"], "", world.time)

        self._undo, self._stalls = go_on, self._stalls + 1
        if self._stalls <= FIRST_STALLS:
            self._scheduler.allow(self._end_later(FIRST_STALLS_S))
        else:
            self._end_later(DURATIONS_S)

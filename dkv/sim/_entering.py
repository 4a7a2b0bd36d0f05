"""Puts together what makes a thread run in a world. Only programs need these imports."""

import contextlib
import os
import random
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING

from dkv.sim import _fence, _imported_names
from dkv.sim._calls import wrappers
from dkv.sim._ctrl_c import Deferred
from dkv.sim._guests import against_pickling
from dkv.sim._patches import Patches
from dkv.sim._substitutes import substitutes

if TYPE_CHECKING:
    from dkv.sim.world import World

WRAPPERS = Patches([*wrappers(), against_pickling()])
"""In effect while a world with clients exists."""

SUBSTITUTES = Patches(substitutes())
"""In effect while a thread is inside a world."""


def imported_names() -> contextlib.AbstractContextManager[None]:
    """For a program that has entered a world; see _imported_names.py."""
    return _imported_names.replaced(SUBSTITUTES.of_modules(time, random, os))


@contextlib.contextmanager
def entered(world: "World") -> Iterator[None]:
    """Makes the calling thread the host of the world."""
    guests = world._guests
    SUBSTITUTES.hold()
    try:
        with _fence.standing(), world._scheduler.hosting():
            try:
                yield
            finally:
                guests.move_out()
    finally:
        SUBSTITUTES.release()


@contextlib.contextmanager
def entered_briefly(world: "World") -> Iterator[None]:
    """The same for one call outside `with world:`."""
    with Deferred(), entered(world):
        yield

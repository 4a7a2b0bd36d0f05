"""Puts together what makes a thread run in a world. Only programs need these imports."""

import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING

from dkv.sim._calls import wrappers
from dkv.sim._guests import against_pickling, guards
from dkv.sim._patches import Patches
from dkv.sim._substitutes import substitutes

if TYPE_CHECKING:
    from dkv.sim.world import World

WRAPPERS = Patches([*wrappers(), against_pickling()])
"""In effect while a world with clients exists."""

SUBSTITUTES = Patches([*substitutes(), *guards()])
"""In effect while a thread is inside a world."""


@contextlib.contextmanager
def entered(world: "World") -> Iterator[None]:
    """Makes the calling thread the host of the world."""
    guests = world._guests
    SUBSTITUTES.hold()
    try:
        with world._scheduler.hosting():
            try:
                yield
            finally:
                guests.move_out()
    finally:
        SUBSTITUTES.release()

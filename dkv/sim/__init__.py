"""Simulated clusters: the real nodes in a simulated network, with simulated disks and clocks.

Everything follows from one seed: the same calls on a `World` give the same events, down to each
message. Time is virtual and passes only during calls; minutes of a real cluster take milliseconds
here. You decide when nodes are killed, lose power, pause or are partitioned, and when clocks are
wrong or disks are damaged.

>>> world = World(5, replication=3, seed=7)
>>> world.put("greeting", b"hello").replicas
('n4', 'n1', 'n3')
>>> owner = world.ring.owner("greeting")
>>> world.power_cut(owner)
>>> world.get("greeting")
b'hello'
>>> world.start(owner)
>>> world.run(seconds=10)
>>> [node for node, version in world.versions("greeting").items() if version]
['n1', 'n3', 'n4']

`python -m dkv.sim --seed N` runs a *campaign*: a random cluster with a random workload and random
faults, all from the seed N. It then checks that dkv kept all its promises.
"""

from dkv.settings import Durability
from dkv.sim.campaign import FAULTS, Campaign, Excuse, Violation, campaign
from dkv.sim.exploring import Run, explore
from dkv.sim.records import (
    Difference,
    Held,
    Kind,
    Latency,
    LogNormal,
    Operation,
    Outcome,
    Trace,
    TraceEntry,
)
from dkv.sim.replay import replay
from dkv.sim.world import World

__all__ = [
    "FAULTS",
    "Campaign",
    "Difference",
    "Durability",
    "Excuse",
    "Held",
    "Kind",
    "Latency",
    "LogNormal",
    "Operation",
    "Outcome",
    "Run",
    "Trace",
    "TraceEntry",
    "Violation",
    "World",
    "campaign",
    "explore",
    "replay",
]


def __dir__() -> list[str]:
    return __all__

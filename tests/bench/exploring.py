"""Measures `dkv.sim.explore`: python tests/bench/exploring.py [--seeds 10000]

Runs a program with 30 calls under random faults, and prints the CPU time and the resident memory
after each 1,000 seeds. Fails if 1,000 seeds need more than 20 s, or if the memory keeps growing.
"""

import argparse
import asyncio
import contextlib
import os
import sys
import time
from pathlib import Path

import dkv
import dkv.aio
from dkv.sim import World, explore

ROUND = 1000
CPU_MAX_S = 20
GROWTH_MAX_MB = 10
"""From the end of the first round to the end of the last."""


async def program(world: World) -> None:
    """Two tasks make 15 calls each."""

    async def work(name: str) -> None:
        async with dkv.aio.connect(write="quorum") as db:
            for i in range(5):
                with contextlib.suppress(dkv.Error):
                    await db.put(name, i)
                with contextlib.suppress(dkv.Error):
                    await db.increment("visits")
                with contextlib.suppress(dkv.Error):
                    await db.get(name)

    world.chaos()
    await asyncio.gather(work("a"), work("b"))
    world.calm()


def resident_mb() -> float:
    """The memory of this process."""
    return int(Path("/proc/self/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE") / 1e6


def main() -> None:
    """Makes one exploration, so that memory which it keeps until its end counts too."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=10 * ROUND)
    rounds = max(1, parser.parse_args().seeds // ROUND)
    rows: list[tuple[float, float]] = []

    def seeds():
        for first in range(0, rounds * ROUND, ROUND):
            began = time.process_time()
            yield from range(first, first + ROUND)
            rows.append((time.process_time() - began, resident_mb()))
            print(f"{first + ROUND:7,} seeds  {rows[-1][0]:5.1f} s of CPU  {rows[-1][1]:6.1f} MB")

    if failed := explore(program, seeds(), progress=False):
        raise failed[0].error
    if max(seconds for seconds, _ in rows) > CPU_MAX_S:
        sys.exit(f"1,000 seeds have needed more than {CPU_MAX_S} s")
    if rows[-1][1] > rows[0][1] + GROWTH_MAX_MB:
        sys.exit(f"the memory has grown by more than {GROWTH_MAX_MB} MB")


if __name__ == "__main__":
    main()

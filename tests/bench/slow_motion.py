"""Controls the clock of processes that have preloaded slow_motion.c, and reads their counters."""

import contextlib
import mmap
import time
from collections import Counter
from pathlib import Path

from peers import TREE_LOADS

from dkv import bench

ERAS_MAX = 1024
NOTICE_S = 0.05  # from the announcement of an era to its beginning
WALL_GAP, HAS_REAL_SYNCS, WEIGHT, LATEST, ERAS = range(5)  # the fields of the file "clock"


def shared_numbers(path: Path) -> memoryview:
    """The 64-bit numbers in a file that other processes have mapped too."""
    with path.open("r+b") as file:
        return memoryview(mmap.mmap(file.fileno(), 0)).cast("q")


class SlowMotion:
    """One clock for all processes with its `environment`. With `is_real`, it only counts."""

    def __init__(self, directory: Path, is_real: bool) -> None:
        self.directory = directory
        self.is_real = is_real
        self.environment = {
            "LD_PRELOAD": str(TREE_LOADS / "slow_motion.so"),
            "SLOW_MOTION": str(directory),
            "DKV_TEST_IO_THREADS": "0",  # unless they are configured, on large machines too
        }
        (directory / "clock").write_bytes(bytes(8 * (ERAS + 3 * ERAS_MAX)))
        self._clock = shared_numbers(directory / "clock")
        self._clock[WALL_GAP] = time.time_ns() - time.monotonic_ns()
        self._clock[HAS_REAL_SYNCS] = is_real
        self._clock[WEIGHT] = 1
        self._announce(0, (0, 0, 1))

    def slow_down(self, factor: int) -> None:
        """From now on, a second of this clock lasts `factor` real ones."""
        if self.is_real:
            return
        begins_ns = time.monotonic_ns() + int(NOTICE_S * 1e9)
        self._announce(self._clock[LATEST] + 1, (begins_ns, self._slow_ns(begins_ns), factor))
        time.sleep(NOTICE_S)

    def weaken(self, weight: int) -> None:
        """From now on, a server has only one core divided by `weight`."""
        self._announce(self._clock[LATEST] + 1, self._era)  # earlier CPU time does not count
        self._clock[WEIGHT] = weight

    def seconds(self) -> float:
        """The time by this clock."""
        return self._slow_ns(time.monotonic_ns()) / 1e9

    def cpu_seconds(self, pid: int) -> float:
        """The CPU time of a server, including that of simulated syncs."""
        return bench.cpu_seconds([pid]) + self._used(pid)[0] / 1e9

    def counts(self, pids: list[int]) -> Counter[str]:
        """Sums for these servers. `late` is the real time that they have waited for a core."""
        sums: Counter[str] = Counter()
        for pid in pids:
            _, syncs, packets, pauses = self._used(pid)
            sums.update(syncs=syncs, packets=packets, wakes=-pauses)
            for thread in Path(f"/proc/{pid}/task").iterdir():
                with contextlib.suppress(OSError):  # the thread has ended
                    status = (thread / "status").read_text()
                    sums["wakes"] += int(status.split("\nvoluntary_ctxt_switches:")[1].split()[0])
                    sums["late"] += int((thread / "schedstat").read_text().split()[1]) / 1e9
        return sums

    def _used(self, pid: int) -> memoryview:
        return memoryview((self.directory / f"used.{pid}").read_bytes()).cast("q")

    def _slow_ns(self, real_ns: int) -> int:
        began_ns, slow_ns, factor = self._era
        return slow_ns + (real_ns - began_ns) // factor

    def _announce(self, number: int, era: tuple[int, int, int]) -> None:
        self._era = era
        for i, field in enumerate(era):
            self._clock[ERAS + 3 * number + i] = field
        self._clock[LATEST] = number

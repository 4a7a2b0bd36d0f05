"""`make bench-overload`: an overloaded cluster must keep working, and recover with the load.

    python tests/bench/overload.py --nodes 5 --only INCR --verbose

Each node gets a twentieth of a core, so that clients on the same machine can overload twelve nodes.
This uses the CPU limit and simulated syncs of scale.py, but real clocks. The capacities therefore
say nothing about real nodes. DKV_NODE names another node program. Each row starts a new cluster:

1. A fixed number of operations in flight measures the capacity for 3 s, after 4 s to settle.
2. Operations arrive at three times that rate for 9 s, whether or not earlier ones have finished.
   The last 5 s count. More than 100 % can succeed, since there are more operations to batch.
3. The rate drops to half the capacity, until all is normal.
4. At that rate, all nodes stall for 3 s (SIGSTOP).

An attempt fails if it gets an error, takes 2 s, or finds its pool exhausted. It is retried twice,
after half a second each. "Normal" means that for 2.5 s, in every half second, under 1 % of the
attempts fail or take more than a second. The rows, with their operations in flight:

  put        one of dkv's clients per node: 256 each for the capacity, and at most 16,384
  SET, INCR  pooled connections that reconnect after a timeout: 128 per node, and at most 500
  BullMQ     real producers for one queue, on all nodes: 64, and at most 500; needs Node.js

If the clients cannot offer enough load, as for put on twelve nodes and two cores, use --weaker 30.

The targets: 70 % of the capacity succeeds in step 2, and all is normal within 5 s in steps 3 and 4.
The exit status is 1 if a figure misses its target by more than 15 %. INCR on twelve nodes is known
to miss it after the stall.
"""

import argparse
import contextlib
import math
import os
import resource
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

from peers import TREE_LOADS
from scale_report import TOLERANCE
from scale_stores import DkvCluster
from slow_motion import SlowMotion, shared_numbers

sys.path.append(str(Path(__file__).resolve().parents[1]))
import task_queues

OVERLOAD = 3  # times the capacity
SHARE_MIN = 0.7  # of the capacity, which must succeed then
RECOVERY_MAX_S = 5
TIMEOUT_S = 2
STALL_S = 3
SETTLE_S = 4  # after the nodes have suddenly become weak
SAMPLE_S = 0.5
WARM_TURNS = 8  # operations per client at full speed, while links and connections open
PATIENCE_S = 15  # for a recovery, or the warm-up
PER_SECOND, IN_FLIGHT, COUNTS = range(3)  # the fields of the board, see overload_load.c


class Row(NamedTuple):
    """The numbers are for each node, or for BullMQ's one queue."""

    command: str
    saturating: int  # operations in flight that measure the capacity
    slots: int  # the most that the clients can have in flight


ROWS = {
    "put": Row("put", 256, 16384),
    "SET": Row("SET", 128, 500),
    "INCR": Row("INCR", 128, 500),
    "BullMQ": Row("add", 64, 500),
}


class Rates(NamedTuple):
    """Tries per second."""

    arrived: float
    succeeded: float
    slow: float
    failed: float
    unsent: float

    def are_normal(self) -> bool:
        return self.failed + self.unsent + self.slow < self.succeeded / 100


@dataclass(frozen=True)
class Result:
    row: str
    nodes: int
    capacity: float
    offered: float  # times the capacity, like the next one
    share: float
    after_overload_s: float
    after_stall_s: float

    HEAD = (
        "| | Nodes | Capacity per second | Offered | Succeeded "
        "| Recovery at half, s | After a stall, s | Targets |\n|---|---|---|---|---|---|---|---|"
    )

    def is_met(self) -> bool:
        slowest_s = max(self.after_overload_s, self.after_stall_s)
        if self.offered * TOLERANCE < OVERLOAD:  # the clients lacked CPU time
            return False
        return self.share * TOLERANCE >= SHARE_MIN and slowest_s <= RECOVERY_MAX_S * TOLERANCE

    def __str__(self) -> str:
        times = (self.after_overload_s, self.after_stall_s)
        cells = [self.row, str(self.nodes), f"{self.capacity:,.0f}"]
        cells += [f"{each * 100:.0f} %" for each in (self.offered, self.share)]
        cells += [f"{each:.1f}" if each < math.inf else f"over {PATIENCE_S}" for each in times]
        return f"| {' | '.join(cells)} | {'met' if self.is_met() else 'MISSED'} |"


@dataclass
class Clients:
    """Steers a running overload_load."""

    process: subprocess.Popen
    board: memoryview
    is_verbose: bool

    def offer(self, per_second: float = 0, in_flight: int = 0) -> None:
        self.board[PER_SECOND], self.board[IN_FLIGHT] = round(per_second), in_flight

    def watch(self, seconds: float) -> Rates:
        began, before = time.monotonic(), self.board[COUNTS:].tolist()
        time.sleep(seconds)
        if self.process.poll() is not None:
            raise RuntimeError("the clients have ended too early")
        took, after = time.monotonic() - began, self.board[COUNTS:].tolist()
        rates = Rates(*((new - old) / took for old, new in zip(before, after, strict=True)))
        if self.is_verbose:
            counts = (f"{name} {rate:.0f}" for name, rate in rates._asdict().items())
            print(f"{took:.1f} s at {self.board[PER_SECOND]}/s:", *counts, flush=True)
        return rates

    def warm_up(self, operations: float) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while operations > 0 and time.monotonic() < deadline:
            operations -= self.watch(SAMPLE_S).succeeded * SAMPLE_S

    def recovery_s(self) -> float:
        """The time until all is normal, and stays so for longer than a try can hang."""
        began, troubled_s = time.monotonic(), 0.0
        while time.monotonic() - began < troubled_s + TIMEOUT_S + SAMPLE_S:
            if not self.watch(SAMPLE_S).are_normal():
                troubled_s = time.monotonic() - began
            if troubled_s > PATIENCE_S:
                return math.inf
        return troubled_s


@contextlib.contextmanager
def running(*command: object, **options: Any) -> Iterator[subprocess.Popen]:
    options |= {"text": True, "start_new_session": True}
    with subprocess.Popen(list(map(str, command)), **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def producers(each: int, addresses: list[str]) -> Iterator[list[str]]:
    """Starts BullMQ. Gives the addresses at which it takes jobs for these nodes."""
    if not task_queues.prepare("BullMQ"):
        sys.exit("BullMQ needs Node.js and npm: install them, or choose other rows with --only")
    program = Path(__file__).with_name("overload_bullmq.js")
    command = ["node", program, TIMEOUT_S * 1000, each, *addresses]
    environment = os.environ | {"NODE_PATH": task_queues.NODE_JS / "node_modules"}
    with running(*command, env=environment, stdout=subprocess.PIPE) as process:
        yield process.stdout.readline().split()


def stall(pids: list[int]) -> None:
    try:
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)
        time.sleep(STALL_S)
    finally:
        for pid in pids:
            os.kill(pid, signal.SIGCONT)


def run_phases(clients: Clients, pids: list[int]) -> tuple[float, ...]:
    """The figures of a `Result`. The clients already saturate the nodes."""
    clients.watch(SETTLE_S)
    capacity = clients.watch(3).succeeded
    if not capacity:
        raise RuntimeError("the cluster serves no requests")
    clients.offer(OVERLOAD * capacity)
    clients.watch(2 * TIMEOUT_S)  # until the queues are full, and the retries have begun
    peak = clients.watch(5)
    clients.offer(capacity / 2)
    after_overload_s = clients.recovery_s()
    stall(pids)
    return (
        capacity,
        peak.arrived / capacity,
        peak.succeeded / capacity,
        after_overload_s,
        clients.recovery_s(),
    )


def measure(name: str, n: int, options: argparse.Namespace) -> Result:
    row = ROWS[name]
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
        motion = SlowMotion(directory, is_real=False)
        store = DkvCluster("dkv", directory / "dkv", n, entries=n, teams=options.teams)
        with mock.patch.dict(os.environ, motion.environment):
            stack.enter_context(store)
        addresses, saturating, slots = store.addresses, row.saturating * n, row.slots
        if name == "BullMQ":
            saturating, slots = row.saturating, slots // n
            addresses = stack.enter_context(producers(slots, addresses))
        board = directory / "board"
        board.write_bytes(bytes(8 * (COUNTS + len(Rates._fields))))
        command = [TREE_LOADS / "overload_load", board, TIMEOUT_S * 1000, slots, row.command]
        errors = None if options.verbose else subprocess.DEVNULL
        process = stack.enter_context(running(*command, *addresses, stdout=errors))
        clients = Clients(process, shared_numbers(board), options.verbose)
        clients.offer(in_flight=saturating)
        clients.warm_up(WARM_TURNS * saturating)
        motion.weaken(options.weaker)
        stack.callback(motion.weaken, 1)
        return Result(name, n, *run_phases(clients, store.pids()))


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--nodes", type=int, nargs="+", default=(3, 5, 12), help="the sizes of the clusters")
    add("--only", nargs="+", choices=ROWS, default=list(ROWS), help="the rows")
    add("--weaker", type=int, default=20, help="a node gets one core divided by this")
    add("--no-teams", dest="teams", action="store_false", help="place keys without teams")
    add("--verbose", action="store_true", help="print each sample, and every hundredth error")
    return parser.parse_args(arguments)


def main(arguments: list[str]) -> int:
    options, results = parse(arguments), []
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    print(Result.HEAD, flush=True)
    for name in options.only:
        for n in options.nodes:
            results.append(measure(name, n, options))
            print(results[-1], flush=True)
    return int(not all(result.is_met() for result in results))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))

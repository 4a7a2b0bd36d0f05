"""Measures a cluster: operations per second, latencies, and CPU time per operation.

    with dkv.Cluster(3) as cluster:
        print(bench.run(cluster, bench.Workload(read_share=0.5), write="quorum"))

The load is generated in C. Each process has one client. It runs either one loop that keeps
`outstanding` operations in flight, or several threads that share the client; each thread waits for
one operation at a time, like the threads of a server. First all keys are written ("bench:00000000"
and so on; they stay in the cluster), then the load warms up, then it is measured. Every reply is
checked.

The result has a timeline, in which the faults of a `Cluster` are marked. `observe` makes such a
timeline for your own functions.
"""

import contextlib
import math
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field, replace
from typing import Any, Literal

from dkv import _former, _redirect
from dkv._bench import generators
from dkv._bench.cpu_time import cpu_seconds, local_pids
from dkv._bench.timeline import Fault, Latencies, Record, Slice, Timeline, faults_of
from dkv._client import addresses as _addresses
from dkv._client.calls import level_or
from dkv.client import Level, connect
from dkv.cluster import Cluster
from dkv.errors import Error, InvalidArgumentError

__all__ = [
    "Distribution",
    "Fault",
    "Latencies",
    "Progress",
    "Result",
    "Slice",
    "Timeline",
    "Workload",
    "cpu_seconds",
    "default_keys",
    "local_pids",
    "observe",
    "run",
]

Distribution = Literal["uniform", "zipfian"]
Progress = Callable[[str, float, int], None]
"""Called several times a second with the current phase, the fraction of it that is done, and the
number of completed operations: first of those that write the keys, then of the load."""

YCSB: dict[str, tuple[float, Distribution]] = {
    "ycsb-a": (0.5, "zipfian"),
    "ycsb-b": (0.95, "zipfian"),
    "ycsb-c": (1.0, "zipfian"),
}
"""Share of reads and key distribution of YCSB's core workloads."""

WRONG = generators.WRONG
"""The name in `Result.errors` for reads that returned a wrong value."""

THREADS_MAX = 64
PROCESSES_MAX = 64
FILL_RETRIES = 3


def __dir__() -> list[str]:
    return __all__


@_former.workload
@dataclass(frozen=True)
class Workload:
    """The load to put on a cluster."""

    size: int = 1000
    """Bytes in each value."""
    outstanding: int = 64
    """Operations that each loop keeps in flight. Must be 1 with several threads."""
    threads: int = 1
    """Threads in each process. They share its client; each waits for one operation at a time."""
    processes: int = 1
    """Processes that generate the load, each with its own client."""
    read_share: float = 0.0
    """The fraction of operations that are gets. The others are puts."""
    keys: int = 10_000
    distribution: Distribution = "uniform"
    """How often each key is used: all equally often, or as in YCSB's "scrambled zipfian"."""
    if_absent: bool = False
    """Each put stores its key only if it does not exist. The keys are not written first; choose
    many, so that hardly any put meets an existing one."""
    timeout: float = 5.0
    """The timeout of each operation in seconds."""
    missing: bool = False
    """Gets ask for keys that do not exist, and "not found" is the correct answer."""
    transfer: bool = False
    """Instead of a put, an operation reads two keys and changes both in a transaction. It begins
    again if another one has changed them meanwhile."""


def default_keys(size: int) -> int:
    """The default number of keys: 10,000, or fewer if their values would exceed 256 MB."""
    return max(1, min(10_000, 256_000_000 // max(1, size)))


_former.bench(globals())


@dataclass(frozen=True)
class Result:
    """The result of a measurement. Notebooks show its numbers and its timeline as a picture."""

    workload: Workload
    seconds: float
    reads: Latencies
    """Latencies of successful gets."""
    writes: Latencies
    """Latencies of successful puts."""
    errors: dict[str, int]
    """The number of failed operations for each error code."""
    client_cpu_s: float
    """CPU time of the processes that generated the load."""
    nodes_cpu_s: float | None
    """CPU time of all nodes; None if they are not all on this machine, or if one has ended."""
    timeline: Timeline = field(
        default_factory=lambda: Timeline(Record(), (), (), 0, 0), compare=False
    )
    """The same operations over time, as "gets" and "puts"."""

    @property
    def operations(self) -> int:
        """The number of successful operations."""
        return self.reads.count + self.writes.count

    @property
    def per_second(self) -> float:
        """Successful operations per second."""
        return self.operations / self.seconds

    def per_operation_us(self, cpu_s: float | None) -> float | None:
        """Divides a CPU time by the number of operations. In microseconds."""
        return None if cpu_s is None or not self.operations else cpu_s / self.operations * 1e6

    @property
    def cpu_us(self) -> float | None:
        """CPU time per operation in microseconds, client and nodes together."""
        both = None if self.nodes_cpu_s is None else self.client_cpu_s + self.nodes_cpu_s
        return self.per_operation_us(both)

    def to_dict(self) -> dict[str, Any]:
        """All results, for JSON."""
        return {
            "workload": asdict(self.workload),
            "seconds": self.seconds,
            "operations": self.operations,
            "operations_per_s": self.per_second,
            "reads": self.reads.to_dict(),
            "writes": self.writes.to_dict(),
            "errors": self.errors,
            "cpu_us_per_operation": {
                "client": self.per_operation_us(self.client_cpu_s),
                "nodes": self.per_operation_us(self.nodes_cpu_s),
                "total": self.cpu_us,
            },
        }

    def _title(self) -> str:
        failed = sum(self.errors.values())
        cpu = "" if self.cpu_us is None else f", {self.cpu_us:,.1f} µs of CPU time for each"
        speed = f"{self.per_second:,.0f} operations per second for {self.seconds:.1f} s"
        return f"{speed}{cpu}; {failed:,} failed"

    def __repr__(self) -> str:
        return self.timeline._text(self._title())

    def _repr_svg_(self) -> str:
        return self.timeline._repr_svg_(self._title())

    def _repr_png_(self) -> tuple[bytes, dict[str, int]] | None:
        return self.timeline._repr_png_(self._title())


def run(
    addresses: Cluster | str | Iterable[str],
    workload: Workload | None = None,
    *,
    seconds: float = 5.0,
    warmup: float = 1.0,
    fill: bool = True,
    progress: Progress | None = None,
    write: Level | None = None,
    read: Level | None = None,
    during: Callable[[], object] | None = None,
) -> Result:
    """Puts `workload` on a running cluster and measures for `seconds`, after `warmup` seconds.

    `addresses` is a `Cluster`, or the addresses of some nodes. With addresses, the environment
    variable DKV_TLS names the directory of the files for TLS.

    `write` and `read` are the levels of puts and gets. Default: "all" and "one". With `fill=False`
    the keys are not written first. Use it if an earlier run has written them.

    `during` is called when the measurement begins, for example to cause faults. The measurement
    lasts at least until it returns; `progress` is not called meanwhile. The timeline marks what any
    thread does to a `Cluster`.

    Raises `InvalidArgumentError` for a workload outside the limits, and the errors of `dkv.connect`
    and `Client.put` while the keys are written; for a `Cluster`, a majority is enough for that.
    Errors of the load itself are counted. After one, its slot waits up to 0.1 s.
    """
    if _redirect.is_in_world():  # the load has connections of its own
        raise RuntimeError("a simulated world cannot run a benchmark, which needs real sockets")
    workload = workload or Workload()
    _check(workload, seconds, warmup)
    cluster = addresses if isinstance(addresses, Cluster) else None
    job, nodes = _prepare(addresses, workload, write, read)
    report = progress or (lambda phase, share, done: None)
    with generators.generating(job) as generator:
        if fill and not workload.if_absent:
            _fill(job, report, retries=0 if cluster is None else FILL_RETRIES)
        pids = local_pids(nodes)
        began = time.monotonic() + warmup
        generator.begin(began, math.inf if during else began + seconds)
        generator.watch(began, lambda share, done: report("warming up", share, done))
        before = cpu_seconds(pids)
        if during:
            during()
        generator.watch(began + seconds, lambda share, done: report("measuring", share, done))
        after = cpu_seconds(pids)
        if during:
            generator.stop()
        tally = generator.end()
    counted = {name for name, _ in tally.record.counts}
    shares = {generators.GETS: workload.read_share, generators.PUTS: 1 - workload.read_share}
    names = [name for name, share in shares.items() if share or name in counted]
    subject = _subject(workload, write, read)
    timeline = _timeline(tally.record, names, cluster, began, tally.seconds, subject)
    latencies, none = timeline.latencies, Latencies(Counter())
    return Result(
        workload,
        tally.seconds,
        latencies.get(generators.GETS, none),
        latencies.get(generators.PUTS, none),
        dict(sum(map(Counter, timeline.errors.values()), Counter[str]())),
        tally.cpu_s,
        None if before is None or after is None else after - before,
        timeline,
    )


def observe(
    cluster: Cluster,
    functions: Mapping[str, Callable[[], object]],
    *,
    seconds: float = 5.0,
    pause: float = 0.01,
    during: Callable[[], object] | None = None,
) -> Timeline:
    """Calls each of your `functions` again and again, in its own thread, and times the calls.

    `pause` is the time between two calls of a function. A `dkv.Error` counts as a failure. Any
    other exception ends the calls, and is raised when `during` has returned. `seconds` and `during`
    are those of `run`. Calls that have begun by the end are awaited, and count.

        timeline = bench.observe(cluster, {"login": lambda: client.get("user:1")}, during=story)
    """
    if not isinstance(cluster, Cluster):
        raise TypeError(f"observe needs a dkv.Cluster, not {type(cluster).__name__}")
    if not (functions and 0 < seconds < math.inf and 0 <= pause < math.inf):
        raise InvalidArgumentError(
            "observe needs a function, seconds above 0, and a pause of 0 or more"
        )
    record, stop, began = Record(), threading.Event(), time.monotonic()

    def repeat(name: str) -> None:
        try:
            while not stop.is_set():
                durations, errors = _timed(functions[name])
                at = time.monotonic() - began
                record.add(name, at, {} if errors else durations, errors)
                record.add_waits(name, at, durations)
                stop.wait(pause)
        finally:
            stop.set()

    with ThreadPoolExecutor(len(functions)) as executor:
        try:
            threads = [executor.submit(repeat, name) for name in functions]
            if during:
                during()
            stop.wait(began + seconds - time.monotonic())
        finally:
            stop.set()
    for thread in threads:
        thread.result()
    return _timeline(record, list(functions), cluster, began, time.monotonic() - began)


def _timed(function: Callable[[], object]) -> tuple[dict[int, int], dict[str, int]]:
    """Calls it. Returns its nanoseconds and any error code, each with the count 1."""
    began, errors = time.perf_counter_ns(), {}
    try:
        function()
    except Error as error:
        errors = {getattr(error, "code", "INTERNAL"): 1}
    took = time.perf_counter_ns() - began
    return {round(took, 3 - len(str(took))): 1}, errors


def _subject(workload: Workload, write: Level | None, read: Level | None) -> str:
    """For titles, such as "Puts at level all, gets at level one"."""
    kinds = []
    write = write or ("quorum" if workload.if_absent else "all")
    if workload.read_share < 1:
        kinds.append("transactions" if workload.transfer else f"puts at level {write}")
    if workload.read_share > 0:
        kinds.append(f"gets at level {read or 'one'}")
    return ", ".join(kinds).capitalize()


def _timeline(
    record: Record,
    names: Sequence[str],
    cluster: Cluster | None,
    began: float,
    seconds: float,
    subject: str = "",
) -> Timeline:
    marks = [] if cluster is None else cluster._all_marks()
    return Timeline(record, names, faults_of(marks, began, seconds), 0, seconds, subject)


def _prepare(
    addresses: Cluster | str | Iterable[str],
    workload: Workload,
    write: Level | None,
    read: Level | None,
) -> tuple[generators.Job, list[str]]:
    """Checks that the cluster answers. Also returns the addresses of all its nodes."""
    options: dict[str, Any] = {}
    if isinstance(addresses, Cluster):
        addresses, options = addresses._connection()
    seeds = addresses if isinstance(addresses, str) else ",".join(addresses)
    named = _addresses.options_of(seeds, write=write, read=read)
    levels = level_or(named.get("write"), 0), level_or(named.get("read"), 0)
    with connect(seeds, timeout=workload.timeout, **options) as client:
        nodes = [member.address for member in client.ring.members]
    target = _addresses.target(seeds, *map(options.get, ("tls", "user", "password")))
    return generators.Job(target, workload, *levels), nodes


def _fill(job: generators.Job, report: Progress, *, retries: int) -> None:
    """Tries again with a majority. Even that fails until the nodes have noticed a new fault."""
    for _ in range(retries):
        with contextlib.suppress(Error):
            return job.fill(report)
        job = replace(job, write=level_or("quorum", 0))
    return job.fill(report)


def _check(workload: Workload, seconds: float, warmup: float) -> None:
    if not 1 <= workload.threads <= THREADS_MAX:
        raise InvalidArgumentError(f"threads must be 1 to {THREADS_MAX}, not {workload.threads}")
    if workload.threads > 1 and workload.outstanding != 1:
        raise InvalidArgumentError(
            "with several threads, outstanding must be 1, because each thread waits for one "
            "operation at a time; use processes to run several loops"
        )
    if not 1 <= workload.processes <= PROCESSES_MAX:
        raise InvalidArgumentError(
            f"processes must be 1 to {PROCESSES_MAX}, not {workload.processes}"
        )
    if not (seconds > 0 and warmup >= 0):  # also NaN
        raise InvalidArgumentError("seconds must be more than 0, and warmup 0 or more")

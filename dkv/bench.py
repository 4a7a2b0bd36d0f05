"""Measures a cluster: operations per second, latencies, and CPU time per operation.

    with dkv.Cluster(3) as cluster:
        print(bench.run(cluster.addresses.values(), bench.Workload(read_share=0.5)).per_second)

The load is generated in C. Each process has one client. It runs either one loop that keeps
`outstanding` operations in flight, or several threads that share the client; each thread waits for
one operation at a time, like the threads of a server. First all keys are written ("bench:00000000"
and so on; they stay in the cluster), then the load warms up, then it is measured. Every reply is
checked.
"""

import contextlib
import multiprocessing
import resource
import signal
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import asdict, dataclass, field
from multiprocessing.connection import Connection
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Any, Literal

from dkv import _addresses, _former, _net
from dkv.client import connect
from dkv.errors import Error, InvalidArgumentError

__all__ = [
    "Distribution",
    "Latencies",
    "Progress",
    "Result",
    "Workload",
    "cpu_seconds",
    "default_keys",
    "local_pids",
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

WRONG = "WRONG_VALUE"
"""The name in `Result.errors` for reads that returned a wrong value."""

SLICE_MS = 100
FILL_OUTSTANDING = 256
FILL_BYTES = 16 << 20
THREADS_MAX = 64
PROCESSES_MAX = 64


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


class Latencies:
    """Latencies of operations, exact to about 1 %."""

    def __init__(self, counts: Counter[int]) -> None:
        self._counts = counts
        self.count = counts.total()

    def quantile_us(self, share: float) -> float | None:
        """The latency in microseconds that this share of the operations did not exceed."""
        left = share * self.count
        for nanoseconds in sorted(self._counts):
            left -= self._counts[nanoseconds]
            if left <= 0:
                return nanoseconds / 1000
        return None

    def to_dict(self) -> dict[str, Any]:
        """Number of operations, median, high percentiles and maximum, for JSON."""
        shares = {"p50_us": 0.5, "p99_us": 0.99, "p999_us": 0.999, "max_us": 1.0}
        return {"count": self.count} | {
            name: self.quantile_us(share) if self.count else None for name, share in shares.items()
        }


@dataclass(frozen=True)
class Result:
    """The result of a measurement."""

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
    """CPU time of all nodes; None if they are not all on this machine."""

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


def run(
    addresses: str | Iterable[str],
    workload: Workload,
    *,
    seconds: float = 5.0,
    warmup: float = 1.0,
    fill: bool = True,
    progress: Progress | None = None,
) -> Result:
    """Puts `workload` on a running cluster and measures for `seconds`, after `warmup` seconds.

    With `fill=False` the keys are not written first. Use it if an earlier run has written them.

    For a cluster with TLS, the environment variable DKV_TLS names the directory of the files.

    Raises `InvalidArgumentError` for a workload outside the limits, and the errors of `dkv.connect`
    and `Client.put` while the keys are written. Errors of the load itself are counted.
    """
    seeds = addresses if isinstance(addresses, str) else ",".join(addresses)
    _check(workload, seconds, warmup)
    report = progress or (lambda phase, share, done: None)
    with connect(seeds, timeout=workload.timeout) as client:
        nodes = [member.address for member in client.ring.members]
    with _generating(seeds, workload) as generator:
        if fill and not workload.if_absent:
            _fill(seeds, workload, report)
        pids = local_pids(nodes)
        began = time.monotonic() + warmup
        generator.begin(began, began + seconds)
        generator.watch(began, lambda share, done: report("warming up", share, done))
        before = cpu_seconds(pids)
        generator.watch(began + seconds, lambda share, done: report("measuring", share, done))
        after = cpu_seconds(pids)
        tally = generator.end()
    nodes_cpu_s = None if before is None or after is None else after - before
    return Result(
        workload,
        tally.seconds,
        Latencies(tally.reads),
        Latencies(tally.writes),
        dict(tally.errors),
        tally.cpu_s,
        nodes_cpu_s,
    )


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


def _open(seeds: str, workload: Workload) -> _net.Client:
    joined, files, login, database = _addresses.target(seeds)
    return _net.Client(joined, int(workload.timeout * 1000), 0, files, login, database)


def _load(client: _net.Client, workload: Workload, outstanding: int, seed: int) -> _net.Load:
    return _net.Load(
        client,
        workload.keys,
        workload.size,
        outstanding,
        workload.threads > 1 and outstanding == 1,
        workload.read_share,
        workload.distribution == "zipfian",
        workload.if_absent,
        workload.missing,
        workload.transfer,
        seed,
    )


def _fill(seeds: str, workload: Workload, report: Progress) -> None:
    """Writes every key once."""
    outstanding = max(1, min(FILL_OUTSTANDING, FILL_BYTES // max(1, workload.size)))
    load = _load(_open(seeds, workload), workload, outstanding, 0)
    while not load.fill(SLICE_MS):
        done = load.done()
        report("writing the keys", min(1.0, done / workload.keys), done)


# ---- load generators -------------------------------------------------------------------------


@dataclass
class _Tally:
    """The counts of one thread, of one process, or of all processes."""

    seconds: float = 0.0
    cpu_s: float = 0.0
    reads: Counter[int] = field(default_factory=Counter)
    writes: Counter[int] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)

    def add(self, other: "_Tally") -> None:
        """Adds the counts of a thread or process that ran at the same time."""
        self.seconds = max(self.seconds, other.seconds)
        self.cpu_s += other.cpu_s
        self.reads += other.reads
        self.writes += other.writes
        self.errors += other.errors


class _Worker:
    """The load threads of one process."""

    def __init__(self, seeds: str, workload: Workload, number: int) -> None:
        client = _open(seeds, workload)
        first = number * workload.threads
        self._loads = [
            _load(client, workload, workload.outstanding, first + i + 1)
            for i in range(workload.threads)
        ]
        self._warm = [0] * workload.threads
        self._done = [0] * workload.threads
        self._stop = threading.Event()

    def stop(self) -> None:
        """Tells all threads to end soon."""
        self._stop.set()

    def measure(self, began: float, until: float, report: Callable[[int], None]) -> _Tally:
        """Runs the load until the time `until`. Counts operations from the time `began` on."""
        total = _Tally()
        with ThreadPoolExecutor(len(self._loads)) as executor, contextlib.ExitStack() as stack:
            stack.callback(self.stop)
            threads = [
                executor.submit(self._drive, i, began, until) for i in range(len(self._loads))
            ]
            self._watch(began, report)
            cpu_before = _own_cpu_seconds()
            self._watch(until, report)
            total.cpu_s = _own_cpu_seconds() - cpu_before
            wait(threads)
            for thread in threads:
                total.add(thread.result())
        return total

    def _watch(self, until: float, report: Callable[[int], None]) -> None:
        while (left := until - time.monotonic()) > 0:
            report(sum(self._done))
            if self._stop.wait(min(left, SLICE_MS / 1000)):
                return

    def _drive(self, number: int, began: float, until: float) -> _Tally:
        load = self._loads[number]
        self._run(number, began)
        self._warm[number] = load.done()
        load.reset()
        started = time.monotonic()
        self._run(number, until)
        _, wrong, errors, reads, writes = load.result()
        tally = _Tally(time.monotonic() - started, 0.0, Counter(reads), Counter(writes))
        tally.errors = Counter(errors)
        if wrong:
            tally.errors[WRONG] = wrong
        while not load.drain(SLICE_MS):
            pass
        return tally

    def _run(self, number: int, until: float) -> None:
        load = self._loads[number]
        while (left := until - time.monotonic()) > 0 and not self._stop.is_set():
            load.run(min(SLICE_MS, max(1, int(left * 1000))))
            self._done[number] = self._warm[number] + load.done()


class _Generator:
    """Generates the load, in this process or in several others."""

    def begin(self, began: float, until: float) -> None:
        """Starts the load. Operations are counted between these two times."""
        raise NotImplementedError

    def done(self) -> int:
        """The number of completed operations so far, as last reported."""
        raise NotImplementedError

    def end(self) -> _Tally:
        """Waits until the load has ended and returns its counts."""
        raise NotImplementedError

    def close(self) -> None:
        """Stops the load if it is still running."""
        raise NotImplementedError

    def watch(self, until: float, report: Callable[[float, int], None]) -> None:
        """Waits until the time `until` and reports the progress."""
        started = time.monotonic()
        while (left := until - time.monotonic()) > 0:
            report(1 - left / (until - started), self.done())
            time.sleep(min(left, SLICE_MS / 1000))


class _InProcess(_Generator):
    def __init__(self, seeds: str, workload: Workload) -> None:
        self._worker = _Worker(seeds, workload, 0)
        self._executor = ThreadPoolExecutor(1)
        self._count = 0

    def begin(self, began: float, until: float) -> None:
        self._measured = self._executor.submit(self._worker.measure, began, until, self._note)

    def _note(self, count: int) -> None:
        self._count = count

    def done(self) -> int:
        return self._count

    def end(self) -> _Tally:
        return self._measured.result()

    def close(self) -> None:
        self._worker.stop()
        self._executor.shutdown(cancel_futures=True)


class _MultiProcess(_Generator):
    def __init__(self, seeds: str, workload: Workload) -> None:
        context = multiprocessing.get_context("spawn")
        self._members: list[tuple[BaseProcess, Connection]] = []
        self._counts = [0] * workload.processes
        try:
            for number in range(workload.processes):
                ours, theirs = context.Pipe()
                arguments = (theirs, seeds, workload, number)
                process = context.Process(target=_run_worker, args=arguments, daemon=True)
                process.start()
                theirs.close()
                self._members.append((process, ours))
            for _, connection in self._members:
                _receive(connection)
        except BaseException:
            self.close()
            raise

    def begin(self, began: float, until: float) -> None:
        for _, connection in self._members:
            connection.send((began, until))

    def done(self) -> int:
        for i, (_, connection) in enumerate(self._members):
            while connection.poll():
                self._counts[i] = _receive(connection)
        return sum(self._counts)

    def end(self) -> _Tally:
        total = _Tally()
        for process, connection in self._members:
            while not isinstance(answer := _receive(connection), _Tally):
                pass
            total.add(answer)
            process.join()
        return total

    def close(self) -> None:
        for process, connection in self._members:
            process.kill()
            process.join()
            connection.close()


def _receive(connection: Connection) -> Any:
    try:
        answer = connection.recv()
    except EOFError:
        raise Error("a load process ended unexpectedly") from None
    if isinstance(answer, Exception):
        raise answer
    return answer


def _run_worker(connection: Connection, seeds: str, workload: Workload, number: int) -> None:
    """The main function of a load process.

    It sends 0 when it is ready and receives the times of the measurement. Then it sends counts of
    completed operations and finally its `_Tally`. If an error occurs, it sends the error instead.
    """
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the first process ends this one
    with contextlib.suppress(EOFError, ConnectionError):  # the first process has ended
        try:
            worker = _Worker(seeds, workload, number)
            connection.send(0)
            began, until = connection.recv()
            connection.send(worker.measure(began, until, connection.send))
        except Error as error:
            connection.send(Error(str(error)))


@contextlib.contextmanager
def _generating(seeds: str, workload: Workload) -> Iterator[_Generator]:
    generator = (
        _InProcess(seeds, workload) if workload.processes == 1 else _MultiProcess(seeds, workload)
    )
    try:
        yield generator
    finally:
        generator.close()


# ---- CPU time --------------------------------------------------------------------------------


def _own_cpu_seconds() -> float:
    used = resource.getrusage(resource.RUSAGE_SELF)
    return used.ru_utime + used.ru_stime


def cpu_seconds(pids: Sequence[int] | None) -> float | None:
    """The CPU time that these processes have used; None if one has ended or `pids` is None."""
    if pids is None:
        return None
    try:
        # Linux's clock_getcpuclockid, which Python lacks. /proc has only hundredths of a second.
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)
    except OSError:
        return None


def local_pids(addresses: Iterable[str]) -> list[int] | None:
    """The processes that listen on these addresses; None if not all are on this machine."""
    ports = set()
    for address in addresses:
        host, _, port = address.rpartition(":")
        if host not in ("127.0.0.1", "localhost", "[::1]", socket.gethostname()):
            return None
        ports.add(int(port))
    found = _listeners(ports)
    return sorted(set(found.values())) if set(found) == ports else None


def _listeners(ports: set[int]) -> dict[int, int]:
    """Maps ports to the processes that listen there, as far as this user may inspect them."""
    listening = "0A"
    port_of: dict[str, int] = {}
    for table in (Path("/proc/net/tcp"), Path("/proc/net/tcp6")):
        for line in table.read_text().splitlines()[1:] if table.exists() else ():
            fields = line.split()
            port = int(fields[1].rpartition(":")[2], 16)
            if fields[3] == listening and port in ports:
                port_of[f"socket:[{fields[9]}]"] = port
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        links: list[Path] = []
        with contextlib.suppress(OSError):  # the process may end meanwhile, or belong to others
            links = list((process / "fd").iterdir())
        for link in links:
            with contextlib.suppress(OSError):
                port = port_of.get(str(link.readlink()), 0)
                if port:
                    found[port] = int(process.name)
    return found

"""Generates the load of `dkv.bench.run`, with threads in this process or in several others."""

from __future__ import annotations

import contextlib
import multiprocessing
import signal
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from dkv import _net
from dkv._bench.timeline import Record
from dkv.errors import Error

if TYPE_CHECKING:
    from multiprocessing.connection import Connection
    from multiprocessing.process import BaseProcess

    from dkv._client.addresses import Target
    from dkv.bench import Progress, Workload

GETS, PUTS = "gets", "puts"
WRONG = "WRONG_VALUE"
SLICE_MS = 100
FILL_OUTSTANDING = 256
FILL_BYTES = 16 << 20


@dataclass(frozen=True)
class Job:
    """A workload, and how it reaches its cluster. The levels are numbers; 0 is the default."""

    target: Target
    workload: Workload
    write: int
    read: int

    def open(self) -> _net.Client:
        seeds, files, login, database = self.target
        return _net.Client(seeds, int(self.workload.timeout * 1000), 0, files, login, database)

    def load(self, client: _net.Client, outstanding: int, seed: int) -> _net.Load:
        workload = self.workload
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
            self.write,
            self.read,
        )

    def fill(self, report: Progress) -> None:
        """Writes every key once."""
        outstanding = max(1, min(FILL_OUTSTANDING, FILL_BYTES // max(1, self.workload.size)))
        load = self.load(self.open(), outstanding, 0)
        while not load.fill(SLICE_MS):
            done = load.done()
            report("writing the keys", min(1.0, done / self.workload.keys), done)


@dataclass
class Tally:
    """The counts of one process, or of all processes."""

    seconds: float = 0.0
    cpu_s: float = 0.0
    record: Record = field(default_factory=Record)

    def add(self, other: Tally) -> None:
        """Adds the counts of a process that ran at the same time."""
        self.seconds = max(self.seconds, other.seconds)
        self.cpu_s += other.cpu_s
        self.record.merge(other.record)


class _Worker:
    """The load threads of one process."""

    def __init__(self, job: Job, number: int) -> None:
        client, workload = job.open(), job.workload
        first = number * workload.threads
        self._loads = [
            job.load(client, workload.outstanding, first + i + 1) for i in range(workload.threads)
        ]
        self._record = Record()
        self._done = [0] * workload.threads
        self._stop = threading.Event()

    def stop(self) -> None:
        """Tells all threads to end soon."""
        self._stop.set()

    def measure(self, began: float, until: float, report: Callable[[int], None]) -> Tally:
        """Runs the load until the time `until`, or `stop`. Counts from the time `began` on."""
        total = Tally(record=self._record)
        with ThreadPoolExecutor(len(self._loads)) as executor, contextlib.ExitStack() as stack:
            stack.callback(self.stop)
            threads = [
                executor.submit(self._drive, i, began, until) for i in range(len(self._loads))
            ]
            self._watch(began, report)
            cpu_before = time.process_time()
            self._watch(until, report)
            total.cpu_s = time.process_time() - cpu_before
            wait(threads)
            total.seconds = max(thread.result() for thread in threads)
        return total

    def _watch(self, until: float, report: Callable[[int], None]) -> None:
        while (left := until - time.monotonic()) > 0:
            report(sum(self._done))
            if self._stop.wait(min(left, SLICE_MS / 1000)):
                return

    def _drive(self, number: int, began: float, until: float) -> float:
        """Runs one load, and returns when it has ended, in seconds since `began`."""
        load = self._loads[number]
        self._run(number, began, None)
        self._run(number, until, began)
        seconds = time.monotonic() - began
        is_drained = False
        while not is_drained:  # these end too late to count, but they may have waited for long
            is_drained = load.drain(SLICE_MS)
            *_, reads, writes, _ = load.result()
            self._add_waits(time.monotonic() - began, (reads, writes), load.failures())
            load.reset()
        return seconds

    def _add_waits(self, at: float, *durations: tuple[dict[int, int], dict[int, int]]) -> None:
        for reads, writes in durations:
            self._record.add_waits(GETS, at, reads)
            self._record.add_waits(PUTS, at, writes)

    def _run(self, number: int, until: float, began: float | None) -> None:
        """Runs a load slice by slice. Without `began`, it only warms up."""
        load = self._loads[number]
        while (now := time.monotonic()) < until and not self._stop.is_set():
            at = now - (began or now)
            left_ms = min(SLICE_MS - at * 1000 % SLICE_MS, (until - now) * 1000)
            load.run(int(left_ms) + 1)
            done, wrong, errors, reads, writes, read_errors = load.result()
            self._done[number] += done
            if began is not None:
                self._record.add(GETS, at, reads, Counter(read_errors) + Counter({WRONG: wrong}))
                self._record.add(PUTS, at, writes, Counter(errors) - Counter(read_errors))
                self._add_waits(at, (reads, writes), load.failures())
            load.reset()


class _Generator:
    """Generates the load, in this process or in several others."""

    def begin(self, began: float, until: float) -> None:
        """Starts the load. Operations are counted between these two times."""
        raise NotImplementedError

    def done(self) -> int:
        """The number of completed operations so far, as last reported."""
        raise NotImplementedError

    def stop(self) -> None:
        """Ends the load before its time."""
        raise NotImplementedError

    def end(self) -> Tally:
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
    def __init__(self, job: Job) -> None:
        self._worker = _Worker(job, 0)
        self._executor = ThreadPoolExecutor(1)
        self._count = 0

    def begin(self, began: float, until: float) -> None:
        self._measured = self._executor.submit(self._worker.measure, began, until, self._note)

    def _note(self, count: int) -> None:
        self._count = count

    def done(self) -> int:
        return self._count

    def stop(self) -> None:
        self._worker.stop()

    def end(self) -> Tally:
        return self._measured.result()

    def close(self) -> None:
        self._worker.stop()
        self._executor.shutdown(cancel_futures=True)


class _MultiProcess(_Generator):
    def __init__(self, job: Job) -> None:
        context = multiprocessing.get_context("spawn")
        self._members: list[tuple[BaseProcess, Connection]] = []
        self._counts = [0] * job.workload.processes
        try:
            for number in range(job.workload.processes):
                ours, theirs = context.Pipe()
                arguments = (theirs, job, number)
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

    def stop(self) -> None:
        for _, connection in self._members:
            with contextlib.suppress(ConnectionError):  # `end` reports it
                connection.send(None)

    def end(self) -> Tally:
        total = Tally()
        for process, connection in self._members:
            while not isinstance(answer := _receive(connection), Tally):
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


def _run_worker(connection: Connection, job: Job, number: int) -> None:
    """The main function of a load process.

    It sends 0 when it is ready and receives the times of the measurement. Then it sends counts of
    completed operations and finally its `Tally`. If an error occurs, it sends the error instead.
    Any further message stops the load.
    """
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the first process ends this one
    with contextlib.suppress(EOFError, ConnectionError):  # the first process has ended
        try:
            worker = _Worker(job, number)
            connection.send(0)
            began, until = connection.recv()

            def report(done: int) -> None:
                connection.send(done)
                if connection.poll():
                    connection.recv()
                    worker.stop()

            connection.send(worker.measure(began, until, report))
        except Error as error:
            connection.send(Error(str(error)))


@contextlib.contextmanager
def generating(job: Job) -> Iterator[_Generator]:
    generator = _InProcess(job) if job.workload.processes == 1 else _MultiProcess(job)
    try:
        yield generator
    finally:
        generator.close()

"""Runs the producer and the workers of a task queue with its real library.

Each library has a program in this folder, which gets the address of its server in ADDRESS:

    produce   adds a job for each number on its standard input, and answers each empty line.
              Those of Celery and BullMQ print the numbers of jobs that a full store has refused
    work      runs one job at a time. A job writes its number to the pipe that FINISHED names

Sidekiq and BullMQ have two more settings. A worker runs CONCURRENCY jobs at a time. With BULK, the
producer adds so many jobs with one call, and the rest at an empty line.

Sidekiq needs Debian's ruby-sidekiq, and asynq needs Go. BullMQ needs Node.js, and comes from the
lock file in tests/redis/node.
"""

import contextlib
import fcntl
import functools
import os
import select
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

HERE = Path(__file__).resolve().parent
ASYNQ = HERE.parents[1] / "build/asynq"
NODE_JS = HERE.parents[1] / "build/node_js"
PATIENCE_S = 60  # without any finished job

PROGRAMS = {
    "Celery": [sys.executable, HERE / "celery_jobs.py"],
    "dramatiq": [sys.executable, HERE / "dramatiq_jobs.py"],
    "Sidekiq": ["ruby", HERE / "sidekiq_jobs.rb"],
    "asynq": [ASYNQ],
    "RQ": [sys.executable, HERE / "rq_jobs.py"],
    "BullMQ": ["node", HERE / "bullmq_jobs.js"],
}


def install_node_js(directory):
    """Copies tests/redis/node to a directory, and installs its packages there."""
    shutil.copytree(HERE.parent / "redis/node", directory, dirs_exist_ok=True)
    options = ["--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund"]
    subprocess.run(["npm", "ci", "--no-update-notifier", *options], cwd=directory, check=True)


def install_shared_node_js():
    """`npm ci` removes the packages first, and other tests may be using them. So it runs once."""
    NODE_JS.mkdir(parents=True, exist_ok=True)
    wanted = (HERE.parent / "redis/node/package-lock.json").read_bytes()
    with (NODE_JS / "installed").open("a+b") as stamp:
        fcntl.flock(stamp, fcntl.LOCK_EX)
        stamp.seek(0)
        if stamp.read() != wanted:
            stamp.truncate(0)
            install_node_js(NODE_JS)
            stamp.write(wanted)


@functools.cache
def prepare(library):
    """Builds the program if necessary. Returns false if this machine lacks its tools."""
    tool = {"Sidekiq": "sidekiq", "asynq": "go", "BullMQ": "npm"}.get(library)
    if tool and not shutil.which(tool):
        return False
    if library == "asynq":
        build = ["go", "build", "-buildvcs=false", "-o", ASYNQ]
        subprocess.run(build, cwd=HERE / "asynq", check=True)
    if library == "BullMQ":
        install_shared_node_js()
    return True


@contextlib.contextmanager
def application(command, directory, **variables):
    """Runs a program of tests/redis/applications in this directory, with its output in `log`."""
    shutil.copytree(HERE.parent / "redis/applications", directory, dirs_exist_ok=True)
    variables["NODE_PATH"] = NODE_JS / "node_modules"
    options = {"cwd": directory, "env": os.environ | variables, "start_new_session": True}
    with (
        (directory / "log").open("w") as log,
        subprocess.Popen(command, stdout=log, stderr=log, **options) as process,
    ):
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


class Queue:
    """A producer that uses the server at `address`, and any workers; a context manager.

    Jobs have the numbers from 0 on. For a backlog, call `add` and `wait_added` before the first
    `start_worker`. `settings` are further variables for the programs: PADDING, the size of a job,
    REMOVES, which lets BullMQ remove finished jobs, CONCURRENCY and BULK.
    """

    def __init__(self, library, directory, address, **settings):
        assert prepare(library), f"the tools for {library} are not installed"
        self.library, self.directory = library, Path(directory)
        self.settings = settings
        self.added = 0
        self.refused = set()
        self.finished = Counter()  # how often each job has run
        self._processes = []
        self._rest = b""
        self.directory.mkdir(parents=True, exist_ok=True)
        os.mkfifo(self.directory / "finished")
        self._pipe = os.open(self.directory / "finished", os.O_RDWR)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self._producer = self._start("produce", address, **pipes)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self._processes:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # a worker may have children
            process.communicate()
        os.close(self._pipe)

    def _start(self, role, address, **pipes):
        environment = os.environ | {"ADDRESS": address, "FINISHED": self.directory / "finished"}
        environment |= {"NODE_PATH": NODE_JS / "node_modules"} | self.settings
        with (self.directory / f"{len(self._processes)}.log").open("wb") as log:
            files = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log} | pipes
            command = [*PROGRAMS[self.library], role]
            process = subprocess.Popen(
                command, bufsize=0, env=environment, start_new_session=True, **files
            )
        self._processes.append(process)
        return process

    def start_worker(self, address):
        self._start("work", address)

    @contextlib.contextmanager
    def paused_workers(self):
        for worker in self._processes[1:]:
            os.killpg(worker.pid, signal.SIGSTOP)
        yield
        for worker in self._processes[1:]:
            os.killpg(worker.pid, signal.SIGCONT)

    def wait_working(self):
        """Waits until every worker has run a job, and adds jobs for this."""
        deadline = time.monotonic() + PATIENCE_S
        workers = range(1, len(self._processes))
        while not all("first job" in self.log(number) for number in workers):
            assert time.monotonic() < deadline, f"a worker takes no jobs\n{self.logs()}"
            self.add(len(workers))
            self.wait_finished()
            time.sleep(0.1)

    def add(self, count):
        """Tells the producer to add jobs. Waits only if it is thousands of jobs behind."""
        for first in range(self.added, self.added + count, 100):
            numbers = range(first, min(first + 100, self.added + count))
            self._tell(b"".join(b"%d\n" % number for number in numbers))
        self.added += count

    def _tell(self, lines):
        try:
            self._producer.stdin.write(lines)
        except BrokenPipeError:
            raise AssertionError(f"the producer has ended\n{self.log(0)}") from None

    def wait_added(self):
        """Waits until the server has confirmed all jobs."""
        assert not self.wait_answered(), "the server has refused jobs"

    def wait_answered(self):
        """Waits until the server has answered all jobs. Returns how many more it has refused."""
        before = len(self.refused)
        self._tell(b"\n")
        while (line := self._producer.stdout.readline()) != b"\n":
            assert line, f"the producer has ended\n{self.log(0)}"
            self.refused.add(int(line))
        return len(self.refused) - before

    def read_finished(self, seconds):
        """Counts the jobs that have run meanwhile. Returns false if none does for so long."""
        if not select.select([self._pipe], [], [], seconds)[0]:
            return False
        *lines, self._rest = (self._rest + os.read(self._pipe, 1 << 16)).split(b"\n")
        self.finished.update(map(int, lines))
        return True

    def wait_finished(self, count=None):
        """Waits until so many different jobs have run; by default, all."""
        deadline = time.monotonic() + PATIENCE_S
        while len(self.finished) < (self.added - len(self.refused) if count is None else count):
            if self.read_finished(0.2):
                deadline = time.monotonic() + PATIENCE_S
                continue
            self.check_running()
            if time.monotonic() > deadline:
                missing = sorted(set(range(self.added)) - set(self.finished) - self.refused)
                raise AssertionError(f"{len(missing)} jobs wait: {missing[:20]}\n{self.logs()}")

    def check_running(self):
        """Fails if the producer or a worker has ended."""
        for number, process in enumerate(self._processes):
            assert process.poll() is None, f"process {number} has ended\n{self.log(number)}"

    def log(self, number):
        """The output of a process. The producer has the number 0."""
        return (self.directory / f"{number}.log").read_text(errors="replace")

    def logs(self):
        """The end of the output of all processes."""
        return "\n".join(f"--- {i}\n{self.log(i)[-3000:]}" for i in range(len(self._processes)))

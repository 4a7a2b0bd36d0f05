"""Applications whose own node fails. They run side by side, each with its printed settings.

The programs are in tests/redis/applications. A job is the time at which it was sent. Each program
appends it to `confirmed` when the store has accepted it, and to `turns` when it has run.
"""

import contextlib
import math
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import task_queues
from processes import PATIENCE_S, wait_until

from dkv.cli import library_settings

FAULTS = ("dead", "hung", "cut-off")
MASTER = "n1"
CLIENTS = {  # the argument of `dkv files`, the file for its text, and the program
    "redis-py": ("rq", "rq_settings.py", [sys.executable, "redis_py_app.py"]),
    "Celery": ("celery", "celeryconfig.py", [sys.executable, "celery_routes.py"]),
    "BullMQ": ("bullmq", "connection.cjs", ["node", "bullmq_app.js"]),
    "Sidekiq": ("sidekiq", "initializer.rb", ["sidekiq", "-r", "./sidekiq_app.rb"]),
    "dkv": (None, "addresses", [sys.executable, "dkv_app.py"]),
}
FIRST_DATABASE = 8
AFTER_S = 2
DRAIN_S = 100  # BullMQ can take a minute and a half to find a stalled job


class Application:
    """A running program, and what it has done so far."""

    def __init__(self, name, sentinels, directory, stack):
        library, file, command = CLIENTS[name]
        assert task_queues.prepare(name), f"the tools for {name} are not installed"
        self.name, self.directory = name, Path(directory, name)
        self.runs, self.lost, self.has_exited = Counter(), set(), False
        self.pause_s, self.progress_at = 0, math.inf
        database = FIRST_DATABASE + list(CLIENTS).index(name)
        access = library_settings.Access(sentinels, database, None, (None, None, None))
        text = library_settings.printed(library, access) if library else ",".join(sentinels)
        self.directory.mkdir()
        for one, content in {file: text, "turns": "", "confirmed": ""}.items():
            (self.directory / one).write_text(content)
        self._process = stack.enter_context(task_queues.application(command, self.directory))

    def jobs(self, file):
        return [float(line) for line in (self.directory / file).read_text().split("\n")[:-1]]

    def look(self):
        now, runs = time.monotonic(), Counter(self.jobs("turns"))
        self.pause_s = max(self.pause_s, now - self.progress_at)
        if len(runs) > len(self.runs):
            self.progress_at = now
        self.runs, self.has_exited = runs, self._process.poll() is not None

    def log(self):
        return (self.directory / "log").read_text(errors="replace")

    @property
    def has_failed(self):
        return bool(self.lost) or self.has_exited or math.isinf(self.pause_s)

    @property
    def repeated(self):
        return self.runs.total() - len(self.runs)


def watch(applications, is_done, timeout_s):
    """Measures pauses until all are done or have exited. Returns those that are still not done."""
    deadline = time.monotonic() + timeout_s
    while True:
        for one in applications:
            one.look()
        late = [one for one in applications if not one.has_exited and not is_done(one)]
        if not late or time.monotonic() > deadline:
            return late
        time.sleep(0.02)


def work(applications, seconds):
    """Waits until each has run new jobs for so long, not counting its longest pause."""
    began = time.time()
    for one in watch(
        applications,
        lambda one: max(one.runs) > began + seconds + one.pause_s,
        seconds + PATIENCE_S,
    ):
        one.pause_s = math.inf


def run(store, clients, directory, during_s):
    """Returns the finished `Application`s. The store is one of run.py, and has `sentinels`."""
    with contextlib.ExitStack() as stack:
        applications = [Application(name, store.sentinels, directory, stack) for name in clients]
        for one in applications:
            wait_until(lambda one=one: len(one.jobs("turns")) > 10, one.log, 2 * PATIENCE_S)
        pool = stack.enter_context(ThreadPoolExecutor(1))
        with contextlib.ExitStack() as fault:
            watch(applications, bool, 0)
            fault.enter_context(store.fault())
            work(applications, during_s)
            ending = pool.submit(fault.pop_all().close)  # pauses count meanwhile, too
        watch(applications, lambda _: ending.done(), math.inf)
        ending.result()
        until = time.time() + AFTER_S
        for one in watch(applications, lambda one: max(one.runs) > until, PATIENCE_S):
            one.pause_s = math.inf
        confirmed = {one: set(one.jobs("confirmed")) for one in applications}
        assert all(confirmed.values()), "a program does not note its confirmed jobs"
        watch(applications, lambda one: confirmed[one] <= one.runs.keys(), DRAIN_S)
        for one in applications:
            one.lost = confirmed[one] - one.runs.keys()
    assert not store.crashed(), f"{store.crashed()} have crashed"
    return applications

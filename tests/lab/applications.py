"""Programs that keep working while a test changes the cluster, and know what it has confirmed."""

import contextlib
import itertools
import os
import shutil
import subprocess
import sys
import threading

from lab.shell import HERE, PATIENCE_S, eventually

import dkv


class Writer(contextlib.ExitStack):
    """Each step adds a key, overwrites another, and reads that back."""

    def __init__(self, client):
        super().__init__()
        self.client, self.values, self.errors = self.enter_context(client), {}, []
        self._stop, self._thread = threading.Event(), threading.Thread(target=self._run)
        self._thread.start()
        self.callback(self._thread.join)
        self.callback(self._stop.set)

    def _run(self):
        for number in itertools.count():
            if self._stop.wait(0.05):
                return
            value = b"%d" % number * 50
            try:
                for key in (f"new {number}", f"hot {number % 20}"):
                    self.client.put(key, value)
                    self.values[key] = value
                assert self.client.get(key) == value, f"{key} is stale"
            except (dkv.Error, AssertionError) as error:
                self.errors.append(error)

    def proceeds(self):
        goal = len(self.values) + 20
        eventually(lambda: self.errors or len(self.values) >= goal, "more writes")
        assert not self.errors, self.errors[:5]

    def finish(self):
        self._stop.set()
        self._thread.join()
        assert not self.errors, self.errors[:5]
        self.check(self.client)
        print(f"{len(self.values)} keys written, no error")

    def check(self, client):
        assert client.get_many(list(self.values)) == list(self.values.values())


class Celery(contextlib.ExitStack):
    """A producer, and a worker under a supervisor. They use `settings`, or else REDIS_URL."""

    def __init__(self, directory, settings=None, **variables):
        super().__init__()
        self.directory, self._environment = directory, os.environ | variables
        directory.mkdir()
        shutil.copy(HERE / "jobs.py", directory)
        if settings:
            shutil.copy(settings, directory)
        for name in ("confirmed", "done", "failed"):
            (directory / name).touch()
        self._producer, self._worker, self._starts = self._start("jobs.py"), None, 0
        self._supervise()

    def _start(self, *words):
        with (self.directory / "log").open("a") as log:
            process = subprocess.Popen(
                [sys.executable, *words],
                cwd=self.directory,
                env=self._environment,
                stdout=log,
                stderr=log,
            )
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def _supervise(self):
        if not self._worker or self._worker.poll() is not None:
            self._worker = self._start("-m", "celery", "-A", "jobs", "worker", "--pool=solo")
            self._starts += 1

    def _noted(self, name):
        self._supervise()
        return set((self.directory / name).read_text().splitlines())

    def _await(self, condition, description):
        try:
            eventually(condition, description)
        except AssertionError:
            print((self.directory / "log").read_text()[-5000:])
            print("not done:", self._noted("confirmed") - self._noted("done"))
            raise

    def proceeds(self):
        goal = len(self._noted("done")) + 10
        self._await(lambda: len(self._noted("done")) >= goal, "more jobs")
        assert not self._noted("failed")

    def finish(self):
        (self.directory / "stop").touch()
        assert self._producer.wait(PATIENCE_S) == 0
        self._await(lambda: self._noted("confirmed") <= self._noted("done"), "all jobs are done")
        assert not self._noted("failed")
        jobs = len(self._noted("confirmed"))
        print(f"{self.directory.name}: {jobs} jobs done, {self._starts} starts of the worker")
        self.close()

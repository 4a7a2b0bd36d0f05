"""docs/replacing-redis.md moves a running application from a real Redis to dkv, and back.

`pytest -rP` shows how long the application has stopped.
"""

import contextlib
import os
import random
import re
import shlex
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import real_haproxy
import real_redis
import redis
from machines import imitate_systemd, run_in_network
from manual import blocks
from processes import PATIENCE_S, wait_until

import support

pytestmark = [pytest.mark.alone, real_redis.needed, real_haproxy.needed]

WORKER = support.ROOT / "tests/task_queues/celery_noting.py"
SESSION_S = 7200
COPY_S = 10 * PATIENCE_S


def connect(url):
    return redis.from_url(url, socket_timeout=PATIENCE_S, retry=None)


def chunks(items):
    return (items[at : at + 2000] for at in range(0, len(items), 2000))


class Application:
    """Two Celery workers, and a thread that begins, renews and ends sessions, and sends jobs."""

    def __init__(self, directory):
        self.directory = directory
        self.finished = directory / "finished"
        self.finished.touch()
        self.sessions, self.names, self.ended, self.carts = {}, [], [], {}
        self.jobs = 0
        self.workers = []
        self.chance = random.Random(1)
        self.busy, self.stops = threading.Lock(), threading.Event()
        self.pool = ThreadPoolExecutor(1)

    def fill(self, url, n_keys):
        with connect(url) as client:
            for numbers in chunks(range(n_keys)):
                pipeline = client.pipeline(transaction=False)
                for number in numbers:
                    if number % 10:
                        self._begin_session(pipeline, f"session:old:{number}")
                    else:
                        cart = self.carts[f"cart:{number}"] = {b"item": b"%d" % number, b"n": b"1"}
                        pipeline.hset(f"cart:{number}", mapping=cart)
                pipeline.execute()

    def _begin_session(self, client, name):
        self.names.append(name)
        self._write_session(client, name)

    def _write_session(self, client, name):
        self.sessions[name] = self.chance.randbytes(100)
        client.set(name, self.sessions[name], ex=SESSION_S)

    def _serve(self, url):
        from celery import Celery

        with connect(url) as client, Celery(broker=url, set_as_current=False) as celery:
            celery.conf.task_publish_retry = False  # would hide the errors of the server
            while not self.stops.wait(0.01):
                with self.busy:
                    ending = self.names.pop(self.chance.randrange(len(self.names)))
                    assert client.getdel(ending) == self.sessions.pop(ending)
                    self.ended.append(ending)
                    self._begin_session(client, f"session:new:{self.jobs}")
                    self._write_session(client, self.chance.choice(self.names))
                    celery.send_task("note", [self.jobs])
                    self.jobs += 1

    def done(self):
        return [int(line) for line in self.finished.read_text().split()]

    def await_requests(self, count):
        wanted = self.jobs + count
        wait_until(lambda: self.jobs >= wanted or self.server.done(), "the application serves")
        assert not self.server.done(), self.server.exception()

    def start(self, url):
        """Returns when it has served a request and finished a job, with these two times."""
        self.url, before = url, len(self.done())
        self.stops.clear()
        self.server = self.pool.submit(self._serve, url)
        with (self.directory / "workers.log").open("a") as log:
            command = [sys.executable, WORKER, url, self.finished]
            self.workers = [subprocess.Popen(command, stdout=log, stderr=log) for _ in range(2)]
        self.await_requests(1)
        served = time.monotonic()
        wait_until(lambda: len(self.done()) > before, "a worker finishes a job")
        return served, time.monotonic()

    def _drain(self):
        """As the guide says. Returns the time when the workers began to take no more jobs."""
        from celery import Celery

        names = [f"worker@{worker.pid}" for worker in self.workers]
        with Celery(broker=self.url, set_as_current=False) as celery:
            wait_until(lambda: len(celery.control.ping(names)) == len(names), "the workers answer")
            began, options = time.monotonic(), {"destination": names, "timeout": PATIENCE_S}
            assert len(celery.control.cancel_consumer("celery", reply=True, **options)) == 2
            inspect, idle = celery.control.inspect(**options), {name: [] for name in names}
            wait_until(lambda: inspect.reserved() == inspect.active() == idle, "they are idle")
        return began

    def stop(self):
        """Leaves jobs in the queue. Returns the times of the last request and the last job."""
        drained = self._drain()
        for worker in self.workers:
            worker.terminate()
        assert [worker.wait(PATIENCE_S) for worker in self.workers] == [0, 0]
        self.await_requests(2)
        stopped = time.monotonic()
        self.stops.set()
        self.server.result()
        with connect(self.url) as client:
            assert 0 < client.llen("celery") == self.jobs - len(self.done())
        return stopped, drained

    def check(self):
        """Each job has run once, and the server has exactly the sessions that have not ended."""
        self.await_requests(100)
        with self.busy, connect(self.url) as client:
            wait_until(lambda: len(set(self.done())) == self.jobs, "all jobs are done")
            assert sorted(self.done()) == list(range(self.jobs))
            assert not any(client.exists(*names) for names in chunks(self.ended))
            for names in chunks(self.names):
                assert client.mget(names) == [self.sessions[name] for name in names]
            assert all(0 < client.ttl(name) <= SESSION_S for name in self.names[::200])
            for names in chunks(list(self.carts)):
                pipeline = client.pipeline(transaction=False)
                for name in names:
                    pipeline.hgetall(name)
                assert pipeline.execute() == [self.carts[name] for name in names]

    def close(self):
        self.stops.set()
        self.pool.shutdown()
        for worker in self.workers:
            worker.terminate()
        for worker in self.workers:
            with contextlib.suppress(subprocess.TimeoutExpired):
                worker.wait(PATIENCE_S)
            worker.kill()


def shell(example):
    return subprocess.check_output(["sh", "-ec", example], text=True, timeout=COPY_S)


def start_proxy(stack, example, login):
    """Returns its URL."""
    prepare, _, start = example.strip().rpartition("\n")
    shell(prepare)
    arguments = shlex.split(start, comments=True)[1:]
    stack.enter_context(real_haproxy.running(Path.cwd(), 6380, *arguments))
    url = f"redis://{login}@127.0.0.1:6380"

    def is_standalone():
        with contextlib.suppress(redis.ConnectionError), connect(url) as client:
            return client.info("server")["redis_mode"] == "standalone"
        return False

    wait_until(is_standalone, "a node answers through HAProxy")
    return url


def start_import(stack, command):
    """Returns the process and its log when it has caught up."""
    log = Path("import.log")
    with log.open("w") as output:
        words = [sys.executable, "-m", *shlex.split(command)]
        process = stack.enter_context(subprocess.Popen(words, stdout=output, stderr=output))
    stack.callback(process.kill)
    wait_until(lambda: "caught up" in log.read_text() or process.poll(), log.read_text, COPY_S)
    assert process.poll() is None, log.read_text()
    return process, log


def move(title, application, copy, url):
    stopped, drained = application.stop()
    copy()
    copied = time.monotonic()
    served, worked = application.start(url)
    print(
        f"{title}: no request for {served - stopped:.1f} s, and no job for {worked - drained:.1f} s"
        f" (workers stop {stopped - drained:.1f}, copy {copied - stopped:.1f}, "
        f"workers start {worked - copied:.1f})"
    )
    application.check()


@pytest.mark.parametrize(
    "n_keys",
    [pytest.param(2000, marks=pytest.mark.long), pytest.param(200_000, marks=pytest.mark.release)],
)
def test_no_job_is_lost_or_repeated_and_no_session_returns(n_keys, tmp_path):
    run_in_network(follow_the_guide, 3, tmp_path, str(n_keys), timeout_s=2 * COPY_S)


def follow_the_guide(network, n_keys):
    os.environ["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    for server in network.servers.values():
        imitate_systemd(server)
    with contextlib.ExitStack() as stack:
        address = f"127.0.0.1:{stack.enter_context(real_redis.running(network.directory))}"
        deploy, proxy, follow, empty, export = (
            example.replace("10.0.0.5:6379", address)
            for example in blocks("docs/replacing-redis.md", "sh")
        )
        login = re.search("rediss://(.*)@", shell(deploy))[1]
        former_url, new_url = f"redis://{address}", start_proxy(stack, proxy, login)

        application = stack.enter_context(contextlib.closing(Application(network.directory)))
        application.fill(former_url, int(n_keys))
        application.start(former_url)
        follower, log = start_import(stack, follow)
        application.await_requests(100)  # these end sessions that dkv has already

        def end_import():
            follower.send_signal(signal.SIGINT)
            assert follower.wait(PATIENCE_S) == 0, log.read_text()

        move("to dkv", application, end_import, new_url)
        shell(empty)
        move("back", application, lambda: shell(export), former_url)

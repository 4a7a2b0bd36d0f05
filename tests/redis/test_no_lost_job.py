"""Workers get every confirmed job exactly once, while one node at a time fails."""

import collections
import itertools
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import dkv

MIB = 1 << 20
TAKE = """
local job = redis.call('LPOP', KEYS[1])
if job then redis.call('INCR', KEYS[2]) end
return job
"""
BACKLOG = 200
PATIENCE = 150  # seconds
DEADLINE = 2.4  # seconds after which a node may stop retrying a command


def body_of(number):
    """Most jobs are short. One in 50 has over 64 KiB, and one in 250 has 1 MiB."""
    dice = random.Random(number)
    if number % 50:
        size = dice.choice([16, 100, 1000, 5000])
    else:
        size = dice.randrange(65_537, MIB // 2) if number % 250 else MIB
    return (b"%8d" % number).ljust(size, b"x")


class Queue:
    """A producer and workers, and what they have seen."""

    def __init__(self, cluster):
        self.urls = {node: f"redis://{cluster.plain_address(node)}" for node in cluster.nodes}
        self.numbers = itertools.count()
        self.confirmed, self.unsure, self.taken, self.errors = set(), set(), [], []
        self.woke = {}  # when each node that this round pauses was resumed
        self.call = threading.local()  # `node` and `began` of a thread's current step

    def is_excused(self, error):
        """Overload can cause a timeout, or a second failure that leaves no majority."""
        node, now = self.call.node, time.monotonic()
        if error.startswith("UNKNOWN"):
            return False
        if now - max(self.call.began, self.woke.get(node, 0)) >= DEADLINE:
            return any(word in error for word in ("NOREPLICAS", "stopping", "waited too long"))
        return node not in self.woke and "NOREPLICAS" in error and "deadline" not in error

    def note(self, reply):
        if isinstance(reply, redis.ResponseError):
            if not self.is_excused(str(reply)):
                self.errors.append(str(reply))
        elif reply:
            self.taken.append(int(reply[:8]))
            if reply != body_of(int(reply[:8])):
                self.errors.append(f"job {reply[:8]} has changed")

    def push(self, client):
        time.sleep(0.02)
        if len(self.confirmed) - len(self.taken) > BACKLOG:
            return
        numbers = set(itertools.islice(self.numbers, 10))
        try:
            client.rpush("jobs", *map(body_of, numbers))
        except redis.ConnectionError:
            self.unsure |= numbers
            raise
        self.confirmed |= numbers

    def pop(self, client):
        if reply := client.blpop("jobs", 1):
            self.note(reply[1])

    def pop_with_scripts(self, client):
        pipeline = client.pipeline(transaction=False)
        for _ in range(30):
            pipeline.eval(TAKE, 2, "jobs", "taken")
        for reply in pipeline.execute(raise_on_error=False):
            self.note(reply)
        time.sleep(0.05)

    def connect(self, node):
        retry = Retry(NoBackoff(), 0)
        return redis.Redis.from_url(self.urls[node], socket_timeout=PATIENCE, retry=retry)

    def repeat(self, step, node, done):
        with self.connect(node) as client:
            while not done.is_set():
                self.call.node, self.call.began = node, time.monotonic()
                try:
                    step(client)
                except redis.ResponseError as error:
                    self.note(error)
                except redis.ConnectionError:  # a planned restart, which excuses no job
                    time.sleep(0.05)

    def await_jobs(self, count):
        goal, end = len(self.taken) + count, time.monotonic() + PATIENCE
        while len(self.taken) < goal:
            assert not self.errors and time.monotonic() < end
            time.sleep(0.01)


def suffer(cluster, queue, fault, node, seconds):
    if fault == "kill":
        cluster.kill(node)
        queue.await_jobs(50)
        cluster.start(node)
    elif fault == "pause":
        cluster.pause(node)
        time.sleep(seconds)
        queue.woke[node] = time.monotonic()
        cluster.resume(node)
    else:
        cluster.restart(node)


def work_through(cluster, queue, fault, victim, seconds, jobs):
    """Clients use every node but one that is going to be killed."""
    nodes = [node for node in cluster.nodes if node != victim or fault != "kill"]
    steps = [queue.push, queue.pop, queue.pop, queue.pop_with_scripts]
    queue.woke.clear()
    done = threading.Event()
    with ThreadPoolExecutor(len(nodes) * len(steps)) as pool:
        runs = [pool.submit(queue.repeat, step, node, done) for node in nodes for step in steps]
        try:
            queue.await_jobs(jobs // 2)
            suffer(cluster, queue, fault, victim, seconds)
            queue.await_jobs(jobs // 2)
        finally:
            done.set()
    for run in runs:
        run.result()


@pytest.mark.parametrize(
    ("jobs", "pauses"),
    [
        pytest.param(1000, [4], marks=pytest.mark.long, id="1000"),
        pytest.param(
            50_000, [4, 31, 7], marks=[pytest.mark.release, pytest.mark.timeout(1800)], id="50000"
        ),
    ],
)
def test_no_job_is_lost_or_delivered_twice(jobs, pauses, n_nodes):
    with dkv.Cluster(n_nodes) as cluster:
        queue = Queue(cluster)
        for turn, victim in enumerate(itertools.cycle(random.sample(list(cluster.nodes), 3))):
            if turn >= len(pauses) and len(queue.taken) >= jobs:
                break
            seconds = pauses[turn] if turn < len(pauses) else pauses[0]
            for fault in "kill", "pause", "restart":
                work_through(cluster, queue, fault, victim, seconds, min(jobs // 3, 1000))
                print(f"{fault} {victim}: {len(queue.taken)} jobs so far")
        with queue.connect("n1") as client:
            while job := client.lpop("jobs"):
                queue.note(job)
            print(f"scripts have taken {int(client.get('taken'))} of {len(queue.taken)} jobs")
    assert not queue.errors
    assert not queue.confirmed - set(queue.taken), "lost"
    assert not set(queue.taken) - queue.confirmed - queue.unsure, "refused, but delivered"
    assert not [job for job, times in collections.Counter(queue.taken).items() if times > 1]

"""Job queues notice nothing while one other node dies or hangs, or one link is broken.

DKV_FAULT_SECONDS is the least duration of each fault, DKV_CELERY_JOBS the number of jobs for each
node that fails, and DKV_CELERY_NODES the size of Celery's cluster. A thorough run:

    DKV_FAULT_SECONDS=10 DKV_CELERY_JOBS=2000 pytest tests/cluster/test_one_fault.py
"""

import contextlib
import functools
import itertools
import os
import time
from collections import Counter

import pytest
import redis
import task_queues
from chaos import views
from chaos.workers import Workers
from processes import wait_until
from redis_clients import connect

import dkv

pytestmark = [pytest.mark.long, pytest.mark.alone]

FAULT_S = float(os.environ.get("DKV_FAULT_SECONDS", "2.5"))  # nodes notice silence after 1.5 s
CELERY_JOBS = int(os.environ.get("DKV_CELERY_JOBS", "600"))
CELERY_NODES = int(os.environ.get("DKV_CELERY_NODES", "3"))
LINK_FAULTS = ("drop", "refuse")  # modes of the relay
FAULTS = ("kill", "pause", *LINK_FAULTS)
HOME = "n2"  # of all keys, if there are three nodes (csrc/core/coordinator/request/meeting.h)


def victims(nodes, *usual):
    """The parameters (nodes, victim) for each node. Only the usual ones run in `make test-long`."""
    return [
        pytest.param(nodes, name, marks=[] if name in usual else [pytest.mark.release])
        for name in (f"n{i + 1}" for i in range(nodes))
    ]


def link_of(cluster, node):
    """Both directions between the node and the one before it."""
    other = cluster.nodes[cluster.nodes.index(node) - 1]
    return [(node, other), (other, node)]


@contextlib.contextmanager
def cluster_for(nodes, victim):
    """Yields a cluster, and the relay in the victim's link. After a failure, prints the logs."""
    with (
        dkv.Cluster(nodes, 3) as cluster,
        views.relayed(cluster, (), pairs=link_of(cluster, victim)) as relay,
    ):
        try:
            yield cluster, relay
        except BaseException:
            for node in cluster.nodes:
                print(f"--- {node}\n{cluster.logs(node)[-6000:]}")
            raise


@contextlib.contextmanager
def failing(cluster, relay, fault, node):
    """Kills or pauses the node, or breaks its link, until the end of the block."""
    print(f"{time.strftime('%T', time.gmtime())} {fault} {node}")
    link = link_of(cluster, node)
    if fault in LINK_FAULTS:
        relay.set(dict.fromkeys(link, fault))
    else:
        getattr(cluster, fault)(node)
    try:
        yield
    finally:
        print(f"{time.strftime('%T', time.gmtime())} the fault ends")
        if fault in LINK_FAULTS:
            relay.set(dict.fromkeys(link, "pass"))
        elif fault == "kill":
            cluster.start(node, wait=False)
        else:
            cluster.resume(node)
    cluster.wait_ready()


# ---- commands, transactions and scripts ----

ADD = """
redis.call('incr', KEYS[1]) redis.call('hset', KEYS[3], 'body', ARGV[1])
redis.call('lpush', KEYS[2], KEYS[3])
"""
TAKE = """
local job = redis.call('rpop', KEYS[2])
if not job then return nil end
local body = redis.call('hget', job, 'body')
redis.call('del', job) redis.call('incr', KEYS[1])
return body or job .. ' has no body'
"""


def push(port, job):
    port.lpush("plain", job)


def pop(port):
    found = port.brpop("plain", 0.2)
    return found and found[1]


def add_in_multi(port, job):
    multi = port.pipeline().incr("multi:added").hset(f"job:{job}", "body", job)
    multi.lpush("multi", f"job:{job}").execute()


def take_in_multi(port):
    if not (name := port.blmove("multi", "multi:active", 0.2, "RIGHT", "LEFT")):
        return None
    multi = port.pipeline().hget(name, "body").lrem("multi:active", 1, name).delete(name)
    body, removed, deleted, _ = multi.incr("multi:taken").execute()
    assert (removed, deleted) == (1, 1), name
    return body


def add_in_script(port, job):
    port.eval(ADD, 3, "script:added", "script", f"job:{job}", job)


def take_in_script(port):
    return port.eval(TAKE, 2, "script:taken", "script")


STYLES = {
    "plain": (push, pop),
    "multi": (add_in_multi, take_in_multi),
    "script": (add_in_script, take_in_script),
}


def port_of(cluster, node):
    """A client that repeats nothing, and waits longer than any fault lasts."""
    return connect(cluster, node, socket_timeout=120)


class Queues(Workers):
    """A queue of each style, with a producer and a consumer at each of some nodes."""

    def __init__(self):
        super().__init__()
        self.numbers = itertools.count()
        self.added = {style: [] for style in STYLES}
        self.taken = {style: [] for style in STYLES}

    def produce(self, port, style):
        job = str(next(self.numbers))
        STYLES[style][0](port, job)
        self.added[style].append(job)
        time.sleep(0.03)  # so that the consumers keep up

    def consume(self, port, style):
        if job := STYLES[style][1](port):
            self.taken[style].append(job)
        return job

    def step(self, work, node, port, style):
        name, began = f"{work.__name__} {style} at {node}", time.monotonic()
        try:
            work(port, style)
            self.count(name)
        except redis.RedisError as error:
            when = f"{time.strftime('%T', time.gmtime())}, after {time.monotonic() - began:.2f} s"
            self.violations.append(f"{when}: {name}: {error}")

    @contextlib.contextmanager
    def working(self, cluster, nodes):
        """Yields a function that waits until every producer and consumer has got further."""

        def advance():
            before = self.counts.copy()
            wait_until(
                lambda: self.violations or len(self.counts - before) == len(steps),
                lambda: f"only these go on: {self.counts - before}",
            )

        with contextlib.ExitStack() as stack:
            ports = {node: stack.enter_context(port_of(cluster, node)) for node in nodes}
            clients = itertools.product((self.produce, self.consume), nodes, STYLES)
            steps = [
                functools.partial(self.step, work, node, ports[node], style)
                for work, node, style in clients
            ]
            with self.repeating(steps, 0.02):
                yield advance


@pytest.mark.parametrize(("nodes", "victim"), [*victims(3, HOME), *victims(5, "n1")])
def test_every_job_is_delivered_once_and_without_an_error(nodes, victim):
    queues = Queues()
    with cluster_for(nodes, victim) as (cluster, relay):
        for fault in FAULTS:
            healthy = [node for node in cluster.nodes if node != victim or fault in LINK_FAULTS]
            with queues.working(cluster, healthy) as advance:
                advance()
                with failing(cluster, relay, fault, victim):
                    time.sleep(FAULT_S)
                    advance()
                advance()
            assert not queues.violations, "\n".join(queues.violations[:30])
        with port_of(cluster, "n1") as port:
            for style in STYLES:
                while queues.consume(port, style):
                    pass
                assert Counter(queues.taken[style]) == Counter(queues.added[style])
            for style, counter in itertools.product(("multi", "script"), ("added", "taken")):
                assert port.incrby(f"{style}:{counter}", 0) == len(queues.added[style])


# ---- Celery ----


@pytest.mark.parametrize(("nodes", "victim"), victims(CELERY_NODES, HOME))
def test_celery_workers_finish_all_jobs_and_none_exits(nodes, victim, tmp_path):
    share = -(-CELERY_JOBS // (3 * len(FAULTS)))  # at the start, during, and at the end of a fault

    def make_busy():
        queue.add(share)
        queue.wait_finished(queue.added - share + share // 5)

    with cluster_for(nodes, victim) as (cluster, relay):
        healthy = [cluster.plain_address(node) for node in cluster.nodes if node != victim]
        with task_queues.Queue("Celery", tmp_path, healthy[-1]) as queue:
            for i in range(4):
                queue.start_worker(healthy[i % len(healthy)])
            queue.wait_working()
            for fault in FAULTS:
                make_busy()
                with failing(cluster, relay, fault, victim):
                    for _ in range(share):
                        queue.add(1)
                        time.sleep(FAULT_S / share)
                    queue.wait_finished()
                    make_busy()
                queue.wait_finished()
            queue.check_running()
            assert set(queue.finished) == set(range(queue.added))
            assert "ResponseError" not in "".join(map(queue.log, range(5))), queue.logs()

"""Follows docs/backups.md through faults and a FLUSHALL, with transfers and a Celery queue."""

import base64
import contextlib
import json
import random

import pytest
import redis
import redis_clients
from archives import command, next_moment, process
from processes import PATIENCE_S, repeating
from task_queues import Queue

import dkv
from dkv import backup
from dkv._backup import files
from dkv._backup.history import as_time, time_text

ACCOUNTS = [f"account:{n}" for n in range(20)]


def transfer(r):
    source, target = random.sample(ACCOUNTS, 2)
    with contextlib.suppress(redis.RedisError):
        r.pipeline().decr(source).incr(target).rpush("journal", f"{source} {target}").execute()


def checked(moment):
    """The balances agree with the journal. Returns them, and the numbers of the waiting jobs."""
    balances = dict.fromkeys(ACCOUNTS, 100)
    for source, target in (line.decode().split() for line in moment.read("journal", [])):
        balances[source] -= 1
        balances[target] += 1
    assert {name: int(moment.get(name)) for name in ACCOUNTS} == balances
    bodies = (base64.b64decode(json.loads(job)["body"]) for job in moment.read("celery", []))
    return balances, {json.loads(body)[0][0] for body in bodies}


def live_through_faults(cluster, url, queue):
    with repeating(lambda: queue.add(1)):
        with process(cluster, url, "--every", "200ms"):
            next_moment(url)
            cluster.kill("n2")
            next_moment(url)
        with process(cluster, url, "--every", "200ms"):
            cluster.start("n2")
            next_moment(url)
            cluster.add()
            next_moment(url)
            cluster.restart("n3")
            next_moment(url)
    queue.wait_added()
    queue.wait_finished()


def restore_and_work(cluster, directory, wanted, *words):
    status, text = command(cluster, "restore", *words)
    assert status == 0, text
    with cluster.client(timeout=PATIENCE_S) as client, client.snapshot() as now:
        assert checked(now) == wanted and "later" not in now
    with Queue("Celery", directory, cluster.plain_address("n1")) as queue:
        queue.start_worker(cluster.plain_address("n1"))
        queue.wait_finished(len(wanted[1]))
        assert queue.finished == dict.fromkeys(wanted[1], 1)


@pytest.mark.long
@pytest.mark.alone
def test_a_flush_is_undone_in_place_and_in_a_new_cluster(url, tmp_path):
    with dkv.Cluster(3) as cluster, redis_clients.connect(cluster) as r:
        r.mset(dict.fromkeys(ACCOUNTS, 100))
        address = cluster.plain_address("n1")
        with repeating(lambda: transfer(r)), Queue("Celery", tmp_path / "a", address) as queue:
            queue.start_worker(address)
            queue.wait_working()
            live_through_faults(cluster, url, queue)
        with process(cluster, url, "--every", "200ms") as running:
            with repeating(lambda: transfer(r)), Queue("Celery", tmp_path / "b", address) as queue:
                next_moment(url)  # or the stopped worker's keys would count as part of the fall
                queue.add(100)
                queue.wait_added()
                at = next_moment(url)
                queue.add(10)
                queue.wait_added()
            r.flushall()
            r.set("later", 1)
            next_moment(url)
            assert backup.status(url).falls[-1].before >= at
            with backup.open(url, at=at) as moment:
                wanted = checked(moment)
                assert wanted[1] == set(range(100)) and len(moment.read("journal")) > 10
            words = url, "--at", time_text(at)
            restore_and_work(cluster, tmp_path / "c", wanted, *words, "--rewind", "--yes")
            running.terminate()
            assert running.wait(PATIENCE_S) == 0
    with dkv.Cluster(2) as new:
        restore_and_work(new, tmp_path / "d", wanted, *words)
    heads = (files.decode_list(path.read_bytes())[0] for path in url.glob("*/*.list"))
    for time in (as_time(head.time_ms) for head in heads if head.time_ms):
        if time <= at:
            with backup.open(url, at=time) as moment:
                checked(moment)

"""Task queues work off a backlog that has filled the disks or the indexes, and lose no job."""

import contextlib

import pytest
import redis
import small_disks
import task_queues
from processes import wait_until
from redis_clients import connect

import dkv

pytestmark = pytest.mark.long


def fill(queue):
    """Adds jobs until the server has refused some rounds of them."""
    refusals = 0
    while refusals < 3:
        assert queue.added < 50_000, "the store does not get full"
        queue.add(20)
        refusals = refusals + 1 if queue.wait_answered() == 20 else 0


def work_off(cluster, queue):
    """Two workers start on the full store. Afterwards it takes jobs again."""
    backlog = queue.added - len(queue.refused)
    assert backlog > 200
    for node in ("n1", "n2"):
        queue.start_worker(cluster.plain_address(node))
    queue.wait_finished()

    def takes_jobs():
        queue.add(20)
        return not queue.wait_answered()

    wait_until(takes_jobs, "the producer cannot go on")
    queue.wait_finished()
    queue.check_running()
    assert set(queue.finished) == set(range(queue.added)) - queue.refused
    assert set(queue.finished.values()) == {1}
    with cluster.client() as client:
        assert any(client.verify(timeout=60).converged for _ in range(10))


@pytest.mark.parametrize("library", ["Celery", pytest.param("BullMQ", marks=pytest.mark.release)])
def test_a_backlog_that_has_filled_the_disks(library, tmp_path):
    """The disks differ, so one is far beyond full when the second one stops the producer."""
    with contextlib.ExitStack() as stack:
        for node, mib in {"n1": 24, "n2": 28, "n3": 32}.items():
            stack.enter_context(small_disks.mounted(tmp_path / "nodes" / node, mib))
        settings = {"limits": {"segment": 4 << 20}, "timing": {"forget_ms": 1000}}
        cluster = stack.enter_context(dkv.Cluster(3, directory=tmp_path / "nodes", **settings))
        address = cluster.plain_address("n1")
        queue = task_queues.Queue(library, tmp_path / "q", address, PADDING="10000", REMOVES="1")
        fill(stack.enter_context(queue))
        work_off(cluster, queue)


@pytest.mark.parametrize("library", [pytest.param("Celery", marks=pytest.mark.release), "BullMQ"])
def test_a_backlog_that_has_filled_the_indexes(library, tmp_path):
    """Other keys have filled most of them, so that the backlog can be short."""
    settings = {"limits": {"index_memory": 1 << 20}, "timing": {"forget_ms": 1000}}
    with dkv.Cluster(3, directory=tmp_path / "nodes", **settings) as cluster:
        with cluster.client() as client:
            client.put_many({f"key {i}": b"" for i in range(20_000)})
        address = cluster.plain_address("n1")
        with task_queues.Queue(library, tmp_path / "q", address, REMOVES="1") as queue:
            fill(queue)
            work_off(cluster, queue)


TAKE_DUE = """
local jobs = redis.call('zrange', KEYS[1], 0, 4)
for _, job in ipairs(jobs) do redis.call('zrem', KEYS[1], job) end
if KEYS[2] then redis.call('del', KEYS[2]) end
return jobs
"""


@pytest.mark.parametrize("keys", [["later"], ["later", "lock"]], ids=["one key", "two keys"])
def test_a_scheduler_can_push_the_jobs_that_its_script_has_taken(keys, tmp_path):
    """Through each node, so that some scripts are forwarded. Other pushes still fail."""
    with contextlib.ExitStack() as stack:
        for node in ("n1", "n2", "n3"):
            stack.enter_context(small_disks.mounted(tmp_path / node, 24))
        cluster = stack.enter_context(
            dkv.Cluster(3, directory=tmp_path, limits={"segment": 4 << 20})
        )
        clients = [
            stack.enter_context(connect(cluster, node, decode_responses=False))
            for node in ("n1", "n2", "n3")
        ]
        jobs = [b"%04d" % i * 500 for i in range(90)]
        clients[0].zadd("later", dict.fromkeys(jobs, 0))

        def is_full():
            try:
                for _ in range(100):
                    clients[0].rpush("filler", bytes(10_000))
            except redis.OutOfMemoryError:
                return True

        for _ in range(3):
            wait_until(is_full, "the disks do not get full")
        for turn in range(len(jobs) // 5):
            client = clients[turn % 3]
            for job in client.eval(TAKE_DUE, len(keys), *keys):
                client.pipeline().sadd("queues", "now").rpush("now", job).execute()
        assert clients[0].lrange("now", 0, -1) == jobs
        assert is_full()

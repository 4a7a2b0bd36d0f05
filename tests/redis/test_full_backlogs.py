"""Task queues work off a backlog that has filled the disks or the indexes, and lose no job."""

import contextlib

import pytest
import small_disks
import task_queues
from processes import wait_until

import dkv

pytestmark = pytest.mark.long

LIBRARIES = ["Celery", "BullMQ"]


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


@pytest.mark.parametrize("library", LIBRARIES)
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


@pytest.mark.parametrize("library", LIBRARIES)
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

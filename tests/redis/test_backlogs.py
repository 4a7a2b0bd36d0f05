"""Task queues work off a backlog while a node dies and gets a new disk, and lose no job.

DKV_BACKLOG chooses the number of jobs.
"""

import os

import pytest
import task_queues

import dkv

BACKLOG = int(os.environ.get("DKV_BACKLOG", "240"))
STEP = min(BACKLOG // 8, 1000)
"""The faults come after multiples of so many finished jobs."""

pytestmark = [pytest.mark.long, pytest.mark.timeout(600 + BACKLOG // 10)]


@pytest.mark.parametrize(
    "library", ["Celery", "Sidekiq", pytest.param("RQ", marks=pytest.mark.release), "BullMQ"]
)
def test_a_backlog_outlasts_a_lost_disk(library, tmp_path, n_nodes):
    with dkv.Cluster(n_nodes, 3, directory=tmp_path / "nodes") as cluster:
        addresses = [cluster.plain_address(node) for node in ("n1", "n2")]
        with task_queues.Queue(library, tmp_path / "queue", addresses[0]) as queue:
            queue.add(BACKLOG)
            queue.wait_added()
            for address in addresses:
                queue.start_worker(address)
            queue.wait_finished(3 * STEP)
            cluster.kill("n3")
            queue.wait_finished(min(len(queue.finished) + STEP, BACKLOG))
            cluster.wipe("n3")
            cluster.start("n3")
            queue.wait_finished()
            assert sorted(queue.finished) == list(range(BACKLOG))
        with cluster.client() as client:
            assert any(client.verify(timeout=60).converged for _ in range(10))

"""Task queues work off a backlog while a node dies and gets a new disk, and lose no job.

DKV_BACKLOG chooses the number of jobs. `pytest -s` shows the rates with and without a backlog.
"""

import os
import time

import pytest
import task_queues

import dkv

BACKLOG = int(os.environ.get("DKV_BACKLOG", "240"))
FEW = 50
"""So many waiting jobs are no backlog."""
SAMPLE = min(BACKLOG // 4, 2000)
"""The jobs of one measurement."""

pytestmark = [pytest.mark.long, pytest.mark.timeout(600 + BACKLOG // 10)]


def seconds(action, *arguments):
    began = time.monotonic()
    action(*arguments)
    return time.monotonic() - began


def add(queue, count):
    queue.add(count)
    queue.wait_added()


def rates_without_backlog(queue, addresses):
    """Jobs that are added, and finished, in a second. As with a backlog, these take turns."""
    for address in addresses:
        queue.start_worker(address)
    queue.wait_working()
    adding = working = 0
    for _ in range(turns := max(SAMPLE // FEW, 1)):
        with queue.paused_workers():
            adding += seconds(add, queue, FEW)
        working += seconds(queue.wait_finished)
    return turns * FEW / adding, turns * FEW / working


def rates_with_backlog(queue, addresses):
    """The same for the last jobs that join the backlog, and for the first ones that leave it."""
    add(queue, BACKLOG - SAMPLE)
    adding = seconds(add, queue, SAMPLE)
    for address in addresses:
        queue.start_worker(address)
    queue.wait_finished(SAMPLE // 2)
    before = len(queue.finished)
    working = seconds(queue.wait_finished, min(before + SAMPLE, BACKLOG))
    return SAMPLE / adding, (len(queue.finished) - before) / working


@pytest.mark.parametrize("library", ["Celery", "Sidekiq", "RQ", "BullMQ"])
def test_a_backlog_outlasts_a_lost_disk(library, tmp_path):
    with dkv.Cluster(3, 3, directory=tmp_path / "first") as cluster:
        addresses = [cluster.plain_address(node) for node in ("n1", "n2")]
        with task_queues.Queue(library, tmp_path / "short", addresses[0]) as queue:
            without = rates_without_backlog(queue, addresses)
    with dkv.Cluster(3, 3, directory=tmp_path / "second") as cluster:
        addresses = [cluster.plain_address(node) for node in ("n1", "n2")]
        with task_queues.Queue(library, tmp_path / "long", addresses[0]) as queue:
            rates = rates_with_backlog(queue, addresses)
            cluster.kill("n3")
            queue.wait_finished(min(len(queue.finished) + SAMPLE // 2, BACKLOG))
            cluster.wipe("n3")
            cluster.start("n3")
            queue.wait_finished()
            assert sorted(queue.finished) == list(range(BACKLOG))
            again = queue.finished.total() - BACKLOG
        with cluster.client() as client:
            assert any(client.verify(timeout=60).converged for _ in range(10))
    print(
        f"\n{library}, jobs per second with a backlog of {BACKLOG:,} and without: "
        f"added {rates[0]:.0f} and {without[0]:.0f}, finished {rates[1]:.0f} and {without[1]:.0f}; "
        f"{again} ran again"
    )

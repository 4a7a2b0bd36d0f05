"""The rows and the table of `make bench-queues`."""

import importlib
import os

import pytest
import real_redis

import support

BULLMQ = ["BullMQ, concurrency 1", "BullMQ, addBulk", "BullMQ, concurrency 50"]


@pytest.fixture
def queues(monkeypatch):
    monkeypatch.syspath_prepend(support.ROOT / "tests/bench")
    return importlib.import_module("queues")


def rows_of(table):
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in table.splitlines()]


def test_each_row_can_be_chosen_alone(queues):
    assert {*BULLMQ, "Sidekiq", "Sidekiq, 32 threads"} < set(queues.chosen("queues"))
    assert queues.chosen("BullMQ") == BULLMQ
    for work in queues.chosen(""):
        assert queues.chosen(work) == [work]


def test_the_table_compares_with_each_redis_and_shows_the_relay_apart(queues):
    own = {"per_second": 1000, "servers_us": 600, "busiest": 0.4}
    plain, waiting = (
        {"per_second": 4000, "servers_us": 100},
        {"per_second": 2000, "servers_us": 200},
    )
    library = {"dkv": own, "Redis": plain, "Redis with WAIT": waiting | {"relay_us": 70}}
    table = queues.markdown({"jobs": library, "load": {"dkv": own, "Redis with WAIT": waiting}})
    assert table.splitlines()[2:] == [
        "| jobs | 1,000 | 4,000 | 0.25 | 2,000 | 0.50 | 600 | 100 | 6.0 | 200 | 3.0 | 70 | 40 % |",
        "| load | 1,000 | | | 2,000 | 0.50 | 600 | | | 200 | 3.0 | | 40 % |",
    ]
    assert len({len(row) for row in rows_of(table)}) == 1


@pytest.mark.long
@real_redis.needed
@pytest.mark.parametrize(
    "work",
    [
        BULLMQ[0],
        *(pytest.param(work, marks=pytest.mark.release) for work in BULLMQ[1:]),
        "Sidekiq, 32 threads",
    ],
)
def test_a_library_fills_every_cell_of_its_row(queues, work, tmp_path, monkeypatch):
    (tmp_path / "redis-server").symlink_to(real_redis.SERVER)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    work_off = queues.work_off

    def refill_and_work_off(queue, seconds, jobs):
        """On a loaded machine, the worker may finish so short a backlog unobserved."""
        queue.add(jobs)
        queue.wait_added()
        return work_off(queue, seconds, jobs)

    monkeypatch.setattr(queues, "work_off", refill_and_work_off)
    monkeypatch.setattr(queues, "LIBRARY_S", 0.1)
    found = queues.measure(work, tmp_path, seconds=0.1, rounds=1)
    assert found, "the library is installed"
    row = rows_of(queues.markdown({work: found}))[2]
    assert row[0] == work and all(row)

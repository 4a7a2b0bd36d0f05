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
    assert set(queues.chosen("Lua")) < set(queues.chosen(""))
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
        "| jobs | 1,000 | 0.25 | 0.50 | 600 | 6.0 | 3.0 | 70 | 240 |",
        "| load | 1,000 | | 0.50 | 600 | | 3.0 | | 240 |",
    ]
    assert len({len(row) for row in rows_of(table)}) == 1
    table = queues.markdown({"jobs": {"dkv": own, "base": {"per_second": 500, "servers_us": 1000}}})
    assert table.splitlines()[2] == "| jobs | 1,000 | | | 2.00 | 600 | | | 0.60 | | 240 |"


@pytest.mark.parametrize(
    ("finished", "error"), [("0\n1\n1\n", "exactly once: {1: 2}"), ("0\n", "1 jobs wait")]
)
def test_a_repeated_or_lost_job_ends_the_run(queues, finished, error, tmp_path, monkeypatch):
    monkeypatch.setitem(queues.task_queues.PROGRAMS, "idle", ["sh", "-c", "exec cat"])
    monkeypatch.setattr(queues.task_queues, "PATIENCE_S", 0)
    with queues.task_queues.Queue("idle", tmp_path, "") as queue:
        queue.add(2)
        (tmp_path / "finished").write_text(finished)
        with pytest.raises((RuntimeError, AssertionError), match=error):
            queues.check_jobs(queues.Peer("store", tmp_path), queue)


@pytest.mark.long
@real_redis.needed
@pytest.mark.parametrize(
    "work",
    [
        BULLMQ[0],
        *(pytest.param(work, marks=pytest.mark.release) for work in [*BULLMQ[1:], "RQ, empty()"]),
        "Sidekiq, 32 threads",
    ],
)
def test_a_library_fills_every_cell_of_its_row(queues, work, tmp_path, monkeypatch):
    (tmp_path / "redis-server").symlink_to(real_redis.SERVER)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setattr(queues, "LIBRARY_S", 0.1)
    found = queues.measure(work, tmp_path, seconds=0.1, rounds=1)
    assert found, "the library is installed"
    row = rows_of(queues.markdown({work: found}))[2]
    assert row[0] == work and all(row)

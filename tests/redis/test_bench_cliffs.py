"""The table and the verdict of `make bench-cliffs`, and a small run."""

import importlib
import json
import os

import pytest
import real_redis

import support


@pytest.fixture
def cliffs(monkeypatch):
    monkeypatch.syspath_prepend(support.ROOT / "tests/bench")
    return importlib.import_module("cliffs")


def test_targets_and_data_sets_belong_to_rows(cliffs):
    rows = cliffs.all_rows(10)
    names = {row.name for row in rows}
    assert len(names) == len(rows)
    assert set(importlib.import_module("cliffs_rows").TARGETS) <= names
    assert {name for row in rows for name in row.op.needs} == set(cliffs.data_sets(10))


def test_common_cliffs_come_first_and_a_target_has_a_tolerance(cliffs):
    rows = [("cheap", 3, 2, 11), ("rare", 1, 8, 90), ("common", 3, 3, 40)]
    results = [
        cliffs.Result(row=row, use=use, target=target, dkv_us=us, redis_us=10, beside_us=[])
        for row, use, target, us in rows
    ]
    assert cliffs.markdown(results).splitlines()[2:] == [
        "| common | 40.0 | 10.0 | 4.0 | 3.0, missed |",
        "| rare | 90.0 | 10.0 | 9.0 | 8.0 |",
        "| cheap | 11.0 | 10.0 | 1.1 | 2.0 |",
        "",
        "Above twice the time: 2 of 3 rows. Targets missed: 1.",
    ]


@pytest.mark.long
@real_redis.needed
def test_each_kind_of_row_gets_the_answers_of_redis(cliffs, tmp_path, monkeypatch):
    (tmp_path / "redis-server").symlink_to(real_redis.SERVER)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setattr(cliffs.cliffs_measure, "SETTLE_S", 0)
    rows = [
        "HGETALL, first read of a new hash, 64",
        "SMEMBERS of 1,000, 1",
        "HSCAN of 20,000, 1",
        "PUBLISH to 50, 1",
        "MULTI with INCR and EXPIRE, 64",
        "XADD with MAXLEN, 64",
        "HSET loads a large hash, bulk",
        "HGET, large, pipe",
    ]
    file = tmp_path / "cliffs.json"
    assert cliffs.main([*rows, "--scale", "0.01", "--large", "2500", "--json", str(file)]) == 0
    results = json.loads(file.read_text())
    assert [result["row"] for result in results] == rows
    assert all(result["dkv_us"] > 0 and result["redis_us"] > 0 for result in results)

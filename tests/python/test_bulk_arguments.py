"""No call takes a table or a text for a list of keys, and long results display briefly."""

import json
import pickle

import pandas as pd
import pytest

import dkv


@pytest.mark.parametrize("kind", ["pandas", "text", pytest.param("polars", marks=pytest.mark.slow)])
def test_a_table_or_text_is_not_a_list(client3, kind):
    wrong = "key" if kind == "text" else __import__(kind).DataFrame({"key": ["a", "b"]})
    ring = dkv.Ring(3)
    calls = [dkv.Ring, ring.owners, ring.replica_table]
    calls += [client3.get_many, client3.put_many, client3.delete_many]
    calls += [client3.list("list").extend, client3.set("set").update, client3.hash("hash").get_many]
    if kind != "text":
        calls += [ring.outage, lambda table: ring.what_if(add=table)]
    for call in calls:
        with pytest.raises(TypeError, match="single" if kind == "text" else "table"):
            call(wrong)


def test_programs_get_their_values_in_plain_lists(client3, monkeypatch):
    monkeypatch.delattr("sys.ps1", raising=False)
    for source in client3, client3.mapping("none:"), client3.hash("none"):
        values = source.get_many([f"none {i}" for i in range(20)])
        assert type(values) is list and str({"values": values}).count("None") == 20


def test_long_results_display_in_a_few_lines_and_stay_lists(client3, monkeypatch):
    monkeypatch.setattr("sys.ps1", "In : ", raising=False)  # as IPython does
    items = {f"key {i}": b"x" * 1000 for i in range(100)}
    puts = client3.put_many(items)
    gets = client3.get_many([*items, "none", ""], errors="return")
    for results in puts, gets, client3.delete_many(items):
        assert len(repr(results)) < 500 and str(results) == str(list(results))
    assert repr(gets).endswith("... 102 in all, 1 None, 1 failed]")
    assert gets[:100] == list(items.values()) and len(pd.DataFrame(puts)) == 100
    assert type(pickle.loads(pickle.dumps(puts))) is list
    assert json.dumps(client3.get_many(items)) == json.dumps([None] * 100)


def test_memoize_takes_abbreviated_results_for_a_list(client3, monkeypatch):
    monkeypatch.setattr("sys.ps1", "In : ", raising=False)
    values, calls = client3.get_many(["none"] * 20), []
    function = client3.memoize(ttl=600, name="abbreviated")(lambda some: calls.append(some))
    function(values)
    function.forget(list(values))
    function(values)
    assert len(calls) == 2

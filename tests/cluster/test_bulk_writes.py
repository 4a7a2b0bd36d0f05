"""Imports and restores write to all replicas, and fall back to a majority."""

from types import SimpleNamespace

import pytest
from archives import command
from processes import PATIENCE_S

import dkv
from dkv import backup
from dkv._transfer import _batches, _destination
from dkv._transfer._mirror import Mirror

FALLBACK = "writing to a majority"


@pytest.mark.slow
def test_imports_work_while_a_node_is_down_unless_they_ask_for_all(tmp_path, monkeypatch):
    file = tmp_path / "export"
    with dkv.Cluster(5) as cluster, cluster.client(write="quorum", timeout=PATIENCE_S) as client:

        def content():
            with client.snapshot() as now:
                return {key: now.read(key) for key in now.keys()}  # noqa: SIM118

        for n in range(20):
            client.put(f"string {n}", n)
            client.list(f"list {n}").append("job")
        wanted = content()
        assert command(cluster, "export", file)[0] == 0
        cluster.kill("n3")
        for options in (["--missing"], ["--restore"], ["--restore", "--delete"]):
            client.delete_many(wanted)
            client.put_many({f"surplus {n}": n for n in range(20) if "--delete" in options})
            status, text = command(cluster, "import", file, *options)
            assert (status, content()) == (0, wanted)
            assert text.count(FALLBACK) == 1
        done = backup.import_file(client, file, prefix="copy ")
        assert done.imported == 40 and FALLBACK in done.notes[0]
        monkeypatch.setattr(_batches, "ATTEMPTS", 1)
        monkeypatch.setenv("DKV_CONNECT", f"dkv://{cluster.address('n1')}?write=all")
        for where, options in ((cluster, ["--write", "all"]), (None, [])):
            status, text = command(where, "import", file, "--restore", *options)
            assert status in (3, 4) and FALLBACK not in text


@pytest.mark.parametrize(("refusals", "level"), [(2, "all"), (3, "quorum")])
def test_only_a_node_that_stays_busy_is_left_out(refusals, level):
    busy, told = dkv.BusyError("busy"), []
    replies = [[True], *[[busy]] * (refusals - 1), [True, busy]]
    to = _destination.Destination(None, None, told.append)
    to._repeat(lambda *_: replies.pop(), ["one", "other"])
    assert (replies, to.level, len(told)) == ([], level, level == "quorum")


def test_an_import_goes_on_as_long_as_it_stores_something(monkeypatch):
    def store_one(records):
        return [True] + [dkv.TimeoutError("late")] * (len(records) - 1)

    monkeypatch.setattr(_batches, "PAUSE_S", 0)
    assert _batches.repeating(store_one, [*range(2 * _batches.ATTEMPTS)]) == []
    with pytest.raises(dkv.BusyError):
        _batches.repeating(lambda _: [dkv.BusyError("busy")], ["record"])


def test_after_a_fallback_the_keys_to_delete_are_not_listed_by_one_replica(client3, monkeypatch):
    client3.put_many({f"lagging:{n}": n for n in range(5)})
    to = _destination.Destination(lambda _: client3, None, print)
    mirror = Mirror(SimpleNamespace(databases=[0]), to, 0, b"lagging:", None)
    keys = mirror.page(0, None)
    to._fall_back("a node is down")
    monkeypatch.setattr(dkv.Client, "_pages", lambda *_: pytest.fail("it asks a single replica"))
    assert len(keys) == 5 and mirror.page(0, None, 2) + mirror.page(0, keys[1]) == keys

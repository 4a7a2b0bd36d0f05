"""`dkv import --restore --delete` leaves exactly the keys of an export, within its extent."""

import io
import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from click.testing import CliRunner
from processes import PATIENCE_S

import dkv
from dkv import backup, cli
from dkv._admin.cluster_keys import change_libraries, read_libraries
from dkv._transfer import _exporting, _exports, _imports, _storing
from dkv._transfer._exports import Record
from dkv._transfer._extent import Extent
from dkv._transfer._rows import Reading

EXACTLY = ("import", "backup", "--restore", "--delete")
forms = pytest.mark.parametrize("form", [[], ["--json"]], ids=["compact", "readable"])


class Site:
    """A cluster whose keys are written as "DATABASE/NAME"."""

    def __init__(self, cluster, clients):
        self.clients, self.client = clients, clients[0]
        self.options = ["--connect", cluster.address("n1"), "--timeout", str(PATIENCE_S)]

    def run(self, *words, status=0):
        done = CliRunner().invoke(cli.main, [*words, *self.options], catch_exceptions=False)
        assert done.exit_code == status, done.output
        return done.output

    def put(self, keys):
        for key in keys.split():
            self.clients[int(key[0])].put(key[2:], "value")

    def listing(self):
        found = ((one.database, sorted(one.keys())) for one in self.clients)
        return " ".join(f"{number}/{key.decode()}" for number, keys in found for key in keys)


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(3) as cluster:
        yield cluster


@pytest.fixture
def site(cluster, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    clients = [cluster.client(timeout=PATIENCE_S, database=n, write="all") for n in range(3)]
    yield Site(cluster, clients)
    for client in clients:
        with client:
            client.delete_many(client.keys())


def ending_of(data):
    reading = Reading()
    list(_imports.read(io.BytesIO(data), reading))
    return reading.ending


@forms
def test_later_keys_go_even_from_databases_that_were_empty(site, form):
    site.put("0/a 1/b")
    site.run("export", "backup", *form)
    site.put("0/b 1/a 2/a")
    site.client.command("XADD", "stream", "*", "a", 1)
    site.client.delete("a")
    before = site.listing()
    said = site.run(*EXACTLY, "--dry-run")
    assert "4 keys would be deleted" in said and '"a" would be deleted, in database 1' in said
    assert site.listing() == before
    assert site.run(*EXACTLY) == "2 keys imported; 4 keys deleted\n"
    assert site.listing() == "0/a 1/b"


@pytest.mark.parametrize(
    ("exported", "imported", "left"),
    [
        ("--prefix a", "", "0/a1 0/b1 0/b2 0/p:a2 0/p:b2 1/b2"),
        ("--database 0", "", "0/a1 0/b1 1/a2 1/b2"),
        ("--database 1", "", "0/a1 0/a2 0/b1 0/b2 0/p:a2 0/p:b2"),
        ("--database 1 --json", "", "0/a1 0/a2 0/b1 0/b2 0/p:a2 0/p:b2"),
        ("", "--match b?", "0/a1 0/a2 0/b1 0/p:a2 0/p:b2 1/a2"),
        ("--prefix a", "--prefix p:", "0/a1 0/a2 0/b1 0/b2 0/p:a1 0/p:b2 1/a2 1/b2"),
        ("", "--prefix p: --match a*", "0/a1 0/a2 0/b1 0/b2 0/p:a1 0/p:b2 1/a2 1/b2"),
        ("--prefix a", "--database 1", "0/a1 0/a2 0/b1 0/b2 0/p:a2 0/p:b2 1/a1 1/b2"),
        ("--no-extent", "--extent all", "0/a1 0/b1"),
        (
            "--no-extent --json --prefix a",
            "--extent 0,2:a",
            "0/a1 0/b1 0/b2 0/p:a2 0/p:b2 1/a2 1/b2",
        ),
    ],
)
def test_deletions_stay_within_the_extent_and_the_options(site, exported, imported, left):
    site.put("0/a1 0/b1")
    site.run("export", "backup", *exported.split())
    site.put("0/a2 0/b2 0/p:a2 0/p:b2 1/a2 1/b2")
    site.run(*EXACTLY, *imported.split())
    assert site.listing() == left


@pytest.mark.parametrize(
    ("exported", "imported", "said"),
    [
        ("--no-extent", "", "needs --extent"),
        ("--no-extent", "--extent 1", "does not describe this file"),
        ("--no-extent", "--extent 16", "is not an extent"),
        ("--prefix a", "--extent all", "records its extent"),
        ("--csv", "--extent all", "needs a complete backup"),
        ("", "--missing", "excludes --missing"),
        ("", "--prefix a", "--match chooses keys"),
    ],
)
def test_an_unclear_request_changes_nothing(site, exported, imported, said):
    site.put("0/a1")
    site.run("export", "backup", *exported.split())
    site.client.delete("a1")
    site.put("0/a2 1/b")
    assert said in site.run(*EXACTLY, *imported.split(), status=2)
    assert site.listing() == "0/a2 1/b"


@forms
def test_all_keys_that_the_export_left_out_are_spared(site, form):
    for key in "abcde":
        site.client.command("DKV.LOAD", key, "12345678", 0, "BEGIN", 4)
    site.run("export", "backup", *form, status=5)
    site.put("0/a 0/b 0/c 0/d 0/e 0/f 1/a")
    assert "spares the keys" in site.run(*EXACTLY)
    assert site.listing() == "0/a 0/b 0/c 0/d 0/e"


def test_without_snapshots_the_import_warns_of_both_sides(site, monkeypatch):
    def refuse(*_, **__):
        raise dkv.PreconditionError("no snapshot")

    monkeypatch.setattr(_exporting, "Snapshot", refuse)
    site.put("0/a")
    site.run("export", "backup")
    site.put("0/b 2/c")
    said = site.run(*EXACTLY)
    assert "was not a snapshot" in said and "may miss" in said and site.listing() == "0/a"


def test_an_export_below_the_feature_level_keeps_its_old_format(site, monkeypatch):
    monkeypatch.setattr(_exporting, "FEATURE_LEVEL", dkv.upgrade.feature_level(site.client) + 1)
    site.run("export", "backup")
    assert Path("backup").read_bytes().startswith(_exports.MAGIC)


@pytest.mark.parametrize("write", [_exports.write_compact, _exports.write_readable])
def test_no_cut_flipped_bit_or_lost_block_passes_for_a_complete_export(write, monkeypatch):
    monkeypatch.setattr(_exports, "BLOCK_BYTES", 1)
    extent = Extent(frozenset([0, 2]), b"\xff", unfinished=frozenset([(2, b"\xff\0")]))
    parts = []
    records = [Record(b"\xff%d" % i, b"v", dkv.Version(5, 1)) for i in range(2)]
    write(records, parts.append, extent=lambda: extent)
    data = b"".join(parts).rstrip(b"\n")
    assert ending_of(data).extent == extent
    for damaged in (
        *(data[:at] for at in range(len(data))),
        *(data[:at] + bytes([data[at] ^ 4]) + data[at + 1 :] for at in range(len(data))),
        *(b"".join(parts[:at] + parts[at + 1 :]) for at in range(len(parts))),
    ):
        try:
            ending = ending_of(damaged)
        except _exports.DamagedError:
            continue
        assert not ending.is_reached, damaged


@pytest.mark.parametrize("change", [{"later": 1}, {"databases": [16]}, {"prefix_base64": None}])
def test_an_unknown_extent_is_refused_even_without_a_checksum(change):
    with pytest.raises(_exports.DamagedError, match="extent"):
        ending_of(json.dumps({"records": 0, "extent": Extent().fields() | change}).encode())


@pytest.mark.slow
def test_a_pipe_is_checked_to_its_end_first(site):
    site.put("0/a")
    site.run("export", "backup")
    site.client.delete("a")
    site.put("0/b")
    data = Path("backup").read_bytes()
    command = [sys.executable, "-m", "dkv", "import", "-", "--restore", "--delete", *site.options]
    for sent, status, left in ((data[:-1], 2, "0/b"), (data, 0, "0/a")):
        assert subprocess.run(command, input=sent, capture_output=True).returncode == status
        assert site.listing() == left


@pytest.mark.slow
def test_only_a_full_restore_deletes_later_libraries(site):
    site.run("export", "backup")
    site.run("export", "part", "--database", "0")
    code = b"#!lua name=later\nredis.register_function('f', function() return 1 end)"
    change_libraries(site.client, "LOAD", code)
    site.run("import", "part", "--restore", "--delete")
    site.run(*EXACTLY, "--match", "*")
    assert read_libraries(site.client)
    site.run(*EXACTLY)
    assert not read_libraries(site.client)


def test_python_restores_a_file_and_refuses_a_truncated_one(site):
    site.put("0/a 1/a")
    site.run("export", "backup")
    site.put("0/b 2/b")
    Path("cut").write_bytes(Path("backup").read_bytes()[:-1])
    with pytest.raises(dkv.InvalidArgumentError, match="ends too early"):
        backup.import_file(site.client, "cut", restore=True, delete=True)
    with pytest.raises(dkv.InvalidArgumentError, match="needs --restore"):
        backup.import_file(site.client, "backup", delete=True)
    done = backup.import_file(site.client, "backup", restore=True, delete=True)
    assert done == backup.Import(2, 0, 2, 0, ()) and site.listing() == "0/a 1/a"


@pytest.mark.slow
def test_a_file_from_an_archive_covers_only_the_chosen_keys(site):
    site.put("0/a1 0/b1")
    backup.run(site.client, "archive", once=True)
    backup.export("archive", "backup", match="a*", database=0, prefix="p:")
    site.put("0/p:a2 0/p:b2 1/p:a2")
    site.run(*EXACTLY)
    assert site.listing() == "0/a1 0/b1 0/p:a1 0/p:b2 1/p:a2"


@pytest.mark.parametrize("is_overtaken", [False, True])
def test_small_collections_are_restored_in_one_batch(site, monkeypatch, is_overtaken):
    """Only keys that have changed after the first one was written need requests of their own."""
    keys, replace, singles = {b"%d" % i for i in range(10)}, _storing._replace, []

    def push(some, item):
        for key in some:
            site.client.list(key).append(item)

    def replace_one(client, record, write):
        singles.append(record.key)
        replace(client, record, write)
        if is_overtaken and len(singles) == 1:
            push(keys - {record.key}, "newest")
        return True

    push(keys, "old")
    site.run("export", "backup")
    push(keys, "new")
    monkeypatch.setattr(_storing, "_replace", replace_one)
    assert site.run("import", "backup", "--restore") == "10 keys imported\n"
    assert all(list(site.client.list(key)) == [b"old"] for key in keys)
    assert (len(singles) > len(keys) / 2) == is_overtaken


@pytest.mark.parametrize("write", ["one", "all"])
def test_restored_queues_wake_their_workers(site, write):
    queues = [site.client.list(name) for name in "abc"]
    for queue in queues:
        queue.append("job")
    site.run("export", "backup")
    site.client.delete_many(["a", "b", "c"])
    with ThreadPoolExecutor(len(queues)) as threads:
        jobs = threads.map(lambda queue: queue.popleft(timeout=PATIENCE_S), queues)
        site.run(*EXACTLY, "--write", write)
        assert list(jobs) == [b"job"] * 3

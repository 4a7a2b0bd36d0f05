"""Streams and collections that are trees: listings, watches, the shell, exports and imports."""

import io
import json
import time
import tracemalloc

import pytest
from click.testing import CliRunner
from processes import PATIENCE_S, wait_for_status
from redis_clients import connect

import dkv
from dkv import cli
from dkv._client import encoding
from dkv._client.encoding import VALUE_MAX, Type
from dkv._client.listing import START, Form
from dkv._transfer import _exports, _imports, _large, _parts, _streams
from dkv._transfer._exports import Record
from dkv._transfer._parts import Parts
from dkv._transfer._rows import NEW, Reading

FORMS = {"compact": [], "json": ["--json"], "csv": ["--csv"]}
ID = b"12345678"


def item(i):
    return b"\xff%0400d" % i


def fill(client, kind, key, n):
    """3,000 items have more than 1 MiB. Returns them as `content` does."""
    items = [item(i) for i in range(n)]
    if kind == "hash":
        expected = {str(i): one for i, one in enumerate(items)}
    elif kind == "sorted_set":
        expected = {one: -i / 3 for i, one in enumerate(items)}
    else:
        expected = items
    target, listed = getattr(client, kind)(key), list(dict_items(expected))
    for at in range(0, n, 2000):
        (target.extend if kind == "list" else target.update)(listed[at : at + 2000])
    return set(items) if kind == "set" else expected


def dict_items(items):
    return items.items() if isinstance(items, dict) else items


def content(client, kind, key):
    found = getattr(client, kind)(key)
    return (
        {"set": set, "list": list}[kind](found) if kind in ("set", "list") else dict(found.items())
    )


def fill_stream(client, key, n):
    """With a gap, a pending entry that was deleted, an idle consumer and two groups."""
    for i in range(1, n + 1):
        client.command("XADD", key, f"{i}-1", "n", i, b"\xff", item(i) * (200 if n > 10 else 1))
    client.command("XGROUP", "CREATE", key, b"g\xff", "0")
    client.command("XGROUP", "CREATE", key, "late", "3-0")
    client.command("XGROUP", "CREATECONSUMER", key, "late", "idle")
    for consumer in ("b", "a"):
        client.command("XREADGROUP", "GROUP", b"g\xff", consumer, "COUNT", 2, "STREAMS", key, ">")
    client.command("XCLAIM", key, b"g\xff", "a", 0, "1-1")
    client.command("XDEL", key, "2-1", f"{n}-1")


def stream_state(client, key):
    return client.command("XINFO", "STREAM", key, "FULL", "COUNT", 0)


@pytest.fixture(scope="module")
def other():
    """Two nodes are no replicas of a key."""
    with dkv.Cluster(4, 2) as cluster:
        yield cluster


@pytest.fixture
def target(other):
    with other.client(timeout=PATIENCE_S) as client:
        client.delete_many(client.keys())
        yield client


def run(cluster, *words, status=0, stdin=None):
    words = [*map(str, words), "--connect", cluster.address("n1")]
    done = CliRunner().invoke(cli.main, words, input=stdin, catch_exceptions=False)
    assert done.exit_code == status, done.output[-500:]
    return done.output


KINDS = ("hash", "set", "sorted_set", "list")


@pytest.fixture(scope="module")
def source(cluster3):
    """What the keys with the prefix "all:" hold."""
    with cluster3.client(timeout=PATIENCE_S) as client:
        expected = {
            (kind, f"all:{kind} {n}"): fill(client, kind, f"all:{kind} {n}", n)
            for kind in KINDS
            for n in (100, 3000)
        }
        fill_stream(client, "all:short", 6)
        fill_stream(client, "all:long", 16)
        client.command("XGROUP", "CREATE", "all:empty", "g", "$", "MKSTREAM")
        client.put("all:string", "text")
        for key in ("all:list 3000", "all:short"):
            client.command("EXPIRE", key, 3600)
    return expected


# ---- listings, gets and watches ----


def test_up_to_a_mib_clients_get_the_flat_value(target):
    n = (VALUE_MAX - 4) // (len(item(0)) + 4)
    items = fill(target, "list", "full", n)
    items.append(bytes(VALUE_MAX - encoding.size(items) - 4))
    target.list("full").append(items[-1])
    flat = {b"full": encoding.encode(Type.LIST, items)}
    for i in range(30):  # several on a page, and more than fit
        members = fill(target, "set", f"set {i}", 300)
        flat[b"set %d" % i] = encoding.encode(Type.SET, list(members))
    pages = list(target._pages(Form.RECORDS).pages(START))
    assert sorted(one[:2] for page in pages for one in page.items) == sorted(flat.items())
    assert max(sum(len(one[1]) for one in page.items) for page in pages) == VALUE_MAX
    assert target._native.get_record(b"full", 0, 1000 * PATIENCE_S)[0] == flat[b"full"]
    with target.watch("full", timeout=PATIENCE_S) as watch:
        assert next(watch).value == items
        target.list("full")[-1] += b"!"
        assert next(watch) == ("full", [*items[:-1], items[-1] + b"!"], True)
        target.list("full").pop()
        assert next(watch).value == items[:-1]


def test_a_watch_sees_no_change_if_only_the_pages_differ(target):
    fields = fill(target, "hash", "same", 100)
    with target.watch("same", timeout=PATIENCE_S) as watch:
        assert next(watch).value == fields
        script = "redis.call('DEL', KEYS[1]) redis.call('HSET', KEYS[1], unpack(ARGV))"
        target.command("EVAL", script, 1, "same", *(one for two in fields.items() for one in two))
        watch._timeout = 0.5
        with pytest.raises(dkv.TimeoutError):
            next(watch)


@pytest.mark.slow
def test_listings_and_the_shell_know_all_types(source, cluster3, client3):
    lines = run(cluster3, "ls", "all:", "-l").splitlines()
    assert len(lines) == 12 and {"zset   all:sorted_set 3000", "stream all:empty"} < set(lines)
    assert len(run(cluster3, "ls", "all:", "--type", "stream").splitlines()) == 3
    assert dict(client3.scan("all:")) == {b"all:string": b"text"}
    assert 3000 < client3.ttl("all:list 3000") <= 3600 and client3.ttl("all:long") is None
    assert "all:long" in client3
    with pytest.raises(dkv.WrongTypeError, match="stream"):
        client3.get("all:long")
    assert len(json.loads(run(cluster3, "get", "all:hash 100"))["items_base64"]) == 100
    parts = list(map(json.loads, run(cluster3, "get", "all:hash 3000").splitlines()))
    assert sum(len(part["items_base64"]) for part in parts) == 3000
    assert [part.get("more") for part in parts] == [True] * (len(parts) - 1) + [None]
    assert json.loads(run(cluster3, "get", "all:empty")) == {
        "type": "stream",
        "items": [
            {"group": "g", "last_id": "0-0", "entries_read": None},
            {"last_id": "0-0", "max_deleted_id": "0-0", "entries_added": 0},
        ],
    }
    run(cluster3, "verify")


def test_redis_clients_list_all_types(other, target):
    fill(target, "list", "list", 3000)
    fill(target, "sorted_set", "zset", 100)
    target.command("XADD", "stream", "*", "a", 1)
    with connect(other, "n1") as client:
        assert sorted(client.keys()) == ["list", "stream", "zset"] and client.dbsize() == 3
        for name in ("list", "stream", "zset"):
            assert list(client.scan_iter(_type=name)) == [name] == [client.type(name)]


# ---- files ----


@pytest.mark.slow
@pytest.mark.parametrize("form", FORMS)
def test_an_export_moves_everything(form, source, cluster3, client3, other, target, tmp_path):
    file = tmp_path / "backup"
    assert run(cluster3, "export", file, "--prefix", "all:", *FORMS[form]) == "12 keys exported\n"
    assert run(other, "import", file, "--prefix", form) == "12 keys imported\n"
    for (kind, key), expected in source.items():
        assert content(target, kind, form + key) == expected
    assert target.sorted_set(f"{form}all:sorted_set 3000").rank(item(0)) == 2999
    for key in ("all:short", "all:long", "all:empty"):
        assert stream_state(target, form + key) == stream_state(client3, key)
    for key in ("all:list 3000", "all:short", "all:long"):
        assert target.command("PEXPIRETIME", form + key) == client3.command("PEXPIRETIME", key)
    assert target.command("XACK", f"{form}all:short", b"g\xff", "1-1", "2-1", "5-1") == 2
    assert target.command("XADD", f"{form}all:short", "6-*", "a", "b") == b"6-2"


def test_only_files_with_parts_have_format_4(source, cluster3, tmp_path):
    file = tmp_path / "backup"
    for prefix, number in (("all:string", 2), ("all:set 100", 3), ("all:set 3000", 4)):
        run(cluster3, "export", file, "--prefix", prefix, "--no-extent")
        assert file.read_bytes().startswith(b"dkv export %d\n" % number)


@pytest.mark.slow
def test_a_tree_below_a_mib_can_be_imported_into_its_own_cluster(other, target, tmp_path):
    items = fill(target, "list", "jobs", 100)
    run(other, "export", tmp_path / "backup")
    assert run(other, "import", tmp_path / "backup") == "1 key imported\n"
    assert list(target.list("jobs")) == items


@pytest.mark.slow
def test_later_changes_stay_unless_the_import_restores(other, target, tmp_path):
    file = tmp_path / "backup"
    items = fill(target, "list", "jobs", 3000)
    run(other, "export", file)
    assert run(other, "import", file) == "1 key imported\n"
    target.list("jobs").popleft()
    assert "0 keys imported; 1 key skipped" in run(other, "import", file)
    assert list(target.list("jobs")) == items[1:]
    run(other, "import", file, "--restore")
    assert list(target.list("jobs")) == items


def test_an_expired_stream_of_a_backup_does_not_outrank_a_later_backup(other, target, tmp_path):
    older, newer = tmp_path / "older", tmp_path / "newer"
    version = target.put("stamp", "").version
    parts = Parts.of(Type.STREAM, [{"id": "1-0", "fields": ["a", "b"]}])
    for file, later, expires_ms in ((older, 0, 1_700_000_000_000), (newer, 1 << 16, 0)):
        stamp = dkv.Version(version[0] - (2 << 16) + later, version[1])
        with file.open("wb") as out:
            record = Record(b"renewed", b"", stamp, expires_ms, Type.STREAM, 0, parts)
            _exports.write_compact([record], out.write)
    assert "1 key had already expired" in run(other, "import", older)
    assert run(other, "import", newer) == "1 key imported\n"
    assert len(target.stream("renewed")) == 1


def interfere(monkeypatch, after, action):
    """Calls `action` once, before the request that follows so many others."""
    real, calls = _large._run, iter(range(1 << 30))

    def instead(*arguments, **options):
        if next(calls) == after:
            action()
        return real(*arguments, **options)

    monkeypatch.setattr(_large, "_run", instead)


def exported(record):
    return [one for part in record.parts for one in encoding.decode(Type.LIST, part)]


def test_an_export_shows_one_moment_of_a_key(target, monkeypatch):
    items = fill(target, "list", "jobs", 3000)
    jobs = target.list("jobs")
    interfere(monkeypatch, 2, lambda: (jobs.trim(100, -100), jobs.append("new")))
    assert exported(_large.read(target, b"jobs")) == items and len(jobs) == 2801


def test_an_export_begins_a_key_again_after_a_failure(target, monkeypatch):
    items = fill(target, "list", "jobs", 3000)

    def fail():
        target.list("jobs").popleft()
        raise dkv.UnavailableError("a page is gone")

    interfere(monkeypatch, 2, fail)
    assert exported(_large.read(target, b"jobs")) == items[1:]


@pytest.mark.long
def test_pages_stay_as_long_as_an_export_reads_them(other, target):
    fill(target, "list", "jobs", 3000)
    handle = target.command("DKV.DUMP", "jobs")[2]
    target.delete("jobs")
    for place in range(0, 3000, 200):  # longer than a sweep waits
        part = target.command("DKV.DUMP", "jobs", handle, 0, place)
        assert encoding.decode(Type.LIST, part)[0] == item(place)
        time.sleep(1)
    for node in other.nodes:
        wait_for_status(target, node, lambda status: not status.pages)
    with pytest.raises(dkv.UnavailableError, match="page"):
        target.command("DKV.DUMP", "jobs", handle, 0, 1000)


def test_half_an_import_is_no_key_and_the_next_one_replaces_it(
    other, target, source, cluster3, tmp_path, monkeypatch
):
    file, key = tmp_path / "backup", "all:hash 3000"
    run(cluster3, "export", file, "--prefix", key)

    def fail():
        raise dkv.PermissionDeniedError("the end of this import")

    interfere(monkeypatch, 4, fail)
    assert "the end of this import" in run(other, "import", file, status=5)
    for command in (("HLEN",), ("HSCAN", 0), ("HSET", "a", 1), ("RENAME", "another")):
        with pytest.raises(dkv.InvalidArgumentError, match="import of this key has not ended"):
            target.command(command[0], key, *command[1:])
    assert target._native.get_record(key.encode(), 0, 1000 * PATIENCE_S)[0] == b""
    assert "has not ended" in run(other, "get", key, status=5)
    output = run(other, "export", tmp_path / "second", status=5)
    assert output.startswith("0 keys exported") and f'has not ended: "{key}"' in output
    assert run(other, "import", file) == "1 key imported\n"
    assert content(target, "hash", key) == source["hash", key]


def test_the_steps_of_an_import_are_checked(target):
    def load(given, *words, name=ID):
        return target.command("DKV.LOAD", "key", name, given, *words)

    first = encoding.encode(Type.ZSET, {b"a": 1, b"b": 2})
    load(0, "BEGIN", int(Type.ZSET))
    for words, said in (
        ((0, "END", "", 0), "make no sorted set"),
        ((1, "ADD", 0, first), "left out a part"),
        ((0, "ADD", 0, first[:-1]), "no sorted set"),
        ((0, "ADD", 1, first), "syntax"),
        ((0, "BEGIN", 9), "syntax"),
    ):
        with pytest.raises(dkv.InvalidArgumentError, match=said):
            load(*words)
    load(0, "ADD", 0, first)
    load(0, "ADD", 0, first)  # a repeat
    with pytest.raises(dkv.InvalidArgumentError, match="another client"):
        load(2, "ADD", 0, first, name=b"87654321")
    load(2, "ADD", 0, encoding.encode(Type.ZSET, {b"a": 3, b"b": 2, b"c": 0}))
    with pytest.raises(dkv.InvalidArgumentError, match="left out a part"):
        load(2, "END", "", 0)
    load(5, "END", "", 0)
    assert list(target.sorted_set("key").items()) == [(b"c", 0), (b"b", 2), (b"a", 3)]
    with pytest.raises(dkv.InvalidArgumentError, match="another client"):
        load(5, "ADD", 0, first)
    with pytest.raises(dkv.InvalidArgumentError, match="invalid handle"):
        target.command("DKV.DUMP", "key", "junk", 0, 0)


@pytest.mark.slow
def test_items_that_touch_too_many_pages_are_sent_in_halves(target):
    large = [(b"large %d" % i, bytes(200_000)) for i in range(150)]
    small = [(b"%d" % i, b"") for i in range(2000)]
    parts = Parts(Type.HASH)
    for some in (*([pair] for pair in large), small):
        parts.add(encoding.encode(Type.HASH, some))
    assert _large.store(target, Record(b"key", b"", NEW, 0, Type.HASH), parts, "all")
    assert len(target.hash("key")) == 2150


def read(data):
    return list(_imports.read(io.BytesIO(data), Reading()))


def lines(*objects):
    return "\n".join(json.dumps({"key": "k"} | one) for one in objects).encode()


def stream(*rows):
    return lines({"type": "stream", "items": list(rows)})


ENTRY = {"id": "1-1", "fields": ["a", 1]}
PENDING = {"group": "g", "consumer": "c", "id": "1-1", "delivered_ms": 1, "deliveries": 1}
SOME = {"type": "list", "items": ["a"], "more": True}


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (lines(SOME), "lacks the last part of the key 'k'"),
        (lines(SOME, {"key": "other", "type": "list", "items": ["a"]}), "lacks the last part"),
        (lines(SOME | {"more": 1}), "line 1 has a .more. that is neither"),
        (b"key,value,escaped,type\nk,[1],,list+\n", "lacks the last part"),
        (lines({"type": "set", "items": ["a" * (VALUE_MAX + 1)]}), "line 1 has a set with an item"),
        (stream(ENTRY, ENTRY), "the stream 'k' has the id 1-1, which is not above"),
        (stream(ENTRY | {"id": 1}), "the id 1, which is not like"),
        (stream(ENTRY | {"fields": ["a"]}), "line 1 has a stream with an entry whose"),
        (stream(ENTRY | {"fields": ["a", "b" * VALUE_MAX]}), "an entry of more than"),
        (stream({"what": 1}), "an item that dkv does not know"),
        (stream(PENDING), "whose consumer it lacks"),
        (stream(PENDING | {"deliveries": -1}), "no whole number"),
        (stream({"group": "g", "consumer": "c", "seen_ms": 1}), "whose group it lacks"),
        (stream(ENTRY, {"last_id": "1-0", "max_deleted_id": "0-0", "entries_added": 1}), "more"),
    ],
    ids=range(14),
)
def test_bad_parts_are_refused(data, said, monkeypatch):
    monkeypatch.setattr(_parts, "LONG_MAX", VALUE_MAX)
    monkeypatch.setattr(_streams, "ENTRY_MAX", VALUE_MAX)
    with pytest.raises(_exports.DamagedError, match=said):
        read(data)


def test_a_compact_file_needs_each_part_and_only_rows_in_a_stream():
    first = Record(b"k", encoding.encode(Type.SET, [b"a"]), NEW, 0, Type.SET, has_more=True)
    for record, said in (
        (first, "lacks the last part"),
        (first._replace(type=Type.STREAM), "the stream 'k' has a part that is no JSON"),
    ):
        file = io.BytesIO()
        _exports.write_compact([Record(b"before", b"", NEW), record], file.write)
        with pytest.raises(_exports.DamagedError, match=said):
            read(file.getvalue())


def test_people_can_write_streams_and_large_collections(other, target):
    numbers = list(range(150_000))
    data = stream(ENTRY) + b"\n" + lines({"key": "l", "type": "list", "items": numbers})
    assert run(other, "import", "-", stdin=data) == "2 keys imported\n"
    assert target.command("XRANGE", "k", "-", "+") == [[b"1-1", [b"a", b"1"]]]
    assert list(target.list("l", codec="json")) == numbers


@pytest.mark.slow
def test_a_key_passes_through_files_in_bounded_memory(other, target, tmp_path):
    file = tmp_path / "backup"
    for _ in range(24):
        target.list("large").extend([bytes(100_000)] * 10)
    tracemalloc.start()
    try:
        run(other, "export", file)
        run(other, "import", file, "--prefix", "copy of ")
        count = sum(1 for _ in target.list("copy of large"))
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert count == 240 and peak < 16 << 20

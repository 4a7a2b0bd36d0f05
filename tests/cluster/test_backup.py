"""`dkv export` and `dkv import` with real clusters, and with damaged files."""

import gzip
import io
import json
import math
import os
import struct
import subprocess
import sys
import zlib

import pytest
from click.testing import CliRunner

import dkv
from dkv import cli
from dkv._client import encoding
from dkv._client.encoding import Type
from dkv._transfer import _exports, _imports, _storing, _tables
from dkv._transfer._batches import BATCH_RECORDS
from dkv._transfer._exports import Record
from dkv._transfer._output import output
from dkv._transfer._rows import NEW, Reading

ITEMS = {b"key %d" % i: b"value %d" % i * 30 for i in range(20_000)} | {
    "schlüssel".encode(): "größe".encode(),
    bytes(range(256)): bytes(range(256)),
    b"empty": b"",
    b"large": bytes(1024 * 1024),
}
RECORDS = [
    Record(b"key", b"value", dkv.Version(1 << 40, 7)),
    Record(b"\xff", b"", dkv.Version(2, 2**64 - 1)),
    Record("schlüssel".encode(), b"\x00\xff", dkv.Version(3, 1)),
]
COLLECTIONS = {
    b"hash": (Type.HASH, {b"": b"=1", b"a": "Zoë".encode(), b"ab": b'"\n'}),
    b"binary": (Type.HASH, {b"\xff": bytes(range(256)), b"\xc3": b"\xab"}),
    b"set": (Type.SET, [b"", b"10", b"9"]),
    b"zset": (Type.ZSET, {b"z": -math.inf, b"a": 0.1, b"b": 0.1, b"\xff": 1e300, b"c": math.inf}),
    b"list": (Type.LIST, [b"b", b"a", b"b", b""]),
}
TYPED = [
    Record(key, encoding.encode(kind, content), dkv.Version(5, 1), 0, kind, i % 3)
    for i, (key, (kind, content)) in enumerate(COLLECTIONS.items())
]


@pytest.fixture(scope="module")
def run():
    """Runs `dkv ...` against a cluster."""

    def run(cluster, *arguments, stdin=None, source=None):
        return subprocess.run(
            [sys.executable, "-m", "dkv", *arguments],
            input=stdin,
            stdin=source,
            capture_output=True,
            env=os.environ | {"DKV_CONNECT": ",".join(cluster.addresses.values())},
            timeout=120,
        )

    return run


@pytest.fixture(scope="module")
def five():
    with dkv.Cluster(5) as cluster, cluster.client() as client:
        client.put_many(ITEMS)
        yield cluster


@pytest.mark.slow
@pytest.mark.parametrize("form", [[], ["--json"]], ids=["compact", "readable"])
def test_an_export_moves_all_data_to_another_cluster(form, five, run, tmp_path):
    file = tmp_path / "backup"
    assert run(five, "export", str(file), *form).stderr == b"20,004 keys exported\n"
    with dkv.Cluster(2, 1) as small, small.client() as client:
        done = run(small, "import", str(file))
        assert (done.returncode, done.stderr) == (0, b"20,004 keys imported\n")
        assert dict(client.scan()) == ITEMS
    assert list(tmp_path.iterdir()) == [file]


@pytest.mark.slow
@pytest.mark.parametrize("form", [[], ["--json"], ["--csv"]], ids=["compact", "readable", "table"])
def test_collections_are_restored_whole(form, dkv_cluster, dkv_client, run, tmp_path):
    def call(*words):
        done = CliRunner().invoke(cli.main, words, catch_exceptions=False)
        assert done.exit_code == 0, done.output
        return done.output

    def contents():
        return {key: dkv_client._native.get_record(key, 2, 5000)[::3] for key in COLLECTIONS}

    dkv_client.hash("hash").update(
        {name.decode(): one for name, one in COLLECTIONS[b"hash"][1].items()}
    )
    dkv_client.command("HSET", "binary", *sum(COLLECTIONS[b"binary"][1].items(), ()))
    dkv_client.set("set").update(COLLECTIONS[b"set"][1])
    dkv_client.sorted_set("zset").update(COLLECTIONS[b"zset"][1])
    dkv_client.list("list").extend(COLLECTIONS[b"list"][1])
    dkv_client.expire("list", 3600)
    expected = {record.key: (record.value, record.type) for record in TYPED}
    assert contents() == expected
    assert call("get", "set") == '{"type": "set", "items": ["", "10", "9"]}\n'
    file = str(tmp_path / "backup")
    assert run(dkv_cluster, "export", file, *form).returncode == 0
    with dkv.Cluster(1) as other, other.client() as client:
        assert call("import", file, "--connect", other.address("n1")) == "5 keys imported\n"
        assert client.set("set") == {b"", b"9", b"10"} and 3000 < client.ttl("list") <= 3600
    dkv_client.put("hash", "a string", ttl=60)
    dkv_client.set("set").add("more")
    dkv_client.delete("list")
    assert call("import", "--restore", file) == "5 keys imported\n"
    assert contents() == expected
    assert dkv_client.ttl("hash") is None and 3000 < dkv_client.ttl("list") <= 3600


@pytest.mark.slow
@pytest.mark.alone
def test_a_full_sorted_set_is_restored_although_its_command_is_too_long(client3):
    scores = {i.to_bytes(3, "big"): -(i + 1) / 7e300 for i in range(69_000)}
    record = Record(b"full", encoding.encode(Type.ZSET, scores), NEW, 0, Type.ZSET)
    assert len(list(_storing._parts(record))) == 2
    assert _storing.store(client3, [record], "all", as_new=True) == [True]
    assert client3.sorted_set("full") == scores
    client3.delete("full")


def test_two_exports_to_one_file_leave_a_complete_one(tmp_path):
    file = tmp_path / "backup"
    with output(str(file)) as first:
        first.write(b"first")
        with output(str(file)) as second:
            second.write(b"2")
        assert file.read_bytes() == b"2" and file.stat().st_mode & 0o777 == 0o600
    with pytest.raises(OSError, match="full"), output(str(file)):
        raise OSError("the disk is full")
    assert file.read_bytes() == b"first" and list(tmp_path.iterdir()) == [file]
    file.chmod(0o640)
    with output(str(file)):
        pass
    assert file.stat().st_mode & 0o777 == 0o640


@pytest.mark.slow
def test_standard_input_and_output(five, run):
    exported = run(five, "export", "-").stdout
    with dkv.Cluster(1) as small, small.client() as client:
        assert run(small, "import", "-", stdin=exported).returncode == 0
        assert dict(client.scan()) == ITEMS
        done = run(small, "import", "-", stdin=exported[:-1000])
        assert (
            done.returncode == 2 and b"ends too early; imported before: 15,000 keys" in done.stderr
        )


def test_an_import_keeps_newer_data_unless_it_restores(cluster3, client3, run, tmp_path):
    file = str(tmp_path / "backup")
    client3.put_many({"stays": b"old", "changed": b"old", "deleted": b"old"})
    assert run(cluster3, "export", file).returncode == 0
    client3.put("changed", b"new")
    client3.put("later", b"new")
    client3.delete("deleted")

    done = run(cluster3, "import", file)
    assert done.returncode == 0
    summary, which, advice = done.stderr.decode().splitlines()
    assert summary == "1 key imported; 2 keys skipped"
    assert '"changed"' in which and '"deleted"' in which and '"stays"' not in which
    assert "--restore" in advice and "--missing" in advice
    assert dict(client3.scan()) == {b"stays": b"old", b"changed": b"new", b"later": b"new"}

    assert run(cluster3, "import", "--restore", file).stderr == b"3 keys imported\n"
    assert dict(client3.scan()) == {
        b"stays": b"old",
        b"changed": b"old",
        b"deleted": b"old",
        b"later": b"new",
    }
    assert client3.verify().converged


@pytest.mark.slow
def test_an_import_without_a_replica(run, tmp_path):
    """It works at level quorum. The missing node gets the values when it is back."""
    file = tmp_path / "backup"
    file.write_bytes(compact())
    with dkv.Cluster(3) as cluster, cluster.client() as client:
        cluster.kill("n2")
        assert run(cluster, "import", "--write", "quorum", str(file)).returncode == 0
        cluster.start("n2")
        assert client.verify(timeout=30).converged
        assert dict(client.scan()) == {record.key: record.value for record in RECORDS}


def test_a_write_from_the_future_is_refused(cluster3, client3, run):
    """Its version would be newer than all that clients write until then."""
    record = Record(b"key from the future", b"value", dkv.Version(1 << 63, 7))
    done = run(cluster3, "import", "-", stdin=compact([record]))
    assert done.returncode == 5 and b"from the future" in done.stderr
    assert record.key not in client3


def test_a_damaged_file_changes_nothing(cluster3, client3, run, tmp_path):
    file = tmp_path / "backup"
    file.write_bytes(compact()[:-9])
    done = run(cluster3, "import", str(file))
    assert done.returncode == 2 and b"the file ends too early" in done.stderr
    assert b"key" not in client3


@pytest.mark.slow
def test_something_unknown_changes_nothing(cluster3, client3, run, tmp_path):
    """Even after the first batch, unless the file comes through a pipe."""
    records = [Record(b"known %d" % i, b"", dkv.Version(1, 1)) for i in range(BATCH_RECORDS + 1)]
    *lines, last, _ = readable(records).splitlines(keepends=True)
    data = with_last_line([*lines, last.replace(b"{", b'{"codec": "zstd", ')])
    file = tmp_path / "backup"
    file.write_bytes(data)
    said = b'line 5,001 has the field "codec"'
    with file.open("rb") as source:
        for done in (run(cluster3, "import", file), run(cluster3, "import", "-", source=source)):
            assert done.returncode == 2 and said in done.stderr
    done = run(cluster3, "import", "-", stdin=compact(records).replace(b"2", b"8", 1))
    assert done.returncode == 2 and b"this export has format 8" in done.stderr
    assert not list(client3.keys("known"))
    done = run(cluster3, "import", "-", stdin=data)
    assert done.returncode == 2 and said in done.stderr and b"before: 5,000 keys" in done.stderr


def test_a_file_as_the_standard_input_is_read_from_its_position(cluster3, client3, run, tmp_path):
    file = tmp_path / "backup"
    file.write_bytes(b"head" + compact())
    with file.open("rb", buffering=0) as source:
        source.seek(4)
        assert run(cluster3, "import", "-", source=source).stderr == b"3 keys imported\n"
    assert client3.get("key") == b"value"


def test_a_failed_export_keeps_the_old_file(run, tmp_path):
    file = tmp_path / "backup"
    file.write_bytes(b"old")
    with dkv.Cluster(1) as cluster:
        cluster.kill("n1")
        assert run(cluster, "export", str(file), "--timeout", "0.5").returncode == 3
    assert file.read_bytes() == b"old" and list(tmp_path.iterdir()) == [file]


@pytest.mark.slow
def test_links_and_pipes_stay_what_they_are(cluster3, client3, run, tmp_path):
    client3.put("key", b"value")
    target, link, pipe = tmp_path / "target", tmp_path / "link", tmp_path / "pipe"
    link.symlink_to(target)
    assert run(cluster3, "export", str(link)).returncode == 0
    assert link.is_symlink() and read(target.read_bytes())
    os.mkfifo(pipe)
    reader = subprocess.Popen(["cat", str(pipe)], stdout=subprocess.PIPE)
    assert run(cluster3, "export", str(pipe)).returncode == 0
    assert read(reader.communicate()[0]) and pipe.is_fifo()


# ---- files ----


def compact(records=RECORDS):
    file = io.BytesIO()
    assert _exports.write_compact(records, file.write) == len(records)
    return file.getvalue()


def readable(records=RECORDS):
    file = io.BytesIO()
    assert _exports.write_readable(records, file.write) == len(records)
    return file.getvalue()


def with_last_line(lines):
    data = b"".join(lines)
    return data + json.dumps({"records": len(lines), "crc32": zlib.crc32(data)}).encode()


def read(data):
    return list(_imports.read(io.BytesIO(data), Reading()))


@pytest.mark.parametrize("write", [compact, readable])
def test_files_return_what_was_written(write):
    assert read(write()) == RECORDS
    assert read(write([])) == []
    many = [Record(b"%d" % i, bytes(100_000), dkv.Version(i + 1, 1)) for i in range(50)]
    assert read(write(many)) == many


@pytest.mark.slow
@pytest.mark.parametrize("write", [compact, readable])
def test_format_3_begins_where_it_is_needed(write):
    mark = _exports.TYPED_MAGIC if write is compact else b'{"format": 3}\n'
    large = Record(b"large", bytes(1 << 20), dkv.Version(1, 1))
    assert mark not in write() and write(TYPED).startswith(mark)
    for typed in (TYPED, [RECORDS[0]._replace(database=15)]):
        records = [large, *typed, large, *RECORDS, *typed]
        data = write(records)
        assert read(data) == records and data.count(mark) == 1 and not data.startswith(mark)
        for cut in (data.index(mark), data.index(mark) + len(mark)):
            with pytest.raises(_exports.DamagedError, match="ends too early"):
                read(data[:cut])
        with pytest.raises(_exports.DamagedError, match="has format 8"):
            read(data.replace(mark, mark.replace(b"3", b"8")))


def test_a_table_returns_collections_and_databases():
    written = [record._replace(version=NEW) for record in (*TYPED, *RECORDS)]
    file = io.BytesIO()
    _tables.write(written, file.write)
    assert read(file.getvalue()) == written
    assert read(b"key,value,type,database\na,1,fruit,shop\n") == [Record(b"a", b"1", NEW)]


@pytest.mark.parametrize(
    "change",
    [
        {"type": 6},
        {"database": 16},
        {"value": b""},
        {"value": bytes(4)},
        {"value": b"\xff" * 8},
        {"value": struct.pack("<III", 2, 1, 2) + b"ba"},
        {"value": struct.pack("<III", 2, 1, 2) + b"aa"},
        {"value": struct.pack("<II", 1, 1) + b"ab"},
        {"value": struct.pack("<IId", 1, 8, math.nan), "type": Type.ZSET},
        {"value": struct.pack("<II", 1, 1) + b"a", "type": Type.ZSET},
    ],
)
def test_a_collection_that_no_node_would_take_is_refused(change):
    with pytest.raises(_exports.DamagedError, match="something other than records"):
        read(compact([TYPED[2]._replace(**change)]))


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ('"items": ["a"]', 'needs a "type"'),
        ('"type": "string", "items": ["a"]', 'needs a "type"'),
        ('"type": "set", "items": []', "array that is not empty"),
        ('"type": "hash", "items": ["a"]', "must be a JSON object"),
        ('"type": "list", "items": [null]', "null among"),
        ('"type": "zset", "items": {"a": "many"}', "no number"),
        ('"type": "zset", "items": {"a": "nan"}', "no number"),
        ('"type": "set", "items_base64": [1]', "not Base64"),
        ('"type": "set", "items": ["a"], "items_base64": ["YQ=="]', "both"),
        ('"type": "hash", "items_base64": {"YQ==": "", "YR==": ""}', "same name"),
        ('"type": "zset", "items": {"a": 1e999}', "too large"),
        ('"type": "zset", "items": [["a", 1], ["a", 2]]', "same name"),
        ('"value": 1, "database": 16', "write 0 to 15"),
        ('"value": 1, "database": true', "write 0 to 15"),
    ],
)
def test_a_wrong_collection_in_a_line_is_refused(fields, said):
    with pytest.raises(_exports.DamagedError, match=f"line 1 .*{said}"):
        read(b'{"key": "k", %s}' % fields.encode())


def test_type_and_items_next_to_a_value_can_be_other_fields():
    line = b'{"key": "k", "value": 1, "type": "fruit", "items": [1]}'
    assert read(line) == [Record(b"k", b"1", NEW)]


@pytest.mark.slow
@pytest.mark.parametrize("write", [compact, readable])
@pytest.mark.parametrize("records", [RECORDS, [RECORDS[0], *TYPED[2:4]]], ids=["strings", "typed"])
def test_every_missing_or_changed_byte_is_noticed(write, records):
    data = write(records)
    for end in range(len(data) - (write is readable)):  # the last line may lack its end
        with pytest.raises(_exports.DamagedError):
            read(data[:end])
    for at in range(len(data)):
        for bit in (0, 3, 7):
            damaged = bytearray(data)
            damaged[at] ^= 1 << bit
            try:
                assert read(bytes(damaged)) == records
            except _exports.DamagedError:
                continue


@pytest.mark.parametrize("write", [compact, readable])
def test_two_joined_files_are_refused(write):
    with pytest.raises(_exports.DamagedError, match="continues"):
        read(write() + write())


def test_a_readable_file_may_be_edited():
    *lines, last = readable().splitlines(keepends=True)
    lines[0] = lines[0].replace(b"value", b"VALUE", 2).replace(b"VALUE", b"value", 1)
    with pytest.raises(_exports.DamagedError, match="remove"):
        read(b"".join([*lines, last]))
    end = json.dumps({"records": len(lines)}).encode()
    assert read(b"".join([*lines, end]))[0].value == b"VALUE"


@pytest.mark.parametrize("number", ["null", '"one"', "1e999", "[]"])
def test_a_nonsensical_number_of_records_is_refused(number):
    with pytest.raises(_exports.DamagedError, match="line 1 is damaged"):
        read(b'{"records": %s}\n' % number.encode())


@pytest.mark.parametrize("number", [8, 10, 20])
def test_a_later_format_is_refused_by_its_number(number):
    with pytest.raises(_exports.DamagedError, match=f"has format {number}, .* up to 7; .* later"):
        read(compact().replace(b"2", b"%d" % number, 1))


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ('"value": "v", "codec": null', 'the field "codec", which dkv .* does not know'),
        ('"value": "v", "crc32": 1', 'the field "crc32", which'),
        ('"value": "v", "records": 1', 'the field "key", which'),
        ('"value": "v", "value": "w"', 'the field "value" twice'),
        ('"value": "v", "value_base64": "dw=="', 'both "value" and "value_base64"'),
        ('"value": null', 'null as "value"'),
    ],
)
def test_no_part_of_a_line_is_dropped(fields, said):
    first = b'{"key": "k", "version": [1, 1], "value": 7, "expires_ms": 9}\n'
    assert read(with_last_line([first])) == [Record(b"k", b"7", dkv.Version(1, 1), 9)]
    second = b'{"key": "k", "version": [1, 1], %s}\n' % fields.encode()
    with pytest.raises(_exports.DamagedError, match=f"line 2 has {said}"):
        read(with_last_line([first, second]))


@pytest.mark.parametrize(
    "changed",
    [
        lambda data: data.replace(b"\n", b"\r\n"),
        lambda data: data.replace(b": ", b":").replace(b", ", b","),
        lambda data: b"\xef\xbb\xbf" + data.replace(b"\n", b"\n\n"),
        lambda data: data.decode().encode("utf-16"),
    ],
    ids=["CRLF", "jq", "blank lines", "UTF-16"],
)
def test_other_spacing_keeps_the_checks(changed):
    assert read(changed(readable())) == RECORDS
    with pytest.raises(_exports.DamagedError, match="checksum is wrong"):
        read(changed(readable().replace(b'"value",', b'"other",')))
    with pytest.raises(_exports.DamagedError, match="ends too early"):
        read(changed(b"".join(readable().splitlines(keepends=True)[:-1])))


@pytest.mark.parametrize("write", [compact, readable])
def test_a_compressed_export_is_checked_too(write):
    data = gzip.compress(write())
    assert read(data) == RECORDS
    for end in range(len(data)):
        with pytest.raises(_exports.DamagedError):
            read(data[:end])


def test_an_unknown_field_in_the_last_line_is_refused():
    with pytest.raises(_exports.DamagedError, match='line 4 has the field "deleted"'):
        read(readable().replace(b'{"records"', b'{"deleted": [], "records"'))


@pytest.mark.slow
def test_no_part_of_a_block_is_dropped(monkeypatch):
    monkeypatch.setattr(_exports, "BLOCK_MAX", 64 << 20)

    def file_of(data):
        return _exports.MAGIC + struct.pack("<II", len(data), zlib.crc32(data)) + data + bytes(8)

    record = struct.pack("<HIQQQ", 1, 5, 1, 1, 0) + b"kvalue"
    packed = zlib.compress(record)
    assert read(file_of(packed)) == [Record(b"k", b"value", dkv.Version(1, 1))]
    others = map(zlib.compress, (record + b"more", record[:-1], b"", record * (1 << 21)))
    for data in (packed + b"more", packed[:-1], record, *others):
        with pytest.raises(_exports.DamagedError, match="something other than records"):
            read(file_of(data))

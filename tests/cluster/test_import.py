"""`dkv import` with files that people and other programs write, and `dkv export --csv`."""

import csv
import gzip
import io
import json
import re
import tarfile
import time
import tracemalloc

import pandas
import pytest
from click.testing import CliRunner
from hypothesis import example, given, settings
from hypothesis import strategies as st
from processes import run_dkv

from dkv import cli
from dkv._client.encoding import Type, decode
from dkv._transfer import _imports, _tables
from dkv._transfer._exports import DamagedError, Record
from dkv._transfer._rows import LINE_MAX, NEW, Reading

TABLE = 'id,name,city\nu1,Zoë,"Köln, DE"\n007,Bob,\n'
ROWS = {
    "u1": '{"id":"u1","name":"Zoë","city":"Köln, DE"}',
    "007": '{"id":"007","name":"Bob","city":""}',
}
LINES = '{"key": "a", "value": "Zoë"}\n{"key": 7, "value": [1, true]}\n'
VALUES = {"a": "Zoë", "7": "[1,true]"}


def records(data, reading):
    return list(
        _imports.read(io.BytesIO(data.encode() if isinstance(data, str) else data), reading)
    )


def read(data, **options):
    return {one.key.decode(): one.value.decode() for one in records(data, Reading(**options))}


def notes(data, **options):
    records(data, reading := Reading(**options))
    return "\n".join(reading.notes.values())


# ---- ordinary forms ----

SAVED_AS = {
    "clean": lambda text: text,
    "CRLF": lambda text: text.replace("\n", "\r\n"),
    "CR": lambda text: text.replace("\n", "\r"),
    "no last line end": str.rstrip,
    "blank lines": lambda text: "\n" + text.replace("\n", "\n \n\n"),
    "comment": lambda text: "# Exported: today, by me\n" + text,
    "Markdown": lambda text: f"```text\n{text}```\n",
    "twice": lambda text: f"\ufeff{text}\ufeff{text}",
    "gzip": lambda text: gzip.compress(text.encode("utf-8-sig")),
    **{
        name: lambda text, name=name: text.encode(name)
        for name in ("utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32")
    },
}


@pytest.mark.parametrize("form", SAVED_AS)
def test_the_way_of_saving_does_not_matter(form):
    assert read(SAVED_AS[form](LINES)) == VALUES
    assert read(SAVED_AS[form](TABLE), key="id") == ROWS


@pytest.mark.parametrize(
    ("text", "noted"),
    [
        ("id;name;city\nu1;Zoë;Köln, DE\n007;Bob;\n", ""),
        ("id\tname\tcity\nu1\tZoë\tKöln, DE\n007\tBob\t\n", ""),
        ("id|name|city\nu1|Zoë|Köln, DE\n007|Bob|\n", ""),
        (TABLE.replace("\n", ",\n") + ",,,\n", ""),
        ('id, name, city\nu1, Zoë, "Köln, DE"\n007 , Bob,\n', "spaces .* line 1"),
        (TABLE.replace(",Bob", ", Bob"), "spaces .* line 3"),
        ("Our users,,\n,,\n" + TABLE, "the header is line 3"),
        ("ID\n" + TABLE, "the header is line 2"),
        ("Sorted by:,id\n\n" + TABLE, "the header is line 3"),
        ("|id|name|city|\n|:-|--|--:|\n|u1|Zoë|Köln, DE|\n|007|Bob||\n", "line 2 underlines"),
        ("sep=,\n" + TABLE, "the header is line 2"),
        (pandas.read_csv(io.StringIO(TABLE), dtype=str).to_csv(), "the first column has no name"),
    ],
)
def test_the_layout_of_a_table_does_not_matter(text, noted):
    assert read(text, key="id") == ROWS
    assert read(text, key="ID", value="Name") == {"u1": "Zoë", "007": "Bob"}
    assert re.match(noted or "$", notes(text, key="id"))


def test_cells_stay_text():
    text = 'Key;Value\na;1,50\nb;01/02/2024\nc;"say ""hi""\r\nthere"\nd;{"x": 1}\ne;\n'
    cells = ["1,50", "01/02/2024", 'say "hi"\r\nthere', '{"x": 1}', ""]
    assert read(text) == dict(zip("abcde", cells, strict=True))
    assert read("key,value\n a, 1 \n", keep_spaces=True) == {" a": " 1 "}
    assert read(TABLE.encode("cp1252"), key="id", encoding="cp1252") == ROWS


@pytest.mark.parametrize(
    ("written", "stored"),
    [
        ('{"name": "Zo\\u00eb", "admin": true, "x": null}', '{"name":"Zoë","admin":true,"x":null}'),
        ("true", "true"),
        ('"true"', "true"),
        *((number, number) for number in ("1.5E+00", "1.10", "0.00000001", "1e2", "-0", "-0.0")),
        ('{"price": [19.90]}', '{"price":[19.90]}'),
        ("[0.12345678901234567890123, 1e999]", "[0.12345678901234567890123,1e999]"),
        ("123456789012345678901234567890", "123456789012345678901234567890"),
        ("[" * 100 + "]" * 100, "[" * 100 + "]" * 100),
    ],
)
def test_values_are_stored_as_json(written, stored):
    line = f'{{"key": "a", "value": {written}}}\n'
    assert read(line) == {"a": stored}
    assert read(line[:-2] + ', "version": [1, 1]}\n{"records": 1}') == {"a": stored}


def test_fields_of_json_can_be_chosen():
    line = '{"id": 1, "name": "Zoë", "records": 3}\n'
    assert read(line, key="id") == {"1": '{"id":1,"name":"Zoë","records":3}'}
    assert read(line, key="name", value="ID") == {"Zoë": "1"}


@pytest.mark.parametrize(
    ("text", "options", "noted"),
    [
        ('{"Key": "a", "VALUE": 1, "note": ""}', {}, 'the field "note" was left out'),
        ("key,value,note\na,1,\n", {}, 'the column "note" was left out'),
        ("key,value,expires\na,1,9\n", {"value": "value"}, 'the column "expires" was left out'),
        ("host,ip,ttl\na,1,60\n", {"key": "host", "value": "ip"}, "the keys do not expire"),
        ('{"k": "a", "value": 1, "ttl": 60}', {"key": "k", "value": "value"}, "the keys do not"),
        ('{"key": "a", "value": 1, "ttl": -1}', {}, "$"),
    ],
)
def test_what_is_left_out_is_named(text, options, noted):
    assert records(text, Reading(**options)) == [Record(b"a", b"1", NEW)]
    assert re.match(noted, notes(text, **options))


def as_line(**fields):
    return json.dumps({"key": "a"} | fields)


def as_table(**fields):
    cells = [one if isinstance(one, str) else json.dumps(one) for one in fields.values()]
    text = io.StringIO()
    csv.writer(text).writerows([["key", *fields], ["a", *cells]])
    return text.getvalue()


@pytest.mark.parametrize("written", [as_line, as_table])
@pytest.mark.parametrize(
    ("name", "value", "kind", "items"),
    [
        ("hash", {"f": "1"}, Type.HASH, {b"f": b"1"}),
        ("Hash", '{"f": 1.10}', Type.HASH, {b"f": b"1.10"}),
        ("ｓｅｔ", ["y", "x"], Type.SET, [b"x", b"y"]),
        ("list", ["y", 1], Type.LIST, [b"y", b"1"]),
        ("zset", [["m", 1.5]], Type.ZSET, {b"m": 1.5}),
        ("sortedset", {"m": "2"}, Type.ZSET, {b"m": 2}),
    ],
)
def test_type_and_db_next_to_a_value_count(written, name, value, kind, items):
    text = written(db=3, ttl=-1, type=name, value=value, size=2)
    (found,) = records(text, Reading())
    assert (found.type, decode(kind, found.value), found.database) == (kind, items, 3)
    assert re.fullmatch(r'the \w+ "size" was left out', notes(text))
    (found,) = records(text, Reading(key="key", value="value"))
    assert (found.type, found.database) == (Type.STRING, 0)
    assert re.search('"db" was left out.*"type" was left out', notes(text, value="value"), re.S)


@pytest.mark.parametrize("written", [as_line, as_table])
def test_type_and_db_may_mean_other_things(written):
    for db in ("db2", 2.0, "2.00E+00"):
        text = written(value=1, type="string", db=db)
        assert records(text, Reading()) == [Record(b"a", b"1", NEW, database=2)] and not notes(text)
    text = written(value=1, type="fruit", db="shop")
    assert records(text, Reading()) == [Record(b"a", b"1", NEW)]
    assert '"db" was left out' in notes(text) and '"type" was left out' in notes(text)
    for fields, said in (
        ({"type": "list"}, "must be a JSON array .* --value value"),
        ({"db": 16}, "write 0 to 15; .* --value value"),
        ({"db": 1.5}, "write 0 to 15"),
        ({"db": 1, "database": 2}, "different numbers"),
    ):
        with pytest.raises(DamagedError, match=said):
            read(written(value=1, **fields))


def test_the_spelling_of_a_time_in_json_does_not_matter():
    (found,) = records('{"key": "a", "value": 1, "expires_ms": 1.8e12}', Reading())
    assert found.expires_ms == 1_800_000_000_000
    (found,) = records('{"key": "a", "value": 1, "ttl": 3.600}', Reading())
    assert 0 < found.expires_ms <= time.time() * 1000 + 3600


def test_doubtful_rows_are_named():
    assert "line 2 could be one, too" in notes("Customers,ID,2024\n" + TABLE[:-9], key="id")
    assert "line 2 looks like a comment" in notes("key,value\n# first, a\na,1\n")
    assert "lines 2 to 4 were read as one row" in notes('key\tvalue\na\t"x\nb\ty\nc\tz"\n')


def test_a_last_row_of_totals_is_named():
    for row, key in (("Total,,2", "id"), ("TOTAL:,2,2", "id"), (",Grand Total,2", "name")):
        assert "line 4 looks like a row of totals" in notes(f"{TABLE}{row}\n,,\n", key=key)
    assert "totals" in notes("item,price\ntea,3\nTotal,3\n", key="item", value="price")
    assert not notes("key,value\ntotal,3\nlabel,Total\n")
    assert not notes("key,value,escaped\ntotal,3,\n")  # an export


# ---- ambiguous and wrong files ----

REFUSED = [
    ("", "the file is empty"),
    (LINES + '{"key": "b", "value": null}', 'line 3 has null as "value"'),
    (LINES + '{"key": "b", "value": NaN}', "line 3 has NaN"),
    (LINES + '{"key": "b", "value": "\\ud800"}', "line 3 has half of a surrogate"),
    (LINES + '{"key": "b", "value": 1,}', "line 3 is damaged, or no JSON: .* column 2"),
    (LINES + '{"key": 1.0, "value": 1}', "line 3 .* neither a string nor a whole number"),
    (LINES + '{"key": "b", "value": 1, "ttl": 0}', 'line 3 has the "ttl" "0"'),
    (LINES + '{"key": "b", "value": 1, "ttl": true}', 'line 3 has the "ttl"'),
    (LINES + '{"key": "b", "value": 1, "expires": 5}', 'line 3 .* "expires"; .* call it "ttl"'),
    (LINES + '{"key": "b", "value": 1, "ttl": 5, "expires_ms": 5}', "line 3 has both"),
    (LINES + '{"key": "b", "value": 1, "version": 3}', 'line 3 has a "version" other than'),
    (LINES + '{"key": "b", "value": 1, "version": [1, 1]}', "the file ends too early"),
    ('{"key": "b", "value": 1, "x": 1}\n{"records": 1}', 'line 2 ends an export, .* field "x"'),
    ('{"id": 1, "name": 2}', 'line 1 has no field "key"; its fields: "id", "name"; --key'),
    ('{\n  "key": "a",\n  "value": 1\n}', "line 1 ends in the middle .*`jq -c"),
    ('[{"key": "a", "value": 1}]', "this file is a JSON array"),
    (json.dumps({"key": "k" * 16385, "value": 1}), "line 1 has a key of 16,385 bytes"),
    ("key,value\na," + "😀" * (1 << 24) + "x", "line 2 has a value of 67,108,865 bytes"),
    ('{"key": "a", "value": ' + "[" * 101 + "]" * 101 + "}", "line 1 .* more than 100 deep"),
    ('{"key": "a", "value": ' + "[" * 200_000, "line 1 .* more than 100 deep"),
    ('{"key": "a", "value": ' + "1" * 5000 + "}", "line 1 has a number with too many digits"),
    (TABLE, '.* columns "key" and "value"; line 1 has "id", "name", "city"; .* --key'),
    ('key,value\na,"1\n2"\nb,1,5\n', 'line 4 has "5" in column 3'),
    ("key,value,\na,1,5\n", 'line 2 has "5" in column 3'),
    ("key,value\na\n", "line 2 has only 1 of the 2 cells"),
    ("key,value\n,1\n", "line 2 has an empty key"),
    ('key,value\na,"1\nb,2\n', "line 2 begins a row that cannot be read"),
    ("key,value,value\n", 'line 1 has 2 columns with the name "value"'),
    ("key,value,expires_ms\na,1,1.8E+12\n", "line 2 .* with all their digits"),
    ("key;value;ttl\na;1;3.600\n", "line 2 .* write 3600 or 3.6000"),
    ("key,value,escaped\na,1,\x1b[2J\n", r'line 2 has "\\u001b\[2J"'),
    ("key,value\na,1\nb,Zoë\n".encode("cp1252"), "line 3 .* not UTF-8; .* --encoding"),
    (gzip.compress(LINES.encode())[:-1], "the compressed file ends too early"),
    (b"PK\x03\x04", "this file is a ZIP archive or a spreadsheet"),
    (b"REDIS0010", "this file is a dump of Redis"),
    (b"VALKEY080", "this file is a dump of Redis: load"),
    (tarfile.TarInfo("users.csv").tobuf() + TABLE.encode(), "this file is a tar archive"),
    ("SET a 1\nSET b 2\n", "this file has commands of Redis"),
    (as_line(type="set", value=[1], items=[2]), 'line 1 has "items" next to a "type" and a value'),
    (as_line(type="set", value_base64="MQ=="), 'line 1 has "value_base64" next to a "type"'),
    (as_line(type="stream", value=[["1-0", {}]]), "line 1 has a stream"),
    (as_line(value=1, db=1, version=[1, 1]), 'line 1 has the field "db", which dkv'),
]


@pytest.mark.slow
@pytest.mark.parametrize(("data", "said"), REFUSED, ids=[said for _, said in REFUSED])
def test_a_refusal_names_the_line_and_the_cause(data, said):
    with pytest.raises(DamagedError, match=f"^{said}"):
        read(data)


AOF = b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*3\r\n$3\r\nset\r\n$1\r\nk\r\n$9\r\nkey,value\r\n"


@pytest.mark.parametrize("options", [{}, {"key": "*2"}])
@pytest.mark.parametrize(
    "data",
    [
        AOF,
        AOF + b"\xff",
        b"#TS:1700000000\r\n" + AOF,
        AOF.replace(b"\r", b""),
        AOF.decode().encode("utf-16"),
        gzip.compress(AOF, mtime=0),
        b"file appendonly.aof.1.base.rdb seq 1 type b\n",
    ],
    ids=["plain", "binary", "timestamps", "LF", "UTF-16", "gzip", "manifest"],
)
def test_an_append_only_file_is_no_table(data, options):
    with pytest.raises(DamagedError, match="an AOF of Redis: start a Redis with it"):
        read(data, **options)


def test_options_do_not_turn_off_the_checks_of_an_export():
    for data in (b"dkv export 2\n", '{"key": "a", "value": "1", "version": [1, 1]}'):
        with pytest.raises(DamagedError, match="without --key and --value"):
            read(data, key="key")


class Endless(io.RawIOBase):
    """A file that repeats a text after its beginning."""

    def __init__(self, start, text):
        self.waiting, self.text, self.given = start, text * 4096, 0

    def readinto(self, buffer):
        data, self.waiting = self.waiting[: len(buffer)], self.waiting[len(buffer) :] or self.text
        buffer[: len(data)] = data
        self.given += len(data)
        return len(data)


@pytest.mark.parametrize(
    ("start", "text", "line"),
    [
        (LINES.encode() + b'{"key": "b", "value": "', b"x", 3),
        (b"key,value\na,", b"x", 2),
        (b'key,value\na,"', b"x" * 100 + b'\n","', 2),
    ],
)
@pytest.mark.parametrize("limit", [9 << 20, pytest.param(LINE_MAX, marks=pytest.mark.release)])
def test_an_endless_line_is_refused_at_the_limit(start, text, line, limit, monkeypatch):
    for module in _imports, _tables:
        monkeypatch.setattr(module, "LINE_MAX", limit)
    file = Endless(start, text)
    with pytest.raises(DamagedError, match=f"line {line} .* more than {limit:,} characters"):
        list(_imports.read(file, Reading()))
    assert file.given < 1.1 * limit


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_block_of_text_can_end_anywhere_in_a_line(end):
    for shift in range(12):
        texts = "key", "x" * (_imports._BLOCK_CHARACTERS - shift), "", "é\x0c", "b"
        lines, found = [text + end for text in texts], []
        with pytest.raises(DamagedError, match="line 6 is damaged"):
            found += _imports._lines(io.BytesIO("".join(lines).encode() + b"\xff\nc"), "utf-8")
        assert found == lines


@pytest.mark.slow
@pytest.mark.parametrize(
    ("start", "row"), [(b"key,value\n", b"a,1\n"), (b"\n", b'{"key": "a", "value": [1]}\n')]
)
def test_ten_times_the_rows_need_no_more_memory(start, row):
    def peak(rows):
        file = io.BytesIO(start + row * rows)
        tracemalloc.start()
        try:
            assert sum(1 for _ in _imports.read(file, Reading())) == rows
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    assert peak(10_000) < peak(1000) + 50_000


# ---- exported tables ----

PIECES = [*"=+-@;,|\"' \t\r\n%\0\x1b1a#{＝\xa0\ufeff\u2028", "%41", "```", "key", "value"]
BYTES = st.lists(st.sampled_from([*map(str.encode, PIECES), b"\xff"]), max_size=6).map(b"".join)


@pytest.mark.slow
@settings(max_examples=150, deadline=None, database=None)
@given(st.lists(st.tuples(BYTES.filter(bool), BYTES, st.sampled_from([0, 1 << 41])), max_size=5))
@example([(b"key", b"value", 0), (b"=1+1", b"a;@SUM(A1)", 0), (b"-5", b"-5+cmd", 0)])
@example([(b"# =", b"", 0)])
@example([(b"\xff" * 1024, b"\xff" * (1 << 16), 0)])
def test_a_table_has_no_formulas_and_imports_unchanged(rows):
    written = [Record(key, value, NEW, end) for key, value, end in rows]
    file = io.BytesIO()
    assert _tables.write(written, file.write) == len(rows)
    assert records(file.getvalue(), reading := Reading()) == written
    assert not reading.notes
    for separator in ",;\t":
        for row in csv.reader(io.StringIO(file.getvalue().decode()), delimiter=separator):
            for cell in row:
                if cell.lstrip().startswith(tuple("=+-@")):
                    assert re.match(r"[-+]\d+($|,)", cell)


# ---- with a cluster ----


@pytest.fixture
def load(cluster3, client3, tmp_path):
    """Imports a text into the empty cluster; returns the exit status and the output."""
    client3.delete_many(client3.keys())

    def load(text, *options):
        (tmp_path / "file").write_text(text)
        words = ["import", str(tmp_path / "file"), "--connect", cluster3.address("n1"), *options]
        done = CliRunner().invoke(cli.main, words, catch_exceptions=False)
        return done.exit_code, done.output

    return load


def test_files_overwrite_their_keys(load, client3):
    client3.put_many({"a": "old", "other": "stays"})
    assert load(LINES) == (0, "2 keys imported\n")
    assert load(TABLE, "--key", "id") == (0, "2 keys imported\n")
    stored = {key.decode(): value.decode() for key, value in client3.scan()}
    assert stored == VALUES | ROWS | {"other": "stays"}


def test_prefixes_keep_tables_apart(load, client3):
    assert load(TABLE, "--key", "id", "--prefix", "user:") == (0, "2 keys imported\n")
    assert load("id,sum\nu1,5\n", "--key", "id", "--value", "sum", "--prefix", "order:")[0] == 0
    stored = {key.decode(): value.decode() for key, value in client3.scan()}
    assert stored == {f"user:{key}": row for key, row in ROWS.items()} | {"order:u1": "5"}


def test_a_key_that_the_prefix_makes_too_long_changes_nothing(load, client3):
    text = "key,value\n" + "a,1\n" * 6000 + "k" * 16383 + ",1\n"
    status, output = load(text, "--prefix", "p:")
    assert status == 2 and "has 16,385 bytes" in output and "p:a" not in client3


def test_ttl_is_for_keys_without_their_own(load, client3):
    lines = [as_line(value=1), as_line(key="own", value=1, ttl=7200)]
    lines.append(as_line(key="set", type="set", items=[1]))
    assert load("\n".join(lines), "--ttl", "1h") == (0, "3 keys imported\n")
    assert all(3000 < client3.ttl(key) < 3601 for key in ("a", "set"))
    assert 6600 < client3.ttl("own") < 7201
    for wrong in ("0", "-1", "nan", "soon"):
        assert load(LINES, "--ttl", wrong)[0] == 2


def test_a_backup_gets_a_ttl_only_as_new_writes(load, client3):
    backup = as_line(value=1, version=[1, 1]) + '\n{"records": 1}'
    status, output = load(backup, "--ttl", "1h")
    assert status == 2 and "add --restore" in output and "a" not in client3
    assert load(backup, "--ttl", "1h", "--restore", "--prefix", "old:")[0] == 0
    assert 3000 < client3.ttl("old:a") < 3601


def test_a_dry_run_shows_keys_and_writes_nothing(load, client3):
    lines = [as_line(value=1, x=1), as_line(key="b", type="set", value=[1], db=2, ttl=60)]
    lines += [as_line(key=key, value=1, expires_ms=end) for key, end in enumerate([5, 0, 0])]
    status, output = load("\n".join(lines), "--dry-run", "--prefix", "p:")
    assert status == 0 and not list(client3.keys())
    assert output.startswith(
        "4 keys would be imported; 1 key had already expired; nothing was written\n"
        '  "p:a" = "1"\n  "p:1" = "1"\n  "p:2" = "1"\ndkv: the field "x" was left out\n'
    )
    assert '"b" = a set, in database 2, expires in ' in load(lines[1], "--dry-run")[1]
    assert load(LINES + "{", "--dry-run")[0] == 2


def test_a_dry_run_needs_no_cluster(monkeypatch):
    monkeypatch.delattr(cli.common, "connected")
    done = CliRunner().invoke(cli.main, "import - --dry-run", LINES, catch_exceptions=False)
    assert done.exit_code == 0 and done.output.startswith("2 keys would be imported")


def test_a_late_error_changes_nothing(load, client3):
    status, output = load("key,value\n" + "a,1\n" * 6000 + "b,1,5\n")
    assert status == 2 and "line 6,002" in output and "a" not in client3
    assert load(LINES, "--encoding", "hex")[0] == 2


def test_the_last_value_of_a_key_stays(load, client3):
    status, output = load("key,value\n" + "".join(f"k{i % 3},{i}\n" for i in range(6000)))
    assert status == 0 and 'keys such as "k0" come more than once' in output
    assert dict(client3.scan()) == {b"k0": b"5997", b"k1": b"5998", b"k2": b"5999"}


@pytest.mark.parametrize("key", ["Zoe\u0308", "New\xa0York"])
def test_keys_that_look_like_others_are_kept_and_named(key, load, client3):
    status, output = load(f"key,value\n{key},1\n")
    assert status == 0 and "no-break spaces or separate accents" in output and key in client3
    assert load("key,value\nZoë,1\n") == (0, "1 key imported\n")


def test_expiry_is_honoured_and_expired_keys_are_counted(load, client3):
    client3.put("past", "stays")
    later = int(time.time()) + 3600
    lines = [
        {"key": "ttl", "value": 1, "ttl": 3600},
        {"key": "versioned", "value": 1, "ttl": 3600, "version": [1, 1]},
        {"key": "milliseconds", "value": 1, "expires_ms": later * 1000},
        {"key": "seconds", "value": 1, "expires_ms": later, "version": [1, 1]},
        {"key": "past", "value": 1, "expires_ms": 60_000},
        {"records": 5},
    ]
    status, output = load("\n".join(map(json.dumps, lines)))
    assert status == 0 and output.startswith("4 keys imported; 1 key had already expired\n")
    assert 'the key "past" expired at 1970-01-01 00:01:00' in output and "as seconds" in output
    assert load("key,value,TTL\ntable,1,3600\nstays,1\n") == (0, "2 keys imported\n")
    for key in ("ttl", "versioned", "milliseconds", "seconds", "table"):
        assert 3000 < client3.ttl(key) < 3601
    assert client3.get("past") == b"stays" and client3.ttl("stays") is None


def test_a_prefix_is_exported_as_a_table(load, cluster3, client3):
    client3.put_many({"user:1": "=1+1", "user:2": "Zoë, 50%", "other": "x"})
    client3.put("user:3", "-5", ttl=3600)
    status, output = run_dkv(cluster3, "export", "-", "--csv", "--prefix", "user:")
    header, *rows = output.replace("3 keys exported\n", "").splitlines()
    assert status == 0 and header == "key,value,expires_ms,escaped,type,database"
    assert sorted(rows)[:2] == ["user:1,%3D1+1,,percent,string,0", 'user:2,"Zoë, 50%",,,string,0']
    before = dict(client3.scan("user:"))
    client3.delete_many(client3.keys())
    assert load("\n".join([header, *rows])) == (0, "3 keys imported\n")
    assert dict(client3.scan()) == before and 3000 < client3.ttl("user:3") < 3601


def test_the_help_says_that_locks_are_restored():
    assert "restores locks" in " ".join(CliRunner().invoke(cli.main, "import -h").output.split())

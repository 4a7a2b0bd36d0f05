"""What `Ring.analyze` and `dkv ring --keys` make of tables, lists and files."""

import gzip
import io
import random
from collections import Counter

import numpy as np
import pandas as pd
import pytest
from click.testing import CliRunner

import dkv
from dkv import cli, usage
from dkv._analysis import delimited, sources
from dkv._transfer import _imports, _tables
from dkv._transfer._exports import DamagedError
from dkv._transfer._rows import Reading

RING = dkv.Ring(6, teams=True)
COLUMNS = {"key": ["a:1", "a:2", "ü"], "size": [1500, 0, 2048], "reads": [1, 2, 3]}
TABLE = pd.DataFrame(COLUMNS)
BY_KEY = TABLE.set_index("key")["reads"]
NUMBERED = TABLE.set_axis(range(3), axis=1)
CSV = TABLE.to_csv(index=False)


@pytest.fixture(autouse=True)
def tiny_batches(monkeypatch):
    monkeypatch.setattr(sources, "BATCH_ROWS", 2)
    monkeypatch.setattr(delimited, "_BATCH_CHARACTERS", 15)


def is_the_table(report):
    sizes = {one.key.decode(): one.size for one in report.largest}
    return sizes == {"a:1": 1503, "a:2": 3, "ü": 2050} and list(report) == list(RING.analyze(TABLE))


@pytest.mark.parametrize(
    ("data", "options"),
    [
        (COLUMNS, {}),
        (TABLE, {"reads": BY_KEY}),
        (BY_KEY.index, {"size": TABLE["size"], "reads": BY_KEY}),
        (NUMBERED, {"key": 0, "size": "1", "reads": "2"}),
        (TABLE.to_dict("records"), {}),
        (TABLE.to_records(), {}),
        (TABLE.set_index("key"), {}),
        (TABLE[::-1].convert_dtypes(), {}),
        (TABLE.astype("category"), {}),
        (
            TABLE.set_axis(["id", "Bytes", "n"], axis=1),
            {"key": "id", "size": "bytes", "reads": "n"},
        ),
        (TABLE.assign(size=["1.5 kB", " 0 bytes", "2KiB"]), {}),
        (TABLE["key"], {"size": TABLE["size"], "reads": range(1, 4)}),
        (np.array(COLUMNS["key"]), {"size": ["1500", 0.0, np.int32(2048)], "reads": (1, 2, 3)}),
        ({b"a:1": "é" * 750, "a:2": "", "ü": bytes(2048)}, {"reads": [1, 2, 3]}),
    ],
)
def test_all_forms_give_the_same_report(data, options):
    assert is_the_table(RING.analyze(data, **options))


@pytest.mark.slow
def test_tables_of_polars():
    import polars as pl

    table = pl.DataFrame(COLUMNS)
    for data in table, table.lazy(), table.cast({"key": pl.Categorical, "size": pl.String}):
        assert is_the_table(RING.analyze(data))
    assert is_the_table(RING.analyze(table["key"], size=table["size"], reads=table["reads"]))
    assert pl.DataFrame(list(RING.analyze(table).nodes))["keys"].sum() == 9
    assert RING.analyze(pl.Series(["a", "a\0"])).keys == 2
    for keys in [1, None], ["a", None]:
        with pytest.raises(ValueError, match="'id' has no value in row 1"):
            RING.analyze(pl.DataFrame({"id": keys}))


def test_a_repeated_key_has_its_last_size_and_all_its_requests():
    report = RING.analyze(["7", b"7", 7, "7"], size=[5, 9, 3, 20], reads=1, database=[0, 0, 0, 1])
    assert (report.keys, report.size, sum(one.reads for one in report)) == (2, 25, 4)
    assert "2 rows repeat a key" in str(report) and "count as text" in str(report)
    assert RING.analyze(np.array([2**63 + 1], np.uint64)).largest[0].key == b"%d" % (2**63 + 1)


@pytest.mark.parametrize(
    ("column", "cell"),
    [
        *(("key", one) for one in (None, np.nan, pd.NA, "", 1.5, True, "é" * 8193, "\ud800", ())),
        *(("size", one) for one in (None, -1, np.inf, 10**400, "", "big", "1,200", "1.200", True)),
        *(("reads", one) for one in (pd.NA, -1, "often", "1 2", str(2**64 + 1), "9" * 400)),
        *(("database", one) for one in (16, 0.5)),
    ],
    ids=lambda one: ascii(one)[:12],
)
def test_a_bad_cell_names_its_column_and_row(column, cell):
    table = TABLE.assign(mine=pd.Series(["1", "2", cell], dtype=object))
    with pytest.raises(dkv.InvalidArgumentError, match=r"column 'mine' has .* in row 2"):
        RING.analyze(table, **{column: "mine"})


@pytest.mark.parametrize(
    ("data", "options", "message"),
    [
        ("user:1", {}, "no file 'user:1'"),
        (b"user:1", {}, "not bytes"),
        (TABLE, {"size": "bytes"}, "no column 'bytes'.*'key', 'size', 'reads'"),
        (TABLE[["size", "reads"]], {}, "no column 'key'"),
        (TABLE[["key", "key"]], {}, "2 columns called 'key'"),
        (TABLE, {"reads": [1]}, "1 values for 3 keys"),
        (TABLE, {"reads": {"a:1": 1}}, "reads must be"),
        (TABLE, {"size": 1, "value": "key"}, "not both"),
        (TABLE["key"].value_counts(), {}, "index or its values"),
        (TABLE.groupby("key")[["reads"]].sum().rename_axis(None), {}, "among 'reads', 'index'"),
        (pd.Series([7, 7, 8], name="id").value_counts(), {}, "index or its values"),
        (pd.DataFrame({"id": [1, 2, 3, None]}), {}, "'id' has no value in row 3"),
        (pd.date_range("2020", periods=2, unit="ns"), {}, "a key is text"),
        (TABLE, {"key": ["key", "size"]}, "2 values for 3 rows"),
        (TABLE, {"reads": TABLE["reads"][::-1]}, "index of the column 'reads='"),
        (TABLE, {"reads": BY_KEY[::-1]}, "index of the column 'reads='"),
        (COLUMNS["key"], {"reads": BY_KEY[::-1]}, "index of the column 'reads='"),
        (NUMBERED, {"key": 0, "size": 1}, "size=1 is ambiguous"),
        (TABLE.to_dict(), {}, "names to lists"),
        (Counter("ab"), {}, "for counts"),
        (TABLE.to_numpy(), {}, "one dimension"),
    ],
)
def test_doubtful_input_is_refused(data, options, message):
    with pytest.raises((TypeError, dkv.InvalidArgumentError), match=message):
        RING.analyze(data, **options)


@pytest.mark.parametrize(("separator", "depth"), [(b":", 1), (b":", 2), (b"::", 1), (b"::", 9)])
def test_prefixes_are_those_of_du(separator, depth):
    keys = [b"a", b":", b"a:b", b"a:c", b"a:b:c", b"a:::b", b"a::", b"a::b::c"]
    report = RING.analyze(keys, separator=separator, depth=depth)
    expected = Counter(usage._prefix_of(key, 0, separator, depth) for key in keys)
    assert {one.prefix: one.keys for one in report.prefixes} == expected


def test_of_countless_prefixes_the_large_ones_stay(monkeypatch):
    monkeypatch.setattr(usage, "PREFIXES_MAX", 4)
    report = RING.analyze([f"{i}:" for i in range(9)], size=range(9))
    assert not report.is_exact and len(report.prefixes) <= 4 and report.prefixes[0].prefix == b"8:"


@pytest.mark.parametrize(
    "content",
    [
        CSV.encode(),
        TABLE.to_csv().encode("utf-8-sig"),
        gzip.compress(TABLE.to_csv(sep="\t").encode("utf-16")),
        'My keys\r\n\r\nKey; Size; Reads\r\n"a:1"; 1.5kB; 1\r\n\r\na:2;0;2\r\nü;2048;3.0'.encode(),
    ],
    ids=range(4),
)
def test_files_are_read_as_by_import(tmp_path, content):
    (tmp_path / "file").write_bytes(content)
    assert is_the_table(RING.analyze(tmp_path / "file"))


@pytest.mark.slow
def test_runs_of_lines_give_the_same_rows_notes_and_errors_as_single_lines(monkeypatch):
    def outcome(text):
        reading, rows = Reading("key"), []
        try:
            lines = list(_imports._lines(io.BytesIO(text), "utf-8"))
            for number, n, cells in _tables.cells(lines, [], reading):
                width = len(cells) // n
                rows += [(number + i, cells[i * width : (i + 1) * width]) for i in range(n)]
                counts.add(n)
        except DamagedError as error:
            rows.append(str(error))
        return rows, reading.notes

    odd = ["", " ", "\xa0", " a", "a ", "a b", "# a", "```", "--", "Total", "a,b", "\n", "\r"]
    odd += ['"a,b"', '"a\nb"', '" a"', ' "a"', '"a""b"', '"', 'a"b', "a\x0cb"]
    draw, texts, counts = random.Random(1), [], set()
    for _ in range(600):
        header = draw.choice(["key", "key,n", "n,key", ",key,n", "key,n,"])
        lines, width = [header], header.count(",") + 1
        for i in range(9):
            cells = [draw.choice(odd) if draw.random() < 0.06 else str(i) for _ in range(width)]
            rows = ",".join(cells), ",".join([draw.choice(odd)] * width), header
            lines += draw.choices(rows, [30, 3, 1])
        text = draw.choice(["\n", "\r\n", "\r"]).join(lines + [""] * draw.randrange(2))
        texts.append(text.replace(",", draw.choice(_tables.SEPARATORS)).encode())
    monkeypatch.setattr(_tables, "_RUN_LINES", 4)
    in_runs = list(map(outcome, texts))
    monkeypatch.setattr(_tables._Columns, "run", lambda *_: [])
    assert in_runs == list(map(outcome, texts)) and counts == {1, 2, 3, 4}


def run(words, text=CSV):
    command = f"ring --nodes 6 --teams {words}"
    return CliRunner().invoke(cli.main, command, input=text, catch_exceptions=False)


def test_the_command_prints_the_same_answers():
    report = RING.analyze(TABLE)
    capacity = report.capacity(disk="9GB", reads=50, growth=2)
    answers = report, report.what_if(add=3), report.outage("n1"), report.outage(), capacity
    done = run("--keys - --add 3 --fail n1 --worst-pair --disk 9GB --max-reads 50 --growth 2")
    assert done.output == "\n\n".join(map(str, answers)) + "\n"


@pytest.mark.parametrize(
    ("words", "text", "start"),
    [
        ("--size 1kB", "007\n7\n\nx y\n", "3 keys, 3.0 kB"),
        ("", "{tag}:1\n{tag}:2\n", "2 keys, 14 bytes"),
        ("--key id", "id\n007\n", "1 key, 3 bytes"),
        ("", "key\n", "0 keys"),
        ("", "key,value,db\na,xx,0\na,xx,1\n", "2 keys, 6 bytes"),
        ("", '{"key": "a", "value": "xx"}\n', "1 key, 3 bytes"),
    ],
)
def test_the_command_reads_other_files(words, text, start):
    assert run(f"--keys - {words}", text).output.startswith(start)


@pytest.mark.parametrize(
    ("words", "text", "message"),
    [
        ("--keys -", CSV + "\nb,big,1\n", "column 'size' has 'big' in line 6"),
        ("--keys -", CSV + ",1,1\n", "column 'key' has no value in line 5"),
        ("--keys -", CSV + "b,1,200,1\n", "line 5 has"),
        ("--keys -", "id,bytes\na,1\n", "among 'id', 'bytes'"),
        ("--keys - --encoding none", CSV, "encoding"),
        ("--keys -", "", "empty"),
        ("--keys - some", CSV, "Choose one"),
        ("--add 1", CSV, "--add needs --keys"),
    ],
)
def test_the_command_explains_mistakes(words, text, message):
    done = run(words, text)
    assert done.exit_code and message in done.output

"""The formats of files that `Ring.analyze` detects, and what it says about them."""

import gzip
import json
import re
import sys

import pandas as pd
import pytest
from click.testing import CliRunner

import dkv
from dkv import cli
from dkv._analysis import delimited, formats, json_logs, stored

RING = dkv.Ring(6, teams=True)
LOG = [(1, "a", 100), (2, "b", 0), (3, "a", 0), (4, "c", 7), (5, "c", 30), (6, "a", 0)]
EXPECTED = {b"a": (101, 3), b"b": (1, 1), b"c": (31, 2)}
BY_NUMBER = {"key": 2, "size": 3}
BY_NAME = {"key": "id", "size": "bytes"}


@pytest.fixture
def analyze(tmp_path, monkeypatch):
    monkeypatch.setattr(stored, "BATCH_ROWS", 2)
    monkeypatch.setattr(delimited, "_BATCH_CHARACTERS", 5)
    monkeypatch.setattr(json_logs, "_BATCH_CHARACTERS", 50)

    def of(content, **options):
        (tmp_path / "file").write_bytes(content.encode() if isinstance(content, str) else content)
        return RING.analyze(tmp_path / "file", largest=1000, **options)

    return of


def log(form):
    return "".join(form.format(*row) + "\n" for row in LOG)


def keys_of(report):
    return {one.key for one in report.largest}


def sizes_and_reads(report):
    keys = report._keys
    return {keys.name(at): (keys["size"][at], keys["reads"][at]) for at in range(len(keys))}


@pytest.mark.parametrize(
    ("text", "options"),
    [
        (log("{},{},{}"), BY_NUMBER),
        (log("{},{},{}"), {"key": "col2", "size": "col3", "format": "csv", "header": False}),
        (log("{};{};{};1,5"), {"key": "2", "size": "3"}),
        (log("{}\t{}\t{}\tx,1,2"), BY_NUMBER),
        (log("{}\t{}\t{}"), BY_NUMBER | {"format": "tsv"}),
        (log("2027-01-01 10:00:0{},{},{}"), BY_NUMBER),
        (log("{} {} {}"), BY_NUMBER),
        (log("  {}   {}  {:5} x,y "), BY_NUMBER),
        (log('{} "{}" {} "x y"'), BY_NUMBER | {"format": "spaces"}),
        ("# a trace of reads\n\n" + log("{} {} {}"), BY_NUMBER),
        ("My trace,,\n" + log("{},{},{}") + "\n,,\n", BY_NUMBER),
        ("time,id,bytes\n" + log("{},{},{}") + "time,id,bytes\n", BY_NUMBER),
        ("time,id,bytes\n" + log("{},{},{}"), {"key": "id", "size": "col3"}),
        ("7,8,9\n" + log("{},{},{}"), BY_NUMBER | {"header": True}),
        ("0,1,2\n" + log("{},{},{}"), {"key": "1", "size": "2", "reads": 1.0}),
        ("time id bytes\n" + log("{} {} {}"), BY_NAME),
        ("time key size\n" + log("{} {} {}"), {}),
        (log('{{"t": {}, "id": "{}", "bytes": {}}}'), BY_NAME),
        (log('{{"t": {}, "key": "{}", "size": "{}"}}'), {}),
        (log('{{"t": {}, "key": "{}", "value": "", "n": {}}}'), {"size": "n"}),
        (log('{{"t": {}, "r": {{"id": "{}"}}, "r.n": {}}}'), {"key": "r.id", "size": "r.n"}),
    ],
)
@pytest.mark.parametrize("saved", ["plain", "windows"])
def test_a_log_gives_the_same_report_in_each_format(analyze, text, options, saved):
    content = (
        text if saved == "plain" else gzip.compress(text.replace("\n", "\r\n").encode("utf-16"))
    )
    assert sizes_and_reads(analyze(content, **{"reads": 1} | options)) == EXPECTED


def test_the_report_says_how_a_trace_was_read(analyze):
    assert analyze(log("{} {} {}"), **BY_NUMBER).notes[:2] == (
        "The columns are separated by spaces: key in column 2, size in column 3.",
        "Line 1 counts as data. If that is wrong, pass header=True (--header).",
    )
    assert analyze(log("{} {} {}"), key=2, size="3B").size == 3 * 4
    assert "2 columns with spaces" in str(analyze("user 1\nuser 2\n"))


def test_the_first_row_of_a_trace_is_never_lost_silently(analyze):
    assert b"x\ny" in keys_of(analyze('0,"x\ny",5\n' + log("{},{},{}"), **BY_NUMBER))
    assert keys_of(analyze("2026,2027\na,b\n", key="2027")) == {b"b"}
    assert "header=False" in str(analyze("0,1\n1,7\n", key=1))
    assert keys_of(analyze("0,1\n1,7\n", key=2, header=False)) == {b"1", b"7"}


def test_a_miss_keeps_the_size_but_an_empty_write_does_not():
    report = RING.analyze(list("aabb"), size=[9, 0, 9, 0], reads=[1, 1, 1, 0], writes=[0, 0, 0, 1])
    assert sizes_and_reads(report) == {b"a": (10, 2), b"b": (1, 1)}
    assert "1 key keeps an earlier size" in str(report)
    assert RING.analyze(["a", "a"], value=["long", ""]).size == 1


def test_values_in_json_count_as_in_an_import(analyze):
    value = {"ü": [1, True]}
    standard = analyze(json.dumps({"key": "a", "value": value}))
    assert analyze(json.dumps({"k": "a", "v": value}), key="k", value="v").size == standard.size


@pytest.mark.parametrize(
    "odd",
    [
        *(b"a,b", b"a;b|c\td", b"a b", b" a ", b"a\rb", b"\xff\x00\xfe", b"# a", b"OK"),
        *(b'"a"', b'"a', b'1) "x"', b'{"a":1}', b"{a b}", b'["a"]'),
    ],
)
def test_one_odd_key_does_not_change_the_format_of_a_list(analyze, odd):
    for at in range(4):
        keys = [b"user:1", b"user:2", b"user:3"]
        keys.insert(at, odd)
        assert keys_of(analyze(b"\n".join(keys) + b"\n")) == set(keys)


@pytest.mark.parametrize("form", ["tile {} 7", "{} 7", "log 2030-01-{} 10:00"])
def test_keys_may_contain_spaces_and_numbers(analyze, form):
    keys = {form.format(number).encode() for number in range(5)}
    report = analyze(b"\n".join(keys))
    assert keys_of(report) == keys
    assert "--key 1" in str(report)


def test_a_list_may_contain_the_name_of_a_column(analyze):
    keys = [b"a", b"b", b"key", b"c,key", b"d"]
    assert keys_of(analyze(b"\n".join(keys))) == set(keys)
    assert keys_of(analyze("key\na\n", header=False)) == {b"key", b"a"}
    assert keys_of(analyze("id\na\n", header=True)) == keys_of(analyze("a\n", key=1)) == {b"a"}
    assert keys_of(analyze("a,1\n \nb,2\n", format="lines")) == {b"a,1", b" ", b"b,2"}


def test_a_session_that_was_copied_from_a_terminal(analyze):
    assert keys_of(
        analyze('$ redis-cli\nh:6379[2]> keys *\n1) "a"\n2) "ü"\n(1.50s)\nh:6379> ')
    ) == {
        b"a",
        "ü".encode(),
    }
    assert analyze("(empty array)\n").keys == 0
    start = "1800000000.000001 [0 [::1]:5]"
    report = analyze(f'OK\n{start} "GET" "a"\n{start} "JSON.GET" "b"\n{start} "GET" "c')
    assert keys_of(report) == {b"a"}
    assert "Line 4 is cut off" in str(report) and "unknown to dkv: JSON.GET" in str(report)


@pytest.mark.parametrize(
    ("content", "options", "message"),
    [
        (log("{},{},{}"), {}, "among '1', 'a', '100'.*--key 1.*format=\"lines\""),
        (log("{} {} {}"), {}, "--key 1.*--format lines"),
        (log("{},{},{}"), {"format": "csv"}, "--key 1"),
        (log("{},{},{}"), {"key": 4}, "no column 4: they are numbered 1 to 3"),
        (log("{},{},{}"), {"key": 0}, "no column 0"),
        (log("{},{},{}"), {"key": 2, "reads": 3}, "reads=3 is ambiguous.*--reads col3"),
        (log("{},{},{}"), {"key": "id"}, "no column 'id'"),
        (log("{},{},{}") + "7,a,b,1\n", BY_NUMBER, "line 7 has 4 cells instead of 3"),
        (log("{},{},{}") + ",a\n", BY_NUMBER, "line 7 has 2 cells"),
        (log("{} {} {}") + "7 a b 1\n", BY_NUMBER, "line 7 has 4 cells.*spaces needs double"),
        (log("{} {} {}") + "7 a big\n", BY_NUMBER, "'col3' has 'big' in line 7"),
        ('{"id": "a"}\n{"x": 1}\n', {"key": "id"}, "'id' has no value in line 2"),
        ('{"id": "a"}\n{"id": \n', {"key": "id"}, "line 2 ends in the middle"),
        ('{"id": "a", "n": 1}\n', {}, "among 'id', 'n'"),
        ('[{"id": "a"}]', {"key": "id"}, "JSON array"),
        (b"\xff\n\xfe\n", {}, "--encoding.*--format lines"),
        ('1) "a"\n2) "b"\n3) c\n', {}, "line 3 is not a key.*--format lines"),
        ("a\nb\n", {"format": "monitor"}, "line 1 is not a command"),
        ('1.0 [16 lua] "GET" "a"\n', {}, "line 1 uses database 16"),
        ('1.0 [0 lua] "GET" "a"\n', {"key": "id"}, "MONITOR has no columns"),
        ("a\n", {"format": "xml"}, "no format 'xml'.*redis-keys"),
    ],
)
def test_a_doubtful_file_is_refused_with_the_remedy(analyze, content, options, message):
    with pytest.raises(dkv.InvalidArgumentError, match=message):
        analyze(content, **options)


def test_options_of_files_are_refused_for_other_data():
    with pytest.raises(TypeError, match="format applies only to the path of a file"):
        RING.analyze(["a"], format="monitor")


def run(words, content):
    command = f"ring --nodes 6 --teams --keys - {words}"
    return CliRunner().invoke(cli.main, command, input=content, catch_exceptions=False)


def test_the_command_has_the_same_options(analyze):
    text = "t id 0\n" + log("{} {} {}")
    for flag, header in ("--header", True), ("--no-header", False):
        report = analyze(text, **BY_NUMBER, reads=1, format="spaces", header=header)
        assert report.keys == 4 - header
        assert (
            run(f"--key 2 --size 3 --reads 1 --format spaces {flag}", text).output == f"{report}\n"
        )
    assert set(formats.FORMATS) <= set(re.findall(r"[\w-]+", run("--help", "").output))


@pytest.mark.slow
def test_parquet(analyze, tmp_path):
    table = pd.DataFrame(LOG, columns=["time", "id", "bytes"])
    content = table.to_parquet(row_group_size=4)
    binary = table.assign(id=table["id"].map(str.encode)).to_parquet()
    for one in content, gzip.compress(content), binary, table.astype("category").to_parquet():
        for options in BY_NAME, BY_NUMBER:
            assert sizes_and_reads(analyze(one, **options, reads=1)) == EXPECTED
    assert run("--key id --size bytes", content).output.startswith("3 keys, 133 bytes")
    table.to_parquet(tmp_path / "parts", partition_cols=["time"])
    report = RING.analyze(tmp_path / "parts", **BY_NAME, reads=1)
    assert sizes_and_reads(report) == EXPECTED
    with pytest.raises(dkv.InvalidArgumentError, match="'bytes' has no value in row 1"):
        analyze(table.convert_dtypes().replace(0, None).to_parquet(), **BY_NAME)
    for bad in content[:-9], b"a,b\n":
        with pytest.raises(dkv.InvalidArgumentError, match="not Parquet, or it is damaged"):
            analyze(bad, format="parquet")


def test_parquet_says_what_to_install(monkeypatch):
    monkeypatch.setitem(sys.modules, "pyarrow", None)
    done = run("", b"PAR1\x15\x04")
    assert done.exit_code == 1 and "pip install 'dkv[parquet]'" in done.output

"""`dkv du`, `dkv ls --sizes`, and their results in Python."""

import asyncio
import base64
import json
import re
import sys
import tracemalloc
from xml.etree import ElementTree

import pandas as pd
import pytest
from click.testing import CliRunner

import dkv
import dkv.aio
from dkv import cli, usage

HOSTILE = b"<script>\x1b[2J\n[red]\xff:" + "\u202e".encode()


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(4, 2) as cluster, cluster.client(timeout=60) as client:
        client.put_many({f"user:{i:03}:name": "Ada" for i in range(300)})
        client.put_many({f"session:{i}": "x" * 100 for i in range(10)}, ttl=3600)
        client.put_many({"alone": "", "gone": "", HOSTILE: bytes(9000)})
        client.delete("gone")
        client.command("HSET", "small:hash", "a", "xy", "b", "")
        for _ in range(3):
            client.command("RPUSH", "huge:list", *["x" * 1000] * 1000)
        client.command("XADD", "small:stream", "*", "a", "1")
        with cluster.client(database=3) as other:
            other.put("elsewhere", "value")
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client(timeout=60) as client:
        yield client


def run(cluster, *words):
    words = [*words, "--connect", cluster.address("n1"), "--timeout", "60"]
    return CliRunner().invoke(cli.main, words, catch_exceptions=False).output


def test_the_tables_add_up(client):
    found = client.usage(largest=2)
    prefixes = {row.prefix: (row.keys, row.size, row.expiring) for row in found.prefixes}
    assert prefixes[b"user:"] == (300, 300 * 16, 0) and prefixes[b"session:"] == (10, 1090, 10)
    assert prefixes[b""] == (1, 5, 0) and found.keys == 315 and found.is_exact
    types = {row.type: row.keys for row in found.types}
    assert types == {"string": 312, "hash": 1, "list": 1, "stream": 1}
    for table in found.prefixes, found.types, found.sectors:
        frame = pd.DataFrame(table)
        assert (frame["keys"].sum(), frame["size"].sum()) == (found.keys, found.size)
    held = {node: one.records - one.tombstones for node, one in client.status().items()}
    with_other = dkv.Ring(client.nodes, 2).list_at(dkv._core.key_hash(b"elsewhere", 3)[0])
    assert {row.node: row.keys + (row.node in with_other) for row in found.nodes} == held
    huge, second = found.largest
    assert (huge.key, huge.items, second.key) == (b"huge:list", 3000, HOSTILE)
    assert huge.size == pytest.approx(3_000_000, rel=0.02)
    assert list(pd.DataFrame(found).prefix) == [row.prefix for row in found.prefixes]


@pytest.mark.parametrize(("prefix", "n"), [("session:", 10), ("nothing:", 0)])
def test_named_columns_exist_with_and_without_rows(client, prefix, n):
    for rows in client.sizes(prefix), client.usage(prefix).largest:
        frame = pd.DataFrame(rows, columns=["key", "size"])
        assert list(frame) == ["key", "size"] and frame["size"].sum() == 109 * n


def test_a_prefix_is_divided_further(client):
    def prefixes(*args, **options):
        return {row.prefix for row in client.usage(*args, **options).prefixes}

    assert len(prefixes("user:")) == 300 and prefixes("user:007") == {b"user:007:"}
    assert prefixes(match="user:00[12]*", depth=5) == {b"user:001:", b"user:002:"}
    assert prefixes("s", separator="ll") == {b"s", b"small"}
    nothing = client.usage("nothing")
    assert repr(nothing) == "0 keys, 0 bytes" and "<img" not in nothing._repr_html_()
    for wrong in {"separator": ""}, {"depth": 0}, {"largest": -1}:
        with pytest.raises(dkv.InvalidArgumentError, match=next(iter(wrong))):
            client.usage(**wrong)


def test_the_commands_print_sizes(cluster):
    text = run(cluster, "du", "--rows", "2")
    assert text.startswith("315 keys, 3.0 MB\n") and "and 4 more prefixes" in text
    assert re.search(r"huge:list +list +3\.0 MB +3,000\n", text) and "keys too: 3." in text
    found = json.loads(run(cluster, "du", "--json", "--database", "3"))
    row = {"key": "elsewhere", "type": "string", "size": 14, "items": None, "ttl": None}
    assert found["largest"] == [row] and sum(node["size"] for node in found["nodes"]) == 28
    assert run(cluster, "ls", "-s", "small:h").split() == ["hash", "34", "never", "small:hash"]
    assert run(cluster, "ls", "-l", "small:h") == "hash   small:hash\n"
    assert 0 < int(run(cluster, "ls", "-s", "session:1").split()[2]) <= 3600
    assert json.loads(run(cluster, "ls", "-s", "--json", "--type", "stream"))["items"] == 1


def test_a_hostile_key_stays_text(cluster, client, monkeypatch):
    text = run(cluster, "du")
    assert text.count(r"$'<script>\x1b[2J\n[red]\xff:") == 2
    assert text.replace("\n", "").isprintable()
    (row,) = json.loads(run(cluster, "du", "<", "--json"))["largest"]
    assert base64.b64decode(row["key_base64"]) == HOSTILE
    monkeypatch.setitem(sys.modules, "matplotlib.style", None)  # so the picture is SVG
    html = client.usage()._repr_html_()
    assert "<script" not in html and html.count("&lt;script&gt;") == 2
    picture = ElementTree.fromstring(base64.b64decode(re.search(r'base64,(.*?)"', html)[1]))
    assert {"315 keys", "n4"} <= set(picture.itertext())


def test_asyncio_has_the_same_calls(cluster):
    async def ask():
        async with await dkv.aio.connect(cluster.address("n1"), timeout=60) as db:
            return await db.usage("session:"), [row async for row in db.sizes("session:")]

    found, rows = asyncio.run(ask())
    assert found.size == pd.DataFrame(rows)["size"].sum() == 1090


def test_an_idle_client_counts_a_node_that_has_joined():
    with dkv.Cluster(1, 1) as cluster, cluster.client(timeout=60) as client:
        client.put_many({f"key {i}": "" for i in range(100)})
        cluster.add()
        keys = {row.node: row.keys for row in client.usage().nodes}
        assert keys["n1"] + keys["n2"] == 100 and min(keys.values()) > 0


def test_countless_prefixes_need_bounded_memory(monkeypatch):
    """The common prefix and the large one stay, and the result says that it is not exact."""
    monkeypatch.setattr(usage, "PREFIXES_MAX", 100)
    ring = dkv.Ring(["n1"], 1)

    def measure(n):
        def keys():
            yield b"large:", 0, 10**6, 0, 0
            for i in range(n):
                yield (b"%d:" % i if i % 10 else b"common:%d" % i), 0, 10, 0, 0

        tracemalloc.start()
        try:
            found = usage._measure(keys(), ring, 0, start=0, separator=b":", depth=1, largest=10)
            return found, tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    (_, few), (found, many) = measure(1000), measure(10_000)
    assert many < 1.5 * few and found.keys == 10_001 and not found.is_exact
    assert [(row.prefix, row.keys) for row in found.prefixes[:2]] == [
        (b"large:", 1),
        (b"common:", 1000),
    ]
    assert "may be too low" in repr(found)

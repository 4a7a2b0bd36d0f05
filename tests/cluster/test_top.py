"""`dkv top` and `Client.top`."""

import base64
import json
import os
import pty
import select
import signal
import subprocess
import sys
import time
import types
import urllib.request

import pandas as pd
import pytest
import redis_clients
from click.testing import CliRunner
from processes import PATIENCE_S, command_environment, wait_until

import dkv
from dkv import cli
from dkv._views import svg as _svg
from dkv.cli.top import picture

HOSTILE = b"\x1b]0;title\x07[red]<img src=x>\xff"
SHOWN = r"$'\x1b]0;title\x"


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(3) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def r(cluster):
    """A client of n2, which logs every request as slow."""
    with redis_clients.connect(cluster, "n2", client_name="<b>shop") as r:
        r.config_set("slowlog-log-slower-than", 0)
        yield r


@pytest.fixture(scope="module")
def top(cluster, r):
    """The result for fewer requests than a node would sample."""
    with cluster.client() as client:
        r.set("earlier", 1)
        before = client.top(0)
        r.set("hot", "secret")
        for i in range(60):
            r.get("hot" if i % 3 else f"cold:{i}")
        for _ in range(10):
            r.set(HOSTILE, "secret")
        r.eval("return 'secret'", 0)
        client.transaction(lambda tx: (tx.put("left", 1), tx.put("right", 1)))
        return client.top(0, since=before)


def test_the_tables_show_the_requests_of_the_period(top):
    hot, hostile, *others = top.hot_keys
    assert (hot.key, hot.nodes, hostile.key) == (b"hot", ("n2",), HOSTILE)
    assert hot.requests_per_s / hot.writes_per_s == pytest.approx(41)
    assert hot.requests_per_s / hostile.requests_per_s == pytest.approx(4.1)
    cold = {f"cold:{i}".encode() for i in range(0, 60, 3)}
    assert {one.key for one in others} == {b"left", b"right", *cold}
    n2 = top.nodes[1]
    assert (n2.node, n2.hit_ratio) == ("n2", pytest.approx(2 / 3))
    assert n2.reads_per_s > n2.writes_per_s > 0 and n2.p99_ms >= n2.p50_ms > 0
    assert [one.command for one in top.commands[:2]] == ["get", "set"]
    assert (top.clients[0].name, top.clients[0].protocol) == ("<b>shop", "redis")
    assert "dkv" in {one.protocol for one in top.clients}


def test_many_slow_requests_do_not_hide_a_script(top):
    commands = [one.command for one in top.slow]
    assert (commands.count("get"), commands.count("set"), commands.count("eval")) == (3, 3, 1)
    assert list(top.slow) == sorted(top.slow, key=lambda one: -one.duration_ms)
    assert len(next(one.script for one in top.slow if one.script)) == 40


def test_pandas_accepts_each_table(top):
    assert list(pd.DataFrame(top).node) == ["n1", "n2", "n3"]
    assert pd.DataFrame(top.hot_keys).key[1] == HOSTILE
    for table in (top.slow, top.commands, top.clients):
        assert len(pd.DataFrame(table)) == len(table) > 0


def test_only_a_node_that_has_hung_gets_less_time_for_the_second_look(cluster, monkeypatch):
    clock, looks = types.SimpleNamespace(now=0, sleep=time.sleep), []
    clock.monotonic = lambda: clock.now
    with cluster.client(timeout=PATIENCE_S) as client:
        status = client._status

        def without_n2(nodes, timeout_ms):
            looks.append((nodes, timeout_ms / 1000))
            clock.now += timeout_ms / 1000 * ("n2" in nodes)
            return status(nodes, timeout_ms) | {node: None for node in nodes if node == "n2"}

        monkeypatch.setattr("dkv.top.time", clock)
        monkeypatch.setattr(client, "_status", without_n2)
        answers = [(one.node, one.answers) for one in client.top(0).nodes]
    assert answers == [("n1", True), ("n2", False), ("n3", True)]
    assert looks == [(("n1", "n2", "n3"), PATIENCE_S), (("n1", "n3"), PATIENCE_S), (("n2",), 1)]


def test_the_text_of_clients_stays_text(cluster, top):
    html, svg = top._repr_html_(), _svg.to_svg(top._picture())
    assert html.count("<img") == 1 and "&lt;b&gt;shop" in html and "<img" not in svg
    assert SHOWN in repr(top) and SHOWN in picture(top, 50).plain
    as_json = json.dumps(top.to_dict())
    for text in (repr(top), html, svg, as_json):
        assert "\x1b" not in text and "\x07" not in text and "secret" not in text
    assert base64.b64decode(json.loads(as_json)["hot_keys"][1]["key_base64"]) == HOSTILE
    with urllib.request.urlopen(f"http://{cluster.plain_address('n2')}/metrics") as answer:
        metrics = answer.read()
    assert b'command="eval"} 1\n' in metrics and b"title" not in metrics and b"shop" not in metrics


@pytest.mark.parametrize("height", [16, 24, 32, 60])
def test_all_tables_fit_into_a_terminal(top, height):
    lines = picture(top, height).plain.splitlines()
    assert len(lines) <= height and any(line.startswith("Clients") for line in lines)


def test_wrong_arguments_are_refused(cluster, top):
    with cluster.client() as client:
        for seconds in (-1, float("nan"), float("inf")):
            with pytest.raises(dkv.InvalidArgumentError, match="seconds"):
                client.top(seconds)
        with pytest.raises(TypeError, match="earlier result"):
            client.top(since=5)
    assert CliRunner().invoke(cli.main, ["top", "--interval", "nan"]).exit_code == 2


def test_the_command_prints_once_without_a_terminal(cluster, top):
    words = ["top", "--connect", cluster.address("n1"), "--interval", "0.1"]
    text = CliRunner().invoke(cli.main, words)
    assert text.exit_code == 0 and "Slowest recent requests" in text.output
    found = json.loads(CliRunner().invoke(cli.main, [*words, "--json"]).output)
    assert found["seconds"] >= 0.1 and [one["node"] for one in found["nodes"]] == ["n1", "n2", "n3"]
    assert "<b>shop" in [one["name"] for one in found["clients"]]


def test_the_command_follows_the_load_in_a_terminal_and_restores_it(cluster, r):
    ours, theirs = pty.openpty()
    environment = {**command_environment(cluster), "TERM": "xterm", "COLUMNS": "120", "LINES": "40"}
    command = [sys.executable, "-m", "dkv", "top", "--interval", "0.1"]
    written = bytearray()

    def has(text):
        r.get(HOSTILE)
        while select.select([ours], [], [], 0)[0]:
            written.extend(os.read(ours, 65536))
        return text in written

    with subprocess.Popen(command, stdin=theirs, stdout=theirs, env=environment) as process:
        try:
            wait_until(lambda: has(b"Hottest keys") and has(SHOWN.encode()), "a hot key")
            process.send_signal(signal.SIGTERM)
            wait_until(lambda: has(b"\x1b[?1049l"), "the former screen")
            assert process.wait(PATIENCE_S) == 130 and b"\x1b]0;" not in written
        finally:
            process.kill()
            os.close(ours)
            os.close(theirs)


def test_nodes_may_die_and_restart(cluster, top):
    with cluster.client() as client:
        cluster.kill("n3")
        cluster.restart("n2")
        after = client.top(0, since=top)
    assert [one.answers for one in after.nodes] == [True, True, False]
    assert "no answer" in repr(after) and b"hot" not in [one.key for one in after.hot_keys]
    assert after.nodes[1].requests_per_s == 0

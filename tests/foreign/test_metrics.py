"""Prometheus reads the metrics of real nodes, and Grafana's dashboard uses them."""

import contextlib
import json
import re
import shutil
import socket
import subprocess
import urllib.error
import urllib.parse
import urllib.request
from collections import Counter
from pathlib import Path

import pytest
from processes import wait_until

import dkv
from dkv import _net

TIMEOUT_S = 60
DASHBOARD = json.loads((Path(dkv.__file__).parent / "grafana.json").read_text())

needs_prometheus = pytest.mark.skipif(
    not shutil.which("promtool"), reason="needs prometheus: csrc/apt.sh install long"
)


def address_of(cluster, node="n1"):
    host, _, port = cluster.plain_address(node).rpartition(":")
    return host, int(port)


def scrape(cluster, path="/metrics", node="n1", **headers):
    url = f"http://{cluster.plain_address(node)}{path}"
    request = urllib.request.Request(url, headers=headers)
    with urllib.request.urlopen(request, timeout=TIMEOUT_S) as answer:
        assert answer.headers["Connection"] == "close"
        return answer.read().decode()


def samples(text):
    """The values by name and labels, without those of all metrics."""
    found = re.findall(r'^(\w+)\{cluster="local",node="n\d",?(.*)\} (\S+)$', text, re.MULTILINE)
    assert len(found) == len([line for line in text.splitlines() if line[0] != "#"])
    return {(name, labels): float(value) for name, labels, value in found}


def exported_name(name, kind, unit):
    """The name in Prometheus of a metric in dkv's list."""
    if unit in ("ms", "us"):
        name = name.removesuffix(f"_{unit}") + "_seconds"
    return f"dkv_{name}_total" if kind == "counter" else f"dkv_{name}"


EXPORTED = {exported_name(name, kind, unit): name for name, kind, unit, _ in _net.metrics()}


# ---- the list ----


def test_the_list_follows_its_rules():
    names = [name for name, *_ in _net.metrics()]
    assert len(set(names)) == len(names) > 30
    for name, kind, unit, meaning in _net.metrics():
        assert re.fullmatch(r"[a-z][a-z_]+", name) and kind
        assert meaning and not meaning.endswith(".")
        for suffix in ("bytes", "ms", "us"):
            assert name.endswith(f"_{suffix}") == (unit == suffix), name


def test_prometheus_and_status_have_the_same_metrics(cluster3, client3):
    client3.put("key", b"value")
    answer_to(cluster3, b"QUIT\r\n")
    found, status = samples(scrape(cluster3)), client3.status()["n1"]
    by_command = {labels: n for (name, labels), n in found.items() if name == "dkv_commands_total"}
    assert by_command['command="quit"'] >= 1 and sum(by_command.values()) <= status.commands
    assert {name for name, *_ in _net.metrics()} <= set(status)
    for exported, name in EXPORTED.items():
        if name == "request_duration_us":
            continue
        if name in ("commands", "commands_us"):
            assert all((exported, labels) in found for labels in by_command)
            continue
        assert (exported, "") in found, exported
        if name in ("in_sync", "records", "live_bytes", "segments", "shares", "epoch"):
            assert found[exported, ""] == status[name], name
    assert 0 < found["dkv_uptime_seconds", ""] <= status.uptime_ms / 1000


def successes(cluster):
    """How many requests the nodes have answered, by operation and level."""
    totals = Counter()
    for node in cluster.addresses:
        found = samples(scrape(cluster, node=node))
        for (name, labels), total in found.items():
            if name == "dkv_request_duration_seconds_count":
                buckets = [n for (_, some), n in found.items() if some.startswith(f"{labels},le=")]
                assert buckets == sorted(buckets) and len(buckets) == 21 and buckets[-1] == total
                assert (found["dkv_request_duration_seconds_sum", labels] > 0) <= (total > 0)
                totals[labels] += total
    return totals


def test_durations_are_counted_by_operation_and_level(cluster3, client3):
    """The client may send a read to a second node if the first one is slow."""
    client3.put("key", b"value")
    before = successes(cluster3)
    client3.put("key", b"value", write="quorum")
    client3.get("key", read="all")
    client3.delete("key")
    after = successes(cluster3)
    asked = (("put", "quorum"), ("get", "all"), ("delete", "all"))
    assert set(after - before) == {f'operation="{op}",level="{level}"' for op, level in asked}
    told = Counter()
    for status in client3.status().values():
        for one in status.request_duration_us:
            assert one.sum_us > 0
            name = f'operation="{one.operation}",level="{one.level}"'
            told[name] += sum(requests for _, requests in one.buckets)
    assert after <= told <= successes(cluster3)


@pytest.mark.long
@needs_prometheus
def test_promtool_reports_no_problems(cluster3):
    command = ["promtool", "check", "metrics"]
    done = subprocess.run(command, input=scrape(cluster3), capture_output=True, text=True)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")


# ---- the dashboard ----


def expressions():
    """The queries of the dashboard, as Grafana sends them."""
    variables = {"$__rate_interval": "10s", "$cluster": "local", "$node": "n1|n2|n3"}
    found = [target["expr"] for panel in DASHBOARD["panels"] for target in panel.get("targets", ())]
    for name, value in variables.items():
        found = [text.replace(name, value) for text in found]
    return found


def test_the_dashboard_uses_only_metrics_of_the_list():
    variables = [one["query"] for one in DASHBOARD["templating"]["list"]]
    used = set(re.findall(r"\bdkv_\w+", " ".join([*expressions(), *map(str, variables)])))
    names = {re.sub(r"(?<=_seconds)_(bucket|sum|count)$", "", name) for name in used}
    assert len(names) > 15 and names <= set(EXPORTED)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


@pytest.fixture
def prometheus(cluster3, tmp_path):
    """A function that asks a Prometheus which reads the metrics of `cluster3`."""
    targets = [cluster3.plain_address(node) for node in cluster3.addresses]
    jobs = [{"job_name": "dkv", "static_configs": [{"targets": targets}]}]
    file = tmp_path / "prometheus.yml"
    file.write_text(json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": jobs}))
    address = f"127.0.0.1:{free_port()}"
    command = ["prometheus", f"--config.file={file}", f"--storage.tsdb.path={tmp_path}/data"]
    with (tmp_path / "log").open("wb") as log:
        process = subprocess.Popen(
            [*command, f"--web.listen-address={address}"], stdin=subprocess.DEVNULL, stderr=log
        )

    def is_ready():
        assert process.poll() is None, (tmp_path / "log").read_text()
        with contextlib.suppress(urllib.error.URLError):
            return urllib.request.urlopen(f"http://{address}/-/ready", timeout=TIMEOUT_S)

    def ask(query):
        url = f"http://{address}/api/v1/query?" + urllib.parse.urlencode({"query": query})
        with urllib.request.urlopen(url, timeout=TIMEOUT_S) as answer:
            return json.load(answer)["data"]["result"]

    try:
        wait_until(is_ready, "Prometheus starts")
        yield ask
    finally:
        process.terminate()
        process.wait()


@pytest.mark.long
@needs_prometheus
def test_every_panel_of_the_dashboard_shows_data(cluster3, client3, prometheus):
    """The nodes serve requests until each query has had a result."""
    missing = expressions()

    def have_results():
        client3.put("key", b"value")
        client3.get("key")
        missing[:] = [query for query in missing if not prometheus(query)]
        return not missing

    wait_until(have_results, lambda: f"results of {missing}")


# ---- hostile clients ----


def answer_to(cluster, *parts):
    """Sends bytes, and returns everything until the node closes the connection."""
    with socket.create_connection(address_of(cluster), TIMEOUT_S) as client:
        for part in parts:
            client.sendall(part)
        return b"".join(iter(lambda: client.recv(65536), b""))


def head(*headers, first="GET /metrics HTTP/1.1"):
    return "\r\n".join([first, *headers, "", ""]).encode()


@pytest.mark.parametrize(
    ("request_", "status"),
    [
        (head(), b"200"),
        (head("Host: localhost:80"), b"200"),
        (head("Host: [::1]:80"), b"200"),
        (head(first="GET /metrics HTTP/1.0"), b"200"),
        (head("Host: evil.example:80"), b"403"),  # its name resolves to this machine
        (head("Host: 127.0.0.1.evil.example"), b"403"),
        (head("Host: localhost", "Origin: http://evil.example"), b"403"),
        (head(first="GET /health HTTP/1.1"), b"200"),
        (head(first="GET /HEALTH HTTP/1.1"), b"404"),
        (head(first="POST /metrics HTTP/1.1"), b"405"),
        (head(first="OPTIONS /health HTTP/1.1"), b"405"),
        (head(first="GET /metrics HTTP/2.0"), b"400"),
        (head(first="POST /metrics"), b"400"),
        (b"Host: localhost\r\n", b"400"),
        (head("X: " + 8200 * "x"), b"431"),
    ],
    ids=lambda one: one.decode()[:40] if isinstance(one, bytes) else None,
)
def test_each_http_request_gets_one_answer(cluster3, request_, status):
    """Whatever follows a request, such as a command for the node, is ignored."""
    answer = answer_to(cluster3, request_ + b"SET stolen yes\r\n")
    assert answer.startswith(b"HTTP/1.1 " + status) and answer.count(b"HTTP/1.1 ") == 1
    beginning, _, body = answer.partition(b"\r\n\r\n")
    assert f"Content-Length: {len(body)}".encode() in beginning and b"OK\r\n" not in body
    with cluster3.client() as client:
        assert client.get("stolen", default=None) is None


@pytest.mark.parametrize(
    ("rest", "status"),
    [
        ("/health HTTP/1.1", b"200"),
        ("/metrics HTTP/1.1", b"200"),
        ("/other HTTP/1.1", b"404"),
        ("/health HTTP/2.0", b"400"),
    ],
)
def test_head_gets_an_answer_without_content(cluster3, rest, status):
    beginning, _, body = answer_to(cluster3, head(first=f"HEAD {rest}")).partition(b"\r\n\r\n")
    assert beginning.startswith(b"HTTP/1.1 " + status) and body == b""
    assert b"Content-Length: " in beginning and b"Content-Length: 0" not in beginning


def test_slow_headers_delay_nobody(cluster3):
    slow = [socket.create_connection(address_of(cluster3), TIMEOUT_S) for _ in range(20)]
    for byte in head("Host: localhost"):
        for client in slow:
            client.sendall(bytes([byte]))
        assert scrape(cluster3, "/health") == "serving\n"
    for client in slow:
        assert client.recv(12) == b"HTTP/1.1 200"
        client.close()

"""What operators see: the log, differing cluster maps, limits, failed starts."""

import contextlib
import json
import os
import re
import resource
import shutil
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from processes import PATIENCE_S, wait_for_success

import dkv
from dkv import errors, node_program


def configure(directory, node, nodes, *more, cluster="demo", cluster_id="a" * 16, replication=1):
    """Writes the configuration of `node`; `nodes` are ids with their fields."""
    path = directory / f"{node}.yaml"
    listed = "\n".join(f"  {id}: {fields}" for id, fields in nodes.items())
    text = f"cluster: {cluster}\ncluster_id: {cluster_id}\nreplication: {replication}\nnode: {node}"
    path.write_text("\n".join([text, f"data: {node}-data\nnodes:\n{listed}", *more, ""]))
    return path


def address(port, rest=""):
    return f'{{address: "127.0.0.1:{port}"{rest}}}'


def start_both(launch, first, second):
    """Starts two nodes, which then contact each other."""
    a, b = launch("--config", first), launch("--config", second)
    a.await_log("listening")
    b.await_log("listening")
    return a, b


# ---- differing cluster maps ----


@pytest.mark.parametrize(
    ("first", "second", "options", "at_first", "at_second"),
    [
        (
            "",
            "",
            {"replication": 2},
            "it has replication 2, not 1",
            "it has replication 1, not 2",
        ),
        ("", ", weight: 2", {}, "different ids, hosts, zones or weights", "different ids, hosts"),
        (
            "",
            "",
            {"cluster": "prod"},
            "it belongs to cluster prod, this node to demo",
            "belongs to cluster demo",
        ),
        (
            "",
            "",
            {"cluster_id": "b" * 16},
            "it belongs to another cluster that is also named demo (its cluster_id is bbbb",
            "(its cluster_id is aaaaaaaaaaaaaaaa, this node's is bbbbbbbbbbbbbbbb)",
        ),
    ],
)
def test_both_nodes_log_that_their_maps_differ(
    launch, tmp_path, ports, first, second, options, at_first, at_second
):
    def nodes(rest):
        return {"n1": address(ports[0]), "n2": address(ports[1], rest)}

    a, b = start_both(
        launch,
        configure(tmp_path, "n1", nodes(first)),
        configure(tmp_path, "n2", nodes(second), **options),
    )
    assert "node n2 cannot be used" in a.await_log(at_first)
    assert "node n1 cannot be used" in b.await_log(at_second)
    for log in (a.log, b.log):
        assert "configuration files" in log
        assert log.count("cannot be used") == 1
    assert (a.stop(signal.SIGTERM), b.stop(signal.SIGTERM)) == (0, 0)


def test_a_write_error_names_a_node_with_another_map(launch, tmp_path, ports):
    def nodes(rest):
        return {"n1": address(ports[0]), "n2": address(ports[1], rest)}

    first = configure(tmp_path, "n1", nodes(""), replication=2)
    second = configure(tmp_path, "n2", nodes(", weight: 2"), replication=2)
    for node in start_both(launch, first, second):
        node.await_log("cannot be used")  # until they have met, the other is just not reachable
    words = r"n\d \(configured differently, see the log\)"
    with (
        dkv.connect(f"127.0.0.1:{ports[0]}") as client,
        pytest.raises(errors.UnavailableError, match=words),
    ):
        client.put("key", b"value")


def test_a_node_that_is_not_in_the_map_is_refused_by_name(launch, tmp_path, ports):
    two = {"n1": address(ports[0]), "n2": address(ports[1])}
    three = {**two, "n3": address(ports[2])}
    a, b = start_both(launch, configure(tmp_path, "n1", two), configure(tmp_path, "n3", three))
    a.await_log("node n3 was refused: it is not in this node's cluster map, which has 2 nodes")
    b.await_log("node n1 cannot be used", "it has 2 nodes, not 3")


def test_a_wrong_node_at_a_peers_address_is_named(launch, tmp_path, ports):
    right = {"n1": address(ports[0]), "n2": address(ports[1]), "n3": address(ports[2])}
    mixed_up = {"n1": address(ports[0]), "n2": address(ports[2]), "n3": address(ports[1])}
    a, _ = start_both(launch, configure(tmp_path, "n1", mixed_up), configure(tmp_path, "n2", right))
    a.await_log(f"node n3 cannot be used: node n2 answers at its address, 127.0.0.1:{ports[1]}")


@pytest.mark.slow
def test_status_of_a_new_cluster_names_the_nodes_that_must_still_start(launch, tmp_path, ports):
    nodes = {f"n{i + 1}": address(port) for i, port in enumerate(ports)}
    launch("--config", configure(tmp_path, "n1", nodes, replication=3)).await_log("listening")
    command = [sys.executable, "-m", "dkv", "status", "--connect", f"127.0.0.1:{ports[0]}"]
    shown = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S).stdout
    assert "normal in a new cluster until all nodes have run. Start n2, n3." in shown
    assert "declare-lost" not in shown


# ---- the log ----


def test_json_lines_have_time_level_node_event_and_fields(launch, tmp_path, ports):
    config = configure(tmp_path, "n1", {"n1": address(ports[0])})
    running = launch("--config", config, "--log-format", "json")
    running.await_log("listening")
    assert running.stop(signal.SIGTERM) == 0
    lines = [json.loads(line) for line in running.log.splitlines()]
    for line in lines:
        assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", line["time"])
        assert line["level"] in ("error", "warn", "info", "debug")
        assert (line["node"], bool(line["message"])) == ("n1", True)
    events = [line["event"] for line in lines]
    assert events[0] == "listening" and events[-2:] == ["stopping", "stopped"]
    assert lines[0]["address"] == f"127.0.0.1:{ports[0]}"
    assert (lines[0]["records"], lines[0]["start"]) == (0, "new")


def test_control_characters_in_a_path_do_not_break_the_log(launch, tmp_path, ports):
    config = tmp_path / "n1.yaml"
    config.write_text(
        f"cluster: demo\ncluster_id: {'a' * 16}\nreplication: 1\n"
        f'node: n1\ndata: "no/\\"\\\\\\n\\e[1mdir"\n'
        f"nodes: {{n1: {address(ports[0])}}}\n"
    )
    running = launch("--config", config, "--log-format", "json")
    assert running.process.wait(60) == 2
    line = json.loads(running.log)
    assert line["event"] == "start_failed" and 'no/"\\??[1mdir' in line["message"]


# ---- signals ----


@pytest.mark.parametrize("times", [1, 3])
def test_sighup_is_logged_and_stops_nothing(launch, tmp_path, ports, times):
    running = launch("--config", configure(tmp_path, "n1", {"n1": address(ports[0])}))
    running.await_log("listening")
    for i in range(times):
        running.process.send_signal(signal.SIGHUP)
        running.await_that(lambda n=i + 1: running.log.count("SIGHUP") == n, "a line for each")
    with dkv.connect(f"127.0.0.1:{ports[0]}") as client:
        client.put("key", b"value")
    assert running.stop(signal.SIGTERM) == 0
    assert running.log.endswith(" n1: stopped\n")


def test_a_quickly_repeated_signal_counts_once(launch, tmp_path, ports):
    running = launch("--config", configure(tmp_path, "n1", {"n1": address(ports[0])}))
    running.await_log("listening")
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGTERM):
        if running.process.poll() is None:
            running.process.send_signal(number)
    assert running.process.wait(60) == 0
    assert running.log.endswith(" n1: stopped\n")


# ---- one file for all machines ----


def test_the_option_node_replaces_the_key_node(launch, tmp_path, ports):
    config = configure(tmp_path, "n1", {"n1": address(ports[0]), "n2": address(ports[1])})
    config.write_text(config.read_text().replace("node: n1\n", ""))
    command = [node_program.path(), "--config", config, "--check"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert done.returncode == 2 and "the key node is missing" in done.stderr
    done = subprocess.run([*command, "--node", "n7"], capture_output=True, text=True, timeout=60)
    assert done.returncode == 2 and '--node: "n7" is not one of the nodes' in done.stderr
    running = launch("--config", config, "--node", "n2")
    running.await_log(f"listening on 127.0.0.1:{ports[1]}, node n2")


# ---- limits and durability ----


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("durability: always", "durability always"),
        ("durability: memory", "durability memory"),
        ("durability: {interval: 50}", "durability interval 50 ms"),
    ],
)
def test_a_start_logs_the_durability(launch, tmp_path, ports, line, said):
    running = launch("--config", configure(tmp_path, "n1", {"n1": address(ports[0])}, line))
    running.await_log(said)
    with dkv.connect(f"127.0.0.1:{ports[0]}") as client:
        client.put("key", b"value")
        assert client.get("key") == b"value"
    assert running.stop(signal.SIGTERM) == 0


def test_requests_above_the_limit_are_busy(launch, tmp_path, ports):
    """Sixteen writes wait for a paused replica until their node is killed. The writes of
    another client are refused until their timeout."""
    nodes = {f"n{i}": address(ports[i - 1]) for i in (1, 2)}
    more = ("limits: {requests: 16}", "timing: {silence_ms: 600000}")
    configurations = [configure(tmp_path, n, nodes, *more, replication=2) for n in nodes]
    running = dict(zip(nodes, start_both(launch, *configurations), strict=True))
    keys = [f"key{i}" for i in range(64)]

    def all_are_in_flight():
        status = client.status(timeout=1)[coordinator]
        return status is not None and status.requests == 16

    with (
        dkv.connect(f"127.0.0.1:{ports[0]}", timeout=PATIENCE_S) as client,
        dkv.connect(f"127.0.0.1:{ports[0]}", timeout=PATIENCE_S) as second,
        ThreadPoolExecutor() as pool,
    ):
        wait_for_success(lambda: client.put(keys[0], b"the nodes know each other"))
        puts = {node: status.puts for node, status in client.status().items()}
        coordinator, other = sorted(puts, key=puts.get, reverse=True)
        os.kill(running[other].pid, signal.SIGSTOP)
        waiting = pool.submit(client.put_many, dict.fromkeys(keys[:16], b"v"), errors="return")
        running[coordinator].await_that(all_are_in_flight, "16 requests in flight")
        refused = second.put_many(dict.fromkeys(keys[16:64], b"v"), timeout=4, errors="return")
        running[coordinator].close()
        assert [type(error) for error in waiting.result()] == [errors.UnavailableError] * 16
    assert [type(error) for error in refused] == [errors.BusyError] * 48


# ---- failed starts leave nothing behind ----


def fail(config):
    done = subprocess.run(
        [node_program.path(), "--config", config], capture_output=True, text=True, timeout=60
    )
    assert done.stderr.count("\n") == 1
    return done.returncode, done.stderr


def test_an_address_in_use_leaves_no_directory(tmp_path):
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        port = other.getsockname()[1]
        status, said = fail(configure(tmp_path, "n1", {"n1": address(port)}))
    assert status == 5
    assert f"127.0.0.1:{port}: cannot listen on this address: Address already in use" in said
    assert "stop it, or give this node another address" in said
    assert {path.name for path in tmp_path.iterdir()} == {"n1.yaml"}


@pytest.mark.parametrize(
    ("listen", "words"),
    [
        ("192.0.2.1:7001", "not an address of this machine"),
        ("nowhere.invalid:7001", "the host name cannot be resolved"),
    ],
)
def test_an_unusable_address_is_explained(tmp_path, ports, listen, words):
    config = configure(tmp_path, "n1", {"n1": address(ports[0])}, f"listen: {listen}")
    done = subprocess.run(
        [node_program.path(), "--config", config, "--insecure"],
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert done.returncode == 5 and listen in done.stderr and words in done.stderr
    assert not (tmp_path / "n1-data").exists()


def test_an_unusable_data_directory_is_explained(tmp_path, ports):
    config = configure(tmp_path, "n1", {"n1": address(ports[0])})
    (tmp_path / "n1-data").write_text("a file")
    status, said = fail(config)
    assert status == 2 and "is a file, not a directory" in said and "n1-data" in said
    config.write_text(config.read_text().replace("n1-data", "absent/data"))
    status, said = fail(config)
    assert status == 2 and "its parent directory does not exist: create it first" in said


def test_a_directory_of_another_user_is_explained(tmp_path, ports):
    """Root may enter every directory, so it runs the node as another user. That user may not reach
    the project or `tmp_path`, so the node is a copy, and all its paths are relative."""
    home = tmp_path / "home"
    home.mkdir()
    config = configure(home, "n1", {"n1": address(ports[0])})
    program = home / "dkv-node"
    shutil.copyfile(node_program.path(), program)
    for path in home, config, program:
        path.chmod(0o755)
    (home / "n1-data").mkdir(mode=0)
    for arguments in (), ("--check",):
        done = subprocess.run(
            ["./dkv-node", "--config", config.name, *arguments],
            cwd=home,
            capture_output=True,
            text=True,
            timeout=60,
            user=65534 if os.geteuid() == 0 else None,
        )
        assert done.returncode == 2
        assert re.search("n1-data.*it must belong to the user that runs the node", done.stderr)
    (home / "n1-data").rmdir()


def test_connections_leave_descriptors_for_the_log(launch, tmp_path, ports):
    """Clients that take all descriptors do not keep a node from opening its next segments."""
    most = 100
    path = configure(tmp_path, "n1", {"n1": address(ports[0])}, "limits: {segment: 4 MiB}")
    running = launch(
        "--config",
        path,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (most, most)),
    )
    running.await_log("listening")
    with dkv.connect(f"127.0.0.1:{ports[0]}") as client, contextlib.ExitStack() as stack:
        client.put("first", b"value")
        for _ in range(2 * most):
            stack.enter_context(socket.create_connection(("127.0.0.1", ports[0])))
        for i in range(60):
            client.put(f"key {i}", bytes(500_000))
        assert client.status()["n1"].segments > 5

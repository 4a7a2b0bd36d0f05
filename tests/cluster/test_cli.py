"""The command `dkv`, run as a user runs it."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time

import click
import pytest
from processes import Up, run_dkv, wait_until

import dkv
from dkv import cli, node_program

COMMAND = [sys.executable, "-m", "dkv"]


@pytest.fixture
def run(cluster3, tmp_path):
    """Runs `dkv ...` against `cluster3`."""
    env = os.environ | {
        "DKV_CONNECT": ",".join(cluster3.addresses.values()),
        "XDG_STATE_HOME": str(tmp_path),
    }

    def run(*arguments, stdin=b"", stdout=subprocess.PIPE, **changes):
        return subprocess.run(
            [*COMMAND, *arguments],
            input=stdin,
            stdout=stdout,
            stderr=subprocess.PIPE,
            env=env | changes,
            timeout=60,
        )

    return run


def test_put_get_and_delete(run):
    done = run("put", "greeting", "hello")
    assert (done.returncode, done.stdout, done.stderr) == (0, b"", b"")
    assert run("get", "greeting").stdout == b"hello"
    assert run("del", "greeting").returncode == 0
    assert run("get", "greeting").returncode == 1


def test_del_takes_several_keys(run, cluster3):
    with dkv.connect(",".join(cluster3.addresses.values())) as client:
        client.put_many({"one": "1", "two": "2", "three": "3"})
        done = run("del", "one", "absent", "two")
        assert (done.returncode, done.stdout, done.stderr) == (0, b"", b"")
        assert [key in client for key in ("one", "two", "three")] == [False, False, True]


@pytest.mark.slow
def test_del_names_the_keys_that_fail(run):
    with dkv.Cluster(2, 1) as cluster:
        keys = {cluster.ring.owner(f"k{i}"): f"k{i}" for i in range(50)}
        cluster.stop("n2")
        done = run("del", keys["n1"], keys["n2"], DKV_CONNECT=cluster.address("n1"))
    assert done.returncode == 5
    assert re.findall(r"^dkv: (\w+): ", done.stderr.decode(), re.MULTILINE) == [keys["n2"]]


@pytest.mark.slow
def test_incr_and_ttl(run):
    assert run("ttl", "visits").returncode == 1
    assert run("incr", "visits").stdout == b"1\n"
    assert run("ttl", "visits").stdout == b"never\n"
    assert run("incr", "visits", "--by", "-5", "--ttl", "1h30m").stdout == b"-4\n"
    assert 5000 < int(run("ttl", "visits", "--read", "quorum").stdout) <= 5401
    assert run("put", "visits", "many", "--ttl", "10m").returncode == 0
    assert 400 < int(run("ttl", "visits").stdout) <= 601
    done = run("put", "visits", "many", "--ttl", "10M")
    assert done.returncode == 2 and b"is not a time such as" in done.stderr


@pytest.mark.slow
def test_connection_options_work_before_the_command(run, cluster3):
    good, bad = cluster3.address("n1"), "127.0.0.1:1"
    assert run("--connect", good, "--timeout", "9", "ls", DKV_CONNECT=bad).returncode == 0
    assert run("--connect", bad, "ls", "--connect", good).returncode == 0
    assert run("plan", "--connect", good, "weight", "n1", "2", DKV_CONNECT=bad).returncode == 0


def test_the_help_lists_every_command_under_a_task_and_cuts_nothing_off():
    for group in (cli.main, cli.main.commands["plan"], cli.main.commands["upgrade"]):
        shown = group.get_help(click.Context(group, terminal_width=60))
        assert ("Commands:" in shown) == (group is not cli.main)
        for name, command in group.commands.items():
            sentence = re.split(r"(?<=\.)\s", command.help)[0]
            assert "".join(f"{name} {sentence}".split()) in "".join(shown.split())


@pytest.mark.slow
def test_ls_prints_keys(run):
    for key in ("fruit:apple", "fruit:pear", "tree"):
        run("put", key, "value")
    assert sorted(run("ls", "fruit:").stdout.split(b"\n")) == [b"", b"fruit:apple", b"fruit:pear"]
    keys = run("ls", "-0").stdout.split(b"\0")
    assert {b"fruit:apple", b"fruit:pear", b"tree"} < set(keys)
    rest = run("ls", "-0", "--after", os.fsdecode(keys[0])).stdout.split(b"\0")
    assert rest == keys[1:]


@pytest.mark.slow
def test_put_and_del_have_aliases(run):
    assert run("set", "greeting", "hello").returncode == 0
    assert run("get", "greeting").stdout == b"hello"
    for command in ("rm", "delete"):
        assert run(command, "greeting").returncode == 0
    assert run("get", "greeting").returncode == 1
    assert re.search(rb"^  (set|rm|delete) ", run("--help").stdout, re.MULTILINE) is None


@pytest.mark.slow
def test_values_are_stored_and_printed_byte_for_byte(run):
    value = bytes(range(256)) * 100 + b"\n\n"
    assert run("put", "bytes", stdin=value).returncode == 0
    assert run("get", "bytes", "--read", "all").stdout == value
    assert run("put", "bytes", "-", "--write", "quorum", stdin=b"").returncode == 0
    assert run("get", "bytes", "--read", "quorum").stdout == b""


def test_a_missing_key_gives_a_one_line_error_and_exit_status_1(run):
    done = run("get", "nowhere")
    assert done.returncode == 1 and done.stdout == b""
    assert done.stderr.startswith(b"dkv: ") and done.stderr.count(b"\n") == 1


@pytest.mark.slow
def test_bad_arguments_give_exit_status_2(run):
    for arguments in (
        ("put", "", "x"),
        ("get", "k" * 16385),
        ("get",),
        ("get", "k", "--read", "x"),
    ):
        done = run(*arguments)
        assert done.returncode == 2 and done.stderr, arguments
    done = run("put", "large", stdin=bytes(2**20 + 1))
    assert done.returncode == 2 and b"more than 1,048,576 bytes" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("words", [("put", "key"), ("password",), ("import", "-")])
def test_no_command_reads_its_input_far_beyond_the_limit(words, tmp_path):
    with (tmp_path / "zeros").open("w+b") as file:
        file.truncate(64 << 20)
        done = subprocess.run([*COMMAND, *words], stdin=file, capture_output=True, timeout=60)
        assert done.returncode == 2 and os.lseek(file.fileno(), 0, os.SEEK_CUR) < 9 << 20


@pytest.mark.slow
def test_a_wrong_option_gives_a_hint_that_fits(run):
    assert run("put", "key", "-5").stderr.endswith(b'write "--" before it.\n')
    assert run("up", "--node", "3").stderr.endswith(b"mean one of: '--name', '--nodes'?)\n")
    assert run("status", "--what").stderr.endswith(b"No such option '--what'.\n")


@pytest.mark.slow
def test_an_unreachable_cluster_gives_exit_status_3_and_advice(run):
    done = run("get", "x", "--connect", "127.0.0.1:1", "--timeout", "1")
    assert done.returncode == 3
    assert b"127.0.0.1:1" in done.stderr and b"--connect" in done.stderr
    done = run("get", "x", DKV_CONNECT="")
    assert done.returncode == 3 and b"dkv up" in done.stderr
    done = run("get", "x", "--connect", "127.0.0.1:70000")
    assert done.returncode == 2 and b"a port of 1 to 65,535" in done.stderr


@pytest.mark.slow
def test_a_put_that_needs_a_dead_replica_fails_and_suggests_write_quorum(cluster3, run):
    cluster3.kill("n3")
    try:
        done = run("put", "key", "value")
        while b"--write quorum" not in done.stderr:  # if the machine is busy, two may seem dead
            assert done.returncode == 3
            done = run("put", "key", "value")
        assert done.returncode == 3 and b"n3" in done.stderr
        while run("put", "key", "value", "--write", "quorum").returncode:
            pass
        assert run("get", "key").stdout == b"value"
        done = run("status")
        assert done.returncode == 3 and b"n1" in done.stdout
    finally:
        cluster3.start("n3")


def test_status_and_ring_show_every_node(run):
    for command in ("status", "ring"):
        done = run(command)
        assert done.returncode == 0, done.stderr
        for node in (b"n1", b"n2", b"n3"):
            assert node in done.stdout
    assert b"scrubbed" in run("status").stdout
    assert re.fullmatch(rb"some key: (n[123] ?){3}\n", run("ring", "some key").stdout)
    done = run("ring", "some key", "--nodes", "4", DKV_CONNECT="")
    assert done.stdout == b"some key: n4 n3 n1\n"


def test_the_help_of_status_explains_all_columns(run):
    *parts, versions = run("status").stdout.decode().split("\n\n")
    tables = parts[:2]  # the refusals of earlier tests may follow
    assert versions == f"version {dkv.__version__}, feature level 7\n"
    titles = {title for table in tables for title in re.split("  +", table.splitlines()[0].strip())}
    assert {"state", "live data", "hints", "scrubbed"} <= titles
    explained = run("status", "--help").stdout.decode().split("--json")[0]
    missing = titles - {"node", "repairs"} - set(re.findall(r"[a-z]+(?: [a-z]+)?", explained))
    assert not missing


@pytest.mark.slow
def test_status_as_json_has_the_fields_of_node_status(cluster3, client3, run):
    done = run("status", "--json")
    nodes = json.loads(done.stdout)["nodes"]
    assert done.returncode == 0 and list(nodes) == ["n1", "n2", "n3"]
    names = set(client3.status()["n1"])
    assert names <= set(re.findall(r"\w+", run("status", "--help").stdout.decode()))
    for node, told in nodes.items():
        assert set(told) == names | {"answers"}
        assert (told["answers"], told["node_id"], told["in_sync"]) == (True, node, True)
        assert re.fullmatch(r"[0-9a-f]{16}", told["store_id"])
        assert told["cluster_id"] in cluster3.configuration(node).read_text()
        assert set(told["peers"][0]) == {"id", "address", "reach", "declared_lost", "left_behind"}


def test_new_config_writes_a_valid_file_with_a_new_cluster_id(run, tmp_path):
    file, data = tmp_path / "dkv.yaml", tmp_path / "my data"
    nodes = ["n1=127.0.0.1:7001", "n2=127.0.0.1:7002"]
    ids = set()
    for _ in range(2):
        done = run("new-config", "--cluster", "prod", "--data", str(data), *nodes)
        assert (done.returncode, done.stderr) == (0, b"")
        file.write_bytes(done.stdout)
        ids |= set(re.findall(rb'cluster_id: "([0-9a-f]{16})"', done.stdout))
        check = [node_program.path(), "--config", file, "--node", "n2", "--check"]
        checked = subprocess.run(check, capture_output=True, text=True)
        assert f"node n2 of cluster prod, N = 2, 2 nodes, data in {data}" in checked.stdout
        assert checked.returncode == 0
    assert len(ids) == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ((), "Missing argument"),
        (("n1",), "ID=HOST:PORT"),
        (("n1=a:1", "n1=b:1"), "an id of its own"),
        (("n1=a",), '"host:port"'),
        (("n1=a:1", "--cluster", "a b"), "cluster name"),
        (("n1=a:1", "--replication", "2"), "needs at least 2 nodes"),
    ],
)
def test_new_config_refuses_a_cluster_that_cannot_be(run, arguments, words):
    done = run("new-config", *arguments)
    assert done.returncode == 2 and not done.stdout
    assert words in done.stderr.decode()


@pytest.mark.slow
def test_status_says_that_a_paused_node_does_not_answer(cluster3, run):
    cluster3.pause("n2")
    try:
        for arguments in ((), ("--json",)):
            done = run("status", "--timeout", "1", *arguments)
            assert done.returncode == 3, arguments
            if arguments:
                assert json.loads(done.stdout)["nodes"]["n2"] == {"answers": False}
            else:
                assert re.search(rb"^n2 +no answer", done.stdout, re.MULTILINE)
    finally:
        cluster3.resume("n2")
        cluster3.wait_ready()


@pytest.mark.slow
def test_a_value_may_begin_with_a_dash(run):
    assert run("put", "dashed", "--", "-5").returncode == 0
    assert run("get", "dashed").stdout == b"-5"
    done = run("put", "dashed", "-6")
    assert done.returncode == 2 and b'write "--" before it' in done.stderr


@pytest.mark.slow
def test_a_closed_output_pipe_causes_no_error_message(run):
    run("put", "piped", stdin=bytes(1000))
    for command in (["get", "piped"], ["status"], ["ring", "--nodes", "9"]):
        reader, writer = os.pipe()
        os.close(reader)
        done = run(*command, stdout=writer)
        os.close(writer)
        assert (done.returncode, done.stderr) == (141, b""), command


@pytest.mark.slow
def test_status_says_not_in_sync_until_a_wiped_node_is_filled_again(cluster3, run):
    cluster3.kill("n3")  # n2 cannot be in sync before it has compared its data with n3
    cluster3.stop("n2")
    cluster3.wipe("n2")
    cluster3.start("n2")
    assert b"not in sync: n2 may lack values" in run("status").stdout
    assert run("verify").returncode == 3
    cluster3.start("n3")
    while b"not in sync" in run("status").stdout:
        time.sleep(0.1)


@pytest.mark.slow
def test_an_only_node_with_damage_names_the_way_out():
    with dkv.Cluster(1) as cluster:
        with cluster.client() as client:
            client.put("damaged", b"MARKER" * 20)
            client.put("kept", b"value")
        cluster.stop("n1")
        for path in (cluster.directory / "n1").glob("*.seg"):
            path.write_bytes(path.read_bytes().replace(b"MARKER", b"XARKER", 1))
        cluster.start("n1", wait=False)
        wait_until(lambda: "dkv recover" in run_dkv(cluster, "get", "damaged")[1], "it says how")
        assert "dkv recover --force" in run_dkv(cluster, "status")[1]
        assert run_dkv(cluster, "get", "kept", "--read", "quorum") == (0, "value")
        assert run_dkv(cluster, "recover", "--force")[0] == 0
        assert "there is no key" in run_dkv(cluster, "get", "damaged")[1]


# ---- dkv up ----


def files_in(state):
    return [path for path in state.rglob("*") if path.is_file()]


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_up_runs_a_cluster_that_other_commands_find_and_leaves_no_files(tmp_path, number):
    with Up(tmp_path, "--nodes", "1") as up:
        assert "1 copy of each value" in up.text
        assert up.run("put", "key", "value").returncode == 0
        assert up.run("get", "key").stdout == b"value"
        assert up.end(number) == 0
    assert not files_in(tmp_path)
    done = up.run("get", "key")
    assert done.returncode == 3 and b"no cluster is running; start one" in done.stderr


@pytest.mark.slow
def test_with_two_clusters_a_command_needs_connect(tmp_path):
    with Up(tmp_path, "--nodes", "1") as first, Up(tmp_path, "--nodes", "1") as second:
        assert f"--connect {first.address('n1')}" in second.text
        done = first.run("get", "key")
        assert done.returncode == 2 and b"2 clusters are running" in done.stderr
        for up in (first, second):
            assert f"--connect {up.address('n1')}".encode() in done.stderr
        assert first.run("put", "key", "1", "--connect", first.address("n1")).returncode == 0
        assert second.end() == 0
        assert first.run("get", "key").stdout == b"1"


@pytest.mark.slow
def test_commands_report_that_dkv_up_was_killed(tmp_path):
    with Up(tmp_path, "--nodes", "1") as up:
        up.process.kill()
        up.process.wait()
        done = up.run("status")
        assert done.returncode == 3
        assert f"(process {up.process.pid}) did not stop cleanly".encode() in done.stderr
    with Up(tmp_path, "--nodes", "1") as again:
        assert f"(process {up.process.pid}) did not stop cleanly" in again.text
        assert again.run("status").returncode == 0


@pytest.mark.slow
def test_up_names_a_node_that_ended_and_the_command_that_restarts_it(tmp_path):
    state = tmp_path / "with a space"
    state.mkdir()
    with Up(state, "--nodes", "2") as up:
        os.kill(up.pid("n2"), signal.SIGKILL)
        assert "n2 was killed by SIGKILL" in up.read_until("n2 ")
        command = up.read_until("to start it again:").split(": ")[1]
        program = str(node_program.path())
        node = subprocess.Popen([program, *shlex.split(command)[1:]], stderr=subprocess.DEVNULL)
        up.read_until("node n2 is back")
        assert up.run("put", "key", "value").returncode == 0
        node.terminate()
        assert node.wait(20) == 0
        up.read_until("node n2 has ended")
        os.kill(up.pid("n1"), signal.SIGKILL)
        up.read_until("no node is running any more")
        assert up.process.wait(20) == 5


@pytest.mark.slow
def test_up_tells_a_removed_node_from_a_stopped_one(tmp_path):
    with Up(tmp_path, "--nodes", "4") as up:
        assert up.run("plan", "remove", "n4").returncode == 0
        assert up.run("apply").returncode == 0
        assert "n4 has left" in up.read_until("node n4 ")
        os.kill(up.pid("n3"), signal.SIGTERM)
        assert "n3.yaml" in up.read_until("to start it again:")


def test_up_tells_which_node_is_paused(tmp_path):
    with Up(tmp_path, "--nodes", "2") as up:
        os.kill(up.pid("n2"), signal.SIGSTOP)
        up.read_until("node n2 is paused")
        assert f"kill -CONT {up.pid('n2')}" in up.read_until("to resume it")
        os.kill(up.pid("n2"), signal.SIGCONT)
        up.read_until("node n2 is back")


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "copies"), [(2, 2), (3, 3), (4, 3)])
def test_up_tells_which_failures_each_write_level_survives(tmp_path, nodes, copies):
    """And it is true: so many nodes are killed, and every put succeeds; one more, and some fail."""
    with Up(tmp_path, "--nodes", str(nodes)) as up:
        told = {}
        for level in ("all", "quorum", "one"):
            row = re.search(rf"^{level} .*", up.text, re.MULTILINE)[0]
            found = re.search(r"up to (\d+) nodes? down", row)
            told[level] = int(found[1]) if found else 0
        assert told == {"all": 0, "quorum": (copies - 1) // 2, "one": copies - 1}
        failing = "all" if nodes == copies else f"{copies / nodes:.0%} of"
        assert f"With 1 of {nodes} nodes down, {failing} puts at level all fail" in up.text
        values = {f"key{i}": b"value" for i in range(100)}
        with dkv.connect(up.address("n1"), timeout=10) as client:
            client.put_many(values)
            for dead in range(copies):
                for level, survived in told.items():
                    while client_fails(client, values, level) != (dead > survived):
                        time.sleep(0.1)  # nodes notice a dead one after a moment
                if dead + 1 < copies:
                    os.kill(up.pid(f"n{nodes - dead}"), signal.SIGKILL)


def client_fails(client, values, level):
    results = client.put_many(values, write=level, errors="return")
    return any(isinstance(result, dkv.Error) for result in results)


@pytest.mark.slow
def test_up_refuses_a_directory_in_use_and_changes_nothing(tmp_path):
    directory = tmp_path / "data"
    with Up(tmp_path, "--nodes", "1", "--directory", str(directory)) as up:
        before = {path: path.read_bytes() for path in directory.iterdir() if path.is_file()}
        done = up.run("up", "--nodes", "1", "--directory", str(directory))
        assert done.returncode == 5 and b"already running" in done.stderr
        assert {path: path.read_bytes() for path in before} == before
        assert up.run("put", "key", "value").returncode == 0

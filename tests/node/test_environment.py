"""dkv-node without a configuration file: options and environment variables."""

import os
import signal
import subprocess

import pytest

from dkv import node_program, tls

THREE = "n1=127.0.0.1:7001, n2=127.0.0.1:7002,\nn3=127.0.0.1:7003"


def environment(**variables):
    return os.environ | {f"DKV_NODE_{name}": value for name, value in variables.items()}


@pytest.fixture
def check(tmp_path):
    """Runs `dkv-node --check` with these variables; returns its status and its output."""

    def check(*options, **variables):
        done = subprocess.run(
            [node_program.path(), "--check", *options],
            env=environment(**{"DATA": "data"} | variables),
            cwd=tmp_path,
            capture_output=True,
            text=True,
        )
        return done.returncode, done.stdout + done.stderr

    return check


def test_one_option_starts_a_node_whose_address_can_change_later(launch, machine):
    node = launch("--data", "data", enter=machine.enter)
    node.await_log("listening")
    machine.python("import redis; redis.Redis('127.0.0.1', 8001).set('key', 'value')")
    assert node.stop(signal.SIGTERM) == 0
    variables = environment(ID="n1", DATA="data", NODES="n1=127.0.0.2:7005")
    launch(enter=machine.enter, env=variables).await_log("127.0.0.2:8005")
    machine.python("assert dkv.connect('127.0.0.2:7005').get('key') == b'value'")


@pytest.mark.parametrize(
    ("options", "variables", "summary"),
    [
        ([], {"ID": "", "JOIN": ""}, "node n1 of cluster dkv, N = 1, 1 nodes, data in data "),
        ([], {"ID": "n2", "NODES": THREE, "CLUSTER": "c"}, "node n2 of cluster c, N = 3, 3 nodes"),
        ([], {"ID": "n2", "NODES": THREE, "REPLICATION": "2"}, "N = 2, 3 nodes"),
        ([], {"ID": "n4", "NODES": THREE}, "joins 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003,"),
        ([], {"ID": "n1", "NODES": THREE, "JOIN": "db:1"}, "node n1 joins db:1,"),
        (
            ["--node", "a", "--data", "b"],
            {"ID": "n1"},
            "data in b ",
        ),
        (["--insecure"], {"LISTEN": "0.0.0.0"}, "node n1 of cluster dkv"),
        ([], {"STANDALONE": "true"}, "listen.plain_mode: standalone"),
    ],
)
def test_variables_describe_the_node(check, options, variables, summary):
    status, output = check(*options, **variables)
    assert status == 0 and summary in output, output


@pytest.mark.parametrize(
    ("variables", "error"),
    [
        ({"DATA": ""}, "--data or DKV_NODE_DATA, is needed"),
        ({"ID": "", "NODES": THREE}, "DKV_NODE_ID is needed"),
        ({"ID": "", "JOIN": "db:1"}, "DKV_NODE_ID is needed"),
        ({"ID": "a b"}, "DKV_NODE_ID: a node id must be"),
        ({"NODES": ","}, "DKV_NODE_NODES: names no node"),
        ({"NODES": "db1:7001"}, "not of the form ID=HOST:PORT"),
        ({"NODES": "n1="}, "not of the form ID=HOST:PORT"),
        ({"NODES": "=db1:7001"}, "DKV_NODE_NODES: a node id must be"),
        ({"NODES": "n1=db1"}, '"host:port"'),
        ({"NODES": "n1=http://db1:7001"}, "without a scheme"),
        ({"JOIN": "db1:7001,10.0.0.256:7001"}, "four numbers from 0 to 255"),
        ({"LISTEN": "127.0.0.256:7001"}, "DKV_NODE_LISTEN:"),
        ({"NODES": "n1=db1:65000"}, "client port would be db1:66000"),
        ({"NODES": "n1=db1:7001,n1=db2:7001"}, "n1 occurs twice"),
        ({"NODES": "n1=db1:7001,n2=db1:8001"}, "the same address, db1:8001"),
        ({"NODES": THREE, "REPLICATION": "4"}, "from 1 to 3"),
        ({"REPLICATION": "10"}, "DKV_NODE_REPLICATION"),
        ({"TEAMS": "3"}, "DKV_NODE_TEAMS"),
        ({"REPLICATION": "-"}, "DKV_NODE_REPLICATION"),
        ({"CLUSTER": "a b"}, "DKV_NODE_CLUSTER:"),
        ({"CLUSTER_ID": "12"}, "DKV_NODE_CLUSTER_ID:"),
        ({"LISTEN": "7001"}, "DKV_NODE_LISTEN:"),
        ({"LISTEN": "0.0.0.0"}, "--insecure"),
        ({"STANDALONE": "maybe"}, 'DKV_NODE_STANDALONE: "maybe" is not true or false'),
        ({"TLS": "certs"}, "certs/n1.pem"),
        ({"SETTINGS": "none.yaml"}, "none.yaml: cannot be read"),
    ],
)
def test_a_wrong_variable_is_named(check, variables, error):
    status, output = check(**{"ID": "n1"} | variables)
    assert status == 2 and error in output, output


def test_the_variable_for_the_mode_counts_before_the_file(check, tmp_path):
    (tmp_path / "settings.yaml").write_text("listen: {plain_mode: standalone}")
    assert "standalone" in check(SETTINGS="settings.yaml")[1]
    assert "standalone" not in check(SETTINGS="settings.yaml", STANDALONE="false")[1]


@pytest.mark.parametrize(
    ("written", "claimed"),
    [("7.2", "7.2.0"), ("7.10", "7.10.0"), ("7.2.4", "7.2.4"), ("255.255.255", "255.255.255")]
    + [
        (text, None) for text in ("7", "7.", "7.2.", "7.2.4.1", "v7.2", "7.256", "07.2", '"7.2\\n"')
    ],
)
def test_a_claimed_version_has_two_or_three_numbers(check, tmp_path, written, claimed):
    (tmp_path / "settings.yaml").write_text(f"listen: {{plain_version: {written}}}")
    status, output = check(SETTINGS="settings.yaml")
    if claimed:
        assert status == 0 and f"listen.plain_version: {claimed}\n" in output
    else:
        assert status == 2 and "plain_version: " in output and "as in 7.2 or 7.2.4" in output


def test_variables_do_not_count_with_a_file_and_give_no_members(check, tmp_path):
    text = "cluster: c\nreplication: 1\nnode: a\ndata: own\nnodes: {a: {address: '127.0.0.1:1'}}"
    (tmp_path / "dkv.yaml").write_text(text)
    status, output = check("--config", "dkv.yaml", ID="b", LISTEN="0.0.0.0", SETTINGS="none")
    assert status == 0 and "node a of cluster c, N = 1, 1 nodes, data in own" in output
    status, output = check("--members", "1")
    assert status == 2 and "needs a configuration file" in output


@pytest.mark.slow
def test_a_file_has_the_other_settings_and_the_users(check, launch, machine, tmp_path):
    tls.issue(tmp_path / "secret/certs", {"n1": []})
    settings = tmp_path / "secret/settings.yaml"
    settings.write_text("data: other\n")
    status, output = check(SETTINGS=str(settings))
    assert status == 2 and "allowed keys: listen, durability" in output
    settings.write_text("tls: certs\ndurability: memory\nusers: {client: {}}\n")
    node = launch("--data", "data", enter=machine.enter, env=environment(SETTINGS=str(settings)))
    node.await_log("durability memory")
    settings.write_text("users: {client: {write: ['']}}\n")
    node.process.send_signal(signal.SIGHUP)
    node.await_log("the users were read again")
    machine.python("dkv.connect('127.0.0.1:7001', tls='secret/certs').put('key', 'value')")

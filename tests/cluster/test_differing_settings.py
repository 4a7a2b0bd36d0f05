"""Plans, the status and the log say when nodes differ in a setting that Redis clients notice."""

import json
import re

from click.testing import CliRunner
from processes import Running, free_ports, wait_until

import dkv
from dkv import cli

UNUSUAL = {
    "plain_write": "set_all",
    "plain_read": "quorum",
    "plain_query": "one",
    "plain_multi": "batch",
    "plain_mode": "standalone",
    "plain_masters": "shop",
    "plain_version": "7.2.4",
}


def run(cluster, *arguments):
    """The output, without its line breaks."""
    done = CliRunner().invoke(cli.main, [*arguments, "--connect", cluster.address("n1")])
    assert done.exit_code == 0, done.output
    return " ".join(done.output.split())


def restart_with(cluster, node, listen):
    file = cluster.configuration(node)
    file.write_text(re.sub(r"(?m)^listen: .*", f"listen: {json.dumps(listen)}", file.read_text()))
    cluster.restart(node)


def test_a_node_that_joins_without_the_settings_is_named(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    with dkv.Cluster(2, listen=UNUSUAL) as cluster, free_ports(2) as (port, plain):
        assert "settings differ" not in run(cluster, "status") + cluster.logs("n1")
        planned = run(cluster, "plan", "add", f"n3=127.0.0.1:{port}", "--plain-port", str(plain))
        needed = ", ".join(f"{name}: {value}" for name, value in UNUSUAL.items())
        assert f"n3 should have `listen: {{{needed}}}`" in planned
        options = ["--join", cluster.address("n1"), "--node", "n3", "--data", tmp_path / "data"]
        node = Running(tmp_path / "n3.log", *options)
        try:
            outputs = [run(cluster, "apply"), run(cluster, "status")]
            outputs.append(run(cluster, "plan", "weight", "n1", "2"))
            for name, value in UNUSUAL.items():
                for output in outputs:
                    assert re.search(
                        f"listen.{name} is {value} at n1.{{1,5}}n2; the default at n3", output
                    )
                node.await_log(f"listen.{name} is the default here, but {value} at node n1")
                line = f"listen.{name} is {value} here, but the default at node n3"
                assert cluster.logs("n1").count(line) == 1
            assert "settings differ" not in run(cluster, "plan", "remove", "n3")
        finally:
            node.close()


def test_only_the_meaning_of_a_setting_counts():
    with dkv.Cluster(2, listen={"plain_masters": ["a", "b"], "plain_version": "7.2"}) as cluster:
        same = {"plain_masters": ["b", "a"], "plain_version": "7.2.0", "plain_read": "one"}
        restart_with(cluster, "n2", same)
        assert cluster.status()["n2"].settings["plain_masters"] == "a b"
        assert "settings differ" not in str(cluster.status())
        restart_with(cluster, "n2", same | {"plain_write": "quorum"})
        assert "plain_write is the default at n1; quorum at n2" in run(cluster, "status")
        wait_until(lambda: "but quorum at node n2" in cluster.logs("n1"), "n1 logs it")
        assert cluster.logs("n1").count("give all nodes the same value") == 1


def test_a_node_that_tells_no_settings_is_left_out():
    with dkv.Cluster(2, listen={"plain_write": "all"}) as cluster:
        status = cluster.status()
    earlier = dkv.NodeStatus({**status["n2"], "settings": {}})
    assert "settings differ" not in str(dkv.ClusterStatus({"n1": status["n1"], "n2": earlier}))

"""With `plain_mode: standalone`, the cluster looks like one server."""

import contextlib
import re
import subprocess
import sys

import pytest
import redis
from failover import connect
from processes import PATIENCE_S, wait_until

import dkv
from dkv import node_program


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(3, standalone=True) as cluster:
        yield cluster


@contextlib.contextmanager
def subscribed(cluster, node, command, *names):
    with connect(cluster, node) as client, client.pubsub() as listener:
        getattr(listener, command)(*names)
        for _ in names:
            assert listener.get_message(timeout=PATIENCE_S)["type"] == command
        yield


def test_cluster_answers_as_a_single_redis_does(cluster):
    with connect(cluster, "n1", protocol=3) as client:
        with pytest.raises(redis.ResponseError, match="This instance has cluster support disabled"):
            client.execute_command("CLUSTER", "SLOTS")
        assert (client.info()["redis_mode"], client.info()["cluster_enabled"]) == ("standalone", 0)
        assert client.execute_command("HELLO", "3")["mode"] == "standalone"


@pytest.mark.slow
@pytest.mark.parametrize("options", [[], ["--standalone"]])
def test_new_config_sets_the_mode_only_on_request(options):
    command = [sys.executable, "-m", "dkv", "new-config", "n1=127.0.0.1:7001", *options]
    reader = [node_program.path(), "--config", "-", "--node", "n1", "--print-config"]
    values = subprocess.check_output(reader, input=subprocess.check_output(command))
    assert (b"listen.plain_mode: standalone" in values) == bool(options)


@pytest.mark.slow
def test_up_sets_the_mode(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    command = [sys.executable, "-u", "-m", "dkv", "up", "--nodes", "1", "--standalone"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as up:
        try:
            hint = next(line for line in up.stdout if "redis-cli" in line)
            with redis.Redis("127.0.0.1", int(re.search(r"-p (\d+)", hint)[1])) as client:
                assert client.info()["redis_mode"] == "standalone"
        finally:
            up.terminate()
            up.communicate()


def test_a_cluster_refuses_two_modes():
    with pytest.raises(dkv.InvalidArgumentError, match="contradicts the plain_mode 'cluster'"):
        dkv.Cluster(1, standalone=True, listen={"plain_mode": "cluster"})


def test_pubsub_describes_all_nodes(cluster):
    with contextlib.ExitStack() as stack, connect(cluster, "n2") as client:
        for node in cluster.nodes:
            stack.enter_context(subscribed(cluster, node, "subscribe", "all", node))
            stack.enter_context(subscribed(cluster, node, "psubscribe", "x*", f"{node}*"))
            stack.enter_context(subscribed(cluster, node, "ssubscribe", "shard"))
        counts = [("all", 3), ("n3", 1), ("all", 3), ("x" * 70_000, 0), ("shard", 0)]
        assert client.pubsub_numsub(*(name for name, _ in counts)) == counts
        assert client.pubsub_numsub() == []
        assert client.pubsub_channels() == ["all", "n1", "n2", "n3"]
        assert client.pubsub_shardchannels() == ["shard"]
        assert client.pubsub_shardnumsub("shard") == [("shard", 3)]
        for transaction in False, True:
            pipe = client.pipeline(transaction).set("a", 1).pubsub_numpat().incr("a")
            assert pipe.pubsub_channels("n[13]").execute() == [True, 4, 2, ["n1", "n3"]]


@pytest.mark.parametrize("node", ["n1", "n2"])
def test_long_questions_and_answers_are_refused(cluster, node):
    names = [f"{i:01000}" for i in range(1100)]
    with subscribed(cluster, "n1", "subscribe", *names), connect(cluster, node) as client:
        with pytest.raises(redis.ResponseError, match="more than 1 MiB from one node"):
            client.pubsub_channels()
        with pytest.raises(redis.ResponseError, match="at most 1 MiB together"):
            client.pubsub_numsub(*names)
        assert client.pubsub_channels("*1099") == names[-1:]


@pytest.mark.slow
def test_pubsub_leaves_out_a_node_that_hangs(cluster):
    with (
        subscribed(cluster, "n2", "subscribe", "news"),
        subscribed(cluster, "n3", "subscribe", "news"),
        connect(cluster, "n1") as client,
    ):
        cluster.pause("n3")
        assert client.pubsub_numsub("news") == [("news", 1)]
        cluster.resume("n3")
        wait_until(lambda: client.pubsub_numsub("news") == [("news", 2)], "n3 counts again")

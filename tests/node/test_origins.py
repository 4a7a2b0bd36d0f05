"""Nodes whose configuration or data directory no longer fits the cluster."""

import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
import yaml
from processes import PATIENCE_S, free_ports, wait_for_success, wait_until

import dkv

KEYS = {f"key {i}": b"old" for i in range(30)}
SEED_WAIT_S = 0.25  # a new client waits so long for a seed that its first map lacks


class Nodes:
    """The nodes n1 to n6, each with its own port, file and directory."""

    def __init__(self, launch, directory, ports):
        self.launch, self.directory = launch, directory
        self.addresses = {f"n{i}": f"127.0.0.1:{port}" for i, port in enumerate(ports, 1)}

    def start(self, id, *, lists=0, joins=None, data=None):
        """Its file `lists` so many nodes, or it `joins` another one."""
        listed = {one: {"address": self.addresses[one]} for one in list(self.addresses)[:lists]}
        cluster = f"cluster: c\nreplication: {min(lists, 3)}\nnodes: {listed}"
        if joins:
            cluster = f"join: '{self.addresses[joins]}'"
        file = self.directory / f"{id}.yaml"
        file.write_text(f"{cluster}\nnode: {id}\ndata: {data or id}\n")
        return self.launch("--config", file)

    def connect(self, id):
        wait_for_success(lambda: dkv.connect(self.addresses[id]).close())
        return dkv.connect(self.addresses[id], timeout=PATIENCE_S)

    def members(self, *ids):
        return [dkv.Member(id, address=self.addresses[id]) for id in ids]

    def found(self, count):
        started = [self.start(f"n{i + 1}", lists=count) for i in range(count)]
        for node in started:
            node.await_log("listening" if count == 1 else "the cluster has feature level")
        with self.connect("n1") as client:
            wait_for_success(lambda: client.put_many(KEYS))
        return started

    def grow_from_one(self):
        started = [*self.found(1), *(self.start(id, joins="n1") for id in ("n2", "n3", "n4"))]
        with self.connect("n1") as client:
            plan = client.plan(add=self.members("n2", "n3", "n4"), replication=3)
            assert f"DKV_NODE_JOIN to {self.addresses['n2']}" in str(plan)
            plan.apply()
        return started

    def check(self, id, expected=KEYS):
        with self.connect(id) as client:
            found = []
            wait_for_success(lambda: found.extend(client.get_many(list(KEYS), read="all")))
        assert found == [expected.get(key) for key in KEYS]


@pytest.fixture
def nodes(launch, tmp_path):
    with free_ports(6) as ports:
        yield Nodes(launch, tmp_path, ports)


@pytest.mark.parametrize("is_interrupted", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_store_that_has_founded_again_is_set_aside(nodes, tmp_path, is_interrupted):
    for node in nodes.grow_from_one():
        node.close()
    shutil.rmtree(tmp_path / "n1")
    first = nodes.start("n1", lists=1)
    with nodes.connect("n1") as client:
        client.put_many(dict.fromkeys(KEYS, b"new"))
    for id in ("n2", "n3", "n4"):
        nodes.start(id, joins="n1")
    assert first.process.wait(PATIENCE_S) == 3
    first.await_log("second cluster", "n1/aside-1", "start this node again", "DKV_NODE_JOIN")
    if is_interrupted:
        (tmp_path / "n1/aside-1/meta").rename(tmp_path / "n1/meta")
    first = nodes.start("n1", lists=1)
    nodes.check("n1")
    assert "4 nodes" in first.log and not (tmp_path / "n1/rejoin").exists()

    nodes.addresses["n1"] = nodes.addresses["n6"]
    nodes.start("n1", lists=1, data="n1/aside-1")
    nodes.check("n1", dict.fromkeys(KEYS, b"new"))


def test_a_client_that_knows_more_members_skips_a_node_that_has_founded_again(nodes, tmp_path):
    first, *others = nodes.grow_from_one()
    with nodes.connect("n2") as client, nodes.connect("n2") as second:
        own = [key for key in KEYS if client.ring.owner(key) == "n1"]
        last = next(key for key in KEYS if client.ring.replicas(key)[-1] == "n1")
        for node in (first, *others):
            node.close()
        shutil.rmtree(tmp_path / "n1")
        nodes.start("n1", lists=1).await_log("listening")
        for call in (
            lambda: client.get(own[0]),
            lambda: client.put(own[0], b"new", write="one"),
            lambda: client.increment(own[0]),
            lambda: second.put(last, b"new", write="one"),  # the other reasons come first
        ):
            with pytest.raises(dkv.UnavailableError, match="lacks members"):
                call()
        with pytest.raises(dkv.UnavailableError):
            next(client.keys(timeout=4))  # it keeps trying for so long
        assert client.status()["n1"].in_sync  # an operator still sees it
    with nodes.connect("n1") as client:
        assert not list(client.keys())


def test_a_new_client_prefers_the_seed_that_knows_more_members(nodes, launch, tmp_path):
    nodes.grow_from_one()
    twin = tmp_path / "twin.yaml"
    twin.write_text(
        "cluster: c\nreplication: 1\nnode: n1\ndata: twin\n"
        f"nodes: {{n1: {{address: '{nodes.addresses['n6']}'}}}}\n"
    )
    launch("--config", twin).await_log("listening")

    def has_four_members():
        began = time.monotonic()
        with dkv.connect([nodes.addresses["n6"], nodes.addresses["n2"]]) as client:
            members = len(client.ring.nodes)
            assert members == 4 or time.monotonic() - began >= SEED_WAIT_S
            return members == 4

    wait_until(has_four_members, "n2 answers in time")


@pytest.mark.slow
@pytest.mark.parametrize("how", [{"joins": "n2"}, {"lists": 4}], ids=["join", "nodes"])
def test_a_founder_that_follows_the_advice_survives_the_loss_of_its_disk(nodes, tmp_path, how):
    nodes.grow_from_one()[0].close()
    first = nodes.start("n1", lists=1)
    first.await_log("lists only this machine", nodes.addresses["n2"])
    for is_emptied in (False, True):
        first.close()
        if is_emptied:
            shutil.rmtree(tmp_path / "n1")
        first = nodes.start("n1", **how)
        first.await_log("map has epoch" if is_emptied and "lists" in how else "listening")
        nodes.check("n1")
        assert "second cluster" not in first.log


@pytest.mark.slow
def test_a_first_machine_with_several_members_only_needs_a_line_with_join(nodes, launch, tmp_path):
    file, seed = tmp_path / "first.yaml", nodes.addresses["n3"]
    listed = {id: {"address": nodes.addresses[id], "host": "first"} for id in ("n1", "n2")}
    file.write_text(f"cluster: c\nreplication: 2\nnodes: {listed}\nnode: n1\ndata: first\n")

    def start(*texts):
        running = launch("--config", file, "--members", "2")
        running.await_log("n1: listening", "n2: listening", *texts)
        return running

    first = start("n1: the cluster has feature level", "n2: the cluster has feature level")
    nodes.start("n3", joins="n1")
    with nodes.connect("n1") as client:
        wait_for_success(lambda: client.put_many(KEYS))
        client.plan(add=nodes.members("n3")).apply()
    assert first.stop(signal.SIGTERM) == 0
    first = start(f"set `join` or DKV_NODE_JOIN to {seed}")
    file.write_text(f"{file.read_text()}join: {seed}\n")
    for is_emptied in (False, True):
        assert first.stop(signal.SIGTERM) == 0
        if is_emptied:
            shutil.rmtree(tmp_path / "first")
        first = start("3 nodes")
        nodes.check("n1")
        assert "second cluster" not in first.log


@pytest.mark.slow
@pytest.mark.parametrize("was_changed", [False, True])
def test_nodes_from_an_edited_list_stop_and_their_advice_works(nodes, was_changed):
    old, ids = nodes.found(3), ("n4", "n5", "n6")
    with nodes.connect("n1") as client:
        if was_changed:
            client.plan(weights={"n1": 2}).apply()
        for node in [nodes.start(id, lists=6) for id in ids]:
            assert node.process.wait(PATIENCE_S) == 3
            assert "start this node with --join" in node.log
        assert was_changed or any("start it with --join" in node.log for node in old)
        for id in ids:
            nodes.start(id, joins="n1")
        client.plan(add=nodes.members(*ids)).apply()
    nodes.check("n4")


@pytest.mark.slow
def test_nodes_from_an_edited_list_serve_nothing_while_the_cluster_is_slow(launch, tmp_path):
    def is_served(port, key):
        with redis.Redis("127.0.0.1", port, socket_timeout=PATIENCE_S, retry=None) as client:
            try:
                return client.set(key, "new") if key in keys[::2] else client.get(key) is None
            except redis.RedisError:
                return False

    def hammer(port):
        served = []
        with ThreadPoolExecutor(len(keys)) as clients:
            while any(node.process.poll() is None for node in new):
                served += clients.map(is_served, [port] * len(keys), keys)
                time.sleep(0.01)
        return sum(served)

    with dkv.Cluster(3) as cluster, free_ports(8) as ports, ThreadPoolExecutor() as pool:
        config = yaml.safe_load(cluster.configuration("n1").read_text())
        ids, plain, new = ["n4", "n5", "n6", "n7"], ports[4:], []
        for id, own, port in zip(ids, ports[:4], plain, strict=True):
            config["nodes"][id] = {"address": f"127.0.0.1:{own}", "plain": f"127.0.0.1:{port}"}
        ring = dkv.Ring(list(config["nodes"]))
        keys = [key for key in map(str, range(500)) if {*ring.replicas(key)} <= {*ids}][:6]
        for id in cluster.nodes:
            cluster.pause(id)
        for id in ids:
            file = tmp_path / f"{id}.yaml"
            file.write_text(yaml.safe_dump(config | {"node": id, "data": id}))
            new.append(launch("--config", file))
        try:
            served = pool.map(hammer, plain)
            for node in new:
                node.await_log("listening")
            time.sleep(3)  # the new nodes meet each other, and their other links time out
            cluster.resume("n2")
            assert [node.process.wait(PATIENCE_S) for node in new] == [3] * len(new)
        finally:
            for node in new:
                node.process.kill()
        assert sum(served) == 0


@pytest.mark.slow
def test_a_rejected_node_keeps_its_records(nodes):
    """Here the mistake is in the file of the node that rejects it."""
    others = [nodes.start(id, lists=3) for id in ("n2", "n3")]
    with nodes.connect("n2") as client:
        wait_for_success(lambda: client.put_many(KEYS, write="quorum"))
    wrong = nodes.start("n1", lists=1, data="wrong")
    assert [node.process.wait(PATIENCE_S) for node in others] == [3, 3]
    wrong.close()
    for id in ("n1", "n2", "n3"):
        nodes.start(id, lists=3)
    nodes.check("n1")


@pytest.mark.parametrize(
    ("id", "is_added_first"),
    [
        ("n1", False),
        pytest.param("n4", False, marks=pytest.mark.slow),
        pytest.param("n4", True, marks=pytest.mark.slow),
    ],
)
def test_a_node_that_has_left_joins_again_without_its_old_keys(nodes, tmp_path, id, is_added_first):
    node = nodes.grow_from_one()[int(id[1]) - 1]
    how = {"lists": 1} if id == "n1" else {"joins": "n1"}
    kept = dict(list(KEYS.items())[::2])
    with nodes.connect("n2") as client:
        client.plan(remove=id).apply()
        assert node.process.wait(PATIENCE_S) == 0
        for key in KEYS.keys() - kept:
            client.delete(key)
        if is_added_first:
            with pytest.raises(dkv.Error, match="goes on"):
                client.plan(add=nodes.members(id)).apply(timeout=1)
            node = nodes.start(id, **how)
        else:
            node = nodes.start(id, **how)
            node.await_log("waits to join")
            assert node.stop(signal.SIGTERM) == 0
            assert {file.name for file in (tmp_path / id).iterdir()} == {"lock", "rejoin"}
            node = nodes.start(id, **how)
            client.plan(add=nodes.members(id)).apply()
    node.await_log("0 records (new)", "all keys are where they belong")
    nodes.check(id, kept)


@pytest.mark.slow
def test_a_new_node_keeps_its_store_until_its_change_is_cancelled(nodes):
    nodes.found(1)
    with nodes.connect("n1") as client:
        node = nodes.start("n2", joins="n1")
        with pytest.raises(dkv.Error, match="goes on"):
            client.plan(add=nodes.members("n2", "n3")).apply(timeout=1)
        node.await_log("listening")
        assert node.stop(signal.SIGTERM) == 0
        node = nodes.start("n2", joins="n1")
        assert "(new)" not in node.await_log("listening")
        client.cancel_change()
        assert node.process.wait(PATIENCE_S) == 0
        nodes.start("n2", joins="n1").await_log("waits to join")
        client.plan(add=nodes.members("n2")).apply()
    nodes.check("n2")

"""Clusters of real processes grow, shrink and replace nodes while clients read and write."""

import contextlib
import json
import signal
import socket
import subprocess
import sys
import threading
import urllib.request
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest
from processes import (
    PATIENCE_S,
    Running,
    command_environment,
    free_ports,
    run_dkv,
    wait_until,
)

import dkv
import support
from dkv import errors, snapshots
from dkv.plan import Change, Plan, begin, changed_ring

KEYS = {f"key {i}": b"value %d" % i for i in range(500)}


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[dkv.Cluster]:
    with dkv.Cluster(3, 3, directory=tmp_path) as cluster:
        with cluster.client() as client:
            client.put_many(KEYS)
        yield cluster


@contextlib.contextmanager
def load(cluster: dkv.Cluster) -> Iterator[None]:
    """Clients write and read meanwhile. No operation fails, and no read is older than a write."""
    over = threading.Event()
    problems: list[str] = []
    rounds = Counter[str]()

    def work(name: str) -> None:
        with cluster.client() as client:
            while not over.is_set() or not rounds[name]:
                key, value = f"{name} {rounds[name] % 20}", b"%d" % rounds[name]
                try:
                    client.put(key, value)
                    if (found := client.get(key)) != value:
                        problems.append(f"{key} is {found!r}, not {value!r}")
                    client.get(f"key {rounds[name] % len(KEYS)}")
                except dkv.Error as error:
                    problems.append(f"{key}: {error!r}")
                rounds[name] += 1

    workers = [threading.Thread(target=work, args=(f"w{i}",)) for i in range(3)]
    for worker in workers:
        worker.start()
    try:
        yield
    finally:
        over.set()
        for worker in workers:
            worker.join(PATIENCE_S)
    assert not problems, problems[:10]


def check_everything(cluster: dkv.Cluster) -> None:
    """Each node holds the keys that the ring assigns to it, and no others; all copies agree."""
    with cluster.client() as client:
        assert client.get_many(KEYS) == list(KEYS.values())
        certificate = client.verify(timeout=30)
        assert certificate.converged and not certificate.not_in_sync, certificate
        keys = list(client.keys())
        expected = Counter(node for key in keys for node in client.ring.replicas(key))

        def is_tidy() -> bool:
            return expected == {node: one.records for node, one in client.status().items() if one}

        wait_until(is_tidy, lambda: f"{expected}, not {client.status()}")


def test_nodes_join_and_leave_while_clients_work(cluster: dkv.Cluster) -> None:
    with load(cluster):
        assert cluster.add() == "n4"
        assert cluster.add(dkv.Member("spare", zone="b")) == "spare"
        cluster.remove("n1")
    assert set(cluster.nodes) == {"n2", "n3", "n4", "spare"} == set(cluster.ring.nodes)
    check_everything(cluster)


@pytest.mark.slow
def test_many_nodes_join_and_leave_in_one_change(cluster: dkv.Cluster) -> None:
    nodes = cluster.nodes
    with cluster.client() as client:
        client.put_many({f"key {i}": f"value {i}" for i in range(500)})
        for n in (len(nodes) + 4, len(nodes)):
            cluster.resize(n)
            assert len(cluster.nodes) == len(client.status()) == n
            assert all(client.get(f"key {i}") == f"value {i}".encode() for i in range(500))
            assert client.verify().converged
    assert cluster.nodes == nodes


def test_a_dead_node_is_replaced(cluster: dkv.Cluster) -> None:
    """After the change, writes need no node that is gone."""
    shares = cluster.ring.replica_shares()
    cluster.kill("n2")
    cluster.wipe("n2")
    assert cluster.replace("n2") == "n4"
    assert cluster.ring.replica_shares()["n4"] == shares["n2"]
    with load(cluster):
        pass  # every write reaches three nodes again
    check_everything(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("command", [b"GET secret\r\n", b"KEYS *\r\n"])
def test_a_node_that_was_removed_while_paused_serves_no_deleted_key(
    cluster: dkv.Cluster, command: bytes
) -> None:
    """A client of the Redis protocol knows no other node, and keeps its connection."""
    host, port = cluster.plain_address("n2").rsplit(":", 1)
    redis = socket.create_connection((host, int(port)), PATIENCE_S)
    with redis, cluster.client(timeout=2) as client:
        client.put("secret", "old")
        redis.sendall(b"GET secret\r\n")
        assert b"old" in redis.recv(1000)
        cluster.pause("n2")
        client.plan(remove="n2", replication=2).apply()
        client.delete("secret")
        redis.sendall(command)
        cluster.resume("n2")
        answer = b""
        with contextlib.suppress(ConnectionResetError):  # the node may have ended already
            while part := redis.recv(65536):
                answer += part
        # Before it ends, the node may get the list of keys from another replica.
        assert answer[:1] in (b"-", b"") or answer.startswith(b"*%d\r\n" % len(KEYS))
        assert b"secret" not in answer


@pytest.mark.slow
def test_a_cluster_that_has_changed_survives_a_restart(cluster: dkv.Cluster) -> None:
    """Also that of all nodes at once, and in a new process that only knows the directory."""
    cluster.add()
    cluster.remove("n1")
    for node in cluster.nodes:
        cluster.kill(node)
    for node in cluster.nodes:
        cluster.start(node, wait=False)
    cluster.wait_ready()
    check_everything(cluster)
    cluster.close()
    with dkv.Cluster(directory=cluster.directory) as again:
        assert set(again.nodes) == {"n2", "n3", "n4"}
        check_everything(again)


@pytest.mark.slow
@pytest.mark.parametrize("gives_up_store", [False, True])
def test_a_cluster_that_another_program_has_changed_survives_a_restart(
    tmp_path: Path, gives_up_store: bool
) -> None:
    """Even if the first process was killed before it recorded the change. The removed node gives
    up its store if the others already answer when it starts."""
    file = tmp_path / "cluster.json"
    with dkv.Cluster(4, 3, directory=tmp_path) as cluster, cluster.client() as client:
        client.put_many(KEYS)
        outdated = file.read_text()
        client.plan(remove="n4").apply()
        wait_until(lambda: not cluster.alive("n4"), lambda: cluster.logs("n4"))
        cluster.stop("n1")
        cluster.start("n1")
    with dkv.Cluster(3, 3, directory=tmp_path) as again:
        check_everything(again)
        if gives_up_store:
            (tmp_path / "n4/rejoin").write_text(again.address("n1"))
    file.write_text(outdated)
    with dkv.Cluster(directory=tmp_path) as again:
        assert again.nodes == ("n1", "n2", "n3")
        assert again.add() == "n5"  # n4 has left data
        check_everything(again)


@pytest.mark.slow
def test_a_program_starts_its_cluster_again_after_it_has_changed_it(tmp_path: Path) -> None:
    with dkv.Cluster(3, 2, directory=tmp_path) as cluster, cluster.client() as client:
        client.plan(weights={"n1": 2}, replication=3).apply()
    with dkv.Cluster(3, 2, directory=tmp_path) as cluster:
        assert cluster.ring.replication == 3 and cluster.ring.members[0].weight == 2


@pytest.mark.slow
def test_a_cluster_survives_a_restart_with_fewer_nodes_than_copies(
    cluster: dkv.Cluster, tmp_path: Path
) -> None:
    """The others belong to another program."""
    with free_ports(1) as (port,), contextlib.ExitStack() as stack:
        joins = ["--join", cluster.address("n1"), "--node", "n7", "--data", str(tmp_path / "new")]
        stack.callback(Running(tmp_path / "new.log", *joins).close)
        with cluster.client() as client:
            client.plan(replace={"n3": dkv.Member("n7", f"127.0.0.1:{port}")}).apply()
        cluster.close()
        with dkv.Cluster(directory=tmp_path) as again:
            assert again.nodes == ("n1", "n2") and again.ring.nodes == ("n1", "n2", "n7")
            check_everything(again)


def add_and_interrupt(cluster: dkv.Cluster, node: str) -> None:
    """Does the same as Ctrl-C during `Cluster.add`."""

    def begin_only(_: object, plan: Plan, _new: set[str]) -> None:
        with contextlib.suppress(errors.TimeoutError):
            plan.apply(timeout=0)
        raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr("dkv._cluster.membership.await_members", lambda *_: None)
        patch.setattr("dkv._cluster.membership.Membership._apply", begin_only)
        patch.setattr("dkv._cluster.membership.wait_for_change", interrupt)  # in a repeated call
        cluster.add(node)


def interrupt(*_: object, **__: object) -> None:
    raise KeyboardInterrupt


@pytest.mark.slow
@pytest.mark.parametrize(
    "step", ["_cluster.membership.Membership.change", "plan.wait", "plan.check_not_cancelled"]
)
def test_the_same_call_goes_on_after_an_interruption(step: str) -> None:
    """Before the change, during it, and after its end."""
    with dkv.Cluster(1) as cluster:
        with cluster.client(timeout=PATIENCE_S) as client:
            client.put("key", b"value")
        for call, nodes in (
            (lambda: cluster.replace("n1"), ["n2"]),
            (lambda: cluster.add("n1"), ["n2", "n1"]),
            (cluster.add, ["n2", "n1", "n3"]),
        ):
            with pytest.MonkeyPatch.context() as patch, pytest.raises(KeyboardInterrupt):
                patch.setattr(f"dkv.{step}", interrupt)
                call()
            assert call() == nodes[-1]
            assert set(cluster.nodes) == set(cluster.addresses) == set(nodes)
        with pytest.raises(errors.PreconditionError, match="already a node n1"):
            cluster.add("n1")
        with cluster.client(timeout=PATIENCE_S) as client:
            assert client.get("key") == b"value"


@pytest.mark.slow
def test_a_node_can_join_after_its_change_was_interrupted_and_cancelled(
    cluster: dkv.Cluster,
) -> None:
    cluster.stop("n3")  # so that the change does not end before it is cancelled
    add_and_interrupt(cluster, "n4")
    wait_until(lambda: "listening" in cluster.logs("n4"), lambda: cluster.logs("n4"))
    with cluster.client() as client:
        client.cancel_change()
        cluster.start("n3", wait=False)
        wait_until(lambda: client.change() is None, lambda: str(client.change()))
    wait_until(lambda: not cluster.alive("n4"), lambda: cluster.logs("n4"))
    with pytest.raises(errors.PreconditionError, match="remove its data with `wipe`"):
        cluster.add("n4")
    cluster.wipe("n4")
    assert cluster.add("n4") == "n4"
    check_everything(cluster)


@pytest.mark.slow
def test_an_interrupted_change_goes_on_after_a_restart(cluster: dkv.Cluster) -> None:
    """Its new node starts again, and other changes that fail do not end it."""
    cluster.stop("n3")  # so that the change does not end before the restart
    for _ in range(2):
        add_and_interrupt(cluster, "n4")
    with pytest.raises(errors.PreconditionError, match="another change"):
        cluster.add()
    cluster.close()
    with dkv.Cluster(3, 3, directory=cluster.directory) as again, again.client() as client:
        wait_until(lambda: client.change() is None, lambda: str(client.change()))
        assert client.nodes == ("n1", "n2", "n3", "n4")
    with dkv.Cluster(directory=cluster.directory) as again:
        assert again.nodes == ("n1", "n2", "n3", "n4")
        check_everything(again)


@pytest.mark.slow
def test_a_node_that_missed_the_beginning_of_a_change_takes_part(cluster: dkv.Cluster) -> None:
    cluster.stop("n3")
    with cluster.client() as client, ThreadPoolExecutor(1) as pool:
        joining = pool.submit(cluster.add)
        wait_until(client.change, "no change begins")
        cluster.start("n3", wait=False)
        assert joining.result(PATIENCE_S) == "n4"
    check_everything(cluster)


@pytest.mark.slow
def test_the_driver_of_a_change_may_die(cluster: dkv.Cluster) -> None:
    """The others finish what it has begun."""
    with cluster.client() as client:
        plan = client.plan(weights={"n3": 2})
        with contextlib.suppress(errors.TimeoutError):
            plan.apply(timeout=0)
        cluster.kill("n1")
        cluster.start("n1")
        wait_until(lambda: client.change() is None, lambda: str(client.change()))
        assert client.ring.members[2].weight == 2
    check_everything(cluster)


@pytest.mark.slow
def test_a_change_waits_for_a_paused_node_and_can_be_cancelled(cluster: dkv.Cluster) -> None:
    with cluster.client(timeout=3) as client:
        cluster.pause("n3")
        plan = client.plan(replication=2)
        with pytest.raises(errors.TimeoutError, match="n3"):
            plan.apply(timeout=1)
        change = client.change()
        assert change and "n3" in change.waits_for and "does not answer" in str(change)
        status, output = run_dkv(cluster, "status", "--timeout", "2")
        assert status == 3 and "The cluster is changing" in output
        with pytest.raises(errors.PreconditionError, match="another change"):
            client.plan(replication=1).apply()
        client.cancel_change()
        cluster.resume("n3")
        wait_until(lambda: client.change() is None, lambda: str(client.change()))
        assert client.ring.replication == 3
        with pytest.raises(errors.PreconditionError, match="no change"):
            client.cancel_change()
    check_everything(cluster)


@pytest.mark.slow
def test_a_change_that_has_begun_can_be_applied_again(cluster: dkv.Cluster) -> None:
    """For example because the answer to the first request was lost."""
    with cluster.client() as client:
        cluster.stop("n3")
        plans = [client.plan(weights={"n1": 2}), client.plan(weights={"n1": 3})]
        for _ in range(2):
            with pytest.raises(errors.TimeoutError, match="goes on"):
                plans[0].apply(timeout=0)
        cluster.start("n3", wait=False)
        plans[0].apply()
        with pytest.raises(errors.PreconditionError, match="plan it again"):
            plans[1].apply()
        assert client.ring.members[0].weight == 2


@pytest.mark.slow
def test_a_function_can_watch_a_change_and_end_the_waiting(cluster: dkv.Cluster) -> None:
    def give_up(change: Change) -> None:
        if "n3" in change.waits_for:
            raise InterruptedError

    cluster.stop("n3")
    with cluster.client() as client:
        plan = client.plan(weights={"n1": 2})
        with pytest.raises(InterruptedError):
            plan.apply(progress=give_up)
        cluster.start("n3", wait=False)
        plan.wait()
        assert client.ring.members[0].weight == 2


def test_a_minority_cannot_change_the_cluster(cluster: dkv.Cluster) -> None:
    with cluster.client(timeout=2) as client:
        plan = client.plan(weights={"n1": 2})
        cluster.pause("n2")
        cluster.pause("n3")
        with pytest.raises(errors.UnavailableError, match=r"n2, n3.*dkv recover"):
            plan.apply()
        cluster.resume("n2")
        cluster.resume("n3")


def test_mistakes_in_plans_are_explained(cluster: dkv.Cluster) -> None:
    with cluster.client() as client:
        for mistake, reason in (
            ({"remove": "n1"}, "needs at least 3 nodes"),
            ({"remove": "n9"}, "no node 'n9'"),
            ({"add": "n1"}, "already a node 'n1'"),
            ({"add": "n4"}, "n4 has no address"),
            (
                {"add": dkv.Member("n4", address=cluster.address("n2"))},
                "n2 already has the address",
            ),
            (
                {"add": dkv.Member("n4", "127.0.0.1:1", plain=cluster.address("n2"))},
                "n2 already has the address",
            ),
            ({"replication": 4}, "needs at least 4 nodes"),
        ):
            with pytest.raises(errors.InvalidArgumentError, match=reason):
                client.plan(**mistake)
        first, second = client.plan(weights={"n1": 2}), client.plan(weights={"n2": 2})
        assert first.seconds < 1  # there are few keys
        first.apply()
        with pytest.raises(errors.PreconditionError, match="plan it again"):
            second.apply()


@pytest.mark.slow
def test_a_node_that_answers_again_is_not_given_up(cluster: dkv.Cluster) -> None:
    cluster.kill("n2")
    with cluster.client() as client:
        plan = client.plan(replace={"n2": dkv.Member("n4", address="127.0.0.1:1")})
        assert plan.lost == "n2"
        cluster.start("n2")
        with pytest.raises(errors.PreconditionError, match=r"n2 .* answers again.*plan the change"):
            plan.apply()


def test_a_node_with_more_weight_loses_no_keys() -> None:
    """Even if its tokens were adjusted before, when other nodes joined or left."""
    ring = dkv.Ring([dkv.Member(f"n{i}") for i in range(1, 9)], 3)
    ring, _ = changed_ring(ring, remove="n2")
    ring, _ = changed_ring(ring, add=dkv.Member("n9"))
    adjusted = [member.id for member in ring.members if member.token_indices]
    assert adjusted == ["n1", "n3", "n9"]
    for node in adjusted:
        heavier, fair = changed_ring(ring, weights={node: 2})
        moves = ring.diff(heavier)
        assert all(node in move.after_nodes for move in moves if node in move.before)
        assert heavier.replica_shares()[node] > 0.9 * fair[node]


@pytest.mark.slow
def test_the_weight_of_a_node_can_change_many_times() -> None:
    """The node then has tokens with high indices, which the planner must not choose again."""
    ring, _ = changed_ring(dkv.Ring([dkv.Member(f"n{i}") for i in range(1, 6)], 3), add="n9")
    for weight in (3, 1, 3, 2, 3, 1, 2, 3):
        ring, fair = changed_ring(ring, weights={"n9": weight})
        assert all(share < 1.05 * fair[node] for node, share in ring.replica_shares().items())


@pytest.mark.slow
def test_balanced_copies_count_more_than_balanced_owners() -> None:
    """With more copies than zones, both cannot always be reached."""
    ring = dkv.Ring([dkv.Member(f"n{i}", zone=f"z{i % 4}") for i in range(10)], 5)
    ring, fair = changed_ring(changed_ring(ring, remove="n2")[0], weights={"n9": 4})
    assert all(share < 1.05 * fair[node] for node, share in ring.replica_shares().items())


@pytest.mark.slow
@pytest.mark.parametrize(("nodes", "zones"), [(5, 0), (8, 0), (8, 4), (14, 2), (25, 4), (99, 3)])
@pytest.mark.parametrize("weight", [1, 3])
def test_a_join_is_balanced_and_moves_little(nodes: int, zones: int, weight: int) -> None:
    def member(i: int, weight: int = 1) -> dkv.Member:
        return dkv.Member(f"n{i}", zone=f"z{i % zones}" if zones else "", weight=weight)

    before = dkv.Ring([member(i) for i in range(nodes)], 3)
    ring, fair = changed_ring(before, add=member(nodes, weight))
    assert all(share < 1.05 * fair[node] for node, share in ring.replica_shares().items())
    change = before._change_to(ring)
    assert change.moved < 1.05 * change.minimum


def test_a_node_that_is_added_and_weighted_at_once_gets_its_share() -> None:
    ring = dkv.Ring([dkv.Member(f"n{i}") for i in range(1, 6)], 3)
    at_once, _ = changed_ring(ring, add=dkv.Member("n6"), weights={"n6": 2})
    assert at_once == changed_ring(ring, add=dkv.Member("n6", weight=2))[0]


def test_new_nodes_get_the_plain_port_of_the_others() -> None:
    def member(i: int, plain: int) -> dkv.Member:
        return dkv.Member(f"n{i}", f"10.0.0.{i}:7001", plain=f"10.0.0.{i}:{plain}")

    ring = dkv.Ring([member(1, 8001), member(2, 8001), member(3, 8001)], 3)
    change = changed_ring(
        ring,
        add=dkv.Member("n4", "10.0.0.4:7001"),
        replace_nodes={"n2": dkv.Member("n5", "10.0.0.5:7001")},
        addresses={"n3": "10.0.0.9:7001"},
    )
    assert {one.id: one.plain for one in change[0].members} == {
        "n1": "10.0.0.1:8001",
        "n3": "10.0.0.9:8001",
        "n4": "10.0.0.4:8001",
        "n5": "10.0.0.5:8001",
    }
    ring = dkv.Ring([member(1, 8001), member(2, 8002)], 2)
    added, _ = changed_ring(ring, add=dkv.Member("n4", "10.0.0.4:7001"))
    assert [one.plain for one in added.members if one.id == "n4"] == [""]


@pytest.mark.slow
def test_an_idle_client_finds_the_new_replicas_of_its_keys(tmp_path: Path) -> None:
    with dkv.Cluster(5, 3, directory=tmp_path) as cluster, cluster.client() as client:
        client.put("key", b"value")
        for node in client.ring.replicas("key"):
            cluster.replace(node)
        assert client.get("key") == b"value"
        client.put("key", b"new")


@pytest.mark.slow
def test_an_idle_client_reads_many_keys_of_new_replicas(tmp_path: Path) -> None:
    """Also if all nodes that it still knows stall for a moment."""
    keys = [f"key {i}" for i in range(3000)]
    with (
        dkv.Cluster(5, 3, directory=tmp_path) as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
        cluster.client(timeout=PATIENCE_S) as delayed,
        ThreadPoolExecutor(1) as pool,
    ):
        client.put_many(dict.fromkeys(keys, b"value"))
        for node in client.ring.replicas("key"):
            cluster.replace(node)
        remaining = set(delayed.nodes) & set(cluster.nodes)
        assert client.get_many(keys) == [b"value"] * len(keys)
        for node in remaining:
            cluster.pause(node)
        values = pool.submit(delayed.get_many, keys)
        wait([values], 0.5)  # longer than the client waits for the first node that it asks
        for node in remaining:
            cluster.resume(node)
        assert values.result() == [b"value"] * len(keys)


def test_a_plan_shows_the_rings_before_and_after(cluster: dkv.Cluster) -> None:
    with cluster.client() as client:
        html = client.plan(add=dkv.Member("n4", address="127.0.0.1:1"))._repr_html_()
    assert html.count("<svg") == 2 and "3 nodes" in html and "4 nodes" in html


# ---- the commands ----


def test_a_machine_joins_with_the_commands(cluster: dkv.Cluster, tmp_path: Path) -> None:
    """A node started with --join waits until it is added, and ends when it has left."""
    with free_ports(2) as (port, plain), contextlib.ExitStack() as stack:
        data = tmp_path / "new"
        joins = ["--join", cluster.address("n1"), "--node", "n7", "--data", str(data)]
        node = Running(tmp_path / "new.log", *joins)
        stack.callback(node.close)
        node.await_log("waits to join", "dkv plan add n7=HOST:PORT")
        add = ["plan", "add", f"n7=127.0.0.1:{port}"]
        assert "n7 will have no client port" in run_dkv(cluster, *add)[1]
        status, output = run_dkv(cluster, *add, "--plain-port", str(plain))
        assert status == 0 and "n7" in output and "dkv apply" in output
        assert "no client port" not in output
        status, output = run_dkv(cluster, "apply")
        assert status == 0 and "done: n1, n2, n3, n7" in output
        with urllib.request.urlopen(f"http://127.0.0.1:{plain}/health", timeout=5) as answer:
            assert answer.read() == b"serving\n"
        status, output = run_dkv(cluster, "status")
        assert status == 0 and "n7" in output
        assert node.stop(signal.SIGTERM) == 0
        node = Running(tmp_path / "new.log", *joins)  # with its data
        stack.callback(node.close)
        node.await_log("listening")
        status, output = run_dkv(cluster, "plan", "remove", "n7")
        assert status == 0
        status, output = run_dkv(cluster, "apply")
        assert status == 0 and "done: n1, n2, n3\n" in output
        assert node.process.wait(PATIENCE_S) == 0
        assert "has left the cluster" in node.log
    check_everything(cluster)


@pytest.mark.slow
def test_a_plan_is_not_applied_to_another_cluster(cluster: dkv.Cluster) -> None:
    """Even if it has the same name and the same nodes."""
    assert run_dkv(cluster, "plan", "weight", "n1", "2")[0] == 0
    with dkv.Cluster(3, 3) as other:
        environment = command_environment(cluster) | {"DKV_CONNECT": other.address("n1")}
        apply = subprocess.run(
            [sys.executable, "-m", "dkv", "apply"], env=environment, capture_output=True, text=True
        )
        assert apply.returncode == 5 and "for another cluster" in apply.stderr
        with other.client() as client:
            assert {member.weight for member in client.ring.members} == {1}


def test_a_node_of_another_cluster_is_no_member(cluster: dkv.Cluster, tmp_path: Path) -> None:
    """It uses the address of a dead node, and its map has changed more often."""
    with cluster.client(write="quorum") as client:
        client.put("whose", b"ours")
        [member] = [member for member in client.ring.members if member.id == "n3"]
        cluster.kill("n3")
        others = dkv.Ring([member], 1)
        with (
            dkv.Node("n3", others, data=tmp_path / "other", cluster_id="00000000000000ab"),
            dkv.connect(member.address) as other,
        ):
            other.put("whose", b"theirs")
            for weight in (2, 1):
                other.plan(weights={"n3": weight}).apply()
            assert client.status()["n3"] is None
            assert client.verify().unreachable == ("n3",) and client.change() is None
            client.plan(weights={"n1": 2})
            client.put("new", b"ours")
            assert client.get("whose") == client.get("new") == b"ours"
            with pytest.raises(errors.PreconditionError, match="no change"):
                client.cancel_change()
            assert [*other.keys()] == [b"whose"]


def test_a_cancelled_change_is_reported_although_another_one_followed(cluster: dkv.Cluster) -> None:
    with cluster.client() as client:
        cluster.stop("n3")  # so that the change does not end before it is cancelled
        cancelled = client.plan(weights={"n1": 2})
        with pytest.raises(errors.TimeoutError):
            cancelled.apply(timeout=0)
        client.cancel_change()
        cluster.start("n3", wait=False)
        wait_until(lambda: client.change() is None, lambda: str(client.change()))
        applied = client.plan(weights={"n2": 2})
        applied.apply()
        client.plan(weights={"n3": 2}).apply()
        applied.wait()
        with pytest.raises(errors.PreconditionError, match="cancelled the change"):
            cancelled.wait()


@pytest.mark.slow
def test_progress_counts_only_the_keys_that_move(tmp_path: Path) -> None:
    """It is never far from the keys that have arrived, however fast they arrive."""
    keys = [f"key {i}" for i in range(20_000)]
    slow = dkv.Cluster(5, 3, directory=tmp_path, limits={"repair": 1 << 20})
    with slow as cluster, cluster.client() as client:
        client.put_many(dict.fromkeys(keys, bytes(1000)), timeout=PATIENCE_S)
        plan = client.plan(weights={"n1": 2})
        before, after = (
            sum("n1" in ring.replicas(key) for key in keys) for ring in (plan.before, plan.ring)
        )
        with contextlib.suppress(errors.TimeoutError):
            plan.apply(timeout=0)

        def arrived() -> float:
            return (client.status()["n1"].records - before) / (after - before)

        def has_copied_some() -> bool:
            client.get_many(list(KEYS))  # keeps the change slow
            least, change = arrived(), client.change()
            done = change.done if change else 1
            assert least - 0.25 < done < arrived() + 0.25
            return done > 0.4

        wait_until(has_copied_some, lambda: str(client.change()))
        cluster.kill("n1")
        change = client.change()
        if change and change.step == 2:  # unless all keys have arrived meanwhile
            assert change.done < 0.5


@pytest.mark.slow
def test_a_client_knows_its_change_although_the_asked_node_dies(
    cluster: dkv.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise `apply` may return at once, if the other nodes do not know the change yet."""
    with cluster.client() as client:
        native, plan = client._native, client.plan(weights={"n2": 2})

        class KillsAfterAnswer:
            def __getattr__(self, name: str) -> object:
                return getattr(native, name)

            def update(self, node: str, timeout_ms: int) -> None:
                if node == "n1" and cluster.alive(node):
                    cluster.kill(node)
                native.update(node, timeout_ms)

        monkeypatch.setattr(client, "_native", KillsAfterAnswer())
        begin(client, plan.epoch, plan.ring, "", 1000 * PATIENCE_S)
        assert not cluster.alive("n1") and client._map().target == plan.ring
        monkeypatch.setattr(client, "_native", native)  # or `wait` could kill the node again
        cluster.start("n1")
        plan.wait()
    check_everything(cluster)


@pytest.mark.parametrize("timeout", [-1, float("nan")])
def test_an_unusable_timeout_begins_no_change(cluster: dkv.Cluster, timeout: float) -> None:
    with cluster.client() as client:
        plan = client.plan(weights={"n1": 2})
        for call in (plan.apply, plan.wait):
            with pytest.raises(errors.InvalidArgumentError, match="timeout must be"):
                call(timeout=timeout)
        assert client.change() is None
        assert client.ring == plan.before


@pytest.mark.slow
def test_two_operators_cancel_a_change(cluster: dkv.Cluster) -> None:
    """The second one does not turn the change around again, and `apply` reports the end."""
    cluster.pause("n3")  # so that the change does not end before it is cancelled
    with cluster.client() as client, ThreadPoolExecutor() as pool:
        applied = pool.submit(client.plan(weights={"n1": 2}).apply, force=True)
        wait_until(client.change, "no change begins")
        client.cancel_change()
        client.cancel_change()
        cluster.resume("n3")
        with pytest.raises(errors.PreconditionError, match="cancelled the change"):
            applied.result(PATIENCE_S)
        assert {member.weight for member in client.ring.members} == {1}
    check_everything(cluster)


@pytest.mark.slow
def test_keys_are_listed_while_they_move(cluster: dkv.Cluster) -> None:
    """Also by a client that was connected before, and has not heard of the change."""
    with cluster.client() as client:
        assert set(client.keys()) == {key.encode() for key in KEYS}
        cluster.add()
        cluster.remove("n1")
        assert set(client.keys()) == {key.encode() for key in KEYS}


@pytest.mark.slow
def test_a_change_gives_up_if_its_new_node_has_ended(
    cluster: dkv.Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dkv._cluster.membership.ENDED_S", 1.0)
    cluster.pause("n3")  # so that the change does not end before the new node does
    with ThreadPoolExecutor() as pool:
        added = pool.submit(cluster.add)
        wait_until(lambda: "n4" in cluster._processes and cluster.alive("n4"), "no new node")
        with cluster.client() as client:
            wait_until(client.change, "no change begins")
            cluster.kill("n4")
            with pytest.raises(errors.UnavailableError, match="node n4 has ended"):
                added.result(PATIENCE_S)
            client.cancel_change()
        cluster.resume("n3")


@pytest.mark.slow
def test_the_id_of_a_replaced_node_can_be_used_again(cluster: dkv.Cluster) -> None:
    """The new node has tokens of its own, because its replacement has the former ones."""
    cluster.kill("n2")
    cluster.replace("n2", "n4")
    cluster.add("n2")
    with cluster.client() as client:
        client.plan(weights={"n2": 2}).apply()
        assert dict(client.ring.replica_shares())["n2"] > 0
    check_everything(cluster)


@pytest.mark.slow
def test_a_cluster_grows_and_shrinks_as_documented() -> None:
    script = support.ROOT / "tests" / "bench" / "grow.py"
    run = subprocess.run([sys.executable, script, "9", "3"], capture_output=True, text=True)
    assert run.returncode == 0, run.stderr
    assert "converged" in run.stdout


@pytest.mark.slow
def test_ctrl_c_ends_the_waiting_and_not_the_change(cluster: dkv.Cluster) -> None:
    cluster.pause("n3")
    environment = command_environment(cluster) | {"PYTHONUNBUFFERED": "1"}
    assert run_dkv(cluster, "plan", "weight", "n1", "2", "--timeout", "2")[0] == 0
    with subprocess.Popen(
        [sys.executable, "-m", "dkv", "apply", "--force"],
        stdout=subprocess.PIPE,
        env=environment,
        text=True,
    ) as apply:
        assert apply.stdout and "the change has begun" in apply.stdout.readline()
        apply.send_signal(signal.SIGINT)
        assert apply.wait(PATIENCE_S) == 130
    cluster.resume("n3")
    status, output = run_dkv(cluster, "apply")
    assert status == 0 and "done" in output
    status, output = run_dkv(cluster, "status", "--json")
    assert status == 0 and json.loads(output)["change"] is None
    status, output = run_dkv(cluster, "apply")
    assert status == 5 and "dkv plan" in output


@pytest.mark.slow
@pytest.mark.parametrize("call", ["status", "snapshot"])
def test_a_client_gets_a_new_map_although_nodes_fail_just_after_they_answer(call, monkeypatch):
    with dkv.Cluster(3) as cluster, cluster.client(timeout=30) as client:
        cluster.add("n4")
        assert "n4" not in client._map().nodes  # an idle client does not hear of changes
        owner, name, victims = {
            "status": (dkv.Client, "_status", ["n1", "n3"]),
            "snapshot": (snapshots, "_ask", ["n1"]),
        }[call]
        ask = getattr(owner, name)

        def ask_and_kill(*arguments):
            answers = ask(*arguments)
            while victims:
                cluster.kill(victims.pop())
            return answers

        monkeypatch.setattr(owner, name, ask_and_kill)
        if call == "status":
            assert [node for node, status in client.status().items() if status] == ["n2", "n4"]
        else:
            with client.snapshot():
                assert "n4" in client._map().nodes

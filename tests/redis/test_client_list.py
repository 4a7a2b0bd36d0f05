"""In standalone mode, CLIENT LIST covers all members, and its ids name one connection each."""

import contextlib
import socket

import pytest
import redis_clients
import task_queues
from processes import PATIENCE_S, wait_until

import dkv

USERS = {"web": {"password": "secret", "read": [""]}, "boss": {"password": "secret", "admin": True}}
PATIENT = {"connect_ms": 4000, "silence_ms": 8000}  # a member that stalls does not count as dead


def connect(cluster, node, **options):
    return redis_clients.connect(cluster, node, single_connection_client=True, **options)


def names(client, **options):
    return sorted(one["name"] for one in client.client_list(**options) if one["name"])


@contextlib.contextmanager
def named_clients(cluster, **options):
    with contextlib.ExitStack() as stack:
        yield [
            stack.enter_context(connect(cluster, node, client_name=node, **options))
            for node in cluster.nodes
        ]


@pytest.fixture(scope="module", autouse=True)
def patient_nodes():
    """By default, a list leaves out a member that stalls for half a second."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("DKV_TEST_LATE_MS", "4000")
        yield


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(3, standalone=True, timing=PATIENT) as cluster:
        yield cluster


def test_each_node_lists_the_clients_of_all(cluster):
    with named_clients(cluster) as clients:
        first, second, third = clients
        for client in clients:
            assert names(client) == names(client, _type="normal") == ["n1", "n2", "n3"]
        assert names(first, _type="pubsub") == []
        assert names(first, client_id=[str(third.client_id())]) == ["n3"]
        for is_transaction in (False, True):
            pipeline = second.pipeline(transaction=is_transaction)
            one, count, other = pipeline.client_list().pubsub_numpat().client_list().execute()
            assert count == 0
            assert all({"n1", "n3"} <= {row["name"] for row in rows} for rows in (one, other))


def test_in_cluster_mode_a_node_lists_its_own_clients(cluster3):
    with named_clients(cluster3) as clients:
        assert [names(client) for client in clients] == [["n1"], ["n2"], ["n3"]]


def test_an_id_names_no_other_connection_on_any_node_or_after_a_restart():
    with dkv.Cluster(3, standalone=True) as cluster:
        with named_clients(cluster) as clients:
            first, second, _ = clients
            ids = [client.client_id() for client in clients]
            assert len(set(ids)) == 3 and max(ids) < 2**53
            assert first.client_kill_filter(_id=ids[1]) == first.client_unblock(ids[1]) == 0
            assert second.client_id() == ids[1]
            cluster.kill("n3")
            wait_until(lambda: names(first) == ["n1", "n2"], "only the living nodes are listed")
        cluster.start("n3")
        with connect(cluster, "n3") as again:
            assert abs(again.client_id() - ids[2]) > 1000


@pytest.mark.slow
def test_a_hung_member_is_left_out_until_it_answers_again():
    with dkv.Cluster(3, standalone=True) as cluster, named_clients(cluster) as (first, _, _):
        cluster.pause("n3")
        wait_until(lambda: names(first) == ["n1", "n2"], "the hung node is left out")
        cluster.resume("n3")
        wait_until(lambda: names(first) == ["n1", "n2", "n3"], "all nodes are listed")


@pytest.mark.slow
def test_a_node_without_its_peers_lists_its_own_clients():
    with dkv.Cluster(3, standalone=True) as cluster:
        cluster.kill("n2")
        cluster.kill("n3")
        with connect(cluster, "n1", client_name="alone") as client:
            assert names(client) == ["alone"]


@pytest.mark.slow
def test_below_feature_level_7_a_node_lists_its_own_clients(tmp_path, lower_to_level_3):
    with dkv.Cluster(3, standalone=True, directory=tmp_path) as cluster:
        lower_to_level_3(cluster)
        with named_clients(cluster) as clients:
            assert [names(client) for client in clients] == [["n1"], ["n2"], ["n3"]]
            assert names(clients[0], client_id=[str(clients[1].client_id())]) == []
            with cluster.client(timeout=PATIENCE_S) as admin:
                dkv.upgrade.finish(admin)
            wait_until(lambda: names(clients[0]) == ["n1", "n2", "n3"], "all nodes are listed")


@pytest.mark.slow
def test_a_user_sees_only_its_own_connections_on_other_nodes():
    listen = {"plain_tls": False}
    with (
        dkv.Cluster(2, standalone=True, users=USERS, listen=listen, timing=PATIENT) as cluster,
        named_clients(cluster, username="web", password="secret") as (web, _),
        connect(cluster, "n2", username="boss", password="secret", client_name="boss") as boss,
    ):
        assert names(web) == ["n1", "n2"]
        assert names(boss) == ["boss", "n1", "n2"]


@pytest.mark.slow
def test_a_list_can_be_longer_than_one_message(cluster):
    wanted = [f"{i:04}".ljust(1000, "x") for i in range(900)]
    host, port = cluster.plain_address("n2").rsplit(":", 1)
    with contextlib.ExitStack() as stack, connect(cluster, "n1") as client:
        for name in wanted:
            one = stack.enter_context(socket.create_connection((host, int(port)), PATIENCE_S))
            one.sendall(f"CLIENT SETNAME {name}\r\n".encode())
            assert one.recv(100) == b"+OK\r\n"
        assert sum(len(name) + 200 for name in wanted) > 2**20
        assert names(client) == wanted


@pytest.mark.long
def test_bullmq_finds_the_workers_of_all_nodes(cluster, tmp_path):
    assert task_queues.prepare("BullMQ")
    command = ["node", "bullmq_workers.js", *map(cluster.plain_address, cluster.nodes)]
    with task_queues.application(command, tmp_path) as process:
        assert process.wait(PATIENCE_S) == 0, (tmp_path / "log").read_text()

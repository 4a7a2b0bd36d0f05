"""`declare-lost` lets a cluster of real processes go on after a node has lost its disk for good."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from processes import run_dkv, wait_for_status, wait_until

import dkv
from dkv import errors


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[dkv.Cluster]:
    with dkv.Cluster(3, 3, directory=tmp_path) as cluster:
        yield cluster


@pytest.fixture
def client(cluster: dkv.Cluster) -> Iterator[dkv.Client]:
    with cluster.client() as client:
        yield client


def get(cluster: dkv.Cluster, key: str) -> bytes:
    """Reads with a new client, which has not seen any node fail."""
    with cluster.client() as client:
        return client.get(key)


def lose_two(cluster: dkv.Cluster, client: dkv.Client) -> None:
    """Kills n3 for good and wipes n2. n1 fills n2, which then waits for n3."""
    client.put_many({f"key {i}": b"value" for i in range(100)})
    cluster.kill("n3")
    cluster.kill("n2")
    cluster.wipe("n2")
    cluster.start("n2")
    wait_for_status(client, "n2", lambda n2: n2.records == 100 and n2.heal_repairs == 0)


def test_a_wiped_node_is_in_sync_once_the_missing_node_is_declared_lost(cluster, client):
    lose_two(cluster, client)
    cluster.kill("n1")
    with pytest.raises(errors.UnavailableError):
        get(cluster, "nothing")
    cluster.start("n1")
    assert client.declare_lost("n3") == {"n1": None, "n2": None}
    wait_for_status(client, "n2", lambda n2: n2.in_sync)
    cluster.kill("n1")
    with pytest.raises(errors.NotFoundError):
        get(cluster, "nothing")
    assert get(cluster, "key 7") == b"value"
    cluster.kill("n2")
    cluster.start("n2")  # it has stored the declaration
    with pytest.raises(errors.NotFoundError):
        get(cluster, "nothing")
    cluster.start("n1")
    cluster.wipe("n3")
    cluster.start("n3")  # with a new disk
    wait_for_status(client, "n3", lambda n3: n3.in_sync and n3.records == 100)
    assert client.verify(timeout=30).converged


def test_the_command_needs_yes_and_names_nodes_that_it_did_not_reach(cluster, client):
    lose_two(cluster, client)
    status, output = run_dkv(cluster, "status")
    assert status == 3 and "dkv declare-lost n3" in output
    status, output = run_dkv(cluster, "declare-lost", "n3")
    assert status == 2 and "gives up" in output and "--yes" in output
    assert not any(peer.declared_lost for peer in client.status()["n2"].peers)
    status, output = run_dkv(cluster, "declare-lost", "n3", "--yes")
    assert status == 0 and output == "n3 is declared lost, and n1, n2 will not wait for its data\n"
    status, output = run_dkv(cluster, "status")
    assert status == 3 and output.count("n3 (declared lost)") == 2 and "not in sync" not in output
    status, output = run_dkv(cluster, "verify")
    assert status == 3 and "no answer: n3" in output and "no difference found" in output
    cluster.kill("n1")
    status, output = run_dkv(cluster, "declare-lost", "n3", "--yes")
    assert status == 3 and "n2 will not wait" in output and "n1 could not be reached" in output


@pytest.mark.slow
def test_a_node_that_answers_cannot_be_declared_lost(cluster, client):
    with pytest.raises(errors.PreconditionError, match="n2 answers"):
        client.declare_lost("n2")
    with pytest.raises(errors.InvalidArgumentError, match="n1, n2, n3"):
        client.declare_lost("n9")
    status, output = run_dkv(cluster, "declare-lost", "n2", "--yes")
    assert status == 5 and "stop it first" in output
    assert not any(peer.declared_lost for peer in client.status()["n1"].peers)


def test_the_data_of_a_lost_node_is_merged_if_it_comes_back(cluster, client):
    cluster.kill("n1")
    cluster.kill("n2")
    client.put("key", b"on n3 alone", write="one")
    cluster.kill("n3")
    cluster.start("n1")
    cluster.start("n2")
    assert client.declare_lost("n3") == {"n1": None, "n2": None}
    with pytest.raises(errors.NotFoundError):
        get(cluster, "key")
    cluster.start("n3")
    notice = "an operator has declared this store lost"
    wait_until(lambda: notice in cluster.logs("n3"), lambda: cluster.logs("n3"))
    wait_for_status(client, "n3", lambda n3: n3.in_sync)
    assert client.verify(timeout=30).converged
    cluster.kill("n3")
    assert get(cluster, "key") == b"on n3 alone"
